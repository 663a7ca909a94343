/* Tests that a request with an idempotency key takes effect at most once, and of when its stored
 * result may be evicted. */

#include "kv_fixture.h"
#include "tests/lib/unit.h"
#include "trilith/wire/restore.h"

#define SECOND_US 1000000u
#define MINUTE_US (60u * SECOND_US)

static struct kv_fixture fixture;

static void setup(void)
{
    kv_fixture_init(&fixture);
}

static void teardown(void)
{
    kv_fixture_deinit(&fixture);
}

TestSuite(kv_records, .init = setup, .fini = teardown);

static struct hash128 key_hash(uint64_t n)
{
    return (struct hash128){n, ~n};
}

/* Returns a put of "v" whose row key and idempotency key are derived from `n`. */
static struct command keyed(uint64_t n, uint32_t records_max)
{
    static uint8_t rows[256][2];
    uint8_t *row = rows[n % 256];
    put_u16(row, (uint16_t)n);
    return (struct command){
        .type = COMMAND_PUT,
        .has_idempotency_key = true,
        .idempotency_key = key_hash(n),
        .records_max = records_max,
        .value_bytes_max = 100,
        .key = bytes_make(row, 2),
        .content_type = bytes_of("text/plain"),
        .value = bytes_of("v"),
    };
}

static struct kv_result do_keyed(uint64_t n, uint32_t records_max)
{
    struct command command = keyed(n, records_max);
    return kv_fixture_do(&fixture, &command);
}

static uint64_t records_count(void)
{
    return group_state_records_count(&fixture.state.group);
}

static struct bytes record_env_key(uint64_t n, uint8_t buffer[ENV_KEY_BYTES_MAX])
{
    uint8_t hash[HASH_BYTES];
    hash_put(hash, key_hash(n));
    return env_key_make(ENV_KEY_RECORD, bytes_make(hash, sizeof hash), buffer);
}

static struct buf *stored_record(uint64_t n)
{
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    return kv_fake_find(fixture.table, record_env_key(n, buffer));
}

static struct bytes queue_env_key(uint64_t sequence, uint8_t buffer[ENV_KEY_BYTES_MAX])
{
    uint8_t number[8];
    put_u64_be(number, sequence);
    return env_key_make(ENV_KEY_QUEUE, bytes_make(number, sizeof number), buffer);
}

/* ---- retries that return the recorded result ---- */

Test(kv_records, a_repeat_gets_the_recorded_outcome_as_of_now_and_changes_nothing)
{
    struct kv_result first = do_keyed(1, 0);
    struct command other = keyed(2, 0);
    other.has_idempotency_key = false;
    kv_fixture_do(&fixture, &other);
    uint64_t revision = fixture.state.group.revision;

    struct kv_result again = do_keyed(1, 0);
    cr_assert_eq(again.status, KV_CREATED);
    cr_assert_eq(again.flags, KV_RESULT_REPLAYED);
    cr_assert_eq(again.revision, first.revision);
    cr_assert_eq(again.version, first.version);
    cr_assert_gt(again.time_us, first.time_us);
    cr_assert_eq(again.original_time_us, first.time_us);
    cr_assert_gt(again.index, first.index);
    cr_assert_eq(again.group_revision, revision);
    cr_assert_eq(fixture.state.group.revision, revision);
    cr_assert_eq(records_count(), 1);
}

Test(kv_records, a_repeated_increment_counts_once)
{
    struct command command = keyed(1, 0);
    command.type = COMMAND_INCR;
    command.increment = 5;
    cr_assert_eq(kv_fixture_do(&fixture, &command).new_value, 5);
    struct kv_result again = kv_fixture_do(&fixture, &command);
    cr_assert_eq(again.new_value, 5);
    cr_assert_eq(again.flags, KV_RESULT_REPLAYED);
}

