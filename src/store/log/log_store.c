/* log_store.c - opens and checks the log env, and returns the state of each group to recovery.
 *
 * open:  create the data file if there is none -> check its metas -> map it -> one read
 *        transaction: format stamp, databases, and each group (FORMAT.md 2, "Invariants")
 *        -> the redo record.
 * The state of each group is then kept in memory, where only commits change it. Its invariants are
 * in log_store_internal.h.
 */

#include "log_store_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../env/lmdb_env.h"
#include "trilith/base/alloc.h"

static void check_state(const struct log_state *state)
{
    TL_ASSERT(state->base.index <= state->last_index);                     /* invariant I1 */
    TL_ASSERT(state->tail_count <= state->last_index - state->base.index); /* invariant I8 */
    TL_ASSERT(state->base.term <= state->last_term);
    TL_ASSERT(state->hard_state.commit <= state->last_index);         /* invariant I2 */
    TL_ASSERT(state->hard_state.term >= state->last_term);            /* invariant I2 */
    TL_ASSERT(state->conf_index <= state->last_index);                /* invariant I3 */
    TL_ASSERT((state->confs_count == 0) == (state->conf_index == 0)); /* invariant I3 */
}

void log_store_check(const struct log_store *store)
{
    uint32_t groups_count = atomic_load_explicit(&store->groups_count, memory_order_relaxed);
    TL_ASSERT(groups_count <= LOG_STORE_GROUPS_MAX);
    TL_ASSERT(store->pending_groups_count == groups_count);
    TL_ASSERT(store->page_bytes > 0);
    TL_ASSERT(log_store_used_bytes(store) == store->pages_count * store->page_bytes);
    TL_ASSERT(log_store_file_bytes(store) >= store->file_bytes_at_open);
    uint64_t pages_count = store->tail.pages_count;
    uint64_t tail_count = store->tail.copied_count;
    for (uint32_t i = 0; i < groups_count; i++) {
        check_state(&store->groups[i].durable);
        pages_count += store->groups[i].durable.pages_count;
        tail_count += store->groups[i].durable.tail_count;
    }
    TL_ASSERT(store->is_salvaging || tail_count == store->tail.records_count); /* invariant I8 */
    TL_ASSERT(store->pages_count == pages_count);                              /* invariant I4 */
}

struct log_group *log_store_find(struct log_store *store, raft_group group)
{
    uint32_t groups_count = atomic_load_explicit(&store->groups_count, memory_order_acquire);
    for (uint32_t i = 0; i < groups_count; i++) {
        if (store->groups[i].group == group) {
            return &store->groups[i];
        }
    }
    return NULL;
}

struct log_group *log_store_find_pending(struct log_store *store, raft_group group)
{
    for (uint32_t i = 0; i < store->pending_groups_count; i++) {
        if (store->groups[i].group == group) return &store->groups[i];
    }
    return NULL;
}

enum tl_err log_store_corrupt(const struct log_store *store, raft_group group, raft_index index,
                              const char *reason, struct tl_fault *fault)
{
    TL_ASSERT(reason != NULL);
    tl_fault_set(fault, store->path, group, index, "%s", reason);
    return TL_ERR_CORRUPT;
}

enum tl_err log_store_fail(const struct log_store *store, int rc, const char *call,
                           raft_group group, raft_index index, struct tl_fault *fault)
{
    TL_ASSERT(rc != MDB_SUCCESS);
    /* The store never causes these errors in an intact file. */
    if (rc == MDB_KEYEXIST || rc == MDB_BAD_TXN || rc == MDB_BAD_VALSIZE) rc = MDB_CORRUPTED;
    if (rc == MDB_NOTFOUND) {
        tl_fault_set(fault, store->path, group, index, "%s: it is missing", call);
        return TL_ERR_CORRUPT;
    }
    enum tl_err err = lmdb_env_fail(rc, call, store->path, group, fault);
    if (fault != NULL) fault->index = index;
    return err;
}

