/* oracle_replace.c - checks the automatic demotion and replacement of dead members.
 *
 * A replacement is recognized by a change of the placement (the record of members and replicas).
 * Which members are down is decided from the simulated processes and links, not from the state of
 * the nodes. The rules are checked when the leader of the metadata group writes its proposal,
 * because a member may return before the commit. A broken rule counts only if the proposal takes
 * effect.
 */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define SURVEY_NS (20 * SIM_MS)
/* The times after which the leader must know that a member is up, that it is down because it is
 * silent, and that it is down because its connections are refused. */
#define KNOWN_UP_NS SIM_S
#define KNOWN_SILENT_NS (8 * SIM_S)
#define KNOWN_ENDED_NS (3 * SIM_S)
#define DECISION_NS SIM_S /* how often the leader looks for dead members to replace */
/* The tolerance for the simulator's sampling interval and for clock drift. */
#define TOLERANCE_NS (100 * SIM_MS)
/* How long the cluster may postpone replacing dead members while many are down at once, as a
 * multiple of the normal delay. */
#define OUTAGE_DELAY_FACTOR 12u
/* How long after a disk stall a member keeps reporting the stall. */
#define STALL_REPORTED_NS (3 * SIM_S)

/* ---- the state of the machines ---- */

static void push_survey(struct sim *sim)
{
    struct sim_event event = {.kind = EVENT_SURVEY, .node = SIM_WORLD};
    sim_push(sim, sim->now_ns + SURVEY_NS, &event);
}

void replace_init(struct sim *sim)
{
    if (sim->swarm.outages_count > 0) push_survey(sim);
}

/* Updates a machine's health history when the machine is seen to have a fault. */
static void note_fault(const struct sim *sim, struct sim_presence *presence)
{
    uint64_t working_ns = sim->now_ns - presence->unreached_ns;
    bool was_healthy = working_ns >= KNOWN_UP_NS + sim->swarm.replace_after_ns + DECISION_NS;
    if (was_healthy) {
        presence->unhealthy_ns = sim->now_ns;
        presence->absences_count = 0;
    }
    uint64_t due_ns = presence->unhealthy_ns + sim->swarm.replace_after_ns;
    presence->losses_count += presence->unreached_ns < due_ns && sim->now_ns >= due_ns;
    presence->absences_count += working_ns > SURVEY_NS;
    presence->unreached_ns = sim->now_ns;
}

static void survey(struct sim *sim, uint32_t number, const uint32_t *voters, uint32_t voters_count)
{
    struct sim_presence *presence = &sim->replace.presences[number];
    uint32_t connected_count = 0;
    uint32_t hearing_count = 0;
    for (uint32_t i = 0; i < voters_count; i++) {
        bool may_hear = network_may_carry(sim, number, voters[i]);
        connected_count += network_connects(sim, number, voters[i]);
        hearing_count += may_hear;
        bool is_blocked = sim->blocked[voters[i]][number][PEER_CLASS_RAFT] > 0 ||
                          sim->blocked[number][voters[i]][PEER_CLASS_RAFT] > 0;
        if (is_blocked || sim->nodes[number].node != NULL) presence->unrefused_ns = sim->now_ns;
        bool is_leader = sim->nodes[voters[i]].groups[0].role == RAFT_LEADER &&
                         sim->nodes[voters[i]].groups[0].term == sim->ghosts[0].leader_term_max;
        if (may_hear && is_leader) presence->heard_ns = sim->now_ns;
    }
    if (2 * hearing_count >= voters_count) presence->heard_ns = sim->now_ns;
    uint64_t hung_ns = sim->nodes[number].hangs_until_ns;
    bool has_stalled = hung_ns != 0 && sim->now_ns < hung_ns + STALL_REPORTED_NS;
    if (2 * connected_count <= voters_count || has_stalled) note_fault(sim, presence);
    if (sim->now_ns >= presence->unreached_ns + KNOWN_UP_NS) presence->present_ns = sim->now_ns;
}

/* Returns whether the machine has been unhealthy for long enough to be replaced, or demoted: a
 * short --replace-after is also the probation time. A machine that has returned from a single
 * absence must not be replaced, unless that was its third loss. */
