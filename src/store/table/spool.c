/* spool.c - a temporary file: created, unlinked, written from start to end.
 *
 * The file is never flushed, because no state depends on it after a crash. But it is written out as
 * it grows: otherwise the kernel would write hundreds of megabytes of dirty pages at once, and
 * every flush of the log on the same disk would wait for them.
 *
 * Invariant: `bytes` is the length of the file, and only appends change it.
 */

#include "spool.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#include "../env/lmdb_env.h"
#include "trilith/base/alloc.h"
#include "trilith/base/file.h"
#include "trilith/store/writeout.h"

#define SPOOL_NAME "spool.tmp" /* unlinked right after open; a crash may leave it empty */
#define FILE_MODE 0600

struct spool {
    uint64_t bytes;
    int fd;
    struct writeout writeout;
    char path[PATH_MAX];
};

static enum tl_err fail(const struct spool *spool, const char *call, int error,
                        struct tl_fault *fault)
{
    TL_ASSERT(error != 0);
    tl_fault_set(fault, spool->path, UINT32_MAX, 0, "%s: %s", call, strerror(error));
    return error == ENOSPC || error == EDQUOT ? TL_ERR_NO_SPACE : TL_ERR_IO;
}

static enum tl_err open_unlinked(struct spool *spool, const char *dir, struct tl_fault *fault)
{
    TL_ASSERT(spool->fd < 0);
    if (!path_join(spool->path, dir, SPOOL_NAME)) {
        tl_fault_set(fault, dir, UINT32_MAX, 0, "the path is too long");
        return TL_ERR_IO;
    }
    spool->fd = open(spool->path, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, FILE_MODE);
    if (spool->fd < 0) {
        return fail(spool, "open", errno, fault);
    }
    return unlink(spool->path) == 0 ? TL_OK : fail(spool, "unlink", errno, fault);
}

enum tl_err spool_create(const char *dir, struct spool **out_spool, struct tl_fault *out_fault)
{
    struct spool *spool = xcalloc(1, sizeof *spool);
    spool->fd = -1;
    enum tl_err err = open_unlinked(spool, dir, out_fault);
    if (err != TL_OK) {
        spool_destroy(spool);
        return err;
    }
    *out_spool = spool;
    return TL_OK;
}

void spool_destroy(struct spool *spool)
{
    if (spool == NULL) {
        return;
    }
    if (spool->fd >= 0) writeout_close_deleted(spool->fd);
    free(spool);
}

enum tl_err spool_append(struct spool *spool, struct bytes source, struct tl_fault *out_fault)
{
    TL_ASSERT(spool->fd >= 0);
    int error = lmdb_env_write_at(spool->fd, source, spool->bytes);
    if (error != 0) return fail(spool, "pwrite", error, out_fault);
    spool->bytes += source.count;
    error = writeout_step(&spool->writeout, spool->fd, source.count);
    return error == 0 ? TL_OK : fail(spool, "write-back", error, out_fault);
}

enum tl_err spool_read(struct spool *spool, uint64_t offset, uint8_t *out_bytes, size_t count,
                       struct tl_fault *out_fault)
{
    TL_ASSERT(offset <= spool->bytes);
    TL_ASSERT(count <= spool->bytes - offset);
    size_t done = 0;
    while (done < count) {
        ssize_t now = pread(spool->fd, out_bytes + done, count - done, (off_t)(offset + done));
        if (now < 0 && errno == EINTR) {
            continue;
        }
        if (now <= 0) {
            return fail(spool, "pread", now < 0 ? errno : EIO, out_fault);
        }
        done += (size_t)now;
    }
    return TL_OK;
}
