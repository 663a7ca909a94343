/* duration.c - see duration.h. */

#include "trilith/base/duration.h"

#include "trilith/base/decimal.h"

static bool parse(struct bytes text, uint64_t default_unit_ms, uint64_t *out_ms)
{
    const struct decimal_unit units[] = {{"", default_unit_ms}, {"ms", 1},      {"s", 1000},
                                         {"m", 60000},          {"h", 3600000}, {"d", 86400000}};
    return parse_u64_with_unit(text, units, TL_COUNT_OF(units), out_ms);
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
