/* log_store_tail.c - the shared tail of the log, and iteration over a group's entries.
 *
 * A commit writes a leaf and its branch pages in each database that it changes. So the short
 * entries of many groups are appended to one database, the tail, and are moved to the databases of
 * their groups later and in bulk. A group's log is its own database followed by its records in the
 * tail. The tail is small, so a reader scans it, and there is no index that a crash could outdate.
 *
 * A drain in one commit would stall a disk with few IOPS. So each commit of a drain copies a piece,
 * until the rest fits into the commit that empties the tail. A piece has the records of a few
 * groups, which take turns. The oldest records would make a costly piece, because they belong to
 * all groups.
 *
 * A larger tail saves writes, because LMDB sorts the pages that one commit frees, and later commits
 * then get more adjacent pages. But each piece scans the tail, and a truncation drains all of it.
 */

#include "log_store_internal.h"

#include "trilith/base/codec.h"

#define KEY_BYTES 16u /* key size: position in the tail, group and index */
#define KEY_AT_GROUP 4u
#define KEY_AT_INDEX 8u

/* A piece has up to 1/PIECE_SHARE of the tail's mean limit, plus PIECE_FACTOR times the bytes that
 * its commit has added to the tail, so that a drain ends under any load. */
#define PIECE_SHARE 32u
#define PIECE_FACTOR 3u
/* The least size with which a record counts toward the tail's limit, which bounds a scan. */
#define RECORD_BYTES_MIN 1024u
/* The divisor of the limit while the format allows no pieces, so that each drain is one commit. */
#define WHOLE_DRAIN_SHARE 4u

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
    *out_record = bytes_of_val(&value);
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
        bool is_decoded = entry_decode(bytes_of_val(&value), &header) == TL_OK;
        bool is_wanted = group_of(&key) == group && index_of(&key) >= walk->index;
        if (!is_wanted && !(is_decoded && header.group == group && header.index >= walk->index)) {
            continue;
        }
        if (!is_wanted || index_of(&key) != walk->index) {
            return walk_corrupt(walk, "a log record is missing");
        }

        *out_record = bytes_of_val(&value);
        return TL_OK;
    }
    return rc == MDB_NOTFOUND ? TL_OK : walk_fail(walk, rc, "reading the tail");
}

static struct bytes next_of_redo(const struct log_walk *walk)
{
    const struct log_store *store = walk->access->store;
    const struct log_group *group = walk->access->group;

    /* A damaged record may have cost any group an entry, so each log ends in a malformed one. */
    if (store->is_redo_damaged)
        return bytes_make(walk->index == group->durable.last_index + 1 ? "" : NULL, 0);

    for (uint32_t i = 0; i < store->redo.count; i++) {
        const struct log_redo_entry *entry = &store->redo.entries[i];
        if (entry->header.group == group->group && entry->header.index == walk->index)
            return entry->bytes;
    }
    return bytes_make(NULL, 0);
}

enum tl_err log_walk_next(struct log_walk *walk, struct bytes *out_record)
{
    *out_record = bytes_make(NULL, 0);
    enum tl_err err = walk->part == LOG_WALK_GROUP ? next_of_group(walk, out_record) : TL_OK;

    bool may_be_in_tail = walk->access->has_tail && walk->part != LOG_WALK_REDO;
    if (err == TL_OK && out_record->data == NULL && may_be_in_tail) {
        if (walk->part == LOG_WALK_GROUP) err = open_cursor(walk, walk->access->store->tail.dbi);
        walk->part = LOG_WALK_TAIL;
        if (err == TL_OK) err = next_of_tail(walk, out_record);
    }
    if (err == TL_OK && out_record->data == NULL) {
        walk->part = LOG_WALK_REDO;
        *out_record = next_of_redo(walk);
    }

    if (out_record->data != NULL) walk->index++;
    return err;
}

void log_walk_end(struct log_walk *walk)
{
    if (walk->cursor != NULL) mdb_cursor_close(TL_TAKE(&walk->cursor));
}

/* ---- writing ---- */

/* Reads the numbers of the tail's records and pages. Returns LMDB's code. */
static int count_tail(struct log_store *store, MDB_txn *txn)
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

static MDB_val name_key(const char *name)
{
    return (MDB_val){.mv_size = strlen(name), .mv_data = (void *)name};
}

