/* kv_state.h - the replicated state machine of a data group.
 *
 * Role:       Applies entries in order. The result is a pure function of state, rows and entry: it
 *             does not depend on a clock, random source, locale, address or option, so equal logs
 *             give equal states.
 * Thread:     the loop thread (apply).
 * Errors:     those of kv_table.h; TL_ERR_CORRUPT also for an entry whose payload does not decode
 *             (its chain hash is correct, so the cause is a bug or a newer version), and
 *             TL_ERR_NEWER_FORMAT for a row or record that a newer version wrote. An error leaves
 *             the state unchanged but not the table, which must not be used any more.
 */

#ifndef TL_KV_STATE_H
#define TL_KV_STATE_H

#include "trilith/kv/lock_set.h"
#include "trilith/wire/attempt.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/versions.h"
#include "trilith/store/history.h"
#include "trilith/store/kv_table.h"

/* The limit of a command whose records_max is 0. Stored commands rely on this number. */
#define RECORDS_MAX_IMPLIED 262144u
/* Age after which an idempotency record may be evicted. */
#define RECORD_KEEP_US (5ull * 60 * 1000000)
/* Age after which a group below FORMATS_KEPT_RECORDS evicts a record to make space for another. */
#define RECORD_KEEP_EARLY_US (60ull * 1000000)
#define RECORD_EVICT_MAX 4u     /* maximum number of records that one log entry evicts */
#define KV_ROW_COST_BYTES 2048u /* the cost of a row lookup, expressed as bytes copied */
/* Limits on the keys that one log entry deletes for a range, a lease or expiry: their number, and
 * the total size of their values. */
#define KV_DELETION_KEYS_MAX 1024u
#define KV_DELETION_BYTES_MAX (4u * 1024u * 1024u)
/* The limit of the keys of a range that is deleted as a whole. Their events must also fit into
 * EVENT_REVISION_BYTES_MAX, and at most KV_DELETION_KEYS_MAX of them may have lasting versions. */
#define KV_WHOLE_KEYS_MAX 30000u
/* The limits of a DELETION_LARGE: its keys, and the size of their events without previous rows. An
 * entry is applied in one turn, and each key takes a few microseconds, so higher limits would
 * silence a leader for longer than an election timeout. The limit for lasting versions stays. */
#define KV_LARGE_KEYS_MAX 100000u
#define KV_LARGE_BYTES_MAX (32u * 1024u * 1024u)
/* Limits of a tablet's intents, of the total size of their parts, and of its commit records. */
#define KV_INTENTS_MAX 1024u
#define KV_INTENTS_BYTES_MAX (2u * 1024u * 1024u)
#define KV_COMMITS_MAX 8192u
#define KV_CHANGED_KEYS_BYTES_MAX 16384u /* the size limit of kv_state.changed_keys */
/* A leader's clock that is further behind the group's clock than this has been set back. */
#define KV_CLOCK_TOLERANCE_US (60ull * 1000000)

/* Returns the age up to which the group evicts no idempotency record. The group's format decides
 * and not the command's, because a command without a format can follow the mark in the log, and
 * must not evict the records of other clients. */
static inline uint64_t records_keep_min_us(const struct group_state *group)
{
    return group->formats >= FORMATS_KEPT_RECORDS ? RECORD_KEEP_US : RECORD_KEEP_EARLY_US;
}

/* Returns how many idempotency records the command allows its group. */
static inline uint32_t records_max_of(const struct command *command)
{
    return command->records_max == 0 ? RECORDS_MAX_IMPLIED : command->records_max;
}

/* Returns how many of a group's records may belong to plain keys. The last eighth is reserved for
 * sessions, so that a flood of plain keys does not keep other clients from beginning a session. */
static inline uint64_t records_plain_max(uint64_t records_max)
{
    return records_max - records_max / 8;
}

/* Returns a limit for which records_plain_max() is plain_count. */
static inline uint64_t records_max_for_plain(uint64_t plain_count)
{
    return plain_count + plain_count / 7;
}

/* What the leader that has proposed a COMMAND_PREPARE knows about its request. */
struct intent_source {
    raft_term term; /* the term of the proposal; 0 on other replicas, and after a restart */
    raft_id sender; /* the member that has sent the command */
    uint64_t arrived_ns;
    uint64_t deadline_ns;
    uint16_t tenant;
    size_t bytes; /* the size of the command's entry */
};

/* An intent or a commit record in memory. */
struct kv_attempt {
    struct attempt_item item; /* without the author and the part */
    uint64_t effect_bytes;    /* kv_effect_bytes() of an intent's part; 0 if it was loaded */
    /* The next three fields belong to the caller, which recovers abandoned attempts; initially
     * 0. */
    struct intent_source source;
    uint64_t seen_ns;
    uint64_t recovery_ns;
    struct kv_attempt *next;
    struct kv_attempt *previous;
};

/* The index of a tablet's intents and commit records. It is read-only outside src/kv. */
struct kv_attempts {
    bool is_loaded;           /* false until the items of the table have been indexed */
    struct kv_attempt *first; /* the list in the order in which they were indexed */
    struct kv_attempt *last;
    void *tree; /* the same by kind and id, for tsearch() */
    struct lock_set locks;
    size_t parts_bytes;
    uint64_t effect_bytes; /* the sum over the intents */
};

