/* Tests placement_heal() against all short sequences of failures, returns, joins at new addresses,
 * removals and restarts.
 *
 * The test has its own model of the groups' voters, and finds the best tolerance by brute force.
 * `scripts/test 'healing-*'` runs longer sequences, through the variables HEAL_EVENTS,
 * HEAL_OVERLAPS and HEAL_NO_REMOVALS.
 */

#include <stdio.h>
#include <stdlib.h>
#include <xxhash.h>

#include "tests/lib/unit.h"
#include "trilith/placement/placement_change.h"
#include "trilith/placement/placement_heal.h"
#include "trilith/wire/formats.h"

#define NODES_MAX 9u
#define NO_ZONE '-'
#define STEPS_MAX 12u
#define ZONE_WEIGHT 100 /* the fault tolerance score for surviving the loss of any one zone */
#define SEEN_SLOTS (1u << 23)

/* The state of the modeled cluster. Sets of nodes are bit masks of positions in the member list. */
static struct world {
    struct placement placement;
    uint16_t voters[1 + TABLETS_COUNT]; /* the current voters of each Raft group */
    enum heal_state states[NODES_MAX];
    uint32_t joiners;                  /* the nodes that have joined, and have not failed since */
    uint32_t failed;                   /* the nodes that have failed since they were last trusted */
    uint32_t returners;                /* the nodes that have failed exactly once in that time */
    uint32_t sizes[1 + TABLETS_COUNT]; /* the most voters that each group is configured to have */
    char history[200];                 /* the simulated events, printed if the test fails */
} world;

static uint64_t *seen; /* a hash table of the states that were explored */
static uint64_t states_count;

