/* status.c - the status of a node and its groups. */

#include "cluster/cluster.h"

raft_id node_self(const struct node *node)
{
    return node->self;
}

const char *node_peer_address(const struct node *node)
{
    return node->options.peer_address;
}

struct views *node_views(struct node *node, raft_group group)
{
    struct node_group *found = node_find_group(node, group);
    return found != NULL && !found->replica.is_muted ? found->storage.views : NULL;
}

bool node_serves_log(const struct node *node, raft_group group)
{
    const struct node_group *found = node_find_group(node, group);
    if (found == NULL || found->replica.is_muted) return false;
    return node_group_serves(found) || node_group_votes(found);
}

bool node_serves(const struct node *node, raft_group group)
{
    const struct node_group *found = node_find_group(node, group);
    return found != NULL && node_group_serves(found);
}

bool node_defers_reads(const struct node *node, raft_group group, enum node_consistency consistency)
{
    const struct node_group *found = node_find_group(node, group);
    if (found == NULL) return false;
    if (node_group_defers_reads(found)) return true;
    return consistency != NODE_LOCAL && node_group_is_overloaded(found) &&
           found->leader.id != RAFT_ID_NONE && found->leader.id != node->self;
}

uint64_t node_applied_time_us(const struct node *node, raft_group group)
{
    const struct node_group *found = node_find_group(node, group);
    return found != NULL ? found->state.group.time_us : 0;
}

uint64_t node_applied_revision(const struct node *node, raft_group group)
{
    const struct node_group *found = node_find_group(node, group);
    return found != NULL ? found->state.group.revision : 0;
}

const struct group_state *node_applied_state(const struct node *node, raft_group group)
{
    const struct node_group *found = node_find_group(node, group);
    return found != NULL ? &found->state.group : NULL;
}

uint64_t node_age_ms(const struct node *node, raft_group group)
{
    const struct node_group *found = node_find_group(node, group);
    return found != NULL ? node_group_age_ms(found) : UINT64_MAX;
}

raft_group node_group_of_key(const struct node *node, struct bytes key)
{
    return node_is_sharded(node) ? tablet_of_key(key) : NODE_DATA_GROUP;
}

const struct restore *node_get_restore(const struct node *node)
{
    return &node->membership.restore;
}

static enum node_stage stage_of(const struct node *node)
{
    if (node->is_stopping) return NODE_STAGE_STOPPING;
    if (node->groups_count == 0) return NODE_STAGE_BOOTSTRAP;
    return node_is_replaying(node) ? NODE_STAGE_REPLAY : NODE_STAGE_RUNNING;
}

static uint32_t shard_of(const struct node *node, raft_id store)
{
    if (!node_is_sharded(node)) return 1;
    const struct placement_member *member = placement_find(node->placement, store);
    return member != NULL ? member->shard : 0;
}

uint32_t node_get_tablets(const struct node *node,
                          struct node_tablet_status out_tablets[TABLETS_COUNT])
{
    if (!node_is_sharded(node)) return 0;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        const struct tablet *tablet = &node->placement->tablets[i];
        const struct node_group *group = node_find_route(node, i + 1);
        TL_ASSERT(group != NULL);
        struct node_tablet_status *status = &out_tablets[i];

        *status = (struct node_tablet_status){.group = i + 1, .shard = tablet->shard};
        for (uint32_t k = 0; k < tablet->replicas_count; k++) {
            if (tablet->replicas[k].left != 0) continue;
            status->replicas[status->replicas_count++] = tablet->replicas[k].store;
        }

        struct report_group report;
        status->leader = group->leader.id;
        bool is_fresh = node_tablet_report(node, group->id, &report);
        status->has_quorum = group->leader.id != RAFT_ID_NONE && is_fresh && report.can_lose >= 0;
        node_tablet_sum_rates(node, status);

        /* Without a recent status report from the group's leader, use the local replica's row count
         * and size, because the last report may be from an earlier leader. */
        bool is_own = !is_fresh && group->raft != NULL;
        status->has_sizes = is_own || is_fresh || group->report.from != RAFT_ID_NONE;
        status->rows_count = is_own ? group->state.group.rows_count : report.rows_count;
        status->bytes = is_own ? table_data_bytes(group->storage.table) : report.bytes;
        status->filling_count = node_tablet_count_filling(node, group->id);
        status->is_settled = node_tablet_is_settled(node, group->id);
    }
    return TABLETS_COUNT;
}

