/* transfer.c - leadership transfers that an operator requests.
 *
 * A request starts in the state SEEKING, and goes on to ASKED or MOVING:
 *
 *   SEEKING  The request waits until a leader is known and can act on it.
 *   ASKED    Another node leads, and the request was forwarded to it. This state ends when that
 *            node replies, or when this node sees the requested new leader.
 *            If that node replies that it does not lead or is stopping, SEEKING begins again.
 *   MOVING   This node was the leader and has told its Raft core to transfer leadership. This
 *            state ends when another node leads, or when the core gives up after a timeout. After
 *            a timeout the outcome is unknown if the target was already sent TIMEOUT_NOW (the
 *            order to start an election), which may still arrive; otherwise nothing has changed.
 *
 * While a transfer runs, a request for a different target is refused: the Raft core would switch
 * to the new target, although the first may already have been sent TIMEOUT_NOW. A transfer that
 * cannot succeed is refused before it starts, because a group accepts no proposals during a
 * transfer. Writes that wait meanwhile go to the next leader as usual (requests/write.c).
 *
 * Invariants, checked by transfer_check():
 *   1. a request that came from a peer is not forwarded again, and no request is forwarded to this
 *      node itself.
 *   2. a dry run, which only checks whether the transfer is possible, never enters MOVING.
 */

#include "leadership.h"

#include <stdlib.h>

#include "trilith/base/alloc.h"

enum transfer_state {
    TRANSFER_STATE_SEEKING = 0,
    TRANSFER_STATE_ASKED = 1,
    TRANSFER_STATE_MOVING = 2,
};

/* A request to transfer leadership that a peer has forwarded to this node. */
struct inbound_transfer {
    struct node_leader_transfer transfer;
    raft_id peer;
    uint64_t peer_request_id;
};

static void transfer_check(const struct node *node, const struct node_leader_transfer *transfer)
{
    TL_ASSERT(transfer->node == node);
    TL_ASSERT(transfer->on_done != NULL);
    TL_ASSERT(transfer->begun_ns <= node->now_ns);
    switch ((enum transfer_state)transfer->state) {
    case TRANSFER_STATE_SEEKING:
        break;
    case TRANSFER_STATE_ASKED:
        TL_ASSERT(!transfer->is_inbound); /* (1) a peer's request is not forwarded again */
        TL_ASSERT(transfer->asked != RAFT_ID_NONE);
        /* (1) a request is never forwarded to this node */
        TL_ASSERT(transfer->asked != node->self);
        break;
    case TRANSFER_STATE_MOVING:
        TL_ASSERT(!transfer->is_dry_run); /* (2) a dry run never moves leadership */
        TL_ASSERT(transfer->target != RAFT_ID_NONE);
        TL_ASSERT(transfer->target != node->self);
        break;
    }
}

TL_LIST_DEFINE(transfer_list, node_leader_transfer);

static void forget(struct node *node, struct node_leader_transfer *transfer)
{
    TL_ASSERT(node->leadership.transfers_count > 0);
    transfer_list_remove(&node->leadership.transfers, transfer);
    node->leadership.transfers_count--;
}

static void finish(struct node_leader_transfer *transfer, enum tl_err err)
{
    struct node *node = transfer->node;
    transfer_check(node, transfer);
    forget(node, transfer);
    node->leadership.transfers_ended_count++;
    transfer->on_done(transfer, err);
}

/* ---- verdicts ---- */

