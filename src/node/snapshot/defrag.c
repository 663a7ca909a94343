/* defrag.c - rewrites a group's LMDB table, so that its free pages go back to the file system.
 *
 * LMDB never shrinks a file. The replica therefore flushes its memtables, the snapshot thread
 * copies the table into a new, compact one, and install.c switches to the copy as if it were a
 * snapshot received from a peer. The replica keeps applying entries during the copy. The copy lacks
 * those entries, so they are applied again after the switch.
 *
 * The copy takes the place of the group's incoming snapshot (struct node_receiving), so no snapshot
 * of the group is accepted from a peer meanwhile.
 */

#include "snapshot.h"

#include <stdatomic.h>

enum tl_err node_defrag(struct node *node, raft_group id)
{
    node_enter(node);
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) return err;
    struct node_group *group = node_find_group(node, id);
    if (id == 0 || group == NULL || group->replica.is_muted) return TL_ERR_NOT_FOUND;
    if (group->repair.is_damaged) return TL_ERR_DAMAGED;
    if (group->state.group.index == 0) return TL_ERR_STARTING;
    struct node_defrag_status *status = &node->snapshots.defrag;
    if (status->is_running || node_receive_find(node, id) != NULL) return TL_ERR_BUSY;
    uint64_t needed = table_data_bytes(group->storage.table) + node_last_reserve_bytes(node);
    if (node_free_bytes(node) < needed) return TL_ERR_NO_SPACE;
    struct node_receiving *receiving = node_receive_take(group, node->self);
    if (receiving == NULL) return TL_ERR_BUSY;
    group->log.is_held = true;
    receiving->state = RECEIVING_COPYING;
    receiving->info = (struct snapshot_info){.group = id, .state = group->state.group};
    node_group_want_flush(group, group->state.group.index);
    *status = (struct node_defrag_status){
        .is_running = true,
        .group = id,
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
    job->free_bytes_min = node_last_reserve_bytes(node);
    job->is_spooled = false;
    job->info = &receiving->copied;
    node_snapshot_give(node, job, SNAPSHOT_JOB_COPY);
}

void node_defrag_step(struct node *node, struct node_receiving *receiving)
{
    TL_ASSERT(receiving->state == RECEIVING_COPYING);
    struct node_group *group = node_find_group(node, receiving->group);
    /* The copy holds the log, and peers may be waiting for the deletion of a damaged entry. */
    bool is_log_damaged = group->log.damaged_index != 0;
    if (node->is_draining || group->replica.is_muted || group->repair.is_damaged ||
        is_log_damaged) {
        atomic_store(&receiving->job.is_canceled, true);
        if (receiving->job.is_in_flight) return;
        node_receive_end(node, receiving,
                         is_log_damaged ? "the log is damaged" : "the replica has stopped");
    } else if (!receiving->job.is_in_flight &&
               group->flush.durable_index >= receiving->info.state.index) {
        begin_copy(group, receiving);
    }
}

void node_defrag_end(struct node *node, const char *reason)
{
    struct node_defrag_status *status = &node->snapshots.defrag;
    const struct node_group *group = node_find_group(node, status->group);
    TL_ASSERT(status->is_running);
    status->is_running = false;
    status->bytes_after = table_file_bytes(group->storage.table);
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