int log_tail_open(struct log_store *store, MDB_txn *txn)
{
    int rc = mdb_dbi_open(txn, LOG_STORE_NAME_TAIL, 0, &store->tail.dbi);
    if (rc == MDB_SUCCESS) rc = count_tail(store, txn);
    if (rc != MDB_SUCCESS || store->is_salvaging) return rc;

    MDB_val key = name_key(LOG_STORE_NAME_COPIED);
    MDB_val value;
    rc = mdb_get(txn, store->dbi_main, &key, &value);
    if (rc != MDB_SUCCESS) return rc == MDB_NOTFOUND ? MDB_SUCCESS : rc;
    enum tl_err err =
        log_number_decode(UINT32_MAX, bytes_of_val(&value), &store->tail.copied_count);
    return err == TL_OK ? MDB_SUCCESS : MDB_CORRUPTED;
}

bool log_op_fits_tail(const struct log_op *op)
{
    for (uint32_t i = 0; i < op->entries_count; i++) {
        if (op->entries[i]->count > LOG_TAIL_ENTRY_BYTES_MAX) return false;
    }
    return op->may_use_tail;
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
    MDB_val key = name_key(LOG_STORE_NAME_FORMAT);
    MDB_val value = {.mv_size = sizeof stamp, .mv_data = stamp};
    int rc = mdb_put(txn, store->dbi_main, &key, &value, 0);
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
    if (rc == MDB_SUCCESS) rc = count_tail(store, commit->txn);
    if (rc != MDB_SUCCESS) return log_commit_fail(commit, rc, "appending to the tail", index);
    commit->group->pending.tail_count++;
    commit->group->pending.tail_bytes += entry.count;
    return TL_OK;
}

/* ---- draining ---- */

/* Returns the bit of a group in a set of groups. Groups that share a bit are drained together. */
static uint64_t bit_of(raft_group group)
{
    return UINT64_C(1) << group % 64;
}

/* Copies a record of the tail to its group's database, unless an earlier piece has done so, and
 * adds the copied size to *bytes. The entry is not checked, because every read checks it. */
static enum tl_err copy_record(struct log_commit *drain, const MDB_val *tail_key, MDB_val *value,
                               uint64_t *bytes)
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
    if (index_of(tail_key) < index) return TL_OK;
    if (state->tail_count == 0 || index_of(tail_key) > index ||
        value->mv_size > state->tail_bytes) {
        return log_commit_corrupt(drain, index, "a log record is missing");
    }

    MDB_val key = {.mv_size = sizeof index, .mv_data = &index};
    int rc = mdb_put(drain->txn, drain->group->dbi, &key, value, MDB_APPEND);
    if (rc != MDB_SUCCESS) return log_commit_fail(drain, rc, "draining the tail", index);
    state->tail_count--;
    state->tail_bytes = state->tail_count > 0 ? state->tail_bytes - value->mv_size : 0;
    store->tail.copied_count++;
    *bytes += value->mv_size;
    return TL_OK;
}

/* Copies the records of a set of groups, but stops after it has exceeded bytes_max. */
static enum tl_err copy_records(const struct log_commit *commit, uint64_t groups,
                                uint64_t bytes_max)
{
    struct log_store *store = commit->store;
    struct log_commit drain = {.store = store, .txn = commit->txn, .fault = commit->fault};
    store->tail.drains_count++;
    log_store_expect_reads(store);
    MDB_cursor *cursor = NULL;
    int rc = mdb_cursor_open(drain.txn, store->tail.dbi, &cursor);
    if (rc != MDB_SUCCESS) return log_commit_fail(&drain, rc, "mdb_cursor_open", 0);

    enum tl_err err = TL_OK;
    uint64_t bytes = 0;
    MDB_val key;
    MDB_val value;
    while (err == TL_OK && bytes <= bytes_max &&
           (rc = mdb_cursor_get(cursor, &key, &value, MDB_NEXT)) == MDB_SUCCESS) {
        bool is_skipped = key.mv_size == KEY_BYTES && (groups & bit_of(group_of(&key))) == 0;
        if (!is_skipped) err = copy_record(&drain, &key, &value, &bytes);
    }
    mdb_cursor_close(cursor);
    if (rc != MDB_SUCCESS && rc != MDB_NOTFOUND)
        return log_commit_fail(&drain, rc, "reading the tail", 0);

    for (uint32_t i = 0; i < store->pending_groups_count && err == TL_OK; i++) {
        drain.group = &store->groups[i];
        if ((groups & bit_of(drain.group->group)) == 0) continue;

        /* A group that still counts entries after the end of the tail has lost them. */
        const struct log_state *state = &drain.group->pending;
        if (rc == MDB_NOTFOUND && state->tail_count > 0) {
            return log_commit_corrupt(&drain, log_state_last_drained(state) + 1,
                                      "a log record is missing");
        }
        err = log_commit_count_pages(&drain);
    }
    return err;
}