Test(kv_records, refusals_are_recorded_too)
{
    struct command missing = keyed(1, 0);
    missing.type = COMMAND_DELETE;
    struct command conditional = keyed(2, 0);
    conditional.condition = CONDITION_EXISTS;
    struct command too_large = keyed(3, 0);
    too_large.type = COMMAND_APPEND;
    too_large.value_bytes_max = 0;
    const struct command commands[] = {missing, conditional, too_large};
    const enum kv_status expected[] = {KV_NOT_FOUND, KV_CONDITION_FAILED, KV_TOO_LARGE};
    for (size_t i = 0; i < TL_COUNT_OF(commands); i++) {
        cr_assert_eq(kv_fixture_do(&fixture, &commands[i]).status, expected[i]);
        /* Change the row so that the refused request would now succeed. A retry must still be
         * refused. */
        struct command put = commands[i];
        put.type = COMMAND_PUT;
        put.condition = CONDITION_NONE;
        put.has_idempotency_key = false;
        kv_fixture_do(&fixture, &put);
        struct kv_result again = kv_fixture_do(&fixture, &commands[i]);
        cr_assert_eq(again.status, expected[i]);
        cr_assert_eq(again.flags, KV_RESULT_REPLAYED);
    }
}

Test(kv_records, the_key_on_another_request_is_refused_and_leaves_the_record)
{
    do_keyed(1, 0);
    struct group_state before = fixture.state.group;
    struct command other = keyed(1, 0);
    other.value = bytes_of("w");
    struct kv_result result = kv_fixture_do(&fixture, &other);
    cr_assert_eq(result.status, KV_KEY_REUSED);
    cr_assert_eq(result.flags, 0);
    cr_assert_eq(fixture.state.group.revision, before.revision);
    cr_assert_eq(fixture.state.group.records_next, before.records_next);
    cr_assert_eq(do_keyed(1, 0).flags, KV_RESULT_REPLAYED);
}

Test(kv_records, the_same_request_by_way_of_another_node_is_a_repeat)
{
    do_keyed(1, 0);
    struct command command = keyed(1, 7);
    command.origin = 99;
    command.causal_token_us = 1;
    cr_assert_eq(kv_fixture_do(&fixture, &command).flags, KV_RESULT_REPLAYED);
}

Test(kv_records, requests_without_key_leave_none)
{
    struct command command = keyed(1, 0);
    command.has_idempotency_key = false;
    kv_fixture_do(&fixture, &command);
    cr_assert_eq(records_count(), 0);
    cr_assert_eq(fixture.state.group.records_next, 0);
}

/* ---- eviction of idempotency records ---- */

Test(kv_records, records_older_than_five_minutes_go_at_most_four_an_entry)
{
    for (uint64_t n = 0; n < 6; n++) do_keyed(n, 0);
    fixture.time_us += RECORD_KEEP_US + SECOND_US;
    do_keyed(100, 0);
    cr_assert_eq(fixture.state.group.records_first, RECORD_EVICT_MAX);
    cr_assert_eq(records_count(), 3);
    do_keyed(101, 0);
    cr_assert_eq(records_count(), 2, "the two new ones");
    cr_assert_null(stored_record(0));
    cr_assert_not_null(stored_record(100));
}

Test(kv_records, a_record_of_exactly_five_minutes_stays)
{
    do_keyed(1, 0);
    /* Age the idempotency record to exactly its lifetime; applying an entry took 1 microsecond. */
    fixture.time_us += RECORD_KEEP_US - 1;
    do_keyed(2, 0);
    cr_assert_eq(records_count(), 2);
    do_keyed(3, 0);
    cr_assert_eq(records_count(), 2, "one microsecond later it is gone");
}

Test(kv_records, what_is_evicted_may_be_asked_again)
{
    do_keyed(1, 0);
    fixture.time_us += RECORD_KEEP_US + SECOND_US;
    do_keyed(2, 0);
    struct kv_result result = do_keyed(1, 0);
    cr_assert_eq(result.status, KV_REPLACED);
    cr_assert_eq(result.flags, 0);
}

/* The commands have no format, so this also shows that the group's format decides. */
Test(kv_records, from_format_9_on_a_full_group_keeps_each_record_for_five_minutes)
{
    do_keyed(1, 2);
    uint64_t free_us = fixture.state.group.time_us + RECORD_KEEP_US + 1;
    do_keyed(2, 2);
    kv_fixture_do(&fixture,
                  &(struct command){.type = COMMAND_MARK, .format_version = FORMATS_KEPT_RECORDS});

    fixture.time_us += 2 * MINUTE_US;
    struct kv_result refused = do_keyed(3, 2);
    cr_assert_eq(refused.status, KV_TOO_MANY_RECORDS);
    cr_assert_eq(fixture.state.group.time_us + refused.retry_after_us, free_us);
    cr_assert_eq(do_keyed(1, 2).flags, KV_RESULT_REPLAYED);

    fixture.time_us += free_us - 2 - fixture.state.group.time_us;
    cr_assert_eq(do_keyed(3, 2).retry_after_us, 1);
    cr_assert_eq(do_keyed(3, 2).status, KV_CREATED);
    cr_assert_null(stored_record(1));
    cr_assert_not_null(stored_record(2));
}

