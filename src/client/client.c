/* client.c - sends a request to the endpoints (the configured node addresses), with retries.
 *
 * A request that fails, or gets no response, is retried at the next endpoint. This is safe even if
 * a write may have been executed: the write has an Idempotency-Key, by which the cluster recognizes
 * a duplicate for a limited time. (A write without that key is not repeated, except for lease and
 * lock renewals, where that is harmless.) The request's timeout is divided among the endpoints, and
 * a node that sends nothing for its part is abandoned, because a suspended process still accepts
 * connections. After trying all endpoints, the client pauses for 20 to 200 ms and starts over,
 * until the timeout.
 *
 * If the name of an endpoint has several addresses, each failure also selects its next address.
 *
 * A single endpoint may be a load balancer. The timeout is then divided into two attempts, and the
 * client reconnects after a silent or unavailable node, so that the retry can reach another node.
 *
 * A slow 503 response means that the node has waited in vain for a leader or a quorum. The client
 * returns that response to the caller if there is no time to wait as long again.
 *
 * A rejected certificate, or a port without TLS, is a configuration error. The next endpoint is
 * tried, but the request fails at once when all endpoints have such an error. Once TLS has worked
 * for a client, such errors count as an outage instead.
 *
 * A request for a key may first be sent directly to a replica of the key's tablet (partition); see
 * client_direct.c. If that attempt fails, the request goes to the endpoints as usual.
 */

#include <curl/curl.h>
#include <fcntl.h>
#include <jansson.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "client_state.h"
#include "client_tls.h"
#include "trilith/base/clock.h"
#include "trilith/client/client_credentials.h"

/* A request for one specific node fails after this many responses from other nodes, or after
 * SAME_MISSES_MAX in a row from the same wrong node (no load balancer is varying the node). */
#define MISSES_MAX 512u
#define SAME_MISSES_MAX 32u
/* The time for a new connection, with its TLS handshake. It is short, so that another endpoint is
 * tried soon. connect_timeout_ms() extends it for slow handshakes. */
#define CONNECT_TIMEOUT_MS 500L
#define CONNECT_SHIFT_MAX 4u
#define PAUSE_MS_MIN 20u
#define PAUSE_MS_MAX 200u
/* A 503 that takes at least this long means that the node waited for a leader or a quorum. */
#define WAITED_MS_MIN 400u
/* Timeout for reading the cluster id of an endpoint that is not in use yet. */
#define COMPARE_MS_MAX 500u
#define STOP_CHECK_MS 1000u /* the longest wait for a name without a call of is_stopped */
#define RENEWAL_MS_MIN 500u /* minimum timeout of one attempt to renew a lease or a lock */
/* Replaces RENEWAL_MS_MIN if there is only one endpoint, whose node may merely be slow. */
#define RENEWAL_SINGLE_MS_MIN 1000u
/* Idle timeout of an attempt sent directly to a leader instead of to a configured endpoint. */
#define ROUTED_IDLE_S_MAX 2u
#define UNSENT_BYTES_MAX 32768 /* the part of an upload that may wait in the kernel */
#define NAME_SHARES_MAX 3u /* the number of a name's addresses among which a timeout is divided */
#define KEPT_MS_MAX 60000u /* less than the time after which libcurl replaces an idle connection */

/* Returns true if client->node names the only node that may respond, and another has responded. An
 * error without a node name (from authentication or a proxy) does not count as another node. */
static bool is_from_other_node(const struct trilith_client *client,
                               const struct trilith_response *response, long http_status)
{
    if (client->node[0] == '\0' || http_status == 0) return false;
    return response->node[0] != '\0' ? strcmp(response->node, client->node) != 0
                                     : http_status < 400;
}

/* Returns the number of attempts in a round, which reaches every address of every endpoint. */
static uint32_t round_count(const struct trilith_client *client)
{
    uint32_t most = 1;
    for (uint32_t i = 0; i < client->endpoints_count && !client->is_single_attempt; i++) {
        uint32_t count = client_names_count(client->names, i);
        if (count > most) most = count;
    }
    return most * client->endpoints_count;
}

/* Returns whether each endpoint has had at least as many failures as it has addresses to try. */
static bool have_all_failed(const struct trilith_client *client, const uint32_t *failures)
{
    for (uint32_t i = 0; i < client->endpoints_count; i++) {
        uint32_t count = client->is_single_attempt ? 1 : client_names_count(client->names, i);
        if (failures[i] < count) return false;
    }
    return true;
}

static void fail_over(struct trilith_client *client)
{
    client_names_advance(client->names, client->endpoint);
    client->endpoint = (client->endpoint + 1) % client->endpoints_count;
}

/* Returns the number of attempts among which the time of a request is divided. */
static uint32_t shares_count(const struct trilith_client *client)
{
    if (client->is_single_attempt || client->endpoints_count >= NAME_SHARES_MAX) {
        return client->endpoints_count;
    }
    return round_count(client) >= NAME_SHARES_MAX ? NAME_SHARES_MAX : 2;
}

/* Limits each attempt to a sixth of the TTL of a lease or lock. A renewal should finish within a
 * third of the TTL, so this leaves time to try a second node. */
void client_limit_attempts(struct trilith_client *client, uint32_t ttl_s)
{
    uint64_t attempt_ms = (uint64_t)ttl_s * 1000u / 6;
    uint64_t min_ms = round_count(client) > 1 ? RENEWAL_MS_MIN : RENEWAL_SINGLE_MS_MIN;
    if (attempt_ms < min_ms) attempt_ms = min_ms;
    client->attempt_ms = ttl_s != 0 && shares_count(client) > 1 ? attempt_ms : 0;
}

static size_t on_stream(char *data, size_t size, size_t count, void *context)
{
    struct trilith_client *client = context;
    long status = 0;
    (void)curl_easy_getinfo(client->curl, CURLINFO_RESPONSE_CODE, &status);
    if (status != 200) return client_on_body(data, size, count, client->response);
    if (is_from_other_node(client, client->response, status)) return 0;
    if (!client->stream->consume(client->stream, data, size * count)) return 0;
    /* Restart the idle timer only now, so that a slow consumer is not mistaken for an idle node. */
    client->idle_deadline_ms = clock_monotonic_ms() + client->stream->idle_ms;
    return size * count;
}

