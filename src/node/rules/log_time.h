/* log_time.h - the bounds for the rate of log time while a node leads a group.
 *
 * Role:       Limits the time of an entry in both directions by the leader's monotonic clock. Log
 *             time measures the age of idempotency records, so it must not jump when a wall clock
 *             is set forward or corrected, and must not stop when a wall clock is set back or does
 *             not run. The caller passes the monotonic time, and a wanted time that comes from wall
 *             clocks or from a client's causal token.
 * Thread:     pure.
 *
 * While a node leads, log time continues from the time of the last entry in the log at the
 * beginning of its leadership. Its rate is at least 7/8 and at most 63/32 of that of the leader's
 * monotonic clock. Within these bounds it follows the wanted time: if log time is late, even by
 * hours, it advances at nearly double speed, and if it is ahead of the clocks, it runs slower by an
 * eighth until they have caught up.
 *
 * 300 s of log time always take at least 150 s of real time, for any wall clocks and any number of
 * leaders. Proof: let entry B follow entry A in one log. A leadership with entries between them
 * began after the leader had received the last of these entries of the previous leader, and so
 * after that entry was created. Therefore the time spans in which the entries between A and B were
 * created do not overlap, and they are parts of the time between A and B. In each span log time
 * increased by at most 63/32 of its length, and there is no extra allowance per leadership or
 * entry. So 300 s take at least 152.3 s, and the difference covers monotonic clocks that run 1.5 %
 * fast. Each entry also increases the time by at least one microsecond, which matters only if a
 * leader creates two entries per microsecond.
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
 * Log time never decreases, even if now_ns does. Only the first call with a given now_ns can
 * advance it: an unused allowance is lost, because the entries created in between would otherwise
 * age too fast. */
uint64_t log_time_advance(struct log_time *time, uint64_t now_ns, uint64_t wanted_us);

/* Returns the shortest real time, counted from the last log_time_advance(), in which log time can
 * reach time_us. */
uint64_t log_time_wait_ns(const struct log_time *time, uint64_t time_us);

/* Returns the number of seconds (at least 1) after which log time has certainly increased by
 * span_us, provided that the group always has a leader. This is used for the Retry-After header. */
uint64_t log_time_seconds_until(uint64_t span_us);

#endif
