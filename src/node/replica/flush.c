/* flush.c - writes applied changes from memory to the group's LMDB table.
 *
 * Changes collect in the active memtable (an in-memory write buffer). When rules/freeze.h says so,
 * it is frozen: it becomes read-only, and a new memtable takes its place. A background job then
 * writes the frozen memtable to the table.
 *
 * A memtable is frozen only between two log entries, and keeps a copy of the group's state (such as
 * the applied index) at that point. An entry is applied only once it is durable in this node's log,
 * so the table never reflects an entry that the log could lose in a crash.
 *
 * Invariants, checked by flush_check():
 *   1. the oldest memtable begins at the log index up to which the table is written.
 *   2. memtable_began_ns is 0 exactly while the active memtable is empty.
 *   3. frozen memtables are numbered in the order in which they were frozen.
 */

#include "replica.h"

/* The number of bytes of past watch events that a table keeps, so that watches can resume after a
 * restart. */
#define HISTORY_KEPT_BYTES (8u * 1024u * 1024u)
#define TABLET_HISTORY_KEPT_BYTES (1024u * 1024u)
/* The number of bytes of past deletions that a tablet's table keeps. The only data group of a
 * cluster without shards keeps NODE_DELETIONS_BYTES. */
#define TABLET_DELETIONS_KEPT_BYTES (1024u * 1024u)
/* A full memtable indicates heavy load, so its flush saves only 1/4 of the usual number of bytes of
 * past watch events to disk. */
#define BUSY_HISTORY_SHARE 4u
/* On a full disk, each kind of history may take 1/64 of the free space, in all tables together. */
#define FULL_HISTORY_SHARE 64u
/* The log entries that a group keeps in memory after a flush, unless the node is busy. Entries are
 * scattered over the heap, so they keep several times their size from returning to the kernel. */
#define QUIET_CACHE_BYTES (64u * 1024u)

static bool has_memtable(const struct node_group *group)
{
    TL_ASSERT(group->state.group.index >= memtable_first(views_active(group->storage.views)));
    return group->state.group.index > memtable_first(views_active(group->storage.views));
}

static void flush_check(const struct node_group *group)
{
    uint32_t frozen_count = views_frozen_count(group->storage.views);
    TL_ASSERT(frozen_count <= VIEW_FROZEN_MAX);
    /* (1) The oldest memtable begins at the log index where the table ends. */
    TL_ASSERT(views_base(group->storage.views) == group->flush.durable_index);
    /* (2) The active memtable has a start time if and only if it is not empty. */
    TL_ASSERT(has_memtable(group) == (group->flush.memtable_began_ns != 0));
    for (uint32_t i = 0; i < frozen_count; i++) {
        uint64_t before = i > 0 ? group->flush.frozen_order[i - 1] : 0;
        /* (3) Memtables waiting for a flush are numbered from oldest to newest. */
        TL_ASSERT(group->flush.frozen_order[i] > before);
    }
}

static enum memtable_content content_of(const struct node_group *group, const struct buf *entry)
{
    bool has_events = group->state.group.revision != group->flush.memtable_revision;
    if (has_events || entry_type_of(entry) != ENTRY_COMMAND) return MEMTABLE_CHANGES;
    enum command_type type = command_type_of(entry_payload(entry));
    if (type != COMMAND_TICK)
        return command_has_flag(type, CMD_RENEWAL) ? MEMTABLE_RENEWALS : MEMTABLE_CHANGES;
    bool has_items = memtable_keys_count(views_active(group->storage.views)) > 0;
    return has_items ? MEMTABLE_RENEWALS : MEMTABLE_TICKS;
}

void node_group_note_applied(struct node_group *group, const struct buf *entry)
{
    struct group_flush *flush = &group->flush;
    enum memtable_content content = content_of(group, entry);
    if (flush->memtable_began_ns == 0) flush->memtable_entries_bytes = 0;
    if (flush->memtable_began_ns == 0 || content < flush->memtable_content) {
        flush->memtable_began_ns = TL_MAX(group->node->now_ns, 1u);
        flush->memtable_content = content;
    }
    flush->memtable_entries_bytes += entry->count;
}

