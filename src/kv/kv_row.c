/* kv_row.c - reads, writes and deletes a single row. */

#include "kv_internal.h"

enum tl_err kv_row_read(struct kv_apply *apply, struct bytes key, struct kv_row *out_old)
{
    TL_ASSERT(key.count > 0);
    TL_ASSERT(key.count <= KEY_BYTES_MAX);
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    return kv_row_read_at(apply, env_key_make(ENV_KEY_ROW, key, buffer), out_old);
}

enum tl_err kv_row_read_at(struct kv_apply *apply, struct bytes env_key, struct kv_row *out_old)
{
    struct bytes row;
    enum tl_err err = kv_table_get(apply->table, env_key, &row);
    enum tl_err decoded = kv_row_decode(apply, env_key, err == TL_OK ? &row : NULL, out_old);
    return err == TL_OK || err == TL_ERR_NOT_FOUND ? decoded : err;
}

enum tl_err kv_row_decode(struct kv_apply *apply, struct bytes env_key, const struct bytes *row,
                          struct kv_row *out_old)
{
    *out_old = (struct kv_row){};
    apply->cost_bytes +=
        KV_ROW_COST_BYTES * (1 + key_excess_bytes(env_key.count - 1) / SHORT_KEY_BYTES_MAX);
    if (row == NULL) return TL_OK;

    out_old->row = *row;
    enum tl_err err = row_decode(out_old->row, true, &out_old->header);
    if (err == TL_ERR_CORRUPT) {
        return kv_apply_corrupt(apply, "a row's header failed its check");
    }
    out_old->exists = err == TL_OK;
    return err;
}

void kv_row_note_change(struct kv_apply *apply, struct bytes key)
{
    struct buf *keys = *apply->changed_keys;
    if (keys == NULL) return;
    if (keys->count + sizeof(uint32_t) + key.count <= KV_CHANGED_KEYS_BYTES_MAX) {
        write_block(keys, key);
    } else {
        buf_release(TL_TAKE(apply->changed_keys));
    }
}

/* Adds a change to the watch history. `row` is empty for a deletion. The previous row is kept even
 * if no current watch needs it, because a watch may fail over from another node. */
static void add_event(struct kv_apply *apply, struct bytes key, struct bytes row,
                      const struct kv_row *old, bool is_expired)
{
    if (apply->history == NULL) return;
    struct event event = {
        .revision = apply->revision, .key = key, .row = row, .is_expired = is_expired};
    if (old->exists) {
        apply->previous_bytes += old->row.count;
        event.is_previous_dropped =
            apply->previous_bytes > EVENT_PREVIOUS_BYTES_MAX && !apply->keeps_previous;
        if (!event.is_previous_dropped) event.previous = old->row;
        view_request_value(event.previous);
    }
    apply->cost_bytes += event_bytes(&event);
    history_add(apply->history, &event);
}

struct row_header kv_row_new_header(const struct kv_apply *apply, const struct command *command,
                                    const struct kv_row *old, const struct kv_value *value)
{
    uint8_t key_buffer[ENV_KEY_BYTES_MAX];
    struct bytes env_key = env_key_make(ENV_KEY_ROW, command->key, key_buffer);
    return (struct row_header){
        .time_us = apply->time_us,
        .origin = command->origin,
        .create_revision = old->exists ? old->header.create_revision : apply->revision,
        .revision = apply->revision,
        .version = old->exists ? old->header.version + 1 : 1,
        .expiry = value->expiry,
        .key_checksum = env_key_checksum(env_key),
        .value_bytes = (uint32_t)kv_value_bytes(value),
        .content_type_bytes = (uint16_t)value->content_type.count,
    };
}

/* The value is written first, because the header holds its checksum. */
void kv_row_encode(struct row_header *header, const struct kv_value *value, uint8_t *out_bytes)
{
    size_t at = ROW_HEADER_BYTES + header->content_type_bytes;
    for (uint32_t i = 0; i < value->parts_count; i++) {
        if (value->parts[i].count > 0) {
            memcpy(out_bytes + at, value->parts[i].data, value->parts[i].count);
        }
        at += value->parts[i].count;
    }
    TL_ASSERT(at == row_bytes(header));
    header->value_checksum = hash_checksum(row_value(bytes_make(out_bytes, at), header));
    row_encode_head(header, value->content_type, out_bytes);
}

enum tl_err kv_row_write(struct kv_apply *apply, const struct command *command,
                         const struct kv_row *old, const struct kv_value *value,
                         struct kv_result *result)
{
    kv_apply_check(apply);
    /* A larger row could not be decoded. */
    TL_ASSERT(kv_value_bytes(value) <= VALUE_BYTES_MAX);
    TL_ASSERT(value->content_type.count <= CONTENT_TYPE_BYTES_MAX);
    TL_ASSERT(result->status == (old->exists ? KV_REPLACED : KV_CREATED));

    struct group_state *group = &apply->group;
    group->revision = apply->revision;
    uint8_t key_buffer[ENV_KEY_BYTES_MAX];
    struct bytes env_key = env_key_make(ENV_KEY_ROW, command->key, key_buffer);
    struct row_header header = kv_row_new_header(apply, command, old, value);
    if (old->exists) {
        digest_remove(&group->rows_digest, row_element(command->key, old->row));
    } else {
        group->rows_count++;
    }

    uint8_t *buffer =
        kv_table_put(apply->table, apply->index, env_key, row_bytes(&header), old->row.count);
    kv_row_encode(&header, value, buffer);
    struct bytes row = bytes_make(buffer, row_bytes(&header));
    apply->cost_bytes += row.count;
    apply->written_bytes += row.count;
    digest_add(&group->rows_digest, row_element(command->key, row));
    if (expiry_is_set(old->header.expiry) || expiry_is_set(header.expiry)) {
        kv_expiry_change(apply, command->key, old->header.expiry, header.expiry);
    }
    add_event(apply, command->key, row, old, false);
    kv_row_note_change(apply, command->key);

