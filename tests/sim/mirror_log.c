/* mirror_log.c - compares the real LMDB log store with the simulated, in-memory log store.
 *
 * In this file, the names of log_store.h refer to the LMDB store (see mirror_store.h).
 *
 * The simulated store measures its retention in bytes and the LMDB store in pages, so they would
 * delete different entries. The LMDB store therefore has no retention of its own, and may delete
 * only entries that the simulated store has deleted.
 */

#include "mirror_store.h" /* included first, because it renames declarations of the other headers */

#include "mirror_log.h"

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "src/store/log/log_store_internal.h"
#include "tests/lib/tmpdir.h"

#define MAP_BYTES (256u * 1024u * 1024u)

struct mirror_log {
    const struct mem_disk *disk;
    struct log_store *store; /* the real LMDB log store; NULL while it is closed */
    struct log_reader *reader;
};

static struct mirror_run {
    /* True if the run compares simulated logs with LMDB logs, and has found no difference. */
    bool is_active;
    struct mirror_options options;
    struct prng prng;
    char dir[TMPDIR_PATH_BYTES_MAX]; /* the temporary directory that holds the LMDB logs */
    struct mirror_log mirrors[MEM_DISKS_MAX];
    uint32_t mirrors_count;
    const struct mem_disk *committing; /* the disk whose LMDB log is in a commit, or NULL */
} run;

void mirror_logs_begin(const struct mirror_options *options)
{
    TL_ASSERT(run.dir[0] == '\0');
    run = (struct mirror_run){.is_active = true, .options = *options};
    prng_init(&run.prng, options->seed);
    tmpdir_create(run.dir);
    options->counters->mirrored_runs++;
}

void mirror_logs_end(void)
{
    if (run.dir[0] != '\0') tmpdir_destroy(run.dir);
    run = (struct mirror_run){};
}

static bool is_in_use(const struct mirror_log *mirror)
{
    return mirror != NULL && run.is_active;
}

[[gnu::format(printf, 2, 3)]] static void report(const struct mirror_log *mirror,
                                                 const char *format, ...)
{
    if (!run.is_active) return;
    run.is_active = false;
    char text[400];
    int count = snprintf(text, sizeof text, "the LMDB log of %s ", mirror->disk->path);
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text + count, sizeof text - (size_t)count, format, args);
    va_end(args);
    run.options.on_difference(run.options.context, text);
}

/* Reports an error of the LMDB log. The text omits the file's random path, so that runs stay
 * reproducible. */
static void report_error(const struct mirror_log *mirror, const char *call, enum tl_err err,
                         const struct tl_fault *fault)
{
    report(mirror, "fails in %s: %s: %s (group %" PRId32 ", index %" PRIu64 ")", call,
           tl_err_name(err), fault->reason, (int32_t)fault->group, fault->index);
}

/* Returns the index of the group's first entry in the tail (the database of recent entries that all
 * groups share), or UINT64_MAX if there is none. */
static raft_index first_in_tail(const struct mirror_log *mirror, raft_group group)
{
    const struct log_group *found = log_store_find(mirror->store, group);
    if (found == NULL || found->durable.tail_count == 0) return UINT64_MAX;
    return log_state_last_drained(&found->durable) + 1;
}

/* ---- comparing simulated logs with real LMDB logs ---- */

/* Compares the states of the simulated log and the LMDB log. Returns the name of the first field
 * that differs, or NULL. */
static const char *find_difference(const struct log_group_info *info, const struct mem_log *log)
{
    if (info->exists != log->exists) return "existence";
    if (info->joined != log->joined) return "replica";
    if (info->has_destroyed != log->has_destroyed || info->destroyed != log->destroyed) {
        return "destroyed replica";
    }
    if (info->table_number != log->table_number) return "table number";
    if (info->hard_state.term != log->hard_state.term ||
        info->hard_state.vote != log->hard_state.vote ||
        info->hard_state.commit != log->hard_state.commit) {
        return "hard state";
    }
    if (info->base.index > log->base.index) return "base";
    if (info->base.index == log->base.index &&
        (info->base.term != log->base.term || info->base.time_us != log->base.time_us ||
         !hash_equal(info->base.hash, log->base.hash))) {
        return "base";
    }
    if (info->last_index != log->last) return "last index";
    raft_index conf_index = TL_MAX(log->conf_index, log->base_conf_index);
    if (info->conf_index != conf_index ||
        (info->conf != NULL && !bytes_equal(buf_bytes(info->conf), mem_log_conf(log)))) {
        return "configuration";
    }
    return NULL;
}

