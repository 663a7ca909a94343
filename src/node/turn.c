/* turn.c - node_turn(), the work that the node does in each iteration of the event loop.
 *
 * Client requests, peer messages and finished disk operations only change state in memory when
 * they arrive (events.c). node_turn() then acts on all of them together. Its main steps are:
 *
 *   1. tell the Raft cores the current time;
 *   2. start waiting reads, and propose or forward queued writes;
 *   3. write one log batch for all groups, and send the Raft messages (host/core.c);
 *   4. apply committed entries;
 *   5. respond to the writes and reads that are now complete;
 *   6. flush memtables to disk if that is due;
 *   7. let other threads prefetch the pages that waiting reads and new entries need.
 */

#include "cluster/cluster.h"

#define NODE_TURN_PASSES_MAX 4u

/* ---- one pass over the groups ---- */

/* Returns the member that leads the group, or RAFT_ID_NONE. If the Raft core knows no leader, uses
 * the leader's recent status report, because a replica that is still receiving its initial data, or
 * is not in the configuration, may get no Raft messages. */
static raft_id leader_of(const struct node_group *group)
{
    TL_ASSERT(group->raft != NULL);
    const struct node *node = group->node;
    raft_id leader = node_store_of(node, raft_leader(group->raft));
    if (leader != RAFT_ID_NONE || group->report.from == node->self) return leader;
    bool is_fresh = node->now_ns < group->report.current_ns + node->options.election_timeout_ns &&
                    group->report.content.term >= raft_current_term(group->raft);
    return is_fresh ? group->report.from : RAFT_ID_NONE;
}

/* Records a change of the group's leader, and wakes everything that waited for a new leader. */
static void update_leader(struct node_group *group)
{
    struct node *node = group->node;
    TL_ASSERT(!node->is_failed);
    raft_id leader = leader_of(group);
    if (leader == group->leader.id) return;
    node_group_leader_ends(group);
    struct node_peer *previous = node_find_peer(node, group->leader.id);
    if (previous != NULL) previous->led_until_ns = node->now_ns;
    node_group_set_leader(group, leader);
    const struct member *member = node_member(node, leader);
    node_log(node, LOG_LEVEL_INFO, "leader", "group=%u leader=%s term=%llu", group->id,
             member != NULL ? member->address : "none",
             (unsigned long long)raft_current_term(group->raft));
    node_member_wake(node);
    if (group->id == 0) node_member_leader_changed(node);
    node_group_writes_leader_changed(group);
    if (leader == node->self && node_is_sharded(node)) node_reports_wake(node);
    /* Request another pass over the groups for the writes and leadership transfers that waited for
     * a leader. */
    if (group->writes.queued.first != NULL || node->leadership.transfers_count > 0)
        node->requests.has_new = true;
    /* Without a leader, check the timeouts now, so that reads that have waited too long for a
     * leader fail. */
    if (leader == RAFT_ID_NONE)
        node->requests.check_ns = TL_MIN(node->requests.check_ns, node->now_ns);
}

/* Forwards the queued writes of a group without a replica on this node to the group's leader, which
 * is known only from its status reports. */
static void route_writes(struct node_group *group)
{
    TL_ASSERT(group->raft == NULL);
    if (group->leader.id != group->report.from) {
        node_group_set_leader(group, group->report.from);
        node_group_writes_leader_changed(group);
    }
    node_group_push_writes(group);
}

/* Applies the committed entries of all groups. While some are left over, the groups take turns at
 * being the first, because the last ones may get little time. */
static void apply_groups(struct node *node, uint64_t limit_ns)
{
    bool has_more = false;
    for (uint32_t i = 0; i < node->groups_count && !node->is_failed; i++) {
        struct node_group *group = node->groups[(node->first_applied + i) % node->groups_count];
        node_group_apply(group, limit_ns);
        has_more = has_more || group->apply.has_more;
    }
    node->first_applied = has_more ? node->first_applied + 1 : 0;
}

