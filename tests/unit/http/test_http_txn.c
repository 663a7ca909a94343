/* Tests of POST /v1/txn: the requests that it passes to the node, its responses, and its errors. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"
#include "trilith/base/prng.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/txn.h"

static struct txn *txn; /* the transaction that the fake node has received */
static struct buf *results;

static void setup(void)
{
    server_begin();
    fake.result = (struct kv_result){
        .status = KV_TXN, .revision = 12, .time_us = 2000, .group_revision = 12, .index = 80};
}

static void teardown(void)
{
    buf_release(TL_TAKE(&results));
    txn_destroy(TL_TAKE(&txn));
    server_end();
}

TestSuite(http_txn, .init = setup, .fini = teardown);

static void add_result(const struct txn_result *result)
{
    if (results == NULL) results = buf_create(65536);
    txn_result_encode(result, results);
    fake.result.results = buf_bytes(results);
}

static struct response *post(const char *body)
{
    struct response *response = request("POST", "/v1/txn", "", body);
    if (fake.command.type == COMMAND_TXN) {
        txn_destroy(TL_TAKE(&txn));
        cr_assert_eq(txn_decode(fake.command.value, &txn), TL_OK);
    }
    return response;
}

static void assert_refused(const char *body, int status, const char *code, const char *message)
{
    uint32_t writes_count = fake.writes_count;
    struct response *response = request("POST", "/v1/txn", "", body);
    cr_assert_eq(response->status, status, "%s: %d %s", body, response->status, body_of(response));
    json_t *root = json_loads(body_of(response), 0, NULL);
    const json_t *error = json_object_get(root, "error");
    cr_assert_str_eq(json_string_value(json_object_get(error, "code")), code);
    cr_assert_str_eq(json_string_value(json_object_get(error, "message")), message);
    cr_assert_str_eq(json_string_value(json_object_get(error, "outcome")), "not_executed");
    json_decref(root);
    cr_assert_eq(fake.writes_count, writes_count);
}

Test(http_txn, every_kind_of_condition_and_operation_reaches_the_node)
{
    (void)post(
        "{\"if\":[{\"key\":\"a\",\"revision\":18446744073709551615},"
        "{\"key\":\"b\",\"version\":0},{\"key\":\"c\",\"value\":\"x\\ny\"},"
        "{\"value\":\"AP8=\",\"encoding\":\"base64\",\"key\":\"/w==\","
        "\"key_encoding\":\"base64\"},{\"key\":\"e\",\"exists\":false}],"
        "\"then\":[{\"op\":\"put\",\"key\":\"k\",\"value\":\"[1]\","
        "\"content_type\":\"application/json\"},{\"op\":\"get\",\"key\":\"k\"},"
        "{\"op\":\"append\",\"key\":\"l\",\"value\":\"\",\"encoding\":\"utf-8\"}],"
        "\"else\":[{\"op\":\"incr\",\"key\":\"n\"},{\"op\":\"incr\",\"key\":\"m\",\"by\":-7},"
        "{\"op\":\"delete\",\"key\":\"\\u0000\"}]}");
    cr_assert_eq(fake.command.type, COMMAND_TXN);
    cr_assert_eq(fake.command.origin, FAKE_ID);
    cr_assert_eq(fake.command.value_bytes_max, TEST_VALUE_BYTES_MAX);
    cr_assert_eq(txn->conditions_count, 5);
    cr_assert_eq(txn->conditions[0].type, TXN_IF_REVISION);
    cr_assert_eq(txn->conditions[0].number, UINT64_MAX);
    cr_assert_eq(txn->conditions[1].type, TXN_IF_VERSION);
    cr_assert_eq(txn->conditions[2].type, TXN_IF_VALUE);
    cr_assert(bytes_equal(txn->conditions[2].value, bytes_of("x\ny")));
    cr_assert(bytes_equal(txn->conditions[3].key, bytes_of("\xff")));
    cr_assert(bytes_equal(txn->conditions[3].value, bytes_make("\0\xff", 2)));
    cr_assert_eq(txn->conditions[4].type, TXN_IF_EXISTS);
    cr_assert_eq(txn->conditions[4].number, 0);
    cr_assert_eq(txn->ops_count[TXN_THEN], 3);
    cr_assert_eq(txn->ops[TXN_THEN][0].type, COMMAND_PUT);
    cr_assert(txn->ops[TXN_THEN][0].value_is_json);
    cr_assert(bytes_equal(txn->ops[TXN_THEN][0].content_type, bytes_of("application/json")));
    cr_assert_eq(txn->ops[TXN_THEN][1].type, COMMAND_GET);
    cr_assert_eq(txn->ops[TXN_THEN][2].type, COMMAND_APPEND);
    cr_assert_eq(txn->ops_count[TXN_ELSE], 3);
    cr_assert_eq(txn->ops[TXN_ELSE][0].increment, 1);
    cr_assert_eq(txn->ops[TXN_ELSE][1].increment, -7);
    cr_assert_eq(txn->ops[TXN_ELSE][2].type, COMMAND_DELETE);
    cr_assert(bytes_equal(txn->ops[TXN_ELSE][2].key, bytes_make("", 1)));
}

