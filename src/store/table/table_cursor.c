/* table_cursor.c - walks the env keys of a table in their order, and counts them.
 *
 * At a stub (key_segments.h) the cursor descends to the stub's children, which are elsewhere in the
 * table. After the last child it returns to the stub, and continues from there. Each of these jumps
 * to a child is a checked lookup, because a damaged key could make the cursor skip items.
 *
 * Invariant: `stubs` has the stubs above the item of LMDB's cursor, and `prefix` belongs to the
 * last of them.
 */

#include "table_lmdb.h"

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
        item->key = (MDB_val){};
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
    struct stored item = {};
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
    struct stored item = {};
    enum tl_err err = move(cursor, step_of(cursor), &item, out_fault);
    return err != TL_OK ? err : settle(cursor, &item, out_fault);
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

/* ---- counts ---- */

/* Counts the items from that of one cursor to that of another by their leaves, as far as that is
 * possible. The first item has been counted already. Moves the LMDB cursor of `last`. */
static enum tl_err count_leaves(const struct table_cursor *first, struct table_cursor *last,
                                struct table_count *count, struct tl_fault *fault)
{
    /* Each commit rewrites the state row, so only the transaction's own tree has its address. */
    static const uint8_t state_kind = ENV_KEY_META;
    const struct lmdb_tree *tree = &first->reader->tree;
    struct stored state = {.key = val_of(bytes_make(&state_kind, 1))};
    enum tl_err err = move(last, MDB_SET_KEY, &state, fault);
    if (err != TL_OK || !lmdb_tree_has(tree, bytes_of_val(&state.key))) return err;

    /* A stub stands for any number of keys. Children precede all other items, so the lowest item
     * tells whether the leaves must be searched for stubs. */
    struct stored lowest = {};
    err = move(last, MDB_FIRST, &lowest, fault);
    if (err != TL_OK) return err;
    const struct lmdb_count leaves = {
        .first = first->env_key,
        .last = last->depth > 0 ? last->stubs[0] : last->env_key,
        .key_bytes_max = stored_key_is_child(bytes_of_val(&lowest.key)) ? SEGMENT_FIRST_BYTES : 0,
        .is_time_up = count->is_time_up,
        .context = count->context,
    };
    uint64_t items_count = lmdb_tree_count(tree, &leaves, &count->last);
    count->items_count = TL_MAX(items_count, count->items_count);
    if (count->last.data == last->env_key.data) {
        count->last = bytes_make(NULL, 0);
        return TL_OK;
    }

    /* The caller continues after the last key, so that key must be intact. */
    struct bytes value;
    err = bytes_are_within(count->last, first->env_key, last->env_key)
              ? table_get(first->reader, count->last, &value, fault)
              : TL_ERR_NOT_FOUND;
    return err == TL_ERR_NOT_FOUND ? corrupt(first, "a key is out of place", fault) : err;
}

/* Counts the items from that of the cursor on, which is within the range. */
static enum tl_err count_from(const struct table_cursor *first, struct table_count *count,
                              struct tl_fault *fault)
{
    count->items_count = 1;
    count->last = first->env_key;
    if (first->depth > 0) return TL_OK;

    struct table_cursor last;
    enum tl_err err = table_cursor_open(&last, first->reader, count->end, true, fault);
    if (err != TL_OK) return err;
    err = last.is_found ? count_leaves(first, &last, count, fault)
                        : corrupt(first, "a key is out of place", fault);
    table_cursor_close(&last);
    return err;
}

enum tl_err table_count(struct table_reader *reader, struct table_count *count,
                        struct tl_fault *out_fault)
{
    count->items_count = 0;
    count->last = bytes_make(NULL, 0);
    struct table_cursor first;
    enum tl_err err = table_cursor_open(&first, reader, count->after, false, out_fault);
    if (err != TL_OK) return err;
    if (first.is_found && bytes_equal(first.env_key, count->after))
        err = table_cursor_next(&first, out_fault);
    if (err == TL_OK && first.is_found && bytes_compare(first.env_key, count->end) < 0)
        err = count_from(&first, count, out_fault);
    table_cursor_close(&first);
    return err;
}
