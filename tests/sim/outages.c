/* outages.c - the faults of a large cluster: lost zones, lost voters of the metadata group, and
 * members that are away for about as long as the cluster waits before it replaces them.
 *
 * Random faults would rarely last long enough, so a run has a few planned outages, one after the
 * other. Consecutive seeds cycle through the kinds of outages. Each outage begins in a stable
 * cluster, and has a function that is called periodically until it returns true. Some outages wait
 * for a reaction of the cluster, and fail the run if none comes, unless random faults may have
 * prevented it. oracle_replace.c checks that the cluster does not react too early.
 */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdio.h>

#define STEP_NS (10 * SIM_MS)
/* The time in which the cluster must form, or recover from an outage. */
#define SETTLE_NS (30 * SIM_S)
/* The time in which the cluster must act once a dead member is due for replacement. */
#define REACTION_NS (15 * SIM_S)
/* The longest wait for the cluster's reaction in runs that also have random faults. */
#define ROUGH_WAIT_NS (12 * SIM_S)
/* The longest times until the leader of the metadata group sees a member as down. */
#define KILL_DETECTION_NS (2500 * SIM_MS)
#define CUT_DETECTION_NS (8 * SIM_S)
/* The uptime after which the cluster must have noticed a member's return. */
#define PRESENT_NS (2 * SIM_S)
/* How long to stall the disks that receive replacement replicas, so that two moves overlap. */
#define FILLING_NS (2 * SIM_S)
#define REQUEST_NS (3 * SIM_S)

/* ---- advancing a simulated outage step by step ---- */

static void push_step(struct sim *sim)
{
    struct sim_event event = {.kind = EVENT_OUTAGE, .node = SIM_WORLD};
    sim_push(sim, sim->now_ns + STEP_NS, &event);
}

/* Begins the next step of the outage, with a random duration. Returns false, which means that the
 * outage continues. */
static bool advance(struct sim *sim, uint64_t min_ns, uint64_t max_ns)
{
    struct sim_outages *outages = &sim->outages;
    outages->step++;
    outages->step_ns = sim->now_ns;
    outages->wait_ns = prng_between(&outages->random, min_ns, max_ns);
    return false;
}

static bool has_waited(const struct sim *sim)
{
    return sim->now_ns >= sim->outages.step_ns + sim->outages.wait_ns;
}

/* Returns whether the outage can stop waiting for the cluster. `missing` describes the awaited
 * condition, or is NULL if the condition holds. */
static bool await(struct sim *sim, const char *missing, uint64_t limit_ns)
{
    uint64_t since_ns = sim->now_ns - sim->outages.step_ns;
    if (missing == NULL) return true;
    if (sim->swarm.is_rough) return since_ns > ROUGH_WAIT_NS;
    if (since_ns > limit_ns) {
        sim_fail(sim, "[136] outage %u: after %.0f s, %s", sim->outages.done_count,
                 (double)limit_ns / (double)SIM_S, missing);
    }
    return false;
}

/* ---- choosing the machines to take down ---- */

static struct sim_node *find_leader(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (host_leads(sim, &sim->nodes[i], 0)) return &sim->nodes[i];
    }
    return NULL;
}

static bool is_victim(const struct sim *sim, const struct sim_node *node)
{
    return member_set_has(sim->outages.victims, node->number);
}

static void add_victim(struct sim *sim, const struct sim_node *node)
{
    sim_trace(sim, "n%u is a victim of the outage", node->number);
    member_set_add(&sim->outages.victims, node->number);
    sim->outages.victim = node->number;
}

/* Returns whether the machine shares a tablet with a machine that the outage takes down. */
static bool is_near_victim(struct sim *sim, const struct sim_node *node)
{
    for (raft_group g = 1; g < sim->groups_count; g++) {
        if (!tablets_is_assigned(sim, node, g)) continue;
        const struct tablet *tablet = &sim->placement->tablets[g - 1];
        for (uint32_t i = 0; i < tablet->replicas_count; i++) {
            if (is_victim(sim, host_find(sim, tablet->replicas[i].store))) return true;
        }
    }
    return false;
}

