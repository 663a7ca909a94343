/* sim_internal.h - the modules of the simulator and their shared state.
 *
 * Role:       The run:      sim.c (main loop), swarm.c (parameters of a seed)
 *             The cluster:  host.c (nodes, disks), network.c, bandwidth.c, tablets.c (sharding)
 *             The users:    workload.c and reading.c (clients), watchers.c, checkpoints.c,
 *                           members.c and upgrade.c (the operator)
 *             The faults:   nemesis.c, moments.c, deposal.c, clocks.c, outages.c (large clusters),
 *                           and for disks rollback.c, rot.c and full.c
 *             The checks:   oracle*.c (safety), serial.c (all tablets together), expiry.c (lease
 *                           clock), tentative.c, liveness.c
 * Thread:     one.
 */

#ifndef TL_SIM_INTERNAL_H
#define TL_SIM_INTERNAL_H

#include "event_heap.h"
#include "mem_disk.h"
#include "mirror_log.h"
#include "model.h"
#include "sim.h"
#include "trilith/node/admin.h"
#include "trilith/node/status.h"
#include "trilith/node/placement_change.h"
#include "trilith/base/prng.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/member_set.h"

#define SIM_SMALL_NODES_MAX 6u /* the limit of machines in all profiles but `zones` */
/* The limits of disks with an identity of their own in one run. Only small clusters lose disks. */
#define SIM_SMALL_STORES_MAX 48u
#define SIM_STORES_MAX SIM_NODES_MAX
#define SIM_CLIENTS_MAX 8u
#define SIM_KEYS_MAX 8u
#define SIM_WATCHERS_MAX 6u
#define SIM_CHECKPOINT_CLIENTS 2u
#define SIM_LEASES_MAX 3u /* the clients use the leases that were granted last; one in a tablet */
#define SIM_HISTORY_AMPLE_BYTES (256u << 20)
#define SIM_GROUPS_MAX (1u + TABLETS_COUNT) /* the actual number is sim.groups_count */
#define SIM_READ_KEYS_MAX 3u
/* One job per transfer, one for a table's deletion, and one for creating or destroying a replica.
 */
#define SIM_SNAPSHOT_JOBS_MAX 6u
#define SIM_PAST_MAX 16u     /* the keyed requests that a client may repeat late */
#define SIM_WORLD UINT32_MAX /* the `node` of an event that concerns no node */

#define SIM_MAP_BYTES (1u << 30)
#define SIM_MAP_HEADROOM_BYTES (1u << 20)
/* The delay until a node is notified that a disk operation is complete. Pauses are longer. */
#define SIM_TELL_DELAY_NS (100 * SIM_US)
#define SIM_ZONE_FORMAT "zone-%u" /* the name of a zone, from its number */
#define SIM_NEVER UINT64_MAX
#define SIM_VALUE_BYTES_MAX 4096u
#define SIM_US 1000ull
#define SIM_MS 1000000ull
#define SIM_S 1000000000ull

enum event_kind {
    EVENT_START, /* node; a: 1 even if it is off */
    EVENT_TURN,
    EVENT_TIMER,      /* a: token */
    EVENT_LOG_COMMIT, /* the writer's commit is durable */
    EVENT_LOG_DONE,   /* data: the batch; a: the error, as for EVENT_FLUSH_DONE */
    EVENT_FLUSH_COMMIT,
    EVENT_FLUSH_DONE, /* a: the error as a positive number, or 0 */
    EVENT_LOG_READ,
    EVENT_PREFETCH, /* data: the job */
    EVENT_SNAPSHOT, /* the job at the head of the queue is executed */
    EVENT_SNAPSHOT_DONE,
    EVENT_FRAME, /* data: buf; a: connection generation; b: class */
    EVENT_BOOTSTRAP_ASK,
    EVENT_BOOTSTRAP_REPLY,
    EVENT_DRAIN_CHECK,
    EVENT_CRASH,
    EVENT_CONNECT,   /* a, b: the pair */
    EVENT_LINK_DOWN, /* peer; a: generation; b: class */
    EVENT_REFUSED,   /* peer; b: class */
    EVENT_REQUEST,   /* data: struct request */
    EVENT_READ_NOW,  /* data: struct request */
    EVENT_REPLY,     /* data: struct reply */
    EVENT_CLIENT_NEXT,
    EVENT_CLIENT_REPEAT,  /* a: attempt */
    EVENT_CLIENT_GIVE_UP, /* a: attempt */
    EVENT_FAULT,
    EVENT_HEAL, /* a: partition number */
    EVENT_OPERATOR,
    EVENT_ROLLBACK, /* a: the number of the rollback */
    EVENT_HUNG,     /* node: the node whose log commits hang */
    EVENT_DEPOSAL,  /* peer: the node that is cut off; a: enum deposal */
    EVENT_MOMENT,   /* peer: the victim; a: the fault; b: the victim's incarnation */
    EVENT_MOMENT_NEXT,
    EVENT_SPACE, /* a: the number of the period with full file systems */
    EVENT_PAUSE, /* peer: the node that has just resumed */
    EVENT_ROT,   /* peer: the node that has found damage; a: its incarnation */
    EVENT_UPGRADE,
    EVENT_WATCHER,      /* peer: the watcher */
    EVENT_WATCH_RESUME, /* peer: the watcher; a: the number of its watch */
    EVENT_CHECKPOINT,   /* peer: the client */
    EVENT_OUTAGE,
    EVENT_SURVEY,
    EVENT_STORM_END,
    EVENT_LIVENESS_CHECK,
};

