/* node.h - the host of a node's Raft groups: an event-driven object between the consensus cores and
 * the outside (HTTP, sockets, threads, disks), which it uses through an I/O table.
 *
 * Role:       Bootstraps and restarts the node, drives the Raft cores, applies entries, flushes
 *             memtables, forwards writes and serves reads. Uses no thread, lock, socket or clock,
 *             so production (src/net) and the simulator drive the same code.
 * Thread:     the loop thread; node_io functions are called on it and never call back into the node
 *             before they return.
 * Ownership:  documented at each function and field.
 * Errors:     a storage error ends the process through io.fail (exit 4); nothing is acknowledged
 *             after it. The exception is a damaged table of a data group, which a peer replaces.
 * See also:   requests.h, admin.h and status.h declare what the HTTP front end asks of the node.
 *
 * A turn consists of any number of node_on_* and client calls, and then one node_turn(). That makes
 * a pass over the groups, and a few more if callbacks have started requests. Each pass issues at
 * most one log batch for all groups, sends each peer its messages in one or two frames (more if
 * they are large), and applies committed entries.
 */

#ifndef TL_NODE_H
#define TL_NODE_H

#include "trilith/store/data_dir.h"
#include "trilith/wire/digest_report.h"
#include "trilith/wire/fetch.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/frame.h"
#include "trilith/wire/restore.h"
#include "trilith/base/histogram.h"
#include "trilith/kv/kv_state.h"
#include "trilith/base/log.h"
#include "trilith/store/log_store.h"
#include "trilith/store/prefetch.h"
#include "trilith/placement/placement_change.h"

#define NODE_GROUPS_MAX LOG_STORE_GROUPS_MAX
#define NODE_DATA_GROUP 1u       /* the group of all keys in a cluster without shards */
#define NODE_APPLY_TURN_MAX 512u /* limit of entries applied in one turn */
/* The limit of the total cost, in bytes, of the entries applied in one turn. */
#define NODE_APPLY_TURN_BYTES (512u * 1024u)
/* The time after which a turn applies at most one more entry of each group. */
#define NODE_APPLY_TURN_NS 5000000ull
/* The limit of the bytes of writes that one turn proposes or forwards. */
#define NODE_PUSH_TURN_BYTES (512u * 1024u)
/* memory for the histories of deletions of all groups, before the limits divisor */
#define NODE_DELETIONS_BYTES (32u * 1024u * 1024u)
#define NODE_BOOTSTRAP_ASK_INTERVAL_NS 100000000ull
/* The longest time that a stopping leader waits for its successor. */
#define NODE_HAND_OVER_MAX_NS 1000000000ull
/* The limit of a group's memtables that wait for their flush. A backup may freeze one more. */
#define NODE_FROZEN_MAX 2u
#define NODE_LOG_COMMIT_SLOW_NS 500000000ull /* a log commit that takes longer is reported */

/* The unsent bytes in a peer's connection at which the peer is sent no further entries. Entries
 * that are not queued in the connection cost no memory, and the Raft core can still decide not to
 * send them. */
#define NODE_BACKLOG_BYTES_MAX RAFT_BACKLOG_BYTES_MAX

struct node;

/* The log operations of one pass over the groups. The node owns the batch; the log writer borrows
 * it until node_on_log_done(). */
struct node_log_batch {
    uint32_t ops_count;
    struct log_op ops[NODE_GROUPS_MAX];
    uint64_t issued_ns;
    uint64_t sequence;
    struct node_log_batch *next; /* link in the log writer's queue */
};

/* A job that calls table_sweep(table, memtable, &sweep), and then table_free_buffers(table,
 * is_busy). The node owns the job, which stays valid until node_on_flush_done(). */
struct node_flush_job {
    raft_group group;
    struct table *table;
    const struct memtable *memtable;
    struct sweep sweep;
    bool is_busy;
};

/* A job that calls prefetch_run(prefetch). The node owns the job, which stays valid until
 * node_on_prefetch_done(). */
#define NODE_PREFETCH_JOBS_MAX 4u
struct node_prefetch_job {
    uint32_t number; /* below NODE_PREFETCH_JOBS_MAX; differs between the jobs that are in flight */
    struct prefetch *prefetch;
};

