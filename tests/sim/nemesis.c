/* nemesis.c - injects the faults: crashes, stops, partitions, pauses, clock jumps and connection
 * resets. Besides crashes at random times, each disk write in progress may trigger a crash, which
 * makes crashes during writes much more likely. */

#include "sim_internal.h"

/* The longest time that a process stays paused after the fault phase. */
#define PAUSE_AFTER_STORM_NS (3 * SIM_S)
/* The delay between the end of a pause and a repeated pause. */
#define PAUSE_AGAIN_NS (150 * SIM_US)
#define PAUSE_AGAIN_MEAN_NS (3 * SIM_S)
#define ISOLATED_APART_NS (2 * SIM_S)
#define HUNG_NS (5 * SIM_S) /* the duration of a hang of a leader's log commits */
#define HUNG_APART_NS (16 * SIM_S)
#define HUNG_CHECK_NS (50 * SIM_MS)
/* The time in which a leader whose log commits hang must step down, even if the other disks
 * have recently hung too. */
#define HUNG_MAX_NS (4 * SIM_S)

enum fault_kind {
    FAULT_CRASH,
    FAULT_CRASH_ALL,
    FAULT_STOP,
    FAULT_PARTITION,
    FAULT_PAUSE,
    FAULT_CLOCK,
    FAULT_RESET,
    FAULT_HANG,
    FAULT_WIPE,
    FAULT_TRANSFER,
    FAULT_ROLLBACK,
    FAULT_ROT,
    FAULT_FULL,
    FAULTS_COUNT,
};

static void push_fault(struct sim *sim)
{
    struct sim_event event = {.kind = EVENT_FAULT, .node = SIM_WORLD};
    sim_push(sim, sim->now_ns + sim_exponential(&sim->fault_random, sim->swarm.fault_mean_ns),
             &event);
}

void nemesis_init(struct sim *sim)
{
    push_fault(sim);
    /* Runs with planned outages stop injecting faults after the last outage, not at a fixed
     * time. */
    if (sim->swarm.outages_count > 0) return;
    struct sim_event end = {.kind = EVENT_STORM_END, .node = SIM_WORLD};
    sim_push(sim, sim->swarm.storm_ns, &end);
}

void nemesis_on_end(struct sim *sim, struct sim_node *node)
{
    if (rollback_explains(sim, node)) {
        rollback_on_refused(sim, node);
        return;
    }
    if (node->has_failed && !node->is_off && rot_explains(node)) {
        rot_on_ended(sim, node);
        return;
    }
    uint64_t down = sim_exponential(&sim->fault_random, sim->swarm.down_mean_ns);
    struct sim_event event = {.kind = EVENT_START, .node = node->number};
    if (node->is_off) {
        /* A removed node is sometimes restarted, and must exit again. */
        bool is_tried = members_has_removed(sim, node->id) && !sim->is_calm;
        if (!is_tried || prng_chance(&sim->fault_random, 700000)) return;
        event.a = 1;
    }
    sim_push(sim, sim->now_ns + SIM_MS + (sim->is_calm ? 0 : down), &event);
}

void nemesis_maybe_crash_in(struct sim *sim, struct sim_node *node, uint32_t ppm,
                            uint64_t latency_ns)
{
    if (sim_is_quiet(sim) || !prng_chance(&sim->fault_random, ppm)) return;
    struct sim_event event = {
        .kind = EVENT_CRASH, .node = node->number, .incarnation = node->incarnation};
    uint64_t time_ns = sim->now_ns + prng_below(&sim->fault_random, latency_ns + 200 * SIM_US);
    /* A slow flush must not delay the crash beyond the fault phase. */
    sim_push(sim, TL_MIN(time_ns, sim->swarm.storm_ns), &event);
}

/* ---- leadership ---- */

static bool leads_any(const struct sim *sim, const struct sim_node *node)
{
    return host_leads(sim, node, 0) || host_leads_data(sim, node);
}

/* Records that the leaders must not change from now on. Returns false if a group has no stable
 * leader yet. */
