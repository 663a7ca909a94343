/* Tests of the exact statuses and bodies of /kvs, and that malicious input does not reach the
 * node. */

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"

#define TIME "1256953732000417"
#define TIME_US 1256953732000417u
#define POSITION ",\"partition_id\":0,\"causal_payload\":\"" TIME "\",\"timestamp\":\"1256953732\""
#define ERROR_OF(text) "{\"msg\":\"error\",\"error\":\"" text "\"}"

static void begin(void)
{
    server_begin();
    fake.result.time_us = TIME_US;
}

TestSuite(http_kvs, .init = begin, .fini = server_end);

/* ---- reading and writing single keys ---- */

Test(http_kvs, put_reports_whether_the_key_existed)
{
    struct response *response =
        expect_json("PUT", "/kvs", "key=a_1&value=b+c%2B%C3%A9&causal_payload=", 201,
                    "{\"msg\":\"success\"" POSITION ",\"replaced\":0}");
    cr_assert_str_eq(header(response, "ETag"), "\"12\"");
    cr_assert_not_null(header(response, "Server-Timing"));
    cr_assert_eq(fake.command.type, COMMAND_PUT);
    cr_assert(bytes_equal(fake.command.key, bytes_of("a_1")));
    cr_assert(bytes_equal(fake.command.value, bytes_of("b c+\xc3\xa9")));
    cr_assert(bytes_equal(fake.command.content_type, bytes_of("text/plain; charset=utf-8")));
    cr_assert_not(fake.command.value_is_json);
    cr_assert_eq(fake.command.causal_token_us, 0);
    fake.result.status = KV_REPLACED;
    expect_json("PUT", "/kvs", "value=&key=a_1", 200,
                "{\"msg\":\"success\"" POSITION ",\"replaced\":1}");
    cr_assert_eq(fake.command.value.count, 0, "an empty value is one");
}

Test(http_kvs, get_gives_the_value_as_one_string)
{
    fake_set_row("k", "text/plain", bytes_of("a \"b\"\n"), 5);
    struct response *response = expect_json("GET", "/kvs?key=k&causal_payload=", NULL, 200,
                                            "{\"msg\":\"success\",\"value\":\"a \\\"b\\\"\\u000a\","
                                            "\"partition_id\":0,\"causal_payload\":\"1500\","
                                            "\"timestamp\":\"0\"}");
    cr_assert_str_eq(header(response, "ETag"), "\"5\"");
    cr_assert_eq(fake.seen_read.consistency, NODE_LINEARIZABLE);
    cr_assert_not(fake.seen_read.awaits_leader);
    fake_set_row("k", "application/json", bytes_of("\"b\""), 5);
    expect_json("GET", "/kvs", "key=k&causal_payload=1256953732.000417", 200,
                "{\"msg\":\"success\",\"value\":\"\\\"b\\\"\"" POSITION "}");
    expect_json("GET", "/kvs?key=other", NULL, 404, ERROR_OF("key does not exist"));
}

Test(http_kvs, value_of_another_family_that_is_no_text_is_409)
{
    fake_set_row("k", "image/png", bytes_of("\x89PNG"), 5);
    expect_json("GET", "/kvs?key=k", NULL, 409, ERROR_OF("not_text"));
}

Test(http_kvs, delete_confirms_or_404)
{
    fake.result.status = KV_DELETED;
    expect_json("DELETE", "/kvs?key=k", NULL, 200, "{\"msg\":\"success\"}");
    cr_assert_eq(fake.command.type, COMMAND_DELETE);
    cr_assert(bytes_equal(fake.command.key, bytes_of("k")));
    expect_json("DELETE", "/kvs", "key=k&causal_payload=" TIME, 200, "{\"msg\":\"success\"}");
    fake.result.status = KV_NOT_FOUND;
    expect_json("DELETE", "/kvs?key=k", NULL, 404, ERROR_OF("key does not exist"));
}

Test(http_kvs, fields_of_the_body_win_and_unknown_ones_are_passed_over)
{
    expect_json("PUT", "/kvs?key=url&value=url&x=%zz", "key=body&y", 201,
                "{\"msg\":\"success\"" POSITION ",\"replaced\":0}");
    cr_assert(bytes_equal(fake.command.key, bytes_of("body")));
    cr_assert(bytes_equal(fake.command.value, bytes_of("url")));
}

