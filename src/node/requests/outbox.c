/* outbox.c - sends the writes that were accepted without a quorum, when there is one again.
 *
 *   IDLE --the first entry whose tablet has a leader--> MARKING   `sent` is written to the disk
 *    ^  \__it was marked by an earlier attempt__> ASKING           |
 *    |    a linearizable read, then its record       |             |
 *    |   +--found: DECIDED   not found: sent again --+--> SENT <---+
 *    |   v                                                 | |
 *    +-- DECIDED <--result---------------------------------+ +--no result--> IDLE, after a pause
 *         applied here: the entry is removed
 *
 * outbox.h explains why an entry cannot take effect twice. One transaction removes an entry and
 * marks the next one. The condition of an entry that follows another entry of its key is set from
 * the result of that one. If an entry is dropped, all entries that follow it are dropped, too.
 *
 * An entry is removed only after its result was applied here. So reads on this node always see
 * either the entry or its result, even if the quorum is lost again.
 */

#include "requests.h"

#define SEND_TIMEOUT_NS 5000000000ull
#define RETRY_NS 50000000ull           /* no leader, or no answer */
#define NO_ROOM_RETRY_NS 1000000000ull /* no room for another Idempotency-Key */

/* The marked entry. */
static const struct outbox_entry *marked_entry(const struct node_outbox *outbox)
{
    const struct outbox_entry *entry = outbox_find(&outbox->entries, outbox->entries.head.sent);
    TL_ASSERT(entry != NULL); /* take_out() removes the mark with the entry */
    return entry;
}

/* ---- the disk ---- */

static void write_changes(struct node *node)
{
    struct node_outbox *outbox = &node->outbox;
    TL_ASSERT(!outbox->is_writing);
    if (outbox->unwritten == NULL && !outbox->has_change) return;
    outbox->op = outbox->change;
    outbox->op.head = outbox->entries.head;
    outbox->op.added = outbox->unwritten;
    for (const struct outbox_entry *entry = outbox->unwritten; entry != NULL; entry = entry->next) {
        outbox->op.added_count++;
    }
    outbox->change = (struct outbox_op){.removed = 0};
    outbox->has_change = false;
    outbox->unwritten = NULL;
    outbox->is_writing = true;
    struct node_batch *batch = node_take_batch(node);
    batch->log.ops[batch->log.ops_count++] = (struct log_op){.outbox = &outbox->op};
    node_issue_batch(node, batch);
}

void node_outbox_written(struct node *node)
{
    TL_ASSERT(node->outbox.is_writing);
    node->outbox.is_writing = false;
    node->outbox.durable = node->outbox.op.head.number;
}

/* ---- an entry's end ---- */

static void take_out(struct node *node, uint64_t number)
{
    struct node_outbox *outbox = &node->outbox;
    TL_ASSERT(!outbox->is_writing);
    TL_ASSERT(outbox->change.removed == 0);
    outbox->change.removed = number;
    outbox->has_change = true;
    if (outbox->entries.head.sent == number) outbox->entries.head.sent = 0;
    outbox_remove(&outbox->entries, number);
    outbox->stage = OUTBOX_IDLE;
    node->requests.has_new = true; /* writes of the same key have waited for it */
}

static void drop(struct node *node, const struct outbox_entry *entry, const char *reason)
{
    struct tl_fault shown; /* its text has no quotes and control characters */
    struct bytes key = entry->command.key;
    tl_fault_set(&shown, "", entry->group, entry->number, "%.*s", (int)key.count,
                 (const char *)key.data);
    node_log(node, LOG_LEVEL_WARN, "tentative_write_dropped",
             "group=%u number=%llu op=%s key=\"%s\" reason=\"%s\"", entry->group,
             (unsigned long long)entry->number,
             entry->command.type == COMMAND_DELETE ? "delete" : "put", shown.reason, reason);
    node->metrics.tentative_dropped_count++;
    take_out(node, entry->number);
}

/* Sets the condition of the entry that follows `number`: the row that this one has written. */
static void move_successor(struct node_outbox *outbox, uint64_t number, uint64_t revision)
{
    struct outbox_entry *next = outbox_successor(&outbox->entries, number);
    TL_ASSERT(outbox->change.moved == 0); /* a change removes one entry */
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
    const struct outbox_entry *entry = marked_entry(outbox);
    switch (outbox->status) {
    case KV_CREATED:
    case KV_REPLACED:
    case KV_DELETED:
        node->metrics.tentative_committed_count++;
        move_successor(outbox, entry->number, outbox->status == KV_DELETED ? 0 : outbox->revision);
        take_out(node, entry->number);
        break;
    default: /* its condition did not hold; a put or a delete has no other failure */
        drop(node, entry, "a quorum has written the key since");
        break;
    }
}

