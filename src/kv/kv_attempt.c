/* kv_attempt.c - a tablet's part in transactions across tablets, and in checkpoints.
 *
 *   participant   PREPARE stores an intent, which locks the part's keys, and returns the votes.
 *                 FINISH executes a branch of the part, or nothing, and deletes the intent.
 *   home          DECIDE executes the home's part, and writes the commit record.
 *                 RESOLVE returns the commit record, or else raises the fence.
 *                 FORGET deletes commit records.
 *   checkpoint    HOLD keeps the tablet from beginning changes, until RELEASE.
 *
 * Intents and commit records are items of the table. struct kv_attempts indexes them in memory.
 *
 * Invariants:
 *   A1  the rows of an intent's keys do not change, except for their expiry, and no other intent
 *       has a conflicting lock; so FINISH gets the results that PREPARE has planned
 *   A2  an attempt that RESOLVE has reported as aborted can no longer write a commit record
 *   A3  the revision of a held tablet changes only by FINISH
 */

#include "kv_internal.h"

#include <search.h>
#include <stdlib.h>

#include "trilith/base/alloc.h"
#include "trilith/kv/kv_effect.h"

/* ---- the index in memory ---- */

static int compare_attempts(const void *a, const void *b)
{
    const struct attempt_item *left = a, *right = b;
    if (left->kind != right->kind) return (int)left->kind - (int)right->kind;
    return attempt_id_compare(left->id, right->id);
}

static struct kv_attempt *find_attempt(const struct kv_attempts *attempts, enum env_key_kind kind,
                                       struct attempt_id id)
{
    const struct attempt_item wanted = {.kind = kind, .id = id};
    struct kv_attempt **found = tfind(&wanted, &attempts->tree, compare_attempts);
    return found != NULL ? *found : NULL;
}

/* Returns the transaction that an intent's part would be as a command of its own. */
static struct command command_of_intent(const struct attempt_item *intent)
{
    return (struct command){.type = COMMAND_TXN,
                            .format = intent->format,
                            .origin = intent->origin,
                            .value_bytes_max = intent->value_bytes_max,
                            .value = intent->part};
}

TL_LIST_DEFINE(kv_attempts, kv_attempt);

static void index_item(struct kv_attempts *attempts, const struct attempt_item *item)
{
    struct kv_attempt *attempt = xmalloc(sizeof *attempt);
    *attempt = (struct kv_attempt){.item = *item};
    attempt->item.author = attempt->item.part = bytes_make(NULL, 0);
    kv_attempts_push(attempts, attempt);
    struct kv_attempt **inserted = tsearch(attempt, &attempts->tree, compare_attempts);
    TL_ASSERT(inserted != NULL && *inserted == attempt);

    if (item->kind != ENV_KEY_INTENT) return;
    const struct command part = command_of_intent(item);
    lock_set_add(&attempts->locks, &part, item->index);
    attempts->parts_bytes += item->part.count;
}

static void unindex(struct kv_attempts *attempts, struct kv_attempt *attempt)
{
    kv_attempts_remove(attempts, attempt);
    (void)tdelete(attempt, &attempts->tree, compare_attempts);
    free(attempt);
}

void kv_attempts_clear(struct kv_attempts *attempts)
{
    tdestroy(attempts->tree, free);
    lock_set_clear(&attempts->locks);
    *attempts = (struct kv_attempts){};
}

struct loading {
    struct kv_attempts *attempts;
    uint64_t counts[2]; /* the numbers of commit records and of intents */
    bool is_damaged;
};

static bool load_item(void *context, struct bytes env_key, struct bytes value)
{
    struct loading *loading = context;
    struct attempt_item item;
    if (env_key.data[0] > ENV_KEY_COMMIT) return false;
    if (value.data == NULL) return true;
    loading->is_damaged = attempt_item_decode(env_key, value, &item) != TL_OK ||
                          find_attempt(loading->attempts, item.kind, item.id) != NULL;
    if (loading->is_damaged) return false;
    index_item(loading->attempts, &item);
    loading->counts[item.kind == ENV_KEY_INTENT]++;
    return true;
}

