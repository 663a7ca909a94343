/* zones.h - spreads the members of groups and of shards over zones.
 *
 * Role:       The parts of the planner (placement_plan.h) that know about zones. A group of n
 *             members survives the loss of any zone if no zone has more than (n - 1) / 2 of them.
 * Thread:     any; the functions use only their arguments.
 */

#ifndef TL_ZONES_H
#define TL_ZONES_H

#include "trilith/placement/placement_plan.h"
#include "trilith/wire/member_set.h"

/* The zones of a list of members, numbered in the order of their first members. */
struct zones {
    uint32_t members_count;
    uint32_t count;
    uint8_t of[CLUSTER_MEMBERS_MAX];        /* the number of each member's zone */
    const char *names[CLUSTER_MEMBERS_MAX]; /* each zone's name, borrowed from a member */
};

/* How well a group is spread over the zones; a higher value is better. */
enum spread {
    SPREAD_NONE,   /* one zone has all members */
    SPREAD_COPY,   /* a member remains after the loss of any zone */
    SPREAD_QUORUM, /* a majority remains after the loss of any zone */
};

/* Appends a member to the list. A member without a zone gets a zone of its own. */
void zones_add(struct zones *zones, const struct member *member);
/* Lists all members of the placement. */
void zones_init(struct zones *zones, const struct placement *placement);
/* Returns whether two members of the set are in the same zone. */
bool zones_are_shared(const struct zones *zones, struct member_set set);
/* Returns the members of the set that are in the zone of `member`. */
struct member_set zones_neighbors(const struct zones *zones, struct member_set set,
                                  uint32_t member);

enum spread zones_spread(const struct zones *zones, struct member_set group);
/* Returns the most members that one zone may have in a group with this size and spread. */
uint32_t zones_limit(enum spread spread, uint32_t size);
/* Returns the best spread that a group of members from the set can have. */
enum spread zones_best_spread(const struct zones *zones, struct member_set set);
/* Returns a number that rises with the group's tolerance (placement_heal.h) if only the members of
 * `working` vote. Tolerance beyond that of a group of size_max members does not count. */
int32_t zones_tolerance(const struct zones *zones, struct member_set group,
                        struct member_set working, uint32_t size_max);

/* Adds candidates to the group until the group has `size` members, or each further candidate would
 * give its zone more than `limit` members. The candidate with the lowest load is added first, then
 * the candidate whose zone has the fewest members in the group. `loads` may be NULL. */
void zones_fill(const struct zones *zones, struct member_set *group, struct member_set candidates,
                uint32_t size, uint32_t limit, const uint32_t *loads);

/* Exchanges movable members between shards, so that each shard has members in three zones if
 * possible, and then so that more of a shard's members can hold its replicas. shards[0] are the
 * members without a shard. The shards keep their sizes. An exchange is preferred if it leaves more
 * members in their `homes`, which are their shards before the plan. */
void zones_mix_shards(const struct zones *zones, struct member_set shards[TABLETS_COUNT + 1],
                      const struct member_set homes[TABLETS_COUNT + 1], struct member_set movable);

/* Returns the members that vote in the group once the group has followed the placement. */
struct member_set zones_voters_of(const struct placement *placement, raft_group group);

#endif
