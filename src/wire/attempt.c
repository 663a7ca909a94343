/* attempt.c - the commit protocol's commands, votes and items: src/wire/FORMAT.md 17. */

#include "trilith/wire/attempt.h"

#include "trilith/wire/formats.h"

#define STEP_HEAD_BYTES (ATTEMPT_ID_BYTES + 4u)
#define VERDICT_HEAD_BYTES 20u
#define VOTE_HEAD_BYTES 12u
#define ITEM_AT_CHECKSUM 8u /* offset of the checksum, which covers all later bytes */
#define ITEM_AT_INDEX 16u
#define ITEM_AT_ORIGIN 24u
#define ITEM_AT_HOME 32u
#define ITEM_AT_VALUE_BYTES_MAX 36u
#define ITEM_AT_WRITERS 40u
#define ITEM_AT_BRANCH 44u
#define ITEM_AT_FORMAT 45u
#define ITEM_AT_AUTHOR_BYTES 46u
#define TABLETS_ALL (((UINT32_C(1) << TABLETS_COUNT) - 1) << 1)

uint32_t txn_tablets(const struct txn *txn)
{
    uint32_t tablets = 0;
    for (uint32_t i = 0; i < txn->conditions_count; i++)
        tablets |= UINT32_C(1) << tablet_of_key(txn->conditions[i].key);
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++)
            tablets |= UINT32_C(1) << tablet_of_key(txn->ops[branch][i].key);
    }
    return tablets;
}

/* ---- ids ---- */

void attempt_id_put(uint8_t out_bytes[ATTEMPT_ID_BYTES], struct attempt_id id)
{
    put_u64_be(out_bytes, id.start_us);
    put_u64_be(out_bytes + 8, id.nonce);
}

struct attempt_id attempt_id_get(const uint8_t bytes[ATTEMPT_ID_BYTES])
{
    return (struct attempt_id){.start_us = get_u64_be(bytes), .nonce = get_u64_be(bytes + 8)};
}

int attempt_id_compare(struct attempt_id a, struct attempt_id b)
{
    if (a.start_us != b.start_us) return a.start_us < b.start_us ? -1 : 1;
    return (a.nonce > b.nonce) - (a.nonce < b.nonce);
}

/* ---- steps ---- */

struct bytes verdict_positions_encode(const uint16_t *positions, uint32_t count, uint8_t *space)
{
    bool is_wide = false;
    for (uint32_t i = 0; i < count; i++) is_wide |= positions[i] > UINT8_MAX;

    for (size_t i = 0; i < count; i++) {
        if (is_wide) {
            put_u16(space + i * sizeof(uint16_t), positions[i]);
        } else {
            space[i] = (uint8_t)positions[i];
        }
    }
    return bytes_make(space, is_wide ? count * sizeof(uint16_t) : count);
}

uint32_t verdict_position(const struct verdict *verdict, uint32_t ops_count, uint32_t index)
{
    TL_ASSERT(index < ops_count);
    if (verdict->positions.count == ops_count) return verdict->positions.data[index];
    TL_ASSERT(verdict->positions.count == ops_count * sizeof(uint16_t));
    return get_u16(verdict->positions.data + index * sizeof(uint16_t));
}

static void write_verdict(struct buf *value, const struct verdict *verdict)
{
    write_u8(value, (uint8_t)verdict->status);
    write_u8(value, verdict->has_results);
    write_u16(value, (uint16_t)verdict->position);
    write_u32(value, verdict->writers);
    write_u32(value, verdict->effect_bytes);
    write_block(value, verdict->results);
    write_block(value, verdict->positions);
}

/* Returns whether a branch of a part can end with this status: KV_TXN, or the failure of an
 * operation. */
static bool is_branch_status(enum kv_status status)
{
    return status >= KV_NOT_INTEGER && status <= KV_TXN_TOO_LARGE && kv_status_is_recorded(status);
}

