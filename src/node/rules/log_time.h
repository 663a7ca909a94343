/* log_time.h - limits how fast and how slowly log time (the timestamps of log entries) advances.
 *
 * Role:       Log time measures the age of idempotency records (stored results of writes, for
 *             detecting retries). So it must not jump when a wall clock is set forward, and must
 *             not stop when a wall clock is set back or does not run. The caller passes the
 *             leader's monotonic time, which bounds the rate, and a "wanted time" to aim for: the
 *             wall-clock time, or a timestamp that a client has seen (its causal token).
 * Thread:     pure.
 *
 * A new leader continues from the timestamp of the last entry in its log. Log time then advances at
 * least 7/8 and at most 63/32 times as fast as the leader's monotonic clock. Within these bounds it
 * follows the wanted time: if log time is behind, even by hours, it advances at nearly double
 * speed, and if it is ahead, it runs slower by an eighth until the wanted time has caught up.
 *
 * 300 s of log time always take at least 150 s of real time, for any wall clocks and any number of
 * leaders. Proof, for two entries A and B of one log:
 *   1. Each leader that created entries between A and B advanced log time during one span of real
 *      time, from its election to the last of those entries.
 *   2. A leader was elected only after it had received the entries that precede its own. So the
 *      spans do not overlap, and all lie between the creation of A and that of B.
 *   3. In each span log time rose by at most 63/32 of the span's length, and it does not rise at a
 *      change of leader.
 * So 300 s take at least 300 * 32/63 = 152.3 s. The margin over 150 s covers monotonic clocks that
 * run 1.5 % fast. Each entry's timestamp also exceeds the previous one by at least a microsecond,
 * which could break the bound only if a leader created two entries per microsecond.
 */

#ifndef TL_LOG_TIME_H
#define TL_LOG_TIME_H

#include <stdint.h>

/* The state of log time (the timestamps in log entries) while one node leads a group for one
 * term. */
struct log_time {
    uint64_t term;    /* the term of this leadership; 0 before the first */
    uint64_t at_ns;   /* the monotonic time at which log time was last advanced */
    uint64_t time_us; /* the current log time, the timestamp for new log entries */
};

/* Starts log time for a new term of leadership at `now_ns`. It continues from `last_us`, the
 * timestamp of the last entry in the log. */
void log_time_begin(struct log_time *time, uint64_t term, uint64_t now_ns, uint64_t last_us);

/* Advances log time to the value closest to wanted_us that the rate bounds allow, and returns it.
 * Log time never decreases, even if now_ns does. The bounds apply to the time since the previous
 * call, so a second call with the same now_ns changes nothing. A permitted increase that was not
 * used is not saved for later, because a later jump would make recent entries seem older than they
 * are. */
uint64_t log_time_advance(struct log_time *time, uint64_t now_ns, uint64_t wanted_us);

/* Returns the shortest real time, counted from the last log_time_advance(), in which log time can
 * reach time_us. */
uint64_t log_time_wait_ns(const struct log_time *time, uint64_t time_us);

/* Returns the number of seconds (at least 1) after which log time has certainly increased by
 * span_us, provided that the group always has a leader. This is used for the Retry-After header. */
uint64_t log_time_seconds_until(uint64_t span_us);

#endif