/* The parameters of a run, drawn from its seed. The storm is the phase with faults. */
struct swarm {
    uint32_t nodes_count;    /* machines */
    uint32_t founders_count; /* the machines that are started with the initial view */
    /* The initial sharding; both fields are 0 in an unsharded cluster. */
    uint16_t shards_count;
    uint16_t replicas_count; /* replicas per shard */
    uint32_t clients_count;
    uint32_t keys_count;
    uint64_t storm_ns;
    uint64_t bootstrap_spread_ns;
    /* node options */
    uint64_t election_timeout_ns; /* six heartbeats */
    uint32_t memtable_rows_max;
    uint64_t memtable_age_ns;
    uint64_t log_retain_bytes;
    uint64_t log_cache_bytes;
    uint32_t snapshot_chunk_bytes;
    bool has_snapshots; /* the log is deleted, so that members need snapshots */
    /* network */
    bool is_datagram; /* true if single Raft frames are lost, duplicated and reordered */
    uint64_t delay_min_ns;
    uint64_t delay_mean_ns;
    uint32_t loss_ppm;
    uint32_t duplicate_ppm;
    uint64_t duplicate_delay_ns;
    uint32_t reset_ppm; /* connections reset per frame */
    /* disk */
    uint64_t commit_min_ns;
    uint64_t commit_mean_ns;
    uint64_t flush_mean_ns;
    uint64_t log_read_mean_ns; /* also the mean duration of a prefetch */
    bool has_prefetch;
    uint64_t snapshot_mean_ns; /* per job */
    uint32_t stall_ppm;
    uint64_t stall_mean_ns;
    /* turns: the time for which inputs accumulate before a turn */
    uint64_t turn_delay_ns;
    int32_t clock_ppm_max;
    /* faults: the mean time between faults, and the weight of each kind (0 disables the kind) */
    uint64_t fault_mean_ns;
    uint32_t crash_weight;
    uint32_t crash_all_weight;
    uint32_t stop_weight;
    uint32_t partition_weight;
    uint32_t pause_weight;
    uint32_t clock_weight;
    uint32_t reset_weight;
    uint32_t hang_weight;      /* hanging log commits on one, some or all nodes */
    uint32_t transfer_weight;  /* requested leadership transfers */
    uint32_t wipe_weight;      /* emptied disks */
    uint32_t rollback_weight;  /* disks replaced by an older copy */
    uint64_t operator_mean_ns; /* the mean time between membership changes; 0 for none */
    bool delays_scans;         /* true if scans outlive the replica on which they became ready */
    uint32_t reshard_ppm;      /* the share of the operator's changes that concern shards */
    uint64_t hang_mean_ns;
    uint32_t class_cut_ppm;  /* partitions that cut some classes of connections only */
    uint64_t moment_mean_ns; /* the mean time between faults of moments.c; 0 for none */
    uint32_t full_weight;    /* full file systems */
    uint64_t free_bytes_min; /* the nodes' reserve */
    uint32_t rot_weight;     /* damaged disks */
    uint64_t bytes_per_s[PEER_CLASSES_COUNT]; /* the rate per direction; 0 for no limit */
    uint64_t queue_bytes_max;                 /* the limit of a link's send queue */
    uint32_t limits_divisor;                  /* the divisor of the nodes' byte limits */
    uint32_t padding_max;                     /* the most bytes of padding in a value */
    uint32_t alter_ppm;  /* the chance that a process's last entry is altered when it ends */
    bool hangs_all;      /* true if commits hang on all nodes or on none */
    bool hangs_leader;   /* true if only the leader's commits hang */
    uint32_t depose_ppm; /* the chance of isolating a leader at its election or transfer */
    uint32_t absent_ppm; /* the chance per snapshot frame of isolating the receiver for long */
    uint64_t pause_max_ns;
    uint32_t pause_again_ppm; /* the chance that another pause follows a pause at once */
    bool isolates;            /* true if partitions isolate only nodes that lead no group */
    bool wipes_most;          /* true if all disks but one are emptied at the end */
    uint32_t commit_error_ppm;
    uint32_t crash_in_commit_ppm; /* per commit */
    uint32_t crash_in_flush_ppm;
    uint32_t crash_at_point_ppm; /* per CRASH_POINT */
    uint32_t crash_in_drain_ppm; /* per CRASH_POINT in a drain of the tail */
    uint64_t mirror_tail_bytes;  /* 0: the disks have no mirrors (mirror_log.h) */
    uint64_t down_mean_ns;
    uint64_t partition_mean_ns;
    uint64_t pause_mean_ns;
    /* workload */
    uint64_t think_mean_ns;
    uint32_t keyed_ppm;
    uint32_t read_ppm;
    uint32_t causal_ppm; /* the share of plain writes and single reads that are causal */
    uint64_t request_timeout_ns;
    uint32_t records_max;
    uint32_t future_token_ppm; /* writes with a causal token from the future */
    uint32_t late_repeat_ppm;  /* writes that repeat an earlier keyed request */
    bool has_wild_clocks;      /* true if all wall clocks start hours or days off */
    bool reads_are_inline;     /* true to read in the callback, not later on another thread */
    /* formats, watches and expiry */
    uint8_t bootstrap_formats;
    uint64_t upgrade_ns; /* when an older cluster is upgraded; never if after the storm */
    size_t history_bytes;
    uint32_t watchers_count;
    uint32_t timed_ppm; /* writes that have a TTL or a lease, or delete a range */
    uint32_t ttl_s_max;
    bool has_fast_clocks;       /* some monotonic clocks gain a 64th */
    uint32_t pause_in_turn_ppm; /* per reading of the monotonic clock in a turn */
    bool is_punctual;           /* true if no fault delays a leader, so expiry must be on time */
    /* transactions across tablets, and checkpoints */
    uint32_t cross_ppm;          /* writes that are transactions across tablets */
    uint64_t checkpoint_mean_ns; /* a client's mean time between checkpoints; 0 for none */
    uint32_t step_fault_ppm;     /* the chance of a fault after each moments_note_step() */
    bool is_undisturbed; /* true if there is no fault, so every coordinator must end its attempts */
    /* large clusters and members that do not vote */
    uint32_t zones_count;      /* 0 if the nodes have no zones */
    uint64_t replace_after_ns; /* 0 if dead members are not replaced */
    uint32_t outages_count;    /* the number of outages, which end the storm; 0 to use storm_ns */
    bool is_rough;             /* true if random faults accompany the outages */
    uint32_t non_voting_count; /* the last machines, which are started with --non-voting */
};

struct request;
struct reply;

/* What a store has acknowledged in its newest term, and a snapshot it has switched to since a
 * leader's append was last delivered to it. */
struct sim_ack {
    raft_term term;
    raft_index index;
    bool is_unasked;
    struct raft_base install;
};

/* A disk with an identity. It is in a machine, or was until the machine's disk was emptied. */
struct sim_store {
    raft_id id;
    uint32_t node;
    struct mem_disk *disk;
    struct sim_ack acks[SIM_GROUPS_MAX];
    struct replica_past past[SIM_GROUPS_MAX]; /* the newest replica that it has destroyed */
};

/* The last log time that a leader has assigned (clocks.c). */
struct clock_lead {
    raft_term term;
    uint64_t time_us;
    uint64_t real_ns;   /* when it was seen first */
    uint64_t unseen_us; /* the leadership may have begun this much earlier */
};

/* The values that host_has_news() compares to detect that a replica has changed. */
struct sim_look {
    enum raft_role role;
    uint32_t frozen_count;
    raft_term term;
    raft_index commit;
    raft_index applied;
    raft_index flushed;
    raft_index durable;
    uint64_t count; /* the number of comparisons so far */
};

