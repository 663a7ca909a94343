/* upgrade.c - a simulated operator who raises the cluster's format version while faults are
 * injected, as `trilith upgrade finish` does. The leader of each data group then copies the new
 * version into its own log. */

#include "sim_internal.h"

#define RETRY_NS (200 * SIM_MS)

static void push_upgrade(struct sim *sim, uint64_t time_ns)
{
    sim_push(sim, time_ns, &(struct sim_event){.kind = EVENT_UPGRADE, .node = SIM_WORLD});
}

void upgrade_init(struct sim *sim)
{
    if (sim->swarm.bootstrap_formats < FORMATS_NEWEST) push_upgrade(sim, sim->swarm.upgrade_ns);
}

static void on_done(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    (void)result;
    struct sim *sim = write->context;
    sim_trace(sim, "the mark of group 0: %s", tl_err_name(err));
    if (err != TL_OK) push_upgrade(sim, sim->now_ns + RETRY_NS);
}

void upgrade_on_event(struct sim *sim)
{
    if (sim->is_calm) return;
    struct sim_node *node = &sim->nodes[prng_below(&sim->timed_random, sim->swarm.nodes_count)];
    if (!host_has_cluster(node) || node->paused_until_ns > sim->now_ns) {
        push_upgrade(sim, sim->now_ns + RETRY_NS);
        return;
    }
    struct node_write *write = &sim->upgrade.write;
    *write = (struct node_write){
        .group = 0,
        .entry = command_encode(
            &(struct command){.type = COMMAND_MARK, .format_version = FORMATS_NEWEST}),
        .deadline_ns = host_node_time(node, sim->now_ns) + SIM_S,
        .on_done = on_done,
        .context = sim,
    };
    enum tl_err err = node_write(node->node, write);
    if (err != TL_OK) {
        buf_release(TL_TAKE(&write->entry));
        on_done(write, err, NULL);
    }
    host_wake(sim, node);
}
