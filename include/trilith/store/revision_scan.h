/* revision_scan.h - the rows of a range of keys as they were at one revision.
 *
 * Role:       A table has only the newest rows, and a long scan must not keep a view. So the scan
 *             runs in slices, each with a new view. Before each slice it reads the events that are
 *             newer than its revision. The previous row of a key's first such event goes into the
 *             undo set, which overrides the view.
 * Thread:     the loop thread, so that the view and the history have the same revision.
 * Ownership:  the bounds are borrowed until revision_scan_deinit().
 */

#ifndef TL_REVISION_SCAN_H
#define TL_REVISION_SCAN_H

#include "trilith/store/view.h"

struct revision_scan {
    /* The caller sets these fields, and zeroes the rest. The bounds have at most KEY_BYTES_MAX
     * bytes. */
    struct bytes start; /* inclusive; not empty */
    struct bytes end;   /* exclusive; empty: no bound */
    bool is_single;     /* `start` is the only possible key of the range */
    uint64_t revision;
    /* The scan also sees this many events of the next revision, as a get within a transaction
     * does. */
    uint32_t events_count;
    /* Gets the rows in the order of their keys; they are borrowed. The value of a row has not been
     * checked. Returns false if the value is damaged. */
    bool (*on_row)(void *context, struct bytes key, struct bytes row);
    /* Is called after each step; true ends the slice. */
    bool (*is_time_up)(void *context);
    void *context;
    /* These fields are private. */
    uint64_t undone_count; /* the revisions above `revision` whose events have been read */
    struct memtable *undo;
    size_t last_bytes; /* the length of the last key that has been passed; 0: none yet */
    uint8_t last[KEY_BYTES_MAX];
};

/* Runs a slice, between view_begin() and view_end(). `applied` is the revision of the view and of
 * the history, and is never lower than before or than scan->revision.
 *
 * TL_ERR_COMPACTED: the history lacks an event, or its previous row. Other errors are those of
 * view_walk(). */
TL_MUST_CHECK enum tl_err revision_scan_run(struct revision_scan *scan, struct view_reader *reader,
                                            struct history *history, uint64_t applied,
                                            bool *out_is_done, struct tl_fault *out_fault);
size_t revision_scan_bytes(const struct revision_scan *scan); /* the memory of the undo set */
void revision_scan_deinit(struct revision_scan *scan);        /* may be called repeatedly */

#endif
