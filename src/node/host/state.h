/* state.h - the state of a node and of its Raft groups.
 *
 * Code anywhere in src/node may read all of this state. Each embedded struct is changed by the
 * subdirectory of src/node that it belongs to (docs/architecture.md).
 *
 * Thread:     the event loop's thread.
 *
 * Invariants, checked by node_check():
 *   1. the counts in node.requests cover exactly the writes, reads and fetches that wait in this
 *      node's lists. A fetch is a read that either a local replica or a peer may serve; it counts
 *      once, even while it runs a local read.
 *   2. for each replica, checked by node_group_check(), these log indexes are in order:
 *        log.base_index          the last entry deleted from the log
 *        <= flush.durable_index  the last entry flushed to the group's LMDB table
 *        <= state.group.index    the last entry applied
 *        <= core.applicable      the last entry that is both committed and on the local disk
 *        <= core.commit          the Raft commit index
 *   3. a node that has failed sends nothing, starts no background job and completes no request
 *      until it is closed.
 *   4. node.groups lists the groups with a replica on this node first, ordered by id. Only those
 *      groups have proposed writes or waiting reads.
 *   5. every count of requests and peers is within its limit.
 */

#ifndef TL_NODE_STATE_H
#define TL_NODE_STATE_H

#include "archive_state.h"
#include "health_state.h"
#include "job_state.h"
#include "report_state.h"
#include "request_state.h"
#include "../rules/flush_costs.h"
#include "../rules/interval_tree.h"
#include "../rules/lease_clock.h"
#include "../rules/log_time.h"
#include "../rules/send_rate.h"
#include "trilith/wire/conf_entry.h"
#include "trilith/node/admin.h"
#include "trilith/node/status.h"
#include "trilith/base/prng.h"
#include "trilith/store/file_check.h"
#include "trilith/store/snapshot.h"

/* rings of state hashes per group: one for this node, one for each other member */
#define NODE_DIGEST_RINGS (CLUSTER_MEMBERS_MAX + 1u)
#define NODE_NEVER UINT64_MAX
/* How many runs of a peer (one for each restart) this node remembers. For each run, it records the
 * terms and log entries that the peer acknowledged. */
#define NODE_INCARNATIONS_MAX 4u
#define NODE_SLOTS_MAX (NODE_REQUESTS_MAX + NODE_ADMIN_REQUESTS_MAX + NODE_RENEWALS_MAX)

#define SNAPSHOT_WINDOW_CHUNKS 8u /* limit of chunks sent but not yet stored by the receiver */
#define SNAPSHOT_QUEUE_CHUNKS (2u * SNAPSHOT_WINDOW_CHUNKS)
#define SNAPSHOT_SENDING_MAX 2u
#define SNAPSHOT_RECEIVING_MAX 2u
#define SNAPSHOT_TRAILS_MAX 4u /* limit of the peers for which a group keeps its log */
/* The failed snapshots after which waiting for another cut no longer counts as progress. */
#define SNAPSHOT_EXCUSED_FAILURES 3u

/* The progress of sending one tentative write (a write accepted without a quorum) to its leader.
 * Such writes wait in the outbox, an on-disk queue, and are sent one at a time
 * (outbox/outbox.c). */
enum outbox_stage {
    OUTBOX_IDLE = 0,
    /* reading the record kept under the write's idempotency key, to learn whether an earlier
     * attempt was executed */
    OUTBOX_ASKING,
    /* it is unknown whether an earlier attempt was executed, because the record of its result may
     * have been evicted */
    OUTBOX_DOUBTFUL,
    OUTBOX_RECORDING, /* recording on disk that the queued write is about to be sent */
    OUTBOX_SENT,      /* the queued write has been submitted, and its result is awaited */
    OUTBOX_DECIDED,   /* the write's result is known, but not yet applied on this node */
};

/* The outbox: an on-disk queue of tentative writes, which this node accepted without a quorum and
 * sends to a leader later. */
struct node_outbox {
    struct outbox entries;
    /* the first queued write not yet given to the log writer, or NULL */
    struct outbox_entry *unwritten;
    uint64_t durable; /* the number of the last queued write that is on the disk */
    /* the timestamp last returned to a client for a write accepted without a quorum */
    uint64_t time_us;
    struct write_list writes; /* clients' writes that wait until their entries are durable */
    bool is_writing;
    struct outbox_op op;     /* the update of the on-disk queue that is being written */
    struct outbox_op change; /* the next update of the on-disk queue, other than adding writes */
    bool has_change;
    uint64_t check_ns; /* when to next search for a queued write to send */
    /* For each group, the earliest time to send a queued write to the leader. */
    uint64_t retry_ns[NODE_GROUPS_MAX];
    /* For each group, the log index of the last write that was executed and then removed from this
     * queue. */
    raft_index executed[NODE_GROUPS_MAX];
    /* The remaining fields describe the queued write that is being sent to a leader. */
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
    struct node_log_batch log;           /* the log operations that are passed to the log writer */
    uint64_t sequences[NODE_GROUPS_MAX]; /* the Raft cores' sequence number for each of log.ops */
    bool is_genesis;
    bool is_trim; /* true if the batch only deletes old entries (host/retention.c) */
    uint32_t entries_count;
    struct node_batch *next; /* the next newer batch in flight, or the next in the free list */
};

/* A job that reads the log. All jobs stay in node.jobs for reuse until the node is closed. */
struct node_job {
    struct node_log_read read; /* the read request that is passed to io.log_read() */
    bool is_in_flight;         /* true from io.log_read() until node_on_log_read_done() */
    bool is_free;
    bool is_stale; /* true if a snapshot was installed after the read had begun */
    struct node_job *next_all;
    struct node_job *next_free;
};

/* A write that a peer has forwarded to this node, the leader. */
struct node_inbound {
    struct node_write write;
    struct node *node; /* the node that owns this struct */
    raft_id peer;
    uint64_t peer_request_id;
    struct node_inbound *next_all;
    struct node_inbound *next_free;
};

#define NODE_FETCH_STATES_COUNT 10u

TL_LIST(prefetch_list, node_prefetch);

/* A prefetch job and the requests that wait for it. The slot is free if job.prefetch is NULL. */
struct prefetch_slot {
    struct node_prefetch_job job;
    struct prefetch_list requests;
    bool has_scans;
    bool is_done;
    uint64_t stuck_ns; /* the time from which the job counts as stuck */
};

