/* kv_internal.h - shared by the files of the state machine.
 *
 * Role:       One entry being applied; rows (kv_row.c); transactions (kv_txn.c); idempotency
 *             records (kv_records.c); new values (kv_value.c); deadlines and leases (kv_lease.c);
 *             deletions of many keys (kv_deletion.c); transactions across tablets (kv_attempt.c);
 *             lasting versions (kv_versions.c, kv_sweep.c); the locks of clients (kv_waiters.c).
 * Thread:     as kv_state.h.
 */

#ifndef TL_KV_INTERNAL_H
#define TL_KV_INTERNAL_H

#include "trilith/base/list.h"
#include "trilith/kv/kv_state.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/txn.h"

/* The working state while one log entry is applied. On success, `group` replaces kv_state.group. */
struct kv_apply {
    struct kv_table *table;
    struct group_state group;
    raft_index index;
    uint64_t time_us;
    uint64_t revision;    /* the revision of all changes that this entry makes */
    struct buf **results; /* points to kv_state.results, the buffer for a transaction's results */
    /* True if a request waits for the results, or an idempotency record will store them. */
    bool needs_results;
    uint64_t cost_bytes;       /* the cost of this entry so far; see kv_state.cost_bytes */
    uint64_t written_bytes;    /* see kv_state.written_bytes */
    struct history *history;   /* kv_state.history; may be NULL */
    struct history *deletions; /* kv_state.deletions; may be NULL */
    struct buf **changed_keys; /* points to kv_state.changed_keys */
    size_t previous_bytes; /* total size of the previous rows in this entry's watch events so far */
    bool keeps_previous;   /* true if the events are known to fit with all previous rows */
    struct kv_attempts *attempts;      /* points to kv_state.attempts */
    struct kv_versions *versions;      /* points to kv_state.versions */
    struct kv_queue_head *queue_heads; /* points to kv_state.queue_heads */
    /* The next three fields describe the versions that this entry writes. */
    struct bytes author;
    uint64_t attempt_us;
    uint64_t stamp_us;          /* the leader's wall clock */
    size_t versions_work_bytes; /* what the entry has written and deleted of versions so far */
    /* the results for the idempotency record, if they differ from those of the result; owned */
    struct buf *recorded_results;
    bool is_stamped; /* this field and the next six are copied to struct kv_state on success */
    uint32_t expired_count;
    struct kv_range_step range_step;
    bool has_unblocked;
    uint64_t first_deadline_us;
    uint64_t tick_deadline_us;
    uint64_t oldest_record_position;
    const char *fault_reason; /* set with TL_ERR_CORRUPT; static */
    bool is_entry_invalid;    /* true if fault_reason refers to the log entry, not to the table */
};

/* Sets the reason, and returns TL_ERR_CORRUPT. */
enum tl_err kv_apply_corrupt(struct kv_apply *apply, const char *reason);

/* Makes a new buf the results of the entry, and takes its ownership. */
void kv_apply_set_results(struct kv_apply *apply, struct buf *results, struct kv_result *result);

/* Sets the result of a command that a read-only group does not execute. */
void kv_refuse_as_read_only(struct kv_apply *apply, struct kv_result *result);

/* Asserts K1 and K2 (kv_state.c). Called by the functions that change `group`. */
void kv_apply_check(const struct kv_apply *apply);

/* ---- kv_attempt.c ---- */

/* Executes a command of an attempt or a checkpoint for which kv_is_blocked() is false. */
enum tl_err kv_attempt_do(struct kv_apply *apply, const struct command *command,
                          struct kv_result *result);
/* Indexes the intents and commit records for kv_state_load(). */
enum tl_err kv_attempts_load(struct kv_state *state, struct kv_table *table);
void kv_attempts_clear(struct kv_attempts *attempts);

/* ---- kv_records.c ---- */

/* An idempotency record as it is before the request. */
struct kv_record {
    struct hash128 key;
    bool exists;
    struct bytes value; /* the encoded record; borrowed until kv_table_end() */
    struct record record;
};
/* Looks up the idempotency record with the hash `key`. */
enum tl_err kv_records_find(struct kv_apply *apply, struct hash128 key, struct kv_record *out_old);

/* Evicts up to RECORD_EVICT_MAX old records for a command that needs a new record. If the new
 * record still does not fit, sets the result to KV_TOO_MANY_RECORDS. */
enum tl_err kv_records_admit(struct kv_apply *apply, const struct command *command,
                             struct kv_result *result);

/* Records the result of a request. If `old` exists, it is an earlier request of the session. */
enum tl_err kv_records_write(struct kv_apply *apply, const struct command *command,
                             const struct kv_record *old, const struct kv_result *result);
