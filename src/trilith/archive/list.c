/* list.c - the verbs archive list and archive changes, which show what can be restored. */

#include <inttypes.h>
#include <jansson.h>
#include <unistd.h>

#include "../literal/literal.h"
#include "reader.h"
#include "../common/report.h"

#define WARNINGS_MAX 10u /* the limit for each kind of file */

static uint64_t until_of(const struct cli_archive *options)
{
    return options->until_ms != 0 ? options->until_ms : UINT64_MAX;
}

/* Lists the days from `since_ms` to --until, and the folders next to them. */
static bool list_days(struct archive_reader *reader, uint64_t since_ms)
{
    struct catalog *catalog = &reader->catalog;
    size_t begin = 0, end = catalog->days_count;
    while (begin + 1 < end && catalog->days[begin + 1].day < since_ms / DAY_MS &&
           catalog->days[begin].day < since_ms / DAY_MS) {
        begin++;
    }
    while (end > begin && catalog->days[end - 1].day > until_of(reader->options) / DAY_MS) end--;
    catalog_list_days(catalog, begin, end + 1);
    return !catalog->has_failed;
}

/* ---- list ---- */

static void warn_of_files(const struct catalog_files *files, const char *common_defect)
{
    size_t count = 0;
    for (size_t i = files->count; i-- > 0;) {
        const char *defect = common_defect != NULL ? common_defect : files->all[i]->defect;
        if (defect != NULL && count++ < WARNINGS_MAX)
            report_warning("%s %s", files->all[i]->path, defect);
    }
    if (count > WARNINGS_MAX) report_warning("%zu more files cannot be used", count - WARNINGS_MAX);
}

/* With -o json, the context of the reader is the object to which each line of the list is added. */
static void add_json(const struct archive_reader *reader, const char *name, json_t *item)
{
    (void)json_array_append_new(json_object_get(reader->context, name), item);
}

enum interval { INTERVAL_PERIOD, INTERVAL_GAP, INTERVAL_NO_POINT, INTERVAL_CLOCK };

static void print_interval(const struct archive_reader *reader, enum interval interval,
                           uint64_t from_ms, uint64_t to_ms)
{
    static const struct {
        const char *label, *kind;
    } names[] = {[INTERVAL_PERIOD] = {"Period", "period"},
                 [INTERVAL_GAP] = {"Gap", "gap"},
                 [INTERVAL_NO_POINT] = {"No restore point", "no_restore_point"},
                 [INTERVAL_CLOCK] = {"Clock set back", "clock_set_back"}};
    const struct time_text from = time_text_of(from_ms), to = time_text_of(to_ms);
    if (reader->context == NULL) {
        (void)printf("%s: %s to %s\n", names[interval].label, from.text, to.text);
        return;
    }
    add_json(reader, "periods",
             json_pack("{s:s,s:s,s:s,s:s,s:I}", "kind", names[interval].kind, "from", from.text,
                       "to", to.text, "cluster", reader->catalog.cluster, "timeline",
                       (json_int_t)reader->catalog.timeline));
}

/* Prints the periods in which --until accepts every time, and what lies between them. */
static void print_periods(const struct archive_reader *reader)
{
    const struct catalog_files *segments = &reader->catalog.segments;
    const struct catalog_file *last = NULL; /* the last restore point that a backup leads to */
    uint64_t begin_ms = 0, end_ms = 0, lost_ms = 0;
    for (size_t i = 0; i < segments->count; i++) {
        const struct catalog_file *point = segments->all[i];
        if (!file_is_point(&point->name) || point->is_superseded) continue;
        uint64_t time_ms = point->name.time_ms;
        lost_ms = point->has_base ? 0 : time_ms;
        if (!point->has_base) continue;

        struct plan_step step = plan_step_to(point);
        if (step.from == last) end_ms = step.covered_ms;
        if (last != NULL && end_ms != time_ms) {
            bool is_complete = step.from == last && step.is_continuous;
            print_interval(reader, INTERVAL_PERIOD, begin_ms, end_ms);
            print_interval(reader,
                           end_ms > time_ms ? INTERVAL_CLOCK
                           : is_complete    ? INTERVAL_NO_POINT
                                            : INTERVAL_GAP,
                           end_ms, time_ms);
        }
        if (last == NULL || end_ms != time_ms) begin_ms = time_ms;
        end_ms = time_ms;
        last = point;
    }
    if (last != NULL) print_interval(reader, INTERVAL_PERIOD, begin_ms, end_ms);
    if (last != NULL && lost_ms != 0) print_interval(reader, INTERVAL_GAP, end_ms, lost_ms);
}

