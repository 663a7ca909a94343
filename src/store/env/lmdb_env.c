/* lmdb_env.c - creates LMDB data files, and makes the checks that LMDB 0.9 leaves out. */

#include "lmdb_env.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "lmdb_page.h"
#include "trilith/base/directory.h"

#define META_VERSION 1u
#define MAP_UNIT_BYTES 65536u /* a multiple of the page size of any machine */

static_assert(sizeof(size_t) == 8, "the layout of LMDB's metas is that of a 64-bit machine");

enum tl_err lmdb_env_error(int rc)
{
    TL_ASSERT(rc != MDB_SUCCESS);
    switch (rc) {
    case MDB_NOTFOUND:
        return TL_ERR_NOT_FOUND;
    case MDB_MAP_FULL:
    case MDB_TXN_FULL:
    case MDB_READERS_FULL:
    case EMFILE:
    case ENFILE:
        return TL_ERR_FULL;
    case MDB_CORRUPTED:
    case MDB_PAGE_NOTFOUND:
    case MDB_CURSOR_FULL: /* occurs only with damaged pages */
    case MDB_INVALID:
    case MDB_INCOMPATIBLE:
        return TL_ERR_CORRUPT;
    case MDB_PAGE_FULL:
        return TL_ERR_PAGE_FULL;
    case MDB_VERSION_MISMATCH:
        return TL_ERR_NEWER_FORMAT;
    case ENOSPC:
    case EDQUOT:
        return TL_ERR_NO_SPACE;
    case ENOMEM:
        return TL_ERR_NO_MEMORY;
    case EACCES:
    case EPERM:
    case ENOTDIR:
    case EISDIR:
    case ELOOP:
    case ENAMETOOLONG:
        return TL_ERR_DENIED;
    default:
        return TL_ERR_IO;
    }
}

/* Free space below which a file system counts as full. It is less than one write of LMDB may need,
 * and more than a full file system has left. */
#define FREE_BYTES_NONE (1024u * 1024u)

static bool has_no_free_block(const char *path)
{
    struct statvfs status;
    return statvfs(path, &status) == 0 &&
           (uint64_t)status.f_bavail * status.f_frsize < FREE_BYTES_NONE;
}

enum tl_err lmdb_env_fail(int rc, const char *call, const char *path, uint32_t group,
                          struct tl_fault *fault)
{
    if (rc == EIO && has_no_free_block(path)) {
        tl_fault_set(fault, path, group, 0, "%s: %s, and the file system has no free block left",
                     call, mdb_strerror(rc));
        return TL_ERR_NO_SPACE;
    }
    tl_fault_set(fault, path, group, 0, "%s: %s", call, mdb_strerror(rc));
    if (fault != NULL) fault->is_unproven = true;
    return lmdb_env_error(rc);
}

size_t lmdb_env_map_bytes(const char *dir, size_t map_bytes, size_t headroom_bytes)
{
    char path[PATH_MAX];
    struct stat status;
    int length = snprintf(path, sizeof path, "%s/data.mdb", dir);
    bool is_found = length > 0 && (size_t)length < sizeof path && stat(path, &status) == 0;
    size_t file_bytes = is_found ? (size_t)status.st_size : 0;
    size_t bytes = TL_MAX(map_bytes, file_bytes) + headroom_bytes;
    size_t rounded_bytes = (bytes + MAP_UNIT_BYTES - 1) & ~(size_t)(MAP_UNIT_BYTES - 1);
    TL_ASSERT(rounded_bytes >= map_bytes);      /* no overflow */
    TL_ASSERT(rounded_bytes >= headroom_bytes); /* no overflow */
    return rounded_bytes;
}

static const char other_version[] = "a meta page has another version of LMDB";
static const size_t tree_offsets[] = {META_FREE_AT, META_MAIN_AT};

enum tl_err lmdb_env_path(const char *dir, const char *name, char *out_path, size_t path_bytes,
                          struct tl_fault *fault)
{
    TL_ASSERT(name[0] != '\0');
    int count = snprintf(out_path, path_bytes, "%s/%s", dir, name);
    if (count < 0 || (size_t)count >= path_bytes) {
        tl_fault_set(fault, dir, UINT32_MAX, 0, "the path is too long");
        return TL_ERR_DENIED;
    }
    return TL_OK;
}

