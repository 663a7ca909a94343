/* change.c - carries out an operator's requests to change the members or the shards.
 *
 * A change is a write of the placement, the list of members and replicas that is stored in Raft
 * group 0. The Raft groups adapt their configurations to it afterwards. The states of a change are:
 *
 *   READING    A linearizable read ensures that this node has the newest placement.
 *   ASKING     Only when a node is added: that node is asked for the id of its data directory.
 *              After these two states the new placement is computed. The change ends here if it is
 *              a dry run or is refused. If the placement already contains the change, for example
 *              because the request is repeated, WRITING is skipped.
 *   WRITING    The new placement is written, provided that the stored one has not changed since it
 *              was read. If it has, the change returns to READING.
 *   FOLLOWING  Only if the caller asked to wait for completion: the change waits until the Raft
 *              groups have adapted.
 *   WAITING    An obstacle may be temporary, so the change pauses and then returns to READING,
 *              until its deadline. Such obstacles are: the member to be removed has writes that it
 *              has not replicated yet; a shard has no quorum (retried only briefly unless the
 *              caller waits); the node to add does not reply (retried only if the caller waits);
 *              a member is needed that is neither connected nor known to be down.
 *
 * A change can be refused only before it is written, based on what this node knows of the others.
 * Once written, it takes effect in each group whenever that group has a quorum.
 *
 * Invariants, checked by change_check():
 *   1. a dry run is never WRITING or FOLLOWING.
 *   2. only a change whose caller waits for completion is FOLLOWING.
 *   3. only the addition of a node is ASKING.
 */

#include "trilith/placement/zones.h"
#include "cluster.h"

#include <stdlib.h>

enum change_state {
    CHANGE_READING = 0,
    CHANGE_ASKING = 1,
    CHANGE_WRITING = 2,
    CHANGE_WAITING = 3,
    CHANGE_FOLLOWING = 4,
};

#define CHANGE_NO_QUORUM "shard_without_quorum"
#define CHANGE_LOSES_QUORUM "would_lose_quorum"
#define CHANGE_MEMBER_DOWN "member_down"
/* The number of election timeouts for which a change waits for a shard to regain its quorum. */
#define CHANGE_ELECTION_TIMEOUTS 4u
/* The delay before a blocked membership or shard change is tried again. */
#define CHANGE_RETRY_NS 200000000ull
/* The interval at which a written membership or shard change is checked for completion. Polling is
 * needed because a new Raft configuration does not trigger the check. */
#define CHANGE_CHECK_NS 50000000ull

static void change_check(const struct node_change *change)
{
    TL_ASSERT(change->node != NULL);
    TL_ASSERT(change->on_done != NULL);
    switch ((enum change_state)change->state) {
    case CHANGE_READING:
        break;
    case CHANGE_ASKING:
        /* (3) only an addition asks a node for its id. */
        TL_ASSERT(change->kind == NODE_CHANGE_ADD);
        break;
    case CHANGE_WRITING:
        TL_ASSERT(!change->is_dry_run); /* (1) a dry run writes nothing */
        break;
    case CHANGE_WAITING:
        TL_ASSERT(change->retry_ns < change->deadline_ns);
        break;
    case CHANGE_FOLLOWING:
        TL_ASSERT(!change->is_dry_run);         /* (1) a dry run has nothing to wait for */
        TL_ASSERT(change->await_until_ns != 0); /* (2) the caller asked to wait for completion */
        break;
    }
}

TL_LIST_DEFINE(change_list, node_change);

/* Begins a loop over the pending membership and shard changes, which walk_next() continues; both
 * return NULL at the end. A callback may cancel any change during the loop. */
static struct node_change *walk_first(struct node *node)
{
    struct node_change *change = node->changes.list.first;
    node->changes.next = change != NULL ? change->next : NULL;
    return change;
}

static struct node_change *walk_next(struct node *node)
{
    struct node_change *change = node->changes.next;
    if (change != NULL) node->changes.next = change->next;
    return change;
}

static void forget(struct node *node, struct node_change *change)
{
    TL_ASSERT(node->changes.count > 0);
    if (node->changes.next == change) node->changes.next = change->next;
    change_list_remove(&node->changes.list, change);
    node->changes.count--;
}

static void finish(struct node_change *change, enum tl_err err)
{
    change_check(change);
    forget(change->node, change);
    change->on_done(change, err);
}

static void refuse(struct node_change *change, const char *code, const char *reason)
{
    TL_ASSERT(code != NULL);
    TL_ASSERT(reason != NULL);
    change->report.refusal_code = code;
    change->report.refusal = reason;
}

/* ---- changes whose caller waits for completion ---- */

static void check_again(struct node *node, uint64_t time_ns)
{
    TL_ASSERT(node->changes.count > 0);
    node->changes.check_ns = TL_MIN(node->changes.check_ns, time_ns);
}

/* Returns whether the member is a voter, or at least a learner unless must_vote is set, in every
 * Raft group that spans all members. The tablets of a sharded cluster are not checked here. */
