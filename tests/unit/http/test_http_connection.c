/* Tests of the limits on the server memory that one client can occupy, and of their effect on other
 * clients. */

#include <poll.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"

#define MIB (1024u * 1024u)
#define UPLOADS_MAX 8u

TestSuite(http_connection, .init = server_begin, .fini = server_end);

static char zeros[MIB];

/* Sends a PUT with an incomplete body, and returns the connection. */
static int stall(const char *target, const char *headers, size_t sent_bytes)
{
    char head[256];
    int count =
        snprintf(head, sizeof head, "PUT %s HTTP/1.1\r\nHost: t\r\nContent-Length: %zu\r\n%s\r\n",
                 target, sizeof zeros, headers);
    int fd = client_connect();
    client_send(fd, head, (size_t)count);
    client_send(fd, zeros, sent_bytes);
    for (int i = 0; i < 20; i++) server_turn();
    return fd;
}

static void assert_overloaded(int fd)
{
    struct response *response = client_receive(fd, true);
    cr_assert_eq(response->status, 429, "%s", response->text);
    cr_assert_str_eq(header(response, "Retry-After"), "1");
    cr_assert_str_eq(header(response, "Connection"), "close");
    cr_assert_str_eq(header(response, "Cache-Control"), "no-store");
    cr_assert_not_null(strstr(body_of(response), "\"code\":\"overloaded\""));
    cr_assert_not_null(strstr(body_of(response), "\"outcome\":\"not_executed\""));
    cr_assert(client_sees_end(fd));
    (void)close(fd);
}

/* Makes the server believe that it has waited a long time for this connection's client. */
static void make_slow(struct http_connection *connection)
{
    connection->waiting_since_ms = 0;
    connection->progress_ms = 0;
    connection->progress_bytes = UINT32_MAX;
}

static struct http_connection *oldest_of(h2o_linklist_t *list, size_t offset)
{
    cr_assert_not(h2o_linklist_is_empty(list));
    return (struct http_connection *)(void *)((char *)list->next - offset);
}

static void close_all(const int *fds, size_t count)
{
    for (size_t i = 0; i < count; i++) (void)close(fds[i]);
    for (int i = 0; i < 50; i++) server_turn();
}

/* ---- request bodies that do not arrive ---- */

static void fill_with_uploads(int fds[UPLOADS_MAX], const char *headers)
{
    server->options.held_bytes_max = UPLOADS_MAX * MIB;
    for (uint32_t i = 0; i < UPLOADS_MAX; i++) fds[i] = stall("/v1/kv/k", headers, 600000);
    cr_assert_eq(server->held_bytes, UPLOADS_MAX * MIB);
}

Test(http_connection, an_upload_without_memory_gets_429_and_small_requests_are_served)
{
    int fds[UPLOADS_MAX];
    fill_with_uploads(fds, "");
    assert_overloaded(stall("/v1/kv/k", "", 600000));
    cr_assert_eq(request("PUT", "/v1/kv/k", "", "small")->status, 201);
    cr_assert_eq(fake.writes_count, 1);
    fake_set_row("k", "", bytes_of("small"), 5);
    cr_assert_eq(request("GET", "/v1/kv/k", "", NULL)->status, 200);
    cr_assert_leq(server->held_bytes, server->options.held_bytes_max);
    close_all(fds, UPLOADS_MAX);
    cr_assert_eq(server->held_bytes, 0, "what has ended still counts");
}

Test(http_connection, an_upload_that_has_stalled_gives_way_to_a_new_one)
{
    int fds[UPLOADS_MAX];
    fill_with_uploads(fds, "");
    make_slow(oldest_of(&server->http1->holding, offsetof(struct http_connection, holding)));
    int fd = stall("/v1/kv/k", "", 600000);
    assert_overloaded(fds[0]);
    fds[0] = fd;
    char byte;
    cr_assert_lt(recv(fd, &byte, 1, MSG_DONTWAIT), 0, "the new one was refused");
    close_all(fds, UPLOADS_MAX);
}

