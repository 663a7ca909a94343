/* command.c - commands and their results: src/wire/FORMAT.md 3. */

#include "trilith/wire/command.h"

#include "trilith/wire/attempt.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/restore.h"
#include "trilith/wire/versions.h"

#define TYPE_AT 1u /* offset in the payload, like the other *_AT constants */
#define FLAGS_AT 3u
#define RECORDS_MAX_AT 16u
#define FORMAT_AT 20u
#define AUTHOR_BYTES_AT 21u
#define BY_AT 32u
#define COMMAND_FORMAT 1u
#define HEAD_BYTES 56u
#define CLOCK_BYTES 8u  /* after the head, in a command that has a format */
#define TIMED_BYTES 32u /* size of the timing fields, excluding the caller's name */
#define HEAD_BYTES_MAX                                                                        \
    (HEAD_BYTES + CLOCK_BYTES + AUTHOR_BYTES_MAX + TIMED_BYTES + LEASE_OWNER_BYTES_MAX + 4u + \
     PARTNERS_BYTES_MAX + KEYED_BYTES + SEQUENCE_BYTES + NONCE_BYTES)
/* size of the optional idempotency key hash and fingerprint */
#define KEYED_BYTES (2u * HASH_BYTES)
#define SEQUENCE_BYTES 8u /* after these, in a session */
#define NONCE_BYTES 8u
#define FLAG_VALUE_IS_JSON 1u
#define FLAG_KEYED 2u
#define FLAG_TIMED 4u
#define FLAG_EXTENDED 8u
#define FLAG_SEQUENCE 16u
#define FLAG_RECORDS 32u
#define FLAG_COMPOUND 64u
#define FLAG_NONCE 128u
#define CALLER_ADMIN 1u
#define CALLER_PARTNERS 2u
#define CALLER_FIRST_TRY 4u
#define CALLER_FLAGS_ALL 7u

static_assert(TXN_EXTENDED_BYTES_MAX <= VALUE_BYTES_MAX, "no other limit for a transaction");
static_assert(HEAD_BYTES_MAX + KEY_BYTES_MAX + CONTENT_TYPE_BYTES_MAX + VALUE_BYTES_MAX <=
                  ENTRY_PAYLOAD_BYTES_MAX,
              "an entry holds any command");
static_assert(HEAD_BYTES_MAX + SNAPSHOT_ITEM_BYTES_MAX <= ENTRY_PAYLOAD_BYTES_MAX,
              "an entry holds any load command");

#define CHECK_ROW(type, number, name, class, first_format, flags)                       \
    static_assert((first_format) >= FORMATS_OLDEST && (first_format) <= FORMATS_NEWEST, \
                  "this program knows the first format of " name);
COMMAND_TABLE(CHECK_ROW)

#define ROW(type, number, name, class, first_format, flags) \
    [type] = {name, class, first_format, flags},
const struct command_row command_rows[] = {{.name = "unknown"}, COMMAND_TABLE(ROW)};

/* ---- partners ---- */

bool partners_add(struct buf *partners, struct bytes name)
{
    TL_ASSERT(name.count >= 1 && name.count <= LEASE_OWNER_BYTES_MAX);
    if (partners->count + 1 + name.count > partners->capacity) return false;
    write_u8(partners, (uint8_t)name.count);
    write_bytes(partners, name);
    return true;
}

static struct bytes read_partner(struct reader *reader)
{
    return read_bytes(reader, read_u8(reader));
}

static bool partners_are_valid(struct bytes partners)
{
    if (partners.count > PARTNERS_BYTES_MAX) return false;
    for (struct reader reader = reader_make(partners); reader_left(&reader) > 0;) {
        struct bytes name = read_partner(&reader);
        if (reader.failed || name.count == 0 || name.count > LEASE_OWNER_BYTES_MAX) return false;
    }
    return true;
}