/* Adds a random member with replicas to the machines that the outage takes down, provided that all
 * tablets keep their quorums. Never chooses the leader of the metadata group. */
static void add_holder(struct sim *sim)
{
    const struct sim_node *leader = find_leader(sim);
    const struct sim_node *found = NULL;
    uint64_t count = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *node = &sim->nodes[i];
        if (node == leader || !replace_has_replica(sim->placement, node->id)) continue;
        if (is_near_victim(sim, node)) continue;
        if (prng_below(&sim->outages.random, ++count) == 0) found = node;
    }
    if (found != NULL) add_victim(sim, found);
}

static void kill_victims(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (!is_victim(sim, node)) continue;
        node->is_off = true;
        host_crash(sim, node);
    }
}

static void separate_victims(struct sim *sim, struct member_set others)
{
    sim->outages.is_cut = true;
    sim->outages.partition = nemesis_separate(sim, sim->outages.victims, others);
}

static void cut_off_victims(struct sim *sim)
{
    struct member_set others = {};
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (!is_victim(sim, &sim->nodes[i])) member_set_add(&others, i);
    }
    sim_trace(sim, "the victims are cut off");
    separate_victims(sim, others);
}

/* Kills the machines that were chosen for the outage, or partitions them from all others. */
static void lose_victims(struct sim *sim)
{
    (prng_chance(&sim->outages.random, 500000) ? kill_victims : cut_off_victims)(sim);
}

static void push_start(struct sim *sim, struct sim_node *node)
{
    struct sim_event event = {.kind = EVENT_START, .node = node->number};
    node->is_off = false;
    sim_push(sim, sim->now_ns + prng_below(&sim->outages.random, 100 * SIM_MS), &event);
}

static void return_victims(struct sim *sim)
{
    sim_trace(sim, "the victims return");
    if (sim->outages.is_cut) nemesis_heal(sim, sim->outages.partition);
    sim->outages.is_cut = false;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (is_victim(sim, &sim->nodes[i])) push_start(sim, &sim->nodes[i]);
    }
}

/* Returns how long after an outage begins the lost machines are due for replacement. */
static uint64_t due_ns(const struct sim *sim)
{
    return sim->swarm.replace_after_ns +
           (sim->outages.is_cut ? CUT_DETECTION_NS : KILL_DETECTION_NS);
}

/* Returns true when the cluster has replaced all machines that the outage took down. */
static bool await_replacement(struct sim *sim, uint64_t delay_ns)
{
    const char *missing = NULL;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *node = &sim->nodes[i];
        bool has_data = replace_has_replica(sim->placement, node->id) ||
                        replace_is_demoted(sim->placement, node->id);
        if (is_victim(sim, node) && has_data) missing = "a dead member is not replaced";
    }
    return await(sim, missing, delay_ns + sim->swarm.replace_after_ns + REACTION_NS);
}

/* ---- the loss of a zone ---- */

static bool is_spared(void *context, raft_id id)
{
    struct sim *sim = context;
    return !is_victim(sim, host_find(sim, id));
}

static bool is_used(const struct sim *sim, raft_group group)
{
    for (uint32_t key = 0; key < sim->swarm.keys_count; key++) {
        if (tablets_group_of(sim, key) == group) return true;
    }
    return false;
}

/* Returns whether the group has survived the loss of a zone: its leader is in another zone, and its
 * clients, if any, have seen a write that was committed after the loss. */
static bool has_served(const struct sim *sim, raft_group group)
{
    if (is_used(sim, group) && sim->acked_index[group] <= sim->outages.lost_at[group]) return false;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *node = &sim->nodes[i];
        if (!is_victim(sim, node) && host_leads(sim, node, group)) return true;
    }
    return false;
}

