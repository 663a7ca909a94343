/* Tests of commits with a redo record: which commits have a record, and what each reader of the log
 * finds after a crash. The variables REDO_SEED and REDO_CRASHES change the random test. */

#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "log_store_fixture.h"
#include "sector_disk.h"
#include "tests/lib/unit.h"
#include "trilith/base/codec.h"
#include "trilith/store/log_rebuild.h"
#include "trilith/store/salvage.h"
#include "trilith/wire/formats.h"

#define GROUPS_COUNT 4u /* Group 0 does not use the tail. */
#define OP_ENTRIES_MAX 3u
#define KEPT_COUNT 12u /* the number of entries that a deletion leaves */

/* The layout of FORMAT.md. */
#define PAGE_BYTES 4096u
#define SECTOR_BYTES 512u
#define RECORD_HEADER_BYTES 20u
#define PAYLOAD_BYTES_MAX (PAGE_BYTES - SECTOR_BYTES - RECORD_HEADER_BYTES - 1 - ENTRY_HEADER_BYTES)

/* The expected state of all logs. The chain hash of a last entry covers the earlier entries. */
struct logs {
    struct log {
        struct raft_hard_state hard_state;
        struct raft_base base;
        raft_index conf_index;
        struct log_chain end;
        struct log_chain before_last_op;
    } of[GROUPS_COUNT];
};

static struct logs acknowledged;
static struct logs pending; /* the state after the running commit */
static struct log_op ops[GROUPS_COUNT];
static struct buf *entries[GROUPS_COUNT][OP_ENTRIES_MAX];
static uint32_t ops_count;
static char path[PATH_MAX];
static struct prng prng;
static char context[64]; /* the seed and the round, for messages */

/* ---- commits ---- */

static struct log_op *add_op(raft_group group)
{
    pending.of[group].before_last_op = pending.of[group].end;
    ops[ops_count] = (struct log_op){.group = group,
                                     .formats = FORMATS_REDO,
                                     .entries = entries[group],
                                     .may_use_tail = group > 0};
    return &ops[ops_count++];
}

static struct log_op *add_entry(struct log_op *op, enum entry_type type, size_t payload_bytes)
{
    struct log *log = &pending.of[op->group];
    entries[op->group][op->entries_count++] = log_chain_next(&log->end, type, payload_bytes);
    if (type == ENTRY_CONF) log->conf_index = log->end.last_index;
    return op;
}

static struct log_op *add_append(raft_group group, size_t payload_bytes)
{
    return add_entry(add_op(group), ENTRY_COMMAND, payload_bytes);
}

static void add_vote(struct log_op *op)
{
    struct log *log = &pending.of[op->group];
    log->hard_state.vote = log->end.term = ++log->hard_state.term;
    op->hard_state = &log->hard_state;
}

/* Commits the ops that have been added. */
static enum tl_err try_commit(void)
{
    enum tl_err err = log_store_commit(fixture_store, ops, ops_count, &fixture_fault);
    for (; ops_count > 0; ops_count--) {
        const struct log_op *op = &ops[ops_count - 1];
        if (op->out_base.index > 0) pending.of[op->group].base = op->out_base;
        for (uint32_t i = 0; i < op->entries_count; i++) buf_release(op->entries[i]);
    }
    return err;
}

/* Commits the ops, and returns the number of flushes. */
static uint32_t commit(void)
{
    (void)sector_disk_count_flushes();
    cr_assert_eq(try_commit(), TL_OK, "%s", fixture_fault.reason);
    acknowledged = pending;
    return sector_disk_count_flushes();
}

static void setup(void)
{
    fixture_setup();
    (void)snprintf(path, sizeof path, "%s/data.mdb", fixture_dir);
    fixture_options.tail_bytes = 32 * 1024;
    fixture_options.retain_bytes = 0;
    fixture_reopen();

    for (raft_group group = 0; group < GROUPS_COUNT; group++) {
        pending.of[group].end = log_chain_make(group, 1);
        add_vote(add_entry(add_op(group), ENTRY_CONF, 50));
    }
    cr_assert_eq(commit(), 2);
}