static bool keep_leaders(struct sim *sim)
{
    for (raft_group g = 0; g < sim->groups_count; g++) {
        const struct ghost_log *ghost = &sim->ghosts[g];
        bool is_led = ghost->leader_term_max > 0 && sim->now_ns - ghost->leader_since_ns > SIM_S;
        if (!is_led) return false;
    }
    for (raft_group g = 0; g < sim->groups_count; g++) {
        sim->ghosts[g].kept_term = sim->ghosts[g].leader_term_max;
    }
    return true;
}

/* ---- partitions ---- */

#define ALL_CLASSES ((1u << PEER_CLASSES_COUNT) - 1)

static void cut(struct sim *sim, uint32_t number, uint32_t from, uint32_t to, uint8_t classes)
{
    if (from == to || sim->cuts[number][from][to] != 0) return;
    sim->cuts[number][from][to] = classes;
    for (uint32_t c = 0; c < PEER_CLASSES_COUNT; c++) {
        sim->blocked[from][to][c] += classes >> c & 1;
    }
}

void nemesis_heal(struct sim *sim, uint32_t number)
{
    for (uint32_t from = 0; from < sim->swarm.nodes_count; from++) {
        for (uint32_t to = 0; to < sim->swarm.nodes_count; to++) {
            uint8_t classes = sim->cuts[number][from][to];
            sim->cuts[number][from][to] = 0;
            for (uint32_t c = 0; c < PEER_CLASSES_COUNT; c++) {
                sim->blocked[from][to][c] -= classes >> c & 1;
            }
        }
    }
}

enum cut_shape { CUT_HALVES, CUT_ISOLATE, CUT_BRIDGE, CUT_ONE_WAY_IN, CUT_ONE_WAY_OUT, CUT_LINK };

/* Chooses the node that a partition isolates. Half of the time that is the leader of a data
 * group. */
static uint32_t choose_victim(struct sim *sim)
{
    uint32_t count = sim->swarm.nodes_count;
    uint32_t victim = (uint32_t)prng_below(&sim->fault_random, count);
    if (prng_chance(&sim->fault_random, 500000)) return victim;
    raft_group group = tablets_group_of(sim, victim % sim->swarm.keys_count);
    for (uint32_t i = 0; i < count; i++) {
        struct node_group_status status;
        if (!host_has(&sim->nodes[i], group)) continue;
        node_get_group_status(sim->nodes[i].node, group, &status);
        if (status.raft.role == RAFT_LEADER) victim = i;
    }
    return victim;
}

/* Returns whether a partition of this shape blocks traffic from node `from` to node `to`. */
static bool is_in_shape(enum cut_shape shape, uint32_t victim, uint64_t side, uint32_t from,
                        uint32_t to)
{
    bool from_side = (side >> from % 64 & 1) != 0;
    bool to_side = (side >> to % 64 & 1) != 0;
    switch (shape) {
    case CUT_HALVES:
        return from_side != to_side;
    case CUT_ISOLATE:
        return from == victim || to == victim;
    case CUT_BRIDGE: /* two halves of the cluster reach one common node, but not each other */
        return from_side != to_side && from != victim && to != victim;
    case CUT_ONE_WAY_IN:
        return to == victim;
    case CUT_ONE_WAY_OUT:
        return from == victim;
    case CUT_LINK:
        break;
    }
    return (from == victim && to == (victim + 1) % SIM_SMALL_NODES_MAX) ||
           (to == victim && from == (victim + 1) % SIM_SMALL_NODES_MAX);
}

/* Returns whether a node may be partitioned away: it leads no group, and no other node is
 * isolated. */
static bool may_isolate(struct sim *sim, const struct sim_node *victim)
{
    bool is_over = sim->now_ns >= sim->isolated_until_ns + ISOLATED_APART_NS;
    return is_over && !leads_any(sim, victim) && keep_leaders(sim);
}

/* Returns a bit mask of the kinds of peer connections that a partition cuts. A pulled cable cuts
 * all kinds; a firewall rule or a hanging connection cuts only some. */
static uint8_t draw_classes(struct sim *sim)
{
    if (!prng_chance(&sim->more_random, sim->swarm.class_cut_ppm)) return ALL_CLASSES;
    sim->result->counters.partitions_of_classes++;
    return (uint8_t)prng_between(&sim->more_random, 1, ALL_CLASSES - 1);
}