enum tl_err log_store_publish(struct log_store *store, struct tl_fault *fault)
{
    TL_ASSERT(store->pending_groups_count <= LOG_STORE_GROUPS_MAX);
    /* group slots are never removed */
    TL_ASSERT(store->pending_groups_count >= atomic_load(&store->groups_count));
    MDB_envinfo info;
    int rc = mdb_env_info(store->env, &info);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "mdb_env_info", UINT32_MAX, 0, fault);
    }
    store->txn_id = info.me_last_txnid;
    lmdb_readers_check(&store->readers, store->env, &info, store->page_bytes);

    uint64_t mapped_bytes = ((uint64_t)info.me_last_pgno + 1) * store->page_bytes;
    atomic_store_explicit(&store->file_bytes, TL_MAX(mapped_bytes, store->file_bytes_at_open),
                          memory_order_relaxed);
    atomic_store_explicit(&store->used_bytes, store->pages_count * store->page_bytes,
                          memory_order_relaxed);
    atomic_store_explicit(&store->has_tail, store->tail.exists, memory_order_release);
    atomic_store_explicit(&store->groups_count, store->pending_groups_count, memory_order_release);
    return TL_OK;
}

static enum tl_err load_corrupt(const struct log_access *load, raft_index index, const char *reason)
{
    return log_store_corrupt(load->store, load->group->group, index, reason, load->fault);
}

static enum tl_err load_fail(const struct log_access *load, int rc, const char *call,
                             raft_index index)
{
    return log_store_fail(load->store, rc, call, load->group->group, index, load->fault);
}

/* Loads the group's hard state and base. Both must exist, because they are written when the group
 * is created. */
static enum tl_err load_records(const struct log_access *load, struct log_state *state)
{
    raft_group group = load->group->group;
    MDB_val key = {.mv_size = sizeof group, .mv_data = &group};
    MDB_val value;

    int rc = mdb_get(load->txn, load->store->dbi_hard_state, &key, &value);
    if (rc != MDB_SUCCESS) {
        return load_fail(load, rc, "reading the hard state", 0);
    }
    if (log_hard_state_decode(group, bytes_of_val(&value), &state->hard_state) != TL_OK) {
        return load_corrupt(load, 0, "the hard state fails its checksum");
    }

    rc = mdb_get(load->txn, load->store->dbi_base, &key, &value);
    if (rc != MDB_SUCCESS) {
        return load_fail(load, rc, "reading the base", 0);
    }
    if (log_base_decode(group, bytes_of_val(&value), &state->base) != TL_OK) {
        return load_corrupt(load, 0, "the base fails its checksum");
    }
    return TL_OK;
}

/* Reads the group's optional record in the database `dbi`. *out_record is empty if the group has
 * none. */
static enum tl_err load_record(const struct log_access *load, MDB_dbi dbi, const char *what,
                               struct bytes *out_record)
{
    raft_group group = load->group->group;
    MDB_val key = {.mv_size = sizeof group, .mv_data = &group};
    MDB_val value = {};
    int rc = mdb_get(load->txn, dbi, &key, &value);
    if (rc != MDB_SUCCESS && rc != MDB_NOTFOUND) return load_fail(load, rc, what, 0);
    *out_record = rc == MDB_SUCCESS ? bytes_of_val(&value) : bytes_make(NULL, 0);
    return TL_OK;
}

/* Loads the number of the group's table. Without a record the number is 0, that of the first
 * table. */
static enum tl_err load_active(const struct log_access *load, struct log_state *state)
{
    TL_ASSERT(state->table_number == 0);
    if (!load->store->has_active) return TL_OK;
    struct bytes record = {};
    enum tl_err err =
        load_record(load, load->store->dbi_active, "reading the name of the table", &record);
    if (err != TL_OK || record.data == NULL) return err;
    if (log_number_decode(load->group->group, record, &state->table_number) != TL_OK) {
        return load_corrupt(load, 0, "the name of the table fails its checksum");
    }
    return TL_OK;
}

/* Loads the record of the group's replica. Without a record, the replica is the one created at
 * bootstrap. */
static enum tl_err load_replica(const struct log_access *load, struct log_state *state)
{
    if (!load->store->has_replica) return TL_OK;
    struct bytes record = {};
    enum tl_err err =
        load_record(load, load->store->dbi_replica, "reading the record of the replica", &record);
    if (err != TL_OK || record.data == NULL) return err;
    if (log_replica_decode(load->group->group, record, &state->replica) != TL_OK) {
        return load_corrupt(load, 0, "the record of the replica fails its checksum");
    }
    return TL_OK;
}

