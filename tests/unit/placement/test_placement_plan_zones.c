/* Tests of replica placement with zones and in large clusters: spreading over zones, choosing the
 * voters of the metadata Raft group, and replacing members. */

#include <stdio.h>

#include "tests/lib/unit.h"
#include "trilith/base/prng.h"
#include "trilith/placement/placement_change.h"
#include "trilith/placement/placement_heal.h"
#include "trilith/wire/formats.h"

#define NUMBERS_MAX 256u /* the limit on member numbers, which start at 1 */
#define NO_ZONE '-'      /* the character for a member without a zone; zones are single letters */
#define SMALL_MAX 10u    /* the largest cluster that the tests search exhaustively */

static struct placement placement;
static struct placement before;
static bool is_dead[NUMBERS_MAX];
static bool is_long_dead[NUMBERS_MAX];
static bool lacks_space[NUMBERS_MAX];
/* The disk space that must stay free on a member that takes over a failed member's replicas. */
static uint64_t reserve_bytes;
static uint32_t losses_counts[NUMBERS_MAX];
static struct heal_step last_step;
static raft_group stuck_tablet;
static bool is_copy_slow; /* whether to simulate new replicas that never receive their data */
static uint32_t seed;

#define CHECK(condition)                                                   \
    do {                                                                   \
        if (!(condition)) cr_assert_fail("seed %u: %s", seed, #condition); \
    } while (0)

static raft_id store_of(uint32_t number)
{
    return (raft_id)number << RAFT_ID_REPLICA_BITS;
}

static raft_id store_at(uint32_t i)
{
    return store_id_raft(&placement.members[i].member.store_id);
}

static struct member make_member(uint32_t number, char zone)
{
    struct member member = {.zone = {zone == NO_ZONE ? '\0' : zone}};
    (void)snprintf(member.address, sizeof member.address, "n%u:1", number);
    (void)snprintf(member.peer_address, sizeof member.peer_address, "n%u:2", number);
    put_u32(member.store_id.bytes + RAFT_ID_REPLICA_BITS / 8, number);
    return member;
}

static bool is_up(const void *context, raft_id store)
{
    (void)context;
    return !is_dead[store >> RAFT_ID_REPLICA_BITS];
}

static bool has_quorum(const void *context, raft_group tablet)
{
    (void)context;
    return tablet != stuck_tablet;
}

static bool always(const void *context, raft_group tablet, const struct tablet_replica *replica)
{
    (void)context;
    (void)tablet;
    (void)replica;
    return true;
}

static bool is_filled(const void *context, raft_group tablet, const struct tablet_replica *replica)
{
    (void)context;
    (void)tablet;
    return !is_copy_slow || replica->joined == 0;
}

static uint64_t free_bytes(const void *context, raft_id store)
{
    (void)context;
    return lacks_space[store >> RAFT_ID_REPLICA_BITS] ? 0 : UINT64_MAX;
}

static struct plan_outlook outlook = {
    .is_up = is_up, .has_quorum = has_quorum, .is_filled = is_filled, .free_bytes = free_bytes};

/* Forms a cluster that has a member for each letter of `zones`. */
static void form(const char *zones, uint32_t shards_count, uint32_t replicas_count)
{
    static struct genesis genesis;
    genesis = (struct genesis){
        .cluster_id = {{7}},
        .groups_count = shards_count + replicas_count > 0 ? 1 + TABLETS_COUNT : 2,
        .members_count = (uint32_t)strlen(zones),
        .shards_count = (uint16_t)shards_count,
        .replicas_count = (uint16_t)replicas_count,
        .formats = FORMATS_OLDEST,
    };
    for (uint32_t i = 0; zones[i] != '\0'; i++) genesis.members[i] = make_member(i + 1, zones[i]);
    memset(is_dead, 0, sizeof is_dead);
    placement_plan_genesis(&genesis);
    CHECK(genesis_is_valid(&genesis));
    placement_plan_first(&placement, &genesis);
}

static void settle(void)
{
    (void)placement_forget(&placement, always, NULL);
    for (uint32_t i = placement.members_count; i-- > 0;) {
        if (placement.members[i].role != MEMBER_LEAVING) continue;
        CHECK(placement_settle(&placement, store_at(i)) == PLACEMENT_CHANGED);
    }
}

static enum plan_verdict join(uint32_t number, char zone)
{
    struct member member = make_member(number, zone);
    member.is_non_voting = true;
    if (placement_add(&placement, &member) != PLACEMENT_CHANGED) return PLAN_UNKNOWN_MEMBER;
    return placement_plan_members(&placement, &outlook).verdict;
}

static enum plan_verdict reshard(uint32_t shards_count)
{
    return placement_plan_reshard(&placement, shards_count, &outlook).verdict;
}

static enum plan_verdict apply_step(bool moves_replicas)
{
    struct heal_outlook input = {.plan = &outlook, .moves_replicas = moves_replicas};
    for (uint32_t i = 0; i < placement.members_count; i++) {
        raft_id number = store_at(i) >> RAFT_ID_REPLICA_BITS;
        input.states[i] = is_long_dead[number] ? HEAL_LOST : HEAL_FAULTY;
        if (!is_dead[number]) input.states[i] = HEAL_TRUSTED;
        input.losses_counts[i] = losses_counts[number];
        input.reserve_bytes[i] = reserve_bytes;
    }
    return placement_heal(&placement, &input, &last_step) ? PLAN_CHANGED : PLAN_SAME;
}

static enum plan_verdict heal(void)
{
    return apply_step(true);
}

static enum plan_verdict replace(uint32_t number)
{
    is_dead[number] = is_long_dead[number] = true;
    return heal();
}

static enum plan_verdict plan_voters(void)
{
    return apply_step(false);
}

static bool votes(const struct placement *in, raft_group group, uint32_t i)
{
    if (group == 0) return placement_member_votes(&in->members[i]);
    const struct tablet_replica *replica =
        placement_replica(in, group, store_id_raft(&in->members[i].member.store_id));
    return replica != NULL && replica->left == 0;
}

/* Returns the zones of the group's voters, in the order of the members. */
static const char *zones_of(const struct placement *in, raft_group group)
{
    static char zones[RAFT_MEMBERS_MAX + 1];
    uint32_t count = 0;
    for (uint32_t i = 0; i < in->members_count; i++) {
        char zone = in->members[i].member.zone[0];
        if (votes(in, group, i)) zones[count++] = zone == '\0' ? NO_ZONE : zone;
    }
    zones[count] = '\0';
    return zones;
}

/* Returns whether a majority of a group with these zones remains after the loss of any zone. */
static bool survives(const char *zones)
{
    size_t size = strlen(zones);
    for (size_t lost = 0; lost < size; lost++) {
        size_t rest = 0;
        for (size_t i = 0; i < size; i++) {
            rest += i != lost && (zones[i] == NO_ZONE || zones[i] != zones[lost]);
        }
        if (rest <= size / 2) return false;
    }
    return size > 0;
}

/* Returns the number of zones that have a member that is up. */
static uint32_t count_zones_up(void)
{
    bool is_seen[128] = {};
    uint32_t count = 0;
    for (uint32_t i = 0; i < placement.members_count; i++) {
        if (placement.members[i].role != MEMBER_ACTIVE || !is_up(NULL, store_at(i))) continue;
        uint8_t zone = (uint8_t)placement.members[i].member.zone[0];
        count += zone == '\0' || !is_seen[zone];
        is_seen[zone] = true;
    }
    return count;
}

static uint32_t count_shards(void)
{
    return (uint32_t)__builtin_popcount(placement.shards);
}

static bool is_safe(void)
{
    return !placement_predict(&placement, (struct member_set){}).depends_on_zone;
}

/* Fills `zones` with `count` random zones of uneven sizes. */
static void random_zones(struct prng *prng, char *zones, uint32_t count)
{
    uint64_t zones_count = prng_between(prng, 1, prng_chance(prng, 800000) ? 5 : 26);
    bool has_plain = prng_chance(prng, 200000);
    for (uint32_t i = 0; i < count; i++) {
        uint64_t zone = prng_below(prng, zones_count);
        if (prng_chance(prng, 300000)) zone /= 2;
        zones[i] = has_plain && zone == 1 ? NO_ZONE : (char)('a' + zone);
    }
    zones[count] = '\0';
}

/* ---- comparing the replica planner with an exhaustive search ---- */

/* Returns the size of the largest group of at most seven members that keeps a majority after the
 * loss of any zone, or 0 if there is no such group. */
static size_t search_group(const char *zones)
{
    size_t largest = 0;
    for (uint32_t subset = 1; subset < 1u << strlen(zones); subset++) {
        char group[SMALL_MAX + 1] = {};
        size_t size = 0;
        for (uint32_t i = 0; zones[i] != '\0'; i++) {
            if ((subset >> i & 1) != 0) group[size++] = zones[i];
        }
        if (size > largest && size <= GROUP_0_VOTERS_MAX && survives(group)) largest = size;
    }
    return largest;
}

/* Returns whether the members can be divided among the shards so that no shard needs a replica
 * outside itself. `shards` holds the zones of the members assigned so far. */
static bool search_division(const char *zones, char shards[][SMALL_MAX + 1], const size_t *sizes)
{
    if (*zones == '\0') return true;
    for (uint32_t shard = 0; sizes[shard] > 0; shard++) {
        size_t size = strlen(shards[shard]);
        if (size == sizes[shard]) continue;
        shards[shard][size] = *zones;
        bool is_found = (size + 1 < sizes[shard] || search_group(shards[shard]) > 0) &&
                        search_division(zones + 1, shards, sizes);
        shards[shard][size] = '\0';
        if (is_found) return true;
    }
    return false;
}

static bool has_guests(void)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        for (uint32_t i = 0; i < placement.members_count; i++) {
            bool is_own = placement.members[i].shard == placement.tablets[tablet - 1].shard;
            if (!is_own && votes(&placement, tablet, i)) return true;
        }
    }
    return false;
}

