/* net_world.h - runs the real event loop driver (pump.h) with a fake node, log store and table.
 *
 * Several pumps run on one loop. The scripted node follows the test and counts its calls. The test
 * also controls the duration and the errors of the stores. Threads, sockets and timers are real. */

#ifndef TL_TEST_NET_WORLD_H
#define TL_TEST_NET_WORLD_H

#include <pthread.h>
#include <uv.h>

#include "trilith/net/pump.h"

#define WORLD_EVENTS_MAX 256u

struct node {
    struct node_io io;
    struct store_id store_id;
    char peer_address[32];
    /* The test sets the following fields to script the node. */
    void (*on_turn)(struct node *node); /* an optional hook, called whenever the node runs */
    /* Whether the leadership handover at shutdown stays unfinished until the test completes it. */
    bool is_stop_slow;
    /* Whether the node sends a high-priority frame as soon as a Raft connection is up. */
    bool speaks_first;
    enum tl_err frame_reply;
    bool is_misled; /* whether the node rejects all bootstrap replies as useless */
    /* The following fields record the calls that the node has received. */
    uint32_t turns_count;
    uint64_t turn_ns; /* the time of the last call of node_turn() */
    bool is_handing_over;
    bool is_handed_over; /* set by the test to finish the leadership handover */
    bool is_stopping;
    bool is_stopped;
    bool is_inside; /* whether a node function is running; detects reentrant calls */
    uint32_t up_counts[PEER_CLASSES_COUNT];
    /* The format version that the peer last announced, by connection type. */
    uint32_t formats[PEER_CLASSES_COUNT];
    /* The number of lost peer connections by type, excluding refused connections. */
    uint32_t down_counts[PEER_CLASSES_COUNT];
    uint32_t refused_counts[PEER_CLASSES_COUNT];
    uint32_t frames_count;
    uint64_t frame_sizes[WORLD_EVENTS_MAX]; /* the payload sizes of the first frames received */
    uint64_t frames_bytes;
    uint64_t frames_hash; /* a running hash of all received payloads */
    raft_id frame_from;
    raft_id partial_from;
    uint32_t partials_count;
    uint32_t bootstraps_count;
    uint32_t bootstrap_replies_count;
    uint32_t bootstrap_refusals_count;
    char bootstrap_reply[64];
    /* The following fields record completed disk jobs, in order of completion. */
    uint32_t logs_done_count;
    struct node_log_batch *logs_done[WORLD_EVENTS_MAX];
    enum tl_err log_errs[WORLD_EVENTS_MAX];
    uint32_t flushes_done_count;
    enum tl_err flush_err;
    uint32_t reads_done_count;
    uint32_t snapshots_done_count;
    uint32_t prefetches_done_count;
    enum tl_err read_err;
    enum tl_err snapshot_err;
    char fault_reason[160];
};

/* A fake prefetch job that waits at a barrier, so that it ends only if the jobs run in parallel. */
struct prefetch {
    pthread_barrier_t *barrier;
};

/* A fake snapshot job that counts how often it was executed. */
struct node_snapshot_job {
    uint32_t runs_count;
    bool is_short; /* whether the job finishes without using the fake storage */
};

/* The following functions control the fake storage that all nodes share. They are thread-safe. */
void world_stores_hold(void); /* Blocks commits, flushes and reads until world_stores_release(). */
void world_stores_release(void); /* Resumes the blocked storage operations. */
/* Makes all further storage operations fail with the given error. */
void world_stores_fail(enum tl_err err, const char *reason);
uint32_t world_commits_count(void);
/* Waits until `count` log commits have begun, without running the event loop. */
void world_wait_commits(uint32_t count);
uint32_t world_commit_ops(uint32_t i); /* Returns the number of operations in log commit `i`. */

extern uv_loop_t world_loop;
/* The credentials that world_open() gives to new nodes. */
extern const struct credentials *world_credentials;
void world_init(void);
void world_fini(void); /* Checks that all nodes are closed and no libuv handle is left. */

/* Returns a port that is free at every address of the machine. No other test gets the port until
 * this process ends. */
uint16_t world_free_port(void);
/* Returns the store id of test node `number`. Larger numbers give larger ids. */
struct store_id world_id(uint8_t number);

/* Starts a test node with the id world_id(number). If *port is 0, a free port is chosen and stored
 * there. */
struct pump *world_open(uint8_t number, uint16_t *port);
/* Starts a test node as world_open() does, but listens on `listen_host` instead of 127.0.0.1. */
struct pump *world_open_at(uint8_t number, const char *listen_host, uint16_t *port);
/* Stops a test node, waits until it has stopped, and frees it. */
void world_close(struct pump *pump);
/* Tells a test node its cluster's members, given as parallel arrays of node numbers and ports. */
void world_set_peers(struct pump *pump, uint8_t cluster, const uint8_t *numbers,
                     const uint16_t *ports, uint32_t count);

/* Runs the event loop until is_done() holds, and returns false on a timeout. The function does not
 * wake the loop in between, so a missing wake-up in the code under test is detected. */
bool world_run(bool (*is_done)(void *context), void *context, uint32_t timeout_ms);
void world_run_for(uint32_t ms);

/* Returns a valid FRAME_RAFT frame with a pseudo-random payload. */
struct buf *world_frame(size_t payload_bytes, uint64_t seed);

/* Returns a nonblocking listening socket, with which a test can act as a peer. */
int world_listen(uint16_t *out_port);
/* Returns a blocking socket that is connected to a local port. */
int world_connect(uint16_t port);
/* Connects to a local port with the given receive buffer size, or the kernel's default for 0. */
int world_connect_with(uint16_t port, int receive_bytes);
void world_write(int fd, struct bytes bytes);
/* Runs the loop until `count` bytes have been read. */
void world_read(int fd, uint8_t *bytes, size_t count);

#endif
