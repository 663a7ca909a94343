/* table_sums.h - sums over the items of a table, compared with its state row.
 *
 * Role:       Takes the items of a table in key order, checks each of them, and in the end compares
 *             counts and digests with those of a state. Used for a table that is inspected, one
 *             that is sent, and one that is received.
 * Thread:     pure.
 */

#ifndef TL_TABLE_SUMS_H
#define TL_TABLE_SUMS_H

#include "trilith/wire/row.h"

struct table_sums {
    uint64_t items_count;
    uint64_t rows_count;
    uint64_t records_count;
    uint64_t queue_items_count;
    uint64_t deadlines_count;
    uint64_t leases_count;
    uint64_t bytes; /* of keys and values */
    struct hash128 rows_digest;
    struct hash128 records_digest;
    uint64_t queue_first; /* sequence of the first queue item; the others follow without a hole */
    /* Sum over queue items of a hash of (record's key, sequence, time), minus the same sum over
     * records: 0 when there is one item for each record. */
    struct hash128 pairs_digest;
    /* Sum over the hashes of the index items that rows and leases require, minus those of the index
     * items that exist. */
    struct hash128 index_digest;
    uint32_t key_bytes; /* of the last item's key; 0: none yet */
    uint8_t key[ENV_KEY_BYTES_MAX];
};

/* Takes the next item. TL_ERR_CORRUPT or TL_ERR_NEWER_FORMAT with a static sentence in
 * *out_reason: wrong order, malformed, a checksum that fails. The state row is not an item. */
TL_MUST_CHECK enum tl_err table_sums_add(struct table_sums *sums, struct bytes env_key,
                                         struct bytes value, const char **out_reason);

/* The first difference between the sums and the state; NULL: there is none. */
const char *table_sums_reason(const struct table_sums *sums, const struct group_state *state);

#endif
