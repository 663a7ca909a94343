/* table_builder.c - builds a table from sorted items.
 *
 * The env is opened with MDB_NOSYNC, unlike every env in use: no state depends on it before it is
 * complete, and after a crash it is deleted. A flush per batch would take most of the time. The
 * only flush is mdb_env_sync() at the end. It uses the descriptor of all writes, which reports each
 * write-back error once, either in that sync or earlier in writeout_step().
 *
 * Invariants:
 * (1) a batch has a transaction and a cursor; between two batches there is neither
 * (2) the file gets its final name only after all of it is flushed
 */

#include "table_builder.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "../env/key_segments.h"
#include "../env/lmdb_env.h"
#include "trilith/base/crash_point.h"

#define FILE_MODE 0600

struct table_builder {
    raft_group group;
    MDB_env *env;
    MDB_dbi dbi;
    MDB_txn *txn; /* the batch's transaction; NULL between batches */
    MDB_cursor *cursor;
    mdb_filehandle_t fd;
    uint64_t batch_bytes;
    struct writeout writeout;
    char dir[PATH_MAX];
};

static enum tl_err fail(const struct table_builder *builder, int rc, const char *call,
                        struct tl_fault *fault)
{
    TL_ASSERT(rc != MDB_SUCCESS);
    return lmdb_env_fail(rc, call, builder->dir, builder->group, fault);
}

/* Writes the path of a file in the table's directory. Returns 0 or an errno. */
static int file_path(const struct table_builder *builder, const char *name, char path[PATH_MAX])
{
    int count = snprintf(path, PATH_MAX, "%s/%s", builder->dir, name);
    return count > 0 && count < PATH_MAX ? 0 : ENAMETOOLONG;
}

static int remove_file(const struct table_builder *builder, const char *name)
{
    char path[PATH_MAX];
    int error = file_path(builder, name, path);
    if (error != 0) {
        return error;
    }
    return unlink(path) == 0 || errno == ENOENT ? 0 : errno;
}

static int open_env(struct table_builder *builder, size_t map_bytes)
{
    char path[PATH_MAX];
    int rc = file_path(builder, "stage.mdb", path);
    if (rc == 0) rc = lmdb_env_create_file(path, FILE_MODE);
    if (rc == 0) rc = mdb_env_create(&builder->env);
    if (rc == MDB_SUCCESS) rc = mdb_env_set_mapsize(builder->env, map_bytes);
    if (rc == MDB_SUCCESS) {
        rc = mdb_env_open(builder->env, path, MDB_NOSUBDIR | MDB_NOSYNC, FILE_MODE);
    }
    if (rc == MDB_SUCCESS) rc = mdb_env_get_fd(builder->env, &builder->fd);
    return rc;
}

static int open_dbi(struct table_builder *builder)
{
    MDB_txn *txn = NULL;
    int rc = mdb_txn_begin(builder->env, NULL, 0, &txn);
    if (rc != MDB_SUCCESS) {
        return rc;
    }
    rc = mdb_dbi_open(txn, NULL, 0, &builder->dbi);
    if (rc != MDB_SUCCESS) {
        mdb_txn_abort(txn);
        return rc;
    }
    return mdb_txn_commit(txn);
}

static enum tl_err create_steps(struct table_builder *builder, const char *dir, size_t map_bytes,
                                struct tl_fault *fault)
{
    int count = snprintf(builder->dir, sizeof builder->dir, "%s", dir);
    if (count < 0 || (size_t)count >= sizeof builder->dir) {
        tl_fault_set(fault, dir, builder->group, 0, "the path is too long");
        return TL_ERR_IO;
    }
    static const char *const names[] = {"data.mdb", "lock.mdb", "stage.mdb", "stage.mdb-lock"};
    int rc = 0;
    for (size_t i = 0; i < TL_COUNT_OF(names) && rc == 0; i++) rc = remove_file(builder, names[i]);
    if (rc == 0) rc = open_env(builder, map_bytes);
    if (rc == 0) rc = open_dbi(builder);
    return rc == 0 ? TL_OK : fail(builder, rc, "beginning a table", fault);
}

