/* inspect.c - shows the contents of a stopped node's data directory, and checks all its data for
 * damage.
 *
 * It writes nothing. Damage is reported by file, group and index, and does not end the check.
 *
 * LMDB may crash on a damaged page, so each check runs in a child process, which writes its results
 * into shared memory. The keys of a damaged table are then found without LMDB.
 */

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "../common/report.h"
#include "backup.h"
#include "trilith/base/alloc.h"
#include "trilith/backup/replay.h"
#include "trilith/store/file_check.h"
#include "trilith/store/log_store.h"
#include "trilith/store/salvage.h"
#include "trilith/store/table.h"
#include "trilith/wire/placement.h"

#define EXIT_NOT_OURS 3 /* in use, or not a data directory; the same code as trilithd's */
#define MAP_BYTES ((size_t)1 << 30) /* LMDB enlarges the map to the size of the file */
#define PATH_BYTES 4096u
#define DAMAGES_MAX 64u

/* The data of one group. */
struct group_report {
    raft_group group;
    struct log_group_info info; /* the log's metadata; `conf` is NULL */
    raft_term last_term;
    struct hash128 last_hash;
    uint64_t log_bytes;
    bool has_table;
    char table_dir[PATH_BYTES];
    struct group_state state;
    struct table_totals totals;
    bool has_log; /* true if `info` is valid */
    struct key_ranges lost;
};

struct inspect {
    enum cli_format format;
    struct data_dir *dir;
    char log_dir[PATH_BYTES];
    struct log_store *log;
    struct log_reader *reader;
    struct store_id cluster_id;
    bool has_identity; /* false if the file `identity` is damaged */
    bool has_cluster_id;
    bool is_refused;
    bool is_diverged;
    raft_group diverged_group;
    raft_index diverged_index;
    uint32_t groups_count;
    struct group_report groups[LOG_STORE_GROUPS_MAX];
    /* The check that a child runs, and its group or NULL. */
    void (*check)(struct inspect *inspect, struct group_report *report);
    struct group_report *checked;
    uint32_t damages_count; /* the total; only the first DAMAGES_MAX are kept */
    struct tl_fault damages[DAMAGES_MAX];
};

static void add_damage(struct inspect *inspect, const struct tl_fault *fault)
{
    if (inspect->damages_count < DAMAGES_MAX) inspect->damages[inspect->damages_count] = *fault;
    inspect->damages_count++;
}

/* ---- progress ---- */

/* Prints a one-line result, which replaces the progress bar on a terminal. */
static void progress_end(const struct progress *progress, uint64_t count, const char *unit,
                         enum tl_err err)
{
    progress_clear(progress);
    if (err == TL_OK) {
        (void)fprintf(stderr, "%s: %" PRIu64 " %s, ok\n", progress->what, count, unit);
    } else {
        (void)fprintf(stderr, "%s: DAMAGED\n", progress->what);
    }
}

/* ---- the log ---- */

/* Reads one log entry, which the caller must release. *out_entry is NULL if there is none. */
static enum tl_err read_entry(struct inspect *inspect, raft_group group, raft_index index,
                              struct buf **out_entry, struct tl_fault *fault)
{
    uint32_t count = 0;
    *out_entry = NULL;
    enum tl_err err =
        log_reader_read(inspect->reader, group, index, index, 1, 1, out_entry, &count, fault);
    if (err != TL_OK || count == 0) *out_entry = NULL;
    return err;
}

static void set_cluster_id(struct inspect *inspect, const struct genesis *genesis)
{
    inspect->cluster_id = genesis->cluster_id;
    inspect->has_cluster_id = true;
}

/* Finds the cluster id in group 0's configuration while that is still the genesis, or in the
 * group's first entry. If both are gone, find_placement() gets the id from the table. */
