/* coordinator.c - runs the commit protocol for transactions across tablets (wire/attempt.h).
 *
 *   PREPARING -> DECIDING -> [RESOLVING] -> FINISHING -> the end, or another attempt
 *       |                                      ^
 *       +------------- abort ------------------+
 *
 * A stage sends one command to each of some tablets, and ends when all of them have an outcome. The
 * first attempt prepares all participants at once, and none of them waits for a lock. After a
 * conflict, the next attempt prepares one tablet after the other in rising order, and waits. The
 * home is the last tablet, so waits lead only to higher tablets, and there is no deadlock.
 *
 * The coordinator stores nothing. It responds as soon as it knows the outcome and the writers have
 * finished, and frees the remaining locks afterwards. If it fails, recovery.c starts a coordinator
 * without a request at the stage RESOLVING or FINISHING.
 *
 * Rules of safety:
 *   C1  each attempt has a new id, and its PREPAREs and its DECIDE are not repeated
 *   C2  the participants are aborted only if the attempt has no commit record and cannot get one
 *   C3  after a DECIDE that may have had an effect, every failure of the request is TL_ERR_UNKNOWN;
 *       "aborted" from RESOLVE does not rule that out, because the record may have been forgotten
 *   C4  the client's outcome comes from DECIDE and never from the votes alone, which may show the
 *       effects of an earlier copy of the request
 *   C5  a commit record is forgotten only after every writer has applied FINISH
 */

#include "requests.h"

#include <stdlib.h>

#include "trilith/base/alloc.h"
#include "trilith/wire/formats.h"

#define CLEANUP_NS 1000000000ull /* the timeout of a command for which no client waits */
/* The least time for a command that ends locks, even if the request's deadline is nearer. */
#define OVERTIME_NS 100000000ull
/* No attempt begins in this last part of the request's time, in which its outcome would probably be
 * unknown. That part is at most a quarter of the time. */
#define LAST_ATTEMPT_NS 500000000ull
#define VOTES_BYTES_MAX (32u * 1024u * 1024u) /* the memory for the results of all coordinators */

enum stage { STAGE_PREPARING, STAGE_DECIDING, STAGE_RESOLVING, STAGE_FINISHING };

struct part {
    struct node_write write; /* the command that is under way; write.group is the part's tablet */
    struct coordinator *coordinator;
    struct buf *encoded; /* the part as a transaction; NULL in a recovery */
    bool is_timed;
    uint32_t ops_count[TXN_BRANCHES_COUNT];
    /* The following fields belong to the current attempt. */
    bool may_have_intent;
    struct buf *results; /* the encoded votes of a participant, or the results of the home */
    struct vote votes[TXN_BRANCHES_COUNT];
    uint64_t revision; /* the revision of the part's writes; 0 if unknown */
};

struct coordinator {
    struct node *node;
    struct node_write *request; /* NULL after the response or a cancellation, and in a recovery */
    struct buf *entry;          /* the request's entry; NULL in a recovery */
    struct command command;     /* borrows from `entry`, as `txn` does */
    struct txn *txn;
    uint16_t tenant;
    uint8_t *owners[TXN_BRANCHES_COUNT];  /* the index of each operation's part; one allocation */
    uint32_t writers[TXN_BRANCHES_COUNT]; /* the participants that write in each branch */
    bool is_ordered; /* true after a conflict: the attempt locks one tablet after the other */
    bool may_be_executed;
    size_t results_bytes;
    /* The following fields belong to the current attempt. */
    struct attempt_id id;
    enum stage stage;
    uint32_t pending_count;  /* the commands that are under way */
    uint32_t awaited_count;  /* the FINISH commands of writers that are under way */
    uint32_t prepared_count; /* the participants that have got a PREPARE */
    bool conditions_hold;
    enum tl_err err; /* the reason why the attempt has no outcome for the client, or TL_OK */
    enum attempt_outcome outcome;
    bool may_forget;
    bool has_all_results;    /* true if the home's results are those of all parts, from a record */
    struct kv_result result; /* the result of the DECIDE, without `results` */
    uint32_t parts_count;
    struct part parts[]; /* in the order of their tablets */
};

