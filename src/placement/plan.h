/* plan.h - the working copy of a placement, which plans and steps of healing change.
 *
 * Thread:     any; the functions use only their arguments.
 */

#ifndef TL_PLAN_H
#define TL_PLAN_H

#include "trilith/placement/zones.h"

/* The wanted number of running replicas of a tablet, including guests. */
#define REPLICAS_UP_MIN 3u
#define ALL_TABLETS ((1u << TABLETS_COUNT) - 1)

/* The sets contain positions in placement->members. Arrays of shards are indexed by the shard's
 * number, which starts at 1. Arrays and bit masks of tablets are indexed by the group minus 1. */
struct plan {
    struct member_set members; /* the active members */
    struct member_set up;      /* the active members that are up */
    struct member_set demoted; /* the active members whose votes other members have */
    struct zones zones;
    bool has_zones;   /* true if two active members share a zone */
    bool leaves_down; /* true if the plan leaves replicas that are down to placement_heal() */
    uint32_t shards;  /* a bit set of the numbers of the existing shards */
    uint32_t replicas_count;
    struct member_set own[TABLETS_COUNT + 1];   /* the members of each shard */
    struct member_set homes[TABLETS_COUNT + 1]; /* the members of each shard before the plan */
    uint8_t vacancies[TABLETS_COUNT + 1];
    uint32_t tablets[TABLETS_COUNT];           /* the shard of each tablet */
    struct member_set replicas[TABLETS_COUNT]; /* the members that are to hold each tablet */
    struct member_set held[TABLETS_COUNT];     /* the members that held it before the plan */
    struct member_set guests[TABLETS_COUNT];   /* those of `held` that were guests */
    struct member_set filled[TABLETS_COUNT];   /* the members that already have its data */
    /* For each tablet, true if it has no quorum, so that its replicas cannot change. */
    bool is_stuck[TABLETS_COUNT];
    uint64_t tablet_bytes[TABLETS_COUNT];
    /* Each member's free disk space above the required minimum. */
    uint64_t spare_bytes[CLUSTER_MEMBERS_MAX];
    uint32_t loads[CLUSTER_MEMBERS_MAX]; /* each member's number of replicas in `replicas` */
};

/* ---- placement_plan.c ---- */
/* Fills the plan with the present assignment of members, tablets and replicas. `outlook` is NULL
 * for a new cluster, in which all members are up and no tablet exists yet. */
void plan_init(struct plan *plan, const struct placement *placement,
               const struct plan_outlook *outlook);
/* Returns the members that belong to no shard. */
struct member_set plan_unassigned(const struct plan *plan);
/* Returns the bit mask of the shard's tablets. */
uint32_t plan_tablets_of(const struct plan *plan, uint32_t shard);
/* Returns the number of replicas that a tablet of the shard has if enough members can hold one. */
uint32_t plan_replicas_max(const struct plan *plan, uint32_t shard);
/* Returns the members that are planned to hold any tablet of the bit mask. */
struct member_set plan_holders(const struct plan *plan, uint32_t tablets);
/* Adds members without a shard to the shard until it has `size` members, and returns the added
 * members. Only candidates with enough space are added: first those that hold the shard's tablets,
 * then the preferred ones. A member of an overfull zone does not join, so that the place remains
 * free for a member of the missing zone. */
struct member_set plan_recruit(struct plan *plan, uint32_t shard, uint32_t size,
                               struct member_set candidates, struct member_set preferred);
/* Returns the largest group of the pool's members that has the spread, with REPLICAS_UP_MIN to
 * size_max members, or the empty set. Members of the tablet's shard are preferred, then members
 * that need no copy, and then members with few replicas. Guests stand in for missing members, and
 * otherwise only complete a group of the minimum size or of at most wanted_size. */
struct member_set plan_select(const struct plan *plan, uint32_t tablet, struct member_set pool,
                              enum spread spread, uint32_t size_max, uint32_t wanted_size);
/* Returns the active members that have disk space for those tablets in the bit mask whose data they
 * lack. If counts_planned is true, the space must also suffice for their planned replicas. */
struct member_set plan_find_space(const struct plan *plan, uint32_t tablets, bool counts_planned);
/* Sets the planned replicas of the tablet. Returns false, and changes nothing, if the tablet has no
 * quorum, or if replicas that are still leaving fill its list. */
bool plan_try_replicas(struct plan *plan, const struct placement *placement, uint32_t tablet,
                       struct member_set replicas);
/* Writes the plan into the placement. If anything changes, the placement gets `epoch` as its
 * version number, and the result is true. */
bool plan_write(const struct plan *plan, struct placement *placement, uint64_t epoch);

/* ---- placement_voters.c ---- */
/* Returns the voters of group 0 by the rule in placement_plan.h. The present voters are preferred,
 * and only a member of `up` becomes a voter. The spread is not improved while the members of `up`
 * would be no majority of the new voters. */
struct member_set voters_choose(const struct plan *plan, struct member_set voters,
                                struct member_set up);
/* Returns whether there are more than three voters, and at least half of them have no replicas. */
bool voters_depend_on_idle(const struct plan *plan, struct member_set voters);
/* Sets is_non_voting of all members. Returns whether a flag has changed; the epoch is unchanged. */
bool voters_write(struct placement *placement, struct member_set voters);

#endif