static void find_genesis(struct inspect *inspect, const struct log_group_info *info)
{
    struct genesis genesis;
    struct buf *entry = NULL;
    struct tl_fault ignored; /* the check of the whole log reports any damage */
    if (info->conf != NULL && genesis_decode(buf_bytes(info->conf), &genesis) == TL_OK) {
        set_cluster_id(inspect, &genesis);
    } else if (info->base.index == 0 && info->last_index > 0 &&
               read_entry(inspect, 0, 1, &entry, &ignored) == TL_OK && entry != NULL &&
               genesis_decode(entry_payload(entry), &genesis) == TL_OK) {
        set_cluster_id(inspect, &genesis);
    }
    buf_release(entry);
}

/* Reads the term and the hash of the log's last entry into the report. */
static enum tl_err read_end(struct inspect *inspect, struct group_report *report,
                            struct tl_fault *fault)
{
    const struct log_group_info *info = &report->info;
    report->last_term = info->base.term;
    report->last_hash = info->base.hash;
    if (info->last_index == info->base.index) return TL_OK;
    struct buf *entry = NULL;
    enum tl_err err = read_entry(inspect, report->group, info->last_index, &entry, fault);
    if (entry == NULL) return err;
    report->last_term = entry_term(entry);
    report->last_hash = entry_hash(entry);
    buf_release(entry);
    return TL_OK;
}

static void check_log(struct inspect *inspect, struct group_report *report)
{
    struct tl_fault fault;
    enum tl_err err = log_store_recover(inspect->log, report->group, &report->info, &fault);
    if (err != TL_OK) {
        add_damage(inspect, &fault);
        return;
    }

    report->has_log = true;
    if (report->group == 0) find_genesis(inspect, &report->info);
    /* The report is shared with the parent process, where this pointer would be invalid. */
    buf_release(report->info.conf);
    report->info.conf = NULL;
    report->log_bytes = log_store_group_bytes(inspect->log, report->group);

    raft_index base = report->info.base.index;
    struct progress progress = progress_begin(base, "log of group %" PRIu32, report->group);
    err = log_reader_verify(inspect->reader, report->group, progress_draw, &progress, &fault);
    progress_end(&progress, report->info.last_index - base, "entries", err);
    if (err != TL_OK) add_damage(inspect, &fault);

    /* The end is shown for a damaged log too, but the damage is reported only once. */
    enum tl_err end_err = read_end(inspect, report, &fault);
    if (err == TL_OK && end_err != TL_OK) add_damage(inspect, &fault);
}

/* Checks the parts of the log's file that only a write would use, such as the free list. */
static void check_log_pages(struct inspect *inspect, struct group_report *unused)
{
    (void)unused;
    struct tl_fault fault;
    if (file_check_offline(inspect->log_dir, UINT32_MAX, &fault) != TL_OK)
        add_damage(inspect, &fault);
}

/* ---- the table ---- */

/* Checks that the log has the entry that was last applied to the table. */
static enum tl_err check_relation(struct inspect *inspect, const struct group_report *report,
                                  struct tl_fault *fault)
{
    const struct log_group_info *info = &report->info;
    const struct group_state *state = &report->state;
    if (state->index < info->base.index || state->index > info->last_index) {
        tl_fault_set(fault, report->table_dir, report->group, state->index, "%s",
                     state->index < info->base.index ? "the table ends before the log begins"
                                                     : "the table is ahead of the log");
        return TL_ERR_CORRUPT;
    }
    struct hash128 hash = info->base.hash;
    if (state->index > info->base.index) {
        struct buf *entry = NULL;
        enum tl_err err = read_entry(inspect, report->group, state->index, &entry, fault);
        if (err != TL_OK) return TL_OK; /* the log check has already reported this damage */
        if (entry != NULL) hash = entry_hash(entry);
        buf_release(entry);
    }
    if (hash_equal(hash, state->chain_hash)) return TL_OK;
    tl_fault_set(fault, report->table_dir, report->group, state->index,
                 "table and log disagree about the table's last entry");
    return TL_ERR_CORRUPT;
}

