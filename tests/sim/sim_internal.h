/* sim_internal.h - the modules of the simulator and their shared state.
 *
 * Role:       The run:      sim.c (main loop), swarm.c (parameters of a seed)
 *             The cluster:  host.c (nodes, disks), network.c, bandwidth.c, tablets.c (sharding)
 *             The users:    workload.c and reading.c (clients), watchers.c, checkpoints.c,
 *                           members.c, exchange.c and upgrade.c (the operator)
 *             The faults:   nemesis.c, moments.c, deposal.c, clocks.c, outages.c (large clusters),
 *                           and for disks rollback.c, rot.c and full.c
 *             The checks:   oracle*.c (safety), serial.c (all tablets together), expiry.c (lease
 *                           clock), tentative.c, liveness.c, lasting.c (healing)
 * Thread:     one.
 */

#ifndef TL_SIM_INTERNAL_H
#define TL_SIM_INTERNAL_H

#include "event_heap.h"
#include "event_kind.h"
#include "mem_disk.h"
#include "mirror_log.h"
#include "model.h"
#include "oracle_read.h"
#include "sim.h"
#include "trilith/node/admin.h"
#include "trilith/node/status.h"
#include "trilith/placement/placement_change.h"
#include "trilith/base/prng.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/member_set.h"

#define SIM_SMALL_NODES_MAX 6u /* the most machines in a simulation of a small cluster */
/* The most data directories that one run creates. Only small clusters lose disks and need more than
 * one per machine. */
#define SIM_SMALL_STORES_MAX 48u
#define SIM_STORES_MAX SIM_NODES_MAX
#define SIM_CLIENTS_MAX 8u
#define SIM_KEYS_MAX 8u
#define SIM_WATCHERS_MAX 6u
#define SIM_CHECKPOINT_CLIENTS 2u
/* The number of recent leases that clients use per group; sharded runs use only one. */
#define SIM_LEASES_MAX 3u
#define SIM_HISTORY_AMPLE_BYTES (256u << 20)
#define SIM_GROUPS_MAX (1u + TABLETS_COUNT) /* the most Raft groups in a run */
#define SIM_READ_KEYS_MAX 3u
/* The capacity of a node's queue of snapshot jobs: one per transfer, one to delete a table, and one
 * to create or destroy a replica. */
#define SIM_SNAPSHOT_JOBS_MAX 6u
/* The number of past writes with an Idempotency-Key that are kept for late retries. */
#define SIM_PAST_MAX 16u
#define SIM_WORLD UINT32_MAX /* the `node` of an event that concerns no node */

#define SIM_MAP_BYTES (1u << 30)
#define SIM_MAP_HEADROOM_BYTES (1u << 20)
/* The delay until a node is notified that a disk operation is complete. Pauses are longer. */
#define SIM_TELL_DELAY_NS (100 * SIM_US)
#define SIM_ZONE_FORMAT "zone-%u" /* the printf format of an availability zone's name */
#define SIM_NEVER UINT64_MAX
#define SIM_VALUE_BYTES_MAX 4096u
#define SIM_US 1000ull
#define SIM_MS 1000000ull
#define SIM_S 1000000000ull

/* The parameters of a run, drawn from its seed. The storm is the phase with faults. */
struct swarm {
    uint32_t nodes_count;
    uint32_t founders_count; /* the number of machines that form the initial cluster */
    /* The initial numbers of shards and of replicas per shard; both are 0 in an unsharded
     * cluster. */
    uint16_t shards_count;
    uint16_t replicas_count;
    uint32_t clients_count;
    uint32_t keys_count;
    uint64_t storm_ns;
    uint64_t bootstrap_spread_ns;
    uint64_t election_timeout_ns; /* the election timeout, which is six heartbeat intervals */
    uint32_t memtable_rows_max;
    uint64_t memtable_age_ns;
    uint64_t log_retain_bytes;
    uint64_t log_cache_bytes;
    uint32_t snapshot_chunk_bytes;
    bool has_snapshots; /* true if old log entries are deleted, so that members need snapshots */
    bool is_datagram;   /* true if single Raft frames are lost, duplicated and reordered */
    uint64_t delay_min_ns;
    uint64_t delay_mean_ns;
    uint32_t loss_ppm;
    uint32_t duplicate_ppm;
    uint64_t duplicate_delay_ns;
    uint32_t reset_ppm; /* the chance per frame that its connection is reset */
    uint64_t commit_min_ns;
    uint64_t commit_mean_ns;
    uint64_t flush_mean_ns;
    uint64_t log_read_mean_ns; /* the mean duration of a log read or a prefetch */
    bool has_prefetch;
    uint64_t snapshot_mean_ns; /* the mean duration of a snapshot job */
    uint32_t stall_ppm;
    uint64_t stall_mean_ns;
    /* The time for which inputs accumulate before a node's event loop runs. */
    uint64_t turn_delay_ns;
    int32_t clock_ppm_max;
    /* The mean time between faults. The *_weight fields set the relative frequency of each kind. */
    uint64_t fault_mean_ns;
    uint32_t crash_weight;
    uint32_t crash_all_weight;
    uint32_t stop_weight;
    uint32_t partition_weight;
    uint32_t pause_weight;
    uint32_t clock_weight;
    uint32_t reset_weight;
    uint32_t hang_weight;      /* the relative frequency of hanging log commits */
    uint32_t transfer_weight;  /* the relative frequency of leadership transfers */
    uint32_t wipe_weight;      /* the relative frequency of emptied disks */
    uint32_t rollback_weight;  /* the relative frequency of disk rollbacks */
    uint64_t operator_mean_ns; /* the mean time between membership changes; 0 for none */
    bool delays_scans;         /* true if scans are delayed until their replica was destroyed */
    uint32_t reshard_ppm;      /* the share of the operator's changes that concern shards */
    uint64_t hang_mean_ns;
    uint32_t class_cut_ppm;  /* the share of partitions that cut only some kinds of connections */
    uint64_t moment_mean_ns; /* the mean time between event-triggered faults; 0 for none */
    uint32_t full_weight;    /* the relative frequency of full file systems */
    uint64_t free_bytes_min; /* the free disk space below which nodes refuse writes */
    uint32_t rot_weight;     /* the relative frequency of disk corruption */
    uint64_t bytes_per_s[PEER_CLASSES_COUNT]; /* a link's bandwidth per direction; 0 for no limit */
    uint64_t queue_bytes_max;                 /* the limit of a link's send queue */
    uint32_t limits_divisor; /* the factor by which the nodes' byte limits are scaled down */
    uint32_t padding_max;    /* the most bytes of padding in a value */
    uint32_t alter_ppm;      /* the chance that a node's last log entry is altered when it exits */
    bool hangs_all;          /* true if commits hang on all nodes or on none */
    bool hangs_leader;       /* true if only the leader's commits hang */
    uint32_t depose_ppm;     /* the chance of isolating a leader at its election or transfer */
    uint32_t absent_ppm;     /* the chance per snapshot frame that its receiver is isolated */
    uint64_t pause_max_ns;
    uint32_t patient_step;    /* every node whose number this divides may be patient; 0 for none */
    uint32_t pause_again_ppm; /* the chance that a resumed process is paused again at once */
    bool isolates;            /* true if partitions isolate only nodes that lead no group */
    bool wipes_most;          /* true if all disks but one are emptied after the faults */
    uint32_t commit_error_ppm;
    uint32_t crash_in_commit_ppm; /* the chance of a crash during each log commit */
    uint32_t crash_in_flush_ppm;
    uint32_t page_full_ppm;      /* the chance that LMDB cannot make a flush in place */
    uint32_t crash_at_point_ppm; /* the chance of a crash at each CRASH_POINT */
    /* The chance of a crash at each CRASH_POINT of the real LMDB log. */
    uint32_t crash_in_drain_ppm;
    /* The size limit of the shared database of recent entries in the real LMDB logs that run beside
     * the simulated logs; 0 to run without real logs. */
    uint64_t mirror_tail_bytes;
    uint64_t down_mean_ns;
    uint64_t partition_mean_ns;
    uint64_t pause_mean_ns;
    uint64_t think_mean_ns;
    uint32_t keyed_ppm;
    uint32_t read_ppm;
    uint32_t causal_ppm; /* the share of simple requests that use causal consistency */
    uint64_t request_timeout_ns;
    uint32_t records_max;
    uint32_t future_token_ppm; /* the share of writes with a causal token from the future */
    uint32_t late_repeat_ppm;  /* the share of writes that retry a much earlier request */
    bool has_wild_clocks;      /* true if all wall clocks start hours or days off */
    bool reads_are_inline;     /* true if reads run on the event loop, not on another thread */
    uint8_t bootstrap_formats;
    bool has_versions;  /* true if the clients of versions.c run */
    bool has_long_keys; /* true if the keys have from SHORT_KEY_BYTES_MAX to KEY_BYTES_MAX bytes */
    /* When the operator upgrades the cluster's format; a time after the fault phase means never. */
    uint64_t upgrade_ns;
    size_t history_bytes;
    /* a quarter of the memory for flushes; with 0, every row fills a memtable */
    uint64_t small_flush_bytes;
    bool has_ample_memory; /* true if memtables may be large, and flushes may sweep */
    uint32_t watchers_count;
    uint32_t timed_ppm; /* the share of writes that use a TTL or a lease, or delete a range */
    uint32_t ttl_s_max;
    bool has_fast_clocks;        /* true if some monotonic clocks run fast by 1/64 */
    uint32_t pause_in_turn_ppm;  /* the chance of a pause each time a node reads its clock */
    bool is_punctual;            /* true if no fault delays a leader, so expiry must be on time */
    uint32_t cross_ppm;          /* the share of writes that are transactions across tablets */
    uint64_t checkpoint_mean_ns; /* a client's mean time between checkpoints; 0 for none */
    /* The chance of a fault after each step of a two-phase commit or checkpoint. */
    uint32_t step_fault_ppm;
    bool is_undisturbed;  /* true if the run has no faults, so no transaction may need recovery */
    bool is_contended;    /* true if all clients have the roles of contention.c */
    uint32_t zones_count; /* the number of availability zones; 0 for none */
    uint64_t replace_after_ns; /* the downtime after which a member is replaced; 0 for never */
    uint64_t remove_after_ns;  /* the downtime after which a member is removed; 0 for never */
    uint32_t exchanges_count;  /* the number of machines that are exchanged after the faults */
    /* The number of planned outages after which the fault phase ends; 0 if it ends at storm_ns. */
    uint32_t outages_count;
    bool is_rough;             /* true if random faults accompany the planned outages */
    bool has_lasting_faults;   /* true if the run ends with faults that are never healed */
    uint32_t non_voting_count; /* the number of machines that start with --non-voting */
};

