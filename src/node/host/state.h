/* state.h - the state of a node and of its groups.
 *
 * Code in every folder of src/node may read all of this state, and changes the embedded structs
 * that belong to its folder (docs/architecture.md).
 *
 * Thread:     the loop thread.
 *
 * Invariants, checked by node_check():
 *   1. the counts in `requests` include every write, read and fetch in a list of this
 *      node, and no others; a fetch and its own read count as one.
 *   2. per replica, checked by node_group_check(): log.base_index <= flush.durable_index <=
 *      state.group.index <= core.applicable <= core.commit.
 *   3. a node that has failed sends nothing, starts no job and ends no request until it is closed.
 *   4. the groups are in the order that `groups` describes, and only groups with a replica on this
 *      node have proposed writes or waiting reads.
 *   5. every count of requests and peers is within its limit.
 */

#ifndef TL_NODE_STATE_H
#define TL_NODE_STATE_H

#include "../rules/interval_tree.h"
#include "../rules/lease_clock.h"
#include "../rules/log_time.h"
#include "../rules/send_rate.h"
#include "trilith/wire/conf_entry.h"
#include "trilith/node/admin.h"
#include "trilith/node/status.h"
#include "trilith/base/prng.h"
#include "trilith/store/snapshot.h"

#define NODE_DIGEST_RINGS (RAFT_MEMBERS_MAX + 1u) /* one for this node, one for each other member */
#define NODE_NEVER UINT64_MAX
/* The number of a peer's successive processes whose promises (struct node_promises) are recorded
 * separately. */
#define NODE_INCARNATIONS_MAX 4u
#define NODE_SLOTS_MAX (NODE_REQUESTS_MAX + NODE_ADMIN_REQUESTS_MAX + NODE_RENEWALS_MAX)

#define SNAPSHOT_WINDOW_CHUNKS 8u /* limit of chunks sent but not yet stored by the receiver */
#define SNAPSHOT_QUEUE_CHUNKS (2u * SNAPSHOT_WINDOW_CHUNKS)
#define SNAPSHOT_SENDING_MAX 2u
#define SNAPSHOT_RECEIVING_MAX 2u

/* The number and size of waiting requests. */
struct node_load {
    uint32_t count;
    size_t bytes; /* total size of the waiting writes' entries */
};

struct write_list {
    struct node_write *first;
    struct node_write *last;
};

/* The stage of the one entry of the outbox that is being sent (outbox/outbox.c). */
enum outbox_stage {
    OUTBOX_IDLE = 0,
    OUTBOX_ASKING,   /* the entry's idempotency record is being read */
    OUTBOX_DOUBTFUL, /* the outcome of an earlier attempt can no longer be determined */
    OUTBOX_MARKING,  /* the outbox is recording on disk that the entry will be sent */
    OUTBOX_SENT,     /* the entry's write is in progress */
    OUTBOX_DECIDED,  /* the result is known, but this node has not applied it yet */
};

struct read_list {
    struct node_read *first;
    struct node_read *last;
};

/* Writes that were accepted without a quorum. */
struct node_outbox {
    struct outbox entries;
    struct outbox_entry *unwritten; /* the first entry not yet given to the log writer, or NULL */
    uint64_t durable;               /* the number up to which entries are on the disk */
    uint64_t time_us;               /* the last time returned to a client for a tentative write */
    struct write_list writes;       /* clients' writes that wait until their entries are durable */
    bool is_writing;
    struct outbox_op op;     /* the change that is being written */
    struct outbox_op change; /* the next change to write, apart from new entries */
    bool has_change;
    uint64_t check_ns; /* the time of the next search for an entry to send */
    /* For each group, the earliest time to send an entry. */
    uint64_t retry_ns[NODE_GROUPS_MAX];
    /* For each group, the log index at which the results of all removed entries are applied. */
    raft_index executed[NODE_GROUPS_MAX];
    /* The remaining fields describe the entry that is being sent. */
    enum outbox_stage stage;
    uint64_t number;
    raft_group group;
    bool is_first_attempt;
    uint8_t record_key[HASH_BYTES];
    struct node_fetch fetch;
    struct node_write write;
    enum kv_status status; /* the write's result; valid in OUTBOX_DECIDED */
    uint64_t revision;
    raft_index index;
};

/* A batch for the log writer, with the sequence numbers that are reported to the Raft cores when
 * the batch is durable. */
struct node_batch {
    struct node_log_batch log;           /* the part that is passed to the log writer */
    uint64_t sequences[NODE_GROUPS_MAX]; /* the cores' operation numbers, in the order of log.ops */
    bool is_genesis;
    uint32_t entries_count;
    struct node_batch *next; /* the next newer batch in flight, or the next in the free list */
};

/* A job that reads the log. All jobs stay in node.jobs for reuse until the node is closed. */
struct node_job {
    struct node_log_read read; /* the part that is passed to io.log_read() */
    bool is_in_flight;         /* true from io.log_read() until node_on_log_read_done() */
    bool is_free;
    bool is_stale; /* true if a snapshot was installed after the read had begun */
    struct node_job *next_all;
    struct node_job *next_free;
};