static void begin_zone_loss(struct sim *sim)
{
    struct sim_outages *outages = &sim->outages;
    uint32_t zone = (uint32_t)prng_below(&outages->random, sim->swarm.zones_count);
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (sim->nodes[i].zone == zone) add_victim(sim, &sim->nodes[i]);
    }
    outages->served_groups = 0;
    for (raft_group g = 0; g < sim->groups_count; g++) {
        outages->lost_at[g] = sim->ghosts[g].count;
        /* After a machine has changed its zone, too many replicas may share a zone until an
         * operator rebalances them. */
        bool is_excused = outages->has_changed_zones &&
                          !conf_holds(conf_at(sim, g, sim->ghosts[g].count), is_spared, sim);
        if (is_excused) outages->served_groups |= 1u << g;
    }
    sim->result->counters.zones_lost++;
    lose_victims(sim);
}

static void return_all_but_last(struct sim *sim)
{
    struct sim_outages *outages = &sim->outages;
    bool is_cut = outages->is_cut;
    member_set_remove(&outages->victims, outages->victim);
    return_victims(sim);
    outages->victims = (struct member_set){};
    member_set_add(&outages->victims, outages->victim);
    if (is_cut) cut_off_victims(sim);
}

/* Takes a zone down for longer than replace_after_ns; all groups must keep serving. With three
 * zones, too many members are down for automatic replacement; with six, the members are replaced.
 * One member returns later than the others. */
static bool lose_zone(struct sim *sim)
{
    struct sim_outages *outages = &sim->outages;
    if (outages->step == 1) {
        begin_zone_loss(sim);
        return advance(sim, due_ns(sim), due_ns(sim) + SIM_S);
    }
    if (outages->step > 2) return has_waited(sim);
    char text[64] = "";
    for (raft_group g = 0; g < sim->groups_count; g++) {
        if ((outages->served_groups >> g & 1) != 0 || has_served(sim, g)) {
            outages->served_groups |= 1u << g;
        } else {
            (void)snprintf(text, sizeof text, "group %" PRIu32 " does not serve without a zone", g);
        }
    }
    if (!await(sim, text[0] == '\0' ? NULL : text, REACTION_NS) || !has_waited(sim)) return false;
    return_all_but_last(sim);
    return advance(sim, PRESENT_NS, sim->swarm.replace_after_ns);
}

/* ---- the loss of voters ---- */

/* Takes down the leader and some other voters of the metadata group. If a majority remains, it must
 * give a lost voter's role to another member. */
static bool lose_voters(struct sim *sim)
{
    struct sim_outages *outages = &sim->outages;
    if (outages->step == 1) {
        uint64_t count = prng_between(&outages->random, 1, GROUP_0_VOTERS_MAX / 2 + 1);
        const struct sim_node *leader = find_leader(sim);
        for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
            uint32_t number = ((leader == NULL ? 0 : leader->number) + i) % sim->swarm.nodes_count;
            if (member_set_count(outages->victims) == count) break;
            if (members_is_to_vote(sim, &sim->nodes[number])) add_victim(sim, &sim->nodes[number]);
        }
        sim->result->counters.voters_lost += count;
        lose_victims(sim);
        return advance(sim, due_ns(sim) / 2, due_ns(sim));
    }
    const struct raft_conf *conf = conf_at(sim, 0, sim->ghosts[0].count);
    bool is_exchanged = false;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *node = &sim->nodes[i];
        if (is_victim(sim, node) && !conf_has_voter(conf, node->id)) is_exchanged = true;
    }
    bool is_many = 4 * member_set_count(outages->victims) >= sim->swarm.nodes_count;
    bool is_due = !is_exchanged && !is_many && conf_holds(conf, is_spared, sim);
    uint64_t limit_ns = sim->swarm.replace_after_ns + REACTION_NS;
    return await(sim, is_due ? "no lost voter is exchanged" : NULL, limit_ns) && has_waited(sim);
}

/* ---- the loss of single members ---- */

