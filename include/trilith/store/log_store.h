/* log_store.h - the durable Raft log of all groups of a node: one LMDB environment.
 *
 * Role:       Stores entries, hard state and base per group, and returns them unchanged after any
 *             crash. Voting and commit rules are in raft.h. Layout: src/store/FORMAT.md 2.
 * Thread:     open, recover, close: the owner, before and after the others run. log_store_commit():
 *             one thread, the log writer. Readers: any thread, one at a time per reader.
 * Blocking:   log_store_commit() waits for the flush. Reads may fault pages in.
 * Ownership:  the caller owns what it passes in; entries read are new bufs, the caller's.
 * Errors:     after TL_ERR_IO, TL_ERR_CORRUPT or TL_ERR_FULL from log_store_commit() the store is
 *             latched: the outcome of that commit is unknown until the next open, every later
 *             commit returns the same error, and the process must end (exit 4). It must not retry:
 *             after a failed fsync the kernel may mark dirty pages as clean (fsyncgate; ATC'20).
 *             After a failed check no data is truncated or repaired.
 * Limits:     LOG_STORE_GROUPS_MAX.
 */

#ifndef TL_LOG_STORE_H
#define TL_LOG_STORE_H

#include "trilith/store/outbox.h"
#include "trilith/raft/raft.h"

#define LOG_STORE_GROUPS_MAX 64u
#define LOG_TAIL_ENTRY_BYTES_MAX 2000u /* a longer entry needs pages of its own anyway */

struct log_store;
struct log_reader;

struct log_store_options {
    const char *dir;  /* an existing directory of its own; copied */
    size_t map_bytes; /* limit of the data, observed by the writer; 64 GiB by default */
    /* The map is larger by this, even if the data file is longer than map_bytes, so that entries
     * that were accepted at the limit can still be written. */
    size_t map_headroom_bytes;
    size_t prefill_bytes;  /* a new data file is filled to this size: overwriting flushes faster */
    uint64_t retain_bytes; /* keep at least this much of the log per node (--log-retain) */
    /* The tail is drained at a random size between a half and one and a half times this. */
    uint64_t tail_bytes;
    uint64_t seed; /* of those sizes; it differs between nodes */
    /* For inspection: the log is not created, not written, and has no lock file. Only while the
     * data directory's lock is held; log_store_commit() is not called. */
    bool is_read_only;
    /* With is_read_only: damage in one group does not fail the open, and a group's records are
     * checked only when they are read. So the data before the damage can be saved. */
    bool is_salvaging;
};

/* The switch to an installed snapshot: the new base of the log, and the new table. */
struct log_install {
    struct raft_base base; /* above the group's base and stored commit index, which is set to it */
    /* The log has the entry (base.index, base.term): the entries after it stay. Otherwise all
     * entries are deleted, even those above base.index (thesis 5.1, hashicorp/raft#697). */
    bool keeps_suffix;
    uint64_t table_number; /* from now on the group's table is kv.<group>.<table_number> */
    struct bytes conf;     /* payload of the configuration in force at the base; borrowed */
};

/* How an op changes the replica as a whole. */
enum log_replica_change {
    LOG_REPLICA_STAYS = 0,
    /* Creates an empty replica: no entries, term 0. The group must have no replica here. */
    LOG_REPLICA_CREATED = 1,
    /* Deletes the replica's log, hard state and base. A record that it existed remains. */
    LOG_REPLICA_DESTROYED = 2,
    /* Names another table, and changes nothing else. The table's index is between the log's base
     * and its last entry. */
    LOG_REPLICA_NEW_TABLE = 3,
};

