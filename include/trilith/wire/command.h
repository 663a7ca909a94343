/* command.h - a client's request in a log entry, and its result.
 *
 * Role:       Encoding of commands and results (src/wire/FORMAT.md 3). A command contains all
 *             inputs of its execution besides the group's state, so the result does not depend on
 *             an option, clock or locale of the node that applies it.
 * Thread:     pure.
 * Ownership:  decoded commands borrow from the payload.
 */

#ifndef TL_COMMAND_H
#define TL_COMMAND_H

#include "trilith/wire/lease.h"

#define IDEMPOTENCY_KEY_BYTES_MAX 64u
#define TXN_BYTES_MAX (1024u * 1024u)
#define TXN_EXTENDED_BYTES_MAX (2u * 1024u * 1024u)

/* These numbers are stored, and must not change. */
enum command_type {
    COMMAND_PUT = 1,
    COMMAND_DELETE = 2,
    COMMAND_APPEND = 3, /* appends bytes; an element if the present value is a JSON array */
    COMMAND_INCR = 4,
    COMMAND_LIST_APPEND =
        5,           /* /keys APPEND: value is one JSON string; the key holds an array of strings */
    COMMAND_TXN = 6, /* value is a transaction (txn.h); it has no key and no condition of its own */
    COMMAND_GET = 7, /* only within a transaction */
    /* The following commands apply to a whole group. They have no key, condition or idempotency
     * key, and may be repeated. */
    COMMAND_MARK = 8, /* raises the group's `formats` to `by` (formats.h) */
    /* The value has the arguments (restore.h). condition_revision is the revision of a group that
     * was never written; at any other revision the command changes nothing. */
    COMMAND_LOAD = 9,
    COMMAND_SEAL = 10,
    /* The following commands need FORMATS_WATCH. Only a touch has a condition. */
    COMMAND_TOUCH = 11,  /* gives an existing key the ttl_s or lease, without a new revision */
    COMMAND_GRANT = 12,  /* creates a lease with ttl_s; if extended, `lease` may be its id */
    COMMAND_RENEW = 13,  /* begins the time to live of `lease` anew */
    COMMAND_REVOKE = 14, /* deletes `lease` and its keys */
    COMMAND_TICK = 15,   /* deletes the keys and leases that are due */
    /* Deletes the first keys in [key, value). Both may be empty, which means no bound. */
    COMMAND_DELETE_RANGE = 16,
    /* Raises the group's compacted_revision to `by`. It is always extended. */
    COMMAND_COMPACT = 17,
};

enum command_condition {
    CONDITION_NONE = 0,
    CONDITION_REVISION = 1, /* If-Match: "<revision>" */
    CONDITION_EXISTS = 2,   /* If-Match: * */
    CONDITION_ABSENT = 3,   /* If-None-Match: * */
};

struct command {
    enum command_type type;
    enum command_condition condition;
    uint64_t condition_revision;
    bool value_is_json; /* value was checked to be one JSON text */
    bool has_idempotency_key;
    struct hash128 idempotency_key; /* hash of the key */
    struct hash128 fingerprint;     /* command_fingerprint(); set by encode */
    int64_t by;                     /* INCR, MARK */
    uint64_t origin;                /* raft_id of the node that received it */
    uint64_t causal_token_us;       /* hybrid time the client has seen; 0 none */
    uint32_t value_bytes_max;       /* the receiving node's limit for the result of appends */
    uint32_t records_max;      /* that node's --idempotency-records, or more; 0 means 262,144 */
    struct bytes key;          /* 1 ... KEY_BYTES_MAX; TXN: empty */
    struct bytes content_type; /* <= CONTENT_TYPE_BYTES_MAX */
    struct bytes value;        /* <= VALUE_BYTES_MAX; TXN: txn_encode() */
    /* Is set if and only if the command sets or checks a deadline or lease, also in its
     * transaction or items. Otherwise the following fields are 0. */
    bool is_timed;
    uint64_t stamp_us; /* the leader's lease clock; see command_set_stamp() */
    /* A put, append, increment or touch has at most one of these two. With neither, a put makes the
     * key permanent, and the others keep its expiry. */
    uint64_t ttl_s; /* <= TTL_S_MAX */
    uint64_t lease;
    struct bytes caller; /* the name of the request's token; <= LEASE_OWNER_BYTES_MAX */
    bool is_admin;       /* the caller may use every lease */
    /* The command needs FORMATS_ETCD, and may use what this header and txn.h call extended. */
    bool is_extended;
};

