/* outbox.c - sends the writes that were accepted without a quorum, once a quorum is back.
 *
 * The outbox is an on-disk queue of such writes. They are sent one at a time, and in queue order
 * within each Raft group. Each has an Idempotency-Key, under which the group stores the write's
 * result (its idempotency record). An attempt to send a write has these stages:
 *
 *   ASKING    The write's idempotency record is read. If it exists, an earlier attempt was
 *             executed, and the next stage is DECIDED. Otherwise it is RECORDING or DOUBTFUL.
 *   RECORDING A flag that says "may have been sent" is written to disk. The next stage is SENT.
 *   SENT      The write waits for its result. The next stage is DECIDED.
 *   DECIDED   The result is known, and the write is about to be removed from the queue.
 *   DOUBTFUL  An earlier attempt may have created the key, but the group may have deleted the
 *             idempotency record since. A repeat would be unsafe, so the write is dropped.
 *
 * If an attempt fails, the write is retried after a delay. include/trilith/store/outbox.h explains
 * why a write cannot take effect twice.
 *
 * A write takes effect only if its key is still as it was when the write was accepted, or as the
 * preceding queued write of that key left it. Otherwise the write is dropped, and so are the queued
 * writes of the key that build on it.
 *
 * A client that reads from this node does not lose sight of its write when the write leaves the
 * queue. If the local replica serves reads, the write is removed only after that replica has
 * applied it. Otherwise rows are read from peers, and fetch/fetch.c rejects replies that predate
 * the write.
 */

#include "outbox.h"

#define SEND_TIMEOUT_NS 5000000000ull
/* The delay before a write is sent again if there is no leader or no reply. */
#define RETRY_NS 50000000ull
/* The delay before a write is sent again if its group refuses it without a record. */
#define RECORDS_FULL_RETRY_NS 1000000000ull

/* Returns the queued write that is currently being sent to its group's leader. */
static const struct outbox_entry *current_entry(const struct node_outbox *outbox)
{
    TL_ASSERT(outbox->stage != OUTBOX_IDLE);
    const struct outbox_entry *entry = outbox_find(&outbox->entries, outbox->number);
    TL_ASSERT(entry != NULL);
    return entry;
}

/* ---- the disk ---- */

static void write_changes(struct node *node)
{
    struct node_outbox *outbox = &node->outbox;
    TL_ASSERT(!outbox->is_writing);
    if (node->tentative.unwritten == NULL && !outbox->has_change) return;
    outbox->op = outbox->change;
    outbox->op.head = outbox->entries.head;
    outbox->op.added = node_take_unwritten(node);
    for (const struct outbox_entry *entry = outbox->op.added; entry != NULL; entry = entry->next) {
        outbox->op.added_count++;
    }
    outbox->change = (struct outbox_op){};
    outbox->has_change = false;
    outbox->is_writing = true;
    node_issue_op(node, &(struct log_op){.outbox = &outbox->op});
}

void node_outbox_written(struct node *node)
{
    TL_ASSERT(node->outbox.is_writing);
    node->outbox.is_writing = false;
    node->outbox.durable = node->outbox.op.head.number;
}

/* ---- removing entries ---- */

static void remove_entry(struct node *node, uint64_t number)
{
    struct node_outbox *outbox = &node->outbox;
    TL_ASSERT(!outbox->is_writing);
    TL_ASSERT(outbox->change.removed == 0);
    outbox->change.removed = number;
    outbox->has_change = true;
    outbox_remove(&outbox->entries, number);
    outbox->stage = OUTBOX_IDLE;
    /* Newer writes of the same key may have been waiting for the removed write. */
    node->requests.has_new = true;
}

static void drop(struct node *node, const struct outbox_entry *entry, const char *reason)
{
    struct tl_fault shown; /* used only to remove quotes and control characters from the key */
    struct bytes key = entry->command.key;
    tl_fault_set(&shown, "", entry->group, entry->number, "%.*s", (int)key.count,
                 (const char *)key.data);
    node_log(node, LOG_LEVEL_WARN, "tentative_write_dropped",
             "group=%u number=%llu op=%s key=\"%s\" reason=\"%s\"", entry->group,
             (unsigned long long)entry->number,
             entry->command.type == COMMAND_DELETE ? "delete" : "put", shown.reason, reason);
    node->metrics.tentative_dropped_count++;
    remove_entry(node, entry->number);
}

/* Makes the next queued write of the same key conditional on `revision`, the revision of the row
 * that the queued write `number` has produced. */
static void move_successor(struct node_outbox *outbox, uint64_t number, uint64_t revision)
{
    struct outbox_entry *next = outbox_successor(&outbox->entries, number);
    /* A disk update of the queue can store a new expected revision for only one write. That is
     * enough, because this is done only when a write is removed, at most once per update. */
    TL_ASSERT(outbox->change.moved == 0);
    if (next == NULL) return;
    next->previous = 0;
    next->revision = revision;
    outbox->change.moved = next->number;
    outbox->change.revision = revision;
}

