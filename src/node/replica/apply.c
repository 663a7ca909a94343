/* apply.c - applies committed Raft entries to the key/value state.
 *
 * kv_state_apply() writes the changes of each entry to the active memtable (the in-memory write
 * buffer), which flush.c later writes to the group's LMDB table.
 *
 * The entries are usually still in the Raft core's memory. After a restart, or if the core has
 * evicted them because applying is slow, they are read in batches from the log on disk. While one
 * batch is applied, the next is read in the background.
 *
 * While the page cache is cold, an entry is applied only after another thread has read the items
 * that it needs (host/prefetch.c). The same holds for an entry that looks up many items.
 */

#include "replica.h"

#include "trilith/base/crash_point.h"
#include "trilith/base/current_entry.h"
#include "trilith/kv/kv_prefetch.h"

#define NODE_REPLAY_READ_BYTES (4u * 1024u * 1024u)
#define PREFETCH_ENTRIES_MAX 1024u /* the limit of prefetched entries that are not applied yet */
#define PREFETCH_KEYS_MAX 512u /* the number of keys after which a request takes no further entry */

/* ---- reading entries from the log ---- */

static bool job_holds(const struct node_job *job, raft_index index)
{
    TL_ASSERT(!job->is_free);
    return index >= job->read.first && index - job->read.first < job->read.entries_count;
}

/* Starts reading the log from index `first`, unless the previous read-ahead is still in progress or
 * has not been used yet. */
static void read_ahead(struct node_group *group, raft_index first)
{
    if (group->apply.replay_ahead != NULL || first > group->core.applicable) return;
    TL_ASSERT(first > group->state.group.index);
    struct node_job *job = node_take_job(group->node);
    job->read.group = group->id;
    job->read.first = first;
    job->read.last = group->core.applicable; /* committed entries cannot be truncated meanwhile */
    job->read.bytes_max = NODE_REPLAY_READ_BYTES;
    job->read.purpose = NODE_LOG_READ_APPLY;
    job->read.peer = RAFT_ID_NONE;
    job->is_in_flight = true;
    group->apply.replay_ahead = job;
    group->node->io.log_read(group->node->io.context, &job->read);
}

void node_group_replay_read_done(struct node_group *group, struct node_job *job, bool is_damaged)
{
    TL_ASSERT(job->read.purpose == NODE_LOG_READ_APPLY);
    TL_ASSERT(!job->is_in_flight);
    if (job->is_stale) {
        node_free_job(group->node, job);
        return;
    }
    TL_ASSERT(job == group->apply.replay_ahead);
    /* Absorbed damage is in an applied entry, whose hash the read needs to check the next one. The
     * read is repeated until the log has deleted the damaged entry. */
    if (is_damaged) {
        node_free_job(group->node, TL_TAKE(&group->apply.replay_ahead));
        return;
    }
    if (job->read.entries_count > 0) return;
    if (group->snapshot.installing != NULL &&
        group->snapshot.installing->state == RECEIVING_INSTALLING) {
        /* The entries are missing because a snapshot has just replaced the log on disk, and this
         * thread has not been notified yet. */
        node_free_job(group->node, TL_TAKE(&group->apply.replay_ahead));
        return;
    }
    struct tl_fault fault;
    tl_fault_set(&fault, "log", group->id, job->read.first, "a committed entry is missing");
    node_store_fail(group->node, TL_ERR_CORRUPT, &fault);
}

/* Returns the entry at `index`, which is valid until the next call. Returns NULL if the entry is
 * still being read from the log. */
static const struct buf *find_entry(struct node_group *group, raft_index index)
{
    TL_ASSERT(index > group->state.group.index);
    TL_ASSERT(index <= group->core.applicable);
    const struct buf *entry = raft_entry(group->raft, index);
    if (entry != NULL) return entry;

    struct node *node = group->node;
    if (group->apply.replay != NULL && !job_holds(group->apply.replay, index)) {
        node_free_job(node, TL_TAKE(&group->apply.replay));
    }
    if (group->apply.replay == NULL && group->apply.replay_ahead != NULL &&
        !group->apply.replay_ahead->is_in_flight) {
        struct node_job *job = TL_TAKE(&group->apply.replay_ahead);
        if (job_holds(job, index)) {
            group->apply.replay = job;
        } else {
            /* The entries that the job read have meanwhile been applied from memory. */
            node_free_job(node, job);
        }
    }

    if (group->apply.replay == NULL) {
        read_ahead(group, index);
        return NULL;
    }

    TL_ASSERT(job_holds(group->apply.replay, index));
    raft_index next = group->apply.replay->read.first + group->apply.replay->read.entries_count;
    if (raft_entry(group->raft, next) == NULL) read_ahead(group, next);
    return group->apply.replay->read.entries[index - group->apply.replay->read.first];
}

