/* install.c - replaces a group's LMDB table with the table built from a received snapshot.
 *
 * 1. The new table is complete, durable and open (RECEIVING_READY). The group keeps using the old
 *    table until Raft accepts the snapshot, which may require knowing that the sender is the
 *    leader.
 * 2. The group stops applying entries and flushing memtables; a running flush finishes first.
 * 3. After raft_snapshot_install(), one transaction on the log's database records the new table's
 *    number and the new start of the log (RECEIVING_INSTALLING). This is the atomic switch.
 * 4. Once that is durable, reads use the new table, and applying resumes after the snapshot's
 *    index.
 * 5. When the old table's last reader has ended, the old table is closed and deleted.
 *
 * A snapshot that replaces a damaged or fragmented table may be at or below the Raft commit index.
 * The log entries and the Raft state then stay as they are: step 3 only records the new table's
 * number, and the entries after the snapshot are applied, possibly for the second time.
 *
 * A crash leaves one unused table directory: the new table's before the switch, and the old table's
 * after it. The next startup deletes that directory.
 */

#include "snapshot.h"

#include "trilith/base/crash_point.h"

/* ---- before the table is replaced ---- */

/* Returns true if a log batch that is still being written may delete entries of the group. */
static bool may_lose_entries(const struct node_group *group)
{
    for (const struct node_batch *batch = group->node->commits.oldest; batch != NULL;
         batch = batch->next) {
        for (uint32_t i = 0; i < batch->log.ops_count; i++) {
            const struct log_op *op = &batch->log.ops[i];
            if (op->group == group->id && op->deletable > 0) return true;
        }
    }
    return false;
}

void node_issue_table_switch(struct node_group *group, uint64_t table_number)
{
    const struct log_op op = {
        .group = group->id,
        .replica = LOG_REPLICA_NEW_TABLE,
        .table_number = table_number,
    };
    node_issue_op(group->node, &op);
}

/* Starts replacing the group's LMDB table with a snapshot whose last entry this replica already
 * knows to be committed. Only the table changes; the Raft log and state stay as they are. */
static void begin_table_switch(struct node_group *group, struct node_receiving *receiving)
{
    struct node *node = group->node;
    raft_index index = receiving->info.state.index;
    TL_ASSERT(node_group_holds_log(group));
    if (index < node_group_table_index_min(group)) {
        group->snapshot.installing = NULL;
        node_receive_reply(node, receiving, SNAPSHOT_REPLY_BROKEN, 0);
        node_receive_end(node, receiving, "log entries after the snapshot are deleted or damaged");
        return;
    }
    /* Wait until the snapshot's last entry is committed and durable in the local log, and until no
     * log write in progress can delete entries that must be applied after the snapshot. This
     * function is called again after each log write. */
    if (index > group->core.applicable || may_lose_entries(group)) return;
    receiving->state = RECEIVING_INSTALLING;
    CRASH_POINT("install-begun");
    node_issue_table_switch(group, receiving->job.table_name.number);
}

static void begin_install(struct node *node, struct node_receiving *receiving)
{
    struct node_group *group = node_find_group(node, receiving->group);
    TL_ASSERT(receiving->state == RECEIVING_READY);
    TL_ASSERT(receiving->table != NULL);
    TL_ASSERT(group->snapshot.installing == NULL || group->snapshot.installing == receiving);
    TL_ASSERT(group->snapshot.install == NULL);

    /* Pauses applying entries and flushing them to the old table. */
    group->snapshot.installing = receiving;
    if (node->flush.group == group) return;
    struct raft *raft = node_group_input(group);
    if (raft == NULL) return;

    if (node_group_holds_log(group) && receiving->info.state.index <= group->core.commit) {
        begin_table_switch(group, receiving);
        return;
    }

    const struct snapshot_info *info = &receiving->info;
    const struct raft_base base = {
        .index = info->state.index,
        .term = info->state.term,
        .hash = info->state.chain_hash,
        .time_us = info->state.time_us,
    };
    struct bytes conf_bytes = bytes_make(info->conf, info->conf_bytes);
    struct raft_conf conf;
    enum tl_err err = conf_payload_decode(conf_bytes, &conf);
    /* The snapshot's Raft configuration was validated when the snapshot was offered. */
    TL_ASSERT(err == TL_OK);

    TL_ASSERT(node->flush.group != group);
    err = raft_snapshot_install(raft, node_group_replica(group, receiving->peer), &base, &conf);
    if (err == TL_OK) {
        receiving->state = RECEIVING_INSTALLING;
        receiving->install = (struct log_install){
            .base = base, .table_number = receiving->job.table_name.number, .conf = conf_bytes};
        group->snapshot.install = &receiving->install;
        CRASH_POINT("install-begun");
        return;
    }

    group->snapshot.installing = NULL;
    /* If Raft cannot accept the snapshot yet, the installation is retried in the next iteration of
     * the event loop. */
    if (err == TL_ERR_NO_LEADER || (err == TL_ERR_STALE && node_group_holds_log(group))) return;
    TL_ASSERT(err != TL_ERR_BUSY); /* a group installs only one snapshot at a time */
    bool is_stale = err == TL_ERR_STALE;
    node_receive_reply(node, receiving, is_stale ? SNAPSHOT_REPLY_STALE : SNAPSHOT_REPLY_BROKEN, 0);
    node_receive_end(node, receiving,
                     is_stale ? "the log already covers the snapshot"
                              : "the log has a different entry at the snapshot's index");
}

/* ---- after the table has been replaced ---- */