/* ---- the inputs of rules/freeze.h ---- */

static struct memtable_facts facts_of(const struct node_group *group)
{
    const struct group_flush *flush = &group->flush;
    const struct memtable *active = views_active(group->storage.views);
    return (struct memtable_facts){
        .bytes = memtable_bytes(active),
        .pages = memtable_pages(active),
        .keys_count = memtable_keys_count(active),
        .entries_bytes = flush->memtable_entries_bytes,
        .began_ns = flush->memtable_began_ns,
        .content = flush->memtable_content,
        .permille = flush->memtable_permille,
        .frozen_count = views_frozen_count(group->storage.views),
        .has_reached_small = flush->costs.has_reached_small,
        .is_damaged = node_group_is_damaged(group),
        .is_at_checkpoint = node_group_is_at_flush_point(group),
        .is_wanted = flush->wanted_index <= group->state.group.index &&
                     flush->wanted_index > memtable_first(active),
        .is_stopping = group->node->is_stopping && flush->durable_index < flush->stop_index,
    };
}

/* Returns the limits that follow from the last measurement of the free space. */
static struct memtable_limits limits_of(const struct node *node)
{
    return (struct memtable_limits){
        .full = {node_memtable_bytes_max(node, &node->store.space), node->options.flush_bytes},
        .small_flush_bytes = node->options.small_flush_bytes,
        .rows_max = node->options.memtable_rows_max,
        .age_ns = node->options.memtable_age_ns,
        .free_bytes = node->store.space.free_bytes,
        .busy_until_ns = node->flush.load.busy_until_ns,
        .divisor = TL_MAX(node->options.limits_divisor, 1u),
        .groups_count = node->groups_count - 1,
        .busy_groups_count = node->flush.busy_groups_count,
        .is_sharded = node_is_sharded(node),
        .is_low_on_space = node_space_is_low(node, &node->store.space),
        .is_large = node->flush.sizing.is_large,
    };
}

/* Returns the limits after renewing an old measurement, if the free space matters to the group. */
static struct memtable_limits measure_limits(const struct node_group *group)
{
    if (!node_group_is_damaged(group)) node_space_now(group->node);
    return limits_of(group->node);
}

uint64_t node_group_freeze_deadline(const struct node_group *group)
{
    if (group->flush.memtable_began_ns == 0 || !node_group_is_table_usable(group))
        return NODE_NEVER;
    return group->flush.due_ns;
}

uint64_t node_group_memtable_fill(const struct node_group *group)
{
    if (!has_memtable(group)) return 0;
    const struct memtable_facts facts = facts_of(group);
    const struct memtable_limits limits = measure_limits(group);
    return freeze_fill(&facts, &limits, limits.full);
}

bool node_group_is_memtable_full(const struct node_group *group)
{
    return node_group_memtable_fill(group) >= 1000;
}

/* ---- small and large memtables ---- */

static uint64_t small_pages(const struct node *node)
{
    const struct memtable_limits limits = limits_of(node);
    return freeze_small_size(&limits).flush_bytes / MEMTABLE_PAGE_BYTES;
}

/* Returns whether the two sizes differ. They may not with --flush-memory, or with little memory. */
static bool can_grow(const struct node *node)
{
    const struct memtable_limits limits = limits_of(node);
    struct memtable_size small = freeze_small_size(&limits);
    return small.flush_bytes < limits.full.flush_bytes || small.bytes < limits.full.bytes;
}

static void choose_size(struct node *node)
{
    uint64_t rate = 0;
    for (uint32_t i = 0; i < node->groups_count; i++)
        rate += flush_costs_small_rate(&node->groups[i]->flush.costs, node->now_ns);

    struct flush_sizing *sizing = &node->flush.sizing;
    bool was_large = sizing->is_large;
    uint64_t utilization = flush_sizing_choose(sizing, rate, small_pages(node));
    if (sizing->is_large == was_large) return;

    if (sizing->is_large) {
        node->metrics.memtable_growths_count++;
        node_log(node, LOG_LEVEL_INFO, "memtables_grown", "flush_time_percent=%llu",
                 (unsigned long long)utilization / 10);
    } else {
        node->metrics.memtable_shrinks_count++;
        node_log(node, LOG_LEVEL_INFO, "memtables_shrunk", NULL);
    }
}

