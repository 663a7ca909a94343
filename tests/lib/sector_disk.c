/* sector_disk.c - see sector_disk.h. */

#include "sector_disk.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "trilith/base/assert.h"

#define SECTOR_BYTES 512u
#define PAGE_BYTES 4096u
#define PAGES_COUNT (SECTOR_DISK_BYTES / PAGE_BYTES)

static struct {
    struct prng *prng;
    struct stat file;
    uint8_t *cache; /* a map of the real file */
    uint8_t disk[SECTOR_DISK_BYTES];
    bool is_dirty[PAGES_COUNT];
    uint64_t calls_mean; /* the mean number of calls for which this process lives */
    bool has_crashed;
    uint8_t crashed_cache[SECTOR_DISK_BYTES];
    uint32_t flushes_count;
    bool fails_flush;
    bool fails_synced_write;
} model;

static bool one_in(uint64_t count)
{
    return prng_below(model.prng, count) == 0;
}

void sector_disk_attach(const char *path, struct prng *prng)
{
    int fd = open(path, O_RDWR);
    TL_ASSERT(fd >= 0 && fstat(fd, &model.file) == 0 && model.file.st_size == SECTOR_DISK_BYTES);
    model.cache = mmap(NULL, SECTOR_DISK_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    TL_ASSERT(model.cache != MAP_FAILED && close(fd) == 0);

    memcpy(model.disk, model.cache, SECTOR_DISK_BYTES);
    model.prng = prng;
    sector_disk_restart();
}

/* Writes a random share of the dirty sectors, from none to all. Their pages stay dirty. */
static void write_back_some(void)
{
    uint64_t share = prng_below(model.prng, 9);
    for (size_t at = 0; at < SECTOR_DISK_BYTES; at += SECTOR_BYTES) {
        if (model.is_dirty[at / PAGE_BYTES] && prng_below(model.prng, 8) < share)
            memcpy(model.disk + at, model.cache + at, SECTOR_BYTES);
    }
}

bool sector_disk_has_crashed(void)
{
    if (model.has_crashed) return true;
    model.has_crashed = one_in(model.calls_mean);
    bool is_power_cut = model.has_crashed && !one_in(3);
    if (is_power_cut || one_in(16)) write_back_some();
    if (is_power_cut) memset(model.is_dirty, false, sizeof model.is_dirty);
    if (model.has_crashed)
        memcpy(model.crashed_cache, is_power_cut ? model.disk : model.cache, SECTOR_DISK_BYTES);
    return model.has_crashed;
}

void sector_disk_restart(void)
{
    if (model.has_crashed) memcpy(model.cache, model.crashed_cache, SECTOR_DISK_BYTES);
    model.has_crashed = false;
    model.calls_mean = one_in(2) ? 6 : 60;

    /* The kernel may evict a clean page, even if its flush has failed. */
    for (size_t at = 0; at < SECTOR_DISK_BYTES; at += PAGE_BYTES) {
        if (!model.is_dirty[at / PAGE_BYTES] && one_in(4))
            memcpy(model.cache + at, model.disk + at, PAGE_BYTES);
    }
}

uint32_t sector_disk_count_flushes(void)
{
    uint32_t count = model.flushes_count;
    model.flushes_count = 0;
    return count;
}

void sector_disk_fail_flush(void)
{
    model.fails_flush = true;
}

void sector_disk_fail_synced_write(void)
{
    model.fails_synced_write = true;
}

/* ---- intercepted library calls ---- */

/* Returns whether a call concerns the modelled file, and the process lives to make the call. */
static bool is_modelled(int fd)
{
    struct stat status;
    return model.cache != NULL && fstat(fd, &status) == 0 && status.st_dev == model.file.st_dev &&
           status.st_ino == model.file.st_ino && !sector_disk_has_crashed();
}

static void flush_page(size_t number)
{
    size_t at = number * PAGE_BYTES;
    if (model.is_dirty[number]) memcpy(model.disk + at, model.cache + at, PAGE_BYTES);
    model.is_dirty[number] = false;
}

static void mark_dirty(off_t offset, ssize_t bytes)
{
    TL_ASSERT(bytes > 0 && offset + bytes <= SECTOR_DISK_BYTES);
    for (off_t i = offset / PAGE_BYTES; i * PAGE_BYTES < offset + bytes; i++)
        model.is_dirty[i] = true;
}

/* Returns whether a write fails before it has changed the page cache, and then sets errno. */
static bool refuses_write(void)
{
    if (!one_in(4 * model.calls_mean)) return false;
    errno = EIO;
    return true;
}

/* Flushes the page of a write with O_DSYNC, and returns whether that has succeeded. After a failure
 * the page is clean, and the disk may or may not have it. */
static bool flush_written_page(size_t number)
{
    bool fails = one_in(model.calls_mean / 2);
    if (fails && one_in(2)) model.is_dirty[number] = false;
    flush_page(number);
    return !fails;
}

ssize_t pwrite(int fd, const void *data, size_t bytes, off_t offset)
{
    if (is_modelled(fd)) {
        if (refuses_write()) return -1;
        mark_dirty(offset, (ssize_t)bytes);
    }
    ssize_t count = syscall(SYS_pwrite64, fd, data, bytes, offset);
    if ((fcntl(fd, F_GETFL) & O_DSYNC) == 0) return count;

    /* LMDB writes only a meta page in this way. */
    model.flushes_count++;
    bool fails = model.fails_synced_write ||
                 (is_modelled(fd) && !flush_written_page((size_t)offset / PAGE_BYTES));
    model.fails_synced_write = false;
    if (fails) errno = EIO;
    return fails ? -1 : count;
}

ssize_t writev(int fd, const struct iovec *parts, int parts_count)
{
    bool is_tracked = is_modelled(fd);
    if (is_tracked && refuses_write()) return -1;
    ssize_t count = syscall(SYS_writev, fd, parts, parts_count);
    if (is_tracked) mark_dirty(lseek(fd, 0, SEEK_CUR) - count, count);
    return count;
}

int fdatasync(int fd)
{
    bool is_tracked = is_modelled(fd);
    bool fails = model.fails_flush || (is_tracked && one_in(model.calls_mean));
    model.fails_flush = false;
    model.flushes_count++;

    if (is_tracked && fails) {
        write_back_some();
        memset(model.is_dirty, false, sizeof model.is_dirty);
    }
    for (size_t i = 0; is_tracked && i < PAGES_COUNT; i++) flush_page(i);
    if (fails) errno = EIO;
    return fails ? -1 : 0;
}