/* A forwarded write at the leader. */
struct node_inbound {
    struct node_write write;
    struct node *node; /* the node that owns this struct */
    raft_id peer;
    uint64_t peer_request_id;
    struct node_inbound *next_all;
    struct node_inbound *next_free;
};

#define NODE_FETCH_STATES_COUNT 7u

struct fetch_list {
    struct node_fetch *first;
    struct node_fetch *last;
};

/* The state of all watches for one group (fetch/watch.c). A watch has one "part" for each of its
 * groups. The parts outlive the group's replica on this node. */
struct group_watches {
    uint32_t parts_count;
    bool is_local; /* true if the parts follow the local replica, false if the leader's reports */
    uint64_t current_ns; /* when the replica or a report was last known to be current */
    struct interval *idle;
    uint64_t dispatched; /* the revision up to which events were matched with the idle parts */
    bool is_waking; /* true if matching events with the idle parts continues in the next turn */
    struct watch_part *waiting_first;
    struct watch_part *waiting_last;
    uint32_t waiting_count;
    uint32_t recheck_count; /* the number of parts to wake at the head of the waiting list */
    uint64_t reported;      /* the highest revision that a leader has reported */
};

struct watch_list {
    struct node_watch *first;
    struct node_watch *last;
};

struct node_watches {
    struct watch_list ready;
    struct watch_list others;
    struct node_watch *serving; /* the watch that was served last; NULL if it has been closed */
    struct group_watches groups[NODE_GROUPS_MAX];
    uint32_t fetches_count;
    int64_t work_left; /* the budget of work that remains in this turn */
    bool has_more;     /* true if work remains, so the next turn is due at once */
    uint64_t check_ns; /* the time of the next check of each group's source of events */
    struct prng prng;
    struct buf *events; /* the reusable buffer that node_take_events() returns */
};

/* Reads of any group, with or without a replica on this node (fetch/). */
struct node_fetches {
    struct fetch_list lists[NODE_FETCH_STATES_COUNT]; /* one list for each state of a fetch */
    struct node_fetch *slots[NODE_SLOTS_MAX]; /* fetches sent to a peer, indexed by request_id */
    uint64_t check_ns; /* the earliest deadline, retry time or peer timeout of any fetch */
    struct buf *rows;  /* buffer for the results of local fetches; NULL until first used */
    struct {
        raft_id peer;
        uint32_t count; /* the peer's fetches that this node is executing; 0 if the slot is free */
    } inbound[RAFT_MEMBERS_MAX];
};

/* What one process of a peer has promised to keep on its disk, as seen by this process. For each
 * group, that is its replica id, its highest term, and the last entry that it acknowledged in that
 * term. */
struct node_promises {
    uint64_t incarnation; /* the id of the peer's process */
    raft_id replica[NODE_GROUPS_MAX];
    raft_term term[NODE_GROUPS_MAX];
    raft_index index[NODE_GROUPS_MAX];
};

/* The free space of a node. A byte count is UINT64_MAX if unknown. */
struct node_space {
    uint64_t free_bytes;     /* free space of the data directory's file system */
    uint64_t map_free_bytes; /* space left until a table or the log reaches its size limit */
    /* The set of groups that can still accept data on a nearly full disk, by reusing free pages of
     * their tables. */
    uint64_t reusing;
};

enum snapshot_job_kind {
    SNAPSHOT_JOB_CUT,   /* takes a snapshot: reader -> snapshot */
    SNAPSHOT_JOB_SPOOL, /* copies `snapshot` to a temporary file; uses the fields of the CUT job */
    SNAPSHOT_JOB_READ,  /* reads a chunk into a sealed frame: snapshot, number -> chunk */
    SNAPSHOT_JOB_RELEASE, /* frees `snapshot` */
    SNAPSHOT_JOB_STAGE,   /* begins to build a table from the first chunk: dir, chunk -> stage */
    SNAPSHOT_JOB_WRITE,   /* adds `chunk` to `stage` */
    SNAPSHOT_JOB_FINISH,  /* completes and opens a received table: stage -> table */
    SNAPSHOT_JOB_ABORT,   /* deletes `stage` or `table` */
    SNAPSHOT_JOB_OPEN,    /* creates and opens an empty table: dir -> table */
    SNAPSHOT_JOB_COPY,    /* copies a table and opens the copy: reader -> table, info */
    SNAPSHOT_JOB_CHECK,   /* checks a slice of a table; frees `reader` and `check` after the last */
};

/* A job for the snapshot thread. While is_in_flight is true, that thread owns the contents;
 * otherwise the owner of the job does. */
