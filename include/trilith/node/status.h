/* status.h - the status, readiness and counters of a node.
 *
 * Thread:     the loop thread.
 * Ownership:  the functions fill the caller's structs, unless they say that a result is borrowed.
 */

#ifndef TL_NODE_STATUS_H
#define TL_NODE_STATUS_H

#include "trilith/node/node.h"

#define NODE_TEXT_BYTES 1024u /* size of a status message, including its NUL */

enum node_stage {
    NODE_STAGE_BOOTSTRAP = 0,
    NODE_STAGE_REPLAY = 1,
    NODE_STAGE_RUNNING = 2,
    NODE_STAGE_DRAINING = 3
};

/* The result of comparing digests with other members (docs/operations.md). */
enum node_digests {
    NODE_DIGESTS_AGREE = 0,
    NODE_DIGESTS_DIFFER =
        1, /* some members have another state; this one is not known to be wrong */
    NODE_DIGESTS_DIVERGED = 2, /* this replica differs from a majority: it serves no requests */
};

/* The present or last rewrite of a table. */
struct node_defrag_status {
    uint64_t number; /* counts the rewrites that this process has begun */
    bool is_running;
    raft_group group;
    uint64_t bytes_before; /* the sizes of the table's file */
    uint64_t bytes_after;
    char error[160]; /* why the rewrite has failed; "" otherwise */
};

struct node_group_status {
    raft_group group;
    enum node_digests digests;
    raft_index differs_at;    /* the lowest index at which a difference was found; 0: none */
    uint32_t differing_count; /* members whose state differs from that of this replica */
    raft_id differing[RAFT_MEMBERS_MAX];
    uint32_t damaged_count; /* members whose table of the group is damaged, this one included */
    raft_id damaged[RAFT_MEMBERS_MAX];
    uint64_t history_first; /* the first revision that this node can show a watch; 0: none */
    bool is_damaged;        /* the table on this node is */
    bool has_healthy_peer;  /* is_damaged: a connected member can replace the table */
    struct raft_status raft;
    struct raft_runs runs;
    struct group_state state; /* as applied; digests included */
    raft_index flushed;
    uint64_t map_used_bytes; /* size of the table at its last flush */
    uint64_t file_bytes;     /* the same with its free pages */
    uint32_t frozen_count;
    uint64_t memtable_bytes;
    uint32_t memtable_keys_count;
    uint64_t replay_left;   /* entries up to the commit index known at start that are not applied */
    enum tl_err space_lack; /* why this node, as the leader, refuses new data; or TL_OK */
    /* The replica has received all of the group's data, though it may have fallen behind since. A
     * new replica has only a part of the data, or none. */
    bool is_filled;
};

struct node_status {
    enum node_stage stage;
    struct store_id store_id;
    struct store_id cluster_id;
    uint32_t members_count;
    struct member members[RAFT_MEMBERS_MAX];
    enum member_role member_roles[RAFT_MEMBERS_MAX];
    bool member_is_connected[RAFT_MEMBERS_MAX]; /* raft class; self: true */
    /* The member sent a message within 5 s, or within 1 s if it refuses connections; self: true. */
    bool member_is_up[RAFT_MEMBERS_MAX];
    /* The age of the member's oldest unfinished log commit, from its last message; self: now. */
    uint32_t member_log_commit_age_ms[RAFT_MEMBERS_MAX];
    /* The member's free space, from its last message; UINT64_MAX: not known. */
    uint64_t member_free_bytes[RAFT_MEMBERS_MAX];
    uint64_t member_map_free_bytes[RAFT_MEMBERS_MAX];
    /* Why the member has no free space for new data: then it should not lead, and does not count
     * for the quorum that can store the data. TL_OK: it has free space, as far as is known. */
    enum tl_err member_space_lack[RAFT_MEMBERS_MAX];
    uint32_t formats; /* the number with which the cluster is marked (formats.h) */
    /* The newest formats that the member knows; 0 also if it is not connected. */
    uint32_t member_formats[RAFT_MEMBERS_MAX];
    /* The revision of group 0 that the member has applied, as last reported; 0: unknown. */
    uint64_t member_group_0_revisions[RAFT_MEMBERS_MAX];
    size_t history_bytes; /* of all groups */
    bool is_scrubbing;
    uint64_t scrub_age_s; /* since the last scrub has ended, or since the start of the process */
    struct node_defrag_status defrag;
    uint64_t placement_epoch;
    bool is_placement_applied; /* by every member that is up */
    uint32_t removed_count;    /* removed stores that are remembered */
    bool is_sharded;
    uint32_t shard_replicas_count; /* --replicas that the cluster was formed with; 0: without */
    uint32_t shards;               /* a set: bit n is shard n; without shards: shard 1 */
    uint32_t member_shards[RAFT_MEMBERS_MAX]; /* 0: it belongs to none */
    uint32_t groups_count;                    /* groups with a replica on this node */
    raft_group groups[NODE_GROUPS_MAX];
    bool is_diverged; /* in one of its groups: the node serves no client (node_group_status) */
    uint64_t requests_waiting_count;
    uint64_t request_bytes_waiting;
    uint64_t log_used_bytes;
    uint64_t free_bytes;
    uint64_t map_limit_bytes; /* limit of each table: --map-size */
    uint64_t log_limit_bytes;
    enum tl_err space_lack;   /* why this node, as a leader, refuses new data; or TL_OK */
    uint64_t replayed_count;  /* entries replayed at the last start */
    uint32_t tentative_count; /* writes that are kept here until they can be sent */
    uint64_t tentative_bytes;
    uint32_t log_commit_age_ms;
    bool is_log_commit_slow; /* older than NODE_LOG_COMMIT_SLOW_NS */
    /* Before the node has a cluster: a sentence that says what it waits for; otherwise "". */
    char waits_for[NODE_TEXT_BYTES];
    /* This sentence names the addresses of --view that are not members, or else the folder
     * set-aside. It is "" if there is neither. */
    char warning[NODE_TEXT_BYTES];
    bool has_set_aside; /* the data directory contains the files of a damaged store */
};
void node_get_status(const struct node *node, struct node_status *out_status);
void node_get_group_status(const struct node *node, raft_group group,
                           struct node_group_status *out_status);