struct sim_node_group {
    uint64_t rewound_table;  /* the last table that has set the applied index back */
    raft_index rewound_from; /* the core's applied index at that time */
    struct sim_look look;
    raft_id replica;   /* the replica that these fields describe */
    raft_index commit; /* the highest commit index since the process started */
    raft_index applied;
    raft_index verified; /* the index up to which its disk equals the ghost log */
    raft_term term;
    raft_index conf_index; /* the index of the active configuration after the last turn */
    enum raft_role role;   /* the role after the last turn */
    uint32_t frozen_count;
    /* For a leader, its term and configuration, and since when it has led with both. */
    raft_term led_term;
    raft_index led_conf;
    uint64_t led_since_ns;
    struct clock_lead lead;
};

/* What a store has promised to a process in delivered messages. For its newest replica of each
 * group, this is the highest term and the last entry acknowledged in that term. */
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
    uint32_t zone;       /* its zone, counted from 0 */
    bool is_non_voting;  /* true if started with --non-voting */
    uint64_t elected_ns; /* when it last became the leader of group 0 */
    struct mem_disk *disk;
    struct mem_disk *copy; /* an older copy of one of its disks, or NULL */
    raft_id id;            /* 0 until its disk has an identity */
    uint32_t incarnation;
    struct prng random;
    int32_t clock_ppm;
    int64_t clock_offset_us;
    uint64_t clock_stopped_us; /* the time at which its wall clock stands still, or 0 */
    uint64_t paused_until_ns;
    bool is_crashing; /* its node is being destroyed: callbacks have no effect */
    bool is_draining;
    bool has_crashed;     /* true if its last process ended without a clean stop */
    bool is_wanted;       /* true if it must be a member at the end */
    bool is_founder;      /* true if started with the view, not through a member */
    bool is_off;          /* true if it must not be started: removed, or not needed yet */
    bool has_failed;      /* true if the node has reported that it must exit */
    raft_term wrong_term; /* the term that it leads with an altered log, or 0 */
    uint64_t wrong_since_ns;
    uint32_t stores_count;             /* the number of disks that it has had */
    uint64_t hangs_until_ns;           /* the time until which its log commits hang */
    uint32_t store;                    /* the position of its current disk in sim.stores */
    uint64_t heard_ns[SIM_STORES_MAX]; /* the time of each store's last Raft frame */
    uint64_t turn_ns;                  /* the time of its last observed turn */
    uint64_t frame_ns;                 /* the time of its last received frame of any kind */
    /* The lowest index at which it may serve a read: it has served that index, or the index was
     * acknowledged before a restart after a crash. */
    raft_index read_floors[SIM_GROUPS_MAX];

    /* The remaining fields describe the current incarnation. */
    /* NULL while the process is down. */
    struct node *node;
    uint64_t timer_token;
    uint32_t timers_past; /* consecutive timers that were already due when set */
    bool has_turn_coming;
    struct node_log_batch *queue; /* given to the writer, not yet taken */
    struct node_log_batch *taken; /* the batches of the commit in progress */
    uint64_t taken_ns;            /* when that commit began */
    struct node_log_batch *done;  /* durable, but the node was not notified yet */
    struct node_flush_job *flush;
    bool flush_is_durable;
    bool flush_is_of_storm; /* true if its latency was drawn in the storm */
    struct node_snapshot_job *snapshots[SIM_SNAPSHOT_JOBS_MAX]; /* a queue; the first is running */
    uint32_t snapshots_count;
    enum tl_err snapshot_err;
    struct tl_fault snapshot_fault;
    raft_id knows[CLUSTER_MEMBERS_MAX]; /* the members of its last io.set_peers() */
    uint32_t knows_count;
    struct view_reader *readers[SIM_GROUPS_MAX]; /* by group; NULL: none yet */
    struct sim_node_group groups[SIM_GROUPS_MAX];
    uint64_t replayed_count;
    struct sim_promise promises[SIM_SMALL_NODES_MAX]; /* by sending machine */
};

/* The connection of one class between two machines. Side 0 is the machine with the lower number. */
struct sim_link {
    uint64_t generation;
    bool is_up[2];
    bool is_broken; /* true if nothing is delivered, but a side has not detected it */
    uint64_t last_arrival_ns[2][2]; /* by side, and separately for urgent frames */
    uint64_t free_ns[2];            /* when each side's send queue will be empty */
    raft_id ids[2];                 /* the connected stores */
};

enum attempt_state { ATTEMPT_OPEN, ATTEMPT_OK, ATTEMPT_DEFINITE, ATTEMPT_UNKNOWN };

/* One request to one node. Its number is the `origin` of its command. */
struct attempt {
    uint32_t op;
    enum attempt_state state;
    bool may_resend;
    uint64_t begun_ns;
    uint64_t begun_real_ns; /* clocks_real_ns() at that time */
    raft_index first_index; /* its index in the committed log; 0: not committed */
    uint32_t node;
    struct buf *cross_entry; /* owned; the request if it is across tablets, and otherwise NULL */
    /* The remaining fields concern requests of the older causal APIs. */
    bool is_causal;
    uint8_t key;
    uint64_t outbox_number; /* its number in the store's outbox; 0 if it was not tentative */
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
    uint8_t rows_max; /* 1 to SIM_KEYS_MAX */
};

struct client {
    uint32_t number;
    bool is_busy;
    bool is_waiting;         /* true between two attempts */
    uint64_t attempt;        /* the attempt whose response it awaits */
    uint32_t attempts_count; /* the attempts of the current operation */
    struct command command;  /* its key and value point to the next two fields */
    uint8_t key[16];
    uint8_t value[SIM_VALUE_BYTES_MAX + 48];
    bool is_read;
    enum node_consistency consistency;
    uint32_t read_keys_count;
    uint8_t read_keys[SIM_READ_KEYS_MAX];
    struct sim_scan scan;
    struct buf *txn;  /* the transaction that the command's value points to, or NULL */
    raft_index floor; /* the lowest index allowed for the response */
    uint64_t causal_token_us;
    bool is_causal;   /* true if the operation uses the older causal APIs */
    uint64_t seen_us; /* the newest time in their responses, sent with each request */
    uint64_t ops_count;
    uint64_t responses_count;
};

/* An entry of the ghost log, which is the simulator's own record of the committed log. */
struct ghost_entry {
    raft_term term;
    raft_term committed_term; /* term of the first node that reported it as committed */
    struct hash128 hash;
    uint64_t time_us;
    bool has_state; /* true if the digests were set by the first replica seen at this index */
    struct hash128 rows_digest;
    struct hash128 records_digest;
};

/* A committed configuration. */
struct ghost_conf {
    raft_index index;
    struct raft_conf conf;
};

