/* sync_shim.c - a preloaded library that counts, delays and fails the flushes of a node.
 *
 * LMDB commits by writing data pages, fdatasync(), then the meta page through a descriptor opened
 * with O_DSYNC. A commit of the log is therefore complete when that last pwrite() has returned: it
 * is counted in the file named by TL_SHIM, mapped and shared with the test. While `hold` is set
 * there, fdatasync() on the log waits; `delay_us` makes each one slower, `table_delay_us` each one
 * of a table. A commit with a redo record is complete after its fdatasync(). `skip_meta_flush` and
 * `fail_meta_flush` affect the flush that follows when the log is idle.
 *
 * `lose` makes the flush of the log's next meta page fail: the device, a loop device on the file
 * TL_SHIM_IMAGE, refuses writes meanwhile, since that file is immutable. The kernel then has the
 * new page in its cache, calls it clean, and the disk has the old one. `lose_record` does the same
 * in the flush of the next redo record. With the value LOSE_AND_KILL, the process ends before it
 * can handle the error.
 *
 * `put_errors` and `put_crashes` are sets of groups. In their tables, LMDB's puts return
 * MDB_CORRUPTED or crash, as they would because of a bug in LMDB.
 *
 * TL_SHIM_HANGS=1 is a disk that hangs for up to a second every few seconds, for all processes of
 * the machine at once, as the disks of shared machines do. Any system test can be run with it:
 * LD_PRELOAD=$PWD/build/tests/system/sync_shim.so TL_SHIM_HANGS=1 pytest -k export
 *
 * TL_SHIM_PAGE_FULL=1 fails every flush of a table as if LMDB could not split a page, so that each
 * flush builds a new table. `page_full` fails the commits of the log in that way.
 *
 * TL_SHIM_PAGE_US=N delays a flush by N microseconds for each page. Building a table stays fast.
 *
 * `fail_gap` fails the next write of a gap (writeout.h) after it has reached the page cache.
 *
 * TL_SHIM_STOP_AT=TEXT stops the process with SIGSTOP when it first opens a path that contains the
 * text, so that a test can act at exactly that point.
 *
 * TL_SHIM_PLANT=40 omits the flushes of tables, and =41 the log's redo records and flushes of meta
 * pages: planted bugs (docs/testing/tools.md) in the program as it ships.
 */

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <lmdb.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define FDS_MAX 4096
#define LOSE_AND_KILL 2

struct shared {
    _Atomic uint64_t commits_count;   /* the number of durable commits of the log */
    _Atomic uint64_t syncs_count;     /* the number of completed fdatasync() calls on the log */
    _Atomic uint64_t hold;            /* nonzero to block fdatasync() on the log */
    _Atomic uint64_t delay_us;        /* the delay before each fdatasync() on the log */
    _Atomic uint64_t fail;            /* nonzero to fail fdatasync() on the log with EIO */
    _Atomic uint64_t lose;            /* nonzero to keep the log's next meta page off the disk */
    _Atomic uint64_t table_delay_us;  /* the delay before each fdatasync() on a table */
    _Atomic uint64_t page_full;       /* nonzero to fail the log's commits with MDB_PAGE_FULL */
    _Atomic uint64_t put_errors;      /* the set of groups whose flushes fail */
    _Atomic uint64_t put_crashes;     /* the set of groups whose flushes crash */
    _Atomic uint64_t fail_writeout;   /* nonzero to fail the next sync_file_range() with EIO */
    _Atomic uint64_t portion_writes;  /* the most writes to a table between two write-backs */
    _Atomic uint64_t portion_bytes;   /* the most bytes of such writes */
    _Atomic uint64_t lose_record;     /* nonzero to keep the next redo record off the disk */
    _Atomic uint64_t unflushed_meta;  /* nonzero if the log's last flush was that of a record */
    _Atomic uint64_t skip_meta_flush; /* nonzero to omit fdatasync() on the log between commits */
    _Atomic uint64_t fail_meta_flush; /* nonzero to fail that call with EIO */
    _Atomic uint64_t fail_gap;        /* nonzero to fail the next write of a gap */
    _Atomic uint64_t gap_end;         /* the offset at which the failed gap ends */
};

static struct shared *shared;
static _Atomic char is_log[FDS_MAX];   /* whether each descriptor is the log's data file */
static _Atomic char is_table[FDS_MAX]; /* whether each descriptor is a table's data file */
static _Atomic char is_stage[FDS_MAX]; /* whether that table is still being built */
static _Atomic char is_meta[FDS_MAX];  /* whether a log descriptor was opened with O_DSYNC */
static thread_local bool is_committing;
static thread_local bool has_record; /* whether a redo record awaits its flush */

