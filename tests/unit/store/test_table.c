/* Tests of each guarantee that table.h documents. */

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <lmdb.h>
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "foreign_reader.h"
#include "lmdb_fault.h"
#include "rows.h"
#include "src/store/table/table_internal.h"
#include "sys_fault.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/base/hash.h"
#include "trilith/base/prng.h"
#include "trilith/store/table.h"

#define MAP_BYTES (256u * 1024u * 1024u)
#define GROUP 3u
#define PAGE_BYTES 4096u

static char dir[TMPDIR_PATH_BYTES_MAX];
static struct table *table;
static struct tl_fault fault;

static enum tl_err try_open(size_t map_bytes)
{
    struct table_options options = {
        .dir = dir,
        .group = GROUP,
        .map_bytes = map_bytes,
        .readers_max = 8,
    };
    return table_open(&options, &table, &fault);
}

static void open_table(void)
{
    enum tl_err err = try_open(MAP_BYTES);
    cr_assert_eq(err, TL_OK, "open: %s: %s", tl_err_text(err), fault.reason);
}

static void close_table(void)
{
    table_close(TL_TAKE(&table));
}

static void setup(void)
{
    tmpdir_create(dir);
    open_table();
}

static void teardown(void)
{
    close_table();
    tmpdir_destroy(dir);
}

TestSuite(table, .init = setup, .fini = teardown, .timeout = 600);

static struct memtable *memtable_start(void)
{
    return memtable_create(table_state(table)->index);
}

static void freeze(struct memtable *memtable, raft_index index)
{
    memtable_publish(memtable, index);
    struct group_state final = rows_final(index);
    memtable_freeze(memtable, &final, bytes_of("conf"));
}

static void delete_row(struct memtable *memtable, raft_index index, const char *key)
{
    (void)memtable_put(memtable, index, bytes_of(key), 0, 0, true);
}

static enum tl_err flush(struct memtable *memtable)
{
    enum tl_err err = table_flush(table, memtable, &fault);
    memtable_destroy(memtable);
    return err;
}

/* Flushes a memtable with a single row to the table, at log index `index`. */
static void flush_one(raft_index index, const char *key, const char *text)
{
    struct memtable *memtable = memtable_start();
    rows_put(memtable, index, key, bytes_of(text));
    freeze(memtable, index);
    cr_assert_eq(flush(memtable), TL_OK, "%s", fault.reason);
}

/* Asserts that the key has the value `text` in the table, or is absent if `text` is NULL. */
static void assert_row(const char *key, const char *text)
{
    struct table_reader *reader;
    raft_index index;
    struct bytes row;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    enum tl_err err = table_get(reader, bytes_of(key), &row, &fault);
    if (text == NULL) {
        cr_assert_eq(err, TL_ERR_NOT_FOUND, "%s", key);
    } else {
        cr_assert_eq(err, TL_OK, "%s: %s", key, tl_err_text(err));
        cr_assert(bytes_equal(rows_value(row), bytes_of(text)), "%s", key);
    }
    table_reader_destroy(reader);
}

Test(table, a_new_one_is_at_index_zero_and_again_after_reopening)
{
    const struct group_state zero = {};
    cr_assert_eq(memcmp(table_state(table), &zero, sizeof zero), 0);
    close_table();
    open_table();
    cr_assert_eq(memcmp(table_state(table), &zero, sizeof zero), 0);
}

Test(table, flush_writes_rows_deletions_and_state_durably)
{
    flush_one(1, "ra", "a1");
    flush_one(2, "rb", "b2");
    struct memtable *memtable = memtable_start();
    rows_put(memtable, 3, "ra", bytes_of("a3"));
    rows_put(memtable, 4, "ra", bytes_of("a4"));
    delete_row(memtable, 4, "rb");
    rows_put(memtable, 4, "rc", bytes_of("c4"));
    delete_row(memtable, 5, "rc");
    delete_row(memtable, 5, "rd");
    freeze(memtable, 6);
    cr_assert_eq(flush(memtable), TL_OK);

    for (int i = 0; i < 2; i++) {
        struct group_state final = rows_final(6);
        cr_assert_eq(memcmp(table_state(table), &final, sizeof final), 0);
        assert_row("ra", "a4");
        assert_row("rb", NULL);
        assert_row("rc", NULL);
        assert_row("rd", NULL);
        close_table();
        open_table();
    }
}

