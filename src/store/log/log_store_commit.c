/* log_store_commit.c - writes ops to the log env, all of them in one flushed transaction.
 *
 * Every step works on `pending` states; they become `durable` after mdb_txn_commit() has succeeded.
 * After any error the store is latched, which means that it refuses further commits: a failed
 * commit may still be on disk (the new meta page can have reached it), and LMDB itself would begin
 * the next transaction as if it had succeeded.
 *
 * Truncation deletes at the end of the log, retention at its front. Both delete the record that the
 * cursor finds there instead of a computed key, so that a hole is detected and not skipped.
 */

#include "log_store_internal.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

#include "../env/lmdb_env.h"
#include "../env/lmdb_walk.h"
#include "trilith/base/codec.h"
#include "trilith/base/crash_point.h"

/* Upper bound of the leaf and branch pages that the deletion of one record frees by merging, in
 * addition to its overflow pages. */
#define FREED_TREE_PAGES_MAX 4u
/* The size after which a commit stops deleting the entries before a damaged entry. */
#define DROP_BYTES_MAX (8u * 1024u * 1024u)
/* The disk reads after which a commit deletes only as much as it must, the size that counts as one
 * more read, and the number of deletions between two checks. */
#define READS_COUNT_MAX 16
#define READ_BYTES (128 * 1024)
#define READS_CHECK_COUNT 8u

enum tl_err log_commit_corrupt(const struct log_commit *commit, raft_index index,
                               const char *reason)
{
    return log_store_corrupt(commit->store, commit->group->group, index, reason, commit->fault);
}

enum tl_err log_commit_create_database(const struct log_commit *commit, const char *name,
                                       bool *exists, MDB_dbi *dbi)
{
    if (*exists) return TL_OK;
    int rc = mdb_dbi_open(commit->txn, name, MDB_CREATE | MDB_INTEGERKEY, dbi);
    if (rc != MDB_SUCCESS) return log_commit_fail(commit, rc, "creating a database", 0);
    *exists = true; /* no undo needed: a failed commit disables the store */
    return TL_OK;
}

enum tl_err log_commit_fail(const struct log_commit *commit, int rc, const char *call,
                            raft_index index)
{
    raft_group group = commit->group == NULL ? UINT32_MAX : commit->group->group;
    return log_store_fail(commit->store, rc, call, group, index, commit->fault);
}

enum tl_err log_commit_get(const struct log_commit *commit, raft_index index,
                           struct bytes *out_record, struct entry_header *out_header)
{
    TL_ASSERT(commit->group->pending.tail_count == 0);
    const struct log_access access = {
        .store = commit->store, .txn = commit->txn, .group = commit->group, .fault = commit->fault};
    return log_entry_get(&access, index, out_record, out_header);
}

/* Asserts that a transaction is open and that a group is selected. */
static void log_commit_check(const struct log_commit *commit)
{
    const struct log_store *store = commit->store;
    TL_ASSERT(store->latched == TL_OK); /* invariant I6 */
    TL_ASSERT(commit->txn != NULL);
    TL_ASSERT(commit->group >= store->groups);
    TL_ASSERT(commit->group < store->groups + store->pending_groups_count);
}

/* Asserts the preconditions of one op, in the state that the ops before it have left. */
static void check_op(const struct log_state *state, const struct log_op *op)
{
    if (op->replica != LOG_REPLICA_STAYS) {
        TL_ASSERT(op->install == NULL);
        TL_ASSERT(op->truncate_from == 0);
        TL_ASSERT(op->entries_count == 0);
        TL_ASSERT(op->deletable == 0);
        TL_ASSERT(op->hard_state == NULL);
        return;
    }

    TL_ASSERT(!state->replica.is_gone);
    if (op->install != NULL) {
        TL_ASSERT(op->truncate_from == 0);
        TL_ASSERT(op->entries_count == 0);
        TL_ASSERT(op->deletable == 0);
        /* An install must not remove committed entries (etcd-io/etcd#15271). */
        TL_ASSERT(op->install->base.index > state->base.index);
        TL_ASSERT(op->install->base.index > state->hard_state.commit);
        TL_ASSERT(op->install->table_number > state->table_number); /* invariant I7 */
        TL_ASSERT(op->install->conf.count > 0);
        return;
    }

    raft_index last_index = state->last_index;
    if (op->truncate_from > 0) {
        TL_ASSERT(op->truncate_from > state->base.index);
        /* Committed entries are never truncated (thesis 3.6.2). */
        TL_ASSERT(op->truncate_from > state->hard_state.commit);
        last_index = TL_MIN(last_index, op->truncate_from - 1);
    }
    for (uint32_t i = 0; i < op->entries_count; i++) {
        TL_ASSERT(op->entries[i] != NULL);
    }
    last_index += op->entries_count;

    if (op->hard_state != NULL) {
        TL_ASSERT(op->hard_state->term >= state->hard_state.term);
        TL_ASSERT(op->hard_state->commit <= last_index);
    }
    TL_ASSERT(op->deletable <= last_index);
}

