/* revision_scan.h - the rows of a range of keys as they were at one revision.
 *
 * Role:       A table has only the newest rows, and a long scan must not keep a view. So the scan
 *             runs in slices, each with a new view. If a key has events that are newer than the
 *             scan's revision, the previous row of the first one overrides the view. The scan finds
 *             these events in the history's index, and copies no rows. Between two slices it holds
 *             only its last key, so it may pause for as long as the history has its revision, and a
 *             new scan that continues after that key repeats no work.
 *
 *             With a history of deletions, the scan needs no events up to the first key that has
 *             changed, because the last change of a key is either its row or a deletion.
 * Thread:     the loop thread, so that the view and the history have the same revision.
 * Ownership:  the bounds are borrowed until revision_scan_deinit().
 */

#ifndef TL_REVISION_SCAN_H
#define TL_REVISION_SCAN_H

#include "trilith/store/view.h"

struct revision_scan {
    /* The caller sets these fields, and zeroes the rest. The bounds have at most KEY_BYTES_MAX
     * bytes. */
    struct bytes start; /* inclusive lower bound; not empty */
    struct bytes end;   /* exclusive upper bound; empty for none */
    bool is_single;     /* true if `start` is the only possible key of the range */
    bool is_reverse;
    /* The arguments of key_folder(). on_row gets each folder once, with an empty row. */
    size_t prefix_bytes;
    struct bytes delimiter;
    bool has_no_values; /* true if on_row reads no values */
    /* True if on_row ignores its row, which may then be empty or of another revision. Such a scan
     * needs no events for replaced rows. on_row may set this field for the remaining keys. */
    bool has_no_rows;
    uint64_t revision;
    /* The number of events of the next revision that the scan also sees, as a get within a
     * transaction does. */
    uint32_t events_count;
    /* Callback for each row, in the scan's order; key and row are borrowed. The row's value has
     * not been checked, and the callback returns false if it is damaged. */
    bool (*on_row)(void *context, struct bytes key, struct bytes row);
    /* Optional callback that may replace several calls of on_row while has_no_rows is true, which
     * makes a count much faster. Each page of the table is then one step. There must be no
     * delimiter. The field may change between two slices. */
    void (*on_skipped)(void *context, uint64_t rows_count);
    /* Callback after each step, which returns true to end the slice. */
    bool (*is_time_up)(void *context);
    void *context;
    /* The scan sets these fields. */
    uint64_t applied;        /* the revision of the last slice's view */
    bool needs_events;       /* true once the scan cannot prove that its next key is unchanged */
    bool walks_rows;         /* true once the scan has stopped using on_skipped */
    uint64_t searched_count; /* revisions after `revision` without an event of the single key */
    struct bytes last;     /* the last key scanned; empty before the first key and after the scan */
    bool is_last_folder;   /* true if `last` stands for all keys of a folder */
    struct buf *last_copy; /* the memory of `last` between two slices, or NULL */
};

/* Makes a new scan begin after `key`, in its direction. The key is borrowed like the bounds. An
 * empty key has no effect. */
void revision_scan_skip(struct revision_scan *scan, struct bytes key);

/* Runs a slice, between view_begin() and view_end(). `applied` is the revision of the view and of
 * the histories, and is never lower than before or than scan->revision. `deletions` may be NULL.
 *
 * Returns TL_ERR_COMPACTED if the history lacks a needed event, or its previous row. Other errors
 * are those of view_walk(). */
enum tl_err revision_scan_run(struct revision_scan *scan, struct view_reader *reader,
                              struct history *history, struct history *deletions, uint64_t applied,
                              bool *out_is_done, struct tl_fault *out_fault);
void revision_scan_deinit(struct revision_scan *scan); /* may be called repeatedly */

#endif
