/* client_direct.c - sends a request past the endpoints, to a replica of its key's tablet.
 *
 * That replica is the leader (client_routes.c), or for a get possibly a follower
 * (client_replicas.c). Whatever keeps a follower from serving a get, the get then continues as if
 * there were no followers.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "send/send.h"
#include "trilith/base/clock.h"
#include "trilith/client/client_credentials.h"

#define CHECK_MS_MAX 1000u /* timeout for resolving a node's name and reading /v1/tablets */
#define OVERLAPS_MIN 256u  /* the overlapping gets that justify a request for the replicas */
#define REFRESH_MS 10000u  /* the least time between such requests */
#define MILLISECOND_NS 1000000u

/* ---- leaders ---- */

/* Returns whether the request may bypass the endpoints and go directly to a Raft leader. It may not
 * if the access token would go to an address learned without TLS (which could be forged), or if the
 * request is for a lease or lock, whose TTL leaves no time for an extra attempt. */
static bool may_route(const struct trilith_client *client, const struct request *request)
{
    if (request->tablet == 0 || !client->is_routing || client->node[0] != '\0') return false;
    if (client->is_single_attempt || client->attempt_ms != 0) return false;
    if (client->checks_cluster && client->endpoint != client->trusted) return false;
    return client_probe_uses_tls(client) || !client_has_token(client);
}

void client_direct_learn(struct trilith_client *client, const struct request *request,
                         const struct trilith_response *response)
{
    if (response->leader[0] == '\0' || !may_route(client, request)) return;
    client_routes_learn(&client->routes, request->tablet, response->leader);
}

/* Reads the cluster id of the node at `target`. The id is "" after any failure. */
static void ask_cluster_id(struct trilith_client *client, struct target target,
                           uint64_t deadline_ms, char out_id[CLUSTER_ID_BYTES])
{
    const struct request request = {.method = "GET",
                                    .path = "/v1/tablets",
                                    .idle_s_min = CLIENT_IDLE_S_MIN,
                                    .deadline_ms = deadline_ms};
    struct trilith_response response = {};
    (void)client_transfer(client, target, &request, &response);
    client_extract_cluster_id(&response, out_id);
}

/* Returns whether the node at `target` is in the same cluster as the current endpoint. An address
 * that is internal to the cluster may lead to an unrelated node in the client's network. */
static bool is_in_cluster(struct trilith_client *client, struct target target, uint64_t deadline_ms)
{
    char id[CLUSTER_ID_BYTES];
    ask_cluster_id(client, target, deadline_ms, id);
    if (id[0] == '\0') return false;
    uint32_t own = client->endpoint;
    char own_id[CLUSTER_ID_BYTES];
    if (!client_names_await(client->names, &own, deadline_ms)) return false;
    if (own != client->endpoint) return false;
    ask_cluster_id(client, (struct target){client->endpoints[own], client->names, own}, deadline_ms,
                   own_id);
    return strcmp(id, own_id) == 0;
}

static enum client_verdict send_directly(struct trilith_client *client,
                                         struct client_leader *leader,
                                         const struct request *request,
                                         struct trilith_response *response)
{
    char endpoint[sizeof CLIENT_SCHEME_TLS + ENDPOINT_BYTES_MAX];
    (void)snprintf(endpoint, sizeof endpoint, "%s%s",
                   client_probe_uses_tls(client) ? CLIENT_SCHEME_TLS : CLIENT_SCHEME_PLAIN,
                   leader->address);

    uint64_t check_ms = clock_monotonic_ms() + CHECK_MS_MAX;
    if (check_ms > request->deadline_ms) check_ms = request->deadline_ms;
    struct target target = {endpoint, leader->names, 0};
    if (!client_names_await(leader->names, &target.index, check_ms)) return CLIENT_NOT_EXECUTED;
    if (!leader->is_checked) leader->is_checked = is_in_cluster(client, target, check_ms);
    if (!leader->is_checked) return CLIENT_NOT_EXECUTED;

    client_response_begin(response);
    return client_transfer(client, target, request, response);
}