TestSuite(log_redo, .init = setup, .fini = fixture_teardown, .timeout = 3600);

/* ---- readers ---- */

static bool has_log(struct log_store *store, struct log_reader *reader, const struct log *log)
{
    raft_group group = log->end.group;
    struct log_group_info info;
    enum tl_err err = log_store_recover(store, group, &info, &fixture_fault);
    if (err == TL_OK) err = log_reader_verify(reader, group, NULL, NULL, &fixture_fault);
    cr_assert_eq(err, TL_OK, "%s%s", context, fixture_fault.reason);
    buf_release(info.conf);

    struct buf *last;
    uint32_t count;
    err = log_reader_read(reader, group, info.last_index, UINT64_MAX, 1, 1, &last, &count, NULL);
    cr_assert(err == TL_OK && count == 1, "%s", context);
    struct hash128 hash = entry_hash(last);
    buf_release(last);

    return hash_equal(hash, log->end.hash) && info.base.index == log->base.index &&
           info.conf_index == log->conf_index && info.hard_state.term == log->hard_state.term &&
           info.hard_state.vote == log->hard_state.vote;
}

static bool has_logs(struct log_store *store, const struct logs *logs)
{
    struct log_reader *reader;
    cr_assert_eq(log_reader_create(store, &reader), TL_OK);
    bool is_equal = true;
    for (uint32_t i = 0; i < GROUPS_COUNT; i++) is_equal &= has_log(store, reader, &logs->of[i]);
    log_reader_destroy(reader);
    return is_equal;
}

/* Returns the state that a read-only store and a salvage find in a directory. */
static const struct logs *inspect(const char *dir, bool is_salvaging)
{
    const struct log_store_options options = {.dir = dir,
                                              .map_bytes = FIXTURE_MAP_BYTES,
                                              .is_read_only = true,
                                              .is_salvaging = is_salvaging};
    struct log_store *store;
    cr_assert_eq(log_store_open(&options, &store, &fixture_fault), TL_OK, "%s%s", context,
                 fixture_fault.reason);
    const struct logs *found = has_logs(store, &acknowledged) ? &acknowledged : &pending;
    cr_assert(found == &acknowledged || has_logs(store, found), "%sthe log is neither old nor new",
              context);
    log_store_close(store);

    for (raft_group group = 0; group < GROUPS_COUNT; group++) {
        const struct log *log = &found->of[group];
        struct log_salvage salvage = {
            .group = group, .index = log->base.index, .hash = log->base.hash};
        log_salvage(dir, &salvage);
        cr_assert(salvage.defect == NULL && hash_equal(salvage.hash, log->end.hash),
                  "%sthe salvage ends elsewhere", context);
    }
    return found;
}

static bool get_empty_table(void *unused, raft_group group, uint64_t number, struct raft_base *out)
{
    (void)unused;
    (void)group;
    (void)number;
    *out = (struct raft_base){};
    return true;
}

static enum tl_err rebuild(const char *dir)
{
    struct log_rebuild job = {.options = fixture_options, .get_flushed = get_empty_table};
    job.options.dir = dir;
    return log_rebuild_run(&job, &fixture_fault);
}

/* Returns the state after a rebuild, which takes place in another directory. */
static const struct logs *inspect_rebuilt(void)
{
    char dir[TMPDIR_PATH_BYTES_MAX];
    char other_path[PATH_MAX];
    tmpdir_create(dir);
    (void)snprintf(other_path, sizeof other_path, "%s/data.mdb", dir);
    cr_assert_eq(link(path, other_path), 0);

    cr_assert_eq(rebuild(dir), TL_OK, "%s%s", context, fixture_fault.reason);
    const struct logs *found = inspect(dir, false);
    tmpdir_destroy(dir);
    return found;
}

/* ---- random crashes ---- */

static bool one_in(uint64_t count)
{
    return prng_below(&prng, count) == 0;
}

