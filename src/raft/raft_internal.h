/* raft_internal.h - the Raft state of one replica (the "core"), shared by the files of src/raft.
 *
 * raft.c              life cycle, dispatch, output, invariants
 * raft_conf.c         quorums
 * raft_log.c          entries in memory
 * raft_op.c           log writes in flight, and messages that wait for them
 * raft_election.c     roles, votes, timers
 * raft_append.c       the follower's side of replication
 * raft_replication.c  the leader's side, commitment, heartbeats
 * raft_read.c         linearizable reads
 * raft_snapshot.c     peers that need a snapshot, installing one
 * raft_transfer.c     leadership transfer, by request or because of a slow disk
 * raft_membership.c   the configuration at each position of the log, and its changes
 * This code does no I/O and uses no threads.
 */

#ifndef TL_RAFT_INTERNAL_H
#define TL_RAFT_INTERNAL_H

#include "trilith/raft/raft.h"

/* Number of slots of the in-memory log reserved for a new leader's no-op entry and for entries
 * loaded at a restart. A restart loads all entries above the commit index stored on disk, which may
 * be up to RAFT_COMMIT_HINT_LAG entries behind the real one. */
#define RAFT_LOG_RESERVE_ENTRIES 8192u
#define RAFT_COMMIT_HINT_LAG 4096u

/* Limit of the messages that wait for a log write to become durable. */
#define RAFT_AFTER_MESSAGES_MAX 512u
#define RAFT_OP_POINTERS_MAX 32768u /* limit of the entries in all unfinished log writes */

/* The most messages that one call into the Raft core queues for sending, not counting those that
 * had waited for a log write. */
#define RAFT_STEP_MESSAGES_MAX (2u * RAFT_PEERS_MAX)

/* How long a leader waits for an append to carry a new commit index before it sends a heartbeat. */
#define RAFT_COMMIT_NOTIFY_NS 2000000ull
#define RAFT_COMMIT_NOTIFY_BUSY_NS 20000000ull /* the same delay on a busy host */
/* How long a leader waits for a quorum to confirm a linearizable read before it asks all peers. */
#define RAFT_READ_WIDEN_NS 5000000ull
/* The least time between two rounds for reads that overlap; above a round trip in a busy LAN. */
#define RAFT_READ_OVERLAP_NS 4000000ull
#define RAFT_READ_RETRY_NS 100000000ull /* least delay before a follower repeats a read request */
#define RAFT_READ_ROUNDS_MAX 32u        /* limit of the pending rounds for reads */
/* How long a local log write may take before the node transfers leadership and stops
 * campaigning. */
#define RAFT_DISK_STALLED_NS 500000000ull
/* How long a local log write may take before a leader that could not transfer leadership steps
 * down. */
#define RAFT_DISK_SILENT_NS 1000000000ull
/* The time that such a transfer gets, even if it begins late. */
#define RAFT_DISK_TRANSFER_NS 300000000ull
/* How long a local log write may take before a leader yields even to a voter that has stalled
 * within RAFT_DISK_RECENT_NS. */
#define RAFT_DISK_HUNG_NS 3000000000ull
#define RAFT_DISK_RECENT_NS 60000000000ull
/* A peer's disk counts as healthy if its oldest unfinished log write is younger than this. */
#define RAFT_DISK_HEALTHY_NS 100000000ull
/* A peer's disk counts as healthy only if the peer has reported on it within this time. */
#define RAFT_DISK_REPORT_NS 200000000ull
/* Minimum interval between two leadership transfers because of a slow disk. */
#define RAFT_DISK_ACT_NS 10000000000ull
#define RAFT_LOST_JITTER_MIN_NS 5000000ull
#define RAFT_LOST_JITTER_MAX_NS 50000000ull

/* ---- the log in memory (raft_log.c) ---- */

struct raft_log {
    struct raft_base base; /* position of the newest entry that compaction has deleted */
    /* Owned array of RAFT_LOG_RING_ENTRIES entries, indexed by log index modulo that size. */
    struct buf **ring;
    raft_index first; /* index of the oldest entry in memory; last + 1 if there is none */
    raft_index last;
    raft_index evictable; /* the newest entry that may be dropped from memory */
    uint64_t evictable_bytes;
    uint64_t bytes;           /* total size of the entries in memory */
    uint64_t cache_bytes_max; /* size limit of the entries kept in memory only as a cache */
};

