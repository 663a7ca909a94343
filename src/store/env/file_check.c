/* file_check.c - checks the pages of an LMDB file that is in use, and rewrites damaged pages.
 *
 * The file is opened and mapped a second time, so LMDB's descriptors and locks are not affected.
 * A page that differs is locked into memory if possible, because the cached copy may be the only
 * intact one. It is rewritten in place, as RAID arrays do: a disk replaces a bad sector when that
 * sector is written.
 */

#include "trilith/store/file_check.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "direct_io.h"
#include "lmdb_crash.h"
#include "lmdb_page.h"
#include "lmdb_walk.h"
#include "trilith/base/alloc.h"
#include "trilith/store/writeout.h"

/* The size of a direct read. Writes to the file wait for such a read, so it is small. */
#define CHUNK_BYTES (256u * 1024u)
#define LOCKED_PAGES_MAX 1024u

enum walk_stage { WALK_NOT_BEGUN = 0, WALK_MAIN, WALK_NAMED, WALK_FREE, WALK_DONE };

struct file_check {
    char dir[PATH_MAX];
    uint32_t group;
    size_t page_bytes;
    int cached_fd;
    int direct_fd;    /* -1 if the file system has no O_DIRECT */
    uint8_t *on_disk; /* a buffer of CHUNK_BYTES for direct reads */
    uint8_t *cached;  /* a buffer of CHUNK_BYTES */

    struct lmdb_file compared; /* the file as it was when the check began */
    size_t compared_bytes;     /* the offset at which the comparison continues */
    bool has_compared;         /* true if file_check_compare() has been called */
    struct lmdb_pages differing;
    uint64_t differing_count;

    struct lmdb_file walked; /* the file as it was during the caller's transaction */
    bool is_offline;         /* true in file_check_offline() */
    enum walk_stage stage;
    struct lmdb_walk outer; /* the walk of the main tree, and then that of the free list */
    struct lmdb_walk named;
    struct lmdb_pages used;
    struct lmdb_pages free;
};

static enum tl_err open_file(struct file_check *check, struct tl_fault *out_fault)
{
    enum tl_err err = lmdb_file_open(check->dir, check->group, &check->compared, out_fault);
    if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_ERR_IO : err;
    check->page_bytes = check->compared.version.main.page_bytes;
    if (check->is_offline) return TL_OK;
    check->differing = lmdb_pages_create(check->compared.version.main.pages_count);
    char path[sizeof check->dir + sizeof "/data.mdb"];
    (void)snprintf(path, sizeof path, "%s/data.mdb", check->dir);
    check->cached_fd = open(path, O_RDWR | O_CLOEXEC);
    if (check->cached_fd < 0) return lmdb_env_fail(errno, "open", path, check->group, out_fault);
    (void)posix_fadvise(check->cached_fd, 0, 0, POSIX_FADV_RANDOM); /* only saves reads */
    check->direct_fd = open(path, O_RDONLY | O_DIRECT | O_CLOEXEC);
    if (check->direct_fd >= 0 || errno == EINVAL) return TL_OK;
    return lmdb_env_fail(errno, "open with O_DIRECT", path, check->group, out_fault);
}

static struct file_check *file_check_create(const char *dir, uint32_t group)
{
    struct file_check *check = xcalloc(1, sizeof *check);
    (void)snprintf(check->dir, sizeof check->dir, "%s", dir); /* a truncated path is not found */
    check->group = group;
    check->cached_fd = check->direct_fd = -1;
    return check;
}

enum tl_err file_check_begin(const char *dir, uint32_t group, struct file_check **out_check,
                             struct tl_fault *out_fault)
{
    struct file_check *check = file_check_create(dir, group);
    check->on_disk = aligned_alloc(PAGE_BYTES_MAX, CHUNK_BYTES);
    TL_ASSERT(check->on_disk != NULL);
    check->cached = xmalloc(CHUNK_BYTES);
    enum tl_err err = open_file(check, out_fault);
    if (err != TL_OK) {
        file_check_end(check);
        return err;
    }
    *out_check = check;
    return TL_OK;
}

void file_check_end(struct file_check *check)
{
    if (check == NULL) return;
    if (check->cached_fd >= 0) (void)close(check->cached_fd); /* its writes are flushed */
    if (check->direct_fd >= 0) (void)close(check->direct_fd);
    lmdb_file_close(&check->compared); /* also unlocks its pages */
    lmdb_file_close(&check->walked);
    lmdb_pages_destroy(&check->differing);
    lmdb_pages_destroy(&check->used);
    lmdb_pages_destroy(&check->free);
    free(check->on_disk);
    free(check->cached);
    free(check);
}

/* ---- the comparison ---- */

static bool read_at(int fd, uint8_t *buffer, size_t count, size_t offset)
{
    return pread(fd, buffer, count, (off_t)offset) == (ssize_t)count;
}

