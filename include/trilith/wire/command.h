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

#include "trilith/wire/command_table.h"
#include "trilith/wire/lease.h"

#define IDEMPOTENCY_KEY_BYTES_MAX 64u
#define SEQUENCE_MAX ((uint64_t)INT64_MAX)
#define COMMAND_CLOCK_US_MAX (UINT64_C(1) << 58) /* about the year 11000 */
#define TXN_BYTES_MAX (1024u * 1024u)
#define TXN_EXTENDED_BYTES_MAX (2u * 1024u * 1024u)

#define RENEW_LEASES_MAX 256u /* the most leases that one COMMAND_RENEW lists */
#define RENEW_NOT_OWNER (-1)  /* the result for a listed lease of another access token */

/* An author is the name of a token, or that name and a certificate's name in parentheses. */
#define AUTHOR_BYTES_MAX (2u * LEASE_OWNER_BYTES_MAX + 3u)

#define PARTNERS_BYTES_MAX (56u * 1024u) /* fits into an entry beside the largest value */

enum command_condition {
    CONDITION_NONE = 0,
    CONDITION_REVISION = 1, /* If-Match: "<revision>" */
    CONDITION_EXISTS = 2,   /* If-Match: * */
    CONDITION_ABSENT = 3,   /* If-None-Match: * */
};

/* How much a COMMAND_DELETE_RANGE deletes. These numbers are stored. */
enum deletion_extent {
    DELETION_STEP = 0,          /* the first keys of the range; the only extent without a format */
    DELETION_WHOLE_OR_STEP = 1, /* the whole range if that fits into one revision, or else a step */
    DELETION_WHOLE = 2,         /* the whole range, or nothing and the status KV_TXN_TOO_LARGE */
    DELETION_LARGE = 3, /* like DELETION_WHOLE, but the events need not fit into one message */
};

#define LOCK_VALUE_BYTES_MAX 4096u /* the largest value of a COMMAND_LOCK */

/* The bits of command.lock_flags. */
enum lock_flag {
    LOCK_HAS_SHARDS = 1,  /* the entries and their leases must belong to the tablet of the key */
    LOCK_MAY_WAIT = 2,    /* a COMMAND_LOCK that cannot take the lock joins the queue */
    LOCK_NEEDS_PLACE = 4, /* a COMMAND_LOCK does nothing if its holder has left the queue */
};

/* Where a COMMAND_LOCK that has not taken the lock has left its client. */
enum waiter_place {
    PLACE_NONE = 0,
    PLACE_NEW = 1,  /* the command has created the entry */
    PLACE_KEPT = 2, /* the command has renewed the entry of an earlier command */
};

