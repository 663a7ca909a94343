/* Tests of sweeps, with the server's write hooks and the installed LMDB, on whose allocator the
 * order of the pages depends. */

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "log_store_fixture.h"
#include "rows.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/base/prng.h"
#include "trilith/store/file_check.h"
#include "trilith/store/table.h"

#define ROWS_COUNT 12000u
#define FLUSH_ROWS_COUNT 200u
#define VALUE_BYTES 1000u

static char dir[TMPDIR_PATH_BYTES_MAX];
static struct table *table;
static struct prng prng;
static raft_index versions[ROWS_COUNT]; /* the index that has last written each row */

/* ---- the imitated file system ---- */

static long file_system = EXT4_SUPER_MAGIC;
static bool has_direct_io = true;     /* false if O_DIRECT is accepted, but ignored */
static bool reports_direct_io = true; /* false if statx() does not know STATX_DIOALIGN */
static int direct_fd = -1;            /* the descriptor that was last opened with O_DIRECT */
static bool is_cached = true;
static bool fails_gaps;
static bool has_read_gap;
static uint64_t writes_count; /* the writes of adjacent pages that the hooks have seen */

/* NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl*): the linker chooses these names. */
int __wrap_fstatfs(int fd, struct statfs *out_status);
int __wrap_fstatfs(int fd, struct statfs *out_status)
{
    (void)fd;
    *out_status = (struct statfs){.f_type = file_system};
    return 0;
}

int __real_statx(int fd, const char *path, int flags, unsigned mask, struct statx *out_status);
int __wrap_statx(int fd, const char *path, int flags, unsigned mask, struct statx *out_status);
int __wrap_statx(int fd, const char *path, int flags, unsigned mask, struct statx *out_status)
{
    if (mask != STATX_DIOALIGN) return __real_statx(fd, path, flags, mask, out_status);
    *out_status = (struct statx){};
    if (reports_direct_io) out_status->stx_mask = mask;
    if (reports_direct_io && has_direct_io) out_status->stx_dio_offset_align = 512;
    return 0;
}

int __real_open(const char *path, int flags, ...);
int __wrap_open(const char *path, int flags, ...);
int __wrap_open(const char *path, int flags, ...)
{
    va_list args;
    va_start(args, flags);
    mode_t mode = (flags & O_CREAT) != 0 ? va_arg(args, mode_t) : 0;
    va_end(args);
    int fd = __real_open(path, flags & ~O_DIRECT, mode);
    if ((flags & O_DIRECT) != 0) {
        direct_fd = fd;
    } else if (fd == direct_fd) {
        direct_fd = -1;
    }
    return fd;
}

ssize_t __real_pread(int fd, void *out_data, size_t bytes, off_t offset);
ssize_t __wrap_pread(int fd, void *out_data, size_t bytes, off_t offset);
ssize_t __wrap_pread(int fd, void *out_data, size_t bytes, off_t offset)
{
    if (fd != direct_fd || !has_direct_io || offset % 512 == 0)
        return __real_pread(fd, out_data, bytes, offset);
    errno = EINVAL;
    return -1;
}

ssize_t __wrap_preadv2(int fd, const struct iovec *parts, int count, off_t offset, int flags);
ssize_t __wrap_preadv2(int fd, const struct iovec *parts, int count, off_t offset, int flags)
{
    cr_assert_eq(flags, RWF_NOWAIT);
    has_read_gap = is_cached;
    errno = EAGAIN;
    return is_cached ? preadv(fd, parts, count, offset) : -1;
}

ssize_t __real_pwrite(int fd, const void *data, size_t bytes, off_t offset);
ssize_t __wrap_pwrite(int fd, const void *data, size_t bytes, off_t offset);
ssize_t __wrap_pwrite(int fd, const void *data, size_t bytes, off_t offset)
{
    bool fails = fails_gaps && has_read_gap;
    has_read_gap = false;
    errno = EIO;
    return fails ? -1 : __real_pwrite(fd, data, bytes, offset);
}

struct writeout *__real_writeout_of(int fd);
struct writeout *__wrap_writeout_of(int fd);
struct writeout *__wrap_writeout_of(int fd)
{
    writes_count++;
    return __real_writeout_of(fd);
}
/* NOLINTEND(bugprone-reserved-identifier,cert-dcl*) */

