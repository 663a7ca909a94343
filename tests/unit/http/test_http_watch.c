/* Tests of the HTTP requests for watches, expiring keys, leases and range deletions. */

#include <stdio.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/kv/watch_lines.h"
#include "src/http/protocol/protocol.h"
#include "src/http/protocol/transfer.h"
#include "tests/lib/unit.h"
#include "trilith/wire/tablet.h"

TestSuite(http_watch, .init = server_begin, .fini = server_end, .timeout = 600);

Test(http_watch, positions_have_one_revision_for_each_group)
{
    uint64_t positions[3];
    cr_assert(watch_position_parse(bytes_of("7.0.18446744073709551615"), 3, positions));
    cr_assert(positions[0] == 7 && positions[1] == 0 && positions[2] == UINT64_MAX);
    const char *const wrong[] = {"",     "1",      "1.2",    "1.2.3.4", "1..3",
                                 "1.2.", ".1.2.3", "1.-2.3", "1.2.3 ",  "1.2.18446744073709551616"};
    for (size_t i = 0; i < TL_COUNT_OF(wrong); i++) {
        cr_assert_not(watch_position_parse(bytes_of(wrong[i]), 3, positions), "%s", wrong[i]);
    }
}

Test(http_watch, invalid_requests_do_not_reach_the_node)
{
    const char *const wrong[][2] = {
        {"GET", "/v1/watch?since="},
        {"GET", "/v1/watch?since=1.2"},
        {"GET", "/v1/watch?since=1@"},
        {"GET", "/v1/watch?since=1@abc"},
        {"GET", "/v1/watch?key="},
        {"GET", "/v1/watch?key=a&prefix=a"},
        {"GET", "/v1/watch?previous=2"},
        {"PUT", "/v1/kv/a?ttl=0"},
        {"PUT", "/v1/kv/a?ttl=-1"},
        {"PUT", "/v1/kv/a?ttl=1000000001"},
        {"PUT", "/v1/kv/a?ttl=1.5"},
        {"PUT", "/v1/kv/a?ttl=1500ms"},
        {"PUT", "/v1/kv/a?ttl"},
        {"PUT", "/v1/kv/a?ttl=1&lease=1"},
        {"PUT", "/v1/kv/a?lease=0"},
        {"DELETE", "/v1/kv/a?ttl=1"},
        {"POST", "/v1/kv/a?op=touch"},
        {"POST", "/v1/kv/a?op=touch&ttl=1&by=1"},
        {"POST", "/v1/leases"},
        {"POST", "/v1/leases?ttl=1&tag="},
        {"POST", "/v1/leases?ttl=1&tag=%7Ba%7D"},
        {"POST", "/v1/leases/x"},
        {"GET", "/v1/leases/"},
        {"DELETE", "/v1/kv"},
        {"DELETE", "/v1/kv?all="},
        {"DELETE", "/v1/kv?prefix="},
        {"DELETE", "/v1/kv?prefix=&end=b"},
        {"DELETE", "/v1/kv?start=a&end="},
        {"DELETE", "/v1/kv?prefix=a&start"},
        {"DELETE", "/v1/kv?prefix=a&all=1"},
        {"DELETE", "/v1/kv?prefix=a&limit=1"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(wrong); i++) {
        cr_assert_eq(request(wrong[i][0], wrong[i][1], "", NULL)->status, 400, "%s", wrong[i][1]);
    }
    const char *const ops[] = {"\"op\":\"delete\",\"ttl\":1", "\"op\":\"incr\",\"ttl\":0",
                               "\"op\":\"incr\",\"lease\":1",
                               "\"op\":\"incr\",\"ttl\":1,\"lease\":\"1\""};
    for (size_t i = 0; i < TL_COUNT_OF(ops); i++) {
        char body[128];
        (void)snprintf(body, sizeof body, "{\"then\":[{\"key\":\"a\",%s}]}", ops[i]);
        expect_failure(request("POST", "/v1/txn", "", body), 400, "bad_request");
    }
    expect_untouched();
}

/* Sends a request whose path or body ends with the id of a lease in the tablet of the key "{a}". */
static const struct response *use_lease(const char *method, const char *path, const char *body)
{
    char text[256];
    unsigned long long id = lease_id_make(tablet_of_key(bytes_of("{a}")), 7);
    (void)snprintf(text, sizeof text, body != NULL ? "%s%llu\"}]}" : "%s%llu",
                   body != NULL ? body : path, id);
    return body != NULL ? request(method, path, "", text) : request(method, text, "", NULL);
}

#define LEASED_OP(key) "\"else\":[{\"op\":\"incr\",\"key\":\"" key "\",\"lease\":\""

static void expect_sharded(const struct response *response, const char *reason)
{
    expect_failure(response, 400, "sharded");
    cr_assert_not_null(strstr(body_of(response), reason), "%s", body_of(response));
}

Test(http_watch, only_an_event_source_gets_a_passing_error_as_a_stream)
{
    const char *browser = "Accept: text/event-stream\r\nCache-Control: no-cache\r\n";
    fake.fetch_errs[NODE_DATA_GROUP] = TL_ERR_NO_QUORUM;
    struct response *response = request("GET", "/v1/watch", browser, NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(header(response, "Content-Type"), "text/event-stream");
    cr_assert_eq(strstr(body_of(response), ": {\"error\":{\"code\":\"no_quorum\""),
                 body_of(response));
    cr_assert_null(strstr(body_of(response), "\n\n"));

    const char *const others[] = {"", "Accept: text/event-stream\r\n",
                                  "Cache-Control: no-cache\r\n"};
    for (size_t i = 0; i < TL_COUNT_OF(others); i++)
        expect_failure(request("GET", "/v1/watch", others[i], NULL), 503, "no_quorum");
    expect_failure(request("GET", "/v1/watch?since=x", browser, NULL), 400, "bad_request");
    fake.read_err = TL_ERR_NO_QUORUM;
    expect_failure(request("GET", "/v1/kv/k", browser, NULL), 503, "no_quorum");
}

Test(http_watch, a_lease_with_shards_needs_a_tag_and_keys_of_its_tablet)
{
    fake_shard();
    cr_assert_neq(tablet_of_key(bytes_of("{a}")), tablet_of_key(bytes_of("{b}")));
    expect_sharded(request("POST", "/v1/leases?ttl=1", "", NULL), "needs a tag");
    expect_sharded(request("GET", "/v1/leases/1", "", NULL), "needs a tag");
    expect_sharded(request("DELETE", "/v1/leases/9223372036854775807", "", NULL), "needs a tag");
    expect_sharded(request("PUT", "/v1/kv/a?lease=1", "", ""), "needs a tag");
    expect_sharded(use_lease("PUT", "/v1/kv/%7Bb%7D?lease=", NULL), "another tablet");
    expect_sharded(use_lease("POST", "/v1/kv/%7Bb%7D?op=touch&lease=", NULL), "another tablet");
    expect_sharded(use_lease("POST", "/v1/txn", "{" LEASED_OP("{b}")), "another tablet");
    expect_sharded(use_lease("POST", "/v1/txn",
                             "{\"if\":[{\"key\":\"{b}\",\"exists\":true}]," LEASED_OP("{a}")),
                   "one tablet");
    expect_untouched();
}

Test(http_watch, a_get_with_the_present_revision_has_no_body)
{
    fake_set_row("a", "text/plain", bytes_of("x"), 7);
    const char *const headers[] = {"If-None-Match: \"7\"\r\n", "If-None-Match: \"1\" , W/\"7\"\r\n",
                                   "If-None-Match: *\r\n"};
    for (size_t i = 0; i < TL_COUNT_OF(headers); i++) {
        const struct response *response = request("GET", "/v1/kv/a", headers[i], NULL);
        cr_assert(response->status == 304 && response->body_bytes == 0);
        cr_assert_str_eq(header(response, "ETag"), "\"7\"");
    }
    cr_assert_eq(request("GET", "/v1/kv/a", "If-None-Match: \"6\",,7\r\n", NULL)->status, 200);
    cr_assert_eq(request("GET", "/v1/kv/b", "If-None-Match: *\r\n", NULL)->status, 404);
}

/* ---- the response streams of watches ---- */

static void expect_bytes(int fd, const char *expected)
{
    char text[512] = "";
    (void)client_receive_bytes(fd, text, strlen(expected));
    cr_assert_str_eq(text, expected);
}

static int open_watch(void)
{
    static const char head[] = "GET /v1/watch?prefix=a HTTP/1.1\r\nHost: localhost\r\n\r\n";
    int fd = client_connect();
    client_send(fd, head, strlen(head));
    for (uint32_t last = 0; last != 0x0d0a0d0a;) {
        uint8_t byte;
        cr_assert_eq(client_receive_bytes(fd, &byte, 1), 1);
        last = last << 8 | byte;
    }
    expect_bytes(fd, "2f\r\n{\"position\":\"41@0000000000000000\",\"events\":[]}\n\r\n");
    while (!fake.is_watch_resumed) server_turn();
    return fd;
}

static void pass_deletion(uint64_t revision)
{
    const struct event event = {.revision = revision, .key = bytes_of("a"), .is_expired = true};
    struct buf *events = buf_create(event_bytes(&event));
    event_write(events, &event);
    fake.is_watch_resumed = false;
    fake.watch->on_events(fake.watch, 0, buf_bytes(events));
    buf_release(events);
}

Test(http_watch, large_events_wait_for_memory_in_order_and_for_a_limited_time)
{
    const size_t large = 500000;
    const size_t used = server->options.held_bytes_max = 32u << 20;
    int first_fd = open_watch();
    struct node_watch *first = fake.watch;
    int second_fd = open_watch();
    struct node_watch *second = fake.watch;

    server->held_bytes += used;
    cr_assert(first->is_blocked(first, large));
    cr_assert_not(second->is_blocked(second, 100));
    server->held_bytes -= used;
    cr_assert(second->is_blocked(second, large), "it has overtaken");
    for (fake.is_watch_resumed = false; !fake.is_watch_resumed;) server_turn();
    cr_assert_not(first->is_blocked(first, large));

    server->held_bytes += used;
    cr_assert(second->is_blocked(second, large));
    TL_CONTAINER_OF(server->starved.next, struct stream, starved)->wait_end_ns = 1;
    for (fake.is_watch_resumed = false; !fake.is_watch_resumed;) server_turn();
    cr_assert_not(second->is_blocked(second, large));
    server->held_bytes -= used;
    (void)close(first_fd);
    (void)close(second_fd);
}

#define LARGE_BYTES 1000000u

/* Opens a watch whose client reads nothing of a large event, and returns its connection when the
 * kernel accepts no more. */
static struct http_connection *stall_watch(int *out_fd)
{
    static uint8_t value[LARGE_BYTES];
    fake_set_row("a", "", bytes_make(memset(value, 'v', sizeof value), sizeof value), 42);
    const struct event event = {.revision = 42, .key = bytes_of("a"), .row = buf_bytes(fake.row)};
    struct buf *events = buf_create(event_bytes(&event));
    event_write(events, &event);
    *out_fd = open_watch();
    fake.watch->on_events(fake.watch, 0, buf_bytes(events));
    buf_release(events);

    struct http_connection *connection =
        TL_CONTAINER_OF(server->http1->streaming.prev, struct http_connection, link);
    int fd;
    cr_assert_eq(uv_fileno((uv_handle_t *)&connection->tcp, &fd), 0);
    while (connection->tcp.write_queue_size == 0 || tcp_transfer_of(fd).is_congested) server_turn();
    return connection;
}

/* Makes the server believe that the connection's client has read nothing for this time. */
static void make_silent(struct http_connection *connection, uint64_t silence_ms)
{
    connection->waiting_since_ms = uv_now(server->loop) - silence_ms;
    connection->checked_ms = 0;
    connection->progress_ms = 0;
    connection->progress_bytes = UINT32_MAX;
}

/* Asks for memory until the client is evicted after this silence. A single attempt could fail,
 * because the kernel may still move a few bytes. */
static void await_eviction(struct http_connection *connection, uint64_t silence_ms, bool can_wait)
{
    const uint64_t aborted_count = server->counters.aborted_count;
    const size_t bytes_max = server->options.held_bytes_max - (can_wait ? 1 : 0);
    for (int i = 0; i < 10000; i++) {
        make_silent(connection, silence_ms);
        (void)http_reserve_memory(server, bytes_max, bytes_max);
        if (server->counters.aborted_count == aborted_count) server_turn();
        if (server->counters.aborted_count > aborted_count) return;
        (void)usleep(1000);
    }
    cr_assert_fail("no eviction after %llu ms", (unsigned long long)silence_ms);
}

Test(http_watch, a_silent_watcher_keeps_its_memory_longer_only_from_those_that_can_wait)
{
    int fds[2];
    struct http_connection *silent = stall_watch(&fds[0]);
    fds[1] = open_watch();
    server->options.held_bytes_max = server->held_bytes;

    make_silent(silent, HTTP_PATIENCE_MS);
    cr_assert(fake.watch->is_blocked(fake.watch, LARGE_BYTES));
    cr_assert_not(silent->is_aborted);

    await_eviction(silent, HTTP_PATIENCE_MS, false);
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) (void)close(fds[i]);
}

Test(http_watch, watchers_that_have_stopped_get_the_long_patience_only_once_a_minute)
{
    server->options.held_bytes_max = 3 * LARGE_BYTES;
    for (int i = 0; i < 5; i++) {
        /* The first two watchers lose half of the memory, and a minute ends after the third. */
        if (i == 3) server->http1->evictions_end_ms -= HTTP_MEMORY_WAIT_S * 1000u;
        int fd;
        struct http_connection *stopped = stall_watch(&fd);
        if (i != 2) {
            make_silent(stopped, HTTP_PATIENCE_MS);
            cr_assert_not(exchange_reserve_sparing(stopped->exchange, 2 * LARGE_BYTES), "%d", i);
            cr_assert_not(stopped->is_aborted, "%d", i);
        }
        await_eviction(stopped, i != 2 ? HTTP_LONG_PATIENCE_S * 1000u : HTTP_PATIENCE_MS, true);
        (void)close(fd);
        while (server->connections_count > 0) server_turn();
    }
}

Test(http_watch, an_error_follows_the_events_that_are_being_sent)
{
    int fd = open_watch();
    pass_deletion(42);
    struct node_watch *watch = TL_TAKE(&fake.watch);
    watch->on_end(watch, TL_ERR_NO_LEADER);
    expect_bytes(
        fd,
        "65\r\n{\"position\":\"42@0000000000000000\",\"events\":[{\"op\":\"delete\",\"key\":\"a\","
        "\"revision\":42,\"expired\":true}]}\n\r\n");
    expect_bytes(fd, "57\r\n{\"error\":{\"code\":\"no_leader\",\"message\":\"no leader is known\","
                     "\"outcome\":\"not_executed\"}}\n\r\n0\r\n\r\n");
    cr_assert(client_sees_end(fd));
    (void)close(fd);
}

Test(http_watch, the_watch_of_a_client_that_has_gone_is_closed)
{
    for (int is_sending = 0; is_sending < 2; is_sending++) {
        int fd = open_watch();
        if (is_sending) pass_deletion(42);
        (void)close(fd);
        while (fake.watch != NULL) server_turn();
    }
}