/* The state of prefetching (host/prefetch.c). */
struct node_prefetches {
    struct prefetch_list lookups; /* the queued requests without is_scan */
    struct prefetch_list scans;
    struct prefetch_slot slots[NODE_PREFETCH_JOBS_MAX];
    bool is_stuck; /* true while a job is stuck; no request is accepted then */
};

TL_LIST(fetch_list, node_fetch);
TL_LIST(watch_list, node_watch);
TL_LIST(part_list, watch_part);

/* The state of all clients' watches (subscriptions to changes of keys) on one group
 * (fetch/watch.c). A watch has one struct watch_part for each group that it covers. These structs
 * outlive this node's replica of the group, because events can also come from a peer. */
struct group_watches {
    uint32_t parts_count;
    bool is_local; /* true if watch events come from the local replica, false if from the leader */
    /* when the group's source of watch events was last known to be up to date */
    uint64_t current_ns;
    struct interval *idle;
    /* the revision up to which changes have been checked against the key ranges of the watches that
     * wait for new changes */
    uint64_t dispatched;
    /* true if waking the idle watches that have new events is unfinished, and continues in the next
     * turn of the event loop */
    bool is_waking;
    struct part_list waiting;
    uint32_t waiting_count;
    /* how many watches at the head of the waiting list are still to be woken */
    uint32_t recheck_count;
    uint64_t reported; /* the group's highest revision that a leader has reported */
};

struct node_watches {
    struct watch_list ready;
    struct watch_list others;
    struct node_watch *serving; /* the watch that was served last; NULL if it has been closed */
    struct group_watches groups[NODE_GROUPS_MAX];
    uint32_t fetches_count;
    int64_t work_left; /* the remaining budget for serving watches in this turn of the event loop */
    bool has_more;     /* true if watches still need serving, so the event loop must not sleep */
    /* when to next check that each group has an up-to-date source of watch events */
    uint64_t check_ns;
    struct prng prng;
    struct buf *events; /* the reusable buffer of watch events that node_reset_events() returns */
};

/* The fetches: reads that are served by a local replica, or else sent to a peer that has a replica
 * of the group (fetch/). */
struct node_fetches {
    /* the waiting reads, in one list for each state */
    struct fetch_list lists[NODE_FETCH_STATES_COUNT];
    struct node_fetch *slots[NODE_SLOTS_MAX]; /* reads sent to a peer, indexed by request_id */
    uint64_t check_ns; /* the earliest deadline, retry time or peer timeout of any waiting read */
    struct buf *rows;  /* buffer for the rows that local reads return; NULL until first used */
    struct proof *proofs; /* the proofs of fetch/proof.c, the most recently used first */
    struct {
        raft_id peer;
        /* the number of the peer's reads that this node is executing; 0 if the slot is free */
        uint32_t count;
    } inbound[CLUSTER_MEMBERS_MAX];
};

/* What a peer has acknowledged to this node during one run of the peer's process, and must
 * therefore still have on its disk after a restart. For each group: the peer's replica id, its
 * highest term, and the last log entry that it acknowledged in that term. */
struct node_promises {
    uint64_t incarnation; /* the random id that the peer's process chose at startup */
    raft_id replica[NODE_GROUPS_MAX];
    raft_term term[NODE_GROUPS_MAX];
    raft_index index[NODE_GROUPS_MAX];
};

/* The free space of a node. A byte count is UINT64_MAX if unknown. */
struct node_space {
    /* the free space of the data directory's file system, less the space that the accepted writes
     * may need until they are flushed */
    uint64_t free_bytes;
    uint64_t map_free_bytes; /* space left until a table or the log reaches its size limit */
    /* The set of groups whose tables have enough free pages for new data on a nearly full disk, or
     * for deletions if free_bytes is below the last reserve. */
    uint64_t reusing;
    uint64_t reserve_bytes; /* the free space that automatic moves must leave; 0 for a peer */
};

enum snapshot_job_kind {
    SNAPSHOT_JOB_CUT,   /* takes a snapshot from the read transaction `reader` into `snapshot` */
    SNAPSHOT_JOB_SPOOL, /* copies a snapshot that was already taken to a temporary file */
    SNAPSHOT_JOB_READ, /* reads chunk `number` of the snapshot into a frame that is ready to send */
    SNAPSHOT_JOB_RELEASE, /* frees the job's snapshot */
    SNAPSHOT_JOB_STAGE,   /* begins to build a table from the first chunk of a received snapshot */
    SNAPSHOT_JOB_WRITE,   /* adds a received snapshot chunk to the table being built */
    SNAPSHOT_JOB_FINISH,  /* completes and opens the table built from a received snapshot */
    SNAPSHOT_JOB_ABORT,   /* deletes a partly or completely built table */
    SNAPSHOT_JOB_OPEN,    /* creates and opens an empty table */
    SNAPSHOT_JOB_COPY,    /* copies a table to defragment it, and opens the copy */
    SNAPSHOT_JOB_REBUILD, /* builds a table from `reader` and `memtable`, and opens it */
    /* checks the next slice_bytes of an LMDB table for damage; frees the job's `reader` and `check`
     * at the end of the table */
    SNAPSHOT_JOB_CHECK,
};

/* A job for the snapshot thread. While is_in_flight is true, that thread owns the contents;
 * otherwise the owner of the job does. */
struct node_snapshot_job {
    enum snapshot_job_kind kind;
    bool is_in_flight;
    _Atomic bool is_canceled; /* set by the job's owner to stop taking a snapshot early */
    raft_group group;
    const struct node_io *io; /* provides the clock that ends a slice */
    uint64_t began_ns;
    _Atomic bool is_running; /* true while a thread executes a step that should be short */
    struct long_job whole;   /* the long job of which this is a step; owned by the loop thread */
    /* A cut, a spool or a copy runs in slices, between which it stays in flight. */
    bool is_unfinished;
    uint64_t slice_began_ns;
    uint64_t slice_ns; /* the duration of the slice, up to its last chunk */
    uint32_t slice_chunks_count;
    /* the read transaction of a job that snapshots, copies or checks a table */
    struct table_reader *reader;
    const struct memtable *memtable; /* the memtable that a rebuild flushes; borrowed */
    bool is_optional;                /* true for a rebuild that was chosen for its speed */
    struct table *table;
    struct snapshot *snapshot;
    struct snapshot_stage *stage;
    struct table_check *check;     /* the progress of checking a table for damage */
    struct file_check *file_check; /* the progress of checking the pages of a file */
    struct log_reader *log_reader; /* the reader of a job that checks the log's file */
    bool reads_disk;               /* true if the check compares the page cache with the disk */
    struct file_check_result disk; /* the result of that comparison */
    uint64_t slice_bytes;          /* the number of table bytes that one job checks for damage */
    /* borrowed; where a job that copies a table stores the copy's description */
    struct snapshot_info *info;
    /* true for a client's backup, whose snapshot omits the history of changes and whose chunks have
     * no frame header */
    bool is_for_client;
    bool is_begun;    /* true if the read transaction of `reader` has already begun */
    bool lacks_space; /* true if taking the snapshot stopped for lack of free space */
    uint32_t number;
    uint32_t chunk_limit; /* the maximum size of a chunk of the snapshot being taken */
    bool is_spooled;      /* true if the job stores the snapshot in a temporary file */
    struct buf *chunk;
    uint64_t free_bytes_min;          /* the free space below which taking a snapshot stops */
    const char *stop_reason;          /* why taking the snapshot stopped early, or NULL */
    const struct data_dir *data_dir;  /* the node's data directory, for jobs that create files */
    struct data_dir_table table_name; /* the name of the table that the job creates */
    size_t map_bytes;
    size_t map_headroom_bytes;
    /* The path of the data directory if the job takes a snapshot; otherwise the path of the table's
     * directory, which a SNAPSHOT_JOB_STAGE fills in. */
    char dir[512];
};

