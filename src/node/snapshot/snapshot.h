/* snapshot.h - sends a snapshot of a Raft group's LMDB table from one node to another.
 *
 * To "cut" a snapshot is to read a table in one transaction and divide it into chunks. To "spool" a
 * snapshot is to copy it into a temporary file, so that the transaction can end. To "offer" a
 * snapshot is to send its chunk 0. A "stage" is the receiver's incomplete new table.
 *
 *   job.c       the disk work, which runs on a separate snapshot thread
 *   long_job.c  the rule that ends a job without progress, or one that pins too much space
 *   send.c      the sender: chooses the peer, sends the chunks, and handles failures
 *   receive.c   the receiver: accepts an offer, and builds a new table from the chunks
 *   install.c   the switch to the received table, and the deletion of the replaced one
 *   delegate.c  a busy leader asks a follower to send a snapshot
 *   copy.c      a replica receives a compact copy of its own table
 *   rebuild.c   a flush builds a new table, if that is necessary or faster
 *   backup.c    snapshots that clients download
 *   ../rules/send_rate.c   the limit on the send rate
 *
 * The steps, with the states of the sender (SENDING_*) and the receiver (RECEIVING_*):
 *
 *   sender    CUTTING     cuts the snapshot
 *   sender    OFFERING    sends chunk 0, and waits for the receiver to accept it
 *   sender    CHUNKS      sends the remaining chunks
 *   receiver  STAGING     stores each chunk, and replies with the number of the next that it needs
 *   receiver  FINISHING   verifies the stage's hashes, then syncs, renames and opens it
 *   receiver  READY       waits for a running flush to end, and for Raft to accept the snapshot
 *   receiver  INSTALLING  durably records the switch to the new table, then tells the sender
 *
 * After a lost connection the sender offers the snapshot again, and the receiver replies with the
 * next chunk that it needs. The id of a snapshot is a hash of its content, so both sides can check
 * that they mean the same snapshot. If either process restarts, its progress is lost, and the
 * snapshot is sent from the beginning.
 *
 * A node cuts the next group's snapshot while it sends the previous one.
 *
 * The sender keeps the log entries that follow the snapshot until the peer has caught up. Otherwise
 * they could be compacted away before a slow follower has installed the snapshot, and that follower
 * would need one snapshot after another (hashicorp/raft#212).
 */

#ifndef TL_NODE_SNAPSHOT_H
#define TL_NODE_SNAPSHOT_H

#include "../replica/replica.h"

/* The initial delay before a failed snapshot transfer is retried. */
#define SNAPSHOT_RETRY_NS 1000000000ull
/* The maximum number of times that the delay between failed snapshot transfers is doubled. */
#define SNAPSHOT_RETRY_SHIFT_MAX 4u
/* The interval between searches for a peer that needs a snapshot. */
#define SNAPSHOT_CHECK_NS 50000000ull
/* The delay before the sender offers a snapshot again if the receiver has not replied. */
#define SNAPSHOT_OFFER_NS 2000000000ull
/* The delay before the sender offers a snapshot again if the receiver has replied that it is
 * busy. */
#define SNAPSHOT_BUSY_NS 100000000ull
/* The time without any reply after which the sender offers the snapshot again. */
#define SNAPSHOT_REPLY_NS 10000000000ull
/* The time without progress after which a long job ends, also at the receiver of a snapshot. */
#define JOB_STALLED_NS 60000000000ull
#define JOB_PINNED_SHARE 4u /* long jobs may pin the free space divided by this */
/* The time after which a snapshot's sender may abandon an unavailable receiver for another peer. */
#define SNAPSHOT_LOST_NS 5000000000ull
/* The time without a chunk after which the receiver accepts a snapshot from another sender. */
#define SNAPSHOT_REPLACE_NS 3000000000ull
/* The minimum interval between warnings that a snapshot was refused for lack of disk space. */
#define SNAPSHOT_REFUSED_NS 10000000000ull
/* The duration from which a cut is slow, so that repeating it is avoided. */
#define SNAPSHOT_SLOW_CUT_NS 5000000000ull
/* The limit of node_send_grace_ns(). It is below the longest delay between failed transfers. */
#define SNAPSHOT_GRACE_MAX_NS 10000000000ull

/* A table up to this size is sent directly from its read transaction. A larger table is copied to a
 * temporary file first, because copying it later would interrupt the transfer. */
#define SNAPSHOT_UNSPOOLED_BYTES_MAX (64u * 1024u * 1024u)
/* The number of memtable flushes after which a snapshot that is being sent from an open LMDB read
 * transaction is copied to a temporary file, so that the transaction can end. The transaction keeps
 * LMDB from reusing old pages. That costs nothing at first, because LMDB keeps the pages of its
 * last two write transactions anyway, but from the second flush on, each flush makes the file
 * grow. */
#define SNAPSHOT_UNSPOOLED_FLUSHES_MAX 2u

#define SNAPSHOT_ASK_NS 250000000ull     /* the interval between requests for a snapshot */
#define SNAPSHOT_REPAIR_NS 3000000000ull /* the time for which a repair request stays valid */

