/* disk_state.c - detects members whose disk was restored from an old copy.
 *
 * Such a disk has lost votes and acknowledgements of entries ("promises") on which the other
 * members rely. Unlike an emptied disk, it still has its data directory's id, so the id does not
 * reveal the problem. Therefore each process sends every peer its "disk state": the term and last
 * log index of each group as found on disk at startup. A peer refuses the process if an earlier
 * process of the same member had sent a higher term, or had acknowledged a higher index in the same
 * term. A shorter log with a later term is accepted, because the leader of that term may have
 * truncated acknowledged entries that were not committed.
 *
 * A node records a peer's promises from its Raft messages, separately for each "incarnation" (a run
 * of the peer's process), whose id is in every message. A process makes its own promises after
 * startup, so they may exceed its disk state. The id keeps them out of the comparison, in whatever
 * order and on whichever connections the messages arrive.
 *
 * The promises of a replica no longer apply once its member reports that it has destroyed that
 * replica. If the member neither has the replica nor reports it as destroyed, its disk is an old
 * copy from before the replica was created.
 *
 * The disk state is the first frame on each Raft connection. Until it has been checked, and after
 * it has been refused, no message from that process is accepted. Otherwise the process could vote
 * for a leader that lacks entries which the member had acknowledged.
 *
 * Invariant, checked by promises_check(): a peer has at most one record of promises per
 * incarnation.
 */

#include "peers.h"

static void send(struct node *node, raft_id peer, const struct disk_state *disk_state)
{
    node->metrics.frames_sent_count++;
    struct buf *frame = disk_state_encode(disk_state);
    /* A send error is ignored, because the report of this node's disk state is sent again on the
     * next connection. It uses the same queue as votes, so that they cannot overtake it. */
    (void)node->io.send_urgent(node->io.context, peer, frame);
}

void node_disk_state_peer_up(struct node *node, struct node_peer *peer, enum peer_class class)
{
    if (node->groups_count == 0 || class != PEER_CLASS_RAFT) return;

    struct disk_state disk_state = {
        .incarnation = node->incarnation,
        .records_max = node->options.idempotency_records,
        .has_replicas = node_is_sharded(node),
    };
    for (uint32_t i = 0; i < node->routes_count; i++) {
        const struct node_group *group = node->groups[i];
        bool is_held = group->raft != NULL;
        /* A sharded cluster also reports absent replicas, so that the peer can tell a destroyed
         * replica from a lost one. */
        if (!is_held && !disk_state.has_replicas) continue;
        TL_ASSERT(group->id < NODE_GROUPS_MAX);
        disk_state.groups_count = TL_MAX(disk_state.groups_count, group->id + 1);
        disk_state.last[group->id] = group->log.start_last_index;
        disk_state.term[group->id] = group->log.start_term;
        disk_state.replicas[group->id] = (struct disk_state_replica){
            .is_held = is_held,
            .joined = group->replica.joined,
            .has_destroyed = group->replica.past.has_destroyed,
            .destroyed = group->replica.past.destroyed,
        };
    }

    send(node, peer->id, &disk_state);
}

static void promises_check(const struct node_peer *peer)
{
    TL_ASSERT(peer->promises_count <= NODE_INCARNATIONS_MAX);
    for (uint32_t i = 1; i < peer->promises_count; i++) {
        TL_ASSERT(peer->promises[i].incarnation != peer->promises[i - 1].incarnation);
    }
}

/* Returns the record of the terms and indexes that one process (incarnation) of the peer has
 * acknowledged, creating it if necessary, and makes it the newest. If there are too many records,
 * the oldest is deleted, not merged: a process must not be checked against its own
 * acknowledgements. */
static struct node_promises *promises_of(struct node_peer *peer, uint64_t incarnation)
{
    struct node_promises *all = peer->promises;
    uint32_t at = peer->promises_count;
    while (at > 0 && all[at - 1].incarnation != incarnation) at--;
    if (at > 0 && at == peer->promises_count) return &all[at - 1];

    /* `at` becomes the position, counted from 1, of the record that gives up its place. */
    struct node_promises found = {.incarnation = incarnation};
    if (at > 0) {
        found = all[at - 1];
    } else if (peer->promises_count < NODE_INCARNATIONS_MAX) {
        at = ++peer->promises_count;
    } else {
        at = 1;
    }

    TL_ASSERT(at >= 1);
    TL_ASSERT(at <= peer->promises_count);
    memmove(&all[at - 1], &all[at], (peer->promises_count - at) * sizeof all[0]);
    all[peer->promises_count - 1] = found;
    TL_ASSERT(found.incarnation == incarnation);
    return &all[peer->promises_count - 1];
}

/* Records the term and the acknowledged index that a peer's Raft message proves to be on the peer's
 * disk. Only messages that Raft sends after a durable write count. */
