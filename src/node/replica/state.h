/* state.h - the state of a replica's table, and of applying and flushing. */

#ifndef TL_NODE_REPLICA_STATE_H
#define TL_NODE_REPLICA_STATE_H

#include <limits.h>

#include "../rules/flush_costs.h"
#include "../rules/freeze.h"
#include "../rules/wake.h"
#include "trilith/node/admin.h"
#include "trilith/store/view.h"

/* This node's replica of a group, and its earlier replicas of the group (lifecycle.c). */
struct group_replica {
    struct replica_past past; /* which earlier replicas of the group this node has destroyed */
    raft_id id;               /* the replica's id in the Raft cores */
    uint64_t joined;
    /* true if the replica will be destroyed; it drops messages and serves no requests */
    bool is_muted;
};

/* Where this node's replica keeps its rows: an LMDB table on disk, and `views`, which combine that
 * table with the memtables for reads (lifecycle.c). */
struct group_storage {
    /* the last <number> used in the name kv.<group>.<number> of an LMDB table's directory */
    uint64_t table_number;
    char table_dir[PATH_MAX];
    struct table *table;
    struct views *views;
    struct kv_table *kv;
};

/* The group's leader, as far as this node knows. If this node has no replica of the group, the
 * leader is taken to be the sender of the group's last status report. */
struct group_leader {
    raft_id id; /* the member id of the group's leader, or RAFT_ID_NONE if unknown */
    uint64_t since_ns;
    /* true if an append or heartbeat has come from the leader since the last turn of the event
     * loop */
    bool has_sent;
    /* The latest time at which this replica is known to have been up to date: it has applied all
     * entries committed by then. 0 if it never was. */
    uint64_t caught_up_ns;
    /* The time at which the leader announced a commit index that this replica has not applied yet;
     * 0 if there is no such index. The announced index and its term follow. */
    uint64_t target_ns;
    raft_index target_index;
    raft_term target_term;
};

/* The progress of applying committed entries (apply.c). */
struct group_apply {
    struct buf *conf; /* the encoded Raft configuration at the applied index; NULL before entry 1 */
    /* the work of applying entries in this turn of the event loop: the bytes read and written, plus
     * KV_ROW_COST_BYTES for each row */
    uint64_t turn_bytes;
    /* true if committed entries remain, but the limit for one turn of the event loop is reached */
    bool has_more;
    struct node_job *replay;       /* the log read whose entries are being applied */
    struct node_job *replay_ahead; /* the next log read, in progress or completed */
    struct node_prefetch prefetch; /* the request for the items that the next entries will read */
    wake_from prefetched_index;    /* the last entry whose items have been prefetched */
    uint64_t prefetched_position;  /* the queue_position of kv_prefetch_add() */
};

/* A checkpoint at whose COMMAND_RELEASE a memtable must end, so that the table passes through
 * exactly that state. */
struct flush_point {
    uint64_t checkpoint; /* the checkpoint's id; 0 if the struct is unused */
    raft_index index;    /* the index of the COMMAND_RELEASE; 0 until that is applied */
};

/* The state of freezing and flushing the replica's memtables (flush.c). */
struct group_flush {
    raft_index durable_index; /* the index up to which entries are durable in the table */
    /* a random scale factor, in thousandths, for the size and age at which the active memtable is
     * frozen for flushing; it keeps replicas from all flushing at the same time */
    uint32_t memtable_permille;
    enum memtable_content memtable_content;
    uint64_t memtable_entries_bytes; /* the size of the log entries of the active memtable */
    uint64_t memtable_revision;      /* the group's revision when the active memtable was begun */
    /* when the active memtable got its first entry of that content; 0 if it is empty */
    uint64_t memtable_began_ns;
    uint64_t due_ns; /* when it is frozen for its age, according to the last decision */
    /* The node-wide sequence numbers of the frozen memtables, oldest first. The memtable with the
     * node's lowest number is flushed next. */
    uint64_t frozen_order[VIEW_FROZEN_MAX];
    uint64_t kept_bytes;   /* the limit of the free pages that the table's sweep keeps, or 0 */
    bool was_filled;       /* true if the newest one was frozen for its size, small or large */
    raft_index stop_index; /* the index up to which a stopping node flushes before it exits */
    /* the log index up to which entries are flushed to the table as soon as they are applied */
    wake_up_to wanted_index;
    struct flush_point points[NODE_BACKUPS_MAX];
    struct flush_costs costs;
};

/* The running flush, and the state that the memtables of all groups share (flush.c). */
struct node_flush {
    struct node_flush_job job;
    struct node_group *group; /* the group being flushed, or NULL if no flush is running */
    raft_index index;
    uint64_t began_ns;
    uint64_t freezes_count;
    uint64_t recent_cost; /* the decaying sum of the costs of large flushes (node_write_cost()) */
    uint64_t recent_ns;   /* the same sum of their durations */
    struct flush_sizing sizing;
    struct flush_sweeping sweeping;
    bool sweeps_log;           /* the value of log_op.may_sweep */
    bool has_advised_gaps;     /* true once a sweep would have gained from --gap-filling */
    uint64_t sweeps_resume_ns; /* the end of the pause after gaps were not in the page cache */
    struct freeze_load load;
    /* The number of groups with many recent writes, at least 1. Their memtables share the memory
     * limit of one memtable. */
    uint32_t busy_groups_count;
    /* true once a stopping node has chosen the index up to which it flushes each group */
    bool has_stop_index;
    bool is_abandoned; /* true once a stopping node has no time left for flushes */
};

/* The cost of a memtable's entries, and its size in thousandths of its highest limit. */
struct memtable_load {
    uint64_t cost;
    uint64_t size;
};

/* The estimate of what a replica's table can take (throttle.c). */
struct group_throttle {
    uint32_t rate;               /* the cost per second, or 0 while the flushes keep up */
    struct memtable_load sample; /* the last frozen memtable that was not nearly empty */
    uint64_t frozen_costs[VIEW_FROZEN_MAX]; /* oldest first; 0 for a nearly empty memtable */
    uint64_t waiting_ns; /* the time at which the oldest frozen memtable became the oldest */
    uint64_t flush_ns;   /* the recent time from then to the end of its flush */
};

#endif
