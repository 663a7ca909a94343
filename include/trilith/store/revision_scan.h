/* revision_scan.h - the rows of a range of keys as they were at one revision.
 *
 * Role:       A table has only the newest rows, and a long scan must not keep a view. So the scan
 *             runs in slices, each with a new view. Before each slice it reads the events that are
 *             newer than its revision. The previous row of a key's first such event goes into the
 *             undo set, which overrides the view. If the undo set has a limit, the range is read in
 *             windows, and the events are read again for each window.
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
    bool has_no_values; /* true if on_row accepts a row that ends before its value */
    /* The approximate limit of revision_scan_bytes(), or 0 for none. The undo set may exceed it by
     * a few rows. */
    size_t undo_bytes_max;
    uint64_t revision;
    /* The number of events of the next revision that the scan also sees, as a get within a
     * transaction does. */
    uint32_t events_count;
    /* Callback for each row, in the scan's order; key and row are borrowed. The row's value has
     * not been checked, and the callback returns false if it is damaged. */
    bool (*on_row)(void *context, struct bytes key, struct bytes row);
    /* Callback after each step, which returns true to end the slice. */
    bool (*is_time_up)(void *context);
    void *context;
    /* These fields are private. */
    bool needs_events;     /* true once the scan cannot prove that its next key is unchanged */
    uint64_t undone_count; /* number of revisions after `revision` whose events have been read */
    struct memtable *undo;
    size_t kept_bytes;     /* the size of the undo set after the window was last narrowed */
    struct buf *limit;     /* the first key after the window, or NULL */
    struct bytes last;     /* the last key scanned; empty before the first key and after the scan */
    bool is_last_folder;   /* true if `last` stands for all keys of a folder */
    struct buf *last_copy; /* the memory of `last` between two slices, or NULL */
};

/* Makes a new scan begin after `key`, in its direction. The key is borrowed like the bounds. An
 * empty key has no effect. */
void revision_scan_skip(struct revision_scan *scan, struct bytes key);

/* Runs a slice, between view_begin() and view_end(). `applied` is the revision of the view and of
 * the histories, and is never lower than before or than scan->revision. `deletions` may be NULL,
 * and must be if events_count is set.
 *
 * Returns TL_ERR_COMPACTED if the history lacks a needed event, or its previous row. Other errors
 * are those of view_walk(). */
TL_MUST_CHECK enum tl_err revision_scan_run(struct revision_scan *scan, struct view_reader *reader,
                                            struct history *history, struct history *deletions,
                                            uint64_t applied, bool *out_is_done,
                                            struct tl_fault *out_fault);
size_t revision_scan_bytes(const struct revision_scan *scan); /* memory used by the undo set */
void revision_scan_deinit(struct revision_scan *scan);        /* may be called repeatedly */

#endif
