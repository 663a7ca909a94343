/* revision_scan.c - merges a view with the changes since the scan's revision.
 *
 * Invariant: while a slice reads rows, slice.change is the first event since the scan's revision of
 * the next key that has such events.
 *
 * Until needs_events is set, the changes are only the deletions, and the scan proves that the rows
 * of the view are those of its revision. The proof ends at a deleted key, or at a row that existed
 * at the scan's revision and was replaced.
 *
 * A count alternates between a short walk and view_count(), from whose result it undoes the
 * creations and deletions since its revision. It reads these events in the order of the history.
 * If they are missing, or so many that the rows are cheaper, the scan walks its remaining rows.
 *
 * A scan of a single key reads no events if the key's row is old enough, and otherwise stops at the
 * key's first event. It does not use the index, because many writes ask for their previous row.
 */

#include "trilith/store/revision_scan.h"

#include "trilith/wire/fetch.h"
#include "view_internal.h"

/* The limits of the events that a count undoes at once: for each counted row, and in total. */
#define UNDONE_PER_ROW_MAX 2u
#define UNDONE_MAX 32768u

struct slice {
    struct revision_scan *scan;
    struct history_cursor since; /* the position of the scan's revision, if is_indexed */
    bool is_indexed;
    struct event change;    /* the key is empty if no change is left */
    struct history *events; /* the history of all events, or NULL */
    uint32_t walked_count;  /* the keys that a count has walked since the last seek */
    uint64_t steps_count;
    bool is_cut;
    bool is_damaged;
    bool needs_seek; /* true if the walk has stopped at a folder, or after a count */
    bool lacks_row;  /* true if the history in use does not have the row of the next key */
};

/* Returns whether the key is in the rest of the range. */
static bool is_ahead(const struct revision_scan *scan, struct bytes key)
{
    if (scan->is_last_folder && bytes_have_prefix(key, scan->last)) return false;
    return bytes_are_within(key, scan->start, scan->end) &&
           (scan->last.count == 0 || bytes_precede(scan->is_reverse, scan->last, key));
}

/* Returns the env key at which a walk over the rest of the range begins. */
static struct bytes rest_start(const struct revision_scan *scan, uint8_t space[ENV_KEY_BYTES_MAX])
{
    struct bytes bound = scan->is_reverse ? scan->end : scan->start;
    if (scan->is_last_folder && !scan->is_reverse)
        return env_prefix_end(env_key_make(ENV_KEY_ROW, scan->last, space), space);
    if (scan->last.count > 0) bound = scan->last;
    if (bound.count > 0) return env_key_make(ENV_KEY_ROW, bound, space);
    space[0] = ENV_KEY_ROW + 1;
    return bytes_make(space, 1);
}

/* Copies the last key, which points into the view or the history, for the next slice. */
static void keep_last(struct revision_scan *scan)
{
    struct buf *copy = buf_copy(scan->last);
    buf_release(scan->last_copy);
    scan->last_copy = copy;
    scan->last = buf_bytes(copy);
}

/* Counts a step of the slice. Returns whether the slice's time is up. */
static bool end_step(void *context)
{
    struct slice *slice = context;
    slice->steps_count++;
    return slice->scan->is_time_up(slice->scan->context);
}

void revision_scan_skip(struct revision_scan *scan, struct bytes key)
{
    TL_ASSERT(key.count <= KEY_BYTES_MAX);
    struct bytes bound = scan->is_reverse ? scan->end : scan->start;
    bool is_folder = !scan->is_reverse && key_is_folder(key, scan->prefix_bytes, scan->delimiter);
    if (bound.count > 0 && bytes_precede(scan->is_reverse, key, bound) &&
        !(is_folder && bytes_have_prefix(bound, key)))
        return;
    scan->last = key;
    scan->is_last_folder = is_folder;
}

/* ---- changes ---- */

static bool has_changes(const struct revision_scan *scan, const struct history *history)
{
    return history != NULL && scan->revision + scan->searched_count + 1 >= history_first(history);
}

/* Returns the position before the first event that the scan may have to undo. */
static struct history_cursor seek_changes(const struct revision_scan *scan, struct history *history)
{
    struct history_cursor cursor = history_seek(history, scan->revision + scan->searched_count);
    struct history_cursor ahead = cursor;
    struct event event;
    for (uint32_t i = 0; i < scan->events_count; i++) {
        if (!history_next(&ahead, &event) || event.revision != scan->revision + 1) break;
        cursor = ahead;
    }
    return cursor;
}