struct request;
struct reply;

/* The log entries that a replica has acknowledged in its newest term, and any snapshot that it has
 * installed since it last received an append message. */
struct sim_ack {
    raft_term term;
    raft_index index;
    bool is_unasked;
    struct raft_base install;
};

/* A data directory that a machine uses now, or used until the machine's disk was emptied. */
struct sim_store {
    raft_id id;
    uint32_t node;
    struct mem_disk *disk;
    struct sim_ack acks[SIM_GROUPS_MAX];
    struct sim_reads reads[SIM_GROUPS_MAX];
    /* Each group's last replica that was destroyed on this disk. */
    struct replica_past past[SIM_GROUPS_MAX];
};

/* The last timestamp that a leader has assigned to a log entry (clocks.c). */
struct clock_lead {
    raft_term term;
    uint64_t time_us;
    uint64_t real_ns;   /* the real time at which the simulator first saw the timestamp */
    uint64_t unseen_us; /* how long the node may have led before the simulator saw it as leader */
};

/* The values that host_needs_check() compares to detect that a replica has changed. */
struct sim_replica_summary {
    enum raft_role role;
    uint32_t frozen_count;
    raft_term term;
    raft_index commit;
    raft_index applied;
    raft_index flushed;
    raft_index durable;
    uint64_t count; /* how often the replica was examined for changes */
};

struct sim_node_group {
    /* The number of the last repaired or compacted table that set the replica's state back. */
    uint64_t rewound_table;
    raft_index rewound_from; /* Raft's applied index when a new table last set the state back */
    struct sim_replica_summary look;
    raft_id replica;   /* the Raft id of the observed replica */
    raft_index commit; /* the highest commit index since the process started */
    raft_index applied;
    raft_index verified; /* the index up to which the replica's log is known to be correct */
    raft_term term;
    raft_index conf_index; /* the index of the Raft configuration that the replica last used */
    enum raft_role role;   /* the replica's most recently observed Raft role */
    uint32_t frozen_count;
    /* A leader's term and configuration, and the time since which both are unchanged. */
    raft_term led_term;
    raft_index led_conf;
    uint64_t led_since_ns;
    struct clock_lead lead;
};

/* What a node has learned about a peer's disk from delivered messages: for each group, the peer's
 * highest term and the last entry that the peer acknowledged in that term. */
struct sim_promise {
    raft_id id;
    raft_id replica[SIM_GROUPS_MAX];
    raft_term term[SIM_GROUPS_MAX];
    raft_index index[SIM_GROUPS_MAX];
};

struct sim_node {
    uint32_t number;
    char address[32];
    char peer_address[32];
    char data_dir[32];
    uint32_t zone;      /* the machine's availability zone, counted from 0 */
    bool is_non_voting; /* true if the node is started with --non-voting */
    struct mem_disk *disk;
    struct mem_disk *copy; /* an older copy of the machine's disk, or NULL */
    raft_id id;            /* the node's member id; 0 until its data directory is created */
    uint32_t incarnation;
    struct prng random;
    int32_t clock_ppm;
    int64_t clock_offset_us;
    uint64_t clock_stopped_us; /* the time at which the machine's wall clock is frozen, or 0 */
    uint64_t paused_until_ns;
    bool is_crashing; /* true while a crash destroys the node; callbacks then do nothing */
    bool is_stopping;
    bool has_crashed;     /* true if the machine's last process did not stop cleanly */
    bool is_wanted;       /* true if the machine must be a member at the end of the run */
    bool is_founder;      /* true if the node starts as an initial member instead of joining */
    bool is_off;          /* true if the machine must stay down: it is removed or still unused */
    bool has_failed;      /* true if the node has reported that it must exit */
    raft_term wrong_term; /* the term in which the node leads with an altered log, or 0 */
    uint64_t wrong_since_ns;
    uint32_t stores_count;   /* the number of disks that the machine has had */
    uint64_t hangs_until_ns; /* the time until which the node's log commits hang */
    uint32_t store;          /* the position of the machine's current disk in sim.stores */
    uint64_t heard_ns[SIM_STORES_MAX]; /* when the node last got a Raft frame from each peer */
    uint64_t turn_ns;                  /* when the node's event loop last ran */
    uint64_t frame_ns;                 /* when the node last received a frame of any kind */
    /* For each group, the lowest log index at which the node may serve a read. The node has already
     * served that index, or clients saw it before the node restarted after a crash. */
    raft_index read_floors[SIM_GROUPS_MAX];

