/* table.c - a replica's table in LMDB: src/store/FORMAT.md 3.
 *
 * All keys are in LMDB's unnamed database; the row ENV_KEY_META has the index of their state. It is
 * written in every write transaction, so each read transaction sees exactly the state at that
 * index.
 *
 * After a failed fsync it is unknown which pages reached the disk, but LMDB would begin the next
 * transaction as if it had succeeded. So after a failed flush all later flushes return the same
 * error.
 *
 * The kernel's read-ahead is off, because it would read hundreds of pages for each lookup. Cursors,
 * flushes and reads of large values request their pages themselves (lmdb_tree.h).
 *
 * Invariants:
 * (1) `state` is that of the last flush that has succeeded, and its index rises
 * (2) after a flush with an unknown outcome the table is never written again
 * (3) values are borrowed from a reader's transaction, so they are read inside begin/end only
 * (4) the table is open as long as a reader exists
 */

#include "table_lmdb.h"

#include <fcntl.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

#include "history_table.h"
#include "../env/lmdb_env.h"
#include "trilith/base/alloc.h"
#include "trilith/base/clock.h"
#include "trilith/base/file.h"
#include "trilith/store/read_depth.h"
#include "trilith/store/table_sums.h"
#include "trilith/store/writeout.h"

#define GROUP_0_RESERVED_BYTES (1024 * 1024)
#define RESERVED_BYTES (128 * 1024)
#define UNMAP_BYTES (4u * 1024u * 1024u)
#define FILE_MODE 0600
#define FILE_NEW_NAME "new.mdb"
#define FLUSH_CHECK_KEYS 8u /* keys between two checks whether a flush has waited for the disk */
#define SURPLUS_BYTES_MIN (256u * 1024u) /* the least size of page buffers that is worth freeing */

static const uint8_t meta_key[] = {ENV_KEY_META};

enum tl_err table_fail(const struct table *table, int rc, const char *call, struct tl_fault *fault)
{
    TL_ASSERT(rc != MDB_SUCCESS);
    if (rc == ECANCELED && atomic_load(&table->is_canceled)) return TL_ERR_CANCELED;
    enum tl_err err = lmdb_env_fail(rc, call, table->dir, table->group, fault);
    TL_ASSERT(err != TL_OK);
    return err;
}

enum tl_err table_corrupt(const struct table *table, raft_index index, const char *reason,
                          struct tl_fault *fault)
{
    TL_ASSERT(reason != NULL);
    tl_fault_set(fault, table->dir, table->group, index, "%s", reason);
    return TL_ERR_CORRUPT;
}

/* ---- Checked lookups ----------------------------------------------------------------------- */

static enum tl_err item_corrupt(const struct table *table, const char *reason,
                                struct tl_fault *fault)
{
    enum tl_err err = table_corrupt(table, 0, reason, fault);
    tl_fault_confine(fault);
    return err;
}

static enum tl_err key_corrupt(const struct table *table, struct bytes key, struct tl_fault *fault)
{
    char item[ITEM_TEXT_BYTES];
    char reason[sizeof fault->reason];
    (void)snprintf(reason, sizeof reason, "a key fails its checksum, or is of no known kind: %s",
                   table_item_text(key, item));
    return item_corrupt(table, reason, fault);
}

enum tl_err table_check_key(const struct table *table, const MDB_val *key, const MDB_val *value,
                            struct tl_fault *fault)
{
    if (stored_key_is_valid(bytes_of_val(key), bytes_of_val(value))) return TL_OK;
    return key_corrupt(table, bytes_of_val(key), fault);
}

enum tl_err table_open_leaf_item(const struct table *table, struct bytes stored_value,
                                 struct bytes *out_env_key, struct bytes *out_value,
                                 struct tl_fault *fault)
{
    if (!leaf_item_decode(stored_value, out_env_key, out_value))
        return item_corrupt(table, "the length of a long key is damaged", fault);
    if (env_key_is_valid(*out_env_key, *out_value)) return TL_OK;
    return key_corrupt(table, *out_env_key, fault);
}

/* Checks an item next to an absent key. A damaged key length shifts the row, so that its key
 * checksum may read as 0, which means "none". The header checksum reveals that. */
static enum tl_err check_neighbour(const struct table *table, const MDB_val *key,
                                   const MDB_val *value, struct tl_fault *fault)
{
    enum tl_err err = table_check_key(table, key, value, fault);
    if (err != TL_OK || !env_key_has_row(bytes_of_val(key))) return err;
    if (stored_key_is_stub(bytes_of_val(key))) return TL_OK;
    struct row_header header;
    if (row_decode(bytes_of_val(value), true, &header) == TL_OK) return TL_OK;
    return item_corrupt(table, "the row next to an absent key has a damaged header", fault);
}

/* The keys before and after an absent key. mv_data is NULL at the ends of the table. */
struct neighbours {
    MDB_val before;
    MDB_val after;
};

/* Moves the cursor to `stored_key` and returns its value. One damaged key can lead a binary search
 * to the wrong place, but the search then ends next to that key, or between keys that do not
 * enclose `stored_key`. So TL_ERR_NOT_FOUND is returned only after both neighbours were checked. */
static enum tl_err seek(const struct table *table, MDB_cursor *cursor, struct bytes stored_key,
                        struct bytes *out_value, struct neighbours *out_neighbours,
                        struct tl_fault *fault)
{
    MDB_val key = val_of(stored_key);
    MDB_val value;
    *out_neighbours = (struct neighbours){};
    int rc = cursor_get(table, cursor, &key, &value, MDB_SET_RANGE);
    if (rc != MDB_SUCCESS && rc != MDB_NOTFOUND) return table_fail(table, rc, "a lookup", fault);

