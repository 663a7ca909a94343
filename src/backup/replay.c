/* replay.c - see replay.h.
 *
 * The table is copied as a snapshot and not as a file. That checks every item, and no page of the
 * original is ever written to.
 */

#include "trilith/backup/replay.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "replay_taint.h"
#include "trilith/base/alloc.h"
#include "trilith/base/current_entry.h"
#include "trilith/base/progress.h"
#include "trilith/store/log_store.h"
#include "trilith/wire/restore.h"

#define FLUSH_PAGES_MAX 16384u           /* LMDB keeps the pages of a flush in memory */
#define READ_MAP_BYTES ((size_t)1 << 30) /* LMDB enlarges the map to the size of the file. */
/* The address space for the growth of a copy while the log is applied. */
#ifdef TL_SMALL_MAPS /* qemu cannot map a file with more bytes than the machine's memory has. */
#define COPY_HEADROOM_BYTES ((size_t)1 << 30)
#else
#define COPY_HEADROOM_BYTES ((size_t)64 << 30)
#endif
#define READERS_MAX 8u
#define CHUNK_LIMIT (1024u * 1024u)
#define TABLES_MAX 1024u
#define READ_ENTRIES_MAX 1024u
#define READ_BYTES_MAX (4u * 1024u * 1024u)

struct replay {
    raft_group group;
    raft_index index_max;         /* the last entry that may be applied from the log */
    struct replay_result *result; /* NULL if the entries come from another source */
    struct tl_fault *fault;
    char log_dir[PATH_MAX];
    char table_dir[PATH_MAX]; /* the directory of the original table */
    struct log_store *log;
    struct log_reader *reader;
    struct log_group_info info;
    struct table *copy;
    struct views *views;
    struct kv_table *rows;
    struct kv_state state;
    uint32_t batch_max; /* the number of entries to read at a time */
    size_t memtable_bytes_max;
    /* These fields are used only by a salvage. */
    struct table_salvage salvage;
    struct taint taint;
    enum tl_err err; /* the result of the last entry */
};

static enum tl_err fail(const struct replay *replay, const char *file, raft_index index,
                        const char *reason)
{
    tl_fault_set(replay->fault, file, replay->group, index, "%s", reason);
    return TL_ERR_CORRUPT;
}

static enum tl_err fail_reader(const char *file, raft_group group, enum tl_err err,
                               struct tl_fault *out_fault)
{
    tl_fault_set(out_fault, file, group, 0, "a reader cannot be created: %s", tl_err_text(err));
    return err;
}

enum tl_err replay_open_table(const char *path, raft_group group, bool is_read_only,
                              struct table **out_table, struct tl_fault *out_fault)
{
    const struct table_options options = {
        .dir = path,
        .group = group,
        .map_bytes = READ_MAP_BYTES,
        .map_headroom_bytes = is_read_only ? 0 : COPY_HEADROOM_BYTES,
        .readers_max = READERS_MAX,
        .is_read_only = is_read_only,
    };
    return table_open(&options, out_table, out_fault);
}

enum tl_err replay_cut(struct table *table, raft_group group, struct snapshot **out_snapshot,
                       struct tl_fault *out_fault)
{
    struct table_reader *reader = NULL;
    enum tl_err err = table_reader_create(table, &reader);
    if (err != TL_OK) return fail_reader(table_dir(table), group, err, out_fault);
    const struct snapshot_cut_options options = {
        .dir = table_dir(table), .group = group, .chunk_limit = CHUNK_LIMIT, .omits_history = true};
    return snapshot_cut(&options, reader, out_snapshot, out_fault);
}

/* ---- the identity of the cluster ---- */

static void record_genesis(struct replay_result *result, const struct genesis *genesis)
{
    result->cluster_id = genesis->cluster_id;
    result->is_sharded = genesis_is_sharded(genesis);
    result->has_genesis = true;
    if (result->placement != NULL) placement_from_genesis(result->placement, genesis);
}

/* Finds the cluster's genesis, which is the first entry and the first configuration of each group
 * except the tablets. */
