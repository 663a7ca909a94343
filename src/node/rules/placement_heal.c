/* placement_heal.c - computes the best replicas of each group, and the next step towards them. */

#include "trilith/node/placement_heal.h"

#include "plan.h"

struct healer {
    struct plan plan;
    const struct placement *placement;
    const struct heal_outlook *outlook;
    /* For each state, the active members that have this state or a better one. */
    struct member_set at_least[HEAL_TRUSTED + 1];
    struct member_set lost;
    enum spread best_spread; /* the spread that would be possible if all members were healthy */
    struct heal_step *step;
};

static void healer_init(struct healer *healer, const struct placement *placement,
                        const struct heal_outlook *outlook, struct heal_step *step)
{
    *healer = (struct healer){.placement = placement, .outlook = outlook, .step = step};
    *step = (struct heal_step){.blocked_member = MEMBER_NONE};
    struct plan *plan = &healer->plan;
    plan_init(plan, placement, outlook->plan);
    MEMBER_SET_FOR_EACH (member, plan->members) {
        for (uint32_t state = 0; state <= outlook->states[member]; state++) {
            member_set_add(&healer->at_least[state], member);
        }
        uint64_t *spare_bytes = &plan->spare_bytes[member];
        *spare_bytes -= TL_MIN(*spare_bytes, outlook->reserve_bytes[member]);
        /* A loss weighs more than any load, so a target that has failed is tried last. */
        plan->loads[member] += outlook->losses_counts[member] * (TABLETS_COUNT + 1);
    }
    healer->best_spread = zones_best_spread(&plan->zones, plan->members);
    healer->lost = member_set_minus(plan->members, healer->at_least[HEAL_ABSENT]);
}

/* ---- tolerance ---- */

/* Compares the tolerance of two groups, as strcmp() does, if only members in `state` or a better
 * state vote. Tolerance beyond that of size_max voters does not count. */
static int32_t compare(const struct healer *healer, struct member_set a, struct member_set b,
                       enum heal_state state, uint32_t size_max)
{
    const struct zones *zones = &healer->plan.zones;
    return zones_tolerance(zones, a, healer->at_least[state], size_max) -
           zones_tolerance(zones, b, healer->at_least[state], size_max);
}

/* Returns whether the change keeps the tolerance, both if the recovering members fail again and if
 * they do not. */
static bool is_harmless(const struct healer *healer, struct member_set from, struct member_set to,
                        uint32_t size_max)
{
    return compare(healer, to, from, HEAL_RECOVERING, size_max) >= 0 &&
           compare(healer, to, from, HEAL_HEALTHY, size_max) >= 0;
}

/* ---- the best replicas of a tablet ---- */

/* Returns at most `size` members of the pool that have the spread. Members of the tablet's shard
 * are preferred, then members that need no copy, and then members with few replicas. */
static struct member_set select_group(const struct plan *plan, uint32_t tablet,
                                      struct member_set pool, uint32_t size, enum spread spread)
{
    struct member_set held = member_set_both(plan->held[tablet], pool);
    struct member_set own = member_set_both(plan->own[plan->tablets[tablet]], pool);
    uint32_t limit = zones_limit(spread, size);
    struct member_set group = {0};
    zones_fill(&plan->zones, &group, member_set_both(own, held), size, limit, NULL);
    zones_fill(&plan->zones, &group, own, size, limit, NULL);
    zones_fill(&plan->zones, &group, held, size, limit, plan->loads);
    /* Growing to an even size gains no tolerance, and so is not worth a new guest. */
    if (size % 2 == 0 && size > member_set_count(plan->held[tablet])) return group;
    struct member_set filled = member_set_both(plan->filled[tablet], pool);
    zones_fill(&plan->zones, &group, filled, size, limit, plan->loads);
    zones_fill(&plan->zones, &group, pool, size, limit, plan->loads);
    return group;
}

/* Returns the group with the best spread and then the largest size, or the empty set if the pool
 * has too few members. */
static struct member_set select_best(const struct plan *plan, uint32_t tablet,
                                     struct member_set pool, uint32_t size_max)
{
    enum spread spread = zones_best_spread(&plan->zones, pool);
    for (uint32_t size = size_max; size >= REPLICAS_UP_MIN; size--) {
        struct member_set group = select_group(plan, tablet, pool, size, spread);
        if (member_set_count(group) == size) return group;
    }
    return (struct member_set){0};
}

