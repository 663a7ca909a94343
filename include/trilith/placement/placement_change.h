/* placement_change.h - changes of the placement, and the configurations that groups derive from it.
 *
 * Role:       Makes decisions and does no I/O. Every step is derived from the placement and the
 *             groups' configurations alone, not from messages, time or disk, so any leader can
 *             continue after any crash.
 * Thread:     any; the functions use only their arguments.
 *
 *   placement_add      adds a store: as active, or as a successor if another store has its address
 *   placement_seat     replaces that other store by the successor, and marks the old one as leaving
 *   placement_remove   marks the stores of an address as leaving
 *   placement_settle   removes a leaving store that is in no configuration any more
 *   placement_follow   derives the next configuration of a group
 *
 * The "seat" of an address is its membership, which passes to a new store when a disk is replaced.
 */

#ifndef TL_PLACEMENT_CHANGE_H
#define TL_PLACEMENT_CHANGE_H

#include "trilith/wire/member_set.h"
#include "trilith/wire/placement.h"
#include "trilith/raft/raft.h"

/* The result of a change. Only PLACEMENT_CHANGED means that the placement was modified. */
enum placement_verdict {
    PLACEMENT_CHANGED = 0, /* the epoch has risen by one */
    PLACEMENT_SAME,        /* the placement already was as requested */
    /* The store was removed, or its id clashes with a member's id (genesis_ids_clash()). Its
     * directory must be emptied. */
    PLACEMENT_REMOVED,
    PLACEMENT_OTHER_ADDRESS, /* the store is a member under another address */
    /* A member has the same address with another peer address, or the same peer address with
     * another address. */
    PLACEMENT_OTHER_PORT,
    /* The placement has its limit of stores, of active members, or of voters (placement.h). */
    PLACEMENT_FULL,
    PLACEMENT_UNKNOWN, /* no member has this address */
    PLACEMENT_LAST,    /* the last voter cannot leave */
};

/* Returns the member with this id, or NULL. */
const struct placement_member *placement_find(const struct placement *placement, raft_id id);
/* Returns the store's replica of the tablet, even if it is being removed, or NULL if the tablet
 * lists none. */
const struct tablet_replica *placement_replica(const struct placement *placement, raft_group tablet,
                                               raft_id store);
/* Returns the number of members that should vote in group 0. */
uint32_t placement_voters_count(const struct placement *placement);
/* Returns the number of voters below which none is demoted in a cluster without --shards. It is at
 * least three, and leaves at most one demotion for each node that has joined. */
uint32_t placement_voters_min(const struct placement *placement);
/* Returns whether the store is not among those that formed the cluster. */
bool placement_has_joined(const struct placement *placement, const struct store_id *id);
/* Returns whether the store should vote in the group. */
bool placement_wants_vote(const struct placement *placement, raft_group group, raft_id store);
uint32_t placement_active_count(const struct placement *placement);
/* Returns whether the placement lists a replica of the group on the store. */
bool placement_gives(const struct placement *placement, raft_id store, raft_group group);
/* Returns the active member that has the address, or NULL. */
const struct placement_member *placement_holder(const struct placement *placement,
                                                const char *address);
/* Returns the store that is to replace the active member with this address, or NULL. */
const struct placement_member *placement_successor(const struct placement *placement,
                                                   const char *address);

/* Adds a store to the placement. The store becomes active if no active member has its address.
 * Otherwise it becomes the successor of that member, and any earlier successor is marked as
 * leaving. */
enum placement_verdict placement_add(struct placement *placement, const struct member *member);

/* Makes the successor `id` the active member of its address, and marks the present one as leaving.
 * The successor inherits the vote and the drain. Returns PLACEMENT_UNKNOWN if `id` is not a
 * successor, or its address has no active member. */
enum placement_verdict placement_seat(struct placement *placement, raft_id id);

/* Marks all stores with the address as leaving. Returns PLACEMENT_SAME if they are leaving already.
 * Returns PLACEMENT_UNKNOWN if no member has the address, as when a request is repeated after the
 * removal is complete. */
enum placement_verdict placement_remove(struct placement *placement, const char *address);

/* Makes the leaving store `id` active again. The store keeps its log and its votes, so a group
 * that has already removed it adds it like any other member. Returns PLACEMENT_SAME if its address
 * has an active member. */
