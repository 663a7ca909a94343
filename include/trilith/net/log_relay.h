/* log_relay.h - a thread that writes log lines to stderr, which may block.
 *
 * Role:       A pipe that no process reads, or a stopped terminal, would block the thread that
 *             logs, and so the node. The relay's thread writes the lines instead. Up to 64 KiB of
 *             lines are buffered; further lines are dropped and counted (log.h).
 *             Lines that must not be dropped are passed as a batch, whose outcome is reported.
 * Thread:     the main thread; log_relay_start() before other threads start.
 */

#ifndef TL_LOG_RELAY_H
#define TL_LOG_RELAY_H

#include "trilith/base/error.h"
#include "trilith/base/strbuf.h"

/* Starts the relay, which log.h then uses until the process ends. Returns TL_ERR_FULL if no pipe or
 * thread could be created; lines are then written directly to stderr. */
enum tl_err log_relay_start(void);

enum log_batch_state {
    LOG_BATCH_PENDING,
    LOG_BATCH_WRITTEN, /* write(2) has accepted all bytes */
    LOG_BATCH_FAILED,  /* stderr has failed, possibly after some of the lines */
};

/* Takes whole lines, which the running relay writes between the other lines. No earlier batch may
 * be pending. The relay's thread calls on_end, which may be NULL, when the batch has ended. */
void log_relay_begin_batch(struct strbuf *lines, void (*on_end)(void *context), void *context);
/* Returns the state of the last batch. A batch that has met a full buffer proceeds only in this
 * function, so call it regularly while the outcome is needed. */
enum log_batch_state log_relay_poll_batch(void);
/* Ensures that on_end of the last batch is no longer called. */
void log_relay_abandon_batch(void);

#endif
