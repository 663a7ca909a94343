/* reader.c - the private directory, and the choice of a cluster and a timeline; see reader.h. */

#include "reader.h"

#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../common/output_file.h"
#include "checksum.h"
#include "../common/report.h"
#include "trilith/base/alloc.h"

/* ---- local copies ---- */

int reader_open_copy(const struct archive_reader *reader, const char *path)
{
    char location[sizeof reader->downloads + FILE_PATH_BYTES + sizeof MANIFEST_SUFFIX];
    (void)snprintf(location, sizeof location, "%s/%s", reader->downloads, path);
    return open(location, O_RDONLY | O_CLOEXEC);
}

static json_t *list_folder(void *context, const char *folder)
{
    struct archive_reader *reader = context;
    return destination_list(&reader->destination, folder);
}

/* Reads the local copy of a manifest, or else the manifest itself. */
static bool read_manifest(void *context, const char *path, size_t bytes, struct strbuf *out_content)
{
    struct archive_reader *reader = context;
    uint8_t content[MANIFEST_BYTES_MAX];
    int fd = reader_open_copy(reader, path);
    if (fd >= 0) {
        ssize_t count = read(fd, content, sizeof content);
        (void)close(fd);
        if (count == (ssize_t)bytes) {
            strbuf_add(out_content, bytes_make(content, bytes));
            return true;
        }
    }
    return destination_read(&reader->destination, path, bytes, out_content);
}

/* Compares the copy of a file with its manifest. Returns false if the copy cannot be read. */
static bool check_copy(const struct archive_reader *reader, struct catalog_file *file)
{
    struct checksum checksum;
    int fd = reader_open_copy(reader, file->path);
    if (fd < 0) return report_error("%s was not downloaded: %s", file->path, strerror(errno));
    bool is_read = checksum_copy(fd, -1, &checksum);
    if (!is_read) {
        (void)report_error("the copy of %s cannot be read: %s", file->path, strerror(errno));
    } else if (file->manifest != NULL && strcmp(checksum.sha256, file->manifest->sha256) != 0) {
        file->defect = "is damaged or replaced";
    }
    (void)close(fd);
    return is_read;
}

/* Downloads the files unless the catalog has failed, and clears `paths`. */
static bool fetch_paths(struct archive_reader *reader, struct strbuf *paths)
{
    bool is_fetched = false;
    if (!reader->catalog.has_failed)
        is_fetched =
            destination_fetch(&reader->destination, strbuf_bytes(paths), reader->downloads);
    strbuf_clear(paths);
    return is_fetched;
}

bool reader_fetch(struct archive_reader *reader, struct catalog_file *const *files, size_t count,
                  bool has_contents)
{
    cli_remove_tree(reader->downloads);
    if (mkdir(reader->downloads, 0700) != 0) return report_errno(reader->downloads);

    struct strbuf paths = {};
    for (size_t i = 0; i < count; i++) {
        const struct catalog_file *file = files[i];
        if (file->manifest == NULL && file->manifest_bytes > 0 &&
            file->manifest_bytes <= MANIFEST_BYTES_MAX) {
            strbuf_printf(&paths, "%s" MANIFEST_SUFFIX "\n", file->path);
        }
    }
    if (!fetch_paths(reader, &paths)) return false;

    /* The manifests come first, so that a planted file is not downloaded. */
    for (size_t i = 0; i < count; i++) {
        bool is_intact = catalog_check(&reader->catalog, files[i]);
        if (is_intact && has_contents) strbuf_printf(&paths, "%s\n", files[i]->path);
    }
    if (!fetch_paths(reader, &paths)) return false;

    for (size_t i = 0; i < count && has_contents; i++) {
        if (files[i]->defect != NULL) continue;
        if (!check_copy(reader, files[i])) return false;
    }
    return true;
}

/* ---- clusters and timelines ---- */

static int compare_histories(const void *one, const void *other)
{
    const struct history *a = one, *b = other;
    int order = strcmp(a->cluster, b->cluster);
    return order != 0 ? order : TL_COMPARE(a->timeline, b->timeline);
}

static bool is_wanted_cluster(const struct archive_reader *reader, const char *name)
{
    const char *wanted = reader->options->cluster;
    return wanted[0] == '\0' || strncmp(name, wanted, CLUSTER_DIGITS) == 0;
}

static void maybe_add_history(struct archive_reader *reader, const char *cluster, uint32_t timeline)
{
    if (reader->options->timeline != 0 && reader->options->timeline != timeline) return;
    struct history history = {.timeline = timeline};
    memcpy(history.cluster, cluster, CLUSTER_DIGITS);
    reader->histories =
        xreallocarray(reader->histories, reader->histories_count + 1, sizeof history);
    reader->histories[reader->histories_count++] = history;
}

static bool add_histories(struct archive_reader *reader, const char *cluster)
{
    struct catalog_timelines timelines;
    if (!catalog_list_timelines(&reader->source, cluster, &timelines)) return false;
    if (timelines.count == CATALOG_TIMELINES_MAX)
        return report_error("%s has too many timelines; expected --cluster and --timeline",
                            cluster);
    for (uint32_t i = 0; i < timelines.count; i++)
        maybe_add_history(reader, cluster, timelines.numbers[i]);
    return true;
}

