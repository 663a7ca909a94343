/* txn.h - the encoding of a transaction in commands, and of its results in replies.
 *
 * Role:       Encoding of the body of a COMMAND_TXN and of the results of its operations
 *             (src/wire/FORMAT.md 3). Checks forms and limits; src/kv executes the operations.
 * Thread:     pure.
 * Ownership:  decoded transactions and results borrow keys and values from the source.
 * Limits:     TXN_LIST_MAX conditions, and operations in either branch, or TXN_COMPOUND_LIST_MAX
 *             in a compound command and in a part of format 9; TXN_BYTES_MAX encoded, or
 *             TXN_EXTENDED_BYTES_MAX in an extended command.
 */

#ifndef TL_TXN_H
#define TL_TXN_H

#include "trilith/wire/command.h"
#include "trilith/wire/row.h"

#define TXN_LIST_MAX 128u
/* Limit of a list in a compound command, and of the operations that any transaction executes,
 * including nested transactions and their operations. */
#define TXN_COMPOUND_LIST_MAX 1024u
#define TXN_ITEMS_MAX 4096u /* limit of the conditions and operations of all levels and branches */
#define TXN_DEPTH_MAX 16u   /* limit of the nesting depth, including the outermost transaction */
/* Limit of the bytes that the operations write and return: values, and key_excess_bytes() of each
 * written key. An append to a large value writes far more bytes than the request has, and one entry
 * must not fill a memtable. */
#define TXN_EFFECT_BYTES_MAX (4u * 1024u * 1024u)
/* Limits of what the conditions of a compound command examine: the ranges, the rows in these
 * ranges, and the values of all rows. The number of ranges has a limit because a walk also passes
 * recently deleted keys, which differ between replicas and therefore cannot be counted. */
#define TXN_COMPARED_RANGES_MAX 32u
#define TXN_COMPARED_ROWS_MAX 1024u
#define TXN_COMPARED_BYTES_MAX (4u * 1024u * 1024u)
/* The failed_position of the result KV_TXN_TOO_LARGE if the conditions exceed these limits. */
#define TXN_FAILED_IN_CONDITIONS (-1)

/* These numbers are stored, and must not change. */
enum txn_condition_type {
    TXN_IF_REVISION = 1, /* comparison of the key's revision (0 if absent) with `number` */
    TXN_IF_VERSION = 2,  /* comparison of the key's version (0 if absent) with `number` */
    TXN_IF_VALUE = 3,
    TXN_IF_EXISTS = 4, /* `number` is 1 if the key must exist, 0 if it must not */
    /* These types need command.is_extended. An absent key compares as 0. */
    TXN_IF_CREATE_REVISION = 5,
    TXN_IF_LEASE = 6,
};

/* The operator of a condition; the key's property is the left operand. Numbers are compared as
 * int64_t, and every comparison of an absent key's value is false. All but TXN_EQUAL need
 * command.is_extended. */
enum txn_comparison { TXN_EQUAL = 0, TXN_GREATER = 1, TXN_LESS = 2, TXN_NOT_EQUAL = 3 };

struct txn_condition {
    enum txn_condition_type type;
    enum txn_comparison comparison;
    uint64_t number;
    struct bytes key;
    struct bytes value;
    /* True if every key in [key, end) must satisfy the condition. A range without keys compares as
     * an absent key. Needs command.is_compound. */
    bool is_range;
    struct bytes end; /* empty for no bound */
};

/* Returns whether txn_condition_holds() needs the value of the row with this header. */
bool txn_condition_needs_value(const struct txn_condition *condition,
                               const struct row_header *header);
/* Returns whether one row satisfies the condition. `header` is NULL for an absent key. */
bool txn_condition_holds(const struct txn_condition *condition, const struct row_header *header,
                         struct bytes value);

/* An operation of a transaction. Two types need command.is_extended:
 *   DELETE_RANGE  deletes the keys in [key, value) that no earlier operation has deleted. An empty
 *                 value is no bound.
 *   TXN           has only `nested`. Beside other operations it needs command.is_compound.
 */
struct txn_op {
    enum command_type type; /* PUT, DELETE, APPEND, INCR, GET, DELETE_RANGE, TXN */
    bool value_is_json;
    /* These two flags of a put need command.is_extended. With either flag, the put fails with
     * KV_CONDITION_FAILED if the key is absent. */
    bool keeps_value; /* true to keep the row's value and content type */
    bool keeps_expiry;
    int64_t increment; /* the amount that an INCR adds */
    uint64_t ttl_s;    /* TTL in seconds, or 0; at most one of ttl_s and lease is set */
    uint64_t lease;
    struct bytes key;
    struct bytes content_type;
    struct bytes value;
    struct txn *nested;
};