struct node_snapshot_job {
    enum snapshot_job_kind kind;
    bool is_in_flight;
    _Atomic bool is_canceled; /* set by the owner while the job is in flight, to end a cut early */
    raft_group group;
    const struct node_io *io; /* the clock that limits the duration of a cut */
    uint64_t began_ns;
    struct table_reader *reader; /* the read transaction of a CUT, COPY or CHECK job */
    struct table *table;
    struct snapshot *snapshot;
    struct snapshot_stage *stage;
    struct table_check *check;  /* the progress of a CHECK job */
    uint64_t slice_bytes;       /* the amount that one CHECK job reads */
    struct snapshot_info *info; /* borrowed; where a COPY job stores the copy's description */
    bool is_for_client;         /* true for a backup: CUT omits the history, READ omits the frame */
    bool lacks_space;           /* true if a CUT job stopped for lack of free space */
    uint32_t number;
    uint32_t chunk_limit; /* the limit of a chunk's size, for a CUT job */
    bool is_spooled;      /* true if a CUT or SPOOL job puts the snapshot in a temporary file */
    struct buf *chunk;
    uint64_t free_bytes_min;          /* the free space below which a CUT job stops */
    uint64_t cut_ns_max;              /* the time limit of a CUT job */
    const char *stop_reason;          /* the reason why a CUT job stopped early, or NULL */
    const struct data_dir *data_dir;  /* the node's data directory, for CUT, STAGE and OPEN jobs */
    struct data_dir_table table_name; /* the table that a STAGE or OPEN job creates */
    size_t map_bytes;
    size_t map_headroom_bytes;
    /* The data directory for a CUT job; otherwise the table's directory, which a STAGE job fills
     * in. */
    char dir[512];
};

enum sending_state {
    SENDING_IDLE = 0,
    SENDING_CUTTING,
    SENDING_OFFERING,
    SENDING_CHUNKS,
    SENDING_RELEASING, /* the transfer has ended; its snapshot is being released */
};

/* The failed attempts to send a group's snapshots to one peer. */
struct snapshot_attempts {
    uint32_t failures_count; /* number of consecutive failures */
    uint64_t retry_ns;       /* the earliest time of the next attempt */
};

/* The part of the log that is kept until a peer has caught up after its snapshot. */
struct snapshot_trail {
    raft_id peer; /* the peer that is catching up, or RAFT_ID_NONE */
    raft_index from;
    uint64_t until_ns;
};

struct node_sending {
    enum sending_state state;
    raft_group group;
    raft_id peer;
    bool is_repair; /* true if the peer requested the snapshot for a repair (repair.c) */
    struct node_snapshot_job job;
    struct snapshot *snapshot; /* NULL while the job owns the snapshot */
    struct snapshot_info info; /* the snapshot's description; valid from SENDING_OFFERING on */
    raft_index keep_from;
    uint32_t acked; /* chunks the receiver has stored */
    uint32_t sent;
    uint32_t offers_count;
    uint32_t flushes_count;    /* flushes of the table since the transfer began */
    uint64_t table_file_bytes; /* the size of the table's file when the transfer began */
    uint64_t began_ns;
    uint64_t cut_ns; /* the time that taking the snapshot took */
    uint64_t progress_ns;
    uint64_t heard_ns;
    uint64_t reached_ns; /* when the peer was last connected */
    uint64_t offer_ns;   /* the earliest time of the next offer */
};

enum receiving_state {
    RECEIVING_FREE = 0,
    RECEIVING_COPYING, /* this node's own table is being copied (defrag.c) */
    RECEIVING_STAGING,
    RECEIVING_FINISHING,
    RECEIVING_READY,
    RECEIVING_INSTALLING,
    RECEIVING_DROPPING, /* canceled; the stage or the table is being deleted */
};

struct node_receiving {
    enum receiving_state state;
    raft_group group;
    raft_id peer;
    struct node_snapshot_job job;
    /* the table being built, in RECEIVING_STAGING; NULL while the job owns it */
    struct snapshot_stage *stage;
    struct table *table; /* the complete table; valid from RECEIVING_READY on */
    struct snapshot_info info;
    uint64_t table_number;
    struct buf *chunks[SNAPSHOT_QUEUE_CHUNKS]; /* ring of received chunks that wait for a job */
    uint32_t chunks_first;
    uint32_t chunks_count;
    uint32_t arrived; /* number of the next chunk to be received */
    uint32_t stored;
    uint64_t began_ns;
    uint64_t heard_ns;
    struct snapshot_info copied; /* the result of the job in RECEIVING_COPYING */
    struct log_install install;  /* the operation for the log writer in RECEIVING_INSTALLING */
};

enum backup_state {
    BACKUP_FREE = 0,
    BACKUP_READING,
    BACKUP_FLUSHING,
    BACKUP_CUTTING,
    BACKUP_READY,
    BACKUP_RELEASING,
};

/* A snapshot that a client reads (snapshot/backup.c). */
struct node_backup {
    enum backup_state state;
    uint64_t id;
    enum tl_err error; /* the error that ended the backup */
    raft_group group;
    struct node_read read;
    struct node_snapshot_job job;
    struct snapshot *snapshot;
    uint32_t chunks_count;
    uint64_t table_file_bytes; /* the size of the table's file when the snapshot was begun */
    uint64_t used_ns;
    struct node_chunk_read *waiter;
};

