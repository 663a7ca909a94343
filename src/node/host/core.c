/* core.c - performs the log writes, log reads and message sends that the Raft cores request.
 *
 * Each Raft group has a core, a state machine that does no I/O and returns its requests from
 * raft_output(). The log writes of all groups are combined into one batch. The messages of all
 * groups are combined into network frames for each peer. Appends (AppendEntries) go in separate
 * frames, so that the other messages can overtake them on a slow link.
 *
 * The batch is given to the log writer thread before the frames are encoded, so that the disk
 * works meanwhile. A leader may send entries before they are durable on its own disk (Raft thesis,
 * section 10.2.1). A core outputs a message that depends on a log write only after that write.
 */

#include "host.h"

/* The number of election timeouts without a leader after which a replica campaigns although its
 * table is not verified yet. */
#define UNCHECKED_TIMEOUTS_COUNT 4u
/* A node counts as busy (raft_set_busy()) for BUSY_NS after a log batch with this many groups. */
#define BUSY_GROUPS_COUNT 8u
#define BUSY_NS 20000000ull

/* ---- one core's output ---- */

static void add_op(struct node_group *group, struct node_batch *batch)
{
    const struct raft_append_op *op = group->core.output->op;
    struct node_metrics *metrics = &group->node->metrics;
    TL_ASSERT(!batch->is_genesis);

    uint32_t i = batch->log.ops_count++;
    TL_ASSERT(i < NODE_GROUPS_MAX);
    batch->log.ops[i] = (struct log_op){
        .group = group->id,
        .truncate_from = op->truncate_from,
        .entries = op->entries,
        .entries_count = op->entries_count,
        .may_use_tail = group->id != 0 && node_is_sharded(group->node),
        .hard_state = op->has_hard_state ? &op->hard_state : NULL,
    };

    if (op->install != NULL) {
        TL_ASSERT(group->snapshot.install != NULL);
        TL_ASSERT(group->snapshot.install->base.index == op->install->base.index);
        group->snapshot.install->keeps_suffix = op->install->keeps_suffix;
        batch->log.ops[i].install = group->snapshot.install;
    } else {
        node_group_set_retention(group, &batch->log.ops[i]);
    }

    if (op->truncate_from != 0) { /* the entries that replace these have other keys */
        node_prefetch_cancel(group->node, &group->apply.prefetch);
        group->apply.prefetched_index =
            TL_MIN(group->apply.prefetched_index, op->truncate_from - 1);
        node_group_reduce_backlog(group, UINT64_MAX);
    }

    batch->sequences[i] = op->sequence;
    batch->entries_count += op->entries_count;
    TL_ASSERT(op->entries_count == 0 || op->entries != NULL);
    metrics->entries_appended_count += op->entries_count;
    for (uint32_t k = 0; k < op->entries_count; k++) {
        metrics->bytes_appended_count += op->entries[k]->count;
        node_group_count_entry(group, op->entries[k]);
        /* Before the entry is stored, raise the format version recorded in the data directory to
         * the version that the entry needs. If that fails, the node stops and the batch is never
         * written. */
        if (!node_require_formats(group->node, entry_formats(op->entries[k]))) return;
    }
}

static void give_log_read(struct node_group *group, struct node_job *job)
{
    TL_ASSERT(!job->is_in_flight);
    TL_ASSERT(job->read.first >= 1);
    TL_ASSERT(job->read.first <= job->read.last);
    job->is_in_flight = true;
    group->node->io.log_read(group->node->io.context, &job->read);
}

static void read_for_peer(struct node_group *group, const struct raft_log_read *wanted)
{
    TL_ASSERT(wanted->peer != group->replica.id);
    TL_ASSERT(wanted->first <= wanted->last_max);
    struct node_job *job = node_take_job(group->node);
    /* Each entry has a hash that also covers the previous entry's hash. To verify the first wanted
     * entry, the Raft core needs its predecessor, so read that too. At the start of the log that is
     * not needed, because the log store keeps the preceding hash. */
    raft_index first =
        wanted->first - 1 > group->log.base_index ? wanted->first - 1 : wanted->first;
    job->read.group = group->id;
    job->read.first = first;
    job->read.last = wanted->last_max;
    /* Raise the byte limit by one entry, because the read may include the entry before the wanted
     * range. */
    job->read.bytes_max = wanted->bytes_max + ENTRY_HEADER_BYTES + ENTRY_PAYLOAD_BYTES_MAX;
    job->read.purpose = NODE_LOG_READ_PEER;
    job->read.peer = wanted->peer;
    give_log_read(group, job);
}

