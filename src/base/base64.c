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

static int base64_digit(uint8_t byte)
{
    if (byte >= 'A' && byte <= 'Z') return byte - 'A';
    if (byte >= 'a' && byte <= 'z') return byte - 'a' + 26;
    if (byte >= '0' && byte <= '9') return byte - '0' + 52;
    if (byte == '+') return 62;
    if (byte == '/') return 63;
    return -1;
}

bool base64_decode(struct bytes source, uint8_t *out_bytes, size_t *out_count)
{
    if (source.count % 4 != 0) return false;
    size_t digits_count = source.count;
    while (digits_count > 0 && source.count - digits_count < 2 &&
           source.data[digits_count - 1] == '=') {
        digits_count--;
    }

    uint32_t bits = 0;
    uint32_t bits_count = 0;
    size_t count = 0;
    for (size_t i = 0; i < digits_count; i++) {
        int digit = base64_digit(source.data[i]);
        if (digit < 0) return false;
        bits = bits << 6 | (uint32_t)digit;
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
