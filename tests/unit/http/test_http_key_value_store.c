/* Tests of the exact statuses and bodies of /key-value-store/{key} and /key-value-store-shard. */

#include <unistd.h>
#include <stdio.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"

#define KEY "/key-value-store/k"
#define SHARD "/key-value-store-shard/"
#define ROW_POSITION ",\"version\":\"1500\",\"causal-metadata\":\"1500\",\"shard-id\":1}"
#define WRITE_POSITION ",\"version\":\"2000\",\"causal-metadata\":\"2000\",\"shard-id\":1}"
#define ERROR_OF(method, text) "{\"error\":\"" text "\",\"message\":\"Error in " method "\"}"
#define ABSENT(method) \
    "{\"doesExist\":false,\"error\":\"Key does not exist\",\"message\":\"Error in " method "\"}"

TestSuite(http_key_value_store, .init = server_begin, .fini = server_end);

/* ---- reading and writing single keys ---- */

Test(http_key_value_store, put_reports_whether_the_key_existed)
{
    struct response *response =
        expect_json("PUT", KEY, "{\"value\": [1, {\"a\" : 2.50}] , \"causal-metadata\": \"\"}", 201,
                    "{\"message\":\"Added successfully\",\"replaced\":false" WRITE_POSITION);
    cr_assert_str_eq(header(response, "ETag"), "\"12\"");
    cr_assert_not_null(header(response, "Server-Timing"));
    cr_assert_eq(fake.command.type, COMMAND_PUT);
    cr_assert(bytes_equal(fake.command.key, bytes_of("k")));
    cr_assert(bytes_equal(fake.command.value, bytes_of("[1, {\"a\" : 2.50}]")), "not as it came");
    cr_assert(bytes_equal(fake.command.content_type, bytes_of("application/json")));
    cr_assert(fake.command.value_is_json);
    cr_assert_eq(fake.command.causal_token_us, 0);
    fake.result.status = KV_REPLACED;
    expect_json("PUT", KEY, "{\"value\":null}", 200,
                "{\"message\":\"Updated successfully\",\"replaced\":true" WRITE_POSITION);
    cr_assert(bytes_equal(fake.command.value, bytes_of("null")));
}

Test(http_key_value_store, delete_confirms_or_404)
{
    fake.result.status = KV_DELETED;
    expect_json("DELETE", KEY, NULL, 200,
                "{\"doesExist\":true,\"message\":\"Deleted successfully\"" WRITE_POSITION);
    cr_assert_eq(fake.command.type, COMMAND_DELETE);
    fake.result.status = KV_NOT_FOUND;
    expect_json("DELETE", KEY, "{\"causal-metadata\":null}", 404, ABSENT("DELETE"));
}

Test(http_key_value_store, get_gives_the_value_as_it_is)
{
    fake_set_row("k", "application/json", bytes_of("{\"b\": 1,  \"a\":\"\\u00e9\"}"), 5);
    struct response *response =
        expect_json("GET", KEY, NULL, 200,
                    "{\"doesExist\":true,\"message\":\"Retrieved successfully\","
                    "\"value\":{\"b\": 1,  \"a\":\"\\u00e9\"}" ROW_POSITION);
    cr_assert_str_eq(header(response, "ETag"), "\"5\"");
    cr_assert_eq(fake.seen_read.consistency, NODE_LINEARIZABLE);
    cr_assert(fake.seen_read.awaits_leader);
    expect_json("GET", "/key-value-store/other", NULL, 404, ABSENT("GET"));
}