bool node_install_table(struct node_group *group, struct table *table, bool is_stand_in)
{
    node_group_set_stand_in(group, is_stand_in);
    group->snapshot.closing = is_stand_in ? group->storage.table : NULL;
    group->rebuild = (struct group_rebuild){};
    return node_group_replace_table(group, table);
}

static void report_installed(struct node_group *group, const struct node_receiving *receiving,
                             raft_index before, bool keeps_suffix)
{
    struct node *node = group->node;
    const struct group_state *state = &receiving->info.state;
    node->metrics.snapshots_installed_count++;
    node_log(node, LOG_LEVEL_INFO, "snapshot_installed",
             "group=%u index=%llu rows=%llu before=%llu keeps_suffix=%d ms=%llu", group->id,
             (unsigned long long)state->index, (unsigned long long)state->rows_count,
             (unsigned long long)before, keeps_suffix ? 1 : 0,
             (unsigned long long)((node->now_ns - receiving->began_ns) / 1000000));
}

/* Marks a damaged replica as repaired. Any installed snapshot repairs it, even a snapshot that the
 * leader has sent for another reason. */
static void end_repair(struct node_group *group)
{
    struct node *node = group->node;
    group->snapshot.offered_bytes = 0;
    group->snapshot.overruns_count = 0;
    group->snapshot.stored_max = 0;
    if (!node_group_is_damaged(group)) return;
    node_group_end_damage(group);
    node_group_end_divergence(group);
    node_log(node, LOG_LEVEL_INFO, "table_repaired", "group=%u index=%llu", group->id,
             (unsigned long long)group->state.group.index);
}

void node_install_done(struct node_group *group)
{
    struct node *node = group->node;
    struct node_receiving *receiving = TL_TAKE(&group->snapshot.installing);
    TL_ASSERT(receiving != NULL);
    TL_ASSERT(receiving->state == RECEIVING_INSTALLING);

    const struct snapshot_info *info = &receiving->info;
    bool keeps_log = TL_TAKE(&group->snapshot.install) == NULL;
    raft_index before = group->state.group.index;

    node_group_name_table(group, receiving->job.dir, receiving->job.table_name.number);
    if (!node_install_table(group, TL_TAKE(&receiving->table), false)) return;
    node_group_set_conf(group, bytes_make(info->conf, info->conf_bytes));
    if (keeps_log) node_group_resume_apply(group);

    CRASH_POINT("install-published");
    node_member_wake(node);
    node_group_writes_installed(group);
    if (receiving->peer != node->self) {
        report_installed(group, receiving, before, keeps_log || receiving->install.keeps_suffix);
    }

    end_repair(group);
    node_receive_reply(node, receiving, SNAPSHOT_REPLY_INSTALLED, 0);
    node_receive_end(node, receiving, NULL);
}

/* ---- periodic work in the event loop ---- */

static void step(struct node *node, struct node_receiving *receiving)
{
    const struct node_group *group = node_find_group(node, receiving->group);
    TL_ASSERT(group != NULL); /* a replica that receives a snapshot is not destroyed */
    if (receiving->state == RECEIVING_READY) {
        begin_install(node, receiving);
    } else if (receiving->state == RECEIVING_COPYING) {
        node_copy_step(node, receiving);
    } else if (receiving->state == RECEIVING_STAGING &&
               !node_receive_is_wanted(group, receiving->info.state.index)) {
        node_receive_reply(node, receiving, SNAPSHOT_REPLY_STALE, 0);
        node_receive_end(node, receiving, "the log already covers the snapshot");
    }
    if (node_receive_is_waiting(node, receiving) &&
        node->now_ns > receiving->heard_ns + JOB_STALLED_NS) {
        node_receive_end(node, receiving, "the sender has stopped responding");
    }
}

void node_receive_step(struct node *node)
{
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX && !node->is_failed; i++) {
        struct node_receiving *receiving = &node->snapshots.receivings[i];
        if (receiving->state != RECEIVING_FREE) step(node, receiving);
    }
}

/* ---- the replaced table ---- */

void node_install_retire(struct node *node)
{
    struct node_snapshot_job *job = &node->snapshots.retiring;
    for (uint32_t i = 0; i < node->groups_count && !job->is_in_flight; i++) {
        struct node_group *group = node->groups[i];
        struct table *table = views_take_retired(group->storage.views);
        if (table == NULL) continue;

        /* A suspect table and its stand-in replace each other, and have the same directory. */
        if (strcmp(table_dir(table), group->storage.table_dir) == 0) {
            if (table == group->snapshot.closing) group->snapshot.closing = NULL;
            table_close(table);
            continue;
        }

        TL_ASSERT(job->table == NULL);
        job->group = group->id;
        job->table = table;
        text_format(job->dir, sizeof job->dir, "%s", table_dir(table));
        node_snapshot_give(node, job, SNAPSHOT_JOB_ABORT);
    }
}

void node_install_retired(struct node *node, enum tl_err err, const struct tl_fault *fault)
{
    TL_ASSERT(node->snapshots.retiring.table == NULL);
    node_space_changed(node);
    if (err == TL_OK) return;
    /* A failure to delete the replaced table is only logged, because the next startup retries
     * it. */
    node_log(node, LOG_LEVEL_WARN, "table_not_deleted", "dir=\"%s\" reason=\"%s\"",
             node->snapshots.retiring.dir, node_snapshot_reason(err, fault));
}

void node_install_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    node_snapshot_job_clear(&node->snapshots.retiring);
    node_snapshot_job_clear(&node->snapshots.rebuild);
}
