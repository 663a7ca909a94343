/* Tests that compare counts over the table and the memtables with a model, at the present and at
 * past revisions. */

#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "rows.h"
#include "src/store/env/lmdb_page.h"
#include "src/store/table/table_lmdb.h"
#include "src/store/view/view_internal.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/base/prng.h"
#include "trilith/store/revision_scan.h"
#include "trilith/store/scan.h"

#define KEYS_COUNT 3000u
#define LONG_GROUP_KEYS 5u /* this many long keys share a stub */
#define LONG_KEY_BYTES 600u
#define LARGE_VALUE_BYTES 5000u
#define ROUNDS_COUNT 400u

static char dir[TMPDIR_PATH_BYTES_MAX];
static struct table *table;
static struct views *views;
static struct view_reader *reader;
static struct history_pool pool;
static struct history *history;
static struct history *deletions;
static struct tl_fault fault;
static struct prng prng;
static uint32_t long_group_period; /* the distance between groups of long keys; 0 for none */
static bool is_oldest_in_table;    /* true if a flushed memtable is still in the view */
static uint32_t cut_period;        /* one in this many steps ends a slice; 0 for none */
static uint64_t cut_step;          /* the step that ends a slice in any case; 0 for none */
static uint64_t steps_count;

/* The model: the row of each key, which is NULL if the key is absent. */
static struct buf *rows[KEYS_COUNT];

static void begin(void)
{
    tmpdir_create(dir);
    const struct table_options options = {
        .dir = dir, .group = 1, .map_bytes = 256u << 20, .readers_max = 4};
    cr_assert_eq(table_open(&options, &table, &fault), TL_OK, "%s", fault.reason);
    views = views_create(table);
    cr_assert_eq(view_reader_create(views, &reader), TL_OK);
    pool = (struct history_pool){.base_bytes = 64u << 20, .block_bytes = 65536};
    history = history_create(&pool, 0);
    deletions = history_create(&pool, 0);
    prng_init(&prng, 1);
}

static void end(void)
{
    for (uint32_t i = 0; i < KEYS_COUNT; i++) buf_release(TL_TAKE(&rows[i]));
    history_destroy(history);
    history_destroy(deletions);
    view_reader_destroy(reader);
    views_destroy(views);
    table_close(table);
    tmpdir_destroy(dir);
}

TestSuite(view_count, .init = begin, .fini = end, .timeout = 600);

static uint32_t below(uint32_t limit)
{
    return (uint32_t)prng_below(&prng, limit);
}

/* Returns a key, which stays valid. The keys have the order of their numbers. */
static struct bytes key_of(uint32_t number)
{
    static char keys[KEYS_COUNT + 1][LONG_KEY_BYTES + 1];
    uint32_t group = number / LONG_GROUP_KEYS;
    bool is_long = long_group_period > 0 && group % long_group_period == 0;
    int count = snprintf(keys[number], sizeof keys[number], "k%04u%0*u", group,
                         is_long ? (int)LONG_KEY_BYTES - 5 : 1, number % LONG_GROUP_KEYS);
    return bytes_make(keys[number], (size_t)count);
}

/* ---- writes ---- */

static struct buf *row_create(uint64_t revision, const struct buf *previous)
{
    static const uint8_t zeros[LARGE_VALUE_BYTES];
    static uint8_t space[ROW_HEADER_BYTES + LARGE_VALUE_BYTES];
    struct bytes value = bytes_make(zeros, below(50) == 0 ? LARGE_VALUE_BYTES : below(100));
    struct bytes row = bytes_make(space, rows_bytes(value));
    rows_fill(space, revision, value);

    struct row_header header, old = {.create_revision = revision};
    cr_assert(row_decode(row, true, &header) == TL_OK &&
              (previous == NULL || row_decode(buf_bytes(previous), true, &old) == TL_OK));
    header.create_revision = old.create_revision;
    row_encode_head(&header, bytes_make(NULL, 0), space);
    return buf_copy(row);
}

/* Writes or deletes a row in the next entry, as apply does. */
static void change(uint32_t number, bool is_deletion)
{
    struct buf *previous = rows[number];
    if (is_deletion && previous == NULL) return;
    struct event event = {.revision = views_applied(views) + 1, .key = key_of(number)};
    rows[number] = is_deletion ? NULL : row_create(event.revision, previous);
    if (is_deletion) history_add(deletions, &event);
    if (!is_deletion) event.row = buf_bytes(rows[number]);
    if (previous != NULL) event.previous = buf_bytes(previous);
    history_add(history, &event);

    uint8_t space[ENV_KEY_BYTES_MAX];
    uint8_t *stored = memtable_put(views_active(views), event.revision,
                                   env_key_make(ENV_KEY_ROW, event.key, space), event.row.count,
                                   is_deletion ? 0 : event.previous.count, is_deletion);
    if (!is_deletion) memcpy(stored, event.row.data, event.row.count);
    buf_release(previous);
}

static void publish(void)
{
    raft_index index = views_applied(views) + 1;
    memtable_publish(views_active(views), index);
    views_publish(views, index);
}

