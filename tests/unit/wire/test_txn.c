/* Tests of encoding and decoding transactions and their results. */

#include <signal.h>
#include <stdlib.h>

#include "tests/lib/unit.h"
#include "trilith/base/prng.h"
#include "wire_samples.h"

static bool accepts_txn(struct bytes source)
{
    struct txn *txn = NULL;
    enum tl_err err = txn_decode(source, &txn);
    txn_destroy(txn);
    return err == TL_OK;
}

static bool accepts_result(struct bytes source)
{
    struct reader reader = reader_make(source);
    struct txn_result result;
    return txn_result_decode(&reader, &result) == TL_OK && reader_is_done(&reader);
}

static bool accepts_results(struct bytes source)
{
    return txn_results_are_valid(source);
}

Test(txn, encoding_is_the_documented_one)
{
    struct buf *buf = sample_txn();
    assert_is_format_example("txn", buf_bytes(buf));
    buf_release(buf);
}

static void assert_same_op(const struct txn_op *expected, const struct txn_op *actual)
{
    cr_assert_eq(actual->type, expected->type);
    cr_assert_eq(actual->value_is_json, expected->value_is_json);
    cr_assert_eq(actual->increment, expected->increment);
    cr_assert(bytes_equal(actual->key, expected->key));
    cr_assert(bytes_equal(actual->content_type, expected->content_type));
    cr_assert(bytes_equal(actual->value, expected->value));
}

Test(txn, all_fields_are_read_back)
{
    struct buf *buf = sample_txn();
    struct txn sent = sample_txn_value();
    struct txn *received;
    cr_assert_eq(txn_decode(buf_bytes(buf), &received), TL_OK);
    cr_assert_eq(received->conditions_count, 2);
    for (uint32_t i = 0; i < 2; i++) {
        cr_assert_eq(received->conditions[i].type, sent.conditions[i].type);
        cr_assert_eq(received->conditions[i].number, sent.conditions[i].number);
        cr_assert(bytes_equal(received->conditions[i].key, sent.conditions[i].key));
        cr_assert(bytes_equal(received->conditions[i].value, sent.conditions[i].value));
    }
    cr_assert_eq(received->ops_count[TXN_THEN], 2);
    cr_assert_eq(received->ops_count[TXN_ELSE], 1);
    assert_same_op(&sent.ops[TXN_THEN][0], &received->ops[TXN_THEN][0]);
    assert_same_op(&sent.ops[TXN_THEN][1], &received->ops[TXN_THEN][1]);
    assert_same_op(&sent.ops[TXN_ELSE][0], &received->ops[TXN_ELSE][0]);
    txn_destroy(received);
    buf_release(buf);
}

Test(txn, every_prefix_and_longer_source_is_refused)
{
    struct buf *buf = sample_txn();
    assert_refuses_prefixes(buf_bytes(buf), accepts_txn);
    assert_refuses_one_byte_more(buf_bytes(buf), accepts_txn);
    buf_release(buf);
}

Test(txn, values_that_mean_nothing_are_refused)
{
    struct buf *buf = sample_txn();
    /* In the sample transaction, the conditions are at offsets 8 and 25, and the first operation is
     * at offset 45. */
    const struct {
        size_t at;
        uint8_t value;
    } bad[] = {{6, 1},  {8, 0},  {8, TXN_IF_LEASE + 1}, {8, TXN_IF_EXISTS}, {9, TXN_NOT_EQUAL + 1},
               {33, 1}, {45, 0}, {45, COMMAND_TXN},     {45, COMMAND_GET},  {46, 2},
               {51, 1}, {57, 1}};
    for (size_t i = 0; i < TL_COUNT_OF(bad); i++) {
        uint8_t good = buf->data[bad[i].at];
        buf->data[bad[i].at] = bad[i].value;
        cr_assert_not(accepts_txn(buf_bytes(buf)), "byte %zu", bad[i].at);
        buf->data[bad[i].at] = good;
    }
    cr_assert(accepts_txn(buf_bytes(buf)));
    buf_release(buf);
}

Test(txn, an_empty_one_is_one)
{
    const struct txn txn = {};
    struct buf *buf = txn_encode(&txn);
    cr_assert(accepts_txn(buf_bytes(buf)));
    buf_release(buf);
}

