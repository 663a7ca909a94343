/* log_store_file.c - creates the log env's data file, which is complete when it gets its name.
 *
 * LMDB treats an empty file as a new environment. For a log that would be unsafe: a node whose file
 * was lost or zeroed would vote again in terms in which it has voted. So data.mdb is never created
 * by LMDB, but by a rename (FORMAT.md 2, "The data file").
 */

#include "log_store_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <unistd.h>

#include "../env/lmdb_env.h"

#define NEW_NAME "new.mdb"
#define NEW_LOCK_NAME "new.mdb-lock" /* LMDB's suffix with MDB_NOSUBDIR */
/* The size of each write that prefills the file. The page cache may keep the bytes of one write in
 * one large folio (ext4 since Linux 6.16). Each later write and flush of a page visits all blocks
 * of its folio, so these writes are small. */
#define FILL_BYTES (16u * 1024u)
/* The limit of the prefill in memory and on a container's own file system, which only trials and
 * tests use. They create many nodes at once, and each full prefill would stall the others. */
#define TRIAL_FILL_BYTES_MAX ((size_t)8 << 20)

/* The options and temporary paths for the creation of a data file. */
struct creation {
    const struct log_store_options *options;
    char new_path[PATH_MAX];
    char new_lock_path[PATH_MAX];
};

static enum tl_err fail(const char *path, const char *call, int rc, struct tl_fault *fault)
{
    TL_ASSERT(rc != 0);
    return lmdb_env_fail(rc, call, path, UINT32_MAX, fault);
}

int log_store_env_open(const char *path, unsigned flags, size_t map_bytes, MDB_env **out_env)
{
    TL_ASSERT((flags & LMDB_ENV_UNSAFE_FLAGS) == 0);
    MDB_env *env = NULL;
    int rc = mdb_env_create(&env);
    if (rc != MDB_SUCCESS) {
        return rc;
    }
    rc = mdb_env_set_maxdbs(env, LOG_STORE_DBS_MAX);
    if (rc == MDB_SUCCESS) rc = mdb_env_set_maxreaders(env, LOG_STORE_READERS_MAX);
    if (rc == MDB_SUCCESS) rc = mdb_env_set_mapsize(env, map_bytes);
    if (rc == MDB_SUCCESS) rc = mdb_env_open(env, path, flags, LOG_STORE_FILE_MODE);
    if (rc != MDB_SUCCESS) {
        mdb_env_close(env); /* required even after a failed mdb_env_open() */
        return rc;
    }
    *out_env = env;
    return MDB_SUCCESS;
}

static int put_format_stamp(MDB_txn *txn)
{
    MDB_dbi dbi;
    int rc = mdb_dbi_open(txn, NULL, 0, &dbi);
    if (rc != MDB_SUCCESS) {
        return rc;
    }
    uint8_t stamp[LOG_FORMAT_STAMP_BYTES];
    log_format_stamp_encode(LOG_STORE_FORMAT_FIRST, stamp);
    char name[] = LOG_STORE_NAME_FORMAT;
    MDB_val key = {.mv_size = strlen(name), .mv_data = name};
    MDB_val value = {.mv_size = sizeof stamp, .mv_data = stamp};
    return mdb_put(txn, dbi, &key, &value, MDB_NOOVERWRITE);
}

/* Creates the databases that every log env has, and the format stamp, in one transaction. */
static int fill_env(MDB_env *env)
{
    MDB_txn *txn = NULL;
    int rc = mdb_txn_begin(env, NULL, 0, &txn);
    if (rc != MDB_SUCCESS) {
        return rc;
    }

    MDB_dbi dbi;
    rc = mdb_dbi_open(txn, LOG_STORE_NAME_HARD_STATE, MDB_CREATE | MDB_INTEGERKEY, &dbi);
    if (rc == MDB_SUCCESS) {
        rc = mdb_dbi_open(txn, LOG_STORE_NAME_BASE, MDB_CREATE | MDB_INTEGERKEY, &dbi);
    }
    if (rc == MDB_SUCCESS) rc = mdb_dbi_open(txn, LOG_STORE_NAME_CONF, MDB_CREATE, &dbi);
    if (rc == MDB_SUCCESS) rc = put_format_stamp(txn);
    if (rc != MDB_SUCCESS) {
        mdb_txn_abort(txn);
        return rc;
    }

    return mdb_txn_commit(txn);
}