static void freeze(void)
{
    struct group_state final = rows_final(views_applied(views));
    final.revision = final.index;
    views_freeze(views, &final, bytes_of("conf"));
}

/* Writes the oldest frozen memtable to the table, or drops it from the view if that is done. */
static void advance_flush(void)
{
    if (is_oldest_in_table) {
        views_flushed(views);
    } else {
        cr_assert_eq(table_flush(table, views_oldest_frozen(views), &fault), TL_OK);
    }
    is_oldest_in_table = !is_oldest_in_table;
}

static void flush(void)
{
    freeze();
    while (views_frozen_count(views) > 0) advance_flush();
}

/* Applies an entry that changes scattered or adjacent keys, and may freeze or flush a memtable. */
static void apply_random(void)
{
    uint32_t changes_count = below(20) == 0 ? below(KEYS_COUNT) : below(10);
    uint32_t first = below(KEYS_COUNT), deleted_thirds = below(3);
    bool is_scattered = below(2) == 0;
    for (uint32_t i = 0; i < changes_count; i++) {
        change(is_scattered ? below(KEYS_COUNT) : (first + i) % KEYS_COUNT,
               below(3) < deleted_thirds);
    }
    publish();
    if (below(30) == 0 && views_frozen_count(views) < VIEW_FROZEN_MAX) freeze();
    if (below(15) == 0 && views_frozen_count(views) > 0) advance_flush();
}

static void write_all(void)
{
    for (uint32_t i = 0; i < KEYS_COUNT; i++) change(i * 7 % KEYS_COUNT, false);
    publish();
}

/* ---- counts ---- */

static uint64_t count_in_model(uint32_t first, uint32_t limit)
{
    uint64_t count = 0;
    for (uint32_t i = first; i < limit; i++) count += rows[i] != NULL;
    return count;
}

static struct bytes end_of(uint32_t limit)
{
    return limit < KEYS_COUNT ? key_of(limit) : bytes_make(NULL, 0);
}

static bool is_time_up(void *context)
{
    (void)context;
    return ++steps_count == cut_step || (cut_period > 0 && below(cut_period) == 0);
}

static bool on_row(void *context, struct bytes key, struct bytes row)
{
    (void)key, (void)row;
    ++*(uint64_t *)context;
    return true;
}

static void on_skipped(void *context, uint64_t rows_count)
{
    *(uint64_t *)context += rows_count;
}

static raft_index begin_read(void)
{
    raft_index applied = 0;
    cr_assert_eq(view_begin(reader, &applied, &fault), TL_OK);
    return applied;
}

/* Counts the rows from `first` to before `limit` in pages, within the read that has begun. */
static uint64_t count_in_pages(uint32_t first, uint32_t limit)
{
    struct scan_page page = {.range = {.start = key_of(first), .end = end_of(limit)},
                             .rows_max = UINT32_MAX,
                             .bytes_max = SIZE_MAX,
                             .is_time_up = is_time_up};
    uint64_t count = 0;
    while (!page.is_last) {
        cr_assert_eq(scan_run(reader, &page, &fault), TL_OK, "%s", fault.reason);
        count += page.rows_count;
        page.range.after = bytes_make(page.next, page.next_bytes);
    }
    return count;
}

/* Counts the same rows at a revision, and applies entries between the slices. */
static uint64_t count_at(uint64_t revision, uint32_t first, uint32_t limit)
{
    uint64_t count = 0;
    struct revision_scan scan = {.start = key_of(first),
                                 .end = end_of(limit),
                                 .has_no_rows = true,
                                 .revision = revision,
                                 .on_row = on_row,
                                 .on_skipped = on_skipped,
                                 .is_time_up = is_time_up,
                                 .context = &count};
    for (bool is_done = false; !is_done;) {
        enum tl_err err =
            revision_scan_run(&scan, reader, history, deletions, begin_read(), &is_done, &fault);
        cr_assert_eq(err, TL_OK, "%s", fault.reason);
        view_end(reader);
        if (!is_done && cut_period > 0 && below(8) == 0) apply_random();
    }
    revision_scan_deinit(&scan);
    return count;
}

static void compare_random_counts(void)
{
    for (uint32_t round = 0; round < ROUNDS_COUNT; round++) {
        apply_random();
        uint32_t first = below(3) == 0 ? 0 : below(KEYS_COUNT);
        uint32_t limit = below(3) == 0 ? KEYS_COUNT : first + 1 + below(KEYS_COUNT - first);
        uint64_t expected = count_in_model(first, limit);
        cut_period = below(2) == 0 ? 0 : 2 + below(100);

        uint64_t revision = begin_read();
        cr_assert_eq(count_in_pages(first, limit), expected, "round %u", round);
        view_end(reader);
        for (uint32_t i = below(4); i > 0; i--) apply_random();
        cr_assert_eq(count_at(revision, first, limit), expected, "round %u", round);
    }
}

Test(view_count, counts_are_exact_across_the_table_and_the_memtables)
{
    compare_random_counts();
}