/* ---- prefetching ---- */

/* Returns the next entry to prefetch after entry `index`. Returns NULL if the entry is not in
 * memory, or is so far ahead that its pages might be evicted before it is applied. */
static const struct buf *entry_to_prefetch(const struct node_group *group, raft_index index)
{
    if (index - group->state.group.index >= PREFETCH_ENTRIES_MAX) return NULL;
    const struct node_job *replay = group->apply.replay;
    if (replay == NULL || !job_holds(replay, index + 1)) return raft_entry(group->raft, index + 1);
    return replay->read.entries[index + 1 - replay->read.first];
}

static raft_index prefetched_index(const struct node_group *group)
{
    return TL_MAX(group->apply.prefetched_index, group->state.group.index);
}

static bool needs_prefetch(struct node *node, const struct buf *entry)
{
    uint32_t lookups_max = node_direct_lookups_max(node);
    return lookups_max == 0 || kv_prefetch_lookups_count(entry) > lookups_max;
}

/* Adds a unit for each of the next entries. While the cache is warm, that ends before the first
 * entry that does not require a prefetch. */
static void describe_entries(struct node_prefetch *request, struct prefetch *prefetch)
{
    struct node_group *group = TL_CONTAINER_OF(request, struct node_group, apply.prefetch);
    uint32_t keys_max = prefetch_count(prefetch) + PREFETCH_KEYS_MAX;
    raft_index index = prefetched_index(group);
    const struct buf *entry = entry_to_prefetch(group, index);
    while (entry != NULL) {
        current_entry_begin(group->id, index + 1, entry);
        kv_prefetch_add(&group->state, entry, &group->apply.prefetched_position, prefetch);
        current_entry_end();
        entry = entry_to_prefetch(group, ++index);
        if (entry == NULL || prefetch_count(prefetch) >= keys_max ||
            !kv_prefetch_is_possible(&group->state, entry) || !needs_prefetch(group->node, entry)) {
            return;
        }
        (void)prefetch_begin_unit(prefetch);
    }
}

static void on_entries_prefetched(struct node_prefetch *request)
{
    struct node_group *group = TL_CONTAINER_OF(request, struct node_group, apply.prefetch);
    group->apply.prefetched_index = prefetched_index(group) + request->units_count;
}

/* Starts to prefetch the entries from `entry` on. Returns false if no prefetch is needed. */
static bool start_prefetch(struct node_group *group, const struct buf *entry)
{
    TL_ASSERT(entry_index(entry) == prefetched_index(group) + 1);
    if (!needs_prefetch(group->node, entry)) return false;
    group->apply.prefetch = (struct node_prefetch){.group = group->id,
                                                   .is_required = true,
                                                   .describe = describe_entries,
                                                   .on_done = on_entries_prefetched};
    return node_prefetch_begin(group->node, &group->apply.prefetch);
}

/* Returns whether the next entry to apply has to wait for a prefetch, and starts that prefetch. */
static bool awaits_prefetch(struct node_group *group, const struct buf *entry)
{
    if (entry_index(entry) <= group->apply.prefetched_index) return false;
    return node_prefetch_is_waiting(&group->apply.prefetch) || start_prefetch(group, entry);
}

void node_group_prefetch_entries(struct node_group *group)
{
    if (node_prefetch_is_waiting(&group->apply.prefetch) || !node_group_is_table_usable(group))
        return;
    const struct buf *entry = entry_to_prefetch(group, prefetched_index(group));
    if (entry != NULL && node_is_cold(group->node) && kv_prefetch_is_possible(&group->state, entry))
        (void)start_prefetch(group, entry);
}

void node_group_reset_prefetch(struct node_group *group)
{
    node_prefetch_cancel(group->node, &group->apply.prefetch);
    group->apply.prefetched_index = 0;
    group->apply.prefetched_position = 0;
}

/* ---- applying ---- */

