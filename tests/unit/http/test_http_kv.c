/* Tests of /v1/kv/{key}: the requests that it passes to the node, and its HTTP responses. */

#include <jansson.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"
#include "trilith/base/prng.h"

TestSuite(http_kv, .init = server_begin, .fini = server_end);

static void assert_failure(const struct response *response, int status, const char *code,
                           const char *outcome)
{
    json_t *root = json_of(response, status);
    const json_t *error = json_object_get(root, "error");
    cr_assert_str_eq(json_string_value(json_object_get(error, "code")), code);
    cr_assert_str_eq(json_string_value(json_object_get(error, "outcome")), outcome);
    cr_assert_not_null(json_string_value(json_object_get(error, "message")));
    json_decref(root);
}

/* ---- writing keys ---- */

Test(http_kv, put_creates_with_201_and_returns_its_position)
{
    struct response *response = request("PUT", "/v1/kv/stone", "", "granite");
    cr_assert_eq(response->status, 201);
    cr_assert_str_eq(body_of(response),
                     "{\"key\":\"stone\",\"revision\":12,\"version\":1,\"replaced\":false}\n");
    cr_assert_str_eq(header(response, "ETag"), "\"12\"");
    cr_assert_str_eq(header(response, "Trilith-Revision"), "12");
    cr_assert_str_eq(header(response, "Trilith-Causal-Token"), "2000");
    cr_assert_str_eq(header(response, "Trilith-Node"), FAKE_ADDRESS);
    cr_assert_null(header(response, "Trilith-Replayed"));
    cr_assert_str_eq(header(response, "Content-Type"), "application/json");
    cr_assert_gt(fake.wakes_count, 0, "the node was not woken");
}

Test(http_kv, put_replaces_with_200)
{
    fake.result.status = KV_REPLACED;
    fake.result.version = 3;
    struct response *response = request("PUT", "/v1/kv/stone", "", "slate");
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(body_of(response),
                     "{\"key\":\"stone\",\"revision\":12,\"version\":3,\"replaced\":true}\n");
}

Test(http_kv, put_hands_everything_to_the_node)
{
    (void)request("PUT", "/v1/kv/a%2Fb//../%00%ff?",
                  "Content-Type: text/plain; charset=utf-8\r\nIf-Match: \"7\"\r\n"
                  "Idempotency-Key: once\r\nTrilith-Causal-Token: 123\r\n",
                  "granite");
    const struct command *command = &fake.command;
    cr_assert_eq(command->type, COMMAND_PUT);
    cr_assert(bytes_equal(command->key, bytes_make("a/b//../\0\xff", 10)));
    cr_assert(bytes_equal(command->value, bytes_of("granite")));
    cr_assert(bytes_equal(command->content_type, bytes_of("text/plain; charset=utf-8")));
    cr_assert_eq(command->condition, CONDITION_REVISION);
    cr_assert_eq(command->condition_revision, 7);
    cr_assert(command->has_idempotency_key);
    cr_assert(hash_equal(command->idempotency_key, hash_bytes(bytes_of("once"))));
    cr_assert(fake.write_was_keyed);
    cr_assert_eq(command->causal_token_us, 123);
    cr_assert_eq(command->origin, FAKE_ID);
    cr_assert_eq(command->value_bytes_max, TEST_VALUE_BYTES_MAX);
    cr_assert_eq(command->records_max, 1000);
    cr_assert_not(command->value_is_json);
}

/* A proxy may strip whitespace around header values, so the whitespace must not change the command
 * or its idempotency key. */
Test(http_kv, blanks_around_header_values_do_not_count)
{
    (void)request(
        "PUT", "/v1/kv/k",
        "Idempotency-Key:\t pay-1 \t\r\nIf-Match:  \"7\" \r\nTrilith-Causal-Token: 123 \r\n"
        "Content-Type: text/plain \r\n",
        "v");
    const struct command *command = &fake.command;
    cr_assert_eq(fake.writes_count, 1);
    cr_assert(hash_equal(command->idempotency_key, hash_bytes(bytes_of("pay-1"))));
    cr_assert_eq(command->condition_revision, 7);
    cr_assert_eq(command->causal_token_us, 123);
    cr_assert(bytes_equal(command->content_type, bytes_of("text/plain")));
}

