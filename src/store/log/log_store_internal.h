/* log_store_internal.h - the state of a log store, shared by its files.
 *
 *   log_store.c          opening, checks at open, recovery
 *   log_store_file.c     creation of the data file
 *   log_store_record.c   encoding and checks of records
 *   log_store_commit.c   the write transaction
 *   log_store_redo.c     commits with one flush, and their recovery
 *   log_store_install.c  installation of a snapshot
 *   log_store_replica.c  creation and destruction of replicas
 *   log_store_outbox.c   the stored outbox
 *   log_store_tail.c     the tail that all groups share
 *   log_store_read.c     readers
 *   log_store_rebuild.c  a new file from the needed records of a damaged file
 *   log_store_verify.c   the check of a whole log
 *
 * Invariants, for every group:
 *   I1  the log has exactly the indexes base.index + 1 ... last_index
 *   I2  hard_state.commit <= last_index and hard_state.term >= last_term
 *   I3  conf_index <= last_index; confs_count is 0 if and only if conf_index is 0
 *   I4  the pages of all groups and of the tail add up to pages_count
 *   I5  `durable` changes only after a commit has succeeded
 *   I6  after a failed commit the store is never written again
 *   I7  table numbers increase
 *   I8  the last tail_count entries are in the tail, and the others in the group's database; the
 *       tail's other records, copied_count in all, are earlier entries of the same logs
 */

#ifndef TL_STORE_LOG_STORE_INTERNAL_H
#define TL_STORE_LOG_STORE_INTERNAL_H

#include <limits.h>
#include <lmdb.h>
#include <stdatomic.h>

#include "../env/lmdb_crash.h"
#include "../env/lmdb_env.h"
#include "../env/lmdb_readers.h"
#include "../env/lmdb_sweep.h"
#include "trilith/base/prng.h"
#include "trilith/store/log_store.h"
#include "trilith/wire/formats.h"

#define LOG_STORE_FORMAT_FIRST 1u
#define LOG_STORE_FORMAT_TAIL 2u /* the format in which the database `tail` exists */
#define LOG_STORE_NAME_HARD_STATE "hard_state"
#define LOG_STORE_NAME_BASE "base"
#define LOG_STORE_NAME_CONF "conf"
#define LOG_STORE_NAME_ACTIVE "active"
#define LOG_STORE_NAME_REPLICA "replica"
#define LOG_STORE_NAME_OUTBOX "outbox"
#define LOG_STORE_NAME_TAIL "tail"
#define LOG_STORE_NAME_FORMAT "format"
#define LOG_STORE_NAME_COPIED "copied"
#define LOG_STORE_NAME_LOG_PREFIX "log."
#define LOG_STORE_DBS_MAX (7u + LOG_STORE_GROUPS_MAX)
#define LOG_STORE_READERS_MAX 64u
#define LOG_STORE_ENV_FLAGS ((unsigned)MDB_NOTLS)
#define LOG_STORE_FILE_MODE 0600

/* The current replica of a group in this store, and the last destroyed replica. */
struct log_replica {
    /* true if there is no replica; the group's state is then zero except table_number */
    bool is_gone;
    uint64_t joined;
    bool has_destroyed;
    uint64_t destroyed; /* `joined` of the most recently destroyed replica */
};

/* The state of a group's log at the end of a transaction. */
struct log_state {
    struct raft_hard_state hard_state;
    struct raft_base base;
    raft_index last_index;
    raft_term last_term;
    struct hash128 last_hash;
    raft_index conf_index; /* index of the group's newest configuration; 0 if none */
    uint32_t confs_count;
    uint64_t pages_count;  /* pages of the group's log database */
    uint64_t table_number; /* the number stored in the database `active`; 0 if none */
    struct log_replica replica;
    uint64_t tail_count; /* number of the group's entries that are only in the shared tail */
    uint64_t tail_bytes;
};

static inline raft_index log_state_last_drained(const struct log_state *state)
{
    return state->last_index - state->tail_count;
}

/* The shared tail of the log (log_store_tail.c), owned by the log writer thread. Other threads read
 * only `dbi`, after they have seen has_tail. */
struct log_tail {
    bool exists;
    MDB_dbi dbi;
    uint64_t records_count;
    uint64_t pages_count;
    uint64_t copied_count; /* the records that an unfinished drain has copied to their groups */
    uint32_t next_slot;    /* the index in log_store.groups at which that drain continues */
    uint64_t drains_count; /* whole drains and pieces */
    uint64_t mean_bytes;
    uint64_t limit_bytes; /* size above which a drain begins */
    struct prng prng;
};

#define LOG_REDO_BYTES 3584u /* the capacity for a redo record */
#define LOG_REDO_ENTRIES_MAX (LOG_REDO_BYTES / ENTRY_HEADER_BYTES)