static struct part *home_of(struct coordinator *coordinator)
{
    return &coordinator->parts[coordinator->parts_count - 1];
}

/* ---- life cycle ---- */

static struct coordinator *create(struct node *node, uint32_t tablets)
{
    uint32_t count = (uint32_t)__builtin_popcount(tablets);
    struct coordinator *coordinator = xcalloc(1, sizeof *coordinator + count * sizeof(struct part));
    coordinator->node = node;
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        if ((tablets >> tablet & 1) == 0) continue;
        coordinator->parts[coordinator->parts_count++] =
            (struct part){.write.group = tablet, .coordinator = coordinator};
    }
    return coordinator;
}

static void drop_results(struct coordinator *coordinator)
{
    for (uint32_t i = 0; i < coordinator->parts_count; i++)
        buf_release(TL_TAKE(&coordinator->parts[i].results));
    coordinator->node->attempts.results_bytes -= coordinator->results_bytes;
    coordinator->node->requests.tenants.results_bytes[coordinator->tenant] -=
        coordinator->results_bytes;
    coordinator->results_bytes = 0;
}

static void destroy(struct coordinator *coordinator)
{
    struct node *node = coordinator->node;
    TL_ASSERT(coordinator->request == NULL && coordinator->pending_count == 0);
    drop_results(coordinator);
    for (uint32_t i = 0; i < coordinator->parts_count; i++)
        buf_release(coordinator->parts[i].encoded);
    if (coordinator->entry != NULL) {
        node_end_request(node, NODE_ACROSS_TABLETS, coordinator->tenant, coordinator->entry->count);
    } else {
        node->attempts.recoveries_count--;
    }
    free(coordinator->owners[TXN_THEN]);
    txn_destroy(coordinator->txn);
    buf_release(coordinator->entry);
    free(coordinator);
}

/* ---- the response ---- */

static void respond(struct coordinator *coordinator, enum tl_err err,
                    const struct kv_result *result)
{
    struct node_write *request = TL_TAKE(&coordinator->request);
    if (request == NULL) return;
    if (err != TL_OK && coordinator->may_be_executed) err = TL_ERR_UNKNOWN; /* C3 */
    request->coordinator = NULL;
    node_count_write(coordinator->node, request, err, result);
    request->on_done(request, err, result);
}

/* Sets a reader of the results of each part in the branch. Returns their size, which is 0 if they
 * are unknown. */
static size_t find_results(struct coordinator *coordinator, enum txn_branch branch,
                           struct reader out_readers[TABLETS_COUNT])
{
    const struct part *home = home_of(coordinator);
    if (home->results == NULL) return 0;

    /* An idempotency record has the results of all parts in sequence, with those of the home last.
     * Without a record, each participant's results are in its vote. */
    struct reader recorded = reader_make(buf_bytes(home->results));
    size_t bytes = home->results->count;
    for (uint32_t i = 0; i + 1 < coordinator->parts_count; i++) {
        const struct part *part = &coordinator->parts[i];
        if (!coordinator->has_all_results) {
            out_readers[i] = reader_make(part->votes[branch].results);
            bytes += part->votes[branch].results.count;
            continue;
        }
        out_readers[i] = recorded;
        for (uint32_t k = 0; k < part->ops_count[branch]; k++) {
            struct txn_result skipped;
            if (txn_result_decode(&recorded, &skipped) != TL_OK) return 0;
        }
    }

    out_readers[coordinator->parts_count - 1] = recorded;
    return bytes;
}

/* Returns the results of the branch in the order of its operations, or NULL if they are unknown. */
static struct buf *merge_results(struct coordinator *coordinator, enum txn_branch branch)
{
    struct reader readers[TABLETS_COUNT];
    size_t bytes = find_results(coordinator, branch, readers);
    struct buf *merged = bytes > 0 ? buf_create(bytes) : NULL;
    for (uint32_t i = 0; i < coordinator->txn->ops_count[branch] && merged != NULL; i++) {
        uint32_t owner = coordinator->owners[branch][i];
        struct txn_result result;
        if (txn_result_decode(&readers[owner], &result) != TL_OK ||
            txn_result_bytes(&result) > merged->capacity - merged->count) {
            buf_release(merged);
            return NULL;
        }
        bool is_write = result.status != KV_FOUND && result.status != KV_NOT_FOUND;
        if (is_write && result.revision == 0) result.revision = coordinator->parts[owner].revision;
        txn_result_encode(&result, merged);
    }
    return merged;
}