Test(http_txn, results_are_listed_by_operation)
{
    add_result(&(struct txn_result){.status = KV_CREATED, .revision = 12, .version = 1});
    add_result(
        &(struct txn_result){.status = KV_REPLACED, .revision = 12, .version = 4, .new_length = 9});
    add_result(
        &(struct txn_result){.status = KV_REPLACED, .revision = 12, .version = 2, .new_value = -3});
    add_result(&(struct txn_result){.status = KV_DELETED, .revision = 12});
    add_result(&(struct txn_result){.status = KV_NOT_FOUND});
    struct response *response =
        post("{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"\"},"
             "{\"op\":\"append\",\"key\":\"b\",\"value\":\"\"},{\"op\":\"incr\",\"key\":\"c\"},"
             "{\"op\":\"delete\",\"key\":\"d\"},{\"op\":\"delete\",\"key\":\"e\"}]}");
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(
        body_of(response),
        "{\"succeeded\":true,\"revision\":12,\"results\":["
        "{\"op\":\"put\",\"key\":\"a\",\"revision\":12,\"version\":1,\"replaced\":false},"
        "{\"op\":\"append\",\"key\":\"b\",\"length\":9,\"revision\":12,\"version\":4,"
        "\"replaced\":true},"
        "{\"op\":\"incr\",\"key\":\"c\",\"value\":-3,\"revision\":12,\"version\":2,"
        "\"replaced\":true},"
        "{\"op\":\"delete\",\"key\":\"d\",\"deleted\":true,\"revision\":12},"
        "{\"op\":\"delete\",\"key\":\"e\",\"deleted\":false}]}\n");
    cr_assert_str_eq(header(response, "Trilith-Revision"), "12");
    cr_assert_str_eq(header(response, "Trilith-Causal-Token"), "2000");
    cr_assert_null(header(response, "Trilith-Replayed"));
}

Test(http_txn, conditions_that_fail_are_no_error_and_show_the_other_branch)
{
    fake.result.flags = KV_RESULT_ELSE;
    add_result(&(struct txn_result){.status = KV_FOUND,
                                    .revision = 3,
                                    .version = 1,
                                    .content_type = bytes_of("text/plain"),
                                    .value = bytes_of("caf\xc3\xa9")});
    add_result(&(struct txn_result){.status = KV_FOUND,
                                    .revision = 4,
                                    .version = 2,
                                    /* Invalid UTF-8, which a JSON response must omit. */
                                    .content_type = bytes_of("text/caf\xe9"),
                                    .value = bytes_of("\xff")});
    add_result(&(struct txn_result){.status = KV_NOT_FOUND});
    struct response *response =
        post("{\"if\":[{\"key\":\"a\",\"exists\":false}],\"else\":[{\"op\":\"get\",\"key\":\"a\"},"
             "{\"op\":\"get\",\"key\":\"b\"},{\"op\":\"get\",\"key\":\"c\"}]}");
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(
        body_of(response),
        "{\"succeeded\":false,\"revision\":12,\"results\":["
        "{\"op\":\"get\",\"key\":\"a\",\"exists\":true,\"value\":\"caf\xc3\xa9\","
        "\"encoding\":\"utf-8\",\"content_type\":\"text/plain\",\"revision\":3,\"version\":1},"
        "{\"op\":\"get\",\"key\":\"b\",\"exists\":true,\"value\":\"/w==\",\"encoding\":\"base64\","
        "\"revision\":4,\"version\":2},"
        "{\"op\":\"get\",\"key\":\"c\",\"exists\":false}]}\n");
}

