/* retention.c - see retention.h.
 *
 * The retention reads no clock. Ages are counted back from the backup with the newest data, and
 * only hours, days and weeks with a backup count, so an outage expires nothing.
 *
 * Only a few manifests are read: those of the newest backup, of the backup at which the archive
 * begins, and of the successor of each expired backup. Planted names can thus fill the periods
 * without a backup, but cannot expire a backup that the calendar keeps.
 */

#include "retention.h"

#include <stdlib.h>

#define EPOCH_WEEKDAY 3u /* 1 January 1970 was three days after a Monday. */

/* A length of time of which backups are kept. */
struct period {
    uint64_t length_ms;
    uint64_t offset_ms;
    uint32_t count;
    bool keeps_all; /* false if only the last backup of each period is kept */
};

static uint64_t period_of(const struct period *period, const struct catalog_file *backup)
{
    return (backup->name.time_ms + period->offset_ms) / period->length_ms;
}

/* Unselects the backups of the latest periods. There is at least one backup. */
static void keep_periods(const struct catalog_files *backups, const struct period *period)
{
    uint64_t newest = period_of(period, backups->all[backups->count - 1]);
    size_t rank = 0;
    for (size_t i = backups->count; i-- > 0;) {
        /* Backups that alternate between two clocks count each of their periods only once. */
        uint64_t own = period_of(period, backups->all[i]);
        size_t same = i + 1;
        while (same < backups->count && period_of(period, backups->all[same]) != own) same++;
        rank += same == backups->count;

        bool is_last = same == backups->count || same > i + 1;
        bool is_recent = rank <= period->count || (own <= newest && newest - own < period->count);
        if (is_recent && (is_last || period->keeps_all)) backups->all[i]->is_selected = false;
    }
}

/* Returns the number of backups up to the newest backup that is at least this many hours old. The
 * largest step between two backups does not count, because a wrong clock may have caused it. */
static size_t count_old(const struct catalog_files *backups, uint32_t hours_count)
{
    uint64_t newest_ms = backups->all[backups->count - 1]->name.time_ms;
    uint64_t later_ms = newest_ms, step_ms = 0;
    for (size_t count = backups->count; count > 0; count--) {
        uint64_t time_ms = backups->all[count - 1]->name.time_ms;
        if (later_ms > time_ms) step_ms = TL_MAX(step_ms, later_ms - time_ms);
        if (time_ms + step_ms + hours_count * HOUR_MS <= newest_ms) return count;
        later_ms = time_ms;
    }
    return 0;
}

/* Selects those of the backups that the rules do not keep. Returns the base, at which the archive
 * begins, or NULL if no backup is old enough. */
static struct catalog_file *apply_rules(const struct catalog *catalog,
                                        const struct catalog_files *backups,
                                        const struct retention *retention)
{
    size_t old_count = count_old(backups, retention->hours_count);
    for (size_t i = 0; i < backups->count; i++) backups->all[i]->is_selected = i < old_count;
    if (old_count == 0) return NULL;
    struct catalog_file *base = backups->all[old_count - 1];
    if (catalog->days_count > 0 || old_count == backups->count) base->is_selected = false;

    const struct period periods[] = {
        {HOUR_MS, 0, retention->hours_count, true},
        {DAY_MS, 0, retention->days_count, false},
        {7u * DAY_MS, EPOCH_WEEKDAY * DAY_MS, retention->weeks_count, false},
    };
    for (size_t i = 0; i < TL_COUNT_OF(periods); i++) keep_periods(backups, &periods[i]);
    return base;
}

/* Returns whether the backups that the selection relies on are intact. */
static bool check_witnesses(struct catalog *catalog, const struct catalog_files *backups,
                            const struct catalog_file *base)
{
    bool is_intact = true;
    for (size_t i = 0; i < backups->count; i++) {
        if (backups->all[i] == base || i == backups->count - 1 ||
            (i > 0 && backups->all[i - 1]->is_selected))
            is_intact &= catalog_check(catalog, backups->all[i]);
    }
    return is_intact;
}

/* Selects the expired backups, and returns the backup at which the archive begins, or NULL. */
static const struct catalog_file *select_backups(struct catalog *catalog,
                                                 const struct retention *retention)
{
    const struct catalog_files *all = &catalog->backups;
    if (all->count == 0) return NULL;

    /* A backup with a defect displaces no other backup. It is kept as long as an intact backup
     * would be, because it may only be from before the signatures. */
    (void)apply_rules(catalog, all, retention);
    struct catalog_files intact = {};
    const struct catalog_file *base = NULL;
    do {
        intact.count = 0;
        for (size_t i = 0; i < all->count; i++) {
            if (all->all[i]->defect == NULL) catalog_files_add(&intact, all->all[i]);
        }
        base = intact.count > 0 ? apply_rules(catalog, &intact, retention) : NULL;
    } while (base != NULL && !check_witnesses(catalog, &intact, base) && !catalog->has_failed);

    for (size_t i = 0; i < all->count && base == NULL; i++) all->all[i]->is_selected = false;
    free(intact.all);
    return base;
}

/* Returns whether a later backup shows that a backup without a manifest has once been complete. */
static bool is_parent(const struct catalog *catalog, const struct catalog_file *backup)
{
    for (size_t i = 0; i < catalog->backups.count; i++) {
        if (catalog->backups.all[i]->name.parent == backup->name.id) return true;
    }
    return false;
}

bool retention_select_backups(struct catalog *catalog, const struct retention *retention)
{
    (void)select_backups(catalog, retention);
    for (size_t i = 0; i < catalog->incomplete.count; i++) {
        struct catalog_file *file = catalog->incomplete.all[i];
        if (file->name.kind == FILE_BACKUP) file->is_selected = !is_parent(catalog, file);
    }
    return !catalog->has_failed;
}

/* Returns the LSN of the last listed restore point that the backup contains, or 0. */
static uint64_t find_contained(struct catalog *catalog, const struct catalog_file *backup)
{
    for (size_t i = catalog->segments.count; i-- > 0;) {
        struct catalog_file *point = catalog->segments.all[i];
        if (!file_is_point(&point->name) || point->name.lsn > backup->name.lsn) continue;
        if (!catalog_check(catalog, point) ||
            indexes_are_within(point->manifest->span.to, backup->manifest->span.to)) {
            return point->name.lsn;
        }
    }
    return 0;
}

static void select_up_to(const struct catalog_files *files, uint64_t lsn)
{
    for (size_t i = 0; i < files->count; i++) {
        struct catalog_file *file = files->all[i];
        if (file->name.kind != FILE_BACKUP) file->is_selected = file->name.lsn <= lsn;
    }
}

bool retention_select_segments(struct catalog *catalog, const struct retention *retention)
{
    const struct catalog_file *base = select_backups(catalog, retention);
    if (base == NULL || catalog->has_failed) return !catalog->has_failed;

    size_t end = 0;
    while (end < catalog->days_count && catalog->days[end].from_lsn < base->name.lsn) end++;
    catalog_list_days(catalog, 0, end);
    uint64_t lsn = find_contained(catalog, base);
    select_up_to(&catalog->segments, lsn);
    select_up_to(&catalog->incomplete, lsn);
    return !catalog->has_failed;
}
