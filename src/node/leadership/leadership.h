/* leadership.h - transfers of leadership, by decision of the node or by request of an operator. */

#ifndef TL_NODE_LEADERSHIP_H
#define TL_NODE_LEADERSHIP_H

#include "../snapshot/snapshot.h"

/* ---- leader.c ---- */
/* The best target for a leadership transfer: an active voter with the longest log that is not being
 * removed. RAFT_ID_NONE: no voter could lead soon. */
raft_id node_group_successor(struct node_group *group, const struct raft_status *status);
/* Transfers the leadership of a leader without room if another voter has room. */
void node_group_yield(struct node_group *group);
/* Transfers the leadership of a tablet to its preferred leader if possible, one tablet at a time.
 */
void node_prefer_leaders(struct node *node);
/* Transfers the leadership of a leader that is being removed. true: that is under way. */
bool node_group_leave(struct node_group *group, const struct raft_status *status);
/* Whether the voter can become leader: TRANSFER_DONE, or the reason why it cannot. */
enum transfer_verdict node_judge_successor(const struct raft_status *status, raft_id target);
/* On a node that is being stopped or has diverged: transfers the group's leadership if another
 * voter can lead. */
void node_group_hand_over(struct node_group *group);

/* ---- transfer.c ---- */
void node_leader_transfers_step(struct node *node);
uint64_t node_leader_transfers_deadline(const struct node *node);
TL_MUST_CHECK enum tl_err node_on_leader_transfer(struct node *node, raft_id peer,
                                                  struct bytes payload);
TL_MUST_CHECK enum tl_err node_on_leader_transfer_reply(struct node *node, raft_id peer,
                                                        struct bytes payload);
void node_leader_transfers_close(struct node *node);

#endif
