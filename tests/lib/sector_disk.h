/* sector_disk.h - a model of the disk below one file, whose power fails sector by sector.
 *
 * Role:       A program linked with it replaces pwrite(), writev() and fdatasync(), also for
 *             liblmdb. The real file stands for the page cache. Dirty sectors reach the disk at any
 *             time and in any order. Each of these calls may end the simulated process: by a power
 *             cut, by a kill, by a failed write, or by a failed flush, which leaves unwritten pages
 *             clean. The caller continues to run, including its handling of the error, but
 *             sector_disk_restart() undoes its writes after a cut or kill.
 * Thread:     one.
 */

#ifndef TL_TESTS_SECTOR_DISK_H
#define TL_TESTS_SECTOR_DISK_H

#include "trilith/base/prng.h"

#define SECTOR_DISK_BYTES (768u * 1024u)

/* Begins to model a durable file of SECTOR_DISK_BYTES, which must not grow. Borrows `prng`. */
void sector_disk_attach(const char *path, struct prng *prng);

/* May cut the power or kill the process. Returns whether that has happened, now or before. */
bool sector_disk_has_crashed(void);

/* Gives the file the contents that the next process finds. The file must not be in use. */
void sector_disk_restart(void);

/* Returns the number of flushes of any file since the last call, including writes with O_DSYNC. */
uint32_t sector_disk_count_flushes(void);

/* Makes the next fdatasync() of any file fail. */
void sector_disk_fail_flush(void);

/* Makes the next write with O_DSYNC to any file fail, after it has changed the page cache. */
void sector_disk_fail_synced_write(void);

#endif