static bool is_idle(const struct trilith_client *client)
{
    return client->idle_deadline_ms != 0 && clock_monotonic_ms() >= client->idle_deadline_ms;
}

/* libcurl progress callback: returns 1 to abort if the HTTP request is idle or the client is
 * stopped. (libcurl's low-speed limit reacts too late: it averages over 5 s, upload included.) */
static int on_progress(void *context, curl_off_t download_bytes, curl_off_t downloaded_bytes,
                       curl_off_t upload_bytes, curl_off_t uploaded_bytes)
{
    (void)download_bytes;
    (void)upload_bytes;
    struct trilith_client *client = context;
    if (client->idle_ms != 0 && downloaded_bytes + uploaded_bytes != client->moved_bytes) {
        client->moved_bytes = downloaded_bytes + uploaded_bytes;
        client->idle_deadline_ms = clock_monotonic_ms() + client->idle_ms;
    }
    return is_idle(client) || client_is_stopped(client);
}

/* libcurl callback for a new socket: sets close-on-exec. A request sent directly to a Raft leader
 * may not open a socket: it must use the connection on which the cluster id was checked. */
static int on_socket(void *context, curl_socket_t fd, curlsocktype purpose)
{
    const struct trilith_client *client = context;
    (void)purpose;
    if (client->is_routed) return CURL_SOCKOPT_ERROR;
    (void)fcntl(fd, F_SETFD, FD_CLOEXEC); /* cannot fail with an open descriptor */

    /* The kernel would otherwise accept megabytes at once, and a slow link would then look idle
     * while it carries them. A failure has only that effect. */
    const int unsent_bytes = UNSENT_BYTES_MAX;
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &unsent_bytes, sizeof unsent_bytes);
    return CURL_SOCKOPT_OK;
}

/* Classifies a libcurl error. Even "cannot connect" does not prove that no node got the request: if
 * a reused connection breaks after sending, libcurl reconnects by itself, and reports only the
 * error of that second try. */
static enum client_verdict classify_transport_error(const struct trilith_client *client,
                                                    const char *endpoint, CURLcode code,
                                                    struct trilith_response *response)
{
    bool is_tls_failure = client_tls_describe_failure(endpoint, code, client->error, response);
    if (!is_tls_failure) {
        /* The progress callback aborts idle transfers, so report an abort as a timeout. */
        if (code == CURLE_ABORTED_BY_CALLBACK) code = CURLE_OPERATION_TIMEDOUT;
        (void)snprintf(response->message, sizeof response->message, "%s: %s", endpoint,
                       curl_easy_strerror(code));
    }
    if (client->sends_count > 0) return CLIENT_MAYBE_EXECUTED;
    return is_tls_failure ? CLIENT_TLS_FAILED : CLIENT_NOT_EXECUTED;
}

bool client_has_token(const struct trilith_client *client)
{
    return client->credentials != NULL && client->credentials->token[0] != '\0';
}

void client_response_begin(struct trilith_response *response)
{
    uint32_t attempts_count = response->attempts_count + 1;
    free(response->body);
    *response = (struct trilith_response){.attempts_count = attempts_count};
}

uint32_t client_routed_idle_s(const struct trilith_client *client)
{
    uint32_t half_s = client->timeout_ms / 2000;
    return half_s < ROUTED_IDLE_S_MAX ? half_s : ROUTED_IDLE_S_MAX;
}

/* Returns how long a node may send nothing before the client tries the next endpoint. */
static uint32_t idle_timeout_s(const struct trilith_client *client, const struct request *request,
                               uint64_t left_ms)
{
    if (client->idle_s != 0) return client->idle_s;
    uint32_t share_s = (uint32_t)(left_ms / 1000 / shares_count(client));
    uint32_t idle_s = share_s > request->idle_s_min ? share_s : request->idle_s_min;
    if (!request->is_write || request->is_once || client->is_single_attempt) return idle_s;
    return client_write_idle_s(idle_s, clock_monotonic_ms() - request->begin_ms,
                               client->timeout_ms);
}

/* Returns the socket of the last transfer, or CURL_SOCKET_BAD if libcurl has closed the socket. */
static curl_socket_t last_socket(const struct trilith_client *client)
{
    curl_socket_t fd = CURL_SOCKET_BAD;
    (void)curl_easy_getinfo(client->curl, CURLINFO_ACTIVESOCKET, &fd);
    return fd;
}

/* Returns true if libcurl is about to reuse a connection whose input has ended, and makes sending
 * on it fail, after which libcurl reconnects.
 *
 * libcurl 8.23 does not check a connection that was used within the last second. The request would
 * go to a node that drop_connection() has left, or would count as possibly executed by a node that
 * had closed the connection before. Older versions check each connection, and do not report the
 * socket during a transfer. */
static bool block_ended_connection(const struct trilith_client *client, int local_port)
{
    /* The input of a new connection may have the reason for its end, such as a TLS alert. */
    long new_count = 0;
    (void)curl_easy_getinfo(client->curl, CURLINFO_NUM_CONNECTS, &new_count);
    struct pollfd input = {.fd = last_socket(client), .events = POLLRDHUP};
    if (new_count > 0 || input.fd == CURL_SOCKET_BAD || poll(&input, 1, 0) != 1) return false;

    /* libcurl does not promise that the socket is that of the current transfer. */
    struct sockaddr_in6 local = {}; /* IPv4 has its port at the same offset. */
    socklen_t local_bytes = sizeof local;
    (void)getsockname(input.fd, (struct sockaddr *)&local, &local_bytes);
    if (ntohs(local.sin6_port) != local_port) return false;

    (void)shutdown(input.fd, SHUT_WR); /* fails after a reset, which also prevents sending */
    return true;
}

static int on_connected(void *context, char *remote_ip, char *local_ip, int remote_port,
                        int local_port)
{
    (void)remote_ip;
    (void)local_ip;
    (void)remote_port;
    struct trilith_client *client = context;
    if (!block_ended_connection(client, local_port)) client->sends_count++;
    if (client->idle_ms != 0) client->idle_deadline_ms = clock_monotonic_ms() + client->idle_ms;
    return CURL_PREREQFUNC_OK;
}

