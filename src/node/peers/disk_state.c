/* disk_state.c - detects members whose disk was restored from an old copy.
 *
 * Such a disk has lost votes and acknowledgements on which the others rely. It has the same store
 * id as before, unlike an emptied disk, so the id does not reveal it. Therefore each process sends
 * its position, the state that it found on its disk, once to each peer. A peer refuses the process
 * if an earlier process of that store has promised more.
 *
 * The promises are recorded from the messages themselves, each of which contains the id of the
 * sending process. So the promises of a process are never compared with its own position, in
 * whatever order and on whichever connections its messages arrive. If the disk has a later term
 * than the promise, it is accepted, because the leader of a later term may have truncated
 * acknowledged entries that were not committed.
 *
 * A promise belongs to a replica, and ends when its store reports that the replica was destroyed. A
 * store that neither has nor has destroyed a replica that made a promise is an old copy.
 *
 * The position is the first frame on each raft connection. Until it is checked, and after it was
 * refused, no message of that process is accepted: two voters of three may need its vote, and would
 * elect a leader without entries that it had acknowledged.
 *
 * Invariants, checked by promises_check(): a peer's promises are those of different processes.
 */

#include "peers.h"

static void send(struct node *node, raft_id peer, const struct disk_state *disk_state)
{
    node->metrics.frames_sent_count++;
    struct buf *frame = disk_state_encode(disk_state);
    /* A position that is lost with its connection is sent again on the next one. It is sent in the
     * same way as votes, so that they cannot overtake it. */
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

/* Returns the promises of this process, and makes them the newest. If there are too many processes,
 * those of the oldest are deleted. They cannot be merged with others, because a position must not
 * be compared with promises of its own process. */
static struct node_promises *promises_of(struct node_peer *peer, uint64_t incarnation)
{
    struct node_promises *all = peer->promises;
    uint32_t at = peer->promises_count;
    while (at > 0 && all[at - 1].incarnation != incarnation) at--;
    if (at > 0 && at == peer->promises_count) return &all[at - 1];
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

/* Only messages that are sent after the term, and the acknowledged entries, are durable contain
 * promises. */
void node_disk_state_note(struct node_peer *peer, uint64_t incarnation,
                          const struct raft_message *message)
{
    bool is_ack = message->type == RAFT_APPEND_REPLY && message->reject == RAFT_REJECT_NONE;
    bool is_vote = message->type == RAFT_VOTE_REPLY && message->granted;
    bool is_own_term = message->type == RAFT_VOTE || message->type == RAFT_APPEND;
    if (!is_ack && !is_vote && !is_own_term) return;
    TL_ASSERT(message->group < NODE_GROUPS_MAX);
    if (TL_MAX(message->term, message->index) > RAFT_NUMBER_MAX) return; /* ignored by the core */
    struct node_promises *promises = promises_of(peer, incarnation);
    raft_term *term = &promises->term[message->group];
    raft_index *index = &promises->index[message->group];
    if (promises->replica[message->group] != message->from) { /* the previous one was destroyed */
        promises->replica[message->group] = message->from;
        *term = *index = 0;
    }
    if (message->term > *term) *index = 0;
    if (message->term >= *term && is_ack) *index = TL_MAX(*index, message->index);
    *term = TL_MAX(*term, message->term);
    promises_check(peer);
}

/* Whether that replica, or a later one, was destroyed by its store. The ids of a store's replicas
 * rise, modulo their range. */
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

static bool breaks(const struct node_peer *peer, const struct node_promises *promises,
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

/* Marks the data directory so that it is never used again. This process may have stored a newer
 * term, with which the next process could not be recognised as an old copy. */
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
    return incarnation != peer->refused_incarnation && incarnation == peer->judged_incarnation;
}

/* All replicas evict records by the number in the entry. With the number of the receiving node, a
 * node that keeps fewer records would refuse writes that others accept, and would make the others
 * evict records too early. */
void node_stamp_records(const struct node *node, struct buf *entry, const struct command *command)
{
    if (!command->has_idempotency_key || node->options.idempotency_records == 0) return;
    uint32_t said = command->records_max == 0 ? RECORDS_MAX_DEFAULT : command->records_max;
    uint32_t records_max = TL_MAX(said, node->options.idempotency_records);
    for (uint32_t i = 0; i < node->peers_count; i++) {
        records_max = TL_MAX(records_max, node->peers[i].records_max);
    }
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
    if (disk_state.is_refused) return TL_OK; /* by this process, or an earlier one */
    bool is_old_copy = false;
    for (uint32_t i = 0; i < peer->promises_count; i++) {
        const struct node_promises *promises = &peer->promises[i];
        is_old_copy = is_old_copy || (promises->incarnation != disk_state.incarnation &&
                                      breaks(peer, promises, &disk_state));
    }
    if (!is_old_copy) {
        peer->judged_incarnation = disk_state.incarnation;
        peer->records_max = disk_state.records_max;
        return TL_OK;
    }
    peer->refused_incarnation = disk_state.incarnation;
    node_log(node, LOG_LEVEL_ERROR, "old_copy_refused", "address=%s", peer->member.address);
    disk_state.is_refused = true;
    send(node, peer->id, &disk_state);
    return TL_OK;
}