Test(http_connection, a_long_upload_gives_way_only_when_it_makes_too_little_progress)
{
    int fd = stall("/v1/kv/k", "", 600000);
    struct http_connection *connection =
        oldest_of(&server->http1->holding, offsetof(struct http_connection, holding));
    const size_t steps[] = {200000, 200000, 1000};
    for (size_t i = 0; i < TL_COUNT_OF(steps); i++) {
        size_t bytes = connection->socket->input->size + steps[i];
        client_send(fd, zeros, steps[i]);
        while (connection->socket->input->size < bytes) server_turn();
        connection->waiting_since_ms = uv_now(server->loop) - HTTP_PATIENCE_MS;
        connection->progress_ms = 0;
        cr_assert_eq(http_reserve_memory(server, 1, server->held_bytes), steps[i] == 1000);
    }
    assert_overloaded(fd);
}

/* A request that waits for the node is not evicted to free memory, because its client is not
 * slow. */
Test(http_connection, a_request_that_the_node_has_not_completed_does_not_give_way)
{
    const char *text = "POST /v1/txn HTTP/1.1\r\nHost: t\r\nContent-Length: 100002\r\n\r\n{}";
    static char blanks[100000];
    memset(blanks, ' ', sizeof blanks);
    fake.result = (struct kv_result){.status = KV_TXN};
    fake.is_held = true;
    int fd = client_connect();
    client_send(fd, text, strlen(text));
    client_send(fd, blanks, sizeof blanks);
    for (int i = 0; i < 1000 && fake.writes_count == 0; i++) server_turn();
    make_slow(oldest_of(&server->http1->holding, offsetof(struct http_connection, holding)));
    server->options.held_bytes_max = server->held_bytes;
    assert_overloaded(stall("/v1/kv/k", "", 600000));
    fake.is_held = false;
    cr_assert_eq(client_receive(fd, true)->status, 200);
    (void)close(fd);
}

/* For an upload with "Expect: 100-continue", h2o sends status 100 and then resumes reading. */
Test(http_connection, uploads_that_have_asked_before_are_counted_too)
{
    int fds[UPLOADS_MAX];
    fill_with_uploads(fds, "Expect: 100-continue\r\n");
    close_all(fds, UPLOADS_MAX);
    cr_assert_eq(server->held_bytes, 0);
}

Test(http_connection, a_body_that_the_resource_does_not_take_is_not_read_to_its_end)
{
    static const char *const targets[] = {"/livez", "/v1/cluster/members", "/nowhere"};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        int fd = stall(targets[i], "", 300000);
        struct response *response = client_receive(fd, true);
        cr_assert_eq(response->status, 413, "%s", response->text);
        cr_assert_not_null(strstr(body_of(response), "\"body_too_large\""));
        (void)close(fd);
    }
    char *body = zeros;
    memset(body, ' ', HTTP_BODY_OVERHEAD_BYTES + 1);
    struct response *response = request("POST", "/v1/cluster/members", "", body);
    cr_assert_eq(response->status, 413, "%s", response->text);
}

/* ---- responses that the client does not read ---- */

#define VALUE_BYTES 200000u /* a value size that fits into the test client's response buffer */

/* Requests more data than the socket buffers hold, and returns the connection without reading. */
static int ask_and_not_read(void)
{
    const char *get = "GET /v1/kv/k HTTP/1.1\r\nHost: t\r\n\r\n";
    int fd = client_connect();
    for (int i = 0; i < 100; i++) client_send(fd, get, strlen(get));
    for (int i = 0; i < 400; i++) server_turn();
    return fd;
}

Test(http_connection, a_response_that_is_not_taken_counts_and_gives_way, .timeout = 600)
{
    fake_set_row("k", "", bytes_make(zeros, VALUE_BYTES), 5);
    int fd = ask_and_not_read();
    cr_assert_geq(server->held_bytes, VALUE_BYTES);
    cr_assert_lt(fake.reads_count, 100, "the sockets held everything");
    server->options.held_bytes_max = server->held_bytes + VALUE_BYTES / 2;
    uint32_t lent_count = fake.lent_count;
    struct response *response = request("GET", "/v1/kv/k", "", NULL);
    cr_assert_eq(response->status, 429, "%s", response->text);
    cr_assert_not_null(strstr(body_of(response), "\"overloaded\""));
    cr_assert_eq(fake.lent_count, lent_count, "a value without memory was read and checked");

    make_slow(oldest_of(&server->http1->holding, offsetof(struct http_connection, holding)));
    cr_assert_eq(request("GET", "/v1/kv/k", "", NULL)->status, 200);
    uint32_t reads_count = fake.reads_count;
    for (int i = 0; i < 100; i++) server_turn();
    cr_assert_eq(fake.reads_count, reads_count, "requests that were sent ahead went on");
    cr_assert_eq(server->held_bytes, 0);
    (void)close(fd);
}