enum tl_err kv_attempts_load(struct kv_state *state, struct kv_table *table)
{
    static const uint8_t kind = ENV_KEY_INTENT;
    static_assert(ENV_KEY_COMMIT == ENV_KEY_INTENT + 1, "one walk finds both kinds");

    struct loading loading = {.attempts = &state->attempts};
    enum tl_err err = kv_table_walk(table, bytes_make(&kind, 1), load_item, &loading);
    if (err == TL_OK && (loading.is_damaged || loading.counts[true] != state->group.intents_count ||
                         loading.counts[false] != state->group.commits_count)) {
        state->fault_reason = "an intent or a commit record is missing, or failed its check";
        err = TL_ERR_CORRUPT;
    }

    if (err != TL_OK) kv_attempts_clear(&state->attempts);
    state->attempts.is_loaded = err == TL_OK;
    return err;
}

/* ---- the items ---- */

static uint64_t *count_of(struct kv_apply *apply, const struct attempt_item *item)
{
    return item->kind == ENV_KEY_INTENT ? &apply->group.intents_count : &apply->group.commits_count;
}

static void store_item(struct kv_apply *apply, const struct attempt_item *item)
{
    uint8_t space[ATTEMPT_KEY_BYTES];
    struct bytes env_key = attempt_key_make(item->kind, item->id, space);
    size_t bytes = attempt_item_bytes(item);
    uint8_t *value = kv_table_put(apply->table, apply->index, env_key, bytes, 0);
    attempt_item_encode(item, value);
    digest_add(&apply->group.records_digest, record_element(env_key, bytes_make(value, bytes)));
    ++*count_of(apply, item);
    apply->cost_bytes += bytes;
    index_item(apply->attempts, item);
}

static void delete_item(struct kv_apply *apply, struct kv_attempt *attempt, struct bytes value)
{
    uint8_t space[ATTEMPT_KEY_BYTES];
    struct bytes env_key = attempt_key_make(attempt->item.kind, attempt->item.id, space);
    digest_remove(&apply->group.records_digest, record_element(env_key, value));
    kv_table_delete(apply->table, apply->index, env_key);
    --*count_of(apply, &attempt->item);
    apply->cost_bytes += value.count;
    unindex(apply->attempts, attempt);
}

/* ---- locks and holds ---- */

bool kv_is_blocked(const struct group_state *group, const struct kv_attempts *attempts,
                   const struct command *command)
{
    if (group->hold_id != 0 && !command_has_flag(command->type, CMD_PASSES_HOLD))
        return true; /* A3 */
    if (group->intents_count == 0) return false;
    return command->type == COMMAND_LOAD || lock_set_conflicts(&attempts->locks, command); /* A1 */
}

bool kv_state_may_change(const struct kv_state *state, struct bytes key, raft_index index)
{
    if (state->group.intents_count == 0) return false;
    if (!state->attempts.is_loaded) return true;
    if (key.count > 0) {
        raft_index writer = lock_set_writer(&state->attempts.locks, key);
        return writer != 0 && writer <= index;
    }
    const struct kv_attempt *attempt = state->attempts.first;
    while (attempt != NULL && (attempt->item.kind != ENV_KEY_INTENT || attempt->item.index > index))
        attempt = attempt->next;
    return attempt != NULL;
}

/* ---- a participant ---- */

/* Sets *is_due if the key exists, and is due to expire. */
static enum tl_err check_due(struct kv_apply *apply, struct bytes key, bool *is_due)
{
    struct kv_row row;
    enum tl_err err = kv_row_read(apply, key, &row);
    if (err != TL_OK || !expiry_is_set(row.header.expiry)) return err;
    struct kv_lease lease = {.lease.deadline_us = row.header.expiry.deadline_us};
    if (row.header.expiry.lease != 0) err = kv_lease_read(apply, row.header.expiry.lease, &lease);
    *is_due |= lease.lease.deadline_us <= apply->group.lease_time_us;
    return err;
}