Test(http_kv, conditions_reach_the_node)
{
    (void)request("PUT", "/v1/kv/k", "If-Match: *\r\n", "v");
    cr_assert_eq(fake.command.condition, CONDITION_EXISTS);
    (void)request("DELETE", "/v1/kv/k", "If-None-Match: *\r\n", NULL);
    cr_assert_eq(fake.command.condition, CONDITION_ABSENT);
    (void)request("PUT", "/v1/kv/k", "", "v");
    cr_assert_eq(fake.command.condition, CONDITION_NONE);
    cr_assert_not(fake.write_was_keyed);
}

Test(http_kv, put_without_a_body_stores_nothing_of_no_length)
{
    struct response *response = request("PUT", "/v1/kv/empty", "", NULL);
    cr_assert_eq(response->status, 201);
    cr_assert_eq(fake.command.value.count, 0);
}

Test(http_kv, keys_that_are_no_text_are_returned_in_base64)
{
    struct response *response = request("PUT", "/v1/kv/%ff%22", "", "v");
    cr_assert_not_null(strstr(body_of(response), "\"key\":\"/yI=\",\"key_encoding\":\"base64\""));
    response = request("PUT", "/v1/kv/%22%0a%c3%a9", "", "v");
    cr_assert_not_null(strstr(body_of(response), "\"key\":\"\\\"\\u000a\xc3\xa9\","));
}