Test(http_kvs, content_headers_say_nothing_and_conditions_count)
{
    fake.result.status = KV_CONDITION_FAILED;
    struct response *response = request(
        "PUT", "/kvs", "Content-Type: nonsense\r\nContent-Encoding: gzip\r\nIf-Match: \"3\"\r\n",
        "key=k&value=v");
    cr_assert_eq(response->status, 412);
    cr_assert_str_eq(body_of(response), ERROR_OF("the condition does not hold"));
    cr_assert_str_eq(header(response, "ETag"), "\"12\"");
    cr_assert_str_eq(header(response, "Trilith-Outcome"), "not_executed");
    cr_assert_eq(fake.command.condition, CONDITION_REVISION);
    cr_assert_eq(fake.command.condition_revision, 3);
}

Test(http_kvs, repeated_put_has_the_time_of_the_original)
{
    fake.result.flags = KV_RESULT_REPLAYED;
    fake.result.original_time_us = 1256953732000417;
    fake.result.time_us = 1256953999000000;
    struct response *response = expect_json("PUT", "/kvs", "key=k&value=v", 201,
                                            "{\"msg\":\"success\"" POSITION ",\"replaced\":0}");
    cr_assert_str_eq(header(response, "Trilith-Replayed"), "true");
}

static const char key_characters[] =
    "key holds other characters than letters, digits and underscores";

