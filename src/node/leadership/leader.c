/* leader.c - decides when a leader transfers leadership, and to which voter.
 *
 * A leader gives up its leadership in these cases:
 *
 * 1. The node is being stopped. It tries repeatedly, with a pause after each attempt, for at most
 *    NODE_HAND_OVER_MAX_NS.
 *
 * 2. The replica is damaged, or the node's state differs from the other replicas'. It also tries
 *    repeatedly, and sends no heartbeats during the pauses, so that the followers elect a new
 *    leader themselves if the attempt has failed. A replica whose table is not verified yet, or
 *    is being rewritten, transfers its leadership too, but remains a working leader meanwhile.
 *
 * 3. The leader is being removed from the group. It transfers leadership before the Raft
 *    configuration changes.
 *
 * 4. Another replica is preferred. If the keys are split over 24 Raft groups (tablets), all
 *    tablets on the same set of nodes have the same preferred leader. That node gets the
 *    leadership once it has worked for a while. That time doubles whenever a crash or a stalled
 *    disk ends its leadership. A node hands over one tablet at a time, because a group accepts no
 *    proposals during a transfer. Different versions of this program may prefer different leaders,
 *    and could pass a tablet back and forth forever. So this kind of transfer never goes to a node
 *    that runs an older version.
 *
 * 5. The leader has too little disk space for new data, but a quorum has enough. The new leader
 *    must have the minimum free space plus a margin. The margin, and a pause after each attempt,
 *    keep two nearly full nodes from passing the leadership back and forth. If no transfer is
 *    possible, the node stays leader, serves reads and accepts deletions.
 *
 * 6. An operator has drained the node. It still votes and campaigns, and is the last choice in the
 *    cases 1, 2, 3 and 5, so a drain never leaves a group without a working leader. It transfers
 *    leadership only to a voter that has no known reason to give it back. In case the leadership
 *    returns anyway, or the transfer fails, the pause between attempts doubles.
 */

#include "leadership.h"

#include "trilith/placement/placement_plan.h"

#define NODE_LOG_COMMIT_HEALTHY_MS 100u

/* The pause between two leadership transfer attempts of a leader that is being removed. */
#define LEAVING_PAUSE_NS 1000000000ull

/* The pause between two leadership transfer attempts of a leader without free disk space. */
#define NO_SPACE_PAUSE_NS 3000000000ull
/* A leader without free space transfers leadership only to a voter whose free space exceeds the
 * configured minimum by that minimum divided by this number. */
#define NO_SPACE_MARGIN_SHARE 4u

#define PREFER_CHECK_NS 1000000000ull
/* How long a preferred leader must have been connected before it gets the leadership, because a
 * member that was down may soon be down again. */
#define PREFER_UP_NS 10000000000ull

/* The most times that the pause between the attempts of a drained leader doubles. */
#define DRAIN_DOUBLINGS_MAX 10u
/* The time after the end of that pause from which earlier attempts are forgotten. */
#define DRAIN_FORGET_NS 60000000000ull

/* ---- the next leader ---- */

enum transfer_verdict node_check_successor(const struct raft_status *status, raft_id target)
{
    TL_ASSERT(target != RAFT_ID_NONE);
    TL_ASSERT(status->role == RAFT_LEADER); /* only a leader tracks the progress of its peers */
    if (!raft_conf_is_incoming(&status->conf, target)) return TRANSFER_NOT_VOTER;
    for (uint32_t i = 0; i < status->peers_count; i++) {
        const struct raft_peer_status *peer = &status->peers[i];
        if (peer->id != target) continue;
        if (!peer->is_recently_active) return TRANSFER_SILENT;
        return peer->is_caught_up ? TRANSFER_DONE : TRANSFER_LAGGING;
    }
    return TRANSFER_SILENT;
}

static bool has_healthy_disk(struct node *node, raft_id store)
{
    const struct node_peer *peer = node_find_peer(node, store);
    return peer != NULL && peer->log_commit_age_ms < NODE_LOG_COMMIT_HEALTHY_MS;
}

/* Returns whether neither the member's log nor its table of the group is stalled. */
static bool keeps_up(const struct node_group *group, raft_id store)
{
    struct node *node = group->node;
    return has_healthy_disk(node, store) &&
           node_peer_write_rate(node, node_find_peer(node, store), group->id) != THROTTLE_RATE_MIN;
}

