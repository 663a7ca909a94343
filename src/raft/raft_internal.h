/* raft_internal.h - the state of a core, shared by the files of src/raft.
 *
 * raft.c              life cycle, dispatch, output, invariants
 * raft_conf.c         quorums
 * raft_log.c          entries in memory
 * raft_op.c           append ops in flight, and messages that wait for them
 * raft_election.c     roles, votes, timers
 * raft_append.c       the follower's side of replication
 * raft_replication.c  the leader's side, commitment, heartbeats
 * raft_read.c         read rounds
 * raft_snapshot.c     peers that need a snapshot, installing one
 * raft_transfer.c     leadership transfer, by request or because of a slow disk
 * raft_membership.c   the configuration at each position of the log, and its changes
 * Thread: pure.
 */

#ifndef TL_RAFT_INTERNAL_H
#define TL_RAFT_INTERNAL_H

#include "trilith/raft/raft.h"

/* Slots of the in-memory log that only no-ops and entries recovered at a restart may use. The
 * commit index on disk lags by up to RAFT_COMMIT_HINT_LAG entries, and all entries above it must
 * fit after a restart. */
#define RAFT_LOG_RESERVE_ENTRIES 8192u
#define RAFT_COMMIT_HINT_LAG 4096u

#define RAFT_AFTER_MESSAGES_MAX 512u /* limit of the messages that wait for a log write */
#define RAFT_OP_POINTERS_MAX 32768u  /* limit of the entries in all ops in flight */

/* The most messages that one input adds to the output, not counting those that a completed op
 * releases. */
#define RAFT_STEP_MESSAGES_MAX (2u * RAFT_PEERS_MAX)

#define RAFT_COMMIT_NOTIFY_NS 2000000ull /* delay before a commit index is sent without an append */
#define RAFT_READ_WIDEN_NS 5000000ull    /* delay before an unconfirmed read round asks all peers */
#define RAFT_READ_RETRY_NS 100000000ull  /* delay before a follower repeats its read request */
#define RAFT_READ_TRIES_MAX 16u /* number of recent read requests whose replies are accepted */
/* Age of a local log commit at which the node transfers leadership and stops campaigning. */
#define RAFT_DISK_STALLED_NS 500000000ull
/* Age of a local log commit at which the leader steps down if the transfer has failed. */
#define RAFT_DISK_SILENT_NS 1000000000ull
/* Age of a peer's log commit below which its disk counts as healthy. */
#define RAFT_DISK_HEALTHY_NS 100000000ull
/* Maximum age of a report for the peer's disk to count as healthy. */
#define RAFT_DISK_REPORT_NS 200000000ull
/* Minimum interval between two leadership transfers because of a slow disk. */
#define RAFT_DISK_ACT_NS 10000000000ull
#define RAFT_LOST_JITTER_MIN_NS 5000000ull
#define RAFT_LOST_JITTER_MAX_NS 50000000ull

/* ---- the log in memory (raft_log.c) ---- */

struct raft_log {
    struct raft_base base; /* newest entry deleted from disk */
    struct buf **ring;     /* RAFT_LOG_RING_ENTRIES slots, entry i in slot i modulo that; owned */
    raft_index first;      /* index of the oldest entry in memory; last + 1 if there is none */
    raft_index last;
    raft_index evictable; /* entries first ... evictable may be evicted */
    uint64_t evictable_bytes;
    uint64_t bytes;           /* total size of the entries in memory */
    uint64_t cache_bytes_max; /* limit of evictable_bytes; constant */
};

void raft_log_init(struct raft_log *log, const struct raft_base *base, struct buf *const *entries,
                   uint32_t entries_count, raft_index last, uint64_t cache_bytes_max);
void raft_log_deinit(struct raft_log *log);

/* Returns the entry, or NULL if it is not in memory. */
struct buf *raft_log_entry(const struct raft_log *log, raft_index index);

