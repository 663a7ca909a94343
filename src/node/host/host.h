/* host.h - functions for all rooms of the node, and the execution of the cores' outputs. */

#ifndef TL_NODE_HOST_H
#define TL_NODE_HOST_H

#include "state.h"

/* ---- core.c ---- */
/* Executes the output of every core: one log batch, and one or two frames for each peer. */
void node_execute(struct node *node);
/* Prepares a core for one input, or for any number of proposals and reads: makes room for its
 * messages, and sets the time and the begin of the oldest unfinished log commit. NULL: the node has
 * failed. The new time may end a leadership, so the caller checks the role after this call. */
struct raft *node_group_input(struct node_group *group);

/* ---- host.c ---- */
/* Checks the invariants of state.h, between two events of a node that has not failed. */
void node_check(const struct node *node);
/* The same for one replica; also while a core's output is not being executed. */
void node_group_check(const struct node_group *group);
/* Reads the clock for this call from outside. */
void node_enter(struct node *node);
/* The present time, also between the calls from outside. */
uint64_t node_monotonic_ns(const struct node *node);
/* Reports a storage error once. From then on the node sends and answers nothing. */
void node_fail(struct node *node, const struct tl_fault *fault);
/* Marks the store as damaged, so that the next start may replace it. */
void node_mark_damaged(struct node *node);
/* Ends the node after an error of the log or of group 0's table. TL_ERR_CORRUPT leaves the mark. */
void node_store_fail(struct node *node, enum tl_err err, const struct tl_fault *fault);
/* Handles an error of the group's table. A damaged table of a data group is marked, and the replica
 * waits for its repair; any other error ends the node. */
void node_group_fail(struct node_group *group, enum tl_err err, const struct tl_fault *fault);
/* Returns whether the table was replaced by an older one, and has not caught up with it yet. */
bool node_group_is_rewound(const struct node_group *group);
/* Makes the data directory require these formats, before data that has them is stored. Returns
 * false if the node has failed, for example because this version does not know them. */
TL_MUST_CHECK bool node_require_formats(struct node *node, uint32_t formats);
__attribute__((format(printf, 4, 5))) void node_log(struct node *node, enum log_level level,
                                                    const char *event, const char *format, ...);
/* The group, if it has a replica here; else NULL. */
struct node_group *node_find_group(const struct node *node, raft_group id);
/* Any group of the cluster, also without a replica here: writes wait in it. NULL: no such group. */
struct node_group *node_find_route(const struct node *node, raft_group id);
bool node_is_sharded(const struct node *node);
struct node_peer *node_find_peer(struct node *node, raft_id id);
/* The store of an id from a core. The cores of tablets use ids of replicas (genesis.h), all other
 * code uses ids of stores. Without shards, and in group 0, they are equal. */
raft_id node_store_of(const struct node *node, raft_id replica);
/* The id of the store's replica in the group's core. */
raft_id node_group_replica(const struct node_group *group, raft_id store);
/* Whether this node's replica is a voter in its newest configuration. */
bool node_group_votes(const struct node_group *group);
/* Whether this node's replica is being removed from the group. It may not have applied its own
 * addition yet. */
bool node_group_is_leaving(const struct node_group *group);
/* Returns whether this is a one-node cluster whose address another cluster has recently called as
 * that of its own member. The node's disk was then probably emptied by mistake. */
bool node_is_claimed(const struct node *node);
/* A majority of the voters is connected, self included. */
bool node_reaches_quorum(const struct node *node);
/* Returns whether the replica has applied all that a leader of `term` has committed. */
bool node_group_has_applied(const struct node_group *group, raft_index commit, raft_term term);
/* Implements node_age_ms(). */
uint64_t node_group_age_ms(const struct node_group *group);
/* Entries that were committed before the start are still being applied. */
bool node_is_replaying(const struct node *node);
struct node_job *node_take_job(struct node *node);
void node_free_job(struct node *node, struct node_job *job);
/* Requests a step of the membership, because its state has changed, or at a later time. */
void node_member_wake(struct node *node);
void node_member_wake_in(struct node *node, uint64_t delay_ns);
void node_changes_wake(struct node *node);
/* Of the data directory's file system. */
uint64_t node_free_bytes(const struct node *node);
/* The free space below which even deletions are refused. */
uint64_t node_last_reserve_bytes(const struct node *node);
void node_space_check(const struct node *node, struct node_space *out_space);
const struct node_space *node_space_now(struct node *node); /* borrowed */
/* Whether memtables should be small, so that their flushes replace few pages. */
bool node_is_low_on_space(struct node *node);

/* ---- log_batch.c ---- */
struct node_batch *node_take_batch(struct node *node);
void node_issue_batch(struct node *node, struct node_batch *batch);
uint32_t node_log_commit_age_ms(const struct node *node);
/* Ends the node when a log commit has not ended for too long. */
void node_check_log_commit(struct node *node);
uint64_t node_log_commit_deadline(const struct node *node);

#endif