/* If a request has several errors, the response reports the error that is checked first. */
Test(http_kvs, errors_come_in_their_order)
{
    static const struct {
        const char *method;
        const char *target;
        const char *body;
        const char *error;
    } bad[] = {
        {"PUT", "/kvs", "key=&key=", "the form is not valid"},
        {"GET", "/kvs?key=a&key=a", NULL, "the form is not valid"},
        {"PUT", "/kvs", NULL, "key missing"},
        {"PUT", "/kvs?value=a", "{\"key\":\"a\"}", "key missing"},
        {"GET", "/kvs?key=", NULL, "key missing"},
        {"DELETE", "/kvs", "", "key missing"},
        {"GET", "/kvs?key=a%4", NULL, "the form is not valid"},
        {"GET", "/kvs?key=a%", NULL, "the form is not valid"},
        {"GET", "/kvs?key=a-b&causal_payload=x", NULL, key_characters},
        {"GET", "/kvs?key=a+b", NULL, key_characters},
        {"GET", "/kvs?key=%00", NULL, key_characters},
        {"GET", "/kvs?key=%C3%A9", NULL, key_characters},
        {"PUT", "/kvs", "key=a&causal_payload=x", "value missing"},
        {"PUT", "/kvs", "key=a&value=%&causal_payload=x", "causal_payload is not valid"},
        {"GET", "/kvs?key=a&causal_payload=-1", NULL, "causal_payload is not valid"},
        {"GET", "/kvs?key=a&causal_payload=%", NULL, "causal_payload is not valid"},
        {"GET", "/kvs?key=a&causal_payload=18446744073709551616", NULL,
         "causal_payload is not valid"},
        {"PUT", "/kvs", "key=a&value=%ff&causal_payload=1.2", "value is not UTF-8"},
        {"PUT", "/kvs", "key=a&value=a%c3", "value is not UTF-8"},
        {"PUT", "/kvs", "key=a&value=%ed%a0%80", "value is not UTF-8"},
        {"PUT", "/kvs", "key=a&value=a%e", "the form is not valid"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(bad); i++) {
        char expected[128];
        (void)snprintf(expected, sizeof expected, ERROR_OF("%s"), bad[i].error);
        expect_json(bad[i].method, bad[i].target, bad[i].body, 400, expected);
    }
    expect_untouched();
    cr_assert_eq(server->counters.requests[FAMILY_KVS][METHOD_PUT][400 - STATUS_MIN], 9);
}

/* Returns a newly allocated string of `prefix` followed by `count` copies of `unit`. */
static char *repeat(const char *prefix, const char *unit, size_t count)
{
    size_t unit_count = strlen(unit);
    char *text = malloc(strlen(prefix) + unit_count * count + 1);
    cr_assert_not_null(text);
    char *at = stpcpy(text, prefix);
    for (size_t i = 0; i < count; i++, at += unit_count) memcpy(at, unit, unit_count);
    *at = '\0';
    return text;
}

static void expect_repeated(const char *prefix, const char *unit, size_t count, int status,
                            const char *expected)
{
    char *body = repeat(prefix, unit, count);
    expect_json("PUT", "/kvs", body, status, expected);
    free(body);
}

Test(http_kvs, keys_have_250_characters_at_most)
{
    static const char created[] = "{\"msg\":\"success\"" POSITION ",\"replaced\":0}";
    expect_repeated("value=v&key=", "k", 250, 201, created);
    expect_repeated("value=v&key=", "%6b", 250, 201, created);
    cr_assert_eq(fake.command.key.count, 250);
    expect_repeated("value=v&key=", "k", 251, 400, ERROR_OF("key too long"));
    expect_repeated("value=v&key=", "%6b", 251, 400, ERROR_OF("key too long"));
    expect_repeated("value=v&key=", "k", 4000000, 400, ERROR_OF("key too long"));
    expect_repeated("value=v&key=k&causal_payload=", ".", 4000000, 400,
                    ERROR_OF("causal_payload is not valid"));
    cr_assert_eq(fake.writes_count, 2);
}

Test(http_kvs, values_have_1536_kib_at_most_however_they_are_escaped)
{
    static const char created[] = "{\"msg\":\"success\"" POSITION ",\"replaced\":0}";
    static const char *const units[] = {"v", "%76", "+"};
    for (size_t i = 0; i < TL_COUNT_OF(units); i++) {
        expect_repeated("key=k&value=", units[i], KVS_VALUE_BYTES_MAX, 201, created);
        cr_assert_eq(fake.command.value.count, KVS_VALUE_BYTES_MAX);
        cr_assert_eq(fake.command.value.data[KVS_VALUE_BYTES_MAX - 1], i == 2 ? ' ' : 'v');
        expect_repeated("key=k&value=", units[i], KVS_VALUE_BYTES_MAX + 1, 400,
                        ERROR_OF("value too long"));
    }
    /* A long form value is decoded in chunks, and must stay intact if a chunk ends inside a UTF-8
     * character or a percent escape. */
    expect_repeated("key=k&value=x", "%F0%9F%98%80", 100000, 201, created);
    cr_assert_eq(fake.command.value.count, 400001);
    cr_assert(utf8_is_valid(fake.command.value));
    cr_assert_eq(fake.writes_count, 4);
}

Test(http_kvs, large_value_is_decoded_over_several_turns)
{
    char *body = repeat("key=k&value=", "%76", KVS_VALUE_BYTES_MAX);
    char head[128];
    size_t body_bytes = strlen(body);
    (void)snprintf(head, sizeof head, "PUT /kvs HTTP/1.1\r\nHost: t\r\nContent-Length: %zu\r\n\r\n",
                   body_bytes);
    int fd = client_connect();
    client_send(fd, head, strlen(head));
    client_send(fd, body, body_bytes);
    uint32_t turns_count = 0;
    while (server->exchanges_waiting_count == 0) server_turn();
    for (; fake.writes_count == 0; turns_count++) server_turn();
    cr_assert_geq(turns_count, body_bytes / (HTTP_TURN_BYTES + HTTP_PIECE_BYTES) - 1);
    cr_assert_eq(client_receive(fd, true)->status, 201);
    (void)close(fd);
    free(body);
}

Test(http_kvs, huge_numbers_of_fields_are_refused)
{
    expect_repeated("key=k&value=v", "&", 4000000, 400, ERROR_OF("the form is not valid"));
    expect_repeated("key=k&value=v", "&a=b", 1000000, 400, ERROR_OF("the form is not valid"));
    expect_untouched();
}

/* The HTTP parser accepts the large bodies that /kvs needs, but the other APIs must still enforce
 * their lower limit. */
Test(http_kvs, other_families_take_no_larger_bodies_for_it)
{
    char *body = repeat("", "v", server->body_bytes_max + 1);
    static const char *const targets[] = {"/v1/kv/k", "/keys/k"};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        struct response *response = request("POST", targets[i], "", body);
        cr_assert_eq(response->status, 413, "%s", targets[i]);
        cr_assert_not_null(strstr(body_of(response), "\"body_too_large\""), "%s",
                           body_of(response));
    }
    free(body);
    expect_untouched();
}

