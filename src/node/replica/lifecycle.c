/* lifecycle.c - opens and closes a replica: its LMDB table, memtables and Raft core.
 *
 * At startup, the Raft state is restored from the log. The table holds the key/value state as of
 * its last flush, and the later entries are applied again. Before that, the table is checked
 * against the log: if the table's last applied entry is beyond the end of the log, or differs from
 * the log's entry at that index, one of the two belongs to another replica or is an old copy.
 * Applying entries to such a table would make the replica diverge silently.
 */

#include "replica.h"

#include "trilith/base/alloc.h"

#define GROUP_READ_ENTRIES_MAX 4096u
#define TABLETS_CACHE_SHARE 8u
#define GROUP_READ_BYTES_MAX (16u * 1024u * 1024u)

/* Reads the entry at `index` from the log. The caller owns the entry. */
static enum tl_err read_entry(struct log_reader *reader, raft_group group, raft_index index,
                              struct buf **out_entry, struct tl_fault *out_fault)
{
    TL_ASSERT(index >= 1);
    uint32_t count = 0;
    enum tl_err err =
        log_reader_read(reader, group, index, index, 1, 1, out_entry, &count, out_fault);
    if (err != TL_OK) return err;
    if (count == 1) return TL_OK;
    tl_fault_set(out_fault, "log", group, index, "an entry is missing from the log");
    return TL_ERR_CORRUPT;
}

/* Checks that the log contains the entry that was last applied to the table. */
static enum tl_err check_same_entry(const struct node_group *group,
                                    const struct log_group_info *info, struct log_reader *reader,
                                    struct tl_fault *out_fault)
{
    const struct group_state *state = table_state(group->storage.table);
    /* open_table_file() has checked that the table is not older than the log's start. */
    TL_ASSERT(state->index >= info->base.index);
    raft_term term = info->base.term;
    struct hash128 hash = info->base.hash;
    if (state->index > info->base.index) {
        struct buf *entry = NULL;
        enum tl_err err = read_entry(reader, group->id, state->index, &entry, out_fault);
        if (err != TL_OK) return err;
        term = entry_term(entry);
        hash = entry_hash(entry);
        buf_release(entry);
    }
    if (state->term == term && hash_equal(state->chain_hash, hash)) return TL_OK;
    tl_fault_set(out_fault, group->storage.table_dir, group->id, state->index,
                 "table and log disagree about the table's last entry");
    return TL_ERR_CORRUPT;
}

static enum tl_err check_relations(const struct node_group *group,
                                   const struct log_group_info *info, struct log_reader *reader,
                                   struct tl_fault *out_fault)
{
    raft_index index = table_state(group->storage.table)->index;
    const char *reason = NULL;
    if (index > info->last_index) reason = "the table is ahead of the log";
    if (info->hard_state.commit > info->last_index) reason = "the commit index is ahead of the log";
    if (reason == NULL) return check_same_entry(group, info, reader, out_fault);
    tl_fault_set(out_fault, group->storage.table_dir, group->id, index, "%s", reason);
    return TL_ERR_CORRUPT;
}

/* Reads the entries [first, last] from the log into `entries`. */
static enum tl_err read_entries(struct log_reader *reader, raft_group group, raft_index first,
                                raft_index last, struct buf **entries, struct tl_fault *out_fault)
{
    raft_index next = first;
    while (next <= last) {
        uint32_t count = 0;
        enum tl_err err =
            log_reader_read(reader, group, next, last, GROUP_READ_ENTRIES_MAX, GROUP_READ_BYTES_MAX,
                            &entries[next - first], &count, out_fault);
        TL_ASSERT(count <= last - next + 1);
        if (err == TL_OK && count == 0) {
            tl_fault_set(out_fault, "log", group, next, "an entry is missing from the log");
            err = TL_ERR_CORRUPT;
        }
        if (err != TL_OK) return err;
        next += count;
    }
    return TL_OK;
}

