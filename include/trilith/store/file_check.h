/* file_check.h - checks the pages of an LMDB file that is in use, and rewrites damaged pages.
 *
 * Role:       LMDB reads through the page cache, so damage on the disk stays hidden until the
 *             cached page is evicted, at the latest by a reboot. A check has up to three phases:
 *             1. file_check_compare() reads the cached pages from the disk (O_DIRECT). The other
 *                pages need no comparison, because any later read takes them from the disk.
 *             2. file_check_walk() checks the structure of the trees and of the free list.
 *             3. file_check_rewrite() writes the cached copy of each page that differs to the disk.
 *             The caller holds one read transaction during phases 2 and 3, and verifies the items
 *             in it.
 * Thread:     any, one at a time.
 * Blocking:   every call waits for the disk.
 * Errors:     TL_ERR_CORRUPT means that the file is damaged. After an error the check can only be
 *             ended.
 */

#ifndef TL_FILE_CHECK_H
#define TL_FILE_CHECK_H

#include "trilith/base/error.h"

struct file_check;

struct file_check_result {
    uint64_t rewritten_count; /* pages that were damaged on the disk, and have been rewritten */
    /* true if a page that differed has since been evicted or reused, so that the check has to be
     * repeated */
    bool is_inconclusive;
    bool
        lacks_direct_io; /* true if a comparison may have read the page cache instead of the disk */
};

/* Begins a check of dir/data.mdb. `group` is the group of a table, or UINT32_MAX for the log. */
enum tl_err file_check_begin(const char *dir, uint32_t group, struct file_check **out_check,
                             struct tl_fault *out_fault);
void file_check_end(struct file_check *check); /* accepts NULL */

/* Compares about bytes_max more bytes of the page cache with the disk. Returns true at the end of
 * the file. A sector that cannot be read counts as a difference. */
bool file_check_compare(struct file_check *check, uint64_t bytes_max);

/* Checks the structure of up to items_max more items, or about bytes_max bytes of them. Unless the
 * comparison has found a difference, named databases with more than FILE_CHECK_NAMED_ITEMS_MAX
 * items are skipped: they are Raft logs, which the caller verifies in short transactions. */
#define FILE_CHECK_NAMED_ITEMS_MAX 4096u
enum tl_err file_check_walk(struct file_check *check, uint32_t items_max, uint64_t bytes_max,
                            bool *out_is_done, struct tl_fault *out_fault);

/* Returns the version that the walk has read, or NULL if no page differs from the disk. The walk
 * must be done. The version is borrowed from the check. */
struct lmdb_version;
const struct lmdb_version *file_check_differing_version(const struct file_check *check);

/* Rewrites and flushes the pages that are in use and differ on the disk. The walk must be done.
 * Returns TL_ERR_CORRUPT if the disk still has other bytes afterwards. */
enum tl_err file_check_rewrite(struct file_check *check, struct file_check_result *out_result,
                               struct tl_fault *out_fault);

/* Checks the structure of all trees and of the free list of a file that no process uses. Writes
 * nothing, and needs no transaction. */
enum tl_err file_check_offline(const char *dir, uint32_t group, struct tl_fault *out_fault);

#endif