static bool is_in_all_groups(const struct node *node, raft_id id, bool must_vote)
{
    TL_ASSERT(node->groups_count > 0);
    uint32_t groups_count = node_is_sharded(node) ? 1 : node->groups_count;
    for (uint32_t i = 0; i < groups_count; i++) {
        struct raft_status status;
        raft_get_status(node->groups[i]->raft, &status);
        bool is_final = status.is_conf_committed && status.conf.outgoing_count == 0;
        bool is_in = must_vote ? raft_conf_is_voter(&status.conf, id)
                               : raft_conf_is_member(&status.conf, id);
        if (!is_final || !is_in) return false;
    }
    return true;
}

static bool is_added(const struct node_change *change)
{
    TL_ASSERT(change->kind == NODE_CHANGE_ADD || change->kind == NODE_CHANGE_KEEP);
    struct node *node = change->node;
    const struct placement_member *holder = placement_holder(node->placement, change->address);
    if (holder == NULL) return false;
    raft_id id = store_id_raft(&holder->member.store_id);
    const struct node_peer *peer = node_find_peer(node, id);
    if (peer == NULL || !node_peer_is_up(node, peer)) return false;
    /* The joiner may stay a learner for a minute, until a dead voter is demoted. */
    bool may_learn = change->is_older_api && node_find_departing_voter(node, 1) != NULL;
    return is_in_all_groups(node, peer->id, node_peer_votes(peer) && !may_learn);
}

/* Returns whether a removal is complete, which means that the member list no longer contains the
 * address. A node does not receive the list from which it is deleted itself; see
 * node_changes_on_removed(). For the older APIs, being listed as leaving is enough. */
static bool is_gone(const struct node_change *change)
{
    const struct placement *placement = change->node->placement;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *member = &placement->members[i];
        if (strcmp(member->member.address, change->address) != 0) continue;
        bool is_self = store_id_raft(&member->member.store_id) == change->node->self;
        if (!change->is_older_api || !is_self || member->role != MEMBER_LEAVING) return false;
    }
    return true;
}

static bool are_tablets_settled(const struct node_change *change)
{
    TL_ASSERT(change->tablets >> TABLETS_COUNT == 0);
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        bool is_included = (change->tablets >> (tablet - 1) & 1) != 0;
        if (is_included && !node_tablet_is_settled(change->node, tablet)) return false;
    }
    return true;
}

static bool is_complete(const struct node_change *change)
{
    TL_ASSERT(change->state == CHANGE_FOLLOWING);
    TL_ASSERT(change->report.refusal == NULL);
    if (change->node->placement->epoch < change->report.epoch) return false;
    if (!change->is_older_api && change->kind == NODE_CHANGE_ADD) return is_added(change);
    if (!change->is_older_api && change->kind == NODE_CHANGE_REMOVE) return is_gone(change);

    if (!node_has_applied(change->node, change->report.epoch)) return false;
    if (!are_tablets_settled(change)) return false;
    switch (change->kind) {
    case NODE_CHANGE_ADD:
    case NODE_CHANGE_KEEP:
        return is_added(change);
    case NODE_CHANGE_REMOVE:
        return is_gone(change);
    case NODE_CHANGE_DRAIN:
        return node_leads_nothing_at(change->node, change->address);
    case NODE_CHANGE_UNDRAIN:
    case NODE_CHANGE_RESHARD:
    case NODE_CHANGE_ASSIGN:
    case NODE_CHANGE_PAUSE:
        break;
    }
    return true;
}

/* Returns whether a later change has reversed this change. */
static bool is_undone(const struct node_change *change)
{
    const struct placement *placement = change->node->placement;
    if (placement->epoch <= change->report.epoch) return false;
    if (change->kind == NODE_CHANGE_DRAIN || change->kind == NODE_CHANGE_UNDRAIN) {
        const struct placement_member *holder = placement_holder(placement, change->address);
        if (holder == NULL) return is_gone(change);
        return holder->is_drained != (change->kind == NODE_CHANGE_DRAIN);
    }
    if (change->kind != NODE_CHANGE_RESHARD) {
        bool is_staying = placement_holder(placement, change->address) != NULL;
        return is_staying == (change->kind == NODE_CHANGE_REMOVE);
    }

    uint32_t shards = 0;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) shards |= 1u << placement->tablets[i].shard;
    return (uint32_t)__builtin_popcount(shards) != change->shards;
}

/* Ends a change that is already in the stored placement (the list of members and replicas). If the
 * caller asked to wait, starts waiting until the Raft groups have carried out the change. */
static void end_or_follow(struct node_change *change)
{
    TL_ASSERT(change->report.refusal == NULL);
    if (change->await_until_ns == 0 || change->is_dry_run) {
        finish(change, TL_OK);
        return;
    }
    change->state = CHANGE_FOLLOWING;
    check_again(change->node, change->node->now_ns);
}