/* Returns the memory limit for the log entries that are cached for followers. In a sharded cluster,
 * each tablet (data group) gets only a fraction of the limit. */
static uint64_t cache_bytes_max(const struct node_group *group)
{
    uint64_t bytes = group->node->options.log_cache_bytes;
    if (bytes == 0) bytes = node_limit(group->node, RAFT_CACHE_BYTES_MAX);
    if (group->id > 0 && node_is_sharded(group->node)) bytes /= TABLETS_CACHE_SHARE;
    return TL_MAX(bytes, 1u); /* a limit of 0 would select Raft's default cache size */
}

static void make_core(struct node_group *group, const struct log_group_info *info,
                      const struct raft_conf *conf, struct buf *const *entries,
                      uint32_t entries_count)
{
    struct node *node = group->node;
    TL_ASSERT(group->raft == NULL);
    TL_ASSERT(group->replica.id != RAFT_ID_NONE);
    const struct raft_options options = {
        .self = group->replica.id,
        .group = group->id,
        .seed = prng_next(&node->prng),
        .election_timeout_ns = node->options.election_timeout_ns,
        .heartbeat_interval_ns = node->options.heartbeat_interval_ns,
        /* The heartbeat timer has a random offset, so that the nodes on one machine do not all wake
         * at once. */
        .heartbeat_phase_ns = node->incarnation % node->options.heartbeat_interval_ns,
        .conf = *conf,
        .hard_state = info->hard_state,
        .base = info->base,
        .applied = group->state.group.index,
        .last_index = info->last_index,
        .entries = entries,
        .entries_count = entries_count,
        .cache_bytes_max = cache_bytes_max(group),
        .message_bytes_max = node_limit(node, RAFT_MESSAGE_BYTES_MAX),
        .inflight_bytes_max = node_limit(node, RAFT_INFLIGHT_BYTES_MAX),
        .uncommitted_bytes_max = node_limit(node, RAFT_UNCOMMITTED_BYTES_MAX),
    };
    group->raft = raft_create(&options);
}

/* Replaces *conf with the last configuration among the entries [first, last], if there is one. */
static enum tl_err scan_confs(const struct node_group *group, struct log_reader *reader,
                              raft_index first, raft_index last, struct raft_conf *conf,
                              struct tl_fault *out_fault)
{
    struct buf **entries = xcalloc(GROUP_READ_ENTRIES_MAX, sizeof *entries);
    enum tl_err err = TL_OK;
    for (raft_index next = first; next <= last && err == TL_OK;) {
        raft_index end = TL_MIN(last, next + GROUP_READ_ENTRIES_MAX - 1);
        err = read_entries(reader, group->id, next, end, entries, out_fault);
        for (uint32_t i = 0; i <= end - next; i++) {
            struct buf *entry = TL_TAKE(&entries[i]);
            if (entry == NULL) continue; /* read_entries() failed before it reached this entry */
            enum entry_type type = entry_type_of(entry);
            if ((type == ENTRY_CONF || type == ENTRY_GENESIS) && err == TL_OK) {
                err = conf_payload_decode(entry_payload(entry), conf);
            }
            buf_release(entry);
        }
        next = end + 1;
    }
    free(entries);
    return err;
}

/* Finds the Raft configuration in effect at `index`, which must not be below the applied index.
 * That is the last applied configuration, unless the log has a newer one. The log's newest may lie
 * beyond `index`, so in that case the entries from the applied index to `index` are searched. */