/* Searches the events for the scan's single key. If the time is up, stops early, but only between
 * two revisions. */
static void find_single_change(struct slice *slice, struct history_cursor cursor)
{
    struct revision_scan *scan = slice->scan;
    uint64_t revision = 0;
    bool is_time_up = false;
    for (struct event event; history_next(&cursor, &event) && event.revision <= scan->applied;) {
        if (event.revision > revision && is_time_up) {
            scan->searched_count = revision - scan->revision;
            slice->is_cut = true;
            return;
        }
        if (bytes_equal(event.key, scan->start)) {
            slice->change = event;
            return;
        }
        revision = event.revision;
        is_time_up = is_time_up || end_step(slice);
    }
}

/* Sets slice->change for the rest of the range. */
static void find_change(struct slice *slice)
{
    const struct revision_scan *scan = slice->scan;
    if (!slice->is_indexed) return;
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = rest_start(scan, space);
    enum history_side side =
        scan->last.count > 0 && !scan->is_last_folder ? HISTORY_ABOVE : HISTORY_FROM;
    if (scan->is_reverse) side = HISTORY_BELOW;

    bool has_rest = scan->is_reverse || env_key.data[0] == ENV_KEY_ROW;
    bool is_found =
        has_rest && history_find(&slice->since, side, bytes_skip(env_key, 1), &slice->change);
    if (!is_found || !is_ahead(scan, slice->change.key)) slice->change.key.count = 0;
}

/* Returns whether the part of the event's previous row that the scan needs is available, intact
 * and not purged. A write does not check the value that it replaces, so the row may be damaged. */
static bool has_previous(const struct slice *slice, const struct event *event)
{
    const struct revision_scan *scan = slice->scan;
    struct row_header header;
    if (scan->has_no_rows) return true;
    if (event->is_previous_dropped) return false;
    if (event->previous.count == 0) return true;
    if (row_decode(event->previous, true, &header) != TL_OK) return false;
    if (scan->has_no_values) return true;
    return !history_hides_previous(slice->events, event->key, event->revision) &&
           row_value_is_valid(event->previous, &header);
}

/* ---- rows ---- */

/* Calls on_row unless the key is absent, and advances the scan. Returns whether the slice
 * continues. */
static bool pass(struct slice *slice, struct bytes key, struct bytes row)
{
    struct revision_scan *scan = slice->scan;
    struct bytes folder = key_folder(key, scan->prefix_bytes, scan->delimiter);
    slice->needs_seek = scan->is_last_folder = row.data != NULL && folder.count > 0;
    if (scan->is_last_folder) {
        key = folder;
        row.count = 0;
    }
    slice->is_damaged = row.data != NULL && !scan->on_row(scan->context, key, row);
    scan->last = key;
    slice->is_cut = end_step(slice);
    return !slice->is_damaged && !slice->is_cut && !slice->needs_seek;
}

/* Passes a row or a tombstone of the view whose key has no change. Returns whether the slice
 * continues. */
static bool pass_present(struct slice *slice, struct bytes key, struct bytes row)
{
    const struct revision_scan *scan = slice->scan;
    if (row.data == NULL || scan->needs_events || scan->revision == scan->applied)
        return pass(slice, key, row);

    struct row_header header;
    slice->is_damaged = row_decode(row, true, &header) != TL_OK;
    if (slice->is_damaged) return false;
    if (header.revision <= scan->revision) return pass(slice, key, row);
    /* A key that was created later was absent, because no earlier row was deleted. */
    if (header.create_revision > scan->revision) return pass(slice, key, bytes_make(NULL, 0));
    slice->lacks_row = !scan->has_no_rows;
    return !slice->lacks_row && pass(slice, key, row);
}

/* Passes the previous row of slice->change. Returns whether the slice continues. */
static bool pass_change(struct slice *slice)
{
    const struct event *change = &slice->change;
    slice->lacks_row = !slice->scan->needs_events || !has_previous(slice, change);
    if (slice->lacks_row) return false;
    struct bytes row = change->previous;
    if (row.count == 0) row = change->is_previous_dropped ? bytes_of("") : bytes_make(NULL, 0);
    return pass(slice, change->key, row);
}

/* Passes the changes up to and including `key`, or all of them if `key` is empty. Returns whether
 * the slice continues. */