Test(kv_records, a_stored_command_without_a_limit_keeps_its_meaning)
{
    cr_assert_eq(records_max_of(&(struct command){.records_max = 0}), 262144);
}

/* The fixture's group has the oldest format, which evicts records early. */
Test(kv_records, when_full_the_oldest_goes_once_it_is_a_minute_old)
{
    do_keyed(1, 2);
    fixture.time_us += 30 * SECOND_US;
    do_keyed(2, 2);
    fixture.time_us += 31 * SECOND_US;
    cr_assert_eq(do_keyed(3, 2).status, KV_CREATED);
    cr_assert_eq(records_count(), 2);
    cr_assert_null(stored_record(1));
    cr_assert_not_null(stored_record(2));
}

Test(kv_records, when_full_of_younger_ones_a_keyed_request_is_refused_and_changes_nothing)
{
    do_keyed(1, 2);
    do_keyed(2, 2);
    fixture.time_us += MINUTE_US - 3;
    struct group_state before = fixture.state.group;
    struct kv_result result = do_keyed(3, 2);
    cr_assert_eq(result.status, KV_TOO_MANY_RECORDS);
    cr_assert_eq(fixture.state.group.revision, before.revision);
    cr_assert_eq(fixture.state.group.rows_count, before.rows_count);
    cr_assert_eq(fixture.state.group.records_next, before.records_next);
    cr_assert_eq(do_keyed(1, 2).flags, KV_RESULT_REPLAYED, "a repeat needs no space");
    fixture.time_us += 3;
    cr_assert_eq(do_keyed(3, 2).status, KV_CREATED, "a refusal is not recorded");
}

/* A request that is refused because there are too many idempotency records reports when a record
 * can be evicted. The Retry-After header is computed from that time. */
Test(kv_records, a_refusal_gives_exactly_how_far_log_time_has_to_rise)
{
    do_keyed(1, 2);
    do_keyed(2, 2);
    fixture.time_us += 20 * SECOND_US;
    uint64_t wait_us = do_keyed(3, 2).retry_after_us;
    cr_assert_geq(wait_us, 40 * SECOND_US - 10);
    cr_assert_leq(wait_us, 40 * SECOND_US);
    uint64_t refused_us = fixture.state.group.time_us;
    while (fixture.state.group.time_us + 2 < refused_us + wait_us) {
        fixture.time_us = TL_MAX(fixture.time_us, refused_us + wait_us - 3);
        struct kv_result result = do_keyed(3, 2);
        cr_assert_eq(result.status, KV_TOO_MANY_RECORDS);
        cr_assert_eq(fixture.state.group.time_us + result.retry_after_us, refused_us + wait_us);
    }
    fixture.time_us = TL_MAX(fixture.time_us, refused_us + wait_us);
    cr_assert_eq(do_keyed(3, 2).status, KV_CREATED);
}

Test(kv_records, a_lower_limit_is_reached_four_an_entry)
{
    for (uint64_t n = 0; n < 10; n++) do_keyed(n, 0);
    fixture.time_us += 2 * MINUTE_US;
    cr_assert_eq(do_keyed(100, 2).status, KV_TOO_MANY_RECORDS);
    cr_assert_eq(records_count(), 6);
    cr_assert_eq(do_keyed(100, 2).status, KV_TOO_MANY_RECORDS);
    cr_assert_eq(records_count(), 2);
    cr_assert_eq(do_keyed(100, 2).status, KV_CREATED);
    cr_assert_eq(records_count(), 2);
}

Test(kv_records, a_repeat_of_an_old_request_is_still_known_until_another_needs_the_space)
{
    do_keyed(1, 0);
    fixture.time_us += 2 * RECORD_KEEP_US;
    cr_assert_eq(do_keyed(1, 0).flags, KV_RESULT_REPLAYED);
    cr_assert_eq(records_count(), 1);
}