/* Copies a piece, which is not empty. The number of copied records is stored, so that the tail's
 * count of items still proves where the logs end. */
static enum tl_err copy_piece(const struct log_commit *commit, uint64_t groups, uint64_t bytes_max)
{
    enum tl_err err = copy_records(commit, groups, bytes_max);
    if (err != TL_OK) return err;

    uint8_t count[LOG_NUMBER_BYTES];
    log_number_encode(UINT32_MAX, commit->store->tail.copied_count, count);
    MDB_val key = name_key(LOG_STORE_NAME_COPIED);
    MDB_val value = {.mv_size = sizeof count, .mv_data = count};
    int rc = mdb_put(commit->txn, commit->store->dbi_main, &key, &value, 0);
    return rc == MDB_SUCCESS ? TL_OK : log_commit_fail(commit, rc, "draining the tail", 0);
}

enum tl_err log_tail_drain(const struct log_commit *commit)
{
    struct log_store *store = commit->store;
    bool has_pieces = store->tail.copied_count > 0;
    enum tl_err err = copy_records(commit, UINT64_MAX, UINT64_MAX);
    if (err != TL_OK) return err;

    MDB_val key = name_key(LOG_STORE_NAME_COPIED);
    int rc = mdb_drop(commit->txn, store->tail.dbi, 0);
    if (rc == MDB_SUCCESS && has_pieces) rc = mdb_del(commit->txn, store->dbi_main, &key, NULL);
    if (rc == MDB_SUCCESS) rc = count_tail(store, commit->txn);
    if (rc != MDB_SUCCESS) return log_commit_fail(commit, rc, "emptying the tail", 0);

    store->tail.copied_count = 0;
    store->tail.next_slot = 0;
    log_tail_draw_limit(&store->tail);
    return TL_OK;
}

/* Returns whether the commit drains only a piece of the tail, and gets the size limit. */
static bool is_drain_partial(const struct log_commit *commit, uint64_t *out_bytes_max)
{
    const struct log_store *store = commit->store;
    uint64_t bytes_max = store->tail.mean_bytes / PIECE_SHARE;
    uint64_t left_bytes = 0;
    for (uint32_t i = 0; i < store->pending_groups_count; i++) {
        uint64_t bytes = store->groups[i].pending.tail_bytes;
        bytes_max += PIECE_FACTOR * (bytes - TL_MIN(bytes, store->groups[i].durable.tail_bytes));
        left_bytes += bytes;
    }
    *out_bytes_max = bytes_max;
    return commit->formats >= FORMATS_REDO && left_bytes > bytes_max;
}

enum tl_err log_tail_drain_group(const struct log_commit *commit)
{
    uint64_t bytes_max;
    if (!is_drain_partial(commit, &bytes_max)) return log_tail_drain(commit);
    return copy_piece(commit, bit_of(commit->group->group), UINT64_MAX);
}

static bool is_full(const struct log_commit *commit)
{
    const struct log_tail *tail = &commit->store->tail;
    uint64_t bytes = tail->pages_count * commit->store->page_bytes;
    if (commit->formats < FORMATS_REDO) return bytes > tail->limit_bytes / WHOLE_DRAIN_SHARE;
    return TL_MAX(bytes, tail->records_count * RECORD_BYTES_MIN) > tail->limit_bytes;
}

enum tl_err log_tail_maybe_drain(const struct log_commit *commit)
{
    struct log_store *store = commit->store;
    struct log_tail *tail = &store->tail;
    if (!is_full(commit) && tail->copied_count == 0) return TL_OK;
    uint64_t bytes_max;
    if (!is_drain_partial(commit, &bytes_max)) return log_tail_drain(commit);

    /* The piece has the next groups that fit, or else a part of the next group. The loop ends
     * within one round, because all groups together do not fit. */
    uint64_t groups = 0;
    uint64_t bytes = 0;
    for (;; tail->next_slot = (tail->next_slot + 1) % store->pending_groups_count) {
        const struct log_group *group = &store->groups[tail->next_slot];
        if (group->pending.tail_bytes == 0) continue;
        bytes += group->pending.tail_bytes;
        if (groups == 0 || bytes <= bytes_max) groups |= bit_of(group->group);
        if (bytes > bytes_max) break;
    }
    return copy_piece(commit, groups, bytes_max);
}
