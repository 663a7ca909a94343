/* follow.c - the verb archive follow, which stores the logs of a cluster in segments.
 *
 * The archiver reads all groups in rounds. Once in each interval it takes a restore point, reads
 * exactly up to that point, and ends the segment there. A part, which is a segment without a
 * restore point, is stored if the entries become too large, or if no point can be taken.
 *
 * Any failure of the destination, and any change of the settings, ends the tenure of the claim. The
 * next tenure, on any machine, knows only what the destination has. Meanwhile the nodes keep the
 * entries after the indexes that were last recorded.
 */

#include <inttypes.h>
#include <jansson.h>

#include "../common/report.h"
#include "trilith/wire/command.h"
#include "writer.h"

#define ROUND_PAGES_MAX 16u /* the pages of one group in a round */
#define BUSY_PAUSE_MS 250u  /* the pause between two rounds while clients write */
#define IDLE_PAUSE_MS 1000u
#define STANDBY_PAUSE_MS 2000u
#define SURVEY_INTERVAL_MS 60000u
#define WARNING_INTERVAL_MS 60000u
#define COMPACTED_ROUNDS_MAX 3u  /* the rounds in which a replica with a longer log may respond */
#define IDLE_POINT_INTERVALS 30u /* the intervals between the restore points of an idle cluster */
#define CHECK_INTERVALS 60u      /* the intervals between two checks of the destination */
#define RECHECK_INTERVALS 3u     /* the same after a check that has found a problem */
#define CLOCK_JUMP_MS 10000u     /* above the time that a response can take */
#define BACKUP_STOP_MS 25000u /* the time for a backup to delete its file and release its claim */
#define REFUSED_PAUSE_MS_MAX UINT64_C(60000)
#define PAGE_BACKUPS 500u /* the backups that an object store lists for one request */
#define STALL_MS_MIN UINT64_C(15000)
#define BACKUP_PAUSE_MS_MIN UINT64_C(5000)
#define BACKOFF_MS_MAX UINT64_C(600000) /* the limit of the two times above, which double */

struct archived_group {
    struct strbuf entries;       /* the entries of the open segment */
    struct digest_point awaited; /* a digest whose entry has not been read; index 0 if none */
    uint32_t compacted_count;    /* the rounds in which no replica had the next entry */
};

/* The result of reading all groups once. */
struct round {
    bool has_failed;  /* true if some group could not be read */
    bool has_more;    /* true if some group has more committed entries */
    uint64_t time_ms; /* the cluster's clock at the beginning */
};

/* The state that outlasts a tenure. Its times are on the monotonic clock. */
struct service {
    struct cli *command;
    const struct settings *settings; /* those of the command */
    uint64_t stall_ms;
    uint64_t clock_offset_ms;    /* the cluster's clock minus the monotonic clock; 0 at first */
    enum trilith_status refusal; /* the result of the last request for the claim */
    struct pipeline backup;      /* the backup that runs beside the archiver, or no stage */
    bool has_own_backup;         /* true once a backup for the present recipients has been seen */
    uint64_t backup_pause_ms;
    uint64_t backup_due_ms;
};

/* The state of one tenure. */
struct archiver {
    struct service *service;
    struct writer writer;
    uint64_t interval_ms;
    bool is_ending;

    /* The end of the stored archive. */
    uint32_t timeline;
    uint64_t parent;     /* the id of the last segment, or 0 */
    struct day_name day; /* the folder of that segment */
    bool has_base;       /* true if a backup leads to the open segment, or lies after its start */
    bool is_restorable;  /* true if, by the last check, the newest restore point can be restored */
    bool needs_backup;   /* true without a base for the present recipients, or with branches */
    bool is_marked;      /* true once the timeline has the marker of this tenure */
    uint64_t current_ms; /* the time until which the last restore point was current, or 0 */

    /* The open segment, whose entries are in `groups`. */
    struct segment segment;
    struct archived_group groups[BACKUP_GROUPS_MAX];
    size_t entries_bytes;
    struct log_span point; /* the restore point to read up to; its time is 0 if there is none */
    bool has_gap;          /* true if the cluster no longer has the next entry */
    bool has_news;         /* true if the open segment has more than the archiver's own entries */
    bool is_changed;       /* true if the data may differ from that of the last restore point */
    bool needs_point;
    uint64_t cluster_ms; /* the cluster's clock at the last response */

