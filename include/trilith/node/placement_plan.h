/* placement_plan.h - plans the placement of a sharded cluster: the members and tablets of each
 *                    shard, and the replicas of each tablet.
 *
 * Role:       Decisions without effects, derived from the placement and from the members that are
 *             up. A plan changes the list of a tablet's replicas; a row never moves to another
 *             tablet. placement_change.h then derives the tablets' configurations from the lists.
 * Thread:     pure.
 *
 *   Members    are divided evenly among the shards; as few as possible change their shard.
 *   Tablets    are divided evenly among the shards; as few as possible change their shard.
 *   Replicas   of a tablet are on the members of its shard, at most TABLET_REPLICAS_MAX. While
 *              fewer than three of these members are up, members of other shards hold replicas as
 *              guests: those that are up and have the fewest replicas. A cluster with one replica
 *              for each shard has no guests.
 *   Space      Where a plan has a choice, it takes members that have space for the replicas. It
 *              does not refuse for lack of space; the caller asks placement_missing_bytes().
 *
 * With --replicas the number of shards follows from the number of members: the smallest that can
 * hold all of them. With --shards an operator sets the number of shards, and a new member
 * belongs to no shard until the operator assigns it or divides the members again.
 */

#ifndef TL_PLACEMENT_PLAN_H
#define TL_PLACEMENT_PLAN_H

#include "trilith/wire/placement.h"

/* A table may take this many times the bytes of its snapshot, because pages are not full. */
#define SNAPSHOT_SPACE_FACTOR 2u

/* What the planning node knows of the other members and of the tablets. */
struct plan_outlook {
    bool (*is_up)(const void *context, raft_id store);
    /* The tablet has a leader that is in contact with a majority of the voters. */
    bool (*has_quorum)(const void *context, raft_group tablet);
    /* The replica, which the present placement lists, has the tablet's data. */
    bool (*is_filled)(const void *context, raft_group tablet, const struct tablet_replica *replica);
    uint64_t (*free_bytes)(const void *context, raft_id store); /* UINT64_MAX: unknown */
    const void *context;
    uint64_t tablet_bytes[TABLETS_COUNT]; /* that of group n is at n - 1 */
    uint64_t free_bytes_min;              /* a member has to keep this much */
};

enum plan_verdict {
    PLAN_CHANGED = 0,
    PLAN_SAME,        /* nothing to change; the placement is unchanged, as with all that follow */
    PLAN_NOT_SHARDED, /* the cluster was formed without shards, which cannot be changed */
    PLAN_BY_REPLICAS, /* formed with --replicas: the number of shards cannot be set */
    PLAN_FEW_MEMBERS, /* fewer than two members for each of several shards are up */
    PLAN_UNKNOWN_SHARD,
    PLAN_UNKNOWN_MEMBER,  /* no member has this address */
    PLAN_SHARD_TOO_SMALL, /* fewer than two members of the member's present shard would be up */
    PLAN_LAST_MEMBER,     /* a shard would lose its last member, and no other can replace it */
    PLAN_NO_QUORUM,       /* a tablet that would get other replicas has no quorum */
};

struct plan_result {
    enum plan_verdict verdict;
    uint32_t shard; /* the shard that one of the last three verdicts refers to; otherwise 0 */
};

/* Makes the placement of a cluster, sharded or not, before the first change. It depends on the
 * genesis alone. Its replicas have `joined` 0. */
void placement_plan_first(struct placement *placement, const struct genesis *genesis);

/* Divides the members that are up into shards_count (>= 1) shards; other members then belong to
 * none. With the present number of shards this repairs them: it replaces members that are not up.
 * The epoch rises by one. */
struct plan_result placement_plan_reshard(struct placement *placement, uint32_t shards_count,
                                          const struct plan_outlook *outlook);

/* Moves the member with this address to the shard. The epoch rises by one. */
struct plan_result placement_plan_assign(struct placement *placement, const char *address,
                                         uint32_t shard, const struct plan_outlook *outlook);

/* Completes a change of the members that was made in the placement (placement_change.h) and is not
 * written yet; the epoch stays. A store that has replaced another one gets its shard, and a new
 * replica for each of its replicas. A shard without members gets a member that is up: one without a
 * shard, or else one of a shard with more than two. After PLAN_NO_QUORUM, and after
 * PLAN_LAST_MEMBER, which only a removal can cause, the caller must not write the placement. */
struct plan_result placement_plan_members(struct placement *placement,
                                          const struct plan_outlook *outlook);

/* Gives a member whose removal was canceled a shard: the smallest one of which it still has a
 * replica. placement_plan_members() completes the change. */
void placement_plan_return(struct placement *placement, raft_id store);

/* Returns how much free space the store lacks for its wanted replicas that are not filled; 0: none.
 * The replicas that it gives away do not count, because they may leave last. */
uint64_t placement_missing_bytes(const struct placement *placement, raft_id store,
                                 const struct plan_outlook *outlook);

/* Deletes taken-away replicas from the lists once they are gone: the tablet has a committed
 * configuration without them that is not joint and whose epoch is not below `left`. Returns whether
 * that changed the placement; if so, the epoch has risen by one. */
bool placement_forget(struct placement *placement,
                      bool (*is_gone)(const void *context, raft_group tablet,
                                      const struct tablet_replica *replica),
                      const void *context);

/* Returns the replica that should lead the tablet when possible. It is on the first member of the
 * tablet's shard that has one. With one leader for a shard, the writes of all its tablets share
 * their frames and their log commits. NULL: none. */
const struct tablet_replica *placement_preferred_leader(const struct placement *placement,
                                                        raft_group tablet);

#endif
