/* lmdb_walk.c - reads the items of an LMDB file that may be damaged. */

#include "lmdb_walk.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lmdb_page.h"
#include "trilith/base/alloc.h"

/* ---- sets of pages ---- */

struct lmdb_pages lmdb_pages_create(uint64_t pages_count)
{
    return (struct lmdb_pages){.bits = xcalloc(pages_count / 8 + 1, 1)};
}

void lmdb_pages_destroy(struct lmdb_pages *pages)
{
    free(TL_TAKE(&pages->bits));
}

bool lmdb_pages_has(struct lmdb_pages pages, uint64_t number)
{
    return (pages.bits[number / 8] >> number % 8 & 1) != 0;
}

void lmdb_pages_add(struct lmdb_pages pages, uint64_t number)
{
    pages.bits[number / 8] |= (uint8_t)(1u << number % 8);
}

bool lmdb_pages_find_common(struct lmdb_pages one, struct lmdb_pages other, uint64_t pages_count,
                            uint64_t *out_number)
{
    for (uint64_t i = 0; i <= pages_count / 8; i++) {
        unsigned common = one.bits[i] & other.bits[i];
        if (common == 0) continue;
        *out_number = i * 8 + (unsigned)__builtin_ctz(common);
        return true;
    }
    return false;
}

/* ---- versions ---- */

/* Returns the tree that a tree record describes, in the same file as `other`. */
static struct lmdb_tree tree_of_record(const struct lmdb_tree *other, const uint8_t *record)
{
    struct lmdb_tree tree = *other;
    uint64_t root = native_u64(record + TREE_ROOT_AT);
    tree.root = root == TREE_ROOT_NONE ? PAGE_NONE : root;
    tree.items_count = native_u64(record + TREE_ITEMS_AT);
    tree.has_integer_keys = (native_u16(record + TREE_FLAGS_AT) & MDB_INTEGERKEY) != 0;
    return tree;
}

struct lmdb_version lmdb_version_of(const uint8_t *map, size_t map_bytes, const uint8_t *meta)
{
    struct lmdb_tree file = {
        .map = map, .page_bytes = native_u32(meta + META_FREE_AT), .may_be_unreadable = true};
    file.pages_count =
        TL_MIN(native_u64(meta + META_LAST_PAGE_AT) + 1, map_bytes / file.page_bytes);
    return (struct lmdb_version){.txn_id = native_u64(meta + META_TXN_ID_AT),
                                 .last_page = native_u64(meta + META_LAST_PAGE_AT),
                                 .main = tree_of_record(&file, meta + META_MAIN_AT),
                                 .free = tree_of_record(&file, meta + META_FREE_AT)};
}

bool lmdb_item_tree(const struct lmdb_tree *main, const struct lmdb_item *item,
                    struct lmdb_tree *out_tree)
{
    if (!item->is_tree || item->value.data == NULL || item->value.count != TREE_BYTES) return false;
    *out_tree = tree_of_record(main, item->value.data);
    return true;
}

/* Returns the meta page at an offset of the file, or NULL if it has a defect. */
static const uint8_t *meta_at(const struct lmdb_file *file, size_t offset)
{
    if (offset + META_BYTES > file->bytes) return NULL;
    const uint8_t *page = file->map + offset;
    if (!lmdb_is_readable(page, META_BYTES) || lmdb_meta_defect(page) != NULL) return NULL;
    return offset == 0 || offset == native_u32(page + META_FREE_AT) ? page : NULL;
}

static bool has_usable_roots(const uint8_t *meta)
{
    return meta != NULL && lmdb_roots_defect(meta) == NULL;
}

/* Sets the version and the defect of a file. Returns false if neither meta page is usable. */
static bool choose_version(struct lmdb_file *file)
{
    const uint8_t *first = meta_at(file, 0);
    const uint8_t *second = NULL;
    for (size_t at = PAGE_BYTES_MIN; second == NULL && at <= PAGE_BYTES_MAX; at *= 2) {
        second = meta_at(file, at);
    }
    bool has_both = first != NULL && second != NULL;
    file->defect =
        has_both ? lmdb_metas_defect(first, second, file->bytes) : "a meta page is malformed";

    if (!has_usable_roots(first)) first = NULL;
    if (!has_usable_roots(second)) second = NULL;
    const uint8_t *newer = first;
    if (first == NULL || (second != NULL && native_u64(second + META_TXN_ID_AT) >
                                                native_u64(first + META_TXN_ID_AT))) {
        newer = second;
    }
    if (newer == NULL) return false;
    file->version = lmdb_version_of(file->map, file->bytes, newer);
    return true;
}