/* A read of log entries, for a lagging peer, a replay, the check of one record, or a query. */
#define NODE_LOG_READ_ENTRIES_MAX 4096u
struct node_log_read {
    raft_group group;
    raft_index first;
    raft_index last;
    size_t bytes_max;
    enum {
        NODE_LOG_READ_PEER,
        NODE_LOG_READ_APPLY,
        NODE_LOG_READ_VERIFY,
        NODE_LOG_READ_QUERY
    } purpose;
    raft_id peer;
    bool keeps_last_only; /* true to read and check all entries, but return only the last one */
    /* Filled by node_log_read_execute(); the node releases the entries. */
    struct buf *entries[NODE_LOG_READ_ENTRIES_MAX];
    uint32_t entries_count;
    struct hash128 previous_hash; /* hash of the entry before entries[0], if entries_count > 0 */
    struct node_log_read *next;
};
/* Executes a log read, on the thread of the reader. Returns the errors of log_reader_read(). */
enum tl_err node_log_read_execute(struct node_log_read *read, struct log_reader *reader,
                                  struct tl_fault *out_fault);

/* A step of a snapshot transfer: taking (cutting), reading or staging a snapshot, or opening or
 * deleting a table. */
struct node_snapshot_job;

/* The I/O table, through which the node reaches clocks, disks and the network. Every job is
 * completed exactly once, later, by its node_on_* function. */
struct node_io {
    void *context;
    uint64_t (*now_ns)(void *context);   /* monotonic clock that includes suspended time */
    uint64_t (*clock_us)(void *context); /* wall clock; never used for safety */
    void (*random)(void *context, void *out_bytes, size_t count);
    /* Queues the batch for log_store_commit(). Batches are committed in order, and several waiting
     * batches share a commit. node_on_log_done() is then called for each batch, in order. */
    void (*log_commit)(void *context, struct node_log_batch *batch);
    void (*flush)(void *context, struct node_flush_job *job);
    void (*log_read)(void *context, struct node_log_read *job);
    /* Queues the job for node_snapshot_job_run(); node_on_snapshot_done() follows. The jobs of each
     * node_snapshot_job_thread() run one at a time, in order. */
    void (*snapshot)(void *context, struct node_snapshot_job *job);
    /* Runs the job concurrently with all others. NULL to do without prefetches. */
    void (*prefetch)(void *context, struct node_prefetch_job *job);
    /* Returns whether pages of the tables have recently had to be read from the disk. Is called
     * before every read of a table, if there is a `prefetch` function. */
    bool (*is_cold)(void *context);
    /* Sends a sealed frame and takes ownership of it. Returns false if the frame was dropped for
     * lack of a connection, so that the peer certainly does not receive it. */
    bool (*send)(void *context, raft_id peer, enum peer_class class, struct buf *frame);
    /* Sends a small frame of the raft class like `send`, but the frame may overtake earlier
     * frames. */
    bool (*send_urgent)(void *context, raft_id peer, struct buf *frame);
    /* Returns the number of unsent bytes in the peer's raft connection. When the number falls below
     * NODE_BACKLOG_BYTES_MAX, another node_turn() follows. */
    size_t (*backlog)(void *context, raft_id peer);
    /* Sets the members to connect to; connections to others are closed. `members` is borrowed and
     * may contain this node, which is ignored. */
    void (*set_peers)(void *context, const struct store_id *cluster_id,
                      const struct member *members, uint32_t members_count);
    /* Sends a sealed FRAME_BOOTSTRAP to peer_address and takes ownership of it.
     * node_on_bootstrap_reply() follows with the payload of the reply, or with NULL if the
     * connection is refused or closed, no reply comes within a second, or the name is not resolved
     * within 30 s. A second call for an address whose name is still being resolved is merged with
     * the first. */
    void (*ask)(void *context, const char *peer_address, struct buf *frame);
    /* Sets the monotonic time by which node_turn() has to be called; replaces the previous one. */
    void (*set_timer)(void *context, uint64_t deadline_ns);
    /* Returns whether a fetch that is ready must wait for a later turn, as it does after the long
     * scans of many other clients. Only tests set this function; if it is NULL, no fetch is
     * delayed. */
    bool (*delays_fetch)(void *context, const struct fetch *fetch);
    /* Prints the fault and ends the process with exit_code, which is 4 if storage has failed and 3
     * if this store was removed from the cluster. May return before the process ends. */
    void (*fail)(void *context, int exit_code, const struct tl_fault *fault);
    void (*log)(void *context, enum log_level level, const char *event, const char *format,
                va_list args);
};

#define NODE_REPLACE_AFTER_NS 600000000000ull /* the default of --replace-after */

/* The signs that someone will need more than the newest events (node_demand_history()). */
enum node_history_reason {
    NODE_HISTORY_COMPACT,  /* a client of etcd expects all revisions since its Compact */
    NODE_HISTORY_READ,     /* a read or watch needs old events, or has further pages */
    NODE_HISTORY_MEMBER,   /* a member has gone away, so its watchers will resume elsewhere */
    NODE_HISTORY_DELETION, /* the deletion of a range would displace its own beginning */
    NODE_HISTORY_PEER,     /* a peer has had the sign NODE_HISTORY_READ, and its readers may move */
    NODE_HISTORY_REASONS_COUNT
};