enum tl_err log_commit_put_hard_state(const struct log_commit *commit,
                                      const struct raft_hard_state *hard_state)
{
    log_commit_check(commit);
    /* terms never decrease */
    TL_ASSERT(hard_state->term >= commit->group->pending.hard_state.term);
    raft_group group = commit->group->group;
    uint8_t bytes[LOG_HARD_STATE_BYTES];
    log_hard_state_encode(group, hard_state, bytes);
    MDB_val key = {.mv_size = sizeof group, .mv_data = &group};
    MDB_val value = {.mv_size = sizeof bytes, .mv_data = bytes};
    int rc = mdb_put(commit->txn, commit->store->dbi_hard_state, &key, &value, 0);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "writing the hard state", 0);
    }
    commit->group->pending.hard_state = *hard_state;
    return TL_OK;
}

enum tl_err log_commit_put_base(const struct log_commit *commit, const struct raft_base *base)
{
    log_commit_check(commit);
    TL_ASSERT(base->index <= commit->group->pending.last_index); /* invariant I1 */
    raft_group group = commit->group->group;
    uint8_t bytes[LOG_BASE_BYTES];
    log_base_encode(group, base, bytes);
    MDB_val key = {.mv_size = sizeof group, .mv_data = &group};
    MDB_val value = {.mv_size = sizeof bytes, .mv_data = bytes};
    int rc = mdb_put(commit->txn, commit->store->dbi_base, &key, &value, 0);
    return rc == MDB_SUCCESS ? TL_OK : log_commit_fail(commit, rc, "writing the base", base->index);
}

/* Creates log.<group>, its hard state and its base in one transaction: all exist, or none. */
static enum tl_err create_group(struct log_commit *commit, raft_group group)
{
    struct log_store *store = commit->store;
    TL_ASSERT(store->pending_groups_count < LOG_STORE_GROUPS_MAX);
    struct log_group *slot = &store->groups[store->pending_groups_count];
    *slot = (struct log_group){.group = group};
    commit->group = slot;

    char name[32];
    (void)snprintf(name, sizeof name, LOG_STORE_NAME_LOG_PREFIX "%" PRIu32, group);
    int rc = mdb_dbi_open(commit->txn, name, MDB_CREATE | MDB_INTEGERKEY, &slot->dbi);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "creating the log of a group", 0);
    }
    store->pending_groups_count++;
    const struct raft_hard_state hard_state = {};
    const struct raft_base base = {};
    enum tl_err err = log_commit_put_hard_state(commit, &hard_state);
    if (err == TL_OK) err = log_commit_put_base(commit, &base);
    return err;
}

static enum tl_err find_group(struct log_commit *commit, raft_group group)
{
    commit->group = log_store_find_pending(commit->store, group);
    return commit->group != NULL ? TL_OK : create_group(commit, group);
}

/* Brings the count of used pages up to date with the group's database. */
enum tl_err log_commit_count_pages(const struct log_commit *commit)
{
    log_commit_check(commit);
    struct log_state *state = &commit->group->pending;
    TL_ASSERT(commit->store->pages_count >= state->pages_count); /* invariant I4 */
    MDB_stat stat;
    int rc = mdb_stat(commit->txn, commit->group->dbi, &stat);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "mdb_stat", 0);
    }
    uint64_t pages_count = stat.ms_branch_pages + stat.ms_leaf_pages + stat.ms_overflow_pages;
    commit->store->pages_count += pages_count - state->pages_count;
    state->pages_count = pages_count;
    return TL_OK;
}

/* ---- configurations ---- */

enum tl_err log_commit_put_conf(const struct log_commit *commit, raft_index index,
                                struct bytes payload)
{
    log_commit_check(commit);
    struct log_state *state = &commit->group->pending;
    TL_ASSERT(index > state->conf_index); /* invariant I3: the new configuration is the newest */
    uint8_t key_bytes[LOG_CONF_KEY_BYTES];
    log_conf_key_encode(commit->group->group, index, key_bytes);

    MDB_val key = {.mv_size = sizeof key_bytes, .mv_data = key_bytes};
    MDB_val value = {.mv_size = LOG_CONF_HEADER_BYTES + payload.count};
    int rc =
        mdb_put(commit->txn, commit->store->dbi_conf, &key, &value, MDB_RESERVE | MDB_NOOVERWRITE);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "writing a configuration", index);
    }
    put_u64(value.mv_data, log_conf_checksum(key_bytes, payload));
    if (payload.count > 0) {
        memcpy((uint8_t *)value.mv_data + LOG_CONF_HEADER_BYTES, payload.data, payload.count);
    }
    state->conf_index = index;
    state->confs_count++;
    return TL_OK;
}

/* Positions the cursor on the newest configuration <= `index` and sets *out_index to its index, or
 * to 0 if there is none. */
static enum tl_err seek_conf(const struct log_commit *commit, MDB_cursor *cursor, raft_index index,
                             raft_index *out_index)
{
    MDB_val key;
    MDB_val value;
    int rc = log_conf_seek(cursor, commit->group->group, index, &key, &value);
    if (rc == MDB_NOTFOUND) {
        *out_index = 0;
        return TL_OK;
    }
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "reading the configurations", index);
    }
    raft_group group;
    bool is_key = log_conf_key_decode(bytes_of_val(&key), &group, out_index);
    TL_ASSERT(is_key); /* log_conf_seek() has validated the key */
    return TL_OK;
}

