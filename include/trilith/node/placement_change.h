/* placement_change.h - changes of the placement, and the configurations that groups derive from it.
 *
 * Role:       Decisions without effects. Every step is derived from the placement and the groups'
 *             configurations alone, not from messages, time or disk, so any leader can continue
 *             after any crash.
 * Thread:     pure.
 *
 *   placement_add      adds a store: as a voter, or as a learner if another store has its address
 *   placement_seat     that learner replaces the other store, which leaves
 *   placement_remove   the stores of an address leave
 *   placement_settle   removes a leaving store that is in no configuration any more
 *   placement_follow   the next configuration of a group
 *
 * The seat of an address is the membership that its stores have one after the other.
 */

#ifndef TL_PLACEMENT_CHANGE_H
#define TL_PLACEMENT_CHANGE_H

#include "trilith/wire/placement.h"
#include "trilith/raft/raft.h"

/* The result of a change. After any other than PLACEMENT_CHANGED the placement is unchanged. */
enum placement_verdict {
    PLACEMENT_CHANGED = 0,   /* the epoch has risen by one */
    PLACEMENT_SAME,          /* the placement already was as requested */
    PLACEMENT_REMOVED,       /* the store was removed, or its id clashes with that of a member
                              * (genesis_ids_clash): it needs an emptied directory */
    PLACEMENT_OTHER_ADDRESS, /* the store is a member under another address */
    PLACEMENT_OTHER_PORT,    /* a member has the same address with another peer address, or the
                              * same peer address with another address */
    PLACEMENT_FULL,          /* RAFT_MEMBERS_MAX members; sharded: SHARDED_MEMBERS_MAX addresses */
    PLACEMENT_UNKNOWN,       /* no member has this address */
    PLACEMENT_LAST,          /* the last voter cannot leave */
};

/* Returns the member with this id; NULL: none. */
const struct placement_member *placement_find(const struct placement *placement, raft_id id);
/* Returns the store's replica of the tablet, wanted or not; NULL: the list has none. */
const struct tablet_replica *placement_replica(const struct placement *placement, raft_group tablet,
                                               raft_id store);
uint32_t placement_voters_count(const struct placement *placement);
/* Returns whether the placement lists a replica of the group on the store. */
bool placement_gives(const struct placement *placement, raft_id store, raft_group group);
bool placement_has_removed(const struct placement *placement, raft_id id);
/* Returns the voter that has the address; NULL: none. */
const struct placement_member *placement_holder(const struct placement *placement,
                                                const char *address);
/* Returns the learner that is to replace the voter of the address; NULL: none. */
const struct placement_member *placement_successor(const struct placement *placement,
                                                   const char *address);

/* Adds a store. It becomes a voter if no voter has its address. Otherwise it becomes a learner that
 * is to replace that voter, and an earlier such learner leaves. */
enum placement_verdict placement_add(struct placement *placement, const struct member *member);

/* Makes the learner `id` the voter of its address; the present voter leaves. PLACEMENT_UNKNOWN:
 * `id` is not a learner, or its address has no voter. */
enum placement_verdict placement_seat(struct placement *placement, raft_id id);

/* Makes all stores of the address leave. PLACEMENT_SAME: they are leaving already.
 * PLACEMENT_UNKNOWN: no member has the address; a repeated request gets this after the removal is
 * complete. */
enum placement_verdict placement_remove(struct placement *placement, const char *address);

/* Makes the leaving store `id` a voter again. It keeps its log and its votes, so a group that has
 * left it out already adds it like any other member. PLACEMENT_SAME: its address has a voter. */
enum placement_verdict placement_keep(struct placement *placement, raft_id id);

/* Moves the leaving store `id` to the removed ones. PLACEMENT_UNKNOWN: it is not leaving, or a
 * tablet still lists a replica of it. When there are more than PLACEMENT_REMOVED_MAX removed
 * stores, the oldest is forgotten. Such a store no longer learns that it was removed, but it cannot
 * come back: a store that has this cluster's id and is not a member is refused as removed, and a
 * store without a cluster id has never acknowledged anything. */