static void verify_record(struct node_group *group, raft_index index)
{
    TL_ASSERT(index > 0);
    if (group->log.is_verifying) return;
    group->log.is_verifying = true;
    struct node_job *job = node_take_job(group->node);
    job->read.group = group->id;
    job->read.first = index;
    job->read.last = index;
    job->read.bytes_max = 1;
    job->read.purpose = NODE_LOG_READ_VERIFY;
    job->read.peer = RAFT_ID_NONE;
    give_log_read(group, job);
}

/* Compares a log entry that was read back from the disk with its copy in memory, and stops the node
 * if they differ. The copy in memory is the one that is sent to peers. If the entry has meanwhile
 * been compacted out of the log, the read returns nothing and nothing is compared. */
void node_group_verify_read_done(struct node_group *group, struct node_job *job)
{
    TL_ASSERT(group->log.is_verifying);
    TL_ASSERT(job->read.entries_count <= 1);
    const struct buf *record = job->read.entries_count > 0 ? job->read.entries[0] : NULL;
    const struct buf *held = raft_entry(group->raft, job->read.first);
    bool is_same = record == NULL || held == NULL || entry_term(record) != entry_term(held) ||
                   bytes_equal(buf_bytes(record), buf_bytes(held));
    group->log.is_verifying = false;
    if (is_same) {
        raft_verified(group->raft);
    } else {
        struct tl_fault fault;
        tl_fault_set(&fault, "log", group->id, job->read.first,
                     "an entry in memory differs from its copy on the disk; the memory is faulty");
        node_fail(group->node, &fault);
    }
    node_free_job(group->node, job);
}

static void tell_backlogs(struct node_group *group)
{
    TL_ASSERT(raft_role_of(group->raft) == RAFT_LEADER);
    const struct node *node = group->node;
    raft_id replica;
    for (uint32_t i = 0; (replica = raft_peer_at(group->raft, i)) != RAFT_ID_NONE; i++) {
        raft_id store = node_store_of(node, replica);
        /* Skip a removed member, and an earlier replica of a member that has a new one. */
        if (store == node->self || node_member(node, store) == NULL) continue;
        if (node_group_replica(group, store) != replica) continue;
        raft_set_peer_backlog(group->raft, replica, node->io.backlog(node->io.context, store));
    }
}

/* Drops outgoing Raft messages of a replica that must not lead or is being destroyed.
 *
 * A replica that is damaged, or whose state differs from the other replicas', would refuse all
 * requests as a leader. So the messages that it would send as a leader or candidate are dropped;
 * it still acknowledges entries and grants votes. Nothing is dropped while it transfers its
 * leadership, or if it is the only voter. If the replica is being destroyed, all its messages are
 * dropped. */
static void mute(struct node_group *group)
{
    TL_ASSERT(group->core.output != NULL);
    if (group->replica.is_muted) {
        for (uint32_t i = 0; i < group->core.output->messages_count; i++) {
            raft_message_clear(&group->core.output->messages[i]);
        }
        return;
    }

    struct raft_status status;
    raft_get_status(group->raft, &status);
    bool is_alone = status.conf.voters_count == 1 && status.conf.outgoing_count == 0;
    if (is_alone || status.transfer_target != RAFT_ID_NONE) return;

    for (uint32_t i = 0; i < group->core.output->messages_count; i++) {
        struct raft_message *message = &group->core.output->messages[i];
        switch (message->type) {
        case RAFT_PREVOTE:
        case RAFT_VOTE:
        case RAFT_APPEND:
        case RAFT_HEARTBEAT:
        case RAFT_READ_REPLY:
        case RAFT_TIMEOUT_NOW:
            raft_message_clear(message); /* a cleared message has no receiver, so it is not sent */
            break;
        default:
            break;
        }
    }
}

/* Drops the requests for votes of a replica whose table is not verified yet, so that a verified
 * replica is elected. The verified replicas may lack entries and so be unable to win; therefore the
 * requests are sent once the group has had no leader for a while. */
