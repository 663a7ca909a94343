/* table_rebuild.c - flushes a memtable by building a new table: src/store/FORMAT.md 5.
 *
 * The changes of the memtable, and then its events, arrive in the order of their keys. Before each
 * of them, the old table's items with lower keys are copied.
 *
 * Damaged pages can make a flush fail in the same way as LMDB's split. So every item of the new
 * table is checked, and their sums are compared with the memtable's final state.
 */

#include "history_table.h"
#include "table_builder.h"
#include "table_internal.h"
#include "trilith/base/crash_point.h"
#include "trilith/store/table_sums.h"

struct rebuild {
    const struct table_rebuild_options *options;
    struct table_reader *reader;
    raft_index index;        /* the index of the old table */
    struct table_cursor old; /* the first item of the old table that is not copied or skipped yet */
    struct table_builder *builder;
    struct table_sums sums;
    uint64_t committed_bytes; /* sums.bytes at the end of the last batch */
    enum tl_err err;          /* the first error, after which no step does anything */
    struct tl_fault *fault;
};

static enum tl_err begin_next_batch(struct rebuild *rebuild)
{
    const struct table_rebuild_options *options = rebuild->options;
    enum tl_err err = table_builder_commit(rebuild->builder, rebuild->fault);
    if (err != TL_OK) return err;

    rebuild->committed_bytes = rebuild->sums.bytes;
    if (options->is_stopped != NULL && options->is_stopped(options->context))
        return TL_ERR_CANCELED;
    return table_builder_begin(rebuild->builder, rebuild->fault);
}

static enum tl_err add_item(struct rebuild *rebuild, struct bytes env_key, struct bytes value)
{
    enum tl_err err = table_check_item(table_reader_table(rebuild->reader), rebuild->index,
                                       &rebuild->sums, env_key, value, rebuild->fault);
    if (err == TL_OK) err = table_builder_put(rebuild->builder, env_key, value, rebuild->fault);
    if (err != TL_OK) return err;

    bool is_full = rebuild->sums.bytes - rebuild->committed_bytes >= TABLE_BUILDER_BATCH_BYTES;
    return is_full ? begin_next_batch(rebuild) : TL_OK;
}

static bool has_old(const struct rebuild *rebuild)
{
    return rebuild->err == TL_OK && rebuild->old.is_found;
}

static void skip_old(struct rebuild *rebuild)
{
    if (rebuild->err == TL_OK) rebuild->err = table_cursor_next(&rebuild->old, rebuild->fault);
}

/* Copies the old items whose keys are below `end`, except the state row. */
static void copy_old(struct rebuild *rebuild, struct bytes end)
{
    const struct table_cursor *old = &rebuild->old;
    while (has_old(rebuild) && bytes_compare(old->env_key, end) < 0) {
        if (old->env_key.data[0] != ENV_KEY_META)
            rebuild->err = add_item(rebuild, old->env_key, old->value);
        skip_old(rebuild);
    }
}

/* Writes an item in place of the old item with its key, or omits the key if value.data is NULL.
 * Returns false after an error. */
static bool replace_item(void *context, struct bytes env_key, struct bytes value)
{
    struct rebuild *rebuild = context;
    copy_old(rebuild, env_key);
    if (has_old(rebuild) && bytes_equal(rebuild->old.env_key, env_key)) skip_old(rebuild);
    if (rebuild->err == TL_OK && value.data != NULL)
        rebuild->err = add_item(rebuild, env_key, value);
    return rebuild->err == TL_OK;
}

static bool replace_row(void *context, struct bytes env_key, const struct memtable_version *version)
{
    return replace_item(context, env_key, version->value);
}

/* Finds how much of the old table's history stays within the size limit. */
static enum tl_err measure_history(const struct rebuild *rebuild, struct history_trim *trim)
{
    const uint8_t next_kind = (uint8_t)(trim->delta->kind + 1);
    struct table_cursor cursor;
    enum tl_err err = table_cursor_open(&cursor, rebuild->reader, bytes_make(&next_kind, 1), true,
                                        rebuild->fault);
    if (err != TL_OK) return err;

    while (err == TL_OK && cursor.is_found && history_trim_add(trim, cursor.env_key, cursor.value))
        err = table_cursor_next(&cursor, rebuild->fault);
    table_cursor_close(&cursor);
    return err;
}

static void extend_history(struct rebuild *rebuild, const struct memtable *memtable, uint8_t kind)
{
    const struct history_delta *delta = memtable_history(memtable);
    while (delta != NULL && delta->kind != kind) delta = delta->next;
    if (delta == NULL || rebuild->err != TL_OK) return;

    struct history_trim trim = history_trim_begin(delta);
    rebuild->err = measure_history(rebuild, &trim);
    copy_old(rebuild, bytes_make(&kind, 1));
    while (has_old(rebuild) && history_trim_drops(&trim, rebuild->old.env_key)) skip_old(rebuild);
    (void)history_delta_write(&trim, replace_item, rebuild);
}

static enum tl_err write_items(struct rebuild *rebuild, const struct memtable *memtable)
{
    static const uint8_t above_all_kinds = UINT8_MAX;
    const struct bytes start = bytes_make(NULL, 0);
    enum tl_err err =
        table_cursor_open(&rebuild->old, rebuild->reader, start, false, rebuild->fault);
    if (err != TL_OK) return err;

    rebuild->err = table_builder_begin(rebuild->builder, rebuild->fault);
    memtable_walk(memtable, start, memtable_last(memtable), replace_row, rebuild);
    extend_history(rebuild, memtable, ENV_KEY_HISTORY);
    extend_history(rebuild, memtable, ENV_KEY_DELETIONS);
    copy_old(rebuild, bytes_make(&above_all_kinds, 1));
    table_cursor_close(&rebuild->old);
    if (rebuild->err != TL_OK) return rebuild->err;

    const char *reason = table_sums_reason(&rebuild->sums, memtable_final(memtable));
    if (reason != NULL) {
        return table_corrupt(table_reader_table(rebuild->reader), rebuild->index, reason,
                             rebuild->fault);
    }
    return table_builder_commit(rebuild->builder, rebuild->fault);
}

enum tl_err table_rebuild(struct table_reader *reader, const struct memtable *memtable,
                          const struct table_rebuild_options *options, struct tl_fault *out_fault)
{
    TL_ASSERT(memtable_is_frozen(memtable));
    const struct table *table = table_reader_table(reader);
    struct rebuild rebuild = {.options = options, .reader = reader, .fault = out_fault};

    enum tl_err err = table_reader_begin(reader, &rebuild.index, out_fault);
    if (err == TL_OK) {
        err = table_builder_create(options->dir, table_group(table), options->map_bytes,
                                   &rebuild.builder, out_fault);
    }
    if (err == TL_OK) err = write_items(&rebuild, memtable);
    table_reader_end(reader);

    if (err == TL_OK) {
        CRASH_POINT("rebuild-written");
        err = table_builder_finish(rebuild.builder, memtable_final(memtable),
                                   memtable_conf(memtable), options->free_bytes_min, out_fault);
    }
    table_builder_destroy(rebuild.builder);
    return err;
}
