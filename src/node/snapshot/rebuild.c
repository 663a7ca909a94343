/* rebuild.c - flushes a memtable by building a new table.
 *
 * A rebuild is needed after TL_ERR_PAGE_FULL. LMDB fails to split some valid pages
 * (src/store/FORMAT.md 5), and would fail again in every retry and on every replica. The group's
 * flushes pause until the rebuild has succeeded on the snapshot thread.
 *
 * 1. The thread builds a new table from the old table and the oldest frozen memtable.
 * 2. One transaction of the log store records the new table's number. This is the atomic switch.
 * 3. The views drop that memtable and use the new table. install.c deletes the old table.
 *
 * For the rest of the node this is a slow flush: entries are applied and reads are served
 * throughout, and the replica's state never goes back. So it also works for group 0, and on all
 * replicas at once. A node rebuilds one table at a time, which bounds the space that it needs.
 *
 * A snapshot or a defrag also creates the group's next table, so neither runs beside a rebuild.
 */

#include "snapshot.h"

#include <stdatomic.h>

#include "trilith/base/crash_point.h"

#define CHECK_INTERVAL_NS 1000000000ull  /* how often a waiting rebuild is reconsidered */
#define SHORTAGE_PAUSE_NS 10000000000ull /* the pause after a shortage of descriptors or memory */
/* An attempt that runs out of space raises the next estimate by 1/OVERRUN_SHARE. */
#define OVERRUN_SHARE 4u

static bool is_needed(const struct node_group *group)
{
    return group->rebuild.is_needed && !node_group_is_damaged(group) && !group->replica.is_muted &&
           !group->node->is_stopping;
}

static uint64_t estimate_table_bytes(const struct node_group *group)
{
    return table_data_bytes(group->storage.table) +
           memtable_bytes(views_oldest_frozen(group->storage.views));
}

/* Starts the job, which ends if less than free_bytes_min is free. Does nothing if the table has too
 * many readers. */
static void begin(struct node_group *group, uint64_t free_bytes_min)
{
    struct node *node = group->node;
    struct node_snapshot_job *job = &node->snapshots.rebuild;
    if (!node_snapshot_prepare_cut(group, job)) return;

    node_snapshot_prepare_table(group, job);
    job->memtable = views_oldest_frozen(group->storage.views);
    job->free_bytes_min = free_bytes_min;
    /* The table may be larger than its limit, if the limit was lowered. */
    job->map_bytes = TL_MAX(job->map_bytes, table_file_bytes(group->storage.table));

    node->snapshots.rebuilding = group;
    node_snapshot_give(node, job, SNAPSHOT_JOB_REBUILD);
}

/* Returns whether a snapshot or a defrag is creating the group's next table. A defrag that waits
 * for the flush does not count. */
static bool is_being_replaced(const struct node_group *group)
{
    const struct node_receiving *receiving = node_receive_find(group->node, group->id);
    return receiving != NULL &&
           (receiving->state != RECEIVING_COPYING || receiving->job.is_in_flight);
}

/* Returns the free space that a rebuild leaves for the log and the other tables. The table of group
 * 0 is small, and is needed to add nodes with more space, so it may use part of that reserve. */
static uint64_t reserve_bytes(const struct node_group *group)
{
    return node_last_reserve_bytes(group->node) / (group->id == 0 ? 2 : 1);
}

/* Returns whether the new table fits on the disk, and records how much space is missing. */
static bool check_space(struct node_group *group)
{
    struct node *node = group->node;
    struct group_rebuild *rebuild = &group->rebuild;
    if (rebuild->table_bytes == 0) rebuild->table_bytes = estimate_table_bytes(group);

    bool was_waiting = rebuild->missing_bytes > 0;
    uint64_t needed_bytes = rebuild->table_bytes + reserve_bytes(group);
    rebuild->missing_bytes = needed_bytes - TL_MIN(needed_bytes, node_free_bytes(node));
    if (rebuild->missing_bytes > 0 && !was_waiting) {
        node_log(node, LOG_LEVEL_WARN, "rebuild_waiting",
                 "group=%u missing_bytes=%llu reason=\"the next flush needs free space for a copy "
                 "of the table\"",
                 group->id, (unsigned long long)rebuild->missing_bytes);
    }
    return rebuild->missing_bytes == 0;
}

uint64_t node_rebuild_missing_bytes(const struct node *node)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        if (is_needed(node->groups[i]))
            bytes = TL_MAX(bytes, node->groups[i]->rebuild.missing_bytes);
    }
    return bytes;
}