struct command {
    enum command_type type;
    /* The format version whose rules apply to the command, or 0 below FORMATS_AUTHORS. With 0,
     * `author` is empty and clock_us is 0. None of the three fields is part of the fingerprint. */
    uint8_t format;
    struct bytes author; /* who has sent the request; empty if anonymous; <= AUTHOR_BYTES_MAX */
    uint64_t clock_us;   /* the leader's wall clock; see command_set_clock() */
    enum deletion_extent extent; /* not part of the fingerprint either */
    /* True if a node has acknowledged the write without a quorum, so that a read-only group must
     * still execute it. It needs FORMATS_READ_ONLY, and is not part of the fingerprint. */
    bool is_tentative;
    enum command_condition condition;
    uint64_t condition_revision;
    bool value_is_json; /* true if `value` has been validated as a single JSON text */
    bool has_idempotency_key;
    struct hash128 idempotency_key; /* hash of the client's Idempotency-Key */
    /* the request's Trilith-Sequence, if the key names a session; 0 for a plain key or no key */
    uint64_t sequence;
    /* the random number that tells copies of a session apart (Trilith-Nonce); 0 if there is none */
    uint64_t nonce;
    /* command_fingerprint(); set by command_encode(), except for a COMMAND_DECIDE */
    struct hash128 fingerprint;
    /* The operand, which depends on the type. It is 0 for the types that are not named here. */
    union {
        int64_t increment;         /* INCR: the amount to add */
        uint64_t format_version;   /* MARK */
        uint64_t compact_revision; /* COMPACT */
        uint64_t tag_tablet;       /* GRANT: the tablet of the lease's tag, or 0 without a tag */
        uint64_t checkpoint_id;    /* HOLD, RELEASE */
        uint64_t items_max;        /* SWEEP: at most SWEEP_ITEMS_MAX */
        uint64_t is_read_only;     /* READ_ONLY: 0 or 1 */
        uint64_t lock_flags;       /* LOCK, UNLOCK: bits of enum lock_flag */
        uint64_t raw_operand;      /* any of these, for code that only encodes or compares it */
    };
    uint64_t origin;          /* raft_id of the node that received the request */
    uint64_t causal_token_us; /* the latest entry time that the client has seen; 0 if none */
    uint32_t value_bytes_max; /* the receiving node's size limit for a value after an append */
    /* Limit of the number of idempotency records: at least the receiving node's
     * --idempotency-records. 0 means 262,144. */
    uint32_t records_max;
    struct bytes key;          /* at most KEY_BYTES_MAX bytes; see enum command_class */
    struct bytes content_type; /* <= CONTENT_TYPE_BYTES_MAX */
    struct bytes value;        /* at most VALUE_BYTES_MAX bytes; txn_encode() for COMMAND_TXN */
    /* True if and only if the command sets or checks a deadline or lease, directly or in its
     * transaction or loaded items. Otherwise the fields from stamp_us to is_first_try are 0. */
    bool is_timed;
    uint64_t stamp_us; /* the leader's lease clock; see command_set_stamp() */
    /* A put, append, increment or touch has at most one of ttl_s and lease. With neither, a put
     * makes the key permanent, and the others keep its expiry. */
    uint64_t ttl_s; /* <= TTL_S_MAX */
    uint64_t lease;
    struct bytes caller; /* name of the request's access token; <= LEASE_OWNER_BYTES_MAX */
    bool is_admin;       /* true if the caller may use every lease */
    /* the names of other tokens whose leases the caller may use; see partners_add() */
    struct bytes partners;
    /* True if the node sends the command again after KV_NOT_OWNER. That result then leaves no
     * idempotency record. */
    bool is_first_try;
    /* True if the command may use the features for etcd's API, which this header and txn.h call
     * "extended". */
    bool is_extended;
    /* True if the command is a compound transaction: an extended transaction that may compare
     * ranges, nest transactions beside other operations, and have long lists (txn.h). */
    bool is_compound;
    bool has_records; /* true if the command is a load, and an item is an idempotency record */
};

/* Returns a new ENTRY_COMMAND entry whose payload is the command. All lengths must be in range. */
struct buf *command_encode(const struct command *command);
/* Changes records_max in an entry from command_encode() before the entry is proposed. */
void command_set_records_max(struct buf *entry, uint32_t records_max);
/* Sets stamp_us in the entry of a command with is_timed, before the entry is proposed. stamp_us
 * must be below LEASE_TIME_LIMIT. */
void command_set_stamp(struct buf *entry, uint64_t stamp_us);
/* Gives the command the newest format that a cluster or group with the version `formats` allows,
 * and the author if that format has one. */
void command_set_format(struct command *command, uint64_t formats, struct bytes author);
/* Sets clock_us in the entry of a command that has a format, before the entry is proposed. */
void command_set_clock(struct buf *entry, uint64_t clock_us);
/* Returns the type byte of a command without checking the command, or 0 if the payload is too
 * short. */
enum command_type command_type_of(struct bytes payload);
/* Returns the `format` of a valid command. */
uint8_t command_format_of(struct bytes payload);

