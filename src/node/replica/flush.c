/* flush.c - writes applied changes from memory to the group's LMDB table.
 *
 * Changes collect in the active memtable (an in-memory write buffer). When it is full or old, or a
 * flush is requested, it is frozen: it becomes read-only, and a new memtable takes its place. A
 * background job then writes the frozen memtable to the table.
 *
 * To save memory, a node normally freezes a memtable at a *small size*, well before it is full. It
 * lets memtables become large only while their flushes would take too much time otherwise
 * (rules/flush_costs.h).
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

/* A flush may write at most 1/FLUSH_SPACE_SHARE of the free disk space, because LMDB is
 * copy-on-write: it frees the old pages only after it has written all new ones. When the disk is
 * nearly full, the memtable size limits are also divided by LOW_SPACE_MEMTABLE_SHARE. */
#define FLUSH_SPACE_SHARE 4u
#define FLUSH_SPACE_MIN (64u * 1024u * 1024u)
#define LOW_SPACE_MEMTABLE_SHARE 8u
#define LOW_SPACE_LOG_BYTES (16u * 1024u * 1024u) /* the entries of all active memtables then */
#define SMALL_MEMTABLE_SHARE 2u /* a small memtable may have 1/2 of the memory of its flush */
#define IDLE_MEMTABLE_SHARE 64u /* a memtable below 1/64 of the maximum size counts as idle */
/* The factor by which a memtable's maximum age is multiplied while its replica is being removed
 * from this node. The LMDB table will be deleted, so flushing to it would only take disk bandwidth
 * from snapshot transfers. The age is still bounded, because the removal may never finish. */
#define LEAVING_AGE_FACTOR 12u
/* The factor by which a memtable's maximum age is multiplied on a busy node. Fewer, larger flushes
 * write less, because more of the changed rows share an LMDB page. A node is busy if it appends
 * BUSY_BYTES to its log within 1/BUSY_AGE_SHARE of the normal maximum age. */
#define BUSY_AGE_FACTOR 6u
#define BUSY_BYTES (512u * 1024u)
#define BUSY_AGE_SHARE 5u
/* The factors for a memtable that has only renewals and ticks (a minute), or only ticks that have
 * changed nothing (an hour). These entries never end, and a restart replays them quickly. */
#define RENEWALS_AGE_FACTOR 12u
#define TICKS_AGE_FACTOR 720u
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

static bool can_freeze(const struct node_group *group)
{
    /* Apply waits at a flush point, and must not wait there for the flushes of an overload. */
    uint32_t count_max = node_group_is_at_flush_point(group) ? VIEW_FROZEN_MAX : NODE_FROZEN_MAX;
    return views_frozen_count(group->storage.views) < count_max;
}

static uint32_t age_factor_of(const struct node_group *group, const struct buf *entry)
{
    bool has_events = group->state.group.revision != group->flush.memtable_revision;
    if (has_events || entry_type_of(entry) != ENTRY_COMMAND) return 1;
    enum command_type type = command_type_of(entry_payload(entry));
    if (type != COMMAND_TICK) return command_has_flag(type, CMD_RENEWAL) ? RENEWALS_AGE_FACTOR : 1;
    bool has_items = memtable_keys_count(views_active(group->storage.views)) > 0;
    return has_items ? RENEWALS_AGE_FACTOR : TICKS_AGE_FACTOR;
}

void node_group_note_applied(struct node_group *group, const struct buf *entry)
{
    struct group_flush *flush = &group->flush;
    uint32_t factor = age_factor_of(group, entry);
    if (flush->memtable_began_ns == 0) flush->memtable_entries_bytes = 0;
    if (flush->memtable_began_ns == 0 || factor < flush->memtable_age_factor) {
        flush->memtable_began_ns = TL_MAX(group->node->now_ns, 1u);
        flush->memtable_age_factor = factor;
    }
    flush->memtable_entries_bytes += entry->count;
}

/* Returns the maximum age of the active memtable on a busy node. Entries that change nothing never
 * fill a memtable, but the log keeps them, so the age is scaled only while they are small. */
