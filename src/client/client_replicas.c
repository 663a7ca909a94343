/* client_replicas.c - see client_replicas.h. */

#include "trilith/client/client_replicas.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#define SLOWNESS_MAX 3u /* the highest latency of a usable follower, in latencies of the leader */
#define SMOOTHING 8u    /* the inverse of the weight of a new measurement */
/* A measurement is valid, and a failure is remembered, for this multiple of its duration. */
#define MEMORY_FACTOR 100u
#define PAUSE_NS_MIN 1000000000ull
#define PAUSE_NS_MAX 600000000000ull
#define PATIENCE_NS_MIN 250000000ull
#define PATIENCE_FACTOR 8u
#define COUNTERS_COUNT 16384u

/* The gets in flight in this process, by the hash of the node's address. A collision only makes
 * both nodes seem busier. */
static atomic_uint node_counters[COUNTERS_COUNT];
static atomic_uint process_counter;

/* Runs in the child of a fork(), which lacks the threads that would end their gets. */
static void forget_gets(void)
{
    for (uint32_t i = 0; i < COUNTERS_COUNT; i++) {
        if (node_counters[i] != 0) node_counters[i] = 0;
    }
    process_counter = 0;
}

static void watch_forks(void)
{
    (void)pthread_atfork(NULL, NULL, forget_gets); /* after a failure, a child may use followers */
}

/* ---- the list of replicas ---- */

/* Returns the index of the node with the address, or nodes_count if there is none. */
static uint32_t find_node(const struct client_replicas *replicas, const char *address)
{
    uint32_t at = 0;
    while (at < replicas->nodes_count && strcmp(replicas->nodes[at].address, address) != 0) at++;
    return at;
}

/* Returns the node with the address, which is added if necessary, or NULL if it cannot be used. */
static struct client_replica *add_node(struct client_replicas *replicas, const char *address,
                                       const struct client_replicas *previous)
{
    if (address == NULL || !client_is_node_address(address)) return NULL;
    uint32_t at = find_node(replicas, address);
    if (at == CLIENT_REPLICAS_MAX) return NULL;
    struct client_replica *node = &replicas->nodes[at];
    if (at < replicas->nodes_count) return node;

    replicas->nodes_count++;
    uint32_t known = previous != NULL ? find_node(previous, address) : 0;
    if (previous != NULL && known < previous->nodes_count) *node = previous->nodes[known];
    (void)snprintf(node->address, sizeof node->address, "%s", address);
    node->all_gets_count = &node_counters[XXH3_64bits(address, strlen(address)) % COUNTERS_COUNT];
    return node;
}

const json_t *client_replicas_find_tablets(const json_t *body)
{
    const json_t *group = json_object_get(body, "data_group");
    return group != NULL ? group : json_object_get(body, "tablets");
}

static const json_t *tablet_at(const json_t *tablets, uint32_t index)
{
    return json_is_object(tablets) ? tablets : json_array_get(tablets, index);
}

struct client_replicas *client_replicas_create(const json_t *tablets,
                                               const struct client_replicas *previous)
{
    if (json_object_get(tablet_at(tablets, 0), "replicas") == NULL) return NULL;
    struct client_replicas *replicas = calloc(1, sizeof *replicas);
    for (uint32_t i = 0; i < CLIENT_TABLETS_COUNT && replicas != NULL; i++) {
        const json_t *tablet = tablet_at(tablets, i);
        struct client_replica **nodes = replicas->of_tablets[i];
        const char *leader = json_string_value(json_object_get(tablet, "leader"));
        nodes[0] = add_node(replicas, leader, previous);
        if (nodes[0] == NULL) continue;

        const json_t *addresses = json_object_get(tablet, "replicas");
        uint32_t count = 1;
        for (size_t k = 0; k < json_array_size(addresses); k++) {
            const char *address = json_string_value(json_array_get(addresses, k));
            struct client_replica *node = add_node(replicas, address, previous);
            if (node != nodes[0] && node != NULL && count < CLIENT_TABLET_REPLICAS_MAX)
                nodes[count++] = node;
        }
    }
    return replicas;
}

