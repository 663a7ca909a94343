/* row.h - rows, idempotency records, group state and table keys: their encodings and checks.
 *
 * Role:       Implements src/wire/FORMAT.md 4 and 5. The memtable and the table contain the same
 *             bytes. An "env key" is a key of the table's LMDB environment.
 * Thread:     pure.
 */

#ifndef TL_ROW_H
#define TL_ROW_H

#include "trilith/base/codec.h"
#include "trilith/wire/entry.h"

#define KEY_BYTES_MAX 4096u
#define SHORT_KEY_BYTES_MAX 480u /* the limit in the older APIs, and of the prefix of a right */
#define VALUE_BYTES_MAX (2u * 1024u * 1024u)
#define CONTENT_TYPE_BYTES_MAX 255u

/* Returns the bytes of a key that count like a value against the limits of one revision. The limit
 * of the number of writes already covers short keys. */
static inline size_t key_excess_bytes(size_t key_bytes)
{
    return key_bytes > SHORT_KEY_BYTES_MAX ? key_bytes - SHORT_KEY_BYTES_MAX : 0;
}

#define ROW_FORMAT 1u
#define ROW_HEADER_BYTES 96u

/* The expiry of a row (lease.h). At most one field is not 0; if both are 0, the row is
 * permanent. */
struct expiry {
    uint64_t deadline_us;
    uint64_t lease;
};

static inline bool expiry_is_set(struct expiry expiry)
{
    return (expiry.deadline_us | expiry.lease) != 0;
}

/* Decoded header of a row. The encoded row is this header, the content type, the value. */
struct row_header {
    uint8_t flags;    /* 0; reserved */
    uint64_t time_us; /* entry time of the last write */
    uint64_t origin;  /* raft_id of the node that received the write; 0 if unknown */
    uint64_t create_revision;
    uint64_t revision; /* revision of the last write */
    uint64_t version;  /* 1 at creation, incremented by each write */
    struct expiry expiry;
    uint32_t value_bytes;
    uint16_t content_type_bytes;
    uint64_t key_checksum;   /* env_key_checksum(), or 0 if the row has none */
    uint64_t value_checksum; /* hash_checksum of the value */
    /* checksum of the fields above and the content type; set by row_encode_head() */
    uint64_t header_checksum;
    /* The seconds until the row expires, or 0 if it is permanent. This field is not stored. It is
     * set for the rows of scans and fetches. */
    uint64_t ttl_s;
};

/* Returns the size of the whole row. */
static inline size_t row_bytes(const struct row_header *header)
{
    return ROW_HEADER_BYTES + header->content_type_bytes + header->value_bytes;
}

/* Writes the row's header and the content type at `at`. The caller writes the value after them.
 * Sets header->header_checksum. */
void row_encode_head(struct row_header *header, struct bytes content_type, uint8_t *at);

/* Decodes the header of `row`, which contains at least header and content type, and checks its
 * format and checksum; with `is_whole` also that row.count is the length of the row. Returns TL_OK,
 * TL_ERR_CORRUPT or TL_ERR_NEWER_FORMAT. */
enum tl_err row_decode(struct bytes row, bool is_whole, struct row_header *out_header);
/* Decodes the header of a row that has passed row_decode() before, and checks only its lengths. */
enum tl_err row_decode_again(struct bytes row, struct row_header *out_header);

/* Returns whether env_key_is_valid() compares the key of this row with a checksum. Accepts
 * untrusted bytes. */
bool row_has_key_checksum(struct bytes row);

/* These functions return borrowed parts of a whole row that has passed row_decode(). */
struct bytes row_content_type(struct bytes row, const struct row_header *header);
struct bytes row_value(struct bytes row, const struct row_header *header);

/* Returns whether the value's bytes match header->value_checksum. */
bool row_value_is_valid(struct bytes row, const struct row_header *header);

/* Returns the row's contribution to the group's digest: XXH3-128(key, encoded header). `key` is the
 * user's key, without the kind byte. */
struct hash128 row_element(struct bytes key, struct bytes row);

/* Keys of the table and of the memtable ("env keys") begin with a byte for their kind. The comment
 * of each kind reads: rest of the key -> value. */
