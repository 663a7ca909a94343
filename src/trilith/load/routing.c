/* routing.c - chooses the node and the connection for each request of a load.
 *
 * With routing, the key is chosen first, so that the speed of a node does not bias the keys.
 * If another node leads the key, the connection becomes idle, and an idle connection to that node,
 * or a new one, takes over. So the number of busy connections does not change.
 */

#include <err.h>
#include <inttypes.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

#include "state.h"
#include "trilith/base/alloc.h"
#include "trilith/base/assert.h"
#include "trilith/base/clock.h"

#define OTHER_FILES_MAX 24u

/* Resolves a name of the form HOST:PORT. Returns the result of getaddrinfo(). */
static int resolve_target(struct target *target, const char *name)
{
    target->uses_tls = client_uses_tls(name, bench.settings->credentials);
    (void)snprintf(target->name, sizeof target->name, "%s", name);
    const char *host = name + strlen(client_scheme_of(name));
    const char *colon = strrchr(host, ':');
    int brackets_count = host[0] == '[' && colon[-1] == ']' ? 1 : 0;
    (void)snprintf(target->host, sizeof target->host, "%.*s",
                   (int)(colon - host) - 2 * brackets_count, host + brackets_count);
    const struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
    struct addrinfo *found = NULL;
    int rc = getaddrinfo(target->host, colon + 1, &hints, &found);
    if (rc != 0) return rc;
    memcpy(&target->address, found->ai_addr, found->ai_addrlen);
    target->address_bytes = found->ai_addrlen;
    freeaddrinfo(found);
    return 0;
}

void load_resolve_targets(void)
{
    char *list = strdup(bench.settings->targets);
    char *rest = list;
    for (char *name; (name = strsep(&rest, ",")) != NULL;) {
        bool has_port = strchr(name + strlen(client_scheme_of(name)), ':') != NULL;
        if (!has_port || bench.targets_count == TARGETS_MAX) {
            errx(2, "a load needs 1 to %u nodes, HOST:PORT,HOST:PORT,...", TARGETS_MAX);
        }
        struct target *target = &bench.targets[bench.targets_count++];
        target->idle = NULL;
        char message[TRILITH_MESSAGE_BYTES];
        if (!client_check_endpoint(name, bench.settings->credentials, message))
            errx(2, "%s", message);
        int rc = resolve_target(target, name);
        if (rc != 0) errx(1, "%s: %s", target->host, gai_strerror(rc));
    }
    free(list);
}

/* Returns the leader at an address, or NULL if the address is unusable. Checking an address blocks
 * the load, so a failed address is not checked again. */
static struct leader *find_leader(const char *address)
{
    uint32_t at = 0;
    while (at < bench.leaders_count && strcmp(bench.leaders[at].address, address) != 0) at++;
    if (at == LEADERS_MAX || address[0] == '\0') return NULL;
    struct leader *leader = &bench.leaders[at];
    if (at == bench.leaders_count) {
        bench.leaders_count++;
        (void)snprintf(leader->address, sizeof leader->address, "%s", address);
    }
    if (leader->state == LEADER_UNCHECKED) {
        char endpoint[LEADERS_ENDPOINT_BYTES];
        bool is_usable = leaders_check(&bench.map, address, endpoint) &&
                         resolve_target(&leader->target, endpoint) == 0;
        leader->state = is_usable ? LEADER_USABLE : LEADER_UNUSABLE;
    }
    return leader->state == LEADER_USABLE ? leader : NULL;
}

void load_forget_leader(const struct target *target)
{
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (bench.routes[i] == NULL || &bench.routes[i]->target != target) continue;
        bench.routes[i]->state = LEADER_UNCHECKED;
        bench.routes[i] = NULL;
    }
}

static struct target **target_of_follower(const struct client_replica *follower)
{
    return &bench.followers[follower - bench.map.replicas->nodes];
}

/* Checks the followers' addresses before the load begins. If no leader is usable, the cluster is
 * probably behind a proxy, and the followers are not tried. */
static void begin_followers(void)
{
    const struct load_settings *settings = bench.settings;
    bool has_gets = settings->mode == LOAD_GET || settings->mode == LOAD_MIXED;
    bool has_leader = false;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) has_leader |= bench.routes[i] != NULL;
    if (!has_gets || !has_leader || settings->connections_count == 1)
        free(TL_TAKE(&bench.map.replicas));

    for (uint32_t i = 0; bench.map.replicas != NULL && i < bench.map.replicas->nodes_count; i++) {
        struct client_replica *replica = &bench.map.replicas->nodes[i];
        struct leader *node = find_leader(replica->address);
        *target_of_follower(replica) = node != NULL ? &node->target : NULL;
        if (node == NULL) replica->retry_ns = UINT64_MAX;
    }
}

