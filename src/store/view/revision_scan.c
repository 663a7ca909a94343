/* revision_scan.c - merges a view with the undo set.
 *
 * Invariant: after undo_events() has succeeded, a key in the rest of the window is in the undo set
 * if and only if an event has changed it since the scan's revision.
 *
 * The window is the whole range until the undo set becomes too large. Then the far half of the undo
 * set is dropped, and the window ends at the first dropped key. The next window begins with an
 * empty undo set.
 *
 * Until needs_events is set, the scan reads only the deletions, and has no undo set. This first
 * window ends at the nearest deleted key, or at a row that existed at the scan's revision and was
 * replaced.
 *
 * A scan of a single key reads no events if the key's row is old enough, and otherwise stops at the
 * key's first event.
 */

#include "trilith/store/revision_scan.h"

#include "../memtable/memtable_internal.h"
#include "trilith/wire/fetch.h"
#include "view_internal.h"

#define UNDO_ROW_OVERHEAD_BYTES 96u /* about the memory of a memtable's node and version */

struct slice {
    struct revision_scan *scan;
    struct bytes undone_key; /* the next key of the undo set; empty if none is left */
    struct bytes undone_row; /* the row of undone_key; data is NULL if the key was absent */
    bool is_cut;
    bool is_damaged;
    bool needs_seek;         /* true if the walk has stopped at a folder */
    bool has_reached_change; /* true if the window without events has ended before the range */
};

static bool precedes(const struct revision_scan *scan, struct bytes key, struct bytes other)
{
    int order = bytes_compare(key, other);
    return scan->is_reverse ? order > 0 : order < 0;
}

/* Returns whether the key is in the rest of the window. */
static bool is_ahead(const struct revision_scan *scan, struct bytes key)
{
    if (scan->is_last_folder && bytes_have_prefix(key, scan->last)) return false;
    return bytes_are_within(key, scan->start, scan->end) &&
           (scan->last.count == 0 || precedes(scan, scan->last, key)) &&
           (scan->limit == NULL || precedes(scan, key, buf_bytes(scan->limit)));
}

/* Returns the env key at which a walk over the rest of the range begins. */
static struct bytes rest_start(const struct revision_scan *scan, uint8_t space[ENV_KEY_BYTES_MAX])
{
    struct bytes bound = scan->is_reverse ? scan->end : scan->start;
    if (scan->is_last_folder && !scan->is_reverse) return rows_prefix_end(scan->last, space);
    if (scan->last.count > 0) bound = scan->last;
    if (bound.count > 0) return env_key_make(ENV_KEY_ROW, bound, space);
    space[0] = ENV_KEY_ROW + 1;
    return bytes_make(space, 1);
}

/* Copies the last key, which points into the view or the undo set, for the next slice. */
static void keep_last(struct revision_scan *scan)
{
    struct buf *copy = buf_copy(scan->last);
    buf_release(scan->last_copy);
    scan->last_copy = copy;
    scan->last = buf_bytes(copy);
}

static void set_limit(struct revision_scan *scan, struct bytes key)
{
    buf_release(scan->limit);
    scan->limit = buf_copy(key);
}

static void end_window(struct revision_scan *scan)
{
    memtable_destroy(TL_TAKE(&scan->undo));
    buf_release(TL_TAKE(&scan->limit));
    scan->undone_count = scan->kept_bytes = 0;
}

void revision_scan_skip(struct revision_scan *scan, struct bytes key)
{
    TL_ASSERT(key.count <= KEY_BYTES_MAX);
    struct bytes bound = scan->is_reverse ? scan->end : scan->start;
    bool is_folder = !scan->is_reverse && key_is_folder(key, scan->prefix_bytes, scan->delimiter);
    if (bound.count > 0 && precedes(scan, key, bound) &&
        !(is_folder && bytes_have_prefix(bound, key)))
        return;
    scan->last = key;
    scan->is_last_folder = is_folder;
}

/* ---- the undo set, whose keys are env keys ---- */

/* Sets the cursor to the first key of the undo set after scan->last. Returns false if there is
 * none. */
static bool seek_undone(const struct revision_scan *scan, struct memtable_cursor *cursor)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    if (scan->undo == NULL || !memtable_cursor_seek(cursor, scan->undo, rest_start(scan, space),
                                                    scan->is_reverse, memtable_last(scan->undo))) {
        return false;
    }
    return !bytes_equal(bytes_skip(cursor->env_key, 1), scan->last) || memtable_cursor_next(cursor);
}

static void add_undone(struct memtable *undo, struct bytes env_key, struct bytes row)
{
    raft_index index = memtable_last(undo) + 1;
    uint8_t *copy = memtable_put(undo, index, env_key, row.count, 0, row.count == 0);
    if (row.count > 0) memcpy(copy, row.data, row.count);
    memtable_publish(undo, index);
}

