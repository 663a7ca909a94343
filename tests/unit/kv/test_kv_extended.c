/* The extended commands, which etcd's API uses. */

#include <criterion/criterion.h>
#include <stdio.h>

#include "kv_fixture.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/txn.h"

static struct kv_fixture fixture;
static struct txn txn;

static void begin(void)
{
    kv_fixture_init(&fixture);
}

static void end(void)
{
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
    struct txn_op *op = &txn.ops[branch][txn.ops_count[branch]++];
    *op = (struct txn_op){.type = type, .key = bytes_of(key), .value = bytes_of(value)};
    return op;
}

/* Returns the encoding of `txn`, and empties `txn`. */
static struct buf *take_txn(void)
{
    struct buf *encoded = txn_encode(&txn);
    memset(&txn, 0, sizeof txn);
    return encoded;
}

static struct kv_result run_txn(void)
{
    bool is_timed = txn_traits(&txn).is_timed;
    struct buf *body = take_txn();
    struct kv_result result =
        run((struct command){.type = COMMAND_TXN, .value = buf_bytes(body), .is_timed = is_timed});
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
    struct row_header header = {.revision = 0};
    struct bytes type, value;
    (void)kv_fixture_row(&fixture, key, &header, &type, &value);
    return header;
}

/* Returns a character for each comparison that holds, in the order "=><!". */
static const char *holding(enum txn_condition_type type, const char *key, int64_t number,
                           const char *value)
{
    static char found[5];
    size_t count = 0;
    for (enum txn_comparison comparison = TXN_EQUAL; comparison <= TXN_NOT_EQUAL; comparison++) {
        txn.conditions[txn.conditions_count++] = (struct txn_condition){
            type, comparison, (uint64_t)number, bytes_of(key), bytes_of(value)};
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
    cr_assert_eq(result_at(&result, 0).number, 2);
    cr_assert_eq(result_at(&result, 2).number, 2);
    cr_assert_eq(result_at(&result, 3).number, 0);
    cr_assert_eq(kv_fake_count(fixture.table, ENV_KEY_ROW), 1);
}

Test(kv_extended, a_transaction_that_would_delete_too_many_keys_has_no_effect)
{
    for (uint32_t i = 0; i <= 1024; i++) {
        char key[16];
        (void)snprintf(key, sizeof key, "k%04u", i);
        put(key, "1", 0);
    }
    add(TXN_THEN, COMMAND_DELETE_RANGE, "k", "k0500");
    add(TXN_THEN, COMMAND_DELETE_RANGE, "k0500", "");
    cr_assert_eq(run_txn().status, KV_TXN_TOO_LARGE);
    cr_assert_eq(kv_fake_count(fixture.table, ENV_KEY_ROW), 1025);
    add(TXN_THEN, COMMAND_DELETE_RANGE, "k0001", "");
    cr_assert_eq(run_txn().status, KV_TXN);
    cr_assert_eq(kv_fake_count(fixture.table, ENV_KEY_ROW), 1);
}

/* Makes `txn` the only operation of a branch of a new `txn`. The caller releases the result. */
static struct buf *nest(enum txn_branch branch)
{
    struct buf *inner = take_txn();
    add(branch, COMMAND_TXN, "", "")->value = buf_bytes(inner);
    return inner;
}

Test(kv_extended, the_results_of_nested_transactions_name_their_branches)
{
    txn.conditions[txn.conditions_count++] =
        (struct txn_condition){.type = TXN_IF_VERSION, .number = 1, .key = bytes_of("a")};
    add(TXN_THEN, COMMAND_PUT, "a", "then");
    add(TXN_ELSE, COMMAND_PUT, "a", "else");
    struct buf *inner = nest(TXN_THEN);
    struct kv_result result = run_txn();
    buf_release(inner);
    cr_assert_eq(result.flags & KV_RESULT_ELSE, 0);
    cr_assert(result_at(&result, 0).status == KV_TXN && result_at(&result, 0).number == TXN_ELSE);
    cr_assert_eq(result_at(&result, 1).status, KV_CREATED);
    assert_value(&fixture, "a", "", "else");
}

Test(kv_extended, nesting_has_a_limit)
{
    static struct txn decoded;
    struct buf *inner = take_txn();
    for (uint32_t depth = 2; depth <= TXN_DEPTH_MAX + 1; depth++) {
        add(TXN_ELSE, COMMAND_TXN, "", "")->value = buf_bytes(inner);
        struct buf *outer = take_txn();
        cr_assert_eq(txn_decode(buf_bytes(outer), &decoded) == TL_OK, depth <= TXN_DEPTH_MAX);
        buf_release(inner);
        inner = outer;
    }
    buf_release(inner);
}

Test(kv_extended, an_extended_transaction_needs_the_flag_and_the_formats)
{
    add(TXN_THEN, COMMAND_DELETE_RANGE, "a", "b");
    struct buf *body = take_txn();
    for (int is_extended = 0; is_extended <= 1; is_extended++) {
        struct command command = {
            .type = COMMAND_TXN, .value = buf_bytes(body), .is_extended = is_extended};
        struct buf *entry = command_encode(&command);
        struct bytes payload = bytes_skip(buf_bytes(entry), ENTRY_HEADER_BYTES);
        cr_assert_eq(command_decode(payload, &command) == TL_OK, is_extended);
        cr_assert_eq(command_formats(payload), is_extended ? FORMATS_ETCD : 0);
        buf_release(entry);
    }
    buf_release(body);
}

Test(kv_extended, a_lease_id_is_granted_once)
{
    cr_assert_eq(grant(7).number, 7);
    cr_assert_eq(grant(7).status, KV_CONDITION_FAILED);
    cr_assert_eq(fixture.state.group.leases_count, 1);
}

static bool compacts(int64_t revision)
{
    return run((struct command){.type = COMMAND_COMPACT, .by = revision}).status == KV_REPLACED;
}

Test(kv_extended, the_compacted_revision_only_rises_and_is_not_in_the_future)
{
    put("a", "1", 0);
    put("a", "2", 0);
    int64_t revision = (int64_t)fixture.state.group.revision;
    cr_assert_not(compacts(revision + 1));
    cr_assert(compacts(revision - 1));
    cr_assert_not(compacts(revision - 1));
    cr_assert(compacts(revision));
    cr_assert_eq(fixture.state.group.compacted_revision, (uint64_t)revision);
    cr_assert_eq(fixture.state.group.revision, (uint64_t)revision);
}
