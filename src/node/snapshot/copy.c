/* copy.c - a replica receives a compact copy of its own table, for maintenance/defrag.c. */

#include "snapshot.h"

#include <stdatomic.h>

#define SPOOL_SPACE_FACTOR 4u /* the free space, in tables, from which a copy is spooled */
#define RETRY_FACTOR 6u       /* the pause after a failed rewrite, in multiples of --defrag-after */

uint64_t node_copy_reserve_bytes(const struct node *node)
{
    return TL_MIN(node_last_reserve_bytes(node), node_free_bytes(node) / 2);
}

enum tl_err node_copy_begin(struct node_group *group)
{
    struct node *node = group->node;
    struct node_defrag_status *status = &node->snapshots.defrag;
    if (status->is_running || node_receive_find(node, group->id) != NULL) return TL_ERR_BUSY;
    uint64_t needed = table_data_bytes(group->storage.table) + node_copy_reserve_bytes(node);
    if (node_free_bytes(node) < needed) return TL_ERR_NO_SPACE;
    struct node_receiving *receiving = node_receive_take(group, node->self);
    if (receiving == NULL) return TL_ERR_BUSY;

    receiving->state = RECEIVING_COPYING;
    receiving->info = (struct snapshot_info){.group = group->id, .state = group->state.group};
    node_group_want_flush(group, group->state.group.index);

    *status = (struct node_defrag_status){
        .is_running = true,
        .group = group->id,
        .number = status->number + 1,
        .bytes_before = table_file_bytes(group->storage.table),
    };
    return TL_OK;
}

static void begin_copy(struct node_group *group, struct node_receiving *receiving)
{
    struct node *node = group->node;
    struct node_snapshot_job *job = &receiving->job;
    if (!node_snapshot_prepare_cut(group, job)) {
        node_receive_end(node, receiving, "the table has too many readers");
        return;
    }
    node_snapshot_prepare_table(group, job);
    job->free_bytes_min = node_copy_reserve_bytes(node);
    job->info = &receiving->copied;

    /* Without a temporary file the table is read twice, which costs one disk read for each page of
     * an old table that is not in memory. */
    uint64_t bytes = table_data_bytes(group->storage.table);
    job->is_spooled =
        bytes > node_limit(node, SNAPSHOT_UNSPOOLED_BYTES_MAX) &&
        node_free_bytes(node) / SPOOL_SPACE_FACTOR > bytes + node->options.free_bytes_min;
    node_long_job_begin(group, &job->whole, NODE_JOB_DEFRAG);
    node_snapshot_give(node, job, SNAPSHOT_JOB_COPY);
}

void node_copy_step(struct node *node, struct node_receiving *receiving)
{
    TL_ASSERT(receiving->state == RECEIVING_COPYING);
    struct node_group *group = node_find_group(node, receiving->group);
    /* The copy holds the log, and peers may be waiting for the deletion of a damaged entry. */
    bool is_log_damaged = group->log_check.damaged_index != 0;
    if (node->is_stopping || group->replica.is_muted || node_group_is_damaged(group) ||
        is_log_damaged) {
        atomic_store(&receiving->job.is_canceled, true);
        if (receiving->job.is_in_flight) return;
        node_receive_end(node, receiving,
                         is_log_damaged ? "the log is damaged" : "the replica has stopped");
        return;
    }

    if (receiving->job.is_in_flight) {
        /* A thread that hangs must not keep the log, so the rewrite ends without its job. */
        if (receiving->job.whole.verdict == NULL) return;
        atomic_store(&receiving->job.is_canceled, true);
        node_receive_end(node, receiving, receiving->job.whole.verdict);
    } else if (group->rebuild.missing_bytes > 0) {
        node_receive_end(node, receiving, "the table's flush waits for free space");
    } else if (group->flush.durable_index >= receiving->info.state.index &&
               group != node->snapshots.rebuilding) {
        begin_copy(group, receiving);
    }
}

void node_copy_end(struct node *node, const char *reason)
{
    struct node_defrag_status *status = &node->snapshots.defrag;
    struct node_group *group = node_find_group(node, status->group);
    TL_ASSERT(status->is_running);
    status->is_running = false;
    status->bytes_after = table_file_bytes(group->storage.table);
    uint64_t pause_ns = reason != NULL ? RETRY_FACTOR * node->options.defrag_after_ns : 0;
    group->snapshot.defrag_ns = pause_ns > 0 ? node->now_ns + pause_ns : 0;
    if (reason != NULL) {
        (void)text_format(status->error, sizeof status->error, "%s", reason);
        node_log(node, LOG_LEVEL_WARN, "defrag_failed", "group=%u reason=\"%s\"", group->id,
                 reason);
        return;
    }
    node_log(node, LOG_LEVEL_INFO, "defragmented", "group=%u bytes_before=%llu bytes=%llu",
             group->id, (unsigned long long)status->bytes_before,
             (unsigned long long)status->bytes_after);
}

void node_copy_schedule(struct node_group *group, bool is_sparse)
{
    if (!is_sparse) {
        group->snapshot.defrag_ns = 0;
    } else if (group->snapshot.defrag_ns == 0) {
        group->snapshot.defrag_ns = group->node->now_ns + group->node->options.defrag_after_ns;
    }
}