enum scrub_stage { SCRUB_IDLE = 0, SCRUB_TABLE, SCRUB_LOG };

/* The background check of all tables and logs (snapshot/scrub.c). */
struct node_scrub {
    uint64_t pending; /* the set of groups that this pass has still to check; 0 between passes */
    enum scrub_stage stage;
    /* the job for the current group; holds the reader between slices */
    struct node_snapshot_job job;
    uint64_t table_number; /* The number and file size of the table when its check began. */
    uint64_t table_file_bytes;
    bool is_requested; /* true if another pass is to begin as soon as possible */
    bool is_urgent;    /* true if there are no pauses between the slices */
    uint64_t next_ns;  /* the time at which the current pass continues */
    uint64_t due_ns;   /* the time at which the next pass begins */
    uint64_t began_ns;
    uint64_t ended_ns;
};

enum replica_job_state {
    REPLICA_JOB_NONE = 0,
    REPLICA_JOB_OPENING,    /* the snapshot thread creates and opens a new replica's table */
    REPLICA_JOB_CREATING,   /* the log writer records the id of the new replica */
    REPLICA_JOB_DESTROYING, /* the log writer empties an old replica's log and records its id */
    REPLICA_JOB_DELETING,   /* the snapshot thread deletes the old replica's table */
};

/* The creation or destruction of a tablet's replica. A node runs one such job at a time. */
struct node_replica_job {
    enum replica_job_state state;
    struct node_group *group;
    uint64_t joined;
    /* the table's job; also holds the table while the log is written */
    struct node_snapshot_job job;
    uint64_t check_ns; /* time of the next check for replicas to create or destroy */
};

/* This node's knowledge of a member of the cluster, which may be this node itself. */
struct node_peer {
    struct member member;
    raft_id id;
    enum member_role role;
    bool is_up[PEER_CLASSES_COUNT];
    uint32_t features[PEER_CLASSES_COUNT]; /* bits of enum hello_feature; 0 while not connected */
    bool has_clock;
    uint64_t clock_us;      /* the peer's wall clock in its last message */
    uint64_t clock_read_ns; /* this node's monotonic time when clock_us arrived */
    /* age of the peer's oldest unfinished log commit, as last reported */
    uint32_t log_commit_age_ms;
    struct node_space space;  /* the peer's free space, as last reported; unused for this node */
    uint64_t heard_ns;        /* when the peer's last frame arrived, or when it became a member */
    uint64_t up_since_ns;     /* when the raft connection came up; 0 while it is down */
    bool is_refusing;         /* true if the peer refuses connections, so its process has ended */
    bool is_gone;             /* true if the peer was last logged as down */
    uint64_t placement_epoch; /* the epoch of the peer's applied placement, as last reported */
    /* The revision of group 0 that the peer has applied, as last reported; unused for this node. */
    uint64_t group_0_revision;
    /* The tentative writes that the peer has still to send, as last reported; unused for this
     * node. */
    uint64_t tentative_count;
    uint64_t reached; /* the set of tablets whose leader the peer reaches, as last reported */
    uint64_t damaged; /* the set of groups whose table is damaged on the peer, as last reported */
    uint64_t digests_ns; /* when digests were last sent to the peer */
    /* The request rates of the peer's clients, as last reported; unused for this node. */
    struct request_rate rates[TABLETS_COUNT];
    struct snapshot_attempts snapshots[NODE_GROUPS_MAX];
    struct node_promises promises[NODE_INCARNATIONS_MAX]; /* for each process, the newest last */
    uint32_t promises_count;
    uint32_t records_max; /* the peer's --idempotency-records, or 0 if not reported */
    /* The peer's process whose disk was found to contain all that the peer had acknowledged, or
     * 0. */
    uint64_t verified_incarnation;
    /* the peer's process whose disk was found to be an old copy, or 0 */
    uint64_t refused_incarnation;
};

/* Digests of one member's state at the last DIGEST_POINTS_MAX indexes for which digests are
 * computed. Each index has a fixed slot. */
struct node_digest_ring {
    raft_id id; /* the member, or RAFT_ID_NONE if the ring is unused */
    struct digest_point points[DIGEST_POINTS_MAX];
    raft_index sent;       /* the index up to which this node's digests were sent to the peer */
    raft_index differs_at; /* the first index at which the peer's digest differs, or 0 */
};

/* Digests of the group's state at this and the other members (peers/digests.c). */
struct group_digests {
    struct node_digest_ring rings[NODE_DIGEST_RINGS]; /* this node's own digests are at index 0 */
    raft_index index;       /* the log index of this node's newest digest */
    raft_index diverged_at; /* the index since which this replica differs from a quorum, or 0 */
};

/* The latest report from the leader of a tablet, in a sharded cluster (peers/reports.c). */
struct received_report {
    struct report_group content;
    raft_id from; /* the sender, or RAFT_ID_NONE if no report has arrived */
    uint64_t received_ns;
};

