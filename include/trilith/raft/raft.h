/* raft.h - the consensus core of one group: a pure function of its inputs.
 *
 * Role:       Elections, replication, commitment and read indexes by Raft (Ongaro's thesis) with
 *             PreVote and CheckQuorum. It uses no disk, network, clock or thread: the host passes
 *             inputs, then takes one output per turn and executes it. Same inputs, same outputs.
 * Thread:     pure; the loop thread in production.
 * Ownership:  documented for each call. The core takes ownership of an entry or message that is
 *             described as `taken`.
 * Errors:     raft_message() accepts any input: no decodable message can stop the core, except
 *             where a safety property is already broken (two leaders of one term), which is
 *             asserted.
 * Limits:     the RAFT_*_MAX below. No allocation after raft_create() except for the entry arrays
 *             of messages, the core's own log entries, and the list of peers.
 *
 * One turn of the host:
 *     raft_set_disk_began() when it has changed; raft_advance(now); any of the other inputs
 *     (messages, proposals, reads, changes, transfers, snapshots, completions), in any number and
 *     order;
 *     then raft_output() once, and all of it is executed.
 *
 * The contract of the output, on which safety depends:
 *   - `messages` may be sent at once. Messages that depend on durability (vote requests and
 *     replies, append acks) are in a later output, after raft_append_done() of the op that they
 *     depend on.
 *   - The host writes `op` as one atomic, flushed transaction; ops of a group complete in the order
 *     in which they were issued. A failed op has no completion: the process ends.
 *   - The host applies entries only up to `applicable` (committed and durable here), and none while
 *     it executes an op with `install`.
 */

#ifndef TL_RAFT_H
#define TL_RAFT_H

#include "trilith/wire/conf_entry.h"
#include "trilith/base/prng.h"
#include "trilith/wire/raft_message.h"

#define RAFT_LOG_RING_ENTRIES 65536u /* capacity of the in-memory log; a power of two */
#define RAFT_UNCOMMITTED_BYTES_MAX (32u * 1024u * 1024u)
#define RAFT_UNCOMMITTED_ENTRIES_MAX 32768u
/* Limit of the bytes of entries in memory that are committed and durable, applied or not. */
#define RAFT_CACHE_BYTES_MAX (16u * 1024u * 1024u)
#define RAFT_OPS_IN_FLIGHT_MAX 64u
#define RAFT_OP_ENTRIES_MAX 4096u
/* Limit of the appends that one peer has not acknowledged. */
#define RAFT_INFLIGHT_BYTES_MAX (8u * 1024u * 1024u)
#define RAFT_INFLIGHT_MESSAGES_MAX 256u
/* A peer is sent no further entries while this many bytes for it wait at the host. */
#define RAFT_BACKLOG_BYTES_MAX (256u * 1024u)
/* The members of the newest and of the committed configuration. */
#define RAFT_PEERS_MAX (2u * CLUSTER_MEMBERS_MAX)

enum raft_role {
    RAFT_FOLLOWER = 0,
    RAFT_PRECANDIDATE = 1,
    RAFT_CANDIDATE = 2,
    RAFT_LEADER = 3,
};

bool raft_ids_contain(const raft_id *ids, uint32_t ids_count, raft_id id);
/* Returns whether `id` is a voter, not counting the old half of a joint configuration. */
bool raft_conf_is_incoming(const struct raft_conf *conf, raft_id id);
/* Returns whether `id` is a voter, in either half if the configuration (conf_entry.h) is joint. */
bool raft_conf_is_voter(const struct raft_conf *conf, raft_id id);
bool raft_conf_is_member(const struct raft_conf *conf, raft_id id); /* voter or learner */

/* Returns whether the members for which holds(context, id) is true are a quorum (in both halves of
 * a joint configuration). */
bool raft_conf_has_quorum(const struct raft_conf *conf, bool (*holds)(const void *, raft_id),
                          const void *context);

/* Returns the largest index that a quorum has reached. `match(context, id)` returns a voter's
 * index. */
raft_index raft_conf_quorum_index(const struct raft_conf *conf,
                                  raft_index (*match)(const void *, raft_id), const void *context);

/* The durable state besides the entries, written in the same transaction as they are. */
struct raft_hard_state {
    raft_term term;
    raft_id vote;      /* this node's vote in `term`, or RAFT_ID_NONE */
    raft_index commit; /* a lower bound of the commit index, <= the durable last index */
};

