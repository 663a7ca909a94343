/* strbuf.c - a growable byte string. */

#include <stdarg.h>
#include <stdio.h>

#include "trilith/base/alloc.h"
#include "trilith/base/ascii.h"
#include "trilith/base/strbuf.h"

#define CAPACITY_MIN 256u

static void reserve(struct strbuf *text, size_t more)
{
    size_t needed = text->count + more + 1;
    if (needed <= text->capacity) return;
    size_t capacity = TL_MAX(text->capacity * 2, TL_MAX(needed, CAPACITY_MIN));
    text->data = xrealloc(text->data, capacity);
    text->capacity = capacity;
}

void strbuf_add(struct strbuf *text, struct bytes bytes)
{
    reserve(text, bytes.count);
    if (bytes.count > 0) memcpy(text->data + text->count, bytes.data, bytes.count);
    text->count += bytes.count;
    text->data[text->count] = '\0';
}

void strbuf_add_byte(struct strbuf *text, uint8_t byte)
{
    strbuf_add(text, bytes_make(&byte, 1));
}

void strbuf_printf(struct strbuf *text, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    int count = vsnprintf(NULL, 0, format, args);
    va_end(args);
    TL_ASSERT(count >= 0);
    reserve(text, (size_t)count);

    va_start(args, format);
    (void)vsnprintf((char *)text->data + text->count, (size_t)count + 1, format, args);
    va_end(args);
    text->count += (size_t)count;
}

void strbuf_cut(struct strbuf *text, size_t count)
{
    TL_ASSERT(count <= text->count);
    text->count = count;
    if (text->data != NULL) text->data[count] = '\0';
}

void strbuf_clear(struct strbuf *text)
{
    free(text->data);
    *text = (struct strbuf){};
}

void strbuf_add_escaped(struct strbuf *text, struct bytes bytes)
{
    reserve(text, 3 * bytes.count);
    char *end = percent_encode((char *)text->data + text->count, bytes, "-_");
    *end = '\0';
    text->count = (size_t)(end - (char *)text->data);
}
