/* client_routes.c - caches the Raft leader of each tablet (partition of the keys), as reported in
 * responses, so that the client can send requests directly to it. A cluster without shards needs no
 * special case: it names the same leader for the keys of every tablet.
 *
 * A leader's address may be unreachable for the client, for example if the cluster is behind a
 * proxy. After a failure the address is therefore avoided for 1,000 times the duration of the
 * failed attempt, or for twice the previous pause if that is longer, within fixed bounds. If no
 * direct request has succeeded yet, the pause applies to all leaders, because the others are
 * probably unreachable as well.
 */

#include <curl/curl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "client_internal.h"

#define PAUSE_FACTOR 1000u

/* Returns the tag within the key and sets *out_bytes, or returns NULL if the key has no tag. */
static const char *tag_of_key(const void *key, size_t key_bytes, size_t *out_bytes)
{
    const char *text = key;
    const char *open = key_bytes > 0 ? memchr(text, '{', key_bytes) : NULL;
    const char *close = open != NULL ? memchr(open, '}', key_bytes - (size_t)(open - text)) : NULL;
    if (close == NULL || close == open + 1) return NULL;
    *out_bytes = (size_t)(close - open - 1);
    return open + 1;
}

/* Returns the number of the tablet (partition) that stores the key. The hash is a copy of the one
 * in src/wire/tablet.c, so that clients need no server library; a test compares the two. */
uint32_t client_tablet_of_key(const void *key, size_t key_bytes)
{
    size_t tag_bytes = 0;
    const char *tag = tag_of_key(key, key_bytes, &tag_bytes);
    uint64_t hash =
        (tag != NULL ? XXH3_128bits(tag, tag_bytes) : XXH3_128bits(key, key_bytes)).low64;
    uint64_t low = (hash & UINT32_MAX) * CLIENT_TABLETS_COUNT;
    uint64_t high = (hash >> 32) * CLIENT_TABLETS_COUNT + (low >> 32);
    return 1 + (uint32_t)(high >> 32);
}

void client_routes_end_probe(struct client_leader *node, enum client_reach reach)
{
    struct client_probe *probe = &node->probe;
    if (probe->multi != NULL && probe->easy != NULL)
        (void)curl_multi_remove_handle(probe->multi, probe->easy);
    curl_easy_cleanup(probe->easy);
    if (probe->multi != NULL) (void)curl_multi_cleanup(probe->multi);
    curl_slist_free_all(probe->hints);
    *probe = (struct client_probe){};
    node->reach = reach;
}

void client_routes_clear(struct client_routes *routes)
{
    for (uint32_t i = 0; i < CLIENT_LEADERS_MAX; i++) {
        client_routes_end_probe(&routes->leaders[i], CLIENT_REACH_UNKNOWN);
        client_names_destroy(routes->leaders[i].names);
    }
    free(routes->replicas);
    *routes = (struct client_routes){};
}

static void forget_tablets(struct client_routes *routes, const struct client_leader *leader)
{
    for (uint32_t i = 0; i < CLIENT_TABLETS_COUNT; i++) {
        if (routes->of_tablets[i] == leader) routes->of_tablets[i] = NULL;
    }
}

/* Returns the leader cache entry for the address. A new address replaces the leader that responses
 * have named least recently. */
static struct client_leader *find_slot(struct client_routes *routes, const char *address)
{
    struct client_leader *oldest = &routes->leaders[0];
    for (uint32_t i = 0; i < CLIENT_LEADERS_MAX; i++) {
        struct client_leader *leader = &routes->leaders[i];
        if (strcmp(leader->address, address) == 0) return leader;
        if (leader->named_at < oldest->named_at) oldest = leader;
    }
    forget_tablets(routes, oldest);
    client_routes_end_probe(oldest, CLIENT_REACH_UNKNOWN);
    client_names_destroy(oldest->names);
    *oldest = (struct client_leader){};
    (void)snprintf(oldest->address, sizeof oldest->address, "%s", address);
    return oldest;
}

static struct client_leader *name_node(struct client_routes *routes, const char *address)
{
    struct client_leader *node = find_slot(routes, address);
    node->named_at = ++routes->names_count;
    return node;
}

/* Returns the node with its DNS cache, or NULL if memory is exhausted. */
static struct client_leader *prepare_node(struct client_leader *node)
{
    if (node->names == NULL) node->names = client_names_create(&node->address, 1);
    return node->names != NULL ? node : NULL;
}

struct client_leader *client_routes_node(struct client_routes *routes, const char *address)
{
    return prepare_node(name_node(routes, address));
}

void client_routes_learn(struct client_routes *routes, uint32_t tablet, const char *address)
{
    if (!client_is_node_address(address)) return;
    routes->hops_count++;
    routes->of_tablets[tablet - 1] = name_node(routes, address);
}

struct client_leader *client_routes_find(struct client_routes *routes, uint32_t tablet,
                                         uint64_t now_ms)
{
    struct client_leader *leader = routes->of_tablets[tablet - 1];
    if (leader == NULL || routes->hops_count < CLIENT_HOPS_MIN) return NULL;
    if (now_ms < routes->retry_ms || now_ms < leader->retry_ms) return NULL;
    return prepare_node(leader);
}

void client_routes_record_success(struct client_routes *routes, struct client_leader *leader)
{
    routes->has_reached = true;
    leader->pause_ms = 0;
}

void client_routes_pause(struct client_leader *leader, uint64_t lost_ms, uint64_t now_ms)
{
    uint64_t pause_ms = lost_ms * PAUSE_FACTOR;
    if (pause_ms < 2 * leader->pause_ms) pause_ms = 2 * leader->pause_ms;
    if (pause_ms < CLIENT_ROUTE_PAUSE_MS_MIN) pause_ms = CLIENT_ROUTE_PAUSE_MS_MIN;
    if (pause_ms > CLIENT_ROUTE_PAUSE_MS_MAX) pause_ms = CLIENT_ROUTE_PAUSE_MS_MAX;
    client_routes_end_probe(leader, CLIENT_REACH_UNKNOWN);
    leader->is_checked = false;
    leader->pause_ms = pause_ms;
    leader->retry_ms = now_ms + pause_ms;
}

void client_routes_record_failure(struct client_routes *routes, struct client_leader *leader,
                                  uint64_t lost_ms, uint64_t now_ms)
{
    client_routes_pause(leader, lost_ms, now_ms);
    if (!routes->has_reached) routes->retry_ms = leader->retry_ms;
    forget_tablets(routes, leader);
}