static void respond_result(struct coordinator *coordinator)
{
    if (coordinator->request == NULL) return;
    struct kv_result result = {.status = coordinator->result.status,
                               .flags = coordinator->result.flags & (uint8_t)~KV_RESULT_COMMITTED,
                               .raw_number = coordinator->result.raw_number,
                               .time_us = coordinator->result.time_us};
    if (result.status == KV_TXN) {
        bool is_else = (result.flags & KV_RESULT_ELSE) != 0;
        result.results_buf = merge_results(coordinator, is_else ? TXN_ELSE : TXN_THEN);
    } else if (result.status == KV_READ_ONLY) {
        result.results_buf = buf_acquire(home_of(coordinator)->results);
    }
    if (result.results_buf != NULL) result.results = buf_bytes(result.results_buf);
    drop_results(coordinator);
    respond(coordinator, TL_OK, &result);
    buf_release(result.results_buf);
}

/* ---- sending commands ---- */

/* Returns whether the request may run again, although an attempt may have been executed. */
static bool is_repeatable(const struct coordinator *coordinator)
{
    if (coordinator->command.has_idempotency_key) return true;
    return coordinator->txn != NULL && !txn_traits(coordinator->txn).may_write;
}

static void handle_outcome(struct part *part, enum tl_err err, const struct kv_result *result);
static void advance(struct coordinator *coordinator);

static void on_done(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct part *part = TL_CONTAINER_OF(write, struct part, write);
    handle_outcome(part, err, result);
    part->coordinator->pending_count--;
    advance(part->coordinator);
}

/* Sends a step to the part's tablet. `command` has the fields other than the value. */
static void send_step(struct part *part, struct command command, struct attempt_step step)
{
    struct coordinator *coordinator = part->coordinator;
    struct node *node = coordinator->node;
    bool may_resend = command.type == COMMAND_FINISH || command.type == COMMAND_RESOLVE; /* C1 */
    uint64_t deadline_ns = node->now_ns + CLEANUP_NS;
    if (coordinator->request != NULL) deadline_ns = coordinator->request->deadline_ns;
    if (may_resend) deadline_ns = TL_MAX(deadline_ns, node->now_ns + OVERTIME_NS);

    step.id = coordinator->id;
    struct buf *value = attempt_step_encode(command.type, &step);
    command.value = buf_bytes(value);
    command.format = coordinator->command.format;
    part->write = (struct node_write){
        .group = part->write.group,
        .tenant = may_resend ? 0 : coordinator->tenant, /* no share limits the end of a lock */
        .entry = command_encode(&command),
        .deadline_ns = deadline_ns,
        .may_resend = may_resend,
        .awaits_leader = may_resend,
        .ends_with_leader = command.type == COMMAND_PREPARE ||
                            (command.type == COMMAND_DECIDE && is_repeatable(coordinator)),
        .is_internal = true,
        .on_done = on_done,
    };
    buf_release(value);

    enum tl_err err = node_write_submit(node, &part->write);
    if (err == TL_OK) {
        coordinator->pending_count++;
    } else {
        buf_release(TL_TAKE(&part->write.entry));
        handle_outcome(part, err, NULL);
    }
}

/* Keeps a copy of the results in the part. Fails the attempt if other coordinators have used up the
 * memory, unless must_keep is set. */
static void keep_results(struct part *part, struct bytes results, bool must_keep)
{
    struct coordinator *coordinator = part->coordinator;
    struct node *node = coordinator->node;
    size_t others_bytes = node->attempts.results_bytes - coordinator->results_bytes;
    size_t own_bytes = coordinator->results_bytes + results.count;
    size_t *tenant_bytes = &node->requests.tenants.results_bytes[coordinator->tenant];
    uint64_t bytes_max = node_limit(node, VOTES_BYTES_MAX);

    /* The limits apply only while other coordinators hold results, so that a single transaction can
     * always complete. */
    bool is_full = others_bytes > 0 && others_bytes + own_bytes > bytes_max;
    if (node_tenant_is_limited(node, coordinator->tenant))
        is_full |= tenant_exceeds_share(*tenant_bytes - coordinator->results_bytes, others_bytes,
                                        bytes_max);
    if (is_full && !must_keep) {
        coordinator->err = TL_ERR_FULL;
        return;
    }

    part->results = buf_copy(results);
    coordinator->results_bytes = own_bytes;
    *tenant_bytes += results.count;
    node->attempts.results_bytes = others_bytes + own_bytes;
}

