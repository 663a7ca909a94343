/* Tests of how one tablet's state machine takes part in cross-tablet transactions and in
 * checkpoints. */

#include "kv_fixture.h"
#include "tests/lib/unit.h"

/* One second of a TTL in microseconds. TTLs are extended by 1/64 in case a clock runs fast. */
#define SECOND_US UINT64_C(1015625)
#define OP(kind, name, ...) ((struct txn_op){.type = (kind), .key = bytes_of(name), __VA_ARGS__})
#define GET(name) OP(COMMAND_GET, name, .increment = 0)
#define INCR(name) OP(COMMAND_INCR, name, .increment = 1)
#define WRITER (UINT32_C(1) << 3)

static struct kv_fixture fixture;

static struct kv_result run(struct command command)
{
    command.is_timed |= command.ttl_s != 0 || command.lease != 0;
    command.value_bytes_max = VALUE_BYTES_MAX;
    return kv_fixture_do(&fixture, &command);
}

static void begin(void)
{
    kv_fixture_init(&fixture);
}

static void end(void)
{
    kv_fixture_deinit(&fixture);
}

TestSuite(kv_locks, .init = begin, .fini = end);

/* Simulates a restart by discarding the state machine's volatile state. */
static void restart(void)
{
    const struct group_state group = fixture.state.group;
    kv_state_deinit(&fixture.state);
    kv_state_init(&fixture.state, &group);
}

static enum kv_status put(const char *key, uint64_t ttl_s, uint64_t lease)
{
    return run((struct command){.type = COMMAND_PUT,
                                .key = bytes_of(key),
                                .value = bytes_of("1"),
                                .ttl_s = ttl_s,
                                .lease = lease})
        .status;
}

static bool exists(const char *key)
{
    struct row_header header;
    struct bytes content_type, value;
    return kv_fixture_row(&fixture, key, &header, &content_type, &value);
}

static uint64_t tick(uint64_t seconds)
{
    return run((struct command){
                   .type = COMMAND_TICK, .is_timed = true, .stamp_us = seconds * SECOND_US})
        .deleted_count;
}

static struct buf *encode(struct txn_op op)
{
    return txn_encode(&(struct txn){.ops_count = {1, 0}, .ops = {&op, NULL}});
}

static enum kv_status run_alone(struct txn_op op)
{
    struct buf *body = encode(op);
    struct kv_result result = run((struct command){.type = COMMAND_TXN, .value = buf_bytes(body)});
    buf_release(body);
    return result.status;
}

/* Applies one step of the cross-tablet transaction that started at start_us. `op` is this tablet's
 * operation, or NULL. */
static struct kv_result run_step(struct command command, uint64_t start_us,
                                 struct attempt_step step, const struct txn_op *op)
{
    struct buf *part = op != NULL ? encode(*op) : NULL;
    step.id = (struct attempt_id){.start_us = start_us};
    if (part != NULL) step.part = buf_bytes(part);
    struct buf *value = attempt_step_encode(command.type, &step);
    command.value = buf_bytes(value);
    struct kv_result result = run(command);
    buf_release(value);
    buf_release(part);
    return result;
}

static struct kv_result prepare(uint64_t start_us, struct txn_op op)
{
    return run_step((struct command){.type = COMMAND_PREPARE}, start_us,
                    (struct attempt_step){.home = TABLETS_COUNT}, &op);
}

static enum kv_status finish_at(uint64_t start_us, enum attempt_outcome outcome, uint64_t stamp_us)
{
    const struct command command = {
        .type = COMMAND_FINISH, .is_timed = outcome != ATTEMPT_ABORTED, .stamp_us = stamp_us};
    return run_step(command, start_us, (struct attempt_step){.outcome = outcome}, NULL).status;
}

static enum kv_status finish(uint64_t start_us, enum attempt_outcome outcome)
{
    return finish_at(start_us, outcome, 0);
}

/* Applies the command that decides whether a cross-tablet transaction commits. `op` is the deciding
 * tablet's own operation, at position 1 in the transaction's list of operations. */
