/* clock.c - the clock that measures durations. */

#include "trilith/base/clock.h"

#include <time.h>

#include "trilith/base/assert.h"

uint64_t clock_boottime_ns(void)
{
    struct timespec now;
    int rc = clock_gettime(CLOCK_BOOTTIME, &now);
    TL_ASSERT(rc == 0);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}
