/* send.c - sends snapshots to peers.
 *
 * A node sends up to SNAPSHOT_SENDING_MAX snapshots at a time, so that it can prepare the next one
 * (read the LMDB table and divide it into chunks) while the previous one is on the network. One
 * rate limit covers them all. A group sends only one snapshot at a time, because two would compete
 * for the disk and the network, and both would take longer.
 *
 * The Raft core reports only that some peer needs a snapshot. The peer is chosen from Raft's status
 * when sending can begin, so that the choice is never out of date.
 *
 * Invariants of each outgoing snapshot, checked by sending_check():
 *   1. a background job owns the snapshot while it runs; otherwise struct node_sending does.
 *   2. chunks acknowledged <= chunks sent <= chunks in the snapshot.
 *   3. the log entries that follow the snapshot are kept until sending ends.
 *   4. no other outgoing snapshot is for the same group.
 */

#include "snapshot.h"

#include <stdatomic.h>

#define OUTDATED_COUNT_MAX 4u

enum send_outcome { SEND_DONE, SEND_USELESS, SEND_FAILED };

/* Returns the address of the node that holds a replica. `replica` is a Raft replica id, which may
 * differ from that node's id. */
static const char *address_of(const struct node *node, raft_id replica)
{
    const struct member *member = node_member(node, node_store_of(node, replica));
    return member != NULL ? member->address : "unknown";
}

static struct node_peer *peer_of(struct node *node, raft_id replica)
{
    return node_find_peer(node, node_store_of(node, replica));
}

static bool is_reached(struct node *node, raft_id replica)
{
    const struct node_peer *peer = peer_of(node, replica);
    return peer != NULL && peer->is_up[PEER_CLASS_BULK];
}

static const struct raft_peer_status *find_status(const struct raft_status *status, raft_id id)
{
    for (uint32_t i = 0; i < status->peers_count; i++) {
        if (status->peers[i].id == id) return &status->peers[i];
    }
    return NULL;
}

/* Returns the outgoing transfer of the group's snapshot, or NULL. */
static struct node_sending *find(struct node *node, raft_group group)
{
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        struct node_sending *sending = &node->snapshots.sendings[i];
        if (sending->state != SENDING_IDLE && sending->group == group) return sending;
    }
    return NULL;
}

static struct node_sending *find_idle(struct node *node)
{
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        if (node->snapshots.sendings[i].state == SENDING_IDLE) return &node->snapshots.sendings[i];
    }
    return NULL;
}

/* ---- end of a snapshot transfer ---- */

/* Asserts that the fields of an outgoing snapshot transfer are consistent with its state. Must not
 * be called while the result of a background job is being handled. */
static void sending_check(struct node *node, const struct node_sending *sending)
{
    /* (4) A group sends only one snapshot at a time. */
    if (sending->state != SENDING_IDLE) TL_ASSERT(find(node, sending->group) == sending);
    switch (sending->state) {
    case SENDING_IDLE:
        TL_ASSERT(!sending->job.is_in_flight);
        /* (1) An idle sender owns no snapshot. */
        TL_ASSERT(sending->snapshot == NULL);
        break;
    case SENDING_CUTTING:
        TL_ASSERT(sending->job.is_in_flight);
        /* (3) Log entries after the snapshot are kept while it is sent. */
        TL_ASSERT(sending->keep_from > 0);
        break;
    case SENDING_OFFERING:
    case SENDING_CHUNKS:
        /* (1) A background job owns the snapshot while the job runs. */
        TL_ASSERT(sending->job.is_in_flight == (sending->snapshot == NULL));
        /* (3) Log entries after the snapshot are kept while it is sent. */
        TL_ASSERT(sending->keep_from > 0);
        /* (2) Only chunks that were sent are acknowledged. */
        TL_ASSERT(sending->acked <= sending->sent);
        /* (2) No more chunks are sent than the snapshot has. */
        TL_ASSERT(sending->sent <= sending->info.chunks_count);
        break;
    case SENDING_RELEASING:
        TL_ASSERT(sending->job.is_in_flight);
        break;
    }
}

static void release(struct node *node, struct node_sending *sending)
{
    TL_ASSERT(sending->state != SENDING_IDLE);
    sending->state = SENDING_RELEASING;
    if (sending->job.is_in_flight) return;
    if (sending->snapshot == NULL) {
        sending->state = SENDING_IDLE;
        return;
    }
    sending->job.snapshot = TL_TAKE(&sending->snapshot);
    node_snapshot_give(node, &sending->job, SNAPSHOT_JOB_RELEASE);
}

void node_send_keep_log(struct node_group *group, raft_id replica, raft_index index)
{
    struct group_snapshot *snapshot = &group->snapshot;
    uint32_t at = 0;
    while (at < snapshot->trails_count && snapshot->trails[at].peer != replica) at++;
    if (at == SNAPSHOT_TRAILS_MAX) return; /* the older trails keep these entries for now */

    struct snapshot_trail *trail = &snapshot->trails[at];
    if (at == snapshot->trails_count) {
        snapshot->trails_count++;
        node_long_job_begin(group, &trail->job, NODE_JOB_CATCH_UP);
    }
    trail->peer = replica;
    trail->from = index + 1;
    trail->job.progress_ns = group->node->now_ns;
}