static void find_genesis(const struct replay *replay)
{
    struct genesis genesis;
    struct buf *entry = NULL;
    uint32_t count = 0;
    struct tl_fault ignored;
    const struct buf *conf = replay->info.conf;
    if (conf != NULL && genesis_decode(buf_bytes(conf), &genesis) == TL_OK) {
        record_genesis(replay->result, &genesis);
    } else if (log_reader_read(replay->reader, replay->group, 1, 1, 1, 1, &entry, &count,
                               &ignored) == TL_OK &&
               count == 1) {
        if (genesis_decode(entry_payload(entry), &genesis) == TL_OK) {
            record_genesis(replay->result, &genesis);
        }
        buf_release(entry);
    }
}

/* Returns the value of a key, or an empty one if the key cannot be read. */
static struct bytes read_value(const struct replay *replay, const char *key)
{
    uint8_t key_bytes[ENV_KEY_BYTES_MAX];
    struct bytes row;
    struct row_header header;
    bool is_read = kv_table_get(replay->rows, env_key_make(ENV_KEY_ROW, bytes_of(key), key_bytes),
                                &row) == TL_OK &&
                   row_decode(row, true, &header) == TL_OK;
    return is_read ? row_value(row, &header) : bytes_make(NULL, 0);
}

/* Reads from group 0 whether a restore is in progress, and the placement, which exists after the
 * first membership change and contains the genesis. */
static void read_group_0(const struct replay *replay)
{
    if (replay->rows == NULL || kv_table_begin(replay->rows) != TL_OK) return;
    struct placement *placement = xmalloc(sizeof *placement);
    if (placement_decode(read_value(replay, PLACEMENT_KEY), placement) == TL_OK) {
        record_genesis(replay->result, &placement->genesis);
        if (replay->result->placement != NULL) *replay->result->placement = *placement;
    }
    free(placement);
    struct restore restore;
    replay->result->is_restoring =
        restore_decode(read_value(replay, RESTORE_KEY), &restore) == TL_OK &&
        restore.stage == RESTORE_RUNNING;
    kv_table_end(replay->rows);
}

/* ---- copying the table ---- */

struct snapshot_stage_options replay_stage_options(const char *dir,
                                                   const struct snapshot_info *info)
{
    return (struct snapshot_stage_options){.dir = dir,
                                           .group = info->group,
                                           .map_bytes = SNAPSHOT_EXPANSION_MAX * info->bytes +
                                                        COPY_HEADROOM_BYTES};
}

static enum tl_err stage_chunks(const struct replay *replay, struct snapshot *snapshot,
                                const char *copy_dir)
{
    const struct snapshot_info *info = snapshot_get_info(snapshot);
    const struct snapshot_stage_options options = replay_stage_options(copy_dir, info);
    struct progress progress = progress_begin(0, "table %" PRIu32, replay->group);
    struct snapshot_stage *stage = NULL;
    enum tl_err err = TL_OK;
    uint64_t bytes = 0;

    for (uint32_t number = 0; number < info->chunks_count && err == TL_OK; number++) {
        struct buf *chunk = NULL;
        err = snapshot_read(snapshot, number, 0, &chunk, replay->fault);
        if (err != TL_OK) break;
        err = number == 0 ? snapshot_stage_create(&options, buf_bytes(chunk), &stage, replay->fault)
                          : snapshot_stage_write(stage, buf_bytes(chunk), replay->fault);
        bytes += chunk->count;
        buf_release(chunk);
        progress_draw_bytes(&progress, bytes, info->bytes);
    }
    progress_clear(&progress);

    if (err == TL_OK) return snapshot_stage_finish(stage, replay->fault);
    snapshot_stage_abort(stage);
    return err;
}

/* Copies the group's table into `copy_dir`. A table that was never flushed may be missing; the
 * caller checks that the log then covers all entries. */
