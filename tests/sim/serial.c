/* serial.c - checks that the history of all tablets (key partitions, each with its own Raft log)
 * together is strictly serializable.
 *
 * Requests are serialized in the order in which their log entries are committed. A two-phase commit
 * takes its place at its DECIDE entry, where the whole transaction is executed on the reference
 * models, without regard to votes or locks. Its changes in a participant are pending until that
 * tablet's FINISH entry. These invariants are checked:
 *
 *   105  A DECIDE has the outcome of the whole transaction, and so has the client's response.
 *   106  A two-phase commit makes exactly the changes of that outcome, each of them once. The
 *        record of its decision is kept while a change is pending.
 *   107  No command uses a key with a pending change, and a linearizable read includes the changes
 *        that were pending when it was sent.
 *   108  A checkpoint has exactly the changes up to one point, which is after its request was sent.
 *        At that point each tablet was blocked by a HOLD entry and had no prepared transactions.
 *   109  No PREPARE, DECIDE or HOLD is committed again after it was executed.
 *   110  Without faults no transaction needs a recovery, and no request fails because of a lock.
 */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdlib.h>

/* The time after which the initial elections no longer disturb requests. */
#define STARTED_NS (2 * SIM_S)

/* The committed decision of a transaction across tablets, whose outcome a client may receive. */
struct decision {
    struct attempt_id id;
    uint64_t origin;
    /* The client's whole transaction; its bytes are borrowed from the request. */
    struct command request;
    struct kv_result result;
    /* The encoded results of the transaction's operations, without the revisions of writes. NULL
     * unless this decision has executed the transaction. */
    struct buf *results;
    raft_group home;
    bool is_resolved; /* true if the recovery of the transaction has found that it committed */
};

/* A change of one key. The changes of all tablets are listed in serialization order. */
struct serial_change {
    uint64_t point;
    raft_group group;
    /* The log entry that made the change; SIM_NEVER while the change is decided but not applied. */
    raft_index index;
    uint64_t revision;
    /* The remaining fields are set only if a transaction across tablets made the change. */
    size_t decision;   /* the transaction's position in serial.decisions, plus 1 */
    struct buf *value; /* the written value; NULL for a deletion */
    uint64_t ttl_s;
};

/* An executed step of a two-phase commit (PREPARE, DECIDE) or of a checkpoint (HOLD). */
struct executed_step {
    enum command_type type;
    raft_group group;
    struct attempt_id id;
};

void serial_deinit(struct sim *sim)
{
    struct sim_serial *serial = &sim->serial;
    for (size_t i = 0; i < serial->decisions_count; i++) buf_release(serial->decisions[i].results);
    for (size_t i = 0; i < serial->changes_count; i++) buf_release(serial->changes[i].value);
    for (size_t i = 0; i < sim->attempts_count; i++) buf_release(sim->attempts[i].cross_entry);
    free(serial->decisions);
    free(serial->changes);
    free(serial->steps);
}

static size_t *pending_of(struct sim *sim, struct bytes key)
{
    return &sim->serial.pending[key.data[key.count - 1] - '0'];
}

/* Appends a key's change to the serial history. Returns its position plus 1. */
static size_t add_change(struct sim_serial *serial, struct serial_change change)
{
    serial->changes = model_grow(serial->changes, serial->changes_count, &serial->changes_capacity,
                                 sizeof change);
    change.point = serial->point;
    serial->changes[serial->changes_count] = change;
    return ++serial->changes_count;
}

/* ---- serializability checks of committed entries ---- */

/* Checks that a command uses no key whose change is decided but not yet applied (invariant 107).
 * Covers the keys of one tablet, or all keys if the tablet is 0. */
static void check_no_pending_key(struct sim *sim, raft_group group, const struct command *command)
{
    for (uint32_t number = 0; number < SIM_KEYS_MAX; number++) {
        if (sim->serial.pending[number] == 0) continue;
        uint8_t space[KEY_BYTES_MAX];
        struct bytes key = bytes_make(space, workload_key(sim, number, space));
        if (group != 0 && tablet_of_key(key) != group) continue;
        if (model_lock_needed(command, key) == MODEL_LOCK_NONE) continue;
        sim_fail(sim, "[107] attempt %" PRIu64 " uses %.*s, which has a pending change",
                 command->origin, (int)key.count, (const char *)key.data);
    }
}