struct ghost_log {
    struct ghost_entry *entries; /* entries[i] is entry i + 1 */
    size_t count;
    size_t capacity;
    raft_id *leaders; /* per term */
    size_t leaders_count;
    raft_term leader_term_max;
    uint64_t leader_since_ns; /* when the leader of that term was first seen */
    raft_term kept_term;      /* the term of a leader that must stay, or 0 */
    struct ghost_conf *confs;
    size_t confs_count;
    struct buf *newest_payload; /* the payload that newest_conf was decoded from, or NULL */
    struct raft_conf newest_conf;
};

/* The operator that changes the members: one change at a time. */
struct sim_operator {
    bool is_busy;
    uint32_t node; /* the node that receives the request */
    uint32_t target;
    struct node_change change;
    bool is_transferring;
    struct node_leader_transfer transfer;
};

/* The kinds of events whose n-th occurrence can trigger a fault (moments.c). */
enum sim_moment {
    MOMENT_NONE,
    MOMENT_LOG_COMMIT, /* a leader commits to its log; counted from its election */
    MOMENT_CONF,       /* a configuration is about to be durable */
    MOMENT_TRUNCATION, /* a truncation is about to be durable */
    MOMENT_CHUNK,      /* a part of a snapshot is sent */
    MOMENT_INSTALL,    /* the switch to a snapshot is about to be durable */
    MOMENT_ELECTION,   /* a node becomes the leader of a new term */
    MOMENT_TRANSFER,   /* a leader tells another to take over */
    MOMENT_VOTE,       /* a vote is sent */
    MOMENT_FREEZE,
    MOMENT_FLUSH_BEGIN,
    MOMENT_FLUSH_DONE,
    MOMENT_FORWARD, /* a write is forwarded to the leader */
    MOMENTS_COUNT,
};

/* The event that triggers the next fault of moments.c. */
struct sim_trigger {
    /* MOMENT_NONE while no event is awaited. */
    enum sim_moment moment;
    uint32_t left; /* the occurrences left until the fault */
    uint32_t step;
    uint64_t number; /* the number of moments awaited so far */
};

/* The replacement of a disk by an older copy. No other fault is injected until the copy is refused.
 */
struct sim_rollback {
    struct sim_node *node; /* NULL: none */
    uint64_t number;
    bool is_done;         /* true if the copy is in the machine */
    uint64_t incarnation; /* the incarnation that runs on the copy; 0 until it sends a frame */
    bool knows_better[SIM_SMALL_NODES_MAX];
};

/* File systems that are full. */
struct sim_full {
    bool is_active;
    bool is_near;      /* true if all have some free space left */
    bool is_of_maps;   /* LMDB maps are full, and not file systems */
    uint64_t number;   /* the number of such periods so far */
    uint64_t since_ns; /* when all machines became full; 0 if only one did */
    uint64_t ended_ns; /* when the space was freed */
    bool is_leader_tested;
    struct sim_node *leader; /* the leader whose disk was filled after the recovery */
};

/* A response that is checked when the ghost log has reached the applied index of the responding
 * node. */
struct judgement {
    bool is_read;
    raft_group group;
    uint64_t attempt;
    struct kv_result result;
    /* reads */
    raft_index applied;
    raft_index floor;
    uint64_t causal_token_us;
    enum node_consistency consistency;
    uint32_t keys_count;
    uint8_t keys[SIM_KEYS_MAX];
    struct row_header headers[SIM_KEYS_MAX];
    struct buf *values[SIM_KEYS_MAX]; /* NULL: absent */
    /* scans: `keys` lists the returned keys in order */
    struct sim_scan scan;
    bool is_last_page;
    bool is_of_altered; /* true if the responding node has an altered entry */
    bool is_causal;
    bool is_kept;   /* true if the value of the single key comes from an outbox */
    bool is_absent; /* true if the key is absent, at an index that the response omits */
    bool is_count;  /* true if the scan only counts its rows, in rows_count */
    bool is_past;   /* true if the read asks for the revision of the entry `applied` */
    uint64_t rows_count;
    /* transactions: a copy of the results in `result` */
    struct buf *results;
    bool is_cross;
    size_t pending[SIM_KEYS_MAX]; /* reads: serial.pending when the read was sent */
    /* checkpoints: `results` has the checkpoint */
    bool is_checkpoint;
    size_t changes_before; /* serial.changes_count when the request was sent */
};

/* ---- clocks.c ---- */

struct clock_item {
    bool is_used;
    struct hash128 key;
    uint64_t real_ns;
    uint64_t number;
};

struct clock_map {
    struct clock_item *items; /* open addressing */
    size_t capacity;          /* a power of two, or 0 */
    size_t count;
};

/* The upper limit of log time along the committed log. */
struct clock_chain {
    uint64_t limit_us;
    uint64_t real_ns; /* 0: nothing is committed */
};

struct sim_past {
    struct buf *entry; /* NULL: none; owned */
    uint8_t key;
};

struct sim_clocks {
    struct prng random;
    int64_t jump_max_us;
    uint64_t slept_ns; /* the total time for which all machines were suspended */
    uint64_t slept_last_ns;
    const struct sim_node *paused_in_turn; /* the last turn was this node's, and had a pause */
    struct clock_map made;                 /* by entry: when it was seen first */
    struct clock_map effects; /* by Idempotency-Key: the time and number of its last effect */
    uint64_t effects_count;
    struct clock_chain chains[SIM_GROUPS_MAX];
    struct sim_past past[SIM_CLIENTS_MAX][SIM_PAST_MAX];
    uint32_t past_count[SIM_CLIENTS_MAX];
    /* Owned; the entry that the command borrows from, or NULL. */
    struct buf *repeated[SIM_CLIENTS_MAX];
};

/* ---- expiry.c ---- */

/* When an entry was proposed. The proposal lies within one turn of its leader. */
struct proposal {
    raft_term term;        /* 0: the time is not known */
    uint64_t real_ns;      /* the end of the turn */
    uint64_t led_first_ns; /* led_ns at its beginning and end */
    uint64_t led_last_ns;
};

struct sim_expiry {
    /* The real time that may count towards a TTL, and when it was last brought up to date. */
    uint64_t led_ns;
    uint64_t led_real_ns;
    struct proposal *proposals; /* by index */
    size_t proposals_capacity;
    /* These four fields describe the replica that has its turn. */
    bool is_turn_seen;
    bool had_quorum;
    raft_index last_before_turn;
    uint64_t led_before_turn_ns;
    /* The lease time may be at most limit_us when led_ns is limit_led_ns. */
    bool has_limit;
    uint64_t limit_us;
    uint64_t limit_led_ns;
    raft_term tick_term; /* the term of the last tick */
    /* The leader of steady_term has had deadlines and no fault since steady_ns, so its clock was at
     * least floor_us at floor_ns. */
    raft_term steady_term; /* 0: there is no such leader */
    uint64_t steady_ns;
    uint64_t floor_us;
    uint64_t floor_ns;
};

