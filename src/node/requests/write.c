/* write.c - a write from its arrival to its outcome.
 *
 * A write comes from node_write() or from a peer. Its states:
 *
 *   QUEUED     Waits to be proposed or forwarded. Fails if no leader is found in time, if a size
 *              limit is reached, or at its deadline. Renewals wait here for others (renewals.c),
 *              and other writes for overloaded tables (delay.c).
 *   PROPOSED   Was appended to the Raft log while this node was the leader, and keeps waiting if
 *              leadership is lost. Succeeds when its entry is applied, and fails if an entry of
 *              another term replaces it. At its deadline the outcome is unknown.
 *   LOCKED     Waits on the leader for a lock or a hold, which the leader has seen before the
 *              proposal or in the entry's result. Is proposed again when that has gone. Fails
 *              shortly before its deadline, so that a peer still learns that it was not executed.
 *   FORWARDED  Was sent to the leader, and waits for the reply. Returns to QUEUED if sending failed
 *              or the receiver refused it. If the connection breaks, a write with an
 *              Idempotency-Key returns to QUEUED; any other has an unknown outcome. At its deadline
 *              the outcome is unknown.
 *   CHECKPOINT Requests a checkpoint, and waits on the leader of group 0 (fetch/checkpoint.c).
 *   KEPT       Was accepted without a quorum (tentative.c). Succeeds once it is on the local disk.
 *
 * If this node cannot reach the leader but another node reports that it can (peers/reports.c), the
 * write is forwarded to that node, the "relay", which passes it on.
 *
 * A write fails with an error that means "not executed" only if no copy of it can still be
 * committed. Once a write with an Idempotency-Key has to be sent again, its first copy may have
 * been executed (may_be_executed), so any later error is reported as "outcome unknown". Several
 * copies may reach the log, but the state machine recognizes the key and executes only one.
 *
 * Invariants, checked by write_check() when a write enters a state and when it ends:
 *   1. a write owns its log entry while it may still be sent; proposing hands the entry to Raft.
 *   2. a write has a request id, and is found by it in forwards.slots, exactly while FORWARDED.
 *   3. a peer's write is forwarded only if the peer has asked this node to be a relay, and then
 *      only to the leader. A write that may be in a log is never accepted without a quorum.
 *   4. the proposed writes of a group are listed in log order.
 */

#include "requests.h"

enum write_state {
    WRITE_IDLE = 0,
    WRITE_QUEUED = 1,    /* not in a Raft log yet; waiting for a leader or for earlier writes */
    WRITE_PROPOSED = 2,  /* appended to the Raft log of this node, which was the leader */
    WRITE_FORWARDED = 3, /* sent to another node; waiting for that node's reply */
    WRITE_ENDING = 4,    /* failed; the event loop has yet to report the error to the caller */
    WRITE_KEPT = 5,   /* accepted without a quorum; waiting to become durable on the local disk */
    WRITE_LOCKED = 6, /* not executed; waiting for the end of a lock or a hold */
    WRITE_CHECKPOINT = 7, /* waiting for a checkpoint; never enters a log */
};

#define LOCKED_MAX 512u /* the limit of a tablet's writes in the state LOCKED */
#define LOCKED_RECHECK_NS 100000000ull
/* The time for which a waiting command on many keys keeps back PREPAREs. */
#define WIDE_CLAIM_NS 1000000000ull
#define FOREIGN_CLAIM_NS 50000000ull /* the time for which a revocation delays another tenant */
/* The size limit of an entry in a reserved place, where its bytes are not counted. */
#define RESERVED_BYTES_MAX 8192u

static_assert(NODE_SLOTS_MAX <= UINT16_MAX + 1u, "slots are numbered in 16 bits");

/* ---- lists ---- */

TL_LIST_DEFINE(write_list, node_write);

static struct write_list *list_of(struct node *node, const struct node_write *write)
{
    struct node_group *group = node_find_route(node, write->group);
    /* A node tracks every Raft group, even those of which it has no replica. */
    TL_ASSERT(group != NULL);
    TL_ASSERT(write->state != WRITE_IDLE);
    switch ((enum write_state)write->state) {
    case WRITE_QUEUED:
        return &group->writes.queued;
    case WRITE_PROPOSED:
        return &group->writes.proposed;
    case WRITE_FORWARDED:
        return &group->writes.forwarded;
    case WRITE_LOCKED:
        return &group->writes.locked;
    case WRITE_CHECKPOINT:
        return &node->checkpoints.requests;
    case WRITE_KEPT:
        return &node->outbox.writes;
    case WRITE_ENDING:
    case WRITE_IDLE:
        break;
    }
    TL_ASSERT(write->state == WRITE_ENDING);
    return &node->requests.writes_ending;
}

/* ---- slots, which map request ids to forwarded writes ---- */

static void allocate_slot(struct node *node, struct node_write *write)
{
    TL_ASSERT(write->request_id == 0);
    /* The table of forwarded writes has a slot for every request that can be waiting. */
    TL_ASSERT(node->forwards.slots_free_count > 0);
    uint32_t slot = node->forwards.slots_free[--node->forwards.slots_free_count];
    TL_ASSERT(node->forwards.slots[slot] == NULL);
    node->forwards.slots[slot] = write;
    write->request_id = node_next_sequence(node) * NODE_SLOTS_MAX + slot;
}

static void free_slot(struct node *node, struct node_write *write)
{
    uint32_t slot = (uint32_t)(write->request_id % NODE_SLOTS_MAX);
    TL_ASSERT(node->forwards.slots[slot] == write);
    TL_ASSERT(node->forwards.slots_free_count < NODE_SLOTS_MAX);
    node->forwards.slots[slot] = NULL;
    node->forwards.slots_free[node->forwards.slots_free_count++] = (uint16_t)slot;
    write->request_id = 0;
}

/* ---- transitions ---- */

