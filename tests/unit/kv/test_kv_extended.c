/* Tests of the state machine's extended commands, which the etcd API uses. */

#include <stdio.h>

#include "kv_fixture.h"
#include "tests/lib/unit.h"
#include "trilith/wire/txn.h"

static struct kv_fixture fixture;
static struct txn *txn;

/* Returns the transaction that the test has built, and starts an empty transaction. */
static struct txn *finish_txn(void)
{
    struct txn *taken = txn;
    txn = txn_create(TXN_COMPOUND_LIST_MAX, TXN_COMPOUND_LIST_MAX, TXN_COMPOUND_LIST_MAX);
    return taken;
}

static void begin(void)
{
    kv_fixture_init(&fixture);
    (void)finish_txn();
}

static void end(void)
{
    txn_destroy(TL_TAKE(&txn));
    kv_fixture_deinit(&fixture);
}

TestSuite(kv_extended, .init = begin, .fini = end, .timeout = 600);

static struct kv_result run(struct command command)
{
    command.is_timed |= command.ttl_s != 0 || command.lease != 0;
    command.is_extended = true;
    command.value_bytes_max = VALUE_BYTES_MAX;
    return kv_fixture_do(&fixture, &command);
}

static void put(const char *key, const char *value, uint64_t lease)
{
    const struct command command = {.type = COMMAND_PUT,
                                    .key = bytes_of(key),
                                    .value = bytes_of(value),
                                    .is_timed = lease != 0,
                                    .lease = lease};
    cr_assert_eq(kv_fixture_apply(&fixture, command_encode(&command), NULL), TL_OK);
}

static struct kv_result grant(uint64_t id)
{
    return run((struct command){.type = COMMAND_GRANT, .ttl_s = LEASE_TTL_S_MAX, .lease = id});
}

static struct txn_op *add(enum txn_branch branch, enum command_type type, const char *key,
                          const char *value)
{
    struct txn_op *op = &txn->ops[branch][txn->ops_count[branch]++];
    *op = (struct txn_op){.type = type, .key = bytes_of(key), .value = bytes_of(value)};
    return op;
}

/* Encodes the transaction that the test has built, and starts an empty transaction. */
static struct buf *finish_encoded(void)
{
    struct buf *encoded = txn_encode(txn);
    txn_destroy(finish_txn());
    return encoded;
}

static struct kv_result run_txn(void)
{
    const struct txn_traits traits = txn_traits(txn);
    struct buf *body = finish_encoded();
    struct kv_result result = run((struct command){.type = COMMAND_TXN,
                                                   .value = buf_bytes(body),
                                                   .is_timed = traits.is_timed,
                                                   .is_compound = traits.is_compound});
    buf_release(body);
    return result;
}

static struct txn_result result_at(const struct kv_result *result, uint32_t position)
{
    struct reader reader = reader_make(result->results);
    struct txn_result found;
    for (uint32_t i = 0; i <= position; i++)
        cr_assert_eq(txn_result_decode(&reader, &found), TL_OK);
    return found;
}

static struct row_header header_of(const char *key)
{
    struct row_header header = {};
    struct bytes type, value;
    (void)kv_fixture_row(&fixture, key, &header, &type, &value);
    return header;
}

/* Tries the four comparison operators on a key, and returns those that hold, in the order "=><!".
 * The key "a-b" stands for the range from a to b. */
static const char *holding(enum txn_condition_type type, const char *key, int64_t number,
                           const char *value)
{
    static char found[5];
    size_t count = 0, key_bytes = strcspn(key, "-");
    for (enum txn_comparison comparison = TXN_EQUAL; comparison <= TXN_NOT_EQUAL; comparison++) {
        txn->conditions[txn->conditions_count++] = (struct txn_condition){
            .type = type,
            .comparison = comparison,
            .number = (uint64_t)number,
            .key = bytes_make(key, key_bytes),
            .value = bytes_of(value),
            .is_range = key[key_bytes] == '-',
            .end = bytes_of(key[key_bytes] == '-' ? key + key_bytes + 1 : "")};
        if ((run_txn().flags & KV_RESULT_ELSE) == 0) found[count++] = "=><!"[comparison];
    }
    found[count] = '\0';
    return found;
}