/* ---- upgrade.c ---- */

struct sim_upgrade {
    struct node_write write;
    bool is_marked; /* the committed log of group 0 allows the newest formats */
};

/* ---- serial.c ---- */

struct sim_serial {
    uint64_t point; /* the number of commands that all tablets have committed */
    struct decision *decisions;
    size_t decisions_count;
    size_t decisions_capacity;
    struct serial_change *changes;
    size_t changes_count;
    size_t changes_capacity;
    struct executed_step *steps;
    size_t steps_count;
    size_t steps_capacity;
    size_t pending[SIM_KEYS_MAX]; /* the position of each key's pending change plus 1, or 0 */
    size_t events_counts[SIM_GROUPS_MAX]; /* the events of each model that are in `changes` */
};

/* ---- checkpoints.c ---- */

struct checkpoint_client {
    struct sim *sim;
    struct node_write write;
    bool is_busy;
    bool is_after_storm; /* true if the request was sent after the storm */
    size_t changes_before;
};

struct sim_checkpoints {
    struct checkpoint_client clients[SIM_CHECKPOINT_CLIENTS];
    uint64_t ids_count;
    bool has_recovered; /* true if a request after the storm has succeeded */
};

/* ---- outages.c ---- */

struct sim_outages {
    struct prng random;
    uint32_t done_count;
    uint32_t step;             /* the progress of the current outage; 0 before it begins */
    uint64_t step_ns;          /* when that step began */
    uint64_t wait_ns;          /* the duration that the step has drawn */
    struct member_set victims; /* by machine */
    uint32_t victim;           /* the machine that was added to `victims` last */
    bool is_cut;               /* true if the outage has a partition */
    uint32_t partition;
    bool has_changed_zones; /* true if a machine has moved to another zone */
    uint32_t served_groups; /* the groups that have served since a zone was lost, as bits */
    raft_index lost_at[SIM_GROUPS_MAX]; /* the committed indexes when the zone was lost */
    struct node_change pause;
    bool is_pausing;          /* true while `pause` is in progress */
    uint64_t pause_ends_ns;   /* the earliest end of the pause that was requested last */
    uint64_t paused_until_ns; /* the earliest end of the pause that was acknowledged last */
};

/* ---- oracle_replace.c ---- */

/* The state of a machine, as the voters of group 0 can see it. */
struct sim_presence {
    uint64_t unreached_ns; /* the last time at which it had no contact to a majority of them */
    uint64_t present_ns;   /* the last time at which it had had that contact for long enough */
    uint64_t heard_ns;     /* the last time at which it could reach their leader, or half of them */
    uint64_t unrefused_ns; /* the last time at which it ran, or a partition hid it from a voter */
};

struct sim_replace {
    struct sim_presence presences[SIM_NODES_MAX];
    uint64_t changed_ns;   /* when the last placement was committed */
    uint64_t many_down_ns; /* the last time at which a quarter of the members were down */
    /* The last proposal that has broken a rule, and the rule. The text is empty if there is
     * none. */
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
    bool is_calm; /* the storm is over */
    struct prng net_random;
    struct prng disk_random;
    struct prng fault_random;
    struct prng work_random;
    struct prng more_random;  /* for newer features, so that old seeds keep their runs */
    struct prng timed_random; /* for formats, watches and expiry */
    struct prng drain_random; /* for crashes in drains of the tail */
    struct prng cross_random; /* for transactions across tablets, and checkpoints */

    struct sim_node nodes[SIM_NODES_MAX];
    struct sim_node *at_disk; /* the node that may crash at a crash point now; NULL: none */
    struct sim_store stores[SIM_STORES_MAX];
    uint32_t stores_count;
    struct sim_operator operator;
    struct sim_clocks clocks;
    struct sim_rollback rollback;
    struct sim_upgrade upgrade;
    struct sim_serial serial;
    struct sim_checkpoints checkpoints;
    struct sim_outages outages;
    struct sim_replace replace;
    struct sim_expiry expiries[SIM_GROUPS_MAX];
    struct watcher *watchers;   /* an array of swarm.watchers_count items */
    bool is_in_turn;            /* a node has its turn, and has not been paused in it */
    uint64_t turn_real_ns;      /* when the last turn began */
    uint64_t isolated_until_ns; /* the end of the most recent isolation */
    uint64_t hung_ns;           /* when the leader's log commits hung last; 0: never */
    struct sim_link links[SIM_NODES_MAX][SIM_NODES_MAX][PEER_CLASSES_COUNT]; /* [low][high] */
    /* The number of partitions that block each direction, indexed [from][to][class]. */
    uint32_t blocked[SIM_NODES_MAX][SIM_NODES_MAX][PEER_CLASSES_COUNT];
    uint8_t cuts[64][SIM_NODES_MAX][SIM_NODES_MAX]; /* per partition number: the classes, as bits */
    uint32_t partitions_count;
    struct sim_trigger trigger;
    struct sim_full full;
    struct node_log_query log_check;
    bool is_log_checked; /* true while log_check is in progress */

    struct client clients[SIM_CLIENTS_MAX];
    struct attempt *attempts; /* attempts[i] has number i + 1 */
    size_t attempts_count;
    size_t attempts_capacity;
    struct request *requests;             /* the requests that await a node's response */
    uint64_t last_revision[SIM_KEYS_MAX]; /* the last acknowledged revisions, for conditions */
    uint64_t leases[SIM_GROUPS_MAX][SIM_LEASES_MAX]; /* ids of acknowledged grants; 0 if unused */
    bool takes_no_more;                              /* true if clients start no new operations */
    /* By group, the highest index in any response to a client. */
    raft_index acked_index[SIM_GROUPS_MAX];

    uint32_t groups_count;
    struct ghost_log ghosts[SIM_GROUPS_MAX];
    struct placement *placement; /* the committed placement; NULL until it differs from genesis */
    struct model models[SIM_GROUPS_MAX]; /* one model per data group */
    struct judgement *judgements;
    size_t judgements_count;
    size_t judgements_capacity;
    struct store_id cluster_id; /* zero: none yet */

    uint32_t liveness_stage; /* liveness.c */
    uint64_t liveness_stage_ns;
    bool is_at_rest; /* the cluster has recovered, and no fault follows */
    raft_term settled_term[SIM_GROUPS_MAX];
    raft_id settled_leader[SIM_GROUPS_MAX];
    uint32_t probes_count;
    bool has_probed;
    uint64_t probe_responses_count; /* client 0's responses before the current probe */
};

