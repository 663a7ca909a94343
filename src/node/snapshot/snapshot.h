/* snapshot.h - the transfer of a group's table from one node to another.
 *
 *   job.c       the work of the snapshot thread: cut, spool, read, stage, open, delete
 *   send.c      the sender: chooses the peer and the next chunk, continues or ends the transfer
 *   receive.c   the receiver: offers, chunks in order, the finished table
 *   install.c   the switch to the received table, and the deletion of the replaced one
 *   repair.c    a replica with a damaged table asks for a snapshot
 *   defrag.c    a replica replaces its table by a compact copy
 *   backup.c    snapshots that clients read
 *   scrub.c     the background check of tables and logs
 *   ../rules/send_rate.c   the send rate
 *
 *   sender                                              receiver
 *   CUTTING   one read transaction
 *   OFFERING  chunk 0 ------------------------------->  begins a stage, or continues it
 *   CHUNKS    chunk k ... <--------------- next = k ---  STAGING
 *             waits       <-------- next = chunks_count  FINISHING  digests, sync, rename, open
 *                                                        READY      no flush of the group runs,
 *                                                                   the leader is known
 *             end         <----------------- installed   INSTALLING one transaction of the log
 *
 * After a lost connection the transfer continues: the sender offers the snapshot again, and the
 * receiver answers with the next chunk that it needs. The id of a snapshot is a hash of its
 * content, so both sides can check that they mean the same one. If one of the processes ends, its
 * part is lost. The other one notices this from the answer to its next chunk or offer, and starts
 * from the beginning.
 *
 * A node cuts the next group's snapshot while it sends the last one.
 *
 * The log keeps the entries after the snapshot during the transfer, and until the peer has caught
 * up. Otherwise a follower that is slower than the log's retention would need one snapshot after
 * the other (hashicorp/raft#212).
 */

#ifndef TL_NODE_SNAPSHOT_H
#define TL_NODE_SNAPSHOT_H

#include "../replica/replica.h"

#define SNAPSHOT_RETRY_NS 1000000000ull     /* pause after a failed attempt */
#define SNAPSHOT_RETRY_SHIFT_MAX 4u         /* the pause is doubled at most this often */
#define SNAPSHOT_CHECK_NS 50000000ull       /* between two searches for a connected peer */
#define SNAPSHOT_OFFER_NS 2000000000ull     /* until an offer without an answer is repeated */
#define SNAPSHOT_BUSY_NS 100000000ull       /* ... and one that was answered with BUSY */
#define SNAPSHOT_REPLY_NS 10000000000ull    /* without any answer: offer the snapshot again */
#define SNAPSHOT_PROGRESS_NS 60000000000ull /* without progress: end the transfer */
#define SNAPSHOT_LOST_NS 5000000000ull      /* without a receiver: another peer may be served */
#define SNAPSHOT_SILENCE_NS 60000000000ull  /* receiver: without a chunk: end the transfer */
#define SNAPSHOT_REPLACE_NS 3000000000ull   /* receiver: then a silent sender may be replaced */
#define SNAPSHOT_REFUSED_NS 10000000000ull /* receiver: between two log lines about missing space */
#define SNAPSHOT_CATCH_UP_NS 120000000000ull /* the log is kept for so long after a snapshot */

/* The time limit for a cut. The time to send the table at SEND_RATE_MIN is added. */
#define SNAPSHOT_CUT_NS 30000000000ull

/* A table up to this size is sent from its read transaction. A larger one is spooled by its cut,
 * because no chunk is sent while a snapshot is being spooled. */
#define SNAPSHOT_UNSPOOLED_BYTES_MAX (64u * 1024u * 1024u)
/* A snapshot is spooled after so many flushes of its table. LMDB keeps the pages of the last two
 * transactions anyway; from the second flush on, a reader makes the file grow with each. */
#define SNAPSHOT_UNSPOOLED_FLUSHES_MAX 2u

#define SNAPSHOT_REPAIR_NS 3000000000ull /* a request for a repair is valid for this time */

/* ---- backup.c ---- */
void node_backups_step(struct node *node);
uint64_t node_backups_deadline(const struct node *node);
void node_backup_done(struct node *node, struct node_backup *backup, enum tl_err err,
                      const struct tl_fault *fault);
bool node_backup_is_using(const struct node_group *group);
void node_backups_close(struct node *node);

/* ---- defrag.c ---- */
/* Advances a transfer in the state RECEIVING_COPYING. */
void node_defrag_step(struct node *node, struct node_receiving *receiving);
/* Records the outcome. `reason` says why the rewrite has failed; NULL: it has succeeded. */
void node_defrag_end(struct node *node, const char *reason);

