/* contention.c - requires progress while the contention for one key continues, on slow links.
 *
 * Every transaction uses all four tablets of the run. The contenders read the even keys, and all
 * but one of them also increment the busy key, whose tablet depends on the seed. They wait for
 * seconds, while they hold intents in the lower tablets. The bystander increments and scans the odd
 * keys.
 *
 *   111  The contenders together commit at a rate that depends only on the links, even if they are
 *        too many for their timeout. Without timeouts and checkpoints, each gets its share.
 *        The bystander is not delayed by their locks, and checkpoints succeed.
 */

#include "contention.h"

#include <inttypes.h>

enum { BYSTANDER = 0, READER = 1 }; /* the numbers of two clients */

/* The most round trips that a transaction may cost on average. With all its steps in sequence, and
 * each at another node, it holds a lock for ten. */
#define CONTENDER_TRIPS 20u
#define BYSTANDER_TRIPS 7u

struct txn *contention_draw(struct sim *sim, struct client *client,
                            uint8_t keys[SIM_KEYS_MAX][KEY_BYTES_MAX])
{
    uint32_t tablets_count = SIM_KEYS_MAX / 2;
    bool is_bystander = client->number == BYSTANDER;
    if (is_bystander && client->ops_count % 2 == 0) {
        uint8_t key = (uint8_t)(2 * prng_below(&sim->work_random, tablets_count) + 1);
        client->consistency = NODE_LINEARIZABLE;
        client->read_keys[0] = key;
        client->read_keys_count = 1;
        client->scan =
            (struct sim_scan){.is_scan = true, .has_start = true, .start = key, .rows_max = 1};
        return NULL;
    }
    struct txn *txn = txn_create(0, tablets_count, 0);
    txn->ops_count[TXN_THEN] = tablets_count;
    for (uint32_t i = 0; i < tablets_count; i++) {
        bool is_write =
            is_bystander || (client->number != READER && i == sim->options.seed % tablets_count);
        txn->ops[TXN_THEN][i] = (struct txn_op){
            .type = is_write ? COMMAND_INCR : COMMAND_GET,
            .increment = is_write,
            .key = bytes_make(keys[i], workload_key(sim, 2 * i + is_bystander, keys[i]))};
    }
    return txn;
}

static void require(struct sim *sim, const char *who, uint64_t count, uint64_t count_min)
{
    sim_trace(sim, "%s: %" PRIu64 " successes, at least %" PRIu64, who, count, count_min);
    if (count >= count_min) return;
    sim_fail(sim, "[111] %s: %" PRIu64 " successes under contention, expected at least %" PRIu64,
             who, count, count_min);
}

void contention_check(struct sim *sim)
{
    const struct swarm *swarm = &sim->swarm;
    uint64_t trips_count = swarm->storm_ns / (2 * swarm->delay_min_ns);
    uint64_t total_min = trips_count / CONTENDER_TRIPS, total = 0;
    /* A timeout or a checkpoint sends a client to the end of the queue. */
    bool is_fair = swarm->request_timeout_ns > 5 * SIM_S && swarm->checkpoint_mean_ns == 0;
    for (uint32_t i = READER; i < swarm->clients_count; i++) {
        uint64_t count = sim->clients[i].responses_count;
        total += count;
        if (is_fair) require(sim, "a contender", count, total_min / swarm->clients_count);
    }
    require(sim, "all contenders", total, total_min);
    require(sim, "the bystander", sim->clients[BYSTANDER].responses_count,
            trips_count / BYSTANDER_TRIPS);
    require(sim, "checkpoints", sim->result->counters.checkpoints, swarm->checkpoint_mean_ns > 0);
}
