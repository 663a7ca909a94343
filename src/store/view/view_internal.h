/* view_internal.h - the internals of views, for kv_table.c and view_walk.c.
 *
 * Thread:     views_*: the loop thread. A pinned view: the thread that pinned it.
 */

#ifndef TL_STORE_VIEW_INTERNAL_H
#define TL_STORE_VIEW_INTERNAL_H

#include "trilith/store/view.h"

#define VIEW_MEMTABLES_MAX (1u + VIEW_FROZEN_MAX)

/* A set of memtables over a table. It is constant once published, except that versions are added to
 * the active memtable. */
struct view {
    struct table_use *use; /* the table, which stays open while a view refers to it */
    raft_index base;       /* last index of the last flushed memtable */
    uint32_t memtables_count;
    struct memtable *memtables[VIEW_MEMTABLES_MAX]; /* newest first; [0] is the active memtable */
    struct view *retired_next;
};

const struct view *views_current(const struct views *views);
struct table *views_table(const struct views *views);

/* These functions bracket a batch of apply. Between the two calls no memtable may be dropped from
 * the view, because apply has an open transaction that does not see a later flush. */
void views_apply_begin(struct views *views);
void views_apply_end(struct views *views);

/* These functions count the open kv_tables. Each has a transaction of the table, so views_install()
 * is not allowed until all are closed. */
void views_kv_table_opened(struct views *views);
void views_kv_table_closed(struct views *views);

/* Creates a table reader without read-ahead, which would cost system calls even if all pages are in
 * memory. Long walks over views are prefetched instead (prefetch.h). */
TL_MUST_CHECK enum tl_err view_table_reader_create(struct table *table,
                                                   struct table_reader **out_reader);

/* These functions return the state of a read, between view_begin() and view_end(). */
const struct view *view_reader_view(const struct view_reader *reader);
raft_index view_reader_applied(const struct view_reader *reader);
struct table_reader *view_reader_table(const struct view_reader *reader);
uint64_t view_reader_table_revision(const struct view_reader *reader);

/* The rows that a forward walk may count instead of passing them to on_item. They are rows of the
 * table that directly follow the row of the last call of on_item, which sets the first two
 * fields. */
struct view_skip {
    uint64_t rows_max; /* 0 to skip no rows */
    struct bytes end;  /* the exclusive upper bound, as a user key; empty for none */
    /* The callback for one or more skipped rows, whose keys have been checked. It gets the user key
     * of the last row, and returns whether the walk continues. */
    bool (*on_skipped)(void *context, struct bytes last, uint32_t rows_count);
};

/* Implements view_walk() for a count. */
TL_MUST_CHECK enum tl_err view_walk_skipping(struct view_reader *reader, struct bytes start,
                                             bool is_reverse, const struct view_skip *skip,
                                             view_on_item on_item, void *context,
                                             struct tl_fault *out_fault);

/* Implements view_walk() for the versions up to `at`, over a transaction that has begun. `skip` may
 * be NULL. */
TL_MUST_CHECK enum tl_err view_walk_at(const struct view *view, struct table_reader *table,
                                       raft_index at, struct bytes start, bool is_reverse,
                                       const struct view_skip *skip, view_on_item on_item,
                                       void *context, struct tl_fault *out_fault);

/* Finds the newest version with index <= at in the view's memtables, starting with
 * memtables[first]. Returns false if none of them has the key. */
bool view_find(const struct view *view, uint32_t first, struct bytes env_key, raft_index at,
               struct memtable_version *out_version);

/* Turns the env key in `buffer` into the smallest env key above all with that prefix. Such a key
 * exists, because the first byte, the kind of key, is below 0xff. */
static inline struct bytes env_prefix_end(struct bytes end, uint8_t buffer[ENV_KEY_BYTES_MAX])
{
    TL_ASSERT(end.data == buffer);
    while (buffer[end.count - 1] == 0xff) end.count--;
    TL_ASSERT(end.count >= 1);
    buffer[end.count - 1]++;
    return end;
}

#endif