static struct txn *with_gets(uint32_t gets_count)
{
    struct txn *txn = txn_create(0, gets_count, 0);
    txn->ops_count[TXN_THEN] = gets_count;
    for (uint32_t i = 0; i < gets_count; i++) {
        txn->ops[TXN_THEN][i] = (struct txn_op){.type = COMMAND_GET, .key = bytes_of("k")};
    }
    return txn;
}

Test(txn, as_many_operations_as_there_may_be_are_accepted_and_no_more)
{
    struct txn *txn = with_gets(TXN_COMPOUND_LIST_MAX);
    struct buf *buf = txn_encode(txn);
    cr_assert(accepts_txn(buf_bytes(buf)));
    struct buf *longer = buf_create(buf->count + 21);
    write_bytes(longer, buf_bytes(buf));
    /* Exceed the transaction's limit on operations by repeating the first one. */
    write_bytes(longer, bytes_make(buf->data + 8, 21));
    put_u16(longer->data + 2, TXN_COMPOUND_LIST_MAX + 1);
    cr_assert_not(accepts_txn(buf_bytes(longer)));
    buf_release(longer);
    buf_release(buf);
    txn_destroy(txn);
}

Test(txn, a_transaction_over_the_limit_is_not_encoded)
{
    uint8_t *buffer = calloc(1, TXN_EXTENDED_BYTES_MAX);
    struct txn *txn = with_gets(1);
    txn->ops[TXN_THEN][0].type = COMMAND_PUT;
    txn->ops[TXN_THEN][0].value = bytes_make(buffer, TXN_EXTENDED_BYTES_MAX - 8 - 20 - 1);
    struct buf *buf = txn_encode(txn);
    cr_assert_not_null(buf);
    cr_assert_eq(buf->count, TXN_EXTENDED_BYTES_MAX);
    cr_assert(accepts_txn(buf_bytes(buf)));
    buf_release(buf);
    txn->ops[TXN_THEN][0].value.count++;
    cr_assert_null(txn_encode(txn));
    txn_destroy(txn);
    free(buffer);
}

Test(txn, a_key_is_written_once_in_a_branch)
{
    struct txn_op ops[] = {
        {.type = COMMAND_GET, .key = bytes_of("a")},    {.type = COMMAND_PUT, .key = bytes_of("a")},
        {.type = COMMAND_DELETE, .key = bytes_of("b")}, {.type = COMMAND_GET, .key = bytes_of("b")},
        {.type = COMMAND_INCR, .key = bytes_of("a")},
    };
    cr_assert_eq(txn_find_second_write(ops, 4), 4);
    cr_assert_eq(txn_find_second_write(ops, 5), 4);

    struct buf *buf = sample_txn();
    struct txn txn = sample_txn_value();
    txn.ops[TXN_THEN][1].key = bytes_of("b");
    struct buf *twice = txn_encode(&txn);
    /* Make the encoded transaction write the key "a" twice, which the decoder must refuse. */
    twice->data[twice->count - 21 - 1] = 'a';
    cr_assert_not(accepts_txn(buf_bytes(twice)));
    buf_release(twice);
    buf_release(buf);
}

Test(txn, encoding_one_that_writes_a_key_twice_stops_the_process, .signal = SIGABRT)
{
    struct txn txn = sample_txn_value();
    txn.ops[TXN_THEN][1].key = txn.ops[TXN_THEN][0].key;
    (void)txn_encode(&txn);
}

static const struct bytes letters[] = {
    {(const uint8_t *)"a", 1}, {(const uint8_t *)"b", 1}, {(const uint8_t *)"c", 1},
    {(const uint8_t *)"d", 1}, {(const uint8_t *)"e", 1}, {(const uint8_t *)"f", 1},
    {(const uint8_t *)"g", 1}, {(const uint8_t *)"h", 1}, {NULL, 0}};

static struct txn *random_txn(struct prng *prng, uint32_t depth)
{
    static const enum command_type types[] = {COMMAND_PUT, COMMAND_GET, COMMAND_DELETE_RANGE,
                                              COMMAND_DELETE_RANGE, COMMAND_TXN};
    struct txn *txn = txn_create(0, 3, 3);
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint64_t left = prng_below(prng, 4); left > 0; left--) {
            struct txn_op *op = &txn->ops[branch][txn->ops_count[branch]++];
            *op =
                (struct txn_op){.type = types[prng_below(prng, TL_COUNT_OF(types) - (depth == 3))]};
            op->key = letters[prng_below(prng, TL_COUNT_OF(letters) - 1)];
            op->value = letters[prng_below(prng, TL_COUNT_OF(letters))];
            if (op->type == COMMAND_TXN) op->nested = random_txn(prng, depth + 1);
        }
    }
    return txn;
}

