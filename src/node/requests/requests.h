/* requests.h - writes, reads and log queries, from their arrival to their outcome. */

#ifndef TL_NODE_REQUESTS_INTERNAL_H
#define TL_NODE_REQUESTS_INTERNAL_H

#include "../peers/peers.h"

#define NODE_FORWARD_RETRY_NS 20000000ull /* after the leader has refused the write */

/* ---- expiry.c ---- */
/* Sets the lease clock to the group's lease time, after a start or a snapshot. */
void node_group_set_lease_clock(struct node_group *group);
/* Is called after a timed command was applied. */
void node_group_stamp_applied(struct node_group *group);
/* Returns whether this replica leads, and has applied the stamps of all earlier leaders. */
bool node_group_may_stamp(const struct node_group *group);
/* Writes the lease clock into a timed command that is about to be proposed. */
void node_group_stamp(struct node_group *group, struct buf *entry);
/* Advances the lease clock, and proposes a tick if one is due. Is called in each pass. */
void node_group_expire(struct node_group *group);
uint64_t node_group_expiry_deadline(const struct node_group *group);

/* ---- forward.c ---- */
TL_MUST_CHECK enum tl_err node_on_forward(struct node *node, raft_id peer, bool is_relay,
                                          struct bytes payload);
TL_MUST_CHECK enum tl_err node_on_forward_reply(struct node *node, raft_id peer,
                                                struct bytes payload);
void node_forwards_close(struct node *node);

/* ---- log_query.c ---- */
/* Starts the check of a group's whole log. No other such check is under way. */
void node_group_check_log(struct node_group *group);
bool node_group_is_checking_log(const struct node_group *group);
void node_log_queries_step(struct node *node);
uint64_t node_log_queries_deadline(const struct node *node);
void node_log_query_come(struct node *node, struct node_job *job, enum tl_err err,
                         const struct tl_fault *fault);
/* Ends all queries with TL_ERR_STOPPING. */
void node_log_queries_close(struct node *node);
/* Ends the node after damage was found, when there was time to report it to clients. */
void node_check_damage(struct node *node);

/* ---- read.c ---- */
void node_group_begin_reads(struct node_group *group);
void node_group_ready_reads(struct node_group *group);
void node_group_expire_reads(struct node_group *group, uint64_t *check_ns);
void node_deliver_reads(struct node *node);
void node_reads_close(struct node *node);
void node_group_refuse_reads(struct node_group *group, enum tl_err err);

/* ---- tentative.c ---- */
/* The time from which the replica here serves without a quorum, if it hears no more of the others
 * until then. NODE_NEVER: it does not. */
uint64_t node_group_alone_ns(const struct node_group *group);
/* Whether this node has all entries up to a time that a client has seen. */
bool node_is_newest_here(const struct node *node, uint64_t seen_us);
/* Puts a write of the queue, which may be tentative, into the outbox, and sets its result. false:
 * the outbox has no room, or the node has failed. */
TL_MUST_CHECK bool node_group_keep_write(struct node_group *group, struct node_write *write);
/* Whether the write waits until the outbox has sent all entries of its key. */
bool node_write_is_held(const struct node *node, const struct node_write *write);

/* ---- wait.c ---- */
/* Returns TL_OK if the node accepts requests now, and otherwise TL_ERR_STOPPING, TL_ERR_STARTING,
 * TL_ERR_DIVERGED or TL_ERR_OTHER_CLUSTER. */
TL_MUST_CHECK enum tl_err node_admit_request(const struct node *node);
/* Counts a waiting request of a group, with the bytes of its entry; false: the limit is reached. */
bool node_begin_request(struct node *node, raft_group group, size_t bytes);
void node_end_request(struct node *node, raft_group group, size_t bytes);

/* ---- write.c ---- */
void node_group_push_writes(struct node_group *group);
/* Called when entry (index, term) is applied; result is NULL unless it is a command. */
void node_group_writes_applied(struct node_group *group, raft_index index, raft_term term,
                               const struct kv_result *result);
/* Whether a write may wait for the result of the entry at `index`. */
bool node_group_awaits(const struct node_group *group, raft_index index);
void node_group_writes_committed(struct node_group *group);
/* Called when a snapshot has replaced the entries up to the applied index. */
void node_group_writes_installed(struct node_group *group);
/* Called when the group's known leader has changed; there may be none. */
void node_group_writes_leader_changed(struct node_group *group);
void node_writes_link_lost(struct node *node, raft_id peer);
void node_group_expire_writes(struct node_group *group, uint64_t *check_ns);
void node_deliver_writes(struct node *node);
void node_writes_close(struct node *node);
/* Refuses the writes that wait, because this replica has diverged. */
void node_group_refuse_writes(struct node_group *group);
/* Ends the proposed writes with TL_ERR_UNKNOWN, because this replica will not learn their outcome.
 */
void node_group_lose_writes(struct node_group *group);
/* Queues a write of a client, of a peer or of the node itself. Errors as node_write(). */
TL_MUST_CHECK enum tl_err node_write_submit(struct node *node, struct node_write *write);
/* Calls on_done with the outcome, which may free the write. */
void node_write_finish(struct node *node, struct node_write *write, enum tl_err err,
                       const struct kv_result *result);
/* The same, but node_deliver_writes() calls on_done later, so that this can be used while iterating
 * over a list. */
void node_write_finish_later(struct node *node, struct node_write *write, enum tl_err err);
/* Puts the write back into the queue: it is in no log, or may be sent again. */
void node_write_requeue(struct node *node, struct node_write *write);
/* Answers the writes whose entries of the outbox are durable. */
void node_deliver_kept(struct node *node);

#endif
