/* clock.h - the clock that measures durations. The deterministic layers must not use it.
 *
 * Thread:     any.
 */

#ifndef TL_CLOCK_H
#define TL_CLOCK_H

#include <stdint.h>

/* Returns the time since the machine's start, including the time for which it was suspended. */
uint64_t clock_boottime_ns(void);

#endif
