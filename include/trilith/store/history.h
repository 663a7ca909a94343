/* history.h - the recent events of a replica, in memory.
 *
 * Role:       The log contains requests, not their effects, so watches read the history instead.
 *             Events are appended to blocks. The histories of a node share a pool, which drops the
 *             oldest block of any history when it is full. The pool exceeds a base amount only
 *             while its owner extends it, and then also drops blocks for their age.
 *
 *             A replica has a second history, of deletions, in another pool. Its events have no
 *             rows, so it reaches back much further. Together with the revisions of the rows, it
 *             can prove that a range has not changed since an old revision.
 *
 *             Scans at past revisions and lagging watches share an index of the events by key.
 *             Events enter the index when a reader needs them, so writes alone do not pay for it,
 *             and leave with their block.
 * Thread:     the loop thread.
 */

#ifndef TL_HISTORY_H
#define TL_HISTORY_H

#include "trilith/wire/event.h"

#define HISTORY_BLOCK_BYTES (64u * 1024u) /* size of a block; large events get their own blocks */
#define HISTORY_AGE_MS 600000u /* the age up to which events may use a pool's extra_bytes */
/* history_read() ends after the revision with which it has selected this many bytes, or has
 * examined this many events. */
#define HISTORY_READ_BYTES (64u * 1024u)
#define HISTORY_READ_EVENTS 2048u
#define HISTORY_READ_BYTES_MAX (HISTORY_READ_BYTES + EVENT_REVISION_BYTES_MAX)

struct event_node;
struct history;
struct history_block;
struct range_counts;
struct table;

/* The memory of all histories of a node. The owner sets the first three fields, zeroes the rest,
 * and keeps now_ms and is_extended current. */
struct history_pool {
    size_t base_bytes;    /* the memory for events of any age */
    size_t extra_bytes;   /* the further memory for recent events, and for the indexes */
    size_t block_bytes;   /* HISTORY_BLOCK_BYTES, or less in tests */
    int64_t now_ms;       /* the time of a monotonic clock */
    bool is_extended;     /* whether extra_bytes may be used; if not, the pool shrinks in steps */
    uint64_t added_bytes; /* the size of all events that history_add() has appended */
    size_t bytes;         /* the memory of the blocks, including the dropped_blocks */
    size_t events_count;  /* the events in these blocks */
    size_t index_bytes;   /* the memory of the indexes, including the dropped_index */
    uint64_t scan_steps_count; /* the keys and events that revision scans have examined */
    struct history *histories;
    /* The unused memory that is freed in steps, because it can have gigabytes. */
    struct history_block *dropped_blocks;
    struct event_node *dropped_index;
};

/* Frees a bounded amount of the memory that is unused or has expired. Returns whether more is
 * left. */
bool history_pool_step(struct history_pool *pool);
/* Returns whether the events would fill the base even without the oldest block. */
bool history_pool_exceeds_base(const struct history_pool *pool);

/* Creates an empty history of a group that is at the given revision. The pool is borrowed. */
struct history *history_create(struct history_pool *pool, uint64_t revision);
void history_destroy(struct history *history); /* accepts NULL */

/* Returns the lowest revision from which the history is complete. */
uint64_t history_first(const struct history *history);
/* Returns the lowest revision from which the history can be copied to a peer or to the table. That
 * is history_first(), unless the history has an oversized revision (event.h). */
uint64_t history_first_shared(const struct history *history);
/* Returns how far back in time the history is at least complete. */
uint64_t history_age_ms(const struct history *history);
/* Returns about how many bytes of events in the pool are newer than the first event above `after`,
 * or 0 if there is no such event. The pool drops that event when they fill it. */
uint64_t history_distance_bytes(const struct history *history, uint64_t after);

/* Appends a copy of the event, whose revision must not be below that of the last event. */
void history_add(struct history *history, const struct event *event);
/* Drops all events, because the group has reached `revision` without them. */
void history_skip(struct history *history, uint64_t revision);
/* Drops the events above `revision`, which the group is going to apply again. `revision` must not
 * be below history_first(). */
void history_rewind(struct history *history, uint64_t revision);

struct purges; /* wire/versions.h */

/* Replaces the purges, which hide values from the readers, by a copy of their valid item. */
void history_set_purges(struct history *history, struct bytes row);
const struct purges *history_purges(const struct history *history);
/* Returns whether a purge hides the value that a key had before this revision changed it. */
bool history_hides_previous(const struct history *history, struct bytes key, uint64_t revision);

