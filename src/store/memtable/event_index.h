/* event_index.h - the events of a history in the order of their keys.
 *
 * Role:       An index is the pointer to the root of a balanced tree, and NULL while it is empty.
 *             Each event has a distinct offset, which is higher for later events. All functions but
 *             event_index_free() take logarithmic time.
 * Thread:     the loop thread.
 * Ownership:  the encoded events are borrowed until they are removed.
 */

#ifndef TL_EVENT_INDEX_H
#define TL_EVENT_INDEX_H

#include "trilith/wire/event.h"

#define EVENT_INDEX_NODE_BYTES 48u /* the memory for one event, with the allocator's header */

struct event_node;

void event_index_add(struct event_node **index, const uint8_t *encoded, uint64_t offset);
/* Removes an event, which must be in the index. */
void event_index_remove(struct event_node **index, struct bytes key, uint64_t offset);
/* Empties an index, and adds its nodes to `dropped`, which is NULL at first and is not an index. */
void event_index_drop(struct event_node **index, struct event_node **dropped);
/* Frees dropped nodes in at most steps_max steps, up to two for each node. Returns their number. */
size_t event_index_free(struct event_node **dropped, size_t steps_max);

/* Returns the earliest event of the lowest key above `key`, or NULL. With is_inclusive, `key`
 * itself qualifies too. Events below offset_min are ignored. */
const uint8_t *event_index_above(const struct event_node *index, struct bytes key,
                                 bool is_inclusive, uint64_t offset_min);
/* Returns the earliest event of the highest key below `key`, or NULL. An empty key is no bound.
 * Events below offset_min are ignored. */
const uint8_t *event_index_below(const struct event_node *index, struct bytes key,
                                 uint64_t offset_min);

#endif