bool command_may_use_lease(const struct command *command, const struct lease *lease)
{
    if (command->is_admin || lease_is_owned_by(lease, command->caller)) return true;
    for (struct reader reader = reader_make(command->partners); reader_left(&reader) > 0;) {
        if (lease_is_owned_by(lease, read_partner(&reader))) return true;
    }
    return false;
}

/* ---- validation ---- */

static bool is_renew_list(const struct command *command)
{
    return command->type == COMMAND_RENEW && command->value.count > 0;
}

/* Returns whether the bytes can have one number for each lease of a COMMAND_RENEW. */
static bool fits_renew_list(struct bytes list)
{
    return list.count % sizeof(uint64_t) == 0 && list.count <= RENEW_LEASES_MAX * sizeof(uint64_t);
}

/* Returns the limit of the length of `value`, whose meaning depends on the class. */
static size_t value_limit(const struct command *command)
{
    bool has_value = command_has_flag(command->type, CMD_HAS_VALUE);
    switch (command_row(command->type)->class) {
    case CMD_CLASS_KEY:
        /* These two commands ignore a value, but a closed format allows them to have one. */
        has_value |= command->type == COMMAND_DELETE || command->type == COMMAND_INCR;
        return has_value ? VALUE_BYTES_MAX : 0;
    case CMD_CLASS_RANGE:
    case CMD_CLASS_VERSIONS:
        return KEY_BYTES_MAX;
    case CMD_CLASS_TXN:
        return command->is_extended ? TXN_EXTENDED_BYTES_MAX : TXN_BYTES_MAX;
    case CMD_CLASS_GROUP:
        /* A load must hold the largest row together with its key and header. */
        return has_value ? SNAPSHOT_ITEM_BYTES_MAX : 0;
    case CMD_CLASS_ATTEMPT:
        return VALUE_BYTES_MAX;
    case CMD_CLASS_LEASE:
    case CMD_CLASS_CHECKPOINT:
    case CMD_CLASS_NONE:
        break;
    }
    return 0;
}

/* Returns whether the key, the content type and the value fit the command's class. The state
 * machine relies on these limits for its buffers. */
static bool lengths_are_valid(const struct command *command)
{
    /* A key is never empty, but the start of a range may be. */
    enum command_class class = command_row(command->type)->class;
    bool is_for_key = class == CMD_CLASS_KEY;
    bool is_for_range = class == CMD_CLASS_RANGE || class == CMD_CLASS_VERSIONS;
    size_t key_limit = is_for_key || is_for_range ? KEY_BYTES_MAX : 0;
    if (command->key.count > key_limit || (is_for_key && command->key.count == 0)) return false;

    /* Only the value of a key has a content type, which also names the holder of a lock. */
    size_t limit = value_limit(command);
    bool has_type = (is_for_key && limit > 0) || command->type == COMMAND_UNLOCK;
    if (command->content_type.count > (has_type ? CONTENT_TYPE_BYTES_MAX : 0)) return false;

    return is_renew_list(command) ? fits_renew_list(command->value) : command->value.count <= limit;
}

/* Returns whether a log entry may have the type, and whether the condition and the flags fit it. */
static bool enums_are_valid(const struct command *command)
{
    enum command_class class = command_row(command->type)->class;
    if (class == CMD_CLASS_NONE) return false;
    if (command->condition > (class == CMD_CLASS_KEY ? CONDITION_ABSENT : CONDITION_NONE))
        return false;

    /* Extended commands serve etcd's API, which has compaction but no tablets. */
    if (command->is_compound) return class == CMD_CLASS_TXN && command->is_extended;
    if (command->is_extended) return class != CMD_CLASS_ATTEMPT && class != CMD_CLASS_CHECKPOINT;
    return command->type != COMMAND_COMPACT;
}

/* Returns the first format version that has the extent. */
static uint32_t first_format_of(enum deletion_extent extent)
{
    if (extent == DELETION_STEP) return FORMATS_NONE;
    return extent == DELETION_LARGE ? FORMATS_LARGE_DELETIONS : FORMATS_AUTHORS;
}