    /* The following times are on the monotonic clock. */
    uint64_t point_due_ms;
    uint64_t stored_ms;
    uint64_t check_due_ms;
    uint64_t poll_due_ms;
    uint64_t warning_due_ms;
};

static void warn(struct archiver *archiver, const char *what)
{
    if (clock_monotonic_ms() < archiver->warning_due_ms) return;
    archiver->warning_due_ms = clock_monotonic_ms() + WARNING_INTERVAL_MS;
    report_warning("%s: %s", what, archiver->writer.source.error);
}

static bool can_continue(struct archiver *archiver)
{
    archiver->is_ending = archiver->is_ending || !writer_tick(&archiver->writer);
    return !archiver->is_ending;
}

/* ---- storing ---- */

/* Tells the cluster where the stored entries end, and up to which time they can be restored unless
 * that is 0. A failure only delays the record. */
static void record(struct archiver *archiver, uint64_t time_ms)
{
    struct writer *writer = &archiver->writer;
    const struct log_span *span = &archiver->segment.span;
    json_t *indexes = json_array(), *body = json_pack("{s:o}", "indexes", indexes);
    for (raft_group group = 0; group < span->groups_count; group++)
        (void)json_array_append_new(indexes, json_integer((json_int_t)span->from[group]));

    /* If backups help only briefly, an occasional new time would suppress the alert. */
    const struct service *service = archiver->service;
    bool is_recurring =
        service->backup_pause_ms == BACKOFF_MS_MAX && clock_monotonic_ms() < service->backup_due_ms;
    if (time_ms != 0 && archiver->has_base && archiver->is_restorable && !is_recurring)
        cli_json_put(body, "time_ms", json_integer((json_int_t)time_ms));
    (void)writer_post(writer, "archived", body);
}

/* Begins an empty segment at the end of the open one. */
static void open_segment(struct archiver *archiver)
{
    struct log_span *span = &archiver->segment.span;
    memcpy(span->from, span->to, sizeof span->from);
    span->time_ms = span->revision = 0;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        archiver->segment.parts[group] = (struct segment_part){};
        strbuf_clear(&archiver->groups[group].entries);
    }
    archiver->entries_bytes = 0;
    archiver->has_news = false;
    archiver->stored_ms = clock_monotonic_ms();
}

static int write_segment(void *context)
{
    struct archiver *archiver = context;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++)
        archiver->segment.parts[group].entries = strbuf_bytes(&archiver->groups[group].entries);
    struct buf *file = segment_encode(&archiver->segment);
    bool is_written = fwrite(file->data, file->count, 1, stdout) == 1;
    buf_release(file);
    return is_written ? TRILITH_OK : TRILITH_ERROR;
}

static struct file_name name_segment(const struct archiver *archiver)
{
    const struct log_span *span = &archiver->segment.span;
    struct file_name name = {.kind = FILE_PART,
                             .time_ms = archiver->cluster_ms,
                             .lsn = indexes_lsn(span->to),
                             .revision = span->revision,
                             .parent = archiver->parent,
                             .from_lsn = indexes_lsn(span->from),
                             .current_ms = archiver->current_ms};
    if (span->time_ms == 0) return name;

    name.time_ms = span->time_ms;
    if (!archiver->is_changed) name.current_ms = TL_MAX(name.current_ms, name.time_ms);
    bool is_late = name.time_ms > name.current_ms + 2 * archiver->interval_ms + IDLE_PAUSE_MS;
    name.kind = is_late ? FILE_LATE_POINT : FILE_POINT;
    return name;
}

