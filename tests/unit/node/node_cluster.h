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

#define CLUSTER_NODES 3u /* the usual size of a view */
#define CLUSTER_SITES 5u /* the sites that tests of small clusters use */
#define CLUSTER_SITES_MAX 12u
#define CLUSTER_NONE UINT32_MAX
#define CLUSTER_QUEUE_MAX 32768u
#define CLUSTER_MS 1000000ull
#define CLUSTER_S 1000000000ull

struct cluster;

/* A node of the test with its environment. Its data stay when it is stopped and started. */
struct site {
    struct cluster *cluster;
    uint32_t place;
    char address[64];
    char peer_address[64];
    char dir[128];
    struct node_options options; /* a test changes them before site_start() */
    int64_t clock_offset_us;
    uint64_t random;
    uint32_t features;   /* that it announces (enum hello_feature); set before site_start() */
    uint64_t free_bytes; /* of its file system; 0: what it really has */

    struct node *node; /* NULL: stopped */
    struct log_reader *reader;
    raft_id id;
    uint32_t peers_count; /* as last set */
    raft_id peers[RAFT_MEMBERS_MAX];
    uint64_t timer_ns;

    struct node_log_batch *batches[256];
    uint32_t batches_count;
    struct node_flush_job *flush;
    struct node_log_read *reads[256];
    uint32_t reads_count;
    struct node_snapshot_job *snapshots[8];
    uint32_t snapshots_count;
    struct node_prefetch_job *prefetches[NODE_PREFETCH_JOBS_MAX]; /* by number; NULL if free */

    /* What a test may set. */
    bool holds_log;
    bool holds_flush;
    bool holds_reads;
    bool holds_fetches;
    bool holds_prefetches;
    bool is_cold;
    bool holds_snapshots;
    bool holds_finish;     /* ... only those that finish a table */
    bool skews_rows;       /* the site diverges: its rows get a later time than their entries */
    bool lacks_data_group; /* as if it had no replica: node_find_group() finds none */
    uint64_t tick_ns;      /* added to its clock at each reading */
    uint64_t cut_chunk_ns; /* duration of a cut's chunk by its clock */
    bool reads_at_switch;  /* reads run between the commit of an install and its completion */
    bool is_mute;          /* its frames are dropped silently */
    bool is_raft_mute;     /* ... those of the raft class */
    size_t backlog;        /* reported for each peer */
    size_t queue_bytes;    /* larger frames find no space in a queue; 0: all do */
    enum tl_err log_err;   /* error of the next commit, which writes nothing */
    enum tl_err flush_err;
    enum tl_err read_err;
    enum tl_err snapshot_err; /* error of the next job, which is not executed */

    /* For the test to read. */
    uint32_t frames_count;  /* handed to send */
    uint32_t urgent_count;  /* of them, as urgent */
    uint32_t appends_count; /* frames of appends */
    uint32_t reports_count;
    uint32_t asks_count;
    uint32_t failures_count;
    int exit_code;
    struct tl_fault fault;
    uint32_t commits_count;
    uint32_t log_reads_count; /* of purpose NODE_LOG_READ_APPLY */
    char warning[512];        /* the last one */
    uint32_t gone_count;      /* log lines that say that a member has gone */
    uint32_t back_count;      /* ... that it is back */
    char space_events[256];   /* the log events about free space, each followed by a blank */
    uint32_t cuts_count;
    uint64_t ticked_ns; /* by tick_ns, so far */
    bool is_cutting;
    uint64_t cut_ns;           /* that the cut under way has taken */
    uint32_t reads_gone_count; /* ended with TL_ERR_COMPACTED */
};

struct parcel {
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
    struct parcel parcels[CLUSTER_QUEUE_MAX];
    uint32_t parcels_first;
    uint32_t parcels_count;
};

/* Sites with a view of `seeds_count` addresses; none is started. */
struct cluster *cluster_create(uint32_t seeds_count);
void cluster_destroy(struct cluster *cluster);

