/* members.c - a simulated operator that adds and removes machines and empties disks, and the check
 * that the cluster finally has the wanted members.
 *
 * A machine is wanted from when it is started to join, until its address leaves the committed
 * placement (the record of members and replicas). The result of a change is read from the
 * placement, because the response to the request may be lost.
 */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdlib.h>

#define CHANGE_TIMEOUT_NS (3 * SIM_S)
/* The share of membership changes whose completion the operator waits for. */
#define AWAITED_PPM 500000u
/* The fewest voters that can replace a voter whose disk was emptied. */
#define VOTERS_MIN_TO_WIPE 3u

static void push_operator(struct sim *sim)
{
    if (sim->swarm.operator_mean_ns == 0) return;
    struct sim_event event = {.kind = EVENT_OPERATOR, .node = SIM_WORLD};
    uint64_t delay = sim_exponential(&sim->fault_random, sim->swarm.operator_mean_ns);
    sim_push(sim, sim->now_ns + delay, &event);
}

void members_init(struct sim *sim)
{
    push_operator(sim);
}

void members_deinit(struct sim *sim)
{
    free(TL_TAKE(&sim->placement));
}

/* ---- the committed list of members and their replicas ---- */

static bool has_seat(const struct sim *sim, const struct sim_node *node)
{
    if (sim->placement == NULL) return node->number < sim->swarm.founders_count;
    for (uint32_t i = 0; i < sim->placement->members_count; i++) {
        const struct placement_member *member = &sim->placement->members[i];
        if (member->role == MEMBER_LEAVING) continue;
        if (strcmp(member->member.address, node->address) == 0) return true;
    }
    return false;
}

/* Returns the number of members, without those that were started with --non-voting. */
static uint32_t count_seats(const struct sim *sim)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        count += has_seat(sim, &sim->nodes[i]) && !sim->nodes[i].is_non_voting;
    }
    return count;
}

bool members_has_removed(const struct sim *sim, raft_id id)
{
    if (sim->placement == NULL) return false;
    if (placement_has_removed(sim->placement, id)) return true;
    const struct placement_member *member = placement_find(sim->placement, id);
    return member != NULL && member->role == MEMBER_LEAVING;
}

bool members_is_to_vote(const struct sim *sim, const struct sim_node *node)
{
    if (!sim_is_sharded(sim))
        return !node->is_non_voting && !replace_is_demoted(sim->placement, node->id);
    if (sim->placement == NULL) return true;
    const struct placement_member *member = placement_find(sim->placement, node->id);
    return member != NULL && !member->member.is_non_voting;
}

static void want(struct sim *sim, struct sim_node *node)
{
    bool is_stopped = !node->is_wanted && node->node == NULL;
    node->is_wanted = true;
    if (!is_stopped || members_has_removed(sim, node->id)) return;
    node->is_off = false; /* the machine was due to be stopped, but has become a member meanwhile */
    struct sim_event event = {.kind = EVENT_START, .node = node->number};
    sim_push(sim, sim->now_ns, &event);
}

/* Retires a machine that the operator no longer wants. A member keeps running until it exits by
 * itself, because its vote may be needed for its removal. A machine that is still joining is
 * stopped, because it would otherwise be added. */
static void release(struct sim *sim, struct sim_node *node)
{
    node->is_wanted = false;
    if (placement_find(sim->placement, node->id) != NULL) return;
    node->is_off = true;
    if (node->node == NULL) return;
    struct sim_event event = {
        .kind = EVENT_CRASH, .node = node->number, .incarnation = node->incarnation};
    sim_push(sim, sim->now_ns, &event);
}

struct placement *members_decode_next(const struct sim *sim, const struct buf *entry)
{
    struct command command;
    if (entry_type_of(entry) != ENTRY_COMMAND) return NULL;
    enum tl_err err = command_decode(entry_payload(entry), &command);
    TL_ASSERT(err == TL_OK);
    if (command.type == COMMAND_MARK) return NULL;
    struct placement *placement = malloc(sizeof *placement);
    TL_ASSERT(placement != NULL);
    err = placement_decode(command.value, placement);
    TL_ASSERT(err == TL_OK);
    /* Ignore a placement (the record of members and replicas) that lost against a concurrent
     * change; its epoch does not follow the committed epoch. */
    if (placement->epoch != (sim->placement == NULL ? 0 : sim->placement->epoch) + 1) {
        free(placement);
        return NULL;
    }
    return placement;
}

