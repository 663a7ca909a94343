/* source_dir.c - the data directory of a stopped node as a source.
 *
 * The head of a backup lists its groups, so all groups are replayed into temporary tables before
 * the first byte is written. Each group has a child process, so that damage which crashes LMDB
 * costs only that group. This process opens only the tables that the children have built. A salvage
 * needs no children, because it reads the damaged files without LMDB.
 *
 * --stop-before ends a group's replay before an entry that no node has survived. The result is
 * consistent with the whole logs of the other groups: a step of a transaction affects other tablets
 * only after it has been applied, so none of them depends on the entries that are left out.
 */

#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "source.h"
#include "trilith/backup/replay.h"
#include "trilith/base/current_entry.h"

#define EXIT_NOT_OURS 3 /* The same code is used by inspect and trilithd. */
#define COPY_DIR_BYTES (PATH_MAX + 16u)
/* The message about an entry that cannot be applied, with the given placeholders. */
#define ENTRY_MESSAGE(group, index)                                                       \
    "the log entry " group ":" index " cannot be applied; --stop-before " group ":" index \
    " saves the state before it"

static_assert(CLI_GROUPS_MAX == BACKUP_GROUPS_MAX, "each group can have a stop index");

/* The result of a child process, in memory that the child shares with its parent. */
struct report {
    struct replay_result result;
    bool is_finished;
    enum tl_err err;
    size_t journal_bytes; /* 0 unless the journal is complete */
    uint8_t journal[];    /* JOURNAL_BYTES_MAX bytes */
};
#define REPORT_BYTES (sizeof(struct report) + JOURNAL_BYTES_MAX)

struct rescue {
    struct data_dir *dir;
    struct temporary_folder temporary;
    struct report *report;
    struct backup_head head;
    struct backup_losses losses;
    struct buf *journals[BACKUP_GROUPS_MAX];
    raft_group group;               /* the group that is being replayed */
    const raft_index *stop_indexes; /* the first entry to leave out of each group, or 0 */
    bool has_stopped;               /* true if such entries were left out */
    bool is_salvaging;
    bool has_damage;
    bool has_genesis;
    bool is_partial; /* true if the backup lacks some of the cluster's data */
};

/* ---- temporary tables ---- */

static bool make_temporary(struct rescue *rescue)
{
    const char *base = output_file_temp_dir();
    if (temporary_folder_create(&rescue->temporary, base)) return true;
    return report_error("%s: %s; TMPDIR must name a directory for temporary tables", base,
                        strerror(errno));
}

static void copy_dir_of(const struct rescue *rescue, raft_group group,
                        char out_path[COPY_DIR_BYTES])
{
    (void)snprintf(out_path, COPY_DIR_BYTES, "%s/%" PRIu32, rescue->temporary.path, group);
}

static void remove_copy(const struct rescue *rescue, raft_group group)
{
    char path[COPY_DIR_BYTES];
    copy_dir_of(rescue, group, path);
    struct tl_fault fault;
    if (table_delete(path, &fault) != TL_OK) (void)report_fault(&fault);
}

/* ---- replaying ---- */

static void run_replay(void *context)
{
    struct rescue *rescue = context;
    struct report *report = rescue->report;
    raft_group group = rescue->group;
    char copy_dir[COPY_DIR_BYTES];
    copy_dir_of(rescue, group, copy_dir);
    raft_index stop_index = rescue->stop_indexes[group];
    report->err = rescue->is_salvaging
                      ? replay_salvage(rescue->dir, group, stop_index, copy_dir, &report->result,
                                       &rescue->losses.skipped[group])
                      : replay_group(rescue->dir, group, stop_index, copy_dir, &report->result);
    report->is_finished = true;
}

static void run_journal(void *context)
{
    struct rescue *rescue = context;
    struct report *report = rescue->report;
    struct journal journal = {};
    if (replay_read_journal(rescue->dir, rescue->group, &report->result, &journal)) {
        struct buf *encoded = journal_encode(&journal);
        TL_ASSERT(encoded->count <= JOURNAL_BYTES_MAX);
        memcpy(report->journal, encoded->data, encoded->count);
        report->journal_bytes = encoded->count;
        buf_release(encoded);
    }
    journal_clear(&journal);
}