/* ---- the table ---- */

static void reopen(void)
{
    table_close(table);
    const struct table_options options = {
        .dir = dir, .group = 1, .map_bytes = 2ull << 30, .readers_max = 8};
    struct tl_fault fault;
    cr_assert_eq(table_open(&options, &table, &fault), TL_OK);
}

static const char *key_of(uint32_t number)
{
    static char key[16];
    (void)snprintf(key, sizeof key, "r%08u", number);
    return key;
}

static struct bytes value_of(raft_index index)
{
    static uint8_t value[VALUE_BYTES];
    memset(value, (int)(index % 251), sizeof value);
    return bytes_make(value, sizeof value);
}

static enum tl_err flush(struct memtable *memtable, struct sweep *sweep)
{
    const struct group_state final = rows_final(memtable_first(memtable) + 1);
    memtable_publish(memtable, final.index);
    memtable_freeze(memtable, &final, bytes_of("conf"));
    struct tl_fault fault;
    enum tl_err err = table_sweep(table, memtable, sweep, &fault);
    memtable_destroy(memtable);
    return err;
}

/* Overwrites one random row in each of `count` equal parts of the table. */
static enum tl_err flush_rows(uint32_t count, struct sweep *sweep)
{
    raft_index index = table_state(table)->index + 1;
    struct memtable *memtable = memtable_create(index - 1);
    static uint32_t numbers[ROWS_COUNT];
    for (uint32_t i = 0, step = ROWS_COUNT / count; i < count; i++) {
        numbers[i] = i * step + (uint32_t)prng_between(&prng, 0, step - 1);
        rows_put(memtable, index, key_of(numbers[i]), value_of(index));
    }

    enum tl_err err = flush(memtable, sweep);
    for (uint32_t i = 0; i < count && err == TL_OK; i++) versions[numbers[i]] = index;
    return err;
}

static struct sweep full_sweep(void)
{
    return (struct sweep){.kept_bytes = table_data_bytes(table) * 2 / 3, .fills_gaps = true};
}

/* Makes `count` flushes, and returns the mean number of their filled gaps. */
static uint64_t run(uint32_t count, struct sweep plan)
{
    uint64_t filled_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct sweep sweep = plan;
        cr_assert_eq(flush_rows(FLUSH_ROWS_COUNT, &sweep), TL_OK);
        filled_count += sweep.out_gaps.filled_count;
    }
    return filled_count / count;
}

/* Checks all rows, and returns whether the table needs a check of the disk. */
static bool check_rows(void)
{
    struct table_reader *reader = NULL;
    struct tl_fault fault;
    raft_index index;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    uint32_t equal_count = 0;
    for (uint32_t i = 0; i < ROWS_COUNT; i++) {
        struct bytes row;
        equal_count += table_get(reader, bytes_of(key_of(i)), &row, &fault) == TL_OK &&
                       bytes_equal(rows_value(row), value_of(versions[i]));
    }
    cr_assert_eq(equal_count, ROWS_COUNT);

    bool needs_check = table_needs_disk_check(reader);
    table_reader_destroy(reader);
    return needs_check;
}

/* Creates a table whose pages are scattered, as after long use. */
static void begin(void)
{
    tmpdir_create(dir);
    prng_init(&prng, 1);
    reopen();
    cr_assert_eq(flush_rows(ROWS_COUNT, &(struct sweep){}), TL_OK);
    cr_assert_eq(run(60, (struct sweep){}), 0);
}

static void end(void)
{
    table_close(table);
    tmpdir_destroy(dir);
}

TestSuite(sweep, .init = begin, .fini = end, .timeout = 600);

/* Without the sort, the pages of a flush are about 25 pages apart, and a sixth are joined. */
#define JOINED_COUNT_MIN (FLUSH_ROWS_COUNT * 2 / 5)

Test(sweep, the_writes_of_a_flush_are_joined_and_change_no_other_row)
{
    (void)run(60, full_sweep());
    cr_assert_gt(run(40, full_sweep()), JOINED_COUNT_MIN);
    reopen();
    cr_assert_not(check_rows());
}