Test(table, a_flush_to_a_deleted_file_is_reported_and_latched)
{
    flush_one(1, "a", "1");
    char path[TMPDIR_PATH_BYTES_MAX + 16];
    (void)snprintf(path, sizeof path, "%s/data.mdb", dir);
    cr_assert_eq(unlink(path), 0);
    for (raft_index index = 2; index < 4; index++) {
        struct memtable *memtable = memtable_start();
        freeze(memtable, index);
        cr_assert_eq(flush(memtable), TL_ERR_IO);
    }
    cr_assert_eq(table_state(table)->index, 1);
}

Test(table, a_memtable_without_rows_moves_the_state)
{
    struct memtable *memtable = memtable_start();
    freeze(memtable, 9);
    cr_assert_eq(flush(memtable), TL_OK);
    close_table();
    open_table();
    cr_assert_eq(table_state(table)->index, 9);
}

Test(table, flush_of_a_memtable_that_does_not_continue_it_stops_the_process, .signal = SIGABRT)
{
    struct memtable *memtable = memtable_create(5);
    freeze(memtable, 6);
    tmpdir_destroy(dir); /* Clean up now, because the expected abort skips the teardown. */
    (void)!flush(memtable);
}

Test(table, a_reader_sees_one_index_until_it_begins_again)
{
    flush_one(1, "ra", "a1");
    struct table_reader *reader;
    raft_index index;
    struct bytes row;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    cr_assert_eq(index, 1);
    flush_one(2, "ra", "a2");
    cr_assert_eq(table_get(reader, bytes_of("ra"), &row, &fault), TL_OK);
    cr_assert(bytes_equal(rows_value(row), bytes_of("a1")));

    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    cr_assert_eq(index, 2);
    cr_assert_eq(table_get(reader, bytes_of("ra"), &row, &fault), TL_OK);
    cr_assert(bytes_equal(rows_value(row), bytes_of("a2")));
    table_reader_end(reader);
    table_reader_destroy(reader);
}

Test(table, more_readers_than_agreed_are_refused)
{
    struct table_reader *readers[8];
    for (unsigned i = 0; i < 8; i++) {
        cr_assert_eq(table_reader_create(table, &readers[i]), TL_OK);
    }
    struct table_reader *one_more;
    cr_assert_eq(table_reader_create(table, &one_more), TL_ERR_FULL);
    for (unsigned i = 0; i < 8; i++) table_reader_destroy(readers[i]);
}

Test(table, cursor_goes_in_order_from_the_start_to_the_end)
{
    struct memtable *memtable = memtable_start();
    const char *keys[] = {"rd", "ra", "re", "rb", "rc"};
    for (unsigned i = 0; i < TL_COUNT_OF(keys); i++) {
        rows_put(memtable, 1, keys[i], bytes_of(keys[i] + 1));
    }
    freeze(memtable, 1);
    cr_assert_eq(flush(memtable), TL_OK);
    struct table_reader *reader;
    raft_index index;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    const char *expected[] = {"rb", "rc", "rd", "re"};
    struct table_cursor cursor;
    cr_assert_eq(table_cursor_open(&cursor, reader, bytes_of("raa"), false, &fault), TL_OK);
    for (unsigned i = 0; i < TL_COUNT_OF(expected); i++) {
        cr_assert(cursor.is_found);
        cr_assert(bytes_equal(cursor.env_key, bytes_of(expected[i])));
        cr_assert(bytes_equal(rows_value(cursor.value), bytes_of(expected[i] + 1)));
        cr_assert_eq(table_cursor_next(&cursor, &fault), TL_OK);
    }
    cr_assert_not(cursor.is_found);
    table_cursor_close(&cursor);
    table_reader_destroy(reader);
}

/* ---- random flushes compared with a plain array ---- */

#define MODEL_KEYS_COUNT 3000u
#define MODEL_ROUNDS_COUNT 60u

/* The size of each key's value, or 0 if the key is absent. */
static uint32_t model[MODEL_KEYS_COUNT];
static uint8_t model_bytes[20000];

static void model_key(uint32_t number, char out_key[24])
{
    (void)snprintf(out_key, 24, "r%08" PRIx32, number * 2654435761u);
}

/* Makes a random mix of puts and deletes in the memtable and the model. Some values need overflow
 * pages. */