void raft_log_init(struct raft_log *log, const struct raft_base *base, struct buf *const *entries,
                   uint32_t entries_count, raft_index last, uint64_t cache_bytes_max);
void raft_log_deinit(struct raft_log *log);

/* Returns the entry, or NULL if it is not in memory. */
struct buf *raft_log_entry(const struct raft_log *log, raft_index index);

/* Returns whether the term and hash of entry `index` are known: the entry is in memory, or is the
 * newest one that compaction has deleted. */
bool raft_log_has(const struct raft_log *log, raft_index index);
/* These functions return an entry's term, and its hash, which also covers all earlier entries.
 * raft_log_has() must be true for `index`. */
raft_term raft_log_term(const struct raft_log *log, raft_index index);
struct hash128 raft_log_hash(const struct raft_log *log, raft_index index);
uint64_t raft_log_last_time_us(const struct raft_log *log);

/* Returns how many more entries fit into the in-memory log, leaving RAFT_LOG_RESERVE_ENTRIES slots
 * free. Entries that are only cached count as free space. */
raft_index raft_log_capacity(const struct raft_log *log);

/* Appends an entry, whose index must be last + 1, and takes ownership of it. */
void raft_log_append(struct raft_log *log, struct buf *entry);

/* Drops entries >= from. */
void raft_log_truncate(struct raft_log *log, raft_index from);

/* Makes the log begin after `base`, the last entry of a snapshot. Keeps the later entries if
 * `keeps_suffix`, and otherwise drops all. */
void raft_log_install(struct raft_log *log, const struct raft_base *base, bool keeps_suffix);

/* Allows the entries <= index to be dropped from memory, and drops the oldest of them until the
 * rest fit the cache's size limit. */
void raft_log_set_evictable(struct raft_log *log, raft_index index);

/* Drops the oldest entries <= last from the cache until it has at most `bytes`. */
void raft_log_shrink_cache(struct raft_log *log, raft_index last, uint64_t bytes);

/* ---- append ops, which are writes to the log on disk (raft_op.c) ---- */

struct raft_op {
    struct raft_append_op op;
    /* Number of slots of the ring raft_ops.pointers that this write occupies, including any left
     * unused at the ring's end to keep its entries contiguous. */
    uint32_t pointers_count;
    uint32_t after_count; /* number of messages to send when this write is durable */
    raft_index last;      /* the last index of the log on disk after this write */
    /* The last index at which the logs on disk and in memory agree after this write. */
    raft_index valid_last;
};

struct raft_ops {
    struct raft_op in_flight[RAFT_OPS_IN_FLIGHT_MAX]; /* FIFO ring */
    uint32_t first;
    uint32_t count;
    uint64_t sequence; /* the sequence number of the newest log write */

    /* FIFO ring of the entries being written, contiguous for each write; owned. */
    struct buf **pointers;
    uint32_t pointers_begin;
    uint32_t pointers_used;

    /* FIFO ring of the messages that wait for a log write to become durable, in the order of the
     * writes. */
    struct raft_message *after;
    uint32_t after_first;
    uint32_t after_count;
    uint32_t after_next_count; /* number of messages that wait for a log write not yet started */

    raft_index issued_last;   /* the last index that is on disk or being written */
    raft_index truncate_from; /* first index that the next log write deletes; 0 if none */
    /* The newest term, vote and commit index handed to the log writer. */
    struct raft_hard_state hard_issued;
    raft_term durable_term; /* the term that is durable on disk */
    raft_id durable_vote;
    raft_index durable; /* the last index at which the logs on disk and in memory agree */
};

/* ---- snapshots (raft_snapshot.c) ---- */

enum raft_install_state {
    RAFT_INSTALL_NONE = 0,
    RAFT_INSTALL_WANTED, /* a snapshot waits until all earlier log writes have been started */
    RAFT_INSTALL_ISSUED,
};

/* ---- peers ---- */

enum raft_tally { RAFT_TALLY_NONE = 0, RAFT_TALLY_GRANTED, RAFT_TALLY_REFUSED };

struct raft_inflight {
    raft_index last;
    uint64_t bytes;
};

/* The state kept for another member of the group. Most fields are used only by a leader, and are
 * reset when this node is elected. */
struct raft_peer {
    raft_id id;
    enum raft_tally tally; /* the peer's vote in the current election or pre-vote */

