/* status.h - the status, readiness and counters of a node.
 *
 * Thread:     the loop thread.
 * Ownership:  the functions fill the caller's structs, unless they say that a result is borrowed.
 */

#ifndef TL_NODE_STATUS_H
#define TL_NODE_STATUS_H

#include "trilith/node/node.h"
#include "trilith/wire/quorum.h"
#include "trilith/wire/schedule.h"

#define NODE_TEXT_BYTES 1024u /* size of a status message, including its NUL */

/* Returns the word for the reason in metrics and in the log. */
const char *node_history_reason_name(enum node_history_reason reason);

enum node_stage {
    NODE_STAGE_BOOTSTRAP = 0,
    NODE_STAGE_REPLAY = 1,
    NODE_STAGE_RUNNING = 2,
    NODE_STAGE_STOPPING = 3
};

/* The result of comparing state digests with other members (docs/api_description.yml). */
enum node_digests {
    NODE_DIGESTS_AGREE = 0,
    /* some members' states differ; this replica is not known to be wrong */
    NODE_DIGESTS_DIFFER = 1,
    NODE_DIGESTS_DIVERGED = 2, /* this replica differs from a majority, and serves no requests */
};

/* The status of the running or last defragmentation, which rewrites a table. */
struct node_defrag_status {
    uint64_t number; /* the number of rewrites that this process has begun */
    bool is_running;
    raft_group group;
    uint64_t bytes_before; /* the size of the table's file before the rewrite */
    uint64_t bytes_after;
    char error[160]; /* the reason why the rewrite has failed, or "" */
};

/* The kinds of work that may take any time while they make progress. */
enum node_job_kind {
    NODE_JOB_SCRUB,
    NODE_JOB_BACKUP,
    NODE_JOB_DEFRAG,
    NODE_JOB_SNAPSHOT,
    NODE_JOB_CATCH_UP, /* keeping the log for the receiver of a snapshot */
    NODE_JOB_KINDS_COUNT,
};

/* The last job of one kind that was aborted for lack of progress or space. */
struct node_aborted_job {
    const char *reason; /* a static string; NULL if this process has aborted no such job */
    raft_group group;
    uint64_t age_s;
};

struct node_group_status {
    raft_group group;
    enum node_digests digests;
    raft_index differs_at;    /* the lowest index at which digests were found to differ, or 0 */
    uint32_t differing_count; /* members whose state differs from that of this replica */
    raft_id differing[CLUSTER_MEMBERS_MAX];
    uint32_t damaged_count; /* members whose table of the group is damaged, including this node */
    raft_id damaged[CLUSTER_MEMBERS_MAX];
    uint64_t purged_revision; /* the group's revision at its last purge, or 0 */
    uint64_t history_first;   /* the first revision that this node can deliver to a watch, or 0 */
    uint64_t history_ms;      /* the time for which the history is at least complete */
    bool is_backfilling;      /* see node_is_backfilling() */
    uint64_t intent_age_ms;   /* the time for which this replica has had its oldest intent, or 0 */
    bool is_damaged;          /* true if the table on this node is damaged */
    bool has_healthy_peer;    /* true if is_damaged and a connected member can replace the table */
    bool is_unchecked;        /* true until the table has been verified after a start */
    bool is_log_full;         /* true if is_damaged and the replica accepts no entries */
    uint64_t repair_missing_bytes; /* the free space that the repair lacks, or 0 */
    struct raft_status raft;
    struct raft_runs runs;
    struct group_state state; /* the applied state, including its digests */
    raft_index flushed;
    uint64_t map_used_bytes; /* size of the table at its last flush */
    uint64_t file_bytes;     /* size of the table's file, including free pages */
    uint32_t frozen_count;
    uint64_t memtable_bytes;
    uint32_t memtable_keys_count;
    uint64_t replay_left; /* entries that were committed before the start and are not applied yet */
    /* False while the state of a data group may be older than one that this node has served before,
     * as after a crash or a repair. */
    bool has_caught_up;
    /* The error with which this node, as the leader, refuses new data, or TL_OK. */
    enum tl_err space_lack;
    /* True if the replica has received all of the group's data, though it may have fallen behind
     * since. A new replica has only a part of the data, or none. */
    bool is_filled;
};

