/* view_count.c - the number of rows in a range of a view.
 *
 * Apply looks up each row that it writes, so a memtable knows which rows it has created or deleted.
 * A count is therefore the table's rows plus the changes of each memtable, and needs no merge.
 */

#include "view_internal.h"

#include "../memtable/memtable_internal.h"
#include "../table/table_internal.h"

/* Adds the changes of the memtables that the reader's transaction does not see. Returns false if
 * entries have been applied since the read began. */
static bool add_changes(const struct view_reader *reader, struct bytes after, struct bytes end,
                        struct row_changes *sum)
{
    const struct view *view = view_reader_view(reader);
    for (uint32_t i = 0; i < view->memtables_count; i++) {
        const struct memtable *memtable = view->memtables[i];
        /* A memtable stays in the view for a moment after its flush. */
        if (memtable_last(memtable) <= view_reader_table_index(reader)) break;
        if (!memtable_add_row_changes(memtable, after, end, view_reader_applied(reader), sum))
            return false;
    }
    return true;
}

enum tl_err view_count(struct view_reader *reader, struct view_count *count,
                       struct tl_fault *out_fault)
{
    static const uint8_t next_kind = ENV_KEY_ROW + 1;
    uint8_t after_space[ENV_KEY_BYTES_MAX], end_space[ENV_KEY_BYTES_MAX];
    struct table_count table = {
        .after = env_key_make(ENV_KEY_ROW, count->after, after_space),
        .end = count->end.count > 0 ? env_key_make(ENV_KEY_ROW, count->end, end_space)
                                    : bytes_make(&next_kind, 1),
        .is_time_up = count->is_time_up,
        .context = count->context,
    };
    enum tl_err err = table_count(view_reader_table(reader), &table, out_fault);
    if (err != TL_OK) return err;

    /* The memtables are counted as far as the table, which is up to the successor of its key. */
    struct bytes end = table.end;
    count->last = table.last.count > 0 ? bytes_skip(table.last, 1) : table.last;
    if (count->last.count > 0) {
        end = env_key_make(ENV_KEY_ROW, count->last, end_space);
        end_space[end.count++] = 0;
    }
    struct row_changes changes = {};
    if (!add_changes(reader, table.after, end, &changes)) return TL_ERR_NOT_FOUND;

    /* Only a damaged table can lack the rows that the memtables have deleted. */
    int64_t rows_count = (int64_t)table.items_count + changes.rows_added;
    if (rows_count < 0) return TL_ERR_NOT_FOUND;
    count->rows_count = (uint64_t)rows_count;
    count->has_changed = changes.keys_count > 0;
    return TL_OK;
}