/* Finds whether a key of the part is due to expire. A tick skips locked keys, so overlapping
 * readers could otherwise keep such a key alive. */
static enum tl_err find_due_key(struct kv_apply *apply, const struct txn *part, bool *out_is_due)
{
    enum tl_err err = TL_OK;
    *out_is_due = false;
    if (apply->group.deadlines_count == 0) return TL_OK;
    for (uint32_t i = 0; i < part->conditions_count && err == TL_OK; i++) {
        err = check_due(apply, part->conditions[i].key, out_is_due);
    }
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < part->ops_count[branch] && err == TL_OK; i++)
            err = check_due(apply, part->ops[branch][i].key, out_is_due);
    }
    return err;
}

/* Plans each branch that the part's conditions allow, and puts the votes into the result. */
static enum tl_err vote(struct kv_apply *apply, const struct command *command,
                        const struct txn *part, struct kv_result *result)
{
    struct vote votes[TXN_BRANCHES_COUNT] = {{.status = KV_TXN}, {.status = KV_TXN}};
    struct buf *results[TXN_BRANCHES_COUNT] = {NULL, NULL};
    enum txn_branch first;
    enum tl_err err = kv_txn_choose(apply, command, part, &first);

    /* Even if the conditions hold here, they may fail in another tablet. So `else` always needs a
     * vote. */
    for (enum txn_branch branch = first; branch <= TXN_ELSE && err == TL_OK; branch++) {
        struct kv_branch run = {
            .ops = part->ops[branch], .ops_count = part->ops_count[branch], .is_dry = true};
        struct kv_result planned = {.status = KV_TXN};
        err = kv_txn_run(apply, command, &run, &planned);
        /* The next run replaces the entry's results, so the vote needs a reference of its own. */
        if (planned.results_buf != NULL) results[branch] = buf_acquire(planned.results_buf);
        votes[branch] = (struct vote){.status = planned.status,
                                      .position = (uint32_t)planned.failed_position,
                                      .effect_bytes = (uint32_t)run.effect_bytes,
                                      .results = planned.results};
    }

    if (err == TL_OK) {
        result->flags = first == TXN_ELSE ? KV_RESULT_ELSE : 0;
        kv_apply_set_results(apply, votes_encode(votes), result);
    }

    buf_release(results[TXN_THEN]);
    buf_release(results[TXN_ELSE]);
    return err;
}

static enum tl_err prepare(struct kv_apply *apply, const struct command *command,
                           struct kv_result *result)
{
    const struct attempt_step step = attempt_step_of(command);
    result->status = KV_TOO_MANY_ATTEMPTS;
    if (apply->group.intents_count >= KV_INTENTS_MAX ||
        apply->attempts->parts_bytes + step.part.count > KV_INTENTS_BYTES_MAX) {
        return TL_OK;
    }

    result->status = KV_LOCKED;
    if (find_attempt(apply->attempts, ENV_KEY_INTENT, step.id) != NULL) return TL_OK;

    /* Voting changes no state, so a replica on which no request waits skips it. */
    struct txn *part = txn_of_command(command);
    bool is_due;
    enum tl_err err = find_due_key(apply, part, &is_due);
    if (err == TL_OK && !is_due && apply->needs_results) err = vote(apply, command, part, result);
    txn_destroy(part);
    if (err != TL_OK || is_due) return err;

    result->status = KV_PREPARED;
    store_item(apply, &(struct attempt_item){.kind = ENV_KEY_INTENT,
                                             .id = step.id,
                                             .home = step.home,
                                             .index = apply->index,
                                             .origin = command->origin,
                                             .value_bytes_max = command->value_bytes_max,
                                             .format = command->format,
                                             .author = command->author,
                                             .part = step.part});

    /* The rows are locked, so their sizes are known. */
    const struct kv_outlook outlook = {.rules = &apply->versions->rules, .table = apply->table};
    apply->attempts->last->effect_bytes = step.part.count + kv_effect_bytes(&outlook, command);
    apply->attempts->effect_bytes += apply->attempts->last->effect_bytes;
    return TL_OK;
}