/* Reads the first and the last key, and checks by the count that there is no gap between them. */
static enum tl_err load_range(const struct log_access *load, uint64_t entries_count,
                              struct log_state *state)
{
    TL_ASSERT(entries_count > 0);
    MDB_cursor *cursor = NULL;
    int rc = mdb_cursor_open(load->txn, load->group->dbi, &cursor);
    if (rc != MDB_SUCCESS) {
        return load_fail(load, rc, "mdb_cursor_open", 0);
    }

    MDB_val first_key;
    MDB_val last_key;
    MDB_val value;
    rc = mdb_cursor_get(cursor, &first_key, &value, MDB_FIRST);
    if (rc == MDB_SUCCESS) rc = mdb_cursor_get(cursor, &last_key, &value, MDB_LAST);
    mdb_cursor_close(cursor);
    if (rc != MDB_SUCCESS) {
        return load_fail(load, rc, "reading both ends of the log", state->base.index + 1);
    }

    raft_index first;
    raft_index last;
    if (!log_key_index(&first_key, &first) || !log_key_index(&last_key, &last)) {
        return load_corrupt(load, 0, "a key of the log is not an index");
    }
    if (first != state->base.index + 1) {
        return load_corrupt(load, first, "the log does not begin right after its base");
    }
    if (last < first || last - first != entries_count - 1) {
        return load_corrupt(load, last, "the log has a gap");
    }
    state->last_index = last;
    return TL_OK;
}

/* Counts the group's records in the tail and in the redo record, which follow state->last_index. */
static enum tl_err load_tail(const struct log_access *load, struct log_state *state)
{
    struct log_walk walk = {.access = load, .index = state->last_index + 1};
    struct bytes record;
    enum tl_err err;
    while ((err = log_walk_next(&walk, &record)) == TL_OK && record.data != NULL) {
        state->last_index++;
        state->tail_count++;
        state->tail_bytes += record.count;
    }
    log_walk_end(&walk);
    return err;
}

static enum tl_err load_last(const struct log_access *load, struct log_state *state)
{
    TL_ASSERT(state->last_index > state->base.index);
    if (load->store->is_salvaging) return TL_OK;

    /* Only the last record is checked here. The others are checked when they are read. */
    struct hash128 previous_hash;
    enum tl_err err =
        log_entry_previous_hash(load, &state->base, state->last_index, &previous_hash);
    if (err != TL_OK) {
        return err;
    }

    struct bytes record;
    struct entry_header header;
    err = log_entry_get(load, state->last_index, &record, &header);
    if (err != TL_OK) {
        return err;
    }
    if (!entry_hash_is_valid(record, previous_hash)) {
        return load_corrupt(load, state->last_index, "a log record fails its chain hash");
    }

    state->last_term = header.term;
    state->last_hash = header.hash;
    return TL_OK;
}

/* Compares the newest configuration with its entry, if that is still in the log. */
static enum tl_err load_conf_entry(const struct log_access *load, const struct log_state *state,
                                   struct bytes payload)
{
    TL_ASSERT(state->confs_count > 0);
    if (state->conf_index > state->last_index) {
        return load_corrupt(load, state->conf_index, "a configuration is after the log's end");
    }
    if (state->conf_index <= state->base.index) {
        return TL_OK;
    }

    struct bytes record;
    struct entry_header header;
    enum tl_err err = log_entry_get(load, state->conf_index, &record, &header);
    if (err != TL_OK) {
        return err;
    }

    struct bytes stored =
        bytes_make(record.data + ENTRY_HEADER_BYTES, record.count - ENTRY_HEADER_BYTES);
    bool is_conf = header.type == ENTRY_GENESIS || header.type == ENTRY_CONF;
    if (!is_conf || !bytes_equal(stored, payload)) {
        return load_corrupt(load, state->conf_index,
                            "a configuration differs from its entry in the log");
    }
    return TL_OK;
}

