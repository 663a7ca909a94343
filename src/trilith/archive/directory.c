/* directory.c - the operations on a destination that is a directory; see destination.h.
 *
 * Each function is a stage of a pipeline, and may block for ever.
 */

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "destination.h"
#include "../common/report.h"
#include "../common/cli.h"
#include "trilith/base/directory.h"

#define WARNINGS_MAX 10u
#define CACHED_BYTES_MAX (8u * 1024u * 1024u)

static int fail(const char *path)
{
    (void)report_errno(path);
    return TRILITH_ERROR;
}

/* ---- the directory itself ---- */

static bool check_base(const char *base)
{
    char path[PATH_MAX];
    if (access(base, X_OK) != 0 || realpath(base, path) == NULL) {
        return report_error("the directory %s does not exist or is not accessible; create it, or "
                            "mount its file system",
                            base);
    }
    if (strcmp(path, "/tmp") == 0 || strcmp(path, "/var/tmp") == 0)
        return report_error("%s is temporary; choose another directory", path);
    return cli_check_mounted(path);
}

int directory_check(void *context)
{
    const struct destination *destination = context;
    return check_base(destination->base) ? TRILITH_OK : TRILITH_ERROR;
}

/* ---- reading ---- */

int directory_list(void *context)
{
    const struct destination *destination = context;
    if (!check_base(destination->base)) return TRILITH_ERROR;
    int folder = open(destination->location, O_RDONLY | O_DIRECTORY);
    DIR *dir = folder >= 0 ? fdopendir(folder) : NULL;
    if (dir == NULL) return errno == ENOENT ? TRILITH_OK : fail(destination->location);

    for (const struct dirent *entry; errno = 0, (entry = readdir(dir)) != NULL;) {
        struct stat status;
        if (entry->d_name[0] == '.' || strchr(entry->d_name, '\n') != NULL) continue;
        if (fstatat(folder, entry->d_name, &status, AT_SYMLINK_NOFOLLOW) != 0) {
            if (errno != ENOENT) break;
        } else if (S_ISDIR(status.st_mode)) {
            (void)printf("%s/ 0\n", entry->d_name);
        } else if (S_ISREG(status.st_mode)) {
            (void)printf("%s %lld\n", entry->d_name, (long long)status.st_size);
        }
    }
    int code = errno == 0 && ferror(stdout) == 0 ? TRILITH_OK : fail(destination->location);
    (void)closedir(dir);
    return code;
}

/* A file that is read or written without displacing the tables of a node from the page cache. */
struct uncached_file {
    int fd;
    size_t cached_bytes;
};

static void drop_cache(void *context, struct bytes block)
{
    struct uncached_file *file = context;
    file->cached_bytes += block.count;
    if (block.count > 0 && file->cached_bytes < CACHED_BYTES_MAX) return;
    file->cached_bytes = 0;
    (void)posix_fadvise(file->fd, 0, lseek(file->fd, 0, SEEK_CUR), POSIX_FADV_DONTNEED);
}

static bool copy_file(const char *path, int output)
{
    struct uncached_file file = {.fd = open(path, O_RDONLY | O_NOFOLLOW)};
    if (file.fd < 0) return false;
    bool is_copied = stage_copy(file.fd, output, drop_cache, &file);
    return close(file.fd) == 0 && is_copied;
}

int directory_read(void *context)
{
    const struct destination *destination = context;
    return copy_file(destination->location, STDOUT_FILENO) ? TRILITH_OK
                                                           : fail(destination->location);
}

/* ---- writing ---- */

/* Flushes the names in a folder. Some network file systems cannot do that, and need not. */
static bool flush_folder(int folder)
{
    errno = directory_flush_fd(folder); /* The callers report errno. */
    return errno == 0 || errno == EINVAL || errno == ENOTSUP;
}

/* Gives a new file or folder to the owner of its parent, or to the group that may write to the
 * parent. After a run by root, the service could otherwise neither read the newest manifest nor add
 * a file. */
