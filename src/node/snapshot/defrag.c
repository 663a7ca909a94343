/* defrag.c - rewrites a group's LMDB table, so that its free pages go back to the file system.
 *
 * LMDB never shrinks a file. The replica therefore flushes its memtables, the snapshot thread
 * copies the table into a new, compact one, and install.c switches to the copy as if it were a
 * snapshot received from a peer. The replica keeps applying entries during the copy. The copy lacks
 * those entries, so they are applied again after the switch.
 *
 * The copy takes the place of the group's incoming snapshot (struct node_receiving), so it ends
 * when a peer offers a snapshot that the replica needs.
 *
 * A node also rewrites a table by itself, once the file has been mostly free for --defrag-after.
 * The replicas of a group take turns by the one-bit algorithm (Lamport, The Mutual Exclusion
 * Problem, part II): a node announces the group in its reports, withdraws for a node with
 * a lower id, and begins when no other node announces the group. The announcement lasts until the
 * new table has caught up. Two rewrites can overlap only if a report takes longer than
 * ANNOUNCEMENT_NS, which delays reads but is safe.
 */

#include "snapshot.h"

#include <stdatomic.h>

#define CHECK_INTERVAL_NS 1000000000ull
#define ANNOUNCEMENT_NS 2000000000ull /* the time from an announcement to its automatic rewrite */
#define LENGTHY_NS 1000000000ull      /* the time for which a replica leads during its rewrite */
#define DEFRAG_GAIN_BYTES_MIN (32u * 1024u * 1024u)
#define CHURN_FLUSHES_COUNT 3u
#define SPOOL_SPACE_FACTOR 4u /* the free space, in tables, from which a copy is spooled */
#define RETRY_FACTOR 6u       /* the pause after a failed rewrite, in multiples of --defrag-after */

/* Sets the group that this node's reports name as being rewritten; 0 for none. */
static void announce(struct node *node, raft_group id)
{
    node->snapshots.rewriting = id;
    node->snapshots.announced_ns = node->now_ns;
}

/* ---- one rewrite ---- */

/* Returns the free space that a copy must leave. A rewrite may use a part of the last reserve,
 * because nothing else returns space to the file system. */
static uint64_t kept_bytes(const struct node *node)
{
    return TL_MIN(node_last_reserve_bytes(node), node_free_bytes(node) / 2);
}

static enum tl_err begin(struct node *node, raft_group id)
{
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) return err;
    struct node_group *group = node_find_group(node, id);
    if (id == 0 || group == NULL || group->replica.is_muted) return TL_ERR_NOT_FOUND;
    if (group->repair.is_damaged) return TL_ERR_DAMAGED;
    if (group->state.group.index == 0) return TL_ERR_STARTING;

    struct node_defrag_status *status = &node->snapshots.defrag;
    if (status->is_running || node_receive_find(node, id) != NULL) return TL_ERR_BUSY;
    uint64_t needed = table_data_bytes(group->storage.table) + kept_bytes(node);
    if (node_free_bytes(node) < needed) return TL_ERR_NO_SPACE;
    struct node_receiving *receiving = node_receive_take(group, node->self);
    if (receiving == NULL) return TL_ERR_BUSY;

    /* The entries that are applied during the copy are applied again after the switch, so the log
     * must keep them. */
    group->log.is_held = true;
    receiving->state = RECEIVING_COPYING;
    receiving->info = (struct snapshot_info){.group = id, .state = group->state.group};
    node_group_want_flush(group, group->state.group.index);

    *status = (struct node_defrag_status){
        .is_running = true,
        .group = id,
        .number = status->number + 1,
        .bytes_before = table_file_bytes(group->storage.table),
    };
    announce(node, id);
    return TL_OK;
}

enum tl_err node_defrag(struct node *node, raft_group id)
{
    node_enter(node);
    return begin(node, id);
}

