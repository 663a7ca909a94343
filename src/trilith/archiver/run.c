/* run.c - the verb archive run: one backup, and the retention. */

#include <inttypes.h>
#include <jansson.h>
#include <signal.h>
#include <stdlib.h>

#include "../common/report.h"
#include "writer.h"

#define GROUP_TIMEOUT_MS 30000u /* the default of `trilith backup` */
#define DELETIONS_MAX 1000u     /* the files of one supervised deletion */

/* ---- the retention ---- */

/* Deletes files of one folder. A file that cannot be deleted keeps its manifest. */
static void delete_batch(struct writer *writer, struct catalog_files *batch)
{
    struct destination *destination = &writer->destination;
    struct strbuf paths = {};
    for (size_t i = 0; i < batch->count; i++) strbuf_printf(&paths, "%s\n", batch->all[i]->path);
    char folder[FILE_PATH_BYTES] = "";
    const char *first = batch->all[0]->path;
    memcpy(folder, first, (size_t)(basename(first) - first));
    json_t *remaining = destination_remove(destination, strbuf_bytes(&paths))
                            ? json_object()
                            : destination_list(destination, folder);

    strbuf_cut(&paths, 0);
    size_t failures_count = batch->count;
    for (size_t i = 0; i < batch->count && remaining != NULL; i++) {
        const struct catalog_file *file = batch->all[i];
        if (json_object_get(remaining, basename(file->path)) != NULL) continue;
        failures_count--;
        strbuf_printf(&paths, "%s" MANIFEST_SUFFIX "\n", file->path);
        if (file->name.kind == FILE_BACKUP && file->exists && file->manifest_bytes > 0)
            report_line("Deleted %s%s.", destination->base, file->path);
    }
    if (!destination_remove(destination, strbuf_bytes(&paths)) || failures_count > 0)
        report_warning("some expired files in %s%s cannot be deleted", destination->base, folder);
    json_decref(remaining);
    strbuf_clear(&paths);
    batch->count = 0;
}

static bool is_in_day(const struct catalog_file *file, const struct day_name *day)
{
    return file->day.day == day->day && file->day.from_lsn == day->from_lsn;
}

/* Returns whether the run still has the claim, and the settings that it has decided by. After a
 * stall, more deletions would only delay the backups. */
static bool can_delete(struct writer *writer)
{
    return !settings_have_changed(writer->settings) && writer_tick(writer) &&
           writer_is_sole(writer) && !writer->destination.supervisor.has_stalled;
}

static void delete_selected(struct writer *writer, const struct catalog_files *files)
{
    struct catalog_files batch = {};
    for (size_t i = 0; i <= files->count; i++) {
        struct catalog_file *file = i < files->count ? files->all[i] : NULL;
        if (batch.count > 0 && (file == NULL || batch.count == DELETIONS_MAX ||
                                !is_in_day(file, &batch.all[0]->day))) {
            if (!can_delete(writer)) break;
            delete_batch(writer, &batch);
        }
        if (file != NULL && file->is_selected) catalog_files_add(&batch, file);
    }
    free(batch.all);
}

/* Removes the listed folders without a kept segment. The archiver may be writing to the last. */
static void delete_empty_days(struct writer *writer)
{
    const struct catalog *catalog = &writer->catalog;
    for (size_t day = 0; day < catalog->listed_end && day + 1 < catalog->days_count; day++) {
        for (size_t i = 0; i < catalog->segments.count; i++) {
            const struct catalog_file *file = catalog->segments.all[i];
            if (!file->is_selected && is_in_day(file, &catalog->days[day])) return;
        }
        char folder[2 * FOLDER_NAME_BYTES];
        day_name_format(&catalog->days[day], stpcpy(folder, catalog->folder));
        if (can_delete(writer)) destination_remove_folder(&writer->destination, folder);
    }
}

static void apply_retention(struct writer *writer, bool includes_segments)
{
    struct catalog *catalog = &writer->catalog;
    const struct retention *retention = &writer->settings->retention;
    if (!retention_select_backups(catalog, retention) ||
        (includes_segments && !retention_select_segments(catalog, retention))) {
        report_warning("nothing is deleted, because the destination cannot be read");
        return;
    }
    delete_selected(writer, &catalog->incomplete);
    delete_selected(writer, &catalog->segments);
    if (includes_segments) delete_empty_days(writer);
    delete_selected(writer, &catalog->backups);
    if (includes_segments && can_delete(writer))
        (void)destination_remove(&writer->destination, strbuf_bytes(&catalog->tenures));
}