static void trace_members(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->placement->members_count && sim->options.has_trace; i++) {
        const struct placement_member *member = &sim->placement->members[i];
        raft_id store = store_id_raft(&member->member.store_id);
        uint32_t groups = 0;
        for (raft_group g = 0; g < sim->groups_count; g++)
            groups |= (uint32_t)placement_wants_vote(sim->placement, g, store) << g;
        const struct sim_node *node = host_find(sim, store);
        sim_trace(sim, "  member n%d %s role %d shard %u votes %07x%s",
                  node != NULL ? (int)node->number : -1, member->member.zone, (int)member->role,
                  member->shard, groups, member->is_demoted ? " demoted" : "");
    }
}

void members_on_committed(struct sim *sim, const struct buf *entry)
{
    if (entry_type_of(entry) == ENTRY_GENESIS) tablets_on_genesis(sim, entry);
    if (entry_type_of(entry) != ENTRY_COMMAND) return;
    struct placement *placement = members_decode_next(sim, entry);
    if (placement == NULL) return;
    replace_on_committed(sim, entry, placement);
    bool had_seat[SIM_NODES_MAX];
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        had_seat[i] = has_seat(sim, &sim->nodes[i]);
    }
    free(sim->placement);
    sim->placement = placement;
    sim->result->counters.placements++;
    sim_trace(sim, "placement %" PRIu64 ": %u members, %u removed", placement->epoch,
              placement->members_count, placement->removed_count);
    trace_members(sim);
    /* Automatic replacement of members moves tablets one by one, so with it their assignment is
     * checked only when the run ends. */
    if (sim->swarm.replace_after_ns == 0) tablets_check_placement(sim);
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (has_seat(sim, node)) {
            want(sim, node);
        } else if (had_seat[i]) {
            release(sim, node);
        }
    }
}

static bool has_other_founder(const struct sim *sim, const struct sim_node *node)
{
    for (uint32_t i = 0; i < sim->swarm.founders_count; i++) {
        const struct sim_node *other = &sim->nodes[i];
        if (other != node && other->is_wanted && other->disk->logs[0].exists) return true;
    }
    return false;
}

/* Restarts joining machines that know only the addresses of removed nodes, and gives them a current
 * member to contact. */
static void restart_joiners(struct sim *sim, const struct sim_node *gone)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (node == gone || node->node == NULL || host_has_cluster(node)) continue;
        if (node->is_founder && (sim->ghosts[0].count == 0 || has_other_founder(sim, node))) {
            continue;
        }
        node->is_founder = false;
        struct sim_event event = {.kind = EVENT_CRASH, .node = i, .incarnation = node->incarnation};
        sim_push(sim, sim->now_ns, &event);
    }
}

void members_on_expelled(struct sim *sim, struct sim_node *node)
{
    if (rollback_explains(sim, node)) return;
    sim->result->counters.expulsions++;
    node->is_off = true;
    restart_joiners(sim, node);
    if (members_has_removed(sim, node->id)) return;
    sim_fail(sim, "[32] node %u says that it was removed, which it was not", node->number);
}

/* ---- emptied disks ---- */

/* The data directories that are lost, including the directory that the next fault would destroy. */
struct losses {
    struct sim *sim;
    raft_id next;
};

/* Returns whether a member's data counts as lost. That includes a voter which learned of its
 * removal before it received any data, because such a node exits for good. */
static bool is_lost(const struct losses *losses, raft_id id)
{
    const struct sim_node *node = host_find(losses->sim, id);
    if (node == NULL || node->is_off || node->id == losses->next) return true;
    return losses->sim->swarm.rot_weight > 0 && mem_disk_has_damage(node->disk);
}

static bool half_survives(const struct losses *losses, const raft_id *ids, uint32_t count)
{
    uint32_t lost = 0;
    for (uint32_t i = 0; i < count; i++) lost += is_lost(losses, ids[i]);
    return count == 0 || 2 * lost < count;
}

