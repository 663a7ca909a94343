/* client_settings.c - creates, configures and destroys a client. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client_state.h"
#include "trilith/client/client_waiting.h"
#include "trilith/client/client_credentials.h"

static bool parse_endpoints(struct trilith_client *client, const char *list)
{
    do {
        if (client->endpoints_count == ENDPOINTS_MAX) return false;
        char *endpoint = client->endpoints[client->endpoints_count];
        if (client_endpoint_parse(&list, endpoint) != NULL) return false;
        const char *address = endpoint + strlen(client_scheme_of(endpoint));
        memmove(client->addresses[client->endpoints_count++], address, strlen(address) + 1);
    } while (*list != '\0');
    return true;
}

struct trilith_client *trilith_client_create(const char *endpoints, uint32_t timeout_ms)
{
    struct trilith_client *client = calloc(1, sizeof *client);
    if (client == NULL) {
        return NULL;
    }

    client->timeout_ms = timeout_ms;
    client->is_routing = true;
    client->pid = getpid();
    client->curl = curl_easy_init();
    if (client->curl == NULL || !parse_endpoints(client, endpoints)) {
        trilith_client_destroy(client);
        return NULL;
    }

    client->names = client_names_create(client->addresses, client->endpoints_count);
    if (client->names == NULL) {
        trilith_client_destroy(client);
        return NULL;
    }
    return client;
}

void trilith_client_destroy(struct trilith_client *client)
{
    if (client == NULL) {
        return;
    }
    curl_easy_cleanup(client->curl);
    client_names_destroy(client->names);
    client_routes_clear(&client->routes);
    trilith_credentials_destroy(client->credentials);
    free(client);
}

bool trilith_client_set_credentials(struct trilith_client *client,
                                    const struct trilith_credentials *credentials)
{
    struct trilith_credentials *copy = NULL;
    if (credentials != NULL && (copy = client_credentials_copy(credentials)) == NULL) return false;
    trilith_credentials_destroy(client->credentials);
    client->credentials = copy;
    /* Forget the cached leader addresses, which may have been received without TLS. */
    client_routes_clear(&client->routes);
    memset(client->tls_failures, 0, sizeof client->tls_failures);
    return true;
}

const char *trilith_client_endpoint(const struct trilith_client *client)
{
    return client->endpoints[client->endpoint];
}

void trilith_client_set_idle_timeout(struct trilith_client *client, uint32_t seconds)
{
    client->idle_s = seconds;
}

void trilith_client_set_resolve_timeout(struct trilith_client *client, uint32_t seconds)
{
    client->lookup_s = seconds;
}

void trilith_client_set_routing(struct trilith_client *client, bool is_on)
{
    client->is_routing = is_on;
}

void trilith_client_set_single_attempt(struct trilith_client *client)
{
    client->is_single_attempt = true;
}

void trilith_client_set_single_round(struct trilith_client *client)
{
    client->is_single_round = true;
}

void client_set_on_waiting(struct trilith_client *client, void (*on_waiting)(const char *reason))
{
    client->on_waiting = on_waiting;
}

void client_set_on_permanent_key(struct trilith_client *client, void (*on_permanent_key)(void))
{
    client->on_permanent_key = on_permanent_key;
}

void client_report_permanent_key(struct trilith_client *client)
{
    if (client->on_permanent_key != NULL) client->on_permanent_key();
    client->on_permanent_key = NULL;
}

void trilith_client_set_cluster(struct trilith_client *client, const char *cluster_id)
{
    client->checks_cluster = client->endpoints_count > 1;
    (void)snprintf(client->cluster_id, sizeof client->cluster_id, "%s", cluster_id);
    if (cluster_id[0] != '\0') client_cluster_expect(client, cluster_id);
}

void trilith_client_set_node(struct trilith_client *client, const char *address)
{
    /* Cut the address at a line break, because it is sent in an HTTP header. */
    (void)snprintf(client->node, sizeof client->node, "%.*s", (int)strcspn(address, "\r\n"),
                   address);
}

void trilith_client_set_stop(struct trilith_client *client, bool (*is_stopped)(void *context),
                             void *context)
{
    client->stop = (struct client_stop){is_stopped, context};
}

struct client_stop client_swap_stop(struct trilith_client *client, struct client_stop stop)
{
    struct client_stop previous = client->stop;
    client->stop = stop;
    return previous;
}

bool client_is_stopped(const struct trilith_client *client)
{
    return client->stop.is_stopped != NULL && client->stop.is_stopped(client->stop.context);
}