Test(placement_zones, small_clusters_match_an_exhaustive_search)
{
    for (seed = 1; seed <= 1000; seed++) {
        struct prng prng;
        prng_init(&prng, seed);
        char zones[SMALL_MAX + 1];
        uint32_t count = (uint32_t)prng_between(&prng, 2, SMALL_MAX);
        random_zones(&prng, zones, count);
        form(zones, (uint32_t)prng_between(&prng, 1, count / 2), 0);
        size_t largest = search_group(zones);
        CHECK((largest > 0) == (count_zones_up() >= 3));
        CHECK(is_safe() == (largest > 0));
        for (raft_group group = 0; group <= TABLETS_COUNT; group++) {
            CHECK(survives(zones_of(&placement, group)) == (largest > 0));
        }
        CHECK(strlen(zones_of(&placement, 0)) == (largest > 0 ? largest : TL_MIN(count, 7)));
        size_t sizes[SMALL_MAX] = {};
        char shards[SMALL_MAX][SMALL_MAX + 1] = {};
        for (uint32_t i = 0; i < count; i++) sizes[placement.members[i].shard - 1]++;
        if (largest > 0) CHECK(has_guests() == !search_division(zones, shards, sizes));
        CHECK(reshard(count_shards()) == PLAN_SAME);
    }
}

