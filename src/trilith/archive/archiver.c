/* archiver.c - see archiver.h.
 *
 * Nodes do not keep their logs for the archiver, so it reads all groups in rounds, also between two
 * segments and during uploads. Once in each interval it takes a restore point, reads exactly up to
 * that point, and ends the segment there. A segment without a restore point is written if it
 * becomes too large, or if no point can be taken.
 */

#include "archiver.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>

#include "../backup/backup.h"
#include "log_source.h"
#include "trilith/wire/command.h"
#include "trilith/wire/schedule.h"

#define ROUND_PAGES_MAX 16u /* the pages of one group in a round */
#define BUSY_PAUSE_MS 250u  /* the pause between two rounds while clients write */
#define IDLE_PAUSE_MS 1000u
#define SURVEY_INTERVAL_MS 60000u
#define WARNING_INTERVAL_MS 60000u
#define COMPACTED_ROUNDS_MAX 3u /* the rounds in which a replica with a longer log may respond */
#define WAITING_MAX 4u          /* the segments that wait to be stored */

struct archived_group {
    struct text entries;         /* the entries of the open segment */
    struct digest_point awaited; /* a digest whose entry has not been read; index 0 if none */
    uint32_t compacted_count;    /* the rounds in which no replica had the next entry */
};

/* The result of reading all groups once. */
struct round {
    bool has_failed;  /* true if some group could not be read */
    bool has_more;    /* true if some group has more committed entries */
    bool is_at_risk;  /* true if a replica has deleted entries that only the open segment has */
    uint64_t time_ms; /* the cluster's clock at the beginning */
};

struct archiver {
    const struct archiver_options *options;
    struct log_source source;
    struct segment segment; /* the open segment, whose entries are in `groups` */
    struct archived_group groups[BACKUP_GROUPS_MAX];
    size_t entries_bytes;
    struct log_span point; /* the restore point to read up to; its time is 0 if there is none */
    bool has_position;     /* false until a new timeline has begun */
    bool has_changes;      /* true if the open segment has more than the archiver's own entries */
    bool needs_point;      /* true if there are changes after the last restore point */
    bool is_ending;
    uint64_t cluster_ms; /* the cluster's clock at the last response */
    /* The following times are on the monotonic clock. */
    uint64_t point_due_ms;
    uint64_t segment_due_ms;
    uint64_t warning_due_ms;
    uint64_t number;                     /* the number in the last segment's name */
    char waiting[WAITING_MAX][PATH_MAX]; /* the paths of the last segments, by their numbers */
};

/* Sleeps, and notices if the reader of standard output has exited. */
static void pause_for(struct archiver *archiver, uint64_t ms)
{
    struct pollfd output = {.fd = STDOUT_FILENO};
    if (poll(&output, 1, (int)ms) > 0) archiver->is_ending = true;
}

static void warn(struct archiver *archiver, const char *what)
{
    if (backup_clock_ms() < archiver->warning_due_ms) return;
    archiver->warning_due_ms = backup_clock_ms() + WARNING_INTERVAL_MS;
    (void)fprintf(stderr, "trilith: archive: warning: %s: %s\n", what, archiver->source.error);
}

/* ---- writing ---- */

static void announce(struct archiver *archiver, uint64_t time_ms, const char *name)
{
    (void)printf("%" PRIu64 " %" PRIu64 " %s\n", archiver->segment.span.timeline, time_ms, name);
    if (fflush(stdout) != 0) archiver->is_ending = true;
}

static bool is_waiting(const struct archiver *archiver, uint64_t number)
{
    return access(archiver->waiting[number % WAITING_MAX], F_OK) == 0;
}

/* Begins an empty segment at the end of the open one. */
static void open_segment(struct archiver *archiver)
{
    struct log_span *span = &archiver->segment.span;
    memcpy(span->from, span->to, sizeof span->from);
    span->time_ms = span->revision = 0;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        archiver->segment.parts[group] = (struct segment_part){.entries.count = 0};
        text_clear(&archiver->groups[group].entries);
    }
    archiver->entries_bytes = 0;
    archiver->has_changes = false;
    archiver->segment_due_ms = backup_clock_ms() + archiver->options->interval_ms;
}

static bool write_file(const char *path, struct bytes content)
{
    FILE *out = fopen(path, "wbxe");
    if (out == NULL) return false;
    bool is_written = fwrite(content.data, content.count, 1, out) == 1;
    return fclose(out) == 0 && is_written;
}