/* Reduces the undo set to its next rows, which take about half of its limit. At least one row is
 * kept, so that every window advances the scan. */
static void narrow_window(struct revision_scan *scan)
{
    struct memtable *kept = memtable_create(0);
    struct memtable_cursor cursor;
    bool is_found = seek_undone(scan, &cursor);
    for (size_t bytes = 0; is_found && bytes <= scan->undo_bytes_max / 2;) {
        add_undone(kept, cursor.env_key, cursor.version.value);
        bytes += UNDO_ROW_OVERHEAD_BYTES + cursor.env_key.count + cursor.version.value.count;
        is_found = memtable_cursor_next(&cursor);
    }
    if (is_found) set_limit(scan, bytes_skip(cursor.env_key, 1));
    memtable_destroy(scan->undo);
    scan->undo = kept;
    scan->kept_bytes = memtable_bytes(kept);
}

/* Gets the part of the event's previous row that the scan needs. Returns false unless that part is
 * available and intact. A write does not check the value that it replaces, so a previous row may be
 * damaged. */
static bool get_previous(const struct revision_scan *scan, const struct event *event,
                         struct bytes *out_row)
{
    struct row_header header;
    *out_row = event->previous;
    if (event->is_previous_dropped) return false;
    if (out_row->count == 0) return true;
    if (row_decode(*out_row, true, &header) != TL_OK) return false;
    if (!scan->has_no_values) return row_value_is_valid(*out_row, &header);
    out_row->count -= header.value_bytes;
    return true;
}

static enum tl_err undo_event(struct revision_scan *scan, const struct event *event)
{
    if (!is_ahead(scan, event->key)) return TL_OK;
    if (!scan->needs_events) {
        set_limit(scan, event->key);
        return TL_OK;
    }
    if (scan->undo == NULL) scan->undo = memtable_create(0);
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = env_key_make(ENV_KEY_ROW, event->key, space);
    struct memtable_version version;
    if (memtable_find_tip(scan->undo, env_key, &version)) return TL_OK;
    struct bytes row;
    if (!get_previous(scan, event, &row)) return TL_ERR_COMPACTED;
    add_undone(scan->undo, env_key, row);
    /* Waiting until the size has doubled keeps a large row from being copied for each event. */
    size_t bytes_max = TL_MAX(scan->undo_bytes_max, 2 * scan->kept_bytes);
    if (scan->undo_bytes_max > 0 && memtable_bytes(scan->undo) > bytes_max) narrow_window(scan);
    return TL_OK;
}

static bool is_single_undone(const struct revision_scan *scan)
{
    return scan->is_single && (scan->undo != NULL || scan->limit != NULL);
}

/* Adds the events up to `applied` to the undo set. If the time is up, stops early, but only between
 * two revisions. */
static enum tl_err undo_events(struct slice *slice, struct history *history, uint64_t applied)
{
    struct revision_scan *scan = slice->scan;
    uint64_t after = scan->revision + scan->undone_count;
    if (after == applied) return TL_OK;
    if (after + 1 < history_first(history)) return TL_ERR_COMPACTED;

    struct history_cursor cursor = history_seek(history, after);
    uint64_t revision = after + 1;
    uint32_t seen_count = 0;
    bool is_time_up = false;
    for (struct event event; history_next(&cursor, &event) && event.revision <= applied;) {
        if (event.revision > revision && is_time_up) {
            scan->undone_count = revision - scan->revision;
            slice->is_cut = true;
            return TL_OK;
        }

        revision = event.revision;
        if (revision == scan->revision + 1 && seen_count++ < scan->events_count) continue;
        enum tl_err err = undo_event(scan, &event);
        if (err != TL_OK || is_single_undone(scan)) return err;
        is_time_up = is_time_up || scan->is_time_up(scan->context);
    }

    scan->undone_count = applied - scan->revision;
    return TL_OK;
}

static void find_undone(struct slice *slice)
{
    struct memtable_cursor cursor;
    slice->undone_key = bytes_make(NULL, 0);
    if (!seek_undone(slice->scan, &cursor)) return;
    slice->undone_key = bytes_skip(cursor.env_key, 1);
    slice->undone_row = cursor.version.value;
}

/* ---- rows ---- */

/* Calls on_row unless the key is absent, and advances the scan. Returns whether the slice
 * continues. */