Test(http_kv, delete_returns_deleted)
{
    fake.result.status = KV_DELETED;
    struct response *response = request("DELETE", "/v1/kv/stone", "", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(body_of(response), "{\"key\":\"stone\",\"revision\":12,\"deleted\":true}\n");
    cr_assert_eq(fake.command.type, COMMAND_DELETE);
}

Test(http_kv, append_returns_the_new_length)
{
    fake.result.new_length = 7;
    struct response *response = request("POST", "/v1/kv/log?op=append", "", "one");
    cr_assert_eq(response->status, 201);
    cr_assert_not_null(strstr(body_of(response), "\"length\":7,"));
    cr_assert_eq(fake.command.type, COMMAND_APPEND);
    fake.result.status = KV_REPLACED;
    cr_assert_eq(request("POST", "/v1/kv/log?op=append", "", "two")->status, 200);
}

Test(http_kv, incr_returns_the_value_with_200_also_when_it_creates)
{
    fake.result.new_value = -5;
    struct response *response =
        request("POST", "/v1/kv/n?op=incr&by=-9223372036854775808", "", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_not_null(strstr(body_of(response), "\"value\":-5}"), "%s", body_of(response));
    cr_assert_eq(fake.command.type, COMMAND_INCR);
    cr_assert_eq(fake.command.increment, INT64_MIN);
    (void)request("POST", "/v1/kv/n?op=incr", "", "");
    cr_assert_eq(fake.command.increment, 1);
}

Test(http_kv, json_is_checked_and_kept_byte_for_byte)
{
    const char *json = "{ \"a\" : 1.0e2,\n\"a\":[] }";
    cr_assert_eq(request("PUT", "/v1/kv/j", "Content-Type: application/json\r\n", json)->status,
                 201);
    cr_assert(bytes_equal(fake.command.value, bytes_of(json)));
    cr_assert(fake.command.value_is_json);
    uint32_t writes_count = fake.writes_count;
    assert_failure(request("PUT", "/v1/kv/j", "Content-Type: Application/JSON;x=y\r\n", "{"), 400,
                   "invalid_json", "not_executed");
    assert_failure(request("POST", "/v1/kv/j?op=append", "Content-Type: application/json\r\n", ""),
                   400, "invalid_json", "not_executed");
    cr_assert_eq(fake.writes_count, writes_count);
}

Test(http_kv, server_timing_names_three_steps)
{
    struct response *response = request("PUT", "/v1/kv/k", "", "v");
    double queue, replicate, apply;
    cr_assert_eq(sscanf(header(response, "Server-Timing"),
                        "queue;dur=%lf, replicate;dur=%lf, apply;dur=%lf", &queue, &replicate,
                        &apply),
                 3, "%s", header(response, "Server-Timing"));
    cr_assert_null(header(request("GET", "/v1/kv/k", "", NULL), "Server-Timing"));
}

Test(http_kv, replays_say_so_whatever_the_outcome)
{
    fake.result.flags = KV_RESULT_REPLAYED;
    struct response *response = request("PUT", "/v1/kv/k", "Idempotency-Key: 1\r\n", "v");
    cr_assert_eq(response->status, 201);
    cr_assert_str_eq(header(response, "Trilith-Replayed"), "true");
    fake.result.status = KV_NOT_FOUND;
    response = request("DELETE", "/v1/kv/k", "Idempotency-Key: 1\r\n", NULL);
    cr_assert_str_eq(header(response, "Trilith-Replayed"), "true");
    assert_failure(response, 404, "not_found", "not_executed");
}

Test(http_kv, failed_condition_returns_the_present_revision)
{
    fake.result.status = KV_CONDITION_FAILED;
    struct response *response = request("PUT", "/v1/kv/k", "If-Match: \"3\"\r\n", "v");
    cr_assert_str_eq(header(response, "ETag"), "\"12\"");
    cr_assert_not_null(strstr(body_of(response), "\"revision\":12"));
    assert_failure(response, 412, "condition_failed", "not_executed");
    fake.result.revision = 0;
    response = request("PUT", "/v1/kv/k", "If-Match: \"3\"\r\n", "v");
    cr_assert_null(header(response, "ETag"), "an absent key has no tag");
    cr_assert_eq(response->status, 412);
}

Test(http_kv, outcomes_of_writes_are_returned)
{
    fake.result.status = KV_NOT_INTEGER;
    assert_failure(request("POST", "/v1/kv/k?op=incr", "", NULL), 409, "not_integer",
                   "not_executed");
    fake.result.status = KV_KEY_REUSED;
    assert_failure(request("PUT", "/v1/kv/k", "Idempotency-Key: a\r\n", "v"), 409,
                   "idempotency_key_reused", "not_executed");
    fake.result.status = KV_TOO_MANY_RECORDS;
    struct response *response = request("PUT", "/v1/kv/k", "Idempotency-Key: a\r\n", "v");
    cr_assert_not_null(header(response, "Retry-After"));
    assert_failure(response, 429, "too_many_idempotency_keys", "not_executed");
}

Test(http_kv, status_and_outcome_show_what_became_of_a_write)
{
    fake.write_err = TL_ERR_UNKNOWN;
    struct response *response = request("PUT", "/v1/kv/k", "", "v");
    cr_assert_null(header(response, "Retry-After"), "trying again is not safe");
    assert_failure(response, 504, "unknown", "unknown");
    fake.write_err = TL_ERR_REPLACED;
    response = request("PUT", "/v1/kv/k", "", "v");
    cr_assert_not_null(header(response, "Retry-After"));
    assert_failure(response, 503, "replaced", "not_executed");
    fake.write_err = TL_ERR_NO_LEADER;
    assert_failure(request("PUT", "/v1/kv/k", "", "v"), 503, "no_leader", "not_executed");
}

Test(http_kv, write_the_node_does_not_take_is_refused_at_once)
{
    fake.write_refusal = TL_ERR_FULL;
    struct response *response = request("PUT", "/v1/kv/k", "", "v");
    cr_assert_str_eq(header(response, "Retry-After"), "1");
    cr_assert_eq(fake.entry->refs_count, 1, "the entry stayed the caller's and was not released");
    assert_failure(response, 429, "overloaded", "not_executed");
    fake.write_refusal = TL_ERR_STARTING;
    fake.has_no_group = true;
    response = request("PUT", "/v1/kv/k", "", "v");
    cr_assert_str_eq(header(response, "Trilith-Revision"), "0");
    assert_failure(response, 503, "starting", "not_executed");
}

Test(http_kv, command_is_refused_before_its_first_format)
{
    fake.formats = command_row(COMMAND_INCR)->first_format - 1u;
    struct response *response = request("POST", "/v1/kv/k?op=incr", "", "");
    assert_failure(response, 503, "not_enabled", "not_executed");
    cr_assert_not_null(strstr(body_of(response), "trilith upgrade finish"));
    cr_assert_null(fake.entry, "the command has reached the node");
}

Test(http_kv, a_command_gets_a_format_only_after_the_mark)
{
    fake.formats = FORMATS_AUTHORS - 1;
    request("PUT", "/v1/kv/k", "", "v");
    cr_assert_eq(fake.command.format, 0);
    fake.formats = FORMATS_AUTHORS;
    request("PUT", "/v1/kv/k", "", "v");
    cr_assert_eq(fake.command.format, FORMATS_AUTHORS);
}

/* ---- reading keys ---- */

Test(http_kv, get_gives_value_type_and_tag)
{
    fake_set_row("stone", "text/plain", bytes_make("gra\0nite", 8), 5);
    struct response *response = request("GET", "/v1/kv/stone", "", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_eq(response->body_bytes, 8);
    cr_assert(memcmp(body_of(response), "gra\0nite", 8) == 0);
    cr_assert_str_eq(header(response, "Content-Type"), "text/plain");
    cr_assert_str_eq(header(response, "ETag"), "\"5\"");
    cr_assert_str_eq(header(response, "Trilith-Revision"), "9");
    cr_assert_str_eq(header(response, "Trilith-Causal-Token"), "1000");
    cr_assert_str_eq(header(response, "Trilith-Node"), FAKE_ADDRESS);
    cr_assert_null(header(response, "Trilith-Applied"));
    cr_assert_eq(fake.seen_read.consistency, NODE_LINEARIZABLE);
    cr_assert_eq(fake.seen_read.group, NODE_DATA_GROUP);
}

Test(http_kv, value_without_a_type_is_an_octet_stream)
{
    fake_set_row("k", "", bytes_of("v"), 5);
    cr_assert_str_eq(header(request("GET", "/v1/kv/k", "", NULL), "Content-Type"),
                     "application/octet-stream");
}

/* Older versions did not validate content types, so a stored type may contain any bytes. */
Test(http_kv, a_stored_type_that_would_be_another_header_is_not_sent)
{
    static const char *const types[] = {"text/plain\r\nSet-Cookie: a=b", "text/caf\xe9"};
    for (size_t i = 0; i < TL_COUNT_OF(types); i++) {
        fake_set_row("k", types[i], bytes_of("v"), 5);
        struct response *response = request("GET", "/v1/kv/k", "", NULL);
        cr_assert_eq(response->status, 200);
        cr_assert_str_eq(header(response, "Content-Type"), "application/octet-stream");
        cr_assert_null(header(response, "Set-Cookie"));
    }
}

Test(http_kv, head_has_the_headers_of_get_and_no_body)
{
    fake_set_row("k", "text/plain", bytes_of("twelve bytes"), 5);
    struct response *response = request("HEAD", "/v1/kv/k", "", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(header(response, "Content-Length"), "12");
    cr_assert_str_eq(header(response, "ETag"), "\"5\"");
    cr_assert_str_eq(header(response, "Content-Type"), "text/plain");
}

Test(http_kv, head_leaves_the_connection_at_the_next_response)
{
    fake_set_row("k", "", bytes_of("a body that must not come"), 5);
    const char *two =
        "HEAD /v1/kv/k HTTP/1.1\r\nHost: t\r\n\r\nGET /livez HTTP/1.1\r\nHost: t\r\n\r\n";
    int fd = client_connect();
    client_send(fd, two, strlen(two));
    cr_assert_eq(client_receive(fd, false)->status, 200);
    cr_assert_str_eq(body_of(client_receive(fd, true)), "ok\n");
}

Test(http_kv, absent_key_is_404)
{
    assert_failure(request("GET", "/v1/kv/nothing", "", NULL), 404, "not_found", "not_executed");
    cr_assert_eq(request("HEAD", "/v1/kv/nothing", "", NULL)->status, 404);
}

Test(http_kv, consistency_comes_from_query_or_header)
{
    (void)request("GET", "/v1/kv/k?consistency=causal", "Trilith-Causal-Token: 55\r\n", NULL);
    cr_assert_eq(fake.seen_read.consistency, NODE_CAUSAL);
    cr_assert_eq(fake.seen_read.causal_token_us, 55);
    (void)request("GET", "/v1/kv/k", "Trilith-Consistency: local\r\n", NULL);
    cr_assert_eq(fake.seen_read.consistency, NODE_LOCAL);
}

Test(http_kv, local_read_returns_its_index_and_age)
{
    fake.read_is_ready = true;
    fake_set_row("k", "", bytes_of("v"), 5);
    struct response *response = request("GET", "/v1/kv/k?consistency=local", "", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(header(response, "Trilith-Applied"), "77");
    cr_assert_str_eq(header(response, "Trilith-Age-Ms"), "5");
    fake.age_ms = UINT64_MAX;
    response = request("GET", "/v1/kv/k?consistency=local", "", NULL);
    cr_assert_str_eq(header(response, "Trilith-Age-Ms"), "9223372036854775807", "never");
}

Test(http_kv, read_that_cannot_be_served_is_503)
{
    fake.read_err = TL_ERR_TIMEOUT;
    struct response *response = request("GET", "/v1/kv/k", "", NULL);
    cr_assert_not_null(header(response, "Retry-After"));
    assert_failure(response, 503, "timeout", "not_executed");
    fake.read_refusal = TL_ERR_STARTING;
    assert_failure(request("GET", "/v1/kv/k", "", NULL), 503, "starting", "not_executed");
}

Test(http_kv, a_read_is_not_served_by_a_replica_that_is_new)
{
    fake_set_row("k", "text/plain", bytes_of("1"), 5);
    fake.is_replica_new = true;
    assert_failure(request("GET", "/v1/kv/k", "", NULL), 503, "starting", "not_executed");
    assert_failure(request("GET", "/v1/kv?count_only", "", NULL), 503, "starting", "not_executed");
}

Test(http_kv, local_read_before_the_group_exists_is_503)
{
    fake.read_is_ready = true;
    fake.has_no_group = true;
    fake.status.groups_count = 0;
    assert_failure(request("GET", "/v1/kv/k?consistency=local", "", NULL), 503, "starting",
                   "not_executed");
}

Test(http_kv, a_read_that_finds_damage_is_reported_and_repeated_on_another_replica)
{
    fake.view_err = TL_ERR_CORRUPT;
    fake.fetch_errs[NODE_DATA_GROUP] = TL_ERR_DAMAGED;
    assert_failure(request("GET", "/v1/kv/k", "", NULL), 503, "damaged", "not_executed");
    cr_assert(fake.is_damaged);
    cr_assert_eq(fake.fetches_count, 1);
}

Test(http_kv, keys_are_not_served_during_a_restore)
{
    fake.restore.stage = RESTORE_RUNNING;
    assert_failure(request("GET", "/v1/kv/k", "", NULL), 503, "restoring", "not_executed");
    assert_failure(request("PUT", "/v1/kv/k", "", "v"), 503, "restoring", "not_executed");
}

Test(http_kv, a_snapshot_is_named_by_the_id_that_its_creation_returns)
{
    assert_failure(request("GET", "/v1/snapshots/0000000000000abd/0", "", NULL), 404, "no_snapshot",
                   "not_executed");
    fake.maintenance_err = TL_ERR_BUSY;
    assert_failure(request("GET", "/v1/snapshots/0000000000000abc/0", "", NULL), 503, "busy",
                   "not_executed");
}

Test(http_kv, token_is_judged_by_the_node_and_not_by_a_clock)
{
    static const char token[] = "Trilith-Causal-Token: 99999999999999999\r\n";
    cr_assert_eq(request("GET", "/v1/kv/k?consistency=causal", token, NULL)->status, 404);
    cr_assert_eq(fake.seen_read.causal_token_us, 99999999999999999);
    cr_assert_eq(request("PUT", "/v1/kv/k", token, "v")->status, 201);
    cr_assert_eq(fake.command.causal_token_us, 99999999999999999);
    fake.read_err = fake.write_err = TL_ERR_AHEAD;
    assert_failure(request("GET", "/v1/kv/k?consistency=causal", token, NULL), 400,
                   "causal_token_ahead", "not_executed");
    assert_failure(request("PUT", "/v1/kv/k", token, "v"), 400, "causal_token_ahead",
                   "not_executed");
}

Test(http_kv, full_table_of_idempotency_records_gives_retry_after)
{
    fake.result.status = KV_TOO_MANY_RECORDS;
    fake.result.retry_after_us = 42000000;
    struct response *response = request("PUT", "/v1/kv/k", "Idempotency-Key: a\r\n", "v");
    cr_assert_str_eq(header(response, "Retry-After"), "49");
    assert_failure(response, 429, "too_many_idempotency_keys", "not_executed");
}

/* ---- responses with large values ---- */

#define LARGE_BYTES (1024u * 1024u)
#define LARGE_RESPONSE_BYTES_MAX (LARGE_BYTES + 4096u)
#define CLIENTS_COUNT 12u

struct client {
    int fd;
    size_t count;
    char *text;
};

static uint8_t large[LARGE_BYTES];

static void set_large_row(void)
{
    struct prng prng;
    prng_init(&prng, 1);
    for (size_t i = 0; i < sizeof large; i++) large[i] = (uint8_t)prng_next(&prng);
    fake_set_row("large", "", bytes_make(large, sizeof large), 5);
}

/* Connects and sends the request text without running the server's event loop. */
static struct client client_begin(const char *text)
{
    struct client client = {.fd = client_connect(), .text = malloc(LARGE_RESPONSE_BYTES_MAX)};
    cr_assert_eq(send(client.fd, text, strlen(text), MSG_NOSIGNAL), (ssize_t)strlen(text));
    return client;
}

static void clients_begin(struct client clients[CLIENTS_COUNT])
{
    set_large_row();
    for (uint32_t i = 0; i < CLIENTS_COUNT; i++) {
        clients[i] = client_begin("GET /v1/kv/large HTTP/1.1\r\nHost: t\r\n\r\n");
    }
}

static void client_end(struct client *client)
{
    (void)close(client->fd);
    free(client->text);
}

/* Reads all bytes that are available on the client's socket, and returns their number. */
static size_t client_drain(struct client *client)
{
    size_t before = client->count;
    ssize_t got = 1;
    while (got > 0) {
        got = recv(client->fd, client->text + client->count,
                   LARGE_RESPONSE_BYTES_MAX - client->count, MSG_DONTWAIT);
        if (got > 0) client->count += (size_t)got;
    }
    return client->count - before;
}

static struct bytes client_body(const struct client *client)
{
    const char *end = memmem(client->text, client->count, "\r\n\r\n", 4);
    if (end == NULL) return bytes_make(NULL, 0);
    return bytes_make(end + 4, client->count - (size_t)(end + 4 - client->text));
}

Test(http_kv, large_values_are_given_to_the_sockets_in_shares_of_a_turn)
{
    struct client clients[CLIENTS_COUNT];
    clients_begin(clients);
    struct client other = client_begin("GET /v1/kv/other HTTP/1.1\r\nHost: t\r\n\r\n");
    size_t all = 0;
    size_t most = 0;
    /* The bytes that the large downloads had received when another client got its response. */
    size_t all_at_other = 0;
    for (uint32_t i = 0; i < 2000 && all < CLIENTS_COUNT * LARGE_BYTES; i++) {
        server_turn();
        size_t given = 0;
        for (uint32_t j = 0; j < CLIENTS_COUNT; j++) given += client_drain(&clients[j]);
        all += given;
        most = TL_MAX(most, given);
        if (client_drain(&other) > 0) all_at_other = all;
    }
    /* One event loop iteration may exceed its send limit only by one chunk of a value and the
     * response headers. */
    cr_assert_leq(most, HTTP_TURN_BYTES + HTTP_PIECE_BYTES + CLIENTS_COUNT * 512, "%zu", most);
    cr_assert_gt(other.count, 0);
    cr_assert_lt(all_at_other, 2 * LARGE_BYTES, "%zu", all_at_other);
    for (uint32_t i = 0; i < CLIENTS_COUNT; i++) {
        (void)client_drain(&clients[i]);
        cr_assert(bytes_equal(client_body(&clients[i]), bytes_make(large, sizeof large)), "%u", i);
        client_end(&clients[i]);
    }
    client_end(&other);
}

Test(http_kv, a_small_value_does_not_wait_for_large_ones_that_are_on_their_way)
{
    struct client clients[CLIENTS_COUNT];
    clients_begin(clients);
    for (int i = 0; i < 1000 && server_paused() == NULL; i++) server_turn();
    for (int i = 0; i < 1000 && !h2o_linklist_is_empty(&server->paused_small); i++) server_turn();
    struct client other = client_begin("GET /v1/kv/other HTTP/1.1\r\nHost: t\r\n\r\n");
    size_t all = 0;
    for (int i = 0; i < 1000 && client_drain(&other) == 0; i++) {
        for (uint32_t j = 0; j < CLIENTS_COUNT; j++) all += client_drain(&clients[j]);
        if (i == 0) all = 0; /* Ignore bytes sent before the measurement began. */
        server_turn();
    }
    cr_assert_gt(other.count, 0);
    /* Large downloads may delay a small response by at most two event loop iterations. */
    cr_assert_leq(all, 2 * (HTTP_TURN_BYTES + HTTP_PIECE_BYTES), "%zu", all);
    for (uint32_t i = 0; i < CLIENTS_COUNT; i++) client_end(&clients[i]);
    client_end(&other);
}

Test(http_kv, clients_that_go_in_the_middle_of_large_values_leave_nothing)
{
    struct client clients[CLIENTS_COUNT];
    clients_begin(clients);
    for (uint32_t i = 0; i < 20; i++) {
        server_turn();
        for (uint32_t j = 0; j < CLIENTS_COUNT; j++) (void)client_drain(&clients[j]);
    }
    cr_assert_neq(server->paused_large.next, server->paused_large.prev,
                  "fewer than two are in the middle of their bodies");
    for (uint32_t i = 0; i < CLIENTS_COUNT; i++) client_end(&clients[i]);
    for (uint32_t i = 0; i < 1000 && server->connections_count > 0; i++) server_turn();
    cr_assert_eq(server->connections_count, 0);
    cr_assert_null(server_paused());
    cr_assert_not_null(
        strstr(body_of(request("GET", "/metrics", "", NULL)), "\ntrilith_http_waiting 0\n"));
}

Test(http_kv, head_of_a_large_value_returns_its_length)
{
    set_large_row();
    struct response *response = request("HEAD", "/v1/kv/large", "", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(header(response, "Content-Length"), "1048576");
    const char *two = "HEAD /v1/kv/large HTTP/1.1\r\nHost: t\r\n\r\n"
                      "GET /livez HTTP/1.1\r\nHost: t\r\n\r\n";
    int fd = client_connect();
    client_send(fd, two, strlen(two));
    cr_assert_eq(client_receive(fd, false)->status, 200);
    cr_assert_str_eq(body_of(client_receive(fd, true)), "ok\n");
    (void)close(fd);
}

/* ---- requests that are refused ---- */

Test(http_kv, bad_requests_are_refused_and_say_what_is_wrong)
{
    static const struct {
        const char *method;
        const char *target;
        const char *headers;
        const char *body;
        int status;
        const char *named;
    } bad[] = {
        {"PUT", "/v1/kv/", "", "v", 400, "key"},
        {"PUT", "/v1/kv/a%2", "", "v", 400, "hex digits"},
        {"GET", "/v1/kv/%zz", "", NULL, 400, "hex digits"},
        {"GET", "/v1/kv/k?unknown=1", "", NULL, 400, "unknown"},
        {"PUT", "/v1/kv/k?op=append", "", "v", 400,
         "op is unknown; this request accepts key, consistency"},
        {"GET", "/v1/kv/k?consistency=strong", "", NULL, 400, "consistency"},
        {"GET", "/v1/kv/k?consistency=local&consistency=local", "", NULL, 400, "consistency"},
        {"GET", "/v1/kv/k?consistency=local", "Trilith-Consistency: local\r\n", NULL, 400,
         "consistency"},
        {"PUT", "/v1/kv/k", "If-Match: abc\r\n", "v", 400, "If-Match"},
        {"PUT", "/v1/kv/k", "If-None-Match: \"1\"\r\n", "v", 400, "If-None-Match"},
        {"PUT", "/v1/kv/k", "If-Match: \"1\"\r\nIf-Match: \"1\"\r\n", "v", 400, "If-Match"},
        {"PUT", "/v1/kv/k", "If-Match: *\r\nIf-None-Match: *\r\n", "v", 400, "If-None-Match"},
        {"PUT", "/v1/kv/k", "Idempotency-Key: a\r\nIdempotency-Key: a\r\n", "v", 400,
         "Idempotency-Key"},
        {"PUT", "/v1/kv/k", "Trilith-Causal-Token: 1.5.x\r\n", "v", 400, "Trilith-Causal-Token"},
        {"POST", "/v1/kv/k", "", "v", 400, "use PUT"},
        {"GET", "/v1/kv/shop/?recursive=true", "", NULL, 400, "/v1/kv?prefix=PREFIX"},
        {"GET", "/v1/kv/shop/?prefix=true", "", NULL, 400, "/v1/kv?prefix=PREFIX"},
        {"POST", "/v1/kv/k?op=square", "", "v", 400, "op must"},
        {"POST", "/v1/kv/k?op=incr&by=many", "", NULL, 400, "by must"},
        {"POST", "/v1/kv/k?op=incr&by=9223372036854775808", "", NULL, 400, "by must"},
        {"POST", "/v1/kv/k?op=incr", "", "v", 400, "body"},
        {"POST", "/v1/kv/k?op=append&by=1", "", "v", 400, "by must"},
        {"PUT", "/v1/kv/k", "Content-Type: nonsense\r\n", "v", 415, "Content-Type"},
        {"PUT", "/v1/kv/k", "Content-Type: text/caf\xe9\r\n", "v", 415, "Content-Type"},
        {"PUT", "/v1/kv/k", "Content-Encoding: gzip\r\n", "v", 415, "Content-Encoding"},
        {"GET", "/v1/nothing", "", NULL, 404, "path"},
        {"GET", "/nothing", "", NULL, 404, "path"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(bad); i++) {
        struct response *response =
            request(bad[i].method, bad[i].target, bad[i].headers, bad[i].body);
        cr_assert_eq(response->status, bad[i].status, "%s %s: %d", bad[i].method, bad[i].target,
                     response->status);
        cr_assert_not_null(strstr(body_of(response), "\"outcome\":\"not_executed\""));
        cr_assert_not_null(strstr(body_of(response), bad[i].named), "%s", body_of(response));
        cr_assert_not_null(header(response, "Trilith-Node"));
    }
    cr_assert_eq(fake.writes_count + fake.reads_count, 0);
}

Test(http_kv, key_has_4096_bytes_at_most)
{
    char target[4200] = "/v1/kv/";
    memset(target + 7, 'k', 4096);
    cr_assert_eq(request("PUT", target, "", "v")->status, 201);
    target[7 + 4096] = 'k';
    assert_failure(request("PUT", target, "", "v"), 414, "key_too_long", "not_executed");
}

Test(http_kv, idempotency_key_has_64_bytes_at_most)
{
    char line[128] = "Idempotency-Key: ";
    size_t at = strlen(line);
    memset(line + at, 'k', 64);
    memcpy(line + at + 64, "\r\n", 3);
    cr_assert_eq(request("PUT", "/v1/kv/k", line, "v")->status, 201);
    memcpy(line + at + 64, "k\r\n", 4);
    cr_assert_eq(request("PUT", "/v1/kv/k", line, "v")->status, 400);
    cr_assert_eq(request("PUT", "/v1/kv/k", "Idempotency-Key: \r\n", "v")->status, 400);
}

Test(http_kv, value_over_the_limit_is_413)
{
    static char body[TEST_VALUE_BYTES_MAX + 2];
    memset(body, 'v', TEST_VALUE_BYTES_MAX);
    cr_assert_eq(request("PUT", "/v1/kv/k", "", body)->status, 201);
    body[TEST_VALUE_BYTES_MAX] = 'v';
    assert_failure(request("PUT", "/v1/kv/k", "", body), 413, "value_too_large", "not_executed");
}

Test(http_kv, body_far_over_the_limit_is_not_even_read)
{
    const char *head = "PUT /v1/kv/k HTTP/1.1\r\nHost: t\r\nContent-Length: 100000000\r\n\r\n";
    int fd = client_connect();
    client_send(fd, head, strlen(head));
    cr_assert_eq(client_receive(fd, true)->status, 413);
    cr_assert(client_sees_end(fd));
}

Test(http_kv, other_methods_are_405_with_allow)
{
    struct response *response = request("PATCH", "/v1/kv/k", "", "v");
    cr_assert_str_eq(header(response, "Allow"), "GET, HEAD, PUT, DELETE, POST");
    assert_failure(response, 405, "method_not_allowed", "not_executed");
}

Test(http_kv, absolute_target_names_the_same_key)
{
    (void)request("PUT", "http://one.test:8081/v1/kv/k?", "", "v");
    cr_assert(bytes_equal(fake.command.key, bytes_of("k")));
}

Test(http_kv, chunked_body_is_a_body)
{
    const char *text = "PUT /v1/kv/k HTTP/1.1\r\nHost: t\r\nTransfer-Encoding: chunked\r\n\r\n"
                       "4\r\ngran\r\n3\r\nite\r\n0\r\n\r\n";
    int fd = client_connect();
    client_send(fd, text, strlen(text));
    cr_assert_eq(client_receive(fd, true)->status, 201);
    cr_assert(bytes_equal(fake.command.value, bytes_of("granite")));
}