/* The entries of a commit that a crash has undone. The struct must not be copied. */
struct log_redo {
    uint32_t count;
    struct log_redo_entry {
        struct entry_header header;
        struct bytes bytes; /* a part of `record` */
        bool is_in_tail;
    } entries[LOG_REDO_ENTRIES_MAX];
    uint8_t record[LOG_REDO_BYTES];
};

struct log_group {
    /* Constant once the group is published by groups_count. */
    raft_group group;
    MDB_dbi dbi;
    /* Owned by the log writer thread. */
    struct log_state durable;
    struct log_state pending;     /* working copy during log_store_commit() */
    raft_index pages_checked_for; /* the last damaged entry for which the pages were checked */
};

struct log_store {
    /* Constant after open. */
    MDB_env *env;
    int fd;           /* LMDB's descriptor of the data file */
    MDB_dbi dbi_main; /* the unnamed database */
    MDB_dbi dbi_hard_state;
    MDB_dbi dbi_base;
    MDB_dbi dbi_conf;
    uint32_t page_bytes;
    uint64_t retain_bytes;
    uint64_t file_bytes_at_open;
    bool is_read_only;
    bool is_salvaging;
    char dir[PATH_MAX];
    char path[PATH_MAX];  /* path of the data file */
    struct lmdb_map map;  /* the current map of each thread that accesses the file's pages */
    struct log_redo redo; /* empty unless the store is read-only */
    bool is_redo_damaged; /* false unless the store is salvaging */

    /* Owned by the log writer thread. */
    enum tl_err latched;
    struct tl_fault latched_fault;
    uint64_t txn_id;           /* LMDB's id of the last commit */
    uint64_t unflushed_txn_id; /* equal to txn_id if that commit's meta page is not flushed */
    uint64_t pages_count;      /* pages of all groups and the tail, including the running commit */
    uint64_t buffer_bytes;     /* the estimated size of the page buffers that LMDB keeps */
    uint32_t pending_groups_count; /* groups_count plus the groups created by the running commit */
    bool has_active; /* true if the database `active` exists; created by the first install */
    MDB_dbi dbi_active;
    bool has_replica; /* true if the database `replica` exists; created on first use */
    MDB_dbi dbi_replica;
    /* true if the database `outbox` exists; created by the first tentative write */
    bool has_outbox;
    MDB_dbi dbi_outbox;
    struct log_tail tail;
    struct lmdb_readers readers;
    struct lmdb_sweep sweep;
    struct log_group groups[LOG_STORE_GROUPS_MAX];

    /* Shared. Written by the log writer thread. */
    _Atomic uint32_t groups_count; /* stored with release order after the new slot is filled */
    _Atomic bool has_tail; /* stored with release order after the tail's creation is committed */
    _Atomic uint64_t used_bytes;
    _Atomic uint64_t file_bytes;
    bool reads_old_pages; /* true after the running commit has called log_store_expect_reads() */
    long reads_count_max; /* the count of the thread's reads at which that commit deletes less */
};

/* One group's log within a transaction. */
struct log_access {
    const struct log_store *store;
    MDB_txn *txn;
    const struct log_group *group;
    /* True if the shared tail is read too. LMDB requires that the tail existed before the
     * transaction began. */
    bool has_tail;
    struct tl_fault *fault;
};

/* ---- log_store.c ---- */

void log_store_check(const struct log_store *store);

/* Returns the group, or NULL if it was never written. May be called from any thread. */
struct log_group *log_store_find(struct log_store *store, raft_group group);

/* Returns the group or NULL, including groups that the running commit has created. Log writer
 * thread only. */
struct log_group *log_store_find_pending(struct log_store *store, raft_group group);

/* Sets *fault and returns TL_ERR_CORRUPT. */
enum tl_err log_store_corrupt(const struct log_store *store, raft_group group, raft_index index,
                              const char *reason, struct tl_fault *fault);

/* Sets *fault for a failed LMDB call, and returns the error. MDB_NOTFOUND counts as damage, because
 * a required record is missing. */
enum tl_err log_store_fail(const struct log_store *store, int rc, const char *call,
                           raft_group group, raft_index index, struct tl_fault *fault);

/* Publishes the sizes and the groups to other threads. */
enum tl_err log_store_publish(struct log_store *store, struct tl_fault *fault);

/* ---- log_store_file.c ---- */

/* Creates a complete, flushed data file at data_path, in options->dir. */
enum tl_err log_store_file_create(const struct log_store_options *options, const char *data_path,
                                  struct tl_fault *fault);

/* Opens an LMDB environment at `path` with the limits of the log store. Returns LMDB's code. */
[[nodiscard]] int log_store_env_open(const char *path, unsigned flags, size_t map_bytes,
                                     MDB_env **out_env);

/* ---- log_store_record.c: layouts of src/store/FORMAT.md 2 ---- */