/* Returns whether the disk has other bytes than the page cache, or none, for a page, and leaves the
 * cached page in check->cached. A direct read first writes a dirty page to the disk. A page that
 * LMDB writes during the call does not count. */
static bool page_differs(struct file_check *check, uint64_t number)
{
    size_t bytes = check->page_bytes;
    size_t offset = number * bytes;
    uint8_t *afterwards = check->cached + bytes;
    if (!read_at(check->cached_fd, check->cached, bytes, offset)) return false;
    bool is_read = read_at(check->direct_fd, check->on_disk, bytes, offset);
    if (!is_read && errno == EINVAL) { /* the device's blocks are larger than a page */
        (void)close(check->direct_fd);
        check->direct_fd = -1;
    }
    size_t used_bytes = number < META_PAGES_COUNT ? META_BYTES : bytes;
    if (check->direct_fd < 0 || (is_read && memcmp(check->cached, check->on_disk, used_bytes) == 0))
        return false;
    return read_at(check->cached_fd, afterwards, bytes, offset) &&
           memcmp(check->cached, afterwards, bytes) == 0;
}

/* Compares a run of cached pages at once, and only after a difference one by one. */
static void compare_run(struct file_check *check, size_t offset, size_t bytes)
{
    if (read_at(check->direct_fd, check->on_disk, bytes, offset) &&
        read_at(check->cached_fd, check->cached, bytes, offset) &&
        memcmp(check->cached, check->on_disk, bytes) == 0) {
        return;
    }
    for (size_t at = offset; at < offset + bytes; at += check->page_bytes) {
        if (!page_differs(check, at / check->page_bytes)) continue;
        lmdb_pages_add(check->differing, at / check->page_bytes);
        /* If the page cannot be locked and is evicted, the result is inconclusive. */
        if (check->differing_count++ < LOCKED_PAGES_MAX)
            (void)mlock(check->compared.map + at, check->page_bytes);
    }
}

/* Compares the cached pages of a chunk, and returns their size. */
static size_t compare_chunk(struct file_check *check, size_t offset, size_t bytes)
{
    size_t unit_bytes = (size_t)sysconf(_SC_PAGESIZE);
    unsigned char is_cached[CHUNK_BYTES / PAGE_BYTES_MIN];
    if (mincore((void *)(uintptr_t)(check->compared.map + offset), bytes, is_cached) != 0)
        memset(is_cached, 1, sizeof is_cached);

    size_t total_bytes = 0;
    size_t run_bytes = 0;
    for (size_t at = 0; at <= bytes; at += check->page_bytes) {
        bool has_cached_part = false; /* a page of the file may span several memory pages */
        for (size_t part = at; part < TL_MIN(at + check->page_bytes, bytes); part += unit_bytes)
            has_cached_part |= (is_cached[part / unit_bytes] & 1) != 0;
        if (has_cached_part) {
            run_bytes += check->page_bytes;
        } else if (run_bytes > 0) {
            compare_run(check, offset + at - run_bytes, run_bytes);
            total_bytes += run_bytes;
            run_bytes = 0;
        }
    }
    return total_bytes;
}

bool file_check_compare(struct file_check *check, uint64_t bytes_max)
{
    check->has_compared = true;
    size_t end = check->compared.version.main.pages_count * check->page_bytes;
    for (uint64_t done_bytes = 0; check->compared_bytes < end && check->direct_fd >= 0;) {
        if (done_bytes >= bytes_max) return false;
        size_t bytes = TL_MIN(end - check->compared_bytes, CHUNK_BYTES);
        /* A chunk without cached pages counts as one page, which bounds the time of a call. */
        done_bytes += check->page_bytes + compare_chunk(check, check->compared_bytes, bytes);
        check->compared_bytes += bytes;
    }
    return true;
}

/* ---- the walk ---- */

static enum tl_err corrupt(const struct file_check *check, uint64_t page, const char *defect,
                           struct tl_fault *out_fault)
{
    tl_fault_set(out_fault, check->dir, check->group, 0, "page %llu: %s", (unsigned long long)page,
                 defect);
    return TL_ERR_CORRUPT;
}

static uint64_t read_txn_id(const uint8_t *meta)
{
    const void *at = meta + META_TXN_ID_AT;
    return __atomic_load_n((const uint64_t *)at, __ATOMIC_SEQ_CST);
}

/* gcc warns that ThreadSanitizer ignores fences. Those below order reads of a mapped file, whose
 * writes it does not see either. */
#if defined(__SANITIZE_THREAD__) && !defined(__clang__)
#pragma GCC diagnostic ignored "-Wtsan"
#endif

/* Copies the newer meta page while commits may run, and returns its number. A commit overwrites
 * that page only after another commit has changed the transaction id of the older page, or resets
 * the page's own id after a failed write. */
