/* mem_table.c - implements table.h and the internal table functions of src/store over the simulated
 * disks. A table is an array of rows in key order. Every flush creates a new array, and a reader
 * keeps the array that it began with, as an LMDB transaction does. */

#include <stdlib.h>

#include "mem_disk.h"
#include "src/store/table/history_table.h"
#include "src/store/table/table_internal.h"
#include "trilith/base/crash_point.h"

struct table {
    struct mem_disk *disk;
    struct mem_table *durable;
    raft_group group;
    struct group_state state;
    uint32_t readers_count;
    bool is_stand_in;
};

struct table_reader {
    struct table *table;
    /* The version of the table that is being read; NULL between reads. */
    struct mem_table_version *version;
};

void mem_table_version_release(struct mem_table_version *version)
{
    if (version == NULL) return;
    TL_ASSERT(version->refs_count > 0);
    if (--version->refs_count > 0) return;
    for (size_t i = 0; i < version->items_count; i++) {
        buf_release(version->items[i].key);
        buf_release(version->items[i].value);
    }
    free(version->items);
    free(version);
}

static struct mem_table_version *version_acquire(struct mem_table_version *version)
{
    version->refs_count++;
    return version;
}

static struct bytes meta_key(void)
{
    static const uint8_t key = ENV_KEY_META;
    return bytes_make(&key, 1);
}

