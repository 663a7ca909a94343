/* export.c - export: all keys, their values and content types, as lines of JSON.
 *
 * One tablet after the other, so that a sharded cluster that has lost some still gives what the
 * others have. The last line says how many keys there are: a file without it was cut off. A file
 * gets its name when it is whole and on the disk.
 */

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli.h"
#include "progress.h"

#include "trilith/wire/tablet.h"

#define PAGE_ROWS_MAX 1000u
#define PATH_BYTES 4096u

struct export
{
    struct cli *cli;
    const json_t *cluster; /* as the node says that was asked first */
    json_t *documents;     /* that of each member; NULL: only tablets with a leader are read */
    FILE *out;
    bool is_stdout;
    bool has_part; /* the file is written under another name first */
    char part[PATH_BYTES];
    uint64_t keys_count;
    uint64_t keys_total; /* about */
    json_t *missing;     /* tablets of which no replica answers */
    struct progress progress;
};

/* ---- the file ---- */

static int fail_file(const struct export *export, const char *path)
{
    (void)fprintf(stderr, "trilith: export: %s: %s\n", export->is_stdout ? "standard output" : path,
                  strerror(errno));
    return TRILITH_ERROR;
}

/* A pipe or a device cannot be renamed, and is written to at once. */
static int open_file(struct export *export, const char *path)
{
    struct stat status;
    export->is_stdout = strcmp(path, "-") == 0;
    if (export->is_stdout) {
        export->out = stdout;
        return TRILITH_OK;
    }
    export->has_part = stat(path, &status) != 0 || S_ISREG(status.st_mode);
    int length =
        snprintf(export->part, sizeof export->part, export->has_part ? "%s.part" : "%s", path);
    if (length < 0 || (size_t)length >= sizeof export->part) {
        errno = ENAMETOOLONG;
        return fail_file(export, path);
    }
    export->out = fopen(export->part, "wb");
    return export->out != NULL ? TRILITH_OK : fail_file(export, path);
}

/* What is not whole goes again. */
static int close_file(struct export *export, const char *path, int code)
{
    if (export->is_stdout) return code; /* main flushes it */
    bool is_written = fflush(export->out) == 0;
    if (is_written && export->has_part) is_written = fsync(fileno(export->out)) == 0;
    if (fclose(export->out) != 0) is_written = false;
    if (code == TRILITH_OK && is_written && export->has_part) {
        is_written = rename(export->part, path) == 0;
    }
    if (code == TRILITH_OK && !is_written) code = fail_file(export, path);
    if (code != TRILITH_OK && export->has_part) (void)unlink(export->part);
    return code;
}

static bool write_line(struct export *export, const json_t *object)
{
    bool is_written = json_dumpf(object, export->out, JSON_COMPACT) == 0;
    return is_written && putc('\n', export->out) != EOF;
}

/* ---- rows ---- */

static void drop_default(json_t *item, const char *name, const char *value)
{
    if (strcmp(cli_json_text(item, name), value) == 0) (void)json_object_del(item, name);
}

/* Revisions and versions are those of this cluster. */
static bool write_items(struct export *export, const json_t *items)
{
    size_t i;
    json_t *item;
    json_array_foreach(items, i, item)
    {
        drop_default(item, "encoding", "utf-8");
        drop_default(item, "content_type", "application/octet-stream");
        (void)json_object_del(item, "revision");
        (void)json_object_del(item, "version");
        if (!write_line(export, item)) return false;
        export->keys_count++;
    }
    return true;
}

static int export_group(struct export *export, struct trilith_client *client, uint32_t group,
                        const char *consistency)
{
    struct trilith_scan_options options = {.limit = PAGE_ROWS_MAX,
                                           .has_content_types = true,
                                           .group = group,
                                           .consistency = consistency};
    struct cli_bytes next = {.data = NULL};
    do {
        int code;
        options.after = next.data;
        options.after_bytes = next.count;
        json_t *page = cli_get_page(client, &options, "export", &code);
        free(next.data);
        if (page == NULL) return code;
        bool is_written = write_items(export, json_object_get(page, "items"));
        next = cli_decode(page, "next", "next_encoding");
        json_decref(page);
        if (!is_written) {
            free(next.data);
            return fail_file(export, export->cli->args[0]);
        }
        if (export->keys_total < export->keys_count) export->keys_total = export->keys_count;
        (void)progress_draw(&export->progress, export->keys_count, export->keys_total);
    } while (next.data != NULL);
    return TRILITH_OK;
}

/* ---- tablets ---- */

static bool lists(const json_t *shard, const char *name, uint32_t group)
{
    size_t i;
    json_t *tablet;
    json_array_foreach(json_object_get(shard, name), i, tablet)
    {
        if (json_integer_value(tablet) == (json_int_t)group) return true;
    }
    return false;
}

/* Of any shard. */
static bool is_listed(const struct export *export, const char *name, uint32_t group)
{
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(export->cluster, "shards"), i, shard)
    {
        if (lists(shard, name, group)) return true;
    }
    return false;
}

