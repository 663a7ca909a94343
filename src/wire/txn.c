/* txn.c - transactions and their results: src/wire/FORMAT.md 3. */

#include "trilith/wire/txn.h"

#include <stdlib.h>

#include "trilith/base/alloc.h"
#include "trilith/wire/attempt.h"

#define HEAD_BYTES 8u
#define CONDITION_HEAD_BYTES 16u
#define OP_HEAD_BYTES 20u
#define FLAG_VALUE_IS_JSON 1u
#define FLAG_TTL 2u /* with FLAG_TTL or FLAG_LEASE, a u64 follows the operation's header */
#define FLAG_LEASE 4u
#define FLAG_KEEPS_VALUE 8u
#define FLAG_KEEPS_EXPIRY 16u
#define COMPARISON_RANGE \
    128u /* with this bit, the length of `end` follows the condition's header */

struct txn *txn_create(size_t conditions_max, size_t then_max, size_t else_max)
{
    struct txn *txn = xmalloc(sizeof *txn + conditions_max * sizeof txn->conditions[0] +
                              (then_max + else_max) * sizeof txn->ops[0][0]);
    *txn = (struct txn){.conditions = (struct txn_condition *)(txn + 1)};
    txn->ops[TXN_THEN] = (struct txn_op *)(txn->conditions + conditions_max);
    txn->ops[TXN_ELSE] = txn->ops[TXN_THEN] + then_max;
    return txn;
}

void txn_destroy(struct txn *txn)
{
    for (uint32_t branch = 0; txn != NULL && branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++)
            txn_destroy(txn->ops[branch][i].nested);
    }
    free(txn);
}

/* ---- conditions ---- */

/* Returns whether the comparison is true. `order` is negative, 0 or positive if the left side is
 * less than, equal to or greater than the right. */
static bool comparison_holds(enum txn_comparison comparison, int order)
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

/* Returns the number that a condition of this type compares in a row that exists. */
static uint64_t number_of(const struct row_header *header, enum txn_condition_type type)
{
    switch (type) {
    case TXN_IF_REVISION:
        return header->revision;
    case TXN_IF_VERSION:
        return header->version;
    case TXN_IF_CREATE_REVISION:
        return header->create_revision;
    case TXN_IF_LEASE:
        return header->expiry.lease;
    case TXN_IF_EXISTS:
    case TXN_IF_VALUE:
        break;
    }
    TL_ASSERT(type == TXN_IF_EXISTS);
    return 1;
}

bool txn_condition_needs_value(const struct txn_condition *condition,
                               const struct row_header *header)
{
    return condition->type == TXN_IF_VALUE && header != NULL &&
           (condition->comparison != TXN_EQUAL || header->value_bytes == condition->value.count);
}

bool txn_condition_holds(const struct txn_condition *condition, const struct row_header *header,
                         struct bytes value)
{
    if (condition->type == TXN_IF_VALUE) {
        return txn_condition_needs_value(condition, header) &&
               comparison_holds(condition->comparison, bytes_compare(value, condition->value));
    }
    int64_t left = header != NULL ? (int64_t)number_of(header, condition->type) : 0;
    int64_t right = (int64_t)condition->number;
    return comparison_holds(condition->comparison, (left > right) - (left < right));
}

/* ---- keys that are written twice ---- */

/* A write in a branch, or in one of the branch's nested transactions. */
struct write {
    const struct txn_op *op;
    uint32_t position; /* the index of the branch's operation that is or contains the write */
};

/* Adds the writes of an operation to `writes`, unless that is NULL. Returns the new count. */
static uint32_t add_writes(const struct txn_op *op, uint32_t position, struct write *writes,
                           uint32_t count)
{
    if (op->type == COMMAND_GET) return count;
    if (op->type != COMMAND_TXN) {
        if (writes != NULL) writes[count] = (struct write){op, position};
        return count + 1;
    }
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < op->nested->ops_count[branch]; i++)
            count = add_writes(&op->nested->ops[branch][i], position, writes, count);
    }
    return count;
}