/* Walks the group's configurations, newest first. *out_payload borrows from the transaction. */
static enum tl_err load_confs_of(const struct log_access *load, MDB_cursor *cursor,
                                 struct log_state *state, struct bytes *out_payload)
{
    TL_ASSERT(state->confs_count == 0);
    raft_group group = load->group->group;
    MDB_val key;
    MDB_val value;
    int rc = log_conf_seek(cursor, group, UINT64_MAX, &key, &value);

    while (rc == MDB_SUCCESS) {
        raft_group found_group;
        raft_index index;
        if (!log_conf_key_decode(bytes_of_val(&key), &found_group, &index) || index == 0) {
            return load_corrupt(load, 0, "a key of the configurations is malformed");
        }
        if (found_group != group) {
            break;
        }

        struct bytes payload;
        if (log_conf_decode(bytes_of_val(&key), bytes_of_val(&value), &payload) != TL_OK) {
            return load_corrupt(load, index, "a configuration fails its checksum");
        }
        if (state->confs_count == 0) {
            state->conf_index = index;
            *out_payload = payload;
        }
        state->confs_count++;
        rc = mdb_cursor_get(cursor, &key, &value, MDB_PREV);
    }

    if (rc != MDB_SUCCESS && rc != MDB_NOTFOUND) {
        return load_fail(load, rc, "reading the configurations", 0);
    }
    return TL_OK;
}

static enum tl_err load_confs(const struct log_access *load, struct log_state *state,
                              struct bytes *out_payload)
{
    MDB_cursor *cursor = NULL;
    int rc = mdb_cursor_open(load->txn, load->store->dbi_conf, &cursor);
    if (rc != MDB_SUCCESS) {
        return load_fail(load, rc, "mdb_cursor_open", 0);
    }
    enum tl_err err = load_confs_of(load, cursor, state, out_payload);
    mdb_cursor_close(cursor);
    return err;
}

/* Reads and checks a whole group; *out_conf borrows the newest configuration's payload from the
 * transaction, data NULL when there is none. */
static enum tl_err load_group(const struct log_access *load, struct log_state *out_state,
                              struct bytes *out_conf)
{
    struct log_state state = {};
    *out_conf = bytes_make(NULL, 0);
    enum tl_err err = load_records(load, &state);
    if (err == TL_OK) err = load_active(load, &state);
    if (err == TL_OK) err = load_replica(load, &state);
    if (err != TL_OK) {
        return err;
    }

    MDB_stat stat;
    int rc = mdb_stat(load->txn, load->group->dbi, &stat);
    if (rc != MDB_SUCCESS) {
        return load_fail(load, rc, "mdb_stat", 0);
    }
    state.pages_count = stat.ms_branch_pages + stat.ms_leaf_pages + stat.ms_overflow_pages;

    state.last_index = state.base.index;
    state.last_term = state.base.term;
    state.last_hash = state.base.hash;
    if (stat.ms_entries > 0) err = load_range(load, stat.ms_entries, &state);
    if (err == TL_OK) err = load_tail(load, &state);
    if (err == TL_OK && state.last_index > state.base.index) err = load_last(load, &state);
    if (err == TL_OK) err = load_confs(load, &state, out_conf);
    if (err == TL_OK && state.confs_count > 0 && !load->store->is_salvaging) {
        err = load_conf_entry(load, &state, *out_conf);
    }
    if (err != TL_OK) {
        return err;
    }

    /* These values come from the disk, so they are checked before check_state() asserts them. */
    if (state.base.term > state.last_term) {
        return load_corrupt(load, state.last_index, "the last term is below that of the base");
    }
    if (state.hard_state.commit > state.last_index) {
        return load_corrupt(load, state.hard_state.commit, "committed entries are missing");
    }
    if (state.hard_state.term < state.last_term) {
        return load_corrupt(load, state.last_index, "the last term is above the current one");
    }

    check_state(&state);
    *out_state = state;
    return TL_OK;
}

/* Parses "log.<group>" and accepts only the spelling that the store itself writes. */
static bool parse_log_name(const MDB_val *key, raft_group *out_group)
{
    char name[32];
    if (key->mv_size >= sizeof name) {
        return false;
    }
    memcpy(name, key->mv_data, key->mv_size);
    name[key->mv_size] = '\0';
    raft_group group;
    char again[32];
    if (sscanf(name, LOG_STORE_NAME_LOG_PREFIX "%" SCNu32, &group) != 1) {
        return false;
    }
    (void)snprintf(again, sizeof again, LOG_STORE_NAME_LOG_PREFIX "%" PRIu32, group);
    *out_group = group;
    return strcmp(name, again) == 0;
}