/* Reads the journal of the group that was replayed. A failure costs no data: a restore then merely
 * knows less about the file. */
static void read_journal(struct rescue *rescue)
{
    const struct report *report = rescue->report;
    if (cli_run_child(run_journal, rescue) != 0 || report->journal_bytes == 0) return;
    rescue->journals[rescue->group] = buf_copy(bytes_make(report->journal, report->journal_bytes));
}

static void on_crash(int number)
{
    current_entry_report("trilith: " ENTRY_MESSAGE("%G", "%I") "\n");
    (void)raise(number);
}

/* Makes a salvage name the entry that crashes it, because it has no parent process to do so. */
static void catch_crashes(void)
{
    static const int signals[] = {SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTRAP};
    const struct sigaction action = {.sa_handler = on_crash, .sa_flags = (int)SA_RESETHAND};
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) (void)sigaction(signals[i], &action, NULL);
}

/* Reports that a group could not be replayed. Returns false if the whole backup must fail, and true
 * if only this group is omitted. */
static bool handle_failure(struct rescue *rescue, raft_group group, int status)
{
    const struct report *report = rescue->report;
    struct tl_fault fault = report->result.fault;
    if (!report->is_finished) {
        tl_fault_set(&fault, data_dir_path(rescue->dir), group, 0,
                     "the process that read the data has crashed (%s)",
                     WIFSIGNALED(status) ? strsignal(WTERMSIG(status)) : "exit");
    }

    /* A wrong --stop-before, an unreadable log and a failure in TMPDIR are not defects of this
     * group, so omitting the group would not help. A fault has only the end of a long path. */
    bool is_copy = strstr(fault.file, basename(rescue->temporary.path)) != NULL;
    raft_index index = report->result.applying_index;
    if (report->result.is_past_stop) return report_fault(&fault);
    rescue->has_damage |= !is_copy && index == 0;
    if (!report->result.is_log_open) return report_fault(&fault);
    if (is_copy) {
        return report_error("%s: %s; TMPDIR needs free space for a copy of the data", fault.file,
                            fault.reason);
    }

    (void)report_error("group %" PRIu32 " is left out: %s: %s", group, fault.file, fault.reason);
    if (index > 1)
        (void)report_error(ENTRY_MESSAGE("%" PRIu32, "%" PRIu64), group, index, group, index);
    rescue->is_partial = true;
    remove_copy(rescue, group);
    return true;
}

/* Says what --stop-before has left out of a group. */
static void report_stop(struct rescue *rescue, raft_group group)
{
    const struct replay_result *result = &rescue->report->result;
    raft_index first = rescue->stop_indexes[group];
    if (first == 0) return;

    if (!result->has_replica) {
        (void)report_error("group %" PRIu32
                           ": --stop-before has no effect, because the node has no replica",
                           group);
    } else if (result->last_index < first) {
        (void)report_error("group %" PRIu32
                           ": --stop-before has no effect, because the log ends at %" PRIu64,
                           group, result->last_index);
    } else {
        (void)report_error("group %" PRIu32 ": the log entries %" PRIu64 " to %" PRIu64
                           " are left out",
                           group, first, result->last_index);
        rescue->has_stopped = true;
    }
}

