/* host.c - helpers for all of src/node: time, logging, failures, groups, peers, jobs. */

#include "host.h"

#include "trilith/base/alloc.h"

void node_group_check(const struct node_group *group)
{
    const struct node *node = group->node;
    TL_ASSERT(group->raft != NULL);
    TL_ASSERT(group->storage.table != NULL);
    TL_ASSERT(group->storage.kv != NULL);
    TL_ASSERT(group->replica.id != RAFT_ID_NONE);
    TL_ASSERT(group->id < node->routes_count);
    TL_ASSERT(group->core.output == NULL);
    /* (2) only applied entries are flushed */
    TL_ASSERT(group->flush.durable_index <= group->state.group.index);
    /* (2) only flushed entries leave the log */
    TL_ASSERT(group->log.base_index <= group->flush.durable_index);
    /* (2) the applied index does not exceed the last index that the Raft core allows to apply */
    TL_ASSERT(group->state.group.index <= group->core.applicable);
    /* (2) only committed entries are applied */
    TL_ASSERT(group->core.applicable <= group->core.commit);
    if (group->snapshot.install != NULL) TL_ASSERT(group->snapshot.installing != NULL);
    if (group->snapshot.installing != NULL)
        TL_ASSERT(group->snapshot.installing->group == group->id);
    if (group->apply.replay_ahead != NULL)
        TL_ASSERT(group->apply.replay_ahead->read.group == group->id);
    if (group->replica.is_muted)
        TL_ASSERT(group->id > 0); /* the metadata group's replica is never destroyed */
    if (group->apply.replay != NULL) TL_ASSERT(!group->apply.replay->is_in_flight);
}

/* Asserts that the numbers of requests and peers are within their limits. */
static void check_counts(const struct node *node)
{
    TL_ASSERT(node->requests.clients.count <= NODE_REQUESTS_MAX);
    TL_ASSERT(node->requests.admin.count <= NODE_ADMIN_REQUESTS_MAX);
    if (node->requests.clients.count == 0) TL_ASSERT(node->requests.clients.bytes == 0);
    if (node->requests.admin.count == 0) TL_ASSERT(node->requests.admin.bytes == 0);
    TL_ASSERT(node->requests.renewals_count <= NODE_RENEWALS_MAX);
    TL_ASSERT(node->forwards.slots_free_count <= NODE_SLOTS_MAX);
    TL_ASSERT(node->peers_count <= CLUSTER_MEMBERS_MAX);
    TL_ASSERT(node->changes.count <= NODE_CHANGES_MAX);
    TL_ASSERT(node->log_queries.count <= NODE_LOG_QUERIES_MAX);
    TL_ASSERT(node->leadership.transfers_count <= NODE_LEADER_TRANSFERS_MAX);
    TL_ASSERT((node->leadership.transfers.first == NULL) ==
              (node->leadership.transfers_count == 0));
    TL_ASSERT((node->changes.list.first == NULL) == (node->changes.count == 0));
    if (node->log_queries.queue.first == NULL) TL_ASSERT(node->log_queries.count == 0);
}

static void check_groups(const struct node *node)
{
    TL_ASSERT(node->groups_count <= node->routes_count);
    TL_ASSERT(node->routes_count <= NODE_GROUPS_MAX);
    for (uint32_t i = 0; i < node->groups_count; i++) {
        node_group_check(node->groups[i]);
        if (i > 0) TL_ASSERT(node->groups[i - 1]->id < node->groups[i]->id); /* (4) sorted by id */
    }
    for (uint32_t i = node->groups_count; i < node->routes_count; i++) {
        const struct node_group *group = node->groups[i];
        TL_ASSERT(group->raft == NULL); /* (4) the remaining groups have no local replica */
        /* (4) only a local replica proposes writes */
        TL_ASSERT(group->writes.proposed.first == NULL);
        TL_ASSERT(group->reads.linearizable.first == NULL);
        TL_ASSERT(group->reads.causal.first == NULL);
    }
}

