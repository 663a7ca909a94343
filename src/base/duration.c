/* duration.c - see duration.h. */

#include "trilith/base/duration.h"

#include "trilith/base/decimal.h"

static bool parse(struct bytes text, uint64_t default_unit_ms, uint64_t *out_ms)
{
    const struct {
        const char *name;
        uint64_t ms;
    } units[] = {{"", default_unit_ms}, {"ms", 1},      {"s", 1000},
                 {"m", 60000},          {"h", 3600000}, {"d", 86400000}};

    uint64_t number;
    if (!parse_u64_prefix(&text, &number)) return false;
    for (size_t i = 0; i < TL_COUNT_OF(units); i++) {
        if (!bytes_equal(text, bytes_of(units[i].name))) continue;
        return !__builtin_mul_overflow(number, units[i].ms, out_ms);
    }
    return false;
}

bool duration_parse_ms(struct bytes text, uint64_t *out_ms)
{
    return parse(text, 1, out_ms);
}

bool duration_parse_s_as_ms(struct bytes text, uint64_t *out_ms)
{
    return parse(text, 1000, out_ms);
}

bool duration_parse_s(struct bytes text, uint64_t most_s, uint64_t *out_s)
{
    uint64_t ms;
    if (!parse(text, 1000, &ms) || ms == 0 || ms % 1000 != 0 || ms / 1000 > most_s) return false;
    *out_s = ms / 1000;
    return true;
}
