/* admission.c - limits for the connections of a port that have not authenticated. */

#include "trilith/net/admission.h"

#include <poll.h>
#include <stddef.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>

#include "trilith/base/hash.h"

#define IPV6_NETWORK_BYTES 8u

/* ---- lists ---- */

TL_LIST_DEFINE(admission_list, admission_link);

/* Inserts a link before `next`, or at the end if `next` is NULL. */
static void list_insert(struct admission_list *list, struct admission_link *next,
                        struct admission_link *link)
{
    TL_ASSERT(!link->is_linked);
    admission_list_insert(list, next, link);
    link->is_linked = true;
}

static void list_append(struct admission_list *list, struct admission_link *link)
{
    list_insert(list, NULL, link);
}

static void list_remove(struct admission_list *list, struct admission_link *link)
{
    if (!link->is_linked) return;
    admission_list_remove(list, link);
    link->is_linked = false;
}

/* ---- entries ---- */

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
    *entry = (struct admission_entry){.source = &admission->sources[source_of(tcp)]};
    list_append(&admission->all, &entry->listed);
    entry->source->count++;
    admission->count++;
}

static void leave_queue(struct admission *admission, struct admission_entry *entry)
{
    struct admission_queue *queue = &entry->source->queues[entry->kind];
    list_remove(&queue->entries, &entry->queued);
    if (queue->entries.first == NULL) list_remove(&admission->ready, &queue->ready);
}

void admission_remove(struct admission *admission, struct admission_entry *entry)
{
    if (!admission_contains(entry)) return;
    admission_set_bytes(admission, entry, 0);
    leave_queue(admission, entry);
    list_remove(&admission->all, &entry->listed);
    entry->source->count--;
    admission->count--;
}

void admission_admit(struct admission *admission, struct admission_entry *entry)
{
    admission_remove(admission, entry);
    admission->debt_ns -= TL_MIN(entry->used_ns, admission->debt_ns);
    entry->used_ns = 0;
}

void admission_set_bytes(struct admission *admission, struct admission_entry *entry, size_t bytes)
{
    TL_ASSERT(admission_contains(entry));
    if (bytes == 0) list_remove(&admission->holders, &entry->holding);
    if (bytes > 0 && entry->bytes == 0) list_append(&admission->holders, &entry->holding);
    admission->bytes = admission->bytes - entry->bytes + bytes;
    entry->bytes = bytes;
}

/* Chooses a victim in a list of entries. link_at is the offset of that list's link in an entry. */
static struct admission_entry *choose(const struct admission *admission,
                                      const struct admission_list *list, size_t link_at)
{
    struct admission_entry *victim = NULL;
    for (struct admission_link *link = list->first; link != NULL; link = link->next) {
        struct admission_entry *entry = (void *)((char *)link - link_at);
        if (victim != NULL && entry->source->count <= victim->source->count) continue;
        victim = entry;
        /* This address has at least half of the connections, so no other can have more. */
        if (2 * victim->source->count >= admission->count) break;
    }
    return victim;
}

struct admission_entry *admission_choose_victim(const struct admission *admission)
{
    return choose(admission, &admission->all, offsetof(struct admission_entry, listed));
}

struct admission_entry *admission_choose_holder(const struct admission *admission)
{
    return choose(admission, &admission->holders, offsetof(struct admission_entry, holding));
}

/* ---- time ---- */

void admission_begin_turn(struct admission *admission, uint64_t now_ns)
{
    uint64_t share_ns = (now_ns - admission->turn_began_ns) / 100 * ADMISSION_SHARE_PERCENT;
    admission->debt_ns -= TL_MIN(share_ns, admission->debt_ns);
    admission->turn_began_ns = now_ns;
    admission->turn_ns = 0;
    admission->turn_accepts_count = 0;
}

void admission_charge(struct admission *admission, struct admission_entry *entry, uint64_t ns)
{
    admission->turn_ns += ns;
    admission->debt_ns += ns;
    entry->used_ns += ns;
}

void admission_enqueue(struct admission *admission, struct admission_entry *entry)
{
    TL_ASSERT(admission_contains(entry));
    if (entry->queued.is_linked) return;
    struct admission_queue *queue = &entry->source->queues[entry->kind];
    if (queue->entries.first == NULL) list_append(&admission->ready, &queue->ready);
    bool is_early = entry->steps_count++ < ADMISSION_EARLY_STEPS;
    list_insert(&queue->entries, is_early ? queue->entries.first : NULL, &entry->queued);
}

bool admission_may_continue(struct admission *admission, struct admission_entry *entry)
{
    if (admission_has_time(admission) && !admission_has_queued(admission)) return true;
    admission_enqueue(admission, entry);
    return false;
}

struct admission_entry *admission_dequeue(struct admission *admission)
{
    if (!admission_has_queued(admission) || !admission_has_time(admission)) return NULL;
    struct admission_queue *queue =
        TL_CONTAINER_OF(admission->ready.first, struct admission_queue, ready);
    struct admission_entry *entry =
        TL_CONTAINER_OF(queue->entries.first, struct admission_entry, queued);
    list_remove(&admission->ready, &queue->ready);
    list_append(&admission->ready, &queue->ready);
    leave_queue(admission, entry);
    return entry;
}

/* ---- accepting ---- */

static int descriptor_of(const uv_stream_t *listener)
{
    int fd;
    return uv_fileno((const uv_handle_t *)listener, &fd) == 0 ? fd : -1;
}

bool admission_may_accept(struct admission *admission, uv_stream_t *listener)
{
    if (admission->turn_accepts_count++ < ADMISSION_TURN_ACCEPTS_MAX) return true;
    TL_ASSERT(admission->postponed_count < LISTEN_SOCKETS_MAX);
    admission->postponed[admission->postponed_count++] = listener;
    return false;
}

bool admission_may_accept_another(struct admission *admission, const uv_stream_t *listener)
{
    if (admission->turn_accepts_count >= ADMISSION_TURN_ACCEPTS_MAX) return false;
    struct pollfd backlog = {.fd = descriptor_of(listener), .events = POLLIN};
    if (poll(&backlog, 1, 0) != 1) return false;
    admission->turn_accepts_count++;
    return true;
}

uv_stream_t *admission_dequeue_listener(struct admission *admission)
{
    while (admission->postponed_count > 0) {
        uv_stream_t *listener = admission->postponed[--admission->postponed_count];
        if (!uv_is_closing((const uv_handle_t *)listener)) return listener;
    }
    return NULL;
}

bool admission_accept(uv_stream_t *listener, uv_tcp_t *tcp)
{
    int rc = uv_accept(listener, (uv_stream_t *)tcp);
    if (rc != UV_EAGAIN) return rc == 0;
    int fd = accept4(descriptor_of(listener), NULL, NULL, SOCK_CLOEXEC);
    if (fd < 0) return false;
    if (uv_tcp_open(tcp, fd) == 0) return true;
    (void)close(fd);
    return false;
}
