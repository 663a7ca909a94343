/* history_demand.c - decides when the node keeps the long history.
 *
 * Most clusters never read more than the newest events, so the pool of the histories uses its extra
 * memory only for a while after a sign that someone will need older events. A sign must come while
 * those events are still there. Therefore distances are measured in bytes of newer events, as
 * fractions of the pool's base, which makes them independent of the rate of writes.
 *
 * All nodes see most signs. Only one sees a reader, whose next request may go to any other, so
 * without shards it passes that demand on in its reports. No demand is stored, because it changes
 * only how far back the histories reach, which differs between replicas anyway.
 */

#include "host.h"

/* This covers three of the intervals at which Kubernetes calls Compact. */
#define HISTORY_DEMAND_NS (15u * 60u * 1000000000ull)
/* A reader is far back at this fraction of the base. The rest of the base is the time in which the
 * next page of a list must arrive, and the fraction is large enough for a watch that lags for a
 * moment. */
#define FAR_BACK_SHARE 4u
/* A deletion or a backfill that has taken this fraction of the base is not expected to fit. */
#define LARGE_SHARE 2u
#define DELETION_PAUSE_NS 10000000000ull /* the longest pause between two steps of a deletion */

const char *node_history_reason_name(enum node_history_reason reason)
{
    static const char *const names[NODE_HISTORY_REASONS_COUNT] = {
        [NODE_HISTORY_COMPACT] = "compact", [NODE_HISTORY_READ] = "read",
        [NODE_HISTORY_MEMBER] = "member",   [NODE_HISTORY_DELETION] = "deletion",
        [NODE_HISTORY_PEER] = "peer",
    };
    return names[reason];
}

static uint64_t duration_ns(const struct node *node)
{
    uint64_t chosen_ns = node->options.history_demand_ns;
    return chosen_ns != 0 ? chosen_ns : HISTORY_DEMAND_NS;
}

static void extend(struct node *node, enum node_history_reason reason, uint64_t span_ns)
{
    if (node->histories.extra_bytes == 0) return;
    struct node_history_demand *demand = &node->history_demand;
    demand->until_ns[reason] = TL_MAX(demand->until_ns[reason], node->now_ns + span_ns);
    if (demand->until_ns[reason] >= demand->until_ns[demand->reason]) demand->reason = reason;
    node->histories.is_extended = true;
}

void node_demand_history(struct node *node, enum node_history_reason reason)
{
    if (reason == NODE_HISTORY_READ)
        node->history_demand.shared_until_ns = node->now_ns + duration_ns(node);
    extend(node, reason, duration_ns(node));
}

uint32_t node_shared_history_demand_ms(const struct node *node)
{
    uint64_t until_ns = node->history_demand.shared_until_ns;
    return (uint32_t)((until_ns - TL_MIN(until_ns, node->now_ns)) / 1000000);
}

void node_note_peer_history_demand(struct node *node, uint32_t demand_ms)
{
    if (demand_ms != 0)
        extend(node, NODE_HISTORY_PEER, TL_MIN(demand_ms * 1000000ull, duration_ns(node)));
}

void node_history_demand_step(struct node *node)
{
    struct node_history_demand *demand = &node->history_demand;
    struct history_pool *pool = &node->histories;
    pool->is_extended = node->now_ns < demand->until_ns[demand->reason];

    /* On a quiet node a demand has no effect, so only the growth is logged, once for each time that
     * the demand lasts. */
    bool is_long = history_pool_exceeds_base(pool);
    if (pool->is_extended && is_long && !demand->has_grown) {
        demand->has_grown = true;
        node->metrics.history_growths_count++;
        node_log(node, LOG_LEVEL_INFO, "history_grows", "reason=%s from_mib=%zu limit_mib=%zu",
                 node_history_reason_name(demand->reason), pool->base_bytes >> 20,
                 (pool->base_bytes + pool->extra_bytes) >> 20);
    } else if (!pool->is_extended && !is_long && demand->has_grown) {
        demand->has_grown = false;
        node->metrics.history_shrinks_count++;
    }
}

/* ---- the signs that need a measurement ---- */

void node_note_history_read(struct node *node, raft_group id, uint64_t position)
{
    const struct node_group *group = node_find_group(node, id);
    const struct history *history = group != NULL ? group->state.history : NULL;
    /* A reader below the history is either refused, or has a proof that needs no events. */
    if (history == NULL || position < history_first(history) - 1) return;
    if (history_distance_bytes(history, position) > node->histories.base_bytes / FAR_BACK_SHARE)
        node_demand_history(node, NODE_HISTORY_READ);
}

void node_note_restart(struct node *node)
{
    node->history_demand.restart_until_ns = node->now_ns + duration_ns(node);
}

/* The peers have kept the long history since this member went away, and the next member of a
 * rolling restart relies on this copy. After a restart of all nodes, no peer has that much. */
void node_note_backfill(struct node *node, size_t piece_bytes)
{
    const struct history_pool *pool = &node->histories;
    if (node->now_ns < node->history_demand.restart_until_ns &&
        pool->bytes + piece_bytes > pool->base_bytes / LARGE_SHARE)
        node_demand_history(node, NODE_HISTORY_MEMBER);
}

static uint64_t weight_of(const struct node *node, const struct recent_deletion *deletion)
{
    return node->now_ns < deletion->until_ns ? deletion->bytes + 1 : 0;
}

/* Returns the recent deletion with this end key, or else the entry that is missed least. */
static struct recent_deletion *find_deletion(struct node *node, uint64_t end_hash)
{
    struct recent_deletion *all = node->history_demand.deletions, *lightest = all;
    for (uint32_t i = 0; i < NODE_RECENT_DELETIONS_MAX; i++) {
        if (all[i].end_hash == end_hash) return &all[i];
        if (weight_of(node, &all[i]) < weight_of(node, lightest)) lightest = &all[i];
    }
    return lightest;
}

/* The steps of one deletion have the same end key, in all groups. A step in a group where the range
 * was already finished begins another deletion, so that many small ones do not add up. Other writes
 * between the steps count, because they too displace the beginning. */
void node_group_note_deletion(struct node_group *group, uint64_t added_before_bytes)
{
    struct node *node = group->node;
    const struct history_pool *pool = &node->histories;
    const struct kv_range_step *step = &group->state.range_step;
    uint64_t bit = UINT64_C(1) << group->id;
    struct recent_deletion *deletion = find_deletion(node, step->end_hash);
    if (deletion->end_hash != step->end_hash || node->now_ns >= deletion->until_ns ||
        (deletion->finished & bit) != 0) {
        *deletion =
            (struct recent_deletion){.end_hash = step->end_hash, .began_bytes = added_before_bytes};
    }

    deletion->until_ns = node->now_ns + DELETION_PAUSE_NS;
    deletion->bytes += pool->added_bytes - added_before_bytes;
    if (step->is_last) deletion->finished |= bit;
    if (deletion->bytes > 0 &&
        pool->added_bytes - deletion->began_bytes > pool->base_bytes / LARGE_SHARE)
        node_demand_history(node, NODE_HISTORY_DELETION);
}
