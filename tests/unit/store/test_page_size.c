/* Tests of tables whose pages are larger than 4 KiB, as earlier versions have created them. */

#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

#include "large_pages.h"
#include "rows.h"
#include "src/store/env/lmdb_page.h"
#include "src/store/table/table_internal.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/store/view.h"

#define PAGE_BYTES 32768u

static char dir[TMPDIR_PATH_BYTES_MAX];
static struct tl_fault fault;

static void setup(void)
{
    tmpdir_create(dir);
    large_pages_set(PAGE_BYTES);
}

static void teardown(void)
{
    tmpdir_destroy(dir);
}

TestSuite(page_size, .init = setup, .fini = teardown, .timeout = 600);

static struct table *open_table(size_t map_bytes)
{
    const struct table_options options = {
        .dir = dir, .group = 1, .map_bytes = map_bytes, .readers_max = 8};
    struct table *table = NULL;
    cr_assert_eq(table_open(&options, &table, &fault), TL_OK, "%s", fault.reason);
    return table;
}

/* Flushes every step-th row below `end`, and returns the estimated size of that flush. */
static uint64_t flush_rows(struct table *table, uint32_t end, uint32_t step)
{
    struct views *views = views_create(table);
    struct memtable *memtable = views_active(views);
    const struct group_state final = rows_final(table_state(table)->index + 1);
    for (uint32_t i = 0; i < end; i += step) {
        char key[16];
        (void)snprintf(key, sizeof key, "r%06u", i);
        rows_put(memtable, final.index, key, bytes_of("value"));
    }
    memtable_publish(memtable, final.index);
    views_publish(views, final.index);
    views_freeze(views, &final, bytes_of("conf"));

    uint64_t bytes = memtable_pages(memtable) * MEMTABLE_PAGE_BYTES;
    cr_assert_eq(table_flush(table, memtable, &fault), TL_OK, "%s", fault.reason);
    views_destroy(views);
    return bytes;
}

/* The kernel aligns a map below 2 MiB only to a memory page. Each round occupies the last page of
 * its map, so that the next map has another address. */
Test(page_size, a_table_opens_at_any_address)
{
    const size_t map_bytes = 1u << 20, memory_page_bytes = (size_t)sysconf(_SC_PAGESIZE);
    uint32_t unaligned_count = 0;
    for (uint32_t round = 0; round < 16; round++) {
        struct table *table = open_table(map_bytes);
        if (round == 1) (void)flush_rows(table, 2000, 2);

        struct table_reader *reader;
        raft_index index;
        struct bytes row;
        cr_assert_eq(table_reader_create(table, &reader), TL_OK);
        cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
        const struct lmdb_tree tree = *table_reader_tree(reader);
        cr_assert_eq(tree.page_bytes, PAGE_BYTES);
        cr_assert_not_null(page_at(&tree, tree.root));
        cr_assert_eq(table_get(reader, bytes_of("r001001"), &row, &fault), TL_ERR_NOT_FOUND);
        table_reader_destroy(reader);
        table_close(table);

        unaligned_count += (uintptr_t)tree.map % PAGE_BYTES != 0;
        void *last = (void *)((uintptr_t)tree.map + map_bytes - memory_page_bytes);
        (void)mmap(last, memory_page_bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    }
    cr_assert(unaligned_count > 0 || memory_page_bytes >= PAGE_BYTES);
}

Test(page_size, the_estimate_of_a_flush_counts_whole_pages)
{
    struct table *table = open_table(64u << 20);
    (void)flush_rows(table, 60000, 1);

    uint64_t before_bytes = table_file_bytes(table);
    uint64_t estimated_bytes = flush_rows(table, 60000, 1500);
    uint64_t written_bytes = table_file_bytes(table) - before_bytes;
    cr_assert_gt(estimated_bytes, written_bytes * 3 / 4);
    cr_assert_lt(estimated_bytes, written_bytes * 5 / 4);
    table_close(table);
}