/* Decides whether flushes sweep. Larger memtables are tried first. */
static void choose_sweeping(struct node *node)
{
    uint64_t rate = 0;
    bool is_largest = node->flush.sizing.is_large || !can_grow(node);
    for (uint32_t i = 0; i < node->groups_count && is_largest; i++)
        rate += flush_costs_rate(&node->groups[i]->flush.costs, node->now_ns);
    flush_sweeping_choose(&node->flush.sweeping, rate, small_pages(node));
}

/* Counts the groups among which the memory limit for memtables is divided. A group with a nearly
 * empty memtable is not counted, which leaves its share to the others. */
void node_share_memtables(struct node *node)
{
    uint32_t divisor = TL_MAX(node->options.limits_divisor, 1u);
    freeze_load_record(&node->flush.load, node->metrics.bytes_appended_count,
                       node->options.memtable_age_ns, divisor, node->now_ns);
    /* During a flush the writes may be delayed, which does not mean that the load has fallen. */
    if (node->flush.sizing.is_large && !node_is_flushing(node)) choose_size(node);

    uint32_t busy_count = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        TL_ASSERT(node->groups[i]->storage.views != NULL);
        size_t bytes = memtable_bytes(views_active(node->groups[i]->storage.views));
        busy_count += freeze_is_busy_group(bytes, divisor);
    }
    node->flush.busy_groups_count = TL_MAX(busy_count, 1u);
}

/* ---- freezing ---- */

struct flush_point *node_group_want_flush_at(struct node_group *group, uint64_t checkpoint)
{
    struct flush_point *point = group->flush.points;
    while (point->checkpoint != 0) {
        point++;
        TL_ASSERT(point < group->flush.points + NODE_BACKUPS_MAX);
    }
    point->checkpoint = checkpoint;
    return point;
}

void flush_point_free(struct flush_point *point)
{
    if (point != NULL) *point = (struct flush_point){};
}

void node_group_released(struct node_group *group, uint64_t checkpoint)
{
    for (uint32_t i = 0; i < NODE_BACKUPS_MAX; i++) {
        struct flush_point *point = &group->flush.points[i];
        if (point->checkpoint == checkpoint && point->index == 0)
            point->index = group->state.group.index;
    }
}

bool node_group_is_at_flush_point(const struct node_group *group)
{
    for (uint32_t i = 0; i < NODE_BACKUPS_MAX; i++) {
        if (group->flush.points[i].index == group->state.group.index)
            return has_memtable(group) && !node_group_is_damaged(group);
    }
    return false;
}

/* Adds about bytes_max of the history's events after the memtable's first revision to the next
 * flush. */
static void attach_history(struct node_group *group, struct history *history,
                           enum env_key_kind kind, size_t bytes_max, size_t kept_bytes_max)
{
    /* The event of a deletion contains the old value, so deletions could fill the disk further. */
    struct node *node = group->node;
    uint64_t free_bytes = node_space_now(node)->free_bytes;
    size_t limit_bytes = SIZE_MAX;
    if (free_bytes < node->options.free_bytes_min)
        limit_bytes =
            (size_t)(free_bytes / FULL_HISTORY_SHARE / TL_MAX(node->groups_count - 1, 1u));

    uint64_t after = group->flush.memtable_revision;
    uint64_t last = group->state.group.revision;
    struct history_delta *delta = history_delta_create(history, after, last, bytes_max);
    if (history_delta_bytes(delta) > limit_bytes) history_delta_clear(delta);
    delta->kind = kind;
    delta->kept_bytes_max = TL_MIN(kept_bytes_max, limit_bytes);
    memtable_add_history(views_active(group->storage.views), delta);
    node_expect_growth(node, history_delta_bytes(delta));
}

