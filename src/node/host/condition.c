/* condition.c - records the damage of a replica's table, and tells which tables are verified. */

#include "host.h"

/* The pauses of a table that becomes suspect repeatedly, and the time that ends such a series. */
#define SUSPICION_PAUSE_NS 4000000000ull
#define SUSPICION_PAUSE_NS_MAX 300000000000ull
#define SUSPICION_SERIES_NS (3 * SUSPICION_PAUSE_NS_MAX)

static void write_marker(const struct node_group *group, enum table_marker mark)
{
    struct tl_fault fault;
    if (table_mark_damaged(group->storage.table_dir, mark, &fault) == TL_OK) return;
    /* The failure is harmless: after a restart the node detects the table's damage again. */
    node_log(group->node, LOG_LEVEL_WARN, "table_not_marked", "group=%u reason=\"%s\"", group->id,
             fault.reason);
}

void node_group_copy_marker(const struct node_group *group)
{
    if (node_group_is_damaged(group)) write_marker(group, group->condition.mark);
}

enum table_marker node_marker_of(enum tl_err err, const struct tl_fault *fault)
{
    /* Treat data in an unknown format as damage too. It cannot come from a newer program version,
     * because the data directory's recorded format version was checked at startup. */
    if (err != TL_ERR_CORRUPT && err != TL_ERR_NEWER_FORMAT) return TABLE_MARKER_NONE;
    if (fault->is_unproven) return TABLE_MARKER_ERROR;
    return fault->is_confined ? TABLE_MARKER_CONFINED : TABLE_MARKER_UNUSABLE;
}

void node_group_count_suspicion(struct node_group *group)
{
    struct group_suspicions *suspicions = &group->suspicions;
    uint64_t now_ns = group->node->now_ns;
    if (now_ns > suspicions->paused_until_ns + SUSPICION_SERIES_NS) suspicions->count = 0;

    uint32_t count = suspicions->count++;
    uint64_t pause_ns = count == 0 ? 0 : SUSPICION_PAUSE_NS << TL_MIN(count - 1, 16u);
    suspicions->paused_until_ns = now_ns + TL_MIN(pause_ns, SUSPICION_PAUSE_NS_MAX);
}

void node_group_mark(struct node_group *group, enum table_marker cause, const char *reason)
{
    static const char *const names[] = {
        [TABLE_MARKER_UNKNOWN] = "unknown", [TABLE_MARKER_ERROR] = "error",
        [TABLE_MARKER_CRASH] = "crash",     [TABLE_MARKER_CONFINED] = "item",
        [TABLE_MARKER_UNUSABLE] = "check",
    };
    TL_ASSERT(cause != TABLE_MARKER_NONE);
    struct node *node = group->node;
    if (group->id == 0) {
        /* This marker keeps the next start from repairing only the log. */
        if (!node->is_failed) write_marker(group, cause);
        return;
    }

    enum table_marker mark = table_marker_add(group->condition.mark, cause);
    if (mark == group->condition.mark) return;
    if (table_marker_is_suspect(mark)) node_group_count_suspicion(group);
    if (!node_group_is_damaged(group)) node->metrics.tables_damaged_count++;

    group->condition.mark = mark;
    group->condition.is_confined = mark == TABLE_MARKER_CONFINED;
    group->core.replay_target = 0;
    group->condition.is_stalled = false;
    node_group_reduce_backlog(group, UINT64_MAX);
    node_group_drop_effects(group, 1);
    group->transfer.retry_ns = 0;
    node->reports.sent_ns = 0;
    node->requests.has_new = true;

    write_marker(group, mark);
    node_log(node, LOG_LEVEL_ERROR, "table_damaged", "group=%u dir=\"%s\" reason=\"%s\" cause=%s",
             group->id, group->storage.table_dir, reason, names[mark]);
}

void node_group_fail(struct node_group *group, enum tl_err err, const struct tl_fault *fault)
{
    enum table_marker cause = node_marker_of(err, fault);
    if (cause != TABLE_MARKER_NONE) node_group_mark(group, cause, fault->reason);
    if (cause == TABLE_MARKER_NONE || group->id == 0) node_store_fail(group->node, err, fault);
}

void node_report_read_error(struct node *node, raft_group group, enum tl_err err,
                            const struct tl_fault *fault)
{
    node_enter(node);
    node_group_fail(node_find_group(node, group), err, fault);
}

void node_group_end_confinement(struct node_group *group)
{
    group->condition.is_confined = false;
}

void node_group_end_damage(struct node_group *group)
{
    group->condition = (struct group_condition){.mark = TABLE_MARKER_NONE};
    group->node->metrics.tables_repaired_count++;
    group->node->reports.sent_ns = 0;
}

void node_group_set_last_resort(struct node_group *group, bool is_last_resort)
{
    group->condition.is_last_resort = is_last_resort;
}

void node_group_set_stand_in(struct node_group *group, bool has_stand_in)
{
    group->condition.has_stand_in = has_stand_in;
}

void node_group_set_unchecked(struct node_group *group, bool is_unchecked)
{
    group->condition.is_unchecked = is_unchecked;
}

uint64_t node_find_unchecked(const struct node *node)
{
    uint64_t unchecked = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        if (group->condition.is_unchecked && !group->replica.is_muted)
            unchecked |= UINT64_C(1) << group->id;
    }
    return unchecked;
}

bool node_group_has_checked_peer(const struct node_group *group)
{
    const struct node *node = group->node;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        if (!peer->is_up[PEER_CLASS_RAFT] ||
            ((peer->damaged | peer->unchecked) >> group->id & 1) != 0)
            continue;
        if (node->now_ns < node_peer_current_ns(peer) + node->options.election_timeout_ns &&
            raft_conf_is_voter(raft_newest_conf(group->raft), node_group_replica(group, peer->id)))
            return true;
    }
    return false;
}

bool node_group_defers_reads(const struct node_group *group)
{
    return group->condition.is_unchecked && raft_role_of(group->raft) != RAFT_LEADER &&
           node_group_has_checked_peer(group);
}