/* Restarts the age of an existing record that has a nonce. */
enum tl_err kv_records_renew(struct kv_apply *apply, const struct kv_record *old);

/* Returns whether the result of a retry has an original_time_us. */
static inline bool kv_retry_gets_time(const struct command *command)
{
    return command->type == COMMAND_PUT || command->type == COMMAND_DELETE;
}

/* Adds a record of a backup, unless its key has a record. No limit applies. */
enum tl_err kv_records_load(struct kv_apply *apply, struct bytes env_key, struct bytes value);

/* ---- kv_value.c (pure functions) ---- */

#define KV_VALUE_PARTS_MAX 4u
#define KV_INTEGER_TEXT_BYTES_MAX 20u /* "-9223372036854775808" */

/* A value to be written: the concatenation of its parts. They borrow from the command and the old
 * row, or point to number_text, so the struct must not be copied. */
struct kv_value {
    struct bytes content_type;
    struct bytes parts[KV_VALUE_PARTS_MAX];
    uint32_t parts_count;
    char number_text[KV_INTEGER_TEXT_BYTES_MAX];
    union { /* the number for the result, as in struct kv_result */
        int64_t new_value;
        uint64_t new_length;
        uint64_t raw_number;
    };
    struct expiry expiry; /* set by kv_row_new_value() */
};

size_t kv_value_bytes(const struct kv_value *value);

/* The current value of a key. content_type and value are borrowed, and are not set for a put. */
struct kv_present {
    bool exists;
    struct bytes content_type;
    struct bytes value;
};

/* These functions compute a new value. They return KV_CREATED or KV_REPLACED and set *out_value, or
 * return the reason for a refusal. */
enum kv_status kv_value_put(const struct command *command, const struct kv_present *present,
                            struct kv_value *out_value);
enum kv_status kv_value_append(const struct command *command, const struct kv_present *present,
                               struct kv_value *out_value);
enum kv_status kv_value_list_append(const struct command *command, const struct kv_present *present,
                                    struct kv_value *out_value);
enum kv_status kv_value_increment(const struct command *command, const struct kv_present *present,
                                  struct kv_value *out_value);

/* ---- kv_row.c ---- */

/* A key's row as it is before the request. */
struct kv_row {
    bool exists;
    struct bytes row; /* the whole encoded row; borrowed until kv_table_end() */
    struct row_header header;
};
enum tl_err kv_row_read(struct kv_apply *apply, struct bytes key, struct kv_row *out_old);

/* Reads any item that is encoded as a row. */
enum tl_err kv_row_read_at(struct kv_apply *apply, struct bytes env_key, struct kv_row *out_old);
/* Decodes such an item that has already been found. `row` is NULL if the item is absent. */
enum tl_err kv_row_decode(struct kv_apply *apply, struct bytes env_key, const struct bytes *row,
                          struct kv_row *out_old);

/* Verifies the checksum of an existing row's value, and returns the value in *out_value. */
enum tl_err kv_row_value(struct kv_apply *apply, const struct kv_row *row, struct bytes *out_value);

/* Computes the new value of the row for a command that is not a delete. Sets *out_status to
 * KV_CREATED or KV_REPLACED together with *out_value, or to the reason for a refusal. */
enum tl_err kv_row_new_value(struct kv_apply *apply, const struct command *command,
                             const struct kv_row *old, struct kv_value *out_value,
                             enum kv_status *out_status);

/* Returns the header of the row that replaces `old`, without the checksums of value and header. */
struct row_header kv_row_new_header(const struct kv_apply *apply, const struct command *command,
                                    const struct kv_row *old, const struct kv_value *value);
/* Encodes a row into row_bytes() bytes, and sets these two checksums. */
void kv_row_encode(struct row_header *header, const struct kv_value *value, uint8_t *out_bytes);

/* Writes the new row over `old` and updates revision, count and digest of the group. Sets revision,
 * version and number of *result. */
enum tl_err kv_row_write(struct kv_apply *apply, const struct command *command,
                         const struct kv_row *old, const struct kv_value *value,
                         struct kv_result *result);

/* Deletes the row if it exists, and sets result->status to KV_DELETED or KV_NOT_FOUND. */
enum tl_err kv_row_delete(struct kv_apply *apply, const struct command *command,
                          const struct kv_row *old, struct kv_result *result);

/* Records the key for kv_state_take_changed_keys(). Every change of a row must call this. */
void kv_row_note_change(struct kv_apply *apply, struct bytes key);

/* Deletes a row that exists. */
enum tl_err kv_row_remove(struct kv_apply *apply, struct bytes key, const struct kv_row *old,
                          bool is_expired);

