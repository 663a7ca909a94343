/* state.h - the state of a node and of its Raft groups.
 *
 * Code anywhere in src/node may read all of this state. Each embedded struct is defined in the
 * state.h of the folder that it belongs to (docs/architecture.md).
 *
 * Thread:     the event loop's thread.
 *
 * Invariants, checked by node_check():
 *   1. the counts in node.requests cover exactly the writes, reads and fetches that wait in this
 *      node's lists. A fetch is a read that either a local replica or a peer may serve; it counts
 *      once, even while it runs a local read.
 *   2. for each replica, checked by node_group_check(), these log indexes are in order:
 *        log.base_index          the last entry deleted from the log
 *        <= flush.durable_index  the last entry flushed to the group's LMDB table
 *        <= state.group.index    the last entry applied
 *        <= core.applicable      the last entry that is both committed and on the local disk
 *        <= core.commit          the Raft commit index
 *   3. a node that has failed sends nothing, starts no background job and completes no request
 *      until it is closed.
 *   4. node.groups lists the groups with a replica on this node first, ordered by id. Only those
 *      groups have proposed writes or waiting reads.
 *   5. every count of requests and peers is within its limit.
 */

#ifndef TL_NODE_STATE_H
#define TL_NODE_STATE_H

#include "../cluster/state.h"
#include "../fetch/state.h"
#include "../leadership/state.h"
#include "../maintenance/state.h"
#include "../outbox/state.h"
#include "../peers/state.h"
#include "../replica/state.h"
#include "../requests/state.h"
#include "../snapshot/state.h"
#include "../rules/log_time.h"
#include "trilith/wire/conf_entry.h"

#define NODE_NEVER UINT64_MAX

/* A batch for the log writer, with the sequence numbers that are reported to the Raft cores when
 * the batch is durable. */
struct node_batch {
    struct node_log_batch log;           /* the log operations that are passed to the log writer */
    uint64_t sequences[NODE_GROUPS_MAX]; /* the Raft cores' sequence number for each of log.ops */
    bool is_genesis;
    bool is_trim; /* true if the batch only deletes old entries (host/retention.c) */
    uint32_t entries_count;
    uint64_t paused_ns;      /* node_patience.paused_ns when the batch was issued */
    struct node_batch *next; /* the next newer batch in flight, or the next in the free list */
};

/* A job that reads the log. All jobs stay in node.jobs for reuse until the node is closed. */
struct node_job {
    struct node_log_read read; /* the read request that is passed to io.log_read() */
    bool is_in_flight;         /* true from io.log_read() until node_on_log_read_done() */
    bool is_free;
    bool is_stale; /* true if a snapshot was installed after the read had begun */
    struct node_job *next_all;
    struct node_job *next_free;
};

TL_LIST(prefetch_list, node_prefetch);

/* A prefetch job and the requests that wait for it. The slot is free if job.prefetch is NULL. */
struct prefetch_slot {
    struct node_prefetch_job job;
    struct prefetch_list requests;
    bool has_scans;
    bool is_done;
    uint64_t stuck_ns; /* the time from which the job counts as stuck */
};

/* The state of prefetching (host/prefetch.c). */
struct node_prefetches {
    struct prefetch_list lookups; /* the queued requests without is_scan */
    struct prefetch_list scans;
    struct prefetch_slot slots[NODE_PREFETCH_JOBS_MAX];
    bool is_stuck;          /* true while a job is stuck; no request is accepted then */
    uint64_t warm_until_ns; /* the time until which a job has shown that the cache is warm */
};

/* Values from the last output of the group's Raft core (host/core.c). */
struct group_core {
    /* the Raft output whose log writes and messages node_execute() is processing, or NULL */
    const struct raft_output *output;
    raft_index commit;
    raft_index applicable;
    raft_index replay_target; /* the commit index known at startup; 0 after damage */
    uint64_t reads_ready_round;
    raft_index read_index;
    uint64_t deadline_ns;
};

/* The condition of the replica's table. Only condition.h and condition.c use the fields. */
struct group_condition {
    enum table_marker mark;
    bool is_unchecked;
    bool is_confined;
    bool is_last_resort;
    bool has_stand_in;
    bool is_stalled;
};

/* The failures of a replica's tables that were no evidence of damage. They are counted across
 * repairs, because their cause may not be in the table. */
