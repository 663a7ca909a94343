/* lease.h - deadlines and leases, and the items of a table that hold them.
 *
 * Role:       src/wire/FORMAT.md 15. All times are microseconds of the group's lease clock
 *             (src/node/rules/lease_clock.h).
 * Thread:     pure.
 * Ownership:  decoded items borrow from their env key and value.
 */

#ifndef TL_LEASE_H
#define TL_LEASE_H

#include "trilith/wire/row.h"

#define TTL_S_MAX 1000000000u
#define LEASE_TTL_S_MAX UINT64_C(9000000000) /* an extended grant may exceed TTL_S_MAX */
#define LEASE_TIME_LIMIT (UINT64_C(1) << 53) /* every stamp is below it, so no deadline overflows */
#define LEASE_OWNER_BYTES_MAX 64u

/* Returns the deadline for a time to live that begins at now_us. It is later by a 64th of the TTL,
 * because a monotonic clock may run that much too fast. */
uint64_t deadline_of_ttl(uint64_t now_us, uint64_t ttl_s);
/* Is the inverse of deadline_of_ttl(). Rounds up, and returns at least 1. */
uint64_t ttl_of_deadline(uint64_t now_us, uint64_t deadline_us);

/* ---- index items: they have no content besides their env key ---- */

#define INDEX_ITEM_BYTES 8u /* the value: env_key_checksum() */

/* An item of the kind ENV_KEY_DEADLINE. These items are in the order of their times. */
struct deadline {
    uint64_t time_us;
    uint64_t lease;   /* the lease that expires; 0: a key expires */
    struct bytes key; /* empty if a lease expires */
};
struct bytes deadline_key_make(const struct deadline *deadline,
                               uint8_t out_space[ENV_KEY_BYTES_MAX]);
/* Returns false if the env key is not that of a deadline. Is safe for any bytes. */
bool deadline_key_parse(struct bytes env_key, struct deadline *out_deadline);

/* Returns the env key of the lease if `key` is empty. Otherwise returns that of the index item
 * which attaches `key` to the lease. These items follow the lease in the order of their keys. */
#define LEASE_KEY_BYTES 9u
struct bytes lease_key_make(uint64_t id, struct bytes key, uint8_t out_space[ENV_KEY_BYTES_MAX]);
/* Returns false if the env key is not of the kind ENV_KEY_LEASE. Is safe for any bytes. */
bool lease_key_parse(struct bytes env_key, uint64_t *out_id, struct bytes *out_key);

/* Returns the env key of the index item that belongs to a row, or an empty key if the row has
 * neither a deadline nor a lease. */
struct bytes expiry_key_make(struct expiry expiry, struct bytes key,
                             uint8_t out_space[ENV_KEY_BYTES_MAX]);

/* ---- leases ---- */

/* An id that the client does not choose is the first free one from LEASE_ID_FIRST plus some bits of
 * a hash. */
#define LEASE_ID_FIRST (UINT64_C(1) << 52)
#define LEASE_ID_MASK ((UINT64_C(1) << 51) - 1)

static inline bool lease_id_is_generated(uint64_t id)
{
    return id >= LEASE_ID_FIRST && id < 2 * LEASE_ID_FIRST;
}

struct lease {
    uint64_t id;    /* not 0 */
    uint64_t ttl_s; /* 1 ... LEASE_TTL_S_MAX */
    /* 0: the lease has ended, but ticks have not deleted all of its keys yet. */
    uint64_t deadline_us;
    bool is_revoked;    /* the lease has ended by a request, and not by its deadline */
    struct bytes owner; /* the name of the token that was used to grant it; empty: none */
};

#define LEASE_HEAD_BYTES 40u
#define LEASE_BYTES_MAX (LEASE_HEAD_BYTES + LEASE_OWNER_BYTES_MAX)
/* Returns the value of the lease's item, which is in out_space. */
struct bytes lease_encode(const struct lease *lease, uint8_t out_space[LEASE_BYTES_MAX]);
/* Returns TL_OK or TL_ERR_CORRUPT. Is safe for any bytes. */
TL_MUST_CHECK enum tl_err lease_decode(struct bytes env_key, struct bytes value,
                                       struct lease *out_lease);

/* Returns whether a caller with this name may use the lease without being an admin. */
static inline bool lease_is_owned_by(const struct lease *lease, struct bytes name)
{
    return lease->owner.count == 0 || bytes_equal(lease->owner, name);
}

#endif
