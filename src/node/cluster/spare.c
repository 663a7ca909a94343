/* spare.c - decides whether the cluster can do without a member whose log is damaged.
 *
 * It can if every Raft group has a leader on another member, which has every committed entry, and a
 * quorum without the damaged member, which can commit that member's replacement. The damaged node
 * asks another member for this decision before it moves its files aside and rejoins with an empty
 * data directory (trilithd/set_aside.c).
 */

#include "cluster.h"

static bool is_healthy(const struct node_group *group, raft_id store)
{
    struct node *node = group->node;
    if (node_group_is_damaged_at(group, store)) return false;
    if (store == node->self) return true;
    const struct node_peer *peer = node_find_peer(node, store);
    return peer != NULL && peer->is_up[PEER_CLASS_RAFT] && !node_differs(node, store) &&
           node->now_ns < node_peer_current_ns(peer) + node->options.election_timeout_ns;
}

static bool can_group_spare(const struct node_group *group, raft_id damaged)
{
    if (group->leader.id == damaged || !node_group_reaches_leader(group)) return false;

    struct voters voters = node_group_voters(group);
    struct member_set all = voters_all(&voters), healthy = {};
    MEMBER_SET_FOR_EACH (member, all) {
        raft_id store = group->node->peers[member].id;
        if (store != damaged && is_healthy(group, store)) member_set_add(&healthy, member);
    }
    return !quorum_judge(&voters, healthy, healthy, NULL).is_lost;
}

bool node_can_spare(struct node *node, const struct store_id *store_id)
{
    if (node->groups_count == 0 || node->is_stopping || node->digests.is_diverged) return false;
    if (node_is_replaying(node) || node->log_queries.damage_ns != 0) return false;
    raft_id id = store_id_raft(store_id);
    const struct placement_member *found = placement_find(node_member_newest(node), id);
    if (found == NULL || !store_id_equal(&found->member.store_id, store_id)) return false;
    for (uint32_t i = 0; i < node->routes_count; i++) {
        if (!can_group_spare(node->groups[i], id)) return false;
    }
    return true;
}
