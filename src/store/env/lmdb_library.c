/* lmdb_library.c - refuses LMDB 1.0 and its files. */

#include "lmdb_library.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#include "lmdb_page.h"

#define NEWER_VERSION MDB_VERINT(0, 9, 90) /* the number of the previews of LMDB 1.0 */
#define NEWER_HEADER_EXTRA_BYTES 8u /* the transaction id that LMDB 1.0 adds to a page's header */

enum tl_err store_check_library(struct tl_fault *out_fault)
{
    int major, minor, patch;
    (void)mdb_version(&major, &minor, &patch);
    if (MDB_VERINT(major, minor, patch) < NEWER_VERSION) return TL_OK;
    tl_fault_set(out_fault, "", UINT32_MAX, 0,
                 "the loaded library is LMDB %d.%d.%d, which has another file format; install a "
                 "release of LMDB 0.9 (0.9.24 or later)",
                 major, minor, patch);
    return TL_ERR_INVALID;
}

/* Returns whether the file begins with a meta page of LMDB 1.0. LMDB 0.9 has zeros in the place of
 * that page's magic number, so damage does not make a file look newer. */
static bool is_newer_file(int dir_fd, const char *path)
{
    TL_ASSERT(dir_fd >= 0); /* dirfd() does not fail for an open stream */
    int fd = openat(dir_fd, path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) return false;
    uint8_t head[NEWER_HEADER_EXTRA_BYTES + PAGE_HEADER_BYTES + sizeof(uint32_t)];
    const uint8_t *page = head + NEWER_HEADER_EXTRA_BYTES;
    bool is_read = read(fd, head, sizeof head) == (ssize_t)sizeof head;
    (void)close(fd); /* opened for reading: no write can be lost */
    return is_read && (native_u16(page + PAGE_FLAGS_AT) & PAGE_META) != 0 &&
           native_u32(page + PAGE_HEADER_BYTES) == META_MAGIC;
}

enum tl_err lmdb_library_check_files(const char *data_dir, struct tl_fault *out_fault)
{
    DIR *stream = opendir(data_dir);
    if (stream == NULL) return lmdb_env_fail(errno, "opendir", data_dir, UINT32_MAX, out_fault);

    char path[PATH_MAX];
    bool is_newer = false;
    for (const struct dirent *entry; !is_newer && (entry = readdir(stream)) != NULL;) {
        if (entry->d_name[0] == '.') continue;
        int length = snprintf(path, sizeof path, "%s/data.mdb", entry->d_name);
        is_newer = length > 0 && (size_t)length < sizeof path && is_newer_file(dirfd(stream), path);
    }
    (void)closedir(stream);

    if (!is_newer) return TL_OK;
    tl_fault_set(out_fault, data_dir, UINT32_MAX, 0,
                 "%s was written by LMDB 1.0 or later; only the format of LMDB 0.9 is "
                 "supported",
                 path);
    return TL_ERR_NEWER_FORMAT;
}
