/* repair.c - asks other replicas for a snapshot that replaces a damaged LMDB table.
 *
 * The damaged replica periodically sends a FRAME_REPAIR request to a healthy replica, which may be
 * the leader or a follower. That replica confirms the request, flushes its memtables if its table
 * on disk is older than the start of the requester's log, and sends a snapshot (send.c).
 *
 * The damaged replica's Raft log and vote are intact, so it still stores entries and votes. It does
 * not apply entries, campaign, serve reads, send snapshots or compact its log. No data is discarded
 * before an intact copy is durable (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based
 * Storage", FAST '18).
 *
 * The repair must work without a leader. Suppose that the leader of three replicas fails, and of
 * the other two only the damaged one has the last entry. The healthy replica cannot win an
 * election, because its log is behind, and the damaged replica does not campaign until it is
 * repaired.
 */

#include "snapshot.h"

/* How long a damaged replica waits for a peer to confirm its request for a snapshot, before it asks
 * another peer. */
#define REPAIR_CONFIRM_NS 1000000000ull

void node_repair_send(struct node *node, raft_id peer, const struct repair_request *request)
{
    node->metrics.frames_sent_count++;
    /* Losing this message does no harm, because the damaged replica repeats its repair request. */
    (void)node->io.send_urgent(node->io.context, peer, repair_request_encode(request));
}

/* ---- the damaged replica ---- */

/* Returns the next peer after the current repair source that may have a healthy replica, or
 * NULL. */
static const struct node_peer *choose_source(const struct node_group *group)
{
    const struct node *node = group->node;
    uint32_t first = 0;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        if (node->peers[i].id == group->repair.source) first = i + 1;
    }
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[(first + i) % node->peers_count];
        if (node_group_is_healthy_at(group, peer)) return peer;
    }
    return NULL;
}

static void ask(struct node_group *group)
{
    struct node *node = group->node;
    struct group_repair *repair = &group->repair;
    const struct node_peer *source = node_find_peer(node, repair->source);
    if (source == NULL || !node_group_is_healthy_at(group, source) ||
        node->now_ns >= repair->confirmed_ns + REPAIR_CONFIRM_NS) {
        source = choose_source(group);
        if (source == NULL) return;
        repair->source = source->id;
        repair->confirmed_ns = node->now_ns;
    }
    const struct repair_request request = {
        .group = group->id,
        .replica = group->replica.id,
        .index_min = TL_MAX(node_group_table_index_min(group), 1u),
    };
    node_repair_send(node, source->id, &request);
}

void node_repairs_step(struct node *node)
{
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (!group->repair.is_damaged) continue;
        node_group_refuse_reads(group, TL_ERR_DAMAGED);
        node_group_lose_writes(group);
        if (node->now_ns < group->repair.ask_ns) continue;
        group->repair.ask_ns = node->now_ns + SNAPSHOT_ASK_NS;
        bool is_wanted = !node->is_draining && !group->replica.is_muted;
        if (is_wanted && node_receive_find(node, group->id) == NULL) ask(group);
    }
}

uint64_t node_repairs_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct group_repair *repair = &node->groups[i]->repair;
        if (repair->is_damaged) deadline_ns = TL_MIN(deadline_ns, repair->ask_ns);
    }
    return deadline_ns;
}

/* ---- frames ---- */

enum tl_err node_on_repair(struct node *node, raft_id peer, struct bytes payload)
{
    struct repair_request request;
    enum tl_err err = repair_request_decode(payload, &request);
    if (err != TL_OK) return err;
    struct node_group *group = node_find_group(node, request.group);
    if (group == NULL) return TL_OK;
    if (request.is_confirmation) {
        if (request.is_delegated) {
            node_delegation_confirm(group, peer, &request);
        } else if (peer == group->repair.source) {
            group->repair.confirmed_ns = node->now_ns;
        }
        return TL_OK;
    }
    if (!request.is_delegated && node_store_of(node, request.replica) != peer)
        return TL_ERR_INVALID;
    if (request.is_delegated ? node_send_accept_delegation(group, &request)
                             : node_send_accept_repair(group, &request)) {
        request.is_confirmation = true;
        node_repair_send(node, peer, &request);
    }
    return TL_OK;
}
