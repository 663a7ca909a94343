/* placement_voters.c - chooses the members of a sharded cluster that vote in group 0. */

#include "trilith/placement/placement_change.h"
#include "plan.h"

/* The active members that a choice of voters depends on. */
struct electorate {
    const struct zones *zones;
    struct member_set voters; /* the present voters */
    struct member_set up;
    struct member_set idle; /* the members without replicas */
};

/* Returns how many of `size` voters may be idle. Operators stop idle members without a thought,
 * so such members must not be able to take the quorum with them. */
static uint32_t idle_max(uint32_t size)
{
    return size <= REPLICAS_UP_MIN ? size : (size - 1) / 2;
}

/* Adds members that are not excluded, as zones_fill() does. The present voters are preferred, and a
 * member that is down never becomes a voter. */
static void fill_voters(const struct electorate *electorate, struct member_set *voters,
                        struct member_set excluded, uint32_t size, uint32_t limit)
{
    const struct member_set choices[] = {
        member_set_both(electorate->voters, electorate->up),
        electorate->voters,
        electorate->up,
    };
    for (uint32_t i = 0; i < TL_COUNT_OF(choices); i++) {
        zones_fill(electorate->zones, voters, member_set_minus(choices[i], excluded), size, limit,
                   NULL);
    }
}

/* Returns at most `size` members, at most `limit` of them from one zone, and at most idle_max() of
 * them idle. */
static struct member_set select_voters(const struct electorate *electorate, uint32_t size,
                                       uint32_t limit)
{
    const struct member_set none = {};
    struct member_set voters = none;
    fill_voters(electorate, &voters, none, size, limit);
    if (2 * member_set_count(member_set_both(voters, electorate->idle)) < size) return voters;

    voters = none;
    fill_voters(electorate, &voters, electorate->idle, size, limit);
    size = TL_MIN(size, member_set_count(voters) + idle_max(size));
    fill_voters(electorate, &voters, none, size, limit);
    return voters;
}

/* Returns whether group 0 can change to these voters without losing its quorum. */
static bool is_safe(const struct electorate *electorate, struct member_set voters)
{
    return member_set_is_majority(electorate->up, voters) ||
           member_set_is_empty(member_set_minus(electorate->voters, voters));
}

/* Returns the largest set of voters that survives the loss of any zone. If there is none, returns
 * as many voters as possible, with as few as possible in one zone. */
static struct member_set spread_voters(const struct electorate *electorate)
{
    uint32_t most = GROUP_0_VOTERS_MAX;
    while (member_set_count(select_voters(electorate, most, most)) < most) most--;

    for (uint32_t size = most; size >= 3; size--) {
        struct member_set voters =
            select_voters(electorate, size, zones_limit(SPREAD_QUORUM, size));
        if (member_set_count(voters) < size) continue;
        if (is_safe(electorate, voters)) return voters;
        break;
    }
    for (uint32_t limit = (most + 1) / 2; limit < most; limit++) {
        struct member_set voters = select_voters(electorate, most, limit);
        if (member_set_count(voters) == most && is_safe(electorate, voters)) return voters;
    }
    return select_voters(electorate, most, most);
}

void placement_plan_genesis(struct genesis *genesis)
{
    if (!genesis_is_sharded(genesis)) return;
    struct zones zones = {};
    struct electorate electorate = {.zones = &zones};
    for (uint32_t i = 0; i < genesis->members_count; i++) {
        zones_add(&zones, &genesis->members[i]);
        member_set_add(&electorate.up, i);
    }
    struct member_set voters = spread_voters(&electorate);
    for (uint32_t i = 0; i < genesis->members_count; i++) {
        genesis->members[i].is_non_voting = !member_set_has(voters, i);
    }
}

static struct member_set find_idle(const struct plan *plan)
{
    return member_set_minus(plan->members, plan_holders(plan, ALL_TABLETS));
}

struct member_set voters_choose(const struct plan *plan, struct member_set voters,
                                struct member_set up)
{
    struct electorate electorate = {&plan->zones, voters, up, find_idle(plan)};
    struct member_set chosen = spread_voters(&electorate);
    if (is_safe(&electorate, chosen)) return chosen;

    /* So many members with replicas are down that the quorum needs the idle members. */
    electorate.idle = (struct member_set){};
    return spread_voters(&electorate);
}

bool voters_depend_on_idle(const struct plan *plan, struct member_set voters)
{
    uint32_t idle_count = member_set_count(member_set_both(voters, find_idle(plan)));
    return idle_count > idle_max(member_set_count(voters));
}

bool voters_write(struct placement *placement, struct member_set voters)
{
    TL_ASSERT(!member_set_is_empty(voters));
    bool is_changed = false;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        struct placement_member *member = &placement->members[i];
        /* A successor has the flag of the member that it is to replace. */
        const struct placement_member *holder =
            member->role == MEMBER_SUCCESSOR ? placement_holder(placement, member->member.address)
                                             : member;
        if (holder == NULL || holder->role != MEMBER_ACTIVE) continue;
        bool is_non_voting = !member_set_has(voters, (uint32_t)(holder - placement->members));
        is_changed |= member->member.is_non_voting != is_non_voting;
        member->member.is_non_voting = is_non_voting;
    }
    return is_changed;
}
