/* Tests of durations that are written with a unit. */

#include "tests/lib/unit.h"
#include "trilith/base/assert.h"
#include "trilith/base/duration.h"

Test(duration, a_unit_overrides_the_default)
{
    static const struct {
        const char *text;
        uint64_t ms;
    } rows[] = {{"0s", 0},      {"250ms", 250},  {"30s", 30000},
                {"5m", 300000}, {"2h", 7200000}, {"7d", 604800000}};
    uint64_t ms;
    for (size_t i = 0; i < TL_COUNT_OF(rows); i++) {
        cr_assert(duration_parse_ms(bytes_of(rows[i].text), &ms) && ms == rows[i].ms);
        cr_assert(duration_parse_s_as_ms(bytes_of(rows[i].text), &ms) && ms == rows[i].ms);
    }
    cr_assert(duration_parse_ms(bytes_of("7"), &ms) && ms == 7);
    cr_assert(duration_parse_s_as_ms(bytes_of("7"), &ms) && ms == 7000);
}

Test(duration, other_texts_are_refused)
{
    static const char *const texts[] = {"", "s", "-1", "1.5s", "1 s", "1S", "1w", "1m30s", "1e3"};
    uint64_t ms;
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        cr_assert_not(duration_parse_ms(bytes_of(texts[i]), &ms), "%s", texts[i]);
    }
    cr_assert_not(duration_parse_ms(bytes_make(NULL, 0), &ms));
    cr_assert(duration_parse_ms(bytes_of("18446744073709551615"), &ms) && ms == UINT64_MAX);
    cr_assert_not(duration_parse_ms(bytes_of("18446744073709551616"), &ms));
    cr_assert_not(duration_parse_ms(bytes_of("18446744073709552s"), &ms));
}

Test(duration, seconds_are_whole_and_in_range)
{
    uint64_t s;
    cr_assert(duration_parse_s(bytes_of("60"), 60, &s) && s == 60);
    cr_assert(duration_parse_s(bytes_of("1m"), 60, &s) && s == 60);
    cr_assert(duration_parse_s(bytes_of("2000ms"), 60, &s) && s == 2);
    cr_assert_not(duration_parse_s(bytes_of("1500ms"), 60, &s));
    cr_assert_not(duration_parse_s(bytes_of("61s"), 60, &s));
    cr_assert_not(duration_parse_s(bytes_of("0"), 60, &s));
}