static enum tl_err find_conf(const struct node_group *group, const struct log_group_info *info,
                             struct log_reader *reader, raft_index index,
                             struct raft_conf *out_conf, struct tl_fault *out_fault)
{
    TL_ASSERT(index >= group->state.group.index);
    struct raft_conf conf = {};
    enum tl_err err = TL_OK;
    if (group->apply.conf != NULL) err = conf_payload_decode(buf_bytes(group->apply.conf), &conf);
    bool is_newest = group->apply.conf != NULL && info->conf != NULL &&
                     bytes_equal(buf_bytes(group->apply.conf), buf_bytes(info->conf));
    if (err == TL_OK && !is_newest) {
        err = scan_confs(group, reader, group->state.group.index + 1, index, &conf, out_fault);
    }
    if (err == TL_ERR_INVALID) {
        tl_fault_set(out_fault, group->storage.table_dir, group->id, index,
                     "a configuration does not decode");
        err = TL_ERR_CORRUPT;
    }
    if (err == TL_OK) *out_conf = conf;
    return err;
}

/* Creates the group's Raft core, and loads the log entries above the commit index, which the core
 * may have to replace or send. The earlier entries are read when they are applied. */
static enum tl_err open_core(struct node_group *group, const struct log_group_info *info,
                             struct log_reader *reader, struct tl_fault *out_fault)
{
    raft_index first = TL_MAX(info->hard_state.commit, group->state.group.index);
    if (first <= info->base.index) first = info->base.index + 1;
    raft_index left = first <= info->last_index ? info->last_index - first + 1 : 0;
    if (left > RAFT_LOG_RING_ENTRIES) {
        tl_fault_set(
            out_fault, "log", group->id, first,
            "%llu entries above the stored commit index, more than Raft can keep in memory",
            (unsigned long long)left);
        return TL_ERR_CORRUPT;
    }

    TL_ASSERT(first > info->base.index);
    struct buf **entries = xcalloc(left + 1, sizeof *entries);
    struct raft_conf conf;
    enum tl_err err =
        find_conf(group, info, reader, TL_MAX(info->hard_state.commit, group->state.group.index),
                  &conf, out_fault);
    if (err == TL_OK) {
        err = read_entries(reader, group->id, first, info->last_index, entries, out_fault);
    }

    if (err == TL_OK && left > 0 && entry_term(entries[left - 1]) > info->hard_state.term) {
        tl_fault_set(out_fault, "log", group->id, info->last_index,
                     "the last entry's term is above the stored term");
        err = TL_ERR_CORRUPT;
    }
    if (err == TL_OK) make_core(group, info, &conf, entries, (uint32_t)left);

    for (raft_index i = 0; i < left; i++) buf_release(entries[i]);
    free(entries);
    return err;
}

static enum tl_err open_table_file(struct node_group *group, const struct table_options *options,
                                   struct tl_fault *out_fault)
{
    /* A data group opens a marked table here only if its damage is confined; a suspect table is
     * checked later (maintenance/recheck.c). The node cannot run without the table of group 0, so
     * the start itself checks that table if it is suspect (maintenance/scrub.c). */
    enum table_marker mark = table_get_marker(options->dir);
    if (mark != TABLE_MARKER_NONE) {
        tl_fault_set(out_fault, options->dir, group->id, 0,
                     "the table was marked as damaged before the restart");
        out_fault->is_unproven = table_marker_is_suspect(mark);
        node_group_mark(group, mark, out_fault->reason);
        bool may_open = group->id == 0 ? out_fault->is_unproven : mark == TABLE_MARKER_CONFINED;
        if (!may_open) return TL_ERR_CORRUPT;
    }

    enum tl_err err = table_open(options, &group->storage.table, out_fault);
    if (err != TL_OK) return err;
    raft_index index = table_state(group->storage.table)->index;
    if (group_state_is_too_old(table_state(group->storage.table))) {
        table_close(TL_TAKE(&group->storage.table));
        tl_fault_set(out_fault, options->dir, group->id, index, "%s",
                     tl_err_text(TL_ERR_OLDER_FORMAT));
        return TL_ERR_OLDER_FORMAT;
    }
    if (index >= group->log.base_index) return TL_OK;
    table_close(TL_TAKE(&group->storage.table));
    tl_fault_set(out_fault, options->dir, group->id, index, "the table ends before the log begins");
    return TL_ERR_CORRUPT;
}