enum sending_state {
    SENDING_IDLE = 0,
    SENDING_CUTTING,
    SENDING_OFFERING,
    SENDING_CHUNKS,
    SENDING_RELEASING, /* the snapshot has been sent or abandoned, and is being freed */
};

/* The failed attempts to send a group's snapshots to one peer. */
struct snapshot_attempts {
    uint32_t failures_count; /* number of consecutive failures */
    uint64_t retry_ns;       /* the earliest time of the next attempt */
};

/* The part of the log that is kept until a peer has caught up after its snapshot. */
struct snapshot_trail {
    raft_id peer; /* the peer that is catching up */
    raft_index from;
    struct long_job job;
};

/* A snapshot for a learner that this leader has asked a follower to send in its place
 * (snapshot/delegate.c). */
struct snapshot_delegation {
    /* the learner that gets the snapshot; RAFT_ID_NONE until a follower has agreed to send it */
    raft_id peer;
    /* the member id of the follower that was last asked to send the snapshot */
    raft_id source;
    /* a lower bound on the log index of the follower's snapshot */
    raft_index index;
    /* when to next ask a follower to send the snapshot */
    uint64_t ask_ns;
    /* when the leader stops relying on the follower, unless it confirms again that it is sending */
    uint64_t until_ns;
    uint64_t began_ns; /* when the follower first confirmed */
};

struct node_sending {
    enum sending_state state;
    raft_group group;
    raft_id peer;
    /* true if another node asked for this snapshot to be sent, with a FRAME_REPAIR message */
    bool is_requested;
    /* true if the leader asked this follower to send the snapshot in its place */
    bool is_delegated;
    struct node_snapshot_job job;
    struct snapshot *snapshot; /* the snapshot being sent; NULL while the snapshot thread owns it */
    struct snapshot_info info; /* the snapshot's description; valid from SENDING_OFFERING on */
    raft_index keep_from;
    uint32_t acked; /* the number of snapshot chunks that the receiver has stored */
    uint32_t sent;
    uint32_t offers_count;
    uint32_t flushes_count; /* flushes of the group's table since the snapshot transfer began */
    uint64_t began_ns;
    uint64_t cut_ns;      /* the time that taking the snapshot took */
    uint64_t accepted_ns; /* when the cut ended, or the peer last accepted an offer or a chunk */
    uint64_t heard_ns;    /* when the peer last replied, or a slice of the cut ended */
    uint64_t reached_ns;  /* when the peer was last connected */
    uint64_t offer_ns;    /* the earliest time to offer the snapshot to the peer again */
};

enum receiving_state {
    RECEIVING_FREE = 0,
    RECEIVING_COPYING, /* this node's own table is being copied to defragment it (defrag.c) */
    RECEIVING_STAGING,
    RECEIVING_FINISHING,
    RECEIVING_READY,
    RECEIVING_INSTALLING,
    RECEIVING_DROPPING, /* receiving was canceled; the table built so far is being deleted */
};

struct node_receiving {
    enum receiving_state state;
    raft_group group;
    raft_id peer;
    struct node_snapshot_job job;
    /* the table being built from received chunks; NULL while the snapshot thread owns it */
    struct snapshot_stage *stage;
    struct table *table; /* the complete table; valid from RECEIVING_READY on */
    struct snapshot_info info;
    /* ring of received chunks not yet written to the table */
    struct buf *chunks[SNAPSHOT_QUEUE_CHUNKS];
    uint32_t chunks_first;
    uint32_t chunks_count;
    uint32_t arrived; /* number of the next chunk to be received */
    uint32_t stored;
    uint64_t began_ns;
    uint64_t heard_ns;
    struct snapshot_info copied; /* the description of the table copy that a defragmentation made */
    struct log_install install;  /* the log operation that switches the replica to the new table */
};

enum backup_state {
    BACKUP_FREE = 0,
    BACKUP_READING,
    BACKUP_REGISTERED,
    BACKUP_FLUSHING,
    BACKUP_PINNED,
    BACKUP_CUTTING,
    BACKUP_READY,
    BACKUP_RELEASING,
};

/* A checkpoint at whose COMMAND_RELEASE a memtable must end, so that the table passes through
 * exactly that state. */
struct flush_point {
    uint64_t checkpoint; /* the checkpoint's id; 0 if the struct is unused */
    raft_index index;    /* the index of the COMMAND_RELEASE; 0 until that is applied */
};

/* A snapshot that a client reads (snapshot/backup.c). */
struct node_backup {
    enum backup_state state;
    uint64_t id;
    enum tl_err error; /* the error that ended the backup */
    raft_group group;
    uint64_t checkpoint; /* the id of the checkpoint whose state is wanted, or 0 */
    bool is_claimed;     /* true once the checkpoint has been requested through this node */
    /* the group's note of the checkpoint, until the table's transaction has begun; or NULL */
    struct flush_point *point;
    struct node_read read;
    struct node_snapshot_job job;
    struct snapshot *snapshot;
    uint32_t chunks_count;
    uint32_t read_count;  /* one more than the highest chunk that the client has read */
    raft_index applied;   /* the applied index that was last seen while `read` waited */
    uint64_t advanced_ns; /* when `applied`, the cut or read_count last advanced, in any tablet */
    uint64_t resume_ns;   /* when the cut continues after yielding to healing, or 0 */
    uint64_t used_ns;
    struct node_chunk_read *waiter;
};