static const struct {
    const char *code; /* the error code for clients; NULL for outcomes that are not refusals */
    const char *reason;
} refusals[TRANSFER_VERDICTS_COUNT] = {
    [TRANSFER_NOT_VOTER] = {"not_a_voter", "the node does not vote, or is being removed"},
    [TRANSFER_SILENT] = {"target_unreachable",
                         "the leader has not received messages from the node recently"},
    [TRANSFER_LAGGING] = {"not_caught_up", "the node's log is too far behind the leader's"},
    [TRANSFER_NO_SUCCESSOR] = {"no_successor", "no other voter could take over"},
    [TRANSFER_OTHER] = {"other_elected", "another node was elected meanwhile"},
    [TRANSFER_NO_SPACE] = {"no_space",
                           "the node has no free space for new data: its file system is "
                           "nearly full, or its --map-size is reached"},
    [TRANSFER_DRAINED] = {"drained", "the node is drained; run `trilith members undrain` first"},
};

static enum transfer_verdict verdict_of(const struct node_leader_transfer_report *report)
{
    TL_ASSERT(!report->is_changed || report->refusal_code == NULL);
    if (report->is_changed) return TRANSFER_DONE;
    for (uint32_t i = 0; i < TRANSFER_VERDICTS_COUNT; i++) {
        bool is_match = report->refusal_code != NULL && report->refusal_code == refusals[i].code;
        if (is_match) return (enum transfer_verdict)i;
    }
    return TRANSFER_SAME;
}

static void finish_with(struct node_leader_transfer *transfer, enum transfer_verdict verdict,
                        raft_id to)
{
    /* a verdict from a peer was range-checked when its reply was decoded */
    TL_ASSERT(verdict < TRANSFER_VERDICTS_COUNT);
    struct node_leader_transfer_report *report = &transfer->report;
    report->is_changed = verdict == TRANSFER_DONE;
    report->to = to;
    raft_id preferred = node_preferred_leader(transfer->node, transfer->group);
    report->returns_to = report->is_changed && preferred != to ? preferred : RAFT_ID_NONE;
    report->refusal_code = refusals[verdict].code;
    report->refusal = refusals[verdict].reason;
    finish(transfer, TL_OK);
}

/* ---- the steps ---- */

/* Returns whether to retry a leadership transfer instead of refusing it now. The obstacle may be
 * temporary, because a new leader may not have received messages from its peers yet. A target that
 * is catching up, as after a restart, gets half of the request's time. Writes continue meanwhile.
 */
static bool may_be_temporary(const struct node_leader_transfer *transfer,
                             enum transfer_verdict verdict)
{
    TL_ASSERT(transfer->state == TRANSFER_STATE_SEEKING);
    const struct node *node = transfer->node;
    if (verdict == TRANSFER_LAGGING && !transfer->is_dry_run) {
        return node->now_ns - transfer->begun_ns < (transfer->deadline_ns - transfer->begun_ns) / 2;
    }
    bool is_temporary = verdict == TRANSFER_SILENT || verdict == TRANSFER_LAGGING ||
                        verdict == TRANSFER_NO_SUCCESSOR;
    return is_temporary && node->now_ns - transfer->begun_ns < node->options.election_timeout_ns;
}

