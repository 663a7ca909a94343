/* Tests of the state machine's key expiry, leases, range deletions and change events. */

#include <stdio.h>
#include <stdlib.h>

#include "kv_fixture.h"
#include "tests/lib/unit.h"
#include "trilith/wire/tablet.h"
#include "trilith/wire/txn.h"

/* One second of a TTL in microseconds. TTLs are extended by 1/64 in case a clock runs fast. */
#define SECOND_US UINT64_C(1015625)

static struct kv_fixture fixture;
static struct history_pool pool;

static void begin(void)
{
    pool = (struct history_pool){.base_bytes = 64u << 20, .block_bytes = HISTORY_BLOCK_BYTES};
    kv_fixture_init(&fixture);
    fixture.state.history = history_create(&pool, 0);
}

static void end(void)
{
    history_destroy(fixture.state.history);
    kv_fixture_deinit(&fixture);
}

TestSuite(kv_lease, .init = begin, .fini = end, .timeout = 600);

static struct kv_result run(struct command command)
{
    command.is_timed |= command.ttl_s != 0 || command.lease != 0 || command.type == COMMAND_TICK;
    command.value_bytes_max = VALUE_BYTES_MAX;
    return kv_fixture_do(&fixture, &command);
}

static struct kv_result put(const char *key, uint64_t ttl_s, uint64_t lease)
{
    return run((struct command){.type = COMMAND_PUT,
                                .key = bytes_of(key),
                                .value = bytes_of("1"),
                                .ttl_s = ttl_s,
                                .lease = lease});
}

static void put_many(const char *prefix, uint32_t count, uint64_t ttl_s, uint64_t lease)
{
    for (uint32_t i = 0; i < count; i++) {
        char key[32];
        (void)snprintf(key, sizeof key, "%s%04u", prefix, i);
        const struct command command = {.type = COMMAND_PUT,
                                        .key = bytes_of(key),
                                        .ttl_s = ttl_s,
                                        .lease = lease,
                                        .is_timed = ttl_s != 0 || lease != 0};
        cr_assert_eq(kv_fixture_apply(&fixture, command_encode(&command), NULL), TL_OK);
    }
}

static uint64_t tick(uint64_t stamp_us)
{
    return run((struct command){.type = COMMAND_TICK, .stamp_us = stamp_us}).deleted_count;
}

static uint64_t grant(uint64_t ttl_s)
{
    return run((struct command){.type = COMMAND_GRANT, .ttl_s = ttl_s}).lease_id;
}

static struct row_header header_of(const char *key)
{
    struct row_header header;
    struct bytes type, value;
    cr_assert(kv_fixture_row(&fixture, key, &header, &type, &value), "%s is absent", key);
    return header;
}

static struct event first_event_of(uint64_t revision)
{
    struct history_cursor cursor = history_seek(fixture.state.history, revision - 1);
    struct event event;
    cr_assert(history_next(&cursor, &event));
    cr_assert_eq(event.revision, revision);
    return event;
}

Test(kv_lease, the_id_of_a_lease_with_a_tag_names_its_tablet)
{
    for (uint32_t tablet = 0; tablet <= TABLETS_COUNT + 1; tablet++) {
        const struct command command = {
            .type = COMMAND_GRANT, .is_timed = true, .ttl_s = 1, .tag_tablet = tablet};
        struct buf *entry = command_encode(&command);
        struct command decoded;
        enum tl_err err = command_decode(entry_payload(entry), &decoded);
        buf_release(entry);
        cr_assert_eq(err == TL_OK, tablet <= TABLETS_COUNT);
        if (err != TL_OK) continue;
        const uint64_t ids[] = {run(command).lease_id, lease_id_make(tablet, 0),
                                lease_id_make(tablet, UINT64_MAX) + UINT32_MAX};
        for (size_t i = 0; i < TL_COUNT_OF(ids); i++) {
            cr_assert(lease_id_is_generated(ids[i]));
            cr_assert_eq(lease_id_tablet(ids[i]), tablet);
        }
    }
}

