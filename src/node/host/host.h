/* host.h - helpers for all of src/node, and the execution of the Raft cores' outputs. */

#ifndef TL_NODE_HOST_H
#define TL_NODE_HOST_H

#include "condition.h"

/* ---- archives.c ---- */
/* Notes which archives have advanced, after the schedules were loaded. */
void node_archives_observe(struct node *node);
/* Returns the last index of the group that all live archives have, or UINT64_MAX if none is live.
 * An archive is live if an archiver runs, and its record has advanced within `stalled_s`. */
raft_index node_group_archived_index(const struct node_group *group, uint32_t stalled_s);
/* Returns the space beyond the retention that the log may take for the archives. */
uint64_t node_archives_allowed_bytes(struct node *node);
/* Makes the op keep the entries that a live archive lacks, if there is space for them. */
void node_group_keep_unarchived(const struct node_group *group, struct log_op *op);
/* Logs and counts each archive that lacks some of the entries up to `base_index`, which are given
 * up. `reason` names the limit, or is NULL if this replica has deleted the entries. */
void node_group_report_unarchived(const struct node_group *group, raft_index base_index,
                                  const char *reason);

/* ---- core.c ---- */
/* Takes the pending output of every Raft core, writes the log operations as one batch, and sends
 * the messages in one or two frames for each peer. */
void node_execute(struct node *node);
/* Returns the group's Raft core, ready for one input or for any number of proposals and reads; or
 * NULL if the node has failed. If the core cannot hold any more output, first calls node_execute().
 * Then tells the core the current time, and when the oldest unfinished write of the log to disk
 * began. Advancing the time can make a leader step down, so the caller must check the role after
 * this call. */
struct raft *node_group_input(struct node_group *group);
/* Prepares the values of a Raft core that has had no output yet. */
void node_group_reset_core(struct node_group *group);
/* Counts the entries up to `index` as committed and durable, because the table has them. */
void node_group_skip_to(struct node_group *group, raft_index index);
void node_group_verify_read_done(struct node_group *group, struct node_job *job);

/* ---- prefetch.c ---- */
/* Returns whether reads of the tables should be prefetched, because the page cache is cold. */
bool node_is_cold(struct node *node);
/* Returns how many items the loop thread may look up in one step without a prefetch; 0 while the
 * page cache is cold. */
uint32_t node_direct_lookups_max(struct node *node);
bool node_prefetch_is_waiting(const struct node_prefetch *request);
/* Completes the requests of the jobs that are done. Called at the start of a turn. */
void node_prefetches_deliver(struct node *node);
/* Passes the queued requests to the free jobs. Called at the end of a turn. */
void node_prefetches_submit(struct node *node);
uint64_t node_prefetches_deadline(const struct node *node);
/* Frees the jobs, which must not be running. */
void node_prefetches_close(struct node *node);

/* ---- host.c ---- */
/* Asserts the invariants of the node's request counts, groups and peers. Called between two events
 * of a node that has not failed. */
void node_check(const struct node *node);
/* Asserts one replica's invariants, such as the order of its log indexes. May be called at any time
 * except while the output of a Raft core is being executed. */
void node_group_check(const struct node_group *group);
/* Updates node->now_ns from the clock. Every entry point of the node calls this first. */
void node_enter(struct node *node);
/* Returns the current monotonic time, without updating node->now_ns. */
uint64_t node_monotonic_ns(const struct node *node);
/* Marks the node as failed and reports the storage error, unless the node has already failed. From
 * then on the node sends no message and no response. */
void node_fail(struct node *node, const struct tl_fault *fault);
/* Records in the data directory that it is damaged, so that the next start may replace it. */
void node_mark_damaged(struct node *node);
/* Stops the node after a storage error in the Raft log or in the metadata group's LMDB table. After
 * TL_ERR_CORRUPT, also records in the data directory that it is damaged. */
void node_store_fail(struct node *node, enum tl_err err, const struct tl_fault *fault);
/* Returns the lowest index that a replacement of the group's table may have. The log cannot supply
 * the entries up to this index, because they are deleted or damaged. */
raft_index node_group_table_index_min(const struct node_group *group);
/* Returns whether the replica's memtables have at most their reserve left until a flush ends. */
bool node_group_is_overloaded(const struct node_group *group);
/* Returns whether the replica is applying log entries for a second time, because its LMDB table was
 * replaced by a copy with a lower applied index. */
bool node_group_is_rewound(const struct node_group *group);
/* Returns whether this node may have served a read from a newer state than the replica has now.
 * That is possible only after the replica's table was replaced. */
bool node_group_lags_reads(const struct node_group *group);
/* Raises the data directory's format version to `formats`, before data in that format is stored.
 * Returns false if the node has failed, for example because this program does not support the
 * format. */
