/* requests.h - writes, reads and log queries, from their arrival to their outcome. */

#ifndef TL_NODE_REQUESTS_INTERNAL_H
#define TL_NODE_REQUESTS_INTERNAL_H

#include "../peers/peers.h"

#define NODE_FORWARD_RETRY_NS 20000000ull /* delay before a refused write is sent again */

/* ---- coordinator.c ---- */
/* These functions implement node_write() and node_write_cancel() for NODE_ACROSS_TABLETS. */
enum tl_err node_coordinate(struct node *node, struct node_write *request);
void node_coordinator_cancel(struct node_write *request);
/* Starts to end the attempt of an intent or a commit record in the tablet. */
void node_recover_attempt(struct node *node, raft_group tablet, const struct attempt_item *item);
/* Returns a number for an attempt or a checkpoint that this process has not used yet. */
uint64_t node_next_nonce(struct node *node);

/* ---- recovery.c ---- */
/* Deletes a commit record soon, together with others. All writers must have applied its FINISH. */
void node_forget_later(struct node *node, raft_group home, struct attempt_id id);
/* Remembers the attempt of an applied FINISH entry that has found no intent. */
void node_note_early_finish(struct node *node, const struct buf *entry);
void node_recovery_step(struct node *node);
/* Returns whether the sender of a request that arrived at arrived_ns is probably still working on
 * the request: its connection has not broken since, and a recent frame has come from the sender. */
bool node_sender_is_alive(struct node *node, raft_id sender, uint64_t arrived_ns);
/* Returns for how long the replica has had its oldest intent, or 0 if it has none. */
uint64_t node_group_intent_age_ns(const struct node_group *group);
void node_recovery_close(struct node *node);

/* ---- expiry.c ---- */
/* Sets the replica's lease clock, which decides when keys and leases expire, to the time stored in
 * the applied state. Called after a start or a snapshot. */
void node_group_set_lease_clock(struct node_group *group);
/* Updates the clock that expires keys and leases, after applying a command that carries a reading
 * of the leader's clock. */
void node_group_stamp_applied(struct node_group *group);
/* Returns true if this replica is the leader and has applied the entries of all earlier leaders.
 * Only then may it write the time of its lease clock (the clock that expires keys) into
 * commands. */
bool node_group_may_stamp(const struct node_group *group);
/* Writes the current time of the lease clock (the clock that expires keys) into a command that is
 * about to be proposed. */
void node_group_stamp(struct node_group *group, struct buf *entry);
/* Advances the lease clock to the time of this turn, and returns it in microseconds. */
uint64_t node_group_read_lease_clock(struct node_group *group);
/* Advances the clock that expires keys and leases and, when due, proposes the command that deletes
 * the expired ones. The event loop calls this in each pass. */
void node_group_expire(struct node_group *group);
uint64_t node_group_expiry_deadline(const struct node_group *group);

/* ---- sweep.c ---- */

/* Proposes the next entry of a sweep of versions, if this node leads the group and one is due. */
void node_group_sweep(struct node_group *group);
uint64_t node_group_sweep_deadline(const struct node_group *group);

/* ---- forward.c ---- */
enum tl_err node_on_forward(struct node *node, raft_id peer, bool is_relay, struct bytes payload);
enum tl_err node_on_forward_reply(struct node *node, raft_id peer, struct bytes payload);
void node_forwards_close(struct node *node);
/* Returns the number of the next write or read that is sent to a peer. */
static inline uint64_t node_next_sequence(struct node *node)
{
    return ++node->forwards.sequence;
}

/* ---- log_query.c ---- */
/* Starts verifying a group's whole log. The previous verification must have finished. */
void node_group_check_log(struct node_group *group);
bool node_group_is_checking_log(const struct node_group *group);
void node_log_queries_step(struct node *node);
uint64_t node_log_queries_deadline(const struct node *node);
void node_log_query_read_done(struct node *node, struct node_job *job, enum tl_err err,
                              const struct tl_fault *fault);
/* Ends all pending queries of the Raft log with TL_ERR_STOPPING. */
void node_log_queries_close(struct node *node);
/* Stops the node with an error if a query has found corruption in a Raft log. Waits until
 * NODE_DAMAGE_GRACE_NS after the discovery, so that the query's client gets its reply first. */
void node_check_damage(struct node *node);