static void read_verdict(struct reader *reader, struct verdict *out_verdict)
{
    out_verdict->status = (enum kv_status)read_u8(reader);
    uint8_t has_results = read_u8(reader);
    out_verdict->has_results = has_results == 1;
    out_verdict->position = read_u16(reader);
    out_verdict->writers = read_u32(reader);
    out_verdict->effect_bytes = read_u32(reader);
    out_verdict->results = read_block(reader);
    out_verdict->positions = read_block(reader);
    if (has_results > 1) reader->failed = true;
}

static bool verdict_is_valid(const struct verdict *verdict, uint32_t ops_count, uint8_t format)
{
    bool has_positions =
        verdict->positions.count == ops_count ||
        (format >= FORMATS_LONG_PARTS && verdict->positions.count == ops_count * sizeof(uint16_t));
    return is_branch_status(verdict->status) && (verdict->writers & ~TABLETS_ALL) == 0 &&
           verdict->effect_bytes <= TXN_EFFECT_BYTES_MAX &&
           verdict->results.count <= (verdict->has_results ? RECORD_RESULTS_BYTES_MAX : 0) &&
           txn_results_are_valid(verdict->results) && has_positions;
}

struct buf *attempt_step_encode(enum command_type type, const struct attempt_step *step)
{
    TL_ASSERT(command_has_flag(type, CMD_HAS_STEP));
    size_t bytes = STEP_HEAD_BYTES + step->part.count;
    uint32_t verdicts_count = type == COMMAND_DECIDE ? TXN_BRANCHES_COUNT : 0;
    for (uint32_t i = 0; i < verdicts_count; i++) {
        bytes += VERDICT_HEAD_BYTES + step->verdicts[i].results.count +
                 step->verdicts[i].positions.count;
    }

    struct buf *value = buf_create(bytes);
    attempt_id_put(value->data, step->id);
    value->count = ATTEMPT_ID_BYTES;
    write_u8(value, (uint8_t)step->home);
    write_u8(value, (uint8_t)step->wait);
    write_u8(value, (uint8_t)step->outcome);
    write_u8(value, step->conditions_hold);

    for (uint32_t i = 0; i < verdicts_count; i++) write_verdict(value, &step->verdicts[i]);
    write_bytes(value, step->part);
    return value;
}

/* Decodes a step, and checks that it has only the fields of the command's type. */
static bool decode_step(const struct command *command, struct attempt_step *out_step)
{
    struct reader reader = reader_make(command->value);
    const uint8_t *head = read_bytes(&reader, STEP_HEAD_BYTES).data;
    if (reader.failed) return false;

    const uint8_t *fields = head + ATTEMPT_ID_BYTES;
    *out_step = (struct attempt_step){.id = attempt_id_get(head),
                                      .home = fields[0],
                                      .wait = (enum prepare_wait)fields[1],
                                      .outcome = (enum attempt_outcome)fields[2],
                                      .conditions_hold = fields[3] == 1};

    bool is_prepare = command->type == COMMAND_PREPARE, is_decide = command->type == COMMAND_DECIDE;
    for (uint32_t i = 0; i < TXN_BRANCHES_COUNT && is_decide; i++)
        read_verdict(&reader, &out_step->verdicts[i]);
    if (is_prepare || is_decide) out_step->part = read_bytes(&reader, reader_left(&reader));

    /* Only a PREPARE has a home and a wait, only a FINISH an outcome, and only a DECIDE
     * conditions_hold. In other steps these fields must be 0 (FORMAT.md 17). */
    bool has_valid_home =
        is_prepare ? fields[0] >= 1 && fields[0] <= TABLETS_COUNT : fields[0] == 0;
    return reader_is_done(&reader) && out_step->id.start_us < ATTEMPT_START_LIMIT &&
           has_valid_home && fields[1] <= (is_prepare ? PREPARE_WAITS_ALWAYS : 0) &&
           fields[2] <= (command->type == COMMAND_FINISH ? ATTEMPT_ABORTED : 0) &&
           fields[3] <= is_decide;
}

struct attempt_step attempt_step_of(const struct command *command)
{
    struct attempt_step step;
    bool is_valid = decode_step(command, &step);
    TL_ASSERT(is_valid);
    return step;
}

/* Decodes a part. Returns NULL if it is malformed, has a feature that needs a single group, or has
 * longer lists than the format of its command allows. */
