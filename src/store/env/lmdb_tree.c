/* lmdb_tree.c - reads the branch and leaf pages of LMDB to request pages and count items. */

#include "lmdb_tree.h"

#include <errno.h>
#include <sys/mman.h>
#include <unistd.h>

#include "lmdb_page.h"
#include "trilith/base/alloc.h"
#include "trilith/base/clock.h"
#include "trilith/store/read_depth.h"

/* The kernel ignores the part of a request that exceeds the device's read-ahead size, which is at
 * least this large by default. */
#define REQUEST_BYTES_MAX (128u * 1024u)
#define LARGE_VALUE_BYTES (12u * 1024u) /* a smaller value costs at most four page faults */
#define CURSOR_DEPTH_MAX 32u            /* the deepest tree that LMDB can read */
#define LEAVES_BEFORE_READ_AHEAD 4u
#define LEAVES_AHEAD_MAX 512u
#define HEADERS_AHEAD 8u /* the distance in leaves at which a count loads the CPU cache */
#define VALUES_AHEAD_BYTES_MIN (64u * 1024u)
#define VALUES_AHEAD_BYTES_MAX (4u * 1024u * 1024u)
/* The limit of the values and following leaves that one call of lmdb_tree_prefetch() requests. */
#define PREFETCH_BYTES_MAX (8u * 1024u * 1024u)

/* ---- pages and nodes ---- */

bool lmdb_is_readable(const uint8_t *data, size_t count)
{
    size_t offset = (uintptr_t)data % (uintptr_t)sysconf(_SC_PAGESIZE);
    void *begin = (void *)((uintptr_t)data - offset);
    return madvise(begin, offset + count, MADV_POPULATE_READ) == 0 || errno != EFAULT;
}

const uint8_t *lmdb_tree_page(const struct lmdb_tree *tree, uint64_t number)
{
    bool is_unreadable = tree->may_be_unreadable && number < tree->pages_count &&
                         !lmdb_is_readable(tree->map + number * tree->page_bytes, tree->page_bytes);
    return is_unreadable ? NULL : page_at(tree, number);
}

uint64_t lmdb_tree_newest_root(const uint8_t *map, size_t page_bytes)
{
    const uint8_t *second = map + page_bytes;
    bool is_second = native_u64(second + META_TXN_ID_AT) > native_u64(map + META_TXN_ID_AT);
    return native_u64((is_second ? second : map) + META_MAIN_AT + TREE_ROOT_AT);
}

static int read_pages(int fd, uint8_t *out_pages, size_t bytes, size_t offset)
{
    ssize_t count = pread(fd, out_pages, bytes, (off_t)offset);
    return count == (ssize_t)bytes ? MDB_SUCCESS : count < 0 ? errno : MDB_CORRUPTED;
}

/* Implements lmdb_tree_find_first_key() with a buffer for both meta pages. */
static int find_first_key(int fd, uint8_t *page, size_t page_bytes, size_t *out_offset)
{
    int rc = read_pages(fd, page, META_PAGES_COUNT * page_bytes, 0);
    if (rc != MDB_SUCCESS) return rc;

    const struct lmdb_tree tree = {.page_bytes = page_bytes};
    uint64_t number = lmdb_tree_newest_root(page, page_bytes);
    for (uint32_t depth = 0; depth < CURSOR_DEPTH_MAX; depth++) {
        rc = read_pages(fd, page, page_bytes, number * page_bytes);
        if (rc != MDB_SUCCESS) return rc;
        const uint8_t *key = page_node_at(&tree, page, 0).key.data;
        if (key == NULL) break;
        if (page_is_leaf(page)) {
            *out_offset = number * page_bytes + (size_t)(key - page);
            return native_u64(page) == number ? MDB_SUCCESS : MDB_CORRUPTED;
        }
        number = page_child_at(&tree, page, 0);
    }
    return MDB_CORRUPTED;
}