/* ---- log_damage.c ---- */
/* Handles a failed check of the group's log. Returns true if the fault names an entry that this
 * replica does not need, which is then deleted. Otherwise the caller must stop the node. */
[[nodiscard]] bool node_group_absorb_log_damage(struct node_group *group,
                                                const struct tl_fault *fault);
/* Takes the next step towards deleting a damaged entry. Called before a turn starts a flush. */
void node_group_drop_log_damage(struct node_group *group);
/* Records the end of a log commit that has deleted entries up to a damaged one. */
void node_group_log_dropped(struct node_group *group);

/* ---- read.c ---- */
/* Returns whether the replica has no leader. A replica that cannot campaign does not forget a
 * leader that has become silent. */
bool node_group_lacks_leader(const struct node_group *group);
void node_group_begin_reads(struct node_group *group);
void node_group_ready_reads(struct node_group *group);
void node_group_expire_reads(struct node_group *group, uint64_t *check_ns);
void node_deliver_reads(struct node *node);
void node_reads_close(struct node *node);
/* Returns whether the replica may serve reads without a read index. Group 0 always may. */
bool node_group_has_caught_up(const struct node_group *group);
/* Records in the data directory which tables of a stopped node have all that it has served. */
void node_reads_record_stop(const struct node *node);
/* Lets the replicas serve reads whose tables are as node_reads_record_stop() has recorded them. */
void node_reads_resume(struct node *node, const raft_index stopped[NODE_GROUPS_MAX]);
void node_group_refuse_reads(struct node_group *group, enum tl_err err);
/* Records that a peer has served a read in place of this replica, at this applied index. */
void node_group_note_fetched(struct node_group *group, raft_index applied);

/* ---- renewals.c ---- */
/* Records a TTL that a client uses. Short TTLs limit the waits of all renewals. */
void node_renewals_note_ttl(struct node *node, uint64_t ttl_s);
/* Decides whether a leader leaves its queued writes for a later pass. Returns true if all of them
 * are renewals that wait for further renewals. The table must not be damaged. */
bool node_group_defer_renewals(struct node_group *group);
/* Ends the wait of all groups' renewals when that is due. Called before each pass. */
void node_renewals_step(struct node *node);
uint64_t node_renewals_deadline(const struct node *node);

/* ---- tentative.c ---- */
/* Returns the time from which this replica serves requests without a quorum, unless other voters
 * send messages before then. Returns NODE_NEVER if the replica may not do so. */
uint64_t node_group_alone_ns(const struct node_group *group);
/* Returns true if this node has data at least as new as seen_us, the newest log entry timestamp
 * that a client has seen. */
bool node_is_newest_here(const struct node *node, uint64_t seen_us);
/* Accepts a waiting write without a quorum: sets its result and adds it to the outbox, the on-disk
 * queue of writes to be replicated later. Returns false if the outbox or the disk is full, or if
 * the key's row cannot be read. */
[[nodiscard]] bool node_group_keep_write(struct node_group *group, struct node_write *write);
/* Returns true if the write must wait because earlier writes of its key, accepted without a quorum,
 * have not been replicated yet. */
bool node_write_is_held(const struct node *node, const struct node_write *write);
/* Returns the first entry of the outbox that has not been returned yet, or NULL. */
struct outbox_entry *node_take_unwritten(struct node *node);
/* Continues the timestamps of an earlier process, whose outbox must not be empty. */
void node_tentative_resume(struct node *node);

/* ---- delay.c ---- */
/* Updates a leader's limits of the rate of writes. Returns true if there may be a limit, so that
 * each queued write needs node_group_admit_write(). */
bool node_group_limits_writes(struct node_group *group);
/* Returns true if the queued write may be proposed now. Otherwise the write stays queued until its
 * retry_ns, or has failed with TL_ERR_STALLED. */
bool node_group_admit_write(struct node_group *group, struct node_write *write);
/* Makes the leader try a write again in a moment. */
void node_write_delay(struct node *node, struct node_write *write);
/* Counts a proposed write against those limits. */
void node_group_charge_write(struct node_group *group, const struct node_write *write);

/* ---- wait.c ---- */
/* Returns whether a quarter of the places for waiting requests is free, also in the shares of the
 * data group and the tenant. */