/* Returns the replicas that the tablet should have if only `targets` can receive a copy. */
static struct member_set find_desired(const struct healer *healer, uint32_t tablet,
                                      struct member_set targets, uint32_t size_max)
{
    const struct plan *plan = &healer->plan;
    struct member_set held = plan->held[tablet];
    struct member_set pool = member_set_union(member_set_minus(held, healer->lost), targets);
    struct member_set best = select_best(plan, tablet, pool, size_max);
    if (member_set_is_empty(best)) return held;
    if (member_set_count(best) >= TL_MIN(member_set_count(held), size_max)) return best;
    /* A lost member may return with its data, so a tablet shrinks only to gain tolerance. If the
     * target of a move is lost, the tolerance is still that of the voters before the move. */
    struct member_set filled = plan->filled[tablet];
    struct member_set voters = member_set_is_empty(member_set_minus(held, filled)) ? held : filled;
    return compare(healer, best, voters, HEAL_ABSENT, size_max) > 0 ? best : held;
}

/* Returns the replicas after one step from `held` towards `desired`, or `held` if no step is
 * harmless now. A step adds two or more replicas only if no single exchange is possible. */
static struct member_set find_step(const struct healer *healer, struct member_set held,
                                   struct member_set desired, uint32_t size_max)
{
    struct member_set added = member_set_minus(desired, held);
    struct member_set dropped = member_set_minus(held, desired);
    struct member_set lost = member_set_both(dropped, healer->lost);
    /* A replica that is not lost leaves only in favor of healthy replicas. */
    if (!member_set_equal(dropped, lost) &&
        !member_set_is_empty(member_set_minus(desired, healer->at_least[HEAL_HEALTHY]))) {
        return held;
    }
    if (member_set_count(added) > 1) {
        if (!member_set_is_empty(lost)) dropped = lost;
        MEMBER_SET_FOR_EACH (out, dropped) {
            MEMBER_SET_FOR_EACH (in, added) {
                struct member_set next = member_set_exchange(held, out, in);
                if (is_harmless(healer, held, next, size_max)) return next;
            }
        }
    }
    return is_harmless(healer, held, desired, size_max) ? desired : held;
}

/* Returns whether the tablet waits for a copy that is still expected to complete. */
static bool is_moving(const struct healer *healer, uint32_t tablet)
{
    const struct plan *plan = &healer->plan;
    struct member_set unfilled = member_set_minus(plan->held[tablet], plan->filled[tablet]);
    return !member_set_is_empty(unfilled) &&
           member_set_is_empty(member_set_both(unfilled, healer->lost));
}

/* Returns whether the tablet has all its replicas on members of its shard, with the best spread. */
static bool is_complete(const struct healer *healer, uint32_t tablet, uint32_t size_max)
{
    const struct plan *plan = &healer->plan;
    struct member_set held = plan->held[tablet];
    return member_set_count(held) == size_max &&
           member_set_is_empty(member_set_minus(held, plan->own[plan->tablets[tablet]])) &&
           zones_spread(&plan->zones, held) == healer->best_spread;
}

/* Plans the next step of the tablet. If there is none, returns what would block the replacement
 * of a member. */
static enum heal_obstacle heal_tablet(struct healer *healer, uint32_t tablet, uint32_t size_max)
{
    struct plan *plan = &healer->plan;
    if (is_complete(healer, tablet, size_max)) return HEAL_NO_OBSTACLE;
    if (plan->is_stuck[tablet]) return HEAL_NO_QUORUM;
    if (is_moving(healer, tablet)) return HEAL_MOVING;

    struct member_set held = plan->held[tablet];
    struct member_set trusted = healer->at_least[HEAL_TRUSTED];
    struct member_set with_space = plan_find_space(plan, 1u << tablet, true);
    struct member_set desired =
        find_desired(healer, tablet, member_set_both(trusted, with_space), size_max);