/* ---- repair.c ---- */
void node_repairs_step(struct node *node);
uint64_t node_repairs_deadline(const struct node *node);
TL_MUST_CHECK enum tl_err node_on_repair(struct node *node, raft_id peer, struct bytes payload);

/* ---- scrub.c ---- */
void node_scrub_init(struct node *node);
void node_scrub_step(struct node *node);
uint64_t node_scrub_deadline(const struct node *node);
void node_scrub_done(struct node *node, enum tl_err err, const struct tl_fault *fault);
bool node_scrub_is_using(const struct node_group *group);

/* ---- install.c ---- */
void node_receive_step(struct node *node);
/* Called when the switch is durable and the core was notified. */
void node_install_done(struct node_group *group);
/* Closes and deletes a replaced table without readers. Called once per turn, after views_collect().
 */
void node_install_retire(struct node *node);
void node_install_retired(struct node *node, enum tl_err err, const struct tl_fault *fault);
void node_install_close(struct node *node);

/* ---- job.c ---- */
/* Passes the job to the snapshot thread, which then owns its contents. */
void node_snapshot_give(struct node *node, struct node_snapshot_job *job,
                        enum snapshot_job_kind kind);
/* The time limit for a cut of this size. */
uint64_t node_snapshot_cut_ns_max(uint64_t table_bytes);
/* Sets the fields of a CUT or COPY of the group's table, except is_spooled. Returns false if the
 * table has no free slot for a reader. */
TL_MUST_CHECK bool node_snapshot_prepare_cut(const struct node_group *group,
                                             struct node_snapshot_job *job);
/* Returns whether a spool fits without making this node refuse writes for lack of space. */
bool node_snapshot_has_spool_space(const struct node_group *group);
/* A text with the reason why a job has failed. */
const char *node_snapshot_reason(enum tl_err err, const struct tl_fault *fault);
/* Frees the contents of a job that will not be carried out. */
void node_snapshot_job_clear(struct node_snapshot_job *job);

/* ---- receive.c ---- */
TL_MUST_CHECK enum tl_err node_receive_on_chunk(struct node *node, raft_id peer,
                                                struct bytes payload);
/* Returns the transfer that replaces the group's table, or NULL. */
struct node_receiving *node_receive_find(struct node *node, raft_group group);
/* Prepares a free transfer for the group; the caller sets its state and info. NULL: none is
 * free. */
struct node_receiving *node_receive_take(const struct node_group *group, raft_id peer);
/* Returns whether a snapshot at this index could replace the group's table. */
bool node_receive_is_wanted(const struct node_group *group, raft_index index);
uint64_t node_receive_deadline(const struct node *node);
void node_receive_done(struct node *node, struct node_receiving *receiving, enum tl_err err,
                       const struct tl_fault *fault);
void node_receive_reply(struct node *node, const struct node_receiving *receiving,
                        enum snapshot_reply reply, uint32_t next);
/* Ends a transfer and logs the reason. NULL: the snapshot is installed, and its table belongs to
 * the group. */
void node_receive_end(struct node *node, struct node_receiving *receiving, const char *reason);
void node_receive_close(struct node *node);
/* Whether the transfer waits for a chunk, or for the core to know that the sender is the leader. */
bool node_receive_is_waiting(const struct node *node, const struct node_receiving *receiving);

/* ---- send.c ---- */
/* Called once per turn, before the passes. */
void node_send_step(struct node *node);
uint64_t node_send_deadline(const struct node *node);
void node_send_done(struct node *node, struct node_sending *sending, enum tl_err err,
                    const struct tl_fault *fault);
TL_MUST_CHECK enum tl_err node_send_on_reply(struct node *node, raft_id peer, struct bytes payload);
/* Returns whether this replica will send the snapshot that a damaged one has asked for. */
bool node_send_accept_repair(struct node_group *group, const struct repair_request *request);
void node_send_link_lost(struct node *node, raft_id peer);
/* Called when the peer is connected; it may be a new process. */
void node_send_link_up(struct node_peer *peer);
void node_send_note_commit(struct node *node, uint64_t spent_us);
/* Called after each flush of the group's table. */
void node_send_note_flush(const struct node_group *group);
/* Whether a snapshot of the group is being sent, or its log is kept for a peer that got one. */
bool node_send_is_using(const struct node_group *group);
void node_send_close(struct node *node);

#endif