static void defer_campaign(struct node_group *group)
{
    const struct node *node = group->node;
    uint64_t until_ns =
        group->leader.since_ns + UNCHECKED_TIMEOUTS_COUNT * node->options.election_timeout_ns;
    bool is_overdue = group->leader.id == RAFT_ID_NONE && node->now_ns >= until_ns;
    if (is_overdue || !node_group_has_checked_peer(group)) return;
    for (uint32_t i = 0; i < group->core.output->messages_count; i++) {
        struct raft_message *message = &group->core.output->messages[i];
        if (message->type == RAFT_PREVOTE) raft_message_clear(message);
    }
}

static void collect_output(struct node_group *group, struct node_batch **batch)
{
    struct node *node = group->node;
    TL_ASSERT(group->core.output == NULL);

    /* The backlogs are an input of raft_output(), so they come first. */
    if (raft_role_of(group->raft) == RAFT_LEADER) tell_backlogs(group);
    const struct raft_output *output = raft_output(group->raft);
    group->core.output = output;
    TL_ASSERT(output->applicable >= group->core.applicable);
    TL_ASSERT(output->commit >= group->core.commit);
    TL_ASSERT(output->applicable <= output->commit);

    group->core.applicable = output->applicable;
    group->core.commit = output->commit;
    group->core.reads_ready_round = output->reads_ready_round;
    group->core.read_index = output->read_index;
    group->core.deadline_ns = output->deadline_ns;

    if (output->op != NULL) {
        if (*batch == NULL) *batch = node_take_batch(node);
        add_op(group, *batch);
    }
    for (uint32_t i = 0; i < output->log_reads_count; i++) {
        read_for_peer(group, &output->log_reads[i]);
    }
    if (output->snapshots_count > 0) group->snapshot.is_wanted = true;
    if (output->verify_index > 0) verify_record(group, output->verify_index);

    if (output->is_chain_broken) {
        struct tl_fault fault;
        tl_fault_set(&fault, data_dir_path(node->store.data_dir), group->id, group->core.commit,
                     "a majority of the replicas has other bytes in its log");
        node_fail(node, &fault);
    }

    bool is_unfit = node_group_is_damaged(group) && !node_group_is_last_resort(group);
    if (node->digests.is_diverged || is_unfit || group->replica.is_muted) {
        mute(group);
    } else if (node_group_is_unchecked(group)) {
        defer_campaign(group);
    }
}

/* ---- frames ---- */

struct message_cursor {
    uint32_t group;
    uint32_t message;
    /* true to visit all Raft messages except appends, false to visit only appends */
    bool is_urgent;
};

/* Returns whether the message may overtake others on a slow link. An append may not, because it is
 * refused if it arrives before the previous append, and both are then sent again. */
static bool is_urgent(const struct raft_message *message)
{
    return message->type != RAFT_APPEND;
}

/* Returns whether the member `to` has the replica to which the Raft message is addressed. */
static bool goes_to(const struct node *node, const struct raft_message *message, raft_id to)
{
    TL_ASSERT(to != node->self);
    if (message->to == to) return true;
    return message->group > 0 && node_is_sharded(node) && raft_id_is_same_store(message->to, to);
}

/* Moves the cursor to the next outgoing Raft message for the member `to` and returns that message,
 * or NULL if there is none. */
static const struct raft_message *cursor_seek(const struct node *node,
                                              struct message_cursor *cursor, raft_id to)
{
    for (; cursor->group < node->groups_count; cursor->group++, cursor->message = 0) {
        const struct raft_output *output = node->groups[cursor->group]->core.output;
        TL_ASSERT(output != NULL);
        for (; cursor->message < output->messages_count; cursor->message++) {
            const struct raft_message *message = &output->messages[cursor->message];
            if (is_urgent(message) != cursor->is_urgent) continue;
            if (goes_to(node, message, to)) return message;
        }
    }
    return NULL;
}

/* Sends the member `to` one frame with as many of its Raft messages as fit, starting at *cursor,
 * and moves the cursor past them. */