static void begin_copy(struct node_group *group, struct node_receiving *receiving)
{
    struct node *node = group->node;
    struct node_snapshot_job *job = &receiving->job;
    if (!node_snapshot_prepare_cut(group, job)) {
        node_receive_end(node, receiving, "the table has too many readers");
        return;
    }
    node_snapshot_prepare_table(group, job);
    job->free_bytes_min = kept_bytes(node);
    job->info = &receiving->copied;

    /* Without a temporary file the table is read twice, which costs one disk read for each page of
     * an old table that is not in memory. */
    uint64_t bytes = table_data_bytes(group->storage.table);
    job->is_spooled =
        bytes > node_limit(node, SNAPSHOT_UNSPOOLED_BYTES_MAX) &&
        node_free_bytes(node) / SPOOL_SPACE_FACTOR > bytes + node->options.free_bytes_min;
    node_long_job_begin(group, &job->whole, NODE_JOB_DEFRAG);
    node_snapshot_give(node, job, SNAPSHOT_JOB_COPY);
}

void node_defrag_step(struct node *node, struct node_receiving *receiving)
{
    TL_ASSERT(receiving->state == RECEIVING_COPYING);
    struct node_group *group = node_find_group(node, receiving->group);
    /* The copy holds the log, and peers may be waiting for the deletion of a damaged entry. */
    bool is_log_damaged = group->log.damaged_index != 0;
    if (node->is_stopping || group->replica.is_muted || group->repair.is_damaged ||
        is_log_damaged) {
        atomic_store(&receiving->job.is_canceled, true);
        if (receiving->job.is_in_flight) return;
        node_receive_end(node, receiving,
                         is_log_damaged ? "the log is damaged" : "the replica has stopped");
        return;
    }

    if (receiving->job.is_in_flight) {
        /* A thread that hangs must not keep the log, so the rewrite ends without its job. */
        if (receiving->job.whole.verdict == NULL) return;
        atomic_store(&receiving->job.is_canceled, true);
        node_receive_end(node, receiving, receiving->job.whole.verdict);
    } else if (group->rebuild.missing_bytes > 0) {
        node_receive_end(node, receiving, "the table's flush waits for free space");
    } else if (group->flush.durable_index >= receiving->info.state.index &&
               group != node->snapshots.rebuilding) {
        begin_copy(group, receiving);
    }
}

void node_defrag_end(struct node *node, const char *reason)
{
    struct node_defrag_status *status = &node->snapshots.defrag;
    struct node_group *group = node_find_group(node, status->group);
    TL_ASSERT(status->is_running);
    status->is_running = false;
    status->bytes_after = table_file_bytes(group->storage.table);
    uint64_t pause_ns = reason != NULL ? RETRY_FACTOR * node->options.defrag_after_ns : 0;
    group->storage.defrag_ns = pause_ns > 0 ? node->now_ns + pause_ns : 0;
    if (reason != NULL) {
        (void)text_format(status->error, sizeof status->error, "%s", reason);
        node_log(node, LOG_LEVEL_WARN, "defrag_failed", "group=%u reason=\"%s\"", group->id,
                 reason);
        return;
    }
    node_log(node, LOG_LEVEL_INFO, "defragmented", "group=%u bytes_before=%llu bytes=%llu",
             group->id, (unsigned long long)status->bytes_before,
             (unsigned long long)status->bytes_after);
}

/* ---- automatic rewrites ---- */

/* Returns whether most of the table's file is free. A flush copies the pages that it changes, and
 * LMDB reuses the old pages only some flushes later. A rewrite would not keep those pages free. */
static bool is_sparse(const struct node_group *group)
{
    const struct node *node = group->node;
    uint64_t data_bytes = table_data_bytes(group->storage.table);
    uint64_t flush_bytes = node->options.flush_bytes / (node->groups_count - 1);
    uint64_t churn_bytes = CHURN_FLUSHES_COUNT * TL_MIN(data_bytes, flush_bytes);
    uint64_t least_bytes = TL_MAX(churn_bytes, node_limit(node, DEFRAG_GAIN_BYTES_MIN));
    return table_file_bytes(group->storage.table) > data_bytes + TL_MAX(data_bytes, least_bytes);
}