/* Finds the cluster id in the placement row of group 0's table, which must be intact. The caller
 * has called table_reader_begin(). */
static void find_placement(struct inspect *inspect, struct table_reader *reader)
{
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes key = env_key_make(ENV_KEY_ROW, bytes_of(PLACEMENT_KEY), buffer);
    struct bytes row;
    struct row_header header;
    struct tl_fault ignored;
    if (inspect->has_cluster_id || table_get(reader, key, &row, &ignored) != TL_OK) return;
    struct placement *placement = xmalloc(sizeof *placement);
    if (row_decode(row, true, &header) == TL_OK &&
        placement_decode(row_value(row, &header), placement) == TL_OK) {
        set_cluster_id(inspect, &placement->genesis);
    }
    free(placement);
}

static enum tl_err verify_table(struct inspect *inspect, struct table *table,
                                struct group_report *report, struct tl_fault *fault)
{
    struct table_reader *reader = NULL;
    enum tl_err err = table_reader_create(table, &reader);
    if (err != TL_OK) {
        tl_fault_set(fault, report->table_dir, report->group, 0, "no reader: %s", tl_err_text(err));
        return err;
    }

    raft_index index;
    err = table_reader_begin(reader, &index, fault);
    struct progress progress = progress_begin(0, "table of group %" PRIu32, report->group);
    if (err == TL_OK) {
        err = table_verify(reader, progress_draw, &progress, &report->totals, fault);
        if (err == TL_OK && report->group == 0) find_placement(inspect, reader);
        table_reader_end(reader);
    }
    if (err == TL_OK) err = file_check_offline(report->table_dir, report->group, fault);

    const struct table_totals *totals = &report->totals;
    progress_end(&progress, totals->items_count, "items", err);
    table_reader_destroy(reader);
    return err;
}

static enum tl_err check_open_table(struct inspect *inspect, struct table *table,
                                    struct group_report *report, struct tl_fault *fault)
{
    report->has_table = true;
    report->state = *table_state(table);
    enum tl_err err = verify_table(inspect, table, report, fault);
    if (err != TL_OK || !report->has_log) return err;
    return check_relation(inspect, report, fault);
}

static void check_table(struct inspect *inspect, struct group_report *report)
{
    struct tl_fault fault;
    const struct data_dir_table name = {.group = report->group,
                                        .number = report->info.table_number};
    enum tl_err err =
        report->has_log ? data_dir_table_path(inspect->dir, name, report->table_dir,
                                              sizeof report->table_dir, &fault)
                        : replay_find_table(inspect->dir, report->group, report->table_dir, &fault);
    struct table *table = NULL;
    if (err == TL_OK) {
        const struct table_options options = {.dir = report->table_dir,
                                              .group = report->group,
                                              .map_bytes = MAP_BYTES,
                                              .readers_max = 4,
                                              .is_read_only = true};
        err = table_open(&options, &table, &fault);
    }

    if (err == TL_ERR_NOT_FOUND) {
        const struct log_group_info *info = &report->info;
        /* A node creates the table before it appends any entry other than the genesis. */
        if (info->base.index == 0 && info->last_index <= 1) return;
        tl_fault_set(&fault, report->table_dir, report->group, info->base.index,
                     "the table is missing, %s",
                     info->base.index == 0 ? "but the log reaches back to the beginning"
                                           : "and the log does not reach back to the beginning");
    }

    if (err == TL_OK) err = check_open_table(inspect, table, report, &fault);
    if (err != TL_OK) add_damage(inspect, &fault);
    table_close(table);
}

/* ---- output ---- */

