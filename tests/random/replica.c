/* replica.c - drives a log store, a state machine and a table as src/node/replica does. */

#include "random.h"

#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>

#include "trilith/kv/kv_effect.h"
#include "trilith/kv/kv_prefetch.h"
#include "trilith/store/file_check.h"
#include "trilith/store/snapshot.h"

#define MAP_BYTES ((size_t)4096 * MIB)
#define BATCH_ENTRIES_MAX 256u

static struct bytes conf_of(const struct replica *replica)
{
    return entry_payload(replica->run->log[0].entry);
}

static void commit(struct replica *replica, struct log_op op)
{
    op.group = GROUP;
    REQUIRE_OK(log_store_commit(replica->log, &op, 1, &fault));
}

/* ---- tables ---- */

/* Returns the directory for table_number in a static buffer, and creates it if necessary. */
static const char *make_table_dir(const struct replica *replica)
{
    static char dir[PATH_MAX];
    (void)snprintf(dir, sizeof dir, "%s.kv.%u", replica->dir, (unsigned)replica->table_number);
    (void)mkdir(dir, 0700);
    return dir;
}

static void open_table(struct replica *replica)
{
    const struct table_options options = {
        .dir = make_table_dir(replica), .group = GROUP, .map_bytes = MAP_BYTES, .readers_max = 8};
    REQUIRE_OK(table_open(&options, &replica->table, &fault));
    if (replica->table_number > 0) compare_page_size(options.dir, 0);
}

/* Opens the table that has just been built, and records it in the log. */
static void switch_table(struct replica *replica)
{
    open_table(replica);
    const struct group_state *state = table_state(replica->table);
    if (state->index <= replica->last_index) {
        commit(replica, (struct log_op){.replica = LOG_REPLICA_NEW_TABLE,
                                        .table_number = replica->table_number});
        return;
    }

    const struct log_install install = {
        .base = {state->index, state->term, state->chain_hash, state->time_us},
        .table_number = replica->table_number,
        .conf = conf_of(replica)};
    commit(replica, (struct log_op){.install = &install});
    replica->last_index = state->index;
}

static void delete_old_table(struct replica *replica)
{
    views_collect(replica->views);
    struct table *old = views_take_retired(replica->views);
    char dir[PATH_MAX];
    (void)snprintf(dir, sizeof dir, "%s", table_dir(old));
    table_close(old);
    REQUIRE_OK(table_delete(dir, &fault));
}

/* ---- starts ---- */

static void load_state(struct replica *replica)
{
    struct kv_state *state = &replica->state;
    kv_state_init(state, table_state(replica->table));
    replica->frozen_revision = state->group.revision;
    state->history = history_create(&replica->pool, state->group.revision);
    state->deletions = history_create(&replica->pool, state->group.revision);
    TL_ASSERT(history_load(state->history, replica->table, ENV_KEY_HISTORY));
    TL_ASSERT(history_load(state->deletions, replica->table, ENV_KEY_DELETIONS));
    if (state->group.index > 0) compare_all(replica);
}

static void drop_state(struct replica *replica)
{
    history_destroy(replica->state.history);
    history_destroy(replica->state.deletions);
    kv_state_deinit(&replica->state);
}

static void start(struct replica *replica)
{
    struct log_group_info info;
    REQUIRE_OK(log_store_open(&replica->log_options, &replica->log, &fault));
    REQUIRE_OK(log_store_recover(replica->log, GROUP, &info, &fault));
    TL_ASSERT(info.last_index == replica->last_index && info.table_number == replica->table_number);
    buf_release(info.conf);

    open_table(replica);
    replica->views = views_create(replica->table);
    load_state(replica);
}

