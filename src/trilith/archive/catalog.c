/* catalog.c - see catalog.h. */

#include "catalog.h"

#include <inttypes.h>
#include <stdlib.h>
#include <time.h>

#define NAME_TIME_BYTES 17u /* the time at the beginning of a name, and the hyphen after it */
#define NAME_CLUSTER_BYTES 16u

/* ---- building ---- */

static bool skip_text(const char **at, const char *text)
{
    if (strncmp(*at, text, strlen(text)) != 0) return false;
    *at += strlen(text);
    return true;
}

bool catalog_parse_name(struct bytes name, struct catalog_file *out_file)
{
    *out_file = (struct catalog_file){.exists = false};
    if (name.count >= sizeof out_file->name) return false;
    memcpy(out_file->name, name.data, name.count);
    struct tm time = {.tm_sec = 0};
    const char *at = strptime(out_file->name, "%Y%m%dT%H%M%SZ-", &time);
    if (at != out_file->name + NAME_TIME_BYTES || time.tm_year < 70 ||
        strspn(at, "0123456789abcdef") != NAME_CLUSTER_BYTES) {
        return false;
    }
    out_file->name_ms = (uint64_t)timegm(&time) * 1000u;
    at += NAME_CLUSTER_BYTES;
    size_t digits_count = at[0] == '.' ? strspn(at + 1, "0123456789") : 0;
    out_file->is_renamed = digits_count == 0;
    if (!out_file->is_renamed) at += 1 + digits_count;
    out_file->is_segment = !out_file->is_renamed && skip_text(&at, ".segment.zst");
    if (!out_file->is_segment && !skip_text(&at, ".backup.zst")) return false;
    return at[0] == '\0' || strcmp(at, ".age") == 0;
}

/* Sets the file's manifest if that is valid, and returns the file's defect. */
static const char *describe(struct catalog_file *file, struct bytes content,
                            const struct manifest_keys *keys)
{
    struct manifest manifest;
    const char *defect = manifest_decode(content, keys, &manifest);
    if (defect != NULL) return defect;
    char id[HASH_TEXT_BYTES];
    store_id_format(&manifest.span.cluster_id, id);
    if (strcmp(manifest.name, file->name) != 0 ||
        strncmp(id, file->name + NAME_TIME_BYTES, NAME_CLUSTER_BYTES) != 0) {
        return "has the manifest of another file";
    }
    file->manifest = manifest;
    file->is_described = true;
    if (!file->exists) return "is missing";
    return file->bytes == manifest.bytes ? NULL : "is damaged, replaced or unreadable";
}

void catalog_add(struct catalog *catalog, const struct catalog_file *file,
                 const struct bytes *manifest)
{
    if (catalog->count == catalog->capacity) {
        catalog->capacity = 2 * catalog->capacity + 16;
        catalog->files = reallocarray(catalog->files, catalog->capacity, sizeof *file);
        TL_ASSERT(catalog->files != NULL);
    }
    struct catalog_file *added = &catalog->files[catalog->count++];
    *added = *file;
    if (manifest != NULL) {
        added->defect = describe(added, *manifest, &catalog->keys);
    } else if (!file->is_renamed || file->bytes == 0) {
        added->is_incomplete = true;
        added->defect = "is incomplete, or its manifest is missing";
    } else if (catalog->keys.count > 0) {
        added->defect = "is not signed";
    }
}

static int compare_numbers(uint64_t a, uint64_t b)
{
    return (a > b) - (a < b);
}

/* Compares the ends of two spans. Of two restore points, one has the higher index in all tablets,
 * so the sum orders them. */
static int compare_indexes(const struct log_span *a, const struct log_span *b)
{
    uint64_t a_sum = 0, b_sum = 0;
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++) {
        a_sum += a->to[group];
        b_sum += b->to[group];
    }
    return a_sum != b_sum ? compare_numbers(a_sum, b_sum) : compare_numbers(a->to[0], b->to[0]);
}

