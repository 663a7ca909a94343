/* leadership.h - transfers of leadership, by decision of the node or by request of an operator. */

#ifndef TL_NODE_LEADERSHIP_H
#define TL_NODE_LEADERSHIP_H

#include "../maintenance/maintenance.h"

/* ---- leader.c ---- */
/* Returns the best target for a leadership transfer, which is an active voter that is not being
 * removed, preferably with a fast disk, free space, no drain and the longest log. Returns
 * RAFT_ID_NONE if no voter could lead soon. */
raft_id node_group_successor(struct node_group *group, const struct raft_status *status);
/* Transfers the group's leadership if this node lacks free space and another voter has enough. */
void node_group_yield(struct node_group *group);
/* Tells the core whether this node is drained. If so, transfers the group's leadership to a voter
 * that is not drained and can lead as well as this node. */
void node_group_drain(struct node_group *group);
bool node_member_is_drained(struct node *node, raft_id store);
/* Returns whether every group with a replica at the address has a leader elsewhere. An unknown
 * leader is not enough, because the member may be that leader, or be elected. */
bool node_leads_nothing_at(const struct node *node, const char *address);
/* Transfers the leadership of one data group to the replica that the cluster layout prefers as its
 * leader, if there is such a group. Does nothing unless the keys are split over several groups. */
void node_prefer_leaders(struct node *node);
/* Returns the store of the group's preferred leader, or RAFT_ID_NONE if the group has none. */
raft_id node_preferred_leader(const struct node *node, raft_group group);
/* Records whether a fault has ended the leadership of the group's last known leader. */
void node_group_leader_ends(struct node_group *group);
/* Transfers the group's leadership if this leader is being removed. Returns true if a leadership
 * transfer is in progress. */
bool node_group_leave(struct node_group *group, const struct raft_status *status);
/* Returns TRANSFER_DONE if the target can become leader, or else the reason why it cannot. */
enum transfer_verdict node_check_successor(const struct raft_status *status, raft_id target);
/* Transfers the group's leadership if another voter can lead. Called when the node is stopping, its
 * state differs from the other replicas', or the group's table is damaged. */
void node_group_hand_over(struct node_group *group);
/* Records that the peer has reported a slow log commit. */
void node_peer_note_slow(const struct node *node, struct node_peer *peer);
/* Records that the peer has handed a group to this drained node. */
void node_peer_note_handover(const struct node *node, struct node_peer *peer);

/* ---- transfer.c ---- */
void node_leader_transfers_step(struct node *node);
uint64_t node_leader_transfers_deadline(const struct node *node);
enum tl_err node_on_leader_transfer(struct node *node, raft_id peer, struct bytes payload);
enum tl_err node_on_leader_transfer_reply(struct node *node, raft_id peer, struct bytes payload);
void node_leader_transfers_close(struct node *node);

#endif
