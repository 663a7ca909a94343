/* peers.h - the reports that the members send each other, and the decisions based on them. */

#ifndef TL_NODE_PEERS_H
#define TL_NODE_PEERS_H

#include "../host/host.h"

#define NODE_OLD_COPY_TEXT                                                             \
    "the data directory is an old copy: it lacks votes or entries that this node has " \
    "acknowledged; empty the directory to join again"

/* ---- clocks.c ---- */
/* Returns the wall-clock time for new log entries, in microseconds: the node's own clock, limited
 * to within a second of the median of the voters' clocks. */
uint64_t node_clock_us(const struct node *node);
/* Returns true if one wrong clock could determine node_clock_us(), and if another node, or this
 * node a little later, may know more clocks. */
bool node_clock_is_in_doubt(const struct node *node);
/* Observes that clock, in order to notice its jumps. */
void node_clocks_step(struct node *node);
/* Removes the recent jumps from a result of node_clock_us() (rules/steady_clock.h). Steps that
 * cannot be undone use this time. */
uint64_t node_steady_us(const struct node *node, uint64_t clock_us);
/* Returns the timestamp for an entry that this leader proposes now: the time closest to wanted_us
 * that the limits in log_time.h allow. */
uint64_t node_group_time_us(struct node_group *group, uint64_t wanted_us);
/* Returns the earliest monotonic time at which this leader may give an entry the timestamp
 * time_us. */
uint64_t node_group_time_wait_ns(const struct node_group *group, uint64_t time_us);
/* Returns true if a client's causal token (the timestamp of an entry that it has seen) is more than
 * NODE_CAUSAL_TOKEN_AHEAD_US ahead of both the voters' median clock and this replica's log. Such a
 * token may still belong to an entry that this node has not received yet. */
bool node_group_token_is_ahead(const struct node_group *group, uint64_t causal_token_us);

/* ---- commit_times.c ---- */
/* Records the duration of a log commit that has just ended. */
void node_commit_times_add(struct node *node, uint64_t spent_us);
/* Returns the median time of this node's recent log commits, or 0 if there were too few. */
uint32_t node_commit_times_median_us(const struct node *node);
/* Returns the median that the member has reported, or 0 if it has none or is down. */
uint32_t node_peer_log_commit_us(const struct node *node, const struct node_peer *peer);
/* Returns whether the member at this position of the newest placement commits far more slowly than
 * at least half of the other members of its shard. */
bool node_peer_has_slow_commits(const struct node *node, const struct placement *placement,
                                uint32_t position);

/* ---- digests.c ---- */
/* Discards the hashes of this replica's applied state. Called when the replica is opened or a
 * snapshot replaces its state. */
void node_group_reset_digests(struct node_group *group);
/* Forgets the differences that were found before the group's damaged table was repaired. The node
 * serves again unless another of its replicas has diverged. */
void node_group_end_divergence(struct node_group *group);
/* Discards a peer's digests of a set of groups, whose tables are damaged on the peer. */
void node_digests_forget(struct node *node, raft_id peer, uint64_t groups);
/* Reads at startup whether an earlier run found that this node's state differs from the other
 * replicas'. If so, the node again serves no requests. */
enum tl_err node_recover_diverged(struct node *node, struct tl_fault *out_fault);
/* Records a hash of the group's applied state, and compares it with the peers' hashes. If a quorum
 * disagrees, sets node.digests.is_diverged; the caller must then fail the waiting requests. */
void node_group_record_digest(struct node_group *group);
enum tl_err node_on_digests(struct node *node, raft_id peer, struct bytes payload);
/* Schedules all hashes of the applied state to be sent again to a peer that has reconnected,
 * because some may have been lost. */
void node_digests_peer_up(struct node *node, raft_id peer);
void node_digests_step(struct node *node);
/* Returns true if the member has reported a different hash of some group's applied state than this
 * node has, unless this node's own state is known to be wrong. Such a member serves none of its
 * groups and must not lead any. */
bool node_differs(const struct node *node, raft_id id);
void node_group_describe_digests(const struct node_group *group,
                                 struct node_group_status *out_status);

/* ---- disk_state.c ---- */
/* Sends the terms and last log indexes that this node found on disk at startup to a peer whose Raft
 * connection has come up. Connections of other classes are ignored. */