static bool format_is_valid(const struct command *command)
{
    bool has_extent = command->type == COMMAND_DELETE_RANGE;
    if (command->extent > (has_extent ? DELETION_LARGE : DELETION_STEP)) return false;
    if (command->format < first_format_of(command->extent)) return false;
    if (command->is_tentative && command->format < FORMATS_READ_ONLY) return false;
    if (command->format == 0) return command->author.count == 0 && command->clock_us == 0;
    return command->format >= FORMATS_AUTHORS && command->format <= FORMATS_NEWEST &&
           command->author.count <= AUTHOR_BYTES_MAX && command->clock_us <= COMMAND_CLOCK_US_MAX;
}

static bool session_is_valid(const struct command *command)
{
    if (command->has_idempotency_key &&
        (!command_has_flag(command->type, CMD_KEYED) || is_renew_list(command))) {
        return false;
    }
    return command->sequence <= (command->has_idempotency_key ? SEQUENCE_MAX : 0) &&
           (command->nonce == 0 || command->sequence != 0) &&
           (!command->has_records || command->type == COMMAND_LOAD);
}

static bool timing_is_valid(const struct command *command)
{
    bool has_ttl = command->ttl_s != 0;
    bool has_lease = command->lease != 0;
    bool is_extended_grant = command->type == COMMAND_GRANT && command->is_extended;
    if (command->ttl_s > (is_extended_grant ? LEASE_TTL_S_MAX : TTL_S_MAX) ||
        command->stamp_us >= LEASE_TIME_LIMIT || command->caller.count > LEASE_OWNER_BYTES_MAX ||
        !partners_are_valid(command->partners)) {
        return false;
    }

    if (command_has_flag(command->type, CMD_SETS_EXPIRY))
        return has_ttl + has_lease == (command->is_timed ? 1 : 0);

    switch (command->type) {
    case COMMAND_TOUCH:
        return command->is_timed && has_ttl != has_lease;
    case COMMAND_GRANT:
        return command->is_timed && has_ttl && (is_extended_grant || !has_lease);
    case COMMAND_RENEW:
        return command->is_timed && !has_ttl && has_lease != is_renew_list(command);
    case COMMAND_REVOKE:
        return command->is_timed && !has_ttl && has_lease;
    case COMMAND_LOCK:
        return command->is_timed && has_ttl && !has_lease;
    case COMMAND_TICK:
    case COMMAND_UNLOCK:
        return command->is_timed && !has_ttl && !has_lease;
    case COMMAND_TXN:
    case COMMAND_LOAD:
    case COMMAND_DECIDE:
    case COMMAND_FINISH:
        return !has_ttl && !has_lease; /* body_is_valid() checks is_timed */
    default:
        return !command->is_timed && !has_ttl && !has_lease;
    }
}

static bool txn_is_valid(const struct command *command)
{
    struct txn *txn;
    if (txn_decode(command->value, &txn) != TL_OK) return false;
    const struct txn_traits traits = txn_traits(txn);
    txn_destroy(txn);
    return traits.is_timed == command->is_timed && (command->is_extended || !traits.is_extended) &&
           (command->is_compound || !traits.is_compound);
}

static bool leases_ascend(const struct command *command)
{
    for (uint32_t i = 0; i < renew_count(command); i++) {
        if (renew_lease(command, i) <= (i > 0 ? renew_lease(command, i - 1) : 0)) return false;
    }
    return true;
}

