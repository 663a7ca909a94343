/* timeline.c - finds the timeline that the cluster continues; see writer.h.
 *
 * A copy of the disks has the same cluster id as the original, so the id does not tell the two
 * apart. Their logs do: each claim adds an entry with a random holder to group 0. A writer
 * continues a timeline only if the cluster's logs contain all of that timeline's newest files.
 */

#include <jansson.h>
#include <stdlib.h>

#include "../common/report.h"
#include "writer.h"

#define CHECKED_FILES_MAX 8u /* the limit of the manifests that one search reads */

/* How a cluster relates to stored files. Of two findings, the later constant counts. */
enum descent {
    DESCENT_EMPTY,     /* There is no intact file to compare. */
    DESCENT_CONTINUES, /* The files are of the cluster's own past. */
    DESCENT_FOREIGN,
    DESCENT_FAILED,
};

uint32_t writer_recorded_backup(const struct writer *writer, struct file_name *out_name)
{
    const char *path = cli_json_text(writer_record(writer, false), "destination");
    const char *slash = strrchr(path, '/');
    const char *folder = slash != NULL ? memrchr(path, '/', (size_t)(slash - path)) : NULL;
    if (folder != NULL && file_name_parse(slash + 1, out_name))
        return (uint32_t)strtoul(folder + 1, NULL, 10);
    *out_name = (struct file_name){};
    return 0;
}

/* Judges a file that is older than the log of group 0. The cluster's record of its last backup is
 * copied with the disks, so it shows which branch the cluster is on. */
static enum descent compare_with_record(const struct writer *writer,
                                        const struct catalog_file *file)
{
    /* A machine that spells the destination differently has recorded under another name. */
    const json_t *schedules = json_object_get(writer->source.survey.cluster, "backups");
    for (size_t i = 0; i < json_array_size(schedules); i++) {
        const json_t *last = json_object_get(json_array_get(schedules, i), "last");
        if (strstr(cli_json_text(last, "destination"), file->path) != NULL)
            return DESCENT_CONTINUES;
    }

    struct file_name recorded;
    uint32_t timeline = writer_recorded_backup(writer, &recorded);
    if (timeline == 0) return writer->timelines.count == 1 ? DESCENT_CONTINUES : DESCENT_FOREIGN;
    /* An archiver may see a backup that is about to be recorded. */
    bool is_known = file->name.kind != FILE_BACKUP || file->name.lsn <= recorded.lsn ||
                    (writer->is_archiver && file->name.parent == recorded.id);
    return timeline == writer->catalog.timeline && is_known ? DESCENT_CONTINUES : DESCENT_FOREIGN;
}

static enum descent compare_file(struct writer *writer, const struct catalog_file *file)
{
    const struct log_span *span = &file->manifest->span;
    if (span->groups_count != writer->source.groups_count) return DESCENT_FOREIGN;

    enum descent descent = DESCENT_CONTINUES;
    bool has_failure = false;
    for (raft_group group = 0; group < span->groups_count && descent == DESCENT_CONTINUES;
         group++) {
        if (!writer_tick(writer)) return DESCENT_FAILED;
        struct log_page page;
        enum tl_err err = log_source_read(&writer->source, group, span->to[group] + 1, 1, &page);
        has_failure |= err != TL_OK;
        if (err == TL_OK) {
            if (segment_fingerprint(page.head.previous_hash) != span->fingerprints[group])
                descent = DESCENT_FOREIGN;
        } else if (group == 0 && err == TL_ERR_COMPACTED) {
            descent = compare_with_record(writer, file);
        } else if (group == 0) {
            (void)report_error("the log of group 0 cannot be read: %s", writer->source.error);
            return DESCENT_FAILED;
        }
    }
    /* The source asks a replica that has failed only after a new survey. */
    return !has_failure || writer_survey(writer) ? descent : DESCENT_FAILED;
}

/* Compares the newest files up to the last intact one, and the ends of all other branches. Sets
 * *out_last, unless more than `defects_max` later files have defects. A manifest with an unknown
 * signature is compared too, because a copy of the cluster may have other keys. */
static enum descent compare_newest(struct writer *writer, const struct catalog_files *files,
                                   uint32_t defects_max, const struct catalog_file **out_last)
{
    struct catalog *catalog = &writer->catalog;
    enum descent descent = DESCENT_EMPTY;
    uint32_t checked_count = 0, defects_count = 0;
    for (size_t i = files->count; i-- > 0 && descent < DESCENT_FOREIGN;) {
        struct catalog_file *file = files->all[i];
        bool is_end = file->name.kind == FILE_BACKUP ? catalog_is_last_backup(catalog, file)
                                                     : file->next == NULL;
        bool is_candidate =
            *out_last == NULL && defects_count <= defects_max && !file->is_superseded;
        if (!is_candidate && (!is_end || checked_count++ >= CHECKED_FILES_MAX)) continue;

        bool is_intact = catalog_check(catalog, file);
        if (file->manifest != NULL) descent = compare_file(writer, file);
        if (is_candidate && is_intact) *out_last = file;
        defects_count += is_candidate && !is_intact;
    }
    return catalog->has_failed ? DESCENT_FAILED : descent;
}

