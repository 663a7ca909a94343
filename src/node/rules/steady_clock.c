/* steady_clock.c - see steady_clock.h. */

#include "steady_clock.h"

static int64_t offset_of(uint64_t wall_us, uint64_t now_ns)
{
    return (int64_t)(wall_us - (now_ns / 1000));
}

static bool is_jump(int64_t from_us, int64_t to_us)
{
    return (uint64_t)to_us - (uint64_t)from_us + STEADY_CLOCK_JUMP_US >
           2 * (uint64_t)STEADY_CLOCK_JUMP_US;
}

void steady_clock_observe(struct steady_clock *clock, uint64_t wall_us, uint64_t now_ns)
{
    int64_t offset_us = offset_of(wall_us, now_ns);
    if (is_jump(clock->last_offset_us, offset_us)) clock->jumped_ns = now_ns;
    clock->last_offset_us = offset_us;

    bool has_lasted = now_ns - clock->jumped_ns >= STEADY_CLOCK_HOLD_NS;
    if (clock->is_set && is_jump(clock->offset_us, offset_us) && !has_lasted) return;
    clock->offset_us = offset_us;
    clock->is_set = true;
}

uint64_t steady_clock_us(const struct steady_clock *clock, uint64_t wall_us, uint64_t now_ns)
{
    if (!clock->is_set || !is_jump(clock->offset_us, offset_of(wall_us, now_ns))) return wall_us;
    return (now_ns / 1000) + (uint64_t)clock->offset_us;
}