/* A file with as many free pages as data would be defragmented, and would then grow again. */
Test(sweep, the_file_stops_growing_before_it_is_sparse)
{
    (void)run(60, full_sweep());
    uint64_t bytes = table_file_bytes(table);
    cr_assert_lt(bytes, table_data_bytes(table) * 18 / 10);
    cr_assert_gt(run(400, full_sweep()), JOINED_COUNT_MIN);
    cr_assert_lt(table_file_bytes(table), bytes + bytes / 100);
}

Test(sweep, a_long_run_of_free_pages_does_not_prevent_the_sort)
{
    (void)run(60, full_sweep());
    static uint8_t large[1u << 20];
    const size_t sizes[] = {sizeof large, 1};
    for (size_t i = 0; i < TL_COUNT_OF(sizes); i++) {
        raft_index index = table_state(table)->index + 1;
        struct memtable *memtable = memtable_create(index - 1);
        for (uint32_t k = 0; k < 8; k++)
            rows_put(memtable, index, key_of(ROWS_COUNT + k), bytes_make(large, sizes[i]));
        struct sweep sweep = full_sweep();
        cr_assert_eq(flush(memtable, &sweep), TL_OK);
    }

    uint64_t bytes = table_file_bytes(table);
    (void)run(60, full_sweep());
    cr_assert_gt(run(40, full_sweep()), JOINED_COUNT_MIN);
    cr_assert_eq(table_file_bytes(table), bytes);
    cr_assert_not(check_rows());
}

Test(sweep, an_ended_sweep_gives_its_pages_back)
{
    (void)run(7, full_sweep());
    uint64_t bytes = table_file_bytes(table);
    cr_assert_eq(run(40, (struct sweep){.fills_gaps = true}), 0);
    cr_assert_eq(table_file_bytes(table), bytes);
}

/* Compares the table with the disk, and returns whether the check admits that it could not. */
static bool check_lacks_direct_io(void)
{
    struct file_check *check = NULL;
    struct file_check_result result;
    struct tl_fault fault;
    bool is_done;
    cr_assert_eq(file_check_begin(dir, 1, &check, &fault), TL_OK);
    cr_assert(file_check_compare(check, UINT64_MAX));
    cr_assert_eq(file_check_walk(check, UINT32_MAX, UINT64_MAX, &is_done, &fault), TL_OK);
    cr_assert_eq(file_check_rewrite(check, &result, &fault), TL_OK);
    file_check_end(check);
    return result.lacks_direct_io;
}

Test(sweep, without_direct_io_no_gap_is_filled_and_the_disk_counts_as_unchecked)
{
    (void)run(30, full_sweep());
    for (uint32_t i = 0; i < 4; i++) {
        reports_direct_io = i < 2;
        has_direct_io = i % 2 == 0;
        struct sweep sweep = full_sweep();
        cr_assert_eq(flush_rows(FLUSH_ROWS_COUNT, &sweep), TL_OK);
        cr_assert_gt(sweep.kept_bytes, 0);
        cr_assert_eq(sweep.out_allows_gaps, has_direct_io, "case %u", i);
        cr_assert_eq(sweep.out_gaps.filled_count > 0, has_direct_io, "case %u", i);
        cr_assert_eq(check_lacks_direct_io(), !has_direct_io, "case %u", i);
    }

    file_system = TMPFS_MAGIC;
    cr_assert_not(check_lacks_direct_io());
}

Test(sweep, an_older_reader_keeps_its_rows)
{
    (void)run(20, full_sweep());
    struct table_reader *reader = NULL;
    struct tl_fault fault;
    raft_index index;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, &fault), TL_OK);
    static raft_index old_versions[ROWS_COUNT];
    memcpy(old_versions, versions, sizeof versions);

    (void)run(60, full_sweep());
    for (uint32_t i = 0; i < ROWS_COUNT; i += 7) {
        struct bytes row;
        cr_assert_eq(table_get(reader, bytes_of(key_of(i)), &row, &fault), TL_OK);
        cr_assert(bytes_equal(rows_value(row), value_of(old_versions[i])));
    }
    table_reader_destroy(reader);
    cr_assert_not(check_rows());
}