Test(http_txn, an_operation_that_does_not_go_names_itself)
{
    fake.result.status = KV_NOT_INTEGER;
    fake.result.failed_position = 1;
    struct response *response = post("{\"then\":[]}");
    cr_assert_eq(response->status, 409);
    cr_assert_not_null(strstr(body_of(response), "\"code\":\"not_integer\""));
    cr_assert_not_null(strstr(body_of(response), ",\"branch\":\"then\",\"operation\":1}}"));
    fake.result.flags = KV_RESULT_ELSE;
    fake.result.status = KV_TXN_TOO_LARGE;
    response = post("{\"then\":[]}");
    cr_assert_eq(response->status, 413);
    cr_assert_not_null(strstr(body_of(response), ",\"branch\":\"else\",\"operation\":1}}"));
}

Test(http_txn, a_repeat_is_marked_and_may_have_lost_its_results)
{
    fake.result.flags = KV_RESULT_REPLAYED;
    struct response *response =
        request("POST", "/v1/txn", "Idempotency-Key: once\r\n",
                "{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"\"}]}");
    cr_assert(fake.write_was_keyed);
    cr_assert_str_eq(header(response, "Trilith-Replayed"), "true");
    cr_assert_str_eq(body_of(response), "{\"succeeded\":true,\"revision\":12,\"results\":null}\n");
    fake.result.status = KV_KEY_REUSED;
    cr_assert_eq(post("{}")->status, 409);
    fake.result.status = KV_TOO_MANY_RECORDS;
    cr_assert_eq(post("{}")->status, 429);
}

Test(http_txn, an_empty_transaction_gets_a_response)
{
    struct response *response = post("{}");
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(body_of(response), "{\"succeeded\":true,\"revision\":12,\"results\":[]}\n");
}

Test(http_txn, failures_of_the_node_are_returned_as_for_other_writes)
{
    fake.write_err = TL_ERR_UNKNOWN;
    cr_assert_eq(post("{}")->status, 504);
    fake.write_err = TL_OK;
    fake.write_refusal = TL_ERR_FULL;
    cr_assert_eq(request("POST", "/v1/txn", "", "{}")->status, 429);
}