/* Sets the libcurl options for a streaming response, which has an idle timeout but no total one. */
static void set_stream(struct trilith_client *client, const struct request *request,
                       struct trilith_response *response, uint64_t left_ms)
{
    uint64_t idle_ms = (uint64_t)idle_timeout_s(client, request, left_ms) * 1000u;
    client->response = response;
    client->idle_deadline_ms = clock_monotonic_ms() + (idle_ms < left_ms ? idle_ms : left_ms);
    (void)curl_easy_setopt(client->curl, CURLOPT_TIMEOUT_MS, 0L);
    (void)curl_easy_setopt(client->curl, CURLOPT_WRITEFUNCTION, on_stream);
    (void)curl_easy_setopt(client->curl, CURLOPT_WRITEDATA, client);
}

static void set_request(struct trilith_client *client, const struct request *request,
                        struct trilith_response *response, const char *url)
{
    CURL *curl = client->curl;
    uint64_t now = clock_monotonic_ms();
    uint64_t left_ms = request->deadline_ms > now ? request->deadline_ms - now : 1;

    curl_easy_reset(curl); /* clears the options, but keeps open connections */
    (void)curl_easy_setopt(curl, CURLOPT_URL, url);
    (void)curl_easy_setopt(curl, CURLOPT_PATH_AS_IS, 1L);
    (void)curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
    (void)curl_easy_setopt(curl, CURLOPT_PROXY, "");
    (void)curl_easy_setopt(curl, CURLOPT_PROTOCOLS_STR, "http,https");
    (void)curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, client->error);
    (void)curl_easy_setopt(curl, CURLOPT_PREREQFUNCTION, on_connected);
    (void)curl_easy_setopt(curl, CURLOPT_PREREQDATA, client);
    (void)curl_easy_setopt(curl, CURLOPT_SOCKOPTFUNCTION, on_socket);
    (void)curl_easy_setopt(curl, CURLOPT_SOCKOPTDATA, client);
    (void)curl_easy_setopt(curl, CURLOPT_MAXCONNECTS, (long)(ENDPOINTS_MAX + CLIENT_LEADERS_MAX));
    client->is_routed = request->is_routed;
    client->stream = request->stream;
    (void)curl_easy_setopt(curl, CURLOPT_XFERINFOFUNCTION, on_progress);
    (void)curl_easy_setopt(curl, CURLOPT_XFERINFODATA, client);
    (void)curl_easy_setopt(curl, CURLOPT_NOPROGRESS, 0L);

    client->error[0] = '\0';
    client->idle_ms = client->idle_deadline_ms = 0;
    client->moved_bytes = 0;

    if (client_has_token(client)) {
        (void)curl_easy_setopt(curl, CURLOPT_HTTPAUTH, CURLAUTH_BEARER);
        (void)curl_easy_setopt(curl, CURLOPT_XOAUTH2_BEARER, client->credentials->token);
    }

    (void)curl_easy_setopt(curl, CURLOPT_TIMEOUT_MS, (long)left_ms);
    if (request->is_once) {
        /* Use a new connection, because libcurl resends a request if a reused one breaks. */
        (void)curl_easy_setopt(curl, CURLOPT_FRESH_CONNECT, 1L);
    } else if (request->stream == NULL && shares_count(client) > 1) {
        client->idle_ms = (uint64_t)idle_timeout_s(client, request, left_ms) * 1000u;
    }
    uint64_t routed_ms = request->is_routed ? client_routed_idle_s(client) * 1000u : 0;
    if (routed_ms != 0 && (client->idle_ms == 0 || client->idle_ms > routed_ms))
        client->idle_ms = routed_ms;

    (void)curl_easy_setopt(curl, CURLOPT_HTTPHEADER, request->headers);
    (void)curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, client_on_body);
    (void)curl_easy_setopt(curl, CURLOPT_WRITEDATA, response);
    (void)curl_easy_setopt(curl, CURLOPT_HEADERFUNCTION, client_on_header);
    (void)curl_easy_setopt(curl, CURLOPT_HEADERDATA, response);
    if (request->body != NULL) {
        (void)curl_easy_setopt(curl, CURLOPT_POSTFIELDS, request->body);
        (void)curl_easy_setopt(curl, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)request->body_bytes);
    }
    if (strcmp(request->method, "HEAD") == 0) {
        (void)curl_easy_setopt(curl, CURLOPT_NOBODY, 1L);
    } else {
        (void)curl_easy_setopt(curl, CURLOPT_CUSTOMREQUEST, request->method);
    }
    if (request->stream != NULL) set_stream(client, request, response, left_ms);
}

/* Returns the time limit for a new connection. A handshake with the only address gets the longest
 * limit at once, and with several addresses the limit doubles after each round. */
static long connect_timeout_ms(const struct trilith_client *client, bool may_be_slow)
{
    if (!may_be_slow) return CONNECT_TIMEOUT_MS;
    uint32_t rounds_count = client->slow_handshakes_count / round_count(client);
    bool is_longest = round_count(client) == 1 || rounds_count > CONNECT_SHIFT_MAX;
    return CONNECT_TIMEOUT_MS << (is_longest ? CONNECT_SHIFT_MAX : rounds_count);
}

/* Sends the request once, to the target's current address. */
static enum client_verdict transfer_once(struct trilith_client *client, struct target target,
                                         const struct request *request,
                                         struct trilith_response *response)
{
    const char *endpoint = target.endpoint;
    client->sends_count = 0;
    if (!client_check_endpoint(endpoint, client->credentials, response->message))
        return CLIENT_TLS_FAILED;

    size_t url_bytes = strlen(request->path) + ENDPOINT_BYTES_MAX + sizeof CLIENT_SCHEME_TLS;
    char *url = malloc(url_bytes);
    if (url == NULL) {
        (void)snprintf(response->message, sizeof response->message, "out of memory");
        return CLIENT_NOT_EXECUTED;
    }
    bool uses_tls = client_uses_tls(endpoint, client->credentials);
    (void)snprintf(url, url_bytes, "%s%s%s", uses_tls ? CLIENT_SCHEME_TLS : CLIENT_SCHEME_PLAIN,
                   endpoint + strlen(client_scheme_of(endpoint)), request->path);
    set_request(client, request, response, url);