static void follow(struct node_change *change)
{
    TL_ASSERT(change->state == CHANGE_FOLLOWING);
    struct node *node = change->node;
    if (!change->is_older_api && is_undone(change)) {
        refuse(change, "undone",
               change->kind == NODE_CHANGE_REMOVE
                   ? "the removal was canceled, or a new node has joined at this address; do not "
                     "turn the machine off"
                   : "a later change has undone this change");
        finish(change, TL_OK);
        return;
    }

    change->report.is_complete = is_complete(change);
    if (change->report.is_complete || node->is_stopping || node->now_ns >= change->await_until_ns) {
        finish(change, TL_OK);
    } else {
        check_again(node, TL_MIN(node->now_ns + CHANGE_CHECK_NS, change->await_until_ns));
    }
}

/* Schedules another attempt of the change. Returns false if the deadline is too near. */
static bool schedule_retry(struct node_change *change)
{
    TL_ASSERT(change->state == CHANGE_READING || change->state == CHANGE_ASKING);
    struct node *node = change->node;
    uint64_t retry_ns = node->now_ns + CHANGE_RETRY_NS;
    if (retry_ns >= change->deadline_ns) return false;
    change->state = CHANGE_WAITING;
    change->retry_ns = retry_ns;
    check_again(node, retry_ns);
    return true;
}

/* Schedules a retry because the node to be added has not replied. Returns false if the operator did
 * not ask to wait, or the deadline is too near. */
static bool retry_for_reply(struct node_change *change)
{
    return change->await_until_ns != 0 && schedule_retry(change);
}

/* Schedules a retry of the membership change because a shard (a set of nodes) has no quorum,
 * usually during an election. Returns false if the change may not wait any longer. */
static bool retry_for_quorum(struct node_change *change)
{
    bool may_wait = change->await_until_ns != 0 || change->node->now_ns < change->quorum_until_ns;
    return may_wait && schedule_retry(change);
}

/* Schedules a retry if a member is neither connected nor known to be down, and returns whether it
 * did. A new node is ready before it has connected to the other followers, for example. The last
 * attempt is given time to end, so that the caller gets the refusal instead of a timeout. */
static bool retry_for_connection(struct node_change *change)
{
    const struct node *node = change->node;
    if (node->now_ns + 2 * CHANGE_RETRY_NS >= change->deadline_ns) return false;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        if (peer->id != node->self && !peer->is_up[PEER_CLASS_RAFT] && node_peer_is_up(node, peer))
            return schedule_retry(change);
    }
    return false;
}

/* ---- decisions ---- */

static void refuse_by_verdict(struct node_change *change, enum placement_verdict verdict)
{
    switch (verdict) {
    case PLACEMENT_CHANGED:
    case PLACEMENT_SAME:
    case PLACEMENT_UNKNOWN: /* the member to be removed is already gone */
        break;
    case PLACEMENT_REMOVED:
        refuse(change, "store_removed",
               "the store at this address was removed; empty its directory first");
        break;
    case PLACEMENT_OTHER_ADDRESS:
        refuse(change, "other_address", "the store is a member under another address");
        break;
    case PLACEMENT_OTHER_PORT:
        refuse(change, "other_peer_port",
               "a member has this address with another peer address, or this peer address with "
               "another address");
        break;
    case PLACEMENT_FULL:
        refuse(change, "too_many_members", "the cluster has the maximum number of members");
        break;
    case PLACEMENT_LAST:
        refuse(change, "last_voter", "the last voter cannot be removed");
        break;
    }
}

static void refuse_by_plan(struct node_change *change, struct plan_result result)
{
    static const struct {
        const char *code; /* the error code for the operator; NULL if the change is accepted */
        const char *reason;
    } refusals[] = {
        [PLAN_CHANGED] = {NULL, NULL},
        [PLAN_SAME] = {NULL, NULL},
        [PLAN_NOT_SHARDED] = {"not_sharded",
                              "the cluster was formed without shards: back it up, and "
                              "restore the backup into a new cluster with shards"},
        [PLAN_BY_REPLICAS] = {"by_replicas", "the cluster was formed with --replicas: its shards "
                                             "follow from its members"},
        [PLAN_FEW_MEMBERS] = {"too_few_members",
                              "each of several shards needs two members that are up"},
        [PLAN_UNKNOWN_SHARD] = {"unknown_shard", "there is no such shard"},
        [PLAN_UNKNOWN_MEMBER] = {"unknown_member", "no member has this address"},
        [PLAN_SHARD_TOO_SMALL] =
            {"shard_too_small",
             "the member's present shard would keep fewer than two members that are up"},
        [PLAN_LAST_MEMBER] = {"last_of_shard",
                              "the node is the last member of its shard, and no other node can "
                              "replace it; add a node or reduce the number of shards first"},
        [PLAN_NO_QUORUM] = {CHANGE_NO_QUORUM,
                            "a shard has no quorum, and its keys could not be moved"},
        [PLAN_MANY_SHARDS] = {"too_many_shards",
                              "a cluster has at most 24 shards, one for each tablet"},
        [PLAN_MOVES_PENDING] = {"moves_pending", "too many replicas of a tablet are still moving; "
                                                 "wait for the earlier changes, or undo them"},
    };
    TL_ASSERT(result.verdict < TL_COUNT_OF(refusals));
    if (refusals[result.verdict].code == NULL) return;
    refuse(change, refusals[result.verdict].code, refusals[result.verdict].reason);
    change->report.shard = result.shard;
}

