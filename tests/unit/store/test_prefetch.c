/* Tests that prefetching and read-ahead request each page before it is read. madvise() is replaced
 * by a function that records the requested pages. */

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "rows.h"
#include "src/store/table/table_internal.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/base/prng.h"
#include "trilith/store/scan.h"

#define ROWS_COUNT 6000u
#define PAGES_MAX 65536u

static char dir[TMPDIR_PATH_BYTES_MAX];
static struct table *table;
static struct views *views;
static struct table_reader *reader;
static struct lmdb_tree tree;
static struct tl_fault fault;
static bool is_requested[PAGES_MAX];
static uint32_t requested_count; /* the number of distinct pages requested with madvise() */

int __wrap_madvise(void *address, size_t bytes, int advice);
int __wrap_madvise(void *address, size_t bytes, int advice)
{
    (void)advice;
    uintptr_t offset = (uintptr_t)address - (uintptr_t)tree.map;
    size_t memory_page_bytes = (size_t)sysconf(_SC_PAGESIZE);
    cr_assert_eq((uintptr_t)address % memory_page_bytes, 0);
    /* Ignore addresses outside the table's mapped file, which belong to memtable values. */
    if (offset >= tree.pages_count * tree.page_bytes) return 0;
    cr_assert_leq(offset + bytes, tree.pages_count * tree.page_bytes);
    for (size_t page = offset / tree.page_bytes; page * tree.page_bytes < offset + bytes; page++) {
        /* A memory page counts once, even if it holds several pages of the file. */
        bool is_first = page * tree.page_bytes % memory_page_bytes == 0;
        requested_count += is_first && !is_requested[page];
        is_requested[page] = true;
    }
    return 0;
}

static void forget_requests(void)
{
    memset(is_requested, 0, sizeof is_requested);
    requested_count = 0;
}

static bool was_requested(struct bytes bytes)
{
    size_t offset = (size_t)(bytes.data - tree.map);
    for (size_t page = offset / tree.page_bytes; page * tree.page_bytes < offset + bytes.count;
         page++) {
        if (!is_requested[page]) return false;
    }
    return true;
}

/* Returns the LMDB key of a row in a static buffer. The keys are long so that the B-tree is
 * deep. */
static struct bytes key_of(uint32_t number)
{
    static char key[128];
    (void)snprintf(key, sizeof key, "r%06u%0100u", number, 0u);
    return bytes_of(key);
}

static void apply_row(struct bytes env_key, struct bytes value, bool is_deletion)
{
    raft_index index = views_applied(views) + 1;
    struct memtable *active = views_active(views);
    size_t bytes = is_deletion ? 0 : rows_bytes(value);
    uint8_t *row = memtable_put(active, index, env_key, bytes, 0, is_deletion);
    if (!is_deletion) rows_fill(row, index, value);
    memtable_publish(active, index);
    views_publish(views, index);
}

/* Writes the rows with even numbers in several flushes, so that the leaves are not in key order.
 * Every 40th row needs overflow pages. */
static void setup(void)
{
    static const uint8_t value[30000];
    tmpdir_create(dir);
    struct table_options options = {
        .dir = dir, .group = 1, .map_bytes = 128u * 1024u * 1024u, .readers_max = 8};
    cr_assert_eq(table_open(&options, &table, &fault), TL_OK, "%s", fault.reason);
    views = views_create(table);
    for (uint32_t i = 0; i < ROWS_COUNT; i++) {
        uint32_t row = i * 7919 % ROWS_COUNT;
        apply_row(key_of(2 * row), bytes_make(value, row % 40 == 0 ? sizeof value : 400), false);
        if (i % 1000 != 999) continue;
        struct group_state final = rows_final(views_applied(views));
        views_freeze(views, &final, bytes_of("conf"));
        cr_assert_eq(table_flush(table, views_oldest_frozen(views), &fault), TL_OK);
        views_flushed(views);
    }
    raft_index index;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    tree = *table_reader_tree(reader);
    cr_assert_lt(tree.pages_count, PAGES_MAX);
    forget_requests();
}

