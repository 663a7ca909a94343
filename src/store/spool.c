/* spool.c - memory, and a temporary file: created, unlinked, written from start to end.
 *
 * The file is never flushed, because no state depends on it after a crash. But it is written out as
 * it grows: otherwise the kernel would write hundreds of megabytes of dirty pages at once, and
 * every flush of the log on the same disk would wait for them.
 *
 * The memory is mapped and not from malloc, so that all of it is returned with the spool (see
 * arena.c). It asks for huge pages: the faults of 4,096 small ones take longer than writing the
 * same bytes to a file.
 *
 * Invariants:
 * (1) `bytes` is the length of the spool, and only appends change it
 * (2) byte SPOOL_MEMORY_BYTES + n of the spool is byte n of the file
 * (3) the file is open if the spool is longer than its memory
 */

#include "spool.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "lmdb_env.h"

#define SPOOL_NAME "spool.tmp" /* between open and unlink; a crash there leaves an empty file */
#define FILE_MODE 0600

struct spool {
    uint64_t bytes;
    uint8_t *memory;
    int fd; /* -1: no file yet */
    struct writeout writeout;
    char path[PATH_MAX];
};

static void spool_check(const struct spool *spool)
{
    TL_ASSERT(spool->memory != NULL);
    TL_ASSERT(spool->fd >= 0 || spool->bytes <= SPOOL_MEMORY_BYTES); /* (3) */
}

static enum tl_err fail(const struct spool *spool, const char *call, int error,
                        struct tl_fault *fault)
{
    TL_ASSERT(error != 0);
    tl_fault_set(fault, spool->path, UINT32_MAX, 0, "%s: %s", call, strerror(error));
    return error == ENOSPC || error == EDQUOT ? TL_ERR_NO_SPACE : TL_ERR_IO;
}

enum tl_err spool_create(const char *dir, struct spool **out_spool, struct tl_fault *out_fault)
{
    struct spool *spool = calloc(1, sizeof *spool);
    TL_ASSERT(spool != NULL);
    spool->fd = -1;
    int count = snprintf(spool->path, sizeof spool->path, "%s/%s", dir, SPOOL_NAME);
    if (count < 0 || (size_t)count >= sizeof spool->path) {
        tl_fault_set(out_fault, dir, UINT32_MAX, 0, "the path is too long");
        free(spool);
        return TL_ERR_IO;
    }
    void *memory = mmap(NULL, SPOOL_MEMORY_BYTES, PROT_READ | PROT_WRITE,
                        MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    TL_ASSERT(memory != MAP_FAILED);
    (void)madvise(memory, SPOOL_MEMORY_BYTES, MADV_HUGEPAGE); /* fails where there are none */
    spool->memory = memory;
    *out_spool = spool;
    return TL_OK;
}

void spool_destroy(struct spool *spool)
{
    if (spool == NULL) {
        return;
    }
    int rc = munmap(spool->memory, SPOOL_MEMORY_BYTES);
    TL_ASSERT(rc == 0);
    if (spool->fd >= 0) (void)close(spool->fd); /* its content is not needed any more */
    free(spool);
}

static enum tl_err open_unlinked(struct spool *spool, struct tl_fault *fault)
{
    TL_ASSERT(spool->fd < 0);
    spool->fd = open(spool->path, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, FILE_MODE);
    if (spool->fd < 0) {
        return fail(spool, "open", errno, fault);
    }
    return unlink(spool->path) == 0 ? TL_OK : fail(spool, "unlink", errno, fault);
}

static enum tl_err write_file(struct spool *spool, uint64_t offset, struct bytes source,
                              struct tl_fault *fault)
{
    if (spool->fd < 0) {
        enum tl_err err = open_unlinked(spool, fault);
        if (err != TL_OK) {
            return err;
        }
    }
    size_t done = 0;
    while (done < source.count) {
        ssize_t count =
            pwrite(spool->fd, source.data + done, source.count - done, (off_t)(offset + done));
        if (count < 0 && errno == EINTR) {
            continue;
        }
        if (count <= 0) {
            return fail(spool, "pwrite", count < 0 ? errno : ENOSPC, fault);
        }
        done += (size_t)count;
    }
    int error = writeout_step(&spool->writeout, spool->fd, source.count);
    return error == 0 ? TL_OK : fail(spool, "write-back", error, fault);
}

static enum tl_err read_file(const struct spool *spool, uint64_t offset, uint8_t *out_bytes,
                             size_t count, struct tl_fault *fault)
{
    TL_ASSERT(spool->fd >= 0);
    size_t done = 0;
    while (done < count) {
        ssize_t now = pread(spool->fd, out_bytes + done, count - done, (off_t)(offset + done));
        if (now < 0 && errno == EINTR) {
            continue;
        }
        if (now <= 0) {
            return fail(spool, "pread", now < 0 ? errno : EIO, fault);
        }
        done += (size_t)now;
    }
    return TL_OK;
}

/* How many of the `count` bytes from `offset` on are in memory. The others are in the file. */
static size_t count_in_memory(uint64_t offset, size_t count)
{
    return offset < SPOOL_MEMORY_BYTES ? TL_MIN(count, SPOOL_MEMORY_BYTES - offset) : 0;
}

enum tl_err spool_append(struct spool *spool, struct bytes source, struct tl_fault *out_fault)
{
    spool_check(spool);
    size_t count = count_in_memory(spool->bytes, source.count);
    if (count > 0) memcpy(spool->memory + spool->bytes, source.data, count);
    if (count < source.count) {
        uint64_t offset = spool->bytes + count - SPOOL_MEMORY_BYTES; /* (2) */
        struct bytes rest = bytes_make(source.data + count, source.count - count);
        enum tl_err err = write_file(spool, offset, rest, out_fault);
        if (err != TL_OK) {
            return err;
        }
    }
    spool->bytes += source.count; /* (1) */
    return TL_OK;
}

enum tl_err spool_read(struct spool *spool, uint64_t offset, uint8_t *out_bytes, size_t count,
                       struct tl_fault *out_fault)
{
    spool_check(spool);
    TL_ASSERT(offset <= spool->bytes);
    TL_ASSERT(count <= spool->bytes - offset);
    size_t done = count_in_memory(offset, count);
    if (done > 0) memcpy(out_bytes, spool->memory + offset, done);
    if (done == count) {
        return TL_OK;
    }
    return read_file(spool, offset + done - SPOOL_MEMORY_BYTES, out_bytes + done, count - done,
                     out_fault);
}
