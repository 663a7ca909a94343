/* Compares a table with a sorted map, for keys that share long prefixes and end near the boundaries
 * of segments. Also tests snapshots, verification and salvage of such a table. */

#include <stdio.h>
#include <stdlib.h>

#include "src/store/env/lmdb_walk.h"
#include "src/store/table/table_internal.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/base/prng.h"
#include "trilith/store/salvage.h"
#include "trilith/store/snapshot.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/lease.h"

#define GROUP 1u
#define MAP_BYTES ((size_t)1 << 30)
#define KEYS_COUNT 150u
#define ITEMS_MAX (2 * KEYS_COUNT + 2) /* rows, their index items, a lease and its deadline */
#define LEASE_ID 7u
#define SEEDS_COUNT UNIT_SIZE(4u, 1u)

static const struct bytes none;
static char dir[TMPDIR_PATH_BYTES_MAX], copy_dir[TMPDIR_PATH_BYTES_MAX];
static struct prng prng;
static struct tl_fault fault;
static struct table *table;
static struct memtable *memtable;
static struct group_state state;
static struct buf *keys[KEYS_COUNT]; /* the user keys from which writes choose */

/* The sorted map. */
static struct item {
    struct buf *key;
    struct buf *value;
} items[ITEMS_MAX];
static size_t items_count;

#define OK(call) cr_assert_eq(call, TL_OK, "%s", fault.reason)

/* ---- the map and the writes ---- */

static size_t lower_bound(struct bytes env_key)
{
    size_t at = 0;
    while (at < items_count && bytes_compare(buf_bytes(items[at].key), env_key) < 0) at++;
    return at;
}

static const struct buf *find(struct bytes env_key)
{
    size_t at = lower_bound(env_key);
    return at < items_count && bytes_equal(buf_bytes(items[at].key), env_key) ? items[at].value
                                                                              : NULL;
}

/* Adds an absent item to the map and the memtable, or deletes an item if the value is empty. */
static void change(struct bytes env_key, struct bytes value)
{
    uint8_t *stored =
        memtable_put(memtable, ++state.index, env_key, value.count, 0, value.count == 0);
    size_t at = lower_bound(env_key);
    if (value.count > 0) {
        memcpy(stored, value.data, value.count);
        memmove(&items[at + 1], &items[at], (items_count++ - at) * sizeof items[0]);
        items[at] = (struct item){buf_copy(env_key), buf_copy(value)};
    } else {
        buf_release(items[at].key);
        buf_release(items[at].value);
        memmove(&items[at], &items[at + 1], (--items_count - at) * sizeof items[0]);
    }
    memtable_publish(memtable, state.index);
}

static void change_index(struct bytes env_key, bool is_added)
{
    if (env_key.count == 0) return;
    uint8_t value[INDEX_ITEM_BYTES];
    put_u64(value, env_key_checksum(env_key));
    change(env_key, is_added ? bytes_make(value, sizeof value) : none);
    if (env_key.data[0] == ENV_KEY_DEADLINE) state.deadlines_count += is_added ? 1 : UINT64_MAX;
}

static void delete_row(struct bytes key)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = env_key_make(ENV_KEY_ROW, key, space);
    const struct buf *row = find(env_key);
    if (row == NULL) return;
    struct row_header header;
    OK(row_decode(buf_bytes(row), true, &header));
    digest_remove(&state.rows_digest, row_element(key, buf_bytes(row)));
    state.rows_count--;
    change(env_key, none);
    change_index(expiry_key_make(header.expiry, key, space), false);
}

static void put_row(struct bytes key)
{
    static const struct expiry expiries[] = {{0, 0}, {.deadline_us = 255}, {.lease = LEASE_ID}};
    uint8_t space[ENV_KEY_BYTES_MAX], row[ROW_HEADER_BYTES + 5000];
    struct bytes env_key = env_key_make(ENV_KEY_ROW, key, space);
    struct bytes value = bytes_make(row + ROW_HEADER_BYTES, prng_below(&prng, 8) == 0 ? 5000 : 9);
    memset(row, (uint8_t)state.index, sizeof row);
    struct row_header header = {.create_revision = 2,
                                .revision = 2,
                                .version = 1,
                                .expiry = expiries[prng_below(&prng, TL_COUNT_OF(expiries))],
                                .value_bytes = (uint32_t)value.count,
                                .key_checksum = env_key_checksum(env_key),
                                .value_checksum = hash_checksum(value)};
    row_encode_head(&header, none, row);
    digest_add(&state.rows_digest, row_element(key, bytes_make(row, row_bytes(&header))));
    state.rows_count++;
    change(env_key, bytes_make(row, row_bytes(&header)));
    change_index(expiry_key_make(header.expiry, key, space), true);
}