void replica_init(struct replica *replica, struct run *run, const char *dir, uint32_t number)
{
    *replica = (struct replica){
        .run = run, .log_options = {.dir = replica->dir, .map_bytes = MAP_BYTES, .seed = number}};
    (void)snprintf(replica->dir, sizeof replica->dir, "%s/%u", dir, number);
    TL_ASSERT(mkdir(replica->dir, 0700) == 0);

    replica->log_options.retain_bytes = 16 * KIB * any_size(KIB);
    replica->log_options.tail_bytes = 16 * KIB * any_size(64);
    replica->kept_bytes = ONE_OF(16 * KIB, 128 * KIB, MIB, 8 * MIB);
    replica->pool =
        (struct history_pool){.base_bytes = MIB * any_size(64), .block_bytes = HISTORY_BLOCK_BYTES};
    replica->pool.extra_bytes = 8 * MIB;
    if (one_in(2)) replica->pool.base_bytes /= 16; /* small enough for most seeds to exceed it */
    start(replica);
    replica_catch_up(replica);
}

void replica_toggle_history(struct replica *replica)
{
    struct history_pool *pool = &replica->pool;
    pool->is_extended = !pool->is_extended;
    replica->run->totals->growths += !pool->is_extended && history_pool_exceeds_base(pool);
}

void replica_step_history(struct replica *replica)
{
    struct history_pool *pool = &replica->pool;
    bool was_long = !pool->is_extended && history_pool_exceeds_base(pool);
    (void)history_pool_step(pool);
    if (!was_long || history_pool_exceeds_base(pool)) return;
    replica->run->totals->shrinks++;
    compare_all(replica);
}

void replica_deinit(struct replica *replica)
{
    drop_state(replica);
    views_destroy(replica->views);
    table_close(replica->table);
    log_store_close(replica->log);
}

void replica_restart(struct replica *replica)
{
    replica_deinit(replica);
    REQUIRE_OK(file_check_offline(replica->dir, UINT32_MAX, &fault));
    start(replica);
    replica->run->totals->restarts++;
}

/* ---- flushes ---- */

static void rebuild(struct replica *replica)
{
    replica->table_number++;
    const struct table_rebuild_options options = {.dir = make_table_dir(replica),
                                                  .map_bytes = MAP_BYTES};
    struct table_reader *reader;
    REQUIRE_OK(table_reader_create(replica->table, &reader));
    REQUIRE_OK(table_rebuild(reader, views_oldest_frozen(replica->views), &options, &fault));
    table_reader_destroy(reader);

    switch_table(replica);
    views_rebuilt(replica->views, replica->table);
    delete_old_table(replica);
    compare_all(replica);
}

static void flush_oldest(struct replica *replica)
{
    /* A node may also choose to rebuild. The first replica never does, so that its pages age. */
    replica->run->totals->flushes++;
    raft_index index = memtable_last(views_oldest_frozen(replica->views));
    if (replica != &replica->run->replicas[0] && index % 16 == 0) {
        rebuild(replica);
        return;
    }

    enum tl_err err = table_flush(replica->table, views_oldest_frozen(replica->views), &fault);
    if (err == TL_ERR_PAGE_FULL) {
        replica->run->totals->rebuilds++;
        rebuild(replica);
        return;
    }
    require_ok(err, "table_flush()");
    table_free_buffers(replica->table, index % 4 != 0);
    views_flushed(replica->views);
    views_collect(replica->views);
}

static void attach_history(struct replica *replica, struct history *history, enum env_key_kind kind)
{
    uint64_t revision = replica->state.group.revision;
    if (revision == replica->frozen_revision) return;
    struct history_delta *delta = history_delta_create(history, replica->frozen_revision, revision,
                                                       replica->kept_bytes / ONE_OF(1, 4));
    delta->kind = kind;
    delta->kept_bytes_max = replica->kept_bytes;
    memtable_add_history(views_active(replica->views), delta);
}

void replica_flush(struct replica *replica, uint32_t frozen_max)
{
    const struct kv_state *state = &replica->state;
    if (views_frozen_count(replica->views) == VIEW_FROZEN_MAX) flush_oldest(replica);
    if (state->group.index > memtable_first(views_active(replica->views))) {
        attach_history(replica, state->history, ENV_KEY_HISTORY);
        attach_history(replica, state->deletions, ENV_KEY_DELETIONS);
        replica->frozen_revision = state->group.revision;
        views_freeze(replica->views, &state->group, conf_of(replica));
    }
    while (views_frozen_count(replica->views) > frozen_max) flush_oldest(replica);
}