/* The first placement is not stored: every version derives it from the genesis, and must agree. */
Test(placement_zones, the_first_placements_never_change)
{
    uint64_t sum = 0;
    for (seed = 1; seed <= 3000; seed++) {
        struct prng prng;
        prng_init(&prng, seed);
        char zones[31];
        uint32_t count = (uint32_t)prng_between(&prng, 2, sizeof zones - 1);
        random_zones(&prng, zones, count);
        uint32_t number = (uint32_t)prng_between(&prng, 1, TL_MIN(count / 2, TABLET_REPLICAS_MAX));
        form(zones, seed % 2 * number, (1 - seed % 2) * number);
        placement.genesis.formats = 6; /* The expected sum includes this byte. */
        struct buf *encoded = placement_encode(&placement);
        for (size_t i = 0; i < encoded->count; i++) sum = sum * 31 + encoded->data[i];
        buf_release(encoded);
    }
    cr_assert_eq(sum, UINT64_C(18385210733450963838));
}

/* ---- random sequences of membership changes ---- */

/* Checks that the last automatic reassignment has given new replicas only to members that are
 * up. */
static void check_step(void)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        for (uint32_t i = 0; i < placement.members_count; i++) {
            if (votes(&placement, tablet, i) && !votes(&before, tablet, i))
                CHECK(is_up(NULL, store_at(i)));
        }
    }
}