Test(kv_extended, comparisons_have_the_key_on_the_left)
{
    (void)grant(7);
    put("a", "old", 0);
    put("a", "mm", 7);
    int64_t created = (int64_t)header_of("a").create_revision;
    cr_assert_str_eq(holding(TXN_IF_CREATE_REVISION, "a", created, ""), "=");
    cr_assert_str_eq(holding(TXN_IF_REVISION, "a", created, ""), ">!");
    cr_assert_str_eq(holding(TXN_IF_VERSION, "a", 3, ""), "<!");
    cr_assert_str_eq(holding(TXN_IF_LEASE, "a", 7, ""), "=");
    cr_assert_str_eq(holding(TXN_IF_VALUE, "a", 0, "m"), ">!");
    cr_assert_str_eq(holding(TXN_IF_VALUE, "a", 0, "z"), "<!");
    cr_assert_str_eq(holding(TXN_IF_VALUE, "a", 0, "mm"), "=");
    cr_assert_str_eq(holding(TXN_IF_LEASE, "absent", 0, ""), "=");
    cr_assert_str_eq(holding(TXN_IF_VERSION, "absent", -1, ""), ">!");
    cr_assert_str_eq(holding(TXN_IF_VALUE, "absent", 0, "x"), "");
}

Test(kv_extended, every_key_of_a_range_must_satisfy_a_comparison)
{
    put("a", "x", 0);
    put("b", "m", 0);
    put("b", "m", 0);
    put("c", "m", 0);
    put("d", "gone", 0);
    (void)run((struct command){.type = COMMAND_DELETE, .key = bytes_of("d")});
    /* Lease items are stored after the rows, and an open-ended range must not include them. */
    (void)grant(7);
    cr_assert_str_eq(holding(TXN_IF_VERSION, "a-", 0, ""), ">!");
    cr_assert_str_eq(holding(TXN_IF_VERSION, "a-", 1, ""), "");
    cr_assert_str_eq(holding(TXN_IF_VERSION, "a-b", 1, ""), "=");
    cr_assert_str_eq(holding(TXN_IF_VALUE, "b-", 0, "m"), "=");
    cr_assert_str_eq(holding(TXN_IF_VALUE, "a-d", 0, "n"), "!");
    const char *const empty[] = {"d-", "a-a", "c-a", "aa-b"};
    for (size_t i = 0; i < TL_COUNT_OF(empty); i++) {
        cr_assert_str_eq(holding(TXN_IF_CREATE_REVISION, empty[i], 0, ""), "=");
        cr_assert_str_eq(holding(TXN_IF_VALUE, empty[i], 0, "x"), "");
    }
}

static void put_many(uint32_t count, const char *value)
{
    for (uint32_t i = 0; i < count; i++) {
        char key[16];
        (void)snprintf(key, sizeof key, "k%04u", i);
        put(key, value, 0);
    }
}

/* Runs a transaction with `count` conditions, each on all keys from `start` onward. Returns false
 * if the transaction is refused as too large. */
static bool may_compare(enum txn_condition_type type, enum txn_comparison comparison,
                        const char *start, uint32_t count)
{
    while (txn->conditions_count < count) {
        txn->conditions[txn->conditions_count++] = (struct txn_condition){
            .type = type, .comparison = comparison, .key = bytes_of(start), .is_range = true};
    }
    uint64_t before = fixture.state.group.revision;
    add(TXN_THEN, COMMAND_PUT, "a", "");
    add(TXN_ELSE, COMMAND_PUT, "a", "");
    struct kv_result result = run_txn();
    cr_assert_eq(fixture.state.group.revision, before + (result.status == KV_TXN));
    cr_assert(result.status == KV_TXN || (result.status == KV_TXN_TOO_LARGE &&
                                          result.failed_position == TXN_FAILED_IN_CONDITIONS));
    return result.status == KV_TXN;
}