static bool pass_changes(struct slice *slice, struct bytes key)
{
    while (slice->change.key.count > 0 &&
           (key.count == 0 || !bytes_precede(slice->scan->is_reverse, key, slice->change.key))) {
        if (!pass_change(slice)) return false;
        find_change(slice);
    }
    return true;
}

static bool on_item(void *context, struct bytes env_key, struct bytes row)
{
    struct slice *slice = context;
    const struct revision_scan *scan = slice->scan;
    if (env_key.data[0] != ENV_KEY_ROW) return false;
    struct bytes key = bytes_skip(env_key, 1);
    slice->is_damaged = key.count == 0 || key.count > KEY_BYTES_MAX;
    if (slice->is_damaged) return false;
    if (bytes_equal(key, scan->last)) return true;
    if (!is_ahead(scan, key) || !pass_changes(slice, key)) return false;
    if (!bytes_equal(key, scan->last) && !pass_present(slice, key, row)) return false;

    bool may_count = scan->has_no_rows && scan->on_skipped != NULL && !scan->is_reverse;
    return !may_count || scan->walks_rows || ++slice->walked_count < VIEW_KEYS_BEFORE_COUNT;
}

/* ---- counts ---- */

static bool end_counted_page(void *context)
{
    struct slice *slice = context;
    slice->is_cut = end_step(slice);
    return slice->is_cut;
}

/* Turns a count of the view into that of the scan's revision. Returns false if the events are
 * missing or too many. */
static bool undo_events(struct slice *slice, struct view_count *count)
{
    const struct revision_scan *scan = slice->scan;
    uint64_t events_max =
        TL_MIN(UNDONE_PER_ROW_MAX * (count->rows_count + VIEW_KEYS_BEFORE_COUNT), UNDONE_MAX);
    /* If the time was up, the counted rows say nothing about the size of the range. */
    if (slice->is_cut) events_max = UNDONE_MAX;
    if (!has_changes(scan, slice->events) || scan->applied - scan->revision > events_max)
        return false;

    int64_t rows_count = (int64_t)count->rows_count;
    struct history_cursor cursor = seek_changes(scan, slice->events);
    for (struct event event; history_next(&cursor, &event) && event.revision <= scan->applied;) {
        if (events_max-- == 0) return false;
        slice->steps_count++;
        bool has_existed = event.previous.count > 0 || event.is_previous_dropped;
        if (has_existed == (event.row.count > 0) || !is_ahead(scan, event.key)) continue;
        if (count->last.count == 0 || bytes_compare(event.key, count->last) <= 0)
            rows_count += has_existed ? 1 : -1;
    }
    count->rows_count = (uint64_t)rows_count;
    return rows_count >= 0;
}

/* Counts the rows after scan->last. Sets needs_seek unless that has ended the scan. */
static enum tl_err count_rest(struct slice *slice, struct view_reader *reader,
                              struct tl_fault *out_fault)
{
    struct revision_scan *scan = slice->scan;
    struct view_count count = {
        .after = scan->last, .end = scan->end, .is_time_up = end_counted_page, .context = slice};
    enum tl_err err = view_count(reader, &count, out_fault);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) return err;

    bool has_changed = count.has_changed || view_reader_table_revision(reader) > scan->revision;
    bool needs_undo = has_changed && scan->revision < scan->applied;
    scan->walks_rows = err != TL_OK || (needs_undo && !undo_events(slice, &count));
    slice->needs_seek = scan->walks_rows || count.last.count > 0;
    if (scan->walks_rows) return TL_OK;

    if (count.rows_count > 0) scan->on_skipped(scan->context, count.rows_count);
    if (count.last.count > 0) scan->last = count.last;
    return TL_OK;
}

/* ---- slices ---- */

static enum tl_err read_single(struct slice *slice, struct view_reader *reader,
                               struct bytes env_key, struct tl_fault *out_fault)
{
    enum tl_err err = TL_OK;
    if (slice->change.key.count > 0) {
        (void)pass_change(slice);
    } else {
        struct bytes row;
        err = view_get(reader, env_key, &row, out_fault);
        if (err == TL_OK) (void)pass_present(slice, slice->scan->start, row);
    }
    slice->is_cut = false;
    return err == TL_ERR_NOT_FOUND ? TL_OK : err;
}

static enum tl_err read_rows(struct slice *slice, struct view_reader *reader,
                             struct tl_fault *out_fault)
{
    struct revision_scan *scan = slice->scan;
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = rest_start(scan, space);
    if (scan->is_single) return read_single(slice, reader, env_key, out_fault);
    find_change(slice);