static void store_segment(struct archiver *archiver)
{
    struct writer *writer = &archiver->writer;
    struct upload upload = {.name = name_segment(archiver),
                            .day = archiver->day,
                            .producer = {.run = write_segment, .context = archiver}};
    if (upload.day.day != upload.name.time_ms / DAY_MS)
        upload.day = (struct day_name){upload.name.time_ms / DAY_MS, upload.name.from_lsn};

    /* After a lapse of the claim, another archiver may have continued the same segment. */
    archiver->is_ending =
        !can_continue(archiver) || writer->has_lapsed || !writer_upload(writer, &upload);
    if (archiver->is_ending) return;

    archiver->parent = upload.name.id;
    archiver->day = upload.day;
    uint64_t point_ms = archiver->segment.span.time_ms;
    if (point_ms != 0) {
        archiver->current_ms = point_ms;
        archiver->is_changed = archiver->needs_point = false;
    }
    open_segment(archiver);
    archiver->is_marked = archiver->is_marked || writer_mark_tenure(writer);
    record(archiver, point_ms);
}

/* ---- reading ---- */

/* Records whether an entry has to be stored soon, and whether it changes the data. The entries of
 * schedules and checkpoints do neither, or else an idle archiver would archive itself for ever. */
static void classify(struct archiver *archiver, struct bytes entry)
{
    struct entry_header header;
    struct command command;
    bool is_command = entry_decode(entry, &header) != TL_OK || header.type == ENTRY_COMMAND;
    if (is_command && command_decode(bytes_skip(entry, ENTRY_HEADER_BYTES), &command) == TL_OK) {
        if (command_row(command.type)->class == CMD_CLASS_CHECKPOINT) return;
        if (header.group == 0 && bytes_have_prefix(command.key, bytes_of(SCHEDULE_KEY))) return;
    }
    archiver->has_news = archiver->needs_point = true;
    archiver->is_changed |= is_command;
}

static void add_page(struct archiver *archiver, raft_group id, const struct log_page *page)
{
    struct archived_group *group = &archiver->groups[id];
    struct segment_part *part = &archiver->segment.parts[id];
    if (group->entries.count == 0) part->previous_hash = page->head.previous_hash;
    strbuf_add(&group->entries, page->entries);
    archiver->entries_bytes += page->entries.count;
    archiver->segment.span.to[id] = page->end.index;
    archiver->segment.span.fingerprints[id] = segment_fingerprint(page->end.hash);

    if (group->awaited.index == 0 || page->head.commit == page->end.index)
        group->awaited = (struct digest_point){page->head.commit, page->head.digest};
    if (group->awaited.index <= page->end.index) {
        part->digest = group->awaited;
        group->awaited.index = 0;
    }

    struct bytes rest = page->entries;
    while (rest.count > 0 && !(archiver->has_news && archiver->is_changed)) {
        size_t bytes = ENTRY_HEADER_BYTES + entry_claimed_payload_bytes(rest.data);
        classify(archiver, bytes_make(rest.data, bytes));
        rest = bytes_skip(rest, bytes);
    }
}

/* Records the cluster's time. The last restore point was not current in the time that the clock has
 * skipped, because that time may still come. */
static void observe_clock(struct archiver *archiver, uint64_t time_ms)
{
    uint64_t *offset_ms = &archiver->service->clock_offset_ms, now_ms = clock_monotonic_ms();
    if (*offset_ms != 0 && time_ms > now_ms + *offset_ms + CLOCK_JUMP_MS)
        archiver->is_changed = archiver->needs_point = true;
    *offset_ms = time_ms - now_ms;
    archiver->cluster_ms = time_ms;
}

static bool read_page(struct archiver *archiver, raft_group group, uint32_t limit,
                      struct log_page *out_page)
{
    const struct log_span *span = &archiver->segment.span;
    enum tl_err err =
        log_source_read(&archiver->writer.source, group, span->to[group] + 1, limit, out_page);
    if (err == TL_OK) {
        observe_clock(archiver, out_page->head.time_ms);
        archiver->groups[group].compacted_count = 0;
        if (segment_fingerprint(out_page->head.previous_hash) == span->fingerprints[group])
            return true;
        report_warning("the log of group %u does not continue the archive", group);
        archiver->is_ending = true;
    } else if (err != TL_ERR_COMPACTED ||
               log_source_wait_for_replica(&archiver->writer.source, group, span->to[group] + 1)) {
        char what[48];
        (void)snprintf(what, sizeof what, "the log of group %u cannot be read", group);
        warn(archiver, what);
    } else if (++archiver->groups[group].compacted_count == COMPACTED_ROUNDS_MAX) {
        report_warning("gap after entry %" PRIu64 " of group %u: no replica has the next entry",
                       span->to[group], group);
        archiver->has_gap = true;
    }
    return false;
}

