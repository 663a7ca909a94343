/* base64.c - see base64.h. */

#include "trilith/base/base64.h"

void base64_encode(struct bytes source, char *out_text)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    for (size_t i = 0; i < source.count; i += 3) {
        size_t left = source.count - i;
        uint32_t bits = (uint32_t)source.data[i] << 16;
        if (left > 1) bits |= (uint32_t)source.data[i + 1] << 8;
        if (left > 2) bits |= source.data[i + 2];
        *out_text++ = digits[bits >> 18];
        *out_text++ = digits[bits >> 12 & 63];
        *out_text++ = left > 1 ? digits[bits >> 6 & 63] : '=';
        *out_text++ = left > 2 ? digits[bits & 63] : '=';
    }
}

/* Returns the value of a digit, or a number above 63. A table is several times as fast as
 * comparisons, whose branches cannot be predicted. */
static uint32_t base64_digit(uint8_t byte)
{
    static const uint8_t values_plus_1[256] = {
        ['A'] = 1,  ['B'] = 2,  ['C'] = 3,  ['D'] = 4,  ['E'] = 5,  ['F'] = 6,  ['G'] = 7,
        ['H'] = 8,  ['I'] = 9,  ['J'] = 10, ['K'] = 11, ['L'] = 12, ['M'] = 13, ['N'] = 14,
        ['O'] = 15, ['P'] = 16, ['Q'] = 17, ['R'] = 18, ['S'] = 19, ['T'] = 20, ['U'] = 21,
        ['V'] = 22, ['W'] = 23, ['X'] = 24, ['Y'] = 25, ['Z'] = 26, ['a'] = 27, ['b'] = 28,
        ['c'] = 29, ['d'] = 30, ['e'] = 31, ['f'] = 32, ['g'] = 33, ['h'] = 34, ['i'] = 35,
        ['j'] = 36, ['k'] = 37, ['l'] = 38, ['m'] = 39, ['n'] = 40, ['o'] = 41, ['p'] = 42,
        ['q'] = 43, ['r'] = 44, ['s'] = 45, ['t'] = 46, ['u'] = 47, ['v'] = 48, ['w'] = 49,
        ['x'] = 50, ['y'] = 51, ['z'] = 52, ['0'] = 53, ['1'] = 54, ['2'] = 55, ['3'] = 56,
        ['4'] = 57, ['5'] = 58, ['6'] = 59, ['7'] = 60, ['8'] = 61, ['9'] = 62, ['+'] = 63,
        ['/'] = 64};
    return values_plus_1[byte] - 1u;
}

bool base64_decode(struct bytes source, uint8_t *out_bytes, size_t *out_count)
{
    if (source.count % 4 != 0) return false;
    size_t digits_count = source.count;
    while (digits_count > 0 && source.count - digits_count < 2 &&
           source.data[digits_count - 1] == '=') {
        digits_count--;
    }

    size_t i = 0;
    size_t count = 0;
    for (; i + 4 <= digits_count; i += 4) {
        uint32_t group = base64_digit(source.data[i]) << 18 |
                         base64_digit(source.data[i + 1]) << 12 |
                         base64_digit(source.data[i + 2]) << 6 | base64_digit(source.data[i + 3]);
        if (group >> 24 != 0) return false;
        out_bytes[count++] = (uint8_t)(group >> 16);
        out_bytes[count++] = (uint8_t)(group >> 8);
        out_bytes[count++] = (uint8_t)group;
    }

    uint32_t bits = 0;
    uint32_t bits_count = 0;
    for (; i < digits_count; i++) {
        uint32_t digit = base64_digit(source.data[i]);
        if (digit > 63) return false;
        bits = bits << 6 | digit;
        bits_count += 6;
        if (bits_count < 8) continue;
        bits_count -= 8;
        out_bytes[count++] = (uint8_t)(bits >> bits_count);
        bits &= (1u << bits_count) - 1;
    }

    /* Leftover bits must be 0, so that the same bytes have only one encoding (RFC 4648 3.5). */
    if (bits != 0) return false;
    *out_count = count;
    return true;
}