/* Returns a new ENTRY_COMMAND entry whose payload is the command. Lengths are in range. */
struct buf *command_encode(const struct command *command);
/* Changes the records_max of such an entry before it is proposed. */
void command_set_records_max(struct buf *entry, uint32_t records_max);
/* Sets the stamp of a timed command before it is proposed. stamp_us < LEASE_TIME_LIMIT. */
void command_set_stamp(struct buf *entry, uint64_t stamp_us);
/* Returns whether such an entry is a touch or the renewal of a lease. */
bool command_is_renewal(const struct buf *entry);

/* Decodes a command. Is safe for any bytes: returns TL_OK or TL_ERR_INVALID. */
TL_MUST_CHECK enum tl_err command_decode(struct bytes payload, struct command *out_command);

/* Returns the formats with which the cluster has to be marked before a client may send the command:
 * FORMATS_ETCD, FORMATS_WATCH or 0. */
uint32_t command_required_formats(const struct command *command);

/* Implements entry_formats() for the payload of a command. */
uint32_t command_formats(struct bytes payload);

/* Returns the hash of what the request asks for: type, condition, key, content type, value,
 * `by`, TTL and lease. It does not depend on the node that received the request, or on the time. */
struct hash128 command_fingerprint(const struct command *command);

/* These numbers are stored in records and sent to peers, and must not change. */
enum kv_status {
    KV_CREATED = 1,  /* the key was absent */
    KV_REPLACED = 2, /* the key existed */
    KV_DELETED = 3,
    KV_NOT_FOUND = 4,        /* delete of an absent key */
    KV_CONDITION_FAILED = 5, /* 412; result.revision is the present revision, 0 absent */
    KV_NOT_INTEGER = 6,      /* 409 */
    KV_OVERFLOW = 7,         /* 409 */
    KV_TOO_LARGE = 8,        /* 413: an append would pass value_bytes_max */
    KV_NOT_LIST = 9,    /* an element was to be appended to a value that is not an array of strings,
                         * or bytes that are not JSON to a JSON array */
    KV_KEY_REUSED = 10, /* 409 idempotency_key_reused; not recorded */
    KV_TOO_MANY_RECORDS = 11, /* 429: too many idempotency records; not recorded */
    KV_TXN = 12, /* a transaction was executed; `results` has the result of each operation.
                         * If an operation makes the transaction fail, the transaction has that
                         * operation's status, and `number` is its position in the branch. */
    KV_TXN_TOO_LARGE = 13, /* 413: a transaction would write and return too many bytes */
    KV_FOUND = 14,         /* only for a get within a transaction */
    KV_NO_LEASE = 15,      /* 404: the lease does not exist, or has ended */
    KV_NOT_OWNER = 16,     /* 403: the lease was granted to another token */
};
#define KV_STATUS_LAST KV_NOT_OWNER

/* Returns whether a whole request may have the status. */
static inline bool kv_status_is_valid(enum kv_status status)
{
    return status >= KV_CREATED && status <= KV_STATUS_LAST && status != KV_FOUND;
}

/* Returns whether an idempotency record may contain the status. */
static inline bool kv_status_is_recorded(enum kv_status status)
{
    return kv_status_is_valid(status) && status != KV_KEY_REUSED && status != KV_TOO_MANY_RECORDS;
}

#define KV_RESULT_REPLAYED 1u /* this is the recorded outcome of an earlier request */
#define KV_RESULT_ELSE 2u     /* a condition of the transaction failed: `else` was executed */
#define KV_RESULT_FLAGS_ALL (KV_RESULT_REPLAYED | KV_RESULT_ELSE)
#define KV_RESULT_BYTES 64u /* without the results of a transaction, which follow */

struct kv_result {
    enum kv_status status;
    uint8_t flags;
    /* The key's revision after the write. CONDITION_FAILED: its present one. TXN: the group's. */
    uint64_t revision;
    uint64_t version;
    /* INCR: new value · APPEND, LIST_APPEND: new length in bytes · NO_ROOM: microseconds of log
     * time until records may be evicted for a new one · a repeated PUT or DELETE: entry time of the
     * original. The last two are 0 from a node of an older version · GRANT: the id · RENEW: the TTL
     * · REVOKE, TICK, DELETE_RANGE: the number of deleted keys. */
    int64_t number;
    uint64_t time_us;        /* entry time: the causal token */
    uint64_t group_revision; /* the group's revision after the entry */
    raft_index index;
    /* TXN: its results (txn.h), borrowed. Also empty for a repeated transaction whose results were
     * too large for its record. DELETE_RANGE: the first key of the range that is left, if any. */
    struct bytes results;
    /* The buf that contains `results`. A caller that needs them longer acquires it; if it is NULL,
     * the caller copies them. */
    struct buf *results_buf;
};
/* Appends KV_RESULT_BYTES and the results. */
void kv_result_encode(const struct kv_result *result, struct buf *buf);
TL_MUST_CHECK enum tl_err kv_result_decode(struct reader *reader, struct kv_result *out_result);

#endif
