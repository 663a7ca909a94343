/* transfer.c - one HTTP transfer with libcurl: its options, idle timeout and connection. */

#include <curl/curl.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "../client_tls.h"
#include "send.h"
#include "trilith/base/clock.h"
#include "trilith/client/client_credentials.h"

/* The time for a new connection, with its TLS handshake. It is short, so that another endpoint is
 * tried soon. connect_timeout_ms() extends it for slow handshakes. */
#define CONNECT_TIMEOUT_MS 500L
#define CONNECT_SHIFT_MAX 4u
/* Idle timeout of an attempt sent directly to a leader instead of to a configured endpoint. */
#define ROUTED_IDLE_S_MAX 2u
#define UNSENT_BYTES_MAX 32768 /* the part of an upload that may wait in the kernel */
#define KEPT_MS_MAX 60000u /* less than the time after which libcurl replaces an idle connection */

bool client_is_from_other_node(const struct trilith_client *client,
                               const struct trilith_response *response, long http_status)
{
    if (client->node[0] == '\0' || http_status == 0) return false;
    return response->node[0] != '\0' ? strcmp(response->node, client->node) != 0
                                     : http_status < 400;
}

static size_t on_stream(char *data, size_t size, size_t count, void *context)
{
    struct trilith_client *client = context;
    long status = 0;
    (void)curl_easy_getinfo(client->curl, CURLINFO_RESPONSE_CODE, &status);
    if (status != 200) return client_on_body(data, size, count, client->response);
    if (client_is_from_other_node(client, client->response, status)) return 0;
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
    uint32_t share_s = (uint32_t)(left_ms / 1000 / client_shares_count(client));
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
 * go to a node that client_drop_connection() has left, or would count as possibly executed by a
 * node that had closed the connection before. Older versions check each connection, and do not
 * report the socket during a transfer. */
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
    } else if (request->stream == NULL && client_shares_count(client) > 1) {
        client->idle_ms =
            (uint64_t)idle_timeout_s(client, request, left_ms) * 1000u + request->wait_ms;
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
    uint32_t rounds_count = client->slow_handshakes_count / client_round_count(client);
    bool is_longest = client_round_count(client) == 1 || rounds_count > CONNECT_SHIFT_MAX;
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

    /* A lost connection ends the session; see client_detect_copy(). A stream counts as lost unless
     * its consumer or the stop function has ended it. */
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

void client_drop_connection(const struct trilith_client *client)
{
    curl_socket_t fd = last_socket(client);
    if (fd != CURL_SOCKET_BAD) (void)shutdown(fd, SHUT_RD); /* fails if it is closed already */
}

bool client_detect_copy(struct trilith_client *client)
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
        client->routes.leaders[i].probe = (struct client_probe){};
    }
    client_routes_clear(&client->routes);
    return true;
}