int lmdb_env_write_at(int fd, struct bytes bytes, size_t offset)
{
    for (size_t at = 0; at < bytes.count;) {
        ssize_t count = pwrite(fd, bytes.data + at, bytes.count - at, (off_t)(offset + at));
        if (count < 0 && errno == EINTR) continue;
        if (count <= 0) return count < 0 ? errno : ENOSPC;
        at += (size_t)count;
    }
    return 0;
}

/* Fills a zeroed page with the meta page of a file without a commit. The map size stays 0, because
 * every env is opened with a size of its own. */
static void init_meta(uint8_t *page, uint64_t number)
{
    memcpy(page, &number, sizeof number);
    memcpy(page + PAGE_FLAGS_AT, &(uint16_t){PAGE_META}, sizeof(uint16_t));
    memcpy(page + PAGE_HEADER_BYTES, &(uint32_t){META_MAGIC}, sizeof(uint32_t));
    memcpy(page + PAGE_HEADER_BYTES + 4, &(uint32_t){META_VERSION}, sizeof(uint32_t));
    memcpy(page + META_LAST_PAGE_AT, &(uint64_t){META_PAGES_COUNT - 1}, sizeof(uint64_t));

    memcpy(page + META_FREE_AT, &(uint32_t){LMDB_ENV_PAGE_BYTES}, sizeof(uint32_t));
    memcpy(page + META_FREE_AT + TREE_FLAGS_AT, &(uint16_t){MDB_INTEGERKEY}, sizeof(uint16_t));
    const uint64_t root = TREE_ROOT_NONE;
    for (size_t i = 0; i < TL_COUNT_OF(tree_offsets); i++) {
        memcpy(page + tree_offsets[i] + TREE_ROOT_AT, &root, sizeof root);
    }
}

int lmdb_env_create_file(const char *path, mode_t mode)
{
    uint8_t pages[META_PAGES_COUNT][LMDB_ENV_PAGE_BYTES] = {};
    for (uint64_t i = 0; i < META_PAGES_COUNT; i++) init_meta(pages[i], i);

    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode);
    if (fd < 0) return errno;
    int error = lmdb_env_write_at(fd, bytes_make(pages, sizeof pages), 0);
    if (close(fd) != 0 && error == 0) error = errno;
    return error;
}

const char *lmdb_meta_defect(const uint8_t *page)
{
    if ((native_u16(page + PAGE_FLAGS_AT) & PAGE_META) == 0 ||
        native_u32(page + PAGE_HEADER_BYTES) != META_MAGIC) {
        return "a meta page is malformed";
    }
    if (native_u32(page + PAGE_HEADER_BYTES + 4) != META_VERSION) return other_version;

    uint32_t page_bytes = native_u32(page + META_FREE_AT);
    if (page_bytes < PAGE_BYTES_MIN || page_bytes > PAGE_BYTES_MAX ||
        (page_bytes & (page_bytes - 1)) != 0) {
        return "a meta page names an impossible page size";
    }

    /* The upper limit keeps the conversion of page numbers to file offsets from overflowing. */
    uint64_t last_page = native_u64(page + META_LAST_PAGE_AT);
    if (last_page < 1 || last_page > UINT64_MAX / PAGE_BYTES_MAX - 1) {
        return "a meta page names an impossible last page";
    }

    if ((native_u16(page + META_FREE_AT + TREE_FLAGS_AT) & TREE_FLAGS_MASK) != MDB_INTEGERKEY ||
        (native_u16(page + META_MAIN_AT + TREE_FLAGS_AT) & TREE_FLAGS_MASK) != 0) {
        return "a meta page names another order of keys";
    }
    return NULL;
}

const char *lmdb_roots_defect(const uint8_t *page)
{
    uint64_t last_page = native_u64(page + META_LAST_PAGE_AT);
    for (size_t i = 0; i < TL_COUNT_OF(tree_offsets); i++) {
        uint64_t root = native_u64(page + tree_offsets[i] + TREE_ROOT_AT);
        if (root != TREE_ROOT_NONE && (root < META_PAGES_COUNT || root > last_page)) {
            return "a meta page names a root outside its pages";
        }
    }
    return NULL;
}

