/* retention.c - chooses the files to delete; see catalog.h.
 *
 * Only hours, days and weeks with a backup count, and the archive's period ends at the newest
 * backup, so an outage expires nothing. The rules are applied twice. The order of the data protects
 * the newest backups from wrong clocks and planted files. The order of the names protects the
 * backups without a valid manifest.
 */

#include "catalog.h"

#include <stdlib.h>

#define HOUR_MS UINT64_C(3600000)
#define EPOCH_WEEKDAY 3u /* 1 January 1970 was three days after a Monday. */

/* A counter of the hours, days or weeks in a sequence of backups. */
struct periods {
    uint64_t current;
    uint32_t count;
};

/* Returns whether a backup is the first of its period in the sequence. */
static bool enter(struct periods *periods, uint64_t period)
{
    if (periods->count > 0 && periods->current == period) return false;
    periods->current = period;
    periods->count++;
    return true;
}

/* Unselects the backups that the rules keep. The last of the array is the newest. */
static void keep_backups(struct catalog_file *const *backups, size_t count,
                         const struct retention *retention)
{
    struct periods hours = {0}, days = {0}, weeks = {0};
    for (size_t i = count; i-- > 0;) {
        uint64_t hour = backups[i]->name_ms / HOUR_MS, day = hour / 24;
        (void)enter(&hours, hour);
        bool is_kept = i == count - 1 || hours.count <= retention->hours_count;
        is_kept |= enter(&days, day) && days.count <= retention->days_count;
        is_kept |=
            enter(&weeks, (day + EPOCH_WEEKDAY) / 7) && weeks.count <= retention->weeks_count;
        if (is_kept) backups[i]->is_selected = false;
    }
}

/* Orders backups by the times in their names. The rest of a name says nothing about age, so the
 * catalog's order decides within a second. A backup without a manifest may be the newest. */
static int compare_name_times(const void *one, const void *other)
{
    const struct catalog_file *const *a = one, *const *b = other;
    if ((*a)->name_ms != (*b)->name_ms) return (*a)->name_ms < (*b)->name_ms ? -1 : 1;
    if ((*a)->is_described != (*b)->is_described) return (*a)->is_described ? -1 : 1;
    return (*a > *b) - (*a < *b);
}

/* Returns whether a replay of the backup, or of a later backup, cannot need the segment. */
static bool is_before(const struct catalog_file *segment, const struct catalog_file *backup)
{
    const struct log_span *span = &segment->manifest.span, *limit = &backup->manifest.span;
    if (!segment->is_described) return segment->name_ms < backup->name_ms;
    if (span->timeline != limit->timeline) return span->timeline < limit->timeline;
    return indexes_are_within(span->to, limit->to);
}

/* Selects the segments before the archive's period, and unselects the backups that the others begin
 * from. `backups` are the usable ones in the order of their data. */
static void expire_segments(struct catalog *catalog, struct catalog_file *const *backups,
                            size_t count, uint32_t hours_count)
{
    uint64_t end_ms = backups[count - 1]->name_ms;
    uint64_t begin_ms = end_ms - TL_MIN(end_ms, hours_count * HOUR_MS);
    size_t first = count - 1;
    while (first > 0 && backups[first]->name_ms > begin_ms) first--;
    for (size_t i = 0; i < catalog->count; i++) {
        struct catalog_file *file = &catalog->files[i];
        if (!file->is_segment) continue;
        file->is_selected = is_before(file, backups[first]) && file->name_ms <= begin_ms;
        if (file->base != NULL && file->base >= backups[first] && !file->is_selected)
            catalog->files[file->base - catalog->files].is_selected = false;
    }
}

void catalog_select_expired(struct catalog *catalog, const struct retention *retention,
                            uint64_t now_ms)
{
    struct catalog_file **backups = calloc(catalog->count + 1, sizeof(struct catalog_file *));
    TL_ASSERT(backups != NULL);
    size_t count = 0;
    for (size_t i = 0; i < catalog->count; i++) {
        struct catalog_file *file = &catalog->files[i];
        file->is_selected = !file->is_segment;
        if (!file->is_segment && catalog_is_usable(file)) backups[count++] = file;
    }
    const struct catalog_file *newest = count > 0 ? backups[count - 1] : NULL;
    keep_backups(backups, count, retention);
    if (newest != NULL) expire_segments(catalog, backups, count, retention->hours_count);

    count = 0;
    for (size_t i = 0; i < catalog->count; i++) {
        struct catalog_file *file = &catalog->files[i];
        if (file->is_segment || file->is_incomplete) continue;
        if (file->is_described && file->defect != NULL) {
            /* The manifest of the newest backup remains, so that a restore notices the loss. */
            file->is_selected = newest != NULL && file < newest;
        } else if (file->exists && file->name_ms <= now_ms) {
            backups[count++] = file;
        } else if (file->exists && !file->is_described) {
            file->is_selected = false;
        }
    }
    qsort(backups, count, sizeof(struct catalog_file *), compare_name_times);
    keep_backups(backups, count, retention);
    free(backups);
}
