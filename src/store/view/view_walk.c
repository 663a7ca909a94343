/* view_walk.c - the keys of a view in order: memtables and table merged.
 *
 * Each memtable and the table has a cursor. The next key is the smallest one at a cursor, or the
 * largest one when walking backwards. If several cursors are at it, the newest memtable's version
 * counts, and all of them advance.
 */

#include "view_internal.h"

#include "../memtable/memtable_internal.h"
#include "../table/table_internal.h"

struct walk {
    bool is_reverse;
    uint32_t memtables_count;
    struct memtable_cursor memtables[VIEW_MEMTABLES_MAX]; /* newest first */
    bool is_found[VIEW_MEMTABLES_MAX];
    /* The newest cursor that is at the next key of the memtables, or NULL at their end. It is kept,
     * so that a key of the table needs only one comparison. */
    const struct memtable_cursor *first;
    struct table_cursor table;
};

static void find_first(struct walk *walk)
{
    walk->first = NULL;
    for (uint32_t i = 0; i < walk->memtables_count; i++) {
        const struct memtable_cursor *cursor = &walk->memtables[i];
        if (walk->is_found[i] &&
            (walk->first == NULL ||
             bytes_precede(walk->is_reverse, cursor->env_key, walk->first->env_key))) {
            walk->first = cursor;
        }
    }
}

/* Advances the cursors of all memtables that are at the next key of the memtables. */
static void advance_memtables(struct walk *walk)
{
    struct bytes key = walk->first->env_key;
    for (uint32_t i = 0; i < walk->memtables_count; i++) {
        struct memtable_cursor *cursor = &walk->memtables[i];
        if (cursor == walk->first || (walk->is_found[i] && bytes_equal(cursor->env_key, key)))
            walk->is_found[i] = memtable_cursor_next(cursor);
    }
    find_first(walk);
}

/* Returns a negative number if only the table has the next key, a positive number if only memtables
 * have it, and 0 if both do. A cursor must be left. */
static int compare_table(const struct walk *walk)
{
    if (walk->first == NULL) return -1;
    if (!walk->table.is_found) return 1;
    return walk->is_reverse ? bytes_compare(walk->first->env_key, walk->table.env_key)
                            : bytes_compare(walk->table.env_key, walk->first->env_key);
}

enum tl_err view_walk_at(const struct view *view, struct table_reader *table, raft_index at,
                         struct bytes start, bool is_reverse, view_on_item on_item, void *context,
                         struct tl_fault *out_fault)
{
    TL_ASSERT(!is_reverse || start.count > 0); /* no key is before the empty one */
    TL_ASSERT(view->memtables_count <= VIEW_MEMTABLES_MAX);
    struct walk walk = {.is_reverse = is_reverse, .memtables_count = view->memtables_count};
    enum tl_err err = table_cursor_open(&walk.table, table, start, is_reverse, out_fault);
    if (err != TL_OK) {
        return err;
    }
    for (uint32_t i = 0; i < view->memtables_count; i++) {
        walk.is_found[i] =
            memtable_cursor_seek(&walk.memtables[i], view->memtables[i], start, is_reverse, at);
    }
    find_first(&walk);

    /* A key and its value stay valid when their cursor advances, because memtables and the map do
     * not move in memory. */
    bool is_wanted = true;
    while (err == TL_OK && is_wanted && (walk.table.is_found || walk.first != NULL)) {
        int order = compare_table(&walk);
        struct bytes key = order < 0 ? walk.table.env_key : walk.first->env_key;
        struct bytes value = order < 0 ? walk.table.value : walk.first->version.value;
        if (order >= 0) advance_memtables(&walk);
        if (order <= 0) err = table_cursor_next(&walk.table, out_fault);
        is_wanted = err == TL_OK && on_item(context, key, value);
    }
    table_cursor_close(&walk.table);
    return err;
}

enum tl_err view_walk(struct view_reader *reader, struct bytes start, bool is_reverse,
                      view_on_item on_item, void *context, struct tl_fault *out_fault)
{
    return view_walk_at(view_reader_view(reader), view_reader_table(reader),
                        view_reader_applied(reader), start, is_reverse, on_item, context,
                        out_fault);
}
