/* lease_clock.h - the clock by which keys and leases expire. It may be slow, but is never fast.
 *
 * Role:       Each replica has a lease clock in memory. The leader writes its time, the stamp, into
 *             each command that sets or checks a deadline. The group's lease_time_us is the highest
 *             stamp that it has applied. The caller passes the monotonic time.
 * Thread:     pure.
 *
 * Log time cannot be used for deadlines, because it may run at nearly double speed (log_time.h).
 * Timers in memory cannot be used either, because a time to live of a month would begin anew at
 * each restart.
 *
 * Between two stamped entries of a log, lease_time_us rises by no more than the real time between
 * their proposals. Within one leadership that holds because the clock runs no faster than the
 * monotonic clock. A new leader stamps only after it has applied an entry of its own term, and so
 * all stamps of earlier leaders. It has set its clock to lease_time_us when it applied the last of
 * them, which was after that stamp was taken. Both arguments need a monotonic time that is read at
 * the moment of the setting or stamping; an older reading would count time from before that moment.
 */

#ifndef TL_LEASE_CLOCK_H
#define TL_LEASE_CLOCK_H

#include <stdint.h>

struct lease_clock {
    uint64_t time_ns;
    uint64_t read_ns; /* the monotonic time at which the lease clock was last updated */
};

void lease_clock_set(struct lease_clock *clock, uint64_t time_us, uint64_t now_ns);

/* Advances the clock by the monotonic time since the last call, but by at most step_ns_max, so 0
 * stops the clock. The call is ignored if now_ns is earlier than in the last call. */
void lease_clock_advance(struct lease_clock *clock, uint64_t now_ns, uint64_t step_ns_max);

static inline uint64_t lease_clock_us(const struct lease_clock *clock)
{
    return clock->time_ns / 1000;
}

#endif