/* The reason why a member is not healthy. */
enum member_fault {
    MEMBER_FAULT_NONE,
    MEMBER_FAULT_DOWN,       /* the member sends nothing */
    MEMBER_FAULT_RESTARTING, /* the member's process restarts repeatedly */
    MEMBER_FAULT_DIVERGED,   /* the member's state differs from the other replicas' */
    MEMBER_FAULT_DAMAGED,    /* the member has a damaged table, and receives no new copy */
    MEMBER_FAULT_SLOW_DISK,  /* the member's log commits stall */
    MEMBER_FAULT_LAGGING,    /* a replica on the member makes no progress */
};

/* Returns the static name of the fault in the API, or NULL for MEMBER_FAULT_NONE. */
const char *member_fault_name(enum member_fault fault);

#define NODE_REPLACEMENT_TEXT_BYTES (2u * ADDRESS_BYTES_MAX + 256u)

/* The automatic changes of the placement (src/node/cluster/replace.c). */
struct node_replacement_status {
    uint64_t paused_until_us; /* the wall-clock end of an operator's pause; 0 if not paused */
    /* The changes that this process has decided and written, and a sentence about the last one. */
    uint64_t decisions_count;
    char decision[NODE_REPLACEMENT_TEXT_BYTES];
    /* Why the cluster does not heal, as a static code and as a sentence. They are NULL and ""
     * if no step is overdue, or if this node does not lead group 0. */
    const char *obstacle;
    char reason[NODE_REPLACEMENT_TEXT_BYTES];
    /* The next step if the members continue to behave as they do, or "", and the time until then.
     * Only the leader of group 0 has these fields and the next. */
    char next[NODE_REPLACEMENT_TEXT_BYTES];
    uint64_t next_in_ms;
    /* A static sentence on what an operator must do because waiting will not help, or NULL. */
    const char *advice;
};