Test(kv_records, the_queue_is_in_the_order_of_the_requests)
{
    for (uint64_t n = 0; n < 300; n++) do_keyed(n, 0);
    for (uint64_t n = 0; n < 300; n++) {
        uint8_t buffer[ENV_KEY_BYTES_MAX];
        struct buf *stored = kv_fake_find(fixture.table, queue_env_key(n, buffer));
        struct queue_item item;
        cr_assert_eq(queue_item_decode(buf_bytes(stored), &item), TL_OK);
        cr_assert(hash_equal(item.key, key_hash(n)));
    }
}

/* ---- requests in client sessions ---- */

#define RECORDS_MAX 8u

/* Applies an increment as request number `sequence` of client session `n`. */
static struct kv_result do_in_session(uint64_t n, uint64_t sequence, int64_t by)
{
    struct command command = keyed(n, RECORDS_MAX);
    command.type = COMMAND_INCR;
    command.sequence = sequence;
    command.increment = by;
    return kv_fixture_do(&fixture, &command);
}

Test(kv_records, a_session_executes_higher_sequences_and_repeats_only_the_latest)
{
    cr_assert_eq(do_in_session(1, 1, 1).new_value, 1);
    cr_assert_eq(do_in_session(1, 5, 1).new_value, 2, "an equal request, and a gap");
    struct kv_result again = do_in_session(1, 5, 1);
    cr_assert(again.new_value == 2 && again.flags == KV_RESULT_REPLAYED);
    cr_assert_eq(do_in_session(1, 5, 7).status, KV_KEY_REUSED);
    cr_assert_eq(do_in_session(1, 1, 1).status, KV_STALE_SEQUENCE);
    cr_assert_eq(do_in_session(1, 4, 1).status, KV_STALE_SEQUENCE, "it was never executed");
    cr_assert_eq(do_in_session(1, SEQUENCE_MAX, 1).new_value, 3);
    cr_assert(records_count() == 1 && fixture.state.group.sessions_count == 1);
}

static struct kv_result put_with_nonce(uint64_t sequence, uint64_t nonce, const char *value)
{
    struct command command = keyed(1, RECORDS_MAX);
    command.type = COMMAND_PUT;
    command.value = bytes_of(value);
    command.sequence = sequence;
    command.nonce = nonce;
    return kv_fixture_do(&fixture, &command);
}

Test(kv_records, a_copy_is_refused_only_if_both_nonces_exist_and_differ)
{
    put_with_nonce(1, 0, "1");
    cr_assert_eq(put_with_nonce(1, 7, "1").flags, KV_RESULT_REPLAYED);

    const uint64_t nonce = UINT64_C(0x100000007);
    cr_assert_eq(put_with_nonce(2, nonce, "1").version, 2);
    cr_assert_eq(put_with_nonce(2, 7, "1").status, KV_SESSION_COPIED);
    cr_assert_eq(put_with_nonce(2, nonce + 1, "2").status, KV_SESSION_COPIED);
    cr_assert_eq(put_with_nonce(2, nonce, "1").flags, KV_RESULT_REPLAYED);
    cr_assert_eq(put_with_nonce(2, 0, "1").flags, KV_RESULT_REPLAYED);
    cr_assert_eq(put_with_nonce(2, nonce, "2").status, KV_KEY_REUSED);
    cr_assert_eq(put_with_nonce(1, 7, "1").status, KV_STALE_SEQUENCE);
    cr_assert_eq(put_with_nonce(3, 7, "1").version, 3);
}

Test(kv_records, a_delayed_attempt_of_a_refused_copy_is_refused_too)
{
    uint64_t time_us = put_with_nonce(1, 7, "1").time_us;
    for (uint64_t n = 2; n <= 3; n++) {
        fixture.time_us += RECORD_KEEP_US - SECOND_US;
        do_keyed(n, 0); /* evicts old records */
        cr_assert_eq(put_with_nonce(1, 8, "1").status, KV_SESSION_COPIED);
    }
    cr_assert_eq(put_with_nonce(1, 7, "1").original_time_us, time_us);
}

Test(kv_records, a_key_is_either_plain_or_a_session)
{
    do_in_session(1, 0, 1);
    cr_assert_eq(do_in_session(1, 1, 1).status, KV_KEY_REUSED);
    do_in_session(2, 1, 1);
    cr_assert_eq(do_in_session(2, 0, 1).status, KV_KEY_REUSED);
}