    /* The remaining fields describe the machine's current process. */
    /* The running node, or NULL while the process is down. */
    struct node *node;
    uint64_t timer_token;
    uint32_t timers_past; /* how many times in a row the node has set a timer in the past */
    bool has_turn_coming;
    struct node_log_batch *queue; /* the log batches that wait for the next commit */
    struct node_log_batch *taken; /* the log batches of the commit in progress */
    uint64_t taken_ns;            /* when the log commit in progress began */
    struct node_log_batch *done;  /* durable log batches not yet reported to the node */
    struct node_flush_job *flush;
    bool flush_is_durable;
    bool flush_is_of_storm; /* true if the current flush began during the fault phase */
    /* The queue of snapshot jobs, of which the first is running. */
    struct node_snapshot_job *snapshots[SIM_SNAPSHOT_JOBS_MAX];
    uint32_t snapshots_count;
    enum tl_err snapshot_err;
    struct tl_fault snapshot_fault;
    raft_id knows[CLUSTER_MEMBERS_MAX]; /* the peers that the node wants connections to */
    uint32_t knows_count;
    /* Each group's reader, or NULL before its first read. */
    struct view_reader *readers[SIM_GROUPS_MAX];
    struct sim_node_group groups[SIM_GROUPS_MAX];
    uint64_t replayed_count;
    /* The terms and acknowledgements that the node has received from each machine. */
    struct sim_promise promises[SIM_SMALL_NODES_MAX];
};

/* One of the connections between two machines. Side 0 is the machine with the lower number. */
struct sim_link {
    uint64_t generation;
    bool is_up[2];
    bool is_broken; /* true if the link is dead, but one side has not detected that */
    /* The arrival time of each side's last normal frame and last urgent frame. */
    uint64_t last_arrival_ns[2][2];
    uint64_t free_ns[2]; /* when each side's send queue will be empty */
    raft_id ids[2];      /* the member ids of the link's two ends */
};

enum attempt_state { ATTEMPT_OPEN, ATTEMPT_OK, ATTEMPT_DEFINITE, ATTEMPT_UNKNOWN };

/* One try of a client's operation on one node. Commands carry its number in their `origin`
 * field. */
struct attempt {
    uint32_t op;
    enum attempt_state state;
    bool may_resend;
    uint64_t begun_ns;
    uint64_t begun_real_ns; /* the real time at which the request was sent */
    raft_index first_index; /* the log index at which the request was first committed, or 0 */
    uint32_t node;
    struct buf *cross_entry; /* an owned copy of a transaction across tablets, or NULL */
    /* The remaining fields concern requests with causal instead of linearizable consistency. */
    bool is_causal;
    uint8_t key;
    uint64_t outbox_number; /* the sequence number of a write accepted without a quorum, or 0 */
    uint32_t store;
    uint64_t kept_ns;
    uint32_t effects_count;
    bool is_dropped;
};

/* The parameters of a scan. Keys are given by their numbers. */
struct sim_scan {
    bool is_scan;
    bool is_reverse;
    bool has_start;
    bool has_end;
    uint8_t start;
    uint8_t end;
    uint8_t rows_max;
};

struct client {
    uint32_t number;
    bool is_busy;
    bool is_waiting;         /* true while the client waits before a retry */
    uint64_t attempt;        /* the number of the request whose response the client awaits */
    uint32_t attempts_count; /* how often the client has sent its current operation */
    struct command command;  /* the current write, whose key and value are stored in this struct */
    uint8_t key[KEY_BYTES_MAX];
    uint8_t value[SIM_VALUE_BYTES_MAX + 48];
    bool is_read;
    enum node_consistency consistency;
    uint32_t read_keys_count;
    uint8_t read_keys[SIM_READ_KEYS_MAX];
    struct sim_scan scan;
    struct buf *txn;  /* the transaction that the command's value points to, or NULL */
    raft_index floor; /* the lowest log index that the response may reflect */
    uint64_t causal_token_us;
    bool is_causal;   /* true if the operation asks only for causal consistency */
    uint64_t seen_us; /* the newest timestamp that the client has seen */
    uint64_t ops_count;
    uint64_t responses_count;
};

/* An entry of the reference log, which is the simulator's own record of the committed log. */
struct ghost_entry {
    raft_term term;
    raft_term committed_term; /* the term of the first node that reported the entry as committed */
    struct hash128 hash;
    uint64_t time_us;
    bool has_state; /* true once a replica's state digests at this index were recorded */
    struct hash128 rows_digest;
    struct hash128 records_digest;
};

struct ghost_conf {
    raft_index index;
    struct raft_conf conf;
};

struct ghost_log {
    struct ghost_entry *entries; /* the committed entries; entries[i] has index i + 1 */
    size_t count;
    size_t capacity;
    raft_id *leaders; /* the leader of each term */
    size_t leaders_count;
    raft_term leader_term_max;
    uint64_t leader_since_ns; /* when the leader of the newest term was first seen */
    raft_term kept_term;      /* the term of a leader that must not be deposed, or 0 */
    struct ghost_conf *confs;
    size_t confs_count;
    struct buf *newest_payload; /* the encoded form of the cached Raft configuration, or NULL */
    struct raft_conf newest_conf;
};

/* The simulated operator, who requests one membership change at a time. */
struct sim_operator {
    bool is_busy;
    uint32_t node; /* the node that receives the request */
    uint32_t target;
    struct node_change change;
    bool is_transferring;
    struct node_leader_transfer transfer;
    bool is_draining;
    struct node_change drain;
};

/* The kinds of events whose n-th occurrence can trigger a fault (moments.c). */
enum sim_moment {
    MOMENT_NONE,
    MOMENT_LOG_COMMIT, /* a leader writes to its log, counted from its election */
    MOMENT_CONF,       /* a Raft configuration is about to become durable */
    MOMENT_TRUNCATION, /* a truncation of a log is about to become durable */
    MOMENT_CHUNK,      /* a part of a snapshot is sent */
    MOMENT_INSTALL,    /* the switch to a snapshot is about to be durable */
    MOMENT_ELECTION,   /* a node becomes the leader of a new term */
    MOMENT_TRANSFER,   /* a leader tells another node to take over */
    MOMENT_VOTE,       /* a node sends a vote in an election */
    MOMENT_FREEZE,
    MOMENT_FLUSH_BEGIN,
    MOMENT_FLUSH_DONE,
    MOMENT_FORWARD, /* a write is forwarded to the leader */
    MOMENTS_COUNT,
};

/* The state of the fault injector that waits for an event, such as a vote or a flush. */
struct sim_trigger {
    /* The kind of event that triggers the next fault, or MOMENT_NONE. */
    enum sim_moment moment;
    uint32_t left; /* how often the event must still occur before the fault is injected */
    uint32_t step;
    uint64_t number; /* the number of fault triggers that were set so far */
};

/* The replacement of a disk by an older copy. No other fault is injected until the copy is refused.
 */
struct sim_rollback {
    struct sim_node *node; /* the machine whose disk is being rolled back, or NULL */
    uint64_t number;
    bool is_done;              /* true once the older copy has replaced the machine's disk */
    uint64_t incarnation;      /* identifies the process on the outdated disk; 0 until it sends */
    uint64_t delayed_until_ns; /* the earliest time at which frames to that process leave */
    bool knows_better[SIM_SMALL_NODES_MAX];
};