/* Returns the tablet's leader if it is known and reachable, or else NULL. */
static struct client_leader *find_leader(struct trilith_client *client, uint32_t tablet,
                                         uint64_t now_ms)
{
    struct client_leader *leader = client_routes_find(&client->routes, tablet, now_ms);
    return leader != NULL && client_probe_is_reachable(client, leader) ? leader : NULL;
}

enum client_verdict client_direct_attempt(struct trilith_client *client,
                                          const struct request *whole,
                                          struct trilith_response *response)
{
    if (!may_route(client, whole)) return CLIENT_NOT_EXECUTED;
    uint64_t begin_ms = clock_monotonic_ms();
    struct client_leader *leader = find_leader(client, whole->tablet, begin_ms);
    if (leader == NULL) return CLIENT_NOT_EXECUTED;

    struct request request = *whole;
    request.is_routed = true;
    request.headers = client_cluster_add_header(client, request.headers);
    /* libcurl reports idleness only once a second, so a shorter limit has to be a deadline. */
    if (client_routed_idle_s(client) == 0) request.deadline_ms = begin_ms + client->timeout_ms / 2;
    enum client_verdict verdict = send_directly(client, leader, &request, response);

    int status = response->http_status;
    if (status == 0) {
        uint64_t now_ms = clock_monotonic_ms();
        client_names_advance(leader->names, 0);
        client_routes_record_failure(&client->routes, leader, now_ms - begin_ms, now_ms);
        return verdict == CLIENT_MAYBE_EXECUTED ? verdict : CLIENT_NOT_EXECUTED;
    }

    /* Let the endpoints retry these errors; this leader may not know a new access token yet. */
    if (status == 401 || status == 403 || status == 421) verdict = CLIENT_NOT_EXECUTED;
    verdict = client_cluster_check(client, verdict, response);
    if (verdict != CLIENT_FINAL) {
        client->routes.of_tablets[whole->tablet - 1] = NULL;
        return verdict;
    }

    client_routes_record_success(&client->routes, leader);
    client_direct_learn(client, whole, response);
    return verdict;
}

/* ---- followers ---- */

/* Returns whether the process uses less than half of its file descriptors. Each client has its own
 * connections, so those to followers could otherwise exhaust a program with many threads. */
static bool has_spare_files(void)
{
    struct rlimit limit;
    int lowest_free = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (lowest_free < 0) return false;
    (void)close(lowest_free);
    return getrlimit(RLIMIT_NOFILE, &limit) == 0 && (rlim_t)lowest_free < limit.rlim_cur / 2;
}

/* Returns the follower for a get, or NULL if the get goes to the leader. Followers that have not
 * responded to a probe yet are passed over, so that they do not displace the others. */
static struct client_replica *choose_follower(struct trilith_client *client, uint32_t tablet,
                                              uint64_t now_ns)
{
    struct client_replica *excluded[CLIENT_TABLET_REPLICAS_MAX];
    uint32_t excluded_count = 0;
    struct client_replica *follower;
    while ((follower = client_replicas_choose(client->routes.replicas, tablet, now_ns)) != NULL) {
        struct client_leader *node = client_routes_node(&client->routes, follower->address);
        if (node == NULL) break;
        /* ask_follower() begins a pause if the descriptors are scarce. */
        bool would_probe =
            node->reach == CLIENT_REACH_UNKNOWN && now_ns / MILLISECOND_NS >= node->retry_ms;
        if ((would_probe && !has_spare_files()) || client_probe_is_reachable(client, node)) break;
        follower->is_excluded = true;
        excluded[excluded_count++] = follower;
    }
    while (excluded_count > 0) excluded[--excluded_count]->is_excluded = false;
    return follower;
}

/* Returns whether the follower has served the get. The leader that it names is ignored, because a
 * follower may lag. */