static void print_identity(const struct inspect *inspect)
{
    char id[HASH_TEXT_BYTES];
    store_id_format(data_dir_store_id(inspect->dir), id);
    report_line("directory   %s", data_dir_path(inspect->dir));
    if (inspect->has_identity) {
        (void)printf("format      %u\naddress     %s\nstore id    %s\n",
                     data_dir_formats(inspect->dir), data_dir_address(inspect->dir), id);
    }

    if (inspect->has_cluster_id) {
        store_id_format(&inspect->cluster_id, id);
        (void)printf("cluster id  %s\n", id);
    } else {
        (void)printf("cluster id  -\n");
    }

    if (inspect->is_diverged) {
        (void)printf("diverged    group %" PRIu32 " from index %" PRIu64
                     " on: no node serves from this directory\n",
                     inspect->diverged_group, inspect->diverged_index);
    }
    if (inspect->is_refused) {
        (void)printf(
            "refused     the cluster has found this to be an old copy: no node starts on it\n");
    }
    (void)printf("\n");
}

static void print_logs(const struct inspect *inspect)
{
    static const char *const heads[] = {"GROUP", "FIRST",  "LAST",  "LAST-TERM", "TERM",
                                        "VOTE",  "COMMIT", "BYTES", "LAST-HASH"};
    static struct cli_table table;
    cli_table_begin(&table, heads, TL_COUNT_OF(heads));

    for (uint32_t i = 0; i < inspect->groups_count; i++) {
        const struct group_report *report = &inspect->groups[i];
        const struct log_group_info *info = &report->info;
        char hash[HASH_TEXT_BYTES];
        char vote[RAFT_ID_TEXT_BYTES];
        hash_format(report->last_hash, hash);
        raft_id_format(info->hard_state.vote, vote);

        uint32_t row = table.rows_count;
        cli_table_set(&table, row, 0, "%" PRIu32, report->group);
        cli_table_set(&table, row, 1, "%" PRIu64, info->base.index + 1);
        cli_table_set(&table, row, 2, "%" PRIu64, info->last_index);
        cli_table_set(&table, row, 3, "%" PRIu64, report->last_term);
        cli_table_set(&table, row, 4, "%" PRIu64, info->hard_state.term);
        cli_table_set(&table, row, 5, "%s", vote);
        cli_table_set(&table, row, 6, "%" PRIu64, info->hard_state.commit);
        cli_table_set(&table, row, 7, "%" PRIu64, report->log_bytes);
        cli_table_set(&table, row, 8, "%s", hash);
    }

    cli_table_print(&table);
    (void)printf("\n");
}

static const char *last_name(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash != NULL ? slash + 1 : path;
}

static void print_tables(const struct inspect *inspect)
{
    static const char *const heads[] = {"GROUP", "TABLE",   "INDEX", "REVISION",
                                        "ROWS",  "RECORDS", "BYTES", "DIGEST"};
    static struct cli_table table;
    cli_table_begin(&table, heads, TL_COUNT_OF(heads));

    for (uint32_t i = 0; i < inspect->groups_count; i++) {
        const struct group_report *report = &inspect->groups[i];
        uint32_t row = table.rows_count;
        cli_table_set(&table, row, 0, "%" PRIu32, report->group);
        cli_table_set(&table, row, 1, "%s", report->has_table ? last_name(report->table_dir) : "-");
        if (!report->has_table) continue;

        char digest[HASH_TEXT_BYTES];
        hash_format(report->state.rows_digest, digest);
        cli_table_set(&table, row, 2, "%" PRIu64, report->state.index);
        cli_table_set(&table, row, 3, "%" PRIu64, report->state.revision);
        cli_table_set(&table, row, 4, "%" PRIu64, report->state.rows_count);
        cli_table_set(&table, row, 5, "%" PRIu64, group_state_records_count(&report->state));
        cli_table_set(&table, row, 6, "%" PRIu64, report->totals.bytes);
        cli_table_set(&table, row, 7, "%s", digest);
    }

    cli_table_print(&table);
    (void)printf("\n");
}

