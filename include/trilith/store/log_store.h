/* log_store.h - the durable Raft log of all groups of a node: one LMDB environment.
 *
 * Role:       Stores entries, hard state and base per group, and returns them unchanged after any
 *             crash. Voting and commit rules are in raft.h. Layout: src/store/FORMAT.md 2.
 * Thread:     open, recover, close: the owning thread, while no other thread uses the store.
 *             Commits and log_store_flush_meta(): one thread, the log writer. Readers: any thread,
 *             one at a time per reader.
 * Blocking:   log_store_commit() waits for the flush. Reads may cause page faults.
 * Ownership:  the caller owns what it passes in; entries read are new bufs owned by the caller.
 * Errors:     after TL_ERR_IO, TL_ERR_CORRUPT or TL_ERR_FULL from log_store_commit() the store is
 *             latched: the outcome of that commit is unknown until the next open, every later
 *             commit returns the same error, and the process must end (exit 4). It must not retry:
 *             after a failed fsync the kernel may mark dirty pages as clean (fsyncgate; ATC'20).
 *             A damaged entry is deleted only on request (log_op.damaged_index).
 * Limits:     LOG_STORE_GROUPS_MAX.
 */

#ifndef TL_LOG_STORE_H
#define TL_LOG_STORE_H

#include "trilith/store/outbox.h"
#include "trilith/raft/raft.h"

#define LOG_STORE_GROUPS_MAX 64u
/* size limit of an entry in the shared tail; a longer entry needs pages of its own anyway */
#define LOG_TAIL_ENTRY_BYTES_MAX 2000u
#define LOG_SWEEP_BYTES_MAX (128u * 1024u * 1024u) /* see log_op.may_sweep */

struct log_store;
struct log_reader;

struct log_store_options {
    const char *dir;  /* an existing directory used only for the log; copied */
    size_t map_bytes; /* size limit of the data, enforced by the caller; 64 GiB by default */
    /* Extra size of the memory map beyond map_bytes, or beyond the data file if that is longer, so
     * that entries that were accepted at the limit can still be written. */
    size_t map_headroom_bytes;
    /* initial size of a new data file; overwrites flush faster than appends */
    size_t prefill_bytes;
    uint64_t retain_bytes; /* minimum size of the log that the node keeps (--log-retain) */
    /* The mean size at which the shared tail is drained into the groups' databases. Each actual
     * limit is random, between 0.5 and 1.5 times this size. */
    uint64_t tail_bytes;
    uint64_t seed; /* random seed for the tail's limits; different on each node */
    /* True for inspection: the log is not created or written, and no lock file is used. The caller
     * must hold the data directory's lock, and must not call log_store_commit(). */
    bool is_read_only;
    /* True, together with is_read_only, to salvage the data before a damaged record: damage in one
     * group does not fail the open, and a group's records are checked only when they are read. */
    bool is_salvaging;
};

/* The switch to an installed snapshot: the new base of the log, and the new table. */
struct log_install {
    struct raft_base base; /* the new base and commit index; above the old base and commit index */
    /* True if the log contains the entry (base.index, base.term), so that the entries after it
     * stay. Otherwise all entries are deleted, even those above base.index (Ongaro's thesis, 5.1;
     * hashicorp/raft#697). */
    bool keeps_suffix;
    uint64_t table_number; /* number of the group's new table, kv.<group>.<table_number> */
    struct bytes conf;     /* payload of the configuration in force at the base; borrowed */
};

/* How an op changes the replica as a whole. */
enum log_replica_change {
    LOG_REPLICA_STAYS = 0,
    /* Creation of an empty replica: no entries, term 0. The store must have no replica of the
     * group. */
    LOG_REPLICA_CREATED = 1,
    /* Deletion of the replica's log, hard state and base. A record that the replica existed
     * remains. */
    LOG_REPLICA_DESTROYED = 2,
    /* A switch to another table, with no other change. The table's index is between the log's base
     * and its last entry. */
    LOG_REPLICA_NEW_TABLE = 3,
};