/* Executes a COMMAND_TOUCH whose condition holds. */
enum tl_err kv_row_touch(struct kv_apply *apply, const struct command *command,
                         const struct kv_row *old, struct kv_result *result);

/* ---- kv_versions.c ---- */

#define SWEEP_DUE_NOW 1u         /* a sweep_due_us that has always passed */
#define KV_ITEM_WORK_BYTES 4096u /* what a changed item adds to versions_work_bytes */
/* A sweep or a purge begins no item after this much work in its entry. */
#define KV_SWEEP_WORK_BYTES_MAX (4u * 1024u * 1024u)

enum tl_err kv_item_read(struct kv_apply *apply, struct versions_key key, struct kv_row *out_old);
void kv_item_delete(struct kv_apply *apply, struct versions_key key, struct bytes old);

/* Reads the rules for kv_state_load(). */
enum tl_err kv_rules_load(struct kv_state *state, struct kv_table *table);
/* Stores the rules in memory after a change. Earlier pointers to their prefixes become invalid. */
void kv_rules_store(struct kv_apply *apply);
/* Returns the rule that keeps the versions of a key, or NULL. */
struct version_rule *kv_rule_of(const struct kv_apply *apply, struct bytes key);
/* Executes a COMMAND_RULE. */
void kv_rule_set(struct kv_apply *apply, const struct command *command, struct kv_result *result);
/* Sets the group's clock from the clock_us of a command. */
void kv_clock_advance(struct kv_apply *apply, uint64_t stamp_us);
/* Makes a sweep due when a key whose newest version is this deletion is to be forgotten. */
void kv_sweep_expect(struct kv_apply *apply, const struct version_rule *rule,
                     const struct version *deletion);

/* The index of a key's versions. It has none if the key has no index. */
struct kv_index {
    struct bytes key;
    struct bytes row; /* the stored index, or empty; borrowed until kv_table_end() */
    uint64_t time_us; /* the log time of the newest version, or a later one */
    struct version_index index;
};
enum tl_err kv_index_read(struct kv_apply *apply, struct bytes key, struct kv_index *out_index);
/* Stores an index once after its changes, or deletes it if no version is left. */
void kv_index_write(struct kv_apply *apply, const struct kv_index *index);
/* Deletes the value with this revision, unless the index has it. */
enum tl_err kv_index_release(struct kv_apply *apply, const struct kv_index *index,
                             uint64_t revision);
enum tl_err kv_index_drop_oldest(struct kv_apply *apply, struct kv_index *index);
/* Appends a version at the group's clock, and stores the index. `row` is NULL for a deletion. */
enum tl_err kv_index_append(struct kv_apply *apply, const struct version_rule *rule,
                            struct kv_index *index, struct version version,
                            const struct kv_row *row);

/* Records a change that this entry has made to `old`, if a rule covers the key. `row` is the new
 * row, or NULL after a deletion. */
enum tl_err kv_versions_record(struct kv_apply *apply, struct bytes key, enum version_change change,
                               const struct kv_row *old, const struct kv_row *row);
/* Adds the range of a COMMAND_PURGE to the group's purges. */
enum tl_err kv_purges_add(struct kv_apply *apply, const struct command *command);
/* Stores an item of a backup. */
enum tl_err kv_versions_load(struct kv_apply *apply, struct bytes env_key, struct bytes row);

/* ---- kv_sweep.c: these functions execute a COMMAND_SWEEP and a COMMAND_PURGE ---- */

enum tl_err kv_sweep(struct kv_apply *apply, const struct command *command,
                     struct kv_result *result);
enum tl_err kv_purge(struct kv_apply *apply, const struct command *command,
                     struct kv_result *result);

/* ---- kv_deletion.c ---- */

/* The rows that an entry is going to delete. */
struct kv_deletion {
    enum deletion_extent extent; /* the extent whose limits apply */
    uint32_t count;
    uint32_t versioned_count; /* the keys that a rule covers; 0 in a step */
    size_t bytes;             /* the size that counts against the limit of the extent */
    size_t events_bytes;      /* the total size of the events with all previous rows */
    struct kv_deleted {
        struct bytes key; /* borrowed until kv_table_end() */
        struct kv_row old;
        bool is_expired;
    } rows[];
};
struct kv_deletion *kv_deletion_create(void); /* the caller calls free() */

/* Adds the row of a key that exists, unless the deletion would exceed its limits. */
enum tl_err kv_deletion_add(struct kv_apply *apply, struct kv_deletion *deletion, struct bytes key,
                            bool is_expired, bool *out_is_added);

/* A range [start, end) of keys. It selects the table items whose env key is `prefix` followed by a
 * key in the range. */