/* Returns whether the Raft configuration keeps a majority after the disk losses. Lost learners
 * count as voters, because they may be promoted before the leader detects the loss. */
static bool conf_survives(const struct losses *losses, const struct raft_conf *conf)
{
    raft_id later[RAFT_MEMBERS_MAX];
    uint32_t count = 0;
    for (uint32_t i = 0; i < conf->voters_count; i++) later[count++] = conf->voters[i];
    for (uint32_t i = 0; i < conf->learners_count; i++) {
        if (is_lost(losses, conf->learners[i])) later[count++] = conf->learners[i];
    }
    return half_survives(losses, later, count) &&
           half_survives(losses, conf->voters, conf->voters_count) &&
           half_survives(losses, conf->outgoing, conf->outgoing_count);
}

/* Returns whether every Raft configuration that the group may be using keeps a majority after the
 * disk losses. */
static bool group_survives(struct sim *sim, raft_group group, const struct losses *losses)
{
    const struct ghost_log *ghost = &sim->ghosts[group];
    const struct raft_conf *conf = conf_at(sim, group, ghost->count);
    if (ghost->count < 2 || conf == NULL || !conf_survives(losses, conf)) return false;
    for (uint32_t n = 0; n < sim->swarm.nodes_count; n++) {
        const struct mem_log *log = &sim->nodes[n].disk->logs[group];
        for (raft_index i = ghost->count + 1; i <= log->last; i++) {
            const struct buf *entry = mem_log_entry(log, i);
            struct raft_conf next;
            if (entry == NULL || entry_type_of(entry) != ENTRY_CONF) continue;
            enum tl_err err = conf_payload_decode(entry_payload(entry), &next);
            TL_ASSERT(err == TL_OK);
            if (!conf_survives(losses, &next)) return false;
        }
    }
    return true;
}

/* Chooses how a machine with an empty disk rejoins. An initial member may use its original address
 * list as long as another initial member still has the cluster's data. */
static void choose_start(struct sim *sim, struct sim_node *node)
{
    node->is_founder = node->number < sim->swarm.founders_count && has_other_founder(sim, node) &&
                       prng_chance(&sim->fault_random, 500000);
}

bool members_can_lose(struct sim *sim, const struct sim_node *node)
{
    const struct losses losses = {.sim = sim, .next = node->id};
    bool can_lose = node->is_wanted && has_seat(sim, node) && !sim->operator.is_busy &&
                    count_seats(sim) >= VOTERS_MIN_TO_WIPE && node->disk->logs[0].exists &&
                    sim->stores_count + 2 * SIM_SMALL_NODES_MAX < SIM_SMALL_STORES_MAX;
    for (raft_group g = 0; g < sim->groups_count && can_lose; g++) {
        can_lose = group_survives(sim, g, &losses);
    }
    return can_lose;
}

void members_empty_disk(struct sim *sim, struct sim_node *node)
{
    host_empty_disk(sim, node);
    choose_start(sim, node);
    sim_trace(sim, "n%u is to start with %s", node->number, node->is_founder ? "its view" : "join");
}

void members_wipe(struct sim *sim, struct sim_node *node)
{
    if (!members_can_lose(sim, node)) return;
    bool is_down = node->node == NULL;
    host_crash(sim, node);
    members_empty_disk(sim, node);
    sim->result->counters.wipes_while_down += is_down;
}

bool members_wipe_most(struct sim *sim)
{
    uint32_t kept = SIM_NODES_MAX;
    uint64_t count = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (!sim->nodes[i].disk->logs[0].exists) continue;
        if (prng_below(&sim->fault_random, ++count) == 0) kept = i;
    }
    if (kept == SIM_NODES_MAX) return false;
    sim->result->counters.wipes_of_most++;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        node->is_wanted = node->is_off = i == kept;
        host_crash(sim, node);
        if (i != kept) host_empty_disk(sim, node);
    }
    sim_trace(sim, "only n%u is left", kept);
    return true;
}

/* ---- the simulated operator's membership changes ---- */