static enum descent compare_segments(struct writer *writer)
{
    struct catalog *catalog = &writer->catalog;
    catalog_list_recent(catalog);
    /* Only one segment can be replaced by another, because a longer branch would count as a
     * fork. */
    enum descent descent = compare_newest(writer, &catalog->segments, 1, &writer->last_segment);
    catalog_update_bases(catalog);
    const struct catalog_file *end = catalog_files_last(&catalog->segments);
    if (descent >= DESCENT_FOREIGN || end == NULL || writer->last_segment != NULL) return descent;

    /* The archive continues after the defective end, which must therefore be in the past. */
    struct log_span present;
    if (!writer_read_present(writer, &present)) return DESCENT_FAILED;
    return end->name.lsn > indexes_lsn(present.to) ? DESCENT_FOREIGN : descent;
}

static enum descent compare_timeline(struct writer *writer, uint32_t timeline)
{
    struct catalog *catalog = &writer->catalog;
    writer->last_backup = writer->last_segment = NULL;
    catalog_open(catalog, &catalog->source, writer->cluster_id, timeline);
    enum descent of_backups =
        compare_newest(writer, &catalog->backups, CHECKED_FILES_MAX, &writer->last_backup);
    enum descent of_segments = of_backups < DESCENT_FOREIGN ? compare_segments(writer) : of_backups;
    writer->has_seen_fork |= of_segments == DESCENT_FOREIGN;
    return TL_MAX(of_backups, of_segments);
}

bool writer_check_protection(const struct writer *writer, bool is_encrypted, bool is_signed)
{
    const struct settings *settings = writer->settings;
    if (is_encrypted && settings->recipients_count == 0 && !settings->ends_encryption) {
        return report_error("the newest files are encrypted, but BACKUP_RECIPIENTS is not set; set "
                            "it to the public keys, or to none to end the encryption");
    }
    return !is_signed || settings->keys.signing != NULL || settings->ends_signatures ||
           report_error("the newest files are signed, but BACKUP_SIGNING_KEY is not set; set it to "
                        "the key's file, or to none to end the signatures");
}

/* Checks the settings against the last backup and the last segment. Defective files count only if
 * no backup is intact, because a planted file could otherwise stop all writers. */
static bool check_catalog_protection(struct writer *writer)
{
    struct catalog *catalog = &writer->catalog;
    const struct catalog_file *files[] = {writer->last_backup, writer->last_segment};
    struct catalog_file *last = catalog_files_last(&catalog->backups);
    if (files[0] == NULL && last != NULL) {
        (void)catalog_check(catalog, last);
        files[0] = last;
    }

    bool is_encrypted = false, is_signed = false;
    for (size_t i = 0; i < TL_COUNT_OF(files); i++) {
        if (files[i] == NULL) continue;
        is_encrypted |= files[i]->name.is_encrypted;
        is_signed |= files[i]->name.is_signed ||
                     (files[i]->manifest != NULL && files[i]->manifest->is_signed);
    }
    return !catalog->has_failed && writer_check_protection(writer, is_encrypted, is_signed);
}

/* Checks the settings against the last backup in a cluster's highest timeline that has backups. */
static bool check_cluster_protection(struct writer *writer, const char *cluster,
                                     bool *out_has_backups)
{
    struct catalog *catalog = &writer->catalog;
    struct catalog_timelines timelines;
    *out_has_backups = false;
    catalog->has_failed = !catalog_list_timelines(&catalog->source, cluster, &timelines);
    for (uint32_t i = 0; i < timelines.count && !catalog->has_failed; i++) {
        catalog_open(catalog, &catalog->source, cluster, timelines.numbers[i]);
        *out_has_backups = catalog->backups.count > 0;
        if (*out_has_backups) return check_catalog_protection(writer);
    }
    return !catalog->has_failed;
}

/* Decides whether a cluster without a stored backup may use the destination of another cluster.
 * Nodes that start without their volumes form a new cluster, whose backups must not hide the loss.
 * The refusal leaves a claim without a record, for which the backups count as overdue. */
static bool check_successor(struct writer *writer, const char *other_cluster)
{
    const char *recorded = cli_json_text(writer_record(writer, false), "destination");
    if (writer->settings->is_shared ||
        bytes_have_prefix(bytes_of(recorded), bytes_of(writer->destination.base))) {
        return true;
    }

    /* Only a restore or a recovery raises a revision that far. */
    struct log_span present;
    if (!writer_read_present(writer, &present)) return false;
    return present.revision > RESTORE_REVISION_MARGIN ||
           report_error("%s has the backups of cluster %s, and this cluster was neither restored "
                        "nor recovered, so nothing is stored. If its nodes have lost their data, "
                        "mount their volumes, or restore a backup. Otherwise choose another "
                        "destination, or set BACKUP_SHARED_DESTINATION=yes",
                        writer->destination.base, other_cluster);
}