struct group_suspicions {
    uint32_t count;
    uint64_t paused_until_ns; /* the time before which a suspect table stays out of service */
};

#define EFFECT_CHARGES_MAX 32u

/* What a replica's entries write beyond their own size (host/effects.c). */
struct group_effects {
    /* The largest effects of the entries that are not applied yet, in the order of the log. Each
     * charge belongs to the entries up to its index. */
    struct effect_charge {
        raft_index index;
        uint64_t bytes;
    } charges[EFFECT_CHARGES_MAX];
    uint32_t charges_count;
    raft_index counted_index; /* the last entry that has been counted */
    raft_term counted_term;
    raft_index rule_index; /* the last of these entries that changes a rule of versions */
    /* The last applied entry that has written much more than its size, and the most that any such
     * entry has written. */
    raft_index applied_index;
    uint64_t applied_bytes_max;
};

/* The replica's log (host/core.c). */
struct group_log {
    raft_index base_index;
    raft_index deleted_index; /* the last entry that the retention has deleted since the start */
    uint64_t trim_ns;         /* the earliest time of the group's next trim (host/retention.c) */
    uint64_t entry_bytes_max; /* the size of the largest entry that this process has appended */
    /* the size of the entries that were appended since the log or the table was last opened,
     * replaced or truncated, and are not applied yet */
    uint64_t backlog_bytes;
    struct group_effects effects;
    bool is_verifying;
    struct log_time time; /* the clock for the timestamps of entries that this node proposes */
    /* The log's last index and term at startup. */
    raft_index start_last_index;
    raft_term start_term;
};

/* The batches of log operations that are given to the log writer thread (host/log_batch.c). */
struct node_commits {
    struct node_batch *oldest; /* the oldest batch in flight, or NULL */
    struct node_batch *newest;
    struct node_batch *free;
    uint64_t sequence;
    uint64_t busy_until_ns; /* the time until which the node counts as writing to many groups */
    uint64_t slow_sequence; /* the number of the newest log batch that was reported as slow */
    /* the sequence number of the newest log batch whose write to disk has timed out */
    uint64_t overdue_sequence;
    /* The start of the grace period after which the node exits because a log write has not
     * completed. */
    uint64_t overdue_ns;
    /* when this node last checked a log write that has exceeded its timeout */
    uint64_t overdue_check_ns;
    uint64_t trim_ns; /* when the next trim is due; 0 if none is needed, NODE_NEVER during one */
    uint32_t next_trimmed; /* the position in `groups` (modulo) that is examined next */
};

/* What the node has seen of pauses (host/patience.c). */
struct node_patience {
    uint64_t due_ns;     /* when the next turn is due; NODE_NEVER before the first one */
    uint64_t paused_ns;  /* the total length of this process's pauses */
    uint64_t resumed_ns; /* when the last of them ended */
    uint64_t until_ns;   /* the time until which the node is patient; 0 if it has never been */
};

/* This node's data directory, its Raft log store, and its free disk space (host/free_space.c). */
struct node_store {
    struct store_id id;
    struct data_dir *data_dir;
    struct log_store *log;
    /* the last measurement of free space; renewed after NODE_SPACE_AGE_NS */
    struct node_space space;
    uint64_t space_read_ns;    /* when free space was last measured; 0 to force a new measurement */
    uint64_t unmeasured_bytes; /* the growth of the files that was announced since then */
    uint64_t backlog_bytes;    /* the sum of log.backlog_bytes over all groups */
    uint64_t proposed_bytes;   /* the size of the writes that are proposed, but not appended yet */
    uint64_t effect_bytes;     /* the sum of the charges in log.effects over all groups */
    uint64_t applied_effect_bytes; /* the sum of the large effects that were applied so far */
    bool is_disk_full;             /* true while node_set_disk_full() simulates a full disk */
};

/* The pool of jobs that read the log (host/host.c). */
struct node_jobs {
    struct node_job *all;
    struct node_job *free;
};

/* What this node has seen of an archive whose schedule has indexes (host/archives.c). */
struct node_archive {
    uint64_t revision;    /* the revision of the schedule's row */
    uint64_t written_ns;  /* when that revision last changed */
    uint64_t position;    /* the sum of the recorded indexes */
    uint64_t progress;    /* the sum of the recorded time and indexes */
    uint64_t progress_ns; /* when that sum last changed */
};