    enum raft_progress_state state;
    raft_index match;
    raft_index next;
    /* True while a probe (a single append that tests where the logs match) awaits its reply. */
    bool is_paused;
    uint64_t probe_ns;     /* when the last probing append was sent */
    raft_index probe_last; /* the last index of the probing append */
    uint64_t probe_bytes;  /* the size of the entries in the probing append */
    /* True if the peer has confirmed that it lacks entries that compaction has deleted here. */
    bool is_snapshot_due;
    bool is_snapshot_asked; /* true if Raft has asked its caller to send the peer a snapshot */
    bool is_append_due;     /* true if an append must be sent even without entries */
    bool is_chain_broken;   /* true if the peer has reported that the log hashes differ */
    raft_index match_at_heartbeat;
    /* Time of the peer's last message; initially when this leader began to track the peer. */
    uint64_t heard_ns;
    bool has_sent_message; /* true if this leader has received a message from the peer */
    /* The index that the peer must reach to end its catch-up round (Raft thesis 4.2.1). */
    raft_index round_index;
    uint64_t round_ns;      /* when the peer's current round of catching up with the log began */
    uint64_t round_took_ns; /* duration of the peer's previous round of catching up with the log */
    raft_index commit_sent; /* the highest commit index that this leader has sent to the peer */
    /* The term in which this node last told the peer to campaign at once (TIMEOUT_NOW). */
    raft_term timeout_now_term;

    uint64_t sequence_sent;
    uint64_t sequence_acked;
    /* Id of the peer's read request that waits for the next leadership check; 0 if none. */
    uint64_t read_gathering;
    /* For each pending check, the id of the peer's read request that it covers, or 0. Indexed like
     * raft_reads.rounds. */
    uint64_t read_requests[RAFT_READ_ROUNDS_MAX];

    /* The next six fields are kept when this node's role changes. */
    /* Age of the peer's oldest unfinished log write, according to its last report. */
    uint64_t disk_age_ns;
    uint64_t disk_heard_ns;       /* when the peer last reported on its disk; 0 if never */
    uint64_t disk_unhealthy_ns;   /* when the peer last reported an unhealthy disk; 0 if never */
    uint64_t disk_stall_ns;       /* the duration of the peer's longest recent stall */
    uint64_t disk_stall_until_ns; /* the time at which that stall is forgotten */
    /* True if the core's caller has excluded the peer from automatic leadership transfers. */
    bool is_unfit;

    bool is_slow;               /* the setting of raft_set_slow() for the peer */
    bool is_drained;            /* the setting of raft_set_drained() for the peer */
    uint64_t heartbeat_sent_ns; /* when the peer was last sent a heartbeat */

    uint64_t backlog_bytes; /* size of the messages that are queued for the peer but not yet sent */
    uint64_t backlog_ns;    /* when unsent messages were last queued for the peer; 0 if never */
    /* Size of the entries sent to the peer in the current raft_output() call. */
    uint64_t output_bytes;

    /* First index of the entries being read from disk for this peer, or 0; kept when the role
     * changes. */
    raft_index log_read_first;

    struct raft_inflight inflight[RAFT_INFLIGHT_MESSAGES_MAX]; /* FIFO ring */
    uint32_t inflight_first;
    uint32_t inflight_count;
    uint64_t inflight_bytes;
};

/* ---- reads (raft_read.c) ---- */

/* A leader's check of its leadership, or a follower's request for a read index. */
struct raft_read_round {
    uint64_t batch; /* the newest batch of this node's reads that the round covers */
    uint64_t began_ns;
    raft_index commit; /* the commit index when the round began */
};

struct raft_reads {
    uint64_t wanted;        /* the newest batch of linearizable reads (batches count from 1) */
    uint64_t asked;         /* the newest batch for which a round has begun */
    uint64_t done;          /* the newest batch whose read index is known */
    raft_index index;       /* the read index of the batches up to `done` */
    uint32_t pending_count; /* the number of rounds that have not ended, which are the newest */

    /* Fields that a follower uses. */
    uint64_t context;       /* the id of the newest request */
    uint64_t round_took_ns; /* the time that the last reply took; 0 if there was none */

    /* Fields that a leader uses. */
    uint64_t sequence;         /* the id of the newest check, which appends and heartbeats carry */
    uint64_t sequence_widened; /* the id of the newest check that was sent to all peers */

