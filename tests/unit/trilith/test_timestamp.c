/* test_timestamp.c - the times of --until and --since. */

#include "common/timestamp.h"

#include <stdlib.h>

#include "trilith/base/assert.h"
#include "tests/lib/unit.h"

#define NOW_MS UINT64_C(1772325000250)    /* 2026-03-01T00:30:00.250Z */
#define TARGET_MS UINT64_C(1767623400000) /* 2026-01-05T14:30:00Z */
#define HOUR_MS UINT64_C(3600000)

/* Sets the rules of Central Europe, which need no file of the system. */
static void set_zone(void)
{
    cr_assert_eq(setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3", 1), 0);
}

TestSuite(timestamp, .init = set_zone);

Test(timestamp, each_form_has_its_value)
{
    static const struct {
        const char *text;
        uint64_t ms;
    } cases[] = {
        {"2026-01-05T14:30:00Z", TARGET_MS},
        {"2026-01-05t14:30:00.123456z", TARGET_MS + 123},
        {"2026-01-05T09:00:00.5-05:30", TARGET_MS + 500},
        {"2026-01-05 16:30 +0200", TARGET_MS},
        {"2026-01-05 14:30:00 UTC", TARGET_MS},
        {"20260105T143000.007Z", TARGET_MS + 7},
        {"2026-01-05T14:29:60Z", TARGET_MS - 1},
        {" 2026-01-05 15:30 ", TARGET_MS},
        {"2026-01-05", TARGET_MS - 31 * HOUR_MS / 2},
        {"2026-07-05 16:30", TARGET_MS + 181 * 24 * HOUR_MS},
        {"2026-10-25 02:30+01:00", UINT64_C(1792891800000)},
        {"1:30", NOW_MS - 250},
        {"23:30 -01:00", NOW_MS - 250},
        {"today 01:30:00", NOW_MS - 250},
        {"yesterday 01:30", NOW_MS - 250 - 24 * HOUR_MS},
        {"@1767623400.25", TARGET_MS + 250},
        {"now", NOW_MS},
        {"2 hours ago", NOW_MS - 2 * HOUR_MS},
        {"1 week ago", NOW_MS - 7 * 24 * HOUR_MS},
        {"90m ago", NOW_MS - 3 * HOUR_MS / 2},
        {"5 mins ago", NOW_MS - 300000},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        uint64_t ms = 0;
        cr_expect_eq(timestamp_parse(cases[i].text, NOW_MS, &ms), TIMESTAMP_OK, "%s",
                     cases[i].text);
        cr_expect_eq(ms, cases[i].ms, "%s", cases[i].text);
    }
}

Test(timestamp, other_texts_are_invalid)
{
    static const char *const texts[] = {"",
                                        " ",
                                        "yesterday",
                                        "1767623400",
                                        "2h",
                                        "2 hours",
                                        "500ms ago",
                                        "2 months ago",
                                        "-1 hour ago",
                                        "999999999999 weeks ago",
                                        "now!",
                                        "2026-02-30",
                                        "2026-13-01",
                                        "2026-01-05T",
                                        "2026-01-05 24:00",
                                        "2026-01-05 14:60",
                                        "2026-01-05 14",
                                        "2026-01-05 14:30 CET",
                                        "2026-01-05 14:30+25:00",
                                        "2026-01-05 14:30:00.",
                                        "2026-01-05 14:30Z junk",
                                        "1969-12-31T23:59:59Z",
                                        "@0",
                                        "@1 2",
                                        "@999999999999",
                                        "2026-0105"};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        uint64_t ms;
        cr_expect_eq(timestamp_parse(texts[i], NOW_MS, &ms), TIMESTAMP_INVALID, "%s", texts[i]);
    }
}

Test(timestamp, a_skipped_or_repeated_local_time_is_not_guessed)
{
    uint64_t ms;
    cr_expect_eq(timestamp_parse("2026-03-29 02:30", NOW_MS, &ms), TIMESTAMP_AMBIGUOUS);
    cr_expect_eq(timestamp_parse("2026-10-25 02:30", NOW_MS, &ms), TIMESTAMP_AMBIGUOUS);
    cr_expect_eq(timestamp_parse("2026-10-25 03:00", NOW_MS, &ms), TIMESTAMP_OK);
}