    bool is_enclosed = true;
    if (rc == MDB_SUCCESS) {
        int order = bytes_compare(stored_key, bytes_of_val(&key));
        *out_value = bytes_of_val(&value);
        if (order == 0) return table_check_key(table, &key, &value, fault);
        enum tl_err err = check_neighbour(table, &key, &value, fault);
        if (err != TL_OK) return err;
        is_enclosed = order < 0;
        out_neighbours->after = key;
    }

    /* The key seems to be absent, and its successor is intact. Check its predecessor too. */
    rc = cursor_get(table, cursor, &key, &value, rc == MDB_SUCCESS ? MDB_PREV : MDB_LAST);
    if (rc != MDB_SUCCESS && rc != MDB_NOTFOUND) return table_fail(table, rc, "a lookup", fault);
    if (rc == MDB_SUCCESS) {
        enum tl_err err = check_neighbour(table, &key, &value, fault);
        if (err != TL_OK) return err;
        is_enclosed = is_enclosed && bytes_compare(bytes_of_val(&key), stored_key) < 0;
        out_neighbours->before = key;
    }

    if (is_enclosed) return TL_ERR_NOT_FOUND;
    return table_corrupt(table, 0, "a lookup has ended between the wrong keys", fault);
}

/* Returns whether a lookup of `key` from the root, and one step from there, arrive at `next`. */
static bool leads_to(struct table_reader *reader, MDB_val key, MDB_cursor_op step, MDB_val next)
{
    if (key.mv_data == NULL) return true;
    MDB_val value;
    int rc = mdb_cursor_renew(reader->txn, reader->cursor); /* makes the lookup begin at the root */
    if (rc == MDB_SUCCESS) rc = cursor_get(reader->table, reader->cursor, &key, &value, MDB_SET);
    if (rc != MDB_SUCCESS) return false;
    rc = cursor_get(reader->table, reader->cursor, &key, &value, step);
    return rc == MDB_SUCCESS ? key.mv_data == next.mv_data
                             : rc == MDB_NOTFOUND && next.mv_data == NULL;
}

/* Looks up a key like seek(). A damaged page number in a branch page can lead to the leaf of other
 * keys, so that the key seems to be absent between two leaves. That leaf has other neighbours when
 * it is reached through its own keys. */
enum tl_err table_reader_seek(struct table_reader *reader, struct bytes stored_key,
                              struct bytes *out_value, struct tl_fault *fault)
{
    const struct table *table = reader->table;
    struct neighbours found;
    enum tl_err err = seek(table, reader->cursor, stored_key, out_value, &found, fault);
    if (err != TL_ERR_NOT_FOUND) return err;
    uintptr_t distance = ((uintptr_t)found.before.mv_data - table->map.begin) ^
                         ((uintptr_t)found.after.mv_data - table->map.begin);
    if (distance < table->page_bytes) return err; /* both are in the same leaf */
    if (leads_to(reader, found.before, MDB_NEXT, found.after) &&
        leads_to(reader, found.after, MDB_PREV, found.before)) {
        return err;
    }
    return table_corrupt(table, 0, "a lookup has ended in the wrong leaf", fault);
}

/* ---- Opening ------------------------------------------------------------------------------- */

static int env_open(const struct table_options *options, const char *path, unsigned flags,
                    MDB_env **out_env)
{
    TL_ASSERT((flags & LMDB_ENV_UNSAFE_FLAGS) == 0);
    MDB_env *env = NULL;
    int rc = mdb_env_create(&env);
    if (rc != MDB_SUCCESS) {
        return rc;
    }
    rc = mdb_env_set_mapsize(
        env, lmdb_env_map_bytes(options->dir, options->map_bytes, options->map_headroom_bytes));
    if (rc == MDB_SUCCESS) rc = mdb_env_set_maxreaders(env, options->readers_max);
    /* With MDB_NOTLS, a reader's slot belongs to its transaction, not to its thread. */
    flags |= MDB_NOTLS | MDB_NORDAHEAD;
    if (rc == MDB_SUCCESS) rc = mdb_env_open(env, path, flags, FILE_MODE);
    if (rc != MDB_SUCCESS) {
        mdb_env_close(env);
        return rc;
    }
    *out_env = env;
    return MDB_SUCCESS;
}

static int put_state(MDB_txn *txn, MDB_dbi dbi, const struct group_state *state, struct bytes conf)
{
    TL_ASSERT(state->records_first <= state->records_next); /* otherwise it would not decode */
    uint8_t bytes[GROUP_STATE_BYTES_MAX];
    size_t count = group_state_encode(state, conf, bytes);
    TL_ASSERT(count <= sizeof bytes);
    MDB_val key = val_of(bytes_make(meta_key, sizeof meta_key));
    MDB_val value = val_of(bytes_make(bytes, count));
    return mdb_put(txn, dbi, &key, &value, 0);
}

/* Writes the initial all-zero group state into an empty env, and syncs it. */
static int env_init(MDB_env *env)
{
    MDB_txn *txn = NULL;
    MDB_dbi dbi;
    int rc = mdb_txn_begin(env, NULL, 0, &txn);
    if (rc != MDB_SUCCESS) {
        return rc;
    }
    rc = mdb_dbi_open(txn, NULL, 0, &dbi);
    const struct group_state zero = {};
    if (rc == MDB_SUCCESS) rc = put_state(txn, dbi, &zero, bytes_make(NULL, 0));
    if (rc != MDB_SUCCESS) {
        mdb_txn_abort(txn);
        return rc;
    }
    return mdb_txn_commit(txn);
}

/* Builds the file under another name and renames it. Otherwise a power cut during creation could
 * leave a file without some of its pages, which looks like damage. */
