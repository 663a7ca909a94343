/* open.c - opening, recovery from the data directory, closing. */

#include "cluster/cluster.h"

#include "trilith/base/alloc.h"

/* The tail counts toward the log's retention, so it takes only a small share of it. */
#define LOG_TAIL_SHARE 32u
#define LOG_TAIL_BYTES_MIN (1024u * 1024u)
#define LOG_TAIL_BYTES_MAX (4u * 1024u * 1024u)

/* ---- open and close ---- */

void node_options_init(struct node_options *options)
{
    *options = (struct node_options){
        .data_groups_count = 1,
        .log_retain_bytes = 128ull * 1024 * 1024,
        .log_prefill_bytes = 128ull * 1024 * 1024,
        .log_map_bytes = (size_t)64 * 1024 * 1024 * 1024,
        .table_map_bytes = (size_t)1024 * 1024 * 1024 * 1024,
        .map_headroom_bytes = (size_t)64 * 1024 * 1024 * 1024,
        .election_timeout_ns = 300000000,
        .patience_ns = 1200000000,
        .heartbeat_interval_ns = 50000000,
        .memtable_age_ns = 5000000000,
        .flush_bytes = 256ull * 1024 * 1024,
        .small_flush_bytes = 56ull * 1024 * 1024,
        .digest_interval = 256,
        .history_bytes = (size_t)64 * 1024 * 1024,
        .scrub_interval_ns = 24ull * 3600 * 1000000000,
        .replace_after_ns = NODE_REPLACE_AFTER_NS,
        .bootstrap_formats = FORMATS_NEWEST,
        /* The free disk space to keep in reserve, because running out of space in a disk write
         * stops the node. See peers/space.c. */
        .free_bytes_min = 128ull * 1024 * 1024,
    };
}

static void copy_options(struct node *node, const struct node_options *options)
{
    TL_ASSERT(options->seeds_count >= 1);
    TL_ASSERT(options->data_groups_count >= 1);
    TL_ASSERT(options->data_groups_count < NODE_GROUPS_MAX);
    TL_ASSERT(options->election_timeout_ns > 0);
    TL_ASSERT(options->heartbeat_interval_ns > 0);
    TL_ASSERT(options->digest_interval > 0);
    node->options = *options;
    node->options.address = xstrdup(options->address);
    node->options.peer_address = xstrdup(options->peer_address);
    node->options.data_dir = xstrdup(options->data_dir);
    /* the initial member addresses are copied separately, by node_open() */
    node->options.seeds = NULL;
    node->options.join = NULL;
    node->options.bootstrap_refusal = NULL;
}

/* Deletes the directory of every table that the log store does not list as current. A crash leaves
 * such directories while a table is being installed or replaced. */
static enum tl_err delete_leftovers(struct node *node, struct tl_fault *out_fault)
{
    raft_group groups[LOG_STORE_GROUPS_MAX];
    struct data_dir_table tables[LOG_STORE_GROUPS_MAX];
    uint32_t groups_count = log_store_groups(node->store.log, groups);
    TL_ASSERT(groups_count <= LOG_STORE_GROUPS_MAX);
    for (uint32_t i = 0; i < groups_count; i++) {
        struct log_group_info info;
        enum tl_err err = log_store_recover(node->store.log, groups[i], &info, out_fault);
        if (err != TL_OK) return err;
        buf_release(info.conf);
        tables[i] = (struct data_dir_table){.group = groups[i], .number = info.table_number};
    }

    uint32_t deleted_count;
    enum tl_err err =
        data_dir_keep_tables(node->store.data_dir, tables, groups_count, &deleted_count, out_fault);
    if (err == TL_OK && deleted_count > 0) {
        node_log(node, LOG_LEVEL_INFO, "leftovers_deleted", "tables=%u", deleted_count);
    }
    return err;
}

static enum tl_err open_stores(struct node *node, raft_index out_stopped[NODE_GROUPS_MAX],
                               struct tl_fault *out_fault)
{
    TL_ASSERT(node->store.data_dir == NULL);
    TL_ASSERT(node->store.log == NULL);
    const struct node_options *options = &node->options;
    enum tl_err err = data_dir_open(options->data_dir, options->address, options->allow_any_fs,
                                    &node->store.data_dir, out_fault);
    if (err != TL_OK) return err;

    uint32_t unknown_fs = data_dir_unknown_fs(node->store.data_dir);
    if (unknown_fs != 0) {
        node_log(node, LOG_LEVEL_WARN, "unknown_file_system", "type=0x%08x", unknown_fs);
    }

