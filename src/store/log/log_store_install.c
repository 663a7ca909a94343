/* log_store_install.c - the switch to an installed snapshot, as part of a transaction.
 *
 * The group's log is emptied by dropping its database, which frees pages without reading records:
 * to delete a prefix of hundreds of thousands of entries one by one would take too long. The
 * entries that stay are not committed, so they are at most those that the core has in memory. They
 * are copied, checked, and appended again.
 */

#include "log_store_internal.h"

#include "trilith/base/alloc.h"

/* Copies of the entries after the new base, kept while the log's database is emptied. */
struct suffix {
    struct buf **entries;
    uint64_t entries_count;
};

static void suffix_clear(struct suffix *suffix)
{
    for (uint64_t i = 0; i < suffix->entries_count; i++) buf_release(suffix->entries[i]);
    free(suffix->entries);
}

/* Checks that the stored entry at base->index has the term and hash of the snapshot's last
 * entry. */
static enum tl_err check_base_entry(const struct log_commit *commit, const struct raft_base *base)
{
    TL_ASSERT(base->index > commit->group->pending.base.index); /* so the entry is in the log */
    struct bytes record;
    struct entry_header header;
    enum tl_err err = log_commit_get(commit, base->index, &record, &header);
    if (err != TL_OK) {
        return err;
    }
    if (header.term != base->term || !hash_equal(header.hash, base->hash)) {
        return log_commit_corrupt(commit, base->index,
                                  "a log record is not the last entry of the snapshot");
    }
    return TL_OK;
}

static enum tl_err suffix_load(const struct log_commit *commit, const struct raft_base *base,
                               struct suffix *suffix)
{
    const struct log_state *state = &commit->group->pending;
    TL_ASSERT(base->index <= state->last_index);
    enum tl_err err = check_base_entry(commit, base);

    uint64_t count = state->last_index - base->index;
    suffix->entries = xcalloc(count + 1, sizeof(struct buf *));

    /* The entries are checked here, because log_commit_append() asserts that they are intact. */
    struct hash128 hash = base->hash;
    for (raft_index i = base->index + 1; err == TL_OK && i <= state->last_index; i++) {
        struct bytes record;
        struct entry_header header;
        err = log_commit_get(commit, i, &record, &header);
        if (err == TL_OK) {
            err = log_entry_check_chain(commit->store, commit->group->group, i, record, hash,
                                        &header, commit->fault);
        }
        if (err == TL_OK) {
            hash = header.hash;
            suffix->entries[suffix->entries_count++] = buf_copy(record);
        }
    }
    return err;
}

enum tl_err log_commit_empty(const struct log_commit *commit, const struct raft_base *base)
{
    TL_ASSERT(commit->cursor == NULL); /* no cursor may be open on a dropped database */
    struct log_state *state = &commit->group->pending;
    TL_ASSERT(state->tail_count == 0); /* invariant I8 */
    int rc = mdb_drop(commit->txn, commit->group->dbi, 0);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "emptying the log", 0);
    }
    state->base = *base;
    state->last_index = base->index;
    state->last_term = base->term;
    state->last_hash = base->hash;
    return log_commit_put_base(commit, base);
}

static enum tl_err append_suffix(struct log_commit *commit, const struct suffix *suffix)
{
    /* the log is empty */
    TL_ASSERT(commit->group->pending.last_index == commit->group->pending.base.index);
    if (suffix->entries_count == 0) {
        return TL_OK;
    }
    int rc = mdb_cursor_open(commit->txn, commit->group->dbi, &commit->cursor);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "mdb_cursor_open", 0);
    }
    enum tl_err err = TL_OK;
    for (uint64_t i = 0; i < suffix->entries_count && err == TL_OK; i++) {
        err = log_commit_append(commit, suffix->entries[i]);
    }
    mdb_cursor_close(commit->cursor);
    commit->cursor = NULL;
    return err;
}

/* The database `active` is created on first use: by the node's first snapshot install, or by the
 * first replica that it creates after bootstrap. */
enum tl_err log_commit_put_active(const struct log_commit *commit, uint64_t table_number)
{
    struct log_store *store = commit->store;
    TL_ASSERT(table_number > commit->group->pending.table_number); /* invariant I7 */
    enum tl_err err = log_commit_create_database(commit, LOG_STORE_NAME_ACTIVE, &store->has_active,
                                                 &store->dbi_active);
    if (err != TL_OK) return err;

    raft_group group = commit->group->group;
    uint8_t bytes[LOG_NUMBER_BYTES];
    log_number_encode(group, table_number, bytes);
    MDB_val key = {.mv_size = sizeof group, .mv_data = &group};
    MDB_val value = {.mv_size = sizeof bytes, .mv_data = bytes};
    int rc = mdb_put(commit->txn, store->dbi_active, &key, &value, 0);
    if (rc != MDB_SUCCESS) {
        return log_commit_fail(commit, rc, "writing the name of the table", 0);
    }
    commit->group->pending.table_number = table_number;
    return TL_OK;
}

static enum tl_err switch_log(struct log_commit *commit, const struct log_install *install,
                              const struct suffix *suffix)
{
    TL_ASSERT(install->base.index > commit->group->pending.hard_state.commit);
    enum tl_err err = log_commit_empty(commit, &install->base);
    if (err == TL_OK) err = log_commit_clear_confs(commit);
    if (err == TL_OK) err = log_commit_put_conf(commit, install->base.index, install->conf);
    if (err == TL_OK) err = append_suffix(commit, suffix); /* also restores its configurations */
    if (err == TL_OK) err = log_commit_count_pages(commit);
    if (err == TL_OK) err = log_commit_put_active(commit, install->table_number);
    return err;
}

enum tl_err log_commit_install(struct log_commit *commit, struct log_op *op)
{
    const struct log_install *install = op->install;
    struct log_state *state = &commit->group->pending;
    struct suffix suffix = {};
    enum tl_err err = TL_OK;
    if (install->keeps_suffix) err = suffix_load(commit, &install->base, &suffix);
    if (err == TL_OK) err = switch_log(commit, install, &suffix);
    suffix_clear(&suffix);
    if (err != TL_OK) {
        return err;
    }

    struct raft_hard_state hard_state =
        op->hard_state != NULL ? *op->hard_state : state->hard_state;
    hard_state.commit = TL_MAX(hard_state.commit, install->base.index);
    /* the snapshot's configuration or a newer one */
    TL_ASSERT(state->conf_index >= install->base.index);
    TL_ASSERT(state->base.index == install->base.index);                      /* invariant I1 */
    TL_ASSERT(state->last_index == state->base.index + suffix.entries_count); /* invariant I1 */
    TL_ASSERT(hard_state.term >= state->last_term);                           /* invariant I2 */
    TL_ASSERT(hard_state.commit <= state->last_index);                        /* invariant I2 */
    op->out_base = state->base; /* out_has_base is set after the commit */
    return log_commit_put_hard_state(commit, &hard_state);
}
