/* plan.c - see plan.h. */

#include "plan.h"

#include <inttypes.h>
#include <stdlib.h>

#define NEAREST_MAX 16u
/* A clock that was set back may stay slow, so the time after the step is in doubt too. */
#define CLOCK_DOUBT_MS HOUR_MS
#define CLOCK_STEP_MS_MIN 1000u /* above the usual difference between the clocks of two nodes */

#define FORKED "the history has forked, for example because copies of the disks were started"
#define DISORDERED                                                                              \
    "the times and the log indexes disagree near the target, because a clock was wrong or the " \
    "history has forked"

void plan_clear(struct plan *plan)
{
    free(plan->segments.all);
    strbuf_clear(&plan->error);
    *plan = (struct plan){};
}

/* Replaces the plan's error by a sentence, whose subject is the file unless that is NULL. Returns
 * false. */
static bool refuse(struct plan *plan, const struct catalog_file *file, const char *phrase)
{
    strbuf_cut(&plan->error, 0);
    if (file != NULL) strbuf_printf(&plan->error, "%s ", file->path);
    strbuf_add(&plan->error, bytes_of(phrase));
    return false;
}

static bool check(struct plan *plan, struct catalog *catalog, struct catalog_file *file)
{
    return catalog_check(catalog, file) ||
           refuse(plan, file, file->defect != NULL ? file->defect : "cannot be read");
}

static bool is_branch_end(const struct catalog_file *segment)
{
    return segment->next == NULL && !segment->is_superseded;
}

/* Returns the last LSN that all branches share, or UINT64_MAX if there is only one branch. */
static uint64_t find_fork(const struct catalog *catalog)
{
    uint64_t lsn = UINT64_MAX;
    const struct catalog_file *before = NULL;
    for (size_t i = 0; i < catalog->segments.count; i++) {
        const struct catalog_file *file = catalog->segments.all[i];
        if (file->is_superseded) continue;
        if (file->previous != before)
            lsn = TL_MIN(lsn, file->previous != NULL ? file->previous->name.lsn : 0);
        before = file;
    }
    for (size_t i = 0; i + 1 < catalog->backups.count; i++) {
        if (catalog_is_last_backup(catalog, catalog->backups.all[i])) return 0;
    }
    return lsn;
}

bool plan_is_forked(const struct catalog *catalog)
{
    return find_fork(catalog) != UINT64_MAX;
}

/* Reports a fork, or else the defective file that may have been planted to look like one. */
static bool refuse_fork(struct plan *plan, struct catalog *catalog)
{
    for (size_t i = 0, count = 0; i < catalog->segments.count && count < NEAREST_MAX; i++) {
        struct catalog_file *file = catalog->segments.all[i];
        count += is_branch_end(file);
        if (!is_branch_end(file) || check(plan, catalog, file)) continue;
        strbuf_add(&plan->error, bytes_of(", and would mean that the history has forked"));
        return false;
    }
    return refuse(plan, NULL, FORKED);
}

/* ---- from a backup to a segment ---- */

/* Follows the parents of the plan's last file back to the checked backup. */
static bool collect_segments(struct plan *plan, struct catalog *catalog,
                             struct catalog_file *backup)
{
    struct catalog_files *segments = &plan->segments;
    for (struct catalog_file *file = plan->last;; file = file->previous) {
        if (file->defect != NULL) return refuse(plan, file, file->defect);
        catalog_files_add(segments, file);
        if (file->name.from_lsn <= catalog_lsn_of(backup)) {
            if (!check(plan, catalog, file)) return false;
            TL_ASSERT(file->manifest != NULL && backup->manifest != NULL); /* Both are complete. */
            if (indexes_are_within(file->manifest->span.from, backup->manifest->span.to)) break;
        }
        if (catalog_previous(catalog, file) == NULL || !file->is_continuous)
            return refuse(plan, file, "follows a gap, so no backup leads to the target");
    }

    for (size_t i = 0, j = segments->count - 1; i < j; i++, j--) {
        struct catalog_file *later = segments->all[i];
        segments->all[i] = segments->all[j];
        segments->all[j] = later;
    }
    plan->backup = backup;
    return true;
}

bool plan_connect(struct plan *plan, struct catalog *catalog, struct catalog_file *backup,
                  struct catalog_file *last)
{
    plan_clear(plan);
    plan->last = last;
    return check(plan, catalog, backup) && check(plan, catalog, last) &&
           collect_segments(plan, catalog, backup);
}

/* Completes a plan that ends with this file, from the newest backup that is after neither the file
 * nor the revision. */
