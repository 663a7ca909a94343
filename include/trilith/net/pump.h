/* pump.h - runs a node in production: threads, queues, the uv loop and peer connections.
 *
 * Role:       Implements node_io with a log writer thread, a flusher thread, a background thread, a
 *             thread for snapshots, prefetcher threads, a peer transport with three connections for
 *             each pair of nodes, and a timer. Runs node_turn() once in each turn of the loop. No
 *             lower layer uses threads or locks.
 * Thread:     the loop thread (the one that runs the uv loop).
 * Errors:     pump_open() returns those of node_open() and listen_sockets_open(), with a message in
 *             *out_fault. Later storage errors end the process with exit code 4 (node_io.fail).
 * Limits:     the constants below.
 */

#ifndef TL_PUMP_H
#define TL_PUMP_H

#include "trilith/node/node.h"
#include "trilith/security/credentials.h"

struct pump;
struct uv_loop_s;

/* An unreachable peer is tried again after at most PUMP_BACKOFF_MAX_MS: longer waits prolong an
 * outage (etcd-io/etcd#14653: after a partition of 12-20 s there was no leader for 26 s). */
#define PUMP_CONNECT_TIMEOUT_MS 200u /* timeout for connecting to one address of a peer */
/* Timeout of a DNS lookup. It is long because a resolver asks its second name server only after
 * five seconds, the default of resolv.conf(5), and does so for each name of the search list. */
#define PUMP_LOOKUP_TIMEOUT_MS 30000u
#define PUMP_BACKOFF_MIN_MS 20u
#define PUMP_BACKOFF_MAX_MS 250u
/* How long sent bytes may stay unacknowledged (TCP_USER_TIMEOUT). */
#define PUMP_USER_TIMEOUT_MS 2000u
#define PUMP_KEEPALIVE_S 4u /* the longest time for which a node sends nothing on a connection */
#define PUMP_SILENCE_S 10u /* the time without a received byte after which a connection is closed */
#define PUMP_HELLO_TIMEOUT_MS 1000u
/* Timeout for the reply to a bootstrap message, after connecting. */
#define PUMP_ASK_TIMEOUT_MS 1000u
#define PUMP_SUCCESSION_TIMEOUT_MS 10000u /* timeout for the last frames of a replaced connection */
/* Limits of the frames that wait to be sent on one connection. */
#define PUMP_QUEUE_BYTES_MAX (32u * 1024u * 1024u)
#define PUMP_QUEUE_FRAMES_MAX 4096u
/* Limit of accepted connections that have not sent a hello. At the limit, a new connection closes
 * the oldest connection of the source address that has the most. */
#define PUMP_PREAUTH_MAX 128u

struct pump_options {
    struct node_options node;
    /* The host for listen_sockets_open(); NULL for the host of the peer address. */
    const char *peer_listen_host;
    uint16_t peer_listen_port;             /* 0 for the port of the peer address */
    const struct credentials *credentials; /* borrowed until pump_destroy(); NULL for no TLS */
    /* A function that is called just before a storage failure ends the process; may be NULL. */
    void (*on_storage_failure)(void);
};

/* Counters of the transport, for /metrics. */
struct pump_metrics {
    uint64_t connections_accepted_count;
    /* Connections closed because of invalid data, a wrong cluster, an unknown store id, a wrong
     * version, or no hello within PUMP_HELLO_TIMEOUT_MS. */
    uint64_t connections_refused_count;
    uint64_t garbage_count;         /* connections refused for an invalid frame */
    uint64_t foreign_cluster_count; /* connections refused as coming from another cluster */
    uint64_t secret_count;          /* connections refused because the secrets differ */
    uint64_t connects_count;
    uint64_t connect_failures_count;
    /* Frames dropped because the peer's queue was full or it had no connection. */
    uint64_t frames_dropped_count;
    uint64_t bytes_sent_count;
    uint64_t bytes_received_count;
    struct histogram loop_lag_us;     /* length of loop turns, poll excluded */
    struct histogram loop_cpu_us;     /* thread CPU time of loop turns, poll included */
    uint64_t loop_major_faults_count; /* page faults of the loop thread that have read the disk */
    /* Duration of log_store_commit(), without the time in the writer's queue. */
    struct histogram log_commit_us;
    uint64_t log_queue_depth;   /* batches that wait for their commit */
    uint64_t node_events_count; /* events that the node has logged, at any level */
};

/* The counters of the connections to one peer. */
struct pump_peer_metrics {
    uint64_t bytes_sent_count;
    uint64_t bytes_received_count;
    uint64_t send_failures_count;   /* frames and pings that met no connection, or a full queue */
    struct histogram round_trip_us; /* the times from pump_ping_peers() to the replies */
};

#define PUMP_SLOW_COMMIT_NS 20000000ull

/* The times for which the node has waited for its disk. Only differences between two samples have a
 * meaning, and they may be negative on a machine that lacks processors. */
struct pump_disk_times {
    bool is_known; /* false if the kernel does not report the times of threads */
    /* The time of log commits above PUMP_SLOW_COMMIT_NS, less the waits for a processor. */
    int64_t log_ns;
    /* The time of flushes in which their thread neither used a processor nor waited for one. */
    int64_t flush_ns;
};

/* Opens the node, binds the peer port, starts the threads. The loop is borrowed; turns happen while
 * the caller runs it. */
enum tl_err pump_open(const struct pump_options *options, struct uv_loop_s *loop,
                      struct pump **out_pump, struct tl_fault *out_fault);
/* Undoes pump_open() if the start fails after it, before the caller has run the loop. Restores the
 * data directory to its earlier state. */
void pump_abandon(struct pump *pump);
struct node *pump_node(struct pump *pump);
/* Returns the addresses at which the node listens for peers, as listen_sockets_describe() does. */
const char *pump_listening(const struct pump *pump);
const struct pump_metrics *pump_get_metrics(const struct pump *pump);
/* Returns a peer's counters, which are borrowed until the next turn, or NULL if `id` is no peer. */
const struct pump_peer_metrics *pump_get_peer_metrics(struct pump *pump, raft_id id);
/* Measures the round trip to each peer once. */
void pump_ping_peers(struct pump *pump);
/* Returns the times so far. This reads two files of /proc. */
struct pump_disk_times pump_get_disk_times(const struct pump *pump);

/* Closes the peer connections whose secret has been removed from the secret file, and replaces
 * those that do not use the file's first line. Must be called after each credentials_reload(). */
void pump_apply_secrets(struct pump *pump);
/* Returns the number of connections to peers that do not use the first line of the secret file. */
uint32_t pump_count_outdated(const struct pump *pump);

/* Requests a turn of the node before the loop sleeps. The HTTP front end calls this after each call
 * into the node. It is cheap and idempotent. */
void pump_wake(struct pump *pump);

/* Transfers the leadership of the node's groups (node_hand_over()), then calls on_handed_over on
 * the loop, within NODE_HAND_OVER_MAX_NS. Called once, before pump_stop(). */
void pump_hand_over(struct pump *pump, void (*on_handed_over)(void *context), void *context);
/* Stops the node (bounded by timeout_ns), then calls on_stopped on the loop: all threads have
 * ended and all handles are closed. Called once. */
void pump_stop(struct pump *pump, uint64_t timeout_ns, void (*on_stopped)(void *context),
               void *context);
/* Closes the node and frees the pump. Called after on_stopped. Accepts NULL. */
void pump_destroy(struct pump *pump);

#endif
