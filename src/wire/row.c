/* row.c - rows, idempotency records, group state: src/wire/FORMAT.md 4 and 5.
 *
 * All of them are stored, so each has a checksum. The checksum is verified first, after the format
 * and the lengths that it needs. A reserved field that is not 0 although the checksum matches was
 * written by a newer version, and is not damage.
 */

#include "trilith/wire/row.h"

#include "trilith/wire/formats.h"
#include "trilith/wire/lease.h"

#define AT_KEY_CHECKSUM 72u /* offset in both rows and records */
#define AT_ZERO_80 80u
#define RECORD_KEY_BYTES (1u + HASH_BYTES)
#define QUEUE_KEY_BYTES (1u + 8u)

#define ROW_AT_FORMAT 0u
#define ROW_AT_FLAGS 1u
#define ROW_AT_CONTENT_TYPE_BYTES 2u
#define ROW_AT_VALUE_BYTES 4u
#define ROW_AT_TIME 8u
#define ROW_AT_ORIGIN 16u
#define ROW_AT_CREATE_REVISION 24u
#define ROW_AT_REVISION 32u
#define ROW_AT_VERSION 40u
#define ROW_AT_LEASE 48u
#define ROW_AT_VALUE_CHECKSUM 56u
#define ROW_AT_DEADLINE 64u
#define ROW_AT_CHECKSUM 88u
static_assert(ROW_AT_CHECKSUM + 8 == ROW_HEADER_BYTES, "the layout fills the header");

#define RECORD_AT_FORMAT 0u
#define RECORD_AT_STATUS 1u
#define RECORD_AT_RESULT_FLAGS 2u
#define RECORD_AT_ZERO_3 3u
#define RECORD_AT_NONCE_LOW 4u
#define RECORD_AT_FINGERPRINT 8u
#define RECORD_AT_POSITION 24u
#define RECORD_AT_TIME 32u
#define RECORD_AT_REVISION 40u
#define RECORD_AT_VERSION 48u
#define RECORD_AT_NUMBER 56u
#define RECORD_AT_RESULTS_BYTES 64u
#define RECORD_AT_NONCE_HIGH 68u
#define RECORD_AT_SEQUENCE 80u
#define RECORD_AT_CHECKSUM 88u
static_assert(RECORD_AT_CHECKSUM + 8 == RECORD_BYTES, "the layout fills the record");

#define QUEUE_AT_KEY 0u
#define QUEUE_AT_TIME 16u
#define QUEUE_AT_CHECKSUM 24u
static_assert(QUEUE_AT_CHECKSUM + 8 == QUEUE_ITEM_BYTES, "the layout fills the item");

#define STATE_AT_FORMAT 0u
#define STATE_AT_ZERO_1 1u
#define STATE_AT_REST_BYTES 4u
#define STATE_AT_INDEX 8u
#define STATE_AT_TERM 16u
#define STATE_AT_TIME 24u
#define STATE_AT_CHAIN_HASH 32u
#define STATE_AT_REVISION 48u
#define STATE_AT_ROWS_COUNT 56u
#define STATE_AT_ROWS_DIGEST 64u
#define STATE_AT_RECORDS_DIGEST 80u
#define STATE_AT_RECORDS_FIRST 96u
#define STATE_AT_RECORDS_NEXT 104u
#define STATE_AT_FORMATS 112u
#define STATE_AT_ZERO_113 113u
#define STATE_AT_CHECKSUM 120u
/* The rest of a group state consists of the extension fields below, the message and the
 * configuration. The state of a new table, which has FORMATS_NONE, lacks the extension. */