static enum tl_err table_create(struct table *table, const struct table_options *options,
                                struct tl_fault *out_fault)
{
    TL_ASSERT(!table->is_read_only);
    char path_new[PATH_MAX];
    char path_lock[PATH_MAX];
    char path[PATH_MAX];
    if (!path_join(path_new, table->dir, FILE_NEW_NAME) ||
        !path_join(path_lock, table->dir, FILE_NEW_NAME "-lock") ||
        !path_join(path, table->dir, "data.mdb")) {
        return table_fail(table, ENAMETOOLONG, "creating the table", out_fault);
    }

    if (unlink(path_new) != 0 && errno != ENOENT) { /* left by an interrupted start */
        return table_fail(table, errno, "unlink of " FILE_NEW_NAME, out_fault);
    }
    int rc = lmdb_env_create_file(path_new, FILE_MODE);
    if (rc != 0) {
        return table_fail(table, rc, "creating " FILE_NEW_NAME, out_fault);
    }

    MDB_env *env = NULL;
    rc = env_open(options, path_new, MDB_NOSUBDIR, &env);
    if (rc != MDB_SUCCESS) {
        return table_fail(table, rc, "mdb_env_open of " FILE_NEW_NAME, out_fault);
    }
    rc = env_init(env);
    mdb_env_close(env);
    if (rc != MDB_SUCCESS) {
        return table_fail(table, rc, "writing " FILE_NEW_NAME, out_fault);
    }

    if (unlink(path_lock) != 0) {
        return table_fail(table, errno, "unlink of the lock of " FILE_NEW_NAME, out_fault);
    }
    if (rename(path_new, path) != 0) {
        return table_fail(table, errno, "rename of " FILE_NEW_NAME, out_fault);
    }
    return lmdb_env_sync_dir(table->dir, table->group, out_fault);
}

/* Reads and decodes the state row. *out_conf borrows from the transaction. */
static enum tl_err read_state(const struct table *table, MDB_txn *txn,
                              struct group_state *out_state, struct bytes *out_conf,
                              struct tl_fault *out_fault)
{
    MDB_val key = val_of(bytes_make(meta_key, sizeof meta_key));
    MDB_val value;
    int rc = txn_get(table, txn, &key, &value);
    if (rc == MDB_NOTFOUND) {
        return table_corrupt(table, 0, "the state row is missing", out_fault);
    }
    if (rc != MDB_SUCCESS) {
        return table_fail(table, rc, "mdb_get of the state row", out_fault);
    }
    enum tl_err err = group_state_decode(bytes_of_val(&value), out_state, out_conf);
    if (err != TL_OK) {
        tl_fault_set(out_fault, table->dir, table->group, 0, "the state row: %s", tl_err_text(err));
    }
    return err;
}

static uint64_t bytes_of_pages(const MDB_stat *stat)
{
    return (stat->ms_branch_pages + stat->ms_leaf_pages + stat->ms_overflow_pages) * stat->ms_psize;
}

/* Records the sizes and the root of the table after a commit, or at open, and checks the readers of
 * a file that has grown. */
static int record_sizes(struct table *table, const MDB_stat *stat)
{
    MDB_envinfo info;
    int rc = mdb_env_info(table->env, &info);
    if (rc != MDB_SUCCESS) return rc;
    lmdb_readers_check(&table->readers, table->env, &info, table->page_bytes);

    table->leaf_pages = stat->ms_leaf_pages;
    table->data_bytes = bytes_of_pages(stat);
    table->file_bytes = ((uint64_t)info.me_last_pgno + 1) * stat->ms_psize;
    table->root = lmdb_tree_newest_root((const uint8_t *)table->map.begin, table->page_bytes);
    return MDB_SUCCESS;
}

/* Returns the tree of the last commit. If the caller's transaction has just begun, that may be the
 * commit before the transaction's, or a later one. Neither's pages are reused during the
 * transaction. */
static struct lmdb_tree tree_of(const struct table *table)
{
    uint64_t root = table->root; /* loaded first, so that the file is large enough for this root */
    return (struct lmdb_tree){.map = (const uint8_t *)table->map.begin,
                              .page_bytes = table->page_bytes,
                              .pages_count = table->file_bytes / table->page_bytes,
                              .root = root};
}

/* Checks the content of the env and loads its state. */
static enum tl_err table_load(struct table *table, struct tl_fault *out_fault)
{
    TL_ASSERT(table->env != NULL);
    TL_ASSERT(atomic_load(&table->readers_count) == 0);
    MDB_txn *txn = NULL;
    int rc = lmdb_readers_begin(table->env, &txn);
    if (rc != MDB_SUCCESS) {
        return table_fail(table, rc, "mdb_txn_begin", out_fault);
    }

    enum tl_err err = lmdb_env_check_size(txn, table->dir, table->group, out_fault);
    MDB_stat stat = {};
    if (err == TL_OK) {
        rc = mdb_dbi_open(txn, NULL, 0, &table->dbi);
        if (rc == MDB_SUCCESS) rc = mdb_stat(txn, table->dbi, &stat);
        if (rc != MDB_SUCCESS) err = table_fail(table, rc, "mdb_dbi_open", out_fault);
    }

    struct bytes conf;
    if (err == TL_OK) err = read_state(table, txn, &table->state, &conf, out_fault);
    if (err == TL_OK) {
        rc = mdb_env_get_fd(table->env, &table->fd);
        table->page_bytes = stat.ms_psize;
        if (rc == MDB_SUCCESS) rc = lmdb_map_locate(&table->map, txn, table->page_bytes);
        if (rc == MDB_SUCCESS) rc = record_sizes(table, &stat);
        if (rc != MDB_SUCCESS) err = table_fail(table, rc, "measuring the table", out_fault);
    }

    mdb_txn_abort(txn); /* the unnamed database's handle stays valid */
    return err;
}