/* Opens the group's LMDB table. If a data group's table is unusable, an empty placeholder is used
 * until a peer has sent a replacement. The placeholder's applied index and term are those at which
 * the log begins. */
static enum tl_err open_table(struct node_group *group, const struct log_group_info *info,
                              struct tl_fault *out_fault)
{
    TL_ASSERT(group->storage.table == NULL);
    struct node *node = group->node;
    const struct data_dir_table name = {.group = group->id, .number = group->storage.table_number};
    enum tl_err err = data_dir_table_make(node->store.data_dir, name, group->storage.table_dir,
                                          sizeof group->storage.table_dir, out_fault);
    if (err != TL_OK) return err;

    const struct table_options options = {
        .dir = group->storage.table_dir,
        .group = group->id,
        .map_bytes = node->options.table_map_bytes,
        .map_headroom_bytes = node->options.map_headroom_bytes,
        .readers_max = NODE_TABLE_READERS_MAX,
    };
    err = open_table_file(group, &options, out_fault);
    if (group->id == 0 || (err != TL_ERR_CORRUPT && err != TL_ERR_NEWER_FORMAT)) return err;

    /* A table that does not open has no readable item, whatever the fault says. */
    out_fault->is_confined = false;
    node_group_fail(group, err, out_fault);
    const struct group_state state = {
        .index = info->base.index,
        .term = info->base.term,
        .time_us = info->base.time_us,
        .chain_hash = info->base.hash,
    };
    group->storage.table = table_open_stand_in(&options, &state);
    node_group_set_stand_in(group, true);
    return TL_OK;
}

void node_group_load_history(struct node_group *group, enum env_key_kind kind)
{
    struct history *history =
        kind == ENV_KEY_HISTORY ? group->state.history : group->state.deletions;
    if (kind == ENV_KEY_HISTORY) {
        node_group_restart_backfill(group);
        /* The time of the Compact is not stored, so it may have been just now. */
        if (table_state(group->storage.table)->compacted_revision != 0)
            node_demand_history(group->node, NODE_HISTORY_COMPACT);
    }
    if (node_group_has_stand_in(group) || history_load(history, group->storage.table, kind)) return;
    node_log(group->node, LOG_LEVEL_WARN, "history_dropped",
             "group=%u reason=\"the events in the table cannot be read\"", group->id);
}

void node_histories_step(struct node *node)
{
    node->histories.now_ms = node->deletions.now_ms = (int64_t)(node->now_ns / 1000000);
    node_history_demand_step(node);
    node->requests.has_new |= history_pool_step(&node->histories);
    node->requests.has_new |= history_pool_step(&node->deletions);
}

/* Creates the group's memtables and state machine on top of its table, which must already have been
 * checked against the log. */
static enum tl_err open_state(struct node_group *group, struct tl_fault *out_fault)
{
    TL_ASSERT(group->storage.table != NULL);
    TL_ASSERT(group->storage.views == NULL);
    TL_ASSERT(group->storage.kv == NULL);

    struct node *node = group->node;
    group->storage.views = views_create(group->storage.table);
    enum tl_err err = kv_table_create(group->storage.views, &group->storage.kv);
    if (err != TL_OK) {
        tl_fault_set(out_fault, group->storage.table_dir, group->id, 0, "no reader: %s",
                     tl_err_text(err));
        return err;
    }

    kv_state_init(&group->state, table_state(group->storage.table));
    if (group->id > 0) {
        group->state.history = history_create(&node->histories, group->state.group.revision);
        group->state.deletions = history_create(&node->deletions, group->state.group.revision);
        node_group_load_history(group, ENV_KEY_HISTORY);
        node_group_load_history(group, ENV_KEY_DELETIONS);
        proofs_invalidate(group);
    }
    node_group_set_lease_clock(group);

