/* log_store_replica.c - creates or destroys a replica as a whole.
 *
 * A group's database is never deleted. After the replica was destroyed the database is empty, and a
 * record identifies that replica. So an old copy of a disk can be distinguished from a disk whose
 * replica was destroyed.
 */

#include "log_store_internal.h"

static enum tl_err put_replica(const struct log_commit *commit)
{
    struct log_store *store = commit->store;
    enum tl_err err = log_commit_create_database(commit, LOG_STORE_NAME_REPLICA,
                                                 &store->has_replica, &store->dbi_replica);
    if (err != TL_OK) return err;

    raft_group group = commit->group->group;
    uint8_t bytes[LOG_REPLICA_BYTES];
    log_replica_encode(group, &commit->group->pending.replica, bytes);
    MDB_val key = {.mv_size = sizeof group, .mv_data = &group};
    MDB_val value = {.mv_size = sizeof bytes, .mv_data = bytes};
    int rc = mdb_put(commit->txn, store->dbi_replica, &key, &value, 0);
    return rc == MDB_SUCCESS ? TL_OK
                             : log_commit_fail(commit, rc, "writing the record of the replica", 0);
}

static enum tl_err create(const struct log_commit *commit, const struct log_op *op)
{
    struct log_state *state = &commit->group->pending;
    TL_ASSERT(state->hard_state.term == 0);
    TL_ASSERT(state->last_index == 0);
    TL_ASSERT(state->replica.is_gone || !state->replica.has_destroyed);
    TL_ASSERT(!state->replica.has_destroyed || op->joined > state->replica.destroyed);
    TL_ASSERT(op->table_number > state->table_number);
    state->replica.is_gone = false;
    state->replica.joined = op->joined;
    enum tl_err err = put_replica(commit);
    return err == TL_OK ? log_commit_put_active(commit, op->table_number) : err;
}

static enum tl_err destroy(const struct log_commit *commit, const struct log_op *op)
{
    static const struct raft_base base = {};
    static const struct raft_hard_state hard_state = {};
    struct log_state *state = &commit->group->pending;
    TL_ASSERT(!state->replica.is_gone);
    TL_ASSERT(op->joined == state->replica.joined);
    state->replica = (struct log_replica){
        .is_gone = true,
        .has_destroyed = true,
        .destroyed = op->joined,
    };
    state->hard_state = hard_state; /* reset first: the term may decrease only at destruction */
    enum tl_err err = log_commit_empty(commit, &base);
    if (err == TL_OK) err = log_commit_clear_confs(commit);
    if (err == TL_OK) err = log_commit_count_pages(commit);
    if (err == TL_OK) err = log_commit_put_hard_state(commit, &hard_state);
    return err == TL_OK ? put_replica(commit) : err;
}

enum tl_err log_commit_replica(const struct log_commit *commit, const struct log_op *op)
{
    if (op->replica == LOG_REPLICA_NEW_TABLE)
        return log_commit_put_active(commit, op->table_number);
    return op->replica == LOG_REPLICA_CREATED ? create(commit, op) : destroy(commit, op);
}