static void send_frame(struct node *node, raft_id to, struct message_cursor *cursor)
{
    TL_ASSERT(to != node->self);

    /* Measure first, so that the frame is allocated once and its head has the number of
     * messages. */
    struct message_cursor ahead = *cursor;
    size_t bytes = RAFT_BATCH_HEAD_BYTES;
    uint32_t count = 0;
    const struct raft_message *message = NULL;
    while ((message = cursor_seek(node, &ahead, to)) != NULL) {
        size_t message_bytes = raft_message_bytes(message);
        if (count > 0 && bytes + message_bytes > FRAME_PAYLOAD_BYTES_MAX / 2) break;
        bytes += message_bytes;
        count++;
        ahead.message++;
    }
    TL_ASSERT(count > 0);
    TL_ASSERT(bytes <= FRAME_PAYLOAD_BYTES_MAX);

    const struct raft_batch_head head = {
        .clock_us = node->io.clock_us(node->io.context),
        .incarnation = node->incarnation,
        .log_commit_age_ms = node_log_commit_age_ms(node),
        .messages_count = count,
        .free_bytes = node_space_now(node)->free_bytes,
        .map_free_bytes = node_space_now(node)->map_free_bytes,
    };

    struct buf *frame = buf_create(FRAME_HEADER_BYTES + bytes);
    raft_batch_head_encode(&head, frame->data + FRAME_HEADER_BYTES);
    frame->count = FRAME_HEADER_BYTES + RAFT_BATCH_HEAD_BYTES;
    for (uint32_t i = 0; i < count; i++) {
        raft_message_encode(cursor_seek(node, cursor, to), frame);
        cursor->message++;
    }
    TL_ASSERT(frame->count == FRAME_HEADER_BYTES + bytes);
    frame_seal(frame, FRAME_RAFT);

    node->metrics.frames_sent_count++;
    /* Ignore the result of sending: without a connection the frame is lost, and Raft sends its
     * messages again. */
    if (cursor->is_urgent) {
        (void)node->io.send_urgent(node->io.context, to, frame);
    } else {
        (void)node->io.send(node->io.context, to, PEER_CLASS_RAFT, frame);
    }
}

static void send_messages(struct node *node)
{
    uint32_t first = 0; /* the first group that has messages */
    while (!node->is_failed && first < node->groups_count &&
           node->groups[first]->core.output->messages_count == 0) {
        first++;
    }

    for (uint32_t i = 0; i < node->peers_count && !node->is_failed; i++) {
        raft_id to = node->peers[i].id;
        if (to == node->self) continue;
        struct message_cursor urgent = {.group = first, .is_urgent = true};
        while (cursor_seek(node, &urgent, to) != NULL) send_frame(node, to, &urgent);
        struct message_cursor appends = {.group = first, .is_urgent = false};
        while (cursor_seek(node, &appends, to) != NULL) send_frame(node, to, &appends);
    }

    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct raft_output *output = TL_TAKE(&node->groups[i]->core.output);
        if (output == NULL) continue; /* the node failed before this group's output was taken */
        for (uint32_t k = 0; k < output->messages_count; k++) {
            raft_message_clear(&output->messages[k]);
        }
    }
}

/* ---- all cores ---- */

void node_execute(struct node *node)
{
    TL_ASSERT(!node->is_failed);
    struct node_batch *batch = NULL;
    for (uint32_t i = 0; i < node->groups_count && !node->is_failed; i++) {
        collect_output(node->groups[i], &batch);
    }
    node->store.proposed_bytes = 0;
    if (batch != NULL && !node->is_failed) {
        if (batch->log.ops_count >= BUSY_GROUPS_COUNT)
            node->commits.busy_until_ns = node->now_ns + BUSY_NS;
        node_issue_batch(node, batch);
    } else if (batch != NULL) {
        batch->next = node->commits.free;
        node->commits.free = batch;
    }
    send_messages(node);
}

struct raft *node_group_input(struct node_group *group)
{
    struct node *node = group->node;
    if (!node->is_failed && raft_must_output(group->raft)) node_execute(node);
    if (node->is_failed) return NULL;
    node_group_check(group);
    const struct node_batch *oldest = node->commits.oldest;
    raft_set_disk_began(group->raft,
                        oldest != NULL ? TL_MAX(node_batch_began_ns(node, oldest), 1u) : 0);
    if (node->patience.until_ns != 0)
        raft_set_patience(group->raft, node_patience_ns(node), node->patience.paused_ns);
    raft_set_busy(group->raft, node->now_ns < node->commits.busy_until_ns);
    raft_advance(group->raft, node->now_ns);
    return group->raft;
}

void node_group_reset_core(struct node_group *group)
{
    group->core.deadline_ns = NODE_NEVER;
}

void node_group_skip_to(struct node_group *group, raft_index index)
{
    group->core.applicable = TL_MAX(group->core.applicable, index);
    group->core.commit = TL_MAX(group->core.commit, index);
}