static enum tl_err delete_conf(const struct log_commit *commit, MDB_cursor *cursor,
                               raft_index index)
{
    TL_ASSERT(index > 0); /* seek_conf() has found a configuration */
    struct log_state *state = &commit->group->pending;
    int rc = mdb_cursor_del(cursor, 0);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "deleting a configuration", index);
    }
    if (state->confs_count == 0) {
        return log_commit_corrupt(commit, index, "there are more configurations than at the start");
    }
    state->confs_count--;
    return TL_OK;
}

/* Deletes the configurations at or above truncate_from, so that the previous configuration is in
 * force again. */
static enum tl_err truncate_confs(const struct log_commit *commit, MDB_cursor *cursor,
                                  raft_index truncate_from)
{
    TL_ASSERT(truncate_from > 0); /* seek_conf() returns 0 for none, which ends the loop */
    struct log_state *state = &commit->group->pending;
    for (;;) {
        raft_index index = 0;
        enum tl_err err = seek_conf(commit, cursor, UINT64_MAX, &index);
        if (err == TL_OK && index >= truncate_from) err = delete_conf(commit, cursor, index);
        if (err != TL_OK) {
            return err;
        }
        if (index < truncate_from) {
            state->conf_index = index;
            return TL_OK;
        }
    }
}

/* Deletes the configurations at or below the base, except for the newest, which is in force at the
 * base. */
static enum tl_err delete_old_confs(const struct log_commit *commit, MDB_cursor *cursor,
                                    raft_index base_index)
{
    raft_index kept = 0;
    enum tl_err err = seek_conf(commit, cursor, base_index, &kept);
    while (err == TL_OK && kept > 0) {
        raft_index index = 0;
        err = seek_conf(commit, cursor, kept - 1, &index);
        if (err != TL_OK || index == 0) {
            return err;
        }
        err = delete_conf(commit, cursor, index);
    }
    return err;
}

static enum tl_err with_conf_cursor(const struct log_commit *commit, raft_index index,
                                    enum tl_err (*work)(const struct log_commit *, MDB_cursor *,
                                                        raft_index))
{
    MDB_cursor *cursor = NULL;
    int rc = mdb_cursor_open(commit->txn, commit->store->dbi_conf, &cursor);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "mdb_cursor_open", index);
    }
    enum tl_err err = work(commit, cursor, index);
    mdb_cursor_close(cursor);
    return err;
}

enum tl_err log_commit_clear_confs(const struct log_commit *commit)
{
    return with_conf_cursor(commit, 1, truncate_confs);
}

/* ---- entries ---- */

/* Reads the hash and term of the last entry after a truncation. */
static enum tl_err reload_last(const struct log_commit *commit)
{
    struct log_state *state = &commit->group->pending;
    TL_ASSERT(state->last_index >= state->base.index); /* invariant I1 */
    if (state->last_index == state->base.index) {
        state->last_term = state->base.term;
        state->last_hash = state->base.hash;
        return TL_OK;
    }
    struct bytes record;
    struct entry_header header;
    enum tl_err err = log_commit_get(commit, state->last_index, &record, &header);
    if (err != TL_OK) {
        return err;
    }
    state->last_term = header.term;
    state->last_hash = header.hash;
    return TL_OK;
}

static enum tl_err truncate_log(const struct log_commit *commit, raft_index truncate_from)
{
    struct log_state *state = &commit->group->pending;
    TL_ASSERT(truncate_from > state->base.index); /* invariant I1 */
    if (truncate_from > state->last_index) {
        return TL_OK;
    }

    while (state->last_index >= truncate_from) {
        MDB_val key;
        raft_index index;
        int rc = mdb_cursor_get(commit->cursor, &key, NULL, MDB_LAST);
        if (rc != MDB_SUCCESS) {
            return log_commit_fail(commit, rc, "reading the log's end", state->last_index);
        }
        if (!log_key_index(&key, &index) || index != state->last_index) {
            return log_commit_corrupt(commit, state->last_index,
                                      "the log's last key is not its last index");
        }
        rc = mdb_cursor_del(commit->cursor, 0);
        if (rc != MDB_SUCCESS) {
            return log_commit_fail(commit, rc, "truncating the log", index);
        }
        state->last_index--;
    }
    TL_ASSERT(state->last_index == truncate_from - 1);

    enum tl_err err = TL_OK;
    if (state->conf_index >= truncate_from) {
        err = with_conf_cursor(commit, truncate_from, truncate_confs);
    }
    return err == TL_OK ? reload_last(commit) : err;
}

static enum tl_err append_to_group(const struct log_commit *commit, raft_index index,
                                   struct bytes entry)
{
    TL_ASSERT(commit->group->pending.tail_count == 0); /* invariant I8 */
    MDB_val key = {.mv_size = sizeof index, .mv_data = &index};
    /* LMDB does not modify the value */
    MDB_val value = {.mv_size = entry.count, .mv_data = (void *)entry.data};
    int rc = mdb_cursor_put(commit->cursor, &key, &value, MDB_APPEND);
    return rc == MDB_SUCCESS ? TL_OK : log_commit_fail(commit, rc, "appending to the log", index);
}