static int compare_files(const void *one, const void *other)
{
    const struct catalog_file *a = one, *b = other;
    int order = compare_numbers(a->manifest.span.timeline, b->manifest.span.timeline);
    if (order == 0) order = compare_indexes(&a->manifest.span, &b->manifest.span);
    return order != 0 ? order : strcmp(a->name, b->name);
}

/* Returns whether the file is a segment that can be applied after a replay of the backup has
 * reached these indexes, and if so, advances them. */
static bool advance(const struct catalog_file *backup, const struct catalog_file *file,
                    raft_index *reach)
{
    const struct log_span *span = &file->manifest.span;
    if (!file->is_segment || !catalog_is_usable(file)) return false;
    if (span->timeline != backup->manifest.span.timeline) return false;
    if (!indexes_are_within(span->from, reach)) return false;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++)
        reach[group] = TL_MAX(reach[group], span->to[group]);
    return true;
}

void catalog_finish(struct catalog *catalog)
{
    if (catalog->count == 0) return;
    qsort(catalog->files, catalog->count, sizeof *catalog->files, compare_files);
    for (size_t i = 0; i < catalog->count; i++) {
        struct catalog_file *backup = &catalog->files[i];
        if (backup->is_segment || !catalog_is_usable(backup)) continue;
        backup->base = backup;
        memcpy(backup->reach, backup->manifest.span.to, sizeof backup->reach);
        for (size_t j = 0; j < catalog->count; j++) {
            struct catalog_file *file = &catalog->files[j];
            if (advance(backup, file, backup->reach) &&
                indexes_are_within(backup->manifest.span.to, file->manifest.span.to)) {
                file->base = backup;
            }
        }
    }
}

void catalog_clear(struct catalog *catalog)
{
    manifest_keys_clear(&catalog->keys);
    free(catalog->files);
    *catalog = (struct catalog){.count = 0};
}

/* ---- writing ---- */

uint64_t catalog_timeline(const struct catalog *catalog)
{
    return catalog->count > 0 ? catalog->files[catalog->count - 1].manifest.span.timeline : 0;
}

uint64_t catalog_timeline_of(const struct catalog *catalog, const struct log_span *backup)
{
    if (catalog_timeline(catalog) == 0) return 1;
    /* A backup contains all committed entries, unless the cluster's disks were set back. */
    const struct log_span *last = &catalog->files[catalog->count - 1].manifest.span;
    return last->timeline + !indexes_are_within(last->to, backup->to);
}

const struct catalog_file *catalog_end(const struct catalog *catalog)
{
    uint64_t timeline = catalog_timeline(catalog);
    const struct catalog_file *end = NULL;
    for (size_t i = 0; i < catalog->count && timeline != 0; i++) {
        const struct catalog_file *file = &catalog->files[i];
        if (!catalog_is_usable(file) || file->manifest.span.timeline != timeline) continue;
        if (file->is_segment || end == NULL || !end->is_segment) end = file;
    }
    return end;
}

bool catalog_is_end_restorable(const struct catalog *catalog)
{
    const struct catalog_file *end = catalog_end(catalog);
    for (size_t i = 0; i < catalog->count && end != NULL; i++) {
        const struct catalog_file *file = &catalog->files[i];
        if (file->base == file && file->manifest.span.timeline == end->manifest.span.timeline &&
            indexes_are_within(end->manifest.span.to, file->reach)) {
            return true;
        }
    }
    return false;
}

/* ---- restoring ---- */

bool catalog_is_restorable(const struct catalog_file *file)
{
    return file->base != NULL && file->manifest.span.time_ms != 0;
}

bool catalog_is_continuous(const struct catalog_file *earlier, const struct catalog_file *later)
{
    const struct log_span *from = &earlier->manifest.span, *to = &later->manifest.span;
    /* An idle cluster stores backups, but no segments that connect them. */
    return from->timeline == to->timeline &&
           (from->revision == to->revision || indexes_are_within(to->to, earlier->base->reach));
}

