/* client_cluster.c - keeps a client in one cluster, and follows a disaster recovery.
 *
 * A client learns the id of its cluster from the first response, and names it in every later
 * request, so that the nodes of other clusters execute nothing. Such a node is skipped like a node
 * that is down. If a whole round of attempts finds no node of the client's cluster, that cluster is
 * taken to be gone: the request fails, and the client adopts the other cluster.
 */

#include <stdio.h>
#include <string.h>

#include "client_state.h"

const char *client_cluster_of(const struct trilith_client *client)
{
    return client->cluster.id;
}

void client_cluster_expect(struct trilith_client *client, const char *id)
{
    struct client_cluster *cluster = &client->cluster;
    /* The id may come from a response or from the caller, and is sent in an HTTP header. */
    int count = (int)strspn(id, "0123456789abcdef");
    (void)snprintf(cluster->id, sizeof cluster->id, "%.*s", count, id);
    (void)snprintf(cluster->line, sizeof cluster->line, "Trilith-Intended-Cluster: %s",
                   cluster->id);
    cluster->other[0] = '\0';
    cluster->misses_count = 0;
}

struct curl_slist *client_cluster_add_header(struct trilith_client *client,
                                             struct curl_slist *headers)
{
    struct client_cluster *cluster = &client->cluster;
    if (cluster->id[0] == '\0') return headers;
    cluster->header = (struct curl_slist){.data = cluster->line, .next = headers};
    return &cluster->header;
}

static void describe_change(const char *from, const char *to, struct trilith_response *response)
{
    (void)snprintf(response->code, sizeof response->code, TRILITH_CODE_WRONG_CLUSTER);
    (void)snprintf(response->message, sizeof response->message,
                   "the nodes are in different clusters: the endpoints lead to %.16s, and no "
                   "node of %.16s responds",
                   to, from);
}

enum trilith_status client_cluster_report_change(const struct trilith_client *client,
                                                 const char *from, enum trilith_status status,
                                                 struct trilith_response *out_response)
{
    *out_response = (struct trilith_response){};
    describe_change(from, client->cluster.id, out_response);
    return status;
}

/* Forgets what the client knows about the previous cluster. */
static void adopt(struct trilith_client *client)
{
    char id[TRILITH_CLUSTER_BYTES];
    memcpy(id, client->cluster.other, sizeof id);
    client_cluster_expect(client, id);
    client->session.sequence = 0;
    client->scans.needs_checkpoints = false;
    client_routes_clear(&client->routes);
}

enum client_verdict client_cluster_check(struct trilith_client *client, enum client_verdict verdict,
                                         const struct trilith_response *response)
{
    struct client_cluster *cluster = &client->cluster;
    if (response->node[0] == '\0') return verdict;
    if (cluster->id[0] == '\0') client_cluster_expect(client, response->cluster);
    if (response->cluster[0] == '\0' || strcmp(response->cluster, cluster->id) == 0) {
        /* A node that is starting names no cluster, and is no evidence. */
        if (response->cluster[0] != '\0' || verdict == CLIENT_FINAL) cluster->other[0] = '\0';
        return verdict;
    }

    if (cluster->other[0] == '\0') cluster->misses_count = 0;
    memcpy(cluster->other, response->cluster, sizeof cluster->other);
    /* The node has not refused the request if a proxy has dropped the header. */
    bool is_refused = strcmp(response->code, TRILITH_CODE_WRONG_CLUSTER) == 0;
    return is_refused && client->sends_count == 1 ? CLIENT_NOT_EXECUTED : CLIENT_MAYBE_EXECUTED;
}

bool client_cluster_is_gone(struct trilith_client *client, uint32_t round_count,
                            struct trilith_response *response)
{
    struct client_cluster *cluster = &client->cluster;
    if (cluster->other[0] == '\0' || ++cluster->misses_count < round_count) return false;
    describe_change(cluster->id, cluster->other, response);
    cluster->misses_count = 0;
    if (client->cluster_id[0] == '\0') adopt(client); /* see trilith_client_set_cluster() */
    return true;
}
