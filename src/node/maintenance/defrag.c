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

#include "maintenance.h"

#define CHECK_INTERVAL_NS 1000000000ull
#define ANNOUNCEMENT_NS 2000000000ull /* the time from an announcement to its automatic rewrite */
#define LENGTHY_NS 1000000000ull      /* the time for which a replica leads during its rewrite */
#define DEFRAG_GAIN_BYTES_MIN (32u * 1024u * 1024u)
#define CHURN_FLUSHES_COUNT 3u

/* Sets the group that this node's reports name as being rewritten; 0 for none. */
static void announce(struct node *node, raft_group id)
{
    node->rewrites.group = id;
    node->rewrites.announced_ns = node->now_ns;
}

/* ---- one rewrite ---- */

static enum tl_err begin(struct node *node, raft_group id)
{
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) return err;
    struct node_group *group = node_find_group(node, id);
    if (id == 0 || group == NULL || group->replica.is_muted) return TL_ERR_NOT_FOUND;
    if (node_group_is_damaged(group)) return TL_ERR_DAMAGED;
    if (group->state.group.index == 0) return TL_ERR_STARTING;

    err = node_copy_begin(group);
    if (err == TL_OK) announce(node, id);
    return err;
}

enum tl_err node_defrag(struct node *node, raft_group id)
{
    node_enter(node);
    return begin(node, id);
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
    return group->snapshot.defrag_ns != 0 && node->now_ns >= group->snapshot.defrag_ns &&
           node_group_serves(group) && !node_group_is_unchecked(group) &&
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
    struct node_group *group = node_find_group(node, node->rewrites.group);
    if (node->snapshots.defrag.is_running || (group != NULL && node_group_is_rewound(group)))
        return;
    raft_id rival = group != NULL ? find_rival(group) : RAFT_ID_NONE;
    if (group == NULL || !is_ready(group) || (rival != RAFT_ID_NONE && rival < node->self)) {
        announce(node, 0);
    } else if (rival == RAFT_ID_NONE &&
               node->now_ns >= node->rewrites.announced_ns + ANNOUNCEMENT_NS) {
        if (begin(node, group->id) != TL_OK) announce(node, 0);
    }
}

void node_defrag_plan(struct node *node)
{
    if (node->now_ns < node_defrag_deadline(node)) return;
    node->rewrites.check_ns = node->now_ns + CHECK_INTERVAL_NS;
    if (node->rewrites.group != 0) advance(node);
    for (uint32_t i = 1; i < node->groups_count && node->options.defrag_after_ns > 0; i++) {
        struct node_group *group = node->groups[i];
        node_copy_schedule(group, is_sparse(group));
        if (node->rewrites.group == 0 && is_ready(group) && find_rival(group) == RAFT_ID_NONE)
            announce(node, group->id);
    }
}

uint64_t node_defrag_deadline(const struct node *node)
{
    bool has_work = node->options.defrag_after_ns > 0 || node->rewrites.group != 0;
    return has_work && node->groups_count > 0 ? node->rewrites.check_ns : NODE_NEVER;
}

bool node_defrag_is_slow(const struct node_group *group)
{
    const struct node_snapshots *snapshots = &group->node->snapshots;
    return snapshots->defrag.is_running && snapshots->defrag.group == group->id &&
           group->node->now_ns >= group->node->rewrites.announced_ns + LENGTHY_NS;
}