static enum tl_err finish(struct kv_apply *apply, const struct command *command,
                          struct kv_result *result)
{
    const struct attempt_step step = attempt_step_of(command);
    struct kv_attempt *attempt = find_attempt(apply->attempts, ENV_KEY_INTENT, step.id);
    result->status = attempt != NULL ? KV_DELETED : KV_NOT_FOUND;
    if (attempt == NULL) return TL_OK;

    uint8_t space[ATTEMPT_KEY_BYTES];
    struct bytes env_key = attempt_key_make(ENV_KEY_INTENT, step.id, space), value;
    struct attempt_item intent;
    enum tl_err err = kv_table_get(apply->table, env_key, &value);
    if (err == TL_ERR_NOT_FOUND ||
        (err == TL_OK && attempt_item_decode(env_key, value, &intent) != TL_OK)) {
        return kv_apply_corrupt(apply, "an intent is missing, or failed its check");
    }
    if (err != TL_OK) return err;

    const struct command own = command_of_intent(&intent);
    if (step.outcome != ATTEMPT_ABORTED) {
        struct txn *part = txn_of_command(&own);
        struct kv_branch run = {.ops = part->ops[step.outcome],
                                .ops_count = part->ops_count[step.outcome]};
        struct kv_result executed = {.status = KV_TXN}; /* the votes had the results (A1) */
        apply->needs_results = false;
        apply->author = intent.author;
        apply->attempt_us = step.id.start_us;
        err = kv_txn_run(apply, &own, &run, &executed);
        txn_destroy(part);
        if (err != TL_OK) return err;
    }

    lock_set_remove(&apply->attempts->locks, &own);
    apply->attempts->parts_bytes -= intent.part.count;
    apply->attempts->effect_bytes -= attempt->effect_bytes;
    delete_item(apply, attempt, value);
    apply->tick_deadline_us = apply->first_deadline_us; /* a tick may have skipped these keys */
    return TL_OK;
}

/* ---- the home ---- */

/* Sets the results that the idempotency record gets: those of the participants, then the home's. */
static void set_recorded_results(struct kv_apply *apply, const struct verdict *verdict,
                                 struct bytes own)
{
    size_t bytes = verdict->results.count + own.count;
    bool fits = verdict->has_results && bytes <= RECORD_RESULTS_BYTES_MAX;
    apply->recorded_results = buf_create(fits ? bytes : 0);
    if (!fits) return;
    write_bytes(apply->recorded_results, verdict->results);
    write_bytes(apply->recorded_results, own);
}

/* Executes the home's operations of a branch, unless an operation fails in any tablet. */
static enum tl_err run_branch(struct kv_apply *apply, const struct command *command,
                              struct kv_branch run, const struct verdict *verdict,
                              struct kv_result *result)
{
    run.is_dry = verdict->status != KV_TXN;
    run.effect_bytes = run.is_dry ? 0 : verdict->effect_bytes;
    enum tl_err err = kv_txn_run(apply, command, &run, result);
    if (err != TL_OK) return err;

    /* Report the failure that comes first in the client's transaction. For that, the position
     * within the home's part is converted to a position within the whole branch. */
    if (result->status != KV_TXN) {
        result->failed_position =
            verdict_position(verdict, run.ops_count, (uint32_t)result->failed_position);
    }
    if (run.is_dry && (result->status == KV_TXN || verdict->position < result->failed_position)) {
        result->status = verdict->status;
        result->failed_position = verdict->position;
        result->results = bytes_make(NULL, 0);
        result->results_buf = NULL;
    }

    if (result->status == KV_TXN && command->has_idempotency_key)
        set_recorded_results(apply, verdict, result->results);
    return TL_OK;
}

/* A commit record is needed only if a participant writes. For the others, commit and abort are the
 * same. */