static void put_lease(void)
{
    uint8_t space[ENV_KEY_BYTES_MAX], value_space[LEASE_BYTES_MAX];
    struct bytes env_key = lease_key_make(LEASE_ID, none, space);
    struct bytes value =
        lease_encode(&(struct lease){.id = LEASE_ID, .ttl_s = 1, .deadline_us = 255}, value_space);
    change(env_key, value);
    state.leases_count++;
    digest_add(&state.records_digest, record_element(env_key, value));
    change_index(deadline_key_make(&(struct deadline){.time_us = 255, .lease = LEASE_ID}, space),
                 true);
}

static void flush(void)
{
    memtable_freeze(memtable, &state, bytes_of("conf"));
    OK(table_flush(table, memtable, &fault));
    memtable_destroy(memtable);
    memtable = memtable_create(state.index);
}

static void write_randomly(uint32_t puts_ppm)
{
    for (uint32_t i = 0; i < KEYS_COUNT; i++) {
        struct bytes key = buf_bytes(keys[prng_below(&prng, KEYS_COUNT)]);
        delete_row(key);
        if (prng_chance(&prng, puts_ppm)) put_row(key);
    }
    flush();
}

/* Returns a length at which the env key of a row, of a lease's key or of a deadline ends at or
 * beside the end of a segment. */
static size_t draw_length(void)
{
    static const size_t heads[] = {1, 1, LEASE_KEY_BYTES, ENV_KEY_BYTES_MAX - KEY_BYTES_MAX};
    size_t end = SEGMENT_FIRST_BYTES + SEGMENT_LATER_BYTES * prng_below(&prng, SEGMENTS_MAX);
    end -= heads[prng_below(&prng, TL_COUNT_OF(heads))];
    end += prng_below(&prng, 3) - 1;
    return TL_MIN(end, KEY_BYTES_MAX);
}

static struct buf *draw_key(void)
{
    static const uint8_t alphabet[] = {0, UINT8_MAX, 'k'};
    uint8_t key[KEY_BYTES_MAX];
    memset(key, alphabet[prng_below(&prng, sizeof alphabet)], sizeof key);
    for (uint64_t left = prng_below(&prng, 3); left > 0; left--) {
        size_t at = draw_length() - 1;
        key[at] = alphabet[prng_below(&prng, sizeof alphabet)];
    }
    return buf_copy(bytes_make(key, prng_below(&prng, 20) == 0 ? 1 : draw_length()));
}

static struct table *open_table(const char *path)
{
    const struct table_options options = {
        .dir = path, .group = GROUP, .map_bytes = MAP_BYTES, .readers_max = 4};
    struct table *opened = NULL;
    OK(table_open(&options, &opened, &fault));
    return opened;
}

static void begin(uint64_t seed)
{
    prng_init(&prng, seed);
    tmpdir_create(dir);
    tmpdir_create(copy_dir);
    table = open_table(dir);
    memtable = memtable_create(0);
    state = (struct group_state){.term = 1, .revision = 2, .formats = FORMATS_NEWEST};
    for (uint32_t i = 0; i < KEYS_COUNT; i++) keys[i] = draw_key();
    put_lease();
    write_randomly(1000000);
}

static void end(void)
{
    for (uint32_t i = 0; i < KEYS_COUNT; i++) buf_release(keys[i]);
    while (items_count > 0) change(buf_bytes(items[0].key), none);
    memtable_destroy(memtable);
    table_close(TL_TAKE(&table));
    tmpdir_destroy(dir);
    tmpdir_destroy(copy_dir);
}

TestSuite(long_keys, .timeout = 600);

/* ---- reads ---- */

static struct table_reader *begin_reading(struct table *read)
{
    struct table_reader *reader = NULL;
    raft_index index;
    OK(table_reader_create(read, &reader));
    OK(table_reader_begin(reader, &index, &fault));
    return reader;
}

static enum tl_err verify(struct table *read)
{
    struct table_reader *reader = begin_reading(read);
    struct table_totals totals;
    enum tl_err err = table_verify(reader, NULL, NULL, &totals, &fault);
    table_reader_destroy(reader);
    return err;
}

static void expect_walk(struct table_reader *reader, struct bytes start, bool is_reverse,
                        size_t steps_max)
{
    struct table_cursor cursor;
    OK(table_cursor_open(&cursor, reader, start, is_reverse, &fault));
    size_t at = lower_bound(start) - is_reverse; /* wraps around before the first item */
    for (; steps_max > 0 && cursor.is_found; steps_max--) {
        struct bytes key = cursor.env_key, value = cursor.value; /* must survive the next move */
        OK(table_cursor_next(&cursor, &fault));
        if (key.data[0] == ENV_KEY_META) continue;
        cr_assert(at < items_count && bytes_equal(key, buf_bytes(items[at].key)) &&
                  bytes_equal(value, buf_bytes(items[at].value)));
        at = is_reverse ? at - 1 : at + 1;
    }
    cr_assert(cursor.is_found || at >= items_count);
    table_cursor_close(&cursor);
}