    char hint[CLIENT_HINT_BYTES];
    client_names_get_hint(target.names, target.index, hint);
    struct curl_slist hints = {.data = hint};
    if (hint[0] != '\0') (void)curl_easy_setopt(client->curl, CURLOPT_CONNECT_TO, &hints);
    (void)curl_easy_setopt(client->curl, CURLOPT_CONNECTTIMEOUT_MS,
                           connect_timeout_ms(client, uses_tls && !request->is_routed));

    CURLcode code = uses_tls ? client_tls_set(client->curl, client->credentials) : CURLE_OK;
    if (code == CURLE_OK) code = curl_easy_perform(client->curl);
    (void)curl_easy_setopt(client->curl, CURLOPT_CONNECT_TO, NULL);
    free(url);

    /* A lost connection ends the session; see detect_copy(). A stream counts as lost unless its
     * consumer or the stop function has ended it. */
    bool is_deliberate =
        code == CURLE_WRITE_ERROR || (code == CURLE_ABORTED_BY_CALLBACK && !is_idle(client));
    bool is_lost = request->stream != NULL ? !is_deliberate : code != CURLE_OK;
    if (is_lost || client->sends_count > 1) client->session.sequence = 0;
    client->kept_ms = last_socket(client) != CURL_SOCKET_BAD ? clock_monotonic_ms() : 0;

    if (client->sends_count > 0) {
        client->slow_handshakes_count = 0;
        client->has_tls_worked |= uses_tls;
    } else if (uses_tls && code == CURLE_OPERATION_TIMEDOUT) {
        client->slow_handshakes_count++;
    }

    if (code != CURLE_OK) return classify_transport_error(client, endpoint, code, response);
    long status = 0;
    (void)curl_easy_getinfo(client->curl, CURLINFO_RESPONSE_CODE, &status);
    enum client_verdict verdict = client_response_end(response, (int)status);
    client_tls_advise(client->credentials, endpoint, response);
    /* If libcurl resent the request by itself, an earlier copy may have been executed. */
    bool was_repeated = client->sends_count > 1;
    return verdict == CLIENT_NOT_EXECUTED && was_repeated ? CLIENT_MAYBE_EXECUTED : verdict;
}

enum client_verdict client_transfer(struct trilith_client *client, struct target target,
                                    const struct request *request,
                                    struct trilith_response *response)
{
    /* A single attempt cannot be repeated with new credentials, so it always reads the files. */
    if (client->credentials != NULL &&
        (client->is_single_attempt || clock_monotonic_ms() >= client->credentials->check_ms)) {
        client_credentials_reload(client->credentials, clock_monotonic_ms());
    }

    for (uint32_t left = client_names_count(target.names, target.index);; left--) {
        response->message[0] = '\0';
        enum client_verdict verdict = transfer_once(client, target, request, response);
        if (verdict != CLIENT_NOT_EXECUTED || client->sends_count > 0 || left == 1 ||
            clock_monotonic_ms() + PAUSE_MS_MIN >= request->deadline_ms ||
            client_is_stopped(client)) {
            return verdict;
        }
        client_names_advance(target.names, target.index);
    }
}

/* Keeps libcurl from using the connection of the last transfer again. libcurl has no function for
 * that, but a connection whose input has ended is discarded; see block_ended_connection(). */
static void drop_connection(const struct trilith_client *client)
{
    curl_socket_t fd = last_socket(client);
    if (fd != CURL_SOCKET_BAD) (void)shutdown(fd, SHUT_RD); /* fails if it is closed already */
}

/* Returns the verdict of the last transfer, changed so that the request is retried if the
 * credentials were refused but may be in the middle of a replacement. */
static enum client_verdict check_credentials(struct trilith_client *client,
                                             enum client_verdict verdict)
{
    if (client->credentials == NULL || client->is_single_attempt) return verdict;
    long status = 0;
    (void)curl_easy_getinfo(client->curl, CURLINFO_RESPONSE_CODE, &status);
    if (status != 401 && verdict != CLIENT_TLS_FAILED) {
        if (status != 0 && status < 500) client_credentials_record_success(client->credentials);
    } else if (client_credentials_may_retry(client->credentials, status != 401,
                                            clock_monotonic_ms())) {
        return client->sends_count > 1 ? CLIENT_MAYBE_EXECUTED : CLIENT_NOT_EXECUTED;
    }
    return verdict;
}

static enum client_verdict send_to(struct trilith_client *client, uint32_t index,
                                   const struct request *request, struct trilith_response *response)
{
    const struct target target = {client->endpoints[index], client->names, index};
    enum client_verdict verdict =
        check_credentials(client, client_transfer(client, target, request, response));
    client->is_silent[index] = response->http_status == 0;
    bool is_unavailable = verdict != CLIENT_FINAL && response->http_status >= 500;
    if (is_unavailable && shares_count(client) > client->endpoints_count) drop_connection(client);
    return verdict;
}

void client_extract_cluster_id(struct trilith_response *response, char out_id[CLUSTER_ID_BYTES])
{
    json_t *root = json_loadb((const char *)response->body, response->body_bytes, 0, NULL);
    const char *id = json_string_value(json_object_get(root, "cluster_id"));
    bool has_id = id != NULL && id[strspn(id, "0")] != '\0';
    (void)snprintf(out_id, CLUSTER_ID_BYTES, "%s", has_id ? id : "");
    json_decref(root);
    trilith_response_clear(response);
}

/* Reads the id of the endpoint's cluster, which is "" if the node has no cluster yet. Unless the
 * verdict is CLIENT_FINAL, the request has failed, and response->message contains the reason. */
static enum client_verdict read_cluster_id(struct trilith_client *client, uint32_t index,
                                           uint64_t deadline_ms, char out_id[CLUSTER_ID_BYTES],
                                           struct trilith_response *response)
{
    const struct request request = {.method = "GET",
                                    .path = "/v1/status",
                                    .idle_s_min = CLIENT_IDLE_S_MIN,
                                    .deadline_ms = deadline_ms};
    struct trilith_response status = {};
    enum client_verdict verdict = send_to(client, index, &request, &status);
    if (verdict != CLIENT_FINAL)
        memcpy(response->message, status.message, sizeof response->message);
    client_extract_cluster_id(&status, out_id);
    return verdict;
}