static bool may_be_lost(const struct sim *sim, const struct sim_node *node)
{
    const struct sim_presence *presence = &sim->replace.presences[node->number];
    uint64_t after_ns = sim->swarm.replace_after_ns;
    if (sim->now_ns >= presence->unreached_ns + KNOWN_UP_NS + after_ns + DECISION_NS) return false;
    bool keeps_failing = presence->absences_count > 1 || presence->losses_count > 2;
    uint64_t since_ns = keeps_failing ? presence->unhealthy_ns : presence->present_ns;
    return sim->now_ns + TOLERANCE_NS >= since_ns + after_ns;
}

static bool is_known_down(const struct sim *sim, uint32_t number)
{
    const struct sim_presence *presence = &sim->replace.presences[number];
    return sim->now_ns >= presence->heard_ns + KNOWN_SILENT_NS ||
           sim->now_ns >= presence->unrefused_ns + KNOWN_ENDED_NS;
}

static bool is_holder(const struct placement *placement, raft_group group, raft_id store)
{
    const struct tablet_replica *replica = placement_replica(placement, group, store);
    return replica != NULL && replica->left == 0;
}

bool replace_is_demoted(const struct placement *placement, raft_id store)
{
    const struct placement_member *member =
        placement != NULL ? placement_find(placement, store) : NULL;
    return member != NULL && member->role == MEMBER_ACTIVE && member->is_demoted;
}

bool replace_has_replica(const struct placement *placement, raft_id store)
{
    for (raft_group g = 1; g <= TABLETS_COUNT; g++) {
        if (is_holder(placement, g, store)) return true;
    }
    return false;
}

void replace_on_event(struct sim *sim)
{
    push_survey(sim);
    if (sim->placement == NULL) return;
    uint32_t voters[SIM_NODES_MAX];
    uint32_t voters_count = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (members_is_to_vote(sim, &sim->nodes[i])) voters[voters_count++] = i;
    }
    uint32_t down_count = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        survey(sim, i, voters, voters_count);
        /* Only members with replicas count towards a mass outage; others may be long dead. */
        down_count +=
            is_known_down(sim, i) && replace_has_replica(sim->placement, sim->nodes[i].id);
    }
    if (down_count > 1 && 4 * down_count >= sim->placement->members_count) {
        sim->replace.many_down_ns = sim->now_ns;
    }
}

/* Returns whether a machine that is up has received nothing yet for a new replica of the tablet. */
static bool is_filling(struct sim *sim, const struct sim_node *leader, raft_group group)
{
    const struct tablet *tablet = &sim->placement->tablets[group - 1];
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        const struct tablet_replica *replica = &tablet->replicas[i];
        const struct sim_node *node = host_find(sim, replica->store);
        if (replica->joined == 0 || replica->left != 0) continue;
        if (!network_connects(sim, leader->number, node->number)) continue;
        if (may_be_lost(sim, node)) continue;
        const struct mem_log *log = &node->disk->logs[group];
        if (!log->exists || log->joined != replica->joined || log->last <= 1) return true;
    }
    return false;
}

/* ---- checks of changes to the assignment of replicas ---- */

static uint32_t count_vacancies(const struct placement *placement)
{
    uint32_t count = 0;
    for (size_t i = 0; i < TL_COUNT_OF(placement->vacancies); i++) count += placement->vacancies[i];
    return count;
}

/* Returns whether a demoted member gets its replica of the tablet back. */
static bool is_restored(const struct sim *sim, const struct placement *next, raft_group group)
{
    const struct tablet *tablet = &sim->placement->tablets[group - 1];
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        raft_id store = tablet->replicas[i].store;
        if (tablet->replicas[i].left == 0 || !is_holder(next, group, store)) continue;
        if (replace_is_demoted(sim->placement, store)) return true;
    }
    return false;
}

/* Returns whether the member loses its replica, other than as a stand-in that is no longer
 * needed. */
static bool loses_replica(const struct sim *sim, const struct placement *next, raft_group group,
                          raft_id store)
{
    if (!is_holder(sim->placement, group, store) || is_holder(next, group, store)) return false;
    bool is_guest = placement_find(next, store)->shard != next->tablets[group - 1].shard;
    return !is_guest || !is_restored(sim, next, group);
}