static void conclude(struct node *node)
{
    struct node_outbox *outbox = &node->outbox;
    TL_ASSERT(outbox->stage == OUTBOX_DECIDED);
    const struct outbox_entry *entry = current_entry(outbox);
    outbox->executed[entry->group] = outbox->index;
    switch (outbox->status) {
    case KV_CREATED:
    case KV_REPLACED:
    case KV_DELETED:
        node->metrics.tentative_committed_count++;
        move_successor(outbox, entry->number, outbox->status == KV_DELETED ? 0 : outbox->revision);
        remove_entry(node, entry->number);
        break;
    /* The write was rejected because the key no longer has the revision that the write expected. No
     * other failure is possible here. */
    default:
        drop(node, entry, "a quorum has written the key since");
        break;
    }
}

/* Ends the attempt to send the current queued write, and sends nothing to its Raft group for
 * pause_ns. Writes for other groups are sent meanwhile. */
static void pause_group(struct node *node, uint64_t pause_ns)
{
    node->outbox.stage = OUTBOX_IDLE;
    node->outbox.retry_ns[node->outbox.group] = node->now_ns + pause_ns;
}

/* Removes the committed write from the queue once the local replica has applied it. If the group
 * loses its leader first, the write stays queued, and the next attempt learns the result from the
 * write's idempotency record. */
static void conclude_when_applied(struct node *node)
{
    const struct node_group *group = node_find_route(node, node->outbox.group);
    if (!node_group_serves(group) || group->state.group.index >= node->outbox.index) {
        conclude(node);
    } else if (!node_group_reaches_leader(group)) {
        pause_group(node, RETRY_NS);
    }
}

/* ---- sending ---- */

static void decide(struct node_outbox *outbox, enum kv_status status, uint64_t revision,
                   raft_index index)
{
    TL_ASSERT(outbox->stage == OUTBOX_SENT || outbox->stage == OUTBOX_ASKING);
    outbox->stage = OUTBOX_DECIDED;
    outbox->status = status;
    outbox->revision = revision;
    outbox->index = index;
}

/* Ends an attempt to send a queued write that the leader certainly did not execute. If it was the
 * first attempt, no copy of the write can be in a log, so its "may have been sent" flag is
 * cleared. */
static void pause_unsent(struct node *node, uint64_t pause_ns)
{
    struct node_outbox *outbox = &node->outbox;
    if (outbox->is_first_attempt) {
        outbox_clear_send(&outbox->entries, outbox->number);
        outbox->has_change = true;
    }
    pause_group(node, pause_ns);
}

static void on_sent(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct node *node = write->context;
    TL_ASSERT(node->outbox.stage == OUTBOX_SENT);
    if (err == TL_ERR_UNKNOWN) {
        pause_group(node, RETRY_NS);
    } else if (err != TL_OK) {
        pause_unsent(node, RETRY_NS);
    } else if (result->status == KV_TOO_MANY_RECORDS || result->status == KV_READ_ONLY) {
        pause_group(node, RECORDS_FULL_RETRY_NS);
    } else {
        decide(&node->outbox, result->status, result->revision, result->index);
    }
}

static void send_recorded(struct node *node)
{
    struct node_outbox *outbox = &node->outbox;
    const struct outbox_entry *entry = current_entry(outbox);
    /* A write is sent only after all earlier writes of its key have committed. */
    TL_ASSERT(entry->previous == 0);

    struct command command = entry->command;
    command.condition = entry->revision != 0 ? CONDITION_REVISION : CONDITION_ABSENT;
    command.condition_revision = entry->revision;
    command.has_idempotency_key = true;
    command.idempotency_key = outbox_key(&node->store.id, entry->number);
    if (node_formats(node) >= FORMATS_READ_ONLY) {
        command_set_format(&command, node_formats(node), command.author);
        command.is_tentative = true;
    }

    outbox->stage = OUTBOX_SENT;
    outbox->write = (struct node_write){
        .group = entry->group,
        .entry = command_encode(&command),
        .deadline_ns = node->now_ns + SEND_TIMEOUT_NS,
        .may_resend = true,
        .on_done = on_sent,
        .context = node,
    };
    enum tl_err err = node_write_submit(node, &outbox->write);
    if (err != TL_OK) {
        buf_release(TL_TAKE(&outbox->write.entry));
        pause_unsent(node, RETRY_NS);
    }
}

/* ---- the idempotency record ---- */