/* Checks that a step of a two-phase commit or checkpoint is executed only once (invariant 109). */
static void check_once(struct sim *sim, raft_group group, const struct command *command,
                       const struct kv_result *result)
{
    struct sim_serial *serial = &sim->serial;
    struct executed_step step = {command->type, group, {.nonce = command->checkpoint_id}};
    if (command->type != COMMAND_HOLD) step.id = attempt_step_of(command).id;
    for (size_t i = 0; i < serial->steps_count; i++) {
        const struct executed_step *old = &serial->steps[i];
        if (old->group != group || old->type != step.type) continue;
        if (attempt_id_compare(old->id, step.id) != 0) continue;
        sim_fail(sim, "[109] group %" PRIu32 ": entry %" PRIu64 " repeats a command of type %d",
                 group, result->index, (int)step.type);
    }
    if (result->status == KV_LOCKED) return;
    serial->steps =
        model_grow(serial->steps, serial->steps_count, &serial->steps_capacity, sizeof step);
    serial->steps[serial->steps_count++] = step;
}

static bool have_same_outcome(const struct kv_result *a, const struct kv_result *b)
{
    return a->status == b->status && a->raw_number == b->raw_number &&
           ((a->flags ^ b->flags) & (KV_RESULT_ELSE | KV_RESULT_REPLAYED)) == 0;
}

/* Executes the most recently decided transaction on the reference models, and records the changes
 * that its tablets must then apply. */
static void execute(struct sim *sim, struct decision *decision)
{
    struct sim_serial *serial = &sim->serial;
    struct model_prediction whole;
    check_no_pending_key(sim, 0, &decision->request);
    model_predict(sim->models, decision->home, &decision->request, &whole);
    decision->results = whole.results;
    if (!have_same_outcome(&whole.result, &decision->result)) {
        sim_fail(sim,
                 "[105] attempt %" PRIu64 " is decided with status %d flags %d number %" PRIu64
                 "; the whole transaction has %d %d %" PRIu64,
                 decision->origin, (int)decision->result.status, decision->result.flags,
                 decision->result.raw_number, (int)whole.result.status, whole.result.flags,
                 whole.result.raw_number);
    }
    for (uint32_t i = 0; i < whole.writes_count; i++) {
        const struct model_write *write = &whole.writes[i];
        *pending_of(sim, write->key) =
            add_change(serial, (struct serial_change){.group = tablet_of_key(write->key),
                                                      .index = SIM_NEVER,
                                                      .decision = serial->decisions_count,
                                                      .value = write->value,
                                                      .ttl_s = write->ttl_s});
    }
    struct sim_counters *counters = &sim->result->counters;
    counters->cross_then += whole.result.status == KV_TXN && whole.result.flags == 0;
    counters->cross_else += whole.result.status == KV_TXN && whole.result.flags != 0;
    counters->cross_failed += whole.result.status != KV_TXN;
    counters->cross_read_only += !whole.may_write;
    /* Only transactions that write must execute at most once; read-only ones may be repeated. */
    if (whole.may_write) oracle_note_executed(sim, decision->home, decision->result.index);
}

static void record_decide(struct sim *sim, raft_group group, const struct command *command,
                          const struct kv_result *result)
{
    struct sim_serial *serial = &sim->serial;
    sim->result->counters.cross_fenced += result->status == KV_FENCED;
    if (kv_status_is_internal(result->status)) return;
    serial->decisions = model_grow(serial->decisions, serial->decisions_count,
                                   &serial->decisions_capacity, sizeof *serial->decisions);
    struct decision *decision = &serial->decisions[serial->decisions_count++];
    *decision = (struct decision){.id = attempt_step_of(command).id,
                                  .origin = command->origin,
                                  .result = *result,
                                  .home = group};
    const struct buf *entry = sim->attempts[command->origin - 1].cross_entry;
    enum tl_err err = command_decode(entry_payload(entry), &decision->request);
    TL_ASSERT(err == TL_OK);
    if (command->has_idempotency_key != decision->request.has_idempotency_key ||
        command->nonce != decision->request.nonce ||
        !hash_equal(command->fingerprint, decision->request.fingerprint)) {
        sim_fail(sim,
                 "[105] the DECIDE of attempt %" PRIu64 " lacks the request's fingerprint or nonce",
                 command->origin);
    }
    bool is_replayed = (result->flags & KV_RESULT_REPLAYED) != 0;
    sim->result->counters.cross_replayed += is_replayed;
    if (!is_replayed && kv_status_is_recorded(result->status)) execute(sim, decision);
}