/* Returns whether the replacement of a member is complete. Until its replicas have moved, the
 * member still votes, and its return may restore a quorum. */
static bool is_replaced(const struct placement *placement, uint32_t position)
{
    const struct placement_member *member = &placement->members[position];
    if (!member->is_replaced || member->role != MEMBER_ACTIVE) return false;
    raft_id store = store_id_raft(&member->member.store_id);
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        if (placement_replica(placement, tablet, store) != NULL) return false;
    }
    return true;
}

/* Fills in the per-member fields of *out_status. `own_space` is this node's current free space. */
static void describe_members(const struct node *node, const struct node_space *own_space,
                             struct node_status *out_status)
{
    TL_ASSERT(node->peers_count <= TL_COUNT_OF(out_status->members));
    out_status->members_count = node->peers_count;

    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        const struct node_space *left = peer->id == node->self ? own_space : &peer->space;
        out_status->member_free_bytes[i] = left->free_bytes;
        out_status->member_map_free_bytes[i] = left->map_free_bytes;
        out_status->member_space_lack[i] = node_space_verdict(node, left);

        out_status->members[i] = peer->member;
        out_status->member_formats[i] = node_peer_formats(node, peer);
        out_status->member_group_0_revisions[i] =
            peer->id == node->self ? node_applied_revision(node, 0) : peer->group_0_revision;
        out_status->member_roles[i] = peer->role;
        out_status->member_shards[i] = shard_of(node, peer->id);

        out_status->member_is_connected[i] = peer->id == node->self || peer->is_up[PEER_CLASS_RAFT];
        out_status->member_is_up[i] = node_peer_is_up(node, peer);
        out_status->member_faults[i] = node_peer_fault(node, peer);
        out_status->member_is_replaced[i] = is_replaced(node_member_newest(node), i);
        out_status->member_is_drained[i] = peer->is_drained;
        out_status->member_is_drain_complete[i] =
            peer->is_drained && node_leads_nothing_at(node, peer->member.address);

        out_status->member_log_commit_us[i] = node_peer_log_commit_us(node, peer);
        out_status->member_has_slow_commits[i] =
            node_peer_has_slow_commits(node, node_member_newest(node), i);
        out_status->member_is_demoted[i] =
            peer->role == MEMBER_ACTIVE && node_member_newest(node)->members[i].is_demoted;
        out_status->member_log_commit_age_ms[i] =
            peer->id == node->self ? out_status->log_commit_age_ms : peer->log_commit_age_ms;
    }
}

static void describe_aborted_jobs(const struct node *node, struct node_status *status)
{
    for (uint32_t i = 0; i < NODE_JOB_KINDS_COUNT; i++) {
        const struct aborted_job *job = &node->snapshots.aborted[i];
        status->aborted_jobs[i] = (struct node_aborted_job){
            .reason = job->reason,
            .group = job->group,
            .age_s = (node->now_ns - job->time_ns) / 1000000000,
        };
    }
}

static void describe_scrub(const struct node *node, struct node_status *out_status)
{
    const struct node_scrub *scrub = &node->scrub;
    out_status->is_scrubbing = scrub->pending != 0 || scrub->is_requested;
    out_status->was_disk_checked = scrub->was_disk_checked;
    out_status->scrub_age_s =
        (scrub->age_at_start_ns + node_monotonic_ns(node) - scrub->ended_ns) / 1000000000;
}

