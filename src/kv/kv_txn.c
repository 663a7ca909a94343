/* kv_txn.c - a transaction: conditions, then one of two branches, as a whole or not at all.
 *
 * There are three passes: the conditions, a plan of every operation of the branch, the writes. All
 * rows are read before the first is written, so conditions and gets see the state before the
 * transaction, and an operation that fails (such as an increment of a non-integer) has no effect. A
 * branch and its nested transactions write a key at most once, so no write has to see another one.
 * The conditions of all levels select one list of steps.
 *
 * Invariants:
 *   X1  a branch is executed only if all of its steps succeed in the plan
 *   X2  a transaction writes and returns at most TXN_EFFECT_BYTES_MAX
 */

#include "kv_internal.h"

#include <stdlib.h>

#include "trilith/base/alloc.h"

static_assert(TXN_COMPOUND_LIST_MAX * (EVENT_HEAD_BYTES + SHORT_KEY_BYTES_MAX + ROW_HEADER_BYTES +
                                       CONTENT_TYPE_BYTES_MAX) <=
                  EVENT_REVISION_BYTES_MAX - TXN_EFFECT_BYTES_MAX - EVENT_PREVIOUS_BYTES_MAX,
              "the events of any transaction fit into one revision");

/* The plan of an operation. The steps of a nested transaction follow its own step. */
struct step {
    const struct txn_op *op;
    struct kv_row old;
    struct kv_value value;  /* the new value, for a write that is not a delete */
    uint32_t deleted_first; /* for a DELETE_RANGE, the index of its first row in plan.deletion */
    struct txn_result result;
};

/* The keys in [start, end). An empty end is no bound. */
struct span {
    struct bytes start;
    struct bytes end;
};

/* The plan of a transaction. */
struct plan {
    struct kv_apply *apply;
    const struct command *command;
    bool is_dry; /* true if the writes are not executed */
    uint32_t compared_ranges_count;
    uint32_t compared_rows_count;
    size_t compared_bytes;
    enum txn_branch branch; /* the branch of the outermost transaction */
    struct step *steps;     /* owned */
    uint32_t steps_count;
    size_t effect_bytes;          /* bytes that the operations write and return */
    struct kv_deletion *deletion; /* owned; NULL if no operation deletes a range */
    struct span *deleted;         /* owned; the union of these ranges so far, in key order */
    uint32_t deleted_count;
};

struct command kv_txn_op_command(const struct command *command, const struct txn_op *op)
{
    TL_ASSERT(op->type != COMMAND_TXN);
    return (struct command){
        .type = op->type,
        .format = command->format,
        .value_is_json = op->value_is_json,
        .increment = op->increment,
        .origin = command->origin,
        .value_bytes_max = command->value_bytes_max,
        .key = op->key,
        .content_type = op->content_type,
        .value = op->value,
        .ttl_s = op->ttl_s,
        .lease = op->lease,
        .caller = command->caller,
        .is_admin = command->is_admin,
        .partners = command->partners,
    };
}

/* ---- conditions ---- */

/* Returns whether the conditions have exceeded a limit. Only compound transactions have any. */
static bool has_compared_too_much(const struct plan *plan)
{
    return plan->command->is_compound && (plan->compared_ranges_count > TXN_COMPARED_RANGES_MAX ||
                                          plan->compared_rows_count > TXN_COMPARED_ROWS_MAX ||
                                          plan->compared_bytes > TXN_COMPARED_BYTES_MAX);
}

static enum tl_err compare_key(struct plan *plan, const struct txn_condition *condition,
                               struct bytes key, bool *out_holds)
{
    struct kv_row row;
    struct bytes value = bytes_make(NULL, 0);
    *out_holds = false;
    enum tl_err err = kv_row_read(plan->apply, key, &row);
    if (err != TL_OK) return err;
    const struct row_header *header = row.exists ? &row.header : NULL;
    if (txn_condition_needs_value(condition, header)) {
        plan->compared_bytes += row.header.value_bytes;
        if (has_compared_too_much(plan)) return TL_OK;
        err = kv_row_value(plan->apply, &row, &value);
        if (err != TL_OK) return err;
    }
    *out_holds = txn_condition_holds(condition, header, value);
    return TL_OK;
}

struct comparison_walk {
    struct plan *plan;
    const struct txn_condition *condition;
    bool holds;
    enum tl_err err;
};

