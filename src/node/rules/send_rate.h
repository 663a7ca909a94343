/* send_rate.h - limits the send rate of a snapshot, so that it does not slow down the clients'
 * writes.
 *
 * Role:       Halves the rate when more log commits are slow than usual, and otherwise increases it
 *             slowly.
 * Thread:     pure.
 */

#ifndef TL_SEND_RATE_H
#define TL_SEND_RATE_H

#include <stdbool.h>
#include <stdint.h>

#define SEND_RATE_FIRST (16u * 1024u * 1024u) /* bytes per second */
#define SEND_RATE_MIN (8u * 1024u * 1024u)
#define SEND_RATE_MAX (128u * 1024u * 1024u)
#define SEND_RATE_JUDGE_NS 100000000ull
/* A transfer continues with the rate of the last one if this was judged so recently. Otherwise a
 * small table would be sent before the rate has increased. */
#define SEND_RATE_KEEP_NS 10000000000ull
/* A commit is slow if it takes longer than SLOW_FACTOR times the usual time plus SLOW_EXTRA_US. */
#define SEND_RATE_SLOW_FACTOR 3u
#define SEND_RATE_SLOW_EXTRA_US 2000u
/* The rate is halved if the share of slow commits exceeds twice the usual one by more than this, in
 * parts of 65536 (6 %), and by more than STALL_COMMITS: an interval may have only a few commits,
 * and the machine may have stalled for a moment. So earlier intervals count too, but less and
 * less. */
#define SEND_RATE_SLOW_SHARE_EXTRA 4096u
#define SEND_RATE_STALL_COMMITS 2u

struct send_rate {
    uint64_t bytes_per_s;
    uint64_t min;
    /* Moving averages of log commits while no snapshot is sent. */
    uint64_t usual_us;         /* 0: not known */
    uint64_t usual_slow_share; /* in parts of 65536 */
    uint64_t judged_ns;
    uint32_t commits_weight; /* since the rate was halved; those before judged_ns count less */
    uint32_t slow_weight;
};

/* Begins a transfer with a rate of at least `min` bytes per second: that of the last transfer if it
 * is recent, otherwise SEND_RATE_FIRST. */
void send_rate_begin(struct send_rate *rate, uint64_t min, uint64_t now_ns);
/* Notes the duration of a log commit. */
void send_rate_note_commit(struct send_rate *rate, uint64_t spent_us, bool is_sending);
/* Adapts the rate, once every SEND_RATE_JUDGE_NS. */
void send_rate_judge(struct send_rate *rate, uint64_t now_ns);
/* Returns the time to wait after sending this number of bytes. */
uint64_t send_rate_span_ns(const struct send_rate *rate, uint64_t bytes);

#endif