/* Returns the position of the first item whose key is >= key. */
static size_t version_search(const struct mem_table_version *version, struct bytes key)
{
    size_t low = 0;
    size_t high = version->items_count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (bytes_compare(buf_bytes(version->items[middle].key), key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static const struct mem_table_item *version_item(const struct mem_table_version *version,
                                                 struct bytes key)
{
    size_t at = version_search(version, key);
    if (at == version->items_count) return NULL;
    if (!bytes_equal(buf_bytes(version->items[at].key), key)) return NULL;
    return &version->items[at];
}

static const struct buf *version_find(const struct mem_table_version *version, struct bytes key)
{
    const struct mem_table_item *item = version_item(version, key);
    return item == NULL ? NULL : item->value;
}

/* Reports a damaged table. Only damage in the metadata group permits the process to exit. */
static enum tl_err damaged(const struct table *table, const char *reason,
                           struct tl_fault *out_fault)
{
    if (table->group == 0) return mem_disk_damaged(table->disk, 0, 0, reason, out_fault);
    tl_fault_set(out_fault, table->durable->path, table->group, 0, "%s", reason);
    return TL_ERR_CORRUPT;
}

enum tl_err table_open(const struct table_options *options, struct table **out_table,
                       struct tl_fault *out_fault)
{
    struct table *table = calloc(1, sizeof *table);
    TL_ASSERT(table != NULL);
    table->disk = mem_disk_at(options->dir);
    table->durable = mem_disk_table(table->disk, options->dir);
    table->group = options->group;
    if (table->durable->current == NULL) {
        table->durable->current = calloc(1, sizeof *table->durable->current);
        TL_ASSERT(table->durable->current != NULL);
        table->durable->current->refs_count = 1;
    }
    const struct buf *meta = version_find(table->durable->current, meta_key());
    if (meta != NULL) {
        struct bytes conf;
        enum tl_err err = group_state_decode(buf_bytes(meta), &table->state, &conf);
        if (err != TL_OK) {
            err = damaged(table, "no state row", out_fault);
            free(table);
            return err;
        }
        TL_ASSERT(table->state.index == table->durable->current->index);
    }
    if (mem_disk_hooks.on_table_open != NULL) {
        mem_disk_hooks.on_table_open(mem_disk_hooks.context, table->disk, table->group,
                                     table->durable->current);
    }
    *out_table = table;
    return TL_OK;
}

struct table *table_open_stand_in(const struct table_options *options,
                                  const struct group_state *state)
{
    struct table *table = calloc(1, sizeof *table);
    TL_ASSERT(table != NULL);
    table->disk = mem_disk_at(options->dir);
    table->durable = mem_disk_table(table->disk, options->dir);
    table->group = options->group;
    table->state = *state;
    table->is_stand_in = true;
    return table;
}

enum tl_err table_mark_damaged(const char *dir, enum table_marker mark, struct tl_fault *out_fault)
{
    struct mem_disk *disk = mem_disk_at(dir);
    enum tl_err err = mem_disk_may_write(disk, out_fault);
    if (err != TL_OK) return err;
    struct mem_table *durable = mem_disk_table(disk, dir);
    durable->mark = mark == TABLE_MARKER_NONE ? mark : table_marker_add(durable->mark, mark);
    return TL_OK;
}

enum table_marker table_get_marker(const char *dir)
{
    struct mem_disk *disk = mem_disk_at(dir);
    const struct mem_table *durable = mem_disk_find_table(disk, dir);
    if (durable == NULL) return TABLE_MARKER_NONE;
    /* Evidence against the table of group 0 permits the process to exit. */
    if (durable->mark >= TABLE_MARKER_CONFINED && strstr(dir, "/kv.0.") != NULL)
        disk->is_damage_given = true;
    return durable->mark;
}

void table_close(struct table *table)
{
    if (table == NULL) return;
    TL_ASSERT(table->readers_count == 0);
    free(table);
}

/* Does nothing, because a simulated flush is a single step. */
void table_cancel_flush(struct table *table)
{
    (void)table;
}

raft_group table_group(const struct table *table)
{
    return table->group;
}

const char *table_dir(const struct table *table)
{
    return table->durable->path;
}

enum tl_err table_delete(const char *dir, struct tl_fault *out_fault)
{
    struct mem_disk *disk = mem_disk_at(dir);
    CRASH_POINT("delete-before");
    enum tl_err err = mem_disk_may_write(disk, out_fault);
    struct mem_table *durable = mem_disk_find_table(disk, dir);
    if (err != TL_OK || durable == NULL) return err;
    mem_table_version_release(TL_TAKE(&durable->current));
    CRASH_POINT("delete-half");
    err = mem_disk_may_write(disk, out_fault);
    if (err == TL_OK) *durable = (struct mem_table){};
    return err;
}

const struct group_state *table_state(const struct table *table)
{
    return &table->state;
}

uint64_t table_data_bytes(const struct table *table)
{
    return table->disk->table_map_bytes + mem_table_bytes(table->durable);
}

/* Returns the size of the table's file, which has no free pages in the simulator. */
uint64_t table_file_bytes(const struct table *table)
{
    return table_data_bytes(table);
}

/* The state of a flush, which merges the old table and the memtable in key order into a new
 * table. */
struct merge {
    const struct mem_table_version *old;
    struct mem_table_version *new;
    size_t old_at;
    size_t capacity;
};

static struct mem_table_item *merge_push(struct merge *merge, struct buf *key, struct buf *value)
{
    if (merge->new->items_count == merge->capacity) {
        merge->capacity = merge->capacity == 0 ? 64 : 2 * merge->capacity;
        merge->new->items = realloc(merge->new->items, merge->capacity * sizeof *merge->new->items);
        TL_ASSERT(merge->new->items != NULL);
    }
    struct mem_table_item *item = &merge->new->items[merge->new->items_count++];
    *item = (struct mem_table_item){.key = key, .value = value};
    return item;
}

static void merge_keep(struct merge *merge)
{
    const struct mem_table_item *item = &merge->old->items[merge->old_at++];
    bool is_damaged = item->is_damaged;
    merge_push(merge, buf_acquire(item->key), buf_acquire(item->value))->is_damaged = is_damaged;
}

/* Copies the items before `key` from the old table to the new table, and skips an old item with
 * that key. */
static void merge_up_to(struct merge *merge, struct bytes key)
{
    while (merge->old_at < merge->old->items_count) {
        struct bytes old_key = buf_bytes(merge->old->items[merge->old_at].key);
        int order = bytes_compare(old_key, key);
        if (order > 0) break;
        if (order == 0) {
            merge->old_at++;
            break;
        }
        merge_keep(merge);
    }
}

static bool merge_item(void *context, struct bytes env_key, const struct memtable_version *version)
{
    struct merge *merge = context;
    merge_up_to(merge, env_key);
    if (version->value.data != NULL) {
        merge_push(merge, buf_copy(env_key), buf_copy(version->value));
    }
    return true;
}

static struct merge merge_begin(const struct mem_table_version *old)
{
    struct merge merge = {.old = old, .new = calloc(1, sizeof *merge.new)};
    TL_ASSERT(merge.new != NULL);
    merge.new->refs_count = 1;
    merge.new->index = old->index;
    return merge;
}

static void merge_commit(struct merge *merge, struct mem_table *durable)
{
    while (merge->old_at < merge->old->items_count) merge_keep(merge);
    mem_table_version_release(durable->current);
    durable->current = merge->new;
}

static bool merge_history_item(void *context, struct bytes env_key, struct bytes value)
{
    merge_up_to(context, env_key);
    merge_push(context, buf_copy(env_key), buf_copy(value));
    return true;
}

/* Merges the history of changes into the new table. Its keys sort after all other items. */
static void merge_history(struct merge *merge, const struct history_delta *delta)
{
    const struct mem_table_version *old = merge->old;
    struct history_trim trim = history_trim_begin(delta);
    for (size_t i = old->items_count; i-- > 0;) {
        struct bytes env_key = buf_bytes(old->items[i].key);
        if (env_key.data[0] > delta->kind) continue;
        if (!history_trim_add(&trim, env_key, buf_bytes(old->items[i].value))) break;
    }
    while (merge->old_at < old->items_count) {
        struct bytes env_key = buf_bytes(old->items[merge->old_at].key);
        if (history_trim_drops(&trim, env_key)) {
            merge->old_at++;
        } else if (env_key.data[0] < delta->kind) {
            merge_keep(merge);
        } else {
            break;
        }
    }
    (void)history_delta_write(&trim, merge_history_item, merge);
}

/* Atomically writes the rows of the memtable to the table, together with the group's state unless
 * that is NULL. The state's key 'm' sorts before all keys of a memtable. */
static void commit(struct mem_table *durable, const struct memtable *memtable,
                   const struct group_state *state, struct bytes conf)
{
    struct merge merge = merge_begin(durable->current);
    if (state != NULL) {
        uint8_t meta[GROUP_STATE_BYTES_MAX];
        size_t count = group_state_encode(state, conf, meta);
        merge_up_to(&merge, meta_key());
        merge_push(&merge, buf_copy(meta_key()), buf_copy(bytes_make(meta, count)));
        merge.new->index = state->index;
    }
    if (memtable != NULL) {
        raft_index at = memtable_final(memtable)->index;
        memtable_walk(memtable, bytes_make(NULL, 0), at, merge_item, &merge);
        for (uint8_t kind = ENV_KEY_HISTORY; kind <= ENV_KEY_DELETIONS; kind++) {
            const struct history_delta *delta = memtable_history(memtable);
            while (delta != NULL && delta->kind != kind) delta = delta->next;
            if (delta != NULL) merge_history(&merge, delta);
        }
    }
    merge_commit(&merge, durable);
}

/* The simulated disk has no page cache that could hide a failed write. */
bool table_needs_disk_check(const struct table_reader *reader)
{
    (void)reader;
    return false;
}

void table_end_disk_check(struct table_reader *reader)
{
    (void)reader;
}

enum tl_err table_flush(struct table *table, const struct memtable *memtable,
                        struct tl_fault *out_fault)
{
    TL_ASSERT(memtable_is_frozen(memtable));
    TL_ASSERT(memtable_first(memtable) == table->state.index);
    enum tl_err err = mem_disk_may_write(table->disk, out_fault);
    if (err != TL_OK) return err;
    struct group_state final = *memtable_final(memtable);
    struct bytes conf = memtable_conf(memtable);
    commit(table->durable, memtable, &final, conf);
    table->state = final;
    table->disk->flushes_count++;
    return TL_OK;
}

enum tl_err table_reader_create(struct table *table, struct table_reader **out_reader)
{
    struct table_reader *reader = calloc(1, sizeof *reader);
    TL_ASSERT(reader != NULL);
    reader->table = table;
    table->readers_count++;
    *out_reader = reader;
    return TL_OK;
}

void table_reader_destroy(struct table_reader *reader)
{
    if (reader == NULL) return;
    table_reader_end(reader);
    reader->table->readers_count--;
    free(reader);
}

/* Verifies a table item if it is a user's row. Other items are verified when they are decoded. */
static enum tl_err check_item(const struct table *table, const struct mem_table_item *item,
                              bool is_whole, struct tl_fault *out_fault)
{
    if (!item->is_damaged) return TL_OK;
    if (table->group == 0) table->disk->is_damage_given = true;
    if (item->key->data[0] != ENV_KEY_ROW) return TL_OK;
    struct row_header header;
    struct bytes row = buf_bytes(item->value);
    enum tl_err err = row_decode(row, true, &header);
    if (err == TL_OK && is_whole && !row_value_is_valid(row, &header)) err = TL_ERR_CORRUPT;
    if (err == TL_OK) return TL_OK;
    (void)damaged(table, "a row fails its check", out_fault);
    tl_fault_confine(out_fault);
    return err;
}

enum tl_err table_reader_begin(struct table_reader *reader, raft_index *out_index,
                               struct tl_fault *out_fault)
{
    table_reader_end(reader);
    struct table *table = reader->table;
    TL_ASSERT(!table->is_stand_in); /* the node does not read a table that it knows is damaged */
    const struct mem_table_item *meta = version_item(table->durable->current, meta_key());
    if (meta != NULL && meta->is_damaged) return damaged(table, "no state row", out_fault);
    reader->version = version_acquire(table->durable->current);
    *out_index = table->durable->current->index;
    return TL_OK;
}

uint64_t table_reader_revision(const struct table_reader *reader)
{
    const struct buf *meta = version_find(reader->version, meta_key());
    struct group_state state = {};
    struct bytes conf;
    if (meta != NULL) TL_ASSERT(group_state_decode(buf_bytes(meta), &state, &conf) == TL_OK);
    return state.revision;
}

void table_reader_end(struct table_reader *reader)
{
    mem_table_version_release(TL_TAKE(&reader->version));
}

static enum tl_err get(struct table_reader *reader, struct bytes env_key, bool is_whole,
                       struct bytes *out_value, struct tl_fault *out_fault)
{
    TL_ASSERT(reader->version != NULL);
    const struct mem_table_item *item = version_item(reader->version, env_key);
    if (item == NULL) return TL_ERR_NOT_FOUND;
    enum tl_err err = check_item(reader->table, item, is_whole, out_fault);
    if (err == TL_OK) *out_value = buf_bytes(item->value);
    return err;
}

enum tl_err table_get(struct table_reader *reader, struct bytes env_key, struct bytes *out_value,
                      struct tl_fault *out_fault)
{
    return get(reader, env_key, false, out_value, out_fault);
}

/* ---- the simulated implementation of table_internal.h ---- */

struct table *table_reader_table(const struct table_reader *reader)
{
    return reader->table;
}

/* A simulated table has no B-tree pages to describe. */
const struct lmdb_tree *table_reader_tree(const struct table_reader *reader)
{
    static const struct lmdb_tree empty;
    TL_ASSERT(reader->version != NULL);
    return &empty;
}

void table_reader_set_read_ahead(struct table_reader *reader, bool is_enabled,
                                 size_t value_bytes_max)
{
    (void)reader;
    (void)is_enabled;
    (void)value_bytes_max;
}

uint32_t table_readers_count(const struct table *table)
{
    return table->readers_count;
}

enum tl_err table_items_count(struct table_reader *reader, uint64_t *out_count,
                              struct tl_fault *out_fault)
{
    (void)out_fault;
    const struct mem_table_version *version = reader->version;
    *out_count = version->items_count - (version_find(version, meta_key()) == NULL ? 0 : 1);
    return TL_OK;
}

enum tl_err table_reader_state(struct table_reader *reader, struct group_state *out_state,
                               uint8_t *out_conf, uint32_t *out_conf_bytes,
                               struct tl_fault *out_fault)
{
    const struct buf *meta = version_find(reader->version, meta_key());
    struct bytes conf = bytes_make(NULL, 0);
    *out_state = (struct group_state){};
    enum tl_err err = meta == NULL ? TL_OK : group_state_decode(buf_bytes(meta), out_state, &conf);
    if (err != TL_OK) return damaged(reader->table, "no state row", out_fault);
    if (conf.count > 0) memcpy(out_conf, conf.data, conf.count);
    *out_conf_bytes = (uint32_t)conf.count;
    return TL_OK;
}

struct leaf_pages table_leaf_pages(const struct table *table)
{
    return (struct leaf_pages){.count = table->durable->current->items_count / 16 + 1};
}

enum tl_err table_corrupt(const struct table *table, raft_index index, const char *reason,
                          struct tl_fault *fault)
{
    tl_fault_set(fault, table->durable->path, table->group, index, "%s", reason);
    return TL_ERR_CORRUPT;
}

enum tl_err table_get_whole(struct table_reader *reader, struct bytes env_key,
                            struct bytes *out_value, struct tl_fault *out_fault)
{
    return get(reader, env_key, true, out_value, out_fault);
}

static enum tl_err cursor_set(struct table_cursor *cursor, size_t at, struct tl_fault *out_fault)
{
    const struct mem_table_version *version = cursor->reader->version;
    cursor->is_found = at < version->items_count;
    if (!cursor->is_found) return TL_OK;
    cursor->env_key = buf_bytes(version->items[at].key);
    cursor->value = buf_bytes(version->items[at].value);
    return check_item(cursor->reader->table, &version->items[at], false, out_fault);
}

enum tl_err table_cursor_open(struct table_cursor *cursor, struct table_reader *reader,
                              struct bytes start, bool is_reverse, struct tl_fault *out_fault)
{
    TL_ASSERT(reader->version != NULL);
    *cursor = (struct table_cursor){.reader = reader, .is_reverse = is_reverse};
    size_t at = version_search(reader->version, start) - (is_reverse ? 1 : 0);
    return cursor_set(cursor, at, out_fault);
}

enum tl_err table_cursor_next(struct table_cursor *cursor, struct tl_fault *out_fault)
{
    TL_ASSERT(cursor->is_found);
    size_t at = version_search(cursor->reader->version, cursor->env_key);
    return cursor_set(cursor, cursor->is_reverse ? at - 1 : at + 1, out_fault);
}

/* Counts at most three items, so that the small ranges of a simulation take several counts. */
enum tl_err table_count(struct table_reader *reader, struct table_count *count,
                        struct tl_fault *out_fault)
{
    struct table_cursor cursor;
    count->items_count = 0;
    enum tl_err err = table_cursor_open(&cursor, reader, count->after, false, out_fault);
    while (err == TL_OK && cursor.is_found && bytes_compare(cursor.env_key, count->end) < 0) {
        if (count->items_count == 3) return TL_OK;
        count->items_count += !bytes_equal(cursor.env_key, count->after);
        count->last = cursor.env_key;
        err = table_cursor_next(&cursor, out_fault);
    }
    count->last = bytes_make(NULL, 0);
    return err;
}

/* A lookup cannot go astray in a simulated table, which has no B-tree pages that could be
 * damaged. */
enum tl_err table_cursor_check_lookup(const struct table_cursor *cursor, struct tl_fault *out_fault)
{
    (void)out_fault;
    TL_ASSERT(cursor->is_found);
    return TL_OK;
}

void table_cursor_close(struct table_cursor *cursor)
{
    cursor->reader = NULL;
}
