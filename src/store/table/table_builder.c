/* table_builder.c - builds a table in a way that LMDB's page split cannot prevent.
 *
 * Most items are appended to the *stage*, which always works. The segments of long keys, the state
 * row and salvaged items arrive out of order. They have to be inserted, which may fail with
 * MDB_PAGE_FULL (src/store/FORMAT.md 5). So each insertion has a nested transaction, and an item
 * that fails is *deferred* to a second file, whose keys are padded so that every split works. If
 * that file exists in the end, both files are merged into a third file by appends alone.
 *
 * The files are opened with MDB_NOSYNC, unlike every env in use: no state depends on them before
 * the table is complete, and after a crash they are deleted. A flush per batch would take most of
 * the time. The only flush is mdb_env_sync() at the end. It uses the descriptor of all writes,
 * which reports each write-back error once, either in that sync or earlier in writeout_step().
 *
 * Invariants:
 * (1) during a batch each open file has a transaction; between two batches no file has one
 * (2) no key is both in the stage and deferred
 * (3) a file gets the final name only after all of it is flushed
 */

#include "table_builder.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "../env/lmdb_env.h"
#include "table_lmdb.h"
#include "trilith/base/alloc.h"
#include "trilith/base/crash_point.h"
#include "trilith/base/file.h"
#include "trilith/store/writeout.h"

#define FILE_MODE 0600
#define KEY_PADDING_BYTES 7u /* the zeros before a deferred key, so that it has at least 8 bytes */
#define PADDED_KEY_BYTES_MAX (KEY_PADDING_BYTES + STORED_KEY_BYTES_MAX)

static_assert(PADDED_KEY_BYTES_MAX <= 511, "LMDB's limit of a key");

/* An LMDB file in the table's directory. */
struct builder_file {
    const char *name;
    MDB_env *env; /* NULL unless the file is open */
    MDB_txn *txn;
    MDB_dbi dbi;
    mdb_filehandle_t fd;
    uint64_t batch_bytes;
    struct writeout writeout;
};

struct table_builder {
    raft_group group;
    size_t map_bytes;
    struct builder_file stage;
    struct builder_file deferred;
    struct builder_file merged;
    char dir[PATH_MAX];
};

/* Translates LMDB's result or an errno, and describes a failure in *fault. */
static enum tl_err result_of(const struct table_builder *builder, int rc, const char *call,
                             struct tl_fault *fault)
{
    return rc == MDB_SUCCESS ? TL_OK : lmdb_env_fail(rc, call, builder->dir, builder->group, fault);
}

/* ---- one file ---- */

/* Writes the path of a file in the table's directory. Returns 0 or an errno. */
static int file_path(const struct table_builder *builder, const char *name, char path[PATH_MAX])
{
    return path_join(path, builder->dir, name) ? 0 : ENAMETOOLONG;
}

static int file_remove(const struct table_builder *builder, const char *name)
{
    char path[PATH_MAX];
    int error = file_path(builder, name, path);
    if (error != 0) return error;
    return unlink(path) == 0 || errno == ENOENT ? 0 : errno;
}

static int file_create(const struct table_builder *builder, struct builder_file *file)
{
    char path[PATH_MAX];
    int rc = file_path(builder, file->name, path);
    if (rc == 0) rc = lmdb_env_create_file(path, FILE_MODE);
    if (rc == 0) rc = mdb_env_create(&file->env);
    if (rc == MDB_SUCCESS) rc = mdb_env_set_mapsize(file->env, builder->map_bytes);

    /* The file has one transaction at a time, so it needs no lock file. */
    const unsigned flags = MDB_NOSUBDIR | MDB_NOSYNC | MDB_NOLOCK;
    if (rc == MDB_SUCCESS) rc = mdb_env_open(file->env, path, flags, FILE_MODE);
    return rc == MDB_SUCCESS ? mdb_env_get_fd(file->env, &file->fd) : rc;
}

static void file_close(struct builder_file *file)
{
    if (file->txn != NULL) mdb_txn_abort(TL_TAKE(&file->txn));
    if (file->env != NULL) mdb_env_close(TL_TAKE(&file->env));
}

