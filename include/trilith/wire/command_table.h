/* command_table.h - the types of commands, with one row for each.
 *
 * Role:       The rows define enum command_type, so there is no command without a row. Code that
 *             treats several commands alike asks for their class or a flag; the order of the
 *             numbers means nothing. CONTRIBUTING.md has the steps for adding a command.
 * Thread:     pure.
 */

#ifndef TL_COMMAND_TABLE_H
#define TL_COMMAND_TABLE_H

#include <stdint.h>

/* What a command acts on. The class decides which fields of struct command it may have. */
enum command_class {
    CMD_CLASS_NONE,       /* a type that no log entry may have */
    CMD_CLASS_KEY,        /* the row of `key`; only this class may have a condition */
    CMD_CLASS_RANGE,      /* the keys in [key, value), where an empty bound means no bound */
    CMD_CLASS_TXN,        /* the keys of a transaction */
    CMD_CLASS_LEASE,      /* one or more leases */
    CMD_CLASS_GROUP,      /* the whole group; such a command is safe to repeat */
    CMD_CLASS_ATTEMPT,    /* a transaction across tablets (attempt.h) */
    CMD_CLASS_CHECKPOINT, /* the checkpoint with checkpoint_id, which is not 0 */
    CMD_CLASS_VERSIONS,   /* the lasting versions of some keys (versions.h); it ignores locks */
};

enum command_flag {
    /* The arguments of the command. */
    CMD_KEYED = 1 << 0,       /* It may have an idempotency key. */
    CMD_IN_TXN = 1 << 1,      /* It may be an operation of a transaction. */
    CMD_HAS_VALUE = 1 << 2,   /* `value` is data for the key or the group. */
    CMD_HAS_OPERAND = 1 << 3, /* It has an increment, and its result has a new_value. */
    CMD_HAS_TXN = 1 << 4,     /* `value` contains a transaction; see txn_of_command(). */
    CMD_HAS_STEP = 1 << 5,    /* `value` is a struct attempt_step. */
    CMD_SETS_EXPIRY = 1 << 6, /* It writes a value, and may have either ttl_s or `lease`. */

    /* Its execution. */
    CMD_SHARES_LOCK = 1 << 7,  /* It keeps its key's value, and conflicts only with writers. */
    CMD_READS_RANGE = 1 << 8,  /* It reads keys that it does not name, after a prefetch. */
    CMD_UNBLOCKS = 1 << 9,     /* Requests that wait for locks are checked again after it. */
    CMD_PASSES_HOLD = 1 << 10, /* A tablet executes it while a checkpoint holds the tablet. */

    /* Its admission by a node that is short of something. */
    CMD_PASSES_FULL = 1 << 11,  /* It needs no free space, unless its transaction does. */
    CMD_PASSES_STALL = 1 << 12, /* It is proposed while other writes fail with TL_ERR_STALLED. */
    CMD_RENEWAL = 1 << 13,      /* It prefers a reserved place, so that overload expires no key. */
    CMD_URGENT = 1 << 14,       /* Others wait for it, so it may fall back on a reserved place. */
    CMD_STATE_ONLY = 1 << 15,   /* It changes no item, so it may use nearly all the last reserve. */

    /* The flags of a command that ends locks, a commit record or a hold. If it were refused, these
     * would stay until their recovery. */
    CMD_CLEANUP = CMD_PASSES_HOLD | CMD_PASSES_FULL | CMD_PASSES_STALL | CMD_URGENT,
};

/* X(type, number, name, class, first format version, flags)
 *
 * The numbers are stored and have no gaps. The API shows the names. Once a format version is
 * closed, its rows may change only in ways that affect neither decoding nor results. */