/* Maps a whole file. Returns 0 or an errno. */
static int map_file(const char *path, struct lmdb_file *file)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return errno;
    struct stat status;
    int error = fstat(fd, &status) == 0 ? 0 : errno;
    if (error == 0 && status.st_size > 0) {
        void *map = mmap(NULL, (size_t)status.st_size, PROT_READ, MAP_SHARED, fd, 0);
        if (map == MAP_FAILED) {
            error = errno;
        } else {
            *file = (struct lmdb_file){.map = map, .bytes = (size_t)status.st_size};
        }
    }
    (void)close(fd); /* nothing was written */
    return error;
}

enum tl_err lmdb_file_open(const char *dir, uint32_t group, struct lmdb_file *out_file,
                           struct tl_fault *out_fault)
{
    char path[PATH_MAX];
    int length = snprintf(path, sizeof path, "%s/data.mdb", dir);
    *out_file = (struct lmdb_file){};
    int error = length > 0 && length < PATH_MAX ? map_file(path, out_file) : ENAMETOOLONG;
    if (error != 0) {
        enum tl_err err = lmdb_env_fail(error, "opening data.mdb", dir, group, out_fault);
        return error == ENOENT ? TL_ERR_NOT_FOUND : err;
    }
    if (choose_version(out_file)) return TL_OK;
    lmdb_file_close(out_file);
    tl_fault_set(out_fault, path, group, 0, "both meta pages are malformed");
    return TL_ERR_CORRUPT;
}

void lmdb_file_close(struct lmdb_file *file)
{
    if (file->map != NULL) (void)munmap((void *)(uintptr_t)file->map, file->bytes);
    *file = (struct lmdb_file){};
}

/* ---- walks ---- */

static uint64_t integer_of(struct bytes key)
{
    return key.count == sizeof(uint32_t) ? native_u32(key.data) : native_u64(key.data);
}

/* Returns whether `low` is below `high`, or equal to it if that is allowed. */
static bool is_in_order(const struct lmdb_tree *tree, struct bytes low, struct bytes high,
                        bool may_be_equal)
{
    if (low.data == NULL) return true;
    if (bytes_equal(low, high)) return may_be_equal;
    if (!tree->has_integer_keys) return bytes_compare(low, high) < 0;
    bool are_integers =
        low.count == high.count && (low.count == sizeof(uint32_t) || low.count == sizeof(uint64_t));
    return are_integers && integer_of(low) < integer_of(high);
}

/* Returns a description of why these pages cannot be read, or NULL. */
static const char *pages_defect(const struct lmdb_walk *walk, uint64_t first, uint64_t count)
{
    const struct lmdb_tree *tree = &walk->tree;
    if (first < META_PAGES_COUNT || first >= tree->pages_count || count > tree->pages_count - first)
        return "a page number is outside the file";
    for (uint64_t number = first; number < first + count; number++) {
        if (lmdb_pages_has(walk->seen, number)) return "a page is referred to twice";
    }
    bool is_read = lmdb_is_readable(tree->map + first * tree->page_bytes, count * tree->page_bytes);
    return is_read ? NULL : "a page cannot be read";
}

/* Returns whether a page has its own number. One flipped bit is a defect, but the page is read. */
static bool has_number(struct lmdb_walk *walk, const uint8_t *page, uint64_t number)
{
    int flipped_count = __builtin_popcountll(native_u64(page) ^ number);
    if (flipped_count == 1) walk->pending_defect = "the number of a page is wrong";
    return flipped_count <= 1;
}

/* Appends a branch page or leaf to the path. Returns a description of its defect, or NULL. */
static const char *enter_page(struct lmdb_walk *walk, uint64_t number)
{
    struct lmdb_path *path = &walk->path;
    const char *defect = pages_defect(walk, number, 1);
    if (defect != NULL) return defect;
    const uint8_t *page = walk->tree.map + number * walk->tree.page_bytes;
    if (!page_has_nodes(&walk->tree, page) || !has_number(walk, page, number))
        return "the header of a page is malformed";
    if (path->depth == LMDB_TREE_DEPTH_MAX) return "the tree is too deep";
    if (!page_has_valid_bounds(page)) walk->pending_defect = "the bounds of a page are wrong";
    lmdb_pages_add(walk->seen, number);
    path->pages[path->depth] = page;
    path->indexes[path->depth++] = 0;
    return NULL;
}

