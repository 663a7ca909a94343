/* txn_parse.h - the JSON of a transaction as a struct txn.
 *
 * Role:       Checks all rules for a transaction. The error text names the rule and the position.
 * Thread:     the loop thread.
 * Ownership:  the transaction borrows from the body and from the pool.
 */

#ifndef TL_HTTP_TXN_PARSE_H
#define TL_HTTP_TXN_PARSE_H

#include <h2o/memory.h>

#include "../syntax/failure.h"
#include "trilith/wire/txn.h"

/* The most memory that the lists need in addition if one has more than TXN_LIST_MAX elements. */
#define TXN_PARSE_LONG_LISTS_BYTES \
    (TXN_COMPOUND_LIST_MAX * (sizeof(struct txn_condition) + 2 * sizeof(struct txn_op)))

/* Parses a transaction. Returns NULL if it is invalid; *out_failure then contains the reason. */
const struct txn *txn_parse(h2o_mem_pool_t *pool, struct bytes body, uint32_t value_bytes_max,
                            struct failure *out_failure);

#endif