/* This node's replica of a group, and its earlier replicas of the group (replica/lifecycle.c). */
struct group_replica {
    struct replica_past past; /* the record of destroyed replicas */
    raft_id id;               /* the replica's id in the Raft cores */
    uint64_t joined;
    /* true if the replica will be destroyed; it drops messages and serves no requests */
    bool is_muted;
};

/* The table and views that hold the rows of this node's replica (replica/lifecycle.c). */
struct group_storage {
    uint64_t table_number; /* the last <number> used for a table kv.<group>.<number> */
    char table_dir[512];
    struct table *table;
    struct views *views;
    struct kv_table *kv;
};

/* Values from the last output of the group's Raft core (host/core.c). */
struct group_core {
    const struct raft_output *output; /* the output that is being executed, or NULL */
    raft_index commit;
    raft_index applicable;
    uint64_t reads_ready_round;
    raft_index read_index;
    uint64_t deadline_ns;
};

/* The group's leader, as far as this node knows. If this node has no replica of the group, the
 * leader is the sender of the last report. */
struct group_leader {
    raft_id id; /* the leader's store, or RAFT_ID_NONE if unknown */
    uint64_t since_ns;
    bool has_sent; /* true if the leader has sent an append or heartbeat since the last turn */
    /* The latest time for which this replica has applied everything then committed; 0 if none. */
    uint64_t caught_up_ns;
    /* The leader's commit index and term at target_ns, a time after caught_up_ns. The replica is
     * still applying entries up to that index. */
    uint64_t target_ns; /* 0 if there is no such target */
    raft_index target_index;
    raft_term target_term;
};

/* The progress of applying committed entries (replica/apply.c). */
struct group_apply {
    struct buf *conf; /* payload of the configuration at the applied index; NULL before entry 1 */
    uint64_t turn_bytes; /* the cost of the entries applied in this turn (kv_state.h) */
    bool has_more;       /* true if more entries can be applied, but this turn's limit is reached */
    bool is_stalled;     /* true if apply waits because no further memtable can be frozen */
    raft_index replay_target;      /* the commit index known at startup */
    struct node_job *replay;       /* the log read whose entries are being applied */
    struct node_job *replay_ahead; /* the next log read, in progress or completed */
};

/* The state of freezing and flushing the replica's memtables (replica/flush.c). */
struct group_flush {
    raft_index durable_index; /* the index up to which entries are durable in the table */
    /* the share of the size and age limits at which the memtable is frozen */
    uint32_t memtable_permille;
    uint64_t memtable_revision; /* the group's revision before the active memtable */
    uint64_t memtable_began_ns; /* when the active memtable got its first entry; 0 if it is empty */
    /* The node-wide sequence numbers of the frozen memtables, oldest first. The memtable with the
     * node's lowest number is flushed next. */
    uint64_t frozen_order[VIEW_FROZEN_MAX];
    raft_index drain_index; /* the index up to which a stopping node flushes before it exits */
    /* the index up to which entries are flushed as soon as they are applied */
    raft_index wanted_index;
};

/* The state of a damaged table (host/host.c, snapshot/repair.c). */
struct group_repair {
    bool is_damaged;
    raft_id source;        /* the store that is asked for a snapshot */
    uint64_t confirmed_ns; /* when the source was chosen, or has last confirmed a request */
    uint64_t ask_ns;       /* the time of the next request */
};

/* The state of sending and installing this group's snapshots (snapshot/). */
struct group_snapshot {
    /* The snapshot being installed, or NULL. During an installation nothing is applied, frozen or
     * flushed. */
    struct node_receiving *installing;
    bool is_wanted;    /* true if a peer needs a snapshot from this leader */
    uint64_t check_ns; /* the time of the next search for a peer that needs a snapshot */
    struct snapshot_trail trail;
    struct repair_request repair; /* the last accepted request of a peer with a damaged table */
    uint64_t repair_until_ns;     /* the time at which `repair` expires */
};

/* When a leader may next try to transfer its leadership (leadership/leader.c). */
struct group_transfer {
    uint64_t retry_ns;       /* the next attempt of a node that must not stay leader */
    uint64_t space_retry_ns; /* the next attempt of a leader that lacks free space */
};

/* The replica's log (host/core.c). */
struct group_log {
    raft_index base_index;
    raft_index keep_from; /* the first entry that a snapshot transfer needs, or 0 */
    bool is_held; /* true if no entry may be deleted, because an older table will be installed */
    bool is_verifying;
    struct log_install *install; /* the log operation that switches to a snapshot, or NULL */
    struct log_time time;        /* the clock for the times of entries that this node proposes */
    /* The log's last index and term at startup. */
    raft_index start_last_index;
    raft_term start_term;
    /* the check of the whole log, after the replay and in each scrub */
    struct node_log_query start_check;
};