bool reader_find_histories(struct archive_reader *reader)
{
    const struct cli_archive *options = reader->options;
    if (options->cluster[0] != '\0' && options->timeline != 0) {
        maybe_add_history(reader, options->cluster, options->timeline);
        return true;
    }

    json_t *listing = destination_list(&reader->destination, ""), *size;
    bool is_ok = listing != NULL;
    const char *name;
    json_object_foreach(listing, name, size)
    {
        if (!path_has_cluster(name) || !is_wanted_cluster(reader, name)) continue;
        is_ok = add_histories(reader, name);
        if (!is_ok) break;
    }
    json_decref(listing);
    if (reader->histories_count > 0)
        qsort(reader->histories, reader->histories_count, sizeof *reader->histories,
              compare_histories);
    return is_ok;
}

bool reader_open_history(struct archive_reader *reader, const struct history *history)
{
    catalog_open(&reader->catalog, &reader->source, history->cluster, history->timeline);
    return !reader->catalog.has_failed;
}

static bool open_history_of(struct archive_reader *reader, const char *path)
{
    if (!path_has_cluster(path)) {
        return report_error(
            "%s has no backup %s; expected a name as `trilith archive list` prints it",
            reader->destination.base, path);
    }
    struct history history = {.timeline = (uint32_t)strtoul(path + CLUSTER_DIGITS + 1, NULL, 10)};
    memcpy(history.cluster, path, CLUSTER_DIGITS);
    return reader_open_history(reader, &history);
}

/* Removes the histories without a complete file. */
static bool keep_candidates(struct archive_reader *reader)
{
    struct catalog *catalog = &reader->catalog;
    for (size_t i = reader->histories_count; i-- > 0 && reader->histories_count > 1;) {
        struct history *history = &reader->histories[i];
        if (!reader_open_history(reader, history)) return false;
        if (catalog->backups.count == 0) catalog_list_recent(catalog);
        if (catalog->has_failed) return false;
        if (catalog->backups.count + catalog->segments.count > 0) continue;
        memmove(history, history + 1, (--reader->histories_count - i) * sizeof *history);
    }
    return true;
}

static bool refuse_several(struct archive_reader *reader)
{
    struct strbuf *lines = &reader->plan.error;
    for (size_t i = 0; i < reader->histories_count; i++) {
        const struct history *history = &reader->histories[i];
        if (!reader_open_history(reader, history)) return false;
        strbuf_printf(lines, "\n--cluster %s --timeline %u", history->cluster, history->timeline);
        catalog_list_recent(&reader->catalog);
        plan_add_nearest(&reader->plan, &reader->catalog, &(struct plan_target){});
    }

    const struct history *first = reader->histories, *last = first + reader->histories_count - 1;
    reader->is_misused = true;
    return report_error(
        "%s; add the options of one history, or name a file with --at. The newest restore "
        "points of each:%s",
        strcmp(first->cluster, last->cluster) != 0
            ? "the destination has backups of several clusters"
            : "the cluster's history has forked, because its disks were set back "
              "or copies of them were started",
        (const char *)lines->data);
}

bool reader_choose_history(struct archive_reader *reader)
{
    if (reader->target.path != NULL) return open_history_of(reader, reader->target.path);
    if (!reader_find_histories(reader)) return false;
    if (!keep_candidates(reader)) return false;
    if (reader->histories_count > 1 && reader->narrow != NULL) reader->narrow(reader);
    if (reader->histories_count > 1) return refuse_several(reader);
    if (reader->histories_count == 1) return reader_open_history(reader, reader->histories);
    bool is_narrowed = reader->options->cluster[0] != '\0' || reader->options->timeline != 0;
    return report_error("%s has no backup%s", reader->destination.base,
                        is_narrowed ? " of this cluster and timeline" : "");
}

/* ---- the child process ---- */

struct task {
    bool (*run)(struct archive_reader *reader);
    struct archive_reader *reader;
};

static int run_task(void *context)
{
    struct task *task = context;
    struct archive_reader *reader = task->reader;
    int code = TRILITH_OK;
    if (!task->run(reader)) code = reader->is_misused ? TRILITH_USAGE : TRILITH_ERROR;
    plan_clear(&reader->plan);
    catalog_close(&reader->catalog);
    free(reader->histories);
    destination_deinit(&reader->destination);
    return cli_flush(code);
}

int reader_run(struct archive_reader *reader, bool (*run)(struct archive_reader *reader),
               int output)
{
    struct temporary_folder folder = {.path = ""};
    const struct settings *settings = reader->cli->settings;
    reader->options = &reader->cli->options->archive;
    reader->dir = folder.path;
    destination_init(&reader->destination, settings, reader->dir);
    reader->source = (struct catalog_source){list_folder, read_manifest, reader, &settings->keys};

    pipeline_catch_signals();
    int code = TRILITH_ERROR;
    if (temporary_folder_create(&folder, output_file_temp_dir())) {
        (void)snprintf(reader->downloads, sizeof reader->downloads, "%s/downloads", folder.path);
        struct task task = {run, reader};
        struct pipeline pipeline = {{{.run = run_task, .context = &task}}, .count = 1};
        pipeline_start(&pipeline, -1, output);
        code = pipeline_wait(&pipeline);
        temporary_folder_remove(&folder);
    } else {
        (void)report_error("no directory can be created in %s (--temp-dir or TMPDIR): %s",
                           output_file_temp_dir(), strerror(errno));
    }
    destination_deinit(&reader->destination);
    reader->dir = NULL;
    pipeline_release_signals();

    if (!pipeline_is_interrupted()) return code;
    (void)report_error("interrupted by a signal");
    return TRILITH_ERROR;
}