#define ENV_KEY_BYTES_MAX (10u + KEY_BYTES_MAX) /* the longest key: the deadline item of a row */
enum env_key_kind {
    /* A part of a long env key. Only a table's file has this kind (src/store/FORMAT.md 3). */
    ENV_KEY_SEGMENT = 'l',
    ENV_KEY_META = 'm', /* nothing -> struct group_state */
    /* The values of these two kinds begin with env_key_checksum() (attempt.h). */
    ENV_KEY_INTENT = 'n',   /* id of an attempt -> intent */
    ENV_KEY_COMMIT = 'o',   /* id of an attempt -> commit record */
    ENV_KEY_VERSIONS = 'p', /* rules, an index or a kept value -> row (versions.h) */
    ENV_KEY_QUEUE = 'q',    /* u64 big-endian sequence -> struct queue_item */
    ENV_KEY_ROW = 'r',      /* the user's key -> row */
    ENV_KEY_RECORD = 's',   /* 16-byte hash of an idempotency key -> struct record */
    /* The values of the following kinds begin with env_key_checksum(). */
    ENV_KEY_DEADLINE = 't',  /* time, and the key of a row or lease -> checksum only (lease.h) */
    ENV_KEY_LEASE = 'u',     /* id -> lease; id and an attached user key -> checksum only */
    ENV_KEY_HISTORY = 'v',   /* revision and part -> events (event.h) */
    ENV_KEY_DELETIONS = 'w', /* revision and part -> events of deletions, without rows */
};

/* Returns whether the value of a key that is not empty is encoded as a row. */
static inline bool env_key_has_row(struct bytes env_key)
{
    return env_key.data[0] == ENV_KEY_ROW || env_key.data[0] == ENV_KEY_VERSIONS;
}

/* Builds an env key from the kind byte and `rest` in out_buffer, and returns it. `rest` has at most
 * KEY_BYTES_MAX bytes. */
struct bytes env_key_make(enum env_key_kind kind, struct bytes rest,
                          uint8_t out_buffer[ENV_KEY_BYTES_MAX]);

/* Returns the checksum of an env key, which is stored in the key's value. The result is never 0. */
uint64_t env_key_checksum(struct bytes env_key);

/* Returns whether `env_key` can be the key of `value`: its kind and length are possible, and it
 * matches the key checksum if the value has one. Accepts untrusted bytes. */
bool env_key_is_valid(struct bytes env_key, struct bytes value);

/* An idempotency record: the stored result of a request with an Idempotency-Key. */
#define RECORD_FORMAT 1u
#define RECORD_BYTES 96u               /* encoded size, excluding the results of a transaction */
#define RECORD_RESULTS_BYTES_MAX 1024u /* the limit of the results of a transaction */
#define RECORD_BYTES_MAX (RECORD_BYTES + KEY_BYTES_MAX)
struct record {
    /* hash of the request; a different request with this idempotency key is refused */
    struct hash128 fingerprint;
    uint64_t key_checksum; /* env_key_checksum(), or 0 if the record has none */
    uint64_t position;     /* the record's position in the eviction queue */
    uint64_t sequence;     /* sequence number of the session's latest request; 0 for a plain key */
    uint64_t nonce;        /* nonce of that request; 0 if it had none */
    uint64_t time_us;      /* entry time of the request, or of the latest refusal of a copy */
    uint8_t status;        /* enum kv_status */
    uint8_t result_flags;  /* struct kv_result.flags */
    uint64_t revision;
    uint64_t version;
    union {
        uint64_t raw_number;       /* struct kv_result.raw_number */
        uint64_t original_time_us; /* a PUT or DELETE with a nonce: the entry time of the request */
    };
    /* a transaction's results, or the key at which a range deletion continues; borrowed */
    struct bytes results;
};
static inline size_t record_bytes(const struct record *record)
{
    return RECORD_BYTES + record->results.count;
}
/* Returns the time in the record's queue item. The time of a session is rounded up by less than
 * RECORD_QUEUE_STEP_US, so that most writes in the session leave the item unchanged. */
#define RECORD_QUEUE_STEP_US (UINT64_C(1) << 20)
static inline uint64_t record_queue_time_us(const struct record *record)
{
    return record->time_us | (record->sequence != 0 ? RECORD_QUEUE_STEP_US - 1 : 0);
}
/* Encodes the record into out_bytes, which must have space for record_bytes(record). */
void record_encode(const struct record *record, uint8_t *out_bytes);
enum tl_err record_decode(struct bytes source, struct record *out_record);
/* Returns the contribution of an idempotency record, lease, intent or commit record to the group's
 * records_digest. `env_key` is the whole key, with the kind byte. */