#define STATE_AT_REST 128u
#define STATE_AT_LEASE_TIME 128u
#define STATE_AT_DEADLINES_COUNT 136u
#define STATE_AT_LEASES_COUNT 144u
#define STATE_AT_COMPACTED 152u
#define STATE_AT_RECORD_HOLES_COUNT 160u
#define STATE_AT_SESSIONS_COUNT 168u
#define STATE_AT_RECORDS_RESTORED 176u
#define STATE_AT_INTENTS_COUNT 184u
#define STATE_AT_COMMITS_COUNT 192u
#define STATE_AT_FENCE 200u
#define STATE_AT_HOLD 208u
#define STATE_AT_VERSIONS_DIGEST 216u
#define STATE_AT_CLOCK 232u
#define STATE_AT_SWEEP_DUE 240u
#define STATE_AT_READ_ONLY 248u
#define STATE_AT_MESSAGE_BYTES 249u
#define STATE_AT_ZERO_250 250u
#define STATE_EXTENSION_BYTES 128u
static_assert(STATE_AT_REST + STATE_EXTENSION_BYTES + READ_ONLY_MESSAGE_BYTES_MAX +
                      GROUP_STATE_CONF_BYTES_MAX <=
                  GROUP_STATE_BYTES_MAX,
              "state and configuration fit");

static bool is_zero(const uint8_t *at, size_t count)
{
    uint8_t any = 0;
    for (size_t i = 0; i < count; i++) any |= at[i];
    return any == 0;
}

/* Returns the checksum of the concatenation of two ranges. */
static uint64_t checksum_of(struct bytes first, struct bytes second)
{
    const struct bytes parts[] = {first, second};
    return hash_parts(parts, TL_COUNT_OF(parts)).low;
}

static enum tl_err format_check(uint8_t format, uint8_t newest)
{
    if (format == 0) {
        return TL_ERR_CORRUPT;
    }
    return format <= newest ? TL_OK : TL_ERR_NEWER_FORMAT;
}

struct bytes env_key_make(enum env_key_kind kind, struct bytes rest,
                          uint8_t out_buffer[ENV_KEY_BYTES_MAX])
{
    TL_ASSERT(rest.count <= KEY_BYTES_MAX);
    out_buffer[0] = (uint8_t)kind;
    if (rest.count > 0) {
        memcpy(out_buffer + 1, rest.data, rest.count);
    }
    return bytes_make(out_buffer, 1 + rest.count);
}

uint64_t env_key_checksum(struct bytes env_key)
{
    return hash_checksum(env_key) | 1u;
}

static bool matches_key_checksum(struct bytes env_key, struct bytes value)
{
    if (value.count < AT_ZERO_80) return false;
    uint64_t stored = get_u64(value.data + AT_KEY_CHECKSUM);
    return stored == 0 || stored == env_key_checksum(env_key);
}

bool env_key_is_valid(struct bytes env_key, struct bytes value)
{
    if (env_key.count == 0 || env_key.count > ENV_KEY_BYTES_MAX) return false;
    switch (env_key.data[0]) {
    case ENV_KEY_META:
        return env_key.count == 1;
    case ENV_KEY_QUEUE:
        return env_key.count == QUEUE_KEY_BYTES && value.count == QUEUE_ITEM_BYTES;
    case ENV_KEY_ROW:
        return env_key.count > 1 && env_key.count <= 1 + KEY_BYTES_MAX &&
               matches_key_checksum(env_key, value);
    case ENV_KEY_VERSIONS:
        return env_key.count > 1 && row_has_key_checksum(value) &&
               matches_key_checksum(env_key, value);
    case ENV_KEY_RECORD:
        return env_key.count == RECORD_KEY_BYTES && matches_key_checksum(env_key, value);
    case ENV_KEY_INTENT:
    case ENV_KEY_COMMIT:
    case ENV_KEY_DEADLINE:
    case ENV_KEY_LEASE:
    case ENV_KEY_HISTORY:
    case ENV_KEY_DELETIONS:
        return value.count >= sizeof(uint64_t) && get_u64(value.data) == env_key_checksum(env_key);
    default:
        return false;
    }
}

