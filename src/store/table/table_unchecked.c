/* table_unchecked.c - remembers that a write may have damaged a table on the disk.
 *
 * A failed write leaves its sectors undefined, while the page cache keeps the intended bytes and
 * calls them clean. Usually such pages are free. But a write may include committed pages: those in
 * a gap that a sweep fills, or the neighbours within a large memory page. So an empty file in the
 * table's directory tells the next process to compare the table with the disk.
 *
 * The file is not flushed. It matters only as long as the page cache lasts.
 */

#include "table_lmdb.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <unistd.h>

#include "trilith/base/file.h"

#define FILE_NAME "unchecked"

int table_load_unchecked(struct table *table)
{
    char path[PATH_MAX];
    if (!path_join(path, table->dir, FILE_NAME)) return ENAMETOOLONG;
    if (access(path, F_OK) != 0) return errno == ENOENT ? 0 : errno;

    table->has_unchecked_file = true;
    atomic_store(&table->needs_disk_check, true);
    return 0;
}

bool table_set_unchecked(struct table *table)
{
    char path[PATH_MAX];
    if (!table->has_unchecked_file && path_join(path, table->dir, FILE_NAME)) {
        int fd = open(path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);
        table->has_unchecked_file = fd >= 0;
        if (fd >= 0) (void)close(fd);
    }
    return table->has_unchecked_file;
}

void table_clear_unchecked(struct table *table)
{
    if (!table->has_unchecked_file || atomic_load(&table->needs_disk_check)) return;

    /* A file that remains only causes a needless comparison. */
    char path[PATH_MAX];
    if (path_join(path, table->dir, FILE_NAME)) (void)unlink(path);
    table->has_unchecked_file = false;
}

bool table_needs_disk_check(const struct table_reader *reader)
{
    return atomic_load(&reader->table->needs_disk_check);
}

void table_end_disk_check(struct table_reader *reader)
{
    atomic_store(&reader->table->needs_disk_check, false);
}
