/* log_store_tail.c - the shared tail of the log, and iteration over a group's entries.
 *
 * A commit writes a leaf and its branch pages in each database that it changes. So the short
 * entries of many groups are appended to one database, the tail, and are moved to the databases of
 * their groups later and in bulk. A group's log is its own database followed by its records in the
 * tail. The tail is small, so a reader scans it, and there is no index that a crash could outdate.
 */

#include "log_store_internal.h"

#include "trilith/base/codec.h"

#define KEY_BYTES 16u /* key size: position in the tail, group and index */
#define KEY_AT_GROUP 4u
#define KEY_AT_INDEX 8u

static raft_group group_of(const MDB_val *key)
{
    return get_u32_be((const uint8_t *)key->mv_data + KEY_AT_GROUP);
}

static raft_index index_of(const MDB_val *key)
{
    return get_u64_be((const uint8_t *)key->mv_data + KEY_AT_INDEX);
}

/* ---- reading ---- */

static enum tl_err walk_fail(const struct log_walk *walk, int rc, const char *call)
{
    const struct log_access *access = walk->access;
    return log_store_fail(access->store, rc, call, access->group->group, walk->index,
                          access->fault);
}

static enum tl_err walk_corrupt(const struct log_walk *walk, const char *reason)
{
    const struct log_access *access = walk->access;
    return log_store_corrupt(access->store, access->group->group, walk->index, reason,
                             access->fault);
}

static enum tl_err open_cursor(struct log_walk *walk, MDB_dbi dbi)
{
    log_walk_end(walk);
    int rc = mdb_cursor_open(walk->access->txn, dbi, &walk->cursor);
    return rc == MDB_SUCCESS ? TL_OK : walk_fail(walk, rc, "mdb_cursor_open");
}

static enum tl_err next_of_group(struct log_walk *walk, struct bytes *out_record)
{
    bool is_first = walk->cursor == NULL;
    enum tl_err err = is_first ? open_cursor(walk, walk->access->group->dbi) : TL_OK;
    if (err != TL_OK) return err;
    raft_index index = walk->index;
    MDB_val key = {.mv_size = sizeof index, .mv_data = &index};
    MDB_val value;
    int rc = mdb_cursor_get(walk->cursor, &key, &value, is_first ? MDB_SET_RANGE : MDB_NEXT);
    if (rc == MDB_NOTFOUND) return TL_OK;
    if (rc != MDB_SUCCESS) return walk_fail(walk, rc, "reading a log record");
    if (!log_key_index(&key, &index) || index != walk->index) {
        return walk_corrupt(walk, "a log record is missing");
    }
    *out_record = log_val_bytes(&value);
    return TL_OK;
}

/* Finds the group's next record in the tail. A record whose key names another group than its entry
 * counts as damage of both groups. */
static enum tl_err next_of_tail(struct log_walk *walk, struct bytes *out_record)
{
    raft_group group = walk->access->group->group;
    MDB_val key;
    MDB_val value;
    int rc;
    while ((rc = mdb_cursor_get(walk->cursor, &key, &value, MDB_NEXT)) == MDB_SUCCESS) {
        if (key.mv_size != KEY_BYTES) return walk_corrupt(walk, "a key of the tail is malformed");

        /* A record is skipped only if neither its key nor its entry claims to be wanted. Otherwise
         * a damaged key could make the log end early without an error. */
        struct entry_header header;
        bool is_decoded = entry_decode(log_val_bytes(&value), &header) == TL_OK;
        bool is_wanted = group_of(&key) == group && index_of(&key) >= walk->index;
        if (!is_wanted && !(is_decoded && header.group == group && header.index >= walk->index)) {
            continue;
        }
        if (!is_wanted || index_of(&key) != walk->index) {
            return walk_corrupt(walk, "a log record is missing");
        }

        *out_record = log_val_bytes(&value);
        return TL_OK;
    }
    return rc == MDB_NOTFOUND ? TL_OK : walk_fail(walk, rc, "reading the tail");
}

enum tl_err log_walk_next(struct log_walk *walk, struct bytes *out_record)
{
    *out_record = bytes_make(NULL, 0);
    enum tl_err err = walk->is_in_tail ? TL_OK : next_of_group(walk, out_record);
    if (err == TL_OK && out_record->data == NULL && walk->access->has_tail) {
        if (!walk->is_in_tail) err = open_cursor(walk, walk->access->store->tail.dbi);
        walk->is_in_tail = true;
        if (err == TL_OK) err = next_of_tail(walk, out_record);
    }
    if (out_record->data != NULL) walk->index++;
    return err;
}

void log_walk_end(struct log_walk *walk)
{
    if (walk->cursor != NULL) mdb_cursor_close(TL_TAKE(&walk->cursor));
}

/* ---- writing ---- */

int log_tail_count(struct log_store *store, MDB_txn *txn)
{
    struct log_tail *tail = &store->tail;
    MDB_stat stat;
    int rc = mdb_stat(txn, tail->dbi, &stat);
    if (rc != MDB_SUCCESS) return rc;
    uint64_t pages_count = stat.ms_branch_pages + stat.ms_leaf_pages + stat.ms_overflow_pages;
    store->pages_count += pages_count - tail->pages_count;
    tail->pages_count = pages_count;
    tail->records_count = stat.ms_entries;
    return MDB_SUCCESS;
}

/* Chooses a random size for the next drain. With a fixed limit, the replicas of a shard would all
 * drain in the same commit. */
void log_tail_draw_limit(struct log_tail *tail)
{
    tail->limit_bytes = tail->mean_bytes / 2 + prng_below(&tail->prng, tail->mean_bytes + 1);
}