static bool is_reachable(const struct node_change *change, raft_id id)
{
    const struct node *node = change->node;
    if (id == node->self || id == change->joiner_id) return true;
    const struct node_peer *peer = node_find_peer((struct node *)node, id);
    return peer != NULL && peer->is_up[PEER_CLASS_RAFT] && node_peer_is_up(node, peer);
}

/* Returns whether the member, or the joiner, can store and serve new data of all groups. */
static bool is_able(struct node *node, raft_id id)
{
    const struct node_peer *peer = node_find_peer(node, id);
    for (uint32_t i = 0; i < node->routes_count && peer != NULL; i++) {
        if (!node_group_is_able_at(node->groups[i], peer)) return false;
    }
    return true;
}

/* Reports the present tolerance, and predicts that of the placement `next`. Returns whether group 0
 * would have a quorum. */
static bool describe_tolerance(struct node_change *change, const struct placement *next)
{
    struct member_set up = {}, able = {};
    for (uint32_t i = 0; i < next->members_count; i++) {
        raft_id id = store_id_raft(&next->members[i].member.store_id);
        if (!is_reachable(change, id)) continue;
        member_set_add(&up, i);
        if (is_able(change->node, id)) member_set_add(&able, i);
    }

    struct node_tolerance now;
    if (node_get_tolerance(change->node, &now))
        change->report.can_lose_before = now.quorum.can_lose;
    struct quorum after = placement_predict(next, able);
    change->report.can_lose_after = after.can_lose;
    change->report.zone_survival = node_zone_survival_of(next, after);

    const struct voters voters = {.halves = {zones_voters_of(next, 0)}};
    return !quorum_judge(&voters, up, able, NULL).is_lost;
}

/* Fills in the result of a request that changes nothing, from the current members and replicas. */
static void describe_now(struct node_change *change)
{
    const struct placement *placement = change->node->placement;
    change->report = (struct node_change_report){.epoch = placement->epoch};
    (void)describe_tolerance(change, placement); /* nothing can be refused */
}

/* Returns whether the voter whose address the change names is up, even if it has not connected to
 * this node yet. Only the removal of such a voter can be refused for loss of the quorum; a voter
 * that is down may have been added and never started. */
static bool is_holder_up(const struct node_change *change)
{
    struct node *node = change->node;
    const struct placement_member *holder = placement_holder(node->placement, change->address);
    if (holder == NULL) return false;
    raft_id id = store_id_raft(&holder->member.store_id);
    const struct node_peer *peer = node_find_peer(node, id);
    return id == node->self || (peer != NULL && node_peer_is_up(node, peer));
}

/* Returns the bytes that the new member, or the new replicas of tablets (data groups), have to
 * receive. */
static uint64_t bytes_to_move(const struct node_change *change, const struct placement *next)
{
    TL_ASSERT(change->report.is_changed);
    const struct node *node = change->node;
    uint64_t bytes = 0;
    bool is_added = change->joiner_id != RAFT_ID_NONE;
    for (raft_group id = 0; id < node->groups_count && !node_is_sharded(node); id++) {
        if (is_added) bytes += table_data_bytes(node->groups[id]->storage.table);
    }
    for (raft_group id = 1; id <= TABLETS_COUNT && node_is_sharded(node); id++) {
        struct report_group report;
        if (!node_tablet_report(node, id, &report)) continue;
        const struct tablet *tablet = &next->tablets[id - 1];
        for (uint32_t i = 0; i < tablet->replicas_count; i++) {
            if (tablet->replicas[i].joined == next->epoch) bytes += report.bytes;
        }
    }
    return bytes;
}

static bool is_same_tablet(const struct tablet *a, const struct tablet *b)
{
    return a->replicas_count == b->replicas_count &&
           memcmp(a->replicas, b->replicas, a->replicas_count * sizeof a->replicas[0]) == 0;
}

/* Returns a bit mask of the tablets (data groups) that the change has to wait for. These are all
 * tablets, because an earlier request may have begun the moves. The older APIs wait only for those
 * whose replicas differ in `next`, or for those with a quorum if the request changes nothing. */
