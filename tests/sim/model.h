/* model.h - the key/value semantics once more, as plainly as possible: the sequential machine every
 * answer and every replica is compared with.
 *
 * Role:       Takes the committed entries in order; says for each what its answer must be, and for
 *             each key and lease what it held at any index, and for each revision its events. Keeps
 *             everything, knows no storage.
 * Thread:     pure.
 */

#ifndef TL_SIM_MODEL_H
#define TL_SIM_MODEL_H

#include "trilith/kv/kv_state.h"
#include "trilith/wire/txn.h"

/* What a key held from an index on. */
struct model_version {
    raft_index index;
    bool exists;
    struct row_header header; /* the checksums are not filled in */
    struct buf *value;        /* NULL when it does not exist */
    const char *content_type; /* the workload sends none; increments make text of absent keys */
    raft_index ttl_index;     /* the entry that has set header.expiry.deadline_us */
    uint64_t ttl_s;           /* with this time to live */
};

/* A lease from its grant or from one renewal until the next renewal or its end. */
struct model_lease {
    uint64_t id;
    uint64_t ttl_s;
    uint64_t deadline_us;
    char owner[LEASE_OWNER_BYTES_MAX + 1];
    raft_index index;
    raft_index end_index; /* the first entry after which it does not hold; 0: it still holds */
};

struct model_event {
    uint64_t revision;
    struct bytes key;
    struct model_version row; /* the values of both rows are borrowed from the key's versions */
    struct model_version previous;
    bool is_expired;
    uint64_t bytes_before; /* the encoded size of all earlier events */
};

/* A key or lease that a tick has deleted. */
struct model_expiry {
    bool is_lease;
    raft_index ttl_index; /* the entry that had set or last renewed its deadline */
    uint64_t ttl_s;
};

struct model_key {
    struct buf *key;
    struct model_version *versions;
    size_t versions_count;
    size_t versions_capacity;
};

/* What one entry came to. */
struct model_step {
    enum entry_type type;
    uint64_t time_us;
    uint64_t origin;         /* of a command: which attempt of the workload wrote it */
    struct kv_result result; /* of a command */
    struct buf *results;     /* of a transaction that was carried out here; else NULL */
    uint64_t revision;       /* of the group, after it */
    uint64_t rows_count;
    uint64_t records_count;
    uint64_t formats;
    uint64_t lease_time_us;
    uint64_t deadlines_count; /* of keys and leases */
    uint64_t leases_count;
    uint64_t first_deadline_us; /* UINT64_MAX: there is none */
};

struct model_record {
    struct hash128 key;
    struct hash128 fingerprint;
    uint64_t time_us;
    struct kv_result result;
};

struct model {
    struct model_key *keys;
    size_t keys_count;
    struct model_step *steps; /* steps[i] is entry i + 1 */
    size_t steps_count;
    size_t steps_capacity;
    struct model_record *records; /* in order of their making */
    size_t records_count;
    size_t records_capacity;
    size_t records_first; /* oldest not evicted yet */
    uint64_t revision;
    uint64_t rows_count;
    uint64_t evictions_count;
    uint64_t idempotent_retries_count;
    uint64_t formats;
    uint64_t marked_revision; /* the revision from which on tables keep the events */
    uint64_t lease_time_us;
    struct hash128 entry_hash;  /* of the entry that is being applied */
    struct model_lease *leases; /* in the order of their indexes */
    size_t leases_count;
    size_t leases_capacity;
    size_t leases_first; /* all earlier ones have ended */
    struct model_event *events;
    size_t events_count;
    size_t events_capacity;
    uint64_t events_bytes;
    struct model_expiry *expiries; /* of the last entry */
    size_t expiries_count;
    size_t expiries_capacity;
};

void model_init(struct model *model);
void model_deinit(struct model *model);

/* Applies the next entry. TL_ERR_CORRUPT: its payload does not decode. */
TL_MUST_CHECK enum tl_err model_apply(struct model *model, const struct buf *entry);

/* The key as of `index`; NULL: never written until then. */
const struct model_version *model_find(const struct model *model, struct bytes key,
                                       raft_index index);
const struct model_step *model_step(const struct model *model, raft_index index);
/* Returns the lease as of `index`, or NULL if it does not exist then. */
const struct model_lease *model_find_lease(const struct model *model, uint64_t id,
                                           raft_index index);
/* Returns the number of the first event above `revision`, or events_count. */
size_t model_events_after(const struct model *model, uint64_t revision);
/* Returns whether the header of a row is that of the version. */
bool model_has_header(const struct model_version *version, const struct row_header *header);

#endif