void node_get_status(const struct node *node, struct node_status *out_status)
{
    *out_status = (struct node_status){
        .stage = stage_of(node),
        .store_id = node->store.id,
        .groups_count = node->groups_count,
        .is_diverged = node->digests.is_diverged,
        .requests_waiting_count = node->requests.clients.count,
        .request_bytes_waiting = node->requests.clients.bytes,
        .log_used_bytes = log_store_used_bytes(node->store.log),
        .map_limit_bytes = node->options.table_map_bytes,
        .log_limit_bytes = node->options.log_map_bytes,
        .replayed_count = node->replayed_count,
        .effect_bytes = node_pending_effect_bytes(node),
        .has_tentative_writes = node->options.has_tentative_writes,
        .tentative_count = node->outbox.entries.count,
        .tentative_bytes = node->outbox.entries.bytes,
        .formats = node_formats(node),
        .fills_gaps = node->options.fills_gaps,
        .has_advised_gaps = node->flush.has_advised_gaps,
        .defrag = node->snapshots.defrag,
        .clock_ms = node_clock_us(node) / 1000,
        .is_clock_in_doubt = node_clock_is_in_doubt(node),
        .schedules = &node->membership.schedules,
        .replacement = node->replacement.status,
        .has_set_aside = data_dir_has_set_aside(node->store.data_dir),
    };
    if (node_replacement_is_paused(node)) {
        out_status->replacement.paused_until_us = node->placement->paused_until_us;
    }

    describe_scrub(node, out_status);
    describe_aborted_jobs(node, out_status);

    const struct node_space space = node_space_measure(node);
    out_status->free_bytes = node_free_bytes(node);
    out_status->rebuild_missing_bytes = node_rebuild_missing_bytes(node);
    out_status->space_lack = node_space_verdict(node, &space);
    if (node->commits.oldest != NULL) {
        uint64_t age_ns = node_monotonic_ns(node) - node->commits.oldest->log.issued_ns;
        out_status->log_commit_age_ms = (uint32_t)(age_ns / 1000000);
        out_status->is_log_commit_slow = age_ns > NODE_LOG_COMMIT_SLOW_NS;
    }

    node_bootstrap_waits_for(node, out_status->waits_for, sizeof out_status->waits_for);
    if (node->placement == NULL) return;
    node_describe_non_members(node, out_status->warning, sizeof out_status->warning);
    out_status->is_called_by_other_cluster =
        node_monotonic_ns(node) < node->readiness.called_until_ns;
    if (out_status->is_called_by_other_cluster)
        memcpy(out_status->warning, node->readiness.callers_warning, sizeof out_status->warning);
    if (out_status->has_set_aside && out_status->warning[0] == '\0') {
        (void)text_format(out_status->warning, sizeof out_status->warning,
                          "the folder set-aside in the data directory holds a damaged store; check "
                          "the disk, then delete the folder");
    }

    out_status->cluster_id = node->placement->genesis.cluster_id;
    out_status->history_bytes = node->histories.bytes;
    for (uint32_t i = 0; i < NODE_HISTORY_REASONS_COUNT; i++) {
        uint64_t until_ns = TL_MAX(node->history_demand.until_ns[i], node->now_ns);
        out_status->history_demand_ms[i] = (uint32_t)((until_ns - node->now_ns) / 1000000);
    }
    out_status->history_index_bytes = node->histories.index_bytes + node->deletions.index_bytes;
    out_status->scan_steps_count = node->histories.scan_steps_count;
    out_status->placement_epoch = node_member_newest(node)->epoch;
    out_status->is_placement_applied = node_has_applied(node, out_status->placement_epoch);
    out_status->removed_count = node_member_newest(node)->removed_count;
    out_status->is_sharded = node_is_sharded(node);
    out_status->shard_replicas_count = node->placement->genesis.replicas_count;
    out_status->shards = out_status->is_sharded ? node->placement->shards : 1u << 1;
    for (uint32_t i = 0; i < node->groups_count; i++) out_status->groups[i] = node->groups[i]->id;
    TL_ASSERT(node->groups_count <= TL_COUNT_OF(out_status->groups));
    describe_members(node, &space, out_status);
}

static void name_stores(const struct node *node, raft_id *ids, uint32_t ids_count)
{
    for (uint32_t i = 0; i < ids_count; i++) ids[i] = node_store_of(node, ids[i]);
}

/* Replaces the replica ids in *status by the ids of their members (stores), which clients know. */
static void name_all_stores(const struct node *node, struct raft_status *status)
{
    name_stores(node, &status->vote, 1);
    name_stores(node, &status->leader, 1);
    name_stores(node, &status->transfer_target, 1);
    name_stores(node, status->conf.voters, status->conf.voters_count);
    name_stores(node, status->conf.outgoing, status->conf.outgoing_count);
    name_stores(node, status->conf.learners, status->conf.learners_count);
    for (uint32_t i = 0; i < status->peers_count; i++) name_stores(node, &status->peers[i].id, 1);
}

