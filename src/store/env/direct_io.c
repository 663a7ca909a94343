/* direct_io.c - see direct_io.h. */

#include "direct_io.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

bool direct_io_reads_disk(int fd, size_t page_bytes)
{
    struct statx status;
    if (statx(fd, "", AT_EMPTY_PATH, STATX_DIOALIGN, &status) == 0 &&
        (status.stx_mask & STATX_DIOALIGN) != 0) {
        return status.stx_dio_offset_align != 0 && status.stx_dio_offset_align <= page_bytes;
    }

    /* Linux before 6.1, gVisor and several file systems do not report the field. But no disk reads
     * a single byte, so whatever serves this read has a cache. That includes btrfs, which also uses
     * its cache for aligned reads of compressed data. */
    char byte;
    return pread(fd, &byte, 1, 1) < 0 && errno == EINVAL;
}

bool direct_io_is_needless(int fd)
{
    struct statfs status;
    return fstatfs(fd, &status) == 0 &&
           (status.f_type == TMPFS_MAGIC || status.f_type == RAMFS_MAGIC);
}