struct hash128 record_element(struct bytes env_key, struct bytes record);

/* The value of an ENV_KEY_QUEUE key: the key and the time of a record, so that eviction can decide
 * about the oldest record without reading it. */
#define QUEUE_ITEM_BYTES 32u
struct queue_item {
    struct hash128 key; /* the record's key hash */
    uint64_t time_us;   /* record_queue_time_us() */
};
void queue_item_encode(const struct queue_item *item, uint8_t out_bytes[QUEUE_ITEM_BYTES]);
enum tl_err queue_item_decode(struct bytes source, struct queue_item *out_item);

/* The group's state at an applied index. It is kept with a frozen memtable, and stored as the value
 * of ENV_KEY_META. */
#define GROUP_STATE_FORMAT 1u
#define GROUP_STATE_CONF_BYTES_MAX 32768u
#define READ_ONLY_MESSAGE_BYTES_MAX 200u
#define GROUP_STATE_BYTES_MAX (256u + READ_ONLY_MESSAGE_BYTES_MAX + GROUP_STATE_CONF_BYTES_MAX)
struct group_state {
    raft_index index; /* index of the last applied entry */
    raft_term term;
    uint64_t time_us;
    struct hash128 chain_hash;
    uint64_t revision; /* the group's revision; initially 1, or 0 in a tablet */
    uint64_t rows_count;
    struct hash128 rows_digest;
    struct hash128 records_digest;
    uint64_t records_first;   /* first position in the eviction queue of idempotency records */
    uint64_t records_next;    /* next position; equal to records_first if no records exist */
    uint64_t formats;         /* the format version that the group may use (formats.h) */
    uint64_t lease_time_us;   /* the highest stamp of the lease clock */
    uint64_t deadlines_count; /* number of deadlines of keys and leases */
    uint64_t leases_count;
    /* etcd's API refuses to read below this revision. */
    uint64_t compacted_revision;
    uint64_t record_holes_count;  /* positions in the queue whose item has moved to the end */
    uint64_t sessions_count;      /* records that belong to sessions */
    uint64_t records_restored_us; /* log time of a restore's seal; 0 if there was none */
    uint64_t intents_count;
    uint64_t commits_count; /* number of commit records */
    uint64_t fence_us;      /* the start time below which no attempt can commit in this tablet */
    uint64_t hold_id;       /* the checkpoint that holds the tablet, or 0 */
    /* These three fields are 0 below FORMATS_AUTHORS. */
    struct hash128 versions_digest;
    uint64_t clock_us;     /* the time of a new version, from the stamps of the leaders */
    uint64_t sweep_due_us; /* the clock_us from which on a sweep has work, or 0 */
    /* These three fields are 0 below FORMATS_READ_ONLY. */
    bool is_read_only;
    uint8_t message_bytes; /* 0 unless is_read_only */
    uint8_t message[READ_ONLY_MESSAGE_BYTES_MAX];
};
/* Returns what the operator has told the clients of a read-only group. */
static inline struct bytes group_state_message(const struct group_state *state)
{
    return bytes_make(state->message, state->message_bytes);
}
static inline uint64_t group_state_records_count(const struct group_state *state)
{
    return state->records_next - state->records_first - state->record_holes_count;
}
/* Returns whether the counters of the idempotency records are consistent with each other. */
bool group_state_records_are_valid(const struct group_state *state);
/* Returns whether the state was written in a format below FORMATS_OLDEST. Such a state decodes if
 * it has FORMATS_NONE, but unlike that of a new table it has applied entries. */
bool group_state_is_too_old(const struct group_state *state);
/* Encodes state and configuration (opaque bytes, may be empty) with a checksum over both. */
size_t group_state_encode(const struct group_state *state, struct bytes conf,
                          uint8_t out_bytes[GROUP_STATE_BYTES_MAX]);
enum tl_err group_state_decode(struct bytes source, struct group_state *out_state,
                               struct bytes *out_conf);
/* Returns a digest of all fields. Equal logs give equal digests at equal indexes. */
struct hash128 group_state_digest(const struct group_state *state);

#endif
