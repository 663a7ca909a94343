/* log_relay.h - a thread that writes log lines to stderr, which may block.
 *
 * Role:       A pipe that no process reads, or a stopped terminal, would block the thread that
 *             logs, and so the node. The relay's thread writes the lines instead. Up to 64 KiB of
 *             lines are buffered; further lines are dropped and counted (log.h).
 * Thread:     the main thread, before other threads start.
 */

#ifndef TL_LOG_RELAY_H
#define TL_LOG_RELAY_H

#include "trilith/base/error.h"

/* Starts the relay, which log.h then uses until the process ends. Returns TL_ERR_FULL if no pipe or
 * thread could be created; lines are then written directly to stderr. */
enum tl_err log_relay_start(void);

#endif
