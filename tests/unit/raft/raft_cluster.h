/* raft_cluster.h - Raft instances with simulated disks and a simulated network.
 *
 * Role:       Processes Raft's output as a real node does, but delivers a message or finishes a
 *             write only when the test asks for it. Checks election safety and state machine safety
 *             after each step.
 * Thread:     pure.
 * Ownership:  per call; the cluster owns Raft instances, entries and queued messages.
 */

#ifndef RAFT_CLUSTER_H
#define RAFT_CLUSTER_H

#include <stdio.h>

#include "trilith/raft/raft.h"

#define CLUSTER_NODES_MAX CLUSTER_MEMBERS_MAX
#define CLUSTER_GROUP 7u
#define CLUSTER_T_NS 300000000ull /* the election timeout of all test nodes */
#define CLUSTER_BEAT_NS 50000000ull
#define CLUSTER_OPS_MAX RAFT_OPS_IN_FLIGHT_MAX
#define MS 1000000ull

/* A copy of a pending log write. Raft's own description of the write is only valid temporarily. */
struct cluster_op {
    uint64_t sequence;
    raft_index truncate_from;
    raft_index first; /* the index of the first entry to write, if entries_count > 0 */
    uint32_t entries_count;
    struct buf **entries;
    bool has_hard_state;
    struct raft_hard_state hard_state;
    bool is_install;
    struct raft_install install;
};

/* A snapshot in transit between two test nodes. */
struct cluster_snapshot {
    raft_id from;
    raft_id to; /* the snapshot's receiver, or RAFT_ID_NONE if there is no snapshot */
    struct raft_base base;
    struct raft_conf conf;
};

struct cluster_node {
    raft_id id;
    struct raft *raft; /* the Raft instance, or NULL while the node is down */
    uint64_t now_ns;
    struct raft_conf conf; /* the Raft configuration at the start of the node's log */
    uint64_t starts_count;
    uint64_t token_first; /* the id of the node's first read request, shown as 1 in transcripts */

    /* The following fields are the simulated disk, which survives a restart. */
    struct raft_hard_state hard_state;
    struct raft_base base;
    struct buf **entries; /* the stored log; entries[i] has the index base.index + 1 + i */
    uint32_t entries_count;
    uint32_t entries_capacity;
    raft_index applied;

    struct cluster_op ops[CLUSTER_OPS_MAX]; /* the pending log writes, oldest first */
    uint32_t ops_count;
    /* The snapshot being installed, kept so that its sender can be notified. */
    struct cluster_snapshot installing;
    bool holds_apply;     /* whether the node stops applying entries, as with a slow table */
    bool holds_log_reads; /* whether log reads stay pending instead of being served at once */
    struct raft_log_read log_read;
    bool has_log_read;

    struct raft_output output; /* the work that Raft has requested and that is still to be done */
    enum raft_role role;       /* the Raft role last printed in the test's transcript */
    raft_term term;
    raft_index commit;

    /* Raft's configuration when it was last compared with the disk. */
    struct raft_conf checked_conf;
    bool is_conf_checked; /* whether checked_conf is current; cleared by a write or a restart */
};

struct cluster {
    uint32_t nodes_count;
    struct cluster_node nodes[CLUSTER_NODES_MAX]; /* the nodes; nodes[i] has the id i + 1 */
    uint64_t seed;
    struct raft_conf first_conf; /* the cluster's initial Raft configuration */
    uint32_t append_entries_max; /* the maximum number of entries per append; 0 for the default */
    uint32_t inflight_messages_max;
    uint64_t cache_bytes_max;
    /* Whether messages are dropped, indexed by sender and receiver. */
    bool is_cut[CLUSTER_NODES_MAX + 1][CLUSTER_NODES_MAX + 1];

    struct raft_message *messages; /* the undelivered messages, oldest first */
    uint32_t messages_count;
    uint32_t messages_capacity;

    /* Whether the harness creates the snapshots that Raft requests; cluster_settle() delivers
     * them. */
    bool sends_snapshots;
    struct cluster_snapshot snapshots[64];
    uint32_t snapshots_count;

    raft_id leaders[1024]; /* the leader of each term */
    /* For each index, the hash of the entry that was first applied there. */
    struct hash128 *applied;
    uint32_t applied_capacity;
    const char *violation; /* the first violated safety property, or NULL */

    FILE *trace; /* the stream to which events are logged, or NULL */
};