static enum tl_err decide(struct kv_apply *apply, const struct command *command,
                          struct kv_result *result)
{
    const struct attempt_step step = attempt_step_of(command);
    if (step.id.start_us < apply->group.fence_us || /* A2 */
        find_attempt(apply->attempts, ENV_KEY_COMMIT, step.id) != NULL) {
        result->status = KV_FENCED;
        result->fence_us = apply->group.fence_us;
        return TL_OK;
    }

    result->status = KV_TOO_MANY_ATTEMPTS;
    if (apply->group.commits_count >= KV_COMMITS_MAX) return TL_OK;

    struct txn *part = txn_of_command(command);
    apply->attempt_us = step.id.start_us;
    enum txn_branch branch = TXN_ELSE;
    enum tl_err err = step.conditions_hold ? kv_txn_choose(apply, command, part, &branch) : TL_OK;
    const struct verdict *verdict = &step.verdicts[branch];
    const struct kv_branch run = {.ops = part->ops[branch], .ops_count = part->ops_count[branch]};
    if (err == TL_OK) err = run_branch(apply, command, run, verdict, result);
    txn_destroy(part);
    if (branch == TXN_ELSE) result->flags |= KV_RESULT_ELSE;

    if (err != TL_OK || result->status != KV_TXN || verdict->writers == 0) return err;
    result->flags |= KV_RESULT_COMMITTED;
    store_item(apply, &(struct attempt_item){.kind = ENV_KEY_COMMIT,
                                             .id = step.id,
                                             .branch = branch,
                                             .writers = verdict->writers});
    return TL_OK;
}

static void resolve(struct kv_apply *apply, const struct command *command, struct kv_result *result)
{
    const struct attempt_step step = attempt_step_of(command);
    const struct kv_attempt *record = find_attempt(apply->attempts, ENV_KEY_COMMIT, step.id);
    if (record != NULL) {
        result->status = KV_TXN;
        result->flags =
            KV_RESULT_COMMITTED | (record->item.branch == TXN_ELSE ? KV_RESULT_ELSE : 0);
        return;
    }
    apply->group.fence_us = TL_MAX(apply->group.fence_us, step.id.start_us + 1); /* A2 */
    result->status = KV_FENCED;
    result->fence_us = apply->group.fence_us;
}

static void forget(struct kv_apply *apply, const struct command *command, struct kv_result *result)
{
    result->status = KV_DELETED;
    for (size_t at = 0; at < command->value.count; at += ATTEMPT_ID_BYTES) {
        struct kv_attempt *record =
            find_attempt(apply->attempts, ENV_KEY_COMMIT, attempt_id_get(command->value.data + at));
        if (record == NULL) continue;
        uint8_t value[ATTEMPT_ITEM_HEAD_BYTES];
        attempt_item_encode(&record->item, value);
        delete_item(apply, record, bytes_make(value, sizeof value));
        result->deleted_count++;
    }
}

/* ---- the commands ---- */

enum tl_err kv_attempt_do(struct kv_apply *apply, const struct command *command,
                          struct kv_result *result)
{
    struct group_state *group = &apply->group;
    switch (command->type) {
    case COMMAND_PREPARE:
        return prepare(apply, command, result);
    case COMMAND_DECIDE:
        return decide(apply, command, result);
    case COMMAND_FINISH:
        return finish(apply, command, result);
    case COMMAND_RESOLVE:
        resolve(apply, command, result);
        return TL_OK;
    case COMMAND_FORGET:
        forget(apply, command, result);
        return TL_OK;
    case COMMAND_HOLD:
        group->hold_id = command->checkpoint_id;
        result->status = KV_CREATED;
        result->intents_count = group->intents_count;
        return TL_OK;
    default:
        TL_ASSERT(command->type == COMMAND_RELEASE);
        result->status = group->hold_id == command->checkpoint_id ? KV_DELETED : KV_NOT_FOUND;
        result->intents_count = group->intents_count;
        if (result->status == KV_DELETED) group->hold_id = 0;
        return TL_OK;
    }
}