static void write_check(const struct node *node, const struct node_write *write)
{
    TL_ASSERT(write->on_done != NULL);
    /* (2) Only a write that is forwarded to another node has a request id. */
    TL_ASSERT((write->request_id != 0) == (write->state == WRITE_FORWARDED));
    switch ((enum write_state)write->state) {
    case WRITE_QUEUED:
    case WRITE_LOCKED:
    case WRITE_CHECKPOINT:
        TL_ASSERT(write->entry != NULL); /* (1) a write that may still be sent owns its log entry */
        break;
    case WRITE_PROPOSED:
        TL_ASSERT(write->entry == NULL); /* (1) the Raft core owns the entry of a proposed write */
        TL_ASSERT(write->index > 0);
        TL_ASSERT(write->term > 0);
        break;
    case WRITE_FORWARDED:
        /* (1) A forwarded write keeps its log entry, to be able to resend it. */
        TL_ASSERT(write->entry != NULL);
        /* (2) A forwarded write can be found by its request id. */
        TL_ASSERT(node->forwards.slots[write->request_id % NODE_SLOTS_MAX] == write);
        /* (3) A peer's write is forwarded only if the peer asked for that. */
        TL_ASSERT(!write->is_inbound || write->is_relayed);
        TL_ASSERT(write->forwarded_to != RAFT_ID_NONE);
        TL_ASSERT(write->forwarded_to != node->self);
        break;
    case WRITE_KEPT:
        TL_ASSERT(write->is_tentative);
        /* (3) A write that may be in a Raft log is never accepted without a quorum. */
        TL_ASSERT(!write->may_be_executed);
        break;
    case WRITE_ENDING:
        TL_ASSERT(write->outcome != TL_OK);
        break;
    case WRITE_IDLE:
        TL_ASSERT(false); /* a write is idle only before it is submitted and after it has ended */
    }
}

static void leave_state(struct node *node, struct node_write *write)
{
    write_list_remove(list_of(node, write), write);
    if (write->state == WRITE_FORWARDED) free_slot(node, write);
    if (write->state == WRITE_LOCKED) {
        struct group_writes *writes = &node_find_route(node, write->group)->writes;
        if (--writes->locked_count == 0) lock_set_clear(&writes->claims);
    }
    write->state = WRITE_IDLE;
}

static void enter_state(struct node *node, struct node_write *write, enum write_state state)
{
    TL_ASSERT(write->state == WRITE_IDLE);
    write->state = state;
    write_list_push(list_of(node, write), write);
    write_check(node, write);
}

/* Removes the write from its list, frees its log entry, and stops counting it as a waiting
 * request. */
static void forget(struct node *node, struct node_write *write)
{
    write_check(node, write);
    leave_state(node, write);
    buf_release(TL_TAKE(&write->entry));
    if (write->has_renewal_slot) {
        node->requests.renewals_count--;
    } else {
        node_end_request(node, write->share, write->tenant, write->entry_bytes);
    }
}

void node_count_write(struct node *node, const struct node_write *write, enum tl_err err,
                      const struct kv_result *result)
{
    struct node_metrics *metrics = &node->metrics;
    /* A peer's write is counted in that peer's metrics. */
    if (write->is_inbound || write->is_internal) return;
    if (err == TL_OK) {
        metrics->writes_ok_count++;
        if ((result->flags & KV_RESULT_REPLAYED) != 0) metrics->idempotent_retries_count++;
        histogram_add(&metrics->write_us, (node->now_ns - write->submitted_ns) / 1000);
    } else if (err == TL_ERR_UNKNOWN) {
        metrics->writes_unknown_count++;
    } else {
        metrics->writes_failed_count++;
    }
}

void node_write_finish(struct node *node, struct node_write *write, enum tl_err err,
                       const struct kv_result *result)
{
    TL_ASSERT((err == TL_OK) == (result != NULL));
    /* A refusal leaves no record, so an earlier copy may still be executed afterwards. */
    if (write->may_be_executed && (err != TL_OK || result->status == KV_READ_ONLY)) {
        err = TL_ERR_UNKNOWN;
        result = NULL;
    }
    forget(node, write);
    node_count_write(node, write, err, result);
    write->on_done(write, err, result);
}

void node_write_finish_later(struct node *node, struct node_write *write, enum tl_err err)
{
    TL_ASSERT(err != TL_OK);
    TL_ASSERT(write->state != WRITE_ENDING);
    leave_state(node, write);
    write->outcome = err;
    enter_state(node, write, WRITE_ENDING);
}

void node_deliver_writes(struct node *node)
{
    while (node->requests.writes_ending.first != NULL && !node->is_failed) {
        struct node_write *write = node->requests.writes_ending.first;
        TL_ASSERT(write->state == WRITE_ENDING);
        node_write_finish(node, write, (enum tl_err)write->outcome, NULL);
    }
}

void node_write_requeue(struct node *node, struct node_write *write)
{
    TL_ASSERT(write->state == WRITE_FORWARDED);
    leave_state(node, write);
    write->retry_ns = node->now_ns + NODE_FORWARD_RETRY_NS;
    enter_state(node, write, WRITE_QUEUED);
    node->requests.check_ns = TL_MIN(node->requests.check_ns, write->retry_ns);
}

static struct node_write *find_kept(const struct node_outbox *outbox)
{
    struct node_write *write = outbox->writes.first;
    while (write != NULL && write->outbox_number > outbox->durable) write = write->next;
    return write;
}

/* Acknowledges the writes accepted without a quorum that are now on disk. The search restarts from
 * the front after each write, because a callback may end other requests. */
void node_deliver_kept(struct node *node)
{
    struct node_write *write = NULL;
    while (!node->is_failed && (write = find_kept(&node->outbox)) != NULL) {
        struct kv_result result = {
            .status = (enum kv_status)write->outbox_status,
            .time_us = write->outbox_time_us,
        };
        if (result.status == KV_READ_ONLY)
            result.results = group_state_message(&node_find_route(node, write->group)->state.group);
        node_write_finish(node, write, TL_OK, &result);
    }
}

/* ---- arrival ---- */

static bool asks_for_checkpoint(const struct node *node, const struct node_write *write)
{
    return write->group == 0 && node_is_sharded(node) &&
           command_type_of(entry_payload(write->entry)) == COMMAND_HOLD;
}

/* Counts the write as a waiting request. A renewal prefers a reserved place, and a command that
 * ends locks takes one if no other is left. */
static bool count_as_waiting(struct node *node, struct node_write *write)
{
    /* Any client may ask for checkpoints, which must not take the places of administrative
     * requests. */
    write->share = asks_for_checkpoint(node, write) ? NODE_ACROSS_TABLETS : write->group;
    bool has_reserve = node->requests.renewals_count < NODE_RENEWALS_MAX &&
                       write->share != NODE_ACROSS_TABLETS &&
                       write->entry->count <= RESERVED_BYTES_MAX;
    /* Touches that wait for locks must leave places for the commands that end the locks. */
    bool has_spare =
        !node_is_sharded(node) || node->requests.renewals_count < NODE_RENEWALS_MAX / 2;
    enum command_type type = command_type_of(entry_payload(write->entry));
    write->has_renewal_slot = command_has_flag(type, CMD_RENEWAL) && has_reserve && has_spare;
    if (!write->has_renewal_slot &&
        !node_begin_request(node, write->share, write->tenant, write->entry->count)) {
        write->has_renewal_slot = has_reserve && command_has_flag(type, CMD_URGENT);
        if (!write->has_renewal_slot) return false;
    }
    node->requests.renewals_count += write->has_renewal_slot;
    return true;
}