/* Whether the result of the marked entry is applied here. The wait has a limit, because a replica
 * that was removed from its tablet never applies it. */
static bool is_applied(struct node *node)
{
    const struct node_outbox *outbox = &node->outbox;
    const struct node_group *group = node_find_group(node, marked_entry(outbox)->group);
    return group == NULL || group->state.group.index >= outbox->index ||
           node->now_ns >= outbox->write.deadline_ns;
}

/* ---- sending ---- */

static void rest(struct node *node, uint64_t pause_ns)
{
    node->outbox.stage = OUTBOX_IDLE;
    node->outbox.retry_ns = node->now_ns + pause_ns;
}

static void decide(struct node_outbox *outbox, enum kv_status status, uint64_t revision,
                   raft_index index)
{
    TL_ASSERT(outbox->stage == OUTBOX_SENT || outbox->stage == OUTBOX_ASKING);
    outbox->stage = OUTBOX_DECIDED;
    outbox->status = status;
    outbox->revision = revision;
    outbox->index = index;
}

static void on_sent(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct node *node = write->context;
    TL_ASSERT(node->outbox.stage == OUTBOX_SENT);
    if (err != TL_OK && node->options.mutation == NODE_MUTATION_OUTBOX_FORGETS) {
        decide(&node->outbox, KV_REPLACED, 0, 0);
    } else if (err != TL_OK) {
        rest(node, RETRY_NS); /* it may have been executed: the next attempt asks first */
    } else if (result->status == KV_NO_ROOM) {
        rest(node, NO_ROOM_RETRY_NS);
    } else {
        decide(&node->outbox, result->status, result->revision, result->index);
    }
}

static void send_marked(struct node *node)
{
    struct node_outbox *outbox = &node->outbox;
    const struct outbox_entry *entry = marked_entry(outbox);
    TL_ASSERT(entry->previous == 0); /* begin() marks no entry that follows another one */
    struct command command = entry->command;
    command.condition = entry->revision != 0 ? CONDITION_REVISION : CONDITION_ABSENT;
    command.condition_revision = entry->revision;
    command.has_idempotency_key = true;
    command.idempotency_key = outbox_key(&node->store.id, entry->number);
    if (node->options.mutation == NODE_MUTATION_OUTBOX_UNCONDITIONAL) {
        command.condition = CONDITION_NONE;
        command.condition_revision = 0;
    }
    outbox->stage = OUTBOX_SENT;
    outbox->write = (struct node_write){
        .group = entry->group,
        .entry = command_encode(&command),
        .deadline_ns = node->now_ns + SEND_TIMEOUT_NS,
        .is_keyed = true,
        .is_patient = true,
        .on_done = on_sent,
        .context = node,
    };
    enum tl_err err = node_write_submit(node, &outbox->write);
    if (err != TL_OK) {
        buf_release(TL_TAKE(&outbox->write.entry));
        rest(node, RETRY_NS);
    }
}

/* ---- the outcome of an earlier attempt ---- */

/* Finds the idempotency record of the marked entry. false: none, or the node has failed. */
static bool find_record(struct node_group *group, struct record *out_record)
{
    const struct node *node = group->node;
    uint8_t key[HASH_BYTES];
    uint8_t room[ENV_KEY_BYTES_MAX];
    hash_put(key, outbox_key(&node->store.id, node->outbox.entries.head.sent));
    struct bytes source;
    enum tl_err err = kv_table_begin(group->storage.kv);
    if (err == TL_OK) {
        err =
            kv_table_get(group->storage.kv,
                         env_key_make(ENV_KEY_RECORD, bytes_make(key, sizeof key), room), &source);
        if (err == TL_OK) err = record_decode(source, out_record);
        kv_table_end(group->storage.kv);
    }
    if (err != TL_OK && err != TL_ERR_NOT_FOUND)
        node_fail(group->node, kv_table_fault(group->storage.kv));
    return err == TL_OK;
}

/* group NULL: the tablet has no replica here, so its records are not known. */
static void judge(struct node *node, struct node_group *group)
{
    struct node_outbox *outbox = &node->outbox;
    const struct outbox_head *head = &outbox->entries.head;
    const struct outbox_entry *entry = marked_entry(outbox);
    struct record record;
    if (group != NULL && find_record(group, &record)) {
        decide(outbox, (enum kv_status)record.status, record.revision, group->state.group.index);
        return;
    }
    if (node->is_failed) return;
    bool is_known = group != NULL && group->state.group.records_first <= head->records_next;
    if (is_known || entry->revision != 0) {
        outbox->stage = OUTBOX_MARKING; /* it is marked: the next step sends it */
    } else {
        outbox->stage = OUTBOX_DOUBTFUL;
    }
    node->requests.has_new = true;
}