static void print_text(const struct inspect *inspect)
{
    print_identity(inspect);
    if (inspect->groups_count > 0) {
        print_logs(inspect);
        print_tables(inspect);
    }

    for (uint32_t i = 0; i < TL_MIN(inspect->damages_count, DAMAGES_MAX); i++) {
        const struct tl_fault *fault = &inspect->damages[i];
        (void)printf("DAMAGED %s", fault->file);
        if (fault->group != UINT32_MAX) (void)printf(" group %" PRIu32, fault->group);
        if (fault->index != 0) (void)printf(" index %" PRIu64, fault->index);
        (void)printf(": %s\n", fault->reason);
    }
    for (uint32_t i = 0; i < inspect->groups_count; i++) {
        const struct group_report *report = &inspect->groups[i];
        backup_print_ranges(stdout, "LOST in ", report->group, &report->lost,
                            BACKUP_RANGES_SHOWN_MAX);
    }

    if (inspect->damages_count == 0) (void)printf("Every record and row is as it was written.\n");
}

/* ---- JSON ---- */

static void put_number(json_t *object, const char *name, uint64_t value)
{
    cli_json_put(object, name, json_integer((json_int_t)value));
}

static void put_hash(json_t *object, const char *name, struct hash128 hash)
{
    char text[HASH_TEXT_BYTES];
    hash_format(hash, text);
    cli_json_put(object, name, json_string(text));
}

static void put_store_id(json_t *object, const char *name, const struct store_id *id)
{
    char text[HASH_TEXT_BYTES];
    store_id_format(id, text);
    cli_json_put(object, name, json_string(text));
}

static json_t *json_of_table(const struct group_report *report)
{
    if (!report->has_table) return json_null();
    json_t *table = json_object();
    const struct group_state *state = &report->state;
    cli_json_put(table, "directory", json_string(report->table_dir));
    put_number(table, "index", state->index);
    put_number(table, "term", state->term);
    put_number(table, "revision", state->revision);
    put_number(table, "rows", state->rows_count);
    put_number(table, "records", group_state_records_count(state));
    put_number(table, "intents", state->intents_count);
    put_number(table, "commit_records", state->commits_count);
    put_number(table, "bytes", report->totals.bytes);
    put_hash(table, "rows_digest", state->rows_digest);
    put_hash(table, "records_digest", state->records_digest);
    put_hash(table, "chain_hash", state->chain_hash);
    return table;
}

static json_t *json_of_group(const struct group_report *report)
{
    const struct log_group_info *info = &report->info;
    char vote[RAFT_ID_TEXT_BYTES];
    raft_id_format(info->hard_state.vote, vote);
    json_t *group = json_object();
    put_number(group, "group", report->group);
    put_number(group, "first", info->base.index + 1);
    put_number(group, "last", info->last_index);
    put_number(group, "last_term", report->last_term);
    put_hash(group, "last_hash", report->last_hash);
    put_number(group, "bytes", report->log_bytes);
    put_number(group, "term", info->hard_state.term);
    cli_json_put(group, "vote", json_string(vote));
    put_number(group, "commit", info->hard_state.commit);
    cli_json_put(group, "table", json_of_table(report));
    return group;
}

static json_t *json_of_damage(const struct tl_fault *fault)
{
    json_t *damage = json_object();
    cli_json_put(damage, "file", json_string(fault->file));
    if (fault->group != UINT32_MAX) put_number(damage, "group", fault->group);
    if (fault->index != 0) put_number(damage, "index", fault->index);
    cli_json_put(damage, "reason", json_string(fault->reason));
    return damage;
}