/* Returns whether operation `a` puts a key that operation `b` writes, including their nested
 * operations. */
static bool puts_into(const struct txn_op *a, const struct txn_op *b)
{
    const struct txn *nested = a->nested != NULL ? a->nested : b->nested;
    for (uint32_t branch = 0; nested != NULL && branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < nested->ops_count[branch]; i++) {
            const struct txn_op *op = &nested->ops[branch][i];
            if (nested == a->nested ? puts_into(op, b) : puts_into(a, op)) return true;
        }
    }
    if (a->type != COMMAND_PUT) return false;
    if (b->type == COMMAND_DELETE_RANGE) return bytes_are_within(a->key, b->key, b->value);
    return b->type == COMMAND_PUT && bytes_equal(a->key, b->key);
}

static bool has_duplicate(const struct txn *txn)
{
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        const struct txn_op *ops = txn->ops[branch];
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            if (ops[i].nested != NULL && has_duplicate(ops[i].nested)) return true;
            for (uint32_t j = 0; j < txn->ops_count[branch]; j++) {
                if (i != j && puts_into(&ops[i], &ops[j])) return true;
            }
        }
    }
    return false;
}

Test(txn, duplicates_across_nested_transactions_are_those_of_the_definition)
{
    struct prng prng;
    prng_init(&prng, 1);
    for (uint32_t i = 0; i < 50000; i++) {
        struct txn *txn = random_txn(&prng, 1);
        if (txn_check(txn) != (has_duplicate(txn) ? TXN_WRITES_KEY_TWICE : TXN_VALID))
            cr_assert_fail("transaction %u", i);
        txn_destroy(txn);
    }
}

Test(txn, nested_transactions_share_the_limits)
{
    struct txn *txn = txn_create(0, 3, 3), *nested = with_gets(TXN_COMPOUND_LIST_MAX);
    txn->ops[TXN_THEN][txn->ops_count[TXN_THEN]++] =
        (struct txn_op){.type = COMMAND_TXN, .nested = nested};
    cr_assert_eq(txn_check(txn), TXN_TOO_MANY_ITEMS);
    nested->ops_count[TXN_THEN]--;
    cr_assert_eq(txn_check(txn), TXN_VALID);
    txn_destroy(txn);

    static struct txn_condition conditions[TXN_COMPOUND_LIST_MAX];
    struct txn compares = {.conditions_count = TXN_COMPOUND_LIST_MAX - 1, .conditions = conditions};
    struct txn_op ops[4];
    for (size_t i = 0; i < 4; i++)
        ops[i] = (struct txn_op){.type = COMMAND_TXN, .nested = &compares};
    struct txn outer = {.ops_count = {4}, .conditions = conditions, .ops = {ops}};
    cr_assert_eq(txn_traits(&outer).items_count, TXN_ITEMS_MAX);
    cr_assert_eq(txn_check(&outer), TXN_VALID);
    outer.conditions_count = 1;
    cr_assert_eq(txn_check(&outer), TXN_TOO_MANY_ITEMS);
}

Test(txn, a_condition_on_a_range_is_the_documented_one_and_read_back)
{
    struct buf *buf = sample_compound_txn();
    assert_is_format_example("compound_txn", buf_bytes(buf));
    assert_refuses_prefixes(buf_bytes(buf), accepts_txn);
    struct txn *txn;
    cr_assert_eq(txn_decode(buf_bytes(buf), &txn), TL_OK);
    cr_assert(txn->conditions[0].is_range && txn->conditions[0].comparison == TXN_LESS);
    cr_assert(bytes_equal(txn->conditions[0].end, bytes_of("b")));
    txn_destroy(txn);
    buf_release(buf);
}

/* ---- a transaction inside a command ---- */

static void assert_is_compound(struct buf *body, bool expected)
{
    for (int is_compound = 0; is_compound <= 1; is_compound++) {
        struct command command = {.type = COMMAND_TXN,
                                  .value = buf_bytes(body),
                                  .is_extended = true,
                                  .is_compound = is_compound};
        struct buf *entry = command_encode(&command);
        cr_assert_eq(command_decode(entry_payload(entry), &command) == TL_OK,
                     is_compound || !expected);
        buf_release(entry);
    }
    buf_release(body);
}