/* The state of the fault that fills file systems or LMDB maps. */
struct sim_full {
    uint64_t table_bytes; /* the size of the largest table when its map was filled */
    bool is_active;
    bool is_near;      /* true if the disks are only nearly full */
    bool is_of_maps;   /* true if LMDB maps are full, instead of file systems */
    uint64_t number;   /* the number of periods with full disks so far */
    uint64_t since_ns; /* when the disks of all machines became full; 0 if only one disk did */
    uint64_t ended_ns; /* when the full disks got free space again */
    bool is_leader_tested;
    struct sim_node *leader; /* the leader whose disk is filled to test that it hands over */
};

/* A response to a client that waits to be checked until the simulator knows all committed entries
 * that the responding node had applied. */
struct judgement {
    bool is_read;
    raft_group group;
    uint64_t attempt;
    struct kv_result result;
    raft_index applied;
    raft_index floor;
    uint64_t causal_token_us;
    enum node_consistency consistency;
    uint32_t keys_count;
    uint8_t keys[SIM_KEYS_MAX];
    struct row_header headers[SIM_KEYS_MAX];
    struct buf *values[SIM_KEYS_MAX]; /* the values that were read; NULL for absent keys */
    struct sim_scan scan;
    bool is_last_page;
    bool is_of_altered; /* true if the responding node has an altered log entry */
    bool is_causal;
    bool is_kept;   /* true if the read saw a write accepted without a quorum */
    bool is_absent; /* true for a "not found" response, which names no log index */
    bool is_count;  /* true if the scan only counts its rows, in rows_count */
    bool is_past;   /* true if the read asks for a past revision */
    uint64_t rows_count;
    /* An owned copy of the results of a transaction's operations. */
    struct buf *results;
    bool is_cross;
    /* For each key, the committed but unapplied transaction write that the read must see. */
    size_t pending[SIM_KEYS_MAX];
    /* True if the response is a checkpoint, which is then stored in `results`. */
    bool is_checkpoint;
    size_t changes_before; /* the number of key changes in all tablets when the request was sent */
};

/* ---- clock faults and timestamp checks (clocks.c) ---- */

struct clock_item {
    bool is_used;
    struct hash128 key;
    uint64_t real_ns;
    uint64_t number;
    bool is_kept; /* whether the group evicts no record early */
};

struct clock_map {
    struct clock_item *items;
    size_t capacity;
    size_t count;
};

/* The upper limit for the timestamps of committed log entries, which rises with real time. */
struct clock_chain {
    uint64_t limit_us;
    uint64_t real_ns; /* when the timestamp limit was computed; 0 before the first commit */
};

struct sim_past {
    struct buf *entry; /* an owned copy of a past write, or NULL */
    uint8_t key;
};

struct sim_clocks {
    struct prng random;
    int64_t jump_max_us;
    uint64_t slept_ns; /* the total time for which all machines were suspended */
    uint64_t slept_last_ns;
    /* The node that was paused within the last event loop iteration, or NULL. */
    const struct sim_node *paused_in_turn;
    struct clock_map made;    /* the time at which each log entry was first seen */
    struct clock_map effects; /* when a write with each Idempotency-Key last took effect */
    uint64_t effects_count;
    struct clock_chain chains[SIM_GROUPS_MAX];
    struct sim_past past[SIM_CLIENTS_MAX][SIM_PAST_MAX];
    uint32_t past_count[SIM_CLIENTS_MAX];
    /* For each client, the owned bytes of the past write that it is retrying, or NULL. */
    struct buf *repeated[SIM_CLIENTS_MAX];
};

/* ---- checks of key and lease expiry (expiry.c) ---- */

/* The time at which a log entry was proposed, to within one iteration of the leader's event
 * loop. */
struct proposal {
    raft_term term;   /* the entry's term; 0 if the time of its proposal is unknown */
    uint64_t real_ns; /* the latest real time at which the entry can have been proposed */
    /* The bounds on the group's total time with a leader, as of a log entry's proposal. */
    uint64_t led_first_ns;
    uint64_t led_last_ns;
};

struct sim_expiry {
    /* The total real time for which the group had a leader, which is the time that may count
     * towards a TTL, and when that total was last updated. */
    uint64_t led_ns;
    uint64_t led_real_ns;
    struct proposal *proposals; /* the time of each entry's proposal, by log index */
    size_t proposals_capacity;
    /* The next four fields record a replica's state before the current event loop iteration. */
    bool is_turn_seen;
    bool had_quorum;
    raft_index last_before_turn;
    uint64_t led_before_turn_ns;
    /* The upper bound of the clock that measures TTLs: at most limit_us when the group has had a
     * leader for limit_led_ns. */
    bool has_limit;
    uint64_t limit_us;
    uint64_t limit_led_ns;
    raft_term tick_term; /* the term of the last entry that advanced the TTL clock */
    /* The term of a leader that has had expiring keys and no fault since steady_ns, or 0. That
     * leader's lease clock was at least floor_us at the time floor_ns. */
    raft_term steady_term;
    uint64_t steady_ns;
    uint64_t floor_us;
    uint64_t floor_ns;
};

/* ---- upgrades of the cluster's format (upgrade.c) ---- */

struct sim_upgrade {
    struct node_write write;
};

/* ---- serializability checks (serial.c) ---- */

struct sim_serial {
    uint64_t point; /* the total number of commands committed in all tablets */
    struct decision *decisions;
    size_t decisions_count;
    size_t decisions_capacity;
    struct serial_change *changes;
    size_t changes_count;
    size_t changes_capacity;
    struct executed_step *steps;
    size_t steps_count;
    size_t steps_capacity;
    /* For each key, the position plus 1 of a committed but unapplied transaction write, or 0. */
    size_t pending[SIM_KEYS_MAX];
    /* How many of each tablet's key changes were copied to the history of all tablets. */
    size_t events_counts[SIM_GROUPS_MAX];
};

/* ---- clients that request checkpoints (checkpoints.c) ---- */

struct checkpoint_client {
    struct sim *sim;
    struct node_write write;
    bool is_busy;
    bool is_after_storm; /* true if the request was sent after the fault phase */
    size_t changes_before;
};

struct sim_checkpoints {
    struct checkpoint_client clients[SIM_CHECKPOINT_CLIENTS];
    uint64_t ids_count;
    bool has_recovered; /* true if a checkpoint has succeeded after the fault phase */
};

/* ---- planned losses of zones and members (outages.c) ---- */

struct sim_outages {
    struct prng random;
    uint32_t done_count;
    uint32_t step;             /* the progress of the current outage; 0 before it begins */
    uint64_t step_ns;          /* when the current step of the outage began */
    uint64_t wait_ns;          /* the random duration of the outage's current step */
    struct member_set victims; /* the machines that the outage takes down */
    uint32_t victim;           /* the machine that was last chosen to be taken down */
    bool is_cut;               /* true if the simulated outage uses a network partition */
    uint32_t partition;
    const struct sim_node *restarted; /* the leader that the outage has restarted, or NULL */
    bool has_changed_zones;           /* true if a machine has moved to another zone */
    /* A bit for each group that has served requests since a zone was lost. */
    uint32_t served_groups;
    raft_index lost_at[SIM_GROUPS_MAX]; /* the committed indexes when the zone was lost */
    struct node_change pause;
    bool is_pausing;        /* true while a request to pause automatic replacement is in progress */
    uint64_t pause_ends_ns; /* the earliest end of a requested pause in replacing members */
    uint64_t paused_until_ns; /* the earliest end of a confirmed pause in replacing members */
};