/* Returns whether the member has verified its table of the group, and is not rewriting it. */
static bool is_table_ready_at(const struct node_group *group, raft_id store)
{
    const struct node_peer *peer = node_find_peer(group->node, store);
    return peer != NULL && (peer->unchecked >> group->id & 1) == 0 &&
           (group->id == 0 || peer->rewriting != group->id);
}

/* Returns whether the member has enough free space, with a margin, to remain leader for a while. */
static bool has_ample_space(struct node *node, raft_id store)
{
    const struct node_space *space = node_space_of(node, store);
    uint64_t margin = node->options.free_bytes_min / NO_SPACE_MARGIN_SHARE;
    uint64_t map_margin = TL_MIN(margin, node->options.table_map_bytes / 16);
    if (space->map_free_bytes <= map_margin) return false;
    if (space->free_bytes < margin) return false;
    return space->free_bytes - margin >= node->options.free_bytes_min;
}

/* Returns a number that is higher if the member's free space makes it a better leader. */
static uint32_t space_rank(const struct node_group *group, raft_id store)
{
    if (node_group_space_lack(group, store, SPACE_NEED_NONE) != TL_OK) return 0;
    if (node_group_space_lack(group, store, SPACE_NEED_LARGE) != TL_OK) return 1;
    return has_ample_space(group->node, store) ? 3 : 2;
}

bool node_member_is_drained(struct node *node, raft_id store)
{
    const struct node_peer *peer = node_find_peer(node, store);
    return peer != NULL && peer->is_drained;
}

static bool is_better(const struct node_group *group, const struct raft_peer_status *peer,
                      const struct raft_peer_status *best)
{
    struct node *node = group->node;
    TL_ASSERT(peer->id != best->id);
    raft_id store = node_store_of(node, peer->id);
    raft_id best_store = node_store_of(node, best->id);
    bool is_ready = is_table_ready_at(group, store);
    if (is_ready != is_table_ready_at(group, best_store)) return is_ready;
    bool is_healthy = keeps_up(group, store);
    if (is_healthy != keeps_up(group, best_store)) return is_healthy;
    bool has_space = node_space_lack(node, store) == TL_OK;
    if (has_space != (node_space_lack(node, best_store) == TL_OK)) return has_space;
    bool can_delete = node_group_space_lack(group, store, SPACE_NEED_NONE) == TL_OK;
    if (can_delete != (node_group_space_lack(group, best_store, SPACE_NEED_NONE) == TL_OK))
        return can_delete;
    bool is_drained = node_member_is_drained(node, store);
    if (is_drained != node_member_is_drained(node, best_store)) {
        /* Space comes first, because a full leader needs a successor with ample space. */
        uint32_t rank = space_rank(group, store);
        uint32_t best_rank = space_rank(group, best_store);
        return rank != best_rank ? rank > best_rank : !is_drained;
    }
    return peer->match > best->match;
}

/* Returns whether the cluster layout keeps the replica as a voter: its member is a voter, and the
 * replica is not being moved to another node. */
static bool stays(const struct node_group *group, raft_id replica)
{
    TL_ASSERT(replica != group->replica.id);
    const struct node *node = group->node;
    raft_id store = node_store_of(node, replica);
    const struct placement_member *member = placement_find(node->placement, store);
    if (member == NULL || member->role != MEMBER_ACTIVE) return false;
    if (group->id == 0 || !node_is_sharded(node)) return placement_member_votes(member);
    const struct tablet_replica *listed = placement_replica(node->placement, group->id, store);
    return listed != NULL && listed->left == 0 &&
           raft_id_of_replica(store, listed->joined) == replica;
}

static bool can_succeed(const struct node_group *group, const struct raft_status *status,
                        raft_id replica)
{
    if (replica == group->replica.id || !stays(group, replica)) return false;
    raft_id store = node_store_of(group->node, replica);
    if (node_differs(group->node, store) || node_group_is_damaged_at(group, store)) return false;
    return node_check_successor(status, replica) == TRANSFER_DONE;
}

raft_id node_group_successor(struct node_group *group, const struct raft_status *status)
{
    TL_ASSERT(status->role == RAFT_LEADER);
    const struct raft_peer_status *best = NULL;
    for (uint32_t i = 0; i < status->peers_count; i++) {
        const struct raft_peer_status *peer = &status->peers[i];
        if (!can_succeed(group, status, peer->id)) continue;
        if (best == NULL || is_better(group, peer, best)) best = peer;
    }
    return best != NULL ? best->id : RAFT_ID_NONE;
}