/* Starts or refuses a requested leadership transfer. This node must be the group's leader. */
static void begin_moving(struct node_group *group, struct node_leader_transfer *transfer)
{
    struct node *node = group->node;
    TL_ASSERT(raft_role_of(group->raft) == RAFT_LEADER);
    TL_ASSERT(transfer->state == TRANSFER_STATE_SEEKING);
    struct raft_status status;
    raft_get_status(group->raft, &status);
    transfer->report.from = node->self;
    if (transfer->target == node->self) {
        finish_with(transfer, TRANSFER_SAME, node->self);
        return;
    }

    raft_id target = node_group_replica(group, transfer->target);
    raft_id under_way = status.transfer_target;
    if (target == RAFT_ID_NONE) target = under_way;
    if (under_way != RAFT_ID_NONE && under_way != target) {
        finish(transfer, TL_ERR_BUSY);
        return;
    }

    if (target == RAFT_ID_NONE) target = node_group_successor(group, &status);
    enum transfer_verdict verdict = TRANSFER_NO_SUCCESSOR;
    if (target != RAFT_ID_NONE) verdict = node_check_successor(&status, target);
    if (verdict == TRANSFER_DONE && node_space_lack(node, node_store_of(node, target)) != TL_OK) {
        verdict = TRANSFER_NO_SPACE;
    }
    if (verdict == TRANSFER_DONE && node_member_is_drained(node, node_store_of(node, target))) {
        verdict = transfer->target != RAFT_ID_NONE ? TRANSFER_DRAINED : TRANSFER_NO_SUCCESSOR;
    }
    if (may_be_temporary(transfer, verdict)) return;

    raft_id store = node_store_of(node, target);
    if (verdict == TRANSFER_DONE && !transfer->is_dry_run) {
        node_log(node, LOG_LEVEL_INFO, "transfer", "group=%u to=%s", group->id,
                 node_member(node, store) != NULL ? node_member(node, store)->address : "-");
        enum tl_err err = raft_transfer(group->raft, target);
        TL_ASSERT(err == TL_OK); /* this node leads, and the intended leader remains a voter */
        transfer->target = store;
        transfer->state = TRANSFER_STATE_MOVING;
    } else {
        finish_with(transfer, verdict, verdict == TRANSFER_DONE ? store : node->self);
    }
}

static void ask_leader(struct node_group *group, struct node_leader_transfer *transfer)
{
    struct node *node = group->node;
    TL_ASSERT(group->leader.id != RAFT_ID_NONE);
    TL_ASSERT(group->leader.id != node->self); /* (1) a request is never forwarded to this node */
    TL_ASSERT(!transfer->is_inbound);          /* (1) a peer's request is not forwarded again */
    if (node->now_ns < transfer->retry_ns) return;

    uint64_t left_ms = (transfer->deadline_ns - node->now_ns) / 1000000;
    const struct leader_transfer request = {
        .request_id = ++node->leadership.transfer_sequence,
        .group = group->id,
        .timeout_ms = (uint32_t)TL_MIN(left_ms, UINT32_MAX),
        .target = transfer->target,
        .is_dry_run = transfer->is_dry_run,
    };
    if (!node->io.send(node->io.context, group->leader.id, PEER_CLASS_FORWARD,
                       leader_transfer_encode(&request))) {
        /* The request was not sent to the leader, so it is safe to retry. */
        transfer->retry_ns = node->now_ns + NODE_FORWARD_RETRY_NS;
        return;
    }

    node->metrics.frames_sent_count++;
    transfer->request_id = request.request_id;
    transfer->asked = group->leader.id;
    transfer->report.from = group->leader.id;
    transfer->state = TRANSFER_STATE_ASKED;
}

static void seek(struct node_group *group, struct node_leader_transfer *transfer)
{
    TL_ASSERT(transfer->group == group->id);
    struct node *node = group->node;
    if (node->is_stopping) {
        finish(transfer, TL_ERR_STOPPING);
    } else if (transfer->is_unknown_address) {
        finish_with(transfer, TRANSFER_NOT_VOTER, group->leader.id);
    } else if (raft_role_of(group->raft) == RAFT_LEADER) {
        begin_moving(group, transfer);
    } else if (transfer->is_inbound) {
        finish(transfer, TL_ERR_NOT_LEADER);
    } else if (group->leader.id == RAFT_ID_NONE || group->leader.id == node->self) {
        /* An election may be under way, so the request waits before it fails. */
        if (node->now_ns < node_group_leader_wait_end_ns(group, transfer->begun_ns)) return;
        finish(transfer, node_reaches_quorum(node) ? TL_ERR_NO_LEADER : TL_ERR_NO_QUORUM);
    } else if (group->leader.id == transfer->target) {
        transfer->report.from = group->leader.id;
        finish_with(transfer, TRANSFER_SAME, group->leader.id);
    } else {
        ask_leader(group, transfer);
    }
}

