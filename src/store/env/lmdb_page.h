/* lmdb_page.h - the layout of LMDB's pages, for the code that reads them without LMDB.
 *
 * Layout (lmdb 0.9, mdb.c "struct MDB_page", "MDB_node", "MDB_db" and "MDB_meta"; 64-bit, native
 * byte order). A page has its number u64, padding u16, flags u16, and the two bounds of its free
 * space u16. The offsets u16 of its nodes follow, in the order of their keys. A node has a number
 * u32, flags u16, the key's length u16, and the key. In a branch page, the number and the flags are
 * the child's page number, and the first key is ignored. In a leaf, the number is the size of the
 * value. The key is followed by the value, or by the number of the first overflow page of the
 * value. That page has the count u32 of the overflow pages in place of the bounds.
 *
 * Pages 0 and 1 are meta pages. After the page header each has magic u32, version u32, address u64,
 * map size u64, two tree records (free list, main), last page number u64 and transaction id u64. A
 * tree record has the page size u32 (only in that of the free list), flags u16, depth u16, three
 * counts of pages u64, the count of items u64, and the root page number u64. A commit writes the
 * meta page whose number is the low bit of its transaction id, so the two ids differ by one; both
 * are 0 in a file without a commit. The last page number never decreases.
 *
 * If the write of a meta page fails, LMDB writes the page again with its previous transaction id
 * and last page number, but with the trees of the failed commit (mdb.c, mdb_env_write_meta). So the
 * roots in the older meta page of an intact file may be anywhere. LMDB never reads them.
 *
 * Pages may be damaged, so every offset and page number is checked before it is used.
 */

#ifndef TL_STORE_LMDB_PAGE_H
#define TL_STORE_LMDB_PAGE_H

#include "lmdb_env.h"
#include "lmdb_tree.h"

#define PAGE_HEADER_BYTES 16u
#define PAGE_FLAGS_AT 10u
#define PAGE_LOWER_AT 12u
#define PAGE_UPPER_AT 14u
#define PAGE_BRANCH 0x01u
#define PAGE_LEAF 0x02u
#define PAGE_OVERFLOW 0x04u
#define PAGE_META 0x08u
#define PAGE_NONE 0u /* page 0 is a meta page, so it is not part of a tree */
#define PAGE_BYTES_MIN 512u
#define PAGE_BYTES_MAX 65536u

#define NODE_HEADER_BYTES 8u
#define NODE_OVERFLOW 0x01u
#define NODE_TREE 0x02u

#define TREE_BYTES 48u
#define TREE_FLAGS_AT 4u
#define TREE_ITEMS_AT 32u
#define TREE_ROOT_AT 40u
#define TREE_ROOT_NONE UINT64_MAX
#define TREE_FLAGS_MASK 0x7fu /* flags for key order and duplicates; higher bits are env flags */

#define META_MAGIC 0xbeefc0deu
#define META_PAGES_COUNT 2u
#define META_FREE_AT (PAGE_HEADER_BYTES + 24u)
#define META_MAIN_AT (META_FREE_AT + TREE_BYTES)
#define META_LAST_PAGE_AT (META_MAIN_AT + TREE_BYTES)
#define META_TXN_ID_AT (META_LAST_PAGE_AT + 8u)
#define META_BYTES (META_TXN_ID_AT + 8u) /* the used part of a meta page, with its header */

/* Returns a description of the first defect in the first META_BYTES of a meta page, or NULL. Does
 * not check the roots. */
const char *lmdb_meta_defect(const uint8_t *page);

/* Returns a description of the first defect in the roots of a meta page, or NULL. The page has
 * passed lmdb_meta_defect(), and the caller is about to read its trees. */
const char *lmdb_roots_defect(const uint8_t *page);

/* Returns a description of the first contradiction between two meta pages that have no defect, or
 * between the roots of the newer page and a file of file_bytes, or NULL. */
const char *lmdb_metas_defect(const uint8_t *first, const uint8_t *second, uint64_t file_bytes);

struct page_node {
    uint32_t number;
    uint16_t flags;
    struct bytes key;
};

static inline bool page_is_leaf(const uint8_t *page)
{
    return (native_u16(page + PAGE_FLAGS_AT) & PAGE_LEAF) != 0;
}

static inline uint32_t page_nodes_count(const uint8_t *page)
{
    return (native_u16(page + PAGE_LOWER_AT) - PAGE_HEADER_BYTES) / 2;
}

/* Returns whether a page's header, apart from its number, is that of a branch page or leaf that has
 * nodes. */
static inline bool page_has_nodes(const struct lmdb_tree *tree, const uint8_t *page)
{
    uint16_t flags = native_u16(page + PAGE_FLAGS_AT);
    uint16_t lower = native_u16(page + PAGE_LOWER_AT);
    return (flags == PAGE_BRANCH || flags == PAGE_LEAF) && lower >= PAGE_HEADER_BYTES + 2 &&
           lower <= tree->page_bytes;
}

/* Returns whether the nodes of a page begin after its free space. LMDB writes new nodes there. */
static inline bool page_has_valid_bounds(const uint8_t *page)
{
    uint16_t lower = native_u16(page + PAGE_LOWER_AT);
    uint16_t upper = native_u16(page + PAGE_UPPER_AT);
    uint16_t first = UINT16_MAX;
    for (uint32_t i = 0; i < page_nodes_count(page); i++) {
        first = TL_MIN(first, native_u16(page + PAGE_HEADER_BYTES + 2 * (size_t)i));
    }
    return lower % 2 == 0 && lower <= upper && upper == first;
}

/* Returns a branch page or leaf, or NULL if the page is not valid or has no nodes. */
static inline const uint8_t *page_at(const struct lmdb_tree *tree, uint64_t number)
{
    if (number == PAGE_NONE || number >= tree->pages_count) return NULL;
    const uint8_t *page = tree->map + number * tree->page_bytes;
    return native_u64(page) == number && page_has_nodes(tree, page) ? page : NULL;
}

/* Returns a node of a page, or a zeroed node if the node does not lie within the page. */
static inline struct page_node page_node_at(const struct lmdb_tree *tree, const uint8_t *page,
                                            uint32_t index)
{
    struct page_node node = {};
    size_t offset_at = PAGE_HEADER_BYTES + 2 * (size_t)index;
    if (offset_at + 2 > tree->page_bytes) return node;
    size_t at = native_u16(page + offset_at);
    if (at + NODE_HEADER_BYTES > tree->page_bytes) return node;
    size_t key_bytes = native_u16(page + at + 6);
    uint16_t flags = native_u16(page + at + 4);
    size_t link_bytes = page_is_leaf(page) && (flags & NODE_OVERFLOW) != 0 ? sizeof(uint64_t) : 0;
    if (at + NODE_HEADER_BYTES + key_bytes + link_bytes > tree->page_bytes) return node;
    memcpy(&node.number, page + at, sizeof node.number);
    node.flags = flags;
    node.key = bytes_make(page + at + NODE_HEADER_BYTES, key_bytes);
    return node;
}

static inline uint64_t page_child_at(const struct lmdb_tree *tree, const uint8_t *branch,
                                     uint32_t index)
{
    struct page_node node = page_node_at(tree, branch, index);
    return node.number | (uint64_t)node.flags << 32;
}

#endif
