/* recheck.c - returns a suspect table to service if no peer replaces it.
 *
 * An error or a crash of LMDB makes a table suspect, but its cause may be a bug that every replica
 * meets. A snapshot is preferred, because it also removes damage that no check finds. Without one:
 *
 * 1. A stand-in replaces the table, which is closed after its last reader. That discards whatever
 *    the failed call has left in memory. After a restart the replica already has a stand-in.
 * 2. The snapshot thread opens the table again, and checks it from the disk as a scrub does.
 * 3. The table's last entry is compared with the log.
 * 4. The marker is deleted, and the replica applies the entries after the table's index.
 *
 * That needs neither free space nor a leader. If the table fails step 2 or 3, its marker becomes
 * evidence, and only a snapshot helps. After any other error the steps are repeated later.
 *
 * A node checks one table at a time, and accepts no snapshot of that group meanwhile. The table of
 * group 0 is checked while the node starts (scrub.c).
 */

#include "maintenance.h"

/* The time for which a suspect table waits for a healthy peer to connect. */
#define WAIT_FOR_PEER_NS 2000000000ull
/* The time for which a suspect table waits for the snapshot of a healthy peer. That peer may be
 * unable to send one, for example if it lags behind the beginning of this replica's log. */
#define WAIT_FOR_SNAPSHOT_NS 30000000000ull

/* Returns whether the table may return to service if it passes. The table of a diverged replica
 * would pass, although its rows are wrong. */
static bool is_eligible(const struct node_group *group)
{
    const struct node *node = group->node;
    return node_group_is_suspect(group) && !node->digests.is_diverged && !group->replica.is_muted &&
           !node->is_stopping;
}

static bool is_due(const struct node_group *group)
{
    bool expects_snapshot = node_group_has_healthy_peer(group) && group->repair.missing_bytes == 0;
    uint64_t wait_ns = expects_snapshot ? WAIT_FOR_SNAPSHOT_NS : WAIT_FOR_PEER_NS;
    return group->node->now_ns >= group->suspicions.paused_until_ns + wait_ns;
}

/* ---- closing and opening ---- */

/* Replaces the table by a stand-in. node_install_retire() closes the table later. */
static void begin_close(struct node_group *group)
{
    const struct table *table = group->storage.table;
    const struct table_options options = {.dir = group->storage.table_dir, .group = group->id};
    /* After a failure the node has stopped. */
    (void)node_install_table(group, table_open_stand_in(&options, table_state(table)), true);
}

static void begin_open(struct node_group *group)
{
    struct node *node = group->node;
    struct node_snapshot_job *job = &node->recheck.job;
    node_snapshot_prepare_table(group, job);
    job->table_name.number = group->storage.table_number;
    job->reads_disk = true;
    job->slice_bytes = node->scrub.job.slice_bytes;

    node->recheck.group = group;
    node_log(node, LOG_LEVEL_INFO, "recheck_begin", "group=%u", group->id);
    node_snapshot_give(node, job, SNAPSHOT_JOB_OPEN);
}

void node_recheck_step(struct node_group *group)
{
    const struct node *node = group->node;
    if (!is_eligible(group) || !is_due(group)) return;
    if (!node_group_has_stand_in(group)) {
        if (node->flush.group != group && node->snapshots.rebuilding != group) begin_close(group);
    } else if (group->snapshot.closing == NULL && node->recheck.group == NULL) {
        begin_open(group);
    }
}

/* ---- returning to service ---- */

/* Checks that the log continues the table. Damage in the log is no evidence against the table. */
static enum tl_err match_log(struct node_group *group, const struct group_state *state,
                             struct tl_fault *out_fault)
{
    if (state->index < group->log_check.damaged_index) {
        tl_fault_set(out_fault, "log", group->id, 0, "an entry after the table is damaged");
        return TL_ERR_DAMAGED;
    }

