/* kv_state.c - the replicated state machine: applies one log entry to the rows and the state.
 *
 * A command with an idempotency key is applied in this order: find its record, evict old records if
 * it needs a new one, execute the request, write the record. A request that is served from its
 * record, or is refused because of its sequence, the limit of records or a read-only group, is not
 * executed.
 *
 * The new state is built in struct kv_apply and replaces the old one when the entry has succeeded.
 * After an error its rows stay in the table unpublished, because the table is not used again.
 *
 * Invariants:
 *   K1  the records' queue is records_first ... records_next - 1, and does not end with a hole
 *   K2  an entry raises the revision by one or leaves it, whatever the number of its writes; only
 *       the seal of a restore raises it by more
 *   K3  an entry evicts at most RECORD_EVICT_MAX records
 *   K4  every request has an outcome that a result can carry
 */

#include "kv_internal.h"

#include "trilith/base/crash_point.h"

enum tl_err kv_apply_corrupt(struct kv_apply *apply, const char *reason)
{
    TL_ASSERT(reason != NULL);
    apply->fault_reason = reason;
    return TL_ERR_CORRUPT;
}

static enum tl_err refuse_entry(struct kv_apply *apply, const char *reason)
{
    apply->is_entry_invalid = true;
    return kv_apply_corrupt(apply, reason);
}

void kv_apply_set_results(struct kv_apply *apply, struct buf *results, struct kv_result *result)
{
    buf_release(*apply->results);
    *apply->results = result->results_buf = results;
    result->results = buf_bytes(results);
}

void kv_apply_check(const struct kv_apply *apply)
{
    const struct group_state *group = &apply->group;
    TL_ASSERT(group->index == apply->index);
    TL_ASSERT(group_state_records_are_valid(group));   /* K1 */
    TL_ASSERT(apply->revision - group->revision <= 1); /* K2 */
}

static void kv_state_check(const struct kv_state *state)
{
    TL_ASSERT(group_state_records_are_valid(&state->group)); /* K1 */
}

void kv_state_init(struct kv_state *state, const struct group_state *from)
{
    *state = (struct kv_state){
        .group = *from,
        .attempts.is_loaded = from->intents_count + from->commits_count == 0,
        .versions.is_loaded = hash_equal(from->versions_digest, (struct hash128){0, 0}),
    };
    kv_state_check(state);
}

void kv_state_deinit(struct kv_state *state)
{
    buf_release(TL_TAKE(&state->results));
    buf_release(TL_TAKE(&state->changed_keys));
    kv_attempts_clear(&state->attempts);
    buf_release(state->versions.row);
    state->versions = (struct kv_versions){};
}

struct buf *kv_state_take_changed_keys(struct kv_state *state)
{
    struct buf *keys = state->changed_keys;
    state->changed_keys = buf_create(KV_CHANGED_KEYS_BYTES_MAX);
    return keys;
}

enum tl_err kv_state_load(struct kv_state *state, struct kv_table *table)
{
    enum tl_err err = state->attempts.is_loaded ? TL_OK : kv_attempts_load(state, table);
    return err != TL_OK || state->versions.is_loaded ? err : kv_rules_load(state, table);
}

/* ---- one request ---- */

static bool condition_holds(const struct command *command, const struct kv_row *old)
{
    switch (command->condition) {
    case CONDITION_NONE:
        return true;
    case CONDITION_REVISION:
        return old->exists && old->header.revision == command->condition_revision;
    case CONDITION_EXISTS:
        return old->exists;
    case CONDITION_ABSENT:
        break;
    }
    TL_ASSERT(command->condition == CONDITION_ABSENT);
    return !old->exists;
}

static enum tl_err do_key_request(struct kv_apply *apply, const struct command *command,
                                  struct kv_result *result)
{
    struct kv_row old;
    enum tl_err err = kv_row_read(apply, command->key, &old);
    if (err != TL_OK) {
        return err;
    }

    result->revision = old.exists ? old.header.revision : 0;
    result->version = old.exists ? old.header.version : 0;
    if (!condition_holds(command, &old)) {
        result->status = KV_CONDITION_FAILED;
        return TL_OK;
    }

    if (command->type == COMMAND_DELETE) {
        return kv_row_delete(apply, command, &old, result);
    }
    if (command->type == COMMAND_TOUCH) {
        return kv_row_touch(apply, command, &old, result);
    }
    if (command->type == COMMAND_LOCK || command->type == COMMAND_UNLOCK) {
        return kv_waiters_do(apply, command, &old, result);
    }