Test(http_kvs, what_needs_a_quorum_is_503_with_the_outcome)
{
    static const struct {
        enum tl_err err;
        int status;
        const char *error;
        const char *outcome;
    } failures[] = {
        {TL_ERR_NO_QUORUM, 503, "key value store is not available", "not_executed"},
        {TL_ERR_NO_LEADER, 503, "key value store is not available", "not_executed"},
        {TL_ERR_UNKNOWN, 503, "key value store is not available", "unknown"},
        {TL_ERR_FULL, 429, "this node or the leader is overloaded; retry later", "not_executed"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(failures); i++) {
        char expected[128];
        (void)snprintf(expected, sizeof expected, ERROR_OF("%s"), failures[i].error);
        fake.write_err = failures[i].err;
        struct response *response =
            expect_json("PUT", "/kvs", "key=k&value=v", failures[i].status, expected);
        cr_assert_str_eq(header(response, "Trilith-Outcome"), failures[i].outcome);
    }
    fake.read_err = TL_ERR_NO_QUORUM;
    expect_json("GET", "/kvs?key=k", NULL, 503, ERROR_OF("key value store is not available"));
    expect_json("GET", "/kvs/get_number_of_keys", NULL, 503,
                ERROR_OF("key value store is not available"));
}

Test(http_kvs, a_write_does_not_lower_the_payload)
{
    fake.result = (struct kv_result){.status = KV_CREATED, .revision = 2, .time_us = 1500};
    expect_json("PUT", "/kvs", "key=k&value=v&causal_payload=" TIME, 201,
                "{\"msg\":\"success\"" POSITION ",\"replaced\":0}");
}

Test(http_kvs, a_node_without_a_cluster_responds_with_503)
{
    fake.status.groups_count = 0;
    fake.has_no_group = true;
    fake.read_refusal = TL_ERR_STARTING;
    fake.write_refusal = TL_ERR_STARTING;
    static const char *const targets[] = {"/kvs?key=k", "/kvs/get_partition_id",
                                          "/kvs/get_all_partition_ids", "/kvs/get_number_of_keys",
                                          "/kvs/get_partition_members?partition_id=0"};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        expect_json("GET", targets[i], NULL, 503, ERROR_OF("key value store is not available"));
    }
    expect_json("PUT", "/kvs?key=k&value=v", NULL, 503,
                ERROR_OF("key value store is not available"));
    expect_json("DELETE", "/kvs?key=k", NULL, 503, ERROR_OF("key value store is not available"));
}

Test(http_kvs, wrong_methods_and_paths)
{
    struct response *response =
        expect_json("POST", "/kvs", "key=k&value=v", 405, ERROR_OF("method not allowed"));
    cr_assert_str_eq(header(response, "Allow"), "GET, HEAD, PUT, DELETE");
    response = expect_json("PUT", "/kvs/get_partition_id", "", 405, ERROR_OF("method not allowed"));
    cr_assert_str_eq(header(response, "Allow"), "GET, HEAD");
    static const char *const targets[] = {"/kvs/", "/kvs/k", "/kvs/get_partition_id/",
                                          "/kvs/get_partition_i", "/kvs/%67et_partition_id"};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        expect_json("PUT", targets[i], "key=k&value=v", 404, ERROR_OF("path does not exist"));
    }
    cr_assert_eq(request("GET", "/kvsx", "", NULL)->status, 404);
    expect_untouched();
}

/* ---- the endpoints for partitions ---- */