const char *lmdb_metas_defect(const uint8_t *first, const uint8_t *second, uint64_t file_bytes)
{
    bool is_second = native_u64(second + META_TXN_ID_AT) > native_u64(first + META_TXN_ID_AT);
    const uint8_t *newer = is_second ? second : first;
    const uint8_t *older = is_second ? first : second;
    uint32_t page_bytes = native_u32(newer + META_FREE_AT);
    if (page_bytes != native_u32(older + META_FREE_AT)) {
        return "the meta pages name different page sizes";
    }

    /* Commits alternate between the two pages, and an odd transaction id belongs to the second.
     * Both ids are 0 in a file without a commit. */
    uint64_t txn_id = native_u64(newer + META_TXN_ID_AT);
    if (txn_id > 0 &&
        (txn_id - native_u64(older + META_TXN_ID_AT) != 1 || (txn_id % 2 == 1) != is_second)) {
        return "the meta pages are not one transaction apart";
    }
    if (native_u64(newer + META_LAST_PAGE_AT) < native_u64(older + META_LAST_PAGE_AT)) {
        return "the last page of the newer meta page is below that of the older";
    }

    const char *defect = lmdb_roots_defect(newer);
    if (defect != NULL) return defect;
    for (size_t i = 0; i < TL_COUNT_OF(tree_offsets); i++) {
        uint64_t root = native_u64(newer + tree_offsets[i] + TREE_ROOT_AT);
        if (root != TREE_ROOT_NONE && (root + 1) * page_bytes > file_bytes) {
            return "the file ends before a root page";
        }
    }
    return NULL;
}

/* Reads and checks the meta page at `offset`; *out_reason describes an error. */
static enum tl_err read_meta(int fd, off_t offset, uint8_t out_page[META_BYTES],
                             const char **out_reason)
{
    ssize_t count = pread(fd, out_page, META_BYTES, offset);
    if (count < 0) {
        *out_reason = "a meta page cannot be read";
        return TL_ERR_IO;
    }
    *out_reason = count < META_BYTES ? "a meta page is malformed" : lmdb_meta_defect(out_page);
    if (*out_reason == NULL) return TL_OK;
    return *out_reason == other_version ? TL_ERR_NEWER_FORMAT : TL_ERR_CORRUPT;
}

static enum tl_err check_fd(int fd, bool *out_exists, const char **out_reason)
{
    struct stat status;
    if (fstat(fd, &status) != 0) {
        *out_reason = "the data file's length cannot be read";
        return TL_ERR_IO;
    }

    /* The offset of the second meta page is the page size, which the first meta page records. */
    uint8_t first[META_BYTES];
    uint8_t second[META_BYTES];
    enum tl_err err = read_meta(fd, 0, first, out_reason);
    if (err == TL_OK) {
        err = read_meta(fd, (off_t)native_u32(first + META_FREE_AT), second, out_reason);
    }
    if (err != TL_OK) {
        return err;
    }

    *out_reason = lmdb_metas_defect(first, second, (uint64_t)status.st_size);
    if (*out_reason != NULL) {
        return TL_ERR_CORRUPT;
    }
    *out_exists = true;
    return TL_OK;
}

enum tl_err lmdb_env_check_file(const char *dir, uint32_t group, bool *out_exists,
                                struct tl_fault *out_fault)
{
    char path[PATH_MAX];
    int length = snprintf(path, sizeof path, "%s/data.mdb", dir);
    if (length < 0 || (size_t)length >= sizeof path) {
        tl_fault_set(out_fault, dir, group, 0, "the path is too long");
        return TL_ERR_INVALID;
    }

    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT) {
        *out_exists = false;
        return TL_OK;
    }
    if (fd < 0) {
        return lmdb_env_fail(errno, "open", path, group, out_fault);
    }

    const char *reason = NULL;
    enum tl_err err = check_fd(fd, out_exists, &reason);
    if (err != TL_OK) {
        TL_ASSERT(reason != NULL);
        tl_fault_set(out_fault, path, group, 0, "%s", reason);
    }
    /* the caller would overwrite a file reported as absent */
    TL_ASSERT(err != TL_OK || *out_exists);
    (void)close(fd); /* opened for reading: no write can be lost */
    return err;
}

/* Counts the pages with numbers >= first on the transaction's free list, whose records map a
 * transaction id to a count and page numbers. Returns LMDB's code. */