/* Creates a cluster without starting it. Voters get the ids from 1, followed by the learners. */
struct cluster *cluster_create(uint32_t voters_count, uint32_t learners_count);
/* Adds nodes that belong to no configuration and wait to be added. */
void cluster_add_spares(struct cluster *cluster, uint32_t count);
struct raft_conf cluster_conf(uint32_t voters_count, uint32_t learners_count);
/* Frees the cluster. Aborts if a safety violation was recorded and the test has not cleared it. */
void cluster_destroy(struct cluster *cluster);
struct cluster_node *cluster_at(struct cluster *cluster, raft_id id);

/* Writes a log with the given entry terms to a stopped node's disk. Equal prefixes of terms give
 * identical entries. The node's term becomes the larger of `term` and the last entry's term. */
void cluster_fill(struct cluster *cluster, raft_id id, const raft_term *terms, uint32_t count,
                  raft_term term);
void cluster_start(struct cluster *cluster, raft_id id);
void cluster_start_all(struct cluster *cluster);
/* Stops a node and discards its pending writes. */
void cluster_crash(struct cluster *cluster, raft_id id);

/* Processes a node's Raft output. Messages and disk writes are only queued. */
void cluster_turn(struct cluster *cluster, raft_id id);

/* Advances a node's clock, and processes the node's Raft output. */
void cluster_advance(struct cluster *cluster, raft_id id, uint64_t by_ns);
/* Advances a node's clock until the node starts an election. */
void cluster_timeout(struct cluster *cluster, raft_id id);
/* Advances all clocks in steps of 1 ms, with all deliveries and writes in between. */
void cluster_run(struct cluster *cluster, uint64_t by_ns);

/* These functions deliver or drop queued messages, and return their number. An id of 0 matches any
 * node. */
uint32_t cluster_deliver(struct cluster *cluster, raft_id from, raft_id to, uint32_t count_max);
uint32_t cluster_drop(struct cluster *cluster, raft_id from, raft_id to);
/* Completes up to count_max of a node's pending disk writes, and returns their number. */
uint32_t cluster_write(struct cluster *cluster, raft_id id, uint32_t count_max);
void cluster_reply_log_read(struct cluster *cluster, raft_id id);
/* Delivers messages and completes disk writes until none are left. */
void cluster_settle(struct cluster *cluster);
void cluster_isolate(struct cluster *cluster, raft_id id, bool is_cut);

/* Injects a message that the test has built, and takes ownership of its entries. */
void cluster_inject(struct cluster *cluster, struct raft_message *message);
/* Returns the newest undelivered message of the given type, or NULL. The cluster keeps
 * ownership. */
const struct raft_message *cluster_find(const struct cluster *cluster, enum raft_message_type type,
                                        raft_id from, raft_id to);
uint32_t cluster_count(const struct cluster *cluster, enum raft_message_type type, raft_id from,
                       raft_id to);

enum tl_err cluster_propose(struct cluster *cluster, raft_id id, const char *text);
enum tl_err cluster_propose_bytes(struct cluster *cluster, raft_id id, size_t bytes);
enum tl_err cluster_propose_conf(struct cluster *cluster, raft_id id,
                                 const struct raft_conf *target);
enum tl_err cluster_transfer(struct cluster *cluster, raft_id id, raft_id target);
/* Gives node `to` a snapshot of node `from`'s current state. Returns the result of
 * raft_snapshot_install(). */
enum tl_err cluster_install(struct cluster *cluster, raft_id from, raft_id to);
struct cluster_snapshot cluster_cut(struct cluster *cluster, raft_id from, raft_id to);
/* Delivers the oldest snapshot that is being sent, or loses it. */
void cluster_deliver_snapshot(struct cluster *cluster, bool is_lost);
uint64_t cluster_read(struct cluster *cluster, raft_id id);
void cluster_compact(struct cluster *cluster, raft_id id, raft_index index);

/* Elects node `id` by letting its election timer expire and delivering all messages. */
void cluster_elect(struct cluster *cluster, raft_id id);

struct raft_status cluster_status(struct cluster *cluster, raft_id id);
struct raft_peer_status cluster_peer(struct cluster *cluster, raft_id leader, raft_id id);
/* Returns the leader with the highest term, or 0 if there is no leader. */
raft_id cluster_leader(const struct cluster *cluster);

/* Returns the newest configuration on the node's disk at or below log index `index`. */
struct raft_conf cluster_conf_at(struct cluster *cluster, raft_id id, raft_index index);
/* Formats a configuration as in "1 2 3 | 1 2 learners 4 epoch 2". Outgoing voters follow the
 * bar. */
void cluster_conf_text(const struct raft_conf *conf, char *out_text, size_t text_bytes);

/* Formats the terms of the entries on a node's disk, as in "1 1 2". */
void cluster_log_text(struct cluster *cluster, raft_id id, char *out_text, size_t text_bytes);

#endif
