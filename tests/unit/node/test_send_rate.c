/* Tests of how a snapshot's sending rate adapts to the latency of log commits. */

#include "src/node/rules/send_rate.h"
#include "tests/lib/unit.h"
#include "trilith/base/assert.h"

#define INTERVAL SEND_RATE_ADJUST_NS

static void commits(struct send_rate *rate, uint32_t count, uint64_t spent_us, bool is_sending)
{
    for (uint32_t i = 0; i < count; i++) send_rate_record_commit(rate, spent_us, is_sending);
}

/* Returns the rate limiter of a snapshot transfer at full speed, on a node whose log commits
 * usually take 10 ms. */
static struct send_rate at_full_rate(void)
{
    struct send_rate rate = {};
    commits(&rate, 2000, 10000, false);
    send_rate_begin(&rate, SEND_RATE_MAX, 0);
    send_rate_begin(&rate, 0, 0);
    return rate;
}

Test(send_rate, creeps_up_while_commits_are_as_usual_and_has_an_upper_end)
{
    struct send_rate rate = {};
    commits(&rate, 500, 1000, false);
    send_rate_begin(&rate, 0, 0);
    cr_assert_eq(rate.bytes_per_s, SEND_RATE_FIRST);
    for (uint64_t i = 1; i < 100; i++) {
        commits(&rate, 50, 1200, true);
        send_rate_adjust(&rate, i * INTERVAL);
    }
    cr_assert_eq(rate.bytes_per_s, SEND_RATE_MAX);
}

Test(send_rate, is_halved_while_commits_are_slow_and_has_a_lower_end)
{
    struct send_rate rate = at_full_rate();
    for (uint64_t i = 1; i < 20; i++) {
        commits(&rate, 2, 50000, true);
        send_rate_adjust(&rate, i * INTERVAL);
        cr_assert_eq(rate.bytes_per_s, TL_MAX(SEND_RATE_MAX >> i, SEND_RATE_MIN));
    }
}

Test(send_rate, takes_no_cluster_event_of_as_many_slow_commits_as_there_always_are)
{
    struct send_rate rate = {};
    for (uint32_t i = 0; i < 500; i++) {
        commits(&rate, 9, 1000, false);
        commits(&rate, 1, 20000, false);
    }
    send_rate_begin(&rate, 0, 0);
    commits(&rate, 90, 1000, true);
    commits(&rate, 10, 20000, true);
    send_rate_adjust(&rate, INTERVAL);
    cr_assert_gt(rate.bytes_per_s, SEND_RATE_FIRST);
}

Test(send_rate, settles_where_clients_keep_nearly_four_fifths)
{
    /* The disk bandwidth that the log and the snapshot share. */
    const uint64_t disk_bytes_per_s = 2 * SEND_RATE_MAX;
    struct send_rate rate = at_full_rate();
    uint64_t kept_percent = 0;
    for (uint64_t i = 1; i < 30; i++) {
        kept_percent = 100 - 100 * rate.bytes_per_s / disk_bytes_per_s;
        commits(&rate, 10, 10000 * 100 / kept_percent, true);
        send_rate_adjust(&rate, i * INTERVAL);
    }
    cr_assert_geq(kept_percent, 77);
    cr_assert_leq(kept_percent, 81);
}

Test(send_rate, recovers_if_commits_stay_slow_at_the_lowest_rate)
{
    struct send_rate rate = at_full_rate();
    for (uint64_t i = 1; i <= 600; i++) {
        commits(&rate, 10, 20000, true);
        send_rate_adjust(&rate, i * INTERVAL);
        if (i == 20) cr_assert_eq(rate.bytes_per_s, SEND_RATE_MIN);
    }
    cr_assert_eq(rate.bytes_per_s, SEND_RATE_MAX);
}

