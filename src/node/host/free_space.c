/* free_space.c - measures the node's free space, less what its accepted writes will need. */

#include "host.h"

/* How long a measurement of the free disk space is reused, unless the node writes much. */
#define NODE_SPACE_AGE_NS 1000000000ull
/* memtables are kept small while free space is below this multiple of the configured minimum */
#define LOW_FACTOR 2u
/* the last reserve is the configured minimum divided by this */
#define LAST_RESERVE_SHARE 4u
/* the log's file may exceed its retention limit by that limit divided by this */
#define LOG_SLACK_SHARE 8u
/* The part of a disk that automatic moves of replicas leave free. */
#define MOVES_RESERVE_PERCENT 15u
/* An entry is stored in the log, and in pages of the table that may be half empty. */
#define ENTRY_SPACE_FACTOR 3u
/* the free space is measured again when new entries may need that space divided by this */
#define UNMEASURED_SHARE 64u
/* a memtable grows beyond its usual size only up to the free space divided by this */
#define MEMTABLE_SPACE_SHARE 32u

uint64_t node_free_bytes(const struct node *node)
{
    return node->store.is_disk_full ? 0 : data_dir_free_bytes(node->store.data_dir);
}

void node_space_changed(struct node *node)
{
    node->store.space_read_ns = 0;
}

void node_set_disk_full(struct node *node, bool is_full)
{
    node->store.is_disk_full = is_full;
    node_space_changed(node);
}

bool node_is_disk_full(const struct node *node)
{
    return node->store.is_disk_full;
}

uint64_t node_last_reserve_bytes(const struct node *node)
{
    return node->options.free_bytes_min / LAST_RESERVE_SHARE;
}

uint64_t node_memtable_bytes_max(const struct node *node, const struct node_space *space)
{
    uint64_t memory_bytes = (uint64_t)MEMTABLE_BYTES_MAX * node->options.memtable_scale;
    uint64_t space_bytes = TL_MIN(space->free_bytes, space->map_free_bytes) / MEMTABLE_SPACE_SHARE;
    return TL_MAX(TL_MIN(memory_bytes, space_bytes), MEMTABLE_BYTES_MAX);
}

/* Returns by how much the log's file will still grow until the retained entries, and those of
 * enlarged memtables, fill it. */
static uint64_t log_growth_bytes(const struct node *node, const struct node_space *space)
{
    uint64_t extra_bytes = node_memtable_bytes_max(node, space) - MEMTABLE_BYTES_MAX;
    uint64_t bytes = node->options.log_retain_bytes + (NODE_FROZEN_MAX + 1) * extra_bytes;
    return left_of(bytes + bytes / LOG_SLACK_SHARE, log_store_file_bytes(node->store.log));
}

uint64_t node_log_retain_bytes_max(struct node *node)
{
    /* On a full disk, even deletions would use up the reserve if a long log kept growing. */
    if (node_space_now(node)->free_bytes >= node->options.free_bytes_min) return 0;
    uint64_t file_bytes = log_store_file_bytes(node->store.log);
    return TL_MAX(file_bytes - file_bytes / LOG_SLACK_SHARE, node->options.free_bytes_min);
}

uint64_t node_space_for_entries(uint64_t entries_bytes)
{
    return ENTRY_SPACE_FACTOR * entries_bytes;
}

void node_expect_growth(struct node *node, uint64_t bytes)
{
    struct node_store *store = &node->store;
    store->unmeasured_bytes += bytes;
    if (store->unmeasured_bytes > store->space.free_bytes / UNMEASURED_SHARE)
        store->space_read_ns = 0;
}

void node_group_count_entry(struct node_group *group, const struct buf *entry)
{
    struct node_store *store = &group->node->store;
    group->log.entry_bytes_max = TL_MAX(group->log.entry_bytes_max, entry->count);
    if (!node_group_is_damaged(group)) { /* otherwise maintenance/repair.c keeps the space */
        group->log.backlog_bytes += entry->count;
        store->backlog_bytes += entry->count;
        node_group_count_effect(group, entry);
    }
    /* Even the smallest write makes a flush copy a page. */
    node_expect_growth(group->node, node_space_for_entries(entry->count) + MEMTABLE_PAGE_BYTES);
}