Test(sweep, gaps_are_filled_only_on_request)
{
    cr_assert_eq(run(40, (struct sweep){.kept_bytes = table_data_bytes(table) / 2}), 0);
}

Test(sweep, only_ext4_and_xfs_are_swept)
{
    file_system = BTRFS_SUPER_MAGIC;
    struct sweep sweep = full_sweep();
    cr_assert_eq(flush_rows(FLUSH_ROWS_COUNT, &sweep), TL_OK);
    cr_assert(sweep.kept_bytes == 0 && sweep.out_gaps.filled_count == 0);

    file_system = XFS_SUPER_MAGIC;
    cr_assert_gt(run(40, full_sweep()), 0);
}

Test(sweep, a_flush_stops_trying_gaps_that_are_not_cached)
{
    (void)run(60, full_sweep());
    is_cached = false;
    struct sweep sweep = full_sweep();
    cr_assert_eq(flush_rows(5 * FLUSH_ROWS_COUNT, &sweep), TL_OK);
    cr_assert(sweep.out_gaps.filled_count == 0 && sweep.out_gaps.missed_count == 64);
    cr_assert(gaps_are_uncached(sweep.out_gaps));
    cr_assert_not(check_rows());
}

Test(sweep, a_failed_gap_fails_the_flush_and_demands_a_check_until_one_has_ended)
{
    (void)run(60, full_sweep());
    fails_gaps = true;
    struct sweep sweep = full_sweep();
    cr_assert_eq(flush_rows(FLUSH_ROWS_COUNT, &sweep), TL_ERR_IO);
    fails_gaps = false;

    reopen();
    cr_assert(check_rows());
    (void)run(2, full_sweep());
    reopen();
    cr_assert(check_rows());

    struct table_reader *reader = NULL;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    table_end_disk_check(reader);
    table_reader_destroy(reader);
    reopen();
    cr_assert_not(check_rows());
}

/* ---- the log ---- */

#define LOG_RETAIN_BYTES (8u << 20)
#define BATCH_ENTRIES_COUNT 40u

TestSuite(log_sweep, .init = fixture_setup, .fini = fixture_teardown, .timeout = 600);

/* Appends the retained size `laps` times. Returns the mean number of writes of a commit. */
static uint64_t run_log(struct log_model *model, uint32_t laps, bool may_sweep)
{
    uint32_t commits_count = laps * (LOG_RETAIN_BYTES / BATCH_ENTRIES_COUNT / VALUE_BYTES);
    writes_count = 0;
    for (uint32_t i = 0; i < commits_count; i++) {
        struct buf *entries[BATCH_ENTRIES_COUNT];
        for (uint32_t k = 0; k < BATCH_ENTRIES_COUNT; k++)
            entries[k] = log_chain_next(&model->chain, ENTRY_COMMAND, VALUE_BYTES);
        struct log_op op = {.group = 1,
                            .entries = entries,
                            .entries_count = BATCH_ENTRIES_COUNT,
                            .hard_state = &(struct raft_hard_state){.term = model->chain.term},
                            .deletable = entry_index(entries[0]) - 1,
                            .may_sweep = may_sweep};
        cr_assert_eq(log_store_commit(fixture_store, &op, 1, &fixture_fault), TL_OK);
        for (uint32_t k = 0; k < BATCH_ENTRIES_COUNT; k++) buf_release(entries[k]);
    }
    return writes_count / commits_count;
}

Test(log_sweep, an_old_log_needs_fewer_writes_and_twice_its_space)
{
    fixture_options.retain_bytes = LOG_RETAIN_BYTES;
    fixture_reopen();
    struct log_model *model = model_create(1);
    (void)run_log(model, 10, false);
    uint64_t scattered_count = run_log(model, 2, false);

    (void)run_log(model, 6, true);
    cr_assert_lt(run_log(model, 6, true), scattered_count * 2 / 3);
    uint64_t bytes = log_store_file_bytes(fixture_store);
    cr_assert_lt(bytes, LOG_RETAIN_BYTES * 5 / 2);

    (void)run_log(model, 4, false);
    cr_assert_eq(log_store_file_bytes(fixture_store), bytes);
    fixture_reopen();
}
