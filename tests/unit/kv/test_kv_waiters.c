/* Tests of COMMAND_LOCK and COMMAND_UNLOCK. The random tests compare them with the model. */

#include <stdio.h>

#include "kv_fixture.h"
#include "tests/lib/unit.h"
#include "trilith/kv/waiters.h"

/* One second of a TTL in microseconds. TTLs are extended by 1/64 in case a clock runs fast. */
constexpr uint64_t SECOND_US = 1'015'625;

static struct kv_fixture fixture;
static uint64_t now_s;

static void begin(void)
{
    kv_fixture_init(&fixture);
}

static void end(void)
{
    kv_fixture_deinit(&fixture);
}

TestSuite(kv_waiters, .init = begin, .fini = end);

static struct kv_result run(struct command command)
{
    command.stamp_us = command.is_timed ? now_s * SECOND_US : 0;
    command.value_bytes_max = VALUE_BYTES_MAX;
    return kv_fixture_do(&fixture, &command);
}

static struct kv_result lock(const char *holder, uint64_t ttl_s)
{
    return run((struct command){.type = COMMAND_LOCK,
                                .key = bytes_of("k"),
                                .content_type = bytes_of(holder),
                                .value = bytes_of(holder),
                                .lock_flags = LOCK_MAY_WAIT,
                                .is_timed = true,
                                .ttl_s = ttl_s});
}

static struct kv_result unlock(const char *holder)
{
    return run((struct command){.type = COMMAND_UNLOCK,
                                .key = bytes_of("k"),
                                .content_type = bytes_of(holder),
                                .is_timed = true});
}

static void tick(uint64_t seconds)
{
    now_s = seconds;
    (void)run((struct command){.type = COMMAND_TICK, .is_timed = true});
}

/* Returns the header of the lock's key, which must belong to the holder. */
static struct row_header expect_holder(const char *holder)
{
    struct row_header header;
    struct bytes content_type, value;
    assert_value(&fixture, "k", holder, holder);
    cr_assert(kv_fixture_row(&fixture, "k", &header, &content_type, &value));
    return header;
}

Test(kv_waiters, a_release_hands_the_lock_over_in_the_order_of_arrival)
{
    cr_assert_eq(lock("a", 10).status, KV_CREATED);
    const struct kv_result second = lock("b", 10), third = lock("c", 10);
    cr_assert(second.status == KV_CONDITION_FAILED && second.place == PLACE_NEW);
    cr_assert(second.lease_id == 0 && third.lease_id != 0);

    now_s = 4;
    const struct kv_result released = unlock("a");
    cr_assert_eq(released.status, KV_DELETED);
    const struct row_header header = expect_holder("b");
    cr_assert_eq(header.revision, released.revision);
    cr_assert_eq(header.expiry.deadline_us, 14 * SECOND_US);

    cr_assert_eq(lock("a", 10).place, PLACE_NEW);
    (void)unlock("b");
    (void)expect_holder("c");
    (void)unlock("c");
    (void)unlock("a");
    cr_assert(fixture.state.group.rows_count == 0 && fixture.state.group.leases_count == 0);
}

Test(kv_waiters, a_repeated_command_only_renews)
{
    uint64_t fence = lock("a", 10).revision;
    uint64_t revision = lock("b", 10).group_revision;
    now_s = 9;
    const struct kv_result holder = lock("a", 10), waiter = lock("b", 10);
    cr_assert(holder.status == KV_REPLACED && holder.revision == fence);
    cr_assert(waiter.place == PLACE_KEPT && waiter.group_revision == revision);
    tick(18);
    (void)unlock("a");
    cr_assert_eq(unlock("a").status, KV_NOT_FOUND);
    (void)expect_holder("b");
}

Test(kv_waiters, dead_waiters_delay_the_others_by_one_short_ttl)
{
    (void)lock("a", 1000);
    (void)lock("dead", 1000);
    (void)lock("also dead", 1000);
    (void)lock("d", 1000);
    now_s = 59;
    (void)unlock("a");
    (void)expect_holder("dead");
    (void)lock("d", 1000);
    tick(100);
    (void)lock("d", 1000);
    tick(59 + WAITER_TTL_S_MAX);
    cr_assert_eq(lock("d", 1000).status, KV_REPLACED);
    cr_assert_eq(expect_holder("d").expiry.deadline_us, (now_s + 1000) * SECOND_US);
}

