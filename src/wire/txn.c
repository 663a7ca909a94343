/* txn.c - transactions and their results: src/wire/FORMAT.md 3. */

#include "trilith/wire/txn.h"

#define HEAD_BYTES 8u
#define CONDITION_HEAD_BYTES 16u
#define OP_HEAD_BYTES 20u
#define FLAG_VALUE_IS_JSON 1u
#define FLAG_TTL 2u /* with FLAG_TTL or FLAG_LEASE, a u64 follows the operation's header */
#define FLAG_LEASE 4u
#define FLAG_KEEPS_VALUE 8u
#define FLAG_KEEPS_EXPIRY 16u

bool txn_comparison_holds(enum txn_comparison comparison, int order)
{
    switch (comparison) {
    case TXN_EQUAL:
        return order == 0;
    case TXN_GREATER:
        return order > 0;
    case TXN_LESS:
        return order < 0;
    case TXN_NOT_EQUAL:
        break;
    }
    return order != 0;
}

static bool is_write(const struct txn_op *op)
{
    return op->type != COMMAND_GET;
}

static bool is_timed(const struct txn_op *op)
{
    return op->ttl_s != 0 || op->lease != 0;
}

static uint8_t flags_of(const struct txn_op *op)
{
    return (uint8_t)((op->value_is_json ? FLAG_VALUE_IS_JSON : 0) |
                     (op->ttl_s != 0 ? FLAG_TTL : 0) | (op->lease != 0 ? FLAG_LEASE : 0) |
                     (op->keeps_value ? FLAG_KEEPS_VALUE : 0) |
                     (op->keeps_expiry ? FLAG_KEEPS_EXPIRY : 0));
}

static bool writes_key(const struct txn_op *op, struct bytes key)
{
    if (op->type != COMMAND_DELETE_RANGE) return bytes_equal(op->key, key);
    return bytes_are_within(key, op->key, op->value);
}

static bool conflict(const struct txn_op *a, const struct txn_op *b)
{
    if (!is_write(a) || !is_write(b)) return false;
    if (b->type != COMMAND_DELETE_RANGE) return writes_key(a, b->key);
    return a->type != COMMAND_DELETE_RANGE && writes_key(b, a->key);
}

uint32_t txn_find_second_write(const struct txn_op *ops, uint32_t ops_count)
{
    for (uint32_t i = 1; i < ops_count; i++) {
        for (uint32_t j = 0; j < i; j++) {
            if (conflict(&ops[i], &ops[j])) return i;
        }
    }
    return ops_count;
}

static bool key_is_valid(struct bytes key)
{
    return key.count >= 1 && key.count <= KEY_BYTES_MAX;
}

static bool condition_is_valid(const struct txn_condition *condition)
{
    bool has_value = condition->type == TXN_IF_VALUE;
    return condition->type >= TXN_IF_REVISION && condition->type <= TXN_IF_LEASE &&
           condition->comparison <= TXN_NOT_EQUAL && key_is_valid(condition->key) &&
           (has_value || condition->value.count == 0) && (!has_value || condition->number == 0) &&
           (condition->type != TXN_IF_EXISTS ||
            (condition->number <= 1 && condition->comparison == TXN_EQUAL));
}

static bool keeping_is_valid(const struct txn_op *op)
{
    if (op->keeps_value && (op->value.count > 0 || op->content_type.count > 0 || op->value_is_json))
        return false;
    if (op->keeps_expiry && is_timed(op)) return false;
    return op->type == COMMAND_PUT || (!op->keeps_value && !op->keeps_expiry);
}

/* Returns whether the operation is valid. The value of a nested transaction is checked by
 * decode_branch(). */
static bool op_is_valid(const struct txn_op *op)
{
    if (op->type == COMMAND_DELETE_RANGE || op->type == COMMAND_TXN) {
        bool has_valid_lengths = op->type == COMMAND_TXN
                                     ? op->key.count == 0
                                     : key_is_valid(op->key) && op->value.count <= KEY_BYTES_MAX;
        return has_valid_lengths && flags_of(op) == 0 && op->content_type.count == 0 && op->by == 0;
    }
    if (!keeping_is_valid(op)) return false;
    bool has_value = op->type == COMMAND_PUT || op->type == COMMAND_APPEND;
    bool is_known = has_value || op->type == COMMAND_DELETE || op->type == COMMAND_INCR ||
                    op->type == COMMAND_GET;
    bool may_be_timed = has_value || op->type == COMMAND_INCR;
    if (is_timed(op) &&
        (!may_be_timed || op->ttl_s > TTL_S_MAX || (op->ttl_s != 0 && op->lease != 0))) {
        return false;
    }
    return is_known && key_is_valid(op->key) && op->content_type.count <= CONTENT_TYPE_BYTES_MAX &&
           (has_value ||
            (op->value.count == 0 && op->content_type.count == 0 && !op->value_is_json)) &&
           (op->type == COMMAND_INCR || op->by == 0);
}