static struct kv_result decide_with(uint64_t start_us, struct txn_op op, struct verdict verdict,
                                    uint64_t idempotency_key)
{
    verdict.positions = bytes_of("\1");
    const struct command command = {.type = COMMAND_DECIDE,
                                    .has_idempotency_key = idempotency_key != 0,
                                    .idempotency_key = {idempotency_key, 0}};
    const struct attempt_step step = {.conditions_hold = true,
                                      .verdicts = {verdict, {.status = KV_TXN}}};
    return run_step(command, start_us, step, &op);
}

static struct kv_result decide(uint64_t start_us, struct txn_op op, uint64_t idempotency_key)
{
    return decide_with(start_us, op, (struct verdict){.status = KV_TXN, .writers = WRITER},
                       idempotency_key);
}

static struct kv_result resolve(uint64_t start_us)
{
    return run_step((struct command){.type = COMMAND_RESOLVE}, start_us, (struct attempt_step){},
                    NULL);
}

/* ---- a tablet that takes part in a cross-tablet transaction ---- */

Test(kv_locks, a_part_is_executed_by_its_first_committing_finish)
{
    (void)put("a", 0, 0);
    struct kv_result result = prepare(1, INCR("a"));
    struct vote votes[TXN_BRANCHES_COUNT];
    cr_assert(result.status == KV_PREPARED && votes_decode(result.results, votes));
    struct reader reader = reader_make(votes[TXN_THEN].results);
    struct txn_result planned;
    cr_assert_eq(txn_result_decode(&reader, &planned), TL_OK);
    cr_assert(planned.new_value == 2 && planned.revision == 0);
    assert_value(&fixture, "a", "", "1");
    cr_assert_eq(finish(1, ATTEMPT_THEN), KV_DELETED);
    uint64_t revision = fixture.state.group.revision;
    cr_assert_eq(finish(1, ATTEMPT_THEN), KV_NOT_FOUND);
    cr_assert_eq(prepare(2, INCR("a")).status, KV_PREPARED);
    cr_assert_eq(finish(2, ATTEMPT_ABORTED), KV_DELETED);
    cr_assert(fixture.state.group.revision == revision && fixture.state.group.intents_count == 0);
}

Test(kv_locks, an_exclusive_lock_refuses_every_use_of_an_absent_key_also_after_a_restart)
{
    cr_assert_eq(prepare(1, INCR("b")).status, KV_PREPARED);
    for (int round = 0; round < 2; round++, restart()) {
        cr_assert_eq(put("b", 0, 0), KV_LOCKED);
        cr_assert_eq(run_alone(GET("b")), KV_LOCKED);
        cr_assert_eq(prepare(2, GET("b")).status, KV_LOCKED);
        cr_assert_eq(decide(3, GET("b"), 0).status, KV_LOCKED);
        const struct command touch = {.type = COMMAND_TOUCH, .key = bytes_of("b"), .ttl_s = 1};
        cr_assert_eq(run(touch).status, KV_LOCKED);
        struct command range = {.type = COMMAND_DELETE_RANGE, .key = bytes_of("a")};
        cr_assert_eq(run(range).status, KV_LOCKED);
        range.value = bytes_of("b");
        cr_assert_neq(run(range).status, KV_LOCKED);
        cr_assert_neq(put("c", 0, 0), KV_LOCKED);
    }
    cr_assert_eq(finish(1, ATTEMPT_ABORTED), KV_DELETED);
    cr_assert_eq(put("b", 0, 0), KV_CREATED);
}

Test(kv_locks, a_shared_lock_refuses_writes_until_its_last_holder_has_finished)
{
    cr_assert_eq(prepare(1, GET("a")).status, KV_PREPARED);
    cr_assert_eq(prepare(2, GET("a")).status, KV_PREPARED);
    cr_assert_eq(run_alone(GET("a")), KV_TXN);
    cr_assert_not(kv_state_may_change(&fixture.state, bytes_of("a"), fixture.state.group.index));
    for (uint64_t start_us = 1; start_us <= 2; start_us++) {
        cr_assert_eq(put("a", 0, 0), KV_LOCKED);
        cr_assert_eq(prepare(3, INCR("a")).status, KV_LOCKED);
        (void)finish(start_us, ATTEMPT_ABORTED);
    }
    cr_assert_eq(put("a", 0, 0), KV_CREATED);
}

