/* lmdb_tree.h - follows the branch pages of an LMDB tree, to request or count its leaves.
 *
 * Role:       LMDB reads through page faults, one page at a time. These functions read the branch
 *             pages themselves to learn which pages will be needed, and request many of them at
 *             once (MADV_WILLNEED), so that the disk reads them in parallel. A count reads only
 *             the header of each leaf.
 * Thread:     any. The caller has a transaction that keeps the tree's pages from being reused.
 * Errors:     none. These functions stop at a page that is not valid.
 */

#ifndef TL_STORE_LMDB_TREE_H
#define TL_STORE_LMDB_TREE_H

#include "trilith/base/buf.h"

#define LMDB_TREE_DEPTH_MAX 12u /* pages below this depth are not requested */

/* One committed version of a tree of an env. A zeroed struct is an empty tree. */
struct lmdb_tree {
    const uint8_t *map; /* the start of the memory map */
    size_t page_bytes;
    uint64_t pages_count; /* the number of allocated pages */
    uint64_t root;        /* the number of the root page */
    /* Only a walk (lmdb_walk.h) needs these fields. */
    uint64_t items_count;
    bool has_integer_keys;
    bool may_be_unreadable; /* true if the read-ahead must not crash on a bad sector */
};

/* Reads mapped bytes into memory. Returns false if an access to them would raise SIGBUS, because of
 * a bad sector or the end of the file. Linux before 5.14 cannot check that. */
bool lmdb_is_readable(const uint8_t *data, size_t count);

/* Returns a branch page or leaf, or NULL if the page is malformed or is found to be unreadable. */
const uint8_t *lmdb_tree_page(const struct lmdb_tree *tree, uint64_t number);

/* Returns the root page of the newest commit. No commit may run during the call. */
uint64_t lmdb_tree_newest_root(const uint8_t *map, size_t page_bytes);

/* Finds the offset in a file of the first key of its unnamed database. No commit may run. Returns
 * 0, an errno, or MDB_CORRUPTED, which includes an empty database. */
int lmdb_tree_find_first_key(int fd, size_t page_bytes, size_t *out_offset);

/* The pages from the root towards a leaf, and the index of a node in each of them. */
struct lmdb_path {
    uint32_t depth;
    const uint8_t *pages[LMDB_TREE_DEPTH_MAX];
    uint32_t indexes[LMDB_TREE_DEPTH_MAX];
};

/* The lookup of a key, or the first items of a walk. */
struct lmdb_search {
    const struct lmdb_tree *tree;
    struct bytes key;
    struct bytes end; /* the key at which a walk ends; empty for a lookup */
    bool is_reverse;
    uint32_t items_count;   /* the number of items that a walk is expected to read */
    size_t value_bytes_max; /* the size above which only the first page of a value is needed */
    /* These fields are private. */
    struct lmdb_path path;
    uint64_t next_page;
};

/* Requests the pages of all searches, one level of the trees at a time. Waits for the leaf of each
 * key, but not for neighbouring leaves or for large values. */
void lmdb_tree_prefetch(struct lmdb_search *searches, uint32_t count);

/* Returns whether a lookup in the tree finds a key of the map at its own address. */
bool lmdb_tree_has(const struct lmdb_tree *tree, struct bytes key);

/* A count of the items from `first` to `last`, which are keys in the map. */
struct lmdb_count {
    struct bytes first;
    struct bytes last;
    size_t key_bytes_max;              /* 0 for no limit, which saves reading the nodes */
    bool (*is_time_up)(void *context); /* called before each leaf after the first */
    void *context;
};

/* Counts items without checking them. Stops early when the time is up, and before a longer key or a
 * malformed page. Returns the number, and unless that is 0 sets *out_last to the last counted
 * key. */
uint64_t lmdb_tree_count(const struct lmdb_tree *tree, const struct lmdb_count *count,
                         struct bytes *out_last);

/* The state of the read-ahead of one cursor. It begins as a zeroed struct with `tree`, `is_reverse`
 * and `value_bytes_max` set. */
struct lmdb_read_ahead {
    const struct lmdb_tree *tree;
    bool is_reverse;
    size_t value_bytes_max; /* the size above which only the first page of a value is needed */
    /* These fields are private. */
    const uint8_t *leaf;       /* the page of the cursor's previous key */
    uint32_t leaves_count;     /* the number of leaves that the cursor has entered */
    uint32_t leaves_ahead;     /* the number of requested leaves that the cursor has not entered */
    uint32_t leaves_requested; /* the number of leaves that were last requested together */
    struct lmdb_path path;     /* the path to the last requested leaf */
    size_t value_bytes;        /* the total size of the requested values */
    uint32_t items_ahead;      /* the number of items of this leaf whose values are requested */
};

/* Requests the leaves and large values that follow an item, and the item's own value. Called for
 * each item at which the cursor arrives, before the value is read. The amount that is requested in
 * advance grows with the amount that has been read. */
void lmdb_read_ahead_step(struct lmdb_read_ahead *ahead, struct bytes key, struct bytes value);

/* Requests all pages of a value that is about to be read. Does nothing for a small value. */
void lmdb_request_value(struct bytes value);

#endif