static void record_resolve(struct sim *sim, const struct command *command,
                           const struct kv_result *result)
{
    struct sim_counters *counters = &sim->result->counters;
    if (result->status == KV_TXN) {
        counters->resolved_commits++;
    } else {
        counters->resolved_aborts++;
    }
    if (sim->swarm.is_undisturbed && sim->now_ns > STARTED_NS)
        sim_fail(sim, "[110] an attempt needs a RESOLVE in a cluster without faults");
    struct attempt_id id = attempt_step_of(command).id;
    for (size_t i = 0; i < sim->serial.decisions_count && result->status == KV_TXN; i++) {
        struct decision *decision = &sim->serial.decisions[i];
        decision->is_resolved |= attempt_id_compare(decision->id, id) == 0;
    }
}

static bool is_of_attempt(const struct sim *sim, size_t number, struct attempt_id id)
{
    const struct sim_serial *serial = &sim->serial;
    return number != 0 &&
           attempt_id_compare(serial->decisions[serial->changes[number - 1].decision - 1].id, id) ==
               0;
}

/* Checks that a change which a two-phase commit applies belongs to its decided outcome, and was not
 * applied before (invariant 106). */
static void consume_pending(struct sim *sim, const struct model_event *event, struct attempt_id id)
{
    size_t *pending = pending_of(sim, event->key);
    const struct model_version *row = &event->row;
    if (is_of_attempt(sim, *pending, id)) {
        struct serial_change *change = &sim->serial.changes[*pending - 1];
        change->index = row->index;
        change->revision = event->revision;
        *pending = 0;
        if (!row->exists && change->value == NULL) return;
        if (row->exists && change->value != NULL &&
            bytes_equal(buf_bytes(row->value), buf_bytes(change->value)) &&
            (change->ttl_s == 0 || change->ttl_s == row->ttl_s)) {
            return;
        }
    }
    sim_fail(sim,
             "[106] entry %" PRIu64 " changes %.*s in a way that attempt %" PRIu64
             " has not decided",
             row->index, (int)event->key.count, (const char *)event->key.data, row->header.origin);
}

/* Checks that a transaction has applied all its changes in the tablet, or in all tablets if the
 * tablet is 0 (invariant 106). */
static void check_complete(struct sim *sim, raft_group group, struct attempt_id id)
{
    for (uint32_t key = 0; key < SIM_KEYS_MAX; key++) {
        size_t number = sim->serial.pending[key];
        if (!is_of_attempt(sim, number, id)) continue;
        const struct serial_change *change = &sim->serial.changes[number - 1];
        if (group != 0 && change->group != group) continue;
        sim_fail(sim, "[106] attempt %" PRIu64 " %s without its change of key %u",
                 sim->serial.decisions[change->decision - 1].origin,
                 group != 0 ? "ends" : "is forgotten", key);
    }
}

static void record_events(struct sim *sim, raft_group group, const struct command *command)
{
    const struct model *model = &sim->models[group];
    bool is_part = command->type == COMMAND_DECIDE || command->type == COMMAND_FINISH;
    for (size_t *at = &sim->serial.events_counts[group]; *at < model->events_count; ++*at) {
        const struct model_event *event = &model->events[*at];
        if (is_part) {
            consume_pending(sim, event, attempt_step_of(command).id);
        } else if (*pending_of(sim, event->key) != 0) {
            sim_fail(sim, "[107] group %" PRIu32 ": entry %zu overtakes a pending change", group,
                     model->steps_count);
        } else {
            add_change(&sim->serial,
                       (struct serial_change){.group = group, .index = model->steps_count});
        }
    }
    if (is_part) check_complete(sim, group, attempt_step_of(command).id);
}

