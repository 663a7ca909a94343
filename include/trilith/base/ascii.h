/* ascii.h - white space, comparisons, hex digits and percent escapes, independent of the locale.
 *
 * Thread:     pure.
 */

#ifndef TL_ASCII_H
#define TL_ASCII_H

#include <strings.h>

#include "trilith/base/buf.h"

static inline bool ascii_is_blank(int c)
{
    return c == ' ' || c == '\t';
}

static inline bool ascii_is_json_space(int c)
{
    return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

static inline bool text_is(struct bytes text, const char *expected)
{
    return bytes_equal(text, bytes_of(expected));
}

static inline bool text_is_nocase(struct bytes text, const char *expected)
{
    size_t count = strlen(expected);
    if (text.count != count) return false;
    return count == 0 || strncasecmp((const char *)text.data, expected, count) == 0;
}

/* Returns the text without leading and trailing spaces and tabs. */
static inline struct bytes text_trim(struct bytes text)
{
    while (text.count > 0 && ascii_is_blank(text.data[0])) text = bytes_skip(text, 1);
    while (text.count > 0 && ascii_is_blank(text.data[text.count - 1])) text.count--;
    return text;
}

/* Returns the value of a hex digit, or -1 for another byte. Uses a table, because branches on the
 * random digits of a large form value would often be mispredicted. */
static inline int hex_digit(uint8_t byte)
{
    static const uint8_t digits[UINT8_MAX + 1] = {
        ['0'] = 1,  ['1'] = 2,  ['2'] = 3,  ['3'] = 4,  ['4'] = 5,  ['5'] = 6,
        ['6'] = 7,  ['7'] = 8,  ['8'] = 9,  ['9'] = 10, ['a'] = 11, ['b'] = 12,
        ['c'] = 13, ['d'] = 14, ['e'] = 15, ['f'] = 16, ['A'] = 11, ['B'] = 12,
        ['C'] = 13, ['D'] = 14, ['E'] = 15, ['F'] = 16,
    };
    return digits[byte] - 1;
}

/* Writes two lowercase digits for each byte, and a NUL. */
static inline void hex_format(const uint8_t *bytes, size_t count, char *out_text)
{
    static const char digits[] = "0123456789abcdef";
    for (size_t i = 0; i < count; i++) {
        out_text[2 * i] = digits[bytes[i] >> 4];
        out_text[2 * i + 1] = digits[bytes[i] & 15];
    }
    out_text[2 * count] = '\0';
}

/* Writes the bytes with percent escapes for all but letters, digits and the characters of `plain`.
 * `at` must hold three times as many bytes. Returns the end, and writes no NUL. */
static inline char *percent_encode(char *at, struct bytes bytes, const char *plain)
{
    static const char digits[] = "0123456789ABCDEF";
    for (size_t i = 0; i < bytes.count; i++) {
        uint8_t c = bytes.data[i];
        if ((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
            (c != '\0' && strchr(plain, c) != NULL)) {
            *at++ = (char)c;
        } else {
            *at++ = '%';
            *at++ = digits[c >> 4];
            *at++ = digits[c & 15];
        }
    }
    return at;
}

#endif