static void on_changed(struct node_change *change, enum tl_err err)
{
    struct sim *sim = change->context;
    sim->operator.is_busy = false;
    const char *refusal = change->report.refusal_code;
    sim->result->counters.changes_refused += err == TL_OK && refusal != NULL;
    if (err == TL_OK && !change->is_dry_run) {
        struct sim_counters *counters = &sim->result->counters;
        bool is_of_shards =
            change->kind == NODE_CHANGE_RESHARD || change->kind == NODE_CHANGE_ASSIGN;
        counters->reshards += change->report.is_changed && is_of_shards;
        counters->changes_complete += change->report.is_complete;
    }
    sim_trace(sim, "the change of n%u ends: %s %s%s", sim->operator.target, tl_err_name(err),
              err == TL_OK && refusal != NULL ? refusal : "",
              err == TL_OK && change->report.is_complete ? " complete" : "");
}

static const char *name_of(enum node_change_kind kind)
{
    static const char *const names[] = {
        [NODE_CHANGE_ADD] = "add",
        [NODE_CHANGE_REMOVE] = "remove",
        [NODE_CHANGE_RESHARD] = "reshard, not",
        [NODE_CHANGE_ASSIGN] = "assign",
        [NODE_CHANGE_KEEP] = "keep",
    };
    return names[kind];
}

/* Sends a membership change to a random node. `shards` is as in struct node_change. */
static void ask_for(struct sim *sim, enum node_change_kind kind, const struct sim_node *target,
                    uint32_t shards)
{
    uint32_t number = (uint32_t)prng_below(&sim->fault_random, sim->swarm.nodes_count);
    struct sim_node *node = &sim->nodes[number];
    if (node->node == NULL || node == target || !host_has_cluster(node)) return;
    struct sim_operator *asked = &sim->operator;
    asked->change = (struct node_change){
        .kind = kind,
        .shards = shards,
        .is_older_api = number % 2 == 1,
        .is_dry_run = prng_chance(&sim->fault_random, 100000),
        .deadline_ns = host_node_time(node, sim->now_ns) + CHANGE_TIMEOUT_NS,
        .on_done = on_changed,
        .context = sim,
    };
    memcpy(asked->change.address, target->address, sizeof target->address);
    memcpy(asked->change.peer_address, target->peer_address, sizeof target->peer_address);
    asked->node = number;
    asked->target = target->number;
    asked->is_busy = true;
    if (sim->swarm.reshard_ppm > 0 && prng_chance(&sim->fault_random, AWAITED_PPM)) {
        asked->change.await_until_ns = asked->change.deadline_ns;
    }
    sim_trace(sim, "n%u is asked to %s n%u, %u", number, name_of(kind), target->number, shards);
    if (node_change(node->node, &asked->change) != TL_OK) asked->is_busy = false;
    host_wake(sim, node);
}

bool members_is_drained(const struct sim *sim, raft_id store)
{
    const struct placement_member *member =
        sim->placement != NULL ? placement_find(sim->placement, store) : NULL;
    return member != NULL && member->is_drained;
}

static void on_drained(struct node_change *change, enum tl_err err)
{
    struct sim *sim = change->context;
    sim->operator.is_draining = false;
    sim_trace(sim, "the change of the drain of %s ends: %s", change->address, tl_err_name(err));
    if (err != TL_OK || !change->report.is_changed) return;
    sim->result->counters.drains_complete +=
        change->kind == NODE_CHANGE_DRAIN && change->report.is_complete;
    sim->result->counters.drains_undone += change->kind == NODE_CHANGE_UNDRAIN;
}

/* In a third of the seeds, drains a random machine or undoes its drain, concurrently with the
 * operator's other requests. Any number of machines may be drained when the run ends. */
static void maybe_drain(struct sim *sim)
{
    struct sim_operator *asked = &sim->operator;
    if (sim->options.seed % 3 != 0 || asked->is_draining) return;
    struct sim_node *node = &sim->nodes[prng_below(&sim->more_random, sim->swarm.nodes_count)];
    if (!host_has_cluster(node)) return;
    const struct sim_node *target =
        &sim->nodes[prng_below(&sim->more_random, sim->swarm.nodes_count)];
    bool is_drained = members_is_drained(sim, target->id);

    uint64_t deadline_ns = host_node_time(node, sim->now_ns) + CHANGE_TIMEOUT_NS;
    asked->drain = (struct node_change){
        .kind = is_drained ? NODE_CHANGE_UNDRAIN : NODE_CHANGE_DRAIN,
        .deadline_ns = deadline_ns,
        .await_until_ns = deadline_ns,
        .on_done = on_drained,
        .context = sim,
    };
    memcpy(asked->drain.address, target->address, sizeof target->address);
    sim_trace(sim, "n%u is asked to %s %s", node->number, is_drained ? "undrain" : "drain",
              asked->drain.address);
    asked->is_draining = node_change(node->node, &asked->drain) == TL_OK;
    host_wake(sim, node);
}

