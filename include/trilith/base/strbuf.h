/* strbuf.h - a growable byte string on the heap.
 *
 * Thread:     one for each string.
 */

#ifndef TRILITH_STRBUF_H
#define TRILITH_STRBUF_H

#include "trilith/base/buf.h"

/* A growable byte string; all zeros is the empty string. The process aborts if memory runs out. */
struct strbuf {
    uint8_t *data; /* owned; followed by a NUL once something has been added */
    size_t count;
    size_t capacity;
};

/* Appends bytes, which must not point into `text`. */
void strbuf_add(struct strbuf *text, struct bytes bytes);
void strbuf_add_byte(struct strbuf *text, uint8_t byte);
/* Adds bytes for a URL or a form, with percent escapes for all but letters, digits, - and _. */
void strbuf_add_escaped(struct strbuf *text, struct bytes bytes);
/* Appends formatted text. No argument may point into `text`. */
[[gnu::format(printf, 2, 3)]] void strbuf_printf(struct strbuf *text, const char *format, ...);
void strbuf_cut(struct strbuf *text, size_t count); /* truncates to `count` bytes */
void strbuf_clear(struct strbuf *text);             /* frees the data */

static inline struct bytes strbuf_bytes(const struct strbuf *text)
{
    return bytes_make(text->data, text->count);
}

#endif