static enum tl_err copy_table(struct replay *replay, const struct data_dir *dir,
                              const char *copy_dir)
{
    const struct data_dir_table name = {.group = replay->group,
                                        .number = replay->info.table_number};
    enum tl_err err =
        data_dir_table_path(dir, name, replay->table_dir, sizeof replay->table_dir, replay->fault);
    if (err != TL_OK) return err;
    struct table *table = NULL;
    err = replay_open_table(replay->table_dir, replay->group, true, &table, replay->fault);
    if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_OK : err;
    struct snapshot *snapshot = NULL;
    if (table_state(table)->index > 0) {
        err = replay_cut(table, replay->group, &snapshot, replay->fault);
        if (err == TL_OK) err = stage_chunks(replay, snapshot, copy_dir);
    }
    snapshot_destroy(snapshot);
    table_close(table);
    return err;
}

/* ---- applying the log ---- */

/* Replaces the copy by a new table that includes the frozen memtable. The copy need not survive a
 * crash, so the new table is built in the same directory. */
static enum tl_err rebuild_copy(struct replay *replay)
{
    const char *dir = table_dir(replay->copy);
    struct table_reader *reader = NULL;
    enum tl_err err = table_reader_create(replay->copy, &reader);
    if (err != TL_OK) return fail_reader(dir, replay->group, err, replay->fault);

    const struct table_rebuild_options options = {
        .dir = dir, .map_bytes = table_file_bytes(replay->copy) + COPY_HEADROOM_BYTES};
    err = table_rebuild(reader, views_oldest_frozen(replay->views), &options, replay->fault);
    table_reader_destroy(reader);
    if (err == TL_OK)
        err = replay_open_table(dir, replay->group, false, &replay->copy, replay->fault);
    if (err != TL_OK) return err;

    kv_table_destroy(TL_TAKE(&replay->rows));
    views_rebuilt(replay->views, replay->copy);
    views_collect(replay->views);
    table_close(views_take_retired(replay->views));
    err = kv_table_create(replay->views, &replay->rows);
    replay->taint.rows = replay->rows;
    return err == TL_OK ? err
                        : fail_reader(table_dir(replay->copy), replay->group, err, replay->fault);
}

/* Flushes the applied entries to the copy. Every flush stores the newest configuration, because
 * only the final state is used. */
static enum tl_err flush(struct replay *replay)
{
    if (replay->state.group.index == views_base(replay->views)) return TL_OK;
    const struct buf *conf = replay->info.conf;
    views_freeze(replay->views, &replay->state.group,
                 conf != NULL ? buf_bytes(conf) : bytes_make(NULL, 0));
    enum tl_err err = table_flush(replay->copy, views_oldest_frozen(replay->views), replay->fault);
    if (err == TL_ERR_PAGE_FULL) return rebuild_copy(replay);
    if (err != TL_OK) return err;
    views_flushed(replay->views);
    views_collect(replay->views);
    return TL_OK;
}

/* Runs the state machine, and records the entry in case the process does not survive it. */
static enum tl_err execute(struct replay *replay, const struct buf *entry)
{
    struct replay_result *result = replay->result;
    if (result != NULL) result->applying_index = entry_index(entry);
    current_entry_begin(replay->group, entry_index(entry), entry);

    enum tl_err err = replay->taint.table != NULL
                          ? taint_apply(&replay->taint, entry)
                          : kv_state_apply(&replay->state, replay->rows, entry, NULL);

    current_entry_end();
    if (result != NULL && err == TL_OK) result->applying_index = 0;
    return err;
}

enum tl_err replay_apply(struct replay *replay, const struct buf *entry)
{
    enum tl_err err = kv_table_begin(replay->rows);
    if (err == TL_OK) {
        err = execute(replay, entry);
        kv_table_end(replay->rows);
    }
    if (err != TL_OK && replay->state.fault_reason != NULL) {
        return fail(replay, replay->log_dir, entry_index(entry), replay->state.fault_reason);
    }
    if (err != TL_OK) {
        *replay->fault = *kv_table_fault(replay->rows);
        return err;
    }
    const struct memtable *active = views_active(replay->views);
    bool is_full = memtable_is_full(active, 1000) || memtable_pages(active) >= FLUSH_PAGES_MAX ||
                   memtable_bytes(active) >= replay->memtable_bytes_max;
    return is_full ? flush(replay) : TL_OK;
}

