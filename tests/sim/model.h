/* model.h - a second, deliberately simple implementation of the key/value semantics. Every response
 * and every replica is compared with this sequential model.
 *
 * Role:       Applies the committed entries in order. Provides the expected result of each entry,
 *             the state of each key and lease at any index, and the events of each revision.
 *             Keeps everything in memory.
 * Thread:     pure.
 */

#ifndef TL_SIM_MODEL_H
#define TL_SIM_MODEL_H

#include "trilith/kv/kv_state.h"
#include "trilith/wire/versions.h"
#include "trilith/wire/txn.h"
#include "version_counters.h"

/* The state of a key from one log index until the key's next change. */
struct model_version {
    raft_index index;
    bool exists;
    struct row_header header; /* the row's metadata, without checksums */
    struct buf *value;        /* the value; NULL if the key does not exist */
    const char *content_type;
    raft_index ttl_index; /* the log entry that set the key's expiry time */
    uint64_t ttl_s;       /* the time to live that the key was last given */
    bool is_repeat;       /* true if the write has only repeated the newest lasting version */
};

/* A lease from its grant or from one renewal until the next renewal or its end. */
struct model_lease {
    uint64_t id;
    uint64_t ttl_s;
    uint64_t deadline_us; /* 0 if the lease has ended, but still has keys */
    bool is_revoked;
    char owner[LEASE_OWNER_BYTES_MAX + 1];
    raft_index index;
    /* The log entry that renewed or ended the lease; 0 if there is none yet. */
    raft_index end_index;
    raft_index skipped_index; /* the last tick that has skipped the lease because of a lock */
};

struct model_event {
    uint64_t revision;
    struct bytes key;
    /* The key's state after the event; the value is borrowed from the model. */
    struct model_version row;
    struct model_version previous;
    bool is_expired;
    const char *author;    /* the author of the version, if it is not that of the command */
    uint64_t bytes_before; /* the encoded size of all earlier events */
};

/* A key or lease that was deleted because it expired. */
struct model_expiry {
    bool is_lease;
    raft_index ttl_index; /* the log entry that last set the deadline of the key or lease */
    uint64_t ttl_s;
};

enum model_lock { MODEL_LOCK_NONE, MODEL_LOCK_SHARED, MODEL_LOCK_EXCLUSIVE };

/* The lasting versions of a key. */
struct model_kept {
    struct model_kept_version {
        struct version version;
        struct hash128 value_digest;
    } *all; /* from old to new */
    size_t count;
    size_t capacity;
    uint64_t first_us; /* These four fields are those of struct version_index. */
    uint64_t first_revision;
    uint64_t purged_us;
    struct bytes purged_by;
    uint64_t log_time_us;   /* the time in the header of the index */
    struct hash128 digest;  /* the sum of the index and the values */
    size_t fewest;          /* the fewest versions to which the key was ever trimmed, or 0 */
    raft_index purge_index; /* the last entry that has purged a value of the key */
};

/* A group's rules of versions, its clock and its sweep. */
struct model_lasting {
    struct version_rules rules;
    struct versions_key cursor; /* the decoded rules.cursor, unless that is empty */
    uint64_t clock_us;
    raft_index set_back_index; /* the last entry that has set the clock back */
    uint64_t due_us;           /* the time from which on a pass has work, or 0 */
    struct hash128 rules_digest;
    struct purges purges; /* the list as a group stores it, in which old purges are merged */
    struct hash128 purges_digest;
    struct model_purge {
        raft_index index;
        struct purge purge;
    } *exact_purges; /* all purges that hide values, from old to new */
    size_t exact_purges_count;
    size_t exact_purges_capacity;
    struct hash128 digest; /* the sum of all items, as in struct group_state */
    struct version_counters counters;

    /* The remaining fields describe the entry that is being applied. */
    uint64_t log_time_us;
    uint64_t stamp_us;
    struct bytes author;
    size_t events_first;
    uint64_t work_bytes;
};

struct model_key {
    struct buf *key;
    int locks_count[MODEL_LOCK_EXCLUSIVE + 1]; /* the intents that hold each kind of lock */
    raft_index tried_index; /* the last transaction that has had the key in a deleted range */
    struct model_version *versions;
    size_t versions_count;
    size_t versions_capacity;
    struct model_kept kept;
};

/* The result of one entry, and the group's state after it. */
struct model_step {
    enum entry_type type;
    uint64_t time_us;
    uint64_t origin;         /* the number of the client request that wrote the entry's command */
    struct kv_result result; /* the expected result of the entry's command */
    struct buf *results;     /* the results of a transaction that this entry executed, or NULL */
    uint64_t revision;       /* the group's revision after the entry */
    uint64_t rows_count;
    uint64_t records_count;
    uint64_t formats;
    uint64_t compacted_revision;
    uint64_t lease_time_us;
    uint64_t deadlines_count; /* the number of keys and leases with a deadline */
    uint64_t leases_count;
    /* The earliest expiry time of a key or lease, or UINT64_MAX if nothing expires. */
    uint64_t first_deadline_us;
    uint64_t intents_count;
    uint64_t commits_count;
    uint64_t fence_us;
    uint64_t hold_id;
    bool is_read_only;
    struct bytes message;
    uint64_t clock_us;
    uint64_t attempt_us; /* the start of the attempt of a DECIDE or FINISH, or 0 */
    struct hash128 versions_digest;
};