int lmdb_tree_find_first_key(int fd, size_t page_bytes, size_t *out_offset)
{
    uint8_t *buffer = xmalloc(META_PAGES_COUNT * page_bytes);
    int rc = find_first_key(fd, buffer, page_bytes, out_offset);
    free(buffer);
    return rc;
}

/* Returns the index of the first key >= `key` in a leaf, or of the child of a branch page that
 * covers `key`. */
static uint32_t find_node(const struct lmdb_tree *tree, const uint8_t *page, struct bytes key)
{
    uint32_t branch = page_is_leaf(page) ? 0 : 1;
    uint32_t low = branch;
    uint32_t high = page_nodes_count(page);
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        int order = bytes_compare(page_node_at(tree, page, middle).key, key);
        if (order == 0) return middle;
        if (order < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low - branch;
}

/* ---- requests ---- */

static void request_bytes(const uint8_t *data, size_t count)
{
    uintptr_t end = (uintptr_t)data + count;
    uintptr_t at = (uintptr_t)data - (uintptr_t)data % (uintptr_t)sysconf(_SC_PAGESIZE);
    for (; at < end; at += REQUEST_BYTES_MAX) {
        /* After a failure, the pages are read when they are accessed. */
        (void)madvise((void *)at, TL_MIN(end - at, REQUEST_BYTES_MAX), MADV_WILLNEED);
    }
}

void lmdb_request_value(struct bytes value)
{
    /* A larger size can come only from a damaged page. */
    if (value.count >= LARGE_VALUE_BYTES)
        request_bytes(value.data, TL_MIN(value.count, VALUES_AHEAD_BYTES_MAX));
}

/* Adjacent pages that are collected to be requested together. */
struct run {
    const uint8_t *first;
    size_t bytes;
    size_t total_bytes;       /* the size of all pages that have been added to any run */
    uint32_t submitted_count; /* the number of runs that have been requested */
};

static void run_submit(struct run *run)
{
    if (run->bytes == 0) return;
    request_bytes(run->first, run->bytes);
    run->submitted_count++;
    run->bytes = 0;
}

static void run_add(struct run *run, const struct lmdb_tree *tree, uint64_t number, uint64_t count)
{
    if (number == PAGE_NONE || number >= tree->pages_count || count > tree->pages_count - number)
        return;
    const uint8_t *first = tree->map + number * tree->page_bytes;
    size_t bytes = count * tree->page_bytes;
    uintptr_t offset = (uintptr_t)first - (uintptr_t)run->first;
    if (offset < run->bytes && bytes <= run->bytes - offset) return;
    run->total_bytes += bytes;
    if (run->bytes == 0 || offset != run->bytes) {
        if (first + bytes != run->first) run_submit(run);
        run->first = first;
    }
    run->bytes += bytes;
}

/* Adds the overflow pages of a leaf's node to the run, if the node has any. */
static void add_value(struct run *run, const struct lmdb_tree *tree, struct page_node node,
                      size_t value_bytes_max)
{
    if ((node.flags & NODE_OVERFLOW) == 0) return;
    size_t bytes = node.number <= TL_MIN(value_bytes_max, VALUES_AHEAD_BYTES_MAX) ? node.number : 1;
    run_add(run, tree, native_u64(node.key.data + node.key.count),
            (PAGE_HEADER_BYTES + bytes - 1) / tree->page_bytes + 1);
}

/* ---- paths ---- */

/* Adds a page to the path, at the node for `key`. Returns the number of the page's child for `key`,
 * or PAGE_NONE if the page is a leaf. The path becomes empty if the page is not valid. */
static uint64_t path_descend(struct lmdb_path *path, const struct lmdb_tree *tree, uint64_t number,
                             struct bytes key)
{
    const uint8_t *page = path->depth < LMDB_TREE_DEPTH_MAX ? lmdb_tree_page(tree, number) : NULL;
    if (page == NULL) {
        path->depth = 0;
        return PAGE_NONE;
    }
    uint32_t index = find_node(tree, page, key);
    path->pages[path->depth] = page;
    path->indexes[path->depth++] = index;
    return page_is_leaf(page) ? PAGE_NONE : page_child_at(tree, page, index);
}

static void path_find(struct lmdb_path *path, const struct lmdb_tree *tree, struct bytes key)
{
    path->depth = 0;
    for (uint64_t number = tree->root; number != PAGE_NONE;) {
        number = path_descend(path, tree, number, key);
    }
}

static bool has_next_node(const struct lmdb_path *path, uint32_t level, bool is_reverse)
{
    uint32_t index = path->indexes[level];
    return is_reverse ? index > 0 : index + 1 < page_nodes_count(path->pages[level]);
}

/* Moves the branch pages of the path to the next leaf, and returns that leaf's number without
 * reading it. Returns PAGE_NONE after the last leaf, or if the next leaf lies beyond `end`, unless
 * `end` is empty. */
static uint64_t path_next_leaf(struct lmdb_path *path, const struct lmdb_tree *tree,
                               bool is_reverse, struct bytes end)
{
    /* Climb to the lowest branch page that has another child in this direction. */
    uint32_t branches_count = path->depth > 0 ? path->depth - 1 : 0;
    uint32_t level = branches_count;
    while (level > 0 && !has_next_node(path, level - 1, is_reverse)) level--;
    if (level-- == 0) return PAGE_NONE;

    /* The key that separates the two children tells whether the next leaf is beyond `end`. */
    uint32_t *index = &path->indexes[level];
    struct bytes boundary =
        page_node_at(tree, path->pages[level], *index + (is_reverse ? 0 : 1)).key;
    int order = end.count > 0 ? bytes_compare(boundary, end) : 0;
    if (is_reverse ? order < 0 : order > 0) return PAGE_NONE;

    /* Descend along the near edge of that child's subtree. */
    *index = is_reverse ? *index - 1 : *index + 1;
    uint64_t number = page_child_at(tree, path->pages[level], *index);
    while (++level < branches_count) {
        const uint8_t *page = lmdb_tree_page(tree, number);
        if (page == NULL || page_is_leaf(page)) {
            path->depth = 0;
            return PAGE_NONE;
        }
        path->pages[level] = page;
        path->indexes[level] = is_reverse ? page_nodes_count(page) - 1 : 0;
        number = page_child_at(tree, page, path->indexes[level]);
    }
    return number;
}

/* Adds up to `count` leaves that follow the path's leaf to the run, and moves the path to the last
 * of them. */
static void add_leaves(struct run *run, struct lmdb_path *path, const struct lmdb_tree *tree,
                       bool is_reverse, struct bytes end, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        uint64_t number = path_next_leaf(path, tree, is_reverse, end);
        if (number == PAGE_NONE) return;
        run_add(run, tree, number, 1);
    }
}

