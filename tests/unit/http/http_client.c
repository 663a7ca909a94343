/* http_client.c - a raw HTTP test client that runs in the server's thread. */

#include "http_client.h"

#include <arpa/inet.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"

#define WAIT_MS 3000u
/* How long the server may take to close: the request timeout plus a margin for slow machines. */
#define CLOSE_WAIT_MS 6000u

struct http_server *server;
static uv_loop_t loop;
static bool is_closed;

static void begin(bool has_fault_injection, bool has_string_lists,
                  const struct credentials *credentials)
{
    (void)signal(SIGPIPE, SIG_IGN);
    fake_reset();
    cr_assert_eq(uv_loop_init(&loop), 0);
    const struct http_server_options options = {
        .version = "0.1.0",
        .listen_host = "127.0.0.1",
        .address = FAKE_ADDRESS,
        .request_timeout_ns = TEST_TIMEOUT_NS,
        .value_bytes_max = TEST_VALUE_BYTES_MAX,
        .request_bytes_max = 1536 * 1024,
        .txn_ops_max = TXN_LIST_MAX,
        .idempotency_records = 1000,
        .connections_max = TEST_CONNECTIONS_MAX,
        .held_bytes_max = TEST_HELD_BYTES_MAX,
        .has_fault_injection = has_fault_injection,
        .has_string_lists = has_string_lists,
        .credentials = credentials,
        .allows_plain_http = credentials != NULL,
    };
    struct tl_fault fault;
    enum tl_err err = http_server_open(&options, &loop, fake_pump(), &server, &fault);
    cr_assert_eq(err, TL_OK, "%s", err != TL_OK ? fault.reason : "");
}

void server_begin(void)
{
    begin(false, false, NULL);
}

void server_begin_with_faults(void)
{
    begin(true, false, NULL);
}

void server_begin_with_string_lists(void)
{
    begin(false, true, NULL);
}

void server_begin_secured(const struct credentials *credentials)
{
    begin(false, false, credentials);
}

void server_turn(void)
{
    (void)uv_run(&loop, UV_RUN_NOWAIT);
    fake_turn();
}

static void on_closed(void *context)
{
    *(bool *)context = true;
}

void server_set_closed(void)
{
    is_closed = true;
}

struct uv_loop_s *server_loop(void)
{
    return &loop;
}

struct exchange *server_paused(void)
{
    h2o_linklist_t *lists[] = {&server->paused_small, &server->paused_large,
                               &server->paused_pieces};
    for (size_t i = 0; i < TL_COUNT_OF(lists); i++) {
        if (h2o_linklist_is_empty(lists[i])) continue;
        return TL_CONTAINER_OF(lists[i]->next, struct exchange, paused);
    }
    return NULL;
}

bool server_close(void)
{
    is_closed = false;
    http_server_close(server, on_closed, &is_closed);
    for (uint32_t i = 0; i < CLOSE_WAIT_MS && !is_closed; i++) {
        server_turn();
        if (!is_closed) (void)usleep(1000);
    }
    return is_closed;
}

void server_end(void)
{
    if (!is_closed) cr_assert(server_close(), "the server did not close");
    http_server_destroy(server);
    cr_assert_eq(fake.readers_count, 0, "a view reader was left");
    fake_clear();
    cr_assert_eq(uv_loop_close(&loop), 0, "a handle was left on the loop");
}

static h2o_mem_pool_t direct_pool;

struct exchange *server_begin_exchange(const char *method, const char *target, const char *body)
{
    /* No callbacks for sending a response are needed, because the test ends the request first. */
    static const struct http_protocol protocol;
    static struct exchange exchange;
    static struct http_remote remote;
    const struct http_request request = {.remote = &remote,
                                         .method = bytes_of(method),
                                         .target = bytes_of(target),
                                         .body = bytes_of(body)};
    h2o_mem_init_pool(&direct_pool);
    exchange_init(&exchange, server, &protocol, &direct_pool, &request);
    router_serve(&exchange);
    return &exchange;
}

void server_end_exchange(struct exchange *exchange)
{
    exchange_deinit(exchange);
    h2o_mem_clear_pool(&direct_pool);
}

int client_connect(void)
{
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    cr_assert_geq(fd, 0);
    const struct sockaddr_in address = {
        .sin_family = AF_INET,
        .sin_port = htons(http_server_port(server)),
        .sin_addr = {.s_addr = htonl(INADDR_LOOPBACK)},
    };
    cr_assert_eq(connect(fd, (const struct sockaddr *)&address, sizeof address), 0);
    return fd;
}

void client_send(int fd, const void *data, size_t count)
{
    const char *at = data;
    for (uint32_t i = 0; count > 0 && i < WAIT_MS; i++) {
        ssize_t sent = send(fd, at, count, MSG_DONTWAIT | MSG_NOSIGNAL);
        if (sent < 0 && errno != EAGAIN) return; /* The server has closed the connection. */
        if (sent > 0) {
            at += sent;
            count -= (size_t)sent;
        }
        server_turn();
    }
}

/* Receives until the buffer holds `count` bytes, the connection ends or the wait times out. Returns
 * the number of bytes in the buffer. */
