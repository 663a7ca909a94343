/* text.c - a growing text in which responses are built. */

#include "text.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>

#include "parse.h"
#include "trilith/base/alloc.h"

#define U64_DIGITS_MAX 20u
#define SPARE_BYTES_MIN 1024u /* enough for the JSON members after a large value */
/* The number of bytes that are encoded one by one after an escape is found, because escapes tend to
 * come in clusters. */
#define NEAR_BYTES 8u

struct text text_make(h2o_mem_pool_t *pool, size_t capacity)
{
    TL_ASSERT(capacity > 0);
    return (struct text){
        .pool = pool, .data = h2o_mem_alloc_pool(pool, capacity), .capacity = capacity};
}

static void free_block(void *block)
{
    free(*(char **)block);
}

static void text_resize(struct text *text, size_t capacity)
{
    bool is_in_pool = text->block == NULL;
    if (is_in_pool) {
        text->block = h2o_mem_alloc_shared(text->pool, sizeof *text->block, free_block);
        *text->block = NULL;
    }
    char *data = xrealloc(*text->block, capacity);
    if (is_in_pool && text->count > 0) memcpy(data, text->data, text->count);
    *text->block = data;
    text->data = data;
    text->capacity = capacity;
}

void text_discard(struct text *text)
{
    if (text->block != NULL) free(TL_TAKE(text->block));
    text->data = NULL;
    text->count = 0;
    text->capacity = 0;
    text->is_refused = true;
    (void)text->reserve(text->context, 0);
}

/* Makes space for `count` more bytes, plus spare capacity so that the text is rarely resized. If
 * the memory is refused, the spare part is halved down to 0, so that the text fails only if its
 * content does not fit. If this function were inlined, _FORTIFY_SOURCE would know the size of the
 * new block, and would therefore check every copy into a text. */
[[gnu::noinline]] static bool text_grow(struct text *text, size_t count)
{
    if (text->is_refused) return false;
    for (size_t spare = TL_MAX(text->capacity / 2, SPARE_BYTES_MIN);; spare /= 2) {
        size_t capacity = text->count + count + spare;
        if (text->reserve == NULL || text->reserve(text->context, capacity)) {
            text_resize(text, capacity);
            return true;
        }
        if (spare == 0) break;
    }
    text_discard(text);
    return false;
}

bool text_reserve(struct text *text, size_t count)
{
    return text->capacity - text->count >= count || text_grow(text, count);
}

void text_add(struct text *text, struct bytes bytes)
{
    if (bytes.count == 0 || !text_reserve(text, bytes.count)) return;
    memcpy(text->data + text->count, bytes.data, bytes.count);
    text->count += bytes.count;
}

void text_end_line(struct text *text)
{
    if (text->is_refused) return;
    if (text->count == text->capacity) text_resize(text, text->capacity + 1);
    text->data[text->count++] = '\n';
}

void text_add_u64(struct text *text, uint64_t value)
{
    static const char pairs[] = "00010203040506070809101112131415161718192021222324"
                                "25262728293031323334353637383940414243444546474849"
                                "50515253545556575859606162636465666768697071727374"
                                "75767778798081828384858687888990919293949596979899";
    char digits[U64_DIGITS_MAX];
    size_t at = sizeof digits;
    for (; value >= 10; value /= 100) {
        /* _FORTIFY_SOURCE would turn a memcpy() of the pair into a call. */
        const char *pair = pairs + value % 100 * 2;
        digits[--at] = pair[1];
        digits[--at] = pair[0];
    }
    if (value > 0 || at == sizeof digits) digits[--at] = (char)('0' + value);
    text_add(text, bytes_make(digits + at, sizeof digits - at));
}

void text_add_i64(struct text *text, int64_t value)
{
    if (value < 0) text_add_string(text, "-");
    text_add_u64(text, value < 0 ? 0 - (uint64_t)value : (uint64_t)value);
}

void text_add_milli(struct text *text, uint64_t thousandths)
{
    text_add_u64(text, thousandths / 1000);
    uint64_t rest = thousandths % 1000;
    const char digits[] = {'.', (char)('0' + rest / 100), (char)('0' + rest / 10 % 10),
                           (char)('0' + rest % 10)};
    text_add(text, bytes_make(digits, sizeof digits));
}