static enum tl_err open_steps(struct table *table, const struct table_options *options,
                              struct tl_fault *out_fault)
{
    bool exists = false;
    enum tl_err err = lmdb_env_check_file(table->dir, table->group, &exists, out_fault);
    if (err == TL_OK && !exists && options->is_read_only) {
        tl_fault_set(out_fault, table->dir, table->group, 0, "there is no table");
        err = TL_ERR_NOT_FOUND;
    }
    if (err == TL_OK && !exists) {
        err = table_create(table, options, out_fault);
    } else if (err == TL_OK && !options->is_read_only) {
        err = lmdb_env_settle(table->dir, table->group, out_fault);
    }
    if (err != TL_OK) {
        return err;
    }

    TL_ASSERT(table->env == NULL);
    /* In read-only mode, the data directory's lock replaces LMDB's lock file. */
    unsigned flags = options->is_read_only ? MDB_RDONLY | MDB_NOLOCK : 0u;
    int rc = env_open(options, table->dir, flags, &table->env);
    if (rc != MDB_SUCCESS) {
        return table_fail(table, rc, "mdb_env_open", out_fault);
    }

    if (options->is_read_only) return table_load(table, out_fault);
    rc = table_load_unchecked(table);
    if (rc != 0) return table_fail(table, rc, "looking for the file unchecked", out_fault);

    lmdb_map_catch_assertions(&table->map, table->env);
    (void)lmdb_map_set_current(&table->map); /* the address of the map is not known yet */
    err = table_load(table, out_fault);
    (void)lmdb_map_set_current(NULL);
    if (err == TL_OK) lmdb_map_watch(&table->map);
    return err;
}

static struct table *table_allocate(const struct table_options *options)
{
    TL_ASSERT(options->dir != NULL);
    struct table *table = xcalloc(1, sizeof *table);
    table->dir = xstrdup(options->dir);
    table->map.dir = table->dir;
    table->map.marks_table = true;
    table->map.marks_store = options->group == 0;
    table->group = options->group;
    table->is_read_only = options->is_read_only;
    return table;
}

struct table *table_open_stand_in(const struct table_options *options,
                                  const struct group_state *state)
{
    struct table *table = table_allocate(options);
    table->state = *state;
    return table;
}

/* Allocates blocks after the end of the file, without changing its size. A flush of a new placement
 * or configuration then succeeds on a full file system, so the members can still be changed. A
 * failure only means that there is no such reserve. */
static void reserve_blocks(const struct table *table)
{
    if (table->is_read_only) return;
    (void)fallocate(table->fd, FALLOC_FL_KEEP_SIZE, (off_t)table_file_bytes(table),
                    table->group == 0 ? GROUP_0_RESERVED_BYTES : RESERVED_BYTES);
}

enum tl_err table_open(const struct table_options *options, struct table **out_table,
                       struct tl_fault *out_fault)
{
    TL_ASSERT(options->map_bytes > 0);
    TL_ASSERT(options->readers_max > 0);
    struct table *table = table_allocate(options);
    enum tl_err err = open_steps(table, options, out_fault);
    if (err != TL_OK) {
        table_close(table);
        return err;
    }
    reserve_blocks(table);
    *out_table = table;
    return TL_OK;
}

/* Removes the file's pages from the map in portions. munmap() would lock the address space for all
 * of them, and an event loop that allocates memory could wait beyond an election timeout. */
static void unmap_pages(const struct table *table)
{
    uint64_t bytes = TL_MIN(table_file_bytes(table), table->map.bytes);
    if (bytes < UNMAP_BYTES) return;

    /* The map's address was derived from the file, which may be damaged. At a wrong address
     * madvise() would erase other memory. */
    uint8_t header[64];
    if (pread(table->fd, header, sizeof header, 0) != (ssize_t)sizeof header ||
        memcmp(header, (const void *)table->map.begin, sizeof header) != 0)
        return;
    for (uint64_t at = 0; at + UNMAP_BYTES <= bytes; at += UNMAP_BYTES)
        (void)madvise((void *)(table->map.begin + at), UNMAP_BYTES, MADV_DONTNEED);
}

void table_close(struct table *table)
{
    if (table == NULL) {
        return;
    }
    TL_ASSERT(atomic_load(&table->readers_count) == 0); /* invariant 4 */
    lmdb_sweep_end(&table->sweep);
    if (table->latched == TL_OK) table_clear_unchecked(table);
    unmap_pages(table);
    lmdb_map_unwatch(&table->map);
    if (table->env != NULL) mdb_env_close(table->env);
    free(table->dir);
    free(table);
}

enum tl_err table_mark_damaged(const char *dir, enum table_marker mark, struct tl_fault *out_fault)
{
    int error = lmdb_set_table_marker(dir, mark);
    if (error != 0) return lmdb_env_fail(error, "marking the table", dir, UINT32_MAX, out_fault);
    return lmdb_env_sync_dir(dir, UINT32_MAX, out_fault);
}

enum table_marker table_get_marker(const char *dir)
{
    return lmdb_get_table_marker(dir);
}

const char *table_dir(const struct table *table)
{
    return table->dir;
}

raft_group table_group(const struct table *table)
{
    return table->group;
}

const struct group_state *table_state(const struct table *table)
{
    return &table->state;
}

struct leaf_pages table_leaf_pages(const struct table *table)
{
    return (struct leaf_pages){.count = table->leaf_pages, .page_bytes = table->page_bytes};
}

uint64_t table_data_bytes(const struct table *table)
{
    return table->data_bytes;
}

uint64_t table_file_bytes(const struct table *table)
{
    return table->file_bytes;
}

/* ---- Flushing ------------------------------------------------------------------------------ */

struct flush {
    struct table *table;
    MDB_txn *txn;
    MDB_cursor *cursor;
    const struct memtable *memtable;
    long faults_count;   /* the thread's major page faults before the flush */
    uint32_t keys_ahead; /* keys that are left until the next call of flush_prefetch() */
    enum tl_err err;
    struct tl_fault *fault;
};