    struct kv_value value;
    err = kv_row_new_value(apply, command, &old, &value, &result->status);
    if (err != TL_OK) {
        return err;
    }
    if (result->status == KV_CREATED || result->status == KV_REPLACED) {
        err = kv_row_write(apply, command, &old, &value, result);
    }
    return err;
}

/* Sets the compacted revision, below which readers withhold replaced values. The watch history is
 * not truncated, because its size is limited anyway, and because a watch that lags by a few entries
 * would lose its next events. */
static void compact(struct kv_apply *apply, uint64_t revision, struct kv_result *result)
{
    struct group_state *group = &apply->group;
    bool is_new = revision > group->compacted_revision || group->compacted_revision == 0;
    result->status = is_new && revision <= group->revision ? KV_REPLACED : KV_CONDITION_FAILED;
    if (result->status == KV_REPLACED) group->compacted_revision = revision;
}

static void set_read_only(struct kv_apply *apply, const struct command *command,
                          struct kv_result *result)
{
    struct group_state *group = &apply->group;
    result->status = group->is_read_only ? KV_REPLACED : KV_CREATED;
    group->is_read_only = command->is_read_only != 0;
    group->message_bytes = (uint8_t)command->value.count;
    if (command->value.count > 0) memcpy(group->message, command->value.data, command->value.count);
}

/* A command that no case below executes must not compile, whatever the compiler's options. */
#pragma GCC diagnostic error "-Wswitch"

/* Executes the request and sets its outcome in *result. */
static enum tl_err do_request(struct kv_apply *apply, const struct command *command,
                              struct kv_result *result)
{
    switch (command->type) {
    case COMMAND_PUT:
    case COMMAND_DELETE:
    case COMMAND_APPEND:
    case COMMAND_INCR:
    case COMMAND_LIST_APPEND:
    case COMMAND_TOUCH:
    case COMMAND_LOCK:
    case COMMAND_UNLOCK:
        return do_key_request(apply, command, result);
    case COMMAND_DELETE_RANGE:
        return kv_delete_range(apply, command, result);
    case COMMAND_TXN:
        return kv_txn_do(apply, command, result);
    case COMMAND_GRANT:
    case COMMAND_RENEW:
    case COMMAND_REVOKE:
        return kv_lease_do(apply, command, result);

    case COMMAND_MARK:
        result->status = KV_CREATED; /* apply_entry() has raised `formats` */
        return TL_OK;
    case COMMAND_LOAD:
        return kv_restore_load(apply, command, result);
    case COMMAND_SEAL:
        kv_restore_seal(apply, command, result);
        return TL_OK;
    case COMMAND_COMPACT:
        compact(apply, command->compact_revision, result);
        return TL_OK;
    case COMMAND_TICK:
        return kv_lease_tick(apply, result);
    case COMMAND_READ_ONLY:
        set_read_only(apply, command, result);
        return TL_OK;

    case COMMAND_RULE:
        kv_rule_set(apply, command, result);
        return TL_OK;
    case COMMAND_SWEEP:
        return kv_sweep(apply, command, result);
    case COMMAND_PURGE:
        return kv_purge(apply, command, result);

    case COMMAND_PREPARE:
    case COMMAND_DECIDE:
    case COMMAND_FINISH:
    case COMMAND_RESOLVE:
    case COMMAND_FORGET:
    case COMMAND_HOLD:
    case COMMAND_RELEASE:
        return kv_attempt_do(apply, command, result);

    case COMMAND_GET: /* command_decode() refuses it */
        break;
    }
    return refuse_entry(apply, "a log entry's command cannot be executed");
}

/* ---- a read-only group ---- */

void kv_refuse_as_read_only(struct kv_apply *apply, struct kv_result *result)
{
    result->status = KV_READ_ONLY;
    result->revision = result->version = 0;
    kv_apply_set_results(apply, buf_copy(group_state_message(&apply->group)), result);
}

/* Returns whether any branch of a transaction writes. A transaction across tablets is judged only
 * by its home, which has the record of an earlier copy. */
static bool txn_may_write(const struct command *command)
{
    struct txn *txn = txn_of_command(command);
    bool may_write = txn_traits(txn).may_write;
    txn_destroy(txn);
    if (may_write || command->type != COMMAND_DECIDE) return may_write;
    const struct attempt_step step = attempt_step_of(command);
    return (step.verdicts[TXN_THEN].writers | step.verdicts[TXN_ELSE].writers) != 0;
}