struct node_options {
    const char *address; /* this node's "host:port"; copied, like all strings in the options */
    /* The "host:port" for peers; a member uses the address in the placement instead. */
    const char *peer_address;
    /* initial members in order, including this node; store ids are zero */
    const struct member *seeds;
    uint32_t seeds_count;      /* number of members in `seeds`; at least 1 */
    const struct member *join; /* a member of a running cluster to join through, or NULL */
    bool waits_to_be_added;    /* true if a node without a cluster neither forms nor seeks one */
    char zone[ZONE_BYTES_MAX]; /* --zone; "" for none */
    bool is_non_voting;        /* --non-voting, which applies when the store becomes a member */
    /* The shards of a cluster that this node forms from its view; both 0 for no shards. */
    uint16_t shards_count;   /* --shards */
    uint16_t replicas_count; /* --replicas: members in each shard */
    /* The reason why `seeds` and `join` are invalid for a node without a cluster, or NULL if they
     * are not known to be invalid. */
    const char *bootstrap_refusal;
    const char *data_dir;
    bool allow_any_fs;
    uint32_t data_groups_count;   /* number of data groups without shards; default 1 */
    uint64_t log_retain_bytes;    /* size of the log that is retained (--log-retain) */
    uint64_t log_prefill_bytes;   /* size of the log's file that is preallocated; default 128 MiB */
    size_t log_map_bytes;         /* size limit of the log; default 64 GiB */
    size_t table_map_bytes;       /* size limit of each table (--map-size) */
    size_t map_headroom_bytes;    /* size of each LMDB map beyond its limit; default 64 GiB */
    uint64_t election_timeout_ns; /* Raft's election timeout (--election-timeout) */
    /* How much longer a node that has seen pauses waits for a silent leader; default 1.2 s. With 0
     * it is never patient. */
    uint64_t patience_ns;
    uint64_t heartbeat_interval_ns; /* Raft's heartbeat interval; default 50 ms */
    /* The time from a memtable's first entry until it is frozen; default 5 s. Under load the time
     * is up to 6 times as long. */
    uint64_t memtable_age_ns;
    uint64_t flush_bytes; /* --flush-memory */
    /* The part of flush_bytes that is used while the flushes keep up easily; default 56 MiB. */
    uint64_t small_flush_bytes;
    /* The highest factor of the size of memtables, and of their age under load; at most
     * MEMTABLE_SCALE_MAX; 0 means 1. */
    uint32_t memtable_scale;
    /* The memory that is left for the page cache. With 0, no flush sweeps. */
    uint64_t page_cache_bytes;
    /* entries between two state digests; default 256, less in the simulator */
    uint32_t digest_interval;
    uint32_t memtable_rows_max; /* 0 for MEMTABLE_ROWS_MAX; smaller in the simulator */
    uint64_t log_cache_bytes;   /* 0 for RAFT_CACHE_BYTES_MAX; smaller in the simulator */
    uint32_t limits_divisor;    /* divisor of byte limits for small machines and tests; 0 means 1 */
    /* 0 for SNAPSHOT_CHUNK_LIMIT_DEFAULT; smaller in the simulator */
    uint32_t snapshot_chunk_bytes;
    uint32_t idempotency_records; /* --idempotency-records; 0 to use the limit in each command */
    bool has_tentative_writes;    /* --tentative-writes */
    size_t history_bytes;         /* --history */
    size_t history_extra_bytes;   /* the further memory for events on demand; default 0 */
    uint64_t history_demand_ns;   /* 0 for HISTORY_DEMAND_NS; shorter in the simulator */
    bool awaits_restore;          /* --await-restore */
    uint64_t scrub_interval_ns;   /* --scrub-interval; 0 to scrub only on request */
    uint64_t replace_after_ns;    /* --replace-after; 0 to replace no member */
    uint64_t remove_after_ns;     /* --remove-after; 0 to remove no member */
    uint64_t defrag_after_ns;     /* --defrag-after; 0 to rewrite tables only on request */
    bool fills_gaps;              /* --gap-filling */
    bool skips_start_check;       /* --skip-start-check */
    /* The highest format version of a new cluster; default FORMATS_NEWEST, less in tests. */
    uint8_t bootstrap_formats;
    /* The free space that the leader and a quorum need to accept writes that may add data; default
     * 128 MiB. Other writes are accepted down to a quarter of this amount. */
    uint64_t free_bytes_min;
};

/* Sets all fields to 0 or to the default named in their comment. log_retain_bytes, table_map_bytes,
 * election_timeout_ns, flush_bytes, history_bytes, scrub_interval_ns and replace_after_ns get the
 * defaults of their options (base/option_table.h). */
void node_options_init(struct node_options *options);

