/* cluster.h - birth of a node, the placement and the configurations derived from it, leadership. */

#ifndef TL_NODE_CLUSTER_H
#define TL_NODE_CLUSTER_H

#include "../leadership/leadership.h"
#include "trilith/node/placement_plan.h"

#define MEMBER_RETRY_NS 50000000ull          /* after a step that was not possible */
#define MEMBER_SEAT_SILENT_NS 10000000000ull /* then a silent store may be replaced */
#define MEMBER_ASK_INTERVAL_NS 1000000000ull /* between two notes to a member without a leader */

/* ---- bootstrap.c ---- */
/* refusal  why the options are invalid for a node without a cluster; NULL: they are valid. */
TL_MUST_CHECK enum tl_err node_bootstrap_init(struct node *node, const char *refusal,
                                              struct tl_fault *out_fault);
void node_bootstrap_step(struct node *node);
void node_bootstrap_written(struct node *node);
void node_bootstrap_waits_for(const struct node *node, char *out_text, size_t text_bytes);
uint64_t node_bootstrap_deadline(const struct node *node);

/* ---- change.c ---- */
/* note NULL: no answer, or none that decodes. */
void node_change_on_bootstrap_reply(struct node *node, const char *peer_address,
                                    const struct bootstrap_message *note);
/* Checks the awaited changes if one of them may be complete. */
void node_changes_step(struct node *node);
/* Ends the changes, because this store is not a member any more and gets no further messages. */
void node_changes_on_removed(struct node *node);
void node_changes_close(struct node *node);

/* ---- follow.c ---- */
/* Of group 0. */
void node_member_leader_changed(struct node *node);
void node_member_step(struct node *node);
uint64_t node_member_deadline(const struct node *node);
/* This store is not a member of the cluster any more: reports the reason and ends the process. */
void node_member_removed(struct node *node, const char *reason);

/* ---- members.c ---- */
/* Sets the placement from the genesis: at birth, and at recovery before the placement's row is
 * read. */
void node_member_begin(struct node *node, const struct genesis *genesis);
/* Reads the placement's row of group 0. TL_ERR_NOT_FOUND: there is none yet. Other errors as
 * kv_table_get(); *out_fault says what. */
TL_MUST_CHECK enum tl_err node_member_load(struct node *node, struct tl_fault *out_fault);
/* Reads the row again if group 0 has applied entries or a snapshot since. */
void node_member_refresh(struct node *node);
/* Handles a placement from another node. true: it is newer than the known one. */
bool node_member_hear(struct node *node, struct bytes encoded);
/* The newest placement known. There is a cluster. */
const struct placement *node_member_newest(const struct node *node);
/* Writes `placement` in place of the applied one. on_done gets KV_CONDITION_FAILED if that has
 * changed meanwhile. Errors as node_write(). */
TL_MUST_CHECK enum tl_err node_member_write(struct node *node, struct node_write *write,
                                            const struct placement *placement);
/* Whether another address would exceed options.voters_max. */
bool node_member_is_surplus(const struct node *node, const char *address);
/* The outlook for placement_plan.h. */
struct member_outlook {
    struct plan_outlook plan;
    const struct node *node;
    raft_id joiner; /* a new store that has just answered; RAFT_ID_NONE: none */
};
/* Fills *out_outlook, which must not be copied, because it contains pointers to itself. */
void node_member_look(const struct node *node, raft_id joiner, struct member_outlook *out_outlook);
/* A copy of the applied one, the caller's. */
struct placement *node_placement_copy(const struct node *node);
/* Writes a change that the node itself has decided. Takes `placement`. */
void node_member_write_next(struct node *node, struct placement *placement);

/* ---- joiner.c ---- */
/* Adds a store that has asked to become a member, if possible. Returns the answer for it. */
enum join_status node_joiner_admit(struct node *node, const struct member *member);
/* Handles the answer of a store that was called back. note NULL: as
 * node_change_on_bootstrap_reply().
 */
void node_joiner_replied(struct node *node, const char *peer_address,
                         const struct bootstrap_message *note);

/* ---- spare.c ---- */
/* Returns whether the store is a member, and every group has a leader and a quorum without it. */
bool node_can_spare(struct node *node, const struct store_id *store_id);

/* ---- note.c ---- */
/* A birth note that describes this node and its cluster. */
struct buf *node_bootstrap_make_message(const struct node *node, enum join_status word,
                                        bool has_placement);
struct buf *node_bootstrap_make_reply(const struct node *node,
                                      const struct bootstrap_message *request,
                                      enum join_status word);
const char *node_join_status_text(enum join_status word);
/* A birth note that asks only for the receiver's cluster and formats. */
struct buf *node_bootstrap_make_probe(const struct node *node);

/* ---- readiness.c ---- */
/* Notes when a starting node becomes ready. The node calls it once per turn. */
void node_readiness_step(struct node *node);
uint64_t node_readiness_deadline(const struct node *node);
/* Handles a birth note from a member of another cluster. */
void node_readiness_on_foreign_note(struct node *node, const struct bootstrap_message *note);
/* Writes a sentence that names the addresses of the view that are not members; "" if all are. */
void node_describe_strangers(const struct node *node, char *out_text, size_t text_bytes);

/* ---- replicas.c ---- */
void node_replicas_step(struct node *node);
uint64_t node_replicas_deadline(const struct node *node);
/* The placement or a replica on this node has changed. */
void node_replicas_wake(struct node *node);
/* The table of a new replica was created, or that of an old one deleted, or that has failed. */
void node_replica_job_done(struct node *node, enum tl_err err, const struct tl_fault *fault);
/* The log env has recorded the creation or destruction of a replica. */
void node_replica_written(struct node *node, const struct log_op *op);
void node_replicas_close(struct node *node);

#endif
