/* Tests of the C client's URL paths, result classification and retries, with scripted servers. */

#include <arpa/inet.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client_internal.h"
#include "client_state.h"
#include "scene.h"
#include "tests/lib/net_names.h"
#include "tests/lib/unit.h"
#include "trilith/client/client_credentials.h"
#include "trilith/wire/tablet.h"

Test(client, scan_path_has_what_is_asked_for_and_no_more)
{
    char *path = client_scan_path(&(struct trilith_scan_options){}, NULL, 0);
    cr_assert_str_eq(path, "/v1/kv?");
    free(path);
    path = client_scan_path(&(struct trilith_scan_options){.prefix = "a b",
                                                           .prefix_bytes = 3,
                                                           .start = "",
                                                           .end = "\xff",
                                                           .end_bytes = 1,
                                                           .after = "a&+",
                                                           .after_bytes = 3,
                                                           .limit = 1000,
                                                           .reverse = true,
                                                           .keys_only = true,
                                                           .count_only = true},
                            "/", 1);
    cr_assert_str_eq(path, "/v1/kv?limit=1000&prefix=a%20b&start=&end=%FF&after=a%26%2B"
                           "&delimiter=/&reverse=1&keys_only=1&count_only=1");
    free(path);
}

Test(client, unknown_write_is_repeated_only_while_its_key_is_remembered)
{
    cr_assert(!client_is_over(29999, 100000, true));
    cr_assert(client_is_over(30000, 100000, true));
    cr_assert(!client_is_over(30000, 100000, false));
    cr_assert(client_is_over(100000, 100000, false));
}

Test(client, write_leaves_a_silent_node_only_while_it_can_be_repeated)
{
    cr_assert_eq(client_write_idle_s(3, 0, 10000), 3);
    cr_assert_eq(client_write_idle_s(200, 10000, 600000), 10);
    cr_assert_geq(client_write_idle_s(200, 20000, 600000), 580);
}

Test(client, refused_write_is_not_repeated_just_before_its_deadline)
{
    cr_assert(!client_is_retry_too_late(9499, 10000));
    cr_assert(client_is_retry_too_late(9500, 10000));
    cr_assert(!client_is_retry_too_late(299, 400));
    cr_assert(client_is_retry_too_late(300, 400));
}

static const char ok_response[] = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nETag: \"7\"\r\n\r\nok";