/* Creates the tail's database and raises the format stamp, which makes a missing tail detectable.
 * Returns LMDB's code. */
static int create(struct log_store *store, MDB_txn *txn)
{
    uint8_t stamp[LOG_FORMAT_STAMP_BYTES];
    log_format_stamp_encode(LOG_STORE_FORMAT_TAIL, stamp);
    char name[] = LOG_STORE_NAME_FORMAT;
    MDB_val key = {.mv_size = strlen(name), .mv_data = name};
    MDB_val value = {.mv_size = sizeof stamp, .mv_data = stamp};
    MDB_dbi dbi_main;
    int rc = mdb_dbi_open(txn, NULL, 0, &dbi_main);
    if (rc == MDB_SUCCESS) rc = mdb_put(txn, dbi_main, &key, &value, 0);
    if (rc == MDB_SUCCESS)
        rc = mdb_dbi_open(txn, LOG_STORE_NAME_TAIL, MDB_CREATE, &store->tail.dbi);
    store->tail.exists = rc == MDB_SUCCESS; /* no undo needed: a failed commit disables the store */
    return rc;
}

enum tl_err log_tail_append(const struct log_commit *commit, raft_index index, struct bytes entry)
{
    struct log_store *store = commit->store;
    TL_ASSERT(entry.count <= LOG_TAIL_ENTRY_BYTES_MAX);
    uint8_t key_bytes[KEY_BYTES];
    put_u32_be(key_bytes, (uint32_t)store->tail.records_count);
    put_u32_be(key_bytes + KEY_AT_GROUP, commit->group->group);
    put_u64_be(key_bytes + KEY_AT_INDEX, index);
    MDB_val key = {.mv_size = sizeof key_bytes, .mv_data = key_bytes};
    /* LMDB does not modify the value */
    MDB_val value = {.mv_size = entry.count, .mv_data = (void *)entry.data};
    int rc = store->tail.exists ? MDB_SUCCESS : create(store, commit->txn);
    if (rc == MDB_SUCCESS) rc = mdb_put(commit->txn, store->tail.dbi, &key, &value, MDB_APPEND);
    if (rc == MDB_SUCCESS) rc = log_tail_count(store, commit->txn);
    if (rc != MDB_SUCCESS) return log_commit_fail(commit, rc, "appending to the tail", index);
    commit->group->pending.tail_count++;
    commit->group->pending.tail_bytes += entry.count;
    return TL_OK;
}

/* Moves one record from the tail to its group's database. The entry is not checked, because every
 * read checks it. */
static enum tl_err move_record(struct log_commit *drain, const MDB_val *tail_key, MDB_val *value)
{
    struct log_store *store = drain->store;
    drain->group =
        tail_key->mv_size == KEY_BYTES ? log_store_find_pending(store, group_of(tail_key)) : NULL;
    if (drain->group == NULL) {
        return log_store_corrupt(store, UINT32_MAX, 0, "a key of the tail is malformed",
                                 drain->fault);
    }

    struct log_state *state = &drain->group->pending;
    raft_index index = log_state_last_drained(state) + 1;
    if (state->tail_count == 0 || index_of(tail_key) != index) {
        return log_commit_corrupt(drain, index, "a log record is missing");
    }

    MDB_val key = {.mv_size = sizeof index, .mv_data = &index};
    int rc = mdb_put(drain->txn, drain->group->dbi, &key, value, MDB_APPEND);
    if (rc != MDB_SUCCESS) return log_commit_fail(drain, rc, "draining the tail", index);
    state->tail_count--;
    return TL_OK;
}

static enum tl_err move_records(struct log_commit *drain)
{
    MDB_cursor *cursor = NULL;
    int rc = mdb_cursor_open(drain->txn, drain->store->tail.dbi, &cursor);
    if (rc != MDB_SUCCESS) return log_commit_fail(drain, rc, "mdb_cursor_open", 0);
    enum tl_err err = TL_OK;
    MDB_val key;
    MDB_val value;
    while (err == TL_OK && (rc = mdb_cursor_get(cursor, &key, &value, MDB_NEXT)) == MDB_SUCCESS) {
        err = move_record(drain, &key, &value);
    }
    mdb_cursor_close(cursor);
    return err != TL_OK || rc == MDB_NOTFOUND ? err
                                              : log_commit_fail(drain, rc, "reading the tail", 0);
}

enum tl_err log_tail_drain(const struct log_commit *commit)
{
    struct log_store *store = commit->store;
    struct log_commit drain = {.store = store, .txn = commit->txn, .fault = commit->fault};
    log_store_expect_reads(store);
    enum tl_err err = move_records(&drain);

    /* A group that still counts entries in the tail has lost them. */
    for (uint32_t i = 0; i < store->pending_groups_count && err == TL_OK; i++) {
        drain.group = &store->groups[i];
        struct log_state *state = &drain.group->pending;
        state->tail_bytes = 0;
        err = state->tail_count == 0 ? log_commit_count_pages(&drain)
                                     : log_commit_corrupt(&drain, log_state_last_drained(state) + 1,
                                                          "a log record is missing");
    }
    if (err != TL_OK) return err;

    int rc = mdb_drop(commit->txn, store->tail.dbi, 0);
    if (rc == MDB_SUCCESS) rc = log_tail_count(store, commit->txn);
    if (rc != MDB_SUCCESS) return log_commit_fail(commit, rc, "emptying the tail", 0);

    log_tail_draw_limit(&store->tail);
    store->tail.drains_count++;
    return TL_OK;
}
