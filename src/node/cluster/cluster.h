/* cluster.h - forming and joining a cluster, changes of its members and replicas, and readiness. */

#ifndef TL_NODE_CLUSTER_H
#define TL_NODE_CLUSTER_H

#include "../leadership/leadership.h"
#include "trilith/placement/placement_plan.h"

#define MEMBER_RETRY_NS 50000000ull /* delay before a failed membership step is retried */
/* How long a member must be silent before a new member with the same address may replace it. */
#define MEMBER_SEAT_SILENT_NS 10000000000ull
/* The interval at which a member without a leader asks for the member list, and at which the leader
 * sends that list to unconnected members. */
#define MEMBER_ASK_INTERVAL_NS 1000000000ull

/* ---- bootstrap.c ---- */
/* Checks the configured member addresses, and prepares a node without a cluster to form or join
 * one. If `refusal` is not NULL, fails with that text as the reason. */
enum tl_err node_bootstrap_init(struct node *node, const char *refusal, struct tl_fault *out_fault);
void node_bootstrap_step(struct node *node);
void node_bootstrap_written(struct node *node);
void node_bootstrap_waits_for(const struct node *node, char *out_text, size_t text_bytes);
uint64_t node_bootstrap_deadline(const struct node *node);

/* ---- change.c ---- */
/* Passes a node's reply to the pending requests to add that node. `message` is NULL if no valid
 * reply has arrived. */
void node_change_on_bootstrap_reply(struct node *node, const char *peer_address,
                                    const struct bootstrap_message *message);
/* Checks pending membership and shard changes for completion, and retries those that are due. */
void node_changes_step(struct node *node);
/* Ends the removal requests that wait for completion. Called when this node has itself been
 * removed, because it then gets no further messages. Returns whether any was not from an older
 * API. */
bool node_changes_on_removed(struct node *node);
void node_changes_close(struct node *node);

/* ---- follow.c ---- */
/* Sends a bootstrap message to each non-member in --view and --join, and returns their number. */
uint32_t node_member_ask_named(struct node *node);
/* Handles a new leader of group 0, the Raft group that stores the member list. */
void node_member_leader_changed(struct node *node);
void node_member_step(struct node *node);
uint64_t node_member_deadline(const struct node *node);
/* Logs why this node is not a member of the cluster any more, and ends the process. */
void node_member_removed(struct node *node, const char *reason);
/* Ends a node that has left all groups, after it has responded to those who wait for that. */
void node_member_end_removal(struct node *node);

/* ---- members.c ---- */
/* Sets the initial placement (members and replicas) from the genesis, the cluster's first log
 * entry. Called at bootstrap, and at recovery before the stored placement is read. */
void node_member_begin(struct node *node, const struct genesis *genesis);
/* Loads the placement (members and replicas) from the LMDB table of group 0, the metadata group.
 * Returns TL_ERR_NOT_FOUND if none is stored yet, or an error of kv_table_get() with details in
 * *out_fault. */
enum tl_err node_member_load(struct node *node, struct tl_fault *out_fault);
/* Reloads the placement (members and replicas) if group 0, the Raft group that stores it, has
 * applied entries or a snapshot since the last load. */
void node_member_refresh(struct node *node);
/* Handles an encoded placement (members and replicas) from another node. Returns true if it is
 * newer than the placement that this node knew. */
bool node_member_learn_placement(struct node *node, struct bytes encoded);
/* Returns the newest placement (members and replicas) that this node knows, whether applied from
 * the log or received from another node. The node must belong to a cluster. */
const struct placement *node_member_newest(const struct node *node);
/* Proposes `placement` as the cluster's new list of members and replicas. on_done gets
 * KV_CONDITION_FAILED if the stored list has changed meanwhile. Returns the errors of
 * node_write(). */
enum tl_err node_member_write(struct node *node, struct node_write *write,
                              const struct placement *placement);
/* Adds a joiner to `next` like placement_add(), and decides whether the joiner votes. */
enum placement_verdict node_member_add(const struct node *node, struct placement *next,
                                       const struct member *joiner);
/* The members' health and free space, as input for the functions that plan where replicas go. */
struct member_outlook {
    struct plan_outlook plan;
    const struct node *node;
    /* A joining node that has just replied and counts as up, or RAFT_ID_NONE. */
    raft_id joiner;
};
/* Fills *out_outlook with the members' health and free space. The result must not be copied,
 * because it contains pointers to itself. */
void node_member_get_outlook(const struct node *node, raft_id joiner,
                             struct member_outlook *out_outlook);
