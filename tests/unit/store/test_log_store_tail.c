/* Tests of the shared tail, which stores the newest entries of all groups together. The tail must
 * affect only the cost of commits. */

#include <errno.h>
#include <lmdb.h>

#include "lmdb_fault.h"
#include "log_store_fixture.h"
#include "tests/lib/unit.h"
#include "trilith/base/prng.h"
#include "trilith/store/salvage.h"
#include "trilith/wire/formats.h"

#define GROUPS_COUNT 4u
#define TAIL_BYTES (64u * 1024u)
#define TAIL_KEY_BYTES 16u

static struct log_model *models[GROUPS_COUNT];
static uint32_t formats = FORMATS_REDO;

static void append(uint32_t number, uint32_t count, size_t payload_bytes)
{
    struct log_model *model = models[number];
    struct raft_hard_state hard_state = model->hard_state;
    hard_state.term = model->chain.term;
    struct log_op op = {.group = model->chain.group,
                        .entries = model_extend(model, ENTRY_COMMAND, count, payload_bytes),
                        .entries_count = count,
                        .formats = formats,
                        .may_use_tail = true,
                        .hard_state = &hard_state};
    cr_assert_eq(model_commit(model, &op), TL_OK, "%s", fixture_fault.reason);
}

/* Gives each Raft group two log entries in its own LMDB database, and three in the database that
 * all groups share for their newest entries (the tail). */
static void begin(void)
{
    fixture_setup();
    fixture_options.tail_bytes = TAIL_BYTES;
    fixture_reopen();
    for (uint32_t i = 0; i < GROUPS_COUNT; i++) {
        models[i] = model_create(i + 1);
        model_append(models[i], 2, 100);
    }
    for (uint32_t i = 0; i < 3 * GROUPS_COUNT; i++) append(i % GROUPS_COUNT, 1, 100);
}

TestSuite(log_store_tail, .init = begin, .fini = fixture_teardown, .timeout = 600);

static void expect_stored(const char *when)
{
    struct log_reader *reader = NULL;
    cr_assert_eq(log_reader_create(fixture_store, &reader), TL_OK);
    for (uint32_t i = 0; i < GROUPS_COUNT; i++) {
        model_assert_stored(models[i], when);
        cr_assert_eq(log_reader_verify(reader, i + 1, NULL, NULL, &fixture_fault), TL_OK, "%s",
                     when);
    }
    log_reader_destroy(reader);
}

/* ---- direct access to the LMDB database of all groups' newest log entries (the tail) ---- */

static struct {
    MDB_env *env;
    MDB_txn *txn;
    MDB_dbi dbi;
} raw;

static void raw_begin(void)
{
    log_store_close(TL_TAKE(&fixture_store));
    cr_assert_eq(mdb_env_create(&raw.env), 0);
    cr_assert_eq(mdb_env_set_maxdbs(raw.env, 8), 0);
    cr_assert_eq(mdb_env_set_mapsize(raw.env, FIXTURE_MAP_BYTES), 0);
    cr_assert_eq(mdb_env_open(raw.env, fixture_dir, 0, 0600), 0);
    cr_assert_eq(mdb_txn_begin(raw.env, NULL, 0, &raw.txn), 0);
    cr_assert_eq(mdb_dbi_open(raw.txn, "tail", 0, &raw.dbi), 0);
}

static void raw_end(void)
{
    cr_assert_eq(mdb_txn_commit(raw.txn), 0);
    mdb_env_close(raw.env);
}

static size_t count_items(const char *name)
{
    MDB_stat stat;
    raw_begin();
    cr_assert_eq(mdb_dbi_open(raw.txn, name, 0, &raw.dbi), 0);
    cr_assert_eq(mdb_stat(raw.txn, raw.dbi, &stat), 0);
    raw_end();
    fixture_open();
    return stat.ms_entries;
}

static size_t count_tail(void)
{
    return count_items("tail");
}

/* Returns the number of entries in the databases of all groups. */
static size_t count_drained(void)
{
    return count_items("log.1") + count_items("log.2") + count_items("log.3") +
           count_items("log.4");
}

/* Flips a bit in the last LMDB record of the newest log entries. The offset `at` counts through the
 * record's key and then its value. Returns false if the offset is past the end. */
static bool flip_last(size_t at)
{
    raw_begin();
    MDB_cursor *cursor;
    MDB_val key, value;
    uint8_t bytes[512];
    cr_assert_eq(mdb_cursor_open(raw.txn, raw.dbi, &cursor), 0);
    cr_assert_eq(mdb_cursor_get(cursor, &key, &value, MDB_LAST), 0);
    cr_assert_eq(key.mv_size, TAIL_KEY_BYTES);
    key.mv_data = memcpy(bytes, key.mv_data, TAIL_KEY_BYTES);
    value.mv_data = memcpy(bytes + TAIL_KEY_BYTES, value.mv_data, value.mv_size);
    bytes[at] ^= 4;
    cr_assert_eq(mdb_cursor_del(cursor, 0), 0);
    cr_assert_eq(mdb_put(raw.txn, raw.dbi, &key, &value, 0), 0);
    raw_end();
    return at < TAIL_KEY_BYTES + value.mv_size;
}

