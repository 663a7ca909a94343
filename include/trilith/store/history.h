/* history.h - the recent events of a replica, in memory.
 *
 * Role:       The log has requests, not their effects, so watches read the history instead. Events
 *             are appended to blocks. The histories of a node share one limit, at which the oldest
 *             block of all is dropped.
 * Thread:     the loop thread.
 */

#ifndef TL_HISTORY_H
#define TL_HISTORY_H

#include "trilith/wire/event.h"

#define HISTORY_BLOCK_BYTES (64u * 1024u) /* a larger event has a block of its own */
/* history_read() ends after the revision with which it has selected this many bytes, or has looked
 * at this many events. */
#define HISTORY_READ_BYTES (64u * 1024u)
#define HISTORY_READ_EVENTS 2048u
#define HISTORY_READ_BYTES_MAX (HISTORY_READ_BYTES + EVENT_REVISION_BYTES_MAX)

struct history;
struct history_block;
struct table;

/* The memory of all histories of a node. The owner sets the first two fields, and zeroes the rest.
 */
struct history_pool {
    size_t bytes_max;
    size_t block_bytes; /* HISTORY_BLOCK_BYTES, or less in tests */
    size_t bytes;
    struct history_block *oldest;
    struct history_block *newest;
};

/* Creates an empty history of a group that has the given revision. The pool is borrowed. */
struct history *history_create(struct history_pool *pool, uint64_t revision);
void history_destroy(struct history *history); /* accepts NULL */

/* Returns the lowest revision from which on no event is missing. */
uint64_t history_first(const struct history *history);

/* Appends a copy of the event, whose revision is not below that of the last one. */
void history_add(struct history *history, const struct event *event);
/* Drops all events, because the group has reached `revision` without them. */
void history_skip(struct history *history, uint64_t revision);
/* Drops the events above `revision`, which the group is going to apply again. `revision` is not
 * below history_first(). */
void history_rewind(struct history *history, uint64_t revision);

/* The events that a flush writes to the table. The flusher reads a tail while the history goes
 * on. */
struct history_tail {
    uint64_t after; /* the revision of the table before the flush */
    uint64_t first; /* the slices have all events from this revision on; above `last`: none */
    uint64_t last;  /* the revision of the table after the flush; above `after` */
    size_t kept_bytes_max; /* the table keeps older events as long as it has no more than this */
    uint32_t slices_count;
    struct history_slice {
        struct buf *block; /* a reference */
        struct bytes events;
    } slices[];
};
/* Returns the newest events of the revisions in (after, last]: about bytes_max of them, but always
 * a whole revision. The history has no event above `last`. The caller sets kept_bytes_max. */
struct history_tail *history_tail_create(struct history *history, uint64_t after, uint64_t last,
                                         size_t bytes_max);
void history_tail_destroy(struct history_tail *tail); /* accepts NULL */

/* Replaces the history by the events in a table that no thread flushes. Returns false if they could
 * not be read. The history is then empty; a scrub finds the damage. */
bool history_load(struct history *history, struct table *table);

/* A position between two events. It is valid until the history or any other of its pool changes. */
struct history_cursor {
    const struct history *history;
    uint32_t block;
    struct reader rest; /* of that block */
};
/* Returns the position before the first event above `after`, which is at least first - 1. */
struct history_cursor history_seek(struct history *history, uint64_t after);
/* Reads the next event; returns false at the end. */
bool history_next(struct history_cursor *cursor, struct event *out_event);

/* Appends the selected events of the revisions in (after, last] to `out_events`, which has space
 * for HISTORY_READ_BYTES_MAX. It may end early, but only between two revisions. *out_position is
 * the last revision that was looked at, and *out_visited_count the number of events.
 *
 * TL_ERR_COMPACTED: the history lacks revision after + 1, or a wanted part of it. A dropped
 * previous row and a row that fails its checksum are such parts. */
TL_MUST_CHECK enum tl_err history_read(struct history *history, const struct event_filter *filter,
                                       uint64_t after, uint64_t last, struct buf *out_events,
                                       uint64_t *out_position, uint32_t *out_visited_count);

#endif