static enum tl_err apply_batch(struct replay *replay, raft_index last)
{
    struct buf *entries[READ_ENTRIES_MAX];
    uint32_t count = 0;
    const struct group_state *state = &replay->state.group;
    enum tl_err err =
        log_reader_read(replay->reader, replay->group, state->index + 1, last, replay->batch_max,
                        READ_BYTES_MAX, entries, &count, replay->fault);

    if (err == TL_ERR_CORRUPT && replay->batch_max > 1) {
        replay->batch_max = 1; /* A failed read returns none of the entries before the damage. */
        return TL_OK;
    }
    if (err == TL_ERR_CORRUPT && state->index > 0) {
        replay->result->cut_index = state->index;
        return TL_OK;
    }
    if (err != TL_OK) return err;

    if (count == 0) return fail(replay, replay->log_dir, state->index + 1, "an entry is missing");
    if (state->index > 0 &&
        !hash_equal(log_reader_previous_hash(replay->reader), state->chain_hash)) {
        err = fail(replay, replay->table_dir, state->index,
                   "table and log disagree about the table's last entry");
    }

    for (uint32_t i = 0; i < count; i++) {
        if (err == TL_OK) err = replay_apply(replay, entries[i]);
        buf_release(entries[i]);
    }
    return err;
}

/* Applies the log to the copy, even beyond the stored commit index, which lags behind the
 * acknowledged writes. */
static enum tl_err apply_log(struct replay *replay)
{
    const struct group_state *state = &replay->state.group;
    if (state->index < replay->info.base.index || state->index > replay->info.last_index) {
        return fail(replay, replay->table_dir, state->index,
                    state->index < replay->info.base.index
                        ? "the table is missing or ends before the log begins"
                        : "the table is ahead of the log");
    }

    replay->result->last_index = replay->info.last_index;
    raft_index last = TL_MIN(replay->info.last_index, replay->index_max);
    struct progress progress = progress_begin(state->index, "log %" PRIu32, replay->group);
    enum tl_err err = TL_OK;
    while (err == TL_OK && state->index < last && replay->result->cut_index == 0) {
        err = apply_batch(replay, last);
        (void)progress_draw(&progress, state->index, last);
    }
    progress_clear(&progress);
    return err == TL_OK ? flush(replay) : err;
}

static enum tl_err open_copy(struct replay *replay, const char *copy_dir, size_t memtable_bytes_max)
{
    replay->memtable_bytes_max = memtable_bytes_max;
    enum tl_err err =
        replay_open_table(copy_dir, replay->group, false, &replay->copy, replay->fault);
    if (err != TL_OK) return err;
    replay->views = views_create(replay->copy);
    err = kv_table_create(replay->views, &replay->rows);
    if (err != TL_OK) return fail_reader(copy_dir, replay->group, err, replay->fault);
    kv_state_init(&replay->state, table_state(replay->copy));
    return TL_OK;
}

static enum tl_err update_copy(struct replay *replay, const char *copy_dir,
                               enum tl_err (*apply)(struct replay *replay))
{
    enum tl_err err = open_copy(replay, copy_dir, MEMTABLE_BYTES_MAX);
    if (err != TL_OK) return err;
    replay->result->is_past_stop = replay->state.group.index > replay->index_max;
    if (replay->result->is_past_stop) {
        tl_fault_set(replay->fault, replay->table_dir, replay->group, 0,
                     "the table already has the entries up to %" PRIu64
                     ", so this node has survived that entry; omit --stop-before",
                     replay->state.group.index);
        return TL_ERR_INVALID;
    }

    replay->result->table_index = replay->state.group.index;
    err = apply(replay);
    replay->result->applied_index = replay->state.group.index;
    if (replay->group == 0) read_group_0(replay);
    return err;
}

/* ---- one group ---- */

/* Refuses a replica that is marked as diverged. Its table has valid checksums, but not the rows
 * that the cluster had. */
static enum tl_err check_not_diverged(const struct replay *replay, const struct data_dir *dir)
{
    raft_group group = 0;
    raft_index index = 0;
    enum tl_err err = data_dir_diverged(dir, &group, &index, replay->fault);
    if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_OK : err;
    if (index != 0 && group != replay->group) return TL_OK;
    return fail(replay, data_dir_path(dir), index,
                "the file diverged says that this replica differs from the others");
}

