/* literal_number.c - whole numbers of any length, and floats as repr() prints them. */

#include <fenv.h>
#include <float.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "literal_internal.h"
#include "trilith/base/alloc.h"
#include "trilith/base/ascii.h"

#define FLOAT_DIGITS_MAX 17            /* enough for any double */
#define DOUBLE_INTEGER_DIGITS_MAX 309u /* no integer with more digits fits into a double */
#define LIMB 1000000000u               /* nine decimal digits */

/* ---- whole numbers ---- */

static int digit_of(uint8_t c)
{
    return hex_digit(c) < 0 ? 16 : hex_digit(c);
}

/* Returns whether a double can represent the integer exactly, and sets *out_value to that double.
 * The digits have no leading zeros. */
static bool integer_is_double(const char *digits, double *out_value)
{
    if (strlen(digits) > DOUBLE_INTEGER_DIGITS_MAX) return false;
    char text[DOUBLE_INTEGER_DIGITS_MAX + 2];
    *out_value = strtod(digits, NULL);
    if (isinf(*out_value)) return false;
    (void)snprintf(text, sizeof text, "%.0f", *out_value);
    return strcmp(text, digits) == 0;
}

/* Appends a number in the form LITERAL_EQUAL, in which a float and an integer of the same value
 * have the same bytes. */
static void write_equal_double(double value, struct strbuf *out)
{
    strbuf_printf(out, "%a", value == 0 ? 0.0 : value); /* -0.0 == 0.0 */
}

void literal_write_integer(enum literal_form form, struct bytes digits, bool is_negative,
                           struct strbuf *out)
{
    while (digits.count > 1 && digits.data[0] == '0') {
        digits = bytes_make(digits.data + 1, digits.count - 1);
    }
    double value;
    if (form == LITERAL_EQUAL && integer_is_double((const char *)digits.data, &value)) {
        write_equal_double(is_negative ? -value : value, out);
        return;
    }
    if (is_negative && digits.data[0] != '0') strbuf_add_byte(out, '-');
    strbuf_add(out, digits);
}

/* Replaces the digits of a base that is a power of two by decimal ones. */
static void make_decimal(struct strbuf *digits, uint32_t bits)
{
    size_t limbs_count = 1;
    uint32_t *limbs = xcalloc(digits->count * bits / 29 + 2, sizeof *limbs); /* 2^29 < LIMB */

    for (size_t i = 0; i < digits->count;) {
        uint64_t carry = 0;
        uint32_t shift = 0;
        for (; i < digits->count && shift + bits <= 28; i++, shift += bits) {
            carry = carry << bits | (uint64_t)digit_of(digits->data[i]);
        }
        for (size_t k = 0; k < limbs_count; k++) {
            carry += (uint64_t)limbs[k] << shift;
            limbs[k] = (uint32_t)(carry % LIMB);
            carry /= LIMB;
        }
        if (carry > 0) limbs[limbs_count++] = (uint32_t)carry;
    }

    strbuf_cut(digits, 0);
    for (size_t k = limbs_count; k > 0; k--) strbuf_printf(digits, "%09u", limbs[k - 1]);
    free(limbs);
}

/* ---- floats ---- */

/* Formats `value` with `count` significant digits, and returns whether the text parses back to
 * `value`. Tries rounding to nearest, then rounding up: doubles are denser below a power of two, so
 * the nearest decimal may parse to a different double while the next higher one is exact. */
static bool format_digits(double value, int count, char *out_text, size_t text_bytes)
{
    (void)snprintf(out_text, text_bytes, "%.*e", count - 1, value);
    if (strtod(out_text, NULL) == value) return true;
    (void)fesetround(FE_UPWARD); /* printf() obeys the rounding mode */
    (void)snprintf(out_text, text_bytes, "%.*e", count - 1, value);
    (void)fesetround(FE_TONEAREST);
    return strtod(out_text, NULL) == value;
}

/* Returns the shortest digits that are read back as `value`, without trailing zeros, and the
 * exponent of the first digit. */
static size_t shortest_digits(double value, char out_digits[FLOAT_DIGITS_MAX + 1],
                              int *out_exponent)
{
    char text[FLOAT_DIGITS_MAX + 16];
    /* All doubles except subnormal ones have 15 exact digits; trailing zeros are removed below. */
    int count = value < DBL_MIN ? 1 : DBL_DIG;
    while (!format_digits(value, count, text, sizeof text) && count < FLOAT_DIGITS_MAX) count++;
    size_t digits_count = 0;
    const char *at = text;
    for (; *at != 'e'; at++) {
        if (*at != '.') out_digits[digits_count++] = *at;
    }
    *out_exponent = (int)strtol(at + 1, NULL, 10);
    while (digits_count > 1 && out_digits[digits_count - 1] == '0') digits_count--;
    out_digits[digits_count] = '\0';
    return digits_count;
}

/* Appends a float as Python prints it: with an exponent below 1e-4 and from 1e16 on, and otherwise
 * with a decimal point. */
