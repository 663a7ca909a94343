/* placement_demote.c - moves the votes of absent members to other members, and back.
 *
 * A replacement deletes the member's data, and so waits for many minutes. But automation that
 * exchanges machines stops the next machine much sooner. A demotion can come early, because the
 * member keeps its data and its shard, and gets its votes back when it returns.
 */

#include "trilith/placement/placement_change.h"
#include "healer.h"

/* Returns whether an absent voter of the group may be dropped at the expense of the spread over the
 * zones. Its zone may return soon, so that is done only if the group cannot lose another node. */
static bool may_give_up_zone(const struct healer *healer, struct member_set voters)
{
    uint32_t present_count = member_set_count(member_set_minus(voters, healer->absent));
    return healer->outlook->demotes && present_count <= member_set_count(voters) / 2 + 1;
}

/* Returns the voters without `absent`, and with a substitute if there is one. The substitute is in
 * the same zone, or else in a zone that then has fewer than half of the voters, or as a last resort
 * in any zone. */
static struct member_set substitute(const struct healer *healer, struct member_set voters,
                                    uint32_t absent, struct member_set candidates,
                                    const uint32_t *loads)
{
    const struct zones *zones = &healer->plan.zones;
    uint32_t size = member_set_count(voters);
    struct member_set next = voters;
    member_set_remove(&next, absent);

    zones_fill(zones, &next, zones_neighbors(zones, candidates, absent), size, size, loads);
    zones_fill(zones, &next, candidates, size, zones_limit(SPREAD_QUORUM, size), loads);
    if (may_give_up_zone(healer, voters)) zones_fill(zones, &next, candidates, size, size, loads);
    return next;
}

/* ---- tablets ---- */

/* Returns the replica that the stored placement lists for the member, or NULL. */
static const struct tablet_replica *replica_of(const struct healer *healer, uint32_t tablet,
                                               uint32_t member)
{
    const struct store_id *id = &healer->placement->members[member].member.store_id;
    return placement_replica(healer->placement, tablet + 1, store_id_raft(id));
}

/* Returns the bit mask of the tablets for which the stored placement lists one of the members. */
static uint32_t tablets_listing(const struct healer *healer, struct member_set members)
{
    uint32_t tablets = 0;
    MEMBER_SET_FOR_EACH (member, members) {
        for (uint32_t i = 0; i < TABLETS_COUNT; i++)
            tablets |= (uint32_t)(replica_of(healer, i, member) != NULL) << i;
    }
    return tablets;
}

/* Returns the members that may stand in for the absent member. With --shards these are the idle
 * members, and the spares that do not stand in for another member. With --replicas a node gets a
 * shard when it joins, so every node that has joined qualifies. */
static struct member_set find_stand_ins(const struct healer *healer, uint32_t absent)
{
    const struct plan *plan = &healer->plan;
    uint32_t other_tablets =
        tablets_listing(healer, plan->demoted) & ~tablets_listing(healer, member_set_of(absent));
    struct member_set found = member_set_union(
        member_set_minus(plan->members, plan_holders(plan, ALL_TABLETS)),
        member_set_minus(plan_unassigned(plan), plan_holders(plan, other_tablets)));

    MEMBER_SET_FOR_EACH (member, plan->members) {
        const struct store_id *id = &healer->placement->members[member].member.store_id;
        if (plan->replicas_count > 0 && placement_has_joined(healer->placement, id))
            member_set_add(&found, member);
    }
    return member_set_both(found, healer->available);
}

static void demote_replicas(struct healer *healer, uint32_t absent)
{
    struct plan *plan = &healer->plan;
    struct member_set qualified = find_stand_ins(healer, absent);
    /* With fixed loads, one stand-in gets all replicas, and can later replace the member without
     * another copy. */
    uint32_t loads[CLUSTER_MEMBERS_MAX];
    memcpy(loads, plan->loads, sizeof loads);

    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        struct member_set held = plan->replicas[i];
        uint32_t size = member_set_count(held);
        if (!member_set_has(held, absent) || size < REPLICAS_UP_MIN || plan->is_stuck[i]) continue;

        /* With --replicas the joiner may have this tablet already, in place of another member. */
        bool has_joiner =
            plan->replicas_count > 0 && !member_set_is_empty(member_set_both(held, qualified));
        struct member_set stand_ins = has_joiner ? healer->available : qualified;

        /* A plan may have added a guest for the member already. */
        struct member_set next = member_set_minus(held, member_set_of(absent));
        if (size <= plan_replicas_max(plan, plan->tablets[i])) {
            if (member_set_count(substitute(healer, held, absent, stand_ins, loads)) < size)
                continue;
            struct member_set with_space = plan_find_space(plan, 1u << i, true);
            next = substitute(healer, held, absent, member_set_both(stand_ins, with_space), loads);
            if (member_set_count(next) < size) {
                heal_step_block(healer->step, HEAL_NO_SPACE, plan->tablets[i], absent);
                continue;
            }
        }
        if (plan_try_replicas(plan, healer->placement, i, next))
            member_set_add(&plan->demoted, absent);
    }
}

