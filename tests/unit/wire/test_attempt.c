/* Tests of the encodings of the commands, votes and stored items of cross-tablet transactions. */

#include "tests/lib/unit.h"
#include "trilith/wire/formats.h"
#include "wire_samples.h"

static bool accepts_command(struct bytes payload)
{
    struct command command;
    return command_decode(payload, &command) == TL_OK;
}

static bool accepts_decide(struct bytes value)
{
    return attempt_command_is_valid(&(struct command){.type = COMMAND_DECIDE, .value = value});
}

static bool accepts_step(struct command command, struct attempt_step step)
{
    struct buf *value = attempt_step_encode(command.type, &step);
    command.value = buf_bytes(value);
    bool is_valid = attempt_command_is_valid(&command);
    buf_release(value);
    return is_valid;
}

Test(attempt, a_decide_has_the_documented_bytes)
{
    struct buf *payload = sample_decide();
    struct command command;
    cr_assert_eq(command_decode(buf_bytes(payload), &command), TL_OK);
    assert_is_format_example("decide", command.value);
    assert_refuses_prefixes(command.value, accepts_decide);
    assert_refuses_one_byte_more(command.value, accepts_decide);
    assert_refuses_prefixes(buf_bytes(payload), accepts_command);
    buf_release(payload);
}

Test(attempt, a_verdict_must_fit_its_part)
{
    struct buf *payload = sample_decide();
    struct command command;
    cr_assert_eq(command_decode(buf_bytes(payload), &command), TL_OK);
    struct attempt_step steps[6];
    for (size_t i = 0; i < TL_COUNT_OF(steps); i++) steps[i] = attempt_step_of(&command);
    steps[1].verdicts[TXN_THEN].positions.count = 0;
    /* Invalid: the metadata group (bit 0) cannot be among a transaction's writers. */
    steps[2].verdicts[TXN_THEN].writers = 1;
    steps[3].verdicts[TXN_THEN].effect_bytes = TXN_EFFECT_BYTES_MAX + 1;
    steps[4].verdicts[TXN_ELSE].status = KV_LOCKED;
    steps[5].id.start_us = ATTEMPT_START_LIMIT;
    for (size_t i = 0; i < TL_COUNT_OF(steps); i++)
        cr_assert_eq(accepts_step(command, steps[i]), i == 0, "step %zu", i);
    buf_release(payload);
}

Test(attempt, a_prepare_needs_a_home_and_a_plain_part)
{
    struct buf *plain = sample_txn(), *compound = sample_compound_txn();
    const struct command prepare = {.type = COMMAND_PREPARE};
    struct attempt_step step = {.part = buf_bytes(plain)};
    for (step.home = 0; step.home <= TABLETS_COUNT + 1; step.home++)
        cr_assert_eq(accepts_step(prepare, step), step.home >= 1 && step.home <= TABLETS_COUNT);
    cr_assert_not(
        accepts_step(prepare, (struct attempt_step){.home = 2, .part = buf_bytes(compound)}));
    buf_release(plain);
    buf_release(compound);
}

Test(attempt, positions_have_two_bytes_only_if_one_needs_them)
{
    uint8_t space[4];
    for (uint16_t last = UINT8_MAX; last <= UINT8_MAX + 1; last++) {
        const struct verdict verdict = {
            .positions = verdict_positions_encode((uint16_t[]){7, last}, 2, space)};
        cr_assert_eq(verdict.positions.count, last == UINT8_MAX ? 2 : 4);
        cr_assert_eq(verdict_position(&verdict, 2, 0), 7);
        cr_assert_eq(verdict_position(&verdict, 2, 1), last);
    }
}

Test(attempt, positions_of_two_bytes_need_format_9)
{
    struct buf *payload = sample_decide();
    struct command command;
    cr_assert_eq(command_decode(buf_bytes(payload), &command), TL_OK);
    struct attempt_step step = attempt_step_of(&command);
    for (size_t width = 0; width <= 3; width++) {
        step.verdicts[TXN_THEN].positions = bytes_make("\1\1\1", width);
        command.format = 0;
        cr_assert_eq(accepts_step(command, step), width == 1);
        command.format = FORMATS_LONG_PARTS;
        cr_assert_eq(accepts_step(command, step), width == 1 || width == 2);
    }
    buf_release(payload);
}