    err = data_dir_refused(node->store.data_dir, out_fault);
    if (err == TL_OK) {
        tl_fault_set(out_fault, options->data_dir, UINT32_MAX, 0, "%s", NODE_OLD_COPY_TEXT);
        return TL_ERR_FOREIGN;
    }
    if (err != TL_ERR_NOT_FOUND) return err;

    node->store.id = *data_dir_store_id(node->store.data_dir);
    node->self = store_id_raft(&node->store.id);
    /* data_dir_sub() flushes the directory, so the deleted file cannot return after a crash. */
    data_dir_take_stopped(node->store.data_dir, out_stopped, NODE_GROUPS_MAX);
    char dir[PATH_MAX];
    err = data_dir_sub(node->store.data_dir, "log", dir, sizeof dir, out_fault);
    if (err != TL_OK) return err;

    uint64_t tail_bytes = TL_MAX(options->log_retain_bytes / LOG_TAIL_SHARE, LOG_TAIL_BYTES_MIN);
    const struct log_store_options log_options = {
        .dir = dir,
        .map_bytes = options->log_map_bytes,
        .map_headroom_bytes = options->map_headroom_bytes,
        .prefill_bytes = options->log_prefill_bytes,
        .retain_bytes = options->log_retain_bytes,
        .tail_bytes = TL_MIN(tail_bytes, LOG_TAIL_BYTES_MAX),
        .seed = node->self,
    };
    err = log_store_open(&log_options, &node->store.log, out_fault);
    return err == TL_OK ? delete_leftovers(node, out_fault) : err;
}

/* Recovers the genesis (the cluster's initial configuration), which is the first log entry of the
 * metadata group. Decodes the group's applied Raft configuration if it has one, and otherwise reads
 * entry 1 from the log. Returns TL_ERR_NOT_FOUND if the genesis is no longer available this way;
 * the cluster layout stored in the metadata group then has the same information. */
static enum tl_err recover_genesis(struct node *node, struct tl_fault *out_fault)
{
    const struct node_group *group = node->groups[0];
    TL_ASSERT(group != NULL);
    TL_ASSERT(group->id == 0);
    struct genesis genesis;
    struct buf *entry = NULL;
    enum tl_err err = TL_ERR_NOT_FOUND;
    if (group->apply.conf != NULL) {
        if (genesis_decode(buf_bytes(group->apply.conf), &genesis) == TL_OK) err = TL_OK;
    } else {
        err = node_group_read_entry(node, 0, 1, &entry, out_fault);
        if (err == TL_OK) err = genesis_decode(entry_payload(entry), &genesis);
        buf_release(entry);
    }
    if (err == TL_OK) node_member_begin(node, &genesis);
    return err;
}

/* Loads the cluster's members from the metadata group 0. Fails if this node has been removed. */
static enum tl_err recover_members(struct node *node, struct tl_fault *out_fault)
{
    TL_ASSERT(node->placement == NULL);
    const char *dir = data_dir_path(node->store.data_dir);
    enum tl_err err = recover_genesis(node, out_fault);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) return err;
    err = node_member_load(node, out_fault);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) return err;
    if (node->placement == NULL) {
        tl_fault_set(out_fault, dir, 0, 1, "group 0 contains neither genesis nor placement");
        return TL_ERR_CORRUPT;
    }

    /* A later mark does not help such a cluster, because a new replica begins with entry 1. */
    if (formats_is_too_old(node->placement->genesis.formats)) {
        tl_fault_set(out_fault, dir, 0, 1,
                     "the cluster was formed in format %u, which is too old; restore a backup of "
                     "it into a new cluster",
                     node->placement->genesis.formats);
        return TL_ERR_OLDER_FORMAT;
    }

    if (!placement_has_removed(node->placement, node->self)) return TL_OK;
    tl_fault_set(out_fault, dir, 0, 0,
                 "this store was removed from the cluster; empty the directory to join again");
    return TL_ERR_FOREIGN;
}

/* Opens the group as node->groups[*count] and increments *count, if this node has the group's
 * log. */