void row_encode_head(struct row_header *header, struct bytes content_type, uint8_t *at)
{
    TL_ASSERT(content_type.count == header->content_type_bytes);
    TL_ASSERT(header->content_type_bytes <= CONTENT_TYPE_BYTES_MAX);
    TL_ASSERT(header->value_bytes <= VALUE_BYTES_MAX);
    TL_ASSERT(header->flags == 0);

    memset(at, 0, ROW_HEADER_BYTES);
    at[ROW_AT_FORMAT] = ROW_FORMAT;
    at[ROW_AT_FLAGS] = header->flags;
    put_u16(at + ROW_AT_CONTENT_TYPE_BYTES, header->content_type_bytes);
    put_u32(at + ROW_AT_VALUE_BYTES, header->value_bytes);
    put_u64(at + ROW_AT_TIME, header->time_us);
    put_u64(at + ROW_AT_ORIGIN, header->origin);
    put_u64(at + ROW_AT_CREATE_REVISION, header->create_revision);
    put_u64(at + ROW_AT_REVISION, header->revision);
    put_u64(at + ROW_AT_VERSION, header->version);
    put_u64(at + ROW_AT_LEASE, header->expiry.lease);
    put_u64(at + ROW_AT_DEADLINE, header->expiry.deadline_us);
    put_u64(at + ROW_AT_VALUE_CHECKSUM, header->value_checksum);
    put_u64(at + AT_KEY_CHECKSUM, header->key_checksum);

    header->header_checksum = checksum_of(bytes_make(at, ROW_AT_CHECKSUM), content_type);
    put_u64(at + ROW_AT_CHECKSUM, header->header_checksum);
    if (content_type.count > 0) {
        memcpy(at + ROW_HEADER_BYTES, content_type.data, content_type.count);
    }
}

enum tl_err row_decode_again(struct bytes row, struct row_header *out_header)
{
    if (row.count < ROW_HEADER_BYTES) {
        return TL_ERR_CORRUPT;
    }
    const uint8_t *at = row.data;
    enum tl_err err = format_check(at[ROW_AT_FORMAT], ROW_FORMAT);
    if (err != TL_OK) {
        return err;
    }

    *out_header = (struct row_header){
        .flags = at[ROW_AT_FLAGS],
        .time_us = get_u64(at + ROW_AT_TIME),
        .origin = get_u64(at + ROW_AT_ORIGIN),
        .create_revision = get_u64(at + ROW_AT_CREATE_REVISION),
        .revision = get_u64(at + ROW_AT_REVISION),
        .version = get_u64(at + ROW_AT_VERSION),
        .expiry = {.deadline_us = get_u64(at + ROW_AT_DEADLINE),
                   .lease = get_u64(at + ROW_AT_LEASE)},
        .value_bytes = get_u32(at + ROW_AT_VALUE_BYTES),
        .content_type_bytes = get_u16(at + ROW_AT_CONTENT_TYPE_BYTES),
        .key_checksum = get_u64(at + AT_KEY_CHECKSUM),
        .value_checksum = get_u64(at + ROW_AT_VALUE_CHECKSUM),
        .header_checksum = get_u64(at + ROW_AT_CHECKSUM),
    };

    bool are_lengths_valid = out_header->content_type_bytes <= CONTENT_TYPE_BYTES_MAX &&
                             out_header->value_bytes <= VALUE_BYTES_MAX &&
                             row.count >= ROW_HEADER_BYTES + out_header->content_type_bytes;
    return are_lengths_valid ? TL_OK : TL_ERR_CORRUPT;
}

enum tl_err row_decode(struct bytes row, bool is_whole, struct row_header *out_header)
{
    /* The lengths are checked before the checksum, which needs them to find the content type. */
    struct row_header header;
    enum tl_err err = row_decode_again(row, &header);
    if (err != TL_OK) return err;
    if (is_whole && row.count != row_bytes(&header)) return TL_ERR_CORRUPT;

    const uint8_t *at = row.data;
    if (header.header_checksum !=
        checksum_of(bytes_make(at, ROW_AT_CHECKSUM), row_content_type(row, &header))) {
        return TL_ERR_CORRUPT;
    }

    /* The checksum matches, so unexpected fields come from a newer version and are not damage. */
    bool has_both = header.expiry.deadline_us != 0 && header.expiry.lease != 0;
    if (header.flags != 0 || has_both || get_u64(at + AT_ZERO_80) != 0) {
        return TL_ERR_NEWER_FORMAT;
    }