void node_send_record_outdated(struct node *node)
{
    node->snapshots.outdated_count = TL_MIN(node->snapshots.outdated_count + 1, OUTDATED_COUNT_MAX);
}

uint64_t node_send_grace_ns(uint64_t spent_ns)
{
    return TL_MIN(spent_ns / 2, SNAPSHOT_GRACE_MAX_NS);
}

/* Delays the next snapshot for this peer after a failure, with exponential backoff. `cut_ns`, the
 * time that creating the snapshot took, is added to the delay, so that the node spends at most half
 * of its time on that expensive step even if all attempts fail. */
static void delay_retry(struct node *node, raft_group group, raft_id id, uint64_t cut_ns)
{
    TL_ASSERT(group < NODE_GROUPS_MAX);
    struct node_peer *peer = peer_of(node, id);
    if (peer == NULL) return;
    struct snapshot_attempts *attempts = &peer->snapshots[group];
    uint32_t shift = TL_MIN(attempts->failures_count, SNAPSHOT_RETRY_SHIFT_MAX);
    attempts->failures_count++;
    attempts->retry_ns = node->now_ns + (SNAPSHOT_RETRY_NS << shift) + cut_ns;
}

static void clear_attempts(struct node *node, raft_group group, raft_id id)
{
    TL_ASSERT(group < NODE_GROUPS_MAX);
    struct node_peer *peer = peer_of(node, id);
    if (peer != NULL) peer->snapshots[group] = (struct snapshot_attempts){};
}

static void end(struct node *node, struct node_sending *sending, enum send_outcome outcome,
                const char *reason)
{
    static const char *const names[] = {
        [SEND_DONE] = "installed", [SEND_USELESS] = "useless", [SEND_FAILED] = "failed"};
    struct node_group *group = node_find_group(node, sending->group);
    TL_ASSERT(sending->state != SENDING_IDLE);
    TL_ASSERT(sending->state != SENDING_RELEASING);
    TL_ASSERT(group != NULL); /* a replica is not destroyed while it sends a snapshot */
    atomic_store(&sending->job.is_canceled, true);
    if (sending->state == SENDING_CUTTING) sending->cut_ns = node->now_ns - sending->began_ns;

    node_log(node, outcome == SEND_FAILED ? LOG_LEVEL_WARN : LOG_LEVEL_INFO, "snapshot_send_end",
             "group=%u to=%s outcome=%s reason=\"%s\" chunks=%u of=%u ms=%llu", sending->group,
             address_of(node, sending->peer), names[outcome], reason, sending->acked,
             sending->info.chunks_count,
             (unsigned long long)((node->now_ns - sending->began_ns) / 1000000));

    group->snapshot.check_ns = node->now_ns;
    group->snapshot.is_wanted = true; /* other peers may need a snapshot too */
    raft_id peer = sending->peer;
    if (group->snapshot.repair.replica == peer) group->snapshot.repair_until_ns = 0;
    if (outcome == SEND_DONE) {
        node->metrics.snapshots_sent_count++;
        node->snapshots.outdated_count = 0;
        clear_attempts(node, group->id, peer);
        TL_ASSERT(sending->info.chunks_count > 0); /* the snapshot has been created */
        node_send_keep_log(group, peer, sending->info.state.index);
        node->metrics.snapshots_delegated_count += sending->is_delegated;
    } else {
        node->metrics.snapshots_failed_count++;
    }

    /* A follower that sent the snapshot on the leader's behalf pauses even after a success. The
     * leader keeps asking until it learns of the installation, which must not cause a second
     * snapshot. */
    if (outcome == SEND_FAILED || sending->is_delegated) {
        /* The requester learns of a failure only from a pause that outlasts its grace time. */
        bool is_awaited = sending->is_requested && outcome == SEND_FAILED;
        uint64_t grace_ns = is_awaited ? node_send_grace_ns(node->now_ns - sending->began_ns) : 0;
        delay_retry(node, group->id, peer, TL_MAX(sending->cut_ns, grace_ns));
    }

    raft_index index = sending->info.state.index;
    release(node, sending);
    struct raft *raft = node_group_input(group);
    if (raft == NULL) return;
    if (outcome == SEND_DONE) {
        raft_snapshot_sent(raft, peer, index);
    } else {
        raft_snapshot_failed(raft, peer);
    }
}

/* ---- start of a snapshot transfer ---- */

static bool has_repair_request(const struct node_group *group)
{
    return group->node->now_ns < group->snapshot.repair_until_ns;
}

/* Returns whether a cut has waited so long for the snapshot thread that others should be asked. */
static bool is_thread_stuck(const struct node *node)
{
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        const struct node_sending *sending = &node->snapshots.sendings[i];
        if (sending->job.is_in_flight && node->now_ns > sending->heard_ns + JOB_STALLED_NS)
            return true;
    }
    return false;
}

