/* attempt.c - one attempt at the current endpoint, with checks of its cluster and node. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "send.h"
#include "trilith/base/clock.h"
#include "trilith/client/client_credentials.h"

/* A request for one specific node fails after this many responses from other nodes, or after
 * SAME_MISSES_MAX in a row from the same wrong node (no load balancer is varying the node). */
#define MISSES_MAX 512u
#define SAME_MISSES_MAX 32u
/* Timeout for reading the cluster id of an endpoint that is not in use yet. */
#define COMPARE_MS_MAX 500u

void client_response_begin(struct trilith_response *response)
{
    uint32_t attempts_count = response->attempts_count + 1;
    free(response->body);
    *response = (struct trilith_response){.attempts_count = attempts_count};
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
    if (is_unavailable && client_shares_count(client) > client->endpoints_count)
        client_drop_connection(client);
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
        if (!client_is_from_other_node(client, response, response->http_status)) return verdict;

        /* If a proxy drops Trilith-Intended-Node, the other node may have executed the request. */
        may_be_executed = strcmp(request.method, "GET") != 0 && verdict != CLIENT_NOT_EXECUTED &&
                          strcmp(response->code, "wrong_node") != 0;

        same = strcmp(other, response->node) == 0 ? same + 1 : 0;
        if (same % 2 == 1) client_drop_connection(client);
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

enum client_verdict client_attempt(struct trilith_client *client, const struct request *whole,
                                   struct trilith_response *response)
{
    struct request limited = *whole;
    const struct request *request = &limited;
    uint64_t limit_ms = clock_monotonic_ms() + client->attempt_ms;
    if (client->attempt_ms != 0 && limit_ms < limited.deadline_ms) limited.deadline_ms = limit_ms;
    client_response_begin(response);

    if (!client_await_endpoint(client, request->deadline_ms)) {
        (void)snprintf(response->message, sizeof response->message, "%s: cannot resolve the name",
                       client->endpoints[client->endpoint]);
        return CLIENT_NOT_EXECUTED;
    }

    if (client->checks_cluster && client->endpoint != client->trusted) {
        enum client_verdict verdict = check_cluster(client, request->deadline_ms, response);
        if (verdict != CLIENT_FINAL) return verdict;
    }

    limited.deadline_ms += limited.wait_ms;
    limited.headers = client_cluster_add_header(client, limited.headers);
    enum client_verdict verdict = client->node[0] != '\0'
                                      ? send_to_node(client, limited, response)
                                      : send_to(client, client->endpoint, request, response);
    /* Check the cluster id again after a lost connection: another process may have the address. */
    if (response->http_status == 0) client->trusted = ENDPOINTS_MAX;
    return client_cluster_check(client, verdict, response);
}