Test(http_key_value_store, head_has_the_headers_of_get)
{
    fake_set_row("k", "application/json", bytes_of("1"), 5);
    size_t count = request("GET", KEY, "", NULL)->body_bytes;
    struct response *response = request("HEAD", KEY, "", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_eq(strtoul(header(response, "Content-Length"), NULL, 10), count);
    cr_assert_eq(request("HEAD", "/key-value-store/other", "", NULL)->status, 404);
}

Test(http_key_value_store, get_gives_the_later_metadata)
{
    static const char begin[] =
        "{\"doesExist\":true,\"message\":\"Retrieved successfully\",\"value\":1,"
        "\"version\":\"1500\",\"causal-metadata\":\"";
    static const char *const metadata[][2] = {
        {"\"1499\"", "1500"},
        {"\"1501\"", "1501"},
        {"\"\"", "1500"},
        {"null", "1500"},
        {"1797840968868835", "1797840968868835"},
        {"\"18446744073709551615\"", "18446744073709551615"},
    };
    fake_set_row("k", "application/json", bytes_of("1"), 5);
    for (size_t i = 0; i < TL_COUNT_OF(metadata); i++) {
        char body[128];
        char expected[256];
        (void)snprintf(body, sizeof body, "{\"causal-metadata\": %s }", metadata[i][0]);
        (void)snprintf(expected, sizeof expected, "%s%s\",\"shard-id\":1}", begin, metadata[i][1]);
        expect_json("GET", KEY, body, 200, expected);
        cr_assert_eq(fake.seen_read.causal_token_us, 0, "no read waits for metadata");
    }
}

Test(http_key_value_store, values_of_other_families)
{
    fake_set_row("k", "text/plain", bytes_of("a \"b\"\n"), 5);
    expect_json("GET", KEY, NULL, 200,
                "{\"doesExist\":true,\"message\":\"Retrieved successfully\","
                "\"value\":\"a \\\"b\\\"\\u000a\"" ROW_POSITION);
    fake_set_row("k", "", bytes_of("\xff"), 5);
    expect_json("GET", KEY, NULL, 409, ERROR_OF("GET", "not_text"));
}

Test(http_key_value_store, errors_come_in_their_order)
{
    char long_key[KEY_BYTES_MAX];
    (void)snprintf(long_key, sizeof long_key, "/key-value-store/%051d", 0);
    const struct {
        const char *method;
        const char *target;
        const char *body;
        int status;
        const char *expected;
    } errors[] = {
        {"POST", "/key-value-store/a/b", "{", 404, ERROR_OF("POST", "Path does not exist")},
        {"POST", "/key-value-store/", "{", 405, ERROR_OF("POST", "This method is unsupported.")},
        {"PATCH", KEY, "{", 405, ERROR_OF("PATCH", "This method is unsupported.")},
        {"PUT", "/key-value-store/", "{", 400, ERROR_OF("PUT", "Key not specified")},
        {"GET", "/key-value-store", NULL, 400, ERROR_OF("GET", "Key not specified")},
        {"DELETE", "/key-value-store/", NULL, 400, ERROR_OF("DELETE", "Key not specified")},
        {"PUT", long_key, "{", 400, ERROR_OF("PUT", "Body is not valid JSON")},
        {"GET", long_key, "x", 400, ERROR_OF("GET", "Body is not valid JSON")},
        {"PUT", long_key, "{\"causal-metadata\":1}", 400, ERROR_OF("PUT", "Value is missing")},
        {"PUT", KEY, NULL, 400, ERROR_OF("PUT", "Value is missing")},
        {"PUT", long_key, "{\"value\":1,\"causal-metadata\":1}", 400,
         ERROR_OF("PUT", "Key is too long")},
        {"GET", long_key, "{\"causal-metadata\":1}", 400, ERROR_OF("GET", "Key is too long")},
        {"DELETE", KEY, "{\"causal-metadata\":-1}", 400,
         ERROR_OF("DELETE", "Causal metadata is not valid")},
    };
    for (size_t i = 0; i < TL_COUNT_OF(errors); i++) {
        expect_json(errors[i].method, errors[i].target, errors[i].body, errors[i].status,
                    errors[i].expected);
    }
    expect_untouched();
}

Test(http_key_value_store, other_methods_and_paths)
{
    struct response *response = request("POST", KEY, "", "{}");
    cr_assert_str_eq(header(response, "Allow"), "GET, HEAD, PUT, DELETE");
    expect_json("get", KEY, NULL, 405,
                ERROR_OF("an unknown method", "This method is unsupported."));
    expect_json("P\xff\"T", KEY, NULL, 405,
                ERROR_OF("an unknown method", "This method is unsupported."));
    static const char *const paths[] = {
        "/key-value-store//",        "/key-value-store/a/",    "/key-value-store//a",
        "/key-value-stores",         "/key-value-store-shard", SHARD,
        SHARD "shard-ids/",          SHARD "shard-id-members", SHARD "shard-id-members/",
        SHARD "shard-id-members/1/", SHARD "add-member",       SHARD "other"};
    for (size_t i = 0; i < TL_COUNT_OF(paths); i++) {
        expect_json("GET", paths[i], NULL, 404, ERROR_OF("GET", "Path does not exist"));
    }
    expect_untouched();
}

Test(http_key_value_store, keys_have_up_to_fifty_code_points)
{
    static const char *const points[] = {"a",   "%C3%A9", "\xe2\x82\xac", "%F0%9f%98%80",
                                         "%2F", "%00"};
    for (size_t i = 0; i < TL_COUNT_OF(points); i++) {
        char target[1024] = "/key-value-store/";
        char *end = target + strlen(target);
        for (size_t j = 0; j < 50; j++) end = stpcpy(end, points[i]);
        expect_json("GET", target, NULL, 404, ABSENT("GET"));
        (void)stpcpy(end, points[i]);
        expect_json("GET", target, NULL, 400, ERROR_OF("GET", "Key is too long"));
    }
    cr_assert_eq(fake.reads_count, TL_COUNT_OF(points));
}

Test(http_key_value_store, keys_that_are_no_text)
{
    static char target[4096] = "/key-value-store/";
    expect_json("GET", "/key-value-store/%zz", NULL, 400,
                ERROR_OF("GET", "the path has a % that is not followed by two hex digits"));
    expect_json("GET", "/key-value-store/%", NULL, 400,
                ERROR_OF("GET", "the path has a % that is not followed by two hex digits"));
    static const char *const wrong[] = {"%FF", "\xff", "%C0%AF", "%ED%A0%80", "a%E2%82"};
    for (size_t i = 0; i < TL_COUNT_OF(wrong); i++) {
        char path[64];
        (void)snprintf(path, sizeof path, "/key-value-store/%s", wrong[i]);
        expect_json("GET", path, NULL, 400, ERROR_OF("GET", "Key is not UTF-8"));
    }
    memset(target + strlen(target), 'k', 3000);
    expect_json("GET", target, NULL, 400, ERROR_OF("GET", "Key is too long"));
    expect_untouched();
}

Test(http_key_value_store, bodies_that_are_no_json_objects)
{
    static const char *const wrong[] = {"{",
                                        "}",
                                        " ",
                                        "x",
                                        "[1]",
                                        "1",
                                        "null",
                                        "\"value\"",
                                        "{\"value\":1}x",
                                        "{\"value\":01}",
                                        "{\"value\":}",
                                        "{value:1}",
                                        "{'value':1}",
                                        "{\"value\":\"\xff\"}",
                                        "{\"value\":\"\\ud800\"}",
                                        "{\"value\":NaN}",
                                        "{\"value\":1,}",
                                        "\xef\xbb\xbf{\"value\":1}"};
    for (size_t i = 0; i < TL_COUNT_OF(wrong); i++) {
        expect_json("PUT", KEY, wrong[i], 400, ERROR_OF("PUT", "Body is not valid JSON"));
    }
    static char deep[TEST_VALUE_BYTES_MAX + 64];
    int count = snprintf(deep, sizeof deep, "{\"value\":");
    memset(deep + count, '[', TEST_VALUE_BYTES_MAX);
    expect_json("PUT", KEY, deep, 400, ERROR_OF("PUT", "Value " JSON_TOO_DEEP));
    expect_untouched();
}

Test(http_key_value_store, metadata_is_digits)
{
    static const char *const wrong[] = {"-1",          "1.5",
                                        "1e3",         "18446744073709551616",
                                        "true",        "{}",
                                        "[\"1\"]",     "\"a\"",
                                        "\"-1\"",      "\" 1\"",
                                        "\"1.5\"",     "\"0x1\"",
                                        "\"\\u0031\"", "\"18446744073709551616\""};
    for (size_t i = 0; i < TL_COUNT_OF(wrong); i++) {
        char body[128];
        (void)snprintf(body, sizeof body, "{\"value\":1,\"causal-metadata\":%s}", wrong[i]);
        expect_json("PUT", KEY, body, 400, ERROR_OF("PUT", "Causal metadata is not valid"));
        expect_json("GET", KEY, body, 400, ERROR_OF("GET", "Causal metadata is not valid"));
    }
    expect_untouched();
}

Test(http_key_value_store, of_one_name_the_last_field_counts)
{
    expect_json("PUT", KEY,
                "{\"value\":{\"value\":3},\"causal-metadata\":7,\"x\":[{\"value\":4}],"
                "\"causal-metadata\":\"8\",\"value\":\"}\\\"{\"}",
                201, "{\"message\":\"Added successfully\",\"replaced\":false" WRITE_POSITION);
    cr_assert(bytes_equal(fake.command.value, bytes_of("\"}\\\"{\"")));
}

/* Returns a JSON request body whose value takes `count` bytes, including the quotes. */
static const char *body_with(size_t count)
{
    static char body[TEST_VALUE_BYTES_MAX * 2];
    int head = snprintf(body, sizeof body, "{\"value\":\"");
    memset(body + head, 'v', count - 2);
    memcpy(body + head + count - 2, "\"}", 3);
    return body;
}

Test(http_key_value_store, values_have_a_limit)
{
    expect_json("PUT", KEY, body_with(TEST_VALUE_BYTES_MAX), 201,
                "{\"message\":\"Added successfully\",\"replaced\":false" WRITE_POSITION);
    cr_assert_eq(fake.command.value.count, TEST_VALUE_BYTES_MAX);
    struct response *response =
        expect_json("PUT", KEY, body_with(TEST_VALUE_BYTES_MAX + 1), 413,
                    ERROR_OF("PUT", "the value is larger than --max-value-size"));
    cr_assert_str_eq(header(response, "Trilith-Outcome"), "not_executed");
    cr_assert_eq(fake.writes_count, 1);
}

Test(http_key_value_store, bodies_have_a_limit_before_they_are_read)
{
    static char body[TEST_VALUE_BYTES_MAX + 64 * 1024 + 2];
    memset(body, '[', sizeof body - 1);
    expect_json("GET", KEY, body, 413,
                ERROR_OF("GET", "the value is larger than --max-value-size"));
    expect_untouched();
}

Test(http_key_value_store, a_cut_body_is_no_request)
{
    int fd = client_connect();
    static const char cut[] =
        "PUT " KEY " HTTP/1.1\r\nHost: test\r\nContent-Length: 12\r\n\r\n{\"value\":1";
    client_send(fd, cut, sizeof cut - 1);
    for (int i = 0; i < 20; i++) server_turn();
    (void)close(fd);
    for (int i = 0; i < 20; i++) server_turn();
    expect_untouched();
}

Test(http_key_value_store, headers_and_query_that_say_nothing)
{
    struct response *response =
        request("PUT", KEY "?consistency=strong&x=%zz",
                "Content-Type: nonsense\r\nContent-Encoding: gzip\r\n"
                "Trilith-Consistency: local\r\nTrilith-Causal-Token: 99\r\n",
                "{\"value\":1}");
    cr_assert_eq(response->status, 201, "%s", body_of(response));
    cr_assert_eq(fake.command.causal_token_us, 0);
}

Test(http_key_value_store, conditions_and_idempotency_keys_work)
{
    struct response *response =
        request("PUT", KEY, "If-Match: \"7\"\r\nIdempotency-Key: once\r\n", "{\"value\":1}");
    cr_assert_eq(response->status, 201);
    cr_assert_eq(fake.command.condition, CONDITION_REVISION);
    cr_assert_eq(fake.command.condition_revision, 7);
    cr_assert(fake.write_was_keyed);
    fake.result.flags = KV_RESULT_REPLAYED;
    fake.result.original_time_us = 1900;
    response =
        expect_json("PUT", KEY, "{\"value\":1}", 201,
                    "{\"message\":\"Added successfully\",\"replaced\":false,\"version\":\"1900\","
                    "\"causal-metadata\":\"1900\",\"shard-id\":1}");
    cr_assert_str_eq(header(response, "Trilith-Replayed"), "true");
    fake.result = (struct kv_result){.status = KV_CONDITION_FAILED, .revision = 9};
    response = expect_json("PUT", KEY, "{\"value\":1}", 412,
                           ERROR_OF("PUT", "the condition does not hold"));
    cr_assert_str_eq(header(response, "ETag"), "\"9\"");
    fake.result = (struct kv_result){.status = KV_CONDITION_FAILED};
    response =
        expect_json("DELETE", KEY, NULL, 412, ERROR_OF("DELETE", "the condition does not hold"));
    cr_assert_null(header(response, "ETag"));
    response = request("PUT", KEY, "If-Match: 7\r\n", "{\"value\":1}");
    cr_assert_eq(response->status, 400);
    cr_assert_eq(fake.writes_count, 4);
}

Test(http_key_value_store, without_a_quorum_the_shard_is_down)
{
    static const struct {
        enum tl_err err;
        const char *outcome;
    } failures[] = {{TL_ERR_NO_QUORUM, "not_executed"},
                    {TL_ERR_TIMEOUT, "not_executed"},
                    {TL_ERR_UNKNOWN, "unknown"}};
    for (size_t i = 0; i < TL_COUNT_OF(failures); i++) {
        fake.write_err = failures[i].err;
        struct response *response =
            expect_json("PUT", KEY, "{\"value\":1}", 503, ERROR_OF("PUT", "Shard is down"));
        cr_assert_str_eq(header(response, "Trilith-Outcome"), failures[i].outcome);
        cr_assert_not_null(header(response, "Retry-After"));
        expect_json("DELETE", KEY, NULL, 503, ERROR_OF("DELETE", "Shard is down"));
    }
    fake.read_err = TL_ERR_TIMEOUT;
    struct response *response =
        expect_json("GET", KEY, NULL, 503, ERROR_OF("GET", "Shard is down"));
    cr_assert_not_null(header(response, "Retry-After"));
    fake.write_err = TL_ERR_NO_SPACE;
    cr_assert_eq(request("PUT", KEY, "", "{\"value\":1}")->status, 507);
}

Test(http_key_value_store, requests_are_counted)
{
    (void)request("PUT", KEY, "", "{\"value\":1}");
    (void)request("PUT", KEY, "", "{");
    (void)request("GET", "/key-value-store/a/b", "", NULL);
    (void)request("GET", SHARD "shard-ids", "", NULL);
    const char *metrics = body_of(request("GET", "/metrics", "", NULL));
    static const char *const lines[] = {
        "method=\"PUT\",status=\"201\"} 1\n", "method=\"PUT\",status=\"400\"} 1\n",
        "method=\"GET\",status=\"404\"} 1\n", "method=\"GET\",status=\"200\"} 1\n"};
    for (size_t i = 0; i < TL_COUNT_OF(lines); i++) {
        char line[160];
        (void)snprintf(line, sizeof line,
                       "trilith_http_requests_total{family=\"key_value_store\",%s", lines[i]);
        cr_assert_not_null(strstr(metrics, line), "%s", line);
    }
}

/* ---- the endpoints for shards ---- */

Test(http_key_value_store, shards_as_they_are)
{
    expect_json("GET", SHARD "shard-ids", NULL, 200,
                "{\"message\":\"Shard IDs retrieved successfully\",\"shard-ids\":[1]}");
    expect_json("GET", SHARD "node-shard-id", NULL, 200,
                "{\"message\":\"Shard ID of the node retrieved successfully\",\"shard-id\":1}");
    expect_json("GET", SHARD "shard-id-members/1", NULL, 200,
                "{\"message\":\"Members of shard ID retrieved successfully\",\"shard-id-members\":"
                "[\"one.test:8081\",\"two.test:8082\",\"three.test:8083\"]}");
    fake.group.state.rows_count = 4000;
    expect_json("GET", SHARD "shard-id-key-count/1", NULL, 200,
                "{\"message\":\"Key count of shard ID retrieved successfully\","
                "\"shard-id-key-count\":4000}");
    cr_assert_eq(fake.seen_read.consistency, NODE_LINEARIZABLE);
    fake.read_err = TL_ERR_TIMEOUT;
    expect_json("GET", SHARD "shard-id-key-count/1", NULL, 503, ERROR_OF("GET", "Shard is down"));
    cr_assert_eq(request("HEAD", SHARD "shard-ids", "", NULL)->status, 200);
}

Test(http_key_value_store, shards_that_are_not)
{
    static const char *const ids[] = {"0", "2", "-1", "x", "%31", "18446744073709551617"};
    static const char *const names[] = {"shard-id-members", "shard-id-key-count"};
    for (size_t i = 0; i < TL_COUNT_OF(ids) * TL_COUNT_OF(names); i++) {
        char target[128];
        (void)snprintf(target, sizeof target, SHARD "%s/%s", names[i % 2], ids[i / 2]);
        expect_json("GET", target, NULL, 404, "{\"message\":\"ERROR: shard-id does not exist\"}");
    }
    expect_untouched();
}

Test(http_key_value_store, without_a_cluster_requests_get_503_at_their_deadline)
{
    fake.has_no_group = true;
    fake.status.groups_count = 0;
    fake.read_refusal = TL_ERR_STARTING;
    static const char *const targets[] = {SHARD "shard-ids", "/key-value-store-view", KEY};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        uint64_t begin_ns = uv_hrtime();
        expect_json("GET", targets[i], NULL, 503, ERROR_OF("GET", "Shard is down"));
        cr_assert_geq(uv_hrtime() - begin_ns, TEST_TIMEOUT_NS);
    }
}