enum scrub_stage { SCRUB_IDLE = 0, SCRUB_LOG_FILE, SCRUB_TABLE, SCRUB_LOG };

/* The background check of all tables and logs (maintenance/scrub.c). */
struct node_scrub {
    uint64_t pending; /* the set of groups still to be checked for damage; 0 between passes */
    bool is_log_file_pending; /* true until this pass has checked the log's file */
    enum scrub_stage stage;
    raft_group group;   /* the group that is being checked, or was checked last */
    bool was_unchecked; /* the group's repair.is_unchecked when the check of its table began */
    /* the job that checks the current group's table; keeps its read transaction between slices */
    struct node_snapshot_job job;
    /* the group's storage.table_number when the check for damage began; used to detect that the
     * LMDB table has been replaced since */
    uint64_t table_number;
    /* true if another check of all tables and logs is to begin as soon as possible */
    bool is_requested;
    bool is_urgent;          /* true if the check for damage runs without pauses */
    bool is_growing;         /* true if a table grows so fast that its check must not pause */
    uint32_t aborts_count;   /* the checks that were aborted since one has ended */
    uint64_t portion_ns;     /* when the check of the last portion began */
    uint64_t requests_count; /* the reads and writes that had been executed by then */
    uint64_t next_ns;        /* when the paused check for damage continues */
    uint64_t due_ns;         /* when the next check of all tables and logs begins */
    uint64_t began_ns;
    uint64_t ended_ns;        /* when the last pass ended, or the process started */
    uint64_t age_at_start_ns; /* the age of the last pass at the start; 0 after another pass */
};

enum replica_job_state {
    REPLICA_JOB_NONE = 0,
    REPLICA_JOB_OPENING,    /* the snapshot thread creates and opens a new replica's table */
    REPLICA_JOB_CREATING,   /* the log writer records the id of the new replica */
    REPLICA_JOB_DESTROYING, /* the log writer empties an old replica's log and records its id */
    REPLICA_JOB_DELETING,   /* the snapshot thread deletes the old replica's table */
};

/* The creation or destruction of this node's replica of a tablet (a Raft group that holds a part of
 * the keys). A node runs one such job at a time. */
struct node_replica_job {
    enum replica_job_state state;
    struct node_group *group;
    uint64_t joined;
    /* the job that creates or deletes the replica's LMDB table; it owns the table while the
     * replica's creation or destruction is being recorded in the log store */
    struct node_snapshot_job job;
    uint64_t check_ns; /* time of the next check for replicas to create or destroy */
};

/* This node's knowledge of a member of the cluster, which may be this node itself. */
struct node_peer {
    struct report_health reported;
    struct report_write_rates write_rates; /* the limits that the peer has last reported */
    struct peer_observation observation;
    struct peer_leadership leadership;
    struct member member;
    raft_id id;
    enum member_role role;
    bool is_drained; /* see placement_member.is_drained */
    bool is_up[PEER_CLASSES_COUNT];
    uint32_t formats; /* the peer's newest format version; FORMATS_NONE while not connected */
    bool has_clock;
    uint64_t clock_us;      /* the peer's wall clock in its last message */
    uint64_t clock_read_ns; /* this node's monotonic time when clock_us arrived */
    /* how long the peer's oldest unfinished log write had been waiting for its disk, as last
     * reported */
    uint32_t log_commit_age_ms;
    /* the peer's last reported free space; unused in this node's own entry */
    struct node_space space;
    uint64_t heard_ns; /* when the peer's last frame arrived, or when it became a member */
    struct peer_pace pace;
    /* when the connection for Raft messages to the peer came up; 0 while it is down */
    uint64_t up_since_ns;
    uint64_t forward_lost_ns; /* when the connection for forwarded requests last broke, or 0 */
    bool is_refusing;         /* true if the peer refuses connections, so its process has ended */
    bool is_gone;             /* true if the peer was last logged as down */
    /* the version of the cluster layout that the peer has applied, as last reported */
    uint64_t placement_epoch;
    /* The revision of the metadata group (group 0) that the peer last reported as applied; unused
     * in this node's own entry. */
    uint64_t group_0_revision;
    /* The number of writes that the peer accepted without a quorum and has still to send to a
     * leader, as last reported; unused in this node's own entry. */
    uint64_t tentative_count;
    bool is_report_awaited; /* true from the end of a silence until the next report */
    /* bit set of the data groups whose leader the peer can reach, as last reported */
    uint64_t reached;
    uint64_t damaged;   /* the set of groups whose table is damaged on the peer, as last reported */
    uint64_t unchecked; /* the set of groups whose table the peer has yet to verify */
    raft_group rewriting; /* the group whose rewrite the peer announces, or 0 */
    uint64_t digests_ns;  /* when hashes of the applied state were last sent to the peer */
    /* The request rates of the peer's clients for each data group, as last reported; unused in this
     * node's own entry. */
    struct request_rate rates[TABLETS_COUNT];
    struct snapshot_attempts snapshots[NODE_GROUPS_MAX];
    /* the terms and log entries that each of the peer's recent processes has acknowledged, the
     * newest process last */
    struct node_promises promises[NODE_INCARNATIONS_MAX];
    uint32_t promises_count;
    uint32_t records_max; /* the peer's --idempotency-records, or 0 if not reported */
    /* The id of the peer's process whose disk was found to contain all that the peer had
     * acknowledged, or 0. */
    uint64_t verified_incarnation;
    /* the id of the peer's process whose disk was found to be an outdated copy, or 0 */
    uint64_t refused_incarnation;
    uint32_t down_count;
    raft_id down[CLUSTER_MEMBERS_MAX];         /* the members that the peer last reported as down */
    uint32_t unhealthy_s[CLUSTER_MEMBERS_MAX]; /* the reported time for each of those members */
};

/* A ring of one member's last DIGEST_POINTS_MAX digests, which are hashes of its applied state at
 * certain log indexes. Each index has a fixed slot. */
struct node_digest_ring {
    raft_id id; /* the member whose state hashes the ring holds, or RAFT_ID_NONE if unused */
    struct digest_point points[DIGEST_POINTS_MAX];
    raft_index sent; /* the log index up to which this node's state hashes were sent to the peer */
    /* the first log index at which the peer's state hash differs from this node's, or 0 */
    raft_index differs_at;
};

/* Hashes of the group's applied state on this and the other members, which are compared to detect
 * replicas that differ (peers/digests.c). */