void node_disk_state_peer_up(struct node *node, struct node_peer *peer, enum peer_class class);
/* Returns true if Raft messages from this incarnation (process) of the peer are accepted, because
 * its disk was checked and is not an old copy. */
bool node_disk_state_admits(const struct node *node, const struct node_peer *peer,
                            uint64_t incarnation);
/* Records what a Raft message from this incarnation of the peer promises to be on its disk: the
 * term and the acknowledged entries. */
void node_disk_state_record(struct node_peer *peer, uint64_t incarnation,
                            const struct raft_message *message);
/* Writes the largest --idempotency-records of all members into a command with an idempotency
 * key. */
void node_stamp_records(const struct node *node, struct buf *entry, const struct command *command,
                        uint32_t allowed_count);
/* Handles a peer's message with the terms and last log indexes that were on its disk at startup.
 * The peer is refused if it has acknowledged more before, because its disk has then lost data. If
 * the message is such a refusal of this node, sets *out_is_refused, and the caller stops the node.
 */
enum tl_err node_on_disk_state(struct node *node, struct node_peer *peer, struct bytes payload,
                               bool *out_is_refused);

/* ---- faults.c ---- */
/* Fills in the health of this node's next report. */
void node_report_health(struct node *node, struct report *report);
/* Moves an average a quarter of the way towards a new sample. */
static inline void moving_average_add(uint64_t *average, uint64_t sample)
{
    *average = (3 * *average + sample) / 4;
}
/* Returns the member's present or recurring fault. Only the voters of group 0 know of restarts and
 * of lagging replicas. */
enum member_fault node_peer_fault(const struct node *node, const struct node_peer *peer);
/* Updates the health of all members. Each voter of group 0 calls this function once a second. */
void node_faults_observe(struct node *node);
/* Begins the observation of a member, which is then neither faulty nor healthy yet. */
void node_faults_reset(const struct node *node, struct node_peer *peer);
/* Records progress in creating or filling a replica. */
void node_note_copying(struct node *node);
/* Records that a write that was proposed at proposed_ns has its result. */
static inline void node_note_proposal(struct node *node, uint64_t proposed_ns)
{
    moving_average_add(&node->health.proposal_ns, node->now_ns - proposed_ns);
    node->health.proposed_ns = proposed_ns;
}
/* Returns whether only other voters have heard the peer for wait_ns, and then counts anew. */
bool node_faults_restart_hidden(const struct node *node, struct node_peer *peer, uint64_t wait_ns);

/* ---- pace.c ---- */
#define NODE_REPORT_SLOW_NS 2000000000ull /* the longest interval between reports */
/* Returns true if this node may report to some peers at the slow rate. */
bool node_pace_is_on(const struct node *node);
/* Returns true if the peer is to get reports at the slow rate now. */
bool node_pace_is_slow(const struct node *node, const struct node_peer *peer);
/* Records which peers have a replica of a tablet that this node has too. */
void node_pace_find_sharers(struct node *node, const struct placement *placement);
/* Asks the member for reports at the full rate, for the next ten seconds. `id` may be RAFT_ID_NONE
 * or this node's, in which case nothing happens. */
void node_pace_need(struct node *node, raft_id id);
/* Returns true if the member has sent no recent frame only because it has reported at the slow
 * rate, and has had no time yet to reply to node_pace_need(). */
bool node_pace_is_awaited(struct node *node, raft_id id);
/* Sends the peer a report at the end of this turn. */
void node_pace_make_due(struct node *node, struct node_peer *peer);
/* Ends the pause that the peer has announced, so that its silence counts from now on. */
void node_pace_end_pause(struct node *node, struct node_peer *peer);
void node_pace_on_report(struct node *node, struct node_peer *peer, const struct report *report);
/* Tells the Raft core of group 0 which members get slow heartbeats. */
void node_pace_learners(struct node *node);

/* ---- reports.c ---- */
/* Makes this node's next periodic status report to its peers due at once. */
void node_reports_wake(struct node *node);
void node_reports_step(struct node *node);
/* Fills *out_report with the term, configuration and size of a data group that this node leads. */
void node_group_report(const struct node_group *group, struct report_group *out_report);
/* Gets the latest status report from the leader of a tablet (data group), which may be this node.
 * Returns false if there is no recent report. */
bool node_tablet_report(const struct node *node, raft_group tablet,
                        struct report_group *out_report);