/* Returns whether the value is one that the state machine can apply. */
static bool body_is_valid(const struct command *command)
{
    enum command_class class = command_row(command->type)->class;
    if (class == CMD_CLASS_ATTEMPT) return attempt_command_is_valid(command);
    if (class == CMD_CLASS_CHECKPOINT) return command->checkpoint_id != 0;

    struct seal seal;
    struct load_traits traits;
    struct version_rule rule;
    switch (command->type) {
    case COMMAND_TXN:
        return txn_is_valid(command);
    case COMMAND_GRANT:
        return command->tag_tablet <= (command->is_extended ? 0 : TABLETS_COUNT);
    case COMMAND_RENEW:
        return leases_ascend(command);
    case COMMAND_MARK:
        return command->format_version >= FORMATS_OLDEST &&
               command->format_version <= FORMATS_NEWEST;
    case COMMAND_LOAD:
        return load_check_items(command->value, &traits) == NULL &&
               traits.is_timed == command->is_timed && traits.has_records == command->has_records &&
               traits.format <= command->format;
    case COMMAND_SEAL:
        return seal_decode(command->value, &seal) == TL_OK;
    case COMMAND_RULE:
        return rule_of_command(command, &rule);
    case COMMAND_SWEEP:
        return command->items_max <= SWEEP_ITEMS_MAX;
    case COMMAND_LOCK:
        return command->condition == CONDITION_NONE && command->content_type.count > 0 &&
               command->value.count <= LOCK_VALUE_BYTES_MAX &&
               command->lock_flags <= (LOCK_HAS_SHARDS | LOCK_MAY_WAIT | LOCK_NEEDS_PLACE);
    case COMMAND_UNLOCK:
        return command->lock_flags <= LOCK_HAS_SHARDS &&
               command->condition ==
                   (command->content_type.count > 0 ? CONDITION_NONE : CONDITION_REVISION);
    case COMMAND_READ_ONLY:
        return command->is_read_only <= 1 &&
               command->value.count <= command->is_read_only * READ_ONLY_MESSAGE_BYTES_MAX;
    default:
        return true;
    }
}

/* ---- commands ---- */

static void write_timing(struct buf *entry, const struct command *command)
{
    write_u64(entry, command->stamp_us);
    write_u64(entry, command->ttl_s);
    write_u64(entry, command->lease);
    write_u32(entry, (command->is_admin ? CALLER_ADMIN : 0) |
                         (command->partners.count > 0 ? CALLER_PARTNERS : 0) |
                         (command->is_first_try ? CALLER_FIRST_TRY : 0));
    write_u32(entry, (uint32_t)command->caller.count);
    write_bytes(entry, command->caller);
    if (command->partners.count > 0) write_block(entry, command->partners);
}

static void read_timing(struct reader *reader, struct command *command)
{
    command->stamp_us = read_u64(reader);
    command->ttl_s = read_u64(reader);
    command->lease = read_u64(reader);
    uint32_t flags = read_u32(reader);
    command->is_admin = (flags & CALLER_ADMIN) != 0;
    command->is_first_try = (flags & CALLER_FIRST_TRY) != 0;
    command->caller = read_block(reader);
    if ((flags & CALLER_PARTNERS) != 0) {
        command->partners = read_block(reader);
        if (command->partners.count == 0) reader->failed = true; /* encoded without the flag */
    }
    if (flags > CALLER_FLAGS_ALL) reader->failed = true;
}

static size_t encoded_bytes(const struct command *command)
{
    size_t bytes = HEAD_BYTES + (command->has_idempotency_key ? KEYED_BYTES : 0);
    if (command->format != 0) bytes += CLOCK_BYTES + command->author.count;
    if (command->sequence != 0) bytes += SEQUENCE_BYTES;
    if (command->nonce != 0) bytes += NONCE_BYTES;
    if (command->is_timed) {
        bytes += TIMED_BYTES + command->caller.count;
        if (command->partners.count > 0) bytes += sizeof(uint32_t) + command->partners.count;
    }
    return bytes + command->key.count + command->content_type.count + command->value.count;
}

struct buf *command_encode(const struct command *command)
{
    TL_ASSERT(lengths_are_valid(command));
    TL_ASSERT(enums_are_valid(command));
    TL_ASSERT(timing_is_valid(command));
    TL_ASSERT(session_is_valid(command));
    TL_ASSERT(format_is_valid(command));