static void apply_failed(struct node_group *group, raft_index index, enum tl_err err)
{
    const struct tl_fault *fault = kv_table_fault(group->storage.kv);
    struct tl_fault undecodable;
    if (group->state.fault_reason != NULL) {
        tl_fault_set(&undecodable, group->storage.table_dir, group->id, index, "%s",
                     group->state.fault_reason);
        tl_fault_confine(&undecodable);
        fault = &undecodable;
    }
    if (group->state.is_entry_invalid) {
        /* The entry itself is invalid; repairing the table would not help. */
        node_fail(group->node, fault);
    } else {
        node_group_fail(group, err, fault);
        node_group_end_confinement(group); /* the replica can never apply this entry */
    }
}

void node_refuse_requests(struct node *node)
{
    TL_ASSERT(node->digests.is_diverged);
    for (uint32_t i = 0; i < node->groups_count; i++) {
        node_group_refuse_writes(node->groups[i]);
        node_group_refuse_reads(node->groups[i], TL_ERR_DIVERGED);
    }
}

/* Applies the next entry. Returns false if that has failed, in which case the node may have failed
 * too. */
static bool apply_entry(struct node_group *group, const struct buf *entry)
{
    struct node *node = group->node;
    raft_index index = group->state.group.index + 1;
    uint64_t hold_id = group->state.group.hold_id;
    uint64_t compacted_revision = group->state.group.compacted_revision;
    uint64_t added_bytes = node->histories.added_bytes;
    TL_ASSERT(entry_index(entry) == index);

    struct kv_result result;
    bool is_awaited = node_group_awaits(group, index);
    enum tl_err err =
        kv_state_apply(&group->state, group->storage.kv, entry, is_awaited ? &result : NULL);
    if (err != TL_OK) {
        apply_failed(group, index, err);
        return false;
    }
    TL_ASSERT(group->state.group.index == index);

    node_group_note_applied(group, entry);
    node_group_reduce_backlog(group, entry->count);
    node_group_release_effect(group, entry);
    node->metrics.entries_applied_count++;
    node->metrics.keys_expired_count += group->state.expired_count;

    if (group->state.group.compacted_revision != compacted_revision)
        node_demand_history(node, NODE_HISTORY_COMPACT);
    if (group->state.range_step.is_executed) node_group_note_deletion(group, added_bytes);
    if (hold_id != 0 && group->state.group.hold_id == 0) node_group_released(group, hold_id);
    if (group->state.is_stamped) node_group_stamp_applied(group);
    enum entry_type type = entry_type_of(entry);
    bool is_command = type == ENTRY_COMMAND;
    if (type == ENTRY_GENESIS || type == ENTRY_CONF) {
        buf_release(group->apply.conf);
        group->apply.conf = buf_copy(entry_payload(entry));
        CRASH_POINT("conf-applied");
        node_member_wake(node);
    }

    node_group_writes_applied(group, entry, is_command && is_awaited ? &result : NULL);

    /* All replicas hash their state at the same indexes, so that the hashes can be compared. */
    if (index % node->options.digest_interval == 0) {
        node_group_record_digest(group);
        if (node->digests.is_diverged) node_refuse_requests(node);
    }
    return true;
}

/* Applies the next entry. Returns false if the entry or its items are still being read, or if
 * applying it has failed. */
static bool apply_next(struct node_group *group)
{
    raft_index index = group->state.group.index + 1;
    const struct buf *entry = find_entry(group, index);
    if (entry == NULL) return false;

    current_entry_begin(group->id, index, entry);
    bool is_applied = !awaits_prefetch(group, entry) && apply_entry(group, entry);
    current_entry_end();
    return is_applied;
}

/* Applies entries that are committed and locally durable; the caller has called kv_table_begin().
 * Stops after about a millisecond of work, or at limit_ns, so that heartbeats are not delayed. An
 * entry is never split across calls. */
static void apply_batch(struct node_group *group, uint64_t limit_ns)
{
    TL_ASSERT(group->snapshot.installing == NULL);
    for (uint32_t i = 0; i < NODE_APPLY_TURN_MAX && group->apply.turn_bytes < NODE_APPLY_TURN_BYTES;
         i++) {
        /* Damage is checked before each entry, because the previous write's completion callback may
         * have read a row and found the table damaged. */
        if (group->state.group.index == group->core.applicable || !node_group_is_readable(group))
            return;
        node_group_maybe_freeze(group);
        bool is_stalled = views_frozen_count(group->storage.views) >= NODE_FROZEN_MAX &&
                          node_group_is_memtable_full(group);
        node_group_set_stalled(group, is_stalled);
        /* A damaged table is never flushed, so the stall would not end. */
        if (is_stalled && node_group_is_damaged(group) && group->node->flush.group != group)
            node_group_end_confinement(group);
        if (is_stalled || node_group_is_at_flush_point(group) || !apply_next(group)) return;
        group->apply.turn_bytes += group->state.cost_bytes;
        if (node_monotonic_ns(group->node) >= limit_ns)
            group->apply.turn_bytes = NODE_APPLY_TURN_BYTES;
    }
    group->apply.has_more = group->state.group.index < group->core.applicable;
}