static bool has_voters_up(const struct placement *in)
{
    uint32_t up_count = 0;
    for (uint32_t i = 0; i < in->members_count; i++) {
        const struct placement_member *member = &in->members[i];
        up_count +=
            placement_member_votes(member) && is_up(NULL, store_id_raft(&member->member.store_id));
    }
    return 2 * up_count > placement_voters_count(in);
}

static void check_voters(void)
{
    before = placement;
    (void)plan_voters();
    CHECK(plan_voters() == PLAN_SAME);
    CHECK(strlen(zones_of(&placement, 0)) <= GROUP_0_VOTERS_MAX);
    if (has_voters_up(&before)) CHECK(has_voters_up(&placement));
    if (survives(zones_of(&before, 0))) CHECK(survives(zones_of(&placement, 0)));
    for (uint32_t i = 0; i < placement.members_count; i++) {
        if (votes(&placement, 0, i) && !votes(&before, 0, i)) CHECK(is_up(NULL, store_at(i)));
    }
}

/* Makes a random change to the cluster. Returns true if the change has recomputed the replicas of
 * all tablets. */
static bool change_randomly(struct prng *prng, uint32_t number, char zone)
{
    uint32_t at = (uint32_t)prng_below(prng, placement.members_count);
    uint32_t chosen = (uint32_t)(store_at(at) >> RAFT_ID_REPLICA_BITS);
    const char *address = placement.members[at].member.address;
    uint32_t shard = (uint32_t)prng_between(prng, 1, TL_MIN(placement.members_count / 2 + 1, 25));
    enum plan_verdict verdict = PLAN_UNKNOWN_MEMBER;
    before = placement;
    switch (prng_below(prng, 9)) {
    case 0:
        verdict = join(number, zone);
        break;
    case 1:
        if (placement_remove(&placement, address) != PLACEMENT_CHANGED) break;
        verdict = placement_plan_members(&placement, &outlook).verdict;
        break;
    case 2:
        verdict = reshard(shard);
        if (verdict == PLAN_CHANGED) CHECK(reshard(shard) == PLAN_SAME);
        break;
    case 3:
        verdict = placement_plan_assign(&placement, address, shard, &outlook).verdict;
        if (verdict == PLAN_SAME) return false;
        break;
    case 4:
        if (placement.genesis.shards_count > 0 && replace(chosen) == PLAN_CHANGED) check_step();
        return false;
    case 5:
        if (placement.genesis.shards_count > 0 && heal() == PLAN_CHANGED) check_step();
        return false;
    case 6:
        is_dead[chosen] = !is_dead[chosen];
        is_long_dead[chosen] = prng_chance(prng, 500000);
        return false;
    case 7:
        placement.members[at].member.zone[0] = zone == NO_ZONE ? '\0' : zone;
        return false;
    default:
        memset(is_dead, 0, sizeof is_dead);
        settle();
        return false;
    }
    if (verdict == PLAN_CHANGED || verdict == PLAN_SAME) return true;
    placement = before;
    return false;
}

