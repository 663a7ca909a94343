/* restore.c - the verbs cat, verify and restore, which turn a target into an ordinary backup. */

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <unistd.h>

#include "reader.h"
#include "report.h"

#define RESTORE_TIMEOUT_MS 30000u /* the default of `trilith restore` */
#define STATUS_TIMEOUT_MS 2000u

/* ---- choosing ---- */

/* Prints why the target is not restored, and the files that the user can name instead. `reason`
 * replaces the plan's error unless it is NULL. */
static bool refuse(struct archive_reader *reader, const char *reason)
{
    const struct plan_target *target = &reader->options->target;
    struct strbuf *error = &reader->plan.error;
    if (reason != NULL) strbuf_add(error, bytes_of(reason));
    size_t reason_bytes = error->count;
    strbuf_printf(error, "; name the nearest %s that you want:",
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
    const struct plan_target *target = &reader->options->target;
    const struct catalog_file *last = plan->last;
    struct time_text point = time_text_of(last->name.time_ms);
    if (target->revision != 0)
        (void)snprintf(point.text, sizeof point.text, "revision %" PRIu64, target->revision);
    const char *host = last->manifest != NULL ? last->manifest->host : "";
    (void)fprintf(stderr, "%s: %s%s%s, from %s and %zu segment%s\n",
                  last->name.kind == FILE_PART ? "End of the archive" : "Restore point", point.text,
                  host[0] != '\0' ? ", stored by " : "", host, plan->backup->path,
                  plan->segments.count, plan->segments.count == 1 ? "" : "s");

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
        report_warning("the archive has entries after its last restore point; `cat --all-entries` "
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
    bool needs_journals =
        reader->options->target.has_all_entries && reader->plan.last->manifest != NULL;
    if (reader->plan.segments.count == 0 && !needs_journals) return reader_copy_backup(reader, out);
    struct recovery recovery = {.revision = reader->options->target.revision};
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
        if (!plan_make(&reader->plan, &reader->catalog, &reader->options->target))
            return refuse(reader, NULL);
        outcome = execute_plan(reader, out);
        if (outcome != OUTCOME_FOREIGN) continue;
        if (reader->options->target.path == NULL) {
            return refuse(reader, "the segments do not continue the backup before them, so the "
                                  "history has forked");
        }
        reader->plan.backup->defect = "belongs to another history";
    } while (outcome != OUTCOME_DONE && outcome != OUTCOME_FAILED);

    if (outcome == OUTCOME_DONE) print_plan(reader);
    return outcome == OUTCOME_DONE;
}

/* Restores the target's backup, or only verifies it if `cli` is NULL. That backup is a file,
 * because a restore verifies a file, but not a pipe, before it changes the cluster. */
static bool run_on_target(struct archive_reader *reader, struct cli *cli)
{
    static char name[] = "the downloaded backup"; /* Messages show this file name. */
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/%s", reader->dir, name);
    FILE *out = fopen(path, "wbxe");
    if (out == NULL) return report_error("%s: %s", path, strerror(errno));
    bool is_written = write_target(reader, out);
    if (fclose(out) != 0 && is_written) return report_error("%s: %s", path, strerror(errno));
    if (!is_written) return false;
    report_line("%s %s%s.", cli != NULL ? "Restoring" : "Verifying", reader->destination.base,
                reader->plan.last->path);

    /* The verb prints the file's name, in which the private directory would only distract. */
    char *file = chdir(reader->dir) == 0 ? name : path;
    if (cli == NULL) return verify_file(file, CLI_FORMAT_TABLE) == TRILITH_OK;
    return restore_files(cli, &file, 1, (struct cli_restore){.allows_torn = false}) == TRILITH_OK;
}

bool verb_cat(struct archive_reader *reader)
{
    reader->is_misused = isatty(STDOUT_FILENO) != 0;
    if (reader->is_misused)
        return report_error("standard output is a terminal; expected a file or a pipe");
    return write_target(reader, stdout);
}

/* Chooses the running cluster if the destination also has the files of others, as after every
 * restore. A regular check thus continues with the backups that matter. */
static void prefer_running_cluster(struct archive_reader *reader)
{
    const struct history *first = reader->histories, *last = first + reader->histories_count - 1;
    if (strcmp(first->cluster, last->cluster) == 0) return;
    struct cli cli = {.timeout_ms = STATUS_TIMEOUT_MS};
    struct trilith_credentials_options credentials = {.token = NULL};
    struct trilith_response response = {.body = NULL};
    enum trilith_status status;
    json_t *root = NULL;
    if (cli_open(&cli, NULL, &credentials))
        root = cli_get_json(cli.client, "/v1/status", &response, &status);

    size_t count = 0;
    for (const struct history *history = first; history <= last; history++) {
        if (strncmp(history->cluster, cli_json_text(root, "cluster_id"), CLUSTER_DIGITS) == 0)
            reader->histories[count++] = *history;
    }
    if (count > 0) reader->histories_count = count;
    json_decref(root);
    trilith_response_clear(&response);
    cli_close(&cli);
}

bool verb_verify(struct archive_reader *reader)
{
    reader->narrow = prefer_running_cluster;
    if (!run_on_target(reader, NULL)) return false;

    /* A restore gets by with an earlier backup, but a regular check has to reveal the damage. */
    const struct catalog_files *backups = &reader->catalog.backups;
    bool is_intact = true;
    for (size_t i = 0; i < backups->count; i++) {
        const struct catalog_file *backup = backups->all[i];
        if (backup->defect != NULL && backup->name.lsn > reader->plan.backup->name.lsn &&
            backup->name.lsn <= reader->plan.last->name.lsn) {
            is_intact =
                report_error("the target can be restored, but %s %s", backup->path, backup->defect);
        }
    }
    return is_intact;
}

bool verb_restore(struct archive_reader *reader)
{
    struct cli cli = {.format = CLI_FORMAT_TABLE, .timeout_ms = RESTORE_TIMEOUT_MS};
    struct trilith_credentials_options credentials = {.token = NULL};
    reader->is_misused = !cli_open(&cli, NULL, &credentials);
    bool is_restored =
        !reader->is_misused && restore_check_cluster(&cli) && run_on_target(reader, &cli);
    cli_close(&cli);
    return is_restored;
}