static void print_points(const struct archive_reader *reader)
{
    const struct catalog_files *segments = &reader->catalog.segments;
    const struct cli_archive *options = reader->options;
    for (size_t i = 0; i < segments->count; i++) {
        const struct catalog_file *point = segments->all[i], *next = point->next;
        if (!catalog_is_restorable(point)) continue;
        while (next != NULL && !file_is_point(&next->name)) next = next->next;
        uint64_t current_ms = next != NULL ? plan_step_to(next).current_ms : point->name.time_ms;
        if (current_ms < options->since_ms || point->name.time_ms > until_of(options)) continue;

        const struct time_text time = time_text_of(point->name.time_ms);
        const struct time_text current = time_text_of(current_ms);
        if (reader->context != NULL) {
            add_json(reader, "points",
                     json_pack("{s:s,s:s,s:s,s:I}", "name", point->path, "time", time.text,
                               "current_until", current.text, "revision",
                               (json_int_t)point->name.revision));
        } else {
            (void)printf("%s %s %" PRIu64 " %s\n", time.text, current.text, point->name.revision,
                         point->path);
        }
    }
}

static void print_backup(const struct archive_reader *reader, const struct catalog_file *backup)
{
    if (reader->context == NULL) {
        (void)printf("%s %" PRIu64 "\n", backup->path, backup->bytes);
        return;
    }
    add_json(reader, "backups",
             json_pack("{s:s,s:s,s:I}", "name", backup->path, "time",
                       time_text_of(backup->name.time_ms).text, "bytes",
                       (json_int_t)backup->bytes));
}

static bool list_history(struct archive_reader *reader, const struct history *history)
{
    const struct catalog *catalog = &reader->catalog;
    const struct catalog_files *backups = &catalog->backups;
    if (!reader_open_history(reader, history) ||
        !reader_fetch(reader, backups->all, backups->count, false) ||
        !list_days(reader, reader->options->since_ms)) {
        return false;
    }
    warn_of_files(&catalog->incomplete, "is incomplete, or its manifest is missing");
    warn_of_files(backups, NULL);
    warn_of_files(&catalog->segments, NULL);
    bool is_forked = plan_is_forked(catalog);
    if (is_forked) report_warning("the history in %s has forked", catalog->folder);

    if (reader->options->shows_points) {
        print_points(reader);
        return true;
    }
    for (size_t i = 0; i < backups->count; i++) {
        if (backups->all[i]->defect == NULL) print_backup(reader, backups->all[i]);
    }
    if (!is_forked) print_periods(reader);
    return true;
}

static void print_heading(const struct archive_reader *reader)
{
    const char *base = reader->destination.base;
    if (reader->histories_count == 0) {
        report_line("There is no backup in %s.", base);
    } else if (reader->options->shows_points) {
        report_line("Restore points in %s (time, current until, revision, name):", base);
    } else {
        report_line("Backups in %s (name, bytes):", base);
    }
}

static bool list_archive(struct archive_reader *reader)
{
    if (reader->cli->format == CLI_FORMAT_JSON) {
        reader->context = reader->options->shows_points
                              ? json_pack("{s:[]}", "points")
                              : json_pack("{s:[],s:[]}", "backups", "periods");
    }

    bool is_ok = reader_find_histories(reader);
    if (is_ok && reader->cli->format == CLI_FORMAT_TABLE) print_heading(reader);
    for (size_t i = 0; i < reader->histories_count && is_ok; i++) {
        const struct history *history = &reader->histories[i];
        if (i > 0 && strcmp(history[-1].cluster, history->cluster) == 0)
            report_warning("cluster %s has also timeline %u, so a restore needs --timeline",
                           history->cluster, history->timeline);
        is_ok = list_history(reader, history);
    }

    if (is_ok && reader->context != NULL) cli_print_json(reader->context);
    json_decref(reader->context);
    return is_ok;
}

int cli_archive_list(struct cli *cli)
{
    struct archive_reader reader = {.cli = cli};
    return reader_run(&reader, list_archive, STDOUT_FILENO);
}

/* ---- changes ---- */

struct changes {
    const struct archive_reader *reader;
    const struct catalog_file *segment; /* the segment that is being applied */
    struct strbuf key;
};

