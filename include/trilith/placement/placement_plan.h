/* placement_plan.h - plans the placement of a sharded cluster: the members and tablets of each
 *                    shard, and the replicas of each tablet.
 *
 * Role:       Makes decisions from the placement and from the members that are up, and does no I/O.
 *             A plan changes the list of a tablet's replicas; a row never moves to another tablet.
 *             placement_change.h then derives the tablets' configurations from the lists.
 * Thread:     any; the functions use only their arguments.
 *
 *   Members    are divided evenly among the shards; as few as possible change their shard.
 *   Tablets    are divided evenly among the shards; as few as possible change their shard.
 *   Replicas   of a tablet are on the members of its shard, at most TABLET_REPLICAS_MAX. While
 *              fewer than three of these members are up, members of other shards hold replicas as
 *              "guests". The guests are the members that are up and have the fewest replicas.
 *              A cluster with one replica for each shard has no guests.
 *   Space      Where a plan has a choice, it picks members that have space for the replicas. It
 *              does not refuse for lack of space; the caller asks placement_missing_bytes().
 *   Zones      come before all of the above; see below.
 *   Voters     of group 0 are the largest set of at most GROUP_0_VOTERS_MAX members that survives
 *              the loss of any zone, or else as many as possible, spread evenly. Members without
 *              replicas are fewer than half of the voters, unless there are only three voters.
 *
 * A group survives the loss of any zone if each zone has fewer than half of its voters. Such a
 * group exists exactly if there are members in three zones. So if the members that are up are in at
 * least three zones, then after placement_plan_first(), _reshard(), _assign() and _members() every
 * tablet that has a quorum survives the loss of any zone, unless the cluster has one replica for
 * each shard. To that end a tablet leaves out members of its shard that are in an overfull zone,
 * and has guests if its shard is in fewer than three zones. With two zones, each tablet has a
 * replica in both. A division of the members gives every shard three zones if any division into
 * shards of the same sizes does. If no two members share a zone, zones have no effect on shards and
 * replicas.
 *
 * With --replicas the number of shards follows from the number of members: the smallest that can
 * hold all of them, but at most TABLETS_COUNT; further members belong to no shard. With --shards an
 * operator sets the number of shards, and a new member belongs to no shard until the operator
 * assigns it or divides the members again, or until the member fills a vacancy.
 */

#ifndef TL_PLACEMENT_PLAN_H
#define TL_PLACEMENT_PLAN_H

#include "trilith/wire/placement.h"
#include "trilith/wire/quorum.h"

/* The size of a table relative to its snapshot, at most, unless it has many long keys. The table is
 * larger because its pages are not full. */
#define SNAPSHOT_SPACE_FACTOR 2u

/* What the planning node knows of the other members and of the tablets. */
struct plan_outlook {
    bool (*is_up)(const void *context, raft_id store);
    /* Returns whether the tablet has a leader that is in contact with a majority of the voters. */
    bool (*has_quorum)(const void *context, raft_group tablet);
    /* Returns whether the replica, which the present placement lists, contains the tablet's
     * data. */
    bool (*is_filled)(const void *context, raft_group tablet, const struct tablet_replica *replica);
    uint64_t (*free_bytes)(const void *context, raft_id store); /* UINT64_MAX if unknown */
    const void *context;
    uint64_t tablet_bytes[TABLETS_COUNT]; /* the size of each tablet; group n is at index n - 1 */
    uint64_t free_bytes_min;              /* the free space that each member has to keep */
    /* True if placement_heal() finds stand-ins for members that are down, and fills vacancies. */
    bool heals;
};

enum plan_verdict {
    PLAN_CHANGED = 0,
    PLAN_SAME,        /* nothing to change; only PLAN_CHANGED modifies the placement */
    PLAN_NOT_SHARDED, /* the cluster was formed without shards, which cannot be changed */
    PLAN_BY_REPLICAS, /* the cluster was formed with --replicas, so its shard count cannot be set */
    PLAN_FEW_MEMBERS, /* too few members are up to give each of several shards two members */
    PLAN_UNKNOWN_SHARD,
    PLAN_UNKNOWN_MEMBER, /* no member has this address */
    /* the member's present shard would keep fewer than two members that are up */
    PLAN_SHARD_TOO_SMALL,
    PLAN_LAST_MEMBER, /* a shard would lose its last member, and no other can replace it */
    PLAN_NO_QUORUM,   /* a tablet that would get other replicas has no quorum */
    PLAN_MANY_SHARDS, /* there would be more shards than tablets */
    /* a tablet's list has no place for new replicas until earlier moves are complete */
    PLAN_MOVES_PENDING,
};

