/* peers.h - the reports that the members send each other, and the decisions based on them. */

#ifndef TL_NODE_PEERS_H
#define TL_NODE_PEERS_H

#include "../host/host.h"

#define NODE_OLD_COPY_TEXT                                                                    \
    "the cluster has promises of this store that its disk does not have: an old copy; empty " \
    "the directory to join again"

/* ---- clocks.c ---- */
/* The wall clock that log time follows, in microseconds: this node's, if it is near the voters'
 * median. */
uint64_t node_clock_us(const struct node *node);
/* As the leader: the time of an entry that is proposed now, within the bounds of log_time.h. */
uint64_t node_group_time_us(struct node_group *group, uint64_t wish_us);
/* The monotonic time from which an entry proposed here may have the time `time_us`. */
uint64_t node_group_time_wait_ns(const struct node_group *group, uint64_t time_us);
/* Whether the token is more than NODE_CAUSAL_TOKEN_AHEAD_US above every time that this node knows:
 * the voters' median clock, its applied entries, and the newest entry from a leader. Such a token
 * may still belong to an entry that this node has not received yet. */
bool node_group_token_is_ahead(const struct node_group *group, uint64_t causal_token_us);

/* ---- digests.c ---- */
/* Deletes the digests of this replica: at open, and when a snapshot has replaced its state. */
void node_group_reset_digests(struct node_group *group);
/* At start: reads whether the data directory is marked as diverged. */
TL_MUST_CHECK enum tl_err node_recover_diverged(struct node *node, struct tl_fault *out_fault);
/* Called when entry state.group.index has been applied. This function and the next one may set
 * node.digests.is_diverged; the caller then refuses the requests that wait. */
void node_group_note_digest(struct node_group *group);
TL_MUST_CHECK enum tl_err node_on_digests(struct node *node, raft_id peer, struct bytes payload);
/* Called for a new connection of the peer: sends all digests again, because some may have been
 * lost. */
void node_digests_peer_up(struct node *node, raft_id peer);
void node_digests_step(struct node *node);
/* Whether the member has reported another digest than this node for some group; false if this node
 * itself has diverged. Such a member serves none of its groups and must not lead one. */
bool node_differs(const struct node *node, raft_id id);
void node_group_describe_digests(const struct node_group *group,
                                 struct node_group_status *out_status);

/* ---- disk_state.c ---- */
/* Called when the peer's connection of this class is up. */
void node_disk_state_peer_up(struct node *node, struct node_peer *peer, enum peer_class class);
/* Whether the messages of this process of the peer on the raft connection are accepted. */
bool node_disk_state_admits(const struct node *node, const struct node_peer *peer,
                            uint64_t incarnation);
/* Records the promises in a message of the process `life` of this peer. */
void node_disk_state_note(struct node_peer *peer, uint64_t incarnation,
                          const struct raft_message *message);
/* Writes the largest --idempotency-records of all members into a keyed command. */
void node_stamp_records(const struct node *node, struct buf *entry, const struct command *command);
/* *out_is_refused: the peer has detected that this node's disk is an old copy; the caller ends the
 * node. */
TL_MUST_CHECK enum tl_err node_on_disk_state(struct node *node, struct node_peer *peer,
                                             struct bytes payload, bool *out_is_refused);

/* ---- reports.c ---- */
/* Sends the next report at once, because something important has changed. */
void node_reports_wake(struct node *node);
void node_reports_step(struct node *node);
/* Fills the report of a tablet that this node leads. */
void node_group_report(const struct node_group *group, struct report_group *out_report);
/* Returns the tablet's last report, by this node or another leader. false: it is not recent. */
bool node_tablet_report(const struct node *node, raft_group tablet,
                        struct report_group *out_report);
/* Returns a member through which this node can reach the tablet's leader. Returns RAFT_ID_NONE if
 * this node hears the leader itself, has lost it only just now, or knows no such member. */
raft_id node_group_find_relay(const struct node_group *group);
/* Returns whether this node knows a leader with a quorum, directly or through a relay. The group
 * need not have a replica here. */
bool node_group_reaches_leader(const struct node_group *group);
/* Implements node_serves() for a group with or without a replica here. */
bool node_group_serves(const struct node_group *group);
/* Whether the tablet's voters are exactly the replicas in the placement. Replicas on members that
 * are not up may be missing. */
bool node_tablet_is_settled(const struct node *node, raft_group tablet);
/* Whether the replica votes, and so has the tablet's data. Also true if that is unknown. */
bool node_tablet_is_filled(const struct node *node, raft_group tablet,
                           const struct tablet_replica *replica);
/* How many replicas are to vote and do not yet, but for those on members that are not up. */
uint32_t node_tablet_count_filling(const struct node *node, raft_group tablet);
/* Sets the rates of the tablet status->group. */
void node_tablet_sum_rates(const struct node *node, struct node_tablet_status *status);
TL_MUST_CHECK enum tl_err node_on_report(struct node *node, struct node_peer *peer,
                                         struct bytes payload);
/* Called when a frame of the peer has arrived. */
void node_peer_hear(struct node *node, struct node_peer *peer);
bool node_peer_is_up(const struct node *node, const struct node_peer *peer);
/* Whether this node and every member that is up have reported that they applied a placement of this
 * epoch or a later one. */
bool node_has_applied(const struct node *node, uint64_t epoch);

/* Returns whether the store has reported that its table of the group is damaged. */
bool node_group_is_damaged_at(const struct node_group *group, raft_id store);
/* Returns whether the peer is connected and has a replica of the group that is not known to be
 * damaged or different. The group has a replica on this node. */
bool node_group_is_healthy_at(const struct node_group *group, const struct node_peer *peer);
bool node_group_has_healthy_peer(const struct node_group *group);

/* ---- formats.c ---- */
/* Returns the newest formats that the member knows; 0 also if it is not connected. */
uint32_t node_peer_formats(const struct node *node, const struct node_peer *peer);
/* As the leader, proposes the cluster's mark if the group lacks it. */
void node_group_copy_mark(struct node_group *group);

/* ---- space.c ---- */
/* Whether a leader with this space accepts new data: TL_OK, TL_ERR_NO_SPACE or TL_ERR_MAP_FULL. */
enum tl_err node_space_judge(const struct node *node, const struct node_space *space);
/* The same for a member; TL_OK also if its space is not known. */
enum tl_err node_space_lack(struct node *node, raft_id id);
/* The same for one group, for which the free pages of its table count, too. */
enum tl_err node_group_space_lack(const struct node_group *group, raft_id id);
/* Whether the leader accepts a write: TL_OK, TL_ERR_NO_SPACE or TL_ERR_MAP_FULL. */
enum tl_err node_group_space(const struct node_group *group, bool may_grow);
bool node_command_is_placement(raft_group group, const struct command *command);
bool node_command_may_grow(raft_group group, const struct command *command);
/* The space that a member has left, as far as it is known; borrowed. */
const struct node_space *node_space_of(struct node *node, raft_id id);
/* Whether a quorum of the group has room for new data; errors as above. */
enum tl_err node_group_quorum_space(const struct node_group *group, bool may_grow);
/* Returns the error with which this replica refuses writes for lack of space. Only the leader of a
 * data group refuses any. */
enum tl_err node_group_refusal(const struct node_group *group, bool may_grow);
/* Logs when free space runs low or recovers, and when refusals of writes start or stop. */
void node_space_step(struct node *node);

#endif