static void report_gaps(struct rescue *rescue, raft_group group)
{
    const struct replay_result *result = &rescue->report->result;
    if (result->cut_index != 0) {
        (void)report_error("group %" PRIu32 " is saved only up to index %" PRIu64
                           ", and later writes %s missing: %s: %s",
                           group, result->cut_index, rescue->is_salvaging ? "may be" : "are",
                           result->fault.file, result->fault.reason);
        rescue->has_damage = true;
        rescue->losses.truncated |= 1u << group;
    }

    if (result->is_restoring) {
        (void)report_error("a restore into this cluster is not complete, so "
                           "keys may be missing");
    }

    const struct key_ranges *skipped = &rescue->losses.skipped[group];
    char prefix[64];
    (void)snprintf(prefix, sizeof prefix, "trilith: %s: skipped in ", report_verb());
    backup_print_ranges(stderr, prefix, group, skipped, BACKUP_RANGES_SHOWN_MAX);

    /* An incomplete restore is not among the losses, because a row of group 0 records it. */
    rescue->head.is_partial |= skipped->count > 0 || rescue->losses.truncated != 0;
    rescue->is_partial |= skipped->count > 0 || result->cut_index != 0 || result->is_restoring;
}

static bool replay_one(struct rescue *rescue, raft_group group)
{
    char copy_dir[COPY_DIR_BYTES];
    copy_dir_of(rescue, group, copy_dir);
    if (mkdir(copy_dir, 0700) != 0) return report_errno(copy_dir);

    *rescue->report = (struct report){};
    rescue->group = group;
    int status = 0;
    if (rescue->is_salvaging) {
        run_replay(rescue);
    } else {
        status = cli_run_child(run_replay, rescue);
    }
    if (status == -1) return report_errno("a child process");
    if (cli_is_interrupted()) return false;

    /* Even a replay that has failed may have identified the cluster. */
    const struct report *report = rescue->report;
    const struct replay_result *result = &report->result;
    if (result->has_genesis && !rescue->has_genesis) {
        rescue->has_genesis = true;
        rescue->head.cluster_id = result->cluster_id;
        if (result->is_sharded) rescue->head.data_groups_count = TABLETS_COUNT;
    }
    if (result->has_replica && group > 1) rescue->head.data_groups_count = TABLETS_COUNT;

    if (!report->is_finished || report->err != TL_OK) return handle_failure(rescue, group, status);
    if (result->has_replica) rescue->head.groups |= 1u << group;
    if (result->has_replica && !rescue->is_salvaging) read_journal(rescue);
    report_stop(rescue, group);
    report_gaps(rescue, group);
    return true;
}

static bool replay_all(struct rescue *rescue)
{
    rescue->report =
        mmap(NULL, REPORT_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (rescue->report == MAP_FAILED) return report_errno("shared memory");
    bool is_ok = true;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX && is_ok; group++) {
        is_ok = replay_one(rescue, group);
    }
    (void)munmap(rescue->report, REPORT_BYTES);
    if (!is_ok || rescue->head.groups != 0) return is_ok;
    return report_error("%s: the directory has no group that can be saved",
                        data_dir_path(rescue->dir));
}

/* ---- writing ---- */

static bool write_snapshot(struct snapshot *snapshot, struct backup_output *output)
{
    for (uint32_t number = 0; number < snapshot_get_info(snapshot)->chunks_count; number++) {
        struct buf *chunk = NULL;
        struct tl_fault fault;
        if (snapshot_read(snapshot, number, 0, &chunk, &fault) != TL_OK) {
            progress_clear(&output->progress);
            return report_fault(&fault);
        }

        bool is_added = backup_output_add_local(output, buf_bytes(chunk));
        buf_release(chunk);
        if (!is_added) return false;
    }
    return true;
}

static bool write_group(const struct rescue *rescue, raft_group group, struct backup_output *output)
{
    char path[COPY_DIR_BYTES];
    copy_dir_of(rescue, group, path);
    struct table *table = NULL;
    struct snapshot *snapshot = NULL;
    struct tl_fault fault;
    enum tl_err err = replay_open_table(path, group, true, &table, &fault);
    if (err == TL_OK) err = replay_cut(table, group, &snapshot, &fault);
    if (err != TL_OK) progress_clear(&output->progress);
    bool is_ok = err == TL_OK ? write_snapshot(snapshot, output) : report_fault(&fault);
    snapshot_destroy(snapshot);
    table_close(table);
    remove_copy(rescue, group); /* The output may need the space. */
    return is_ok;
}