/* Adds the group's next entries to the open segment. Returns false after a failure. */
static bool read_group(struct archiver *archiver, raft_group group, struct round *round)
{
    const struct log_span *span = &archiver->segment.span;
    raft_index last = archiver->point.time_ms != 0 ? archiver->point.to[group] : UINT64_MAX;
    for (uint32_t i = 0; i < ROUND_PAGES_MAX; i++) {
        raft_index to = span->to[group];
        if (to >= last) return to == last;
        /* A part is stored only when more entries follow, so that no segment is empty. */
        if (archiver->entries_bytes >= SEGMENT_ENTRIES_BYTES) store_segment(archiver);

        uint32_t limit = (uint32_t)TL_MIN(last - to, LOG_PAGE_ENTRIES_MAX);
        struct log_page page;
        if (!can_continue(archiver) || !read_page(archiver, group, limit, &page)) return false;
        if (round->time_ms == 0) round->time_ms = page.head.time_ms;
        if (page.entries.count > 0) add_page(archiver, group, &page);
        if (span->to[group] >= page.head.commit)
            return last == UINT64_MAX || span->to[group] == last;
    }
    round->has_more = true;
    return true;
}

/* ---- where the archive continues ---- */

/* Drops the open segment, and continues after a span. The first restore point is taken at once, so
 * that the files soon show a fork. */
static void continue_after(struct archiver *archiver, const struct log_span *span)
{
    archiver->segment.span = *span;
    open_segment(archiver);
    memset(archiver->groups, 0, sizeof archiver->groups);
    archiver->point.time_ms = archiver->point_due_ms = archiver->current_ms = 0;
    archiver->is_changed = archiver->needs_point = true;
    archiver->has_gap = false;
    record(archiver, 0);
}

static bool continue_at_present(struct archiver *archiver)
{
    struct log_span present;
    if (!writer_read_present(&archiver->writer, &present)) return false;
    continue_after(archiver, &present);
    archiver->has_base = false;
    archiver->needs_backup = true;
    return true;
}

static void continue_segment(struct archiver *archiver, const struct catalog_file *last)
{
    continue_after(archiver, &last->manifest->span);
    archiver->is_changed = !file_is_point(&last->name);
    archiver->current_ms = archiver->is_changed ? last->name.current_ms : last->name.time_ms;

    /* The name of the next restore point shows if the clock was set back since the last record. */
    uint64_t recorded_ms = cli_json_number(writer_record(&archiver->writer, true), "time_ms");
    struct log_page page;
    if (log_source_read(&archiver->writer.source, 0, 0, 0, &page) == TL_OK &&
        recorded_ms > page.head.time_ms) {
        archiver->current_ms = TL_MAX(archiver->current_ms, recorded_ms);
    }
}

/* Returns the time until the next check. It is short while another archiver adds segments, as one
 * does that has another name for the destination and therefore its own claim. */
static uint64_t check_pause_ms(const struct archiver *archiver)
{
    uint64_t pause_ms = CHECK_INTERVALS * archiver->interval_ms, now_ms = archiver->cluster_ms;
    const struct catalog_files *segments = &archiver->writer.catalog.segments;
    for (size_t i = 0; i < segments->count; i++) {
        const struct file_name *name = &segments->all[i]->name;
        if (segments->all[i]->next != NULL || name->id == archiver->parent) continue;
        uint64_t age_ms = TL_MAX(now_ms, name->time_ms) - TL_MIN(now_ms, name->time_ms);
        pause_ms = TL_MIN(pause_ms, age_ms);
    }
    return TL_MAX(archiver->is_restorable ? pause_ms : 0,
                  RECHECK_INTERVALS * archiver->interval_ms);
}

/* Compares the destination with the cluster, and continues where the stored files end. This notices
 * a fork, and a lost file, after which the later segments are useless without a new backup. */
