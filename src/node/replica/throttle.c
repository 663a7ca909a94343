/* throttle.c - the rate of writes that a replica's table can take.
 *
 * Apply has to wait when all memtables are full, and reads and renewals then wait with it. So from
 * the time that the flushes fall behind until they have caught up, a replica spreads the capacity
 * that is left over the time until its next flush ends. The leader delays writes accordingly
 * (requests/delay.c). RocksDB's delayed writes have the same purpose.
 *
 *     rate = free capacity / (rest of the flush + 3/4 of a whole flush)
 *
 * Under a constant overload, this rate is constant and equals that of the flushes, and three
 * quarters of a memtable are still free when a flush ends. If a flush takes longer than expected,
 * the rate falls further and further, but the capacity is never used up.
 *
 * The *size* of a memtable is in thousandths of its highest limit. The *cost* of entries is in
 * bytes (node_write_cost()), and their ratio is measured.
 */

#include "replica.h"

#define MEAN_SIZE 750u       /* the mean size of a full memtable */
#define RESERVED_SIZE 100u   /* the capacity that is left for the commands that are never delayed */
#define SAMPLE_SIZE_MIN 100u /* the size below which a memtable says little about a full one */

static struct memtable_load active_load(const struct node_group *group)
{
    uint64_t count = group->state.group.index - memtable_first(views_active(group->storage.views));
    if (count == 0) return (struct memtable_load){};
    return (struct memtable_load){
        .cost = node_write_cost(count, group->flush.memtable_entries_bytes),
        .size = node_group_memtable_fill(group) * group->flush.memtable_permille / 1000,
    };
}

void node_throttle_record_freeze(struct node_group *group)
{
    struct group_throttle *throttle = &group->throttle;
    struct memtable_load load = active_load(group);
    bool is_sample = load.size >= SAMPLE_SIZE_MIN;
    if (is_sample) throttle->sample = load;

    uint32_t frozen_count = views_frozen_count(group->storage.views);
    throttle->frozen_costs[frozen_count] = is_sample ? load.cost : 0;
    if (frozen_count == 0) throttle->waiting_ns = group->node->now_ns;
}

void node_throttle_record_flush(struct node_group *group, uint64_t began_ns)
{
    struct node *node = group->node;
    struct group_throttle *throttle = &group->throttle;
    uint64_t cost = throttle->frozen_costs[0];
    if (cost > 0) {
        /* The group's time includes the wait for the flushes of other groups. */
        uint64_t spent_ns = node->now_ns - throttle->waiting_ns;
        throttle->flush_ns =
            throttle->flush_ns == 0 ? spent_ns : (throttle->flush_ns + spent_ns) / 2;
        node->flush.recent_cost = node->flush.recent_cost / 4 * 3 + cost;
        node->flush.recent_ns = node->flush.recent_ns / 4 * 3 + (node->now_ns - began_ns);
    }

    throttle->waiting_ns = node->now_ns;
    memmove(&throttle->frozen_costs[0], &throttle->frozen_costs[1],
            sizeof throttle->frozen_costs - sizeof throttle->frozen_costs[0]);
}

/* Returns the cost of the further entries that fit into the memtables before a flush ends, or
 * UINT64_MAX if too little has been written for an estimate. */
static uint64_t free_cost(const struct node_group *group, uint32_t frozen_count)
{
    struct memtable_load active = active_load(group);
    struct memtable_load sample = group->throttle.sample;
    if (active.size + sample.size < SAMPLE_SIZE_MIN) return UINT64_MAX;

    uint64_t size = group->flush.memtable_permille;
    if (frozen_count < NODE_FROZEN_MAX) size += (NODE_FROZEN_MAX - frozen_count) * MEAN_SIZE;
    size -= TL_MIN(active.size + RESERVED_SIZE, size);
    uint64_t cost = size * (active.cost + sample.cost) / (active.size + sample.size);

    uint64_t unapplied =
        node_write_cost(group->core.commit - group->state.group.index, group->log.backlog_bytes);
    return cost - TL_MIN(unapplied, cost);
}

/* Returns the time over which the free capacity is spread. */
static uint64_t horizon_ns(const struct node_group *group, uint32_t frozen_count)
{
    uint64_t flush_ns = group->throttle.flush_ns;
    uint64_t spent_ns = group->node->now_ns - group->throttle.waiting_ns;
    uint64_t rest_ns = spent_ns < flush_ns ? flush_ns - spent_ns : 2 * (spent_ns - flush_ns);
    if (frozen_count > NODE_FROZEN_MAX) rest_ns += (frozen_count - NODE_FROZEN_MAX) * flush_ns;
    return rest_ns + flush_ns / 4 * 3;
}

void node_group_update_throttle(struct node_group *group)
{
    struct group_throttle *throttle = &group->throttle;
    uint32_t frozen_count = views_frozen_count(group->storage.views);
    bool is_behind = frozen_count >= (throttle->rate == 0 ? NODE_FROZEN_MAX : 1);
    throttle->rate = 0;
    if (!is_behind || node_group_is_damaged(group)) return;

    uint64_t cost = free_cost(group, frozen_count);
    if (cost == UINT64_MAX) return;
    uint64_t rate = cost * 1000 / (horizon_ns(group, frozen_count) / 1000000 + 1);
    throttle->rate = (uint32_t)TL_MIN(rate + THROTTLE_RATE_MIN, UINT32_MAX);
}