    node_group_reset_flush(group);
    node_group_skip_to(group, group->state.group.index);
    group->flush.memtable_permille = (uint32_t)prng_between(&node->prng, 500, 1000);
    return TL_OK;
}

enum tl_err node_group_load_conf(struct node_group *group, struct tl_fault *out_fault)
{
    buf_release(TL_TAKE(&group->apply.conf));
    if (node_group_has_stand_in(group)) {
        if (group->log.base_index == 0) return TL_OK;
        return log_store_base_conf(group->node->store.log, group->id, group->log.base_index,
                                   &group->apply.conf, out_fault);
    }

    static const uint8_t meta_key[] = {ENV_KEY_META};
    enum tl_err err = kv_table_begin(group->storage.kv);
    struct bytes row = bytes_make(NULL, 0);
    if (err == TL_OK) {
        err = kv_table_get(group->storage.kv, bytes_make(meta_key, sizeof meta_key), &row);
        if (err == TL_ERR_NOT_FOUND) {
            kv_table_end(group->storage.kv);
            return TL_OK; /* a new table has no Raft configuration yet */
        }
        struct group_state state;
        struct bytes conf = bytes_make(NULL, 0);
        if (err == TL_OK) err = group_state_decode(row, &state, &conf);
        if (err == TL_OK && conf.count > 0) group->apply.conf = buf_copy(conf);
        kv_table_end(group->storage.kv);
    }
    if (err != TL_OK) *out_fault = *kv_table_fault(group->storage.kv);
    return err;
}

/* Sets the replica's id and the number that identifies its table on disk, and resets its Raft timer
 * and the recorded hashes of its applied state. */
static void identify(struct node_group *group, uint64_t joined, uint64_t table_number)
{
    TL_ASSERT(group->raft == NULL);
    group->replica.joined = joined;
    group->replica.id = raft_id_of_replica(group->node->self, joined);
    TL_ASSERT(raft_id_is_same_store(group->replica.id, group->node->self));
    group->storage.table_number = table_number;
    node_group_reset_core(group);
    node_group_reset_digests(group);
}

static void report_recovered(struct node_group *group, const struct log_group_info *info)
{
    struct node *node = group->node;
    raft_index applied = group->state.group.index;
    /* check_relations() has checked that the table is not ahead of the log. */
    TL_ASSERT(info->last_index >= applied);
    node->replayed_count += info->last_index - applied;
    node_log(node, LOG_LEVEL_INFO, "recovered", "group=%u applied=%llu last=%llu replay=%llu",
             group->id, (unsigned long long)applied, (unsigned long long)info->last_index,
             (unsigned long long)(info->last_index - applied));
}

enum tl_err node_group_read_entry(struct node *node, raft_group group, raft_index index,
                                  struct buf **out_entry, struct tl_fault *out_fault)
{
    struct log_reader *reader = NULL;
    enum tl_err err = log_reader_create(node->store.log, &reader);
    if (err != TL_OK) {
        tl_fault_set(out_fault, "log", group, index, "no reader: %s", tl_err_text(err));
        return err;
    }
    err = read_entry(reader, group, index, out_entry, out_fault);
    log_reader_destroy(reader);
    return err;
}

enum tl_err node_group_open(struct node *node, raft_group id, const struct log_group_info *info,
                            struct node_group **out_group, struct tl_fault *out_fault)
{
    TL_ASSERT(info->exists);
    TL_ASSERT(id < NODE_GROUPS_MAX);

    struct node_group *group = xcalloc(1, sizeof *group);
    group->node = node;
    group->id = id;
    group->replica.past.has_destroyed = info->has_destroyed;
    group->replica.past.destroyed = info->destroyed;
    group->log.base_index = info->base.index;
    group->log.start_last_index = info->last_index;
    group->leader.since_ns = node->now_ns;
    group->log.start_term = info->hard_state.term;
    group->core.replay_target = info->hard_state.commit;
    identify(group, info->joined, info->table_number);