static int file_begin(struct builder_file *file)
{
    TL_ASSERT(file->env != NULL);
    TL_ASSERT(file->txn == NULL); /* invariant 1 */
    file->batch_bytes = 0;
    int rc = mdb_txn_begin(file->env, NULL, 0, &file->txn);
    return rc == MDB_SUCCESS ? mdb_dbi_open(file->txn, NULL, 0, &file->dbi) : rc;
}

static int file_put(struct builder_file *file, MDB_val key, MDB_val value, unsigned flags)
{
    TL_ASSERT(file->txn != NULL); /* invariant 1 */
    file->batch_bytes += key.mv_size + value.mv_size;
    return mdb_put(file->txn, file->dbi, &key, &value, flags);
}

static int file_commit(struct builder_file *file)
{
    TL_ASSERT(file->txn != NULL); /* invariant 1 */
    int rc = mdb_txn_commit(TL_TAKE(&file->txn));
    return rc == MDB_SUCCESS ? writeout_step(&file->writeout, file->fd, file->batch_bytes) : rc;
}

/* ---- the builder ---- */

static int create_steps(struct table_builder *builder, const char *dir)
{
    int count = snprintf(builder->dir, sizeof builder->dir, "%s", dir);
    if (count < 0 || (size_t)count >= sizeof builder->dir) return ENAMETOOLONG;

    const char *const names[] = {"data.mdb", "lock.mdb", builder->stage.name,
                                 builder->deferred.name, builder->merged.name};
    int rc = 0;
    for (size_t i = 0; i < TL_COUNT_OF(names) && rc == 0; i++) rc = file_remove(builder, names[i]);
    return rc == 0 ? file_create(builder, &builder->stage) : rc;
}

enum tl_err table_builder_create(const char *dir, raft_group group, size_t map_bytes,
                                 struct table_builder **out_builder, struct tl_fault *out_fault)
{
    struct table_builder *builder = xcalloc(1, sizeof *builder);
    builder->group = group;
    builder->map_bytes = map_bytes;
    builder->stage.name = "stage.mdb";
    builder->deferred.name = "stage-deferred.mdb";
    builder->merged.name = "stage-merged.mdb";

    enum tl_err err =
        result_of(builder, create_steps(builder, dir), "beginning a table", out_fault);
    if (err != TL_OK) {
        table_builder_destroy(builder);
        return err;
    }
    *out_builder = builder;
    return TL_OK;
}

void table_builder_destroy(struct table_builder *builder)
{
    if (builder == NULL) return;
    file_close(&builder->stage);
    file_close(&builder->deferred);
    file_close(&builder->merged);
    free(builder);
}

static bool has_deferred(const struct table_builder *builder)
{
    return builder->deferred.env != NULL;
}

enum tl_err table_builder_begin(struct table_builder *builder, struct tl_fault *out_fault)
{
    int rc = file_begin(&builder->stage);
    if (rc == MDB_SUCCESS && has_deferred(builder)) rc = file_begin(&builder->deferred);
    return result_of(builder, rc, "mdb_txn_begin", out_fault);
}

enum tl_err table_builder_commit(struct table_builder *builder, struct tl_fault *out_fault)
{
    int rc = file_commit(&builder->stage);
    if (rc == MDB_SUCCESS && has_deferred(builder)) rc = file_commit(&builder->deferred);
    return result_of(builder, rc, "writing out a table", out_fault);
}

/* ---- items ---- */

static MDB_val pad_key(struct bytes stored_key, uint8_t space[PADDED_KEY_BYTES_MAX])
{
    memset(space, 0, KEY_PADDING_BYTES);
    memcpy(space + KEY_PADDING_BYTES, stored_key.data, stored_key.count);
    return val_of(bytes_make(space, KEY_PADDING_BYTES + stored_key.count));
}

/* Inserts an item. A failed insertion makes its transaction unusable, so a nested transaction
 * protects the other items of the batch. */
static int try_insert(const struct builder_file *file, MDB_val key, MDB_val value)
{
    MDB_txn *nested = NULL;
    int rc = mdb_txn_begin(file->env, file->txn, 0, &nested);
    if (rc != MDB_SUCCESS) return rc;

    rc = mdb_put(nested, file->dbi, &key, &value, 0);
    if (rc == MDB_SUCCESS) return mdb_txn_commit(nested);
    mdb_txn_abort(nested);
    return rc;
}

