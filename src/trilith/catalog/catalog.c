/* catalog.c - see catalog.h. */

#include "catalog.h"

#include <jansson.h>
#include <stdlib.h>

#include "trilith/base/alloc.h"

/* An archiver looks for the files of other archivers far more often than after this many
 * segments. */
#define RECENT_SEGMENTS 256u
#define TIMELINE_DIGITS_MAX 9u

/* ---- arrays of files ---- */

void catalog_files_add(struct catalog_files *files, struct catalog_file *file)
{
    files->all = array_grow(files->all, (uint32_t)files->count, sizeof(struct catalog_file *));
    files->all[files->count++] = file;
}

static int compare_files(const void *one, const void *other)
{
    const struct catalog_file *const *a = one, *const *b = other;
    int order = TL_COMPARE((*a)->name.lsn, (*b)->name.lsn);
    return order != 0 ? order : strcmp((*a)->path, (*b)->path);
}

static int compare_ids(const void *one, const void *other)
{
    const struct catalog_file *const *a = one, *const *b = other;
    return TL_COMPARE((*a)->name.id, (*b)->name.id);
}

static void sort_files(struct catalog_files *files, int (*compare)(const void *, const void *))
{
    if (files->count > 0) qsort(files->all, files->count, sizeof(struct catalog_file *), compare);
}

static void free_files(struct catalog_files *files)
{
    for (size_t i = 0; i < files->count; i++) {
        free(files->all[i]->manifest);
        free(files->all[i]);
    }
    free(files->all);
}

/* ---- linking ---- */

/* Returns the segment's parent, or NULL. A parent must come earlier, so that there is no cycle. */
static struct catalog_file *find_parent(const struct catalog_files *by_id,
                                        const struct catalog_file *segment)
{
    const struct catalog_file wanted = {.name.id = segment->name.parent}, *key = &wanted;
    struct catalog_file **found =
        bsearch(&key, by_id->all, by_id->count, sizeof(struct catalog_file *), compare_ids);
    return found != NULL && compare_files(found, &segment) < 0 ? *found : NULL;
}

/* Marks the branch that ends with `last` if it is the last upload of an archiver that had lost its
 * claim. Such a branch was read before the successor's first segment, and has at most one restore
 * point. `root` is the latest segment without a previous segment. */
static void maybe_supersede(struct catalog_file *last, const struct catalog_file *root)
{
    const struct catalog_file *first = last;
    uint32_t points_count = file_is_point(&last->name);
    while (first->is_continuous && first->previous->successors_count == 1 && points_count <= 1) {
        first = first->previous;
        points_count += file_is_point(&first->name);
    }

    const struct catalog_file *winner = first->previous != NULL ? first->previous->next : root;
    if (points_count > 1 || winner == first || winner->name.parent != first->name.parent ||
        winner->name.time_ms < last->name.time_ms) {
        return;
    }
    for (struct catalog_file *file = last; file != first->previous; file = file->previous)
        file->is_superseded = true;
}

/* Returns whether an intact backup began after the segment, by the log and by the clock. */
static bool has_later_backup(struct catalog *catalog, const struct file_name *segment)
{
    for (size_t i = catalog->backups.count; i-- > 0;) {
        struct catalog_file *backup = catalog->backups.all[i];
        if (backup->name.lsn < segment->lsn || backup->name.time_ms <= segment->time_ms) continue;
        if (catalog_check(catalog, backup)) return true;
    }
    return false;
}

/* Marks the branches that end before a backup, except the longest. They repeat the same log, or
 * else the writer of that backup would have begun another timeline. */
static void supersede_duplicates(struct catalog *catalog)
{
    const struct catalog_files *segments = &catalog->segments;
    bool has_longer = false;
    for (size_t i = segments->count; i-- > 0;) {
        struct catalog_file *file = segments->all[i];
        if (has_longer && file->successors_count == 0 && !file->is_superseded)
            file->is_superseded = has_later_backup(catalog, &file->name);
        has_longer |= !file->is_superseded;
        if (file->is_superseded && file->previous != NULL) file->previous->successors_count--;
    }
    for (size_t i = 0; i < segments->count; i++) {
        struct catalog_file *file = segments->all[i], *previous = file->previous;
        if (previous != NULL && previous->next->is_superseded) previous->next = file;
    }
}

