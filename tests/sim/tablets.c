/* tablets.c - sharded clusters: which keys are in which tablet, which machines must hold each
 * tablet, and reads that a node forwards to another node. All tablets exist, but only those of the
 * clients' keys have traffic. The checks use the committed assignment of replicas, so they follow
 * every change of it.
 */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "trilith/placement/placement_plan.h"

#define TABLET_KEYS 2u /* the number of consecutive keys that share a hash tag, and so a tablet */

/* ---- mapping keys to tablets ---- */

bool sim_is_sharded(const struct sim *sim)
{
    return sim->swarm.shards_count > 0 || sim->swarm.replicas_count > 0;
}

raft_group tablets_group_of(const struct sim *sim, uint32_t key)
{
    if (!sim_is_sharded(sim)) return NODE_DATA_GROUP;
    uint8_t buffer[KEY_BYTES_MAX];
    return tablet_of_key(bytes_make(buffer, workload_key(sim, key, buffer)));
}

struct key_range tablets_keys_with(const struct sim *sim, uint32_t key)
{
    if (!sim_is_sharded(sim)) return (struct key_range){.count = sim->swarm.keys_count};
    uint32_t first = key - key % TABLET_KEYS;
    return (struct key_range){
        .first = first,
        .count = TL_MIN(TABLET_KEYS, TL_MAX(sim->swarm.keys_count, first + 1) - first),
    };
}

static bool is_of_group(struct bytes key, raft_group group)
{
    return tablet_of_key(key) == group;
}

void tablets_check_command(struct sim *sim, raft_group group, const struct buf *entry)
{
    struct command command;
    if (!sim_is_sharded(sim) || entry_type_of(entry) != ENTRY_COMMAND) return;
    enum tl_err err = command_decode(entry_payload(entry), &command);
    TL_ASSERT(err == TL_OK);
    /* Skip ranges and prefixes, whose bounds may be keys of other tablets. */
    enum command_class class = command_row(command.type)->class;
    if (class == CMD_CLASS_RANGE || class == CMD_CLASS_VERSIONS) return;
    struct txn *txn = txn_of_command(&command);
    bool is_valid = command.key.count == 0 || is_of_group(command.key, group);
    if (command.type == COMMAND_GRANT) is_valid = group == command.tag_tablet;
    if (command.type == COMMAND_RENEW || command.type == COMMAND_REVOKE)
        is_valid = group == lease_id_tablet(command.lease);
    if (txn != NULL) {
        for (uint32_t i = 0; i < txn->conditions_count; i++) {
            is_valid = is_valid && is_of_group(txn->conditions[i].key, group);
        }
        for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
            for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
                is_valid = is_valid && is_of_group(txn->ops[branch][i].key, group);
            }
        }
        txn_destroy(txn);
    }
    if (is_valid) return;
    sim_fail(sim,
             "[87] group %" PRIu32 ": entry %" PRIu64 " is for a key or lease of another tablet",
             group, entry_index(entry));
}

/* ---- checks of which machines hold which replicas ---- */

void tablets_on_genesis(struct sim *sim, const struct buf *entry)
{
    if (!sim_is_sharded(sim)) return;
    struct genesis genesis;
    enum tl_err err = genesis_decode(entry_payload(entry), &genesis);
    TL_ASSERT(err == TL_OK);
    TL_ASSERT(sim->placement == NULL);
    sim->placement = malloc(sizeof *sim->placement);
    TL_ASSERT(sim->placement != NULL);
    placement_plan_first(sim->placement, &genesis);
}

/* Returns the id of the replica that is assigned to the machine, or RAFT_ID_NONE. */
static raft_id find_replica(const struct sim *sim, const struct sim_node *node, raft_group group)
{
    if (sim->placement == NULL) return RAFT_ID_NONE;
    const struct tablet *tablet = &sim->placement->tablets[group - 1];
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        const struct tablet_replica *replica = &tablet->replicas[i];
        if (replica->store != node->id || replica->left != 0) continue;
        return raft_id_of_replica(replica->store, replica->joined);
    }
    return RAFT_ID_NONE;
}

bool tablets_is_assigned(const struct sim *sim, const struct sim_node *node, raft_group group)
{
    if (group == 0 || !sim_is_sharded(sim)) return true;
    return find_replica(sim, node, group) != RAFT_ID_NONE;
}

bool tablets_prefer(const struct sim *sim, raft_group group, raft_id replica)
{
    if (group == 0 || !sim_is_sharded(sim)) return false;
    const struct tablet_replica *preferred = placement_preferred_leader(sim->placement, group);
    return preferred != NULL && raft_id_of_replica(preferred->store, preferred->joined) == replica;
}

raft_id tablets_replica_on(const struct sim_store *store, raft_group group)
{
    const struct mem_log *log = &store->disk->logs[group];
    return log->exists ? raft_id_of_replica(store->id, log->joined) : RAFT_ID_NONE;
}

