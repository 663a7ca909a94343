/* joiner.c - admits a node that asks to become a member of the cluster.
 *
 * The address in the node's request may be wrong, for example in a container whose address is
 * translated. A node that the members cannot connect to would count as a voter and never
 * acknowledge anything. So the member that receives the request first "calls back": it connects to
 * the stated peer address, and asks for the id of the store (data directory) there.
 *   - If the id is the one in the request, the node is added, provided the member list permits it.
 *   - If the id differs or nothing replies, the request is refused. The call is made again as long
 *     as the node repeats its request.
 * The joining node repeats its request throughout, and each reply tells it the current status.
 *
 * The work that unknown senders can cause is bounded: at most NODE_JOINERS_MAX calls at a time, and
 * one call per second for each pair of store id and address.
 */

#include "cluster.h"

#include <stdlib.h>

#define CALL_INTERVAL_NS 1000000000ull
#define CALL_KEPT_NS 5000000000ull /* how long a check of a joining node's address stays valid */

/* ---- checking that a joining node is reachable ---- */

static bool is_free(const struct node_joiner *joiner)
{
    return store_id_is_zero(&joiner->store_id);
}

/* Returns the slot that tracks the reachability check of a joining node. A new node reuses the slot
 * with the oldest result. Returns NULL if all slots wait for a reply, or for the next request of a
 * node that was reached. Otherwise many nodes that ask in turn would displace each other's results,
 * and none would be admitted. */
static struct node_joiner *acquire_slot(struct node *node, const struct member *member)
{
    struct node_joiner *oldest = NULL;
    for (uint32_t i = 0; i < NODE_JOINERS_MAX; i++) {
        struct node_joiner *slot = &node->bootstrap.joiners[i];
        if (store_id_equal(&slot->store_id, &member->store_id) &&
            strcmp(slot->peer_address, member->peer_address) == 0) {
            return slot;
        }
        bool is_older = oldest == NULL || slot->called_ns < oldest->called_ns;
        bool is_awaited = slot->is_reserved && node->now_ns - slot->called_ns <= CALL_KEPT_NS;
        if (!slot->is_called && !is_awaited && is_older) oldest = slot;
    }
    if (oldest == NULL) return NULL;
    /* A slot that waits for a reply is not reused, because the reply would count for the wrong
     * node. */
    TL_ASSERT(!oldest->is_called);
    *oldest = (struct node_joiner){.store_id = member->store_id};
    memcpy(oldest->peer_address, member->peer_address, sizeof oldest->peer_address);
    return oldest;
}

/* Returns whether the joining node's software is too old: the newest data format version that it
 * supports is below the cluster's version, or below the version that peers must know. */
static bool is_too_old(const struct node *node, const struct node_joiner *joiner)
{
    return joiner->formats < TL_MAX(node_formats(node), FORMATS_PREVIOUS);
}

/* Checks that a joining node is reachable at its peer address. Returns JOIN_STATUS_NONE if it is,
 * _WAIT while the reply is outstanding, _UNREACHED if nothing or a different node replies, and
 * _OLD_VERSION if the node's software is too old. Copies the zone and is_non_voting from the reply
 * to *member. */
static enum join_status call_back(struct node *node, struct member *member)
{
    /* The id comes from a decoded bootstrap message, and the decoder rejects a zero id. */
    TL_ASSERT(!store_id_is_zero(&member->store_id));
    struct node_joiner *joiner = acquire_slot(node, member);
    if (joiner == NULL) return JOIN_STATUS_WAIT;

    joiner->is_reserved = false;
    bool was_called = joiner->called_ns != 0;
    if (node->now_ns - joiner->called_ns > CALL_KEPT_NS) joiner->has_reply = false;
    bool is_due = !was_called || node->now_ns - joiner->called_ns >= CALL_INTERVAL_NS;
    if (!joiner->is_called && is_due) {
        joiner->is_called = true;
        joiner->called_ns = node->now_ns;
        node->io.ask(node->io.context, joiner->peer_address, node_bootstrap_make_probe(node));
    }

    if (!joiner->has_reply) return JOIN_STATUS_WAIT;
    if (!joiner->is_reached) return JOIN_STATUS_UNREACHED;
    if (is_too_old(node, joiner)) return JOIN_STATUS_OLD_VERSION;
    memcpy(member->zone, joiner->zone, sizeof member->zone);
    member->is_non_voting = joiner->is_non_voting;
    bool must_vote = member->is_non_voting && node_is_sharded(node);
    return must_vote ? JOIN_STATUS_MUST_VOTE : JOIN_STATUS_NONE;
}

void node_joiner_replied(struct node *node, const char *peer_address,
                         const struct bootstrap_message *message)
{
    for (uint32_t i = 0; i < NODE_JOINERS_MAX; i++) {
        struct node_joiner *joiner = &node->bootstrap.joiners[i];
        if (!joiner->is_called || strcmp(joiner->peer_address, peer_address) != 0) continue;
        TL_ASSERT(!is_free(joiner));

        joiner->is_called = false;
        joiner->has_reply = true;
        joiner->is_reached =
            message != NULL && store_id_equal(&message->store_id, &joiner->store_id);
        if (!joiner->is_reached) continue;

        joiner->is_reserved = true;
        joiner->formats = message->formats;
        memcpy(joiner->zone, message->zone, sizeof joiner->zone);
        joiner->is_non_voting = message->is_non_voting;

        if (!is_too_old(node, joiner)) continue;
        node_log(node, LOG_LEVEL_WARN, "member_refused",
                 "address=%s reason=\"its version is too old for this cluster\"", message->address);
    }
}