struct group_digests {
    /* each member's state hashes; this node's come first */
    struct node_digest_ring rings[NODE_DIGEST_RINGS];
    raft_index index; /* the log index of this node's newest hash of its applied state */
    /* the log index since which this replica's state differs from that of a quorum, or 0 */
    raft_index diverged_at;
    bool has_differed; /* true once a ring's differs_at has been set */
};

/* This node's replica of a group, and its earlier replicas of the group (replica/lifecycle.c). */
struct group_replica {
    struct replica_past past; /* which earlier replicas of the group this node has destroyed */
    raft_id id;               /* the replica's id in the Raft cores */
    uint64_t joined;
    /* true if the replica will be destroyed; it drops messages and serves no requests */
    bool is_muted;
};

/* Where this node's replica keeps its rows: an LMDB table on disk, and `views`, which combine that
 * table with the memtables for reads (replica/lifecycle.c). */
struct group_storage {
    /* the last <number> used in the name kv.<group>.<number> of an LMDB table's directory */
    uint64_t table_number;
    char table_dir[512];
    struct table *table;
    struct views *views;
    struct kv_table *kv;
    uint64_t defrag_ns; /* when the table is due for a rewrite; 0 unless it is mostly free */
};

/* Values from the last output of the group's Raft core (host/core.c). */
struct group_core {
    /* the Raft output whose log writes and messages node_execute() is processing, or NULL */
    const struct raft_output *output;
    raft_index commit;
    raft_index applicable;
    uint64_t reads_ready_round;
    raft_index read_index;
    uint64_t deadline_ns;
};

/* The group's leader, as far as this node knows. If this node has no replica of the group, the
 * leader is taken to be the sender of the group's last status report. */
struct group_leader {
    raft_id id; /* the member id of the group's leader, or RAFT_ID_NONE if unknown */
    uint64_t since_ns;
    /* true if an append or heartbeat has come from the leader since the last turn of the event
     * loop */
    bool has_sent;
    /* The latest time at which this replica is known to have been up to date: it has applied all
     * entries committed by then. 0 if it never was. */
    uint64_t caught_up_ns;
    /* The time at which the leader announced a commit index that this replica has not applied yet;
     * 0 if there is no such index. The announced index and its term follow. */
    uint64_t target_ns;
    raft_index target_index;
    raft_term target_term;
};

/* The progress of applying committed entries (replica/apply.c). */
struct group_apply {
    struct buf *conf; /* the encoded Raft configuration at the applied index; NULL before entry 1 */
    /* the work of applying entries in this turn of the event loop: the bytes read and written, plus
     * KV_ROW_COST_BYTES for each row */
    uint64_t turn_bytes;
    /* true if committed entries remain, but the limit for one turn of the event loop is reached */
    bool has_more;
    bool is_stalled; /* true if applying entries waits because too many memtables await a flush */
    /* the size of the entries that were appended since the log or the table was last opened,
     * replaced or truncated, and are not applied yet */
    uint64_t backlog_bytes;
    raft_index replay_target;      /* the commit index known at startup */
    struct node_job *replay;       /* the log read whose entries are being applied */
    struct node_job *replay_ahead; /* the next log read, in progress or completed */
    struct node_prefetch prefetch; /* the request for the items that the next entries will read */
    raft_index prefetched_index;   /* the last entry whose items have been prefetched */
    uint64_t prefetched_position;  /* the queue_position of kv_prefetch_add() */
};

/* The state of freezing and flushing the replica's memtables (replica/flush.c). */
struct group_flush {
    raft_index durable_index; /* the index up to which entries are durable in the table */
    /* a random scale factor, in thousandths, for the size and age at which the active memtable is
     * frozen for flushing; it keeps replicas from all flushing at the same time */
    uint32_t memtable_permille;
    /* the factor of the active memtable's maximum age; above 1 if it has only renewals and ticks */
    uint32_t memtable_age_factor;
    uint64_t memtable_entries_bytes; /* the size of the log entries of the active memtable */
    uint64_t memtable_revision;      /* the group's revision when the active memtable was begun */
    /* when the active memtable got its first entry with that factor; 0 if it is empty */
    uint64_t memtable_began_ns;
    /* The node-wide sequence numbers of the frozen memtables, oldest first. The memtable with the
     * node's lowest number is flushed next. */
    uint64_t frozen_order[VIEW_FROZEN_MAX];
    raft_index stop_index; /* the index up to which a stopping node flushes before it exits */
    /* the log index up to which entries are flushed to the table as soon as they are applied */
    raft_index wanted_index;
    struct flush_point points[NODE_BACKUPS_MAX];
    struct flush_costs costs;
};

/* A flush that builds a new table (maintenance/rebuild.c). */
struct group_rebuild {
    bool is_needed;         /* true if LMDB cannot write the oldest frozen memtable in place */
    uint64_t check_ns;      /* the earliest time of the next attempt */
    uint64_t table_bytes;   /* the estimated size of the new table; 0 until it is estimated */
    uint64_t missing_bytes; /* the additional free space for which the rebuild waits */
};

/* The state of a damaged table (host/host.c, maintenance/repair.c). */
struct group_repair {
    bool is_damaged;
    bool is_unchecked; /* true while the table waits for its verification (maintenance/scrub.c) */
    enum table_marker mark;
    /* true if only single items are damaged, and applying an entry has not needed any of them */
    bool is_readable;
    bool is_last_resort; /* true if is_damaged and no healthy voter is connected */
    raft_id source;      /* the member that is asked for a snapshot to replace the damaged table */
    /* when the member asked for a snapshot was chosen, or last confirmed a request */
    uint64_t confirmed_ns;
    uint64_t chosen_ns;      /* when that member was chosen */
    uint32_t failures_count; /* the sources that have confirmed, and then stopped */
    uint64_t ask_ns;         /* when to next request a snapshot to replace the damaged table */
    /* the free space that the repair lacks, in bytes */
    uint64_t missing_bytes;
    bool is_log_full;  /* true if the replica accepts no entries until it is repaired */
    bool has_stand_in; /* true if storage.table is a stand-in without data */
    /* the table that the stand-in has replaced, until its last reader has ended; or NULL */
    const struct table *closing;
};

/* The failures of a replica's tables that were no evidence of damage. They are counted across
 * repairs, because their cause may not be in the table. */
struct group_suspicions {
    uint32_t count;
    uint64_t paused_until_ns; /* the time before which a suspect table stays out of service */
};

/* The check of a suspect table (maintenance/recheck.c). */
struct node_recheck {
    struct node_group *group; /* the group whose table is being checked, or NULL */
    struct table *table;      /* that table, once it is open */
    struct node_snapshot_job job;
};

