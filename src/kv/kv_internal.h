/* kv_internal.h - shared by the files of the state machine.
 *
 * Role:       One entry being applied; rows (kv_row.c); transactions (kv_txn.c); idempotency
 *             records (kv_records.c); new values (kv_value.c); deadlines and leases (kv_lease.c);
 *             deletions of many keys (kv_deletion.c).
 * Thread:     as kv_state.h.
 */

#ifndef TL_KV_INTERNAL_H
#define TL_KV_INTERNAL_H

#include "trilith/kv/kv_state.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/txn.h"

/* One entry that is being applied. `group` replaces the state's when the entry has succeeded. */
struct kv_apply {
    struct kv_table *table;
    struct group_state group;
    raft_index index;
    uint64_t time_us;
    uint64_t revision;       /* of everything this entry changes */
    struct buf **results;    /* the state's, for those of a transaction */
    bool needs_results;      /* a request waits for them, or a record will hold them */
    uint64_t cost_bytes;     /* so far */
    struct history *history; /* the state's; may be NULL */
    size_t previous_bytes;   /* the previous rows in the events of this entry so far */
    bool has_begun_history;  /* the entry has raised `formats` to FORMATS_WATCH or above */
    bool is_stamped;         /* these three become the state's */
    uint32_t expired_count;
    uint64_t first_deadline_us;
    const char *fault_reason; /* set with TL_ERR_CORRUPT; static */
    bool is_entry_invalid;    /* the reason refers to the entry, not to the table */
};

/* Returns the key checksum for a new row or record: 0 until the group is marked. */
static inline uint64_t kv_apply_key_checksum(const struct kv_apply *apply, struct bytes env_key)
{
    return apply->group.formats >= FORMATS_BACKUP ? env_key_checksum(env_key) : 0;
}

/* Sets the reason, and returns TL_ERR_CORRUPT. */
enum tl_err kv_apply_corrupt(struct kv_apply *apply, const char *reason);

/* Asserts K1 and K2 (kv_state.c). Called by the functions that change `group`. */
void kv_apply_check(const struct kv_apply *apply);

/* ---- kv_records.c ---- */

/* The record under `key`, if there is one. */
TL_MUST_CHECK enum tl_err kv_records_find(struct kv_apply *apply, struct hash128 key,
                                          bool *out_is_found, struct record *out_record);

/* Evicts at most RECORD_EVICT_MAX old records; *out_has_room: one more record fits. */
TL_MUST_CHECK enum tl_err kv_records_make_capacity(struct kv_apply *apply, uint32_t records_max,
                                                   bool *out_has_room);
/* How far log time has to rise until a full queue has room for another record. */
TL_MUST_CHECK enum tl_err kv_records_wait(struct kv_apply *apply, uint32_t records_max,
                                          uint64_t *out_wait_us);

/* Adds the outcome of a request; there is no record under its key. */
void kv_records_add(struct kv_apply *apply, const struct command *command,
                    const struct kv_result *result);

/* ---- kv_value.c: pure ---- */

#define KV_VALUE_PARTS_MAX 4u
#define KV_INTEGER_TEXT_BYTES_MAX 20u /* "-9223372036854775808" */

/* A value to be written: the concatenation of its parts. They borrow from the command and the old
 * row, or point to number_text, so the struct must not be copied. */
struct kv_value {
    struct bytes content_type;
    struct bytes parts[KV_VALUE_PARTS_MAX];
    uint32_t parts_count;
    char number_text[KV_INTEGER_TEXT_BYTES_MAX];
    int64_t number;       /* for struct kv_result */
    struct expiry expiry; /* set by kv_row_new_value() */
};

size_t kv_value_bytes(const struct kv_value *value);

/* The present value; content_type and value are not set for a put. Borrowed. */
struct kv_present {
    bool is_there;
    struct bytes content_type;
    struct bytes value;
};

/* Compute the new value: KV_CREATED or KV_REPLACED with *out_value, or the reason for a refusal. */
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
    bool is_there;
    struct bytes row; /* whole; borrowed until kv_table_end() */
    struct row_header header;
};
TL_MUST_CHECK enum tl_err kv_row_read(struct kv_apply *apply, struct bytes key,
                                      struct kv_row *out_old);

/* The value of a row that is there, checked. */
TL_MUST_CHECK enum tl_err kv_row_value(struct kv_apply *apply, const struct kv_row *row,
                                       struct bytes *out_value);

/* Computes the new value of the row for a command that is not a delete: KV_CREATED or KV_REPLACED
 * with *out_value, or the reason for a refusal. */
TL_MUST_CHECK enum tl_err kv_row_new_value(struct kv_apply *apply, const struct command *command,
                                           const struct kv_row *old, struct kv_value *out_value,
                                           enum kv_status *out_status);

/* Writes the new row over `old` and updates revision, count and digest of the group. Sets revision,
 * version and number of *result. */
void kv_row_write(struct kv_apply *apply, const struct command *command, const struct kv_row *old,
                  const struct kv_value *value, struct kv_result *result);