/* ---- checks of the replacement of dead members (oracle_replace.c) ---- */

/* The state of a machine, as the voters of the metadata group can see it. */
struct sim_presence {
    /* When the machine last lacked contact with a majority of the metadata group. */
    uint64_t unreached_ns;
    /* When the machine had last been reachable for long enough that the leader must know it. */
    uint64_t present_ns;
    /* When the machine could last reach the leader or half of the voters of the metadata group. */
    uint64_t heard_ns;
    /* When the machine last ran or was partitioned; after that, connections to it are refused. */
    uint64_t unrefused_ns;
    /* The start of the machine's last unhealthy period, and the number of its absences in that
     * period. A period ends when the machine has been reachable for long enough to be trusted. */
    uint64_t unhealthy_ns;
    uint32_t absences_count;
    uint32_t losses_count; /* how often the machine was unhealthy long enough to be replaced */
};

struct sim_replace {
    struct sim_presence presences[SIM_NODES_MAX];
    uint64_t changed_ns;   /* when a change of members or replicas was last committed */
    uint64_t many_down_ns; /* the last time at which a quarter of the members were down */
    bool has_joiner;       /* true once a node has joined the cluster */
    /* The hash of the last proposed replacement of a member that broke a rule, and a description of
     * the rule. The description is empty if there was no such proposal. */
    struct hash128 wrong_hash;
    char wrong_text[200];
};

struct watcher;

struct sim {
    struct sim_options options;
    struct sim_result *result;
    struct swarm swarm;
    struct event_heap heap;
    uint64_t now_ns;
    bool is_over;
    bool is_calm; /* true once the simulator has stopped injecting faults */
    struct prng net_random;
    struct prng disk_random;
    struct prng fault_random;
    struct prng work_random;
    /* A separate random stream for optional features, which leaves the other choices of a seed
     * unchanged. */
    struct prng more_random;
    struct prng timed_random; /* the random stream for upgrades, watches and expiry */
    struct prng drain_random; /* the random stream for crashes inside the real LMDB logs */
    struct prng apply_random; /* the random stream for crashes while an entry is applied */
    struct prng cross_random; /* the random stream for two-phase commits and checkpoints */

    struct sim_node nodes[SIM_NODES_MAX];
    struct sim_node *at_disk; /* the node that a crash point would crash now, or NULL */
    struct sim_store stores[SIM_STORES_MAX];
    uint32_t stores_count;
    struct sim_operator operator;
    struct sim_clocks clocks;
    struct sim_rollback rollback;
    struct sim_upgrade upgrade;
    struct sim_serial serial;
    struct sim_checkpoints checkpoints;
    struct sim_versions *versions; /* NULL without swarm.has_versions */
    struct sim_outages outages;
    struct sim_replace replace;
    struct sim_expiry expiries[SIM_GROUPS_MAX];
    struct watcher *watchers; /* the clients that watch keys; swarm.watchers_count items */
    bool is_in_turn;       /* true during a node's event loop iteration, until the node is paused */
    uint64_t turn_real_ns; /* when the last event loop iteration of any node began */
    uint64_t isolated_until_ns; /* when the most recent isolation of a node ends */
    uint64_t hung_ns;           /* when a leader's log commits were last made to hang, or 0 */
    /* The connections, indexed [lower machine number][higher number][enum peer_class]. */
    struct sim_link links[SIM_NODES_MAX][SIM_NODES_MAX][PEER_CLASSES_COUNT];
    /* The number of partitions that block each direction, indexed [from][to][enum peer_class]. */
    uint32_t blocked[SIM_NODES_MAX][SIM_NODES_MAX][PEER_CLASSES_COUNT];
    /* For each partition, a bit mask of the kinds of connections that it cuts between each pair of
     * machines. */
    uint8_t cuts[64][SIM_NODES_MAX][SIM_NODES_MAX];
    uint32_t partitions_count;
    struct sim_trigger trigger;
    struct sim_full full;
    struct node_log_query log_check;
    bool is_log_checked; /* true while a node verifies its log on request */

    struct client clients[SIM_CLIENTS_MAX];
    struct attempt *attempts; /* all client requests; attempts[i] has number i + 1 */
    size_t attempts_count;
    size_t attempts_capacity;
    struct request *requests; /* the requests that await a node's response */
    /* Each key's last acknowledged revision, which conditional writes compare with. */
    uint64_t last_revision[SIM_KEYS_MAX];
    /* The ids of recently granted leases; 0 in unused slots. */
    uint64_t leases[SIM_GROUPS_MAX][SIM_LEASES_MAX];
    bool takes_no_more; /* true if clients start no new operations */
    /* For each group, the highest log index in any response to a client. */
    raft_index acked_index[SIM_GROUPS_MAX];

    uint32_t groups_count;
    struct ghost_log ghosts[SIM_GROUPS_MAX];
    /* The committed assignment of replicas to members; NULL until it first changes. */
    struct placement *placement;
    struct model models[SIM_GROUPS_MAX]; /* the reference model of each data group */
    struct judgement *judgements;
    size_t judgements_count;
    size_t judgements_capacity;
    struct store_id cluster_id; /* the cluster's id; zero until the cluster is formed */

    uint32_t liveness_stage;
    uint64_t liveness_stage_ns;
    bool is_at_rest; /* true once the cluster has recovered and no more faults follow */
    raft_term settled_term[SIM_GROUPS_MAX];
    raft_id settled_leader[SIM_GROUPS_MAX];
    uint32_t probes_count;
    bool has_probed;
    /* The response count of the client that probes the recovered cluster, before its request. */
    uint64_t probe_responses_count;
};

/* ---- the simulator's main loop (sim.c) ---- */
void sim_push(struct sim *sim, uint64_t time_ns, const struct sim_event *event);
[[gnu::format(printf, 2, 3)]] void sim_fail(struct sim *sim, const char *format, ...);
[[gnu::format(printf, 2, 3)]] void sim_trace(struct sim *sim, const char *format, ...);
/* Returns an exponentially distributed time with this mean, capped at ten times the mean. */
uint64_t sim_exponential(struct prng *prng, uint64_t mean_ns);

/* ---- the random parameters of a run (swarm.c) ---- */
void swarm_draw(struct swarm *swarm, const struct sim_options *options);

/* ---- simulated machines and processes (host.c) ---- */
void host_init(struct sim *sim);
void host_deinit(struct sim *sim);
/* Returns the node's option patience_ns. */
uint64_t host_patience_ns(const struct sim *sim, const struct sim_node *node);
void host_start(struct sim *sim, struct sim_node *node);
void host_crash(struct sim *sim, struct sim_node *node);
/* Stops the node cleanly, after it has finished its requests. */
void host_stop(struct sim *sim, struct sim_node *node);
/* Schedules an iteration of the node's event loop. Must follow every call into the node. */
void host_wake(struct sim *sim, struct sim_node *node);
void host_on_event(struct sim *sim, struct sim_node *node, const struct sim_event *event);
/* Completes a pending flush at once, as the flusher's thread may during a read. With `also_tell`,
 * also notifies the node and runs its event loop once. */