static uint64_t busy_age_ns(const struct node_group *group, uint64_t age_ns)
{
    const struct node *node = group->node;
    uint64_t bytes_max = node_memtable_bytes_max(node, &node->store.space);
    bool is_small = group->flush.memtable_entries_bytes * node->flush.busy_groups_count < bytes_max;
    return BUSY_AGE_FACTOR * age_ns * (is_small ? bytes_max / MEMTABLE_BYTES_MAX : 1);
}

/* Returns the time at which the active memtable is old enough to be frozen (closed to writes and
 * queued for flushing). In a sharded cluster each group uses a random fraction of the maximum age.
 * Otherwise all groups would flush at once and delay the log's writes. */
static uint64_t aged_ns(const struct node_group *group)
{
    TL_ASSERT(group->flush.memtable_began_ns != 0);
    /* The flush would begin no earlier, and the rest of the memtable's capacity would be lost. */
    if (views_frozen_count(group->storage.views) > 0) return NODE_NEVER;

    uint64_t age_ns = group->node->options.memtable_age_ns;
    if (node_is_sharded(group->node)) age_ns = age_ns / 1000 * group->flush.memtable_permille;
    bool is_aged = group->node->now_ns >= group->flush.memtable_began_ns + age_ns;
    if (is_aged && node_group_is_leaving(group)) age_ns *= LEAVING_AGE_FACTOR;
    uint64_t began_ns = group->flush.memtable_began_ns;
    uint64_t quiet_ns =
        TL_MIN(group->node->flush.busy_until_ns, began_ns + busy_age_ns(group, age_ns));
    return TL_MAX(began_ns + age_ns * group->flush.memtable_age_factor, quiet_ns);
}

uint64_t node_group_freeze_deadline(const struct node_group *group)
{
    if (group->flush.memtable_began_ns == 0 || !node_group_is_table_usable(group))
        return NODE_NEVER;
    return aged_ns(group);
}

static void measure_load(struct node *node)
{
    uint64_t bytes = node->metrics.bytes_appended_count;
    if (bytes - node->flush.measured_bytes < node_limit(node, BUSY_BYTES)) return;
    uint64_t span_ns = node->options.memtable_age_ns / BUSY_AGE_SHARE;
    if (node->now_ns - node->flush.measured_ns <= span_ns)
        node->flush.busy_until_ns = node->now_ns + span_ns;
    node->flush.measured_bytes = bytes;
    node->flush.measured_ns = node->now_ns;
}

/* Returns the maximum number of LMDB pages that one flush of the group may write. Each group's LMDB
 * table keeps the page buffers of its flushes while it is busy. To bound their total memory, the
 * node's limit is divided equally among all data groups, including the idle ones. */
static uint64_t flush_pages_max(const struct node_group *group, uint64_t flush_bytes)
{
    struct node *node = group->node;
    uint64_t free_bytes = node_space_now(node)->free_bytes;
    uint64_t space_bytes =
        TL_MAX(free_bytes / FLUSH_SPACE_SHARE, TL_MIN(free_bytes, FLUSH_SPACE_MIN));
    uint64_t bytes = TL_MIN(flush_bytes, space_bytes) / TL_MAX(node->groups_count - 1, 1u);
    if (node_is_low_on_space(node)) bytes /= LOW_SPACE_MEMTABLE_SHARE;
    return bytes / 1000 * group->flush.memtable_permille / MEMTABLE_PAGE_BYTES;
}

/* Returns the larger of `fill` and the used thousandths of a limit. */
static uint64_t raise_fill(uint64_t fill, uint64_t used, uint64_t limit)
{
    return TL_MAX(fill, used * 1000 / TL_MAX(limit, 1u));
}

/* Returns the used thousandths of the active memtable's nearest limit, if the node's memtables
 * share scaled_bytes, and the pages of its flushes share flush_bytes. */
