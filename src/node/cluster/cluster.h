/* cluster.h - a node's bootstrap, the placement and the configurations derived from it,
 * readiness. */

#ifndef TL_NODE_CLUSTER_H
#define TL_NODE_CLUSTER_H

#include "../leadership/leadership.h"
#include "trilith/node/placement_plan.h"

#define MEMBER_RETRY_NS 50000000ull /* delay before a failed membership step is retried */
/* The time without a message after which a store may be replaced by a new store with its
 * address. */
#define MEMBER_SEAT_SILENT_NS 10000000000ull
/* The interval of bootstrap messages from a member without a leader, or to an unconnected
 * member. */
#define MEMBER_ASK_INTERVAL_NS 1000000000ull

/* ---- bootstrap.c ---- */
/* Checks the view and prepares the bootstrap of a node without a cluster. `refusal` is the reason
 * why the options are invalid for such a node, or NULL if they are valid. */
TL_MUST_CHECK enum tl_err node_bootstrap_init(struct node *node, const char *refusal,
                                              struct tl_fault *out_fault);
void node_bootstrap_step(struct node *node);
void node_bootstrap_written(struct node *node);
void node_bootstrap_waits_for(const struct node *node, char *out_text, size_t text_bytes);
uint64_t node_bootstrap_deadline(const struct node *node);

/* ---- change.c ---- */
/* Passes a bootstrap reply to the changes that wait for it. `message` is NULL if no valid reply has
 * arrived. */
void node_change_on_bootstrap_reply(struct node *node, const char *peer_address,
                                    const struct bootstrap_message *message);
/* Checks the awaited changes for completion, and retries waiting changes, when that is due. */
void node_changes_step(struct node *node);
/* Ends the awaited removals, because this store is not a member any more and gets no further
 * messages. */
void node_changes_on_removed(struct node *node);
void node_changes_close(struct node *node);

/* ---- follow.c ---- */
/* Handles a change of group 0's leader. */
void node_member_leader_changed(struct node *node);
void node_member_step(struct node *node);
uint64_t node_member_deadline(const struct node *node);
/* Logs why this store is not a member of the cluster any more, and ends the process. */
void node_member_removed(struct node *node, const char *reason);

/* ---- members.c ---- */
/* Sets the initial placement from the genesis. Called at bootstrap, and at recovery before the
 * placement's row is read. */
void node_member_begin(struct node *node, const struct genesis *genesis);
/* Reads the placement's row from group 0. Returns TL_ERR_NOT_FOUND if there is no row yet, or an
 * error of kv_table_get() with details in *out_fault. */
TL_MUST_CHECK enum tl_err node_member_load(struct node *node, struct tl_fault *out_fault);
/* Reads the placement's row again if group 0 has applied entries or a snapshot since the last
 * read. */
void node_member_refresh(struct node *node);
/* Handles an encoded placement from another node. Returns true if it is newer than the known
 * placement. */
bool node_member_learn_placement(struct node *node, struct bytes encoded);
/* Returns the newest placement that this node knows, applied or not. The node must have a
 * cluster. */
const struct placement *node_member_newest(const struct node *node);
/* Writes `placement` in place of the applied placement. on_done gets KV_CONDITION_FAILED if the
 * stored placement has changed meanwhile. Returns the errors of node_write(). */
TL_MUST_CHECK enum tl_err node_member_write(struct node *node, struct node_write *write,
                                            const struct placement *placement);
/* The input for the functions of placement_plan.h, with the context of its callbacks. */
struct member_outlook {
    struct plan_outlook plan;
    const struct node *node;
    raft_id joiner; /* a new store that has just replied and counts as up, or RAFT_ID_NONE */
};
/* Fills *out_outlook, which must not be copied, because it contains pointers to itself. */
void node_member_get_outlook(const struct node *node, raft_id joiner,
                             struct member_outlook *out_outlook);
/* Returns a copy of the applied placement, which the caller frees. */
struct placement *node_placement_copy(const struct node *node);
/* Writes a placement change that the node itself has decided. Takes ownership of `placement`. */
void node_member_write_next(struct node *node, struct placement *placement);

/* ---- joiner.c ---- */
/* Adds a store that has asked to become a member, if possible. Returns the status for the reply. */
enum join_status node_joiner_admit(struct node *node, const struct member *member);
/* Handles the reply of a joining store that was called back. `message` is NULL if no valid reply
 * has arrived. */
void node_joiner_replied(struct node *node, const char *peer_address,
                         const struct bootstrap_message *message);

/* ---- spare.c ---- */
/* Returns whether the store is a member, and every group has a leader and a quorum without it. */
bool node_can_spare(struct node *node, const struct store_id *store_id);

/* ---- bootstrap_message.c ---- */
/* Returns a frame with a bootstrap message that describes this node and its cluster. */
struct buf *node_bootstrap_make_message(const struct node *node, enum join_status status,
                                        bool has_placement);
struct buf *node_bootstrap_make_reply(const struct node *node,
                                      const struct bootstrap_message *request,
                                      enum join_status status);
const char *node_join_status_text(enum join_status status);
/* Returns a frame with a bootstrap message that asks only for the receiver's cluster id and format
 * version. */
struct buf *node_bootstrap_make_probe(const struct node *node);

/* ---- readiness.c ---- */
/* Records and logs when a starting node becomes ready. Called once per turn. */
void node_readiness_step(struct node *node);
uint64_t node_readiness_deadline(const struct node *node);
/* Handles a bootstrap message from a member of another cluster. */
void node_readiness_on_foreign_message(struct node *node, const struct bootstrap_message *message);
/* Writes a sentence that names the addresses of the view that are not members; "" if all are. */
void node_describe_non_members(const struct node *node, char *out_text, size_t text_bytes);

/* ---- replicas.c ---- */
void node_replicas_step(struct node *node);
uint64_t node_replicas_deadline(const struct node *node);
/* Schedules a check for replicas to create or destroy, after the placement or a replica on this
 * node has changed. */
void node_replicas_wake(struct node *node);
/* Handles the end of the job that creates a new replica's table or deletes an old replica's
 * table. */
void node_replica_job_done(struct node *node, enum tl_err err, const struct tl_fault *fault);
/* Continues the creation or destruction of a replica after the log writer has recorded it. */
void node_replica_written(struct node *node, const struct log_op *op);
void node_replicas_close(struct node *node);

#endif