static bool end_with(struct plan *plan, struct catalog *catalog, struct catalog_file *last,
                     uint64_t revision)
{
    if (!check(plan, catalog, last)) return false;
    plan->backup = plan->last = last;
    if (last->name.kind == FILE_BACKUP) return true;

    /* A part is not consistent, so each of its groups may come from a later backup instead. */
    bool is_part = last->name.kind == FILE_PART;
    for (size_t i = catalog->backups.count; i-- > 0;) {
        struct catalog_file *backup = catalog->backups.all[i];
        if (backup->name.lsn > last->name.lsn && !is_part) continue;
        if (backup->name.revision > revision || !catalog_check(catalog, backup)) continue;
        const struct log_span *span = &backup->manifest->span;
        if (span->revision > revision) continue;
        if (is_part || indexes_are_within(span->to, last->manifest->span.to))
            return collect_segments(plan, catalog, backup);
    }
    return refuse(plan, NULL, "the target's restore point is older than the first intact backup");
}

/* ---- a named file ---- */

static struct catalog_file *find_path(const struct catalog_files *files, const char *path)
{
    for (size_t i = 0; i < files->count; i++) {
        if (strcmp(files->all[i]->path, path) == 0) return files->all[i];
    }
    return NULL;
}

static bool plan_path(struct plan *plan, struct catalog *catalog, const struct plan_target *target)
{
    const char *path = target->path;
    for (size_t i = 0; i < catalog->days_count; i++) {
        char day[FOLDER_NAME_BYTES];
        day_name_format(&catalog->days[i], day);
        if (strstr(path, day) != NULL) catalog_list_days(catalog, i, i + 1);
    }

    struct catalog_file *file = find_path(&catalog->backups, path);
    if (file == NULL) file = find_path(&catalog->segments, path);
    if (file == NULL) {
        /* A backup has checksums of its own, so the loss of its manifest need not be fatal. */
        file = find_path(&catalog->incomplete, path);
        if (file == NULL || file->name.kind != FILE_BACKUP)
            return refuse(plan, NULL, "the destination has no backup or segment of that name");
    }
    if (file->name.kind == FILE_PART && !target->has_all_entries)
        return refuse(plan, file, "has no restore point");
    return end_with(plan, catalog, file, UINT64_MAX);
}

/* ---- the newest state ---- */

/* Returns whether the backup has the data of the segment, and is not simply its base. */
static bool is_backup_newer(struct catalog *catalog, struct catalog_file *backup,
                            struct catalog_file *segment)
{
    if (!catalog_check(catalog, backup) || !catalog_check(catalog, segment))
        return catalog_lsn_of(backup) >= segment->name.lsn;

    /* Group 0 is read at another time than the data groups, so it does not decide. */
    const raft_index *saved = backup->manifest->span.to, *archived = segment->manifest->span.to;
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++) {
        if (saved[group] < archived[group]) return false;
    }
    return !indexes_are_within(saved, archived);
}

static bool plan_newest(struct plan *plan, struct catalog *catalog, bool has_all_entries)
{
    catalog_list_recent(catalog);
    if (plan_is_forked(catalog)) return refuse_fork(plan, catalog);
    struct catalog_file *backup = catalog_files_last(&catalog->backups), *end = NULL;
    if (backup == NULL) return refuse(plan, NULL, "the destination has no backup");

    for (size_t i = 0; i < catalog->segments.count; i++) {
        if (is_branch_end(catalog->segments.all[i])) end = catalog->segments.all[i];
    }
    /* A planted segment must not supersede the real one, so the end is always checked. */
    if (end != NULL && end->name.lsn > backup->name.lsn && !check(plan, catalog, end)) return false;
    struct catalog_file *last = end;
    while (last != NULL && last->name.kind == FILE_PART && !has_all_entries)
        last = catalog_previous(catalog, last);

    if (last == NULL || is_backup_newer(catalog, backup, last)) {
        if (!check(plan, catalog, backup)) return false;
        /* A copy of the cluster may have made the backup, while the original was archived. */
        if (last != NULL && file_is_point(&last->name) &&
            last->name.time_ms > backup->manifest->span.time_ms) {
            return refuse(plan, NULL, DISORDERED);
        }
        last = backup;
    }
    plan->has_later_entries = end != NULL && end->name.kind == FILE_PART &&
                              end->name.lsn > catalog_lsn_of(last) && !has_all_entries;
    return end_with(plan, catalog, last, UINT64_MAX);
}

/* ---- a time ---- */

struct plan_step plan_step_to(const struct catalog_file *point)
{
    struct plan_step step = {.from = point->previous, .is_continuous = point->is_continuous};
    for (; step.from != NULL && step.from->name.kind == FILE_PART; step.from = step.from->previous)
        step.is_continuous &= step.from->is_continuous;
    if (step.from == NULL) return step;

    step.current_ms =
        TL_MAX(step.from->name.time_ms, step.is_continuous ? point->name.current_ms : 0);
    bool is_regular = step.is_continuous && point->name.kind == FILE_POINT;
    step.covered_ms = is_regular ? TL_MAX(point->name.time_ms, step.current_ms) : step.current_ms;
    return step;
}