static enum tl_err open_log(struct replay *replay, const struct data_dir *dir)
{
    (void)snprintf(replay->log_dir, sizeof replay->log_dir, "%s/log", data_dir_path(dir));
    const struct log_store_options options = {.dir = replay->log_dir,
                                              .map_bytes = READ_MAP_BYTES,
                                              .is_read_only = true,
                                              .is_salvaging = true};
    enum tl_err err = log_store_open(&options, &replay->log, replay->fault);
    if (err != TL_OK) return err;
    err = log_reader_create(replay->log, &replay->reader);
    return err == TL_OK ? err : fail_reader(replay->log_dir, replay->group, err, replay->fault);
}

static enum tl_err replay_steps(struct replay *replay, const struct data_dir *dir,
                                const char *copy_dir)
{
    enum tl_err err = open_log(replay, dir);
    if (err != TL_OK) return err;
    replay->result->is_log_open = true;

    err = log_store_recover(replay->log, replay->group, &replay->info, replay->fault);
    if (err != TL_OK || !replay->info.exists || replay->info.last_index == 0) return err;

    replay->result->has_replica = true;
    find_genesis(replay);

    err = check_not_diverged(replay, dir);
    if (err == TL_OK) err = copy_table(replay, dir, copy_dir);
    return err == TL_OK ? update_copy(replay, copy_dir, apply_log) : err;
}

static void replay_deinit(struct replay *replay)
{
    kv_state_deinit(&replay->state);
    kv_table_destroy(replay->rows);
    views_destroy(replay->views);
    table_close(replay->copy);
    buf_release(replay->info.conf);
    log_reader_destroy(replay->reader);
    log_store_close(replay->log);
    table_salvage_clear(&replay->salvage);
}

enum tl_err replay_group(const struct data_dir *dir, raft_group group, raft_index stop_index,
                         const char *copy_dir, struct replay_result *result)
{
    struct replay replay = {.group = group,
                            .index_max = stop_index > 0 ? stop_index - 1 : UINT64_MAX,
                            .result = result,
                            .fault = &result->fault,
                            .batch_max = READ_ENTRIES_MAX};
    enum tl_err err = replay_steps(&replay, dir, copy_dir);
    replay_deinit(&replay);
    return err;
}

/* ---- the journal ---- */

static void add_log(struct replay *replay, const struct replay_result *result,
                    struct journal *journal)
{
    const struct raft_base *base = &replay->info.base;
    journal_skip_to(journal, &(struct group_state){.index = base->index,
                                                   .time_us = base->time_us,
                                                   .chain_hash = base->hash});

    /* The entries that --stop-before has left out show whether that has torn a transaction. */
    raft_index last =
        TL_MAX(result->applied_index, result->cut_index == 0 ? result->last_index : 0);
    for (raft_index next = base->index + 1; next <= last;) {
        struct buf *entries[READ_ENTRIES_MAX];
        uint32_t count = 0;
        enum tl_err err =
            log_reader_read(replay->reader, replay->group, next,
                            next <= result->applied_index ? result->applied_index : last,
                            READ_ENTRIES_MAX, READ_BYTES_MAX, entries, &count, replay->fault);
        if (err != TL_OK) count = 0;
        for (uint32_t i = 0; i < count; i++) {
            if (next <= result->applied_index) {
                journal_add_entry(journal, entries[i]);
            } else {
                journal_add_left_out(journal, entries[i]);
            }
            buf_release(entries[i]);
        }

        /* After damage, continue with the entries that replay_group() could read. */
        if (count == 0 && next > result->table_index) return;
        next = count > 0 ? next + count : result->table_index + 1;
    }
}