static void model_round(struct prng *prng, struct memtable *memtable, raft_index index)
{
    uint32_t changes_count = (uint32_t)prng_between(prng, 1, 1200);
    uint32_t deletions_per_million = (uint32_t)prng_below(prng, 3) * 450000;
    for (uint32_t i = 0; i < changes_count; i++) {
        uint32_t number = (uint32_t)prng_below(prng, MODEL_KEYS_COUNT);
        char key[24];
        model_key(number, key);
        if (prng_chance(prng, deletions_per_million)) {
            delete_row(memtable, index, key);
            model[number] = 0;
            continue;
        }
        uint32_t bytes_max = prng_chance(prng, 20000) ? sizeof model_bytes : 300;
        model[number] = (uint32_t)prng_between(prng, 1, bytes_max);
        rows_put(memtable, index, key, bytes_make(model_bytes, model[number]));
    }
}

static void assert_model(uint32_t round)
{
    struct table_reader *reader;
    raft_index index;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    for (uint32_t number = 0; number < MODEL_KEYS_COUNT; number++) {
        char key[24];
        struct bytes row;
        model_key(number, key);
        enum tl_err err = table_get(reader, bytes_of(key), &row, &fault);
        cr_assert_eq(err, model[number] == 0 ? TL_ERR_NOT_FOUND : TL_OK, "round %u", round);
        if (err == TL_OK) cr_assert_eq(rows_value(row).count, model[number], "round %u", round);
    }
    table_reader_destroy(reader);
}

static bool file_is_short(void)
{
    char path[TMPDIR_PATH_BYTES_MAX + 16];
    (void)snprintf(path, sizeof path, "%s/data.mdb", dir);
    uint64_t last_pages[2];
    struct stat status;
    int fd = open(path, O_RDONLY);
    cr_assert_eq(fstat(fd, &status), 0);
    for (unsigned i = 0; i < 2; i++) {
        ssize_t count = pread(fd, &last_pages[i], 8, (off_t)(i * PAGE_BYTES + 136));
        cr_assert_eq(count, 8);
    }
    (void)close(fd);
    uint64_t pages = TL_MAX(last_pages[0], last_pages[1]) + 1;
    return (uint64_t)status.st_size < pages * PAGE_BYTES;
}

Test(table, holds_what_its_memtables_held_and_opens_after_any_of_them)
{
    struct prng prng;
    prng_init(&prng, 11);
    for (size_t i = 0; i < sizeof model_bytes; i++) model_bytes[i] = (uint8_t)prng_next(&prng);
    for (uint32_t round = 1; round <= MODEL_ROUNDS_COUNT; round++) {
        struct memtable *memtable = memtable_start();
        model_round(&prng, memtable, round);
        freeze(memtable, round);
        cr_assert_eq(flush(memtable), TL_OK, "round %u: %s", round, fault.reason);
        if (round % 4 == 0) {
            close_table();
            open_table();
        }
        assert_model(round);
    }
}

/* Closes the table, opens its file directly with LMDB, and begins a transaction. */
static MDB_env *raw_begin(MDB_txn **out_txn, MDB_dbi *out_dbi)
{
    close_table();
    MDB_env *env;
    cr_assert_eq(mdb_env_create(&env), 0);
    cr_assert_eq(mdb_env_set_mapsize(env, MAP_BYTES), 0);
    cr_assert_eq(mdb_env_open(env, dir, 0, 0600), 0);
    cr_assert_eq(mdb_txn_begin(env, NULL, 0, out_txn), 0);
    cr_assert_eq(mdb_dbi_open(*out_txn, NULL, 0, out_dbi), 0);
    return env;
}

static void raw_commit(MDB_env *env, MDB_txn *txn)
{
    cr_assert_eq(mdb_txn_commit(txn), 0);
    mdb_env_close(env);
}

/* LMDB does not write pages that a commit allocated at the end of the file and freed again. So an
 * intact file may end before its last page number. */
Test(table, opens_a_healthy_file_that_is_shorter_than_its_last_page)
{
    for (raft_index index = 1; index < 5; index++) flush_one(index, "ra", "a1");
    MDB_txn *txn;
    MDB_dbi dbi;
    MDB_env *env = raw_begin(&txn, &dbi);
    for (unsigned is_deletion = 0; is_deletion < 2; is_deletion++) {
        for (uint32_t i = 0; i < 5000; i++) {
            MDB_val val = {.mv_size = sizeof i, .mv_data = &i};
            int rc = is_deletion ? mdb_del(txn, dbi, &val, NULL) : mdb_put(txn, dbi, &val, &val, 0);
            cr_assert_eq(rc, 0);
        }
    }
    raw_commit(env, txn);
    cr_assert(file_is_short(), "the test did not reach what it is for");
    open_table();
    assert_row("ra", "a1");
    flush_one(5, "ra", "a2");
}