/* The newest entry that compaction has deleted; the log begins after it. All zeros if no entry has
 * been deleted. */
struct raft_base {
    raft_index index;
    raft_term term;
    struct hash128 hash;
    uint64_t time_us;
};

struct raft_options {
    raft_id self;
    raft_group group;
    /* Seeds the timeout jitter and the first read token. It must differ at every start, because
     * late replies to tokens of an earlier process may still arrive. */
    uint64_t seed;
    uint64_t election_timeout_ns;   /* T: timeouts are uniform in [T, 2T); default 300 ms */
    uint64_t heartbeat_interval_ns; /* default 50 ms */
    /* Heartbeats are sent when the time modulo the interval equals this offset. The groups of a
     * host have the same phase, so that one turn and one frame to each peer have the heartbeats of
     * all groups. */
    uint64_t heartbeat_phase_ns;
    /* The newest configuration at or below max(hard_state.commit, applied); newer configurations
     * are read from `entries`. All zeros for a node that waits to be added. */
    struct raft_conf conf;

    struct raft_hard_state hard_state; /* the hard state recovered from disk */
    struct raft_base base;             /* the base recovered from disk */
    /* The last index applied to the table; base.index <= applied <= last_index. */
    raft_index applied;
    raft_index last_index;
    /* Entries (max(hard_state.commit, applied) - 1, last_index], or (base.index, last_index] when
     * that is less; borrowed during create. entries[0] may be at or below commit, because the core
     * needs the hash of the entry before each one that it may still replace. */
    struct buf *const *entries;
    uint32_t entries_count;

    /* Limits, for which 0 selects the default named beside each. With smaller values a simulator
     * reaches partial messages, full windows and reads of evicted entries in a short log. */
    uint32_t append_entries_max;    /* default RAFT_MESSAGE_ENTRIES_MAX */
    uint32_t inflight_messages_max; /* default RAFT_INFLIGHT_MESSAGES_MAX */
    uint64_t message_bytes_max;     /* default RAFT_MESSAGE_BYTES_MAX */
    uint64_t inflight_bytes_max;    /* default RAFT_INFLIGHT_BYTES_MAX */
    uint64_t uncommitted_bytes_max; /* default RAFT_UNCOMMITTED_BYTES_MAX */
    uint64_t cache_bytes_max;       /* default RAFT_CACHE_BYTES_MAX */
};

/* The switch to a snapshot (raft_snapshot_install()): an op without entries, truncation and hard
 * state. The core issues no other op of the group until it is done, and the host does not call
 * raft_applied() for the group until raft_append_done(). The host stops apply and flush, discards
 * unflushed state, and in one transaction of the log env names the new table, writes base and
 * configuration, and keeps the log's entries above the base or deletes all. */
struct raft_install {
    struct raft_base base;
    struct raft_conf conf; /* the configuration in force at base.index */
    /* True if the log contains entry (base.index, base.term), so later entries are kept. */
    bool keeps_suffix;
};

/* One atomic write to the log. Owned by the core until raft_append_done(sequence). */
struct raft_append_op {
    uint64_t sequence; /* one more than the previous op's sequence */
    /* Entries from this index on are deleted first; 0 for no truncation. */
    raft_index truncate_from;
    uint32_t entries_count; /* may be 0 */
    struct buf **entries;   /* sealed entries with consecutive indexes */
    bool has_hard_state;
    struct raft_hard_state hard_state;  /* valid if has_hard_state */
    const struct raft_install *install; /* the snapshot that this op switches to, or NULL */
};

/* Entries that a lagging peer needs and that are no longer in memory. The host reads the entries
 * [first - 1, last_max] from the log and calls raft_log_read_done(); one at a time per peer. */
struct raft_log_read {
    raft_id peer;
    raft_index first;
    raft_index last_max; /* inclusive */
    size_t bytes_max;    /* size limit; entry `first` is read even if it is larger */
};

/* A request to send a snapshot at or above `index` to a peer that needs deleted entries. Each
 * request is output once; the next follows only after raft_snapshot_sent() or
 * raft_snapshot_failed(). Until the peer has installed the snapshot, the host keeps the log from
 * that index on. The host aborts the transfer when the peer's state is no longer
 * RAFT_NEEDS_SNAPSHOT. */
struct raft_snapshot_wanted {
    raft_id peer;
    raft_index index;
};

#define RAFT_OUTPUT_MESSAGES_MAX 1536u

