/* log_damage.c - deletes damaged entries that the table has made unnecessary from the Raft log.
 *
 * An entry that is in a durable table is kept only for peers that lag. If such an entry fails its
 * check, the log's base is moved past it, and those peers get a snapshot (Alagappan et al.,
 * "Protocol-Aware Recovery for Consensus-Based Storage", FAST '18). The steps are:
 *
 * 1. A reader reports the entry, and log_check.damaged_index records it.
 * 2. The table is flushed up to the entry. A damaged table is first replaced by a snapshot that
 *    contains the entry (maintenance/repair.c).
 * 3. Log commits delete the entries up to the damaged entry, a bounded number in each commit.
 * 4. The rest of the log is verified, because every reader stops at the first damaged entry.
 */

#include "requests.h"

bool node_group_absorb_log_damage(struct node_group *group, const struct tl_fault *fault)
{
    struct node *node = group->node;
    /* Only a peer's snapshot can bring the entry into a damaged table. */
    raft_index unneeded =
        node_group_is_damaged(group) ? group->core.commit : group->state.group.index;
    if (fault->group != group->id || fault->index == 0 || fault->index > unneeded) return false;
    if (fault->index <= node_group_table_index_min(group)) return true; /* known, or deleted */
    if (group->log_check.damaged_index == 0) node->metrics.logs_damaged_count++;
    group->log_check.damaged_index = fault->index;
    node_log(node, LOG_LEVEL_ERROR, "log_entry_damaged", "group=%u index=%llu reason=\"%s\"",
             group->id, (unsigned long long)fault->index, fault->reason);
    return true;
}

static void issue_drop(struct node_group *group)
{
    const struct group_state *flushed = table_state(group->storage.table);
    TL_ASSERT(flushed->index == group->flush.durable_index);
    const struct log_op op = {
        .group = group->id,
        .deletable = flushed->index,
        .damaged_index = group->log_check.damaged_index,
        .flushed = {.index = flushed->index,
                    .term = flushed->term,
                    .hash = flushed->chain_hash,
                    .time_us = flushed->time_us},
    };
    group->log_check.is_dropping = true;
    node_issue_op(group->node, &op);
}

void node_group_drop_log_damage(struct node_group *group)
{
    struct node *node = group->node;
    struct group_log_check *log = &group->log_check;
    if (log->damaged_index == 0 || log->is_dropping) return;
    if (node->is_failed || group->replica.is_muted) return;
    if (log->damaged_index <= group->log.base_index) {
        node_log(node, LOG_LEVEL_INFO, "log_repaired", "group=%u first=%llu", group->id,
                 (unsigned long long)group->log.base_index + 1);
        log->damaged_index = 0;
        if (!node_group_is_checking_log(group)) node_group_check_log(group);
        node->requests.has_new = true;
    } else if (group->flush.durable_index < log->damaged_index) {
        group->flush.wanted_index = TL_MAX(group->flush.wanted_index, log->damaged_index);
    } else if (!node_group_holds_log(group) && group->snapshot.installing == NULL &&
               node->flush.group != group) {
        issue_drop(group);
    }
}

void node_group_log_dropped(struct node_group *group)
{
    group->log_check.is_dropping = false;
}