static void cut_shape(struct sim *sim, enum cut_shape shape, uint32_t victim, uint64_t side,
                      uint64_t length_ns)
{
    uint32_t number = sim->partitions_count % TL_COUNT_OF(sim->cuts);
    nemesis_heal(sim, number);
    sim->partitions_count++;
    uint8_t classes = draw_classes(sim);
    sim_trace(sim, "partition %u shape %d around n%u classes %u", number, (int)shape, victim,
              classes);
    for (uint32_t a = 0; a < sim->swarm.nodes_count; a++) {
        for (uint32_t b = 0; b < sim->swarm.nodes_count; b++) {
            if (is_in_shape(shape, victim, side, a, b)) cut(sim, number, a, b, classes);
        }
    }
    struct sim_event event = {.kind = EVENT_HEAL, .node = SIM_WORLD, .a = number};
    sim_push(sim, sim->now_ns + length_ns, &event);
}

void nemesis_isolate(struct sim *sim, const struct sim_node *node)
{
    uint64_t length = sim_exponential(&sim->more_random, sim->swarm.partition_mean_ns);
    cut_shape(sim, CUT_ISOLATE, node->number, 0, length);
}

static void partition(struct sim *sim)
{
    sim->result->counters.partitions++;
    uint32_t victim = choose_victim(sim);
    enum cut_shape shape = (enum cut_shape)prng_below(&sim->fault_random, CUT_LINK + 1);
    uint64_t side = prng_next(&sim->fault_random);
    uint64_t length = sim_exponential(&sim->fault_random, sim->swarm.partition_mean_ns);
    if (sim->swarm.isolates) {
        if (!may_isolate(sim, &sim->nodes[victim])) return;
        sim->isolated_until_ns = sim->now_ns + length;
        sim->result->counters.isolations++;
        shape = CUT_ISOLATE;
    }
    cut_shape(sim, shape, victim, side, length);
}

void nemesis_cut_off(struct sim *sim, uint32_t victim, bool is_deaf_only, uint64_t length_ns)
{
    for (uint32_t i = 0; i < TL_COUNT_OF(sim->cuts); i++) nemesis_heal(sim, i);
    uint32_t number = sim->partitions_count++ % TL_COUNT_OF(sim->cuts);
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        cut(sim, number, i, victim, ALL_CLASSES);
        if (!is_deaf_only) cut(sim, number, victim, i, ALL_CLASSES);
    }
    struct sim_event event = {.kind = EVENT_HEAL, .node = SIM_WORLD, .a = number};
    sim_push(sim, sim->now_ns + length_ns, &event);
}

uint32_t nemesis_separate(struct sim *sim, struct member_set some, struct member_set others)
{
    uint32_t number = sim->partitions_count++ % TL_COUNT_OF(sim->cuts);
    nemesis_heal(sim, number);
    for (uint32_t a = 0; a < sim->swarm.nodes_count; a++) {
        for (uint32_t b = 0; b < sim->swarm.nodes_count; b++) {
            if (!member_set_has(some, a) || !member_set_has(others, b)) continue;
            cut(sim, number, a, b, ALL_CLASSES);
            cut(sim, number, b, a, ALL_CLASSES);
        }
    }
    return number;
}

/* ---- crashes, pauses and other faults ---- */

static void crash_all(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) host_crash(sim, &sim->nodes[i]);
}

static void pause_node(struct sim *sim, struct sim_node *node, uint64_t length)
{
    if (node->node == NULL) return;
    sim->result->counters.pauses++;
    length = TL_MIN(length + SIM_MS, sim->swarm.pause_max_ns);
    length = TL_MIN(length, sim->swarm.storm_ns + PAUSE_AFTER_STORM_NS - sim->now_ns);
    node->paused_until_ns = TL_MAX(node->paused_until_ns, sim->now_ns + length);
    sim_trace(sim, "n%u pauses %.3f ms", node->number, (double)length / (double)SIM_MS);
    if (!prng_chance(&sim->more_random, sim->swarm.pause_again_ppm)) return;
    /* Pause the node again before it has learned that its disk writes are complete. */
    struct sim_event event = {.kind = EVENT_PAUSE, .node = SIM_WORLD, .peer = node->number};
    uint64_t range_ns = sim->swarm.turn_delay_ns + PAUSE_AGAIN_NS;
    sim_push(sim, node->paused_until_ns + prng_below(&sim->more_random, range_ns), &event);
}