/* Returns whether a PREPARE and an intent with the part are valid, which must agree. */
static bool accepts_part(struct bytes part, uint8_t format)
{
    bool is_valid = accepts_step((struct command){.type = COMMAND_PREPARE, .format = format},
                                 (struct attempt_step){.home = 2, .part = part});
    struct attempt_item item = {.kind = ENV_KEY_INTENT, .home = 2, .format = format, .part = part};
    struct buf *value = buf_create(attempt_item_bytes(&item));
    attempt_item_encode(&item, value->data);
    value->count = (uint32_t)attempt_item_bytes(&item);
    uint8_t space[ATTEMPT_KEY_BYTES];
    struct bytes key = attempt_key_make(item.kind, item.id, space);
    cr_assert_eq(attempt_item_decode(key, buf_bytes(value), &item) == TL_OK, is_valid);
    buf_release(value);
    return is_valid;
}

Test(attempt, a_part_with_a_long_list_needs_format_9)
{
    static struct txn_op gets[TXN_COMPOUND_LIST_MAX];
    for (size_t i = 0; i < TL_COUNT_OF(gets); i++)
        gets[i] = (struct txn_op){.type = COMMAND_GET, .key = bytes_of("k")};

    const uint32_t counts[] = {TXN_LIST_MAX, TXN_LIST_MAX + 1, TXN_COMPOUND_LIST_MAX};
    for (size_t i = 0; i < TL_COUNT_OF(counts); i++) {
        struct buf *part =
            txn_encode(&(struct txn){.ops_count[TXN_ELSE] = counts[i], .ops[TXN_ELSE] = gets});
        cr_assert_eq(accepts_part(buf_bytes(part), 0), counts[i] == TXN_LIST_MAX);
        cr_assert(accepts_part(buf_bytes(part), FORMATS_LONG_PARTS));
        buf_release(part);
    }
}

Test(attempt, no_format_allows_a_part_that_needs_one_group)
{
    struct txn_condition range = {.type = TXN_IF_VERSION, .key = bytes_of("a"), .is_range = true};
    struct txn_op ops[] = {{.type = COMMAND_PUT, .key = bytes_of("a"), .lease = 1},
                           {.type = COMMAND_PUT, .key = bytes_of("a"), .keeps_expiry = true}};
    struct buf *parts[] = {txn_encode(&(struct txn){.conditions_count = 1, .conditions = &range}),
                           txn_encode(&(struct txn){.ops_count = {1, 0}, .ops = {&ops[0], NULL}}),
                           txn_encode(&(struct txn){.ops_count = {1, 0}, .ops = {&ops[1], NULL}}),
                           sample_compound_txn()};
    for (size_t i = 0; i < TL_COUNT_OF(parts); i++) {
        cr_assert_not(accepts_part(buf_bytes(parts[i]), 0), "part %zu", i);
        cr_assert_not(accepts_part(buf_bytes(parts[i]), FORMATS_LONG_PARTS), "part %zu", i);
        buf_release(parts[i]);
    }
}

Test(attempt, exactly_the_committing_finishes_are_timed)
{
    for (enum attempt_outcome outcome = ATTEMPT_THEN; outcome <= ATTEMPT_ABORTED; outcome++) {
        for (int is_timed = 0; is_timed < 2; is_timed++) {
            const struct command finish = {.type = COMMAND_FINISH, .is_timed = is_timed};
            cr_assert_eq(accepts_step(finish, (struct attempt_step){.outcome = outcome}),
                         is_timed == (outcome != ATTEMPT_ABORTED));
        }
    }
}

static bool accepts_votes(struct bytes source)
{
    struct vote votes[TXN_BRANCHES_COUNT];
    return votes_decode(source, votes);
}

