/* lease_clock.h - the clock by which keys and leases expire. It may be slow, but is never fast.
 *
 * Role:       Each replica has a lease clock in memory, which advances with the monotonic time that
 *             the caller passes. The leader writes its lease clock's value, the "stamp", into each
 *             command that sets or checks an expiry deadline. lease_time_us, a part of the group's
 *             replicated state, is the highest stamp applied so far.
 * Thread:     pure.
 *
 * The timestamps of log entries cannot be used for deadlines, because they may advance at nearly
 * double speed (log_time.h). Timers in memory cannot be used either, because a time to live of a
 * month would begin anew at each restart.
 *
 * Nothing expires early, because between two stamped entries lease_time_us rises by no more than
 * the real time between their proposals:
 *   - Under one leader, the lease clock runs no faster than that node's monotonic clock.
 *   - A new leader stamps only after it has applied an entry of its own term, and thus all stamps
 *     of earlier leaders. When it applied the last of those, it set its clock to lease_time_us.
 *     That was after the stamp was taken, so its clock cannot have gained on real time.
 * The caller must read the monotonic time at the moment it sets the clock or takes a stamp. With an
 * older reading, time that passed before that moment would be counted after it.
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