    if (member_set_equal(desired, held)) {
        /* No trusted member with enough space improves the tablet. The rest only finds the reason
         * to report: whether time, disk space or another member would help. */
        struct member_set others = member_set_minus(healer->at_least[HEAL_RECOVERING], held);
        if (!member_set_is_empty(member_set_both(member_set_minus(others, trusted), with_space)))
            return HEAL_NOT_HEALTHY;
        if (member_set_is_empty(member_set_minus(others, with_space))) return HEAL_NO_MEMBER;
        desired = find_desired(healer, tablet, others, size_max);
        bool is_better = compare(healer, desired, held, HEAL_ABSENT, size_max) > 0;
        return is_better ? HEAL_NO_SPACE : HEAL_NO_MEMBER;
    }

    struct member_set next = find_step(healer, held, desired, size_max);
    if (member_set_equal(next, held)) return HEAL_NOT_HEALTHY;

    /* The replicas that are still leaving may fill the tablet's list, so that the step has to wait
     * for their removal. */
    plan_set_replicas(plan, tablet, next);
    if (plan_check_tablet(plan, healer->placement, tablet) == PLAN_CHANGED) return HEAL_NO_OBSTACLE;
    plan_set_replicas(plan, tablet, held);
    return HEAL_MOVING;
}

/* Adds the changes or the obstacle of a tablet to the description of the step. */
static void record_tablet(struct healer *healer, uint32_t tablet, enum heal_obstacle obstacle)
{
    struct heal_step *step = healer->step;
    struct member_set held = healer->plan.held[tablet];
    struct member_set next = healer->plan.replicas[tablet];
    step->sources = member_set_union(step->sources, member_set_minus(held, next));
    step->targets = member_set_union(step->targets, member_set_minus(next, held));
    struct member_set lost = member_set_both(held, healer->lost);
    bool is_needed = !member_set_is_empty(lost) || obstacle == HEAL_NO_SPACE;
    if (!is_needed || obstacle <= step->obstacle) return;
    step->obstacle = obstacle;
    step->blocked_shard = healer->plan.tablets[tablet];
    step->blocked_member = member_set_next(&lost, 0);
}

/* ---- shards ---- */

/* Returns the members that are planned to hold any tablet of the bit mask. */
static struct member_set find_holders(const struct plan *plan, uint32_t tablets)
{
    struct member_set holders = {0};
    for (; tablets != 0; tablets &= tablets - 1) {
        holders = member_set_union(holders, plan->replicas[__builtin_ctz(tablets)]);
    }
    return holders;
}

/* Adds spares to the shard's members until there are `size`. A spare of a crowded zone does not
 * join, so that the place remains free for a member of the missing zone. Until then, that spare
 * can be a guest. `lost` are the members whose places are to be filled. */
static void recruit(struct healer *healer, uint32_t shard, uint32_t size, struct member_set lost)
{
    struct plan *plan = &healer->plan;
    struct member_set *own = &plan->own[shard];
    if (member_set_count(*own) >= size) return;

    uint32_t tablets = plan_tablets_of(plan, shard);
    struct member_set spares =
        member_set_both(member_set_both(plan_unassigned(plan), healer->at_least[HEAL_TRUSTED]),
                        plan_find_space(plan, tablets, true));
    struct member_set neighbors = {0};
    MEMBER_SET_FOR_EACH (member, lost) {
        neighbors = member_set_union(neighbors, zones_neighbors(&plan->zones, spares, member));
    }
    MEMBER_SET_FOR_EACH (member, spares) {
        if (healer->outlook->losses_counts[member] > 0) member_set_remove(&neighbors, member);
    }

    /* A shard of even size may have one more member in a zone than can hold a replica. */
    uint32_t limit = zones_limit(healer->best_spread, TL_MAX(size, REPLICAS_UP_MIN) | 1);
    const struct member_set choices[] = {member_set_both(spares, find_holders(plan, tablets)),
                                         neighbors, spares};
    for (uint32_t i = 0; i < TL_COUNT_OF(choices); i++) {
        zones_fill(&plan->zones, own, choices[i], size, limit, plan->loads);
    }
    healer->step->recruited =
        member_set_union(healer->step->recruited, member_set_both(*own, spares));
}