/* ---- damaged tables ---- */

/* Overwrites a key's value directly in LMDB. An empty value deletes the key. */
static void damage(const char *env_key, struct bytes value)
{
    MDB_txn *txn;
    MDB_dbi dbi;
    MDB_env *env = raw_begin(&txn, &dbi);
    MDB_val key = {.mv_size = strlen(env_key), .mv_data = (void *)(uintptr_t)env_key};
    MDB_val val = {.mv_size = value.count, .mv_data = (void *)(uintptr_t)value.data};
    int rc = value.count > 0 ? mdb_put(txn, dbi, &key, &val, 0) : mdb_del(txn, dbi, &key, NULL);
    cr_assert_eq(rc, 0);
    raw_commit(env, txn);
}

Test(table, a_row_whose_header_is_damaged_is_not_given_out)
{
    flush_one(1, "ra", "a1");
    uint8_t row[ROW_HEADER_BYTES + 2];
    rows_fill(row, 1, bytes_of("a1"));
    row[40] ^= 1;
    damage("ra", bytes_make(row, sizeof row));
    open_table();
    struct table_reader *reader;
    raft_index index;
    struct bytes value = {};
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    cr_assert_eq(table_get(reader, bytes_of("ra"), &value, &fault), TL_ERR_CORRUPT);
    cr_assert_null(value.data);
    cr_assert_str_eq(fault.file, dir);
    cr_assert_eq(fault.group, GROUP);
    struct table_cursor cursor;
    cr_assert_eq(table_cursor_open(&cursor, reader, bytes_of("r"), false, &fault), TL_ERR_CORRUPT);
    table_reader_destroy(reader);
}

Test(table, a_damaged_key_length_does_not_hide_a_row)
{
    flush_one(1, "ra", "a1");
    uint8_t row[ROW_HEADER_BYTES + 2];
    rows_fill(row, 1, bytes_of("b1"));
    damage("rb12345678", bytes_make(row + 8, sizeof row - 8));
    open_table();
    struct table_reader *reader;
    raft_index index;
    struct bytes value;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    cr_assert_eq(table_get(reader, bytes_of("rb"), &value, &fault), TL_ERR_CORRUPT);
    cr_assert_eq(table_get(reader, bytes_of("rc"), &value, &fault), TL_ERR_CORRUPT);
    table_reader_destroy(reader);
}

Test(table, a_missing_or_damaged_state_row_is_refused)
{
    flush_one(1, "ra", "a1");
    damage("m", bytes_make(NULL, 0));
    cr_assert_eq(try_open(MAP_BYTES), TL_ERR_CORRUPT);
    damage("m", bytes_of("nothing that could be a state"));
    cr_assert_eq(try_open(MAP_BYTES), TL_ERR_CORRUPT);
    cr_assert_str_eq(fault.file, dir);
    cr_assert_eq(fault.group, GROUP);
}

static int open_file(int flags)
{
    char path[TMPDIR_PATH_BYTES_MAX + 16];
    (void)snprintf(path, sizeof path, "%s/data.mdb", dir);
    int fd = open(path, flags);
    cr_assert_geq(fd, 0);
    return fd;
}

static uint64_t count_items(void)
{
    struct table_reader *reader;
    raft_index index;
    uint64_t count = 0;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    cr_assert_eq(table_items_count(reader, &count, &fault), TL_OK);
    table_reader_destroy(reader);
    return count;
}

/* Puts (or deletes) enough rows to fill some pages. */
static void flush_many(raft_index index, char letter, bool is_deletion)
{
    struct memtable *memtable = memtable_start();
    for (uint32_t number = 0; number < 500; number++) {
        char key[24];
        (void)snprintf(key, sizeof key, "r%c%03u", letter, number);
        if (is_deletion) delete_row(memtable, index, key);
        if (!is_deletion) rows_put(memtable, index, key, bytes_of(key));
    }
    freeze(memtable, index);
    cr_assert_eq(flush(memtable), TL_OK);
}

/* A truncated file must be detected even if it lacks only a leaf page in use. The test frees pages
 * at the start of the file, so that small flushes move the root pages there. Free pages may be
 * missing, because nothing reads them. */
