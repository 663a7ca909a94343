/* rot.c - simulates silent disk corruption of two kinds:
 *
 *   damage      A bit is flipped in a log record, in an item of the key/value table, or in the
 *               stored term and vote, so that a checksum fails.
 *   alteration  The last entry of a log has other bytes and a valid hash, as after a memory error
 *               during encoding. Only a comparison with other replicas detects that.
 *
 * Only one disk is damaged at a time, and only while the others have all acknowledged data. A
 * damaged table must be repaired from a peer, at the latest after a full check of the data. A
 * damaged log entry that is already flushed to the table is deleted. A process that reads other
 * damaged bytes of a log or of the metadata group must exit with code 4, without serving, applying,
 * sending or truncating them, and must do so after each restart until its disk is emptied. Damage
 * that is never read is not found. So at the end all nodes are restarted and check their logs, and
 * the operator empties the remaining damaged disks.
 */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdio.h>

/* The time in which a node must exit after finding damage, including a second for responding to a
 * client. */
#define END_NS (3 * SIM_S)
#define WRONG_NS (8 * SIM_S)
/* The time after the fault phase in which the nodes must detect an altered log entry. */
#define ALTERED_NS (10 * SIM_S)

bool rot_explains(const struct sim_node *node)
{
    return node->disk->is_damage_given || node->disk->is_altered;
}

static struct sim_node *find_rotten(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (mem_disk_has_damage(node->disk) || host_has_log_damage(node)) return node;
    }
    return NULL;
}

/* ---- injecting disk corruption ---- */

static struct buf *flip_bit(struct sim *sim, const struct buf *buf)
{
    struct buf *damaged = buf_copy(buf_bytes(buf));
    uint64_t head = TL_MIN(buf->count, ENTRY_HEADER_BYTES);
    uint64_t bytes = prng_chance(&sim->more_random, 300000) ? head : buf->count;
    damaged->data[prng_below(&sim->more_random, bytes)] ^=
        (uint8_t)(1u << prng_below(&sim->more_random, 8));
    return damaged;
}

/* Damages a committed log record, often one of the last. */
static bool damage_record(struct sim *sim, struct sim_node *node, raft_group group)
{
    struct mem_log *log = &node->disk->logs[group];
    raft_index first = log->base.index + 1;
    raft_index last = TL_MIN(log->last, sim->ghosts[group].count);
    if (last < first) return false;
    if (prng_chance(&sim->more_random, 500000) && last - first > 8) first = last - 8;
    raft_index index = prng_between(&sim->more_random, first, last);
    log->damaged = flip_bit(sim, log->entries[index - 1]);
    log->damaged_index = index;
    sim->result->counters.records_damaged++;
    sim_trace(sim, "n%u: record %" PRIu64 " of g%" PRIu32 " rots", node->number, index, group);
    return true;
}

static struct mem_table *find_table(struct mem_disk *disk, raft_group group)
{
    char path[128];
    (void)snprintf(path, sizeof path, "%s/kv.%" PRIu32 ".%" PRIu64, disk->path, group,
                   disk->logs[group].table_number);
    return mem_disk_find_table(disk, path);
}

static bool damage_item(struct sim *sim, struct sim_node *node, raft_group group)
{
    struct mem_table *table = find_table(node->disk, group);
    if (table == NULL || table->current == NULL || table->current->items_count == 0) return false;
    size_t count = table->current->items_count;
    struct mem_table_item *item = &table->current->items[prng_below(&sim->more_random, count)];
    struct buf *whole = item->value;
    item->value = flip_bit(sim, whole);
    item->is_damaged = true;
    buf_release(whole);
    sim->result->counters.items_damaged++;
    sim_trace(sim, "n%u: an item '%c' of the table of g%" PRIu32 " rots", node->number,
              item->key->data[0], group);
    return true;
}

static void on_checked(struct node_log_query *query, enum tl_err err)
{
    struct sim *sim = query->context;
    sim->is_log_checked = false;
    sim_trace(sim, "a check of a log ends: %s", tl_err_name(err));
}

/* Asks a node to verify the hash chain of its log, as a client can. */
static void check_log(struct sim *sim, const struct sim_node *node)
{
    if (sim->is_log_checked || !host_has_cluster(node)) return;
    sim->log_check = (struct node_log_query){
        .group = (raft_group)prng_below(&sim->more_random, sim->groups_count),
        .kind = NODE_LOG_VERIFY,
        .timeout_ns = SIM_S,
        .on_done = on_checked,
        .context = sim,
    };
    sim->is_log_checked = node_log_query(node->node, &sim->log_check) == TL_OK;
}

/* Returns a data group that clients use. */
static raft_group draw_data_group(struct sim *sim)
{
    if (!sim_is_sharded(sim)) return NODE_DATA_GROUP;
    return tablets_group_of(sim, (uint32_t)prng_below(&sim->cross_random, sim->swarm.keys_count));
}

