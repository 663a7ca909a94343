/* table_sums.h - sums over the items of a table, compared with its state row.
 *
 * Role:       Receives the items of a table in key order, checks each of them, and in the end
 *             compares counts and digests with those of a state. Used for a table that is
 *             inspected, sent or received.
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
    uint64_t intents_count;
    uint64_t commits_count;
    uint64_t bytes; /* total size of keys and values */
    struct hash128 rows_digest;
    struct hash128 records_digest;
    struct hash128 versions_digest;
    uint64_t sessions_count;
    uint64_t queue_first; /* position of the first queue item */
    uint64_t queue_last;
    /* Sum over queue items of a hash of (record's key, position, time), minus the same sum over
     * records: 0 when there is one item for each record. */
    struct hash128 pairs_digest;
    /* Sum over the hashes of the index items that rows and leases require, minus those of the index
     * items that exist. */
    struct hash128 index_digest;
    uint32_t key_bytes; /* length of `key`, the last item's key; 0 if none yet */
    uint8_t key[ENV_KEY_BYTES_MAX];
};

/* Checks the next item and adds it to the sums. Returns TL_ERR_CORRUPT or TL_ERR_NEWER_FORMAT, with
 * a static message in *out_reason, if the item is out of order, is malformed or fails a checksum.
 * The state row must not be passed. */
enum tl_err table_sums_add(struct table_sums *sums, struct bytes env_key, struct bytes value,
                           const char **out_reason);

/* Returns a description of the first difference between the sums and the state, or NULL if they
 * match. */
const char *table_sums_reason(const struct table_sums *sums, const struct group_state *state);

/* Returns whether the key may follow those that were added. table_sums_add() checks that too. */
bool table_sums_is_in_order(const struct table_sums *sums, struct bytes env_key);

/* Describes an item for a message: a row by its key, percent-encoded and shortened if it is long,
 * and any other item by its kind. Returns out_text. */
#define ITEM_TEXT_BYTES 96u
const char *table_item_text(struct bytes env_key, char out_text[ITEM_TEXT_BYTES]);

#endif