enum tl_err table_builder_create(const char *dir, raft_group group, size_t map_bytes,
                                 struct table_builder **out_builder, struct tl_fault *out_fault)
{
    struct table_builder *builder = calloc(1, sizeof *builder);
    TL_ASSERT(builder != NULL);
    builder->group = group;
    enum tl_err err = create_steps(builder, dir, map_bytes, out_fault);
    if (err != TL_OK) {
        table_builder_destroy(builder);
        return err;
    }
    *out_builder = builder;
    return TL_OK;
}

/* The cursor of a write transaction must be closed before the transaction ends. */
static void close_cursor(struct table_builder *builder)
{
    TL_ASSERT(builder->cursor == NULL || builder->txn != NULL); /* invariant 1 */
    if (builder->cursor != NULL) mdb_cursor_close(TL_TAKE(&builder->cursor));
}

void table_builder_destroy(struct table_builder *builder)
{
    if (builder == NULL) {
        return;
    }
    close_cursor(builder);
    if (builder->txn != NULL) mdb_txn_abort(builder->txn);
    if (builder->env != NULL) mdb_env_close(builder->env);
    free(builder);
}

enum tl_err table_builder_begin(struct table_builder *builder, struct tl_fault *out_fault)
{
    TL_ASSERT(builder->env != NULL);    /* table_builder_finish() has not been called */
    TL_ASSERT(builder->txn == NULL);    /* invariant 1 */
    TL_ASSERT(builder->cursor == NULL); /* invariant 1 */
    builder->batch_bytes = 0;
    int rc = mdb_txn_begin(builder->env, NULL, 0, &builder->txn);
    if (rc == MDB_SUCCESS) rc = mdb_cursor_open(builder->txn, builder->dbi, &builder->cursor);
    return rc == MDB_SUCCESS ? TL_OK : fail(builder, rc, "mdb_txn_begin", out_fault);
}

static int put_stored(struct table_builder *builder, struct bytes stored_key, struct bytes value,
                      unsigned flags)
{
    MDB_val key = {.mv_size = stored_key.count, .mv_data = (void *)(uintptr_t)stored_key.data};
    MDB_val val = {.mv_size = value.count, .mv_data = (void *)(uintptr_t)value.data};
    builder->batch_bytes += stored_key.count + value.count;
    return mdb_cursor_put(builder->cursor, &key, &val, flags);
}

/* Writes a new item, with the stubs that it lacks. `flags` applies only to the top level, because
 * the children of different stubs do not arrive in their stored order. */
static int put_item(struct table_builder *builder, struct bytes env_key, struct bytes value,
                    unsigned flags)
{
    if (!env_key_is_segmented(env_key)) return put_stored(builder, env_key, value, flags);
    struct key_segments segments;
    struct bytes leaf = key_segments_init(&segments, env_key);
    struct buf *item = leaf_item_encode(leaf, env_key, value);
    int rc = put_stored(builder, leaf, buf_bytes(item), MDB_NOOVERWRITE);
    buf_release(item);
    for (uint32_t i = segments.stubs_count; i > 0 && rc == MDB_SUCCESS; i--) {
        uint8_t space[STUB_VALUE_BYTES];
        struct bytes stub = segments.keys[i - 1];
        rc = put_stored(builder, stub, stub_encode(stub, space), i == 1 ? flags : MDB_NOOVERWRITE);
        if (rc == MDB_KEYEXIST) return MDB_SUCCESS;
    }
    return rc;
}

enum tl_err table_builder_put(struct table_builder *builder, struct bytes env_key,
                              struct bytes value, struct tl_fault *out_fault)
{
    TL_ASSERT(builder->cursor != NULL); /* invariant 1 */
    TL_ASSERT(env_key.count > 0);
    TL_ASSERT(env_key.count <= ENV_KEY_BYTES_MAX);
    TL_ASSERT(env_key.data[0] != ENV_KEY_META); /* only put_state() writes the state row */
    /* MDB_APPEND fills pages completely, and does not descend from the root. */
    int rc = put_item(builder, env_key, value, MDB_APPEND);
    return rc == MDB_SUCCESS ? TL_OK : fail(builder, rc, "writing a table", out_fault);
}