[[nodiscard]] bool node_require_formats(struct node *node, uint32_t formats);
[[gnu::format(printf, 4, 5)]] void node_log(struct node *node, enum log_level level,
                                            const char *event, const char *format, ...);
/* Returns the group if it has a replica on this node, or else NULL. */
struct node_group *node_find_group(const struct node *node, raft_group id);
/* Returns the group `id` whether or not it has a replica on this node, or NULL if the cluster has
 * no such group. Without a local replica, the struct queues writes for forwarding to the leader. */
struct node_group *node_find_route(const struct node *node, raft_group id);
bool node_is_sharded(const struct node *node);
struct node_peer *node_find_peer(struct node *node, raft_id id);
/* Returns the time from which the peer's silence counts: that of its last frame, or the end of the
 * pause that it has announced, which may be in the future. */
uint64_t node_peer_current_ns(const struct node_peer *peer);
/* Converts a replica id, as used by a Raft core, to the member id of the node that holds the
 * replica (here called its store). The two ids are equal except in the data groups of a cluster
 * whose keys are split over several Raft groups (genesis.h). All code outside the Raft cores uses
 * member ids. */
raft_id node_store_of(const struct node *node, raft_id replica);
/* Returns the id by which the group's Raft core knows the replica on the member whose id is
 * `store`. */
raft_id node_group_replica(const struct node_group *group, raft_id store);
/* Returns whether this node's replica is a voter in its newest configuration. */
bool node_group_votes(const struct node_group *group);
/* Returns true if the newest placement wants the member to vote in group 0. */
static inline bool node_peer_votes(const struct node_peer *peer)
{
    return peer->role == MEMBER_ACTIVE && !peer->member.is_non_voting;
}
/* Returns whether the cluster layout says that this node's replica is being removed from the group.
 * Returns false if the layout, which may be outdated, does not list this node yet. */
bool node_group_is_leaving(const struct node_group *group);
/* Returns whether this is a one-node cluster, and another cluster has recently claimed it
 * (readiness.c). The node was then probably emptied or started alone by mistake. */
bool node_is_claimed(const struct node *node);
/* Returns whether a majority of the voters is connected, counting this node. */
bool node_reaches_quorum(const struct node *node);
/* Returns whether the replica has applied all entries that were committed when the leader of `term`
 * had the commit index `commit`. */
bool node_group_has_applied(const struct node_group *group, raft_index commit, raft_term term);
/* Returns how stale a local read of the group may be: the time since the replica was last known to
 * be caught up with a leader, or UINT64_MAX if unknown. */
uint64_t node_group_age_ms(const struct node_group *group);
/* Returns whether entries that were committed before the node started are still being applied. */
bool node_is_replaying(const struct node *node);
struct node_job *node_take_job(struct node *node);
/* Records the end of a log read, and returns its job. */
struct node_job *node_job_returned(struct node_log_read *read);
/* Marks a job in flight as unneeded, so that it is only freed when it returns. */
void node_job_abandon(struct node_job *job);
void node_free_job(struct node *node, struct node_job *job);
/* Schedules the next check of the cluster's membership, node_member_step(), for now or after a
 * delay. */
void node_member_wake(struct node *node);
void node_member_wake_in(struct node *node, uint64_t delay_ns);
void node_changes_wake(struct node *node);

/* ---- effects.c ---- */
/* Returns the largest effect of a command that is the next entry of the group's log. */
uint64_t node_group_effect_bytes(struct node_group *group, const struct command *command);
/* Counts such an effect against the free space. The entry replaces all later entries. */
void node_group_charge_effect(struct node_group *group, raft_index index, raft_term term,
                              enum command_type type, uint64_t bytes);
/* Charges an entry that is appended to the log, unless that was done when it was proposed. */
void node_group_count_effect(struct node_group *group, const struct buf *entry);
/* Ends the charge of the entry that has just been applied, and notes its real effect. */
void node_group_release_effect(struct node_group *group, const struct buf *entry);
/* Returns the sum of all charges, and of the effects of all intents. */
uint64_t node_pending_effect_bytes(const struct node *node);
/* Ends the charges of the entries from `first` on, which will not be applied. */
void node_group_drop_effects(struct node_group *group, raft_index first);

/* ---- free_space.c ---- */
/* Returns what remains of a limit, or 0 if it is exceeded. */
static inline uint64_t left_of(uint64_t limit_bytes, uint64_t used_bytes)
{
    return limit_bytes > used_bytes ? limit_bytes - used_bytes : 0;
}

