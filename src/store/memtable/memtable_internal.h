/* memtable_internal.h - references, cursors and counts of memtables, for views and scans.
 *
 * Thread:     the reference count and the changes of rows: the loop thread.
 *             Cursors: as memtable_find().
 */

#ifndef TL_STORE_MEMTABLE_INTERNAL_H
#define TL_STORE_MEMTABLE_INTERNAL_H

#include "trilith/store/memtable.h"

/* Adds the reference of a view. A new memtable has none. */
void memtable_acquire(struct memtable *memtable);

/* Drops the reference of a view; dropping the last reference destroys the memtable. */
void memtable_release(struct memtable *memtable);

/* An iterator over the keys of a memtable that have a version at or below `at`. */
struct memtable_cursor {
    const struct memtable *memtable;
    const void *node;
    bool is_reverse;
    raft_index at;
    struct bytes env_key; /* the current key; borrowed until the memtable is destroyed */
    struct memtable_version version;
};

/* Sets *cursor to the first key >= start, or with is_reverse to the last key < start. Returns false
 * if there is no such key.
 */
bool memtable_cursor_seek(struct memtable_cursor *cursor, const struct memtable *memtable,
                          struct bytes start, bool is_reverse, raft_index at);

/* Moves to the next key in the cursor's direction. Returns false if there is none. */
bool memtable_cursor_next(struct memtable_cursor *cursor);

/* The rows that have been created or deleted in a range of keys. */
struct row_changes {
    int32_t rows_added;  /* the created rows, less the deleted rows */
    uint32_t keys_count; /* the keys that have been created or deleted at least once */
};

/* Adds the memtable's changes of the env keys between `after` and `end`, both exclusive, to *sum.
 * Reads about one key in 64. Returns false if the memtable has versions above `at`. */
[[nodiscard]] bool memtable_add_row_changes(const struct memtable *memtable, struct bytes after,
                                            struct bytes end, raft_index at,
                                            struct row_changes *sum);

#endif