struct node_archives {
    uint32_t slots;        /* the set of the slots whose schedules have indexes */
    bool may_have_backlog; /* true while there are such slots, and until their entries are gone */
    struct node_archive all[SCHEDULE_SLOTS_COUNT];
};

/* This node's knowledge of a member of the cluster, which may be this node itself. */
struct node_peer {
    struct report_health reported;
    struct report_write_rates write_rates; /* the limits that the peer has last reported */
    struct peer_observation observation;
    struct peer_leadership leadership;
    struct member member;
    raft_id id;
    enum member_role role;
    bool is_drained; /* see placement_member.is_drained */
    bool is_up[PEER_CLASSES_COUNT];
    uint32_t formats; /* the peer's newest format version; FORMATS_NONE while not connected */
    bool has_clock;
    uint64_t clock_us;      /* the peer's wall clock in its last message */
    uint64_t clock_read_ns; /* this node's monotonic time when clock_us arrived */
    /* how long the peer's oldest unfinished log write had been waiting for its disk, as last
     * reported */
    uint32_t log_commit_age_ms;
    /* the peer's last reported free space; unused in this node's own entry */
    struct node_space space;
    uint64_t heard_ns;        /* when the peer's last frame arrived, or when it became a member */
    uint64_t heard_paused_ns; /* node_patience.paused_ns when the peer was last heard */
    uint64_t led_until_ns; /* when the peer last ceased to be the known leader of a local group */
    struct peer_pace pace;
    /* when the connection for Raft messages to the peer came up; 0 while it is down */
    uint64_t up_since_ns;
    uint64_t forward_lost_ns; /* when the connection for forwarded requests last broke, or 0 */
    bool is_refusing;         /* true if the peer refuses connections, so its process has ended */
    bool is_present;          /* true from a frame of the peer until it seems unreachable */
    bool is_gone;             /* true if the peer was last logged as down */
    /* the version of the cluster layout that the peer has applied, as last reported */
    uint64_t placement_epoch;
    /* The revision of the metadata group (group 0) that the peer last reported as applied; unused
     * in this node's own entry. */
    uint64_t group_0_revision;
    /* The number of writes that the peer accepted without a quorum and has still to send to a
     * leader, as last reported; unused in this node's own entry. */
    uint64_t tentative_count;
    uint64_t leaving_since_ns; /* when this node learned that the peer is being removed */
    bool is_report_awaited;    /* true from the end of a silence until the next report */
    /* bit set of the data groups whose leader the peer can reach, as last reported */
    uint64_t reached;
    uint64_t damaged;   /* the set of groups whose table is damaged on the peer, as last reported */
    uint64_t unchecked; /* the set of groups whose table the peer has yet to verify */
    raft_group rewriting; /* the group whose rewrite the peer announces, or 0 */
    uint64_t digests_ns;  /* when hashes of the applied state were last sent to the peer */
    /* The request rates of the peer's clients for each data group, as last reported; unused in this
     * node's own entry. */
    struct request_rate rates[TABLETS_COUNT];
    struct snapshot_attempts snapshots[NODE_GROUPS_MAX];
    /* the terms and log entries that each of the peer's recent processes has acknowledged, the
     * newest process last */
    struct node_promises promises[NODE_INCARNATIONS_MAX];
    uint32_t promises_count;
    uint32_t records_max; /* the peer's --idempotency-records, or 0 if not reported */
    /* The id of the peer's process whose disk was found to contain all that the peer had
     * acknowledged, or 0. */
    uint64_t verified_incarnation;
    /* the id of the peer's process whose disk was found to be an outdated copy, or 0 */
    uint64_t refused_incarnation;
    uint32_t down_count;
    raft_id down[CLUSTER_MEMBERS_MAX];         /* the members that the peer last reported as down */
    uint32_t unhealthy_s[CLUSTER_MEMBERS_MAX]; /* the reported time for each of those members */
};

struct node_group {
    struct node *node; /* the node that owns this group */
    raft_group id;
    struct received_report report;
    struct group_replica replica;

    /* If the group has no replica on this node, only storage.table_number and `leader` are used
     * among the following fields that describe a replica. */
    struct group_storage storage;
    struct raft *raft;
    struct kv_state state; /* state.group.index is the applied index */
    struct group_core core;
    struct group_leader leader;
    struct group_apply apply;
    struct group_flush flush;
    struct group_throttle throttle;
    struct group_condition condition;
    struct group_repair repair;
    struct group_rebuild rebuild;
    struct group_snapshot snapshot;
    struct group_suspicions suspicions;
    struct group_transfer transfer;
    struct group_log log;
    struct group_log_check log_check;
    struct archive_wait archive_wait;
    struct group_digests digests;
    struct group_mark mark;

