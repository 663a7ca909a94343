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
    struct table_cursor table;
};

/* Finds the next key among all cursors. Returns false if all cursors are at their end. */
static bool next_key(const struct walk *walk, struct bytes *out_key)
{
    bool is_any = walk->table.is_found;
    if (is_any) *out_key = walk->table.env_key;
    for (uint32_t i = 0; i < walk->memtables_count; i++) {
        const struct memtable_cursor *cursor = &walk->memtables[i];
        if (walk->is_found[i] &&
            (!is_any || bytes_precede(walk->is_reverse, cursor->env_key, *out_key))) {
            *out_key = cursor->env_key;
            is_any = true;
        }
    }
    return is_any;
}

/* Gets the value of `key`, which is at a cursor, and advances all cursors that are at it.
 * *out_value has no data when the key is deleted. The value stays valid, because memtables and the
 * map do not move in memory. */
static enum tl_err consume_key(struct walk *walk, struct bytes key, struct bytes *out_value,
                               struct tl_fault *out_fault)
{
    bool is_taken = false;
    for (uint32_t i = 0; i < walk->memtables_count; i++) {
        struct memtable_cursor *cursor = &walk->memtables[i];
        if (!walk->is_found[i] || !bytes_equal(cursor->env_key, key)) {
            continue;
        }
        if (!is_taken) *out_value = cursor->version.value;
        is_taken = true;
        walk->is_found[i] = memtable_cursor_next(cursor);
    }
    if (!walk->table.is_found || !bytes_equal(walk->table.env_key, key)) {
        TL_ASSERT(is_taken); /* next_key() has found the key at some cursor */
        return TL_OK;
    }
    if (!is_taken) *out_value = walk->table.value;
    return table_cursor_next(&walk->table, out_fault);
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
    struct bytes key;
    bool is_wanted = true;
    while (err == TL_OK && is_wanted && next_key(&walk, &key)) {
        struct bytes value;
        err = consume_key(&walk, key, &value, out_fault);
        if (err == TL_OK) is_wanted = on_item(context, key, value);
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