static void attach_histories(struct node_group *group)
{
    const struct node *node = group->node;
    const struct kv_state *state = &group->state;
    if (state->history == NULL || state->group.revision == group->flush.memtable_revision) return;
    bool is_tablet = node_is_sharded(node);
    size_t kept_bytes =
        (size_t)node_limit(node, is_tablet ? TABLET_HISTORY_KEPT_BYTES : HISTORY_KEPT_BYTES);
    size_t bytes = kept_bytes / (group->flush.was_filled ? BUSY_HISTORY_SHARE : 1);
    attach_history(group, state->history, ENV_KEY_HISTORY, bytes, kept_bytes);
    size_t deletions_bytes =
        (size_t)node_limit(node, is_tablet ? TABLET_DELETIONS_KEPT_BYTES : NODE_DELETIONS_BYTES);
    attach_history(group, state->deletions, ENV_KEY_DELETIONS, deletions_bytes, deletions_bytes);
}

static void freeze(struct node_group *group, bool is_filled)
{
    struct node *node = group->node;
    flush_check(group);
    TL_ASSERT(group->snapshot.installing == NULL);
    group->flush.was_filled = is_filled;
    node_throttle_record_freeze(group);

    uint32_t frozen_count = views_frozen_count(group->storage.views);
    TL_ASSERT(frozen_count < VIEW_FROZEN_MAX);
    TL_ASSERT(group->apply.conf != NULL);
    attach_histories(group);
    flush_costs_record_freeze(&group->flush.costs,
                              memtable_pages(views_active(group->storage.views)), node->now_ns);
    group->flush.memtable_revision = group->state.group.revision;
    views_freeze(group->storage.views, &group->state.group, buf_bytes(group->apply.conf));
    group->flush.frozen_order[frozen_count] = ++node->flush.freezes_count;
    group->flush.memtable_began_ns = 0;
    /* The next memtable's limits are random, so that neither the replicas of a group nor the groups
     * of a node flush at the same time. */
    group->flush.memtable_permille = (uint32_t)prng_between(&node->prng, 500, 1000);
    flush_check(group);
}

void node_group_maybe_freeze(struct node_group *group)
{
    if (!node_group_may_apply(group) || !has_memtable(group)) return;
    struct memtable_facts facts = facts_of(group);
    const struct memtable_limits limits = measure_limits(group);
    uint64_t now_ns = group->node->now_ns;

    /* The time until the small size measures the load, even if the memtable then grows further. */
    if (!facts.has_reached_small &&
        freeze_fill(&facts, &limits, freeze_small_size(&limits)) >= 1000) {
        flush_costs_record_small(&group->flush.costs, facts.pages, now_ns - facts.began_ns);
        facts.has_reached_small = true;
    }

    /* This runs for each entry, so the placement is searched only if the result matters. */
    facts.is_leaving = freeze_is_old(&facts, &limits, now_ns) && node_group_is_leaving(group);
    if (freeze_decide(&facts, &limits, now_ns, &group->flush.due_ns) != FREEZE_NONE)
        freeze(group, freeze_decide_size(&facts, &limits) != FREEZE_NONE);
}

void node_group_reset_flush(struct node_group *group)
{
    struct group_flush *flush = &group->flush;
    flush->memtable_revision = group->state.group.revision;
    flush->durable_index = group->state.group.index;
    flush->memtable_began_ns = 0;
    flush->kept_bytes = 0;
    flush->costs.has_reached_small = false;
    memset(flush->frozen_order, 0, sizeof flush->frozen_order);
    group->throttle = (struct group_throttle){};
    node_group_set_stalled(group, false);
}

void node_group_want_flush(struct node_group *group, raft_index index)
{
    group->flush.wanted_index = TL_MAX(group->flush.wanted_index, index);
}

bool node_is_flushing(const struct node *node)
{
    return node->flush.group != NULL;
}

struct node_group *node_next_to_flush(const struct node *node)
{
    if (node_is_flushing(node) || node->flush.is_abandoned) return NULL;

