/* replay_taint.c - see replay_taint.h.
 *
 * A skipped entry is assumed to raise the revision. Later revisions may thus be too high, but never
 * too low, so an old ETag cannot match a newer value. A condition on such a revision is unknown.
 */

#include "replay_taint.h"

#include "trilith/wire/txn.h"
#include "trilith/kv/waiters.h"

/* The way in which a command uses a row. */
enum use { USE_READ, USE_COMPARE_REVISION, USE_WRITE };

static const struct bytes none;

static bool get(struct taint *taint, struct bytes env_key, struct bytes *out_value)
{
    enum tl_err err = kv_table_get(taint->rows, env_key, out_value);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) taint->err = err;
    return err == TL_OK;
}

/* The functions visit_*() return whether a command depends on something unknown. With is_skipped
 * they also add the items that the command may write to the losses. */

static bool visit_key(struct taint *taint, struct bytes key, enum use use, bool is_skipped)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = env_key_make(ENV_KEY_ROW, key, space), row;
    struct row_header header = {};
    if (get(taint, env_key, &row) && row_decode(row, true, &header) != TL_OK) return true;
    if (is_skipped && use == USE_WRITE) {
        key_ranges_add_key(&taint->table->lost, env_key);
        taint->table->has_lost_expiry |= expiry_is_set(header.expiry);
    }
    return key_ranges_have(&taint->table->lost, env_key) ||
           (header.expiry.lease != 0 &&
            key_ranges_have(&taint->table->lost,
                            lease_key_make(header.expiry.lease, none, space))) ||
           (use == USE_COMPARE_REVISION && taint->has_skipped &&
            header.revision > taint->exact_revision);
}

static bool visit_range(struct taint *taint, struct bytes first, struct bytes end_key,
                        bool is_skipped)
{
    uint8_t spaces[2][ENV_KEY_BYTES_MAX];
    struct bytes start = env_key_make(ENV_KEY_ROW, first, spaces[0]);
    struct bytes end =
        env_key_make(end_key.count > 0 ? ENV_KEY_ROW : ENV_KEY_RECORD, end_key, spaces[1]);
    if (is_skipped) {
        key_ranges_add(&taint->table->lost, ENV_KEY_ROW, start, end);
        taint->table->has_lost_expiry |= taint->state->group.deadlines_count > 0;
    }
    return key_ranges_overlap(&taint->table->lost, start, end);
}

struct lease_walk {
    struct taint *taint;
    struct bytes prefix;
};

static bool skip_lease_key(void *context, struct bytes env_key, struct bytes value)
{
    struct lease_walk *walk = context;
    if (!bytes_have_prefix(env_key, walk->prefix)) return false;
    if (value.data != NULL && env_key.count > LEASE_KEY_BYTES) {
        (void)visit_key(walk->taint, bytes_skip(env_key, LEASE_KEY_BYTES), USE_WRITE, true);
    }
    return true;
}

static bool visit_lease(struct taint *taint, uint64_t id, bool is_skipped_write)
{
    if (id == 0) return false;
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct lease_walk walk = {taint, lease_key_make(id, none, space)};
    if (is_skipped_write) {
        key_ranges_add_key(&taint->table->lost, walk.prefix);
        enum tl_err err = kv_table_walk(taint->rows, walk.prefix, skip_lease_key, &walk);
        if (err != TL_OK) taint->err = err;
    }
    return key_ranges_have(&taint->table->lost, walk.prefix);
}

static bool skip_due(void *context, struct bytes env_key, struct bytes value)
{
    struct taint *taint = context;
    struct deadline deadline;
    if (!deadline_key_parse(env_key, &deadline)) return false;
    if (deadline.time_us > taint->state->group.lease_time_us) return false;
    if (value.data == NULL) return true;
    (void)(deadline.lease != 0 ? visit_lease(taint, deadline.lease, true)
                               : visit_key(taint, deadline.key, USE_WRITE, true));
    return true;
}

static void skip_tick(struct taint *taint)
{
    uint8_t start[1 + sizeof(uint64_t)] = {ENV_KEY_DEADLINE};
    put_u64_be(start + 1, taint->skipped_due_us);
    enum tl_err err = kv_table_walk(taint->rows, bytes_make(start, sizeof start), skip_due, taint);
    if (err != TL_OK) taint->err = err;
    taint->skipped_due_us = taint->state->group.lease_time_us;
}

struct comparison_walk {
    struct taint *taint;
    const struct txn_condition *condition;
    enum use use;
    uint32_t rows_count;
    bool is_unknown;
};