/* ---- a node that is stopping, or whose state differs from the other replicas' ---- */

/* Returns whether the group has another active voter, so that a leadership transfer may succeed. */
static bool has_other_voter(const struct node_group *group, const struct raft_status *status)
{
    TL_ASSERT(status->role == RAFT_LEADER);
    for (uint32_t i = 0; i < status->peers_count; i++) {
        const struct raft_peer_status *peer = &status->peers[i];
        bool may_lead =
            peer->id != group->replica.id && raft_conf_is_incoming(&status->conf, peer->id);
        if (may_lead && peer->is_recently_active) return true;
    }
    return false;
}

/* Returns the time from the start of one leadership transfer attempt to the start of the next. An
 * attempt blocks proposals for up to an election timeout, so the interval adds a pause. The pause
 * is several election timeouts long unless a healthy node is stopping. A replica that is damaged,
 * or whose state differs from the other replicas', sends no heartbeats during the pause (mute() in
 * host/core.c), so the followers elect a new leader themselves even if every attempt fails. */
static uint64_t handover_interval_ns(const struct node_group *group)
{
    const struct node *node = group->node;
    bool is_suspect = node->digests.is_diverged || node_group_is_damaged(group);
    uint64_t timeouts_count = is_suspect || !node->leadership.is_leaving ? 4 : 1;
    return timeouts_count * node->options.election_timeout_ns + node->options.heartbeat_interval_ns;
}

void node_group_hand_over(struct node_group *group)
{
    struct node *node = group->node;
    bool must_leave =
        node->leadership.is_leaving || node->digests.is_diverged || node_group_is_damaged(group);
    TL_ASSERT(must_leave || node_group_is_unchecked(group) || node_defrag_is_slow(group));
    if (raft_role_of(group->raft) != RAFT_LEADER || node->now_ns < group->transfer.retry_ns) return;

    struct raft_status status;
    raft_get_status(group->raft, &status);
    if (status.transfer_target != RAFT_ID_NONE) return;
    raft_id successor = node_group_successor(group, &status);
    if (successor == RAFT_ID_NONE) return;
    if (!must_leave && !is_table_ready_at(group, node_store_of(node, successor))) return;

    TL_ASSERT(successor != group->replica.id);
    group->transfer.retry_ns = node->now_ns + handover_interval_ns(group);
    enum tl_err err = raft_transfer(group->raft, successor);
    TL_ASSERT(err == TL_OK); /* this node leads, and the successor remains a voter */
    const struct member *member = node_member(node, node_store_of(node, successor));
    node_log(node, LOG_LEVEL_INFO, "leadership_handover", "group=%u to=%s", group->id,
             member != NULL ? member->address : "-");
}

void node_hand_over(struct node *node)
{
    node_enter(node);
    if (node->leadership.is_leaving) return;
    node->leadership.is_leaving = true;
    node->leadership.leaving_until_ns = node->now_ns + NODE_HAND_OVER_MAX_NS;
    for (uint32_t i = 0; i < node->groups_count; i++) node->groups[i]->transfer.retry_ns = 0;
}

bool node_is_handed_over(const struct node *node)
{
    if (node->is_failed) return true;
    if (!node->leadership.is_leaving) return false;
    if (node->now_ns >= node->leadership.leaving_until_ns) return true;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        if (raft_role_of(group->raft) != RAFT_LEADER) continue;
        struct raft_status status;
        raft_get_status(group->raft, &status);
        if (has_other_voter(group, &status)) return false;
    }
    return true;
}

/* ---- a member that is being removed ---- */

/* Returns whether this node is a member of every data group, and so knows their configurations. */
static bool is_in_all_data_groups(const struct node *node)
{
    TL_ASSERT(!node_is_sharded(node));
    for (raft_group id = 1; id < node->groups_count; id++) {
        struct raft_status status;
        raft_get_status(node->groups[id]->raft, &status);
        if (!status.has_quorum || !raft_conf_is_member(&status.conf, node->self)) return false;
    }
    return true;
}

