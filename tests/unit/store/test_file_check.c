/* Tests of the structural check of a table's LMDB file, and of lookups in a damaged file. Comparing
 * cached pages with the disk is tested in tests/system/storage/test_disk_damage.py. */

#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "full_table.h"
#include "src/store/env/lmdb_page.h"
#include "src/store/env/lmdb_walk.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/store/file_check.h"

static struct full_table content = {
    .rows_count = 1000, .records_count = 20, .value_bytes = 300, .index = 77};

static char dir[TMPDIR_PATH_BYTES_MAX];
static struct table *table;
static struct lmdb_file file;
static size_t page_bytes;
static int fd;
static struct tl_fault fault;

/* Creates the test table, and overwrites its rows so that the LMDB file has free pages. */
static void setup(void)
{
    tmpdir_create(dir);
    table = full_table_open(dir, &content);
    content.index *= 2;
    content.salt++;
    full_table_fill(table, &content);
    cr_assert_eq(lmdb_file_open(dir, FULL_TABLE_GROUP, &file, &fault), TL_OK);
    page_bytes = file.version.main.page_bytes;
    char path[sizeof dir + 16];
    (void)snprintf(path, sizeof path, "%s/data.mdb", dir);
    fd = open(path, O_RDWR);
}

static void teardown(void)
{
    close(fd);
    lmdb_file_close(&file);
    table_close(TL_TAKE(&table));
    tmpdir_destroy(dir);
}

TestSuite(file_check, .init = setup, .fini = teardown, .timeout = 600);

static void overwrite(const uint8_t *at, const void *bytes, size_t count)
{
    cr_assert_eq(pwrite(fd, bytes, count, at - file.map), (ssize_t)count);
}

static enum tl_err check_structure(void)
{
    struct file_check *check = NULL;
    cr_assert_eq(file_check_begin(dir, FULL_TABLE_GROUP, &check, &fault), TL_OK);
    enum tl_err err = TL_OK;
    for (bool is_done = false; err == TL_OK && !is_done;) {
        err = file_check_walk(check, 100, UINT64_MAX, &is_done, &fault);
    }
    file_check_end(check);
    cr_assert_eq(file_check_offline(dir, FULL_TABLE_GROUP, &fault), err);
    return err;
}

/* Walks an LMDB B-tree, asserts that it has no defects, and returns its last item. */
static struct lmdb_item walk_all(struct lmdb_tree tree, struct lmdb_pages seen)
{
    struct lmdb_walk walk = {.tree = tree, .seen = seen};
    struct lmdb_item last = {};
    for (struct lmdb_item item; lmdb_walk_next(&walk, &item); last = item) {
        cr_assert_null(item.defect, "%s", item.defect);
    }
    return last;
}

Test(file_check, a_zeroed_header_is_found_exactly_in_the_pages_that_are_in_use)
{
    cr_assert_eq(check_structure(), TL_OK, "%s", fault.reason);
    struct lmdb_pages used = lmdb_pages_create(file.version.main.pages_count);
    (void)walk_all(file.version.main, used);
    (void)walk_all(file.version.free, used);
    uint32_t counts[2] = {0, 0};
    for (uint64_t number = META_PAGES_COUNT; number < file.version.main.pages_count; number++) {
        const uint8_t *page = file.map + number * page_bytes;
        /* Skip the later pages of a large value, which have no header. */
        if (native_u64(page) != number) continue;
        uint8_t header[PAGE_HEADER_BYTES];
        memcpy(header, page, sizeof header);
        overwrite(page, (uint8_t[sizeof header]){}, sizeof header);
        bool is_used = lmdb_pages_has(used, number);
        cr_assert_eq(check_structure(), is_used ? TL_ERR_CORRUPT : TL_OK, "page %lu", number);
        overwrite(page, header, sizeof header);
        counts[is_used]++;
    }
    cr_assert(counts[0] > 0 && counts[1] > 0);
    lmdb_pages_destroy(&used);
}

Test(file_check, a_flipped_bit_in_the_number_of_a_page_is_found_and_loses_no_item)
{
    const struct lmdb_tree *tree = &file.version.main;
    uint64_t number = tree->root ^ 4;
    overwrite(file.map + tree->root * page_bytes, &number, sizeof number);
    cr_assert_eq(check_structure(), TL_ERR_CORRUPT);
    struct lmdb_walk walk = {.tree = *tree, .seen = lmdb_pages_create(tree->pages_count)};
    uint64_t count = 0;
    for (struct lmdb_item item; lmdb_walk_next(&walk, &item);) count += item.value.data != NULL;
    cr_assert_eq(count, tree->items_count);
    lmdb_pages_destroy(&walk.seen);
}

Test(file_check, a_page_in_use_on_the_free_list_is_found)
{
    struct lmdb_pages seen = lmdb_pages_create(file.version.main.pages_count);
    struct lmdb_item list = walk_all(file.version.free, seen);
    overwrite(list.value.data + sizeof(uint64_t), &file.version.main.root, sizeof(uint64_t));
    cr_assert_eq(check_structure(), TL_ERR_CORRUPT);
    cr_assert_not_null(strstr(fault.reason, "is on the free list"), "%s", fault.reason);
    lmdb_pages_destroy(&seen);
}

Test(file_check, no_key_seems_absent_when_a_branch_page_names_another_leaf)
{
    const struct lmdb_tree *tree = &file.version.main;
    const uint8_t *branch = page_at(tree, tree->root);
    while (!page_is_leaf(page_at(tree, page_child_at(tree, branch, 0)))) {
        branch = page_at(tree, page_child_at(tree, branch, 0));
    }
    uint32_t count = page_nodes_count(branch);
    uint32_t lost = count / 2;
    const uint8_t *node = page_node_at(tree, branch, lost).key.data - NODE_HEADER_BYTES;
    struct bytes key = page_node_at(tree, page_at(tree, page_child_at(tree, branch, lost)), 1).key;
    struct table_reader *reader = NULL;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    for (uint32_t other = 0; other < count; other++) {
        if (other == lost) continue;
        uint32_t number = (uint32_t)page_child_at(tree, branch, other);
        overwrite(node, &number, sizeof number);
        raft_index index;
        struct bytes value;
        cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
        cr_assert_eq(table_get(reader, key, &value, &fault), TL_ERR_CORRUPT, "child %u", other);
        cr_assert_eq(check_structure(), TL_ERR_CORRUPT);
    }
    table_reader_destroy(reader);
}