/* Writes zeros from the end of the file up to `bytes`, and flushes the file. Returns 0 or an
 * errno. */
static int fill_fd(int fd, size_t bytes)
{
    static const uint8_t zeros[FILL_BYTES];
    struct stat status;
    if (fstat(fd, &status) != 0) {
        return errno;
    }
    struct statfs system;
    if (fstatfs(fd, &system) == 0 &&
        (system.f_type == OVERLAYFS_SUPER_MAGIC || system.f_type == TMPFS_MAGIC))
        bytes = TL_MIN(bytes, TRIAL_FILL_BYTES_MAX);
    for (size_t at = (size_t)status.st_size; at < bytes; at += sizeof zeros) {
        int error = lmdb_env_write_at(fd, bytes_make(zeros, TL_MIN(sizeof zeros, bytes - at)), at);
        if (error != 0) return error;
    }
    return fsync(fd) == 0 ? 0 : errno;
}

static enum tl_err fill_file(const struct creation *creation, struct tl_fault *fault)
{
    int fd = open(creation->new_path, O_RDWR | O_CLOEXEC);
    if (fd < 0) {
        return fail(creation->new_path, "open", errno, fault);
    }
    int rc = fill_fd(fd, creation->options->prefill_bytes);
    (void)close(fd); /* after fsync no write is left that could fail */
    return rc == 0 ? TL_OK : fail(creation->new_path, "filling the new log", rc, fault);
}

/* Deletes a file that a crash during a creation has left. */
static enum tl_err remove_leftover(const char *path, struct tl_fault *fault)
{
    TL_ASSERT(strstr(path, "/" NEW_NAME) != NULL); /* never data.mdb */
    if (unlink(path) != 0 && errno != ENOENT) {
        return fail(path, "unlink", errno, fault);
    }
    return TL_OK;
}

static enum tl_err build(const struct creation *creation, struct tl_fault *fault)
{
    enum tl_err err = remove_leftover(creation->new_path, fault);
    if (err == TL_OK) err = remove_leftover(creation->new_lock_path, fault);
    if (err != TL_OK) {
        return err;
    }

    int rc = lmdb_env_create_file(creation->new_path, LOG_STORE_FILE_MODE);
    if (rc != 0) {
        return fail(creation->new_path, "creating the new log", rc, fault);
    }
    MDB_env *env = NULL;
    rc = log_store_env_open(creation->new_path, LOG_STORE_ENV_FLAGS | MDB_NOSUBDIR,
                            creation->options->map_bytes, &env);
    if (rc != MDB_SUCCESS) {
        return fail(creation->new_path, "mdb_env_open", rc, fault);
    }

    rc = fill_env(env);
    mdb_env_close(env);
    if (rc != MDB_SUCCESS) {
        return fail(creation->new_path, "writing the new log", rc, fault);
    }

    return fill_file(creation, fault);
}

enum tl_err log_store_file_create(const struct log_store_options *options, const char *data_path,
                                  struct tl_fault *fault)
{
    TL_ASSERT(!options->is_read_only);
    TL_ASSERT(options->prefill_bytes <= options->map_bytes);
    struct creation creation = {.options = options};
    enum tl_err err = lmdb_env_path(options->dir, NEW_NAME, creation.new_path, PATH_MAX, fault);
    if (err == TL_OK) {
        err = lmdb_env_path(options->dir, NEW_LOCK_NAME, creation.new_lock_path, PATH_MAX, fault);
    }
    if (err == TL_OK) err = build(&creation, fault);
    if (err != TL_OK) {
        return err;
    }

    /* The rename comes after the flush, so that a crash never leaves an incomplete data file. */
    if (rename(creation.new_path, data_path) != 0) {
        return fail(data_path, "rename", errno, fault);
    }
    err = remove_leftover(creation.new_lock_path, fault);
    if (err != TL_OK) {
        return err;
    }
    return lmdb_env_sync_dir(options->dir, UINT32_MAX, fault);
}