/* Prints a change with the last time at which it is known not to have happened. */
static void print_change(void *context, struct bytes key, bool is_deletion, uint64_t revision)
{
    struct changes *changes = context;
    const struct cli_archive *options = changes->reader->options;
    const struct trilith_range range = cli_range(changes->reader->cli);
    if (!bytes_have_prefix(key, bytes_make(range.prefix, range.prefix_bytes))) return;
    struct plan_step step = plan_step_to(changes->segment);
    uint64_t after_ms = step.is_continuous && step.from != NULL
                            ? step.current_ms
                            : changes->reader->plan.backup->name.time_ms;
    uint64_t before_ms = changes->segment->name.time_ms;
    if (before_ms < options->since_ms || after_ms > until_of(options)) return;

    const struct time_text after = time_text_of(after_ms), before = time_text_of(before_ms);
    const char *change = is_deletion ? "deleted" : "changed";
    if (changes->reader->cli->format == CLI_FORMAT_JSON) {
        json_t *item = json_pack("{s:s,s:s,s:I,s:s}", "after", after.text, "before", before.text,
                                 "revision", (json_int_t)revision, "change", change);
        cli_encode(item, "key", "key_encoding", key.data, key.count);
        cli_print_json_line(item);
        json_decref(item);
        return;
    }
    strbuf_cut(&changes->key, 0);
    literal_of_key(key, &changes->key);
    (void)printf("%s %s %" PRIu64 " %s %s\n", after.text, before.text, revision, change,
                 (const char *)changes->key.data);
}

/* Returns the last segment that follows the backup without a gap, but no later segment than --until
 * needs. Returns NULL if no segment continues the backup. */
static struct catalog_file *find_reach(const struct archive_reader *reader,
                                       const struct catalog_file *backup)
{
    const struct catalog_files *segments = &reader->catalog.segments;
    struct catalog_file *last = NULL;
    for (size_t i = 0; i < segments->count && last == NULL; i++) {
        struct catalog_file *file = segments->all[i];
        if (file->name.lsn > catalog_lsn_of(backup) && !file->is_superseded) last = file;
    }
    if (last == NULL || last->name.from_lsn > catalog_lsn_of(backup) || last->defect != NULL)
        return NULL;
    while (last->next != NULL && last->next->is_continuous && last->next->defect == NULL &&
           (last->name.time_ms <= until_of(reader->options) || !file_is_point(&last->name))) {
        last = last->next;
    }
    return last;
}

static bool print_changes(struct archive_reader *reader, struct catalog_file *backup,
                          struct catalog_file *last)
{
    if (!plan_connect(&reader->plan, &reader->catalog, backup, last))
        return report_error("%s", (const char *)reader->plan.error.data);
    struct changes changes = {.reader = reader};
    struct recovery recovery = {.on_change = print_change, .context = &changes};
    enum outcome outcome = reader_replay(reader, &recovery, &changes.segment);
    recovery_deinit(&recovery);
    strbuf_clear(&changes.key);
    if (outcome == OUTCOME_FOREIGN)
        return report_error("the history has forked: the segments do not continue %s",
                            backup->path);
    if (outcome != OUTCOME_DONE) return report_error("the list of changes is incomplete");

    uint64_t from_ms = TL_MAX(backup->name.time_ms, reader->options->since_ms);
    uint64_t to_ms = TL_MIN(last->name.time_ms, until_of(reader->options));
    (void)fflush(stdout);
    (void)fprintf(stderr, "Searched from %s to %s.\n", time_text_of(from_ms).text,
                  time_text_of(to_ms).text);
    return true;
}

static bool list_changes(struct archive_reader *reader)
{
    if (!reader_choose_history(reader)) return false;
    const struct cli_archive *options = reader->options;
    const struct catalog_files *backups = &reader->catalog.backups;
    if (backups->count == 0 || reader->catalog.days_count == 0)
        return report_error("the destination has no log archive; see BACKUP_CONTINUOUS");
    size_t first = 0;
    while (first + 1 < backups->count && backups->all[first + 1]->name.time_ms <= options->since_ms)
        first++;
    if (!reader_fetch(reader, backups->all + first, backups->count - first, false) ||
        !list_days(reader, backups->all[first]->name.time_ms)) {
        return false;
    }
    if (plan_is_forked(&reader->catalog))
        return report_error("the history has forked; `archive list --points` shows both branches");

    /* After a gap, the search continues at the next backup. */
    const struct catalog_file *searched = NULL;
    for (size_t i = first; i < backups->count; i++) {
        struct catalog_file *backup = backups->all[i];
        if (backup->defect != NULL || backup->name.time_ms > until_of(options)) continue;
        if (searched != NULL && catalog_lsn_of(backup) < searched->name.lsn) continue;
        struct catalog_file *last = find_reach(reader, backup);
        if (last == NULL || last->name.time_ms < options->since_ms) continue;
        if (!print_changes(reader, backup, last)) return false;
        searched = last;
        if (last->next != NULL && last->name.time_ms <= until_of(options))
            report_warning("the archive has a gap after %s", time_text_of(last->name.time_ms).text);
    }
    return searched != NULL || report_error("the log archive covers none of that time");
}

int cli_archive_changes(struct cli *cli)
{
    struct archive_reader reader = {.cli = cli};
    return reader_run(&reader, list_changes, STDOUT_FILENO);
}