/* Returns when the writes with needs_leader end, or NODE_NEVER. The delay hides an ordinary
 * election. A replica that has just started has not lost a leader. */
static uint64_t leaderless_abort_ns(const struct node_group *group)
{
    if (group->raft == NULL || group->leader.caught_up_ns == 0 || !node_group_lacks_leader(group))
        return NODE_NEVER;
    return node_group_leader_wait_end_ns(group, group->leader.since_ns);
}

enum tl_err node_write_submit(struct node *node, struct node_write *write)
{
    enum tl_err err = node_admit_request(node);
    /* A stopping node completes the transactions that it coordinates. */
    bool is_finishing = write->is_internal && !node->is_failed && !node->flush.has_stop_index;
    if (err != TL_OK && !(err == TL_ERR_STOPPING && is_finishing)) return err;

    TL_ASSERT(node_find_route(node, write->group) != NULL);
    TL_ASSERT(write->entry != NULL);
    TL_ASSERT(write->on_done != NULL);
    TL_ASSERT(write->entry->count > ENTRY_HEADER_BYTES);
    if (!count_as_waiting(node, write)) {
        node->metrics.writes_refused_count++;
        return TL_ERR_FULL;
    }

    write->state = WRITE_IDLE;
    write->submitted_ns = node->now_ns;
    write->proposed_ns = 0;
    write->committed_ns = 0;
    write->may_be_executed = false;
    write->retry_ns = 0;
    write->peer_wait_ns = 0;
    write->renewal_round = 0;
    write->request_id = 0;
    write->forwarded_to = RAFT_ID_NONE;
    write->waits_for_time = false;
    write->causal_token_round = 0;
    write->entry_bytes = write->entry->count;
    write->is_tentative = false;
    write->was_locked = write->is_served = write->was_delayed = false;
    write->is_prepare = command_type_of(entry_payload(write->entry)) == COMMAND_PREPARE;

    node->requests.has_new = true;
    uint64_t check_ns = TL_MIN(write->deadline_ns, node->now_ns + NODE_LEADER_WAIT_NS);
    if (write->may_be_tentative) {
        check_ns = TL_MIN(check_ns, node_group_alone_ns(node_find_route(node, write->group)));
    }
    if (write->needs_leader) {
        check_ns = TL_MIN(check_ns, leaderless_abort_ns(node_find_route(node, write->group)));
    }
    node->requests.check_ns = TL_MIN(node->requests.check_ns, check_ns);
    enter_state(node, write, WRITE_QUEUED);
    return TL_OK;
}

enum tl_err node_write(struct node *node, struct node_write *write)
{
    node_enter(node);
    write->is_inbound = false;
    write->is_relayed = false;
    write->is_internal = false;
    write->coordinator = NULL;
    if (write->group != NODE_ACROSS_TABLETS) return node_write_submit(node, write);
    *write = (struct node_write){.group = write->group,
                                 .tenant = write->tenant,
                                 .entry = write->entry,
                                 .deadline_ns = write->deadline_ns,
                                 .on_done = write->on_done,
                                 .context = write->context};
    return node_coordinate(node, write);
}

void node_write_cancel(struct node *node, struct node_write *write)
{
    node_enter(node);
    if (write->coordinator != NULL) node_coordinator_cancel(write);
    if (write->state != WRITE_IDLE) forget(node, write);
}

/* ---- writes that wait for locks ---- */

struct command node_write_command(const struct node_write *write)
{
    struct command command;
    enum tl_err err = command_decode(entry_payload(write->entry), &command);
    /* The command was encoded by this node, or validated when it arrived from a peer. */
    TL_ASSERT(err == TL_OK);
    return command;
}

/* Returns whether the command may wait for what blocks it. An attempt with intents must not wait
 * for a hold, because the checkpoint waits for these intents. */
static bool may_wait(const struct node_group *group, const struct command *command)
{
    bool is_held = group->state.group.hold_id != 0;
    if (command->type == COMMAND_HOLD) return false;
    if (command->type == COMMAND_DECIDE) return !is_held;
    if (command->type != COMMAND_PREPARE) return true;
    return attempt_step_of(command).wait >=
           (is_held ? PREPARE_WAITS_ALWAYS : PREPARE_WAITS_FOR_LOCKS);
}

/* Returns whether the leader keeps the command back. A PREPARE also yields to the writes that are
 * waiting, which could otherwise starve. This only saves entries and makes the order fair; the
 * state machine enforces the locks. */
static bool is_blocked(const struct node_group *group, const struct node_write *write,
                       const struct command *command)
{
    const struct node *node = group->node;
    const struct group_writes *writes = &group->writes;
    if (kv_is_blocked(&group->state.group, &group->state.attempts, command)) return true;
    if (!write->is_prepare) return false;
    /* A tenant may have taken all intents while it was alone, but cannot replace them now. */
    if (group->state.group.intents_count >= KV_INTENTS_MAX &&
        node_tenant_is_limited(node, write->tenant))
        return true;
    uint64_t delay_ns =
        write->tenant == writes->claims_all_tenant ? WIDE_CLAIM_NS : FOREIGN_CLAIM_NS;
    return lock_set_conflicts(&writes->claims, command) ||
           node->now_ns < TL_MIN(writes->claims_all_ns, write->submitted_ns + delay_ns);
}

/* Reserves the keys of a waiting write against later PREPAREs. A revocation does not name its keys,
 * and so claims all keys. */
static void claim(struct node_group *group, const struct node_write *write,
                  const struct command *command)
{
    struct group_writes *writes = &group->writes;
    uint64_t until_ns = write->submitted_ns + WIDE_CLAIM_NS;
    lock_set_add(&writes->claims, command, 0);
    if (command->type == COMMAND_DELETE_RANGE && group->node->now_ns < until_ns)
        lock_set_add_range(&writes->claims, command->key, command->value);
    if (command->type == COMMAND_REVOKE && until_ns > writes->claims_all_ns) {
        writes->claims_all_ns = until_ns;
        writes->claims_all_tenant = write->tenant;
    }
}

