/* pace.c - decides how often the members of a large sharded cluster send to each other.
 *
 * Two members exchange reports at the full rate if they share a tablet, or if one of them asks for
 * it because it has requests for the other. Otherwise they report at the slow rate, and when
 * something important changes (reports.c).
 *
 * Each report says at which rate the next one follows, so the two members need not agree on the
 * placement. A report at the slow rate announces a pause, and the limits after which a report is
 * stale or a member is down count from the end of that pause. The pause ends early when this node
 * asks for the full rate, or loses the connection.
 *
 * Requests are still sent only to a member whose last frame is recent. So the first request after a
 * pause waits for the report with which the member replies to node_pace_need().
 */

#include "peers.h"

#define NEEDED_NS 10000000000ull

bool node_pace_is_on(const struct node *node)
{
    return node->peers_count > NODE_SMALL_CLUSTER_MAX && node_is_sharded(node);
}

bool node_pace_is_slow(const struct node *node, const struct node_peer *peer)
{
    const struct peer_pace *pace = &peer->pace;
    return !pace->shares_tablet && !pace->is_asking && node->now_ns >= pace->needed_until_ns &&
           node_pace_is_on(node);
}

void node_pace_find_sharers(struct node *node, const struct placement *placement)
{
    for (uint32_t i = 0; i < node->peers_count; i++) node->peers[i].pace.shares_tablet = false;
    if (!genesis_is_sharded(&placement->genesis)) return;
    for (raft_group id = 1; id <= TABLETS_COUNT; id++) {
        if (placement_replica(placement, id, node->self) == NULL) continue;
        const struct tablet *tablet = &placement->tablets[id - 1];
        for (uint32_t i = 0; i < tablet->replicas_count; i++) {
            struct node_peer *peer = node_find_peer(node, tablet->replicas[i].store);
            if (peer != NULL) peer->pace.shares_tablet = true;
        }
    }
}

void node_pace_make_due(struct node *node, struct node_peer *peer)
{
    peer->pace.is_due = true;
    node->reports.has_due = true;
}

void node_pace_end_pause(struct node *node, struct node_peer *peer)
{
    if (peer->pace.quiet_until_ns <= node->now_ns) return;
    peer->pace.quiet_until_ns = node->now_ns;
    for (uint32_t i = 0; i < node->routes_count; i++) {
        struct received_report *report = &node->groups[i]->report;
        if (report->from == peer->id) report->current_ns = TL_MIN(report->current_ns, node->now_ns);
    }
}

void node_pace_need(struct node *node, raft_id id)
{
    struct node_peer *peer = node_find_peer(node, id);
    if (peer == NULL || id == node->self) return;
    /* A peer with a newer placement may use the slow rate before this node does. */
    if (!node_pace_is_on(node) && peer->pace.quiet_until_ns == 0) return;
    if (node->now_ns >= peer->pace.needed_until_ns) node_pace_make_due(node, peer);
    peer->pace.needed_until_ns = node->now_ns + NEEDED_NS;
    node_pace_end_pause(node, peer);
}

bool node_pace_is_awaited(struct node *node, raft_id id)
{
    const struct node_peer *peer = node_find_peer(node, id);
    uint64_t timeout_ns = node->options.election_timeout_ns;
    return peer != NULL && peer->is_up[PEER_CLASS_RAFT] &&
           node->now_ns >= peer->heard_ns + timeout_ns &&
           node->now_ns < peer->pace.quiet_until_ns + timeout_ns;
}

void node_pace_on_report(struct node *node, struct node_peer *peer, const struct report *report)
{
    struct peer_pace *pace = &peer->pace;
    node_pace_end_pause(node, peer);
    /* A report at the slow rate may have crossed this node's request for the full rate. */
    bool is_pause = report->is_slow && node->now_ns >= pace->needed_until_ns;
    pace->quiet_until_ns = is_pause ? node->now_ns + NODE_REPORT_SLOW_NS : 0;
    pace->is_asking = report->is_asking;
    if (pace->is_asking && pace->is_slow) node_pace_make_due(node, peer);
}

void node_pace_learners(struct node *node)
{
    bool is_on = node_pace_is_on(node);
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        bool is_slow = is_on && peer->role == MEMBER_ACTIVE && peer->member.is_non_voting;
        raft_set_slow(node->groups[0]->raft, peer->id, is_slow);
    }
}