static enum tl_err recover_group(struct node *node, raft_group id, uint32_t *count,
                                 struct tl_fault *out_fault)
{
    TL_ASSERT(*count < NODE_GROUPS_MAX);
    struct log_group_info info;
    enum tl_err err = log_store_recover(node->store.log, id, &info, out_fault);
    if (err != TL_OK) return err;
    if (!info.exists) {
        /* A missing log is normal if the node has no cluster yet, or if the group's replicas are on
         * other nodes. Only the log determines which replicas exist, because the recovered cluster
         * layout may be outdated. */
        if (id == 0 || node_is_sharded(node)) return TL_OK;
        tl_fault_set(out_fault, data_dir_path(node->store.data_dir), id, 0,
                     "the group's log is missing");
        return TL_ERR_CORRUPT;
    }
    err = node_group_open(node, id, &info, &node->groups[*count], out_fault);
    if (err == TL_OK) (*count)++;
    buf_release(info.conf);
    return err;
}

/* Reads from the log store which replicas of the group this node has destroyed earlier. */
static enum tl_err recover_past(struct node_group *group, struct tl_fault *out_fault)
{
    TL_ASSERT(group->raft == NULL);
    struct log_group_info info;
    enum tl_err err = log_store_recover(group->node->store.log, group->id, &info, out_fault);
    if (err != TL_OK) return err;
    buf_release(info.conf);
    group->replica.past.has_destroyed = info.has_destroyed;
    group->replica.past.destroyed = info.destroyed;
    group->storage.table_number = info.table_number;
    return TL_OK;
}

/* Replaces the peer address in the options by the address in the stored cluster layout, where the
 * peers expect this node. */
static void recover_peer_address(struct node *node)
{
    const struct placement_member *found = placement_find(node->placement, node->self);
    if (found == NULL) return; /* this node is new, and not yet in its stored cluster layout */
    char *known = xstrdup(found->member.peer_address);
    free((char *)node->options.peer_address);
    node->options.peer_address = known;
}

static enum tl_err recover(struct node *node, struct tl_fault *out_fault)
{
    TL_ASSERT(node->groups_count == 0);

    /* Group 0 comes first, because it tells which other groups the cluster has. */
    uint32_t count = 0;
    enum tl_err err = recover_group(node, 0, &count, out_fault);
    if (err != TL_OK || count == 0) return err;
    err = recover_members(node, out_fault);
    if (err != TL_OK) return err;

    for (raft_group id = 1; id < node->placement->genesis.groups_count; id++) {
        err = recover_group(node, id, &count, out_fault);
        if (err != TL_OK) return err;
    }
    node_groups_opened(node, count);

    for (uint32_t i = count; i < node->routes_count; i++) {
        err = recover_past(node->groups[i], out_fault);
        if (err != TL_OK) return err;
    }

    node_replicas_wake(node);
    recover_peer_address(node);
    err = node_outbox_open(node, out_fault);
    if (err != TL_OK) return err;
    for (uint32_t i = 0; i < node->groups_count; i++) node_group_check_log(node->groups[i]);
    return node_recover_diverged(node, out_fault);
}

static void init_random(struct node *node)
{
    uint64_t seeds[2];
    node->io.random(node->io.context, seeds, sizeof seeds);
    prng_init(&node->prng, seeds[0]);
    /* Start the request ids at a random value, so that a reply to the previous process cannot match
     * a request of this process. */
    node->forwards.sequence = seeds[1] / NODE_SLOTS_MAX;
    node->leadership.transfer_sequence = seeds[1];
    node->incarnation = TL_MAX(prng_next(&node->prng), 1u);
    TL_ASSERT(node->incarnation != 0);
    for (uint32_t i = 0; i < NODE_SLOTS_MAX; i++) node->forwards.slots_free[i] = (uint16_t)i;
    node->forwards.slots_free_count = NODE_SLOTS_MAX;
}

/* Records in the data directory that it is damaged, after a failed recovery. Keeps an earlier such
 * record and its list of members, because a failed recovery may know only the initial members, or
 * none. */
static void mark_at_open(struct node *node)
{
    struct data_dir_members marked;
    if (node->store.data_dir == NULL || data_dir_damaged(node->store.data_dir, &marked)) return;
    node_mark_damaged(node);
}

enum tl_err node_open(const struct node_options *options, const struct node_io *io,
                      struct node **out_node, struct tl_fault *out_fault)
{
    struct node *node = xcalloc(1, sizeof *node);
    struct tl_fault fault;
    if (out_fault == NULL) out_fault = &fault;

    node->io = *io;
    node->requests.check_ns = NODE_NEVER;
    node->membership.check_ns = NODE_NEVER;
    node->digests.deadline_ns = NODE_NEVER;
    node->reports.deadline_ns = NODE_NEVER;
    node->changes.check_ns = NODE_NEVER;
    node->replica_job.check_ns = NODE_NEVER;