bool node_send_accept_repair(struct node_group *group, const struct repair_request *request)
{
    struct node *node = group->node;
    if (node->is_stopping || node->digests.is_diverged || group->replica.is_muted) return false;
    if (node_group_is_damaged(group) || group->state.group.index < request->index_min) return false;
    if (has_repair_request(group) && group->snapshot.repair.replica != request->replica) {
        return false; /* only one replica is repaired at a time */
    }
    if (node->now_ns < peer_of(node, request->replica)->snapshots[group->id].retry_ns) return false;
    if (is_thread_stuck(node)) return false;
    group->snapshot.repair = *request;
    group->snapshot.repair_until_ns = node->now_ns + SNAPSHOT_REPAIR_NS;
    group->snapshot.is_wanted = true;
    node_group_want_flush(group, request->index_min);
    return true;
}

/* Returns the number of groups whose snapshot is being sent, or has been requested. */
static uint32_t count_busy_groups(struct node *node)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        count += find(node, group->id) != NULL || has_repair_request(group);
    }
    return count;
}

bool node_send_accept_delegation(struct node_group *group, struct repair_request *request)
{
    struct node *node = group->node;
    const struct node_sending *sending = find(node, group->id);
    if (!is_reached(node, request->replica) || request->replica == group->replica.id) return false;
    if (sending != NULL) {
        if (sending->peer != request->replica || !sending->is_delegated) return false;
        request->index_min = sending->keep_from - 1;
    } else if (!has_repair_request(group) && count_busy_groups(node) >= SNAPSHOT_SENDING_MAX) {
        return false;
    } else if (group->flush.durable_index < request->index_min) {
        node_group_want_flush(group, TL_MIN(request->index_min, group->state.group.index));
        return false;
    } else {
        request->index_min = group->flush.durable_index;
    }
    return node_send_accept_repair(group, request);
}

bool node_send_is_busy_for(const struct node_group *group, raft_id replica)
{
    const struct node_sending *sending = find(group->node, group->id);
    return sending != NULL ? sending->peer != replica : find_idle(group->node) == NULL;
}

static void begin(struct node_sending *sending, struct node_group *group, raft_id peer)
{
    struct node *node = group->node;
    TL_ASSERT(sending->state == SENDING_IDLE);
    TL_ASSERT(peer != group->replica.id);
    if (!node_snapshot_prepare_cut(group, &sending->job)) {
        /* The table has no free reader slot; retry later. */
        group->snapshot.check_ns = node->now_ns + SNAPSHOT_RETRY_NS;
        return;
    }

    sending->state = SENDING_CUTTING;
    sending->group = group->id;
    sending->peer = peer;
    sending->is_requested = has_repair_request(group) && group->snapshot.repair.replica == peer;
    sending->is_delegated = sending->is_requested && group->snapshot.repair.is_delegated;
    sending->info = (struct snapshot_info){.group = group->id};
    /* The log must keep all entries that are not in the table yet, because the snapshot may lack
     * them. */
    sending->keep_from = group->flush.durable_index + 1;
    sending->acked = sending->sent = sending->offers_count = sending->flushes_count = 0;
    sending->began_ns = sending->accepted_ns = sending->heard_ns = node->now_ns;
    sending->reached_ns = node->now_ns;
    sending->cut_ns = 0;
    sending->offer_ns = 0;

    node_long_job_begin(group, &sending->job.whole, NODE_JOB_SNAPSHOT);
    sending->job.is_spooled =
        table_data_bytes(group->storage.table) > node_limit(node, SNAPSHOT_UNSPOOLED_BYTES_MAX) &&
        node_snapshot_has_spool_space(group);
    node_snapshot_give(node, &sending->job, SNAPSHOT_JOB_CUT);
}

struct choice {
    raft_id peer; /* the replica to send a snapshot to; RAFT_ID_NONE if none can get one now */
    bool is_any;  /* true if any peer needs a snapshot */
};

static bool may_begin(const struct node_group *group, raft_id replica)
{
    struct node *node = group->node;
    return is_reached(node, replica) &&
           node->now_ns >= peer_of(node, replica)->snapshots[group->id].retry_ns;
}

/* Chooses the peer that gets the group's next snapshot. A repair request has priority. The other
 * peers are chosen in round-robin order, so that a failing peer does not hold up the rest. */
static struct choice choose(const struct node_sending *sending, const struct node_group *group)
{
    TL_ASSERT(group->raft != NULL);
    const struct repair_request *repair = &group->snapshot.repair;
    struct choice choice = {.peer = RAFT_ID_NONE, .is_any = has_repair_request(group)};
    if (choice.is_any && group->flush.durable_index >= repair->index_min &&
        may_begin(group, repair->replica)) {
        choice.peer = repair->replica;
        return choice;
    }