/* Returns how many leases a COMMAND_RENEW names, and the id of one of them. */
static inline uint32_t renew_count(const struct command *command)
{
    return command->lease != 0 ? 1 : (uint32_t)(command->value.count / sizeof(uint64_t));
}

static inline uint64_t renew_lease(const struct command *command, uint32_t i)
{
    return command->lease != 0 ? command->lease
                               : get_u64(command->value.data + i * sizeof(uint64_t));
}

/* Appends a token's name to a list for command.partners. Returns false if the buf is full. */
[[nodiscard]] bool partners_add(struct buf *partners, struct bytes name);
/* Returns whether the caller of a valid command may use the lease. */
bool command_may_use_lease(const struct command *command, const struct lease *lease);

/* Decodes a command from untrusted bytes. Returns TL_OK or TL_ERR_INVALID. */
enum tl_err command_decode(struct bytes payload, struct command *out_command);

/* Returns whether a valid command, and each operation of its transaction, exists in the format
 * version. FORMATS_NONE counts as the oldest version.
 *
 * This rule keeps a new command from the nodes that cannot apply it. The HTTP front end refuses a
 * command that the cluster's version lacks, and a leader proposes no write that its group's version
 * lacks. */
bool command_is_enabled(const struct command *command, uint64_t formats);

/* Implements entry_formats() for the payload of a command. */
uint32_t command_formats(struct bytes payload);

/* Returns the hash of what the request asks for: type, condition, key, content type, value,
 * operand, TTL and lease. The hash does not depend on the node that received the request, or on the
 * time. */
struct hash128 command_fingerprint(const struct command *command);

/* These numbers are stored in records and sent to peers, and must not change. */
enum kv_status {
    KV_CREATED = 1,  /* the key was absent */
    KV_REPLACED = 2, /* the key existed */
    KV_DELETED = 3,
    KV_NOT_FOUND = 4,        /* delete of an absent key */
    KV_CONDITION_FAILED = 5, /* HTTP 412; result.revision is the key's revision, 0 if absent */
    KV_NOT_INTEGER = 6,      /* HTTP 409: increment of a value that is not an integer */
    KV_OVERFLOW = 7,         /* HTTP 409: the increment would overflow */
    KV_TOO_LARGE = 8,        /* HTTP 413: an append would exceed value_bytes_max */
    /* An element was to be appended to a value that is not an array of strings, or bytes that are
     * not JSON to a JSON array. */
    KV_NOT_LIST = 9,
    /* HTTP 409: the idempotency key was used for a different request; not recorded */
    KV_KEY_REUSED = 10,
    KV_TOO_MANY_RECORDS = 11, /* HTTP 429: too many idempotency records; not recorded */
    /* A transaction was executed, and `results` has the result of each operation. If an operation
     * makes the transaction fail, the transaction has that operation's status instead, and
     * failed_position is the operation's position in the branch. */
    KV_TXN = 12,
    KV_TXN_TOO_LARGE = 13,  /* HTTP 413: a transaction would write and return too many bytes */
    KV_FOUND = 14,          /* only for a get within a transaction */
    KV_NO_LEASE = 15,       /* HTTP 404: the lease does not exist, or has ended */
    KV_NOT_OWNER = 16,      /* HTTP 403: the lease was granted to another access token */
    KV_STALE_SEQUENCE = 17, /* HTTP 409: the session has a later request; not recorded */
    /* The following four statuses are not recorded, and no client gets them. */
    KV_LOCKED = 18,   /* a lock or a hold has refused the command, which has had no effect */
    KV_PREPARED = 19, /* a PREPARE has stored its intent; `results` has the votes */
    KV_FENCED = 20,   /* a DECIDE or RESOLVE has found that the attempt cannot commit any more */
    KV_TOO_MANY_ATTEMPTS = 21, /* the tablet has reached its limit of intents or commit records */
    /* HTTP 409: the session has a request with this sequence and another nonce; not recorded */
    KV_SESSION_COPIED = 22,
    /* HTTP 409: the group is read-only, and `results` has its message; not recorded */
    KV_READ_ONLY = 23,
};
#define KV_STATUS_LAST KV_READ_ONLY