static bool pass(struct slice *slice, struct bytes key, struct bytes row)
{
    struct revision_scan *scan = slice->scan;
    struct row_header header;
    if (!scan->needs_events && row.data != NULL && row_decode(row, true, &header) == TL_OK &&
        header.revision > scan->revision) {
        slice->has_reached_change = header.create_revision <= scan->revision;
        if (slice->has_reached_change) return false;
        row = bytes_make(NULL, 0); /* the key was created later, and no earlier row was deleted */
    }
    struct bytes folder = key_folder(key, scan->prefix_bytes, scan->delimiter);
    slice->needs_seek = scan->is_last_folder = row.data != NULL && folder.count > 0;
    if (scan->is_last_folder) {
        key = folder;
        row.count = 0;
    }
    slice->is_damaged = row.data != NULL && !scan->on_row(scan->context, key, row);
    scan->last = key;
    slice->is_cut = scan->is_time_up(scan->context);
    return !slice->is_damaged && !slice->is_cut && !slice->needs_seek;
}

/* Calls on_row for the rows of the undo set up to and including `key`, or for all of them if `key`
 * is empty. Returns whether the slice continues. */
static bool pass_undone(struct slice *slice, struct bytes key)
{
    while (slice->undone_key.count > 0 &&
           (key.count == 0 || !precedes(slice->scan, key, slice->undone_key))) {
        if (!pass(slice, slice->undone_key, slice->undone_row)) return false;
        find_undone(slice);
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
    if (!is_ahead(scan, key) || !pass_undone(slice, key)) return false;
    return bytes_equal(key, scan->last) || pass(slice, key, row);
}

static enum tl_err read_single(struct slice *slice, struct view_reader *reader,
                               struct bytes env_key, struct tl_fault *out_fault)
{
    struct bytes row = slice->undone_row;
    enum tl_err err =
        slice->undone_key.count > 0 ? TL_OK : view_get(reader, env_key, &row, out_fault);
    if (err == TL_OK) (void)pass(slice, slice->scan->start, row);
    slice->is_cut = false;
    return err == TL_ERR_NOT_FOUND ? TL_OK : err;
}

static enum tl_err read_rows(struct slice *slice, struct view_reader *reader,
                             struct tl_fault *out_fault)
{
    struct revision_scan *scan = slice->scan;
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = rest_start(scan, space);
    find_undone(slice);
    if (scan->is_single && scan->limit == NULL)
        return read_single(slice, reader, env_key, out_fault);
    enum tl_err err = view_walk(reader, env_key, scan->is_reverse, on_item, slice, out_fault);
    if (err != TL_OK || slice->is_cut || slice->is_damaged || slice->needs_seek) return err;
    if (!scan->needs_events) {
        slice->has_reached_change |= scan->limit != NULL;
    } else if (pass_undone(slice, bytes_make(NULL, 0)) && scan->limit != NULL) {
        keep_last(scan);
        end_window(scan); /* the next slice begins the next window */
        slice->is_cut = true;
    }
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

/* Continues the window. `history` has all events or only the deletions, as needs_events
 * requires. */
static enum tl_err run_window(struct slice *slice, struct view_reader *reader,
                              struct history *history, uint64_t applied, struct tl_fault *out_fault)
{
    const struct revision_scan *scan = slice->scan;
    bool is_unchanged =
        scan->revision == applied || (scan->is_single && is_single_unchanged(scan, reader));
    enum tl_err err = is_unchanged ? TL_OK : undo_events(slice, history, applied);
    for (slice->needs_seek = true; slice->needs_seek && err == TL_OK && !slice->is_cut;) {
        slice->needs_seek = false;
        err = read_rows(slice, reader, out_fault);
    }
    return err;
}

enum tl_err revision_scan_run(struct revision_scan *scan, struct view_reader *reader,
                              struct history *history, struct history *deletions, uint64_t applied,
                              bool *out_is_done, struct tl_fault *out_fault)
{
    TL_ASSERT(scan->start.count >= 1 && scan->start.count <= KEY_BYTES_MAX);
    TL_ASSERT(!scan->is_single || !scan->is_reverse);
    TL_ASSERT(scan->revision + scan->undone_count <= applied);

    struct slice slice = {.scan = scan};
    enum tl_err err = TL_OK;
    /* Try with the deletions alone first. From the first changed key on, the scan needs all
     * events. */
    if (!scan->needs_events) {
        if (deletions != NULL) err = run_window(&slice, reader, deletions, applied, out_fault);
        scan->needs_events =
            deletions == NULL || err == TL_ERR_COMPACTED || slice.has_reached_change;
        if (scan->needs_events) end_window(scan);
    }
    if (scan->needs_events) err = run_window(&slice, reader, history, applied, out_fault);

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

size_t revision_scan_bytes(const struct revision_scan *scan)
{
    return scan->undo != NULL ? memtable_bytes(scan->undo) : 0;
}

void revision_scan_deinit(struct revision_scan *scan)
{
    end_window(scan);
    buf_release(TL_TAKE(&scan->last_copy));
    scan->last = bytes_make(NULL, 0);
}