/* ---- PREPARING ---- */

static void send_prepare(struct coordinator *coordinator)
{
    uint32_t at = coordinator->prepared_count++;
    struct part *part = &coordinator->parts[at];
    enum prepare_wait wait = at == 0 ? PREPARE_WAITS_ALWAYS : PREPARE_WAITS_FOR_LOCKS;
    /* With one participant the first attempt is in order too. */
    if (!coordinator->is_ordered && coordinator->parts_count > 2) wait = PREPARE_WAITS_NEVER;
    send_step(part,
              (struct command){.type = COMMAND_PREPARE,
                               .author = coordinator->command.author,
                               .origin = coordinator->command.origin,
                               .value_bytes_max = coordinator->command.value_bytes_max},
              (struct attempt_step){.home = home_of(coordinator)->write.group,
                                    .wait = wait,
                                    .part = buf_bytes(part->encoded)});
}

static void begin_attempt(struct coordinator *coordinator)
{
    struct node *node = coordinator->node;
    uint64_t fence_us = node->attempts.fences_us[home_of(coordinator)->write.group];
    uint64_t clock_us = node_steady_us(node, node_clock_us(node));
    uint64_t start_us = TL_MIN(TL_MAX(clock_us, fence_us), ATTEMPT_START_LIMIT - 1);
    coordinator->id = (struct attempt_id){start_us, node_next_nonce(node)}; /* C1 */

    coordinator->stage = STAGE_PREPARING;
    coordinator->prepared_count = 0;
    coordinator->conditions_hold = true;
    coordinator->err = TL_OK;
    coordinator->outcome = ATTEMPT_ABORTED;
    coordinator->may_forget = false;
    drop_results(coordinator);
    for (uint32_t i = 0; i < coordinator->parts_count; i++) {
        struct part *part = &coordinator->parts[i];
        part->revision = 0;
        memset(part->votes, 0, sizeof part->votes);
    }

    do {
        send_prepare(coordinator);
    } while (!coordinator->is_ordered && coordinator->err == TL_OK &&
             coordinator->prepared_count + 1 < coordinator->parts_count);
}

/* Returns whether another attempt may succeed after this failure. */
static bool is_transient(enum tl_err err)
{
    return err == TL_ERR_LOCKED || err == TL_ERR_UNKNOWN || err == TL_ERR_REPLACED ||
           err == TL_ERR_STALE;
}

static uint64_t sum_effects(const struct coordinator *coordinator, enum txn_branch branch)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < coordinator->parts_count; i++)
        bytes += coordinator->parts[i].votes[branch].effect_bytes;
    return bytes;
}

/* Keeps the votes of a participant. The results of a branch that is too large are not needed, so a
 * coordinator keeps at most twice TXN_EFFECT_BYTES_MAX. */
static void keep_votes(struct part *part, const struct kv_result *result)
{
    struct coordinator *coordinator = part->coordinator;
    if (result->status != KV_PREPARED || !votes_decode(result->results, part->votes)) {
        coordinator->err = TL_ERR_INVALID;
        return;
    }
    coordinator->conditions_hold &= (result->flags & KV_RESULT_ELSE) == 0;
    for (enum txn_branch branch = TXN_THEN; branch <= TXN_ELSE; branch++) {
        if (sum_effects(coordinator, branch) > TXN_EFFECT_BYTES_MAX)
            part->votes[branch].results.count = 0;
    }
    struct buf *encoded = votes_encode(part->votes);
    keep_results(part, buf_bytes(encoded), false);
    buf_release(encoded);
    if (part->results != NULL)
        (void)votes_decode(buf_bytes(part->results), part->votes); /* checked above */
}