Test(table, an_empty_or_cut_file_is_damage_and_not_a_new_table)
{
    flush_many(1, 'a', false);
    flush_many(2, 'b', false);
    flush_many(3, 'a', true);
    for (raft_index index = 4; index < 10; index++) flush_one(index, "ra", "small");
    close_table();
    int fd = open_file(O_RDWR);
    struct stat status;
    cr_assert_eq(fstat(fd, &status), 0);
    uint32_t leaves_count = 0;
    for (off_t bytes = status.st_size - PAGE_BYTES; bytes >= 0; bytes -= PAGE_BYTES) {
        cr_assert_eq(ftruncate(fd, bytes), 0);
        enum tl_err err = try_open(MAP_BYTES);
        if (err == TL_OK) {
            cr_assert_eq(count_items(), 501, "%lld bytes", (long long)bytes);
            close_table();
            continue;
        }
        cr_assert_eq(err, TL_ERR_CORRUPT, "%lld bytes", (long long)bytes);
        leaves_count += strstr(fault.reason, "lost its end") != NULL;
    }
    cr_assert_gt(leaves_count, 5);
    (void)close(fd);
}

/* Flips every bit of both meta pages. Accepted changes (of counters, of the older page's roots, and
 * of the map's size and address, which LMDB does not use) must not affect reads of the table. */
Test(table, a_flipped_bit_in_a_meta_page_is_refused_or_harmless)
{
    flush_one(1, "ra", "a1");
    flush_one(2, "rb", "b2");
    uint32_t refused_count = 0;
    for (uint32_t bit = 0; bit < 2 * 152 * 8; bit += 3) {
        off_t at = (off_t)((bit / (152 * 8)) * PAGE_BYTES + bit / 8 % 152);
        uint8_t byte;
        close_table();
        int fd = open_file(O_RDWR);
        cr_assert_eq(pread(fd, &byte, 1, at), 1);
        uint8_t flipped = byte ^ (uint8_t)(1u << bit % 8);
        cr_assert_eq(pwrite(fd, &flipped, 1, at), 1);
        enum tl_err err = try_open(MAP_BYTES);
        if (err == TL_OK) {
            cr_assert_geq(table_state(table)->index, 1, "bit %u", bit);
            assert_row("ra", "a1");
            close_table();
        } else {
            refused_count++;
        }
        cr_assert_eq(pwrite(fd, &byte, 1, at), 1);
        (void)close(fd);
        open_table();
    }
    cr_assert_geq(refused_count, 200);
}

/* After a failed write of a meta page, LMDB writes the roots of the failed commit into the older
 * page. They are beyond that page's last page if the commit has made the file grow. */
Test(table, the_roots_of_the_older_meta_page_are_ignored)
{
    flush_one(1, "ra", "a1");
    flush_one(2, "rb", "b2"); /* This is transaction 3, so the second meta page is the newer. */
    close_table();

    const uint64_t root = 1000;
    const off_t root_at = 128;
    int fd = open_file(O_RDWR);
    cr_assert_eq(pwrite(fd, &root, sizeof root, root_at), (ssize_t)sizeof root);
    open_table();
    assert_row("rb", "b2");
    close_table();

    cr_assert_eq(pwrite(fd, &root, sizeof root, PAGE_BYTES + root_at), (ssize_t)sizeof root);
    cr_assert_eq(try_open(MAP_BYTES), TL_ERR_CORRUPT);
    (void)close(fd);
}

/* ---- readers of other processes ---- */

/* Overwrites one row with flushes that change several MB of pages in all. */
static void overwrite_often(void)
{
    static char text[50000];
    memset(text, 'x', sizeof text - 1);
    for (uint32_t i = 0; i < 100; i++) flush_one(table_state(table)->index + 1, "ra", text);
}

Test(table, only_a_living_reader_makes_the_file_grow_and_is_reported)
{
    const uint64_t grown_bytes = 3u * 1024u * 1024u;
    foreign_reader_kill(foreign_reader_start(dir, 1));
    overwrite_often();
    cr_assert_lt(table_file_bytes(table), grown_bytes);
    cr_assert_eq(table_report_foreign_reader(table), 0);

    pid_t reader = foreign_reader_start(dir, 1);
    overwrite_often();
    cr_assert_gt(table_file_bytes(table), grown_bytes);
    cr_assert_eq(table_report_foreign_reader(table), (uint32_t)reader);
    foreign_reader_kill(reader);
}

Test(table, dead_readers_do_not_use_up_the_slots)
{
    flush_one(1, "ra", "a1");
    foreign_reader_kill(foreign_reader_start(dir, UINT32_MAX));
    assert_row("ra", "a1");
}