/* Returns how far the clock is known to have gone back before the restore point, or 0. */
static uint64_t step_back_ms(const struct catalog_file *point)
{
    uint64_t before_ms = TL_MAX(plan_step_to(point).current_ms, point->name.current_ms);
    return before_ms - TL_MIN(before_ms, point->name.time_ms);
}

/* Returns whether the clock was set back before the restore point, so that it has shown the time
 * twice or may still have been slow. A later correction cannot be told from an outage. */
static bool puts_in_doubt(const struct catalog_file *point, uint64_t time_ms)
{
    uint64_t step_ms = step_back_ms(point);
    uint64_t doubt_ms = step_ms + (step_ms >= CLOCK_STEP_MS_MIN ? CLOCK_DOUBT_MS : 0);
    return step_ms > 0 && time_ms >= point->name.time_ms &&
           time_ms <= point->name.time_ms + doubt_ms;
}

/* Lists the folders of the time's day, or else the first folder after that day, and their
 * neighbours. */
static void list_around(struct catalog *catalog, uint64_t time_ms)
{
    size_t first = SIZE_MAX, last = 0, later = catalog->days_count;
    for (size_t i = catalog->days_count; i-- > 0;) {
        if (catalog->days[i].day > time_ms / DAY_MS) later = i;
        if (catalog->days[i].day != time_ms / DAY_MS) continue;
        first = i;
        last = TL_MAX(last, i);
    }
    if (first == SIZE_MAX) first = last = later;
    catalog_list_days(catalog, first - (first > 0), last + 2);
}

/* Sets the restore points around a time. Returns false if a wrong clock leaves them in doubt. */
static bool find_time(struct plan *plan, const struct catalog *catalog, uint64_t time_ms,
                      struct catalog_file **out_before, struct catalog_file **out_after)
{
    for (size_t i = 0; i < catalog->segments.count; i++) {
        struct catalog_file *point = catalog->segments.all[i];
        if (!file_is_point(&point->name) || point->is_superseded) continue;
        if (puts_in_doubt(point, time_ms)) return false;
        if (point->name.time_ms > time_ms) {
            if (*out_after == NULL) *out_after = point;
            continue;
        }

        *out_before = point;
        uint64_t step_ms = step_back_ms(point);
        if (step_ms >= CLOCK_STEP_MS_MIN)
            plan->clock_step_ms = TL_MAX(plan->clock_step_ms, step_ms);
    }
    return true;
}

static bool plan_time(struct plan *plan, struct catalog *catalog, uint64_t time_ms)
{
    list_around(catalog, time_ms);
    struct catalog_file *before = NULL, *after = NULL;
    bool is_ordered = find_time(plan, catalog, time_ms, &before, &after);
    if ((after != NULL ? after->name.lsn : UINT64_MAX) > find_fork(catalog))
        return refuse_fork(plan, catalog);
    if (!is_ordered) return refuse(plan, NULL, DISORDERED);
    if (before == NULL)
        return refuse(plan, NULL, "the log archive does not reach back to that time");

    plan->current_ms = before->name.time_ms;
    if (time_ms > plan->current_ms) {
        if (after == NULL)
            return refuse(plan, NULL, "that time is after the end of the log archive");
        struct plan_step step = plan_step_to(after);
        if (step.from != before || !step.is_continuous)
            return refuse(plan, NULL, "that time lies in a gap");
        if (time_ms > step.covered_ms)
            return refuse(plan, NULL, "no restore point was stored near that time");
        plan->current_ms = step.current_ms;
        /* These names are the proof that the restore point was current. */
        for (struct catalog_file *file = after; file != before; file = file->previous) {
            if (!check(plan, catalog, file)) return false;
        }
    }
    return end_with(plan, catalog, before, UINT64_MAX);
}

/* ---- a revision ---- */

static struct catalog_file *find_revision(const struct catalog *catalog, uint64_t revision)
{
    for (size_t i = 0; i < catalog->segments.count; i++) {
        struct catalog_file *file = catalog->segments.all[i];
        if (file_is_point(&file->name) && !file->is_superseded && file->name.revision >= revision)
            return file;
    }
    return NULL;
}