static void handle_prepared(struct part *part, enum tl_err err, const struct kv_result *result)
{
    struct coordinator *coordinator = part->coordinator;
    part->may_have_intent = err == TL_OK || err == TL_ERR_UNKNOWN;
    if (err == TL_OK && coordinator->err == TL_OK) keep_votes(part, result);
    if (err != TL_OK && (coordinator->err == TL_OK || is_transient(coordinator->err)))
        coordinator->err = err;
}

/* ---- DECIDING ---- */

/* The memory to which a verdict refers. */
struct verdict_space {
    uint8_t results[RECORD_RESULTS_BYTES_MAX];
    uint8_t positions[TXN_COMPOUND_LIST_MAX * sizeof(uint16_t)];
};

static void add_failure(struct verdict *verdict, enum kv_status status, uint32_t position)
{
    if (verdict->status != KV_TXN) return;
    verdict->status = status;
    verdict->position = position;
}

static struct verdict make_verdict(struct coordinator *coordinator, enum txn_branch branch,
                                   struct verdict_space *space)
{
    struct verdict verdict = {.status = KV_TXN,
                              .writers = coordinator->writers[branch],
                              .has_results = coordinator->command.has_idempotency_key,
                              .results.data = space->results};

    uint16_t positions[TXN_COMPOUND_LIST_MAX];
    uint32_t positions_count = 0;
    uint32_t counts[TABLETS_COUNT] = {};
    uint32_t last = 0; /* the position of the participants' last operation */
    for (uint32_t i = 0; i < coordinator->txn->ops_count[branch]; i++) {
        uint32_t owner = coordinator->owners[branch][i];
        const struct vote *vote = &coordinator->parts[owner].votes[branch];
        if (owner + 1 == coordinator->parts_count) {
            positions[positions_count++] = (uint16_t)i;
            continue;
        }
        if (vote->status != KV_TXN && vote->position == counts[owner])
            add_failure(&verdict, vote->status, i);
        counts[owner]++;
        last = i;
    }
    verdict.positions = verdict_positions_encode(positions, positions_count, space->positions);

    uint64_t effect_bytes = sum_effects(coordinator, branch);
    if (effect_bytes > TXN_EFFECT_BYTES_MAX) add_failure(&verdict, KV_TXN_TOO_LARGE, last);
    verdict.effect_bytes = (uint32_t)TL_MIN(effect_bytes, TXN_EFFECT_BYTES_MAX);

    for (uint32_t i = 0; i + 1 < coordinator->parts_count && verdict.has_results; i++) {
        struct bytes results = coordinator->parts[i].votes[branch].results;
        verdict.has_results = results.count <= sizeof space->results - verdict.results.count;
        if (!verdict.has_results || results.count == 0) continue;
        memcpy(space->results + verdict.results.count, results.data, results.count);
        verdict.results.count += results.count;
    }
    if (!verdict.has_results) verdict.results.count = 0;
    return verdict;
}

static void send_decide(struct coordinator *coordinator)
{
    struct part *home = home_of(coordinator);
    struct verdict_space spaces[TXN_BRANCHES_COUNT];
    struct command command = coordinator->command;
    command.type = COMMAND_DECIDE;
    command.is_timed = home->is_timed;
    command.is_extended = command.is_compound = false; /* only a COMMAND_TXN has these flags */
    coordinator->stage = STAGE_DECIDING;
    send_step(
        home, command,
        (struct attempt_step){.conditions_hold = coordinator->conditions_hold,
                              .verdicts = {make_verdict(coordinator, TXN_THEN, &spaces[TXN_THEN]),
                                           make_verdict(coordinator, TXN_ELSE, &spaces[TXN_ELSE])},
                              .part = buf_bytes(home->encoded)});
}

/* Records from the home's result whether the attempt has a commit record (C2). */
static void record_decision(struct part *home, const struct kv_result *result)
{
    struct coordinator *coordinator = home->coordinator;
    if ((result->flags & KV_RESULT_COMMITTED) != 0) {
        coordinator->outcome = (result->flags & KV_RESULT_ELSE) != 0 ? ATTEMPT_ELSE : ATTEMPT_THEN;
        coordinator->may_forget = coordinator->entry != NULL;
    }
    if (result->status == KV_FENCED) {
        uint64_t *fence_us = &coordinator->node->attempts.fences_us[home->write.group];
        *fence_us = TL_MAX(*fence_us, result->fence_us);
    }
    coordinator->result = *result;
    coordinator->has_all_results = (result->flags & KV_RESULT_REPLAYED) != 0;
}

