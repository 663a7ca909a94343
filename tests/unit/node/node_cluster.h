/* node_cluster.h - up to twelve nodes over real stores, in one thread and in virtual time.
 *
 * Role:       Implements node_io with queues, which a test can delay, fail, disconnect and inspect.
 *             All events are in a deterministic order; only the store ids are random.
 * Thread:     the test's.
 *
 * Time does not pass while there is work to do. When there is none, it jumps to the next deadline,
 * so that a test of a 5 s timeout takes as long as its disk writes.
 */

#ifndef TL_TESTS_NODE_CLUSTER_H
#define TL_TESTS_NODE_CLUSTER_H

#include "tmpdir.h"
#include "trilith/node/admin.h"
#include "trilith/node/status.h"

#define CLUSTER_NODES 3u /* the number of initial members in most tests */
#define CLUSTER_SITES 5u /* the number of nodes that tests of small clusters may use */
#define CLUSTER_SITES_MAX 12u
#define CLUSTER_NONE UINT32_MAX
#define CLUSTER_QUEUE_MAX 32768u
#define CLUSTER_MS 1000000ull
#define CLUSTER_S 1000000000ull

struct cluster;

/* A site is a test node with its simulated environment. Its data directory survives restarts. */
struct site {
    struct cluster *cluster;
    uint32_t place;
    char address[64];
    char peer_address[64];
    char dir[128];
    /* The node's options, which a test may change before site_start(). */
    struct node_options options;
    int64_t clock_offset_us;
    uint64_t random;
    uint32_t formats;    /* the format version that the node announces; set before site_start() */
    uint64_t free_bytes; /* the simulated free disk space; 0 for the real amount */

    struct node *node; /* the running node, or NULL while it is stopped */
    struct log_reader *reader;
    raft_id id;
    uint32_t peers_count; /* the number of peers in the node's last set_peers() call */
    raft_id peers[RAFT_MEMBERS_MAX];
    uint64_t timer_ns; /* the node's next deadline, on the cluster's clock */
    bool needs_turn;   /* whether the node has had an input since its last turn */

    struct node_log_batch *batches[256];
    uint32_t batches_count;
    struct node_flush_job *flush;
    uint32_t busy_flushes_count; /* the finished flushes that had is_busy */
    bool was_flush_busy;         /* is_busy of the last finished flush */
    struct node_log_read *reads[256];
    uint32_t reads_count;
    struct node_snapshot_job *snapshots[8];
    uint32_t snapshots_count;
    /* The pending jobs that load table pages into the page cache; NULL for a free slot. */
    struct node_prefetch_job *prefetches[NODE_PREFETCH_JOBS_MAX];

    /* A test sets the following fields to inject delays and faults. */
    bool is_paused; /* whether the node does not run, while its connections stay open */
    bool holds_log;
    bool holds_flush;
    bool holds_reads;
    bool holds_fetches;
    bool holds_prefetches;
    bool is_cold;
    bool holds_snapshots;
    bool holds_finish; /* whether the last step of receiving a snapshot is stalled */
    bool skews_rows; /* whether the node stores wrong row timestamps, so that its state diverges */
    /* Whether node_find_group() pretends that the node has no replica of the data group. */
    bool lacks_data_group;
    uint64_t tick_ns;         /* the time added to the node's clock at each reading */
    uint64_t snapshot_job_ns; /* the least time between two snapshot jobs or slices */
    uint64_t cut_chunk_ns;    /* the simulated time needed to create one snapshot chunk */
    /* Whether to simulate a race: pending log reads run after an installed snapshot has replaced
     * the log on disk, but before the node is notified. */
    bool reads_at_switch;
    bool is_mute;        /* whether all frames that the node sends are dropped */
    bool is_raft_mute;   /* whether the Raft frames that the node sends are dropped */
    size_t backlog;      /* the send queue size that is reported for every peer */
    size_t queue_bytes;  /* the largest frame that a send queue accepts; 0 for no limit */
    enum tl_err log_err; /* the error with which the next log commit fails, without writing */
    enum tl_err flush_err;
    enum tl_err read_err;
    /* The error with which the next snapshot job fails, without running. */
    enum tl_err snapshot_err;

    /* The following fields record the node's activity, for the test to check. */
    uint32_t frames_count; /* the number of frames that the node has sent */
    uint32_t urgent_count;
    uint32_t appends_count; /* the number of frames sent with Raft append messages */
    uint32_t reports_count;
    uint32_t asks_count;
    uint32_t failures_count;
    int exit_code;
    struct tl_fault fault;
    uint32_t commits_count;
    uint32_t log_reads_count; /* the number of disk reads of log entries that are to be applied */
    char warning[512];        /* the last warning that the node has logged */
    uint32_t gone_count;      /* the number of log lines that report a member as down */
    uint32_t back_count;      /* the number of log lines that report a member as up again */
    uint32_t advices_count;   /* the number of log lines that advise --gap-filling */
    /* The names of the events that the node has logged about free disk space, separated by
     * spaces. */
    char space_events[256];
    uint32_t cuts_count;
    uint64_t ticked_ns;       /* the total time that tick_ns has added to the node's clock */
    uint64_t snapshot_ran_ns; /* when the last snapshot job ran */
    bool is_cutting;
    uint64_t cut_ns;           /* the simulated time spent on the snapshot that is being created */
    uint32_t reads_gone_count; /* the number of log reads that failed with TL_ERR_COMPACTED */
};

struct packet {
    uint32_t from;
    uint32_t to;
    enum peer_class class;
    struct buf *frame;
    bool is_ask;
};

