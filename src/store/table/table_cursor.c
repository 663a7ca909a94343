/* table_cursor.c - walks the env keys of a table in their order.
 *
 * At a stub (key_segments.h) the cursor descends to the stub's children, which are elsewhere in the
 * table. After the last child it returns to the stub, and continues from there. Each of these jumps
 * to a child is a checked lookup, because a damaged key could make the cursor skip items.
 *
 * Invariant: `stubs` has the stubs above the item of LMDB's cursor, and `prefix` belongs to the
 * last of them.
 */

#include "table_lmdb.h"

/* The size of the rows after which a skip ends, so that its caller can check the time. Each of
 * these pages may have to be read from the disk. */
#define SKIP_BYTES_MAX (8u * SMALLEST_PAGE_BYTES)

/* An item of LMDB. The key is empty beyond the ends of the table. */
struct stored {
    MDB_val key;
    MDB_val value;
};

/* Loads the whole page of a key into the CPU cache when the cursor enters it. LMDB stores the
 * rows of a page in any order, so the processor does not predict the next row, and would wait for
 * each. */
static void load_into_cpu_cache(const void *key, const void *key_before)
{
    const uint8_t *page = (const uint8_t *)key - (uintptr_t)key % SMALLEST_PAGE_BYTES;
    if ((uintptr_t)key_before - (uintptr_t)page < SMALLEST_PAGE_BYTES) return;
    for (size_t at = 0; at < SMALLEST_PAGE_BYTES; at += CACHE_LINE_BYTES)
        __builtin_prefetch(page + at);
}

static enum tl_err corrupt(const struct table_cursor *cursor, const char *reason,
                           struct tl_fault *fault)
{
    return table_corrupt(cursor->reader->table, cursor->reader->index, reason, fault);
}

/* ---- stored items ---- */

static MDB_cursor_op step_of(const struct table_cursor *cursor)
{
    return cursor->is_reverse ? MDB_PREV : MDB_NEXT;
}

/* Moves LMDB's cursor, and checks the key at which it arrives. */
static inline enum tl_err move(struct table_cursor *cursor, MDB_cursor_op op, struct stored *item,
                               struct tl_fault *fault)
{
    const struct table *table = cursor->reader->table;
    int rc = cursor_get(table, cursor->cursor, &item->key, &item->value, op);
    if (rc != MDB_SUCCESS) {
        item->key = (MDB_val){.mv_size = 0};
        return rc == MDB_NOTFOUND ? TL_OK : table_fail(table, rc, "mdb_cursor_get", fault);
    }
    struct bytes key = bytes_of_val(&item->key);
    bool is_top = cursor->depth == 0;
    if (is_top) load_into_cpu_cache(key.data, cursor->env_key.data);
    struct lmdb_read_ahead *ahead = is_top ? &cursor->read_ahead : &cursor->children_ahead;
    if (ahead->tree != NULL) lmdb_read_ahead_step(ahead, key, bytes_of_val(&item->value));
    if (cursor->is_unchecked && is_top && key.count > 0 && stored_key_is_plain(key)) return TL_OK;
    return table_check_key(table, &item->key, &item->value, fault);
}

/* Moves to the first stored key >= start, or in reverse to the last stored key < start. */
static enum tl_err jump(struct table_cursor *cursor, struct bytes start, struct stored *out_item,
                        struct tl_fault *fault)
{
    *out_item = (struct stored){.key = val_of(start)};
    struct bytes value;
    enum tl_err err = table_reader_seek(cursor->reader, start, &value, fault);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) return err;
    if (!cursor->is_reverse) return move(cursor, MDB_SET_RANGE, out_item, fault);
    /* The next call reports any other error. */
    int rc = cursor_get(cursor->reader->table, cursor->cursor, &out_item->key, &out_item->value,
                        MDB_SET_RANGE);
    return move(cursor, rc == MDB_NOTFOUND ? MDB_LAST : MDB_PREV, out_item, fault);
}

/* Moves to a stub that is known to exist. Afterwards out_item->key points into the map. */
static enum tl_err find_stub(struct table_cursor *cursor, struct bytes stub,
                             struct stored *out_item, struct tl_fault *fault)
{
    const struct table *table = cursor->reader->table;
    out_item->key = val_of(stub);
    int rc = cursor_get(table, cursor->cursor, &out_item->key, &out_item->value, MDB_SET_KEY);
    if (rc == MDB_NOTFOUND) return corrupt(cursor, "a lookup does not find a stub", fault);
    return rc == MDB_SUCCESS ? TL_OK : table_fail(table, rc, "mdb_cursor_get", fault);
}

/* ---- levels ---- */

static struct bytes prefix_of(const struct table_cursor *cursor)
{
    return bytes_make(cursor->prefix, sizeof cursor->prefix);
}

/* Returns whether the item belongs to the cursor's level. */
static bool is_on_level(const struct table_cursor *cursor, const struct stored *item)
{
    struct bytes key = bytes_of_val(&item->key);
    if (cursor->depth > 0) return bytes_have_prefix(key, prefix_of(cursor));
    return key.count > 0 && !stored_key_is_child(key);
}

