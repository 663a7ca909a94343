/* liveness.c - checks that the cluster recovers once all faults are healed. The stages are:
 *
 *   EXCHANGE Only in the profile `exchange`: the machines are exchanged (exchange.c).
 *   SETTLE   The load continues for a second. Then clients start no new operations.
 *   RECOVER  Within RECOVER_NS every client has its response, all members of a group know the same
 *            leader, and all replicas have applied the whole log (oracle.c compares their states).
 *            A checkpoint has succeeded, and no two-phase commit or checkpoint is unfinished.
 *   YIELD    Only in runs with full disks: the leader's disk is filled, and the leader must hand
 *            over within YIELD_NS. Then the space is freed, and RECOVER is repeated.
 *   PROBE    One write and one read through every node must succeed at the first attempt.
 *   REST     For REST_NS there is no election and no change of leader (TigerBeetle's liveness
 *            mode; Raft thesis 3.4: a leader that reaches its followers stays). The watchers
 *            catch up, and keys expire on time.
 *   MOST     Replaces the other stages if all disks but one were emptied: no cluster may form.
 *   LASTING  Replaces the other stages in the profile `lasting` (lasting.c).
 */

#include "contention.h"
#include "exchange.h"
#include "lasting.h"
#include "versions.h"

#include <inttypes.h>

#define SETTLE_NS SIM_S
#define RECOVER_NS (20 * SIM_S)
/* The longer recovery limit for runs that change members; a node whose disk was lost stays a member
 * for ten seconds. */
#define RECOVER_MEMBERS_NS (60 * SIM_S)
/* The pause after a checkpoint that has held the tablets for the longest time, which is 2 s. */
#define CHECKPOINT_PAUSE_NS (38 * SIM_S)
/* The downtime of the only node that keeps its data, in the test that empties all other disks. */
#define MOST_ALONE_NS (12 * SIM_S)
#define MOST_NS (30 * SIM_S)
#define REST_NS (3 * SIM_S)
#define TRANSFER_NS SIM_S /* the additional time for leadership transfers at the end of a run */
/* The time in which a leader with a full disk must hand over; it checks its space every second, and
 * handovers are 3 s apart. */
#define YIELD_NS (4 * SIM_S)
#define CHECK_NS (20 * SIM_MS)

enum stage {
    STAGE_SETTLE,
    STAGE_RECOVER,
    STAGE_YIELD,
    STAGE_PROBE,
    STAGE_REST,
    STAGE_MOST,
    STAGE_LASTING,
    STAGE_EXCHANGE,
};

static void push_check(struct sim *sim)
{
    struct sim_event event = {.kind = EVENT_LIVENESS_CHECK, .node = SIM_WORLD};
    sim_push(sim, sim->now_ns + CHECK_NS, &event);
}

static void enter(struct sim *sim, enum stage stage)
{
    sim->liveness_stage = stage;
    sim->liveness_stage_ns = sim->now_ns;
    sim_trace(sim, "liveness stage %d", (int)stage);
}

void liveness_begin(struct sim *sim)
{
    struct swarm *swarm = &sim->swarm;
    if (swarm->is_contended) contention_check(sim);
    sim->is_calm = true;
    swarm->delay_min_ns = 100 * SIM_US;
    swarm->delay_mean_ns = 200 * SIM_US;
    swarm->loss_ppm = swarm->duplicate_ppm = swarm->reset_ppm = 0;
    swarm->commit_min_ns = 100 * SIM_US;
    swarm->commit_mean_ns = 200 * SIM_US;
    swarm->flush_mean_ns = 2 * SIM_MS;
    swarm->log_read_mean_ns = 200 * SIM_US;
    swarm->snapshot_mean_ns = SIM_MS;
    swarm->crash_at_point_ppm = 0;
    swarm->request_timeout_ns = 2 * SIM_S;
    memset(swarm->bytes_per_s, 0, sizeof swarm->bytes_per_s);
    nemesis_calm(sim);
    bool is_most = swarm->wipes_most && members_wipe_most(sim);
    if (swarm->has_lasting_faults) {
        lasting_begin(sim);
        enter(sim, STAGE_LASTING);
    } else if (swarm->exchanges_count > 0) {
        exchange_begin(sim);
        enter(sim, STAGE_EXCHANGE);
    } else {
        enter(sim, is_most ? STAGE_MOST : STAGE_SETTLE);
    }
    push_check(sim);
}

static bool has_tentative_writes(const struct sim *sim, const struct sim_node *node)
{
    struct node_status status;
    if (sim->swarm.causal_ppm == 0) return false;
    node_get_status(node->node, &status);
    return status.tentative_count > 0;
}