Test(kv_lease, only_a_tick_at_or_after_the_deadline_deletes_a_key)
{
    put("a", 10, 0);
    cr_assert_eq(tick(10 * SECOND_US - 1), 0);
    run((struct command){
        .type = COMMAND_PUT, .key = bytes_of("b"), .ttl_s = 1, .stamp_us = 10 * SECOND_US});
    cr_assert_eq(fixture.state.group.rows_count, 2);
    /* An expiry pass with the time 0 still deletes an overdue key, because the expiry clock never
     * goes back. */
    cr_assert_eq(tick(0), 1);
    cr_assert_eq(fixture.state.group.revision, 4);
    struct event event = first_event_of(4);
    cr_assert(event.is_expired && event.row.count == 0 && event.previous.count > 0);
    cr_assert_eq(fixture.state.first_deadline_us, 11 * SECOND_US);
}

Test(kv_lease, a_put_removes_the_deadline_and_other_writes_keep_it)
{
    put("a", 10, 0);
    run((struct command){.type = COMMAND_INCR, .key = bytes_of("a"), .increment = 1});
    run((struct command){.type = COMMAND_APPEND, .key = bytes_of("a"), .value = bytes_of("0")});
    cr_assert_eq(header_of("a").expiry.deadline_us, 10 * SECOND_US);
    put("a", 0, 0);
    cr_assert_eq(fixture.state.group.deadlines_count, 0);
    cr_assert_eq(tick(100 * SECOND_US), 0);
}

Test(kv_lease, a_touch_changes_only_the_deadline)
{
    put("a", 1, 0);
    struct row_header before = header_of("a");
    struct command touch = {.type = COMMAND_TOUCH, .key = bytes_of("a"), .ttl_s = 5, .stamp_us = 7};
    cr_assert_eq(run(touch).revision, before.revision);
    struct row_header after = header_of("a");
    cr_assert_eq(after.expiry.deadline_us, 7 + 5 * SECOND_US);
    cr_assert(after.version == before.version && after.time_us == before.time_us);
    cr_assert_eq(fixture.state.group.revision, before.revision);
    cr_assert_eq(tick(2 * SECOND_US), 0);
    touch.condition = CONDITION_REVISION;
    cr_assert_eq(run(touch).status, KV_CONDITION_FAILED);
    touch = (struct command){.type = COMMAND_TOUCH, .key = bytes_of("b"), .ttl_s = 5};
    cr_assert_eq(run(touch).status, KV_NOT_FOUND);
}

Test(kv_lease, the_keys_of_a_lease_expire_together_unless_it_is_renewed)
{
    uint64_t id = grant(2);
    cr_assert(id >> 52 == 1 && fixture.state.group.revision == 1);
    put("a", 0, id);
    put("b", 0, id);
    put("c", 0, id);
    put("c", 0, 0);
    const struct command renew = {.type = COMMAND_RENEW, .lease = id, .stamp_us = SECOND_US};
    cr_assert_eq(run(renew).ttl_s, 2);
    cr_assert_eq(tick(3 * SECOND_US - 1), 0);
    cr_assert_eq(tick(3 * SECOND_US), 2);
    cr_assert_eq(fixture.state.group.revision, 6);
    cr_assert_eq(fixture.state.group.leases_count, 0);
    cr_assert_eq(run(renew).status, KV_NO_LEASE);
    cr_assert_eq(put("a", 0, id).status, KV_NO_LEASE);
}

Test(kv_lease, a_list_renews_each_lease_that_the_caller_may_use)
{
    static const char *const owners[] = {"shop", NULL, "bank", "shop"};
    static const int64_t ttls[] = {2, 0, RENEW_NOT_OWNER, 5};
    uint8_t list[4 * sizeof(uint64_t)];
    for (uint64_t i = 0; i < 4; i++) {
        put_u64(list + i * sizeof(uint64_t), i + 1);
        if (owners[i] == NULL) continue;
        run((struct command){.type = COMMAND_GRANT,
                             .is_extended = true,
                             .lease = i + 1,
                             .ttl_s = i + 2,
                             .caller = bytes_of(owners[i])});
    }
    struct kv_result result = run((struct command){.type = COMMAND_RENEW,
                                                   .value = bytes_make(list, sizeof list),
                                                   .is_timed = true,
                                                   .stamp_us = 10 * SECOND_US,
                                                   .caller = bytes_of("shop")});
    cr_assert(kv_result_is_valid(&result) && result.results.count == sizeof list);
    for (uint32_t i = 0; i < 4; i++)
        cr_assert_eq((int64_t)get_u64(result.results.data + i * sizeof(uint64_t)), ttls[i]);
    tick(12 * SECOND_US - 1);
    cr_assert_eq(fixture.state.group.leases_count, 2);
    tick(12 * SECOND_US);
    cr_assert_eq(fixture.state.group.leases_count, 1);
}