static void add_random_op(raft_group group)
{
    struct log *log = &pending.of[group];
    bool truncates = one_in(16) && log->conf_index <= log->before_last_op.last_index;
    if (truncates) log->end = log->before_last_op;

    struct log_op *op = add_op(group);
    if (truncates) op->truncate_from = log->end.last_index + 1;
    if (one_in(16)) add_vote(op);
    if (log->end.last_index > log->base.index + 2 * KEPT_COUNT)
        op->deletable = log->end.last_index - KEPT_COUNT;
    for (uint64_t count = prng_below(&prng, OP_ENTRIES_MAX + 1); count > 0; count--) {
        size_t payload_bytes = 8 + prng_below(&prng, one_in(16) ? 3600 : 800);
        add_entry(op, one_in(32) ? ENTRY_CONF : ENTRY_COMMAND, payload_bytes);
    }
}

static void commit_until_crash(void)
{
    while (!sector_disk_has_crashed()) {
        raft_group group = (raft_group)prng_below(&prng, GROUPS_COUNT);
        add_random_op(group);
        if (one_in(3)) add_random_op((group + 1) % GROUPS_COUNT);
        enum tl_err err = try_commit();
        cr_assert(err == TL_OK || err == TL_ERR_IO, "%s%s", context, fixture_fault.reason);
        if (err != TL_OK || sector_disk_has_crashed()) return;

        acknowledged = pending;
        if (one_in(8) && log_store_flush_meta(fixture_store, NULL) != TL_OK) return;
    }
}

static unsigned long number_from(const char *variable, unsigned long fallback)
{
    const char *text = getenv(variable);
    return text != NULL ? strtoul(text, NULL, 10) : fallback;
}

Test(log_redo, every_reader_finds_the_acknowledged_state_after_any_crash)
{
    unsigned long seed = number_from("REDO_SEED", 1);
    unsigned long crashes_count = number_from("REDO_CRASHES", UNIT_SIZE(2000, 300));
    prng_init(&prng, seed);
    log_store_close(TL_TAKE(&fixture_store));
    cr_assert_eq(truncate(path, SECTOR_DISK_BYTES), 0);
    sector_disk_attach(path, &prng);

    for (unsigned long round = 0; round < crashes_count; round++) {
        (void)snprintf(context, sizeof context, "REDO_SEED=%lu, crash %lu: ", seed, round);
        const struct logs *found = inspect(fixture_dir, one_in(2));
        if (one_in(8)) cr_assert(inspect_rebuilt() == found, "%s", context);

        /* After a complete recovery, the outcome of the interrupted commit must not change. */
        fixture_options.seed = prng_next(&prng);
        enum tl_err err = fixture_try_open();
        cr_assert(err == TL_OK || err == TL_ERR_IO, "%s%s", context, fixture_fault.reason);
        if (err == TL_OK && !sector_disk_has_crashed()) {
            cr_assert(has_logs(fixture_store, found), "%sthe recovery finds another log", context);
            const struct logs recovered = *found;
            acknowledged = pending = recovered;
            commit_until_crash();
        }
        log_store_close(TL_TAKE(&fixture_store));
        sector_disk_restart();
    }
}

/* ---- the number of flushes ---- */

Test(log_redo, only_small_appends_have_one_flush)
{
    add_append(0, 100);
    add_entry(add_append(1, 100), ENTRY_NOOP, 0);
    cr_assert_eq(commit(), 1);
    for (uint32_t i = 0; i < 8; i++) {
        add_append(0, PAYLOAD_BYTES_MAX);
        cr_assert_eq(commit(), 1);
    }

    add_append(0, PAYLOAD_BYTES_MAX + 1);
    cr_assert_eq(commit(), 2);
    add_append(0, 100)->formats = FORMATS_REDO - 1;
    cr_assert_eq(commit(), 2);
    add_vote(add_append(0, 100));
    cr_assert_eq(commit(), 2);
    add_entry(add_op(0), ENTRY_CONF, 50);
    cr_assert_eq(commit(), 2);
    add_append(0, 100)->deletable = 2;
    cr_assert_eq(commit(), 2);
    add_append(1, LOG_TAIL_ENTRY_BYTES_MAX); /* This entry drains the tail. */
    cr_assert_eq(commit(), 2);

    add_append(0, 100);
    ops[ops_count++] =
        (struct log_op){.group = 1, .replica = LOG_REPLICA_NEW_TABLE, .table_number = 1};
    cr_assert_eq(commit(), 2);
    add_append(0, 100);
    ops[ops_count++] = (struct log_op){.group = GROUPS_COUNT};
    cr_assert_eq(commit(), 2);
}