void mirror_log_compare_state(struct mirror_log *mirror, raft_group group)
{
    if (!is_in_use(mirror)) return;
    struct log_group_info info;
    struct tl_fault fault = {};
    enum tl_err err = log_store_recover(mirror->store, group, &info, &fault);
    if (err != TL_OK) {
        report_error(mirror, "log_store_recover", err, &fault);
        return;
    }
    const char *field = find_difference(&info, &mirror->disk->logs[group]);
    if (field != NULL) report(mirror, "differs in the %s of group %" PRIu32, field, group);
    buf_release(info.conf);
}

/* Returns the chain hash of the entry that precedes the given entry in the simulated log. */
static struct hash128 hash_before(const struct mem_log *log, raft_index index)
{
    const struct buf *previous = mem_log_entry(log, index - 1);
    return previous != NULL ? entry_hash(previous) : log->base.hash;
}

static void compare_read(struct mirror_log *mirror, const struct mirror_read *read,
                         uint32_t expected_count)
{
    const struct mem_log *log = &mirror->disk->logs[read->group];
    struct buf **entries = calloc(read->entries_max, sizeof(struct buf *));
    TL_ASSERT(entries != NULL);
    uint32_t count = 0;
    struct tl_fault fault = {};
    enum tl_err err = log_reader_read(mirror->reader, read->group, read->first, read->last,
                                      read->entries_max, read->bytes_max, entries, &count, &fault);
    if (err != TL_OK) {
        report_error(mirror, "log_reader_read", err, &fault);
    } else if (count != expected_count) {
        report(mirror, "returns %u entries instead of %u (group %" PRIu32 ", index %" PRIu64 ")",
               count, expected_count, read->group, read->first);
    } else if (count > 0 && !hash_equal(log_reader_previous_hash(mirror->reader),
                                        hash_before(log, read->first))) {
        report(mirror, "differs in the hash before entry %" PRIu64 " of group %" PRIu32,
               read->first, read->group);
    }
    for (uint32_t i = 0; i < count; i++) {
        const struct buf *expected = mem_log_entry(log, read->first + i);
        if (expected == NULL || !bytes_equal(buf_bytes(entries[i]), buf_bytes(expected))) {
            report(mirror, "differs in entry %" PRIu64 " of group %" PRIu32, read->first + i,
                   read->group);
        }
        buf_release(entries[i]);
    }
    free(entries);
}

void mirror_log_compare_read(struct mirror_log *mirror, const struct mirror_read *read,
                             uint32_t count)
{
    if (!is_in_use(mirror)) return;
    compare_read(mirror, read, count);
    if (count > 0 && read->first + count > first_in_tail(mirror, read->group)) {
        run.options.counters->tail_reads++;
    }
}

void mirror_log_compare_entries(struct mirror_log *mirror, raft_group group)
{
    if (!is_in_use(mirror)) return;
    const struct mem_log *log = &mirror->disk->logs[group];
    uint32_t count = (uint32_t)(log->last - log->base.index);
    /* Ask for one entry more than the simulated log has, to check that the LMDB log ends there
     * too. */
    const struct mirror_read read = {.group = group,
                                     .first = log->base.index + 1,
                                     .last = log->last + 1,
                                     .entries_max = count + 1,
                                     .bytes_max = SIZE_MAX};
    compare_read(mirror, &read, count);
    struct tl_fault fault = {};
    enum tl_err err = log_reader_verify(mirror->reader, group, NULL, NULL, &fault);
    if (err != TL_OK) report_error(mirror, "log_reader_verify", err, &fault);
}

static void compare_all(struct mirror_log *mirror)
{
    for (raft_group group = 0; group < MEM_DISK_GROUPS_MAX; group++) {
        mirror_log_compare_state(mirror, group);
        mirror_log_compare_entries(mirror, group);
    }
}

/* ---- opening and closing ---- */