/* Returns the size of all responses in memory, independently of the server's own accounting. */
static size_t response_bytes_in_memory(void)
{
    size_t bytes = 0;
    h2o_linklist_t *list = &server->http1->connections;
    for (h2o_linklist_t *link = list->next; link != list; link = link->next) {
        const struct exchange *exchange =
            TL_CONTAINER_OF(link, struct http_connection, link)->exchange;
        if (exchange != NULL) bytes += exchange->response_bytes;
    }
    return bytes;
}

/* Sends a GET on each of `count` new connections. The fake node completes all reads in the next
 * event loop iteration. */
static void begin_gets(int *out_fds, uint32_t count)
{
    const char *get = "GET /v1/kv/k HTTP/1.1\r\nHost: t\r\n\r\n";
    server->options.connections_max = count;
    fake.is_held = true;
    for (uint32_t i = 0; i < count; i++) {
        out_fds[i] = client_connect();
        client_send(out_fds[i], get, strlen(get));
        while (fake.reads_count <= i) server_turn();
    }
    fake.is_held = false;
}

static void make_all_slow(void)
{
    h2o_linklist_t *list = &server->http1->holding;
    for (h2o_linklist_t *link = list->next; link != list; link = link->next) {
        make_slow(TL_CONTAINER_OF(link, struct http_connection, holding));
    }
}

/* The server limits the bytes sent per event loop iteration, so large responses wait in a queue.
 * Aborting a queued response must free its memory at once. */
Test(http_connection, an_aborted_response_is_freed_without_waiting_for_its_turn, .timeout = 600)
{
    int fds[12];
    fake_set_row("k", "", bytes_make(zeros, MIB), 5);
    server->options.held_bytes_max = 4 * MIB;
    begin_gets(fds, TL_COUNT_OF(fds));
    while (fake.lent_count < TL_COUNT_OF(fds)) {
        make_all_slow();
        server_turn();
        cr_assert_leq(response_bytes_in_memory(), 5 * MIB);
    }
    cr_assert_gt(server->counters.aborted_count, 0);
    close_all(fds, TL_COUNT_OF(fds));
}

Test(http_connection, aborted_responses_are_counted_until_they_are_freed, .timeout = 600)
{
    int fds[24];
    const size_t all_bytes = TL_COUNT_OF(fds) * MIB;
    fake_set_row("k", "", bytes_make(zeros, MIB), 5);
    begin_gets(fds, TL_COUNT_OF(fds));
    while (fake.lent_count < TL_COUNT_OF(fds)) server_turn();
    make_all_slow();
    cr_assert_not(http_reserve_memory(server, all_bytes, all_bytes));
    cr_assert_geq(server->held_bytes, all_bytes);
    while (server->connections_count > 0) server_turn();
    cr_assert(http_reserve_memory(server, all_bytes, all_bytes));
    close_all(fds, TL_COUNT_OF(fds));
}

/* A HEAD request reads and verifies the whole value as a GET does, but does not send the value. */
Test(http_connection, a_turn_reads_one_large_value)
{
    int fds[8];
    fake_set_row("k", "", bytes_make(zeros, VALUE_BYTES), 5);
    const char *head = "HEAD /v1/kv/k HTTP/1.1\r\nHost: t\r\n\r\n";
    fake.is_held = true;
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) {
        fds[i] = client_connect();
        client_send(fds[i], head, strlen(head));
    }
    for (int i = 0; i < 1000 && fake.reads_count < TL_COUNT_OF(fds); i++) server_turn();
    cr_assert_eq(fake.lent_count, 0);
    fake.is_held = false;
    for (int i = 0; i < 100 && fake.lent_count < TL_COUNT_OF(fds); i++) {
        uint32_t lent_count = fake.lent_count;
        server_turn();
        cr_assert_leq(fake.lent_count, lent_count + 1);
    }
    cr_assert_eq(fake.lent_count, TL_COUNT_OF(fds));
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) (void)close(fds[i]);
}