struct plan_result {
    enum plan_verdict verdict;
    uint32_t shard; /* the shard that a refusal refers to, or 0 */
};

static inline bool plan_is_accepted(struct plan_result result)
{
    return result.verdict == PLAN_CHANGED || result.verdict == PLAN_SAME;
}

/* Chooses the voters of group 0 for a new sharded cluster, and sets is_non_voting of all members. A
 * genesis without shards is unchanged. */
void placement_plan_genesis(struct genesis *genesis);

/* Builds the initial placement of a cluster, sharded or not, from the genesis alone. All its
 * replicas have `joined` 0. */
void placement_plan_first(struct placement *placement, const struct genesis *genesis);

/* Divides the members that are up into shards_count (>= 1) shards; the other members then belong to
 * no shard. With the present number of shards, this repairs the shards by replacing members that
 * are not up, and repairs their spread over the zones. A cluster formed with --replicas accepts
 * only its present number, and only if members share a zone. The epoch rises by one. */
struct plan_result placement_plan_reshard(struct placement *placement, uint32_t shards_count,
                                          const struct plan_outlook *outlook);

/* Moves the member with this address to the shard. The epoch rises by one. */
struct plan_result placement_plan_assign(struct placement *placement, const char *address,
                                         uint32_t shard, const struct plan_outlook *outlook);

/* Adjusts shards and replicas after a function of placement_change.h has changed the members,
 * before the placement is written; the epoch is unchanged. A store that has replaced another store
 * gets the old store's shard, and a new replica for each of its replicas. Spares fill the vacancies
 * of a shard that loses a member. A shard without members gets a member that is up, preferably one
 * without a shard, or else one from a shard with more than two. After a verdict other than
 * PLAN_CHANGED and PLAN_SAME, the caller must not write the placement. */
struct plan_result placement_plan_members(struct placement *placement,
                                          const struct plan_outlook *outlook);

/* Returns whether an active member has a zone. */
bool placement_has_zones(const struct placement *placement);

/* Predicts the tolerance of all groups for the time when they have the voters that the placement
 * wants, if the members in `able` work. */
struct quorum placement_predict(const struct placement *placement, struct member_set able);

/* Adds a vacancy to the shard of a member that is about to be removed, so that the shard keeps its
 * size. Does nothing in a cluster that was not formed with --shards. */
void placement_plan_vacancy(struct placement *placement, const char *address);

/* Assigns a member whose removal was canceled to a shard of which it still has a replica: a shard
 * with a vacancy, the shard in which a spare has got its place, or else the smallest. That spare
 * becomes a spare again. Unless the result is PLAN_NO_QUORUM, placement_plan_members() completes
 * the change. */
struct plan_result placement_plan_return(struct placement *placement, raft_id store,
                                         const struct plan_outlook *outlook);

/* Returns how much free space the store lacks for the replicas that it has still to receive, or 0.
 * Replicas that move away from the store do not count as free space, because they may be removed
 * last. */
uint64_t placement_missing_bytes(const struct placement *placement, raft_id store,
                                 const struct plan_outlook *outlook);

/* Deletes replicas that are being removed from the tablets' lists once is_gone() is true for them,
 * which means that the tablet has a committed configuration without them that is not joint and
 * whose epoch is not below their `left`. The replicas of a demoted member stay unless the list is
 * nearly full. Returns whether the placement changed; if so, the epoch has risen by one. */
bool placement_forget(struct placement *placement,
                      bool (*is_gone)(const void *context, raft_group tablet,
                                      const struct tablet_replica *replica),
                      const void *context);

/* Returns the replica that should lead the tablet when possible, or NULL. That is the replica on
 * the first member of the tablet's shard that has a replica. With one leader for a shard, the
 * writes of all its tablets share their frames and their log commits. If these members have zones,
 * the shards take turns among the zones, and the leader is the first member in the shard's zone.
 * Drained members are left out.
 *
 * A release that changes this rule must add a format version (formats.h), because nodes with the
 * same version must agree on the result (leadership/leader.c). */
const struct tablet_replica *placement_preferred_leader(const struct placement *placement,
                                                        raft_group tablet);

#endif