    slice->walked_count = 0;
    enum tl_err err = view_walk(reader, env_key, scan->is_reverse, on_item, slice, out_fault);
    if (err != TL_OK || slice->is_cut || slice->is_damaged || slice->needs_seek) return err;
    if (slice->walked_count == VIEW_KEYS_BEFORE_COUNT) return count_rest(slice, reader, out_fault);
    if (!slice->lacks_row) (void)pass_changes(slice, bytes_make(NULL, 0));
    return TL_OK;
}

/* Returns whether the view has a row of the scan's single key that is not newer than the scan. */
static bool is_single_unchanged(const struct revision_scan *scan, struct view_reader *reader)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct row_header header;
    struct tl_fault fault; /* not reported, because read_single() repeats a failed lookup */
    struct bytes env_key = env_key_make(ENV_KEY_ROW, scan->start, space);
    return view_get_header(reader, env_key, &header, &fault) == TL_OK &&
           header.revision <= scan->revision;
}

/* Continues the scan. `history` has all events or only the deletions, as needs_events requires.
 * Returns TL_ERR_COMPACTED at the first key for which this history is not sufficient. */
static enum tl_err run_with(struct slice *slice, struct view_reader *reader,
                            struct history *history, struct tl_fault *out_fault)
{
    struct revision_scan *scan = slice->scan;
    *slice =
        (struct slice){.scan = scan, .events = slice->events, .steps_count = slice->steps_count};
    bool is_unchanged =
        scan->revision == scan->applied || (scan->is_single && is_single_unchanged(scan, reader));
    if (!is_unchanged) {
        if (!has_changes(scan, history)) return TL_ERR_COMPACTED;
        slice->since = seek_changes(scan, history);
        if (scan->is_single) {
            find_single_change(slice, slice->since);
        } else {
            slice->is_indexed = history_index(history, &slice->since, end_step, slice);
            slice->is_cut = !slice->is_indexed;
        }
    }

    enum tl_err err = TL_OK;
    for (slice->needs_seek = true; slice->needs_seek && err == TL_OK && !slice->is_cut;) {
        slice->needs_seek = false;
        err = read_rows(slice, reader, out_fault);
    }
    return err == TL_OK && slice->lacks_row ? TL_ERR_COMPACTED : err;
}

static void set_needs_events(struct revision_scan *scan, bool needs_events)
{
    if (scan->needs_events != needs_events) scan->searched_count = 0;
    scan->needs_events = needs_events;
}

enum tl_err revision_scan_run(struct revision_scan *scan, struct view_reader *reader,
                              struct history *history, struct history *deletions, uint64_t applied,
                              bool *out_is_done, struct tl_fault *out_fault)
{
    TL_ASSERT(scan->start.count >= 1 && scan->start.count <= KEY_BYTES_MAX);
    TL_ASSERT(!scan->is_single || !scan->is_reverse);
    TL_ASSERT(scan->on_skipped == NULL || scan->delimiter.count == 0);
    TL_ASSERT(scan->revision <= applied && scan->applied <= applied);
    scan->applied = applied;

    /* The deletions alone are tried first, and again if the scan has outlasted the events. They
     * prove nothing about a state within a revision. */
    if (!has_changes(scan, history)) set_needs_events(scan, false);
    if (scan->events_count > 0) set_needs_events(scan, true);
    struct slice slice = {.scan = scan, .events = history};
    enum tl_err err = TL_OK;
    if (!scan->needs_events) {
        err = run_with(&slice, reader, deletions, out_fault);
        set_needs_events(scan, err == TL_ERR_COMPACTED);
    }
    if (scan->needs_events) err = run_with(&slice, reader, history, out_fault);
    if (history != NULL) history_count_scan_steps(history, slice.steps_count);

    *out_is_done = !slice.is_cut;
    if (slice.is_cut || slice.is_damaged || err != TL_OK) {
        keep_last(scan);
    } else {
        scan->last = bytes_make(NULL, 0);
    }

    if (!slice.is_damaged) return err;
    tl_fault_set(out_fault, "", UINT32_MAX, 0, "a row is damaged");
    tl_fault_confine(out_fault);
    return TL_ERR_CORRUPT;
}

void revision_scan_deinit(struct revision_scan *scan)
{
    buf_release(TL_TAKE(&scan->last_copy));
    scan->last = bytes_make(NULL, 0);
}