static bool names(const struct raft_conf *conf, raft_id id)
{
    for (uint32_t i = 0; i < conf->outgoing_count; i++) {
        if (conf->outgoing[i] == id) return true;
    }
    for (uint32_t i = 0; i < conf->learners_count; i++) {
        if (conf->learners[i] == id) return true;
    }
    return conf_has_voter(conf, id);
}

/* Invariant 104: a replica is not created twice. Invariant 102: a destroyed replica is in no
 * configuration. */
void tablets_on_log_op(struct sim *sim, uint32_t node, const struct log_op *op)
{
    struct sim_store *store = &sim->stores[sim->nodes[node].store];
    struct replica_past *past = &store->past[op->group];
    struct sim_counters *counters = &sim->result->counters;
    bool is_created = op->replica == LOG_REPLICA_CREATED;
    sim_trace(sim, "n%u %s its replica of g%" PRIu32 " that joined in %" PRIu64, node,
              is_created ? "creates" : "destroys", op->group, op->joined);
    store->acks[op->group] = (struct sim_ack){};
    if (is_created) {
        counters->replicas_created++;
        counters->replicas_returned += past->has_destroyed;
        if (!past->has_destroyed || op->joined > past->destroyed) return;
        sim_fail(sim, "[104] group %" PRIu32 ": node %u creates a replica that it has destroyed",
                 op->group, node);
        return;
    }
    counters->replicas_destroyed++;
    const struct tablet_replica *listed = placement_replica(sim->placement, op->group, store->id);
    if (listed != NULL && listed->joined == op->joined &&
        replace_is_demoted(sim->placement, store->id))
        sim_fail(sim, "[144] group %" PRIu32 ": demoted node %u deletes its data", op->group, node);
    *past = (struct replica_past){.has_destroyed = true, .destroyed = op->joined};
    const struct raft_conf *conf = conf_at(sim, op->group, sim->ghosts[op->group].count);
    if (conf != NULL) tablets_check_conf(sim, op->group, conf);
}

void tablets_check_conf(struct sim *sim, raft_group group, const struct raft_conf *conf)
{
    for (uint32_t i = 0; i < sim->stores_count; i++) {
        const struct sim_store *store = &sim->stores[i];
        const struct replica_past *past = &store->past[group];
        if (!past->has_destroyed) continue;
        if (!names(conf, raft_id_of_replica(store->id, past->destroyed))) continue;
        sim_fail(sim,
                 "[102] group %" PRIu32 ": the committed configuration names a replica that node "
                 "%u destroys, or has destroyed",
                 group, store->node);
    }
}

/* Returns whether the tablet may leave out a member, because it has another replica in the member's
 * zone, or may have had one before a machine changed its zone. */
static bool is_zone_taken(const struct sim *sim, raft_group group, const struct member *member)
{
    const struct tablet *tablet = &sim->placement->tablets[group - 1];
    for (uint32_t i = 0; i < tablet->replicas_count && member->zone[0] != '\0'; i++) {
        const struct tablet_replica *replica = &tablet->replicas[i];
        const char *zone = placement_find(sim->placement, replica->store)->member.zone;
        if (replica->left == 0 && strcmp(zone, member->zone) == 0) return true;
    }
    return sim->outages.has_changed_zones;
}

/* Checks that each tablet is assigned to every member of its shard, except members whose zone
 * already has a replica (invariant 103). */
void tablets_check_placement(struct sim *sim)
{
    const struct placement *placement = sim->placement;
    if (!sim_is_sharded(sim)) return;
    for (raft_group g = 1; g < sim->groups_count; g++) {
        uint32_t shard = placement->tablets[g - 1].shard;
        for (uint32_t i = 0; i < placement->members_count; i++) {
            const struct placement_member *member = &placement->members[i];
            if (member->role != MEMBER_ACTIVE || member->shard != shard) continue;
            raft_id store = store_id_raft(&member->member.store_id);
            const struct tablet_replica *replica = placement_replica(placement, g, store);
            if (replica != NULL && replica->left == 0) continue;
            if (is_zone_taken(sim, g, &member->member)) continue;
            sim_fail(sim,
                     "[103] placement %" PRIu64
                     ": a member of shard %u is not to hold group %" PRIu32,
                     placement->epoch, shard, g);
        }
    }
}

/* Describes data that a member still has of replicas that it should have deleted. Returns NULL if
 * there is none. */
static const char *find_leftover_data(const struct sim *sim, const struct sim_node *node,
                                      raft_group group)
{
    const struct mem_log *log = &node->disk->logs[group];
    bool is_to_have = find_replica(sim, node, group) != RAFT_ID_NONE;
    if (log->exists && !is_to_have) return "has the log of a replica that it gave up";
    char prefix[64];
    (void)snprintf(prefix, sizeof prefix, "/kv.%" PRIu32 ".", group);
    uint32_t tables_count = 0;
    for (uint32_t i = 0; i < node->disk->tables_count; i++) {
        tables_count += strstr(node->disk->tables[i].path, prefix) != NULL;
    }
    if (tables_count > is_to_have) return "has the table of a replica that it gave up";
    return NULL;
}

