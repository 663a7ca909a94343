/* kv_txn.c - a transaction: conditions, then one of two branches, as a whole or not at all.
 *
 * There are three passes: the conditions, a plan of every operation of the branch, the writes. All
 * rows are read before the first is written, so conditions and gets see the state before the
 * transaction, and an operation that fails (such as an increment of a non-integer) has no effect. A
 * branch writes a key at most once, so no write has to see another one. A nested transaction is the
 * only operation of its branch, so the conditions of all levels select one list of plain
 * operations.
 *
 * Invariants:
 *   X1  a branch is executed only if all of its steps succeed in the plan
 *   X2  a transaction writes and returns at most TXN_EFFECT_BYTES_MAX
 */

#include "kv_internal.h"

#include <stdlib.h>

/* The plan of an operation. */
struct step {
    struct kv_row old;
    struct kv_value value;  /* the new value, for a write that is not a delete */
    uint32_t deleted_first; /* for a DELETE_RANGE, the index of its first row in plan.deletion */
    struct txn_result result;
};

/* The plan of a transaction. */
struct plan {
    uint32_t depth; /* the number of transactions whose conditions were checked */
    enum txn_branch branches[TXN_DEPTH_MAX];
    const struct txn_op *ops; /* the operations of the innermost chosen branch */
    uint32_t ops_count;
    size_t effect_bytes;          /* bytes that the operations write and return */
    struct kv_deletion *deletion; /* owned; NULL if no operation deletes a range */
    struct step steps[TXN_LIST_MAX];
};

/* Converts an operation of a transaction to a stand-alone command. */
static struct command step_command(const struct command *command, const struct txn_op *op)
{
    TL_ASSERT(op->type != COMMAND_TXN); /* choose_ops() has resolved it */
    return (struct command){
        .type = op->type,
        .value_is_json = op->value_is_json,
        .by = op->by,
        .origin = command->origin,
        .value_bytes_max = command->value_bytes_max,
        .key = op->key,
        .content_type = op->content_type,
        .value = op->value,
        .ttl_s = op->ttl_s,
        .lease = op->lease,
        .caller = command->caller,
        .is_admin = command->is_admin,
    };
}

/* ---- conditions ---- */

/* Returns the number that a condition of this type compares. The header of an absent row is
 * zero. */
static uint64_t number_of(const struct kv_row *row, enum txn_condition_type type)
{
    switch (type) {
    case TXN_IF_REVISION:
        return row->header.revision;
    case TXN_IF_VERSION:
        return row->header.version;
    case TXN_IF_CREATE_REVISION:
        return row->header.create_revision;
    case TXN_IF_LEASE:
        return row->header.expiry.lease;
    case TXN_IF_EXISTS:
    case TXN_IF_VALUE:
        break;
    }
    TL_ASSERT(type == TXN_IF_EXISTS);
    return row->exists;
}

static enum tl_err condition_holds(struct kv_apply *apply, const struct txn_condition *condition,
                                   bool *out_holds)
{
    struct kv_row row;
    *out_holds = false;
    enum tl_err err = kv_row_read(apply, condition->key, &row);
    if (err != TL_OK) return err;
    if (condition->type != TXN_IF_VALUE) {
        int64_t left = (int64_t)number_of(&row, condition->type);
        int64_t right = (int64_t)condition->number;
        *out_holds = txn_comparison_holds(condition->comparison, (left > right) - (left < right));
        return TL_OK;
    }
    bool has_other_length = row.header.value_bytes != condition->value.count;
    if (!row.exists || (condition->comparison == TXN_EQUAL && has_other_length)) return TL_OK;
    struct bytes value;
    err = kv_row_value(apply, &row, &value);
    if (err != TL_OK) return err;
    *out_holds =
        txn_comparison_holds(condition->comparison, bytes_compare(value, condition->value));
    return TL_OK;
}

static enum tl_err choose_branch(struct kv_apply *apply, const struct txn *txn,
                                 enum txn_branch *out_branch)
{
    TL_ASSERT(txn->conditions_count <= TXN_LIST_MAX);
    *out_branch = TXN_THEN;
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        bool holds;
        enum tl_err err = condition_holds(apply, &txn->conditions[i], &holds);
        if (err != TL_OK) {
            return err;
        }
        if (!holds) {
            *out_branch = TXN_ELSE;
            return TL_OK;
        }
    }
    return TL_OK;
}

/* Follows the conditions to a branch without a nested transaction. plan->ops then points into
 * *txn. */