Test(kv_locks, a_read_waits_only_for_earlier_intents)
{
    raft_index index = prepare(1, INCR("a")).index;
    const struct bytes keys[] = {bytes_of("a"), bytes_of("")};
    for (size_t i = 0; i < TL_COUNT_OF(keys); i++) {
        cr_assert(kv_state_may_change(&fixture.state, keys[i], index));
        cr_assert_not(kv_state_may_change(&fixture.state, keys[i], index - 1));
    }
    cr_assert_not(kv_state_may_change(&fixture.state, bytes_of("b"), index));
}

Test(kv_locks, a_refusal_by_a_lock_is_not_recorded)
{
    const struct command keyed = {.type = COMMAND_INCR,
                                  .key = bytes_of("a"),
                                  .increment = 1,
                                  .has_idempotency_key = true,
                                  .idempotency_key = {1, 1}};
    (void)prepare(1, INCR("a"));
    cr_assert_eq(run(keyed).status, KV_LOCKED);
    (void)finish(1, ATTEMPT_THEN);
    cr_assert_eq(run(keyed).new_value, 2);
}

Test(kv_locks, the_number_of_intents_is_bounded)
{
    for (uint64_t i = 0; i < KV_INTENTS_MAX; i++)
        cr_assert_eq(prepare(i, GET("a")).status, KV_PREPARED);
    cr_assert_eq(prepare(KV_INTENTS_MAX, GET("a")).status, KV_TOO_MANY_ATTEMPTS);
    (void)finish(0, ATTEMPT_ABORTED);
    cr_assert_eq(prepare(KV_INTENTS_MAX, GET("a")).status, KV_PREPARED);
}

Test(kv_locks, a_missing_intent_is_damage)
{
    uint8_t space[ATTEMPT_KEY_BYTES];
    (void)prepare(1, INCR("a"));
    kv_fake_remove(fixture.table,
                   attempt_key_make(ENV_KEY_INTENT, (struct attempt_id){1, 0}, space));
    restart();
    const struct command command = {.type = COMMAND_DELETE, .key = bytes_of("a")};
    cr_assert_eq(kv_fixture_apply(&fixture, command_encode(&command), NULL), TL_ERR_CORRUPT);
}

/* ---- expiry of locked keys ---- */

Test(kv_locks, a_tick_skips_a_locked_key_and_deletes_it_after_the_finish)
{
    (void)put("locked", 1, 0);
    (void)put("free", 2, 0);
    (void)prepare(1, GET("locked"));
    cr_assert_eq(tick(3), 1);
    cr_assert(exists("locked") && !exists("free"));
    cr_assert_gt(fixture.state.tick_deadline_us, 3 * SECOND_US);
    cr_assert_eq(prepare(2, GET("locked")).status, KV_LOCKED);
    (void)finish(1, ATTEMPT_ABORTED);
    cr_assert_leq(fixture.state.tick_deadline_us, SECOND_US);
    cr_assert_eq(tick(3), 1);
}

Test(kv_locks, a_lease_with_a_locked_key_keeps_all_its_keys)
{
    uint64_t lease = run((struct command){.type = COMMAND_GRANT, .ttl_s = 1}).lease_id;
    (void)put("a", 0, lease);
    (void)put("b", 0, lease);
    (void)prepare(1, GET("b"));
    cr_assert_eq(run((struct command){.type = COMMAND_REVOKE, .lease = lease}).status, KV_LOCKED);
    cr_assert_eq(tick(2), 0);
    (void)finish(1, ATTEMPT_ABORTED);
    cr_assert_eq(tick(2), 2);
}

Test(kv_locks, a_ttl_counts_from_the_finish)
{
    (void)prepare(1, OP(COMMAND_PUT, "a", .ttl_s = 2));
    (void)finish_at(1, ATTEMPT_THEN, 10 * SECOND_US);
    cr_assert_eq(tick(11), 0);
    cr_assert_eq(tick(13), 1);
}

