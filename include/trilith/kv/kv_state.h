/* kv_state.h - the replicated state machine of a data group.
 *
 * Role:       Applies entries in order. The result is a pure function of state, rows and entry: it
 *             does not depend on a clock, random source, locale, address or option, so equal logs
 *             give equal states.
 * Thread:     the loop thread (apply).
 * Errors:     those of kv_table.h; TL_ERR_CORRUPT also for an entry whose payload does not decode
 *             (its chain hash is correct, so the cause is a bug or a newer version), and
 *             TL_ERR_NEWER_FORMAT for a row or record that a newer version wrote. An error leaves
 *             the state unchanged but not the table, which must not be used any more.
 */

#ifndef TL_KV_STATE_H
#define TL_KV_STATE_H

#include "trilith/wire/command.h"
#include "trilith/store/history.h"
#include "trilith/store/kv_table.h"

#define RECORDS_MAX_DEFAULT 262144u
#define RECORD_KEEP_US (5ull * 60 * 1000000) /* older records may be evicted */
#define RECORD_KEEP_MIN_US (60ull * 1000000) /* younger ones are never evicted */
#define RECORD_EVICT_MAX 4u                  /* evictions per entry */
#define KV_ROW_COST_BYTES 2048u /* looking up a row costs as much as copying so many bytes */
/* One entry deletes at most this many keys of a range, of a lease, or because they have expired,
 * whose values have at most this size together. */
#define KV_DELETION_KEYS_MAX 1024u
#define KV_DELETION_BYTES_MAX (4u * 1024u * 1024u)

struct kv_state {
    struct group_state group;
    /* The reason of the last TL_ERR_CORRUPT; NULL: see kv_table_fault(). Static. */
    const char *fault_reason;
    bool is_entry_invalid; /* that error refers to the entry; otherwise the table is damaged */
    struct buf *results;   /* results of the last transaction; owned; NULL before the first one */
    /* Cost of the last entry: bytes read and written, and KV_ROW_COST_BYTES for each row. */
    uint64_t cost_bytes;
    bool is_stamped;        /* the last entry was a timed command */
    uint32_t expired_count; /* the keys that the last entry has deleted because they had expired */
    /* No deadline is earlier. The bound differs between replicas, and affects no result. */
    uint64_t first_deadline_us;
    /* Gets an event for each changed row. The caller sets and owns it; NULL: no events are kept. */
    struct history *history;
};

/* Starts from `from`, the state of the table. */
void kv_state_init(struct kv_state *state, const struct group_state *from);
void kv_state_deinit(struct kv_state *state);

/* Applies and publishes the entry state->group.index + 1, between kv_table_begin() and
 * kv_table_end(). ENTRY_GENESIS sets the revision to 1; ENTRY_NOOP and ENTRY_CONF change only
 * index, term, time and hash. Any entry may raise `formats` (entry_formats()).
 *
 * out_result  set for ENTRY_COMMAND; its results are borrowed until kv_table_end() or the next
 * call.
 *             NULL: no request waits for the result, so the gets of a transaction read no values.
 *             */
TL_MUST_CHECK enum tl_err kv_state_apply(struct kv_state *state, struct kv_table *table,
                                         const struct buf *entry, struct kv_result *out_result);

#endif