/* Brings a member back just after its replacement was committed, while its replicas are moving. */
static bool return_during_replacement(struct sim *sim)
{
    if (sim->outages.step == 1) {
        add_holder(sim);
        lose_victims(sim);
        return advance(sim, 0, 0);
    }
    if (sim->outages.step == 2) return await_replacement(sim, 0) && advance(sim, 0, 300 * SIM_MS);
    sim->result->counters.replacements_raced += has_waited(sim);
    return has_waited(sim);
}

/* Takes a member down three times, each time too briefly to be replaced. The first uptime in
 * between is long enough for the member to count as healthy again, and the second is not. */
static bool come_and_go(struct sim *sim)
{
    uint32_t step = sim->outages.step;
    if (!has_waited(sim)) return false;
    if (step == 6) return true;
    if (step == 1) add_holder(sim);
    if (step % 2 == 1) {
        lose_victims(sim);
        return advance(sim, due_ns(sim) * 5 / 8, due_ns(sim) * 3 / 4);
    }
    return_victims(sim);
    uint64_t present_ns = PRESENT_NS + (step == 2 ? sim->swarm.replace_after_ns + SIM_S : 0);
    return advance(sim, present_ns, present_ns);
}

/* Chooses another machine to take down, from the same shard as the machine chosen last. Returns
 * false if a tablet would lose its quorum. */
static bool add_neighbor(struct sim *sim)
{
    uint32_t shard = placement_find(sim->placement, sim->nodes[sim->outages.victim].id)->shard;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *node = &sim->nodes[i];
        const struct placement_member *member = placement_find(sim->placement, node->id);
        if (member == NULL || member->shard != shard || is_victim(sim, node)) continue;
        member_set_add(&sim->outages.victims, i);
        bool has_quorums = true;
        for (raft_group g = 0; g < sim->groups_count && has_quorums; g++) {
            const struct raft_conf *conf = conf_at(sim, g, sim->ghosts[g].count);
            has_quorums = conf != NULL && conf_holds(conf, is_spared, sim);
        }
        if (has_quorums) return true;
        member_set_remove(&sim->outages.victims, i);
    }
    return false;
}

/* Takes two members down at once, if possible in the same shard. Both must be replaced. */
static bool lose_two(struct sim *sim)
{
    if (sim->outages.step > 1) return await_replacement(sim, sim->swarm.replace_after_ns);
    add_holder(sim);
    if (!add_neighbor(sim)) add_holder(sim);
    lose_victims(sim);
    return advance(sim, 0, 0);
}

/* Cuts only the link between a member and the leader of the metadata group. The member must not be
 * replaced. */
static bool hide_from_leader(struct sim *sim)
{
    if (sim->outages.step > 1) return has_waited(sim);
    const struct sim_node *leader = find_leader(sim);
    struct member_set others = {};
    if (leader != NULL) member_set_add(&others, leader->number);
    add_holder(sim);
    separate_victims(sim, others);
    return advance(sim, due_ns(sim), due_ns(sim));
}

/* Restarts the leader of the metadata group shortly before it would replace a dead member. The next
 * leader must not begin the wait anew. */
static bool lose_with_election(struct sim *sim)
{
    if (sim->outages.step == 1) {
        add_holder(sim);
        lose_victims(sim);
        return advance(sim, due_ns(sim) * 5 / 8, due_ns(sim) * 3 / 4);
    }
    if (sim->outages.step > 2 && await_replacement(sim, 0)) return true;
    if (sim->outages.step > 3 || !has_waited(sim)) return false;

    struct sim_node *leader = find_leader(sim);
    if (sim->outages.step == 2) {
        sim->outages.restarted = leader;
        if (leader != NULL) host_crash(sim, leader);
        uint64_t limit_ns = sim->swarm.replace_after_ns + SIM_S / 2;
        return advance(sim, limit_ns, limit_ns);
    }

    /* If the restarted node leads again, it does not know yet which members are healthy. */
    if (!sim->swarm.is_rough && leader != sim->outages.restarted)
        sim_fail(sim, "[131] an election has restarted the wait for node %u", sim->outages.victim);
    return advance(sim, 0, 0);
}

