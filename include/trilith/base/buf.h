/* buf.h - borrowed byte ranges and reference-counted buffers.
 *
 * Role:       `struct bytes` borrows; `struct buf` owns. A value or log entry is in one buf from
 *             the socket to the log, the peers and the table, and is never copied in between.
 * Thread:     any, but one at a time: the reference count is not atomic. A thread that gets a buf
 *             for a job (log writer, flusher) borrows it until the job's completion has been
 *             received; only the owner's thread acquires and releases.
 * Errors:     allocation failure ends the process (TL_ASSERT): running out of memory is treated as
 *             a crash, for which recovery is tested.
 */

#ifndef TL_BUF_H
#define TL_BUF_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "trilith/base/assert.h"

/* A borrowed range. `data` may be NULL only when count is 0. */
struct bytes {
    const uint8_t *data;
    size_t count;
};

static inline struct bytes bytes_make(const void *data, size_t count)
{
    return (struct bytes){.data = data, .count = count};
}

/* Returns the bytes of a C string, without its NUL. */
static inline struct bytes bytes_of(const char *text)
{
    return bytes_make(text, strlen(text));
}

/* Returns the range without its first `count` bytes. An empty range may have a null pointer, and
 * adding even 0 to a null pointer is undefined. */
static inline struct bytes bytes_skip(struct bytes bytes, size_t count)
{
    return count == 0 ? bytes : bytes_make(bytes.data + count, bytes.count - count);
}

static inline bool bytes_equal(struct bytes a, struct bytes b)
{
    return a.count == b.count && (a.count == 0 || memcmp(a.data, b.data, a.count) == 0);
}

static inline bool bytes_have_prefix(struct bytes bytes, struct bytes prefix)
{
    return bytes.count >= prefix.count && bytes_equal(bytes_make(bytes.data, prefix.count), prefix);
}

/* Compares in memcmp order; a prefix comes before the longer range (LMDB's order). */
static inline int bytes_compare(struct bytes a, struct bytes b)
{
    size_t shared = a.count < b.count ? a.count : b.count;
    int order = shared == 0 ? 0 : memcmp(a.data, b.data, shared);
    if (order != 0) return order;
    return TL_COMPARE(a.count, b.count);
}

/* Returns whether a scan in the given direction reaches `a` before `b`. */
static inline bool bytes_precede(bool is_reverse, struct bytes a, struct bytes b)
{
    int order = bytes_compare(a, b);
    return is_reverse ? order > 0 : order < 0;
}

/* Returns whether start <= bytes < end. An empty `end` is no bound. */
static inline bool bytes_are_within(struct bytes bytes, struct bytes start, struct bytes end)
{
    return bytes_compare(bytes, start) >= 0 && (end.count == 0 || bytes_compare(bytes, end) < 0);
}

/* A reference-counted buffer. This header and `capacity` bytes of data are one allocation. */
struct buf {
    uint32_t refs_count;
    uint32_t count;    /* bytes in use */
    uint32_t capacity; /* bytes allocated after the header */
    uint32_t reserved;
    uint8_t data[];
};

/* buf_create() returns a new buffer with count 0 and one reference. capacity <= BUF_BYTES_MAX. */
#define BUF_BYTES_MAX (64u * 1024u * 1024u)
struct buf *buf_create(size_t capacity);

/* Returns a new buffer that holds a copy of `source`. */
struct buf *buf_copy(struct bytes source);

/* Adds a reference, and returns its argument. */
static inline struct buf *buf_acquire(struct buf *buf)
{
    TL_ASSERT(buf->refs_count > 0);
    buf->refs_count++;
    return buf;
}

/* Drops a reference, and frees the buffer if it was the last. Accepts NULL. */
void buf_release(struct buf *buf);

static inline struct bytes buf_bytes(const struct buf *buf)
{
    return bytes_make(buf->data, buf->count);
}

#endif