    struct raft_status status;
    raft_get_status(group->raft, &status);
    uint32_t first = 0;
    for (uint32_t i = 0; i < status.peers_count; i++) {
        if (status.peers[i].id == sending->peer) first = i + 1;
    }

    for (uint32_t k = 0; k < status.peers_count; k++) {
        const struct raft_peer_status *peer = &status.peers[(first + k) % status.peers_count];
        if (peer->state != RAFT_NEEDS_SNAPSHOT || peer->id == group->replica.id) continue;
        choice.is_any = true;
        if (peer->id == group->snapshot.delegation.peer) continue;
        if (!peer->is_recently_active || !may_begin(group, peer->id)) continue;
        choice.peer = peer->id;
        break;
    }
    return choice;
}

/* Returns true if a peer may need a snapshot of the group, and none is being sent. */
static bool is_wanted(const struct node_group *group)
{
    return group->snapshot.is_wanted && !node_group_is_damaged(group) &&
           find(group->node, group->id) == NULL;
}

static void start_next_transfer(struct node *node, struct node_sending *sending)
{
    TL_ASSERT(sending->state == SENDING_IDLE);
    if (node->is_stopping || node->digests.is_diverged) return;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (!is_wanted(group) || node->now_ns < group->snapshot.check_ns) continue;
        struct choice choice = choose(sending, group);
        group->snapshot.is_wanted = choice.is_any;
        group->snapshot.check_ns = node->now_ns + SNAPSHOT_CHECK_NS;
        if (choice.peer == RAFT_ID_NONE) continue;
        begin(sending, group, choice.peer);
        return;
    }
}

/* ---- sending chunks ---- */

static void offer_again(struct node_sending *sending, uint64_t at_ns)
{
    TL_ASSERT(sending->state != SENDING_IDLE);
    TL_ASSERT(sending->state != SENDING_RELEASING);
    sending->state = SENDING_OFFERING;
    sending->offer_ns = at_ns;
}

static void read_chunk(struct node *node, struct node_sending *sending, uint32_t number)
{
    TL_ASSERT(number < sending->info.chunks_count);
    sending->job.snapshot = TL_TAKE(&sending->snapshot);
    sending->job.number = number;
    node_snapshot_give(node, &sending->job, SNAPSHOT_JOB_READ);
}

static void send_chunk(struct node *node, struct node_sending *sending, uint32_t number,
                       struct buf *frame)
{
    TL_ASSERT(number < sending->info.chunks_count);
    bool is_offer = sending->state == SENDING_OFFERING;
    /* The chunk that was read is no longer the next one to send. */
    if (number != (is_offer ? 0 : sending->sent)) {
        buf_release(frame);
        return;
    }

    size_t bytes = frame->count;
    bool is_given =
        node->io.send(node->io.context, node_store_of(node, sending->peer), PEER_CLASS_BULK, frame);
    if (is_offer) {
        sending->offers_count++;
        sending->offer_ns = node->now_ns + SNAPSHOT_OFFER_NS;
        return;
    }
    if (!is_given) {
        offer_again(sending, node->now_ns + SNAPSHOT_BUSY_NS);
        return;
    }

    TL_ASSERT(sending->state == SENDING_CHUNKS);
    sending->sent++;
    struct node_snapshots *all = &node->snapshots;
    all->send_ns = TL_MAX(all->send_ns, node->now_ns) + send_rate_span_ns(&all->rate, bytes);
    node->metrics.frames_sent_count++;
    node->metrics.snapshot_bytes_sent_count += bytes;
}

void node_send_record_slice(struct node *node, struct node_sending *sending)
{
    sending->heard_ns = node->now_ns;

    /* A cut that is repeated again and again is no progress for the peer. */
    const struct node_peer *peer = peer_of(node, sending->peer);
    if (peer != NULL &&
        peer->snapshots[sending->group].failures_count < SNAPSHOT_EXCUSED_FAILURES &&
        node->now_ns >= sending->began_ns + SNAPSHOT_SLOW_CUT_NS)
        node->snapshots.cutting_until_ns = node->now_ns + SNAPSHOT_SLOW_CUT_NS;
}

static void cut_done(struct node *node, struct node_sending *sending)
{
    TL_ASSERT(sending->state == SENDING_CUTTING);
    TL_ASSERT(sending->snapshot != NULL);
    sending->info = *snapshot_get_info(sending->snapshot);
    sending->keep_from = sending->info.state.index + 1;
    sending->accepted_ns = sending->heard_ns = node->now_ns;
    sending->cut_ns = node->now_ns - sending->began_ns;
    node_log(node, LOG_LEVEL_INFO, "snapshot_send_begin",
             "group=%u to=%s index=%llu rows=%llu bytes=%llu chunks=%u cut_ms=%llu", sending->group,
             address_of(node, sending->peer), (unsigned long long)sending->info.state.index,
             (unsigned long long)sending->info.state.rows_count,
             (unsigned long long)sending->info.bytes, sending->info.chunks_count,
             (unsigned long long)((node->now_ns - sending->began_ns) / 1000000));
    offer_again(sending, 0);
}