/* What this node knows of a tablet from the last report of the tablet's leader. */
struct node_tablet_status {
    raft_group group;
    uint32_t shard;
    raft_id leader;  /* the store that leads it; RAFT_ID_NONE: not known */
    bool has_quorum; /* a recent report shows a leader in contact with a quorum */
    bool has_sizes;  /* rows_count and bytes are known */
    uint32_t replicas_count;
    raft_id replicas[RAFT_MEMBERS_MAX]; /* stores with a wanted replica, guests included */
    /* The sums of what node_count_request() has recently counted on the members that are heard. */
    uint64_t reads_per_s;
    uint64_t writes_per_s;
    uint64_t rows_count;
    uint64_t bytes;   /* size of the tablet's table */
    int32_t can_lose; /* voters that may still fail; negative: voters missing for a quorum */
    /* Wanted replicas that do not vote yet, except those on members that are not up. */
    uint32_t filling_count;
    bool is_settled; /* only wanted replicas vote, and none remains to be filled */
};
/* Lists the tablets of a sharded cluster in the order of their groups; returns their number.
 * Without shards: 0. */
uint32_t node_get_tablets(const struct node *node,
                          struct node_tablet_status out_tablets[TABLETS_COUNT]);
/* Returns the store that leads the tablet, as far as this node knows, or RAFT_ID_NONE. */
raft_id node_tablet_leader(const struct node *node, raft_group tablet);

/* A member that keeps a move of tablets from finishing. */
struct node_obstacle {
    const struct member *member; /* borrowed until the node's next turn */
    uint32_t replicas_count;     /* that it has still to receive */
    bool is_down;
    uint64_t missing_bytes; /* the free space that it lacks for them */
};
/* Lists the obstacles, and returns their number. Without shards: 0. */
uint32_t node_get_obstacles(const struct node *node,
                            struct node_obstacle out_obstacles[RAFT_MEMBERS_MAX]);

/* A snapshot that this node sends or receives. */
#define NODE_TRANSFERS_MAX 4u
struct node_transfer_status {
    bool is_outgoing;
    raft_group group;
    raft_id peer;
    const char *stage; /* a word: "cut", "offer", "send", "receive", "finish", "install" */
    raft_index index;  /* 0: not known yet */
    uint64_t rows;
    uint64_t bytes_done; /* stored by the receiver */
    uint64_t bytes;
    uint64_t bytes_per_s; /* outgoing: the sender's present limit */
    uint64_t age_ms;
};
/* Lists the snapshot transfers, and returns their number. */
uint32_t node_get_transfers(const struct node *node,
                            struct node_transfer_status out_transfers[NODE_TRANSFERS_MAX]);