/* ---- sim.c ---- */
void sim_push(struct sim *sim, uint64_t time_ns, const struct sim_event *event);
__attribute__((format(printf, 2, 3))) void sim_fail(struct sim *sim, const char *format, ...);
__attribute__((format(printf, 2, 3))) void sim_trace(struct sim *sim, const char *format, ...);
/* Returns an exponentially distributed time with this mean, capped at ten times the mean. */
uint64_t sim_exponential(struct prng *prng, uint64_t mean_ns);

/* ---- swarm.c ---- */
void swarm_draw(struct swarm *swarm, const struct sim_options *options);

/* ---- host.c ---- */
void host_init(struct sim *sim);
void host_deinit(struct sim *sim);
void host_start(struct sim *sim, struct sim_node *node);
void host_crash(struct sim *sim, struct sim_node *node);
void host_stop(struct sim *sim, struct sim_node *node); /* drains, then ends */
/* Schedules a turn of the node. Must be called after every call into the node. */
void host_wake(struct sim *sim, struct sim_node *node);
void host_on_event(struct sim *sim, struct sim_node *node, const struct sim_event *event);
/* Completes a pending flush at once, as the flusher's thread may during a read. With `also_tell`,
 * also notifies the node and runs a turn. */
void host_run_flush_now(struct sim *sim, struct sim_node *node, bool also_tell);
/* Returns the machine that has the store or replica with this id, or NULL if there is none. */
struct sim_node *host_find(struct sim *sim, raft_id id);
/* Puts an empty disk into a machine that is down. */
void host_empty_disk(struct sim *sim, struct sim_node *node);
/* Puts the copy of its disk into a machine that is down. */
void host_put_back(struct sim *sim, struct sim_node *node);
uint64_t host_node_time(const struct sim_node *node, uint64_t world_ns);
uint64_t host_clock_us(const struct sim_node *node); /* the node's current wall clock */
bool host_is_born(const struct sim_node *node);
/* Returns whether the node runs and has a replica of the group. */
bool host_has(const struct sim_node *node, raft_group group);
/* Returns whether the replica must be checked again, because it leads, has changed, or has not been
 * checked for some turns. */
bool host_has_news(const struct sim_node *node, raft_group group, struct sim_look *last);
/* Gets the status that the checks need. The node must have a replica of the group. Members are
 * identified by the ids of their replicas, not of their stores. */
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

/* ---- network.c ---- */
void network_init(struct sim *sim);
bool network_send(struct sim *sim, struct sim_node *from, raft_id to, enum peer_class class,
                  bool is_urgent, struct buf *frame);
size_t network_backlog(struct sim *sim, struct sim_node *from, raft_id to);
void network_ask(struct sim *sim, struct sim_node *from, const char *peer_address,
                 struct buf *frame);
bool network_is_whole(const struct sim *sim); /* true if all links between members are up */
/* Returns whether both machines run, and Raft frames pass between them in both directions. */
bool network_connects(const struct sim *sim, uint32_t a, uint32_t b);
/* Returns whether `from` runs and partitions do not stop all its frames to `to`. */
bool network_may_carry(const struct sim *sim, uint32_t from, uint32_t to);
/* Closes the node's links to machines that it no longer knows. */
void network_on_peers(struct sim *sim, struct sim_node *node);
void network_on_crash(struct sim *sim, struct sim_node *node);
void network_reset_link(struct sim *sim, uint32_t a, uint32_t b, enum peer_class class);
void network_on_event(struct sim *sim, const struct sim_event *event);

/* ---- bandwidth.c ---- */
/* Returns the time when a frame's last byte is sent, after the bytes in the queue, or SIM_NEVER if
 * the queue is full. */
uint64_t bandwidth_leave(struct sim *sim, uint64_t *free_ns, enum peer_class class, bool is_urgent,
                         size_t bytes);
/* Returns the number of bytes in one direction's queue that are not sent yet. */
uint64_t bandwidth_waiting(const struct sim *sim, uint64_t free_ns, enum peer_class class);

/* ---- nemesis.c ---- */
void nemesis_init(struct sim *sim);
void nemesis_on_event(struct sim *sim, const struct sim_event *event);
void nemesis_calm(struct sim *sim); /* heals everything */
/* Schedules the restart of a process that has ended. */
void nemesis_on_end(struct sim *sim, struct sim_node *node);
void nemesis_maybe_crash_in(struct sim *sim, struct sim_node *node, uint32_t ppm,
                            uint64_t latency_ns);

/* Heals all partitions and isolates the victim. With `is_deaf_only`, blocks only frames to the
 * victim. */
void nemesis_cut_off(struct sim *sim, uint32_t victim, bool is_deaf_only, uint64_t length_ns);
/* Cuts all connections between two sets of machines. Returns the number for nemesis_heal(). */
uint32_t nemesis_separate(struct sim *sim, struct member_set some, struct member_set others);
void nemesis_heal(struct sim *sim, uint32_t number);

/* ---- outages.c ---- */
void outages_init(struct sim *sim);
void outages_on_event(struct sim *sim);
/* Called when `next`, which replaces a member, is committed. */
void outages_on_replaced(struct sim *sim, const struct placement *next);

/* ---- oracle_replace.c ---- */
void replace_init(struct sim *sim);
void replace_on_event(struct sim *sim);
/* Returns whether the leader of group 0 may still change the placement, if the last fault was at
 * `calm_ns`. */
bool replace_may_follow(const struct sim *sim, uint64_t calm_ns);
/* Called when the node begins to write an entry of group 0 to its log. */
void replace_on_written(struct sim *sim, const struct sim_node *node, const struct buf *entry);
/* Checks a committed placement before it becomes sim.placement. */
void replace_on_committed(struct sim *sim, const struct buf *entry, const struct placement *next);
/* Returns whether the placement gives the store a wanted replica. */
bool replace_has_replica(const struct placement *placement, raft_id store);

/* ---- deposal.c ---- */
/* Called when a leader is first seen in its term. */
void deposal_on_leader(struct sim *sim, const struct sim_node *node);
void deposal_on_sent(struct sim *sim, const struct sim_node *from,
                     const struct raft_message *message);
/* Called when a snapshot frame or the reply to one is sent. */
void deposal_on_bulk(struct sim *sim, const struct sim_node *from, raft_id to);
void deposal_on_event(struct sim *sim, const struct sim_event *event);
/* Isolates the node for the usual duration of a partition. */
void nemesis_isolate(struct sim *sim, const struct sim_node *node);
void nemesis_pause(struct sim *sim, struct sim_node *node);
void nemesis_hang(struct sim *sim, struct sim_node *node); /* makes its log commits hang */

/* ---- moments.c ---- */
void moments_init(struct sim *sim);
/* Counts an event in the node. A fault may follow at once or within 2 ms. */
void moments_note(struct sim *sim, const struct sim_node *node, enum sim_moment moment);
void moments_note_ops(struct sim *sim, const struct sim_node *node, const struct log_op *ops,
                      uint32_t ops_count);