static bool check_destination(struct archiver *archiver)
{
    struct writer *writer = &archiver->writer;
    writer->has_lapsed = false;
    if (!writer_find_timeline(writer)) return false;
    archiver->is_restorable = writer->last_backup != NULL && writer_check_newest(writer);
    if (writer->catalog.has_failed) return false;
    archiver->check_due_ms = clock_monotonic_ms() + check_pause_ms(archiver);

    const struct catalog_file *segment = writer->last_segment, *backup = writer->last_backup;
    const struct catalog_file *parent =
        segment != NULL ? segment : catalog_files_last(&writer->catalog.segments);
    uint64_t parent_id = parent != NULL ? parent->name.id : 0;
    if (archiver->timeline != writer->catalog.timeline || archiver->parent != parent_id) {
        archiver->timeline = writer->catalog.timeline;
        archiver->parent = parent_id;
        archiver->is_marked = false;
        archiver->day = parent != NULL ? parent->day : (struct day_name){.day = UINT64_MAX};
        if (segment != NULL) {
            continue_segment(archiver, segment);
        } else if (backup != NULL && (parent == NULL || parent->name.lsn < backup->name.lsn)) {
            continue_after(archiver, &backup->manifest->span);
        } else if (!continue_at_present(archiver)) {
            return false;
        }
    }

    uint64_t from_lsn = indexes_lsn(archiver->segment.span.from);
    bool is_continuous = segment != NULL && segment->name.lsn == from_lsn;
    uint64_t chain_lsn = is_continuous ? segment->chain_lsn : from_lsn;
    bool has_base = (is_continuous && segment->has_base) ||
                    (backup != NULL && catalog_is_within_chain(backup, chain_lsn));
    /* The first restore point after the backup begins the period that can be restored. */
    archiver->needs_point |= has_base && !archiver->has_base;
    archiver->has_base = has_base;
    /* After a step back of the clock, only a new restore point orders the files again. */
    archiver->needs_point |= has_base && !archiver->is_restorable;

    /* If another machine changes the recipients later, more backups for these would undo that. */
    bool is_own =
        backup != NULL && backup->manifest->recipients == writer->settings->recipients_hash;
    archiver->service->has_own_backup |= is_own;
    archiver->needs_backup =
        !has_base || !archiver->service->has_own_backup || plan_is_forked(&writer->catalog);
    if (backup == NULL || is_own) return true;

    /* Until the next backup, a restore needs the keys of both machines, so the alert must fire. */
    report_warning("the last backup is for other keys than BACKUP_RECIPIENTS of this machine");
    if (archiver->service->has_own_backup) archiver->is_restorable = false;
    return true;
}

static int make_backup(void *context)
{
    pipeline_prepare();
    pipeline_catch_signals();
    return run_backup(context, true);
}

static void stop_backup(struct service *service)
{
    pipeline_stop(&service->backup);
    service->backup = (struct pipeline){};
}

/* Returns whether the backup has just ended, after it had the claim. */
static bool collect_backup(struct service *service)
{
    if (service->backup.count == 0 || !pipeline_has_ended(&service->backup)) return false;
    /* A backup that has not got the claim has cost the cluster nothing, so it is repeated soon. */
    bool is_refused = service->backup.code == TRILITH_CONDITION_FAILED;
    if (is_refused)
        service->backup_pause_ms = TL_MIN(service->backup_pause_ms, REFUSED_PAUSE_MS_MAX / 2);
    stop_backup(service);
    return !is_refused;
}

/* Starts a backup. The pauses between backups grow while the gaps keep recurring. */
static void start_backup(struct service *service)
{
    report_line(
        "Making a backup, because none with the present keys leads to the newest segments.");
    bool is_recurring = clock_monotonic_ms() < service->backup_due_ms + BACKOFF_MS_MAX;
    uint64_t pause_ms = is_recurring ? TL_MIN(2 * service->backup_pause_ms, BACKOFF_MS_MAX) : 0;
    service->backup_pause_ms = TL_MAX(pause_ms, BACKUP_PAUSE_MS_MIN);
    service->backup_due_ms = clock_monotonic_ms() + service->backup_pause_ms;
    pipeline_add(&service->backup, (struct stage){.run = make_backup, .context = service->command});
    service->backup.stop_ms = BACKUP_STOP_MS;
    pipeline_start(&service->backup, -1, fileno(stdout));
}