    struct raft_read_round rounds[RAFT_READ_ROUNDS_MAX]; /* indexed by id modulo the size */
};

struct raft {
    /* Constant. */
    raft_id self;
    raft_group group;
    uint64_t election_timeout_ns;
    uint64_t heartbeat_interval_ns;
    uint64_t heartbeat_phase_ns;
    uint32_t append_entries_max;
    uint32_t inflight_messages_max;
    uint64_t message_bytes_max;
    uint64_t inflight_bytes_max;
    uint64_t uncommitted_bytes_max;

    struct raft_conf conf; /* the active configuration: the newest in the log, committed or not */
    /* Log index of the active configuration; 0 if the configuration came from a snapshot or from
     * the state at startup. */
    raft_index conf_index;
    struct raft_conf conf_committed; /* the newest configuration at or below the commit index */
    raft_index conf_committed_index;
    uint64_t conf_committed_ns; /* when the active configuration was committed */
    /* Log index of the last joint configuration during which this leader, being removed from the
     * voters, has tried to transfer leadership. It tries once per configuration. */
    raft_index conf_handed_over_index;
    struct prng prng;
    uint64_t now_ns;
    bool is_slow;    /* the setting of raft_set_slow() for this node */
    bool is_drained; /* the setting of raft_set_drained() for this node */
    bool is_started; /* true after the first raft_advance() */

    /* The current Raft state in memory, which may be ahead of the disk. */
    raft_term term;
    raft_id vote;
    raft_index commit;
    raft_index applied;
    struct raft_log log;
    uint64_t uncommitted_bytes; /* size of the entries in (commit, last] */
    struct raft_ops ops;

    enum raft_role role;
    raft_id leader;
    raft_id leader_last; /* the last known leader, for counting leader changes */
    /* Time of the leader's last message, or on the leader the last time that it had an active
     * quorum; valid while there is a `leader`. */
    uint64_t leader_heard_ns;
    uint64_t patience_ns;     /* the setting of raft_set_patience() */
    uint64_t paused_ns;       /* the total length of the process's pauses */
    uint64_t heard_paused_ns; /* the value of paused_ns at leader_heard_ns */
    bool has_patience_ended;  /* true from raft_end_patience() until a leader is heard */
    raft_index leader_commit;
    /* The index up to which appends of this term have shown that the log matches the leader's. */
    raft_index verified;
    uint64_t election_deadline_ns;
    /* True if the connection to the leader was lost and an early election is scheduled, which
     * completed log writes must not postpone. */
    bool is_leader_lost;
    bool has_own_vote; /* true once this node's vote or pre-vote for itself counts */
    bool is_chain_broken;
    /* The index just before the committed entry of the leader whose hash does not fit this log.
     * Valid while differs_since_ns is not 0. */
    raft_index differs_index;
    /* When this replica first found that a committed entry from the leader does not continue the
     * hash chain of the local log; 0 if there is no such entry. */
    uint64_t differs_since_ns;

    /* The number of other members in the active and the committed configuration. A removed node
     * stays a peer for a while, because it has to receive the change, too. */
    uint32_t peers_count;
    uint32_t peers_capacity; /* the length of `peers`, which grows with the configurations */
    struct raft_peer *peers;
    bool has_departing;        /* true if some peer is no longer in the active configuration */
    uint64_t heartbeat_ns;     /* on the leader, when the next heartbeat is due */
    uint64_t commit_notify_ns; /* on the leader, when to send the commit index; 0 if not due */
    uint64_t committed_ns;     /* on the leader, when it last advanced the commit index */
    /* True if the last two advances of the commit index were too far apart to wait for a third. */
    bool is_commit_isolated;
    bool is_busy; /* the setting of raft_set_busy() */

    /* Fields that a leader uses. */
    uint64_t leading_began_ns;
    uint64_t leading_last_time_us; /* time of the log's last entry when this node was elected */
    struct {
        /* The node that is to take over leadership; RAFT_ID_NONE if no leadership transfer is in
         * progress. */
        raft_id target;
        uint64_t deadline_ns;
        /* The earliest time to send `target` the next TIMEOUT_NOW, which makes it campaign. */
        uint64_t next_ns;
    } transfer;
    bool is_log_full;       /* true if the host has no space for a leader's entries */
    uint64_t disk_began_ns; /* when the oldest unfinished local log write began; 0 if none */
    /* When a slow disk last made this node transfer leadership; 0 if never. */
    uint64_t disk_acted_ns;

