/* Tests of the outbox, which stores writes accepted without a quorum in memory and in the log's
 * file. */

#include <lmdb.h>
#include <signal.h>
#include <stdio.h>

#include "log_store_fixture.h"
#include "tests/lib/unit.h"

TestSuite(outbox, .init = fixture_setup, .fini = fixture_teardown, .timeout = 600);

static struct outbox outbox;

static struct buf *make_command(enum command_type type, const char *key, size_t value_bytes)
{
    static uint8_t value[VALUE_BYTES_MAX];
    memset(value, 'x', value_bytes);
    const struct command command = {
        .type = type, .key = bytes_of(key), .value = bytes_make(value, value_bytes)};
    return command_encode(&command);
}

static uint64_t add(const char *key, uint64_t previous, uint64_t revision)
{
    struct outbox_entry *entry = outbox_add(&outbox, 7, make_command(COMMAND_PUT, key, 3));
    entry->previous = previous;
    entry->revision = revision;
    entry->time_us = 1000 + entry->number;
    return entry->number;
}

static void commit(struct outbox_op *op)
{
    op->head = outbox.head;
    struct log_op log_op = {.outbox = op};
    enum tl_err err = log_store_commit(fixture_store, &log_op, 1, &fixture_fault);
    cr_assert_eq(err, TL_OK, "%s", fixture_fault.reason);
}

/* Simulates a restart: reloads the outbox (writes accepted without a quorum) from the disk. */
static void restart(void)
{
    outbox_clear(&outbox);
    outbox = (struct outbox){};
    fixture_reopen();
    enum tl_err err = log_store_outbox(fixture_store, &outbox, &fixture_fault);
    cr_assert_eq(err, TL_OK, "%s", fixture_fault.reason);
}

static void expect(const uint64_t *numbers, uint32_t count)
{
    const struct outbox_entry *entry = outbox.first;
    for (uint32_t i = 0; i < count; i++, entry = entry->next) {
        cr_assert_not_null(entry);
        cr_assert_eq(entry->number, numbers[i]);
    }
    cr_assert_null(entry);
    cr_assert_eq(outbox.count, count);
}

Test(outbox, a_store_without_one_has_none)
{
    restart();
    expect(NULL, 0);
    cr_assert_eq(outbox.head.number, 0);
}

Test(outbox, entries_are_there_after_a_restart_in_their_order)
{
    add("b", 0, 12);
    add("a", 0, 0);
    add("b", 1, 0);
    struct outbox_op op = {.added = outbox.first, .added_count = 3};
    commit(&op);
    restart();
    expect((uint64_t[]){1, 2, 3}, 3);
    const struct outbox_entry *third = outbox_find(&outbox, 3);
    cr_assert_eq(third->group, 7);
    cr_assert_eq(third->previous, 1);
    cr_assert_eq(third->time_us, 1003);
    cr_assert(bytes_equal(third->command.key, bytes_of("b")));
    cr_assert(bytes_equal(third->command.value, bytes_of("xxx")));
    cr_assert_eq(outbox_find(&outbox, 1)->revision, 12);
    outbox_clear(&outbox);
}

Test(outbox, numbers_are_used_once)
{
    add("a", 0, 0);
    struct outbox_op op = {.added = outbox.first, .added_count = 1};
    commit(&op);
    outbox_remove(&outbox, 1);
    commit(&(struct outbox_op){.removed = 1});
    restart();
    expect(NULL, 0);
    cr_assert_eq(add("a", 0, 0), 2, "its Idempotency-Key must be another");
    outbox_clear(&outbox);
}

Test(outbox, the_marks_of_several_groups_survive_a_restart)
{
    for (uint32_t i = 0; i < 3; i++) {
        uint64_t number = add("a", 0, 0);
        outbox_set_send(&outbox, (struct outbox_send){number, 10 * number});
    }
    outbox_clear_send(&outbox, 1);
    commit(&(struct outbox_op){.added = outbox.first, .added_count = 3});
    restart();
    cr_assert_null(outbox_find_send(&outbox, 1));
    cr_assert_eq(outbox_find_send(&outbox, 2)->records_next, 20);
    cr_assert_eq(outbox_find_send(&outbox, 3)->records_next, 30);
    outbox_clear(&outbox);
}

Test(outbox, a_decided_entry_leaves_its_row_to_the_next)
{
    add("a", 0, 5);
    add("a", 1, 0);
    struct outbox_op op = {.added = outbox.first, .added_count = 2};
    commit(&op);
    outbox_set_send(&outbox, (struct outbox_send){.number = 1, .records_next = 44});
    commit(&(struct outbox_op){});
    restart();
    cr_assert_eq(outbox_find_send(&outbox, 1)->records_next, 44);
    outbox_clear_send(&outbox, 1);
    commit(&(struct outbox_op){.removed = 1, .moved = 2, .revision = 6});
    restart();
    expect((uint64_t[]){2}, 1);
    cr_assert_eq(outbox.first->previous, 0);
    cr_assert_eq(outbox.first->revision, 6);
    commit(&(struct outbox_op){.removed = 2});
    restart();
    expect(NULL, 0);
}

/* Writes accepted without a quorum (the outbox) share a file with the Raft log. Changes to both in
 * one commit must not affect each other. */
Test(outbox, shares_a_commit_with_the_log)
{
    struct log_model *model = model_create(1);
    const struct raft_hard_state hard_state = {.term = 1};
    model->hard_state = hard_state;
    add("a", 0, 0);
    struct outbox_op op = {.head = outbox.head, .added = outbox.first, .added_count = 1};
    struct log_op ops[] = {
        {.outbox = &op},
        {.group = 1,
         .entries = model_extend(model, ENTRY_COMMAND, 2, 10),
         .entries_count = 2,
         .hard_state = &hard_state},
    };
    cr_assert_eq(log_store_commit(fixture_store, ops, 2, NULL), TL_OK);
    restart();
    expect((uint64_t[]){1}, 1);
    model_assert_stored(model, "reopened");
    outbox_clear(&outbox);
}