static void link_segments(struct catalog *catalog)
{
    struct catalog_files *segments = &catalog->segments, by_id = {};
    sort_files(segments, compare_files);
    for (size_t i = 0; i < segments->count; i++) catalog_files_add(&by_id, segments->all[i]);
    sort_files(&by_id, compare_ids);

    struct catalog_file *root = NULL, *orphan = NULL;
    for (size_t i = 0; i < segments->count; i++) {
        struct catalog_file *file = segments->all[i];
        file->next = NULL;
        file->successors_count = 0;
        file->is_superseded = false;
        file->previous = find_parent(&by_id, file);
        file->is_continuous =
            file->previous != NULL && file->previous->name.lsn == file->name.from_lsn;

        /* Two segments with the same missing parent are still two branches. */
        if (file->previous == NULL) {
            if (orphan != NULL) {
                bool is_sibling = orphan->name.parent == file->name.parent;
                file->previous = is_sibling ? orphan->previous : segments->all[i - 1];
            }
            orphan = file;
        }

        struct catalog_file **latest = file->previous != NULL ? &file->previous->next : &root;
        if (*latest == NULL || (*latest)->name.time_ms <= file->name.time_ms) *latest = file;
        if (file->previous != NULL) file->previous->successors_count++;
    }
    free(by_id.all);

    for (size_t i = 0; i < segments->count && root != NULL; i++) {
        if (segments->all[i]->next == NULL) maybe_supersede(segments->all[i], root);
    }
    supersede_duplicates(catalog);
    catalog_update_bases(catalog);
}

bool catalog_is_within_chain(const struct catalog_file *backup, uint64_t chain_lsn)
{
    /* A backup that was running when the chain began may have some groups from before the chain. */
    return backup->name.lsn >= chain_lsn || catalog_lsn_of(backup) == chain_lsn;
}

static bool find_base(const struct catalog *catalog, const struct catalog_file *segment)
{
    for (size_t i = 0; i < catalog->backups.count; i++) {
        const struct catalog_file *backup = catalog->backups.all[i];
        if (backup->defect == NULL && catalog_is_within_chain(backup, segment->chain_lsn) &&
            catalog_lsn_of(backup) <= segment->name.lsn) {
            return true;
        }
    }
    return false;
}

void catalog_update_bases(struct catalog *catalog)
{
    for (size_t i = 0; i < catalog->segments.count; i++) {
        struct catalog_file *file = catalog->segments.all[i];
        const struct catalog_file *previous = file->previous;
        bool is_chained = previous != NULL && file->is_continuous && previous->defect == NULL;
        file->chain_lsn = is_chained ? previous->chain_lsn : file->name.from_lsn;
        /* The days that are not listed are assumed to have no gap. */
        if (previous == NULL && catalog->listed_begin > 0)
            file->chain_lsn = catalog->days[0].from_lsn;
        file->has_base = file->defect == NULL &&
                         ((is_chained && previous->has_base) || find_base(catalog, file));
    }
}

/* ---- listing ---- */

static uint64_t size_of(const json_t *listing, const char *name, const char *suffix)
{
    char key[FILE_NAME_BYTES + sizeof MANIFEST_SUFFIX];
    (void)snprintf(key, sizeof key, "%s%s", name, suffix);
    return (uint64_t)json_integer_value(json_object_get(listing, key));
}

/* Returns whether a file is in the right folder. Copies of old segments in a planted last folder
 * would otherwise hide the end of the archive. */
static bool belongs_in(const struct file_name *name, const struct day_name *day)
{
    if (day == NULL) return name->kind == FILE_BACKUP;
    return name->kind != FILE_BACKUP && name->time_ms / DAY_MS == day->day &&
           name->from_lsn >= day->from_lsn;
}

/* Adds the file that has a listed name, or whose manifest has that name. `day` is NULL for the
 * timeline's own folder. Names of other kinds are ignored. */
