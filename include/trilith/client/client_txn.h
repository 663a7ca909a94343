/* client_txn.h - builds the JSON of a transaction step by step, and counts its size.
 *
 * Role:       The header is not installed. A caller that divides its work among transactions adds
 *             elements until a limit is exceeded, and then takes the last of them back.
 * Errors:     An invalid element or a lack of memory is remembered until client_txn_finish().
 * Thread:     one for each builder.
 */

#ifndef TRILITH_CLIENT_TXN_H
#define TRILITH_CLIENT_TXN_H

#include "trilith/client.h"

enum client_txn_list { CLIENT_TXN_IF, CLIENT_TXN_THEN, CLIENT_TXN_ELSE, CLIENT_TXN_LISTS_COUNT };

struct client_txn_size {
    uint32_t counts[CLIENT_TXN_LISTS_COUNT];   /* the elements of each list */
    size_t list_bytes[CLIENT_TXN_LISTS_COUNT]; /* the JSON of each list, without its brackets */
    size_t stored_bytes; /* an upper bound on the size that the nodes count for the elements */
};

/* All zeros is an empty transaction. An earlier copy of `size` may be assigned to take back the
 * elements that were added since. */
struct client_txn {
    struct client_txn_size size;
    char *lists[CLIENT_TXN_LISTS_COUNT]; /* owned */
    size_t capacities[CLIENT_TXN_LISTS_COUNT];
    bool has_failed;
};

void client_txn_add_condition(struct client_txn *txn, const struct trilith_condition *condition);
void client_txn_add_op(struct client_txn *txn, enum client_txn_list list,
                       const struct trilith_op *op);
/* Returns the transaction as a malloced string, or NULL after a failure. Clears the builder. */
char *client_txn_finish(struct client_txn *txn);
void client_txn_clear(struct client_txn *txn);

/* Returns the size of a key, a value or a content type in the JSON, with a marker of its encoding.
 * That is at most 4/3 of its own size, and 100 bytes. */
size_t client_txn_string_bytes(const void *data, size_t count);

#endif
