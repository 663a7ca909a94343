/* clock.h - the clocks of the system. The deterministic layers must not use them.
 *
 * Thread:     any.
 */

#ifndef TL_CLOCK_H
#define TL_CLOCK_H

#include <stdint.h>

/* Returns the time since the machine's start, including the time for which it was suspended. */
uint64_t clock_boottime_ns(void);
/* These functions return the time since the machine's start, without suspensions. */
uint64_t clock_monotonic_ns(void);
uint64_t clock_monotonic_ms(void);
uint64_t clock_wall_ns(void);       /* returns the time since 1970, or 0 before that year */
uint64_t clock_thread_cpu_ns(void); /* returns the calling thread's CPU time */

/* Sleeps for the given time, or until a signal arrives. */
void clock_sleep_ms(uint32_t ms);

#endif
