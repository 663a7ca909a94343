/* text.h - a growing text in which responses are built.
 *
 * Role:       Appends numbers, strings and JSON strings without a JSON library. A text begins in
 *             the exchange's pool. If it outgrows its first capacity, it moves to one block of the
 *             heap, which is resized from then on. Growth may invalidate text_bytes().
 * Thread:     the loop thread.
 * Ownership:  the block is freed with the pool, or as soon as the text is refused more memory.
 */

#ifndef TL_HTTP_TEXT_H
#define TL_HTTP_TEXT_H

#include <h2o/memory.h>

#include "trilith/base/buf.h"

struct text {
    h2o_mem_pool_t *pool; /* outlives the text */
    char *data;
    size_t count;
    size_t capacity;
    char **block; /* a slot in the pool that owns `data` after the first growth; NULL before */
    /* A callback that approves each change of capacity, or NULL for no limit. It may refuse any
     * capacity except 0. */
    bool (*reserve)(void *context, size_t capacity);
    void *context;
    /* True after reserve() has refused; the text is then empty and ignores additions. */
    bool is_refused;
    bool needs_comma; /* the state of json_writer.h: true if a comma precedes the next value */
};

struct text text_make(h2o_mem_pool_t *pool, size_t capacity);

/* Ensures capacity for `count` more bytes. Returns false if the memory is refused. */
bool text_reserve(struct text *text, size_t count);

/* Appends `count` (> 0) bytes, which the caller must set at *out_at. Returns false if the memory is
 * refused. */
static inline bool text_extend(struct text *text, size_t count, char **out_at)
{
    if (text->capacity - text->count < count && !text_reserve(text, count)) return false;
    *out_at = text->data + text->count;
    text->count += count;
    return true;
}

/* Frees the memory of a text that has reserve(), and sets is_refused. The text can be used again
 * after that field is cleared. */
void text_discard(struct text *text);

void text_add(struct text *text, struct bytes bytes);
/* This function is inline so that the compiler can compute the length of a literal. */
static inline void text_add_string(struct text *text, const char *string)
{
    text_add(text, bytes_of(string));
}
/* Adds a newline without asking reserve(), so that a complete response cannot fail for its last
 * byte. A text that has been refused stays empty. */
void text_end_line(struct text *text);
void text_add_u64(struct text *text, uint64_t value);
void text_add_i64(struct text *text, int64_t value);
/* Adds a number of thousandths as a decimal: 1234 becomes "1.234". */
void text_add_milli(struct text *text, uint64_t thousandths);
/* Adds UTF-8 bytes with JSON escapes, without the surrounding quotes. */
void text_add_json(struct text *text, struct bytes utf8);
/* Returns the number of bytes that text_add_json() adds. */
size_t text_json_bytes(struct bytes utf8);
void text_add_base64(struct text *text, struct bytes bytes);
/* Adds a name from a request to an error message. Truncates it, and replaces all bytes except
 * letters, digits, _ and - with question marks. */
#define TEXT_NAME_BYTES_MAX 32u
void text_add_name(struct text *text, struct bytes name);

[[gnu::format(printf, 2, 3)]] void text_printf(struct text *text, const char *format, ...);

static inline struct bytes text_bytes(const struct text *text)
{
    return bytes_make(text->data, text->count);
}

/* A copy of a key in a pool. All zeros is an empty key. */
struct key_copy {
    uint8_t *data;
    size_t count;
    size_t capacity;
};

/* Replaces the key, and returns the copy. The memory is reused or at least doubled, so all calls
 * together take less than twice `capacity` from the pool. */
struct bytes key_copy_set(struct key_copy *copy, h2o_mem_pool_t *pool, struct bytes key);

static inline struct bytes key_copy_bytes(const struct key_copy *copy)
{
    return bytes_make(copy->data, copy->count);
}

#endif
