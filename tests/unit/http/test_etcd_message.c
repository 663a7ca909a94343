/* Tests of the encodings of etcd messages and of the sorting of result rows. */

#include <stdlib.h>

#include "src/http/etcd/sorter.h"
#include "tests/fuzz/fuzz.h"
#include "tests/lib/unit.h"
#include "trilith/base/prng.h"

static h2o_mem_pool_t pool;
static struct message_arena arena;

static void begin(void)
{
    h2o_mem_init_pool(&pool);
}

static void end(void)
{
    h2o_mem_clear_pool(&pool);
}

TestSuite(etcd_message, .init = begin, .fini = end, .timeout = 600);

static const char sample[] =
    "{\"compare\":[{\"result\":\"LESS\",\"target\":\"MOD\",\"key\":\"YQ==\",\"mod_revision\":\"-"
    "7\"}],"
    "\"success\":[{\"request_put\":{\"key\":\"YQ==\",\"value\":\"/w==\",\"prev_kv\":true}}],"
    "\"failure\":[{\"request_txn\":{\"success\":[{\"request_range\":{\"key\":\"Yg==\",\"limit\":"
    "\"2\"}}]}}]}";

static ProtobufCMessage *decode(enum encoding encoding, struct bytes source)
{
    arena = (struct message_arena){.pool = &pool};
    return message_decode(&etcd__txn_request__descriptor, encoding, source, &arena);
}

static struct bytes encode(enum encoding encoding, const ProtobufCMessage *message)
{
    cr_assert_not_null(message);
    struct text text = text_make(&pool, 16);
    message_add(&text, encoding, message, NULL);
    return text_bytes(&text);
}

static void expect_json(const ProtobufCMessage *message, const char *expected)
{
    struct bytes json = encode(ENCODING_JSON, message);
    cr_assert(bytes_equal(json, bytes_of(expected)), "%.*s", (int)json.count, json.data);
}

Test(etcd_message, both_encodings_have_the_same_message)
{
    struct bytes packed = encode(ENCODING_PROTOBUF, decode(ENCODING_JSON, bytes_of(sample)));
    expect_json(decode(ENCODING_PROTOBUF, packed), sample);
}

Test(etcd_message, json_has_several_spellings)
{
    const char *source =
        " {\"unknown\":[1,{\"a\":null}],\"failure\":null,\"success\":[{\"requestRange\":"
        "{\"rangeEnd\":\"Yg==\",\"limit\":2,\"sortOrder\":2,\"keys_only\":false,\"revision\":\"0\"}"
        "}]}";
    expect_json(decode(ENCODING_JSON, bytes_of(source)),
                "{\"success\":[{\"request_range\":{\"range_end\":\"Yg==\",\"limit\":\"2\","
                "\"sort_order\":\"DESCEND\"}}]}");
}

Test(etcd_message, invalid_json_is_refused)
{
    const char *const sources[] = {
        "[]",
        "{\"compare\":[",
        "{\"compare\":{}}",
        "{\"compare\":[{\"key\":\"!!!!\"}]}",
        "{\"compare\":[{\"key\":1}]}",
        "{\"compare\":[{\"result\":\"SMALLER\"}]}",
        "{\"compare\":[{\"version\":\"9223372036854775808\"}]}",
        "{\"compare\":[{\"version\":1.5}]}",
    };
    for (size_t i = 0; i < TL_COUNT_OF(sources); i++) {
        cr_assert_null(decode(ENCODING_JSON, bytes_of(sources[i])), "%s", sources[i]);
    }
}