/* Returns whether all other endpoints that respond are in the cluster `id`. Uses at most half of
 * the remaining time, and skips endpoints that have just failed to respond. */
static bool are_others_in(struct trilith_client *client, const char *id, uint64_t deadline_ms,
                          struct trilith_response *response)
{
    uint64_t now_ms = clock_monotonic_ms();
    uint64_t left_ms = deadline_ms > now_ms ? deadline_ms - now_ms : 0;
    uint64_t share_ms = left_ms / 2 / client->endpoints_count;
    if (share_ms > COMPARE_MS_MAX) share_ms = COMPARE_MS_MAX;

    for (uint32_t i = 0; i < client->endpoints_count; i++) {
        if (i == client->endpoint || client->is_silent[i]) continue;
        uint64_t until_ms = clock_monotonic_ms() + share_ms;
        uint32_t resolved = i;
        if (!client_names_await(client->names, &resolved, until_ms) || resolved != i) continue;

        char other[CLUSTER_ID_BYTES];
        struct trilith_response ignored;
        (void)read_cluster_id(client, i, until_ms, other, &ignored);
        /* An endpoint that does not tell its cluster id is no evidence of a mismatch. */
        if (other[0] == '\0' || strcmp(other, id) == 0) continue;
        (void)snprintf(response->message, sizeof response->message,
                       "the nodes are in different clusters: %.150s is in %s, %.150s is in %s",
                       client->endpoints[i], other, client->endpoints[client->endpoint], id);
        return false;
    }
    return true;
}

/* Checks the cluster id of the current endpoint. Returns CLIENT_FINAL if the request may be
 * sent. */
static enum client_verdict check_cluster(struct trilith_client *client, uint64_t deadline_ms,
                                         struct trilith_response *response)
{
    char id[CLUSTER_ID_BYTES];
    enum client_verdict verdict =
        read_cluster_id(client, client->endpoint, deadline_ms, id, response);
    if (verdict != CLIENT_FINAL) {
        return verdict == CLIENT_TLS_FAILED ? verdict : CLIENT_NOT_EXECUTED;
    }

    /* Without an id, the node has no cluster or rejects our token, so it cannot execute
     * requests. */
    if (id[0] == '\0') return CLIENT_FINAL;
    if (client->cluster_id[0] == '\0') {
        if (!are_others_in(client, id, deadline_ms, response)) return CLIENT_OTHER_CLUSTER;
        memcpy(client->cluster_id, id, sizeof id);
    } else if (strcmp(id, client->cluster_id) != 0) {
        (void)snprintf(response->message, sizeof response->message,
                       "the nodes are in different clusters: %s is in %s, not in %s",
                       client->endpoints[client->endpoint], id, client->cluster_id);
        return CLIENT_OTHER_CLUSTER;
    }
    client->trusted = client->endpoint;
    return CLIENT_FINAL;
}

/* Repeats the request until the node named in client->node responds. Reconnects only when the same
 * wrong node responds twice, because a load balancer may pick a new node on the same connection. */
static enum client_verdict send_to_node(struct trilith_client *client, struct request request,
                                        struct trilith_response *response)
{
    char line[ENDPOINT_BYTES_MAX + 32];
    (void)snprintf(line, sizeof line, "Trilith-Intended-Node: %s", client->node);
    struct curl_slist headers = {.data = line, .next = request.headers};
    request.headers = &headers;

    char other[sizeof response->node] = "";
    bool may_be_executed = false;
    for (uint32_t misses = 0, same = 0; misses < MISSES_MAX && same < SAME_MISSES_MAX; misses++) {
        enum client_verdict verdict = send_to(client, client->endpoint, &request, response);
        if (!is_from_other_node(client, response, response->http_status)) return verdict;

        /* If a proxy drops Trilith-Intended-Node, the other node may have executed the request. */
        may_be_executed = strcmp(request.method, "GET") != 0 && verdict != CLIENT_NOT_EXECUTED &&
                          strcmp(response->code, "wrong_node") != 0;

        same = strcmp(other, response->node) == 0 ? same + 1 : 0;
        if (same % 2 == 1) drop_connection(client);
        client_names_advance(client->names, client->endpoint);
        memcpy(other, response->node, sizeof other);
        client_response_begin(response);
        if (may_be_executed || clock_monotonic_ms() >= request.deadline_ms ||
            client_is_stopped(client))
            break;
    }

    response->http_status = may_be_executed ? 421 : 0;
    (void)snprintf(response->code, sizeof response->code, "wrong_node");
    (void)snprintf(response->message, sizeof response->message,
                   "%.130s was not reached: %.130s has led to %.130s%s", client->node,
                   client->endpoints[client->endpoint],
                   other[0] != '\0' ? other : "an unnamed node",
                   may_be_executed ? ", which may have executed the request" : "");
    return may_be_executed ? CLIENT_FINAL : CLIENT_NOT_EXECUTED;
}

/* Waits for an endpoint's name like client_names_await(), but not after the client is stopped. */
static bool await_endpoint(struct trilith_client *client, uint64_t deadline_ms)
{
    for (;;) {
        uint64_t until_ms = clock_monotonic_ms() + (client_is_stopped(client) ? 0 : STOP_CHECK_MS);
        if (until_ms > deadline_ms) until_ms = deadline_ms;
        if (client_names_await(client->names, &client->endpoint, until_ms)) return true;
        bool has_failed = clock_monotonic_ms() < until_ms;
        if (has_failed || until_ms == deadline_ms || client_is_stopped(client)) return false;
    }
}

static enum client_verdict attempt(struct trilith_client *client, const struct request *whole,
                                   struct trilith_response *response)
{
    struct request limited = *whole;
    const struct request *request = &limited;
    uint64_t limit_ms = clock_monotonic_ms() + client->attempt_ms;
    if (client->attempt_ms != 0 && limit_ms < limited.deadline_ms) limited.deadline_ms = limit_ms;
    client_response_begin(response);

    if (!await_endpoint(client, request->deadline_ms)) {
        (void)snprintf(response->message, sizeof response->message, "%s: cannot resolve the name",
                       client->endpoints[client->endpoint]);
        return CLIENT_NOT_EXECUTED;
    }

    if (client->checks_cluster && client->endpoint != client->trusted) {
        enum client_verdict verdict = check_cluster(client, request->deadline_ms, response);
        if (verdict != CLIENT_FINAL) return verdict;
    }

