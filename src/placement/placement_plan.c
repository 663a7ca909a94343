/* placement_plan.c - divides the members into shards, and assigns the tablets to the shards and
 * their replicas to members.
 *
 * The assignment is computed in a struct plan. It is copied into the placement only when it is
 * complete and can be executed.
 *
 * Invariants, checked by plan_check() when the members are divided and when the plan is complete:
 *   1. only active members count as up or belong to a shard.
 *   2. an unused shard number has no members.
 */

#include "trilith/placement/placement_plan.h"

#include "trilith/placement/placement_change.h"
#include "plan.h"

/* The minimum number of running members in a shard. */
#define SHARD_MEMBERS_MIN 2u

/* ---- sets ---- */

/* Returns the first `count` members of the set. */
static struct member_set set_first(struct member_set set, uint32_t count)
{
    struct member_set first = {};
    MEMBER_SET_FOR_EACH (member, set) {
        if (count-- == 0) break;
        member_set_add(&first, member);
    }
    return first;
}

/* Returns the members that are in both sets, or the first set if there are none. */
static struct member_set set_prefer(struct member_set set, struct member_set preferred)
{
    struct member_set both = member_set_both(set, preferred);
    return member_set_is_empty(both) ? set : both;
}

/* Returns the members of the set that are not in `avoided`, or the whole set if there are none. */
static struct member_set set_avoid(struct member_set set, struct member_set avoided)
{
    return set_prefer(set, member_set_minus(set, avoided));
}

/* Returns the member of the set that has the fewest replicas, or the most if has_most is true. The
 * first member wins a tie. Returns MEMBER_NONE if the set is empty. */
static uint32_t pick_by_load(const struct plan *plan, struct member_set set, bool has_most)
{
    const uint32_t *loads = plan->loads;
    uint32_t picked = MEMBER_NONE;
    MEMBER_SET_FOR_EACH (i, set) {
        bool is_better = picked == MEMBER_NONE ||
                         (has_most ? loads[i] > loads[picked] : loads[i] < loads[picked]);
        if (is_better) picked = i;
    }
    return picked;
}

static uint32_t count_up(const struct plan *plan, struct member_set set)
{
    return member_set_count(member_set_both(set, plan->up));
}

/* ---- space ---- */

/* Returns the disk space that a member needs to receive snapshots of the tablets in the bit mask.
 * While it is being received, a snapshot needs SNAPSHOT_SPACE_FACTOR times its size. In the worst
 * case the largest snapshot arrives last, when all others are on disk. */
static uint64_t bytes_to_receive(const uint64_t tablet_bytes[TABLETS_COUNT], uint32_t tablets)
{
    uint64_t sum = 0;
    uint64_t largest = 0;
    for (; tablets != 0; tablets &= tablets - 1) {
        uint64_t bytes = tablet_bytes[__builtin_ctz(tablets)];
        sum += bytes;
        largest = TL_MAX(largest, bytes);
    }
    return sum + (SNAPSHOT_SPACE_FACTOR - 1) * largest;
}

struct member_set plan_find_space(const struct plan *plan, uint32_t tablets, bool counts_planned)
{
    uint32_t lacking[CLUSTER_MEMBERS_MAX] = {};
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        bool is_asked = (tablets >> i & 1) != 0;
        if (!is_asked && !counts_planned) continue;
        struct member_set receivers =
            member_set_minus(is_asked ? plan->members : plan->replicas[i], plan->filled[i]);
        MEMBER_SET_FOR_EACH (member, receivers) lacking[member] |= 1u << i;
    }
    struct member_set found = {};
    MEMBER_SET_FOR_EACH (member, plan->members) {
        if ((lacking[member] & tablets) == 0 ||
            bytes_to_receive(plan->tablet_bytes, lacking[member]) < plan->spare_bytes[member]) {
            member_set_add(&found, member);
        }
    }
    return found;
}

/* ---- shards ---- */

static bool has_shard(const struct plan *plan, uint32_t shard)
{
    return shard <= TABLETS_COUNT && (plan->shards >> shard & 1) != 0;
}

static void add_shard(struct plan *plan)
{
    uint32_t shard = 1;
    while (has_shard(plan, shard)) shard++;
    TL_ASSERT(shard <= TABLETS_COUNT);
    plan->shards |= 1u << shard;
}

static void remove_shard(struct plan *plan, uint32_t shard)
{
    TL_ASSERT(shard >= 1 && shard <= TABLETS_COUNT);
    plan->shards &= ~(1u << shard);
    plan->own[shard] = (struct member_set){};
}

static uint32_t count_shards(const struct plan *plan)
{
    return (uint32_t)__builtin_popcount(plan->shards);
}

static uint32_t size_of(const struct plan *plan, uint32_t shard)
{
    return member_set_count(plan->own[shard]);
}

uint32_t plan_tablets_of(const struct plan *plan, uint32_t shard)
{
    uint32_t tablets = 0;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++)
        tablets |= (uint32_t)(plan->tablets[i] == shard) << i;
    return tablets;
}

uint32_t plan_replicas_max(const struct plan *plan, uint32_t shard)
{
    uint32_t size = size_of(plan, shard) + plan->vacancies[shard];
    return TL_MIN(TL_MAX(size, REPLICAS_UP_MIN), TABLET_REPLICAS_MAX);
}

struct member_set plan_holders(const struct plan *plan, uint32_t tablets)
{
    struct member_set holders = {};
    for (; tablets != 0; tablets &= tablets - 1) {
        holders = member_set_union(holders, plan->replicas[__builtin_ctz(tablets)]);
    }
    return holders;
}

static bool has_stuck_tablet(const struct plan *plan, uint32_t shard)
{
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (plan->tablets[i] == shard && plan->is_stuck[i]) return true;
    }
    return false;
}