Test(kv_waiters, a_later_client_hands_over_a_lock_that_has_expired)
{
    (void)lock("a", 1);
    (void)lock("b", 10);
    tick(1);
    const struct kv_result late = lock("c", 10);
    cr_assert(late.place == PLACE_NEW && late.lease_id == 0);
    (void)expect_holder("b");
}

Test(kv_waiters, a_client_that_has_written_its_own_entry_keeps_its_turn)
{
    (void)lock("a", 10);
    uint64_t lease =
        run((struct command){.type = COMMAND_GRANT, .is_timed = true, .ttl_s = 10}).lease_id;
    char key[32];
    (void)snprintf(key, sizeof key, "k~waiter~%llu", (unsigned long long)lease);
    (void)run((struct command){
        .type = COMMAND_PUT, .key = bytes_of(key), .is_timed = true, .lease = lease});

    cr_assert_eq(lock("c", 10).lease_id, lease);
    (void)unlock("a");
    cr_assert_eq(lock("c", 10).place, PLACE_KEPT);
    (void)run((struct command){.type = COMMAND_REVOKE, .is_timed = true, .lease = lease});
    cr_assert_eq(lock("c", 10).status, KV_REPLACED);
}

Test(kv_waiters, a_read_only_group_only_renews_places)
{
    (void)lock("a", 10);
    (void)lock("b", 10);
    (void)run((struct command){.type = COMMAND_READ_ONLY, .is_read_only = 1});
    cr_assert_eq(lock("a", 10).status, KV_REPLACED);
    cr_assert_eq(lock("b", 10).place, PLACE_KEPT);
    cr_assert_eq(lock("c", 10).status, KV_READ_ONLY);
    cr_assert_eq(unlock("a").status, KV_READ_ONLY);
}

Test(kv_waiters, a_full_queue_has_no_place_until_a_waiter_has_left, .timeout = 600)
{
    char holder[16];
    for (unsigned i = 0; i <= LOCK_WAITERS_MAX; i++) {
        (void)snprintf(holder, sizeof holder, "%u", i);
        cr_assert_eq(lock(holder, 10).place, 1); /* the holder's version, or PLACE_NEW */
    }
    cr_assert_eq(lock("late", 10).place, PLACE_NONE);
    (void)unlock("0");
    cr_assert_eq(lock("late", 10).place, PLACE_NEW);
}

/* The libraries of the previous release compute the same prefixes. */
Test(kv_waiters, the_entries_are_in_the_tablet_of_the_lock)
{
    static const struct {
        const char *key;
        size_t padding;
        bool has_shards;
        const char *suffix;
    } cases[] = {
        {"a", 0, false, "~waiter~"},      {"{}x", 0, false, "~waiter~"},
        {"k", 4067, false, "~waiter~"},   {"k", 4068, false, NULL},
        {"a", 0, true, "~waiter~{4}"},    {"stone", 0, true, "~waiter~{1}"},
        {"{a", 0, true, "~waiter~{28}"},  {"a{", 0, true, "~waiter~{91}"},
        {"a}", 0, true, "~waiter~{12}"},  {"{}x", 0, true, NULL},
        {"k", 446, true, "~waiter~{13}"}, {"k", 4066, true, NULL},
        {"{k}", 4065, true, "~waiter~"},  {"{user7}/mail", 0, true, "~waiter~"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        char key[KEY_BYTES_MAX];
        memset(key, 'x', sizeof key);
        memcpy(key, cases[i].key, strlen(cases[i].key));
        size_t key_bytes = strlen(cases[i].key) + cases[i].padding;
        struct waiters names;
        waiters_init(&names, bytes_make(key, key_bytes), cases[i].has_shards);
        if (cases[i].suffix == NULL) {
            cr_assert_eq(names.prefix_bytes, 0, "case %zu", i);
        } else {
            const struct bytes suffix = bytes_skip(waiters_prefix(&names), key_bytes);
            cr_assert(bytes_equal(suffix, bytes_of(cases[i].suffix)), "case %zu", i);
        }
    }
}