struct node_status {
    enum node_stage stage;
    struct store_id store_id;
    struct store_id cluster_id;
    uint32_t members_count;
    struct member members[CLUSTER_MEMBERS_MAX];
    enum member_role member_roles[CLUSTER_MEMBERS_MAX];
    /* True if the member's raft connection is up; always true for this node. */
    bool member_is_connected[CLUSTER_MEMBERS_MAX];
    /* True if the member sent a message within 5 s, or within 1 s if it refuses connections; always
     * true for this node. */
    bool member_is_up[CLUSTER_MEMBERS_MAX];
    /* The member's fault. Only the voters of group 0 know of restarts and lagging replicas. */
    enum member_fault member_faults[CLUSTER_MEMBERS_MAX];
    bool member_is_replaced[CLUSTER_MEMBERS_MAX]; /* see placement_member.is_replaced */
    bool member_is_drained[CLUSTER_MEMBERS_MAX];
    bool member_is_drain_complete[CLUSTER_MEMBERS_MAX]; /* drained, and known to lead nothing */
    /* The median time of each member's recent log commits, or 0 if unknown, and whether that time
     * is far above the other members'. */
    uint32_t member_log_commit_us[CLUSTER_MEMBERS_MAX];
    bool member_has_slow_commits[CLUSTER_MEMBERS_MAX];
    /* True if other members have, or are getting, the member's votes. */
    bool member_is_demoted[CLUSTER_MEMBERS_MAX];
    /* The age of the member's oldest unfinished log commit, from its last message; the current age
     * for this node. */
    uint32_t member_log_commit_age_ms[CLUSTER_MEMBERS_MAX];
    /* The member's free space, from its last message; UINT64_MAX if unknown. */
    uint64_t member_free_bytes[CLUSTER_MEMBERS_MAX];
    uint64_t member_map_free_bytes[CLUSTER_MEMBERS_MAX];
    /* The error that says why the member has no free space for new data, or TL_OK if no lack is
     * known. A member without free space should not lead, and does not count for the quorum that
     * can store new data. */
    enum tl_err member_space_lack[CLUSTER_MEMBERS_MAX];
    uint32_t formats; /* the cluster's format version (formats.h) */
    /* The newest format version that the member supports; 0 also if it is not connected. */
    uint32_t member_formats[CLUSTER_MEMBERS_MAX];
    /* The revision of group 0 that the member has applied, as last reported; 0 if unknown. */
    uint64_t member_group_0_revisions[CLUSTER_MEMBERS_MAX];
    size_t history_bytes;       /* the memory used by the watch histories of all groups */
    size_t history_index_bytes; /* the memory of the indexes of events and deletions */
    /* The time for which each reason still demands the long history. */
    uint32_t history_demand_ms[NODE_HISTORY_REASONS_COUNT];
    uint64_t scan_steps_count; /* the keys and events that revision scans have examined */
    bool fills_gaps;           /* --gap-filling */
    bool has_advised_gaps; /* true if a sweep since the start would have gained from that option */
    bool is_scrubbing;
    bool was_disk_checked; /* true if the last complete scrub has read all files from the disk */
    uint64_t scrub_age_s;  /* seconds since the last scrub ended, or since an early start */
    struct node_defrag_status defrag;
    struct node_aborted_job aborted_jobs[NODE_JOB_KINDS_COUNT];
    uint64_t clock_ms;      /* the Unix time, within a second of the median of the voters' clocks */
    bool is_clock_in_doubt; /* true if clock_ms may come from a single wrong clock */
    const struct schedules *schedules; /* the backup schedules, borrowed until the next turn */
    struct node_replacement_status replacement;
    uint64_t placement_epoch;
    bool is_placement_applied; /* true if every member that is up has applied the placement */
    uint32_t removed_count;    /* number of removed stores that the placement still lists */
    bool is_sharded;
    uint32_t shard_replicas_count; /* the --replicas that the cluster was formed with, or 0 */
    uint32_t shards; /* the set of shards, bit n for shard n; just shard 1 if not sharded */
    uint32_t member_shards[CLUSTER_MEMBERS_MAX]; /* each member's shard, or 0 if it has none */
    uint32_t groups_count;                       /* groups with a replica on this node */
    raft_group groups[NODE_GROUPS_MAX];
    bool is_diverged; /* true if any replica on this node has diverged; no client is served then */
    uint64_t requests_waiting_count;
    uint64_t request_bytes_waiting;
    uint64_t log_used_bytes;
    uint64_t free_bytes;
    uint64_t rebuild_missing_bytes; /* the additional free space for which a flush waits, or 0 */
    uint64_t map_limit_bytes;       /* limit of each table: --map-size */
    uint64_t log_limit_bytes;
    /* the error with which this node, as a leader, refuses new data, or TL_OK */
    enum tl_err space_lack;
    uint64_t replayed_count; /* entries replayed at the last start */
    uint64_t effect_bytes;   /* the largest effects of the entries and intents that are pending */
    /* writes accepted without a quorum that this node has still to send */
    uint32_t tentative_count;
    uint64_t tentative_bytes;
    bool has_tentative_writes; /* --tentative-writes */
    uint32_t log_commit_age_ms;
    bool is_log_commit_slow; /* true if a log commit has run longer than NODE_LOG_COMMIT_SLOW_NS */
    /* A sentence that says what a node without a cluster waits for; "" once it has a cluster. */
    char waits_for[NODE_TEXT_BYTES];
    /* A warning about calls of another cluster, addresses of --view that are not members, or the
     * folder set-aside in the data directory, in this order; "" if there is none. */
    char warning[NODE_TEXT_BYTES];
    bool is_called_by_other_cluster; /* true while `warning` names that cluster's nodes */
    bool has_set_aside; /* true if the data directory contains the files of a damaged store */
};
void node_get_status(const struct node *node, struct node_status *out_status);
void node_get_group_status(const struct node *node, raft_group group,
                           struct node_group_status *out_status);