/* Deletes the row if it exists; sets status, too. */
TL_MUST_CHECK enum tl_err kv_row_delete(struct kv_apply *apply, const struct command *command,
                                        const struct kv_row *old, struct kv_result *result);

/* Deletes a row that exists. */
TL_MUST_CHECK enum tl_err kv_row_remove(struct kv_apply *apply, struct bytes key,
                                        const struct kv_row *old, bool is_expired);

/* Executes a COMMAND_TOUCH whose condition holds. */
TL_MUST_CHECK enum tl_err kv_row_touch(struct kv_apply *apply, const struct command *command,
                                       const struct kv_row *old, struct kv_result *result);

/* ---- kv_deletion.c ---- */

/* The rows that an entry is going to delete. */
struct kv_deletion {
    uint32_t count;
    size_t bytes; /* of their values */
    struct kv_deleted {
        struct bytes key; /* borrowed until kv_table_end() */
        struct kv_row old;
        bool is_expired;
    } rows[KV_DELETION_KEYS_MAX];
};
struct kv_deletion *kv_deletion_create(void); /* the caller calls free() */

/* Adds the row of a key that exists, unless the deletion would exceed its limits. */
TL_MUST_CHECK enum tl_err kv_deletion_add(struct kv_apply *apply, struct kv_deletion *deletion,
                                          struct bytes key, bool is_expired, bool *out_is_added);

/* The keys in [start, end) for which an item has the env key `prefix` and the key. */
struct kv_range {
    struct bytes prefix;
    struct bytes start;
    struct bytes end; /* empty: no bound */
    bool is_expired;
    /* The keys in the ranges of these operations are left out, because they have been added. */
    const struct txn_op *earlier;
    uint32_t earlier_count;
};
/* Adds the rows of the range. *out_next is the first key that has not fitted, or is empty. */
TL_MUST_CHECK enum tl_err kv_deletion_add_range(struct kv_apply *apply,
                                                struct kv_deletion *deletion,
                                                const struct kv_range *range,
                                                struct bytes *out_next);
TL_MUST_CHECK enum tl_err kv_deletion_execute(struct kv_apply *apply,
                                              const struct kv_deletion *deletion);
/* Deletes `count` of the rows, from the one at `first` on. */
TL_MUST_CHECK enum tl_err kv_deletion_execute_part(struct kv_apply *apply,
                                                   const struct kv_deletion *deletion,
                                                   uint32_t first, uint32_t count);

/* Executes a COMMAND_DELETE_RANGE. */
TL_MUST_CHECK enum tl_err kv_delete_range(struct kv_apply *apply, const struct command *command,
                                          struct kv_result *result);

/* ---- kv_lease.c ---- */

/* Chooses the expiry of the row that the command writes or touches. Changes *out_status only to
 * KV_NO_LEASE or KV_NOT_OWNER. */
TL_MUST_CHECK enum tl_err kv_expiry_choose(struct kv_apply *apply, const struct command *command,
                                           const struct kv_row *old, struct expiry *out_expiry,
                                           enum kv_status *out_status);
/* Updates the index items of a row. An absent row has no expiry. */
void kv_expiry_change(struct kv_apply *apply, struct bytes key, struct expiry old,
                      struct expiry new);

/* A lease as it is before the request. */
struct kv_lease {
    bool is_there;
    struct bytes value; /* borrowed until kv_table_end() */
    struct lease lease; /* has the id in any case */
};
TL_MUST_CHECK enum tl_err kv_lease_read(struct kv_apply *apply, uint64_t id,
                                        struct kv_lease *out_old);
/* Replaces `old` by `lease`, or deletes it if `lease` is NULL. Does not change its keys. */
void kv_lease_write(struct kv_apply *apply, const struct kv_lease *old, const struct lease *lease);

/* Executes a COMMAND_GRANT, COMMAND_RENEW or COMMAND_REVOKE. */
TL_MUST_CHECK enum tl_err kv_lease_do(struct kv_apply *apply, const struct command *command,
                                      struct kv_result *result);
/* Executes a COMMAND_TICK. */
TL_MUST_CHECK enum tl_err kv_lease_tick(struct kv_apply *apply, struct kv_result *result);

/* ---- kv_restore.c ---- */

/* Stores the rows and leases of a COMMAND_LOAD: KV_CREATED, or KV_CONDITION_FAILED if the group is
 * sealed. */
TL_MUST_CHECK enum tl_err kv_restore_load(struct kv_apply *apply, const struct command *command,
                                          struct kv_result *result);

/* Executes a COMMAND_SEAL: KV_CREATED, KV_REPLACED if the group was sealed before, or
 * KV_CONDITION_FAILED if the group has other rows, or if its lease clock has run. */
void kv_restore_seal(struct kv_apply *apply, const struct command *command,
                     struct kv_result *result);

/* ---- kv_txn.c ---- */

/* Executes a COMMAND_TXN as a whole, or not at all. */
TL_MUST_CHECK enum tl_err kv_txn_do(struct kv_apply *apply, const struct command *command,
                                    struct kv_result *result);

#endif
