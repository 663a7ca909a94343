/* placement_heal.h - moves a cluster towards the best placement that its members allow.
 *
 * Role:       Decides all changes of replicas and voters that no operator has requested, and does
 *             no I/O. The decision depends only on the present placement and the present states of
 *             the members, so the order of past failures does not matter.
 * Thread:     any; the function uses only its arguments.
 *
 * The tolerance of a group is, in this order, whether the group survives the loss of any zone, and
 * how many voters it can lose. A tablet may have as many replicas as its shard has members and
 * vacancies, but at least three and at most TABLET_REPLICAS_MAX.
 *
 *   1. If the states stay the same and each member is lost or trusted, repeated steps give every
 *      group that has a quorum the best tolerance that the trusted members allow.
 *   2. No step lowers the tolerance of a group, or uses a member's reserve of disk space. The
 *      exception is a step that makes the members without replicas a minority of group 0.
 *   3. The shards and their tablets stay the same, and only a lost member leaves its shard.
 *   4. An absent member is demoted if another member can vote in its place. It keeps its data until
 *      it is lost, and gets its votes back when it is healthy. No group shrinks below three voters.
 *   5. A returner need not be healthy to get votes that raise a group's tolerance. If it fails
 *      again, it is no returner until it has been healthy, which bounds the changes that it causes.
 *
 * In a cluster that was not formed with --shards, only votes move.
 */

#ifndef TL_PLACEMENT_HEAL_H
#define TL_PLACEMENT_HEAL_H

#include "trilith/placement/placement_plan.h"
#include "trilith/wire/member_set.h"

/* The state of a member, from the worst to the best. */
enum heal_state {
    HEAL_LOST,       /* unhealthy for so long that the member is to be replaced */
    HEAL_ABSENT,     /* unhealthy for so long that the member is to lose its votes */
    HEAL_FAULTY,     /* not known to work at present */
    HEAL_RECOVERING, /* working, but not yet for long enough to be healthy */
    HEAL_HEALTHY,    /* fit to become a voter of group 0 */
    HEAL_TRUSTED,    /* fit to receive replicas too */
};

/* The input of a step. The arrays are indexed like placement.members. */
struct heal_outlook {
    const struct plan_outlook *plan; /* the tablets and the free space */
    /* The permitted changes. Exchanges of voters in group 0 of a sharded cluster, and the return
     * of votes to demoted members, are always permitted. */
    bool moves_replicas;
    bool demotes;
    /* The recovering members that have caught up, and that are on probation only because they are
     * new. They may get the votes of an absent member. */
    struct member_set joiners;
    /* The members that have caught up after their only absence since they were last healthy. */
    struct member_set returners;
    enum heal_state states[CLUSTER_MEMBERS_MAX];
    /* The number of each member's recent losses. Members with fewer losses are preferred. */
    uint32_t losses_counts[CLUSTER_MEMBERS_MAX];
    /* The free space that each member must keep, in addition to plan->free_bytes_min. */
    uint64_t reserve_bytes[CLUSTER_MEMBERS_MAX];
};

/* The reason why a tablet is not healed. A higher value needs an operator more urgently. */
enum heal_obstacle {
    HEAL_NO_OBSTACLE,
    HEAL_MOVING,      /* an earlier move of the tablet is not complete */
    HEAL_NOT_HEALTHY, /* a member that the step depends on has not been healthy for long enough */
    HEAL_NO_MEMBER,   /* every working member already has a replica of the tablet */
    HEAL_NO_SPACE,    /* the members that could take a replica lack the free space */
    HEAL_NO_QUORUM,   /* the tablet has no quorum */
};

/* The changes that a step has made. The sets contain positions in placement.members. */
struct heal_step {
    struct member_set replaced;  /* the lost members whose last replicas move away */
    struct member_set recovered; /* the members that are no longer marked as replaced */
    struct member_set restored;  /* the members that are no longer demoted, and not lost */
    struct member_set relieved;  /* the demoted members whose replicas go to stand-ins */
    struct member_set recruited; /* the spares that join a shard */
    struct member_set sources;   /* the members that lose a replica */
    struct member_set targets;   /* the members that gain a replica */
    struct member_set promoted;  /* the new voters of group 0 */
    struct member_set demoted;   /* the former voters of group 0 */
    enum heal_obstacle obstacle; /* the most urgent obstacle of a tablet that has not changed */
    uint32_t blocked_shard;      /* the shard of that tablet */
    uint32_t blocked_member; /* an absent member with a replica of that tablet, or MEMBER_NONE */
};

/* Moves each group one step towards its best placement, and describes the step in *out_step.
 * Returns whether the placement has changed; if so, its epoch has risen by one. */
bool placement_heal(struct placement *placement, const struct heal_outlook *outlook,
                    struct heal_step *out_step);

#endif