/* Returns whether the node is drained, and leads the group although another voter is not. */
static bool ignores_drain(const struct sim *sim, const struct sim_node *node, raft_group group)
{
    if (!members_is_drained(sim, node->id)) return false;
    struct node_group_status status;
    node_get_group_status(node->node, group, &status);
    if (status.raft.role != RAFT_LEADER) return false;
    for (uint32_t i = 0; i < status.raft.conf.voters_count; i++) {
        if (!members_is_drained(sim, status.raft.conf.voters[i])) return true;
    }
    return false;
}

/* Returns NULL if the group has recovered from the faults. Otherwise returns a description of the
 * problem, and sets *out_node to the node that has it. */
static const char *find_unsettled(struct sim *sim, raft_group group, uint32_t *out_node)
{
    raft_id leader = RAFT_ID_NONE;
    const char *missing = members_find_unsettled(sim, group, out_node);
    if (missing == NULL) missing = serial_find_unsettled(sim, group);
    if (missing == NULL) missing = versions_find_unsettled(sim, group);
    if (missing != NULL) return missing;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        *out_node = i;
        if (!node->is_wanted) continue;
        const char *damage = rot_find_left(sim, node);
        if (damage != NULL) return damage;
        if (node->node == NULL) return "is down";
        if (node->is_stopping) return "is stopping";
        if (node->paused_until_ns > sim->now_ns) return "is paused";
        if (!host_has_cluster(node)) return "has no cluster";
        if (has_tentative_writes(sim, node)) return "keeps tentative writes";
        if (!tablets_is_assigned(sim, node, group)) continue;
        if (!host_has(node, group)) return "has no replica";
        if (node->flush != NULL && node->flush_is_of_storm) return "has a flush that hangs";
        struct node_group_status status;
        host_get_status(node, group, &status);
        if (status.raft.leader == RAFT_ID_NONE) return "knows no leader";
        if (ignores_drain(sim, node, group)) return "leads although it is drained";
        if (leader == RAFT_ID_NONE) leader = status.raft.leader;
        if (leader != status.raft.leader) return "knows another leader";
        if (status.raft.last != sim->ghosts[group].count) return "has a log of another length";
        if (status.raft.applied != status.raft.last) return "has not applied all";
        sim->settled_term[group] = status.raft.term;
        sim->settled_leader[group] = status.raft.leader;
    }
    return NULL;
}

static void check_recover(struct sim *sim)
{
    uint32_t node = 0;
    raft_group group = 0;
    const char *missing = workload_is_idle(sim) ? NULL : "has clients that wait";
    if (!checkpoints_are_over(sim)) missing = "and others take no checkpoint";
    if (!network_is_whole(sim)) missing = "is not connected";
    if (sim->operator.is_transferring) missing = "is asked to hand over";
    if (sim->operator.is_draining) missing = "or another is being drained";
    if (replace_may_follow(sim, sim->liveness_stage_ns)) missing = "and others keep moving";
    if (!full_is_over(sim)) missing = "may not have seen yet that there is free space again";
    for (; group < sim->groups_count && missing == NULL; group++) {
        missing = find_unsettled(sim, group, &node);
    }
    if (missing == NULL) {
        tentative_judge_all(sim);
        tablets_check_placement(sim);
        struct sim_full *full = &sim->full;
        if (sim->swarm.full_weight > 0 && !full->is_leader_tested) {
            full->is_leader_tested = true;
            full->leader = full_fill_leader(sim);
        }
        enter(sim, full->leader != NULL ? STAGE_YIELD : STAGE_PROBE);
        return;
    }
    const struct swarm *swarm = &sim->swarm;
    bool has_changes = swarm->operator_mean_ns > 0 || swarm->wipe_weight > 0 ||
                       swarm->rot_weight > 0 || swarm->replace_after_ns > 0 ||
                       members_is_drained(sim, sim->nodes[node].id);
    uint64_t recover_ns = has_changes ? RECOVER_MEMBERS_NS : RECOVER_NS;
    if (swarm->checkpoint_mean_ns > 0) recover_ns += CHECKPOINT_PAUSE_NS;
    if (sim->now_ns - sim->liveness_stage_ns > recover_ns) {
        sim_fail(sim, "[28] %.0f s after all was healed, node %u %s (group %" PRIu32 ")",
                 (double)recover_ns / (double)SIM_S, node, missing, group - 1);
    }
}

static void check_yield(struct sim *sim)
{
    struct sim_node *node = sim->full.leader;
    struct node_group_status status;
    node_get_group_status(node->node, NODE_DATA_GROUP, &status);
    if (status.raft.role != RAFT_LEADER) {
        sim->full.leader = NULL;
        full_calm(sim);
        enter(sim, STAGE_RECOVER);
    } else if (sim->now_ns - sim->liveness_stage_ns > YIELD_NS) {
        sim_fail(sim, "[55] node %u keeps leading without free space", node->number);
    }
}