/* A waiting write, from a client of this node or forwarded by a peer. */
#define NODE_WAITING_WRITES_MAX 100u
struct node_waiting_write {
    const char *state; /* a word: "queued", "proposed", "forwarded" */
    raft_index index;  /* proposed; else 0 */
    raft_id leader;    /* forwarded: the leader that has it; else RAFT_ID_NONE */
    bool is_inbound;   /* came from a peer */
    uint64_t age_ms;
};
/* Lists the waiting writes of a group that this node knows: proposed, then forwarded, then queued
 * ones, the oldest of each first, up to the limit. Returns their number in out_writes. */
uint32_t node_get_waiting_writes(const struct node *node, raft_group group,
                                 struct node_waiting_write out_writes[NODE_WAITING_WRITES_MAX]);

/* Whether the node is ready (/readyz), and what it lacks. src/node/cluster/readiness.c has the
 * rules. In the sets, bit n is group n; they may be non-empty while the node is ready. */
struct node_readiness {
    bool is_ready;
    char reason[NODE_TEXT_BYTES]; /* why the node is not ready; "" if it is */
    raft_group group;             /* the group that the reason names; UINT32_MAX: none */
    uint64_t without_leader;      /* groups of the cluster without a known leader with a quorum */
    uint64_t damaged;             /* groups whose table on this node is damaged */
    /* Groups of which the placement wants a replica on this node: */
    uint64_t catching_up; /* the group has a leader, and the replica is missing or lags */
    uint64_t not_voting;  /* the replica is not a voter of a committed, final configuration */
};
void node_get_readiness(const struct node *node, struct node_readiness *out_readiness);
static inline bool node_is_ready(const struct node *node)
{
    struct node_readiness readiness;
    node_get_readiness(node, &readiness);
    return readiness.is_ready;
}
const struct member *node_member(const struct node *node, raft_id id); /* NULL: none */

/* Counters since start; read by /metrics. */
struct node_metrics {
    struct histogram log_commit_idle_us;  /* while no flush runs */
    struct histogram log_commit_flush_us; /* while one runs */
    struct histogram log_batch_entries;   /* values are counts */
    struct histogram flush_us;
    struct histogram write_us;     /* node_write to on_done, TL_OK only */
    struct histogram read_us;      /* node_read to on_ready, TL_OK only */
    struct histogram turn_us;      /* length of node_turn: loop lag */
    uint64_t ticks_count;          /* proposed */
    uint64_t keys_expired_count;   /* in the replicas on this node */
    uint64_t watches_count;        /* that are open */
    uint64_t watch_messages_count; /* calls of on_events */
    uint64_t writes_ok_count;
    uint64_t writes_refused_count; /* TL_ERR_FULL at once */
    uint64_t writes_failed_count;  /* certainly not executed */
    uint64_t writes_unknown_count;
    uint64_t writes_forwarded_count;
    uint64_t reads_linearizable_count; /* TL_OK only; those that failed: reads_failed_count */
    uint64_t reads_causal_count;
    uint64_t reads_local_count;
    uint64_t reads_tentative_count; /* without a quorum */
    uint64_t reads_failed_count;
    uint64_t entries_applied_count;
    uint64_t entries_appended_count;
    uint64_t bytes_appended_count;
    uint64_t flushes_count;
    uint64_t frames_sent_count;
    uint64_t frames_received_count;
    uint64_t frames_invalid_count;
    uint64_t messages_ignored_count;    /* from a process whose position is refused or unknown */
    uint64_t snapshots_sent_count;      /* that the receiver has installed */
    uint64_t snapshots_installed_count; /* on this node */
    uint64_t snapshots_failed_count;    /* given up as sender or receiver */
    uint64_t snapshot_resumes_count;
    uint64_t snapshot_bytes_sent_count;
    uint64_t snapshot_bytes_received_count;
    uint64_t idempotent_retries_count; /* idempotent repeats served from the record */
    uint64_t confs_proposed_count;
    uint64_t log_queries_count;
    uint64_t log_entries_verified_count; /* by queries and at start */
    uint64_t log_commits_slow_count; /* took longer than NODE_LOG_COMMIT_SLOW_NS, or still run */
    uint64_t writes_without_space_count; /* refused by this leader: no disk space, or map full */
    uint64_t tentative_writes_count;     /* writes stored here without a quorum */
    /* Tentative writes that were committed later, including those from before a restart. */
    uint64_t tentative_committed_count;
    uint64_t tentative_dropped_count;
    uint64_t backup_snapshots_count; /* snapshots cut for clients */
    uint64_t backup_bytes_count;     /* bytes of their chunks that clients have read */
    uint64_t scrubs_count;           /* complete passes over all tables and logs */
    uint64_t tables_damaged_count;
    uint64_t tables_repaired_count;
};
const struct node_metrics *node_get_metrics(const struct node *node);

#endif