Test(client, lost_write_is_not_repeated_in_another_cluster, .timeout = 600)
{
    static struct server own = {.responses = {NULL}, .responses_count = 1};
    static struct server other = {
        .responses = {"HTTP/1.1 200 OK\r\nContent-Length: 18\r\n\r\n{\"cluster_id\":\"b\"}"},
        .responses_count = 1};
    pthread_t threads[2];
    server_start(&own, &threads[0]);
    server_start(&other, &threads[1]);
    char endpoints[160];
    snprintf(endpoints, sizeof endpoints, "%s,%s", own.endpoint, other.endpoint);
    struct trilith_client *client = trilith_client_create(endpoints, 30000);
    trilith_client_set_cluster(client, "a");
    struct trilith_response response;
    cr_assert_eq(trilith_put(client, "k", 1, "v", 1, NULL, &response), TRILITH_UNKNOWN);
    server_stop(&own, threads[0]);
    server_stop(&other, threads[1]);
    cr_assert_not_null(strstr(response.message, "different clusters"), "%s", response.message);
    cr_assert_not_null(strstr(own.requests[0], "PUT /v1/kv/k"),
                       "the first endpoint is not checked");
    cr_assert_not_null(strstr(other.requests[0], "GET /v1/status"));
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

#define RESPONSE_OF(status, node)                                     \
    "HTTP/1.1 " status "\r\nConnection: close\r\nTrilith-Node: " node \
    "\r\nContent-Length: 0\r\n\r\n"

/* A client that is bound to one node must reject responses from any other node, because older
 * servers ignore the Trilith-Intended-Node header. */
Test(client, bound_client_accepts_only_the_responses_of_its_node, .timeout = 600)
{
    static struct server server = {.responses = {RESPONSE_OF("200 OK", "b:1"), ok_response,
                                                 RESPONSE_OF("200 OK", "a:1"),
                                                 RESPONSE_OF("200 OK", "b:1")},
                                   .responses_count = 4};
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = trilith_client_create(server.endpoint, 30000);
    trilith_client_set_node(client, "a:1");
    struct trilith_response response;
    cr_assert_eq(trilith_request(client, "GET", "/", NULL, 0, NULL, false, &response), TRILITH_OK);
    cr_assert_str_eq(response.node, "a:1");
    trilith_response_clear(&response);
    cr_assert_eq(trilith_request(client, "POST", "/", "", 0, NULL, false, &response),
                 TRILITH_ERROR);
    cr_assert_str_eq(response.code, "wrong_node");
    server_stop(&server, thread);
    cr_assert_not_null(strstr(server.requests[3], "Trilith-Intended-Node: a:1\r\n"));
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

#define DIGITS "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
#define TOKEN "trl_" DIGITS

/* The client trusts a single CA, because on a busy machine, loading those of the system can take
 * longer than the time limit of a handshake. */
static struct trilith_client *create_with_token(const char *scheme, const struct server *server)
{
    char endpoint[80], message[TRILITH_MESSAGE_BYTES];
    snprintf(endpoint, sizeof endpoint, "%s%s", scheme, server->endpoint);
    struct trilith_client *client = trilith_client_create(endpoint, 30000);
    struct trilith_credentials *credentials =
        trilith_credentials_create(&(struct trilith_credentials_options){.token = TOKEN}, message);
    cr_assert_not_null(credentials, "%s", message);
    struct secrets secrets;
    cr_assert(secrets_parse(DIGITS, strlen(DIGITS), &secrets, message));
    credentials->authorities = secrets_authorities_pem(&secrets);
    cr_assert(trilith_client_set_credentials(client, credentials));
    trilith_credentials_destroy(credentials);
    return client;
}

Test(client, a_plain_port_gets_no_token_and_no_second_attempt, .timeout = 600)
{
    static struct server server = {.responses = {ok_response}, .responses_count = 1};
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = create_with_token("", &server);
    struct trilith_response response;
    cr_assert_eq(trilith_put(client, "k", 1, "v", 1, NULL, &response), TRILITH_UNAVAILABLE);
    server_stop(&server, thread);
    cr_assert_str_eq(response.code, TRILITH_CODE_TLS_FAILED, "%s", response.message);
    cr_assert_eq(response.attempts_count, 1);
    cr_assert_eq(server.requests[0][0], 0x16);
    cr_assert_null(memmem(server.requests[0], sizeof server.requests[0], "trl_", 4));
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

Test(client, a_token_goes_without_tls_only_to_loopback)
{
    const char *const local[] = {"http://127.0.0.1:1", "http://127.9.9.9:1", "http://[::1]:1",
                                 "http://LOCALHOST:1"};
    const char *const remote[] = {"http://128.0.0.1:1", "http://127.0.0.1.example:1",
                                  "http://localhost.example:1", "http://[::2]:1"};
    for (size_t i = 0; i < TL_COUNT_OF(local); i++) {
        cr_assert(client_is_loopback(local[i]), "%s", local[i]);
        cr_assert_not(client_is_loopback(remote[i]), "%s", remote[i]);
    }

    /* This name leads to loopback, but only a resolver knows that. */
    static struct server unused = {.endpoint = "127.1:1"};
    struct trilith_client *client = create_with_token("http://", &unused);
    struct trilith_response response;
    cr_assert_eq(trilith_get(client, "k", 1, NULL, &response), TRILITH_UNAVAILABLE);
    cr_assert_str_eq(response.code, TRILITH_CODE_TLS_FAILED);
    cr_assert_not_null(strstr(response.message, "TRILITH_ALLOW_PLAIN_TOKEN"));
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

Test(client, a_refused_token_does_not_hide_an_earlier_unknown_outcome, .timeout = 600)
{
    static struct server server = {
        .responses = {NULL, "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n"},
        .responses_count = 2};
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = create_with_token("http://", &server);
    struct trilith_response response;
    cr_assert_eq(trilith_put(client, "k", 1, "v", 1, NULL, &response), TRILITH_UNKNOWN);
    server_stop(&server, thread);
    cr_assert_eq(response.attempts_count, 2);
    cr_assert_not_null(strstr(server.requests[1], "\r\nAuthorization: Bearer " TOKEN "\r\n"));
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

Test(client, a_write_without_a_key_is_repeated_only_while_it_was_not_executed, .timeout = 600)
{
    static struct server server = {
        .responses = {"HTTP/1.1 503 X\r\nTrilith-Node: a:1\r\nContent-Length: 0\r\n\r\n", NULL},
        .responses_count = 2};
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = trilith_client_create(server.endpoint, 30000);
    struct trilith_response response;
    cr_assert_eq(trilith_request_once(client, "POST", "/v1/tokens", "{}", 2, NULL, &response),
                 TRILITH_UNKNOWN);
    server_stop(&server, thread);
    cr_assert_eq(response.attempts_count, 2);
    cr_assert_null(strstr(server.requests[1], "Idempotency-Key"));
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

/* Serves one request, then closes the connection without responding to the next request, as a
 * killed server would. */
static void *serve_and_die(void *context)
{
    struct server *server = context;
    int connection = accept(server->listener, NULL, NULL);
    close(server->listener);
    cr_assert_gt(read(connection, server->requests[0], sizeof server->requests[0] - 1), 0);
    cr_assert_eq(write(connection, ok_response, strlen(ok_response)), (ssize_t)strlen(ok_response));
    cr_assert_gt(read(connection, server->requests[1], sizeof server->requests[1] - 1), 0);
    close(connection);
    return NULL;
}

Test(client, a_write_that_is_lost_on_a_reused_connection_is_unknown, .timeout = 600)
{
    static struct server server = {};
    pthread_t thread;
    server_start(&server, &thread);
    cr_assert_eq(pthread_join(thread, NULL), 0);
    cr_assert_eq(pthread_create(&thread, NULL, serve_and_die, &server), 0);
    struct trilith_client *client = trilith_client_create(server.endpoint, 30000);
    trilith_client_set_single_attempt(client);
    struct trilith_response response;
    cr_assert_eq(trilith_get(client, "k", 1, NULL, &response), TRILITH_OK);
    trilith_response_clear(&response);
    cr_assert_eq(trilith_delete(client, "k", 1, NULL, &response), TRILITH_UNKNOWN, "%s",
                 response.message);
    cr_assert_eq(pthread_join(thread, NULL), 0);
    cr_assert_not_null(strstr(server.requests[1], "DELETE /v1/kv/k"));
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

Test(client, a_write_after_the_node_has_closed_the_connection_is_not_executed, .timeout = 600)
{
    static struct server server = {.responses = {ok_response}, .responses_count = 1};
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = trilith_client_create(server.endpoint, 30000);
    trilith_client_set_single_attempt(client);
    struct trilith_response response;
    cr_assert_eq(trilith_get(client, "k", 1, NULL, &response), TRILITH_OK);
    trilith_response_clear(&response);

    server_stop(&server, thread);
    struct pollfd input = {.fd = -1, .events = POLLRDHUP};
    cr_assert_eq(curl_easy_getinfo(client->curl, CURLINFO_ACTIVESOCKET, &input.fd), CURLE_OK);
    if (input.fd >= 0) cr_assert_eq(poll(&input, 1, -1), 1);

    cr_assert_eq(trilith_delete(client, "k", 1, NULL, &response), TRILITH_UNAVAILABLE, "%s",
                 response.message);
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

Test(client, lost_response_is_asked_for_again_under_the_same_key, .timeout = 600)
{
    static struct server server = {.responses = {NULL, ok_response}, .responses_count = 2};
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = trilith_client_create(server.endpoint, 3000);
    struct trilith_response response;
    cr_assert_eq(trilith_put(client, "k", 1, "v", 1, NULL, &response), TRILITH_OK);
    server_stop(&server, thread);
    cr_assert_eq(response.attempts_count, 2);
    cr_assert_eq(response.revision, 7);
    cr_assert_str_eq((const char *)response.body, "ok");

    char keys[2][64];
    idempotency_key_of(server.requests[0], keys[0]);
    idempotency_key_of(server.requests[1], keys[1]);
    cr_assert_str_eq(keys[0], keys[1]);

    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

Test(client, causal_token_is_sent_and_returned, .timeout = 600)
{
    static struct server server = {
        .responses =
            {"HTTP/1.1 400 Bad Request\r\nTrilith-Causal-Token: 9\r\nConnection: close\r\n\r\n"
             "{\"error\":{\"code\":\"causal_token_ahead\"}}"},
        .responses_count = 1};
    static const struct trilith_header headers[] = {{"Trilith-Causal-Token", "55"}, {NULL, NULL}};
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = trilith_client_create(server.endpoint, 30000);
    struct trilith_response response;
    cr_assert_neq(trilith_request(client, "GET", "/v1/kv/k", NULL, 0, headers, false, &response),
                  TRILITH_OK);
    server_stop(&server, thread);
    cr_assert_not_null(strstr(server.requests[0], "\nTrilith-Causal-Token: 55\r"));
    cr_assert_str_eq(response.causal_token, "9");
    cr_assert_str_eq(response.code, "causal_token_ahead");
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

/* Sends a put to two nodes: one is down, and the other reports no_quorum after a second. */
static uint32_t put_without_quorum(uint32_t timeout_ms, bool is_single_round)
{
    static const char body[] = "{\"error\":{\"code\":\"no_quorum\",\"message\":\"no node replies\","
                               "\"outcome\":\"not_executed\"}}";
    char text[256];
    char endpoints[160];
    struct server server = {.responses = {text}, .responses_count = 1, .delay_s = 1};
    (void)snprintf(text, sizeof text,
                   "HTTP/1.1 503 Service Unavailable\r\nContent-Length: %zu\r\n\r\n%s",
                   strlen(body), body);
    pthread_t thread;
    server_start(&server, &thread);
    (void)snprintf(endpoints, sizeof endpoints, "%s,127.0.0.1:1", server.endpoint);
    struct trilith_client *client = trilith_client_create(endpoints, timeout_ms);
    if (is_single_round) trilith_client_set_single_round(client);
    struct trilith_response response;
    cr_assert_eq(trilith_put(client, "k", 1, "v", 1, NULL, &response), TRILITH_UNAVAILABLE);
    cr_assert_str_eq(response.code, "no_quorum", "%s", response.message);
    cr_assert_str_eq(response.message, "no node replies");
    uint32_t attempts_count = response.attempts_count;
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    server_stop(&server, thread);
    return attempts_count;
}

/* The client must not start a retry that would outlast its timeout, because the outcome of the
 * write would then be unknown. */
Test(client, write_refused_for_want_of_a_quorum_is_not_executed, .timeout = 600)
{
    cr_assert_eq(put_without_quorum(2500, false), 1);
}

Test(client, refusal_is_reported_when_every_endpoint_has_had_its_turn, .timeout = 600)
{
    cr_assert_eq(put_without_quorum(8000, true), 2);
}

/* If a response is lost and no node can be reached afterwards, a write has an unknown outcome. A
 * read has no effect, so it is only reported as unavailable. */
Test(client, lost_write_is_unknown_and_lost_read_unavailable, .timeout = 600)
{
    for (int i = 0; i < 2; i++) {
        struct server server = {.responses = {NULL}, .responses_count = 1};
        pthread_t thread;
        server_start(&server, &thread);
        struct trilith_client *client = trilith_client_create(server.endpoint, 500);
        struct trilith_response response;
        if (i == 0) {
            cr_assert_eq(trilith_put(client, "k", 1, "v", 1, NULL, &response), TRILITH_UNKNOWN);
        } else {
            cr_assert_eq(trilith_get(client, "k", 1, NULL, &response), TRILITH_UNAVAILABLE);
        }
        trilith_response_clear(&response);
        trilith_client_destroy(client);
        server_stop(&server, thread);
    }
}

/* The server is ready to serve a retry, so a client that wrongly retried would succeed. */
Test(client, request_of_a_single_attempt_is_not_repeated, .timeout = 600)
{
    static struct server server = {.responses = {NULL, ok_response}, .responses_count = 2};
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = trilith_client_create(server.endpoint, 3000);
    trilith_client_set_single_attempt(client);
    struct trilith_response response;
    cr_assert_eq(trilith_put(client, "k", 1, "v", 1, NULL, &response), TRILITH_UNKNOWN);
    cr_assert_eq(response.attempts_count, 1);
    trilith_response_clear(&response);
    cr_assert_eq(trilith_put(client, "k", 1, "v", 1, NULL, &response), TRILITH_OK);
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    server_stop(&server, thread);
}

Test(client, node_that_accepts_and_never_responds_is_left_for_the_next, .timeout = 600)
{
    static struct server silent;
    static struct server server = {.responses = {ok_response}, .responses_count = 1};
    pthread_t threads[2];
    server_start(&silent, &threads[0]);
    server_start(&server, &threads[1]);
    char endpoints[160];
    snprintf(endpoints, sizeof endpoints, "%s,%s", silent.endpoint, server.endpoint);
    struct trilith_client *client = trilith_client_create(endpoints, 5000);
    struct trilith_response response;
    cr_assert_eq(trilith_get(client, "k", 1, NULL, &response), TRILITH_OK);
    cr_assert_eq(response.attempts_count, 2);
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    server_stop(&silent, threads[0]);
    server_stop(&server, threads[1]);
}

/* Sends a request to nodes that need two seconds to respond, with a timeout that allows one second
 * per node. Returns how many nodes received the request. */
static uint32_t ask_slow_node(bool count_only, uint32_t silence_s)
{
    struct server slow = {.responses = {ok_response}, .responses_count = 1, .delay_s = 2};
    struct server other = {};
    pthread_t threads[2];
    server_start(&slow, &threads[0]);
    server_start(&other, &threads[1]);
    char endpoints[160];
    snprintf(endpoints, sizeof endpoints, "%s,%s", slow.endpoint, other.endpoint);
    struct trilith_client *client = trilith_client_create(endpoints, 3000);
    trilith_client_set_idle_timeout(client, silence_s);
    struct trilith_response response;
    const struct trilith_scan_options options = {.count_only = count_only,
                                                 .independent_pages = true};
    enum trilith_status status = trilith_scan(client, &options, &response);
    uint32_t attempts_count = response.attempts_count;
    cr_assert_eq(status == TRILITH_OK, attempts_count == 1);
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    server_stop(&slow, threads[0]);
    server_stop(&other, threads[1]);
    return attempts_count;
}

Test(client, node_is_given_the_time_that_a_count_takes, .timeout = 600)
{
    cr_assert_eq(ask_slow_node(true, 0), 1);
}

Test(client, silence_that_was_set_counts_instead_of_a_share, .timeout = 600)
{
    cr_assert_eq(ask_slow_node(false, 3), 1);
}

Test(client, silence_that_was_set_counts_for_a_count_too, .timeout = 600)
{
    cr_assert_gt(ask_slow_node(true, 1), 1);
}

#define UPLOAD_BYTES (2u << 20)

/* Serves one connection as a leader behind a slow link, which needs 3.2 s for the upload. */
static void *serve_slowly(void *context)
{
    static const char reply[] = "HTTP/1.1 200 OK\r\nContent-Length: 18\r\nETag: \"7\"\r\n\r\n"
                                "{\"cluster_id\":\"a\"}";
    static char data[UPLOAD_BYTES / 64];
    const struct server *server = context;
    int connection = accept(server->listener, NULL, NULL);
    while (recv(connection, data, 3, MSG_PEEK | MSG_WAITALL) == 3) {
        bool is_upload = memcmp(data, "PUT", 3) == 0;
        for (uint32_t i = 0; i < (is_upload ? 64 : 0); i++) {
            (void)recv(connection, data, sizeof data, MSG_WAITALL);
            (void)usleep(50000);
        }
        (void)recv(connection, data, sizeof data, 0); /* as many bytes as the head has */
        (void)send(connection, reply, strlen(reply), MSG_NOSIGNAL);
    }
    close(connection);
    return NULL;
}

/* Checks that an upload needs one attempt, although it takes longer than the idle timeout. */
static void expect_slow_upload(bool is_routed)
{
    struct server server = {};
    pthread_t thread;
    server_start(&server, &thread);
    cr_assert_eq(pthread_join(thread, NULL), 0);
    const int buffer_bytes = 65536;
    cr_assert_eq(
        setsockopt(server.listener, SOL_SOCKET, SO_RCVBUF, &buffer_bytes, sizeof buffer_bytes), 0);
    cr_assert_eq(pthread_create(&thread, NULL, serve_slowly, &server), 0);

    struct trilith_client *client = trilith_client_create(server.endpoint, 20000);
    if (!is_routed) trilith_client_set_idle_timeout(client, 1);
    for (uint32_t i = 0; is_routed && i < CLIENT_HOPS_MIN; i++)
        client_routes_learn(&client->routes, tablet_of_key(bytes_of("k")), server.endpoint);
    if (is_routed)
        client_routes_node(&client->routes, server.endpoint)->reach = CLIENT_REACH_PROVEN;

    static char value[UPLOAD_BYTES];
    struct trilith_response response;
    cr_assert_eq(trilith_put(client, "k", 1, value, sizeof value, NULL, &response), TRILITH_OK);
    cr_assert_eq(response.attempts_count, 1);
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    server_stop(&server, thread);
}

Test(client, no_request_waits_for_a_silent_leader)
{
    struct server leader = {};
    pthread_t leader_thread, thread;
    server_start(&leader, &leader_thread); /* accepts no connection */
    static const char reply[] = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
    struct server server = {.responses = {reply, reply}, .responses_count = 2};
    server_start(&server, &thread);

    struct trilith_client *client = trilith_client_create(server.endpoint, 20000);
    for (uint32_t i = 0; i < CLIENT_HOPS_MIN; i++)
        client_routes_learn(&client->routes, tablet_of_key(bytes_of("k")), leader.endpoint);
    for (uint32_t i = 0; i < server.responses_count; i++) {
        struct trilith_response response;
        cr_assert_eq(trilith_get(client, "k", 1, NULL, &response), TRILITH_OK);
        trilith_response_clear(&response);
        const struct client_leader *node = client_routes_node(&client->routes, leader.endpoint);
        cr_assert(node->reach == CLIENT_REACH_PROBING && node->retry_ms == 0);
    }
    trilith_client_destroy(client);
    server_stop(&server, thread);
    server_stop(&leader, leader_thread);
}

Test(client, slow_upload_is_not_abandoned, .timeout = 600)
{
    expect_slow_upload(false);
}

Test(client, slow_upload_to_a_leader_is_not_abandoned, .timeout = 600)
{
    expect_slow_upload(true);
}

static enum trilith_status status_of_txn(const char *body)
{
    char text[512];
    struct server server = {.responses = {text}, .responses_count = 1};
    snprintf(text, sizeof text, "HTTP/1.1 200 OK\r\nContent-Length: %zu\r\n\r\n%s", strlen(body),
             body);
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = trilith_client_create(server.endpoint, 3000);
    struct trilith_response response;
    enum trilith_status status = trilith_txn_json(client, "{}", 2, NULL, &response);
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    server_stop(&server, thread);
    return status;
}

Test(client, failed_condition_is_returned_whatever_bytes_else_has_read, .timeout = 600)
{
    cr_assert_eq(status_of_txn("{\"succeeded\":true,\"results\":[]}"), TRILITH_OK);
    cr_assert_eq(status_of_txn("{\"succeeded\":false,\"results\":[]}"), TRILITH_CONDITION_FAILED);
    cr_assert_eq(status_of_txn("{\"succeeded\":false,\"results\":[{\"value\":\"a\\u0000b\"}]}"),
                 TRILITH_CONDITION_FAILED);
}

Test(client, transaction_above_the_limit_is_not_sent, .timeout = 600)
{
    static char json[4 * 1024 * 1024 + 1];
    struct server server = {};
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = trilith_client_create(server.endpoint, 3000);
    struct trilith_response response;
    cr_assert_eq(trilith_txn_json(client, json, sizeof json, NULL, &response), TRILITH_USAGE);
    cr_assert_not_null(strstr(response.message, "4 MiB"));
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    server_stop(&server, thread);
}

Test(client, refusal_in_plain_text_is_returned, .timeout = 600)
{
    static struct server server = {
        .responses = {"HTTP/1.1 413 Too Large\r\nContent-Length: 9\r\n\r\ntoo large"},
        .responses_count = 1};
    pthread_t thread;
    server_start(&server, &thread);
    struct trilith_client *client = trilith_client_create(server.endpoint, 3000);
    struct trilith_response response;
    cr_assert_eq(trilith_put(client, "k", 1, "v", 1, NULL, &response), TRILITH_ERROR);
    cr_assert_str_eq(response.message, "too large, HTTP 413");
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    server_stop(&server, thread);
}

Test(client, key_that_would_not_be_sent_is_refused)
{
    struct trilith_client *client = trilith_client_create("127.0.0.1:1", 300);
    const struct trilith_write_options options = {.idempotency_key = ""};
    struct trilith_response response;
    cr_assert_eq(trilith_put(client, "k", 1, "v", 1, &options, &response), TRILITH_USAGE);
    cr_assert_eq(response.attempts_count, 0);
    trilith_client_destroy(client);
}

Test(client, no_listener_is_unavailable_within_the_timeout, .timeout = 600)
{
    struct trilith_client *client = trilith_client_create("127.0.0.1:1", 300);
    struct trilith_response response;
    cr_assert_eq(trilith_get(client, "k", 1, NULL, &response), TRILITH_UNAVAILABLE);
    cr_assert_gt(response.attempts_count, 2);
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

/* ---- host name resolution ---- */

static enum trilith_status get_from(const char *name, uint32_t timeout_ms, uint32_t lookup_s,
                                    struct trilith_response *out_response)
{
    static struct server server = {.responses = {ok_response}, .responses_count = 1};
    pthread_t thread;
    server_start(&server, &thread);
    char endpoint[128];
    snprintf(endpoint, sizeof endpoint, "%s%s", name, strrchr(server.endpoint, ':'));
    struct trilith_client *client = trilith_client_create(endpoint, timeout_ms);
    trilith_client_set_resolve_timeout(client, lookup_s);
    enum trilith_status status = trilith_get(client, "k", 1, NULL, out_response);
    trilith_client_destroy(client);
    if (status != TRILITH_OK) { /* Send the test server the request it awaits, so it can exit. */
        client = trilith_client_create(server.endpoint, 3000);
        struct trilith_response response;
        cr_assert_eq(trilith_get(client, "k", 1, NULL, &response), TRILITH_OK);
        trilith_response_clear(&response);
        trilith_client_destroy(client);
    }
    server_stop(&server, thread);
    return status;
}

Test(client, name_may_take_longer_to_look_up_than_to_connect_to, .timeout = 600)
{
    struct trilith_response response;
    names_reset();
    names_set("node.test", "127.0.0.1");
    names_set_delay("node.test", 900);
    cr_assert_eq(get_from("node.test", 5000, 0, &response), TRILITH_OK, "%s", response.message);
    cr_assert_eq(names_count("node.test"), 1);
    trilith_response_clear(&response);
}

Test(client, look_up_is_part_of_the_time_unless_it_has_a_time_of_its_own, .timeout = 600)
{
    struct trilith_response response;
    names_reset();
    names_set("node.test", "127.0.0.1");
    names_set_delay("node.test", 900);
    cr_assert_eq(get_from("node.test", 500, 0, &response), TRILITH_UNAVAILABLE);
    cr_assert_not_null(strstr(response.message, "cannot resolve the name"), "%s", response.message);
    trilith_response_clear(&response);
    cr_assert_eq(get_from("node.test", 500, 5, &response), TRILITH_OK, "%s", response.message);
    trilith_response_clear(&response);
}

Test(client, addresses_of_a_name_are_tried_in_turn, .timeout = 600)
{
    struct trilith_response response;
    names_reset();
    names_set("node.test", "127.0.0.9 ::1 127.0.0.1");
    cr_assert_eq(get_from("node.test", 5000, 0, &response), TRILITH_OK, "%s", response.message);
    trilith_response_clear(&response);
}

Test(client, name_that_does_not_resolve_was_certainly_not_asked, .timeout = 600)
{
    struct trilith_client *client = trilith_client_create("none.test:1", 300);
    struct trilith_response response;
    names_reset();
    cr_assert_eq(trilith_put(client, "k", 1, "v", 1, NULL, &response), TRILITH_UNAVAILABLE);
    trilith_response_clear(&response);
    trilith_client_destroy(client);
}

Test(client, endpoint_whose_name_is_slow_is_not_waited_for_when_another_is_known, .timeout = 600)
{
    static struct server server = {.responses = {ok_response}, .responses_count = 1};
    pthread_t thread;
    names_reset();
    names_set("slow.test", "127.0.0.1");
    names_set_delay("slow.test", 4000);
    server_start(&server, &thread);
    char endpoints[160];
    snprintf(endpoints, sizeof endpoints, "slow.test:1,%s", server.endpoint);
    struct trilith_client *client = trilith_client_create(endpoints, 3000);
    struct trilith_response response;
    cr_assert_eq(trilith_get(client, "k", 1, NULL, &response), TRILITH_OK, "%s", response.message);
    trilith_response_clear(&response);
    /* Destroying the client must not wait for the slow name lookup. */
    trilith_client_destroy(client);
    server_stop(&server, thread);
}

/* ---- watches, leases and locks ---- */

#define RESPONSE(status, body) HEAD(status) "\r\n" body
#define REVISION(status, number, body) HEAD(status) "ETag: \"" number "\"\r\n\r\n" body
#define ERROR(code) "{\"error\":{\"code\":\"" code "\",\"message\":\"m\"}}"
#define QUIET(position) "{\"position\":\"" position "\",\"events\":[]}\n"
#define EVENT(position, op) "{\"position\":\"" position "\",\"events\":[{\"op\":\"" op "\"}]}\n"

/* Records the stream position of a watch message, and ends the watch at position 9. */
static bool note_line(void *context, const struct trilith_watch_line *line)
{
    struct scene *scene = context;
    size_t at = strlen(scene->seen);
    cr_assert_eq(strlen(line->json), line->json_bytes);
    snprintf(scene->seen + at, sizeof scene->seen - at, "%s%s ", line->position,
             line->has_events ? "*" : "");
    return strcmp(line->position, "9") != 0;
}

static enum trilith_status watch(struct scene *scene, const char *since, uint32_t silence_ms)
{
    const struct trilith_watch_options options = {
        .key = "k", .key_bytes = 1, .since = since, .on_line = note_line, .context = scene};
    return client_watch(scene->client, &options, silence_ms, &scene->response);
}

Test(client, watch_path_has_the_options_and_the_present_position)
{
    const struct trilith_watch_options options = {
        .range = {"a b", 3, "", 0, "z", 1}, .since = "1", .has_previous = true, .keys_only = true};
    char *path = client_watch_path(&options, "2&");
    cr_assert_str_eq(path, "/v1/watch?&prefix=a%20b&end=z&previous=1&keys_only=1&since=2%26");
    free(path);
}

Test(client, watch_resumes_after_the_last_complete_line, .timeout = 600)
{
    static struct scene scene = {
        .servers = {
            {.responses = {RESPONSE("200", QUIET("1") EVENT("2", "put") "{\"position\":\"3\""),
                           RESPONSE("200", QUIET("3") EVENT("9", "put") EVENT("10", "put"))},
             .responses_count = 2},
            {.responses = {RESPONSE("200", QUIET("2") EVENT("3", "put") ERROR("no_leader") "\n")},
             .responses_count = 1}}};
    scene_begin(&scene, 2, 60000);
    cr_assert_eq(watch(&scene, NULL, 60000), TRILITH_OK, "%s", scene.response.message);
    scene_end(&scene);
    cr_assert_str_eq(scene.seen, "1 2* 2 3* 3 9* ");
    expect_request(&scene.servers[1], 0, "key=k&since=2 ");
    expect_request(&scene.servers[0], 1, "key=k&since=3 ");
}

Test(client, watch_leaves_a_silent_node, .timeout = 600)
{
    static struct scene scene = {
        .servers = {
            {.responses = {RESPONSE("200", QUIET("1"))}, .responses_count = 1, .lingers = true},
            {.responses = {RESPONSE("200", EVENT("9", "put"))}, .responses_count = 1}}};
    scene_begin(&scene, 2, 60000);
    cr_assert_eq(watch(&scene, NULL, 100), TRILITH_OK);
    scene_end(&scene);
    cr_assert_str_eq(scene.seen, "1 9* ");
}

Test(client, watch_ends_the_session_if_it_is_silent_but_not_if_it_is_closed, .timeout = 600)
{
    static const char written[] = HEAD("200") "Content-Length: 2\r\n\r\n{}";
    static struct scene scene = {
        .servers = {{.responses = {written, RESPONSE("200", EVENT("9", "put")), written,
                                   RESPONSE("200", QUIET("1")), RESPONSE("200", EVENT("9", "put")),
                                   written},
                     .responses_count = 6,
                     .lingers = true}}};
    scene_begin(&scene, 1, 60000);
    for (int i = 0; i < 3; i++) {
        if (i > 0) cr_assert_eq(watch(&scene, NULL, 100), TRILITH_OK);
        (void)trilith_put(scene.client, "k", 1, "", 0, NULL, &scene.response);
        trilith_response_clear(&scene.response);
    }
    scene_end(&scene);
    expect_keys(&scene.servers[0], "a1 - a2 - - b1");
}

Test(client, watch_hides_idle_lines_and_ends_silence_soon, .timeout = 600)
{
    static struct scene scene = {
        .servers = {
            {.responses = {"HTTP/1.1 200 OK\r\n\r\n" QUIET("1") QUIET("1") QUIET("2") QUIET("2")},
             .responses_count = 1,
             .lingers = true},
            {.responses = {RESPONSE("200", EVENT("9", "put"))}, .responses_count = 1}}};
    scene_begin(&scene, 2, 60000);
    cr_assert_eq(watch(&scene, "1", CLIENT_WATCH_IDLE_MS), TRILITH_OK);
    scene_end(&scene);
    cr_assert_str_eq(scene.seen, "1 2 9* ");
    expect_request(&scene.servers[0], 0, "Trilith-Progress-Interval: 2\r");
}

/* A server refuses a watch because it has discarded the oldest requested events. The client must
 * try that server again once another server has delivered those events. */
Test(client, watch_is_compacted_only_if_every_endpoint_lacks_the_same_position, .timeout = 600)
{
    static struct scene scene = {
        .servers = {{.responses = {RESPONSE("410", ERROR("compacted")),
                                   RESPONSE("200", QUIET("2") ERROR("compacted") "\n")},
                     .responses_count = 2},
                    {.responses = {RESPONSE("200", EVENT("2", "put") ERROR("compacted") "\n")},
                     .responses_count = 1}}};
    scene_begin(&scene, 2, 60000);
    cr_assert_eq(watch(&scene, "1", 60000), TRILITH_ERROR);
    cr_assert_str_eq(scene.response.code, "compacted");
    cr_assert_str_eq(scene.seen, "2* 2 ");
    scene_end(&scene);
}

Test(client, watch_is_not_compacted_while_an_endpoint_is_silent, .timeout = 600)
{
    static struct scene scene = {
        .servers = {{.responses = {RESPONSE("410", ERROR("compacted"))}, .responses_count = 1}}};
    scene_begin(&scene, 2, 1000);
    cr_assert_eq(watch(&scene, "1", 60000), TRILITH_UNAVAILABLE);
    cr_assert_str_eq(scene.response.code, TRILITH_CODE_PARTLY_COMPACTED);
    scene_end(&scene);
}

static bool has_seen_a_line(void *context)
{
    return ((const struct scene *)context)->seen[0] != '\0';
}

Test(client, idle_watch_can_be_stopped, .timeout = 600)
{
    static struct scene scene = {
        .servers = {
            {.responses = {RESPONSE("200", QUIET("1"))}, .responses_count = 1, .lingers = true}}};
    scene_begin(&scene, 1, 60000);
    trilith_client_set_stop(scene.client, has_seen_a_line, &scene);
    cr_assert_eq(watch(&scene, NULL, UINT32_MAX), TRILITH_OK);
    scene_end(&scene);
}

Test(client, unfinished_upgrade_is_not_waited_for, .timeout = 600)
{
    static struct scene scene = {.servers = {{.responses = {RESPONSE("503", ERROR("not_enabled")),
                                                            RESPONSE("503", ERROR("not_enabled"))},
                                              .responses_count = 2}}};
    scene_begin(&scene, 1, 60000);
    cr_assert_eq(trilith_lease_grant(scene.client, 5, NULL, &scene.response), TRILITH_ERROR);
    trilith_response_clear(&scene.response);
    cr_assert_eq(watch(&scene, NULL, 60000), TRILITH_ERROR);
    cr_assert_str_eq(scene.response.code, "not_enabled");
    scene_end(&scene);
}

Test(client, dangerous_arguments_are_refused_before_anything_is_sent)
{
    struct trilith_client *client = trilith_client_create("127.0.0.1:1", 100);
    struct trilith_response response;
    const struct trilith_range empty[] = {
        {.prefix = NULL},
        {.prefix = ""},
        {.prefix = "", .end = "b", .end_bytes = 1},
        {.start = "", .end = "b", .end_bytes = 1},
        {.start = "a", .start_bytes = 1, .end = ""},
    };
    for (size_t i = 0; i < TL_COUNT_OF(empty); i++)
        cr_assert_eq(trilith_delete_range(client, &empty[i], NULL, &response), TRILITH_USAGE);
    const struct trilith_write_options both = {.ttl_s = 1, .lease = 1};
    cr_assert_eq(trilith_touch(client, "k", 1, &both, &response), TRILITH_USAGE);
    struct trilith_lock lock = {.key = "k", .key_bytes = 1};
    cr_assert_eq(trilith_lock_acquire(client, &lock, false, &response), TRILITH_USAGE);
    cr_assert_eq(trilith_lock_release(client, &lock, &response), TRILITH_USAGE);
    trilith_client_destroy(client);
}

#define REFUSED RESPONSE("400", ERROR("bad_request"))
#define HELD RESPONSE("409", ERROR("lock_held"))

Test(client, waiter_at_an_older_node_watches_the_key_and_tries_again, .timeout = 600)
{
    static struct scene scene = {
        .servers = {
            {.responses = {REFUSED, RESPONSE("412", ""), RESPONSE("200", QUIET("4")),
                           RESPONSE("200", ""), RESPONSE("200", QUIET("4") EVENT("6", "delete")),
                           REFUSED, REVISION("201", "7", ""), REFUSED, RESPONSE("200", "")},
             .responses_count = 9}}};
    struct trilith_lock lock = {.key = "k", .key_bytes = 1, .ttl_s = 600};
    scene_begin(&scene, 1, 60000);
    cr_assert_eq(trilith_lock_acquire(scene.client, &lock, true, &scene.response), TRILITH_OK);
    cr_assert_eq(lock.fence, 7);
    trilith_response_clear(&scene.response);
    cr_assert_eq(trilith_lock_release(scene.client, &lock, &scene.response), TRILITH_OK);
    scene_end(&scene);
    expect_request(&scene.servers[0], 3, "GET /v1/kv/k ");
    expect_request(&scene.servers[0], 4, "since=4 ");
    expect_request(&scene.servers[0], 6, "PUT /v1/kv/k?ttl=600 ");
    expect_request(&scene.servers[0], 6, "If-None-Match: *");
    expect_request(&scene.servers[0], 8, "DELETE /v1/kv/k ");
}

Test(client, waiter_keeps_its_id_in_an_outage_and_replaces_it_with_the_lock, .timeout = 600)
{
    static struct scene scene = {
        .servers = {{.responses = {HELD, RESPONSE("200", ""), NULL, REVISION("200", "7", ""),
                                   REVISION("200", "9", "")},
                     .responses_count = 5}}};
    struct trilith_lock lock = {.key = "k", .key_bytes = 1, .ttl_s = 600};
    scene_begin(&scene, 1, 60000);
    trilith_client_set_single_attempt(scene.client);
    cr_assert_eq(trilith_lock_acquire(scene.client, &lock, true, &scene.response), TRILITH_UNKNOWN);
    trilith_response_clear(&scene.response);
    char query[128];
    snprintf(query, sizeof query, "?op=lock&ttl=600&holder=%.32s&wait=20000ms ",
             strrchr(lock.value, ' ') + 1);
    cr_assert_eq(trilith_lock_acquire(scene.client, &lock, true, &scene.response), TRILITH_OK);
    scene_end(&scene);
    cr_assert_eq(lock.fence, 9);
    expect_request(&scene.servers[0], 0, query);
    expect_request(&scene.servers[0], 3, query);
    expect_request(&scene.servers[0], 4, "If-Match: \"7\"");
}

Test(client, time_in_the_queue_does_not_count_toward_the_timeout, .timeout = 600)
{
    static struct scene scene = {
        .servers = {{.responses = {REVISION("201", "7", "")}, .responses_count = 1, .delay_s = 2}}};
    struct trilith_lock lock = {.key = "k", .key_bytes = 1, .ttl_s = 600};
    scene_begin(&scene, 1, 1000);
    cr_assert_eq(trilith_lock_acquire(scene.client, &lock, true, &scene.response), TRILITH_OK);
    scene_end(&scene);
}

Test(client, lock_that_is_granted_late_is_not_trusted, .timeout = 600)
{
    static struct scene scene = {
        .servers = {{.responses = {REVISION("201", "7", ""), RESPONSE("404", "")},
                     .responses_count = 2,
                     .delay_s = 1}}};
    struct trilith_lock lock = {.key = "k", .key_bytes = 1, .ttl_s = 1};
    scene_begin(&scene, 1, 60000);
    trilith_client_set_single_attempt(scene.client);
    cr_assert_eq(trilith_lock_acquire(scene.client, &lock, false, &scene.response),
                 TRILITH_CONDITION_FAILED);
    scene_end(&scene);
    cr_assert_eq(lock.fence, 0);
    expect_request(&scene.servers[0], 1, "POST /v1/kv/k?op=touch&ttl=1 ");
    expect_request(&scene.servers[0], 1, "If-Match: \"7\"");
}

Test(client, lock_whose_grant_was_lost_is_recognized_and_renewed, .timeout = 600)
{
    static char found[256];
    static struct scene scene = {
        .servers = {{.responses = {NULL, RESPONSE("412", ""), found, REVISION("200", "7", "")},
                     .responses_count = 4}}};
    struct trilith_lock lock = {.key = "k", .key_bytes = 1, .ttl_s = 600};
    scene_begin(&scene, 1, 60000);
    trilith_client_set_single_attempt(scene.client);
    cr_assert_eq(trilith_lock_acquire(scene.client, &lock, false, &scene.response),
                 TRILITH_UNKNOWN);
    trilith_response_clear(&scene.response);
    snprintf(found, sizeof found,
             HEAD("200") "ETag: \"7\"\r\nContent-Type: text/plain; holder=%.32s\r\n\r\n",
             strrchr(lock.value, ' ') + 1);
    cr_assert_eq(trilith_lock_acquire(scene.client, &lock, false, &scene.response), TRILITH_OK);
    scene_end(&scene);
    cr_assert_eq(lock.fence, 7);
    expect_request(&scene.servers[0], 3, "op=touch");
}

/* Loses the response to a lock with a value, and tries again. The key then has that value, and was
 * written by this holder or by another. */
static enum trilith_status acquire_after_loss(const char *other_holder)
{
    static char found[256];
    static struct scene scene = {
        .servers = {{.responses = {NULL, RESPONSE("412", ""), found, REVISION("200", "7", "")}}}};
    scene.servers[0].responses_count = other_holder != NULL ? 3 : 4;
    struct trilith_lock lock = {.key = "k", .key_bytes = 1, .ttl_s = 600};
    scene_begin(&scene, 1, 60000);
    trilith_client_set_single_attempt(scene.client);
    cr_assert_eq(
        trilith_lock_acquire_with_value(scene.client, &lock, "db1", 3, false, &scene.response),
        TRILITH_UNKNOWN);
    trilith_response_clear(&scene.response);
    snprintf(found, sizeof found,
             "HTTP/1.1 200 X\r\nConnection: close\r\nETag: \"7\"\r\n"
             "Content-Type: text/plain; holder=%.32s\r\n\r\ndb1",
             other_holder != NULL ? other_holder : strrchr(lock.value, ' ') + 1);
    enum trilith_status status =
        trilith_lock_acquire_with_value(scene.client, &lock, "db1", 3, false, &scene.response);
    scene_end(&scene);
    return status;
}

Test(client, lock_with_a_value_is_recognized_by_its_holder, .timeout = 600)
{
    cr_assert_eq(acquire_after_loss(NULL), TRILITH_OK);
}

Test(client, lock_of_another_holder_with_the_same_value_is_not_adopted, .timeout = 600)
{
    cr_assert_eq(acquire_after_loss("0123"), TRILITH_CONDITION_FAILED);
}

/* ---- writes in client sessions ---- */

#define NO_RECORD RESPONSE("429", ERROR("too_many_idempotency_keys"))

static enum trilith_status increment(struct scene *scene, const char *key)
{
    const struct trilith_write_options options = {.idempotency_key = key};
    trilith_response_clear(&scene->response);
    return trilith_incr(scene->client, "k", 1, 1, &options, &scene->response);
}

/* Sends identical increments, which must succeed, and checks their idempotency keys. */
static void check_increments(struct scene *scene, uint32_t count, const char *keys)
{
    scene_begin(scene, 1, 60000);
    for (uint32_t i = 0; i < count; i++) cr_assert_eq(increment(scene, NULL), TRILITH_OK);
    scene_end(scene);
    expect_keys(&scene->servers[0], keys);
}

/* The first connection stays open, and is closed when the next request arrives. libcurl then
 * repeats that request by itself. */
Test(client, write_that_libcurl_has_repeated_keeps_its_key, .timeout = 600)
{
    static const char no_record[] = "HTTP/1.1 429 X\r\nConnection: close\r\nContent-Length: "
                                    "46\r\n\r\n"
                                    "{\"error\":{\"code\":\"too_many_idempotency_keys\"}}";
    static struct scene scene = {.servers = {{.responses = {ok_response, no_record, ok_response},
                                              .responses_count = 3,
                                              .lingers = true}}};
    check_increments(&scene, 2, "a1 a2 a2");
}

Test(client, session_ends_after_a_lost_write_and_after_a_stale_write, .timeout = 600)
{
    static struct scene scene = {
        .servers = {
            {.responses = {RESPONSE("200", ""), NULL,
                           RESPONSE(
                               "409",
                               "{\"error\":{\"code\":\"stale_sequence\",\"outcome\":\"unknown\"}}"),
                           RESPONSE("200", "")},
             .responses_count = 4}}};
    scene_begin(&scene, 1, 60000);
    trilith_client_set_single_attempt(scene.client);
    cr_assert_eq(increment(&scene, NULL), TRILITH_OK);
    cr_assert_eq(increment(&scene, NULL), TRILITH_UNKNOWN);
    cr_assert_eq(increment(&scene, NULL), TRILITH_UNKNOWN);
    cr_assert_eq(increment(&scene, NULL), TRILITH_OK);
    scene_end(&scene);
    expect_keys(&scene.servers[0], "a1 a2 b1 c1");
}

Test(client, key_of_the_caller_stays_plain, .timeout = 600)
{
    static struct scene scene = {
        .servers = {{.responses = {RESPONSE("200", ""), NO_RECORD, RESPONSE("200", ""),
                                   RESPONSE("200", "")},
                     .responses_count = 4}}};
    scene_begin(&scene, 1, 60000);
    cr_assert_eq(increment(&scene, NULL), TRILITH_OK);
    cr_assert_eq(increment(&scene, "mine"), TRILITH_OK);
    cr_assert_eq(increment(&scene, NULL), TRILITH_OK);
    scene_end(&scene);
    expect_keys(&scene.servers[0], "a1 b b a2");
}

Test(client, child_of_a_fork_has_its_own_session, .timeout = 600)
{
    static struct scene scene = {
        .servers = {{.responses = {RESPONSE("200", ""), RESPONSE("200", ""), RESPONSE("200", ""),
                                   RESPONSE("200", "")},
                     .responses_count = 4}}};
    scene_begin(&scene, 1, 60000);
    for (int i = 0; i < 2; i++) cr_assert_eq(increment(&scene, NULL), TRILITH_OK);
    pid_t child = fork();
    if (child == 0) _exit((int)increment(&scene, NULL));
    int status;
    cr_assert_eq(waitpid(child, &status, 0), child);
    cr_assert_eq(status, 0);
    cr_assert_eq(increment(&scene, NULL), TRILITH_OK);
    scene_end(&scene);
    expect_keys(&scene.servers[0], "a1 a2 b1 a3");
}

Test(client, session_ends_with_its_idle_connection, .timeout = 600)
{
    static const char ok[] = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    static struct scene scene = {.servers = {{.responses = {ok}, .responses_count = 1}}};
    scene_begin(&scene, 1, 60000);
    cr_assert_eq(increment(&scene, NULL), TRILITH_OK);
    for (uint32_t i = 0; i < 2; i++) {
        cr_assert_eq(pthread_join(scene.threads[0], NULL), 0); /* The connection is closed now. */
        cr_assert_eq(pthread_create(&scene.threads[0], NULL, serve, &scene.servers[0]), 0);
        cr_assert_eq(increment(&scene, NULL), TRILITH_OK);
    }
    scene_end(&scene);
    expect_request(&scene.servers[0], 0, "Trilith-Sequence: 1\r");
}

Test(client, name_is_resolved_again_after_a_failure, .timeout = 600)
{
    static struct server server = {.responses = {ok_response}, .responses_count = 1};
    pthread_t thread;
    server_start(&server, &thread);
    char endpoint[80];
    snprintf(endpoint, sizeof endpoint, "db.test%s", strchr(server.endpoint, ':'));
    struct trilith_client *client = trilith_client_create(endpoint, 30000);
    struct trilith_response response;
    names_set("db.test", "127.0.0.9");
    trilith_client_set_single_attempt(client);
    uint32_t failures_count = 0;
    while (trilith_get(client, "k", 1, NULL, &response) != TRILITH_OK) {
        cr_assert_lt(++failures_count, 300);
        names_set("db.test", "127.0.0.1");
        usleep(100000);
    }
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    server_stop(&server, thread);
}

Test(client, renewals_have_no_key_and_are_retried, .timeout = 600)
{
    static struct scene scene = {
        .servers = {{.responses = {NULL, RESPONSE("200", "{\"lease\":\"3\"}"), NULL,
                                   RESPONSE("200", ""), RESPONSE("200", "")},
                     .responses_count = 5}}};
    struct trilith_lock lock = {.key = "k", .key_bytes = 1, .ttl_s = 600, .fence = 7};
    const struct trilith_write_options options = {.ttl_s = 5};
    scene_begin(&scene, 1, 60000);
    cr_assert_eq(trilith_lease_renew(scene.client, 3, 600, &scene.response), TRILITH_OK);
    trilith_response_clear(&scene.response);
    cr_assert_eq(trilith_lock_renew(scene.client, &lock, &scene.response), TRILITH_OK);
    trilith_response_clear(&scene.response);
    cr_assert_eq(trilith_touch(scene.client, "k", 1, &options, &scene.response), TRILITH_OK);
    scene_end(&scene);
    expect_keys(&scene.servers[0], "- - - - a1");
}

/* ---- a client with a single endpoint ---- */

Test(client, single_endpoint_that_is_silent_gets_a_new_connection, .timeout = 600)
{
    static struct scene scene = {
        .servers = {{.responses = {NULL, ok_response}, .responses_count = 2, .lingers = true}}};
    scene_begin(&scene, 1, 5000);
    cr_assert_eq(
        trilith_put(scene.client, "k", 1, "a value of some length", 22, NULL, &scene.response),
        TRILITH_OK);
    scene_end(&scene);
    expect_keys(&scene.servers[0], "a1 a1");
}

Test(client, single_endpoint_that_is_unavailable_gets_a_new_connection, .timeout = 600)
{
    static struct scene scene = {
        .servers = {
            {.responses = {"HTTP/1.1 503 X\r\nTrilith-Node: a:1\r\nContent-Length: 0\r\n\r\n",
                           "HTTP/1.1 401 X\r\nContent-Length: 0\r\n\r\n"},
             .responses_count = 2,
             .lingers = true}}};
    scene_begin(&scene, 1, 60000);
    cr_assert_eq(increment(&scene, NULL), TRILITH_ERROR);
    scene_end(&scene);
    cr_assert_eq(scene.servers[0].late_requests_count, 0);
}