/* Checks the destination when that is due, and makes a backup if the segments need one. */
static bool maintain(struct archiver *archiver)
{
    struct service *service = archiver->service;
    if (collect_backup(service)) archiver->check_due_ms = 0;
    if (archiver->has_gap && !continue_at_present(archiver)) return false;

    /* While group 0 cannot renew the claim, a check would fail, and so would a takeover. */
    bool is_cut_off = !archiver->writer.has_lapsed && !writer_is_sole(&archiver->writer);
    if (is_cut_off && archiver->timeline != 0) return true;

    uint64_t now_ms = clock_monotonic_ms();
    bool can_back_up = service->backup.count == 0 && now_ms >= service->backup_due_ms;
    bool is_due = now_ms >= archiver->check_due_ms || archiver->writer.has_lapsed;
    /* An idle cluster stores nothing that would show that a copy has continued its archive. */
    if (now_ms >= archiver->poll_due_ms) {
        is_due = is_due || writer_sees_others(&archiver->writer);
        uint64_t pages_count = 1 + archiver->writer.catalog.backups.count / PAGE_BACKUPS;
        archiver->poll_due_ms = clock_monotonic_ms() + pages_count * archiver->interval_ms;
    }
    if (archiver->writer.destination.supervisor.has_stalled) return false;

    if (!is_due && !(archiver->needs_backup && can_back_up)) return true;
    if (!check_destination(archiver)) return false;
    if (archiver->needs_backup && can_back_up) start_backup(service);
    return true;
}

/* ---- rounds ---- */

/* Takes a restore point, or records that the last one is still current. After a failure, the next
 * round tries again. */
static void end_interval(struct archiver *archiver, const struct round *round)
{
    uint64_t now_ms = clock_monotonic_ms(), waited_ms = now_ms - archiver->stored_ms;
    archiver->point_due_ms = now_ms + archiver->interval_ms;
    if (!archiver->needs_point && waited_ms < IDLE_POINT_INTERVALS * archiver->interval_ms) {
        record(archiver, archiver->current_ms);
        return;
    }

    if (!round->has_failed) {
        if (log_source_find_point(&archiver->writer.source, &archiver->point)) {
            observe_clock(archiver, archiver->point.time_ms);
            return;
        }
        warn(archiver, "no restore point can be taken");
    }
    archiver->point.time_ms = 0;
    archiver->point_due_ms = now_ms + IDLE_PAUSE_MS;
    if (archiver->has_news && waited_ms >= archiver->interval_ms) store_segment(archiver);
}

static void store_point(struct archiver *archiver)
{
    struct log_span *span = &archiver->segment.span, *point = &archiver->point;
    TL_ASSERT(memcmp(span->to, point->to, span->groups_count * sizeof *span->to) == 0);
    /* The LSN has to rise with each segment. The next renewal of the claim adds an entry. */
    if (archiver->entries_bytes > 0) {
        span->time_ms = point->time_ms;
        span->revision = point->revision;
        store_segment(archiver);
    }
    point->time_ms = 0;
}

static struct round run_round(struct archiver *archiver)
{
    struct round round = {};
    for (raft_group group = 0; group < archiver->segment.span.groups_count; group++)
        round.has_failed |= archiver->has_gap || !read_group(archiver, group, &round);

    if (archiver->point.time_ms == 0) {
        if (!round.has_failed && !round.has_more && !archiver->is_changed)
            archiver->current_ms = TL_MAX(archiver->current_ms, round.time_ms);
        if (clock_monotonic_ms() >= archiver->point_due_ms && !archiver->is_ending)
            end_interval(archiver, &round);
    } else if (round.has_failed) {
        /* The point would stop the other groups. */
        archiver->point.time_ms = archiver->point_due_ms = 0;
    } else if (!round.has_more) {
        store_point(archiver);
    }
    return round;
}