/* Returns the shard with the fewest members; the highest number wins a tie. */
static uint32_t smallest_shard(const struct plan *plan)
{
    uint32_t smallest = 0;
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        if (!has_shard(plan, shard)) continue;
        if (smallest == 0 || size_of(plan, shard) <= size_of(plan, smallest)) smallest = shard;
    }
    TL_ASSERT(smallest != 0);
    return smallest;
}

struct member_set plan_unassigned(const struct plan *plan)
{
    struct member_set rest = plan->members;
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        rest = member_set_minus(rest, plan->own[shard]);
    }
    return rest;
}

/* Returns the position of a shard when the shards are sorted by decreasing size, and then by
 * number. */
static uint32_t rank_of(const struct plan *plan, uint32_t shard)
{
    TL_ASSERT(has_shard(plan, shard));
    uint32_t rank = 0;
    uint32_t size = size_of(plan, shard);
    for (uint32_t other = 1; other <= TABLETS_COUNT; other++) {
        if (!has_shard(plan, other)) continue;
        uint32_t other_size = size_of(plan, other);
        rank += other_size > size || (other_size == size && other < shard);
    }
    return rank;
}

static void plan_check(const struct plan *plan)
{
    TL_ASSERT(member_set_is_empty(member_set_minus(plan->up, plan->members))); /* (1) */
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        TL_ASSERT(member_set_is_empty(member_set_minus(plan->own[shard], plan->members))); /* (1) */
        if (!has_shard(plan, shard)) TL_ASSERT(member_set_is_empty(plan->own[shard]));     /* (2) */
    }
}

/* Moves members from *spare to the shard until the shard has `size` members. */
static void grow_shard(struct plan *plan, uint32_t shard, uint32_t size, struct member_set *spare)
{
    struct member_set added = set_first(*spare, size - size_of(plan, shard));
    plan->own[shard] = member_set_union(plan->own[shard], added);
    *spare = member_set_minus(*spare, added);
}

/* Improves the spread of the shards over the zones. Members stay where they are if they are down,
 * or if a tablet of their shard has no quorum. */
static void mix_shards(struct plan *plan)
{
    if (!plan->has_zones) return;
    struct member_set movable = plan->up;
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        if (has_stuck_tablet(plan, shard)) movable = member_set_minus(movable, plan->own[shard]);
    }
    plan->own[0] = plan_unassigned(plan);
    zones_mix_shards(&plan->zones, plan->own, plan->homes, movable);
}

/* Divides the members that are up into shards_count shards, as evenly as possible. */
static void divide_members(struct plan *plan, uint32_t shards_count)
{
    TL_ASSERT(shards_count >= 1);
    TL_ASSERT(shards_count <= TABLETS_COUNT);

    while (count_shards(plan) < shards_count) add_shard(plan);
    for (uint32_t shard = TABLETS_COUNT; count_shards(plan) > shards_count; shard--) {
        remove_shard(plan, shard);
    }

    uint32_t sizes[TABLETS_COUNT + 1] = {};
    uint32_t up_count = member_set_count(plan->up);
    TL_ASSERT(up_count >= shards_count);
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        plan->own[shard] = member_set_both(plan->own[shard], plan->up);
    }

    /* The shards that are largest now get the extra members, so that fewer members move. */
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        if (!has_shard(plan, shard)) continue;
        bool is_larger = rank_of(plan, shard) < up_count % shards_count;
        sizes[shard] = up_count / shards_count + is_larger;
    }

    /* All shards give up their surplus first, because the others grow from it. */
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        plan->own[shard] = set_first(plan->own[shard], sizes[shard]);
    }
    struct member_set spare = member_set_both(plan_unassigned(plan), plan->up);
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        grow_shard(plan, shard, sizes[shard], &spare);
    }

    mix_shards(plan);
    plan_check(plan);
}

/* Divides the members into as few shards as possible, each with at most replicas_count members. The
 * shards that remain keep their members, except for a better spread over the zones. Members that do
 * not fit into TABLETS_COUNT shards belong to no shard. */
static void pack_members(struct plan *plan)
{
    TL_ASSERT(plan->replicas_count > 0);
    uint32_t capacity = plan->replicas_count;
    uint32_t members_count = member_set_count(plan->members);
    uint32_t shards_count = TL_MIN((members_count + capacity - 1) / capacity, TABLETS_COUNT);
    while (count_shards(plan) > shards_count) remove_shard(plan, smallest_shard(plan));
    while (count_shards(plan) < shards_count) add_shard(plan);
    struct member_set spare = plan_unassigned(plan);
    /* Members that are down are the first to be left without a shard. */
    uint32_t surplus_count = members_count - TL_MIN(members_count, shards_count * capacity);
    spare = member_set_minus(spare, set_first(member_set_minus(spare, plan->up), surplus_count));
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        if (has_shard(plan, shard)) grow_shard(plan, shard, capacity, &spare);
    }
    mix_shards(plan);
    plan_check(plan);
}

/* Returns a set with one candidate that no shard needs, or the empty set. A member without a shard
 * is preferred, and then a member of the shard that has the most running members. */
static struct member_set find_spare(const struct plan *plan, struct member_set candidates)
{
    struct member_set spare = member_set_both(plan_unassigned(plan), candidates);
    if (!member_set_is_empty(spare)) return set_first(spare, 1);
    struct member_set largest = {};
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        struct member_set up = member_set_both(plan->own[shard], plan->up);
        if (member_set_is_empty(member_set_both(up, candidates))) continue;
        if (member_set_count(up) > member_set_count(largest)) largest = up;
    }
    if (member_set_count(largest) <= SHARD_MEMBERS_MIN) return (struct member_set){};
    return set_first(
        set_avoid(member_set_both(largest, candidates), set_first(largest, SHARD_MEMBERS_MIN)), 1);
}

