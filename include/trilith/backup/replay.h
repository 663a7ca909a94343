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

#include <limits.h>

#include "trilith/backup/journal.h"
#include "trilith/store/data_dir.h"
#include "trilith/store/key_ranges.h"
#include "trilith/store/snapshot.h"
#include "trilith/wire/event.h"
#include "trilith/wire/placement.h"

/* The result of replay_group(). Each field is set as soon as it is known, so the result is useful
 * even after a crash. */
struct replay_result {
    struct placement *placement; /* the caller's memory for the members in group 0, or NULL */
    bool is_log_open;
    bool has_replica; /* true if the node has a non-empty replica of the group */
    bool has_genesis; /* true if cluster_id and is_sharded are valid */
    struct store_id cluster_id;
    bool is_sharded;
    bool is_restoring;        /* true if group 0 records an incomplete restore */
    raft_index cut_index;     /* the last entry before damage in the log (see `fault`), or 0 */
    raft_index last_index;    /* the last entry that the log is known to have */
    raft_index table_index;   /* the last entry of the original table */
    raft_index applied_index; /* the last entry of the copy */
    /* the entry that is being applied, or that the state machine has refused; or 0 */
    raft_index applying_index;
    /* true if the replay has failed because the table has the entry stop_index */
    bool is_past_stop;
    struct tl_fault fault;
};

/* Builds the table in `copy_dir`, which exists and is empty. The data directory is locked. It
 * returns TL_OK also if there is no replica. After an error, the result has the fault. Unless
 * stop_index is 0, that entry and the later ones are not applied. */
enum tl_err replay_group(const struct data_dir *dir, raft_group group, raft_index stop_index,
                         const char *copy_dir, struct replay_result *result);

/* Fills an empty journal from the log, after replay_group() has succeeded with this result. It also
 * reads entries that the table already has, so it needs a child process of its own. Returns false
 * if the journal does not reach the state of the copy. */
bool replay_read_journal(const struct data_dir *dir, raft_group group,
                         const struct replay_result *result, struct journal *journal);

/* Builds the table like replay_group(), but from the intact parts of the table and the log, and
 * adds the unknown items to *out_lost. LMDB reads only the copy. */
enum tl_err replay_salvage(const struct data_dir *dir, raft_group group, raft_index stop_index,
                           const char *copy_dir, struct replay_result *result,
                           struct key_ranges *out_lost);

/* Opens a table with the limits that this module uses. */
enum tl_err replay_open_table(const char *path, raft_group group, bool is_read_only,
                              struct table **out_table, struct tl_fault *out_fault);

/* Finds the group's complete table with the highest number, without the log. Returns
 * TL_ERR_NOT_FOUND if there is none. Such a table always has a committed state of the group. */
enum tl_err replay_find_table(const struct data_dir *dir, raft_group group, char out_path[PATH_MAX],
                              struct tl_fault *out_fault);

/* Checks a non-empty table and creates a snapshot of it. The snapshot keeps reading from the
 * table. */
enum tl_err replay_cut(struct table *table, raft_group group, struct snapshot **out_snapshot,
                       struct tl_fault *out_fault);

/* Returns the options for building a table from this snapshot in `dir`, which is borrowed. */
struct snapshot_stage_options replay_stage_options(const char *dir,
                                                   const struct snapshot_info *info);

/* ---- applying entries from another source ---- */

struct replay;

/* Opens the table that was built from this snapshot. The caller closes *out_replay in any case.
 * `fault` is borrowed until then, and describes the errors of all functions below. */
enum tl_err replay_open(const char *dir, const struct snapshot_info *info,
                        size_t memtable_bytes_max, struct tl_fault *fault,
                        struct replay **out_replay);
void replay_close(struct replay *replay); /* accepts NULL */
/* Returns the state after the last applied entry. The pointer is valid until replay_close(). */
const struct group_state *replay_state(const struct replay *replay);
/* Applies the entry that directly follows replay_state(). */
enum tl_err replay_apply(struct replay *replay, const struct buf *entry);
/* Applies an entry like replay_apply(), and passes the event of each changed key to on_event. */
enum tl_err replay_apply_watched(struct replay *replay, const struct buf *entry,
                                 void (*on_event)(void *context, const struct event *event),
                                 void *context);
/* Flushes the applied entries, and creates a snapshot like replay_cut(). */
enum tl_err replay_finish(struct replay *replay, struct snapshot **out_snapshot);

#endif