Test(etcd_message, deep_nesting_does_not_exhaust_the_stack)
{
    struct text json = text_make(&pool, 16);
    for (int i = 0; i < 50000; i++) text_add_string(&json, "{\"success\":[{\"request_txn\":");
    cr_assert_null(decode(ENCODING_JSON, text_bytes(&json)));

    /* Each nesting level of the protobuf message is a tag and a four-byte length. The field numbers
     * alternate between 2 and 4. */
    const size_t bytes = 500000;
    uint8_t *packed = h2o_mem_alloc_pool(&pool, bytes);
    for (size_t at = 0; at < bytes; at += 5) {
        size_t length = bytes - at - 5;
        packed[at] = at % 2 == 0 ? 0x12 : 0x22;
        for (size_t i = 0; i < 4; i++) {
            packed[at + 1 + i] = (uint8_t)((length >> 7 * i & 0x7f) | (i < 3 ? 0x80 : 0));
        }
    }
    cr_assert_null(decode(ENCODING_PROTOBUF, bytes_make(packed, bytes)));
    cr_assert(arena.is_exhausted);
}

Test(etcd_message, spliced_elements_are_a_repeated_field)
{
    for (enum encoding encoding = ENCODING_PROTOBUF; encoding <= ENCODING_JSON; encoding++) {
        Etcd__KeyValue row = ETCD__KEY_VALUE__INIT;
        row.key = field_of_bytes(bytes_of("a"));
        struct text elements = text_make(&pool, 16);
        for (row.version = 1; row.version <= 2; row.version++) {
            message_add_element(&elements, encoding, 2, &row.base);
        }
        Etcd__RangeResponse response = ETCD__RANGE_RESPONSE__INIT;
        response.count = 2;
        message_set_elements(&pool, &response.base, 2, text_bytes(&elements));
        arena = (struct message_arena){.pool = &pool};
        expect_json(
            message_decode(response.base.descriptor, encoding, encode(encoding, &response.base),
                           &arena),
            "{\"kvs\":[{\"key\":\"YQ==\",\"version\":\"1\"},{\"key\":\"YQ==\",\"version\":\"2\"}],"
            "\"count\":\"2\"}");
    }
}

Test(etcd_message, a_spliced_element_of_a_singular_field_is_no_array)
{
    Etcd__KeyValue row = ETCD__KEY_VALUE__INIT;
    row.key = field_of_bytes(bytes_of("a"));
    struct text element = text_make(&pool, 16);
    message_add_element(&element, ENCODING_JSON, 2, &row.base);
    Etcd__PutResponse response = ETCD__PUT_RESPONSE__INIT;
    message_set_elements(&pool, &response.base, 2, text_bytes(&element));
    expect_json(&response.base, "{\"prev_kv\":{\"key\":\"YQ==\"}}");
}

Test(etcd_message, changed_and_truncated_messages_are_safe)
{
    struct prng prng;
    prng_init(&prng, 1);
    const struct bytes sources[] = {
        bytes_of(sample), encode(ENCODING_PROTOBUF, decode(ENCODING_JSON, bytes_of(sample)))};
    for (uint32_t round = 0; round < 20000; round++) {
        struct bytes source = sources[round % 2];
        if (round % 5 == 0) source.count = prng_between(&prng, 1, source.count);
        struct buf *copy = buf_copy(source);
        copy->data[prng_below(&prng, source.count)] = (uint8_t)prng_below(&prng, 256);
        (void)LLVMFuzzerTestOneInput(copy->data, copy->count);
        buf_release(copy);
    }
}

Test(etcd_message, the_sorter_keeps_the_first_rows_and_breaks_ties_by_key)
{
    struct sorter sorter = {
        .target = ETCD__SORT_TARGET__VERSION, .is_descending = true, .rows_max = 25};
    for (uint8_t key = 0; key < 100; key++) {
        Etcd__KeyValue row = ETCD__KEY_VALUE__INIT;
        row.key = field_of_bytes(bytes_make(&key, 1));
        row.version = key % 10;
        sorter_add(&sorter, &row);
    }
    int count = 0;
    for (Etcd__KeyValue *row; sorter_step(&sorter, &row); free(row)) {
        if (row == NULL) continue;
        cr_assert_eq(row->key.data[0], count % 10 * 10 + 9 - count / 10);
        count++;
    }
    cr_assert_eq(count, 25);
    sorter_deinit(&sorter);
}