Test(http_key_value_store, a_request_waits_for_the_cluster_to_form)
{
    static const char text[] = "GET " SHARD "shard-ids HTTP/1.1\r\nHost: a\r\n\r\n";
    fake.status.groups_count = 0;
    int fds[] = {client_connect(), client_connect()};
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) client_send(fds[i], text, strlen(text));
    while (server->exchanges_waiting_count < 2) server_turn();
    cr_assert_eq(request("GET", "/livez", "", NULL)->status, 200);
    close(fds[0]);
    fake_shard();
    cr_assert_str_eq(body_of(client_receive(fds[1], true)),
                     "{\"message\":\"Shard IDs retrieved successfully\",\"shard-ids\":[1,3]}");
    close(fds[1]);
}

Test(http_key_value_store, members_are_added_to_no_shard_twice)
{
    static const struct {
        const char *id;
        const char *body;
        int status;
        const char *expected;
    } cases[] = {
        {"1", "{\"socket-address\":\"two.test:8082\"}", 404,
         "{\"message\":\"Node already in shard 1\"}"},
        {"2", "{\"socket-address\":\"two.test:8082\"}", 401,
         "{\"message\":\"Trying to add to nonexistent shard\"}"},
        {"1", "{\"socket-address\":\"four.test:8084\"}", 404,
         ERROR_OF("PUT", "Socket address does not exist in the view")},
        {"1", "{\"socket-address\":8082}", 404, ERROR_OF("PUT", "Socket address wasn't sent")},
        {"1", NULL, 404, ERROR_OF("PUT", "Socket address wasn't sent")},
        {"2", "{", 400, ERROR_OF("PUT", "Body is not valid JSON")},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        char target[64];
        (void)snprintf(target, sizeof target, SHARD "add-member/%s", cases[i].id);
        expect_json("PUT", target, cases[i].body, cases[i].status, cases[i].expected);
    }
    expect_untouched();
}

