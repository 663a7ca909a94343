/* log_time.c - derives log entries' timestamps (log time) from the leader's monotonic clock. */

#include "log_time.h"

#include <stdckdint.h>

#include "trilith/base/assert.h"

#define NS_PER_US 1000u
#define US_PER_S 1000000u
/* Log time (the timestamps in log entries) runs at least 1 - 1/8 times as fast as the monotonic
 * clock. */
#define SLOWER_SHARE 8u
/* Log time (the timestamps in log entries) runs at most 2 - 1/32 times as fast as the monotonic
 * clock. */
#define FASTER_SHARE 32u

/* Returns the sum, saturated at UINT64_MAX, because times from logs and clients may have any
 * value. */
static uint64_t add(uint64_t time_us, uint64_t span_us)
{
    uint64_t sum_us;
    return ckd_add(&sum_us, time_us, span_us) ? UINT64_MAX : sum_us;
}

static uint64_t slowest(uint64_t elapsed_us)
{
    return elapsed_us - elapsed_us / SLOWER_SHARE;
}

/* Returns the largest allowed increase of log time in elapsed_us. The result is rounded down, so
 * that many short steps do not allow more than one long step. */
static uint64_t fastest(uint64_t elapsed_us)
{
    uint64_t lost_us = (elapsed_us + FASTER_SHARE - 1) / FASTER_SHARE;
    TL_ASSERT(lost_us <= elapsed_us);
    return add(elapsed_us, elapsed_us - lost_us);
}

void log_time_begin(struct log_time *time, uint64_t term, uint64_t now_ns, uint64_t last_us)
{
    TL_ASSERT(term > 0);
    *time = (struct log_time){.term = term, .at_ns = now_ns, .time_us = last_us};
}

uint64_t log_time_advance(struct log_time *time, uint64_t now_ns, uint64_t wanted_us)
{
    TL_ASSERT(time->term > 0);
    uint64_t elapsed_us = now_ns > time->at_ns ? (now_ns - time->at_ns) / NS_PER_US : 0;
    uint64_t least_us = add(time->time_us, slowest(elapsed_us));
    uint64_t most_us = add(time->time_us, fastest(elapsed_us));
    TL_ASSERT(least_us <= most_us);
    time->at_ns += elapsed_us * NS_PER_US; /* the remaining nanoseconds count in the next call */
    time->time_us = TL_MIN(TL_MAX(wanted_us, least_us), most_us);
    return time->time_us;
}

uint64_t log_time_wait_ns(const struct log_time *time, uint64_t time_us)
{
    if (time_us <= time->time_us) return 0;
    uint64_t missing_us = time_us - time->time_us;
    /* Log time advances at most 63/32 times as fast as real time, so the wait is 32/63 of
     * missing_us. The factor used here, 1/2 + 1/64, is slightly larger; the extra microsecond
     * compensates for rounding down. */
    uint64_t elapsed_us = missing_us / 2 + missing_us / (2 * FASTER_SHARE) + 1;
    uint64_t elapsed_ns;
    return ckd_mul(&elapsed_ns, elapsed_us, NS_PER_US) ? UINT64_MAX : elapsed_ns;
}

uint64_t log_time_seconds_until(uint64_t span_us)
{
    uint64_t elapsed_us = add(span_us, span_us / (SLOWER_SHARE - 1));
    return elapsed_us / US_PER_S + 1;
}