/* ---- entries ---- */

/* Stores the next entries. Sometimes it replaces entries that are not committed yet. */
static void store_batch(struct replica *replica)
{
    const struct run *run = replica->run;
    struct buf *entries[BATCH_ENTRIES_MAX];
    uint32_t count = any_size(BATCH_ENTRIES_MAX);
    count = (uint32_t)TL_MIN(count, run->model.steps_count - replica->last_index);
    for (uint32_t i = 0; i < count; i++) entries[i] = run->log[replica->last_index + i].entry;

    const struct raft_hard_state hard_state = {.term = 1, .commit = replica->last_index};
    struct log_op op = {.entries = entries,
                        .entries_count = count,
                        .may_use_tail = !one_in(8),
                        .hard_state = &hard_state,
                        .deletable = views_base(replica->views)};
    commit(replica, op);
    op.truncate_from = replica->last_index + 1;
    if (one_in(16)) commit(replica, op);
    replica->last_index += count;
}

static void prefetch_entry(struct replica *replica, const struct buf *entry)
{
    if (!kv_prefetch_is_possible(&replica->state, entry)) return;
    struct prefetch *prefetch = prefetch_create();
    TL_ASSERT(prefetch_select(prefetch, replica->views));
    (void)prefetch_begin_unit(prefetch);
    kv_prefetch_add(&replica->state, entry, &(uint64_t){0}, prefetch);
    prefetch_run(prefetch);
    prefetch_destroy(prefetch);
}

/* The sizes of the items that an entry rewrites without growth. */
constexpr uint64_t INDEX_BYTES_MAX = VERSIONS_COUNT_MAX * (48 + (2 * AUTHOR_BYTES_MAX));
constexpr uint64_t RULES_BYTES_MAX = ENV_KEY_BYTES_MAX + (VERSION_RULES_MAX * 512);

/* Returns the most that the next entry may write, as a node computes it with or without rows. */
static uint64_t find_written_max(struct replica *replica, struct kv_table *rows,
                                 const struct buf *entry)
{
    struct command command;
    if (entry_type_of(entry) != ENTRY_COMMAND) return 0;
    REQUIRE_OK(command_decode(entry_payload(entry), &command));
    REQUIRE_OK(kv_state_load(&replica->state, rows));

    /* Without the rows, a value counts with the limit of the command, which earlier commands may
     * have exceeded. A sweep, a purge and a deletion rewrite indexes, which is no effect. */
    const struct kv_outlook outlook = {
        .rules = &replica->state.versions.rules,
        .table = command.value_bytes_max < VALUE_BYTES_MAX || one_in(2) ? rows : NULL};
    struct txn *txn = txn_of_command(&command);
    const struct txn_traits traits =
        txn != NULL ? txn_traits(txn) : (struct txn_traits){.steps_max = 1};
    txn_destroy(txn);
    if (!kv_may_have_effect(&(struct kv_outlook){}, command.type) ||
        command.type == COMMAND_SWEEP || (traits.has_ranges && outlook.rules->count > 0)) {
        return UINT64_MAX;
    }

    uint64_t head_bytes = ROW_HEADER_BYTES + CONTENT_TYPE_BYTES_MAX + sizeof "-9223372036854775808";
    if (outlook.rules->count > 0) head_bytes += INDEX_BYTES_MAX;
    bool is_lock = command.type == COMMAND_LOCK || command.type == COMMAND_UNLOCK;
    uint64_t steps_count = is_lock ? 3 : traits.steps_max; /* the lock's key and two entries */
    return entry->count + kv_effect_bytes(&outlook, &command) + (steps_count * head_bytes) +
           RULES_BYTES_MAX * (outlook.rules->count > 0);
}