    struct group_writes writes;
    struct group_reads reads;
    struct group_expiry expiry;
    struct group_sweep sweep;
    struct group_hold hold;
    struct group_backfill backfill;
};

#define NODE_RECENT_DELETIONS_MAX 8u

/* The progress of a client's deletion of a range, across its steps and groups. */
struct recent_deletion {
    uint64_t end_hash;
    uint64_t began_bytes; /* the pool's added_bytes before the first step */
    uint64_t bytes;       /* the size of the deletion's own events */
    uint64_t finished;    /* the set of groups that have executed their last step */
    uint64_t until_ns;    /* the time after which no further step is expected */
};

/* The demand for the long history (history_demand.c). */
struct node_history_demand {
    uint64_t until_ns[NODE_HISTORY_REASONS_COUNT];
    enum node_history_reason reason; /* the reason that lasts longest */
    uint64_t shared_until_ns;        /* the end of the demand that is passed on to the peers */
    bool has_grown;                  /* true from the log line until the history has shrunk */
    uint64_t restart_until_ns;       /* the time until which a backfill belongs to the restart */
    struct recent_deletion deletions[NODE_RECENT_DELETIONS_MAX];
};

struct node {
    /* The following fields are constant after node_open(), except for the free space in `store`. */
    struct node_io io;
    struct node_options options; /* the options, with strings that the node owns */
    struct node_store store;
    raft_id self;
    struct prng prng;
    uint64_t incarnation; /* the random id of this process; never 0 */

    uint64_t now_ns; /* the monotonic time, read by node_enter() once for each call into the node */
    bool is_failed;
    bool is_abandoned; /* true if the node is being closed because its start has failed */
    bool is_stopping;

    /* The applied cluster layout (members and location of replicas), or the initial layout; NULL
     * without a cluster. */
    struct placement *placement;
    uint32_t peers_count;
    /* The members, including this node, according to the newest known cluster layout. */
    struct node_peer peers[CLUSTER_MEMBERS_MAX];
    raft_id peer_ids[CLUSTER_MEMBERS_MAX]; /* the ids of `peers`, packed for fast searches */
    struct node_reports reports;
    struct node_digest_state digests;
    struct node_space_log space_log;
    struct node_clocks clocks;

    struct node_bootstrap bootstrap;
    struct node_membership membership;
    struct node_readiness_state readiness;
    struct node_changes changes;
    struct node_health health;
    struct node_replacement replacement;
    struct node_leadership leadership;
    struct node_replica_job replica_job;

    /* `groups` begins with the groups_count Raft groups that have a replica on this node, ordered
     * by id; the metadata group (id 0) is one of them. The groups without a replica follow, whose
     * writes are forwarded. There are routes_count groups in total. */
    uint32_t groups_count; /* number of local replicas; 0 until this node is a member */
    uint32_t routes_count;
    struct node_group *groups[NODE_GROUPS_MAX];
    uint64_t replayed_count;
    uint32_t first_applied; /* the position in `groups` (modulo) at which applying begins */

    struct node_patience patience;
    struct node_commits commits;
    struct node_archives archives;
    struct node_jobs jobs;
    struct node_prefetches prefetches;
    struct node_flush flush;
    struct node_snapshots snapshots;
    struct node_rewrites rewrites;
    struct node_scrub scrub;
    struct node_recheck recheck;

    struct node_requests requests;
    struct node_forwards forwards;
    struct node_attempts attempts;
    struct node_checkpoints checkpoints;
    struct node_fetches fetches;
    struct node_watches watches;
    struct history_pool histories;
    struct history_pool deletions; /* the memory of the histories of deletions */
    struct node_history_demand history_demand;
    struct node_backfill backfill;
    struct node_tentative tentative;
    struct node_outbox outbox;
    struct node_log_queries log_queries;

    struct node_metrics metrics;
};

/* Returns a byte limit, scaled down by options.limits_divisor. */
static inline uint64_t node_limit(const struct node *node, uint64_t bytes)
{
    return bytes / TL_MAX(node->options.limits_divisor, 1u);
}

#endif