    struct log_reader *reader = NULL;
    enum tl_err err = log_reader_create(node->store.log, &reader);
    if (err != TL_OK) tl_fault_set(out_fault, "log", id, 0, "no reader: %s", tl_err_text(err));
    if (err == TL_OK) err = open_table(group, info, out_fault);
    if (err == TL_OK) err = check_relations(group, info, reader, out_fault);
    if (err == TL_OK) err = open_state(group, out_fault);
    if (err == TL_OK) err = node_group_load_conf(group, out_fault);
    if (err == TL_OK) err = open_core(group, info, reader, out_fault);
    log_reader_destroy(reader);
    if (err != TL_OK) {
        node_group_close(group);
        return err;
    }

    report_recovered(group, info);
    if (info->last_index > 1) node_note_restart(node); /* a new log has at most the genesis */
    *out_group = group;
    return TL_OK;
}

enum tl_err node_group_create(struct node_group *group, uint64_t joined, uint64_t table_number,
                              struct table *table, struct tl_fault *out_fault)
{
    static const struct log_group_info info = {.exists = true};
    static struct buf *const entries[1];
    TL_ASSERT(group->raft == NULL);
    TL_ASSERT(table != NULL);
    identify(group, joined, table_number);
    /* A new replica's Raft configuration has no voters, so that the replica cannot start an
     * election. */
    const struct raft_conf conf = {};
    group->storage.table = table;
    text_format(group->storage.table_dir, sizeof group->storage.table_dir, "%s", table_dir(table));
    enum tl_err err = open_state(group, out_fault);
    if (err == TL_OK) make_core(group, &info, &conf, entries, 0);
    return err;
}

/* Creates the reader with which entries are applied. Returns false if the node has failed. */
static bool create_reader(struct node_group *group)
{
    enum tl_err err = kv_table_create(group->storage.views, &group->storage.kv);
    if (err == TL_OK) return true;

    struct tl_fault fault;
    tl_fault_set(&fault, group->storage.table_dir, group->id, 0, "no reader: %s", tl_err_text(err));
    node_fail(group->node, &fault);
    return false;
}

void node_group_name_table(struct node_group *group, const char *dir, uint64_t number)
{
    text_format(group->storage.table_dir, sizeof group->storage.table_dir, "%s", dir);
    group->storage.table_number = number;
}

bool node_group_replace_table(struct node_group *group, struct table *table)
{
    node_group_drop_replay(group); /* the pending log reads were for the old table */
    kv_table_destroy(TL_TAKE(&group->storage.kv));
    views_install(group->storage.views, table);
    group->storage.table = table;

    const struct group_state *state = table_state(table);
    struct history *history = group->state.history;
    struct history *deletions = group->state.deletions;
    /* After a repair or defragmentation, the history of watch events in memory usually reaches back
     * further than the new table's history, and is then kept. The history of a diverged replica may
     * be wrong. */
    if (history != NULL && !group->node->digests.is_diverged &&
        state->revision <= group->state.group.revision &&
        state->revision >= history_first(history)) {
        history_rewind(history, state->revision);
    } else if (history != NULL) {
        node_group_load_history(group, ENV_KEY_HISTORY);
    }
    /* The table keeps as many deletions as the memory does. */
    if (deletions != NULL) node_group_load_history(group, ENV_KEY_DELETIONS);

    kv_state_deinit(&group->state);
    kv_state_init(&group->state, state);
    group->state.history = history;
    group->state.deletions = deletions;
    proofs_invalidate(group);
    node_group_set_lease_clock(group);

    node_group_skip_to(group, state->index);
    node_group_reset_flush(group);
    node_group_reset_prefetch(group);
    node_group_reset_digests(group);
    return create_reader(group);
}