static void run_pass(struct node *node, uint64_t apply_limit_ns)
{
    TL_ASSERT(!node->is_failed);
    node_fetches_seek(node);
    node_renewals_step(node);
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (node_group_input(group) == NULL) return;
        node_group_begin_reads(group);
        if (node_group_is_damaged(group) || node_group_is_unchecked(group) ||
            node_defrag_is_slow(group))
            node_group_hand_over(group);
        node_group_yield(group);
        if (node->membership.was_drained) node_group_drain(group);
        node_group_copy_mark(group);
        node_group_push_writes(group);
        node_group_expire(group); /* after the touches that have waited for a lock */
        node_group_sweep(group);
    }
    for (uint32_t i = node->groups_count; i < node->routes_count; i++) {
        route_writes(node->groups[i]);
    }

    node_leader_transfers_step(node);
    node_execute(node);
    for (uint32_t i = 0; i < node->groups_count && !node->is_failed; i++) {
        update_leader(node->groups[i]);
        node_group_writes_committed(node->groups[i]);
    }

    apply_groups(node, apply_limit_ns);
    if (!node->is_failed) node_member_refresh(node);
    if (node->is_failed) return;

    for (uint32_t i = 0; i < node->groups_count; i++) {
        node_group_update_caught_up(node->groups[i]);
        node_group_ready_reads(node->groups[i]);
    }
    node_deliver_writes(node);
    node_deliver_reads(node);
}

/* ---- stopping ---- */

void node_stop(struct node *node)
{
    node_enter(node);
    if (!node->is_stopping) node_log(node, LOG_LEVEL_INFO, "requests_refused", NULL);
    node->is_stopping = true;
}

void node_abandon_flushes(struct node *node)
{
    TL_ASSERT(node->is_stopping);
    node_flush_abandon(node);
}

bool node_is_stopped(const struct node *node)
{
    if (node->is_failed) return true;
    if (!node->is_stopping || node->bootstrap.is_writing) return false;
    if (node->groups_count == 0) return true;
    if (!node->flush.has_stop_index || node_is_flushing(node)) return false;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        /* A damaged table is not flushed, and a rebuild may be slow. The log keeps the entries. */
        if (node_group_is_damaged(group) || group->rebuild.is_needed) continue;
        if (group->flush.durable_index < group->flush.stop_index) return false;
    }
    return true;
}

/* ---- the turn ---- */

static uint64_t next_deadline(const struct node *node)
{
    TL_ASSERT(!node->is_failed);
    uint64_t deadline_ns = node->requests.check_ns;
    if (node->groups_count == 0) {
        deadline_ns = node_bootstrap_deadline(node);
    } else {
        deadline_ns = TL_MIN(deadline_ns, node_member_deadline(node));
        deadline_ns = TL_MIN(deadline_ns, node_leader_transfers_deadline(node));
        deadline_ns = TL_MIN(deadline_ns, node_log_queries_deadline(node));
        deadline_ns = TL_MIN(deadline_ns, node_readiness_deadline(node));
        deadline_ns = TL_MIN(deadline_ns, node_trim_deadline(node));
    }

    deadline_ns = TL_MIN(deadline_ns, node_log_commit_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node->digests.deadline_ns);
    deadline_ns = TL_MIN(deadline_ns, node->reports.deadline_ns);
    deadline_ns = TL_MIN(deadline_ns, node->changes.check_ns);
    deadline_ns = TL_MIN(deadline_ns, node->attempts.check_ns);
    deadline_ns = TL_MIN(deadline_ns, node_checkpoints_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_replicas_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_renewals_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_outbox_deadline(node));
    if (node->log_queries.damage_ns != 0)
        deadline_ns = TL_MIN(deadline_ns, node->log_queries.damage_ns);

    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        deadline_ns = TL_MIN(deadline_ns, group->core.deadline_ns);
        deadline_ns = TL_MIN(deadline_ns, node_group_freeze_deadline(group));
        deadline_ns = TL_MIN(deadline_ns, node_group_expiry_deadline(group));
        deadline_ns = TL_MIN(deadline_ns, node_group_sweep_deadline(group));
        if (group->apply.has_more) deadline_ns = node->now_ns;
    }
    for (uint32_t i = 0; i < node->routes_count; i++) {
        if (node->groups[i]->writes.has_more) deadline_ns = node->now_ns;
    }

    deadline_ns = TL_MIN(deadline_ns, node_long_jobs_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_send_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_delegations_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_receive_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_repairs_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_backups_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_scrub_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_defrag_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_rebuild_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node_watches_deadline(node));
    deadline_ns = TL_MIN(deadline_ns, node->backfill.check_ns);
    deadline_ns = TL_MIN(deadline_ns, node_prefetches_deadline(node));
    if (node->requests.has_new) deadline_ns = node->now_ns;
    return deadline_ns;
}