static bool visit_compared_row(void *context, struct bytes env_key, struct bytes value)
{
    struct comparison_walk *walk = context;
    struct bytes key = bytes_skip(env_key, 1);
    if (env_key.data[0] != ENV_KEY_ROW ||
        !bytes_are_within(key, walk->condition->key, walk->condition->end)) {
        return false;
    }
    if (value.data == NULL) return true;
    walk->is_unknown = visit_key(walk->taint, key, walk->use, false);
    return !walk->is_unknown && ++walk->rows_count <= TXN_COMPARED_ROWS_MAX;
}

/* A condition on a range is unknown if a key of the range is lost, or if the condition is unknown
 * for one of its rows. */
static bool visit_condition(struct taint *taint, const struct txn_condition *condition)
{
    bool is_revision =
        condition->type == TXN_IF_REVISION || condition->type == TXN_IF_CREATE_REVISION;
    enum use use = is_revision ? USE_COMPARE_REVISION : USE_READ;
    if (!condition->is_range) return visit_key(taint, condition->key, use, false);
    if (visit_range(taint, condition->key, condition->end, false)) return true;
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct comparison_walk walk = {.taint = taint, .condition = condition, .use = use};
    enum tl_err err = kv_table_walk(taint->rows, env_key_make(ENV_KEY_ROW, condition->key, space),
                                    visit_compared_row, &walk);
    if (err != TL_OK) taint->err = err;
    return walk.is_unknown;
}

/* The recursion is limited by TXN_DEPTH_MAX, which txn_decode() checks. */
static bool visit_txn(struct taint *taint, const struct txn *txn, bool is_skipped)
{
    bool is_unknown = false;
    for (uint32_t i = 0; i < txn->conditions_count && !is_unknown; i++)
        is_unknown = visit_condition(taint, &txn->conditions[i]);

    /* Both branches count, because it may be unknown which of them was executed. */
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            is_unknown |= visit_lease(taint, op->lease, false);
            if (op->type == COMMAND_TXN) {
                is_unknown |= visit_txn(taint, op->nested, is_skipped);
            } else if (op->type == COMMAND_DELETE_RANGE) {
                is_unknown |= visit_range(taint, op->key, op->value, is_skipped);
            } else {
                enum use use = op->type == COMMAND_GET ? USE_READ : USE_WRITE;
                is_unknown |= visit_key(taint, op->key, use, is_skipped);
            }
        }
    }
    return is_unknown;
}

static bool visit_command_txn(struct taint *taint, const struct command *command, bool is_skipped)
{
    struct txn *txn = txn_of_command(command);
    bool is_unknown = visit_txn(taint, txn, is_skipped);
    txn_destroy(txn);
    return is_unknown;
}

static bool visit_renewed(struct taint *taint, const struct command *command, bool is_skipped)
{
    bool is_unknown = false;
    for (uint32_t i = 0; i < renew_count(command); i++)
        is_unknown |= visit_lease(taint, renew_lease(command, i), is_skipped);
    return is_unknown;
}

/* A command of a lock depends on the lock's key, on its queue, and on the leases of the entries. */
static bool visit_lock(struct taint *taint, const struct command *command, bool is_skipped)
{
    struct waiters names;
    waiters_init(&names, command->key, (command->lock_flags & LOCK_HAS_SHARDS) != 0);
    bool is_unknown = visit_key(taint, command->key, USE_WRITE, is_skipped);
    if (names.prefix_bytes > 0)
        is_unknown |= visit_range(taint, waiters_prefix(&names), waiters_end(&names), is_skipped);
    return is_unknown || taint->table->has_lost_expiry ||
           (command->condition == CONDITION_REVISION &&
            visit_key(taint, command->key, USE_COMPARE_REVISION, false));
}

/* ---- transactions across tablets ---- */

/* A PREPARE reads its rows only to refuse keys that are due to expire. If that outcome is unknown,
 * so are the locks, and with them the outcome of every later command for any key of the part. */
static bool visit_prepare(struct taint *taint, const struct command *command, bool is_skipped)
{
    struct txn *part = txn_of_command(command);
    bool is_unknown = taint->table->has_lost_expiry && visit_txn(taint, part, false);
    for (uint32_t i = 0; i < part->conditions_count && is_skipped; i++)
        (void)visit_key(taint, part->conditions[i].key, USE_WRITE, true);
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT && is_skipped; branch++) {
        for (uint32_t i = 0; i < part->ops_count[branch]; i++)
            (void)visit_key(taint, part->ops[branch][i].key, USE_WRITE, true);
    }
    txn_destroy(part);
    return is_unknown;
}

static bool visit_decide(struct taint *taint, const struct command *command, bool is_skipped)
{
    const struct attempt_step step = attempt_step_of(command);
    uint8_t space[ATTEMPT_KEY_BYTES];
    if (is_skipped && (step.verdicts[TXN_THEN].writers | step.verdicts[TXN_ELSE].writers) != 0)
        key_ranges_add_key(&taint->table->lost, attempt_key_make(ENV_KEY_COMMIT, step.id, space));
    return visit_command_txn(taint, command, is_skipped) || step.id.start_us < taint->fence_max_us;
}