static raft_id sender_of(const struct node *node, struct node_write *write)
{
    if (!write->is_inbound) return node->self;
    return TL_CONTAINER_OF(write, struct node_inbound, write)->peer;
}

/* Returns whether another write of the tenant may wait for a lock. Beside other tenants, its first
 * write may always wait. */
static bool has_waiting_place(const struct node_group *group, uint16_t tenant)
{
    const struct group_writes *writes = &group->writes;
    if (!node_tenant_is_limited(group->node, tenant)) return writes->locked_count < LOCKED_MAX;
    uint32_t own_count = 0;
    for (const struct node_write *write = writes->locked.first; write != NULL; write = write->next)
        own_count += write->tenant == tenant;
    return !tenant_exceeds_share(own_count, writes->locked_count, LOCKED_MAX);
}

/* Returns whether the tenant has more than its share of the tablet's intents or of their bytes,
 * including the intents that are proposed. */
static bool has_too_many_intents(const struct node_group *group, uint16_t tenant)
{
    if (!node_tenant_is_limited(group->node, tenant)) return false;
    const struct kv_state *state = &group->state;
    struct node_load own = {0, 0};
    struct node_load all = {(uint32_t)state->group.intents_count, state->attempts.parts_bytes};
    for (const struct kv_attempt *attempt = state->attempts.first; attempt != NULL;
         attempt = attempt->next) {
        if (attempt->source.tenant == tenant) node_load_add(&own, attempt->source.bytes);
    }
    for (const struct node_write *write = group->writes.proposed.first; write != NULL;
         write = write->next) {
        if (!write->is_prepare) continue;
        node_load_add(&all, write->entry_bytes);
        if (write->tenant == tenant) node_load_add(&own, write->entry_bytes);
    }
    return tenant_exceeds_share(own.count, all.count, KV_INTENTS_MAX) ||
           tenant_exceeds_share(own.bytes, all.bytes, KV_INTENTS_BYTES_MAX);
}

static uint64_t choose_lock_deadline_ns(const struct node_group *group,
                                        const struct node_write *write,
                                        const struct command *command)
{
    /* An attempt may need a commit in each tablet up to its home. */
    raft_group home = write->is_prepare ? attempt_step_of(command).home : 0;
    uint32_t commits_count = TL_MAX(home, group->id) - group->id + 1;
    uint64_t deadline_ns =
        node_lock_deadline_ns(group->node, write->submitted_ns, write->deadline_ns, commits_count);
    /* Clients that fail together in an overloaded queue would return together, and fail again. */
    uint64_t wait_ns = deadline_ns - TL_MIN(write->submitted_ns, deadline_ns);
    return deadline_ns - prng_below(&group->node->prng, wait_ns / 8 + 1);
}

/* Makes a write wait for a lock, or fails it. The write must certainly not have been executed. */
static void wait_for_lock(struct node_group *group, struct node_write *write,
                          const struct command *command)
{
    struct node *node = group->node;
    struct group_writes *writes = &group->writes;
    if (!may_wait(group, command) || !has_waiting_place(group, write->tenant)) {
        node_write_finish_later(node, write,
                                may_wait(group, command) ? TL_ERR_FULL : TL_ERR_LOCKED);
        return;
    }

    /* A write that a lock has refused after its proposal returns to its place in the order of
     * arrival, so enter_state(), which appends, cannot be used. */
    leave_state(node, write);
    write->state = WRITE_LOCKED;
    struct node_write *previous = writes->locked.last;
    while (previous != NULL && previous->submitted_ns > write->submitted_ns)
        previous = previous->previous;
    struct node_write *next = previous != NULL ? previous->next : writes->locked.first;
    write_list_insert(&writes->locked, next, write);
    write_check(node, write);

    if (writes->locked_count++ == 0) writes->recheck_ns = node->now_ns + LOCKED_RECHECK_NS;
    claim(group, write, command);

    node->metrics.lock_waits_count += !write->was_locked;
    if (!write->was_locked)
        write->lock_deadline_ns = choose_lock_deadline_ns(group, write, command);
    write->was_locked = true;
    node->requests.check_ns =
        TL_MIN(node->requests.check_ns, TL_MIN(writes->recheck_ns, write->lock_deadline_ns));
}

/* ---- proposals ---- */

/* Chooses the timestamp of the write's log entry. It must not be below the client's causal token
 * (the newest timestamp that the client has seen), so that dependent writes are ordered even across
 * Raft groups. Timestamps may only advance at a limited rate (log_time.h), so the write may have to
 * wait. Returns false then, or if the write has failed because the token is too far in the
 * future. */
static bool choose_time(struct node_group *group, struct node_write *write,
                        uint64_t causal_token_us, uint64_t *time_us)
{
    struct node *node = group->node;
    if (node_group_token_is_ahead(group, causal_token_us)) {
        node_write_finish_later(node, write, TL_ERR_AHEAD);
        return false;
    }
    *time_us = node_group_time_us(group, TL_MAX(*time_us, causal_token_us));
    if (causal_token_us <= TL_MAX(*time_us, raft_last_time_us(group->raft) + 1)) return true;
    write->waits_for_time = true;
    write->retry_ns = node_group_time_wait_ns(group, causal_token_us);
    node->requests.check_ns = TL_MIN(node->requests.check_ns, write->retry_ns);
    return false;
}

/* Returns true if the write must keep waiting for the leader's log timestamps to reach the newest
 * timestamp that its client has seen. To avoid decoding the command again, this uses the end of the
 * wait that choose_time() estimated, unless the Raft term has changed since. */
static bool is_waiting_for_time(const struct node_group *group, const struct node_write *write)
{
    TL_ASSERT(raft_role_of(group->raft) == RAFT_LEADER);
    return write->waits_for_time && group->node->now_ns < write->retry_ns &&
           group->log.time.term == raft_leadership_of(group->raft).term;
}

/* The inputs to propose_one() that are the same for all writes in one pass over the queue. */
struct proposing {
    uint64_t time_us;
    bool lacks_space; /* true if at least the large writes are refused */
    bool limits_rate; /* true if writes may have to wait for the tables (delay.c) */
};

/* Returns whether the leader must apply another entry before it can propose the command. The clock
 * for key expiry is up to date only after the first entry of the leader's term. A command of a
 * new format waits until the group has copied the mark of group 0 (peers/formats.c). */
static bool awaits_entry(const struct node_group *group, const struct command *command)
{
    if (command->is_timed && !node_group_may_stamp(group)) return true;
    return !command_is_enabled(command, group->state.group.formats);
}