/* Ends a leadership transfer that was forwarded to the leader, once this node sees the requested
 * new leader. The old leader's reply may be lost with its connection. */
static void watch_asked(struct node_group *group, struct node_leader_transfer *transfer)
{
    TL_ASSERT(transfer->state == TRANSFER_STATE_ASKED);
    if (transfer->is_dry_run || group->leader.id == RAFT_ID_NONE) return;
    bool is_over = group->leader.id != transfer->asked &&
                   (transfer->target == RAFT_ID_NONE || transfer->target == group->leader.id);
    if (is_over) finish_with(transfer, TRANSFER_DONE, group->leader.id);
}

static bool has_timeout_now(const struct node *node, const struct raft_status *status,
                            raft_id target)
{
    TL_ASSERT(status->role == RAFT_LEADER);
    for (uint32_t i = 0; i < status->peers_count; i++) {
        if (node_store_of(node, status->peers[i].id) == target)
            return status->peers[i].has_timeout_now;
    }
    /* The transfer's target has left the cluster, so assume that it was sent TIMEOUT_NOW. */
    return true;
}

static void watch_moving(struct node_group *group, struct node_leader_transfer *transfer)
{
    TL_ASSERT(transfer->state == TRANSFER_STATE_MOVING);
    const struct node *node = group->node;
    if (raft_role_of(group->raft) == RAFT_LEADER) {
        struct raft_status status;
        raft_get_status(group->raft, &status);
        if (node_store_of(node, status.transfer_target) == transfer->target) return;
        finish(transfer,
               has_timeout_now(node, &status, transfer->target) ? TL_ERR_UNKNOWN : TL_ERR_TIMEOUT);
        return;
    }
    raft_id leader = group->leader.id;
    if (leader == RAFT_ID_NONE || leader == node->self) return;
    bool is_valid = leader == transfer->target;
    finish_with(transfer, is_valid ? TRANSFER_DONE : TRANSFER_OTHER, leader);
}

static void step(struct node_leader_transfer *transfer)
{
    struct node *node = transfer->node;
    struct node_group *group = node_find_group(node, transfer->group);
    transfer_check(node, transfer);
    if (node->now_ns >= transfer->deadline_ns) {
        bool was_tried = transfer->state != TRANSFER_STATE_SEEKING && !transfer->is_dry_run;
        finish(transfer, was_tried ? TL_ERR_UNKNOWN : TL_ERR_TIMEOUT);
        return;
    }
    if (group == NULL) { /* the local replica was destroyed */
        finish(transfer,
               transfer->state == TRANSFER_STATE_SEEKING ? TL_ERR_NOT_LEADER : TL_ERR_UNKNOWN);
        return;
    }
    switch ((enum transfer_state)transfer->state) {
    case TRANSFER_STATE_SEEKING:
        seek(group, transfer);
        break;
    case TRANSFER_STATE_ASKED:
        watch_asked(group, transfer);
        break;
    case TRANSFER_STATE_MOVING:
        watch_moving(group, transfer);
        break;
    }
}

/* ---- entry points, and the periodic step ---- */

/* Advances the requested leadership transfers until one ends, and returns whether one has ended.
 * The caller then begins again at the head of the list, because the completion callback may start
 * and cancel other transfers. */
static bool step_one(struct node *node)
{
    for (struct node_leader_transfer *transfer = node->leadership.transfers.first; transfer != NULL;
         transfer = transfer->next) {
        uint64_t ended_count = node->leadership.transfers_ended_count;
        step(transfer);
        if (node->leadership.transfers_ended_count != ended_count) return true;
    }
    return false;
}

void node_leader_transfers_step(struct node *node)
{
    TL_ASSERT(!node->is_failed);
    if (node->leadership.is_leaving || node->digests.is_diverged) {
        for (uint32_t i = 0; i < node->groups_count; i++) node_group_hand_over(node->groups[i]);
    }
    while (node->leadership.transfers.first != NULL && step_one(node)) {
    }
}