static bool is_planted(const char *number)
{
    const char *planted = getenv("TL_SHIM_PLANT");
    return planted != NULL && strcmp(planted, number) == 0;
}

static struct shared *shared_get(void)
{
    const char *path = getenv("TL_SHIM");
    if (shared == NULL && path != NULL) {
        int (*real_open)(const char *, int, ...) =
            (int (*)(const char *, int, ...))dlsym(RTLD_NEXT, "open");
        int fd = real_open(path, O_RDWR);
        void *map = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
        if (map == MAP_FAILED) {
            abort();
        }
        shared = map;
        (void)close(fd);
    }
    return shared;
}

static void remember(const char *path, int flags, int fd)
{
    if (fd >= 0 && fd < FDS_MAX) {
        is_log[fd] = strstr(path, "/log/data.mdb") != NULL;
        is_table[fd] = strstr(path, "/kv.") != NULL;
        is_stage[fd] = strstr(path, "/data.mdb") == NULL;
        is_meta[fd] = is_log[fd] && (flags & O_DSYNC) != 0;
    }
}

static void maybe_stop(const char *path)
{
    static atomic_flag has_stopped = ATOMIC_FLAG_INIT;
    const char *text = getenv("TL_SHIM_STOP_AT");
    if (text == NULL || strstr(path, text) == NULL) return;
    if (!atomic_flag_test_and_set(&has_stopped)) (void)raise(SIGSTOP);
}

int open(const char *path, int flags, ...)
{
    int (*real_open)(const char *, int, ...) =
        (int (*)(const char *, int, ...))dlsym(RTLD_NEXT, "open");
    va_list args;
    va_start(args, flags);
    mode_t mode = (flags & O_CREAT) != 0 ? va_arg(args, mode_t) : 0;
    va_end(args);
    maybe_stop(path);
    int fd = real_open(path, flags, mode);
    remember(path, flags, fd);
    return fd;
}

int open64(const char *path, int flags, ...)
{
    va_list args;
    va_start(args, flags);
    mode_t mode = (flags & O_CREAT) != 0 ? va_arg(args, mode_t) : 0;
    va_end(args);
    return open(path, flags, mode);
}

/* Sleeps while the simulated disk hangs, which happens once in each period of a few seconds. The
 * period's number determines the start and the duration. */