/* Restarts the read-ahead among children, because those of the next stub are in another place. */
static void restart_read_ahead(struct table_cursor *cursor)
{
    /* The header of a row follows its key, and so may be in the second page of the item. */
    size_t value_bytes_max = TL_MIN(cursor->read_ahead.value_bytes_max, BUF_BYTES_MAX);
    cursor->children_ahead =
        (struct lmdb_read_ahead){.tree = cursor->read_ahead.tree,
                                 .is_reverse = cursor->is_reverse,
                                 .value_bytes_max = value_bytes_max + 2 * SMALLEST_PAGE_BYTES};
}

static void push_stub(struct table_cursor *cursor, const struct stored *stub)
{
    cursor->stubs[cursor->depth++] = bytes_of_val(&stub->key);
    cursor->stubs_count++;
    (void)stub_children_start(bytes_of_val(&stub->key), cursor->prefix);
    restart_read_ahead(cursor);
}

/* Moves from a stub to its first child in the cursor's direction. */
static enum tl_err descend(struct table_cursor *cursor, struct stored *item, struct tl_fault *fault)
{
    if (cursor->depth == TL_COUNT_OF(cursor->stubs))
        return corrupt(cursor, "a long key has too many segments", fault);
    push_stub(cursor, item);
    uint8_t space[STORED_KEY_BYTES_MAX];
    struct bytes start = prefix_of(cursor);
    if (cursor->is_reverse) start = stub_children_end(start, space);
    struct stored child;
    enum tl_err err = jump(cursor, start, &child, fault);
    if (err != TL_OK) return err;
    if (!is_on_level(cursor, &child)) return corrupt(cursor, "a stub has no children", fault);
    *item = child;
    return TL_OK;
}

/* Moves to the item that follows the innermost stub in the cursor's direction. */
static enum tl_err ascend(struct table_cursor *cursor, struct stored *item, struct tl_fault *fault)
{
    struct bytes stub = cursor->stubs[--cursor->depth];
    if (cursor->depth > 0) memcpy(cursor->prefix, stub.data, sizeof cursor->prefix);
    restart_read_ahead(cursor);
    enum tl_err err = find_stub(cursor, stub, item, fault);
    return err != TL_OK ? err : move(cursor, step_of(cursor), item, fault);
}

/* Continues from a stored item to the next env key, which may be that of the item itself. */
static enum tl_err settle(struct table_cursor *cursor, struct stored *item, struct tl_fault *fault)
{
    enum tl_err err = TL_OK;
    for (;;) {
        if (is_on_level(cursor, item)) {
            if (!stored_key_is_stub(bytes_of_val(&item->key))) break;
            err = descend(cursor, item, fault);
        } else if (cursor->depth > 0) {
            err = ascend(cursor, item, fault);
        } else { /* Children precede all other items, so only a reverse walk ends at a child. */
            cursor->is_found = false;
            if (item->key.mv_size == 0 || cursor->is_reverse) return TL_OK;
            return corrupt(cursor, "a segment of a long key is out of place", fault);
        }
        if (err != TL_OK) return err;
    }

    cursor->is_found = true;
    cursor->env_key = bytes_of_val(&item->key);
    cursor->value = bytes_of_val(&item->value);
    if (cursor->depth > 0) {
        err = table_open_leaf_item(cursor->reader->table, cursor->value, &cursor->env_key,
                                   &cursor->value, fault);
    }
    if (err != TL_OK || cursor->is_unchecked) return err;
    return table_check_row(cursor->reader, cursor->env_key, cursor->value, false, fault);
}

/* ---- env keys ---- */

/* Descends through the stubs of `start` that exist, and begins on the level below them. */
static enum tl_err begin_segmented(struct table_cursor *cursor, struct bytes start,
                                   struct tl_fault *fault)
{
    struct key_segments segments;
    struct stored item;
    (void)key_segments_init(&segments, start);
    while (cursor->depth < segments.stubs_count) {
        struct bytes stub = segments.keys[cursor->depth], value;
        enum tl_err err = table_reader_seek(cursor->reader, stub, &value, fault);
        if (err == TL_ERR_NOT_FOUND) break;
        if (err == TL_OK) err = find_stub(cursor, stub, &item, fault);
        if (err != TL_OK) return err;
        push_stub(cursor, &item);
    }
    enum tl_err err = jump(cursor, segments.keys[cursor->depth], &item, fault);
    return err != TL_OK ? err : settle(cursor, &item, fault);
}