/* ---- deciding whether to admit a joining node ---- */

static enum join_status status_of(enum placement_verdict verdict)
{
    switch (verdict) {
    case PLACEMENT_CHANGED:
    case PLACEMENT_SAME: /* the joining node is already a member, but does not know that yet */
        return JOIN_STATUS_WAIT;
    case PLACEMENT_REMOVED:
        return JOIN_STATUS_REMOVED;
    case PLACEMENT_OTHER_ADDRESS:
        return JOIN_STATUS_OTHER_ADDRESS;
    case PLACEMENT_OTHER_PORT:
        return JOIN_STATUS_OTHER_PORT;
    case PLACEMENT_FULL:
    case PLACEMENT_UNKNOWN:
    case PLACEMENT_LAST:
        break;
    }
    return JOIN_STATUS_FULL;
}

static bool is_one_of_two_voters(const struct node *node, const raft_id *voters,
                                 uint32_t voters_count, raft_id id)
{
    return voters_count == 2 &&
           (node_store_of(node, voters[0]) == id || node_store_of(node, voters[1]) == id);
}

/* Returns whether the member is one of only two voters of some Raft group, which then cannot commit
 * without it. Uses the actual Raft configurations, which may lag behind the member list. */
static bool is_half_of_a_group(const struct node *node, raft_id id)
{
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct raft_status status;
        raft_get_status(node->groups[i]->raft, &status);
        const struct raft_conf *conf = &status.conf;
        if (is_one_of_two_voters(node, conf->voters, conf->voters_count, id)) return true;
        if (is_one_of_two_voters(node, conf->outgoing, conf->outgoing_count, id)) return true;
    }
    return false;
}

/* Decides whether a joining node may replace the member that has its address. That requires that
 * the old member is down, and that no other node has just begun to replace it. Returns
 * JOIN_STATUS_NONE if the replacement is allowed. */
static enum join_status check_replacement(struct node *node, const char *address)
{
    const struct placement_member *successor = placement_successor(node->placement, address);
    if (successor != NULL) {
        const struct node_peer *peer =
            node_find_peer(node, store_id_raft(&successor->member.store_id));
        bool is_near = peer != NULL && (peer->id == node->self || peer->is_up[PEER_CLASS_RAFT] ||
                                        node->now_ns < peer->heard_ns + MEMBER_SEAT_SILENT_NS);
        if (is_near) return JOIN_STATUS_ADDRESS_IN_USE;
    }
    const struct placement_member *holder = placement_holder(node->placement, address);
    if (holder == NULL) return JOIN_STATUS_NONE;
    raft_id id = store_id_raft(&holder->member.store_id);
    const struct node_peer *peer = node_find_peer(node, id);
    bool is_live = peer != NULL && (id == node->self || peer->is_up[PEER_CLASS_RAFT]);
    if (is_live) return JOIN_STATUS_ADDRESS_IN_USE;
    return is_half_of_a_group(node, id) ? JOIN_STATUS_TWO_VOTERS : JOIN_STATUS_NONE;
}

/* Returns whether a tablet with fewer than three replicas has no leader yet, although they are all
 * up. A plan would leave out that tablet, which needs the joiner. */
static bool is_small_tablet_electing(const struct node *node, const struct plan_outlook *outlook)
{
    for (raft_group id = 1; id <= TABLETS_COUNT && node_is_sharded(node); id++) {
        const struct tablet *tablet = &node->placement->tablets[id - 1];
        bool is_electing = tablet->replicas_count < 3 && !outlook->has_quorum(outlook->context, id);
        for (uint32_t i = 0; i < tablet->replicas_count && is_electing; i++)
            is_electing = outlook->is_up(outlook->context, tablet->replicas[i].store);
        if (is_electing) return true;
    }
    return false;
}

enum join_status node_joiner_admit(struct node *node, struct member *member)
{
    TL_ASSERT(node->groups_count > 0);
    enum join_status status = check_replacement(node, member->address);
    if (status != JOIN_STATUS_NONE) return status;
    if (node->groups[0]->leader.id == RAFT_ID_NONE || node->is_stopping)
        return JOIN_STATUS_NO_LEADER;

    status = call_back(node, member);
    if (status != JOIN_STATUS_NONE) return status;

    struct placement *next = node_placement_copy(node);
    enum placement_verdict verdict = node_member_add(node, next, member);
    struct member_outlook outlook;
    node_member_get_outlook(node, store_id_raft(&member->store_id), &outlook);

    /* A change that cannot be written now is not queued, because the joiner repeats its request. */
    bool is_now = verdict == PLACEMENT_CHANGED && !node->membership.is_writing &&
                  !is_small_tablet_electing(node, &outlook.plan) &&
                  plan_is_accepted(placement_plan_members(next, &outlook.plan));
    if (is_now) {
        node_log(node, LOG_LEVEL_INFO, "member_admitted", "address=%s epoch=%llu", member->address,
                 (unsigned long long)next->epoch);
        node_member_write_next(node, next);
    } else {
        free(next);
    }
    return status_of(verdict);
}