/* Returns the free space of the data directory's file system. */
uint64_t node_free_bytes(const struct node *node);
/* Returns the amount of free space that new data never uses. */
uint64_t node_last_reserve_bytes(const struct node *node);
/* Returns the space that entries of this size may take in the log and the tables together. */
uint64_t node_space_for_entries(uint64_t entries_bytes);
/* Makes the next node_space_now() measure again, because files have changed. */
void node_space_changed(struct node *node);
static inline void node_count_proposed(struct node *node, uint64_t bytes)
{
    node->store.proposed_bytes += bytes;
}
/* Notes that the files may grow by `bytes`. The free space is measured again once such growth
 * amounts to a noticeable share of it. */
void node_expect_growth(struct node *node, uint64_t bytes);
/* Counts an entry that is appended to the group's log against the free space. */
void node_group_count_entry(struct node_group *group, const struct buf *entry);
/* Stops counting up to `bytes` of these entries, because they were applied or discarded. */
void node_group_reduce_backlog(struct node_group *group, uint64_t bytes);
/* Returns the value for log_op.retain_bytes_max. */
uint64_t node_log_retain_bytes_max(struct node *node);
struct node_space node_space_measure(const struct node *node);
/* Returns a recent measurement of this node's free space; the result is borrowed. */
const struct node_space *node_space_now(struct node *node);
/* Returns whether free disk space is so low that memtables should be kept small. A flush needs
 * space for a copy of each LMDB page that it changes, so a small flush needs less. */
bool node_space_is_low(const struct node *node, const struct node_space *space);
/* Returns MEMTABLE_BYTES_MAX, enlarged as far as the node's memory and this free space allow. */
uint64_t node_memtable_bytes_max(const struct node *node, const struct node_space *space);

/* ---- history_demand.c ---- */
/* Returns how much longer the peers should keep the long history for this node's readers, or 0. */
uint32_t node_shared_history_demand_ms(const struct node *node);
/* Keeps the long history for the time that a peer has asked for. */
void node_note_peer_history_demand(struct node *node, uint32_t demand_ms);
/* Ends a demand that has expired, and reports a history that has grown. */
void node_history_demand_step(struct node *node);
/* Records that the node has started with the replicas of an earlier process. */
void node_note_restart(struct node *node);
/* Demands the long history if a restarted node is about to get much of it back from a peer. */
void node_note_backfill(struct node *node, size_t piece_bytes);
/* Demands the long history if the range_step that was just applied belongs to a large deletion.
 * added_before_bytes is the pool's added_bytes before that entry. */
void node_group_note_deletion(struct node_group *group, uint64_t added_before_bytes);

/* ---- patience.c ---- */
/* Returns how much longer than an election timeout the node waits for a silent leader now. */
uint64_t node_patience_ns(const struct node *node);
/* Notices whether the process has paused since it last ran, which was at ran_ns. */
void node_note_gap(struct node *node, uint64_t ran_ns);
/* Notices whether a peer that is heard again after an election timeout was a paused leader. */
void node_note_silence_ended(struct node *node, const struct node_peer *peer);
/* Records when the next turn is due. A much later turn shows a pause. */
static inline void node_expect_turn(struct node *node, uint64_t due_ns)
{
    node->patience.due_ns = due_ns;
}

/* ---- retention.c ---- */
/* Sets the fields of an op of the group's Raft core that govern the deletion of old entries. */
void node_group_set_retention(struct node_group *group, struct log_op *op);
/* Deletes some old entries of a quiet group, if the log is well beyond the retention. */
void node_trim_step(struct node *node);
void node_group_trimmed(struct node_group *group, const struct log_op *op);
uint64_t node_trim_deadline(const struct node *node);
/* Records the new start of the log, if a durable op has deleted entries or installed a snapshot. */
void node_group_move_base(struct node_group *group, const struct log_op *op);

/* ---- log_batch.c ---- */
struct node_batch *node_take_batch(struct node *node);
void node_issue_batch(struct node *node, struct node_batch *batch);
void node_issue_op(struct node *node, const struct log_op *op); /* a batch of only this op */
/* Returns when the batch was issued, plus the pauses of the process since then, which are no sign
 * of a slow disk. */
uint64_t node_batch_began_ns(const struct node *node, const struct node_batch *batch);
uint32_t node_log_commit_age_ms(const struct node *node);
/* Logs a warning if the oldest log write is slow, and stops the node if that write hangs. */
void node_check_log_commit(struct node *node);
uint64_t node_log_commit_deadline(const struct node *node);
/* Removes the oldest batch from those in flight. The caller frees the result. */
struct node_batch *node_end_batch(struct node *node, struct node_log_batch *log);
void node_free_batch(struct node *node, struct node_batch *batch);

#endif