/* Opens the data directory, recovers the log and all groups, and logs how many entries have to be
 * replayed (event=recovered). Sends nothing before the first node_turn(). `io` and `options` are
 * copied, with their strings. Every option must be in range (node_options_init).
 *
 * Returns the errors of data_dir_open(), log_store_open() and table_open(), and
 *   TL_ERR_INVALID  the store has no cluster, and there is a bootstrap_refusal, or the view does
 *                   not contain `address`, contains an address twice, or is too long
 *   TL_ERR_FOREIGN  the store was removed from its cluster
 *   TL_ERR_CORRUPT  log and table contradict each other */
enum tl_err node_open(const struct node_options *options, const struct node_io *io,
                      struct node **out_node, struct tl_fault *out_fault);
/* Frees the node. All jobs must have completed, or the threads that ran them must have ended.
 * Requests that still wait end with TL_ERR_STOPPING or TL_ERR_UNKNOWN. Accepts NULL. */
void node_close(struct node *node);
/* Frees a node whose start has failed before its first turn, like node_close(). Also deletes the
 * store if node_open() has created it. */
void node_abandon(struct node *node);

void node_turn(struct node *node);

/* Returns the log store, for the threads that execute the commits and reads of node_io. Valid until
 * node_close(). */
struct log_store *node_log_store(struct node *node);

raft_id node_self(const struct node *node);
/* Returns the "host:port" for peers: from the placement, or from the options if the placement does
 * not list this store. */
const char *node_peer_address(const struct node *node);

/* ---- events ---- */
void node_on_log_done(struct node *node, struct node_log_batch *batch, enum tl_err err,
                      const struct tl_fault *fault);
void node_on_flush_done(struct node *node, struct node_flush_job *job, enum tl_err err,
                        const struct tl_fault *fault);
void node_on_log_read_done(struct node *node, struct node_log_read *job, enum tl_err err,
                           const struct tl_fault *fault);
void node_on_snapshot_done(struct node *node, struct node_snapshot_job *job, enum tl_err err,
                           const struct tl_fault *fault);
void node_on_prefetch_done(struct node *node, struct node_prefetch_job *job);
/* Executes a snapshot job. May be called on any thread, and accesses only the job. */
enum tl_err node_snapshot_job_run(struct node_snapshot_job *job, struct tl_fault *out_fault);
enum node_thread {
    NODE_THREAD_SNAPSHOTS,  /* the thread for work on whole tables, for which no request waits */
    NODE_THREAD_BACKGROUND, /* the thread of node_io.log_read() */
};
/* Returns the thread on which the job should run. */
enum node_thread node_snapshot_job_thread(const struct node_snapshot_job *job);
/* Handles the borrowed payload of a frame. `peer` is the sender according to the connection's
 * hello. If this returns TL_ERR_INVALID, the caller closes the connection and counts the frame as
 * garbage. */
enum tl_err node_on_frame(struct node *node, raft_id peer, enum frame_type type,
                          struct bytes payload);
/* Reports that part of a frame has arrived on the raft connection of `peer`. */
void node_on_partial_frame(struct node *node, raft_id peer);
/* Reports that the connection of a class to a peer came up or went down.
 *
 * formats     the newest format version that the peer knows (formats.h)
 * is_refused  false in the call that reports the loss of the connection. True in a second call for
 *             the same class if a new connection was refused, so the peer's process has ended. */
void node_on_peer_up(struct node *node, raft_id peer, enum peer_class class, uint32_t formats);
void node_on_peer_down(struct node *node, raft_id peer, enum peer_class class, bool is_refused);
/* Handles a FRAME_BOOTSTRAP from any node. Returns the sealed reply, or NULL if the payload does
 * not decode. */
struct buf *node_on_bootstrap(struct node *node, struct bytes payload);
/* Handles the reply to node_io.ask(). Returns false if the name in `peer_address` resolves to
 * several addresses and the next request should go to the next of them. */
bool node_on_bootstrap_reply(struct node *node, const char *peer_address,
                             const struct bytes *payload);

/* ---- stopping ---- */
/* Transfers the leadership of every group that this node leads, now or later. Requests are served
 * as before. node_is_handed_over() is true when the node leads no group, no other voter can lead,
 * or NODE_HAND_OVER_MAX_NS have passed. */
void node_hand_over(struct node *node);
bool node_is_handed_over(const struct node *node);
/* Refuses new requests with TL_ERR_STOPPING, and flushes all applied entries. node_is_stopped() is
 * true when no request waits and the flushes are complete. */
void node_stop(struct node *node);
bool node_is_stopped(const struct node *node);
/* Cancels the flush of a stopping node, and begins no other. The next start applies the unflushed
 * entries again from the log. */
void node_abandon_flushes(struct node *node);

#endif