void node_check(const struct node *node)
{
    check_counts(node);
    check_groups(node);

    TL_ASSERT((node->commits.oldest == NULL) == (node->commits.newest == NULL));
    TL_ASSERT(node->groups_count == 0 || node->placement != NULL);
    if (node->membership.hint != NULL && node->placement != NULL) {
        TL_ASSERT(node->membership.hint->epoch > node->placement->epoch);
    }
    TL_ASSERT((node->placement != NULL) == (node->peers_count > 0));

    if (node->bootstrap.is_writing) TL_ASSERT(node->groups_count == 0);
    if (node->bootstrap.is_writing) TL_ASSERT(node->commits.oldest != NULL);
    if (node->membership.is_writing) TL_ASSERT(node->requests.admin.count > 0);
    if (node->digests.is_marked) TL_ASSERT(node->digests.is_diverged);
    if (node->flush.has_stop_index) TL_ASSERT(node->is_stopping);

    if (node->outbox.is_writing) TL_ASSERT(node->commits.oldest != NULL);
    TL_ASSERT(node->outbox.durable <= node->outbox.entries.head.number);
    if (node->flush.group != NULL)
        TL_ASSERT(node->flush.index > node->flush.group->flush.durable_index);
}

void node_enter(struct node *node)
{
    TL_ASSERT(node != NULL);
    uint64_t now_ns = node->io.now_ns(node->io.context);
    if (now_ns <= node->now_ns) return;
    uint64_t ran_ns = node->now_ns;
    node->now_ns = now_ns;
    node_note_gap(node, ran_ns);
}

uint64_t node_monotonic_ns(const struct node *node)
{
    return TL_MAX(node->io.now_ns(node->io.context), node->now_ns);
}

void node_log(struct node *node, enum log_level level, const char *event, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    node->io.log(node->io.context, level, event, format, args);
    va_end(args);
}

void node_fail(struct node *node, const struct tl_fault *fault)
{
    if (node->is_failed) return;
    node->is_failed = true;
    struct tl_fault unknown;
    if (fault == NULL) {
        tl_fault_set(&unknown, data_dir_path(node->store.data_dir), UINT32_MAX, 0, "not reported");
        fault = &unknown;
    }
    node->io.fail(node->io.context, 4, fault);
}

void node_mark_damaged(struct node *node)
{
    /* Do not mark the directory as damaged if the stored list of members and replicas is intact but
     * cannot be decoded. Every node has the same bytes, so replacing this directory would not
     * help. */
    if (node->membership.is_row_invalid) return;
    struct data_dir_members known = {.count = node->peers_count};
    for (uint32_t i = 0; i < node->peers_count; i++) known.members[i] = node->peers[i].member;
    struct tl_fault fault;
    if (data_dir_mark_damaged(node->store.data_dir, &known, &fault) == TL_OK) return;
    node_log(node, LOG_LEVEL_WARN, "store_not_marked", "reason=\"%s\"", fault.reason);
}

void node_store_fail(struct node *node, enum tl_err err, const struct tl_fault *fault)
{
    /* The marker makes the next start copy the log into a new file. That also cures a failed split,
     * which is possible only in an older file with large pages (src/store/FORMAT.md 5). */
    bool needs_new_file = err == TL_ERR_CORRUPT || err == TL_ERR_PAGE_FULL;
    if (needs_new_file && !node->is_failed) node_mark_damaged(node);
    node_fail(node, fault);
}

bool node_group_is_overloaded(const struct node_group *group)
{
    return node_group_is_stalled(group) || group->throttle.rate == THROTTLE_RATE_MIN;
}

raft_index node_group_table_index_min(const struct node_group *group)
{
    return TL_MAX(group->log.base_index, group->log_check.damaged_index);
}

bool node_group_is_rewound(const struct node_group *group)
{
    return group->state.group.index < raft_applied_index(group->raft);
}

bool node_group_lags_reads(const struct node_group *group)
{
    return node_group_is_rewound(group) || group->state.group.index < group->reads.fetched_index;
}

