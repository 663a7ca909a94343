/* placement_heal.c - computes the best replicas of each group, and the next step towards them. */

#include "trilith/placement/placement_heal.h"

#include "healer.h"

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

    healer->lost = member_set_minus(plan->members, healer->at_least[HEAL_ABSENT]);
    healer->absent = member_set_minus(plan->members, healer->at_least[HEAL_FAULTY]);
    healer->returners = member_set_both(outlook->returners, healer->at_least[HEAL_RECOVERING]);
    if (outlook->demotes) {
        struct member_set joiners =
            member_set_both(outlook->joiners, healer->at_least[HEAL_RECOVERING]);
        healer->available = member_set_union(healer->at_least[HEAL_TRUSTED],
                                             member_set_minus(joiners, plan->demoted));
    }
    /* A member that is down keeps its rank in plan_select() until it is lost. */
    plan->up = healer->at_least[HEAL_ABSENT];
}

/* ---- the best replicas of a tablet ---- */

/* Returns the replicas that the tablet should have if only `targets` can receive a copy. */
static struct member_set find_desired(const struct healer *healer, uint32_t tablet,
                                      struct member_set targets, uint32_t size_max)
{
    const struct plan *plan = &healer->plan;
    struct member_set held = plan->held[tablet];
    struct member_set pool = member_set_union(member_set_minus(held, healer->lost), targets);
    enum spread spread = zones_best_spread(&plan->zones, pool);
    struct member_set best = plan_select(plan, tablet, pool, spread, size_max, size_max);
    if (member_set_is_empty(best)) return held;
    if (member_set_count(best) >= TL_MIN(member_set_count(held), size_max)) return best;
    /* A lost member may return with its data, so a tablet shrinks only to gain tolerance. If the
     * target of a move is lost, the tolerance is still that of the voters before the move. */
    struct member_set filled = plan->filled[tablet];
    struct member_set voters = member_set_is_empty(member_set_minus(held, filled)) ? held : filled;
    return healer_compare(healer, best, voters, HEAL_ABSENT, size_max) > 0 ? best : held;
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
                if (healer_is_harmless(healer, held, next, size_max)) return next;
            }
        }
    }
    return healer_is_harmless(healer, held, desired, size_max) ? desired : held;
}

/* Returns whether the tablet waits for a copy that is still expected to complete. */
static bool is_moving(const struct healer *healer, uint32_t tablet)
{
    const struct plan *plan = &healer->plan;
    struct member_set unfilled = member_set_minus(plan->held[tablet], plan->filled[tablet]);
    if (!member_set_equal(plan->replicas[tablet], plan->held[tablet])) return true;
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
           zones_spread(&plan->zones, held) == zones_best_spread(&plan->zones, plan->members);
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
        bool is_better = healer_compare(healer, desired, held, HEAL_ABSENT, size_max) > 0;
        return is_better ? HEAL_NO_SPACE : HEAL_NO_MEMBER;
    }

    struct member_set next = find_step(healer, held, desired, size_max);
    if (member_set_equal(next, held)) return HEAL_NOT_HEALTHY;
    return plan_try_replicas(plan, healer->placement, tablet, next) ? HEAL_NO_OBSTACLE
                                                                    : HEAL_MOVING;
}

/* ---- shards ---- */

/* Adds spares to the shard's members until there are `size`. `lost` are the members whose places
 * are to be filled, preferably by members of the same zone. */
static void recruit(struct healer *healer, uint32_t shard, uint32_t size, struct member_set lost)
{
    struct plan *plan = &healer->plan;
    struct member_set trusted = healer->at_least[HEAL_TRUSTED];
    struct member_set neighbors = {};
    MEMBER_SET_FOR_EACH (member, lost) {
        neighbors = member_set_union(neighbors, zones_neighbors(&plan->zones, trusted, member));
    }
    MEMBER_SET_FOR_EACH (member, trusted) {
        if (healer->outlook->losses_counts[member] > 0) member_set_remove(&neighbors, member);
    }

    struct member_set recruited = plan_recruit(plan, shard, size, trusted, neighbors);
    healer->step->recruited = member_set_union(healer->step->recruited, recruited);
}

static void heal_shard(struct healer *healer, uint32_t shard)
{
    struct plan *plan = &healer->plan;
    struct member_set *own = &plan->own[shard];
    uint32_t tablets = plan_tablets_of(plan, shard);
    uint32_t size = member_set_count(*own) + plan->vacancies[shard];
    uint32_t size_max = plan_replicas_max(plan, shard);

    struct member_set with_data = member_set_union(plan_holders(plan, tablets), plan->demoted);
    struct member_set lost = member_set_both(member_set_both(*own, healer->lost), with_data);
    *own = member_set_minus(*own, lost);
    recruit(healer, shard, size, lost);

    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (plan->tablets[i] != shard) continue;
        enum heal_obstacle obstacle = heal_tablet(healer, i, size_max);
        struct member_set blocked = member_set_both(plan->held[i], healer->lost);
        if (!member_set_is_empty(blocked) || obstacle == HEAL_NO_SPACE)
            heal_step_block(healer->step, obstacle, shard, member_set_next(&blocked, 0));
    }

    /* A lost member stays in its shard until a spare has its place or its replicas have moved. */
    lost = member_set_both(lost, plan_holders(plan, tablets));
    zones_fill(&plan->zones, own, lost, size, size, NULL);
    plan->vacancies[shard] = (uint8_t)(size - member_set_count(*own));
}

/* ---- the step ---- */

/* Plans the next replicas of all tablets, and describes the changes in the step. */
static void heal_replicas(struct healer *healer)
{
    struct plan *plan = &healer->plan;
    struct heal_step *step = healer->step;
    struct member_set demoted = plan->demoted;
    healer_restore_replicas(healer);
    step->restored = member_set_minus(demoted, plan->demoted);

    if (healer->outlook->moves_replicas) {
        for (uint32_t shards = plan->shards; shards != 0; shards &= shards - 1) {
            heal_shard(healer, (uint32_t)__builtin_ctz(shards));
        }
        plan->demoted = member_set_minus(plan->demoted, healer->lost);
    }
    if (healer->outlook->demotes) healer_demote_replicas(healer);

    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        step->sources =
            member_set_union(step->sources, member_set_minus(plan->held[i], plan->replicas[i]));
        step->targets =
            member_set_union(step->targets, member_set_minus(plan->replicas[i], plan->held[i]));
    }
    struct member_set with_data = member_set_union(plan_holders(plan, ALL_TABLETS), plan->demoted);
    struct member_set emptied =
        member_set_minus(member_set_union(step->sources, demoted), with_data);
    step->replaced = member_set_both(emptied, healer->lost);
    step->relieved = member_set_both(step->sources, plan->demoted);
}

static void mark_replaced(struct healer *healer, struct placement *placement)
{
    struct heal_step *step = healer->step;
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
    if (genesis_is_sharded(&placement->genesis)) heal_replicas(&healer);
    struct member_set voters = healer_choose_voters(&healer);

    uint64_t epoch = placement->epoch + 1;
    plan_write(&healer.plan, placement, epoch);
    mark_replaced(&healer, placement);
    if (voters_write(placement, voters) || !member_set_is_empty(out_step->recovered))
        placement->epoch = epoch;
    if (placement->epoch != epoch) return false;
    TL_ASSERT(placement_is_valid(placement));
    return true;
}