/* Gives each empty shard a member that no other shard needs, if there is such a member. */
static void fill_empty_shards(struct plan *plan)
{
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        if (!has_shard(plan, shard) || size_of(plan, shard) > 0) continue;
        struct member_set with_space = plan_find_space(plan, plan_tablets_of(plan, shard), false);
        struct member_set spare = find_spare(plan, member_set_both(plan->up, with_space));
        if (member_set_is_empty(spare)) spare = find_spare(plan, plan->up);
        for (uint32_t other = 1; other <= TABLETS_COUNT; other++) {
            if (member_set_is_empty(member_set_both(plan->own[other], spare))) continue;
            plan->own[other] = member_set_minus(plan->own[other], spare);
            /* The member fills a vacancy, and so leaves one. */
            if (plan->vacancies[shard] > 0) plan->vacancies[other]++;
        }
        plan->own[shard] = spare;
    }
    plan_check(plan);
}

struct member_set plan_recruit(struct plan *plan, uint32_t shard, uint32_t size,
                               struct member_set candidates, struct member_set preferred)
{
    if (size_of(plan, shard) >= size || has_stuck_tablet(plan, shard)) return (struct member_set){};
    uint32_t tablets = plan_tablets_of(plan, shard);
    struct member_set spares = member_set_both(member_set_both(plan_unassigned(plan), candidates),
                                               plan_find_space(plan, tablets, true));

    /* A shard of even size may have one more member in a zone than can hold a replica. */
    enum spread spread = zones_best_spread(&plan->zones, plan->members);
    uint32_t limit = zones_limit(spread, TL_MAX(size, REPLICAS_UP_MIN) | 1);
    const struct member_set choices[] = {plan_holders(plan, tablets), preferred, spares};
    for (uint32_t i = 0; i < TL_COUNT_OF(choices); i++) {
        zones_fill(&plan->zones, &plan->own[shard], member_set_both(spares, choices[i]), size,
                   limit, plan->loads);
    }
    return member_set_both(plan->own[shard], spares);
}

/* Fills the shard's vacancies with spares that are up. A spare that the cluster has replaced
 * earlier must become healthy first. */
static void fill_vacancies(struct plan *plan, const struct placement *placement, uint32_t shard)
{
    struct member_set candidates = plan->up;
    MEMBER_SET_FOR_EACH (member, plan->up) {
        if (placement->members[member].is_replaced) member_set_remove(&candidates, member);
    }
    uint32_t size = member_set_count(plan->homes[shard]) + plan->vacancies[shard];
    (void)plan_recruit(plan, shard, size, candidates, candidates);
}

/* Removes a vacancy for each member by which a shard has grown. */
static void close_vacancies(struct plan *plan)
{
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        uint32_t size = size_of(plan, shard);
        uint32_t growth = size - TL_MIN(size, member_set_count(plan->homes[shard]));
        plan->vacancies[shard] -= (uint8_t)TL_MIN(growth, plan->vacancies[shard]);
    }
}

/* ---- tablets and their replicas ---- */

static void spread_tablets(struct plan *plan)
{
    uint32_t quotas[TABLETS_COUNT + 1] = {};
    uint32_t shards_count = count_shards(plan);
    TL_ASSERT(shards_count >= 1);
    uint32_t larger_count = TABLETS_COUNT % shards_count;
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        if (!has_shard(plan, shard)) continue;
        quotas[shard] = TABLETS_COUNT / shards_count + (larger_count > 0);
        larger_count -= larger_count > 0;
    }

    /* A tablet stays in its shard while the quota allows, because a move copies its data. */
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        uint32_t *quota = &quotas[plan->tablets[i]];
        if (*quota > 0) {
            (*quota)--;
        } else {
            plan->tablets[i] = 0;
        }
    }

    uint32_t shard = 1;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (plan->tablets[i] != 0) continue;
        while (quotas[shard] == 0) shard++;
        TL_ASSERT(shard <= TABLETS_COUNT);
        TL_ASSERT(has_shard(plan, shard));
        plan->tablets[i] = shard;
        quotas[shard]--;
    }
}

/* Sets the planned replicas of the tablet, and updates the loads of the members. */
static void plan_set_replicas(struct plan *plan, uint32_t tablet, struct member_set replicas)
{
    MEMBER_SET_FOR_EACH (member, plan->replicas[tablet]) plan->loads[member]--;
    plan->replicas[tablet] = replicas;
    MEMBER_SET_FOR_EACH (member, replicas) plan->loads[member]++;
}

/* Returns the members of the tablet's shard, except those that have lost their vote in it. */
static struct member_set able_own(const struct plan *plan, uint32_t tablet)
{
    TL_ASSERT(tablet < TABLETS_COUNT);
    return member_set_minus(plan->own[plan->tablets[tablet]],
                            member_set_minus(plan->demoted, plan->held[tablet]));
}

/* Returns the members of the tablet's shard that hold its replicas if zones do not matter. */
static struct member_set own_replicas(const struct plan *plan, uint32_t tablet)
{
    return set_first(able_own(plan, tablet), TABLET_REPLICAS_MAX);
}

/* Returns the tablet's earlier guests that can remain guests if zones do not matter. */
static struct member_set remaining_guests(const struct plan *plan, uint32_t tablet)
{
    struct member_set guests = member_set_minus(plan->guests[tablet], own_replicas(plan, tablet));
    return plan->is_stuck[tablet] ? guests : member_set_both(guests, plan->up);
}

/* Returns the number of the tablet's guests that stand in for missing members of its shard. */
static uint32_t count_stand_ins(const struct plan *plan, uint32_t tablet)
{
    uint32_t shard = plan->tablets[tablet];
    struct member_set guests = member_set_minus(plan->guests[tablet], plan->own[shard]);
    struct member_set demoted = member_set_minus(plan->own[shard], able_own(plan, tablet));
    return TL_MIN(member_set_count(guests), plan->vacancies[shard] + member_set_count(demoted));
}

/* Chooses the replicas of a tablet without regard to zones: the members of its shard, and guests
 * while too few of these members are up. Existing guests are kept if possible, to avoid copying
 * data. */