enum tl_err table_builder_insert(struct table_builder *builder, struct bytes env_key,
                                 struct bytes value, bool *out_is_new, struct tl_fault *out_fault)
{
    TL_ASSERT(builder->cursor != NULL); /* invariant 1 */
    int rc = put_item(builder, env_key, value, MDB_NOOVERWRITE);
    *out_is_new = rc != MDB_KEYEXIST;
    return rc == MDB_SUCCESS || rc == MDB_KEYEXIST
               ? TL_OK
               : fail(builder, rc, "writing a table", out_fault);
}

enum tl_err table_builder_commit(struct table_builder *builder, struct tl_fault *out_fault)
{
    TL_ASSERT(builder->txn != NULL);    /* invariant 1 */
    TL_ASSERT(builder->cursor != NULL); /* invariant 1 */
    close_cursor(builder);
    int rc = mdb_txn_commit(TL_TAKE(&builder->txn));
    if (rc != MDB_SUCCESS) {
        return fail(builder, rc, "mdb_txn_commit", out_fault);
    }
    rc = writeout_step(&builder->writeout, builder->fd, builder->batch_bytes);
    return rc == 0 ? TL_OK : fail(builder, rc, "writing out a table", out_fault);
}

static int put_state(struct table_builder *builder, const struct group_state *state,
                     struct bytes conf)
{
    TL_ASSERT(state->records_first <= state->records_next); /* otherwise it would not decode */
    uint8_t bytes[GROUP_STATE_BYTES_MAX];
    uint8_t kind = ENV_KEY_META;
    MDB_val key = {.mv_size = 1, .mv_data = &kind};
    MDB_val value = {.mv_size = group_state_encode(state, conf, bytes), .mv_data = bytes};
    MDB_txn *txn = NULL;
    int rc = mdb_txn_begin(builder->env, NULL, 0, &txn);
    if (rc != MDB_SUCCESS) {
        return rc;
    }
    rc = mdb_put(txn, builder->dbi, &key, &value, 0);
    if (rc != MDB_SUCCESS) {
        mdb_txn_abort(txn);
        return rc;
    }
    return mdb_txn_commit(txn);
}

static int rename_into_place(const struct table_builder *builder)
{
    TL_ASSERT(builder->env == NULL); /* invariant 2: flushed and closed */
    char from[PATH_MAX];
    char to[PATH_MAX];
    int error = remove_file(builder, "stage.mdb-lock");
    if (error == 0) error = file_path(builder, "stage.mdb", from);
    if (error == 0) error = file_path(builder, "data.mdb", to);
    if (error != 0) {
        return error;
    }
    return rename(from, to) == 0 ? 0 : errno;
}

enum tl_err table_builder_finish(struct table_builder *builder, const struct group_state *state,
                                 struct bytes conf, struct tl_fault *out_fault)
{
    TL_ASSERT(builder->env != NULL); /* table_builder_finish() has not been called */
    TL_ASSERT(builder->txn == NULL); /* invariant 1 */
    int rc = put_state(builder, state, conf);
    if (rc == MDB_SUCCESS) rc = mdb_env_sync(builder->env, 1);
    if (rc != MDB_SUCCESS) {
        return fail(builder, rc, "completing a table", out_fault);
    }
    mdb_env_close(TL_TAKE(&builder->env));
    CRASH_POINT("stage-before-rename");
    rc = rename_into_place(builder);
    if (rc != 0) {
        return fail(builder, rc, "naming a table", out_fault);
    }
    CRASH_POINT("stage-before-dir-sync");
    return lmdb_env_sync_dir(builder->dir, builder->group, out_fault);
}