static bool on_compared_item(void *context, struct bytes env_key, struct bytes value)
{
    struct comparison_walk *walk = context;
    const struct txn_condition *condition = walk->condition;
    struct bytes key = bytes_skip(env_key, 1);
    if (env_key.data[0] != ENV_KEY_ROW || !bytes_are_within(key, condition->key, condition->end))
        return false;
    if (value.data == NULL) return true; /* a deleted item */
    walk->plan->compared_rows_count++;
    if (has_compared_too_much(walk->plan)) return false;
    walk->err = compare_key(walk->plan, condition, key, &walk->holds);
    return walk->holds;
}

/* Compares the keys of a range, up to the first key that fails. */
static enum tl_err compare_range(struct plan *plan, const struct txn_condition *condition,
                                 bool *out_holds)
{
    struct comparison_walk walk = {
        .plan = plan,
        .condition = condition,
        .holds = txn_condition_holds(condition, NULL, bytes_make(NULL, 0)),
    };
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    plan->compared_ranges_count++;
    plan->apply->cost_bytes += KV_ROW_COST_BYTES;
    enum tl_err err =
        kv_table_walk(plan->apply->table, env_key_make(ENV_KEY_ROW, condition->key, buffer),
                      on_compared_item, &walk);
    *out_holds = walk.holds;
    return err != TL_OK ? err : walk.err;
}

/* Adds the steps of the branch that the conditions select. The steps are incomplete if the
 * conditions exceed a limit. */
static enum tl_err choose_steps(struct plan *plan, const struct txn *txn,
                                enum txn_branch *out_branch)
{
    enum tl_err err = TL_OK;
    bool holds = true;
    for (uint32_t i = 0; i < txn->conditions_count && holds; i++) {
        const struct txn_condition *condition = &txn->conditions[i];
        err = condition->is_range ? compare_range(plan, condition, &holds)
                                  : compare_key(plan, condition, condition->key, &holds);
        if (err != TL_OK || has_compared_too_much(plan)) return err;
    }

    enum txn_branch branch = *out_branch = holds ? TXN_THEN : TXN_ELSE;
    for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
        struct step *step = &plan->steps[plan->steps_count++];
        step->op = &txn->ops[branch][i];
        if (step->op->type != COMMAND_TXN) continue;
        enum txn_branch nested = TXN_THEN;
        err = choose_steps(plan, step->op->nested, &nested);
        if (err != TL_OK || has_compared_too_much(plan)) return err;
        step->result = (struct txn_result){.status = KV_TXN, .branch = nested};
    }
    return TL_OK;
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

/* Returns whether a span that ends at `end` leaves out keys below `key`. */
static bool ends_before(struct bytes end, struct bytes key)
{
    return end.count > 0 && bytes_compare(end, key) < 0;
}

