/* text.h - bytes that grow at their end. */

#ifndef TRILITH_TEXT_H
#define TRILITH_TEXT_H

#include "trilith/base/buf.h"

/* Zeroed: empty. Without memory the process ends, as for buf.h. */
struct text {
    uint8_t *data; /* owned; followed by a NUL once something has been added */
    size_t count;
    size_t capacity;
};

void text_add(struct text *text, struct bytes bytes); /* `bytes` is not of `text` itself */
void text_add_byte(struct text *text, uint8_t byte);
__attribute__((format(printf, 2, 3))) void text_add_format(struct text *text, const char *format,
                                                           ...); /* at most 127 bytes */
void text_cut(struct text *text, size_t count);                  /* keeps the first `count` */
void text_clear(struct text *text);                              /* frees the data */

static inline struct bytes text_bytes(const struct text *text)
{
    return bytes_make(text->data, text->count);
}

#endif