/* The work of the host in this turn. Overwritten by the next raft_output(). */
struct raft_output {
    uint32_t messages_count;
    struct raft_message *messages; /* messages to send; the host clears each after encoding it */

    const struct raft_append_op *op; /* NULL if there is nothing to write */

    uint32_t log_reads_count;
    struct raft_log_read log_reads[RAFT_PEERS_MAX];

    uint32_t snapshots_count;
    struct raft_snapshot_wanted snapshots[RAFT_PEERS_MAX];

    raft_index commit;
    raft_index applicable; /* the last index that may be applied: min(commit, last durable index) */

    /* Read rounds <= reads_ready_round may be served once applied >= read_index. Neither value ever
     * decreases. */
    uint64_t reads_ready_round;
    raft_index read_index;

    /* If not 0, an index near which this log and a peer's log differ. The host checks that entry on
     * disk: if it is damaged, the process ends (exit 4), otherwise the host calls raft_verified().
     * Each check is output once, and only one is pending at a time. */
    raft_index verify_index;
    /* True if this log differs from those of the other nodes: a majority has reported that to this
     * leader, which has stepped down, or for an election timeout a leader has committed entries
     * that do not follow from this log. The process must end. */
    bool is_chain_broken;

    uint64_t deadline_ns; /* the latest time for the next raft_advance(); UINT64_MAX for never */
};

struct raft;

/* Creates a follower from the recovered state. Aborts the process if memory is exhausted, or if the
 * options are inconsistent (recovery has checked them). Time is 0 until raft_advance(). */
struct raft *raft_create(const struct raft_options *options);
void raft_destroy(struct raft *raft); /* accepts NULL */

/* Sets the time (monotonic, ns; a smaller one than before is ignored) and fires due timers. */
void raft_advance(struct raft *raft, uint64_t now_ns);

/* Processes one message from a peer. `message` is taken: cleared on return. Messages of another
 * group or to another id are dropped and counted. So are messages of an id that is not a member,
 * except vote requests (thesis 4.2.3) and those that only a leader sends (4.2.2: a lagging node
 * does not yet know the configuration of which its leader is a member). */
void raft_message(struct raft *raft, struct raft_message *message);

/* Seals `entry` (made by entry_create) and appends it to this leader's log.
 *
 * time_us     the wanted time of the entry, which gets max(time_us, last entry's time + 1). The
 *             caller bounds how fast it rises (src/node/rules/log_time.h).
 * out_index   with out_term, the entry's position. The entry is lost if an entry of another term
 *             commits at that index.
 *
 * On TL_OK the core takes ownership of `entry`; after an error the caller keeps it.
 * TL_ERR_NOT_LEADER  nothing was proposed: this node does not lead, or transfers leadership.
 * TL_ERR_FULL        the uncommitted tail is at its limit; nothing was proposed.
 */
enum tl_err raft_propose(struct raft *raft, struct buf *entry, uint64_t time_us,
                         raft_index *out_index, raft_term *out_term);

/* Proposes a change to the voters, learners and epoch of `target`, which must not be joint. A
 * change of voters uses a joint configuration (thesis 4.3), which this or any later leader leaves
 * by itself; other changes take one entry. A configuration is in force from its append until it is
 * truncated. After any outcome the caller derives the next change from status.conf.
 *
 * *out_index and *out_term are set to the position of the change's first entry.
 *
 * TL_ERR_NOT_LEADER  as in raft_propose().
 * TL_ERR_BUSY        the active configuration is joint or not committed, or no entry of this term
 *                    is committed: try again (Ongaro, raft-dev 2015-07-10: without an own-term
 *                    commit two leaders can each change voters, and their quorums do not overlap).
 * TL_ERR_STALE       the epoch is older than the active configuration's.
 * TL_ERR_INVALID     the target is malformed, joint, equal to the present configuration, has more
 *                    than CLUSTER_MEMBERS_MAX members together with it, or has a new voter that is
 *                    not a learner now.
 * TL_ERR_NO_QUORUM   a majority of the target's voters is not active, or a new one has not caught
 *                    up: try again.
 * TL_ERR_FULL        as in raft_propose(). */
enum tl_err raft_propose_conf(struct raft *raft, const struct raft_conf *target, uint64_t time_us,
                              raft_index *out_index, raft_term *out_term);