/* The state of sending and installing this group's snapshots (snapshot/). */
struct group_snapshot {
    /* The snapshot being installed, or NULL. During an installation nothing is applied, frozen or
     * flushed. */
    struct node_receiving *installing;
    bool is_wanted;    /* true if a peer needs a snapshot from this leader */
    uint64_t check_ns; /* the time of the next search for a peer that needs a snapshot */
    uint32_t trails_count;
    struct snapshot_trail trails[SNAPSHOT_TRAILS_MAX];
    struct snapshot_delegation delegation;
    /* the last accepted request to send a snapshot: from a peer whose LMDB table is damaged, or
     * from the leader on behalf of a learner */
    struct repair_request repair;
    uint64_t repair_until_ns; /* the time at which `repair` expires */
    /* the estimated table size of the snapshot that was last offered to this replica, or 0 */
    uint64_t offered_bytes;
    uint32_t overruns_count; /* incoming snapshots that ran out of space since the last install */
    uint32_t stored_max;     /* the most chunks that an incoming snapshot has reached since then */
};

/* When a leader may next try to transfer its leadership (leadership/leader.c). */
struct group_transfer {
    /* the earliest time at which a node that must not stay leader next tries to transfer
     * leadership */
    uint64_t retry_ns;
    /* the earliest time at which a leader without free disk space next tries to transfer
     * leadership */
    uint64_t space_retry_ns;
    uint64_t drain_retry_ns;       /* the earliest time of a drained leader's next attempt */
    uint64_t drain_epoch;          /* the epoch of the placement at its last attempt */
    uint32_t drain_attempts_count; /* the number of its recent attempts */
};

/* The replica's log (host/core.c). */
struct group_log {
    raft_index base_index;
    raft_index deleted_index; /* the last entry that the retention has deleted since the start */
    uint64_t trim_ns;         /* the earliest time of the group's next trim (host/retention.c) */
    uint64_t entry_bytes_max; /* the size of the largest entry that this process has appended */
    /* the first log entry that must be kept for a peer that is sent a snapshot, or 0 */
    raft_index keep_from;
    /* true if the log must not be compacted, because the group's LMDB table will be replaced (for
     * repair or defragmentation) by a copy from which entries may have to be applied again */
    bool is_held;
    raft_index damaged_index; /* the last damaged entry that is waiting for its deletion, or 0 */
    bool is_dropping;         /* true while a log commit deletes entries up to damaged_index */
    bool is_verifying;
    struct log_install *install; /* the log operation that switches to a snapshot, or NULL */
    struct log_time time; /* the clock for the timestamps of entries that this node proposes */
    /* The log's last index and term at startup. */
    raft_index start_last_index;
    raft_term start_term;
    /* the query that checks the whole log for damage, after startup and periodically */
    struct node_log_query start_check;
};

/* The group's state for expiring keys and leases (requests/expiry.c). Their deadlines refer to the
 * lease clock, a logical clock that never runs faster than real time. The leader proposes ticks:
 * log entries that record this clock and delete whatever has expired. */
struct group_expiry {
    struct lease_clock clock;
    raft_term term; /* the term for which the leader's expiry state in this struct is valid */
    /* the log index of the last proposed entry that expires keys and leases */
    raft_index tick_index;
    /* the time, on `clock`, at which the leader proposes the next log entry that records this
     * clock, even if no key or lease has expired */
    uint64_t record_us;
    /* true if a log entry to expire keys and leases was due, but the leader could not propose it */
    bool is_blocked;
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
    struct group_throttle throttle;
    struct group_repair repair;
    struct group_rebuild rebuild;
    struct group_snapshot snapshot;
    struct group_suspicions suspicions;
    struct group_transfer transfer;
    struct group_log log;
    struct archive_wait archive_wait;
    struct group_digests digests;

    struct group_writes writes;
    struct group_reads reads;
    struct group_expiry expiry;
    struct group_hold hold;
    struct group_backfill backfill;
};

/* The meaning of the last reply from one of the initial member addresses (--view), while this node
 * finds or forms a cluster. */
enum bootstrap_reply {
    BOOTSTRAP_SILENT = 0,
    /* the replying node has no cluster, and was started with the same --view */
    BOOTSTRAP_NO_CLUSTER = 1,
    BOOTSTRAP_OTHER_SEEDS = 2,
    BOOTSTRAP_OTHER_ADDRESS = 3, /* the replying node reports another address for itself */
    /* the replying node is in a cluster of which this node is not a member */
    BOOTSTRAP_NOT_LISTED = 4,
    /* the replying node's initial configuration lists this node with another address */
    BOOTSTRAP_BAD_GENESIS = 5,
    /* the replying node is a cluster member and has sent the status of this node's request to
     * join */
    BOOTSTRAP_HAS_STATUS = 6,
    /* the replying node is in a cluster that was not yet asked to add this node */
    BOOTSTRAP_FOUND = 7,
};

struct bootstrap_address {
    struct member member;
    enum bootstrap_reply reply;
    /* the status of this node's request to join; valid for BOOTSTRAP_HAS_STATUS */
    enum join_status status;
    bool is_self;
    bool is_asked;  /* true while a reply from this address is outstanding */
    bool is_probe;  /* true if the last request asked only for the cluster's id */
    bool was_asked; /* true once a request has been sent to this address */
    bool has_replied;
    uint8_t formats; /* the newest data format version that the node at this address supports */
    struct store_id cluster_id; /* the cluster id in the last reply; zero if none */
};

#define NODE_JOINERS_MAX 16u

/* A node that asks to join the cluster, and the result of connecting back to it to verify its peer
 * address (cluster/joiner.c). */
struct node_joiner {
    /* the id of the joining node's data directory; zero if the slot is free */
    struct store_id store_id;
    char peer_address[ADDRESS_BYTES_MAX];
    bool is_called; /* true while this node awaits a reply from the joining node's peer address */
    bool has_reply;
    bool is_reached;  /* true if the last request to the peer address reached the joining node */
    bool is_reserved; /* true if the slot is kept for the next request of a reached node */
    uint8_t formats;  /* the newest data format version that the joining node supports */
    char zone[ZONE_BYTES_MAX];
    bool is_non_voting;
    uint64_t called_ns;
};