/* Returns whether all other voters of the group are intact, and have just sent a message. */
static bool has_all_voters(const struct node_group *group)
{
    struct node *node = group->node;
    const struct raft_conf *conf = raft_newest_conf(group->raft);
    for (uint32_t i = 0; i < conf->voters_count; i++) {
        if (conf->voters[i] == group->replica.id) continue;
        const struct node_peer *peer = node_find_peer(node, node_store_of(node, conf->voters[i]));
        if (peer == NULL || !node_group_is_healthy_at(group, peer) ||
            node->now_ns >= peer->heard_ns + ANNOUNCEMENT_NS / 2)
            return false;
    }
    return conf->outgoing_count == 0;
}

/* Returns whether the table is due for a rewrite, and nothing on this node is in the way. The copy
 * must leave the free space that writes need. A reader would keep the old file. */
static bool is_ready(const struct node_group *group)
{
    const struct node *node = group->node;
    return group->storage.defrag_ns != 0 && node->now_ns >= group->storage.defrag_ns &&
           node_group_serves(group) && !group->repair.is_unchecked &&
           !node_backup_is_using(group) && !node_send_is_using(group) &&
           !node_scrub_is_using(group) && has_all_voters(group) &&
           node_snapshot_has_spool_space(group);
}

/* Returns the lowest id of the other members that announce a rewrite of the group, or
 * RAFT_ID_NONE. */
static raft_id find_rival(const struct node_group *group)
{
    const struct node *node = group->node;
    raft_id rival = RAFT_ID_NONE;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        if (peer->rewriting != group->id || !node_peer_is_up(node, peer)) continue;
        if (rival == RAFT_ID_NONE || peer->id < rival) rival = peer->id;
    }
    return rival;
}

/* Begins the announced rewrite, keeps waiting, or ends the announcement. */
static void advance(struct node *node)
{
    struct node_group *group = node_find_group(node, node->snapshots.rewriting);
    if (node->snapshots.defrag.is_running || (group != NULL && node_group_is_rewound(group)))
        return;
    raft_id rival = group != NULL ? find_rival(group) : RAFT_ID_NONE;
    if (group == NULL || !is_ready(group) || (rival != RAFT_ID_NONE && rival < node->self)) {
        announce(node, 0);
    } else if (rival == RAFT_ID_NONE &&
               node->now_ns >= node->snapshots.announced_ns + ANNOUNCEMENT_NS) {
        if (begin(node, group->id) != TL_OK) announce(node, 0);
    }
}

void node_defrag_plan(struct node *node)
{
    if (node->now_ns < node_defrag_deadline(node)) return;
    node->snapshots.defrag_check_ns = node->now_ns + CHECK_INTERVAL_NS;
    if (node->snapshots.rewriting != 0) advance(node);
    for (uint32_t i = 1; i < node->groups_count && node->options.defrag_after_ns > 0; i++) {
        struct node_group *group = node->groups[i];
        if (!is_sparse(group)) {
            group->storage.defrag_ns = 0;
        } else if (group->storage.defrag_ns == 0) {
            group->storage.defrag_ns = node->now_ns + node->options.defrag_after_ns;
        }
        if (node->snapshots.rewriting == 0 && is_ready(group) && find_rival(group) == RAFT_ID_NONE)
            announce(node, group->id);
    }
}

uint64_t node_defrag_deadline(const struct node *node)
{
    bool has_work = node->options.defrag_after_ns > 0 || node->snapshots.rewriting != 0;
    return has_work && node->groups_count > 0 ? node->snapshots.defrag_check_ns : NODE_NEVER;
}

bool node_defrag_is_slow(const struct node_group *group)
{
    const struct node_snapshots *snapshots = &group->node->snapshots;
    return snapshots->defrag.is_running && snapshots->defrag.group == group->id &&
           group->node->now_ns >= snapshots->announced_ns + LENGTHY_NS;
}
