/* std_streams.h - keeps descriptors 0, 1 and 2 from being used for other files, and masks stderr.
 *
 * Role:       A program may be started with some of its standard streams closed. The next file or
 *             socket that it opens would get their numbers, and a log line for stderr would be
 *             written into a database file or to a peer.
 * Thread:     the main thread, before anything else is opened.
 */

#ifndef TL_STD_STREAMS_H
#define TL_STD_STREAMS_H

#include "trilith/base/error.h"

/* Reopens each closed standard stream on /dev/null. Reads and writes still fail with EBADF, so that
 * the program detects the missing stream.
 *
 * TL_ERR_IO  a closed stream cannot be opened (no /dev/null): the program must not continue. */
enum tl_err std_streams_hold(void);

enum stderr_writes {
    STDERR_ONE_LINE,   /* A newline passes only at the end of a write. */
    STDERR_MANY_LINES, /* All newlines pass, and PROGRESS_CLEAR at the beginning of a write. */
};

/* Replaces `stderr` with a stream that masks control characters and invalid UTF-8, so that no key,
 * file name or argument can control the terminal, even in a message of the C library. */
void std_streams_mask_stderr(enum stderr_writes writes);

#endif
