/* data_dir_aside.c - moves the files of a damaged store into DIR/set-aside: FORMAT.md 1.
 *
 * The folder set-aside.part records the decision. It is durable before the first file moves, and it
 * gets its final name after the last move is durable. So no start uses a part of the old store.
 */

#include "data_dir_aside.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "env/lmdb_env.h"

#define NAME_LOST_FOUND "lost+found" /* exists in the root of a mounted file system */
#define DIRECTORY_MODE 0700

bool data_dir_is_store_file(const char *name)
{
    static const char *const others[] = {".",          "..",
                                         NAME_LOCK,    NAME_LOST_FOUND,
                                         NAME_ASIDE,   NAME_ASIDE_PART,
                                         NAME_SECURED, DATA_DIR_FAILURES_NAME};
    for (size_t i = 0; i < TL_COUNT_OF(others); i++) {
        if (strcmp(name, others[i]) == 0) return false;
    }
    return true;
}

/* Returns the file descriptor of an open directory stream. */
static int fd_of(DIR *stream)
{
    int fd = dirfd(stream);
    TL_ASSERT(fd >= 0);
    return fd;
}

/* Moves the store's files from the directory `stream` into the directory part_fd. Returns 0 or an
 * errno. */
static int move_files(DIR *stream, int part_fd)
{
    for (;;) {
        errno = 0;
        const struct dirent *entry = readdir(stream);
        if (entry == NULL) return errno;
        if (!data_dir_is_store_file(entry->d_name)) continue;
        if (renameat(fd_of(stream), entry->d_name, part_fd, entry->d_name) != 0) return errno;
    }
}

/* If set-aside.part exists, moves the store's files into it and renames it to set-aside. Returns 0
 * or an errno. */
static int finish(DIR *stream)
{
    int fd = fd_of(stream);
    int part_fd = openat(fd, NAME_ASIDE_PART, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (part_fd < 0) return errno == ENOENT ? 0 : errno;
    int error = fsync(fd) == 0 ? move_files(stream, part_fd) : errno;
    if (error == 0 && (fsync(part_fd) != 0 || fsync(fd) != 0)) error = errno;
    (void)close(part_fd); /* opened for reading: no write can be lost */
    if (error != 0) return error;
    return renameat(fd, NAME_ASIDE_PART, fd, NAME_ASIDE) == 0 && fsync(fd) == 0 ? 0 : errno;
}

static enum tl_err move(const struct data_dir *dir, bool is_new, struct tl_fault *out_fault)
{
    const char *path = data_dir_path(dir);
    DIR *stream = opendir(path);
    if (stream == NULL) return lmdb_env_fail(errno, "opendir", path, UINT32_MAX, out_fault);
    bool is_begun = !is_new || mkdirat(fd_of(stream), NAME_ASIDE_PART, DIRECTORY_MODE) == 0;
    int error = is_begun ? finish(stream) : errno;
    (void)closedir(stream); /* opened for reading: no write can be lost */
    if (error == 0) return TL_OK;
    return lmdb_env_fail(error, "moving the files into " NAME_ASIDE, path, UINT32_MAX, out_fault);
}

enum tl_err data_dir_set_aside(const struct data_dir *dir, struct tl_fault *out_fault)
{
    return move(dir, true, out_fault);
}

enum tl_err data_dir_finish_move(const struct data_dir *dir, struct tl_fault *out_fault)
{
    return move(dir, false, out_fault);
}
