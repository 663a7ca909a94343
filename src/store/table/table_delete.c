/* table_delete.c - deletes a table's directory. */

#include "trilith/store/table.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../env/lmdb_env.h"
#include "trilith/base/crash_point.h"
#include "trilith/base/file.h"
#include "trilith/store/writeout.h"

/* Deletes one file of a table's directory. Returns 0 or an errno. A subdirectory cannot belong to
 * the table, and unlink() refuses it. */
static int unlink_file(const char *dir, const char *name)
{
    TL_ASSERT(strchr(name, '/') == NULL); /* the path stays inside `dir` */
    char path[PATH_MAX];
    if (!path_join(path, dir, name)) return ENAMETOOLONG;

    int fd = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    int error = unlink(path) == 0 || errno == ENOENT ? 0 : errno;
    if (fd >= 0) writeout_close_deleted(fd);
    return error;
}

static int unlink_files(const char *dir, DIR *stream)
{
    int error = 0;
    const struct dirent *entry;
    errno = 0;
    while (error == 0 && (entry = readdir(stream)) != NULL) {
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0) {
            error = unlink_file(dir, entry->d_name);
            CRASH_POINT("delete-half");
        }
        if (error == 0) errno = 0;
    }
    return error != 0 ? error : errno;
}

enum tl_err table_delete(const char *dir, struct tl_fault *out_fault)
{
    TL_ASSERT(dir[0] != '\0');
    CRASH_POINT("delete-before");
    /* A symbolic link is not followed, because its target may have foreign files. */
    struct stat status;
    if (lstat(dir, &status) == 0 && S_ISLNK(status.st_mode) && unlink(dir) == 0) return TL_OK;

    DIR *stream = opendir(dir);
    if (stream == NULL) {
        return errno == ENOENT ? TL_OK
                               : lmdb_env_fail(errno, "opendir", dir, UINT32_MAX, out_fault);
    }
    int error = unlink_files(dir, stream);
    (void)closedir(stream);
    if (error == 0 && rmdir(dir) != 0 && errno != ENOENT) error = errno;
    /* The deletion is not flushed: files that reappear after a power cut are deleted by the next
     * start. */
    return error == 0 ? TL_OK
                      : lmdb_env_fail(error, "deleting a table", dir, UINT32_MAX, out_fault);
}
