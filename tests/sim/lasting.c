/* lasting.c - checks that a cluster heals despite permanent faults (TigerBeetle's liveness mode).
 *
 * The test has several rounds. A round gives one or two machines a permanent fault, provided that
 * every Raft group keeps a quorum of healthy machines. Some rounds instead add or repair a machine,
 * and some also restart all machines. A round ends when all groups can survive as many further
 * failures as possible, and their configurations have stopped changing. Clients must make progress
 * all the time.
 *
 * A cluster without shards must keep its configurations unless a node has joined it. Sets of
 * machines are bit masks.
 */

#include "lasting.h"

#include <inttypes.h>
#include <stdio.h>

#define ROUNDS_COUNT 4u
/* The time in which the cluster must heal after a permanent fault. While many members are down, a
 * replacement takes about a minute. A member whose disk stalls seems healthy while it is idle, and
 * is replaced several times before its doubling wait for new replicas exceeds QUIET_LAST_NS. */
#define ROUND_NS (360 * SIM_S)
/* How long the Raft configurations must stay unchanged to count as stable. The final wait of a run
 * is longer than the period of any recurring fault. */
#define QUIET_NS (2 * SIM_S)
#define QUIET_LAST_NS (18 * SIM_S)
/* The minimum time for which the cluster is observed after a fault begins or ends. */
#define EXPOSURE_NS (10 * SIM_S)
/* The longest time in which clients may see no new write in a group that they use. */
#define PROGRESS_NS (15 * SIM_S)
#define JOIN_RETRY_NS (3 * SIM_S)
#define STALL_NS (4 * SIM_S)

enum lasting_fault {
    LASTING_NONE,
    LASTING_DEAD,
    LASTING_ISOLATED,
    LASTING_CRASH_LOOP,
    LASTING_FULL_DISK, /* the process exits at its first write, and is restarted */
    LASTING_STALLS,    /* log commits hang most of the time */
    /* The machine is repeatedly down long enough to be replaced, then up long enough to count as
     * healthy. */
    LASTING_FLAPPING,
    LASTING_BROKEN_LINK, /* the machine cannot reach one other machine */
    LASTING_FAULTS_COUNT,
};

struct machine {
    enum lasting_fault fault;
    uint32_t partition; /* the partition that isolates the machine or breaks its link */
    uint64_t next_ns;   /* the time of the next crash, start or stall */
    uint64_t failed_ns; /* when the machine was last down, or had a hanging commit */
    uint32_t shard;     /* the shard that this healthy machine must stay in, or 0 if it may leave */
};

struct group {
    uint32_t size_max;  /* the most voters that the group is configured to have */
    size_t confs_count; /* the number of committed configurations at the last check */
    raft_index acked;   /* the highest log index in a response to a client */
    uint64_t acked_ns;  /* when clients last saw a new write in the group */
};

/* The state of the test with permanent faults; global, as only one simulation runs at a time. */
static struct lasting {
    struct prng random;
    uint32_t round;      /* the number of the test round; 0 before the first permanent fault */
    uint64_t round_ns;   /* when the current round of fault injection and healing began */
    uint64_t exposed_ns; /* the earliest time at which to check that the cluster has healed */
    uint64_t changed_ns; /* when a configuration last changed */
    uint32_t far_end;    /* the bit of the machine at the far end of a broken link, or 0 */
    struct machine machines[SIM_NODES_MAX];
    struct group groups[SIM_GROUPS_MAX];
} lasting;

/* ---- injecting and repairing permanent faults ---- */

static uint32_t find_members_with(const struct sim *sim, enum lasting_fault fault)
{
    uint32_t found = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (sim->nodes[i].is_wanted && lasting.machines[i].fault == fault) found |= 1u << i;
    }
    return found;
}

/* Returns the set of healthy members, with a broken network link blamed on the machine at its other
 * end. The cluster cannot tell which end is at fault, so either view is valid. */
static uint32_t blame_far_end(const struct sim *sim, uint32_t healthy)
{
    return (healthy | find_members_with(sim, LASTING_BROKEN_LINK)) & ~lasting.far_end;
}

static uint32_t draw_machine(uint32_t set)
{
    uint64_t skipped_count = prng_below(&lasting.random, (uint64_t)__builtin_popcount(set));
    for (; skipped_count > 0; skipped_count--) set &= set - 1;
    return (uint32_t)__builtin_ctz(set);
}

