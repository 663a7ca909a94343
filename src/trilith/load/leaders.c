/* leaders.c - finds the leaders of a sharded cluster's tablets for the load generator. */

#include "leaders.h"

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "trilith/client/client_credentials.h"

#define TIMEOUT_MS 1000u

/* Sends a request to one node. Returns the parsed response, or NULL if it is not JSON. */
static json_t *ask(const char *endpoint, const struct trilith_credentials *credentials)
{
    struct trilith_client *client = trilith_client_create(endpoint, TIMEOUT_MS);
    json_t *root = NULL;
    if (client != NULL && trilith_client_set_credentials(client, credentials)) {
        trilith_client_set_single_attempt(client);
        struct trilith_response response;
        (void)trilith_request(client, "GET", "/v1/tablets", NULL, 0, NULL, false, &response);
        root = json_loadb((const char *)response.body, response.body_bytes, 0, NULL);
        trilith_response_clear(&response);
    }
    trilith_client_destroy(client);
    return root;
}

static const char *text_of(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));
    return text != NULL ? text : "";
}

bool leaders_read(const char *targets, const struct trilith_credentials *credentials,
                  struct leaders *out_leaders)
{
    *out_leaders = (struct leaders){.credentials = credentials};
    json_t *root = NULL;
    for (const char *at = targets; *at != '\0' && root == NULL; at += *at == ',') {
        char endpoint[LEADERS_ENDPOINT_BYTES];
        size_t count = strcspn(at, ",");
        (void)snprintf(endpoint, sizeof endpoint, "%.*s", (int)count, at);
        at += count;

        /* As in libtrilith, a token goes without TLS only to nodes that the user has named. */
        out_leaders->uses_tls = client_uses_tls(endpoint, credentials);
        bool has_token = credentials != NULL && credentials->token[0] != '\0';
        if (has_token && !out_leaders->uses_tls) return false;
        root = ask(endpoint, credentials);
    }

    const json_t *tablets = json_object_get(root, "tablets");
    bool has_tablets = json_array_size(tablets) == TABLETS_COUNT;
    (void)snprintf(out_leaders->cluster_id, sizeof out_leaders->cluster_id, "%s",
                   text_of(root, "cluster_id"));
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        (void)snprintf(out_leaders->addresses[i], LEADERS_ADDRESS_BYTES, "%s",
                       text_of(json_array_get(tablets, i), "leader"));
    }
    out_leaders->replicas = client_replicas_create(tablets, NULL);
    json_decref(root);
    return has_tablets && out_leaders->cluster_id[0] != '\0';
}

bool leaders_check(const struct leaders *leaders, const char *address,
                   char out_endpoint[LEADERS_ENDPOINT_BYTES])
{
    (void)snprintf(out_endpoint, LEADERS_ENDPOINT_BYTES, "%s%s",
                   leaders->uses_tls ? CLIENT_SCHEME_TLS : CLIENT_SCHEME_PLAIN, address);
    /* The client library would take an address with a comma for a list. */
    if (strchr(address, ',') != NULL) return false;
    json_t *root = ask(out_endpoint, leaders->credentials);
    bool is_member = strcmp(text_of(root, "cluster_id"), leaders->cluster_id) == 0;
    json_decref(root);
    return is_member;
}