/* Writes an item of LMDB. Returns MDB_KEYEXIST if the table has the key already. */
static int put_stored(struct table_builder *builder, struct bytes stored_key, struct bytes value)
{
    /* MDB_APPEND fills pages completely, and refuses a key that is not above all others. */
    struct builder_file *stage = &builder->stage, *deferred = &builder->deferred;
    MDB_val key = val_of(stored_key);
    int rc = file_put(stage, key, val_of(value), MDB_APPEND);
    if (rc != MDB_KEYEXIST) return rc;

    uint8_t space[PADDED_KEY_BYTES_MAX];
    MDB_val padded = pad_key(stored_key, space), found;
    rc = mdb_get(stage->txn, stage->dbi, &key, &found);
    if (rc == MDB_NOTFOUND && has_deferred(builder)) /* invariant 2 */
        rc = mdb_get(deferred->txn, deferred->dbi, &padded, &found);
    if (rc != MDB_NOTFOUND) return rc == MDB_SUCCESS ? MDB_KEYEXIST : rc;

    rc = try_insert(stage, key, val_of(value));
    if (rc != MDB_PAGE_FULL) return rc;

    if (!has_deferred(builder)) {
        rc = file_create(builder, deferred);
        if (rc == MDB_SUCCESS) rc = file_begin(deferred);
        if (rc != MDB_SUCCESS) return rc;
    }
    return file_put(deferred, padded, val_of(value), 0);
}

/* Writes an item with the stubs that it lacks. Returns MDB_KEYEXIST if the item is not new. */
static int put_item(struct table_builder *builder, struct bytes env_key, struct bytes value)
{
    TL_ASSERT(env_key.count > 0);
    TL_ASSERT(env_key.count <= ENV_KEY_BYTES_MAX);
    if (!env_key_is_segmented(env_key)) return put_stored(builder, env_key, value);

    struct key_segments segments;
    struct bytes leaf = key_segments_init(&segments, env_key);
    struct buf *item = leaf_item_encode(leaf, env_key, value);
    int rc = put_stored(builder, leaf, buf_bytes(item));
    buf_release(item);

    /* If a stub exists, so do the stubs above it. */
    for (uint32_t i = segments.stubs_count; i > 0 && rc == MDB_SUCCESS; i--) {
        uint8_t space[STUB_VALUE_BYTES];
        struct bytes stub = segments.keys[i - 1];
        rc = put_stored(builder, stub, stub_encode(stub, space));
        if (rc == MDB_KEYEXIST) return MDB_SUCCESS;
    }
    return rc;
}

enum tl_err table_builder_put(struct table_builder *builder, struct bytes env_key,
                              struct bytes value, struct tl_fault *out_fault)
{
    return result_of(builder, put_item(builder, env_key, value), "writing a table", out_fault);
}

enum tl_err table_builder_insert(struct table_builder *builder, struct bytes env_key,
                                 struct bytes value, bool *out_is_new, struct tl_fault *out_fault)
{
    int rc = put_item(builder, env_key, value);
    *out_is_new = rc != MDB_KEYEXIST;
    return result_of(builder, *out_is_new ? rc : MDB_SUCCESS, "writing a table", out_fault);
}

/* ---- merging the deferred items ---- */

/* A position in one of the two files that are merged. */
struct merge_source {
    MDB_cursor *cursor; /* freed by the end of the file's write transaction */
    size_t padding_bytes;
    struct bytes key; /* the stored key without its padding; empty after the last item */
    MDB_val value;
};

static int source_next(struct merge_source *source)
{
    MDB_val key;
    int rc = mdb_cursor_get(source->cursor, &key, &source->value, MDB_NEXT);
    source->key = rc == MDB_SUCCESS ? bytes_skip(bytes_of_val(&key), source->padding_bytes)
                                    : bytes_make(NULL, 0);
    return rc == MDB_NOTFOUND ? MDB_SUCCESS : rc;
}

static int source_open(struct merge_source *source, struct builder_file *file)
{
    int rc = file_begin(file);
    if (rc == MDB_SUCCESS) rc = mdb_cursor_open(file->txn, file->dbi, &source->cursor);
    return rc == MDB_SUCCESS ? source_next(source) : rc;
}

/* Appends the next items of both sources in one transaction. The stage has the highest key, because
 * an item is deferred only if it cannot be appended. */