/* Returns the healthy members of which any one can fail without costing a Raft group its quorum. */
static uint32_t find_dispensable(struct sim *sim)
{
    uint32_t healthy = find_members_with(sim, LASTING_NONE);
    uint32_t found = healthy & ~lasting.far_end;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        uint32_t rest = healthy & ~(1u << i);
        for (raft_group g = 0; g < sim->groups_count; g++) {
            if (tolerance_of_group(sim, g, rest).nodes_count < 0 ||
                tolerance_of_group(sim, g, blame_far_end(sim, rest)).nodes_count < 0) {
                found &= ~(1u << i);
            }
        }
    }
    return found;
}

static uint32_t separate(struct sim *sim, uint32_t number, uint32_t peers)
{
    struct member_set one = {};
    struct member_set others = {};
    member_set_add(&one, number);
    for (; peers != 0; peers &= peers - 1) member_set_add(&others, (uint32_t)__builtin_ctz(peers));
    return nemesis_separate(sim, one, others);
}

/* Gives a random machine a random fault. Returns false if the cluster cannot lose any machine. */
static bool add_fault(struct sim *sim)
{
    static const char *const names[LASTING_FAULTS_COUNT] = {
        "none", "dead", "isolated", "crash loop", "full disk", "stalls", "flapping", "broken link"};
    uint32_t candidates = find_dispensable(sim);
    if (candidates == 0) return false;
    uint32_t number = draw_machine(candidates);
    candidates &= ~(1u << number);
    enum lasting_fault fault =
        (enum lasting_fault)prng_between(&lasting.random, LASTING_DEAD, LASTING_FAULTS_COUNT - 1);
    if (fault == LASTING_BROKEN_LINK && (lasting.far_end != 0 || candidates == 0))
        fault = LASTING_DEAD;
    sim_trace(sim, "lasting fault of n%u: %s", number, names[fault]);
    struct machine *machine = &lasting.machines[number];
    struct sim_node *node = &sim->nodes[number];
    *machine = (struct machine){.fault = fault};
    node->is_off = true; /* only continue_fault() restarts the machine */
    if (fault == LASTING_DEAD) host_crash(sim, node);
    if (fault == LASTING_ISOLATED) machine->partition = separate(sim, number, UINT32_MAX);
    if (fault == LASTING_FULL_DISK) node->disk->size_bytes = 1;
    if (fault == LASTING_BROKEN_LINK) {
        uint32_t peer = draw_machine(candidates);
        sim_trace(sim, "lasting fault of the link to n%u", peer);
        lasting.far_end = 1u << peer;
        machine->partition = separate(sim, number, lasting.far_end);
    }
    lasting.exposed_ns = sim->now_ns + EXPOSURE_NS;
    return true;
}

static void continue_fault(struct sim *sim, struct sim_node *node)
{
    struct machine *machine = &lasting.machines[node->number];
    bool is_down = node->node == NULL;
    bool hangs = node->taken != NULL && sim->now_ns > node->taken_ns + STALL_NS * 3 / 4;
    if (is_down || hangs) machine->failed_ns = sim->now_ns;
    if (!node->is_wanted || machine->fault == LASTING_DEAD || sim->now_ns < machine->next_ns)
        return;
    uint64_t wait_ns = prng_between(&lasting.random, SIM_S / 4, 3 * SIM_S / 2);
    if (is_down) host_start(sim, node);
    if (machine->fault == LASTING_NONE) {
        /* Restart a machine that has not joined yet, in case it has contacted a faulty member. */
        if (!is_down && !host_has(node, 0)) host_crash(sim, node);
        wait_ns = JOIN_RETRY_NS;
    } else if (machine->fault == LASTING_STALLS) {
        node->hangs_until_ns = sim->now_ns + STALL_NS;
        wait_ns += STALL_NS;
    } else if (machine->fault == LASTING_CRASH_LOOP || machine->fault == LASTING_FLAPPING) {
        if (!is_down) host_crash(sim, node);
        if (machine->fault == LASTING_FLAPPING) wait_ns += sim->swarm.replace_after_ns + 3 * SIM_S;
    }
    machine->next_ns = sim->now_ns + wait_ns;
}

/* Ends the fault of a random machine, if any machine has one. */
static void repair_machine(struct sim *sim)
{
    uint32_t faulty = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (lasting.machines[i].fault != LASTING_NONE) faulty |= 1u << i;
    }
    if (faulty == 0) return;
    struct sim_node *node = &sim->nodes[draw_machine(faulty)];
    struct machine *machine = &lasting.machines[node->number];
    sim_trace(sim, "lasting fault of n%u is repaired", node->number);
    if (machine->fault == LASTING_ISOLATED || machine->fault == LASTING_BROKEN_LINK)
        nemesis_heal(sim, machine->partition);
    if (machine->fault == LASTING_BROKEN_LINK) lasting.far_end = 0;
    *machine = (struct machine){};
    node->is_off = false;
    node->disk->size_bytes = node->hangs_until_ns = 0;
    lasting.exposed_ns = sim->now_ns + EXPOSURE_NS;
}

