/* send_rate.c - the send rate of a snapshot.
 *
 * Invariants, checked by send_rate_check() from send_rate_begin() on: the rate is between its
 * limits, and no more commits are slow than there were.
 */

#include "send_rate.h"

#include "trilith/assert.h"

#define SMOOTHING 64u
#define SHARE_SMOOTHING 256u
#define WHOLE 65536u
#define COMMIT 16u /* what a commit adds to the counts, so that small counts fade too */

static void send_rate_check(const struct send_rate *rate)
{
    TL_ASSERT(rate->min >= SEND_RATE_MIN);
    TL_ASSERT(rate->min <= rate->bytes_per_s);
    TL_ASSERT(rate->bytes_per_s <= SEND_RATE_MAX);
    TL_ASSERT(rate->slow_weight <= rate->commits_weight);
}

void send_rate_begin(struct send_rate *rate, uint64_t min, uint64_t now_ns)
{
    bool is_known = rate->bytes_per_s > 0 && now_ns < rate->judged_ns + SEND_RATE_KEEP_NS;
    if (!is_known) {
        rate->bytes_per_s = SEND_RATE_FIRST;
        rate->commits_weight = rate->slow_weight = 0;
    }
    rate->min = TL_MIN(TL_MAX(min, SEND_RATE_MIN), SEND_RATE_MAX);
    rate->bytes_per_s = TL_MAX(rate->bytes_per_s, rate->min);
    rate->judged_ns = now_ns;
    send_rate_check(rate);
}

void send_rate_note_commit(struct send_rate *rate, uint64_t spent_us, bool is_sending)
{
    uint64_t limit_us = rate->usual_us * SEND_RATE_SLOW_FACTOR + SEND_RATE_SLOW_EXTRA_US;
    bool is_slow = rate->usual_us > 0 && spent_us > limit_us;
    if (is_sending) {
        /* A commit that takes longer than an interval counts for each of them. */
        uint32_t weight = COMMIT * (1 + (uint32_t)TL_MIN(spent_us * 1000 / SEND_RATE_JUDGE_NS, 64));
        rate->commits_weight += weight;
        if (is_slow) rate->slow_weight += weight;
        send_rate_check(rate);
        return;
    }
    if (rate->usual_us == 0) rate->usual_us = spent_us;
    rate->usual_us = (rate->usual_us * (SMOOTHING - 1) + spent_us) / SMOOTHING;
    rate->usual_slow_share =
        (rate->usual_slow_share * (SHARE_SMOOTHING - 1) + (is_slow ? WHOLE : 0)) / SHARE_SMOOTHING;
}

void send_rate_judge(struct send_rate *rate, uint64_t now_ns)
{
    if (now_ns < rate->judged_ns + SEND_RATE_JUDGE_NS) return;
    uint64_t limit = 2 * rate->usual_slow_share + SEND_RATE_SLOW_SHARE_EXTRA;
    uint64_t usual_weight = limit * rate->commits_weight / WHOLE;
    if (rate->slow_weight > usual_weight + SEND_RATE_STALL_COMMITS * COMMIT) {
        rate->bytes_per_s = TL_MAX(rate->bytes_per_s / 2, rate->min);
        rate->commits_weight = rate->slow_weight = 0; /* from now on at the new rate */
    } else {
        rate->bytes_per_s = TL_MIN(rate->bytes_per_s + rate->bytes_per_s / 8, SEND_RATE_MAX);
        rate->commits_weight = rate->commits_weight * 3 / 4;
        rate->slow_weight = rate->slow_weight * 3 / 4;
    }
    rate->judged_ns = now_ns;
    send_rate_check(rate);
}

uint64_t send_rate_span_ns(const struct send_rate *rate, uint64_t bytes)
{
    TL_ASSERT(rate->bytes_per_s > 0);
    return bytes * 1000000000u / rate->bytes_per_s;
}