static enum tl_err choose_ops(struct kv_apply *apply, struct bytes encoded, struct txn *txn,
                              struct plan *plan)
{
    for (;; encoded = plan->ops[0].value) {
        if (txn_decode(encoded, txn) != TL_OK) {
            return kv_apply_corrupt(apply, "a log entry's transaction does not decode");
        }
        TL_ASSERT(plan->depth < TXN_DEPTH_MAX); /* txn_decode() has checked the outermost one */
        enum txn_branch *branch = &plan->branches[plan->depth++];
        enum tl_err err = choose_branch(apply, txn, branch);
        if (err != TL_OK) return err;
        plan->ops = txn->ops[*branch];
        plan->ops_count = txn->ops_count[*branch];
        if (plan->ops_count == 0 || plan->ops[0].type != COMMAND_TXN) return TL_OK;
    }
}

/* ---- the plan ---- */

/* Plans a get. The value is read only if a waiting request or an idempotency record needs it; other
 * replicas need only its size. */
static enum tl_err plan_get(struct kv_apply *apply, struct step *step, size_t *effect_bytes)
{
    step->result.status = step->old.exists ? KV_FOUND : KV_NOT_FOUND;
    if (!step->old.exists) {
        return TL_OK;
    }
    *effect_bytes += step->old.header.value_bytes;
    if (!apply->needs_results) {
        return TL_OK;
    }
    step->result.revision = step->old.header.revision;
    step->result.version = step->old.header.version;
    step->result.content_type = row_content_type(step->old.row, &step->old.header);
    return kv_row_value(apply, &step->old, &step->result.value);
}

/* Plans a range deletion. The watch events of the deleted keys count as written bytes, which keeps
 * the size of a revision within EVENT_REVISION_BYTES_MAX. */
static enum tl_err plan_delete_range(struct kv_apply *apply, struct plan *plan, uint32_t position)
{
    static const uint8_t kind = ENV_KEY_ROW;
    struct step *step = &plan->steps[position];
    if (plan->deletion == NULL) plan->deletion = kv_deletion_create();
    struct kv_deletion *deletion = plan->deletion;
    const struct kv_range range = {
        .prefix = bytes_make(&kind, 1),
        .start = plan->ops[position].key,
        .end = plan->ops[position].value,
        .earlier = plan->ops,
        .earlier_count = position,
    };
    step->deleted_first = deletion->count;
    struct bytes next;
    enum tl_err err = kv_deletion_add_range(apply, deletion, &range, &next);
    step->result.status = next.count == 0 ? KV_DELETED : KV_TXN_TOO_LARGE;
    step->result.number = deletion->count - step->deleted_first;
    for (uint32_t i = step->deleted_first; i < deletion->count; i++) {
        plan->effect_bytes += EVENT_HEAD_BYTES + deletion->rows[i].key.count;
    }
    return err;
}

static enum tl_err plan_write(struct kv_apply *apply, const struct command *command,
                              const struct txn_op *op, struct step *step)
{
    const struct kv_row *old = &step->old;
    struct command single = step_command(command, op);
    if ((op->keeps_value || op->keeps_expiry) && !old->exists) {
        step->result.status = KV_CONDITION_FAILED;
        return TL_OK;
    }
    if (op->keeps_value) {
        enum tl_err err = kv_row_value(apply, old, &single.value);
        if (err != TL_OK) return err;
        single.content_type = row_content_type(old->row, &old->header);
    }
    enum tl_err err = kv_row_new_value(apply, &single, old, &step->value, &step->result.status);
    if (op->keeps_expiry) step->value.expiry = old->header.expiry;
    return err;
}

/* Reads the rows of an operation and computes the new value. */
static enum tl_err plan_step(struct kv_apply *apply, const struct command *command,
                             struct plan *plan, uint32_t position)
{
    const struct txn_op *op = &plan->ops[position];
    struct step *step = &plan->steps[position];
    step->result = (struct txn_result){.status = KV_NOT_FOUND};
    if (op->type == COMMAND_DELETE_RANGE) return plan_delete_range(apply, plan, position);
    enum tl_err err = kv_row_read(apply, op->key, &step->old);
    if (err != TL_OK || op->type == COMMAND_DELETE) return err;
    if (op->type == COMMAND_GET) return plan_get(apply, step, &plan->effect_bytes);
    err = plan_write(apply, command, op, step);
    if (err != TL_OK) return err;
    if (step->result.status == KV_CREATED || step->result.status == KV_REPLACED) {
        plan->effect_bytes += kv_value_bytes(&step->value);
    }
    return TL_OK;
}

static bool step_succeeds(const struct step *step)
{
    enum kv_status status = step->result.status;
    return status == KV_CREATED || status == KV_REPLACED || status == KV_NOT_FOUND ||
           status == KV_FOUND || status == KV_DELETED;
}