Test(http_txn, what_is_no_transaction_is_refused_with_the_place)
{
#define WHOLE "a transaction must be an object with if, then and else"
    static const struct {
        const char *body;
        const char *message;
    } cases[] = {
        {"[]", WHOLE},
        {"{\"wh\\\"n\":[]}", "wh??n is unknown; a transaction has if, then and else"},
        {"{\"then\":[],\"then\":[]}", "then is repeated"},
        {"{\"then\":{}}", "then must be an array"},
        {"{\"then\":[1]}", "then[0]: the element must be an object"},
        {"{\"then\":[{\"op\":\"get\",\"key\":\"a\"},{}]}", "then[1]: op is missing"},
        {"{\"then\":[{\"op\":\"set\",\"key\":\"a\"}]}",
         "then[0]: op must be put, get, delete, append or incr"},
        {"{\"then\":[{\"op\":1,\"key\":\"a\"}]}", "then[0]: op must be a string"},
        {"{\"then\":[{\"op\":\"get\",\"op\":\"get\"}]}", "then[0]: op is repeated"},
        {"{\"then\":[{\"op\":\"get\",\"name\":\"a\"}]}", "then[0]: name is unknown"},
        {"{\"then\":[{\"op\":\"get\",\"key\":\"a\",\"by\":1}]}",
         "then[0]: by is not allowed in this kind of element"},
        {"{\"then\":[{\"op\":\"get\"}]}", "then[0]: key is missing"},
        {"{\"then\":[{\"op\":\"get\",\"key\":\"\"}]}", "then[0]: the key is empty"},
        {"{\"then\":[{\"op\":\"get\",\"key\":\"a\",\"key_encoding\":\"hex\"}]}",
         "then[0]: key_encoding is not utf-8 or base64"},
        {"{\"then\":[{\"op\":\"put\",\"key\":\"a\"}]}", "then[0]: value is missing"},
        {"{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":7}]}",
         "then[0]: value must be a string"},
        {"{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"A\",\"encoding\":\"base64\"}]}",
         "then[0]: value is malformed base64"},
        {"{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"\",\"content_type\":\"text\"}]}",
         "then[0]: content_type must be type/subtype with at most 255 bytes"},
        {"{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"\","
         "\"content_type\":\"a/b;\\r\\nSet-Cookie: c=d\"}]}",
         "then[0]: content_type must be type/subtype with at most 255 bytes"},
        {"{\"else\":[{\"op\":\"incr\",\"key\":\"a\",\"by\":1.5}]}",
         "else[0]: by must be a 64-bit integer"},
        {"{\"else\":[{\"op\":\"incr\",\"key\":\"a\",\"by\":9223372036854775808}]}",
         "else[0]: by must be a 64-bit integer"},
        {"{\"if\":[{\"key\":\"a\"}]}",
         "if[0]: a condition must have one of revision, version, value and exists"},
        {"{\"if\":[{\"key\":\"a\",\"revision\":-1}]}",
         "if[0]: revision must be an integer from 0 to 2^64 - 1"},
        {"{\"if\":[{\"key\":\"a\",\"version\":1e3}]}",
         "if[0]: version must be an integer from 0 to 2^64 - 1"},
        {"{\"if\":[{\"key\":\"a\",\"exists\":1}]}", "if[0]: exists must be true or false"},
        {"{\"if\":[{\"key\":\"a\",\"exists\":true,\"version\":1}]}",
         "if[0]: exists is not allowed in this kind of element"},
        {"{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"\"},{\"op\":\"get\",\"key\":\"a\"},"
         "{\"op\":\"delete\",\"key\":\"a\"}]}",
         "then[2]: an earlier operation writes the same key"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        assert_refused(cases[i].body, 400, "bad_request", cases[i].message);
    }
    assert_refused("{\"then\":[}", 400, "invalid_json",
                   "the body is not valid JSON at line 1, column 10");
    assert_refused(NULL, 400, "invalid_json",
                   "the body is not valid JSON at line 1, column 1: it is empty");
    assert_refused("{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"[\","
                   "\"content_type\":\"application/json\"}]}",
                   400, "invalid_json",
                   "then[0]: content_type is application/json, but the value is not valid JSON "
                   "at line 1, column 2: it is cut off");
}

/* Posts a transaction of `count` puts, whose keys are the prefix and a number. */
static struct response *post_puts(const char *prefix, uint32_t count, size_t value_bytes)
{
    static char value[TEST_VALUE_BYTES_MAX];
    memset(value, 'x', sizeof value);
    buf_release(TL_TAKE(&results));
    json_t *puts = json_array();
    for (uint32_t i = 0; i < count; i++) {
        json_t *put = json_pack("{s:s,s:o,s:s%}", "op", "put", "key",
                                json_sprintf("%s%04u", prefix, i), "value", value, value_bytes);
        cr_assert_eq(json_array_append_new(puts, put), 0);
        add_result(&(struct txn_result){.status = KV_CREATED, .revision = 12, .version = 1});
    }
    json_t *root = json_pack("{s:o}", "then", puts);
    char *body = json_dumps(root, JSON_COMPACT);
    struct response *response = request("POST", "/v1/txn", "", body);
    free(body);
    json_decref(root);
    return response;
}

static void assert_failure(struct response *response, int status, const char *text)
{
    cr_assert_eq(response->status, status);
    cr_assert_not_null(strstr(body_of(response), text), "%s", body_of(response));
}

Test(http_txn, lists_have_their_limit)
{
    fake.formats = FORMATS_OLDEST;
    const uint32_t counts[] = {TXN_LIST_MAX, TXN_LIST_MAX + 1, TXN_COMPOUND_LIST_MAX};
    for (size_t i = 0; i < TL_COUNT_OF(counts); i++) {
        cr_assert_eq(post_puts("k", counts[i], 1)->status, 200);
        cr_assert_eq(fake.command.is_compound, counts[i] > TXN_LIST_MAX);
        txn_destroy(TL_TAKE(&txn));
        cr_assert_eq(txn_decode(fake.command.value, &txn), TL_OK);
        cr_assert_eq(txn->ops_count[TXN_THEN], counts[i]);
        cr_assert(bytes_equal(txn->ops[TXN_THEN][0].key, bytes_of("k0000")));
    }
    assert_failure(post_puts("k", TXN_COMPOUND_LIST_MAX + 1, 1), 400,
                   "then[1024]: the list has more than 1024 elements");
}