static void on_transferred(struct node_leader_transfer *transfer, enum tl_err err)
{
    struct sim *sim = transfer->context;
    sim->operator.is_transferring = false;
    const struct node_leader_transfer_report *report = &transfer->report;
    sim->result->counters.transfers_done += err == TL_OK && report->is_changed;
    sim_trace(sim, "the transfer of g%" PRIu32 " ends: %s %s", transfer->group, tl_err_name(err),
              err == TL_OK && report->refusal_code != NULL ? report->refusal_code : "");
}

void members_transfer(struct sim *sim, struct sim_node *node, const struct sim_node *target)
{
    struct sim_operator *asked = &sim->operator;
    if (asked->is_transferring || !host_has_cluster(node)) return;
    maybe_drain(sim);
    asked->transfer = (struct node_leader_transfer){
        .group = (raft_group)prng_below(&sim->fault_random, sim->groups_count),
        .deadline_ns = host_node_time(node, sim->now_ns) + CHANGE_TIMEOUT_NS,
        .on_done = on_transferred,
        .context = sim,
    };
    bool is_any = prng_chance(&sim->fault_random, 300000);
    if (!is_any) memcpy(asked->transfer.address, target->address, sizeof target->address);
    asked->is_transferring = true;
    sim->result->counters.transfers_asked++;
    sim_trace(sim, "n%u is asked to move g%" PRIu32 " to n%u", node->number, asked->transfer.group,
              is_any ? SIM_NODES_MAX : target->number);
    if (node_leader_transfer(node->node, &asked->transfer) != TL_OK) {
        asked->is_transferring = false;
    }
    host_wake(sim, node);
}

/* Starts an unused machine with an empty disk, which asks to join. Sometimes the operator also
 * requests the addition explicitly. */
static void add(struct sim *sim, struct sim_node *node)
{
    if (node->is_wanted) {
        if (!has_seat(sim, node)) ask_for(sim, NODE_CHANGE_ADD, node, 0);
        return;
    }
    /* Cancel the removal of a machine that is still running. */
    if (node->node != NULL) ask_for(sim, NODE_CHANGE_KEEP, node, 0);
    if (node->node != NULL || sim->stores_count >= SIM_SMALL_STORES_MAX) return;
    if (sim->ghosts[0].count == 0) return; /* there is no cluster to join yet */
    /* Other nodes may need the data on this machine's disk until its removal is complete. */
    if (sim->placement != NULL && placement_find(sim->placement, node->id) != NULL) return;
    if (node->disk->has_identity) host_empty_disk(sim, node);
    node->is_wanted = true;
    node->is_founder = false;
    node->is_off = false;
    sim_trace(sim, "n%u is to join", node->number);
    struct sim_event event = {.kind = EVENT_START, .node = node->number};
    sim_push(sim, sim->now_ns, &event);
}

static void remove_seat(struct sim *sim, const struct sim_node *node)
{
    /* Replacing a node whose disk was emptied needs a quorum of the other nodes. */
    uint32_t seats_min = sim->swarm.wipe_weight > 0 ? VOTERS_MIN_TO_WIPE + 1 : 2;
    if (!has_seat(sim, node) || count_seats(sim) < seats_min) return;
    ask_for(sim, NODE_CHANGE_REMOVE, node, 0);
}

/* Requests a change of the shards: usually to one shard if there are several, and otherwise to two.
 * Sometimes requests more shards than the members allow, which is refused. */