    *out_header = header;
    return TL_OK;
}

bool row_has_key_checksum(struct bytes row)
{
    return row.count >= ROW_HEADER_BYTES && get_u64(row.data + AT_KEY_CHECKSUM) != 0;
}

struct bytes row_content_type(struct bytes row, const struct row_header *header)
{
    TL_ASSERT(row.count >= ROW_HEADER_BYTES + header->content_type_bytes);
    return bytes_make(row.data + ROW_HEADER_BYTES, header->content_type_bytes);
}

struct bytes row_value(struct bytes row, const struct row_header *header)
{
    TL_ASSERT(row.count == row_bytes(header));
    return bytes_make(row.data + ROW_HEADER_BYTES + header->content_type_bytes,
                      header->value_bytes);
}

bool row_value_is_valid(struct bytes row, const struct row_header *header)
{
    return hash_checksum(row_value(row, header)) == header->value_checksum;
}

struct hash128 row_element(struct bytes key, struct bytes row)
{
    TL_ASSERT(row.count >= ROW_HEADER_BYTES);
    const struct bytes parts[] = {key, bytes_make(row.data, ROW_HEADER_BYTES)};
    return hash_parts(parts, TL_COUNT_OF(parts));
}

struct hash128 record_element(struct bytes env_key, struct bytes record)
{
    const struct bytes parts[] = {env_key, record};
    return hash_parts(parts, TL_COUNT_OF(parts));
}

void record_encode(const struct record *record, uint8_t *out_bytes)
{
    TL_ASSERT(record_bytes(record) <= RECORD_BYTES_MAX);
    memset(out_bytes, 0, RECORD_BYTES);
    out_bytes[RECORD_AT_FORMAT] = RECORD_FORMAT;
    out_bytes[RECORD_AT_STATUS] = record->status;
    out_bytes[RECORD_AT_RESULT_FLAGS] = record->result_flags;
    hash_put(out_bytes + RECORD_AT_FINGERPRINT, record->fingerprint);
    put_u64(out_bytes + RECORD_AT_POSITION, record->position);
    put_u64(out_bytes + RECORD_AT_SEQUENCE, record->sequence);
    put_u32(out_bytes + RECORD_AT_NONCE_LOW, (uint32_t)record->nonce);
    put_u32(out_bytes + RECORD_AT_NONCE_HIGH, (uint32_t)(record->nonce >> 32));
    put_u64(out_bytes + RECORD_AT_TIME, record->time_us);
    put_u64(out_bytes + RECORD_AT_REVISION, record->revision);
    put_u64(out_bytes + RECORD_AT_VERSION, record->version);
    put_u64(out_bytes + RECORD_AT_NUMBER, record->raw_number);
    put_u32(out_bytes + RECORD_AT_RESULTS_BYTES, (uint32_t)record->results.count);
    put_u64(out_bytes + AT_KEY_CHECKSUM, record->key_checksum);

    put_u64(out_bytes + RECORD_AT_CHECKSUM,
            checksum_of(bytes_make(out_bytes, RECORD_AT_CHECKSUM), record->results));
    if (record->results.count > 0) {
        memcpy(out_bytes + RECORD_BYTES, record->results.data, record->results.count);
    }
}

enum tl_err record_decode(struct bytes source, struct record *out_record)
{
    if (source.count < RECORD_BYTES || source.count > RECORD_BYTES_MAX) {
        return TL_ERR_CORRUPT;
    }
    const uint8_t *at = source.data;
    enum tl_err err = format_check(at[RECORD_AT_FORMAT], RECORD_FORMAT);
    if (err != TL_OK) {
        return err;
    }

    struct bytes results = bytes_make(at + RECORD_BYTES, source.count - RECORD_BYTES);
    if (get_u32(at + RECORD_AT_RESULTS_BYTES) != results.count ||
        get_u64(at + RECORD_AT_CHECKSUM) !=
            checksum_of(bytes_make(at, RECORD_AT_CHECKSUM), results)) {
        return TL_ERR_CORRUPT;
    }
    if (at[RECORD_AT_ZERO_3] != 0) {
        return TL_ERR_NEWER_FORMAT;
    }