Test(placement_zones, every_plan_survives_the_loss_of_a_zone_if_possible)
{
    const uint32_t steps_count = 25;
    for (seed = 1; seed <= UNIT_SIZE(300, 60); seed++) {
        struct prng prng;
        prng_init(&prng, seed);
        char zones[NUMBERS_MAX];
        uint32_t count = (uint32_t)prng_between(&prng, 3, seed % 6 == 0 ? SHARDED_MEMBERS_MAX : 16);
        random_zones(&prng, zones, count + steps_count);
        const char *later_zones = zones + count + 1;
        zones[count] = '\0';
        uint32_t shards_count = (uint32_t)prng_between(&prng, 1, TL_MIN(count / 2, TABLETS_COUNT));
        uint32_t replicas_count = seed % 5 == 0 ? (uint32_t)prng_between(&prng, 2, 7) : 0;
        form(zones, replicas_count > 0 ? 0 : shards_count, replicas_count);
        CHECK(is_safe() == (count_zones_up() >= 3));
        for (uint32_t step = 1; step < steps_count; step++) {
            bool is_planned = change_randomly(&prng, count + step, later_zones[step - 1]);
            for (raft_group tablet = 1; is_planned && tablet <= TABLETS_COUNT; tablet++) {
                CHECK(survives(zones_of(&placement, tablet)) || count_zones_up() < 3);
            }
            check_voters();
            if (memchr(is_dead, true, sizeof is_dead) != NULL) continue;
            CHECK(survives(zones_of(&placement, 0)) == (count_zones_up() >= 3));
        }
    }
}

/* ---- hand-written examples of replica placement across zones ---- */

Test(placement_zones, a_view_that_is_sorted_by_zone_is_mixed_and_leaders_take_turns)
{
    form("aaabbbccc", 3, 0);
    cr_assert(is_safe() && !has_guests());
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        raft_id leader = placement_preferred_leader(&placement, tablet)->store;
        cr_assert_eq(placement_find(&placement, leader)->member.zone[0],
                     "abc"[placement.tablets[tablet - 1].shard - 1]);
    }
}

Test(placement_zones, reshard_repairs_the_spread_after_members_get_zones)
{
    for (uint32_t replicas_count = 0; replicas_count <= 3; replicas_count += 3) {
        form("---------", 3 - replicas_count, replicas_count);
        cr_assert(!placement_has_zones(&placement));
        for (uint32_t i = 0; i < 9; i++) placement.members[i].member.zone[0] = "abc"[i / 3];
        cr_assert_not(is_safe());
        cr_assert_eq(reshard(3), PLAN_CHANGED);
        cr_assert(placement_has_zones(&placement) && is_safe() && !has_guests());
        cr_assert_eq(reshard(3), PLAN_SAME);
    }
}

Test(placement_zones, a_cluster_without_shards_is_judged_by_its_voters)
{
    form("aabc", 0, 0);
    cr_assert(!is_safe());
    placement.members[0].member.is_non_voting = true;
    cr_assert(is_safe());
}

Test(placement_zones, with_two_zones_each_tablet_is_in_both)
{
    form("aaaaab", 2, 0);
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        cr_assert_str_eq(zones_of(&placement, tablet), "aab");
    }
}

Test(placement_zones, a_plan_does_not_abandon_a_zone_that_is_down)
{
    form("aaabbc", 2, 0);
    is_dead[6] = true;
    cr_assert_eq(join(7, 'a'), PLAN_SAME);
    cr_assert(is_safe());
}

Test(placement_zones, a_join_keeps_replicas_that_only_the_planning_node_cannot_reach)
{
    form("abcababcab", 2, 0);
    before = placement;
    for (uint32_t i = 0; i < placement.members_count; i++) {
        /* Make members of shard 1 unreachable only for the node that plans replica moves. They must
         * keep their replicas. */
        is_dead[i + 1] = placement.members[i].shard == 1 && i > 0;
    }
    (void)join(11, 'c');
    cr_assert_eq(placement.members_count, 11);
    for (raft_group group = 1; group <= TABLETS_COUNT; group++) {
        for (uint32_t i = 0; i < before.members_count; i++) {
            cr_assert(!votes(&before, group, i) || votes(&placement, group, i));
        }
    }
}