static void print_json(const struct inspect *inspect)
{
    json_t *root = json_object();
    cli_json_put(root, "directory", json_string(data_dir_path(inspect->dir)));
    if (inspect->has_identity) {
        put_number(root, "format", data_dir_formats(inspect->dir));
        cli_json_put(root, "address", json_string(data_dir_address(inspect->dir)));
        put_store_id(root, "store_id", data_dir_store_id(inspect->dir));
    }
    if (inspect->has_cluster_id) put_store_id(root, "cluster_id", &inspect->cluster_id);
    if (inspect->is_diverged) put_number(root, "diverged_from", inspect->diverged_index);
    if (inspect->is_refused) cli_json_put(root, "refused", json_true());

    json_t *groups = json_array(), *lost = json_array();
    for (uint32_t i = 0; i < inspect->groups_count; i++) {
        (void)json_array_append_new(groups, json_of_group(&inspect->groups[i]));
        backup_append_ranges(lost, inspect->groups[i].group, &inspect->groups[i].lost);
    }
    cli_json_put(root, "groups", groups);
    cli_json_put(root, "lost", lost);

    json_t *damages = json_array();
    for (uint32_t i = 0; i < TL_MIN(inspect->damages_count, DAMAGES_MAX); i++) {
        (void)json_array_append_new(damages, json_of_damage(&inspect->damages[i]));
    }
    cli_json_put(root, "damage", damages);
    cli_json_put(root, "ok", json_boolean(inspect->damages_count == 0));

    cli_print_json(root);
    json_decref(root);
}

/* ---- the verb ---- */

static int by_number(const void *one, const void *other)
{
    return TL_COMPARE(*(const raft_group *)one, *(const raft_group *)other);
}

static void list_groups(struct inspect *inspect, struct group_report *unused)
{
    (void)unused;
    raft_group ids[LOG_STORE_GROUPS_MAX];
    uint32_t count = log_store_groups(inspect->log, ids);
    qsort(ids, count, sizeof ids[0], by_number);
    for (uint32_t i = 0; i < count; i++) inspect->groups[i].group = ids[i];
    inspect->groups_count = count;
}

/* Runs a check in the child. Only the check of a table works without a usable log. */
static void run_check(void *context)
{
    struct inspect *inspect = context;
    const char *path = inspect->log_dir;
    const struct log_store_options options = {
        .dir = path, .map_bytes = MAP_BYTES, .is_read_only = true};
    struct tl_fault fault;
    enum tl_err err = TL_OK;
    if (inspect->check != check_table || inspect->checked->has_log) {
        err = log_store_open(&options, &inspect->log, &fault);
        if (err == TL_OK && (err = log_reader_create(inspect->log, &inspect->reader)) != TL_OK) {
            tl_fault_set(&fault, path, UINT32_MAX, 0, "no reader");
        }
    }
    if (err == TL_OK) inspect->check(inspect, inspect->checked);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) add_damage(inspect, &fault);
}

/* Runs a check in a child process, and returns whether it has found no damage. */
static bool check_in_child(struct inspect *inspect, struct group_report *report,
                           void (*check)(struct inspect *inspect, struct group_report *report))
{
    uint32_t damages_count = inspect->damages_count;
    inspect->check = check;
    inspect->checked = report;
    int status = cli_run_child(run_check, inspect);
    if (status != 0) {
        struct tl_fault fault;
        bool is_table = check == check_table;
        tl_fault_set(&fault, is_table ? report->table_dir : data_dir_path(inspect->dir),
                     report != NULL ? report->group : UINT32_MAX, 0,
                     "the process that reads the %s %s", is_table ? "table" : "log",
                     status == -1 ? "cannot be started" : "has crashed");
        add_damage(inspect, &fault);
    }
    return inspect->damages_count == damages_count;
}

/* Lists the groups that have tables, for a directory without a usable log. */
static void list_tables(struct inspect *inspect)
{
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        char path[PATH_MAX];
        struct tl_fault ignored;
        if (replay_find_table(inspect->dir, group, path, &ignored) != TL_OK) continue;
        inspect->groups[inspect->groups_count++].group = group;
    }
}

/* Finds the keys that a damaged table has lost. As in replay_salvage(), nothing is lost if the log
 * is intact and begins with entry 1. */