static size_t receive_until(int fd, char *data, size_t have, size_t count)
{
    for (uint32_t i = 0; have < count && i < WAIT_MS; i++) {
        server_turn();
        ssize_t got = recv(fd, data + have, count - have, MSG_DONTWAIT);
        if (got == 0) return have;
        if (got > 0) {
            have += (size_t)got;
        } else {
            (void)usleep(1000);
        }
    }
    return have;
}

size_t client_receive_bytes(int fd, void *data, size_t count)
{
    return receive_until(fd, data, 0, count);
}

bool client_sees_end(int fd)
{
    char byte;
    for (uint32_t i = 0; i < 1000; i++) {
        server_turn();
        ssize_t got = recv(fd, &byte, 1, MSG_DONTWAIT);
        if (got == 0 || (got < 0 && errno != EAGAIN)) return true;
        cr_assert_lt(got, 0, "more bytes where the end was expected");
        (void)usleep(1000);
    }
    return false;
}

struct response *client_receive(int fd, bool has_body)
{
    static struct response response;
    response = (struct response){};
    size_t have = 0;
    char *end = NULL;
    while (end == NULL) {
        size_t more = receive_until(fd, response.text, have, have + 1);
        cr_assert_gt(more, have, "no response, after %zu bytes: %s", have, response.text);
        have = more;
        response.text[have] = '\0';
        end = strstr(response.text, "\r\n\r\n");
    }
    response.head_bytes = have;
    response.text[have - 2] = '\0';
    cr_assert_eq(sscanf(response.text, "HTTP/1.1 %d", &response.status), 1, "%s", response.text);
    const char *length = header(&response, "content-length");
    if (length == NULL || !has_body) return &response;
    response.body_bytes = strtoul(length, NULL, 10);
    cr_assert_lt(have + response.body_bytes, sizeof response.text);
    cr_assert_eq(receive_until(fd, response.text, have, have + response.body_bytes),
                 have + response.body_bytes, "the body is short");
    response.text[have + response.body_bytes] = '\0';
    return &response;
}

struct response *request(const char *method, const char *target, const char *headers,
                         const char *body)
{
    char head[8192];
    char length[64] = "";
    if (body != NULL) {
        (void)snprintf(length, sizeof length, "Content-Length: %zu\r\n", strlen(body));
    }
    int count = snprintf(head, sizeof head, "%s %s HTTP/1.1\r\nHost: test\r\n%s%s\r\n", method,
                         target, headers, length);
    cr_assert(count > 0 && (size_t)count < sizeof head);
    int fd = client_connect();
    client_send(fd, head, (size_t)count);
    if (body != NULL) client_send(fd, body, strlen(body));
    struct response *response = client_receive(fd, strcmp(method, "HEAD") != 0);
    (void)close(fd);
    return response;
}

const char *header(const struct response *response, const char *name)
{
    static char value[512];
    size_t name_count = strlen(name);
    const char *line = strstr(response->text, "\r\n");
    for (; line != NULL; line = strstr(line, "\r\n")) {
        line += 2;
        if (strncasecmp(line, name, name_count) != 0 || line[name_count] != ':') continue;
        const char *begin = line + name_count + 2;
        (void)snprintf(value, sizeof value, "%.*s", (int)strcspn(begin, "\r"), begin);
        return value;
    }
    return NULL;
}

const char *body_of(const struct response *response)
{
    return response->text + response->head_bytes;
}

json_t *json_of(const struct response *response, int status)
{
    cr_assert_eq(response->status, status, "%d: %s", response->status, body_of(response));
    cr_assert_str_eq(header(response, "Content-Type"), "application/json");
    json_t *root = json_loads(body_of(response), 0, NULL);
    cr_assert_not_null(root, "%s", body_of(response));
    return root;
}

void expect_failure(const struct response *response, int status, const char *code)
{
    json_t *root = json_of(response, status);
    const json_t *error = json_object_get(root, "error");
    cr_assert_str_eq(json_string_value(json_object_get(error, "code")), code);
    cr_assert_str_eq(json_string_value(json_object_get(error, "outcome")),
                     status == 504 ? "unknown" : "not_executed");
    json_decref(root);
}

long long number(const json_t *object, const char *name)
{
    const json_t *value = json_object_get(object, name);
    cr_assert(json_is_integer(value), "%s is no integer", name);
    return json_integer_value(value);
}

struct response *expect_json(const char *method, const char *target, const char *body, int status,
                             const char *expected)
{
    struct response *response = request(method, target, "", body);
    cr_assert_eq(response->status, status, "%s %s %.80s: %d %.200s", method, target,
                 body != NULL ? body : "", response->status, body_of(response));
    cr_assert_str_eq(body_of(response), expected, "%s %s %.80s: %.200s", method, target,
                     body != NULL ? body : "", body_of(response));
    cr_assert_str_eq(header(response, "Content-Type"), "application/json");
    return response;
}

void expect_untouched(void)
{
    cr_assert_eq(fake.writes_count, 0);
    cr_assert_eq(fake.reads_count, 0);
    cr_assert_eq(fake.changes_count, 0);
}