/* Returns whether the disks have space for the write. Otherwise it has failed, or has to wait. */
static bool admit_space(struct node_group *group, struct node_write *write,
                        const struct command *command, uint64_t effect_bytes,
                        const struct proposing *proposing)
{
    struct node *node = group->node;

    /* Changes of the placement are exempt, because adding or replacing members is a way to get free
     * space. */
    if (proposing->lacks_space && !node_command_is_placement(group->id, command)) {
        enum space_need need = node_command_need(group, command, write->entry_bytes, effect_bytes);
        enum tl_err err = node_group_space(group, need);
        if (err != TL_OK) {
            node->metrics.writes_without_space_count++;
            node_write_finish_later(node, write, err);
            return false;
        }
    }

    if (!node_group_effect_must_wait(group, effect_bytes)) return true;
    group->writes.awaits_entry = true;
    node_write_delay(node, write);
    return false;
}

/* Proposes a write, or fails it. The write keeps its state if it has to wait for something other
 * than a lock. */
static void propose_one(struct node_group *group, struct node_write *write,
                        const struct command *command, const struct proposing *proposing)
{
    struct node *node = group->node;
    TL_ASSERT(write->state == WRITE_QUEUED || write->state == WRITE_LOCKED);
    TL_ASSERT(write->group == group->id);

    /* These checks come before the proposal, while the client can still be told that the write was
     * not executed. */
    if (node_group_is_stalled(group) && !command_has_flag(command->type, CMD_PASSES_STALL)) {
        node_write_finish_later(node, write, TL_ERR_STALLED);
        return;
    }
    if (write->is_prepare && has_too_many_intents(group, write->tenant)) {
        node_write_finish_later(node, write, TL_ERR_FULL);
        return;
    }

    if (awaits_entry(group, command)) {
        group->writes.awaits_entry = true;
        return;
    }

    uint64_t effect_bytes = node_group_effect_bytes(group, command);
    if (!admit_space(group, write, command, effect_bytes, proposing)) return;
    uint32_t records_allowed =
        proposing->lacks_space ? node_group_records_allowed(group, command) : UINT32_MAX;

    /* The leader writes its times and limits into the entry, so that all replicas apply the command
     * with the same values. */
    uint64_t time_us = proposing->time_us;
    if (!choose_time(group, write, command->causal_token_us, &time_us)) return;
    node_stamp_records(node, write->entry, command, records_allowed);
    if (command->is_timed) node_group_stamp(group, write->entry);
    node_group_stamp_clock(group, &write->entry, proposing->time_us);
    raft_index index = 0;
    raft_term term = 0;
    enum tl_err err = raft_propose(group->raft, write->entry, time_us, &index, &term);
    /* The write stays queued, and is later forwarded to the new leader. */
    if (err == TL_ERR_NOT_LEADER) return;
    if (err != TL_OK) {
        node_write_finish_later(node, write, err);
        return;
    }

    write->entry = NULL; /* the Raft core owns the entry now */
    group->writes.turn_bytes += write->entry_bytes;
    node_count_proposed(node, write->entry_bytes);
    node_group_charge_effect(group, index, term, command->type, effect_bytes);
    const struct node_write *previous = group->writes.proposed.last;
    TL_ASSERT(index > group->core.commit);
    /* (4) Proposed writes are listed in log order. */
    TL_ASSERT(previous == NULL || previous->term < term || previous->index < index);

    write->index = index;
    write->term = term;
    write->proposed_ns = node->now_ns;
    leave_state(node, write);
    enter_state(node, write, WRITE_PROPOSED);
    if (proposing->limits_rate) node_group_charge_write(group, write);
    if (command->ttl_s != 0) node_renewals_note_ttl(node, command->ttl_s);
}

static void propose_queued(struct node_group *group, struct node_write *write,
                           const struct proposing *proposing)
{
    if (proposing->limits_rate && !node_group_admit_write(group, write)) return;
    const struct command command = node_write_command(write);
    if (asks_for_checkpoint(group->node, write)) {
        leave_state(group->node, write);
        enter_state(group->node, write, WRITE_CHECKPOINT);
    } else if (is_blocked(group, write, &command)) {
        wait_for_lock(group, write, &command);
    } else {
        propose_one(group, write, &command, proposing);
    }
}

/* Proposes the waiting writes that are no longer blocked, in the order of their arrival. Commands
 * that take no locks go first, because they delay no PREPARE. */
static void propose_unlocked(struct node_group *group, const struct proposing *proposing)
{
    struct node *node = group->node;
    struct group_writes *writes = &group->writes;
    if (writes->locked.first == NULL || node->now_ns < writes->recheck_ns) return;
    writes->recheck_ns = node->now_ns + LOCKED_RECHECK_NS;
    node->requests.check_ns = TL_MIN(node->requests.check_ns, writes->recheck_ns);
    lock_set_clear(&writes->claims);

    for (uint32_t sweep = 0; sweep < 2; sweep++) {
        for (struct node_write *write = writes->locked.first, *next; write != NULL; write = next) {
            next = write->next;
            if (sweep == 0 && write->is_prepare) {
                /* Each PREPARE of a failed coordinator would keep its keys for a second. */
                if (!node_sender_is_alive(node, sender_of(node, write), write->submitted_ns))
                    node_write_finish_later(node, write, TL_ERR_LOCKED);
                continue;
            }

            const struct command command = node_write_command(write);
            bool is_free = write->is_prepare == (sweep == 1) && !is_blocked(group, write, &command);
            if (sweep == 1) claim(group, write, &command);
            if (is_free && writes->turn_bytes >= node_limit(node, NODE_PUSH_TURN_BYTES)) {
                writes->has_more = true;
                writes->recheck_ns = 0;
            } else if (is_free) {
                propose_one(group, write, &command, proposing);
            } else if (!may_wait(group, &command)) {
                node_write_finish_later(node, write, TL_ERR_LOCKED);
            }
        }
    }
}

/* Returns the waiting writes to the queue, because this replica no longer proposes writes. */
static void requeue_locked(struct node_group *group)
{
    for (struct node_write *write; (write = group->writes.locked.first) != NULL;) {
        leave_state(group->node, write);
        enter_state(group->node, write, WRITE_QUEUED);
    }
}

/* Returns true if the write's causal token (the newest log timestamp that its client has seen) is
 * plausible. A token far in the future is either invalid or from an entry that this replica lacks.
 * To find out, this function requests a Raft read index and returns false. It fails the write if
 * the token is still too far ahead once that index has been applied. */