/* Returns whether there are revisions below the history, and the pool has not dropped them. */
bool history_wants_older(const struct history *history);
/* Copies about bytes_max of the events that end with the revision piece->last, but always whole
 * revisions. That revision must be applied, and at least history_first_shared(). Sets the piece's
 * other fields, and returns the buffer of its events, which the caller releases. */
struct buf *history_get_piece(struct history *history, size_t bytes_max,
                              struct history_piece *piece);
/* Prepends a copy of the piece, which must end at history_first() - 1. history_wants_older() must
 * hold. A full pool drops the oldest blocks, which may be those of the piece. */
void history_prepend(struct history *history, const struct history_piece *piece);

/* The events that a flush writes to the table. The flusher thread reads them while the loop thread
 * appends to the history. */
struct history_delta {
    uint64_t after; /* the revision of the table before the flush */
    uint64_t first; /* the slices are complete from this revision on; above `last` if empty */
    uint64_t last;  /* the revision of the table after the flush; above `after` */
    enum env_key_kind kind;     /* ENV_KEY_HISTORY or ENV_KEY_DELETIONS */
    size_t kept_bytes_max;      /* size limit up to which the table keeps older events */
    struct history_delta *next; /* the next delta of the same memtable */
    uint32_t slices_count;
    struct history_slice {
        struct buf *block; /* an owned reference to the block that contains `events` */
        struct bytes events;
    } slices[];
};
/* Returns the newest events of the revisions in (after, last]: about bytes_max of them, but always
 * a whole revision, and none below history_first_shared(). The history must have no event above
 * `last`. The caller sets `kind` and kept_bytes_max. */
struct history_delta *history_delta_create(struct history *history, uint64_t after, uint64_t last,
                                           size_t bytes_max);
void history_delta_destroy(struct history_delta *delta); /* accepts NULL */
size_t history_delta_bytes(const struct history_delta *delta);
/* Leaves out all revisions, so that the flush empties the table's history. */
void history_delta_clear(struct history_delta *delta);

/* Replaces the history by the items of this kind in a table that no thread is flushing, and for
 * ENV_KEY_HISTORY its purges too. Returns false if they could not be read. The history is then
 * empty; a scrub finds the damage. */
bool history_load(struct history *history, struct table *table, enum env_key_kind kind);

/* A position between two events. It is valid until the history or any other history of its pool
 * changes. */
struct history_cursor {
    const struct history *history;
    uint32_t block;
    struct reader rest; /* the unread part of the current block */
};
/* Returns the position before the first event above `after`, which must be at least
 * history_first() - 1. */
struct history_cursor history_seek(struct history *history, uint64_t after);
/* Reads the next event; returns false at the end. */
bool history_next(struct history_cursor *cursor, struct event *out_event);

/* Adds the events after the cursor to the index, and calls is_time_up after each. Returns false if
 * that has ended the work, which the next call continues. Cursors stay valid. */
bool history_index(struct history *history, const struct history_cursor *cursor,
                   bool (*is_time_up)(void *context), void *context);

enum history_side { HISTORY_BELOW, HISTORY_FROM, HISTORY_ABOVE };
/* Finds the nearest key on one side of `key` that has events after the cursor, and gets the first
 * of them. An empty key is no bound. Returns false if there is no such key. history_index() must
 * have succeeded for the cursor. */
bool history_find(const struct history_cursor *cursor, enum history_side side, struct bytes key,
                  struct event *out_event);

/* Returns the counts of the replica's paged lists, which are borrowed. */
struct range_counts *history_range_counts(struct history *history);
void history_count_scan_steps(struct history *history, uint64_t steps_count);

/* Appends the selected events of the revisions in (after, last] to `out_events`, which must have
 * space for HISTORY_READ_BYTES_MAX. May stop early, but only between two revisions. *out_position
 * is the last revision examined, and *out_visited_count the number of events examined. After a
 * purge, a call may only extend the index, and leave the position at `after`.
 *
 * Returns TL_ERR_COMPACTED if the history lacks revision after + 1 or a requested part of it, such
 * as a dropped previous row, a row that fails its checksum, or a value that Compact or a purge has
 * hidden. Returns the same if the selected events of that revision exceed
 * EVENT_REVISION_BYTES_MAX. */
enum tl_err history_read(struct history *history, const struct event_filter *filter, uint64_t after,
                         uint64_t last, struct buf *out_events, uint64_t *out_position,
                         uint32_t *out_visited_count);

#endif