/* Returns whether even a healthy member may lose its replica of a tablet: its zone has another
 * replica, or it was only standing in for a member of the tablet's own shard. */
static bool may_lose_replica(const struct sim *sim, const struct placement *next, raft_group group,
                             const struct placement_member *member)
{
    uint32_t shard = next->tablets[group - 1].shard;
    for (uint32_t i = 0; i < next->members_count; i++) {
        const struct placement_member *other = &next->members[i];
        raft_id store = store_id_raft(&other->member.store_id);
        if (other == member) continue;
        if (is_holder(sim->placement, group, store)) {
            if (strcmp(other->member.zone, member->member.zone) == 0) return true;
        } else if (is_holder(next, group, store) && other->shard == shard &&
                   member->shard != shard) {
            return true;
        }
    }
    return false;
}

/* Returns whether the new replica assignment `next` treats the machine as lost, by taking it out of
 * its shard or by giving up the data of a replica. */
static bool is_replaced(const struct sim *sim, const struct placement *next,
                        const struct sim_node *node)
{
    const struct placement_member *before = placement_find(sim->placement, node->id);
    const struct placement_member *after = placement_find(next, node->id);
    if (before == NULL) return false;
    if (before->shard != 0 && after->shard != before->shard) return true;
    if (after->is_demoted) return false;
    if (before->is_demoted && is_known_down(sim, node->number)) return true;
    for (raft_group g = 1; g < sim->groups_count; g++) {
        if (loses_replica(sim, next, g, node->id) && !may_lose_replica(sim, next, g, after))
            return true;
    }
    return false;
}

/* Returns why the new replica assignment `next` must not replace the machine or take away its
 * replicas, or NULL if the change is allowed. */
static const char *find_broken_rule(struct sim *sim, const struct sim_node *leader,
                                    const struct placement *next, const struct sim_node *node)
{
    bool is_paused = sim->now_ns + TOLERANCE_NS < sim->outages.paused_until_ns;
    bool is_demoted = replace_is_demoted(next, node->id);
    bool is_source = false;
    for (raft_group g = 1; g < sim->groups_count; g++) {
        if (!loses_replica(sim, next, g, node->id)) continue;
        if (!is_demoted && is_filling(sim, leader, g))
            return "[134] during another move of the same tablet";
        is_source = true;
    }
    bool is_lost = is_replaced(sim, next, node);
    if (is_paused && (is_source || is_lost)) return "[133] during a pause";
    if (!is_lost && !(is_demoted && is_source)) return NULL;
    sim_trace(sim, "n%u proposes to %s n%u", leader->number, is_lost ? "replace" : "demote",
              node->number);
    if (!may_be_lost(sim, node)) return "[130] although it was healthy recently, or has returned";
    if (!is_lost) return NULL; /* a demotion deletes nothing, so an outage does not delay it */

    uint64_t after_ns = sim->swarm.replace_after_ns - TOLERANCE_NS;
    uint64_t unhealthy_ns = sim->now_ns - sim->replace.presences[node->number].unhealthy_ns;
    if (sim->now_ns + DECISION_NS < sim->replace.many_down_ns + after_ns &&
        unhealthy_ns < OUTAGE_DELAY_FACTOR * after_ns) {
        return "[132] although a quarter of the members are down, or were down recently";
    }
    return NULL;
}

void replace_on_written(struct sim *sim, const struct sim_node *node, const struct buf *entry)
{
    const struct sim_node_group *seen = &node->groups[0];
    if (sim->swarm.outages_count == 0) return;
    if (seen->role != RAFT_LEADER || seen->term != entry_term(entry)) return;
    struct placement *next = members_decode_next(sim, entry);
    for (uint32_t i = 0; i < sim->swarm.nodes_count && next != NULL; i++) {
        const char *rule = find_broken_rule(sim, node, next, &sim->nodes[i]);
        if (rule == NULL) continue;
        sim->replace.wrong_hash = entry_hash(entry);
        (void)snprintf(sim->replace.wrong_text, sizeof sim->replace.wrong_text,
                       "%.5s node %u demotes or replaces node %u%s", rule, node->number, i,
                       rule + 5);
    }
    free(next);
}