static uint32_t find_tablets(const struct node_change *change, const struct placement *next)
{
    const struct node *node = change->node;
    if (!node_is_sharded(node) || change->kind == NODE_CHANGE_PAUSE) return 0;
    if (!change->is_older_api) return (1u << TABLETS_COUNT) - 1;

    uint32_t tablets = 0;
    for (raft_group id = 1; id <= TABLETS_COUNT; id++) {
        struct report_group report;
        bool is_included =
            change->report.is_changed
                ? !is_same_tablet(&next->tablets[id - 1], &node->placement->tablets[id - 1])
                : node_tablet_report(node, id, &report) && report.can_lose >= 0;
        if (is_included) tablets |= 1u << (id - 1);
    }
    return tablets;
}

static void on_written(struct node_write *write, enum tl_err err, const struct kv_result *result);

static void write_change(struct node_change *change, const struct placement *next)
{
    TL_ASSERT(!change->is_dry_run);
    change->state = CHANGE_WRITING;
    change->write = (struct node_write){
        .deadline_ns = change->deadline_ns,
        .on_done = on_written,
        .context = change,
    };
    enum tl_err err = node_member_write(change->node, &change->write, next);
    if (err != TL_OK) finish(change, err);
}

/* Cancels the removal of the member at change->address. Several members that are being removed may
 * share that address, because one replaced another; only the one that still runs is kept. */
static enum placement_verdict keep_member(struct node_change *change, struct placement *next,
                                          const struct plan_outlook *outlook)
{
    enum placement_verdict verdict = PLACEMENT_UNKNOWN;
    if (placement_holder(next, change->address) != NULL) return PLACEMENT_SAME;
    refuse_by_plan(change, (struct plan_result){.verdict = PLAN_UNKNOWN_MEMBER});
    for (uint32_t i = 0; i < next->members_count && verdict == PLACEMENT_UNKNOWN; i++) {
        const struct member *member = &next->members[i].member;
        raft_id id = store_id_raft(&member->store_id);
        if (strcmp(member->address, change->address) != 0) continue;
        refuse(change, CHANGE_MEMBER_DOWN, "the removal of a node that is down cannot be canceled");
        if (!is_reachable(change, id)) continue;
        change->report.refusal_code = change->report.refusal = NULL;
        verdict = placement_keep(next, id);
        if (verdict == PLACEMENT_CHANGED)
            refuse_by_plan(change, placement_plan_return(next, id, outlook));
    }
    return verdict;
}

/* Applies the addition, removal or canceled removal of a member to `next`, the planned list of
 * members and replicas, and adjusts its shards (sets of nodes). */
static enum placement_verdict plan_members(struct node_change *change, struct placement *next,
                                           const struct member *joiner,
                                           const struct plan_outlook *outlook)
{
    TL_ASSERT((joiner != NULL) == (change->kind == NODE_CHANGE_ADD));
    if (change->kind == NODE_CHANGE_REMOVE && !change->is_older_api)
        placement_plan_vacancy(next, change->address);
    enum placement_verdict verdict =
        change->kind == NODE_CHANGE_ADD      ? node_member_add(change->node, next, joiner)
        : change->kind == NODE_CHANGE_REMOVE ? placement_remove(next, change->address)
                                             : keep_member(change, next, outlook);
    if (verdict != PLACEMENT_CHANGED) {
        refuse_by_verdict(change, verdict);
        return verdict;
    }
    refuse_by_plan(change, placement_plan_members(next, outlook));
    return verdict;
}

static enum placement_verdict plan_shards(struct node_change *change, struct placement *next,
                                          const struct plan_outlook *outlook)
{
    TL_ASSERT(change->kind == NODE_CHANGE_RESHARD || change->kind == NODE_CHANGE_ASSIGN);
    struct plan_result result =
        change->kind == NODE_CHANGE_RESHARD
            ? placement_plan_reshard(next, change->shards, outlook)
            : placement_plan_assign(next, change->address, change->shards, outlook);
    refuse_by_plan(change, result);
    return result.verdict == PLAN_CHANGED ? PLACEMENT_CHANGED : PLACEMENT_SAME;
}

static enum placement_verdict plan_pause(struct node_change *change, struct placement *next)
{
    TL_ASSERT(change->pause_s <= NODE_PAUSE_S_MAX);
    const struct node *node = change->node;
    uint64_t until_us = change->pause_s > 0 ? node_steady_us(node, node_clock_us(node)) +
                                                  change->pause_s * 1000000ull
                                            : 0;
    if (until_us == next->paused_until_us) return PLACEMENT_SAME;
    next->paused_until_us = until_us;
    next->epoch++;
    return PLACEMENT_CHANGED;
}

/* Returns whether the member to be removed is up and has reported writes that no other node has.
 * The report may be outdated, so the leaders check again before the member leaves (follow.c). */
static bool has_tentative_writes(const struct node_change *change)
{
    const struct node *node = change->node;
    const struct placement_member *holder = placement_holder(node->placement, change->address);
    if (change->kind != NODE_CHANGE_REMOVE || change->is_dry_run || holder == NULL) return false;
    raft_id id = store_id_raft(&holder->member.store_id);
    if (id == node->self) return node->outbox.entries.count > 0;
    const struct node_peer *peer = node_find_peer((struct node *)node, id);
    return peer != NULL && peer->tentative_count > 0 && node_peer_is_up(node, peer);
}