static void add_file(struct catalog *catalog, const struct day_name *day, const char *folder,
                     const json_t *listing, const char *listed)
{
    const char *suffix = strrchr(listed, '.');
    bool is_manifest = suffix != NULL && strcmp(suffix, MANIFEST_SUFFIX) == 0;
    size_t count = is_manifest ? (size_t)(suffix - listed) : strlen(listed);
    char name[FILE_NAME_BYTES] = "";
    if (count >= sizeof name) return;
    memcpy(name, listed, count);
    if (is_manifest && json_object_get(listing, name) != NULL) return;

    struct file_name parsed;
    if (!file_name_parse(name, &parsed) || !belongs_in(&parsed, day)) return;

    struct catalog_file *file = xmalloc(sizeof *file);
    *file = (struct catalog_file){.name = parsed,
                                  .exists = !is_manifest,
                                  .defect = is_manifest ? "is missing" : NULL,
                                  .bytes = size_of(listing, name, ""),
                                  .manifest_bytes = size_of(listing, name, MANIFEST_SUFFIX)};
    (void)snprintf(file->path, sizeof file->path, "%s%s", folder, name);
    if (day != NULL) file->day = *day;

    /* A crash may leave an empty manifest. */
    bool is_complete = file->manifest_bytes > 0;
    catalog_files_add(!is_complete                     ? &catalog->incomplete
                      : file->name.kind == FILE_BACKUP ? &catalog->backups
                                                       : &catalog->segments,
                      file);
}

static void add_day(struct catalog *catalog, const char *listed)
{
    struct day_name day;
    if (!day_name_parse(listed, &day)) return;
    catalog->days = xreallocarray(catalog->days, catalog->days_count + 1, sizeof day);
    catalog->days[catalog->days_count++] = day;
}

static void add_tenure(struct catalog *catalog, const char *listed)
{
    uint64_t id;
    if (!tenure_name_parse(listed, &id)) return;
    strbuf_printf(&catalog->tenures, "%s%s\n", catalog->folder, listed);
    catalog->writers_sum += id;
}

static void list_folder(struct catalog *catalog, const struct day_name *day)
{
    if (catalog->has_failed) return;
    char day_text[FOLDER_NAME_BYTES] = "", folder[2 * FOLDER_NAME_BYTES];
    if (day != NULL) day_name_format(day, day_text);
    (void)snprintf(folder, sizeof folder, "%s%s", catalog->folder, day_text);
    json_t *listing = catalog->source.list(catalog->source.context, folder), *size;
    catalog->has_failed = listing == NULL;

    const char *listed;
    json_object_foreach(listing, listed, size)
    {
        add_file(catalog, day, folder, listing, listed);
        if (day == NULL) add_day(catalog, listed);
        if (day == NULL) add_tenure(catalog, listed);
    }
    json_decref(listing);
}

static int compare_days(const void *one, const void *other)
{
    const struct day_name *a = one, *b = other;
    int order = TL_COMPARE(a->from_lsn, b->from_lsn);
    return order != 0 ? order : TL_COMPARE(a->day, b->day);
}

bool catalog_list_timelines(const struct catalog_source *source, const char *cluster,
                            struct catalog_timelines *out_timelines)
{
    char folder[FOLDER_NAME_BYTES];
    (void)snprintf(folder, sizeof folder, "%.16s/", cluster);
    json_t *listing = source->list(source->context, folder), *size;
    out_timelines->count = 0;
    if (listing == NULL) return false;

    const char *name;
    json_object_foreach(listing, name, size)
    {
        size_t digits_count = strspn(name, "0123456789");
        if (name[0] < '1' || digits_count > TIMELINE_DIGITS_MAX) continue;
        if (strcmp(name + digits_count, "/") != 0) continue;
        uint32_t number = (uint32_t)strtoul(name, NULL, 10);
        for (uint32_t i = 0; i < out_timelines->count; i++) {
            uint32_t other = out_timelines->numbers[i];
            out_timelines->numbers[i] = TL_MAX(number, other);
            number = TL_MIN(number, other);
        }
        if (out_timelines->count < CATALOG_TIMELINES_MAX)
            out_timelines->numbers[out_timelines->count++] = number;
    }
    json_decref(listing);
    return true;
}

void catalog_reset(struct catalog *catalog, const struct catalog_source *source,
                   const char *cluster, uint32_t timeline)
{
    /* The arguments may point into the catalog. */
    struct catalog empty = {.source = *source, .timeline = timeline};
    (void)snprintf(empty.cluster, sizeof empty.cluster, "%.16s", cluster);
    (void)snprintf(empty.folder, sizeof empty.folder, "%.16s/%u/", cluster, timeline);
    catalog_close(catalog);
    *catalog = empty;
}

