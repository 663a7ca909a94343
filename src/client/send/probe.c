/* probe.c - finds out whether the address of a replica responds, without delaying any request.
 *
 * Behind a proxy or a published port, the address that the nodes name may not resolve, or may lead
 * to something that never responds. Requests therefore go to an address only after it has responded
 * to a probe. Any response will do, so the probe needs no token; client_direct.c checks the node's
 * cluster afterwards, on the connection that carries the keys.
 *
 * A probe has no thread, which the end of the client or of the process would have to wait for. Each
 * request that may be routed advances the probes by the steps that do not block.
 */

#include <fcntl.h>
#include <stdio.h>

#include "../client_tls.h"
#include "send.h"
#include "trilith/base/clock.h"

/* The timeout is long, because it includes the client's pauses between requests. */
constexpr long PROBE_TIMEOUT_MS = 30'000;

bool client_probe_uses_tls(const struct trilith_client *client)
{
    return client_uses_tls(client->endpoints[client->endpoint], client->credentials);
}

static int on_socket(void *, curl_socket_t fd, curlsocktype)
{
    (void)fcntl(fd, F_SETFD, FD_CLOEXEC); /* cannot fail with an open descriptor */
    return CURL_SOCKOPT_OK;
}

/* Ends the transfer, because the status line is all that a probe needs. */
static size_t on_body(char *, size_t, size_t, void *)
{
    return 0;
}

/* Prepares the request to a node whose lookup has ended. Returns false after any failure. */
static bool probe_open(const struct trilith_client *client, struct client_leader *node)
{
    uint32_t index = 0;
    if (!client_names_await(node->names, &index, 0)) return false;
    char hint[CLIENT_HINT_BYTES];
    client_names_get_hint(node->names, index, hint);

    struct client_probe *probe = &node->probe;
    probe->multi = curl_multi_init();
    probe->easy = curl_easy_init();
    if (probe->multi == NULL || probe->easy == NULL) return false;
    if (hint[0] != '\0') {
        probe->hints = curl_slist_append(NULL, hint);
        if (probe->hints == NULL) return false;
    }

    bool uses_tls = client_probe_uses_tls(client);
    if (uses_tls && client_tls_set(probe->easy, client->credentials) != CURLE_OK) return false;
    char url[sizeof CLIENT_SCHEME_TLS + ENDPOINT_BYTES_MAX + sizeof "/livez"];
    (void)snprintf(url, sizeof url, "%s%s/livez",
                   uses_tls ? CLIENT_SCHEME_TLS : CLIENT_SCHEME_PLAIN, node->address);
    (void)curl_easy_setopt(probe->easy, CURLOPT_URL, url);
    (void)curl_easy_setopt(probe->easy, CURLOPT_WRITEFUNCTION, on_body);
    (void)curl_easy_setopt(probe->easy, CURLOPT_NOSIGNAL, 1L);
    (void)curl_easy_setopt(probe->easy, CURLOPT_PROXY, "");
    (void)curl_easy_setopt(probe->easy, CURLOPT_CONNECT_TO, probe->hints);
    (void)curl_easy_setopt(probe->easy, CURLOPT_SOCKOPTFUNCTION, on_socket);
    (void)curl_easy_setopt(probe->easy, CURLOPT_CONNECTTIMEOUT_MS, PROBE_TIMEOUT_MS);
    (void)curl_easy_setopt(probe->easy, CURLOPT_TIMEOUT_MS, PROBE_TIMEOUT_MS);
    return curl_multi_add_handle(probe->multi, probe->easy) == CURLM_OK;
}

/* Advances the node's probe, and returns the state in which that leaves the node. */
static enum client_reach probe_step(const struct trilith_client *client, struct client_leader *node)
{
    if (node->probe.multi == NULL) {
        if (client_names_is_pending(node->names, 0)) return CLIENT_REACH_PROBING;
        if (!probe_open(client, node)) return CLIENT_REACH_UNKNOWN;
    }

    int running_count = 0;
    if (curl_multi_perform(node->probe.multi, &running_count) != CURLM_OK)
        return CLIENT_REACH_UNKNOWN;
    long status = 0;
    (void)curl_easy_getinfo(node->probe.easy, CURLINFO_RESPONSE_CODE, &status);
    if (status != 0) return CLIENT_REACH_PROVEN;
    return running_count > 0 ? CLIENT_REACH_PROBING : CLIENT_REACH_UNKNOWN;
}

void client_probe_advance(struct trilith_client *client)
{
    struct client_routes *routes = &client->routes;
    if (!routes->is_probing) return;
    routes->is_probing = false;
    for (uint32_t i = 0; i < CLIENT_LEADERS_MAX; i++) {
        struct client_leader *node = &routes->leaders[i];
        if (node->reach != CLIENT_REACH_PROBING) continue;
        switch (probe_step(client, node)) {
        case CLIENT_REACH_PROBING:
            routes->is_probing = true;
            break;
        case CLIENT_REACH_PROVEN:
            client_routes_end_probe(node, CLIENT_REACH_PROVEN);
            break;
        case CLIENT_REACH_UNKNOWN:
            client_names_advance(node->names, 0);
            client_routes_pause(node, 0, clock_monotonic_ms());
            break;
        }
    }
}

bool client_probe_is_reachable(struct trilith_client *client, struct client_leader *node)
{
    if (node->reach == CLIENT_REACH_UNKNOWN && clock_monotonic_ms() >= node->retry_ms) {
        uint32_t index = 0;
        (void)client_names_await(node->names, &index, 0); /* only begins the lookup */
        node->reach = CLIENT_REACH_PROBING;
        client->routes.is_probing = true;
        client_probe_advance(client);
    }
    return node->reach == CLIENT_REACH_PROVEN;
}