Test(http_txn, the_keys_and_values_have_their_limit)
{
    /* The transaction has a header of 8 bytes, and each put one of 20 bytes and a key of 5. */
    const size_t value_bytes = TXN_EXTENDED_BYTES_MAX / 512 - 25;
    cr_assert_eq(post_puts("k", 512, value_bytes - 1)->status, 200);
    assert_failure(post_puts("k", 512, value_bytes), 413, "more than 2 MiB");
}

Test(http_txn, across_tablets_each_tablet_has_a_limit)
{
    fake_shard();
    for (uint32_t count = 250; count <= 260; count += 10) {
        json_t *conditions = json_pack("[{s:s,s:b}]", "key", "{other}", "exists", true);
        static char value[4096];
        memset(value, 'x', sizeof value);
        for (uint32_t i = 0; i < count; i++) {
            json_t *condition = json_pack("{s:s,s:s%}", "key", "{t}", "value", value, sizeof value);
            cr_assert_eq(json_array_append_new(conditions, condition), 0);
        }
        json_t *root = json_pack("{s:o}", "if", conditions);
        char *body = json_dumps(root, JSON_COMPACT);
        assert_failure(post(body), count == 250 ? 200 : 413,
                       count == 250 ? "succeeded" : "more than 1 MiB in one tablet");
        free(body);
        json_decref(root);
    }
}

Test(http_txn, only_long_lists_across_tablets_need_format_9)
{
    fake.formats = FORMATS_LONG_PARTS - 1;
    fake_shard();
    cr_assert_eq(post_puts("{t}", TXN_COMPOUND_LIST_MAX, 1)->status, 200);
    cr_assert_eq(post_puts("k", TXN_LIST_MAX, 1)->status, 200);
    assert_failure(post_puts("k", TXN_LIST_MAX + 1, 1), 503, "not_enabled");
    fake.formats = FORMATS_LONG_PARTS;
    cr_assert_eq(post_puts("k", TXN_LIST_MAX + 1, 1)->status, 200);
}

Test(http_txn, a_failure_in_the_conditions_names_no_operation)
{
    fake.result.status = KV_TXN_TOO_LARGE;
    fake.result.failed_position = TXN_FAILED_IN_CONDITIONS;
    struct response *response = post("{}");
    assert_failure(response, 413, "compare more than 4 MiB");
    cr_assert_null(strstr(body_of(response), "\"operation\""));
}

/* Posts a transaction that puts a value of `value_bytes`, with the body padded to `bytes` with
 * spaces. */
static struct response *post_large(size_t value_bytes, size_t bytes)
{
    static const char head[] = "{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"";
    char *body = malloc(bytes + 1);
    memset(body, ' ', bytes);
    body[bytes] = 0;
    memcpy(body, head, sizeof head - 1);
    memset(body + sizeof head - 1, 'x', value_bytes);
    memcpy(body + sizeof head - 1 + value_bytes, "\"}]}", 4);
    struct response *response = request("POST", "/v1/txn", "", body);
    free(body);
    return response;
}

Test(http_txn, sizes_have_their_limits)
{
    add_result(&(struct txn_result){.status = KV_CREATED, .revision = 12, .version = 1});
    cr_assert_eq(post_large(TEST_VALUE_BYTES_MAX, HTTP_TXN_BODY_BYTES_MAX)->status, 200);
    struct response *response = post_large(TEST_VALUE_BYTES_MAX + 1, TXN_BYTES_MAX);
    cr_assert_eq(response->status, 413);
    cr_assert_not_null(strstr(body_of(response), "value_too_large"));
    response = post_large(1, HTTP_TXN_BODY_BYTES_MAX + 1);
    cr_assert_eq(response->status, 413);
    cr_assert_not_null(strstr(body_of(response), "txn_too_large"));
    response = post_large(1, HTTP_TXN_BODY_BYTES_MAX + HTTP_BODY_OVERHEAD_BYTES + 1);
    assert_failure(response, 413, "4 MiB for a transaction");
}

Test(http_txn, only_post_without_parameters_and_conditions)
{
    struct response *response = request("GET", "/v1/txn", "", NULL);
    cr_assert_eq(response->status, 405);
    cr_assert_str_eq(header(response, "Allow"), "POST");
    cr_assert_eq(request("POST", "/v1/txn?consistency=local", "", "{}")->status, 400);
    cr_assert_eq(request("POST", "/v1/txn", "If-Match: \"1\"\r\n", "{}")->status, 400);
    cr_assert_eq(request("POST", "/v1/txn", "Trilith-Causal-Token: x\r\n", "{}")->status, 400);
}

