/* archives.c - decides which entries this node keeps for the log archives.
 *
 * An archiver records the last stored index of each group in its schedule, a row of group 0. Every
 * replica keeps the later entries beyond the retention, unless
 *
 *   1. the row has not been written for ARCHIVE_SILENT_S, so that no archiver runs, or
 *   2. the record has not advanced for ARCHIVE_STALLED_S, or
 *   3. the log has reached the archive's limit (has_space()), or
 *   4. the replica has already given up the archive's next entry.
 *
 * The claim itself is not examined, because it is free during a takeover. Each node measures
 * the times with its monotonic clock, so a wrong wall clock deletes nothing, and the time for
 * which a node was down does not count.
 */

#include "host.h"

#define ARCHIVE_SILENT_S 120u
#define ARCHIVE_STALLED_S 3600u
/* The log's file never shrinks, so even a large disk gives only this much beyond the retention. */
#define ARCHIVE_KEPT_BYTES_MAX (4ull * 1024 * 1024 * 1024)
/* The divisors of the free space and of the log's map. Snapshots and repairs may take at least
 * twice as much (snapshot/long_job.c, maintenance/repair.c), so the archives yield first. */
#define FREE_SHARE 8u
#define MAP_SHARE 4u
/* An archive loses this fraction of its space for each archive that is ahead of it. */
#define BEHIND_SHARE 8u

void node_archives_observe(struct node *node)
{
    const struct schedules *schedules = &node->membership.schedules;
    node->archives.slots = 0;
    for (uint32_t slot = 0; slot < SCHEDULE_SLOTS_COUNT; slot++) {
        const struct schedule *schedule = &schedules->slots[slot];
        struct node_archive *archive = &node->archives.all[slot];
        if (schedule->stored.count == 0) {
            *archive = (struct node_archive){};
            continue;
        }

        archive->position = 0;
        for (uint32_t i = 0; i < schedule->stored.count; i++)
            archive->position += schedule->stored.indexes[i];
        /* The archiver of an idle cluster advances only the time. */
        uint64_t progress = archive->position + schedule->last.time_ms;
        if (progress != archive->progress || archive->revision == 0)
            archive->progress_ns = node->now_ns;
        if (schedules->revisions[slot] != archive->revision) archive->written_ns = node->now_ns;
        archive->progress = progress;
        archive->revision = schedules->revisions[slot];
        node->archives.slots |= 1u << slot;
        node->archives.may_have_backlog = true;
    }
}

static bool is_live(const struct node *node, uint32_t slot, uint32_t stalled_s)
{
    const struct node_archive *archive = &node->archives.all[slot];
    return node->now_ns < archive->written_ns + ARCHIVE_SILENT_S * 1000000000ull &&
           node->now_ns < archive->progress_ns + stalled_s * 1000000000ull;
}

/* Returns the last index of the group that the slot's archive has, or UINT64_MAX without one. */
static raft_index stored_index(const struct node_group *group, uint32_t slot)
{
    const struct archive_position *stored = &group->node->membership.schedules.slots[slot].stored;
    return group->id < stored->count ? stored->indexes[group->id] : UINT64_MAX;
}

raft_index node_group_archived_index(const struct node_group *group, uint32_t stalled_s)
{
    raft_index index = UINT64_MAX;
    for (uint32_t slots = group->node->archives.slots; slots != 0; slots &= slots - 1) {
        uint32_t slot = (uint32_t)__builtin_ctz(slots);
        if (is_live(group->node, slot, stalled_s)) index = TL_MIN(index, stored_index(group, slot));
    }
    return index;
}

/* Returns the size of the log up to which it keeps unarchived entries. The space that the file has
 * already taken counts as free, so that repeated outages do not take one share after another. */
static uint64_t limit_bytes(struct node *node)
{
    const struct node_options *options = &node->options;
    uint64_t taken_bytes = log_store_file_bytes(node->store.log);
    taken_bytes -= TL_MIN(taken_bytes, options->log_retain_bytes);

    uint64_t bytes = node_space_now(node)->free_bytes / FREE_SHARE + taken_bytes / FREE_SHARE;
    bytes -= TL_MIN(bytes, 2 * options->free_bytes_min / FREE_SHARE);
    return TL_MIN(options->log_retain_bytes + TL_MIN(bytes, ARCHIVE_KEPT_BYTES_MAX),
                  options->log_map_bytes / MAP_SHARE);
}

uint64_t node_archives_allowed_bytes(struct node *node)
{
    if (!node->archives.may_have_backlog) return 0;
    uint64_t bytes = limit_bytes(node);
    return bytes - TL_MIN(bytes, node->options.log_retain_bytes);
}

/* Returns whether the log is below the slot's limit. A slower archive has a lower limit, so that
 * its entries are deleted before the log reaches the limit of a faster one. */
static bool has_space(struct node *node, uint32_t slot)
{
    const struct node_archive *all = node->archives.all;
    uint64_t bytes = node_archives_allowed_bytes(node);
    for (uint32_t other = 0; other < SCHEDULE_SLOTS_COUNT; other++) {
        if (all[other].position > all[slot].position) bytes -= bytes / BEHIND_SHARE;
    }
    return log_store_used_bytes(node->store.log) < node->options.log_retain_bytes + bytes;
}

void node_group_keep_unarchived(const struct node_group *group, struct log_op *op)
{
    struct node *node = group->node;
    for (uint32_t slots = node->archives.slots; slots != 0; slots &= slots - 1) {
        uint32_t slot = (uint32_t)__builtin_ctz(slots);
        raft_index index = stored_index(group, slot);
        /* A log that begins with a later snapshot is kept, because the archiver continues with it
         * after a move. */
        if (index == UINT64_MAX || index < group->log.deleted_index) continue;
        if (!is_live(node, slot, ARCHIVE_STALLED_S) || !has_space(node, slot)) continue;
        if (op->keep_from == 0 || index < op->keep_from) op->keep_from = index + 1;
    }
}

void node_group_report_unarchived(const struct node_group *group, raft_index base_index,
                                  const char *reason)
{
    struct node *node = group->node;
    for (uint32_t slots = node->archives.slots; slots != 0; slots &= slots - 1) {
        uint32_t slot = (uint32_t)__builtin_ctz(slots);
        raft_index index = stored_index(group, slot);
        /* A deletion is reported only for the first entry that the archive lacks. */
        if (index >= base_index || (reason == NULL && index < group->log.base_index)) continue;

        const char *limit = is_live(node, slot, ARCHIVE_STALLED_S) ? "space" : "time";
        node->metrics.archive_limits_count++;
        node_log(node, LOG_LEVEL_WARN, "archive_limit_reached", "group=%u archived=%llu limit=%s",
                 group->id, (unsigned long long)index, reason != NULL ? reason : limit);
    }
}