    /* The groups share one flush job. Serving them in the order of freezing starves none. */
    struct node_group *oldest = NULL;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (views_frozen_count(group->storage.views) == 0 || !node_group_is_table_usable(group))
            continue;
        if (group->rebuild.is_needed) continue;
        if (oldest == NULL || group->flush.frozen_order[0] < oldest->flush.frozen_order[0])
            oldest = group;
    }
    return oldest;
}

/* Returns whether the table should keep its page buffers after the flush that is beginning. Only a
 * later flush can free them, so the log must already have entries for one. */
static bool expects_large_flush(const struct node_group *group)
{
    if (views_frozen_count(group->storage.views) > 1) return true;
    struct raft_status status;
    raft_get_status(group->raft, &status);
    return group->flush.was_filled && status.last > group->node->flush.index;
}

void node_group_flush(struct node_group *group)
{
    struct node *node = group->node;
    flush_check(group);
    const struct memtable *memtable = views_oldest_frozen(group->storage.views);
    TL_ASSERT(memtable_first(memtable) == group->flush.durable_index);
    TL_ASSERT(memtable_final(memtable)->index <= group->core.applicable);

    choose_sweeping(node);
    node->flush.group = group;
    node->flush.index = memtable_final(memtable)->index;
    node->flush.began_ns = node->now_ns;
    node->flush.job = (struct node_flush_job){
        .group = group->id,
        .table = group->storage.table,
        .memtable = memtable,
        .sweep = node_group_plan_sweep(group),
        .is_busy = expects_large_flush(group),
    };
    node->io.flush(node->io.context, &node->flush.job);
}

struct node_group *node_end_flush(struct node *node)
{
    TL_ASSERT(node->flush.group != NULL);
    return TL_TAKE(&node->flush.group);
}

void node_group_flushed_in_place(struct node_group *group)
{
    struct node *node = group->node;
    bool is_sample = group->throttle.frozen_costs[0] > 0;
    uint64_t pages = memtable_pages(node->flush.job.memtable);
    uint64_t spent_ns = node->now_ns - node->flush.began_ns;
    node_group_record_sweep(group, &node->flush.job.sweep);
    if (is_sample && group->flush.kept_bytes == 0)
        flush_mean_record(&node->flush.sweeping.mean, pages, spent_ns, small_pages(node));
    if (is_sample && !node->flush.sizing.is_large && can_grow(node)) {
        flush_mean_record(&node->flush.sizing.mean, pages, spent_ns, small_pages(node));
        choose_size(node);
    }

    views_flushed(group->storage.views);
    node_group_flushed(group, node->flush.began_ns);
    TL_ASSERT(group->flush.durable_index == node->flush.index);
}

void node_group_flushed(struct node_group *group, uint64_t began_ns)
{
    struct node *node = group->node;
    group->flush.durable_index = views_base(group->storage.views);
    memmove(&group->flush.frozen_order[0], &group->flush.frozen_order[1],
            sizeof group->flush.frozen_order - sizeof group->flush.frozen_order[0]);
    node_throttle_record_flush(group, began_ns);
    if (node->now_ns >= node->flush.load.busy_until_ns)
        raft_shrink_cache(group->raft, QUIET_CACHE_BYTES);

    node_space_changed(node);
    node->metrics.flushes_count++;
    histogram_add(&node->metrics.flush_us, (node->now_ns - began_ns) / 1000);
}

void node_flush_stop_step(struct node *node)
{
    if (!node->is_stopping || node->flush.has_stop_index) return;
    if (node->requests.clients.count + node->requests.admin.count + node->requests.renewals_count >
        0)
        return;
    TL_ASSERT(node->groups_count > 0);
    node->flush.has_stop_index = true;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        node->groups[i]->flush.stop_index = node->groups[i]->state.group.index;
    }
}

void node_flush_abandon(struct node *node)
{
    node->flush.is_abandoned = true;
    if (node->flush.group != NULL) table_cancel_flush(node->flush.job.table);
}
