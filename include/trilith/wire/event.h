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
/* Limit of the total size of previous rows in one revision. Further events of the revision omit the
 * previous row. The deletion of a whole range omits none if its events fit into the next limit. */
#define EVENT_PREVIOUS_BYTES_MAX (8u * 1024u * 1024u)
/* Limit of the total size of the events of one revision. The last term is for everything in the
 * events of a transaction's writes except their values and previous rows. Only a DELETION_LARGE can
 * exceed the limit. Such an *oversized* revision is never stored in a table or sent as a whole. */
#define EVENT_REVISION_BYTES_MAX (TXN_EFFECT_BYTES_MAX + EVENT_PREVIOUS_BYTES_MAX + 1024u * 1024u)

struct event {
    uint64_t revision;
    struct bytes key;
    /* The rows are encoded (row.h). A row may lack its value if no values were requested. */
    struct bytes row;      /* the new row; empty if the key was deleted */
    struct bytes previous; /* the old row; empty if it was absent, dropped or not requested */
    bool is_previous_dropped;
    bool is_expired; /* true if the key was deleted because its deadline had passed */
};

/* A watch's selection of keys, and of the parts of each event that it needs. */
struct event_filter {
    struct bytes start; /* inclusive */
    struct bytes end;   /* exclusive; empty for no bound */
    bool has_previous;
    bool has_no_values;
    /* The revision of etcd's last Compact, or 0. The watch must not see a value that was replaced
     * or deleted up to this revision. */
    uint64_t compacted_revision;
};

/* Returns whether the event may show the watch a value that Compact has hidden. A put before the
 * compacted revision may have been replaced since. */
static inline bool event_is_compacted(const struct event_filter *filter, const struct event *event)
{
    if (filter->has_no_values || event->revision > filter->compacted_revision) return false;
    return (event->row.count > 0 && event->revision < filter->compacted_revision) ||
           (filter->has_previous && event->previous.count > 0);
}

static inline size_t event_bytes(const struct event *event)
{
    return EVENT_HEAD_BYTES + event->key.count + event->row.count + event->previous.count;
}

/* Appends the event. `events` must have space for event_bytes(). */
void event_write(struct buf *events, const struct event *event);
/* Reads the next event without checking its rows. Accepts untrusted bytes. Returns false at the
 * end, or if the bytes are malformed, in which case it sets events->failed. */
bool event_next(struct reader *events, struct event *out_event);
/* Decodes an event that event_write() has written at `encoded`. */
struct event event_at(const uint8_t *encoded);
/* Returns the key of an event that event_write() has written at `encoded`. */
struct bytes event_key_at(const uint8_t *encoded);
/* Returns whether the bytes are a sequence of events with valid row headers, whose revisions do not
 * decrease, lie in (after, last], and have at most EVENT_REVISION_BYTES_MAX each. */
bool events_are_valid(struct bytes events, uint64_t after, uint64_t last);

/* All events of the revisions from `first` to `last`, as one replica passes them to another. */
struct history_piece {
    uint64_t first;
    uint64_t last;
    uint32_t age_ms; /* the time since the sender has applied the events, or less */
    struct bytes events;
};

/* Returns whether the env key, which must not be empty, has the kind of a history item. */
static inline bool env_key_is_history(struct bytes env_key)
{
    return env_key.data[0] == ENV_KEY_HISTORY || env_key.data[0] == ENV_KEY_DELETIONS;
}

/* A history item: one part of a segment, which is the sequence of all events, or of all deletions,
 * of the revisions first ... last. */
struct history_item {
    enum env_key_kind kind; /* ENV_KEY_HISTORY or ENV_KEY_DELETIONS */
    uint64_t first;         /* >= 1 */
    uint64_t last;
    uint32_t part; /* from 0 */
    uint32_t parts_count;
    struct bytes bytes;
};
#define HISTORY_KEY_BYTES 13u
#define HISTORY_ITEM_HEAD_BYTES 32u
#define HISTORY_ITEM_BYTES_MAX 4080u /* the largest value that LMDB stores in one page */
#define HISTORY_PART_BYTES_MAX (HISTORY_ITEM_BYTES_MAX - HISTORY_ITEM_HEAD_BYTES)
/* Writes the item's table key to out_key and its header to `value`. item->bytes must directly
 * follow that header in memory. */
void history_item_seal(const struct history_item *item, uint8_t out_key[HISTORY_KEY_BYTES],
                       uint8_t value[HISTORY_ITEM_HEAD_BYTES]);
/* These two functions parse the key and the value of a history item from untrusted bytes.
 * history_item_decode() returns TL_OK or TL_ERR_CORRUPT. */
bool history_key_parse(struct bytes env_key, uint64_t *out_first, uint32_t *out_part);
enum tl_err history_item_decode(struct bytes env_key, struct bytes value,
                                struct history_item *out_item);

bool event_filter_has_key(const struct event_filter *filter, struct bytes key);
/* Sets the bounds to the keys that have the prefix and lie in [start, end). Each argument has at
 * most KEY_BYTES_MAX bytes, and may be empty. The bounds borrow from the arguments and `space`,
 * which has at least prefix.count bytes. */
void event_filter_set_range(struct event_filter *filter, struct bytes prefix, struct bytes start,
                            struct bytes end, uint8_t *space);
/* Sets the filter's bounds so that they match only `key`, which must not be empty. `space` has at
 * least key.count + 1 bytes. */
void event_filter_set_key(struct event_filter *filter, struct bytes key, uint8_t *space);

#endif