/* Sets the status KV_READ_ONLY if the group is read-only, and the command may change a key or
 * create a lease. Renewals continue, and so do the ends of leases and TTLs. A COMMAND_LOCK may be
 * a renewal, so kv_waiters_do() judges it. */
static enum tl_err check_read_only(struct kv_apply *apply, const struct command *command,
                                   struct kv_result *result)
{
    if (!apply->group.is_read_only || command->is_tentative) return TL_OK;
    enum command_class class = command_row(command->type)->class;
    bool is_refused = class == CMD_CLASS_KEY || class == CMD_CLASS_RANGE ||
                      command->type == COMMAND_GRANT || command->type == COMMAND_LOAD;
    if (command->type == COMMAND_TXN || command->type == COMMAND_DECIDE)
        is_refused = txn_may_write(command);
    if (command->type == COMMAND_TOUCH) {
        struct kv_row row;
        enum tl_err err = kv_row_read(apply, command->key, &row);
        if (err != TL_OK) return err;
        is_refused = row.exists && !expiry_is_set(row.header.expiry);
    }
    if (is_refused && command->type != COMMAND_LOCK) kv_refuse_as_read_only(apply, result);
    return TL_OK;
}

/* ---- at most once ---- */

/* Fills the result from the record of an earlier request with the same idempotency key. */
static void result_from_record(const struct command *command, const struct record *record,
                               struct kv_result *result)
{
    /* Checked by kv_records_find(). */
    TL_ASSERT(kv_status_is_recorded((enum kv_status)record->status));
    if (command->sequence != 0 && command->sequence < record->sequence) {
        result->status = KV_STALE_SEQUENCE;
        return;
    }
    if (command->sequence != record->sequence ||
        !hash_equal(record->fingerprint, command->fingerprint)) {
        result->status = KV_KEY_REUSED;
        return;
    }

    result->status = (enum kv_status)record->status;
    result->flags = (uint8_t)(record->result_flags | KV_RESULT_REPLAYED);
    result->revision = record->revision;
    result->version = record->version;
    if (kv_retry_gets_time(command)) {
        result->original_time_us = record->nonce != 0 ? record->original_time_us : record->time_us;
    } else {
        result->raw_number = record->raw_number;
    }
    result->results = record->results;
}

/* Returns whether another process has used the command's sequence number. A missing nonce proves
 * nothing, because nonces are optional. */
static bool is_from_copy(const struct command *command, const struct record *record)
{
    return command->sequence == record->sequence && command->nonce != 0 && record->nonce != 0 &&
           command->nonce != record->nonce;
}

static enum tl_err do_keyed_request(struct kv_apply *apply, const struct command *command,
                                    struct kv_result *result)
{
    TL_ASSERT(command->has_idempotency_key);
    struct kv_record old;
    enum tl_err err = kv_records_find(apply, command->idempotency_key, &old);
    if (err != TL_OK) return err;

    /* The client repeats the write in a new session. The record must then last as long as a new
     * record, because it keeps a delayed attempt of that write from being executed too. */
    if (is_from_copy(command, &old.record)) {
        result->status = KV_SESSION_COPIED;
        return kv_records_renew(apply, &old);
    }

    /* Only a later request of a session replaces a record. Any other request that finds a record is
     * a retry, or is refused. */
    bool is_next = old.record.sequence != 0 && command->sequence > old.record.sequence;
    if (old.exists && !is_next) {
        result_from_record(command, &old.record, result);
        return TL_OK;
    }

    err = check_read_only(apply, command, result);
    if (err != TL_OK || result->status == KV_READ_ONLY) return err;
    if (!old.exists) err = kv_records_admit(apply, command, result);
    if (err != TL_OK || result->status == KV_TOO_MANY_RECORDS) return err;

    err = do_request(apply, command, result);
    bool is_sent_again = command->is_first_try && result->status == KV_NOT_OWNER;
    if (err == TL_OK && kv_status_is_recorded(result->status) && !is_sent_again)
        err = kv_records_write(apply, command, &old, result);
    buf_release(TL_TAKE(&apply->recorded_results));
    return err;
}

static enum tl_err do_command(struct kv_apply *apply, const struct command *command,
                              struct kv_result *result)
{
    if (kv_is_blocked(&apply->group, apply->attempts, command)) {
        result->status = KV_LOCKED;
        return TL_OK;
    }