/* Options with which a log is compacted so early that a node that was away needs a snapshot. */
void cluster_compact_early(struct cluster *cluster);
/* The site, which is not in the view, joins the cluster through another one when it is started. */
void site_join(struct site *site, const struct site *through);
/* ... waits until it is added when it is started. */
void site_wait_to_be_added(struct site *site);

void site_start(struct site *site); /* asserts that it opens */
TL_MUST_CHECK enum tl_err site_try_start(struct site *site);
void site_kill(struct site *site); /* what is queued is lost */
void site_empty_disk(struct site *site);
/* Commits the oldest of the batches that the site holds. */
void site_commit_oldest(struct site *site, uint32_t count);
void site_start_all(struct cluster *cluster);

void cluster_cut(struct cluster *cluster, uint32_t a, uint32_t b);
void cluster_isolate(struct cluster *cluster, uint32_t a);
void cluster_heal(struct cluster *cluster);
/* The connection of one class is lost, and restored at once. */
void cluster_flap(struct cluster *cluster, uint32_t a, uint32_t b, enum peer_class class);

/* Executes all work that is due now, once; false: there was none. */
bool cluster_step(struct cluster *cluster);
/* Runs for this time, or until is_done(context) holds (NULL: never); returns whether it held. */
bool cluster_run(struct cluster *cluster, uint64_t span_ns, bool (*is_done)(void *context),
                 void *context);
void cluster_pass(struct cluster *cluster, uint64_t span_ns);

/* Starts all sites and runs until there is a leader and all are ready. Returns the leader of the
 * data group. */
uint32_t cluster_form(struct cluster *cluster);
/* The leader of the data group among the running; CLUSTER_NONE: none or several. */
uint32_t cluster_leader(const struct cluster *cluster);
bool cluster_is_ready(void *cluster);
uint32_t cluster_await_leader(struct cluster *cluster); /* asserts that there is one in 10 s */

/* A write and its result. */
struct effort {
    struct node_write write;
    uint32_t calls_count;
    enum tl_err err;
    struct kv_result result;
};
/* A put of key = value, or an append when is_append, keyed when idempotency_key is not 0. */
struct buf *effort_entry(const char *key, const char *value, bool is_append,
                         uint64_t idempotency_key, uint64_t causal_token_us);
TL_MUST_CHECK enum tl_err effort_start(struct effort *effort, struct site *site, struct buf *entry,
                                       uint64_t timeout_ns);
bool effort_is_over(void *effort);
/* Puts and runs until it is over. */
enum tl_err site_put(struct site *site, const char *key, const char *value,
                     struct kv_result *out_result);

/* A read and its result. */
struct glance {
    struct node_read read;
    uint32_t calls_count;
    enum tl_err err;
    bool is_ready_at_once;
};
TL_MUST_CHECK enum tl_err glance_start(struct glance *glance, struct site *site,
                                       enum node_consistency consistency, uint64_t causal_token_us,
                                       uint64_t timeout_ns);
bool glance_is_over(void *glance);

/* A leadership transfer and its result. */
struct handover {
    struct node_leader_transfer transfer;
    uint32_t calls_count;
    enum tl_err err;
};
/* Requests at `site` a transfer of the data group to `to`; NULL: to the best voter. */
TL_MUST_CHECK enum tl_err handover_start(struct handover *handover, struct site *site,
                                         const struct site *to);
void handover_await(struct handover *handover, struct site *site);
/* Both; returns the result. */
struct handover site_hand_over(struct site *site, const struct site *to);

/* A change of the placement and its result. */
struct request {
    struct node_change change;
    uint32_t calls_count;
    enum tl_err err;
};
/* `change` without its address and callback. about: NULL when it is about all members. */
TL_MUST_CHECK enum tl_err request_change(struct request *request, struct site *at,
                                         struct node_change change, const struct site *about);
bool request_is_over(void *request);

/* The value of a key as the site's views show it now, or NULL; in a static buffer. */
const char *site_get(struct site *site, const char *key);
raft_index site_applied(struct site *site);
void site_status(struct site *site, struct node_group_status *out_status);

#endif