Test(placement_zones, limits_are_refused_or_leave_members_without_a_shard)
{
    char zones[SHARDED_MEMBERS_MAX + 1] = {};
    for (uint32_t i = 0; i < SHARDED_MEMBERS_MAX; i++) zones[i] = "abc"[i / 43];
    form(zones, 0, 3);
    cr_assert(count_shards() == TABLETS_COUNT && is_safe() && !has_guests());
    struct member member = make_member(SHARDED_MEMBERS_MAX + 1, 'a');
    member.is_non_voting = true;
    cr_assert_eq(placement_add(&placement, &member), PLACEMENT_FULL);
    struct member disk = placement.members[2].member;
    disk.store_id = member.store_id;
    cr_assert_eq(placement_add(&placement, &disk), PLACEMENT_CHANGED, "a new disk");
    form(zones, TABLETS_COUNT, 0);
    cr_assert_eq(reshard(TABLETS_COUNT + 1), PLAN_MANY_SHARDS);
    placement.genesis.shards_count = TABLETS_COUNT + 1;
    cr_assert(!genesis_is_valid(&placement.genesis));
    /* Replace members until a tablet's replica list is full. A replaced replica stays listed until
     * its data has moved. */
    form("------------------------", 1, 0);
    uint32_t moves_count = RAFT_MEMBERS_MAX - TABLET_REPLICAS_MAX;
    for (uint32_t number = 1; number <= moves_count; number++) {
        cr_assert_eq(replace(number), PLAN_CHANGED);
    }
    replace(moves_count + 1);
    cr_assert_eq(last_step.obstacle, HEAL_MOVING);
    cr_assert_eq(reshard(1), PLAN_MOVES_PENDING);
    settle();
    cr_assert_eq(replace(moves_count + 1), PLAN_CHANGED);
}

Test(placement_zones, a_lost_voter_is_exchanged_unless_a_zone_would_become_critical)
{
    form("---------", 3, 0);
    is_dead[2] = true;
    cr_assert_eq(plan_voters(), PLAN_SAME);
    is_long_dead[2] = true;
    cr_assert_eq(plan_voters(), PLAN_CHANGED);
    cr_assert(!votes(&placement, 0, 1) && votes(&placement, 0, 7));
    form("aaaabbbbc", 3, 0);
    is_dead[9] = is_long_dead[9] = true;
    cr_assert_eq(plan_voters(), PLAN_SAME);
    cr_assert_str_eq(zones_of(&placement, 0), "aaabbbc");
}

Test(placement_zones, voters_change_only_with_a_quorum)
{
    form("------", 2, 0);
    for (uint32_t i = 0; i < 6; i++) placement.members[i].member.zone[0] = "aaaabc"[i];
    is_dead[5] = is_dead[6] = true;
    cr_assert_eq(plan_voters(), PLAN_SAME);
    is_dead[6] = false;
    cr_assert_eq(plan_voters(), PLAN_SAME, "three voters, one of them down, would tolerate less");
    is_dead[5] = false;
    cr_assert_eq(plan_voters(), PLAN_CHANGED);
    cr_assert_str_eq(zones_of(&placement, 0), "abc");
}

Test(placement_zones, a_spare_of_the_same_zone_replaces_a_dead_member)
{
    form("abcabc", 2, 0);
    cr_assert(join(7, 'd') <= PLAN_SAME && join(8, 'a') <= PLAN_SAME && join(9, 'b') <= PLAN_SAME);
    cr_assert_eq(heal(), PLAN_SAME);
    cr_assert_eq(replace(2), PLAN_CHANGED);
    cr_assert(placement.members[8].shard == 1 && is_safe() && !has_guests());
    cr_assert_eq(replace(2), PLAN_SAME);
    cr_assert_eq(replace(3), PLAN_CHANGED);
    cr_assert(placement.members[6].shard == 1 && is_safe() && !has_guests());
}

Test(placement_zones, guests_stand_in_until_the_dead_member_returns)
{
    form("abcabc", 2, 0);
    cr_assert(join(7, 'a') <= PLAN_SAME);
    cr_assert_eq(replace(3), PLAN_CHANGED);
    cr_assert(is_safe() && has_guests() && placement.vacancies[1] == 1);
    is_dead[3] = false;
    cr_assert(placement.members[2].is_replaced);
    cr_assert_eq(heal(), PLAN_CHANGED);
    cr_assert_not(placement.members[2].is_replaced);
    cr_assert(placement.members[2].shard == 1 && !has_guests() && placement.vacancies[1] == 0);
}