enum tl_err log_commit_append(const struct log_commit *commit, const struct buf *entry)
{
    struct log_state *state = &commit->group->pending;
    struct bytes bytes = buf_bytes(entry);
    struct entry_header header;
    enum tl_err decoded = entry_decode(bytes, &header);
    TL_ASSERT(decoded == TL_OK);
    TL_ASSERT(header.group == commit->group->group);
    TL_ASSERT(header.index == state->last_index + 1); /* invariant I1 */
    TL_ASSERT(header.term >= state->last_term);
    /* Reads check the hash too. This check takes 40 ns of the 4 us of an append, and finds bytes
     * that were damaged in memory before the entry is acknowledged. */
    TL_ASSERT(entry_hash_is_valid(bytes, state->last_hash));

    raft_index index = header.index;
    enum tl_err err = commit->appends_to_tail ? log_tail_append(commit, index, bytes)
                                              : append_to_group(commit, index, bytes);
    if (err != TL_OK) return err;
    state->last_index = index;
    state->last_term = header.term;
    state->last_hash = header.hash;
    bool is_conf = header.type == ENTRY_GENESIS || header.type == ENTRY_CONF;
    return is_conf ? log_commit_put_conf(commit, index, entry_payload(entry)) : TL_OK;
}

/* ---- retention ---- */

#define SHORT_LOG_SHARE 32u /* A group's log is short below this fraction of the retention. */

static long thread_reads_count(void)
{
    struct rusage usage;
    int rc = getrusage(RUSAGE_THREAD, &usage);
    TL_ASSERT(rc == 0);
    return usage.ru_majflt + usage.ru_inblock / (READ_BYTES / 512);
}

/* The logs of tablets are interleaved, so the kernel's read-ahead would make one commit read most
 * of the file. It stays on at other times, for the readers of whole logs. */
static void set_reads_old_pages(struct log_store *store, bool reads_old_pages)
{
    store->reads_old_pages = reads_old_pages;
    if (!store->tail.exists) return;
    (void)madvise((void *)store->map.begin, store->map.bytes,
                  reads_old_pages ? MADV_RANDOM : MADV_NORMAL);
}

void log_store_expect_reads(struct log_store *store)
{
    if (store->reads_old_pages) return;
    store->reads_count_max = thread_reads_count() + READS_COUNT_MAX;
    set_reads_old_pages(store, true);
}

/* Returns the retention that applies to entry `index`, which is unlimited from op->keep_from on.
 * The result saturates, so that an unlimited retention does not overflow. */
static uint64_t retain_bytes_for(const struct log_store *store, const struct log_op *op,
                                 raft_index index)
{
    bool is_needed = op->keep_from > 0 && index >= op->keep_from;
    uint64_t retain_bytes = TL_MIN(is_needed ? UINT64_MAX : store->retain_bytes, UINT64_MAX / 2);
    return op->retain_bytes_max > 0 ? TL_MIN(retain_bytes, op->retain_bytes_max) : retain_bytes;
}

static bool exceeds_retention(const struct log_store *store, uint64_t retain_bytes,
                              size_t record_bytes)
{
    uint64_t freed_bytes_max =
        (uint64_t)record_bytes + (uint64_t)FREED_TREE_PAGES_MAX * store->page_bytes;
    return store->pages_count * store->page_bytes >= retain_bytes + freed_bytes_max;
}

/* Deletes the first record, if the retention allows it, and makes it the base; *out_bytes is 0
 * otherwise. A damaged record cannot become the base, so it stays, and is reported in the op. */
static enum tl_err delete_first(const struct log_commit *commit, struct log_op *op,
                                size_t *out_bytes)
{
    struct log_state *state = &commit->group->pending;
    TL_ASSERT(state->base.index < state->last_index);
    raft_index index = state->base.index + 1;
    MDB_val key;
    MDB_val value;
    raft_index found;
    int rc = mdb_cursor_get(commit->cursor, &key, &value, MDB_FIRST);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "reading the log's first record", index);
    }

    uint64_t retain_bytes = retain_bytes_for(commit->store, op, index);
    *out_bytes = 0;
    if (!exceeds_retention(commit->store, retain_bytes, value.mv_size)) {
        return TL_OK;
    }

    if (commit->store->tail.exists) lmdb_request_value(bytes_of_val(&value));
    struct entry_header header;
    if (!log_key_index(&key, &found) || found != index ||
        log_entry_check_chain(commit->store, commit->group->group, index, bytes_of_val(&value),
                              state->base.hash, &header, NULL) != TL_OK) {
        op->out_damaged_index = index;
        return TL_OK;
    }

    *out_bytes = value.mv_size;
    rc = mdb_cursor_del(commit->cursor, 0);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "deleting an old entry", index);
    }
    state->base = (struct raft_base){
        .index = index, .term = header.term, .hash = header.hash, .time_us = header.time_us};
    return log_commit_count_pages(commit);
}