    *out_record = (struct record){
        .fingerprint = hash_get(at + RECORD_AT_FINGERPRINT),
        .key_checksum = get_u64(at + AT_KEY_CHECKSUM),
        .position = get_u64(at + RECORD_AT_POSITION),
        .sequence = get_u64(at + RECORD_AT_SEQUENCE),
        .nonce =
            (uint64_t)get_u32(at + RECORD_AT_NONCE_HIGH) << 32 | get_u32(at + RECORD_AT_NONCE_LOW),
        .time_us = get_u64(at + RECORD_AT_TIME),
        .status = at[RECORD_AT_STATUS],
        .result_flags = at[RECORD_AT_RESULT_FLAGS],
        .revision = get_u64(at + RECORD_AT_REVISION),
        .version = get_u64(at + RECORD_AT_VERSION),
        .raw_number = get_u64(at + RECORD_AT_NUMBER),
        .results = results,
    };
    return TL_OK;
}

void queue_item_encode(const struct queue_item *item, uint8_t out_bytes[QUEUE_ITEM_BYTES])
{
    hash_put(out_bytes + QUEUE_AT_KEY, item->key);
    put_u64(out_bytes + QUEUE_AT_TIME, item->time_us);
    put_u64(out_bytes + QUEUE_AT_CHECKSUM, hash_checksum(bytes_make(out_bytes, QUEUE_AT_CHECKSUM)));
}

enum tl_err queue_item_decode(struct bytes source, struct queue_item *out_item)
{
    if (source.count != QUEUE_ITEM_BYTES) {
        return TL_ERR_CORRUPT;
    }
    const uint8_t *at = source.data;
    if (get_u64(at + QUEUE_AT_CHECKSUM) != hash_checksum(bytes_make(at, QUEUE_AT_CHECKSUM))) {
        return TL_ERR_CORRUPT;
    }
    *out_item = (struct queue_item){
        .key = hash_get(at + QUEUE_AT_KEY),
        .time_us = get_u64(at + QUEUE_AT_TIME),
    };
    return TL_OK;
}

bool group_state_records_are_valid(const struct group_state *state)
{
    uint64_t length = state->records_next - state->records_first;
    return state->records_first <= state->records_next &&
           state->record_holes_count < TL_MAX(length, 1u) &&
           state->sessions_count <= group_state_records_count(state);
}

bool group_state_is_too_old(const struct group_state *state)
{
    return state->index > 0 && state->formats < FORMATS_OLDEST;
}

static size_t extension_bytes_of(uint64_t formats)
{
    return formats == FORMATS_NONE ? 0 : STATE_EXTENSION_BYTES;
}