void node_group_reduce_backlog(struct node_group *group, uint64_t bytes)
{
    bytes = TL_MIN(bytes, group->log.backlog_bytes);
    group->log.backlog_bytes -= bytes;
    group->node->store.backlog_bytes -= bytes;
}

/* Returns by how much the files grow until all accepted writes are flushed, if these can reuse no
 * free page. A large value needs adjacent pages, and a reader may pin any page. */
static uint64_t unflushed_bytes(const struct node *node)
{
    uint64_t bytes =
        node_space_for_entries(node->store.backlog_bytes + node_pending_effect_bytes(node));
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        if (!node_group_is_damaged(group)) bytes += views_unflushed_bytes(group->storage.views);
    }
    return bytes;
}

/* Returns the set of the groups whose free pages make up for the missing free space. Below the last
 * reserve only deletions are in question, for which each table has to provide its share. */
static uint64_t find_reusing(const struct node *node, uint64_t free_bytes)
{
    if (free_bytes >= node->options.free_bytes_min) return 0;
    uint64_t missing_bytes = node->options.free_bytes_min - free_bytes;
    uint64_t reserve_bytes = node_last_reserve_bytes(node);
    if (free_bytes < reserve_bytes) {
        missing_bytes = (reserve_bytes - free_bytes) / TL_MAX(node->groups_count - 1, 1u);
    } else if (node_is_replaying(node)) {
        return 0; /* the size of the remaining entries is unknown */
    }

    uint64_t groups = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct table *table = node->groups[i]->storage.table;
        if (left_of(table_file_bytes(table), table_data_bytes(table)) > missing_bytes)
            groups |= UINT64_C(1) << node->groups[i]->id;
    }
    return groups;
}

/* Returns the set of the groups whose flushes wait for space for a new table. */
static uint64_t find_waiting(const struct node *node)
{
    uint64_t groups = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        if (group->rebuild.missing_bytes > 0 && !node_group_is_damaged(group))
            groups |= UINT64_C(1) << group->id;
    }
    return groups;
}

struct node_space node_space_measure(const struct node *node)
{
    const struct node_options *options = &node->options;
    struct node_space space = {.free_bytes = left_of(node_free_bytes(node), unflushed_bytes(node))};

    /* A flush that waits for space makes the node full. So the node gives up its leadership,
     * operators are alerted, and the group takes no new data that it could not flush. */
    uint64_t waiting = find_waiting(node);
    if (waiting != 0)
        space.free_bytes = TL_MIN(space.free_bytes, left_of(options->free_bytes_min, 1));
    space.reusing = find_reusing(node, space.free_bytes) & ~waiting;

    uint64_t left = left_of(options->log_map_bytes, log_store_used_bytes(node->store.log));
    for (uint32_t i = 0; i < node->groups_count; i++) {
        TL_ASSERT(node->groups[i]->storage.table != NULL);
        uint64_t used_bytes = table_data_bytes(node->groups[i]->storage.table);
        left = TL_MIN(left, left_of(options->table_map_bytes, used_bytes));
    }
    space.map_free_bytes = left;
    space.reserve_bytes = data_dir_total_bytes(node->store.data_dir) / 100 * MOVES_RESERVE_PERCENT +
                          log_growth_bytes(node, &space);
    return space;
}

const struct node_space *node_space_now(struct node *node)
{
    if (node->store.space_read_ns == 0 ||
        node->now_ns - node->store.space_read_ns >= NODE_SPACE_AGE_NS) {
        node->store.space = node_space_measure(node);
        node->store.unmeasured_bytes = 0;
        node->store.space_read_ns = TL_MAX(node->now_ns, 1u);
    }
    return &node->store.space;
}

bool node_space_is_low(const struct node *node, const struct node_space *space)
{
    return space->free_bytes / LOW_FACTOR < node->options.free_bytes_min;
}