void healer_demote_replicas(struct healer *healer)
{
    struct member_set holders = plan_holders(&healer->plan, ALL_TABLETS);
    struct member_set absent = member_set_both(healer->absent, holders);
    MEMBER_SET_FOR_EACH (member, absent) demote_replicas(healer, member);
}

/* Returns the tablet's replicas with the demoted member in place of its stand-in, or the present
 * replicas if that would be harmful. The stand-in may have left, or may have been exchanged for any
 * other guest. */
static struct member_set restore_replica(const struct healer *healer, uint32_t tablet,
                                         uint32_t member)
{
    const struct plan *plan = &healer->plan;
    struct member_set held = plan->replicas[tablet];
    uint32_t shard = plan->tablets[tablet];
    struct member_set larger = member_set_union(held, member_set_of(member));
    if (member_set_count(held) < plan_replicas_max(plan, shard) &&
        member_set_contains(plan->own[shard], larger)) {
        if (healer_compare(healer, larger, held, HEAL_RECOVERING, TABLET_REPLICAS_MAX) >= 0)
            return larger;
    }

    const struct tablet_replica *retained = replica_of(healer, tablet, member);
    struct member_set stand_ins = {};
    MEMBER_SET_FOR_EACH (other, held) {
        const struct tablet_replica *replica = replica_of(healer, tablet, other);
        if (replica != NULL && retained != NULL && replica->joined == retained->left)
            member_set_add(&stand_ins, other);
    }

    struct member_set guests = member_set_minus(held, plan->own[shard]);
    const struct member_set choices[] = {stand_ins, member_set_both(guests, plan_unassigned(plan)),
                                         guests};
    for (uint32_t i = 0; i < TL_COUNT_OF(choices); i++) {
        MEMBER_SET_FOR_EACH (out, choices[i]) {
            struct member_set next = member_set_exchange(held, out, member);
            if (healer_compare(healer, next, held, HEAL_RECOVERING, TABLET_REPLICAS_MAX) >= 0)
                return next;
        }
    }
    return held;
}

void healer_restore_replicas(struct healer *healer)
{
    struct plan *plan = &healer->plan;
    struct member_set returned = member_set_both(plan->demoted, healer->at_least[HEAL_RECOVERING]);
    MEMBER_SET_FOR_EACH (member, returned) {
        bool is_trusted = member_set_has(healer->at_least[HEAL_TRUSTED], member);
        bool is_returner = member_set_has(healer->returners, member) &&
                           healer->outlook->losses_counts[member] <= 1;
        bool is_done = true;
        for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
            /* With --replicas, no other step gives a member the new tablets of its shard. */
            bool is_due =
                replica_of(healer, i, member) != NULL ||
                (plan->replicas_count > 0 && member_set_has(plan->own[plan->tablets[i]], member));
            if (!is_due || member_set_has(plan->replicas[i], member)) continue;

            /* A member that still votes needs no probation: the copy to its stand-in just ends. */
            bool may_return = is_trusted || member_set_has(plan->filled[i], member);
            /* An early return deletes the stand-in's copy, and so must gain tolerance. */
            struct member_set next = restore_replica(healer, i, member);
            may_return |= is_returner && healer_compare(healer, next, plan->replicas[i],
                                                        HEAL_RECOVERING, TABLET_REPLICAS_MAX) > 0;
            is_done &= may_return && plan_try_replicas(plan, healer->placement, i, next);
        }
        if (is_done) member_set_remove(&plan->demoted, member);
    }
}

/* ---- groups that have a replica on every member ---- */

/* Returns the size below which demotions do not shrink the group. */
static uint32_t voters_min(const struct healer *healer)
{
    if (!healer->outlook->moves_replicas && !healer->outlook->demotes) return UINT32_MAX;
    if (healer->placement->genesis.shards_count > 0) return REPLICAS_UP_MIN;
    return placement_voters_min(healer->placement);
}

/* Returns whether a working voter represents the absent voter's zone. With --shards that does not
 * count, because the absent voter's replacement will restore the spread. */
static bool is_represented(const struct healer *healer, struct member_set voters, uint32_t absent)
{
    struct member_set working = member_set_both(voters, healer->at_least[HEAL_RECOVERING]);
    return healer->placement->genesis.shards_count == 0 &&
           !member_set_is_empty(zones_neighbors(&healer->plan.zones, working, absent));
}

/* Exchanges each absent voter for a candidate. Without a suitable candidate the voter is dropped,
 * if enough voters remain, and the spread does not depend on its return. */