static bool is_range(const struct write *write)
{
    return write->op->type == COMMAND_DELETE_RANGE;
}

/* Orders writes by their first key. A range precedes the writes of that single key. */
static int compare_writes(const void *left, const void *right)
{
    const struct write *a = left, *b = right;
    int order = bytes_compare(a->op->key, b->op->key);
    if (order == 0) order = is_range(b) - is_range(a);
    return order != 0 ? order : (int)a->position - (int)b->position;
}

/* Returns whether a range ends after another one, which may be NULL. */
static bool ends_later(const struct write *range, const struct write *other)
{
    if (other == NULL) return true;
    struct bytes end = range->op->value, other_end = other->op->value;
    return other_end.count > 0 && (end.count == 0 || bytes_compare(end, other_end) > 0);
}

/* Implements txn_find_second_write() for sorted writes. If any range of another position contains a
 * key, then the one that ends last does, so two ranges are enough to remember. */
static uint32_t find_in_sorted(const struct write *writes, uint32_t count, uint32_t found)
{
    const struct write *last = NULL;  /* the range so far that ends last */
    const struct write *other = NULL; /* the same among the ranges of the other positions */
    for (const struct write *write = writes; write < writes + count; write++) {
        bool is_beside_last = last != NULL && last->position != write->position;
        if (is_range(write)) {
            if (ends_later(write, last)) {
                if (is_beside_last) other = last;
                last = write;
            } else if (is_beside_last && ends_later(write, other)) {
                other = write;
            }
            continue;
        }

        /* A single key conflicts with a range that contains it, and with a write of the same key,
         * which the sort has made adjacent. Writes at one position may be in different branches of
         * a nested transaction, so writes_key_twice() checks them separately. */
        const struct write *range = is_beside_last ? last : other;
        if (range != NULL && bytes_are_within(write->op->key, range->op->key, range->op->value))
            found = TL_MIN(found, TL_MAX(write->position, range->position));
        if (write > writes && !is_range(write - 1) && write[-1].position != write->position &&
            bytes_equal(write[-1].op->key, write->op->key)) {
            found = TL_MIN(found, write->position);
        }
    }
    return found;
}

uint32_t txn_find_second_write(const struct txn_op *ops, uint32_t ops_count)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < ops_count; i++) count = add_writes(&ops[i], i, NULL, count);
    if (ops_count < 2 || count < 2) return ops_count;

    struct write *writes = xmalloc(count * sizeof *writes);
    count = 0;
    for (uint32_t i = 0; i < ops_count; i++) count = add_writes(&ops[i], i, writes, count);
    qsort(writes, count, sizeof *writes, compare_writes);
    uint32_t found = find_in_sorted(writes, count, ops_count);
    free(writes);
    return found;
}

static bool writes_key_twice(const struct txn *txn)
{
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        const struct txn_op *ops = txn->ops[branch];
        uint32_t count = txn->ops_count[branch];
        if (txn_find_second_write(ops, count) < count) return true;
        for (uint32_t i = 0; i < count; i++) {
            if (ops[i].type == COMMAND_TXN && writes_key_twice(ops[i].nested)) return true;
        }
    }
    return false;
}

/* ---- validity ---- */

enum txn_validity txn_check(const struct txn *txn)
{
    const struct txn_traits traits = txn_traits(txn);
    if (TL_MAX(traits.list_max, traits.steps_max) > TXN_COMPOUND_LIST_MAX ||
        traits.items_count > TXN_ITEMS_MAX) {
        return TXN_TOO_MANY_ITEMS;
    }
    return writes_key_twice(txn) ? TXN_WRITES_KEY_TWICE : TXN_VALID;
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
           condition->end.count <= (condition->is_range ? KEY_BYTES_MAX : 0) &&
           (condition->type != TXN_IF_EXISTS ||
            (condition->number <= 1 && condition->comparison == TXN_EQUAL && !condition->is_range));
}