/* Stores the base after old entries were deleted. */
static enum tl_err finish_deletion(const struct log_commit *commit, struct log_op *op)
{
    const struct log_state *state = &commit->group->pending;
    TL_ASSERT(state->base.index <= op->deletable); /* deleted entries are in the table */
    op->out_base = state->base;                    /* out_has_base is set after the commit */
    enum tl_err err = log_commit_put_base(commit, &state->base);
    if (err == TL_OK && state->confs_count > 1) {
        err = with_conf_cursor(commit, state->base.index, delete_old_confs);
    }
    return err;
}

static bool is_deletion_due(const struct log_commit *commit, const struct log_op *op)
{
    const struct log_state *state = &commit->group->pending;
    uint64_t retain_bytes = retain_bytes_for(commit->store, op, state->base.index + 1);
    uint64_t piece_bytes = log_piece_bytes(retain_bytes);
    /* Long logs are shortened first. A quiet group would otherwise lose even its newest entries to
     * the writes of a busy group, and its followers and the log archive could not catch up. */
    bool is_short = state->pages_count * commit->store->page_bytes < retain_bytes / SHORT_LOG_SHARE;
    if (is_short && op->spares_short_log) return false;
    uint64_t slack_bytes = piece_bytes + (is_short ? 2 * (retain_bytes / SHORT_LOG_SHARE) : 0);
    return exceeds_retention(commit->store, retain_bytes + slack_bytes, 0);
}

/* Returns the bytes that the op must delete so that an excessive log does not grow, however small
 * its old records are. A new record may take twice its size in pages. */
static uint64_t required_bytes(const struct log_commit *commit, const struct log_op *op)
{
    uint64_t retain_bytes =
        retain_bytes_for(commit->store, op, commit->group->pending.base.index + 1);
    if (!exceeds_retention(commit->store, log_excess_bytes(retain_bytes), 0)) return 0;

    uint64_t bytes = 0;
    for (uint32_t i = 0; i < op->entries_count; i++) bytes += op->entries[i]->count;
    return 2 * bytes;
}

static enum tl_err delete_old(const struct log_commit *commit, struct log_op *op)
{
    struct log_state *state = &commit->group->pending;
    raft_index base_index_before = state->base.index;
    uint64_t piece_bytes =
        log_piece_bytes(retain_bytes_for(commit->store, op, base_index_before + 1));

    /* Old records cannot be deleted from the shared tail, so they must leave it first. */
    if (op->deletable > log_state_last_drained(state)) {
        enum tl_err err = log_tail_drain_group(commit);
        if (err != TL_OK) return err;
    }

    /* A commit may always delete more records than it appends, so that the deletion keeps up.
     * Beyond that its work is limited, because it delays the commit (FORMAT.md 2, "One commit"). */
    log_store_expect_reads(commit->store);
    uint64_t usual_count = (uint64_t)op->entries_count + LOG_DELETE_EXTRA;
    uint64_t bytes_min = required_bytes(commit, op);
    uint64_t count = 0;
    uint64_t bytes = 0;
    size_t last_bytes = 1;
    while (last_bytes > 0 && state->base.index < op->deletable &&
           (bytes < bytes_min || count < usual_count ||
            (count < LOG_DELETE_MAX && bytes < 2 * piece_bytes))) {
        enum tl_err err = delete_first(commit, op, &last_bytes);
        if (err != TL_OK) {
            return err;
        }
        count++;
        bytes += last_bytes;

        bool may_stop = bytes >= bytes_min && count > 2ull * op->entries_count &&
                        count % READS_CHECK_COUNT == 0;
        if (may_stop && thread_reads_count() >= commit->store->reads_count_max) break;
    }

    return state->base.index == base_index_before ? TL_OK : finish_deletion(commit, op);
}

/* ---- damaged entries ---- */

/* Returns whether a record that may be damaged can be deleted as entry `index`. Its key or its
 * header must name that index. Its length must be that in its header, because otherwise LMDB's page
 * may be damaged, and the deletion could move or free the wrong bytes. */
static bool can_drop(const MDB_val *key, struct bytes record, raft_index index)
{
    if (record.count < ENTRY_HEADER_BYTES ||
        entry_claimed_payload_bytes(record.data) != record.count - ENTRY_HEADER_BYTES) {
        return false;
    }
    raft_index found;
    struct entry_header header;
    return log_key_index(key, &found) &&
           (found == index || (entry_decode(record, &header) == TL_OK && header.index == index));
}

/* Deletes the first record even if it is damaged, and makes it the base. That base is valid only if
 * *out_is_intact is true. Adds the record's size to *bytes. */
