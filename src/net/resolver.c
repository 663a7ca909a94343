/* resolver.c - resolves the host names of peers, and caches their IP addresses.
 *
 * Each HOST:PORT has a cache entry (struct endpoint) with the addresses from its last successful
 * DNS lookup, so a connection has to wait only if no lookup has succeeded yet. An attempt to
 * connect also starts a new lookup, unless the cached result is recent, so that the next attempt
 * finds a host whose address has changed. A result is cached however late it arrives, so that later
 * attempts need not wait for a slow lookup: if the first name server is dead, the second is by
 * default asked only after five seconds (resolv.conf(5)).
 *
 * A lookup cannot be cancelled, and blocks until the name servers respond or time out. So each
 * lookup runs on a thread of its own, at most one per cache entry. A blocked lookup then delays
 * neither the exit of the process nor other lookups, as it would in libuv's thread pool, which runs
 * only two at a time. The only state that these threads share with the event loop is a
 * reference-counted queue of results (struct mailbox).
 */

#include "net_internal.h"

#include <string.h>

#include "trilith/base/alloc.h"
#include "trilith/base/error.h"

struct mailbox {
    pthread_mutex_t lock;
    /* The following fields are guarded by `lock`. */
    uint32_t users_count; /* reference count: the resolver and each running lookup */
    /* The libuv handle that wakes the event loop; NULL after resolver_close(), when the results of
     * DNS lookups are dropped. */
    uv_async_t *async;
    struct lookup *lookups; /* completed DNS lookups that the event loop has yet to handle */
};

/* One DNS lookup. It is owned first by the thread that runs it, then by the queue of results, then
 * by the event loop. */
struct lookup {
    struct mailbox *mailbox; /* the queue that receives the result; outlives the lookup */
    struct lookup *next;
    char text[ADDRESS_BYTES_MAX]; /* the HOST:PORT that is being resolved */
    struct address address;
    struct address_list list; /* the addresses found; empty if the lookup failed */
};

/* ---- the threads that run DNS lookups ---- */

static void mailbox_lock(struct mailbox *mailbox)
{
    int rc = pthread_mutex_lock(&mailbox->lock);
    TL_ASSERT(rc == 0);
}

static void mailbox_unlock(struct mailbox *mailbox)
{
    int rc = pthread_mutex_unlock(&mailbox->lock);
    TL_ASSERT(rc == 0);
}

/* Drops the caller's reference to the queue of DNS results, and frees the queue if that was the
 * last one. The caller must hold the queue's lock, which this function releases. */
static void mailbox_release(struct mailbox *mailbox)
{
    TL_ASSERT(mailbox->users_count > 0);
    mailbox->users_count--;
    bool is_last = mailbox->users_count == 0;
    mailbox_unlock(mailbox);
    if (is_last) {
        int rc = pthread_mutex_destroy(&mailbox->lock);
        TL_ASSERT(rc == 0);
        free(mailbox);
    }
}

static void *lookup_main(void *context)
{
    struct lookup *lookup = context;
    struct mailbox *mailbox = lookup->mailbox;
    if (address_list_resolve(lookup->address.host, lookup->address.port, 0, &lookup->list) != 0) {
        lookup->list.count = 0;
    }

    mailbox_lock(mailbox);
    if (mailbox->async != NULL) {
        lookup->next = mailbox->lookups;
        mailbox->lookups = lookup;
        int rc = uv_async_send(mailbox->async);
        TL_ASSERT(rc == 0);
    } else {
        free(lookup);
    }
    mailbox_release(mailbox);
    return NULL;
}

static bool lookup_start(struct resolver *resolver, const struct endpoint *endpoint)
{
    struct lookup *lookup = xcalloc(1, sizeof *lookup);
    lookup->mailbox = resolver->mailbox;
    lookup->address = endpoint->address;
    memcpy(lookup->text, endpoint->text, sizeof lookup->text);

    mailbox_lock(resolver->mailbox);
    resolver->mailbox->users_count++;
    mailbox_unlock(resolver->mailbox);

    pthread_t thread;
    if (thread_start(&thread, "name lookup", lookup_main, lookup) != TL_OK) {
        mailbox_lock(resolver->mailbox);
        /* Drops the reference that was taken for the DNS thread, which did not start. */
        mailbox_release(resolver->mailbox);
        free(lookup);
        return false;
    }

    int rc = pthread_detach(thread);
    TL_ASSERT(rc == 0);
    return true;
}

/* ---- the cache of resolved addresses (endpoints) ---- */

static struct endpoint *endpoint_find(struct resolver *resolver, const char *text)
{
    for (uint32_t i = 0; i < resolver->endpoints_count; i++) {
        struct endpoint *endpoint = resolver->endpoints[i];
        if (strcmp(endpoint->text, text) == 0) return endpoint;
    }
    return NULL;
}

/* Removes the least recently used entry from the cache of resolved addresses. Returns false if all
 * entries are in use. */
static bool endpoint_evict(struct resolver *resolver)
{
    uint32_t oldest = ENDPOINTS_MAX;
    for (uint32_t i = 0; i < resolver->endpoints_count; i++) {
        const struct endpoint *endpoint = resolver->endpoints[i];
        if (endpoint->users_count > 0 || endpoint->is_looking_up) continue;
        if (oldest == ENDPOINTS_MAX || endpoint->used_ns < resolver->endpoints[oldest]->used_ns) {
            oldest = i;
        }
    }
    if (oldest == ENDPOINTS_MAX) return false;
    free(resolver->endpoints[oldest]);
    resolver->endpoints[oldest] = resolver->endpoints[--resolver->endpoints_count];
    return true;
}