    struct {
        enum raft_install_state state;
        struct raft_install install;
    } install;

    struct raft_reads reads;

    /* The pending request that the caller check a log entry on disk for damage, after a hash
     * mismatch. `index` is 0 if there is none. */
    struct {
        raft_index index;
        bool is_requested;
        raft_term term;
        /* The reply that reports a hash mismatch to the leader, held back until the local entry on
         * disk is found intact. Its `to` is RAFT_ID_NONE if there is no reply to send. */
        struct raft_message reply;
    } verify;

    uint32_t messages_count;
    struct raft_message *messages; /* the messages to send next; RAFT_OUTPUT_MESSAGES_MAX slots */
    /* True if the last raft_output() left appends unsent, and must be called again at once. */
    bool is_output_short;
    struct raft_output output;

    uint64_t elections_started_count;
    uint64_t elections_won_count;
    uint64_t leader_changes_count;
    uint64_t messages_dropped_count;
    uint64_t read_rounds_count;
    uint64_t chain_mismatches_count;
    uint64_t transfers_count;
    uint64_t disk_stalls_count;
    uint64_t installs_count;

    /* The values at the previous invariant check, kept to assert that the term and the indexes do
     * not decrease, and that the vote does not change within a term. */
    struct {
        raft_term term;
        raft_id vote;
        raft_index commit;
        raft_index applied;
        raft_index last;
        enum raft_role role;
    } checked;
};

/* raft.c */
/* Returns the state kept for the member `id`, or NULL if it is not a peer. */
struct raft_peer *raft_peer_find(struct raft *raft, raft_id id);
const struct raft_peer *raft_peer_find_const(const struct raft *raft, raft_id id);
struct raft_message raft_message_make(const struct raft *raft, enum raft_message_type type,
                                      raft_id to);
void raft_send(struct raft *raft, const struct raft_message *message);
void raft_commit_to(struct raft *raft, raft_index index);
/* Returns TL_OK if this node may propose an entry of this size now, and otherwise TL_ERR_NOT_LEADER
 * or TL_ERR_FULL. */
enum tl_err raft_may_propose(const struct raft *raft, uint32_t bytes);
void raft_update_evictable(struct raft *raft);
void raft_truncate(struct raft *raft, raft_index from);

/* raft_membership.c */
void raft_membership_init(struct raft *raft, const struct raft_conf *conf);
/* Returns whether the members for which holds() is true are a quorum of the active
 * configuration. */
bool raft_has_quorum(const struct raft *raft, bool (*holds)(const void *, raft_id));
raft_index raft_quorum_index(const struct raft *raft, raft_index (*match)(const void *, raft_id));
/* Appends an entry to the log, and takes ownership of it. A configuration entry takes effect at
 * once. */
void raft_append_entry(struct raft *raft, struct buf *entry);
/* Sets a new entry's index, term, time and hash (computed from the previous entry's hash), appends
 * it to the leader's log, and returns its index. */
raft_index raft_append_own(struct raft *raft, struct buf *entry, uint64_t time_us);
/* Updates the configurations after a snapshot with `conf` has been installed. */
void raft_membership_on_install(struct raft *raft, const struct raft_conf *conf);
void raft_membership_on_truncate(struct raft *raft, raft_index from);
void raft_membership_on_commit(struct raft *raft, raft_index commit_before);
/* Advances a membership change: leaves a joint configuration, drops removed peers, and steps down
 * if this leader was removed. */
void raft_membership_step(struct raft *raft);
/* Returns false if the entry contains a configuration that does not decode. */
bool raft_is_entry_valid(const struct buf *entry);
void raft_check_membership(const struct raft *raft);

/* raft_snapshot.c */
/* Switches the state in memory to a received snapshot, once the snapshot is durable. */
void raft_install_done(struct raft *raft);
/* Asks the core's caller to send snapshots to the peers that need one. */
void raft_ask_snapshots(struct raft *raft);

/* raft_transfer.c */
bool raft_is_disk_stalled(const struct raft *raft);
void raft_transfer_advance(struct raft *raft);
/* Sends TIMEOUT_NOW to the target of a leadership transfer once it has the whole log. */
void raft_transfer_step(struct raft *raft);
uint64_t raft_transfer_deadline_ns(const struct raft *raft);