Test(kv_extended, comparisons_examine_a_limited_number_of_rows_and_ranges)
{
    put_many(TXN_COMPARED_ROWS_MAX + 1, "1");
    cr_assert(may_compare(TXN_IF_VERSION, TXN_GREATER, "k0001", 1));
    cr_assert_not(may_compare(TXN_IF_VERSION, TXN_GREATER, "k", 1));
    cr_assert_not(may_compare(TXN_IF_VERSION, TXN_GREATER, "k0500", 2));
    /* A range comparison that fails at its first key stays within the limit on examined rows. */
    cr_assert(may_compare(TXN_IF_VERSION, TXN_EQUAL, "k", 1));
    cr_assert(may_compare(TXN_IF_VERSION, TXN_EQUAL, "z", TXN_COMPARED_RANGES_MAX));
    cr_assert_not(may_compare(TXN_IF_VERSION, TXN_EQUAL, "z", TXN_COMPARED_RANGES_MAX + 1));
}

Test(kv_extended, comparisons_examine_a_limited_size_of_values)
{
    static char value[TXN_COMPARED_BYTES_MAX / 4 + 1];
    memset(value, 'v', sizeof value - 1);
    put_many(5, value);
    cr_assert(may_compare(TXN_IF_VALUE, TXN_GREATER, "k0001", 1));
    cr_assert_not(may_compare(TXN_IF_VALUE, TXN_GREATER, "k", 1));
    cr_assert(may_compare(TXN_IF_VERSION, TXN_GREATER, "k", 1));
    /* The limit on the size of compared values must not change the outcome of transactions that
     * older releases have logged. */
    while (txn->conditions_count < 5) {
        txn->conditions[txn->conditions_count++] = (struct txn_condition){
            .type = TXN_IF_VALUE, .comparison = TXN_GREATER, .key = bytes_of("k0000")};
    }
    cr_assert_eq(run_txn().status, KV_TXN);
}

Test(kv_extended, a_put_can_keep_the_value_or_the_lease)
{
    (void)grant(7);
    put("a", "one", 7);
    add(TXN_THEN, COMMAND_PUT, "a", "two")->keeps_expiry = true;
    cr_assert_eq(run_txn().status, KV_TXN);
    cr_assert_eq(header_of("a").expiry.lease, 7);
    add(TXN_THEN, COMMAND_PUT, "a", "")->keeps_value = true;
    cr_assert_eq(run_txn().status, KV_TXN);
    assert_value(&fixture, "a", "", "two");
    cr_assert(header_of("a").expiry.lease == 0 && header_of("a").version == 3);

    add(TXN_THEN, COMMAND_PUT, "b", "1");
    add(TXN_THEN, COMMAND_PUT, "absent", "")->keeps_value = true;
    cr_assert_eq(run_txn().status, KV_CONDITION_FAILED);
    cr_assert_eq(header_of("b").revision, 0);
}

Test(kv_extended, overlapping_ranges_delete_each_key_once)
{
    const char *const keys[] = {"a", "b", "c", "d", "e"};
    for (size_t i = 0; i < TL_COUNT_OF(keys); i++) put(keys[i], "1", 0);
    add(TXN_THEN, COMMAND_DELETE_RANGE, "b", "d");
    add(TXN_THEN, COMMAND_PUT, "a", "2");
    add(TXN_THEN, COMMAND_DELETE_RANGE, "c", "");
    add(TXN_THEN, COMMAND_DELETE_RANGE, "b", "c");
    struct kv_result result = run_txn();
    cr_assert_eq(result_at(&result, 0).deleted_count, 2);
    cr_assert_eq(result_at(&result, 2).deleted_count, 2);
    cr_assert_eq(result_at(&result, 3).deleted_count, 0);
    cr_assert_eq(kv_fake_count(fixture.table, ENV_KEY_ROW), 1);
}

Test(kv_extended, a_transaction_that_would_delete_too_many_keys_has_no_effect)
{
    put_many(1025, "1");
    add(TXN_THEN, COMMAND_DELETE_RANGE, "k", "k0500");
    add(TXN_THEN, COMMAND_DELETE_RANGE, "k0500", "");
    cr_assert_eq(run_txn().status, KV_TXN_TOO_LARGE);
    cr_assert_eq(kv_fake_count(fixture.table, ENV_KEY_ROW), 1025);
    add(TXN_THEN, COMMAND_DELETE_RANGE, "k0001", "");
    cr_assert_eq(run_txn().status, KV_TXN);
    cr_assert_eq(kv_fake_count(fixture.table, ENV_KEY_ROW), 1);
}