/* Lets an unused machine join a sharded cluster. Returns false if that is not possible. */
static bool add_machine(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count && sim_is_sharded(sim); i++) {
        struct sim_node *node = &sim->nodes[i];
        if (node->is_wanted || node->node != NULL) continue;
        sim_trace(sim, "lasting: n%u joins", i);
        if (node->disk->has_identity) host_empty_disk(sim, node);
        node->is_wanted = true;
        node->is_founder = node->is_off = false;
        return true;
    }
    return false;
}

/* ---- checks that the cluster heals and makes progress ---- */

static void check_progress(struct sim *sim)
{
    for (uint32_t key = 0; key < sim->swarm.keys_count; key++) {
        raft_group id = tablets_group_of(sim, key);
        struct group *group = &lasting.groups[id];
        if (group->acked < sim->acked_index[id] || lasting.round == 0)
            group->acked_ns = sim->now_ns;
        group->acked = sim->acked_index[id];
        if (sim->now_ns <= group->acked_ns + PROGRESS_NS) continue;
        sim_fail(sim, "[137] clients make no progress in group %" PRIu32, id);
    }
}

/* Records when a Raft configuration last changed. Ignores the groups that span all members while a
 * member fails intermittently, because that member keeps losing and regaining its vote. */
static void check_changes(struct sim *sim)
{
    uint32_t unsteady =
        find_members_with(sim, LASTING_FLAPPING) | find_members_with(sim, LASTING_STALLS);
    for (raft_group g = 0; g < sim->groups_count; g++) {
        if (lasting.groups[g].confs_count == sim->ghosts[g].confs_count) continue;
        lasting.groups[g].confs_count = sim->ghosts[g].confs_count;
        if ((g != 0 && sim_is_sharded(sim)) || unsteady == 0) lasting.changed_ns = sim->now_ns;
        if (sim_is_sharded(sim) || sim->replace.has_joiner || lasting.round == 0) continue;
        sim_fail(sim, "[138] group %" PRIu32 " of an unsharded cluster changes by itself", g);
    }
}

/* Checks that automatic healing does not take a healthy member out of its shard. */
static void check_shards(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct machine *machine = &lasting.machines[i];
        if (machine->shard == 0 || (lasting.far_end >> i & 1) != 0) continue;
        if (placement_find(sim->placement, sim->nodes[i].id)->shard == machine->shard) continue;
        sim_fail(sim, "[138] node %u is healthy, but has left its shard", i);
    }
}

/* Returns the members whose votes the leader can count on. A fault of a disk shows only when the
 * disk is written to, so an idle machine with such a fault still counts. */
static uint32_t find_working(const struct sim *sim, const struct sim_node *leader)
{
    uint32_t working = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct machine *machine = &lasting.machines[i];
        if (i != leader->number && !network_connects(sim, leader->number, i)) continue;
        bool has_failed = sim->now_ns < machine->failed_ns + sim->swarm.replace_after_ns + SIM_S;
        if (machine->fault == LASTING_NONE || !has_failed) working |= 1u << i;
    }
    return working;
}

static struct tolerance find_required(const struct sim *sim, raft_group group)
{
    uint32_t healthy = find_members_with(sim, LASTING_NONE);
    uint32_t size_max = lasting.groups[group].size_max;
    uint32_t idle = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count && group == 0 && sim_is_sharded(sim); i++)
        idle |= (uint32_t)!replace_has_replica(sim->placement, sim->nodes[i].id) << i;

    struct tolerance one = tolerance_find_best(sim, healthy, idle, size_max);
    struct tolerance other = tolerance_find_best(sim, blame_far_end(sim, healthy), idle, size_max);
    return tolerance_is_below(one, other) ? one : other;
}

/* Returns NULL if the Raft group has regained the best possible fault tolerance. Otherwise returns
 * the reason, which may be stored in `text`. */
