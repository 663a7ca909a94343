/* healer.h - the state of one call of placement_heal(), which two files share.
 *
 * Thread:     any; the functions use only their arguments.
 */

#ifndef TL_HEALER_H
#define TL_HEALER_H

#include "trilith/placement/placement_heal.h"
#include "plan.h"

struct healer {
    struct plan plan;
    const struct placement *placement;
    const struct heal_outlook *outlook;
    /* For each state, the active members that have this state or a better one. */
    struct member_set at_least[HEAL_TRUSTED + 1];
    struct member_set lost;
    struct member_set absent;    /* the members that are absent or lost */
    struct member_set available; /* the members that may get the votes of an absent member */
    struct member_set returners; /* the outlook's returners that work */
    struct heal_step *step;
};

/* Compares the tolerance of two groups, as strcmp() does, if only members in `state` or a better
 * state vote. Tolerance beyond that of size_max voters does not count. */
static inline int32_t healer_compare(const struct healer *healer, struct member_set a,
                                     struct member_set b, enum heal_state state, uint32_t size_max)
{
    const struct zones *zones = &healer->plan.zones;
    return zones_tolerance(zones, a, healer->at_least[state], size_max) -
           zones_tolerance(zones, b, healer->at_least[state], size_max);
}

/* Returns whether the change keeps the tolerance, both if the recovering members fail again and if
 * they do not. */
static inline bool healer_is_harmless(const struct healer *healer, struct member_set from,
                                      struct member_set to, uint32_t size_max)
{
    return healer_compare(healer, to, from, HEAL_RECOVERING, size_max) >= 0 &&
           healer_compare(healer, to, from, HEAL_HEALTHY, size_max) >= 0;
}

/* Records an obstacle in the step, unless the step has a more urgent one. */
static inline void heal_step_block(struct heal_step *step, enum heal_obstacle obstacle,
                                   uint32_t shard, uint32_t member)
{
    if (obstacle <= step->obstacle) return;
    step->obstacle = obstacle;
    step->blocked_shard = shard;
    step->blocked_member = member;
}

/* ---- placement_demote.c ---- */
/* Returns their replicas to the demoted members that work again. */
void healer_restore_replicas(struct healer *healer);
/* Gives the replicas of absent members to stand-ins. */
void healer_demote_replicas(struct healer *healer);
/* Returns the next voters of group 0. Without shards they are the voters of all groups. */
struct member_set healer_choose_voters(struct healer *healer);

#endif
