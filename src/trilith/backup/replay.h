/* replay.h - builds the newest state of a group from the data directory of a stopped node.
 *
 * Role:       Copies the group's table into another directory, and applies the whole log to the
 *             copy. It only reads the data directory.
 * Errors:     LMDB trusts its pages, so a damaged file can crash the process. The caller therefore
 *             runs replay_group() in a child process.
 * Thread:     one.
 */

#ifndef TRILITH_REPLAY_H
#define TRILITH_REPLAY_H

#include "trilith/store/data_dir.h"
#include "trilith/store/snapshot.h"

/* The fields are set as soon as they are known, so they are useful after a crash, too. */
struct replay_result {
    bool is_log_open;
    bool has_replica; /* The node has a replica that is not empty. */
    bool has_genesis; /* The next two fields are valid. */
    struct store_id cluster_id;
    bool is_sharded;
    bool is_restoring;    /* Group 0 says that a restore has begun and is not complete. */
    raft_index cut_index; /* The log is damaged after this entry, as `fault` says; 0: it is not. */
    struct tl_fault fault;
};

/* Builds the table in `copy_dir`, which exists and is empty. The data directory is locked. It
 * returns TL_OK also if there is no replica. After an error, the result has the fault. */
TL_MUST_CHECK enum tl_err replay_group(const struct data_dir *dir, raft_group group,
                                       const char *copy_dir, struct replay_result *result);

/* Opens a table with the limits that this module uses. */
TL_MUST_CHECK enum tl_err replay_open_table(const char *path, raft_group group, bool is_read_only,
                                            struct table **out_table, struct tl_fault *out_fault);

/* Checks and cuts a table that is not empty. The snapshot reads from the table. */
TL_MUST_CHECK enum tl_err replay_cut(struct table *table, raft_group group,
                                     struct snapshot **out_snapshot, struct tl_fault *out_fault);

#endif