Test(kv_lease, a_list_of_leases_must_ascend)
{
    static const uint64_t lists[][2] = {{1, 2}, {2, 1}, {1, 1}, {0, 1}};
    for (size_t i = 0; i < TL_COUNT_OF(lists); i++) {
        uint8_t list[2 * sizeof(uint64_t)];
        put_u64(list, lists[i][0]);
        put_u64(list + sizeof(uint64_t), lists[i][1]);
        struct command command = {
            .type = COMMAND_RENEW, .value = bytes_make(list, sizeof list), .is_timed = true};
        struct buf *entry = command_encode(&command);
        cr_assert_eq(command_decode(entry_payload(entry), &command),
                     i == 0 ? TL_OK : TL_ERR_INVALID);
        buf_release(entry);
    }
}

Test(kv_lease, a_lease_belongs_to_the_token_that_granted_it)
{
    struct command command = {.type = COMMAND_GRANT, .ttl_s = 9, .caller = bytes_of("shop")};
    uint64_t id = run(command).lease_id;
    cr_assert_eq(put("a", 0, id).status, KV_NOT_OWNER);
    command = (struct command){.type = COMMAND_RENEW, .lease = id, .caller = bytes_of("shop")};
    cr_assert_eq(run(command).status, KV_REPLACED);
    command = (struct command){.type = COMMAND_REVOKE, .lease = id, .caller = bytes_of("sho")};
    cr_assert_eq(run(command).status, KV_NOT_OWNER);
    command.is_admin = true;
    cr_assert_eq(run(command).status, KV_DELETED);
}

Test(kv_lease, partners_are_compared_with_the_current_owner)
{
    struct buf *partners = buf_create(PARTNERS_BYTES_MAX);
    while (partners_add(partners, bytes_of("shops"))) continue;
    cr_assert(partners_add(partners, bytes_of("a")) && partners->count == PARTNERS_BYTES_MAX);
    struct command granting = {.type = COMMAND_GRANT,
                               .is_extended = true,
                               .ttl_s = 9,
                               .lease = 7,
                               .caller = bytes_of("a")};
    const struct command revoking = {
        .type = COMMAND_REVOKE, .lease = 7, .partners = buf_bytes(partners)};
    cr_assert_eq(run(granting).status, KV_CREATED);
    cr_assert_eq(run(revoking).status, KV_DELETED);

    granting.caller = bytes_of("shop");
    cr_assert_eq(run(granting).status, KV_CREATED);
    cr_assert_eq(run(revoking).status, KV_NOT_OWNER);
    buf_release(partners);
}

Test(kv_lease, a_malformed_list_of_partners_does_not_decode)
{
    struct command command = {
        .type = COMMAND_REVOKE, .is_timed = true, .lease = 7, .partners = bytes_of("\1a")};
    struct buf *entry = command_encode(&command);
    for (uint8_t length = 0; length < 3; length++) {
        entry->data[entry->count - 2] = length;
        cr_assert_eq(command_decode(entry_payload(entry), &command) == TL_OK, length == 1);
    }
    buf_release(entry);
}

