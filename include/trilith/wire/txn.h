/* txn.h - the encoding of a transaction in commands, and of its results in replies.
 *
 * Role:       Encoding of the body of a COMMAND_TXN and of the results of its operations
 *             (src/wire/FORMAT.md 3). Checks forms and limits; src/kv executes the operations.
 * Thread:     pure.
 * Ownership:  decoded transactions and results borrow from the source.
 * Limits:     TXN_LIST_MAX conditions, and operations in either branch; TXN_BYTES_MAX encoded.
 */

#ifndef TL_TXN_H
#define TL_TXN_H

#include "trilith/wire/command.h"

#define TXN_LIST_MAX 128u
/* Limit of the bytes that the operations write and return, keys not counted. An append to a large
 * value writes far more bytes than the request has, and one entry must not fill a generation. */
#define TXN_EFFECT_BYTES_MAX (4u * 1024u * 1024u)

/* These numbers are stored, and must not change. */
enum txn_condition_type {
    TXN_IF_REVISION = 1, /* compares the revision with `number`; 0: the key is absent */
    TXN_IF_VERSION = 2,  /* compares the version with `number`; 0: the key is absent */
    TXN_IF_VALUE = 3,
    TXN_IF_EXISTS = 4, /* number is 1 or 0 */
};

struct txn_condition {
    enum txn_condition_type type;
    uint64_t number;
    struct bytes key;
    struct bytes value;
};

struct txn_op {
    enum command_type type; /* PUT, DELETE, APPEND, INCR, GET */
    bool value_is_json;
    int64_t by;
    uint64_t ttl_s; /* these two are as in struct command */
    uint64_t lease;
    struct bytes key;
    struct bytes content_type;
    struct bytes value;
};

enum txn_branch { TXN_THEN = 0, TXN_ELSE = 1 };
#define TXN_BRANCHES_COUNT 2u

struct txn {
    uint32_t conditions_count;
    uint32_t ops_count[TXN_BRANCHES_COUNT];
    struct txn_condition conditions[TXN_LIST_MAX];
    struct txn_op ops[TXN_BRANCHES_COUNT][TXN_LIST_MAX];
};

/* Returns the index of the first operation that writes a key that an earlier one has written, or
 * ops_count if there is none. */
uint32_t txn_find_second_write(const struct txn_op *ops, uint32_t ops_count);

/* Returns whether an operation of either branch has a TTL or a lease. */
bool txn_is_timed(const struct txn *txn);

/* Encodes the transaction into a new buf. Lengths and counts are in range and no branch writes a
 * key twice. NULL: the encoding is larger than TXN_BYTES_MAX. */
struct buf *txn_encode(const struct txn *txn);

/* Decodes a transaction. Is safe for any bytes: returns TL_OK or TL_ERR_INVALID. */
TL_MUST_CHECK enum tl_err txn_decode(struct bytes source, struct txn *out_txn);

/* The result of one operation. */
struct txn_result {
    enum kv_status status; /* CREATED, REPLACED, DELETED, FOUND, NOT_FOUND (get and delete) */
    uint64_t revision;     /* the key's revision after the transaction */
    uint64_t version;
    int64_t number;            /* as in struct kv_result */
    struct bytes content_type; /* FOUND */
    struct bytes value;        /* FOUND */
};
#define TXN_RESULT_HEAD_BYTES 32u
static inline size_t txn_result_bytes(const struct txn_result *result)
{
    return TXN_RESULT_HEAD_BYTES + result->content_type.count + result->value.count;
}

/* Appends the encoding to `buf`. The results of a transaction are encoded in the order of its
 * operations, without a separator. */
void txn_result_encode(const struct txn_result *result, struct buf *buf);
TL_MUST_CHECK enum tl_err txn_result_decode(struct reader *reader, struct txn_result *out_result);

/* Returns whether the bytes are a valid sequence of results, possibly empty. */
bool txn_results_are_right(struct bytes results);

#endif