/* Returns whether the term and hash of `index` are known: the entry is in memory or is the base. */
bool raft_log_has(const struct raft_log *log, raft_index index);
/* These functions return an entry's term and chain hash. raft_log_has() must be true. */
raft_term raft_log_term(const struct raft_log *log, raft_index index);
struct hash128 raft_log_hash(const struct raft_log *log, raft_index index);
uint64_t raft_log_last_time_us(const struct raft_log *log);

/* Returns how many entries may be appended without using RAFT_LOG_RESERVE_ENTRIES. The slots of
 * evictable entries count as free. */
raft_index raft_log_capacity(const struct raft_log *log);

/* Appends an entry, whose index must be last + 1, and takes ownership of it. */
void raft_log_append(struct raft_log *log, struct buf *entry);

/* Drops entries >= from. */
void raft_log_truncate(struct raft_log *log, raft_index from);

/* Makes the log begin after `base`. Keeps the later entries if `keeps_suffix`, and otherwise drops
 * all. */
void raft_log_install(struct raft_log *log, const struct raft_base *base, bool keeps_suffix);

/* Marks the entries <= index as evictable, and evicts all but the newest cache_bytes_max of
 * them. */
void raft_log_set_evictable(struct raft_log *log, raft_index index);

/* ---- append ops (raft_op.c) ---- */

struct raft_op {
    struct raft_append_op op;
    uint32_t pointers_count; /* slots used in the pointer ring, including skipped slots */
    uint32_t after_count;    /* number of messages in raft_ops.after that wait for this op */
    raft_index last;         /* the last index of the log on disk after this op */
    raft_index valid_last;   /* the last index at which disk and memory agree once the op is done */
};

struct raft_ops {
    struct raft_op in_flight[RAFT_OPS_IN_FLIGHT_MAX]; /* FIFO ring */
    uint32_t first;
    uint32_t count;
    uint64_t sequence; /* the sequence of the newest op */

    struct buf **pointers; /* FIFO ring of entry references, contiguous per op; owned */
    uint32_t pointers_begin;
    uint32_t pointers_used;

    /* FIFO ring of messages that wait for the ops in flight, in order, and then for the next op. */
    struct raft_message *after;
    uint32_t after_first;
    uint32_t after_count;
    uint32_t after_next_count; /* number of messages in `after` that wait for the next op */

    raft_index issued_last;             /* last index that an op holds or the disk has */
    raft_index truncate_from;           /* the truncation for the next op; 0 if none */
    struct raft_hard_state hard_issued; /* the newest hard state that an op has carried */
    raft_term durable_term;             /* the term that is durable on disk */
    raft_id durable_vote;
    raft_index durable; /* the last index at which disk and memory agree */
};

/* ---- snapshots (raft_snapshot.c) ---- */

enum raft_install_state {
    RAFT_INSTALL_NONE = 0,
    RAFT_INSTALL_WANTED, /* waiting until all earlier changes have been issued as ops */
    RAFT_INSTALL_ISSUED,
};

/* ---- peers ---- */

enum raft_tally { RAFT_TALLY_NONE = 0, RAFT_TALLY_GRANTED, RAFT_TALLY_REFUSED };

struct raft_inflight {
    raft_index last;
    uint64_t bytes;
};

/* Another member. All but `id` and `tally` are leader state, reset when the node is elected. */
struct raft_peer {
    raft_id id;
    enum raft_tally tally; /* the peer's vote in the current election or pre-vote */