static void place_plainly(struct plan *plan, uint32_t tablet)
{
    TL_ASSERT(!plan->is_stuck[tablet]);
    struct member_set own = own_replicas(plan, tablet);
    struct member_set guests = remaining_guests(plan, tablet);
    uint32_t wanted_count = REPLICAS_UP_MIN - TL_MIN(count_up(plan, own), REPLICAS_UP_MIN);
    wanted_count = TL_MAX(wanted_count, count_stand_ins(plan, tablet));
    wanted_count = TL_MIN(wanted_count, TABLET_REPLICAS_MAX - member_set_count(own));
    if (plan->replicas_count == 1) wanted_count = 0;
    struct member_set with_space = {};
    if (wanted_count > 0) with_space = plan_find_space(plan, 1u << tablet, true);

    /* Remove guests while there are too many, or while a guest lacks the space for the data and
     * another member has it. Then add guests while there are too few. */
    for (bool is_adding = false;;) {
        plan_set_replicas(plan, tablet, member_set_union(own, guests));
        struct member_set others = member_set_minus(plan->up, plan->replicas[tablet]);
        bool has_better = !member_set_is_empty(member_set_minus(guests, with_space)) &&
                          !member_set_is_empty(member_set_both(others, with_space));
        if (!is_adding && (member_set_count(guests) > wanted_count || has_better)) {
            struct member_set worst =
                set_avoid(set_avoid(guests, with_space), plan->filled[tablet]);
            member_set_remove(&guests, pick_by_load(plan, worst, true));
        } else if (member_set_count(guests) < wanted_count && !member_set_is_empty(others)) {
            is_adding = true;
            member_set_add(&guests, pick_by_load(plan, set_prefer(others, with_space), false));
        } else {
            return;
        }
    }
}

/* Returns at most `size` members of the tablet's shard from the pool, at most `limit` of them in
 * one zone. Members that hold the tablet already are preferred. */
static struct member_set select_own(const struct plan *plan, uint32_t tablet,
                                    struct member_set pool, uint32_t size, uint32_t limit)
{
    struct member_set own = member_set_both(able_own(plan, tablet), pool);
    struct member_set held = member_set_both(own, plan->held[tablet]);
    struct member_set group = {};
    zones_fill(&plan->zones, &group, member_set_both(held, plan->up), size, limit, NULL);
    zones_fill(&plan->zones, &group, held, size, limit, NULL);
    zones_fill(&plan->zones, &group, own, size, limit, NULL);
    return group;
}

/* Adds members from the pool to the group, as zones_fill() does. Members that are up and have the
 * space are preferred, and among them those that need no copy of the tablet. */
static void select_guests(const struct plan *plan, uint32_t tablet, struct member_set pool,
                          uint32_t size, uint32_t limit, struct member_set *group)
{
    if (member_set_count(*group) >= size) return;
    struct member_set able = member_set_both(plan->up, plan_find_space(plan, 1u << tablet, true));
    struct member_set guests = member_set_both(able, plan->guests[tablet]);
    struct member_set own = member_set_both(able, plan->own[plan->tablets[tablet]]);
    const struct member_set choices[] = {
        member_set_both(own, plan->held[tablet]),
        member_set_both(guests, plan->filled[tablet]),
        guests,
        member_set_both(able, member_set_minus(plan->filled[tablet], plan->held[tablet])),
        able,
        plan->held[tablet],
        pool,
    };
    for (uint32_t i = 0; i < TL_COUNT_OF(choices); i++) {
        zones_fill(&plan->zones, group, member_set_both(choices[i], pool), size, limit,
                   plan->loads);
    }
}

struct member_set plan_select(const struct plan *plan, uint32_t tablet, struct member_set pool,
                              enum spread spread, uint32_t size_max, uint32_t wanted_size)
{
    struct member_set held = plan->held[tablet];
    for (uint32_t size = size_max; size >= REPLICAS_UP_MIN; size--) {
        uint32_t limit = zones_limit(spread, size);
        struct member_set group = select_own(plan, tablet, pool, size, limit);
        bool needs_guests = member_set_count(group) + count_stand_ins(plan, tablet) < size;
        if (needs_guests && size > TL_MAX(wanted_size, REPLICAS_UP_MIN)) continue;

        /* Growing to an even size gains no tolerance, and so is not worth a new guest. */
        bool is_useless = size % 2 == 0 && size > member_set_count(held);
        select_guests(plan, tablet, is_useless ? member_set_both(pool, held) : pool, size, limit,
                      &group);
        if (member_set_count(group) == size) return group;
    }
    return (struct member_set){};
}

/* Returns whether the tablet can keep its present replicas in place of `group`, most of which seem
 * to be down. The tablet has a quorum, so the planning node may merely lack connections to them. */
static bool may_stay(const struct plan *plan, uint32_t tablet, struct member_set group,
                     enum spread spread)
{
    struct member_set held = plan->held[tablet];
    struct member_set able = member_set_union(plan->filled[tablet], plan->up);
    return member_set_is_empty(member_set_minus(group, held)) &&
           member_set_is_empty(member_set_minus(held, able)) &&
           zones_spread(&plan->zones, held) >= spread;
}

/* Chooses replicas of the tablet that have the spread, and of which a majority is up. Returns false
 * if there are none. A replica that is down stays if the spread needs it, so a plan that is made
 * while a zone is down does not abandon that zone. */