static void maybe_begin(struct node_group *group)
{
    group->rebuild.check_ns = group->node->now_ns + CHECK_INTERVAL_NS;
    if (!is_being_replaced(group) && check_space(group)) begin(group, reserve_bytes(group));
}

/* ---- the end of the job ---- */

/* Handles an attempt that has failed. The job has deleted the incomplete table. */
static void handle_failure(struct node_group *group, enum tl_err err, const struct tl_fault *fault)
{
    struct node *node = group->node;
    struct group_rebuild *rebuild = &group->rebuild;
    if (err == TL_ERR_NO_SPACE || node->snapshots.rebuild.lacks_space) {
        rebuild->table_bytes += rebuild->table_bytes / OVERRUN_SHARE;
        rebuild->check_ns = node->now_ns + CHECK_INTERVAL_NS;
    } else if (node_snapshot_is_shortage(err)) {
        rebuild->check_ns = node->now_ns + SHORTAGE_PAUSE_NS;
    } else {
        if (err != TL_ERR_CANCELED) node_group_fail(group, err, fault);
        return;
    }
    node_log(node, LOG_LEVEL_WARN, "rebuild_failed", "group=%u dir=\"%s\" reason=\"%s\"", group->id,
             node->snapshots.rebuild.dir, node_snapshot_reason(err, fault));
}

void node_rebuild_job_done(struct node *node, enum tl_err err, const struct tl_fault *fault)
{
    struct node_snapshot_job *job = &node->snapshots.rebuild;
    struct node_group *group = node->snapshots.rebuilding;
    table_reader_destroy(TL_TAKE(&job->reader));
    node_space_changed(node);

    if (job->table == NULL) {
        node->snapshots.rebuilding = NULL;
        if (job->kind == SNAPSHOT_JOB_REBUILD) handle_failure(group, err, fault);
    } else if (!is_needed(group)) {
        node_snapshot_give(node, job, SNAPSHOT_JOB_ABORT);
    } else {
        node_issue_table_switch(group, job->table_name.number);
    }
}

/* ---- switching ---- */

void node_rebuild_switched(struct node *node)
{
    struct node_snapshot_job *job = &node->snapshots.rebuild;
    struct node_group *group = TL_TAKE(&node->snapshots.rebuilding);
    CRASH_POINT("rebuild-after-switch");

    node_group_name_table(group, job->dir, job->table_name.number);
    group->rebuild = (struct group_rebuild){};
    /* Damage that was found during the switch may have been copied. */
    node_group_copy_marker(group);

    struct table *table = TL_TAKE(&job->table);
    if (!node_group_use_rebuilt(group, table, job->began_ns)) return;

    node->metrics.tables_rebuilt_count++;
    node_log(node, LOG_LEVEL_INFO, "table_rebuilt", "group=%u index=%llu bytes=%llu ms=%llu",
             group->id, (unsigned long long)group->flush.durable_index,
             (unsigned long long)table_file_bytes(table),
             (unsigned long long)((node->now_ns - job->began_ns) / 1000000));
}

/* ---- periodic work in the event loop ---- */

void node_rebuild_step(struct node *node)
{
    struct node_snapshots *snapshots = &node->snapshots;
    if (snapshots->rebuilding != NULL && !is_needed(snapshots->rebuilding))
        atomic_store(&snapshots->rebuild.is_canceled, true);

    /* The oldest memtable goes first, so that a group that fails often cannot starve the others. */
    struct node_group *oldest = NULL;
    for (uint32_t i = 0; i < node->groups_count && snapshots->rebuilding == NULL; i++) {
        struct node_group *group = node->groups[i];
        if (!is_needed(group) || node->now_ns < group->rebuild.check_ns) continue;
        if (oldest == NULL || group->flush.frozen_order[0] < oldest->flush.frozen_order[0])
            oldest = group;
    }
    if (oldest != NULL) maybe_begin(oldest);
}

uint64_t node_rebuild_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    for (uint32_t i = 0; i < node->groups_count && node->snapshots.rebuilding == NULL; i++) {
        const struct node_group *group = node->groups[i];
        if (is_needed(group)) deadline_ns = TL_MIN(deadline_ns, group->rebuild.check_ns);
    }
    return deadline_ns;
}

void node_rebuild_demand(struct node_group *group)
{
    group->rebuild = (struct group_rebuild){.is_needed = true, .check_ns = group->node->now_ns};
}