Test(log_redo, a_commit_without_changes_flushes_the_meta_page_once)
{
    add_append(0, 100);
    cr_assert_eq(commit(), 1);
    for (uint32_t i = 0; i < 2; i++) {
        cr_assert_eq(log_store_has_unflushed_meta(fixture_store), i == 0);
        add_op(0);
        cr_assert_eq(commit(), i == 0);
    }
}

Test(log_redo, a_failed_flush_of_the_meta_page_latches_the_store)
{
    add_append(0, 100);
    cr_assert_eq(commit(), 1);
    sector_disk_fail_flush();
    cr_assert_eq(log_store_flush_meta(fixture_store, &fixture_fault), TL_ERR_IO);
    add_append(0, 100);
    cr_assert_eq(try_commit(), TL_ERR_IO);
}

Test(log_redo, a_failed_write_of_the_meta_page_is_no_damage)
{
    /* In a new file, the roots of this commit are beyond the last page of the older version. */
    add_entry(add_op(0), ENTRY_CONF, 50);
    sector_disk_fail_synced_write();
    cr_assert_eq(try_commit(), TL_ERR_IO);
    log_store_close(TL_TAKE(&fixture_store));

    cr_assert(inspect(fixture_dir, false) == &acknowledged && inspect_rebuilt() == &acknowledged);
    fixture_open();
    cr_assert(has_logs(fixture_store, &acknowledged));
}

/* ---- chosen states of the meta pages ---- */

static uint8_t metas[2][PAGE_BYTES];

static void read_metas(uint8_t out_pages[2][PAGE_BYTES])
{
    int fd = open(path, O_RDONLY);
    cr_assert_eq(read(fd, out_pages, sizeof metas), (ssize_t)sizeof metas);
    cr_assert_eq(close(fd), 0);
}

static void write_metas(void)
{
    int fd = open(path, O_WRONLY);
    cr_assert_eq(write(fd, metas, sizeof metas), (ssize_t)sizeof metas);
    cr_assert_eq(close(fd), 0);
}

/* Commits the ops. If the commit has a redo record, undoes the write of its meta page, and returns
 * the record in `metas`. */
static uint8_t *commit_and_lose_meta(void)
{
    uint8_t before[2][PAGE_BYTES];
    read_metas(before);
    if (commit() != 1) return NULL;

    read_metas(metas);
    bool lost = memcmp(metas[1], before[1], SECTOR_BYTES) != 0;
    memcpy(metas[lost], before[lost], SECTOR_BYTES);
    write_metas();
    return metas[!lost] + SECTOR_BYTES;
}

Test(log_redo, a_meta_page_that_the_kernel_has_discarded_fails_the_next_commit)
{
    add_append(0, 100);
    cr_assert_not_null(commit_and_lose_meta());
    add_append(1, 100);
    cr_assert_eq(try_commit(), TL_ERR_IO);
    fixture_reopen();
    cr_assert(has_logs(fixture_store, &acknowledged));
}

Test(log_redo, a_record_that_a_recovery_has_not_used_stays_unused)
{
    uint8_t before[2][PAGE_BYTES];
    read_metas(before);
    add_append(0, 100);
    cr_assert_eq(commit(), 1);
    const struct logs recovered = acknowledged;
    add_append(0, 100);
    cr_assert_eq(commit(), 1);

    /* The power has failed during the second flush, which has written only the record. */
    read_metas(metas);
    for (int i = 0; i < 2; i++) memcpy(metas[i], before[i], SECTOR_BYTES);
    write_metas();
    for (int i = 0; i < 2; i++) {
        fixture_reopen();
        cr_assert(has_logs(fixture_store, &recovered));
    }
}