static enum tl_err open_group(struct log_store *store, MDB_txn *txn, raft_group group,
                              struct tl_fault *fault)
{
    if (store->pending_groups_count == LOG_STORE_GROUPS_MAX) {
        return log_store_corrupt(store, group, 0, "the log env has too many groups", fault);
    }
    struct log_group *slot = &store->groups[store->pending_groups_count];
    slot->group = group;

    char name[32];
    (void)snprintf(name, sizeof name, LOG_STORE_NAME_LOG_PREFIX "%" PRIu32, group);
    int rc = mdb_dbi_open(txn, name, MDB_INTEGERKEY, &slot->dbi);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "opening the log", group, 0, fault);
    }

    struct log_access load = {
        .store = store, .txn = txn, .group = slot, .has_tail = store->tail.exists, .fault = fault};
    struct bytes conf;
    enum tl_err err = load_group(&load, &slot->durable, &conf);
    /* When salvaging, a damaged group keeps an empty state, and log_store_recover() reports the
     * damage later. */
    if (err != TL_OK && !(err == TL_ERR_CORRUPT && store->is_salvaging)) {
        return err;
    }

    store->pages_count += slot->durable.pages_count;
    store->pending_groups_count++;
    return TL_OK;
}

static enum tl_err open_groups(struct log_store *store, MDB_txn *txn, struct tl_fault *fault)
{
    MDB_cursor *cursor = NULL;
    int rc = mdb_cursor_open(txn, store->dbi_main, &cursor);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "mdb_cursor_open", UINT32_MAX, 0, fault);
    }

    /* LMDB keeps the names of the databases as keys of the unnamed database. */
    enum tl_err err = TL_OK;
    MDB_val key;
    MDB_val value;
    while (err == TL_OK && (rc = mdb_cursor_get(cursor, &key, &value, MDB_NEXT)) == MDB_SUCCESS) {
        raft_group group;
        if (parse_log_name(&key, &group)) err = open_group(store, txn, group, fault);
    }
    mdb_cursor_close(cursor);

    if (err == TL_OK && rc != MDB_NOTFOUND) {
        err = log_store_fail(store, rc, "reading the list of groups", UINT32_MAX, 0, fault);
    }
    return err;
}

static enum tl_err check_format(const struct log_store *store, MDB_txn *txn, uint32_t *out_format,
                                struct tl_fault *fault)
{
    char name[] = LOG_STORE_NAME_FORMAT;
    MDB_val key = {.mv_size = strlen(name), .mv_data = name};
    MDB_val value;
    int rc = mdb_get(txn, store->dbi_main, &key, &value);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "reading the format stamp", UINT32_MAX, 0, fault);
    }
    enum tl_err err = log_format_stamp_decode(bytes_of_val(&value), out_format);
    if (err == TL_ERR_NEWER_FORMAT) {
        tl_fault_set(fault, store->path, UINT32_MAX, 0,
                     "the log was written by a newer version of trilithd");
    } else if (err != TL_OK) {
        tl_fault_set(fault, store->path, UINT32_MAX, 0, "the format stamp fails its checksum");
    }
    return err;
}

static enum tl_err check_tail(const struct log_store *store, struct tl_fault *fault)
{
    uint64_t count = store->tail.copied_count;
    for (uint32_t i = 0; i < store->pending_groups_count; i++) {
        count += store->groups[i].durable.tail_count;
    }
    if (count == store->tail.records_count || store->is_salvaging) return TL_OK;
    return log_store_corrupt(store, UINT32_MAX, 0, "the tail has records that continue no log",
                             fault);
}