static bool ask_follower(struct trilith_client *client, const char *address,
                         const struct request *whole, struct trilith_response *response)
{
    struct client_leader *node = client_routes_node(&client->routes, address);
    if (node == NULL || node->reach != CLIENT_REACH_PROVEN) return false;
    if (!node->is_checked && !has_spare_files()) return false;

    const struct client_replica *leader =
        client_replicas_leader(client->routes.replicas, whole->tablet);
    uint64_t patience_ms = client_replica_patience_ns(leader) / MILLISECOND_NS;
    if (patience_ms > client->timeout_ms / 4) patience_ms = client->timeout_ms / 4;
    struct request request = *whole;
    request.is_routed = true;
    request.headers = client_cluster_add_header(client, request.headers);
    request.deadline_ms = whole->begin_ms + patience_ms;

    enum client_verdict verdict = send_directly(client, node, &request, response);
    if (response->http_status == 0) {
        node->is_checked = false;
        node->reach = CLIENT_REACH_UNKNOWN;
        client_names_advance(node->names, 0);
        return false;
    }
    return client_cluster_check(client, verdict, response) == CLIENT_FINAL &&
           (response->http_status < 400 || strcmp(response->code, "not_found") == 0);
}

/* Reads the replicas from the tablet's leader or the current endpoint, one of which has just served
 * a get. After a failure the previous replicas stay in use. */
static void refresh_replicas(struct trilith_client *client, const struct request *get)
{
    struct client_routes *routes = &client->routes;
    uint64_t now_ms = clock_monotonic_ms();
    routes->overlaps_count = 0;
    routes->refresh_ms = now_ms + REFRESH_MS;

    struct client_leader *leader = find_leader(client, get->tablet, now_ms);
    struct request request = {.method = "GET",
                              .path = "/v1/tablets",
                              .idle_s_min = CLIENT_IDLE_S_MIN,
                              .deadline_ms = now_ms + CHECK_MS_MAX,
                              .is_routed = leader != NULL};
    if (request.deadline_ms > get->deadline_ms) request.deadline_ms = get->deadline_ms;
    const struct target own = {client->endpoints[client->endpoint], client->names,
                               client->endpoint};
    struct trilith_response response = {};
    (void)(leader != NULL ? send_directly(client, leader, &request, &response)
                          : client_transfer(client, own, &request, &response));

    json_t *root = json_loadb((const char *)response.body, response.body_bytes, 0, NULL);
    const json_t *tablets = client_replicas_find_tablets(root);
    if (tablets != NULL) {
        struct client_replicas *previous = routes->replicas;
        routes->replicas = client_replicas_create(tablets, previous);
        free(previous);
    }
    json_decref(root);
    trilith_response_clear(&response);
}

static bool is_get(const struct request *request)
{
    return strcmp(request->method, "GET") == 0 && strncmp(request->path, "/v1/kv/", 7) == 0;
}

enum trilith_status client_direct_run(struct trilith_client *client, struct request *request,
                                      struct trilith_response *response)
{
    if (!may_route(client, request)) return client_run(client, request, response);
    client_probe_advance(client);
    if (!is_get(request)) return client_run(client, request, response);
    struct client_routes *routes = &client->routes;
    routes->overlaps_count += client_gets_count() > 0;

    uint64_t began_ns = clock_monotonic_ns();
    struct client_replica *follower = choose_follower(client, request->tablet, began_ns);
    if (follower != NULL) {
        client_replica_begin_get(follower);
        bool is_served = ask_follower(client, follower->address, request, response);
        uint64_t now_ns = clock_monotonic_ns();
        client_replica_end_get(follower, is_served, began_ns, now_ns);
        if (is_served) return client_response_status(response);
        began_ns = now_ns;

        /* The next attempt must not mistake this response for its own. */
        client_response_begin(response);
        response->attempts_count--;
    }

    /* The get owns the replicas meanwhile, because a change of the cluster clears the routes. */
    struct client_replicas *replicas = routes->replicas;
    struct client_replica *leader = client_replicas_leader(replicas, request->tablet);
    routes->replicas = NULL;
    client_replica_begin_get(leader);
    enum trilith_status status = client_run(client, request, response);
    bool is_served = status == TRILITH_OK || status == TRILITH_NOT_FOUND;
    client_replica_end_get(leader, is_served, began_ns, clock_monotonic_ns());
    bool was_cleared = routes->refresh_ms == 0;
    if (was_cleared) {
        free(replicas);
    } else {
        routes->replicas = replicas;
    }

    if (is_served && routes->overlaps_count >= OVERLAPS_MIN &&
        clock_monotonic_ms() >= routes->refresh_ms && may_route(client, request)) {
        refresh_replicas(client, request);
    }
    return status;
}
