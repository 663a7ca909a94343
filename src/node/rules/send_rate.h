/* send_rate.h - limits the send rate of a snapshot, so that clients keep most of their throughput.
 *
 * Role:       A "commit" here is a durable write of the local Raft log. The throughput of a client
 *             that waits for each response is inversely proportional to the mean duration of a
 *             commit. So the send rate falls while that mean is above a limit, and rises while it
 *             is below, in proportion to their ratio. The limit is 25 % above the usual mean, which
 *             leaves clients 80 % of their throughput. The goal is 70 %; the margin is for disk
 *             work that is not rate-limited: creating snapshots and deleting old LMDB tables.
 * Thread:     pure.
 */

#ifndef TL_SEND_RATE_H
#define TL_SEND_RATE_H

#include <stdint.h>

#define SEND_RATE_FIRST (16u * 1024u * 1024u) /* the initial rate, in bytes per second */
#define SEND_RATE_MIN (12u * 1024u * 1024u)
#define SEND_RATE_MAX (128u * 1024u * 1024u)
#define SEND_RATE_ADJUST_NS 100000000ull
/* A new snapshot is sent at the previous snapshot's rate if that rate was adjusted within this
 * time. Otherwise each of a series of small snapshots would start at SEND_RATE_FIRST, and end
 * before the rate could increase. */
#define SEND_RATE_KEEP_NS 10000000000ull
/* The time that is added to the acceptable duration of a log write while a snapshot is sent. A
 * client's request spends about this long on work other than the log write, so smaller delays
 * hardly affect it. */
#define SEND_RATE_SLACK_US 200u

struct commit_times {
    uint64_t count;
    uint64_t sum_us;
};

struct send_rate {
    uint64_t bytes_per_s;
    uint64_t min;
    uint64_t adjusted_ns;
    /* The usual duration of log writes, measured while no snapshot is sent or the send rate is near
     * its minimum. Older writes count less, so that a disk that has become slower for another
     * reason does not keep the rate down. */
    struct commit_times usual;
    /* The durations of log writes while a snapshot is sent, since the rate was last adjusted. */
    struct commit_times recent;
};

/* Sets the initial rate of a snapshot transfer: the previous transfer's rate if that is recent, and
 * otherwise SEND_RATE_FIRST. The rate never falls below `min` bytes per second. */
void send_rate_begin(struct send_rate *rate, uint64_t min, uint64_t now_ns);
/* Records the duration of a durable write of the local Raft log. is_sending is true if a snapshot
 * was being sent meanwhile. */
void send_rate_record_commit(struct send_rate *rate, uint64_t spent_us, bool is_sending);
/* Lowers the send rate if recent log writes were too slow, and otherwise raises it; at most once
 * every SEND_RATE_ADJUST_NS. The rate falls by at most a half, and rises by at most an eighth. */
void send_rate_adjust(struct send_rate *rate, uint64_t now_ns);
/* Returns the time to wait after sending this number of bytes. */
uint64_t send_rate_span_ns(const struct send_rate *rate, uint64_t bytes);

#endif