static struct endpoint *endpoint_create(struct resolver *resolver, const char *text)
{
    struct address address;
    if (address_parse(bytes_of(text), &address) != TL_OK) return NULL;
    if (resolver->endpoints_count == ENDPOINTS_MAX && !endpoint_evict(resolver)) return NULL;

    struct endpoint *endpoint = xcalloc(1, sizeof *endpoint);
    (void)text_format(endpoint->text, sizeof endpoint->text, "%s", text);
    endpoint->address = address;
    union socket_address *literal = &endpoint->list.at[0];
    endpoint->is_literal = uv_ip4_addr(address.host, address.port, &literal->v4) == 0 ||
                           uv_ip6_addr(address.host, address.port, &literal->v6) == 0;
    endpoint->list.count = endpoint->is_literal ? 1 : 0;
    resolver->endpoints[resolver->endpoints_count++] = endpoint;
    return endpoint;
}

struct endpoint *endpoint_acquire(struct resolver *resolver, const char *text)
{
    struct endpoint *endpoint = endpoint_find(resolver, text);
    if (endpoint == NULL) endpoint = endpoint_create(resolver, text);
    if (endpoint == NULL) return NULL;

    endpoint->users_count++;
    endpoint->used_ns = clock_boottime_ns();
    bool is_fresh = endpoint->looked_up_ns != 0 &&
                    endpoint->used_ns - endpoint->looked_up_ns < ENDPOINT_FRESH_NS;
    if (endpoint->is_literal || endpoint->is_looking_up || (is_fresh && endpoint->list.count > 0)) {
        return endpoint;
    }
    endpoint->is_looking_up = lookup_start(resolver, endpoint);
    return endpoint;
}

void endpoint_release(struct endpoint *endpoint)
{
    TL_ASSERT(endpoint->users_count > 0);
    endpoint->users_count--;
}

void endpoint_worked(struct endpoint *endpoint, const union socket_address *address)
{
    endpoint->first = *address;
}

void endpoint_failed(struct endpoint *endpoint, const union socket_address *address)
{
    uint32_t place;
    if (address_list_find(&endpoint->list, address, &place)) {
        endpoint->first = endpoint->list.at[(place + 1) % endpoint->list.count];
    }
}

/* ---- handling DNS results on the event loop ---- */

static void endpoint_on_looked_up(struct transport *transport, const struct lookup *lookup)
{
    struct endpoint *endpoint = endpoint_find(&transport->resolver, lookup->text);
    TL_ASSERT(endpoint != NULL); /* a cache entry is never evicted during its DNS lookup */
    TL_ASSERT(endpoint->is_looking_up);
    endpoint->is_looking_up = false;
    endpoint->looked_up_ns = clock_boottime_ns();
    if (lookup->list.count > 0)
        endpoint->list = lookup->list; /* a failed lookup keeps the old addresses */
    connections_on_looked_up(transport, endpoint);
}

static void on_lookups(uv_async_t *async)
{
    struct pump *pump = TL_CAST(pump, async->data, PUMP_MAGIC);
    struct transport *transport = &pump->transport;
    if (transport->resolver.mailbox == NULL) return; /* the resolver has been closed */
    mailbox_lock(transport->resolver.mailbox);
    struct lookup *lookups = TL_TAKE(&transport->resolver.mailbox->lookups);
    mailbox_unlock(transport->resolver.mailbox);
    while (lookups != NULL) {
        struct lookup *lookup = lookups;
        lookups = lookup->next;
        endpoint_on_looked_up(transport, lookup);
        free(lookup);
    }
}

void resolver_open(struct transport *transport)
{
    struct resolver *resolver = &transport->resolver;
    struct mailbox *mailbox = xcalloc(1, sizeof *mailbox);
    int rc = pthread_mutex_init(&mailbox->lock, NULL);
    TL_ASSERT(rc == 0);
    rc = uv_async_init(transport->loop, &resolver->async, on_lookups);
    TL_ASSERT(rc == 0);
    pump_hold_handle(transport->pump, (uv_handle_t *)&resolver->async);
    mailbox->users_count = 1;
    mailbox->async = &resolver->async;
    resolver->mailbox = mailbox;
}

void resolver_close(struct transport *transport)
{
    struct resolver *resolver = &transport->resolver;
    struct mailbox *mailbox = TL_TAKE(&resolver->mailbox);
    if (mailbox == NULL) return; /* the resolver was never opened */

    mailbox_lock(mailbox);
    mailbox->async = NULL;
    struct lookup *lookups = TL_TAKE(&mailbox->lookups);
    mailbox_release(mailbox);

    while (lookups != NULL) {
        struct lookup *lookup = lookups;
        lookups = lookup->next;
        free(lookup);
    }

    while (resolver->endpoints_count > 0) {
        struct endpoint *endpoint = resolver->endpoints[--resolver->endpoints_count];
        TL_ASSERT(endpoint->users_count == 0);
        free(endpoint);
    }
    pump_close_handle(transport->pump, (uv_handle_t *)&resolver->async);
}
