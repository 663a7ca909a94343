/* http_client.h - a client in the server's own thread. It sends raw bytes, and runs the loop and
 * the fake node until the response has arrived.
 *
 * Role:       A test controls every byte that is sent, and gets every byte that is received.
 * Thread:     the test's.
 */

#ifndef TL_TEST_HTTP_CLIENT_H
#define TL_TEST_HTTP_CLIENT_H

#include <jansson.h>

#include "fake_node.h"
#include "trilith/http/http_server.h"

#define RESPONSE_BYTES_MAX (2048u * 1024u)
#define TEST_VALUE_BYTES_MAX 4096u
#define TEST_CONNECTIONS_MAX 16u
#define TEST_HELD_BYTES_MAX (64u * 1024u * 1024u)
#define TEST_TIMEOUT_NS 500000000ull

struct response {
    int status;
    size_t head_bytes;
    size_t body_bytes;
    char text[RESPONSE_BYTES_MAX]; /* head and body, each followed by a NUL */
};

extern struct http_server *server;

/* Fixtures: a server over the fake node, on a port of its own. */
void server_begin(void);
void server_begin_with_faults(void);       /* as with --enable-fault-injection */
void server_begin_with_string_lists(void); /* as with --list-format string */
void server_begin_secured(const struct credentials *credentials); /* with --allow-plain-http */
void server_end(void);
/* Turns loop and node a little. */
void server_turn(void);
/* Calls http_server_close() and runs the loop until the server is closed. False: not within six
 * seconds. */
bool server_close(void);
/* For a test that closes by itself: server_end() need not. */
void server_set_closed(void);
struct uv_loop_s *server_loop(void);
/* The request that goes on next, of those that have paused; NULL: none has. */
struct exchange *server_paused(void);

/* Serves a request without a connection. The node must hold the request, and the test ends it with
 * server_end_exchange() before it begins the next one. */
struct exchange *server_begin_exchange(const char *method, const char *target, const char *body);
void server_end_exchange(struct exchange *exchange);

int client_connect(void);
void client_send(int fd, const void *data, size_t count);
/* The next response; static, until the next call. Fails the test after three seconds. */
struct response *client_receive(int fd, bool has_body);
/* Turns until `count` bytes are there, for three seconds at most; returns how many are. */
size_t client_receive_bytes(int fd, void *data, size_t count);
/* Whether the server has closed the connection, within a second. */
bool client_sees_end(int fd);

/* One request on a connection of its own. headers: lines with \r\n, or "". body may be NULL. */
struct response *request(const char *method, const char *target, const char *headers,
                         const char *body);

/* The header's value in a static buffer; NULL when it is not there. */
const char *header(const struct response *response, const char *name);
const char *body_of(const struct response *response);

/* The body of a response with this status, as JSON; the caller's. */
json_t *json_of(const struct response *response, int status);
/* Expects an error of /v1 with this code, and the outcome that follows from the status. */
void expect_failure(const struct response *response, int status, const char *code);
/* An integer member of a JSON object. */
long long number(const json_t *object, const char *name);
/* One request without a body when that is NULL. Expects that its response is JSON and exactly this.
 */
struct response *expect_json(const char *method, const char *target, const char *body, int status,
                             const char *expected);
/* Expects that the node got no request. */
void expect_untouched(void);

#endif