static struct txn *decode_part(struct bytes source, uint8_t format)
{
    struct txn *part;
    if (source.count > TXN_BYTES_MAX || txn_decode(source, &part) != TL_OK) return NULL;
    const struct txn_traits traits = txn_traits(part);
    uint32_t list_max = format >= FORMATS_LONG_PARTS ? TXN_COMPOUND_LIST_MAX : TXN_LIST_MAX;
    if (!traits.needs_one_group && traits.list_max <= list_max) return part;
    txn_destroy(part);
    return NULL;
}

static bool step_is_valid(const struct command *command)
{
    struct attempt_step step;
    if (!decode_step(command, &step)) return false;
    if (command->type == COMMAND_RESOLVE) return true;
    if (command->type == COMMAND_FINISH)
        return command->is_timed == (step.outcome != ATTEMPT_ABORTED);

    struct txn *part = decode_part(step.part, command->format);
    bool is_valid = part != NULL;
    if (is_valid && command->type == COMMAND_DECIDE) {
        is_valid = command->is_timed == txn_traits(part).is_timed;
        for (uint32_t i = 0; i < TXN_BRANCHES_COUNT; i++)
            is_valid &= verdict_is_valid(&step.verdicts[i], part->ops_count[i], command->format);
    }
    txn_destroy(part);
    return is_valid;
}

bool attempt_command_is_valid(const struct command *command)
{
    size_t bytes = command->value.count;
    if (command_has_flag(command->type, CMD_HAS_STEP)) return step_is_valid(command);
    return bytes > 0 && bytes % ATTEMPT_ID_BYTES == 0 && bytes <= FORGET_IDS_MAX * ATTEMPT_ID_BYTES;
}

/* ---- votes ---- */

struct buf *votes_encode(const struct vote votes[TXN_BRANCHES_COUNT])
{
    struct buf *encoded = buf_create(2 * VOTE_HEAD_BYTES + votes[TXN_THEN].results.count +
                                     votes[TXN_ELSE].results.count);
    for (const struct vote *vote = votes; vote < votes + TXN_BRANCHES_COUNT; vote++) {
        write_u16(encoded, (uint16_t)vote->status);
        write_u16(encoded, (uint16_t)vote->position);
        write_u32(encoded, vote->effect_bytes);
        write_block(encoded, vote->results);
    }
    return encoded;
}

bool votes_decode(struct bytes source, struct vote out_votes[TXN_BRANCHES_COUNT])
{
    struct reader reader = reader_make(source);
    for (struct vote *vote = out_votes; vote < out_votes + TXN_BRANCHES_COUNT; vote++) {
        vote->status = (enum kv_status)read_u16(&reader);
        vote->position = read_u16(&reader);
        vote->effect_bytes = read_u32(&reader);
        vote->results = read_block(&reader);
        if (reader.failed || !is_branch_status(vote->status) ||
            !txn_results_are_valid(vote->results))
            return false;
    }
    return reader_is_done(&reader);
}

/* ---- items of the table ---- */

struct bytes attempt_key_make(enum env_key_kind kind, struct attempt_id id,
                              uint8_t space[ATTEMPT_KEY_BYTES])
{
    space[0] = (uint8_t)kind;
    attempt_id_put(space + 1, id);
    return bytes_make(space, ATTEMPT_KEY_BYTES);
}

void attempt_item_encode(const struct attempt_item *item, uint8_t *out_bytes)
{
    uint8_t space[ATTEMPT_KEY_BYTES];
    put_u64(out_bytes, env_key_checksum(attempt_key_make(item->kind, item->id, space)));
    put_u64(out_bytes + ITEM_AT_INDEX, item->index);
    put_u64(out_bytes + ITEM_AT_ORIGIN, item->origin);
    put_u32(out_bytes + ITEM_AT_HOME, item->home);
    put_u32(out_bytes + ITEM_AT_VALUE_BYTES_MAX, item->value_bytes_max);
    put_u32(out_bytes + ITEM_AT_WRITERS, item->writers);
    out_bytes[ITEM_AT_BRANCH] = (uint8_t)item->branch;
    out_bytes[ITEM_AT_FORMAT] = item->format;
    put_u16(out_bytes + ITEM_AT_AUTHOR_BYTES, (uint16_t)item->author.count);

    uint8_t *rest = out_bytes + ATTEMPT_ITEM_HEAD_BYTES;
    if (item->author.count > 0) memcpy(rest, item->author.data, item->author.count);
    if (item->part.count > 0) memcpy(rest + item->author.count, item->part.data, item->part.count);

    struct bytes whole = bytes_make(out_bytes, attempt_item_bytes(item));
    put_u64(out_bytes + ITEM_AT_CHECKSUM, hash_checksum(bytes_skip(whole, ITEM_AT_INDEX)));
}