/* ---- backup.c ---- */
void node_backups_step(struct node *node);
uint64_t node_backups_deadline(const struct node *node);
void node_backup_done(struct node *node, struct node_backup *backup, enum tl_err err,
                      const struct tl_fault *fault);
/* Schedules the next slice of a backup's cut, after a pause if this node is healing a replica. */
void node_backup_continue(struct node *node, struct node_backup *backup);
/* Aborts the backups that have temporary files, if that frees the missing space. */
void node_backups_yield_space(struct node *node, uint64_t missing_bytes);
bool node_backup_is_using(const struct node_group *group);
void node_backups_close(struct node *node);

/* ---- copy.c ---- */
/* Returns the free space that a copy must leave. A rewrite may use a part of the last reserve,
 * because nothing else returns space to the file system. */
uint64_t node_copy_reserve_bytes(const struct node *node);
/* Advances a defragmentation: starts copying the table once it has been flushed, or cancels the
 * copy if the replica has stopped. */
void node_copy_step(struct node *node, struct node_receiving *receiving);
/* Records and logs the outcome of a defragmentation. `reason` says why it has failed, or is NULL if
 * it has succeeded. */
void node_copy_end(struct node *node, const char *reason);
/* Keeps snapshot.defrag_ns set for as long as most of the table's file is free. */
void node_copy_schedule(struct node_group *group, bool is_sparse);
/* Begins a defragmentation. Returns TL_ERR_BUSY or TL_ERR_NO_SPACE if that is impossible now. */
enum tl_err node_copy_begin(struct node_group *group);

/* ---- delegate.c ---- */
void node_repair_send(struct node *node, raft_id peer, const struct repair_request *request);
void node_delegations_step(struct node *node);
uint64_t node_delegations_deadline(const struct node *node);
void node_delegation_confirm(struct node_group *group, raft_id source,
                             const struct repair_request *confirmation);

/* ---- install.c ---- */
void node_receive_step(struct node *node);
/* Starts the transaction that names another table of the group, and leaves its log unchanged. */
void node_issue_table_switch(struct node_group *group, uint64_t table_number);
/* Replaces the group's table with the table of a snapshot. It is called after the log has durably
 * recorded the replacement and the Raft core has been notified. */
void node_install_done(struct node_group *group);
/* Ends a rebuild that waits, and returns the result of node_group_replace_table(). */
bool node_install_table(struct node_group *group, struct table *table, bool is_stand_in);
/* Closes and deletes a replaced table that has no readers left. The event loop calls this once per
 * iteration, after views_collect(). */
void node_install_retire(struct node *node);
void node_install_retired(struct node *node, enum tl_err err, const struct tl_fault *fault);
void node_install_close(struct node *node);

/* ---- job.c ---- */
/* Passes the job to the snapshot thread, which owns the job's contents until it completes. */
void node_snapshot_give(struct node *node, struct node_snapshot_job *job,
                        enum snapshot_job_kind kind);
/* Records the progress of a job that has returned from its thread. Returns true if only a slice has
 * ended, so that the job stays in flight, or if the node has failed. The owner is then not told. */
bool node_snapshot_continue(struct node *node, struct node_snapshot_job *job, enum tl_err err);
/* Prepares a job that reads the group's table, to create a snapshot or a compact copy. The caller
 * sets job->is_spooled, which selects writing to a temporary file. Returns false if the table
 * already has the maximum number of readers. */
[[nodiscard]] bool node_snapshot_prepare_cut(const struct node_group *group,
                                             struct node_snapshot_job *job);
/* Prepares a job that builds the table which will replace the group's present table. */
void node_snapshot_prepare_table(const struct node_group *group, struct node_snapshot_job *job);
/* Returns true if a temporary copy of the table fits on the disk without making this node refuse
 * writes for lack of space. */
bool node_snapshot_has_spool_space(const struct node_group *group);
/* Returns a description of why a job has failed. */
const char *node_snapshot_reason(enum tl_err err, const struct tl_fault *fault);
/* Returns whether an error says nothing about a file: descriptors or address space are short. */
bool node_snapshot_is_shortage(enum tl_err err);
/* Frees the contents of a job that will not be executed. */
void node_snapshot_job_clear(struct node_snapshot_job *job);

/* ---- long_job.c ---- */
/* Begins to watch a job, which pins pages or entries from now on. */
void node_long_job_begin(const struct node_group *group, struct long_job *job,
                         enum node_job_kind kind);
/* Sets the job's verdict unless it has one, and records it for the status. `reason` is static. */
void node_long_job_abort(struct node *node, struct long_job *job, enum tl_err err,
                         const char *reason);
/* Gives a verdict to the jobs that have to end. It precedes their owners' steps in a turn. */
void node_long_jobs_step(struct node *node);
uint64_t node_long_jobs_deadline(const struct node *node);

/* ---- rebuild.c ---- */
/* Begins the rebuild of a table whose flush has failed with TL_ERR_PAGE_FULL, and cancels a rebuild
 * that is no longer wanted. */