const char *tablets_find_unsettled(struct sim *sim, raft_group group, uint32_t *out_node)
{
    const struct raft_conf *conf = conf_at(sim, group, sim->ghosts[group].count);
    uint32_t wanted_count = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *node = &sim->nodes[i];
        raft_id replica = find_replica(sim, node, group);
        *out_node = i;
        if (!node->is_wanted) continue;
        const char *remains = find_leftover_data(sim, node, group);
        if (remains != NULL) return remains;
        if (replica == RAFT_ID_NONE && host_has(node, group)) return "has a replica too many";
        if (replica == RAFT_ID_NONE) continue;
        wanted_count++;
        if (conf == NULL || !conf_has_voter(conf, replica)) return "has a replica that is no voter";
    }
    const struct tablet *tablet = &sim->placement->tablets[group - 1];
    if (tablet->replicas_count != wanted_count) return "and others list replicas that have gone";
    if (conf == NULL || wanted_count == 0) return "and others have no replica";
    if (conf->outgoing_count > 0) return "and others have a joint configuration";
    if (conf->learners_count > 0) return "and others have learners";
    return conf->voters_count == wanted_count ? NULL : "and others have too many voters";
}

/* ---- reads that any node may carry out ---- */

void tablets_make_fetch(struct sim *sim, const struct judgement *judgement,
                        uint8_t buffers[2][KEY_BYTES_MAX], struct fetch *out_fetch)
{
    const struct sim_scan *scan = &judgement->scan;
    *out_fetch = (struct fetch){.group = judgement->group, .kind = FETCH_ROW};
    if (!scan->is_scan) {
        size_t count = workload_key(sim, judgement->keys[0], buffers[0]);
        out_fetch->key = bytes_make(buffers[0], count);
        return;
    }
    bool is_count = prng_chance(&sim->work_random, 300000);
    out_fetch->kind = is_count ? FETCH_COUNT : FETCH_PAGE;
    out_fetch->is_reverse = scan->is_reverse;
    out_fetch->rows_max = scan->rows_max;
    if (scan->has_start) {
        out_fetch->start = bytes_make(buffers[0], workload_key(sim, scan->start, buffers[0]));
    }
    if (scan->has_end) {
        out_fetch->end = bytes_make(buffers[1], workload_key(sim, scan->end, buffers[1]));
    }
}

void tablets_maybe_read_past(const struct sim *sim, struct judgement *judgement,
                             struct fetch *fetch)
{
    const struct model *model = &sim->models[judgement->group];
    uint64_t age = judgement->attempt / 4 % 32; /* the age of the state to read, in log entries */
    if (judgement->attempt % 4 != 0 || model->steps_count <= age) return;
    /* Reads that test the recovered cluster must succeed, so they avoid past revisions, which may
     * be compacted. */
    if (sim->has_probed) return;
    judgement->is_past = fetch->is_at = true;
    judgement->applied = model->steps_count - age;
    judgement->floor = judgement->causal_token_us = 0;
    memset(judgement->pending, 0, sizeof judgement->pending);
    fetch->position = model_step(model, judgement->applied)->revision;
}

static void record_rows(struct bytes rows, struct judgement *judgement)
{
    struct reader reader = reader_make(rows);
    struct bytes key;
    struct bytes content_type;
    struct bytes value;
    struct row_header header;
    judgement->keys_count = 0;
    while (fetch_row_next(&reader, &key, &header, &content_type, &value)) {
        uint32_t i = judgement->keys_count++;
        TL_ASSERT(i < SIM_KEYS_MAX);
        judgement->keys[i] = (uint8_t)(key.data[key.count - 1] - '0');
        judgement->headers[i] = header;
        judgement->values[i] = buf_copy(value);
    }
}

void tablets_record_result(struct sim *sim, const struct fetch *fetch, enum tl_err err,
                           const struct fetch_result *result, struct judgement *judgement)
{
    sim->result->counters.reads_fetched++;
    sim->result->counters.reads_of_past += judgement->is_past;
    if (err == TL_ERR_NOT_FOUND) {
        judgement->is_absent = !judgement->is_past;
        judgement->keys_count = 1; /* node_fetch() reads only the first of the requested keys */
        return;
    }
    if (!judgement->is_past) judgement->applied = result->applied;
    judgement->result.time_us = result->time_us;
    judgement->is_count = fetch->kind == FETCH_COUNT;
    judgement->is_last_page = result->is_last;
    judgement->rows_count = result->rows_count;
    record_rows(result->rows, judgement);
}