static bool place_in_zones(struct plan *plan, uint32_t tablet, enum spread spread,
                           uint32_t wanted_size)
{
    TL_ASSERT(!plan->is_stuck[tablet]);
    struct member_set before = plan->replicas[tablet];
    plan_set_replicas(plan, tablet, (struct member_set){});
    struct member_set pool = member_set_union(plan->up, plan->held[tablet]);
    uint32_t size_max = plan_replicas_max(plan, plan->tablets[tablet]);
    struct member_set group = plan_select(plan, tablet, pool, spread, size_max, wanted_size);

    if (!member_set_is_empty(group) && !member_set_is_majority(plan->up, group)) {
        if (may_stay(plan, tablet, group, spread)) {
            plan_set_replicas(plan, tablet, plan->held[tablet]);
            return true;
        }
        group = plan_select(plan, tablet, plan->up, spread, size_max, wanted_size);
    }
    if (member_set_is_empty(group)) {
        plan_set_replicas(plan, tablet, before);
        return false;
    }

    /* Add guests for the replicas that are down, unless that would worsen the spread. */
    uint32_t size = member_set_count(group) + 1;
    if (count_up(plan, group) < REPLICAS_UP_MIN) {
        struct member_set larger = group;
        select_guests(plan, tablet, plan->up, size, zones_limit(spread, size), &larger);
        if (zones_spread(&plan->zones, larger) >= spread) group = larger;
    }
    plan_set_replicas(plan, tablet, group);
    return true;
}

/* Returns the tablet's probable replicas, which give the members their loads while the guests of
 * other tablets are chosen. For a tablet without a quorum the result is final. */
static struct member_set first_replicas(const struct plan *plan, uint32_t tablet)
{
    struct member_set own = own_replicas(plan, tablet);
    if (plan->has_zones && !plan->is_stuck[tablet]) {
        uint32_t size = TL_MAX(member_set_count(own), REPLICAS_UP_MIN);
        own = select_own(plan, tablet, plan->members, size, zones_limit(SPREAD_QUORUM, size));
    }
    return member_set_union(own, remaining_guests(plan, tablet));
}

/* Returns whether the tablet's shard has the same members as its shard before the plan. */
static bool has_same_members(const struct plan *plan, const struct placement *placement,
                             uint32_t tablet)
{
    return member_set_equal(plan->own[plan->tablets[tablet]],
                            plan->homes[placement->tablets[tablet].shard]);
}

/* Returns whether the plan does not choose the tablet's replicas anew. */
static bool is_untouched(const struct plan *plan, const struct placement *placement,
                         uint32_t tablet)
{
    struct member_set held = plan->held[tablet];
    if (!has_same_members(plan, placement, tablet)) return false;
    if (plan->is_stuck[tablet]) return true;
    if (!plan->leaves_down || member_set_contains(plan->up, held)) return false;
    return member_set_count(held) >= REPLICAS_UP_MIN && member_set_is_majority(plan->up, held) &&
           member_set_contains(held, member_set_both(own_replicas(plan, tablet), plan->up));
}

static void place_replicas(struct plan *plan, const struct placement *placement)
{
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        bool stays = is_untouched(plan, placement, i);
        plan_set_replicas(plan, i, stays ? plan->held[i] : first_replicas(plan, i));
    }

    bool uses_zones = plan->has_zones && plan->replicas_count != 1;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (plan->is_stuck[i] || is_untouched(plan, placement, i)) continue;
        /* A tablet of an unchanged shard keeps the size that placement_heal() has given it. */
        uint32_t wanted_size =
            has_same_members(plan, placement, i) ? member_set_count(plan->held[i]) : 0;
        bool is_placed = uses_zones && (place_in_zones(plan, i, SPREAD_QUORUM, wanted_size) ||
                                        place_in_zones(plan, i, SPREAD_COPY, wanted_size));
        if (!is_placed) place_plainly(plan, i);
    }
}

/* ---- conversion between placements and plans ---- */

/* Adds the active member with the address of members[i] to the set, if there is such a member. That
 * is members[i] itself, or the store that has replaced it. */
static void add_seat(struct member_set *set, const struct placement *placement, uint32_t i)
{
    TL_ASSERT(i < placement->members_count);
    const struct placement_member *holder = &placement->members[i];
    if (holder->role != MEMBER_ACTIVE) holder = placement_holder(placement, holder->member.address);
    if (holder != NULL) member_set_add(set, (uint32_t)(holder - placement->members));
}

static raft_id store_at(const struct placement *placement, uint32_t i)
{
    TL_ASSERT(i < placement->members_count);
    return store_id_raft(&placement->members[i].member.store_id);
}

/* Returns the index of the member `store` among the replicas of the tablet, or
 * replicas_count if it is absent. */
static uint32_t find_replica(const struct tablet *tablet, raft_id store)
{
    uint32_t at = 0;
    while (at < tablet->replicas_count && tablet->replicas[at].store != store) at++;
    return at;
}

/* Returns the members to which the placement assigns a replica of the tablet. */
static struct member_set holders_of(const struct placement *placement, const struct tablet *tablet)
{
    struct member_set holders = {};
    for (uint32_t i = 0; i < placement->members_count; i++) {
        uint32_t at = find_replica(tablet, store_at(placement, i));
        if (at < tablet->replicas_count && tablet->replicas[at].left == 0)
            member_set_add(&holders, i);
    }
    return holders;
}

static uint64_t spare_bytes_of(const struct plan_outlook *outlook, raft_id store)
{
    uint64_t free_bytes = outlook->free_bytes(outlook->context, store);
    return free_bytes - TL_MIN(free_bytes, outlook->free_bytes_min);
}

static void record_space(struct plan *plan, const struct placement *placement,
                         const struct plan_outlook *outlook)
{
    memcpy(plan->tablet_bytes, outlook->tablet_bytes, sizeof plan->tablet_bytes);
    for (uint32_t member = 0; member < placement->members_count; member++) {
        raft_id store = store_at(placement, member);
        plan->spare_bytes[member] = spare_bytes_of(outlook, store);
        for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
            const struct tablet_replica *replica = placement_replica(placement, i + 1, store);
            bool is_filled =
                replica != NULL && outlook->is_filled(outlook->context, i + 1, replica);
            if (is_filled) member_set_add(&plan->filled[i], member);
        }
    }
}

