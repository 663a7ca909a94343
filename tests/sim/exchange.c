/* exchange.c - exchanges the machines one by one, as in docs/operations/autoscaling.md.
 *
 * The autoscaling group takes its next step as soon as a new node is ready, or a removal is
 * complete. Only the checks look at configurations. While a machine is launched, one mishap may
 * occur. Sets of machines are bit masks.
 */

#include "exchange.h"

#include <inttypes.h>

#include "lasting.h"

#define PROBATION_MAX_NS (60 * SIM_S)
/* The time limit of a step, in addition to 16 times --replace-after, which allows for an outage. */
#define STEP_NS (60 * SIM_S)
#define DETECTION_NS (8 * SIM_S) /* the longest time until a silent member counts as down */
#define RETRY_NS (3 * SIM_S)

enum step {
    STEP_FORM,
    STEP_END,
    STEP_LAUNCH,
    STEP_END_RETURNED,
    STEP_CLEAN_UP,
    STEP_SHRINK,
    STEP_DONE
};

enum mishap {
    MISHAP_NONE,
    MISHAP_JOINER_DIES,
    MISHAP_DEAD_RETURNS,
    MISHAP_LEADER_RESTARTS,
    MISHAPS_COUNT
};

struct machine {
    uint64_t start_ns; /* when the process is next started, unless it has joined by then */
    uint64_t ready_ns; /* when the present process was last ready, or 0 */
    bool is_silent;    /* true if the machine is off, and does not even refuse connections */
    uint32_t partition;
};

/* What the exchanges must preserve. */
struct shape {
    struct tolerance tolerances[2];        /* that of group 0, and the least of the data groups */
    uint32_t shards_counts[SIM_NODES_MAX]; /* the number of shards of each size */
    uint32_t vacancies_count;
};

/* Global, as only one simulation runs at a time. */
static struct exchange {
    struct prng random;
    bool launches_first;
    uint32_t hook_ppm;  /* the share of machines that are removed before they end */
    uint32_t reuse_ppm; /* the share of new machines that get the address of an earlier one */
    struct shape first_shape;

    enum step step;
    uint64_t step_ns;
    uint32_t done_count; /* the number of exchanges so far, and of the machine whose turn it is */
    bool has_hook;
    enum mishap mishap;
    uint64_t mishap_ns;

    uint32_t running;
    uint32_t used; /* the machines that have ever run */
    struct sim_node *joiner;
    struct sim_node *ended;    /* the last machine that ended, if it still has its disk */
    struct sim_node *returned; /* the machine that runs although it was ended, or NULL */
    struct machine machines[SIM_NODES_MAX];

    struct node_change removal;
    bool is_removing;
    bool is_removed;
} exchange;

static uint64_t probation_ns(const struct sim *sim)
{
    return TL_MIN(sim->swarm.replace_after_ns, PROBATION_MAX_NS);
}

static bool is_running(const struct sim_node *node)
{
    return (exchange.running >> node->number & 1) != 0;
}

static bool is_ready(const struct sim *sim, const struct sim_node *node)
{
    return exchange.machines[node->number].ready_ns == sim->now_ns;
}

/* ---- machines ---- */

static void power_on(struct sim *sim, const struct sim_node *node, uint64_t boot_ns)
{
    exchange.running |= 1u << node->number;
    exchange.used |= 1u << node->number;
    exchange.machines[node->number].start_ns = sim->now_ns + boot_ns;
}

static void power_off(struct sim *sim, struct sim_node *node)
{
    struct machine *machine = &exchange.machines[node->number];
    if (!machine->is_silent && prng_chance(&exchange.random, 500000)) {
        struct member_set others = {};
        for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
            if (i != node->number) member_set_add(&others, i);
        }
        machine->partition = nemesis_separate(sim, member_set_of(node->number), others);
        machine->is_silent = true;
    }

    sim_trace(sim, "exchange: n%u ends%s", node->number, machine->is_silent ? " silently" : "");
    exchange.running &= ~(1u << node->number);
    node->is_off = true;
    host_crash(sim, node);
}

/* Starts the process after the boot, and again if the member that it asked has not admitted it. */
static void supervise(struct sim *sim, struct sim_node *node)
{
    struct machine *machine = &exchange.machines[node->number];
    if (!is_running(node) || host_has_cluster(node) || sim->now_ns < machine->start_ns) return;
    if (members_has_removed(sim, node->id) && node != exchange.returned) return;
    if (machine->is_silent) nemesis_heal(sim, machine->partition);
    *machine = (struct machine){.start_ns = sim->now_ns + RETRY_NS};

    host_crash(sim, node);
    node->is_wanted = !members_has_removed(sim, node->id);
    node->is_off = false;
    host_start(sim, node);
}

