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
#define LEASE_TTL_S_MAX UINT64_C(9000000000) /* limit for a grant with is_extended */
/* exclusive limit of lease clock values, so that no deadline overflows */
#define LEASE_TIME_LIMIT (UINT64_C(1) << 53)
#define LEASE_OWNER_BYTES_MAX 64u

/* Returns the deadline for a time to live that begins at now_us. The deadline is extended by a 64th
 * of the TTL, because a monotonic clock may run that much too fast. */
uint64_t deadline_of_ttl(uint64_t now_us, uint64_t ttl_s);
/* Returns the remaining TTL in seconds: the inverse of deadline_of_ttl(), rounded up, at least
 * 1. */
uint64_t ttl_of_deadline(uint64_t now_us, uint64_t deadline_us);

/* ---- index items: table items whose only content is their key ---- */

#define INDEX_ITEM_BYTES 8u /* size of an index item's value, env_key_checksum() */

/* An item of the kind ENV_KEY_DEADLINE. These items are in the order of their times. */
struct deadline {
    uint64_t time_us;
    uint64_t lease;   /* the lease that expires; 0 if a key expires */
    struct bytes key; /* the key that expires; empty if a lease expires */
};
struct bytes deadline_key_make(const struct deadline *deadline,
                               uint8_t out_space[ENV_KEY_BYTES_MAX]);
/* Parses the table key of a deadline from untrusted bytes. Returns false for any other key. */
bool deadline_key_parse(struct bytes env_key, struct deadline *out_deadline);

/* lease_key_make() returns the table key of the lease if `key` is empty, and otherwise the table
 * key of the index item that attaches `key` to the lease. These items sort after the lease, in the
 * order of their keys. */
#define LEASE_KEY_BYTES 9u
struct bytes lease_key_make(uint64_t id, struct bytes key, uint8_t out_space[ENV_KEY_BYTES_MAX]);
/* Parses a table key of the kind ENV_KEY_LEASE from untrusted bytes. Returns false for any other
 * key. */
bool lease_key_parse(struct bytes env_key, uint64_t *out_id, struct bytes *out_key);

/* Returns the table key of the index item that belongs to a row, or an empty key if the row has
 * neither a deadline nor a lease. */
struct bytes expiry_key_make(struct expiry expiry, struct bytes key,
                             uint8_t out_space[ENV_KEY_BYTES_MAX]);

/* ---- leases ---- */

/* Generated lease ids are in [LEASE_ID_FIRST, 2 * LEASE_ID_FIRST), so a double represents them
 * exactly. The upper half of that range is for leases with a tag, whose ids name their tablets. */
#define LEASE_ID_FIRST (UINT64_C(1) << 52)

/* Returns the id at which a grant begins to search for an unused id. `tablet` is that of the
 * lease's tag, or 0 without a tag. */
uint64_t lease_id_make(uint32_t tablet, uint64_t hash);
/* Returns the first of the ids that COMMAND_LOCK gives to the leases of waiters. They lie above all
 * ids that a grant generates for `tablet`, which is 0 without shards. */
uint64_t lease_id_of_waiters(uint32_t tablet);
/* Returns the tablet that any id names, or 0 if it is not the id of a lease with a tag. */
uint32_t lease_id_tablet(uint64_t id);

static inline bool lease_id_is_generated(uint64_t id)
{
    return id >= LEASE_ID_FIRST && id < 2 * LEASE_ID_FIRST;
}

struct lease {
    uint64_t id;    /* not 0 */
    uint64_t ttl_s; /* 1 ... LEASE_TTL_S_MAX */
    /* The time of expiry; 0 if the lease has ended but some of its keys are not deleted yet. */
    uint64_t deadline_us;
    bool is_revoked;    /* true if the lease was ended by a request, and not by its deadline */
    struct bytes owner; /* name of the access token that created the lease; empty if none */
};

#define LEASE_HEAD_BYTES 40u
#define LEASE_BYTES_MAX (LEASE_HEAD_BYTES + LEASE_OWNER_BYTES_MAX)
/* Encodes the value of the lease's table item into out_space, and returns it. */
struct bytes lease_encode(const struct lease *lease, uint8_t out_space[LEASE_BYTES_MAX]);
/* Decodes a lease's table item from untrusted bytes. Returns TL_OK or TL_ERR_CORRUPT. */
enum tl_err lease_decode(struct bytes env_key, struct bytes value, struct lease *out_lease);

/* Returns whether a caller with this name may use the lease without being an admin. */
static inline bool lease_is_owned_by(const struct lease *lease, struct bytes name)
{
    return lease->owner.count == 0 || bytes_equal(lease->owner, name);
}

/* ---- pages: a lease with some of its keys, as the result of a read ---- */

#define LEASE_PAGE_KEYS_MAX 1000u
/* A page with long keys ends at this size, and has fewer keys. */
#define LEASE_PAGE_BYTES_MAX \
    (24u + LEASE_OWNER_BYTES_MAX + LEASE_PAGE_KEYS_MAX * (4u + SHORT_KEY_BYTES_MAX))

struct lease_page {
    struct lease lease; /* only ttl_s and owner; ttl_s is 0 if the lease is unknown or has ended */
    uint64_t remaining_s;
    bool has_more;     /* true if the lease has keys after those of the page */
    struct bytes keys; /* the keys in their order, each for read_block() */
};

/* Appends the beginning of a page. The caller appends the keys with write_block(). */
void lease_page_begin(struct buf *page, const struct lease *lease, uint64_t now_us);
/* Marks the page, which must be at the start of the buf, as having further keys. */
void lease_page_set_more(struct buf *page);
/* Decodes a page from untrusted bytes, which are empty if there is no lease. Returns false if the
 * page is invalid. */
bool lease_page_decode(struct bytes source, struct lease_page *out_page);

/* A listed lease is its id as a u64, followed by a page without keys. */
#define LISTED_LEASE_BYTES_MAX (32u + LEASE_OWNER_BYTES_MAX)
/* Decodes a listed lease like lease_page_decode(), and also sets out_page->lease.id. */
bool listed_lease_decode(struct bytes source, struct lease_page *out_page);

#endif