static void expect_around(struct table_reader *reader, struct bytes env_key)
{
    const struct buf *expected = find(env_key);
    struct bytes value;
    cr_assert_eq(table_get_whole(reader, env_key, &value, &fault),
                 expected != NULL ? TL_OK : TL_ERR_NOT_FOUND, "%s", fault.reason);
    cr_assert(expected == NULL || bytes_equal(value, buf_bytes(expected)));
    expect_walk(reader, env_key, false, 2);
    expect_walk(reader, env_key, true, 2);
}

static void expect_map(struct table *read)
{
    struct table_reader *reader = begin_reading(read);
    expect_walk(reader, none, false, SIZE_MAX);
    expect_walk(reader, bytes_of("z"), true, SIZE_MAX);
    for (uint32_t i = 0; i < KEYS_COUNT; i++) {
        uint8_t space[ENV_KEY_BYTES_MAX];
        struct bytes key = buf_bytes(keys[i]);
        expect_around(reader, env_key_make(ENV_KEY_ROW, key, space));
        expect_around(reader, lease_key_make(LEASE_ID, key, space));
        expect_around(reader, expiry_key_make((struct expiry){.deadline_us = 255}, key, space));
    }
    table_reader_destroy(reader);
    OK(verify(read));
}

static void expect_copy(void)
{
    struct table *copy = open_table(copy_dir);
    expect_map(copy);
    table_close(copy);
}

static void copy_by_snapshot(void)
{
    const struct snapshot_cut_options cut = {
        .dir = dir, .group = GROUP, .chunk_limit = 20000, .is_begun = true};
    const struct snapshot_stage_options options = {
        .dir = copy_dir, .group = GROUP, .map_bytes = MAP_BYTES};
    struct snapshot *snapshot = NULL;
    struct snapshot_stage *stage = NULL;
    OK(snapshot_cut(&cut, begin_reading(table), &snapshot, &fault));
    for (uint32_t i = 0; i < snapshot_get_info(snapshot)->chunks_count; i++) {
        struct buf *chunk = NULL;
        OK(snapshot_read(snapshot, i, 0, &chunk, &fault));
        OK(i == 0 ? snapshot_stage_create(&options, buf_bytes(chunk), &stage, &fault)
                  : snapshot_stage_write(stage, buf_bytes(chunk), &fault));
        buf_release(chunk);
    }
    OK(snapshot_stage_finish(stage, &fault));
    snapshot_destroy(snapshot);
}

Test(long_keys, a_table_equals_a_sorted_map)
{
    for (uint64_t seed = 1; seed <= SEEDS_COUNT; seed++) {
        begin(seed);
        for (uint32_t round = 0; round < 4; round++) {
            write_randomly(round % 2 == 0 ? 100000 : 800000);
            expect_map(table);
        }
        copy_by_snapshot();
        expect_copy();
        for (uint32_t i = 0; i < KEYS_COUNT; i++) delete_row(buf_bytes(keys[i]));
        flush();
        expect_map(table); /* fails if a stub has outlived its children */
        end();
    }
}

/* ---- damage ---- */

/* Salvages the table, and checks that each row is either copied or reported. Returns the number of
 * rows that are reported. */
static uint32_t salvage_rows(void)
{
    struct table_salvage salvage;
    OK(table_salvage(dir, GROUP, copy_dir, &salvage, &fault));
    struct table *copy = open_table(copy_dir);
    OK(verify(copy));
    struct table_reader *reader = begin_reading(copy);
    uint32_t count = 0;
    for (size_t i = 0; i < state.rows_count; i++) {
        struct bytes key = buf_bytes(items[i].key), value;
        bool is_reported = key_ranges_have(&salvage.lost, key);
        bool is_copied = table_get_whole(reader, key, &value, &fault) == TL_OK;
        cr_assert(is_copied ? bytes_equal(value, buf_bytes(items[i].value)) : is_reported);
        count += is_reported;
    }
    table_reader_destroy(reader);
    table_close(copy);
    table_salvage_clear(&salvage);
    return count;
}

