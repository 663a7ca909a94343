/* writeout.h - sends background writes to the disk in small portions.
 *
 * Role:       A sync puts all dirty pages of its file into the device's queue at once, and a commit
 *             of the log would wait for all of them. So a background writer starts the write-back
 *             of each portion itself, after the previous portion has been written. The log then
 *             waits for at most one portion of each thread. Nothing here makes data durable.
 * Thread:     any; a struct belongs to one thread at a time.
 * Errors:     The kernel reports a write-back error once for each descriptor, so a later sync does
 *             not repeat an error of these functions. After an error the file must not be used.
 */

#ifndef TL_WRITEOUT_H
#define TL_WRITEOUT_H

#include <stdatomic.h>
#include <stdint.h>

#include "trilith/base/assert.h"

/* The limits of a portion. They take 5 ms at 3,000 IOPS, and 8 ms at 125 MB/s. */
#define WRITEOUT_WRITES_COUNT 16u
#define WRITEOUT_BYTES (1024u * 1024u)

/* The writes to a file since its write-back was last started. It begins as a zeroed struct. */
struct writeout {
    uint32_t writes_count;
    uint64_t bytes;
    const atomic_bool *is_canceled; /* the flag that ends the writes with ECANCELED, or NULL */
};

/* Counts a write of adjacent bytes, and writes the portion out if it is complete. Returns 0 or an
 * errno. */
TL_MUST_CHECK int writeout_step(struct writeout *writeout, int fd, uint64_t bytes);

/* Closes a file that has been unlinked and is no longer read. Its blocks are freed in portions,
 * because the file system may discard them, and the log would wait for one large discard.
 * Waits for the disk after each portion. */
void writeout_close_deleted(int fd);

/* Names the file that LMDB is about to write on the calling thread, or none if fd is -1. */
void writeout_watch(int fd, const atomic_bool *is_canceled);
/* Returns the state of the file if the calling thread watches it, and otherwise NULL. LMDB has no
 * callback for its writes, so a program that wants them paced calls writeout_step() with this state
 * from its own pwrite() and writev(). */
struct writeout *writeout_of(int fd);

#endif