/* ---- counts ---- */

/* Sets the path to a key of the map. Returns false if the lookup does not end at that address. */
static bool path_find_item(struct lmdb_path *path, const struct lmdb_tree *tree, struct bytes key)
{
    path_find(path, tree, key);
    if (path->depth == 0) return false;
    const uint8_t *leaf = path->pages[path->depth - 1];
    uint32_t index = path->indexes[path->depth - 1];
    return page_is_leaf(leaf) && index < page_nodes_count(leaf) &&
           page_node_at(tree, leaf, index).key.data == key.data;
}

bool lmdb_tree_has(const struct lmdb_tree *tree, struct bytes key)
{
    struct lmdb_path path;
    return path_find_item(&path, tree, key);
}

/* Loads the header of a later leaf into the CPU cache, because the processor does not predict it.
 * The path has a branch page. */
static void load_header_ahead(const struct lmdb_path *path, const struct lmdb_tree *tree)
{
    const uint8_t *branch = path->pages[path->depth - 2];
    uint32_t index = path->indexes[path->depth - 2] + HEADERS_AHEAD;
    if (index >= page_nodes_count(branch)) return;
    uint64_t number = page_child_at(tree, branch, index);
    if (number < tree->pages_count) __builtin_prefetch(tree->map + number * tree->page_bytes);
}

