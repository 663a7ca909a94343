/* admission.h - limits for the connections of a port that have not completed their handshake.
 *
 * Role:       Anyone can open such connections, so they must not use up the resources of other
 *             clients. This module chooses the connection to close when there are too many, and
 *             limits the time that TLS handshakes take from each turn of the loop. Without that
 *             limit, a burst of handshakes would delay heartbeats and cause an election.
 * Thread:     the loop thread.
 * Ownership:  an entry is a field of its connection. Zeroed structs are valid and empty.
 */

#ifndef TL_ADMISSION_H
#define TL_ADMISSION_H

#include "trilith/security/tls.h"

#define ADMISSION_TURN_NS 1000000u
#define ADMISSION_SOURCES_COUNT 4096u /* number of counters to which source addresses are hashed */

struct uv_tcp_s;

struct admission_link {
    struct admission_link *previous;
    struct admission_link *next;
    bool is_linked;
};

struct admission_list {
    struct admission_link *first;
    struct admission_link *last;
};

struct admission_entry {
    struct admission_link listed;
    struct admission_link queued;
    uint32_t source;
};

struct admission {
    uint32_t count;
    struct admission_list all;   /* all entries, oldest first */
    struct admission_list queue; /* handshakes that wait for a later turn */
    uint64_t turn_ns;            /* the time spent on handshakes in this loop turn */
    uint16_t source_counts[ADMISSION_SOURCES_COUNT];
};

/* Adds the entry of an accepted connection. The caller keeps the count below 65,536. */
void admission_add(struct admission *admission, struct admission_entry *entry,
                   const struct uv_tcp_s *tcp);
/* Removes an entry. Does nothing if the entry has not been added. */
void admission_remove(struct admission *admission, struct admission_entry *entry);
/* Returns the oldest entry of the address that has the most entries. An IPv6 network of 64 bits
 * counts as one address. `admission` must not be empty. */
struct admission_entry *admission_choose_victim(const struct admission *admission);

/* Returns whether the entry's handshake may continue now. Otherwise the entry is queued, and the
 * caller stops reading from the connection until admission_dequeue() returns the entry. */
bool admission_may_continue(struct admission *admission, struct admission_entry *entry);
/* Calls tls_handshake(), and charges its time to this turn. */
enum tls_state admission_handshake(struct admission *admission, struct tls *tls);
void admission_begin_turn(struct admission *admission);
/* Returns the entry that has waited longest, or NULL if the queue is empty or this turn's time for
 * handshakes is used up. */
struct admission_entry *admission_dequeue(struct admission *admission);

static inline bool admission_has_queued(const struct admission *admission)
{
    return admission->queue.first != NULL;
}

#endif
