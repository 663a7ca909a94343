/* steady_clock.h - a wall clock that follows a jump only after the jump has lasted.
 *
 * Role:       Gives the time for steps that cannot be undone, such as dating a version. After a
 *             jump it continues from the old time at the speed of the monotonic clock. If the wall
 *             clock returns before STEADY_CLOCK_HOLD_NS, the jump has had no effect.
 * Thread:     pure.
 */

#ifndef TL_STEADY_CLOCK_H
#define TL_STEADY_CLOCK_H

#include <stdint.h>

#define STEADY_CLOCK_JUMP_US 60000000 /* the largest step that is followed at once */
#define STEADY_CLOCK_HOLD_NS 600000000000ull

/* All zeros is a clock that has observed nothing. An offset is wall time minus monotonic time. */
struct steady_clock {
    bool is_set;
    int64_t offset_us;      /* the trusted offset */
    int64_t last_offset_us; /* the offset of the last observation */
    uint64_t jumped_ns;     /* the last observation that differed from the one before */
};

/* Takes note of a reading of the wall clock. The first reading is trusted. */
void steady_clock_observe(struct steady_clock *clock, uint64_t wall_us, uint64_t now_ns);
/* Returns wall_us, unless that is a jump away from the trusted time. */
uint64_t steady_clock_us(const struct steady_clock *clock, uint64_t wall_us, uint64_t now_ns);

#endif