static void pause_again(struct sim *sim, struct sim_node *node)
{
    if (node->node == NULL) return;
    sim->result->counters.pauses_again++;
    pause_node(sim, node, sim_exponential(&sim->more_random, PAUSE_AGAIN_MEAN_NS));
}

static void hang(struct sim *sim, struct sim_node *node, uint64_t length_ns)
{
    if (node->node == NULL) return;
    sim->result->counters.hangs++;
    node->hangs_until_ns = TL_MAX(node->hangs_until_ns, sim->now_ns + length_ns);
    sim_trace(sim, "the log commits of n%u hang %.3f ms", node->number,
              (double)length_ns / (double)SIM_MS);
}

void nemesis_pause(struct sim *sim, struct sim_node *node)
{
    pause_node(sim, node, sim_exponential(&sim->more_random, sim->swarm.pause_mean_ns));
}

void nemesis_hang(struct sim *sim, struct sim_node *node)
{
    hang(sim, node, sim_exponential(&sim->more_random, sim->swarm.hang_mean_ns));
}

/* Makes the log commits of all nodes hang. A node with nothing to write still appears healthy, in
 * which case a change of leader is allowed. */
static bool hang_all_alike(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (sim->nodes[i].taken == NULL) return false;
    }
    return keep_leaders(sim);
}

/* Makes a leader's log commits hang, unless the previous hang was too recent: a leader steps down
 * for that reason at most once in ten seconds. */
static void hang_leader(struct sim *sim, struct sim_node *victim)
{
    bool is_again = sim->hung_ns != 0 && sim->now_ns - sim->hung_ns < HUNG_APART_NS;
    if (is_again || !leads_any(sim, victim) || !keep_leaders(sim)) return;
    for (raft_group g = 0; g < sim->groups_count; g++) sim->ghosts[g].kept_term = 0;
    sim->hung_ns = sim->now_ns;
    sim->result->counters.hangs_of_leaders++;
    hang(sim, victim, HUNG_NS);
    struct sim_event event = {.kind = EVENT_HUNG, .node = victim->number};
    sim_push(sim, sim->now_ns + HUNG_CHECK_NS, &event);
}

/* A leader whose log commit hangs must not lead for longer than HUNG_MAX_NS, because its clients
 * would get no outcome. */
static void judge_hung(struct sim *sim, const struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    if (node->hangs_until_ns <= sim->now_ns || sim->is_calm) return;
    sim_push(sim, sim->now_ns + HUNG_CHECK_NS, event);
    if (node->taken == NULL || sim->now_ns - node->taken_ns < HUNG_MAX_NS) return;
    if (!leads_any(sim, node)) return;
    sim_fail(sim, "[40] node %u leads on, although its log commits have hung for %.0f ms",
             node->number, (double)(sim->now_ns - node->taken_ns) / (double)SIM_MS);
}

/* Makes the log commits of one node, some nodes or all nodes hang for the same time. */
static void hang_disks(struct sim *sim, struct sim_node *victim)
{
    if (sim->swarm.hangs_leader) {
        hang_leader(sim, victim);
        return;
    }
    uint64_t length = sim_exponential(&sim->fault_random, sim->swarm.hang_mean_ns);
    uint64_t count = prng_between(&sim->fault_random, 1, sim->swarm.nodes_count);
    if (sim->swarm.hangs_all) {
        if (!hang_all_alike(sim)) return;
        count = sim->swarm.nodes_count;
        sim->result->counters.stalls_judged++;
    }
    sim->result->counters.hangs_of_all += count == sim->swarm.nodes_count;
    for (uint32_t i = 0; i < count; i++) {
        hang(sim, &sim->nodes[(victim->number + i) % sim->swarm.nodes_count], length);
    }
}