static long thread_faults_count(void)
{
    struct rusage usage;
    int rc = getrusage(RUSAGE_THREAD, &usage);
    TL_ASSERT(rc == 0);
    return usage.ru_majflt;
}

struct next_keys {
    struct lmdb_tree tree;
    uint32_t keys_count;
    uint32_t count;     /* the number of searches; a segmented key has several */
    uint32_t count_max; /* the number of searches from which no key is added */
    struct lmdb_search searches[READ_DEPTH_MAX + SEGMENTS_MAX];
    uint32_t segmented_count;
    struct key_segments *segmented[READ_DEPTH_MAX]; /* owned */
};

static void add_search(struct next_keys *next, struct bytes stored_key)
{
    next->searches[next->count++] = (struct lmdb_search){.tree = &next->tree, .key = stored_key};
}

static bool add_next_key(void *context, struct bytes env_key,
                         const struct memtable_version *version)
{
    (void)version;
    struct next_keys *next = context;
    if (env_key_is_segmented(env_key)) {
        struct key_segments *segments = xmalloc(sizeof *segments);
        next->segmented[next->segmented_count++] = segments;
        add_search(next, key_segments_init(segments, env_key));
        for (uint32_t i = 0; i < segments->stubs_count; i++) add_search(next, segments->keys[i]);
    } else {
        add_search(next, env_key);
    }
    next->keys_count++;
    return next->count < next->count_max;
}

/* Reads the pages of the next keys of a flush in parallel, if the flush has had to wait for a page.
 * Returns the number of keys, from env_key on, that need no further call. */
static uint32_t flush_prefetch(const struct flush *flush, struct bytes env_key)
{
    if (thread_faults_count() == flush->faults_count) return FLUSH_CHECK_KEYS;
    struct next_keys *next = xmalloc(sizeof *next);
    next->tree = tree_of(flush->table);
    next->count_max = read_depth(clock_boottime_ns());
    next->keys_count = next->count = next->segmented_count = 0;
    memtable_walk(flush->memtable, env_key, memtable_last(flush->memtable), add_next_key, next);
    lmdb_tree_prefetch(next->searches, next->count);
    uint32_t keys_count = next->keys_count;
    for (uint32_t i = 0; i < next->segmented_count; i++) free(next->segmented[i]);
    free(next);
    return keys_count;
}

/* Writes an item, or deletes it if item.data is NULL; returns false after an error. Items are
 * written in key order, so that the cursor mostly stays on its leaf instead of descending from the
 * root. Deletions use an internal cursor of LMDB, which adjusts flush->cursor.
 *
 * The place of each key is checked first. A key that was damaged after apply had read it would
 * otherwise make LMDB store a row in the wrong place, where its correct checksums would hide that.
 */
static bool flush_item(void *context, struct bytes stored_key, struct bytes item)
{
    struct flush *flush = context;
    TL_ASSERT(stored_key.data[0] != ENV_KEY_META); /* only put_state() writes the state row */
    TL_ASSERT(flush->err == TL_OK);                /* the first error ends the walk */
    struct bytes old;
    struct neighbours neighbours;
    enum tl_err err =
        seek(flush->table, flush->cursor, stored_key, &old, &neighbours, flush->fault);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) {
        flush->err = err;
        return false;
    }

    MDB_val key = val_of(stored_key);
    MDB_val value = val_of(item);
    int rc = MDB_SUCCESS;
    if (item.data != NULL) {
        rc = mdb_cursor_put(flush->cursor, &key, &value, 0);
    } else if (err == TL_OK) { /* otherwise the key was put and deleted in this memtable */
        rc = mdb_del(flush->txn, flush->table->dbi, &key, NULL);
        /* seek() found the key, so a branch page is damaged */
        if (rc == MDB_NOTFOUND) rc = MDB_CORRUPTED;
    }
    if (rc != MDB_SUCCESS) {
        flush->err = table_fail(flush->table, rc, "flushing a memtable", flush->fault);
    }
    return flush->err == TL_OK;
}

/* Returns whether a stored key begins with the prefix. An error is stored in flush->err. */
static bool flush_has_prefix(struct flush *flush, struct bytes prefix)
{
    struct bytes value;
    struct neighbours neighbours;
    enum tl_err err = seek(flush->table, flush->cursor, prefix, &value, &neighbours, flush->fault);
    if (err == TL_ERR_NOT_FOUND) return bytes_have_prefix(bytes_of_val(&neighbours.after), prefix);
    flush->err = err;
    return err == TL_OK;
}

/* Writes a leaf item, and those of its stubs that are missing. */
static void put_segmented(struct flush *flush, struct bytes env_key, struct bytes value)
{
    struct key_segments segments;
    struct bytes leaf = key_segments_init(&segments, env_key);
    struct buf *item = leaf_item_encode(leaf, env_key, value);
    (void)flush_item(flush, leaf, buf_bytes(item));
    buf_release(item);
    for (uint32_t i = segments.stubs_count; i > 0 && flush->err == TL_OK; i--) {
        struct bytes stub = segments.keys[i - 1];
        if (flush_has_prefix(flush, stub) || flush->err != TL_OK) return;
        uint8_t space[STUB_VALUE_BYTES];
        (void)flush_item(flush, stub, stub_encode(stub, space));
    }
}

/* Deletes a leaf item, and those of its stubs that lose their last child. */
static void delete_segmented(struct flush *flush, struct bytes env_key)
{
    struct key_segments segments;
    (void)key_segments_init(&segments, env_key);
    for (uint32_t i = segments.stubs_count;; i--) {
        if (!flush_item(flush, segments.keys[i], bytes_make(NULL, 0)) || i == 0) return;
        struct bytes siblings = bytes_make(segments.keys[i].data, SEGMENT_PREFIX_BYTES);
        if (flush_has_prefix(flush, siblings) || flush->err != TL_OK) return;
    }
}