bool replay_read_journal(const struct data_dir *dir, raft_group group,
                         const struct replay_result *result, struct journal *journal)
{
    struct tl_fault ignored;
    struct replay replay = {.group = group, .fault = &ignored};
    if (open_log(&replay, dir) == TL_OK &&
        log_store_recover(replay.log, group, &replay.info, &ignored) == TL_OK) {
        add_log(&replay, result, journal);
    }

    raft_index commit = TL_MAX(replay.info.hard_state.commit, result->table_index);
    journal->commit = TL_MIN(commit, result->applied_index);
    if (result->cut_index == 0 && replay.info.conf != NULL) {
        journal->replica = store_id_raft(data_dir_store_id(dir));
        strbuf_add(&journal->conf, buf_bytes(replay.info.conf));
    }
    replay_deinit(&replay);
    return journal->last_index == result->applied_index;
}

/* ---- entries from another source ---- */

enum tl_err replay_open(const char *dir, const struct snapshot_info *info,
                        size_t memtable_bytes_max, struct tl_fault *fault,
                        struct replay **out_replay)
{
    struct replay *replay = *out_replay = xcalloc(1, sizeof *replay);
    replay->group = info->group;
    replay->fault = fault;
    replay->info.conf = buf_copy(bytes_make(info->conf, info->conf_bytes));
    (void)snprintf(replay->log_dir, sizeof replay->log_dir, "the log of group %u", info->group);
    return open_copy(replay, dir, memtable_bytes_max);
}

void replay_close(struct replay *replay)
{
    if (replay != NULL) replay_deinit(replay);
    free(replay);
}

const struct group_state *replay_state(const struct replay *replay)
{
    return &replay->state.group;
}

enum tl_err replay_apply_watched(struct replay *replay, const struct buf *entry,
                                 void (*on_event)(void *context, const struct event *event),
                                 void *context)
{
    /* The state machine limits the size of the events of one entry. */
    struct history_pool pool = {.base_bytes = SIZE_MAX, .block_bytes = HISTORY_BLOCK_BYTES};
    struct history *history = history_create(&pool, replay->state.group.revision);
    replay->state.history = history;
    enum tl_err err = replay_apply(replay, entry);

    struct history_cursor cursor = history_seek(history, history_first(history) - 1);
    struct event event;
    while (err == TL_OK && history_next(&cursor, &event)) on_event(context, &event);
    history_destroy(TL_TAKE(&replay->state.history));
    return err;
}

enum tl_err replay_finish(struct replay *replay, struct snapshot **out_snapshot)
{
    enum tl_err err = flush(replay);
    return err == TL_OK ? replay_cut(replay->copy, replay->group, out_snapshot, replay->fault)
                        : err;
}

/* ---- salvage ---- */

enum tl_err replay_find_table(const struct data_dir *dir, raft_group group, char out_path[PATH_MAX],
                              struct tl_fault *out_fault)
{
    struct data_dir_table tables[TABLES_MAX];
    const struct data_dir_table *best = NULL;
    uint32_t count = 0;
    enum tl_err err = data_dir_tables(dir, tables, TABLES_MAX, &count, out_fault);
    for (uint32_t i = 0; i < TL_MIN(count, TABLES_MAX) && err == TL_OK; i++) {
        if (tables[i].group != group || (best != NULL && best->number > tables[i].number)) continue;
        char file[PATH_MAX + 16];
        err = data_dir_table_path(dir, tables[i], out_path, PATH_MAX, out_fault);
        (void)snprintf(file, sizeof file, "%s/data.mdb", out_path);
        if (access(file, F_OK) == 0) best = &tables[i];
    }
    if (err != TL_OK) return err;
    if (best != NULL) return data_dir_table_path(dir, *best, out_path, PATH_MAX, out_fault);
    tl_fault_set(out_fault, data_dir_path(dir), group, 0, "the group has no table");
    return TL_ERR_NOT_FOUND;
}

static bool apply_salvaged_entry(void *context, struct bytes source)
{
    struct replay *replay = context;
    /* The rest of the log is still read, to find its end. */
    if (replay->state.group.index == replay->index_max) return true;

    struct buf *entry = buf_copy(source);
    struct genesis genesis;
    if (entry_index(entry) == 1 && genesis_decode(entry_payload(entry), &genesis) == TL_OK) {
        record_genesis(replay->result, &genesis);
    }
    replay->err = replay_apply(replay, entry);
    buf_release(entry);
    return replay->err == TL_OK;
}

