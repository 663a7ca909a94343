/* data_dir_aside.c - sets a damaged store aside, or exchanges a store for another: FORMAT.md 1.
 *
 * The name of a folder records the step that is in progress. The name is durable before the first
 * file moves, and changes after the last move is durable. So no start uses a part of a store.
 *
 * The static functions take paths that are relative to `fd`, the data directory, and return 0 or an
 * errno.
 */

#include "data_dir_aside.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "env/lmdb_env.h"
#include "trilith/base/directory.h"

#define NAME_LOST_FOUND "lost+found" /* exists in the root of a mounted file system */
#define NAME_NEW DATA_DIR_EXCHANGE "/" DATA_DIR_EXCHANGE_NEW
#define NAME_NEW_PART NAME_NEW ".part" /* the new store's folder after the old store has left */
#define DIRECTORY_MODE 0700

bool data_dir_is_store_file(const char *name)
{
    static const char *const others[] = {".",
                                         "..",
                                         NAME_LOCK,
                                         NAME_LOST_FOUND,
                                         NAME_ASIDE,
                                         NAME_ASIDE_PART,
                                         NAME_SECURED,
                                         DATA_DIR_FAILURES_NAME,
                                         DATA_DIR_RECOVERY,
                                         DATA_DIR_EXCHANGE};
    /* An old store has this folder, and an operator may move that store back. */
    if (strcmp(name, DATA_DIR_EXCHANGE_NEW ".part") == 0) return false;
    for (size_t i = 0; i < TL_COUNT_OF(others); i++) {
        if (strcmp(name, others[i]) == 0) return false;
    }
    return true;
}

/* Moves the files of a store durably. */
static int move_files(int fd, const char *from, const char *to)
{
    struct dirent **entries;
    int count = scandirat(fd, from, &entries, NULL, NULL), error = 0;
    if (count < 0) return errno;
    for (int i = 0; i < count; i++) {
        char source[PATH_MAX], target[PATH_MAX];
        (void)snprintf(source, sizeof source, "%s/%s", from, entries[i]->d_name);
        (void)snprintf(target, sizeof target, "%s/%s", to, entries[i]->d_name);
        bool is_moved = error == 0 && data_dir_is_store_file(entries[i]->d_name);
        if (is_moved && renameat(fd, source, fd, target) != 0) error = errno;
        free(entries[i]);
    }
    free(entries);
    if (error == 0) error = directory_flush_at(fd, to);
    return error == 0 ? directory_flush_at(fd, from) : error;
}

static int finish_move(int fd)
{
    int error = move_files(fd, ".", NAME_ASIDE_PART);
    if (error != 0) return error;
    return renameat(fd, NAME_ASIDE_PART, fd, NAME_ASIDE) == 0 ? 0 : errno;
}

static int finish_exchange(int fd)
{
    int error = faccessat(fd, NAME_NEW, F_OK, 0) == 0 ? 0 : errno;
    if (error == 0) error = move_files(fd, ".", DATA_DIR_EXCHANGE);
    if (error == 0 && renameat(fd, NAME_NEW, fd, NAME_NEW_PART) != 0) error = errno;
    if (error != 0 && error != ENOENT) return error;

    error = directory_flush_at(fd, DATA_DIR_EXCHANGE);
    if (error == 0) error = move_files(fd, NAME_NEW_PART, ".");
    if (error != 0) return error;

    char name[64];
    (void)snprintf(name, sizeof name, DATA_DIR_RECOVERY "/old-%lld", (long long)time(NULL));
    (void)mkdirat(fd, DATA_DIR_RECOVERY, DIRECTORY_MODE); /* The rename reports a failure. */
    if (renameat(fd, DATA_DIR_EXCHANGE, fd, name) != 0) return errno;
    return directory_flush_at(fd, DATA_DIR_RECOVERY);
}

/* Calls `finish` between two flushes of the directory, if the folder `marker` exists. */
static enum tl_err finish_if_marked(const struct data_dir *dir, const char *marker,
                                    int (*finish)(int fd), struct tl_fault *out_fault)
{
    const char *path = data_dir_path(dir);
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), error = 0;
    if (fd < 0) return lmdb_env_fail(errno, "open", path, UINT32_MAX, out_fault);
    if (faccessat(fd, marker, F_OK, 0) == 0) {
        error = directory_flush_fd(fd);
        if (error == 0) error = finish(fd);
        if (error == 0) error = directory_flush_fd(fd);
    } else if (errno != ENOENT) {
        error = errno;
    }
    (void)close(fd); /* opened for reading: no write can be lost */
    if (error == 0) return TL_OK;
    return lmdb_env_fail(error, "moving the store's files", path, UINT32_MAX, out_fault);
}

enum tl_err data_dir_finish_move(const struct data_dir *dir, struct tl_fault *out_fault)
{
    return finish_if_marked(dir, NAME_ASIDE_PART, finish_move, out_fault);
}

enum tl_err data_dir_finish_exchange(const struct data_dir *dir, struct tl_fault *out_fault)
{
    return finish_if_marked(dir, DATA_DIR_EXCHANGE, finish_exchange, out_fault);
}

enum tl_err data_dir_set_aside(const struct data_dir *dir, struct tl_fault *out_fault)
{
    char path[PATH_MAX];
    enum tl_err err = data_dir_sub(dir, NAME_ASIDE_PART, path, sizeof path, out_fault);
    return err == TL_OK ? data_dir_finish_move(dir, out_fault) : err;
}

enum tl_err data_dir_exchange(const struct data_dir *dir, const char *work,
                              struct tl_fault *out_fault)
{
    char from[PATH_MAX], to[PATH_MAX];
    (void)snprintf(from, sizeof from, "%s/" DATA_DIR_EXCHANGE, work);
    (void)snprintf(to, sizeof to, "%s/" DATA_DIR_EXCHANGE, data_dir_path(dir));
    int error = rename(from, to) == 0 ? directory_flush_at(AT_FDCWD, work) : errno;
    if (error != 0) return lmdb_env_fail(error, "rename", from, UINT32_MAX, out_fault);
    return data_dir_finish_exchange(dir, out_fault);
}
