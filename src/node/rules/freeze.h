/* freeze.h - decides when a group's active memtable is frozen, and so queued for its flush.
 *
 * To save memory, a node normally freezes a memtable at a *small size*, well before it is *full*.
 * It lets memtables become large only while their flushes would take too much time otherwise
 * (flush_costs.h). A memtable that reaches neither size is frozen for its age, or on request.
 *
 * Thread:     any; the functions use only their arguments.
 */

#ifndef TL_NODE_FREEZE_H
#define TL_NODE_FREEZE_H

#include "trilith/node/node.h"

/* If several reasons hold, the first counts. */
enum freeze_reason {
    FREEZE_NONE = 0,
    FREEZE_CHECKPOINT,
    FREEZE_WANTED,
    FREEZE_SMALL,
    FREEZE_FULL,
    FREEZE_AGED,
    FREEZE_STOPPING,
};

/* The most important kind of entries in a memtable. Ticks count only if they changed nothing. */
enum memtable_content { MEMTABLE_CHANGES, MEMTABLE_RENEWALS, MEMTABLE_TICKS };

/* An active memtable that is not empty, and its replica. */
struct memtable_facts {
    uint64_t bytes;
    uint64_t pages; /* the estimated pages that its flush writes */
    uint64_t keys_count;
    uint64_t entries_bytes; /* the size of its log entries */
    uint64_t began_ns;      /* the time of its first entry of the kind `content` */
    enum memtable_content content;
    uint32_t permille;     /* the random scale of its limits, from 500 to 1000 */
    uint32_t frozen_count; /* the group's memtables that wait for their flush */
    bool has_reached_small;
    bool is_damaged;       /* true if the table is damaged, so that nothing is flushed */
    bool is_leaving;       /* true if the replica is being removed; used only if freeze_is_old() */
    bool is_at_checkpoint; /* true if the last entry ends a checkpoint that a backup waits for */
    bool is_wanted;        /* true if the flush of one of its entries was requested */
    bool is_stopping;      /* true if the node exits only after another flush of the group */
};

/* The memory that the memtables of all groups share, and that the pages of their flushes share. */
struct memtable_size {
    uint64_t bytes;
    uint64_t flush_bytes;
};

/* The limits that a node sets for all its memtables. */
struct memtable_limits {
    struct memtable_size full;
    uint64_t small_flush_bytes;
    uint64_t rows_max; /* the limit for one memtable; 0 if it follows from the size */
    uint64_t age_ns;
    uint64_t free_bytes;
    uint64_t busy_until_ns; /* the value of freeze_load.busy_until_ns */
    uint32_t divisor;       /* the value of node_options.limits_divisor, at least 1 */
    uint32_t groups_count;  /* the data groups with a replica on this node */
    uint32_t busy_groups_count;
    bool is_sharded;
    bool is_low_on_space;
    bool is_large; /* true if memtables grow until they are full */
};

/* Returns why the memtable is frozen now, or FREEZE_NONE. Sets *out_due_ns to the time from which
 * its age is a reason, or to UINT64_MAX if the table is damaged or an earlier memtable waits. */
enum freeze_reason freeze_decide(const struct memtable_facts *facts,
                                 const struct memtable_limits *limits, uint64_t now_ns,
                                 uint64_t *out_due_ns);

/* Returns FREEZE_SMALL or FREEZE_FULL if the memtable has its final size, or else FREEZE_NONE. */
enum freeze_reason freeze_decide_size(const struct memtable_facts *facts,
                                      const struct memtable_limits *limits);

/* Returns whether the memtable has reached the usual maximum age, before any extension. */
bool freeze_is_old(const struct memtable_facts *facts, const struct memtable_limits *limits,
                   uint64_t now_ns);

/* Returns how many thousandths of its nearest limit the memtable has used, at this size. */
uint64_t freeze_fill(const struct memtable_facts *facts, const struct memtable_limits *limits,
                     struct memtable_size size);

/* Returns the small size, which is never above limits->full. */
struct memtable_size freeze_small_size(const struct memtable_limits *limits);

/* Returns whether a memtable of this size counts for memtable_limits.busy_groups_count. */
bool freeze_is_busy_group(uint64_t bytes, uint32_t divisor);

/* The measurement of the rate at which a node appends to its log. It begins as a zeroed struct. */
struct freeze_load {
    uint64_t measured_bytes; /* the bytes that had been appended at measured_ns */
    uint64_t measured_ns;
    uint64_t busy_until_ns; /* the time until which the node counts as busy with writes */
};

/* Records that the node has appended `bytes` since its start. */
void freeze_load_record(struct freeze_load *load, uint64_t bytes, uint64_t age_ns, uint32_t divisor,
                        uint64_t now_ns);

#endif