void plan_init(struct plan *plan, const struct placement *placement,
               const struct plan_outlook *outlook)
{
    *plan = (struct plan){
        .shards = placement->shards,
        .replicas_count = placement->genesis.replicas_count,
    };
    memcpy(plan->vacancies, placement->vacancies, sizeof plan->vacancies);

    for (uint32_t i = 0; i < placement->members_count; i++) {
        add_seat(&plan->own[placement->members[i].shard], placement, i);
        if (placement->members[i].role != MEMBER_ACTIVE) continue;
        member_set_add(&plan->members, i);
        if (placement->members[i].is_demoted) member_set_add(&plan->demoted, i);
        bool is_up = outlook == NULL || outlook->is_up(outlook->context, store_at(placement, i));
        if (is_up) member_set_add(&plan->up, i);
    }
    memcpy(plan->homes, plan->own, sizeof plan->homes);

    zones_init(&plan->zones, placement);
    plan->has_zones = zones_are_shared(&plan->zones, plan->members);
    if (!genesis_is_sharded(&placement->genesis)) return;

    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        plan->tablets[i] = placement->tablets[i].shard;
        struct member_set holders = holders_of(placement, &placement->tablets[i]);
        MEMBER_SET_FOR_EACH (member, holders) add_seat(&plan->held[i], placement, member);
        plan_set_replicas(plan, i, plan->held[i]);
        struct member_set own =
            plan->has_zones ? plan->own[plan->tablets[i]] : own_replicas(plan, i);
        plan->guests[i] = member_set_minus(plan->held[i], own);
        plan->is_stuck[i] = outlook != NULL && !outlook->has_quorum(outlook->context, i + 1);
    }

    if (outlook != NULL) record_space(plan, placement, outlook);
}

/* Returns why the tablet cannot get its planned replicas, or PLAN_CHANGED if it can. */
static enum plan_verdict plan_check_tablet(const struct plan *plan,
                                           const struct placement *placement, uint32_t i)
{
    const struct tablet *tablet = &placement->tablets[i];
    if (member_set_is_empty(plan->replicas[i])) return PLAN_NO_QUORUM;
    if (plan->is_stuck[i] && !member_set_equal(plan->replicas[i], holders_of(placement, tablet))) {
        return PLAN_NO_QUORUM;
    }
    uint32_t listed_count = tablet->replicas_count;
    MEMBER_SET_FOR_EACH (member, plan->replicas[i]) {
        listed_count += find_replica(tablet, store_at(placement, member)) == tablet->replicas_count;
    }
    return listed_count > RAFT_MEMBERS_MAX ? PLAN_MOVES_PENDING : PLAN_CHANGED;
}

bool plan_try_replicas(struct plan *plan, const struct placement *placement, uint32_t tablet,
                       struct member_set replicas)
{
    struct member_set before = plan->replicas[tablet];
    plan_set_replicas(plan, tablet, replicas);
    if (plan_check_tablet(plan, placement, tablet) == PLAN_CHANGED) return true;
    plan_set_replicas(plan, tablet, before);
    return false;
}

static void add_replica(struct tablet *tablet, raft_id store, uint64_t epoch)
{
    TL_ASSERT(tablet->replicas_count < RAFT_MEMBERS_MAX);
    TL_ASSERT(find_replica(tablet, store) == tablet->replicas_count);
    uint32_t at = tablet->replicas_count++;
    for (; at > 0 && tablet->replicas[at - 1].store > store; at--) {
        tablet->replicas[at] = tablet->replicas[at - 1];
    }
    tablet->replicas[at] = (struct tablet_replica){.store = store, .joined = epoch};
}

/* Starts the removal of a replica, or cancels the removal if it has already started. A replica
 * whose removal is canceled keeps its data, so nothing has to be copied. */
static void toggle_removal(struct tablet_replica *replica, uint64_t epoch)
{
    TL_ASSERT(replica->left != 0 || epoch > replica->joined);
    bool is_wanted_again = replica->left != 0;
    replica->left = is_wanted_again ? 0 : epoch;
}

/* Makes `holders` the members that hold the replicas of the tablet. Returns true if that is a
 * change. */
static bool set_holders(struct placement *placement, struct tablet *tablet,
                        struct member_set holders, uint64_t epoch)
{
    struct member_set before = holders_of(placement, tablet);
    struct member_set changed =
        member_set_union(member_set_minus(holders, before), member_set_minus(before, holders));
    MEMBER_SET_FOR_EACH (i, changed) {
        uint32_t at = find_replica(tablet, store_at(placement, i));
        if (at == tablet->replicas_count) {
            add_replica(tablet, store_at(placement, i), epoch);
        } else {
            toggle_removal(&tablet->replicas[at], epoch);
        }
    }
    return !member_set_is_empty(changed);
}

/* Sets *number to `value`, and returns true if that is a change. */
static bool set_number(uint32_t *number, uint32_t value)
{
    bool is_changed = *number != value;
    *number = value;
    return is_changed;
}

static uint32_t shard_of(const struct plan *plan, uint32_t member)
{
    uint32_t shard = TABLETS_COUNT;
    while (shard > 0 && !member_set_has(plan->own[shard], member)) shard--;
    return shard;
}

static struct plan_result refuse(enum plan_verdict verdict)
{
    return (struct plan_result){.verdict = verdict};
}

bool plan_write(const struct plan *plan, struct placement *placement, uint64_t epoch)
{
    TL_ASSERT(epoch >= placement->epoch);
    plan_check(plan);
    bool is_changed = set_number(&placement->shards, plan->shards);
    is_changed |= memcmp(placement->vacancies, plan->vacancies, sizeof plan->vacancies) != 0;
    memcpy(placement->vacancies, plan->vacancies, sizeof plan->vacancies);
    for (uint32_t i = 0; i < placement->members_count; i++) {
        struct placement_member *member = &placement->members[i];
        is_changed |= set_number(&member->shard, shard_of(plan, i));
        if (member->shard != 0) member->is_replaced = false;
        if (member->role != MEMBER_ACTIVE) continue;
        is_changed |= member->is_demoted != member_set_has(plan->demoted, i);
        member->is_demoted = member_set_has(plan->demoted, i);
    }
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        struct tablet *tablet = &placement->tablets[i];
        is_changed |= set_number(&tablet->shard, plan->tablets[i]);
        is_changed |= set_holders(placement, tablet, plan->replicas[i], epoch);
    }
    if (is_changed) placement->epoch = epoch;
    return is_changed;
}

