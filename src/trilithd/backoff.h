/* backoff.h - delays the start of a node after repeated storage failures or crashes.
 *
 * Role:       A supervisor restarts the node for ever, so the node itself keeps a failing disk or a
 *             bug from causing a tight loop. It counts its failures in a file. The file is in the
 *             directory that the variable RUNTIME_DIRECTORY names, as systemd sets it, because a
 *             failing disk may accept no write. Without that variable it is in the data directory.
 * Thread:     backoff_init() is called before any other thread runs. backoff_count_failure() and
 *             backoff_reset() are async-signal-safe.
 * Errors:     none. A failure that cannot be counted causes no delay.
 */

#ifndef TL_TRILITHD_BACKOFF_H
#define TL_TRILITHD_BACKOFF_H

#include <stdint.h>

void backoff_init(const char *data_dir);
/* Adds a failure to the series, or begins a new series if the last failure was long ago. */
void backoff_count_failure(void);
/* Ends the series, so that the next start is not delayed. */
void backoff_reset(void);
/* Returns the seconds that are left of the delay after the last failure, and the number of failures
 * in the series. The delay doubles with each failure, up to delay_s_max. */
uint32_t backoff_delay_s(uint32_t delay_s_max, uint32_t *out_failures_count);

#endif