static void handle_decided(struct part *home, enum tl_err err, const struct kv_result *result)
{
    struct coordinator *coordinator = home->coordinator;
    coordinator->err = err;
    if (err != TL_OK) return;
    record_decision(home, result);
    if (result->status == KV_FENCED) {
        coordinator->err = TL_ERR_STALE;
    } else if (result->status == KV_PREPARED) {
        coordinator->err = TL_ERR_UNKNOWN; /* no DECIDE has this result */
    } else if (coordinator->may_be_executed &&
               (result->status == KV_TOO_MANY_RECORDS || result->status == KV_READ_ONLY)) {
        coordinator->err = TL_ERR_FULL; /* C3 */
    } else {
        keep_results(home, result->results, true);
    }
}

/* ---- RESOLVING ---- */

static void send_resolve(struct coordinator *coordinator)
{
    coordinator->stage = STAGE_RESOLVING;
    send_step(home_of(coordinator), (struct command){.type = COMMAND_RESOLVE},
              (struct attempt_step){});
}

/* The home's results are lost with the reply to the DECIDE. With an idempotency key, the next
 * attempt finds them in the record. */
static void handle_resolved(struct part *home, enum tl_err err, const struct kv_result *result)
{
    struct coordinator *coordinator = home->coordinator;
    if (err != TL_OK) {
        /* The outcome is still unknown, so the intents are left to the recovery (C2). */
        for (uint32_t i = 0; i < coordinator->parts_count; i++)
            coordinator->parts[i].may_have_intent = false;
        respond(coordinator, TL_ERR_UNKNOWN, NULL);
        return;
    }
    record_decision(home, result);
    if (is_repeatable(coordinator)) return;
    if (coordinator->outcome != ATTEMPT_ABORTED) {
        coordinator->err = TL_OK;
    } else {
        respond(coordinator, TL_ERR_UNKNOWN, NULL); /* C3 */
    }
}

/* ---- FINISHING ---- */

static bool is_writer(const struct part *part)
{
    const struct coordinator *coordinator = part->coordinator;
    return coordinator->outcome != ATTEMPT_ABORTED &&
           (coordinator->writers[coordinator->outcome] >> part->write.group & 1) != 0;
}

static void send_finish(struct coordinator *coordinator)
{
    coordinator->stage = STAGE_FINISHING;
    for (uint32_t i = 0; i + 1 < coordinator->parts_count; i++) {
        struct part *part = &coordinator->parts[i];
        if (!part->may_have_intent) continue;
        part->may_have_intent = false;
        coordinator->awaited_count += is_writer(part);
        send_step(part, (struct command){.type = COMMAND_FINISH, .is_timed = is_writer(part)},
                  (struct attempt_step){.outcome = is_writer(part) ? coordinator->outcome
                                                                   : ATTEMPT_ABORTED});
    }
}

static void handle_finished(struct part *part, enum tl_err err, const struct kv_result *result)
{
    if (!is_writer(part)) return;
    part->coordinator->awaited_count--;
    part->coordinator->may_forget &= err == TL_OK; /* C5 */
    if (err == TL_OK && result->status == KV_DELETED) part->revision = result->group_revision;
}

/* ---- the order of the stages ---- */

static void handle_outcome(struct part *part, enum tl_err err, const struct kv_result *result)
{
    static void (*const handlers[])(struct part *, enum tl_err, const struct kv_result *) = {
        [STAGE_PREPARING] = handle_prepared,
        [STAGE_DECIDING] = handle_decided,
        [STAGE_RESOLVING] = handle_resolved,
        [STAGE_FINISHING] = handle_finished,
    };
    handlers[part->coordinator->stage](part, err, result);
}