/* Assigns the tablets to the plan's shards, which must already have their members, chooses their
 * replicas and the voters of group 0, and writes the plan into the placement. */
static struct plan_result plan_finish(struct plan *plan, struct placement *placement,
                                      uint64_t epoch, const struct plan_outlook *outlook)
{
    close_vacancies(plan);
    spread_tablets(plan);
    place_replicas(plan, placement);
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        enum plan_verdict verdict = plan_check_tablet(plan, placement, i);
        if (verdict != PLAN_CHANGED)
            return (struct plan_result){verdict, placement->tablets[i].shard};
    }
    bool is_changed = plan_write(plan, placement, epoch);
    if (outlook != NULL) {
        struct member_set voters = zones_voters_of(placement, 0);
        is_changed |= voters_write(placement, voters_choose(plan, voters, plan->up));
    }
    if (is_changed) placement->epoch = epoch;
    TL_ASSERT(placement_is_valid(placement));
    return (struct plan_result){.verdict = is_changed ? PLAN_CHANGED : PLAN_SAME};
}

/* ---- plans ---- */

void placement_plan_first(struct placement *placement, const struct genesis *genesis)
{
    placement_from_genesis(placement, genesis);
    if (!genesis_is_sharded(genesis)) return;
    struct plan plan;
    plan_init(&plan, placement, NULL);
    if (plan.replicas_count > 0) {
        pack_members(&plan);
    } else {
        divide_members(&plan, genesis->shards_count);
    }
    struct plan_result result = plan_finish(&plan, placement, 0, NULL);
    TL_ASSERT(result.verdict == PLAN_CHANGED);
}

struct plan_result placement_plan_reshard(struct placement *placement, uint32_t shards_count,
                                          const struct plan_outlook *outlook)
{
    if (!genesis_is_sharded(&placement->genesis)) {
        return refuse(shards_count == 1 ? PLAN_SAME : PLAN_NOT_SHARDED);
    }

    struct plan plan;
    plan_init(&plan, placement, outlook);
    if (plan.replicas_count > 0) {
        if (!plan.has_zones || shards_count != count_shards(&plan)) return refuse(PLAN_BY_REPLICAS);
        mix_shards(&plan);
        return plan_finish(&plan, placement, placement->epoch + 1, outlook);
    }

    uint32_t needed_count =
        shards_count == 1 ? 1 : SHARD_MEMBERS_MIN * TL_MIN(shards_count, TABLETS_COUNT);
    if (shards_count == 0 || member_set_count(plan.up) < needed_count)
        return refuse(PLAN_FEW_MEMBERS);
    if (shards_count > TABLETS_COUNT) return refuse(PLAN_MANY_SHARDS);

    /* Members that are down lose their replicas, even if the spread over the zones suffers. */
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (!plan.is_stuck[i]) plan.held[i] = member_set_both(plan.held[i], plan.up);
    }
    memset(plan.vacancies, 0, sizeof plan.vacancies);
    plan.demoted = (struct member_set){};
    divide_members(&plan, shards_count);
    return plan_finish(&plan, placement, placement->epoch + 1, outlook);
}

struct plan_result placement_plan_assign(struct placement *placement, const char *address,
                                         uint32_t shard, const struct plan_outlook *outlook)
{
    if (!genesis_is_sharded(&placement->genesis)) return refuse(PLAN_NOT_SHARDED);
    struct plan plan;
    plan_init(&plan, placement, outlook);
    if (plan.replicas_count > 0) return refuse(PLAN_BY_REPLICAS);
    if (!has_shard(&plan, shard)) return refuse(PLAN_UNKNOWN_SHARD);
    const struct placement_member *member = placement_holder(placement, address);
    if (member == NULL) return refuse(PLAN_UNKNOWN_MEMBER);
    if (member->shard == shard) return refuse(PLAN_SAME);
    uint32_t moved = (uint32_t)(member - placement->members);
    member_set_remove(&plan.own[member->shard], moved);
    if (member->shard != 0 && count_up(&plan, plan.own[member->shard]) < SHARD_MEMBERS_MIN) {
        return (struct plan_result){PLAN_SHARD_TOO_SMALL, member->shard};
    }
    member_set_add(&plan.own[shard], moved);
    member_set_remove(&plan.demoted, moved);
    return plan_finish(&plan, placement, placement->epoch + 1, outlook);
}

struct plan_result placement_plan_members(struct placement *placement,
                                          const struct plan_outlook *outlook)
{
    if (!genesis_is_sharded(&placement->genesis)) return refuse(PLAN_SAME);
    struct plan plan;
    plan_init(&plan, placement, outlook);
    plan.leaves_down = outlook->heals;
    if (plan.replicas_count > 0) pack_members(&plan);

    /* The replicas of a leaving member move now, and should not move twice. Other vacancies can
     * wait for placement_heal(), which knows the health and the free space of a joiner. */
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *member = &placement->members[i];
        if (member->shard != 0 && (member->role == MEMBER_LEAVING || !outlook->heals))
            fill_vacancies(&plan, placement, member->shard);
    }

    fill_empty_shards(&plan);
    for (uint32_t i = 0; i < placement->members_count; i++) {
        uint32_t shard = placement->members[i].shard; /* the member's shard before this change */
        if (has_shard(&plan, shard) && size_of(&plan, shard) == 0) {
            return (struct plan_result){PLAN_LAST_MEMBER, shard};
        }
    }
    return plan_finish(&plan, placement, placement->epoch, outlook);
}

/* ---- other functions of the placement ---- */

void placement_plan_vacancy(struct placement *placement, const char *address)
{
    const struct placement_member *member = placement_holder(placement, address);
    if (placement->genesis.shards_count > 0 && member != NULL && member->shard != 0)
        placement->vacancies[member->shard]++;
}