/* Frees the log reads whose entries have all been applied. */
static void drop_replay(struct node_group *group)
{
    raft_index next = group->state.group.index + 1;
    TL_ASSERT(next <= group->core.applicable + 1);
    if (group->apply.replay != NULL && !job_holds(group->apply.replay, next)) {
        node_free_job(group->node, TL_TAKE(&group->apply.replay));
    }
    struct node_job *ahead = group->apply.replay_ahead;
    if (ahead != NULL && !ahead->is_in_flight && next >= ahead->read.first &&
        !job_holds(ahead, next)) {
        node_free_job(group->node, TL_TAKE(&group->apply.replay_ahead));
    }
}

void node_group_apply(struct node_group *group, uint64_t limit_ns)
{
    node_group_check(group);
    raft_index applied = group->state.group.index;
    group->apply.has_more = false;

    /* After a start or a snapshot, the attempts must be loaded even if there is nothing to
     * apply. */
    bool is_idle = applied == group->core.applicable && group->state.attempts.is_loaded;
    if (is_idle || !node_group_may_apply(group)) return;

    enum tl_err err = kv_table_begin(group->storage.kv);
    if (err != TL_OK) {
        node_group_fail(group, err, kv_table_fault(group->storage.kv));
        return;
    }

    err = kv_state_load(&group->state, group->storage.kv);
    if (err == TL_OK) {
        apply_batch(group, limit_ns);
    } else {
        apply_failed(group, applied, err);
    }
    kv_table_end(group->storage.kv);
    if (group->node->is_failed) return;

    if (group->state.group.index == applied) return;
    /* The core's applied index never decreases, so entries that are applied again are not
     * reported. */
    if (!node_group_is_rewound(group)) raft_applied(group->raft, group->state.group.index);
    drop_replay(group);
}

/* Updates the last time at which this replica was known to be up to date. Under load, a follower
 * may never reach the newest commit index, so it remembers an earlier commit index as a target.
 * Once that is applied, the follower counts as having been up to date when the target was set. */
void node_group_update_caught_up(struct node_group *group)
{
    TL_ASSERT(group->raft != NULL);
    struct group_leader *leader = &group->leader;
    if (leader->target_ns != 0 &&
        node_group_has_applied(group, leader->target_index, leader->target_term)) {
        leader->caught_up_ns = leader->target_ns;
        leader->target_ns = 0;
    }

    /* A leader tracks when it was last up to date only if tentative writes (writes that a node
     * accepts while it has no quorum) are enabled. */
    bool is_leader =
        group->node->options.has_tentative_writes && raft_role_of(group->raft) == RAFT_LEADER;
    if (!leader->has_sent && !is_leader) return;
    leader->has_sent = false;

    struct raft_status status;
    raft_get_status(group->raft, &status);
    if (status.leader == RAFT_ID_NONE || (is_leader && !status.has_quorum)) return;
    if (node_group_has_applied(group, status.leader_commit, status.term)) {
        leader->caught_up_ns = group->node->now_ns;
        leader->target_ns = 0;
    } else if (leader->target_ns == 0) {
        leader->target_ns = group->node->now_ns;
        leader->target_index = status.leader_commit;
        leader->target_term = status.term;
    }
}

void node_group_drop_replay(struct node_group *group)
{
    struct node *node = group->node;
    node_group_reduce_backlog(group, UINT64_MAX);
    node_group_drop_effects(group, 1);
    if (group->apply.replay != NULL) node_free_job(node, TL_TAKE(&group->apply.replay));
    struct node_job *ahead = TL_TAKE(&group->apply.replay_ahead);
    if (ahead == NULL) return;
    if (ahead->is_in_flight) {
        node_job_abandon(ahead);
    } else {
        node_free_job(node, ahead);
    }
}

void node_group_resume_apply(struct node_group *group)
{
    if (!node_group_is_rewound(group)) raft_applied(group->raft, group->state.group.index);
    group->leader.caught_up_ns = 0;
}

void node_group_set_leader(struct node_group *group, raft_id leader)
{
    group->leader.id = leader;
    group->leader.since_ns = group->node->now_ns;
}