static uint32_t copy_newer_meta(const struct file_check *check, uint8_t out_meta[META_BYTES])
{
    const uint8_t *metas[] = {check->compared.map, check->compared.map + check->page_bytes};
    for (;;) {
        uint64_t ids[] = {read_txn_id(metas[0]), read_txn_id(metas[1])};
        uint32_t newer = ids[1] > ids[0] ? 1 : 0;
        memcpy(out_meta, metas[newer], META_BYTES);

        /* Each check must read the map after the step before it. An atomic load orders only later
         * reads, so arm64 could otherwise finish the copy after it has been validated. */
        atomic_thread_fence(memory_order_acquire);
        if (memcmp(out_meta, metas[newer], META_BYTES) != 0) continue;
        atomic_thread_fence(memory_order_acquire);
        if (read_txn_id(metas[0]) == ids[0] && read_txn_id(metas[1]) == ids[1]) return newer;
    }
}

/* Begins the walk of the newest version. That is the version of the caller's transaction or a later
 * one, so LMDB does not reuse its pages during that transaction. */
static enum tl_err begin_walk(struct file_check *check, struct tl_fault *out_fault)
{
    uint8_t meta[META_BYTES];
    uint32_t number = copy_newer_meta(check, meta);
    const char *defect = lmdb_meta_defect(meta);
    if (defect == NULL) defect = lmdb_roots_defect(meta);
    if (defect != NULL) return corrupt(check, number, defect, out_fault);

    struct lmdb_file *file = &check->walked;
    enum tl_err err = lmdb_file_open(check->dir, check->group, file, out_fault);
    if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_ERR_IO : err;
    /* A walk requests the pages of a table itself. A failure only causes needless reads. */
    if (check->group != UINT32_MAX)
        (void)madvise((void *)(uintptr_t)file->map, file->bytes, MADV_RANDOM);

    file->version = lmdb_version_of(file->map, file->bytes, meta);
    check->used = lmdb_pages_create(file->version.main.pages_count);
    check->free = lmdb_pages_create(file->version.main.pages_count);
    check->outer = (struct lmdb_walk){.tree = file->version.main, .seen = check->used};
    check->stage = WALK_MAIN;
    return TL_OK;
}

/* Records the pages of an item of the free list, which has their count and their numbers. Returns a
 * description of its defect, or NULL. */
static const char *add_free_pages(struct file_check *check, struct bytes list)
{
    size_t words_count = list.count / sizeof(uint64_t);
    if (words_count == 0 || native_u64(list.data) >= words_count)
        return "an item of the free list is malformed";
    for (uint64_t i = 1; i <= native_u64(list.data); i++) {
        uint64_t number = native_u64(list.data + i * sizeof(uint64_t));
        if (number < META_PAGES_COUNT || number > check->walked.version.last_page)
            return "a free page is outside the file";
        if (number >= check->outer.tree.pages_count) continue; /* allocated, but never written */
        if (lmdb_pages_has(check->free, number)) return "a page is on the free list twice";
        lmdb_pages_add(check->free, number);
    }
    return NULL;
}

static void begin_named(struct file_check *check, const struct lmdb_item *item)
{
    struct lmdb_tree tree;
    if (!lmdb_item_tree(&check->outer.tree, item, &tree)) return;
    bool may_skip = check->differing_count == 0 && !check->is_offline;
    if (may_skip && tree.items_count > FILE_CHECK_NAMED_ITEMS_MAX) return;
    check->named = (struct lmdb_walk){.tree = tree, .seen = check->used};
    check->stage = WALK_NAMED;
}

/* Continues with the next tree after the end of a tree. */
static void end_tree(struct file_check *check, struct lmdb_item *item)
{
    if (check->stage == WALK_NAMED) {
        check->stage = WALK_MAIN;
    } else if (check->stage == WALK_MAIN) {
        check->outer = (struct lmdb_walk){.tree = check->walked.version.free, .seen = check->used};
        check->stage = WALK_FREE;
    } else {
        check->stage = WALK_DONE;
        if (lmdb_pages_find_common(check->used, check->free, check->outer.tree.pages_count,
                                   &item->page)) {
            item->defect = "the page is in use, but is on the free list";
        }
    }
}

static enum tl_err walk(struct file_check *check, uint32_t items_max, uint64_t bytes_max,
                        struct tl_fault *out_fault)
{
    enum tl_err err = check->stage == WALK_NOT_BEGUN ? begin_walk(check, out_fault) : TL_OK;
    if (err != TL_OK) return err;

