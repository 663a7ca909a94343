/* state.h - the state of a node and of its groups.
 *
 * Every folder of src/node reads all of it, and has embedded structs that it changes
 * (docs/architecture.md).
 *
 * Thread:     the loop thread.
 *
 * Invariants, checked by node_check():
 *   1. the counts in `requests` include every write, read and fetch in a list of this
 *      node, and no others; a fetch and its own read count as one.
 *   2. per replica, checked by node_group_check(): log.base_index <= flush.durable_index <=
 *      state.group.index <= core.applicable <= core.commit.
 *   3. a node that has failed sends nothing, hands out no job and answers no request before close.
 *   4. the groups are in the order that `groups` describes, and only those with a replica have
 *      anything proposed or read here.
 *   5. what is counted is within its limit.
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

#define NODE_DIGEST_RINGS (RAFT_MEMBERS_MAX + 1u) /* its own, and one for each other member */
#define NODE_NEVER UINT64_MAX
#define NODE_INCARNATIONS_MAX 4u /* processes of a peer whose promises are recorded separately */
#define NODE_SLOTS_MAX (NODE_REQUESTS_MAX + NODE_ADMIN_REQUESTS_MAX + NODE_RENEWALS_MAX)

#define SNAPSHOT_WINDOW_CHUNKS 8u /* sent, but not yet stored by the receiver */
#define SNAPSHOT_QUEUE_CHUNKS (2u * SNAPSHOT_WINDOW_CHUNKS)
#define SNAPSHOT_SENDING_MAX 2u
#define SNAPSHOT_RECEIVING_MAX 2u

/* The requests that wait. */
struct node_load {
    uint32_t count;
    size_t bytes; /* of the entries of the writes */
};

struct write_list {
    struct node_write *first;
    struct node_write *last;
};

/* The stage of the one entry of the outbox that is being sent (outbox/outbox.c). */
enum outbox_stage {
    OUTBOX_IDLE = 0,
    OUTBOX_ASKING,   /* its idempotency record is being read */
    OUTBOX_DOUBTFUL, /* the outcome of an earlier attempt is not known any more */
    OUTBOX_MARKING,  /* its mark is being written to the disk */
    OUTBOX_SENT,     /* its write is in progress */
    OUTBOX_DECIDED,  /* its result is known, and is not applied here yet */
};

struct read_list {
    struct node_read *first;
    struct node_read *last;
};

/* Writes that were accepted without a quorum. */
struct node_outbox {
    struct outbox entries;
    struct outbox_entry *unwritten; /* the first one that is not with the log writer; or NULL */
    uint64_t durable;               /* entries up to this number are on the disk */
    uint64_t time_us;               /* the last that a client got */
    struct write_list writes;       /* of clients, until their entries are durable */
    bool is_writing;
    struct outbox_op op;     /* the change that is being written */
    struct outbox_op change; /* the next one, without new entries */
    bool has_change;
    uint64_t check_ns; /* no entry to send is looked for before this time */
    /* By group: no entry is sent before this time. */
    uint64_t retry_ns[NODE_GROUPS_MAX];
    /* By group: the results of all removed entries are applied at this index. */
    raft_index executed[NODE_GROUPS_MAX];
    /* The entry that is being sent. */
    enum outbox_stage stage;
    uint64_t number;
    raft_group group;
    bool is_first_attempt;
    uint8_t record_key[HASH_BYTES];
    struct node_fetch fetch;
    struct node_write write;
    enum kv_status status; /* its result: DECIDED */
    uint64_t revision;
    raft_index index;
};

/* A batch that the log writer has, and the numbers with which the cores are notified when it is
 * durable. */
struct node_batch {
    struct node_log_batch log;           /* what the writer sees */
    uint64_t sequences[NODE_GROUPS_MAX]; /* of the cores' ops, in the order of log.ops */
    bool is_genesis;
    uint32_t entries_count;
    struct node_batch *next; /* towards newer ones in flight, or in the free list */
};

