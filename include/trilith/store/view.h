/* view.h - the state that readers see: memtables, newest first, over the table.
 *
 * Role:       Publishes `applied` and the current view of one group, which is replaced as a whole;
 *             pins views for readers; frees a view after its last pin, and a memtable after the
 *             last view that contains it.
 * Thread:     views_freeze, views_flushed, views_publish, views_collect: the loop thread (the
 *             writer). view_begin ... view_end: any thread, with a reader of its own.
 * Errors:     as in table.h.
 *
 * The order of a read: pin the view; take R = applied; check that the view is still current; begin
 * the table's transaction and read its index F; check F <= R. If a check fails, start over. Any
 * other order loses rows; src/store/view/view.c has the reasons.
 */

#ifndef TL_VIEW_H
#define TL_VIEW_H

#include "trilith/store/table.h"

/* limit of frozen memtables */
#define VIEW_FROZEN_MAX 3u
#define VIEW_READERS_MAX 32u

struct views;
struct view_reader;

/* Creates the views of a group, with an empty active memtable over the table at its index. The
 * table is borrowed. */
struct views *views_create(struct table *table);
/* Destroys the views. Accepts NULL. All readers and kv_tables must have been destroyed, and all
 * retired tables taken. */
void views_destroy(struct views *views);

struct memtable *views_active(struct views *views);
uint32_t views_frozen_count(const struct views *views);

/* Estimates the size of the pages that the flushes of all memtables will write. */
uint64_t views_unflushed_bytes(const struct views *views);

/* Returns the oldest frozen memtable, which is the next to flush, or NULL if there is none. */
const struct memtable *views_oldest_frozen(const struct views *views);

/* Freezes the active memtable with `final` and starts a new one. Requires: frozen count <
 * VIEW_FROZEN_MAX, an entry was published since the last freeze, final->index == applied. */
void views_freeze(struct views *views, const struct group_state *final, struct bytes conf);

/* Drops the oldest frozen memtable from the view, because it is durable in the table. Must not be
 * called between kv_table_begin() and kv_table_end(), or while a flush runs. */
void views_flushed(struct views *views);

/* Replaces the table and the oldest frozen memtable by the table that table_rebuild() has built
 * from both, which is borrowed. Readers see the same rows as before. No kv_table may exist. */
void views_rebuilt(struct views *views, struct table *table);

/* Replaces the table and drops all memtables. New readers see `table`, which is borrowed like
 * that of views_create(), at its index. This index becomes the applied index. It may be lower than
 * before only if no other thread is in view_begin(). No kv_table may exist and no flush may run
 * during the call. Reads that have begun finish on the view that they have pinned. */
void views_install(struct views *views, struct table *table);

/* Returns a replaced table that no view and no reader uses any more to the caller, to be closed and
 * deleted. Returns NULL if there is no such table. Called once per event loop turn, after
 * views_collect().
 */
struct table *views_take_retired(struct views *views);

/* Publishes that entry `index` is applied and that all its versions are complete. */
void views_publish(struct views *views, raft_index index);
raft_index views_applied(const struct views *views); /* may be called from any thread */
raft_index views_base(const struct views *views);    /* last flushed index; loop thread only */

/* Frees replaced views that are not pinned any more. Is cheap, and is called once per event loop
 * turn. */
void views_collect(struct views *views);

/* Creates a reader: a pin slot and a table reader. Returns TL_ERR_FULL if VIEW_READERS_MAX or the
 * table's readers_max is reached. */
enum tl_err view_reader_create(struct views *views, struct view_reader **out_reader);
void view_reader_destroy(struct view_reader *reader); /* accepts NULL */
bool views_has_readers(const struct views *views);

/* Begins a read, and sets *out_applied to the index that it sees. The read may last one event loop
 * turn at most, and ends with view_end(). A reader has one read at a time. Returns TL_ERR_FULL if a
 * newly installed table has reached its readers_max. */
enum tl_err view_begin(struct view_reader *reader, raft_index *out_applied,
                       struct tl_fault *out_fault);
void view_end(struct view_reader *reader);

/* Looks up env_key. The value is borrowed until view_end(). The header and value of a row from the
 * table are checked, so that no damaged row is returned. Returns TL_ERR_NOT_FOUND if the key is
 * absent. */
enum tl_err view_get(struct view_reader *reader, struct bytes env_key, struct bytes *out_value,
                     struct tl_fault *out_fault);
/* Looks up a row like view_get(), but returns only its header. The value is not read, because
 * checking a large value takes time. */
enum tl_err view_get_header(struct view_reader *reader, struct bytes env_key,
                            struct row_header *out_header, struct tl_fault *out_fault);

/* view_walk() visits env keys in order: forwards from the first key >= start, or backwards from the
 * last key < start, which must then not be empty. Calls on_item until it returns false or no keys
 * are left. Keys that were deleted since the last flush are included, with value.data NULL, so that
 * on_item can end the walk at every step. Headers of rows are checked; a caller that returns a
 * value to a client checks it with row_value_is_valid(). */
typedef bool (*view_on_item)(void *context, struct bytes env_key, struct bytes value);
enum tl_err view_walk(struct view_reader *reader, struct bytes start, bool is_reverse,
                      view_on_item on_item, void *context, struct tl_fault *out_fault);

/* Asks the kernel for all pages of a large value at once. Called before a value from view_walk()
 * or kv_table_get() is read, which would otherwise wait for one page after another. */
void view_request_value(struct bytes value);

/* A hook of the unit test that changes the view between every two steps of view_begin(); NULL in
 * production. step: 0 before the pin, 1 after it, 2 after the applied index was read, 3 after the
 * view was checked, 4 after the transaction has begun; 5 in views_install(), between publishing the
 * view and `applied`. */
extern void (*view_begin_hook)(int step);

#endif