/* Returns a number that is lowest for the shard that needs another member most. */
static uint32_t rank_for_return(const struct placement *placement, uint32_t shard)
{
    uint32_t rank = placement->vacancies[shard] > 0 ? 0 : CLUSTER_MEMBERS_MAX;
    for (uint32_t i = 0; i < placement->members_count; i++)
        rank += placement->members[i].shard == shard;
    return rank;
}

/* Returns the spare that has joined a shard in the plan that removed the store, or NULL. */
static struct placement_member *find_heir(struct placement *placement, raft_id store)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        const struct tablet_replica *removed = placement_replica(placement, tablet, store);
        if (removed == NULL || removed->left == 0) continue;
        for (uint32_t i = 0; i < placement->members_count; i++) {
            if (placement->members[i].shard != placement->tablets[tablet - 1].shard) continue;
            const struct tablet_replica *added =
                placement_replica(placement, tablet, store_at(placement, i));
            if (added != NULL && added->joined == removed->left) return &placement->members[i];
        }
    }
    return NULL;
}

struct plan_result placement_plan_return(struct placement *placement, raft_id store,
                                         const struct plan_outlook *outlook)
{
    if (placement->genesis.shards_count == 0) return refuse(PLAN_SAME);
    uint32_t best = 0;
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        uint32_t shard = placement->tablets[tablet - 1].shard;
        if (placement_replica(placement, tablet, store) == NULL) continue;
        if (best == 0 || rank_for_return(placement, shard) < rank_for_return(placement, best))
            best = shard;
    }

    struct placement_member *heir = find_heir(placement, store);
    if (placement->vacancies[best] > 0) {
        placement->vacancies[best]--;
    } else if (heir != NULL) {
        best = heir->shard;
        heir->shard = 0;
    }
    placement->members[placement_find(placement, store) - placement->members].shard = best;

    /* The next plan considers the shard unchanged, and would skip its tablets without a quorum. */
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        if (placement->tablets[tablet - 1].shard != best) continue;
        if (!outlook->has_quorum(outlook->context, tablet))
            return (struct plan_result){PLAN_NO_QUORUM, best};
    }
    return (struct plan_result){.verdict = PLAN_CHANGED};
}

uint64_t placement_missing_bytes(const struct placement *placement, raft_id store,
                                 const struct plan_outlook *outlook)
{
    uint32_t tablets = 0;
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        const struct tablet_replica *replica = placement_replica(placement, tablet, store);
        if (replica == NULL || replica->left != 0) continue;
        if (!outlook->is_filled(outlook->context, tablet, replica)) tablets |= 1u << (tablet - 1);
    }
    if (tablets == 0) return 0;
    uint64_t needed_bytes =
        bytes_to_receive(outlook->tablet_bytes, tablets) + outlook->free_bytes_min;
    return needed_bytes - TL_MIN(needed_bytes, outlook->free_bytes(outlook->context, store));
}

/* Returns whether a removed replica stays listed, and so keeps its data, for the return of its
 * member. The oldest such replicas make way if the list gets too full for further stand-ins. */
static bool is_retained(const struct placement *placement, const struct tablet *tablet,
                        const struct tablet_replica *replica)
{
    const struct placement_member *member = placement_find(placement, replica->store);
    if (member == NULL || member->role != MEMBER_ACTIVE || !member->is_demoted) return false;
    uint32_t newer_count = 0;
    for (uint32_t i = 0; i < tablet->replicas_count; i++)
        newer_count += tablet->replicas[i].left == 0 || tablet->replicas[i].left >= replica->left;
    return newer_count <= RAFT_MEMBERS_MAX - REPLICAS_UP_MIN;
}

bool placement_forget(struct placement *placement,
                      bool (*is_gone)(const void *context, raft_group tablet,
                                      const struct tablet_replica *replica),
                      const void *context)
{
    bool is_changed = false;
    for (raft_group group = 1; group <= TABLETS_COUNT; group++) {
        struct tablet *tablet = &placement->tablets[group - 1];
        const struct tablet before = *tablet;
        uint32_t kept_count = 0;
        for (uint32_t i = 0; i < tablet->replicas_count; i++) {
            const struct tablet_replica *replica = &tablet->replicas[i];
            bool may_go = replica->left != 0 && !is_retained(placement, &before, replica);
            if (may_go && is_gone(context, group, replica)) continue;
            tablet->replicas[kept_count++] = *replica;
        }
        is_changed |= set_number(&tablet->replicas_count, kept_count);
    }
    placement->epoch += is_changed;
    return is_changed;
}

const struct tablet_replica *placement_preferred_leader(const struct placement *placement,
                                                        raft_group tablet)
{
    TL_ASSERT(tablet >= 1 && tablet <= TABLETS_COUNT);
    const struct tablet *led = &placement->tablets[tablet - 1];
    /* The first candidate of each zone, sorted by the zone's name. All members without a zone have
     * the same name here. */
    struct {
        const char *zone;
        const struct tablet_replica *replica;
    } firsts[RAFT_MEMBERS_MAX];
    uint32_t count = 0;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        if (placement->members[i].shard != led->shard || placement->members[i].is_drained) continue;
        uint32_t at = find_replica(led, store_at(placement, i));
        if (at == led->replicas_count || led->replicas[at].left != 0) continue;
        const char *zone = placement->members[i].member.zone;
        uint32_t rank = 0;
        while (rank < count && strcmp(firsts[rank].zone, zone) < 0) rank++;
        if (rank < count && strcmp(firsts[rank].zone, zone) == 0) continue;
        memmove(&firsts[rank + 1], &firsts[rank], (count++ - rank) * sizeof firsts[0]);
        firsts[rank].zone = zone;
        firsts[rank].replica = &led->replicas[at];
    }
    return count > 0 ? firsts[(led->shard - 1) % count].replica : NULL;
}