static void count_changes(struct sim *sim, const struct placement *next)
{
    struct sim_counters *counters = &sim->result->counters;
    uint32_t vacancies_count = count_vacancies(sim->placement);
    counters->vacancies_filled += count_vacancies(next) < vacancies_count;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *node = &sim->nodes[i];
        const struct placement_member *member = placement_find(next, node->id);
        if (member == NULL) continue;
        counters->voters_exchanged += member->member.is_non_voting && members_is_to_vote(sim, node);
        if (!is_replaced(sim, next, node)) continue;
        sim_trace(sim, "n%u is replaced", i);
        outages_on_replaced(sim, next);
        counters->replacements++;
        counters->replacements_by_spare += count_vacancies(next) == vacancies_count;
    }
}

bool replace_may_follow(const struct sim *sim, uint64_t calm_ns)
{
    if (sim->swarm.outages_count == 0) return false;
    uint64_t due_ns = TL_MAX(sim->replace.changed_ns, calm_ns);
    /* A returning member must stay healthy for a while before it gets replicas again. That wait may
     * double with each failure, and restarts under a leader that has just started. */
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_presence *presence = &sim->replace.presences[i];
        uint64_t since_ns = TL_MAX(presence->unreached_ns, sim->ghosts[0].leader_since_ns);
        uint64_t probation_ns = sim->swarm.replace_after_ns
                                << (TL_MAX(presence->losses_count, 1u) - 1);
        due_ns = TL_MAX(due_ns, since_ns + probation_ns);
    }
    return sim->now_ns < due_ns + 2 * DECISION_NS;
}

/* Checks that a demoted member keeps its replicas, and that a cluster without shards demotes only
 * after a node has joined, and keeps three voters. */
static void check_demoted(struct sim *sim, const struct placement *next, raft_id store)
{
    bool is_new = !replace_is_demoted(sim->placement, store);
    sim->result->counters.demotions += is_new;
    if (!sim_is_sharded(sim)) {
        bool has_voted = sim->placement == NULL || placement_wants_vote(sim->placement, 0, store);
        if (has_voted && (!sim->replace.has_joiner || placement_voters_count(next) < 3))
            sim_fail(sim, "[145] placement %" PRIu64 " demotes a voter without a substitute",
                     next->epoch);
        return;
    }

    for (raft_group g = 1; g < sim->groups_count; g++) {
        /* A list that is nearly full must make way for further stand-ins. */
        if (sim->placement->tablets[g - 1].replicas_count + 3 > RAFT_MEMBERS_MAX) continue;
        if (placement_replica(sim->placement, g, store) == NULL) continue;
        if (placement_replica(next, g, store) != NULL) continue;
        sim_fail(sim, "[144] group %" PRIu32 ": the replica of a demoted member is given up", g);
    }
}

void replace_on_committed(struct sim *sim, const struct buf *entry, const struct placement *next)
{
    for (uint32_t i = 0; i < next->members_count; i++) {
        const struct store_id *id = &next->members[i].member.store_id;
        sim->replace.has_joiner |= placement_has_joined(next, id);
        if (replace_is_demoted(next, store_id_raft(id)))
            check_demoted(sim, next, store_id_raft(id));
    }

    if (sim->swarm.outages_count == 0) return;
    sim->replace.changed_ns = sim->now_ns;
    count_changes(sim, next);
    if (sim->replace.wrong_text[0] != '\0' &&
        hash_equal(sim->replace.wrong_hash, entry_hash(entry))) {
        sim_fail(sim, "%s", sim->replace.wrong_text);
    }
    uint32_t voters_count = 0;
    for (uint32_t i = 0; i < next->members_count; i++) {
        voters_count += !next->members[i].member.is_non_voting;
    }
    if (voters_count <= GROUP_0_VOTERS_MAX) return;
    sim_fail(sim, "[135] placement %" PRIu64 " has %u voters of group 0", next->epoch,
             voters_count);
}
