/* events.c - handles the node's inputs: finished disk operations, network frames from peers,
 * and changes of peer connections.
 *
 * A handler only changes state in memory. The resulting log writes and messages are started by the
 * next node_turn(). The one exception: if a Raft core cannot hold any more output, then
 * node_group_input() starts the pending log writes and sends the pending messages at once.
 */

#include "cluster/cluster.h"

/* ---- completions ---- */

static void report_undeleted(struct node_group *group, raft_index index)
{
    struct tl_fault fault;
    tl_fault_set(&fault, "log", group->id, index, "an old log record fails its check");
    if (!node_group_absorb_log_damage(group, &fault)) {
        node_store_fail(group->node, TL_ERR_CORRUPT, &fault);
    }
}

static void installed(struct node_group *group)
{
    node_install_done(group);
    node_repair_reset(group);
}

static void table_switched(struct node_group *group)
{
    if (group == group->node->snapshots.rebuilding) {
        node_rebuild_switched(group->node);
    } else {
        installed(group);
    }
}

static void measure_commit(struct node *node, const struct node_batch *batch)
{
    uint64_t spent_us = (node->now_ns - node_batch_began_ns(node, batch)) / 1000;
    histogram_add(node_is_flushing(node) ? &node->metrics.log_commit_flush_us
                                         : &node->metrics.log_commit_idle_us,
                  spent_us);
    histogram_add(&node->metrics.log_batch_entries, batch->entries_count);
    node_send_record_commit(node, spent_us);
    node_commit_times_add(node, spent_us);
}

static void batch_done(struct node *node, struct node_batch *batch)
{
    TL_ASSERT(!node->is_failed);
    if (!batch->is_trim) measure_commit(node, batch); /* a trim may write nothing */

    for (uint32_t i = 0; i < batch->log.ops_count; i++) {
        const struct log_op *op = &batch->log.ops[i];
        if (batch->is_genesis) continue;
        if (op->outbox != NULL) {
            node_outbox_written(node);
            continue;
        }
        if (op->replica == LOG_REPLICA_NEW_TABLE) {
            table_switched(node_find_group(node, op->group));
            continue;
        }
        if (op->replica != LOG_REPLICA_STAYS) {
            node_replica_written(node, op);
            continue;
        }

        struct node_group *group = node_find_group(node, op->group);
        TL_ASSERT(group != NULL); /* a replica is not destroyed before its log writes are done */
        struct raft *raft = node_group_input(group);
        if (raft == NULL) return;
        if (op->damaged_index != 0) {
            node_group_log_dropped(group);
        } else if (batch->is_trim) {
            node_group_trimmed(group, op);
        } else {
            raft_append_done(raft, batch->sequences[i]);
        }

        node_group_move_base(group, op);
        if (op->install != NULL) installed(group);
        if (op->out_damaged_index != 0) report_undeleted(group, op->out_damaged_index);
    }
}

void node_on_log_done(struct node *node, struct node_log_batch *log, enum tl_err err,
                      const struct tl_fault *fault)
{
    node_enter(node);
    struct node_batch *batch = node_end_batch(node, log);
    if (err != TL_OK) node_store_fail(node, err, fault);
    if (!node->is_failed) batch_done(node, batch);
    bool is_genesis = batch->is_genesis;
    node_free_batch(node, batch);
    if (is_genesis && !node->is_failed) node_bootstrap_written(node);
}

void node_on_flush_done(struct node *node, struct node_flush_job *job, enum tl_err err,
                        const struct tl_fault *fault)
{
    node_enter(node);
    TL_ASSERT(job == &node->flush.job);
    struct node_group *group = node_end_flush(node);

    if (err == TL_ERR_CANCELED) {
        TL_ASSERT(node->flush.is_abandoned);
    } else if (err == TL_ERR_PAGE_FULL) {
        node_rebuild_demand(group);
    } else if (err != TL_OK) {
        node_group_fail(group, err, fault);
    } else if (!node->is_failed) {
        node_group_flushed_in_place(group);
        node_send_record_flush(group);
    }
}

static void peer_read_done(struct node_group *group, struct node_job *job, enum tl_err err)
{
    TL_ASSERT(job->read.peer != RAFT_ID_NONE);
    uint32_t entries_count = err == TL_ERR_COMPACTED ? 0 : job->read.entries_count;
    struct raft *raft = node_group_input(group);
    if (raft != NULL) raft_log_read_done(raft, job->read.peer, job->read.entries, entries_count);
}

