/* destination.c - see destination.h.
 *
 * Without --no-traverse, rclone would list a whole folder to find one file. Without
 * --ignore-checksum, it would hash a file after its transfer, which shows no progress and may take
 * longer than a stall. The callers check the SHA-256 of each file themselves.
 */

#include "destination.h"

#include <ftw.h>
#include <jansson.h>
#include <stdlib.h>
#include <unistd.h>

#include "../common/report.h"

#define LISTING_BYTES_MAX (256u * 1024u * 1024u)
#define SHORT_STALL_MS UINT64_C(300000) /* the limit for operations that move no large file */
#define RCLONE_NO_FOLDER 3              /* an exit code of rclone */
#define WATCH_PAUSE_MS 50u

void destination_init(struct destination *out_destination, const struct settings *settings,
                      const char *temp_dir)
{
    const char *text = settings->destination;
    *out_destination = (struct destination){.is_remote = text[0] != '/',
                                            .rclone_config = rclone_config_create(temp_dir),
                                            .supervisor.stall_ms = 1000u * settings->stall_s};
    char last = text[strlen(text) - 1];
    bool has_separator = last == '/' || (last == ':' && out_destination->is_remote);
    (void)snprintf(out_destination->base, sizeof out_destination->base, "%s%s", text,
                   has_separator ? "" : "/");
}

void destination_deinit(struct destination *destination)
{
    rclone_config_destroy(TL_TAKE(&destination->rclone_config));
}

static const char *locate(struct destination *destination, const char *path)
{
    char *end = stpcpy(destination->location, destination->base);
    (void)snprintf(end, FILE_PATH_BYTES + sizeof MANIFEST_SUFFIX, "%s", path);
    return destination->location;
}

/* Returns the stage for a remote, or the function for a directory. */
static struct stage choose(struct destination *destination, int (*run)(void *context),
                           struct stage remote)
{
    if (!destination->is_remote) return (struct stage){.run = run, .context = destination};
    remote.variables = rclone_config_prepare(destination->rclone_config);
    return remote;
}

static int run_short(struct destination *destination, struct pipeline *pipeline, const char *what,
                     struct strbuf *output, size_t output_bytes_max)
{
    struct supervisor supervisor = destination->supervisor;
    supervisor.stall_ms = TL_MIN(supervisor.stall_ms, SHORT_STALL_MS);
    int code = pipeline_run(pipeline, &supervisor, what, output, output_bytes_max);
    destination->supervisor.has_stalled = supervisor.has_stalled;
    return code;
}

bool destination_check(struct destination *destination)
{
    struct pipeline pipeline = {{{.run = directory_check, .context = destination}}, .count = 1};
    return destination->is_remote ||
           run_short(destination, &pipeline, "the check of the directory", NULL, 0) == 0;
}

/* ---- listing ---- */

/* Converts lines of the form "NAME SIZE". */
static json_t *parse_listing(char *rest)
{
    json_t *sizes = json_object();
    TL_ASSERT(sizes != NULL);
    for (char *line; (line = strsep(&rest, "\n")) != NULL;) {
        char *space = strrchr(line, ' ');
        if (space == NULL) continue;
        *space = '\0';
        if (json_object_set_new_nocheck(sizes, line, json_integer(strtoll(space + 1, NULL, 10))) !=
            0)
            abort();
    }
    return sizes;
}

json_t *destination_list(void *context, const char *folder)
{
    struct destination *destination = context;
    const struct stage remote = {.words = {"rclone", "lsf", "--format", "ps", "--separator", " ",
                                           locate(destination, folder)}};
    struct pipeline pipeline = {{choose(destination, directory_list, remote)}, .count = 1};
    struct strbuf lines = {};
    int code = run_short(destination, &pipeline, "the listing", &lines, LISTING_BYTES_MAX);

    bool is_listed = code == 0 || (code == RCLONE_NO_FOLDER && lines.count == 0) ||
                     report_error("%s cannot be listed", destination->location);
    json_t *sizes = is_listed ? parse_listing((char *)lines.data) : NULL;
    strbuf_clear(&lines);
    return sizes;
}

/* ---- single files ---- */

struct stage destination_reader(struct destination *destination, const char *path)
{
    const struct stage remote = {
        .words = {"rclone", "cat", "--no-traverse", locate(destination, path)}};
    return choose(destination, directory_read, remote);
}

struct stage destination_writer(struct destination *destination, const char *path)
{
    const struct stage remote = {
        .words = {"rclone", "rcat", "--ignore-checksum", locate(destination, path)}};
    return choose(destination, directory_write, remote);
}

bool destination_read(void *context, const char *path, size_t bytes, struct strbuf *out_content)
{
    struct destination *destination = context;
    struct pipeline pipeline = {{destination_reader(destination, path)}, .count = 1};
    return (run_short(destination, &pipeline, "the download", out_content, bytes) == 0 &&
            out_content->count == bytes) ||
           report_error("%s cannot be read", destination->location);
}

/* ---- many files ---- */

static uint64_t tree_sum; /* the result of add_to_sum(), because nftw() passes no context */

static int add_to_sum(const char *path, const struct stat *status, int type, struct FTW *place)
{
    (void)path, (void)place;
    if (type == FTW_F) tree_sum += (uint64_t)status->st_mtime + (uint64_t)status->st_size;
    return 0;
}

/* Runs rclone, and reports progress whenever the local files have changed. */
static int remote_fetch(void *context)
{
    const struct destination *destination = context;
    struct pipeline pipeline = {
        {{.words = {"rclone", "copy", "--files-from-raw", "-", "--no-traverse", "--ignore-checksum",
                    "--transfers", "16", destination->base, destination->local_dir}}},
        .count = 1};
    pipeline_start(&pipeline, STDIN_FILENO, -1);
    while (!pipeline_has_ended(&pipeline)) {
        uint64_t previous_sum = tree_sum;
        tree_sum = 0;
        (void)nftw(destination->local_dir, add_to_sum, 8, FTW_PHYS);
        if (tree_sum != previous_sum) stage_report_progress();
        pipeline_sleep(WATCH_PAUSE_MS);
    }
    return pipeline_wait(&pipeline);
}

bool destination_fetch(struct destination *destination, struct bytes paths, const char *dir)
{
    destination->local_dir = dir;
    const struct stage remote = {.run = remote_fetch, .context = destination};
    struct pipeline pipeline = {
        {stage_of_bytes(&paths), choose(destination, directory_fetch, remote)}, .count = 2};
    return paths.count == 0 || run_short(destination, &pipeline, "the download", NULL, 0) == 0 ||
           report_error("the download from %s has failed", destination->base);
}

bool destination_remove(struct destination *destination, struct bytes paths)
{
    const struct stage remote = {.words = {"rclone", "delete", "--files-from-raw", "-",
                                           "--no-traverse", "--retries", "1", destination->base}};
    struct pipeline pipeline = {
        {stage_of_bytes(&paths), choose(destination, directory_remove, remote)}, .count = 2};
    return paths.count == 0 || run_short(destination, &pipeline, "the deletion", NULL, 0) == 0;
}

void destination_remove_folder(struct destination *destination, const char *folder)
{
    const struct stage remote = {
        .words = {"rclone", "rmdir", "--retries", "1", locate(destination, folder)}};
    struct pipeline pipeline = {{choose(destination, directory_remove_folder, remote)}, .count = 1};
    (void)run_short(destination, &pipeline, "the deletion", NULL, 0); /* The folder is harmless. */
}