    result->revision = header.revision;
    result->version = header.version;
    result->raw_number = value->raw_number;
    kv_apply_check(apply);
    if (apply->versions->rules.count == 0) return TL_OK;
    return kv_versions_record(apply, command->key, VERSION_PUT, old,
                              &(struct kv_row){true, row, header});
}

enum tl_err kv_row_remove(struct kv_apply *apply, struct bytes key, const struct kv_row *old,
                          bool is_expired)
{
    TL_ASSERT(old->exists);
    kv_apply_check(apply);
    struct group_state *group = &apply->group;
    if (group->rows_count == 0) {
        return kv_apply_corrupt(apply, "there are more rows than the stored count says");
    }

    digest_remove(&group->rows_digest, row_element(key, old->row));
    add_event(apply, key, bytes_make(NULL, 0), old, is_expired);
    if (apply->deletions != NULL) {
        history_add(apply->deletions, &(struct event){.revision = apply->revision, .key = key});
    }
    kv_expiry_change(apply, key, old->header.expiry, (struct expiry){0, 0});

    uint8_t buffer[ENV_KEY_BYTES_MAX];
    kv_table_delete(apply->table, apply->index, env_key_make(ENV_KEY_ROW, key, buffer));
    kv_row_note_change(apply, key);
    group->rows_count--;
    group->revision = apply->revision;
    apply->expired_count += is_expired;
    return kv_versions_record(apply, key, is_expired ? VERSION_EXPIRE : VERSION_DELETE, old, NULL);
}

enum tl_err kv_row_delete(struct kv_apply *apply, const struct command *command,
                          const struct kv_row *old, struct kv_result *result)
{
    if (!old->exists) {
        result->status = KV_NOT_FOUND;
        return TL_OK;
    }
    TL_ASSERT(command->type == COMMAND_DELETE);
    result->status = KV_DELETED;
    result->revision = apply->revision;
    result->version = 0;
    return kv_row_remove(apply, command->key, old, false);
}

/* The value is checked before it is copied, because readers trust the rows in memory. */
enum tl_err kv_row_touch(struct kv_apply *apply, const struct command *command,
                         const struct kv_row *old, struct kv_result *result)
{
    result->status = old->exists ? KV_REPLACED : KV_NOT_FOUND;
    if (!old->exists) return TL_OK;

    struct row_header header = old->header;
    struct bytes value;
    enum tl_err err = kv_expiry_choose(apply, command, old, &header.expiry, &result->status);
    if (err != TL_OK || result->status != KV_REPLACED) return err;
    err = kv_row_value(apply, old, &value);
    if (err != TL_OK) return err;

    /* Only the expiry changes. The row keeps its revision and version, and watches get no event. */
    uint8_t key_buffer[ENV_KEY_BYTES_MAX];
    struct bytes env_key = env_key_make(ENV_KEY_ROW, command->key, key_buffer);
    uint8_t *row =
        kv_table_put(apply->table, apply->index, env_key, old->row.count, old->row.count);
    memcpy(row, old->row.data, old->row.count);
    apply->written_bytes += old->row.count;
    row_encode_head(&header, row_content_type(old->row, &old->header), row);
    kv_row_note_change(apply, command->key);

    digest_remove(&apply->group.rows_digest, row_element(command->key, old->row));
    digest_add(&apply->group.rows_digest,
               row_element(command->key, bytes_make(row, old->row.count)));
    kv_expiry_change(apply, command->key, old->header.expiry, header.expiry);

    /* A renewal is no version, or else the renewals of a lock would displace all others. */
    if (expiry_is_set(old->header.expiry)) return TL_OK;
    const struct kv_row touched = {true, bytes_make(row, old->row.count), header};
    return kv_versions_record(apply, command->key, VERSION_TOUCH, old, &touched);
}

enum tl_err kv_row_value(struct kv_apply *apply, const struct kv_row *row, struct bytes *out_value)
{
    TL_ASSERT(row->exists);
    apply->cost_bytes += row->header.value_bytes;
    view_request_value(row->row);
    if (!row_value_is_valid(row->row, &row->header)) {
        return kv_apply_corrupt(apply, "a row's value failed its check");
    }
    *out_value = row_value(row->row, &row->header);
    return TL_OK;
}

/* A put does not read the old value, so it does not verify that value's checksum. */
enum tl_err kv_row_new_value(struct kv_apply *apply, const struct command *command,
                             const struct kv_row *old, struct kv_value *out_value,
                             enum kv_status *out_status)
{
    struct kv_present present = {.exists = old->exists};
    if (old->exists && command->type != COMMAND_PUT) {
        enum tl_err err = kv_row_value(apply, old, &present.value);
        if (err != TL_OK) {
            return err;
        }
        present.content_type = row_content_type(old->row, &old->header);
    }

    switch (command->type) {
    case COMMAND_PUT:
        *out_status = kv_value_put(command, &present, out_value);
        break;
    case COMMAND_APPEND:
        *out_status = kv_value_append(command, &present, out_value);
        break;
    case COMMAND_LIST_APPEND:
        *out_status = kv_value_list_append(command, &present, out_value);
        break;
    case COMMAND_INCR:
        *out_status = kv_value_increment(command, &present, out_value);
        break;
    default:
        TL_ASSERT(false); /* the other commands write no value */
        break;
    }

    if (*out_status == KV_CREATED) TL_ASSERT(!old->exists);
    if (*out_status == KV_REPLACED) TL_ASSERT(old->exists);
    return kv_expiry_choose(apply, command, old, &out_value->expiry, out_status);
}
