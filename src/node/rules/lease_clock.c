/* lease_clock.c - the clock by which keys and leases expire, which never runs fast. */

#include "lease_clock.h"

#include "trilith/wire/lease.h"

static_assert(LEASE_TIME_LIMIT <= UINT64_MAX / 1000, "every stamp fits in nanoseconds");

void lease_clock_set(struct lease_clock *clock, uint64_t time_us, uint64_t now_ns)
{
    clock->time_ns = TL_MIN(time_us, LEASE_TIME_LIMIT - 1) * 1000;
    clock->read_ns = TL_MAX(clock->read_ns, now_ns);
}

void lease_clock_advance(struct lease_clock *clock, uint64_t now_ns, uint64_t step_ns_max)
{
    if (now_ns <= clock->read_ns) return;
    uint64_t step_ns = TL_MIN(now_ns - clock->read_ns, step_ns_max);
    clock->time_ns = TL_MIN(clock->time_ns + step_ns, (LEASE_TIME_LIMIT - 1) * 1000);
    clock->read_ns = now_ns;
}