/* Returns the index of the first key from `index` on that is too long, or `end` if that is less. */
static uint32_t find_long_key(const struct lmdb_tree *tree, const uint8_t *leaf, uint32_t index,
                              uint32_t end, size_t key_bytes_max)
{
    if (key_bytes_max == 0) return end;
    while (index < end && page_node_at(tree, leaf, index).key.count <= key_bytes_max) index++;
    return index;
}

uint64_t lmdb_tree_count(const struct lmdb_tree *tree, const struct lmdb_count *count,
                         struct bytes *out_last)
{
    struct lmdb_path path, last;
    if (!path_find_item(&path, tree, count->first) || !path_find_item(&last, tree, count->last))
        return 0;
    const uint8_t *leaf = path.pages[path.depth - 1], *counted_leaf = NULL;
    uint32_t index = path.indexes[path.depth - 1], counted_index = 0;
    uint64_t items_count = 0;

    while (leaf != NULL && page_is_leaf(leaf) && page_has_valid_bounds(leaf)) {
        bool is_last = leaf == last.pages[last.depth - 1];
        uint32_t end = is_last ? last.indexes[last.depth - 1] + 1 : page_nodes_count(leaf);
        uint32_t reached = find_long_key(tree, leaf, index, end, count->key_bytes_max);
        if (reached <= index) break;
        items_count += reached - index;
        counted_leaf = leaf;
        counted_index = reached - 1;
        if (is_last || reached < end || count->is_time_up(count->context)) break;

        leaf = page_at(tree, path_next_leaf(&path, tree, false, bytes_make(NULL, 0)));
        index = 0;
        if (leaf != NULL) load_header_ahead(&path, tree);
    }
    if (counted_leaf != NULL) *out_last = page_node_at(tree, counted_leaf, counted_index).key;
    return items_count;
}

/* ---- searches ---- */

/* Adds the pages that a search reads after its leaf to the run. */
static void add_after_leaf(struct run *run, struct lmdb_search *search)
{
    const struct lmdb_tree *tree = search->tree;
    struct lmdb_path *path = &search->path;
    const uint8_t *leaf = path->pages[path->depth - 1];
    uint32_t index = path->indexes[path->depth - 1];
    uint32_t count = page_nodes_count(leaf);
    bool is_found = index < count && bytes_equal(page_node_at(tree, leaf, index).key, search->key);

    /* The lookup of an absent key checks both neighbours, which may be in other leaves. */
    if (index < count) {
        add_value(run, tree, page_node_at(tree, leaf, index),
                  is_found ? search->value_bytes_max : 0);
    }
    if (!is_found && index > 0) add_value(run, tree, page_node_at(tree, leaf, index - 1), 0);
    if (!is_found && (index == 0 || index == count)) {
        struct lmdb_path copy = *path;
        add_leaves(run, &copy, tree, index == 0, bytes_make(NULL, 0), 1);
    }

    if (search->end.count == 0 || count == 0) return;
    uint32_t leaves_count = TL_MIN(search->items_count / count + 1, LEAVES_AHEAD_MAX);
    add_leaves(run, path, tree, search->is_reverse, search->end, leaves_count);
}