/* Returns the index of the first span of plan->deleted that reaches up to the key. */
static uint32_t find_deleted(const struct plan *plan, struct bytes key)
{
    uint32_t low = 0;
    for (uint32_t high = plan->deleted_count; low < high;) {
        uint32_t middle = (low + high) / 2;
        if (ends_before(plan->deleted[middle].end, key)) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* Adds the rows of a span to the deletion. Fails the step if they do not fit. */
static enum tl_err add_deleted_rows(struct plan *plan, struct step *step, struct span span)
{
    static const uint8_t kind = ENV_KEY_ROW;
    const struct kv_range range = {
        .prefix = bytes_make(&kind, 1), .start = span.start, .end = span.end};
    struct bytes next;
    enum tl_err err = kv_deletion_add_range(plan->apply, plan->deletion, &range, &next);
    if (next.count > 0) step->result.status = KV_TXN_TOO_LARGE;
    return err;
}

/* Adds the rows of the step's range that no earlier step deletes, and merges the range into
 * plan->deleted. Only the gaps between earlier ranges are walked, so no key is visited twice. */
static enum tl_err add_deleted_span(struct plan *plan, struct step *step)
{
    const struct span own = {step->op->key, step->op->value};
    if (!bytes_are_within(own.start, own.start, own.end)) return TL_OK;

    struct span merged = own;
    struct bytes rest = own.start; /* the start of the next gap; empty if there is none */
    uint32_t first = find_deleted(plan, own.start), end = first;
    for (; end < plan->deleted_count && !ends_before(own.end, plan->deleted[end].start); end++) {
        const struct span *earlier = &plan->deleted[end];
        if (bytes_compare(rest, earlier->start) < 0) {
            enum tl_err err = add_deleted_rows(plan, step, (struct span){rest, earlier->start});
            if (err != TL_OK) return err;
        } else {
            merged.start = earlier->start;
        }
        rest = earlier->end;
    }

    bool has_rest = rest.count > 0 && bytes_are_within(rest, rest, own.end);
    if (!has_rest) merged.end = rest;
    memmove(&plan->deleted[first + 1], &plan->deleted[end],
            (plan->deleted_count - end) * sizeof merged);
    plan->deleted[first] = merged;
    plan->deleted_count = plan->deleted_count + 1 - (end - first);
    return has_rest ? add_deleted_rows(plan, step, (struct span){rest, own.end}) : TL_OK;
}

/* Plans a range deletion. The watch events of the deleted keys count as written bytes, which keeps
 * the size of a revision within EVENT_REVISION_BYTES_MAX. */
static enum tl_err plan_delete_range(struct plan *plan, struct step *step)
{
    if (plan->deletion == NULL) {
        plan->deletion = kv_deletion_create();
        plan->deleted = xmalloc(plan->steps_count * sizeof plan->deleted[0]);
    }

    const struct kv_deletion *deletion = plan->deletion;
    step->deleted_first = deletion->count;
    step->result.status = KV_DELETED;
    enum tl_err err = add_deleted_span(plan, step);
    step->result.deleted_count = deletion->count - step->deleted_first;
    for (uint32_t i = step->deleted_first; i < deletion->count; i++) {
        plan->effect_bytes += EVENT_HEAD_BYTES + deletion->rows[i].key.count;
    }
    return err;
}

static enum tl_err plan_write(struct kv_apply *apply, const struct command *command,
                              const struct txn_op *op, struct step *step)
{
    const struct kv_row *old = &step->old;
    struct command single = kv_txn_op_command(command, op);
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
static enum tl_err plan_step(struct plan *plan, struct step *step)
{
    struct kv_apply *apply = plan->apply;
    const struct txn_op *op = step->op;
    step->result = (struct txn_result){.status = KV_NOT_FOUND};
    if (op->type == COMMAND_DELETE_RANGE) return plan_delete_range(plan, step);
    if (op->type != COMMAND_GET) plan->effect_bytes += key_excess_bytes(op->key.count);
    enum tl_err err = kv_row_read(apply, op->key, &step->old);
    if (err != TL_OK || op->type == COMMAND_DELETE) return err;
    if (op->type == COMMAND_GET) return plan_get(apply, step, &plan->effect_bytes);
    err = plan_write(apply, plan->command, op, step);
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

/* Plans all steps. Sets result->status to KV_TXN if all operations succeed. Otherwise sets it to
 * the status of the first failed operation, and result->failed_position to the number of operations
 * before it, not counting nested transactions. */
static enum tl_err plan_steps(struct plan *plan, struct kv_result *result)
{
    uint32_t position = 0;
    for (uint32_t i = 0; i < plan->steps_count; i++) {
        struct step *step = &plan->steps[i];
        if (step->op->type == COMMAND_TXN) continue;
        enum tl_err err = plan_step(plan, step);
        if (err != TL_OK) {
            return err;
        }

        result->failed_position = position++;
        result->status = step->result.status;
        if (!step_succeeds(step)) {
            return TL_OK;
        }
        if (plan->effect_bytes > TXN_EFFECT_BYTES_MAX) {
            result->status = KV_TXN_TOO_LARGE;
            return TL_OK;
        }
    }

    TL_ASSERT(plan->effect_bytes <= TXN_EFFECT_BYTES_MAX); /* X2 */
    result->failed_position = 0;
    result->status = KV_TXN;
    return TL_OK;
}

/* ---- the writes ---- */

static enum tl_err do_step(const struct plan *plan, struct step *step)
{
    struct kv_apply *apply = plan->apply;
    const struct txn_op *op = step->op;
    if (op->type == COMMAND_TXN) return TL_OK;
    TL_ASSERT(step_succeeds(step)); /* X1 */
    if (op->type == COMMAND_DELETE_RANGE) {
        return kv_deletion_execute_part(apply, plan->deletion, step->deleted_first,
                                        (uint32_t)step->result.deleted_count);
    }

    const struct command single = kv_txn_op_command(plan->command, op);
    struct kv_result result = {.status = step->result.status};
    enum tl_err err = TL_OK;
    if (op->type == COMMAND_GET) {
        return TL_OK;
    }
    if (op->type == COMMAND_DELETE) {
        err = kv_row_delete(apply, &single, &step->old, &result);
    } else {
        err = kv_row_write(apply, &single, &step->old, &step->value, &result);
    }

    step->result.status = result.status;
    step->result.revision = result.revision;
    step->result.version = result.version;
    step->result.raw_number = result.raw_number;
    return err;
}

/* Sets the result that do_step() would set for a step of a part, except for the revision. */
static void predict_step(struct step *step)
{
    if (step->op->type == COMMAND_DELETE) {
        step->result.status = step->old.exists ? KV_DELETED : KV_NOT_FOUND;
    } else if (step->op->type != COMMAND_GET) {
        step->result.version = step->old.header.version + 1;
        step->result.raw_number = step->value.raw_number;
    }
}

static struct buf *encode_results(struct kv_apply *apply, const struct plan *plan)
{
    TL_ASSERT(apply->needs_results); /* otherwise plan_get() has read no values */
    size_t total = 0;
    for (uint32_t i = 0; i < plan->steps_count; i++)
        total += txn_result_bytes(&plan->steps[i].result);
    struct buf *results = buf_create(total);
    for (uint32_t i = 0; i < plan->steps_count; i++) {
        txn_result_encode(&plan->steps[i].result, results);
    }
    TL_ASSERT(results->count == total);
    apply->cost_bytes += total;
    return results;
}

static enum tl_err execute(struct plan *plan, struct kv_result *result)
{
    struct kv_apply *apply = plan->apply;
    if (has_compared_too_much(plan)) {
        result->status = KV_TXN_TOO_LARGE;
        result->failed_position = TXN_FAILED_IN_CONDITIONS;
        return TL_OK;
    }

    /* Nothing is written until every step has been planned, because writes cannot be undone
     * (X1). */
    enum tl_err err = plan_steps(plan, result);
    if (err != TL_OK) return err;
    if (plan->branch == TXN_ELSE) result->flags |= KV_RESULT_ELSE;

    for (uint32_t i = 0; i < plan->steps_count && result->status == KV_TXN; i++) {
        if (plan->is_dry) {
            predict_step(&plan->steps[i]);
        } else {
            err = do_step(plan, &plan->steps[i]);
        }
        if (err != TL_OK) return err;
    }

    if (result->status == KV_TXN && apply->needs_results) {
        kv_apply_set_results(apply, encode_results(apply, plan), result);
    }
    kv_apply_check(apply);
    return TL_OK;
}

static enum tl_err run(struct plan *plan, const struct txn *txn, struct kv_result *result)
{
    plan->steps = xmalloc(TL_MAX(txn_traits(txn).steps_max, 1u) * sizeof plan->steps[0]);
    enum tl_err err = choose_steps(plan, txn, &plan->branch);
    if (err == TL_OK) err = execute(plan, result);
    free(plan->deleted);
    free(plan->deletion);
    free(plan->steps);
    return err;
}

enum tl_err kv_txn_do(struct kv_apply *apply, const struct command *command,
                      struct kv_result *result)
{
    TL_ASSERT(command->type == COMMAND_TXN);
    struct txn *txn = txn_of_command(command);
    enum tl_err err = run(&(struct plan){.apply = apply, .command = command}, txn, result);
    result->revision = apply->group.revision;
    txn_destroy(txn);
    return err;
}

/* ---- the parts of a transaction across tablets ---- */

enum tl_err kv_txn_choose(struct kv_apply *apply, const struct command *command,
                          const struct txn *part, enum txn_branch *out_branch)
{
    const struct txn conditions = {.conditions_count = part->conditions_count,
                                   .conditions = part->conditions};
    *out_branch = TXN_ELSE;
    return choose_steps(&(struct plan){.apply = apply, .command = command}, &conditions,
                        out_branch);
}

enum tl_err kv_txn_run(struct kv_apply *apply, const struct command *command,
                       struct kv_branch *branch, struct kv_result *result)
{
    const struct txn ops = {.ops_count[TXN_THEN] = branch->ops_count, .ops[TXN_THEN] = branch->ops};
    struct plan plan = {.apply = apply,
                        .command = command,
                        .is_dry = branch->is_dry,
                        .effect_bytes = branch->effect_bytes};
    enum tl_err err = run(&plan, &ops, result);
    branch->effect_bytes = plan.effect_bytes;
    return err;
}