Test(http_txn, results_that_are_not_those_of_the_operations_are_no_outcome)
{
    add_result(&(struct txn_result){.status = KV_NOT_FOUND});
    cr_assert_eq(
        post("{\"then\":[{\"op\":\"get\",\"key\":\"a\"},{\"op\":\"get\",\"key\":\"b\"}]}")->status,
        504);
    cr_assert_eq(post("{}")->status, 504);
}

/* ---- large responses, which are built over several loop iterations ---- */

/* A large value size that leaves a partial last chunk and a partial base64 group when encoded. */
#define LARGE_BYTES (3000001u)
#define GET_THREE                                                               \
    "{\"then\":[{\"op\":\"get\",\"key\":\"a\"},{\"op\":\"get\",\"key\":\"b\"}," \
    "{\"op\":\"get\",\"key\":\"c\"}]}"

/* Returns a large text with escapes and multibyte characters at all alignments, to test JSON
 * encoding in chunks. */
static struct bytes large_text(void)
{
    static const char *const parts[] = {
        "\"",         "\\", "\n", "\x01", "\x7f", "\xc3\xa9", "\xe2\x82\xac", "\xf0\x9f\x98\x80",
        "plain text "};
    static uint8_t text[LARGE_BYTES];
    struct prng prng;
    prng_init(&prng, 1);
    size_t count = 0;
    while (LARGE_BYTES - count > 16) {
        const char *part = parts[prng_below(&prng, TL_COUNT_OF(parts))];
        memcpy(text + count, part, strlen(part));
        count += strlen(part);
    }
    memset(text + count, 'z', LARGE_BYTES - count);
    return bytes_make(text, LARGE_BYTES);
}

static struct bytes large_binary(void)
{
    static uint8_t bytes[LARGE_BYTES];
    struct prng prng;
    prng_init(&prng, 2);
    for (size_t i = 0; i < LARGE_BYTES; i++) bytes[i] = (uint8_t)prng_next(&prng);
    return bytes_make(bytes, LARGE_BYTES);
}

static void print_json(FILE *file, struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        uint8_t byte = text.data[i];
        if (byte < 0x20) {
            (void)fprintf(file, "\\u%04x", byte);
            continue;
        }
        if (byte == '"' || byte == '\\') (void)fputc('\\', file);
        (void)fputc(byte, file);
    }
}

static void print_base64(FILE *file, struct bytes bytes)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    uint32_t bits = 0;
    uint32_t bits_count = 0;
    for (size_t i = 0; i < bytes.count; i++) {
        bits = bits << 8 | bytes.data[i];
        for (bits_count += 8; bits_count >= 6; bits_count -= 6) {
            (void)fputc(digits[bits >> (bits_count - 6) & 63], file);
        }
    }
    if (bits_count > 0) (void)fputc(digits[bits << (6 - bits_count) & 63], file);
    for (size_t i = bytes.count; i % 3 != 0; i++) (void)fputc('=', file);
}

static void add_large_results(void)
{
    results = buf_create(2 * LARGE_BYTES + 4096);
    add_result(&(struct txn_result){.status = KV_FOUND,
                                    .revision = 3,
                                    .version = 1,
                                    .content_type = bytes_of("text/plain"),
                                    .value = large_text()});
    add_result(&(struct txn_result){
        .status = KV_FOUND, .revision = 4, .version = 2, .value = large_binary()});
    add_result(&(struct txn_result){.status = KV_NOT_FOUND});
}

/* Sends a request, and runs the server until it pauses in building the response. Returns the
 * connection. */
static int begin_large(const void *data, size_t count)
{
    int fd = client_connect();
    client_send(fd, data, count);
    for (int i = 0; i < 100 && server_paused() == NULL; i++) server_turn();
    cr_assert_not_null(server_paused(), "it was made in one turn");
    cr_assert_not(server_paused()->has_responded);
    cr_assert_eq(uv_backend_timeout(server_loop()), 0, "the loop would sleep");
    return fd;
}

