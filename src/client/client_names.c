/* client_names.c - resolves and caches the host names of the endpoints.
 *
 * DNS lookups are not left to libcurl, which counts them toward our connect timeout of half a
 * second. If the first name server is down, a lookup takes five seconds (the default of
 * resolv.conf(5)), so every connection would time out. This file instead resolves each name in its
 * own thread, and passes one address at a time to libcurl. The addresses of a name may belong to
 * different nodes, and libcurl would stay at a node that accepts connections but does not serve.
 *
 * A lookup cannot be cancelled, so its thread may outlive the client. The two share only struct
 * client_names, which is reference-counted.
 *
 * The URL still contains the host name, so libcurl checks the TLS certificate against the name.
 */

#include <arpa/inet.h>
#include <netdb.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "client_internal.h"
#include "trilith/base/clock.h"

#define ADDRESSES_MAX CLIENT_ENDPOINTS_MAX
#define FRESH_MS 60000u /* age at which addresses are resolved again; they stay in use meanwhile */
#define LOOKUP_PAUSE_MS 1000u /* the same age after a failure */
#define HEAD_START_MS 100u

struct addresses {
    uint32_t count;
    char hints[ADDRESSES_MAX][CLIENT_HINT_BYTES]; /* each address as "::ADDRESS:" */
};

struct name {
    bool is_needed; /* true if the host is a name and not an IP address */
    bool is_looking_up;
    bool has_failed;       /* true if the last lookup failed */
    uint64_t looked_up_ms; /* the end of the last lookup */
    char host[256];
    char port[8];
    struct addresses addresses;
    uint32_t current; /* the index of the address in use */
};

struct client_names {
    pthread_mutex_t lock;
    pthread_cond_t changed;
    /* `lock` protects the remaining fields. */
    uint32_t users_count; /* reference count: the client and each running lookup */
    uint32_t count;
    struct name names[];
};

struct lookup {
    struct client_names *names;
    uint32_t place;
};

static void names_release(struct client_names *names)
{
    bool is_last = --names->users_count == 0;
    (void)pthread_mutex_unlock(&names->lock);
    if (!is_last) return;
    (void)pthread_cond_destroy(&names->changed);
    (void)pthread_mutex_destroy(&names->lock);
    free(names);
}

static bool is_literal(const char *host)
{
    struct in6_addr address;
    return host[0] == '[' || inet_pton(AF_INET, host, &address) == 1;
}

static void name_init(struct name *name, const char *endpoint)
{
    const char *colon = strrchr(endpoint, ':');
    size_t host_bytes = (size_t)(colon - endpoint);
    if (host_bytes == 0 || host_bytes >= sizeof name->host ||
        strlen(colon + 1) >= sizeof name->port || memchr(endpoint, ':', host_bytes) != NULL) {
        return; /* the endpoint is malformed; libcurl reports that when it connects */
    }
    memcpy(name->host, endpoint, host_bytes);
    (void)snprintf(name->port, sizeof name->port, "%s", colon + 1);
    name->is_needed = !is_literal(name->host);
}

static void names_init_lock(struct client_names *names)
{
    pthread_condattr_t monotonic;
    /* These pthread initializers cannot fail on Linux. */
    (void)pthread_mutex_init(&names->lock, NULL);
    (void)pthread_condattr_init(&monotonic);
    (void)pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    (void)pthread_cond_init(&names->changed, &monotonic);
    (void)pthread_condattr_destroy(&monotonic);
}

struct client_names *client_names_create(char endpoints[][CLIENT_ENDPOINT_BYTES_MAX],
                                         uint32_t count)
{
    struct client_names *names = calloc(1, sizeof *names + count * sizeof names->names[0]);
    if (names == NULL) return NULL;
    names->users_count = 1;
    names->count = count;
    for (uint32_t i = 0; i < count; i++) name_init(&names->names[i], endpoints[i]);
    names_init_lock(names);
    return names;
}

void client_names_destroy(struct client_names *names)
{
    if (names == NULL) return;
    (void)pthread_mutex_lock(&names->lock);
    names_release(names);
}

void client_names_leave_parent(struct client_names *names)
{
    if (names == NULL) return;
    names_init_lock(names); /* A thread of the parent may have held the lock. */
    names->users_count = 1;
    for (uint32_t i = 0; i < names->count; i++) names->names[i].is_looking_up = false;
}

static bool addresses_contain(const struct addresses *addresses, const char *hint)
{
    for (uint32_t i = 0; i < addresses->count; i++) {
        if (strcmp(addresses->hints[i], hint) == 0) return true;
    }
    return false;
}

/* Appends an address, unless the list has that address or is full. */
static void addresses_add(struct addresses *addresses, const char hint[CLIENT_HINT_BYTES])
{
    if (addresses->count == ADDRESSES_MAX || addresses_contain(addresses, hint)) return;
    memcpy(addresses->hints[addresses->count++], hint, CLIENT_HINT_BYTES);
}

/* Resolves the host. The list is empty if the lookup fails. */
static void look_up(const char *host, const char *port, struct addresses *out_addresses)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    struct addrinfo *infos = NULL;
    out_addresses->count = 0;
    if (getaddrinfo(host, port, &hints, &infos) != 0) return;
    for (const struct addrinfo *at = infos; at != NULL; at = at->ai_next) {
        char text[64];
        if (getnameinfo(at->ai_addr, at->ai_addrlen, text, sizeof text, NULL, 0, NI_NUMERICHOST)) {
            continue;
        }
        char hint[CLIENT_HINT_BYTES] = "";
        (void)snprintf(hint, sizeof hint, at->ai_family == AF_INET6 ? "::[%s]:" : "::%s:", text);
        addresses_add(out_addresses, hint);
    }
    freeaddrinfo(infos);
}