static bool write_all(struct rescue *rescue, struct backup_output *output)
{
    if ((rescue->is_partial || rescue->has_stopped) && !backup_output_check_new(output))
        return false;
    backup_output_begin(output, rescue->head);
    if (rescue->head.is_partial) backup_writer_set_losses(output->writer, &rescue->losses);
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++)
        backup_writer_set_journal(output->writer, group, TL_TAKE(&rescue->journals[group]));

    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        if ((rescue->head.groups >> group & 1) == 0) continue;
        if (!write_group(rescue, group, output)) return false;
    }
    return true;
}

static void suggest_salvage(const struct rescue *rescue)
{
    if (rescue->is_salvaging) return;
    (void)report_error("--salvage saves what is intact in a damaged directory");
}

/* Returns when the node has last written to its log, or 0. */
static uint64_t read_stop_time_us(const struct data_dir *dir)
{
    char path[PATH_MAX];
    struct stat status;
    (void)snprintf(path, sizeof path, "%s/log/data.mdb", data_dir_path(dir));
    if (stat(path, &status) != 0 && stat(data_dir_path(dir), &status) != 0) return 0;
    return (uint64_t)status.st_mtim.tv_sec * 1000000u + (uint64_t)status.st_mtim.tv_nsec / 1000u;
}

static bool save(struct rescue *rescue, struct backup_output *output)
{
    bool has_tablets = data_dir_has_tablets(data_dir_path(rescue->dir));
    rescue->head = (struct backup_head){.data_groups_count = has_tablets ? TABLETS_COUNT : 1,
                                        .has_journals = true};
    /* A restore recognizes its sources by their heads. To be repeatable, it needs the same head for
     * as long as the directory is unchanged. */
    if (output->is_temporary) rescue->head.time_us = read_stop_time_us(rescue->dir);

    if (rescue->is_salvaging) catch_crashes();
    bool is_ok = make_temporary(rescue);
    if (is_ok) {
        is_ok = replay_all(rescue) && write_all(rescue, output);
        temporary_folder_remove(&rescue->temporary);
    }

    if (rescue->has_damage) suggest_salvage(rescue);
    backup_losses_clear(&rescue->losses);
    for (size_t i = 0; i < BACKUP_GROUPS_MAX; i++) buf_release(rescue->journals[i]);
    return is_ok;
}

/* Opens and locks the directory, and returns an exit code. */
static int open_dir(struct rescue *rescue, const char *path)
{
    struct tl_fault fault, identity = {.group = UINT32_MAX};
    enum tl_err err =
        data_dir_open_to_read(path, rescue->is_salvaging ? &identity : NULL, &rescue->dir, &fault);
    if (identity.reason[0] != '\0')
        (void)report_error("%s is ignored: %s", identity.file, identity.reason);
    if (err == TL_OK) return TRILITH_OK;

    (void)report_fault(&fault);
    if (err == TL_ERR_CORRUPT) suggest_salvage(rescue);
    bool is_foreign = err == TL_ERR_IN_USE || err == TL_ERR_FOREIGN || err == TL_ERR_NOT_FOUND ||
                      err == TL_ERR_NEWER_FORMAT || err == TL_ERR_OLDER_FORMAT;
    return is_foreign ? EXIT_NOT_OURS : TRILITH_ERROR;
}

int source_dir_save(struct cli *cli, struct source *source, struct backup_output *output)
{
    const struct cli_sources *options = &cli->options->sources;
    struct rescue rescue = {.dir = source->locked_dir,
                            .stop_indexes = options->stop_indexes,
                            .is_salvaging = options->is_salvaging};
    int code = rescue.dir != NULL ? TRILITH_OK : open_dir(&rescue, source->name);
    if (code != TRILITH_OK) return code;

    source->is_secured = data_dir_is_secured(data_dir_path(rescue.dir));
    bool is_ok = save(&rescue, output);
    if (source->locked_dir == NULL) data_dir_close(rescue.dir);
    source->is_partial = rescue.is_partial;
    return is_ok ? TRILITH_OK : TRILITH_ERROR;
}