static void flush_step(struct node *node)
{
    struct node_group *group = node_next_to_flush(node);
    if (group != NULL) node_group_flush(group);
}

static void turn_groups(struct node *node)
{
    TL_ASSERT(node->groups_count > 0);

    uint32_t passes_count = 0;
    node_prefetches_deliver(node);
    if (node->is_failed) return;
    node_long_jobs_step(node);
    node_delegations_step(node);
    node_send_step(node);
    node_defrag_plan(node);
    node_receive_step(node);
    if (node->is_failed) return;
    node_repairs_step(node);
    if (node->is_failed) return;

    /* The limits on work apply to the whole turn, so its passes share them. */
    for (uint32_t i = 0; i < node->routes_count; i++) {
        node_group_reset_apply_budget(node->groups[i]);
        node_group_reset_write_budget(node->groups[i]);
    }
    node_share_memtables(node);
    for (uint32_t i = 1; i < node->groups_count; i++) node_group_update_throttle(node->groups[i]);
    uint64_t apply_limit_ns = node_monotonic_ns(node) + NODE_APPLY_TURN_NS;
    do {
        node_requests_begin_pass(node);
        run_pass(node, apply_limit_ns);
        passes_count++;
    } while (!node->is_failed && node->requests.has_new && passes_count < NODE_TURN_PASSES_MAX);
    if (node->is_failed) return;

    node_expire_requests(node);
    node_fetches_step(node);
    if (!node->is_failed) node_watches_step(node);
    if (!node->is_failed) node_checkpoints_step(node);
    node_outbox_step(node);
    if (!node->is_failed) node_recovery_step(node);
    if (node->is_failed) return;

    node_histories_step(node);
    node_backfill_step(node);
    node_prefer_leaders(node);
    node_changes_step(node);
    node_flush_stop_step(node);

    for (uint32_t i = 0; i < node->groups_count; i++) {
        node_group_drop_log_damage(node->groups[i]);
        node_group_maybe_freeze(node->groups[i]);
        views_collect(node->groups[i]->storage.views);
        node_group_prefetch_entries(node->groups[i]);
    }
    node_backups_step(node); /* before the next flush, which would pass the state of a checkpoint */
    if (node->is_failed) return;

    node_trim_step(node);
    node_scrub_step(node);
    node_install_retire(node);
    node_replicas_step(node);
    node_rebuild_step(node);
    flush_step(node);
    node_log_queries_step(node);
    node_readiness_step(node);
    node_space_step(node);

    node_digests_step(node);
    if (!node->is_failed) node_reports_step(node);
    if (!node->is_failed) node_prefetches_submit(node);
}

void node_turn(struct node *node)
{
    node_enter(node);
    if (node->is_failed) return;
    /* the start time of this call, saved because node->now_ns can advance during it */
    uint64_t began_ns = node->now_ns;

    node_check(node);
    node_check_log_commit(node);
    node_check_damage(node);
    if (node->is_failed) return;

    if (node->groups_count == 0) node_bootstrap_step(node);
    if (node->groups_count > 0) {
        node_clocks_step(node);
        node_member_step(node);
        if (node->membership.has_new_peers && !node->is_failed) node_member_set_peers(node);
        if (!node->is_failed) turn_groups(node);
    }

    if (node->is_failed) return;
    node_check(node);
    uint64_t due_ns = next_deadline(node);
    node->io.set_timer(node->io.context, due_ns);
    node_enter(node);
    node_expect_turn(node, due_ns);
    histogram_add(&node->metrics.turn_us, (node->now_ns - began_ns) / 1000);
}