static bool flush_row(void *context, struct bytes env_key, const struct memtable_version *version)
{
    struct flush *flush = context;
    if (atomic_load(&flush->table->is_canceled)) {
        flush->err = TL_ERR_CANCELED;
        return false;
    }

    if (flush->keys_ahead == 0) flush->keys_ahead = flush_prefetch(flush, env_key);
    flush->keys_ahead--;
    if (!env_key_is_segmented(env_key)) return flush_item(flush, env_key, version->value);
    if (version->value.data != NULL) {
        put_segmented(flush, env_key, version->value);
    } else {
        delete_segmented(flush, env_key);
    }
    return flush->err == TL_OK;
}

/* Deletes the history items that exceed the size limit. Each key is checked before it is deleted,
 * because it may be the damaged key of another item. */
static enum tl_err trim_history(const struct flush *flush, struct history_trim *trim)
{
    const uint8_t kind = (uint8_t)trim->delta->kind;
    const uint8_t next_kind = (uint8_t)(kind + 1);
    const struct table *table = flush->table;

    /* The newest items are kept, so count them backwards from the end of the kind. */
    MDB_val key = val_of(bytes_make(&next_kind, 1));
    MDB_val value;
    int rc = cursor_get(table, flush->cursor, &key, &value, MDB_SET_RANGE);
    if (rc == MDB_SUCCESS || rc == MDB_NOTFOUND) {
        rc =
            cursor_get(table, flush->cursor, &key, &value, rc == MDB_SUCCESS ? MDB_PREV : MDB_LAST);
    }
    while (rc == MDB_SUCCESS && history_trim_add(trim, bytes_of_val(&key), bytes_of_val(&value))) {
        rc = cursor_get(table, flush->cursor, &key, &value, MDB_PREV);
    }

    /* Delete the older segments from the front. */
    while (rc == MDB_SUCCESS) {
        key = val_of(bytes_make(&kind, 1));
        rc = cursor_get(table, flush->cursor, &key, &value, MDB_SET_RANGE);
        if (rc != MDB_SUCCESS || !history_trim_drops(trim, bytes_of_val(&key))) break;
        enum tl_err err = table_check_key(table, &key, &value, flush->fault);
        if (err != TL_OK) return err;
        rc = mdb_cursor_del(flush->cursor, 0);
    }

    if (rc == MDB_SUCCESS || rc == MDB_NOTFOUND) return TL_OK;
    return table_fail(table, rc, "deleting events", flush->fault);
}

static void flush_histories(struct flush *flush)
{
    const struct history_delta *delta = memtable_history(flush->memtable);
    for (; delta != NULL && flush->err == TL_OK; delta = delta->next) {
        struct history_trim trim = history_trim_begin(delta);
        flush->err = trim_history(flush, &trim);
        if (flush->err == TL_OK) (void)history_delta_write(&trim, flush_item, flush);
    }
}

/* Writes the rows, the events and the state. The cursor is closed on return, as it must be before
 * the write transaction ends. */
static enum tl_err flush_rows(struct flush *flush, MDB_stat *out_stat)
{
    const struct table *table = flush->table;
    const struct memtable *memtable = flush->memtable;
    const struct group_state *final = memtable_final(memtable);
    TL_ASSERT(final->index == memtable_last(memtable)); /* so all versions are written */
    int rc = mdb_cursor_open(flush->txn, table->dbi, &flush->cursor);
    if (rc == MDB_SUCCESS) {
        memtable_walk(memtable, bytes_make(NULL, 0), final->index, flush_row, flush);
        flush_histories(flush);
        mdb_cursor_close(flush->cursor);
        if (flush->err != TL_OK) return flush->err;
        rc = put_state(flush->txn, table->dbi, final, memtable_conf(memtable));
    }
    if (rc == MDB_SUCCESS) rc = mdb_stat(flush->txn, table->dbi, out_stat);
    return rc == MDB_SUCCESS ? TL_OK : table_fail(table, rc, "flushing a memtable", flush->fault);
}

static enum tl_err flush_steps(struct table *table, const struct memtable *memtable,
                               struct tl_fault *out_fault)
{
    struct flush flush = {.table = table,
                          .memtable = memtable,
                          .faults_count = thread_faults_count(),
                          .fault = out_fault};
    int rc = mdb_txn_begin(table->env, NULL, 0, &flush.txn);
    if (rc != MDB_SUCCESS) {
        return table_fail(table, rc, "mdb_txn_begin", out_fault);
    }

    MDB_stat stat;
    rc = lmdb_sweep_prepare(&table->sweep, flush.txn, table->dbi);
    enum tl_err err = rc == MDB_SUCCESS ? flush_rows(&flush, &stat)
                                        : table_fail(table, rc, "sorting free pages", out_fault);
    if (err != TL_OK) {
        mdb_txn_abort(flush.txn);
        return err;
    }

    /* The flush is durable when this commit succeeds. */
    rc = mdb_txn_commit(flush.txn);
    if (rc != MDB_SUCCESS) {
        return table_fail(table, rc, "mdb_txn_commit", out_fault);
    }

    rc = record_sizes(table, &stat);
    if (rc != MDB_SUCCESS) {
        return table_fail(table, rc, "measuring the table", out_fault);
    }
    return lmdb_env_check_named(table->env, table->dir, table->group, out_fault);
}

/* An eighth is added for branch pages and for the error of the estimate, because a buffer that is
 * not counted is never freed. */
uint64_t table_flush_bytes_of(const struct memtable *memtable)
{
    uint64_t bytes = memtable_pages(memtable) * MEMTABLE_PAGE_BYTES;
    const struct history_delta *delta = memtable_history(memtable);
    for (; delta != NULL; delta = delta->next) bytes += history_delta_bytes(delta);
    return bytes + bytes / 8;
}