Test(kv_records, plain_keys_leave_an_eighth_and_existing_sessions_need_no_free_record)
{
    for (uint64_t n = 0; n < 7; n++) cr_assert_eq(do_keyed(n, RECORDS_MAX).status, KV_CREATED);
    cr_assert_eq(do_keyed(7, RECORDS_MAX).status, KV_TOO_MANY_RECORDS);
    cr_assert_eq(do_in_session(100, 1, 1).status, KV_CREATED);
    cr_assert_eq(do_in_session(101, 1, 1).status, KV_TOO_MANY_RECORDS);
    for (uint64_t sequence = 2; sequence < 50; sequence++) {
        fixture.time_us += SECOND_US;
        cr_assert_eq(do_in_session(100, sequence, 1).status, KV_REPLACED);
    }
}

Test(kv_records, the_age_of_a_session_counts_from_its_last_write)
{
    for (uint64_t n = 0; n < RECORDS_MAX; n++) do_in_session(n, 1, 1);
    fixture.time_us += 50 * SECOND_US;
    for (uint64_t n = 0; n < RECORDS_MAX - 1; n++) do_in_session(n, 2, 1);
    fixture.time_us += 50 * SECOND_US;
    cr_assert_eq(do_in_session(100, 1, 1).status, KV_CREATED);
    cr_assert_null(stored_record(RECORDS_MAX - 1), "the idle session, after seven holes");
    struct kv_result refused = do_in_session(101, 1, 1);
    cr_assert_eq(refused.status, KV_TOO_MANY_RECORDS);
    cr_assert_geq(refused.retry_after_us, 9 * SECOND_US);
    fixture.time_us += refused.retry_after_us;
    cr_assert_eq(do_in_session(101, 1, 1).status, KV_CREATED);
}

Test(kv_records, a_session_is_never_evicted_within_a_minute_of_a_write_that_moves_no_item)
{
    fixture.time_us = (fixture.time_us | (RECORD_QUEUE_STEP_US - 1)) + 1;
    for (uint64_t n = 0; n < RECORDS_MAX; n++) do_in_session(n, 1, 1);
    fixture.time_us += SECOND_US;
    do_in_session(0, 2, 1);
    cr_assert_eq(fixture.state.group.record_holes_count, 0);
    fixture.time_us += MINUTE_US - 1;
    cr_assert_eq(do_in_session(100, 1, 1).status, KV_TOO_MANY_RECORDS);
}

/* Empty slots in the queue of idempotency records must not advance the queue's head, records_first.
 * A node that resends a write takes an advance to mean that the write's record may have been
 * evicted. */
Test(kv_records, holes_alone_do_not_advance_the_queue)
{
    for (uint64_t sequence = 1; sequence < 10; sequence++) {
        fixture.time_us += 2 * SECOND_US;
        do_in_session(1, sequence, 1);
    }
    cr_assert_eq(fixture.state.group.record_holes_count, 8);
    cr_assert_eq(fixture.state.group.records_first, 0);
}

Test(kv_records, writes_in_a_session_evict_old_records_but_not_their_own)
{
    do_in_session(100, 1, 1);
    for (uint64_t n = 0; n < 3; n++) do_keyed(n, 0);
    fixture.time_us += 2 * RECORD_KEEP_US;
    do_in_session(100, 2, 1);
    cr_assert_eq(records_count(), 1);
    cr_assert_eq(do_in_session(100, 2, 1).flags, KV_RESULT_REPLAYED);
}

Test(kv_records, a_loaded_record_is_repeated_and_its_age_counts_from_the_seal)
{
    do_in_session(1, 9, 4);
    uint8_t key[ENV_KEY_BYTES_MAX], item[256], sealed[SEAL_BYTES_MAX];
    struct bytes value = buf_bytes(stored_record(1));
    snapshot_item_write(item, record_env_key(1, key), value);
    struct command load = {
        .type = COMMAND_LOAD,
        .has_records = true,
        .condition_revision = 1,
        .value = bytes_make(item, snapshot_item_bytes(record_env_key(1, key), value)),
    };
    teardown();
    setup();
    for (int i = 0; i < 2; i++) cr_assert_eq(kv_fixture_do(&fixture, &load).status, KV_CREATED);
    cr_assert_eq(records_count(), 1);
    fixture.time_us += 2 * RECORD_KEEP_US;
    struct command seal = {.type = COMMAND_SEAL,
                           .condition_revision = 1,
                           .value = seal_encode(&(struct seal){.revision = 2}, sealed)};
    cr_assert_eq(kv_fixture_do(&fixture, &seal).status, KV_CREATED);
    fixture.time_us += RECORD_KEEP_US - SECOND_US;
    do_keyed(2, 0);
    struct kv_result again = do_in_session(1, 9, 4);
    cr_assert(again.new_value == 4 && again.flags == KV_RESULT_REPLAYED);
    fixture.time_us += 2 * SECOND_US;
    do_keyed(3, 0);
    cr_assert_null(stored_record(1));
}

