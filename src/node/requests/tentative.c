/* tentative.c - requests that are served without a quorum (--tentative-writes).
 *
 * This applies only to the causally consistent HTTP APIs (/key-value-store, /kvs), never to /v1.
 * The local replica must be a voter on one of the nodes to which its Raft group is assigned. It
 * must have had no contact with a quorum for NODE_TENTATIVE_AFTER_NS, and have been up to date
 * shortly before it lost contact. Then
 *
 *   a write  is added to the outbox, an on-disk queue of writes to be replicated later, and is
 *            acknowledged once it is on disk
 *   a read   returns the local replica's row, or a newer write of the key from the outbox
 *
 * A write that has already been proposed or forwarded to the leader is not accepted this way,
 * because it may still take effect through the Raft log. A request also has to wait if its client
 * has seen a newer log timestamp than this node has, because this node then lacks data that the
 * client has seen.
 *
 * While the outbox contains writes of a key, later writes of that key are not sent to the leader
 * until those have been sent (outbox/outbox.c). Otherwise they would execute in the wrong order.
 */

#include "requests.h"

/* A replica may serve requests without a quorum only if it was up to date with its leader at most
 * this long before it lost contact with the quorum. */
#define CAUGHT_UP_SPAN_NS 2000000000ull

/* ---- when a replica may serve without a quorum ---- */

static uint64_t heard_ns(const struct node *node, raft_id replica)
{
    raft_id store = node_store_of(node, replica);
    if (store == node->self) return NODE_NEVER;
    const struct node_peer *peer = node_find_peer((struct node *)node, store);
    return peer != NULL ? peer->heard_ns : 0;
}

/* Returns the latest time T such that a majority of the voters have sent a message at or after
 * T. */
static uint64_t majority_heard_ns(const struct node *node, const raft_id *voters, uint32_t count)
{
    TL_ASSERT(count > 0); /* this replica is a voter */
    uint64_t latest_ns = 0;
    for (uint32_t i = 0; i < count; i++) {
        uint64_t time_ns = heard_ns(node, voters[i]);
        uint32_t heard_count = 0;
        for (uint32_t k = 0; k < count; k++) {
            heard_count += heard_ns(node, voters[k]) >= time_ns ? 1 : 0;
        }
        if (heard_count > count / 2) latest_ns = TL_MAX(latest_ns, time_ns);
    }
    return latest_ns;
}

/* Returns true if the replica is not being removed, and its tablet (a Raft group with a share of
 * the keys) is assigned to this node's shard (a set of nodes). */
static bool is_own(const struct node_group *group)
{
    const struct node *node = group->node;
    /* The leaders rely on this when they complete a removal (cluster/follow.c). */
    if (node_group_is_leaving(group)) return false;
    if (!node_is_sharded(node)) return group->id != 0;
    if (group->id == 0) return false;
    const struct placement_member *self = placement_find(node->placement, node->self);
    const struct tablet_replica *listed = placement_replica(node->placement, group->id, node->self);
    return self != NULL && self->shard == node->placement->tablets[group->id - 1].shard &&
           listed != NULL && listed->joined == group->replica.joined && listed->left == 0;
}

uint64_t node_group_alone_ns(const struct node_group *group)
{
    const struct node *node = group->node;
    if (!node->options.has_tentative_writes || group->raft == NULL) return NODE_NEVER;
    if (group->replica.is_muted || !is_own(group) || !node_group_votes(group)) return NODE_NEVER;
    if (node_group_is_damaged(group) || node_group_lags_reads(group)) return NODE_NEVER;
    if (!node_group_has_caught_up(group)) return NODE_NEVER;
    /* The replica is stale: this node once accepted a write without a quorum, the group has since
     * committed that write, and this replica has not applied it yet. */
    if (group->state.group.index < node->outbox.executed[group->id]) return NODE_NEVER;

    const struct raft_conf *conf = raft_newest_conf(group->raft);
    uint64_t quorum_ns = majority_heard_ns(node, conf->voters, conf->voters_count);
    if (conf->outgoing_count > 0) {
        uint64_t outgoing_ns = majority_heard_ns(node, conf->outgoing, conf->outgoing_count);
        quorum_ns = TL_MIN(quorum_ns, outgoing_ns);
    }

    if (quorum_ns == NODE_NEVER || group->leader.caught_up_ns == 0) return NODE_NEVER;
    if (group->leader.caught_up_ns + CAUGHT_UP_SPAN_NS < quorum_ns) return NODE_NEVER;
    return quorum_ns + NODE_TENTATIVE_AFTER_NS;
}

/* Returns the newest log entry timestamp that this node can have given to a client. */
static uint64_t newest_time_us(const struct node *node)
{
    uint64_t time_us = node->tentative.time_us;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        time_us = TL_MAX(time_us, node->groups[i]->state.group.time_us);
    }
    return time_us;
}

bool node_is_newest_here(const struct node *node, uint64_t seen_us)
{
    return seen_us <= newest_time_us(node);
}