static void run_rounds(struct archiver *archiver)
{
    uint64_t surveyed_ms = clock_monotonic_ms();
    while (can_continue(archiver) && maintain(archiver)) {
        struct round round = run_round(archiver);
        if (!round.has_more && archiver->point.time_ms == 0 && !archiver->is_ending) {
            bool is_busy = archiver->needs_point && !round.has_failed;
            pipeline_sleep(is_busy ? BUSY_PAUSE_MS : IDLE_PAUSE_MS);
        }

        uint64_t survey_interval_ms = round.has_failed ? IDLE_PAUSE_MS : SURVEY_INTERVAL_MS;
        if (clock_monotonic_ms() - surveyed_ms < survey_interval_ms || archiver->is_ending)
            continue;
        if (!writer_survey(&archiver->writer)) {
            /* If the cluster is lost, these entries exist nowhere else. */
            if (archiver->has_news) store_segment(archiver);
            return;
        }
        surveyed_ms = clock_monotonic_ms();
    }
}

/* ---- tenures ---- */

static void run_tenure(struct archiver *archiver)
{
    struct service *service = archiver->service;
    struct supervisor *supervisor = &archiver->writer.destination.supervisor;
    supervisor->stall_ms = TL_MIN(supervisor->stall_ms, service->stall_ms);
    report_line("Archiving to %s as %s.", service->settings->destination, archiver->writer.holder);
    uint64_t begun_ms = clock_monotonic_ms();
    run_rounds(archiver);
    open_segment(archiver); /* This frees the entries. */

    /* rclone shows no progress while it sends what it has buffered, so a slow link needs more time
     * than a hanging upload may cost. The limit therefore grows while the stalls keep recurring. */
    if (clock_monotonic_ms() - begun_ms > service->stall_ms + BACKOFF_MS_MAX) {
        service->stall_ms = STALL_MS_MIN;
    } else if (supervisor->has_stalled) {
        service->stall_ms = TL_MIN(2 * service->stall_ms, BACKOFF_MS_MAX);
    }
}

/* Archives if the cluster grants the claim. Returns whether it has granted the claim. */
static bool try_claim(struct service *service)
{
    struct archiver archiver = {.service = service,
                                .interval_ms = 1000u * service->settings->segment_interval_s};
    enum trilith_status status = TRILITH_USAGE;
    if (writer_open(&archiver.writer, service->command, true)) {
        status = writer_claim(&archiver.writer, 0);
        if (status == TRILITH_OK) {
            run_tenure(&archiver);
        } else if (status == TRILITH_CONDITION_FAILED && status != service->refusal) {
            report_line("Standing by, because another archiver has the claim.");
        } else if (status != service->refusal) {
            writer_report_refusal(&archiver.writer);
        }
    }
    service->refusal = status;
    writer_close(&archiver.writer);
    return status == TRILITH_OK;
}

int cli_archive_follow(struct cli *cli)
{
    pipeline_catch_signals();
    struct settings *settings = cli->settings;
    struct service service = {.command = cli, .settings = settings, .stall_ms = STALL_MS_MIN};
    if (settings->is_continuous && !upload_check_programs(settings)) return TRILITH_USAGE;

    bool is_valid = true;
    while (!pipeline_is_interrupted() && (settings->is_continuous || !is_valid)) {
        (void)collect_backup(&service);

        /* The longer pause after a tenure lets a machine without the problem take over. */
        bool has_archived = is_valid && try_claim(&service);
        if (!settings_have_changed(settings))
            pipeline_sleep(STANDBY_PAUSE_MS + (has_archived ? IDLE_PAUSE_MS : 0));
        if (!settings_have_changed(settings)) continue;

        report_line("The settings or keys have changed.");
        stop_backup(&service);
        pipeline_sleep(BUSY_PAUSE_MS); /* The file may be half written. */
        service.has_own_backup = false;
        settings_clear(settings);
        is_valid = settings_read(settings, cli->options->archive.config_file, true);
        if (!is_valid) report_warning("this machine does not archive until that is fixed");
    }

    stop_backup(&service);
    if (!pipeline_is_interrupted())
        report_line("The log is not archived, because BACKUP_CONTINUOUS is not yes.");
    return TRILITH_OK;
}