Test(http_connection, requests_that_were_sent_ahead_take_a_share_of_a_turn_and_let_others_pass)
{
    enum { AHEAD_COUNT = 4 * HTTP_TURN_BYTES / HTTP_AHEAD_BYTES };
    /* Connections that pipeline requests, plus one whose single request they must not delay. */
    static int fds[AHEAD_COUNT + 1];
    server->options.connections_max = TL_COUNT_OF(fds);
    fake_set_row("k", "", bytes_of("1"), 5);
    const char *gets =
        "GET /v1/kv/k HTTP/1.1\r\nHost: t\r\n\r\nGET /v1/kv/k HTTP/1.1\r\nHost: t\r\n\r\n";
    fake.is_held = true;
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) {
        fds[i] = client_connect();
        client_send(fds[i], gets, strlen(gets) / (i < AHEAD_COUNT ? 1 : 2));
        for (int j = 0; j < 1000 && fake.reads_count <= i; j++) server_turn();
    }
    cr_assert_eq(fake.lent_count, 0);
    fake.is_held = false;
    char byte;
    server_turn(); /* Let the fake node complete the pending reads. */
    server_turn();
    cr_assert_eq(recv(fds[AHEAD_COUNT], &byte, 1, MSG_DONTWAIT), 1);
    cr_assert_lt(fake.lent_count, AHEAD_COUNT);
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) (void)close(fds[i]);
}

Test(http_connection, requests_that_a_client_has_sent_ahead_end_with_it)
{
    const char *put = "PUT /v1/kv/a HTTP/1.1\r\nHost: t\r\nContent-Length: 1\r\n\r\n1";
    fake.is_held = true;
    int fd = client_connect();
    char all[2048];
    size_t count = 0;
    for (int i = 0; i < 20; i++, count += strlen(put)) memcpy(all + count, put, strlen(put));
    client_send(fd, all, count);
    for (int i = 0; i < 20; i++) server_turn();
    cr_assert_eq(fake.writes_count, 1);
    const struct linger reset = {.l_onoff = 1};
    cr_assert_eq(setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset), 0);
    (void)close(fd);
    fake.is_held = false;
    for (int i = 0; i < 100; i++) server_turn();
    cr_assert_eq(fake.writes_count, 1, "%u requests were executed", fake.writes_count);
    cr_assert_eq(server->connections_count, 0);
}

/* The server aborts a connection that has a finished response and a pipelined malformed request.
 * The connection must be closed and counted exactly once. */
Test(http_connection, one_that_is_aborted_while_its_response_leaves_ends_once)
{
    const char *put = "PUT /v1/kv/a HTTP/1.1\r\nHost: t\r\nContent-Length: 1\r\n\r\n1";
    const char *malformed = "GET /livez HTTP/1.1\nHost: t\n";
    fake.is_held = true;
    int fd = client_connect();
    client_send(fd, put, strlen(put));
    for (int i = 0; i < 100 && fake.writes == NULL; i++) server_turn();
    client_send(fd, malformed, strlen(malformed));
    fake.is_held = false;
    fake_turn();
    struct http_connection *connection =
        oldest_of(&server->http1->connections, offsetof(struct http_connection, link));
    cr_assert(connection->exchange->has_responded);
    http_connection_abort(connection, failure_of_err(TL_ERR_FULL));
    for (int i = 0; i < 100 && server->connections_count > 0; i++) server_turn();
    cr_assert_eq(server->connections_count, 0);
    cr_assert_eq(server->counters.aborted_count, 1);
    (void)close(fd);
}