bool node_require_formats(struct node *node, uint32_t formats)
{
    if (formats <= data_dir_formats(node->store.data_dir) || node->is_failed) {
        return !node->is_failed;
    }
    struct tl_fault fault;
    if (formats < FORMATS_OLDEST || formats > FORMATS_NEWEST) {
        tl_fault_set(&fault, data_dir_path(node->store.data_dir), UINT32_MAX, 0, "%s",
                     formats < FORMATS_OLDEST
                         ? "the cluster was formed in a format that is too old for this version"
                         : "the cluster uses the formats of a newer version; upgrade trilithd");
        node->is_failed = true;
        node->io.fail(node->io.context, 3, &fault);
    } else if (data_dir_raise_formats(node->store.data_dir, formats, &fault) != TL_OK) {
        node_fail(node, &fault);
    }
    return !node->is_failed;
}

/* Returns the group `id` among the first `count` groups, or NULL. If the node has replicas of all
 * groups, each group's index is its id. */
static struct node_group *find(const struct node *node, uint32_t count, raft_group id)
{
    TL_ASSERT(count <= NODE_GROUPS_MAX);
    if (id < count && node->groups[id]->id == id) return node->groups[id];
    for (uint32_t i = 0; i < count; i++) {
        if (node->groups[i]->id == id) return node->groups[i];
    }
    return NULL;
}

struct node_group *node_find_group(const struct node *node, raft_group id)
{
    return find(node, node->groups_count, id);
}

struct node_group *node_find_route(const struct node *node, raft_group id)
{
    return find(node, node->routes_count, id);
}

raft_id node_tablet_leader(const struct node *node, raft_group tablet)
{
    const struct node_group *group = node_find_route(node, tablet);
    return group != NULL ? group->leader.id : RAFT_ID_NONE;
}

bool node_is_sharded(const struct node *node)
{
    return node->placement != NULL && genesis_is_sharded(&node->placement->genesis);
}

struct node_peer *node_find_peer(struct node *node, raft_id id)
{
    for (uint32_t i = 0; i < node->peers_count; i++) {
        if (node->peer_ids[i] == id) return &node->peers[i];
    }
    return NULL;
}

uint64_t node_peer_current_ns(const struct node_peer *peer)
{
    return TL_MAX(peer->heard_ns, peer->pace.quiet_until_ns);
}

raft_id node_store_of(const struct node *node, raft_id replica)
{
    if (replica == RAFT_ID_NONE || !node_is_sharded(node)) return replica;
    if (raft_id_is_same_store(replica, node->self)) return node->self;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        if (raft_id_is_same_store(replica, node->peer_ids[i])) return node->peer_ids[i];
    }
    return replica; /* the replica's node is no longer a member */
}

static raft_id find_replica(const raft_id *ids, uint32_t ids_count, raft_id store)
{
    for (uint32_t i = 0; i < ids_count; i++) {
        if (raft_id_is_same_store(ids[i], store)) return ids[i];
    }
    return RAFT_ID_NONE;
}

raft_id node_group_replica(const struct node_group *group, raft_id store)
{
    if (group->id == 0 || store == RAFT_ID_NONE || !node_is_sharded(group->node)) return store;
    TL_ASSERT(group->raft != NULL);
    /* Check the leader first, because it may belong to a configuration that this replica has not
     * received yet. */
    raft_id leader = raft_leader(group->raft);
    if (raft_id_is_same_store(leader, store)) return leader;
    const struct raft_conf *conf = raft_newest_conf(group->raft);
    raft_id id = find_replica(conf->voters, conf->voters_count, store);
    if (id == RAFT_ID_NONE) id = find_replica(conf->outgoing, conf->outgoing_count, store);
    if (id == RAFT_ID_NONE) id = find_replica(conf->learners, conf->learners_count, store);
    return id != RAFT_ID_NONE ? id : store;
}

bool node_group_votes(const struct node_group *group)
{
    TL_ASSERT(group->raft != NULL);
    return raft_conf_is_voter(raft_newest_conf(group->raft), group->replica.id);
}

const struct member *node_member(const struct node *node, raft_id id)
{
    const struct node_peer *peer = node_find_peer((struct node *)node, id);
    return peer != NULL ? &peer->member : NULL;
}

bool node_group_is_leaving(const struct node_group *group)
{
    const struct node *node = group->node;
    const struct placement_member *self = placement_find(node->placement, node->self);
    if (self != NULL && self->role == MEMBER_LEAVING) return true;
    if (group->id == 0 || !node_is_sharded(node)) return false;
    const struct tablet_replica *listed = placement_replica(node->placement, group->id, node->self);
    return listed != NULL && listed->left != 0 && listed->joined == group->replica.joined;
}