static void heal_shard(struct healer *healer, uint32_t shard)
{
    struct plan *plan = &healer->plan;
    struct member_set *own = &plan->own[shard];
    uint32_t tablets = plan_tablets_of(plan, shard);
    uint32_t size = member_set_count(*own) + plan->vacancies[shard];
    uint32_t size_max = plan_replicas_max(plan, shard);
    struct member_set lost =
        member_set_both(member_set_both(*own, healer->lost), find_holders(plan, tablets));
    *own = member_set_minus(*own, lost);
    if (!plan_has_stuck_tablet(plan, shard)) recruit(healer, shard, size, lost);
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (plan->tablets[i] == shard) record_tablet(healer, i, heal_tablet(healer, i, size_max));
    }
    /* A lost member stays in its shard until a spare has its place or its replicas have moved. */
    lost = member_set_both(lost, find_holders(plan, tablets));
    zones_fill(&plan->zones, own, lost, size, size, NULL);
    plan->vacancies[shard] = (uint8_t)(size - member_set_count(*own));
}

/* ---- group 0 ---- */

/* Exchanges each absent voter for a healthy member that is either in the same zone, or in a zone
 * that then has fewer than half of the voters. Without such a member the voter is demoted, if three
 * voters and their spread remain. */
static struct member_set drop_absent(const struct healer *healer, struct member_set voters)
{
    const struct zones *zones = &healer->plan.zones;
    struct member_set healthy = healer->at_least[HEAL_HEALTHY];
    struct member_set absent = member_set_minus(voters, healer->at_least[HEAL_FAULTY]);
    MEMBER_SET_FOR_EACH (member, absent) {
        uint32_t size = member_set_count(voters);
        struct member_set next = voters;
        member_set_remove(&next, member);
        zones_fill(zones, &next, zones_neighbors(zones, healthy, member), size, size, NULL);
        zones_fill(zones, &next, healthy, size, zones_limit(SPREAD_QUORUM, size), NULL);
        bool may_shrink = healer->outlook->moves_replicas && size > REPLICAS_UP_MIN &&
                          zones_spread(zones, next) >= zones_spread(zones, voters);
        if (member_set_count(next) == size || may_shrink) voters = next;
    }
    return voters;
}

static struct member_set heal_voters(struct healer *healer)
{
    struct member_set voters = zones_voters_of(healer->placement, 0);
    struct member_set healthy = healer->at_least[HEAL_HEALTHY];
    /* Unlike an absent voter, a lost voter does not stay for the sake of its zone. */
    struct member_set kept = member_set_minus(voters, healer->lost);
    bool has_enough = member_set_count(member_set_union(kept, healthy)) >= REPLICAS_UP_MIN;
    if (!has_enough || !healer->outlook->moves_replicas) kept = voters;
    struct member_set next = drop_absent(healer, voters_choose(&healer->plan.zones, kept, healthy));
    if (!is_harmless(healer, voters, next, GROUP_0_VOTERS_MAX)) next = drop_absent(healer, voters);
    if (!is_harmless(healer, voters, next, GROUP_0_VOTERS_MAX)) return voters;
    healer->step->promoted = member_set_minus(next, voters);
    healer->step->demoted = member_set_minus(voters, next);
    return next;
}

/* ---- the step ---- */

static void mark_replaced(struct healer *healer, struct placement *placement)
{
    struct heal_step *step = healer->step;
    step->replaced = member_set_minus(member_set_both(step->sources, healer->lost),
                                      find_holders(&healer->plan, (1u << TABLETS_COUNT) - 1));
    MEMBER_SET_FOR_EACH (member, step->replaced) {
        placement->members[member].is_replaced = true;
    }
    MEMBER_SET_FOR_EACH (member, healer->at_least[HEAL_HEALTHY]) {
        if (placement->members[member].is_replaced) member_set_add(&step->recovered, member);
        placement->members[member].is_replaced = false;
    }
}

bool placement_heal(struct placement *placement, const struct heal_outlook *outlook,
                    struct heal_step *out_step)
{
    struct healer healer;
    healer_init(&healer, placement, outlook, out_step);
    uint64_t epoch = placement->epoch + 1;
    if (outlook->moves_replicas) {
        for (uint32_t shards = placement->shards; shards != 0; shards &= shards - 1) {
            heal_shard(&healer, (uint32_t)__builtin_ctz(shards));
        }
        plan_write(&healer.plan, placement, epoch);
    }
    mark_replaced(&healer, placement);
    if (voters_write(placement, heal_voters(&healer)) || !member_set_is_empty(out_step->recovered))
        placement->epoch = epoch;
    if (placement->epoch != epoch) return false;
    TL_ASSERT(placement_is_valid(placement));
    return true;
}