/* Called when `leader` has committed a PREPARE, DECIDE, HOLD or RELEASE. A
 * fault may follow, mostly of that node or of the step's coordinator. */
void moments_note_step(struct sim *sim, const struct sim_node *leader, uint64_t origin);
void moments_on_event(struct sim *sim, const struct sim_event *event);

/* ---- full.c ---- */
void full_inject(struct sim *sim, struct sim_node *node);
void full_on_event(struct sim *sim, const struct sim_event *event);
void full_calm(struct sim *sim);
/* These two functions return an error if the disk or map has no space for the write. The process
 * must then exit. */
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

/* ---- rot.c ---- */
/* Damages the node's disk, if the cluster can survive its loss. */
void rot_inject(struct sim *sim, struct sim_node *node);
/* Sometimes alters the last log entry of a process that has ended. */
void rot_alter(struct sim *sim, struct sim_node *node);
void rot_on_found(struct sim *sim, struct sim_node *node);
/* Called when a process has exited because of damage. */
void rot_on_ended(struct sim *sim, struct sim_node *node);
void rot_on_event(struct sim *sim, const struct sim_event *event);
/* Checks a node whose last entry was altered. */
void rot_observe(struct sim *sim, struct sim_node *node, raft_group group,
                 const struct raft_status *status);
void rot_check_sent(struct sim *sim, const struct sim_node *from,
                    const struct raft_message *message);
/* Returns whether damage or an altered entry justifies an exit of the process. */
bool rot_explains(const struct sim_node *node);
void rot_calm(struct sim *sim);
/* Describes the remaining damage of the node's disk. Returns NULL if there is none. */
const char *rot_find_left(struct sim *sim, struct sim_node *node);

/* ---- workload.c ---- */
void workload_init(struct sim *sim);
void workload_on_event(struct sim *sim, const struct sim_event *event);
void workload_drop_event(const struct sim_event *event); /* frees its data */
bool workload_is_idle(const struct sim *sim);
void workload_deinit(struct sim *sim);
size_t workload_key(const struct sim *sim, uint32_t number, uint8_t out_key[16]);
/* Sends one write (or linearizable read) of client 0 to this node; the workload is idle. */
void workload_probe(struct sim *sim, uint32_t node, bool is_read);

/* ---- oracle.c ---- */
void oracle_init(struct sim *sim);
void oracle_deinit(struct sim *sim);
void oracle_on_start(struct sim *sim, struct sim_node *node);
void oracle_observe(struct sim *sim, struct sim_node *node);
void oracle_observe_message(struct sim *sim, struct sim_node *from, struct bytes frame);
/* Checks a response, now or when the ghost log has caught up. Takes ownership of the buffers in
 * `judgement`. */
void oracle_judge(struct sim *sim, const struct judgement *judgement);
void oracle_on_attempt_done(struct sim *sim, uint64_t attempt, enum attempt_state state);
/* Records that this entry has executed the request of its origin. */
void oracle_note_executed(struct sim *sim, raft_group group, raft_index index);

/* ---- serial.c ---- */
void serial_deinit(struct sim *sim);
/* Checks each committed command of a data group in order, after the model has applied it. */
void serial_on_committed(struct sim *sim, raft_group group, const struct command *command);
/* Records what a read that is being sent must include. */
void serial_begin_read(const struct sim *sim, struct judgement *judgement);
/* Returns the lowest index that is allowed for the response to a read. */
raft_index serial_read_floor(struct sim *sim, const struct judgement *judgement);
/* Checks an error with which a request has ended. */
void serial_judge_error(struct sim *sim, uint64_t attempt, enum tl_err err);
void serial_judge_txn(struct sim *sim, const struct judgement *judgement);
void serial_judge_checkpoint(struct sim *sim, const struct judgement *judgement);
/* Describes what attempts and checkpoints have left in the group. Returns NULL if nothing. */
const char *serial_find_unsettled(const struct sim *sim, raft_group group);

/* ---- checkpoints.c ---- */
void checkpoints_init(struct sim *sim);
void checkpoints_on_event(struct sim *sim, const struct sim_event *event);
/* Returns whether a checkpoint has succeeded after the storm, and no request is open. */
bool checkpoints_are_over(const struct sim *sim);

/* ---- clocks.c ---- */
void clocks_init(struct sim *sim);
void clocks_deinit(struct sim *sim);
uint64_t clocks_real_ns(const struct sim *sim); /* virtual time plus the time spent suspended */
void clocks_jump(struct sim *sim, struct sim_node *node);
void clocks_sleep(struct sim *sim);
/* Called when a node reads its monotonic clock in a turn. May suspend all machines first. */
void clocks_maybe_pause_in_turn(struct sim *sim, struct sim_node *node);
/* Gives a new write a causal token from the future, or suspends all machines. */
void clocks_disturb(struct sim *sim, struct command *command);
/* Records a client's finished keyed write, so that it can be repeated later. */
void clocks_note_past(struct sim *sim, const struct client *client);
/* Sometimes makes the client's next write a repetition of an earlier write, and then returns true.
 */
bool clocks_draw_repeat(struct sim *sim, struct client *client);
/* Records when an entry was created or first seen. */
void clocks_on_made(struct sim *sim, const struct buf *entry);
/* Checks each committed entry in order, after the model has applied it. */
void clocks_on_committed(struct sim *sim, raft_group group, const struct buf *entry);
void clocks_observe(struct sim *sim, struct sim_node *node, raft_group group,
                    const struct raft_status *status);

/* ---- oracle_ack.c ---- */
/* Called before a switch to a snapshot becomes durable. */
void ack_on_install(struct sim *sim, uint32_t node, const struct mem_log *log,
                    const struct log_op *op);
void ack_on_sent(struct sim *sim, const struct sim_node *from, const struct raft_message *message);
/* Called before a Raft frame is delivered to the node. */
void ack_on_frame(struct sim *sim, const struct sim_node *to, struct bytes payload);

/* ---- oracle_conf.c ---- */
/* Returns whether `holds` is true for a quorum of the configuration. Does not use the core's code.
 */
bool conf_holds(const struct raft_conf *conf, bool (*holds)(void *context, raft_id id),
                void *context);
bool conf_has_voter(const struct raft_conf *conf, raft_id id);
/* Returns the committed configuration in force at `index`, or NULL if there is none yet. */
const struct raft_conf *conf_at(const struct sim *sim, raft_group group, raft_index index);
void conf_on_committed(struct sim *sim, raft_group group, const struct buf *entry);
/* Called before an operation with configurations becomes durable. */
void conf_on_log_op(struct sim *sim, uint32_t node, const struct mem_log *log,
                    const struct log_op *op);
