/* sweep.c - decides how much space the tables and the log may trade for fewer disk writes.
 *
 * They sweep (table_sweep(), log_op.may_sweep) only while the node's flushes would otherwise fall
 * behind (rules/flush_costs.h). The limits are computed anew for each flush, so a sweep gives its
 * pages back when space is short.
 */

#include "replica.h"

/* A sweep keeps up to this part of the data. With the pages of one more flush, a file must not
 * become sparse enough for a defrag (maintenance/defrag.c). */
#define KEPT_PERCENT 66u
#define SPARE_SHARE 2u /* sweeps take up to this fraction of the spare space and memory */
/* Below this fraction of the data, the free pages are too far apart to be worth their space. */
#define USEFUL_SHARE 16u
/* The limit for all tables of a node, because LMDB's search of free pages takes quadratic time. */
#define KEPT_BYTES_MAX (UINT64_C(4) << 30)
/* The pause of the tables' sweeps after a flush whose gaps were not in the page cache. */
#define UNCACHED_PAUSE_NS 60000000000ull

static uint64_t all_data_bytes(const struct node *node)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < node->groups_count; i++)
        bytes += table_data_bytes(node->groups[i]->storage.table);
    return bytes;
}

/* Returns the free space that sweeps must leave. A repair or a backup may copy the tables. */
static uint64_t needed_bytes(const struct node *node, const struct node_space *space)
{
    return all_data_bytes(node) + space->reserve_bytes + 2 * node->options.free_bytes_min;
}

/* Returns the space that the group's table may use for free pages, or 0 if that is too little. */
static uint64_t kept_bytes_of(const struct node_group *group, const struct node_space *space)
{
    /* The table's own free pages count as spare, so that the result does not fall while the file
     * grows. */
    const struct node *node = group->node;
    uint32_t tables_count = TL_MAX(node->groups_count - 1, 1u);
    uint64_t data_bytes = table_data_bytes(group->storage.table);
    uint64_t disk_bytes =
        left_of(space->free_bytes / tables_count + table_file_bytes(group->storage.table),
                needed_bytes(node, space) / tables_count + data_bytes);
    uint64_t memory_bytes =
        left_of(node->options.page_cache_bytes, all_data_bytes(node)) / tables_count;

    uint64_t spare_bytes = TL_MIN(TL_MIN(disk_bytes, memory_bytes), space->map_free_bytes);
    uint64_t bytes = TL_MIN(data_bytes * KEPT_PERCENT / 100, spare_bytes / SPARE_SHARE);
    bytes = TL_MIN(bytes, KEPT_BYTES_MAX / tables_count);
    return bytes < data_bytes / USEFUL_SHARE || node_space_is_low(node, space) ? 0 : bytes;
}

struct sweep node_group_plan_sweep(struct node_group *group)
{
    struct node *node = group->node;
    struct node_flush *flush = &node->flush;
    flush->sweeps_log = false;
    group->flush.kept_bytes = 0;
    if (!flush->sweeping.is_on) return (struct sweep){};

    /* The tables take only a part of the spare space, so the rest is enough for the log. */
    const struct node_space *space = node_space_now(node);
    flush->sweeps_log =
        left_of(space->free_bytes, needed_bytes(node, space)) / SPARE_SHARE > LOG_SWEEP_BYTES_MAX &&
        node->options.page_cache_bytes / SPARE_SHARE > LOG_SWEEP_BYTES_MAX;
    if (group->id != 0 && node->now_ns >= flush->sweeps_resume_ns)
        group->flush.kept_bytes = kept_bytes_of(group, space);
    return (struct sweep){
        .kept_bytes = group->flush.kept_bytes,
        .fills_gaps = node->options.fills_gaps && node_group_has_checked_peer(group),
    };
}

/* Logs once that the sweep would have filled gaps if the option had allowed it. */
static void maybe_advise_gaps(struct node_group *group, const struct sweep *sweep)
{
    struct node *node = group->node;
    if (node->options.fills_gaps || node->flush.has_advised_gaps || !sweep->out_allows_gaps ||
        !node_group_has_checked_peer(group))
        return;
    node->flush.has_advised_gaps = true;
    node_log(node, LOG_LEVEL_INFO, "gap_filling_advised",
             "reason=\"flushes fall behind; --gap-filling saves disk writes, but is safe only on "
             "cloud volumes and on disks with protection against power loss\"");
}

void node_group_record_sweep(struct node_group *group, const struct sweep *sweep)
{
    struct node *node = group->node;
    group->flush.kept_bytes = sweep->kept_bytes;
    node->metrics.sweeping_flushes_count += sweep->kept_bytes > 0;
    node->metrics.gaps_filled_count += sweep->out_gaps.filled_count;
    node->metrics.gaps_missed_count += sweep->out_gaps.missed_count;
    if (gaps_are_uncached(sweep->out_gaps))
        node->flush.sweeps_resume_ns = node->now_ns + UNCACHED_PAUSE_NS;
    maybe_advise_gaps(group, sweep);
}