void catalog_format_time(uint64_t time_ms, char out_text[CATALOG_TIME_TEXT_BYTES])
{
    time_t seconds = (time_t)(time_ms / 1000u);
    struct tm time = {.tm_sec = 0};
    (void)gmtime_r(&seconds, &time); /* The year of 64 bits of milliseconds fits into an int. */
    size_t count = strftime(out_text, CATALOG_TIME_TEXT_BYTES, "%FT%T", &time);
    (void)snprintf(out_text + count, CATALOG_TIME_TEXT_BYTES - count, ".%03uZ",
                   (unsigned)(time_ms % 1000u));
}

/* Returns whether a file has newer data than another. A writer that cannot read all manifests
 * chooses too low a timeline, so timelines do not count if the indexes and the clock agree, or if
 * a timeline is unknown. */
static bool is_newer(const struct catalog_file *file, const struct catalog_file *other)
{
    const struct log_span *a = &file->manifest.span, *b = &other->manifest.span;
    int by_indexes = compare_indexes(a, b);
    bool uses_indexes = a->timeline == 0 || b->timeline == 0 ||
                        by_indexes == compare_numbers(file->name_ms, other->name_ms);
    return by_indexes != 0 && uses_indexes ? by_indexes > 0 : file > other;
}

/* Appends a sentence about a file to an error, and returns NULL. */
static const struct catalog_file *refuse(struct text *error, const char *subject,
                                         const char *phrase)
{
    text_add(error, bytes_of(subject));
    text_add_byte(error, ' ');
    text_add(error, bytes_of(phrase));
    return NULL;
}

static const struct catalog_file *find_named(const struct catalog *catalog, const char *name,
                                             struct text *error)
{
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_file *file = &catalog->files[i];
        if (file->is_segment || strcmp(file->name, name) != 0) continue;
        return file->defect == NULL ? file : refuse(error, name, file->defect);
    }
    return refuse(error, "the destination has no backup", name);
}

/* Returns the last backup by its name, for a destination without valid manifests. */
static const struct catalog_file *find_last_name(const struct catalog *catalog, uint64_t now_ms,
                                                 struct text *error)
{
    for (size_t i = catalog->count; i-- > 0;) {
        const struct catalog_file *file = &catalog->files[i];
        if (file->is_incomplete) continue;
        if (file->defect != NULL) return refuse(error, file->name, file->defect);
        if (file->name_ms <= now_ms) return file;
        return refuse(error, file->name,
                      "is dated in the future, and may not be the newest backup; name a backup");
    }
    return refuse(error, "the destination", "has no backup");
}

/* Returns a file that cannot be restored, but may have data after `last` and up to `until_ms`. */
static const struct catalog_file *find_obstacle(const struct catalog *catalog,
                                                const struct catalog_file *last, uint64_t until_ms)
{
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_file *file = &catalog->files[i];
        if (file->is_described) {
            bool is_needed = file->defect != NULL || file->manifest.span.time_ms != 0;
            if (is_needed && file->base == NULL && (last == NULL || is_newer(file, last)))
                return file;
        } else if (!file->is_incomplete && file->name_ms <= until_ms) {
            if (last == NULL || file->name_ms >= last->name_ms) return file;
        }
    }
    return NULL;
}

static void add_restore_point(struct text *error, const char *side, const struct catalog_file *file)
{
    if (file == NULL) return;
    char time[CATALOG_TIME_TEXT_BYTES];
    catalog_format_time(file->manifest.span.time_ms, time);
    text_add_format(error, "; the nearest %s restore point is --until %s", side, time);
}