    limited.headers = client_cluster_add_header(client, limited.headers);
    enum client_verdict verdict = client->node[0] != '\0'
                                      ? send_to_node(client, limited, response)
                                      : send_to(client, client->endpoint, request, response);
    /* Check the cluster id again after a lost connection: another process may have the address. */
    if (response->http_status == 0) client->trusted = ENDPOINTS_MAX;
    return client_cluster_check(client, verdict, response);
}

/* ---- retries ---- */

/* The last 503 from a node that had already waited for a leader or a quorum. */
struct refusal {
    uint64_t waited_ms; /* how long the node took to respond with 503; 0 if there was no 503 */
    struct trilith_response response; /* a copy of the 503 response, without its body */
};

static void record_refusal(struct refusal *refusal, const struct trilith_response *response,
                           uint64_t waited_ms)
{
    if (response->http_status != 503 || waited_ms < WAITED_MS_MIN) return;
    refusal->waited_ms = waited_ms;
    refusal->response = *response;
    refusal->response.body = NULL;
    refusal->response.body_bytes = 0;
}

/* Returns whether to give up after a slow 503 response: the client may try each endpoint only once
 * and has done so, or too little time is left to wait as long again. The 503 proves that the
 * request was not executed, whereas a retry that timed out would leave its outcome unknown. */
static bool is_refusal_final(const struct trilith_client *client, const struct request *request,
                             const struct refusal *refusal, bool is_round_over)
{
    if (refusal->waited_ms == 0) return false;
    uint64_t now_ms = clock_monotonic_ms();
    uint64_t left_ms = request->deadline_ms > now_ms ? request->deadline_ms - now_ms : 0;
    return left_ms <= refusal->waited_ms * shares_count(client) ||
           (client->is_single_round && is_round_over);
}

/* Records whether TLS failed at the current endpoint. Returns true if it has failed everywhere, and
 * has never worked. Later failures may all come from one node, while the others are down. */
static bool record_tls(struct trilith_client *client, enum client_verdict verdict)
{
    if (client->has_tls_worked) return false;
    uint32_t *count = &client->tls_failures[client->endpoint];
    *count = verdict == CLIENT_TLS_FAILED ? *count + 1 : 0;
    if (!have_all_failed(client, client->tls_failures)) return false;
    memset(client->tls_failures, 0, sizeof client->tls_failures);
    return true;
}

/* Returns whether to give up on the error "not_enabled" (the feature needs a cluster upgrade).
 * Every endpoint is tried first, because one node may not have applied the upgrade yet. */
static bool is_not_enabled(const struct trilith_client *client,
                           const struct trilith_response *response, uint32_t tried)
{
    return tried >= round_count(client) && strcmp(response->code, "not_enabled") == 0;
}

/* Returns whether no retry of the refused request can succeed. */
static bool is_retry_useless(const struct trilith_client *client,
                             const struct trilith_response *response, uint32_t tried)
{
    return is_not_enabled(client, response, tried) || strcmp(response->code, "stale_sequence") == 0;
}

/* Returns whether a failed attempt ends its request because the endpoints lead to another
 * cluster. */
static bool is_in_other_cluster(struct trilith_client *client, enum client_verdict verdict,
                                struct trilith_response *response)
{
    if (verdict != CLIENT_OTHER_CLUSTER)
        return client_cluster_is_gone(client, round_count(client), response);
    (void)snprintf(response->code, sizeof response->code, TRILITH_CODE_WRONG_CLUSTER);
    return true;
}

static void pause_after_round(struct trilith_client *client, const struct trilith_response *last,
                              uint32_t ms)
{
    if (client->on_waiting != NULL) client->on_waiting(last->message);
    client->on_waiting = NULL;
    clock_sleep_ms(ms);
}

enum trilith_status client_run(struct trilith_client *client, struct request *request,
                               struct trilith_response *response)
{
    enum client_verdict routed = client_direct_attempt(client, request, response);
    if (routed == CLIENT_FINAL) return client_response_status(response);

    struct refusal refusal = {};
    bool is_unknown = request->is_write && routed == CLIENT_MAYBE_EXECUTED;
    if (routed == CLIENT_MAYBE_EXECUTED &&
        client_is_over(clock_monotonic_ms() - request->begin_ms, client->timeout_ms, is_unknown)) {
        return is_unknown ? TRILITH_UNKNOWN : TRILITH_UNAVAILABLE;
    }

    uint32_t pause = PAUSE_MS_MIN;
    char tls_failure[TRILITH_MESSAGE_BYTES] = "";
    if (!client->is_single_attempt) memset(client->tls_failures, 0, sizeof client->tls_failures);
    for (uint32_t tried = 1;; tried++) {
        uint64_t asked_ms = clock_monotonic_ms();
        enum client_verdict verdict = attempt(client, request, response);
        if (response->http_status != 0) client->on_waiting = NULL;
        if (record_tls(client, verdict)) {
            (void)snprintf(response->code, sizeof response->code, TRILITH_CODE_TLS_FAILED);
            return is_unknown ? TRILITH_UNKNOWN : TRILITH_UNAVAILABLE;
        }
        if (verdict == CLIENT_TLS_FAILED)
            memcpy(tls_failure, response->message, sizeof tls_failure);

        if (verdict == CLIENT_FINAL) {
            client_direct_learn(client, request, response);
            return is_unknown && !client_is_result(response) ? TRILITH_UNKNOWN
                                                             : client_response_status(response);
        }

        is_unknown |= request->is_write && verdict == CLIENT_MAYBE_EXECUTED;
        if (is_in_other_cluster(client, verdict, response)) {
            /* The next request of a long-lived client starts at the next endpoint. */
            fail_over(client);
            return is_unknown ? TRILITH_UNKNOWN : TRILITH_ERROR;
        }
        if (is_retry_useless(client, response, tried)) {
            return is_unknown ? TRILITH_UNKNOWN : TRILITH_ERROR;
        }
        if (verdict == CLIENT_NOT_EXECUTED)
            record_refusal(&refusal, response, clock_monotonic_ms() - asked_ms);

        fail_over(client);
        bool is_round_over = tried % round_count(client) == 0;
        if (!is_unknown && is_refusal_final(client, request, &refusal, is_round_over)) {
            refusal.response.attempts_count = response->attempts_count;
            free(response->body);
            *response = refusal.response;
            return TRILITH_UNAVAILABLE;
        }

        uint64_t elapsed_ms =
            clock_monotonic_ms() - request->begin_ms + (is_round_over ? pause : 0);
        bool is_refused = request->is_write && !is_unknown && response->http_status == 429;
        if (client->is_single_attempt || (request->is_once && is_unknown) ||
            client_is_stopped(client) ||
            (is_refused && client_is_retry_too_late(elapsed_ms, client->timeout_ms)) ||
            client_is_over(elapsed_ms, client->timeout_ms, is_unknown)) {
            /* An earlier TLS error is more informative than the last endpoint's failure to
             * respond. */
            if (!is_unknown && response->http_status == 0 && tls_failure[0] != '\0') {
                memcpy(response->message, tls_failure, sizeof tls_failure);
            }
            return is_unknown ? TRILITH_UNKNOWN : TRILITH_UNAVAILABLE;
        }

        if (is_round_over) {
            pause_after_round(client, response, pause);
            pause = pause * 2 < PAUSE_MS_MAX ? pause * 2 : PAUSE_MS_MAX;
        }
    }
}