static void write_float(double value, struct strbuf *out)
{
    char digits[FLOAT_DIGITS_MAX + 1];
    int exponent;
    if (signbit(value) != 0) strbuf_add_byte(out, '-');
    int count = (int)shortest_digits(fabs(value), digits, &exponent);
    if (exponent < -4 || exponent >= 16) {
        strbuf_printf(out, "%c%s%se%c%02d", digits[0], count > 1 ? "." : "", digits + 1,
                      exponent < 0 ? '-' : '+', abs(exponent));
    } else if (exponent < 0) {
        strbuf_printf(out, "0.%.*s%s", -exponent - 1, "000", digits);
    } else if (count <= exponent + 1) {
        strbuf_printf(out, "%s%.*s.0", digits, exponent + 1 - count, "0000000000000000");
    } else {
        strbuf_printf(out, "%.*s.%s", exponent + 1, digits, digits + exponent + 1);
    }
}

/* ---- reading ---- */

/* Appends a run of digits to reader->chars. A single underscore is allowed between two digits. */
static bool read_digits(struct literal_reader *reader, int base)
{
    for (bool is_first = true;; is_first = false) {
        uint8_t c = literal_peek(reader, 0);
        if (c == '_' && !is_first) {
            c = literal_peek(reader, 1);
            if (digit_of(c) >= base) {
                return literal_fail(reader, reader->at, "an underscore must be between two digits");
            }
            reader->at++;
        }
        if (digit_of(c) >= base) return true;
        strbuf_add_byte(&reader->chars, c);
        reader->at++;
    }
}

static bool read_based(struct literal_reader *reader, uint32_t bits, bool is_negative)
{
    size_t at = reader->at;
    reader->at += literal_peek(reader, 2) == '_' ? 3 : 2;
    if (!read_digits(reader, 1 << bits)) return false;
    if (reader->chars.count == 0) return literal_fail(reader, at, "digits are missing");
    if (reader->chars.count > LITERAL_RADIX_DIGITS_MAX) {
        return literal_fail(reader, at, "the number is too long for this base: use decimal digits");
    }
    make_decimal(&reader->chars, bits);
    literal_write_integer(reader->form, strbuf_bytes(&reader->chars), is_negative, reader->out);
    return true;
}

/* Parses the fraction and the exponent of a float. At least one of them is present. */
static bool read_fraction(struct literal_reader *reader)
{
    if (literal_peek(reader, 0) == '.') {
        strbuf_add_byte(&reader->chars, '.');
        reader->at++;
        if (!read_digits(reader, 10)) return false;
        if (reader->chars.count == 1) return literal_fail(reader, reader->at, "digits are missing");
    }
    if ((literal_peek(reader, 0) | 0x20) != 'e') return true;
    uint8_t sign = literal_peek(reader, 1);
    bool has_sign = sign == '+' || sign == '-';
    strbuf_add_byte(&reader->chars, 'e');
    if (has_sign) strbuf_add_byte(&reader->chars, sign);
    reader->at += has_sign ? 2 : 1;
    size_t count = reader->chars.count;
    if (!read_digits(reader, 10)) return false;
    return reader->chars.count > count ||
           literal_fail(reader, reader->at, "the digits of the exponent are missing");
}

static bool read_decimal(struct literal_reader *reader, bool is_negative)
{
    size_t at = reader->at;
    if (!read_digits(reader, 10)) return false;

    uint8_t c = literal_peek(reader, 0);
    if (c != '.' && (c | 0x20) != 'e') {
        struct bytes digits = strbuf_bytes(&reader->chars);
        /* Python allows leading zeros only in the number 0 itself. */
        if (digits.count > 1 && digits.data[0] == '0' &&
            strspn((const char *)digits.data, "0") < digits.count) {
            return literal_fail(reader, at, "a whole number must not begin with 0");
        }
        literal_write_integer(reader->form, digits, is_negative, reader->out);
        return true;
    }

    if (!read_fraction(reader)) return false;
    double value = strtod((const char *)reader->chars.data, NULL);
    if (isinf(value)) return literal_fail(reader, at, "the number is too large for a float");
    if (is_negative) value = -value;

    if (reader->form == LITERAL_EQUAL) {
        write_equal_double(value, reader->out);
    } else {
        write_float(value, reader->out);
    }
    return true;
}

bool literal_read_number(struct literal_reader *reader, bool is_negative)
{
    strbuf_cut(&reader->chars, 0);
    uint8_t base = literal_peek(reader, 0) == '0' ? literal_peek(reader, 1) | 0x20 : 0;
    uint32_t bits = base == 'x' ? 4 : base == 'o' ? 3 : base == 'b' ? 1 : 0;
    bool is_ok =
        bits > 0 ? read_based(reader, bits, is_negative) : read_decimal(reader, is_negative);
    if (!is_ok) return false;
    uint8_t c = literal_peek(reader, 0);
    if ((c | 0x20) == 'j')
        return literal_fail(reader, reader->at, "complex numbers are not supported");
    return (!literal_is_word(c) && c != '.') ||
           literal_fail(reader, reader->at, "this does not belong to the number");
}
