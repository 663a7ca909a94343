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
    char text[RESPONSE_BYTES_MAX]; /* the response's headers and body, each followed by a NUL */
};

extern struct http_server *server;

/* Starts an HTTP server for the fake node on a free port. */
void server_begin(void);
void server_begin_with_faults(void); /* Starts the test server as with --enable-fault-injection. */
/* Starts the test server as with --list-format string. */
void server_begin_with_string_lists(void);
/* Starts the test server with credentials and --allow-plain-http. */
void server_begin_secured(const struct credentials *credentials);
void server_end(void);
/* Runs the event loop briefly, and lets the fake node complete pending requests. */
void server_turn(void);
/* Closes the HTTP server and runs the event loop until it is closed. Returns false if that takes
 * more than six seconds. */
bool server_close(void);
/* Tells server_end() that the test has already closed the server. */
void server_set_closed(void);
struct uv_loop_s *server_loop(void);
/* Returns the paused request that the server will resume next, or NULL if none is paused. */
struct exchange *server_paused(void);

/* Starts a request without a connection. The fake node must leave the request pending, and the test
 * must call server_end_exchange() before starting another. */
struct exchange *server_begin_exchange(const char *method, const char *target, const char *body);
void server_end_exchange(struct exchange *exchange);

int client_connect(void);
void client_send(int fd, const void *data, size_t count);
/* Returns the next response in a static buffer. Fails the test if none arrives in three seconds. */
struct response *client_receive(int fd, bool has_body);
/* Runs the server until `count` bytes are received or three seconds have passed. Returns the number
 * of bytes received. */
size_t client_receive_bytes(int fd, void *data, size_t count);
/* Returns whether the server closes the connection within a second. */
bool client_sees_end(int fd);

/* Sends a request on a new connection and returns the response. Each line of `headers` ends with
 * \r\n. `body` may be NULL. */
struct response *request(const char *method, const char *target, const char *headers,
                         const char *body);

/* Returns the value of a response header in a static buffer, or NULL if the header is missing. */
const char *header(const struct response *response, const char *name);
const char *body_of(const struct response *response);

/* Checks the response's status and returns its parsed JSON body, which the caller must release. */
json_t *json_of(const struct response *response, int status);
/* Asserts that the response is a /v1 error with the given status and code, and that its "outcome"
 * field matches the status. */
void expect_failure(const struct response *response, int status, const char *code);
/* Returns an integer member of a JSON object. */
long long number(const json_t *object, const char *name);
/* Sends a request, and asserts that the response has the given status and exactly the JSON text
 * `expected`. `body` may be NULL. */
struct response *expect_json(const char *method, const char *target, const char *body, int status,
                             const char *expected);
/* Asserts that the HTTP server has passed no request to the fake node. */
void expect_untouched(void);

#endif