size_t group_state_encode(const struct group_state *state, struct bytes conf,
                          uint8_t out_bytes[GROUP_STATE_BYTES_MAX])
{
    TL_ASSERT(conf.count <= GROUP_STATE_CONF_BYTES_MAX);
    TL_ASSERT(group_state_records_are_valid(state));

    size_t extension_bytes = extension_bytes_of(state->formats) + state->message_bytes;
    struct bytes rest = bytes_make(out_bytes + STATE_AT_REST, extension_bytes + conf.count);
    memset(out_bytes, 0, STATE_AT_REST + extension_bytes);
    out_bytes[STATE_AT_FORMAT] = GROUP_STATE_FORMAT;
    put_u32(out_bytes + STATE_AT_REST_BYTES, (uint32_t)rest.count);
    put_u64(out_bytes + STATE_AT_INDEX, state->index);
    put_u64(out_bytes + STATE_AT_TERM, state->term);
    put_u64(out_bytes + STATE_AT_TIME, state->time_us);
    hash_put(out_bytes + STATE_AT_CHAIN_HASH, state->chain_hash);
    put_u64(out_bytes + STATE_AT_REVISION, state->revision);
    put_u64(out_bytes + STATE_AT_ROWS_COUNT, state->rows_count);
    hash_put(out_bytes + STATE_AT_ROWS_DIGEST, state->rows_digest);
    hash_put(out_bytes + STATE_AT_RECORDS_DIGEST, state->records_digest);
    put_u64(out_bytes + STATE_AT_RECORDS_FIRST, state->records_first);
    put_u64(out_bytes + STATE_AT_RECORDS_NEXT, state->records_next);
    out_bytes[STATE_AT_FORMATS] = (uint8_t)state->formats;

    if (extension_bytes > 0) {
        put_u64(out_bytes + STATE_AT_LEASE_TIME, state->lease_time_us);
        put_u64(out_bytes + STATE_AT_DEADLINES_COUNT, state->deadlines_count);
        put_u64(out_bytes + STATE_AT_LEASES_COUNT, state->leases_count);
        put_u64(out_bytes + STATE_AT_COMPACTED, state->compacted_revision);
        put_u64(out_bytes + STATE_AT_RECORD_HOLES_COUNT, state->record_holes_count);
        put_u64(out_bytes + STATE_AT_SESSIONS_COUNT, state->sessions_count);
        put_u64(out_bytes + STATE_AT_RECORDS_RESTORED, state->records_restored_us);
        put_u64(out_bytes + STATE_AT_INTENTS_COUNT, state->intents_count);
        put_u64(out_bytes + STATE_AT_COMMITS_COUNT, state->commits_count);
        put_u64(out_bytes + STATE_AT_FENCE, state->fence_us);
        put_u64(out_bytes + STATE_AT_HOLD, state->hold_id);
        hash_put(out_bytes + STATE_AT_VERSIONS_DIGEST, state->versions_digest);
        put_u64(out_bytes + STATE_AT_CLOCK, state->clock_us);
        put_u64(out_bytes + STATE_AT_SWEEP_DUE, state->sweep_due_us);
        out_bytes[STATE_AT_READ_ONLY] = state->is_read_only;
        out_bytes[STATE_AT_MESSAGE_BYTES] = state->message_bytes;
        memcpy(out_bytes + STATE_AT_REST + STATE_EXTENSION_BYTES, state->message,
               state->message_bytes);
    }

    if (conf.count > 0) {
        memcpy(out_bytes + STATE_AT_REST + extension_bytes, conf.data, conf.count);
    }
    put_u64(out_bytes + STATE_AT_CHECKSUM,
            checksum_of(bytes_make(out_bytes, STATE_AT_CHECKSUM), rest));
    return STATE_AT_REST + rest.count;
}

/* Decodes the rest of a state whose checksum is correct. */
static enum tl_err decode_rest(struct bytes source, struct group_state *state,
                               struct bytes *out_conf)
{
    const uint8_t *at = source.data;
    size_t message_at = STATE_AT_REST + extension_bytes_of(state->formats);
    if (source.count < message_at) return TL_ERR_CORRUPT;
    if (message_at > STATE_AT_REST) {
        size_t zero_at = state->formats < FORMATS_AUTHORS     ? STATE_AT_VERSIONS_DIGEST
                         : state->formats < FORMATS_READ_ONLY ? STATE_AT_READ_ONLY
                                                              : STATE_AT_ZERO_250;
        if (!is_zero(at + zero_at, message_at - zero_at) || at[STATE_AT_READ_ONLY] > 1)
            return TL_ERR_NEWER_FORMAT;
        state->is_read_only = at[STATE_AT_READ_ONLY] == 1;
        state->message_bytes = at[STATE_AT_MESSAGE_BYTES];
    }

    size_t conf_at = message_at + state->message_bytes;
    if (state->message_bytes > READ_ONLY_MESSAGE_BYTES_MAX || source.count < conf_at ||
        source.count - conf_at > GROUP_STATE_CONF_BYTES_MAX) {
        return TL_ERR_CORRUPT;
    }
    *out_conf = bytes_skip(source, conf_at);
    if (conf_at == STATE_AT_REST) return TL_OK;