/* ---- rows ---- */

/* Returns true if `row` is what executing the queued put or delete produces. A NULL row means an
 * absent key. */
static bool has_made(const struct outbox_entry *entry, const struct row_header *row)
{
    if (entry->command.type == COMMAND_DELETE) return row == NULL;
    struct bytes value = entry->command.value;
    return row != NULL && row->value_bytes == value.count &&
           row->value_checksum == hash_checksum(value);
}

static const struct outbox_entry *newest_over(const struct node *node, struct bytes key,
                                              const struct row_header *row, uint64_t number_max)
{
    const struct outbox *outbox = &node->outbox.entries;
    if (outbox->count == 0) return NULL;
    uint64_t made = 0;
    for (uint32_t i = 0; i < outbox->head.sends_count; i++) {
        const struct outbox_entry *sent = outbox_find(outbox, outbox->head.sends[i].number);
        /* A row that matches a write sent to the leader shows that the write was executed, although
         * its result has not arrived yet. */
        if (bytes_equal(sent->command.key, key) && has_made(sent, row)) made = sent->number;
    }
    return outbox_newest(outbox, key, row != NULL ? row->revision : 0, made, number_max);
}

const struct outbox_entry *node_tentative(const struct node *node, bool may_be_tentative,
                                          struct bytes key, const struct row_header *row)
{
    return may_be_tentative ? newest_over(node, key, row, node->outbox.durable) : NULL;
}

/* Reads the header of the key's row from this replica. Returns false if the key does not exist or
 * the row cannot be read. */
static bool find_row(struct node_group *group, struct bytes key, struct row_header *out_row)
{
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes row;
    enum tl_err err = kv_table_begin(group->storage.kv);
    if (err == TL_OK) {
        err = kv_table_get(group->storage.kv, env_key_make(ENV_KEY_ROW, key, buffer), &row);
        if (err == TL_OK) err = row_decode(row, true, out_row);
        kv_table_end(group->storage.kv);
    }
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) {
        node_group_fail(group, err, kv_table_fault(group->storage.kv));
    }
    return err == TL_OK;
}

/* ---- writes ---- */

static bool has_space_for(struct node *node, const struct node_write *write)
{
    return outbox_has_capacity(&node->outbox.entries, write->entry->count) &&
           node_space_verdict(node, node_space_now(node)) == TL_OK;
}

bool node_group_keep_write(struct node_group *group, struct node_write *write)
{
    struct node *node = group->node;
    struct node_outbox *outbox = &node->outbox;
    const struct command command = node_write_command(write);
    TL_ASSERT(command.type == COMMAND_PUT || command.type == COMMAND_DELETE);

    /* The refusal is delivered like the result of a write that is on the disk already. */
    if (group->state.group.is_read_only) {
        write->is_tentative = true;
        write->outbox_number = 0;
        write->outbox_status = KV_READ_ONLY;
        return true;
    }

    struct row_header row = {};
    bool is_found = find_row(group, command.key, &row);
    if (node->is_failed || node_group_is_damaged(group)) return false;
    const struct outbox_entry *newest =
        newest_over(node, command.key, is_found ? &row : NULL, UINT64_MAX);
    if (newest != NULL) is_found = newest->command.type == COMMAND_PUT;

    write->is_tentative = true;
    write->outbox_number = newest != NULL ? newest->number : 0;
    if (command.type == COMMAND_DELETE && !is_found) {
        write->outbox_status = KV_NOT_FOUND; /* deleting an absent key needs no replication */
        return true;
    }

    if (!has_space_for(node, write)) return false;
    write->outbox_status = is_found ? KV_REPLACED : KV_CREATED;
    if (command.type == COMMAND_DELETE) write->outbox_status = KV_DELETED;
    uint64_t previous = write->outbox_number;
    struct outbox_entry *entry = outbox_add(&outbox->entries, group->id, TL_TAKE(&write->entry));
    entry->previous = previous;
    entry->revision = previous == 0 && is_found ? row.revision : 0;
    /* Give the write the smallest timestamp above all that this node has given to clients. With a
     * larger one, this node could wrongly appear to have data that a client has seen on other nodes
     * (see node_is_newest_here()). */
    entry->time_us = node->tentative.time_us = newest_time_us(node) + 1;

    if (node->tentative.unwritten == NULL) node->tentative.unwritten = entry;
    write->outbox_number = entry->number;
    write->outbox_time_us = entry->time_us;
    node->metrics.tentative_writes_count++;
    return true;
}

bool node_write_is_held(const struct node *node, const struct node_write *write)
{
    if (!write->may_be_tentative || node->outbox.entries.count == 0) return false;
    return outbox_holds(&node->outbox.entries, node_write_command(write).key);
}

struct outbox_entry *node_take_unwritten(struct node *node)
{
    return TL_TAKE(&node->tentative.unwritten);
}

void node_tentative_resume(struct node *node)
{
    node->tentative.time_us = node->outbox.entries.last->time_us;
}