void node_send_done(struct node *node, struct node_sending *sending, enum tl_err err,
                    const struct tl_fault *fault)
{
    struct node_snapshot_job *job = &sending->job;
    TL_ASSERT(!job->is_in_flight);
    TL_ASSERT(sending->state != SENDING_IDLE);
    struct buf *chunk = TL_TAKE(&job->chunk);
    sending->snapshot = TL_TAKE(&job->snapshot);
    /* If the job did not run, it still owns its table reader, which must be freed. */
    table_reader_destroy(TL_TAKE(&job->reader));

    bool is_cut = job->kind == SNAPSHOT_JOB_CUT;
    if (err == TL_ERR_CORRUPT || err == TL_ERR_NEWER_FORMAT) {
        node_group_fail(node_find_group(node, sending->group), err, fault);
    }

    if (node->is_failed) {
        buf_release(chunk);
    } else if (sending->state == SENDING_RELEASING) {
        buf_release(chunk);
        release(node, sending);
    } else if (err != TL_OK) {
        buf_release(chunk);
        end(node, sending, SEND_FAILED, node_snapshot_reason(err, fault));
    } else if (is_cut) {
        cut_done(node, sending);
    } else if (job->kind == SNAPSHOT_JOB_READ) {
        send_chunk(node, sending, job->number, chunk);
    }
}

/* ---- replies from the receiver ---- */

/* Starts sending a snapshot's chunks, from chunk `next`. The rate controller, which sends more
 * slowly when this node's log writes get slow, starts only now. Before, it would have reacted to
 * the disk load of creating the snapshot, which a lower send rate does not reduce. */
static void begin_chunks(struct node *node, struct node_sending *sending, uint32_t next)
{
    TL_ASSERT(sending->state == SENDING_OFFERING);
    sending->state = SENDING_CHUNKS;
    /* A receiver that has all chunks is installing them, for as long as it replies. */
    if (next != sending->acked || next == sending->info.chunks_count)
        sending->job.whole.progress_ns = node->now_ns;
    sending->acked = sending->sent = next;
    sending->accepted_ns = node->now_ns;

    /* The minimum send rate doubles with each snapshot transfer that failed because the log entries
     * after the snapshot were deleted before it finished. */
    struct node_snapshots *all = &node->snapshots;
    send_rate_begin(&all->rate, SEND_RATE_MIN << all->outdated_count, node->now_ns);
}

static enum tl_err on_next(struct node *node, struct node_sending *sending, uint32_t next)
{
    TL_ASSERT(sending->info.chunks_count > 0);
    if (next > sending->info.chunks_count) return TL_ERR_INVALID;

    if (next == 0) {
        /* The receiver has lost the transfer, for example in a restart. */
        if (sending->state == SENDING_CHUNKS) offer_again(sending, node->now_ns);
    } else if (sending->state == SENDING_OFFERING) {
        if (sending->offers_count > 1 || next > 1) {
            node->metrics.snapshot_resumes_count++;
            node_log(node, LOG_LEVEL_INFO, "snapshot_send_resume", "group=%u to=%s chunk=%u of=%u",
                     sending->group, address_of(node, sending->peer), next,
                     sending->info.chunks_count);
        }
        begin_chunks(node, sending, next);
    } else if (next > sending->acked && next <= sending->sent) {
        sending->acked = next;
        sending->accepted_ns = sending->job.whole.progress_ns = node->now_ns;
    }
    return TL_OK;
}

enum tl_err node_send_on_reply(struct node *node, raft_id peer, struct bytes payload)
{
    struct snapshot_ack ack;
    enum tl_err err = snapshot_ack_decode(payload, &ack);
    if (err != TL_OK) return err;

    struct node_sending *sending = find(node, ack.group);
    bool is_open =
        sending != NULL && (sending->state == SENDING_OFFERING || sending->state == SENDING_CHUNKS);
    if (!is_open || node_store_of(node, sending->peer) != peer ||
        !hash_equal(sending->info.id, ack.id)) {
        return TL_OK; /* a late reply, for a snapshot transfer that has ended */
    }

    sending_check(node, sending);
    sending->heard_ns = node->now_ns;
    switch (ack.reply) {
    case SNAPSHOT_REPLY_NEXT:
        return on_next(node, sending, ack.next);
    case SNAPSHOT_REPLY_INSTALLED:
        end(node, sending, SEND_DONE, "installed");
        break;
    case SNAPSHOT_REPLY_STALE:
        end(node, sending, SEND_DONE, "the peer already has the snapshot's entries");
        break;
    case SNAPSHOT_REPLY_BUSY:
        /* A busy receiver gets the next offer of the snapshot without backoff, because an offer
         * costs little, and the receiver could be idle during a longer delay. */
        offer_again(sending, node->now_ns + SNAPSHOT_BUSY_NS);
        /* The next offer of the snapshot is not reported as resuming an interrupted one. */
        sending->offers_count = 0;
        break;
    case SNAPSHOT_REPLY_BROKEN:
        end(node, sending, SEND_FAILED, "the peer could not store the snapshot");
        break;
    }
    return TL_OK;
}