static enum tl_err load_env(struct log_store *store, MDB_txn *txn, struct tl_fault *fault)
{
    int rc = mdb_dbi_open(txn, NULL, 0, &store->dbi_main);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "mdb_dbi_open", UINT32_MAX, 0, fault);
    }
    uint32_t format;
    enum tl_err err = check_format(store, txn, &format, fault);
    if (err != TL_OK) {
        return err;
    }

    rc = mdb_dbi_open(txn, LOG_STORE_NAME_HARD_STATE, MDB_INTEGERKEY, &store->dbi_hard_state);
    if (rc == MDB_SUCCESS) {
        rc = mdb_dbi_open(txn, LOG_STORE_NAME_BASE, MDB_INTEGERKEY, &store->dbi_base);
    }
    if (rc == MDB_SUCCESS) rc = mdb_dbi_open(txn, LOG_STORE_NAME_CONF, 0, &store->dbi_conf);

    /* These three databases are created on first use, so they may be absent. */
    if (rc == MDB_SUCCESS) {
        rc = mdb_dbi_open(txn, LOG_STORE_NAME_ACTIVE, MDB_INTEGERKEY, &store->dbi_active);
        store->has_active = rc == MDB_SUCCESS;
        if (rc == MDB_NOTFOUND) rc = MDB_SUCCESS;
    }
    if (rc == MDB_SUCCESS) {
        rc = mdb_dbi_open(txn, LOG_STORE_NAME_REPLICA, MDB_INTEGERKEY, &store->dbi_replica);
        store->has_replica = rc == MDB_SUCCESS;
        if (rc == MDB_NOTFOUND) rc = MDB_SUCCESS;
    }
    if (rc == MDB_SUCCESS) {
        rc = mdb_dbi_open(txn, LOG_STORE_NAME_OUTBOX, MDB_INTEGERKEY, &store->dbi_outbox);
        store->has_outbox = rc == MDB_SUCCESS;
        if (rc == MDB_NOTFOUND) rc = MDB_SUCCESS;
    }

    /* The format stamp says whether the tail exists, so a missing tail is detected as damage. */
    store->tail.exists = format == LOG_STORE_FORMAT_TAIL;
    if (rc == MDB_SUCCESS && store->tail.exists) rc = log_tail_open(store, txn);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "opening a database", UINT32_MAX, 0, fault);
    }

    err = open_groups(store, txn, fault);
    return err == TL_OK ? check_tail(store, fault) : err;
}

/* Reads the sizes of the mapped file that do not change. */
static enum tl_err read_sizes(struct log_store *store, struct tl_fault *fault)
{
    MDB_stat stat;
    struct stat status;
    int rc = mdb_env_stat(store->env, &stat);
    if (rc == MDB_SUCCESS) rc = mdb_env_get_fd(store->env, &store->fd);
    if (rc == MDB_SUCCESS && fstat(store->fd, &status) != 0) rc = errno;
    /* LMDB sets close-on-exec on all its descriptors except that of the data file (mdb.c,
     * mdb_fopen). */
    if (rc == MDB_SUCCESS && fcntl(store->fd, F_SETFD, FD_CLOEXEC) != 0) rc = errno;
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "reading the sizes of the file", UINT32_MAX, 0, fault);
    }
    store->page_bytes = stat.ms_psize;
    store->file_bytes_at_open = (uint64_t)status.st_size;
    return TL_OK;
}

static enum tl_err load(struct log_store *store, const char *dir, struct tl_fault *fault)
{
    TL_ASSERT(store->pending_groups_count == 0);
    TL_ASSERT(store->pages_count == 0);
    enum tl_err err = read_sizes(store, fault);
    if (err != TL_OK) {
        return err;
    }

    MDB_txn *txn = NULL;
    int rc = lmdb_readers_begin(store->env, &txn);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "mdb_txn_begin", UINT32_MAX, 0, fault);
    }
    err = lmdb_env_check_size(txn, dir, UINT32_MAX, fault);
    if (err == TL_OK) err = load_env(store, txn, fault);
    if (err != TL_OK) {
        mdb_txn_abort(txn);
        return err;
    }

    rc = mdb_txn_commit(txn); /* an abort would close the database handles */
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "mdb_txn_commit", UINT32_MAX, 0, fault);
    }
    return log_store_publish(store, fault);
}