void catalog_open(struct catalog *catalog, const struct catalog_source *source, const char *cluster,
                  uint32_t timeline)
{
    catalog_reset(catalog, source, cluster, timeline);
    list_folder(catalog, NULL);
    for (size_t i = 0; i < catalog->backups.count; i++)
        catalog->writers_sum += catalog->backups.all[i]->name.id;
    sort_files(&catalog->backups, compare_files);
    if (catalog->days_count > 0)
        qsort(catalog->days, catalog->days_count, sizeof *catalog->days, compare_days);
}

void catalog_close(struct catalog *catalog)
{
    free_files(&catalog->backups);
    free_files(&catalog->segments);
    free_files(&catalog->incomplete);
    free(catalog->days);
    strbuf_clear(&catalog->tenures);
    *catalog = (struct catalog){};
}

void catalog_list_days(struct catalog *catalog, size_t begin, size_t end)
{
    end = TL_MIN(end, catalog->days_count);
    if (begin >= end) return;
    if (catalog->listed_end == 0) catalog->listed_begin = catalog->listed_end = begin;
    while (catalog->listed_begin > begin)
        list_folder(catalog, &catalog->days[--catalog->listed_begin]);
    while (catalog->listed_end < end) list_folder(catalog, &catalog->days[catalog->listed_end++]);
    link_segments(catalog);
}

void catalog_list_recent(struct catalog *catalog)
{
    for (size_t i = catalog->days_count; i-- > 0 && !catalog->has_failed;) {
        catalog_list_days(catalog, i, catalog->days_count);
        /* After a fork, each branch begins a folder of its own at midnight. */
        bool has_twin = i > 0 && catalog->days[i - 1].day == catalog->days[i].day;
        if (catalog->segments.count >= RECENT_SEGMENTS && !has_twin) return;
    }
}

struct catalog_file *catalog_previous(struct catalog *catalog, const struct catalog_file *segment)
{
    while (segment->previous == NULL && catalog->listed_begin > 0 && !catalog->has_failed)
        catalog_list_days(catalog, catalog->listed_begin - 1, catalog->listed_end);
    return segment->previous;
}

/* ---- manifests ---- */

/* Sets the file's manifest if that is well-formed, and returns the file's defect. */
static const char *accept_manifest(const struct catalog *catalog, struct catalog_file *file,
                                   struct bytes content)
{
    static const struct manifest_keys no_keys;
    struct manifest manifest;
    const char *defect = manifest_decode(content, catalog->source.keys, &manifest);
    if (defect != NULL && manifest_decode(content, &no_keys, &manifest) != NULL) return defect;
    char id[HASH_TEXT_BYTES];
    store_id_format(&manifest.span.cluster_id, id);
    if (strcmp(manifest.name, file->path) != 0 ||
        strncmp(id, catalog->cluster, CLUSTER_DIGITS) != 0) {
        return "has the manifest of another file";
    }

    file->manifest = xmalloc(sizeof manifest);
    *file->manifest = manifest;
    return defect != NULL || file->bytes == manifest.bytes ? defect : "is damaged or replaced";
}

bool catalog_check(struct catalog *catalog, struct catalog_file *file)
{
    if (catalog->has_failed || file->defect != NULL) return false;
    if (file->manifest != NULL) return true;

    struct strbuf content = {};
    char path[FILE_PATH_BYTES + sizeof MANIFEST_SUFFIX];
    (void)snprintf(path, sizeof path, "%s" MANIFEST_SUFFIX, file->path);
    if (file->manifest_bytes == 0) {
        if (catalog->source.keys->count > 0) file->defect = "is not signed";
    } else if (file->manifest_bytes > MANIFEST_BYTES_MAX) {
        file->defect = "has a damaged manifest";
    } else if (catalog->source.read(catalog->source.context, path, file->manifest_bytes,
                                    &content)) {
        file->defect = accept_manifest(catalog, file, strbuf_bytes(&content));
    } else {
        catalog->has_failed = true;
    }
    strbuf_clear(&content);
    return !catalog->has_failed && file->defect == NULL;
}

bool catalog_is_last_backup(const struct catalog *catalog, const struct catalog_file *backup)
{
    return backup->name.parent == catalog->backups.all[catalog->backups.count - 1]->name.parent;
}