/* Returns whether the replica has received all of the group's data. A voter always has. A
 * non-voter has if it has applied all entries that it knows to be committed, and its log has
 * reached the configuration change that added it.
 *
 * If the keys are split over several groups, the second condition compares configuration epochs
 * (version numbers) instead of looking for the replica in the configuration, because a replica
 * that is being removed still exists for a while after the configuration has dropped it. */
static bool is_filled(const struct node_group *group, const struct raft_status *raft)
{
    if (raft_conf_is_voter(&raft->conf, group->replica.id)) return true;
    bool is_tablet = group->id > 0 && node_is_sharded(group->node);
    bool has_reached_addition = is_tablet ? raft->conf.epoch >= group->replica.joined
                                          : raft_conf_is_member(&raft->conf, group->replica.id);
    return has_reached_addition && group->state.group.index >= raft->commit;
}

void node_get_group_status(const struct node *node, raft_group group,
                           struct node_group_status *out_status)
{
    const struct node_group *found = node_find_group(node, group);
    TL_ASSERT(found != NULL);
    TL_ASSERT(found->flush.durable_index <= found->state.group.index);

    *out_status = (struct node_group_status){
        .group = group,
        .state = found->state.group,
        .flushed = found->flush.durable_index,
        .map_used_bytes = table_data_bytes(found->storage.table),
        .file_bytes = table_file_bytes(found->storage.table),
        .history_first = found->state.history != NULL
                             ? TL_MAX(history_first(found->state.history),
                                      found->state.group.compacted_revision + 1)
                             : 0,
        .history_ms = found->state.history != NULL ? history_age_ms(found->state.history) : 0,
        .is_backfilling = node_is_backfilling(node, found->id),
        .has_caught_up = node_group_has_caught_up(found) && !node_group_lags_reads(found),
        .intent_age_ms = node_group_intent_age_ns(found) / 1000000u,
        .is_damaged = node_group_is_damaged(found),
        .is_unchecked = node_group_is_unchecked(found),
        .has_healthy_peer = node_group_is_damaged(found) && node_group_has_healthy_peer(found),
        .is_log_full = found->repair.is_log_full,
        .repair_missing_bytes = found->repair.missing_bytes,
        .frozen_count = views_frozen_count(found->storage.views),
        .space_lack = node_group_refusal(found, SPACE_NEED_LARGE),
    };

    const struct purges *purges =
        found->state.history != NULL ? history_purges(found->state.history) : NULL;
    if (purges != NULL && purges->count > 0)
        out_status->purged_revision = purges->all[purges->count - 1].revision;

    const struct memtable *active = views_active(found->storage.views);
    out_status->memtable_bytes = memtable_bytes(active);
    out_status->memtable_keys_count = memtable_keys_count(active);
    if (found->state.group.index < found->core.replay_target) {
        out_status->replay_left = found->core.replay_target - found->state.group.index;
    }

    raft_get_status(found->raft, &out_status->raft);
    raft_get_runs(found->raft, &out_status->runs);
    out_status->is_filled = !found->replica.is_muted && !node_group_is_damaged(found) &&
                            is_filled(found, &out_status->raft);
    out_status->raft.applied = TL_MIN(out_status->raft.applied, found->state.group.index);
    name_all_stores(node, &out_status->raft);

    for (uint32_t i = 0; i < node->peers_count; i++) {
        raft_id store = node->peers[i].id;
        if (node_group_is_damaged_at(found, store)) {
            out_status->damaged[out_status->damaged_count++] = store;
        }
    }
    node_group_describe_digests(found, out_status);
}

static void describe_sending(const struct node *node, const struct node_sending *sending,
                             struct node_transfer_status *out_transfer)
{
    static const char *const stages[] = {
        [SENDING_CUTTING] = "cut", [SENDING_OFFERING] = "offer", [SENDING_CHUNKS] = "send"};
    const struct snapshot_info *info = &sending->info;
    TL_ASSERT(sending->state < TL_COUNT_OF(stages));
    TL_ASSERT(stages[sending->state] != NULL);