static const struct catalog_file *find_time(const struct catalog *catalog, uint64_t until_ms,
                                            struct text *error)
{
    const struct catalog_file *last = NULL, *next = NULL;
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_file *file = &catalog->files[i];
        if (!catalog_is_restorable(file) || file->manifest.span.time_ms > until_ms) continue;
        /* An exact time names its restore point, even if a clock was wrong. */
        if (file->manifest.span.time_ms == until_ms) return file;
        if (last == NULL || is_newer(file, last)) last = file;
    }
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_file *file = &catalog->files[i];
        if (!catalog_is_restorable(file) || (last != NULL && !is_newer(file, last))) continue;
        if (next == NULL || is_newer(next, file)) next = file;
    }
    const struct catalog_file *obstacle = find_obstacle(catalog, last, until_ms);
    if (last != NULL && (next != NULL ? catalog_is_continuous(last, next) : obstacle == NULL))
        return last;
    if (next != NULL || obstacle == NULL) {
        (void)refuse(error, "the requested time",
                     last != NULL ? "lies in a gap" : "is before the first restore point");
    } else if (obstacle->defect != NULL) {
        (void)refuse(error, obstacle->name, obstacle->defect);
    } else {
        (void)refuse(error, obstacle->name,
                     obstacle->is_described
                         ? "lies after a gap, and no backup leads to it"
                         : "has no manifest, so it can be restored only by its name");
    }
    add_restore_point(error, "earlier", last);
    add_restore_point(error, "later", next);
    return NULL;
}

/* Selects the segments that lead from the plan's backup to its last file. If that is NULL, it
 * becomes the first restore point that has the revision, if there is one. */
static void select_segments(struct catalog *catalog, uint64_t revision, struct catalog_plan *plan)
{
    raft_index reach[BACKUP_GROUPS_MAX];
    memcpy(reach, plan->backup->manifest.span.to, sizeof reach);
    for (size_t i = 0; i < catalog->count && plan->last != plan->backup; i++) {
        struct catalog_file *file = &catalog->files[i];
        file->is_selected = !indexes_are_within(file->manifest.span.to, reach) &&
                            advance(plan->backup, file, reach);
        if (plan->last == NULL && file->is_selected && file->manifest.span.revision >= revision)
            plan->last = file;
        if (plan->last == file) return;
    }
}

static bool plan_revision(struct catalog *catalog, uint64_t revision, struct catalog_plan *plan,
                          struct text *error)
{
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_file *file = &catalog->files[i];
        if (file->manifest.span.groups_count > 2) {
            (void)refuse(error, "a cluster with shards", "has no single revision; use --until");
            return false;
        }
        if (file->base == file && file->manifest.span.revision <= revision) plan->backup = file;
    }
    if (plan->backup != NULL) {
        if (plan->backup->manifest.span.revision == revision) plan->last = plan->backup;
        select_segments(catalog, revision, plan);
    }
    if (plan->last != NULL) return true;
    uint64_t earlier = 0, later = UINT64_MAX;
    for (size_t i = 0; i < catalog->count; i++) {
        if (!catalog_is_restorable(&catalog->files[i])) continue;
        uint64_t other = catalog->files[i].manifest.span.revision;
        if (other < revision) earlier = TL_MAX(earlier, other);
        if (other > revision) later = TL_MIN(later, other);
    }
    text_add_format(error, "revision %" PRIu64 " is not in the archive", revision);
    if (earlier != 0) text_add_format(error, "; the nearest earlier revision is %" PRIu64, earlier);
    if (later != UINT64_MAX)
        text_add_format(error, "; the nearest later revision is %" PRIu64, later);
    return false;
}

bool catalog_plan(struct catalog *catalog, const struct catalog_target *target, uint64_t now_ms,
                  struct catalog_plan *out_plan, struct text *out_error)
{
    *out_plan = (struct catalog_plan){.backup = NULL};
    bool has_manifests = false;
    for (size_t i = 0; i < catalog->count; i++) {
        catalog->files[i].is_selected = false;
        has_manifests |= catalog->files[i].is_described;
    }
    if (target->revision != 0) return plan_revision(catalog, target->revision, out_plan, out_error);
    const struct catalog_file *last;
    if (target->name != NULL) {
        last = find_named(catalog, target->name, out_error);
    } else if (target->time_ms != 0 || has_manifests) {
        last = find_time(catalog, target->time_ms != 0 ? target->time_ms : UINT64_MAX, out_error);
    } else {
        last = find_last_name(catalog, now_ms, out_error);
    }
    if (last == NULL) return false;
    *out_plan = (struct catalog_plan){.backup = last->is_segment ? last->base : last, .last = last};
    select_segments(catalog, 0, out_plan);
    return true;
}