/* One group's part of a commit. */
struct log_op {
    raft_group group;
    raft_index truncate_from; /* delete entries >= this; 0: none */
    struct buf *const *entries;
    uint32_t entries_count;
    /* Short entries may go to the tail that all groups share, which makes a commit for many groups
     * write fewer pages. No other function behaves differently, but from then on only versions
     * with FORMATS_TAIL can open the store. */
    bool may_use_tail;
    const struct raft_hard_state *hard_state; /* NULL: unchanged */
    /* Entries <= this are covered by a durable table flush. They are deleted in pieces: see
     * log_piece_bytes(). 0: none. */
    raft_index deletable;
    /* Entries >= this are needed by a running transfer of a snapshot. They stay although they are
     * deletable, until LOG_RETAIN_TRANSFER_FACTOR times the retention is in use: then the transfer
     * fails, which is better than a full disk. 0: none. */
    raft_index keep_from;
    /* If this is not NULL, the op has nothing else except possibly a hard state. */
    const struct log_install *install;
    /* If this is not LOG_REPLICA_STAYS, the op does nothing else. */
    enum log_replica_change replica;
    /* The epoch in which that replica was added (genesis.h); 0 for a replica that is created by its
     * first entries. */
    uint64_t joined;
    uint64_t table_number; /* CREATED, NEW_TABLE: above that of any earlier table of the group */
    /* If this is not NULL, the op changes only the outbox, and does not touch its group. */
    const struct outbox_op *outbox;
    /* Out: set when the commit deleted entries, or installed. */
    bool out_has_base;
    struct raft_base out_base;
};

/* A commit deletes at most as many entries as it appends plus LOG_DELETE_EXTRA, or, if that is
 * more, two pieces of at most LOG_DELETE_MAX entries. */
#define LOG_DELETE_EXTRA 64u
#define LOG_DELETE_MAX 4096u
#define LOG_PIECE_BYTES_MAX (256u * 1024u)

/* Deleting writes pages at the old end of the log, which no commit writes otherwise. So old entries
 * stay until they exceed the retention by a piece, and then one commit deletes the piece. */
static inline uint64_t log_piece_bytes(uint64_t retain_bytes)
{
    return TL_MIN(retain_bytes / 16, LOG_PIECE_BYTES_MAX);
}

#define LOG_RETAIN_TRANSFER_FACTOR 4u

/* The stored state of a group, checked. */
struct log_group_info {
    bool exists;        /* a replica is here */
    uint64_t joined;    /* the epoch in which that replica was added */
    bool has_destroyed; /* an earlier one was destroyed */
    uint64_t destroyed; /* `joined` of the newest destroyed replica */
    struct raft_hard_state hard_state;
    struct raft_base base;
    raft_index last_index; /* base.index when no entry is stored */
    struct buf *conf; /* payload of the newest ENTRY_GENESIS or ENTRY_CONF at or below last_index;
                       * NULL when there is none. The caller releases it. */
    raft_index conf_index; /* index of conf's entry, or of the base installed with it; 0: none */
    /* The table is kv.<group>.<table_number>; without a replica that of the last one, which may
     * be deleted. */
    uint64_t table_number;
};

/* Opens or creates the store. Checks the meta pages, the format mark, and that every group's log is
 * contiguous at both ends.
 *
 * TL_ERR_IO, TL_ERR_CORRUPT, TL_ERR_NEWER_FORMAT: *out_fault says what (NULL allowed).
 * TL_ERR_NOT_FOUND: is_read_only, and there is no log.
 */
TL_MUST_CHECK enum tl_err log_store_open(const struct log_store_options *options,
                                         struct log_store **out_store, struct tl_fault *out_fault);
void log_store_close(struct log_store *store); /* accepts NULL; readers are destroyed before */

/* Lists the groups that have a replica here, in no order; returns their number. Owner's thread. */
uint32_t log_store_groups(const struct log_store *store,
                          raft_group out_groups[LOG_STORE_GROUPS_MAX]);

/* Fills *out_info for a group; `exists` is false for one never written, or destroyed. */
TL_MUST_CHECK enum tl_err log_store_recover(struct log_store *store, raft_group group,
                                            struct log_group_info *out_info,
                                            struct tl_fault *out_fault);