struct kv_range {
    struct bytes prefix;
    struct bytes start;
    struct bytes end; /* empty if there is no upper bound */
    bool is_expired;
};
/* Adds the rows of the range to the deletion. Sets *out_next to the first key that did not fit, or
 * to an empty key. */
enum tl_err kv_deletion_add_range(struct kv_apply *apply, struct kv_deletion *deletion,
                                  const struct kv_range *range, struct bytes *out_next);
enum tl_err kv_deletion_execute(struct kv_apply *apply, const struct kv_deletion *deletion);
/* Deletes `count` rows of the deletion, starting at index `first`. */
enum tl_err kv_deletion_execute_part(struct kv_apply *apply, const struct kv_deletion *deletion,
                                     uint32_t first, uint32_t count);

/* Executes a COMMAND_DELETE_RANGE. */
enum tl_err kv_delete_range(struct kv_apply *apply, const struct command *command,
                            struct kv_result *result);

/* ---- kv_lease.c ---- */

/* Chooses the expiry of the row that the command writes or touches. Changes *out_status only to
 * KV_NO_LEASE or KV_NOT_OWNER. */
enum tl_err kv_expiry_choose(struct kv_apply *apply, const struct command *command,
                             const struct kv_row *old, struct expiry *out_expiry,
                             enum kv_status *out_status);
/* Updates the index items of a row. An absent row has no expiry. */
void kv_expiry_change(struct kv_apply *apply, struct bytes key, struct expiry old,
                      struct expiry new);

/* A lease as it is before the request. */
struct kv_lease {
    bool exists;
    struct bytes value; /* borrowed until kv_table_end() */
    struct lease lease; /* the decoded lease; its id is set even if the lease does not exist */
};
enum tl_err kv_lease_read(struct kv_apply *apply, uint64_t id, struct kv_lease *out_old);
/* Replaces `old` by `lease`, or deletes it if `lease` is NULL. Does not change its keys. */
void kv_lease_write(struct kv_apply *apply, const struct kv_lease *old, const struct lease *lease);

/* Ends a lease as a revocation does, but leaves its keys, if it has any, to the next ticks. */
enum tl_err kv_lease_end(struct kv_apply *apply, uint64_t id);

/* Executes a COMMAND_GRANT, COMMAND_RENEW or COMMAND_REVOKE. */
enum tl_err kv_lease_do(struct kv_apply *apply, const struct command *command,
                        struct kv_result *result);
/* Executes a COMMAND_TICK. */
enum tl_err kv_lease_tick(struct kv_apply *apply, struct kv_result *result);

/* ---- kv_waiters.c ---- */

/* Executes a COMMAND_LOCK or COMMAND_UNLOCK whose condition holds. `lock` is the row of its key. */
enum tl_err kv_waiters_do(struct kv_apply *apply, const struct command *command,
                          const struct kv_row *lock, struct kv_result *result);

/* ---- kv_restore.c ---- */

/* Stores the rows and leases of a COMMAND_LOAD. The status is KV_CREATED, or KV_CONDITION_FAILED if
 * a COMMAND_SEAL has already completed the restore. */
enum tl_err kv_restore_load(struct kv_apply *apply, const struct command *command,
                            struct kv_result *result);

/* Executes a COMMAND_SEAL, which completes a restore. The status is KV_CREATED; KV_REPLACED if the
 * group was already sealed; or KV_CONDITION_FAILED if the rows differ from the backup's, or if the
 * lease clock has already advanced. */
void kv_restore_seal(struct kv_apply *apply, const struct command *command,
                     struct kv_result *result);

/* ---- kv_txn.c ---- */

/* Converts an operation of a transaction to a stand-alone command. */
struct command kv_txn_op_command(const struct command *command, const struct txn_op *op);

/* Executes a COMMAND_TXN as a whole, or not at all. */
enum tl_err kv_txn_do(struct kv_apply *apply, const struct command *command,
                      struct kv_result *result);

/* Tests the conditions of a part of a transaction across tablets. */
enum tl_err kv_txn_choose(struct kv_apply *apply, const struct command *command,
                          const struct txn *part, enum txn_branch *out_branch);

/* The operations of one branch of such a part. */
struct kv_branch {
    struct txn_op *ops;
    uint32_t ops_count;
    bool is_dry;         /* true to only plan the results, in which writes have the revision 0 */
    size_t effect_bytes; /* the bytes written and returned, which kv_txn_run() increases */
};
/* Executes the operations as a whole, or not at all. Sets the status, number and results. */
enum tl_err kv_txn_run(struct kv_apply *apply, const struct command *command,
                       struct kv_branch *branch, struct kv_result *result);

#endif
