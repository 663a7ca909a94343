/* faults.c - fault injection, such as "broken links": simulated partitions from another node.
 *
 * A broken link behaves like a network that loses every packet. Closing the connections would be
 * unrealistic, because the peer would detect that earlier than it can detect a real partition. So
 * the connections with that node are "silenced": they drop all frames in both directions, and are
 * closed after the timeout that the kernel applies to a dead connection. A silenced connection is
 * never used again, because frames are missing from its stream; once the partition ends, new
 * connections replace it.
 *
 * Inquiries (an operator's requests that one node sends to another) are not affected, so that an
 * operator can inspect both sides of a partition, and can end it.
 */

#include <signal.h>
#include <string.h>
#include <unistd.h>

#include "net_internal.h"
#include "trilith/net/faults.h"

static bool is_at(const struct member *member, const char *address)
{
    return strcmp(member->address, address) == 0 || strcmp(member->peer_address, address) == 0;
}

static struct member *broken_find(struct broken_links *broken, const char *address)
{
    for (uint32_t i = 0; i < broken->count; i++) {
        if (is_at(&broken->members[i], address)) return &broken->members[i];
    }
    return NULL;
}

bool link_is_broken(struct transport *transport, const char *address)
{
    return transport->broken.count > 0 && broken_find(&transport->broken, address) != NULL;
}

/* ---- finding a node by its address or port ---- */

struct search {
    const char *name;
    const char *self; /* this node's peer address */
    const struct member *found;
    bool is_ambiguous;
};

static bool has_port(const char *address, const char *port)
{
    const char *colon = strrchr(address, ':');
    return colon != NULL && strcmp(colon + 1, port) == 0;
}

static void search_in(struct search *search, const struct member *members, uint32_t members_count)
{
    for (uint32_t i = 0; i < members_count; i++) {
        const struct member *member = &members[i];
        if (strcmp(member->peer_address, search->self) == 0) continue;
        if (!is_at(member, search->name) && !has_port(member->address, search->name) &&
            !has_port(member->peer_address, search->name)) {
            continue;
        }
        bool is_another =
            search->found != NULL && strcmp(search->found->peer_address, member->peer_address) != 0;
        search->is_ambiguous = search->is_ambiguous || is_another;
        search->found = member;
    }
}

/* Finds the node whose address or port is `name`. Also searches the nodes that fault injection has
 * partitioned from this one, because they may no longer be members. */
static enum fault_link find(const struct transport *transport, const char *name,
                            struct member *out_member)
{
    struct search search = {.name = name, .self = node_peer_address(transport->node)};
    search_in(&search, transport->broken.members, transport->broken.count);
    search_in(&search, transport->members, transport->members_count);
    if (transport->members_count == 0) {
        search_in(&search, transport->seeds, transport->seeds_count);
    }
    if (search.found == NULL) return FAULT_LINK_UNKNOWN;
    if (search.is_ambiguous) return FAULT_LINK_AMBIGUOUS;
    *out_member = *search.found;
    return FAULT_LINK_CHANGED;
}

/* ---- simulated network partitions ---- */

static bool connects_to(const struct peer_connection *connection, const struct member *member)
{
    const struct link *link = connection->link;
    if (connection->purpose == CONNECTION_INQUIRY) return false;
    return is_at(member, link != NULL ? link->peer->member.peer_address : connection->address);
}

enum fault_link fault_break_link(struct pump *pump, const char *name)
{
    struct transport *transport = &pump->transport;
    struct broken_links *broken = &transport->broken;
    struct member member;
    enum fault_link found = find(transport, name, &member);
    if (found != FAULT_LINK_CHANGED) return found;
    if (broken_find(broken, member.peer_address) != NULL) return FAULT_LINK_UNCHANGED;
    if (broken->count == TL_COUNT_OF(broken->members)) return FAULT_LINK_TOO_MANY;

    broken->members[broken->count++] = member;
    struct peer_connection *next;
    for (struct peer_connection *each = transport->connections; each != NULL; each = next) {
        next = each->next; /* `each` may be removed from the list */
        if (connects_to(each, &member)) connection_silence(each);
    }
    return FAULT_LINK_CHANGED;
}

/* Ends the simulated partition from the node `name`, and closes the connections whose frames were
 * being dropped. Incoming connections that never completed the handshake stay open until the peer
 * closes them. */
enum fault_link fault_fix_link(struct pump *pump, const char *name)
{
    struct transport *transport = &pump->transport;
    struct broken_links *broken = &transport->broken;
    struct member member;
    enum fault_link found = find(transport, name, &member);
    if (found != FAULT_LINK_CHANGED) return found;
    struct member *entry = broken_find(broken, member.peer_address);
    if (entry == NULL) return FAULT_LINK_UNCHANGED;

    *entry = broken->members[--broken->count];
    struct peer_connection *next;
    for (struct peer_connection *each = transport->connections; each != NULL; each = next) {
        next = each->next;
        if (each->is_silenced && connects_to(each, &member)) connection_end(each, END_LOST);
    }
    return FAULT_LINK_CHANGED;
}

uint32_t fault_broken_links(const struct pump *pump, const struct member **out_members)
{
    *out_members = pump->transport.broken.members;
    return pump->transport.broken.count;
}

/* ---- simulated pauses, slow disks and crashes ---- */

void fault_pause(struct pump *pump, uint32_t ms)
{
    TL_ASSERT(ms <= FAULT_PAUSE_MS_MAX);
    pump->pause_ms = ms;
}

void fault_slow_disk(struct pump *pump, uint32_t ms)
{
    TL_ASSERT(ms <= FAULT_SLOW_DISK_MS_MAX);
    atomic_store(&pump->log_writer.delay_ms, ms);
}

uint32_t fault_slow_disk_ms(const struct pump *pump)
{
    return atomic_load(&pump->log_writer.delay_ms);
}

void fault_fail_process(struct pump *pump)
{
    (void)pump;
    /* Sending SIGKILL to this process cannot fail, and does not return. */
    (void)kill(getpid(), SIGKILL);
    _exit(1);
}