uint64_t node_leader_transfers_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    if (node->leadership.is_leaving && node->now_ns < node->leadership.leaving_until_ns) {
        /* Wake up at every heartbeat interval, so that a stopping node transfers leadership soon
         * after a voter has caught up. */
        deadline_ns = TL_MIN(node->now_ns + node->options.heartbeat_interval_ns,
                             node->leadership.leaving_until_ns);
    }
    for (const struct node_leader_transfer *transfer = node->leadership.transfers.first;
         transfer != NULL; transfer = transfer->next) {
        deadline_ns = TL_MIN(deadline_ns, transfer->deadline_ns);
        if (transfer->state != TRANSFER_STATE_SEEKING) continue;
        const struct node_group *group = node_find_route(node, transfer->group);
        const uint64_t waits_ns[] = {transfer->retry_ns,
                                     node_group_leader_wait_end_ns(group, transfer->begun_ns),
                                     transfer->begun_ns + node->options.election_timeout_ns};
        for (uint32_t i = 0; i < TL_COUNT_OF(waits_ns); i++) {
            if (waits_ns[i] > node->now_ns) deadline_ns = TL_MIN(deadline_ns, waits_ns[i]);
        }
    }
    return TL_MAX(deadline_ns, node->now_ns);
}

static void start(struct node *node, struct node_leader_transfer *transfer)
{
    TL_ASSERT(node->leadership.transfers_count < NODE_LEADER_TRANSFERS_MAX);
    transfer->node = node;
    transfer->state = TRANSFER_STATE_SEEKING;
    transfer->asked = RAFT_ID_NONE;
    transfer->request_id = 0;
    transfer->begun_ns = node->now_ns;
    transfer->retry_ns = 0;
    transfer->report = (struct node_leader_transfer_report){};
    transfer_list_push(&node->leadership.transfers, transfer);
    node->leadership.transfers_count++;
    node->requests.has_new = true;
    transfer_check(node, transfer);
}

/* Sets the target of a leadership transfer to the member with the requested address. Two members
 * share an address while a new member is replacing an old one; the voter is then chosen. */
static void find_target(struct node *node, struct node_leader_transfer *transfer)
{
    transfer->target = RAFT_ID_NONE;
    transfer->is_unknown_address = false;
    if (transfer->address[0] == '\0') return;
    const struct node_peer *found = NULL;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        if (strcmp(peer->member.address, transfer->address) != 0) continue;
        if (found == NULL || peer->role == MEMBER_ACTIVE) found = peer;
    }
    transfer->is_unknown_address = found == NULL;
    if (found != NULL) transfer->target = found->id;
}

enum tl_err node_leader_transfer(struct node *node, struct node_leader_transfer *transfer)
{
    node_enter(node);
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) return err;
    if (node_find_group(node, transfer->group) == NULL) return TL_ERR_NOT_FOUND;
    if (node->leadership.transfers_count == NODE_LEADER_TRANSFERS_MAX) return TL_ERR_FULL;
    TL_ASSERT(transfer->on_done != NULL);
    transfer->is_inbound = false;
    find_target(node, transfer);
    start(node, transfer);
    return TL_OK;
}

void node_leader_transfer_cancel(struct node *node, struct node_leader_transfer *transfer)
{
    node_enter(node);
    transfer_check(node, transfer);
    forget(node, transfer);
}

void node_leader_transfers_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    while (node->leadership.transfers.first != NULL) {
        bool was_tried = node->leadership.transfers.first->state != TRANSFER_STATE_SEEKING;
        finish(node->leadership.transfers.first, was_tried ? TL_ERR_UNKNOWN : TL_ERR_STOPPING);
    }
}

/* ---- requests of peers, at the leader ---- */