/* Returns a member that can forward requests to the group's leader. Returns RAFT_ID_NONE if this
 * node is in direct contact with the leader, has only just lost contact, or knows no such
 * member. */
raft_id node_group_find_relay(const struct node_group *group);
/* Returns true if this node can reach a leader of the group that has a quorum, directly or through
 * another member. The group need not have a replica on this node. */
bool node_group_reaches_leader(const struct node_group *group);
/* Returns true if this node has reached no leader of the tablet for longer than a request waits for
 * one. */
bool node_tablet_lacks_quorum(const struct node *node, raft_group tablet);
/* Returns true if this node has a replica of the group that may serve client reads. */
bool node_group_serves(const struct node_group *group);
/* Returns the rate that the peer's table of the group can take (group_throttle.rate), or 0 if the
 * peer has not recently reported a limit. */
uint32_t node_peer_write_rate(const struct node *node, const struct node_peer *peer,
                              raft_group group);
/* Returns true if the voters of the tablet (data group) are exactly the replicas that the cluster
 * has assigned to it. Replicas on members that are down may be missing. */
bool node_tablet_is_settled(const struct node *node, raft_group tablet);
/* Returns true if the replica is a voter, and so has the data of its tablet (data group), or if
 * that is unknown. */
bool node_tablet_is_filled(const struct node *node, raft_group tablet,
                           const struct tablet_replica *replica);
/* Returns whether the tablet is known to have committed a configuration that lacks `replica`, and
 * is based on a placement in which that replica has left. No later configuration can then contain
 * the replica, unless a later placement asks for it again. */
bool node_tablet_has_left_out(const struct node *node, raft_group tablet,
                              const struct tablet_replica *replica);
/* Returns the number of new replicas of the tablet (data group) that are not voters yet. Replicas
 * on members that are down are not counted. */
uint32_t node_tablet_count_filling(const struct node *node, raft_group tablet);
/* Sets the read and write rates in *status to the sums over all members for that tablet (data
 * group). */
void node_tablet_sum_rates(const struct node *node, struct node_tablet_status *status);
enum tl_err node_on_report(struct node *node, struct node_peer *peer, struct bytes payload);
/* Records that a frame from the peer has arrived. */
void node_peer_hear(struct node *node, struct node_peer *peer);
bool node_peer_is_up(const struct node *node, const struct node_peer *peer);
/* Returns whether the member votes in group 0, and therefore observes the health of all members. */
bool node_is_observer(const struct node *node, raft_id store);
/* Returns true if a majority of the voters of group 0, which may include this node, have recently
 * reported the member as down. Then sets *out_unhealthy_ns, unless that is NULL, to the longest
 * time of bad health that another voter has reported. Only voters get these reports. */
bool node_is_reported_down(const struct node *node, raft_id id, uint64_t *out_unhealthy_ns);
/* Returns true if this node, and every member that is up and not being removed, has applied version
 * `epoch` or later of the placement (the list of members and replicas). */
bool node_has_applied(const struct node *node, uint64_t epoch);

/* Returns whether the member `store` has reported that its LMDB table for this group is damaged. */
bool node_group_is_damaged_at(const struct node_group *group, raft_id store);
/* Returns true if the peer is connected and has a replica of the group that is not known to be
 * damaged or to differ from this node's. The group must have a replica on this node. */
bool node_group_is_healthy_at(const struct node_group *group, const struct node_peer *peer);
bool node_group_has_healthy_peer(const struct node_group *group);
/* Records the clock, the free space and the disk's delay that precede a peer's Raft messages. */
static inline void node_peer_note_head(const struct node *node, struct node_peer *peer,
                                       const struct raft_batch_head *head)
{
    peer->has_clock = true;
    peer->clock_us = head->clock_us;
    peer->clock_read_ns = node->now_ns;
    peer->space.free_bytes = head->free_bytes;
    peer->space.map_free_bytes = head->map_free_bytes;
    peer->log_commit_age_ms = head->log_commit_age_ms;
}

/* ---- voters.c; the sets contain positions in node->peers ---- */
/* Returns the group's real voters, from the leader's report or the newest configuration of this
 * node's replica, which may not be committed. If neither is current, the result has is_unknown and
 * every replica that may still vote. The group need not have a replica on this node. */