/* ---- failing LMDB and system calls ---- */

static void fault_memtable(struct memtable **out_memtable)
{
    *out_memtable = memtable_start();
    rows_put(*out_memtable, 2, "ra", bytes_of("a2"));
    delete_row(*out_memtable, 2, "rb");
    rows_put(*out_memtable, 3, "rc", bytes_of("c3"));
    freeze(*out_memtable, 3);
}

/* Fails each LMDB call of a flush in turn. Returns how often the flush took effect despite the
 * error. */
static uint32_t sweep_flush(enum lmdb_fault_when when, int rc, enum tl_err expected,
                            uint32_t *out_faults_count)
{
    uint32_t new_count = 0;
    for (uint32_t n = 1;; n++) {
        teardown();
        setup();
        flush_one(1, "rb", "b1");
        struct memtable *memtable;
        fault_memtable(&memtable);
        lmdb_fault_arm(n, rc, when);
        enum tl_err err = table_flush(table, memtable, &fault);
        if (!lmdb_fault_disarm()) {
            cr_assert_eq(err, TL_OK);
            memtable_destroy(memtable);
            *out_faults_count = n - 1;
            return new_count;
        }
        cr_assert_eq(err, expected, "fault %u: %s", n, tl_err_name(err));
        cr_assert_eq(table_state(table)->index, 1, "fault %u: the index moved", n);
        cr_assert_eq(table_flush(table, memtable, &fault), expected, "fault %u: not latched", n);
        memtable_destroy(memtable);

        close_table();
        open_table();
        bool is_new = table_state(table)->index == 3;
        cr_assert(is_new || table_state(table)->index == 1, "fault %u", n);
        assert_row("ra", is_new ? "a2" : NULL);
        assert_row("rb", is_new ? NULL : "b1");
        assert_row("rc", is_new ? "c3" : NULL);
        new_count += is_new;
    }
}

Test(table, a_failed_flush_leaves_the_old_state_and_latches)
{
    uint32_t faults_count;
    /* Two injected failures must leave the memtable flush committed: they hit the queries for the
     * file's descriptor and size, which follow the LMDB commit. */
    cr_assert_eq(sweep_flush(LMDB_FAULT_WITHOUT_EFFECT, EIO, TL_ERR_IO, &faults_count), 2);
    /* A flush makes 15 LMDB calls: begin, cursor open, five cursor moves, three row changes, the
     * state row, stat, commit, and the queries for size and descriptor. */
    cr_assert_eq(faults_count, 15);
}

/* LMDB reports a short write as EIO. On a full file system, that error must be reported as a lack
 * of space. */
Test(table, an_error_without_a_free_block_is_one_of_space)
{
    lmdb_fault_fill_file_systems(true);
    uint32_t faults_count;
    cr_assert_eq(sweep_flush(LMDB_FAULT_WITHOUT_EFFECT, EIO, TL_ERR_NO_SPACE, &faults_count), 2);
    teardown();
    setup();
    struct memtable *memtable = memtable_start();
    rows_put(memtable, 1, "ra", bytes_of("a1"));
    freeze(memtable, 1);
    lmdb_fault_arm(1, EIO, LMDB_FAULT_WITHOUT_EFFECT);
    cr_assert_eq(flush(memtable), TL_ERR_NO_SPACE);
    cr_assert(lmdb_fault_disarm());
    cr_assert_neq(strstr(fault.reason, "no free block left"), NULL, "%s", fault.reason);
    lmdb_fault_fill_file_systems(false);
}

/* The memory map must exceed the table's size limit, to hold writes accepted before the limit was
 * noticed and the pages that flushes copy. */
Test(table, a_map_has_headroom_above_its_limit_and_above_a_longer_file)
{
    const struct table_options options = {
        .dir = dir,
        .group = GROUP,
        .map_bytes = 128 * 1024,
        .map_headroom_bytes = 4 * 1024 * 1024,
        .readers_max = 2,
    };
    static uint8_t value[1024 * 1024];
    for (raft_index index = 1; index <= 8; index++) {
        close_table();
        cr_assert_eq(table_open(&options, &table, &fault), TL_OK, "%s", fault.reason);
        char key[8];
        snprintf(key, sizeof key, "r%u", (unsigned)index);
        struct memtable *memtable = memtable_start();
        rows_put(memtable, index, key, bytes_make(value, sizeof value));
        freeze(memtable, index);
        cr_assert_eq(flush(memtable), TL_OK, "%s", fault.reason);
        cr_assert_gt(table_data_bytes(table), index * sizeof value);
    }
}