static int merge_batch(struct builder_file *merged, struct merge_source *stage,
                       struct merge_source *deferred)
{
    int rc = file_begin(merged);
    while (rc == MDB_SUCCESS && stage->key.count > 0 &&
           merged->batch_bytes < TABLE_BUILDER_BATCH_BYTES) {
        bool is_deferred = deferred->key.count > 0 && bytes_compare(deferred->key, stage->key) < 0;
        struct merge_source *source = is_deferred ? deferred : stage;
        rc = file_put(merged, val_of(source->key), source->value, MDB_APPEND);
        if (rc == MDB_SUCCESS) rc = source_next(source);
    }
    return rc == MDB_SUCCESS ? file_commit(merged) : rc;
}

/* Returns 0, ENOSPC if less than free_bytes_min is free, or another errno. */
static int check_space(const struct table_builder *builder, uint64_t free_bytes_min)
{
    struct statvfs status;
    if (statvfs(builder->dir, &status) != 0) return errno;
    return (uint64_t)status.f_bavail * status.f_frsize < free_bytes_min ? ENOSPC : 0;
}

/* Replaces the stage and the file of deferred items by the merged file. */
static int merge(struct table_builder *builder, uint64_t free_bytes_min)
{
    struct merge_source stage = {};
    struct merge_source deferred = {.padding_bytes = KEY_PADDING_BYTES};
    int rc = source_open(&stage, &builder->stage);
    if (rc == MDB_SUCCESS) rc = source_open(&deferred, &builder->deferred);
    if (rc == MDB_SUCCESS) rc = file_create(builder, &builder->merged);

    while (rc == MDB_SUCCESS && stage.key.count > 0) {
        rc = check_space(builder, free_bytes_min);
        if (rc == 0) rc = merge_batch(&builder->merged, &stage, &deferred);
    }

    file_close(&builder->stage);
    file_close(&builder->deferred);
    if (rc == MDB_SUCCESS) rc = file_remove(builder, builder->stage.name);
    return rc == 0 ? file_remove(builder, builder->deferred.name) : rc;
}

/* ---- finishing ---- */

static enum tl_err put_state(struct table_builder *builder, const struct group_state *state,
                             struct bytes conf, struct tl_fault *fault)
{
    TL_ASSERT(state->records_first <= state->records_next); /* otherwise it would not decode */
    static const uint8_t kind = ENV_KEY_META;
    uint8_t bytes[GROUP_STATE_BYTES_MAX];
    struct bytes row = bytes_make(bytes, group_state_encode(state, conf, bytes));

    enum tl_err err = table_builder_begin(builder, fault);
    if (err == TL_OK) err = table_builder_put(builder, bytes_make(&kind, 1), row, fault);
    return err == TL_OK ? table_builder_commit(builder, fault) : err;
}

static int rename_into_place(const struct table_builder *builder, const struct builder_file *file)
{
    TL_ASSERT(file->env == NULL); /* invariant 3: flushed and closed */
    char from[PATH_MAX];
    char to[PATH_MAX];
    int error = file_path(builder, file->name, from);
    if (error == 0) error = file_path(builder, "data.mdb", to);
    if (error != 0) return error;
    return rename(from, to) == 0 ? 0 : errno;
}

enum tl_err table_builder_finish(struct table_builder *builder, const struct group_state *state,
                                 struct bytes conf, uint64_t free_bytes_min,
                                 struct tl_fault *out_fault)
{
    enum tl_err err = put_state(builder, state, conf, out_fault);
    if (err != TL_OK) return err;

    struct builder_file *file = has_deferred(builder) ? &builder->merged : &builder->stage;
    int rc = has_deferred(builder) ? merge(builder, free_bytes_min) : MDB_SUCCESS;
    if (rc == MDB_SUCCESS) rc = mdb_env_sync(file->env, 1);
    if (rc != MDB_SUCCESS) return result_of(builder, rc, "completing a table", out_fault);
    file_close(file);

    CRASH_POINT("stage-before-rename");
    err = result_of(builder, rename_into_place(builder, file), "naming a table", out_fault);
    if (err != TL_OK) return err;
    CRASH_POINT("stage-before-dir-sync");
    return lmdb_env_sync_dir(builder->dir, builder->group, out_fault);
}