/* Returns the payload of the configuration in force at the group's base, which is above 0. The
 * caller releases it. Errors as log_store_recover(). */
TL_MUST_CHECK enum tl_err log_store_base_conf(struct log_store *store, raft_group group,
                                              raft_index base, struct buf **out_conf,
                                              struct tl_fault *out_fault);

/* Loads the stored outbox into an empty one, which is empty after TL_ERR_IO or TL_ERR_CORRUPT. */
TL_MUST_CHECK enum tl_err log_store_outbox(struct log_store *store, struct outbox *out_outbox,
                                           struct tl_fault *out_fault);

/* Applies all ops, in the order given (a group may have several), as one transaction and returns
 * once it is flushed. All or nothing. The first op of a group creates it. Asserts that the entries
 * of an op continue the group's log (after its truncation), and that it truncates only entries
 * above the base and the stored commit index. An install replaces the group's log, base,
 * configuration and table number as a whole, or not at all if the process ends before.
 *
 * TL_ERR_IO (also when the data file was deleted meanwhile: nothing in it would outlive the
 * process), TL_ERR_FULL (the map), TL_ERR_NO_SPACE, TL_ERR_CORRUPT: latched, outcome unknown.
 */
TL_MUST_CHECK enum tl_err log_store_commit(struct log_store *store, struct log_op *ops,
                                           uint32_t ops_count, struct tl_fault *out_fault);

/* Returns the bytes of the pages that hold entries of any group, at the last commit. Any thread. */
uint64_t log_store_used_bytes(const struct log_store *store);

/* Like log_store_used_bytes(), for one group; 0 if it was never written. Called on the owner's
 * thread while no commit runs. */
uint64_t log_store_group_bytes(struct log_store *store, raft_group group);

/* Returns the size of the data file, which never shrinks. Any thread. */
uint64_t log_store_file_bytes(const struct log_store *store);

/* Creates a reader, which is a pooled read transaction. Any thread. */
TL_MUST_CHECK enum tl_err log_reader_create(struct log_store *store,
                                            struct log_reader **out_reader);
void log_reader_destroy(struct log_reader *reader); /* accepts NULL */

/* Reads entries first, first + 1, ... <= last as of now into out_entries: at most `entries_max` and
 * `bytes_max` bytes, but at least one entry. Every record is decoded and its chain hash is checked
 * against its predecessor, which is read, too (or is the base).
 *
 * out_count          0 when `first` is above the last stored entry.
 * TL_ERR_COMPACTED   `first` is at or below the base.
 * TL_ERR_CORRUPT     a record fails its check: *out_fault names file, group and index. No entry is
 *                    returned, not even those before it.
 */
TL_MUST_CHECK enum tl_err log_reader_read(struct log_reader *reader, raft_group group,
                                          raft_index first, raft_index last, uint32_t entries_max,
                                          size_t bytes_max, struct buf **out_entries,
                                          uint32_t *out_count, struct tl_fault *out_fault);

/* Returns the chain hash before the first entry of the last successful read (out_count > 0): that
 * of the previous entry or of the base, as checked by that read. */
struct hash128 log_reader_previous_hash(const struct log_reader *reader);

/* Checks a group's whole log as of now, from the base to the end: indexes without a gap, every
 * record and its chain hash, terms and times that do not fall. on_progress (NULL allowed) is called
 * with the index reached about every LOG_VERIFY_STEP entries and at the end; false ends the check.
 * It is one transaction, so no log writer may run: LMDB could not reuse the pages that it frees.
 *
 * TL_ERR_CORRUPT   *out_fault names file, group and index of the first wrong one.
 * TL_ERR_CANCELED  by on_progress.
 */
#define LOG_VERIFY_STEP 4096u
TL_MUST_CHECK enum tl_err log_reader_verify(struct log_reader *reader, raft_group group,
                                            bool (*on_progress)(void *context, raft_index index,
                                                                raft_index last),
                                            void *context, struct tl_fault *out_fault);

#endif