/* Plans the whole branch. Sets result->status to KV_TXN if all operations succeed. Otherwise sets
 * it to the status of the first failed operation, and result->number to that operation's index. */
static enum tl_err plan_branch(struct kv_apply *apply, const struct command *command,
                               struct plan *plan, struct kv_result *result)
{
    const struct step *steps = plan->steps;
    TL_ASSERT(plan->ops_count <= TL_COUNT_OF(plan->steps));
    for (uint32_t i = 0; i < plan->ops_count; i++) {
        enum tl_err err = plan_step(apply, command, plan, i);
        if (err != TL_OK) {
            return err;
        }
        result->number = i;
        result->status = steps[i].result.status;
        if (!step_succeeds(&steps[i])) {
            return TL_OK;
        }
        if (plan->effect_bytes > TXN_EFFECT_BYTES_MAX) {
            result->status = KV_TXN_TOO_LARGE;
            return TL_OK;
        }
    }
    TL_ASSERT(plan->effect_bytes <= TXN_EFFECT_BYTES_MAX); /* X2 */
    result->number = 0;
    result->status = KV_TXN;
    return TL_OK;
}

/* ---- the writes ---- */

static enum tl_err do_step(struct kv_apply *apply, const struct command *command, struct plan *plan,
                           uint32_t position)
{
    const struct txn_op *op = &plan->ops[position];
    struct step *step = &plan->steps[position];
    TL_ASSERT(step_succeeds(step)); /* X1 */
    if (op->type == COMMAND_DELETE_RANGE) {
        return kv_deletion_execute_part(apply, plan->deletion, step->deleted_first,
                                        (uint32_t)step->result.number);
    }
    const struct command single = step_command(command, op);
    struct kv_result result = {.status = step->result.status};
    enum tl_err err = TL_OK;
    if (op->type == COMMAND_GET) {
        return TL_OK;
    }
    if (op->type == COMMAND_DELETE) {
        err = kv_row_delete(apply, &single, &step->old, &result);
    } else {
        kv_row_write(apply, &single, &step->old, &step->value, &result);
    }
    step->result.status = result.status;
    step->result.revision = result.revision;
    step->result.version = result.version;
    step->result.number = result.number;
    return err;
}

static struct bytes encode_results(struct kv_apply *apply, const struct plan *plan)
{
    TL_ASSERT(apply->needs_results); /* otherwise plan_get() has read no values */
    size_t total = (plan->depth - 1) * TXN_RESULT_HEAD_BYTES;
    for (uint32_t i = 0; i < plan->ops_count; i++)
        total += txn_result_bytes(&plan->steps[i].result);
    buf_release(*apply->results);
    *apply->results = buf_create(total);
    for (uint32_t i = 1; i < plan->depth; i++) {
        const struct txn_result nested = {.status = KV_TXN, .number = plan->branches[i]};
        txn_result_encode(&nested, *apply->results);
    }
    for (uint32_t i = 0; i < plan->ops_count; i++) {
        txn_result_encode(&plan->steps[i].result, *apply->results);
    }
    TL_ASSERT((*apply->results)->count == total);
    apply->cost_bytes += total;
    return buf_bytes(*apply->results);
}

static enum tl_err execute(struct kv_apply *apply, const struct command *command, struct plan *plan,
                           struct kv_result *result)
{
    enum tl_err err = plan_branch(apply, command, plan, result);
    if (err != TL_OK) return err;
    TL_ASSERT(result->status == KV_TXN ||
              result->number < (int64_t)plan->ops_count); /* the failed operation */
    if (plan->branches[0] == TXN_ELSE) result->flags |= KV_RESULT_ELSE;
    for (uint32_t i = 0; i < plan->ops_count && result->status == KV_TXN; i++) {
        err = do_step(apply, command, plan, i);
        if (err != TL_OK) return err;
    }
    if (result->status == KV_TXN && apply->needs_results) {
        result->results = encode_results(apply, plan);
        result->results_buf = *apply->results;
    }
    kv_apply_check(apply);
    result->revision = apply->group.revision;
    return TL_OK;
}

enum tl_err kv_txn_do(struct kv_apply *apply, const struct command *command,
                      struct kv_result *result)
{
    TL_ASSERT(command->type == COMMAND_TXN);
    struct txn txn;
    struct plan plan; /* most of its steps are never used, so it is not zeroed */
    plan.depth = 0;
    plan.effect_bytes = 0;
    plan.deletion = NULL;
    enum tl_err err = choose_ops(apply, command->value, &txn, &plan);
    if (err == TL_OK) err = execute(apply, command, &plan, result);
    free(plan.deletion);
    return err;
}