Test(txn, what_exceeds_an_extended_transaction_needs_the_flag_compound)
{
    struct txn_condition range = {.type = TXN_IF_VERSION, .key = bytes_of("a"), .is_range = true};
    assert_is_compound(txn_encode(&(struct txn){.conditions_count = 1, .conditions = &range}),
                       true);
    for (uint32_t more = 0; more <= 1; more++) {
        struct txn *txn = with_gets(TXN_LIST_MAX + more);
        assert_is_compound(txn_encode(txn), more);
        txn->ops_count[TXN_THEN] = 1 + more;
        txn->ops[TXN_THEN][0] = (struct txn_op){.type = COMMAND_TXN, .nested = txn_create(0, 0, 0)};
        assert_is_compound(txn_encode(txn), more);
        txn_destroy(txn);
    }
}

Test(txn, a_command_holds_one_that_decodes_and_no_key)
{
    struct buf *body = sample_txn();
    const struct command sent = {.type = COMMAND_TXN, .origin = 7, .value = buf_bytes(body)};
    struct buf *entry = command_encode(&sent);
    struct command received;
    cr_assert_eq(command_decode(entry_payload(entry), &received), TL_OK);
    cr_assert_eq(received.type, COMMAND_TXN);
    cr_assert(bytes_equal(received.value, buf_bytes(body)));
    entry->data[ENTRY_HEADER_BYTES + 2] = CONDITION_EXISTS;
    cr_assert_eq(command_decode(entry_payload(entry), &received), TL_ERR_INVALID);
    entry->data[ENTRY_HEADER_BYTES + 2] = CONDITION_NONE;
    /* Give the transaction's first condition an invalid type. */
    entry->data[entry->count - body->count + 8] = 0;
    cr_assert_eq(command_decode(entry_payload(entry), &received), TL_ERR_INVALID);
    buf_release(entry);
    buf_release(body);
}

/* ---- encoded transaction results ---- */

Test(txn_result, is_the_documented_one_and_read_back)
{
    const struct txn_result *sent = &sample_txn_result_value;
    struct buf *buf = sample_txn_result();
    assert_is_format_example("txn_result", buf_bytes(buf));
    struct reader reader = reader_make(buf_bytes(buf));
    struct txn_result received;
    cr_assert_eq(txn_result_decode(&reader, &received), TL_OK);
    cr_assert_eq(received.status, sent->status);
    cr_assert_eq(received.revision, sent->revision);
    cr_assert_eq(received.version, sent->version);
    cr_assert_eq(received.raw_number, sent->raw_number);
    cr_assert(bytes_equal(received.content_type, sent->content_type));
    cr_assert(bytes_equal(received.value, sent->value));
    assert_refuses_prefixes(buf_bytes(buf), accepts_result);
    buf->data[0] = KV_CONDITION_FAILED;
    cr_assert_not(accepts_result(buf_bytes(buf)));
    buf_release(buf);
}

Test(txn_result, any_number_of_them_and_nothing_after_them)
{
    struct buf *one = sample_txn_result();
    struct buf *two = buf_create((size_t)2 * one->count);
    write_bytes(two, buf_bytes(one));
    write_bytes(two, buf_bytes(one));
    cr_assert(accepts_results(bytes_make(NULL, 0)));
    cr_assert(accepts_results(buf_bytes(two)));
    assert_refuses_one_byte_more(buf_bytes(two), accepts_results);
    buf_release(two);
    buf_release(one);
}

Test(txn_result, follows_the_result_of_a_transaction_only)
{
    struct buf *results = sample_txn_result();
    struct kv_result sent = sample_kv_result_value;
    sent.status = KV_TXN;
    sent.results = buf_bytes(results);
    const struct forward_reply reply = {.request_id = 3, .result = sent};
    struct buf *frame = forward_reply_encode(&reply);
    struct bytes payload =
        bytes_make(frame->data + FRAME_HEADER_BYTES, frame->count - FRAME_HEADER_BYTES);
    struct forward_reply received;
    cr_assert_eq(forward_reply_decode(payload, &received), TL_OK);
    cr_assert_eq(received.result.status, KV_TXN);
    cr_assert(bytes_equal(received.result.results, buf_bytes(results)));
    frame->data[FRAME_HEADER_BYTES + 16] = KV_REPLACED;
    cr_assert_eq(forward_reply_decode(payload, &received), TL_ERR_INVALID);
    buf_release(frame);
    buf_release(results);
}