void host_run_flush_now(struct sim *sim, struct sim_node *node, bool also_tell);
/* Returns the machine that has the store or replica with this id, or NULL if there is none. */
struct sim_node *host_find(struct sim *sim, raft_id id);
/* Puts an empty disk into a machine that is down. */
void host_empty_disk(struct sim *sim, struct sim_node *node);
/* Replaces the disk of a machine that is down by the older copy of that disk. */
void host_put_back(struct sim *sim, struct sim_node *node);
uint64_t host_node_time(const struct sim_node *node, uint64_t world_ns);
/* Returns the time on the node's wall clock. */
uint64_t host_clock_us(const struct sim_node *node);
bool host_has_cluster(const struct sim_node *node);
/* Returns whether the node will exit for damage in its log, even if the record is deleted first. */
bool host_has_log_damage(const struct sim_node *node);
/* Returns whether the node runs and has a replica of the group. */
bool host_has(const struct sim_node *node, raft_group group);
/* Returns whether the replica must be checked again, because it leads, has changed, or has not been
 * checked for a while. */
bool host_needs_check(const struct sim_node *node, raft_group group,
                      struct sim_replica_summary *last);
/* Gets the Raft status of the node's replica of the group, which must exist. The status identifies
 * members by replica id, not by store id. */
void host_get_status(const struct sim_node *node, raft_group group,
                     struct node_group_status *out_status);
/* Returns the first revision in the history of the node's replica, or UINT64_MAX if there is no
 * history. */
uint64_t host_history_first(const struct sim_node *node, raft_group group);
/* Returns the newest configuration of the node's replica, borrowed until the next call into the
 * node. */
const struct raft_conf *host_newest_conf(const struct sim_node *node, raft_group group);
/* Returns whether the node leads the group in the group's newest term. */
bool host_leads(const struct sim *sim, const struct sim_node *node, raft_group group);
/* Returns whether the node leads any data group. */
bool host_leads_data(const struct sim *sim, const struct sim_node *node);

/* ---- simulated connections (network.c) ---- */
void network_init(struct sim *sim);
bool network_send(struct sim *sim, struct sim_node *from, raft_id to, enum peer_class class,
                  bool is_urgent, struct buf *frame);
size_t network_backlog(struct sim *sim, struct sim_node *from, raft_id to);
void network_ask(struct sim *sim, struct sim_node *from, const char *peer_address,
                 struct buf *frame);
/* Returns whether all links between members are up. */
bool network_is_whole(const struct sim *sim);
/* Returns whether both machines run, and Raft frames pass between them in both directions. */
bool network_connects(const struct sim *sim, uint32_t a, uint32_t b);
/* Returns whether the machine `from` is running and can send to `to` on at least one connection. */
bool network_may_carry(const struct sim *sim, uint32_t from, uint32_t to);
/* Closes the node's links to machines that it no longer knows. */
void network_on_peers(struct sim *sim, struct sim_node *node);
void network_on_crash(struct sim *sim, struct sim_node *node);
void network_reset_link(struct sim *sim, uint32_t a, uint32_t b, enum peer_class class);
void network_on_event(struct sim *sim, const struct sim_event *event);

/* ---- transmission times (bandwidth.c) ---- */
/* Returns the time when a frame's last byte is sent, after the bytes in the queue, or SIM_NEVER if
 * the queue is full. */
uint64_t bandwidth_leave(struct sim *sim, uint64_t *free_ns, enum peer_class class, bool is_urgent,
                         size_t bytes);
/* Returns the number of unsent bytes in the send queue of one side of a link. */
uint64_t bandwidth_waiting(const struct sim *sim, uint64_t free_ns, enum peer_class class);

/* ---- random fault injection (nemesis.c) ---- */
void nemesis_init(struct sim *sim);
void nemesis_on_event(struct sim *sim, const struct sim_event *event);
/* Ends all faults, so that the cluster can recover. */
void nemesis_calm(struct sim *sim);
/* Schedules the restart of a process that has ended. */
void nemesis_on_end(struct sim *sim, struct sim_node *node);
void nemesis_maybe_crash_in(struct sim *sim, struct sim_node *node, uint32_t ppm,
                            uint64_t latency_ns);

/* Heals all partitions, then isolates one node. With `is_deaf_only`, blocks only frames to that
 * node. */
void nemesis_cut_off(struct sim *sim, uint32_t victim, bool is_deaf_only, uint64_t length_ns);
/* Cuts all connections between two sets of machines. Returns the partition's number, which
 * nemesis_heal() takes. */
uint32_t nemesis_separate(struct sim *sim, struct member_set some, struct member_set others);
void nemesis_heal(struct sim *sim, uint32_t number);

/* ---- planned losses of zones and members (outages.c) ---- */
void outages_init(struct sim *sim);
void outages_on_event(struct sim *sim);
/* Called when the cluster commits the replica assignment `next`, which replaces a dead member. */
void outages_on_replaced(struct sim *sim, const struct placement *next);

/* ---- checks of the replacement of dead members (oracle_replace.c) ---- */
void replace_init(struct sim *sim);
void replace_on_event(struct sim *sim);
/* Returns whether the cluster may still replace a member, given that the last fault was at
 * `calm_ns`. */
bool replace_may_follow(const struct sim *sim, uint64_t calm_ns);
/* Called when the node begins to write an entry of the metadata group to its log. */
void replace_on_written(struct sim *sim, const struct sim_node *node, const struct buf *entry);
/* Checks that a newly committed replica assignment obeys the rules for replacing dead members. */
void replace_on_committed(struct sim *sim, const struct buf *entry, const struct placement *next);
bool replace_is_demoted(const struct placement *placement, raft_id store);
/* Returns whether any replica is assigned to the member. */
bool replace_has_replica(const struct placement *placement, raft_id store);

/* ---- isolating leaders and snapshot receivers (deposal.c) ---- */
/* May isolate a leader that has just been elected. */
void deposal_on_leader(struct sim *sim, const struct sim_node *node);
void deposal_on_sent(struct sim *sim, const struct sim_node *from,
                     const struct raft_message *message);
/* May isolate the receiver of a snapshot. Called for each snapshot frame and each reply. */
void deposal_on_bulk(struct sim *sim, const struct sim_node *from, raft_id to);
void deposal_on_event(struct sim *sim, const struct sim_event *event);
/* Isolates the node for the usual duration of a partition. */
void nemesis_isolate(struct sim *sim, const struct sim_node *node);
void nemesis_pause(struct sim *sim, struct sim_node *node);
/* Makes the node's log commits hang for a while. */
void nemesis_hang(struct sim *sim, struct sim_node *node);

/* ---- faults triggered by events (moments.c) ---- */
void moments_init(struct sim *sim);
/* Counts an event, such as a vote or a flush, that may trigger a fault within the next 2 ms. */
void moments_note(struct sim *sim, const struct sim_node *node, enum sim_moment moment);
void moments_note_ops(struct sim *sim, const struct sim_node *node, const struct log_op *ops,
                      uint32_t ops_count);
/* Called when `leader` has committed a step of a two-phase commit or of a checkpoint. A fault may
 * follow, usually on that node or on the coordinator. */
void moments_note_step(struct sim *sim, const struct sim_node *leader, uint64_t origin);
void moments_on_event(struct sim *sim, const struct sim_event *event);

/* ---- full disks (full.c) ---- */
void full_inject(struct sim *sim, struct sim_node *node);
void full_on_event(struct sim *sim, const struct sim_event *event);
void full_calm(struct sim *sim);
/* Return an error if a log commit or a flush does not fit on the simulated disk or in its LMDB map.
 * The process must then exit. */
enum tl_err full_stops_log(struct sim *sim, struct sim_node *node,
                           const struct node_log_batch *batch);