void conf_observe(struct sim *sim, const struct sim_node *node, const struct raft_status *status,
                  raft_group group);
/* Checks after a turn that the node does not keep leading without a quorum. */
void conf_on_turn(struct sim *sim, struct sim_node *node);

/* ---- members.c ---- */
void members_init(struct sim *sim);
void members_deinit(struct sim *sim);
void members_on_event(struct sim *sim, const struct sim_event *event);
/* Called for each committed entry of group 0. */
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
/* Called when a node reports that its store was removed from the cluster. */
void members_on_expelled(struct sim *sim, struct sim_node *node);
bool members_has_removed(const struct sim *sim, raft_id id);
/* Returns whether the machine is to vote in group 0. */
bool members_is_to_vote(const struct sim *sim, const struct sim_node *node);
/* Returns the placement that an entry of group 0 writes, if its epoch follows that of the committed
 * placement, and otherwise NULL. The caller frees the result. */
struct placement *members_decode_next(const struct sim *sim, const struct buf *entry);
/* Describes how the group differs from the wanted membership. Returns NULL if it does not. */
const char *members_find_unsettled(struct sim *sim, raft_group group, uint32_t *out_node);

/* ---- rollback.c ---- */
/* Copies the node's disk, or begins a rollback to the copy if the cluster can survive that. */
void rollback_inject(struct sim *sim, struct sim_node *node);
void rollback_on_event(struct sim *sim, const struct sim_event *event);
void rollback_on_frame(struct sim *sim, struct sim_node *to, const struct sim_node *from,
                       struct bytes payload); /* a delivered Raft frame */
/* Returns whether the node runs on an old copy of its disk, and so must be refused. */
bool rollback_explains(const struct sim *sim, const struct sim_node *node);
/* Called when the refused process has exited. */
void rollback_on_refused(struct sim *sim, struct sim_node *node);
/* Called for each frame that the rolled-back node sends. */
void rollback_on_sent(struct sim *sim, const struct buf *frame);
/* Called after a Raft frame was delivered to a node, which ignored `ignored_count` of its messages.
 */
void rollback_on_taken(struct sim *sim, const struct sim_node *by, struct bytes payload,
                       uint64_t ignored_count);
bool sim_is_quiet(const struct sim *sim); /* true while no fault may be injected */

/* ---- tablets.c ---- */
struct key_range {
    uint32_t first;
    uint32_t count;
};
bool sim_is_sharded(const struct sim *sim);
raft_group tablets_group_of(const struct sim *sim, uint32_t key);
/* Returns all keys that the clients use in the key's group. */
struct key_range tablets_keys_with(const struct sim *sim, uint32_t key);
/* Derives the first placement from the genesis entry. */
void tablets_on_genesis(struct sim *sim, const struct buf *entry);
/* Whether the committed placement gives the machine a replica of the group. */
bool tablets_are_to_have(const struct sim *sim, const struct sim_node *node, raft_group group);
/* Returns whether the replica is the tablet's preferred leader. */
bool tablets_prefer(const struct sim *sim, raft_group group, raft_id replica);
/* Returns the Raft id of the store's replica of the group, or RAFT_ID_NONE. */
raft_id tablets_replica_on(const struct sim_store *store, raft_group group);
/* Checks an operation that is about to create or destroy a whole replica. */
void tablets_on_log_op(struct sim *sim, uint32_t node, const struct log_op *op);
/* Checks that a committed configuration names no destroyed replica. */
void tablets_check_conf(struct sim *sim, raft_group group, const struct raft_conf *conf);
void tablets_check_placement(struct sim *sim); /* checks the committed placement */
/* Describes how the group's replicas differ from the placement. Returns NULL if they do not. */
const char *tablets_find_unsettled(struct sim *sim, raft_group group, uint32_t *out_node);
/* Checks that every key of the command belongs to the group. */
void tablets_check_command(struct sim *sim, raft_group group, const struct buf *entry);
/* Builds the argument of node_fetch() for a read. Its keys are stored in `buffers`. */
void tablets_make_fetch(struct sim *sim, const struct judgement *judgement, uint8_t buffers[2][16],
                        struct fetch *out_fetch);
/* Turns some fetches into reads of a recent revision. */
void tablets_maybe_read_past(const struct sim *sim, const struct sim_node *node,
                             struct judgement *judgement, struct fetch *fetch);
/* Stores the result of a fetch in `judgement`. `err` is TL_OK, or TL_ERR_NOT_FOUND for an absent
 * row. */
void tablets_take_result(struct sim *sim, const struct fetch *fetch, enum tl_err err,
                         const struct fetch_result *result, struct judgement *judgement);

/* ---- tentative.c ---- */
/* Records that the node has acknowledged attempt `number` as a tentative write. */
void tentative_on_kept(struct sim *sim, const struct sim_node *node, uint64_t number,
                       uint64_t outbox_number);
void tentative_on_log(struct sim *sim, const struct sim_node *node, const char *text);
/* Checks each committed command in order, after the model has applied it. */
void tentative_on_committed(struct sim *sim, raft_group group, const struct buf *entry);
/* Checks that every tentative write was either committed once or dropped. All outboxes must be
 * empty. */
void tentative_judge_all(struct sim *sim);

/* ---- upgrade.c ---- */
void upgrade_init(struct sim *sim);
void upgrade_on_event(struct sim *sim);

/* ---- watchers.c ---- */
void watchers_init(struct sim *sim);
void watchers_deinit(struct sim *sim); /* after all nodes were closed */
void watchers_on_event(struct sim *sim, const struct sim_event *event);
/* Checks the events that the node's watches have received. The ghost logs must contain all entries
 * that the node has applied. */
void watchers_observe(struct sim *sim, const struct sim_node *node);
void watchers_begin_rest(struct sim *sim);
/* Checks that every watcher has reached the revisions of watchers_begin_rest(). */
void watchers_check_caught_up(struct sim *sim);

/* ---- expiry.c ---- */
void expiry_deinit(struct sim *sim);
void expiry_before_turn(struct sim *sim, const struct sim_node *node);
void expiry_after_turn(struct sim *sim, const struct sim_node *node);
/* Checks each committed command of a data group in order, after the model has applied it. */
void expiry_on_committed(struct sim *sim, raft_group group, const struct buf *entry);

/* ---- reading.c ---- */
/* Reads the keys of a judgement through the node's own reader. Returns false if there is no view.
 */
bool reading_read(struct sim *sim, struct sim_node *node, struct judgement *judgement);

/* ---- liveness.c ---- */
void liveness_begin(struct sim *sim);
void liveness_check(struct sim *sim);

#endif