enum placement_verdict placement_settle(struct placement *placement, raft_id id);

/* What a group's leader knows when it derives the next configuration. */
struct placement_outlook {
    raft_group group;
    const struct raft_conf *conf; /* the group's active one: committed, not joint */
    /* The latest committed configuration that this node knows of each group, groups_count of them;
     * NULL: unknown. That of `group` is not used. */
    const struct raft_conf *const *groups;
    uint32_t groups_count;
    /* Returns whether a learner in `conf` has caught up, so that it may become a voter. */
    bool (*is_ready)(const void *context, raft_id id);
    const void *context;
};

/* Derives the configuration to propose, with the placement's epoch. false: there is no step to take
 * now.
 *
 * A new member becomes a learner of group 0, then a learner and later a voter of the data groups,
 * and last a voter of group 0. A leaving member is removed from the data groups first, then from
 * group 0. Two conditions delay a removal:
 *   - A store that is being replaced stays until its successor is ready to vote, so that one joint
 *     change exchanges them. In group 0 it may stay longer, until every data group is known to have
 *     removed it.
 *   - The remaining voters have to be a majority of the voters wanted.
 * When a leaving member is not in the configuration, the same configuration is proposed with the
 * newer epoch, which placement_is_gone() needs. */
bool placement_follow(const struct placement *placement, const struct placement_outlook *outlook,
                      struct raft_conf *out_target);

/* Like placement_follow(), for a tablet: derived from its replicas in the placement; `groups` is
 * not used. New replicas become learners first, and voters when they have caught up. A replica is
 * removed only if the remaining voters are a majority of the replicas wanted and, while further
 * replicas are to be added, not fewer than now. When a replica that was taken away is not in the
 * configuration, the same configuration is proposed with the newer epoch. */
bool placement_follow_tablet(const struct placement *placement,
                             const struct placement_outlook *outlook, struct raft_conf *out_target);

/* Returns whether the configuration is the one that the placement wants: not joint, and with
 * exactly the wanted replicas, all of them voters. */
bool placement_is_followed(const struct placement *placement, raft_group tablet,
                           const struct raft_conf *conf);

/* The replicas of a tablet that a store has had before. */
struct replica_past {
    bool has_destroyed;
    uint64_t destroyed; /* `joined` of the newest destroyed one */
};

/* Returns the replica that a store without one has to create: the placement lists it, and the store
 * has not destroyed it before. NULL: none. */
const struct tablet_replica *placement_missing(const struct placement *placement, raft_group tablet,
                                               raft_id store, const struct replica_past *past);

/* Returns whether the store has to destroy its replica of the tablet, because the placement does
 * not list it any more. false if the placement is older than the replica. */
bool placement_has_forgotten(const struct placement *placement, raft_group tablet, raft_id store,
                             uint64_t joined);

/* Returns whether no configuration contains the leaving member `id`, now or later. The known
 * configurations may be old, and the leader of a group may not know this placement yet. So each
 * group needs a configuration of this epoch without the member: the group then accepts none of an
 * older epoch, and configurations of this and later epochs do not add a leaving member. */
bool placement_is_gone(const struct placement *placement, raft_id id,
                       const struct raft_conf *const *groups, uint32_t groups_count);

/* Returns how many voters may still fail: the number of able ones beyond a majority. Negative: how
 * many are missing for a quorum. */
int32_t placement_can_lose(const struct placement *placement,
                           bool (*is_able)(const void *context, raft_id id), const void *context);

/* Returns the minimum of placement_can_lose() and of the same count for each placed tablet,
 * assuming that the tablet has its wanted replicas. */
int32_t placement_all_can_lose(const struct placement *placement,
                               bool (*is_able)(const void *context, raft_id id),
                               const void *context);

#endif
