/* Tests of the rule that says when the disk is the limit. */

#include "src/http/exchange/saturation.h"
#include "tests/lib/unit.h"

/* Adds periods with these shares of waits, and returns whether the disk is then saturated. */
static bool pass(struct saturation *saturation, int count, int log_percent, int flush_percent)
{
    for (int i = 0; i < count; i++) {
        struct pump_disk_times times = saturation->times;
        times.is_known = true;
        times.log_ns += (int64_t)SATURATION_PERIOD_NS / 100 * log_percent;
        times.flush_ns += (int64_t)SATURATION_PERIOD_NS / 100 * flush_percent;
        saturation_add(saturation, saturation->sampled_ns + SATURATION_PERIOD_NS, times);
    }
    return saturation_is_reached(saturation);
}

Test(saturation, needs_long_waits_of_the_log_or_of_the_flushes)
{
    struct saturation saturation = {};
    cr_assert_not(pass(&saturation, 20, 24, 66));
    cr_assert(pass(&saturation, 20, 25, 0));
    cr_assert(pass(&saturation, 20, 0, 67));
    cr_assert_not(pass(&saturation, 20, -50, -1), "the threads lack a processor");
}

Test(saturation, ignores_bursts_and_short_pauses)
{
    struct saturation saturation = {};
    for (int i = 0; i < 5; i++) {
        cr_assert_not(pass(&saturation, 4, 0, 0));
        cr_assert_not(pass(&saturation, 8, 100, 100));
    }
    cr_assert(pass(&saturation, 1, 100, 100));
    cr_assert(pass(&saturation, 3, 0, 0));
    cr_assert_not(pass(&saturation, 1, 0, 0));
}

Test(saturation, counts_no_wait_next_to_an_unknown_sample)
{
    struct saturation saturation = {};
    cr_assert_not(pass(&saturation, 5, -50, 0));
    saturation_add(&saturation, 6 * SATURATION_PERIOD_NS, (struct pump_disk_times){});
    cr_assert_not(pass(&saturation, 1, 100, 100));
    cr_assert_eq(saturation.periods, 0);
}