    struct buf *entry = entry_create(ENTRY_COMMAND, encoded_bytes(command));
    entry->count = ENTRY_HEADER_BYTES;

    write_u8(entry, COMMAND_FORMAT);
    write_u8(entry, (uint8_t)command->type);
    write_u8(entry, (uint8_t)command->condition);
    write_u8(entry, (uint8_t)((command->value_is_json ? FLAG_VALUE_IS_JSON : 0) |
                              (command->has_idempotency_key ? FLAG_KEYED : 0) |
                              (command->is_timed ? FLAG_TIMED : 0) |
                              (command->is_extended ? FLAG_EXTENDED : 0) |
                              (command->is_compound ? FLAG_COMPOUND : 0) |
                              (command->sequence != 0 ? FLAG_SEQUENCE : 0) |
                              (command->nonce != 0 ? FLAG_NONCE : 0) |
                              (command->has_records ? FLAG_RECORDS : 0)));
    write_u16(entry, (uint16_t)command->key.count);
    write_u16(entry, (uint16_t)command->content_type.count);
    write_u32(entry, (uint32_t)command->value.count);
    write_u32(entry, command->value_bytes_max);
    write_u32(entry, command->records_max);
    write_u8(entry, command->format);
    write_u8(entry, (uint8_t)command->author.count);
    write_u8(entry, (uint8_t)command->extent);
    write_u8(entry, command->is_tentative);
    write_u64(entry, command->condition_revision);
    write_u64(entry, command->raw_operand);
    write_u64(entry, command->origin);
    write_u64(entry, command->causal_token_us);

    if (command->format != 0) {
        write_u64(entry, command->clock_us);
        write_bytes(entry, command->author);
    }
    if (command->is_timed) write_timing(entry, command);
    if (command->has_idempotency_key) {
        uint8_t keyed[KEYED_BYTES];
        hash_put(keyed, command->idempotency_key);
        /* A DECIDE has the fingerprint of the whole transaction. */
        hash_put(keyed + HASH_BYTES, command->type == COMMAND_DECIDE
                                         ? command->fingerprint
                                         : command_fingerprint(command));
        write_bytes(entry, bytes_make(keyed, sizeof keyed));
    }
    if (command->sequence != 0) write_u64(entry, command->sequence);
    if (command->nonce != 0) write_u64(entry, command->nonce);

    write_bytes(entry, command->key);
    write_bytes(entry, command->content_type);
    write_bytes(entry, command->value);
    TL_ASSERT(entry->count == entry->capacity);
    return entry;
}

void command_set_records_max(struct buf *entry, uint32_t records_max)
{
    TL_ASSERT(entry->count >= ENTRY_HEADER_BYTES + RECORDS_MAX_AT + sizeof records_max);
    put_u32(entry->data + ENTRY_HEADER_BYTES + RECORDS_MAX_AT, records_max);
}

void command_set_stamp(struct buf *entry, uint64_t stamp_us)
{
    uint8_t *payload = entry->data + ENTRY_HEADER_BYTES;
    TL_ASSERT((payload[FLAGS_AT] & FLAG_TIMED) != 0);
    TL_ASSERT(stamp_us < LEASE_TIME_LIMIT);
    size_t format_bytes = payload[FORMAT_AT] != 0 ? CLOCK_BYTES + payload[AUTHOR_BYTES_AT] : 0;
    put_u64(payload + HEAD_BYTES + format_bytes, stamp_us);
}

void command_set_format(struct command *command, uint64_t formats, struct bytes author)
{
    if (formats < FORMATS_AUTHORS) return;
    command->format = (uint8_t)formats;
    command->author = author;
}

void command_set_clock(struct buf *entry, uint64_t clock_us)
{
    uint8_t *payload = entry->data + ENTRY_HEADER_BYTES;
    TL_ASSERT(payload[FORMAT_AT] != 0);
    put_u64(payload + HEAD_BYTES, TL_MIN(clock_us, COMMAND_CLOCK_US_MAX));
}