static bool is_token_known(struct node_group *group, struct node_write *write)
{
    /* Without a usable local replica, only the leader can validate the client's timestamp. */
    if (group->raft == NULL || node_group_is_damaged(group)) return true;
    if (!node_group_token_is_ahead(group, write->causal_token_us)) return true;
    TL_ASSERT(write->state == WRITE_QUEUED);
    if (write->causal_token_round == 0) write->causal_token_round = raft_read(group->raft);
    bool is_over = group->core.reads_ready_round >= write->causal_token_round &&
                   group->state.group.index >= group->core.read_index;
    if (is_over) node_write_finish_later(group->node, write, TL_ERR_AHEAD);
    return false;
}

/* Sends the write to `peer`, which is the leader or a node that passes the write on to the
 * leader. */
static void forward_one(struct node_group *group, struct node_write *write, raft_id peer,
                        bool is_relay)
{
    struct node *node = group->node;
    TL_ASSERT(peer != RAFT_ID_NONE);
    TL_ASSERT(peer != node->self);
    if (!is_token_known(group, write)) return;
    if (write->forwarded_to == peer && node->now_ns < write->retry_ns) return;
    /* A write that is past its deadline is not sent; expire_queued() fails it shortly. */
    if (write->deadline_ns <= node->now_ns) return;

    leave_state(node, write);
    allocate_slot(node, write);
    uint64_t left_ms = (write->deadline_ns - node->now_ns) / 1000000;
    const struct forward forward = {
        .is_relay = is_relay,
        .request_id = write->request_id,
        .group = group->id,
        .tenant = write->tenant,
        .timeout_ms = (uint32_t)TL_MIN(left_ms, UINT32_MAX),
        .command = entry_payload(write->entry),
    };
    write->forwarded_to = peer;
    enter_state(node, write, WRITE_FORWARDED);

    struct buf *frame = forward_encode(&forward);
    group->writes.turn_bytes += write->entry_bytes;
    if (!node->io.send(node->io.context, peer, PEER_CLASS_FORWARD, frame)) {
        /* The message could not be sent, so the write is retried later. */
        node_write_requeue(node, write);
        return;
    }
    write->proposed_ns = node->now_ns;
    node->metrics.frames_sent_count++;
    node->metrics.writes_forwarded_count++;
}

/* Returns true if the leader has sent a message within the election timeout. Writes are not
 * forwarded to a silent leader, because a lost write without an Idempotency-Key has an unknown
 * outcome. */
static bool can_forward(const struct node_group *group)
{
    TL_ASSERT(group->raft == NULL || raft_role_of(group->raft) != RAFT_LEADER);
    struct node *node = group->node;
    if (group->leader.id == RAFT_ID_NONE || group->leader.id == node->self) return false;
    const struct node_peer *leader = node_find_peer(node, group->leader.id);
    return leader != NULL && node->now_ns < leader->heard_ns + node->options.election_timeout_ns;
}

/* Returns true if this node may relay a peer's write to the leader. A relay makes only one attempt;
 * after a refusal, the node that the client is connected to decides whether to retry. */
static bool may_relay(const struct node_write *write, bool is_leader_heard)
{
    return write->is_relayed && is_leader_heard && write->forwarded_to == RAFT_ID_NONE;
}

/* Fails the queued writes of a group that has no healthy replica. */
static void refuse_damaged(struct node_group *group)
{
    while (group->writes.queued.first != NULL) {
        struct node_write *write = group->writes.queued.first;
        node_write_finish_later(group->node, write,
                                write->may_be_executed ? TL_ERR_UNKNOWN : TL_ERR_DAMAGED);
    }
}

void node_group_push_writes(struct node_group *group)
{
    group->writes.has_more = false;
    group->writes.awaits_entry = false;
    if (group->writes.queued.first == NULL && group->writes.locked.first == NULL) return;

    struct node *node = group->node;
    bool is_leader = group->raft != NULL && raft_role_of(group->raft) == RAFT_LEADER;
    if (!is_leader || node_group_is_damaged(group) || node->digests.is_diverged)
        requeue_locked(group);
    TL_ASSERT(!node->is_failed);
    if (node->digests.is_diverged) {
        /* This node's state differs from the other replicas', so it must not serve writes. */
        node_group_refuse_writes(group);
        return;
    }
    if (node_group_is_last_resort(group) && node_group_is_damaged_at(group, group->leader.id)) {
        refuse_damaged(group);
        return;
    }
    /* During a leadership transfer the writes wait for the next leader. */
    if (is_leader && raft_transfer_target(group->raft) != RAFT_ID_NONE) return;
    /* A patient leader may have been replaced. While the writes are in no log, they can still fail
     * as not executed, or go to the next leader. */
    if (is_leader && !raft_hears_quorum(group->raft)) return;
    /* A leader with a damaged table proposes nothing, and transfers its leadership if possible. */
    if (is_leader && node_group_is_damaged(group)) return;

    struct proposing proposing = {};
    if (is_leader) {
        proposing.time_us = node_clock_us(node);
        proposing.lacks_space = node_group_space(group, SPACE_NEED_LARGE) != TL_OK;
        proposing.limits_rate = node_group_limits_writes(group);
        propose_unlocked(group, &proposing);
        if (node_group_defer_renewals(group)) return;
    }

    if (!is_leader) node_pace_need(node, group->leader.id);
    bool is_leader_heard = !is_leader && can_forward(group);
    raft_id relay = is_leader ? RAFT_ID_NONE : node_group_find_relay(group);

    struct node_write *next = NULL;
    for (struct node_write *write = group->writes.queued.first; write != NULL; write = next) {
        next = write->next;
        if (is_leader && is_waiting_for_time(group, write)) continue;
        if (node_write_is_held(node, write)) continue;
        if (group->writes.turn_bytes >= node_limit(node, NODE_PUSH_TURN_BYTES)) {
            /* Continue later, so that heartbeats are sent between large writes. */
            group->writes.has_more = true;
            return;
        }

        write->waits_for_time = false;
        if (is_leader) {
            propose_queued(group, write, &proposing);
        } else if (write->is_inbound && !may_relay(write, is_leader_heard)) {
            node_write_finish_later(node, write, TL_ERR_NOT_LEADER);
        } else if (!write->is_inbound && relay != RAFT_ID_NONE) {
            forward_one(group, write, relay, true);
        } else if (is_leader_heard) {
            forward_one(group, write, group->leader.id, false);
        }
    }
}

/* ---- outcomes ---- */