Test(http_key_value_store, an_unsharded_store_is_not_resharded)
{
    expect_json("PUT", SHARD "reshard", "{\"shard-count\": 1}", 200,
                "{\"message\":\"Resharding done successfully\"}");
    cr_assert_eq(fake.reads_count, 1, "a quorum has to reply");
    expect_json("PUT", SHARD "reshard", "{\"shard-count\":2}", 400,
                "{\"message\":\"The store was formed without shards: "
                "export it and import it into a new one\"}");
    static const char *const wrong[] = {
        "0", "-1", "1.5", "\"1\"", "null", "[1]", "99999999999999999999"};
    for (size_t i = 0; i < TL_COUNT_OF(wrong); i++) {
        char body[64];
        (void)snprintf(body, sizeof body, "{\"shard-count\":%s}", wrong[i]);
        expect_json("PUT", SHARD "reshard", body, 400, ERROR_OF("PUT", "Shard count is not valid"));
    }
    expect_json("PUT", SHARD "reshard", NULL, 400, ERROR_OF("PUT", "Shard count is missing"));
    cr_assert_eq(fake.reads_count, 1);
    fake.read_err = TL_ERR_TIMEOUT;
    expect_json("PUT", SHARD "reshard", "{\"shard-count\":1}", 503,
                ERROR_OF("PUT", "Shard is down"));
}

