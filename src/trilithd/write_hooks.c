/* write_hooks.c - replaces the functions of the C library with which LMDB writes its pages.
 *
 * mdb_txn_commit() writes all pages of a flush and then syncs them, with no callback in between.
 * The linker binds LMDB's calls to the program's own definitions, which pass each write on and
 * report it to writeout.h. LMDB aborts its transaction when a write fails, so it never writes a
 * meta page after a failed write-back.
 *
 * The alternatives are worse. With O_DSYNC the disk would get one write at a time, O_DIRECT would
 * evict the written pages from the page cache, and a flush cannot be divided into several
 * transactions, because each must hold the state at one log index.
 */

#undef _FILE_OFFSET_BITS /* would give pwrite() the name pwrite64() */
#undef _TIME_BITS

#include <dlfcn.h>
#include <errno.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "trilith/store/writeout.h"

#ifdef TL_STATIC

/* A static program does not contain the replaced functions, so it makes the system calls itself. */

static ssize_t next_pwrite(int fd, const void *data, size_t bytes, off_t offset)
{
    return syscall(SYS_pwrite64, fd, data, bytes, offset);
}

static ssize_t next_writev(int fd, const struct iovec *parts, int parts_count)
{
    return syscall(SYS_writev, fd, parts, parts_count);
}

#else

/* Other builds call the replaced functions, so that sanitizers and preloaded libraries still see
 * the writes. */

/* Stores the replaced function of that name in the function pointer *out_function. */
static void find_next(_Atomic(void *) *cache, const char *name, void *out_function)
{
    void *next = atomic_load_explicit(cache, memory_order_relaxed);
    if (next == NULL) {
        next = dlsym(RTLD_NEXT, name);
        TL_ASSERT(next != NULL);
        atomic_store_explicit(cache, next, memory_order_relaxed);
    }
    memcpy(out_function, &next, sizeof next);
}

static ssize_t next_pwrite(int fd, const void *data, size_t bytes, off_t offset)
{
    static _Atomic(void *) cache;
    ssize_t (*next)(int, const void *, size_t, off_t);
    find_next(&cache, "pwrite", &next);
    return next(fd, data, bytes, offset);
}

static ssize_t next_writev(int fd, const struct iovec *parts, int parts_count)
{
    static _Atomic(void *) cache;
    ssize_t (*next)(int, const struct iovec *, int);
    find_next(&cache, "writev", &next);
    return next(fd, parts, parts_count);
}

#endif

/* Converts an error of writeout.h to the result of a write. */
static ssize_t fail(int error)
{
    errno = error == EINTR ? EIO : error; /* LMDB would repeat the write, and forget the error */
    return -1;
}

/* Returns the result of a write, or -1 if the write-back of earlier writes has failed. */
static ssize_t after_write(struct writeout *writeout, int fd, ssize_t count)
{
    int error = count > 0 ? writeout_step(writeout, fd, (uint64_t)count) : 0;
    return error == 0 ? count : fail(error);
}

ssize_t pwrite(int fd, const void *data, size_t bytes, off_t offset)
{
    struct writeout *writeout = writeout_of(fd);
    if (writeout == NULL) return next_pwrite(fd, data, bytes, offset);

    int error = writeout_join(writeout, fd, (uint64_t)offset, bytes);
    if (error != 0) return fail(error);
    return after_write(writeout, fd, next_pwrite(fd, data, bytes, offset));
}

ssize_t pwrite64(int fd, const void *data, size_t bytes, off64_t offset)
{
    return pwrite(fd, data, bytes, offset);
}

ssize_t writev(int fd, const struct iovec *parts, int parts_count)
{
    struct writeout *writeout = writeout_of(fd);
    if (writeout == NULL) return next_writev(fd, parts, parts_count);
    off_t offset = lseek(fd, 0, SEEK_CUR);
    if (offset < 0) return -1;

    /* Each part may be a large value, so one call may hold many portions. LMDB would treat a short
     * write as an error. */
    ssize_t total = 0;
    for (int first = 0, end = 0; first < parts_count; first = end) {
        size_t bytes = 0;
        while (end < parts_count && bytes < WRITEOUT_BYTES) bytes += parts[end++].iov_len;
        int error = writeout_join(writeout, fd, (uint64_t)(offset + total), bytes);
        if (error != 0) return fail(error);
        ssize_t count = after_write(writeout, fd, next_writev(fd, parts + first, end - first));
        if (count < 0) return count;
        total += count;
        if ((size_t)count < bytes) break;
    }
    return total;
}
