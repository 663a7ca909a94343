/* direct_io.h - finds out whether reads with O_DIRECT reach the disk.
 *
 * Role:       A file system may accept O_DIRECT and still read its page cache, as ext4 does with
 *             data=journal. A comparison of the cache with such a read proves nothing.
 * Thread:     any.
 */

#ifndef TL_STORE_DIRECT_IO_H
#define TL_STORE_DIRECT_IO_H

#include <stddef.h>

/* Returns whether a read of one page is known to bypass the page cache. `fd` must be open with
 * O_DIRECT, and its file must not be empty. */
bool direct_io_reads_disk(int fd, size_t page_bytes);

/* Returns whether the file exists only in memory, so that it has no other copy to compare. */
bool direct_io_is_needless(int fd);

#endif