static void adopt(int parent, int fd, mode_t group_mode)
{
    struct stat status;
    if (geteuid() != 0 || fstat(parent, &status) != 0) return;
    bool is_shared = status.st_uid == 0 && status.st_gid != 0 && (status.st_mode & S_IWGRP) != 0;
    if (status.st_uid == 0 && !is_shared) return;
    if (fchown(fd, status.st_uid, status.st_gid) != 0 || (is_shared && fchmod(fd, group_mode) != 0))
        report_warning("the owner of a new file cannot be set: %s", strerror(errno));
}

/* Opens the folder of a relative path, and creates the missing folders below `base`. Returns -1
 * with errno set. Links are not followed, because root may run in another user's directory. */
static int open_folder(const char *base, const char *path)
{
    int folder = open(base, O_RDONLY | O_DIRECTORY);
    for (const char *slash; folder >= 0 && (slash = strchr(path, '/')) != NULL; path = slash + 1) {
        char name[FOLDER_NAME_BYTES];
        (void)snprintf(name, sizeof name, "%.*s", (int)(slash - path), path);
        int parent = folder;
        bool is_new = mkdirat(parent, name, 0700) == 0;
        bool exists = is_new ? flush_folder(parent) : errno == EEXIST;
        folder = exists ? openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW) : -1;
        if (is_new && folder >= 0) adopt(parent, folder, 0770);
        (void)close(parent);
    }
    return folder;
}

static int create_file(int folder, const char *path)
{
    return folder >= 0 ? openat(folder, basename(path), O_WRONLY | O_CREAT | O_EXCL, 0600) : -1;
}

int directory_write(void *context)
{
    const struct destination *destination = context;
    if (!check_base(destination->base)) return TRILITH_ERROR;
    const char *path = destination->location + strlen(destination->base);
    int folder = open_folder(destination->base, path);
    struct uncached_file file = {.fd = create_file(folder, path)};
    if (file.fd < 0) return fail(destination->location);
    adopt(folder, file.fd, 0640);

    if (!stage_copy(STDIN_FILENO, file.fd, drop_cache, &file) || fsync(file.fd) != 0)
        return fail(destination->location);
    drop_cache(&file, bytes_of("")); /* The file is then read back from the disk. */
    return close(file.fd) == 0 && flush_folder(folder) ? TRILITH_OK : fail(destination->location);
}

/* ---- the files whose paths are on standard input ---- */

/* Reads the next path into the destination's location, and returns that path or NULL. */
static const char *next_path(struct destination *destination)
{
    size_t count = strlen(destination->base);
    char *path = mempcpy(destination->location, destination->base, count);
    if (fgets(path, (int)(sizeof destination->location - count), stdin) == NULL) return NULL;
    path[strcspn(path, "\n")] = '\0';
    return path;
}

int directory_fetch(void *context)
{
    struct destination *destination = context;
    for (const char *path; (path = next_path(destination)) != NULL;) {
        int folder = open_folder(destination->local_dir, path), copy = create_file(folder, path);
        if (copy < 0 || !copy_file(destination->location, copy) || close(copy) != 0) {
            (void)report_error("%s cannot be copied to %s: %s", destination->location,
                               destination->local_dir, strerror(errno));
            return TRILITH_ERROR;
        }
        (void)close(folder);
    }
    return TRILITH_OK;
}

int directory_remove(void *context)
{
    struct destination *destination = context;
    size_t failures_count = 0;
    while (next_path(destination) != NULL) {
        stage_report_progress();
        if (unlink(destination->location) == 0 || errno == ENOENT) continue;
        if (failures_count++ < WARNINGS_MAX) (void)fail(destination->location);
    }
    return failures_count == 0 ? TRILITH_OK : TRILITH_ERROR;
}

int directory_remove_folder(void *context)
{
    const struct destination *destination = context;
    return rmdir(destination->location) == 0 ? TRILITH_OK : TRILITH_ERROR;
}