/* Wraps the test's transaction in a new transaction, as the first operation of the given branch. */
static void nest(enum txn_branch branch)
{
    struct txn *inner = finish_txn();
    add(branch, COMMAND_TXN, "", "")->nested = inner;
}

Test(kv_extended, nested_conditions_see_the_state_before_the_transaction)
{
    put("c", "1", 0);
    txn->conditions[txn->conditions_count++] =
        (struct txn_condition){.type = TXN_IF_VERSION, .key = bytes_of("a")};
    add(TXN_THEN, COMMAND_PUT, "b", "absent");
    add(TXN_ELSE, COMMAND_PUT, "b", "present");
    struct txn *inner = finish_txn();
    add(TXN_THEN, COMMAND_PUT, "a", "1");
    add(TXN_THEN, COMMAND_TXN, "", "")->nested = inner;
    add(TXN_THEN, COMMAND_DELETE_RANGE, "c", "");
    struct kv_result result = run_txn();
    const enum kv_status statuses[] = {KV_CREATED, KV_TXN, KV_CREATED, KV_DELETED};
    for (uint32_t i = 0; i < 4; i++) cr_assert_eq(result_at(&result, i).status, statuses[i]);
    assert_value(&fixture, "b", "", "absent");
    cr_assert_eq(header_of("a").revision, header_of("b").revision);
}

Test(kv_extended, the_results_of_nested_transactions_name_their_branches)
{
    txn->conditions[txn->conditions_count++] =
        (struct txn_condition){.type = TXN_IF_VERSION, .number = 1, .key = bytes_of("a")};
    add(TXN_THEN, COMMAND_PUT, "a", "then");
    add(TXN_ELSE, COMMAND_PUT, "a", "else");
    nest(TXN_THEN);
    struct kv_result result = run_txn();
    cr_assert_eq(result.flags & KV_RESULT_ELSE, 0);
    cr_assert(result_at(&result, 0).status == KV_TXN && result_at(&result, 0).branch == TXN_ELSE);
    cr_assert_eq(result_at(&result, 1).status, KV_CREATED);
    assert_value(&fixture, "a", "", "else");
}

Test(kv_extended, nesting_has_a_limit)
{
    for (uint32_t depth = 2; depth <= TXN_DEPTH_MAX + 1; depth++) {
        nest(TXN_ELSE);
        struct buf *encoded = txn_encode(txn);
        struct txn *decoded = NULL;
        cr_assert_eq(txn_decode(buf_bytes(encoded), &decoded) == TL_OK, depth <= TXN_DEPTH_MAX);
        txn_destroy(decoded);
        buf_release(encoded);
    }
}

Test(kv_extended, an_extended_transaction_needs_the_flag)
{
    add(TXN_THEN, COMMAND_DELETE_RANGE, "a", "b");
    struct buf *body = finish_encoded();
    for (int is_extended = 0; is_extended <= 1; is_extended++) {
        struct command command = {
            .type = COMMAND_TXN, .value = buf_bytes(body), .is_extended = is_extended};
        struct buf *entry = command_encode(&command);
        struct bytes payload = bytes_skip(buf_bytes(entry), ENTRY_HEADER_BYTES);
        cr_assert_eq(command_decode(payload, &command) == TL_OK, is_extended);
        buf_release(entry);
    }
    buf_release(body);
}

Test(kv_extended, a_lease_id_is_granted_once)
{
    cr_assert_eq(grant(7).lease_id, 7);
    cr_assert_eq(grant(7).status, KV_CONDITION_FAILED);
    cr_assert_eq(fixture.state.group.leases_count, 1);
}

static bool compacts(uint64_t revision)
{
    return run((struct command){.type = COMMAND_COMPACT, .compact_revision = revision}).status ==
           KV_REPLACED;
}

Test(kv_extended, the_compacted_revision_only_rises_and_is_not_in_the_future)
{
    put("a", "1", 0);
    put("a", "2", 0);
    uint64_t revision = fixture.state.group.revision;
    cr_assert_not(compacts(revision + 1));
    cr_assert(compacts(revision - 1));
    cr_assert_not(compacts(revision - 1));
    cr_assert(compacts(revision));
    cr_assert_eq(fixture.state.group.compacted_revision, (uint64_t)revision);
    cr_assert_eq(fixture.state.group.revision, (uint64_t)revision);
}