Test(send_rate, recovers_from_a_stall_within_a_second)
{
    struct send_rate rate = at_full_rate();
    commits(&rate, 2, 5000000, true);
    for (uint64_t i = 1; i <= 10; i++) {
        commits(&rate, 10, 10000, true);
        send_rate_adjust(&rate, i * INTERVAL);
        cr_assert_geq(rate.bytes_per_s, SEND_RATE_MAX / 2);
    }
    cr_assert_eq(rate.bytes_per_s, SEND_RATE_MAX);
}

Test(send_rate, is_halved_by_commits_that_take_longer_than_an_interval)
{
    for (uint64_t intervals = 1; intervals <= 5; intervals++) {
        struct send_rate rate = {};
        commits(&rate, 500, 1000, false);
        send_rate_begin(&rate, 0, 0);
        for (uint64_t i = 1; i <= 50; i++) {
            if (i % intervals == 0) commits(&rate, 1, intervals * INTERVAL / 1000, true);
            send_rate_adjust(&rate, i * INTERVAL);
        }
        cr_assert_lt(rate.bytes_per_s, SEND_RATE_FIRST, "%zu intervals: %zu", (size_t)intervals,
                     (size_t)rate.bytes_per_s);
    }
}

Test(send_rate, goes_up_without_writes)
{
    struct send_rate rate = {};
    send_rate_begin(&rate, 0, 0);
    send_rate_adjust(&rate, INTERVAL - 1);
    cr_assert_eq(rate.bytes_per_s, SEND_RATE_FIRST, "not judged yet");
    send_rate_adjust(&rate, INTERVAL);
    cr_assert_gt(rate.bytes_per_s, SEND_RATE_FIRST);
}

Test(send_rate, does_not_fall_below_what_a_transfer_in_a_hurry_asks_for)
{
    struct send_rate rate = {};
    commits(&rate, 500, 1000, false);
    send_rate_begin(&rate, 2 * SEND_RATE_FIRST, 0);
    cr_assert_eq(rate.bytes_per_s, 2 * SEND_RATE_FIRST);
    commits(&rate, 10, 20000, true);
    send_rate_adjust(&rate, INTERVAL);
    cr_assert_eq(rate.bytes_per_s, 2 * SEND_RATE_FIRST);
}

Test(send_rate, of_the_last_transfer_is_kept_for_a_while)
{
    struct send_rate rate = {};
    send_rate_begin(&rate, 0, 0);
    for (uint64_t i = 1; i <= 5; i++) send_rate_adjust(&rate, i * INTERVAL);
    uint64_t learned = rate.bytes_per_s;
    cr_assert_gt(learned, SEND_RATE_FIRST);
    uint64_t end_ns = 5 * INTERVAL + SEND_RATE_KEEP_NS;
    send_rate_begin(&rate, 0, end_ns - 1);
    cr_assert_eq(rate.bytes_per_s, learned);
    send_rate_begin(&rate, 0, end_ns - 1 + SEND_RATE_KEEP_NS);
    cr_assert_eq(rate.bytes_per_s, SEND_RATE_FIRST);
}

Test(send_rate, that_has_fallen_is_kept_too)
{
    struct send_rate rate = {};
    commits(&rate, 500, 1000, false);
    send_rate_begin(&rate, 0, 0);
    commits(&rate, 10, 20000, true);
    send_rate_adjust(&rate, INTERVAL);
    send_rate_begin(&rate, 0, 2 * INTERVAL);
    cr_assert_eq(rate.bytes_per_s, SEND_RATE_MIN);
    send_rate_begin(&rate, 2 * SEND_RATE_FIRST, 3 * INTERVAL);
    cr_assert_eq(rate.bytes_per_s, 2 * SEND_RATE_FIRST, "but not below the least");
}

Test(send_rate, spans_what_the_bytes_take)
{
    struct send_rate rate = {};
    send_rate_begin(&rate, 0, 0);
    cr_assert_eq(send_rate_span_ns(&rate, SEND_RATE_FIRST), 1000000000u);
    cr_assert_eq(send_rate_span_ns(&rate, SEND_RATE_FIRST / 4), 250000000u);
}