/* Transfers leadership to `target`, or with RAFT_ID_NONE to the best active voter. Until that is
 * done or an election timeout has passed (status.transfer_target), proposals are refused; reads
 * continue. A call with another target replaces the current transfer; a call with the same target
 * changes nothing.
 *
 * TL_ERR_NOT_LEADER  this node does not lead.
 * TL_ERR_INVALID     the target is this node, not a member, a learner, or a voter that is being
 *                    removed.
 * TL_ERR_NO_QUORUM   no target was named, and no other voter is active. */
enum tl_err raft_transfer(struct raft *raft, raft_id target);

/* Sets when the oldest unfinished log commit of this node began, by the clock of raft_advance(), or
 * 0 if no commit is in flight. Called when that time changes, before raft_advance(). A node whose
 * commit is older than 500 ms does not campaign. A leader then transfers leadership if an
 * up-to-date voter has reported a healthy disk, at most once in ten seconds, and steps down when
 * that has not succeeded after a second. The leader waits up to three seconds if the voters have
 * recently stalled too. */
void raft_set_disk_began(struct raft *raft, uint64_t began_ns);

/* Tells a leader whether its host is writing to many groups at once. A group then often has no
 * pending entry although the next is imminent, so the leader waits longer for an append to carry a
 * new commit index. */
void raft_set_busy(struct raft *raft, bool is_busy);

/* While is_full is true, a follower stores no further entries, and acknowledges only those that it
 * has. It still votes, replies to heartbeats and installs snapshots. */
void raft_set_log_full(struct raft *raft, bool is_full);

/* Sets the age of the peer's oldest unfinished log commit (0 if none), as reported in the frame of
 * its last message. Called with each message of the peer. */
void raft_set_peer_disk_age(struct raft *raft, raft_id peer, uint64_t age_ns);

/* Sets whether the host considers the peer unfit to lead. Leadership is transferred to such a peer
 * only if raft_transfer() names it. Called repeatedly, like raft_set_peer_disk_age(), because the
 * state of a peer is reset when it is added again. */
void raft_set_peer_unfit(struct raft *raft, raft_id peer, bool is_unfit);

/* Sets whether a member, which may be this node, should lead only if no other can. Such a node
 * campaigns late, and is the last choice when the core picks the target of a transfer. Called
 * repeatedly, like raft_set_peer_unfit(). */
void raft_set_drained(struct raft *raft, raft_id member, bool is_drained);

/* Returns the id of the peer with this index, or RAFT_ID_NONE if the core has fewer peers. */
raft_id raft_peer_at(const struct raft *raft, uint32_t index);

/* Returns the last index that the peer has acknowledged to this leader, or 0 if that is unknown. */
raft_index raft_peer_match(struct raft *raft, raft_id peer);

#define RAFT_SLOW_HEARTBEAT_NS 1000000000ull

/* Sets whether a member, which may be this node, is a slow learner. While the group is idle, such a
 * learner gets a heartbeat only every RAFT_SLOW_HEARTBEAT_NS, and it and its leader count as in
 * contact for that much longer. Entries and commit indexes are not delayed. The setting has no
 * effect on a voter, and is reset when a peer is added again. */
void raft_set_slow(struct raft *raft, raft_id member, bool is_slow);
/* Returns RAFT_SLOW_HEARTBEAT_NS if this node is a slow learner, and otherwise 0. */
uint64_t raft_heartbeat_pause_ns(const struct raft *raft);

/* Sets how many bytes of the messages to the peer have not left the host, 0 at first. Called before
 * raft_output(). The host calls raft_output() again when a backlog of RAFT_BACKLOG_BYTES_MAX or
 * more has become smaller. */
void raft_set_peer_backlog(struct raft *raft, raft_id peer, uint64_t bytes);

/* Reports that part of a message of the peer has arrived. When the peer is this follower's leader,
 * that counts as a heartbeat; otherwise nothing happens. Fires no timer, unlike raft_advance(). */
void raft_hear_partial(struct raft *raft, raft_id peer, uint64_t now_ns);

/* Asks for a linearizable read index (thesis 6.4) and returns its round: the read may be served
 * when output.reads_ready_round has reached it. Works in every role. Rounds survive changes of
 * leader, because they are asked for again with a new token. Deadlines are up to the host. */
uint64_t raft_read(struct raft *raft);

/* Reports that the op with this sequence, the oldest in flight, is durable. */
void raft_append_done(struct raft *raft, uint64_t sequence);