void node_send_link_lost(struct node *node, raft_id peer)
{
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        struct node_sending *sending = &node->snapshots.sendings[i];
        sending_check(node, sending);
        if (node_store_of(node, sending->peer) != peer) continue;
        /* After a lost connection the snapshot is offered again at once, because the receiver's
         * reply may have been lost. */
        bool is_open = sending->state == SENDING_OFFERING || sending->state == SENDING_CHUNKS;
        if (is_open) offer_again(sending, node->now_ns);
    }
}

/* Lets a peer that has reconnected get snapshots without the retry delay, except for groups in
 * which two or more snapshot transfers in a row have failed. */
void node_send_link_up(struct node_peer *peer)
{
    for (raft_group group = 0; group < NODE_GROUPS_MAX; group++) {
        if (peer->snapshots[group].failures_count < 2) peer->snapshots[group].retry_ns = 0;
    }
}

/* ---- periodic work in the event loop ---- */

/* Returns true if the snapshot's receiver has been disconnected or has not accepted the snapshot
 * for SNAPSHOT_LOST_NS plus the time that a new cut would take, and another peer could be served
 * instead. */
static bool blocks_other_peer(struct node *node, const struct node_sending *sending)
{
    TL_ASSERT(sending->state != SENDING_IDLE);
    uint64_t since_ns = sending->reached_ns;
    if (sending->state == SENDING_OFFERING) since_ns = TL_MIN(since_ns, sending->accepted_ns);
    if (node->now_ns < since_ns + SNAPSHOT_LOST_NS + sending->cut_ns) return false;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        bool is_same_group = group->id == sending->group;
        /* A different group is held up only if all of the node's slots for outgoing snapshots are
         * in use. */
        bool is_waiting =
            is_same_group ? group->snapshot.is_wanted : is_wanted(group) && find_idle(node) == NULL;
        if (!is_waiting) continue;
        /* choose() returns the current receiver only if no other peer needs a snapshot. */
        raft_id peer = choose(sending, group).peer;
        if (peer == RAFT_ID_NONE || (is_same_group && peer == sending->peer)) continue;
        /* A node that is busy with other snapshots would refuse that group too. A repair goes first
         * anyway, because waiting for it may be the reason why the node reports a copy. */
        const struct node_peer *receiver = peer_of(node, sending->peer);
        bool is_busy = peer_of(node, peer) == receiver && receiver->reported.is_copying;
        if (!is_busy || has_repair_request(group)) return true;
    }
    return false;
}

/* Returns why the snapshot transfer is no longer needed, or NULL if it is needed. Once the peer has
 * stored chunks, the sender continues even if it loses leadership: a snapshot contains only
 * committed entries, and the next leader's snapshot would start again from chunk 0. The peer
 * replies SNAPSHOT_REPLY_STALE if it no longer needs the snapshot. */
static const char *why_unneeded(const struct node_group *group, const struct node_sending *sending,
                                const struct raft_status *status)
{
    if (sending->is_requested) {
        /* When sending on the leader's behalf, stop if the leader no longer asks and the learner is
         * not accepting chunks, even if it has stored some: it may have left the group. */
        bool is_refused = sending->is_delegated && sending->state == SENDING_OFFERING;
        uint64_t now_ns = group->node->now_ns;
        uint64_t until_ns =
            group->snapshot.repair_until_ns + node_send_grace_ns(now_ns - sending->began_ns);
        bool is_needed = (sending->acked > 0 && !is_refused) || now_ns < until_ns;
        return is_needed ? NULL : "the snapshot is no longer requested";
    }
    if (status->role != RAFT_LEADER) {
        /* A slow cut is kept too, because otherwise no leader might last long enough for one. */
        uint64_t cut_ns = sending->state == SENDING_CUTTING
                              ? group->node->now_ns - sending->began_ns
                              : sending->cut_ns;
        bool is_costly = cut_ns > SNAPSHOT_SLOW_CUT_NS && !group->replica.is_muted;
        return sending->acked > 0 || is_costly ? NULL : "this node is no longer the leader";
    }
    const struct raft_peer_status *peer = find_status(status, sending->peer);
    if (peer == NULL) return "the peer is no longer a member";
    /* Only RAFT_REPLICATE (the peer is accepting log entries) shows that it needs no snapshot. In
     * RAFT_PROBE the leader is still finding out where the peer's log ends, so sending
     * continues. */
    if (peer->state == RAFT_REPLICATE) return "the peer no longer needs a snapshot";
    return NULL;
}

static bool is_silent(const struct node *node, const struct node_sending *sending)
{
    return sending->state == SENDING_CHUNKS && node->now_ns > sending->heard_ns + SNAPSHOT_REPLY_NS;
}