static enum tl_err locate_map(struct log_store *store, struct tl_fault *fault)
{
    MDB_txn *txn = NULL;
    int rc = lmdb_readers_begin(store->env, &txn);
    if (rc == MDB_SUCCESS) {
        rc = lmdb_map_locate(&store->map, txn, store->page_bytes);
        mdb_txn_abort(txn);
    }
    if (rc == MDB_SUCCESS) return TL_OK;
    return log_store_fail(store, rc, "finding the memory map", UINT32_MAX, 0, fault);
}

static enum tl_err open_env(struct log_store *store, const struct log_store_options *options,
                            struct tl_fault *fault)
{
    bool exists;
    enum tl_err err = lmdb_env_check_file(options->dir, UINT32_MAX, &exists, fault);
    if (err == TL_OK && !exists && store->is_read_only) {
        tl_fault_set(fault, store->path, UINT32_MAX, 0, "there is no log");
        err = TL_ERR_NOT_FOUND;
    }
    if (err == TL_OK && !exists) {
        err = log_store_file_create(options, store->path, fault);
    } else if (err == TL_OK && !store->is_read_only) {
        err = lmdb_env_settle(options->dir, UINT32_MAX, fault);
    }
    if (err != TL_OK) {
        return err;
    }

    /* In read-only mode, the data directory's lock replaces LMDB's lock file. */
    unsigned flags = LOG_STORE_ENV_FLAGS | (store->is_read_only ? MDB_RDONLY | MDB_NOLOCK : 0u);
    size_t map_bytes =
        lmdb_env_map_bytes(options->dir, options->map_bytes, options->map_headroom_bytes);
    int rc = log_store_env_open(options->dir, flags, map_bytes, &store->env);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "mdb_env_open", UINT32_MAX, 0, fault);
    }

    (void)snprintf(store->dir, sizeof store->dir, "%s", options->dir); /* shorter than `path` */
    store->map = (struct lmdb_map){.dir = store->path, .marks_store = true};
    lmdb_map_catch_assertions(&store->map, store->env);
    (void)lmdb_map_set_current(&store->map);
    err = load(store, options->dir, fault);
    if (err == TL_OK && !store->is_read_only) err = locate_map(store, fault);
    (void)lmdb_map_set_current(NULL);
    return err;
}

enum tl_err log_store_open(const struct log_store_options *options, struct log_store **out_store,
                           struct tl_fault *out_fault)
{
    TL_ASSERT(options != NULL);
    TL_ASSERT(options->dir != NULL);
    TL_ASSERT(options->map_bytes >= options->prefill_bytes);
    TL_ASSERT(options->is_read_only || !options->is_salvaging);
    TL_ASSERT(out_store != NULL);

    struct log_store *store = xcalloc(1, sizeof *store);
    store->retain_bytes = options->retain_bytes;
    store->tail.mean_bytes = options->tail_bytes;
    prng_init(&store->tail.prng, options->seed);
    log_tail_draw_limit(&store->tail);
    store->is_read_only = options->is_read_only;
    store->is_salvaging = options->is_salvaging;
    enum tl_err err = lmdb_env_path(options->dir, "data.mdb", store->path, PATH_MAX, out_fault);
    if (err == TL_OK) err = open_env(store, options, out_fault);
    if (err == TL_OK) err = log_redo_recover(store, out_fault);
    if (err != TL_OK) {
        log_store_close(store);
        return err;
    }
    log_store_check(store);
    *out_store = store;
    return TL_OK;
}

void log_store_close(struct log_store *store)
{
    if (store == NULL) {
        return;
    }
    lmdb_sweep_end(&store->sweep);
    if (store->env != NULL) mdb_env_close(store->env);
    free(store);
}

static enum tl_err recover_group(struct log_access *load, struct log_group_info *out_info)
{
    int rc = lmdb_readers_begin(load->store->env, &load->txn);
    if (rc != MDB_SUCCESS) {
        return load_fail(load, rc, "mdb_txn_begin", 0);
    }