/* One group's part of a commit. */
struct log_op {
    raft_group group;
    /* The format version that the data directory has durably recorded, or less. From FORMATS_REDO
     * on, a commit may write a redo record, and drains the tail in pieces. */
    uint32_t formats;
    raft_index truncate_from; /* first index to delete at the end of the log; 0 for none */
    struct buf *const *entries;
    uint32_t entries_count;
    /* True if short entries may go to the tail that all groups share, which makes a commit for many
     * groups write fewer pages. No other function behaves differently. */
    bool may_use_tail;
    /* True if the file may have LOG_SWEEP_BYTES_MAX of free pages, so that commits need fewer
     * writes. The last op of a commit decides. */
    bool may_sweep;
    const struct raft_hard_state *hard_state; /* the new hard state, or NULL if unchanged */
    /* The highest index covered by a durable table flush, or 0. Entries up to it may be deleted,
     * which happens in batches: see log_piece_bytes(). */
    raft_index deletable;
    /* The first index that a snapshot transfer or a log archive needs, or 0. Such entries are kept
     * even if deletable and beyond the retention; the caller watches the free space. */
    raft_index keep_from;
    /* True while any group keeps entries beyond the retention, which all groups share. A short log
     * then stays, so that its followers do not need snapshots in turn. */
    bool spares_short_log;
    uint64_t retain_bytes_max; /* an upper limit of the retention, also with keep_from; or 0 */
    /* A damaged entry at or below `deletable`, or 0. The op then only deletes entries up to that
     * one, regardless of the retention and keep_from. A commit deletes about LOG_DELETE_MAX at
     * most, so the caller repeats the op until the base has reached this index. */
    raft_index damaged_index;
    struct raft_base flushed; /* with damaged_index: entry `deletable` as the table describes it */
    /* A snapshot to install, or NULL. An op with an install may have a hard state, but nothing
     * else. */
    const struct log_install *install;
    /* A change of the whole replica. Unless it is LOG_REPLICA_STAYS, the op does nothing else. */
    enum log_replica_change replica;
    /* The placement epoch in which the replica was added (genesis.h); 0 for a replica that is
     * created by its first entries. */
    uint64_t joined;
    uint64_t table_number; /* new table for CREATED and NEW_TABLE; above all earlier numbers */
    /* A change of the outbox, or NULL. An op with such a change does not touch its group. */
    const struct outbox_op *outbox;
    /* Output: true if the commit has deleted old entries or installed a snapshot, so that out_base
     * is the new base. */
    bool out_has_base;
    struct raft_base out_base;
    raft_index out_damaged_index; /* output: a damaged entry that stopped the retention, or 0 */
};

/* A commit deletes at most as many entries as it appends plus LOG_DELETE_EXTRA, or, if that is
 * more, two pieces of at most LOG_DELETE_MAX entries. Beyond log_excess_bytes() it also deletes
 * twice the bytes that it appends. */
#define LOG_DELETE_EXTRA 64u
#define LOG_DELETE_MAX 4096u
#define LOG_PIECE_BYTES_MAX (256u * 1024u)

/* Returns the size of a piece, the batch in which old entries are deleted. Deleting writes pages at
 * the old end of the log, which no commit writes otherwise. So old entries stay until they exceed
 * the retention by a piece, and then one commit deletes the piece. */
static inline uint64_t log_piece_bytes(uint64_t retain_bytes)
{
    return TL_MIN(retain_bytes / 16, LOG_PIECE_BYTES_MAX);
}

/* Returns the size of the log from which the ordinary deletion has fallen behind. */
static inline uint64_t log_excess_bytes(uint64_t retain_bytes)
{
    retain_bytes = TL_MIN(retain_bytes, UINT64_MAX / 2);
    return retain_bytes + retain_bytes / 32 + LOG_PIECE_BYTES_MAX;
}

/* The stored state of a group, after it has been checked. */
struct log_group_info {
    bool exists;        /* true if the store has a replica of the group */
    uint64_t joined;    /* the placement epoch in which the replica was added */
    bool has_destroyed; /* true if an earlier replica was destroyed */
    uint64_t destroyed; /* `joined` of the newest destroyed replica */
    struct raft_hard_state hard_state;
    struct raft_base base;
    raft_index last_index; /* base.index when no entry is stored */
    struct buf *conf; /* payload of the newest ENTRY_GENESIS or ENTRY_CONF at or below last_index;
                       * NULL when there is none. The caller releases it. */
    /* index of the entry or installed base that `conf` came from; 0 if none */
    raft_index conf_index;
    /* The number in the table's name, kv.<group>.<table_number>. Without a replica, the number of
     * the last table, which may already be deleted. */
    uint64_t table_number;
};

/* Opens or creates the store. Checks the meta pages, the format stamp, and that every group's log
 * is contiguous at both ends. Repeats the commit of a redo record; a read-only store returns the
 * record's entries like all others.
 *
 * TL_ERR_IO, TL_ERR_CORRUPT, TL_ERR_NEWER_FORMAT: details are in *out_fault, which may be NULL.
 * TL_ERR_NOT_FOUND: is_read_only, and there is no log.
 */
enum tl_err log_store_open(const struct log_store_options *options, struct log_store **out_store,
                           struct tl_fault *out_fault);
void log_store_close(struct log_store *store); /* accepts NULL; readers must be destroyed first */

/* Lists the groups that have a replica in this store, in any order, and returns their number.
 * Called on the thread that opened the store. */
uint32_t log_store_groups(const struct log_store *store,
                          raft_group out_groups[LOG_STORE_GROUPS_MAX]);

/* Fills *out_info for a group; `exists` is false if the group was never written or its replica was
 * destroyed. */
enum tl_err log_store_recover(struct log_store *store, raft_group group,
                              struct log_group_info *out_info, struct tl_fault *out_fault);

