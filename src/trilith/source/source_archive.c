/* source_archive.c - the archive as a source: turns a restore point into an ordinary backup. */

#include <inttypes.h>
#include <jansson.h>

#include "../archive/reader.h"
#include "source.h"

#define STATUS_TIMEOUT_MS 2000u

/* ---- choosing ---- */

/* Prints why the target is not restored, and the files that the user can name instead. `reason`
 * replaces the plan's error unless it is NULL. */
static bool refuse(struct archive_reader *reader, const char *reason)
{
    const struct plan_target *target = &reader->target;
    struct strbuf *error = &reader->plan.error;
    if (reason != NULL) strbuf_add(error, bytes_of(reason));
    size_t reason_bytes = error->count;
    strbuf_printf(error, "; name the nearest %s that you want with --at:",
                  target->has_all_entries ? "file" : "restore point");
    size_t heading_bytes = error->count;
    plan_add_nearest(&reader->plan, &reader->catalog, target);
    if (error->count == heading_bytes) strbuf_cut(error, reason_bytes);

    if (target->time_ms == 0) return report_error("%s", (const char *)error->data);
    bool is_future = target->time_ms > clock_wall_ns() / 1000000u;
    return report_error("%s%s cannot be restored: %s", time_text_of(target->time_ms).text,
                        is_future ? ", which is in the future," : "", (const char *)error->data);
}

static bool is_newest(const struct plan_target *target)
{
    return target->path == NULL && target->time_ms == 0 && target->revision == 0;
}

static void print_plan(const struct archive_reader *reader)
{
    const struct plan *plan = &reader->plan;
    const struct plan_target *target = &reader->target;
    const struct catalog_file *last = plan->last;
    struct time_text point = time_text_of(last->name.time_ms);
    if (target->revision != 0)
        (void)snprintf(point.text, sizeof point.text, "revision %" PRIu64, target->revision);
    const char *host = last->manifest != NULL ? last->manifest->host : "";
    (void)fprintf(stderr, "%s: %s%s%s, from %s and %zu segment%s in %s\n",
                  last->name.kind == FILE_PART ? "End of the archive" : "Restore point", point.text,
                  host[0] != '\0' ? ", stored by " : "", host, plan->backup->path,
                  plan->segments.count, plan->segments.count == 1 ? "" : "s",
                  reader->destination.base);

    if (target->time_ms > plan->current_ms) {
        (void)fprintf(stderr, "It may lack the writes of the last %.3f s before the target.\n",
                      (double)(target->time_ms - plan->current_ms) / 1000);
    }
    if (plan->clock_step_ms > 0) {
        report_warning(
            "the cluster's clock was set back by at least %" PRIu64
            " s before that time; if it has stayed slow, the state is later than the target",
            plan->clock_step_ms / 1000u);
    }
    if (plan->has_later_entries) {
        report_warning("the archive has entries after its last restore point; --all-entries "
                       "includes them");
    }
    const struct catalog_files *incomplete = &reader->catalog.incomplete;
    for (size_t i = 0; i < incomplete->count && is_newest(target); i++) {
        if (incomplete->all[i]->name.lsn <= catalog_lsn_of(last)) continue;
        report_warning("the later file %s is incomplete, or its manifest is missing",
                       incomplete->all[i]->path);
        break;
    }
}

/* ---- executing ---- */

/* Executes the plan. Nothing is written to the output unless the result is final. */
static enum outcome execute_plan(struct archive_reader *reader, FILE *out)
{
    /* Only a replay writes journals. It needs the indexes of a manifest. */
    bool needs_journals = reader->target.has_all_entries && reader->plan.last->manifest != NULL;
    if (reader->plan.segments.count == 0 && !needs_journals) return reader_copy_backup(reader, out);
    struct recovery recovery = {.revision = reader->target.revision};
    enum outcome outcome = reader_replay(reader, &recovery, NULL);
    if (outcome == OUTCOME_DONE && !recovery_write(&recovery, out)) {
        outcome = recovery.is_foreign ? OUTCOME_FOREIGN : OUTCOME_FAILED;
        if (outcome == OUTCOME_FAILED) (void)report_error("%s", recovery.error);
    }
    recovery_deinit(&recovery);
    return outcome;
}

