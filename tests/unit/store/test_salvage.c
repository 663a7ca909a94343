/* Tests of the building blocks for salvaging damaged data: sets of key ranges, and a B-tree walk
 * over unreadable pages. tests/system/backups/test_salvage.py tests whole data directories. */

#include <sys/mman.h>
#include <unistd.h>

#include "full_table.h"
#include "src/store/env/lmdb_page.h"
#include "src/store/env/lmdb_walk.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/store/key_ranges.h"

TestSuite(salvage, .timeout = 600);

static struct bytes key_of(uint32_t number, uint8_t out_key[5])
{
    out_key[0] = ENV_KEY_ROW;
    put_u32_be(out_key + 1, number);
    return bytes_make(out_key, 5);
}

Test(salvage, a_full_set_of_ranges_keeps_all_its_keys)
{
    struct key_ranges ranges = {};
    uint8_t key[5];
    for (uint32_t i = 0; i <= KEY_RANGES_MAX; i++) key_ranges_add_key(&ranges, key_of(2 * i, key));
    cr_assert_leq(ranges.count, KEY_RANGES_MAX);
    for (uint32_t i = 0; i <= KEY_RANGES_MAX; i++) {
        cr_assert(key_ranges_have(&ranges, key_of(2 * i, key)));
    }
    cr_assert_not(key_ranges_have(&ranges, key_of(3, key)));
    key_ranges_clear(&ranges);
}

/* The test simulates a bad sector by mapping past the end of a file, which also raises SIGBUS.
 * Read-ahead touches the bad page before the tree walk does. */
Test(salvage, a_walk_continues_after_an_unreadable_branch_page)
{
    char dir[TMPDIR_PATH_BYTES_MAX];
    tmpdir_create(dir);
    struct full_table content = {.rows_count = 8000, .value_bytes = 1000, .index = 77};
    table_close(full_table_open(dir, &content));
    struct lmdb_file file;
    struct tl_fault fault;
    cr_assert_eq(lmdb_file_open(dir, FULL_TABLE_GROUP, &file, &fault), TL_OK);
    const struct lmdb_tree *tree = &file.version.main;
    const uint8_t *branch = page_at(tree, page_child_at(tree, page_at(tree, tree->root), 2));
    cr_assert_eq(madvise(NULL, 0, MADV_POPULATE_READ), 0, "the test needs Linux 5.14");
    int empty = memfd_create("empty", 0);
    /* A large memory page has other pages of the file too, which become unreadable as well. */
    size_t bytes = (size_t)sysconf(_SC_PAGESIZE);
    void *at = (void *)((uintptr_t)branch / bytes * bytes);
    cr_assert_eq(mmap(at, bytes, PROT_READ, MAP_SHARED | MAP_FIXED, empty, 0), at);

    struct lmdb_walk walk = {.tree = *tree, .seen = lmdb_pages_create(tree->pages_count)};
    struct lmdb_item item;
    uint32_t gaps_count = 0, later_count = 0;
    while (lmdb_walk_next(&walk, &item)) {
        later_count += gaps_count;
        gaps_count += item.key.data == NULL;
    }
    cr_assert(gaps_count >= 1 && gaps_count <= bytes / tree->page_bytes);
    cr_assert_gt(later_count, 0);
    lmdb_pages_destroy(&walk.seen);
    close(empty);
    lmdb_file_close(&file);
    tmpdir_destroy(dir);
}