    enum raft_progress_state state;
    raft_index match;
    raft_index next;
    bool is_paused;        /* in PROBE, true while the probe is in flight */
    uint64_t probe_ns;     /* in PROBE, when the probe was sent */
    raft_index probe_last; /* in PROBE, the probe's last index */
    uint64_t probe_bytes;  /* in PROBE, the size of the probe's entries */
    /* In NEEDS_SNAPSHOT, true if the peer has reported that it lacks the base entry. */
    bool is_snapshot_due;
    bool is_snapshot_asked; /* in NEEDS_SNAPSHOT, true if the host was asked for a snapshot */
    bool is_append_due;     /* true if an append must be sent even without entries */
    bool is_chain_broken;   /* true if the peer has replied with CHAIN_MISMATCH */
    raft_index match_at_heartbeat;
    /* Time of the peer's last message; initially when this leader began to track the peer. */
    uint64_t heard_ns;
    bool has_sent_message;      /* true if this leader has received a message from the peer */
    raft_index round_index;     /* the index that ends the current catch-up round (thesis 4.2.1) */
    uint64_t round_ns;          /* when the current catch-up round began */
    uint64_t round_took_ns;     /* duration of the previous catch-up round */
    raft_index commit_sent;     /* the highest commit index that this leader has sent to the peer */
    raft_term timeout_now_term; /* the term of the last TIMEOUT_NOW sent to the peer */

    uint64_t sequence_sent;
    uint64_t sequence_acked;
    uint64_t read_gathering; /* token of the peer's read that waits for the next round; 0 if none */
    uint64_t read_asking;    /* token of the peer's read in the round in flight; 0 if none */

    /* The next four fields are kept when this node's role changes. */
    /* Age of the peer's oldest unfinished log commit, as reported at disk_heard_ns. */
    uint64_t disk_age_ns;
    uint64_t disk_heard_ns;     /* when the peer last reported on its disk; 0 if never */
    uint64_t disk_unhealthy_ns; /* when the peer last reported an unhealthy disk; 0 if never */
    bool is_unfit;              /* true if the host considers the peer unfit to lead */

    uint64_t backlog_bytes; /* size of the messages to the peer that wait at the host */
    uint64_t backlog_ns;    /* when there was last a backlog; 0 if never */
    uint64_t output_bytes;  /* size of the entries sent to the peer in this output */

    /* First index of the pending raft_log_read, or 0; kept when the role changes. */
    raft_index log_read_first;

    struct raft_inflight inflight[RAFT_INFLIGHT_MESSAGES_MAX]; /* FIFO ring */
    uint32_t inflight_first;
    uint32_t inflight_count;
    uint64_t inflight_bytes;
};

/* ---- reads (raft_read.c) ---- */

struct raft_reads {
    uint64_t wanted; /* the newest round that raft_read() has returned */
    uint64_t asked;  /* the newest round that the request in flight covers; valid if is_asking */
    uint64_t done;   /* newest round that is ready */
    raft_index index;
    bool is_asking;

    /* Fields that a follower uses. */
    uint64_t asked_ns;
    bool is_retry_due;
    uint64_t context;       /* token of the last read request; never used twice (etcd #20418) */
    uint64_t context_first; /* the oldest token whose reply is still accepted */
    /* `asked` of each recent request, indexed by its token modulo the array size. */
    uint64_t tries[RAFT_READ_TRIES_MAX];

    /* Fields that a leader uses. */
    bool is_round; /* true while a quorum round is in flight, for this node's or peers' reads */
    bool is_widened;
    uint64_t round_sequence; /* the sequence that a quorum must echo to confirm the round */
    uint64_t round_ns;
    raft_index round_index;
    uint64_t sequence; /* a counter sent with every append and heartbeat, which the replies echo */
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
    /* Index of conf's entry; 0 if it precedes the entries that the core was given. */
    raft_index conf_index;
    struct raft_conf conf_committed; /* the newest configuration at or below the commit index */
    raft_index conf_committed_index;
    uint64_t conf_committed_ns; /* when `conf` was committed */
    /* Index of the joint configuration in which this leader has tried a leadership transfer. */
    raft_index conf_handed_over_index;
    struct prng prng;
    uint64_t now_ns;
    bool is_started; /* true after the first raft_advance() */