Test(attempt, truncated_votes_are_refused)
{
    struct buf *votes = sample_votes();
    cr_assert(accepts_votes(buf_bytes(votes)));
    assert_refuses_prefixes(buf_bytes(votes), accepts_votes);
    assert_refuses_one_byte_more(buf_bytes(votes), accepts_votes);
    buf_release(votes);
}

static const struct attempt_id item_id = {.start_us = 5, .nonce = 7};

static bool accepts_intent(struct bytes value)
{
    uint8_t space[ATTEMPT_KEY_BYTES];
    struct attempt_item item;
    return attempt_item_decode(attempt_key_make(ENV_KEY_INTENT, item_id, space), value, &item) ==
           TL_OK;
}

static struct buf *encode_item(const struct attempt_item *item)
{
    struct buf *value = buf_create(attempt_item_bytes(item));
    attempt_item_encode(item, value->data);
    value->count = (uint32_t)attempt_item_bytes(item);
    return value;
}

Test(attempt, checksums_cover_an_intent_and_its_key)
{
    struct buf *part = sample_txn();
    const struct attempt_item intent = {
        .kind = ENV_KEY_INTENT, .id = item_id, .home = 3, .index = 9, .part = buf_bytes(part)};
    struct buf *value = encode_item(&intent);
    cr_assert(accepts_intent(buf_bytes(value)));
    assert_refuses_prefixes(buf_bytes(value), accepts_intent);
    assert_refuses_bit_flips(buf_bytes(value), accepts_intent);
    uint8_t space[ATTEMPT_KEY_BYTES];
    struct bytes other_key = attempt_key_make(ENV_KEY_INTENT, (struct attempt_id){5, 6}, space);
    struct attempt_item item;
    cr_assert_eq(attempt_item_decode(other_key, buf_bytes(value), &item), TL_ERR_CORRUPT);
    buf_release(value);
    buf_release(part);
}

static bool accepts_item(struct attempt_item item)
{
    uint8_t space[ATTEMPT_KEY_BYTES];
    struct buf *value = encode_item(&item);
    struct attempt_item read;
    bool is_accepted = attempt_item_decode(attempt_key_make(item.kind, item.id, space),
                                           buf_bytes(value), &read) == TL_OK;
    if (is_accepted) {
        cr_assert_eq(read.format, item.format);
        cr_assert(bytes_equal(read.author, item.author) && bytes_equal(read.part, item.part));
    }
    buf_release(value);
    return is_accepted;
}

Test(attempt, an_intent_keeps_a_valid_format_and_author)
{
    static const uint8_t author[AUTHOR_BYTES_MAX + 1] = "ann";
    const struct {
        uint8_t format;
        size_t author_bytes;
        bool is_valid;
    } cases[] = {
        {0, 0, true},
        {0, 3, false},
        {FORMATS_AUTHORS - 1, 0, false},
        {FORMATS_AUTHORS, 0, true},
        {FORMATS_AUTHORS, AUTHOR_BYTES_MAX, true},
        {FORMATS_AUTHORS, AUTHOR_BYTES_MAX + 1, false},
        {FORMATS_NEWEST + 1, 0, false},
    };
    struct buf *part = sample_txn();
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        const struct attempt_item intent = {.kind = ENV_KEY_INTENT,
                                            .id = item_id,
                                            .home = 3,
                                            .format = cases[i].format,
                                            .author = bytes_make(author, cases[i].author_bytes),
                                            .part = buf_bytes(part)};
        cr_assert_eq(accepts_item(intent), cases[i].is_valid, "case %zu", i);
    }
    buf_release(part);
}

Test(attempt, a_commit_record_has_no_format)
{
    struct attempt_item commit = {.kind = ENV_KEY_COMMIT, .id = item_id, .writers = 2};
    cr_assert(accepts_item(commit));
    commit.format = FORMATS_AUTHORS;
    cr_assert_not(accepts_item(commit));
}