static int count_free_pages(MDB_txn *txn, uint64_t first, uint64_t *out_count)
{
    MDB_cursor *cursor = NULL;
    int rc = mdb_cursor_open(txn, 0, &cursor); /* dbi 0 is LMDB's free list */
    if (rc != MDB_SUCCESS) {
        return rc;
    }

    uint64_t count = 0;
    MDB_val key;
    MDB_val value;
    while ((rc = mdb_cursor_get(cursor, &key, &value, MDB_NEXT)) == MDB_SUCCESS) {
        const uint8_t *pages = value.mv_data;
        uint64_t pages_count = value.mv_size >= 8 ? native_u64(pages) : 0;
        if (pages_count >= value.mv_size / 8) {
            rc = MDB_CORRUPTED;
            break;
        }
        for (uint64_t i = 1; i <= pages_count; i++) {
            if (native_u64(pages + 8 * i) >= first) count++;
        }
    }
    mdb_cursor_close(cursor);
    *out_count = count;
    return rc == MDB_NOTFOUND ? MDB_SUCCESS : rc;
}

enum tl_err lmdb_env_check_size(MDB_txn *txn, const char *dir, uint32_t group,
                                struct tl_fault *out_fault)
{
    MDB_env *env = mdb_txn_env(txn);
    MDB_envinfo info;
    MDB_stat stat;
    mdb_filehandle_t fd;
    int rc = mdb_env_info(env, &info);
    if (rc == MDB_SUCCESS) rc = mdb_env_stat(env, &stat);
    if (rc == MDB_SUCCESS) rc = mdb_env_get_fd(env, &fd);
    if (rc != MDB_SUCCESS) {
        return lmdb_env_fail(rc, "mdb_env_info", dir, group, out_fault);
    }

    struct stat status;
    if (fstat(fd, &status) != 0) {
        return lmdb_env_fail(errno, "fstat", dir, group, out_fault);
    }
    uint64_t file_pages = (uint64_t)status.st_size / stat.ms_psize;
    uint64_t pages = (uint64_t)info.me_last_pgno + 1;
    if (file_pages >= pages) {
        return TL_OK;
    }

    /* An intact file may be shorter too, because a commit does not write pages that it has
     * allocated and freed again. But then all missing pages are on the free list. */
    uint64_t free_count = 0;
    rc = count_free_pages(txn, file_pages, &free_count);
    if (rc != MDB_SUCCESS) {
        return lmdb_env_fail(rc, "reading the free list", dir, group, out_fault);
    }
    if (free_count < pages - file_pages) {
        tl_fault_set(out_fault, dir, group, 0, "the data file lost its end: %llu pages of %llu",
                     (unsigned long long)file_pages, (unsigned long long)pages);
        return TL_ERR_CORRUPT;
    }
    return TL_OK;
}

/* Gets the number of hard links of a file. Returns 0 or an errno.
 *
 * statx() is preferred because fstat() asks for the times too, and a file whose times were asked
 * for gets new ones at its next write (multigrain timestamps, Linux 6.13), which the next flush
 * then has to write as well. But the seccomp filters of older container engines return EPERM for
 * every call that they do not know, statx() among them. */
static int count_links(int fd, uint64_t *out_count)
{
    struct statx status;
    if (statx(fd, "", AT_EMPTY_PATH, STATX_NLINK, &status) == 0) {
        *out_count = status.stx_nlink;
        return 0;
    }
    struct stat old_status;
    bool is_unknown = errno == EPERM || errno == ENOSYS;
    if (!is_unknown || fstat(fd, &old_status) != 0) return errno;
    *out_count = old_status.st_nlink;
    return 0;
}

enum tl_err lmdb_env_check_named(MDB_env *env, const char *path, uint32_t group,
                                 struct tl_fault *out_fault)
{
    mdb_filehandle_t fd;
    uint64_t links_count = 0;
    int rc = mdb_env_get_fd(env, &fd);
    if (rc == MDB_SUCCESS) rc = count_links(fd, &links_count);
    if (rc != MDB_SUCCESS) {
        return lmdb_env_fail(rc, "checking the data file", path, group, out_fault);
    }
    if (links_count > 0) {
        return TL_OK;
    }
    tl_fault_set(
        out_fault, path, group, 0,
        "the file was deleted while it was in use; after a restart the node joins as a new "
        "member if its directory is empty");
    return TL_ERR_IO;
}

/* Rewrites the used bytes of both meta pages, and flushes the file. Returns 0 or an errno. */
static int rewrite_metas(int fd)
{
    uint8_t page[META_BYTES];
    off_t offset = 0;
    for (unsigned i = 0; i < 2; i++) {
        ssize_t count = pread(fd, page, sizeof page, offset);
        if (count == (ssize_t)sizeof page) count = pwrite(fd, page, sizeof page, offset);
        if (count != (ssize_t)sizeof page) {
            return count < 0 ? errno : EIO;
        }
        offset = (off_t)native_u32(page + META_FREE_AT);
    }
    return fdatasync(fd) == 0 ? 0 : errno;
}