Test(http_kvs, partitions_are_shards_counted_from_0)
{
    expect_json("GET", "/kvs/get_partition_id", NULL, 200,
                "{\"msg\":\"success\",\"partition_id\":0}");
    expect_json("GET", "/kvs/get_all_partition_ids", NULL, 200,
                "{\"msg\":\"success\",\"partition_id_list\":[0]}");
    expect_json("GET", "/kvs/get_partition_members?partition_id=0", NULL, 200,
                "{\"msg\":\"success\",\"partition_members\":[\"" FAKE_ADDRESS
                "\",\"two.test:8082\",\"three.test:8083\"]}");
    fake.status.member_roles[1] = MEMBER_LEAVING;
    expect_json("GET", "/kvs/get_partition_members", "partition_id=0", 200,
                "{\"msg\":\"success\",\"partition_members\":[\"" FAKE_ADDRESS
                "\",\"three.test:8083\"]}");
    fake.group.state.rows_count = 25;
    expect_json("GET", "/kvs/get_number_of_keys", NULL, 200, "{\"count\":25}");
    cr_assert_eq(fake.seen_read.consistency, NODE_LINEARIZABLE);
}

Test(http_kvs, view_update_responds_when_it_is_done)
{
    fake.report = (struct node_change_report){.is_changed = true, .is_complete = true};
    expect_json("PUT", "/kvs/view_update?type=add", "ip_port=10.0.0.4%3A8080", 200,
                "{\"msg\":\"success\",\"partition_id\":0,\"number_of_partitions\":1}");
    cr_assert_eq(fake.seen_change.kind, NODE_CHANGE_ADD);
    cr_assert_str_eq(fake.seen_change.address, "10.0.0.4:8080");
    cr_assert_str_eq(fake.seen_change.peer_address, "10.0.0.4:18080");
    cr_assert_gt(fake.seen_change.await_until_ns, 0);
    expect_json("PUT", "/kvs/view_update", "type=remove&ip_port=10.0.0.4:8080", 200,
                "{\"msg\":\"success\",\"number_of_partitions\":1}");
    cr_assert_eq(fake.seen_change.kind, NODE_CHANGE_REMOVE);
    fake.report.is_changed = false;
    expect_json("PUT", "/kvs/view_update", "type=add&ip_port=10.0.0.4:8080", 200,
                "{\"msg\":\"success\",\"partition_id\":0,\"number_of_partitions\":1}");
    expect_json("PUT", "/kvs/view_update", "type=remove&ip_port=10.0.0.4:8080", 404,
                ERROR_OF("node does not exist"));
}

Test(http_kvs, refused_view_update_gives_the_reason)
{
    static const char what[] = "need to specify value ip_port or type";
    static const char *const bad[][2] = {
        {"", what},
        {"type=add", what},
        {"type=add&ip_port=", what},
        {"ip_port=a:1", what},
        {"ip_port=a:1&type=replace", what},
        {"ip_port=a:1&type=addaddaddadd", what},
        {"ip_port=a:1&type=ad%", "the form is not valid"},
        {"ip_port=a&type=add", "the address must be HOST:PORT or HOST:PORT/PEERPORT"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(bad); i++) {
        char expected[128];
        (void)snprintf(expected, sizeof expected, ERROR_OF("%s"), bad[i][1]);
        expect_json("PUT", "/kvs/view_update", bad[i][0], 400, expected);
    }
    expect_json("GET", "/kvs/view_update?ip_port=a:1&type=add", NULL, 405,
                ERROR_OF("method not allowed"));
    expect_untouched();
    fake.report = (struct node_change_report){.refusal_code = "too_many_members",
                                              .refusal = "there are enough"};
    expect_json("PUT", "/kvs/view_update", "type=add&ip_port=a:1", 409,
                ERROR_OF("there are enough"));
    fake.report = (struct node_change_report){.is_changed = true};
    expect_json("PUT", "/kvs/view_update", "type=add&ip_port=a:1", 503,
                ERROR_OF("Still under way"));
    fake.change_err = TL_ERR_NO_QUORUM;
    expect_json("PUT", "/kvs/view_update", "type=add&ip_port=a:1", 503,
                ERROR_OF("key value store is not available"));
}

Test(http_kvs, partition_that_is_none)
{
    expect_json("GET", "/kvs/get_partition_members", NULL, 400, ERROR_OF("partition_id missing"));
    static const char *const ids[] = {"1", "-1", "x", "%", "18446744073709551615", "%00"};
    for (size_t i = 0; i < TL_COUNT_OF(ids); i++) {
        char target[96];
        (void)snprintf(target, sizeof target, "/kvs/get_partition_members?partition_id=%s", ids[i]);
        expect_json("GET", target, NULL, 404, ERROR_OF("partition does not exist"));
    }
}