/* Reads a value that is in overflow pages. Returns a description of its defect, or NULL. */
static const char *read_overflow(struct lmdb_walk *walk, struct page_node node,
                                 struct bytes *out_value)
{
    const struct lmdb_tree *tree = &walk->tree;
    uint64_t first = native_u64(node.key.data + node.key.count);
    const char *defect = pages_defect(walk, first, 1);
    if (defect != NULL) return defect;
    const uint8_t *page = tree->map + first * tree->page_bytes;
    uint64_t count = native_u32(page + PAGE_LOWER_AT);
    if (!has_number(walk, page, first) || native_u16(page + PAGE_FLAGS_AT) != PAGE_OVERFLOW ||
        count * tree->page_bytes < (uint64_t)PAGE_HEADER_BYTES + node.number) {
        return "the header of an overflow page is malformed";
    }
    if (count > 1) defect = pages_defect(walk, first, count);
    if (defect != NULL) return defect;
    for (uint64_t i = 0; i < count; i++) lmdb_pages_add(walk->seen, first + i);
    *out_value = bytes_make(page + PAGE_HEADER_BYTES, node.number);
    return NULL;
}

/* Reads the value of a leaf's node. Returns a description of its defect, or NULL. */
static const char *read_value(struct lmdb_walk *walk, const uint8_t *leaf, struct page_node node,
                              struct bytes *out_value)
{
    const uint8_t *after_key = node.key.data + node.key.count;
    if (!walk->tree.has_integer_keys) {
        /* A value outside the leaf makes the read-ahead request the overflow pages. */
        struct bytes place = bytes_make(node.flags == NODE_OVERFLOW ? NULL : after_key, 0);
        lmdb_read_ahead_step(&walk->read_ahead, node.key, place);
    }
    if (node.flags == NODE_OVERFLOW) return read_overflow(walk, node, out_value);
    if (node.flags != 0 && (node.flags != NODE_TREE || node.number != TREE_BYTES))
        return "a node has unknown flags";
    if (node.number > (size_t)(leaf + walk->tree.page_bytes - after_key))
        return "a value exceeds its page";
    *out_value = bytes_make(after_key, node.number);
    return NULL;
}

static void read_item(struct lmdb_walk *walk, const uint8_t *leaf, uint32_t index,
                      struct lmdb_item *item)
{
    const struct lmdb_tree *tree = &walk->tree;
    struct page_node node = page_node_at(tree, leaf, index);
    if (node.key.count == 0) {
        item->defect = "a node is malformed";
        return;
    }

    item->key = node.key;
    item->is_tree = node.flags == NODE_TREE;
    item->defect = read_value(walk, leaf, node, &item->value);

    /* A defect that loses no item is reported with this item, even if it is in a branch page. */
    if (!is_in_order(tree, walk->previous_key, node.key, false) ||
        !is_in_order(tree, walk->separator, node.key, true)) {
        walk->pending_defect = "keys are not in order";
    }
    if (item->defect == NULL) item->defect = walk->pending_defect;
    walk->pending_defect = NULL;

    walk->previous_key = node.key;
    walk->separator = bytes_make(NULL, 0);
    walk->items_count++;
}

/* Enters a child of a branch page, and sets the item's defect if the child is lost. */
static void enter_child(struct lmdb_walk *walk, const uint8_t *branch, uint32_t index,
                        struct lmdb_item *item)
{
    if (index > 0) {
        walk->separator = page_node_at(&walk->tree, branch, index).key;
        if (!is_in_order(&walk->tree, walk->previous_key, walk->separator, false))
            walk->pending_defect = "keys are not in order";
    }
    item->page = page_child_at(&walk->tree, branch, index);
    item->defect = enter_page(walk, item->page);
}

static bool advance(struct lmdb_walk *walk, struct lmdb_item *item)
{
    struct lmdb_path *path = &walk->path;
    while (path->depth > 0 && item->defect == NULL) {
        const uint8_t *page = path->pages[path->depth - 1];
        uint32_t index = path->indexes[path->depth - 1]++;
        if (index == page_nodes_count(page)) {
            path->depth--;
        } else if (page_is_leaf(page)) {
            item->page = (uint64_t)(page - walk->tree.map) / walk->tree.page_bytes;
            read_item(walk, page, index, item);
            return true;
        } else {
            enter_child(walk, page, index, item);
        }
    }

    /* At the end of the tree, only the count reveals items that were lost without a malformed
     * page. */
    if (item->defect == NULL && !walk->has_lost_items &&
        walk->items_count != walk->tree.items_count) {
        item->page = walk->tree.root;
        item->defect = "the number of items differs from the tree's count";
    }
    return item->defect != NULL;
}

bool lmdb_walk_next(struct lmdb_walk *walk, struct lmdb_item *out_item)
{
    *out_item = (struct lmdb_item){.page = walk->tree.root};
    if (!walk->has_begun) {
        walk->has_begun = true;
        walk->read_ahead =
            (struct lmdb_read_ahead){.tree = &walk->tree, .value_bytes_max = SIZE_MAX};
        if (walk->tree.root != PAGE_NONE) out_item->defect = enter_page(walk, walk->tree.root);
    }
    if (!advance(walk, out_item)) return false;
    if (out_item->key.data == NULL) walk->has_lost_items = true;
    return true;
}