/* The batches of log operations that are given to the log writer thread (host/log_batch.c). */
struct node_commits {
    struct node_batch *oldest; /* the oldest batch in flight, or NULL */
    struct node_batch *newest;
    struct node_batch *free;
    uint64_t sequence;
    uint64_t busy_until_ns; /* the time until which the node counts as writing to many groups */
    uint64_t slow_sequence; /* the number of the newest log batch that was reported as slow */
    /* the sequence number of the newest log batch whose write to disk has timed out */
    uint64_t overdue_sequence;
    /* The start of the grace period after which the node exits because a log write has not
     * completed. */
    uint64_t overdue_ns;
    /* when this node last checked a log write that has exceeded its timeout */
    uint64_t overdue_check_ns;
    uint64_t trim_ns; /* when the next trim is due; 0 if none is needed, NODE_NEVER during one */
    uint32_t next_trimmed; /* the position in `groups` (modulo) that is examined next */
};

/* The state of a node that finds or forms a cluster (cluster/bootstrap.c). The initial member
 * addresses (--view) are also used later: a member without a leader asks them for the current
 * cluster layout. */
struct node_bootstrap {
    struct hash128 seeds_hash;
    /* The number of addresses in `seeds`, which this node contacts to find its cluster. They are,
     * in order: the addresses given with --view; the node to join through, if any; and, if this
     * node has replaced a damaged data directory, the members that the old directory listed. */
    uint32_t seeds_count;
    struct bootstrap_address seeds[2 * CLUSTER_MEMBERS_MAX + 1];
    bool is_joining;   /* true if the node joins a running cluster, and so never forms one */
    uint64_t ask_ns;   /* when to send the next round of bootstrap messages */
    uint64_t wait_ns;  /* the time until which the node waits for all replies before it joins */
    uint64_t pause_ns; /* the time between the last two rounds of bootstrap messages */
    uint32_t next;     /* the index in a large `seeds` of the next address to ask */
    /* true while a new cluster's initial configuration is being written to the log */
    bool is_writing;
    struct genesis genesis;
    char reported[1024];
    /* each group's first log entry while it is being written; otherwise NULL */
    struct buf *entries[NODE_GROUPS_MAX];
    struct node_joiner joiners[NODE_JOINERS_MAX];
};

/* The list of operators' requests to change the cluster's members or shards (sets of nodes), which
 * cluster/change.c executes. */
TL_LIST(change_list, node_change);
struct node_changes {
    struct change_list list;
    uint32_t count;
    /* the membership change request that a running loop over all such requests visits next; NULL at
     * the end or outside a loop */
    struct node_change *next;
    /* when to next check the waiting requests to change the cluster's membership */
    uint64_t check_ns;
};

/* Transfers of leadership: by request of operators (leadership/transfer.c), or by decision of this
 * node (leadership/leader.c). */
TL_LIST(transfer_list, node_leader_transfer);
struct node_leadership {
    struct transfer_list transfers; /* the leadership transfers that operators have requested */
    uint32_t transfers_count;
    uint64_t transfers_ended_count;
    /* the id of the last leadership transfer request that was forwarded to a leader */
    uint64_t transfer_sequence;
    bool is_leaving; /* true if the node is stopping and hands over the leadership of its groups */
    uint64_t leaving_until_ns;
    uint64_t prefer_ns; /* when to next check whether a group should move to its preferred leader */
};

/* The running flush, and the state that the memtables of all groups share (replica/flush.c). */
struct node_flush {
    struct node_flush_job job;
    struct node_group *group; /* the group being flushed, or NULL if no flush is running */
    raft_index index;
    uint64_t began_ns;
    uint64_t freezes_count;
    uint64_t recent_cost; /* the decaying sum of the costs of large flushes (node_write_cost()) */
    uint64_t recent_ns;   /* the same sum of their durations */
    uint64_t measured_bytes; /* the bytes that had been appended to the log at measured_ns */
    uint64_t measured_ns;
    /* the time until which the node counts as busy with writes, and so lets memtables exceed their
     * usual maximum age before it flushes them */
    uint64_t busy_until_ns;
    /* The number of groups with many recent writes, at least 1. Their memtables share the memory
     * limit of one memtable. */
    uint32_t busy_groups_count;
    /* true once a stopping node has chosen the index up to which it flushes each group */
    bool has_stop_index;
    bool is_abandoned; /* true once a stopping node has no time left for flushes */
};

/* Queries that read entries from the Raft log, and the damage that they find
 * (requests/log_query.c). */
TL_LIST(log_query_list, node_log_query);
struct node_log_queries {
    struct log_query_list queue; /* the queries in order of arrival, including the one being read */
    uint32_t count;              /* the number of queries from clients that read the Raft log */
    bool is_reading;    /* true while the log is being read, possibly for a canceled query */
    uint64_t damage_ns; /* when the node will exit because its log is damaged, or 0 */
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
    uint64_t sequence; /* the sequence number of the last write or read forwarded to a peer */
};

/* This node's data directory, its Raft log store, and its free disk space (host/host.c). */
struct node_store {
    struct store_id id;
    struct data_dir *data_dir;
    struct log_store *log;
    /* the last measurement of free space; renewed after NODE_SPACE_AGE_NS */
    struct node_space space;
    uint64_t space_read_ns;    /* when free space was last measured; 0 to force a new measurement */
    uint64_t unmeasured_bytes; /* the growth of the files that was announced since then */
    uint64_t backlog_bytes;    /* the sum of apply.backlog_bytes over all groups */
    uint64_t proposed_bytes;   /* the size of the writes that are proposed, but not appended yet */
    bool is_disk_full;         /* true while node_set_disk_full() simulates a full disk */
};

/* The state of the placement (the cluster's members and the location of replicas), which is stored
 * as a row in the metadata group 0 (cluster/members.c), and of reconfiguring the Raft groups to
 * match it (cluster/follow.c). */
struct node_membership {
    /* the revision of the row that stores the cluster layout, or 0 if there is none */
    uint64_t placement_revision;
    bool is_drained;  /* true if this node is a drained member */
    bool was_drained; /* true if this process has ever been drained */
    /* true if the row with the cluster layout is undamaged but cannot be decoded, which is then so
     * on every replica */
    bool is_row_invalid;
    /* the metadata group's applied index when the cluster layout was last read from that group */
    raft_index placement_index;
    struct restore restore; /* the progress of restoring the cluster from a backup */
    struct schedules schedules;
    /* a newer cluster layout from another member, not yet applied; or NULL */
    struct placement *hint;
    bool is_writing;
    /* the write of a change to the cluster layout that this node has decided itself */
    struct node_write write;
    bool has_new_peers; /* true if the network layer has yet to be told of changed members */
    uint64_t check_ns;  /* when the cluster's membership is next checked */
    uint64_t ask_ns; /* when to next ask other nodes for the cluster layout, or send it to them */
    uint32_t next_asked; /* the index of the next peer to ask, in a large cluster */
    uint32_t next_voter; /* the index of the next voter to ask, in a large cluster */
    /* since when the metadata group has had no known leader; 0 while it has one */
    uint64_t leader_lost_ns;
    uint64_t exit_ns; /* when this removed node exits, or 0 */
    /* since when this node has led the metadata group; valid while it leads */
    uint64_t leads_since_ns;
};