/* Keeps copies of a process from sharing a session, in which their writes would get in each
 * other's way. A copy from a snapshot has the same pid, but loses its connections. The child of a
 * fork() also gets its own connections; the inherited libcurl handle is not destroyed, because that
 * would end the parent's TLS connections. Returns false if memory is exhausted. */
static bool detect_copy(struct trilith_client *client)
{
    /* An idle connection that is readable has been closed or reset. */
    if (client->kept_ms != 0) {
        struct pollfd idle = {.fd = last_socket(client), .events = POLLIN};
        bool is_old = clock_monotonic_ms() - client->kept_ms >= KEPT_MS_MAX;
        if (is_old || idle.fd < 0 || poll(&idle, 1, 0) != 0) client->session.sequence = 0;
    }

    if (client->pid == getpid()) return true;
    CURL *curl = curl_easy_init();
    if (curl == NULL) return false;
    client->curl = curl;
    client->pid = getpid();
    client->session.sequence = 0;
    client_names_leave_parent(client->names);
    for (uint32_t i = 0; i < CLIENT_LEADERS_MAX; i++) {
        client_names_leave_parent(client->routes.leaders[i].names);
    }
    client_routes_clear(&client->routes);
    return true;
}

/* ---- streams ---- */

struct following {
    struct client_stream *stream;
    uint64_t deadline_ms; /* some endpoint has to serve the stream before this time */
    uint32_t tried;       /* number of attempts since the stream's resume position last advanced */
    /* The number of times that each endpoint has lacked the changes after that position. */
    uint32_t compacted[ENDPOINTS_MAX];
    bool has_compacted; /* true if any of these numbers is not 0 */
};

/* Opens and reads the stream once. If no retry should follow, returns true and sets *out_status. */
static bool follow_once(struct trilith_client *client, struct following *following,
                        struct trilith_response *response, enum trilith_status *out_status)
{
    struct client_stream *stream = following->stream;
    stream->is_over = stream->is_broken = stream->has_served = stream->has_moved = false;
    stream->failure = (struct trilith_response){};

    char *path = stream->begin(stream);
    if (path == NULL) {
        trilith_response_clear(response);
        *out_status = client_fail(response, TRILITH_ERROR, "out of memory");
        return true;
    }

    /* A hung node is abandoned after the idle timeout, even if the client's timeout is longer. */
    uint64_t limit_ms = clock_monotonic_ms() + CLIENT_WATCH_OPEN_MS;
    if (limit_ms > following->deadline_ms) limit_ms = following->deadline_ms;
    /* Nodes of the previous release tie their positions only on request. */
    static char tie[] = "Trilith-Tie-Positions: true";
    static char progress[] = CLIENT_PROGRESS_HEADER;
    struct curl_slist last_header = {.data = progress};
    struct curl_slist headers = {.data = tie, .next = &last_header};
    const struct request request = {.method = "GET",
                                    .path = path,
                                    .headers = &headers,
                                    .idle_s_min = CLIENT_IDLE_S_MIN,
                                    .deadline_ms = limit_ms,
                                    .stream = stream};
    enum client_verdict verdict = attempt(client, &request, response);
    free(path);

    *out_status = TRILITH_OK;
    if (stream->is_over || client_is_stopped(client)) return true;
    if (stream->failure.message[0] != '\0') {
        memcpy(response->code, stream->failure.code, sizeof response->code);
        memcpy(response->message, stream->failure.message, sizeof response->message);
    } else if (response->http_status == 200) {
        (void)snprintf(response->message, sizeof response->message,
                       "the node has ended the stream");
    }

    /* A node that reports again that it lacks the changes does not extend the deadline. */
    bool is_compacted = strcmp(response->code, "compacted") == 0;
    if (stream->has_moved) {
        *following = (struct following){.stream = stream, .deadline_ms = following->deadline_ms};
    }
    bool was_compacted = following->compacted[client->endpoint] > 0;
    if (stream->has_served && !(is_compacted && was_compacted)) {
        following->deadline_ms = clock_monotonic_ms() + client->timeout_ms;
    }

    following->tried++;
    *out_status = TRILITH_UNAVAILABLE;
    if (record_tls(client, verdict)) {
        (void)snprintf(response->code, sizeof response->code, TRILITH_CODE_TLS_FAILED);
        return true;
    }

    /* Nodes keep different amounts of history, so "compacted" is final only if all report it. */
    *out_status = TRILITH_ERROR;
    if (is_compacted) {
        following->compacted[client->endpoint]++;
        following->has_compacted = true;
        return have_all_failed(client, following->compacted);
    }
    /* Retry a stream that reported an error in its body after it had begun with status 200. */
    return stream->is_broken || is_in_other_cluster(client, verdict, response) ||
           is_not_enabled(client, response, following->tried) ||
           (verdict == CLIENT_FINAL && response->http_status != 200);
}

