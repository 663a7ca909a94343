/* revision_scan.c - merges a view with the undo set.
 *
 * Invariant: after undo_events() has succeeded, a key in the rest of the range is in the undo set
 * if and only if an event has changed it since the scan's revision.
 *
 * A scan of a single key reads no events if the key's row is old enough, and otherwise stops at the
 * key's first event.
 */

#include "trilith/store/revision_scan.h"

struct slice {
    struct revision_scan *scan;
    struct bytes undone_key; /* the next key of the undo set; empty if none is left */
    struct bytes undone_row; /* the row of undone_key; data is NULL if the key was absent */
    bool is_cut;
    bool is_damaged;
};

static struct bytes last_of(const struct revision_scan *scan)
{
    return bytes_make(scan->last, scan->last_bytes);
}

static struct bytes rest_start(const struct revision_scan *scan)
{
    return scan->last_bytes > 0 ? last_of(scan) : scan->start;
}

/* ---- the undo set ---- */

/* Returns whether the event's previous row is available and intact. A write does not check the
 * value that it replaces, so a previous row may be damaged. */
static bool has_previous(const struct event *event)
{
    struct row_header header;
    if (event->is_previous_dropped) return false;
    return event->previous.count == 0 || (row_decode(event->previous, true, &header) == TL_OK &&
                                          row_value_is_valid(event->previous, &header));
}

static enum tl_err undo_event(struct revision_scan *scan, const struct event *event)
{
    if (!bytes_are_within(event->key, rest_start(scan), scan->end)) return TL_OK;
    if (scan->undo == NULL) scan->undo = memtable_create(0);
    struct memtable_version version;
    if (memtable_find_tip(scan->undo, event->key, &version)) return TL_OK;
    if (!has_previous(event)) return TL_ERR_COMPACTED;
    struct bytes row = event->previous;
    raft_index index = memtable_last(scan->undo) + 1;
    uint8_t *copy = memtable_put(scan->undo, index, event->key, row.count, 0, row.count == 0);
    if (row.count > 0) memcpy(copy, row.data, row.count);
    memtable_publish(scan->undo, index);
    return TL_OK;
}

static bool is_single_undone(const struct revision_scan *scan)
{
    return scan->is_single && scan->undo != NULL;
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

static bool on_undone(void *context, struct bytes key, const struct memtable_version *version)
{
    struct slice *slice = context;
    if (bytes_equal(key, last_of(slice->scan))) return true;
    slice->undone_key = key;
    slice->undone_row = version->value;
    return false;
}

static void find_undone(struct slice *slice)
{
    const struct revision_scan *scan = slice->scan;
    slice->undone_key = bytes_make(NULL, 0);
    if (scan->undo == NULL) return;
    memtable_walk(scan->undo, rest_start(scan), memtable_last(scan->undo), on_undone, slice);
}

/* ---- rows ---- */

/* Calls on_row unless the key is absent, and advances the scan. Returns whether the slice
 * continues. */
static bool pass(struct slice *slice, struct bytes key, struct bytes row)
{
    struct revision_scan *scan = slice->scan;
    slice->is_damaged = row.data != NULL && !scan->on_row(scan->context, key, row);
    memcpy(scan->last, key.data, key.count);
    scan->last_bytes = key.count;
    slice->is_cut = scan->is_time_up(scan->context);
    return !slice->is_damaged && !slice->is_cut;
}

/* Calls on_row for the rows of the undo set up to and including `key`, or for all of them if `key`
 * is empty. Returns whether the slice continues. */
static bool pass_undone(struct slice *slice, struct bytes key)
{
    while (slice->undone_key.count > 0 &&
           (key.count == 0 || bytes_compare(slice->undone_key, key) <= 0)) {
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
    if (scan->end.count > 0 && bytes_compare(key, scan->end) >= 0) return false;
    if (!pass_undone(slice, key)) return false;
    return bytes_equal(key, last_of(scan)) || pass(slice, key, row);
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
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = env_key_make(ENV_KEY_ROW, rest_start(slice->scan), space);
    find_undone(slice);
    if (slice->scan->is_single) return read_single(slice, reader, env_key, out_fault);
    enum tl_err err = view_walk(reader, env_key, false, on_item, slice, out_fault);
    if (err == TL_OK && !slice->is_cut && !slice->is_damaged) {
        (void)pass_undone(slice, bytes_make(NULL, 0));
    }
    return err;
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

enum tl_err revision_scan_run(struct revision_scan *scan, struct view_reader *reader,
                              struct history *history, uint64_t applied, bool *out_is_done,
                              struct tl_fault *out_fault)
{
    TL_ASSERT(scan->start.count >= 1 && scan->start.count <= KEY_BYTES_MAX);
    TL_ASSERT(scan->revision + scan->undone_count <= applied);
    struct slice slice = {.scan = scan};
    bool needs_events =
        scan->revision < applied && !(scan->is_single && is_single_unchanged(scan, reader));
    enum tl_err err = needs_events ? undo_events(&slice, history, applied) : TL_OK;
    if (err == TL_OK && !slice.is_cut) err = read_rows(&slice, reader, out_fault);
    *out_is_done = !slice.is_cut;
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
    memtable_destroy(TL_TAKE(&scan->undo));
}
