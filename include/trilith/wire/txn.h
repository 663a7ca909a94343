/* txn.h - the encoding of a transaction in commands, and of its results in replies.
 *
 * Role:       Encoding of the body of a COMMAND_TXN and of the results of its operations
 *             (src/wire/FORMAT.md 3). Checks forms and limits; src/kv executes the operations.
 * Thread:     pure.
 * Ownership:  decoded transactions and results borrow from the source.
 * Limits:     TXN_LIST_MAX conditions, and operations in either branch; TXN_BYTES_MAX encoded, or
 *             TXN_EXTENDED_BYTES_MAX in an extended command.
 */

#ifndef TL_TXN_H
#define TL_TXN_H

#include "trilith/wire/command.h"

#define TXN_LIST_MAX 128u
#define TXN_DEPTH_MAX 4u /* of nested transactions, including the outermost one */
/* Limit of the bytes that the operations write and return, keys not counted. An append to a large
 * value writes far more bytes than the request has, and one entry must not fill a memtable. */
#define TXN_EFFECT_BYTES_MAX (4u * 1024u * 1024u)

/* These numbers are stored, and must not change. */
enum txn_condition_type {
    TXN_IF_REVISION = 1, /* compares the revision with `number`; 0: the key is absent */
    TXN_IF_VERSION = 2,  /* compares the version with `number`; 0: the key is absent */
    TXN_IF_VALUE = 3,
    TXN_IF_EXISTS = 4, /* number is 1 or 0 */
    /* These types are extended. An absent key compares as 0. */
    TXN_IF_CREATE_REVISION = 5,
    TXN_IF_LEASE = 6,
};

/* The key's property is on the left. Numbers are compared as int64_t, and no comparison of an
 * absent key's value holds. All but TXN_EQUAL are extended. */
enum txn_comparison { TXN_EQUAL = 0, TXN_GREATER = 1, TXN_LESS = 2, TXN_NOT_EQUAL = 3 };
/* `order` is negative, 0 or positive if the left side is less than, equal to or greater than the
 * right. */
bool txn_comparison_holds(enum txn_comparison comparison, int order);

struct txn_condition {
    enum txn_condition_type type;
    enum txn_comparison comparison;
    uint64_t number;
    struct bytes key;
    struct bytes value;
};

/* Two types of operations are extended:
 *   DELETE_RANGE  deletes the keys in [key, value) that no earlier operation has deleted. An empty
 *                 value is no bound.
 *   TXN           has no key, and a transaction as its value. It is alone in its branch.
 */
struct txn_op {
    enum command_type type; /* PUT, DELETE, APPEND, INCR, GET, DELETE_RANGE, TXN */
    bool value_is_json;
    /* A put with one of these extended flags fails with KV_CONDITION_FAILED if the key is
     * absent. */
    bool keeps_value; /* and the content type */
    bool keeps_expiry;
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
 * ops_count if there is none. Two ranges may overlap. */
uint32_t txn_find_second_write(const struct txn_op *ops, uint32_t ops_count);

/* What a transaction has in any branch, also in nested transactions. */
struct txn_traits {
    bool is_timed; /* an operation has a TTL or a lease */
    bool is_extended;
    bool may_grow; /* an operation writes a value */
};
struct txn_traits txn_traits(const struct txn *txn);

/* Encodes the transaction into a new buf. Lengths and counts are in range and no branch writes a
 * key twice. NULL: the encoding is larger than TXN_EXTENDED_BYTES_MAX. */
struct buf *txn_encode(const struct txn *txn);

/* Decodes a transaction. Is safe for any bytes: returns TL_OK or TL_ERR_INVALID. */
TL_MUST_CHECK enum tl_err txn_decode(struct bytes source, struct txn *out_txn);

/* The result of one operation. That of a DELETE_RANGE is KV_DELETED with the number of keys. That
 * of a TXN is KV_TXN with the enum txn_branch as its number, and the results of the branch
 * follow. */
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
