/* sync_trace.h - a model of page cache and directories that shows which data a power cut would
 * leave.
 *
 * Role:       A program linked with it replaces the writing and flushing calls, also those of
 *             liblmdb. A written page is dirty until its file is flushed, unless the descriptor has
 *             O_DSYNC. A new name is lost in a power cut until its directory is flushed. The model
 *             does not see writes through a mapping: LMDB uses them only for its lock file, on
 *             which nothing depends.
 * Thread:     one.
 */

#ifndef TL_TESTS_SYNC_TRACE_H
#define TL_TESTS_SYNC_TRACE_H

#include <stdint.h>

/* Describes the first page or file name that a power cut would lose, as "page N of PATH" or "the
 * name PATH". Returns NULL if everything except lock files is durable. */
const char *sync_trace_unsynced(void);

/* Describes the first ordering error, or returns NULL if there was none. It is an error to write an
 * LMDB meta page before the data pages are flushed, or to rename an unflushed file. */
const char *sync_trace_violation(void);

/* Returns a letter for each call on a data.mdb file since sync_trace_clear(): w for a data write, f
 * for a flush, m for a meta page write, and M for a meta page write with O_DSYNC. Consecutive equal
 * letters are merged. */
const char *sync_trace_calls(void);
void sync_trace_clear(void);

/* Simulates a failed flush of a page: the disk keeps the old content, and the page cache marks the
 * new content as clean, so that later flushes skip the page. */
void sync_trace_lose_page(const char *path, uint32_t page);

/* Marks a file name as not durable, as if a process had died before flushing the directory. */
void sync_trace_lose_name(const char *path);

/* Makes the next sync_file_range() fail with EIO, as after a failed write-back. Later flushes of
 * the same descriptor do not report the error again. */
void sync_trace_fail_writeout(void);

/* Adds flags to every LMDB environment opened from now on, to plant a durability bug. */
void sync_trace_plant(unsigned env_flags);

#endif