static bool is_refused_with(const struct node_change *change, const char *code)
{
    return change->report.refusal_code != NULL && strcmp(change->report.refusal_code, code) == 0;
}

/* Returns whether the planned layout `next` gives the member `store` a new replica, whose data it
 * has to receive. */
static bool gets_replica(const struct placement *next, raft_id store)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        const struct tablet_replica *replica = placement_replica(next, tablet, store);
        if (replica != NULL && replica->joined == next->epoch) return true;
    }
    return false;
}

/* Refuses the change if it gives replicas to a member without space for them, and names the member
 * that lacks the most. */
static void check_space(struct node_change *change, const struct placement *next,
                        const struct plan_outlook *outlook)
{
    uint64_t most_bytes = 0;
    for (uint32_t i = 0; i < next->members_count; i++) {
        const struct member *member = &next->members[i].member;
        raft_id id = store_id_raft(&member->store_id);
        uint64_t bytes = gets_replica(next, id) ? placement_missing_bytes(next, id, outlook) : 0;
        if (bytes <= most_bytes) continue;
        most_bytes = bytes;
        (void)text_format(change->refusal_text, sizeof change->refusal_text,
                          "%s lacks %llu bytes of free space for the replicas that it would get; "
                          "enlarge its disk, or add nodes",
                          member->address, (unsigned long long)bytes);
        refuse(change, "disk_full", change->refusal_text);
    }
}

/* Applies the operator's change to `next`, the planned list of members and replicas, and fills in
 * change->report, including the reason for a refusal. */
static enum placement_verdict plan_change(struct node_change *change, struct placement *next,
                                          const struct member *joiner)
{
    struct node *node = change->node;
    struct node_change_report *report = &change->report;
    change->joiner_id = joiner != NULL ? store_id_raft(&joiner->store_id) : RAFT_ID_NONE;
    struct member_outlook outlook;
    node_member_get_outlook(node, change->joiner_id, &outlook);

    bool takes_away = change->kind == NODE_CHANGE_REMOVE && is_holder_up(change);
    bool is_of_members = change->kind != NODE_CHANGE_RESHARD && change->kind != NODE_CHANGE_ASSIGN;
    enum placement_verdict verdict = change->kind == NODE_CHANGE_PAUSE ? plan_pause(change, next)
                                     : is_of_members
                                         ? plan_members(change, next, joiner, &outlook.plan)
                                         : plan_shards(change, next, &outlook.plan);

    bool keeps_quorum = describe_tolerance(change, next);
    report->epoch = next->epoch;
    TL_ASSERT(report->epoch >= node->placement->epoch);
    report->is_changed = verdict == PLACEMENT_CHANGED;

    /* A voter that is down may be removed even if no majority remains; see is_holder_up(). */
    if (report->is_changed && takes_away && !keeps_quorum) {
        refuse(change, CHANGE_LOSES_QUORUM,
               "the remaining voters that respond would not be a majority");
    }
    if (report->is_changed && report->refusal == NULL) check_space(change, next, &outlook.plan);
    return verdict;
}

/* Refuses to remove a member that has tentative (not yet replicated) writes. Returns true if a
 * retry was scheduled instead, because of such writes, because a shard (a set of nodes) has no
 * quorum, or because a member may be about to connect. */
static bool retry_if_blocked(struct node_change *change)
{
    bool has_to_send = has_tentative_writes(change);
    if (has_to_send) {
        refuse(change, "tentative_writes",
               "the node has tentative writes that it has still to send; try again");
    }

    bool lacks_member =
        is_refused_with(change, CHANGE_LOSES_QUORUM) || is_refused_with(change, CHANGE_MEMBER_DOWN);
    return (has_to_send && schedule_retry(change)) ||
           (is_refused_with(change, CHANGE_NO_QUORUM) && retry_for_quorum(change)) ||
           (lacks_member && retry_for_connection(change));
}

/* Refuses the operator's change, or writes the new placement (list of members and replicas). This
 * node must have the newest placement. `joiner` is the node to be added, or NULL for other
 * changes. */
static void decide(struct node_change *change, const struct member *joiner)
{
    TL_ASSERT(change->state == CHANGE_READING || change->state == CHANGE_ASKING);
    struct node_change_report *report = &change->report;
    struct placement *next = node_placement_copy(change->node);
    enum placement_verdict verdict = plan_change(change, next, joiner);
    if (retry_if_blocked(change)) {
        free(next);
        return;
    }

    if (report->refusal != NULL) report->is_changed = false;
    if (report->is_changed) report->bytes_to_move = bytes_to_move(change, next);
    change->tablets = find_tablets(change, next);
    if (report->is_changed && !change->is_dry_run) {
        write_change(change, next);
    } else if (verdict == PLACEMENT_SAME && report->refusal == NULL) {
        end_or_follow(change);
    } else {
        /* An unknown address counts as removed, because the request may be a repetition. */
        report->is_unknown = verdict == PLACEMENT_UNKNOWN && change->kind == NODE_CHANGE_REMOVE;
        report->is_complete = report->is_unknown;
        finish(change, TL_OK);
    }
    free(next);
}