void serial_on_committed(struct sim *sim, raft_group group, const struct command *command)
{
    if (sim->swarm.cross_ppm == 0) return;
    const struct model *model = &sim->models[group];
    const struct kv_result *result = &model_step(model, model->steps_count)->result;
    enum command_type type = command->type;
    sim->serial.point++;
    sim->result->counters.commands_locked += result->status == KV_LOCKED;

    enum command_class class = command_row(type)->class;
    bool is_protocol = class == CMD_CLASS_ATTEMPT || class == CMD_CLASS_CHECKPOINT;
    if (is_protocol) {
        sim_trace(
            sim, "g%" PRIu32 " entry %zu of type %d and attempt %" PRIu64 ": status %d flags %d",
            group, model->steps_count, (int)type, model_step(model, model->steps_count)->origin,
            (int)result->status, result->flags);
    }
    if (type == COMMAND_PREPARE || type == COMMAND_DECIDE || type == COMMAND_HOLD)
        check_once(sim, group, command, result);
    if (type == COMMAND_DECIDE) record_decide(sim, group, command, result);
    if (type == COMMAND_RESOLVE) record_resolve(sim, command, result);
    if (!is_protocol && result->status != KV_LOCKED) check_no_pending_key(sim, group, command);
    for (size_t at = 0; type == COMMAND_FORGET && at < command->value.count; at += ATTEMPT_ID_BYTES)
        check_complete(sim, 0, attempt_id_get(command->value.data + at));
    record_events(sim, group, command);
}

const char *serial_find_unsettled(const struct sim *sim, raft_group group)
{
    const struct model *model = &sim->models[group];
    if (model->intents_count > 0) return "and others have an intent";
    if (model->commits_count > 0) return "and others have a commit record";
    if (model->hold_id != 0) return "and others have a hold";
    for (uint32_t key = 0; key < SIM_KEYS_MAX; key++) {
        size_t number = sim->serial.pending[key];
        if (number != 0 && sim->serial.changes[number - 1].group == group)
            return "and others lack a part of a committed transaction";
    }
    return NULL;
}

void serial_judge_error(struct sim *sim, uint64_t attempt, enum tl_err err)
{
    if (!sim->swarm.is_undisturbed || sim->now_ns <= STARTED_NS || err != TL_ERR_LOCKED) return;
    sim_fail(sim, "[110] attempt %" PRIu64 " fails because of a lock in a cluster without faults",
             attempt);
}

/* ---- checks that reads see committed transactions ---- */

void serial_begin_read(const struct sim *sim, struct judgement *judgement)
{
    if (sim->swarm.cross_ppm == 0 || judgement->consistency != NODE_LINEARIZABLE) return;
    judgement->floor = sim->ghosts[judgement->group].count;
    memcpy(judgement->pending, sim->serial.pending, sizeof judgement->pending);
}

raft_index serial_read_floor(struct sim *sim, const struct judgement *judgement)
{
    raft_index floor = judgement->floor;
    uint32_t count = judgement->scan.is_scan ? SIM_KEYS_MAX : judgement->keys_count;
    for (uint32_t i = 0; i < count; i++) {
        const struct sim_scan *scan = &judgement->scan;
        if ((scan->has_start && i < scan->start) || (scan->has_end && i >= scan->end)) continue;
        size_t number = judgement->pending[scan->is_scan ? i : judgement->keys[i]];
        if (number == 0 || sim->serial.changes[number - 1].group != judgement->group) continue;
        sim->result->counters.reads_of_pending++;
        floor = TL_MAX(floor, sim->serial.changes[number - 1].index);
    }
    if (floor == SIM_NEVER)
        sim_fail(sim, "[107] the read %" PRIu64 " overtakes a pending change", judgement->attempt);
    return floor;
}

/* ---- transactions across tablets ---- */

/* Returns the decision that first executed a transaction, given the decision for a retry of it. */
static const struct decision *find_original(const struct sim *sim, const struct decision *decision)
{
    const struct decision *original = decision;
    while (original->results == NULL || original->home != decision->home ||
           original->request.sequence != decision->request.sequence ||
           !hash_equal(original->request.idempotency_key, decision->request.idempotency_key)) {
        TL_ASSERT(original > sim->serial.decisions);
        original--;
    }
    return original;
}

/* Returns the revision at which the tablet applied the transaction, or 0 if it has not done so
 * yet. */
static uint64_t find_revision(const struct sim *sim, const struct decision *decision,
                              raft_group group)
{
    size_t number = (size_t)(decision - sim->serial.decisions) + 1;
    for (size_t i = sim->serial.changes_count; i > 0; i--) {
        const struct serial_change *change = &sim->serial.changes[i - 1];
        if (change->decision == number && change->group == group) return change->revision;
    }
    return 0;
}

/* Returns whether a response has the expected results of a transaction across tablets. A write in a
 * participating tablet may lack its revision. */