Test(http_key_value_store, wrong_methods_of_shard_requests)
{
    struct response *response = expect_json("PUT", SHARD "shard-ids", "{", 405,
                                            ERROR_OF("PUT", "This method is unsupported."));
    cr_assert_str_eq(header(response, "Allow"), "GET, HEAD");
    response = expect_json("GET", SHARD "reshard", "{", 405,
                           ERROR_OF("GET", "This method is unsupported."));
    cr_assert_str_eq(header(response, "Allow"), "PUT");
}

/* ---- responses with --list-format string ---- */

TestSuite(http_string_lists, .init = server_begin_with_string_lists, .fini = server_end);

Test(http_string_lists, lists_and_shard_ids_are_strings)
{
    expect_json("GET", SHARD "shard-ids", NULL, 200,
                "{\"message\":\"Shard IDs retrieved successfully\",\"shard-ids\":\"1\"}");
    expect_json("GET", SHARD "node-shard-id", NULL, 200,
                "{\"message\":\"Shard ID of the node retrieved successfully\",\"shard-id\":\"1\"}");
    expect_json("GET", SHARD "shard-id-members/1", NULL, 200,
                "{\"message\":\"Members of shard ID retrieved successfully\",\"shard-id-members\":"
                "\"one.test:8081,two.test:8082,three.test:8083\"}");
    fake_set_row("k", "application/json", bytes_of("1"), 5);
    expect_json("GET", KEY, NULL, 200,
                "{\"doesExist\":true,\"message\":\"Retrieved successfully\",\"value\":1,"
                "\"version\":\"1500\",\"causal-metadata\":\"1500\",\"shard-id\":\"1\"}");
}