/* Writes a drain or its undoing, like decide(). Neither moves a replica or a vote. */
static void decide_drain(struct node_change *change)
{
    struct placement *next = node_placement_copy(change->node);
    enum placement_verdict verdict =
        placement_drain(next, change->address, change->kind == NODE_CHANGE_DRAIN);

    struct node_change_report *report = &change->report;
    describe_now(change);
    report->can_lose_after = report->can_lose_before;
    if (verdict == PLACEMENT_UNKNOWN) {
        report->is_unknown = report->is_complete = true;
    } else {
        report->is_changed = verdict == PLACEMENT_CHANGED;
        report->epoch = next->epoch;
    }

    if (report->is_unknown) {
        finish(change, TL_OK);
    } else if (report->is_changed && !change->is_dry_run) {
        write_change(change, next);
    } else {
        end_or_follow(change);
    }
    free(next);
}

/* ---- reading the placement, asking the new node, and writing the result ---- */

static void begin_asking(struct node_change *change)
{
    TL_ASSERT(change->kind == NODE_CHANGE_ADD);
    struct node *node = change->node;
    change->state = CHANGE_ASKING;
    node->io.ask(node->io.context, change->peer_address, node_bootstrap_make_probe(node));
}

/* Returns whether a member with the address is up, including a new member that is about to replace
 * an old member with the same address. */
static bool is_address_up(const struct node *node, const char *address)
{
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        bool is_there = peer->role != MEMBER_LEAVING && strcmp(peer->member.address, address) == 0;
        if (is_there && node_peer_is_up(node, peer)) return true;
    }
    return false;
}

static void refuse_silent(struct node_change *change)
{
    TL_ASSERT(change->kind == NODE_CHANGE_ADD);
    if (retry_for_reply(change)) return;
    refuse(change, "node_unreachable",
           "no node responds at this address; start it with --join first");
    finish(change, TL_OK);
}

/* Handles a request to add an address that a voter already has, without contacting the node at that
 * address. */
static void end_with_holder(struct node_change *change, const struct placement_member *holder)
{
    TL_ASSERT(holder->role == MEMBER_ACTIVE);
    describe_now(change);
    if (strcmp(holder->member.peer_address, change->peer_address) != 0) {
        refuse_by_verdict(change, PLACEMENT_OTHER_PORT);
        finish(change, TL_OK);
    } else if (change->await_until_ns > 0 && !is_address_up(change->node, change->address)) {
        refuse_silent(change);
    } else {
        end_or_follow(change);
    }
}

static void on_read(struct node_read *read, enum tl_err err)
{
    struct node_change *change = read->context;
    struct node *node = change->node;
    TL_ASSERT(change->state == CHANGE_READING);
    if (err != TL_OK) {
        finish(change, err);
        return;
    }
    const struct placement_member *holder = placement_holder(node->placement, change->address);
    /* The change may be a retry, so clear the result of the earlier attempt. */
    change->report = (struct node_change_report){};
    if (change->kind == NODE_CHANGE_DRAIN || change->kind == NODE_CHANGE_UNDRAIN) {
        decide_drain(change);
    } else if (change->kind != NODE_CHANGE_ADD) {
        decide(change, NULL);
    } else if (holder != NULL) {
        end_with_holder(change, holder);
    } else {
        begin_asking(change);
    }
}

static enum tl_err read_placement(struct node_change *change)
{
    change->state = CHANGE_READING;
    change->read = (struct node_read){
        .group = 0,
        .consistency = NODE_LINEARIZABLE,
        .deadline_ns = change->deadline_ns,
        .on_ready = on_read,
        .context = change,
    };
    bool is_ready = false;
    enum tl_err err = node_read(change->node, &change->read, &is_ready);
    TL_ASSERT(err != TL_OK || !is_ready); /* a linearizable read is never ready at once */
    return err;
}

static void on_written(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct node_change *change = write->context;
    TL_ASSERT(change->state == CHANGE_WRITING);
    if (err == TL_OK && result->status == KV_CONDITION_FAILED) {
        err = read_placement(change);
        if (err == TL_OK) return;
    }
    if (err == TL_OK) {
        end_or_follow(change);
    } else {
        finish(change, err);
    }
}

/* Refuses to add a node that belongs to another cluster, or was removed from this one. A node that
 * has this cluster's id and is not a member was removed, even if it is no longer in the list of
 * recently removed members. */