static void teardown(void)
{
    table_reader_destroy(TL_TAKE(&reader));
    views_destroy(TL_TAKE(&views));
    table_close(TL_TAKE(&table));
    tmpdir_destroy(dir);
}

TestSuite(prefetch, .init = setup, .fini = teardown, .timeout = 600);

static struct bytes row_of(uint32_t number)
{
    struct bytes row;
    cr_assert_eq(table_get(reader, key_of(number), &row, &fault), TL_OK);
    return row;
}

Test(prefetch, a_search_requests_its_path_and_its_value_or_both_neighbours)
{
    for (uint32_t number = 0; number < 2 * ROWS_COUNT - 1; number++) {
        forget_requests();
        struct lmdb_search search = {
            .tree = &tree, .key = key_of(number), .value_bytes_max = SIZE_MAX};
        lmdb_tree_prefetch(&search, 1);
        cr_assert_geq(search.path.depth, 3);
        if (number % 2 == 0) {
            cr_assert(was_requested(row_of(number)), "row %u", number);
            cr_assert_leq(requested_count,
                          search.path.depth + row_of(number).count / tree.page_bytes);
            continue;
        }
        /* A neighbouring row's large value is prefetched only if that row is in the same leaf
         * page. */
        for (uint32_t neighbour = number - 1; neighbour <= number + 1; neighbour += 2)
            cr_assert(neighbour % 80 == 0 || was_requested(row_of(neighbour)), "row %u", number);
        cr_assert_leq(requested_count, search.path.depth + 2);
    }
}

Test(prefetch, a_cursor_requests_all_pages_but_its_first_leaves_in_both_directions)
{
    for (int is_reverse = 0; is_reverse < 2; is_reverse++) {
        forget_requests();
        struct table_cursor cursor;
        struct bytes start = bytes_of(is_reverse ? "s" : "r");
        cr_assert_eq(table_cursor_open(&cursor, reader, start, is_reverse, &fault), TL_OK);
        for (uint32_t i = 0; i < ROWS_COUNT; i++) {
            bool is_large = cursor.value.count > tree.page_bytes;
            cr_assert((i < 50 && !is_large) || was_requested(cursor.value), "item %u", i);
            cr_assert_leq(requested_count, 16 + i, "too much is requested at item %u", i);
            cr_assert_eq(table_cursor_next(&cursor, &fault), TL_OK);
        }
        table_cursor_close(&cursor);
    }
}

/* Prefetches the rows of a scan request, and returns the number of items read. */
static uint32_t prefetch_page(const struct scan_page *page)
{
    struct prefetch *prefetch = prefetch_create();
    cr_assert(prefetch_select(prefetch, views));
    (void)prefetch_begin_unit(prefetch);
    scan_prefetch(page, prefetch);
    prefetch_run(prefetch);
    uint32_t count = prefetch_items_count(prefetch, 0);
    prefetch_destroy(prefetch);
    return count;
}

static void ignore_row(void *context, struct bytes key, const struct row_header *header,
                       struct bytes value)
{
    (void)context, (void)key, (void)header, (void)value;
}

Test(prefetch, a_scan_is_prefetched_up_to_its_limits_without_counting_deleted_rows)
{
    for (uint32_t row = 0; row < 200; row++) apply_row(key_of(2 * row), bytes_of(""), true);
    struct scan_page page = {.rows_max = 300, .bytes_max = SIZE_MAX, .on_row = ignore_row};
    cr_assert_eq(prefetch_page(&page), 300);
    for (uint32_t row = 200; row < 500; row++) cr_assert(was_requested(row_of(2 * row)));
    cr_assert(!was_requested(row_of(2 * 1500)));

    page.bytes_max = 1000; /* Limit the scan to fewer bytes than its first row has. */
    cr_assert_eq(prefetch_page(&page), 1);

    forget_requests();
    page = (struct scan_page){.range = {.prefix = bytes_of("00100"), .is_reverse = true},
                              .rows_max = 1000,
                              .bytes_max = SIZE_MAX};
    cr_assert_eq(prefetch_page(&page), PREFETCH_UNLIMITED);
    cr_assert_leq(requested_count, 8, "the end of the range does not limit the requests");
}

