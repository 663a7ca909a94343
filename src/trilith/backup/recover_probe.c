/* recover_probe.c - see recover_probe.h. */

#include "recover_probe.h"

#include <errno.h>
#include <inttypes.h>
#include <netdb.h>
#include <sys/socket.h>
#include <unistd.h>

#include "../common/cli.h"
#include "trilith/base/clock.h"

#define PROBE_TIMEOUT_MS 3000u
#define CONNECTIONS_MAX 64u
#define LIVEZ_BODY "ok\n"
#define BODY_PREFIX "{\"error\":\"recovering\",\"recovery\":\""

/* Responds to each connection of the socket that is standard input, without waiting for a request.
 * Clients of the lost cluster may call too, and the status tells them to retry. A connection stays
 * open for a while, because to close it with an unread request would reset it. */
static int respond(void *context)
{
    const struct responder *responder = context;
    char response[256];
    int bytes = snprintf(response, sizeof response,
                         "HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\n"
                         "Content-Type: application/json\r\nContent-Length: %zu\r\n\r\n%s",
                         strlen(responder->body), responder->body);
    int connections[CONNECTIONS_MAX] = {};
    for (size_t i = 0;; i = (i + 1) % CONNECTIONS_MAX) {
        if (connections[i] > 0) (void)close(connections[i]);
        connections[i] = accept(STDIN_FILENO, NULL, NULL);
        if (connections[i] < 0) {
            if (errno == EINVAL) return TRILITH_ERROR;
            clock_sleep_ms(CLI_PAUSE_MS);
            continue;
        }
        (void)send(connections[i], response, (size_t)bytes, MSG_NOSIGNAL | MSG_DONTWAIT);
        (void)shutdown(connections[i], SHUT_WR);
    }
}

const char *responder_start(struct responder *responder, const struct address *address)
{
    char port[8];
    (void)snprintf(port, sizeof port, "%u", (unsigned)address->port);
    struct addrinfo *found;
    int rc =
        getaddrinfo(address->host, port, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &found);
    if (rc != 0) return gai_strerror(rc);

    int fd = socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0), on = 1;
    bool is_listening = fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0 &&
                        bind(fd, found->ai_addr, found->ai_addrlen) == 0 &&
                        listen(fd, SOMAXCONN) == 0;
    const char *problem = is_listening ? NULL : strerror(errno);
    freeaddrinfo(found);

    if (is_listening) {
        (void)snprintf(responder->body, sizeof responder->body, BODY_PREFIX "%" PRIu64 "-%d\"}",
                       clock_wall_ns(), (int)getpid());
        pipeline_add(&responder->pipeline, (struct stage){.run = respond, .context = responder});
        pipeline_start(&responder->pipeline, fd, -1);
    }
    if (fd >= 0) (void)close(fd);
    return problem;
}

void responder_stop(struct responder *responder)
{
    pipeline_stop(&responder->pipeline);
}

/* An accepted connection or a server error would prove nothing, because a proxy produces both for a
 * dead node. */
static bool is_served(const struct trilith_response *response)
{
    return response->http_status > 0 && response->http_status < 500;
}

static const char *body_of(const struct trilith_response *response)
{
    return response->body != NULL ? (const char *)response->body : "";
}

/* Returns whether a server that responds to /livez like a node is another program, such as etcd. A
 * secured node hides its header from this client, but refuses it with an error code. */
static bool is_lookalike(struct trilith_client *client)
{
    struct trilith_response response;
    (void)trilith_request(client, "GET", "/v1/status", NULL, 0, NULL, false, &response);
    bool is_refused =
        (response.http_status == 401 || response.http_status == 403) && response.code[0] != '\0';
    bool is_node = is_refused || strstr(body_of(&response), "\"cluster_id\"") != NULL;
    bool is_other = is_served(&response) && !is_node;
    trilith_response_clear(&response);
    return is_other;
}

enum probe_result probe_address(const char *address, const struct responder *own)
{
    struct trilith_client *client = trilith_client_create(address, PROBE_TIMEOUT_MS);
    if (client == NULL) return PROBE_SILENT;
    struct trilith_response response;
    trilith_client_set_single_attempt(client);
    (void)trilith_request(client, "GET", "/livez", NULL, 0, NULL, false, &response);

    const char *body = body_of(&response);
    enum probe_result result = PROBE_SILENT;
    if (is_served(&response)) {
        bool is_node =
            response.node[0] != '\0' || (strcmp(body, LIVEZ_BODY) == 0 && !is_lookalike(client));
        result = is_node ? PROBE_NODE : PROBE_FOREIGN;
    } else if (strstr(body, BODY_PREFIX) == body && strcmp(body, own->body) != 0) {
        result = PROBE_RECOVERY;
    }
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    return result;
}