/* Writes the backup of the target. After a defect the plan is made again, because an earlier backup
 * may lead to the same target. */
static bool write_target(struct archive_reader *reader, FILE *out)
{
    if (!reader_choose_history(reader)) return false;
    enum outcome outcome;
    do {
        if (!plan_make(&reader->plan, &reader->catalog, &reader->target))
            return refuse(reader, NULL);
        outcome = execute_plan(reader, out);
        if (outcome != OUTCOME_FOREIGN) continue;
        if (reader->target.path == NULL) {
            return refuse(reader, "the segments do not continue the backup before them, so the "
                                  "history has forked");
        }
        reader->plan.backup->defect = "belongs to another history";
    } while (outcome != OUTCOME_DONE && outcome != OUTCOME_FAILED);

    if (outcome == OUTCOME_DONE) print_plan(reader);
    return outcome == OUTCOME_DONE;
}

/* Chooses the running cluster if the destination also has the files of others, as after every
 * restore. A regular check thus continues with the backups that matter. */
static void prefer_running_cluster(struct archive_reader *reader)
{
    const struct history *first = reader->histories, *last = first + reader->histories_count - 1;
    if (strcmp(first->cluster, last->cluster) == 0) return;

    /* Only in the shell does the command have a client already. */
    struct cli cli = *reader->cli;
    cli.timeout_ms = STATUS_TIMEOUT_MS;
    struct trilith_response response = {};
    enum trilith_status status;
    json_t *root = NULL;
    if (cli.client != NULL || cli_open(&cli))
        root = cli_get_json(cli.client, "/v1/status", &response, &status);

    size_t count = 0;
    for (const struct history *history = first; history <= last; history++) {
        if (strncmp(history->cluster, cli_json_text(root, "cluster_id"), CLUSTER_DIGITS) == 0)
            reader->histories[count++] = *history;
    }
    if (count > 0) reader->histories_count = count;
    json_decref(root);
    trilith_response_clear(&response);
    if (reader->cli->client == NULL) cli_close(&cli);
}

/* Reports the damaged backups that the plan has bypassed, and returns whether there are any. A
 * restore gets by with an earlier backup, but a regular check has to reveal the damage. */
static bool report_defects(const struct archive_reader *reader)
{
    const struct catalog_files *backups = &reader->catalog.backups;
    bool has_defect = false;
    for (size_t i = 0; i < backups->count; i++) {
        const struct catalog_file *backup = backups->all[i];
        if (backup->defect != NULL && backup->name.lsn > reader->plan.backup->name.lsn &&
            backup->name.lsn <= reader->plan.last->name.lsn) {
            (void)report_error("the target can be restored, but %s %s", backup->path,
                               backup->defect);
            has_defect = true;
        }
    }
    return has_defect;
}

/* Runs in the reader's process. The context is a copy of the source in shared memory. */
static bool write_backup(struct archive_reader *reader)
{
    struct source *source = reader->context;
    if (!write_target(reader, stdout)) return false;
    source->has_defect = source->is_verified && report_defects(reader);

    /* The target's own time might select a later restore point that has not been stored yet. */
    if (reader->target.time_ms != 0) {
        (void)snprintf(source->until_options, sizeof source->until_options,
                       "--until %s --cluster %s --timeline %" PRIu32,
                       time_text_of(reader->plan.last->name.time_ms).text, reader->catalog.cluster,
                       reader->catalog.timeline);
    }
    return true;
}

int source_archive_fetch(struct cli *cli, struct source *source)
{
    if (!source_create_temporary(source)) return TRILITH_ERROR;
    struct source *shared = shared_create(sizeof *shared);
    *shared = *source;

    const struct cli_archive *options = &cli->options->archive;
    struct archive_reader reader = {.cli = cli,
                                    .target = {.path = cli->options->scan.at,
                                               .time_ms = options->until_ms,
                                               .revision = options->until_revision,
                                               .has_all_entries = options->has_all_entries},
                                    .narrow = source->is_verified ? prefer_running_cluster : NULL,
                                    .context = shared};
    int code = reader_run(&reader, write_backup, fileno(source->in));
    source->has_defect = shared->has_defect;
    memcpy(source->until_options, shared->until_options, sizeof source->until_options);
    shared_destroy(shared, sizeof *shared);
    return code;
}