/* Returns whether the coordinator has a client for which it may begin another attempt. */
static bool may_try_again(const struct coordinator *coordinator)
{
    const struct node_write *request = coordinator->request;
    const struct node *node = coordinator->node;
    if (request == NULL || !is_transient(coordinator->err) || node_admit_request(node) != TL_OK)
        return false;
    uint64_t timeout_ns =
        request->deadline_ns - TL_MIN(request->submitted_ns, request->deadline_ns);
    return node->now_ns + TL_MIN(timeout_ns / 4, LAST_ATTEMPT_NS) < request->deadline_ns;
}

/* Responds if the attempt has failed, and no other one will follow. */
static void maybe_give_up(struct coordinator *coordinator)
{
    enum tl_err err = coordinator->err;
    if (err == TL_OK || may_try_again(coordinator)) return;
    if (err != TL_ERR_LOCKED && is_transient(err)) err = node_admit_request(coordinator->node);
    respond(coordinator, err != TL_OK ? err : TL_ERR_TIMEOUT, NULL);
}

/* Begins the next stage, after all commands of the present one have an outcome. Returns false if
 * the coordinator has ended. */
static bool begin_next_stage(struct coordinator *coordinator)
{
    struct node *node = coordinator->node;
    if (coordinator->stage == STAGE_FINISHING) {
        if (coordinator->may_forget)
            node_forget_later(node, home_of(coordinator)->write.group, coordinator->id);
        if (coordinator->request == NULL) return false;
        node->metrics.cross_retries_count++;
        /* An ordered attempt that was fenced may have been too slow for the recovery. */
        coordinator->is_ordered = coordinator->err == TL_ERR_LOCKED;
        begin_attempt(coordinator);
    } else if (coordinator->stage == STAGE_PREPARING && coordinator->err == TL_OK &&
               coordinator->request != NULL) {
        (coordinator->prepared_count + 1 < coordinator->parts_count ? send_prepare
                                                                    : send_decide)(coordinator);
    } else if (coordinator->stage == STAGE_DECIDING && coordinator->err == TL_ERR_UNKNOWN) {
        coordinator->may_be_executed |= txn_traits(coordinator->txn).may_write; /* C3 */
        if (coordinator->request != NULL && node->now_ns >= coordinator->request->deadline_ns)
            maybe_give_up(coordinator);
        send_resolve(coordinator);
    } else {
        node->metrics.cross_conflicts_count += coordinator->err == TL_ERR_LOCKED;
        maybe_give_up(coordinator);
        send_finish(coordinator);
    }
    return true;
}

static void advance(struct coordinator *coordinator)
{
    do {
        if (coordinator->stage == STAGE_FINISHING && coordinator->awaited_count == 0) {
            if (coordinator->err == TL_OK) respond_result(coordinator);
            maybe_give_up(coordinator);
        }
        if (coordinator->pending_count > 0) return;
    } while (begin_next_stage(coordinator));
    destroy(coordinator);
}

/* ---- requests ---- */

/* Returns the index of the part that has the key. */
static uint8_t owner_of(uint32_t tablets, struct bytes key)
{
    return (uint8_t)__builtin_popcount(tablets & ((UINT32_C(1) << tablet_of_key(key)) - 1));
}

/* Divides the transaction into its parts. */
static void split(struct coordinator *coordinator, uint32_t tablets)
{
    const struct txn *txn = coordinator->txn;
    uint8_t condition_owners[TXN_COMPOUND_LIST_MAX];
    for (uint32_t i = 0; i < txn->conditions_count; i++)
        condition_owners[i] = owner_of(tablets, txn->conditions[i].key);

    uint8_t *owners = xmalloc(TL_MAX(txn->ops_count[TXN_THEN] + txn->ops_count[TXN_ELSE], 1u));
    coordinator->owners[TXN_THEN] = owners;
    coordinator->owners[TXN_ELSE] = owners + txn->ops_count[TXN_THEN];

    /* The home is not among the writers: its DECIDE makes its writes, and it gets no FINISH. */
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            uint8_t owner = coordinator->owners[branch][i] = owner_of(tablets, op->key);
            if (op->type == COMMAND_GET || owner + 1u == coordinator->parts_count) continue;
            coordinator->writers[branch] |= UINT32_C(1) << coordinator->parts[owner].write.group;
        }
    }

    /* No part is larger than the whole transaction, so one buffer serves for all parts. */
    struct txn *own =
        txn_create(txn->conditions_count, txn->ops_count[TXN_THEN], txn->ops_count[TXN_ELSE]);
    for (uint32_t owner = 0; owner < coordinator->parts_count; owner++) {
        struct part *part = &coordinator->parts[owner];
        own->conditions_count = 0;
        for (uint32_t i = 0; i < txn->conditions_count; i++) {
            if (condition_owners[i] == owner)
                own->conditions[own->conditions_count++] = txn->conditions[i];
        }
        for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
            for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
                if (coordinator->owners[branch][i] == owner)
                    own->ops[branch][part->ops_count[branch]++] = txn->ops[branch][i];
            }
            own->ops_count[branch] = part->ops_count[branch];
        }
        part->encoded = txn_encode(own);
        TL_ASSERT(part->encoded->count <= TXN_BYTES_MAX);
        part->is_timed = txn_traits(own).is_timed;
    }
    txn_destroy(own);
}