static enum tl_err drop_first(const struct log_commit *commit, bool *out_is_intact, uint64_t *bytes)
{
    struct raft_base *base = &commit->group->pending.base;
    raft_index index = base->index + 1;
    MDB_val key;
    MDB_val value;
    int rc = mdb_cursor_get(commit->cursor, &key, &value, MDB_FIRST);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "reading the log's first record", index);
    }
    if (!can_drop(&key, bytes_of_val(&value), index)) {
        return log_commit_corrupt(commit, index, "a page of the log is damaged");
    }

    /* The new base is taken from the record first, because the deletion invalidates its bytes. */
    struct entry_header header = {};
    *out_is_intact =
        log_entry_check_chain(commit->store, commit->group->group, index, bytes_of_val(&value),
                              base->hash, &header, NULL) == TL_OK;
    *base = (struct raft_base){
        .index = index, .term = header.term, .hash = header.hash, .time_us = header.time_us};
    *bytes += value.mv_size;

    rc = mdb_cursor_del(commit->cursor, 0);
    return rc == MDB_SUCCESS ? TL_OK : log_commit_fail(commit, rc, "deleting an old entry", index);
}

/* Returns a description of the first defect in a tree, or NULL. If `name` is not NULL, also finds
 * the named database. */
static const char *find_defect(struct lmdb_tree tree, const char *name, struct lmdb_tree *out_named)
{
    struct lmdb_walk walk = {.tree = tree, .seen = lmdb_pages_create(tree.pages_count)};
    struct lmdb_item item = {};
    while (item.defect == NULL && lmdb_walk_next(&walk, &item)) {
        bool is_named = name != NULL && bytes_equal(item.key, bytes_of(name));
        if (is_named && !lmdb_item_tree(&tree, &item, out_named)) item.defect = "a log is missing";
    }
    lmdb_pages_destroy(&walk.seen);
    return item.defect;
}

/* Checks the pages of the group's database, once for each damaged entry. A deletion makes LMDB copy
 * neighbouring pages, and a malformed page would make it write outside the copy. */
static enum tl_err check_pages(const struct log_commit *commit, raft_index damaged_index)
{
    struct log_group *group = commit->group;
    if (group->pages_checked_for == damaged_index) return TL_OK;
    struct lmdb_file file;
    enum tl_err err = lmdb_file_open(commit->store->dir, group->group, &file, commit->fault);
    if (err != TL_OK) return err;
    char name[32];
    (void)snprintf(name, sizeof name, LOG_STORE_NAME_LOG_PREFIX "%u", group->group);
    struct lmdb_tree log = {};
    const char *defect = find_defect(file.version.main, name, &log);
    if (defect == NULL) defect = find_defect(log, NULL, NULL);
    lmdb_file_close(&file);
    if (defect != NULL) return log_commit_corrupt(commit, damaged_index, defect);
    group->pages_checked_for = damaged_index;
    return TL_OK;
}

/* Deletes entries up to op->damaged_index, or a part of them. The new base is an intact entry, or
 * the table's last entry. */
static enum tl_err drop_damaged(const struct log_commit *commit, struct log_op *op)
{
    struct log_state *state = &commit->group->pending;
    TL_ASSERT(op->damaged_index <= op->deletable);
    TL_ASSERT(op->flushed.index == op->deletable);
    if (op->damaged_index <= state->base.index) return TL_OK;
    enum tl_err err = check_pages(commit, op->damaged_index);
    if (err == TL_OK && op->deletable > log_state_last_drained(state)) err = log_tail_drain(commit);
    raft_index last = TL_MIN(op->damaged_index, state->base.index + LOG_DELETE_MAX);
    uint64_t bytes = 0;
    while (err == TL_OK && state->base.index < op->deletable) {
        bool is_intact = false;
        err = drop_first(commit, &is_intact, &bytes);
        if (is_intact && (state->base.index >= last || bytes >= DROP_BYTES_MAX)) break;
    }
    if (state->base.index == op->deletable) state->base = op->flushed;
    if (err == TL_OK) err = log_commit_count_pages(commit);
    return err == TL_OK ? finish_deletion(commit, op) : err;
}

/* ---- the transaction ---- */

static enum tl_err open_cursor(struct log_commit *commit)
{
    if (commit->cursor != NULL) return TL_OK;
    int rc = mdb_cursor_open(commit->txn, commit->group->dbi, &commit->cursor);
    return rc == MDB_SUCCESS ? TL_OK : log_commit_fail(commit, rc, "mdb_cursor_open", 0);
}

/* Executes an op on the group's entries. The caller closes commit->cursor. The first use of a
 * database in a transaction costs a lookup, which a mere append to the tail avoids. */
static enum tl_err change_log(struct log_commit *commit, struct log_op *op)
{
    bool is_tail_only = commit->appends_to_tail && op->truncate_from == 0 && op->damaged_index == 0;
    enum tl_err err = is_tail_only ? TL_OK : open_cursor(commit);
    if (err != TL_OK) return err;
    if (op->damaged_index > 0) return drop_damaged(commit, op);
    if (op->truncate_from > 0) err = truncate_log(commit, op->truncate_from);
    for (uint32_t i = 0; i < op->entries_count && err == TL_OK; i++) {
        err = log_commit_append(commit, op->entries[i]);
    }
    if (err == TL_OK && !is_tail_only) err = log_commit_count_pages(commit);
    if (err != TL_OK || !is_deletion_due(commit, op)) return err;
    err = open_cursor(commit);
    return err == TL_OK ? delete_old(commit, op) : err;
}