static bool item_is_valid(const struct attempt_item *item)
{
    if (item->id.start_us >= ATTEMPT_START_LIMIT) return false;
    if (item->format == 0 ? item->author.count > 0
                          : item->format < FORMATS_AUTHORS || item->format > FORMATS_NEWEST) {
        return false;
    }
    if (item->kind == ENV_KEY_COMMIT) {
        return item->format == 0 && item->part.count == 0 && item->branch <= TXN_ELSE &&
               item->writers != 0 && (item->writers & ~TABLETS_ALL) == 0;
    }
    struct txn *part = decode_part(item->part, item->format);
    bool is_valid = part != NULL && item->home >= 1 && item->home <= TABLETS_COUNT;
    txn_destroy(part);
    return is_valid;
}

enum tl_err attempt_item_decode(struct bytes env_key, struct bytes value,
                                struct attempt_item *out_item)
{
    if (env_key.count != ATTEMPT_KEY_BYTES ||
        (env_key.data[0] != ENV_KEY_INTENT && env_key.data[0] != ENV_KEY_COMMIT) ||
        value.count < ATTEMPT_ITEM_HEAD_BYTES || !env_key_is_valid(env_key, value) ||
        get_u64(value.data + ITEM_AT_CHECKSUM) != hash_checksum(bytes_skip(value, ITEM_AT_INDEX))) {
        return TL_ERR_CORRUPT;
    }

    struct bytes rest = bytes_skip(value, ATTEMPT_ITEM_HEAD_BYTES);
    size_t author_bytes = get_u16(value.data + ITEM_AT_AUTHOR_BYTES);
    if (author_bytes > TL_MIN(rest.count, AUTHOR_BYTES_MAX)) return TL_ERR_CORRUPT;

    *out_item = (struct attempt_item){
        .kind = (enum env_key_kind)env_key.data[0],
        .id = attempt_id_get(env_key.data + 1),
        .home = get_u32(value.data + ITEM_AT_HOME),
        .index = get_u64(value.data + ITEM_AT_INDEX),
        .origin = get_u64(value.data + ITEM_AT_ORIGIN),
        .value_bytes_max = get_u32(value.data + ITEM_AT_VALUE_BYTES_MAX),
        .format = value.data[ITEM_AT_FORMAT],
        .author = bytes_make(rest.data, author_bytes),
        .part = bytes_skip(rest, author_bytes),
        .branch = (enum txn_branch)value.data[ITEM_AT_BRANCH],
        .writers = get_u32(value.data + ITEM_AT_WRITERS),
    };
    return item_is_valid(out_item) ? TL_OK : TL_ERR_CORRUPT;
}

/* ---- checkpoints ---- */

struct bytes checkpoint_encode(const struct checkpoint *checkpoint, uint8_t space[CHECKPOINT_BYTES])
{
    for (size_t i = 0; i < TABLETS_COUNT; i++) {
        put_u64(space + 16 * i, checkpoint->revisions[i]);
        put_u64(space + 16 * i + 8, checkpoint->indexes[i]);
    }
    return bytes_make(space, CHECKPOINT_BYTES);
}

bool checkpoint_decode(struct bytes source, struct checkpoint *out_checkpoint)
{
    struct reader reader = reader_make(source);
    for (size_t i = 0; i < TABLETS_COUNT; i++) {
        out_checkpoint->revisions[i] = read_u64(&reader);
        out_checkpoint->indexes[i] = read_u64(&reader);
    }
    return reader_is_done(&reader);
}