Test(table, a_commit_that_fails_may_have_written_all_of_it)
{
    uint32_t faults_count;
    cr_assert_eq(
        sweep_flush(LMDB_FAULT_COMMIT_TAKES_EFFECT, ENOSPC, TL_ERR_NO_SPACE, &faults_count), 3);
    cr_assert_eq(faults_count, 15);
}

/* Fails each call made while opening the table in turn, and checks that a retry succeeds. Returns
 * the number of calls. */
static uint32_t sweep_open(void (*arm)(uint32_t n), bool (*disarm)(void))
{
    uint32_t faults_count = 0;
    bool has_fired = true;
    while (has_fired) {
        teardown();
        tmpdir_create(dir);
        arm(faults_count + 1);
        enum tl_err err = try_open(MAP_BYTES);
        has_fired = disarm();
        faults_count += has_fired;
        /* Opening may ignore a failure to delete LMDB's lock file, on which nothing depends. */
        bool is_harmless = err == TL_OK && strcmp(lmdb_fault_call(), "unlink") == 0;
        cr_assert_eq(err, has_fired && !is_harmless ? TL_ERR_IO : TL_OK, "fault %u in %s",
                     faults_count, lmdb_fault_call());
        if (err != TL_OK) open_table();
        flush_one(1, "ra", "a1");
        assert_row("ra", "a1");
    }
    return faults_count;
}

static void arm_lmdb(uint32_t n)
{
    lmdb_fault_arm(n, EIO, LMDB_FAULT_WITHOUT_EFFECT);
}

static void arm_sys(uint32_t n)
{
    sys_fault_arm(n, EIO);
}

Test(table, a_creation_that_fails_can_be_done_again)
{
    cr_assert_geq(sweep_open(arm_lmdb, lmdb_fault_disarm), 16, "two opens, first state, load");
    cr_assert_geq(sweep_open(arm_sys, sys_fault_disarm), 6, "opens, unlinks, rename, fsync, fstat");
}

Test(table, a_full_map_is_reported_and_latched)
{
    close_table();
    cr_assert_eq(try_open(16 * PAGE_BYTES), TL_OK);
    struct memtable *memtable = memtable_start();
    rows_put(memtable, 1, "ra", bytes_make(model_bytes, sizeof model_bytes));
    rows_put(memtable, 1, "rb", bytes_make(model_bytes, sizeof model_bytes));
    rows_put(memtable, 1, "rc", bytes_make(model_bytes, sizeof model_bytes));
    freeze(memtable, 1);
    cr_assert_eq(table_flush(table, memtable, &fault), TL_ERR_FULL);
    cr_assert_eq(table_flush(table, memtable, &fault), TL_ERR_FULL);
    cr_assert_eq(flush(memtable), TL_ERR_FULL);
    cr_assert_eq(table_state(table)->index, 0);
}

/* To simulate preemption, a signal handler blocks the reader thread at an arbitrary point until the
 * test has flushed twice. */
static int held_pipe[2];
static int resume_pipe[2];
static atomic_uint begins_count;
static atomic_bool is_reading;

static void hold_thread(int number)
{
    char byte = (char)number;
    if (write(held_pipe[1], &byte, 1) != 1 || read(resume_pipe[0], &byte, 1) != 1) abort();
}

static void flush_index_as_row(void)
{
    raft_index index = table_state(table)->index + 1;
    struct memtable *memtable = memtable_start();
    rows_put(memtable, index, "ra", bytes_make(&index, sizeof index));
    freeze(memtable, index);
    cr_assert_eq(flush(memtable), TL_OK);
}

static void *count_wrong_indexes(void *out_count)
{
    struct table_reader *reader = NULL;
    if (table_reader_create(table, &reader) != TL_OK) abort();
    while (is_reading) {
        raft_index index;
        struct bytes row;
        if (table_reader_begin(reader, &index, NULL) != TL_OK) abort();
        if (table_get(reader, bytes_of("ra"), &row, NULL) != TL_OK) abort();
        *(uint32_t *)out_count += memcmp(rows_value(row).data, &index, sizeof index) != 0;
        begins_count++;
    }
    table_reader_destroy(reader);
    return NULL;
}