static bool end_if_over(struct node *node, struct node_sending *sending)
{
    const struct node_group *group = node_find_group(node, sending->group);
    TL_ASSERT(group != NULL);
    struct raft_status status;
    raft_get_status(group->raft, &status);

    bool is_cut = sending->state != SENDING_CUTTING;
    bool is_all = is_cut && sending->acked == sending->info.chunks_count;
    const char *unneeded = why_unneeded(group, sending, &status);
    if (peer_of(node, sending->peer) == NULL) unneeded = "the peer is no longer a member";
    /* No snapshot is sent from a node that is stopping, has a damaged table, or whose state differs
     * from the other replicas'. */
    bool is_ending = node->is_stopping || node->digests.is_diverged || node_group_is_damaged(group);
    if (is_ending)
        unneeded =
            node->is_stopping ? "this node is stopping" : "this replica is damaged or has diverged";

    /* The log of a full disk keeps no entries for snapshots. */
    struct long_job *whole = &sending->job.whole;
    if (unneeded == NULL && is_cut && status.role == RAFT_LEADER && !sending->is_requested &&
        group->log.base_index > sending->info.state.index) {
        node_long_job_abort(node, whole, TL_ERR_NO_SPACE,
                            "the log entries after the snapshot have been deleted");
    }

    if (unneeded != NULL) {
        end(node, sending, is_all && !is_ending ? SEND_DONE : SEND_USELESS, unneeded);
    } else if (whole->verdict != NULL) {
        if (whole->error == TL_ERR_NO_SPACE) node_send_record_outdated(node);
        end(node, sending, SEND_FAILED, whole->verdict);
    } else if (sending->is_delegated && is_all && is_silent(node, sending)) {
        /* Give up, so that the leader can send the snapshot itself. The learner may be unable to
         * install ours: only the leader's snapshot may move the end of its log backward (see
         * raft_snapshot.c). */
        end(node, sending, SEND_FAILED, "the peer does not reply");
    } else if (blocks_other_peer(node, sending)) {
        end(node, sending, SEND_FAILED, "the peer is unavailable, and another peer is waiting");
    }
    return sending->state == SENDING_RELEASING || sending->state == SENDING_IDLE;
}

/* Advances the trail to the peer's position, and returns whether it is still needed. */
static bool step_trail(struct node_group *group, struct snapshot_trail *trail)
{
    struct node *node = group->node;
    struct raft_status status;
    raft_get_status(group->raft, &status);
    const struct raft_peer_status *peer = find_status(&status, trail->peer);
    if (status.role != RAFT_LEADER || peer == NULL || peer->is_caught_up) return false;
    if (trail->job.verdict != NULL) {
        node_log(node, LOG_LEVEL_WARN, "catch_up_aborted", "group=%u to=%s reason=\"%s\"",
                 group->id, address_of(node, trail->peer), trail->job.verdict);
        return false;
    }

    if (peer->match >= trail->from) {
        trail->from = peer->match + 1;
        trail->job.progress_ns = node->now_ns;
    }
    return trail->from > group->log.base_index;
}

static void step_trails(struct node_group *group)
{
    struct group_snapshot *snapshot = &group->snapshot;
    for (uint32_t i = snapshot->trails_count; i-- > 0;) {
        if (!step_trail(group, &snapshot->trails[i]))
            snapshot->trails[i] = snapshot->trails[--snapshot->trails_count];
    }
}

/* Returns the first entry that the log must keep because of a snapshot, or 0 if there is none. */
static raft_index keep_from(const struct node_group *group)
{
    const struct node_sending *sending = find(group->node, group->id);
    raft_index from = UINT64_MAX;
    if (sending != NULL && sending->state != SENDING_RELEASING) from = sending->keep_from;
    for (uint32_t i = 0; i < group->snapshot.trails_count; i++)
        from = TL_MIN(from, group->snapshot.trails[i].from);
    return from == UINT64_MAX ? 0 : from;
}

bool node_send_is_using(const struct node_group *group)
{
    return find(group->node, group->id) != NULL || group->snapshot.trails_count > 0 ||
           group->snapshot.delegation.peer != RAFT_ID_NONE;
}

static bool has_chunk_to_send(const struct node_sending *sending)
{
    return sending->state == SENDING_CHUNKS && sending->sent < sending->info.chunks_count &&
           sending->sent - sending->acked < SNAPSHOT_WINDOW_CHUNKS;
}

static void maybe_spool(struct node *node, struct node_sending *sending)
{
    if (sending->job.is_in_flight || sending->flushes_count < SNAPSHOT_UNSPOOLED_FLUSHES_MAX)
        return;
    /* If there is no space for a temporary copy of the snapshot now, check again after the next
     * flush. */
    sending->flushes_count--;
    /* (1) The sender owns the snapshot while no background job runs. */
    TL_ASSERT(sending->snapshot != NULL);
    /* The receiver gets no chunk during the copy, and would take a slow one for a stall. */
    if (sending->job.is_spooled || sending->cut_ns > SNAPSHOT_SLOW_CUT_NS) return;
    if (!node_snapshot_has_spool_space(node_find_group(node, sending->group))) return;
    sending->job.is_spooled = true;
    sending->job.snapshot = TL_TAKE(&sending->snapshot);
    node_snapshot_give(node, &sending->job, SNAPSHOT_JOB_SPOOL);
}