void node_on_log_read_done(struct node *node, struct node_log_read *read, enum tl_err err,
                           const struct tl_fault *fault)
{
    node_enter(node);
    struct node_job *job = node_job_returned(read);
    if (read->purpose == NODE_LOG_READ_QUERY) {
        node_log_query_read_done(node, job, err, fault);
        return;
    }

    struct node_group *group = node_find_group(node, read->group);
    bool is_absorbed =
        err == TL_ERR_CORRUPT && !node->is_failed && node_group_absorb_log_damage(group, fault);
    /* A read of entries that were compacted away is not a storage error; it returns no entries. */
    if (err != TL_OK && err != TL_ERR_COMPACTED && !is_absorbed) node_store_fail(node, err, fault);
    if (node->is_failed) return;
    TL_ASSERT(group != NULL); /* a replica is not destroyed before its log reads are done */

    switch (read->purpose) {
    case NODE_LOG_READ_PEER:
        peer_read_done(group, job, err);
        node_free_job(node, job);
        break;
    case NODE_LOG_READ_APPLY:
        node_group_replay_read_done(group, job, is_absorbed);
        break;
    case NODE_LOG_READ_VERIFY:
        node_group_verify_read_done(group, job);
        break;
    case NODE_LOG_READ_QUERY:
        break; /* log queries are handled before the switch */
    }
}

void node_on_snapshot_done(struct node *node, struct node_snapshot_job *job, enum tl_err err,
                           const struct tl_fault *fault)
{
    node_enter(node);
    if (node_snapshot_continue(node, job, err)) return;

    if (job->is_for_client) {
        node_backup_done(node, TL_CONTAINER_OF(job, struct node_backup, job), err, fault);
    } else if (job == &node->recheck.job) {
        node_recheck_done(node, err, fault);
    } else if (job == &node->scrub.job) {
        node_scrub_done(node, err, fault);
    } else if (job->kind == SNAPSHOT_JOB_CUT || job->kind == SNAPSHOT_JOB_SPOOL ||
               job->kind == SNAPSHOT_JOB_READ || job->kind == SNAPSHOT_JOB_RELEASE) {
        node_send_done(node, TL_CONTAINER_OF(job, struct node_sending, job), err, fault);
    } else if (job == &node->replica_job.job) {
        node_replica_job_done(node, err, fault);
    } else if (job == &node->snapshots.rebuild) {
        node_rebuild_job_done(node, err, fault);
    } else if (job == &node->snapshots.retiring) {
        node_install_retired(node, err, fault);
    } else {
        node_receive_done(node, TL_CONTAINER_OF(job, struct node_receiving, job), err, fault);
    }
}

/* ---- frames and connections ---- */

/* Asserts the invariants of a peer's state, which changes only with its connections and frames. */
static void peer_check(const struct node *node, const struct node_peer *peer)
{
    TL_ASSERT((peer->up_since_ns != 0) == peer->is_up[PEER_CLASS_RAFT]);
    TL_ASSERT(peer->heard_ns <= node->now_ns);
    TL_ASSERT(peer->clock_read_ns <= node->now_ns);
    TL_ASSERT((peer->formats != FORMATS_NONE) == peer->is_up[PEER_CLASS_RAFT]);
}

/* Decodes one Raft message and passes it to its group's Raft core. `is_unfit` is true if the sender
 * must not become leader. */