/* The group's waiting writes (requests/write.c). */
struct group_writes {
    struct write_list queued;
    struct write_list proposed; /* proposed writes, ordered by term, then index */
    struct write_list forwarded;
    uint64_t turn_bytes; /* bytes proposed or sent to the leader in this turn */
    bool has_more;       /* true if more writes are queued, but this turn's limit is reached */
    bool awaits_entry;   /* true if a queued write must wait until another entry is applied */
    /* The term in which this leader has proposed to raise the format version (peers/formats.c). */
    raft_term marked_term;
    uint32_t marked_formats;
};

/* The lease clock, and the state of a leader's ticks, which are the log entries that expire keys
 * and leases (requests/expiry.c). */
struct group_expiry {
    struct lease_clock clock;
    raft_term term;        /* the leader's term to which the following fields belong */
    raft_index tick_index; /* the log index of the last tick that was proposed */
    uint64_t record_us;    /* the lease time by which the next tick is due at the latest */
    bool is_blocked;       /* true if the last tick that was due could not be proposed */
};

/* The group's waiting reads (requests/read.c). */
struct group_reads {
    struct read_list linearizable; /* linearizable reads, ordered by read round */
    struct read_list causal;
};

struct node_group {
    struct node *node; /* the node that owns this group */
    raft_group id;
    struct received_report report;
    struct group_replica replica;

    /* If the group has no replica on this node, only storage.table_number and `leader` are used
     * among the following fields that describe a replica. */
    struct group_storage storage;
    struct raft *raft;
    struct kv_state state; /* state.group.index is the applied index */
    struct group_core core;
    struct group_leader leader;
    struct group_apply apply;
    struct group_flush flush;
    struct group_repair repair;
    struct group_snapshot snapshot;
    struct group_transfer transfer;
    struct group_log log;
    struct group_digests digests;

    struct group_writes writes;
    struct group_reads reads;
    struct group_expiry expiry;
};

/* The meaning of the last reply from an address of the view (--view). */
enum bootstrap_reply {
    BOOTSTRAP_SILENT = 0,
    BOOTSTRAP_NO_CLUSTER = 1, /* the node has no cluster, and has the same view */
    BOOTSTRAP_OTHER_VIEW = 2,
    BOOTSTRAP_OTHER_ADDRESS = 3, /* the node reports another address for itself */
    BOOTSTRAP_NOT_LISTED = 4,    /* the node has a cluster of which this store is not a member */
    BOOTSTRAP_BAD_GENESIS = 5,   /* the node's genesis lists this store with another address */
    BOOTSTRAP_HAS_STATUS = 6,    /* the node is a member of a cluster and has sent a join status */
    BOOTSTRAP_FOUND = 7, /* the node has a cluster, which was not yet asked to add this store */
};

struct bootstrap_address {
    struct member member;
    enum bootstrap_reply reply;
    enum join_status status; /* the status in the reply, if `reply` is BOOTSTRAP_HAS_STATUS */
    bool is_self;
    bool is_asked; /* true while a reply is outstanding */
    bool is_probe; /* true if the last request asked only for the cluster's id */
    bool has_replied;
    uint8_t formats;            /* the newest format version that the node supports */
    struct store_id cluster_id; /* the cluster id in the last reply; zero if none */
};

#define NODE_JOINERS_MAX 16u

/* A store that asks to join the cluster, and the result of calling it back at its peer address
 * (cluster/joiner.c). */
struct node_joiner {
    struct store_id store_id; /* the joining store; zero if the slot is free */
    char peer_address[ADDRESS_BYTES_MAX];
    bool is_called; /* true while the reply to the callback is outstanding */
    bool has_reply;
    bool is_reached; /* true if the last callback reached this store */
    uint8_t formats; /* the newest format version that the store supports */
    uint64_t called_ns;
};

/* The batches of the log writer (host/log_batch.c). */
struct node_commits {
    struct node_batch *oldest; /* the oldest batch in flight, or NULL */
    struct node_batch *newest;
    struct node_batch *free;
    uint64_t sequence;
    uint64_t slow_sequence;    /* the number of the newest batch that was reported as slow */
    uint64_t overdue_sequence; /* the number of the newest batch that exceeded the commit timeout */
    /* when the timeout was detected, or when the process resumed after a pause */
    uint64_t overdue_ns;
    uint64_t overdue_check_ns; /* when the overdue batch was last checked */
};

/* The state of a node that finds or forms a cluster (cluster/bootstrap.c). The view is also used
 * later, because a member without a leader asks the view's addresses for the placement. */
struct node_bootstrap {
    struct hash128 view_hash;
    /* The addresses to ask: the view, then the node to join through, if any, then the members known
     * to a damaged store that was set aside. */
    uint32_t view_count;
    struct bootstrap_address view[2 * RAFT_MEMBERS_MAX + 1];
    bool is_joining;  /* true if the node joins a running cluster, and so never forms one */
    uint64_t ask_ns;  /* when to send the next round of bootstrap messages */
    uint64_t wait_ns; /* the time until which the node waits for all replies before it joins */
    bool is_writing;  /* true while a genesis is being written to the log */
    struct genesis genesis;
    char reported[1024];
    /* each group's first entry while it is being written; otherwise NULL */
    struct buf *entries[NODE_GROUPS_MAX];
    struct node_joiner joiners[NODE_JOINERS_MAX];
};

