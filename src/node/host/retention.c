/* retention.c - tells the log store which old entries it may delete.
 *
 * A group deletes entries in its own log operations, but all groups share the retention. So while
 * the log is excessive, a quiet group gets trims: operations that only delete. One trim runs at a
 * time, and deletes no more than an ordinary commit does.
 */

#include "host.h"

/* The pause after a trim, and the time without an operation after which a group is quiet. */
#define TRIM_PAUSE_NS 20000000ull
/* The time until the next check, if no group needs a trim. */
#define TRIM_CHECK_NS 200000000ull
/* A group's pause after a trim that has deleted nothing. */
#define TRIM_RETRY_NS 10000000000ull

static void fill_op(const struct node_group *group, struct log_op *op)
{
    struct node *node = group->node;
    op->deletable = node_group_holds_log(group) ? 0 : group->flush.durable_index;
    op->keep_from = group->snapshot.keep_from;
    op->retain_bytes_max = node_log_retain_bytes_max(node);
    op->spares_short_log = node->snapshots.pins_entries || node->archives.may_have_backlog;
    node_group_keep_unarchived(group, op);

    /* Only requests/log_damage.c deletes entries near a damaged page. */
    if (group->log_check.damaged_index != 0) op->deletable = 0;
}

void node_group_set_retention(struct node_group *group, struct log_op *op)
{
    fill_op(group, op);
    group->log.trim_ns = TL_MAX(group->log.trim_ns, group->node->now_ns + TRIM_PAUSE_NS);
}

/* Issues a trim if the group is quiet and has entries to delete. Returns whether it did. */
static bool trim(struct node_group *group)
{
    struct node *node = group->node;
    if (node->now_ns < group->log.trim_ns) return false;
    if (group->replica.is_muted || group->snapshot.installing != NULL) return false;

    struct log_op op = {.group = group->id};
    fill_op(group, &op);
    op.spares_short_log = true;
    raft_index first = group->log.base_index + 1;
    if (op.deletable < first || (op.keep_from != 0 && op.keep_from <= first)) return false;

    struct node_batch *batch = node_take_batch(node);
    batch->is_trim = true;
    batch->log.ops[batch->log.ops_count++] = op;
    node->commits.trim_ns = NODE_NEVER;
    node_issue_batch(node, batch);
    return true;
}

void node_trim_step(struct node *node)
{
    if (node->is_failed || node->now_ns < node->commits.trim_ns) return;
    if (node->is_stopping ||
        log_store_used_bytes(node->store.log) < log_excess_bytes(node->options.log_retain_bytes)) {
        node->commits.trim_ns = 0;
        node->archives.may_have_backlog = node->archives.slots != 0;
        return;
    }

    node->commits.trim_ns = node->now_ns + TRIM_CHECK_NS;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        if (trim(node->groups[node->commits.next_trimmed++ % node->groups_count])) return;
    }
}

void node_group_trimmed(struct node_group *group, const struct log_op *op)
{
    struct node *node = group->node;
    node->commits.trim_ns = node->now_ns + TRIM_PAUSE_NS;
    if (!op->out_has_base) group->log.trim_ns = node->now_ns + TRIM_RETRY_NS;
}

uint64_t node_trim_deadline(const struct node *node)
{
    return node->commits.trim_ns != 0 ? node->commits.trim_ns : NODE_NEVER;
}

void node_group_move_base(struct node_group *group, const struct log_op *op)
{
    if (op->install != NULL) {
        group->log.base_index = op->install->base.index;
    } else if (op->out_has_base) {
        raft_compacted(group->raft, &op->out_base);
        node_group_report_unarchived(group, op->out_base.index,
                                     op->damaged_index != 0 ? "healing" : NULL);
        group->log.base_index = op->out_base.index;
        if (op->damaged_index == 0) group->log.deleted_index = op->out_base.index;
    }
}