bool node_is_claimed(const struct node *node)
{
    return node->peers_count == 1 && node->now_ns < node->readiness.claimed_until_ns;
}

static bool is_connected(const void *context, raft_id store)
{
    const struct node *node = context;
    const struct node_peer *peer = node_find_peer((struct node *)node, store);
    return store == node->self || (peer != NULL && peer->is_up[PEER_CLASS_RAFT]);
}

bool node_reaches_quorum(const struct node *node)
{
    return node->groups_count > 0 &&
           raft_conf_has_quorum(raft_newest_conf(node->groups[0]->raft), is_connected, node);
}

bool node_is_restoring(const struct node *node)
{
    enum restore_stage stage = node->membership.restore.stage;
    return stage == RESTORE_RUNNING || (stage == RESTORE_NONE && node->options.awaits_restore);
}

uint64_t node_unwritten_revision(const struct node *node)
{
    return node_is_sharded(node) ? 0 : 1;
}

/* Checks the applied term as well as the index. Until the first entry of a leader's term is
 * applied, the commit index may not cover all entries that earlier leaders committed (Raft thesis,
 * section 6.4). */
bool node_group_has_applied(const struct node_group *group, raft_index commit, raft_term term)
{
    return group->state.group.term >= term && group->state.group.index >= commit;
}

uint64_t node_group_age_ms(const struct node_group *group)
{
    TL_ASSERT(group->raft != NULL);
    if (node_group_is_damaged(group)) return UINT64_MAX;
    if (raft_role_of(group->raft) == RAFT_LEADER) {
        struct raft_status status;
        raft_get_status(group->raft, &status);
        if (status.has_quorum && node_group_has_applied(group, status.commit, status.term))
            return 0;
    }
    if (group->leader.caught_up_ns == 0) return UINT64_MAX;
    TL_ASSERT(group->leader.caught_up_ns <= group->node->now_ns);
    return (node_monotonic_ns(group->node) - group->leader.caught_up_ns) / 1000000;
}

bool node_is_replaying(const struct node *node)
{
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        if (group->state.group.index < group->core.replay_target) return true;
    }
    return false;
}

/* ---- wake-ups ---- */

void node_member_wake(struct node *node)
{
    node->membership.check_ns = node->now_ns;
}

void node_member_wake_in(struct node *node, uint64_t delay_ns)
{
    node->membership.check_ns = TL_MIN(node->membership.check_ns, node->now_ns + delay_ns);
}

void node_changes_wake(struct node *node)
{
    if (node->changes.count > 0) node->changes.check_ns = node->now_ns;
}

/* ---- reads of the log ---- */

struct node_job *node_take_job(struct node *node)
{
    struct node_job *job = node->jobs.free;
    if (job != NULL) {
        TL_ASSERT(job->is_free);
        TL_ASSERT(!job->is_in_flight);
        node->jobs.free = job->next_free;
    } else {
        job = xcalloc(1, sizeof *job);
        job->next_all = node->jobs.all;
        node->jobs.all = job;
    }
    job->is_free = false;
    job->next_free = NULL;
    TL_ASSERT(job->read.entries_count == 0);
    return job;
}

struct node_job *node_job_returned(struct node_log_read *read)
{
    struct node_job *job = TL_CONTAINER_OF(read, struct node_job, read);
    TL_ASSERT(job->is_in_flight);
    job->is_in_flight = false;
    return job;
}

void node_job_abandon(struct node_job *job)
{
    job->is_stale = true;
}

void node_free_job(struct node *node, struct node_job *job)
{
    TL_ASSERT(!job->is_free);
    TL_ASSERT(!job->is_in_flight);
    TL_ASSERT(job->read.entries_count <= NODE_LOG_READ_ENTRIES_MAX);
    for (uint32_t i = 0; i < job->read.entries_count; i++) {
        buf_release(TL_TAKE(&job->read.entries[i]));
    }
    job->read.entries_count = 0;
    job->read.keeps_last_only = false;
    job->is_stale = false;
    job->is_free = true;
    job->next_free = node->jobs.free;
    node->jobs.free = job;
}
