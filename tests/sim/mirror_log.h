/* mirror_log.h - runs a real LMDB log store, called a mirror, beside each simulated log store.
 *
 * Role:       Tests code that the simulated store (mem_log_store.c) lacks. A mirror lives in a
 *             temporary directory, gets the same commits, and is closed and opened with the
 *             simulated store. Each difference is reported. The node sees only simulated results.
 * Thread:     one; the mirrors are global, like the disks.
 * Limits:     Only log_store_commit() may change the log of a mirrored disk. So a run with mirrors
 *             must not damage disks or replace them by older copies.
 */

#ifndef TL_SIM_MIRROR_LOG_H
#define TL_SIM_MIRROR_LOG_H

#include "mem_disk.h"
#include "sim.h"

struct mirror_log;

struct mirror_options {
    uint64_t tail_bytes;
    uint64_t seed;
    struct sim_counters *counters;
    /* Called for the first difference between a simulated log and its LMDB copy. The comparisons
     * then stop. */
    void (*on_difference)(void *context, const char *text);
    void *context;
};

/* Gives each simulated log that is opened from now on a mirror: a real LMDB log that gets the same
 * commits. The disks must be empty. */
void mirror_logs_begin(const struct mirror_options *options);
/* Deletes the files of all LMDB logs. A log that a failed assertion has left open must not be used
 * again. */
void mirror_logs_end(void);

/* Returns whether the crash point is in the code that moves log entries from the shared tail
 * database to their groups. Only the real LMDB log runs that code. */
bool mirror_is_drain_point(const char *name);

/* Opens or creates the LMDB copy of the disk's logs, and compares it with the simulated logs.
 * Returns NULL if the run uses no such copies; the other mirror_log functions then do nothing. */
struct mirror_log *mirror_log_open(const struct mem_disk *disk);
/* Compares the simulated logs with their LMDB copy, and closes the copy. */
void mirror_log_close(struct mirror_log *mirror);

/* Commits operations to the LMDB log before the simulated log gets them. Returns false if the node
 * has crashed before the commit; the caller must then discard the operations. */
[[nodiscard]] bool mirror_log_commit(struct mirror_log *mirror, const struct log_op *ops,
                                     uint32_t ops_count);

/* Checks that log_store_recover() gives the same state for the simulated log and the LMDB log. */
void mirror_log_compare_state(struct mirror_log *mirror, raft_group group);
/* Compares all entries of the simulated log with the LMDB log, and verifies the LMDB log. */
void mirror_log_compare_entries(struct mirror_log *mirror, raft_group group);

/* The arguments of a log_reader_read() that has succeeded on the simulated log. */
struct mirror_read {
    raft_group group;
    raft_index first;
    raft_index last;
    uint32_t entries_max;
    size_t bytes_max;
};
/* Repeats a read on the LMDB log, which must return the same `count` entries as the simulated
 * log. */
void mirror_log_compare_read(struct mirror_log *mirror, const struct mirror_read *read,
                             uint32_t count);

#endif