void node_group_writes_committed(struct node_group *group)
{
    for (struct node_write *write = group->writes.proposed.first; write != NULL;
         write = write->next) {
        if (write->index > group->core.commit) break;
        TL_ASSERT(write->state == WRITE_PROPOSED);
        if (write->committed_ns == 0) write->committed_ns = group->node->now_ns;
    }
}

bool node_group_awaits(const struct node_group *group, raft_index index)
{
    return group->writes.proposed.first != NULL && group->writes.proposed.first->index <= index;
}

/* Records the request of the intent that the write has just stored, which is the newest attempt. */
static void note_intent(struct node_group *group, struct node_write *write)
{
    struct kv_attempt *intent = group->state.attempts.last;
    TL_ASSERT(intent->item.index == write->index);
    intent->source = (struct intent_source){.term = write->term,
                                            .sender = sender_of(group->node, write),
                                            .arrived_ns = write->submitted_ns,
                                            .deadline_ns = write->deadline_ns,
                                            .tenant = write->tenant,
                                            .bytes = write->entry_bytes};
}

/* Ends a write whose entry has been applied, unless a lock has refused it. */
static void handle_result(struct node_group *group, struct node_write *write,
                          const struct buf *entry, const struct kv_result *result)
{
    node_note_proposal(group->node, write->proposed_ns);

    if (result->status == KV_PREPARED) note_intent(group, write);
    if (result->status == KV_NOT_FOUND && command_type_of(entry_payload(entry)) == COMMAND_FINISH)
        node_note_early_finish(group->node, entry);

    if (result->status == KV_LOCKED) {
        /* The Raft core owns the proposed entry, so the next proposal needs a copy. */
        struct bytes payload = entry_payload(entry);
        write->entry = entry_create(ENTRY_COMMAND, payload.count);
        memcpy(write->entry->data + ENTRY_HEADER_BYTES, payload.data, payload.count);
        write->committed_ns = 0;
        const struct command command = node_write_command(write);
        wait_for_lock(group, write, &command);
    } else if (result->status == KV_TOO_MANY_ATTEMPTS) {
        node_write_finish_later(group->node, write, TL_ERR_FULL);
    } else {
        if (write->was_locked && command_type_of(entry_payload(entry)) == COMMAND_REVOKE) {
            /* The revocation has claimed all keys while it waited; see claim(). */
            group->writes.claims_all_ns = group->writes.recheck_ns = 0;
            group->node->requests.has_new = true;
        }
        node_write_finish(group->node, write, TL_OK, result);
    }
}

void node_group_writes_applied(struct node_group *group, const struct buf *entry,
                               const struct kv_result *result)
{
    struct node *node = group->node;
    raft_index index = entry_index(entry);
    raft_term term = entry_term(entry);
    TL_ASSERT(index == group->state.group.index);
    TL_ASSERT(term == group->state.group.term);

    if (group->writes.awaits_entry) node->requests.has_new = true;
    if (group->state.has_unblocked && group->writes.locked.first != NULL) {
        group->writes.recheck_ns = 0;
        node->requests.has_new = true;
    }

    /* Fail the proposed writes that can no longer commit, now that (index, term) is committed:
     *   - a write proposed at this index in any other term, because a different entry is there;
     *   - a write proposed at a later index in an older term, because terms never decrease along
     *     the log. */
    struct node_write *next = NULL;
    for (struct node_write *write = group->writes.proposed.first; write != NULL; write = next) {
        next = write->next;
        if (write->index > index && write->term >= term) break;
        bool is_other = write->index <= index && write->term != term;
        if (write->term < term || is_other) node_write_finish_later(node, write, TL_ERR_REPLACED);
    }

    struct node_write *write = group->writes.proposed.first;
    if (write == NULL || write->index > index) return;
    TL_ASSERT(write->index == index);
    TL_ASSERT(result != NULL);
    handle_result(group, write, entry, result);
}

/* Fails the proposed writes that a newly installed snapshot covers. A snapshot contains the state
 * but not the entries, so the outcome of those writes is unknown. */
void node_group_writes_installed(struct node_group *group)
{
    raft_index applied = group->state.group.index;
    TL_ASSERT(applied == group->flush.durable_index);
    struct node_write *next = NULL;
    for (struct node_write *write = group->writes.proposed.first; write != NULL; write = next) {
        next = write->next;
        /* Proposed writes are sorted by index only within a term. */
        if (write->index > applied) continue;
        node_write_finish_later(group->node, write, TL_ERR_UNKNOWN);
    }
}

void node_group_writes_leader_changed(struct node_group *group)
{
    struct node *node = group->node;
    if (group->leader.id == RAFT_ID_NONE) return;
    struct node_write *next = NULL;
    for (struct node_write *write = group->writes.forwarded.first; write != NULL; write = next) {
        next = write->next;
        TL_ASSERT(write->state == WRITE_FORWARDED);
        if (write->forwarded_to == group->leader.id) continue;
        if (write->ends_with_leader) node_write_finish_later(node, write, TL_ERR_UNKNOWN);
        if (write->ends_with_leader || !write->may_resend) continue;
        /* Resend the write to the new leader, because the old leader may not reply for a long time
         * (compare cockroachdb#80713). */
        write->may_be_executed = true;
        node_write_requeue(node, write);
        node->requests.has_new = true;
    }
}

void node_writes_link_lost(struct node *node, raft_id peer)
{
    for (uint32_t i = 0; i < node->routes_count; i++) {
        struct node_write *next = NULL;
        for (struct node_write *write = node->groups[i]->writes.forwarded.first; write != NULL;
             write = next) {
            next = write->next;
            if (write->forwarded_to != peer) continue;
            if (write->may_resend) {
                write->may_be_executed = true;
                node_write_requeue(node, write);
            } else {
                node_write_finish_later(node, write, TL_ERR_UNKNOWN);
            }
        }
    }
}

static enum tl_err no_leader(const struct node_group *group)
{
    if (node_group_is_last_resort(group) || node_group_is_damaged_at(group, group->leader.id))
        return TL_ERR_DAMAGED;
    return node_reaches_quorum(group->node) ? TL_ERR_NO_LEADER : TL_ERR_NO_QUORUM;
}

/* Returns true if the write is to be accepted now without a quorum. If that may become possible
 * later, lowers *check_ns, the time of the next check, accordingly. */