/* ---- the choice ---- */

struct client_replica *client_replicas_leader(const struct client_replicas *replicas,
                                              uint32_t tablet)
{
    return replicas != NULL ? replicas->of_tablets[tablet - 1][0] : NULL;
}

static bool is_measured(const struct client_replica *replica, uint64_t now_ns)
{
    return now_ns < replica->measured_ns + MEMORY_FACTOR * replica->latency_ns;
}

/* A follower whose latency is not known gets one get at a time, because it may be frozen or far
 * away. */
static bool is_usable(const struct client_replica *follower, const struct client_replica *leader,
                      uint64_t now_ns)
{
    if (follower->is_excluded || now_ns < follower->retry_ns) return false;
    if (!is_measured(follower, now_ns)) return follower->own_gets_count == 0;
    return follower->latency_ns <= SLOWNESS_MAX * leader->latency_ns;
}

struct client_replica *client_replicas_choose(const struct client_replicas *replicas,
                                              uint32_t tablet, uint64_t now_ns)
{
    const struct client_replica *leader = client_replicas_leader(replicas, tablet);
    if (leader == NULL) return NULL;
    struct client_replica *best = NULL;
    unsigned best_count = *leader->all_gets_count;
    for (uint32_t i = 1; i < CLIENT_TABLET_REPLICAS_MAX; i++) {
        struct client_replica *follower = replicas->of_tablets[tablet - 1][i];
        if (follower == NULL) break;
        unsigned count = *follower->all_gets_count;
        if (count >= best_count || !is_usable(follower, leader, now_ns)) continue;
        best = follower;
        best_count = count;
    }
    return best;
}

uint64_t client_replica_patience_ns(const struct client_replica *leader)
{
    uint64_t patience_ns = PATIENCE_FACTOR * leader->latency_ns;
    return patience_ns > PATIENCE_NS_MIN ? patience_ns : PATIENCE_NS_MIN;
}

/* ---- gets in flight ---- */

void client_replica_begin_get(struct client_replica *replica)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, watch_forks);
    process_counter++;
    if (replica == NULL) return;
    replica->own_gets_count++;
    (*replica->all_gets_count)++;
}

/* Only one of several concurrent gets counts, so that a stall does not outweigh all others. */
static void record_latency(struct client_replica *replica, uint64_t began_ns, uint64_t now_ns)
{
    if (began_ns < replica->measured_ns) return;
    uint64_t took_ns = now_ns - began_ns;
    uint64_t before_ns = is_measured(replica, began_ns) ? replica->latency_ns : took_ns;
    replica->latency_ns = (before_ns * (SMOOTHING - 1) + took_ns) / SMOOTHING;
    replica->measured_ns = now_ns;
    replica->pause_ns = 0;
}

static void record_failure(struct client_replica *replica, uint64_t began_ns, uint64_t now_ns)
{
    if (began_ns < replica->retry_ns) return; /* an earlier failure has begun a pause */
    uint64_t pause_ns = MEMORY_FACTOR * (now_ns - began_ns);
    if (pause_ns < 2 * replica->pause_ns) pause_ns = 2 * replica->pause_ns;
    if (pause_ns < PAUSE_NS_MIN) pause_ns = PAUSE_NS_MIN;
    if (pause_ns > PAUSE_NS_MAX) pause_ns = PAUSE_NS_MAX;
    replica->pause_ns = pause_ns;
    replica->retry_ns = now_ns + pause_ns;
    replica->latency_ns = 0;
}

void client_replica_end_get(struct client_replica *replica, bool is_served, uint64_t began_ns,
                            uint64_t now_ns)
{
    process_counter--;
    if (replica == NULL) return;
    replica->own_gets_count--;
    (*replica->all_gets_count)--;
    (is_served ? record_latency : record_failure)(replica, began_ns, now_ns);
}

uint32_t client_gets_count(void)
{
    return process_counter;
}
