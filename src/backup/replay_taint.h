/* replay_taint.h - applies log entries to a table that has lost items.
 *
 * Role:       Tracks the lost items as in taint analysis. An entry that reads a lost item has an
 *             unknown outcome. It is not executed, and all items that it may have written count as
 *             lost from then on.
 * Thread:     one.
 */

#ifndef TRILITH_REPLAY_TAINT_H
#define TRILITH_REPLAY_TAINT_H

#include "trilith/kv/kv_state.h"
#include "trilith/store/salvage.h"

/* The state of a replay. It begins as a zeroed struct with the first three fields set. No intent
 * may be lost. */
struct taint {
    struct table_salvage *table; /* the losses, which grow */
    struct kv_state *state;
    struct kv_table *rows;
    /* These fields are private. */
    bool has_skipped;
    uint64_t exact_revision; /* the group's revision before the first skipped entry */
    uint64_t skipped_due_us; /* the time before which all deadlines have been skipped */
    uint64_t fence_max_us;   /* the highest fence that a skipped entry may have set */
    enum tl_err err;
};

/* Applies or skips the next entry, like kv_state_apply(). */
enum tl_err taint_apply(struct taint *taint, const struct buf *entry);

#endif