enum trilith_status client_follow(struct trilith_client *client, struct client_stream *stream,
                                  struct trilith_response *out_response)
{
    struct following following = {.stream = stream,
                                  .deadline_ms = clock_monotonic_ms() + client->timeout_ms};
    if (!detect_copy(client)) return client_fail(out_response, TRILITH_ERROR, "out of memory");
    *out_response = (struct trilith_response){};
    memset(client->tls_failures, 0, sizeof client->tls_failures);

    enum trilith_status status;
    while (!follow_once(client, &following, out_response, &status)) {
        fail_over(client);
        if (stream->has_served || out_response->http_status != 0) client->on_waiting = NULL;
        if (following.tried % round_count(client) == 0) {
            pause_after_round(client, out_response, PAUSE_MS_MAX);
        }
        if (clock_monotonic_ms() < following.deadline_ms) continue;
        if (!following.has_compacted) return TRILITH_UNAVAILABLE;

        /* This differs from "compacted", because an unavailable node may still have the changes. */
        trilith_response_clear(out_response);
        status = client_fail(out_response, TRILITH_UNAVAILABLE,
                             "some endpoints no longer have the changes after the position, and "
                             "the others are unavailable");
        (void)snprintf(out_response->code, sizeof out_response->code,
                       TRILITH_CODE_PARTLY_COMPACTED);
        break;
    }

    if (status == TRILITH_OK) trilith_response_clear(out_response);
    return status;
}

/* ---- requests ---- */

/* Returns whether the response shows that another process, such as a clone of this virtual machine,
 * has used the session's idempotency key. */
static bool is_session_shared(const struct trilith_response *response)
{
    return strcmp(response->code, "stale_sequence") == 0 ||
           strcmp(response->code, "session_copied") == 0 ||
           strcmp(response->code, "idempotency_key_reused") == 0;
}

/* Sets the headers and the times of the request, and sends it. */
static enum trilith_status submit(struct trilith_client *client, struct request *request,
                                  const struct trilith_header *headers,
                                  struct trilith_response *out_response)
{
    *out_response = (struct trilith_response){};
    if (request->path == NULL || request->path[0] != '/') {
        (void)snprintf(out_response->message, sizeof out_response->message,
                       "the path must begin with /");
        return TRILITH_USAGE;
    }
    if (!detect_copy(client)) return client_fail(out_response, TRILITH_ERROR, "out of memory");

    /* The time of this lookup does not count toward the request's timeout. */
    if (client->lookup_s > 0) {
        uint64_t until_ms = clock_monotonic_ms() + (uint64_t)client->lookup_s * 1000u;
        (void)await_endpoint(client, until_ms);
    }
    request->begin_ms = clock_monotonic_ms();
    request->deadline_ms = request->begin_ms + client->timeout_ms;

    /* A renewal is safe to repeat, and a write with is_once is not repeated after an unknown
     * outcome, so neither needs an idempotency key. */
    bool is_in_session = request->is_write && !request->is_once && !request->is_renewal &&
                         !client_has_header(headers, "Idempotency-Key");
    for (;;) {
        request->headers = client_make_headers(headers, is_in_session ? &client->session : NULL);
        if (request->headers == NULL) {
            trilith_response_clear(out_response);
            return client_fail(out_response, TRILITH_USAGE, "a header is not valid");
        }

        enum trilith_status status = client_direct_run(client, request, out_response);
        curl_slist_free_all(request->headers);
        if (!is_in_session || !is_session_shared(out_response)) return status;
        client->session.sequence = 0;

        /* Only this code proves that no attempt was executed, so that a new session may repeat the
     * write. */
        if (strcmp(out_response->code, "session_copied") != 0) return status;
        uint64_t elapsed_ms = clock_monotonic_ms() - request->begin_ms + PAUSE_MS_MIN;
        if (client->is_single_attempt || client_is_stopped(client) ||
            client_is_retry_too_late(elapsed_ms, client->timeout_ms)) {
            return TRILITH_UNAVAILABLE;
        }
        clock_sleep_ms(PAUSE_MS_MIN);
    }
}

enum trilith_status client_request(struct trilith_client *client, const char *method,
                                   const char *path, const void *body, size_t body_bytes,
                                   const struct trilith_header *headers, bool is_write,
                                   uint32_t idle_s_min, struct trilith_response *out_response)
{
    struct request request = {.method = method,
                              .path = path,
                              .body = body,
                              .body_bytes = body_bytes,
                              .is_write = is_write,
                              .idle_s_min = idle_s_min};
    return submit(client, &request, headers, out_response);
}

enum trilith_status client_request_routed(struct trilith_client *client, uint32_t tablet,
                                          const char *method, const char *path, const void *body,
                                          size_t body_bytes, const struct trilith_header *headers,
                                          bool is_write, struct trilith_response *out_response)
{
    struct request request = {.method = method,
                              .path = path,
                              .body = body,
                              .body_bytes = body_bytes,
                              .is_write = is_write,
                              .idle_s_min = CLIENT_IDLE_S_MIN,
                              .tablet = tablet};
    return submit(client, &request, headers, out_response);
}

enum trilith_status client_renew(struct trilith_client *client, const char *path,
                                 const struct trilith_header *headers, uint32_t ttl_s,
                                 struct trilith_response *out_response)
{
    struct request request = {.method = "POST",
                              .path = path,
                              .body = "",
                              .is_write = true,
                              .is_renewal = true,
                              .idle_s_min = CLIENT_IDLE_S_MIN};
    client_limit_attempts(client, ttl_s);
    enum trilith_status status = submit(client, &request, headers, out_response);
    client_limit_attempts(client, 0);
    return status;
}

enum trilith_status trilith_request_once(struct trilith_client *client, const char *method,
                                         const char *path, const void *body, size_t body_bytes,
                                         const struct trilith_header *headers,
                                         struct trilith_response *out_response)
{
    struct request request = {.method = method,
                              .path = path,
                              .body = body,
                              .body_bytes = body_bytes,
                              .is_write = true,
                              .is_once = true};
    return submit(client, &request, headers, out_response);
}

enum trilith_status trilith_request(struct trilith_client *client, const char *method,
                                    const char *path, const void *body, size_t body_bytes,
                                    const struct trilith_header *headers, bool is_write,
                                    struct trilith_response *out_response)
{
    return client_request(client, method, path, body, body_bytes, headers, is_write,
                          CLIENT_IDLE_S_MIN, out_response);
}