static bool keeping_is_valid(const struct txn_op *op)
{
    if (op->keeps_value && (op->value.count > 0 || op->content_type.count > 0 || op->value_is_json))
        return false;
    if (op->keeps_expiry && is_timed(op)) return false;
    return op->type == COMMAND_PUT || (!op->keeps_value && !op->keeps_expiry);
}

/* Returns whether the operation is valid. A nested transaction is checked by decode_txn(). */
static bool op_is_valid(const struct txn_op *op)
{
    if (op->type == COMMAND_DELETE_RANGE || op->type == COMMAND_TXN) {
        bool has_valid_lengths = op->type == COMMAND_TXN
                                     ? op->key.count == 0
                                     : key_is_valid(op->key) && op->value.count <= KEY_BYTES_MAX;
        return has_valid_lengths && flags_of(op) == 0 && op->content_type.count == 0 &&
               op->increment == 0;
    }

    if (!keeping_is_valid(op)) return false;
    bool has_value = command_has_flag(op->type, CMD_HAS_VALUE);
    bool is_known = command_has_flag(op->type, CMD_IN_TXN);

    bool may_be_timed = command_has_flag(op->type, CMD_SETS_EXPIRY);
    if (is_timed(op) &&
        (!may_be_timed || op->ttl_s > TTL_S_MAX || (op->ttl_s != 0 && op->lease != 0))) {
        return false;
    }

    return is_known && key_is_valid(op->key) && op->content_type.count <= CONTENT_TYPE_BYTES_MAX &&
           (has_value ||
            (op->value.count == 0 && op->content_type.count == 0 && !op->value_is_json)) &&
           (command_has_flag(op->type, CMD_HAS_OPERAND) || op->increment == 0);
}

/* ---- encoding ---- */

static size_t txn_bytes(const struct txn *txn);

static size_t value_bytes_of(const struct txn_op *op)
{
    return op->type == COMMAND_TXN ? txn_bytes(op->nested) : op->value.count;
}

static size_t condition_bytes(const struct txn_condition *condition)
{
    return CONDITION_HEAD_BYTES + condition->key.count + condition->value.count +
           (condition->is_range ? sizeof(uint16_t) + condition->end.count : 0);
}

static size_t op_bytes(const struct txn_op *op)
{
    return OP_HEAD_BYTES + op->key.count + op->content_type.count + value_bytes_of(op) +
           (is_timed(op) ? sizeof(uint64_t) : 0);
}

static size_t txn_bytes(const struct txn *txn)
{
    size_t total = HEAD_BYTES;
    for (uint32_t i = 0; i < txn->conditions_count; i++)
        total += condition_bytes(&txn->conditions[i]);
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++)
            total += op_bytes(&txn->ops[branch][i]);
    }
    return total;
}

size_t txn_largest_part_bytes(const struct txn *txn)
{
    size_t sums[1 + TABLETS_COUNT] = {};
    for (uint32_t i = 0; i < txn->conditions_count; i++)
        sums[tablet_of_key(txn->conditions[i].key)] += condition_bytes(&txn->conditions[i]);
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++)
            sums[tablet_of_key(txn->ops[branch][i].key)] += op_bytes(&txn->ops[branch][i]);
    }

    size_t largest = 0;
    for (size_t i = 0; i < TL_COUNT_OF(sums); i++) largest = TL_MAX(largest, sums[i]);
    return HEAD_BYTES + largest;
}

static void encode_condition(const struct txn_condition *condition, struct buf *buf)
{
    TL_ASSERT(condition_is_valid(condition));
    write_u8(buf, (uint8_t)condition->type);
    write_u8(buf, (uint8_t)(condition->comparison | (condition->is_range ? COMPARISON_RANGE : 0)));
    write_u16(buf, (uint16_t)condition->key.count);
    write_u32(buf, (uint32_t)condition->value.count);
    write_u64(buf, condition->number);
    if (condition->is_range) write_u16(buf, (uint16_t)condition->end.count);
    write_bytes(buf, condition->key);
    write_bytes(buf, condition->end);
    write_bytes(buf, condition->value);
}