void node_disk_state_record(struct node_peer *peer, uint64_t incarnation,
                            const struct raft_message *message)
{
    bool is_ack = message->type == RAFT_APPEND_REPLY && message->reject == RAFT_REJECT_NONE;
    bool is_vote = message->type == RAFT_VOTE_REPLY && message->granted;
    bool is_own_term = message->type == RAFT_VOTE || message->type == RAFT_APPEND;
    if (!is_ack && !is_vote && !is_own_term) return;
    TL_ASSERT(message->group < NODE_GROUPS_MAX);
    /* Ignore a message whose term or index is out of range, as the Raft core does. */
    if (TL_MAX(message->term, message->index) > RAFT_NUMBER_MAX) return;

    struct node_promises *promises = promises_of(peer, incarnation);
    raft_term *term = &promises->term[message->group];
    raft_index *index = &promises->index[message->group];
    /* A new replica id means that the peer's previous replica was destroyed, so the terms and
     * indexes that it acknowledged no longer apply. */
    if (promises->replica[message->group] != message->from) {
        promises->replica[message->group] = message->from;
        *term = *index = 0;
    }

    if (message->term > *term) *index = 0;
    if (message->term >= *term && is_ack) *index = TL_MAX(*index, message->index);
    *term = TL_MAX(*term, message->term);
    promises_check(peer);
}

/* Returns true if the member `store` has destroyed this replica or a later one. The ids of a
 * member's replicas increase, and wrap around. */
static bool is_destroyed(raft_id store, raft_id replica, const struct disk_state_replica *known)
{
    const uint64_t range = UINT64_C(1) << RAFT_ID_REPLICA_BITS;
    if (!known->has_destroyed) return false;
    return (raft_id_of_replica(store, known->destroyed) - replica) % range < range / 2;
}

static bool lacks_replica(raft_id store, raft_id replica, const struct disk_state_replica *known)
{
    return !known->is_held || raft_id_of_replica(store, known->joined) != replica;
}

static bool breaks_promises(const struct node_peer *peer, const struct node_promises *promises,
                            const struct disk_state *disk_state)
{
    for (raft_group id = 0; id < NODE_GROUPS_MAX; id++) {
        if (disk_state->has_replicas && promises->term[id] > 0) {
            const struct disk_state_replica *known = &disk_state->replicas[id];
            raft_id replica = promises->replica[id];
            if (is_destroyed(peer->id, replica, known)) continue;
            if (lacks_replica(peer->id, replica, known)) return true;
        }
        if (id >= disk_state->groups_count) continue;
        bool has_less = disk_state->term[id] == promises->term[id] &&
                        disk_state->last[id] < promises->index[id];
        if (disk_state->term[id] < promises->term[id] || has_less) return true;
    }
    return false;
}

/* Records in the data directory that it was restored from an old copy, so that it is never used
 * again. The peers alone might not refuse it after a restart: they recognize an old copy by its
 * outdated term or log, and this process may have stored a newer term meanwhile. */
static void mark_refused(struct node *node)
{
    struct tl_fault fault;
    if (node->is_failed) return;
    if (data_dir_mark_refused(node->store.data_dir, &fault) != TL_OK) {
        node_log(node, LOG_LEVEL_ERROR, "mark_failed", "reason=\"%s\"", fault.reason);
    }
}

bool node_disk_state_admits(const struct node *node, const struct node_peer *peer,
                            uint64_t incarnation)
{
    TL_ASSERT(peer->id != node->self);
    return incarnation != peer->refused_incarnation && incarnation == peer->verified_incarnation;
}

/* Writes into the log entry how many idempotency records (stored results of writes, for detecting
 * retries) the group may keep; every replica evicts records by the limit in the entry. The largest
 * limit of all members is used. Otherwise a node configured with a low limit would refuse writes
 * that others accept. Only a full disk lowers the limit, to allowed_count. */
void node_stamp_records(const struct node *node, struct buf *entry, const struct command *command,
                        uint32_t allowed_count)
{
    if (!command->has_idempotency_key || node->options.idempotency_records == 0) return;
    uint32_t said = records_max_of(command);
    uint32_t records_max = TL_MAX(said, node->options.idempotency_records);
    for (uint32_t i = 0; i < node->peers_count; i++) {
        records_max = TL_MAX(records_max, node->peers[i].records_max);
    }
    records_max = TL_MIN(records_max, allowed_count);
    if (records_max != said) command_set_records_max(entry, records_max);
}

enum tl_err node_on_disk_state(struct node *node, struct node_peer *peer, struct bytes payload,
                               bool *out_is_refused)
{
    TL_ASSERT(peer->id != node->self);
    promises_check(peer);
    struct disk_state disk_state;
    enum tl_err err = disk_state_decode(payload, &disk_state);
    if (err != TL_OK) return err;

    *out_is_refused = disk_state.is_refused && disk_state.incarnation == node->incarnation;
    if (*out_is_refused) mark_refused(node);
    /* A peer's refusal says that this node's disk is an old copy; it carries no state of the peer's
     * disk to check. */
    if (disk_state.is_refused) return TL_OK;

    bool is_old_copy = false;
    for (uint32_t i = 0; i < peer->promises_count; i++) {
        const struct node_promises *promises = &peer->promises[i];
        is_old_copy = is_old_copy || (promises->incarnation != disk_state.incarnation &&
                                      breaks_promises(peer, promises, &disk_state));
    }
    if (!is_old_copy) {
        peer->verified_incarnation = disk_state.incarnation;
        peer->records_max = disk_state.records_max;
        return TL_OK;
    }

    peer->refused_incarnation = disk_state.incarnation;
    node_log(node, LOG_LEVEL_ERROR, "old_copy_refused", "address=%s", peer->member.address);
    disk_state.is_refused = true;
    send(node, peer->id, &disk_state);
    return TL_OK;
}