    /* The current state in memory. `ops` tracks which part of it is durable. */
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
    /* Time of the leader's last message; valid while `leader` is another node. */
    uint64_t leader_heard_ns;
    raft_index leader_commit;
    /* The index up to which appends of this term have shown that the log matches the leader's. */
    raft_index verified;
    uint64_t election_deadline_ns;
    /* True if raft_peer_lost() set the election deadline, which local writes then do not
     * postpone. */
    bool is_leader_lost;
    bool has_own_vote; /* true once this node's vote or pre-vote for itself counts */
    bool is_chain_broken;
    /* The index after which a leader has committed an entry that does not fit this log's hash
     * chain. */
    raft_index differs_index;
    uint64_t differs_since_ns; /* when the mismatch at differs_index was first seen; 0 if none */

    /* The other members of `conf` and `conf_committed`. A removed node has to receive the change,
     * too. */
    uint32_t peers_count;
    struct raft_peer peers[RAFT_PEERS_MAX];
    bool has_departing;        /* true if some peer is not a member of `conf` */
    uint64_t heartbeat_ns;     /* on the leader, when the next heartbeat is due */
    uint64_t commit_notify_ns; /* on the leader, when to send the commit index; 0 if not due */

    /* Fields that a leader uses. */
    uint64_t leading_began_ns;
    uint64_t leading_last_time_us; /* time of the log's last entry when this node was elected */
    struct {
        raft_id target; /* RAFT_ID_NONE if no transfer is in progress */
        uint64_t deadline_ns;
        uint64_t next_ns; /* the earliest time for the next TIMEOUT_NOW */
    } transfer;
    uint64_t disk_began_ns; /* when the oldest unfinished local log commit began; 0 if none */
    /* When a slow disk last made this node transfer leadership; 0 if never. */
    uint64_t disk_acted_ns;

    struct {
        enum raft_install_state state;
        struct raft_install install;
    } install;

    struct raft_reads reads;

    /* The pending check of a local entry on disk (output.verify_index). `index` is 0 if there is
     * none. */
    struct {
        raft_index index;
        bool is_requested;
        raft_term term;
        /* The reply to send after the check; its `to` is RAFT_ID_NONE if no peer waits. */
        struct raft_message reply;
    } verify;

    uint32_t messages_count;
    struct raft_message *messages; /* the next output's messages; RAFT_OUTPUT_MESSAGES_MAX slots */
    bool is_output_short;          /* true if the last output could not hold all appends */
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