    uint64_t bytes = 0;
    for (uint32_t i = 0; i < items_max && bytes < bytes_max && check->stage != WALK_DONE; i++) {
        struct lmdb_item item;
        if (!lmdb_walk_next(check->stage == WALK_NAMED ? &check->named : &check->outer, &item)) {
            end_tree(check, &item);
        } else if (item.defect == NULL && check->stage == WALK_FREE) {
            item.defect = add_free_pages(check, item.value);
        } else if (item.defect == NULL && item.is_tree) {
            /* Only the log env, which has no group, has named databases, and they do not nest. */
            bool is_expected = check->stage == WALK_MAIN && check->group == UINT32_MAX;
            if (is_expected) begin_named(check, &item);
            if (!is_expected) item.defect = "a node is flagged as a database";
        }

        if (item.defect != NULL) return corrupt(check, item.page, item.defect, out_fault);
        bytes += item.key.count + item.value.count;
    }
    return TL_OK;
}

enum tl_err file_check_walk(struct file_check *check, uint32_t items_max, uint64_t bytes_max,
                            bool *out_is_done, struct tl_fault *out_fault)
{
    /* The read-ahead of a walk can reach a bad sector, and the SIGBUS must then leave a marker. */
    bool is_log = check->group == UINT32_MAX;
    const struct lmdb_map map = {
        .dir = check->dir, .marks_table = !is_log, .marks_store = is_log || check->group == 0};
    const struct lmdb_map *outer = lmdb_map_set_current(&map);
    enum tl_err err = walk(check, items_max, bytes_max, out_fault);
    (void)lmdb_map_set_current(outer);
    *out_is_done = check->stage == WALK_DONE;
    return err;
}

enum tl_err file_check_offline(const char *dir, uint32_t group, struct tl_fault *out_fault)
{
    struct file_check *check = file_check_create(dir, group);
    check->is_offline = true;
    enum tl_err err = open_file(check, out_fault);
    while (err == TL_OK && check->stage != WALK_DONE)
        err = walk(check, UINT32_MAX, UINT64_MAX, out_fault);
    file_check_end(check);
    return err;
}

const struct lmdb_version *file_check_differing_version(const struct file_check *check)
{
    TL_ASSERT(check->stage == WALK_DONE);
    return check->differing_count > 0 ? &check->walked.version : NULL;
}

/* ---- rewriting ---- */

/* Writes the page in check->cached to the file. Returns 0 or an errno. A commit may change a meta
 * page meanwhile, so only its constant page number is written; the kernel writes whole blocks. */
static int write_page(const struct file_check *check, uint64_t number)
{
    size_t bytes = number < META_PAGES_COUNT ? sizeof number : check->page_bytes;
    ssize_t count =
        pwrite(check->cached_fd, check->cached, bytes, (off_t)(number * check->page_bytes));
    return count == (ssize_t)bytes ? 0 : count < 0 ? errno : EIO;
}

/* Returns whether a page differed in the comparison, and is part of the version that was walked. */
static bool needs_rewrite(const struct file_check *check, uint64_t number)
{
    return lmdb_pages_has(check->differing, number) &&
           (number < META_PAGES_COUNT || lmdb_pages_has(check->used, number));
}

/* Returns whether the comparison may have missed a difference. It runs despite that doubt, because
 * btrfs, for example, does read uncompressed pages from the disk. */
static bool lacks_direct_io(const struct file_check *check)
{
    if (!check->has_compared || direct_io_is_needless(check->cached_fd)) return false;
    return check->direct_fd < 0 || !direct_io_reads_disk(check->direct_fd, check->page_bytes);
}

enum tl_err file_check_rewrite(struct file_check *check, struct file_check_result *out_result,
                               struct tl_fault *out_fault)
{
    TL_ASSERT(check->stage == WALK_DONE);
    *out_result = (struct file_check_result){.lacks_direct_io = lacks_direct_io(check)};
    if (check->differing_count == 0) return TL_OK;

    /* The caller's transaction keeps LMDB from reusing these pages. A page that no longer differs
     * proves nothing, because its intact copy may have been evicted. */
    uint64_t end = TL_MIN(check->compared_bytes / check->page_bytes, check->outer.tree.pages_count);
    struct writeout writeout = {};
    int error = 0;
    for (uint64_t number = 0; number < end && error == 0; number++) {
        if (!needs_rewrite(check, number)) continue;
        if (page_differs(check, number)) {
            error = write_page(check, number);
            if (error == 0) error = writeout_step(&writeout, check->cached_fd, check->page_bytes);
            out_result->rewritten_count++;
        } else {
            out_result->is_inconclusive = true;
        }
    }
    if (error == 0 && fdatasync(check->cached_fd) != 0) error = errno;
    if (error != 0)
        return lmdb_env_fail(error, "rewriting a page", check->dir, check->group, out_fault);

    /* Read the pages back, because a failing disk may report success and still not store them. */
    for (uint64_t number = 0; number < end; number++) {
        if (needs_rewrite(check, number) && page_differs(check, number))
            return corrupt(check, number, "the disk does not store what is written", out_fault);
    }
    return TL_OK;
}
