/* repair.c - asks other replicas for a snapshot that replaces a damaged LMDB table.
 *
 * The damaged replica periodically sends a FRAME_REPAIR request to a healthy replica, which may be
 * the leader or a follower. That replica confirms the request, flushes its memtables if its table
 * on disk is older than the start of the requester's log, and sends a snapshot (send.c).
 *
 * The damaged replica's Raft log and vote are intact, so it still stores entries and votes. It does
 * not apply entries, campaign, serve reads, send snapshots or compact its log. No data is discarded
 * before an intact copy is durable (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based
 * Storage", FAST '18).
 *
 * A replica that has no connection to a healthy voter is the "last resort". It may lead, so that
 * read indexes work, but proposes no commands. If its damage is confined to single items, it also
 * applies entries to its memtables, which it never flushes, and serves fetches. Such a read is
 * linearizable as usual: it waits for its read index, and every item that it or an applied entry
 * uses has passed its check. That ends when an entry needs a damaged item.
 *
 * The log grows meanwhile, so it has a bound (is_log_full()). At the bound the replica accepts no
 * entries. After the repair it catches up like any follower that lags.
 *
 * The repair must work without a leader. Suppose that the leader of three replicas fails, and of
 * the other two only the damaged one has the last entry. The healthy replica cannot win an
 * election, because its log is behind, and the damaged replica does not campaign until it is
 * repaired.
 */

#include "maintenance.h"

/* How long a damaged replica waits for a peer to confirm its request for a snapshot, before it asks
 * another peer. */
#define REPAIR_CONFIRM_NS 1000000000ull

/* ---- the damaged replica ---- */

/* Returns the next peer after the current repair source that may have a healthy replica, or
 * NULL. */
static const struct node_peer *choose_source(const struct node_group *group)
{
    const struct node *node = group->node;
    uint32_t first = 0;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        if (node->peers[i].id == group->repair.source) first = i + 1;
    }
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[(first + i) % node->peers_count];
        if (node_group_is_healthy_at(group, peer)) return peer;
    }
    return NULL;
}

static void ask(struct node_group *group)
{
    struct node *node = group->node;
    struct group_repair *repair = &group->repair;
    const struct node_peer *source = node_find_peer(node, repair->source);
    uint64_t spent_ns = repair->confirmed_ns - repair->chosen_ns;
    if (source == NULL || !node_group_is_healthy_at(group, source) ||
        node->now_ns >= repair->confirmed_ns + REPAIR_CONFIRM_NS + node_send_grace_ns(spent_ns)) {
        source = choose_source(group);
        if (source == NULL) return;
        repair->source = source->id;
        repair->failures_count += spent_ns > 0;
        repair->chosen_ns = repair->confirmed_ns = node->now_ns;
    }
    const struct repair_request request = {
        .group = group->id,
        .replica = group->replica.id,
        .index_min = TL_MAX(node_group_table_index_min(group), 1u),
    };
    node_repair_send(node, source->id, &request);
}

static struct member_set find_healthy_voters(const struct node_group *group)
{
    struct voters voters = node_group_own_voters(group);
    struct member_set all = voters_all(&voters), healthy = {};
    MEMBER_SET_FOR_EACH (i, all) {
        if (node_group_is_healthy_at(group, &group->node->peers[i])) member_set_add(&healthy, i);
    }
    return healthy;
}

/* ---- free space ---- */

/* Returns the number of bytes that the repair has yet to write. */
static uint64_t unwritten_bytes(const struct node_group *group)
{
    uint64_t bytes = group->snapshot.offered_bytes;
    if (bytes == 0) return table_data_bytes(group->storage.table);
    const struct node_receiving *receiving = node_receive_find(group->node, group->id);
    if (receiving == NULL || receiving->peer == group->node->self) return bytes;
    uint32_t chunks_count = receiving->info.chunks_count;
    return bytes / chunks_count * (chunks_count - receiving->stored);
}

/* Returns whether the log must stop growing. It may fill half of its map, and leaves the space for
 * the repair and the usual minimum. But if no repair is possible now and the group needs this
 * replica, that space is of more use for the log. The leader then refuses writes in time
 * (peers/space.c), and part of the last reserve remains for the entries of elections. */