/* Changes of the members and shards by request of operators (cluster/change.c). */
struct change_list {
    struct node_change *first;
    struct node_change *last;
};
struct node_changes {
    struct change_list list;
    uint32_t count;
    /* the next change of a loop over the list; NULL at its end, or if none runs */
    struct node_change *next;
    uint64_t check_ns; /* when to next check the waiting changes */
};

/* Transfers of leadership: by request of operators (leadership/transfer.c), or by decision of this
 * node (leadership/leader.c). */
struct transfer_list {
    struct node_leader_transfer *first;
    struct node_leader_transfer *last;
};
struct node_leadership {
    struct transfer_list transfers; /* the transfers that operators have requested */
    uint32_t transfers_count;
    uint64_t transfers_ended_count;
    uint64_t transfer_sequence; /* the id of the last transfer request sent to a leader */
    bool is_leaving; /* true if the node is stopping and hands over the leadership of its groups */
    uint64_t leaving_until_ns;
    uint64_t prefer_ns; /* time of the next check for preferred leaders */
};

/* The running flush, and the state that the memtables of all groups share (replica/flush.c). */
struct node_flush {
    struct node_flush_job job;
    struct node_group *group; /* the group being flushed, or NULL if no flush is running */
    raft_index index;
    uint64_t began_ns;
    uint64_t freezes_count;
    uint64_t measured_bytes; /* the bytes that had been appended to the log at measured_ns */
    uint64_t measured_ns;
    uint64_t busy_until_ns; /* the time until which memtables may grow older than usual */
    /* The number of busy groups, at least 1. Their memtables share the memory limit of one
     * memtable. */
    uint32_t busy_groups_count;
    bool has_drain_index; /* true once a stopping node has set drain_index of all groups */
};

/* Queries of the log, and the damage that they find (requests/log_query.c). */
struct log_query_list {
    struct node_log_query *first;
    struct node_log_query *last;
};
struct node_log_queries {
    struct log_query_list queue; /* the queries in order of arrival, including the one being read */
    uint32_t count;              /* the number of queries from clients */
    bool is_reading;    /* true while a read is in progress, possibly for a canceled query */
    uint64_t damage_ns; /* the time at which the node exits because damage was found, or 0 */
    struct tl_fault damage;
};

/* The writes that this node has forwarded, and those that peers have forwarded to it
 * (requests/forward.c). */
struct node_forwards {
    struct node_write *slots[NODE_SLOTS_MAX]; /* writes sent to a peer, indexed by request_id */
    uint16_t slots_free[NODE_SLOTS_MAX];
    uint32_t slots_free_count;
    struct node_inbound *inbounds;
    struct node_inbound *inbounds_free;
    uint64_t sequence; /* the sequence number of the last write or fetch sent to a peer */
};

/* The store: this node's data directory, and the space that it has left (host/host.c). */
struct node_store {
    struct store_id id;
    struct data_dir *data_dir;
    struct log_store *log;
    struct node_space space; /* the cached free space; at most NODE_SPACE_AGE_NS old when used */
    uint64_t space_read_ns;  /* when `space` was measured; 0 to force a new measurement */
    bool is_disk_full;       /* true while node_set_disk_full() simulates a full disk */
};

/* The state of the placement's row in group 0 (cluster/members.c), and of the steps that bring the
 * groups in line with the placement (cluster/follow.c). */
struct node_membership {
    uint64_t placement_revision; /* the revision of the placement's row, or 0 if there is no row */
    bool is_row_invalid; /* true if an intact row does not decode, as on every other replica */
    raft_index placement_index; /* group 0's applied index when the row was last read */
    struct restore restore;     /* the state of a restore from a backup (row RESTORE_KEY) */
    struct placement *hint; /* a newer placement from another member, not yet applied; or NULL */
    bool is_writing;
    struct node_write write; /* the write of a placement change that this node has decided itself */
    bool has_new_peers;      /* true if io.set_peers() has to be called */
    uint64_t check_ns;       /* when node_member_step() is next due */
    uint64_t ask_ns; /* when to next ask other nodes for the placement, or send it to them */
    uint64_t leader_lost_ns; /* since when group 0 has had no known leader; 0 while it has one */
    uint64_t leads_since_ns; /* since when this node has led group 0; valid while it leads */
};

/* The progress of the node's startup, and claims of other clusters on its address
 * (cluster/readiness.c). Each time is 0 until its event has happened. */