static void on_paused(struct node_change *change, enum tl_err err)
{
    struct sim *sim = change->context;
    sim->outages.is_pausing = false;
    sim_trace(sim, "the request for a pause ends: %s", tl_err_name(err));
    if (err != TL_OK || change->report.refusal_code != NULL) return;
    sim->outages.paused_until_ns = sim->outages.pause_ends_ns;
    sim->result->counters.replacements_paused++;
}

static void request_pause(struct sim *sim, uint32_t length_s)
{
    struct sim_outages *outages = &sim->outages;
    struct sim_node *node = &sim->nodes[prng_below(&outages->random, sim->swarm.nodes_count)];
    if (outages->is_pausing || !host_has_cluster(node)) return;
    outages->pause = (struct node_change){
        .kind = NODE_CHANGE_PAUSE,
        .pause_s = length_s,
        .deadline_ns = host_node_time(node, sim->now_ns) + REQUEST_NS,
        .on_done = on_paused,
        .context = sim,
    };
    /* A pause of automatic member replacement ends by the wall clock, so its end is unpredictable
     * in runs whose random faults disturb the clocks. */
    outages->pause_ends_ns =
        sim->swarm.is_rough ? 0 : sim->now_ns + length_s * SIM_S - 200 * SIM_MS;
    outages->is_pausing = true;
    if (node_change(node->node, &outages->pause) != TL_OK) outages->is_pausing = false;
    host_wake(sim, node);
}

/* Takes a member down while automatic replacement is paused. The member must be replaced after the
 * pause. */
static bool lose_in_pause(struct sim *sim)
{
    uint64_t length_ns = sim->swarm.replace_after_ns + KILL_DETECTION_NS + 2 * SIM_S;
    if (sim->outages.step == 1) {
        request_pause(sim, (uint32_t)(length_ns / SIM_S));
        return advance(sim, 0, 0);
    }
    if (sim->outages.step > 2) return await_replacement(sim, length_ns);
    if (sim->outages.is_pausing) return false;
    add_holder(sim);
    kill_victims(sim);
    return advance(sim, 0, 0);
}

/* Returns whether the committed list of members has the machine with its current zone. */
static bool is_recorded(const struct sim *sim, const struct sim_node *node)
{
    const struct placement_member *member = placement_find(sim->placement, node->id);
    char zone[ZONE_BYTES_MAX];
    (void)snprintf(zone, sizeof zone, SIM_ZONE_FORMAT, node->zone);
    return member != NULL && strcmp(member->member.zone, zone) == 0;
}

/* Restarts a member in another zone, which the cluster must record. */
static bool change_zone(struct sim *sim)
{
    struct sim_outages *outages = &sim->outages;
    if (outages->step > 1) {
        bool is_done = is_recorded(sim, &sim->nodes[outages->victim]);
        return await(sim, is_done ? NULL : "the new zone of a member is not recorded", REACTION_NS);
    }
    add_holder(sim);
    struct sim_node *node = &sim->nodes[outages->victim];
    node->zone = (node->zone + 1) % sim->swarm.zones_count;
    outages->has_changed_zones = true;
    sim->result->counters.zones_changed++;
    host_crash(sim, node);
    return advance(sim, 0, 0);
}

/* ---- running the planned outages in sequence ---- */

static const struct outage {
    const char *name;
    bool (*step)(struct sim *sim);
} kinds[] = {
    {"lose_zone", lose_zone},
    {"return_during_replacement", return_during_replacement},
    {"lose_voters", lose_voters},
    {"hide_from_leader", hide_from_leader},
    {"lose_two", lose_two},
    {"change_zone", change_zone},
    {"lose_with_election", lose_with_election},
    {"come_and_go", come_and_go},
    {"lose_in_pause", lose_in_pause},
};

/* Returns the kind of the current outage. The first three seeds cover all kinds, and later seeds
 * shift the sequence so that other combinations occur. */