/* Returns a random voter that has caught up, even one that is being removed, or RAFT_ID_NONE. */
static raft_id draw_successor(struct node *node, const struct raft_status *status)
{
    TL_ASSERT(status->role == RAFT_LEADER);
    raft_id drawn = RAFT_ID_NONE;
    uint64_t count = 0;
    for (uint32_t i = 0; i < status->peers_count; i++) {
        const struct raft_peer_status *peer = &status->peers[i];
        if (!peer->is_caught_up || !raft_conf_is_voter(&status->conf, peer->id)) continue;
        if (prng_below(&node->prng, ++count) == 0) drawn = peer->id;
    }
    return drawn;
}

/* A leader that is being removed transfers its leadership first, for two reasons:
 * - If it proposed its own removal, it might be the only node to learn that the entry is
 *   committed.
 * - The leader of the metadata group needs the Raft configurations of all data groups, and a node
 *   that has left a data group no longer learns that group's configuration. So if this node has
 *   left one and no staying member can take over, it picks any voter that has caught up, even one
 *   that is also being removed. (This reason does not apply if the keys are split over several
 *   groups, because their leaders then report the configurations to all members.)
 * The transfer is repeated if the node is elected again. */
bool node_group_leave(struct node_group *group, const struct raft_status *status)
{
    TL_ASSERT(status->role == RAFT_LEADER);
    struct node *node = group->node;
    if (!node_group_is_leaving(group)) return false;
    if (status->transfer_target != RAFT_ID_NONE) return true;
    if (node->now_ns < group->transfer.retry_ns) return false;
    raft_id successor = node_group_successor(group, status);
    bool leads_all = group->id == 0 && !node_is_sharded(node);
    if (successor == RAFT_ID_NONE && leads_all && !is_in_all_data_groups(node)) {
        successor = draw_successor(node, status);
    }
    if (successor == RAFT_ID_NONE) return false;
    group->transfer.retry_ns = node->now_ns + LEAVING_PAUSE_NS;
    return raft_transfer(group->raft, successor) == TL_OK;
}

/* ---- a leader without free space ---- */

void node_group_yield(struct node_group *group)
{
    struct node *node = group->node;
    TL_ASSERT(!node->is_failed);
    if (raft_role_of(group->raft) != RAFT_LEADER || node->now_ns < group->transfer.space_retry_ns)
        return;
    if (node_group_space_lack(group, node->self, SPACE_NEED_LARGE) == TL_OK) return;

    /* Stay leader unless a quorum has free space, because another leader would refuse the same
     * writes. */
    bool can_delete = node_group_space_lack(group, node->self, SPACE_NEED_NONE) == TL_OK;
    if (node_group_quorum_space(group, can_delete ? SPACE_NEED_LARGE : SPACE_NEED_NONE) != TL_OK)
        return;

    struct raft_status status;
    raft_get_status(group->raft, &status);
    if (status.transfer_target != RAFT_ID_NONE) return;
    raft_id successor = node_group_successor(group, &status);
    if (successor == RAFT_ID_NONE) return;
    raft_id store = node_store_of(node, successor);
    if (can_delete && !has_ample_space(node, store)) return;
    if (node_group_space_lack(group, store, SPACE_NEED_NONE) != TL_OK) return;

    TL_ASSERT(successor != group->replica.id);
    group->transfer.space_retry_ns = node->now_ns + NO_SPACE_PAUSE_NS;
    enum tl_err err = raft_transfer(group->raft, successor);
    TL_ASSERT(err == TL_OK); /* this node leads, and the successor remains a voter */
    const struct member *member = node_member(node, store);
    node_log(
        node, LOG_LEVEL_WARN, "leadership_handover",
        "group=%u to=%s reason=\"no free space for new data\" free_bytes=%llu map_free_bytes=%llu",
        group->id, member != NULL ? member->address : "-",
        (unsigned long long)node->store.space.free_bytes,
        (unsigned long long)node->store.space.map_free_bytes);
}

/* ---- a drained leader ---- */