enum tl_err table_flush(struct table *table, const struct memtable *memtable,
                        struct tl_fault *out_fault)
{
    TL_ASSERT(table->env != NULL);
    TL_ASSERT(!table->is_read_only);
    TL_ASSERT(memtable_is_frozen(memtable));
    TL_ASSERT(memtable_first(memtable) == table->state.index);
    TL_ASSERT(memtable_final(memtable)->index > table->state.index); /* invariant 1 */
    if (table->latched != TL_OK) {                                   /* invariant 2 */
        tl_fault_set(out_fault, table->dir, table->group, 0, "an earlier flush failed");
        return table->latched;
    }
    (void)lmdb_map_set_current(&table->map);
    table->writeout = (struct writeout){.is_canceled = &table->is_canceled,
                                        .gap_bytes_max = table->gap_bytes_max};
    writeout_watch(table->fd, &table->writeout);
    enum tl_err err = flush_steps(table, memtable, out_fault);
    writeout_watch(-1, NULL);
    (void)lmdb_map_set_current(NULL);

    /* A split fails before the commit has written anything, so the table's state is known. */
    if (err != TL_ERR_PAGE_FULL) table->latched = err;
    if (err == TL_ERR_IO) (void)table_set_unchecked(table); /* the next scrub is the fallback */
    if (err != TL_OK) return err;

    table_clear_unchecked(table);
    table->state = *memtable_final(memtable);
    table->flush_bytes = table_flush_bytes_of(memtable);
    table->buffer_bytes = TL_MAX(table->buffer_bytes, table->flush_bytes);
    reserve_blocks(table);
    return TL_OK;
}

void table_free_buffers(struct table *table, bool is_busy)
{
    /* Under a steady load, the sizes of flushes differ by a factor of two. */
    uint64_t kept_bytes = is_busy ? 2 * table->flush_bytes : 0;
    if (table->latched != TL_OK || table->buffer_bytes < kept_bytes + SURPLUS_BYTES_MIN) return;

    (void)lmdb_map_set_current(&table->map);
    lmdb_env_free_buffers(table->env, table->dbi, table->page_bytes,
                          table->buffer_bytes - kept_bytes);
    (void)lmdb_map_set_current(NULL);
    table->buffer_bytes = kept_bytes;
}

uint32_t table_report_foreign_reader(struct table *table)
{
    return lmdb_readers_report(&table->readers);
}

void table_cancel_flush(struct table *table)
{
    atomic_store(&table->is_canceled, true);
}

/* ---- Reading ------------------------------------------------------------------------------- */

static int open_transaction(struct table_reader *reader)
{
    int rc = lmdb_readers_begin(reader->table->env, &reader->txn);
    if (rc != MDB_SUCCESS) {
        return rc;
    }
    rc = mdb_cursor_open(reader->txn, reader->table->dbi, &reader->cursor);
    if (rc != MDB_SUCCESS) {
        mdb_txn_abort(reader->txn);
        return rc;
    }
    mdb_txn_reset(reader->txn); /* keeps the reader slot, but pins no pages */
    return MDB_SUCCESS;
}

enum tl_err table_reader_create(struct table *table, struct table_reader **out_reader)
{
    struct table_reader *reader = xcalloc(1, sizeof *reader);
    reader->table = table;
    reader->position_txn_id = SIZE_MAX;
    table_reader_set_read_ahead(reader, true, SIZE_MAX);
    int rc = table->env != NULL ? open_transaction(reader) : MDB_SUCCESS;
    if (rc != MDB_SUCCESS) {
        free(reader);
        return lmdb_env_error(rc);
    }
    atomic_fetch_add(&table->readers_count, 1);
    *out_reader = reader;
    return TL_OK;
}

void table_reader_destroy(struct table_reader *reader)
{
    if (reader == NULL) {
        return;
    }
    if (reader->txn != NULL) {
        mdb_cursor_close(reader->cursor);
        mdb_txn_abort(reader->txn);
    }
    TL_ASSERT(atomic_load(&reader->table->readers_count) > 0); /* invariant 4 */
    /* This is the last access to the table: the owner may close it when the count is 0. */
    atomic_fetch_sub(&reader->table->readers_count, 1);
    free(reader);
}

struct table *table_reader_table(const struct table_reader *reader)
{
    return reader->table;
}

const struct lmdb_tree *table_reader_tree(const struct table_reader *reader)
{
    TL_ASSERT(reader->is_begun); /* invariant 3 */
    return &reader->tree;
}

void table_reader_set_read_ahead(struct table_reader *reader, bool is_enabled,
                                 size_t value_bytes_max)
{
    reader->reads_ahead = is_enabled;
    reader->read_ahead_value_bytes_max = value_bytes_max;
}

uint32_t table_readers_count(const struct table *table)
{
    return atomic_load(&table->readers_count);
}

/* Returns whether a transaction that has just begun sees the commit from which the reader has its
 * position. The id alone does not prove that: mdb_txn_renew() takes the id first and copies the
 * meta page afterwards, so a thread that is preempted in between for two commits sees the later
 * data under the earlier id. That is ruled out if the id is still the newest after the copy. */
static bool has_position(const struct table_reader *reader)
{
    if (mdb_txn_id(reader->txn) != reader->position_txn_id) return false;
    atomic_thread_fence(memory_order_acquire); /* orders the copy before the check */
    MDB_envinfo info;
    return mdb_env_info(reader->table->env, &info) == MDB_SUCCESS &&
           info.me_last_txnid == reader->position_txn_id;
}

/* Sets the reader's index and revision. Reading the state row costs as much as the lookup of a key,
 * so it is read only once for each commit. */