    /* The values at the last raft_check(), for the invariants T1, C1, C2 and L1 of raft.c. */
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
struct raft_peer *raft_peer_find(struct raft *raft, raft_id id); /* NULL if `id` is not a peer */
const struct raft_peer *raft_peer_find_const(const struct raft *raft, raft_id id);
struct raft_message raft_message_make(const struct raft *raft, enum raft_message_type type,
                                      raft_id to);
void raft_send(struct raft *raft, const struct raft_message *message);
void raft_commit_to(struct raft *raft, raft_index index);
/* Returns TL_OK if this node may propose an entry of this size now, or the error of
 * raft_propose(). */
enum tl_err raft_may_propose(const struct raft *raft, uint32_t bytes);
void raft_update_evictable(struct raft *raft);
void raft_truncate(struct raft *raft, raft_index from);

/* raft_conf.c */
/* Returns whether `id` is a voter, not counting the old half of a joint configuration. */
bool raft_conf_is_incoming(const struct raft_conf *conf, raft_id id);

/* raft_membership.c */
void raft_membership_init(struct raft *raft, const struct raft_conf *conf);
/* Returns whether the members for which holds() is true are a quorum of the active
 * configuration. */
bool raft_has_quorum(const struct raft *raft, bool (*holds)(const void *, raft_id));
raft_index raft_quorum_index(const struct raft *raft, raft_index (*match)(const void *, raft_id));
/* Appends an entry to the log, and takes ownership of it. A configuration entry takes effect at
 * once. */
void raft_append_entry(struct raft *raft, struct buf *entry);
/* Seals and appends an entry as the leader, and returns its index. */
raft_index raft_append_own(struct raft *raft, struct buf *entry, uint64_t time_us);
/* Updates the configurations after a snapshot with `conf` has been installed. */
void raft_membership_on_install(struct raft *raft, const struct raft_conf *conf);
void raft_membership_on_truncate(struct raft *raft, raft_index from);
void raft_membership_on_commit(struct raft *raft, raft_index commit_before);
/* Runs at the end of a turn: leaves a joint configuration, drops removed peers, and steps down if
 * this leader was removed. */
void raft_membership_step(struct raft *raft);
/* Returns false if the entry contains a configuration that does not decode. */
bool raft_is_entry_valid(const struct buf *entry);
void raft_check_membership(const struct raft *raft);

/* raft_snapshot.c */
void raft_install_done(struct raft *raft);  /* called when the install's op is durable */
void raft_ask_snapshots(struct raft *raft); /* adds the snapshot requests to the output */

/* raft_transfer.c */
bool raft_is_disk_stalled(const struct raft *raft);
void raft_transfer_advance(struct raft *raft);
void raft_transfer_step(struct raft *raft); /* called at the end of a turn */
uint64_t raft_transfer_deadline_ns(const struct raft *raft);

/* raft_op.c */
void raft_ops_init(struct raft *raft, const struct raft_options *options);
void raft_ops_deinit(struct raft *raft);
void raft_ops_on_truncate(struct raft *raft, raft_index from);
/* Records that the log on disk equals the log in memory, after a snapshot was installed. */
void raft_ops_on_install(struct raft *raft);
/* Sends `message` once all changes made so far are durable. */
void raft_send_after(struct raft *raft, const struct raft_message *message);
/* Returns the next op, or NULL if there is nothing to write or too much is in flight. */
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
void raft_reset_election_timer(struct raft *raft);
void raft_become_follower(struct raft *raft, raft_term term, raft_id leader);
/* Records that a message from this term's leader has arrived. */
void raft_hear_leader(struct raft *raft, raft_id leader);
bool raft_can_campaign(const struct raft *raft);
void raft_campaign(struct raft *raft);
void raft_count_votes(struct raft *raft);
void raft_step_vote_request(struct raft *raft, const struct raft_message *message);
void raft_step_vote_reply(struct raft *raft, const struct raft_message *message);
void raft_step_timeout_now(struct raft *raft, const struct raft_message *message);

/* raft_append.c */
void raft_step_append(struct raft *raft, const struct raft_message *message);
/* Keeps the entries of an append from an older term if they continue the log. */
void raft_keep_older_append(struct raft *raft, const struct raft_message *append);
/* Returns the index up to which this log equals the leader's. An entry of the current term is the
 * leader's, and so are all before it (thesis 3.5); otherwise only appends that this process has
 * received count. The leader's match index is not enough: it may come from before a restart, and
 * the disk may have been restored from an old copy. If a snapshot is about to replace the whole
 * log, only the committed entries count. */
raft_index raft_common_index(const struct raft *raft);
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
void raft_advance_leader(struct raft *raft);
/* Adds this turn's appends and log reads to the output. */
void raft_replicate(struct raft *raft);
uint64_t raft_quorum_deadline_ns(const struct raft *raft);

/* raft_read.c */
void raft_reads_init(struct raft *raft, uint64_t seed);
void raft_reads_drop(struct raft *raft); /* called when the term, role or leader changes */
void raft_reads_advance(struct raft *raft);
void raft_reads_begin(struct raft *raft);
void raft_reads_ask(struct raft *raft);
void raft_reads_confirm(struct raft *raft);
void raft_step_read(struct raft *raft, const struct raft_message *message);
void raft_step_read_reply(struct raft *raft, const struct raft_message *message);
uint64_t raft_reads_deadline_ns(const struct raft *raft);

#endif
