/* delegate.c - lets followers send the snapshots for which a leader has no free transfer.
 *
 *   leader                                 follower                        learner
 *   FRAME_REPAIR, delegated, repeated -->  has a free transfer
 *   keeps its log    <----- confirmation   send.c: chunk 0 ... --------->  receive.c, install.c
 *   replicates       <---------------------------------------------------  Raft acknowledgement
 *
 * One node leads all tablets of a shard, so that node alone would send their data in a reshard.
 *
 * Safety does not depend on this file. A table contains only committed entries, whichever replica
 * sends it, and the leader learns of the installation only from the learner's own acknowledgement.
 * A delegation merely keeps the leader from sending the same snapshot, for as long as the follower
 * confirms. If two nodes do send at once, the learner accepts the first offer.
 *
 * Only snapshots for learners are delegated. Their logs are usually empty, and a snapshot that
 * makes a log shorter must come from the leader (raft_snapshot.c).
 */

#include "snapshot.h"

/* The time without a confirmation after which a delegation ends. It is below SNAPSHOT_RETRY_NS, so
 * that the leader notices a follower's failed attempt. */
#define DELEGATION_NS (3 * SNAPSHOT_ASK_NS)

static bool needs_snapshot(const struct raft_status *status, raft_id replica)
{
    for (uint32_t i = 0; i < status->peers_count; i++) {
        if (status->peers[i].id == replica) return status->peers[i].state == RAFT_NEEDS_SNAPSHOT;
    }
    return false;
}

/* Returns a learner whose snapshot has to wait for this node's other transfers, or RAFT_ID_NONE. */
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

/* Returns the store of a follower if the follower may be asked, and otherwise RAFT_ID_NONE. */
static raft_id source_of(const struct node_group *group, const struct raft_peer_status *follower)
{
    const struct node_peer *peer =
        node_find_peer(group->node, node_store_of(group->node, follower->id));
    bool may_ask = follower->id != group->replica.id && follower->is_caught_up && peer != NULL &&
                   node_group_is_healthy_at(group, peer) &&
                   (peer->features[PEER_CLASS_RAFT] & HELLO_FEATURE_SESSIONS) != 0;
    return may_ask ? peer->id : RAFT_ID_NONE;
}

/* Returns the store to ask, or RAFT_ID_NONE. The followers are asked in turn until one confirms. */
static raft_id choose_source(const struct node_group *group, const struct raft_status *status)
{
    const struct snapshot_delegation *delegation = &group->snapshot.delegation;
    uint32_t first = group->id; /* so that the tablets of a shard begin with different followers */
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
    if (!needs_snapshot(status, delegation->peer)) {
        node_send_keep_log(group, delegation->peer, delegation->index);
    } else if (group->log.base_index > delegation->index) {
        node_send_record_outdated(group->node);
    } else if (group->node->now_ns < delegation->until_ns) {
        return;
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
    /* After an outdated snapshot the leader sends, because only it raises its minimum rate. */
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
    /* A FRAME_REPAIR cannot name group 0, whose table is small. */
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
    delegation->peer = confirmation->replica;
    delegation->index = confirmation->index_min;
    delegation->until_ns = group->node->now_ns + DELEGATION_NS;
}
