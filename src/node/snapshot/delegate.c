/* delegate.c - lets a follower send a snapshot to a learner when the Raft leader is already sending
 * as many snapshots as it can.
 *
 * One node usually leads many Raft groups. When these groups move to new nodes (resharding), that
 * node would otherwise have to send all of their data alone.
 *
 * 1. The leader asks a follower with a FRAME_REPAIR message marked as delegated, and repeats this
 *    request periodically.
 * 2. A follower that is able to send confirms each request, and sends its snapshot (send.c). As
 *    long as confirmations arrive, the leader keeps the log entries that follow the snapshot.
 * 3. The learner installs the snapshot and acknowledges it to the leader through Raft. The leader
 *    then replicates its log as usual.
 *
 * Safety does not depend on this file. Any replica's snapshot contains only committed entries, and
 * the leader trusts only the learner's own acknowledgement. A delegation merely keeps the leader
 * from sending a snapshot too. If two nodes do send at once, the learner accepts the first.
 *
 * Only snapshots for learners are delegated. A snapshot whose installation moves the end of the
 * receiver's log backward must come from the leader (see raft_snapshot.c), and that rarely applies
 * to a learner, whose log is usually empty.
 */

#include "snapshot.h"

/* The time after which the leader stops relying on a follower to send a snapshot, unless the
 * follower confirms again. A follower whose attempt has failed does not confirm for at least
 * SNAPSHOT_RETRY_NS; this time is shorter, so that the leader notices the failure. Both
 * are extended by node_send_grace_ns(). */
#define DELEGATION_NS (3 * SNAPSHOT_ASK_NS)

void node_repair_send(struct node *node, raft_id peer, const struct repair_request *request)
{
    node->metrics.frames_sent_count++;
    /* Losing this message does no harm, because the damaged replica repeats its repair request. */
    (void)node->io.send_urgent(node->io.context, peer, repair_request_encode(request));
}

static bool needs_snapshot(const struct raft_status *status, raft_id replica)
{
    for (uint32_t i = 0; i < status->peers_count; i++) {
        if (status->peers[i].id == replica) return status->peers[i].state == RAFT_NEEDS_SNAPSHOT;
    }
    return false;
}

/* Returns a learner that needs a snapshot which this node is too busy to send, or RAFT_ID_NONE. */
static raft_id choose_learner(const struct node_group *group, const struct raft_status *status)
{
    for (uint32_t i = 0; i < status->peers_count; i++) {
        const struct raft_peer_status *peer = &status->peers[i];
        if (peer->state == RAFT_NEEDS_SNAPSHOT && peer->is_recently_active &&
            !raft_conf_is_voter(&status->conf, peer->id) &&
            node_send_is_busy_for(group, peer->id)) {
            return peer->id;
        }
    }
    return RAFT_ID_NONE;
}

/* Returns the id of the follower's node if it may be asked to send a snapshot, or RAFT_ID_NONE. */
static raft_id source_of(const struct node_group *group, const struct raft_peer_status *follower)
{
    const struct node_peer *peer =
        node_find_peer(group->node, node_store_of(group->node, follower->id));
    /* The snapshot of a follower that has agreed does not depend on its later lag. */
    bool is_current = follower->is_caught_up || group->snapshot.delegation.peer != RAFT_ID_NONE;
    bool may_ask = follower->id != group->replica.id && is_current && peer != NULL &&
                   node_group_is_healthy_at(group, peer);
    return may_ask ? peer->id : RAFT_ID_NONE;
}

/* Returns the id of the node to ask to send the snapshot, or RAFT_ID_NONE. Successive calls try the
 * followers in turn, and stay with one once it has agreed. */