/* Checks the first timeline against all clusters at the destination. Their protection counts too,
 * because a restore changes the id. */
static bool check_other_clusters(struct writer *writer)
{
    json_t *listing = destination_list(&writer->destination, ""), *size;
    writer->catalog.has_failed = listing == NULL;
    bool is_ok = listing != NULL, has_own_backups = false;
    char other_cluster[CLUSTER_DIGITS + 1] = "";
    const char *name;
    json_object_foreach(listing, name, size)
    {
        bool has_backups = false;
        if (path_has_cluster(name)) is_ok = check_cluster_protection(writer, name, &has_backups);
        if (!is_ok) break;
        if (!has_backups) continue;
        if (strncmp(name, writer->cluster_id, CLUSTER_DIGITS) == 0) {
            has_own_backups = true;
        } else {
            memcpy(other_cluster, name, CLUSTER_DIGITS);
        }
    }
    json_decref(listing);
    return is_ok &&
           (has_own_backups || other_cluster[0] == '\0' || check_successor(writer, other_cluster));
}

/* Opens a timeline without intact files. It inherits the protection of the last recorded backup,
 * and that of the timeline before it or else of the other clusters. */
static bool begin_timeline(struct writer *writer, uint32_t timeline)
{
    struct catalog *catalog = &writer->catalog;
    writer->last_backup = writer->last_segment = NULL;
    struct file_name recorded;
    (void)writer_recorded_backup(writer, &recorded);
    if (!writer_check_protection(writer, recorded.is_encrypted, recorded.is_signed)) return false;
    bool has_backups;
    bool is_allowed = timeline > 1
                          ? check_cluster_protection(writer, writer->cluster_id, &has_backups)
                          : check_other_clusters(writer);
    if (!is_allowed) return false;

    const struct catalog_timelines *known = &writer->timelines;
    if (known->count > 0 && timeline == known->numbers[0]) {
        enum descent descent = compare_timeline(writer, timeline);
        if (descent == DESCENT_FOREIGN)
            return report_error("another cluster has begun timeline %u", timeline);
        return descent != DESCENT_FAILED && check_catalog_protection(writer);
    }

    if (known->count > 0) {
        report_warning("the history has forked, so timeline %u begins: the cluster's log does not "
                       "continue the stored files. Its disks were set back, or a copy of the "
                       "cluster uses the same destination",
                       timeline);
    }
    catalog_reset(catalog, &catalog->source, writer->cluster_id, timeline);
    return true;
}

bool writer_find_timeline(struct writer *writer)
{
    struct catalog *catalog = &writer->catalog;
    const struct catalog_source source = {destination_list, destination_read, &writer->destination,
                                          &writer->settings->keys};
    writer->last_backup = writer->last_segment = NULL;
    catalog_reset(catalog, &source, writer->cluster_id, 1);
    if (!writer_survey(writer)) return false;
    struct catalog_timelines *timelines = &writer->timelines;
    catalog->has_failed = !catalog_list_timelines(&source, writer->cluster_id, timelines);
    if (catalog->has_failed) return false;

    /* The backup and the archiver of one cluster choose the same number for a new timeline. */
    uint32_t unused = timelines->count > 0 ? timelines->numbers[0] + 1 : 1;
    for (uint32_t i = 0; i < timelines->count; i++) {
        enum descent descent = compare_timeline(writer, timelines->numbers[i]);
        if (descent == DESCENT_FAILED) return false;
        if (descent == DESCENT_CONTINUES) return check_catalog_protection(writer);
        if (descent == DESCENT_EMPTY && i == 0) unused--;
    }
    return unused <= CATALOG_TIMELINE_MAX
               ? begin_timeline(writer, unused)
               : report_error("no timeline can follow %u; remove that folder", unused - 1);
}

bool writer_sees_others(const struct writer *writer)
{
    const struct catalog *known = &writer->catalog;
    struct catalog present = {};
    catalog_open(&present, &known->source, known->cluster, known->timeline);
    bool has_changed = !present.has_failed && present.writers_sum != known->writers_sum;
    catalog_close(&present);
    return has_changed;
}

bool writer_check_newest(struct writer *writer)
{
    struct plan plan = {};
    bool is_made = plan_make(&plan, &writer->catalog, &(struct plan_target){});
    if (!is_made)
        report_warning("a restore of the newest state would fail: %s",
                       (const char *)plan.error.data);
    plan_clear(&plan);
    return is_made;
}