static struct member_set drop_absent(const struct healer *healer, struct member_set voters,
                                     struct member_set candidates)
{
    const struct zones *zones = &healer->plan.zones;
    struct member_set absent = member_set_both(voters, healer->absent);
    MEMBER_SET_FOR_EACH (member, absent) {
        uint32_t size = member_set_count(voters);
        struct member_set next = substitute(healer, voters, member, candidates, NULL);
        bool may_shrink =
            size > voters_min(healer) &&
            (zones_spread(zones, next) >= zones_spread(zones, voters) ||
             is_represented(healer, voters, member) || may_give_up_zone(healer, voters));
        if (member_set_count(next) == size || may_shrink) voters = next;
    }
    return voters;
}

static struct member_set choose_with_shards(const struct healer *healer, struct member_set voters)
{
    const struct plan *plan = &healer->plan;
    struct member_set healthy = healer->at_least[HEAL_HEALTHY];
    struct member_set candidates = member_set_union(healthy, healer->available);

    /* Unlike an absent voter, a lost voter does not stay for the sake of its zone. */
    struct member_set kept = member_set_minus(voters, healer->lost);
    bool has_enough = member_set_count(member_set_union(kept, healthy)) >= REPLICAS_UP_MIN;
    if (!has_enough || !healer->outlook->moves_replicas) kept = voters;

    const struct member_set choices[] = {voters_choose(plan, kept, healthy), voters};
    for (uint32_t i = 0; i < TL_COUNT_OF(choices); i++) {
        struct member_set next = drop_absent(healer, choices[i], candidates);
        if (voters_depend_on_idle(plan, next)) next = voters_choose(plan, next, healthy);
        /* The tolerance that too many idle voters add is not worth keeping. */
        if (voters_depend_on_idle(plan, voters) && member_set_contains(healthy, next)) return next;
        if (healer_is_harmless(healer, voters, next, GROUP_0_VOTERS_MAX)) return next;
    }
    return voters;
}

/* Returns the voters with a demoted member that is healthy. If its vote would give its zone half
 * of all votes, the zone's newest member does not vote, which may be the member itself. */
static struct member_set restore_voter(const struct healer *healer, struct member_set voters,
                                       uint32_t member)
{
    const struct zones *zones = &healer->plan.zones;
    struct member_set next = member_set_union(voters, member_set_of(member));
    if (zones_spread(zones, next) >= zones_spread(zones, voters)) return next;

    struct member_set neighbors = zones_neighbors(zones, next, member);
    uint32_t newest = member;
    MEMBER_SET_FOR_EACH (neighbor, neighbors) newest = neighbor;
    member_set_remove(&next, newest);
    return next;
}

static struct member_set choose_without_shards(const struct healer *healer,
                                               struct member_set voters)
{
    const struct plan *plan = &healer->plan;
    struct member_set returned = member_set_both(plan->demoted, healer->at_least[HEAL_HEALTHY]);
    if (healer->outlook->demotes) voters = drop_absent(healer, voters, returned);

    returned = member_set_minus(returned, voters);
    MEMBER_SET_FOR_EACH (member, returned) voters = restore_voter(healer, voters, member);
    return voters;
}

/* Returns the voters that result if the returners count as healthy, provided that they tolerate
 * more than `usual` or only give demoted members their votes back. Otherwise returns `usual`. */
static struct member_set choose_early(const struct healer *healer, struct member_set voters,
                                      struct member_set usual)
{
    if (member_set_contains(usual, healer->returners)) return usual;
    struct healer lenient = *healer;
    lenient.at_least[HEAL_HEALTHY] =
        member_set_union(healer->at_least[HEAL_HEALTHY], healer->returners);
    bool has_shards = healer->plan.shards != 0;
    struct member_set early =
        has_shards ? choose_with_shards(&lenient, voters) : choose_without_shards(&lenient, voters);

    if (!has_shards && member_set_contains(early, usual)) return early;
    int32_t gain = healer_compare(healer, early, usual, HEAL_RECOVERING, CLUSTER_MEMBERS_MAX);
    return gain > 0 ? early : usual;
}

struct member_set healer_choose_voters(struct healer *healer)
{
    struct member_set voters = zones_voters_of(healer->placement, 0);
    struct member_set next = healer->plan.shards != 0 ? choose_with_shards(healer, voters)
                                                      : choose_without_shards(healer, voters);
    next = choose_early(healer, voters, next);

    struct member_set electorate = member_set_union(voters, healer->plan.demoted);
    if (healer->plan.shards == 0) healer->plan.demoted = member_set_minus(electorate, next);
    healer->step->promoted = member_set_minus(next, voters);
    healer->step->demoted = member_set_minus(voters, next);
    return next;
}