Test(http_connection, a_page_needs_memory_for_what_it_has)
{
    char key[SHORT_KEY_BYTES_MAX];
    memset(key, '"', sizeof key); /* Quotes double the key's size when escaped as JSON. */
    const uint32_t keys_max = TL_COUNT_OF(fake.scan_keys);
    for (uint32_t i = 0; i < keys_max; i++) fake.scan_keys[i] = bytes_make(key, sizeof key);
    server->options.held_bytes_max = HTTP_SMALL_BYTES;
    fake.scan_keys_count = 1;
    cr_assert_eq(request("GET", "/v1/kv", "", NULL)->status, 200);
    fake.scan_keys_count = keys_max;
    cr_assert_eq(request("GET", "/v1/kv", "", NULL)->status, 429);
}

/* ---- responses that are larger than their values ---- */

#define CONTROL_BYTES 30000u
#define ENCODED_BYTES (6u * CONTROL_BYTES)

static struct bytes control_bytes(void)
{
    static char value[CONTROL_BYTES + 1];
    memset(value, 1, CONTROL_BYTES);
    return bytes_of(value);
}

/* Checks that a request is refused if its encoded value exceeds the server's memory limit, and is
 * served if the value just fits. */
static void expect_limit_by_encoded_size(const char *method, const char *target, const char *body)
{
    server->options.held_bytes_max = ENCODED_BYTES;
    struct response *response = request(method, target, "", body);
    cr_assert_eq(response->status, 429, "%s: %d", target, response->status);
    cr_assert_str_eq(header(response, "Retry-After"), "1");
    cr_assert_null(header(response, "ETag"));
    server->options.held_bytes_max = ENCODED_BYTES + CONTROL_BYTES + HTTP_SMALL_BYTES;
    response = request(method, target, "", body);
    cr_assert_eq(response->status, 200, "%s: %d", target, response->status);
    cr_assert_gt(response->body_bytes, ENCODED_BYTES);
    json_decref(json_of(response, 200));
}

Test(http_connection, a_value_in_json_reserves_its_encoded_size)
{
    fake_set_row("k", "text/plain", control_bytes(), 5);
    expect_limit_by_encoded_size("GET", "/kvs?key=k", NULL);
    expect_limit_by_encoded_size("GET", "/key-value-store/k", NULL);
}

Test(http_connection, a_merged_page_reserves_its_encoded_size)
{
    fake_shard();
    fake_add_row("k", (const char *)control_bytes().data, 7);
    expect_limit_by_encoded_size("GET", "/v1/kv", NULL);
}

Test(http_connection, a_page_that_cannot_be_merged_cancels_its_other_fetches)
{
    fake_shard();
    for (char key[] = "a"; key[0] <= 'h'; key[0]++) {
        fake_add_row(key, (const char *)control_bytes().data, 7);
    }
    server->options.held_bytes_max = CONTROL_BYTES / 2;
    expect_failure(request("GET", "/v1/kv", "", NULL), 429, "overloaded");
    cr_assert_gt(fake.fetches_cancelled_count, 0);
    cr_assert_eq(server->exchanges_waiting_count, 0);
}

/* Scripts a transaction result in which a get returns a value of control characters. If has_put is
 * set, the result of a put comes first. */
static struct buf *script_results(bool has_put)
{
    struct buf *results = buf_create(2 * CONTROL_BYTES);
    if (has_put) txn_result_encode(&(struct txn_result){.status = KV_CREATED}, results);
    txn_result_encode(&(struct txn_result){.status = KV_FOUND, .value = control_bytes()}, results);
    fake.result =
        (struct kv_result){.status = KV_TXN, .revision = 12, .results = buf_bytes(results)};
    return results;
}

Test(http_connection, the_results_of_a_transaction_reserve_their_encoded_size)
{
    struct buf *results = script_results(false);
    expect_limit_by_encoded_size("POST", "/v1/txn", "{\"then\":[{\"op\":\"get\",\"key\":\"k\"}]}");
    buf_release(results);
}

Test(http_connection, a_transaction_that_has_written_loses_its_results_and_is_not_refused)
{
    struct buf *results = script_results(true);
    server->options.held_bytes_max = ENCODED_BYTES;
    (void)expect_json("POST", "/v1/txn",
                      "{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"\"},"
                      "{\"op\":\"get\",\"key\":\"k\"}]}",
                      200, "{\"succeeded\":true,\"revision\":12,\"results\":null}\n");
    buf_release(results);
}