enum tl_err full_stops_flush(struct sim *sim, struct sim_node *node);
void full_on_stopped(struct sim *sim, struct sim_node *node);
struct sim_node *full_fill_leader(struct sim *sim);
bool full_is_over(const struct sim *sim);
/* Checks that some node had free space for an executed write that may grow the data. */
void full_judge_write(struct sim *sim, const struct attempt *attempt);
/* Checks that a write which needs no space was not refused for lack of space. */
void full_judge_shrinking(struct sim *sim, enum command_type type, enum tl_err err);

/* ---- disk corruption (rot.c) ---- */
/* Damages the node's disk, if the cluster can survive its loss. */
void rot_inject(struct sim *sim, struct sim_node *node);
/* Sometimes alters the last log entry of a process that has ended. */
void rot_alter(struct sim *sim, struct sim_node *node);
void rot_on_found(struct sim *sim, struct sim_node *node);
/* Called when a process has exited because of damage. */
void rot_on_ended(struct sim *sim, struct sim_node *node);
void rot_on_event(struct sim *sim, const struct sim_event *event);
/* Checks that a node whose last log entry was altered does not keep leading. */
void rot_observe(struct sim *sim, struct sim_node *node, raft_group group,
                 const struct raft_status *status);
void rot_check_sent(struct sim *sim, const struct sim_node *from,
                    const struct raft_message *message);
/* Returns whether damage or an altered entry justifies an exit of the process. */
bool rot_explains(const struct sim_node *node);
void rot_calm(struct sim *sim);
/* Describes the remaining damage of the node's disk. Returns NULL if there is none. */
const char *rot_find_left(struct sim *sim, struct sim_node *node);

/* ---- simulated clients (workload.c) ---- */
void workload_init(struct sim *sim);
void workload_on_event(struct sim *sim, const struct sim_event *event);
/* Frees the data of a client event that will not run. */
void workload_drop_event(const struct sim_event *event);
bool workload_is_idle(const struct sim *sim);
void workload_deinit(struct sim *sim);
size_t workload_key(const struct sim *sim, uint32_t number, uint8_t out_key[KEY_BYTES_MAX]);
/* Makes client 0 send one write or linearizable read to the node. All clients must be idle. */
void workload_probe(struct sim *sim, uint32_t node, bool is_read);

/* ---- safety checks (oracle.c) ---- */
void oracle_init(struct sim *sim);
void oracle_deinit(struct sim *sim);
void oracle_on_start(struct sim *sim, struct sim_node *node);
void oracle_observe(struct sim *sim, struct sim_node *node);
void oracle_observe_message(struct sim *sim, struct sim_node *from, struct bytes frame);
/* Checks a response to a client, as soon as the simulator knows the committed entries behind it.
 * Takes ownership of the buffers in `judgement`. */
void oracle_judge(struct sim *sim, const struct judgement *judgement);
void oracle_on_attempt_done(struct sim *sim, uint64_t attempt, enum attempt_state state);
/* Records that this log entry has executed the client request that it came from. */
void oracle_note_executed(struct sim *sim, raft_group group, raft_index index);

/* ---- serializability checks (serial.c) ---- */
void serial_deinit(struct sim *sim);
/* Checks that a committed command is serializable with those of all tablets. Called in log order,
 * after the reference model has applied the command. */
void serial_on_committed(struct sim *sim, raft_group group, const struct command *command);
/* Records which decided transactions a read that is sent now must see. */
void serial_begin_read(const struct sim *sim, struct judgement *judgement);
/* Returns the lowest log index that a read may reflect without missing a committed transaction. */
raft_index serial_read_floor(struct sim *sim, const struct judgement *judgement);
/* Checks that no request fails because of a lock in a run without faults. */
void serial_judge_error(struct sim *sim, uint64_t attempt, enum tl_err err);
void serial_judge_txn(struct sim *sim, const struct judgement *judgement);
void serial_judge_checkpoint(struct sim *sim, const struct judgement *judgement);
/* Describes the unfinished transactions or checkpoints in the group. Returns NULL if there are
 * none. */
const char *serial_find_unsettled(const struct sim *sim, raft_group group);

/* ---- clients that request checkpoints (checkpoints.c) ---- */
void checkpoints_init(struct sim *sim);
void checkpoints_on_event(struct sim *sim, const struct sim_event *event);
/* Returns whether a checkpoint has succeeded after the fault phase, and no request is open. */
bool checkpoints_are_over(const struct sim *sim);

/* ---- clock faults and timestamp checks (clocks.c) ---- */
void clocks_init(struct sim *sim);
void clocks_deinit(struct sim *sim);
/* Returns the simulated real time: virtual time plus the time spent suspended. */
uint64_t clocks_real_ns(const struct sim *sim);
void clocks_jump(struct sim *sim, struct sim_node *node);
void clocks_sleep(struct sim *sim);
/* Called when a node reads its monotonic clock in its event loop. May suspend all machines
 * first. */
void clocks_maybe_pause_in_turn(struct sim *sim, struct sim_node *node);
/* May make a new write depend on a future timestamp, or suspend all machines. */
void clocks_disturb(struct sim *sim, struct command *command);
/* Records a finished write with an Idempotency-Key, so that a client can retry it much later. */
void clocks_note_past(struct sim *sim, const struct client *client);
/* Sometimes makes the client's next write a repetition of an earlier write, and then returns true.
 */
bool clocks_draw_repeat(struct sim *sim, struct client *client);
/* Records when a log entry was created or first seen, to check its timestamp later. */
void clocks_on_made(struct sim *sim, const struct buf *entry);
/* Checks the timestamp and the idempotency of each committed entry, after the reference model has
 * applied it. */
void clocks_on_committed(struct sim *sim, raft_group group, const struct buf *entry);
void clocks_observe(struct sim *sim, struct sim_node *node, raft_group group,
                    const struct raft_status *status);

/* ---- checks of Raft acknowledgements (oracle_ack.c) ---- */
/* Called before a switch to a snapshot becomes durable. */
void ack_on_install(struct sim *sim, uint32_t node, const struct mem_log *log,
                    const struct log_op *op);
void ack_on_sent(struct sim *sim, const struct sim_node *from, const struct raft_message *message);
/* Called before a Raft frame is delivered to the node. */
void ack_on_frame(struct sim *sim, const struct sim_node *to, struct bytes payload);

/* ---- checks of Raft configurations (oracle_conf.c) ---- */
/* Returns whether the predicate `holds` is true for a quorum of the configuration. The count is
 * independent of the Raft code under test. */
bool conf_holds(const struct raft_conf *conf, bool (*holds)(void *context, raft_id id),
                void *context);
bool conf_has_voter(const struct raft_conf *conf, raft_id id);
/* Returns the committed configuration in force at `index`, or NULL if there is none yet. */
const struct raft_conf *conf_at(const struct sim *sim, raft_group group, raft_index index);
void conf_on_committed(struct sim *sim, raft_group group, const struct buf *entry);
/* Checks the Raft configurations in a log write before they become durable. */
void conf_on_log_op(struct sim *sim, uint32_t node, const struct mem_log *log,
                    const struct log_op *op);
void conf_observe(struct sim *sim, const struct sim_node *node, const struct raft_status *status,
                  raft_group group);
/* Checks after an event loop iteration that the node does not keep leading without a quorum. */
void conf_on_turn(struct sim *sim, struct sim_node *node);