static const char *find_unhealed(struct sim *sim, raft_group group, char *text, size_t text_bytes)
{
    const struct sim_node *leader = NULL;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *node = &sim->nodes[i];
        if (node->is_wanted && !node->disk->logs[0].exists) return "a machine has not joined";
        if (host_leads(sim, node, group)) leader = node;
    }
    if (leader == NULL || sim->ghosts[group].confs_count == 0) return "there is no leader";
    uint32_t number = 0;
    if (lasting.round == 0) return members_find_unsettled(sim, group, &number);
    struct tolerance actual = tolerance_of_group(sim, group, find_working(sim, leader));
    struct tolerance best = find_required(sim, group);
    if (!tolerance_is_below(actual, best)) return NULL;
    (void)snprintf(text, text_bytes, "it can lose %d zones or %d nodes instead of %d or %d",
                   actual.zones_count, actual.nodes_count, best.zones_count, best.nodes_count);
    return text;
}

/* ---- rounds of fault injection and healing ---- */

/* Records the intended number of voters of each Raft group of a sharded cluster, which limits the
 * fault tolerance that healing can restore. */
static void record_sizes(const struct sim *sim)
{
    const struct placement *placement = sim->placement;
    lasting.groups[0].size_max = GROUP_0_VOTERS_MAX;
    for (raft_group g = 1; g < sim->groups_count; g++) {
        uint32_t shard = placement->tablets[g - 1].shard;
        uint32_t size = placement->vacancies[shard];
        for (uint32_t i = 0; i < placement->members_count; i++)
            size += placement->members[i].shard == shard;
        lasting.groups[g].size_max = TL_MIN(TL_MAX(size, 3u), TABLET_REPLICAS_MAX);
    }
}

static void record_shards(const struct sim *sim)
{
    uint32_t healthy = find_members_with(sim, LASTING_NONE) & ~lasting.far_end;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct placement_member *member = placement_find(sim->placement, sim->nodes[i].id);
        lasting.machines[i].shard = (healthy >> i & 1) != 0 ? member->shard : 0;
    }
}

static void begin_round(struct sim *sim)
{
    if (sim_is_sharded(sim) && lasting.round == 0) record_sizes(sim);
    if (sim_is_sharded(sim)) record_shards(sim);
    lasting.round++;
    lasting.round_ns = lasting.changed_ns = sim->now_ns;
    sim_trace(sim, "lasting round %u", lasting.round);
    bool is_relief = lasting.round == ROUNDS_COUNT - 1 && prng_chance(&lasting.random, 500000);
    if (is_relief || !add_fault(sim)) {
        if (!add_machine(sim)) repair_machine(sim);
    } else if (prng_chance(&lasting.random, 200000)) {
        (void)add_fault(sim);
    }
    if (!prng_chance(&lasting.random, 200000)) return;
    sim_trace(sim, "lasting: all machines restart");
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) host_crash(sim, &sim->nodes[i]);
}

void lasting_begin(struct sim *sim)
{
    lasting = (struct lasting){
        .round_ns = sim->now_ns,
        .exposed_ns = sim->now_ns + sim->swarm.replace_after_ns + QUIET_NS,
    };
    prng_init(&lasting.random, sim->options.seed ^ 0x6c617374);
    /* Cancel the scheduled ends of earlier faults, and allow full disks to end processes. */
    sim->full = (struct sim_full){.number = sim->full.number + 1};
    /* Use a short timeout, so that clients do not mostly wait for faulty machines. */
    sim->swarm.request_timeout_ns = 300 * SIM_MS;
}

void lasting_check(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count && lasting.round > 0; i++)
        continue_fault(sim, &sim->nodes[i]);
    check_progress(sim);
    check_changes(sim);
    check_shards(sim);
    if (sim->now_ns < lasting.exposed_ns) return;
    bool is_last = lasting.round == ROUNDS_COUNT;
    bool is_late = sim->now_ns > lasting.round_ns + ROUND_NS;
    if (sim->now_ns < lasting.changed_ns + (is_last ? QUIET_LAST_NS : QUIET_NS)) {
        if (is_late) sim_fail(sim, "[139] round %u: the moves do not end", lasting.round);
        return;
    }
    for (raft_group g = 0; g < sim->groups_count; g++) {
        char text[96];
        const char *problem = find_unhealed(sim, g, text, sizeof text);
        if (problem == NULL) continue;
        if (is_late)
            sim_fail(sim, "[140] round %u: group %" PRIu32 " does not heal: %s", lasting.round, g,
                     problem);
        return;
    }

    uint32_t steady = find_members_with(sim, LASTING_NONE) |
                      find_members_with(sim, LASTING_ISOLATED) |
                      find_members_with(sim, LASTING_BROKEN_LINK);
    const char *wrong = tolerance_find_wrong_report(sim, ~steady);
    if (wrong != NULL) {
        if (is_late) sim_fail(sim, "[143] round %u: %s", lasting.round, wrong);
    } else if (is_last) {
        sim->is_over = true;
    } else {
        begin_round(sim);
    }
}