void node_rebuild_step(struct node *node);
uint64_t node_rebuild_deadline(const struct node *node);
/* Returns the largest amount of additional free space for which a rebuild waits, or 0. */
uint64_t node_rebuild_missing_bytes(const struct node *node);
void node_rebuild_job_done(struct node *node, enum tl_err err, const struct tl_fault *fault);
/* Makes the group use its rebuilt table, after the log has durably recorded the switch. */
void node_rebuild_switched(struct node *node);
/* Records that a flush in place has failed with TL_ERR_PAGE_FULL. */
void node_rebuild_demand(struct node_group *group);

/* ---- receive.c ---- */
enum tl_err node_receive_on_chunk(struct node *node, raft_id peer, struct bytes payload);
/* Returns the incoming snapshot transfer that will replace the group's table, or NULL. */
struct node_receiving *node_receive_find(struct node *node, raft_group group);
/* Reserves and initializes one of the node's slots for incoming snapshots; the caller sets the
 * slot's state and info. Returns NULL if no slot is free. */
struct node_receiving *node_receive_take(const struct node_group *group, raft_id peer);
/* Returns whether a snapshot at this index could replace the group's table. */
bool node_receive_is_wanted(const struct node_group *group, raft_index index);
/* Returns the free space that an incoming snapshot must leave. A learner leaves
 * options.free_bytes_min. A voter, or a replica of group 0, leaves only the last reserve, because
 * the cluster depends on it, and deleting its old table frees space afterwards. */
uint64_t node_receive_reserve_bytes(const struct node_group *group);
uint64_t node_receive_deadline(const struct node *node);
void node_receive_done(struct node *node, struct node_receiving *receiving, enum tl_err err,
                       const struct tl_fault *fault);
void node_receive_reply(struct node *node, const struct node_receiving *receiving,
                        enum snapshot_reply reply, uint32_t next);
/* Ends an incoming snapshot transfer and logs the reason. A NULL reason means that the snapshot has
 * been installed, and its table now belongs to the group. */
void node_receive_end(struct node *node, struct node_receiving *receiving, const char *reason);
void node_receive_close(struct node *node);
/* Returns true if the incoming snapshot transfer is waiting for a chunk, or for Raft to recognize
 * the sender as the leader. Another snapshot may replace a transfer that is waiting. */
bool node_receive_is_waiting(const struct node *node, const struct node_receiving *receiving);

/* ---- send.c ---- */
/* Advances the outgoing snapshot transfers, and starts new ones. The event loop calls this at the
 * start of each iteration. */
void node_send_step(struct node *node);
uint64_t node_send_deadline(const struct node *node);
void node_send_done(struct node *node, struct node_sending *sending, enum tl_err err,
                    const struct tl_fault *fault);
enum tl_err node_send_on_reply(struct node *node, raft_id peer, struct bytes payload);
/* Accepts a damaged replica's request for a snapshot. Returns false if this replica cannot send the
 * snapshot now. */
bool node_send_accept_repair(struct node_group *group, const struct repair_request *request);
/* Handles the leader's request that this follower send a snapshot to a learner; the leader repeats
 * the request while the snapshot is sent. Raises request->index_min to a lower bound of the
 * snapshot's log index. Returns false if this replica is not already sending that snapshot and
 * cannot start now, or if it can no longer send. */
bool node_send_accept_delegation(struct node_group *group, struct repair_request *request);
/* Returns true if this node cannot send the replica a snapshot now, because it is sending the
 * group's snapshot to another peer, or is at its limit of outgoing snapshots. */
bool node_send_is_busy_for(const struct node_group *group, raft_id replica);
/* Keeps the log after `index` until the replica, which gets a snapshot, has caught up. */
void node_send_keep_log(struct node_group *group, raft_id replica, raft_index index);
/* Records that a snapshot was too slow: the log entries that follow it were deleted before the peer
 * had installed it. This raises the minimum send rate of later snapshots. */
void node_send_record_outdated(struct node *node);
/* Records that a slice of the cut has ended. */
void node_send_record_slice(struct node *node, struct node_sending *sending);
/* Returns the additional time for which requests or confirmations may be missing, once this much
 * time has been spent on a requested snapshot. */
uint64_t node_send_grace_ns(uint64_t spent_ns);
void node_send_link_lost(struct node *node, raft_id peer);
/* Cancels the delays before snapshots are sent again to a peer that has just connected, and so may
 * have restarted. */
void node_send_link_up(struct node_peer *peer);
void node_send_record_commit(struct node *node, uint64_t spent_us);
/* Counts a flush of the group's table. After several flushes, a snapshot that is being sent is
 * copied to a temporary file, so that its read transaction can end. */
void node_send_record_flush(const struct node_group *group);
/* Returns true if this node, or a follower on its behalf, is sending a snapshot of the group, or if
 * log entries are being kept for a peer that is catching up after a snapshot. */
bool node_send_is_using(const struct node_group *group);
void node_send_close(struct node *node);

#endif
