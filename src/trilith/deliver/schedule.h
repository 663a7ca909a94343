/* schedule.h - the time of the next attempt of a mirror's task.
 *
 * Thread:     one.
 */

#ifndef TRILITH_SCHEDULE_H
#define TRILITH_SCHEDULE_H

#include "trilith/base/buf.h"
#include "trilith/base/clock.h"

constexpr uint64_t NEVER = UINT64_MAX;
constexpr uint32_t PAUSE_MS_MIN = 250;
constexpr uint32_t ERROR_PAUSE_MS_MAX = 15'000;

/* All zeros means at once. */
struct schedule {
    uint64_t due_ms;
    uint32_t pause_ms; /* the last pause after a failure, or 0 */
};

static inline bool schedule_is_due(const struct schedule *schedule)
{
    return clock_monotonic_ms() >= schedule->due_ms;
}

/* Schedules the next attempt after twice the previous pause. */
static inline void schedule_retry(struct schedule *schedule, uint32_t pause_ms_max)
{
    schedule->pause_ms = TL_MIN(TL_MAX(2 * schedule->pause_ms, PAUSE_MS_MIN), pause_ms_max);
    schedule->due_ms = clock_monotonic_ms() + schedule->pause_ms;
}

#endif