/* Writes a stub behind the table's back, or deletes it. */
static void edit_stub(struct bytes stub, bool is_added)
{
    uint8_t space[STUB_VALUE_BYTES];
    MDB_val key = {stub.count, (void *)(uintptr_t)stub.data};
    MDB_val value = {stub_encode(stub, space).count, space};
    MDB_env *env = NULL;
    MDB_txn *txn = NULL;
    MDB_dbi dbi = 0;
    table_close(table);
    cr_assert(mdb_env_create(&env) == 0 && mdb_env_open(env, dir, 0, 0600) == 0 &&
              mdb_txn_begin(env, NULL, 0, &txn) == 0 && mdb_dbi_open(txn, NULL, 0, &dbi) == 0);
    cr_assert_eq(is_added ? mdb_put(txn, dbi, &key, &value, 0) : mdb_del(txn, dbi, &key, NULL), 0);
    cr_assert_eq(mdb_txn_commit(txn), 0);
    mdb_env_close(env);
    table = open_table(dir);
}

Test(long_keys, wrong_stubs_are_found_and_rebuilt)
{
    uint8_t env_key[1 + KEY_BYTES_MAX];
    memset(env_key, ENV_KEY_ROW, sizeof env_key);
    struct key_segments segments;
    (void)key_segments_init(&segments, bytes_make(env_key, sizeof env_key));
    begin(1);
    for (uint32_t level = 0; level < 2; level++) {
        edit_stub(segments.keys[level], true);
        cr_assert_eq(verify(table), TL_ERR_CORRUPT);
        cr_assert_not_null(strstr(fault.reason, level == 0 ? "no children" : "reachable"), "%s",
                           fault.reason);
        edit_stub(segments.keys[level], false);
    }
    put_row(bytes_make(env_key, KEY_BYTES_MAX));
    flush();
    for (uint32_t level = 0; level < segments.stubs_count; level += 3) {
        edit_stub(segments.keys[level], false);
        cr_assert_eq(verify(table), TL_ERR_CORRUPT);
        cr_assert_eq(salvage_rows(), 0);
        edit_stub(segments.keys[level], true);
    }
    expect_copy();
    end();
}

enum part { PART_PAGE, PART_STORED_KEY, PART_ENV_KEY, PART_VALUE, PARTS_COUNT };

/* Returns the file offset of a byte in this part of a row's leaf item. */
static long offset_of(struct bytes env_key, enum part part)
{
    struct key_segments segments;
    struct bytes leaf = key_segments_init(&segments, env_key);
    struct lmdb_file file;
    OK(lmdb_file_open(dir, GROUP, &file, &fault));
    struct lmdb_walk walk = {.tree = file.version.main,
                             .seen = lmdb_pages_create(file.version.main.pages_count)};
    struct lmdb_item item;
    do {
        cr_assert(lmdb_walk_next(&walk, &item));
    } while (!bytes_equal(item.key, leaf));
    const uint8_t *places[] = {
        [PART_PAGE] = file.map + item.page * walk.tree.page_bytes + 13, /* the count of nodes */
        [PART_STORED_KEY] = item.key.data + prng_below(&prng, leaf.count),
        [PART_ENV_KEY] = item.value.data + LEAF_ITEM_HEAD_BYTES + env_key.count / 2,
        [PART_VALUE] = item.value.data + item.value.count - 1,
    };
    long offset = places[part] - file.map;
    lmdb_pages_destroy(&walk.seen);
    lmdb_file_close(&file);
    return offset;
}

static void flip(long offset)
{
    char path[TMPDIR_PATH_BYTES_MAX + 16];
    (void)snprintf(path, sizeof path, "%s/data.mdb", dir);
    FILE *file = fopen(path, "r+");
    cr_assert(file != NULL && fseek(file, offset, SEEK_SET) == 0);
    int byte = fgetc(file);
    cr_assert(fseek(file, offset, SEEK_SET) == 0 && fputc(byte ^ 0xff, file) != EOF);
    cr_assert_eq(fclose(file), 0);
}

Test(long_keys, damage_is_reported_in_the_ranges_of_stubs)
{
    begin(2);
    for (uint32_t i = 0; i < UNIT_SIZE(6, 2) * PARTS_COUNT; i++) {
        struct bytes key = none, value;
        while (!env_key_is_segmented(key))
            key = buf_bytes(items[prng_below(&prng, state.rows_count)].key);
        enum part part = (enum part)(i % PARTS_COUNT);
        long offset = offset_of(key, part);
        flip(offset);
        if (part != PART_PAGE) { /* LMDB may crash on a damaged page */
            struct table_reader *reader = begin_reading(table);
            cr_assert_eq(table_get_whole(reader, key, &value, &fault), TL_ERR_CORRUPT, "case %u",
                         i);
            table_reader_destroy(reader);
            cr_assert_eq(verify(table), TL_ERR_CORRUPT);
        }
        uint32_t count = salvage_rows();
        cr_assert(count >= 1 && count < (part == PART_VALUE ? 2 : state.rows_count),
                  "case %u: %u rows", i, count);
        flip(offset);
    }
    end();
}