Test(view_count, counts_are_exact_with_a_few_long_keys)
{
    long_group_period = 50;
    compare_random_counts();
}

Test(view_count, counts_are_exact_with_many_long_keys)
{
    long_group_period = 2;
    compare_random_counts();
}

static void expect_few_steps(uint64_t revision, uint64_t expected)
{
    steps_count = 0;
    cr_assert_eq(count_at(revision, 0, KEYS_COUNT), expected);
    cr_assert_lt(steps_count, KEYS_COUNT / 8);
}

Test(view_count, a_count_does_not_visit_each_key)
{
    write_all();
    expect_few_steps(1, KEYS_COUNT);
    flush();
    expect_few_steps(1, KEYS_COUNT);

    /* Overwrites need no undoing, however many they are. */
    for (uint32_t i = 0; i < 3; i++) write_all();
    expect_few_steps(1, KEYS_COUNT);

    for (uint32_t i = 100; i < KEYS_COUNT; i += 2) change(i, true);
    publish();
    expect_few_steps(5, count_in_model(0, KEYS_COUNT));
    flush();
    write_all();
    expect_few_steps(5, 100 + (KEYS_COUNT - 100) / 2);

    /* The events are undone even if a slice has counted only one page. */
    cut_step = VIEW_KEYS_BEFORE_COUNT + 1;
    expect_few_steps(5, 100 + (KEYS_COUNT - 100) / 2);
}

Test(view_count, a_past_count_walks_the_rows_if_the_events_are_too_many_or_missing)
{
    for (uint32_t i = 0; i < KEYS_COUNT; i += 2) change(i, false);
    publish();
    for (uint32_t i = 0; i < 3; i++) write_all();
    cr_assert_eq(count_at(1, 0, KEYS_COUNT), KEYS_COUNT / 2);
    cr_assert_geq(steps_count, KEYS_COUNT);
    history_skip(history, 4);
    cr_assert_eq(count_at(1, 0, KEYS_COUNT), KEYS_COUNT / 2);
}

Test(view_count, a_slice_undoes_a_bounded_number_of_events)
{
    write_all();
    flush();
    change(KEYS_COUNT - 1, true);
    for (uint32_t i = 0; i < 32768; i++) change(0, false);
    publish();
    cut_step = VIEW_KEYS_BEFORE_COUNT + 1;
    cr_assert_eq(count_at(1, 1, KEYS_COUNT), KEYS_COUNT - 1);
    cr_assert_geq(steps_count, KEYS_COUNT);
}

Test(view_count, a_count_ignores_entries_after_the_start_of_its_read)
{
    write_all();
    (void)begin_read();
    change(KEYS_COUNT / 2, true);
    publish();
    cr_assert_eq(count_in_pages(0, KEYS_COUNT), KEYS_COUNT);
    view_end(reader);
}

Test(view_count, a_count_ignores_the_tree_of_another_commit)
{
    write_all();
    flush();
    change(KEYS_COUNT / 2, true);
    publish();
    freeze();
    (void)begin_read();
    advance_flush();

    /* A flush may commit between the start of a transaction and the reading of the root. */
    struct lmdb_tree *tree = &view_reader_table(reader)->tree;
    tree->root = table->root;
    tree->pages_count = table->file_bytes / table->page_bytes;
    cr_assert_eq(count_in_pages(0, KEYS_COUNT), KEYS_COUNT - 1);
    view_end(reader);
    advance_flush();
}

Test(view_count, a_count_stops_before_a_leaf_with_wrong_bounds)
{
    write_all();
    flush();
    (void)begin_read();
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct table_cursor cursor;
    struct bytes start = env_key_make(ENV_KEY_ROW, key_of(KEYS_COUNT / 2), space);
    cr_assert_eq(table_cursor_open(&cursor, view_reader_table(reader), start, false, &fault),
                 TL_OK);
    const uint8_t *map = cursor.reader->tree.map;
    size_t leaf_at = (size_t)(cursor.env_key.data - map) / table->page_bytes * table->page_bytes;
    table_cursor_close(&cursor);

    /* The leaf now seems to have more nodes than can fit. */
    char path[sizeof dir + 16];
    (void)snprintf(path, sizeof path, "%s/data.mdb", dir);
    int fd = open(path, O_WRONLY);
    cr_assert_geq(fd, 0);
    const uint16_t lower = (uint16_t)(native_u16(map + leaf_at + PAGE_UPPER_AT) + 2);
    cr_assert_eq(pwrite(fd, &lower, sizeof lower, (off_t)(leaf_at + PAGE_LOWER_AT)), 2);
    cr_assert_eq(close(fd), 0);

    struct view_count count = {.after = key_of(0), .is_time_up = is_time_up};
    cr_assert_eq(view_count(reader, &count, &fault), TL_OK);
    cr_assert_lt(count.rows_count, KEYS_COUNT / 2);
    cr_assert(bytes_equal(count.last, key_of((uint32_t)count.rows_count)));
    view_end(reader);
}
