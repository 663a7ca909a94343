/* table_sweep.c - flushes a table with fewer and longer writes.
 *
 * If sweeps (env/lmdb_sweep.h) keep a third of the file free, the pages of a flush are only a few
 * pages apart, and the writes can be joined by filling their gaps (writeout_join()).
 */

#include "table_lmdb.h"

#include <fcntl.h>
#include <limits.h>
#include <linux/magic.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "../env/direct_io.h"
#include "trilith/base/file.h"

/* The longest gap that is filled, in per cent of the mean distance of the free pages. The table and
 * the log then use a volume's IOPS and its bandwidth about evenly. */
#define GAP_PERCENT 200u
/* The free pages beyond twice those of a sweep that are still sorted. A file with more free pages
 * has many that are adjacent. */
#define SORTED_SURPLUS_BYTES (UINT64_C(1) << 30)

/* Returns whether pages that are near in the file are near on the disk. A copy-on-write file system
 * chooses the place of each write anew, so a sweep would only cost space. */
static bool writes_in_place(const struct table *table)
{
    struct statfs status;
    return fstatfs(table->fd, &status) == 0 &&
           (status.f_type == EXT4_SUPER_MAGIC || status.f_type == XFS_SUPER_MAGIC);
}

/* Returns whether a check could compare the table's cached pages with the disk. */
static bool has_direct_io(const struct table *table)
{
    char path[PATH_MAX];
    if (!path_join(path, table->dir, "data.mdb")) return false;
    int fd = open(path, O_RDONLY | O_DIRECT | O_CLOEXEC);
    if (fd < 0) return false;
    bool reads_disk = direct_io_reads_disk(fd, table->page_bytes);
    (void)close(fd); /* The file was only read. */
    return reads_disk;
}

static void begin_sweep(struct table *table, uint64_t kept_bytes)
{
    uint64_t bytes_max = table->data_bytes + 2 * kept_bytes + SORTED_SURPLUS_BYTES;
    lmdb_sweep_begin(&table->sweep, table->env, table->file_bytes <= bytes_max);
    /* The attempt to read a gap that is not cached must not make the kernel read ahead. */
    (void)posix_fadvise(table->fd, 0, 0, POSIX_FADV_RANDOM);
}

static uint32_t gap_bytes_max(const struct table *table, uint64_t kept_bytes)
{
    uint64_t pages = GAP_PERCENT * (table->data_bytes + kept_bytes) / kept_bytes / 100;
    return (uint32_t)TL_MIN(pages * table->page_bytes, WRITEOUT_GAP_BYTES_MAX);
}

enum tl_err table_sweep(struct table *table, const struct memtable *memtable, struct sweep *sweep,
                        struct tl_fault *out_fault)
{
    struct lmdb_sweep *state = &table->sweep;
    uint64_t expected_bytes = table_flush_bytes_of(memtable);
    if (state->kept_bytes + expected_bytes > sweep->kept_bytes) lmdb_sweep_end(state);
    if (state->reader == NULL && sweep->kept_bytes > 0 && writes_in_place(table))
        begin_sweep(table, sweep->kept_bytes);
    if (state->reader == NULL) sweep->kept_bytes = 0;
    sweep->out_allows_gaps = sweep->kept_bytes > 0 && has_direct_io(table);

    /* The process may end before it learns that the write of a gap has failed. */
    bool fills_gaps = sweep->out_allows_gaps && sweep->fills_gaps && table_set_unchecked(table);
    table->gap_bytes_max = fills_gaps ? gap_bytes_max(table, sweep->kept_bytes) : 0;

    enum tl_err err = table_flush(table, memtable, out_fault);
    sweep->out_gaps = table->writeout.gaps;

    /* Only a program with write hooks knows the exact size. */
    uint64_t changed_bytes = table->writeout.changed_bytes;
    state->kept_bytes += changed_bytes > 0 ? changed_bytes : expected_bytes;
    return err;
}