static const struct outage *current_kind(const struct sim *sim)
{
    uint64_t first = (sim->options.seed - 1) * sim->swarm.outages_count;
    first += first / TL_COUNT_OF(kinds);
    return &kinds[(first + sim->outages.done_count) % TL_COUNT_OF(kinds)];
}

/* When two members are lost, the disks of the new replicas hang for a while, so that a second
 * move of the same tablet has to wait for the first. */
void outages_on_replaced(struct sim *sim, const struct placement *next)
{
    if (sim->outages.step == 0 || current_kind(sim)->step != lose_two) return;
    for (uint32_t t = 0; t < TABLETS_COUNT; t++) {
        for (uint32_t i = 0; i < next->tablets[t].replicas_count; i++) {
            const struct tablet_replica *replica = &next->tablets[t].replicas[i];
            if (replica->joined != next->epoch) continue;
            host_find(sim, replica->store)->hangs_until_ns = sim->now_ns + FILLING_NS;
        }
    }
}

void outages_init(struct sim *sim)
{
    const struct swarm *swarm = &sim->swarm;
    if (swarm->zones_count == 0) return;
    prng_init(&sim->outages.random, sim->options.seed ^ 0x6f7574616765);
    /* The initial members are sorted by zone, so that a placement which ignores zones puts all
     * replicas of a tablet into one zone. */
    for (uint32_t i = 0; i < swarm->nodes_count; i++) {
        sim->nodes[i].zone = i < swarm->founders_count
                                 ? i * swarm->zones_count / swarm->founders_count
                                 : i % swarm->zones_count;
    }
    if (swarm->outages_count > 0) push_step(sim);
}

static void start_spares(struct sim *sim)
{
    for (uint32_t i = sim->swarm.founders_count; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (node->is_wanted) continue;
        node->is_wanted = true;
        push_start(sim, node);
    }
}

/* Returns true when all machines are connected members, and all groups have a leader and their
 * intended members. */
static bool await_settled(struct sim *sim)
{
    const char *missing = NULL;
    uint32_t node = 0;
    raft_group group = 0;
    if (!network_is_whole(sim)) missing = "or another is not connected";
    for (; group < sim->groups_count && missing == NULL; group++) {
        missing = members_find_unsettled(sim, group, &node);
        if (sim->ghosts[group].count < 2) missing = "and others have committed nothing";
    }
    if (missing == NULL && find_leader(sim) == NULL) missing = "and others have no leader";
    char text[160] = "";
    if (missing != NULL) {
        (void)snprintf(text, sizeof text, "before it begins, node %u %s (group %" PRIu32 ")", node,
                       missing, TL_MAX(group, 1u) - 1);
    }
    return await(sim, missing == NULL ? NULL : text, SETTLE_NS);
}

static void end_outage(struct sim *sim)
{
    struct sim_outages *outages = &sim->outages;
    return_victims(sim);
    outages->victims = (struct member_set){};
    outages->done_count++;
    advance(sim, SIM_S / 2, SIM_S);
    outages->step = 0;
}

void outages_on_event(struct sim *sim)
{
    struct sim_outages *outages = &sim->outages;
    if (outages->done_count == sim->swarm.outages_count) {
        sim->swarm.storm_ns = sim->now_ns + outages->wait_ns;
        struct sim_event end = {.kind = EVENT_STORM_END, .node = SIM_WORLD};
        sim_push(sim, sim->swarm.storm_ns, &end);
        return;
    }
    push_step(sim);
    if (sim->ghosts[0].count < 2) {
        if (sim->now_ns > SETTLE_NS) sim_fail(sim, "[136] the cluster does not form");
        return;
    }
    start_spares(sim);
    if (outages->step > 0) {
        if (current_kind(sim)->step(sim)) end_outage(sim);
    } else if (has_waited(sim) && await_settled(sim)) {
        sim_trace(sim, "outage %u: %s", outages->done_count, current_kind(sim)->name);
        advance(sim, 0, 0);
    }
}