    struct log_state state = {};
    struct bytes conf;
    enum tl_err err = load_group(load, &state, &conf);
    if (err == TL_OK) {
        *out_info = (struct log_group_info){
            .exists = !state.replica.is_gone,
            .joined = state.replica.joined,
            .has_destroyed = state.replica.has_destroyed,
            .destroyed = state.replica.destroyed,
            .hard_state = state.hard_state,
            .base = state.base,
            .last_index = state.last_index,
            .conf = state.confs_count > 0 ? buf_copy(conf) : NULL,
            .conf_index = state.conf_index,
            .table_number = state.table_number,
        };
    }
    mdb_txn_abort(load->txn); /* a read transaction has nothing to commit */
    return err;
}

static enum tl_err read_base_conf(const struct log_access *load, raft_index base,
                                  struct buf **out_conf)
{
    MDB_cursor *cursor = NULL;
    MDB_val key;
    MDB_val value;
    int rc = mdb_cursor_open(load->txn, load->store->dbi_conf, &cursor);
    if (rc != MDB_SUCCESS) {
        return load_fail(load, rc, "mdb_cursor_open", 0);
    }
    rc = log_conf_seek(cursor, load->group->group, base, &key, &value);
    mdb_cursor_close(cursor);

    raft_group group;
    raft_index index;
    struct bytes payload;
    if (rc != MDB_SUCCESS || !log_conf_key_decode(bytes_of_val(&key), &group, &index) ||
        group != load->group->group ||
        log_conf_decode(bytes_of_val(&key), bytes_of_val(&value), &payload) != TL_OK) {
        return load_corrupt(load, base, "the configuration at the log's base is missing");
    }
    *out_conf = buf_copy(payload);
    return TL_OK;
}

enum tl_err log_store_base_conf(struct log_store *store, raft_group group, raft_index base,
                                struct buf **out_conf, struct tl_fault *out_fault)
{
    struct log_access load = {
        .store = store, .group = log_store_find(store, group), .fault = out_fault};
    TL_ASSERT(load.group != NULL);
    int rc = lmdb_readers_begin(store->env, &load.txn);
    if (rc != MDB_SUCCESS) {
        return load_fail(&load, rc, "mdb_txn_begin", 0);
    }
    (void)lmdb_map_set_current(&store->map);
    enum tl_err err = read_base_conf(&load, base, out_conf);
    (void)lmdb_map_set_current(NULL);
    mdb_txn_abort(load.txn);
    return err;
}

enum tl_err log_store_recover(struct log_store *store, raft_group group,
                              struct log_group_info *out_info, struct tl_fault *out_fault)
{
    TL_ASSERT(store != NULL);
    TL_ASSERT(out_info != NULL);
    struct log_group *found = log_store_find(store, group);
    if (found == NULL) {
        *out_info = (struct log_group_info){};
        return TL_OK;
    }
    struct log_access load = {.store = store,
                              .group = found,
                              .has_tail = atomic_load(&store->has_tail),
                              .fault = out_fault};
    (void)lmdb_map_set_current(&store->map);
    enum tl_err err = recover_group(&load, out_info);
    (void)lmdb_map_set_current(NULL);
    return err;
}

uint32_t log_store_groups(const struct log_store *store,
                          raft_group out_groups[LOG_STORE_GROUPS_MAX])
{
    uint32_t groups_count = atomic_load_explicit(&store->groups_count, memory_order_acquire);
    TL_ASSERT(groups_count <= LOG_STORE_GROUPS_MAX); /* the capacity of out_groups */
    uint32_t count = 0;
    for (uint32_t i = 0; i < groups_count; i++) {
        if (!store->groups[i].durable.replica.is_gone) out_groups[count++] = store->groups[i].group;
    }
    return count;
}

uint64_t log_store_used_bytes(const struct log_store *store)
{
    return atomic_load_explicit(&store->used_bytes, memory_order_relaxed);
}

uint64_t log_store_group_bytes(struct log_store *store, raft_group group)
{
    const struct log_group *found = log_store_find(store, group);
    if (found == NULL) return 0;
    return found->durable.pages_count * store->page_bytes + found->durable.tail_bytes;
}

uint64_t log_store_file_bytes(const struct log_store *store)
{
    return atomic_load_explicit(&store->file_bytes, memory_order_relaxed);
}

const char *log_store_dir(const struct log_store *store)
{
    return store->dir;
}

uint32_t log_store_report_foreign_reader(struct log_store *store)
{
    return lmdb_readers_report(&store->readers);
}