    copy_options(node, options);
    init_random(node);
    prng_init(&node->watches.prng, node->incarnation);
    node->histories.base_bytes = options->history_bytes;
    node->histories.extra_bytes = options->history_extra_bytes;
    node->histories.block_bytes = (size_t)node_limit(node, HISTORY_BLOCK_BYTES);
    node->attempts.check_ns = NODE_NEVER;
    node->deletions.base_bytes = (size_t)node_limit(node, NODE_DELETIONS_BYTES);
    node->deletions.block_bytes = node->histories.block_bytes;
    node->backfill.check_ns = NODE_NEVER;
    node->patience.due_ns = NODE_NEVER;
    node_enter(node);
    node_histories_step(node);

    node->bootstrap.seeds_count = TL_MIN(options->seeds_count, SHARDED_MEMBERS_MAX);
    for (uint32_t i = 0; i < node->bootstrap.seeds_count; i++)
        node->bootstrap.seeds[i].member = options->seeds[i];
    node->bootstrap.is_joining = options->join != NULL || options->waits_to_be_added;
    if (options->join != NULL) {
        TL_ASSERT(node->bootstrap.seeds_count < TL_COUNT_OF(node->bootstrap.seeds));
        node->bootstrap.seeds[node->bootstrap.seeds_count++].member = *options->join;
    }

    raft_index stopped[NODE_GROUPS_MAX];
    enum tl_err err = open_stores(node, stopped, out_fault);
    if (err == TL_OK) err = recover(node, out_fault);
    if (err == TL_OK) node_reads_resume(node, stopped);
    if (err == TL_OK) err = node_scrub_open(node, out_fault);
    if (err == TL_OK && node->groups_count == 0) {
        err = node_bootstrap_init(node, options->bootstrap_refusal, out_fault);
    }
    if (err == TL_ERR_CORRUPT) mark_at_open(node);
    if (err != TL_OK) {
        node_abandon(node);
        return err;
    }

    node_check(node);
    *out_node = node;
    return TL_OK;
}

static void free_batches(struct node_batch *batch)
{
    while (batch != NULL) {
        struct node_batch *next = batch->next;
        free(batch);
        batch = next;
    }
}

static void free_jobs(struct node *node)
{
    TL_ASSERT(node->is_failed);
    while (node->jobs.all != NULL) {
        struct node_job *job = node->jobs.all;
        node->jobs.all = job->next_all;
        for (uint32_t i = 0; i < job->read.entries_count; i++) {
            buf_release(job->read.entries[i]);
        }
        free(job);
    }
}

void node_close(struct node *node)
{
    if (node == NULL) return;
    if (node->flush.has_stop_index && !node->is_failed) node_reads_record_stop(node);
    node->is_failed = true; /* so that nothing is sent while the requests are ended */

    node_writes_close(node);
    node_recovery_close(node);
    node_forwards_close(node);
    node_watches_close(node);
    node_fetches_close(node);
    node_checkpoints_close(node);
    node_backups_close(node);
    node_reads_close(node);
    node_prefetches_close(node);
    node_snapshot_job_clear(&node->scrub.job);
    node_recheck_close(node);
    node_send_close(node);
    node_receive_close(node);
    node_install_close(node);
    node_replicas_close(node);
    node_changes_close(node);
    node_log_queries_close(node);
    node_leader_transfers_close(node);
    node_outbox_close(node);
    TL_ASSERT(node->requests.clients.count == 0); /* every request has ended */
    TL_ASSERT(node->requests.admin.count == 0);

    for (uint32_t i = 0; i < NODE_GROUPS_MAX; i++) {
        node_group_close(node->groups[i]);
        buf_release(node->bootstrap.entries[i]);
    }
    free_batches(node->commits.oldest);
    free_batches(node->commits.free);
    free_jobs(node);
    free(node->placement);
    free(node->membership.hint);

    log_store_close(node->store.log);
    if (node->is_abandoned && node->store.data_dir != NULL) data_dir_discard(node->store.data_dir);
    data_dir_close(node->store.data_dir);
    free((char *)node->options.address);
    free((char *)node->options.peer_address);
    free((char *)node->options.data_dir);
    free(node);
}

void node_abandon(struct node *node)
{
    /* This process has written nothing to the Raft log, so no other node relies on anything that it
     * has stored. */
    TL_ASSERT(node->commits.sequence == 0);
    node->is_abandoned = true;
    node_close(node);
}

struct log_store *node_log_store(struct node *node)
{
    return node->store.log;
}
