/* mirror_log.h - runs the LMDB log store beside the memory model of a simulated disk.
 *
 * Role:       The memory model (mem_log_store.c) has no shared tail. A mirror is a real log store
 *             in a temporary directory that gets the same commits as the model. It is closed and
 *             opened with the model, and each difference between the two is reported. The node
 *             sees only the results of the model.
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
    uint64_t tail_bytes; /* see struct log_store_options */
    uint64_t seed;
    struct sim_counters *counters;
    /* This function is called for the first difference. The mirrors do nothing after it. */
    void (*on_difference)(void *context, const char *text);
    void *context;
};

/* Gives a mirror to each log store that is opened from now on. The disks must be empty. */
void mirror_logs_begin(const struct mirror_options *options);
/* Deletes the files of all mirrors, if there are any. A mirror that a failed assertion has left
 * open must not be used again. */
void mirror_logs_end(void);

/* Returns whether the crash point is in a drain of the tail, which only a mirror can reach. */
bool mirror_is_drain_point(const char *name);

/* Opens or creates the disk's mirror and compares all its logs. Returns NULL if the run has no
 * mirrors. The functions below accept NULL, and then do nothing. */
struct mirror_log *mirror_log_open(const struct mem_disk *disk);
/* Compares all logs and closes the mirror. */
void mirror_log_close(struct mirror_log *mirror);

/* Commits ops that the model has not applied yet. Returns false if the node has crashed in a drain
 * before the commit; the model must not apply the ops then. */
TL_MUST_CHECK bool mirror_log_commit(struct mirror_log *mirror, const struct log_op *ops,
                                     uint32_t ops_count);

/* Compares the results of log_store_recover() for the group. */
void mirror_log_compare_state(struct mirror_log *mirror, raft_group group);
/* Compares all entries above the model's base, and runs log_reader_verify() on the mirror. */
void mirror_log_compare_entries(struct mirror_log *mirror, raft_group group);

/* The arguments of a log_reader_read() that has succeeded in the model. */
struct mirror_read {
    raft_group group;
    raft_index first;
    raft_index last;
    uint32_t entries_max;
    size_t bytes_max;
};
/* Repeats the read in the mirror, which must return the same `count` entries as the model. */
void mirror_log_compare_read(struct mirror_log *mirror, const struct mirror_read *read,
                             uint32_t count);

#endif