Test(log_redo, a_later_record_cannot_complete_a_torn_record)
{
    const struct logs before = acknowledged;
    add_append(0, 1500);
    uint8_t *sector = commit_and_lose_meta() + SECTOR_BYTES;
    uint8_t intact[SECTOR_BYTES];
    memcpy(intact, sector, SECTOR_BYTES);
    memset(sector, 0xee, SECTOR_BYTES);
    write_metas();
    fixture_reopen();
    cr_assert(has_logs(fixture_store, &before));

    read_metas(metas);
    memcpy(sector, intact, SECTOR_BYTES);
    write_metas();
    fixture_reopen();
    cr_assert(has_logs(fixture_store, &before));
}

static void seal(uint8_t *record)
{
    put_u64(record, hash_checksum(bytes_make(record + 8, get_u32(record + 16) - 8)));
    write_metas();
}

static void assert_damaged(void)
{
    for (int i = 0; i < 2; i++) {
        fixture_options.is_read_only = i == 0;
        cr_assert_eq(fixture_try_open(), TL_ERR_CORRUPT, "%s", context);
    }
    cr_assert_eq(rebuild(fixture_dir), TL_ERR_CORRUPT, "%s", context);
}

static void assert_readable_up_to(raft_index last)
{
    fixture_options.is_read_only = fixture_options.is_salvaging = true;
    fixture_open();
    uint32_t count;
    cr_assert(fixture_read(1, 1, last, &count) == TL_OK && count == last, "%s", context);
    cr_assert_eq(fixture_read(1, 1, last + 1, &count), TL_ERR_CORRUPT, "%s", context);
    log_store_close(TL_TAKE(&fixture_store));
    fixture_options.is_salvaging = false;
}

Test(log_redo, an_intact_record_that_does_not_continue_its_log_is_damage)
{
    struct log_op *op = add_op(1);
    add_vote(op);
    add_entry(op, ENTRY_NOOP, 0);
    cr_assert_eq(commit(), 2);

    struct log_chain chain = pending.of[1].end;
    add_append(1, 8);
    uint8_t *record = commit_and_lose_meta();
    log_store_close(TL_TAKE(&fixture_store));
    for (size_t at = RECORD_HEADER_BYTES; at < get_u32(record + 16); at++) {
        (void)snprintf(context, sizeof context, "byte %zu", at);
        record[at] ^= 2;
        seal(record);
        assert_damaged();
        assert_readable_up_to(chain.last_index);
        record[at] ^= 2;
    }

    /* These entries have valid hashes. */
    struct log_chain chains[] = {chain, chain};
    chains[0].term++;
    chains[1].term--;
    for (size_t i = 0; i < TL_COUNT_OF(chains); i++) {
        (void)snprintf(context, sizeof context, "chain %zu", i);
        struct buf *entry = log_chain_next(&chains[i], ENTRY_COMMAND, 8);
        memcpy(record + RECORD_HEADER_BYTES + 1, entry->data, entry->count);
        buf_release(entry);
        seal(record);
        assert_damaged();
    }
}

/* ---- a full disk ---- */

static void set_disk_full(bool is_full)
{
    struct stat status;
    struct rlimit limit;
    cr_assert(stat(path, &status) == 0 && getrlimit(RLIMIT_FSIZE, &limit) == 0);
    limit.rlim_cur = is_full ? (rlim_t)status.st_size : limit.rlim_max;
    cr_assert(signal(SIGXFSZ, SIG_IGN) != SIG_ERR && setrlimit(RLIMIT_FSIZE, &limit) == 0);
}

Test(log_redo, a_recovery_needs_no_free_space)
{
    for (uint32_t i = 0; i < 300; i++) {
        for (raft_group group = 0; group < GROUPS_COUNT; group++)
            add_append(group, 8 + i * 37 % 700);
        (void)commit_and_lose_meta();

        set_disk_full(true);
        fixture_options.seed = i; /* The tail may now be above its limit. */
        fixture_reopen();
        set_disk_full(false);
    }
    cr_assert(has_logs(fixture_store, &acknowledged));
}

Test(log_redo, a_commit_that_has_found_no_space_does_not_prevent_a_start)
{
    set_disk_full(true);
    do {
        acknowledged = pending;
        add_append(0, 3000);
    } while (try_commit() == TL_OK);
    fixture_reopen();
    cr_assert(has_logs(fixture_store, &acknowledged));
    set_disk_full(false);
}
