/* checkpoints.c - simulated clients that request checkpoints (consistent points across all tablets)
 * from random nodes; serial.c checks the results. After the fault phase, the clients continue until
 * a request has succeeded. */

#include "sim_internal.h"

#include <inttypes.h>

static void push_next(struct checkpoint_client *client)
{
    struct sim *sim = client->sim;
    uint64_t delay_ns = sim_exponential(&sim->cross_random, sim->swarm.checkpoint_mean_ns);
    const struct sim_event event = {.kind = EVENT_CHECKPOINT,
                                    .node = SIM_WORLD,
                                    .peer = (uint32_t)(client - sim->checkpoints.clients)};
    client->is_busy = false;
    sim_push(sim, sim->now_ns + SIM_MS + delay_ns, &event);
}

void checkpoints_init(struct sim *sim)
{
    for (uint32_t i = 0; i < SIM_CHECKPOINT_CLIENTS && sim->swarm.checkpoint_mean_ns > 0; i++) {
        sim->checkpoints.clients[i].sim = sim;
        push_next(&sim->checkpoints.clients[i]);
    }
}

static void on_done(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct checkpoint_client *client = write->context;
    struct sim *sim = client->sim;
    sim_trace(sim, "a request for a checkpoint ends: %s", tl_err_name(err));
    sim->result->counters.checkpoints_refused += err != TL_OK;
    if (err == TL_OK) {
        sim->checkpoints.has_recovered |= client->is_after_storm;
        oracle_judge(sim, &(struct judgement){.is_checkpoint = true,
                                              .changes_before = client->changes_before,
                                              .results = buf_copy(result->results)});
    }
    push_next(client);
}

void checkpoints_on_event(struct sim *sim, const struct sim_event *event)
{
    struct checkpoint_client *client = &sim->checkpoints.clients[event->peer];
    if (sim->checkpoints.has_recovered) return;
    struct sim_node *node = &sim->nodes[prng_below(&sim->cross_random, sim->swarm.nodes_count)];
    if (!host_has_cluster(node) || node->paused_until_ns > sim->now_ns) {
        push_next(client);
        return;
    }
    /* Some requests supply their own checkpoint id, as a backup does. */
    bool has_id = prng_chance(&sim->cross_random, 300000);
    uint64_t id = CHECKPOINT_ANY + (has_id ? ++sim->checkpoints.ids_count : 0);
    sim_trace(sim, "n%u is asked for the checkpoint %" PRIu64, node->number, id);
    client->is_busy = true;
    client->is_after_storm = sim->is_calm;
    client->changes_before = sim->serial.changes_count;
    client->write = (struct node_write){
        .deadline_ns = host_node_time(node, sim->now_ns) + sim->swarm.request_timeout_ns,
        .on_done = on_done,
        .context = client,
    };
    enum tl_err err = node_checkpoint(node->node, &client->write, id);
    if (err != TL_OK) on_done(&client->write, err, NULL);
    host_wake(sim, node);
}

bool checkpoints_are_over(const struct sim *sim)
{
    for (uint32_t i = 0; i < SIM_CHECKPOINT_CLIENTS; i++) {
        if (sim->checkpoints.clients[i].is_busy) return false;
    }
    return sim->swarm.checkpoint_mean_ns == 0 || sim->checkpoints.has_recovered;
}