/* The progress of the node's startup, and whether another cluster lists this node's address as a
 * member (cluster/readiness.c). Each time is 0 until its event has happened. */
struct node_readiness_state {
    bool has_started; /* true once this process has been ready to serve clients */
    /* true once this process has seen an older member with this node's address, which this node is
     * therefore replacing */
    bool is_replacing;
    bool is_joiner; /* true if this process has added its store to an existing cluster */
    /* since when the starting node has lacked only leaders for groups outside its own shard (set of
     * nodes); it waits for those for a limited time before it reports itself ready */
    uint64_t waits_since_ns;
    uint64_t led_since_ns;        /* when the starting node first knew a leader of group 0, or 0 */
    uint64_t check_ns;            /* the earliest time of the starting node's next check */
    char reason[NODE_TEXT_BYTES]; /* why the node is not ready until check_ns */
    uint64_t called_until_ns;     /* the end of callers_warning */
    char callers_warning[NODE_TEXT_BYTES]; /* the warning of another cluster's calls */
    uint64_t alone_since_ns;               /* when this process formed a one-node cluster */
    /* until when this node assumes that it belongs to another cluster, which has contacted it and
     * lists its address as a member */
    uint64_t claimed_until_ns;
    char claimed_by[ADDRESS_BYTES_MAX];
};

/* The errors for lack of free space that were last logged (peers/space.c). TL_OK means that there
 * is enough space. */
struct node_space_log {
    enum tl_err own;
    /* the error for writes that may add data, in groups that this node leads */
    enum tl_err new_data;
    enum tl_err deletions; /* the error for writes that add no data, such as deletions */
    uint64_t next_ns;      /* the earliest time to log another change */
};

/* The pool of jobs that read the log (host/host.c). */
struct node_jobs {
    struct node_job *all;
    struct node_job *free;
};

/* The transfers of snapshots (snapshot/). */
struct node_snapshots {
    struct node_sending sendings[SNAPSHOT_SENDING_MAX];
    struct send_rate rate; /* the rate limit that all outgoing snapshots share */
    uint64_t send_ns;      /* the earliest time to send the next snapshot chunk */
    /* The number of consecutive snapshots that were sent in vain, because the log entries after
     * them were deleted meanwhile. Each one doubles the minimum rate for sending snapshots. */
    uint32_t outdated_count;
    struct node_receiving receivings[SNAPSHOT_RECEIVING_MAX];
    struct node_backup backups[NODE_BACKUPS_MAX * (1u + TABLETS_COUNT)];
    uint32_t backups_count; /* the length of the prefix of `backups` that has ever been used */
    struct node_defrag_status defrag;
    raft_group rewriting;              /* the group whose rewrite this node announces, or 0 */
    uint64_t announced_ns;             /* when that rewrite was announced, or has begun */
    uint64_t defrag_check_ns;          /* when the tables are next checked for free pages */
    struct node_snapshot_job retiring; /* the job that deletes a replaced table */
    struct node_group *rebuilding;     /* the group whose table is being rebuilt, or NULL */
    struct node_snapshot_job rebuild;  /* the job of that rebuild, which owns the new table */
    /* the earliest time to log again that a snapshot was refused for lack of space */
    uint64_t refused_ns;
    uint64_t jobs_check_ns; /* when the long jobs are checked next; 0 if there are none */
    bool pins_entries;      /* true if a long job kept log entries at the last check */
    struct aborted_job aborted[NODE_JOB_KINDS_COUNT];
    uint64_t cutting_until_ns; /* the time until which a slow cut for a peer counts as advancing */
};

/* The comparison of the hashes of this node's applied state with those of the other members
 * (peers/digests.c). */
struct node_digest_state {
    /* true if a local replica's state differs from the other replicas'; the node then serves no
     * client */
    bool is_diverged;
    /* true if the data directory records that its state differs from the other replicas' */
    bool is_marked;
    bool has_new;         /* true if there are state hashes that a peer may not have received */
    uint64_t deadline_ns; /* when to send the state hashes whose sending was delayed */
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
    bool is_stopping;

    /* The applied cluster layout (members and location of replicas), or the initial layout; NULL
     * without a cluster. */
    struct placement *placement;
    uint32_t peers_count;
    /* The members, including this node, according to the newest known cluster layout. */
    struct node_peer peers[CLUSTER_MEMBERS_MAX];
    raft_id peer_ids[CLUSTER_MEMBERS_MAX]; /* the ids of `peers`, packed for fast searches */
    struct node_reports reports;
    struct node_digest_state digests;
    struct node_space_log space_log;

    struct node_bootstrap bootstrap;
    struct node_membership membership;
    struct node_readiness_state readiness;
    struct node_changes changes;
    struct node_health health;
    struct node_replacement replacement;
    struct node_leadership leadership;
    struct node_replica_job replica_job;

    /* `groups` begins with the groups_count Raft groups that have a replica on this node, ordered
     * by id; the metadata group (id 0) is one of them. The groups without a replica follow, whose
     * writes are forwarded. There are routes_count groups in total. */
    uint32_t groups_count; /* number of local replicas; 0 until this node is a member */
    uint32_t routes_count;
    struct node_group *groups[NODE_GROUPS_MAX];
    uint64_t replayed_count;
    uint32_t first_applied; /* the position in `groups` (modulo) at which applying begins */

    struct node_commits commits;
    struct node_archives archives;
    struct node_jobs jobs;
    struct node_prefetches prefetches;
    struct node_flush flush;
    struct node_snapshots snapshots;
    struct node_scrub scrub;
    struct node_recheck recheck;

    struct node_requests requests;
    struct node_forwards forwards;
    struct node_attempts attempts;
    struct node_checkpoints checkpoints;
    struct node_fetches fetches;
    struct node_watches watches;
    struct history_pool histories;
    struct history_pool deletions; /* the memory of the histories of deletions */
    struct node_backfill backfill;
    struct node_outbox outbox;
    struct node_log_queries log_queries;

    struct node_metrics metrics;
};

/* Returns a byte limit, scaled down by options.limits_divisor. */
static inline uint64_t node_limit(const struct node *node, uint64_t bytes)
{
    return bytes / TL_MAX(node->options.limits_divisor, 1u);
}

#endif
