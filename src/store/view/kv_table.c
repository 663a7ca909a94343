/* kv_table.c - reads and writes of the newest rows, for applying entries.
 *
 * No pin is needed: apply runs on the only thread that changes views, and views_flushed() asserts
 * that no batch is open. The transaction of a batch may be older or newer than the last flush that
 * the view knows of; in both cases the rows that it does not see are in a memtable of the view.
 *
 * Invariants:
 * (1) rows are read and written only within a batch
 * (2) the transaction of a batch is between the base of the view and the applied index
 */

#include "trilith/store/kv_table.h"

#include "../table/table_internal.h"
#include "view_internal.h"
#include "trilith/base/alloc.h"

struct kv_table {
    struct views *views;
    struct table_reader *reader;
    bool is_begun;
    struct tl_fault fault;
};

enum tl_err kv_table_create(struct views *views, struct kv_table **out_table)
{
    struct table_reader *reader = NULL;
    enum tl_err err = view_table_reader_create(views_table(views), &reader);
    if (err != TL_OK) {
        return err;
    }
    struct kv_table *table = xcalloc(1, sizeof *table);
    views_kv_table_opened(views);
    table->views = views;
    table->reader = reader;
    *out_table = table;
    return TL_OK;
}

void kv_table_destroy(struct kv_table *table)
{
    if (table == NULL) {
        return;
    }
    TL_ASSERT(!table->is_begun);
    table_reader_destroy(table->reader);
    views_kv_table_closed(table->views);
    free(table);
}

enum tl_err kv_table_begin(struct kv_table *table)
{
    TL_ASSERT(!table->is_begun); /* invariant 1 */
    raft_index index = 0;
    enum tl_err err = table_reader_begin(table->reader, &index, &table->fault);
    if (err != TL_OK) {
        return err;
    }
    if (index < views_base(table->views) || index > views_applied(table->views)) { /* invariant 2 */
        table_reader_end(table->reader);
        return table_corrupt(views_table(table->views), index,
                             "the table is not between the last flush and what was applied",
                             &table->fault);
    }
    views_apply_begin(table->views);
    table->is_begun = true;
    return TL_OK;
}

void kv_table_end(struct kv_table *table)
{
    TL_ASSERT(table->is_begun);
    table_reader_end(table->reader);
    views_apply_end(table->views);
    table->is_begun = false;
}

enum tl_err kv_table_get(struct kv_table *table, struct bytes env_key, struct bytes *out_value)
{
    TL_ASSERT(table->is_begun); /* invariant 1 */
    struct memtable_version version;
    /* Search the active memtable first, then the frozen memtables. */
    bool is_found = memtable_find_tip(views_active(table->views), env_key, &version) ||
                    view_find(views_current(table->views), 1, env_key, UINT64_MAX, &version);
    if (!is_found) {
        return table_get(table->reader, env_key, out_value, &table->fault);
    }
    if (version.value.data == NULL) {
        return TL_ERR_NOT_FOUND;
    }
    *out_value = version.value;
    return TL_OK;
}

enum tl_err kv_table_walk(struct kv_table *table, struct bytes start, view_on_item on_item,
                          void *context)
{
    TL_ASSERT(table->is_begun); /* invariant 1 */
    return view_walk_at(views_current(table->views), table->reader, UINT64_MAX, start, false,
                        on_item, context, &table->fault);
}

uint8_t *kv_table_put(struct kv_table *table, raft_index index, struct bytes env_key,
                      size_t value_bytes, size_t replaced_bytes)
{
    TL_ASSERT(table->is_begun); /* invariant 1 */
    /* readers must not see the put before it is published */
    TL_ASSERT(index > views_applied(table->views));
    return memtable_put(views_active(table->views), index, env_key, value_bytes, replaced_bytes,
                        false);
}

void kv_table_delete(struct kv_table *table, raft_index index, struct bytes env_key)
{
    TL_ASSERT(table->is_begun); /* invariant 1 */
    (void)memtable_put(views_active(table->views), index, env_key, 0, 0, true);
}

void kv_table_publish(struct kv_table *table, raft_index index)
{
    TL_ASSERT(table->is_begun); /* invariant 1 */
    memtable_publish(views_active(table->views), index);
    views_publish(table->views, index);
}

const struct tl_fault *kv_table_fault(const struct kv_table *table)
{
    return &table->fault;
}
