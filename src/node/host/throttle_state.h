/* throttle_state.h - the state with which overload slows writers down; a part of state.h. */

#ifndef TL_NODE_THROTTLE_STATE_H
#define TL_NODE_THROTTLE_STATE_H

#include "trilith/store/view.h"

/* Returns the cost of log entries for a table, in bytes. Each entry has a fixed cost, because the
 * limits of a memtable and the work of its flush also depend on the number of rows. */
static inline uint64_t node_write_cost(uint64_t entries_count, uint64_t bytes)
{
    return 512 * entries_count + bytes;
}

/* The cost of a memtable's entries, and its size in thousandths of its highest limit. */
struct memtable_load {
    uint64_t cost;
    uint64_t size;
};

#define THROTTLE_RATE_MIN 1u /* the rate of a replica whose memtables have no capacity left */

/* The estimate of what a replica's table can take (replica/throttle.c). */
struct group_throttle {
    uint32_t rate;               /* the cost per second, or 0 while the flushes keep up */
    struct memtable_load sample; /* the last frozen memtable that was not nearly empty */
    uint64_t frozen_costs[VIEW_FROZEN_MAX]; /* oldest first; 0 for a nearly empty memtable */
    uint64_t waiting_ns; /* the time at which the oldest frozen memtable became the oldest */
    uint64_t flush_ns;   /* the recent time from then to the end of its flush */
};

/* A token bucket for the writes of a leader (requests/delay.c). */
struct write_bucket {
    bool is_limited;
    int64_t tokens; /* the cost that may pass, in thousandths; negative while writes must wait */
    uint64_t filled_ms;
};

#endif