/* ---- membership changes (members.c) ---- */
void members_init(struct sim *sim);
bool members_is_drained(const struct sim *sim, raft_id store);
void members_deinit(struct sim *sim);
void members_on_event(struct sim *sim, const struct sim_event *event);
/* Updates the simulator's list of members from a committed entry of the metadata group. */
void members_on_committed(struct sim *sim, const struct buf *entry);
/* Empties the node's disk, if the cluster can survive that. */
void members_wipe(struct sim *sim, struct sim_node *node);
/* Returns whether every group keeps a quorum if the node's disk is lost. */
bool members_can_lose(struct sim *sim, const struct sim_node *node);
/* Empties the disk of a machine that is down, and chooses how the machine rejoins. */
void members_empty_disk(struct sim *sim, struct sim_node *node);
/* Empties all disks but one that has the cluster's data. Returns false if no disk has any. */
bool members_wipe_most(struct sim *sim);
/* Asks `node` to transfer the leadership of a random group to `target`. */
void members_transfer(struct sim *sim, struct sim_node *node, const struct sim_node *target);
/* Called when a node reports that it was removed from the cluster. */
void members_on_expelled(struct sim *sim, struct sim_node *node);
bool members_has_removed(const struct sim *sim, raft_id id);
/* Returns whether the machine should be a voter of the metadata group. */
bool members_is_to_vote(const struct sim *sim, const struct sim_node *node);
/* Returns the replica assignment that a metadata log entry writes, or NULL unless it directly
 * succeeds the committed assignment. The caller frees the result. */
struct placement *members_decode_next(const struct sim *sim, const struct buf *entry);
/* Describes how the group differs from the wanted membership. Returns NULL if it does not. */
const char *members_find_unsettled(struct sim *sim, raft_group group, uint32_t *out_node);

/* ---- replacing disks by older copies (rollback.c) ---- */
/* Copies the node's disk, or begins a rollback to the copy if the cluster can survive that. */
void rollback_inject(struct sim *sim, struct sim_node *node);
void rollback_on_event(struct sim *sim, const struct sim_event *event);
void rollback_on_frame(struct sim *sim, struct sim_node *to, const struct sim_node *from,
                       struct bytes payload);
/* Returns whether the node runs on an outdated copy of its disk, so that its peers must reject
 * it. */
bool rollback_explains(const struct sim *sim, const struct sim_node *node);
/* Called when a node has exited because its peers rejected its outdated disk. */
void rollback_on_refused(struct sim *sim, struct sim_node *node);
/* Called for each frame that a node on an outdated copy of its disk sends. */
void rollback_on_sent(struct sim *sim, const struct buf *frame);
/* Called after a Raft frame was delivered to a node, which ignored `ignored_count` of its messages.
 */
void rollback_on_taken(struct sim *sim, const struct sim_node *by, struct bytes payload,
                       uint64_t ignored_count);
/* Returns whether the injection of faults is suspended. */
bool sim_is_quiet(const struct sim *sim);

/* ---- sharding (tablets.c) ---- */
struct key_range {
    uint32_t first;
    uint32_t count;
};
bool sim_is_sharded(const struct sim *sim);
raft_group tablets_group_of(const struct sim *sim, uint32_t key);
/* Returns all keys that the clients use in the key's group. */
struct key_range tablets_keys_with(const struct sim *sim, uint32_t key);
/* Derives the initial assignment of tablets to members from the cluster's first log entry. */
void tablets_on_genesis(struct sim *sim, const struct buf *entry);
/* Returns whether the cluster has assigned a replica of the group to the machine. */
bool tablets_is_assigned(const struct sim *sim, const struct sim_node *node, raft_group group);
/* Returns whether the replica is the tablet's preferred leader. */
bool tablets_prefer(const struct sim *sim, raft_group group, raft_id replica);
/* Returns the Raft id of a member's replica of the group, or RAFT_ID_NONE. */
raft_id tablets_replica_on(const struct sim_store *store, raft_group group);
/* Checks an operation that is about to create or destroy a whole replica. */
void tablets_on_log_op(struct sim *sim, uint32_t node, const struct log_op *op);
/* Checks that a committed configuration names no destroyed replica. */
void tablets_check_conf(struct sim *sim, raft_group group, const struct raft_conf *conf);
/* Checks that the cluster has assigned each tablet to the members of its shard. */
void tablets_check_placement(struct sim *sim);
/* Describes how the group's actual replicas differ from those assigned, or returns NULL. */
const char *tablets_find_unsettled(struct sim *sim, raft_group group, uint32_t *out_node);
/* Checks that every key of the command belongs to the group. */
void tablets_check_command(struct sim *sim, raft_group group, const struct buf *entry);
/* Builds the node_fetch() request for a client's read. The keys are stored in `buffers`. */
void tablets_make_fetch(struct sim *sim, const struct judgement *judgement,
                        uint8_t buffers[2][KEY_BYTES_MAX], struct fetch *out_fetch);
/* Sometimes changes a read so that it asks for a recent past revision. */
void tablets_maybe_read_past(const struct sim *sim, struct judgement *judgement,
                             struct fetch *fetch);
/* Stores the result of a possibly forwarded read for checking. `err` is TL_OK, or TL_ERR_NOT_FOUND
 * for an absent row. */
void tablets_record_result(struct sim *sim, const struct fetch *fetch, enum tl_err err,
                           const struct fetch_result *result, struct judgement *judgement);

/* ---- checks of writes accepted without a quorum (tentative.c) ---- */
/* Records that the node has accepted request `number` as a tentative write, without a quorum. */
void tentative_on_kept(struct sim *sim, const struct sim_node *node, uint64_t number,
                       uint64_t outbox_number);
void tentative_on_log(struct sim *sim, const struct sim_node *node, const char *text);
/* Checks that a write accepted without a quorum takes effect once and overwrites no later write. */
void tentative_on_committed(struct sim *sim, raft_group group, const struct buf *entry);
/* Checks that every write accepted without a quorum was either committed once or dropped. No such
 * write may still be queued. */
void tentative_judge_all(struct sim *sim);

/* ---- upgrades of the cluster's format (upgrade.c) ---- */
void upgrade_init(struct sim *sim);
void upgrade_on_event(struct sim *sim);

/* ---- clients that watch keys (watchers.c) ---- */
void watchers_init(struct sim *sim);
/* Frees the watching clients. All nodes must be closed first. */
void watchers_deinit(struct sim *sim);
void watchers_on_event(struct sim *sim, const struct sim_event *event);
/* Checks the events that the node's watches have received. The reference logs must contain all
 * entries that the node has applied. */
void watchers_observe(struct sim *sim, const struct sim_node *node);
void watchers_begin_rest(struct sim *sim);
/* Checks that every watching client has received all events up to the cluster's recovery. */
void watchers_check_caught_up(struct sim *sim);

/* ---- checks of key and lease expiry (expiry.c) ---- */
void expiry_deinit(struct sim *sim);
void expiry_before_turn(struct sim *sim, const struct sim_node *node);
void expiry_after_turn(struct sim *sim, const struct sim_node *node);
/* Checks the TTL clock and the expired keys of each committed command, after the reference model
 * has applied it. */
void expiry_on_committed(struct sim *sim, raft_group group, const struct buf *entry);

/* ---- executing client reads (reading.c) ---- */
/* Reads the requested keys from the node's replica into `judgement`. Returns false if the replica
 * has no readable state. */
bool reading_read(struct sim *sim, struct sim_node *node, struct judgement *judgement);

/* ---- checks of recovery after faults (liveness.c) ---- */
void liveness_begin(struct sim *sim);
void liveness_check(struct sim *sim);

#endif