Test(http_connection, a_page_of_the_log_reserves_its_encoded_size)
{
    struct buf *entries[CONTROL_BYTES / SHORT_KEY_BYTES_MAX];
    const struct command command = {.type = COMMAND_DELETE,
                                    .key = bytes_make(control_bytes().data, SHORT_KEY_BYTES_MAX)};
    for (uint32_t i = 0; i < TL_COUNT_OF(entries); i++) {
        entries[i] = command_encode(&command);
        struct entry_header entry = {.group = 1, .index = i + 1, .term = 1};
        entry_seal(entries[i], (struct hash128){}, &entry);
    }
    fake.log = (struct node_log_query){.entries = entries, .entries_count = TL_COUNT_OF(entries)};
    expect_limit_by_encoded_size("GET", "/v1/log", NULL);
    for (uint32_t i = 0; i < TL_COUNT_OF(entries); i++) buf_release(entries[i]);
}

Test(http_connection, a_refusal_that_waits_to_be_sent_holds_no_memory)
{
    const char *get = "GET /v1/kv HTTP/1.1\r\nHost: t\r\n\r\n";
    fake_shard();
    fake_add_row("k", (const char *)control_bytes().data, 7);
    server->options.held_bytes_max = ENCODED_BYTES;
    fake.is_held = true;
    int fd = client_connect();
    client_send(fd, get, strlen(get));
    for (int i = 0; i < 1000 && fake.fetches_count == 0; i++) server_turn();
    fake.is_held = false;
    fake_turn(); /* Complete the read without running the event loop, so no response is sent yet. */
    const struct exchange *exchange =
        oldest_of(&server->http1->connections, offsetof(struct http_connection, link))->exchange;
    cr_assert(exchange->has_responded);
    cr_assert_eq(server->counters.requests[exchange->family][exchange->method][429 - STATUS_MIN],
                 1);
    cr_assert_null(exchange->kept);
    cr_assert_eq(server->held_bytes, 0);
    (void)close(fd);
}

Test(http_connection, metrics_are_served_beyond_the_limit_but_not_without_a_limit)
{
    server->options.held_bytes_max = 1;
    struct response *response = request("GET", "/metrics", "", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_gt(response->body_bytes, HTTP_SMALL_BYTES);
    for (int i = 0; i < 1000 && server->connections_count > 0; i++) server_turn();
    server->held_bytes += 8 * MIB; /* Simulate memory that other clients occupy. */
    expect_failure(request("GET", "/metrics", "", NULL), 429, "overloaded");
    server->held_bytes -= 8 * MIB;
}

/* ---- the limit on open connections ---- */

Test(http_connection, one_that_has_been_idle_is_closed_for_a_new_one)
{
    int fds[TEST_CONNECTIONS_MAX];
    for (uint32_t i = 0; i < TL_COUNT_OF(fds); i++) {
        fds[i] = client_connect();
        server_turn();
    }
    make_slow(oldest_of(&server->http1->connections, offsetof(struct http_connection, link)));
    cr_assert_eq(request("GET", "/livez", "", NULL)->status, 200);
    cr_assert(client_sees_end(fds[0]));
    close_all(fds, TL_COUNT_OF(fds));
}

Test(http_connection, only_responses_to_writes_are_sent_during_the_turn_of_the_node)
{
    static const char put[] = "PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nv";
    static const char get[] = "GET /v1/kv/b HTTP/1.1\r\nHost: x\r\n\r\n";
    int writer = client_connect();
    int reader = client_connect();
    fake.is_held = true;
    client_send(writer, put, strlen(put));
    client_send(reader, get, strlen(get));
    while (fake.writes_count == 0 || fake.reads_count == 0) server_turn();
    fake.is_held = false;
    fake_turn();
    char byte;
    cr_assert_eq(poll(&(struct pollfd){.fd = writer, .events = POLLIN}, 1, 60000), 1);
    cr_assert_eq(recv(reader, &byte, 1, MSG_DONTWAIT), -1);
    cr_assert_eq(client_receive(writer, true)->status, 201);
    cr_assert_eq(client_receive(reader, true)->status, 404);
    close(writer);
    close(reader);
}