Test(prefetch, a_unit_is_limited_and_large_units_are_deferred_once_much_has_been_read)
{
    const struct prefetch_range all = {.items_max = UINT32_MAX, .bytes_max = SIZE_MAX};
    struct prefetch *prefetch = prefetch_create();
    cr_assert(prefetch_select(prefetch, views));
    for (uint32_t unit = 0; unit < 3; unit++) {
        cr_assert_eq(prefetch_begin_unit(prefetch), unit);
        prefetch_add_rows(prefetch, all); /* Prefetch all rows of the table, which take 7 MB. */
    }
    uint32_t large = prefetch_begin_unit(prefetch);
    prefetch_add_key(prefetch, key_of(80));
    uint32_t small = prefetch_begin_unit(prefetch);
    prefetch_add_key(prefetch, key_of(82));
    prefetch_run(prefetch);
    cr_assert_lt(prefetch_items_count(prefetch, 0), ROWS_COUNT);
    cr_assert(!prefetch_is_deferred(prefetch, 0) && !prefetch_is_deferred(prefetch, 1));
    cr_assert(prefetch_is_deferred(prefetch, 2) && prefetch_is_deferred(prefetch, large));
    cr_assert(!prefetch_is_deferred(prefetch, small));
    prefetch_destroy(prefetch);
}

Test(prefetch, a_walk_continues_with_the_headers_beyond_its_limit_of_values)
{
    const struct prefetch_range range = {
        .items_max = ROWS_COUNT, .bytes_max = 100'000, .headers_bytes_max = SIZE_MAX};
    struct prefetch *prefetch = prefetch_create();
    cr_assert(prefetch_select(prefetch, views));
    (void)prefetch_begin_unit(prefetch);
    prefetch_enlarge_unit(prefetch);
    prefetch_add_rows(prefetch, range);
    prefetch_run(prefetch);
    cr_assert_eq(prefetch_items_count(prefetch, 0), PREFETCH_UNLIMITED);
    prefetch_destroy(prefetch);

    cr_assert(was_requested(row_of(0)) && was_requested(row_of(2 * (ROWS_COUNT - 1))));
}

/* The test searches a damaged copy of the table. The copy is allocated with its exact size, so that
 * AddressSanitizer detects any access outside it. */
Test(prefetch, damaged_pages_end_a_search)
{
    size_t bytes = tree.pages_count * tree.page_bytes;
    uint8_t *copy = aligned_alloc((size_t)sysconf(_SC_PAGESIZE), bytes);
    memcpy(copy, tree.map, bytes);
    tree.map = copy;
    struct prng prng;
    prng_init(&prng, 1);
    uint32_t misnumbered_count = 0;
    for (uint32_t round = 0; round < 20000; round++) {
        struct lmdb_search search = {.tree = &tree,
                                     .key = key_of((uint32_t)prng_below(&prng, 2 * ROWS_COUNT)),
                                     .end = bytes_of(round % 2 == 0 ? "s" : "r"),
                                     .is_reverse = round % 2 == 1,
                                     .items_count = 300,
                                     .value_bytes_max = SIZE_MAX};
        lmdb_tree_prefetch(&search, 1);
        cr_assert_geq(search.path.depth, 3, "round %u", round);
        size_t at = (size_t)(search.path.pages[prng_below(&prng, search.path.depth)] - copy);
        uint8_t *page = copy + at;
        uint8_t *saved = memcpy(malloc(tree.page_bytes), page, tree.page_bytes);
        for (uint32_t i = 0; i < 1 + round % 200; i++) {
            uint64_t span = i % 2 == 0 ? tree.page_bytes : 64;
            page[prng_below(&prng, span)] = (uint8_t)prng_below(&prng, 256);
        }
        lmdb_tree_prefetch(&search, 1);

        /* A page begins with its own number. Another number ends the search without a path. */
        bool is_misnumbered = memcmp(page, saved, sizeof(uint64_t)) != 0;
        misnumbered_count += is_misnumbered;
        if (is_misnumbered) cr_assert_eq(search.path.depth, 0, "round %u", round);
        memcpy(page, saved, tree.page_bytes);
        free(saved);
    }
    cr_assert_gt(misnumbered_count, 1000);
    free(copy);
}