/* Checks that every node of the recovered cluster serves requests, by sending a write and then a
 * read to each node in turn. */
static void check_probe(struct sim *sim)
{
    if (!workload_is_idle(sim)) return;
    while (sim->probes_count < 2 * sim->swarm.nodes_count &&
           !sim->nodes[sim->probes_count / 2].is_wanted) {
        sim->probes_count += 2;
    }
    struct client *client = &sim->clients[0];
    if (sim->has_probed && client->responses_count == sim->probe_responses_count) {
        sim_fail(sim, "[29] the probe before %u fails in a healthy cluster", sim->probes_count);
        return;
    }
    if (sim->probes_count == 2 * sim->swarm.nodes_count) {
        enter(sim, STAGE_REST);
        sim->is_at_rest = true;
        watchers_begin_rest(sim);
        return;
    }
    sim->probe_responses_count = client->responses_count;
    workload_probe(sim, sim->probes_count / 2, sim->probes_count % 2 == 1);
    sim->probes_count++;
    sim->has_probed = true;
}

/* Checks that nodes with emptied disks do not form a new cluster while a single node, which has no
 * quorum, still has the old cluster's data. */
static void check_most(struct sim *sim)
{
    uint64_t since_ns = sim->now_ns - sim->liveness_stage_ns;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (!node->is_wanted && host_has_cluster(node)) {
            sim_fail(sim, "[33] node %u, whose disk was emptied, is a member of what is no quorum",
                     i);
        }
        if (!node->is_wanted) continue;
        if (node->is_off && since_ns > MOST_ALONE_NS) {
            node->is_off = false;
            host_start(sim, node);
        }
        for (raft_group g = 0; g < sim->groups_count && since_ns > MOST_NS; g++) {
            struct node_group_status status;
            if (!node->disk->logs[g].exists) continue;
            node_get_group_status(node->node, g, &status);
            if (status.raft.role != RAFT_LEADER && status.raft.last == node->disk->logs[g].last) {
                continue;
            }
            sim_fail(sim, "[33] node %u leads alone, or has lost something", i);
        }
    }
    if (since_ns > MOST_NS) sim->is_over = true;
}

/* Checks that the recovered cluster stays stable. Tablets may still move to their preferred
 * leaders, and an expiry may be in progress. */
static void check_rest(struct sim *sim)
{
    uint64_t since_ns = sim->now_ns - sim->liveness_stage_ns;
    uint64_t rest_ns =
        REST_NS + (sim_is_sharded(sim) || sim->swarm.timed_ppm > 0 ? TRANSFER_NS : 0);
    bool is_whole = true;
    for (raft_group g = 0; g < sim->groups_count; g++) {
        raft_term term = sim->settled_term[g];
        uint32_t node = 0;
        const char *missing = find_unsettled(sim, g, &node);
        is_whole = is_whole && missing == NULL;
        if (missing != NULL && since_ns > rest_ns) {
            sim_fail(sim, "[29] at rest, node %u %s (group %" PRIu32 ")", node, missing, g);
        }
        bool is_moved = sim->settled_term[g] != term;
        if (is_moved && !tablets_prefer(sim, g, sim->settled_leader[g])) {
            sim_fail(sim,
                     "[30] group %" PRIu32 " goes from term %" PRIu64 " to %" PRIu64
                     " in a healthy cluster",
                     g, term, sim->settled_term[g]);
        }
    }
    if (since_ns > REST_NS) watchers_check_caught_up(sim);
    if (!is_whole || since_ns <= REST_NS) return;

    const char *wrong = tolerance_find_wrong_report(sim, 0);
    if (wrong == NULL) {
        sim->is_over = true;
    } else if (since_ns > rest_ns + REST_NS) {
        sim_fail(sim, "[143] at rest, %s", wrong);
    }
}

void liveness_check(struct sim *sim)
{
    switch ((enum stage)sim->liveness_stage) {
    case STAGE_SETTLE:
        if (sim->now_ns - sim->liveness_stage_ns < SETTLE_NS) break;
        sim->takes_no_more = true;
        enter(sim, STAGE_RECOVER);
        break;
    case STAGE_RECOVER:
        check_recover(sim);
        break;
    case STAGE_YIELD:
        check_yield(sim);
        break;
    case STAGE_PROBE:
        check_probe(sim);
        break;
    case STAGE_REST:
        check_rest(sim);
        break;
    case STAGE_MOST:
        check_most(sim);
        break;
    case STAGE_EXCHANGE:
        if (exchange_continue(sim)) enter(sim, STAGE_SETTLE);
        break;
    case STAGE_LASTING:
        lasting_check(sim);
        break;
    }
    push_check(sim);
}
