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

#define KV_LOOKUPS_LARGE (UINT32_MAX - 1) /* many whole values, of any size */
#define KV_LOOKUPS_RANGES UINT32_MAX      /* items that depend on what the entries before delete */

/* Returns about how many items applying the entry looks up, each of which may cause a page fault,
 * or one of the two constants above. */
uint32_t kv_prefetch_lookups_count(const struct buf *entry);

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