static bool has_results(struct sim *sim, const struct decision *decision, struct bytes results)
{
    struct txn *txn = txn_of_command(&decision->request);
    enum txn_branch branch = (decision->result.flags & KV_RESULT_ELSE) != 0 ? TXN_ELSE : TXN_THEN;
    struct reader given = reader_make(results),
                  expected = reader_make(buf_bytes(decision->results));
    bool is_equal = true;
    for (uint32_t i = 0; i < txn->ops_count[branch] && is_equal; i++) {
        struct txn_result a, b;
        is_equal =
            txn_result_decode(&given, &a) == TL_OK && txn_result_decode(&expected, &b) == TL_OK;
        if (!is_equal) break;
        raft_group group = tablet_of_key(txn->ops[branch][i].key);
        bool is_write = b.status != KV_FOUND && b.status != KV_NOT_FOUND;
        if (is_write && (a.revision != 0 || group == decision->home))
            b.revision = find_revision(sim, decision, group);
        sim->result->counters.cross_without_revision += is_write && a.revision == 0;
        is_equal = a.status == b.status && a.revision == b.revision && a.version == b.version &&
                   a.raw_number == b.raw_number && bytes_equal(a.value, b.value) &&
                   bytes_equal(a.content_type, b.content_type);
    }
    txn_destroy(txn);
    return is_equal && reader_is_done(&given);
}

static bool is_response_to(struct sim *sim, const struct decision *decision,
                           const struct kv_result *result)
{
    if (!have_same_outcome(result, &decision->result)) return false;
    if (result->status == KV_READ_ONLY)
        return bytes_equal(result->results, decision->result.results);
    if (result->status != KV_TXN) return result->results.count == 0;
    const struct decision *original = find_original(sim, decision);
    bool may_be_lost = original != decision
                           ? original->results->count > RECORD_RESULTS_BYTES_MAX
                           : decision->is_resolved && !decision->request.has_idempotency_key;
    return (may_be_lost && result->results.count == 0) ||
           has_results(sim, original, result->results);
}

void serial_judge_txn(struct sim *sim, const struct judgement *judgement)
{
    const struct kv_result *result = &judgement->result;
    for (size_t i = sim->serial.decisions_count; i > 0; i--) {
        const struct decision *decision = &sim->serial.decisions[i - 1];
        if (decision->origin == judgement->attempt && is_response_to(sim, decision, result)) return;
    }
    sim_fail(sim,
             "[105] attempt %" PRIu64 " gets status %d flags %d number %" PRIu64
             " and %zu bytes of results, which no DECIDE of it justifies",
             judgement->attempt, (int)result->status, result->flags, result->raw_number,
             result->results.count);
}

/* ---- checkpoints ---- */

void serial_judge_checkpoint(struct sim *sim, const struct judgement *judgement)
{
    const struct sim_serial *serial = &sim->serial;
    size_t changes_before = judgement->changes_before;
    struct checkpoint checkpoint = {};
    if (!checkpoint_decode(buf_bytes(judgement->results), &checkpoint))
        sim_fail(sim, "[108] a checkpoint does not decode");
    sim->result->counters.checkpoints++;
    for (raft_group g = 1; g < sim->groups_count; g++) {
        raft_index index = checkpoint.indexes[g - 1];
        const struct model *model = &sim->models[g];
        if (index > 1 && index <= model->steps_count &&
            model_step(model, index)->revision == checkpoint.revisions[g - 1] &&
            model_step(model, index)->intents_count == 0 &&
            model_step(model, index - 1)->hold_id != 0) {
            continue;
        }
        sim_fail(sim,
                 "[108] group %" PRIu32 ": entry %" PRIu64
                 " of a checkpoint has another revision, an intent, or no hold",
                 g, index);
    }
    uint64_t last_point = changes_before > 0 ? serial->changes[changes_before - 1].point : 0;
    for (size_t i = changes_before; i < serial->changes_count; i++) {
        const struct serial_change *change = &serial->changes[i];
        if (change->index <= checkpoint.indexes[change->group - 1]) last_point = change->point;
    }
    for (size_t i = 0; i < serial->changes_count && serial->changes[i].point <= last_point; i++) {
        const struct serial_change *change = &serial->changes[i];
        if (change->index <= checkpoint.indexes[change->group - 1]) continue;
        sim_fail(sim, "[108] group %" PRIu32 ": a checkpoint lacks a change from before %s",
                 change->group, i < changes_before ? "its request" : "another one that it has");
    }
}
