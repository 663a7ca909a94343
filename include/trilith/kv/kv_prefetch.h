/* kv_prefetch.h - predicts the items that the state machine reads when it applies log entries.
 *
 * Role:       Lets another thread read these items first (store/prefetch.h). A wrong prediction
 *             costs only time.
 * Thread:     the loop thread.
 */

#ifndef TL_KV_PREFETCH_H
#define TL_KV_PREFETCH_H

#include "trilith/kv/kv_state.h"
#include "trilith/store/prefetch.h"

/* Returns whether applying the entry may look up so many items that the loop thread should not risk
 * a page fault for each of them. */
bool kv_prefetch_is_required(const struct buf *entry);

/* Returns whether the items of an entry can be predicted from `state`. The entry follows those that
 * `state` has applied, but need not be the next one. */
bool kv_prefetch_is_possible(const struct kv_state *state, const struct buf *entry);

/* Adds the items that applying such an entry will read.
 *
 * queue_position  the end of the part of the eviction queue that earlier calls have added. The
 *                 caller keeps it between calls; it is 0 at first. */
void kv_prefetch_add(const struct kv_state *state, const struct buf *entry,
                     uint64_t *queue_position, struct prefetch *prefetch);

#endif