static void wait_while_disk_hangs(void)
{
    enum { period_ms = 5000 };
    struct timespec now;
    (void)clock_gettime(CLOCK_MONOTONIC, &now);
    uint64_t now_ms = (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
    uint64_t random = now_ms / period_ms * UINT64_C(0x9e3779b97f4a7c15) >> 32;
    uint64_t hang_ms = 200 + random % 1000;
    uint64_t start_ms = random / 1000 % (period_ms - hang_ms);
    uint64_t age_ms = now_ms % period_ms;
    if (start_ms <= age_ms && age_ms < start_ms + hang_ms) {
        (void)usleep((useconds_t)(start_ms + hang_ms - age_ms) * 1000);
    }
}

static thread_local uint64_t portion_writes, portion_bytes;
static thread_local off_t portion_end; /* the offset at which the last write ends */

/* Counts and delays a write of pages to a table. The write of a meta page is shorter, and syncs
 * itself. A write that continues the last one is no further request for the disk. */
static void count_write(int fd, ssize_t bytes, off_t end)
{
    if (fd < 0 || fd >= FDS_MAX || !is_table[fd] || bytes <= 0 || bytes % 4096 != 0) return;
    const char *page_us = getenv("TL_SHIM_PAGE_US");
    if (page_us != NULL && !is_stage[fd])
        (void)usleep((useconds_t)(bytes / 4096 * strtol(page_us, NULL, 10)));

    struct shared *s = shared_get();
    if (s == NULL) return;
    if (portion_writes == 0 || end - bytes != portion_end) portion_writes++;
    portion_end = end;
    portion_bytes += (uint64_t)bytes;
    if (portion_writes > s->portion_writes) s->portion_writes = portion_writes;
    if (portion_bytes > s->portion_bytes) s->portion_bytes = portion_bytes;
}

ssize_t writev(int fd, const struct iovec *parts, int parts_count)
{
    static thread_local typeof(writev) *real_writev;
    if (real_writev == NULL) real_writev = dlsym(RTLD_NEXT, "writev");
    ssize_t rc = real_writev(fd, parts, parts_count);
    if (rc > 0 && fd < FDS_MAX && is_table[fd]) count_write(fd, rc, lseek(fd, 0, SEEK_CUR));
    return rc;
}

int sync_file_range(int fd, off64_t offset, off64_t bytes, unsigned flags)
{
    typeof(sync_file_range) *real_sync = dlsym(RTLD_NEXT, "sync_file_range");
    portion_writes = portion_bytes = 0;
    if (shared_get() == NULL || atomic_exchange(&shared->fail_writeout, 0) == 0)
        return real_sync(fd, offset, bytes, flags);
    errno = EIO;
    return -1;
}

static void set_image_immutable(bool is_immutable)
{
    int (*real_open)(const char *, int, ...) =
        (int (*)(const char *, int, ...))dlsym(RTLD_NEXT, "open");
    const char *path = getenv("TL_SHIM_IMAGE");
    int flags = 0;
    int fd = path == NULL ? -1 : real_open(path, O_RDONLY);
    if (fd < 0 || ioctl(fd, FS_IOC_GETFLAGS, &flags) != 0) {
        abort();
    }
    flags = is_immutable ? flags | FS_IMMUTABLE_FL : flags & ~FS_IMMUTABLE_FL;
    if (ioctl(fd, FS_IOC_SETFLAGS, &flags) != 0) {
        abort();
    }
    (void)close(fd);
}

/* Lets the device work again after a call that was made while the image was immutable, and returns
 * the call's error. Aborts if the call has succeeded, because the test would then prove nothing. */
static int end_failure(ssize_t rc, _Atomic uint64_t *lose)
{
    int error = errno;
    set_image_immutable(false);
    if (rc >= 0) abort();
    if (atomic_exchange(lose, 0) == LOSE_AND_KILL) (void)raise(SIGKILL);
    errno = error;
    return -1;
}

int fdatasync(int fd)
{
    portion_writes = portion_bytes = 0;
    int (*real_fdatasync)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    struct shared *s = shared_get();
    bool is_known = s != NULL && fd >= 0 && fd < FDS_MAX;
    if (getenv("TL_SHIM_HANGS") != NULL) {
        wait_while_disk_hangs();
    }
    if (is_known && is_table[fd] && s->table_delay_us != 0) {
        (void)usleep((useconds_t)s->table_delay_us);
    }
    if (is_planted("41") && !is_committing && fd >= 0 && fd < FDS_MAX && is_log[fd]) return 0;
    if (!is_known || !is_log[fd]) {
        return real_fdatasync(fd);
    }
    while (s->hold != 0) {
        (void)usleep(1000);
    }
    if (s->delay_us != 0) {
        (void)usleep((useconds_t)s->delay_us);
    }
    if (s->fail != 0 || (s->fail_meta_flush != 0 && !is_committing)) {
        errno = EIO;
        return -1;
    }
    if (s->skip_meta_flush != 0 && !is_committing) return 0;

    bool ends_commit = has_record && is_committing;
    if (ends_commit && s->lose_record != 0) {
        set_image_immutable(true);
        return end_failure(real_fdatasync(fd), &s->lose_record);
    }
    int rc = real_fdatasync(fd);
    has_record = false;
    s->syncs_count++;
    s->commits_count += ends_commit && rc == 0;
    s->unflushed_meta = ends_commit;
    return rc;
}

static thread_local const void *gap_buffer; /* the bytes of the gap that was just read */

ssize_t preadv2(int fd, const struct iovec *parts, int parts_count, off_t offset, int flags)
{
    static thread_local typeof(preadv2) *real_preadv2;
    if (real_preadv2 == NULL) real_preadv2 = dlsym(RTLD_NEXT, "preadv2");
    gap_buffer = parts[0].iov_base;
    return real_preadv2(fd, parts, parts_count, offset, flags);
}

/* Returns the result of a write that has taken effect, or -1 if it is a gap that is to fail. */
static ssize_t maybe_fail_gap(const void *data, off_t offset, ssize_t rc)
{
    bool is_gap = data == gap_buffer;
    gap_buffer = NULL;
    if (!is_gap || shared_get() == NULL || shared->fail_gap == 0) return rc;
    shared->gap_end = (uint64_t)(offset + rc);
    if (atomic_exchange(&shared->fail_gap, 0) == LOSE_AND_KILL) (void)raise(SIGKILL);
    errno = EIO;
    return -1;
}

ssize_t pwrite(int fd, const void *data, size_t bytes, off_t offset)
{
    typeof(pwrite) *real_pwrite = dlsym(RTLD_NEXT, "pwrite");
    if (fd >= 0 && fd < FDS_MAX && is_log[fd] && offset % 4096 == 512) {
        if (is_planted("41")) return (ssize_t)bytes;
        has_record = true;
    }
    struct shared *s = fd >= 0 && fd < FDS_MAX && is_meta[fd] ? shared_get() : NULL;
    if (s != NULL && s->lose != 0) {
        set_image_immutable(true);
        return end_failure(real_pwrite(fd, data, bytes, offset), &s->lose);
    }
    ssize_t rc = real_pwrite(fd, data, bytes, offset);
    count_write(fd, rc, offset + rc);
    if (fd >= 0 && fd < FDS_MAX && is_meta[fd] && rc == (ssize_t)bytes && shared_get() != NULL) {
        shared_get()->commits_count++;
    }
    return maybe_fail_gap(data, offset, rc);
}

ssize_t pwrite64(int fd, const void *data, size_t bytes, off_t offset)
{
    return pwrite(fd, data, bytes, offset);
}

int mdb_env_open(MDB_env *env, const char *path, unsigned flags, mdb_mode_t mode)
{
    int (*real_open)(MDB_env *, const char *, unsigned, mdb_mode_t) =
        (int (*)(MDB_env *, const char *, unsigned, mdb_mode_t))dlsym(RTLD_NEXT, "mdb_env_open");
    bool is_of_table = strstr(path, "/kv.") != NULL;
    if (is_planted("40") && is_of_table) flags |= MDB_NOSYNC;
    if (is_planted("41") && !is_of_table) flags |= MDB_NOMETASYNC;
    return real_open(env, path, flags, mode);
}

static bool fails_to_split(MDB_txn *txn)
{
    MDB_env *(*env_of)(MDB_txn *) = (MDB_env * (*)(MDB_txn *)) dlsym(RTLD_NEXT, "mdb_txn_env");
    int (*get_path)(MDB_env *, const char **) =
        (int (*)(MDB_env *, const char **))dlsym(RTLD_NEXT, "mdb_env_get_path");
    const char *path = NULL;
    if (get_path(env_of(txn), &path) != MDB_SUCCESS) abort();

    /* An env in use is opened by its directory, and an env that is being built by its file. */
    if (strstr(path, ".mdb") != NULL) return false;
    if (strstr(path, "/kv.") != NULL) return getenv("TL_SHIM_PAGE_FULL") != NULL;
    return shared_get() != NULL && shared_get()->page_full != 0;
}

int mdb_txn_commit(MDB_txn *txn)
{
    if (!fails_to_split(txn)) {
        is_committing = true;
        int rc = ((int (*)(MDB_txn *))dlsym(RTLD_NEXT, "mdb_txn_commit"))(txn);
        is_committing = false;
        return rc;
    }
    ((void (*)(MDB_txn *))dlsym(RTLD_NEXT, "mdb_txn_abort"))(txn);
    return MDB_PAGE_FULL;
}

/* Returns the set that has the group of the transaction's table. The set is empty for the log. */
static uint64_t groups_of(MDB_txn *txn)
{
    typeof(mdb_txn_env) *env_of = dlsym(RTLD_NEXT, "mdb_txn_env");
    typeof(mdb_env_get_path) *get_path = dlsym(RTLD_NEXT, "mdb_env_get_path");
    const char *path = "";
    (void)get_path(env_of(txn), &path);
    const char *name = strstr(path, "/kv.");
    return name == NULL ? 0 : UINT64_C(1) << strtoul(name + strlen("/kv."), NULL, 10);
}

int mdb_put(MDB_txn *txn, MDB_dbi dbi, MDB_val *key, MDB_val *value, unsigned flags)
{
    static thread_local typeof(mdb_put) *real_put;
    if (real_put == NULL) real_put = dlsym(RTLD_NEXT, "mdb_put");

    const struct shared *s = shared_get();
    if (s != NULL && (s->put_errors | s->put_crashes) != 0) {
        if ((s->put_errors & groups_of(txn)) != 0) return MDB_CORRUPTED;
        if ((s->put_crashes & groups_of(txn)) != 0) key->mv_data = NULL;
    }
    return real_put(txn, dbi, key, value, flags);
}