#define LOG_FORMAT_STAMP_BYTES 16u
#define LOG_HARD_STATE_BYTES 32u
#define LOG_BASE_BYTES 48u
#define LOG_NUMBER_BYTES 16u
#define LOG_REPLICA_BYTES 32u
#define LOG_CONF_KEY_BYTES 12u
#define LOG_CONF_HEADER_BYTES 8u

void log_format_stamp_encode(uint32_t format, uint8_t out_bytes[LOG_FORMAT_STAMP_BYTES]);
enum tl_err log_format_stamp_decode(struct bytes source, uint32_t *out_format);

void log_hard_state_encode(raft_group group, const struct raft_hard_state *hard_state,
                           uint8_t out_bytes[LOG_HARD_STATE_BYTES]);
enum tl_err log_hard_state_decode(raft_group group, struct bytes source,
                                  struct raft_hard_state *out_hard_state);

void log_base_encode(raft_group group, const struct raft_base *base,
                     uint8_t out_bytes[LOG_BASE_BYTES]);
enum tl_err log_base_decode(raft_group group, struct bytes source, struct raft_base *out_base);

/* These functions encode the number of a group's table, or with the group UINT32_MAX, the tail's
 * copied_count. A number 0 has no record. */
void log_number_encode(raft_group group, uint64_t number, uint8_t out_bytes[LOG_NUMBER_BYTES]);
enum tl_err log_number_decode(raft_group group, struct bytes source, uint64_t *out_number);

void log_replica_encode(raft_group group, const struct log_replica *replica,
                        uint8_t out_bytes[LOG_REPLICA_BYTES]);
enum tl_err log_replica_decode(raft_group group, struct bytes source,
                               struct log_replica *out_replica);

void log_conf_key_encode(raft_group group, raft_index index, uint8_t out_key[LOG_CONF_KEY_BYTES]);
/* Decodes a key of the database `conf`. Returns false if the key has the wrong length. */
bool log_conf_key_decode(struct bytes key, raft_group *out_group, raft_index *out_index);
uint64_t log_conf_checksum(const uint8_t key[LOG_CONF_KEY_BYTES], struct bytes payload);
/* Checks a record of the database `conf`, and returns its payload, which borrows from `value`. */
enum tl_err log_conf_decode(struct bytes key, struct bytes value, struct bytes *out_payload);

/* Decodes the index in a key of a log database. Returns false if the key has the wrong length. */
bool log_key_index(const MDB_val *key, raft_index *out_index);

/* Positions the cursor on the newest configuration of a group at or below `index`, which may be
 * UINT64_MAX. Returns MDB_NOTFOUND if there is none. */
[[nodiscard]] int log_conf_seek(MDB_cursor *cursor, raft_group group, raft_index index,
                                MDB_val *out_key, MDB_val *out_value);

/* Checks that a record from disk is the entry (group, index), and that its chain hash follows from
 * previous_hash. */
enum tl_err log_entry_check_chain(const struct log_store *store, raft_group group, raft_index index,
                                  struct bytes record, struct hash128 previous_hash,
                                  struct entry_header *out_header, struct tl_fault *fault);

/* Advances *end, the last entry of a log, to a decoded entry of the same group. Returns false and
 * changes nothing if the entry's index, term or chain hash cannot follow. */
[[nodiscard]] bool log_entry_extend(struct raft_base *end, const struct entry_header *header,
                                    struct bytes entry);

/* Finds a record that must exist, and checks it without its chain hash. *out_record borrows from
 * the transaction. */
enum tl_err log_entry_get(const struct log_access *access, raft_index index,
                          struct bytes *out_record, struct entry_header *out_header);

/* Gets the chain hash before entry `index`, from the base or from the previous record. */
enum tl_err log_entry_previous_hash(const struct log_access *access, const struct raft_base *base,
                                    raft_index index, struct hash128 *out_hash);

/* ---- log_store_commit.c: parts that an install uses ---- */

struct log_commit {
    struct log_store *store;
    MDB_txn *txn;
    struct log_group *group; /* the group of the current op */
    MDB_cursor *cursor;      /* cursor on the group's log database */
    bool appends_to_tail;    /* true if the current op appends to the shared tail */
    uint32_t formats;        /* the highest format version of the ops */
    struct tl_fault *fault;
};

/* Prepares the running commit for reading pages that may have left the page cache. */
void log_store_expect_reads(struct log_store *store);

/* Finds a record of the commit's group like log_entry_get(). The group must have no entries in the
 * tail. */
enum tl_err log_commit_get(const struct log_commit *commit, raft_index index,
                           struct bytes *out_record, struct entry_header *out_header);
enum tl_err log_commit_fail(const struct log_commit *commit, int rc, const char *call,
                            raft_index index);
enum tl_err log_commit_corrupt(const struct log_commit *commit, raft_index index,
                               const char *reason);
