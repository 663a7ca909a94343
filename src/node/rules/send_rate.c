/* send_rate.c - the send rate of a snapshot.
 *
 * Invariant, checked by send_rate_check() from send_rate_begin() on: the rate is within its limits.
 */

#include "send_rate.h"

#include "trilith/base/assert.h"

/* The number of writes of the local Raft log ("commits") over which their usual duration is
 * averaged. On a busy node that many take several seconds, and so include the slower periods in
 * which each group's data is flushed to its LMDB table. */
#define USUAL_COMMITS_MAX 4096u
#define COMMIT_US_MAX 1000000u /* a log write counts as at most 1 s, in case the process paused */

static void send_rate_check(const struct send_rate *rate)
{
    TL_ASSERT(rate->min >= SEND_RATE_MIN);
    TL_ASSERT(rate->min <= rate->bytes_per_s);
    TL_ASSERT(rate->bytes_per_s <= SEND_RATE_MAX);
}

static void times_add(struct commit_times *times, uint64_t spent_us)
{
    times->count++;
    times->sum_us += TL_MIN(spent_us, COMMIT_US_MAX);
}

static uint64_t times_mean_us(const struct commit_times *times)
{
    TL_ASSERT(times->count > 0);
    return TL_MAX(times->sum_us / times->count, 1u);
}

void send_rate_begin(struct send_rate *rate, uint64_t min, uint64_t now_ns)
{
    bool is_known = rate->bytes_per_s > 0 && now_ns < rate->adjusted_ns + SEND_RATE_KEEP_NS;
    if (!is_known) {
        rate->bytes_per_s = SEND_RATE_FIRST;
        rate->recent = (struct commit_times){};
    }
    rate->min = TL_MIN(TL_MAX(min, SEND_RATE_MIN), SEND_RATE_MAX);
    rate->bytes_per_s = TL_MAX(rate->bytes_per_s, rate->min);
    rate->adjusted_ns = now_ns;
    send_rate_check(rate);
}

void send_rate_record_commit(struct send_rate *rate, uint64_t spent_us, bool is_sending)
{
    if (is_sending) {
        send_rate_check(rate);
        times_add(&rate->recent, spent_us);
        if (rate->bytes_per_s > rate->min + rate->min / 2) return;
    }
    TL_ASSERT(rate->usual.count < USUAL_COMMITS_MAX);
    times_add(&rate->usual, spent_us);
    if (rate->usual.count < USUAL_COMMITS_MAX) return;
    rate->usual.count /= 2;
    rate->usual.sum_us /= 2;
}

void send_rate_adjust(struct send_rate *rate, uint64_t now_ns)
{
    if (now_ns < rate->adjusted_ns + SEND_RATE_ADJUST_NS) return;
    uint64_t present = rate->bytes_per_s;
    uint64_t next = TL_MIN(present + present / 8, SEND_RATE_MAX);
    if (rate->recent.count > 0 && rate->usual.count > 0) {
        uint64_t limit_us = times_mean_us(&rate->usual) * 5 / 4 + SEND_RATE_SLACK_US;
        uint64_t fitting = present * limit_us / times_mean_us(&rate->recent);
        next = TL_MIN(next, TL_MAX(fitting, present / 2));
    }
    rate->bytes_per_s = TL_MAX(next, rate->min);
    rate->recent = (struct commit_times){};
    rate->adjusted_ns = now_ns;
    send_rate_check(rate);
}

uint64_t send_rate_span_ns(const struct send_rate *rate, uint64_t bytes)
{
    TL_ASSERT(rate->bytes_per_s > 0);
    return bytes * 1000000000u / rate->bytes_per_s;
}