/* The group's rules of versions in memory. It is read-only outside src/kv. */
struct kv_versions {
    bool is_loaded;             /* false until the item of the table has been read */
    struct buf *row;            /* a copy of that item, or NULL if there are no rules; owned */
    struct version_rules rules; /* borrows from `row` */
};

/* A COMMAND_DELETE_RANGE that was executed, which is one step of a client's deletion. */
struct kv_range_step {
    bool is_executed;
    bool is_last;      /* true if the group has no further keys in the range */
    uint64_t end_hash; /* the hash_checksum() of the range's end */
};

/* Where the walk of a lock's queue may begin (kv_waiters.c). */
struct kv_queue_head {
    struct hash128 name; /* the hash of the queue's name */
    uint64_t revision;   /* a lower bound on the revisions of the entries that commands created */
};
#define KV_QUEUE_HEADS_COUNT 64u

struct kv_state {
    struct group_state group;
    /* The reason for the last TL_ERR_CORRUPT, as a static string. If NULL, see kv_table_fault(). */
    const char *fault_reason;
    /* True if that TL_ERR_CORRUPT was due to the log entry, not to the table. */
    bool is_entry_invalid;
    struct buf *results; /* results of the last transaction; owned; NULL before the first one */
    /* Cost of the last entry: bytes read and written, and KV_ROW_COST_BYTES for each row. */
    uint64_t cost_bytes;
    uint64_t written_bytes; /* the size of the rows and versions that the last entry has written */
    bool is_stamped;        /* true if the last entry was a command with a lease-clock stamp */
    uint32_t expired_count; /* number of expired keys that the last entry deleted */
    struct kv_range_step range_step; /* the step of the last entry, or zeros */
    /* A lower bound on all deadlines. It differs between replicas, and affects no result. */
    uint64_t first_deadline_us;
    /* A lower bound on the deadlines that a tick would not skip because of a lock. It affects no
     * result. */
    uint64_t tick_deadline_us;
    bool has_unblocked; /* true if the last entry has changed what a waiting command waits for */
    struct kv_attempts attempts;
    struct kv_versions versions;
    /* A lower bound on the queue positions of all idempotency records. It affects no result. */
    uint64_t oldest_record_position;
    /* A cache, by the hash of the queue's name. It affects no result. */
    struct kv_queue_head queue_heads[KV_QUEUE_HEADS_COUNT];
    /* The watch history, which gets an event for each changed row. Set and owned by the caller;
     * NULL if no events are kept. */
    struct history *history;
    struct history *deletions; /* the history of deleted keys (history.h); owned like `history` */
    /* The keys for kv_state_take_changed_keys(), or NULL if none are recorded; owned. */
    struct buf *changed_keys;
};

/* Initializes the state machine from the group state that belongs to the table. */
void kv_state_init(struct kv_state *state, const struct group_state *from);
void kv_state_deinit(struct kv_state *state);

/* Reads the rules, intents and commit records of the table, between kv_table_begin() and
 * kv_table_end(), unless that is done. kv_state_apply() calls this function too. */
enum tl_err kv_state_load(struct kv_state *state, struct kv_table *table);

/* Returns the keys whose rows have changed since the previous call, as blocks for read_block(). A
 * key may be repeated. The caller releases the result. Returns NULL if any row may have changed: in
 * the first call after kv_state_init(), and if the keys exceed KV_CHANGED_KEYS_BYTES_MAX. */
struct buf *kv_state_take_changed_keys(struct kv_state *state);

/* Returns whether the command would certainly get KV_LOCKED now. Intents count only once they are
 * indexed. */
bool kv_is_blocked(const struct group_state *group, const struct kv_attempts *attempts,
                   const struct command *command);
/* Returns whether an intent that was stored at or before `index` may still write the key, so that a
 * linearizable read must wait. With an empty key, returns whether any such intent exists. */
bool kv_state_may_change(const struct kv_state *state, struct bytes key, raft_index index);

/* Returns the clock_us from which on a COMMAND_SWEEP has work, or UINT64_MAX. */
uint64_t kv_sweep_due_us(const struct group_state *group, const struct version_rules *rules);
/* Returns the env key at which that work begins. */
struct bytes kv_sweep_start(const struct version_rules *rules);

/* Applies and publishes the entry state->group.index + 1, between kv_table_begin() and
 * kv_table_end(). ENTRY_GENESIS sets the revision to 1; ENTRY_NOOP and ENTRY_CONF change only
 * index, term, time and hash. Any entry may raise `formats` (entry_formats()).
 *
 * out_result  set for ENTRY_COMMAND; its results are borrowed until kv_table_end() or the next
 *             call. NULL if no request waits for the result; the gets of a transaction then read no
 *             values. */
enum tl_err kv_state_apply(struct kv_state *state, struct kv_table *table, const struct buf *entry,
                           struct kv_result *out_result);

/* Executes a write of a committed intent without a table, as a COMMAND_FINISH after the state
 * `group` would. *row is the owned row of the operation's key, or NULL if the key is absent. It
 * stays unchanged if the operation fails, which is possible only with a row of another state. */
void kv_restore_execute(const struct group_state *group, const struct attempt_item *intent,
                        const struct txn_op *op, struct buf **row);

#endif