/* Decides whether the op's entries go to the shared tail, and drains the tail if necessary. */
static enum tl_err prepare_tail(struct log_commit *commit, const struct log_op *op)
{
    const struct log_state *state = &commit->group->pending;
    commit->appends_to_tail = op->entries_count > 0 && log_op_fits_tail(op);

    /* A record that stayed in the tail, even a copied record, would continue the shortened log. */
    bool shortens_log = op->install != NULL || op->replica == LOG_REPLICA_DESTROYED ||
                        (op->truncate_from > 0 && op->truncate_from <= state->last_index);
    if (shortens_log && (state->tail_count > 0 || commit->store->tail.copied_count > 0))
        return log_tail_drain(commit);

    bool appends_to_group = op->entries_count > 0 && !commit->appends_to_tail;
    return appends_to_group && state->tail_count > 0 ? log_tail_drain_group(commit) : TL_OK;
}

static enum tl_err apply_op(struct log_commit *commit, struct log_op *op)
{
    op->out_has_base = false;
    op->out_damaged_index = 0;
    op->out_base = (struct raft_base){};
    if (op->outbox != NULL) {
        commit->group = NULL;
        return log_commit_outbox(commit, op->outbox);
    }

    enum tl_err err = find_group(commit, op->group);
    if (err != TL_OK) {
        return err;
    }
    check_op(&commit->group->pending, op);
    err = prepare_tail(commit, op);
    if (err != TL_OK) return err;

    if (op->replica != LOG_REPLICA_STAYS) {
        return log_commit_replica(commit, op);
    }
    if (op->install != NULL) {
        return log_commit_install(commit, op);
    }

    if (op->truncate_from > 0 || op->entries_count > 0 || op->deletable > 0) {
        err = change_log(commit, op);
        if (commit->cursor != NULL) mdb_cursor_close(TL_TAKE(&commit->cursor));
    }
    if (err == TL_OK && op->hard_state != NULL)
        err = log_commit_put_hard_state(commit, op->hard_state);

    if (err == TL_OK) {
        const struct log_state *state = &commit->group->pending;
        TL_ASSERT(state->hard_state.term >= state->last_term);    /* invariant I2 */
        TL_ASSERT(state->hard_state.commit <= state->last_index); /* invariant I2 */
    }
    return err;
}

/* Returns whether a configuration is among the entries of the op, which has just been applied. */
static bool has_new_conf(const struct log_group *group, const struct log_op *op)
{
    if (group == NULL) return false; /* an operation on the outbox */
    return op->entries_count > 0 && group->pending.conf_index >= entry_index(op->entries[0]);
}

static bool has_replica_op(const struct log_op *ops, uint32_t ops_count,
                           enum log_replica_change change)
{
    for (uint32_t i = 0; i < ops_count; i++) {
        if (ops[i].replica == change) return true;
    }
    return false;
}

/* Begins the write transaction. Returns LMDB's code. */
static int begin_txn(const struct log_store *store, MDB_txn **out_txn)
{
    /* The kernel may discard an unflushed meta page if it fails to write the page. LMDB would then
     * continue an older version, and overwrite pages that are in use. */
    MDB_envinfo info;
    int rc = mdb_env_info(store->env, &info);
    if (rc == MDB_SUCCESS && info.me_last_txnid != store->txn_id) rc = EIO;
    return rc == MDB_SUCCESS ? mdb_txn_begin(store->env, NULL, 0, out_txn) : rc;
}

static enum tl_err write_ops(struct log_store *store, struct log_op *ops, uint32_t ops_count,
                             struct tl_fault *fault)
{
    TL_ASSERT(store->latched == TL_OK); /* invariant I6 */
    struct log_commit commit = {.store = store, .fault = fault};
    for (uint32_t i = 0; i < ops_count; i++)
        commit.formats = TL_MAX(commit.formats, ops[i].formats);
    log_sweep_step(store, ops, ops_count);
    int rc = begin_txn(store, &commit.txn);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(&commit, rc, "mdb_txn_begin", 0);
    }

    rc = lmdb_sweep_prepare(&store->sweep, commit.txn, store->dbi_main);
    enum tl_err err = rc == MDB_SUCCESS ? TL_OK : log_commit_fail(&commit, rc, "sorting pages", 0);
    bool has_conf = false;
    uint64_t drains_count = store->tail.drains_count;
    for (uint32_t i = 0; i < ops_count && err == TL_OK; i++) {
        err = apply_op(&commit, &ops[i]);
        has_conf = has_conf || (err == TL_OK && has_new_conf(commit.group, &ops[i]));
    }

    commit.group = NULL;
    if (err == TL_OK) err = log_tail_maybe_drain(&commit);
    if (err != TL_OK) {
        mdb_txn_abort(commit.txn);
        return err;
    }

    bool has_drain = store->tail.drains_count > drains_count;
    bool has_install = false;
    for (uint32_t i = 0; i < ops_count; i++) has_install = has_install || ops[i].install != NULL;
    bool has_creation = has_replica_op(ops, ops_count, LOG_REPLICA_CREATED);
    bool has_destruction = has_replica_op(ops, ops_count, LOG_REPLICA_DESTROYED);
    if (has_install) CRASH_POINT("switch-before-commit");
    if (has_conf) CRASH_POINT("conf-before-commit");
    if (has_creation) CRASH_POINT("create-before-commit");
    if (has_destruction) CRASH_POINT("destroy-before-commit");
    if (has_drain) CRASH_POINT("drain-before-commit");

    /* Both calls free the transaction also when they fail. */
    bool may_use_redo = commit.formats >= FORMATS_REDO && !has_drain;
    rc = may_use_redo ? log_redo_commit(&commit, ops, ops_count) : mdb_txn_commit(commit.txn);
    if (has_drain) CRASH_POINT("drain-after-commit");
    if (has_install) CRASH_POINT("switch-after-commit");
    if (has_conf) CRASH_POINT("conf-after-commit");
    if (has_creation) CRASH_POINT("create-after-commit");
    if (has_destruction) CRASH_POINT("destroy-after-commit");

    if (rc != MDB_SUCCESS) {
        return log_commit_fail(&commit, rc, "committing to the log", 0);
    }

    /* LMDB also commits to a deleted file, whose entries must not be acknowledged. */
    return lmdb_env_check_named(store->env, store->path, UINT32_MAX, fault);
}