static uint64_t fill_within(const struct node_group *group, uint64_t scaled_bytes,
                            uint64_t flush_bytes)
{
    if (!has_memtable(group)) return 0;
    TL_ASSERT(group->flush.memtable_permille > 0);
    const struct memtable *active = views_active(group->storage.views);

    /* The memtables of a damaged table are never flushed, so only the limits on memory apply. */
    uint64_t fill = 0;
    bool is_flushed = !group->repair.is_damaged;
    uint64_t permille = (is_flushed ? group->flush.memtable_permille : 1000) /
                        TL_MAX(group->node->flush.busy_groups_count, 1u);
    if (is_flushed && node_is_low_on_space(group->node)) {
        permille /= LOW_SPACE_MEMTABLE_SHARE;
        /* The log cannot delete entries before their flush, even if they have changed nothing. */
        uint64_t log_bytes = group->flush.memtable_entries_bytes * (group->node->groups_count - 1);
        fill = raise_fill(fill, log_bytes, LOW_SPACE_LOG_BYTES + 1);
    }
    if (is_flushed)
        fill = raise_fill(fill, memtable_pages(active), flush_pages_max(group, flush_bytes) + 1);

    uint64_t bytes_max = node_limit(group->node, scaled_bytes);
    fill = raise_fill(fill, memtable_bytes(active), bytes_max * permille / 1000);

    uint64_t rows_max = scaled_bytes / (MEMTABLE_BYTES_MAX / MEMTABLE_ROWS_MAX) * permille;
    uint64_t option = group->node->options.memtable_rows_max;
    if (option != 0) rows_max = TL_MIN(rows_max, option * group->flush.memtable_permille);
    return raise_fill(fill, memtable_keys_count(active), rows_max / 1000);
}

uint64_t node_group_memtable_fill(const struct node_group *group)
{
    const struct node *node = group->node;
    return fill_within(group, node_memtable_bytes_max(node, &node->store.space),
                       node->options.flush_bytes);
}

bool node_group_is_memtable_full(const struct node_group *group)
{
    return node_group_memtable_fill(group) >= 1000;
}

/* ---- small and large memtables ---- */

static uint64_t small_flush_bytes(const struct node *node)
{
    return TL_MIN(node->options.small_flush_bytes, node->options.flush_bytes);
}

static uint64_t small_memtable_bytes(const struct node *node)
{
    uint64_t bytes = TL_MAX(small_flush_bytes(node) / SMALL_MEMTABLE_SHARE, MEMTABLE_BYTES_MAX);
    return TL_MIN(bytes, node_memtable_bytes_max(node, &node->store.space));
}

/* Returns whether the two sizes differ. They may not with --flush-memory, or with little memory. */
static bool can_grow(const struct node *node)
{
    return small_flush_bytes(node) < node->options.flush_bytes ||
           small_memtable_bytes(node) < node_memtable_bytes_max(node, &node->store.space);
}

/* Measures the load if the active memtable has just reached the small size. That size is never
 * above the size of a full memtable. */
static void check_small_size(struct node_group *group)
{
    const struct node *node = group->node;
    struct group_flush *flush = &group->flush;
    if (flush->costs.has_reached_small) return;

    if (fill_within(group, small_memtable_bytes(node), small_flush_bytes(node)) < 1000) return;
    flush_costs_record_small(&flush->costs, memtable_pages(views_active(group->storage.views)),
                             node->now_ns - flush->memtable_began_ns);
}

/* Returns whether the active memtable should be frozen because of its size. While an earlier
 * memtable is being flushed, it may always grow until it is full, so a short stall of the disk
 * delays no writes. */
static bool has_final_size(const struct node_group *group)
{
    if (!group->flush.costs.has_reached_small) return false;
    if (!group->node->flush.sizing.is_large && views_frozen_count(group->storage.views) == 0)
        return true;
    return node_group_is_memtable_full(group);
}

static void choose_size(struct node *node)
{
    uint64_t rate = 0;
    for (uint32_t i = 0; i < node->groups_count; i++)
        rate += flush_costs_small_rate(&node->groups[i]->flush.costs, node->now_ns);

    struct flush_sizing *sizing = &node->flush.sizing;
    bool was_large = sizing->is_large;
    uint64_t utilization =
        flush_sizing_choose(sizing, rate, small_flush_bytes(node) / MEMTABLE_PAGE_BYTES);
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

/* Counts the groups among which the memory limit for memtables is divided. A group with a nearly
 * empty memtable is not counted, which leaves its share to the others. */
void node_share_memtables(struct node *node)
{
    measure_load(node);
    /* During a flush the writes may be delayed, which does not mean that the load has fallen. */
    if (node->flush.sizing.is_large && !node_is_flushing(node)) choose_size(node);

    uint32_t busy_count = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        TL_ASSERT(node->groups[i]->storage.views != NULL);
        size_t bytes = memtable_bytes(views_active(node->groups[i]->storage.views));
        busy_count += bytes > node_limit(node, MEMTABLE_BYTES_MAX) / IDLE_MEMTABLE_SHARE;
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
            return has_memtable(group) && !group->repair.is_damaged;
    }
    return false;
}

