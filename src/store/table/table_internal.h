/* table_internal.h - cursors and details of a table, for views, scans and snapshots.
 *
 * Thread:     as in table.h.
 */

#ifndef TL_STORE_TABLE_INTERNAL_H
#define TL_STORE_TABLE_INTERNAL_H

#include <lmdb.h>

#include "../env/key_segments.h"
#include "../env/lmdb_tree.h"
#include "trilith/store/table.h"

raft_group table_group(const struct table *table); /* may be called from any thread */

/* Returns the leaf pages after the last flush. Called on the thread that opened the
 * table, while no flush runs. */
struct leaf_pages table_leaf_pages(const struct table *table);

struct table *table_reader_table(const struct table_reader *reader);

/* Returns the tree of the reader's transaction, or of a neighbouring commit. Valid until the
 * transaction ends. */
const struct lmdb_tree *table_reader_tree(const struct table_reader *reader);

/* Returns the revision of the state that the reader's transaction sees. */
uint64_t table_reader_revision(const struct table_reader *reader);

/* Sets whether the reader's next cursors request the pages ahead of them, and the size above which
 * they request only the first page of a value. A new reader reads ahead, with whole values. */
void table_reader_set_read_ahead(struct table_reader *reader, bool is_enabled,
                                 size_t value_bytes_max);

/* Returns the number of readers, whether or not they are in a transaction. May be called from any
 * thread. A result of 0 is final once no thread can create another reader.
 */
uint32_t table_readers_count(const struct table *table);

/* Counts the items of the table, including stubs and excluding the state row. The reader must be in
 * a transaction. */
enum tl_err table_items_count(struct table_reader *reader, uint64_t *out_count,
                              struct tl_fault *out_fault);

/* Reads the state row in the reader's transaction, which must have begun. The configuration is
 * copied to out_conf, which holds GROUP_STATE_CONF_BYTES_MAX bytes. */
enum tl_err table_reader_state(struct table_reader *reader, struct group_state *out_state,
                               uint8_t *out_conf, uint32_t *out_conf_bytes,
                               struct tl_fault *out_fault);

/* Sets *fault to name the table, and returns TL_ERR_CORRUPT. */
enum tl_err table_corrupt(const struct table *table, raft_index index, const char *reason,
                          struct tl_fault *fault);

struct table_sums;

/* Passes an item to table_sums_add(), and describes a failure as damage of the table at `index`. */
enum tl_err table_check_item(const struct table *table, raft_index index, struct table_sums *sums,
                             struct bytes env_key, struct bytes value, struct tl_fault *out_fault);

/* Looks up a key like table_get(), and also checks the value of a row against its checksum. */
enum tl_err table_get_whole(struct table_reader *reader, struct bytes env_key,
                            struct bytes *out_value, struct tl_fault *out_fault);

#define CACHE_LINE_BYTES 64u
#define SMALLEST_PAGE_BYTES 4096u /* the smallest memory page size of any machine */

/* An iterator over a table, valid during the reader's transaction. Its keys and values point into
 * the map, and so stay valid when the cursor moves. */
struct table_cursor {
    struct table_reader *reader;
    MDB_cursor *cursor;
    bool is_reverse;
    bool is_unchecked; /* true to skip the checks of keys and row headers; set by the caller */
    bool is_found;     /* false after the last key, or before the first */
    struct bytes env_key;
    struct bytes value;
    uint64_t stubs_count; /* the number of stubs that the cursor has entered */
    /* These fields are private. */
    struct lmdb_read_ahead read_ahead;    /* `tree` is NULL without read-ahead */
    uint32_t depth;                       /* the number of `stubs` */
    struct bytes stubs[SEGMENTS_MAX - 1]; /* the stored keys of the stubs above the item */
    uint8_t prefix[SEGMENT_PREFIX_BYTES]; /* the prefix of the children of the last stub */
    struct lmdb_read_ahead children_ahead;
};

/* Opens a cursor at the first key >= start, or with is_reverse at the last key < start, which must
 * then not be empty. After TL_OK the caller must close the cursor. */
enum tl_err table_cursor_open(struct table_cursor *cursor, struct table_reader *reader,
                              struct bytes start, bool is_reverse, struct tl_fault *out_fault);
/* Moves to the next key in the cursor's direction. */
enum tl_err table_cursor_next(struct table_cursor *cursor, struct tl_fault *out_fault);
/* Checks that a lookup from the root finds the item at the cursor. A cursor that moves never
 * compares the keys of branch pages, so it does not detect damage in them. */
enum tl_err table_cursor_check_lookup(const struct table_cursor *cursor,
                                      struct tl_fault *out_fault);
void table_cursor_close(struct table_cursor *cursor);

/* A count of the items between two env keys, which are both exclusive. */
struct table_count {
    struct bytes after;
    struct bytes end;
    bool (*is_time_up)(void *context); /* called between two pages */
    void *context;
    /* The results. */
    uint64_t items_count;
    struct bytes
        last; /* the last counted key if the count has stopped early, and otherwise empty */
};

/* Counts items by the headers of their pages, and checks only the first and the last item. Stops
 * early when the time is up and at a long key, but only after it has counted an item. */
enum tl_err table_count(struct table_reader *reader, struct table_count *count,
                        struct tl_fault *out_fault);

#endif