static enum tl_err update_position(struct table_reader *reader, struct tl_fault *out_fault)
{
    if (has_position(reader)) return TL_OK;
    struct group_state state;
    struct bytes conf;
    enum tl_err err = read_state(reader->table, reader->txn, &state, &conf, out_fault);
    if (err != TL_OK) return err;
    reader->index = state.index;
    reader->revision = state.revision;
    reader->position_txn_id = mdb_txn_id(reader->txn);
    return TL_OK;
}

enum tl_err table_reader_begin(struct table_reader *reader, raft_index *out_index,
                               struct tl_fault *out_fault)
{
    if (reader->txn == NULL) {
        /* A read of a stand-in says nothing about the file, so the fault must be unproven. */
        return table_fail(reader->table, MDB_INVALID, "reading a marked table", out_fault);
    }

    table_reader_end(reader);
    int rc = mdb_txn_renew(reader->txn);
    if (rc != MDB_SUCCESS) {
        return table_fail(reader->table, rc, "mdb_txn_renew", out_fault);
    }
    reader->is_begun = true;
    reader->tree = tree_of(reader->table);
    rc = mdb_cursor_renew(reader->txn, reader->cursor);
    if (rc != MDB_SUCCESS) {
        table_reader_end(reader);
        return table_fail(reader->table, rc, "mdb_cursor_renew", out_fault);
    }

    enum tl_err err = update_position(reader, out_fault);
    if (err != TL_OK) {
        table_reader_end(reader);
        return err;
    }
    *out_index = reader->index;
    return TL_OK;
}

uint64_t table_reader_revision(const struct table_reader *reader)
{
    TL_ASSERT(reader->is_begun); /* invariant 3 */
    return reader->revision;
}

enum tl_err table_reader_state(struct table_reader *reader, struct group_state *out_state,
                               uint8_t *out_conf, uint32_t *out_conf_bytes,
                               struct tl_fault *out_fault)
{
    TL_ASSERT(reader->is_begun); /* invariant 3 */
    struct bytes conf;
    enum tl_err err = read_state(reader->table, reader->txn, out_state, &conf, out_fault);
    if (err != TL_OK) {
        return err;
    }
    TL_ASSERT(conf.count <= GROUP_STATE_CONF_BYTES_MAX); /* checked by group_state_decode() */
    if (conf.count > 0) memcpy(out_conf, conf.data, conf.count);
    *out_conf_bytes = (uint32_t)conf.count;
    return TL_OK;
}

enum tl_err table_items_count(struct table_reader *reader, uint64_t *out_count,
                              struct tl_fault *out_fault)
{
    TL_ASSERT(reader->is_begun); /* invariant 3 */
    MDB_stat stat;
    int rc = mdb_stat(reader->txn, reader->table->dbi, &stat);
    if (rc != MDB_SUCCESS) {
        return table_fail(reader->table, rc, "mdb_stat", out_fault);
    }
    *out_count = stat.ms_entries - 1; /* excluding the state row */
    return TL_OK;
}

void table_reader_end(struct table_reader *reader)
{
    if (reader->is_begun) mdb_txn_reset(reader->txn);
    reader->is_begun = false;
}

enum tl_err table_check_row(const struct table_reader *reader, struct bytes env_key,
                            struct bytes value, bool is_whole, struct tl_fault *out_fault)
{
    if (!env_key_has_row(env_key)) {
        return TL_OK;
    }
    struct row_header header;
    enum tl_err err = row_decode(value, true, &header);
    if (err == TL_OK && is_whole && !row_value_is_valid(value, &header)) err = TL_ERR_CORRUPT;
    if (err != TL_OK) {
        char item[ITEM_TEXT_BYTES];
        tl_fault_set(out_fault, reader->table->dir, reader->table->group, reader->index,
                     "a row fails its check (%s): %s", tl_err_text(err),
                     table_item_text(env_key, item));
        tl_fault_confine(out_fault);
    }
    return err;
}

/* Looks up a segmented key. This function is separate, so that other lookups keep a small stack. */
[[gnu::noinline]] static enum tl_err get_segmented(struct table_reader *reader,
                                                   struct bytes env_key, struct bytes *out_value,
                                                   struct tl_fault *fault)
{
    struct key_segments segments;
    struct bytes item = {}, found_key = {};
    enum tl_err err =
        table_reader_seek(reader, key_segments_init(&segments, env_key), &item, fault);
    if (err == TL_OK) err = table_open_leaf_item(reader->table, item, &found_key, out_value, fault);
    if (err != TL_OK || bytes_equal(found_key, env_key)) return err;
    return key_corrupt(reader->table, env_key, fault);
}

static enum tl_err get_checked(struct table_reader *reader, struct bytes env_key, bool is_whole,
                               struct bytes *out_value, struct tl_fault *out_fault)
{
    TL_ASSERT(reader->is_begun); /* invariant 3 */
    TL_ASSERT(env_key.count > 0);
    TL_ASSERT(env_key.count <= ENV_KEY_BYTES_MAX);
    struct bytes value = {};
    enum tl_err err = env_key_is_segmented(env_key)
                          ? get_segmented(reader, env_key, &value, out_fault)
                          : table_reader_seek(reader, env_key, &value, out_fault);
    if (err == TL_OK && is_whole) lmdb_request_value(value);
    if (err == TL_OK) err = table_check_row(reader, env_key, value, is_whole, out_fault);
    if (err == TL_OK) *out_value = value;
    return err;
}

enum tl_err table_get(struct table_reader *reader, struct bytes env_key, struct bytes *out_value,
                      struct tl_fault *out_fault)
{
    return get_checked(reader, env_key, false, out_value, out_fault);
}

enum tl_err table_get_whole(struct table_reader *reader, struct bytes env_key,
                            struct bytes *out_value, struct tl_fault *out_fault)
{
    return get_checked(reader, env_key, true, out_value, out_fault);
}