/* A log read. node.jobs has all of them until the node is closed. */
struct node_job {
    struct node_log_read read; /* what the carrier sees */
    bool is_in_flight;         /* given to the carrier */
    bool is_free;
    bool is_stale; /* a snapshot was installed after the read had begun */
    struct node_job *next_all;
    struct node_job *next_free;
};

/* A forwarded write at the leader. */
struct node_inbound {
    struct node_write write;
    struct node *node; /* its owner */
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

/* The parts of watches that follow one group (fetch/watch.c). They outlive its replica here. */
struct group_watches {
    uint32_t parts_count;
    bool is_local;       /* the parts follow this node's replica; otherwise the leader's reports */
    uint64_t current_ns; /* when the replica or a report was last known to be current */
    struct interval *idle;
    uint64_t dispatched; /* the idle parts have been compared with the events up to this revision */
    bool is_waking;      /* that comparison continues in the next turn */
    struct watch_part *waiting_first;
    struct watch_part *waiting_last;
    uint32_t waiting_count;
    uint32_t recheck_count; /* this many of the first waiting parts are to be woken */
    uint64_t reported;      /* the highest revision of the leaders' reports */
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
    int64_t work_left; /* in this turn */
    bool has_more;     /* the next turn continues at once */
    uint64_t check_ns; /* the next check of the groups' sources */
    struct prng prng;
    struct buf *events; /* see node_take_events() */
};

/* Reads of any group, with or without a replica on this node (fetch/). */
struct node_fetches {
    struct fetch_list lists[NODE_FETCH_STATES_COUNT]; /* by state */
    struct node_fetch *slots[NODE_SLOTS_MAX];         /* sent to a peer, by request_id */
    uint64_t check_ns; /* when the next deadline, pause or wait for a silent peer ends */
    struct buf *rows;  /* buffer for the results of this node; NULL until the first one */
    struct {
        raft_id peer;
        uint32_t count; /* of its fetches that this node carries out; 0: the place is free */
    } inbound[RAFT_MEMBERS_MAX];
};

/* The promises that one process of a peer has made to this process: for each group its replica, its
 * highest term, and the last entry that it acknowledged in that term. */
struct node_promises {
    uint64_t incarnation; /* identifies that process */
    raft_id replica[NODE_GROUPS_MAX];
    raft_term term[NODE_GROUPS_MAX];
    raft_index index[NODE_GROUPS_MAX];
};

/* The space left; UINT64_MAX bytes: not known. */
struct node_space {
    uint64_t free_bytes;     /* of the data directory's file system */
    uint64_t map_free_bytes; /* left until a table or the log reaches its limit */
    uint64_t reusing;        /* groups whose tables have free pages in place of free_bytes */
};

enum snapshot_job_kind {
    SNAPSHOT_JOB_CUT,     /* reader -> snapshot */
    SNAPSHOT_JOB_SPOOL,   /* snapshot -> snapshot; it uses the fields of its CUT */
    SNAPSHOT_JOB_READ,    /* snapshot, number -> chunk, a sealed frame */
    SNAPSHOT_JOB_RELEASE, /* snapshot -> */
    SNAPSHOT_JOB_STAGE,   /* dir, chunk -> stage */
    SNAPSHOT_JOB_WRITE,   /* stage, chunk -> stage */
    SNAPSHOT_JOB_FINISH,  /* stage -> table, open */
    SNAPSHOT_JOB_ABORT,   /* stage or table -> */
    SNAPSHOT_JOB_OPEN,    /* dir -> table, new and open */
    SNAPSHOT_JOB_COPY,    /* reader -> table, a copy that is open; info */
    SNAPSHOT_JOB_CHECK,   /* reader, check -> the same after a slice; neither after the last one */
};

/* While is_in_flight, the snapshot thread owns the contents; otherwise the owner of the job does.
 */
struct node_snapshot_job {
    enum snapshot_job_kind kind;
    bool is_in_flight;
    _Atomic bool is_canceled; /* set by the owner while the job is out, to end a cut early */
    raft_group group;
    const struct node_io *io; /* its clock bounds a cut */
    uint64_t began_ns;
    struct table_reader *reader; /* CUT */
    struct table *table;
    struct snapshot *snapshot;
    struct snapshot_stage *stage;
    struct table_check *check;  /* CHECK */
    uint64_t slice_bytes;       /* CHECK */
    struct snapshot_info *info; /* COPY: receives the description of the copy; borrowed */
    bool is_for_client;         /* CUT: without the history; READ: no frame around the chunk */
    bool lacks_space;           /* CUT: that is the stop_reason */
    uint32_t number;
    uint32_t chunk_limit; /* CUT */
    bool is_spooled;      /* CUT, SPOOL */
    struct buf *chunk;
    uint64_t free_bytes_min;          /* CUT: the cut ends when less space is left */
    uint64_t cut_ns_max;              /* CUT: the cut ends when it takes longer */
    const char *stop_reason;          /* CUT: why the cut ended early; NULL: it did not */
    const struct data_dir *data_dir;  /* CUT, STAGE */
    struct data_dir_table table_name; /* STAGE, OPEN: the table that is created */
    size_t map_bytes;
    size_t map_headroom_bytes;
    char dir[512]; /* CUT: of the node's data; otherwise of the table, which STAGE fills in */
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
    uint32_t failures_count; /* in a row */
    uint64_t retry_ns;       /* not before */
};

/* The part of the log that is kept until a peer has caught up after its snapshot. */
struct snapshot_trail {
    raft_id peer; /* RAFT_ID_NONE: no peer */
    raft_index from;
    uint64_t until_ns;
};

struct node_sending {
    enum sending_state state;
    raft_group group;
    raft_id peer;
    bool is_repair; /* the peer has asked for the snapshot (repair.c) */
    struct node_snapshot_job job;
    struct snapshot *snapshot; /* NULL while the job has it */
    struct snapshot_info info; /* from OFFERING on */
    raft_index keep_from;
    uint32_t acked; /* chunks the receiver has stored */
    uint32_t sent;
    uint32_t offers_count;
    uint32_t flushes_count;    /* of the table, since the transfer began */
    uint64_t table_file_bytes; /* when the transfer began */
    uint64_t began_ns;
    uint64_t cut_ns; /* how long the cut took */
    uint64_t progress_ns;
    uint64_t heard_ns;
    uint64_t reached_ns; /* when the peer was last connected */
    uint64_t offer_ns;   /* not before */
};

enum receiving_state {
    RECEIVING_FREE = 0,
    RECEIVING_COPYING, /* from this node's own table (defrag.c) */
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
    struct snapshot_stage *stage; /* STAGING, while the job does not have it */
    struct table *table;          /* READY and on */
    struct snapshot_info info;
    uint64_t table_number;
    struct buf *chunks[SNAPSHOT_QUEUE_CHUNKS]; /* a ring of received chunks that no job has yet */
    uint32_t chunks_first;
    uint32_t chunks_count;
    uint32_t arrived; /* number of the next chunk to be received */
    uint32_t stored;
    uint64_t began_ns;
    uint64_t heard_ns;
    struct snapshot_info copied; /* COPYING: the job's info */
    struct log_install install;  /* INSTALLING: what the log writer sees */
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
    enum tl_err error; /* why it has ended */
    raft_group group;
    struct node_read read;
    struct node_snapshot_job job;
    struct snapshot *snapshot;
    uint32_t chunks_count;
    uint64_t table_file_bytes; /* when the cut began */
    uint64_t used_ns;
    struct node_chunk_read *waiter;
};

enum scrub_stage { SCRUB_IDLE = 0, SCRUB_TABLE, SCRUB_LOG };

/* The background check of all tables and logs (snapshot/scrub.c). */
struct node_scrub {
    uint64_t pending; /* the groups that this pass has not completed; 0: there is no pass */
    enum scrub_stage stage;
    struct node_snapshot_job job; /* names the present group, and keeps the reader between slices */
    uint64_t table_number;        /* these two describe the table when its check began */
    uint64_t table_file_bytes;
    bool is_requested; /* another pass begins as soon as possible */
    bool is_urgent;    /* there are no pauses between the slices */
    uint64_t next_ns;  /* the pass continues at this time */
    uint64_t due_ns;   /* the next pass begins at this time */
    uint64_t began_ns;
    uint64_t ended_ns;
};

enum replica_job_state {
    REPLICA_JOB_NONE = 0,
    REPLICA_JOB_OPENING,    /* of a new replica: the snapshot thread creates and opens its table */
    REPLICA_JOB_CREATING,   /* ... the log writer records the id of the replica */
    REPLICA_JOB_DESTROYING, /* of an old one: the log writer empties its log, and returns its id */
    REPLICA_JOB_DELETING,   /* ... the snapshot thread deletes its table */
};

/* The creation or destruction of a tablet's replica; one at a time. */
struct node_replica_job {
    enum replica_job_state state;
    struct node_group *group;
    uint64_t joined;
    struct node_snapshot_job job; /* also has the table while the log writer is at work */
    uint64_t check_ns; /* time of the next check whether a replica is to be created or destroyed */
};

/* A member, self included. */
struct node_peer {
    struct member member;
    raft_id id;
    enum member_role role;
    bool is_up[PEER_CLASSES_COUNT];
    uint32_t features[PEER_CLASSES_COUNT]; /* enum hello_feature; 0 while it is down */
    bool has_clock;
    uint64_t clock_us;          /* its wall clock in its last message */
    uint64_t clock_read_ns;     /* this node's monotonic time when that message arrived */
    uint32_t log_commit_age_ms; /* of its oldest unfinished log commit, as last reported */
    struct node_space space;    /* as last reported; not used for this node itself */
    uint64_t heard_ns;          /* when its last frame arrived, or when it became a member */
    uint64_t up_since_ns;       /* of its raft connection; 0: it is down */
    bool is_refusing;           /* it has refused connections since: its process has ended */
    bool is_gone;               /* as last logged */
    uint64_t placement_epoch;   /* of the placement that it has applied, as last reported */
    uint64_t group_0_revision;  /* that it has applied, as last reported; not of self */
    uint64_t tentative_count; /* writes that it has still to send, as last reported; not of self */
    uint64_t reached;         /* the tablets whose leader it reaches, as last reported */
    uint64_t damaged;         /* the groups whose table is damaged there, as last reported */
    uint64_t digests_ns;      /* when digests were last sent to it */
    struct request_rate rates[TABLETS_COUNT]; /* of its clients, as last reported; not of self */
    struct snapshot_attempts snapshots[NODE_GROUPS_MAX];
    struct node_promises promises[NODE_INCARNATIONS_MAX]; /* per process, the newest last */
    uint32_t promises_count;
    uint32_t records_max; /* its --idempotency-records; 0: not reported */
    uint64_t
        judged_incarnation; /* the process whose disk was found to keep its promises; 0: none */
    uint64_t refused_incarnation; /* the process whose disk is an old copy; 0: none */
};

/* Digests of one member's state at the last DIGEST_POINTS_MAX indexes, each of which has its own
 * place. */
struct node_digest_ring {
    raft_id id; /* RAFT_ID_NONE: free */
    struct digest_point points[DIGEST_POINTS_MAX];
    raft_index sent;       /* of a peer: it was sent this node's digests up to this index */
    raft_index differs_at; /* of a peer: the first index with a different digest; 0: none */
};

/* Digests of the group's state at this and the other members (peers/digests.c). */
struct group_digests {
    struct node_digest_ring rings[NODE_DIGEST_RINGS]; /* own ones at 0 */
    raft_index index;                                 /* of the newest own one */
    raft_index diverged_at; /* it differs from a quorum since this index; 0: it does not */
};

/* Of a sharded cluster: the latest report of a tablet's leader (peers/reports.c). */
struct received_report {
    struct report_group content;
    raft_id from; /* RAFT_ID_NONE: nothing yet */
    uint64_t received_ns;
};

/* This node's replica of a group, and those that it had before (replica/lifecycle.c). */
struct group_replica {
    struct replica_past past; /* the destroyed ones */
    raft_id id;               /* in the cores */
    uint64_t joined;
    bool is_muted; /* it will be destroyed: it has no messages and serves no requests */
};

/* The rows of this node's replica (replica/lifecycle.c). */
struct group_storage {
    uint64_t table_number; /* the last <number> used for a table kv.<group>.<number> */
    char table_dir[512];
    struct table *table;
    struct views *views;
    struct kv_table *kv;
};

/* Of the core's last output (host/core.c). */
struct group_core {
    const struct raft_output *output; /* not NULL while an output is carried out */
    raft_index commit;
    raft_index applicable;
    uint64_t reads_ready_round;
    raft_index read_index;
    uint64_t deadline_ns;
};

/* The group's leader, as far as this node knows. Without a replica on this node it is the sender of
 * the last report. */
struct group_leader {
    raft_id id; /* RAFT_ID_NONE: not known */
    uint64_t since_ns;
    bool has_sent; /* a message, since the last turn */
    /* This replica has applied everything that was committed at this time; 0: never. */
    uint64_t caught_up_ns;
    /* The leader's commit index and term at a later time, which the replica is still applying. */
    uint64_t target_ns; /* 0: none */
    raft_index target_index;
    raft_term target_term;
};

/* Applying committed entries (replica/apply.c). */
struct group_apply {
    struct buf *conf; /* payload of the configuration at the applied index; NULL before entry 1 */
    uint64_t turn_bytes; /* the cost of the entries applied in this turn (kv_state.h) */
    bool has_more;       /* the limit of this turn is reached, and more entries can be applied */
    bool is_stalled;     /* there is no room for another frozen memtable */
    raft_index replay_target;      /* commit index known at start */
    struct node_job *replay;       /* entries read from the log, being applied */
    struct node_job *replay_ahead; /* the next read, in progress or completed */
};

/* The replica's memtables (replica/flush.c). */
struct group_flush {
    raft_index durable_index;   /* the entries up to here are durable in the table */
    uint32_t memtable_permille; /* this memtable is frozen at this share of the limits */
    uint64_t memtable_revision; /* the group's revision before the active memtable */
    uint64_t memtable_began_ns; /* when its first entry was applied; 0: it is empty */
    uint64_t frozen_order[VIEW_FROZEN_MAX]; /* the oldest first; the smallest is flushed next */
    raft_index drain_index;  /* to be flushed before a node that is being stopped ends */
    raft_index wanted_index; /* the entries up to here are flushed as soon as they are applied */
};

/* The state of a damaged table (host/host.c, snapshot/repair.c). */
struct group_repair {
    bool is_damaged;
    raft_id source;        /* the store that is asked for a snapshot */
    uint64_t confirmed_ns; /* when the source was chosen, or has last confirmed a request */
    uint64_t ask_ns;       /* the time of the next request */
};

/* Snapshots of this group (snapshot/). */
struct group_snapshot {
    struct node_receiving *installing; /* not NULL: nothing is applied, frozen or flushed */
    bool is_wanted;                    /* a peer needs one from this leader */
    uint64_t check_ns;                 /* no search for such a peer before this time */
    struct snapshot_trail trail;
    struct repair_request repair; /* the last request of a damaged peer that was accepted */
    uint64_t repair_until_ns;     /* the request is valid until this time */
};

/* When a leader may next try to transfer its leadership (leadership/leader.c). */
struct group_transfer {
    uint64_t retry_ns;       /* ... because it must not stay leader */
    uint64_t space_retry_ns; /* ... because its disk has no room */
};

/* The replica's log (host/core.c). */
struct group_log {
    raft_index base_index;
    raft_index keep_from; /* a snapshot in progress needs the entries from this index on; 0: none */
    bool is_held; /* no entry is deleted, because the table will be replaced by an older one */
    bool is_verifying;
    struct log_install *install; /* of the op that switches to a snapshot; otherwise NULL */
    struct log_time time;        /* of the entries proposed here */
    /* As found at start. */
    raft_index start_last_index;
    raft_term start_term;
    struct node_log_query start_check; /* of the whole log: after the replay, and by the scrub */
};

/* Writes that wait (requests/write.c). */
struct group_writes {
    struct write_list queued;
    struct write_list proposed; /* as proposed: by term, then index */
    struct write_list forwarded;
    uint64_t turn_bytes;   /* proposed or sent to the leader in this turn */
    bool has_more;         /* the limit of this turn is reached, and more writes are queued */
    bool awaits_entry;     /* a queued write can be proposed only after another entry is applied */
    raft_term marked_term; /* this leader has proposed a mark in this term (peers/formats.c) */
    uint32_t marked_formats;
};

/* The lease clock, and the ticks of a leader (requests/expiry.c). */
struct group_expiry {
    struct lease_clock clock;
    raft_term term;        /* the leadership to which the following fields belong */
    raft_index tick_index; /* the last tick that was proposed */
    uint64_t record_us;    /* a tick is due at this time of the clock at the latest */
    bool is_blocked;       /* the last tick that was due could not be proposed */
};

/* Reads that wait (requests/read.c). */
struct group_reads {
    struct read_list linearizable; /* by round */
    struct read_list causal;
};

struct node_group {
    struct node *node; /* owner */
    raft_group id;
    struct received_report report;
    struct group_replica replica;