static enum tl_err begin(struct table_cursor *cursor, struct bytes start, struct tl_fault *fault)
{
    static const uint8_t lowest_kind = ENV_KEY_SEGMENT + 1;
    struct stored item = {.key.mv_size = 0};
    if (start.count == 0) { /* A walk of the whole table also checks an item of a lower kind. */
        enum tl_err err = move(cursor, MDB_FIRST, &item, fault);
        if (err != TL_OK) return err;
    }
    if (start.count == 0 || start.data[0] < lowest_kind) start = bytes_make(&lowest_kind, 1);
    if (env_key_is_segmented(start)) return begin_segmented(cursor, start, fault);
    enum tl_err err = jump(cursor, start, &item, fault);
    return err != TL_OK ? err : settle(cursor, &item, fault);
}

enum tl_err table_cursor_open(struct table_cursor *cursor, struct table_reader *reader,
                              struct bytes start, bool is_reverse, struct tl_fault *out_fault)
{
    TL_ASSERT(reader->is_begun);
    TL_ASSERT(!is_reverse || start.count > 0);
    *cursor = (struct table_cursor){.reader = reader, .is_reverse = is_reverse};
    if (reader->reads_ahead) {
        cursor->read_ahead =
            (struct lmdb_read_ahead){.tree = &reader->tree,
                                     .is_reverse = is_reverse,
                                     .value_bytes_max = reader->read_ahead_value_bytes_max};
    }
    int rc = mdb_cursor_open(reader->txn, reader->table->dbi, &cursor->cursor);
    if (rc != MDB_SUCCESS) {
        return table_fail(reader->table, rc, "mdb_cursor_open", out_fault);
    }
    enum tl_err err = begin(cursor, start, out_fault);
    if (err != TL_OK) table_cursor_close(cursor);
    return err;
}

enum tl_err table_cursor_next(struct table_cursor *cursor, struct tl_fault *out_fault)
{
    TL_ASSERT(cursor->is_found);
    TL_ASSERT(cursor->cursor != NULL);
    TL_ASSERT(cursor->reader->is_begun);
    struct stored item = {.key.mv_size = 0};
    enum tl_err err = move(cursor, step_of(cursor), &item, out_fault);
    return err != TL_OK ? err : settle(cursor, &item, out_fault);
}

/* Returns whether an item whose key has been checked is a row that table_cursor_skip() may pass. A
 * damaged key length shifts a row, so that its key checksum may read as 0, which means "none". Only
 * the check of the header reveals that. */
static bool is_skippable(const struct stored *item, struct bytes last, struct bytes end)
{
    struct bytes env_key = bytes_of_val(&item->key);
    if (env_key.count == 0 || env_key.data[0] != ENV_KEY_ROW || env_key_is_segmented(env_key))
        return false;
    struct bytes key = bytes_skip(env_key, 1);
    return row_has_key_checksum(bytes_of_val(&item->value)) && bytes_compare(last, key) < 0 &&
           (end.count == 0 || bytes_compare(key, end) < 0);
}

enum tl_err table_cursor_skip(struct table_cursor *cursor, struct bytes *last, struct bytes end,
                              uint64_t rows_max, uint32_t *out_count, struct tl_fault *out_fault)
{
    TL_ASSERT(cursor->is_found && !cursor->is_reverse);
    struct stored item = {.key = val_of(cursor->env_key), .value = val_of(cursor->value)};
    *out_count = 0;
    for (size_t bytes = 0;
         *out_count < rows_max && bytes < SKIP_BYTES_MAX && is_skippable(&item, *last, end);
         ++*out_count) {
        bytes += TL_MIN(item.key.mv_size + item.value.mv_size, SMALLEST_PAGE_BYTES);
        cursor->env_key = bytes_of_val(&item.key);
        *last = bytes_skip(cursor->env_key, 1);
        enum tl_err err = move(cursor, MDB_NEXT, &item, out_fault);
        if (err != TL_OK) return err;
    }
    return *out_count > 0 ? settle(cursor, &item, out_fault) : TL_OK;
}

enum tl_err table_cursor_check_lookup(const struct table_cursor *cursor, struct tl_fault *out_fault)
{
    TL_ASSERT(cursor->is_found);
    struct key_segments segments;
    MDB_val key = val_of(cursor->env_key);
    const uint8_t *stored_value = cursor->value.data;
    if (cursor->depth > 0) {
        key = val_of(key_segments_init(&segments, cursor->env_key));
        stored_value = cursor->env_key.data - LEAF_ITEM_HEAD_BYTES;
    }
    MDB_val value;
    int rc = txn_get(cursor->reader->table, cursor->reader->txn, &key, &value);
    const struct table_reader *reader = cursor->reader;
    if (rc == MDB_SUCCESS && value.mv_data == stored_value) return TL_OK;
    if (rc != MDB_SUCCESS && rc != MDB_NOTFOUND) {
        return table_fail(reader->table, rc, "mdb_get", out_fault);
    }
    return corrupt(cursor, "a lookup does not find an item", out_fault);
}

void table_cursor_close(struct table_cursor *cursor)
{
    TL_ASSERT(cursor->cursor != NULL); /* the cursor must not be closed twice */
    mdb_cursor_close(cursor->cursor);
    cursor->cursor = NULL;
}