/* Launches a machine with an empty disk in the zone of the machine whose turn it is. */
static void launch(struct sim *sim, uint64_t boot_ns)
{
    uint32_t zone = sim->nodes[exchange.done_count].zone;
    struct sim_node *node = &sim->nodes[__builtin_ctz(~exchange.used)];
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        bool is_free = ((exchange.used & ~exchange.running) >> i & 1) != 0;
        if (is_free && sim->nodes[i].zone == zone &&
            prng_chance(&exchange.random, exchange.reuse_ppm))
            node = &sim->nodes[i];
    }

    sim_trace(sim, "exchange: n%u is launched", node->number);
    if (node->disk->has_identity) host_empty_disk(sim, node);
    if (node == exchange.ended) exchange.ended = NULL;
    node->zone = zone;
    node->is_founder = false;
    exchange.joiner = node;
    power_on(sim, node, boot_ns);
}

static bool may_joiner_die(const struct sim *sim)
{
    /* With --replicas a joiner votes in tablets at once, and they do not survive two failures. */
    for (uint32_t i = 0; i < sim->swarm.nodes_count && sim->swarm.replicas_count > 0; i++) {
        const struct sim_node *node = &sim->nodes[i];
        if (!is_running(node) && replace_has_replica(sim->placement, node->id)) return false;
    }

    /* One unused machine must remain for each exchange. */
    uint32_t needed_count = (uint32_t)__builtin_popcount(exchange.used) +
                            sim->swarm.exchanges_count - exchange.done_count;
    return needed_count <= sim->swarm.nodes_count;
}

static void inject_mishap(struct sim *sim)
{
    if (exchange.mishap == MISHAP_JOINER_DIES && may_joiner_die(sim)) {
        power_off(sim, exchange.joiner);
        launch(sim, SIM_S);
    } else if (exchange.mishap == MISHAP_DEAD_RETURNS && exchange.ended != NULL) {
        exchange.returned = exchange.ended;
        sim_trace(sim, "exchange: n%u returns", exchange.returned->number);
        power_on(sim, exchange.returned, 0);
    } else if (exchange.mishap == MISHAP_LEADER_RESTARTS) {
        for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
            if (!host_leads(sim, &sim->nodes[i], 0)) continue;
            sim_trace(sim, "exchange: n%u restarts", i);
            host_crash(sim, &sim->nodes[i]);
            exchange.machines[i].ready_ns = 0;
        }
    }
    exchange.mishap = MISHAP_NONE;
}

/* ---- removals ---- */

static void on_removed(struct node_change *change, enum tl_err err)
{
    const struct node_change_report *report = &change->report;
    exchange.is_removing = false;
    exchange.is_removed = err == TL_OK && (report->is_complete || report->is_unknown);
    sim_trace(change->context, "exchange: the removal of %s ends: %s %s", change->address,
              tl_err_name(err), err == TL_OK && report->refusal != NULL ? report->refusal : "");
}

/* Asks random nodes to remove the machine. Returns true once one has reported the completion. */
static bool remove_member(struct sim *sim, const struct sim_node *target, bool is_older_api)
{
    if (exchange.is_removing) return false;
    if (exchange.is_removed && strcmp(exchange.removal.address, target->address) == 0) {
        exchange.is_removed = false;
        return true;
    }
    struct sim_node *node = &sim->nodes[prng_below(&exchange.random, sim->swarm.nodes_count)];
    if (!is_ready(sim, node) || (is_older_api && node == target)) return false;

    uint64_t deadline_ns = host_node_time(node, sim->now_ns) + RETRY_NS;
    exchange.removal = (struct node_change){
        .kind = NODE_CHANGE_REMOVE,
        .is_older_api = is_older_api,
        .deadline_ns = deadline_ns,
        .await_until_ns = deadline_ns,
        .on_done = on_removed,
        .context = sim,
    };
    memcpy(exchange.removal.address, target->address, sizeof target->address);
    exchange.is_removed = false;
    exchange.is_removing = node_change(node->node, &exchange.removal) == TL_OK;
    host_wake(sim, node);
    return false;
}

/* ---- checks ---- */