Test(kv_lease, a_transaction_with_an_unknown_lease_writes_nothing)
{
    struct txn_op ops[2];
    const struct txn txn = {.ops_count = {2}, .ops = {ops}};
    txn.ops[TXN_THEN][0] = (struct txn_op){.type = COMMAND_PUT, .key = bytes_of("a"), .ttl_s = 3};
    txn.ops[TXN_THEN][1] = (struct txn_op){.type = COMMAND_INCR, .key = bytes_of("b"), .lease = 5};
    for (int round = 0; round < 2; round++) {
        struct buf *body = txn_encode(&txn);
        struct kv_result result =
            run((struct command){.type = COMMAND_TXN, .value = buf_bytes(body), .is_timed = true});
        buf_release(body);
        cr_assert_eq(result.status, round == 0 ? KV_NO_LEASE : KV_TXN);
        cr_assert_eq(fixture.state.group.rows_count, round == 0 ? 0 : 2);
        txn.ops[TXN_THEN][1].lease = grant(1);
    }
    cr_assert_eq(header_of("a").expiry.deadline_us, 3 * SECOND_US);
}

Test(kv_lease, ticks_delete_the_rest_of_a_large_lease)
{
    uint64_t id = grant(100);
    put_many("k", KV_DELETION_KEYS_MAX + 5, 0, id);
    cr_assert_eq(run((struct command){.type = COMMAND_REVOKE, .lease = id}).deleted_count,
                 KV_DELETION_KEYS_MAX);
    cr_assert_eq(run((struct command){.type = COMMAND_RENEW, .lease = id}).status, KV_NO_LEASE);
    cr_assert_eq(fixture.state.first_deadline_us, 0);
    cr_assert_eq(tick(0), 5);
    cr_assert_not(first_event_of(fixture.state.group.revision).is_expired);
    cr_assert_eq(fixture.state.group.leases_count + fixture.state.group.deadlines_count, 0);
}

Test(kv_lease, a_tick_does_not_split_a_lease_that_fits_into_the_next_one)
{
    put_many("k", KV_DELETION_KEYS_MAX - 1, 1, 0);
    put_many("l", 2, 0, grant(2));
    cr_assert_eq(tick(9 * SECOND_US), KV_DELETION_KEYS_MAX - 1);
    cr_assert_eq(tick(9 * SECOND_US), 2);
}

Test(kv_lease, a_deletion_of_a_range_stops_at_its_limits_and_names_the_next_key)
{
    put("j", 0, 0);
    put_many("k", KV_DELETION_KEYS_MAX + 1, 5, 0);
    struct command range = {
        .type = COMMAND_DELETE_RANGE, .key = bytes_of("k"), .value = bytes_of("l")};
    struct kv_result result = run(range);
    cr_assert_eq(result.deleted_count, KV_DELETION_KEYS_MAX);
    cr_assert(bytes_equal(result.results, bytes_of("k1024")));
    uint8_t *large = calloc(1, VALUE_BYTES_MAX);
    for (const char *key = "lmn"; *key != '\0'; key++) {
        run((struct command){.type = COMMAND_PUT,
                             .key = bytes_make(key, 1),
                             .value = bytes_make(large, VALUE_BYTES_MAX)});
    }
    free(large);
    result = run(range);
    cr_assert(result.deleted_count == 1 && result.results.count == 0);
    range.value = bytes_make(NULL, 0);
    cr_assert(bytes_equal(run(range).results, bytes_of("n")));
    cr_assert_eq(fixture.state.group.rows_count, 2);
}

Test(kv_lease, a_damaged_deadline_or_lease_is_not_used)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    uint64_t id = grant(1);
    kv_fake_find(fixture.table, lease_key_make(id, bytes_make(NULL, 0), space))->data[24] ^= 1;
    struct command command = {.type = COMMAND_RENEW, .lease = id, .is_timed = true};
    cr_assert_eq(kv_fixture_apply(&fixture, command_encode(&command), NULL), TL_ERR_CORRUPT);
    const struct deadline deadline = {.time_us = SECOND_US, .lease = id};
    kv_fake_find(fixture.table, deadline_key_make(&deadline, space))->data[0] ^= 2;
    command = (struct command){.type = COMMAND_TICK, .is_timed = true};
    cr_assert_eq(kv_fixture_apply(&fixture, command_encode(&command), NULL), TL_ERR_CORRUPT);
}
