/* send_rate.h - limits the send rate of a snapshot, so that clients keep most of their throughput.
 *
 * Role:       A client that waits for each answer writes in inverse proportion to the mean time of
 *             a log commit. So the rate falls while that mean is above a limit, and rises while it
 *             is below, in proportion to the difference. The limit is a quarter above the usual
 *             mean. Clients should keep 70 %, and the rate does not limit cuts and deletions.
 * Thread:     pure.
 */

#ifndef TL_SEND_RATE_H
#define TL_SEND_RATE_H

#include <stdbool.h>
#include <stdint.h>

#define SEND_RATE_FIRST (16u * 1024u * 1024u) /* bytes per second */
#define SEND_RATE_MIN (12u * 1024u * 1024u)
#define SEND_RATE_MAX (128u * 1024u * 1024u)
#define SEND_RATE_JUDGE_NS 100000000ull
/* A transfer continues with the rate of the last one if this was judged so recently. Otherwise a
 * small table would be sent before the rate has increased. */
#define SEND_RATE_KEEP_NS 10000000000ull
/* Added to the limit, because a request takes about as long outside the log. */
#define SEND_RATE_SLACK_US 200u

struct commit_times {
    uint64_t count;
    uint64_t sum_us;
};

struct send_rate {
    uint64_t bytes_per_s;
    uint64_t min;
    uint64_t judged_ns;
    /* Commits while nothing is sent, or near the minimum rate; older ones count less. So a disk
     * that has become slower for another reason does not keep the rate down. */
    struct commit_times usual;
    struct commit_times recent; /* while sending, since judged_ns */
};

/* Begins a transfer with a rate of at least `min` bytes per second: that of the last transfer if it
 * is recent, otherwise SEND_RATE_FIRST. */
void send_rate_begin(struct send_rate *rate, uint64_t min, uint64_t now_ns);
/* Notes the duration of a log commit. */
void send_rate_note_commit(struct send_rate *rate, uint64_t spent_us, bool is_sending);
/* Adapts the rate, once every SEND_RATE_JUDGE_NS: it falls by a half at most, and rises by an
 * eighth at most. */
void send_rate_judge(struct send_rate *rate, uint64_t now_ns);
/* Returns the time to wait after sending this number of bytes. */
uint64_t send_rate_span_ns(const struct send_rate *rate, uint64_t bytes);

#endif