static enum tl_err step_message(struct node *node, struct node_peer *peer, uint64_t incarnation,
                                bool is_unfit, struct reader *reader)
{
    TL_ASSERT(peer->id != node->self);
    struct raft_message message;
    enum tl_err err = raft_message_decode(reader, &message);
    if (err != TL_OK) return err;

    struct node_group *group = node_find_group(node, message.group);
    bool is_included = node_store_of(node, message.from) == peer->id;
    if (is_included && !node_disk_state_admits(node, peer, incarnation)) {
        node->metrics.messages_ignored_count++;
        raft_message_clear(&message);
        return TL_OK;
    }
    if (!is_included || group == NULL || group->replica.is_muted) {
        err = is_included ? TL_OK : TL_ERR_INVALID;
        raft_message_clear(&message);
        return err;
    }

    bool has_commit = message.type == RAFT_APPEND || message.type == RAFT_HEARTBEAT;
    if (has_commit && message.to == group->replica.id &&
        message.term >= raft_current_term(group->raft)) {
        node_group_hear_leader(group);
    }

    if (message.type == RAFT_TIMEOUT_NOW &&
        (node->digests.is_diverged || node_group_is_damaged(group))) {
        /* ignore the leadership transfer: this replica must not lead */
        raft_message_clear(&message);
        return TL_OK;
    }

    struct raft *raft = node_group_input(group);
    if (raft == NULL) {
        raft_message_clear(&message);
        return TL_OK;
    }
    if (message.to == group->replica.id) node_disk_state_record(peer, incarnation, &message);
    /* Tell the Raft core how slow the sender's disk is and whether the sender may lead. Only a
     * leader uses these values, for leadership transfers, and it gets messages from each peer
     * several times a second, so it is enough to update them with each message. */
    raft_set_peer_disk_age(raft, message.from, (uint64_t)peer->log_commit_age_ms * 1000000);
    raft_set_peer_unfit(raft, message.from,
                        is_unfit || ((peer->damaged | peer->unchecked) >> group->id & 1) != 0);
    raft_set_drained(raft, message.from, peer->is_drained);
    if (message.type == RAFT_TIMEOUT_NOW && node->membership.is_drained)
        node_peer_note_handover(node, peer);
    raft_message(raft, &message);
    return TL_OK;
}

static enum tl_err on_raft(struct node *node, struct node_peer *peer, struct bytes payload)
{
    TL_ASSERT(peer->id != node->self);
    struct reader reader = reader_make(payload);
    struct raft_batch_head head;
    enum tl_err err = raft_batch_head_decode(&reader, &head);
    if (err != TL_OK) return err;

    node_peer_note_head(node, peer, &head);
    if (head.log_commit_age_ms >= NODE_LOG_COMMIT_SLOW_NS / 1000000)
        node_peer_note_slow(node, peer);

    bool is_unfit = node_differs(node, peer->id);
    for (uint32_t i = 0; i < head.messages_count && !node->is_failed; i++) {
        err = step_message(node, peer, head.incarnation, is_unfit, &reader);
        if (err != TL_OK) return err;
    }
    return node->is_failed || reader_is_done(&reader) ? TL_OK : TL_ERR_INVALID;
}

static enum tl_err on_digests(struct node *node, struct node_peer *peer, struct bytes payload)
{
    enum tl_err err = node_on_digests(node, peer->id, payload);
    if (node->digests.is_diverged) node_refuse_requests(node);
    return err;
}

static enum tl_err on_disk_state(struct node *node, struct node_peer *peer, struct bytes payload)
{
    bool is_refused = false;
    enum tl_err err = node_on_disk_state(node, peer, payload, &is_refused);
    if (is_refused) node_member_removed(node, NODE_OLD_COPY_TEXT);
    return err;
}

/* Dispatches a frame by its type. The switch has no default, so that the compiler reports a missing
 * frame type. */
static enum tl_err dispatch_frame(struct node *node, struct node_peer *peer, enum frame_type type,
                                  struct bytes payload)
{
    TL_ASSERT(node->groups_count > 0);
    switch (type) {
    case FRAME_RAFT:
        return on_raft(node, peer, payload);
    case FRAME_FORWARD:
    case FRAME_RELAY:
        return node_on_forward(node, peer->id, type == FRAME_RELAY, payload);
    case FRAME_FORWARD_REPLY:
        return node_on_forward_reply(node, peer->id, payload);
    case FRAME_SNAPSHOT_CHUNK:
        return node_receive_on_chunk(node, peer->id, payload);
    case FRAME_SNAPSHOT_ACK:
        return node_send_on_reply(node, peer->id, payload);
    case FRAME_DIGESTS:
        return on_digests(node, peer, payload);
    case FRAME_DISK_STATE:
        return on_disk_state(node, peer, payload);
    case FRAME_LEADER_TRANSFER:
        return node_on_leader_transfer(node, peer->id, payload);
    case FRAME_LEADER_TRANSFER_REPLY:
        return node_on_leader_transfer_reply(node, peer->id, payload);
    case FRAME_REPORT:
        return node_on_report(node, peer, payload);
    case FRAME_FETCH:
        return node_on_fetch(node, peer->id, payload);
    case FRAME_FETCH_REPLY:
        return node_on_fetch_reply(node, peer->id, payload);
    case FRAME_BACKFILL:
        return node_on_backfill(node, peer->id, payload);
    case FRAME_BACKFILL_REPLY:
        return node_on_backfill_reply(node, peer->id, payload);
    case FRAME_REPAIR:
        return node_on_repair(node, peer->id, payload);
    case FRAME_HELLO: /* these frame types are handled by the network layer */
    case FRAME_BOOTSTRAP:
    case FRAME_PART_FIRST:
    case FRAME_PART_NEXT:
    case FRAME_INQUIRY:
    case FRAME_INQUIRY_REPLY:
    case FRAME_PING:
    case FRAME_PING_REPLY:
        break;
    }
    return TL_ERR_INVALID;
}

