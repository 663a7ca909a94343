/* table_internal.h - cursors and details of a table, for views, scans and snapshots.
 *
 * Thread:     as table.h.
 */

#ifndef TL_STORE_TABLE_INTERNAL_H
#define TL_STORE_TABLE_INTERNAL_H

#include <lmdb.h>

#include "trilith/store/table.h"

raft_group table_group(const struct table *table); /* any thread */

/* Leaf pages as of the last flush. Owner's thread, no flush running. */
uint64_t table_leaf_pages(const struct table *table);

/* The table of the reader. */
struct table *table_reader_table(const struct table_reader *reader);

/* Readers that exist, begun or not. Any thread. 0 is final once no thread can create another one.
 */
uint32_t table_readers_count(const struct table *table);

/* Items of the table, the state row not counted. Inside begin/end. */
TL_MUST_CHECK enum tl_err table_items_count(struct table_reader *reader, uint64_t *out_count,
                                            struct tl_fault *out_fault);

/* The state row as of the reader's transaction. The configuration is copied to out_conf
 * (GROUP_STATE_CONF_BYTES_MAX). Inside begin/end. */
TL_MUST_CHECK enum tl_err table_reader_state(struct table_reader *reader,
                                             struct group_state *out_state, uint8_t *out_conf,
                                             uint32_t *out_conf_bytes, struct tl_fault *out_fault);

/* Sets *fault to name the table, and returns TL_ERR_CORRUPT. */
enum tl_err table_corrupt(const struct table *table, raft_index index, const char *reason,
                          struct tl_fault *fault);

/* Like table_get(), and also checks the value of a row against its checksum. */
TL_MUST_CHECK enum tl_err table_get_whole(struct table_reader *reader, struct bytes env_key,
                                          struct bytes *out_value, struct tl_fault *out_fault);

#define CACHE_LINE_BYTES 64u

/* A place in the table, inside begin/end. */
struct table_cursor {
    struct table_reader *reader;
    MDB_cursor *cursor;
    bool is_reverse;
    bool is_unchecked; /* the caller may set it; then further moves do not check rows' headers */
    bool is_there;     /* false: after the last key, or before the first */
    struct bytes env_key;
    struct bytes value;
};

/* Opens a cursor at the first key >= start, in reverse at the last key < start, which is not empty.
 * On TL_OK it must be closed. */
TL_MUST_CHECK enum tl_err table_cursor_open(struct table_cursor *cursor,
                                            struct table_reader *reader, struct bytes start,
                                            bool is_reverse, struct tl_fault *out_fault);
/* Moves to the next key, in reverse to the one before. */
TL_MUST_CHECK enum tl_err table_cursor_next(struct table_cursor *cursor,
                                            struct tl_fault *out_fault);
/* Checks that a lookup from the root finds the item at the cursor. A cursor that moves never
 * compares the keys of branch pages, so it does not notice damage in them. */
TL_MUST_CHECK enum tl_err table_cursor_check_lookup(const struct table_cursor *cursor,
                                                    struct tl_fault *out_fault);
void table_cursor_close(struct table_cursor *cursor);

#endif