static int post_large_results(void)
{
    char text[512];
    int count = snprintf(text, sizeof text,
                         "POST /v1/txn HTTP/1.1\r\nHost: t\r\nContent-Length: %zu\r\n\r\n%s",
                         strlen(GET_THREE), GET_THREE);
    return begin_large(text, (size_t)count);
}

static void assert_large_response(int fd)
{
    char *expected = NULL;
    size_t expected_bytes = 0;
    FILE *file = open_memstream(&expected, &expected_bytes);
    (void)fputs("{\"succeeded\":true,\"revision\":12,\"results\":["
                "{\"op\":\"get\",\"key\":\"a\",\"exists\":true,\"value\":\"",
                file);
    print_json(file, large_text());
    (void)fputs(
        "\",\"encoding\":\"utf-8\",\"content_type\":\"text/plain\",\"revision\":3,\"version\":1},"
        "{\"op\":\"get\",\"key\":\"b\",\"exists\":true,\"value\":\"",
        file);
    print_base64(file, large_binary());
    (void)fputs("\",\"encoding\":\"base64\",\"revision\":4,\"version\":2},"
                "{\"op\":\"get\",\"key\":\"c\",\"exists\":false}]}\n",
                file);
    (void)fclose(file);
    struct response *response = client_receive(fd, false);
    cr_assert_eq(response->status, 200);
    cr_assert_eq(strtoul(header(response, "Content-Length"), NULL, 10), expected_bytes);
    char *body = malloc(expected_bytes);
    cr_assert_eq(client_receive_bytes(fd, body, expected_bytes), expected_bytes);
    size_t same = 0;
    while (same < expected_bytes && body[same] == expected[same]) same++;
    cr_assert_eq(same, expected_bytes, "byte %zu of %zu", same, expected_bytes);
    free(body);
    free(expected);
}

static void assert_other_is_served_meanwhile(void)
{
    static const char get[] = "GET /v1/kv/other HTTP/1.1\r\nHost: t\r\n\r\n";
    int fd = client_connect();
    client_send(fd, get, sizeof get - 1);
    char byte;
    for (int i = 0; i < 100 && recv(fd, &byte, 1, MSG_DONTWAIT | MSG_PEEK) < 1; i++) server_turn();
    cr_assert_not_null(server_paused(), "it had to wait for the large one");
    cr_assert_not(server_paused()->has_responded);
    cr_assert_eq(client_receive(fd, true)->status, 404);
    (void)close(fd);
}

Test(http_txn, large_results_are_exact_while_others_are_served)
{
    add_large_results();
    int fd = post_large_results();
    /* Overwrite the node's results to check that the server has copied them. */
    memset(results->data, 0xee, results->count);
    assert_other_is_served_meanwhile();
    assert_large_response(fd);
    (void)close(fd);
}

Test(http_txn, large_results_in_a_buffer_of_their_own_are_held_and_not_copied)
{
    add_large_results();
    fake.result.results_buf = results;
    int fd = post_large_results();
    cr_assert_eq(results->refs_count, 2);
    assert_other_is_served_meanwhile();
    assert_large_response(fd);
    (void)close(fd);
    for (int i = 0; i < 100 && server->connections_count > 0; i++) server_turn();
    cr_assert_eq(results->refs_count, 1);
}

static void assert_nothing_is_left(void)
{
    for (int i = 0; i < 1000 && server->connections_count > 0; i++) server_turn();
    cr_assert_eq(server->connections_count, 0);
    cr_assert_null(server_paused());
    cr_assert_eq(results->refs_count, 1);
    cr_assert_not_null(
        strstr(body_of(request("GET", "/metrics", "", NULL)), "\ntrilith_http_waiting 0\n"));
    cr_assert_eq(uv_is_active((const uv_handle_t *)&server->busy), 0, "the loop would not sleep");
}

Test(http_txn, client_that_goes_while_a_large_response_is_made_leaves_nothing)
{
    add_large_results();
    fake.result.results_buf = results;
    (void)close(post_large_results());
    assert_nothing_is_left();
}

Test(http_txn, client_that_goes_in_the_middle_of_a_large_response_leaves_nothing)
{
    add_large_results();
    fake.result.results_buf = results;
    int fd = post_large_results();
    static char some[300000];
    cr_assert_eq(client_receive_bytes(fd, some, sizeof some), sizeof some);
    (void)close(fd);
    assert_nothing_is_left();
}