static void find_lost_keys(const struct inspect *inspect, struct group_report *report)
{
    struct log_salvage log = {.group = report->group};
    log_salvage(inspect->log_dir, &log);
    if (log.index > 0 && log.index >= report->state.index && log.defect == NULL) return;
    struct table_salvage salvage;
    struct tl_fault ignored; /* The check of the table has reported the damage. */
    if (table_salvage(report->table_dir, report->group, NULL, &salvage, &ignored) == TL_OK) {
        key_ranges_add_all(&report->lost, &salvage.lost);
    }
    table_salvage_clear(&salvage);
}

static void check_groups(struct inspect *inspect)
{
    bool is_readable = check_in_child(inspect, NULL, list_groups);
    bool has_log = inspect->groups_count > 0;
    if (!has_log) list_tables(inspect);
    if (is_readable && !has_log && inspect->groups_count > 0) {
        struct tl_fault fault;
        tl_fault_set(&fault, data_dir_path(inspect->dir), UINT32_MAX, 0, "the log is missing");
        add_damage(inspect, &fault);
    }
    for (uint32_t i = 0; i < inspect->groups_count; i++) {
        struct group_report *report = &inspect->groups[i];
        if (has_log && !check_in_child(inspect, report, check_log)) is_readable = false;
        if (!check_in_child(inspect, report, check_table)) find_lost_keys(inspect, report);
    }
    if (is_readable) (void)check_in_child(inspect, NULL, check_log_pages);
}

/* Checks the marker files, the log and all tables. The caller has locked the directory. */
static void check_directory(struct inspect *inspect)
{
    struct tl_fault fault;
    enum tl_err err =
        data_dir_diverged(inspect->dir, &inspect->diverged_group, &inspect->diverged_index, &fault);
    inspect->is_diverged = err == TL_OK;
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) add_damage(inspect, &fault);
    err = data_dir_refused(inspect->dir, &fault);
    inspect->is_refused = err == TL_OK;
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) add_damage(inspect, &fault);
    check_groups(inspect);
}

static void inspect_close(struct inspect *inspect)
{
    for (uint32_t i = 0; i < inspect->groups_count; i++) key_ranges_clear(&inspect->groups[i].lost);
    data_dir_close(inspect->dir);
}

int cli_inspect(struct cli *cli)
{
    /* The memory is shared, so that the child processes can store their results in it. */
    struct inspect *inspect =
        mmap(NULL, sizeof *inspect, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    TL_ASSERT(inspect != MAP_FAILED);

    /* A damaged identity is reported, and does not prevent the other checks. */
    struct tl_fault fault;
    enum tl_err err = data_dir_open_to_read(cli->args[0], NULL, &inspect->dir, &fault);
    inspect->has_identity = err == TL_OK;
    if (err == TL_ERR_CORRUPT) {
        add_damage(inspect, &fault);
        struct tl_fault ignored;
        err = data_dir_open_to_read(cli->args[0], &ignored, &inspect->dir, &fault);
    }
    if (err != TL_OK) {
        (void)report_error("%s: %s", fault.file, fault.reason);
        bool is_foreign = err == TL_ERR_IN_USE || err == TL_ERR_FOREIGN ||
                          err == TL_ERR_NOT_FOUND || err == TL_ERR_NEWER_FORMAT ||
                          err == TL_ERR_OLDER_FORMAT;
        return is_foreign ? EXIT_NOT_OURS : TRILITH_ERROR;
    }

    inspect->format = cli->format;
    (void)snprintf(inspect->log_dir, sizeof inspect->log_dir, "%s/log",
                   data_dir_path(inspect->dir));
    check_directory(inspect);

    if (inspect->format == CLI_FORMAT_JSON) {
        print_json(inspect);
    } else {
        print_text(inspect);
    }

    int code = inspect->damages_count == 0 ? TRILITH_OK : TRILITH_ERROR;
    inspect_close(inspect);
    return code;
}
