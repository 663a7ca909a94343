/* oracle_tolerance.c - computes how many failures a group survives, and the best possible value.
 *
 * The best value is found by trying every set of voters, so that it does not depend on the planner
 * under test. Sets of machines are bit masks. Without zones, all machines are in zone 0.
 */

#include "lasting.h"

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

struct tolerance tolerance_find_best(const struct sim *sim, uint32_t healthy, uint32_t size_max)
{
    struct tolerance best = {0};
    for (uint32_t voters = healthy; voters != 0; voters = (voters - 1) & healthy) {
        uint32_t count = (uint32_t)__builtin_popcount(voters);
        if (count > size_max) continue;
        struct tolerance found = measure(sim, count, voters);
        if (tolerance_is_below(best, found)) best = found;
    }
    return best;
}
