/* admission.h - limits for the connections of a port that have not authenticated.
 *
 * Role:       Anyone can open such connections, so they must not use up the resources of others.
 *             This module limits their time on the loop thread, decides whose turn it is, and
 *             chooses the connection to close when they are too many or too large. Without a limit
 *             on time, a burst of TLS handshakes would delay heartbeats and cause an election.
 * Thread:     the loop thread.
 * Ownership:  an entry is a field of its connection. Zeroed structs are valid and empty.
 * Limits:     Preauth connections get ADMISSION_TURN_NS of each turn. After a burst of
 *             ADMISSION_BURST_NS, they get ADMISSION_SHARE_PERCENT of the elapsed time. The time of
 *             a connection that authenticates is refunded, so the share does not limit legitimate
 *             clients.
 */

#ifndef TL_ADMISSION_H
#define TL_ADMISSION_H

#include "trilith/net/listener.h"

#include "trilith/base/list.h"

#define ADMISSION_TURN_NS 1000000u
#define ADMISSION_BURST_NS 500000000u
#define ADMISSION_SHARE_PERCENT 15u
/* The limit of accepted connections in one turn. Their rate has no limit, because the backlog would
 * then overflow for all addresses alike. */
#define ADMISSION_TURN_ACCEPTS_MAX 16u
#define ADMISSION_SOURCES_COUNT 1024u /* number of sources to which addresses are hashed */
/* The number of times that an entry is queued ahead of the others of its address. That suffices for
 * a handshake and a first request. */
#define ADMISSION_EARLY_STEPS 8u
#define ADMISSION_KINDS_COUNT 3u

struct uv_stream_s;
struct uv_tcp_s;

struct admission_link {
    struct admission_link *previous;
    struct admission_link *next;
    bool is_linked;
};

TL_LIST(admission_list, admission_link);

/* The queued entries of one address and one kind. */
struct admission_queue {
    struct admission_list entries;
    struct admission_link ready; /* the link in admission->ready, while there are entries */
};

/* The entries of one address. An IPv6 network of 64 bits counts as one address. */
struct admission_source {
    uint32_t count;
    struct admission_queue queues[ADMISSION_KINDS_COUNT];
};

struct admission_entry {
    struct admission_source *source;
    /* A class of connections, below ADMISSION_KINDS_COUNT. The owner may change it while the entry
     * is not queued. */
    uint32_t kind;
    struct admission_link listed;  /* the link in admission->all */
    struct admission_link holding; /* the link in admission->holders, while `bytes` is not 0 */
    struct admission_link queued;  /* the link in source->queues[kind] */
    size_t bytes;                  /* the connection's memory */
    uint64_t used_ns;              /* the time that has been charged to the entry */
    uint64_t steps_count;          /* the number of times that the entry has been queued */
};

struct admission {
    uint32_t count;
    size_t bytes;                  /* the memory of all entries */
    struct admission_list all;     /* all entries, oldest first */
    struct admission_list holders; /* the entries that have memory, in the order of its first use */
    struct admission_list ready;   /* the queues that are not empty, which take turns */
    uint64_t turn_ns;              /* the time that has been charged in this turn */
    uint64_t debt_ns;              /* the charged time that the share has not covered yet */
    uint64_t turn_began_ns;
    uint32_t turn_accepts_count;
    uint32_t postponed_count;
    struct uv_stream_s *postponed[LISTEN_SOCKETS_MAX]; /* listeners that wait for the next turn */
    struct admission_source sources[ADMISSION_SOURCES_COUNT];
};

/* ---- entries ---- */

/* Adds the entry of an accepted connection. */
void admission_add(struct admission *admission, struct admission_entry *entry,
                   const struct uv_tcp_s *tcp);
/* Removes an entry. Does nothing if the entry has not been added. */
void admission_remove(struct admission *admission, struct admission_entry *entry);
/* Removes the entry of a connection that has authenticated, and refunds the entry's time. */
void admission_admit(struct admission *admission, struct admission_entry *entry);

static inline bool admission_contains(const struct admission_entry *entry)
{
    return entry->listed.is_linked;
}

void admission_set_bytes(struct admission *admission, struct admission_entry *entry, size_t bytes);
/* Returns the oldest entry of the address that has the most entries, or NULL if there is none. */
struct admission_entry *admission_choose_victim(const struct admission *admission);
/* Chooses in the same way among the entries that have memory. */
struct admission_entry *admission_choose_holder(const struct admission *admission);

/* ---- time ---- */

/* Begins a turn of the loop. now_ns is the time of a monotonic clock. */
void admission_begin_turn(struct admission *admission, uint64_t now_ns);
/* Charges CPU time that the loop thread has spent on a connection, even if its entry has been
 * removed meanwhile. With elapsed time, other processes could use up the preauth share. */
void admission_charge(struct admission *admission, struct admission_entry *entry, uint64_t ns);
/* Queues an entry that has work to do, unless it is queued already. The queues of all addresses and
 * kinds take turns. In a queue the newest entry is first, so that some connections complete in time
 * even under overload. An entry that has had ADMISSION_EARLY_STEPS is last. */
void admission_enqueue(struct admission *admission, struct admission_entry *entry);
/* Returns whether the entry may do its work now. Otherwise the entry is queued. */
bool admission_may_continue(struct admission *admission, struct admission_entry *entry);
/* Returns the next queued entry, or NULL if there is none or the time is used up. */
struct admission_entry *admission_dequeue(struct admission *admission);

static inline bool admission_has_time(const struct admission *admission)
{
    return admission->turn_ns < ADMISSION_TURN_NS && admission->debt_ns < ADMISSION_BURST_NS;
}

static inline bool admission_has_queued(const struct admission *admission)
{
    return admission->ready.first != NULL;
}

/* Returns whether the next turn will continue an entry or a listener, however soon it begins. */
static inline bool admission_has_work(const struct admission *admission)
{
    return admission->postponed_count > 0 ||
           (admission_has_queued(admission) && admission->debt_ns < ADMISSION_BURST_NS);
}

/* ---- accepting ----
 *
 * Before version 1.45, libuv reports connections until the backlog is empty, which makes a turn too
 * long. Later versions report one connection in a turn, so the backlog of a busy node overflows.
 * With these functions, the limit is ADMISSION_TURN_ACCEPTS_MAX in every version. */

/* Returns whether the connection that libuv has reported may be accepted in this turn. Otherwise
 * the listener is postponed; libuv does not poll a listener until that connection is accepted. */
bool admission_may_accept(struct admission *admission, struct uv_stream_s *listener);
/* Returns whether the backlog has another connection that may be accepted in this turn. */
bool admission_may_accept_another(struct admission *admission, const struct uv_stream_s *listener);
/* Returns a postponed listener whose connection the caller must accept now, or NULL. */
struct uv_stream_s *admission_dequeue_listener(struct admission *admission);
/* Accepts the listener's next connection into `tcp`, an initialized handle without a socket.
 * Returns false if that fails, for example because no descriptor is free. */
bool admission_accept(struct uv_stream_s *listener, struct uv_tcp_s *tcp);

#endif