/* ---- encoding ---- */

static size_t txn_bytes(const struct txn *txn)
{
    size_t total = HEAD_BYTES;
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        total +=
            CONDITION_HEAD_BYTES + txn->conditions[i].key.count + txn->conditions[i].value.count;
    }
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            total += OP_HEAD_BYTES + op->key.count + op->content_type.count + op->value.count;
            if (is_timed(op)) total += sizeof(uint64_t);
        }
    }
    return total;
}

static void encode_condition(const struct txn_condition *condition, struct buf *buf)
{
    TL_ASSERT(condition_is_valid(condition));
    write_u8(buf, (uint8_t)condition->type);
    write_u8(buf, (uint8_t)condition->comparison);
    write_u16(buf, (uint16_t)condition->key.count);
    write_u32(buf, (uint32_t)condition->value.count);
    write_u64(buf, condition->number);
    write_bytes(buf, condition->key);
    write_bytes(buf, condition->value);
}

static void encode_op(const struct txn_op *op, struct buf *buf)
{
    TL_ASSERT(op_is_valid(op));
    write_u8(buf, (uint8_t)op->type);
    write_u8(buf, flags_of(op));
    write_u16(buf, (uint16_t)op->key.count);
    write_u16(buf, (uint16_t)op->content_type.count);
    write_u16(buf, 0);
    write_u32(buf, (uint32_t)op->value.count);
    write_u64(buf, (uint64_t)op->by);
    if (is_timed(op)) write_u64(buf, op->ttl_s | op->lease);
    write_bytes(buf, op->key);
    write_bytes(buf, op->content_type);
    write_bytes(buf, op->value);
}

struct buf *txn_encode(const struct txn *txn)
{
    TL_ASSERT(txn->conditions_count <= TXN_LIST_MAX);
    size_t total = txn_bytes(txn);
    if (total > TXN_EXTENDED_BYTES_MAX) {
        return NULL;
    }
    struct buf *buf = buf_create(total);
    write_u16(buf, (uint16_t)txn->conditions_count);
    write_u16(buf, (uint16_t)txn->ops_count[TXN_THEN]);
    write_u16(buf, (uint16_t)txn->ops_count[TXN_ELSE]);
    write_u16(buf, 0);
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        encode_condition(&txn->conditions[i], buf);
    }
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        uint32_t count = txn->ops_count[branch];
        TL_ASSERT(count <= TXN_LIST_MAX);
        TL_ASSERT(txn_find_second_write(txn->ops[branch], count) == count);
        for (uint32_t i = 0; i < count; i++) encode_op(&txn->ops[branch][i], buf);
    }
    TL_ASSERT(buf->count == total);
    return buf;
}

/* ---- decoding ---- */

static bool decode_condition(struct reader *reader, struct txn_condition *out_condition)
{
    *out_condition = (struct txn_condition){.type = (enum txn_condition_type)read_u8(reader)};
    out_condition->comparison = (enum txn_comparison)read_u8(reader);
    uint16_t key_bytes = read_u16(reader);
    uint32_t value_bytes = read_u32(reader);
    out_condition->number = read_u64(reader);
    out_condition->key = read_bytes(reader, key_bytes);
    out_condition->value = read_bytes(reader, value_bytes);
    return !reader->failed && condition_is_valid(out_condition);
}

static bool decode_op(struct reader *reader, struct txn_op *out_op)
{
    *out_op = (struct txn_op){.type = (enum command_type)read_u8(reader)};
    uint8_t flags = read_u8(reader);
    uint16_t key_bytes = read_u16(reader);
    uint16_t content_type_bytes = read_u16(reader);
    uint16_t zero_6 = read_u16(reader);
    uint32_t value_bytes = read_u32(reader);
    out_op->by = (int64_t)read_u64(reader);
    if ((flags & FLAG_TTL) != 0) out_op->ttl_s = read_u64(reader);
    if ((flags & FLAG_LEASE) != 0) out_op->lease = read_u64(reader);
    out_op->key = read_bytes(reader, key_bytes);
    out_op->content_type = read_bytes(reader, content_type_bytes);
    out_op->value = read_bytes(reader, value_bytes);
    out_op->value_is_json = (flags & FLAG_VALUE_IS_JSON) != 0;
    out_op->keeps_value = (flags & FLAG_KEEPS_VALUE) != 0;
    out_op->keeps_expiry = (flags & FLAG_KEEPS_EXPIRY) != 0;
    return !reader->failed && zero_6 == 0 && flags == flags_of(out_op) && op_is_valid(out_op);
}

static enum tl_err decode_txn(struct bytes source, uint32_t depth, struct txn *out_txn);

static bool nested_is_valid(struct bytes source, uint32_t depth)
{
    struct txn txn;
    return depth <= TXN_DEPTH_MAX && decode_txn(source, depth, &txn) == TL_OK;
}