/* Returns whether the status is valid as the result of a whole command. */
static inline bool kv_status_is_valid(enum kv_status status)
{
    return status >= KV_CREATED && status <= KV_STATUS_LAST && status != KV_FOUND;
}

/* Returns whether the status is one that no client gets. */
static inline bool kv_status_is_internal(enum kv_status status)
{
    return status >= KV_LOCKED && status <= KV_TOO_MANY_ATTEMPTS;
}

/* Returns whether an idempotency record may contain the status. */
static inline bool kv_status_is_recorded(enum kv_status status)
{
    return kv_status_is_valid(status) && status != KV_KEY_REUSED && status != KV_TOO_MANY_RECORDS &&
           status < KV_STALE_SEQUENCE;
}

#define KV_RESULT_REPLAYED 1u  /* the recorded result of an earlier request */
#define KV_RESULT_ELSE 2u      /* a condition of the transaction failed: `else` was executed */
#define KV_RESULT_COMMITTED 4u /* the attempt of a DECIDE or RESOLVE has a commit record */
#define KV_RESULT_FLAGS_ALL (KV_RESULT_REPLAYED | KV_RESULT_ELSE | KV_RESULT_COMMITTED)
#define KV_RESULT_BYTES 64u /* encoded size, excluding the results of a transaction */

struct kv_result {
    enum kv_status status;
    uint8_t flags;
    /* The key's revision after the write; for KV_CONDITION_FAILED its current revision; for KV_TXN
     * the group's revision. */
    uint64_t revision;
    union {
        uint64_t version;
        uint64_t place; /* a LOCK with KV_CONDITION_FAILED: enum waiter_place */
    };
    /* One number, which depends on the command and on the status. */
    union {
        int64_t new_value;         /* INCR */
        uint64_t new_length;       /* APPEND, LIST_APPEND: the length of the value in bytes */
        uint64_t original_time_us; /* a retried PUT or DELETE: the entry time of the original */
        uint64_t lease_id;         /* GRANT; a LOCK that waits: the entry ahead, or 0 */
        uint64_t ttl_s;            /* RENEW of one lease */
        uint64_t deleted_count;    /* the keys, commit records (FORGET) or values (PURGE) */
        uint64_t rule_conflict;    /* a refused RULE: enum rule_conflict */
        uint64_t intents_count;    /* HOLD, RELEASE */
        /* A failed transaction: the position in its branch of the operation that has failed, or
         * TXN_FAILED_IN_CONDITIONS. */
        int64_t failed_position;
        uint64_t retry_after_us; /* KV_TOO_MANY_RECORDS: log time until a record may be evicted */
        uint64_t fence_us;       /* KV_FENCED */
        uint64_t raw_number; /* any of these, for code that only encodes, copies or compares it */
    };
    uint64_t time_us;        /* time of the log entry, which is the client's causal token */
    uint64_t group_revision; /* the group's revision after the entry */
    raft_index index;
    /* Borrowed. For a transaction, the results of its operations (txn.h); empty for a retry if they
     * were too large for the idempotency record. For DELETE_RANGE and PURGE, the first remaining
     * key of the range, if any. For a RENEW of a list, an i64 for each lease: its TTL, 0 if it does
     * not exist, or RENEW_NOT_OWNER. */
    struct bytes results;
    /* The buf that contains `results`, or NULL. To keep the results, a caller acquires this buf, or
     * copies them if it is NULL. */
    struct buf *results_buf;
};
/* Appends the encoded result to `buf`: KV_RESULT_BYTES bytes, then result->results. */
void kv_result_encode(const struct kv_result *result, struct buf *buf);
/* Returns whether the status, the flags and the results fit each other. */
bool kv_result_is_valid(const struct kv_result *result);
enum tl_err kv_result_decode(struct reader *reader, struct kv_result *out_result);

#endif
