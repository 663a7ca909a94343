/* decimal.h - parses decimal numbers.
 *
 * Role:       The functions accept only the digits 0 to 9, and any number of leading zeros. A
 *             caller that allows signs or spaces, or limits the length, does so itself. They are
 *             inline because most requests contain a number.
 * Thread:     pure.
 * Errors:     false; the outputs are then unchanged.
 */

#ifndef TL_DECIMAL_H
#define TL_DECIMAL_H

#include <stdckdint.h>

#include "trilith/base/buf.h"

/* Parses the digits at the start of *text, and advances *text past them. Returns false if there is
 * no digit, or if the number does not fit 64 bits. */
static inline bool parse_u64_prefix(struct bytes *text, uint64_t *out_value)
{
    uint64_t value = 0;
    size_t at = 0;
    for (; at < text->count && text->data[at] >= '0' && text->data[at] <= '9'; at++) {
        if (ckd_mul(&value, value, 10u)) return false;
        if (ckd_add(&value, value, (uint64_t)(text->data[at] - '0'))) return false;
    }
    if (at == 0) return false;
    *text = bytes_skip(*text, at);
    *out_value = value;
    return true;
}

/* Parses a text that consists of digits, and whose number lies in [low, high]. */
static inline bool parse_u64_between(struct bytes text, uint64_t low, uint64_t high,
                                     uint64_t *out_value)
{
    uint64_t value;
    if (!parse_u64_prefix(&text, &value) || text.count > 0) return false;
    if (value < low || value > high) return false;
    *out_value = value;
    return true;
}

/* Parses a text that consists of digits, and whose number fits 64 bits. */
static inline bool parse_u64(struct bytes text, uint64_t *out_value)
{
    return parse_u64_between(text, 0, UINT64_MAX, out_value);
}

struct decimal_unit {
    const char *name; /* "" for a number without a unit */
    uint64_t factor;
};

/* Parses digits that are followed by the name of one of the units, and multiplies the number by
 * that unit's factor. Returns false if the product does not fit 64 bits. */
static inline bool parse_u64_with_unit(struct bytes text, const struct decimal_unit *units,
                                       size_t units_count, uint64_t *out_value)
{
    uint64_t value;
    if (!parse_u64_prefix(&text, &value)) return false;
    for (size_t i = 0; i < units_count; i++) {
        if (!bytes_equal(text, bytes_of(units[i].name))) continue;
        if (ckd_mul(&value, value, units[i].factor)) return false;
        *out_value = value;
        return true;
    }
    return false;
}

/* Parses an optional '-' and digits. Returns false if the number does not fit int64_t. */
static inline bool parse_i64(struct bytes text, int64_t *out_value)
{
    size_t signs_count = text.count > 0 && text.data[0] == '-' ? 1 : 0;
    uint64_t magnitude, magnitude_max = (uint64_t)INT64_MAX + signs_count;
    if (!parse_u64_between(bytes_skip(text, signs_count), 0, magnitude_max, &magnitude))
        return false;
    *out_value = (int64_t)(signs_count > 0 ? 0 - magnitude : magnitude);
    return true;
}

#endif