void lmdb_tree_prefetch(struct lmdb_search *searches, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        searches[i].path.depth = 0;
        searches[i].next_page = searches[i].tree->root;
    }

    /* Each round descends one level in all searches. The next level is requested as a whole before
     * any of its pages is accessed, so that the disk reads them in parallel. */
    struct run after_leaves = {};
    for (bool has_more = true; has_more;) {
        struct run children = {};
        has_more = false;
        for (struct lmdb_search *search = searches; search < searches + count; search++) {
            if (search->next_page == PAGE_NONE) continue;
            struct lmdb_path *path = &search->path;
            search->next_page = path_descend(path, search->tree, search->next_page, search->key);
            if (search->next_page != PAGE_NONE) {
                run_add(&children, search->tree, search->next_page, 1);
                has_more = true;
            } else if (path->depth > 0 && page_is_leaf(path->pages[path->depth - 1]) &&
                       after_leaves.total_bytes < PREFETCH_BYTES_MAX) {
                add_after_leaf(&after_leaves, search);
            }
        }

        run_submit(&children);
        run_submit(&after_leaves);
    }
}

/* ---- cursors ---- */

static void enter_leaf(struct lmdb_read_ahead *ahead, struct bytes key)
{
    ahead->items_ahead = 0;
    if (ahead->leaves_count < LEAVES_AHEAD_MAX) ahead->leaves_count++;
    if (ahead->leaves_count < LEAVES_BEFORE_READ_AHEAD) return;
    if (ahead->leaves_ahead == 0) {
        path_find(&ahead->path, ahead->tree, key);
    } else if (--ahead->leaves_ahead > ahead->leaves_requested / 2) {
        return;
    }

    /* Half of the previous portion may still be in the device's queue. */
    uint32_t requests_max = read_depth(clock_boottime_ns()) * 2 / 3;
    struct run run = {};
    for (ahead->leaves_requested = 0;
         ahead->leaves_ahead < ahead->leaves_count && run.submitted_count < requests_max;
         ahead->leaves_requested++, ahead->leaves_ahead++) {
        add_leaves(&run, &ahead->path, ahead->tree, ahead->is_reverse, bytes_make(NULL, 0), 1);
    }
    run_submit(&run);
}

/* Requests the values of the current leaf, from that of `key` on. */
static void request_values(struct lmdb_read_ahead *ahead, struct bytes key)
{
    const struct lmdb_tree *tree = ahead->tree;
    const uint8_t *leaf = page_at(tree, (uint64_t)(ahead->leaf - tree->map) / tree->page_bytes);
    if (leaf == NULL || !page_is_leaf(leaf)) return;
    size_t bytes_max =
        TL_MIN(TL_MAX(ahead->value_bytes, VALUES_AHEAD_BYTES_MIN), VALUES_AHEAD_BYTES_MAX);
    uint32_t requests_max = read_depth(clock_boottime_ns());
    struct run run = {};
    uint32_t index = find_node(tree, leaf, key);
    while (index < page_nodes_count(leaf) && run.total_bytes < bytes_max &&
           run.submitted_count < requests_max) {
        add_value(&run, tree, page_node_at(tree, leaf, index), ahead->value_bytes_max);
        ahead->items_ahead++;
        index = ahead->is_reverse ? index - 1 : index + 1; /* wraps around before the first node */
    }
    run_submit(&run);
    ahead->value_bytes += run.total_bytes;
}

void lmdb_read_ahead_step(struct lmdb_read_ahead *ahead, struct bytes key, struct bytes value)
{
    const struct lmdb_tree *tree = ahead->tree;
    if ((uintptr_t)key.data - (uintptr_t)ahead->leaf >= tree->page_bytes) {
        uintptr_t offset = (uintptr_t)key.data - (uintptr_t)tree->map;
        if (offset >= tree->pages_count * tree->page_bytes) return;
        ahead->leaf = key.data - offset % tree->page_bytes;
        enter_leaf(ahead, key);
    }
    bool is_in_leaf = (uintptr_t)value.data - (uintptr_t)ahead->leaf <= tree->page_bytes;
    if (!is_in_leaf && ahead->items_ahead == 0) request_values(ahead, key);
    if (ahead->items_ahead > 0) ahead->items_ahead--;
}
