/* event.h - the change of one key, as a history stores it and as peers send it.
 *
 * Role:       Encodes events (src/wire/FORMAT.md 14). A sequence of events is in the order of the
 *             revisions, and within a revision in the order of the operations.
 * Thread:     pure.
 * Ownership:  a decoded event borrows from its source.
 */

#ifndef TL_EVENT_H
#define TL_EVENT_H

#include "trilith/base/codec.h"
#include "trilith/wire/txn.h"

#define EVENT_HEAD_BYTES 20u
/* When the previous rows of a revision exceed this size, its further events lack them. */
#define EVENT_PREVIOUS_BYTES_MAX (8u * 1024u * 1024u)
/* The events of one revision have at most this size together. */
#define EVENT_REVISION_BYTES_MAX (TXN_EFFECT_BYTES_MAX + EVENT_PREVIOUS_BYTES_MAX + 512u * 1024u)

struct event {
    uint64_t revision;
    struct bytes key;
    /* The rows are encoded (row.h). A row may end before its value, if no values were asked for. */
    struct bytes row;      /* the new row; empty: the key was deleted */
    struct bytes previous; /* empty: the key was absent, or the row was dropped or not asked for */
    bool is_previous_dropped;
    bool is_expired; /* a tick has deleted the key, because its deadline had passed */
};

/* Selects events, and the parts of them that a watch wants. */
struct event_filter {
    struct bytes start; /* inclusive */
    struct bytes end;   /* exclusive; empty: no bound */
    bool has_previous;
    bool has_no_values;
};

static inline size_t event_bytes(const struct event *event)
{
    return EVENT_HEAD_BYTES + event->key.count + event->row.count + event->previous.count;
}

/* Appends the event. `events` has space for event_bytes(). */
void event_write(struct buf *events, const struct event *event);
/* Reads the next event, but does not check its rows. Returns false at the end, and after malformed
 * bytes, which set events->failed. Is safe for any bytes. */
bool event_next(struct reader *events, struct event *out_event);
/* Returns whether the bytes are a sequence of events with valid row headers, whose revisions do not
 * fall and lie in (after, last]. */
bool events_are_right(struct bytes events, uint64_t after, uint64_t last);

/* An item of the kind ENV_KEY_HISTORY: one part of a segment, which is the sequence of all events
 * of the revisions first ... last. */
struct history_item {
    uint64_t first; /* >= 1 */
    uint64_t last;
    uint32_t part; /* from 0 */
    uint32_t parts_count;
    struct bytes bytes;
};
#define HISTORY_KEY_BYTES 13u
#define HISTORY_ITEM_HEAD_BYTES 32u
#define HISTORY_ITEM_BYTES_MAX 4080u /* what LMDB stores in one page */
#define HISTORY_PART_BYTES_MAX (HISTORY_ITEM_BYTES_MAX - HISTORY_ITEM_HEAD_BYTES)
/* Writes the env key, and the head of the value, which item->bytes follows in memory. */
void history_item_seal(const struct history_item *item, uint8_t out_key[HISTORY_KEY_BYTES],
                       uint8_t value[HISTORY_ITEM_HEAD_BYTES]);
/* These two functions are safe for any bytes. The second returns TL_OK or TL_ERR_CORRUPT. */
bool history_key_parse(struct bytes env_key, uint64_t *out_first, uint32_t *out_part);
TL_MUST_CHECK enum tl_err history_item_decode(struct bytes env_key, struct bytes value,
                                              struct history_item *out_item);

bool event_filter_has_key(const struct event_filter *filter, struct bytes key);
/* Sets the bounds to the keys that have the prefix and lie in [start, end). Each argument has at
 * most KEY_BYTES_MAX bytes, and may be empty. The bounds borrow from the arguments and `space`. */
void event_filter_set_range(struct event_filter *filter, struct bytes prefix, struct bytes start,
                            struct bytes end, uint8_t space[KEY_BYTES_MAX]);
/* Sets the bounds to one key, which is not empty. */
void event_filter_set_key(struct event_filter *filter, struct bytes key,
                          uint8_t space[KEY_BYTES_MAX]);

#endif