static void on_asked(struct node_read *read, enum tl_err err)
{
    struct node *node = read->context;
    TL_ASSERT(node->outbox.stage == OUTBOX_ASKING);
    if (err == TL_OK) {
        judge(node, node_find_group(node, read->group));
    } else {
        rest(node, RETRY_NS);
    }
}

static void ask(struct node *node, const struct outbox_entry *entry)
{
    struct node_outbox *outbox = &node->outbox;
    const struct node_group *group = node_find_group(node, entry->group);
    if (group == NULL || group->replica.is_muted) {
        judge(node, NULL);
        return;
    }
    outbox->stage = OUTBOX_ASKING;
    outbox->read = (struct node_read){
        .group = entry->group,
        .consistency = NODE_LINEARIZABLE,
        .deadline_ns = node->now_ns + SEND_TIMEOUT_NS,
        .is_patient = true,
        .on_ready = on_asked,
        .context = node,
    };
    bool is_ready = false;
    enum tl_err err = node_read(node, &outbox->read, &is_ready);
    TL_ASSERT(err != TL_OK || !is_ready); /* linearizable reads take a round */
    if (err != TL_OK) rest(node, RETRY_NS);
}

/* ---- the next entry ---- */

/* The entry to send next. Entries of a tablet keep their order, and a marked entry is first. */
static const struct outbox_entry *choose(const struct node *node)
{
    const struct node_outbox *outbox = &node->outbox;
    uint64_t sent = outbox->entries.head.sent;
    for (const struct outbox_entry *entry = outbox->entries.first; entry != NULL;
         entry = entry->next) {
        if (entry->number > outbox->durable) break;
        if (sent != 0 && entry->number != sent) continue;
        const struct node_group *group = node_find_route(node, entry->group);
        if (group != NULL && group->leader.id != RAFT_ID_NONE) return entry;
    }
    return NULL;
}

static void begin(struct node *node)
{
    struct node_outbox *outbox = &node->outbox;
    TL_ASSERT(outbox->stage == OUTBOX_IDLE);
    if (node->is_draining || node->now_ns < outbox->retry_ns) return;
    const struct outbox_entry *entry = choose(node);
    if (entry == NULL) {
        rest(node, RETRY_NS);
    } else if (entry->previous != 0) {
        /* One change removes one entry. */
        if (outbox->change.removed == 0) drop(node, entry, "the write before it was dropped");
    } else if (entry->number == outbox->entries.head.sent) {
        ask(node, entry);
    } else {
        const struct node_group *group = node_find_group(node, entry->group);
        outbox->entries.head.sent = entry->number;
        /* 0 if there is no replica here, because then the records are not known. */
        outbox->entries.head.records_next = group != NULL ? group->state.group.records_next : 0;
        outbox->has_change = true;
        outbox->stage = OUTBOX_MARKING;
    }
}

void node_outbox_step(struct node *node)
{
    struct node_outbox *outbox = &node->outbox;
    node_deliver_kept(node);
    if (node->is_failed || outbox->is_writing) return;
    if (outbox->stage == OUTBOX_DOUBTFUL) {
        drop(node, marked_entry(outbox), "it was sent, and its outcome is not known any more");
    }
    if (outbox->stage == OUTBOX_MARKING && !outbox->has_change) send_marked(node);
    if (outbox->stage == OUTBOX_DECIDED && is_applied(node)) conclude(node);
    if (outbox->stage == OUTBOX_IDLE && outbox->entries.count > 0) begin(node);
    if (!node->is_failed) write_changes(node);
}

uint64_t node_outbox_deadline(const struct node *node)
{
    const struct node_outbox *outbox = &node->outbox;
    /* The completion of a write to the disk causes a turn. */
    if (outbox->entries.count == 0 || outbox->is_writing || node->is_draining) return NODE_NEVER;
    if (outbox->stage == OUTBOX_IDLE) return outbox->retry_ns;
    return outbox->stage == OUTBOX_DECIDED ? outbox->write.deadline_ns : NODE_NEVER;
}

/* ---- the node ---- */

enum tl_err node_outbox_open(struct node *node, struct tl_fault *out_fault)
{
    struct node_outbox *outbox = &node->outbox;
    enum tl_err err = log_store_outbox(node->store.log, &outbox->entries, out_fault);
    if (err != TL_OK || outbox->entries.count == 0) return err;
    outbox->durable = outbox->entries.head.number;
    outbox->time_us = outbox->entries.last->time_us;
    node_log(node, LOG_LEVEL_INFO, "tentative_writes_left", "count=%u", outbox->entries.count);
    return TL_OK;
}

void node_outbox_close(struct node *node)
{
    outbox_clear(&node->outbox.entries);
}