static bool decode_branch(struct reader *reader, uint32_t depth, uint32_t ops_count,
                          struct txn_op *out_ops)
{
    for (uint32_t i = 0; i < ops_count; i++) {
        if (!decode_op(reader, &out_ops[i])) {
            return false;
        }
        if (out_ops[i].type == COMMAND_TXN) {
            return ops_count == 1 && nested_is_valid(out_ops[i].value, depth + 1);
        }
    }
    return txn_find_second_write(out_ops, ops_count) == ops_count;
}

static enum tl_err decode_txn(struct bytes source, uint32_t depth, struct txn *out_txn)
{
    struct reader reader = reader_make(source);
    uint16_t conditions_count = read_u16(&reader);
    uint16_t then_count = read_u16(&reader);
    uint16_t else_count = read_u16(&reader);
    uint16_t zero_6 = read_u16(&reader);
    if (reader.failed || source.count > TXN_EXTENDED_BYTES_MAX || zero_6 != 0 ||
        conditions_count > TXN_LIST_MAX || then_count > TXN_LIST_MAX || else_count > TXN_LIST_MAX) {
        return TL_ERR_INVALID;
    }
    for (uint32_t i = 0; i < conditions_count; i++) {
        if (!decode_condition(&reader, &out_txn->conditions[i])) {
            return TL_ERR_INVALID;
        }
    }
    if (!decode_branch(&reader, depth, then_count, out_txn->ops[TXN_THEN]) ||
        !decode_branch(&reader, depth, else_count, out_txn->ops[TXN_ELSE]) ||
        !reader_is_done(&reader)) {
        return TL_ERR_INVALID;
    }
    out_txn->conditions_count = conditions_count;
    out_txn->ops_count[TXN_THEN] = then_count;
    out_txn->ops_count[TXN_ELSE] = else_count;
    return TL_OK;
}

enum tl_err txn_decode(struct bytes source, struct txn *out_txn)
{
    return decode_txn(source, 1, out_txn);
}

/* ---- traits ---- */

static void add_traits(const struct txn *txn, struct txn_traits *traits);

static void add_nested_traits(struct bytes source, struct txn_traits *traits)
{
    struct txn txn;
    enum tl_err err = txn_decode(source, &txn);
    TL_ASSERT(err == TL_OK);
    add_traits(&txn, traits);
}

static void add_traits(const struct txn *txn, struct txn_traits *traits)
{
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        const struct txn_condition *condition = &txn->conditions[i];
        traits->is_extended |=
            condition->type > TXN_IF_EXISTS || condition->comparison != TXN_EQUAL;
    }
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            traits->is_timed |= is_timed(op);
            traits->is_extended |= op->keeps_value || op->keeps_expiry ||
                                   op->type == COMMAND_DELETE_RANGE || op->type == COMMAND_TXN;
            traits->may_grow |=
                op->type == COMMAND_PUT || op->type == COMMAND_APPEND || op->type == COMMAND_INCR;
            if (op->type == COMMAND_TXN) add_nested_traits(op->value, traits);
        }
    }
}

struct txn_traits txn_traits(const struct txn *txn)
{
    struct txn_traits traits = {.is_timed = false};
    add_traits(txn, &traits);
    return traits;
}

/* ---- results ---- */

void txn_result_encode(const struct txn_result *result, struct buf *buf)
{
    write_u8(buf, (uint8_t)result->status);
    write_u8(buf, 0);
    write_u16(buf, (uint16_t)result->content_type.count);
    write_u32(buf, (uint32_t)result->value.count);
    write_u64(buf, result->revision);
    write_u64(buf, result->version);
    write_u64(buf, (uint64_t)result->number);
    write_bytes(buf, result->content_type);
    write_bytes(buf, result->value);
}

static bool result_status_is_valid(enum kv_status status)
{
    return (status >= KV_CREATED && status <= KV_NOT_FOUND) || status == KV_FOUND ||
           status == KV_TXN;
}

enum tl_err txn_result_decode(struct reader *reader, struct txn_result *out_result)
{
    struct txn_result result = {.status = (enum kv_status)read_u8(reader)};
    uint8_t zero_1 = read_u8(reader);
    uint16_t content_type_bytes = read_u16(reader);
    uint32_t value_bytes = read_u32(reader);
    result.revision = read_u64(reader);
    result.version = read_u64(reader);
    result.number = (int64_t)read_u64(reader);
    result.content_type = read_bytes(reader, content_type_bytes);
    result.value = read_bytes(reader, value_bytes);
    if (reader->failed || zero_1 != 0 || content_type_bytes > CONTENT_TYPE_BYTES_MAX ||
        !result_status_is_valid(result.status)) {
        return TL_ERR_INVALID;
    }
    *out_result = result;
    return TL_OK;
}

bool txn_results_are_valid(struct bytes results)
{
    struct reader reader = reader_make(results);
    struct txn_result result;
    while (reader_left(&reader) > 0) {
        if (txn_result_decode(&reader, &result) != TL_OK) {
            return false;
        }
    }
    return true;
}