    apply->has_unblocked = command_has_flag(command->type, CMD_UNBLOCKS);
    if (command->has_idempotency_key) return do_keyed_request(apply, command, result);
    enum tl_err err = check_read_only(apply, command, result);
    return err != TL_OK || result->status == KV_READ_ONLY ? err
                                                          : do_request(apply, command, result);
}

static enum tl_err apply_command(struct kv_apply *apply, struct bytes payload,
                                 struct kv_result *out_result)
{
    struct command command;
    if (command_decode(payload, &command) != TL_OK) {
        return refuse_entry(apply, "a log entry's command does not decode");
    }

    struct kv_result result = {.index = apply->index, .time_us = apply->group.time_us};
    apply->needs_results = out_result != NULL || command.has_idempotency_key;
    apply->cost_bytes += payload.count;
    apply->is_stamped = command.is_timed;
    apply->group.lease_time_us = TL_MAX(apply->group.lease_time_us, command.stamp_us);
    apply->author = command.author;
    kv_clock_advance(apply, command.clock_us);

    enum tl_err err = do_command(apply, &command, &result);
    if (err != TL_OK) {
        return err;
    }

    TL_ASSERT(kv_status_is_valid(result.status)); /* K4 */
    result.group_revision = apply->group.revision;
    if (out_result != NULL) *out_result = result;
    return TL_OK;
}

static enum tl_err apply_entry(struct kv_apply *apply, const struct buf *entry,
                               struct kv_result *out_result)
{
    apply->group.formats = TL_MAX(apply->group.formats, (uint64_t)entry_formats(entry));
    if (apply->group.formats < FORMATS_OLDEST) {
        return refuse_entry(apply, "the log begins in a format that is too old for this version");
    }
    if (apply->group.formats > FORMATS_NEWEST) {
        return refuse_entry(apply, "a log entry has the mark of a newer version");
    }

    switch (entry_type_of(entry)) {
    case ENTRY_GENESIS:
        if (apply->index != 1) {
            return refuse_entry(apply, "the log has a second genesis");
        }
        apply->group.revision = 1;
        return TL_OK;
    case ENTRY_NOOP:
    case ENTRY_CONF:
        return TL_OK;
    case ENTRY_COMMAND:
        return apply_command(apply, entry_payload(entry), out_result);
    }
    return refuse_entry(apply, "a log entry is of an unknown type");
}

enum tl_err kv_state_apply(struct kv_state *state, struct kv_table *table, const struct buf *entry,
                           struct kv_result *out_result)
{
    kv_state_check(state);
    TL_ASSERT(entry_index(entry) == state->group.index + 1);
    enum tl_err err = kv_state_load(state, table);
    if (err != TL_OK) return err;

    struct kv_apply apply = {
        .table = table,
        .group = state->group,
        .index = entry_index(entry),
        .time_us = entry_time_us(entry),
        .revision = state->group.revision + 1,
        .results = &state->results,
        .history = state->history,
        .deletions = state->deletions,
        .changed_keys = &state->changed_keys,
        .attempts = &state->attempts,
        .versions = &state->versions,
        .queue_heads = state->queue_heads,
        .first_deadline_us = state->first_deadline_us,
        .tick_deadline_us = state->tick_deadline_us,
        .oldest_record_position = state->oldest_record_position,
    };
    apply.group.index = apply.index;
    apply.group.term = entry_term(entry);
    apply.group.time_us = apply.time_us;
    apply.group.chain_hash = entry_hash(entry);
    kv_apply_check(&apply);

    CRASH_POINT("apply-begun");
    err = apply_entry(&apply, entry, out_result);
    if (err != TL_OK) {
        state->fault_reason = apply.fault_reason;
        state->is_entry_invalid = apply.is_entry_invalid;
        return err;
    }

    kv_apply_check(&apply);
    TL_ASSERT(group_state_records_count(&state->group) <=
              group_state_records_count(&apply.group) + RECORD_EVICT_MAX); /* K3 */
    state->group = apply.group;
    state->cost_bytes = apply.cost_bytes;
    state->written_bytes = apply.written_bytes;
    state->is_stamped = apply.is_stamped;
    state->expired_count = apply.expired_count;
    state->range_step = apply.range_step;
    state->has_unblocked = apply.has_unblocked;
    state->first_deadline_us = apply.first_deadline_us;
    state->tick_deadline_us = apply.tick_deadline_us;
    state->oldest_record_position = apply.oldest_record_position;

    kv_table_publish(table, apply.index);
    kv_state_check(state);
    return TL_OK;
}