enum tl_err log_commit_put_hard_state(const struct log_commit *commit,
                                      const struct raft_hard_state *hard_state);
enum tl_err log_commit_put_base(const struct log_commit *commit, const struct raft_base *base);
enum tl_err log_commit_put_conf(const struct log_commit *commit, raft_index index,
                                struct bytes payload);
/* Deletes all configurations of the group. */
enum tl_err log_commit_clear_confs(const struct log_commit *commit);
/* Appends the next entry of the commit's group. Unless the entry goes to the tail, commit->cursor
 * must be open. */
enum tl_err log_commit_append(const struct log_commit *commit, const struct buf *entry);
enum tl_err log_commit_count_pages(const struct log_commit *commit);

/* ---- log_store_redo.c ---- */

/* Commits the transaction in which the ops have been executed, with one flush if a redo record can
 * describe them. Frees the transaction in any case, and returns LMDB's code. */
[[nodiscard]] int log_redo_commit(const struct log_commit *commit, const struct log_op *ops,
                                  uint32_t ops_count);

/* Reads the entries that follow the file's version, if it has a redo record. Returns a description
 * of damage, or NULL. The caller checks whether the entries continue their logs. */
struct lmdb_file;
const char *log_redo_read(const struct lmdb_file *file, struct log_redo *out_redo);

/* Commits the entries of the redo record, or keeps them in store->redo if the store is read-only.
 * This is the last step of opening a store. */
enum tl_err log_redo_recover(struct log_store *store, struct tl_fault *fault);

/* ---- log_store_tail.c ---- */

/* An iterator over a group's log records. The caller sets `access` and `index`, and zeroes the
 * rest. */
struct log_walk {
    const struct log_access *access;
    raft_index index; /* index of the next record; above the base */
    MDB_cursor *cursor;
    enum { LOG_WALK_GROUP, LOG_WALK_TAIL, LOG_WALK_REDO } part;
};
/* Returns the next record, of which only the key has been checked, and which borrows from the
 * transaction. Its data is NULL at the end of the log; the walk must then be ended. */
enum tl_err log_walk_next(struct log_walk *walk, struct bytes *out_record);
void log_walk_end(struct log_walk *walk);

/* Opens the tail, which must exist, and reads its sizes. Returns LMDB's code. */
[[nodiscard]] int log_tail_open(struct log_store *store, MDB_txn *txn);
/* Returns whether the entries of an op are appended to the tail. */
bool log_op_fits_tail(const struct log_op *op);
void log_tail_draw_limit(struct log_tail *tail);
/* Appends the next entry of the commit's group, and creates the tail if it does not exist. */
enum tl_err log_tail_append(const struct log_commit *commit, raft_index index, struct bytes entry);
/* Moves all records of the tail, which exists, to the databases of their groups. */
enum tl_err log_tail_drain(const struct log_commit *commit);
/* Makes the database of the commit's group contain all of its entries. The tail, which has some of
 * them, may keep copies. */
enum tl_err log_tail_drain_group(const struct log_commit *commit);
/* Drains a piece of the tail, or the rest, if a drain is due. Called after the ops of a commit. */
enum tl_err log_tail_maybe_drain(const struct log_commit *commit);

/* ---- log_store_verify.c ---- */

/* Implements log_reader_verify() inside a transaction in which the log's base is `base`. */
enum tl_err log_verify_run(const struct log_access *access, const struct raft_base *base,
                           bool (*on_progress)(void *context, raft_index index, raft_index last),
                           void *context);

/* ---- log_store_install.c ---- */

/* Empties the log, which then continues after `base`. */
enum tl_err log_commit_empty(const struct log_commit *commit, const struct raft_base *base);
/* Creates a database with integer keys, unless *exists is already set. */
enum tl_err log_commit_create_database(const struct log_commit *commit, const char *name,
                                       bool *exists, MDB_dbi *dbi);
/* Records the number of the table that the group uses. */
enum tl_err log_commit_put_active(const struct log_commit *commit, uint64_t table_number);
/* Installs the snapshot of the op in the commit's transaction. */
enum tl_err log_commit_install(struct log_commit *commit, struct log_op *op);

/* ---- log_store_replica.c ---- */

/* Creates or destroys the op's replica, or switches its table, in the commit's transaction. */
enum tl_err log_commit_replica(const struct log_commit *commit, const struct log_op *op);

/* ---- log_store_outbox.c ---- */

/* Changes the outbox, in the commit's transaction. */
enum tl_err log_commit_outbox(const struct log_commit *commit, const struct outbox_op *op);

/* ---- log_store_sweep.c ---- */

/* Begins, continues or ends a sweep before the commit of these ops. */
void log_sweep_step(struct log_store *store, const struct log_op *ops, uint32_t ops_count);

#endif