/* Records whether the node is ready. Only an election may interrupt a member's readiness. */
static void check_readiness(struct sim *sim, const struct sim_node *node)
{
    uint64_t *ready_ns = &exchange.machines[node->number].ready_ns;
    if (node->node == NULL || members_has_removed(sim, node->id)) {
        *ready_ns = 0;
        return;
    }

    struct node_readiness readiness;
    node_get_readiness(node->node, &readiness);
    if (readiness.is_ready) *ready_ns = sim->now_ns;
    if (readiness.is_ready || *ready_ns == 0) return;
    if (readiness.without_leader != 0 && sim->now_ns < *ready_ns + DETECTION_NS) return;
    sim_fail(sim, "[147] node %u is no longer ready: %s", node->number, readiness.reason);
}

static void check_quorums(struct sim *sim)
{
    for (raft_group g = 0; g < sim->groups_count; g++) {
        if (tolerance_of_group(sim, g, exchange.running).nodes_count >= 0) continue;
        sim_fail(sim, "[146] exchange %u: group %" PRIu32 " has lost its quorum",
                 exchange.done_count, g);
    }
}

static struct shape measure_shape(struct sim *sim)
{
    struct shape shape = {};
    for (raft_group g = 0; g < sim->groups_count; g++) {
        struct tolerance found = tolerance_of_group(sim, g, exchange.running);
        struct tolerance *least = &shape.tolerances[g > 0];
        if (g <= 1 || tolerance_is_below(found, *least)) *least = found;
    }

    for (uint32_t shard = 1; shard <= TABLETS_COUNT && sim_is_sharded(sim); shard++) {
        uint32_t size = 0;
        for (uint32_t i = 0; i < sim->placement->members_count; i++)
            size += sim->placement->members[i].shard == shard;
        /* With --replicas, the number of members determines only the number of shards. */
        shape.shards_counts[sim->swarm.replicas_count > 0 ? size > 0 : size]++;
        shape.vacancies_count += sim->placement->vacancies[shard];
    }
    return shape;
}

static const char *find_unsettled(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (is_running(&sim->nodes[i]) && !is_ready(sim, &sim->nodes[i]))
            return "a node is not ready";
    }
    const char *missing = NULL;
    uint32_t number = 0;
    for (raft_group g = 0; g < sim->groups_count && missing == NULL; g++)
        missing = members_find_unsettled(sim, g, &number);
    return missing;
}

/* ---- steps: each returns what it waits for, or NULL when it is complete ---- */

static const char *await_launch(struct sim *sim)
{
    if (!is_ready(sim, exchange.joiner)) {
        if (sim->now_ns >= exchange.mishap_ns) inject_mishap(sim);
        return "the new node is not ready";
    }
    const struct sim_node *returned = exchange.returned;
    if (returned == NULL || members_has_removed(sim, returned->id)) return NULL;
    return is_ready(sim, returned) ? NULL : "the node that has returned is not ready";
}

static const char *await_end(struct sim *sim)
{
    struct sim_node *node = &sim->nodes[exchange.done_count];
    if (exchange.has_hook && !remove_member(sim, node, false)) return "the removal is not complete";
    power_off(sim, node);
    exchange.ended = node;
    return NULL;
}

/* No launch follows the end of a machine that had returned, so the operator waits for the
 * cluster. */
static const char *await_tolerance(struct sim *sim)
{
    struct shape shape = measure_shape(sim);
    bool is_safe = shape.tolerances[0].nodes_count > 0 && shape.tolerances[1].nodes_count > 0;
    bool has_waited = sim->now_ns > exchange.step_ns + probation_ns(sim) + DETECTION_NS;
    return is_safe && has_waited ? NULL : "the cluster cannot lose another node";
}

/* Waits until the dead members are removed, by hand unless the cluster has --remove-after, and the
 * cluster has its first shape. */
static const char *await_first_shape(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (is_running(node)) continue;
        node->is_wanted = placement_holder(sim->placement, node->address) != NULL;
        if (!node->is_wanted) continue;
        if (sim->swarm.remove_after_ns == 0) (void)remove_member(sim, node, false);
        return "a dead member is not removed";
    }

    struct shape shape = measure_shape(sim);
    const struct shape *first = &exchange.first_shape;
    if (memcmp(shape.shards_counts, first->shards_counts, sizeof shape.shards_counts) != 0 ||
        shape.vacancies_count > 0) {
        return "the shards have other sizes than at first";
    }
    for (size_t i = 0; i < TL_COUNT_OF(shape.tolerances); i++) {
        if (tolerance_is_below(shape.tolerances[i], first->tolerances[i]))
            return "the tolerance is lower than at first";
    }
    return find_unsettled(sim);
}