Test(placement_zones, later_plans_keep_the_guests_of_a_large_shard)
{
    outlook.heals = true;
    form("----------", 2, 0);
    cr_assert_eq(replace(1), PLAN_CHANGED);
    cr_assert_eq(join(11, NO_ZONE), PLAN_SAME);
    cr_assert_str_eq(zones_of(&placement, 1), "-----");
    cr_assert_eq(heal(), PLAN_CHANGED);
    cr_assert(!has_guests());
}

Test(placement_zones, a_blocked_replacement_names_its_obstacle)
{
    form("---", 1, 0);
    cr_assert(replace(1) == PLAN_SAME && last_step.obstacle == HEAL_NO_MEMBER);
    form("------", 2, 0);
    before = placement;
    lacks_space[4] = lacks_space[5] = lacks_space[6] = true;
    replace(1);
    cr_assert(last_step.obstacle == HEAL_NO_SPACE && last_step.blocked_member == 0);
    cr_assert_arr_eq(before.tablets, placement.tablets, sizeof placement.tablets);
    lacks_space[6] = false;
    stuck_tablet = 12;
    cr_assert(heal() == PLAN_CHANGED && last_step.obstacle == HEAL_NO_QUORUM);
    cr_assert(votes(&placement, 12, 0) && !votes(&placement, 11, 0));
    stuck_tablet = 13;
    cr_assert(heal() == PLAN_CHANGED && last_step.obstacle == HEAL_NO_OBSTACLE);
}

Test(placement_zones, a_tablet_waits_for_its_previous_move)
{
    form("----------", 2, 0);
    is_copy_slow = true;
    cr_assert_eq(replace(1), PLAN_CHANGED);
    replace(2);
    cr_assert(last_step.obstacle == HEAL_MOVING && votes(&placement, 1, 1));
}

Test(placement_zones, guests_do_not_use_the_reserve_of_a_disk)
{
    form("------", 2, 0);
    reserve_bytes = UINT64_MAX;
    replace(1);
    cr_assert(last_step.obstacle == HEAL_NO_SPACE && !has_guests());
}

Test(placement_zones, a_spare_that_was_lost_before_is_tried_last)
{
    form("abc", 1, 0);
    cr_assert(join(4, 'a') <= PLAN_SAME && join(5, 'd') <= PLAN_SAME);
    losses_counts[4] = 1;
    cr_assert_eq(replace(1), PLAN_CHANGED);
    cr_assert_str_eq(zones_of(&placement, 1), "bcd");
}

Test(placement_zones, a_join_keeps_the_guests_that_have_raised_the_tolerance)
{
    form("aaabc", 1, 0);
    cr_assert(join(6, 'b') <= PLAN_SAME && heal() == PLAN_CHANGED);
    cr_assert_str_eq(zones_of(&placement, 1), "aabcb");
    cr_assert(join(7, 'a') <= PLAN_SAME);
    cr_assert_str_eq(zones_of(&placement, 1), "aabcb");
}

static bool is_not(const void *context, raft_id id)
{
    return id != *(const raft_id *)context;
}

Test(placement_zones, a_tablet_in_three_zones_grows_by_two_voters_at_once)
{
    form("abcab", 1, 0);
    const struct raft_conf conf = {.voters_count = 3,
                                   .voters = {store_of(1), store_of(2), store_of(3)},
                                   .learners_count = 2,
                                   .learners = {store_of(4), store_of(5)}};
    raft_id lagging = store_of(5);
    const struct placement_outlook leader = {
        .group = 1, .conf = &conf, .is_ready = is_not, .context = &lagging};
    struct raft_conf target;
    cr_assert_not(placement_follow_tablet(&placement, &leader, &target));
    lagging = RAFT_ID_NONE;
    cr_assert(placement_follow_tablet(&placement, &leader, &target) && target.voters_count == 5);
}