/* ---- the home tablet, which decides a cross-tablet transaction ---- */

Test(kv_locks, a_commit_record_lasts_until_it_is_forgotten)
{
    cr_assert_eq(decide(5, INCR("a"), 0).flags, KV_RESULT_COMMITTED);
    restart();
    cr_assert_eq(resolve(5).flags, KV_RESULT_COMMITTED);
    uint8_t id[ATTEMPT_ID_BYTES];
    attempt_id_put(id, (struct attempt_id){.start_us = 5});
    const struct command forget = {.type = COMMAND_FORGET, .value = bytes_make(id, sizeof id)};
    cr_assert_eq(run(forget).deleted_count, 1);
    cr_assert_eq(run(forget).deleted_count, 0);
    cr_assert_eq(resolve(5).status, KV_FENCED);
}

Test(kv_locks, the_fence_never_falls_and_refuses_every_earlier_attempt)
{
    cr_assert_eq(resolve(9).fence_us, 10);
    cr_assert_eq(resolve(2).fence_us, 10);
    cr_assert_eq(decide(9, INCR("a"), 1).status, KV_FENCED);
    cr_assert_eq(decide_with(9, GET("a"), (struct verdict){.status = KV_TXN}, 0).status, KV_FENCED);
    cr_assert_not(exists("a"));
    cr_assert_eq(decide(10, INCR("a"), 1).flags, KV_RESULT_COMMITTED);
}

Test(kv_locks, a_replayed_outcome_commits_no_attempt)
{
    cr_assert_eq(decide(1, INCR("a"), 7).flags, KV_RESULT_COMMITTED);
    (void)resolve(100);
    struct kv_result result = decide(2, INCR("a"), 7);
    cr_assert(result.status == KV_TXN && result.flags == KV_RESULT_REPLAYED);
    cr_assert_eq(fixture.state.group.commits_count, 1);
}

Test(kv_locks, the_first_failing_operation_of_any_tablet_is_reported)
{
    (void)run((struct command){.type = COMMAND_PUT, .key = bytes_of("t"), .value = bytes_of("x")});
    for (uint32_t position = 0; position <= 2; position += 2) {
        const struct verdict failing = {
            .status = KV_OVERFLOW, .position = position, .writers = WRITER};
        struct kv_result result = decide_with(1, INCR("a"), failing, 0);
        cr_assert(result.status == KV_OVERFLOW && result.failed_position == position &&
                  result.flags == 0);
        result = decide_with(1, INCR("t"), failing, 0);
        cr_assert_eq(result.status, position == 0 ? KV_OVERFLOW : KV_NOT_INTEGER);
        cr_assert_eq(result.failed_position, position == 0 ? 0 : 1);
    }
    cr_assert(!exists("a") && fixture.state.group.commits_count == 0);
}

/* ---- blocking a tablet's writes during a cluster-wide checkpoint ---- */

Test(kv_locks, a_held_tablet_only_finishes_until_the_release_with_its_id)
{
    (void)put("expiring", 1, 0);
    (void)prepare(1, INCR("a"));
    cr_assert_eq(run((struct command){.type = COMMAND_HOLD, .checkpoint_id = 7}).intents_count, 1);
    restart();
    cr_assert_eq(run((struct command){.type = COMMAND_HOLD, .checkpoint_id = 8}).status, KV_LOCKED);
    cr_assert_eq(run((struct command){.type = COMMAND_RELEASE, .checkpoint_id = 8}).status,
                 KV_NOT_FOUND);
    cr_assert_eq(put("b", 0, 0), KV_LOCKED);
    cr_assert_eq(prepare(2, GET("b")).status, KV_LOCKED);
    cr_assert_eq(decide(3, INCR("b"), 0).status, KV_LOCKED);
    cr_assert_eq(tick(2), 0);
    cr_assert_eq(resolve(4).status, KV_FENCED);
    cr_assert_eq(finish(1, ATTEMPT_THEN), KV_DELETED);
    cr_assert_eq(run((struct command){.type = COMMAND_RELEASE, .checkpoint_id = 7}).status,
                 KV_DELETED);
    cr_assert_eq(tick(2), 1);
}