    /* Without a replica on this node only storage.table_number and the leader are used. */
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

/* The last answer of an address of the view. */
enum bootstrap_reply {
    BOOTSTRAP_SILENT = 0,
    BOOTSTRAP_NO_CLUSTER = 1, /* has no cluster, and the same view */
    BOOTSTRAP_OTHER_VIEW = 2,
    BOOTSTRAP_OTHER_ADDRESS = 3, /* has another address for itself */
    BOOTSTRAP_NOT_LISTED = 4,    /* has a cluster of which this store is not a member */
    BOOTSTRAP_BAD_GENESIS = 5,   /* its genesis lists this store with another address */
    BOOTSTRAP_TOLD = 6,          /* a member of a cluster, which has answered with a birth word */
    BOOTSTRAP_FOUND = 7,         /* has a cluster, which has not been asked to add this store */
};

struct bootstrap_address {
    struct member member;
    enum bootstrap_reply reply;
    enum join_status word; /* BOOTSTRAP_TOLD */
    bool is_self;
    bool is_asked; /* the answer is outstanding */
    bool is_probe; /* ... to a note that asks only for the cluster's id */
    bool has_replied;
    uint8_t formats;            /* the newest ones that it knows */
    struct store_id cluster_id; /* of its last answer; zero: none */
};

#define NODE_JOINERS_MAX 16u

/* A store that asks to be taken in, and what came of calling it back (cluster/joiner.c). */
struct node_joiner {
    struct store_id store_id; /* zero: the place is free */
    char peer_address[ADDRESS_BYTES_MAX];
    bool is_called; /* the answer is outstanding */
    bool has_reply;
    bool is_reached; /* as last answered */
    uint8_t formats; /* the newest ones that it knows */
    uint64_t called_ns;
};

/* The batches of the log writer (host/log_batch.c). */
struct node_commits {
    struct node_batch *oldest; /* in flight */
    struct node_batch *newest;
    struct node_batch *free;
    uint64_t sequence;
    uint64_t slow_sequence;    /* of the newest batch that was reported as slow */
    uint64_t overdue_sequence; /* of the newest batch that took too long */
    uint64_t overdue_ns;       /* when that was noticed, or this process last continued */
    uint64_t overdue_check_ns; /* time of the last check */
};

/* How a node without a cluster finds or forms one (cluster/bootstrap.c). The view is also used
 * later: a member without a leader asks its addresses. */
struct node_bootstrap {
    struct hash128 view_hash;
    /* The view, followed by the node to join through, if there is one, and by the members that a
     * set-aside store knew. */
    uint32_t view_count;
    struct bootstrap_address view[2 * RAFT_MEMBERS_MAX + 1];
    bool is_joining;  /* joins a running cluster, and so forms none */
    uint64_t ask_ns;  /* when to ask again */
    uint64_t wait_ns; /* until then the node waits for all answers before it joins */
    bool is_writing;  /* a genesis is being written to the log */
    struct genesis genesis;
    char reported[1024];
    struct buf *entries[NODE_GROUPS_MAX]; /* being written; NULL otherwise */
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
    struct node_change *next; /* of a walk over the list; NULL: its end, or there is no walk */
    uint64_t check_ns;        /* time of the next check */
};

/* Transfers of leadership: by request of operators (leadership/transfer.c), or by decision of this
 * node (leadership/leader.c). */
struct transfer_list {
    struct node_leader_transfer *first;
    struct node_leader_transfer *last;
};
struct node_leadership {
    struct transfer_list transfers; /* requested by operators */
    uint32_t transfers_count;
    uint64_t transfers_ended_count;
    uint64_t transfer_sequence; /* request ids for the leader */
    bool is_leaving;            /* transfers the leadership of its groups */
    uint64_t leaving_until_ns;
    uint64_t prefer_ns; /* time of the next check for preferred leaders */
};

/* The flush that is running, and what memtables share (replica/flush.c). */
struct node_flush {
    struct node_flush_job job;
    struct node_group *group; /* NULL: no flush is running */
    raft_index index;
    uint64_t began_ns;
    uint64_t freezes_count;
    uint64_t measured_bytes; /* the bytes that had been appended to the log at measured_ns */
    uint64_t measured_ns;
    uint64_t busy_until_ns;     /* until then memtables may grow older than usual */
    uint32_t busy_groups_count; /* at least 1; their memtables share the memory of one */
    bool has_drain_index;       /* of a node that is being stopped: all drain_index are set */
};

/* Queries of the log, and the damage that they find (requests/log_query.c). */
struct log_query_list {
    struct node_log_query *first;
    struct node_log_query *last;
};
struct node_log_queries {
    struct log_query_list queue; /* in the order of their arrival, with the one being read */
    uint32_t count;              /* of clients */
    bool is_reading;             /* a read is in progress, possibly for a canceled query */
    uint64_t damage_ns;          /* when the node ends because damage was found; 0: none was */
    struct tl_fault damage;
};

/* Forwarded writes: those of this node by request id, and those of its peers
 * (requests/forward.c). */
struct node_forwards {
    struct node_write *slots[NODE_SLOTS_MAX]; /* by request_id */
    uint16_t slots_free[NODE_SLOTS_MAX];
    uint32_t slots_free_count;
    struct node_inbound *inbounds;
    struct node_inbound *inbounds_free;
    uint64_t sequence; /* of the last request to a peer, also of those in node_fetches */
};

/* The store: this node's data directory, and the space that it has left (host/host.c). */
struct node_store {
    struct store_id id;
    struct data_dir *data_dir;
    struct log_store *log;
    struct node_space space; /* at most NODE_SPACE_AGE_NS old when it is used */
    uint64_t space_read_ns;  /* 0: not yet */
    bool is_disk_full;       /* a fault (node_set_disk_full()) */
};

/* The placement's row in group 0 (cluster/members.c), and the steps that the placement requires
 * (cluster/follow.c). */
struct node_membership {
    uint64_t placement_revision; /* of the row; 0: there is none */
    bool is_row_invalid; /* an intact row does not decode, and so it fails on every replica */
    raft_index placement_index; /* group 0's applied index when the row was last read */
    struct restore restore;     /* the applied row RESTORE_KEY */
    struct placement *hint; /* a newer one from another member, not yet applied; otherwise NULL */
    bool is_writing;
    struct node_write write; /* for a change that the node itself has decided */
    bool has_new_peers;      /* io.set_peers() has to be called */
    uint64_t check_ns;       /* time of the next check */
    uint64_t ask_ns;         /* when other nodes are next asked for, or sent, the placement */
    uint64_t leader_lost_ns; /* since when group 0's leader is not known; 0: it is known */
    uint64_t leads_since_ns; /* since when this node leads group 0, if it does */
};

/* The progress of the node's start, and other clusters that call it (cluster/readiness.c). Times
 * are 0 until their event has happened. */
struct node_readiness_state {
    bool has_started;          /* this process has been ready */
    bool is_replacing;         /* this process has seen another member with its address */
    uint64_t waits_since_ns;   /* since when only leaders of optional groups are missing */
    uint64_t alone_since_ns;   /* when this process formed a one-node cluster */
    uint64_t claimed_until_ns; /* see node_is_claimed() */
    char claimed_by[ADDRESS_BYTES_MAX];
};

/* What the log last said about free space (peers/space.c). TL_OK means that there is enough. */
struct node_space_log {
    enum tl_err own;
    enum tl_err new_data;  /* the error of a write that may grow, in a group that this node leads */
    enum tl_err deletions; /* the error of other writes */
};

/* The reports that this node sends to the other members (peers/reports.c). */
struct node_reports {
    uint64_t sent_ns;     /* time of the last one; 0: report now */
    uint64_t deadline_ns; /* NODE_NEVER: no peer takes reports */
    /* The requests of this node's clients, from tablet 1 on. */
    uint64_t window_ns; /* the counts began at this time */
    uint64_t reads_counts[TABLETS_COUNT];
    uint64_t writes_counts[TABLETS_COUNT];
    struct request_rate rates[TABLETS_COUNT]; /* in the window before */
};

/* The log reads (host/host.c). */
struct node_jobs {
    struct node_job *all;
    struct node_job *free;
};

/* The transfers of snapshots (snapshot/). */
struct node_snapshots {
    struct node_sending sendings[SNAPSHOT_SENDING_MAX];
    struct send_rate rate;   /* of all together */
    uint64_t send_ns;        /* no chunk is sent before this time */
    uint32_t outdated_count; /* successive snapshots that took longer than the log is kept */
    struct node_receiving receivings[SNAPSHOT_RECEIVING_MAX];
    struct node_backup backups[NODE_BACKUPS_MAX];
    struct node_defrag_status defrag;
    struct node_snapshot_job retiring; /* of a replaced table */
    uint64_t refused_ns;               /* when one without room may be logged again */
};

/* The comparison of this node's states with those of the other members (peers/digests.c). */
struct node_digest_state {
    bool is_diverged;     /* a group's replica has diverged: no client is served any more */
    bool is_marked;       /* the data directory is marked as diverged */
    bool has_new;         /* a peer may need them */
    uint64_t deadline_ns; /* when to send digests that were delayed */
};

/* The requests of all groups (requests/). */
struct node_requests {
    struct node_load clients;
    struct node_load admin;  /* of group 0; clients cannot use these slots */
    uint32_t renewals_count; /* touches and renewals of leases in slots of their own */
    uint64_t check_ns;       /* time of the next check */
    bool has_new;            /* since the pass began */
    struct write_list writes_ending;
    struct read_list reads_ending;
};

struct node {
    /* Constant after open, but for the space in the store. */
    struct node_io io;
    struct node_options options; /* strings are the node's copies */
    struct node_store store;
    raft_id self;
    struct prng prng;
    uint64_t incarnation; /* of this process: random, not 0 */

    uint64_t now_ns; /* read once per call from outside */
    bool is_failed;
    bool is_abandoned; /* its start has failed: closing */
    bool is_draining;

    struct placement *placement; /* the applied one, or that of the genesis; NULL: no cluster */
    uint32_t peers_count;
    struct node_peer peers[RAFT_MEMBERS_MAX]; /* of the newer placement; with this node */
    struct node_reports reports;
    struct node_digest_state digests;
    struct node_space_log space_log;

    struct node_bootstrap bootstrap;
    struct node_membership membership;
    struct node_readiness_state readiness;
    struct node_changes changes;
    struct node_leadership leadership;
    struct node_replica_job replica_job;

    /* First the groups_count groups with a replica on this node, by number; group 0 is one of them.
     * Then the groups without one, whose writes are forwarded. routes_count groups in total. */
    uint32_t groups_count; /* 0 until this node is a member */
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

/* A limit in bytes, divided by options.limits_divisor. */
static inline uint64_t node_limit(const struct node *node, uint64_t bytes)
{
    return bytes / TL_MAX(node->options.limits_divisor, 1u);
}

#endif
