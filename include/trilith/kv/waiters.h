/* waiters.h - the queue of the clients that wait for a lock.
 *
 * Role:       A lock is an expiring key. Each waiter has an entry, the key LOCK~waiter~ID, which is
 *             attached to the lease ID. The revisions of the entries are their order. COMMAND_LOCK
 *             and COMMAND_UNLOCK maintain the queue, but a client may also write an entry itself
 *             (src/wire/FORMAT.md 21).
 * Thread:     pure.
 */

#ifndef TL_WAITERS_H
#define TL_WAITERS_H

#include "trilith/wire/command.h"

/* These numbers are part of the format. */
#define LOCK_WAITERS_MAX 1024u /* the entries that commands create for one lock */
#define WAITER_TTL_S_MAX 60u   /* the longest time for which a dead waiter delays the others */

/* The names of the entries of one lock. */
struct waiters {
    size_t prefix_bytes;  /* 0 if the lock can have no queue */
    uint64_t first_lease; /* a command gives an entry this id, plus the entry's revision */
    uint8_t key[KEY_BYTES_MAX];
};

/* The exclusive limit of the revisions at which a command can create an entry. */
constexpr uint64_t WAITER_REVISIONS_COUNT = UINT64_C(1) << 45;

/* The most bytes by which the key of an entry is longer than that of its lock. */
constexpr size_t WAITER_SUFFIX_BYTES_MAX = sizeof "~waiter~{999}" - 1 + 20;

void waiters_init(struct waiters *waiters, struct bytes lock, bool has_shards);

/* Returns the key of the entry with this lease, which is valid until the next call. The lock must
 * be able to have a queue. */
struct bytes waiters_key(struct waiters *waiters, uint64_t lease);

static inline struct bytes waiters_prefix(const struct waiters *waiters)
{
    return bytes_make(waiters->key, waiters->prefix_bytes);
}

/* Returns the exclusive end of the keys of all entries, like waiters_key(). */
static inline struct bytes waiters_end(struct waiters *waiters)
{
    return waiters_key(waiters, waiters->first_lease + WAITER_REVISIONS_COUNT);
}

#endif