static void write_segment(struct archiver *archiver)
{
    archiver->number++;
    while (is_waiting(archiver, archiver->number) && !archiver->is_ending)
        pause_for(archiver, BUSY_PAUSE_MS);
    struct segment *segment = &archiver->segment;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++)
        segment->parts[group].entries = text_bytes(&archiver->groups[group].entries);
    time_t seconds = (time_t)(archiver->cluster_ms / 1000u);
    struct tm time = {.tm_sec = 0};
    char date[BACKUP_TIME_TEXT_BYTES], *path = archiver->waiting[archiver->number % WAITING_MAX];
    (void)gmtime_r(&seconds, &time); /* The year of 64 bits of milliseconds fits into an int. */
    (void)strftime(date, sizeof date, "%Y%m%dT%H%M%SZ", &time);
    (void)snprintf(path, PATH_MAX, "%s/%s-%.16s.%" PRIu64 ".segment", archiver->options->dir, date,
                   archiver->source.cli->identity.cluster_id, archiver->number);
    struct buf *file = segment_encode(segment);
    if (write_file(path, buf_bytes(file))) {
        if (!archiver->is_ending) announce(archiver, segment->span.time_ms, basename(path));
    } else {
        (void)fprintf(stderr, "trilith: archive: %s: %s\n", path, strerror(errno));
        archiver->is_ending = true;
    }
    buf_release(file);
    open_segment(archiver);
}

/* ---- reading ---- */

/* Returns whether an entry does more than elect a leader, take a checkpoint or keep a schedule. */
static bool is_change(struct bytes entry)
{
    struct entry_header header;
    struct command command;
    if (entry_decode(entry, &header) != TL_OK || header.type != ENTRY_COMMAND) return false;
    if (command_decode(bytes_skip(entry, ENTRY_HEADER_BYTES), &command) != TL_OK) return true;
    if (header.group == 0) return !bytes_have_prefix(command.key, bytes_of(SCHEDULE_KEY));
    return command_row(command.type)->class != CMD_CLASS_CHECKPOINT;
}

static void add_page(struct archiver *archiver, raft_group id, const struct log_page *page)
{
    struct archived_group *group = &archiver->groups[id];
    struct segment_part *part = &archiver->segment.parts[id];
    if (group->entries.count == 0) part->previous_hash = page->head.previous_hash;
    text_add(&group->entries, page->entries);
    archiver->entries_bytes += page->entries.count;
    archiver->segment.span.to[id] = page->end.index;
    archiver->segment.span.fingerprints[id] = segment_fingerprint(page->end.hash);
    if (group->awaited.index == 0 || page->head.commit == page->end.index)
        group->awaited = (struct digest_point){page->head.commit, page->head.digest};
    if (group->awaited.index <= page->end.index) {
        part->digest = group->awaited;
        group->awaited.index = 0;
    }
    for (struct bytes rest = page->entries; rest.count > 0 && !archiver->has_changes;) {
        size_t bytes = ENTRY_HEADER_BYTES + entry_claimed_payload_bytes(rest.data);
        archiver->has_changes = is_change(bytes_make(rest.data, bytes));
        rest = bytes_skip(rest, bytes);
    }
    archiver->needs_point |= archiver->has_changes;
    if (archiver->entries_bytes >= SEGMENT_ENTRIES_BYTES) write_segment(archiver);
}

static void report_gap(struct archiver *archiver, raft_group group, const char *reason)
{
    (void)fprintf(stderr,
                  "trilith: archive: warning: gap after entry %" PRIu64 " of group %u: %s\n",
                  archiver->segment.span.to[group], group, reason);
    archiver->has_position = false;
}

static enum tl_err read_page(struct archiver *archiver, raft_group group, raft_index from,
                             uint32_t limit, struct log_page *out_page)
{
    enum tl_err err = log_source_read(&archiver->source, group, from, limit, out_page);
    if (err == TL_OK) {
        archiver->cluster_ms = out_page->head.time_ms;
        archiver->groups[group].compacted_count = 0;
    } else if (err != TL_ERR_COMPACTED) {
        char what[48];
        (void)snprintf(what, sizeof what, "the log of group %u cannot be read", group);
        warn(archiver, what);
    } else if (++archiver->groups[group].compacted_count == COMPACTED_ROUNDS_MAX) {
        report_gap(archiver, group, "no replica has the next entry; consider raising --log-retain");
    }
    return err;
}

/* Adds the group's next entries to the open segment. Returns false after a failure. */
static bool read_group(struct archiver *archiver, raft_group group, struct round *round)
{
    const struct log_span *span = &archiver->segment.span;
    raft_index last = archiver->point.time_ms != 0 ? archiver->point.to[group] : UINT64_MAX;
    for (uint32_t i = 0; i < ROUND_PAGES_MAX; i++) {
        raft_index to = span->to[group];
        if (to >= last) return to == last;
        uint32_t limit = (uint32_t)TL_MIN(last - to, LOG_PAGE_ENTRIES_MAX);
        struct log_page page;
        if (read_page(archiver, group, to + 1, limit, &page) != TL_OK) return false;
        if (segment_fingerprint(page.head.previous_hash) != span->fingerprints[group]) {
            report_gap(archiver, group,
                       "the cluster's log does not continue the archive; its disks may have been "
                       "set back");
            return false;
        }
        if (round->time_ms == 0) round->time_ms = page.head.time_ms;
        round->is_at_risk |= page.head.first > span->from[group] + 1;
        if (page.entries.count > 0) add_page(archiver, group, &page);
        if (span->to[group] >= page.head.commit)
            return last == UINT64_MAX || span->to[group] == last;
    }
    round->has_more = true;
    return true;
}