/* The node whose replica has most of the group's log; NULL: none answers. */
static const char *find_replica(const struct export *export, uint32_t group)
{
    const char *found = NULL;
    long long most = -1;
    const char *address;
    json_t *document;
    json_object_foreach(export->documents, address, document)
    {
        size_t i;
        json_t *theirs;
        json_array_foreach(json_object_get(document, "groups"), i, theirs)
        {
            long long applied = cli_json_integer(theirs, "applied");
            if (cli_json_integer(theirs, "group") != (long long)group || applied <= most) continue;
            most = applied;
            found = address;
        }
    }
    return found;
}

static int export_replica(struct export *export, uint32_t group)
{
    const char *address = find_replica(export, group);
    if (address == NULL) {
        (void)json_array_append_new(export->missing, json_integer((json_int_t)group));
        return TRILITH_OK;
    }
    struct trilith_client *client = trilith_client_create(address, export->cli->timeout_ms);
    int code = TRILITH_ERROR;
    if (client != NULL) code = export_group(export, client, group, "local");
    trilith_client_destroy(client);
    return code;
}

static int export_tablets(struct export *export)
{
    /* The only member has all keys, and may refuse other reads with other_cluster. */
    bool is_alone = json_array_size(json_object_get(export->cluster, "members")) == 1;
    int code = TRILITH_OK;
    for (uint32_t group = 1; group <= TABLETS_COUNT && code == TRILITH_OK; group++) {
        if (!is_listed(export, "tablets", group)) continue;
        bool is_local =
            export->documents != NULL && (is_alone || is_listed(export, "without_leader", group));
        code = is_local ? export_replica(export, group)
                        : export_group(export, export->cli->client, group, NULL);
    }
    return code;
}

/* ---- the whole ---- */

/* Returns the documents of the members that respond, by endpoint. A node of another cluster at a
 * member's address is left out and is no error, because this export saves what is left. */
static json_t *collect_documents(const struct cli_survey *survey)
{
    json_t *documents = json_object();
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *member = &survey->members[i];
        if (member->cluster == NULL) continue;
        cli_json_put(documents, member->endpoint, json_incref(member->cluster));
    }
    return documents;
}

static bool write_end(struct export *export)
{
    json_t *end = json_pack("{s:I}", "keys", (json_int_t) export->keys_count);
    bool is_whole = json_array_size(export->missing) == 0;
    if (!is_whole) cli_json_put(end, "missing_tablets", json_incref(export->missing));
    bool is_written = end != NULL && write_line(export, end);
    json_decref(end);
    return is_written;
}

/* On standard error where the keys are on standard output. */
static void print_end(const struct export *export)
{
    FILE *out = export->is_stdout ? stderr : stdout;
    size_t missing_count = json_array_size(export->missing);
    if (export->cli->format == CLI_FORMAT_JSON) {
        (void)fprintf(out, "{\"keys\":%" PRIu64 ",\"missing_tablets\":%zu}\n", export->keys_count,
                      missing_count);
    } else {
        (void)fprintf(out, "Exported %" PRIu64 " key%s.\n", export->keys_count,
                      export->keys_count == 1 ? "" : "s");
    }
    if (missing_count == 0) return;
    (void)fprintf(stderr,
                  "trilith: export: no replica responds for %zu of %u tablets: their keys are "
                  "missing\n",
                  missing_count, TABLETS_COUNT);
}

static int export_all(struct export *export, const char *path)
{
    int code = open_file(export, path);
    if (code != TRILITH_OK) return code;
    code = export_tablets(export);
    if (code == TRILITH_OK && !write_end(export)) code = fail_file(export, path);
    progress_clear(&export->progress);
    code = close_file(export, path, code);
    if (code != TRILITH_OK) return code;
    print_end(export);
    return json_array_size(export->missing) == 0 ? TRILITH_OK : TRILITH_ERROR;
}

int cli_export(struct cli *cli)
{
    struct cli_survey survey;
    int code = cli_survey_begin(cli, "export", &survey);
    if (code != TRILITH_OK) {
        cli_survey_end(&survey);
        return code;
    }
    const json_t *cluster = survey.cluster;
    struct export export = {.cli = cli, .cluster = cluster, .missing = json_array()};
    export.progress = progress_begin(0, "export");
    size_t i;
    json_t *shard;
    const json_t *shards = json_object_get(cluster, "shards");
    json_array_foreach(shards, i, shard) export.keys_total += cli_json_number(shard, "keys");
    if (cli->consistency != NULL && strcmp(cli->consistency, "local") == 0) {
        export.documents = collect_documents(&survey);
    }
    if (json_array_size(shards) > 0) {
        code = export_all(&export, cli->args[0]);
    } else {
        (void)fprintf(stderr, "trilith: export: there is no cluster yet\n");
        code = TRILITH_UNAVAILABLE;
    }
    json_decref(export.documents);
    json_decref(export.missing);
    cli_survey_end(&survey);
    return code;
}
