/* Tests of tables whose pages LMDB fails to split: runs of tiny keys beside runs of long keys. */

#include <stdio.h>
#include <unistd.h>

#include "lmdb_fault.h"
#include "src/store/table/table_builder.h"
#include "src/store/table/table_internal.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/base/prng.h"
#include "trilith/wire/formats.h"

#define GROUP 1u
#define MAP_BYTES ((size_t)1 << 30)
#define VALUE_BYTES 1500u /* two such rows fill a leaf */
#define SEEDS_MAX 2000u

#define OK(call) cr_assert_eq(call, TL_OK, "%s", fault.reason)

static const struct bytes none;
static char dir[TMPDIR_PATH_BYTES_MAX];
static struct tl_fault fault;
static struct table *table;
static struct memtable *memtable;
static struct group_state state; /* its digest stands for the rows that the table must have */

static void open_table(void)
{
    const struct table_options options = {
        .dir = dir, .group = GROUP, .map_bytes = MAP_BYTES, .readers_max = 4};
    table_close(table);
    OK(table_open(&options, &table, &fault));
}

static void begin(void)
{
    tmpdir_create(dir);
    open_table();
    memtable = memtable_create(0);
    state = (struct group_state){.term = 1, .revision = 2, .formats = FORMATS_NEWEST};
}

static void end(void)
{
    memtable_destroy(memtable);
    table_close(TL_TAKE(&table));
    tmpdir_destroy(dir);
}

TestSuite(page_split, .init = begin, .fini = end, .timeout = 600);

/* Returns the env key of a row in a static buffer. Keys have the order of their numbers. */
static struct bytes key_of(uint32_t number, size_t key_bytes)
{
    static uint8_t key[ENV_KEY_BYTES_MAX] = {ENV_KEY_ROW};
    key[1] = (uint8_t)number;
    return bytes_make(key, 1 + key_bytes);
}

/* Returns the only row that these tests store under the key, in a static buffer. */
static struct bytes row_of(struct bytes env_key)
{
    static uint8_t row[ROW_HEADER_BYTES + VALUE_BYTES];
    uint32_t value_bytes = env_key_is_segmented(env_key) ? 600 : VALUE_BYTES;
    struct row_header header = {.create_revision = 2,
                                .revision = 2,
                                .version = 1,
                                .value_bytes = value_bytes,
                                .key_checksum = env_key_checksum(env_key),
                                .value_checksum =
                                    hash_checksum(bytes_make(row + ROW_HEADER_BYTES, value_bytes))};
    row_encode_head(&header, none, row);
    return bytes_make(row, row_bytes(&header));
}

static void put_row(struct bytes env_key)
{
    struct bytes row = row_of(env_key);
    memcpy(memtable_put(memtable, state.index + 1, env_key, row.count, 0, false), row.data,
           row.count);
    digest_add(&state.rows_digest, row_element(bytes_skip(env_key, 1), row));
    state.rows_count++;
}

static void delete_row(struct bytes env_key)
{
    (void)memtable_put(memtable, state.index + 1, env_key, 0, 0, true);
    digest_remove(&state.rows_digest, row_element(bytes_skip(env_key, 1), row_of(env_key)));
    state.rows_count--;
}

static void verify(raft_index expected_index)
{
    struct table_reader *reader = NULL;
    struct table_totals totals;
    raft_index index;
    OK(table_reader_create(table, &reader));
    OK(table_reader_begin(reader, &index, &fault));
    OK(table_verify(reader, NULL, NULL, &totals, &fault));
    cr_assert_eq(index, expected_index);
    table_reader_destroy(reader);
}

static void freeze(void)
{
    memtable_publish(memtable, ++state.index);
    memtable_freeze(memtable, &state, bytes_of("conf"));
}

static enum tl_err rebuild(bool (*is_stopped)(void *context))
{
    const struct table_rebuild_options options = {
        .dir = dir, .map_bytes = MAP_BYTES, .free_bytes_min = 1, .is_stopped = is_stopped};
    struct table_reader *reader = NULL;
    enum tl_err err = table_reader_create(table, &reader);
    if (err == TL_OK) err = table_rebuild(reader, memtable, &options, &fault);
    table_reader_destroy(reader);
    return err;
}

/* Flushes the memtable, and returns whether that needed a new table. */
static bool flush(void)
{
    freeze();
    enum tl_err err = table_flush(table, memtable, &fault);
    if (err != TL_OK) {
        cr_assert_eq(err, TL_ERR_PAGE_FULL, "%s", fault.reason);
        verify(state.index - 1);
        OK(rebuild(NULL));
        open_table();
    }

    verify(state.index);
    memtable_destroy(memtable);
    memtable = memtable_create(state.index);
    return err != TL_OK;
}