static void on_asked(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    struct node *node = fetch->context;
    struct node_outbox *outbox = &node->outbox;
    TL_ASSERT(outbox->stage == OUTBOX_ASKING);
    if (err != TL_OK) {
        pause_group(node, RETRY_NS);
        return;
    }

    /* A missing record proves nothing if the group may have evicted it since the last attempt. A
     * repeat is still safe if it expects a revision, because a key never gets the same revision
     * again. But a key can become absent again. */
    const struct fetch_record *record = &result->record;
    const struct outbox_send *send = outbox_find_send(&outbox->entries, outbox->number);
    bool is_forgotten = send != NULL && record->records_first > send->records_next;
    if (record->exists) {
        decide(outbox, (enum kv_status)record->status, record->revision, result->applied);
    } else if (is_forgotten && current_entry(outbox)->revision == 0) {
        outbox->stage = OUTBOX_DOUBTFUL;
    } else {
        outbox->is_first_attempt = send == NULL;
        outbox_set_send(&outbox->entries,
                        (struct outbox_send){outbox->number, record->records_next});
        outbox->has_change = true;
        outbox->stage = OUTBOX_RECORDING;
    }
}

/* Starts reading the queued write's idempotency record (the result that the group stores when it
 * executes the write), to learn whether an earlier attempt was executed. The read needs a quorum,
 * so it also avoids flagging the write as "may have been sent" while the group cannot commit it. */
static void ask(struct node *node, const struct outbox_entry *entry)
{
    struct node_outbox *outbox = &node->outbox;
    outbox->stage = OUTBOX_ASKING;
    outbox->number = entry->number;
    outbox->group = entry->group;
    hash_put(outbox->record_key, outbox_key(&node->store.id, entry->number));
    outbox->fetch = (struct node_fetch){
        .query = {.group = entry->group,
                  .kind = FETCH_RECORD,
                  .key = bytes_make(outbox->record_key, sizeof outbox->record_key)},
        .deadline_ns = node->now_ns + SEND_TIMEOUT_NS,
        .on_done = on_asked,
        .context = node,
    };
    if (node_fetch(node, &outbox->fetch) != TL_OK) pause_group(node, RETRY_NS);
}

/* ---- choosing the next write to send ---- */

/* Returns the oldest queued write that is on disk and whose group has a reachable leader and no
 * pending retry delay, or NULL. */
static const struct outbox_entry *choose(struct node *node)
{
    struct node_outbox *outbox = &node->outbox;
    for (const struct outbox_entry *entry = outbox->entries.first; entry != NULL;
         entry = entry->next) {
        if (entry->number > outbox->durable) break;
        const struct node_group *group = node_find_route(node, entry->group);
        if (group == NULL || node->now_ns < outbox->retry_ns[group->id]) continue;
        if (node_group_reaches_leader(group)) return entry;
        outbox->retry_ns[group->id] = node->now_ns + RETRY_NS;
    }
    return NULL;
}

static void begin(struct node *node)
{
    struct node_outbox *outbox = &node->outbox;
    TL_ASSERT(outbox->stage == OUTBOX_IDLE);
    if (node->is_stopping || node->now_ns < outbox->check_ns) return;
    const struct outbox_entry *entry = choose(node);
    if (entry == NULL) {
        outbox->check_ns = node->now_ns + RETRY_NS;
    } else if (entry->previous == 0) {
        ask(node, entry);
    } else if (outbox->change.removed == 0) {
        /* Drop only this write now: each update of the on-disk write queue removes at most one. */
        drop(node, entry, "an earlier write of the same key was dropped");
    }
}

void node_outbox_step(struct node *node)
{
    struct node_outbox *outbox = &node->outbox;
    node_deliver_kept(node);
    if (node->is_failed || outbox->is_writing) return;
    if (outbox->stage == OUTBOX_DOUBTFUL) {
        drop(node, current_entry(outbox), "the write was sent, but its outcome is no longer known");
    }
    if (outbox->stage == OUTBOX_RECORDING && !outbox->has_change) send_recorded(node);
    if (outbox->stage == OUTBOX_DECIDED) conclude_when_applied(node);
    if (outbox->stage == OUTBOX_IDLE && outbox->entries.count > 0) begin(node);
    if (!node->is_failed) write_changes(node);
}

uint64_t node_outbox_deadline(const struct node *node)
{
    const struct node_outbox *outbox = &node->outbox;
    /* No timer is needed during a disk write, because its completion wakes the event loop. */
    if (outbox->entries.count == 0 || outbox->is_writing || node->is_stopping) return NODE_NEVER;
    if (outbox->stage == OUTBOX_IDLE) return outbox->check_ns;
    return outbox->stage == OUTBOX_DECIDED ? node->now_ns + RETRY_NS : NODE_NEVER;
}

/* ---- opening and closing ---- */

enum tl_err node_outbox_open(struct node *node, struct tl_fault *out_fault)
{
    struct node_outbox *outbox = &node->outbox;
    enum tl_err err = log_store_outbox(node->store.log, &outbox->entries, out_fault);
    if (err != TL_OK || outbox->entries.count == 0) return err;
    outbox->durable = outbox->entries.head.number;
    node_tentative_resume(node);
    node_log(node, LOG_LEVEL_INFO, "tentative_writes_left", "count=%u", outbox->entries.count);
    return TL_OK;
}

void node_outbox_close(struct node *node)
{
    outbox_clear(&node->outbox.entries);
}