Test(table, a_preempted_reader_gets_the_index_of_the_rows_that_it_sees)
{
    cr_assert(pipe(held_pipe) == 0 && pipe(resume_pipe) == 0);
    cr_assert_eq(sigaction(SIGUSR1, &(struct sigaction){.sa_handler = hold_thread}, NULL), 0);
    flush_index_as_row();
    uint32_t wrong_count = 0;
    pthread_t thread;
    is_reading = true;
    cr_assert_eq(pthread_create(&thread, NULL, count_wrong_indexes, &wrong_count), 0);
    for (uint32_t round = 0; round < 500; round++) {
        for (uint32_t seen = begins_count; begins_count < seen + 2;) (void)usleep(10);
        char byte;
        cr_assert_eq(pthread_kill(thread, SIGUSR1), 0);
        cr_assert_eq(read(held_pipe[0], &byte, 1), 1);
        flush_index_as_row();
        flush_index_as_row();
        cr_assert_eq(write(resume_pipe[1], &byte, 1), 1);
    }
    is_reading = false;
    cr_assert_eq(pthread_join(thread, NULL), 0);
    cr_assert_eq(wrong_count, 0, "%u reads", wrong_count);
}

/* ---- page buffers ---- */

/* Flushes rows that take one page each. */
static void flush_pages(raft_index index, uint32_t count)
{
    static const uint8_t value[3000];
    struct memtable *memtable = memtable_start();
    for (uint32_t i = 0; i < count; i++) {
        char key[16];
        (void)snprintf(key, sizeof key, "r%05u", i);
        rows_put(memtable, index, key, bytes_make(value, sizeof value));
    }
    freeze(memtable, index);
    cr_assert_eq(flush(memtable), TL_OK, "%s", fault.reason);
}

/* Asserts the size of the heap above `base_bytes`. mallinfo2() does not see a sanitizer's heap. */
static void assert_heap_pages(size_t base_bytes, size_t count_min, size_t count_max)
{
    if (UNIT_SIZE(false, true)) return;
    size_t count = (TL_MAX(mallinfo2().uordblks, base_bytes) - base_bytes) / PAGE_BYTES;
    cr_assert_geq(count, count_min);
    cr_assert_leq(count, count_max);
}

Test(table, a_busy_table_keeps_the_page_buffers_that_it_needs_and_a_quiet_one_none)
{
    size_t base_bytes = mallinfo2().uordblks;
    flush_pages(1, 4000);
    table_free_buffers(table, true);
    assert_heap_pages(base_bytes, 4000, 4200);
    flush_pages(2, 500);
    table_free_buffers(table, true);
    assert_heap_pages(base_bytes, 0, 1200);
    flush_pages(3, 500);
    table_free_buffers(table, true);
    assert_heap_pages(base_bytes, 500, 1200);
    table_free_buffers(table, false);
    assert_heap_pages(base_bytes, 0, 64);
}

static struct hash128 hash_of_file(void)
{
    char path[TMPDIR_PATH_BYTES_MAX + 16];
    static uint8_t content[4 * 1024 * 1024];
    (void)snprintf(path, sizeof path, "%s/data.mdb", dir);
    int fd = open(path, O_RDONLY);
    ssize_t count = read(fd, content, sizeof content);
    cr_assert(count > 0 && (size_t)count < sizeof content);
    (void)close(fd);
    return hash_bytes(bytes_make(content, (size_t)count));
}

Test(table, freeing_buffers_changes_nothing_even_if_a_call_fails)
{
    bool has_failed = true;
    /* These steps reach both kinds of begin, puts, and the commit of a nested transaction. */
    for (uint32_t n = 1, index = 1; has_failed; n += 11, index++) {
        flush_pages(index, 64);
        struct table_reader *reader;
        raft_index read_index;
        struct bytes row;
        cr_assert_eq(table_reader_create(table, &reader), TL_OK);
        cr_assert_eq(table_reader_begin(reader, &read_index, &fault), TL_OK);

        struct hash128 before = hash_of_file();
        lmdb_fault_arm(n, ENOMEM, LMDB_FAULT_WITHOUT_EFFECT);
        table_free_buffers(table, false);
        has_failed = lmdb_fault_disarm();
        cr_assert(has_failed || n > 100, "call %u", n);
        cr_assert(hash_equal(hash_of_file(), before), "call %u", n);
        cr_assert_eq(table_get(reader, bytes_of("r00063"), &row, &fault), TL_OK);
        table_reader_destroy(reader);
    }
}