/* Returns the payload of the configuration in force at the group's base, which is above 0. The
 * caller releases it. Errors are those of log_store_recover(). */
enum tl_err log_store_base_conf(struct log_store *store, raft_group group, raft_index base,
                                struct buf **out_conf, struct tl_fault *out_fault);

/* Loads the stored outbox into *out_outbox, which must be empty. After TL_ERR_IO or TL_ERR_CORRUPT
 * *out_outbox is still empty. */
enum tl_err log_store_outbox(struct log_store *store, struct outbox *out_outbox,
                             struct tl_fault *out_fault);

/* Applies all ops, in the order given (a group may have several), as one transaction and returns
 * once it is flushed. The commit is atomic. The first op of a group creates the group. Asserts that
 * the entries of an op continue the group's log (after its truncation), and that it truncates only
 * entries above the base and the stored commit index. An install replaces the group's log, base,
 * configuration and table number as a whole, or not at all if the process ends before the commit.
 *
 * TL_ERR_IO (also when the data file was deleted meanwhile: nothing in it would outlive the
 * process), TL_ERR_FULL (the map), TL_ERR_NO_SPACE, TL_ERR_CORRUPT: the outcome is unknown, and all
 * later commits fail.
 */
enum tl_err log_store_commit(struct log_store *store, struct log_op *ops, uint32_t ops_count,
                             struct tl_fault *out_fault);

/* Returns whether the last commit is durable only through its redo record. */
bool log_store_has_unflushed_meta(const struct log_store *store);

/* Flushes the meta page of such a commit. A damaged record cannot be told from a torn record, so
 * the caller does this when no commit has followed for LOG_META_DELAY_NS, and before it closes the
 * store. A failure latches the store. */
#define LOG_META_DELAY_NS 100000000ull
enum tl_err log_store_flush_meta(struct log_store *store, struct tl_fault *out_fault);

/* Returns the bytes of the pages that hold entries of any group, at the last commit. May be called
 * from any thread. */
uint64_t log_store_used_bytes(const struct log_store *store);

/* Returns the bytes that one group's entries use; 0 if the group was never written. Called on the
 * thread that opened the store, while no commit runs. */
uint64_t log_store_group_bytes(struct log_store *store, raft_group group);

/* Returns the size of the data file, which never shrinks. May be called from any thread. */
uint64_t log_store_file_bytes(const struct log_store *store);

/* Returns the directory of the data file. May be called from any thread. */
const char *log_store_dir(const struct log_store *store);

/* Returns the id of another process whose read transaction makes the data file grow, or 0. Each
 * such reader is returned once. Called on the thread that commits. */
uint32_t log_store_report_foreign_reader(struct log_store *store);

/* Creates a reader, which is a pooled read transaction. May be called from any thread. */
enum tl_err log_reader_create(struct log_store *store, struct log_reader **out_reader);
void log_reader_destroy(struct log_reader *reader); /* accepts NULL */

/* Reads entries first, first + 1, ... <= last into out_entries: at most `entries_max` and
 * `bytes_max` bytes, but at least one entry. Every record is decoded and its chain hash is checked
 * against its predecessor, which is read, too (or is the base).
 *
 * out_count          0 when `first` is above the last stored entry.
 * TL_ERR_COMPACTED   `first` is at or below the base.
 * TL_ERR_CORRUPT     a record fails its check: *out_fault names file, group and index. No entry is
 *                    returned, not even those before it.
 */
enum tl_err log_reader_read(struct log_reader *reader, raft_group group, raft_index first,
                            raft_index last, uint32_t entries_max, size_t bytes_max,
                            struct buf **out_entries, uint32_t *out_count,
                            struct tl_fault *out_fault);

/* Returns the chain hash before the first entry of the last successful read (out_count > 0): that
 * of the previous entry or of the base, as checked by that read. */
struct hash128 log_reader_previous_hash(const struct log_reader *reader);

/* Checks a group's whole log, from the base to the end: indexes without a gap, every record and its
 * chain hash, terms and times that do not decrease. on_progress (NULL allowed) is called with the
 * index reached about every LOG_VERIFY_STEP entries and at the end; it returns false to cancel. The
 * check is one transaction, so no log writer may run: LMDB could not reuse the pages that it frees.
 *
 * TL_ERR_CORRUPT   *out_fault names file, group and index of the first invalid entry.
 * TL_ERR_CANCELED  on_progress has returned false.
 */
#define LOG_VERIFY_STEP 4096u
enum tl_err log_reader_verify(struct log_reader *reader, raft_group group,
                              bool (*on_progress)(void *context, raft_index index, raft_index last),
                              void *context, struct tl_fault *out_fault);

/* Begins a read transaction that lasts until the reader is destroyed, for a check of the log's file
 * (file_check.h). The file grows with every commit meanwhile. The reader cannot read afterwards. */
enum tl_err log_reader_pin(struct log_reader *reader, struct tl_fault *out_fault);

#endif