/* Returns whether the member can lead as well as this drained node, and would remain leader. */
static bool can_relieve(const struct node_group *group, raft_id store)
{
    struct node *node = group->node;
    const struct node_peer *peer = node_find_peer(node, store);
    if (peer == NULL || peer->is_drained) return false;
    if (!is_table_ready_at(group, store) || !has_healthy_disk(node, store)) return false;
    if (space_rank(group, store) < space_rank(group, node->self)) return false;

    /* A member that has handed a group to a drained node had no choice; it may be stopping. */
    const struct peer_leadership *past = &peer->leadership;
    uint64_t faulty_ns = TL_MAX(past->slow_ns, past->failed_ns);
    faulty_ns = TL_MAX(faulty_ns, past->handed_ns);
    if (faulty_ns != 0 && node->now_ns < faulty_ns + PREFER_UP_NS) return false;

    /* A leader cannot serve the members that it does not reach. */
    uint32_t down_count = 0;
    for (uint32_t i = 0; i < node->peers_count; i++) down_count += node->peers[i].is_gone;
    return peer->down_count <= down_count;
}

/* Returns the replica that should take over from this drained leader, or RAFT_ID_NONE. The
 * preferred leader comes first, which saves a second transfer. */
static raft_id find_relief(const struct node_group *group, const struct raft_status *status)
{
    raft_id preferred = node_preferred_leader(group->node, group->id);
    const struct raft_peer_status *best = NULL;
    for (uint32_t i = 0; i < status->peers_count; i++) {
        const struct raft_peer_status *peer = &status->peers[i];
        raft_id store = node_store_of(group->node, peer->id);
        if (!can_relieve(group, store) || !can_succeed(group, status, peer->id)) continue;
        if (store == preferred) return peer->id;
        if (best == NULL || is_better(group, peer, best)) best = peer;
    }
    return best != NULL ? best->id : RAFT_ID_NONE;
}

void node_group_drain(struct node_group *group)
{
    struct node *node = group->node;
    raft_set_drained(group->raft, group->replica.id, node->membership.is_drained);
    if (!node->membership.is_drained || raft_role_of(group->raft) != RAFT_LEADER) return;

    /* A new placement ends the pause, so that an operator's next drain takes effect at once. */
    struct group_transfer *transfer = &group->transfer;
    bool is_repeated = transfer->drain_epoch == node->placement->epoch &&
                       node->now_ns < transfer->drain_retry_ns + DRAIN_FORGET_NS;
    if (is_repeated && node->now_ns < transfer->drain_retry_ns) return;

    struct raft_status status;
    raft_get_status(group->raft, &status);
    if (status.transfer_target != RAFT_ID_NONE) return;
    raft_id successor = find_relief(group, &status);
    if (successor == RAFT_ID_NONE) return;

    uint32_t doublings_count =
        is_repeated ? TL_MIN(transfer->drain_attempts_count, DRAIN_DOUBLINGS_MAX) : 0;
    transfer->drain_attempts_count = doublings_count + 1;
    transfer->drain_epoch = node->placement->epoch;
    transfer->drain_retry_ns = node->now_ns + (handover_interval_ns(group) << doublings_count);

    enum tl_err err = raft_transfer(group->raft, successor);
    TL_ASSERT(err == TL_OK); /* this node leads, and the successor remains a voter */
    const struct member *member = node_member(node, node_store_of(node, successor));
    node_log(node, LOG_LEVEL_INFO, "leadership_handover", "group=%u to=%s reason=drained",
             group->id, member != NULL ? member->address : "-");
}

bool node_leads_nothing_at(const struct node *node, const char *address)
{
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        if (strcmp(peer->member.address, address) != 0) continue;
        for (uint32_t k = 0; k < node->routes_count; k++) {
            const struct node_group *group = node->groups[k];
            if (group->id != 0 && node_is_sharded(node)) {
                struct report_group report;
                const struct tablet_replica *replica =
                    placement_replica(node->placement, group->id, peer->id);
                if (replica == NULL || node_tablet_has_left_out(node, group->id, replica)) continue;
                if (!node_tablet_report(node, group->id, &report)) return false;
            }
            if (group->leader.id == RAFT_ID_NONE || group->leader.id == peer->id) return false;
        }
    }
    return true;
}

/* ---- preferred leaders ---- */

raft_id node_preferred_leader(const struct node *node, raft_group group)
{
    if (group == 0 || !node_is_sharded(node)) return RAFT_ID_NONE;
    const struct tablet_replica *preferred = placement_preferred_leader(node->placement, group);
    return preferred != NULL ? preferred->store : RAFT_ID_NONE;
}