static void step(struct node *node, struct node_sending *sending)
{
    TL_ASSERT(sending->state != SENDING_IDLE);
    if (is_reached(node, sending->peer)) sending->reached_ns = node->now_ns;
    if (sending->state == SENDING_RELEASING || end_if_over(node, sending)) return;

    /* Waiting for a receiver that stores other snapshots is progress. */
    if (sending->state == SENDING_OFFERING &&
        node->now_ns < sending->heard_ns + SNAPSHOT_OFFER_NS &&
        peer_of(node, sending->peer)->reported.is_copying)
        sending->job.whole.progress_ns = node->now_ns;

    if (sending->state == SENDING_CHUNKS) send_rate_adjust(&node->snapshots.rate, node->now_ns);
    if (is_silent(node, sending)) {
        sending->heard_ns = node->now_ns;
        offer_again(sending, node->now_ns);
    }
    maybe_spool(node, sending);
    if (sending->job.is_in_flight || !is_reached(node, sending->peer)) return;
    if (sending->state == SENDING_OFFERING && node->now_ns >= sending->offer_ns) {
        read_chunk(node, sending, 0);
    } else if (has_chunk_to_send(sending) && node->now_ns >= node->snapshots.send_ns) {
        read_chunk(node, sending, sending->sent);
    }
}

/* Only this function updates snapshot.keep_from, the first entry that log compaction must keep for
 * snapshots. A value that is stale between two calls is safe for the snapshots that this node
 * sends: they start only in this function, and the first entry that they need never decreases. */
void node_send_step(struct node *node)
{
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        struct node_sending *sending = &node->snapshots.sendings[i];
        sending_check(node, sending);
        if (sending->state != SENDING_IDLE) step(node, sending);
    }
    struct node_sending *idle = find_idle(node);
    if (idle != NULL) start_next_transfer(node, idle);
    for (uint32_t i = 0; i < node->groups_count; i++) {
        step_trails(node->groups[i]);
        node->groups[i]->snapshot.keep_from = keep_from(node->groups[i]);
    }
}

static uint64_t next_transfer_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    if (node->is_stopping || node->digests.is_diverged) return deadline_ns;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        if (!is_wanted(group)) continue;
        deadline_ns = TL_MIN(deadline_ns, TL_MAX(group->snapshot.check_ns, node->now_ns));
    }
    return deadline_ns;
}

static uint64_t sending_deadline(const struct node *node, const struct node_sending *sending)
{
    if (sending->state != SENDING_OFFERING && sending->state != SENDING_CHUNKS) return NODE_NEVER;
    uint64_t deadline_ns = NODE_NEVER;
    if (sending->job.is_in_flight) return deadline_ns;
    /* While the receiver is disconnected, nothing can be sent, so sending sets no deadline. */
    bool is_up = is_reached((struct node *)node, sending->peer);
    if (is_up && sending->state == SENDING_OFFERING) {
        deadline_ns = TL_MIN(deadline_ns, TL_MAX(sending->offer_ns, node->now_ns));
    } else if (is_up && has_chunk_to_send(sending)) {
        deadline_ns = TL_MIN(deadline_ns, TL_MAX(node->snapshots.send_ns, node->now_ns));
    } else if (sending->state == SENDING_CHUNKS) {
        deadline_ns = TL_MIN(deadline_ns, sending->heard_ns + SNAPSHOT_REPLY_NS + 1);
    }
    return deadline_ns;
}

uint64_t node_send_deadline(const struct node *node)
{
    bool is_any_idle = find_idle((struct node *)node) != NULL;
    uint64_t deadline_ns = is_any_idle ? next_transfer_deadline(node) : NODE_NEVER;
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        const struct node_sending *sending = &node->snapshots.sendings[i];
        deadline_ns = TL_MIN(deadline_ns, sending_deadline(node, sending));
    }
    return deadline_ns;
}

void node_send_record_commit(struct node *node, uint64_t spent_us)
{
    bool is_any = false;
    bool is_sending = false;
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        enum sending_state state = node->snapshots.sendings[i].state;
        is_any = is_any || state != SENDING_IDLE;
        is_sending = is_sending || state == SENDING_CHUNKS;
    }
    if (is_sending || !is_any) send_rate_record_commit(&node->snapshots.rate, spent_us, is_sending);
}

void node_send_record_flush(const struct node_group *group)
{
    TL_ASSERT(group->storage.table != NULL);
    struct node_sending *sending = find(group->node, group->id);
    if (sending != NULL) sending->flushes_count++;
}

void node_send_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        struct node_sending *sending = &node->snapshots.sendings[i];
        snapshot_destroy(TL_TAKE(&sending->snapshot));
        node_snapshot_job_clear(&sending->job);
    }
}