Test(outbox, has_capacity_for_so_many_entries_and_bytes)
{
    for (uint32_t i = 0; i < OUTBOX_ENTRIES_MAX; i++) {
        cr_assert(outbox_has_capacity(&outbox, 100));
        add("a", i, 0);
    }
    cr_assert_not(outbox_has_capacity(&outbox, 100));
    struct outbox_op op = {.added = outbox.first, .added_count = OUTBOX_ENTRIES_MAX};
    commit(&op);
    restart();
    cr_assert_eq(outbox.count, OUTBOX_ENTRIES_MAX);
    cr_assert_not(outbox_has_capacity(&outbox, 100));
    outbox_remove(&outbox, 1);
    cr_assert(outbox_has_capacity(&outbox, 100));
    outbox_clear(&outbox);
    cr_assert(outbox_has_capacity(&outbox, OUTBOX_BYTES_MAX / 2));
    cr_assert_not(outbox_has_capacity(&outbox, OUTBOX_BYTES_MAX));
    while (outbox_has_capacity(&outbox, 1u << 20)) {
        outbox_add(&outbox, 1, make_command(COMMAND_PUT, "a", (1u << 20) - 200));
    }
    cr_assert_eq(outbox.count, 31);
    outbox_clear(&outbox);
}

Test(outbox, newest_entry_is_found_over_its_row_only)
{
    struct bytes key = bytes_of("a");
    uint64_t first = add("a", 0, 5);
    add("b", 0, 9);
    uint64_t second = add("a", first, 0);
    cr_assert_eq(outbox_newest(&outbox, key, 5, 0, UINT64_MAX)->number, second);
    cr_assert_eq(outbox_newest(&outbox, key, 5, 0, second - 1)->number, first, "not durable yet");
    cr_assert_null(outbox_newest(&outbox, key, 6, 0, UINT64_MAX), "a quorum has written it");
    cr_assert_null(outbox_newest(&outbox, key, 0, 0, UINT64_MAX), "... or deleted it");
    cr_assert_eq(outbox_newest(&outbox, key, 6, first, UINT64_MAX)->number, second,
                 "the row is the first entry's own");
    cr_assert_null(outbox_newest(&outbox, bytes_of("c"), 0, 0, UINT64_MAX));
    cr_assert(outbox_holds(&outbox, key));
    cr_assert_not(outbox_holds(&outbox, bytes_of("c")));
    cr_assert_eq(outbox_successor(&outbox, first)->number, second);
    cr_assert_null(outbox_successor(&outbox, second));
    outbox_remove(&outbox, first);
    cr_assert_null(outbox_newest(&outbox, key, 5, 0, UINT64_MAX), "what it follows was dropped");
    outbox_clear(&outbox);
}

Test(outbox, keys_differ_by_store_and_number)
{
    const struct store_id one = {{1}};
    const struct store_id other = {{2}};
    cr_assert(hash_equal(outbox_key(&one, 3), outbox_key(&one, 3)));
    cr_assert_not(hash_equal(outbox_key(&one, 3), outbox_key(&one, 4)));
    cr_assert_not(hash_equal(outbox_key(&one, 3), outbox_key(&other, 3)));
}

/* ---- damaged records of writes accepted without a quorum ---- */

static void put_raw(uint64_t key, const void *data, size_t bytes)
{
    MDB_env *env = NULL;
    MDB_txn *txn = NULL;
    MDB_dbi dbi;
    log_store_close(TL_TAKE(&fixture_store));
    cr_assert_eq(mdb_env_create(&env), 0);
    cr_assert_eq(mdb_env_set_maxdbs(env, 80), 0);
    cr_assert_eq(mdb_env_set_mapsize(env, FIXTURE_MAP_BYTES), 0);
    cr_assert_eq(mdb_env_open(env, fixture_dir, 0, 0600), 0);
    cr_assert_eq(mdb_txn_begin(env, NULL, 0, &txn), 0);
    cr_assert_eq(mdb_dbi_open(txn, "outbox", MDB_INTEGERKEY, &dbi), 0);
    MDB_val mdb_key = {.mv_size = sizeof key, .mv_data = &key};
    MDB_val value = {.mv_size = bytes, .mv_data = (void *)data};
    cr_assert_eq(mdb_put(txn, dbi, &mdb_key, &value, 0), 0);
    cr_assert_eq(mdb_txn_commit(txn), 0);
    mdb_env_close(env);
    fixture_open();
}

Test(outbox, damage_is_told_and_nothing_of_it_used)
{
    static const uint8_t zeros[64];
    for (uint64_t key = 0; key < 4; key++) {
        outbox_clear(&outbox);
        outbox = (struct outbox){};
        add("a", 0, 0);
        struct outbox_op op = {.added = outbox.first, .added_count = 1};
        commit(&op);
        outbox_clear(&outbox);
        /* Damage the stored queue of writes: zero one record, or add an unexpected record. */
        put_raw(key, zeros, sizeof zeros);
        outbox = (struct outbox){};
        cr_assert_eq(log_store_outbox(fixture_store, &outbox, &fixture_fault), TL_ERR_CORRUPT);
        cr_assert_not_null(strstr(fixture_fault.reason, "outbox"));
        cr_assert_eq(outbox.count, 0);
        fixture_teardown();
        fixture_setup();
    }
}