static void apply_batch(struct replica *replica)
{
    struct log_reader *reader;
    struct buf *entries[BATCH_ENTRIES_MAX];
    uint32_t count;
    REQUIRE_OK(log_reader_create(replica->log, &reader));
    REQUIRE_OK(log_reader_read(reader, GROUP, replica->state.group.index + 1, replica->last_index,
                               BATCH_ENTRIES_MAX, 4 * MIB, entries, &count, &fault));
    log_reader_destroy(reader);

    /* Like a follower, the second replica asks for no results. */
    struct kv_result space, *result = replica == replica->run->replicas ? &space : NULL;
    struct kv_table *rows;
    REQUIRE_OK(kv_table_create(replica->views, &rows));
    REQUIRE_OK(kv_table_begin(rows));
    for (uint32_t i = 0; i < count; i++) {
        if (i == 0 || kv_prefetch_lookups_count(entries[i]) > 1)
            prefetch_entry(replica, entries[i]);
        uint64_t written_max = find_written_max(replica, rows, entries[i]);
        enum tl_err err = kv_state_apply(&replica->state, rows, entries[i], result);
        if (err != TL_OK) fault = *kv_table_fault(rows);
        require_ok(err, replica->state.fault_reason != NULL ? replica->state.fault_reason
                                                            : "kv_state_apply()");
        TL_ASSERT(replica->state.written_bytes <= written_max);
        compare_step(replica, entry_type_of(entries[i]) == ENTRY_COMMAND ? result : NULL);
        buf_release(entries[i]);
    }
    kv_table_end(rows);
    kv_table_destroy(rows);
}

void replica_catch_up(struct replica *replica)
{
    while (replica->last_index < replica->run->model.steps_count) store_batch(replica);
    while (replica->state.group.index < replica->last_index) {
        apply_batch(replica);
        if (memtable_is_full(views_active(replica->views), 1000)) replica_flush(replica, 1);
    }
}

/* ---- snapshots ---- */

static void copy_table(struct replica *source, const char *dir)
{
    struct snapshot_cut_options cut = {.dir = source->dir, .group = GROUP, .is_spooled = one_in(2)};
    cut.chunk_limit =
        SNAPSHOT_CHUNK_LIMIT_MIN * any_size(SNAPSHOT_CHUNK_LIMIT_MAX / SNAPSHOT_CHUNK_LIMIT_MIN);
    struct table_reader *reader;
    struct snapshot *snapshot;
    REQUIRE_OK(table_reader_create(source->table, &reader));
    REQUIRE_OK(snapshot_cut(&cut, reader, &snapshot, &fault));

    const struct snapshot_stage_options options = {
        .dir = dir, .group = GROUP, .map_bytes = MAP_BYTES};
    struct snapshot_stage *stage = NULL;
    for (uint32_t i = 0; i < snapshot_get_info(snapshot)->chunks_count; i++) {
        struct buf *chunk;
        REQUIRE_OK(snapshot_read(snapshot, i, 0, &chunk, &fault));
        if (i == 0) REQUIRE_OK(snapshot_stage_create(&options, buf_bytes(chunk), &stage, &fault));
        if (i > 0) REQUIRE_OK(snapshot_stage_write(stage, buf_bytes(chunk), &fault));
        buf_release(chunk);
    }
    REQUIRE_OK(snapshot_stage_finish(stage, &fault));
    snapshot_destroy(snapshot);
}

void replica_install(struct replica *replica, struct replica *source)
{
    if (views_base(source->views) < TL_MAX(views_base(replica->views), 1u)) return;
    if (source == replica) {
        replica->run->totals->defrags++;
    } else {
        replica->run->totals->snapshots++;
    }
    replica->table_number++;
    copy_table(source, make_table_dir(replica));

    switch_table(replica);
    views_install(replica->views, replica->table);
    delete_old_table(replica);
    drop_state(replica);
    load_state(replica);
}