    *out_transfer = (struct node_transfer_status){
        .is_outgoing = true,
        .group = sending->group,
        .peer = node_store_of(node, sending->peer),
        .stage = stages[sending->state],
        .index = info->state.index,
        .rows = info->state.rows_count,
        .bytes = info->bytes,
        .bytes_per_s = node->snapshots.rate.bytes_per_s,
        .age_ms = (node_monotonic_ns(node) - sending->began_ns) / 1000000,
    };
    if (info->chunks_count > 0) {
        out_transfer->bytes_done = info->bytes * sending->acked / info->chunks_count;
    }
}

static void describe_receiving(const struct node *node, const struct node_receiving *receiving,
                               struct node_transfer_status *out_transfer)
{
    static const char *const stages[] = {[RECEIVING_STAGING] = "receive",
                                         [RECEIVING_FINISHING] = "finish",
                                         [RECEIVING_READY] = "install",
                                         [RECEIVING_INSTALLING] = "install"};
    const struct snapshot_info *info = &receiving->info;
    TL_ASSERT(receiving->state < TL_COUNT_OF(stages));
    TL_ASSERT(stages[receiving->state] != NULL);
    TL_ASSERT(info->chunks_count > 0);

    *out_transfer = (struct node_transfer_status){
        .group = receiving->group,
        .peer = receiving->peer,
        .stage = stages[receiving->state],
        .index = info->state.index,
        .rows = info->state.rows_count,
        .bytes_done = info->bytes * receiving->stored / info->chunks_count,
        .bytes = info->bytes,
        .age_ms = (node_monotonic_ns(node) - receiving->began_ns) / 1000000,
    };
}

uint32_t node_get_transfers(const struct node *node,
                            struct node_transfer_status out_transfers[NODE_TRANSFERS_MAX])
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        const struct node_sending *sending = &node->snapshots.sendings[i];
        if (sending->state == SENDING_IDLE || sending->state == SENDING_RELEASING) continue;
        describe_sending(node, sending, &out_transfers[count++]);
    }
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX; i++) {
        const struct node_receiving *receiving = &node->snapshots.receivings[i];
        if (receiving->state == RECEIVING_FREE || receiving->state == RECEIVING_DROPPING) continue;
        /* skip a local copy of a table, made to defragment it */
        if (receiving->peer == node->self) continue;
        describe_receiving(node, receiving, &out_transfers[count++]);
    }
    static_assert(NODE_TRANSFERS_MAX == SNAPSHOT_SENDING_MAX + SNAPSHOT_RECEIVING_MAX,
                  "out_transfers must be large enough for all transfers");
    TL_ASSERT(count <= NODE_TRANSFERS_MAX);
    return count;
}

uint32_t node_get_waiting_writes(const struct node *node, raft_group group,
                                 struct node_waiting_write out_writes[NODE_WAITING_WRITES_MAX])
{
    const struct node_group *found = node_find_group(node, group);
    TL_ASSERT(found != NULL);

    const struct {
        const char *state;
        const struct write_list *list;
    } lists[] = {{"proposed", &found->writes.proposed},
                 {"forwarded", &found->writes.forwarded},
                 {"queued", &found->writes.queued}};

    uint32_t count = 0;
    for (size_t i = 0; i < TL_COUNT_OF(lists); i++) {
        const struct node_write *write = lists[i].list->first;
        for (; write != NULL && count < NODE_WAITING_WRITES_MAX; write = write->next) {
            out_writes[count++] = (struct node_waiting_write){
                .state = lists[i].state,
                .index = i == 0 ? write->index : 0,
                .leader = i == 1 ? write->forwarded_to : RAFT_ID_NONE,
                .is_inbound = write->is_inbound,
                .age_ms = (node_monotonic_ns(node) - write->submitted_ns) / 1000000,
            };
        }
    }
    TL_ASSERT(count <= NODE_WAITING_WRITES_MAX);
    return count;
}

const struct node_metrics *node_get_metrics(const struct node *node)
{
    return &node->metrics;
}