static enum fault_kind draw_kind(struct sim *sim)
{
    const struct swarm *swarm = &sim->swarm;
    const uint32_t weights[FAULTS_COUNT] = {
        swarm->crash_weight,     swarm->crash_all_weight, swarm->stop_weight,
        swarm->partition_weight, swarm->pause_weight,     swarm->clock_weight,
        swarm->reset_weight,     swarm->hang_weight,      swarm->wipe_weight,
        swarm->transfer_weight,  swarm->rollback_weight,  swarm->rot_weight,
        swarm->full_weight};
    uint32_t sum = 0;
    for (size_t i = 0; i < FAULTS_COUNT; i++) sum += weights[i];
    if (sum == 0) return FAULT_RESET;
    uint32_t at = (uint32_t)prng_below(&sim->fault_random, sum);
    uint32_t kind = 0;
    while (at >= weights[kind]) at -= weights[kind++];
    return (enum fault_kind)kind;
}

static void inject(struct sim *sim)
{
    enum fault_kind kind = draw_kind(sim);
    struct sim_node *node = &sim->nodes[choose_victim(sim)];
    uint32_t peer = (uint32_t)prng_below(&sim->fault_random, sim->swarm.nodes_count);
    switch (kind) {
    case FAULT_CRASH:
        host_crash(sim, node);
        break;
    case FAULT_CRASH_ALL:
        crash_all(sim);
        break;
    case FAULT_STOP:
        host_stop(sim, node);
        break;
    case FAULT_PARTITION:
        partition(sim);
        break;
    case FAULT_PAUSE:
        if (node->node == NULL) break;
        pause_node(sim, node, sim_exponential(&sim->fault_random, sim->swarm.pause_mean_ns));
        break;
    case FAULT_CLOCK:
        clocks_jump(sim, node);
        if (sim->swarm.has_wild_clocks) clocks_sleep(sim);
        break;
    case FAULT_HANG:
        hang_disks(sim, node);
        break;
    case FAULT_TRANSFER:
        members_transfer(sim, node, &sim->nodes[peer]);
        break;
    case FAULT_ROLLBACK:
        rollback_inject(sim, node);
        break;
    case FAULT_FULL:
        full_inject(sim, node);
        break;
    case FAULT_ROT:
        rot_inject(sim, node);
        break;
    case FAULT_WIPE:
        members_wipe(sim, node);
        break;
    case FAULT_RESET:
    case FAULTS_COUNT:
        if (peer == node->number) break;
        network_reset_link(sim, node->number, peer,
                           (enum peer_class)prng_below(&sim->fault_random, PEER_CLASSES_COUNT));
        break;
    }
}

void nemesis_calm(struct sim *sim)
{
    for (uint32_t i = 0; i < TL_COUNT_OF(sim->cuts); i++) nemesis_heal(sim, i);
    /* Leaders may change from now on, because a fault of all nodes ends at different times on each
     * node. */
    for (raft_group g = 0; g < sim->groups_count; g++) sim->ghosts[g].kept_term = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        node->hangs_until_ns = 0;
        /* Restart a node that is still joining, as the member it contacts may have been removed. */
        if (node->is_wanted && !node->is_founder && !host_has_cluster(node)) host_crash(sim, node);
        struct sim_event event = {.kind = EVENT_START, .node = i};
        sim_push(sim, sim->now_ns + SIM_MS, &event);
    }
    full_calm(sim);
    rot_calm(sim);
}

void nemesis_on_event(struct sim *sim, const struct sim_event *event)
{
    if (event->kind == EVENT_HEAL) {
        nemesis_heal(sim, (uint32_t)event->a);
        return;
    }
    if (event->kind == EVENT_HUNG) {
        judge_hung(sim, event);
        return;
    }
    if (event->kind == EVENT_PAUSE) {
        if (!sim_is_quiet(sim)) pause_again(sim, &sim->nodes[event->peer]);
        return;
    }
    if (event->kind == EVENT_SPACE) {
        full_on_event(sim, event);
        return;
    }
    if (event->kind == EVENT_ROT) {
        rot_on_event(sim, event);
        return;
    }
    if (event->kind == EVENT_MOMENT || event->kind == EVENT_MOMENT_NEXT) {
        moments_on_event(sim, event);
        return;
    }
    TL_ASSERT(event->kind == EVENT_FAULT);
    if (sim->is_calm) return;
    if (!sim_is_quiet(sim)) inject(sim);
    push_fault(sim);
}