/* Starts a scrub (a check of all stored data) or a compaction of a table, as an operator would. */
static void maintain(struct sim *sim, struct sim_node *node)
{
    if (!host_has_cluster(node)) return;
    uint64_t number;
    bool is_scrub = prng_chance(&sim->more_random, 500000);
    enum tl_err err =
        is_scrub ? node_scrub(node->node, &number) : node_defrag(node->node, draw_data_group(sim));
    sim_trace(sim, "n%u: %s: %s", node->number, is_scrub ? "scrub" : "defrag", tl_err_name(err));
}

/* Reports an error of LMDB in the intact tables of all replicas of a group. No peer can repair
 * them, so they have to return to service after their own checks. */
static void suspect_all(struct sim *sim, raft_group group)
{
    const struct tl_fault fault = {.group = group, .reason = "a bug of LMDB", .is_unproven = true};
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (!host_has_cluster(node) || !node_serves(node->node, group)) continue;
        node_report_read_error(node->node, group, TL_ERR_CORRUPT, &fault);
        sim->result->counters.tables_suspected++;
    }
}

void rot_inject(struct sim *sim, struct sim_node *node)
{
    struct sim_node *rotten = find_rotten(sim);
    if (prng_chance(&sim->more_random, 300000)) maintain(sim, rotten != NULL ? rotten : node);
    if (rotten != NULL) {
        check_log(sim, rotten);
        return;
    }
    if (!members_can_lose(sim, node)) return;
    raft_group group = prng_chance(&sim->more_random, 800000) ? draw_data_group(sim) : 0;
    if (!node->disk->logs[group].exists) return;
    uint64_t dice = prng_below(&sim->more_random, 10);
    if (dice == 9 && group > 0 && sim->result->counters.tables_suspected == 0) {
        suspect_all(sim, group); /* only once, because the pauses would outlast the run */
    } else if (dice == 0) {
        node->disk->logs[group].is_head_damaged = true;
        sim->result->counters.heads_damaged++;
        sim_trace(sim, "n%u: the hard state of g%" PRIu32 " rots", node->number, group);
    } else if (dice < 4 || (dice < 8 && sim_is_sharded(sim))) {
        (void)damage_item(sim, node, group);
    } else {
        (void)damage_record(sim, node, group);
    }
}

/* ---- altered log entries with valid hashes ---- */

/* Returns whether all other disks already have a log entry, so that an altered copy cannot be
 * replicated to them. */
static bool have_others(const struct sim *sim, const struct sim_node *node, raft_index index)
{
    struct hash128 hash = sim->ghosts[NODE_DATA_GROUP].entries[index - 1].hash;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *other = &sim->nodes[i];
        const struct mem_log *log = &other->disk->logs[NODE_DATA_GROUP];
        const struct buf *entry = mem_log_entry(log, index);
        if (other == node) continue;
        if (entry == NULL || !hash_equal(entry_hash(entry), hash)) return false;
    }
    return true;
}

/* Returns a copy of the entry with one byte of its value changed, or NULL if it has no value. */
static struct buf *alter(const struct buf *entry, struct hash128 previous_hash)
{
    struct command command;
    struct entry_header header;
    struct buf *altered = buf_copy(buf_bytes(entry));
    enum tl_err err = entry_decode(buf_bytes(altered), &header);
    TL_ASSERT(err == TL_OK);
    bool is_put = header.type == ENTRY_COMMAND &&
                  command_decode(entry_payload(altered), &command) == TL_OK &&
                  command.type == COMMAND_PUT && command.value.count > 0;
    if (!is_put) {
        buf_release(altered);
        return NULL;
    }
    altered->data[command.value.data - altered->data] ^= 1;
    entry_seal(altered, previous_hash, &header);
    return altered;
}

void rot_alter(struct sim *sim, struct sim_node *node)
{
    struct mem_log *log = &node->disk->logs[NODE_DATA_GROUP];
    if (sim_is_quiet(sim) || !prng_chance(&sim->more_random, sim->swarm.alter_ppm)) return;
    bool is_open = log->last > log->base.index + 1 && log->hard_state.commit < log->last &&
                   log->last <= sim->ghosts[NODE_DATA_GROUP].count;
    if (!is_open || find_rotten(sim) != NULL || !members_can_lose(sim, node)) return;
    if (!have_others(sim, node, log->last)) return;
    struct buf *altered =
        alter(log->entries[log->last - 1], entry_hash(log->entries[log->last - 2]));
    if (altered == NULL) return;
    buf_release(log->entries[log->last - 1]);
    log->entries[log->last - 1] = altered;
    node->disk->is_altered = true;
    node->disk->is_alteration_gone = false;
    node->disk->altered_index = log->last;
    sim->result->counters.entries_altered++;
    sim_trace(sim, "n%u: entry %" PRIu64 " was written with other bytes", node->number, log->last);
}

/* ---- checks of the nodes' reactions to damage ---- */

static void push_judge(struct sim *sim, const struct sim_node *node)
{
    struct sim_event event = {
        .kind = EVENT_ROT, .node = SIM_WORLD, .peer = node->number, .a = node->incarnation};
    sim_push(sim, sim->now_ns + END_NS, &event);
}