/* Returns what a result for all groups of the placement says about zones. */
enum node_zone_survival node_zone_survival_of(const struct placement *placement,
                                              struct quorum quorum);
/* Returns a copy of the applied placement (members and replicas), which the caller frees. */
struct placement *node_placement_copy(const struct node *node);
/* Proposes a new placement (members and replicas) that this node, not an operator, has decided on.
 * Takes ownership of `placement`. */
void node_member_write_next(struct node *node, struct placement *placement);
/* Tells the network layer of the present members. */
void node_member_set_peers(struct node *node);

/* ---- joiner.c ---- */
/* Adds a node that has asked to become a member, if possible. Returns the status to send to that
 * node. May set the zone and is_non_voting of *member. */
enum join_status node_joiner_admit(struct node *node, struct member *member);
/* Handles the reply to the message that checks whether a joining node is reachable at its address.
 * `message` is NULL if no valid reply has arrived. */
void node_joiner_replied(struct node *node, const char *peer_address,
                         const struct bootstrap_message *message);

/* ---- replace.c ---- */
/* Observes the members once a second. The leader of group 0 then moves the cluster one step towards
 * its best placement. */
void node_replacement_step(struct node *node);
/* Withdraws the published obstacle and forecast. Called when the leader of group 0 changes. */
void node_replacement_reset(struct node *node);
/* Handles the end of a write that node_member_write_next() has begun. */
void node_replacement_written(struct node *node, bool is_written);
bool node_replacement_is_paused(const struct node *node);
/* Returns whether absent members are demoted, except during a pause. Returns false until group 0
 * has applied an entry or a snapshot. */
bool node_demotes_members(const struct node *node);
/* Returns whether this node will get a further vote once it counts as healthy. */
bool node_expects_vote(const struct node *node);
/* Returns a member that is down, that votes or is to vote in one of the first groups_count groups,
 * and that loses this vote unless it returns. Returns NULL if there is none. */
const struct member *node_find_departing_voter(const struct node *node, uint32_t groups_count);
/* Writes --zone to the placement if the placement has another zone for this node. */
void node_record_zone(struct node *node);

/* ---- spare.c ---- */
/* Returns whether the node with this store (data directory) id is a member, and every Raft group
 * has a leader and a quorum without it. */
bool node_can_spare(struct node *node, const struct store_id *store_id);

/* ---- bootstrap_message.c ---- */
/* Returns a frame with a bootstrap message that describes this node and its cluster. */
struct buf *node_bootstrap_make_message(const struct node *node, enum join_status status,
                                        bool has_placement);
/* Returns the reply to a bootstrap message. */
struct buf *node_bootstrap_make_reply(const struct node *node,
                                      const struct bootstrap_message *request,
                                      enum join_status status);
const char *node_join_status_text(enum join_status status);
/* Returns a frame with a bootstrap message that asks only for the receiver's cluster id and format
 * version. */
struct buf *node_bootstrap_make_probe(const struct node *node);
/* Returns whether the sender is a member of another cluster than this node, which has one. */
bool node_bootstrap_is_foreign(const struct node *node, const struct bootstrap_message *message);

/* ---- readiness.c ---- */
/* Records and logs when a starting node becomes ready. Called once per event loop iteration. */
void node_readiness_step(struct node *node);
uint64_t node_readiness_deadline(const struct node *node);
/* Handles a bootstrap message from a member of another cluster. Returns true if this node's view
 * names the sender. */
bool node_readiness_on_foreign_message(struct node *node, const struct bootstrap_message *message);
/* Handles the reply from an address of the view. `message` is NULL if there is no valid reply. */
void node_readiness_on_view_reply(struct node *node, const struct member *seed,
                                  const struct bootstrap_message *message);
/* Writes a sentence that lists the addresses in --view that are not members; "" if all are
 * members. */
void node_describe_non_members(const struct node *node, char *out_text, size_t text_bytes);

/* ---- replicas.c ---- */
void node_replicas_step(struct node *node);
uint64_t node_replicas_deadline(const struct node *node);
/* Schedules a check for replicas to create or destroy, after the placement (which member holds
 * which replicas) or a local replica has changed. */
void node_replicas_wake(struct node *node);
/* Handles the end of the background job that creates the LMDB table of a new replica, or deletes
 * that of a destroyed replica. */
void node_replica_job_done(struct node *node, enum tl_err err, const struct tl_fault *fault);
/* Continues the creation or destruction of a replica after the log writer has recorded it. */
void node_replica_written(struct node *node, const struct log_op *op);
void node_replicas_close(struct node *node);

#endif