/* ---- tests of storing the newest log entries of all Raft groups together ---- */

Test(log_store_tail, short_entries_stay_in_the_tail_until_it_is_full)
{
    cr_assert_eq(count_tail(), 3 * GROUPS_COUNT);
    expect_stored("in the tail");
    cr_assert_gt(log_store_group_bytes(fixture_store, 1), 4096 + 300);
    uint32_t count = 0;
    for (; count_tail() > 0; count++) append(count % GROUPS_COUNT, 10, 1000);
    cr_assert(count * 10240 > TAIL_BYTES / 3 && count * 10240 < TAIL_BYTES * 3, "%u", count);
    expect_stored("drained");
}

Test(log_store_tail, tiny_entries_do_not_make_the_tail_slow_to_scan)
{
    for (uint32_t i = 0; count_tail() > 0; i++) {
        cr_assert_lt(count_tail(), 2 * TAIL_BYTES / 1024);
        append(i % GROUPS_COUNT, 5, 1);
    }
    expect_stored("drained");
}

/* Appends to some groups until the tail is empty, and returns the most entries that one commit has
 * drained. The store is reopened after each commit. */
static size_t largest_piece(uint32_t groups_count)
{
    size_t largest = 0;
    size_t before = count_drained();
    for (uint32_t i = 0; i == 0 || count_tail() > 0; i++) {
        cr_assert_lt(i, 2 * TAIL_BYTES / 1024);
        append(i % groups_count, 1, 1024 - ENTRY_HEADER_BYTES);
        size_t after = count_drained();
        largest = TL_MAX(largest, after - before);
        before = after;
        expect_stored("during a drain");
    }
    return largest;
}

Test(log_store_tail, a_drain_has_small_pieces_once_the_format_allows_them)
{
    formats = FORMATS_REDO - 1;
    size_t whole = largest_piece(GROUPS_COUNT);
    cr_assert(whole > 3 * GROUPS_COUNT && whole < 3 * GROUPS_COUNT + 24, "%zu", whole);

    /* The commit that empties the tail is no exception. */
    formats = FORMATS_REDO;
    cr_assert_leq(largest_piece(GROUPS_COUNT), 6);
    cr_assert_leq(largest_piece(1), 6);
}

Test(log_store_tail, a_copy_in_the_tail_does_not_hide_the_loss_of_a_later_entry)
{
    append(1, 20, 1000);
    append(0, 1, 3000);
    cr_assert_eq(count_tail(), 3 * GROUPS_COUNT + 20);

    raw_begin();
    MDB_val key = {.mv_size = sizeof(raft_index), .mv_data = &models[0]->chain.last_index};
    cr_assert_eq(mdb_dbi_open(raw.txn, "log.1", MDB_INTEGERKEY, &raw.dbi), 0);
    cr_assert_eq(mdb_put(raw.txn, raw.dbi, &key, &(MDB_val){.mv_size = 1, .mv_data = &key}, 0), 0);
    raw_end();

    struct log_salvage salvage = {.group = 1};
    log_salvage(fixture_dir, &salvage);
    cr_assert_eq(salvage.index, models[0]->chain.last_index - 1);
    cr_assert_not_null(salvage.defect);
}

Test(log_store_tail, a_long_entry_drains_a_short_tail)
{
    append(0, 1, LOG_TAIL_ENTRY_BYTES_MAX - ENTRY_HEADER_BYTES);
    cr_assert_eq(count_tail(), 3 * GROUPS_COUNT + 1);
    append(0, 1, LOG_TAIL_ENTRY_BYTES_MAX - ENTRY_HEADER_BYTES + 1);
    cr_assert_eq(count_tail(), 0);
    expect_stored("drained");
}

Test(log_store_tail, a_read_may_begin_anywhere)
{
    for (raft_index first = 1; first <= 7; first++) {
        uint32_t count;
        cr_assert_eq(fixture_read(2, first, 4, &count), TL_OK);
        cr_assert_eq(count, first <= 4 ? 5 - first : 0);
        cr_assert_eq(fixture_read(2, first, UINT64_MAX, &count), TL_OK);
        cr_assert_eq(count, first <= 5 ? 6 - first : 0);
    }
}

static void install(struct log_model *model, raft_index index, bool keeps_suffix)
{
    static uint64_t table_number;
    const struct buf *entry = model->entries[index];
    const struct log_install snapshot = {
        .base = {.index = index,
                 .term = entry_term(entry),
                 .hash = entry_hash(entry),
                 .time_us = entry_time_us(entry)},
        .keeps_suffix = keeps_suffix,
        .table_number = ++table_number,
        .conf = bytes_of("conf"),
    };
    if (!keeps_suffix) model_truncate(model, index + 1, model->chain.term);
    struct log_op op = {.group = model->chain.group, .install = &snapshot};
    cr_assert_eq(model_commit(model, &op), TL_OK, "%s", fixture_fault.reason);
    model->hard_state.commit = index;
}