static void send_reply(struct node *node, raft_id peer, const struct leader_transfer_reply *reply)
{
    if (node->is_failed) return;
    node->metrics.frames_sent_count++;
    /* Ignore the result of sending: if the reply is lost, the requesting node learns the next
     * leader, or times out. */
    (void)node->io.send(node->io.context, peer, PEER_CLASS_FORWARD,
                        leader_transfer_reply_encode(reply));
}

static void on_inbound_done(struct node_leader_transfer *transfer, enum tl_err err)
{
    TL_ASSERT(transfer->is_inbound);
    struct inbound_transfer *inbound = TL_CONTAINER_OF(transfer, struct inbound_transfer, transfer);
    struct leader_transfer_reply reply = {
        .request_id = inbound->peer_request_id,
        .err = err,
        .verdict = err == TL_OK ? verdict_of(&transfer->report) : TRANSFER_NONE,
        .leader = transfer->report.to,
    };
    send_reply(transfer->node, inbound->peer, &reply);
    free(inbound);
}

enum tl_err node_on_leader_transfer(struct node *node, raft_id peer, struct bytes payload)
{
    struct leader_transfer request;
    enum tl_err err = leader_transfer_decode(payload, &request);
    if (err != TL_OK) return err;

    struct leader_transfer_reply refusal = {.request_id = request.request_id};
    if (node_find_group(node, request.group) == NULL) refusal.err = TL_ERR_NOT_LEADER;
    if (node->is_stopping) refusal.err = TL_ERR_STOPPING;
    if (node->leadership.transfers_count == NODE_LEADER_TRANSFERS_MAX) refusal.err = TL_ERR_FULL;
    if (refusal.err != TL_OK) {
        send_reply(node, peer, &refusal);
        return TL_OK;
    }

    struct inbound_transfer *inbound = xcalloc(1, sizeof *inbound);
    inbound->peer = peer;
    inbound->peer_request_id = request.request_id;
    inbound->transfer = (struct node_leader_transfer){
        .group = request.group,
        .is_dry_run = request.is_dry_run,
        .deadline_ns = node->now_ns + (uint64_t)request.timeout_ms * 1000000,
        .on_done = on_inbound_done,
        .is_inbound = true,
        .target = request.target,
    };
    start(node, &inbound->transfer);
    return TL_OK;
}

/* ---- replies of the leader ---- */

static void handle_reply(struct node_leader_transfer *transfer,
                         const struct leader_transfer_reply *reply)
{
    TL_ASSERT(transfer->state == TRANSFER_STATE_ASKED);
    struct node *node = transfer->node;
    switch (reply->err) {
    case TL_OK:
        finish_with(transfer, reply->verdict, reply->leader);
        break;
    case TL_ERR_NOT_LEADER:
    case TL_ERR_STOPPING: /* the leader is stopping, so another node will lead */
        transfer->state = TRANSFER_STATE_SEEKING;
        transfer->retry_ns = node->now_ns + NODE_FORWARD_RETRY_NS;
        break;
    case TL_ERR_TIMEOUT:
    case TL_ERR_BUSY:
    case TL_ERR_FULL:
        finish(transfer, reply->err);
        break;
    default:
        finish(transfer, TL_ERR_UNKNOWN);
        break;
    }
}

enum tl_err node_on_leader_transfer_reply(struct node *node, raft_id peer, struct bytes payload)
{
    struct leader_transfer_reply reply;
    enum tl_err err = leader_transfer_reply_decode(payload, &reply);
    if (err != TL_OK) return err;
    for (struct node_leader_transfer *transfer = node->leadership.transfers.first; transfer != NULL;
         transfer = transfer->next) {
        bool is_match =
            transfer->state == TRANSFER_STATE_ASKED && transfer->request_id == reply.request_id;
        if (!is_match) continue;
        if (transfer->asked != peer) return TL_ERR_INVALID;
        handle_reply(transfer, &reply);
        return TL_OK;
    }
    return TL_OK; /* a late reply to a request that has ended */
}