/* Completes a raft_log_read. entries[0] is entry first - 1 unless that is the base. The core
 * acquires references of its own; the caller keeps the array and its references. An entries_count
 * of 0 means that the entries were deleted meanwhile. The peer may have been removed. */
void raft_log_read_done(struct raft *raft, raft_id peer, struct buf *const *entries,
                        uint32_t entries_count);

/* Reports that entries up to `index` are applied, so that the core may evict them. index <=
 * output.applicable. */
void raft_applied(struct raft *raft, raft_index index);

/* Evicts the oldest applied entries until the cache has at most `bytes`. It may grow again. */
void raft_shrink_cache(struct raft *raft, uint64_t bytes);

/* Reports the last entry of a table that this replica has flushed earlier, and opens only now. That
 * entry is committed, even if the stored commit index is lower, as with raft_options.applied.
 *
 * TL_ERR_CORRUPT    the log does not have this entry, either durably or as its base.
 * TL_ERR_NOT_FOUND  the entry at `index` is committed but not in memory; the caller compares it.
 */
enum tl_err raft_recover_applied(struct raft *raft, raft_index index, struct hash128 hash);

/* Reports that the log store has deleted entries: `base` is the newest deleted one, below
 * `applied`. */
void raft_compacted(struct raft *raft, const struct raft_base *base);

/* Reports that the peer has installed a snapshot at `index`. Appends continue after it; if those
 * entries were deleted meanwhile, another snapshot is requested. Usually the peer's own
 * acknowledgement arrives first. Ignored when the peer needs no snapshot any more or was removed,
 * or this node does not lead. */
void raft_snapshot_sent(struct raft *raft, raft_id peer, raft_index index);

/* Reports that the snapshot was not installed. It is requested again if it is still needed. Ignored
 * in the same cases as raft_snapshot_sent(). */
void raft_snapshot_failed(struct raft *raft, raft_id peer);

/* Returns whether a snapshot at `index` would be installed now. Called before a transfer is
 * accepted. */
bool raft_snapshot_is_wanted(const struct raft *raft, raft_index index);

/* Installs a snapshot that is complete and durable in a second table: an op with `install` is in
 * the next or a later raft_output(), after the ops in flight. Until that op is done this node does
 * not campaign and accepts no entries; from then on its applied index is base->index.
 *
 * TL_OK             the op will follow.
 * TL_ERR_STALE      the snapshot is at or below the commit index, or this node leads.
 * TL_ERR_BUSY       another snapshot is being installed.
 * TL_ERR_NO_LEADER  the log would become shorter, and `sender` is not known here as the leader: try
 *                   again after the next message.
 * TL_ERR_CORRUPT    the log has other bytes at the same index and term: one of the two is damaged.
 */
enum tl_err raft_snapshot_install(struct raft *raft, raft_id sender, const struct raft_base *base,
                                  const struct raft_conf *conf);

/* Reports that the record that output.verify_index has asked for is intact on disk. */
void raft_verified(struct raft *raft);

/* Hints that the peer's process has ended (connection reset and reconnect refused). If the peer is
 * the leader, a pre-vote follows after 5-50 ms, which is safe because no lease depends on it. */
void raft_peer_lost(struct raft *raft, raft_id peer);

/* Sets how much longer than an election timeout a follower waits for a silent leader, and a leader
 * for a silent quorum; initially 0. paused_ns is the total time in which the process has not run so
 * far, which does not use up that patience. Call it before raft_advance(). */
void raft_set_patience(struct raft *raft, uint64_t patience_ns, uint64_t paused_ns);

/* Hints that the peer's silence is no pause, for example because its connection has closed. If the
 * peer is the leader, this node has no patience until it hears a leader again. */
void raft_end_patience(struct raft *raft, raft_id peer);

/* Returns the output of this turn. Valid until the next call of any function but the queries
 * below. */
const struct raft_output *raft_output(struct raft *raft);

/* Returns whether another input could overflow the message buffer. If so, the host must call
 * raft_output() first. */
bool raft_must_output(const struct raft *raft);

/* ---- queries, which change no state ---- */

/* Returns the entry, borrowed until the next call; NULL when it is not in memory (read it from the
 * log). */
struct buf *raft_entry(const struct raft *raft, raft_index index);

enum raft_progress_state {
    RAFT_PROBE = 0,
    RAFT_REPLICATE = 1,
    RAFT_NEEDS_SNAPSHOT = 2, /* the entries that the peer needs have been deleted */
};