enum command_type command_type_of(struct bytes payload)
{
    return (enum command_type)(payload.count > TYPE_AT ? payload.data[TYPE_AT] : 0);
}

uint8_t command_format_of(struct bytes payload)
{
    TL_ASSERT(payload.count >= HEAD_BYTES);
    return payload.data[FORMAT_AT];
}

enum tl_err command_decode(struct bytes payload, struct command *out_command)
{
    struct reader reader = reader_make(payload);
    struct command command = {};
    uint8_t format = read_u8(&reader);
    command.type = (enum command_type)read_u8(&reader);
    command.condition = (enum command_condition)read_u8(&reader);
    uint8_t flags = read_u8(&reader);
    uint16_t key_bytes = read_u16(&reader);
    uint16_t content_type_bytes = read_u16(&reader);
    uint32_t value_bytes = read_u32(&reader);
    command.value_bytes_max = read_u32(&reader);
    command.records_max = read_u32(&reader);
    command.format = read_u8(&reader);
    uint8_t author_bytes = read_u8(&reader);
    command.extent = (enum deletion_extent)read_u8(&reader);
    uint8_t tentative = read_u8(&reader);
    command.condition_revision = read_u64(&reader);
    command.raw_operand = read_u64(&reader);
    command.origin = read_u64(&reader);
    command.causal_token_us = read_u64(&reader);
    if (reader.failed || format != COMMAND_FORMAT || tentative > 1) {
        return TL_ERR_INVALID;
    }

    command.is_tentative = tentative == 1;
    command.value_is_json = (flags & FLAG_VALUE_IS_JSON) != 0;
    command.has_idempotency_key = (flags & FLAG_KEYED) != 0;
    command.is_timed = (flags & FLAG_TIMED) != 0;
    command.is_extended = (flags & FLAG_EXTENDED) != 0;
    command.is_compound = (flags & FLAG_COMPOUND) != 0;
    command.has_records = (flags & FLAG_RECORDS) != 0;

    if (command.format != 0) command.clock_us = read_u64(&reader);
    command.author = read_bytes(&reader, author_bytes);
    if (command.is_timed) read_timing(&reader, &command);
    if (command.has_idempotency_key) {
        struct bytes keyed = read_bytes(&reader, KEYED_BYTES);
        if (reader.failed) {
            return TL_ERR_INVALID;
        }
        command.idempotency_key = hash_get(keyed.data);
        command.fingerprint = hash_get(keyed.data + HASH_BYTES);
    }
    if ((flags & FLAG_SEQUENCE) != 0) {
        command.sequence = read_u64(&reader);
        if (command.sequence == 0) return TL_ERR_INVALID; /* 0 is encoded without the flag */
    }
    if ((flags & FLAG_NONCE) != 0) {
        command.nonce = read_u64(&reader);
        if (command.nonce == 0) return TL_ERR_INVALID;
    }

    command.key = read_bytes(&reader, key_bytes);
    command.content_type = read_bytes(&reader, content_type_bytes);
    command.value = read_bytes(&reader, value_bytes);

    /* The body comes last, because its checks rely on a known type and valid lengths. */
    if (!reader_is_done(&reader) || !lengths_are_valid(&command) || !enums_are_valid(&command) ||
        !timing_is_valid(&command) || !session_is_valid(&command) || !format_is_valid(&command) ||
        !body_is_valid(&command)) {
        return TL_ERR_INVALID;
    }
    *out_command = command;
    return TL_OK;
}

bool command_is_enabled(const struct command *command, uint64_t formats)
{
    /* Only an unfinished upgrade pays for decoding the transaction. */
    if (formats >= FORMATS_NEWEST) return true;
    if (formats == FORMATS_NONE) formats = FORMATS_OLDEST;

    uint32_t first_format = TL_MAX(command_row(command->type)->first_format, command->format);
    first_format = TL_MAX(first_format, first_format_of(command->extent));
    struct txn *txn = txn_of_command(command);
    if (txn != NULL) first_format = TL_MAX(first_format, txn_traits(txn).first_format);
    txn_destroy(txn);
    return first_format <= formats;
}