static void check_cluster_id(struct node_change *change, const struct bootstrap_message *message)
{
    TL_ASSERT(!store_id_is_zero(&message->cluster_id));
    const struct placement *placement = change->node->placement;
    if (!store_id_equal(&message->cluster_id, &placement->genesis.cluster_id)) {
        refuse(change, "other_cluster", "the node there belongs to another cluster");
    } else if (placement_find(placement, store_id_raft(&message->store_id)) == NULL) {
        refuse_by_verdict(change, PLACEMENT_REMOVED);
    }
}

static void on_reply(struct node_change *change, const struct bootstrap_message *message)
{
    TL_ASSERT(change->state == CHANGE_ASKING);
    struct node *node = change->node;
    describe_now(change);
    if (message == NULL) {
        refuse_silent(change);
        return;
    }

    if (strcmp(message->address, change->address) != 0) {
        refuse(change, "other_address", "the node at this address reports a different address");
    } else if (store_id_equal(&message->store_id, &node->store.id)) {
        refuse(change, "own_address", "the address leads to this node");
    } else if (!store_id_is_zero(&message->cluster_id)) {
        check_cluster_id(change, message);
    } else if (message->formats < TL_MAX(node_formats(node), FORMATS_PREVIOUS)) {
        refuse(change, "old_version", "the node's version is too old for this cluster's formats");
    } else if (message->is_non_voting && node_is_sharded(node)) {
        refuse(change, "must_vote", node_join_status_text(JOIN_STATUS_MUST_VOTE));
    }
    if (change->report.refusal != NULL) {
        finish(change, TL_OK);
        return;
    }

    struct member joiner = bootstrap_message_sender(message);
    memcpy(joiner.peer_address, change->peer_address, sizeof joiner.peer_address);
    decide(change, &joiner);
}

void node_change_on_bootstrap_reply(struct node *node, const char *peer_address,
                                    const struct bootstrap_message *message)
{
    TL_ASSERT(!node->is_failed);
    for (struct node_change *change = walk_first(node); change != NULL; change = walk_next(node)) {
        if (change->state != CHANGE_ASKING) continue;
        if (strcmp(change->peer_address, peer_address) == 0) on_reply(change, message);
    }
}

/* ---- entry points and periodic work ---- */

static void step(struct node_change *change)
{
    change_check(change);
    struct node *node = change->node;
    if (change->state == CHANGE_FOLLOWING) {
        follow(change);
    } else if (change->state == CHANGE_WAITING && node->now_ns < change->retry_ns) {
        check_again(node, change->retry_ns);
    } else if (change->state == CHANGE_WAITING) {
        enum tl_err err = read_placement(change);
        if (err != TL_OK) finish(change, err);
    }
}

void node_changes_step(struct node *node)
{
    TL_ASSERT(!node->is_failed);
    if (node->now_ns < node->changes.check_ns) return;
    node->changes.check_ns = NODE_NEVER;
    for (struct node_change *change = walk_first(node); change != NULL; change = walk_next(node)) {
        step(change);
    }
}

bool node_changes_on_removed(struct node *node)
{
    TL_ASSERT(!node->is_failed);
    bool has_waiter = false;
    for (struct node_change *change = walk_first(node); change != NULL; change = walk_next(node)) {
        if (change->state != CHANGE_FOLLOWING || change->kind != NODE_CHANGE_REMOVE) continue;
        has_waiter |= !change->is_older_api;
        change->report.is_complete = strcmp(change->address, node->options.address) == 0;
        finish(change, TL_OK);
    }
    return has_waiter;
}

enum tl_err node_change(struct node *node, struct node_change *change)
{
    node_enter(node);
    if (node->is_failed || node->is_stopping) return TL_ERR_STOPPING;
    if (node->groups_count == 0) return TL_ERR_STARTING;
    if (node->changes.count == NODE_CHANGES_MAX) return TL_ERR_FULL;
    TL_ASSERT(change->on_done != NULL);
    change->node = node;
    change->report = (struct node_change_report){};
    change->joiner_id = RAFT_ID_NONE;
    change->tablets = 0;
    change->quorum_until_ns =
        node->now_ns + CHANGE_ELECTION_TIMEOUTS * node->options.election_timeout_ns;
    enum tl_err err = read_placement(change);
    if (err != TL_OK) return err;
    change_list_push(&node->changes.list, change);
    node->changes.count++;
    change_check(change);
    return TL_OK;
}

void node_change_cancel(struct node *node, struct node_change *change)
{
    node_enter(node);
    change_check(change);
    if (change->state == CHANGE_READING) node_read_cancel(node, &change->read);
    if (change->state == CHANGE_WRITING) node_write_cancel(node, &change->write);
    forget(node, change);
}

/* Ends all pending membership and shard changes when the node is closed. The node's reads and
 * writes must have ended already. */
void node_changes_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    while (node->changes.count > 0) {
        struct node_change *change = node->changes.list.first;
        TL_ASSERT(change->state != CHANGE_READING);
        TL_ASSERT(change->state != CHANGE_WRITING);
        finish(change, change->state == CHANGE_FOLLOWING ? TL_OK : TL_ERR_STOPPING);
    }
}
