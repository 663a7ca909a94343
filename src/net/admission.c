/* admission.c - limits for the connections of a port that have not completed their handshake. */

#include "trilith/net/admission.h"

#include <uv.h>

#include "trilith/base/hash.h"

#define IPV6_NETWORK_BYTES 8u

static void list_append(struct admission_list *list, struct admission_link *link)
{
    TL_ASSERT(!link->is_linked);
    *link = (struct admission_link){.previous = list->last, .is_linked = true};
    *(list->last != NULL ? &list->last->next : &list->first) = link;
    list->last = link;
}

static void list_remove(struct admission_list *list, struct admission_link *link)
{
    if (!link->is_linked) return;
    *(link->previous != NULL ? &link->previous->next : &list->first) = link->next;
    *(link->next != NULL ? &link->next->previous : &list->last) = link->previous;
    link->is_linked = false;
}

static uint32_t source_of(const uv_tcp_t *tcp)
{
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } from;
    int from_bytes = sizeof from;
    /* getpeername() fails if the client has already reset the connection. */
    if (uv_tcp_getpeername(tcp, &from.any, &from_bytes) != 0) return 0;
    struct bytes address = bytes_make(&from.v4.sin_addr, sizeof from.v4.sin_addr);
    if (from.any.sa_family == AF_INET6) {
        const struct in6_addr *ip = &from.v6.sin6_addr;
        address = bytes_make(ip, IN6_IS_ADDR_V4MAPPED(ip) ? sizeof *ip : IPV6_NETWORK_BYTES);
    }
    return (uint32_t)(hash_bytes(address).low % ADMISSION_SOURCES_COUNT);
}

void admission_add(struct admission *admission, struct admission_entry *entry, const uv_tcp_t *tcp)
{
    TL_ASSERT(admission->count < UINT16_MAX);
    entry->source = source_of(tcp);
    list_append(&admission->all, &entry->listed);
    admission->source_counts[entry->source]++;
    admission->count++;
}

void admission_remove(struct admission *admission, struct admission_entry *entry)
{
    if (!entry->listed.is_linked) return;
    list_remove(&admission->all, &entry->listed);
    list_remove(&admission->queue, &entry->queued);
    admission->source_counts[entry->source]--;
    admission->count--;
}

struct admission_entry *admission_choose_victim(const struct admission *admission)
{
    struct admission_entry *victim = NULL;
    uint32_t most_count = 0;
    for (struct admission_link *link = admission->all.first; link != NULL; link = link->next) {
        struct admission_entry *entry = TL_CONTAINER_OF(link, struct admission_entry, listed);
        if (admission->source_counts[entry->source] <= most_count) continue;
        victim = entry;
        most_count = admission->source_counts[entry->source];
        /* This address has at least half of the connections, so no other can have more. */
        if (2 * most_count >= admission->count) break;
    }
    TL_ASSERT(victim != NULL);
    return victim;
}

bool admission_may_continue(struct admission *admission, struct admission_entry *entry)
{
    TL_ASSERT(entry->listed.is_linked);
    if (admission->turn_ns < ADMISSION_TURN_NS && !admission_has_queued(admission)) return true;
    list_append(&admission->queue, &entry->queued);
    return false;
}

enum tls_state admission_handshake(struct admission *admission, struct tls *tls)
{
    uint64_t begin_ns = uv_hrtime();
    enum tls_state state = tls_handshake(tls);
    admission->turn_ns += uv_hrtime() - begin_ns;
    return state;
}

void admission_begin_turn(struct admission *admission)
{
    admission->turn_ns = 0;
}

struct admission_entry *admission_dequeue(struct admission *admission)
{
    struct admission_link *link = admission->queue.first;
    if (link == NULL || admission->turn_ns >= ADMISSION_TURN_NS) return NULL;
    list_remove(&admission->queue, link);
    return TL_CONTAINER_OF(link, struct admission_entry, queued);
}
