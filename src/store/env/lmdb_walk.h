/* lmdb_walk.h - reads the items of an LMDB file that may be damaged.
 *
 * Role:       LMDB trusts its pages, and may crash on a damaged one. A walk reads the pages itself,
 *             checks every offset and page number, and continues after the parts that it cannot
 *             read. It checks the structure of the tree; the caller checks the items' checksums.
 * Thread:     any. The file is not in use, or the caller has a transaction of the walked version.
 */

#ifndef TL_STORE_LMDB_WALK_H
#define TL_STORE_LMDB_WALK_H

#include "lmdb_tree.h"
#include "trilith/base/error.h"

/* One committed version of an LMDB file. */
struct lmdb_version {
    uint64_t txn_id;
    uint64_t last_page; /* the last allocated page; free pages may be after the end of the file */
    struct lmdb_tree main; /* the unnamed database */
    struct lmdb_tree free; /* the list of free pages; its keys are integers */
};

/* Returns the version that a meta page without a defect describes. `meta` may be a copy. */
struct lmdb_version lmdb_version_of(const uint8_t *map, size_t map_bytes, const uint8_t *meta);

/* A data file that is mapped without LMDB, and so without a lock file. */
struct lmdb_file {
    const uint8_t *map;
    size_t bytes;
    struct lmdb_version version; /* the newest version that an intact meta page describes */
    /* The defect of the meta pages, or NULL. With a defect, the last commit may be missing. */
    const char *defect;
};

/* Maps dir/data.mdb read-only. This works on a read-only file system. Returns TL_ERR_NOT_FOUND if
 * there is no such file, and TL_ERR_CORRUPT if neither meta page is usable. */
enum tl_err lmdb_file_open(const char *dir, uint32_t group, struct lmdb_file *out_file,
                           struct tl_fault *out_fault);
void lmdb_file_close(struct lmdb_file *file);

/* An item of a tree, or a part of the tree that is lost. The bytes are in the map. */
struct lmdb_item {
    struct bytes key;   /* data is NULL if an unknown number of items is lost here */
    struct bytes value; /* data is NULL if the value is lost */
    /* The defect, or NULL. An item that has a defect and a value may be intact: the damage may be
     * in the key before it, in the header of its page, or in a page above it. */
    const char *defect;
    uint64_t page; /* the page that has the item or the defect */
    bool is_tree;  /* true if the value describes a named database */
};

/* Returns the named database that an item of the unnamed database describes. Returns false if the
 * item describes none. */
[[nodiscard]] bool lmdb_item_tree(const struct lmdb_tree *main, const struct lmdb_item *item,
                                  struct lmdb_tree *out_tree);

/* A set of page numbers, with a bit for each page of a file. */
struct lmdb_pages {
    uint8_t *bits;
};
struct lmdb_pages lmdb_pages_create(uint64_t pages_count);
void lmdb_pages_destroy(struct lmdb_pages *pages);
bool lmdb_pages_has(struct lmdb_pages pages, uint64_t number);
void lmdb_pages_add(struct lmdb_pages pages, uint64_t number);
/* Finds a page that is in both sets, which were created with pages_count. */
[[nodiscard]] bool lmdb_pages_find_common(struct lmdb_pages one, struct lmdb_pages other,
                                          uint64_t pages_count, uint64_t *out_number);

/* A walk over one tree, in the order of its keys. It begins as a zeroed struct with `tree` and
 * `seen` set, must not be copied afterwards, and needs no cleanup. */
struct lmdb_walk {
    struct lmdb_tree tree;
    /* The pages that have been read, to which the walk adds. A page is read only once, and a second
     * reference to it is a defect. The walks of one version may share the set. */
    struct lmdb_pages seen;
    /* These fields are private. */
    bool has_begun;
    struct lmdb_path path;
    struct bytes previous_key;
    struct bytes separator; /* the key of a branch page that precedes the next item */
    const char *pending_defect;
    uint64_t items_count;
    bool has_lost_items;
    struct lmdb_read_ahead read_ahead;
};

/* Reads the next item. Returns false after the last. If the number of items is wrong although no
 * lost part was found, a last item without a key reports that. */
[[nodiscard]] bool lmdb_walk_next(struct lmdb_walk *walk, struct lmdb_item *out_item);

#endif