static bool is_log_full(const struct node_group *group, uint64_t free_bytes)
{
    const struct node *node = group->node;
    if (log_store_used_bytes(node->store.log) >= node->options.log_map_bytes / 2) return true;
    bool can_repair = group->repair.missing_bytes == 0 && node_group_has_healthy_peer(group);
    uint64_t margin_bytes = node_last_reserve_bytes(node) / 2;

    struct voters voters = node_group_own_voters(group);
    struct member_set healthy = find_healthy_voters(group);
    bool is_needed = quorum_judge(&voters, healthy, healthy, NULL).is_lost;
    if (!can_repair && is_needed) return free_bytes < margin_bytes;
    /* The margin keeps small changes of the free space from reversing the decision. */
    uint64_t kept_bytes = unwritten_bytes(group) + node->options.free_bytes_min;
    return free_bytes < kept_bytes + (group->repair.is_log_full ? margin_bytes : 0);
}

static void check_space(struct node_group *group)
{
    struct node *node = group->node;
    struct group_repair *repair = &group->repair;
    uint64_t free_bytes = node_free_bytes(node);
    uint64_t needed_bytes = unwritten_bytes(group) + node_receive_reserve_bytes(group);
    repair->missing_bytes = needed_bytes - TL_MIN(needed_bytes, free_bytes);
    if (is_log_full(group, free_bytes) == repair->is_log_full) return;
    repair->is_log_full = !repair->is_log_full;
    raft_set_log_full(group->raft, repair->is_log_full);
    node_log(node, repair->is_log_full ? LOG_LEVEL_WARN : LOG_LEVEL_INFO,
             repair->is_log_full ? "refusing_entries" : "stopped_refusing_entries",
             "group=%u free_bytes=%llu missing_bytes=%llu", group->id,
             (unsigned long long)free_bytes, (unsigned long long)repair->missing_bytes);
}

/* ---- periodic work in the event loop ---- */

static bool may_begin_repair(const struct node_group *group)
{
    struct node *node = group->node;
    /* If every table meets the same error, the replicas would otherwise keep copying each other. */
    bool is_paused =
        node_group_is_suspect(group) && node->now_ns < group->suspicions.paused_until_ns;
    return !is_paused && !node->is_stopping && !group->replica.is_muted &&
           node_receive_find(node, group->id) == NULL && node->recheck.group != group;
}

void node_repairs_step(struct node *node)
{
    for (uint32_t i = 0; i < node->groups_count && !node->is_failed; i++) {
        struct node_group *group = node->groups[i];
        if (!node_group_is_damaged(group)) continue;
        node_group_set_last_resort(group, member_set_is_empty(find_healthy_voters(group)));
        if (!node_group_is_readable(group)) node_group_refuse_reads(group, TL_ERR_DAMAGED);
        node_group_lose_writes(group);
        check_space(group);
        bool is_due = node->now_ns >= group->repair.ask_ns;
        if (is_due) group->repair.ask_ns = node->now_ns + SNAPSHOT_ASK_NS;
        if (!may_begin_repair(group)) continue;
        if (is_due) ask(group);
        node_recheck_step(group);
    }
}

uint64_t node_repairs_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        if (node_group_is_damaged(group)) deadline_ns = TL_MIN(deadline_ns, group->repair.ask_ns);
    }
    return deadline_ns;
}

void node_repair_reset(struct node_group *group)
{
    if (node_group_is_damaged(group)) return;
    group->repair = (struct group_repair){.source = RAFT_ID_NONE};
    raft_set_log_full(group->raft, false);
}

/* ---- frames ---- */

/* Waiting for a slow cut counts as progress, because a replacement would have to wait as long. */
static void record_confirmation(struct node_group *group)
{
    struct node *node = group->node;
    struct group_repair *repair = &group->repair;
    repair->confirmed_ns = node->now_ns;
    if (repair->missing_bytes == 0 && repair->failures_count < SNAPSHOT_EXCUSED_FAILURES &&
        node->now_ns >= repair->chosen_ns + SNAPSHOT_SLOW_CUT_NS)
        node_note_copying(node);
}

enum tl_err node_on_repair(struct node *node, raft_id peer, struct bytes payload)
{
    struct repair_request request;
    enum tl_err err = repair_request_decode(payload, &request);
    if (err != TL_OK) return err;
    struct node_group *group = node_find_group(node, request.group);
    if (group == NULL) return TL_OK;

    if (request.is_confirmation) {
        if (request.is_delegated) {
            node_delegation_confirm(group, peer, &request);
        } else if (peer == group->repair.source) {
            record_confirmation(group);
        }
        return TL_OK;
    }

    /* A damaged replica asks only for itself; only a delegation names another replica. */
    if (!request.is_delegated && node_store_of(node, request.replica) != peer)
        return TL_ERR_INVALID;
    if (request.is_delegated ? node_send_accept_delegation(group, &request)
                             : node_send_accept_repair(group, &request)) {
        request.is_confirmation = true;
        node_repair_send(node, peer, &request);
    }
    return TL_OK;
}