    memcpy(state->message, at + message_at, state->message_bytes);
    state->compacted_revision = get_u64(at + STATE_AT_COMPACTED);
    state->record_holes_count = get_u64(at + STATE_AT_RECORD_HOLES_COUNT);
    state->sessions_count = get_u64(at + STATE_AT_SESSIONS_COUNT);
    state->records_restored_us = get_u64(at + STATE_AT_RECORDS_RESTORED);
    state->lease_time_us = get_u64(at + STATE_AT_LEASE_TIME);
    state->deadlines_count = get_u64(at + STATE_AT_DEADLINES_COUNT);
    state->leases_count = get_u64(at + STATE_AT_LEASES_COUNT);
    state->intents_count = get_u64(at + STATE_AT_INTENTS_COUNT);
    state->commits_count = get_u64(at + STATE_AT_COMMITS_COUNT);
    state->fence_us = get_u64(at + STATE_AT_FENCE);
    state->hold_id = get_u64(at + STATE_AT_HOLD);
    state->versions_digest = hash_get(at + STATE_AT_VERSIONS_DIGEST);
    state->clock_us = get_u64(at + STATE_AT_CLOCK);
    state->sweep_due_us = get_u64(at + STATE_AT_SWEEP_DUE);
    return state->lease_time_us < LEASE_TIME_LIMIT ? TL_OK : TL_ERR_CORRUPT;
}

enum tl_err group_state_decode(struct bytes source, struct group_state *out_state,
                               struct bytes *out_conf)
{
    if (source.count < STATE_AT_REST || source.count > GROUP_STATE_BYTES_MAX) {
        return TL_ERR_CORRUPT;
    }
    const uint8_t *at = source.data;
    enum tl_err err = format_check(at[STATE_AT_FORMAT], GROUP_STATE_FORMAT);
    if (err != TL_OK) {
        return err;
    }

    struct bytes rest = bytes_skip(source, STATE_AT_REST);
    if (rest.count != get_u32(at + STATE_AT_REST_BYTES) ||
        get_u64(at + STATE_AT_CHECKSUM) != checksum_of(bytes_make(at, STATE_AT_CHECKSUM), rest)) {
        return TL_ERR_CORRUPT;
    }
    if (!is_zero(at + STATE_AT_ZERO_1, STATE_AT_REST_BYTES - STATE_AT_ZERO_1) ||
        at[STATE_AT_FORMATS] > FORMATS_NEWEST ||
        !is_zero(at + STATE_AT_ZERO_113, STATE_AT_CHECKSUM - STATE_AT_ZERO_113)) {
        return TL_ERR_NEWER_FORMAT;
    }

    struct group_state state = {
        .index = get_u64(at + STATE_AT_INDEX),
        .term = get_u64(at + STATE_AT_TERM),
        .time_us = get_u64(at + STATE_AT_TIME),
        .chain_hash = hash_get(at + STATE_AT_CHAIN_HASH),
        .revision = get_u64(at + STATE_AT_REVISION),
        .rows_count = get_u64(at + STATE_AT_ROWS_COUNT),
        .rows_digest = hash_get(at + STATE_AT_ROWS_DIGEST),
        .records_digest = hash_get(at + STATE_AT_RECORDS_DIGEST),
        .records_first = get_u64(at + STATE_AT_RECORDS_FIRST),
        .records_next = get_u64(at + STATE_AT_RECORDS_NEXT),
        .formats = at[STATE_AT_FORMATS],
    };

    if (formats_is_too_old(state.formats)) return TL_ERR_OLDER_FORMAT;
    err = decode_rest(source, &state, out_conf);
    if (err == TL_OK && !group_state_records_are_valid(&state)) return TL_ERR_CORRUPT;
    if (err == TL_OK) *out_state = state;
    return err;
}

struct hash128 group_state_digest(const struct group_state *state)
{
    uint8_t encoded[GROUP_STATE_BYTES_MAX];
    size_t count = group_state_encode(state, bytes_make(NULL, 0), encoded);
    return hash_bytes(bytes_make(encoded, count));
}