#define CHECK(condition)                                                       \
    do {                                                                       \
        if (!(condition)) cr_assert_fail("%s: %s", world.history, #condition); \
    } while (0)

/* ---- a model of Raft groups and their fault tolerance ---- */

static int32_t count(uint32_t nodes)
{
    return __builtin_popcount(nodes);
}

static uint32_t position_of(raft_id store)
{
    return (uint32_t)(store >> RAFT_ID_REPLICA_BITS) - 1;
}

static uint32_t alive(void)
{
    uint32_t nodes = 0;
    for (uint32_t i = 0; i < world.placement.members_count; i++) {
        nodes |= (uint32_t)(world.states[i] >= HEAL_RECOVERING) << i;
    }
    return nodes;
}

/* Returns the members that are not being removed. A removed member keeps its place in the list. */
static uint32_t staying(void)
{
    uint32_t nodes = 0;
    for (uint32_t i = 0; i < world.placement.members_count; i++) {
        nodes |= (uint32_t)(world.placement.members[i].role == MEMBER_ACTIVE) << i;
    }
    return nodes;
}

static bool is_majority_alive(uint32_t voters)
{
    return 2 * count(voters & alive()) > count(voters);
}

static uint16_t wanted_voters(raft_group group)
{
    uint32_t nodes = 0;
    for (uint32_t i = 0; group == 0 && i < world.placement.members_count; i++) {
        nodes |= (uint32_t)placement_member_votes(&world.placement.members[i]) << i;
    }
    for (uint32_t i = 0; group > 0 && i < world.placement.tablets[group - 1].replicas_count; i++) {
        const struct tablet_replica *replica = &world.placement.tablets[group - 1].replicas[i];
        nodes |= (uint32_t)(replica->left == 0) << position_of(replica->store);
    }
    return (uint16_t)nodes;
}

/* Scores the fault tolerance of `voters`: the number of further node failures that they survive,
 * capped at that of a group of `size` nodes, plus ZONE_WEIGHT if they survive the loss of any
 * zone. */
static int32_t tolerance(uint32_t voters, uint32_t size)
{
    uint32_t working = voters & alive();
    int32_t can_lose = count(working) - (count(voters) / 2 + 1);
    int32_t zone_counts[26] = {};
    bool survives = can_lose >= 1;
    for (; working != 0; working &= working - 1) {
        char zone = world.placement.members[__builtin_ctz(working)].member.zone[0];
        if (zone != '\0' && ++zone_counts[zone - 'a'] > can_lose) survives = false;
    }
    return TL_MIN(can_lose, (int32_t)(size - 1) / 2) + (survives ? ZONE_WEIGHT : 0);
}

static uint32_t without_replicas(void)
{
    uint32_t nodes = staying();
    for (raft_group group = 1; group <= TABLETS_COUNT; group++)
        nodes &= ~(uint32_t)wanted_voters(group);
    return nodes;
}

static bool has_too_many(uint32_t voters, uint32_t idle)
{
    return count(voters) > 3 && 2 * count(voters & idle) >= count(voters);
}

/* Returns the best tolerance of a group in which the `idle` nodes are a minority. */
static int32_t best_tolerance(uint32_t size, uint32_t idle)
{
    int32_t best = 0;
    uint32_t nodes = alive() & staying();
    for (uint32_t voters = nodes; voters != 0; voters = (voters - 1) & nodes) {
        if (count(voters) > (int32_t)size || has_too_many(voters, idle)) continue;
        int32_t value = tolerance(voters, size);
        best = TL_MAX(best, value);
    }
    return best;
}

static bool is_up(const void *context, raft_id store)
{
    (void)context;
    return world.states[position_of(store)] >= HEAL_RECOVERING;
}

static bool has_quorum(const void *context, raft_group tablet)
{
    (void)context;
    return is_majority_alive(world.voters[tablet]);
}

static bool is_filled(const void *context, raft_group tablet, const struct tablet_replica *replica)
{
    (void)context;
    return (world.voters[tablet] >> position_of(replica->store) & 1) != 0;
}

static bool is_gone(const void *context, raft_group tablet, const struct tablet_replica *replica)
{
    return has_quorum(context, tablet) && !is_filled(context, tablet, replica);
}

static uint64_t free_bytes(const void *context, raft_id store)
{
    (void)context;
    (void)store;
    return UINT64_MAX;
}

static const struct plan_outlook plan = {.is_up = is_up,
                                         .has_quorum = has_quorum,
                                         .is_filled = is_filled,
                                         .free_bytes = free_bytes,
                                         .heals = true};

/* Simulates configuration changes: each Raft group with a quorum promotes its running learners, and
 * drops the voters that are no longer assigned to it once enough voters remain. */
static void complete_moves(void)
{
    for (raft_group group = 0; group <= TABLETS_COUNT; group++) {
        uint32_t voters = world.voters[group];
        uint32_t wanted = wanted_voters(group);
        uint32_t next = wanted & (voters | alive());
        if (count(next) < TL_MIN(count(wanted), count(voters))) next |= voters;
        if (is_majority_alive(voters) && is_majority_alive(next))
            world.voters[group] = (uint16_t)next;
    }
    (void)placement_forget(&world.placement, is_gone, NULL);
}

/* Calls placement_heal() once to reassign voters, and checks that no Raft group is left worse off.
 * Returns false if nothing was reassigned. */
static bool apply_step(void)
{
    if (!is_majority_alive(world.voters[0])) return false;
    struct heal_outlook outlook = {.plan = &plan,
                                   .moves_replicas = true,
                                   .demotes = true,
                                   .joiners = {{world.joiners}},
                                   .returners = {{world.returners}}};
    memcpy(outlook.states, world.states, sizeof world.states);
    uint16_t before[1 + TABLETS_COUNT];
    uint32_t shards[NODES_MAX];
    for (raft_group group = 0; group <= TABLETS_COUNT; group++)
        before[group] = wanted_voters(group);
    for (uint32_t i = 0; i < NODES_MAX; i++) shards[i] = world.placement.members[i].shard;
    struct heal_step step;
    if (!placement_heal(&world.placement, &outlook, &step)) return false;
    for (raft_group group = 0; group <= TABLETS_COUNT; group++) {
        uint32_t after = wanted_voters(group);
        if (after == before[group]) continue;
        CHECK(is_majority_alive(world.voters[group]) &&
              count(after) >= TL_MIN(3, count(before[group])));
        CHECK(tolerance(after, world.sizes[group]) >=
                  tolerance(before[group], world.sizes[group]) ||
              (group == 0 && has_too_many(before[0], without_replicas())));

        uint32_t added = after & ~(before[group] | world.joiners | world.voters[group]);
        added &= ~(world.returners & alive());
        for (; added != 0; added &= added - 1)
            CHECK(world.states[__builtin_ctz(added)] == HEAL_TRUSTED);
        /* A member of the shard that is only absent keeps its data, unless the zones improve. */
        for (uint32_t gone = before[group] & ~after; gone != 0 && group > 0; gone &= gone - 1) {
            const struct placement_member *member = &world.placement.members[__builtin_ctz(gone)];
            if (world.states[__builtin_ctz(gone)] != HEAL_ABSENT || member->member.zone[0] != '\0')
                continue;
            /* An idle member of a large shard may be the stand-in of a member that returns. */
            raft_id store = store_id_raft(&member->member.store_id);
            bool has_returner = (after & ~(uint32_t)before[group] & world.returners) != 0;
            if (has_returner && placement_replica(&world.placement, group, store)->joined != 0)
                continue;
            CHECK(member->is_demoted || member->shard != world.placement.tablets[group - 1].shard);
        }
    }
    for (uint32_t i = 0; i < world.placement.members_count; i++) {
        if (shards[i] != 0 && world.states[i] != HEAL_LOST)
            CHECK(world.placement.members[i].shard == shards[i]);
    }
    return true;
}

static void apply_steps(void)
{
    complete_moves();
    for (uint32_t i = 0; apply_step(); i++) {
        CHECK(i < STEPS_MAX);
        complete_moves();
    }
}

/* Moves all nodes in the health state `from` to `to`, and returns whether there were any. */
static bool change_states(enum heal_state from, enum heal_state to)
{
    bool is_changed = false;
    for (uint32_t i = 0; i < world.placement.members_count; i++) {
        is_changed |= world.states[i] == from;
        if (world.states[i] == from) world.states[i] = to;
    }
    return is_changed;
}

/* Checks that no group depends on each of its running voters while a healthy node is unused. */
static void check_votes_moved(void)
{
    uint32_t unused = without_replicas() & alive() & world.joiners;
    if (unused == 0 || !is_majority_alive(world.voters[0])) return;
    for (raft_group group = 0; group <= TABLETS_COUNT; group++) {
        uint32_t voters = world.voters[group];
        if (count(voters) < 3 || !is_majority_alive(voters) || (unused & ~voters) == 0) continue;
        CHECK(tolerance(voters, world.sizes[group]) >= 1);
    }
}

static void check_converged(void)
{
    if (is_majority_alive(world.voters[0]))
        CHECK(!has_too_many(wanted_voters(0), without_replicas()));
    int32_t best = 0;
    for (raft_group group = 0; group <= TABLETS_COUNT; group++) {
        if (!is_majority_alive(world.voters[0]) || !is_majority_alive(world.voters[group]))
            continue;
        uint32_t size = world.sizes[group];
        if (group <= 1 || size != world.sizes[group - 1] ||
            !is_majority_alive(world.voters[group - 1])) {
            best = best_tolerance(size, group == 0 ? without_replicas() : 0);
        }
        CHECK(tolerance(world.voters[group], size) >= best);
    }
}

/* ---- simulated failures, recoveries, joins, removals and restarts ---- */

static struct member make_member(uint32_t position, char zone)
{
    struct member member = {.zone = {zone == NO_ZONE ? '\0' : zone}};
    (void)snprintf(member.address, sizeof member.address, "n%u:1", position);
    (void)snprintf(member.peer_address, sizeof member.peer_address, "n%u:2", position);
    put_u32(member.store_id.bytes + RAFT_ID_REPLICA_BITS / 8, position + 1);
    return member;
}

/* Appends an event to the trace that is printed if the test fails. `subject` is the affected node's
 * digit, a zone's letter, or the null character. */
static void record(const char *event, char subject)
{
    size_t at = strlen(world.history);
    (void)snprintf(world.history + at, sizeof world.history - at, " %s%c", event, subject);
}

static void form(const char *zones, uint16_t shards_count)
{
    static struct genesis genesis;
    genesis = (struct genesis){.cluster_id = {{7}},
                               .groups_count = 1 + TABLETS_COUNT,
                               .members_count = (uint32_t)strlen(zones),
                               .shards_count = shards_count,
                               .formats = FORMATS_NEWEST};
    memset(&world, 0, sizeof world);
    for (uint32_t i = 0; zones[i] != '\0'; i++) genesis.members[i] = make_member(i, zones[i]);
    placement_plan_genesis(&genesis);
    placement_plan_first(&world.placement, &genesis);
    (void)change_states(HEAL_LOST, HEAL_TRUSTED);
    for (raft_group group = 0; group <= TABLETS_COUNT; group++) {
        uint32_t size = group == 0 ? GROUP_0_VOTERS_MAX : 0;
        for (uint32_t i = 0; group > 0 && zones[i] != '\0'; i++) {
            size += world.placement.members[i].shard == world.placement.tablets[group - 1].shard;
        }
        world.sizes[group] = TL_MIN(TL_MAX(size, 3u), TABLET_REPLICAS_MAX);
        world.voters[group] = wanted_voters(group);
    }
    record(zones, (char)('0' + shards_count));
}

static bool join(char zone)
{
    uint32_t position = world.placement.members_count;
    if (position == NODES_MAX || !is_majority_alive(world.voters[0])) return false;
    record("join-", zone);
    struct member member = make_member(position, zone);
    member.is_non_voting = placement_voters_count(&world.placement) >= GROUP_0_VOTERS_MAX;
    world.states[position] = HEAL_RECOVERING;
    CHECK(placement_add(&world.placement, &member) == PLACEMENT_CHANGED);
    world.joiners |= 1u << position;
    return plan_is_accepted(placement_plan_members(&world.placement, &plan));
}

/* Removes a member, unless the cluster would refuse that. */
static bool remove_member(uint32_t position)
{
    if ((staying() >> position & 1) == 0 || !is_majority_alive(world.voters[0])) return false;
    if (getenv("HEAL_NO_REMOVALS") != NULL) return false;
    record("remove-", (char)('0' + position));
    const char *address = world.placement.members[position].member.address;
    placement_plan_vacancy(&world.placement, address);
    return placement_remove(&world.placement, address) == PLACEMENT_CHANGED &&
           plan_is_accepted(placement_plan_members(&world.placement, &plan)) &&
           is_majority_alive(wanted_voters(0));
}

/* Simulates the node failure, recovery, cluster restart, removal or join that `number` selects.
 * Returns false if that event is impossible in the current state. */
static bool apply_event(uint32_t number, const char *joining_zones)
{
    if (number > 2 * NODES_MAX) return join(joining_zones[number - 2 * NODES_MAX - 1]);
    if (number > NODES_MAX) return remove_member(number - NODES_MAX - 1);
    if (number == NODES_MAX) {
        record("restart", '\0');
        (void)change_states(HEAL_TRUSTED, HEAL_RECOVERING);
        (void)change_states(HEAL_LOST, HEAL_FAULTY);
        (void)change_states(HEAL_ABSENT, HEAL_FAULTY);
        return true;
    }
    if ((staying() >> number & 1) == 0) return false;
    world.joiners &= ~(1u << number);
    bool dies = world.states[number] >= HEAL_RECOVERING;
    record(dies ? "die-" : "return-", (char)('0' + number));
    if (dies) {
        uint32_t node = 1u << number;
        world.returners = (world.returners & ~node) | (node & ~world.failed);
        world.failed |= node;
    }
    world.states[number] = dies ? HEAL_FAULTY : HEAL_RECOVERING;
    return true;
}

/* ---- exhaustive search over sequences of cluster events ---- */

/* Returns whether the search has already explored the current cluster state to at least this
 * depth. */
static bool is_explored(uint32_t events_count)
{
    uint32_t key[1 + TABLETS_COUNT + NODES_MAX] = {};
    for (raft_group group = 0; group <= TABLETS_COUNT; group++) {
        key[group] = (uint32_t)world.placement.vacancies[group] << 2 * NODES_MAX |
                     (uint32_t)wanted_voters(group) << NODES_MAX | world.voters[group];
    }
    for (uint32_t i = 0; i < world.placement.members_count; i++) {
        const struct placement_member *member = &world.placement.members[i];
        key[1 + TABLETS_COUNT + i] = (uint32_t)member->role << 26 | (world.joiners >> i & 1) << 25 |
                                     (uint32_t)member->is_demoted << 24 | member->shard << 16 |
                                     (uint32_t)member->member.zone[0] << 8 | (world.states[i] + 1);
    }
    uint64_t hash =
        XXH3_64bits_withSeed(key, sizeof key, world.failed << NODES_MAX | world.returners) >> 8;
    uint64_t *slot = &seen[hash % SEEN_SLOTS];
    if (*slot >> 8 == hash && (*slot & 0xff) >= events_count) return true;
    *slot = hash << 8 | events_count;
    return false;
}

/* Tries all sequences of `events_count` failures, recoveries, joins, removals and restarts. With
 * has_overlaps, events also occur before the cluster has finished reacting to the previous
 * event. */
static void explore(uint32_t events_count, const char *joining_zones, bool has_overlaps)
{
    if (events_count == 0 || is_explored(events_count)) return;
    struct world *start = malloc(sizeof *start);
    CHECK(start != NULL);
    *start = world;
    for (uint32_t number = 0; number <= 2 * NODES_MAX + strlen(joining_zones);
         number++, world = *start) {
        if (!apply_event(number, joining_zones)) continue;
        states_count++;
        apply_steps();
        if (has_overlaps) explore(events_count - 1, joining_zones, true);
        if (change_states(HEAL_FAULTY, HEAL_ABSENT)) {
            record("absent", '\0');
            apply_steps();
            check_votes_moved();
            if (has_overlaps) explore(events_count - 1, joining_zones, true);
        }
        (void)change_states(HEAL_RECOVERING, HEAL_TRUSTED);
        (void)change_states(HEAL_ABSENT, HEAL_LOST);
        world.failed &= ~alive();
        world.returners &= ~alive();
        record("due", '\0');
        bool has_step = apply_step();
        if (has_step && has_overlaps) explore(events_count - 1, joining_zones, true);
        record("done", '\0');
        if (has_step) apply_steps();
        check_converged();
        explore(events_count - 1, joining_zones, has_overlaps);
    }
    free(start);
}

/* Runs the exhaustive failure search on clusters of three to nine nodes, in which node i is in the
 * zone zones[i]. */
static void enumerate(const char *zones, const char *joining_zones)
{
    const char *events = getenv("HEAL_EVENTS");
    for (uint32_t nodes_count = 3; nodes_count <= NODES_MAX; nodes_count++) {
        char first[NODES_MAX + 1] = {};
        memcpy(first, zones, nodes_count);
        uint32_t events_count = nodes_count == 3 ? 4 : nodes_count <= 5 ? 3 : 2;
        events_count = UNIT_SIZE(events_count, events_count - 1);
        if (events != NULL) events_count = (uint32_t)strtoul(events, NULL, 10);
        for (uint16_t shards_count = 1; shards_count <= TL_MIN(nodes_count / 2, 3u);
             shards_count++) {
            seen = calloc(SEEN_SLOTS, sizeof *seen);
            CHECK(seen != NULL);
            form(first, shards_count);
            apply_steps();
            explore(events_count, joining_zones, getenv("HEAL_OVERLAPS") != NULL);
            free(seen);
        }
    }
    if (events != NULL) printf("%s: %llu states\n", zones, (unsigned long long)states_count);
}

Test(placement_heal, converges_without_zones)
{
    enumerate("---------", "-");
}

Test(placement_heal, converges_with_even_zones)
{
    enumerate("abcabcabc", "abc");
}

Test(placement_heal, converges_with_uneven_zones)
{
    enumerate("aabcaab-a", "ac");
}

Test(placement_heal, a_tablet_shrinks_when_the_only_target_of_its_move_is_lost)
{
    form("abcabc", 1);
    world.states[0] = world.states[3] = HEAL_LOST;
    CHECK(join('a'));
    complete_moves();
    world.states[6] = HEAL_TRUSTED;
    CHECK(apply_step());
    world.states[6] = HEAL_LOST;
    apply_steps();
    check_converged();
}
