/* fail_shim.c - a preloaded library that fails each kind of write and flush of a node once.
 *
 * It affects the files below the directory TL_FAIL_DIR. The kind of a call consists of the
 * function, the file's path without digits, and the innermost TL_FAIL_FRAMES callers. The directory
 * TL_FAIL_KINDS has a file for each kind that has failed, so each process continues with the kinds
 * that its predecessors have not reached. A process has at most one failure.
 * No call fails until that directory exists, and with TL_FAIL_ONLY only the kinds that begin with
 * that text fail.
 *
 * A failed call returns EIO. With TL_FAIL_LATE it first takes effect, like a write that has reached
 * the page cache but not the disk.
 */

#undef _FILE_OFFSET_BITS /* would give pwrite() the name pwrite64() */
#undef _TIME_BITS

#include <ctype.h>
#include <dlfcn.h>
#include <errno.h>
#include <execinfo.h>
#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define FRAMES_MAX 64

/* Evaluates to the result of the replaced function, or to its failure. */
#define CALL(fails, name, ...)                                                                 \
    ((fails) ? (getenv("TL_FAIL_LATE") != NULL ? REAL(name)(__VA_ARGS__) : 0, errno = EIO, -1) \
             : REAL(name)(__VA_ARGS__))
#define REAL(name) ((typeof(name) *)dlsym(RTLD_NEXT, #name))

/* Returns a hash of the callers that is the same in each process. */
static uint32_t hash_callers(void)
{
    Dl_info own, info;
    void *frames[FRAMES_MAX];
    int frames_count = backtrace(frames, FRAMES_MAX);
    long wanted_count = strtol(getenv("TL_FAIL_FRAMES"), NULL, 10);
    if (dladdr((void *)hash_callers, &own) == 0) abort();

    uint32_t hash = 0;
    for (int i = 0; i < frames_count && wanted_count > 0; i++) {
        if (dladdr(frames[i], &info) == 0 || info.dli_fbase == own.dli_fbase) continue;
        hash = hash * 31 + (uint32_t)((uintptr_t)frames[i] - (uintptr_t)info.dli_fbase);
        wanted_count--;
    }
    return hash;
}

/* Returns whether this call of `function` is to fail, and then records its kind. */
static bool fails_on_path(const char *function, const char *path)
{
    static atomic_bool has_failed;
    const char *dir = getenv("TL_FAIL_DIR");
    if (has_failed || dir == NULL || strncmp(path, dir, strlen(dir)) != 0) return false;
    path += strlen(dir);
    if (*path != '/' && *path != '\0') return false;

    char name[NAME_MAX];
    size_t count = 0;
    for (const char *at = path; *at != '\0' && count < sizeof name - 1; at++) {
        if (!isdigit((unsigned char)*at)) name[count++] = *at == '/' ? '+' : *at;
    }
    char kind[PATH_MAX];
    (void)snprintf(kind, sizeof kind, "%s/%s %.*s %08x", getenv("TL_FAIL_KINDS"), function,
                   (int)count, name, hash_callers());
    const char *only = getenv("TL_FAIL_ONLY");
    if (only != NULL && strncmp(strrchr(kind, '/') + 1, only, strlen(only)) != 0) return false;
    if (access(getenv("TL_FAIL_KINDS"), F_OK) != 0 || access(kind, F_OK) == 0) return false;
    if (atomic_exchange(&has_failed, true)) return false;

    int fd = open(kind, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || close(fd) != 0) abort();
    (void)dprintf(STDERR_FILENO, "fail_shim: %s of %s%s fails\n", function, dir, path);
    return true;
}

static bool fails(const char *function, int fd)
{
    char link[32];
    char path[PATH_MAX] = "";
    (void)snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && fails_on_path(function, path);
}

ssize_t write(int fd, const void *data, size_t bytes)
{
    return CALL(fails("write", fd), write, fd, data, bytes);
}

ssize_t writev(int fd, const struct iovec *parts, int parts_count)
{
    return CALL(fails("writev", fd), writev, fd, parts, parts_count);
}

/* The writes of LMDB's pages, of its meta pages and of redo records are different kinds. */
ssize_t pwrite(int fd, const void *data, size_t bytes, off_t offset)
{
    char function[32];
    (void)snprintf(function, sizeof function, "pwrite%s%s", offset % 512 != 0 ? "-meta" : "",
                   (fcntl(fd, F_GETFL) & O_DSYNC) != 0 ? "-dsync" : "");
    return CALL(fails(offset % 4096 == 512 ? "pwrite-record" : function, fd), pwrite, fd, data,
                bytes, offset);
}

int fdatasync(int fd)
{
    return CALL(fails("fdatasync", fd), fdatasync, fd);
}

int fsync(int fd)
{
    return CALL(fails("fsync", fd), fsync, fd);
}

int sync_file_range(int fd, off64_t offset, off64_t bytes, unsigned flags)
{
    return CALL(fails("sync_file_range", fd), sync_file_range, fd, offset, bytes, flags);
}

int fallocate(int fd, int mode, off_t offset, off_t bytes)
{
    return CALL(fails("fallocate", fd), fallocate, fd, mode, offset, bytes);
}

int ftruncate(int fd, off_t bytes)
{
    return CALL(fails("ftruncate", fd), ftruncate, fd, bytes);
}

int rename(const char *from, const char *to)
{
    return CALL(fails_on_path("rename", from), rename, from, to);
}

int unlink(const char *path)
{
    return CALL(fails_on_path("unlink", path), unlink, path);
}

int mkdir(const char *path, mode_t mode)
{
    return CALL(fails_on_path("mkdir", path), mkdir, path, mode);
}