/* Returns whether the catalog has another backup with the parent of this run's backup. A copy of
 * the cluster has then stored a backup meanwhile. */
static bool has_foreign_backup(const struct catalog *catalog, const struct file_name *own)
{
    for (size_t i = 0; i < catalog->backups.count; i++) {
        const struct file_name *name = &catalog->backups.all[i]->name;
        if (name->parent == own->parent && name->id != own->id) return true;
    }
    return false;
}

/* ---- the backup ---- */

static int write_backup(void *context)
{
    /* The parent passes these signals on, and a second signal would prevent the cleanup. */
    (void)signal(SIGINT, SIG_IGN);
    (void)signal(SIGHUP, SIG_IGN);

    /* The connection of the parent process stays with that process. */
    struct cli cli = ((const struct writer *)context)->cli;
    cli.format = CLI_FORMAT_TABLE;
    if (!cli.has_timeout) cli.timeout_ms = GROUP_TIMEOUT_MS;
    cli.client = cli_connect(&cli, cli.endpoints, cli.timeout_ms);
    TL_ASSERT(cli.client != NULL); /* cli_open() has accepted the same endpoints. */
    return backup_save_cluster(&cli, stage_report_progress);
}

/* Records a stored backup. If a restore would fail, the record gets the shortest interval. That
 * raises the alert, but unlike a missing record, it does not make further backups due. */
static void record_backup(struct writer *writer, const struct upload *upload, uint64_t duration_ms,
                          bool is_restorable)
{
    struct strbuf location = {};
    strbuf_printf(&location, "%s%s", writer->destination.base, upload->path);
    report_line("Stored %s (%" PRIu64 " bytes).", (const char *)location.data, upload->bytes);

    /* The end of a long location is kept, because the next run may need the name. */
    size_t excess = location.count - TL_MIN(location.count, SCHEDULE_DESTINATION_BYTES_MAX);
    json_t *body =
        json_pack("{s:s,s:I,s:I,s:I}", "destination", (const char *)location.data + excess, "bytes",
                  (json_int_t)upload->bytes, "duration", (json_int_t)(duration_ms / 1000u),
                  "interval", (json_int_t)(is_restorable ? writer->settings->interval_s : 1));
    if (writer_post(writer, "record", body) != TRILITH_OK) {
        report_warning("the backup is stored, but the cluster has not recorded it: %s",
                       writer->response.message);
    }
    strbuf_clear(&location);
}

/* Sets the name of a backup that begins now. Its parent is the last backup that can be earlier. */
static bool name_backup(struct writer *writer, struct file_name *name)
{
    struct log_span present;
    if (!writer_read_present(writer, &present)) return false;
    name->time_ms = present.time_ms;
    name->lsn = indexes_lsn(present.to);
    name->revision = present.revision;
    const struct catalog_files *backups = &writer->catalog.backups;
    for (size_t i = 0; i < backups->count && backups->all[i]->name.lsn < name->lsn; i++)
        name->parent = backups->all[i]->name.id;
    return true;
}

enum result {
    RESULT_DONE,
    RESULT_FAILED,
    RESULT_BRANCHED, /* The backup is stored, but the names of the files show several branches. */
};

static enum result store_backup(struct writer *writer, struct upload *upload, bool is_listed)
{
    if (!writer_probe(writer) || !name_backup(writer, &upload->name)) return RESULT_FAILED;
    uint64_t begun_ms = clock_monotonic_ms();
    if (!writer_upload(writer, upload)) return RESULT_FAILED;

    struct catalog *catalog = &writer->catalog;
    enum result result = RESULT_DONE;
    if (is_listed) {
        writer->last_backup = writer->last_segment = NULL;
        catalog_open(catalog, &catalog->source, catalog->cluster, catalog->timeline);
        if (!writer_check_newest(writer) && !catalog->has_failed) {
            /* The next segment may solve the problem, and otherwise the archive becomes overdue. */
            bool has_archive = cli_json_number(writer_record(writer, true), "time_ms") != 0;
            if (!has_archive) result = RESULT_FAILED;
            if (plan_is_forked(catalog)) result = RESULT_BRANCHED;
        }
    }
    record_backup(writer, upload, clock_monotonic_ms() - begun_ms, result == RESULT_DONE);
    return result;
}

/* Stores a backup after the last backup that the cluster has recorded. If another cluster has
 * continued the same backup, the two names show the fork. */