struct voters node_group_voters(const struct node_group *group);
/* Returns true if a quorum of the group's voters is connected and was heard recently. */
bool node_group_hears_voters(const struct node_group *group);
/* Returns when a request that began to wait for the group's leader at began_ns should fail. The
 * result can rise when that time has come, so the caller asks again then. */
uint64_t node_group_leader_wait_end_ns(const struct node_group *group, uint64_t began_ns);
/* Returns the voters in the newest configuration of this node's replica, if there is one. */
struct voters node_group_own_voters(const struct node_group *group);
/* Returns whether the member can store and serve new data. Other members still vote. */
bool node_group_is_able_at(const struct node_group *group, const struct node_peer *peer);
/* Judges the group by its real voters and their present state. See quorum_judge() for `zones`. */
struct quorum node_group_judge(const struct node_group *group, const uint8_t *zones);

/* ---- formats.c ---- */
/* Returns the newest format version that the member supports, or 0 if it is not connected. */
uint32_t node_peer_formats(const struct node *node, const struct node_peer *peer);
/* Proposes a mark with the cluster's format version in a group that this node leads. Returns false
 * if the core refuses the entry. */
bool node_group_propose_mark(struct node_group *group);
/* Writes node_steady_us() of clock_us into a command that is about to be proposed. Replaces the
 * entry if the group has FORMATS_AUTHORS but the command has no format yet. */
void node_group_stamp_clock(const struct node_group *group, struct buf **entry, uint64_t clock_us);
/* Proposes an entry that raises the group's format version to the cluster's, if it is lower and
 * this node leads the group. */
void node_group_copy_mark(struct node_group *group);

/* ---- space.c ---- */
/* The data that a write may add. */
enum space_need {
    SPACE_NEED_STATE,      /* no item, and thus only a short entry and the group's state */
    SPACE_NEED_NONE,       /* no data, as in a deletion */
    SPACE_NEED_INCIDENTAL, /* no value, but a deadline, an idempotency record or a long entry */
    SPACE_NEED_SMALL,      /* data that fits into any free page */
    SPACE_NEED_LARGE,
};
/* Returns TL_OK if `space` is enough to accept new data, and otherwise TL_ERR_NO_SPACE or
 * TL_ERR_MAP_FULL. */
enum tl_err node_space_verdict(const struct node *node, const struct node_space *space);
/* Returns TL_OK if the member has space for new data or its space is unknown, and otherwise
 * TL_ERR_NO_SPACE or TL_ERR_MAP_FULL. */
enum tl_err node_space_lack(struct node *node, raft_id id);
/* Checks like node_space_lack() whether a member has space for a write, but also counts the
 * reusable pages in the member's LMDB table for this group. */
enum tl_err node_group_space_lack(const struct node_group *group, raft_id id, enum space_need need);
/* Returns TL_OK if the group's leader and a quorum have enough space for a write, and otherwise
 * TL_ERR_NO_SPACE or TL_ERR_MAP_FULL. */
enum tl_err node_group_space(const struct node_group *group, enum space_need need);
bool node_command_is_placement(raft_group group, const struct command *command);
/* Returns the need of a command whose entry and effect (kv_effect.h) have these sizes. */
enum space_need node_command_need(const struct node_group *group, const struct command *command,
                                  size_t entry_bytes, uint64_t effect_bytes);
/* Returns whether a command with this effect has to wait until earlier commands are applied. */
bool node_group_effect_must_wait(const struct node_group *group, uint64_t effect_bytes);
/* Returns the highest limit of idempotency records that the free space allows for the command. */
uint32_t node_group_records_allowed(const struct node_group *group, const struct command *command);
/* Returns a member's last known free space. The caller must not free the result. */
const struct node_space *node_space_of(struct node *node, raft_id id);
/* Returns TL_OK if a quorum of the group has enough space for a write, and otherwise
 * TL_ERR_NO_SPACE or TL_ERR_MAP_FULL. */
enum tl_err node_group_quorum_space(const struct node_group *group, enum space_need need);
/* Returns the error with which this replica refuses writes for lack of space, or TL_OK. Only the
 * leader of a data group refuses writes. */
enum tl_err node_group_refusal(const struct node_group *group, enum space_need need);
/* Logs when free space runs low or recovers, and when refusals of writes start or stop. */
void node_space_step(struct node *node);

#endif