/* What this node knows of a tablet from the last report of the tablet's leader. */
struct node_tablet_status {
    raft_group group;
    uint32_t shard;
    raft_id leader;  /* the store that leads the tablet, or RAFT_ID_NONE if unknown */
    bool has_quorum; /* true if a recent report shows a leader in contact with a quorum */
    bool has_sizes;  /* true if rows_count and bytes are known */
    uint32_t replicas_count;
    raft_id replicas[RAFT_MEMBERS_MAX]; /* stores that should have a replica, in any shard */
    /* The recent request rates (node_count_request()), summed over the members that are
     * reporting. */
    uint64_t reads_per_s;
    uint64_t writes_per_s;
    uint64_t rows_count;
    uint64_t bytes; /* size of the tablet's table */
    /* The number of wanted replicas that do not vote yet, excluding those on members that are
     * down. */
    uint32_t filling_count;
    bool is_settled; /* true if only wanted replicas vote, and none remains to be filled */
};
/* Lists the tablets of a sharded cluster in the order of their groups, and returns their number.
 * Returns 0 if the cluster has no shards. */
uint32_t node_get_tablets(const struct node *node,
                          struct node_tablet_status out_tablets[TABLETS_COUNT]);
/* Returns the store that leads the tablet, as far as this node knows, or RAFT_ID_NONE. */
raft_id node_tablet_leader(const struct node *node, raft_group tablet);

/* A member that keeps a move of tablets from finishing. */
struct node_obstacle {
    const struct member *member; /* borrowed until the node's next turn */
    uint32_t replicas_count;     /* number of replicas that the member has still to receive */
    bool is_down;
    uint64_t missing_bytes; /* the free space that the member lacks for its new replicas */
};
/* Lists the members that keep a move of tablets from finishing, and returns their number. Returns 0
 * if the cluster has no shards. */
uint32_t node_get_obstacles(const struct node *node,
                            struct node_obstacle out_obstacles[CLUSTER_MEMBERS_MAX]);

/* Whether every group keeps its quorum if any one zone is lost. */
enum node_zone_survival {
    NODE_ZONES_NONE, /* no member has a zone, or the voters of a group are unknown */
    NODE_ZONES_SURVIVED,
    NODE_ZONES_NOT_SURVIVED
};

/* The tolerance of all groups, by their real voters. Members are numbered as in node_status. */
struct node_tolerance {
    struct quorum quorum;
    enum node_zone_survival zones;
};
/* Judges all groups. Returns false if the node has no cluster yet; the result then has no zones and
 * names no member. */
bool node_get_tolerance(const struct node *node, struct node_tolerance *out_tolerance);
/* Judges one group of the cluster, without zones. The group need not have a replica here. */
struct quorum node_get_quorum(const struct node *node, raft_group group);

#define NODE_TRANSFERS_MAX 4u

/* A snapshot that this node sends or receives. */
struct node_transfer_status {
    bool is_outgoing;
    raft_group group;
    raft_id peer;
    const char *stage; /* "cut", "offer", "send", "receive", "finish" or "install" */
    raft_index index;  /* the snapshot's log index, or 0 if not known yet */
    uint64_t rows;
    uint64_t bytes_done; /* bytes that the receiver has stored */
    uint64_t bytes;
    uint64_t bytes_per_s; /* the sender's present rate limit; outgoing transfers only */
    uint64_t age_ms;
};
/* Lists the snapshot transfers, and returns their number. */
uint32_t node_get_transfers(const struct node *node,
                            struct node_transfer_status out_transfers[NODE_TRANSFERS_MAX]);