bool node_group_use_rebuilt(struct node_group *group, struct table *table, uint64_t began_ns)
{
    kv_table_destroy(TL_TAKE(&group->storage.kv));
    views_rebuilt(group->storage.views, table);
    group->storage.table = table;
    /* A rebuild may have waited, and so says nothing about the speed of flushes. */
    group->throttle.frozen_costs[0] = 0;
    node_group_flushed(group, began_ns);
    return create_reader(group);
}

void node_group_set_conf(struct node_group *group, struct bytes conf)
{
    buf_release(group->apply.conf);
    group->apply.conf = buf_copy(conf);
}

void node_group_mute(struct node_group *group)
{
    group->replica.is_muted = true;
}

/* Closes the tables that have been replaced. Their files are deleted at the next startup. */
static void close_retired(struct views *views)
{
    views_collect(views);
    struct table *table = NULL;
    while ((table = views_take_retired(views)) != NULL) table_close(table);
}

/* Frees all of a replica's resources except its table. */
static void close_replica(struct node_group *group)
{
    TL_ASSERT(group->core.output == NULL);
    node_group_reset_prefetch(group);
    raft_destroy(group->raft);
    history_destroy(group->state.history);
    history_destroy(group->state.deletions);
    kv_state_deinit(&group->state);
    kv_table_destroy(group->storage.kv);
    if (group->storage.views != NULL) close_retired(group->storage.views);
    views_destroy(group->storage.views);
    buf_release(group->apply.conf);
}

void node_group_close(struct node_group *group)
{
    if (group == NULL) return;
    close_replica(group);
    table_close(group->storage.table);
    free(group);
}

struct table *node_group_vacate(struct node_group *group)
{
    TL_ASSERT(group->replica.is_muted);
    TL_ASSERT(group->snapshot.installing == NULL);
    TL_ASSERT(group->writes.proposed.first == NULL && group->writes.locked.first == NULL);
    TL_ASSERT(group->reads.linearizable.first == NULL);
    TL_ASSERT(group->reads.causal.first == NULL);

    /* The struct stays as the route to the group's leader, with the writes that need no local
     * replica. */
    const struct node_group without = {
        .node = group->node,
        .id = group->id,
        .report = group->report,
        .replica.past = {.has_destroyed = true, .destroyed = group->replica.joined},
        .storage.table_number = group->storage.table_number,
        .leader.id = group->leader.id,
        .leader.since_ns = group->leader.since_ns,
        .writes.queued = group->writes.queued,
        .writes.forwarded = group->writes.forwarded,
    };

    node_group_drop_replay(group);
    close_replica(group);
    struct table *table = group->storage.table;
    *group = without;
    return table;
}

void node_groups_arrange(struct node *node)
{
    struct node_group *all[NODE_GROUPS_MAX] = {}; /* indexed by group number */
    for (uint32_t i = 0; i < node->routes_count; i++) all[node->groups[i]->id] = node->groups[i];
    node->groups_count = 0;
    for (uint32_t i = 0; i < node->routes_count; i++) {
        TL_ASSERT(all[i] != NULL); /* group numbers are consecutive */
        if (all[i]->raft != NULL) node->groups[node->groups_count++] = all[i];
    }
    uint32_t count = node->groups_count;
    for (uint32_t i = 0; i < node->routes_count; i++) {
        if (all[i]->raft == NULL) node->groups[count++] = all[i];
    }
}

void node_groups_opened(struct node *node, uint32_t count)
{
    TL_ASSERT(node->placement != NULL);
    TL_ASSERT(count <= node->placement->genesis.groups_count);
    node->groups_count = count;
    node->routes_count = count;
    for (raft_group id = 0; id < node->placement->genesis.groups_count; id++) {
        if (node_find_group(node, id) != NULL) continue;
        struct node_group *group = xcalloc(1, sizeof *group);
        group->node = node;
        group->id = id;
        node->groups[node->routes_count++] = group;
    }
}