static bool plan_revision(struct plan *plan, struct catalog *catalog, uint64_t revision)
{
    struct catalog_file *base = NULL;
    for (size_t i = catalog->backups.count; i-- > 0 && base == NULL;) {
        struct catalog_file *backup = catalog->backups.all[i];
        if ((backup->name.revision > revision && i > 0) || !catalog_check(catalog, backup))
            continue;
        if (backup->manifest->span.groups_count > 2)
            return refuse(plan, NULL, "a cluster with shards has no single revision; use --until");
        if (backup->manifest->span.revision <= revision) base = backup;
    }
    if (base == NULL) return refuse(plan, NULL, "that revision is before the first backup");

    size_t day = 0;
    while (day + 1 < catalog->days_count && catalog->days[day + 1].from_lsn <= base->name.lsn)
        day++;
    struct catalog_file *last = base->manifest->span.revision == revision ? base : NULL;
    do {
        catalog_list_days(catalog, day, day + 1);
        if (last == NULL) last = find_revision(catalog, revision);
    } while (last == NULL && ++day < catalog->days_count);

    /* Another branch may begin in the next folder. */
    catalog_list_days(catalog, day, day + 2);
    if (plan_is_forked(catalog)) return refuse_fork(plan, catalog);
    if (last == NULL)
        return refuse(plan, NULL, "that revision is after the end of the log archive");
    return end_with(plan, catalog, last, revision);
}

/* ---- the nearest restore points ---- */

static bool is_after(const struct catalog_file *file, const struct plan_target *target)
{
    if (target->revision != 0) return file->name.revision > target->revision;
    return target->time_ms != 0 && file->name.time_ms > target->time_ms;
}

/* Selects two neighbours if the target is between them. NULL is the beginning or the end. */
static void select_around(struct catalog_file *earlier, struct catalog_file *later,
                          const struct plan_target *target)
{
    bool is_earlier_after = earlier != NULL && is_after(earlier, target);
    bool is_later_after = later == NULL || is_after(later, target);
    bool is_set_back = later != NULL && puts_in_doubt(later, target->time_ms);
    if (is_earlier_after == is_later_after && !is_set_back) return;
    if (earlier != NULL) earlier->is_selected = true;
    if (later != NULL) later->is_selected = true;
}

static bool is_reachable(const struct catalog_file *segment, const struct plan_target *target)
{
    return target->has_all_entries ? segment->has_base && !segment->is_superseded
                                   : catalog_is_restorable(segment);
}

static struct catalog_file *last_reachable(struct catalog_file *segment,
                                           const struct plan_target *target)
{
    while (segment != NULL && !is_reachable(segment, target)) segment = segment->previous;
    return segment;
}

/* Adds a line for each selected file, and unselects the files. */
static void add_selected(struct strbuf *lines, struct catalog *catalog,
                         const struct catalog_files *files)
{
    for (size_t i = 0, count = 0; i < files->count; i++) {
        struct catalog_file *file = files->all[i];
        if (file->is_selected && count++ < NEAREST_MAX && catalog_check(catalog, file)) {
            strbuf_printf(lines, "\n  %s", time_text_of(file->name.time_ms).text);
            const struct manifest *manifest = file->manifest;
            TL_ASSERT(manifest != NULL); /* The file is complete. */
            if (file->name.kind != FILE_PART)
                strbuf_printf(lines, ", revision %" PRIu64, manifest->span.revision);
            if (manifest->host[0] != '\0') strbuf_printf(lines, ", stored by %s", manifest->host);
            strbuf_printf(lines, ": %s", file->path);
        }
        file->is_selected = false;
    }
}

void plan_add_nearest(struct plan *plan, struct catalog *catalog, const struct plan_target *target)
{
    struct catalog_file *earlier = NULL;
    for (size_t i = 0; i < catalog->backups.count; i++) {
        struct catalog_file *backup = catalog->backups.all[i];
        if (backup->defect != NULL) continue;
        select_around(earlier, backup, target);
        if (catalog_is_last_backup(catalog, backup)) select_around(backup, NULL, target);
        earlier = backup;
    }
    select_around(earlier, NULL, target);
    add_selected(&plan->error, catalog, &catalog->backups);

    catalog_update_bases(catalog);
    for (size_t i = 0; i < catalog->segments.count; i++) {
        struct catalog_file *file = catalog->segments.all[i];
        if (is_reachable(file, target))
            select_around(last_reachable(file->previous, target), file, target);
        if (is_branch_end(file)) select_around(last_reachable(file, target), NULL, target);
    }
    add_selected(&plan->error, catalog, &catalog->segments);
}

/* ---- any target ---- */

static bool plan_target(struct plan *plan, struct catalog *catalog,
                        const struct plan_target *target)
{
    if (target->path != NULL) return plan_path(plan, catalog, target);
    if (target->time_ms != 0) return plan_time(plan, catalog, target->time_ms);
    if (target->revision != 0) return plan_revision(plan, catalog, target->revision);
    return plan_newest(plan, catalog, target->has_all_entries);
}

bool plan_make(struct plan *plan, struct catalog *catalog, const struct plan_target *target)
{
    plan_clear(plan);
    bool is_made = plan_target(plan, catalog, target);
    if (!catalog->has_failed) return is_made;
    return refuse(plan, NULL, "the destination cannot be read, so nothing was chosen");
}