#define NODE_WAITING_WRITES_MAX 100u

/* A waiting write, from a client of this node or forwarded by a peer. */
struct node_waiting_write {
    const char *state; /* "queued", "proposed" or "forwarded" */
    raft_index index;  /* the log index of a proposed write; otherwise 0 */
    raft_id leader;    /* the leader that a forwarded write was sent to; otherwise RAFT_ID_NONE */
    bool is_inbound;   /* true if a peer forwarded the write */
    uint64_t age_ms;
};
/* Lists up to NODE_WAITING_WRITES_MAX waiting writes of a group with a replica on this node, and
 * returns their number. Proposed writes come first, then forwarded and queued writes, each oldest
 * first. */
uint32_t node_get_waiting_writes(const struct node *node, raft_group group,
                                 struct node_waiting_write out_writes[NODE_WAITING_WRITES_MAX]);

/* Whether the node is ready (/readyz), and what it lacks. The rules are in
 * src/node/cluster/readiness.c. In the sets of groups, bit n is group n; the sets may be non-empty
 * while the node is ready. */
struct node_readiness {
    bool is_ready;
    char reason[NODE_TEXT_BYTES]; /* why the node is not ready; "" if it is */
    bool is_restoring;            /* true if the reason is a restore that is not complete */
    bool is_claimed;              /* true if the reason is that another cluster claims the node */
    raft_group group;             /* the group that the reason names, or UINT32_MAX */
    uint64_t without_leader;      /* the groups for which no leader with a quorum is known */
    uint64_t damaged;             /* groups whose table on this node is damaged */
    /* The next two sets contain only groups of which the placement wants a replica on this node. */
    /* groups that have a leader, and whose local replica is missing or lags */
    uint64_t catching_up;
    /* groups whose local replica is no voter in a committed, non-joint configuration */
    uint64_t not_voting;
};
void node_get_readiness(const struct node *node, struct node_readiness *out_readiness);
static inline bool node_is_ready(const struct node *node)
{
    struct node_readiness readiness;
    node_get_readiness(node, &readiness);
    return readiness.is_ready;
}
/* Returns the member with this id, or NULL. */
const struct member *node_member(const struct node *node, raft_id id);