static enum tl_err admit(struct node *node, const struct node_write *request, uint32_t tablets)
{
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) return err;
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        /* The locks in the other tablets would only delay other requests. */
        if ((tablets >> tablet & 1) != 0 && node_tablet_lacks_quorum(node, tablet))
            return TL_ERR_NO_QUORUM;
    }
    if (node_begin_request(node, NODE_ACROSS_TABLETS, request->tenant, request->entry->count))
        return TL_OK;
    node->metrics.writes_refused_count++;
    return TL_ERR_FULL;
}

enum tl_err node_coordinate(struct node *node, struct node_write *request)
{
    struct command command;
    enum tl_err err = command_decode(entry_payload(request->entry), &command);
    TL_ASSERT(err == TL_OK && command.type == COMMAND_TXN);
    TL_ASSERT(!command.is_compound || command.format >= FORMATS_LONG_PARTS);
    struct txn *txn = txn_of_command(&command);
    uint32_t tablets = txn_tablets(txn);
    TL_ASSERT(__builtin_popcount(tablets) > 1 && !txn_traits(txn).needs_one_group);

    err = admit(node, request, tablets);
    if (err != TL_OK) {
        txn_destroy(txn);
        return err;
    }

    struct coordinator *coordinator = request->coordinator = create(node, tablets);
    coordinator->request = request;
    coordinator->entry = TL_TAKE(&request->entry);
    coordinator->command = command;
    coordinator->txn = txn;
    coordinator->tenant = request->tenant;
    split(coordinator, tablets);

    request->submitted_ns = node->now_ns;
    node->metrics.cross_transactions_count++;
    begin_attempt(coordinator);
    if (coordinator->pending_count > 0) return TL_OK;

    /* No PREPARE was accepted, and the callback must not be called before this function returns. */
    err = coordinator->err;
    request->entry = buf_acquire(coordinator->entry);
    request->coordinator = NULL;
    coordinator->request = NULL;
    destroy(coordinator);
    return err;
}

void node_coordinator_cancel(struct node_write *request)
{
    TL_TAKE(&request->coordinator)->request = NULL;
}

void node_recover_attempt(struct node *node, raft_group tablet, const struct attempt_item *item)
{
    bool is_intent = item->kind == ENV_KEY_INTENT;
    uint32_t participants = is_intent ? UINT32_C(1) << tablet : item->writers;
    raft_group home = is_intent ? item->home : tablet;
    if (participants >> home != 0) return; /* no coordinator of this version chooses such a home */
    struct coordinator *coordinator = create(node, participants | UINT32_C(1) << home);
    node->attempts.recoveries_count++;
    node->metrics.cross_recoveries_count++;
    coordinator->id = item->id;
    coordinator->writers[TXN_THEN] = coordinator->writers[TXN_ELSE] = participants;
    coordinator->outcome = is_intent ? ATTEMPT_ABORTED : (enum attempt_outcome)item->branch;
    coordinator->may_forget = !is_intent;
    for (uint32_t i = 0; i + 1 < coordinator->parts_count; i++)
        coordinator->parts[i].may_have_intent = true;
    (is_intent ? send_resolve : send_finish)(coordinator);
    advance(coordinator);
}

uint64_t node_next_nonce(struct node *node)
{
    return node->incarnation + ++node->attempts.count;
}
