/* Tests that every value that the API stores can be read and written back. */

#include <stdio.h>

#include "http_client.h"
#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"

#define JSON_TYPE "Content-Type: application/json\r\n"
#define APPEND_IN_TXN                                               \
    "{\"then\":[{\"op\":\"append\",\"key\":\"k\",\"value\":\"%s\"," \
    "\"content_type\":\"application/json\"}]}"

static void begin(void)
{
    server_begin();
    server->options.value_bytes_max = 4 * JSON_DEPTH_MAX;
}

TestSuite(http_round_trip, .init = begin, .fini = server_end);

/* Returns JSON text of `depth` nested arrays, in a static buffer. */
static const char *nested(size_t depth)
{
    static char text[2 * (JSON_DEPTH_MAX + 1) + 1];
    memset(text, '[', depth);
    memset(text + depth, ']', depth);
    text[2 * depth] = '\0';
    return text;
}

Test(http_round_trip, an_append_cannot_nest_an_array_deeper_than_a_put_accepts)
{
    const char *target = "/v1/kv/k?op=append";
    struct response *response = request("POST", target, JSON_TYPE, nested(JSON_DEPTH_MAX));
    expect_failure(response, 400, "invalid_json");
    cr_assert_not_null(strstr(body_of(response), "2,047"));
    expect_untouched();
    cr_assert_eq(request("POST", target, JSON_TYPE, nested(JSON_DEPTH_MAX - 1))->status, 201);
    cr_assert_eq(request("PUT", "/v1/kv/k", JSON_TYPE, nested(JSON_DEPTH_MAX))->status, 201);
}

Test(http_round_trip, an_append_in_a_transaction_has_the_same_limit)
{
    char body[3 * JSON_DEPTH_MAX];
    (void)snprintf(body, sizeof body, APPEND_IN_TXN, nested(JSON_DEPTH_MAX));
    expect_failure(request("POST", "/v1/txn", "", body), 400, "invalid_json");
    expect_untouched();
    fake.result = (struct kv_result){.status = KV_TXN};
    (void)snprintf(body, sizeof body, APPEND_IN_TXN, nested(JSON_DEPTH_MAX - 1));
    cr_assert_eq(request("POST", "/v1/txn", "", body)->status, 200);
}

Test(http_round_trip, key_value_store_accepts_the_deepest_value_that_it_returns)
{
    char body[3 * JSON_DEPTH_MAX];
    (void)snprintf(body, sizeof body, "{\"value\":%s}", nested(JSON_DEPTH_MAX + 1));
    cr_assert_eq(request("PUT", "/key-value-store/k", "", body)->status, 400);
    expect_untouched();
    (void)snprintf(body, sizeof body, "{\"value\":%s}", nested(JSON_DEPTH_MAX));
    cr_assert_eq(request("PUT", "/key-value-store/k", "", body)->status, 201);
}

static void expect_limit(const struct response *response)
{
    cr_assert_eq(response->status, 400);
    cr_assert_not_null(strstr(body_of(response), "2,048 levels"), "%s", body_of(response));
}

Test(http_round_trip, the_refusal_of_deep_json_names_the_limit)
{
    char body[3 * JSON_DEPTH_MAX];
    const char *deep = nested(JSON_DEPTH_MAX + 1);
    expect_limit(request("PUT", "/v1/kv/k", JSON_TYPE, deep));
    expect_limit(request("POST", "/v1/txn", "", deep));
    (void)snprintf(body, sizeof body,
                   "{\"then\":[{\"op\":\"put\",\"key\":\"k\",\"value\":\"%s\","
                   "\"content_type\":\"application/json\"}]}",
                   deep);
    expect_limit(request("POST", "/v1/txn", "", body));
    (void)snprintf(body, sizeof body, "{\"value\":%s}", deep);
    expect_limit(request("PUT", "/key-value-store/k", "", body));
    cr_assert_null(strstr(body_of(request("PUT", "/v1/kv/k", JSON_TYPE, "[[}")), "levels"));
}

/* A transaction must trim its content types. With a leading blank, the state machine would not
 * recognize the JSON type and would append raw bytes to the value. */
Test(http_round_trip, a_transaction_stores_a_content_type_as_a_header_would)
{
    struct txn *txn;
    fake.result = (struct kv_result){.status = KV_TXN};
    (void)request("POST", "/v1/txn", "",
                  "{\"then\":[{\"op\":\"put\",\"key\":\"k\",\"value\":\"[]\","
                  "\"content_type\":\" application/json\\t\"}]}");
    cr_assert_eq(txn_decode(fake.command.value, &txn), TL_OK);
    cr_assert(bytes_equal(txn->ops[TXN_THEN][0].content_type, bytes_of("application/json")));
    txn_destroy(txn);
}