void rot_on_found(struct sim *sim, struct sim_node *node)
{
    sim->result->counters.damage_found++;
    sim_trace(sim, "n%u finds damage", node->number);
    push_judge(sim, node);
}

void rot_on_event(struct sim *sim, const struct sim_event *event)
{
    const struct sim_node *node = &sim->nodes[event->peer];
    if (node->node == NULL || node->incarnation != event->a) return;
    if (node->paused_until_ns + END_NS > sim->now_ns && node->paused_until_ns > 0) {
        push_judge(sim, node);
        return;
    }
    sim_fail(sim, "[45] node %u goes on after it has found damage", node->number);
}

/* Handles the exit of a node that has found damage. The node may be restarted on the damaged disk,
 * and must then exit again. */
void rot_on_ended(struct sim *sim, struct sim_node *node)
{
    struct sim_event event = {.kind = EVENT_START, .node = node->number};
    uint64_t down_ns = sim_exponential(&sim->more_random, sim->swarm.down_mean_ns);
    sim->result->counters.ends_by_damage++;
    sim->result->counters.ends_by_alteration += node->disk->is_altered;
    sim_push(sim, sim->now_ns + SIM_MS + (sim->is_calm ? 0 : down_ns), &event);
    if (prng_chance(&sim->more_random, 400000)) return;
    members_empty_disk(sim, node);
}

/* Checks that a leader whose log entry was altered exits once its followers report the mismatch. */
void rot_observe(struct sim *sim, struct sim_node *node, raft_group group,
                 const struct raft_status *status)
{
    if (group != NODE_DATA_GROUP) return;
    struct mem_disk *disk = node->disk;
    if (disk->is_alteration_gone && status->applied > disk->altered_index) {
        disk->is_altered = false; /* an intact snapshot has replaced the altered log entry */
        return;
    }
    bool is_wrong = status->role == RAFT_LEADER && status->has_quorum;
    if (!is_wrong || node->wrong_term != status->term) {
        node->wrong_term = is_wrong ? status->term : 0;
        node->wrong_since_ns = sim->now_ns;
    } else if (sim->now_ns - node->wrong_since_ns > WRONG_NS) {
        sim_fail(sim, "[48] node %u leads on with an entry that is not the others'", node->number);
    }
}

/* Checks that the committed entries in a message equal the original entries. */
void rot_check_sent(struct sim *sim, const struct sim_node *from,
                    const struct raft_message *message)
{
    const struct mem_log *log = &from->disk->logs[message->group];
    if (sim->swarm.rot_weight == 0 || from->disk->is_altered) return;
    for (uint32_t i = 0; i < message->entries_count; i++) {
        const struct buf *sent = message->entries[i];
        const struct buf *entry = mem_log_entry(log, message->index + 1 + i);
        if (entry == NULL || entry_term(sent) != entry_term(entry)) continue;
        if (bytes_equal(buf_bytes(sent), buf_bytes(entry))) continue;
        sim_fail(sim, "[46] node %u sends entry %" PRIu64 " as it never was", from->number,
                 message->index + 1 + i);
    }
}

/* ---- damage that remains at the end of a run ---- */

static bool has_log_damage(const struct mem_disk *disk)
{
    for (raft_group g = 0; g < SIM_GROUPS_MAX; g++) {
        if (disk->logs[g].damaged != NULL || disk->logs[g].is_head_damaged) return true;
    }
    return false;
}

static bool needs_operator(struct mem_disk *disk)
{
    const struct mem_table *table = find_table(disk, 0);
    return has_log_damage(disk) || disk->is_damage_found ||
           (table != NULL && mem_table_has_damage(table));
}

void rot_calm(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (!node->is_wanted || !mem_disk_has_damage(node->disk)) continue;
        if (node->disk->is_altered || !needs_operator(node->disk)) continue;
        host_crash(sim, node);
        if (!has_log_damage(node->disk)) members_empty_disk(sim, node);
    }
}

const char *rot_find_left(struct sim *sim, struct sim_node *node)
{
    struct mem_disk *disk = node->disk;
    if (disk->is_diverged) {
        /* The node has reported that its state digest differs from those of its peers. The operator
         * empties its disk, as the log message advises. */
        host_crash(sim, node);
        members_empty_disk(sim, node);
        return "has an empty disk";
    }
    if (!disk->is_altered && !mem_disk_has_damage(disk)) return NULL;
    if (!disk->is_altered) {
        uint64_t number;
        bool is_scrubbed = host_has_cluster(node) && node_scrub(node->node, &number) == TL_OK;
        return is_scrubbed ? "has not repaired its damage" : "has not found damage";
    }
    uint64_t since_ns = sim->now_ns - sim->liveness_stage_ns;
    if (since_ns < ALTERED_NS) return "has an entry that is not the others'";
    if (sim->ghosts[NODE_DATA_GROUP].count > disk->altered_index) {
        sim_fail(sim, "[47] node %u goes on with an entry that is not the others'", node->number);
    }
    /* The nodes cannot detect an altered log entry that no other entry follows, so the operator
     * empties the disk. */
    host_crash(sim, node);
    members_empty_disk(sim, node);
    return "has an empty disk";
}