enum tl_err node_on_frame(struct node *node, raft_id from, enum frame_type type,
                          struct bytes payload)
{
    node_enter(node);
    if (node->is_failed || node->groups_count == 0) return TL_OK;
    struct node_peer *peer = node_find_peer(node, from);
    enum tl_err err = TL_ERR_INVALID;
    if (peer != NULL && peer->id != node->self) {
        node->metrics.frames_received_count++;
        peer_check(node, peer);
        node_peer_hear(node, peer);
        err = dispatch_frame(node, peer, type, payload);
    }
    if (err != TL_OK) node->metrics.frames_invalid_count++;
    return err;
}

void node_on_partial_frame(struct node *node, raft_id from)
{
    node_enter(node);
    struct node_peer *peer = node_find_peer(node, from);
    if (peer == NULL || node->is_failed) return;
    node_peer_hear(node, peer);
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        raft_hear_partial(group->raft, node_group_replica(group, from), node->now_ns);
    }
}

void node_on_peer_up(struct node *node, raft_id id, enum peer_class class, uint32_t formats)
{
    node_enter(node);
    TL_ASSERT(class < PEER_CLASSES_COUNT);
    struct node_peer *peer = node_find_peer(node, id);
    if (peer == NULL) return;
    peer->is_up[class] = true;
    if (class == PEER_CLASS_RAFT) peer->up_since_ns = TL_MAX(node->now_ns, 1u);
    if (class == PEER_CLASS_RAFT) peer->formats = formats;
    peer->is_refusing = false;
    peer_check(node, peer);
    if (class == PEER_CLASS_RAFT) node_digests_peer_up(node, id);
    if (class == PEER_CLASS_RAFT) node_reports_wake(node);
    if (class == PEER_CLASS_RAFT) node_pace_make_due(node, peer);
    if (class == PEER_CLASS_BULK) node_send_link_up(peer);
    node_disk_state_peer_up(node, peer, class);
    node_member_wake(node);
}

void node_on_peer_down(struct node *node, raft_id id, enum peer_class class, bool is_refused)
{
    node_enter(node);
    TL_ASSERT(class < PEER_CLASSES_COUNT);
    struct node_peer *peer = node_find_peer(node, id);
    if (peer == NULL || node->is_failed) return;

    peer->is_up[class] = false;
    if (class == PEER_CLASS_RAFT) peer->up_since_ns = 0;
    if (class == PEER_CLASS_RAFT) node_pace_end_pause(node, peer);
    if (class == PEER_CLASS_RAFT) peer->formats = FORMATS_NONE;
    peer->is_refusing = peer->is_refusing || is_refused;
    peer_check(node, peer);
    node_member_wake(node);

    if (class == PEER_CLASS_FORWARD) peer->forward_lost_ns = node->now_ns;
    if (class == PEER_CLASS_FORWARD) node_writes_link_lost(node, id);
    if (class == PEER_CLASS_FORWARD) node_fetches_link_lost(node, id);
    if (class == PEER_CLASS_FORWARD) node_backfill_link_lost(node, id);
    if (class == PEER_CLASS_BULK) node_send_link_lost(node, id);

    /* A refused connection shows that the peer's process has ended, so its followers need not wait
     * for an election timeout. A closed one shows at least that the peer has not merely paused. */
    if (class != PEER_CLASS_RAFT) return;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct raft *raft = node_group_input(node->groups[i]);
        if (raft == NULL) return;
        raft_id replica = node_group_replica(node->groups[i], id);
        raft_end_patience(raft, replica);
        if (is_refused) raft_peer_lost(raft, replica);
    }
}