static enum tl_err latch(struct log_store *store, enum tl_err err, const struct tl_fault *fault,
                         struct tl_fault *out_fault)
{
    TL_ASSERT(err != TL_OK);
    TL_ASSERT(store->latched == TL_OK); /* invariant I6 */
    store->latched = err;
    store->latched_fault = *fault;
    if (out_fault != NULL) *out_fault = *fault;
    return err;
}

/* The page buffers of a large commit, such as that of a follower that catches up, are freed after
 * the first commit that needs less than 1/SMALL_COMMIT_SHARE of them. */
#define BUFFER_BYTES_KEPT (4u * 1024u * 1024u)
#define SMALL_COMMIT_SHARE 16u

static void maybe_free_buffers(struct log_store *store, const struct log_op *ops,
                               uint32_t ops_count)
{
    /* A page may be half empty. LMDB keeps no buffers of entries that take several pages. */
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < ops_count; i++) {
        for (uint32_t k = 0; k < ops[i].entries_count; k++)
            bytes += TL_MIN(2 * (uint64_t)ops[i].entries[k]->count, store->page_bytes);
    }
    store->buffer_bytes = TL_MAX(store->buffer_bytes, bytes);
    if (store->buffer_bytes <= TL_MAX(bytes * SMALL_COMMIT_SHARE, BUFFER_BYTES_KEPT)) return;

    (void)lmdb_map_set_current(&store->map);
    lmdb_env_free_buffers(store->env, store->dbi_main, store->page_bytes, store->buffer_bytes);
    (void)lmdb_map_set_current(NULL);
    store->buffer_bytes = 0;
}

enum tl_err log_store_commit(struct log_store *store, struct log_op *ops, uint32_t ops_count,
                             struct tl_fault *out_fault)
{
    TL_ASSERT(store != NULL);
    TL_ASSERT(ops != NULL);
    TL_ASSERT(ops_count > 0);
    TL_ASSERT(!store->is_read_only);
    if (store->latched != TL_OK) {
        if (out_fault != NULL) *out_fault = store->latched_fault;
        return store->latched;
    }
    log_store_check(store);

    for (uint32_t i = 0; i < store->pending_groups_count; i++) {
        store->groups[i].pending = store->groups[i].durable;
    }
    struct tl_fault fault = {.group = UINT32_MAX};
    (void)lmdb_map_set_current(&store->map);
    enum tl_err err = write_ops(store, ops, ops_count, &fault);
    (void)lmdb_map_set_current(NULL);
    if (store->reads_old_pages) set_reads_old_pages(store, false);
    if (err != TL_OK) {
        return latch(store, err, &fault, out_fault);
    }
    for (uint32_t i = 0; i < store->pending_groups_count; i++) {
        store->groups[i].durable = store->groups[i].pending; /* invariant I5 */
    }
    uint64_t previous_txn_id = store->txn_id;
    err = log_store_publish(store, &fault);
    if (err != TL_OK) {
        return latch(store, err, &fault, out_fault);
    }
    for (uint32_t i = 0; i < ops_count; i++) ops[i].out_has_base = ops[i].out_base.index > 0;
    maybe_free_buffers(store, ops, ops_count);
    log_store_check(store);

    /* LMDB skips a commit without changes, which must not postpone the flush of the meta page. */
    return store->txn_id == previous_txn_id ? log_store_flush_meta(store, out_fault) : TL_OK;
}

bool log_store_has_unflushed_meta(const struct log_store *store)
{
    return store->latched == TL_OK && store->unflushed_txn_id == store->txn_id;
}

enum tl_err log_store_flush_meta(struct log_store *store, struct tl_fault *out_fault)
{
    if (!log_store_has_unflushed_meta(store)) return TL_OK;
    store->unflushed_txn_id = 0;
    if (fdatasync(store->fd) == 0) return TL_OK;

    struct tl_fault fault;
    enum tl_err err = log_store_fail(store, errno, "flushing the log", UINT32_MAX, 0, &fault);
    return latch(store, err, &fault, out_fault);
}