static bool freeze_is_due(const struct node_group *group)
{
    const struct node *node = group->node;
    if (group->repair.is_damaged) return node_group_is_memtable_full(group);
    if (node_group_is_at_flush_point(group)) return true;
    raft_index wanted = group->flush.wanted_index;
    if (wanted > memtable_first(views_active(group->storage.views)) &&
        wanted <= group->state.group.index) {
        return true;
    }
    if (has_final_size(group) || node->now_ns >= aged_ns(group)) return true;
    return node->is_stopping && group->flush.durable_index < group->flush.stop_index;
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
    size_t bytes = kept_bytes / (has_final_size(group) ? BUSY_HISTORY_SHARE : 1);
    attach_history(group, state->history, ENV_KEY_HISTORY, bytes, kept_bytes);
    size_t deletions_bytes =
        (size_t)node_limit(node, is_tablet ? TABLET_DELETIONS_KEPT_BYTES : NODE_DELETIONS_BYTES);
    attach_history(group, state->deletions, ENV_KEY_DELETIONS, deletions_bytes, deletions_bytes);
}

static void freeze(struct node_group *group)
{
    struct node *node = group->node;
    flush_check(group);
    TL_ASSERT(group->snapshot.installing == NULL);
    group->flush.was_filled = has_final_size(group);
    node_throttle_record_freeze(group);

    uint32_t frozen_count = views_frozen_count(group->storage.views);
    TL_ASSERT(frozen_count < VIEW_FROZEN_MAX);
    TL_ASSERT(group->apply.conf != NULL);
    attach_histories(group);
    if (frozen_count == 0)
        group->flush.is_oldest_small =
            group->flush.was_filled && !node_group_is_memtable_full(group);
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
    check_small_size(group);
    if (freeze_is_due(group) && can_freeze(group)) freeze(group);
}

void node_group_want_flush(struct node_group *group, raft_index index)
{
    group->flush.wanted_index = TL_MAX(group->flush.wanted_index, index);
}

bool node_is_flushing(const struct node *node)
{
    return node->flush.group != NULL ||
           (node->snapshots.rebuilding != NULL && node->snapshots.rebuild.is_optional);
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

    node->flush.group = group;
    node->flush.index = memtable_final(memtable)->index;
    node->flush.began_ns = node->now_ns;
    node->flush.job = (struct node_flush_job){
        .group = group->id,
        .table = group->storage.table,
        .memtable = memtable,
        .is_busy = expects_large_flush(group),
    };
    node->io.flush(node->io.context, &node->flush.job);
}

void node_group_flushed_in_place(struct node_group *group)
{
    struct node *node = group->node;
    bool is_sample = group->throttle.frozen_costs[0] > 0;
    uint64_t pages = is_sample ? memtable_pages(node->flush.job.memtable) : 0;
    uint64_t spent_ns = node->now_ns - node->flush.began_ns;
    flush_costs_record_in_place(&group->flush.costs, pages, spent_ns);
    if (is_sample && !node->flush.sizing.is_large && can_grow(node)) {
        flush_sizing_record(&node->flush.sizing, pages, spent_ns,
                            small_flush_bytes(node) / MEMTABLE_PAGE_BYTES);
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
    group->flush.is_oldest_small = false;
    node_throttle_record_flush(group, began_ns);
    if (node->now_ns >= node->flush.busy_until_ns)
        raft_shrink_cache(group->raft, QUIET_CACHE_BYTES);

    /* Measure the free space again, because the flush may have changed it. */
    node->store.space_read_ns = 0;
    node->metrics.flushes_count++;
    histogram_add(&node->metrics.flush_us, (node->now_ns - began_ns) / 1000);
}