struct mirror_log *mirror_log_open(const struct mem_disk *disk)
{
    if (!run.is_active) return NULL;
    uint32_t number = 0;
    while (number < run.mirrors_count && run.mirrors[number].disk != disk) number++;
    char dir[TMPDIR_PATH_BYTES_MAX + 16];
    (void)snprintf(dir, sizeof dir, "%s/%" PRIu32, run.dir, number);
    if (number == run.mirrors_count) {
        TL_ASSERT(number < MEM_DISKS_MAX);
        run.mirrors[run.mirrors_count++].disk = disk;
        int rc = mkdir(dir, 0700);
        TL_ASSERT(rc == 0);
    }
    struct mirror_log *mirror = &run.mirrors[number];
    TL_ASSERT(mirror->store == NULL);
    const struct log_store_options options = {.dir = dir,
                                              .map_bytes = MAP_BYTES,
                                              .tail_bytes = run.options.tail_bytes,
                                              .seed = prng_next(&run.prng)};
    struct tl_fault fault = {};
    enum tl_err err = log_store_open(&options, &mirror->store, &fault);
    if (err == TL_OK) err = log_reader_create(mirror->store, &mirror->reader);
    if (err != TL_OK) {
        report_error(mirror, "log_store_open", err, &fault);
        return mirror;
    }
    if (mirror->store->tail.records_count > 0) run.options.counters->tail_opens++;
    compare_all(mirror);
    return mirror;
}

void mirror_log_close(struct mirror_log *mirror)
{
    if (mirror == NULL) return;
    /* Do not compare a log whose commit has failed: its state is undefined until it is reopened. */
    if (is_in_use(mirror) && mirror->store->latched == TL_OK) compare_all(mirror);
    log_reader_destroy(TL_TAKE(&mirror->reader));
    log_store_close(TL_TAKE(&mirror->store));
}

/* ---- repeating commits on the real LMDB log ---- */

bool mirror_is_drain_point(const char *name)
{
    return strncmp(name, "drain-", strlen("drain-")) == 0;
}

void mirror_store_crash_point(const char *name)
{
    if (crash_point_hook != NULL && mirror_is_drain_point(name)) crash_point_hook(name);
}

int mirror_store_txn_commit(MDB_txn *txn)
{
    if (run.committing == NULL || !run.committing->is_cut_off) return (mdb_txn_commit)(txn);
    mdb_txn_abort(txn);
    return EIO;
}

/* Updates the coverage counters for the tail, the database of recent log entries that all groups
 * share. The group's entries from `tail_first` on were in the tail before this operation. */
static void count_op(const struct mirror_log *mirror, const struct log_op *op,
                     raft_index tail_first)
{
    if (op->outbox != NULL) return;
    struct sim_counters *counters = run.options.counters;
    const struct log_group *group = log_store_find(mirror->store, op->group);
    counters->tail_appends += TL_MIN(op->entries_count, group->durable.tail_count);
    if (tail_first == UINT64_MAX) return;
    counters->tail_truncations +=
        op->truncate_from > 0 && op->truncate_from <= mirror->disk->logs[op->group].last;
    counters->tail_installs += op->install != NULL;
    counters->tail_destructions += op->replica == LOG_REPLICA_DESTROYED;
    counters->tail_deletions += op->install == NULL && op->out_base.index >= tail_first;
}

bool mirror_log_commit(struct mirror_log *mirror, const struct log_op *ops, uint32_t ops_count)
{
    if (!is_in_use(mirror)) return true;
    raft_index tail_firsts[LOG_STORE_GROUPS_MAX];
    struct log_op copies[LOG_STORE_GROUPS_MAX];
    TL_ASSERT(ops_count <= TL_COUNT_OF(copies));
    for (uint32_t i = 0; i < ops_count; i++) {
        tail_firsts[i] = first_in_tail(mirror, ops[i].group);
        copies[i] = ops[i];
        copies[i].damaged_index = 0;
        copies[i].deletable = TL_MIN(ops[i].deletable, mirror->disk->logs[ops[i].group].base.index);
    }
    uint64_t drains_count = mirror->store->tail.drains_count;
    struct tl_fault fault = {};
    run.committing = mirror->disk;
    enum tl_err err = log_store_commit(mirror->store, copies, ops_count, &fault);
    run.committing = NULL;
    if (err != TL_OK && mirror->disk->is_cut_off) return false;
    if (err != TL_OK) {
        report_error(mirror, "log_store_commit", err, &fault);
        return true;
    }
    run.options.counters->tail_drains += mirror->store->tail.drains_count - drains_count;
    for (uint32_t i = 0; i < ops_count; i++) count_op(mirror, &copies[i], tail_firsts[i]);
    return true;
}