/* clang-format off */
#define COMMAND_TABLE(X)                                                                           \
    X(COMMAND_PUT, 1, "put", CMD_CLASS_KEY, 7,                                                     \
      CMD_KEYED | CMD_IN_TXN | CMD_HAS_VALUE | CMD_SETS_EXPIRY)                                    \
    X(COMMAND_DELETE, 2, "delete", CMD_CLASS_KEY, 7, CMD_KEYED | CMD_IN_TXN | CMD_PASSES_FULL)     \
                                                                                                   \
    /* Appends bytes, or an element if the current value is a JSON array. */                       \
    X(COMMAND_APPEND, 3, "append", CMD_CLASS_KEY, 7,                                               \
      CMD_KEYED | CMD_IN_TXN | CMD_HAS_VALUE | CMD_SETS_EXPIRY)                                    \
                                                                                                   \
    /* Adds `increment` to the integer in the key. */                                              \
    X(COMMAND_INCR, 4, "incr", CMD_CLASS_KEY, 7,                                                   \
      CMD_KEYED | CMD_IN_TXN | CMD_HAS_OPERAND | CMD_SETS_EXPIRY)                                  \
                                                                                                   \
    /* Adds the JSON string `value` to the array of strings in the key, for the /keys API. */      \
    X(COMMAND_LIST_APPEND, 5, "list_append", CMD_CLASS_KEY, 7, CMD_KEYED | CMD_HAS_VALUE)          \
                                                                                                   \
    /* Executes the transaction in `value` (txn.h). */                                             \
    X(COMMAND_TXN, 6, "txn", CMD_CLASS_TXN, 7,                                                     \
      CMD_KEYED | CMD_IN_TXN | CMD_HAS_TXN | CMD_PASSES_FULL)                                      \
                                                                                                   \
    /* Reads a key within a transaction. */                                                        \
    X(COMMAND_GET, 7, "get", CMD_CLASS_NONE, 7, CMD_IN_TXN | CMD_SHARES_LOCK | CMD_PASSES_FULL)    \
                                                                                                   \
    /* Raises the group's format version to format_version (formats.h). */                         \
    X(COMMAND_MARK, 8, "mark", CMD_CLASS_GROUP, 7,                                                 \
      CMD_PASSES_FULL | CMD_PASSES_HOLD | CMD_STATE_ONLY)                                          \
                                                                                                   \
    /* These two commands restore a backup (restore.h). They change nothing unless the group has   \
     * the revision condition_revision, which is that of a group that was never written. */        \
    X(COMMAND_LOAD, 9, "load", CMD_CLASS_GROUP, 7, CMD_HAS_VALUE)                                  \
    X(COMMAND_SEAL, 10, "seal", CMD_CLASS_GROUP, 7, CMD_HAS_VALUE | CMD_PASSES_FULL)               \
                                                                                                   \
    /* Gives an existing key a new ttl_s or lease, without a new revision. */                      \
    X(COMMAND_TOUCH, 11, "touch", CMD_CLASS_KEY, 7,                                                \
      CMD_KEYED | CMD_SHARES_LOCK | CMD_RENEWAL | CMD_PASSES_FULL)                                 \
                                                                                                   \
    /* Creates a lease with ttl_s. If is_extended, `lease` may give its id. Otherwise tag_tablet   \
     * may be the tablet of the lease's tag. */                                                    \
    X(COMMAND_GRANT, 12, "grant", CMD_CLASS_LEASE, 7, CMD_KEYED)                                   \
                                                                                                   \
    /* Restarts the time to live of `lease`. If that is 0, `value` has the ascending ids of up to  \
     * RENEW_LEASES_MAX leases as u64. */                                                          \
    X(COMMAND_RENEW, 13, "renew", CMD_CLASS_LEASE, 7,                                              \
      CMD_KEYED | CMD_RENEWAL | CMD_PASSES_FULL | CMD_PASSES_HOLD)                                 \
                                                                                                   \
    /* Deletes `lease` and its keys. */                                                            \
    X(COMMAND_REVOKE, 14, "revoke", CMD_CLASS_LEASE, 7,                                            \
      CMD_KEYED | CMD_READS_RANGE | CMD_PASSES_FULL)                                               \
                                                                                                   \
    /* Deletes the keys and leases whose deadlines have passed. */                                 \
    X(COMMAND_TICK, 15, "tick", CMD_CLASS_GROUP, 7,                                                \
      CMD_READS_RANGE | CMD_UNBLOCKS | CMD_PASSES_FULL)                                            \
                                                                                                   \
    /* Deletes the range, or a limited number of keys from its start; see `extent`. */             \
    X(COMMAND_DELETE_RANGE, 16, "delete_range", CMD_CLASS_RANGE, 7,                                \
      CMD_KEYED | CMD_IN_TXN | CMD_READS_RANGE | CMD_PASSES_FULL)                                  \
                                                                                                   \
    /* Raises the group's compacted_revision to compact_revision. is_extended is always set. */    \
    X(COMMAND_COMPACT, 17, "compact", CMD_CLASS_GROUP, 7, CMD_PASSES_FULL | CMD_STATE_ONLY)        \
                                                                                                   \
    /* The four steps of two-phase commit. A PREPARE or DECIDE must not be repeated, unless the    \
     * earlier copy was certainly not executed. */                                                 \
    X(COMMAND_PREPARE, 18, "prepare", CMD_CLASS_ATTEMPT, 7,                                        \
      CMD_HAS_STEP | CMD_HAS_TXN | CMD_PASSES_FULL)                                                \
    X(COMMAND_DECIDE, 19, "decide", CMD_CLASS_ATTEMPT, 7,                                          \
      CMD_KEYED | CMD_HAS_STEP | CMD_HAS_TXN | CMD_URGENT | CMD_PASSES_FULL)                       \
    X(COMMAND_FINISH, 20, "finish", CMD_CLASS_ATTEMPT, 7,                                          \
      CMD_HAS_STEP | CMD_UNBLOCKS | CMD_CLEANUP)                                                   \
    X(COMMAND_RESOLVE, 21, "resolve", CMD_CLASS_ATTEMPT, 7, CMD_HAS_STEP | CMD_CLEANUP)            \
                                                                                                   \
    /* Deletes the commit records whose ids are in `value`. */                                     \
    X(COMMAND_FORGET, 22, "forget", CMD_CLASS_ATTEMPT, 7, CMD_CLEANUP)                             \
                                                                                                   \
    /* These two commands begin and end a hold. Like a PREPARE, a HOLD must not be repeated. */    \
    X(COMMAND_HOLD, 23, "hold", CMD_CLASS_CHECKPOINT, 7,                                           \
      CMD_UNBLOCKS | CMD_URGENT | CMD_PASSES_FULL | CMD_STATE_ONLY)                                \
    X(COMMAND_RELEASE, 24, "release", CMD_CLASS_CHECKPOINT, 7,                                     \
      CMD_UNBLOCKS | CMD_CLEANUP | CMD_STATE_ONLY)                                                 \
                                                                                                   \
    /* Sets the rule for the versions of the prefix `key`; see rule_of_command(). */               \
    X(COMMAND_RULE, 25, "rule", CMD_CLASS_VERSIONS, 9, CMD_PASSES_FULL)                            \
                                                                                                   \
    /* Continues a sweep that is due by up to items_max items. With 0, only the clock advances. */ \
    X(COMMAND_SWEEP, 26, "sweep", CMD_CLASS_GROUP, 9, CMD_READS_RANGE | CMD_PASSES_FULL)           \
                                                                                                   \
    /* Deletes the earlier values of a limited number of keys from the start of [key, value). */   \
    X(COMMAND_PURGE, 27, "purge", CMD_CLASS_VERSIONS, 9, CMD_READS_RANGE | CMD_PASSES_FULL)        \
                                                                                                   \
    /* Sets the group's read_only to is_read_only, and its message to `value`. */                  \
    X(COMMAND_READ_ONLY, 28, "read_only", CMD_CLASS_GROUP, 10,                                     \
      CMD_HAS_VALUE | CMD_PASSES_FULL | CMD_PASSES_HOLD | CMD_STATE_ONLY)                          \
                                                                                                   \
    /* Takes the lock `key` for the holder that content_type names, or else lets the holder wait   \
     * (kv/waiters.h). If the holder has the lock or a place already, the command renews that. */  \
    X(COMMAND_LOCK, 29, "lock", CMD_CLASS_KEY, 10, CMD_HAS_VALUE | CMD_READS_RANGE)                \
                                                                                                   \
    /* Releases the lock with condition_revision, or ends the lock or the place of the holder that \
     * content_type names. A lock that is then free goes to the first waiter. */                   \
    X(COMMAND_UNLOCK, 30, "unlock", CMD_CLASS_KEY, 10,                                             \
      CMD_KEYED | CMD_READS_RANGE | CMD_PASSES_FULL)
/* clang-format on */

enum command_type {
#define COMMAND_ENUM(type, number, name, class, first_format, flags) type = number,
    COMMAND_TABLE(COMMAND_ENUM)
#undef COMMAND_ENUM
};

/* The types are numbered from 1 to COMMAND_TYPES_COUNT. */
#define COMMAND_PLUS_ONE(...) +1
enum { COMMAND_TYPES_COUNT = 0 COMMAND_TABLE(COMMAND_PLUS_ONE) };

struct command_row {
    const char *name;
    enum command_class class;
    uint8_t first_format; /* the lowest format version that has the command (formats.h) */
    uint32_t flags;       /* bits of enum command_flag */
};
extern const struct command_row command_rows[COMMAND_TYPES_COUNT + 1];

/* Returns the row of a type, which may come from untrusted bytes. The row of an unknown type has
 * CMD_CLASS_NONE and no flags. */
static inline const struct command_row *command_row(enum command_type type)
{
    return &command_rows[(uint32_t)type <= COMMAND_TYPES_COUNT ? type : 0];
}

static inline bool command_has_flag(enum command_type type, enum command_flag flag)
{
    return (command_row(type)->flags & flag) == flag;
}

#endif
