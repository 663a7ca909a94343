/* view_internal.h - the internals of views, for the other files of this folder.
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
enum tl_err view_table_reader_create(struct table *table, struct table_reader **out_reader);

/* These functions return the state of a read, between view_begin() and view_end(). */
const struct view *view_reader_view(const struct view_reader *reader);
raft_index view_reader_applied(const struct view_reader *reader);
struct table_reader *view_reader_table(const struct view_reader *reader);
raft_index view_reader_table_index(const struct view_reader *reader);
uint64_t view_reader_table_revision(const struct view_reader *reader);

/* Implements view_walk() for the versions up to `at`, over a transaction that has begun. */
enum tl_err view_walk_at(const struct view *view, struct table_reader *table, raft_index at,
                         struct bytes start, bool is_reverse, view_on_item on_item, void *context,
                         struct tl_fault *out_fault);

/* The keys that a scan walks before each view_count(), which costs as much as about that many. */
#define VIEW_KEYS_BEFORE_COUNT 32u

/* A count of the rows between two user keys, which are both exclusive. */
struct view_count {
    struct bytes after;
    struct bytes end;                  /* empty for no bound */
    bool (*is_time_up)(void *context); /* called between two pages of the table */
    void *context;
    /* The results. */
    uint64_t rows_count;
    /* The key up to which the rows are counted if the count has stopped early, and otherwise empty.
     * It is above `after`, is borrowed until view_end(), and may have been deleted. */
    struct bytes last;
    bool has_changed; /* true if a key was created or deleted there after the table's last flush */
};

/* Counts rows without visiting each, on the loop thread. Stops early as table_count() does. Returns
 * TL_ERR_NOT_FOUND if the caller has to walk the rows instead; other errors are those of
 * view_walk(). */
enum tl_err view_count(struct view_reader *reader, struct view_count *count,
                       struct tl_fault *out_fault);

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