static void encode_txn(const struct txn *txn, struct buf *buf);

static void encode_op(const struct txn_op *op, struct buf *buf)
{
    TL_ASSERT(op_is_valid(op));
    write_u8(buf, (uint8_t)op->type);
    write_u8(buf, flags_of(op));
    write_u16(buf, (uint16_t)op->key.count);
    write_u16(buf, (uint16_t)op->content_type.count);
    write_u16(buf, 0);
    write_u32(buf, (uint32_t)value_bytes_of(op));
    write_u64(buf, (uint64_t)op->increment);
    if (is_timed(op)) write_u64(buf, op->ttl_s | op->lease);

    write_bytes(buf, op->key);
    write_bytes(buf, op->content_type);
    if (op->type == COMMAND_TXN) {
        encode_txn(op->nested, buf);
    } else {
        write_bytes(buf, op->value);
    }
}

static void encode_txn(const struct txn *txn, struct buf *buf)
{
    write_u16(buf, (uint16_t)txn->conditions_count);
    write_u16(buf, (uint16_t)txn->ops_count[TXN_THEN]);
    write_u16(buf, (uint16_t)txn->ops_count[TXN_ELSE]);
    write_u16(buf, 0);
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        encode_condition(&txn->conditions[i], buf);
    }
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) encode_op(&txn->ops[branch][i], buf);
    }
}

struct buf *txn_encode(const struct txn *txn)
{
    TL_ASSERT(txn_check(txn) == TXN_VALID);
    size_t total = txn_bytes(txn);
    if (total > TXN_EXTENDED_BYTES_MAX) {
        return NULL;
    }
    struct buf *buf = buf_create(total);
    encode_txn(txn, buf);
    TL_ASSERT(buf->count == total);
    return buf;
}

/* ---- decoding ---- */

static bool decode_condition(struct reader *reader, struct txn_condition *out_condition)
{
    *out_condition = (struct txn_condition){.type = (enum txn_condition_type)read_u8(reader)};
    uint8_t comparison = read_u8(reader);
    out_condition->comparison = (enum txn_comparison)(comparison & ~COMPARISON_RANGE);
    out_condition->is_range = (comparison & COMPARISON_RANGE) != 0;
    uint16_t key_bytes = read_u16(reader);
    uint32_t value_bytes = read_u32(reader);
    out_condition->number = read_u64(reader);
    uint16_t end_bytes = out_condition->is_range ? read_u16(reader) : 0;
    out_condition->key = read_bytes(reader, key_bytes);
    out_condition->end = read_bytes(reader, end_bytes);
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
    out_op->increment = (int64_t)read_u64(reader);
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

/* Decodes one level and those below it. Adds their conditions and operations to *items_count. The
 * caller destroys *out_txn, also after a failure. */
static bool decode_txn(struct bytes source, uint32_t depth, uint32_t *items_count,
                       struct txn **out_txn)
{
    struct reader reader = reader_make(source);
    uint32_t conditions_count = read_u16(&reader);
    uint32_t ops_count[TXN_BRANCHES_COUNT];
    ops_count[TXN_THEN] = read_u16(&reader);
    ops_count[TXN_ELSE] = read_u16(&reader);
    uint16_t zero_6 = read_u16(&reader);

    /* The limits are checked before the allocation and the recursion, because the bytes are
     * untrusted. */
    *items_count += conditions_count + ops_count[TXN_THEN] + ops_count[TXN_ELSE];
    if (reader.failed || zero_6 != 0 || depth > TXN_DEPTH_MAX || *items_count > TXN_ITEMS_MAX) {
        return false;
    }

    /* The counts in txn grow item by item, so that txn_destroy() sees only initialized operations
     * after a failure. */
    struct txn *txn = txn_create(conditions_count, ops_count[TXN_THEN], ops_count[TXN_ELSE]);
    *out_txn = txn;
    while (txn->conditions_count < conditions_count) {
        if (!decode_condition(&reader, &txn->conditions[txn->conditions_count++])) return false;
    }

    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        while (txn->ops_count[branch] < ops_count[branch]) {
            struct txn_op *op = &txn->ops[branch][txn->ops_count[branch]++];
            if (!decode_op(&reader, op)) return false;
            if (op->type != COMMAND_TXN) continue;
            if (!decode_txn(op->value, depth + 1, items_count, &op->nested)) return false;
            op->value = bytes_make(NULL, 0);
        }
    }
    return reader_is_done(&reader);
}