    enum tl_err err = raft_recover_applied(group->raft, state->index, state->chain_hash);
    if (err == TL_ERR_NOT_FOUND) {
        struct buf *entry = NULL;
        err = node_group_read_entry(group->node, group->id, state->index, &entry, out_fault);
        if (err != TL_OK) return TL_ERR_DAMAGED;
        if (!hash_equal(entry_hash(entry), state->chain_hash)) err = TL_ERR_CORRUPT;
        buf_release(entry);
    }
    if (err == TL_OK) return TL_OK;
    tl_fault_set(out_fault, group->storage.table_dir, group->id, state->index,
                 "the log does not have the table's last entry");
    return err;
}

enum tl_err node_recheck_unmark(struct node_group *group, const struct node_snapshot_job *job,
                                struct tl_fault *out_fault)
{
    node_scrub_report_disk(group->node, job);
    if (job->disk.is_inconclusive) {
        tl_fault_set(out_fault, job->dir, group->id, 0, "a page has changed during the check");
        return TL_ERR_IO;
    }

    enum tl_err err = table_mark_damaged(job->dir, TABLE_MARKER_NONE, out_fault);
    if (err != TL_OK) return err;
    node_log(group->node, LOG_LEVEL_WARN, "table_returned",
             "group=%u reason=\"the table has passed the full check, and matches its log\"",
             group->id);
    return TL_OK;
}

/* Lets the replica continue with the table in which the check has found no damage. */
static enum tl_err resume(struct node_group *group, struct tl_fault *out_fault)
{
    struct node *node = group->node;
    struct node_recheck *recheck = &node->recheck;
    if (node_group_input(group) == NULL) return TL_OK;
    enum tl_err err = match_log(group, table_state(recheck->table), out_fault);
    if (err == TL_OK) err = node_recheck_unmark(group, &recheck->job, out_fault);
    if (err != TL_OK || !node_install_table(group, TL_TAKE(&recheck->table), false)) return err;

    node_group_resume_apply(group);
    node_member_wake(node);
    node_group_writes_installed(group);
    node_group_end_damage(group);
    node_repair_reset(group);

    err = node_group_load_conf(group, out_fault);
    if (err != TL_OK) node_group_fail(group, err, out_fault);
    return TL_OK;
}

/* ---- completed jobs ---- */

static void handle_failure(struct node_group *group, enum tl_err err, const struct tl_fault *fault)
{
    if (node_marker_of(err, fault) >= TABLE_MARKER_CONFINED) {
        node_group_fail(group, err, fault);
        return;
    }
    node_group_count_suspicion(group);
    node_log(group->node, LOG_LEVEL_WARN, "recheck_delayed", "group=%u reason=\"%s\"", group->id,
             node_snapshot_reason(err, fault));
}

void node_recheck_done(struct node *node, enum tl_err err, const struct tl_fault *fault)
{
    struct node_recheck *recheck = &node->recheck;
    struct node_snapshot_job *job = &recheck->job;
    struct node_group *group = recheck->group;
    struct tl_fault own_fault = {.group = group->id};
    if (err == TL_OK) fault = &own_fault;

    if (err == TL_OK && job->kind == SNAPSHOT_JOB_OPEN) {
        recheck->table = TL_TAKE(&job->table);
        err = table_reader_create(recheck->table, &job->reader);
    }
    if (err == TL_OK && is_eligible(group)) {
        if (job->reader != NULL) { /* the job frees its reader at the end of the table */
            node_snapshot_give(node, job, SNAPSHOT_JOB_CHECK);
            return;
        }
        err = resume(group, &own_fault);
    }

    if (err != TL_OK) handle_failure(group, err, fault);
    node_recheck_close(node);
}

void node_recheck_close(struct node *node)
{
    node_snapshot_job_clear(&node->recheck.job);
    table_close(TL_TAKE(&node->recheck.table));
    node->recheck.group = NULL;
}