/* ---- damaged idempotency records ---- */

static void assert_fails(uint64_t n, enum tl_err expected)
{
    struct command command = keyed(n, 0);
    struct group_state before = fixture.state.group;
    struct kv_result result;
    fixture.state.fault_reason = NULL;
    cr_assert_eq(kv_fixture_apply(&fixture, command_encode(&command), &result), expected);
    cr_assert_eq(memcmp(&before, &fixture.state.group, sizeof before), 0);
    cr_assert_eq(fixture.state.fault_reason != NULL, expected == TL_ERR_CORRUPT);
}

/* Creates an idempotency record that is old enough to be evicted by the next request. */
static void make_old_record(void)
{
    do_keyed(1, 0);
    fixture.time_us += RECORD_KEEP_US + SECOND_US;
}

Test(kv_records, a_damaged_record_is_noticed_when_asked_for)
{
    do_keyed(1, 0);
    stored_record(1)->data[40] ^= 1;
    assert_fails(1, TL_ERR_CORRUPT);
}

Test(kv_records, a_damaged_record_is_noticed_when_evicted)
{
    make_old_record();
    stored_record(1)->data[40] ^= 1;
    assert_fails(2, TL_ERR_CORRUPT);
}

Test(kv_records, a_missing_record_is_noticed)
{
    make_old_record();
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    kv_fake_remove(fixture.table, record_env_key(1, buffer));
    assert_fails(2, TL_ERR_CORRUPT);
}

Test(kv_records, a_hole_in_the_queue_is_noticed)
{
    make_old_record();
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    kv_fake_remove(fixture.table, queue_env_key(0, buffer));
    assert_fails(2, TL_ERR_CORRUPT);
}

Test(kv_records, a_damaged_queue_is_noticed)
{
    make_old_record();
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    kv_fake_find(fixture.table, queue_env_key(0, buffer))->data[0] ^= 1;
    assert_fails(2, TL_ERR_CORRUPT);
}

Test(kv_records, a_record_in_another_ones_place_is_noticed)
{
    make_old_record();
    struct buf *stored = stored_record(1);
    struct record record;
    cr_assert_eq(record_decode(buf_bytes(stored), &record), TL_OK);
    record.position++;
    record_encode(&record, stored->data);
    assert_fails(2, TL_ERR_CORRUPT);
}

Test(kv_records, a_record_of_a_newer_version_is_not_reported_as_damage)
{
    make_old_record();
    struct buf *stored = stored_record(1);
    struct record record;
    cr_assert_eq(record_decode(buf_bytes(stored), &record), TL_OK);
    record.status = KV_STATUS_LAST + 1;
    record_encode(&record, stored->data);
    assert_fails(1, TL_ERR_NEWER_FORMAT);
    stored->data[0] = RECORD_FORMAT + 1;
    assert_fails(1, TL_ERR_NEWER_FORMAT);
    assert_fails(2, TL_ERR_NEWER_FORMAT);
}

Test(kv_records, every_lookup_may_fail_and_is_passed_on)
{
    uint32_t failures_count = 0;
    for (uint32_t n = 1;; n++) {
        kv_fixture_deinit(&fixture);
        kv_fixture_init(&fixture);
        make_old_record();
        kv_fake_fail_get(fixture.table, n);
        struct command command = keyed(2, 0);
        struct group_state before = fixture.state.group;
        struct kv_result result;
        enum tl_err err = kv_fixture_apply(&fixture, command_encode(&command), &result);
        if (err == TL_OK) {
            break;
        }
        cr_assert_eq(err, TL_ERR_IO);
        cr_assert_eq(memcmp(&before, &fixture.state.group, sizeof before), 0);
        failures_count++;
    }
    cr_assert_eq(failures_count, 4, "the record, the queue's front, the old record, the row");
}