enum tl_err txn_decode(struct bytes source, struct txn **out_txn)
{
    struct txn *txn = NULL;
    uint32_t items_count = 0;
    if (source.count > TXN_EXTENDED_BYTES_MAX || !decode_txn(source, 1, &items_count, &txn) ||
        txn_check(txn) != TXN_VALID) {
        txn_destroy(txn);
        return TL_ERR_INVALID;
    }
    *out_txn = txn;
    return TL_OK;
}

struct txn *txn_of_command(const struct command *command)
{
    if (!command_has_flag(command->type, CMD_HAS_TXN)) return NULL;

    bool has_part = command_has_flag(command->type, CMD_HAS_STEP);
    struct txn *txn = NULL;
    uint32_t items_count = 0;
    bool is_valid = decode_txn(has_part ? attempt_step_of(command).part : command->value, 1,
                               &items_count, &txn);
    TL_ASSERT(is_valid);
    return txn;
}

/* ---- traits ---- */

static void add_list(struct txn_traits *traits, uint32_t count)
{
    traits->list_max = TL_MAX(traits->list_max, count);
    traits->items_count += count;
    traits->is_compound |= count > TXN_LIST_MAX;
}

/* Adds the traits of a transaction except steps_max, which it returns. */
static uint32_t add_traits(const struct txn *txn, struct txn_traits *traits)
{

    add_list(traits, txn->conditions_count);
    traits->conditions_count += txn->conditions_count;
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        const struct txn_condition *condition = &txn->conditions[i];
        traits->is_extended |=
            condition->type > TXN_IF_EXISTS || condition->comparison != TXN_EQUAL;
        traits->is_compound |= condition->is_range;
        traits->has_ranges |= condition->is_range;
        traits->compared_values_count += condition->type == TXN_IF_VALUE;
    }

    uint32_t steps_max = 0;
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        uint32_t steps_count = txn->ops_count[branch];
        add_list(traits, txn->ops_count[branch]);
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            traits->is_timed |= is_timed(op);
            traits->may_write |= op->type != COMMAND_GET && op->type != COMMAND_TXN;
            traits->has_leases |= op->lease != 0;
            traits->is_extended |= op->keeps_value || op->keeps_expiry ||
                                   op->type == COMMAND_DELETE_RANGE || op->type == COMMAND_TXN;
            traits->is_compound |= op->type == COMMAND_TXN && txn->ops_count[branch] > 1;
            traits->may_grow |= !command_has_flag(op->type, CMD_PASSES_FULL);
            traits->has_ranges |= command_has_flag(op->type, CMD_READS_RANGE);
            traits->first_format =
                TL_MAX(traits->first_format, command_row(op->type)->first_format);
            if (op->type == COMMAND_TXN) steps_count += add_traits(op->nested, traits);
        }
        /* Only one of the two branches is executed. */
        steps_max = TL_MAX(steps_max, steps_count);
    }
    return steps_max;
}

struct txn_traits txn_traits(const struct txn *txn)
{
    struct txn_traits traits = {};
    traits.steps_max = add_traits(txn, &traits);
    traits.needs_one_group = traits.is_extended || traits.has_ranges || traits.has_leases;
    traits.is_extended |= traits.is_compound;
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
    write_u64(buf, result->raw_number);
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
    result.raw_number = read_u64(reader);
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