struct cluster {
    uint64_t now_ns;
    char dir[TMPDIR_PATH_BYTES_MAX];
    struct member addresses[CLUSTER_SITES_MAX];
    struct site sites[CLUSTER_SITES_MAX];
    bool is_cut[CLUSTER_SITES_MAX][CLUSTER_SITES_MAX];
    bool is_connected[CLUSTER_SITES_MAX][CLUSTER_SITES_MAX];
    bool has_stale_links; /* whether the next step has to update is_connected */
    struct packet packets[CLUSTER_QUEUE_MAX];
    uint32_t packets_first;
    uint32_t packets_count;
};

/* Creates a test cluster with `seeds_count` initial members, without starting any node. */
struct cluster *cluster_create(uint32_t seeds_count);
void cluster_destroy(struct cluster *cluster);

/* Makes all nodes compact their logs so early that a node that was down needs a snapshot. */
void cluster_compact_early(struct cluster *cluster);
/* Makes heartbeats rarer under sanitizers, for tests that wait for minutes of virtual time. Call it
 * before the nodes start. */
void cluster_beat_slowly(struct cluster *cluster);
/* Configures a node that is not an initial member to join through the node `through` at startup. */
void site_join(struct site *site, const struct site *through);
/* Configures a node to wait at startup until an operator adds it to the cluster. */
void site_wait_to_be_added(struct site *site);

void site_start(struct site *site); /* Starts a node, and asserts that it opens successfully. */
enum tl_err site_try_start(struct site *site);
void site_kill(struct site *site); /* Stops a node as in a crash, discarding its queued work. */
void site_empty_disk(struct site *site);
/* Commits the `count` oldest of the node's delayed log batches. */
void site_commit_oldest(struct site *site, uint32_t count);
void site_start_all(struct cluster *cluster);

void cluster_cut(struct cluster *cluster, uint32_t a, uint32_t b);
void cluster_isolate(struct cluster *cluster, uint32_t a);
void cluster_heal(struct cluster *cluster);
/* Drops and immediately restores one connection between nodes `a` and `b`: the connection for Raft
 * messages, bulk data or forwarded requests, as selected by `class`. */
void cluster_flap(struct cluster *cluster, uint32_t a, uint32_t b, enum peer_class class);

/* Executes the work that is due at the current virtual time. Returns false if there was none. */
bool cluster_step(struct cluster *cluster);
/* Runs the cluster for span_ns or until the optional condition is_done(context) holds. Returns
 * whether the condition held. */
bool cluster_run(struct cluster *cluster, uint64_t span_ns, bool (*is_done)(void *context),
                 void *context);
void cluster_pass(struct cluster *cluster, uint64_t span_ns);

/* Starts the nodes and waits until all are ready. Returns the index of the data group's leader. */
uint32_t cluster_form(struct cluster *cluster);
/* Returns the index of the running node that leads the data group, or CLUSTER_NONE unless there is
 * exactly one. */
uint32_t cluster_leader(const struct cluster *cluster);
bool cluster_is_ready(void *cluster);
/* Waits for a leader and returns its index. Fails the test after 10 virtual seconds. */
uint32_t cluster_await_leader(struct cluster *cluster);

/* A write request that a test has submitted, and its result. */
struct write_op {
    struct node_write write;
    uint32_t calls_count;
    enum tl_err err;
    struct kv_result result;
};
/* Returns the log entry for a put, or for an append if is_append is set. An idempotency_key of 0
 * means that the write has none. */
struct buf *write_op_entry(const char *key, const char *value, bool is_append,
                           uint64_t idempotency_key, uint64_t causal_token_us);
enum tl_err write_op_start(struct write_op *write_op, struct site *site, struct buf *entry,
                           uint64_t timeout_ns);
bool write_op_is_done(void *write_op);
/* Puts a value through the given node, and runs the cluster until the write completes. */
enum tl_err site_put(struct site *site, const char *key, const char *value,
                     struct kv_result *out_result);

/* A read request that a test has submitted, and its result. */
struct read_op {
    struct node_read read;
    uint32_t calls_count;
    enum tl_err err;
    bool is_ready_at_once;
};
enum tl_err read_op_start(struct read_op *read_op, struct site *site,
                          enum node_consistency consistency, uint64_t causal_token_us,
                          uint64_t timeout_ns);
bool read_op_is_done(void *read_op);

/* A leadership transfer and its result. */
struct handover {
    struct node_leader_transfer transfer;
    uint32_t calls_count;
    enum tl_err err;
};
/* Asks the node `site` to transfer the data group's leadership to `to`, or to the best voter if
 * `to` is NULL. */
enum tl_err handover_start(struct handover *handover, struct site *site, const struct site *to);
void handover_await(struct handover *handover, struct site *site);
/* Requests a leadership transfer, waits for it to end, and returns the result. */
struct handover site_hand_over(struct site *site, const struct site *to);

/* A request to change the cluster's members or shards, and its result. */
struct request {
    struct node_change change;
    uint32_t calls_count;
    enum tl_err err;
};
/* Submits a membership or shard change at the node `at`, filling in its address and callback.
 * `about` is the affected node, or NULL for a cluster-wide change. */
enum tl_err request_change(struct request *request, struct site *at, struct node_change change,
                           const struct site *about);
bool request_is_over(void *request);

/* Returns the key's current value on this node in a static buffer, or NULL if the key is absent. */
const char *site_get(struct site *site, const char *key);
raft_index site_applied(struct site *site);
void site_status(struct site *site, struct node_group_status *out_status);

#endif