/* Removes a member as the older APIs do, which makes its shard smaller. */
static const char *await_shrinking(struct sim *sim)
{
    if (is_running(exchange.joiner)) {
        if (!remove_member(sim, exchange.joiner, true)) return "the removal is not complete";
        power_off(sim, exchange.joiner);
    }
    return measure_shape(sim).vacancies_count == 0 ? NULL : "an older API has left a vacancy";
}

/* ---- the sequence of steps ---- */

static void begin_launch(struct sim *sim)
{
    struct prng *random = &exchange.random;
    exchange.mishap = (enum mishap)prng_below(random, MISHAPS_COUNT);
    uint64_t boot_ns = prng_below(random, prng_chance(random, 500000) ? SIM_S : DETECTION_NS);
    uint64_t span_ns = prng_chance(random, 300000) ? SIM_S / 2 : probation_ns(sim) + SIM_S;
    exchange.mishap_ns = sim->now_ns + boot_ns + prng_below(random, span_ns);
    launch(sim, boot_ns);
}

static enum step find_next_step(const struct sim *sim)
{
    enum step first = exchange.launches_first ? STEP_LAUNCH : STEP_END;
    enum step second = exchange.launches_first ? STEP_END : STEP_LAUNCH;
    enum step done = exchange.step == STEP_END_RETURNED ? STEP_LAUNCH : exchange.step;
    if (exchange.returned != NULL) return STEP_END_RETURNED;
    if (done == STEP_FORM) return first;
    if (done == first) return second;
    if (done == second)
        return ++exchange.done_count < sim->swarm.exchanges_count ? first : STEP_CLEAN_UP;
    return done == STEP_CLEAN_UP ? STEP_SHRINK : STEP_DONE;
}

static void advance(struct sim *sim)
{
    if (exchange.step == STEP_FORM) exchange.first_shape = measure_shape(sim);
    exchange.step = find_next_step(sim);
    exchange.step_ns = sim->now_ns;
    exchange.has_hook = prng_chance(&exchange.random, exchange.hook_ppm);
    sim_trace(sim, "exchange: step %d", (int)exchange.step);
    if (exchange.step == STEP_LAUNCH) begin_launch(sim);
    if (exchange.step == STEP_END_RETURNED) power_off(sim, TL_TAKE(&exchange.returned));
}

void exchange_begin(struct sim *sim)
{
    const struct swarm *swarm = &sim->swarm;
    exchange = (struct exchange){.step_ns = sim->now_ns};
    prng_init(&exchange.random, sim->options.seed ^ 0x65786368);
    exchange.launches_first = prng_chance(&exchange.random, 500000);
    exchange.hook_ppm = 500000 * (uint32_t)(prng_below(&exchange.random, 4) % 3);
    exchange.reuse_ppm = prng_chance(&exchange.random, 300000) ? 500000 : 0;
    for (uint32_t i = 0; i < swarm->founders_count; i++) power_on(sim, &sim->nodes[i], STEP_NS);

    sim_trace(sim,
              "exchange: %u nodes, %u zones, --shards %u --replicas %u --replace-after %" PRIu64
              "s --remove-after %" PRIu64 "s",
              swarm->founders_count, swarm->zones_count, swarm->shards_count, swarm->replicas_count,
              (uint64_t)(swarm->replace_after_ns / SIM_S),
              (uint64_t)(swarm->remove_after_ns / SIM_S));
}

bool exchange_continue(struct sim *sim)
{
    static const char *(*const awaits[])(struct sim *) = {
        [STEP_FORM] = find_unsettled,        [STEP_END] = await_end,
        [STEP_LAUNCH] = await_launch,        [STEP_END_RETURNED] = await_tolerance,
        [STEP_CLEAN_UP] = await_first_shape, [STEP_SHRINK] = await_shrinking,
    };
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        supervise(sim, &sim->nodes[i]);
        check_readiness(sim, &sim->nodes[i]);
    }

    const char *missing = awaits[exchange.step](sim);
    if (exchange.step != STEP_FORM) check_quorums(sim);
    if (missing == NULL) {
        advance(sim);
    } else if (sim->now_ns > exchange.step_ns + STEP_NS + 16 * sim->swarm.replace_after_ns) {
        sim_fail(sim, "[148] exchange %u: %s", exchange.done_count, missing);
    }
    return exchange.step == STEP_DONE;
}