static enum tl_err apply_salvaged_log(struct replay *replay)
{
    const struct group_state *state = &replay->state.group;
    struct log_salvage log = {.group = replay->group,
                              .index = state->index,
                              .hash = state->chain_hash,
                              .on_entry = apply_salvaged_entry,
                              .context = replay,
                              .defect = "the table's state row is lost, so the log is not used"};
    replay->taint =
        (struct taint){.table = &replay->salvage, .state = &replay->state, .rows = replay->rows};

    /* Without its locks, it is unknown which commands the tablet has refused. */
    static const uint8_t kinds[] = {ENV_KEY_INTENT, ENV_KEY_INTENT + 1};
    if (key_ranges_overlap(&replay->salvage.lost, bytes_make(kinds, 1), bytes_make(kinds + 1, 1))) {
        log.defect = "an intent is lost, so the log is not used";
    } else if (state->index == 0 || replay->salvage.conf != NULL) {
        log_salvage(replay->log_dir, &log);
    }
    if (replay->err != TL_OK) return replay->err;

    replay->result->last_index = TL_MAX(log.known_index, state->index);
    if (state->index == replay->index_max) log.defect = NULL; /* no wanted entry is lost */
    if (state->index == 0 && log.defect != NULL)
        return fail(replay, replay->log_dir, 0, log.defect);
    replay->result->has_replica = state->index > 0;

    enum tl_err err = flush(replay);
    if (err == TL_OK && log.defect != NULL) {
        replay->result->cut_index = state->index;
        tl_fault_set(replay->fault, replay->log_dir, replay->group, 0, "%s", log.defect);
    }
    return err;
}

static enum tl_err salvage_steps(struct replay *replay, const struct data_dir *dir,
                                 const char *copy_dir)
{
    struct table_salvage *table = &replay->salvage;
    (void)snprintf(replay->log_dir, sizeof replay->log_dir, "%s/log", data_dir_path(dir));
    replay->result->is_log_open = true; /* No failure concerns the other groups. */
    enum tl_err err = replay_find_table(dir, replay->group, replay->table_dir, replay->fault);
    bool has_table = err != TL_ERR_NOT_FOUND;
    if (err == TL_OK) {
        err = table_salvage(replay->table_dir, replay->group, copy_dir, table, replay->fault);
    }

    struct genesis genesis;
    if (table->conf != NULL && genesis_decode(buf_bytes(table->conf), &genesis) == TL_OK) {
        record_genesis(replay->result, &genesis);
    }

    if (err != TL_OK || table->lost.count > 0 || table->conf == NULL) {
        /* A log that begins with entry 1 can replace the table. */
        struct log_salvage log = {.group = replay->group};
        log_salvage(replay->log_dir, &log);
        if (!has_table && log.known_index == 0) return TL_OK; /* The node has no replica. */
        if (log.index > 0 && (err != TL_OK || log.defect == NULL)) {
            table_salvage_clear(table);
            err = table_delete(copy_dir, replay->fault);
            if (err == TL_OK && mkdir(copy_dir, 0700) != 0) {
                return fail(replay, copy_dir, 0, "the directory cannot be created");
            }
        }
    }

    if (err == TL_OK) err = check_not_diverged(replay, dir);
    if (table->conf != NULL) replay->info.conf = buf_acquire(table->conf);
    return err == TL_OK ? update_copy(replay, copy_dir, apply_salvaged_log) : err;
}

enum tl_err replay_salvage(const struct data_dir *dir, raft_group group, raft_index stop_index,
                           const char *copy_dir, struct replay_result *result,
                           struct key_ranges *out_lost)
{
    struct replay replay = {.group = group,
                            .index_max = stop_index > 0 ? stop_index - 1 : UINT64_MAX,
                            .result = result,
                            .fault = &result->fault};
    enum tl_err err = salvage_steps(&replay, dir, copy_dir);
    if (err == TL_OK) key_ranges_add_all(out_lost, &replay.salvage.lost);
    replay_deinit(&replay);
    return err;
}