/* Replaces the addresses of the name. Name servers shuffle them, but a round of attempts needs a
 * stable order, so the known addresses come first, beginning with the current address. */
static void name_update(struct name *name, const struct addresses *found)
{
    struct addresses merged = {};
    for (uint32_t i = 0; i < name->addresses.count; i++) {
        const char *hint = name->addresses.hints[(name->current + i) % name->addresses.count];
        if (addresses_contain(found, hint)) addresses_add(&merged, hint);
    }
    for (uint32_t i = 0; i < found->count; i++) addresses_add(&merged, found->hints[i]);
    name->current = 0;
    name->addresses = merged;
}

static void *lookup_main(void *context)
{
    struct lookup *lookup = context;
    struct client_names *names = lookup->names;
    /* Host and port are constant: no lock needed. */
    struct name *name = &names->names[lookup->place];
    free(lookup);
    struct addresses found;
    look_up(name->host, name->port, &found);
    (void)pthread_mutex_lock(&names->lock);
    name->is_looking_up = false;
    name->has_failed = found.count == 0;
    name->looked_up_ms = clock_monotonic_ms();
    if (!name->has_failed) name_update(name, &found);
    (void)pthread_cond_broadcast(&names->changed);
    names_release(names);
    return NULL;
}

/* Starts a thread that resolves the host name at index `place`. The caller holds the lock. */
static void lookup_start(struct client_names *names, uint32_t place)
{
    struct name *name = &names->names[place];
    struct lookup *lookup = malloc(sizeof *lookup);
    pthread_t thread;
    name->has_failed = lookup == NULL;
    if (lookup == NULL) return;
    *lookup = (struct lookup){.names = names, .place = place};
    if (pthread_create(&thread, NULL, lookup_main, lookup) != 0) {
        free(lookup);
        name->has_failed = true;
        return;
    }
    (void)pthread_detach(thread);
    name->is_looking_up = true;
    names->users_count++;
}

/* Starts a lookup of the name unless its addresses are younger than `age_ms` or a lookup is
 * running. The caller holds the lock. */
static void name_want(struct client_names *names, uint32_t place, uint64_t age_ms)
{
    const struct name *name = &names->names[place];
    bool is_fresh = name->addresses.count > 0 && clock_monotonic_ms() - name->looked_up_ms < age_ms;
    if (name->is_needed && !name->is_looking_up && !is_fresh) lookup_start(names, place);
}

static bool is_usable(const struct name *name)
{
    return !name->is_needed || name->addresses.count > 0;
}

static bool wait_until(struct client_names *names, uint64_t time_ms)
{
    const struct timespec time = {.tv_sec = (time_t)(time_ms / 1000),
                                  .tv_nsec = (long)(time_ms % 1000) * 1000000L};
    return pthread_cond_timedwait(&names->changed, &names->lock, &time) == 0;
}

/* Waits until the host name at index *place is resolved. After HEAD_START_MS, accepts any other
 * resolved name and stores its index in *place. Returns false if the wanted name does not resolve,
 * or at the deadline. The caller holds the lock. */
static bool names_choose(struct client_names *names, uint32_t *place, uint64_t deadline_ms)
{
    uint32_t wanted = *place;
    uint64_t alone_ms = clock_monotonic_ms() + HEAD_START_MS;
    name_want(names, wanted, FRESH_MS);
    while (!is_usable(&names->names[wanted])) {
        if (names->names[wanted].has_failed || clock_monotonic_ms() >= deadline_ms) return false;
        bool is_alone = clock_monotonic_ms() < alone_ms;
        for (uint32_t i = 0; i < names->count && !is_alone; i++) {
            if (names->names[i].addresses.count == 0) name_want(names, i, FRESH_MS);
            if (!is_usable(&names->names[i])) continue;
            *place = i;
            return true;
        }
        (void)wait_until(names, is_alone && alone_ms < deadline_ms ? alone_ms : deadline_ms);
    }
    return true;
}

bool client_names_await(struct client_names *names, uint32_t *endpoint, uint64_t deadline_ms)
{
    (void)pthread_mutex_lock(&names->lock);
    bool is_found = names_choose(names, endpoint, deadline_ms);
    (void)pthread_mutex_unlock(&names->lock);
    return is_found;
}

uint32_t client_names_count(struct client_names *names, uint32_t endpoint)
{
    (void)pthread_mutex_lock(&names->lock);
    uint32_t count = names->names[endpoint].addresses.count;
    (void)pthread_mutex_unlock(&names->lock);
    return count > 0 ? count : 1;
}

bool client_names_is_pending(struct client_names *names, uint32_t endpoint)
{
    (void)pthread_mutex_lock(&names->lock);
    const struct name *name = &names->names[endpoint];
    bool is_pending = name->is_looking_up && !is_usable(name);
    (void)pthread_mutex_unlock(&names->lock);
    return is_pending;
}

void client_names_get_hint(struct client_names *names, uint32_t endpoint,
                           char out_hint[CLIENT_HINT_BYTES])
{
    const struct name *name = &names->names[endpoint];
    (void)pthread_mutex_lock(&names->lock);
    memcpy(out_hint, name->addresses.hints[name->current], CLIENT_HINT_BYTES);
    (void)pthread_mutex_unlock(&names->lock);
}

void client_names_advance(struct client_names *names, uint32_t endpoint)
{
    struct name *name = &names->names[endpoint];
    (void)pthread_mutex_lock(&names->lock);
    if (name->addresses.count > 0) {
        name->current = (name->current + 1) % name->addresses.count;
        name_want(names, endpoint, LOOKUP_PAUSE_MS);
    }
    (void)pthread_mutex_unlock(&names->lock);
}