static void change_shards(struct sim *sim, const struct sim_node *node)
{
    bool is_reshard = prng_chance(&sim->fault_random, 700000);
    uint32_t shards = (uint32_t)prng_between(&sim->fault_random, 1, SIM_SMALL_NODES_MAX / 2);
    if (is_reshard && sim->placement != NULL && prng_chance(&sim->fault_random, 700000)) {
        shards = __builtin_popcount(sim->placement->shards) > 1 ? 1 : 2;
    }
    ask_for(sim, is_reshard ? NODE_CHANGE_RESHARD : NODE_CHANGE_ASSIGN, node, shards);
}

/* Requests a random change of the members or shards. The checks depend only on what the cluster
 * commits, not on what was requested. */
void members_on_event(struct sim *sim, const struct sim_event *event)
{
    TL_ASSERT(event->kind == EVENT_OPERATOR);
    if (sim->is_calm) return;
    push_operator(sim);
    struct sim_node *node = &sim->nodes[prng_below(&sim->fault_random, sim->swarm.nodes_count)];
    if (sim->operator.is_busy || sim_is_quiet(sim)) return;
    maybe_drain(sim);
    if (sim->swarm.reshard_ppm > 0 && prng_chance(&sim->fault_random, sim->swarm.reshard_ppm)) {
        change_shards(sim, node);
    } else if (has_seat(sim, node)) {
        remove_seat(sim, node);
    } else {
        add(sim, node);
    }
}

/* ---- checks of the final membership ---- */

/* Returns whether the node knows the address of a member, from which it can learn of its
 * removal. */
static bool can_learn_of_removal(const struct sim *sim, const struct sim_node *node)
{
    for (uint32_t k = 0; k < node->knows_count; k++) {
        for (uint32_t i = 0; i < sim->stores_count; i++) {
            uint32_t number = sim->stores[i].node;
            if (sim->stores[i].id != node->knows[k] || number == node->number) continue;
            if (sim->nodes[number].is_wanted) return true;
        }
    }
    return false;
}

const char *members_find_unsettled(struct sim *sim, raft_group group, uint32_t *out_node)
{
    const struct raft_conf *conf = conf_at(sim, group, sim->ghosts[group].count);
    uint32_t wanted_count = 0;
    uint32_t learners_count = 0;
    uint32_t idle_count = 0;
    bool is_sharded_data = group != 0 && sim_is_sharded(sim);
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *node = &sim->nodes[i];
        *out_node = i;
        wanted_count += node->is_wanted;
        /* A removed node must exit, with two exceptions: a node that never became a member keeps
         * waiting, and a node that knows only removed members cannot learn of its removal. */
        if (!node->is_wanted && host_has_cluster(node) && can_learn_of_removal(sim, node)) {
            return "was removed and still runs";
        }
        if (!node->is_wanted) continue;
        if (!has_seat(sim, node)) return "has no seat";
        if (is_sharded_data) continue;
        if (conf == NULL) return "has no configuration";
        bool is_to_vote = members_is_to_vote(sim, node);
        if (conf_has_voter(conf, node->id) != is_to_vote)
            return is_to_vote ? "is no voter" : "still votes";
        learners_count += !is_to_vote;
        idle_count +=
            is_to_vote && sim_is_sharded(sim) && !replace_has_replica(sim->placement, node->id);
        /* In a small cluster, only the spread over the zones keeps a node with data from voting. */
        bool has_data = !sim_is_sharded(sim) || replace_has_replica(sim->placement, node->id);
        bool is_small = sim->swarm.nodes_count <= GROUP_0_VOTERS_MAX && sim->swarm.zones_count == 0;
        if (is_small && has_data && !is_to_vote && !node->is_non_voting) return "gets no vote";
    }
    if (is_sharded_data) return tablets_find_unsettled(sim, group, out_node);
    if (conf->outgoing_count > 0) return "and others have a joint configuration";
    if (conf->learners_count != learners_count) return "and others have the wrong learners";
    if (conf->voters_count != wanted_count - learners_count)
        return "and others have too many voters";
    if (conf->voters_count > 3 && 2 * idle_count >= conf->voters_count)
        return "and others have too many voters without replicas";
    if (sim->placement == NULL) return NULL;
    for (uint32_t i = 0; i < sim->placement->members_count; i++) {
        if (sim->placement->members[i].role == MEMBER_ACTIVE) continue;
        return "and others have a placement that is not reached";
    }
    return NULL;
}
