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
/* The limit while gaps are filled. The disk's bandwidth is then used up, so each commit of the log
 * waits for a portion. */
#define WRITEOUT_JOINED_BYTES (512u * 1024u)
/* A longer gap takes more of such a disk's bandwidth than a further write takes of its IOPS. */
#define WRITEOUT_GAP_BYTES_MAX (40u * 1024u)
#define WRITEOUT_MISSED_GAPS_MIN 64u /* the number of missed gaps from which their share counts */

struct gap_counts {
    uint64_t filled_count;
    uint64_t missed_count; /* the gaps that were not in the page cache */
};

/* Returns whether so many gaps were missed that further attempts are useless. */
static inline bool gaps_are_uncached(struct gap_counts gaps)
{
    return gaps.missed_count >= WRITEOUT_MISSED_GAPS_MIN && gaps.missed_count > gaps.filled_count;
}

/* The writes to a file. It begins as a zeroed struct, apart from the first two fields. */
struct writeout {
    const atomic_bool *is_canceled; /* the flag that ends the writes with ECANCELED, or NULL */
    uint32_t gap_bytes_max;         /* the longest gap that writeout_join() fills */

    /* The portion since the write-back was last started. */
    uint32_t writes_count;
    uint64_t bytes;

    /* The results of writeout_join(). */
    uint64_t end;           /* the offset at which the last write ends */
    bool is_joined;         /* true if that write continues the one before it */
    uint64_t changed_bytes; /* the size of all writes, without the gaps */
    struct gap_counts gaps;
};

/* Announces a write. If it begins shortly after the end of the last one, the cached bytes in
 * between are written again as they are, so that the disk gets one request instead of two. No other
 * thread may change these bytes. Returns 0 or an errno. */
[[nodiscard]] int writeout_join(struct writeout *writeout, int fd, uint64_t offset, uint64_t bytes);

/* Counts a write of adjacent bytes, and writes the portion out if it is complete. Returns 0 or an
 * errno. */
[[nodiscard]] int writeout_step(struct writeout *writeout, int fd, uint64_t bytes);

/* Closes a file that has been unlinked and is no longer read. Its blocks are freed in portions,
 * because the file system may discard them, and the log would wait for one large discard.
 * Waits for the disk after each portion. */
void writeout_close_deleted(int fd);

/* Names the file that LMDB is about to write on the calling thread, and lends its state until a
 * call with -1 and NULL. */
void writeout_watch(int fd, struct writeout *writeout);
/* Returns the state of the file if the calling thread watches it, and otherwise NULL. LMDB has no
 * callback for its writes, so a program that wants them paced calls writeout_join() and
 * writeout_step() with this state from its own pwrite() and writev(). */
struct writeout *writeout_of(int fd);

#endif
