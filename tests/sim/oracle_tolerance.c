/* oracle_tolerance.c - computes how many failures a group survives, and the best possible value.
 *
 * The best value is found by trying every set of voters, so that it does not depend on the planner
 * under test. Sets of machines are bit masks. Without zones, all machines are in zone 0.
 */

#include "lasting.h"

#include <stdio.h>

bool tolerance_is_below(struct tolerance a, struct tolerance b)
{
    if (a.zones_count != b.zones_count) return a.zones_count < b.zones_count;
    return a.nodes_count < b.nodes_count;
}

/* Returns how many more failures a group of voters_count voters can survive, given the bit mask of
 * its working voters. */
static struct tolerance measure(const struct sim *sim, uint32_t voters_count, uint32_t working)
{
    int32_t quorum = (int32_t)voters_count / 2 + 1;
    struct tolerance found = {.zones_count = 1,
                              .nodes_count = __builtin_popcount(working) - quorum};
    for (uint32_t zone = 0; zone < TL_MAX(sim->swarm.zones_count, 1u); zone++) {
        int32_t left_count = 0;
        for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
            left_count += (working >> i & 1) != 0 && sim->nodes[i].zone != zone;
        }
        if (left_count < quorum) found.zones_count = 0;
    }
    return found;
}

static struct tolerance measure_voters(struct sim *sim, const raft_id *ids, uint32_t count,
                                       uint32_t working)
{
    uint32_t voters = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct sim_node *node = host_find(sim, ids[i]);
        if (node != NULL) voters |= 1u << node->number;
    }
    return measure(sim, count, voters & working);
}

struct tolerance tolerance_of_group(struct sim *sim, raft_group group, uint32_t working)
{
    const struct raft_conf *conf = conf_at(sim, group, sim->ghosts[group].count);
    struct tolerance incoming = measure_voters(sim, conf->voters, conf->voters_count, working);
    if (conf->outgoing_count == 0) return incoming;
    struct tolerance outgoing = measure_voters(sim, conf->outgoing, conf->outgoing_count, working);
    return tolerance_is_below(outgoing, incoming) ? outgoing : incoming;
}

struct tolerance tolerance_find_best(const struct sim *sim, uint32_t healthy, uint32_t idle,
                                     uint32_t size_max)
{
    struct tolerance best = {};
    for (uint32_t voters = healthy; voters != 0; voters = (voters - 1) & healthy) {
        uint32_t count = (uint32_t)__builtin_popcount(voters);
        if (count > size_max) continue;
        if (count > 3 && 2 * (uint32_t)__builtin_popcount(voters & idle) >= count) continue;
        struct tolerance found = measure(sim, count, voters);
        if (tolerance_is_below(best, found)) best = found;
    }
    return best;
}

/* ---- the nodes' own reports ---- */

static uint32_t find_connected(const struct sim *sim, uint32_t number)
{
    uint32_t found = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (network_connects(sim, number, i)) found |= 1u << i;
    }
    return found;
}

/* Returns whether the node's report for a group is true. With a broken link, the node may count the
 * machines that it reaches, or those that the leader reaches. */
static bool is_report_true(struct sim *sim, const struct sim_node *node, raft_group group,
                           struct quorum report, uint32_t doubtful)
{
    uint32_t own = find_connected(sim, node->number);
    /* An isolated node may have an old configuration, but must not feel safe. */
    if (own == 1u << node->number && report.is_lost) return report.can_lose < 0;

    uint32_t leaders = own;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (host_leads(sim, &sim->nodes[i], group)) leaders = find_connected(sim, i);
    }
    /* A node that the leader does not reach cannot follow the changes of the voters. */
    if ((leaders >> node->number & 1) == 0 && own != 1u << node->number) return true;
    if ((leaders & own) == 0) return report.can_lose <= 0;

    int32_t least = tolerance_of_group(sim, group, own & leaders & ~doubtful).nodes_count;
    int32_t most = tolerance_of_group(sim, group, own | leaders).nodes_count;
    return report.can_lose >= least && report.can_lose <= most && !report.is_unknown &&
           (report.is_lost ? least < 0 : most >= 0);
}

const char *tolerance_find_wrong_report(struct sim *sim, uint32_t doubtful)
{
    static char text[96];
    if (sim->swarm.nodes_count > 32) return NULL; /* the bit masks are too small */

    uint32_t leaders = 0;
    bool survives_zone = true;
    for (raft_group g = 0; g < sim->groups_count; g++) {
        survives_zone &= tolerance_of_group(sim, g, UINT32_MAX).zones_count > 0;
        for (uint32_t i = 0; i < sim->swarm.nodes_count; i++)
            leaders |= (uint32_t)host_leads(sim, &sim->nodes[i], g) << i;
    }

    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *node = &sim->nodes[i];
        struct node_tolerance all;
        if (!node->is_wanted || (doubtful >> i & 1) != 0 || !network_connects(sim, i, i) ||
            !node_get_tolerance(node->node, &all)) {
            continue;
        }

        for (raft_group g = 0; g < sim->groups_count; g++) {
            struct quorum report = node_get_quorum(node->node, g);
            if (is_report_true(sim, node, g, report, doubtful)) continue;
            (void)snprintf(text, sizeof text, "node %u wrongly reports that group %u can lose %d",
                           i, g, report.can_lose);
            return text;
        }

        if (all.zones == NODE_ZONES_NONE || (leaders & ~find_connected(sim, i)) != 0) continue;
        if ((all.zones == NODE_ZONES_SURVIVED) == survives_zone) continue;
        (void)snprintf(text, sizeof text, "node %u is wrong about the loss of a zone", i);
        return text;
    }
    return NULL;
}