struct raft_peer_status {
    raft_id id;
    raft_index match;
    raft_index next;
    enum raft_progress_state state;
    bool is_recently_active; /* true if the peer has sent a message within an election timeout */
    /* True if the peer has sent nothing yet, but has been tracked for less than an election
     * timeout. */
    bool is_awaited;
    /* True if the peer is active and lags by at most an election timeout, so it may become a
     * voter. */
    bool is_caught_up;
    /* True if the peer was sent a TIMEOUT_NOW in this term, and may still campaign. */
    bool has_timeout_now;
};

struct raft_status {
    enum raft_role role;
    raft_term term;
    raft_id vote;
    raft_id leader; /* RAFT_ID_NONE if unknown */
    /* True if a message has arrived within an election timeout from the leader or, on the leader,
     * from a quorum. */
    bool has_quorum;
    /* True if no leader is known, or only a silent leader. A node forgets a silent leader when it
     * campaigns, which a learner or a node with a stalled disk never does. */
    bool lacks_leader;
    raft_index first; /* base.index + 1 */
    raft_index last;
    raft_index durable; /* the last index that is durable on this node */
    raft_index commit;
    raft_index applied;
    /* The highest commit index received from a leader, or this leader's own. */
    raft_index leader_commit;
    uint64_t last_time_us; /* time of the last entry */
    uint64_t uncommitted_bytes;
    uint64_t memory_bytes; /* size of the entries in memory */
    struct raft_conf conf; /* the newest configuration in the log */
    /* Index of conf's entry; 0 if it precedes the entries that the core was given. */
    raft_index conf_index;
    bool is_conf_committed;
    bool is_installing;      /* true while a snapshot is being installed */
    raft_id transfer_target; /* the target of a leadership transfer in progress, or RAFT_ID_NONE */
    /* Counters since raft_create(). */
    uint64_t elections_started_count;
    uint64_t elections_won_count;
    uint64_t leader_changes_count; /* times a leader other than the last one became known */
    uint64_t messages_dropped_count;
    uint64_t read_rounds_count; /* quorum rounds for reads that this node began as leader */
    uint64_t chain_mismatches_count;
    uint64_t transfers_count;   /* leadership transfers begun, requested or not */
    uint64_t disk_stalls_count; /* leadership transfers begun because the disk hung */
    uint64_t installs_count;
    uint32_t peers_count; /* 0 unless this node leads */
    /* The elements from peers_count on are left unchanged, so a small group does not pay for
     * them. */
    struct raft_peer_status peers[RAFT_PEERS_MAX];
};

void raft_get_status(const struct raft *raft, struct raft_status *out_status);

/* A run consists of entries with equal terms, and ends where the next one begins. */
#define RAFT_RUNS_MAX 8u
struct raft_runs {
    uint32_t count;
    struct raft_run {
        raft_index first;
        raft_term term;
    } all[RAFT_RUNS_MAX];
};
/* Lists the newest runs, oldest first. Only entries in memory are examined, so the oldest run may
 * begin before its `first`. */
void raft_get_runs(const struct raft *raft, struct raft_runs *out_runs);

/* Returns the newest configuration in the log, borrowed until the next call. */
const struct raft_conf *raft_newest_conf(const struct raft *raft);
raft_id raft_transfer_target(const struct raft *raft); /* RAFT_ID_NONE if there is no transfer */

/* Returns whether this node would start an election after a timeout. A leader and a learner would
 * not, nor would a node that installs a snapshot or whose disk has stalled. */
bool raft_can_campaign(const struct raft *raft);

/* These functions return single fields of the status, without the cost of the rest. */
enum raft_role raft_role_of(const struct raft *raft);
raft_id raft_leader(const struct raft *raft);
bool raft_hears_quorum(const struct raft *raft); /* returns status.has_quorum */
raft_term raft_current_term(const struct raft *raft);
raft_index raft_applied_index(const struct raft *raft);
uint64_t raft_last_time_us(const struct raft *raft); /* time of the last entry */

/* A leader's term, the time when it began to lead, and the time of its last entry at that
 * moment. */
struct raft_leadership {
    raft_term term;
    /* When this node was elected, by the clock of raft_advance(). The entry with last_time_us was
     * created before this time. */
    uint64_t began_ns;
    uint64_t last_time_us;
};
struct raft_leadership raft_leadership_of(const struct raft *raft);

#endif
