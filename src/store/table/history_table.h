/* history_table.h - the steps by which a flush stores the delta of a history.
 *
 * A flush first passes the table's items of the delta's kind to history_trim_add(), from the last
 * to the first, until that returns false. It then deletes the items for which history_trim_drops()
 * holds, and stores those of history_delta_write().
 *
 * Thread:     the flusher.
 */

#ifndef TL_STORE_HISTORY_TABLE_H
#define TL_STORE_HISTORY_TABLE_H

#include "trilith/store/history.h"
#include "trilith/wire/formats.h"

struct history_trim {
    const struct history_delta *delta;
    size_t bytes_left;
    uint64_t first;         /* first revision to keep; earlier segments are deleted */
    uint64_t written_first; /* first revision of the segments that the flush writes */
    /* The events of the table's last segment, if the flush extends that segment. */
    size_t carried_bytes;
    uint8_t carried[HISTORY_PART_BYTES_MAX];
};
struct history_trim history_trim_begin(const struct history_delta *delta);
/* Counts a stored item against the table's size limit for events. Returns false if the item is not
 * part of the history, or does not fit. */
bool history_trim_add(struct history_trim *trim, struct bytes env_key, struct bytes value);
bool history_trim_drops(const struct history_trim *trim, struct bytes env_key);

/* history_delta_write() calls on_item for the new items in the order of their keys, which are above
 * all other keys of their kind; only the first item may replace a stored item. Returns false as
 * soon as on_item does. */
typedef bool (*history_on_item)(void *context, struct bytes env_key, struct bytes value);
bool history_delta_write(const struct history_trim *trim, history_on_item on_item, void *context);

#endif