bool node_has_spare_places(const struct node *node, raft_group group, uint16_t tenant);
/* Returns TL_OK if the node accepts requests now, and otherwise TL_ERR_STOPPING, TL_ERR_STARTING,
 * TL_ERR_DIVERGED or TL_ERR_OTHER_CLUSTER. */
enum tl_err node_admit_request(const struct node *node);
/* Counts a new waiting request and the bytes of its log entry. Returns false if that would exceed
 * the limits on waiting requests. */
bool node_begin_request(struct node *node, raft_group group, uint16_t tenant, size_t bytes);
/* Counts a request again in the place of one that has just ended. */
void node_continue_request(struct node *node, raft_group group, uint16_t tenant);
void node_end_request(struct node *node, raft_group group, uint16_t tenant, size_t bytes);
/* Returns whether the tenant gets only a share of each limit, because other tenants are active. */
bool node_tenant_is_limited(const struct node *node, uint16_t tenant);
/* Returns whether a tenant that uses `own` of a limit, of which `used` is in use altogether, must
 * not take more. */
bool tenant_exceeds_share(uint64_t own, uint64_t used, uint64_t limit);
/* Returns the time at which a request stops waiting for a lock, so that the reply reaches its
 * sender before the deadline. commits_count is the most commits that the request needs after the
 * wait. */
uint64_t node_lock_deadline_ns(const struct node *node, uint64_t submitted_ns, uint64_t deadline_ns,
                               uint32_t commits_count);
/* Ends the writes and reads whose deadlines have passed. */
void node_expire_requests(struct node *node);
/* Takes back the request for another pass over the groups, because that pass begins. */
static inline void node_requests_begin_pass(struct node *node)
{
    node->requests.has_new = false;
}

/* ---- write.c ---- */
/* Decodes the command of a write that still owns its entry. */
struct command node_write_command(const struct node_write *write);
void node_group_push_writes(struct node_group *group);
/* Completes the proposed writes whose outcome is decided now that the entry has been
 * applied. `result` is NULL unless the entry is a command. */
void node_group_writes_applied(struct node_group *group, const struct buf *entry,
                               const struct kv_result *result);
/* Counts the outcome of a client's write in the metrics. */
void node_count_write(struct node *node, const struct node_write *write, enum tl_err err,
                      const struct kv_result *result);
/* Returns true if a proposed write may be waiting for the result of the entry at `index`. */
bool node_group_awaits(const struct node_group *group, raft_index index);
void node_group_writes_committed(struct node_group *group);
/* Ends the proposed writes that a newly installed snapshot covers with TL_ERR_UNKNOWN. */
void node_group_writes_installed(struct node_group *group);
/* Requeues the writes with an idempotency key that were forwarded to a previous leader. Does
 * nothing if the new leader is not known yet. */
void node_group_writes_leader_changed(struct node_group *group);
void node_writes_link_lost(struct node *node, raft_id peer);
void node_group_expire_writes(struct node_group *group, uint64_t *check_ns);
void node_deliver_writes(struct node *node);
void node_writes_close(struct node *node);
/* Fails the queued and proposed writes, because this replica's state differs from the quorum's. */
void node_group_refuse_writes(struct node_group *group);
/* Ends the proposed writes with TL_ERR_UNKNOWN, because this replica will not learn their outcome.
 */
void node_group_lose_writes(struct node_group *group);
/* Queues a write from a client, a peer or this node. Returns an error if the node does not accept
 * requests now, or if too many requests are waiting. */
enum tl_err node_write_submit(struct node *node, struct node_write *write);
/* Completes the write by calling its on_done callback, which may free the write. */
void node_write_finish(struct node *node, struct node_write *write, enum tl_err err,
                       const struct kv_result *result);
/* Records that the write has failed. node_deliver_writes() calls on_done later, so this function is
 * safe to use while iterating over a list. */
void node_write_finish_later(struct node *node, struct node_write *write, enum tl_err err);
/* Puts a write that was forwarded to the leader back into the queue, to be sent again. The write
 * must be in no Raft log, or be safe to resend. */
void node_write_requeue(struct node *node, struct node_write *write);
/* Acknowledges the writes that were accepted without a quorum and are now durable on the local
 * disk. */
void node_deliver_kept(struct node *node);
static inline void node_group_reset_write_budget(struct node_group *group)
{
    group->writes.turn_bytes = 0;
}

#endif