enum placement_verdict placement_keep(struct placement *placement, raft_id id);

/* Sets whether the stores with the address are drained. Returns PLACEMENT_UNKNOWN if no member has
 * the address. */
enum placement_verdict placement_drain(struct placement *placement, const char *address,
                                       bool is_drained);

/* Moves the leaving store `id` to the list of removed stores. Returns PLACEMENT_UNKNOWN if the
 * store is not leaving, or a tablet still lists a replica on it. When there are more than
 * PLACEMENT_REMOVED_MAX removed stores, the oldest is forgotten. A forgotten store no longer learns
 * that it was removed, but it cannot come back: a store that has this cluster's id and is not a
 * member is refused as removed, and a store without a cluster id has never acknowledged
 * anything. */
enum placement_verdict placement_settle(struct placement *placement, raft_id id);

/* What a group's leader knows when it derives the next configuration. */
struct placement_outlook {
    raft_group group;
    const struct raft_conf *conf; /* the group's active configuration; committed, not joint */
    /* For each of groups_count groups, the latest committed configuration that this node knows, or
     * NULL if unknown. The element for `group` is not used. */
    const struct raft_conf *const *groups;
    uint32_t groups_count;
    /* Returns whether a member of `conf` responds and has caught up, so that it can vote. */
    bool (*is_ready)(const void *context, raft_id id);
    const void *context;
    bool expects_demotion;     /* true if a voter is down, and is demoted unless it returns soon */
    struct member_set sending; /* the members that need the group for their tentative writes */
};

/* Derives the next configuration that a group's leader proposes, with the placement's epoch.
 * Returns false if there is no step to take now.
 *
 * A new member becomes a learner of group 0, then a learner and later a voter of the data groups,
 * and last a voter of group 0. A member with is_non_voting stays a learner, or is demoted to one. A
 * leaving member is removed from the data groups first, then from group 0. Two conditions delay a
 * removal, and the second also a demotion:
 *   - A store that is being replaced stays until its successor is ready to vote, so that one joint
 *     change exchanges them. In group 0 it may stay longer, until every data group is known to have
 *     removed it.
 *   - The remaining voters have to be a majority of the voters wanted.
 * When a leaving member is not in the configuration, the same configuration is proposed with the
 * newer epoch, which placement_is_gone() needs. */
bool placement_follow(const struct placement *placement, const struct placement_outlook *outlook,
                      struct raft_conf *out_target);

/* Derives the next configuration of a tablet from its replicas in the placement, like
 * placement_follow(); outlook->groups is not used. New replicas become learners first, and voters
 * when they have caught up. A replica is removed only if the remaining voters are a majority of the
 * replicas wanted and, while further replicas are to be added, not fewer than now. When a replica
 * that is being removed is not in the configuration, the same configuration is proposed with the
 * newer epoch. */
bool placement_follow_tablet(const struct placement *placement,
                             const struct placement_outlook *outlook, struct raft_conf *out_target);

/* Returns whether the configuration is the one that the placement wants: not joint, and with
 * exactly the wanted replicas, all of them voters. */
bool placement_is_followed(const struct placement *placement, raft_group tablet,
                           const struct raft_conf *conf);

/* The replicas of a tablet that a store has had before. */
struct replica_past {
    bool has_destroyed;
    uint64_t destroyed; /* the epoch at which the newest destroyed replica had joined */
};

/* Returns the replica of the tablet that a store without one has to create, or NULL. That is a
 * replica which the placement lists and the store has not destroyed before. */
const struct tablet_replica *placement_missing(const struct placement *placement, raft_group tablet,
                                               raft_id store, const struct replica_past *past);

/* Returns whether the store has to destroy its replica of the tablet, because the placement does
 * not list it any more. Returns false if the placement is older than the replica. */
bool placement_has_forgotten(const struct placement *placement, raft_group tablet, raft_id store,
                             uint64_t joined);

/* Returns whether no configuration contains the leaving member `id`, now or later. The known
 * configurations may be old, and the leader of a group may not know this placement yet. So each
 * group needs a configuration of this epoch without the member: the group then accepts none of an
 * older epoch, and configurations of this and later epochs do not add a leaving member. */
bool placement_is_gone(const struct placement *placement, raft_id id,
                       const struct raft_conf *const *groups, uint32_t groups_count);

#endif