static raft_id choose_source(const struct node_group *group, const struct raft_status *status)
{
    const struct snapshot_delegation *delegation = &group->snapshot.delegation;
    uint32_t first = group->id; /* so that different groups ask different followers first */
    for (uint32_t i = 0; i < status->peers_count; i++) {
        if (node_store_of(group->node, status->peers[i].id) != delegation->source) continue;
        if (delegation->peer != RAFT_ID_NONE) return source_of(group, &status->peers[i]);
        first = i + 1;
    }
    for (uint32_t i = 0; i < status->peers_count; i++) {
        raft_id source = source_of(group, &status->peers[(first + i) % status->peers_count]);
        if (source != RAFT_ID_NONE) return source;
    }
    return RAFT_ID_NONE;
}

static void end_if_over(struct node_group *group, const struct raft_status *status)
{
    struct snapshot_delegation *delegation = &group->snapshot.delegation;
    bool is_needed = needs_snapshot(status, delegation->peer);
    if (is_needed && group->log.base_index > delegation->index) {
        node_send_record_outdated(group->node);
    } else if (is_needed && group->node->now_ns < delegation->until_ns) {
        return;
    }

    struct node_peer *learner =
        node_find_peer(group->node, node_store_of(group->node, delegation->peer));
    if (learner != NULL) {
        struct snapshot_attempts *attempts = &learner->snapshots[group->id];
        attempts->failures_count = is_needed ? attempts->failures_count + 1 : 0;
    }
    delegation->peer = RAFT_ID_NONE;
}

static void step(struct node_group *group)
{
    struct node *node = group->node;
    struct snapshot_delegation *delegation = &group->snapshot.delegation;
    struct raft_status status;
    raft_get_status(group->raft, &status);
    if (delegation->peer != RAFT_ID_NONE) end_if_over(group, &status);
    raft_id learner = delegation->peer;
    /* If a snapshot was so slow that the log entries after it were deleted, the leader sends the
     * next one itself, because only the leader knows to send faster. */
    if (learner == RAFT_ID_NONE && node->snapshots.outdated_count == 0) {
        learner = choose_learner(group, &status);
    }
    raft_id source = learner != RAFT_ID_NONE ? choose_source(group, &status) : RAFT_ID_NONE;
    if (source == RAFT_ID_NONE) return;
    delegation->source = source;
    const struct repair_request request = {
        .is_delegated = true,
        .group = group->id,
        .replica = learner,
        .index_min = group->log.base_index,
    };
    node_repair_send(node, source, &request);
}

static bool is_active(const struct node_group *group)
{
    if (group->snapshot.delegation.peer != RAFT_ID_NONE) return true;
    /* Snapshots of group 0 (the cluster's metadata) are never delegated: the request message does
     * not allow that group, and its data is small. */
    return group->snapshot.is_wanted && group->id != 0 && raft_role_of(group->raft) == RAFT_LEADER;
}

void node_delegations_step(struct node *node)
{
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (!is_active(group) || node->now_ns < group->snapshot.delegation.ask_ns) continue;
        group->snapshot.delegation.ask_ns = node->now_ns + SNAPSHOT_ASK_NS;
        step(group);
    }
}

uint64_t node_delegations_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        if (!is_active(group)) continue;
        deadline_ns = TL_MIN(deadline_ns, TL_MAX(group->snapshot.delegation.ask_ns, node->now_ns));
    }
    return deadline_ns;
}

void node_delegation_confirm(struct node_group *group, raft_id source,
                             const struct repair_request *confirmation)
{
    struct snapshot_delegation *delegation = &group->snapshot.delegation;
    bool is_other = delegation->peer != RAFT_ID_NONE && delegation->peer != confirmation->replica;
    if (source != delegation->source || is_other) return;
    if (confirmation->index_min < group->log.base_index) return;

    uint64_t now_ns = group->node->now_ns;
    if (delegation->peer == RAFT_ID_NONE) delegation->began_ns = now_ns;
    delegation->peer = confirmation->replica;
    delegation->index = confirmation->index_min;
    delegation->until_ns =
        now_ns + DELEGATION_NS + node_send_grace_ns(now_ns - delegation->began_ns);
    node_send_keep_log(group, delegation->peer, delegation->index);
}