struct node_readiness_state {
    bool has_started;  /* true once this process has been ready */
    bool is_replacing; /* true once this process has seen another member with its address */
    /* since when the node has waited only for leaders of optional groups */
    uint64_t waits_since_ns;
    uint64_t alone_since_ns;   /* when this process formed a one-node cluster */
    uint64_t claimed_until_ns; /* the time until which node_is_claimed() is true */
    char claimed_by[ADDRESS_BYTES_MAX];
};

/* The state of free space that was last logged (peers/space.c). TL_OK means that there is
 * enough. */
struct node_space_log {
    enum tl_err own;
    /* the error for writes that may add data, in groups that this node leads */
    enum tl_err new_data;
    enum tl_err deletions; /* the error for writes that add no data, such as deletions */
};

/* The reports that this node sends to the other members (peers/reports.c). */
struct node_reports {
    uint64_t sent_ns;     /* when the last report was sent; 0 to send a report now */
    uint64_t deadline_ns; /* when the next report is due; NODE_NEVER if no peer accepts reports */
    /* The requests of this node's clients for each tablet; tablet 1 is at index 0. */
    uint64_t window_ns; /* when the current counting window began */
    uint64_t reads_counts[TABLETS_COUNT];
    uint64_t writes_counts[TABLETS_COUNT];
    struct request_rate rates[TABLETS_COUNT]; /* the rates in the previous window */
};

/* The pool of jobs that read the log (host/host.c). */
struct node_jobs {
    struct node_job *all;
    struct node_job *free;
};

/* The transfers of snapshots (snapshot/). */
struct node_snapshots {
    struct node_sending sendings[SNAPSHOT_SENDING_MAX];
    struct send_rate rate; /* the rate limit that all outgoing transfers share */
    uint64_t send_ns;      /* the earliest time to send the next chunk */
    /* The number of consecutive snapshots whose transfer took longer than the log is retained. */
    uint32_t outdated_count;
    struct node_receiving receivings[SNAPSHOT_RECEIVING_MAX];
    struct node_backup backups[NODE_BACKUPS_MAX];
    struct node_defrag_status defrag;
    struct node_snapshot_job retiring; /* the job that deletes a replaced table */
    /* the earliest time to log again that a snapshot was refused for lack of space */
    uint64_t refused_ns;
};

/* The comparison of this node's states with those of the other members (peers/digests.c). */
struct node_digest_state {
    bool is_diverged;     /* true if a replica has diverged; the node then serves no client */
    bool is_marked;       /* true if the data directory is marked as diverged */
    bool has_new;         /* true if there are digests that a peer may not have received */
    uint64_t deadline_ns; /* when to send digests that were delayed */
};

/* The requests of all groups (requests/). */
struct node_requests {
    struct node_load clients;
    struct node_load admin;  /* the requests of group 0, which have limits of their own */
    uint32_t renewals_count; /* lease touches and renewals that use their reserved slots */
    uint64_t check_ns;       /* when to next check the requests for timeouts */
    bool has_new;            /* true if a request needs another pass over the groups */
    struct write_list writes_ending;
    struct read_list reads_ending;
};

struct node {
    /* The following fields are constant after node_open(), except for the free space in `store`. */
    struct node_io io;
    struct node_options options; /* the options, with strings that the node owns */
    struct node_store store;
    raft_id self;
    struct prng prng;
    uint64_t incarnation; /* the random id of this process; never 0 */

    uint64_t now_ns; /* the monotonic time, read by node_enter() once for each call into the node */
    bool is_failed;
    bool is_abandoned; /* true if the node is being closed because its start has failed */
    bool is_draining;

    /* the applied placement, or that of the genesis; NULL without a cluster */
    struct placement *placement;
    uint32_t peers_count;
    /* The members, including this node, according to the newest known placement. */
    struct node_peer peers[RAFT_MEMBERS_MAX];
    struct node_reports reports;
    struct node_digest_state digests;
    struct node_space_log space_log;

    struct node_bootstrap bootstrap;
    struct node_membership membership;
    struct node_readiness_state readiness;
    struct node_changes changes;
    struct node_leadership leadership;
    struct node_replica_job replica_job;

    /* `groups` begins with the groups_count groups that have a replica on this node, ordered by id;
     * group 0 is one of them. The groups without a replica follow, whose writes are forwarded.
     * There are routes_count groups in total. */
    uint32_t groups_count; /* number of local replicas; 0 until this node is a member */
    uint32_t routes_count;
    struct node_group *groups[NODE_GROUPS_MAX];
    uint64_t replayed_count;

    struct node_commits commits;
    struct node_jobs jobs;
    struct node_flush flush;
    struct node_snapshots snapshots;
    struct node_scrub scrub;

    struct node_requests requests;
    struct node_forwards forwards;
    struct node_fetches fetches;
    struct node_watches watches;
    struct history_pool histories;
    struct node_outbox outbox;
    struct node_log_queries log_queries;

    struct node_metrics metrics;
};

/* Returns a byte limit, divided by options.limits_divisor. */
static inline uint64_t node_limit(const struct node *node, uint64_t bytes)
{
    return bytes / TL_MAX(node->options.limits_divisor, 1u);
}

#endif