static bool may_serve_alone(struct node_group *group, const struct node_write *write,
                            uint64_t *check_ns)
{
    TL_ASSERT(write->state == WRITE_QUEUED);
    const struct node *node = group->node;
    bool is_untouched = write->proposed_ns == 0 && !write->may_be_executed;
    if (!write->may_be_tentative || !is_untouched) return false;
    uint64_t alone_ns = node_group_alone_ns(group);
    if (node->now_ns >= alone_ns) return node_is_newest_here(node, write->seen_us);
    *check_ns = TL_MIN(*check_ns, alone_ns);
    return false;
}

static void keep(struct node_group *group, struct node_write *write)
{
    struct node *node = group->node;
    TL_ASSERT(write->state == WRITE_QUEUED);
    if (node_group_keep_write(group, write)) {
        leave_state(node, write);
        enter_state(node, write, WRITE_KEPT);
    } else if (!node->is_failed) {
        node_write_finish_later(node, write, TL_ERR_NO_QUORUM);
    }
}

static void expire_queued(struct node_group *group, uint64_t *check_ns)
{
    struct node *node = group->node;
    struct node_write *next = NULL;
    for (struct node_write *write = group->writes.queued.first; write != NULL; write = next) {
        next = write->next;
        uint64_t abort_ns =
            node_group_leader_wait_end_ns(group, write->submitted_ns + write->peer_wait_ns);
        /* A write that may be in a log must not fail with "no leader", which means "not
         * executed". */
        if (write->may_be_executed) abort_ns = NODE_NEVER;
        if (write->waits_for_time || write->awaits_leader || write->was_locked ||
            write->was_delayed)
            abort_ns = NODE_NEVER;
        /* While the queue has a backlog, the delay comes from earlier writes and not from a missing
         * leader, so the write must not fail with "no leader". */
        if (group->writes.has_more) abort_ns = NODE_NEVER;
        if (node_write_is_held(node, write)) abort_ns = NODE_NEVER;

        if (node->now_ns >= write->deadline_ns) {
            node_write_finish_later(node, write, TL_ERR_TIMEOUT);
        } else if (may_serve_alone(group, write, check_ns)) {
            keep(group, write);
            if (node->is_failed) return;
        } else if (node->now_ns >= abort_ns) {
            node_write_finish_later(node, write, no_leader(group));
        } else {
            *check_ns = TL_MIN(*check_ns, TL_MIN(write->deadline_ns, abort_ns));
            if (write->retry_ns > node->now_ns) *check_ns = TL_MIN(*check_ns, write->retry_ns);
        }
    }
}

static void expire_sent(struct node *node, struct write_list *list, uint64_t *check_ns)
{
    struct node_write *next = NULL;
    for (struct node_write *write = list->first; write != NULL; write = next) {
        next = write->next;
        TL_ASSERT(write->state != WRITE_QUEUED);
        if (node->now_ns >= write->deadline_ns) {
            node_write_finish_later(node, write, TL_ERR_UNKNOWN);
        } else {
            *check_ns = TL_MIN(*check_ns, write->deadline_ns);
        }
    }
}

static void expire_locked(struct node_group *group, uint64_t *check_ns)
{
    struct node *node = group->node;
    for (struct node_write *write = group->writes.locked.first, *next; write != NULL;
         write = next) {
        next = write->next;
        if (node->now_ns >= write->lock_deadline_ns) {
            node_write_finish_later(node, write, TL_ERR_LOCKED);
        } else {
            *check_ns = TL_MIN(*check_ns,
                               TL_MIN(write->lock_deadline_ns, node->now_ns + LOCKED_RECHECK_NS));
        }
    }
}

/* Ends the writes with needs_leader whose time is over. */
static void expire_leaderless(struct node_group *group, struct write_list *list, uint64_t *check_ns)
{
    uint64_t abort_ns = leaderless_abort_ns(group);
    if (abort_ns == NODE_NEVER) return;
    for (struct node_write *write = list->first, *next; write != NULL; write = next) {
        next = write->next;
        if (!write->needs_leader) continue;
        if (group->node->now_ns >= abort_ns) {
            node_write_finish_later(group->node, write, TL_ERR_UNKNOWN);
        } else {
            *check_ns = TL_MIN(*check_ns, abort_ns);
        }
    }
}

void node_group_expire_writes(struct node_group *group, uint64_t *check_ns)
{
    if (group->id == 0) expire_sent(group->node, &group->node->checkpoints.requests, check_ns);
    expire_leaderless(group, &group->writes.queued, check_ns);
    expire_leaderless(group, &group->writes.proposed, check_ns);
    expire_leaderless(group, &group->writes.forwarded, check_ns);
    expire_locked(group, check_ns);
    expire_queued(group, check_ns);
    expire_sent(group->node, &group->writes.proposed, check_ns);
    expire_sent(group->node, &group->writes.forwarded, check_ns);
}

static void refuse_list(struct node *node, struct write_list *list, enum tl_err err)
{
    while (list->first != NULL) node_write_finish_later(node, list->first, err);
}

/* Fails the queued and proposed writes of a replica whose state differs from the other replicas'.
 * Forwarded writes continue, because their results come from the leader's state. */
void node_group_refuse_writes(struct node_group *group)
{
    requeue_locked(group);
    refuse_list(group->node, &group->writes.queued, TL_ERR_DIVERGED);
    refuse_list(group->node, &group->writes.proposed, TL_ERR_UNKNOWN);
}

void node_group_lose_writes(struct node_group *group)
{
    requeue_locked(group);
    refuse_list(group->node, &group->writes.proposed, TL_ERR_UNKNOWN);
}

static void close_list(struct node *node, struct write_list *list, enum tl_err err)
{
    /* A failed node refuses any new write that a completion callback submits. */
    TL_ASSERT(node->is_failed);
    while (list->first != NULL) node_write_finish(node, list->first, err, NULL);
}

void node_writes_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    while (node->requests.writes_ending.first != NULL) {
        struct node_write *write = node->requests.writes_ending.first;
        node_write_finish(node, write, (enum tl_err)write->outcome, NULL);
    }
    /* Writes accepted without a quorum may already be on disk, so their outcome is unknown. */
    close_list(node, &node->outbox.writes, TL_ERR_UNKNOWN);
    close_list(node, &node->checkpoints.requests, TL_ERR_UNKNOWN);
    for (uint32_t i = 0; i < node->routes_count; i++) {
        struct node_group *group = node->groups[i];
        close_list(node, &group->writes.queued, TL_ERR_STOPPING);
        close_list(node, &group->writes.locked, TL_ERR_STOPPING);
        close_list(node, &group->writes.proposed, TL_ERR_UNKNOWN);
        close_list(node, &group->writes.forwarded, TL_ERR_UNKNOWN);
    }
}