/* A FINISH depends on the rows that the chosen branch of its intent writes. */
static bool visit_finish(struct taint *taint, const struct command *command, bool is_skipped)
{
    const struct attempt_step step = attempt_step_of(command);
    uint8_t space[ATTEMPT_KEY_BYTES];
    struct bytes env_key = attempt_key_make(ENV_KEY_INTENT, step.id, space), value;
    struct attempt_item intent;
    if (step.outcome == ATTEMPT_ABORTED || !get(taint, env_key, &value) ||
        attempt_item_decode(env_key, value, &intent) != TL_OK) {
        return false;
    }

    struct txn *part = txn_of_command(&(struct command){.type = COMMAND_TXN, .value = intent.part});
    bool is_unknown = false;
    for (uint32_t i = 0; i < part->ops_count[step.outcome]; i++) {
        const struct txn_op *op = &part->ops[step.outcome][i];
        if (op->type != COMMAND_GET) is_unknown |= visit_key(taint, op->key, USE_WRITE, is_skipped);
        taint->table->has_lost_expiry |= is_skipped && op->ttl_s != 0;
    }
    txn_destroy(part);
    return is_unknown;
}

/* A RESOLVE raises the fence only if the commit record does not exist. */
static bool visit_resolve(struct taint *taint, const struct command *command, bool is_skipped)
{
    const struct attempt_id id = attempt_step_of(command).id;
    uint8_t space[ATTEMPT_KEY_BYTES];
    if (is_skipped) taint->fence_max_us = TL_MAX(taint->fence_max_us, id.start_us + 1);
    return key_ranges_have(&taint->table->lost, attempt_key_make(ENV_KEY_COMMIT, id, space));
}

/* ---- all commands ---- */

static bool visit_command(struct taint *taint, const struct command *command,
                          const struct buf *entry, bool is_skipped)
{
    switch (command->type) {
    case COMMAND_TXN:
        return visit_command_txn(taint, command, is_skipped);
    case COMMAND_DELETE_RANGE:
        return visit_range(taint, command->key, command->value, is_skipped);
    case COMMAND_GRANT:
        if (command->lease != 0) return visit_lease(taint, command->lease, is_skipped);
        return visit_lease(
            taint, lease_id_make((uint32_t)command->tag_tablet, entry_hash(entry).low), is_skipped);
    case COMMAND_RENEW:
        return visit_renewed(taint, command, is_skipped);
    case COMMAND_REVOKE:
        return visit_lease(taint, command->lease, is_skipped) || taint->table->has_lost_expiry;
    case COMMAND_TICK:
        if (is_skipped) skip_tick(taint);
        return taint->table->has_lost_expiry;
    case COMMAND_LOCK:
    case COMMAND_UNLOCK:
        return visit_lock(taint, command, is_skipped);
    case COMMAND_PREPARE:
        return visit_prepare(taint, command, is_skipped);
    case COMMAND_DECIDE:
        return visit_decide(taint, command, is_skipped);
    case COMMAND_FINISH:
        return visit_finish(taint, command, is_skipped);
    case COMMAND_RESOLVE:
        return visit_resolve(taint, command, is_skipped);
    case COMMAND_FORGET:
    case COMMAND_HOLD:
    case COMMAND_RELEASE:
    case COMMAND_MARK:
    case COMMAND_COMPACT:
    case COMMAND_READ_ONLY:
    case COMMAND_RULE: /* taint_apply() counts all versions as lost */
    case COMMAND_SWEEP:
    case COMMAND_PURGE:
        return false;
    default:
        if (command_row(command->type)->class == CMD_CLASS_KEY) break;
        /* Any other command, such as those of a restore, may depend on all keys. */
        (void)visit_range(taint, none, none, is_skipped);
        return true;
    }

    /* The remaining commands write a single key. */
    bool is_unknown = visit_key(taint, command->key, USE_WRITE, is_skipped);
    return is_unknown || visit_lease(taint, command->lease, false) ||
           (command->condition == CONDITION_REVISION &&
            visit_key(taint, command->key, USE_COMPARE_REVISION, false));
}

/* Returns whether lost records make it unknown if the command was executed. It may be the retry of
 * a lost or evicted record, or may have been refused at the limit of records. */