/* Returns the number of bytes that a byte of UTF-8 occupies in a JSON string. */
static size_t json_byte_bytes(uint8_t byte)
{
    if (byte < 0x20) return 6;
    return byte == '"' || byte == '\\' ? 2 : 1;
}

static char *put_json_byte(char *to, uint8_t byte)
{
    static const char hex[] = "0123456789abcdef";
    switch (json_byte_bytes(byte)) {
    case 6:
        memcpy(to, "\\u00", 4);
        to[4] = hex[byte >> 4];
        to[5] = hex[byte & 15];
        return to + 6;
    case 2:
        *to++ = '\\';
        break;
    default:
        break;
    }
    *to++ = (char)byte;
    return to;
}

/* GCC and clang keep this type in one vector register. */
typedef uint8_t byte_block [[gnu::vector_size(16)]];

/* Escapes are counted 16 bytes at a time, so that it is cheap to refuse a value that is full of
 * escapes. */
size_t text_json_bytes(struct bytes utf8)
{
    size_t at = json_plain_run(utf8.data, utf8.count); /* most texts have no escapes */
    size_t count = at;
    for (; at + sizeof(byte_block) <= utf8.count; at += sizeof(byte_block)) {
        byte_block block;
        memcpy(&block, utf8.data + at, sizeof block);
        byte_block extra =
            (byte_block)(((block < 0x20) & 5) | (((block == '"') | (block == '\\')) & 1));
        uint64_t halves[2];
        memcpy(halves, &extra, sizeof halves);
        /* The multiplication adds up all bytes (at most 80 in total) in the highest byte. */
        count += sizeof block + (size_t)((halves[0] + halves[1]) * 0x0101010101010101u >> 56);
    }
    for (; at < utf8.count; at++) count += json_byte_bytes(utf8.data[at]);
    return count;
}

/* The encoded size is computed first, so that the memory is reserved once and before it is used. */
void text_add_json(struct text *text, struct bytes utf8)
{
    size_t count = text_json_bytes(utf8);
    if (count == utf8.count) { /* nothing needs an escape */
        text_add(text, utf8);
        return;
    }
    if (!text_reserve(text, count)) return;
    char *to = text->data + text->count;
    for (size_t i = 0; i < utf8.count;) {
        size_t run = json_plain_run(utf8.data + i, utf8.count - i);
        memcpy(to, utf8.data + i, run);
        to += run;
        i += run;
        size_t end = TL_MIN(i + NEAR_BYTES, utf8.count);
        for (; i < end; i++) to = put_json_byte(to, utf8.data[i]);
    }
    text->count = (size_t)(to - text->data);
}

void text_add_base64(struct text *text, struct bytes bytes)
{
    size_t count = base64_encoded_bytes(bytes.count);
    if (count == 0 || !text_reserve(text, count)) return;
    base64_encode(bytes, text->data + text->count);
    text->count += count;
}

void text_add_name(struct text *text, struct bytes name)
{
    for (size_t i = 0; i < TL_MIN(name.count, TEXT_NAME_BYTES_MAX); i++) {
        bool is_plain = isalnum(name.data[i]) != 0 || name.data[i] == '_' || name.data[i] == '-';
        text_add(text, is_plain ? bytes_make(&name.data[i], 1) : bytes_of("?"));
    }
}

void text_printf(struct text *text, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    int count = vsnprintf(NULL, 0, format, args);
    va_end(args);
    TL_ASSERT(count >= 0);
    if (!text_reserve(text, (size_t)count + 1)) return;
    va_start(args, format);
    (void)vsnprintf(text->data + text->count, (size_t)count + 1, format, args);
    va_end(args);
    text->count += (size_t)count;
}

struct bytes key_copy_set(struct key_copy *copy, h2o_mem_pool_t *pool, struct bytes key)
{
    if (key.count > copy->capacity) {
        copy->capacity = TL_MAX(key.count, 2 * copy->capacity);
        copy->data = h2o_mem_alloc_pool(pool, copy->capacity);
    }
    if (key.count > 0) memmove(copy->data, key.data, key.count);
    copy->count = key.count;
    return key_copy_bytes(copy);
}