/* Reads the format version without decoding the payload, because the node calls this function for
 * every entry that it stores, and because the COMMAND_MARK of a later version would fail to
 * decode. */
uint32_t command_formats(struct bytes payload)
{
    if (payload.count < HEAD_BYTES || payload.data[TYPE_AT] != COMMAND_MARK) return FORMATS_NONE;
    return (uint32_t)TL_MIN(get_u64(payload.data + BY_AT), FORMATS_MAX);
}

struct hash128 command_fingerprint(const struct command *command)
{
    /* The hash includes the lengths: otherwise "ab" + "c" and "a" + "bc" would be equal. */
    uint8_t head[48] = {(uint8_t)command->type, (uint8_t)command->condition};
    put_u16(head + 2, (uint16_t)command->key.count);
    put_u32(head + 4, (uint32_t)command->content_type.count);
    put_u64(head + 8, command->value.count);
    put_u64(head + 16, command->condition_revision);
    put_u64(head + 24, command->raw_operand);
    put_u64(head + 32, command->ttl_s);
    put_u64(head + 40, command->lease);

    const struct bytes parts[] = {
        /* ttl_s and lease count only if timed, so that older fingerprints stay valid */
        bytes_make(head, command->is_timed ? sizeof head : 32),
        command->key,
        command->content_type,
        command->value,
    };
    return hash_parts(parts, TL_COUNT_OF(parts));
}

/* ---- results ---- */

void kv_result_encode(const struct kv_result *result, struct buf *buf)
{
    write_u8(buf, (uint8_t)result->status);
    write_u8(buf, result->flags);
    write_u16(buf, 0);
    write_u32(buf, (uint32_t)result->results.count);
    write_u64(buf, result->revision);
    write_u64(buf, result->version);
    write_u64(buf, result->raw_number);
    write_u64(buf, result->time_us);
    write_u64(buf, result->group_revision);
    write_u64(buf, result->index);
    write_u64(buf, 0);
    write_bytes(buf, result->results);
}

bool kv_result_is_valid(const struct kv_result *result)
{
    if (!kv_status_is_valid(result->status) || (result->flags & ~KV_RESULT_FLAGS_ALL) != 0) {
        return false;
    }
    if (result->status == KV_TXN) return txn_results_are_valid(result->results);
    struct vote votes[TXN_BRANCHES_COUNT];
    if (result->status == KV_PREPARED) return votes_decode(result->results, votes);
    if (result->status == KV_CREATED && result->results.count == CHECKPOINT_BYTES) return true;
    if (result->status == KV_READ_ONLY) return result->results.count <= READ_ONLY_MESSAGE_BYTES_MAX;
    if (result->status == KV_REPLACED) return fits_renew_list(result->results);
    return result->results.count <= (result->status == KV_DELETED ? KEY_BYTES_MAX : 0);
}

enum tl_err kv_result_decode(struct reader *reader, struct kv_result *out_result)
{
    uint8_t status = read_u8(reader);
    uint8_t flags = read_u8(reader);
    uint16_t zero_2 = read_u16(reader);
    uint32_t results_bytes = read_u32(reader);
    struct kv_result result = {.status = (enum kv_status)status, .flags = flags};
    result.revision = read_u64(reader);
    result.version = read_u64(reader);
    result.raw_number = read_u64(reader);
    result.time_us = read_u64(reader);
    result.group_revision = read_u64(reader);
    result.index = read_u64(reader);
    uint64_t zero_56 = read_u64(reader);
    result.results = read_bytes(reader, results_bytes);

    if (reader->failed || zero_2 != 0 || zero_56 != 0 || !kv_result_is_valid(&result)) {
        return TL_ERR_INVALID;
    }
    *out_result = result;
    return TL_OK;
}