/* Only the metas are rewritten. LMDB writes a meta after the flush of its transaction's pages has
 * succeeded, on the descriptor that they were written through (mdb.c, mdb_txn_commit). So all pages
 * that a meta refers to are on the disk, and no meta refers to pages of a failed flush.
 *
 * The meta pages have to be written, not just flushed. After a failed flush the kernel marks the
 * page clean, and the next flush writes nothing and succeeds, although the disk does not have the
 * page ("fsyncgate"; Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC
 * '20). A write makes the page dirty again. A torn write mixes equal bytes, or those of two
 * transactions, as in a commit; and they are within one sector.
 *
 * A commit instead would write the other meta. After a power cut the file could then have metas
 * that are several transactions apart, which looks like damage (lmdb_metas_defect()).
 *
 * Dropping the cache (POSIX_FADV_DONTNEED) and reading again is not reliable: the call is advisory
 * and skips pages in use, and a large table would begin with a cold cache. */
enum tl_err lmdb_env_settle(const char *dir, uint32_t group, struct tl_fault *out_fault)
{
    char path[PATH_MAX];
    int length = snprintf(path, sizeof path, "%s/data.mdb", dir);
    TL_ASSERT(length > 0);
    TL_ASSERT((size_t)length < sizeof path); /* lmdb_env_check_file() has opened the same path */
    int fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0) {
        return lmdb_env_fail(errno, "open", path, group, out_fault);
    }
    int rc = rewrite_metas(fd);
    (void)close(fd); /* after fdatasync no write is left that could fail */
    if (rc != 0) {
        return lmdb_env_fail(rc, "writing the meta pages again", path, group, out_fault);
    }
    return lmdb_env_sync_dir(dir, group, out_fault);
}

enum tl_err lmdb_env_sync_dir(const char *dir, uint32_t group, struct tl_fault *out_fault)
{
    bool was_opened;
    int error = directory_flush(dir, &was_opened);
    const char *call = was_opened ? "fsync of the directory" : "open of the directory";
    return error == 0 ? TL_OK : lmdb_env_fail(error, call, dir, group, out_fault);
}

/* The buffers that one nested transaction frees. As many remain in the end. */
#define SCRATCH_PAGES_COUNT 32u

/* Writes values that take one overflow page each. Returns LMDB's code. */
static int put_scratch_pages(MDB_txn *txn, MDB_dbi dbi, size_t page_bytes)
{
    int rc = MDB_SUCCESS;
    for (uint8_t i = 0; i < SCRATCH_PAGES_COUNT && rc == MDB_SUCCESS; i++) {
        uint8_t name[] = {SCRATCH_KEY_KIND, i};
        MDB_val key = {.mv_size = sizeof name, .mv_data = name};
        MDB_val value = {.mv_size = page_bytes / 4 * 3};
        rc = mdb_put(txn, dbi, &key, &value, MDB_RESERVE);
    }
    return rc;
}

/* LMDB keeps the buffer of each page that a transaction has changed for later transactions, and has
 * no call that frees them. But a nested transaction copies a page of its parent into one of these
 * buffers, and its commit passes the parent's copy to free() (mdb.c, mdb_txn_commit). So the same
 * few pages are changed again and again, in a parent that is finally aborted.
 *
 * Reopening the env would free the buffers too. But it would have to wait for all readers, would
 * lose the mapped pages, and could fail. */
void lmdb_env_free_buffers(MDB_env *env, MDB_dbi unnamed_dbi, size_t page_bytes, uint64_t bytes)
{
    MDB_txn *parent = NULL;
    if (mdb_txn_begin(env, NULL, 0, &parent) != MDB_SUCCESS) return;

    int rc = put_scratch_pages(parent, unnamed_dbi, page_bytes);
    for (uint64_t at = 0; at < bytes && rc == MDB_SUCCESS; at += SCRATCH_PAGES_COUNT * page_bytes) {
        MDB_txn *nested = NULL;
        rc = mdb_txn_begin(env, parent, 0, &nested);
        if (rc == MDB_SUCCESS) rc = put_scratch_pages(nested, unnamed_dbi, page_bytes);
        if (rc == MDB_SUCCESS) rc = mdb_txn_commit(nested);
    }
    mdb_txn_abort(parent); /* also aborts a nested transaction that is still open */
}