void load_begin_routing(void)
{
    const struct load_settings *settings = bench.settings;
    /* Local reads are not routed to leaders, because they ask for the target's own replica. */
    bench.is_routing = !settings->is_unrouted && settings->family->key != NULL &&
                       strstr(settings->query, "consistency=local") == NULL &&
                       leaders_read(settings->targets, settings->credentials, &bench.map);
    for (uint32_t i = 0; i < bench.leaders_count; i++) bench.leaders[i].target.idle = NULL;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        bench.routes[i] = bench.is_routing ? find_leader(bench.map.addresses[i]) : NULL;
    }
    begin_followers();

    /* Routing keeps idle connections to each leader, so it needs more open files. */
    struct rlimit limit;
    bench.connections_max = settings->connections_count;
    if (!bench.is_routing || getrlimit(RLIMIT_NOFILE, &limit) != 0) return;
    limit.rlim_cur = TL_MIN(limit.rlim_max, CONNECTIONS_MAX + OTHER_FILES_MAX);
    if (limit.rlim_cur <= settings->connections_count + OTHER_FILES_MAX) return;
    if (setrlimit(RLIMIT_NOFILE, &limit) != 0) return;
    bench.connections_max = (uint32_t)limit.rlim_cur - OTHER_FILES_MAX;
}

struct target *load_target_after(const struct connection *c, uint32_t steps)
{
    TL_ASSERT(bench.targets_count > 0);
    for (uint32_t i = 0; i < bench.targets_count; i++) {
        if (c->target == &bench.targets[i])
            return &bench.targets[(i + steps) % bench.targets_count];
    }
    return &bench.targets[c->key % bench.targets_count];
}

struct target *load_choose_target(struct connection *c, bool may_use_follower)
{
    if (!bench.is_routing) return c->target;
    char key[128];
    (void)snprintf(key, sizeof key, "%s%010" PRIu64, bench.settings->family->key, c->key);
    c->tablet = tablet_of_key(bytes_of(key));

    const struct client_replicas *replicas = c->mode == LOAD_GET ? bench.map.replicas : NULL;
    struct client_replica *follower =
        replicas != NULL && may_use_follower
            ? client_replicas_choose(replicas, c->tablet, clock_monotonic_ns())
            : NULL;
    c->is_at_follower = follower != NULL;
    c->replica = follower != NULL ? follower : client_replicas_leader(replicas, c->tablet);
    if (c->replica != NULL) client_replica_begin_get(c->replica);
    if (follower != NULL) return *target_of_follower(follower);

    struct leader *leader = bench.routes[c->tablet - 1];
    return leader != NULL ? &leader->target : load_target_after(c, 0);
}

void load_end_get(struct connection *c, bool is_served)
{
    if (c->replica == NULL) return;
    client_replica_end_get(TL_TAKE(&c->replica), is_served, c->sent_ns, clock_monotonic_ns());
}

struct connection *load_hand_over(struct connection *c, struct target *target)
{
    struct connection *next = target->idle;
    if (next != NULL) {
        target->idle = next->next_idle;
    } else if (bench.connections_count < bench.connections_max) {
        next = &bench.connections[bench.connections_count++];
        *next = (struct connection){.fd = -1, .target = target};
    } else {
        return c;
    }

    next->is_busy = true;
    next->mode = c->mode;
    next->key = c->key;
    next->tablet = c->tablet;
    next->due_ns = c->due_ns;
    next->replica = TL_TAKE(&c->replica);
    next->is_at_follower = c->is_at_follower;
    next->request = TL_TAKE(&c->request);

    c->is_busy = false;
    c->next_idle = c->target->idle;
    c->target->idle = c;
    return next;
}

void load_note_leader(const struct connection *c)
{
    bool is_unavailable = c->response.status == 503 || c->response.status == 504;
    if (bench.is_routing && is_unavailable) bench.routes[c->tablet - 1] = NULL;
    if (c->response.leader_at == 0) return;
    bench.result.forwarded_count++;
    if (!bench.is_routing || is_unavailable) return;
    const char *value = c->response.head + c->response.leader_at;
    value += strspn(value, " ");
    char address[LEADERS_ADDRESS_BYTES];
    (void)snprintf(address, sizeof address, "%.*s", (int)strcspn(value, "\r"), value);
    bench.routes[c->tablet - 1] = find_leader(address);
}
