/* writeout.c - sends background writes to the disk in small portions. */

#include "trilith/store/writeout.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#include "trilith/base/clock.h"

#define MEAN_PORTIONS_COUNT 32u /* the number of portions over which their time is averaged */
#define MEAN_NS_MIN 2000000u    /* the mean time of a portion below which a disk needs no pauses */
#define PORTION_NS_MAX 100000000u /* the most that a single stall adds to the mean */
#define SPREAD_PERCENT 85u
/* The limit of a pause, which leaves a writer 2,000 IOPS if the disk stalls for other reasons. */
#define PAUSE_NS_MAX 8000000u
#define DELETED_PORTION_BYTES (8 * 1024 * 1024)

static thread_local int watched_fd = -1;
static thread_local struct writeout *watched;
static thread_local uint64_t mean_ns;

/* Spreads the thread's portions evenly over time. An I/O limit grants a quota for each slice of
 * time, such as 100 ms, and a writer that used the quota at once would stall the log for the rest
 * of the slice. So a portion lasts nearly as long as the recent mean. The pauses are part of that
 * mean, and therefore shrink until the limit is just reached. */
static void spread(uint64_t spent_ns)
{
    uint64_t least_ns =
        mean_ns < MEAN_NS_MIN ? 0 : TL_MIN(mean_ns / 100 * SPREAD_PERCENT, PAUSE_NS_MAX);
    if (spent_ns < least_ns) {
        const struct timespec pause = {.tv_nsec = (long)(least_ns - spent_ns)};
        (void)nanosleep(&pause, NULL); /* a sleep that a signal interrupts is harmless */
    }
    uint64_t portion_ns = TL_MIN(TL_MAX(spent_ns, least_ns), PORTION_NS_MAX);
    mean_ns = (mean_ns * (MEAN_PORTIONS_COUNT - 1) + portion_ns) / MEAN_PORTIONS_COUNT;
}

/* Rewrites the bytes from the end of the last write to `offset`, unless they would have to be read
 * from the disk. Returns 0 or an errno. */
static int fill_gap(struct writeout *writeout, int fd, uint64_t offset)
{
    uint8_t gap[WRITEOUT_GAP_BYTES_MAX];
    const struct iovec part = {.iov_base = gap, .iov_len = offset - writeout->end};
    TL_ASSERT(part.iov_len <= sizeof gap);
    if (preadv2(fd, &part, 1, (off_t)writeout->end, RWF_NOWAIT) != (ssize_t)part.iov_len) {
        writeout->gaps.missed_count++;
        return 0;
    }

    /* The program's pwrite() must not take the gap for a write of LMDB. */
    struct writeout *outer = TL_TAKE(&watched);
    ssize_t count = pwrite(fd, gap, part.iov_len, (off_t)writeout->end);
    watched = outer;
    if (count < 0) return errno;

    writeout->gaps.filled_count++;
    writeout->bytes += (uint64_t)count;
    writeout->end += (uint64_t)count;
    return 0;
}

int writeout_join(struct writeout *writeout, int fd, uint64_t offset, uint64_t bytes)
{
    bool is_in_portion = writeout->writes_count > 0;
    bool is_near = offset > writeout->end && offset - writeout->end <= writeout->gap_bytes_max;
    if (is_in_portion && is_near && !gaps_are_uncached(writeout->gaps)) {
        int error = fill_gap(writeout, fd, offset);
        if (error != 0) return error;
    }

    writeout->is_joined = is_in_portion && offset == writeout->end;
    writeout->end = offset + bytes;
    writeout->changed_bytes += bytes;
    return 0;
}

int writeout_step(struct writeout *writeout, int fd, uint64_t bytes)
{
    TL_ASSERT(fd >= 0);
    if (!writeout->is_joined) writeout->writes_count++;
    writeout->bytes += bytes;
    uint64_t bytes_max = writeout->gap_bytes_max > 0 ? WRITEOUT_JOINED_BYTES : WRITEOUT_BYTES;
    if (writeout->writes_count < WRITEOUT_WRITES_COUNT && writeout->bytes < bytes_max) return 0;

    if (writeout->is_canceled != NULL && atomic_load(writeout->is_canceled)) return ECANCELED;
    writeout->writes_count = 0;
    writeout->bytes = 0;
    uint64_t began_ns = clock_monotonic_ns();
    if (sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE) == 0) {
        spread(clock_monotonic_ns() - began_ns);
        return 0;
    }

    /* Without support for the call, the kernel chooses when it writes. A call without flags does
     * nothing, and so distinguishes that from a failed write-back, which may have any errno. */
    int error = errno;
    bool is_supported = error != ENOSYS && sync_file_range(fd, 0, 0, 0) == 0;
    return is_supported || error == EIO || error == ENOSPC ? error : 0;
}

void writeout_close_deleted(int fd)
{
    /* A file that has another hard link must keep its contents. */
    struct stat status;
    off_t bytes = fstat(fd, &status) == 0 && status.st_nlink == 0 ? status.st_size : 0;
    while (bytes > DELETED_PORTION_BYTES) {
        bytes -= DELETED_PORTION_BYTES;

        /* A file system discards blocks only when its journal commits. Without the sync, it would
         * collect all portions for the next periodic commit. */
        if (ftruncate(fd, bytes) != 0 || fsync(fd) != 0) break;
    }
    (void)close(fd); /* frees the remaining blocks */
}

void writeout_watch(int fd, struct writeout *writeout)
{
    watched_fd = fd;
    watched = writeout;
}

struct writeout *writeout_of(int fd)
{
    return fd == watched_fd ? watched : NULL;
}