void node_group_leader_ends(struct node_group *group)
{
    struct node *node = group->node;
    struct node_peer *peer = node_find_peer(node, group->leader.id);
    if (group->id == 0 || peer == NULL || peer->id == node->self) return;
    bool is_silent = node->now_ns >= peer->heard_ns + node->options.election_timeout_ns / 2;
    bool is_stalled = peer->log_commit_age_ms >= NODE_LOG_COMMIT_SLOW_NS / 2 / 1000000;
    if (peer->is_up[PEER_CLASS_RAFT] && !is_silent && !is_stalled) return;
    struct peer_leadership *past = &peer->leadership;
    if (node->now_ns >= past->failed_ns + HEALTH_FORGET_NS) past->failures_count = 0;
    /* A fault counts once, although it ends the leadership of several tablets. */
    if (!past->is_on_probation || past->failures_count == 0)
        past->failures_count = TL_MIN(past->failures_count, HEALTH_DOUBLINGS_MAX) + 1;
    past->is_on_probation = true;
    past->failed_ns = node->now_ns;
}

/* Returns whether the member has worked for long enough to get the leadership back. */
static bool has_proved_itself(const struct node *node, const struct node_peer *peer)
{
    const struct peer_leadership *past = &peer->leadership;
    uint64_t wait_ns = PREFER_UP_NS;
    if (past->is_on_probation) {
        wait_ns = TL_MAX(2 * wait_ns, health_probation_ns(node->options.replace_after_ns));
        wait_ns <<= past->failures_count - 1;
    }
    uint64_t faulty_ns = TL_MAX(past->slow_ns, past->failed_ns);
    return peer->up_since_ns != 0 && node->now_ns >= TL_MAX(peer->up_since_ns, faulty_ns) + wait_ns;
}

static bool is_preferable(struct node *node, const struct raft_status *status, raft_id replica)
{
    raft_id id = node_store_of(node, replica);
    const struct node_peer *peer = node_find_peer(node, id);
    if (peer == NULL || !has_proved_itself(node, peer)) return false;
    if (peer->formats < FORMATS_NEWEST) return false; /* an older version */
    /* A newer placement may have drained the member, which would give the tablet back. */
    if (peer->placement_epoch > node->placement->epoch) return false;
    return node_space_lack(node, id) == TL_OK && !node_differs(node, id) &&
           node_check_successor(status, replica) == TRANSFER_DONE;
}

/* Transfers the group's leadership to the replica that the cluster layout prefers, if possible.
 * Returns true if a leadership transfer has begun or was already in progress. */
static bool hand_to_preferred(struct node_group *group)
{
    TL_ASSERT(group->id >= 1 && group->id <= TABLETS_COUNT);
    struct node *node = group->node;
    if (raft_role_of(group->raft) != RAFT_LEADER) return false;
    const struct tablet_replica *preferred = placement_preferred_leader(node->placement, group->id);
    struct raft_status status;
    raft_get_status(group->raft, &status);
    if (status.transfer_target != RAFT_ID_NONE) return true;
    if (preferred == NULL || preferred->store == node->self) return false;
    /* Stay leader while sending a snapshot, because the next leader would have to send it again. */
    if (node_send_is_using(group)) return false;
    raft_id replica = raft_id_of_replica(preferred->store, preferred->joined);
    if (node_group_is_damaged_at(group, preferred->store)) return false;
    if (!is_table_ready_at(group, preferred->store) || !keeps_up(group, preferred->store))
        return false;
    if (!is_preferable(node, &status, replica)) return false;
    return raft_transfer(group->raft, replica) == TL_OK;
}

void node_prefer_leaders(struct node *node)
{
    TL_ASSERT(!node->is_failed);
    if (!node_is_sharded(node) || node->leadership.is_leaving || node->digests.is_diverged) return;
    if (node->membership.is_drained) return; /* node_group_drain() decides */
    if (node->now_ns < node->leadership.prefer_ns) return;
    node->leadership.prefer_ns = node->now_ns + PREFER_CHECK_NS;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        struct node_peer *peer = &node->peers[i];
        if (has_proved_itself(node, peer)) peer->leadership.is_on_probation = false;
    }
    for (uint32_t i = 1; i < node->groups_count; i++) {
        if (hand_to_preferred(node->groups[i])) return;
    }
}

void node_peer_note_slow(const struct node *node, struct node_peer *peer)
{
    peer->leadership.slow_ns = node->now_ns;
}

void node_peer_note_handover(const struct node *node, struct node_peer *peer)
{
    peer->leadership.handed_ns = node->now_ns;
}