/* raft_op.c */
void raft_ops_init(struct raft *raft, const struct raft_options *options);
void raft_ops_deinit(struct raft *raft);
void raft_ops_on_truncate(struct raft *raft, raft_index from);
/* Records that the log on disk equals the log in memory, after a snapshot was installed. */
void raft_ops_on_install(struct raft *raft);
/* Sends `message` once all changes made so far are durable. */
void raft_send_after(struct raft *raft, const struct raft_message *message);
/* Returns the next write for the log on disk, or NULL if there is nothing to write or too many
 * writes are unfinished. */
const struct raft_append_op *raft_ops_issue(struct raft *raft);
bool raft_ops_can_issue(const struct raft *raft);
void raft_ops_done(struct raft *raft, uint64_t sequence);

/* raft_election.c */
bool raft_has_live_leader(const struct raft *raft);
/* Returns whether the member has sent a message within an election timeout. There is no grace
 * period after an election: a peer that has sent nothing to this leader counts as inactive.
 * `context` is a struct raft *. */
bool raft_is_heard(const void *context, raft_id id);
bool raft_has_active_quorum(const struct raft *raft);
/* Records that the leader, or on the leader a quorum, is in contact now. */
void raft_record_contact(struct raft *raft);
/* Returns how much longer than usual the silence since the last contact may last. */
uint64_t raft_grace_ns(const struct raft *raft);
void raft_reset_election_timer(struct raft *raft);
void raft_become_follower(struct raft *raft, raft_term term, raft_id leader);
/* Records that a message from this term's leader has arrived. */
void raft_hear_leader(struct raft *raft, raft_id leader);
void raft_campaign(struct raft *raft);
void raft_count_votes(struct raft *raft);
void raft_step_vote_request(struct raft *raft, const struct raft_message *message);
void raft_step_vote_reply(struct raft *raft, const struct raft_message *message);
void raft_step_timeout_now(struct raft *raft, const struct raft_message *message);

/* raft_append.c */
void raft_step_append(struct raft *raft, const struct raft_message *message);
/* Keeps the entries of an append from an older term if they continue the log. */
void raft_keep_older_append(struct raft *raft, const struct raft_message *append);
/* Commits up to an index that the leader has committed, as far as this log matches the leader's. */
void raft_learn_commit(struct raft *raft, raft_index committed);
void raft_step_heartbeat(struct raft *raft, const struct raft_message *message);

/* raft_replication.c */
void raft_start_leading(struct raft *raft);
/* Resets the leader's state for the peer. */
void raft_peer_begin(const struct raft *raft, struct raft_peer *peer);
void raft_step_append_reply(struct raft *raft, const struct raft_message *message);
void raft_step_heartbeat_reply(struct raft *raft, const struct raft_message *message);
bool raft_peer_is_caught_up(const struct raft *raft, const struct raft_peer *peer);
void raft_peer_to_probe(struct raft_peer *peer, raft_index next);
void raft_maybe_commit(struct raft *raft);
void raft_send_heartbeat(struct raft *raft, struct raft_peer *peer);
bool raft_peer_is_slow(const struct raft *raft, const struct raft_peer *peer);
/* Returns the silence after which the peer no longer counts as active. */
uint64_t raft_peer_timeout_ns(const struct raft *raft, const struct raft_peer *peer);
void raft_advance_leader(struct raft *raft);
/* Queues the appends that each peer may receive now, and requests disk reads for entries that are
 * not in memory. */
void raft_replicate(struct raft *raft);
uint64_t raft_quorum_deadline_ns(const struct raft *raft);

/* raft_read.c */
void raft_reads_init(struct raft *raft, uint64_t seed);
/* Abandons the read index requests in flight when the term, role or leader changes. */
void raft_reads_drop(struct raft *raft);
void raft_reads_advance(struct raft *raft);
void raft_reads_begin(struct raft *raft);
void raft_reads_ask(struct raft *raft);
void raft_reads_confirm(struct raft *raft);
void raft_step_read(struct raft *raft, const struct raft_message *message);
void raft_step_read_reply(struct raft *raft, const struct raft_message *message);
uint64_t raft_reads_deadline_ns(const struct raft *raft);

#endif
