/* model_restore.c - encoded rows, and the restore of a backup, in the reference model. */

#include "model_internal.h"

#include "trilith/wire/restore.h"

struct buf *model_encode_row(struct bytes key, const struct model_version *version)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    return model_encode_item(env_key_make(ENV_KEY_ROW, key, space), version);
}

struct buf *model_encode_item(struct bytes env_key, const struct model_version *version)
{
    struct row_header header = version->header;
    header.content_type_bytes = (uint16_t)strlen(version->content_type);
    header.value_bytes = version->value->count;
    header.key_checksum = env_key_checksum(env_key);
    header.value_checksum = hash_checksum(buf_bytes(version->value));

    struct buf *row = buf_create(row_bytes(&header));
    row_encode_head(&header, bytes_of(version->content_type), row->data);
    row->count = ROW_HEADER_BYTES + header.content_type_bytes;
    write_bytes(row, buf_bytes(version->value));
    return row;
}

struct hash128 model_rows_digest(const struct model *model)
{
    struct hash128 digest = {};
    for (size_t i = 0; i < model->keys_count; i++) {
        struct bytes key = buf_bytes(model->keys[i].key);
        const struct model_version *version = model_find(model, key, model->steps_count);
        if (version == NULL || !version->exists) continue;
        struct buf *row = model_encode_row(key, version);
        digest_add(&digest, row_element(key, buf_bytes(row)));
        buf_release(row);
    }
    return digest;
}

static void load_row(struct model *model, struct bytes key, struct bytes row)
{
    struct model_version version = {.index = model->steps_count + 1, .exists = true};
    TL_ASSERT(row_decode(row, true, &version.header) == TL_OK);
    version.value = buf_copy(row_value(row, &version.header));
    version.content_type = model_keep_text(model, row_content_type(row, &version.header));
    model_set_key(model, key, &version);
}

static void load_lease(struct model *model, struct bytes env_key, struct bytes value)
{
    struct lease loaded;
    TL_ASSERT(lease_decode(env_key, value, &loaded) == TL_OK);
    struct model_lease lease = {.id = loaded.id,
                                .ttl_s = loaded.ttl_s,
                                .deadline_us = loaded.deadline_us,
                                .is_revoked = loaded.is_revoked};
    if (loaded.owner.count > 0) memcpy(lease.owner, loaded.owner.data, loaded.owner.count);
    model_set_lease(model, lease);
}

static enum kv_status run_load(struct model *model, const struct command *command, uint64_t time_us)
{
    if (model->intents_count > 0) return KV_LOCKED;
    if (model->revision != command->condition_revision) return KV_CONDITION_FAILED;

    struct reader items = reader_make(command->value);
    for (struct bytes env_key, value; snapshot_item_read(&items, &env_key, &value);) {
        if (env_key.data[0] == ENV_KEY_ROW) load_row(model, bytes_skip(env_key, 1), value);
        if (env_key.data[0] == ENV_KEY_LEASE) load_lease(model, env_key, value);
        if (env_key.data[0] == ENV_KEY_RECORD) model_load_record(model, env_key, value, time_us);
    }
    return KV_CREATED;
}

static enum kv_status run_seal(struct model *model, const struct command *command, uint64_t time_us)
{
    struct seal seal;
    TL_ASSERT(seal_decode(command->value, &seal) == TL_OK);
    if (seal.rows_count != model->rows_count ||
        !hash_equal(seal.rows_digest, model_rows_digest(model)))
        return KV_CONDITION_FAILED;
    if (model->revision != command->condition_revision)
        return model->revision > seal.revision ? KV_REPLACED : KV_CONDITION_FAILED;
    if (model->lease_time_us > 0 && model_step(model, model->steps_count)->deadlines_count > 0)
        return KV_CONDITION_FAILED;

    model->revision = TL_MAX(model->revision, seal.revision) + 1;
    if (seal.time_us == 0) model->revision = TL_MAX(model->revision, time_us);
    if (seal.time_us != 0 && seal.time_us < time_us) model->revision += time_us - seal.time_us;
    model->restored_us = time_us;
    return KV_CREATED;
}

struct kv_result model_restore(struct model *model, const struct command *command, uint64_t time_us)
{
    bool is_load = command->type == COMMAND_LOAD;
    return (struct kv_result){.status = (is_load ? run_load : run_seal)(model, command, time_us)};
}