static void do_random_op(struct prng *prng)
{
    uint32_t number = (uint32_t)prng_below(prng, GROUPS_COUNT);
    struct log_model *model = models[number];
    raft_index last = model->chain.last_index;
    raft_index commit = model->hard_state.commit;
    uint64_t kind = commit < last ? prng_below(prng, 40) : UINT64_MAX;
    raft_index index = commit < last ? prng_between(prng, commit + 1, last) : 0;
    struct raft_hard_state hard_state = model->hard_state;
    struct log_op op = {
        .group = number + 1, .hard_state = &hard_state, .formats = formats, .may_use_tail = true};
    if (kind == 0) {
        model_truncate(model, index, ++hard_state.term);
        op.truncate_from = index;
        op.entries = model_extend(model, ENTRY_CONF, op.entries_count = 1, 50);
    } else if (kind == 1) {
        op.deletable = hard_state.commit = index;
    } else if (kind == 2) {
        install(model, index, prng_below(prng, 2) == 0);
        return;
    } else {
        append(number, (uint32_t)prng_between(prng, 1, 4),
               kind == 3 ? 3000 : prng_below(prng, 1500));
        return;
    }
    cr_assert_eq(model_commit(model, &op), TL_OK, "%s", fixture_fault.reason);
}

Test(log_store_tail, random_ops_leave_the_logs_of_the_model)
{
    struct prng prng;
    prng_init(&prng, 1);
    fixture_options.retain_bytes = 0;
    for (uint32_t i = 0; i < 2000; i++) {
        if (i % 50 == 0) fixture_reopen();
        do_random_op(&prng);
        if (i % 7 == 0) expect_stored("after a random op");
    }
}

Test(log_store_tail, the_retention_reaches_entries_in_the_tail)
{
    fixture_options.retain_bytes = 0;
    fixture_reopen();
    append(0, 20, 1000);
    struct log_op op = {.group = 1, .deletable = 25};
    cr_assert_eq(model_commit(models[0], &op), TL_OK);
    cr_assert_gt(models[0]->base.index, 5);
    expect_stored("after the deletion");
}

Test(log_store_tail, a_destroyed_replica_leaves_nothing_in_the_tail)
{
    struct log_op op = {.group = GROUPS_COUNT, .replica = LOG_REPLICA_DESTROYED};
    cr_assert_eq(log_store_commit(fixture_store, &op, 1, &fixture_fault), TL_OK);
    cr_assert_eq(count_tail(), 0);
    uint32_t count;
    cr_assert(fixture_read(GROUPS_COUNT, 1, 9, &count) == TL_OK && count == 0);
    model_assert_stored(models[0], "another group");
}

Test(log_store_tail, a_failed_drain_has_no_effect)
{
    struct buf **entries = model_extend(models[0], ENTRY_COMMAND, 1, 3000);
    struct log_op op = {.group = 1, .entries = entries, .entries_count = 1};
    for (uint32_t n = 1;; n++) {
        lmdb_fault_arm(n, EIO, LMDB_FAULT_WITHOUT_EFFECT);
        enum tl_err err = log_store_commit(fixture_store, &op, 1, &fixture_fault);
        cr_assert_eq(lmdb_fault_disarm(), err != TL_OK);
        size_t count = count_tail();
        if (count == 0) break;
        cr_assert(err != TL_OK && count == 3 * GROUPS_COUNT, "%s", lmdb_fault_call());
    }
    expect_stored("drained");
}

/* Damage to the log's last record must be reported as corruption. The record's first four bytes are
 * not tested, because they only order the records. */
Test(log_store_tail, damage_of_the_last_record_is_never_the_end_of_its_log)
{
    for (size_t at = 4; flip_last(at); at++) {
        fixture_options.is_read_only = fixture_options.is_salvaging = false;
        cr_assert_eq(fixture_try_open(), TL_ERR_CORRUPT, "byte %zu", at);
        fixture_options.is_read_only = fixture_options.is_salvaging = true;
        fixture_open();
        uint32_t count;
        cr_assert_eq(fixture_read(GROUPS_COUNT, 1, 9, &count), TL_ERR_CORRUPT, "byte %zu", at);
        cr_assert(fixture_read(GROUPS_COUNT, 1, 4, &count) == TL_OK && count == 4);
        (void)flip_last(at);
    }
}

Test(log_store_tail, a_missing_tail_is_damage)
{
    raw_begin();
    cr_assert_eq(mdb_drop(raw.txn, raw.dbi, 1), 0);
    raw_end();
    cr_assert_eq(fixture_try_open(), TL_ERR_CORRUPT);
}