/* ---- requests to a node without a quorum ---- */

Test(http_key_value_store, kept_write_says_so)
{
    fake.is_alone = true;
    fake.result = (struct kv_result){.status = KV_CREATED, .time_us = 2000};
    struct response *response =
        expect_json("PUT", KEY, "{\"value\":1,\"causal-metadata\":\"1500\"}", 201,
                    "{\"message\":\"Added successfully\",\"replaced\":false" WRITE_POSITION);
    cr_assert_str_eq(header(response, "Trilith-Durability"), "tentative");
    cr_assert_null(header(response, "ETag"), "it has no revision yet");
    cr_assert_eq(fake.write_seen_us, 1500);
    response = request("PUT", KEY, "If-None-Match: *\r\n", "{\"value\":1}");
    cr_assert_eq(response->status, 201);
    cr_assert_null(header(response, "Trilith-Durability"), "a condition is the quorum's to judge");
    response = request("PUT", KEY, "Idempotency-Key: a\r\n", "{\"value\":1}");
    cr_assert_null(header(response, "Trilith-Durability"));
    response = request("PUT", "/v1/kv/k", "", "1");
    cr_assert_null(header(response, "Trilith-Durability"));
}

Test(http_key_value_store, read_without_a_quorum_shows_what_is_kept)
{
    struct outbox_entry kept = {.time_us = 2000};
    kept.command = (struct command){.type = COMMAND_PUT,
                                    .content_type = bytes_of("application/json"),
                                    .value = bytes_of("[2]")};
    fake_set_row("k", "application/json", bytes_of("1"), 5);
    fake.is_alone = true;
    fake.age_ms = 7900;
    struct response *response = request("GET", KEY, "", NULL);
    cr_assert_str_eq(header(response, "Trilith-Age"), "7");
    cr_assert_null(header(response, "Trilith-Durability"));
    fake.kept = &kept;
    response = expect_json(
        "GET", KEY, NULL, 200,
        "{\"doesExist\":true,\"message\":\"Retrieved successfully\",\"value\":[2]" WRITE_POSITION);
    cr_assert_str_eq(header(response, "Trilith-Durability"), "tentative");
    cr_assert_null(header(response, "ETag"));
    kept.command.type = COMMAND_DELETE;
    expect_json("GET", KEY, NULL, 404, ABSENT("GET"));
    response = request("GET", "/v1/kv/k", "", NULL);
    cr_assert_str_eq(body_of(response), "1", "not seen by /v1");
    cr_assert_null(header(response, "Trilith-Age"));
}

Test(http_key_value_store, a_tentative_write_is_seen_when_the_row_is_fetched)
{
    fake_shard();
    fake.status.groups_count = 1; /* Simulate that all tablets have moved to other nodes. */
    struct outbox_entry kept = {
        .time_us = 2000,
        .command = {.type = COMMAND_PUT,
                    .content_type = bytes_of("application/json"),
                    .value = bytes_of("[2]")},
    };
    fake.kept = &kept;
    struct response *response = request("GET", KEY, "", NULL);
    cr_assert_eq(fake.fetches_count, 1);
    cr_assert_eq(response->status, 200);
    cr_assert_not_null(strstr(body_of(response), "\"value\":[2]"));
    cr_assert_str_eq(header(response, "Trilith-Durability"), "tentative");
    cr_assert_eq(request("GET", "/v1/kv/k", "", NULL)->status, 404);
    fake_add_row("k", "1", 5);
    kept.command.type = COMMAND_DELETE;
    expect_json("GET", KEY, NULL, 404, ABSENT("GET"));
}