/* What a tablet stores for an open two-phase commit: a prepared part, or the decision to commit. */
struct model_attempt {
    struct attempt_id id;
    struct buf *prepare; /* a copy of the PREPARE entry; NULL in the record of a commit decision */
    uint8_t flags;       /* the flags of the result of a commit decision */
};

struct model_record {
    struct hash128 key;
    uint64_t sequence; /* the write's sequence number in its session; 0 without a session */
    uint64_t nonce;
    bool has_moved; /* true if a newer idempotency record has replaced this record */
    struct hash128 fingerprint;
    uint64_t time_us;
    struct kv_result result;
};

struct model {
    struct model_key *keys;
    size_t keys_count;
    struct model_step *steps; /* the result of each log entry; steps[i] belongs to index i + 1 */
    size_t steps_count;
    size_t steps_capacity;
    struct model_record *records; /* the idempotency records, oldest first */
    size_t records_count;
    size_t records_capacity;
    size_t records_first; /* the position of the oldest idempotency record that is not evicted */
    uint64_t revision;
    uint64_t rows_count;
    uint64_t plain_count; /* the number of idempotency records that belong to no session */
    uint64_t sessions_count;
    uint64_t evictions_count;
    uint64_t session_evictions_count;
    uint64_t stale_sequences_count;
    uint64_t copied_sessions_count;
    uint64_t idempotent_retries_count;
    uint64_t formats;
    uint64_t compacted_revision;
    uint64_t lease_time_us;
    struct hash128 entry_hash;  /* the hash of the entry that is being applied */
    struct model_lease *leases; /* all grants and renewals of leases, in log order */
    size_t leases_count;
    size_t leases_capacity;
    size_t leases_first; /* the position in `leases` before which all leases have ended */
    struct model_event *events;
    size_t events_count;
    size_t events_capacity;
    uint64_t events_bytes;
    struct model_expiry *expiries; /* the keys and leases that the last entry expired */
    size_t expiries_count;
    size_t expiries_capacity;
    struct model_attempt *intents;
    size_t intents_count;
    size_t intents_capacity;
    struct model_attempt *commits;
    size_t commits_count;
    size_t commits_capacity;
    size_t parts_bytes; /* the total size of the parts of all intents */
    char **texts;       /* content types and recorded results */
    size_t texts_count;
    size_t texts_capacity;
    uint64_t restored_us; /* the log time at which a restore was sealed, or 0 */
    uint64_t fence_us;
    uint64_t hold_id;
    bool is_read_only;
    struct bytes message; /* the message of a read-only group */
    struct model_lasting lasting;
};

/* The expected outcome of a transaction across tablets. The caller releases the buffers. */
struct model_prediction {
    struct kv_result result;
    /* The encoded results of the executed operations, without the revisions of writes. */
    struct buf *results;
    bool may_write;
    uint32_t writes_count;
    struct model_write {
        struct bytes key;
        struct buf *value; /* the written value; NULL for a deletion */
        uint64_t ttl_s;
    } writes[TXN_LIST_MAX];
};

void model_init(struct model *model);
void model_deinit(struct model *model);

/* Applies the next entry. Returns TL_ERR_CORRUPT if its payload cannot be decoded. */
enum tl_err model_apply(struct model *model, const struct buf *entry);

/* Returns the model's record of a key, or NULL. */
struct model_key *model_key_of(const struct model *model, struct bytes key);
/* Returns the key's version at `index`, or NULL if the key was not written until then. */
const struct model_version *model_find(const struct model *model, struct bytes key,
                                       raft_index index);
const struct model_step *model_step(const struct model *model, raft_index index);
/* Returns the lease as of `index`, or NULL if it does not exist then. */
const struct model_lease *model_find_lease(const struct model *model, uint64_t id,
                                           raft_index index);
/* Returns the number of the first event above `revision`, or events_count. */
size_t model_events_after(const struct model *model, uint64_t revision);
/* Returns whether a stored row's header matches the model's version of the key. */
bool model_has_header(const struct model_version *version, const struct row_header *header);
/* Returns the stored form of a version that exists. The caller releases it. */
struct buf *model_encode_row(struct bytes key, const struct model_version *version);
/* Returns the digest of the current rows, as in struct group_state. */
struct hash128 model_rows_digest(const struct model *model);
/* Returns the kind of lock that a command needs on the key. */
enum model_lock model_lock_needed(const struct command *command, struct bytes key);
/* Computes the outcome of a transaction across tablets, without changing `models`, which is indexed
 * by tablet. The tablet that records the decision is read as it was before its last entry. */
void model_predict(const struct model *models, raft_group home, const struct command *command,
                   struct model_prediction *out_prediction);

/* Returns whether the value with this revision is among the key's lasting versions. */
bool model_keeps_value(const struct model_key *key, uint64_t revision);
/* Returns whether a purge up to `index` hides the value that the key had at a revision. */
bool model_hides_value(const struct model *model, struct bytes key, uint64_t revision,
                       raft_index index);
/* Returns whether those purges hide a part of the event that the filter selects. */
bool model_hides_event(const struct model *model, const struct event_filter *filter,
                       const struct model_event *event, raft_index index);
/* Returns whether a COMMAND_SWEEP would have work at the group's present clock. */
bool model_sweep_is_due(const struct model *model);

/* Returns the array with space for one more item, and doubles its capacity if necessary. */
void *model_grow(void *array, size_t count, size_t *capacity, size_t item_bytes);

#endif