/* Begins a timeline at the present commit indexes. Its empty first segment makes the next backup
 * join this timeline. */
static bool begin_timeline(struct archiver *archiver)
{
    struct log_span *span = &archiver->segment.span;
    for (raft_group group = 0; group < span->groups_count; group++) {
        struct log_page page;
        if (read_page(archiver, group, 0, 0, &page) != TL_OK) return false;
        span->to[group] = page.head.commit;
        span->fingerprints[group] = segment_fingerprint(page.head.previous_hash);
        archiver->groups[group].awaited.index = 0;
    }
    span->timeline++;
    archiver->has_position = true;
    archiver->needs_point = false;
    open_segment(archiver);
    write_segment(archiver);
    return true;
}

/* ---- rounds ---- */

/* Takes a restore point, or confirms the last one. After a failure, the next round tries again. */
static void end_interval(struct archiver *archiver, const struct round *round)
{
    uint64_t now_ms = backup_clock_ms();
    if (!archiver->needs_point) {
        if (round->has_failed || round->has_more) return;
        /* Without these entries, the next archiver would find a gap. */
        if (round->is_at_risk) write_segment(archiver);
        announce(archiver, round->time_ms, "");
    } else if (round->has_failed || !log_source_find_point(&archiver->source, &archiver->point)) {
        if (!round->has_failed) warn(archiver, "no restore point can be taken");
        if (archiver->has_changes && now_ms >= archiver->segment_due_ms) write_segment(archiver);
        archiver->point_due_ms = now_ms + IDLE_PAUSE_MS;
        return;
    }
    archiver->point_due_ms = now_ms + archiver->options->interval_ms;
}

static struct round run_round(struct archiver *archiver)
{
    struct log_span *span = &archiver->segment.span, *point = &archiver->point;
    struct round round = {.has_failed = !archiver->has_position && !begin_timeline(archiver)};
    for (raft_group group = 0; group < span->groups_count && archiver->has_position; group++)
        round.has_failed |= !read_group(archiver, group, &round);
    if (point->time_ms == 0) {
        /* A slow destination gets larger segments instead of a backlog. */
        if (archiver->has_position && backup_clock_ms() >= archiver->point_due_ms &&
            !is_waiting(archiver, archiver->number)) {
            end_interval(archiver, &round);
        }
    } else if (round.has_failed) {
        point->time_ms = archiver->point_due_ms = 0; /* The point would stop the other groups. */
    } else if (!round.has_more) {
        TL_ASSERT(memcmp(span->to, point->to, span->groups_count * sizeof *span->to) == 0);
        span->time_ms = point->time_ms;
        span->revision = point->revision;
        write_segment(archiver);
        point->time_ms = 0;
        archiver->needs_point = false;
    }
    return round;
}

static void run_rounds(struct archiver *archiver)
{
    uint64_t surveyed_ms = backup_clock_ms();
    while (!archiver->is_ending) {
        struct round round = run_round(archiver);
        if (!round.has_more && archiver->point.time_ms == 0) {
            bool is_busy = archiver->needs_point && !round.has_failed;
            pause_for(archiver, is_busy ? BUSY_PAUSE_MS : IDLE_PAUSE_MS);
        }
        if (backup_clock_ms() - surveyed_ms <
            (round.has_failed ? IDLE_PAUSE_MS : SURVEY_INTERVAL_MS))
            continue;
        if (!log_source_survey(&archiver->source)) return;
        surveyed_ms = backup_clock_ms();
    }
}

void archiver_run(struct cli *cli, const struct archiver_options *options)
{
    struct archiver archiver = {.options = options, .source.cli = cli};
    uint32_t number; /* The names of two archivers must differ. */
    if (getrandom(&number, sizeof number, 0) != sizeof number) {
        (void)fprintf(stderr, "trilith: archive: getrandom: %s\n", strerror(errno));
    } else if (log_source_survey(&archiver.source)) {
        struct log_span *span = &archiver.segment.span;
        archiver.number = number;
        archiver.has_position = options->end != NULL;
        if (options->end != NULL) *span = *options->end;
        archiver.needs_point = span->time_ms == 0;
        span->cluster_id = archiver.source.cluster_id;
        span->groups_count = archiver.source.groups_count;
        span->timeline = options->timeline;
        open_segment(&archiver);
        run_rounds(&archiver);
        open_segment(&archiver); /* This frees the entries. */
    }
    log_source_deinit(&archiver.source);
}