Test(page_split, puts_that_fail_in_place_go_into_a_new_table)
{
    for (uint32_t i = 0; i < 20; i++) put_row(key_of(100 + i, 1));
    cr_assert_not(flush());
    for (uint32_t i = 0; i < 20; i++) put_row(key_of(i, 242));
    cr_assert(flush());
    put_row(key_of(200, 1));
    cr_assert_not(flush());
}

/* A deletion moves an item between two leaves, which can lengthen the key that separates them. */
Test(page_split, deletions_that_fail_in_place_go_into_a_new_table)
{
    for (uint64_t seed = 1; seed <= SEEDS_MAX; seed++) {
        struct prng prng;
        prng_init(&prng, seed);
        size_t lengths[80];
        uint32_t long_count = (uint32_t)prng_between(&prng, 30, 38);
        for (uint32_t i = 0; i < TL_COUNT_OF(lengths); i++) {
            lengths[i] = i >= long_count ? 1 : prng_below(&prng, 12) == 0 ? 2 : 242;
            put_row(key_of(i, lengths[i]));
        }
        freeze();
        OK(rebuild(NULL)); /* fills the pages */
        open_table();
        memtable_destroy(memtable);
        memtable = memtable_create(state.index);

        for (uint32_t i = 0; i < long_count; i++) {
            if (prng_below(&prng, 4) == 0) delete_row(key_of(i, lengths[i]));
        }
        if (flush()) return;
        end();
        begin();
    }
    cr_assert_fail("no deletion has made a split fail");
}

/* ---- the builder ---- */

static bool has_file(const char *name)
{
    char path[2 * TMPDIR_PATH_BYTES_MAX];
    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    return access(path, F_OK) == 0;
}

/* Puts rows that make the builder defer items. The segments of the long keys are stored before the
 * tiny keys, but arrive after them. */
static void put_tiny_then_segmented(void)
{
    for (uint32_t i = 0; i < 38; i++) put_row(key_of(i, 1));
    uint8_t key[1 + 699] = {ENV_KEY_ROW, 'z'};
    for (; key[SEGMENT_FIRST_BYTES] < 40; key[SEGMENT_FIRST_BYTES]++)
        put_row(bytes_make(key, sizeof key));
}

Test(page_split, the_merge_of_deferred_items_leaves_free_space)
{
    put_tiny_then_segmented();
    freeze();
    lmdb_fault_fill_file_systems(true);
    cr_assert_eq(rebuild(NULL), TL_ERR_NO_SPACE);

    lmdb_fault_fill_file_systems(false);
    OK(rebuild(NULL));
    cr_assert(!has_file("stage.mdb") && !has_file("stage-deferred.mdb"));
    open_table();
    verify(state.index);
}

Test(page_split, every_failed_call_of_lmdb_fails_the_rebuild)
{
    put_tiny_then_segmented();
    freeze();
    for (uint32_t n = 1;; n += UNIT_SIZE(1, n < 50 ? 1 : 7)) {
        lmdb_fault_arm(n, MDB_PANIC, LMDB_FAULT_WITHOUT_EFFECT);
        enum tl_err err = rebuild(NULL);
        if (!lmdb_fault_disarm()) break;
        cr_assert_neq(err, TL_OK, "call %u: %s", n, lmdb_fault_call());
    }
    open_table();
    verify(state.index);
}

Test(page_split, the_builder_takes_items_in_any_order_and_only_once)
{
    struct table_builder *builder = NULL;
    OK(table_builder_create(dir, GROUP, MAP_BYTES, &builder, &fault));
    for (uint32_t round = 0; round < 2; round++) {
        OK(table_builder_begin(builder, &fault));
        for (uint32_t i = 0; i < 140; i++) {
            struct bytes key = i < 38 ? key_of(200 + i, 1) : key_of(i, 242);
            bool is_new = false;
            OK(table_builder_insert(builder, key, row_of(key), &is_new, &fault));
            cr_assert_eq(is_new, round == 0);
            if (is_new) put_row(key);
        }
        OK(table_builder_commit(builder, &fault));
    }

    cr_assert(has_file("stage-deferred.mdb"));
    freeze();
    OK(table_builder_finish(builder, &state, none, 0, &fault));
    table_builder_destroy(builder);
    open_table();
    verify(state.index);
}

/* ---- rebuilds that must not succeed ---- */

Test(page_split, a_rebuild_finds_a_row_that_the_old_table_has_lost)
{
    put_row(key_of(1, 1));
    (void)memtable_put(memtable, state.index + 1, key_of(1, 1), 0, 0, true);
    freeze();
    cr_assert_eq(rebuild(NULL), TL_ERR_CORRUPT);
    cr_assert_not(has_file("data.mdb"));
}

static bool stop_at_once(void *context)
{
    (void)context;
    return true;
}

Test(page_split, a_rebuild_can_be_stopped)
{
    for (uint32_t i = 0; i < 1000; i++) put_row(key_of(i % 250, 10 + i / 250));
    freeze();
    cr_assert_eq(rebuild(stop_at_once), TL_ERR_CANCELED);
}
