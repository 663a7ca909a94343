/* export.c - export: writes keys, their values, content types and TTLs, as lines of JSON.
 *
 * It reads one tablet after the other, all at one position: that of the first page, or with shards
 * that of a checkpoint.
 *
 * With --consistency local, there is no common position, so that a cluster that has lost some
 * tablets still yields the others. A tablet that cannot be read through its leader is read from a
 * filled replica. If that fails too, the next replica continues after the last key that was
 * written.
 */

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../common/report.h"
#include "../backup/backup.h"
#include "../common/cursor.h"
#include "../common/retry.h"
#include "export_backup.h"
#include "export_etcd.h"
#include "export_file.h"
#include "export_versions.h"
#include "trilith/backup/etcd_db.h"
#include "trilith/backup/backup_file.h"
#include "trilith/base/progress.h"
#include "trilith/wire/member_set.h"
#include "trilith/wire/tablet.h"

struct export {
    struct cli *cli;
    bool is_local;
    struct trilith_scan_options options; /* the range and the position */
    char position[TRILITH_POSITION_BYTES];
    uint64_t with_leader; /* bit n is set if tablet n is believed to have a leader */
    const struct cli_survey *survey;
    struct member_set silent; /* the members of the survey that have stopped responding */
    struct export_file file;
    bool is_denied;      /* true if a node has refused the token, as the others would */
    uint64_t keys_total; /* an estimate, for the progress bar */
    struct progress progress;
};

/* ---- rows ---- */

/* Writes the rest of the tablet. After a failure, the cursor is after the last written key. `name`
 * is the prefix of an error message. */
static int export_rest(struct export *export, struct cursor *cursor, const char *name)
{
    for (const struct trilith_item *item; keys_next(cursor, &item);) {
        if (!export_file_add(&export->file, item)) return TRILITH_ERROR;
        if (cursor->page_at < cursor->page_count) continue;
        export->keys_total = TL_MAX(export->keys_total, export->file.keys_count);
        (void)progress_draw(&export->progress, export->file.keys_count, export->keys_total);
    }
    if (cursor->status == TRILITH_OK) return TRILITH_OK;

    struct trilith_response *response = &cursor->response;
    export->is_denied |= response->http_status == 401 || response->http_status == 403;
    progress_clear(&export->progress);
    cursor_explain(export->cli, response);
    return cli_report(response, cursor->status, name);
}

/* ---- reading from a cluster that has lost nodes ---- */

/* Returns whether the export has failed in a way that another replica cannot fix. */
static bool must_end(const struct export *export)
{
    return export->file.has_failed || export->is_denied;
}

static uint64_t find_tablets_with_leader(const json_t *cluster)
{
    /* A sole member has all keys, and may refuse non-local reads with the error other_cluster. */
    if (json_array_size(json_object_get(cluster, "members")) == 1) return 0;
    uint64_t set = 0;
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(cluster, "shards"), i, shard)
    {
        set |= document_group_set(json_object_get(shard, "tablets")) &
               ~document_group_set(json_object_get(shard, "without_leader"));
    }
    return set;
}

/* Tries once to read the tablet through its leader, and returns whether that succeeded. After a
 * failure it refreshes the set of tablets with a leader, so that the export does not wait for each
 * tablet of a lost shard. */
static bool read_from_leader(struct export *export, struct cursor *cursor)
{
    if ((export->with_leader >> cursor->options.group & 1) == 0) return false;
    cursor->retry_ms = 0;
    if (export_rest(export, cursor, "export") == TRILITH_OK) return true;
    if (must_end(export)) return false;
    struct trilith_response response;
    enum trilith_status status;
    json_t *cluster = cli_get_json(export->cli->client, "/v1/cluster", &response, &status);
    export->with_leader = find_tablets_with_leader(cluster);
    trilith_response_clear(&response);
    json_decref(cluster);
    return false;
}

/* Returns the index of the member whose filled replica has applied the most entries, or -1. Members
 * in the set `skipped` do not count, nor does a node of another cluster at a member's address,
 * because this export saves what is left. */
static int find_replica(const struct cli_survey *survey, struct member_set skipped, uint32_t group)
{
    int found = -1;
    long long most = -1;
    for (uint32_t i = 0; i < survey->members_count && i < CLUSTER_MEMBERS_MAX; i++) {
        const json_t *replica = document_find_group(survey->members[i].cluster, group);
        if (replica == NULL || json_is_false(json_object_get(replica, "filled"))) continue;
        if (member_set_has(skipped, i) || cli_json_integer(replica, "applied") <= most) continue;
        most = cli_json_integer(replica, "applied");
        found = (int)i;
    }
    return found;
}

/* Reads the rest of the tablet from one member's replica, and returns whether that succeeded. A
 * node that times out is not asked for other tablets. */
static bool read_from_replica(struct export *export, int index, struct cursor *cursor)
{
    const struct cli_member *member = &export->survey->members[index];
    char name[CLI_ENDPOINT_BYTES + 32];
    (void)snprintf(name, sizeof name, "export: tablet %" PRIu32 " at %s", cursor->options.group,
                   member->address);
    cursor->client = cli_connect_member(export->cli, member, export->cli->timeout_ms);
    cursor->options.consistency = "local";
    cursor->retry_ms = export->cli->timeout_ms;
    if (cursor->client == NULL) return false;

    bool is_read = export_rest(export, cursor, name) == TRILITH_OK;
    trilith_client_destroy(TL_TAKE(&cursor->client));
    if (cursor->response.http_status == 0) member_set_add(&export->silent, (uint32_t)index);
    return is_read;
}