/* Counters since start; read by /metrics. */
struct node_metrics {
    struct histogram log_commit_idle_us;  /* durations of log commits while no flush runs */
    struct histogram log_commit_flush_us; /* durations of log commits while a flush runs */
    struct histogram log_batch_entries;   /* numbers of entries per log batch */
    struct histogram flush_us;
    struct histogram write_us;     /* times from node_write() to on_done; successes only */
    struct histogram read_us;      /* times from node_read() to on_ready; successes only */
    struct histogram turn_us;      /* durations of node_turn(), which delay the event loop */
    uint64_t renewal_waits_count;  /* renewals that have waited for others on this leader */
    uint64_t ticks_count;          /* expiry entries (ticks) that this node has proposed */
    uint64_t keys_expired_count;   /* keys that have expired in the replicas on this node */
    uint64_t watches_count;        /* watches that are open now */
    uint64_t watch_messages_count; /* batches of events delivered to watches */
    uint64_t watch_proofs_count; /* resumptions below the history that a replica here has allowed */
    uint64_t watch_proof_items_count; /* rows and events that proofs have examined */
    uint64_t history_growths_count;   /* demands during which the history has exceeded its base */
    uint64_t history_shrinks_count;   /* those after which it has returned to its base */
    /* Transactions across tablets that this node has coordinated, their attempts that have met a
     * lock or a hold, and all their attempts after the first. */
    uint64_t cross_transactions_count;
    uint64_t cross_conflicts_count;
    uint64_t cross_retries_count;
    uint64_t cross_recoveries_count; /* recoveries of abandoned intents and commit records */
    uint64_t lock_waits_count; /* commands that have waited for a lock or a hold on this leader */
    /* The checkpoints that this node has taken as the leader of group 0, those that have failed,
     * and the total time for which they have held the tablets. */
    uint64_t checkpoints_count;
    uint64_t checkpoints_failed_count;
    uint64_t checkpoints_held_ns;
    uint64_t writes_ok_count;
    uint64_t writes_refused_count; /* writes refused at once with TL_ERR_FULL */
    uint64_t writes_failed_count;  /* writes that failed and were certainly not executed */
    uint64_t writes_unknown_count;
    uint64_t writes_forwarded_count;
    uint64_t writes_delayed_count; /* writes that this leader has delayed for the tables' flushes */
    uint64_t writes_delayed_ns;    /* the time during which at least one write was delayed */
    uint64_t reads_linearizable_count; /* successful reads only; see reads_failed_count */
    uint64_t reads_causal_count;
    uint64_t reads_local_count;
    uint64_t reads_tentative_count; /* reads served without a quorum */
    uint64_t reads_failed_count;
    uint64_t entries_applied_count;
    uint64_t entries_appended_count;
    uint64_t bytes_appended_count;
    uint64_t flushes_count;
    uint64_t prefetch_jobs_count;
    uint64_t prefetch_queue_depth; /* requests that wait for a prefetch to start or to end */
    uint64_t frames_sent_count;
    uint64_t frames_received_count;
    uint64_t frames_invalid_count;
    /* Raft messages ignored because the sender's disk state is refused or not known yet. */
    uint64_t messages_ignored_count;
    /* snapshots that were sent and that the receiver has installed */
    uint64_t snapshots_sent_count;
    uint64_t snapshots_delegated_count; /* the sent snapshots that a leader had delegated */
    uint64_t snapshots_installed_count; /* snapshots installed on this node */
    uint64_t snapshots_failed_count;    /* snapshot transfers aborted as sender or receiver */
    uint64_t snapshot_resumes_count;
    uint64_t snapshot_bytes_sent_count;
    uint64_t snapshot_bytes_received_count;
    uint64_t idempotent_retries_count; /* retried writes that got their recorded result */
    uint64_t confs_proposed_count;
    uint64_t replacements_count; /* replacements of dead members that this node has proposed */
    uint64_t log_queries_count;
    uint64_t archive_limits_count; /* how often entries that a log archive lacks were given up */
    uint64_t log_entries_verified_count; /* log entries checked by queries and at startup */
    /* Log commits, finished or not, that have taken longer than NODE_LOG_COMMIT_SLOW_NS. */
    uint64_t log_commits_slow_count;
    /* writes that this leader refused for a full disk or map */
    uint64_t writes_without_space_count;
    uint64_t tentative_writes_count; /* writes stored here without a quorum */
    /* Tentative writes that were committed later, including those from before a restart. */
    uint64_t tentative_committed_count;
    uint64_t tentative_dropped_count;
    uint64_t backup_snapshots_count; /* snapshots taken for clients' backups */
    uint64_t backup_bytes_count;     /* bytes of backup snapshots that clients have read */
    uint64_t scrubs_count;           /* complete passes over all tables and logs */
    uint64_t pages_rewritten_count;  /* pages that a scrub found damaged only on the disk */
    uint64_t tables_damaged_count;
    uint64_t tables_repaired_count;
    uint64_t tables_rebuilt_count;
    uint64_t sweeping_flushes_count;
    uint64_t gaps_filled_count;
    uint64_t gaps_missed_count; /* gaps that were not in the page cache */
    /* The changes from small to large memtables, and back. They alternate. */
    uint64_t memtable_growths_count;
    uint64_t memtable_shrinks_count;
    uint64_t logs_damaged_count; /* times that a log had damaged entries that were not needed */
};
const struct node_metrics *node_get_metrics(const struct node *node);

#endif