enum txn_branch { TXN_THEN = 0, TXN_ELSE = 1 };
#define TXN_BRANCHES_COUNT 2u

struct txn {
    uint32_t conditions_count;
    uint32_t ops_count[TXN_BRANCHES_COUNT];
    struct txn_condition *conditions;
    struct txn_op *ops[TXN_BRANCHES_COUNT];
};

/* Allocates a transaction whose lists are empty and have these capacities. */
struct txn *txn_create(size_t conditions_max, size_t then_max, size_t else_max);
/* Frees a transaction that this module has allocated, and its nested ones. Accepts NULL. */
void txn_destroy(struct txn *txn);

/* Returns the index of an operation that writes a key that an earlier one writes, or ops_count if
 * there is none. If all operations have one key, it is the first such index. Two ranges may
 * overlap. A nested transaction counts as writing the keys of both its branches. */
uint32_t txn_find_second_write(const struct txn_op *ops, uint32_t ops_count);

enum txn_validity { TXN_VALID, TXN_TOO_MANY_ITEMS, TXN_WRITES_KEY_TWICE };
/* Checks the numbers of conditions and operations, and that no branch writes a key twice. */
enum txn_validity txn_check(const struct txn *txn);

/* The features that a transaction uses in any branch, including nested transactions. */
struct txn_traits {
    bool is_timed; /* true if an operation has a TTL or a lease */
    bool has_leases;
    bool is_extended;
    bool is_compound;
    /* True if it has a lease, or is extended for another reason than the lengths of its lists. */
    bool needs_one_group;
    bool may_write;    /* true if an operation is not a get */
    bool may_grow;     /* true if an operation writes a value */
    bool has_ranges;   /* true if a condition or an operation has a range */
    uint32_t list_max; /* the length of the longest list */
    uint32_t conditions_count;
    uint32_t compared_values_count; /* the number of conditions on values */
    uint32_t items_count;           /* the number of conditions and operations */
    uint32_t steps_max;    /* the most operations that can be executed, nested ones included */
    uint32_t first_format; /* the lowest format version that has all the operations */
};
struct txn_traits txn_traits(const struct txn *txn);

/* Encodes the transaction into a new buf. Lengths must be in range, and txn_check() must accept
 * it. Returns NULL if the encoding is larger than TXN_EXTENDED_BYTES_MAX. */
struct buf *txn_encode(const struct txn *txn);
/* Returns the encoded size of the largest part (attempt.h) of a transaction without
 * needs_one_group. */
size_t txn_largest_part_bytes(const struct txn *txn);

/* Decodes a transaction from untrusted bytes. Returns TL_OK or TL_ERR_INVALID. After TL_OK the
 * caller calls txn_destroy(). */
enum tl_err txn_decode(struct bytes source, struct txn **out_txn);
/* Returns the transaction of a COMMAND_TXN, or the part of a COMMAND_PREPARE or COMMAND_DECIDE,
 * that command_decode() has accepted, without checking it again. Returns NULL for any other
 * command. The caller calls txn_destroy(). */
struct txn *txn_of_command(const struct command *command);

/* The result of one operation. A DELETE_RANGE yields KV_DELETED. A nested TXN yields KV_TXN,
 * followed by the results of the branch that was executed. */
struct txn_result {
    enum kv_status status; /* CREATED, REPLACED, DELETED, FOUND, NOT_FOUND (get and delete) */
    uint64_t revision;     /* the key's revision after the transaction */
    uint64_t version;
    union {
        int64_t new_value;      /* INCR */
        uint64_t new_length;    /* APPEND: the length of the value in bytes */
        uint64_t deleted_count; /* DELETE_RANGE: the number of keys */
        uint64_t branch;        /* TXN: the enum txn_branch that was executed */
        uint64_t raw_number; /* any of these, for code that only encodes, copies or compares it */
    };
    struct bytes content_type; /* the row's content type, for KV_FOUND */
    struct bytes value;        /* the row's value, for KV_FOUND */
};
#define TXN_RESULT_HEAD_BYTES 32u
static inline size_t txn_result_bytes(const struct txn_result *result)
{
    return TXN_RESULT_HEAD_BYTES + result->content_type.count + result->value.count;
}

/* Appends the encoding to `buf`. The results of a transaction are encoded in the order of its
 * operations, without a separator. */
void txn_result_encode(const struct txn_result *result, struct buf *buf);
enum tl_err txn_result_decode(struct reader *reader, struct txn_result *out_result);

/* Returns whether the bytes are a valid sequence of results, possibly empty. */
bool txn_results_are_valid(struct bytes results);

#endif