static int rescue_tablet(struct export *export, struct cursor *cursor)
{
    bool is_read = read_from_leader(export, cursor);
    struct member_set skipped = export->silent;
    while (!is_read && !must_end(export)) {
        int index = find_replica(export->survey, skipped, cursor->options.group);
        if (index < 0) break;
        is_read = read_from_replica(export, index, cursor);
        member_set_add(&skipped, (uint32_t)index);
    }
    if (must_end(export)) return TRILITH_ERROR;
    if (!is_read) export->file.missing |= 1u << cursor->options.group;
    return TRILITH_OK;
}

/* ---- the command ---- */

/* Takes a checkpoint if the export needs one. Returns an exit code. */
static int choose_position(struct export *export)
{
    export->options = export->cli->options->scan;
    export->options.independent_pages |= export->is_local;
    if (export->file.tablets_count == 1 || export->options.at != NULL ||
        export->options.independent_pages) {
        return TRILITH_OK;
    }

    const struct retry retry = retry_begin(export->cli->timeout_ms);
    struct trilith_response response;
    enum trilith_status status;
    do {
        status = trilith_checkpoint(export->cli->client, export->position, &response);
    } while (retry_again(&retry, status, &response));

    export->options.at = export->position;
    cursor_explain(export->cli, &response);
    int code = status == TRILITH_OK ? TRILITH_OK : cli_report(&response, status, "export");
    trilith_response_clear(&response);
    return code;
}

static int export_tablets(struct export *export)
{
    int code = choose_position(export);
    export->options.has_content_types = true;
    for (uint32_t group = 1; group <= export->file.tablets_count && code == TRILITH_OK; group++) {
        export->options.group = group;
        [[gnu::cleanup(cursor_close)]] struct cursor cursor =
            cursor_open(export->cli, &export->options);
        cursor.retries_first = true;
        code = export->is_local ? rescue_tablet(export, &cursor)
                                : export_rest(export, &cursor, "export");
    }
    return code;
}

static int export_all(struct export *export, const char *path)
{
    if (!output_file_open(&export->file.output, "export", path)) return TRILITH_ERROR;
    int code = export_tablets(export);
    progress_clear(&export->progress);
    return export_file_end(&export->file, code);
}

/* Exports the running cluster by scans, which need only the right to read the keys. */
static int export_cluster(struct cli *cli, const char *path)
{
    struct cli_survey survey;
    int code = cli_survey_begin(cli, "export", &survey);
    if (code != TRILITH_OK) {
        cli_survey_end(&survey);
        return code;
    }

    struct export export = {
        .cli = cli,
        .is_local =
            cli->options->consistency != NULL && strcmp(cli->options->consistency, "local") == 0,
        .file = {.cli = cli,
                 .tablets_count = document_is_sharded(survey.cluster) ? TABLETS_COUNT : 1},
        .with_leader = find_tablets_with_leader(survey.cluster),
        .survey = &survey,
        .progress = progress_begin(0, "export"),
    };
    memcpy(export.file.cluster_id, cli->identity.cluster_id, CLI_ID_BYTES);
    size_t i;
    json_t *shard;
    const json_t *shards = json_object_get(survey.cluster, "shards");
    json_array_foreach(shards, i, shard) export.keys_total += cli_json_number(shard, "keys");

    if (json_array_size(shards) > 0) {
        code = export_all(&export, path);
    } else {
        (void)report_error("there is no cluster yet");
        code = TRILITH_UNAVAILABLE;
    }
    cli_survey_end(&survey);
    return code;
}

static bool check_output(const struct cli *cli, const struct source *source, const char *path)
{
    /* A pattern such as *.backup, or a forgotten name, makes a backup the output. */
    const char *kind = strcmp(path, "-") != 0 ? backup_file_recognize(path) : NULL;
    if (kind != NULL) {
        return report_error("%s is %s; expected a name for the export as the last argument, or - "
                            "for standard output",
                            path, kind);
    }
    if (!cli->options->exports_etcd)
        return backup_check_output(source, path, "an export", bytes_of("{\"key"), 0);

    uint8_t magic[sizeof(uint32_t)];
    put_u32(magic, ETCD_DB_MAGIC);
    return backup_check_output(source, path, "a snapshot of etcd", bytes_make(magic, sizeof magic),
                               ETCD_DB_AT_MAGIC);
}

int cli_export(struct cli *cli)
{
    const char *path = cli->args[cli->args_count - 1];
    struct sources sources;
    (void)sources_collect(cli, cli->args_count - 1, &sources);
    struct source *source = &sources.all[0];
    if (!check_output(cli, source, path)) return TRILITH_USAGE;

    int code = cli->options->exports_etcd           ? export_etcd(cli, source, path)
               : cli->options->versions.is_exported ? export_versions(cli, path)
               : source->kind == SOURCE_CLUSTER     ? export_cluster(cli, path)
                                                    : export_backup(cli, source, path);
    sources_clear(&sources);
    return code;
}