static bool is_execution_unknown(struct taint *taint, const struct command *command,
                                 uint64_t time_us)
{
    if (!command->has_idempotency_key) return false;
    uint8_t key[1 + HASH_BYTES] = {ENV_KEY_RECORD};
    hash_put(key + 1, command->idempotency_key);
    if (key_ranges_have(&taint->table->lost, bytes_make(key, sizeof key))) return true;
    if (taint->table->lost_records_count == 0) return false;
    const struct group_state *group = &taint->state->group;
    struct bytes value;
    struct record record;
    bool exists =
        get(taint, bytes_make(key, sizeof key), &value) && record_decode(value, &record) == TL_OK;
    if (exists && time_us <= record.time_us + records_keep_min_us(group)) return false;
    uint64_t count_max = records_max_of(command);
    bool is_old_retry = exists && command->sequence <= record.sequence;
    return is_old_retry || group_state_records_count(group) + taint->table->lost_records_count >=
                               records_plain_max(count_max);
}

/* Applies an entry. If records are lost, the order of eviction is unknown, so none is evicted. */
static enum tl_err apply(struct taint *taint, const struct buf *entry)
{
    struct group_state *group = &taint->state->group;
    if (taint->table->lost_records_count == 0) {
        return kv_state_apply(taint->state, taint->rows, entry, NULL);
    }
    uint64_t restored_us = group->records_restored_us;
    group->records_restored_us = entry_time_us(entry);
    enum tl_err err = kv_state_apply(taint->state, taint->rows, entry, NULL);
    group->records_restored_us = restored_us;
    return err;
}

/* Returns a new entry that changes no row, in place of a command. For a FINISH it is one that
 * aborts, and so ends the locks. Otherwise it is a request whose condition fails. That leaves an
 * idempotency record, so that a retry is not executed, and the next request of a session is. */
static struct buf *encode_substitute(const struct command *command)
{
    if (command->type == COMMAND_FINISH) {
        const struct attempt_step step = {.id = attempt_step_of(command).id,
                                          .outcome = ATTEMPT_ABORTED};
        struct buf *value = attempt_step_encode(COMMAND_FINISH, &step);
        struct buf *entry =
            command_encode(&(struct command){.type = COMMAND_FINISH, .value = buf_bytes(value)});
        buf_release(value);
        return entry;
    }

    /* No row has this revision, so the condition fails whatever the key is. */
    return command_encode(&(struct command){
        .type = COMMAND_DELETE,
        .format = command->format,
        .clock_us = command->clock_us,
        .key = bytes_of("-"),
        .condition = CONDITION_REVISION,
        .condition_revision = INT64_MAX,
        .has_idempotency_key = command->has_idempotency_key,
        .idempotency_key = command->idempotency_key,
        .sequence = command->sequence,
        .nonce = command->nonce,
        .records_max = command->records_max,
    });
}

static enum tl_err apply_substitute(struct taint *taint, const struct command *command,
                                    const struct buf *entry)
{
    struct buf *substitute = encode_substitute(command);
    struct entry_header header = {
        .index = entry_index(entry), .term = entry_term(entry), .time_us = entry_time_us(entry)};
    struct group_state *group = &taint->state->group;
    entry_seal(substitute, group->chain_hash, &header);
    enum tl_err err = apply(taint, substitute);
    buf_release(substitute);
    group->chain_hash = entry_hash(entry);
    if (!taint->has_skipped) taint->exact_revision = group->revision;
    taint->has_skipped = true;
    group->revision++;
    return err;
}

enum tl_err taint_apply(struct taint *taint, const struct buf *entry)
{
    struct command command;
    if (taint->table->lost.count == 0 || entry_type_of(entry) != ENTRY_COMMAND ||
        command_decode(entry_payload(entry), &command) != TL_OK) {
        return kv_state_apply(taint->state, taint->rows, entry, NULL);
    }

    struct group_state *group = &taint->state->group;
    group->lease_time_us = TL_MAX(group->lease_time_us, command.stamp_us);
    /* A skipped write leaves no version, and a sweep takes a lost row for a deleted one. */
    if (!hash_equal(group->versions_digest, (struct hash128){0, 0}))
        key_ranges_add(&taint->table->lost, ENV_KEY_VERSIONS, none, none);
    bool may_be_unexecuted = is_execution_unknown(taint, &command, entry_time_us(entry));
    bool is_unknown = may_be_unexecuted || visit_command(taint, &command, entry, false);
    if (is_unknown) {
        (void)visit_command(taint, &command, entry, true);
        taint->table->has_lost_expiry |= command.is_timed && command.type != COMMAND_FINISH;
    }
    if (taint->err != TL_OK) return taint->err;

    /* The value of a plain put is certain, although its version is not. The key stays in the
     * losses, but the value is kept for the case that no other backup has it. */
    bool is_plain_put = command.type == COMMAND_PUT && command.condition == CONDITION_NONE &&
                        command.lease == 0 && !may_be_unexecuted;
    /* An intent is stored in any case, because all its keys are in the losses now. */
    bool is_applied = !is_unknown || is_plain_put || command.type == COMMAND_PREPARE;
    return is_applied ? apply(taint, entry) : apply_substitute(taint, &command, entry);
}
