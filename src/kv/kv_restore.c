/* kv_restore.c - the commands that fill a new group from a backup, and the intents of a backup.
 *
 * Both commands take effect only while the group has the revision that it had before its first
 * write. A load leaves that revision unchanged, and the seal raises it. So each command may be
 * repeated, and a late copy cannot overwrite the write of a client.
 */

#include "kv_internal.h"

#include "trilith/wire/restore.h"

static enum tl_err load_row(struct kv_apply *apply, struct bytes env_key, struct bytes row)
{
    struct group_state *group = &apply->group;
    struct bytes key = bytes_skip(env_key, 1);
    struct kv_row old;
    enum tl_err err = kv_row_read(apply, key, &old);
    if (err != TL_OK) return err;

    struct row_header header;
    err = row_decode(row, true, &header);
    TL_ASSERT(err == TL_OK); /* command_decode() has checked the items */
    kv_expiry_change(apply, key, old.header.expiry, header.expiry);

    if (old.exists) {
        digest_remove(&group->rows_digest, row_element(key, old.row));
    } else {
        group->rows_count++;
    }
    memcpy(kv_table_put(apply->table, apply->index, env_key, row.count, old.row.count), row.data,
           row.count);
    digest_add(&group->rows_digest, row_element(key, row));
    kv_row_note_change(apply, key);
    return TL_OK;
}

static enum tl_err load_lease(struct kv_apply *apply, struct bytes env_key, struct bytes value)
{
    struct lease lease;
    struct kv_lease old;
    enum tl_err err = lease_decode(env_key, value, &lease);
    TL_ASSERT(err == TL_OK); /* command_decode() has checked the items */
    err = kv_lease_read(apply, lease.id, &old);
    if (err == TL_OK) kv_lease_write(apply, &old, &lease);
    return err;
}

enum tl_err kv_restore_load(struct kv_apply *apply, const struct command *command,
                            struct kv_result *result)
{
    TL_ASSERT(command->type == COMMAND_LOAD);
    if (apply->group.revision != command->condition_revision) {
        result->status = KV_CONDITION_FAILED;
        return TL_OK;
    }

    result->status = KV_CREATED;
    struct reader reader = reader_make(command->value);
    enum tl_err err = TL_OK;
    while (err == TL_OK && reader_left(&reader) > 0) {
        struct bytes env_key;
        struct bytes row;
        bool is_item = snapshot_item_read(&reader, &env_key, &row);
        TL_ASSERT(is_item); /* command_decode() has checked the items */
        if (env_key.data[0] == ENV_KEY_ROW) {
            err = load_row(apply, env_key, row);
        } else if (env_key.data[0] == ENV_KEY_VERSIONS) {
            err = kv_versions_load(apply, env_key, row);
        } else if (env_key.data[0] == ENV_KEY_RECORD) {
            err = kv_records_load(apply, env_key, row);
        } else {
            err = load_lease(apply, env_key, row);
        }
    }
    return err;
}

/* Returns a revision above every revision that the old cluster has assigned, even after the backup,
 * unless clocks were set back. An entry raises the revision by at most one, and log time by at
 * least a microsecond. So no group has advanced by more revisions than microseconds have passed
 * since the seal's time. A seal without a time assumes that no revision is above the log time. */
static uint64_t sealed_revision(const struct kv_apply *apply, const struct seal *seal)
{
    uint64_t revision = TL_MAX(seal->revision, apply->group.revision) + 1;
    if (seal->time_us == 0) return TL_MAX(revision, apply->time_us);
    return revision + apply->time_us - TL_MIN(seal->time_us, apply->time_us);
}

void kv_restore_seal(struct kv_apply *apply, const struct command *command,
                     struct kv_result *result)
{
    struct group_state *group = &apply->group;
    struct seal seal;
    enum tl_err err = seal_decode(command->value, &seal);
    TL_ASSERT(err == TL_OK); /* command_decode() has checked the value */

    /* When the seal is repeated, a sweep may have changed the versions already. */
    bool has_rules = apply->versions->rules.count > 0;
    bool may_differ = has_rules && group->revision != command->condition_revision;
    struct hash128 digest = group->rows_digest;
    digest_add(&digest, group->versions_digest);
    result->status = KV_CONDITION_FAILED;
    if (group->rows_count != seal.rows_count ||
        !(may_differ || hash_equal(digest, seal.rows_digest))) {
        return;
    }

    if (group->revision == command->condition_revision) {
        /* The loaded deadlines assume a lease clock of 0; with a later clock they would expire
         * early. */
        if (group->lease_time_us > 0 && group->deadlines_count > 0) return;
        apply->revision = sealed_revision(apply, &seal);
        group->revision = apply->revision;

        /* Clients can retry only from now on, so the age of the loaded records counts from now. */
        group->records_restored_us = apply->time_us;
        if (has_rules) group->sweep_due_us = SWEEP_DUE_NOW;

        /* The loaded rows have no events, so no watch can continue across the seal. */
        if (apply->history != NULL) history_skip(apply->history, group->revision - 1);
        if (apply->deletions != NULL) history_skip(apply->deletions, group->revision - 1);
        result->status = KV_CREATED;
    } else if (group->revision > seal.revision) {
        result->status = KV_REPLACED;
    }
}

/* ---- the intents of a backup ---- */

void kv_restore_execute(const struct group_state *group, const struct attempt_item *intent,
                        const struct txn_op *op, struct buf **row)
{
    if (op->type == COMMAND_DELETE) {
        buf_release(TL_TAKE(row));
        return;
    }

    /* The row is locked, so no other change of it can have had the next revision. */
    struct kv_apply apply = {
        .group = *group, .time_us = group->time_us, .revision = group->revision + 1};
    apply.group.lease_time_us = TL_MIN(group->lease_time_us, LEASE_TIME_LIMIT - 1);
    struct kv_row old = {.exists = *row != NULL};
    if (old.exists) old.row = buf_bytes(*row);
    if (old.exists && row_decode(old.row, true, &old.header) != TL_OK) return;

    const struct command part = {.format = intent->format,
                                 .origin = intent->origin,
                                 .value_bytes_max = intent->value_bytes_max};
    const struct command command = kv_txn_op_command(&part, op);
    struct kv_value value;
    enum kv_status status;
    enum tl_err err = kv_row_new_value(&apply, &command, &old, &value, &status);
    if (err != TL_OK || (status != KV_CREATED && status != KV_REPLACED)) return;

    struct row_header header = kv_row_new_header(&apply, &command, &old, &value);
    struct buf *written = buf_create(row_bytes(&header));
    kv_row_encode(&header, &value, written->data);
    written->count = (uint32_t)row_bytes(&header);
    buf_release(*row);
    *row = written;
}