static bool store_unlisted(struct writer *writer, struct upload *upload)
{
    report_warning("the destination cannot be read, so nothing is deleted");
    struct file_name last;
    uint32_t timeline = writer_recorded_backup(writer, &last);
    const struct settings *settings = writer->settings;
    bool is_explicit = (settings->recipients_count > 0 || settings->ends_encryption) &&
                       (settings->keys.signing != NULL || settings->ends_signatures);
    if (timeline == 0 && !is_explicit) {
        return report_error("the first backup may be less protected than the stored files; set "
                            "both BACKUP_RECIPIENTS and BACKUP_SIGNING_KEY, to keys or to none");
    }

    catalog_reset(&writer->catalog, &writer->catalog.source, writer->cluster_id,
                  TL_MAX(timeline, 1u));
    upload->name.parent = last.id;
    if (!writer_check_protection(writer, last.is_encrypted, last.is_signed)) return false;
    return store_backup(writer, upload, false) == RESULT_DONE;
}

static void warn_of_lost_backup(const struct writer *writer)
{
    struct file_name recorded;
    uint32_t timeline = writer_recorded_backup(writer, &recorded);
    if (timeline == 0 || (timeline != writer->catalog.timeline && writer->has_seen_fork)) return;
    const struct catalog_files *backups = &writer->catalog.backups;
    for (size_t i = 0; i < backups->count; i++) {
        if (backups->all[i]->name.id == recorded.id && backups->all[i]->exists) return;
    }
    report_warning("the destination lacks the last recorded backup, %s; it was deleted, or the "
                   "machines do not share the destination",
                   cli_json_text(writer_record(writer, false), "destination"));
}

static enum result run_with_claim(struct writer *writer, bool has_retention)
{
    struct catalog *catalog = &writer->catalog;
    struct upload upload = {.name.kind = FILE_BACKUP,
                            .producer = {.run = write_backup, .context = writer}};
    if (!upload_check_programs(writer->settings) || !destination_check(&writer->destination))
        return RESULT_FAILED;
    if (!writer_find_timeline(writer)) {
        if (!catalog->has_failed || writer->has_seen_fork || !writer_tick(writer))
            return RESULT_FAILED;
        return store_unlisted(writer, &upload) ? RESULT_DONE : RESULT_FAILED;
    }

    warn_of_lost_backup(writer);
    if (writer->last_backup != NULL) upload.name.parent = writer->last_backup->name.id;

    /* The retention also runs before a backup and after a failure, to free a full destination. */
    if (has_retention) apply_retention(writer, false);
    enum result result = store_backup(writer, &upload, true);
    if (has_retention && can_delete(writer)) {
        catalog_open(catalog, &catalog->source, catalog->cluster, catalog->timeline);
        if (!has_foreign_backup(catalog, &upload.name)) apply_retention(writer, true);
    }
    return result;
}

static int claim_and_run(struct writer *writer, bool is_forced)
{
    const struct settings *settings = writer->settings;
    enum trilith_status status = writer_claim(writer, is_forced ? 0 : settings->interval_s);
    if (status == TRILITH_CONDITION_FAILED && !is_forced) {
        report_line("Nothing to do: %s.", writer->response.message);
        if (writer->cli.format == CLI_FORMAT_JSON) (void)puts("{\"stored\":null}");
        return TRILITH_OK;
    }
    if (status != TRILITH_OK) {
        writer_report_refusal(writer);
        return status == TRILITH_CONDITION_FAILED ? TRILITH_CONDITION_FAILED : TRILITH_ERROR;
    }

    enum result result = run_with_claim(writer, !is_forced && !settings->is_append_only);
    if (result == RESULT_BRANCHED) {
        /* This backup follows all branches if they are of one log, or else begins a timeline. */
        report_line("Making another backup, because another writer has stored files meanwhile.");
        writer->has_seen_fork = true; /* A backup without a listing would hide a real fork. */
        result = run_with_claim(writer, false);
    }
    if (result == RESULT_DONE) return TRILITH_OK;
    if (pipeline_is_interrupted()) (void)report_error("the backup was interrupted by a signal");
    return TRILITH_ERROR;
}

int run_backup(const struct cli *command, bool is_forced)
{
    struct writer writer;
    int code =
        writer_open(&writer, command, false) ? claim_and_run(&writer, is_forced) : TRILITH_USAGE;
    writer_close(&writer);
    return code;
}

int cli_archive_run(struct cli *cli)
{
    pipeline_catch_signals();
    return run_backup(cli, cli->options->archive.is_forced);
}
