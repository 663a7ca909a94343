/* restore.c - encodings for a restore: src/wire/FORMAT.md 12. */

#include "trilith/wire/restore.h"

#include "trilith/wire/formats.h"
#include "trilith/wire/versions.h"

/* A retry gets the result in the record, so the record must be one that a write can leave. */
static bool check_record(struct bytes env_key, struct bytes value)
{
    struct record record;
    if (!env_key_is_valid(env_key, value) || record_decode(value, &record) != TL_OK) return false;
    const struct kv_result result = {.status = (enum kv_status)record.status,
                                     .flags = record.result_flags,
                                     .results = record.results};
    return kv_status_is_recorded(result.status) && kv_result_is_valid(&result) &&
           record.sequence <= SEQUENCE_MAX && (record.nonce == 0 || record.sequence != 0);
}

static const char *check_item(struct bytes env_key, struct bytes row, struct load_traits *traits)
{
    struct row_header header;
    struct lease lease;
    if (env_key.data[0] == ENV_KEY_LEASE) {
        traits->is_timed = true;
        return lease_decode(env_key, row, &lease) == TL_OK ? NULL : "a lease is invalid";
    }

    if (env_key.data[0] == ENV_KEY_RECORD) {
        traits->has_records = true;
        return check_record(env_key, row) ? NULL : "an idempotency record is invalid";
    }

    if (env_key.data[0] == ENV_KEY_VERSIONS) {
        uint8_t format = versions_item_format(env_key, row);
        traits->format = TL_MAX(traits->format, format);
        if (format == FORMATS_NONE) return "an item of versions is invalid";
        return env_key.data[1] == VERSIONS_PURGES ? "the purges of a group are not restored" : NULL;
    }

    if (env_key.data[0] != ENV_KEY_ROW) return "an item is not a row, a lease or a record";
    if (row_decode(row, true, &header) != TL_OK) return "the header of a row is invalid";
    traits->is_timed |= expiry_is_set(header.expiry);
    if (header.revision >= SEAL_REVISION_LIMIT || header.version >= SEAL_REVISION_LIMIT) {
        return "the revision and the version of a row must be below 2^53";
    }

    if (!env_key_is_valid(env_key, row)) return "the key of a row fails its checksum";
    return row_value_is_valid(row, &header) ? NULL : "the value of a row fails its checksum";
}

const char *load_check_items(struct bytes items, struct load_traits *out_traits)
{
    *out_traits = (struct load_traits){};
    struct reader reader = reader_make(items);
    uint32_t items_count = 0;
    do {
        struct bytes env_key;
        struct bytes row;
        if (!snapshot_item_read(&reader, &env_key, &row)) return "an item is incomplete";
        if (++items_count > 1 && items.count > LOAD_BYTES_MAX) {
            return "several items must not exceed 256 KiB together";
        }
        const char *reason = check_item(env_key, row, out_traits);
        if (reason != NULL) return reason;
    } while (reader_left(&reader) > 0);
    return NULL;
}

struct bytes seal_encode(const struct seal *seal, uint8_t space[SEAL_BYTES_MAX])
{
    TL_ASSERT(seal->revision < SEAL_REVISION_LIMIT);
    put_u64(space, seal->rows_count);
    hash_put(space + 8, seal->rows_digest);
    put_u64(space + 8 + HASH_BYTES, seal->revision);
    put_u64(space + SEAL_BYTES_MIN, seal->time_us);
    return bytes_make(space, seal->time_us != 0 ? SEAL_BYTES_MAX : SEAL_BYTES_MIN);
}

enum tl_err seal_decode(struct bytes source, struct seal *out_seal)
{
    bool has_time = source.count == SEAL_BYTES_MAX;
    if (source.count != SEAL_BYTES_MIN && !has_time) return TL_ERR_INVALID;
    *out_seal = (struct seal){
        .rows_count = get_u64(source.data),
        .rows_digest = hash_get(source.data + 8),
        .revision = get_u64(source.data + 8 + HASH_BYTES),
        .time_us = has_time ? get_u64(source.data + SEAL_BYTES_MIN) : 0,
    };
    if (has_time && out_seal->time_us == 0) return TL_ERR_INVALID;
    return out_seal->revision < SEAL_REVISION_LIMIT ? TL_OK : TL_ERR_INVALID;
}

void restore_encode(const struct restore *restore, uint8_t out_bytes[RESTORE_BYTES])
{
    TL_ASSERT(restore->stage != RESTORE_NONE);
    out_bytes[0] = (uint8_t)restore->stage;
    memcpy(out_bytes + 1, restore->name, RESTORE_NAME_BYTES);
}

enum tl_err restore_decode(struct bytes source, struct restore *out_restore)
{
    if (source.count != RESTORE_BYTES) return TL_ERR_INVALID;
    if (source.data[0] != RESTORE_RUNNING && source.data[0] != RESTORE_DONE) return TL_ERR_INVALID;
    out_restore->stage = (enum restore_stage)source.data[0];
    memcpy(out_restore->name, source.data + 1, RESTORE_NAME_BYTES);
    return TL_OK;
}
