/* placement.h - the placement: the wanted members of the cluster, and the stores of each tablet.
 *
 * Role:       The placement and its encoding (src/wire/FORMAT.md 9). It is the value of one key of
 *             group 0, PLACEMENT_KEY, and is written with a condition on the revision that was
 *             read. So it needs no state machine of its own, and snapshots, digests and flushes
 *             cover it like any row. placement_change.h derives changes and configurations from it;
 *             placement_plan.h plans the placement of a sharded cluster.
 * Thread:     pure.
 */

#ifndef TL_PLACEMENT_H
#define TL_PLACEMENT_H

#include "trilith/wire/genesis.h"

#define PLACEMENT_KEY "placement"
#define PLACEMENT_REMOVED_MAX 4096u

/* The stage of a store's membership. These numbers are stored. */
enum member_role {
    MEMBER_SUCCESSOR = 1, /* a learner that is to replace the active member with its address */
    MEMBER_ACTIVE = 2,    /* a regular member, which votes in group 0 unless it is_non_voting */
    MEMBER_LEAVING = 3,   /* a member being removed, listed until no configuration contains it */
};

struct placement_member {
    struct member member;
    enum member_role role;
    uint32_t shard; /* the member's shard; 0 if none, or if the cluster has no shards */
    /* True from the automatic replacement of the member until the member is healthy or has a shard
     * again. The flag only informs operators. */
    bool is_replaced;
    bool is_drained; /* true if the member is to lead a group only when no other member can */
    /* True while other members have this member's votes (placement_heal.h). Without shards the
     * member is_non_voting meanwhile. With shards its removed replicas stay listed. */
    bool is_demoted;
};

static inline bool placement_member_votes(const struct placement_member *member)
{
    return member->role == MEMBER_ACTIVE && !member->member.is_non_voting;
}

/* Limit of the members that vote in group 0 of a sharded cluster. */
#define GROUP_0_VOTERS_MAX 7u

/* Limit of the wanted replicas of a tablet, guests (placement_plan.h) included. */
#define TABLET_REPLICAS_MAX 7u

/* A replica of a tablet. In the consensus core its id is raft_id_of_replica(store, joined). */
struct tablet_replica {
    raft_id store;   /* the store of the member that holds the replica */
    uint64_t joined; /* the placement epoch in which the replica was added */
    uint64_t left;   /* the placement epoch in which the replica was removed; 0 if still wanted */
};

/* The replicas of a tablet. A removed replica stays in the list until no configuration of the
 * tablet can contain it. Its store gets a new replica only after that, so a store appears at most
 * once in the list. */
struct tablet {
    uint32_t shard;
    uint32_t replicas_count;
    struct tablet_replica replicas[RAFT_MEMBERS_MAX]; /* in the order of `store` */
};

/* The cluster's members and the location of each tablet. Members are in the order in which their
 * addresses were added. Several may have the same address: the old store, and its replacement after
 * the disk was wiped. At most one of them is active. */
struct placement {
    uint64_t epoch; /* version number, incremented by every change; 0 before the first change */
    struct genesis genesis; /* the genesis, from which new members create entry 1 of every group */
    uint32_t members_count; /* 1 ... CLUSTER_MEMBERS_MAX; without shards RAFT_MEMBERS_MAX */
    struct placement_member members[CLUSTER_MEMBERS_MAX];
    uint32_t removed_count;
    raft_id removed[PLACEMENT_REMOVED_MAX]; /* removed stores, which may not rejoin; oldest first */
    /* The fewest voters that any joiner has found, if those were fewer than the voters of the
     * genesis; otherwise 0. */
    uint8_t voters_min;
    /* The wall-clock time until which no dead member is replaced, in microseconds; 0 if none. */
    uint64_t paused_until_us;
    /* These fields are zero unless the cluster is sharded (genesis_is_sharded). */
    uint32_t shards; /* bit set of the existing shards: bit n is shard n, 1 ... TABLETS_COUNT */
    struct tablet tablets[TABLETS_COUNT]; /* tablets[n - 1] describes group n */
    /* For each shard, by its number, the dead or removed members whose place no spare has yet. */
    uint8_t vacancies[TABLETS_COUNT + 1];
};

/* Size limit of an encoded placement, which must fit into a bootstrap message. */
#define PLACEMENT_BYTES_MAX (168u * 1024u)

/* Creates the initial placement: the members of the genesis, all of them active. For a sharded
 * cluster the result is incomplete: use placement_plan_first(). */
void placement_from_genesis(struct placement *placement, const struct genesis *genesis);

/* Returns whether the placement is valid: no store twice, no member that was removed, 1 to
 * RAFT_MEMBERS_MAX voters, and at most one active member for an address. Members and tablets refer
 * to existing shards, replicas to members, and each tablet has a wanted replica. */
bool placement_is_valid(const struct placement *placement);

/* Returns whether the placement lists the store as removed. */
bool placement_has_removed(const struct placement *placement, raft_id id);

/* Returns whether the placement's encoding has the extension (src/wire/FORMAT.md 9). */
bool placement_is_extended(const struct placement *placement);

/* Returns the sealed entry 1 of a group, made from the initial placement. The entry is
 * byte-identical on every node. Entry 1 of a tablet is its configuration; that of any other group
 * is the genesis. */
struct buf *placement_first_entry(const struct placement *placement, raft_group group);

/* Returns a new buf with the encoding. The placement must be valid. */
struct buf *placement_encode(const struct placement *placement);
/* Decodes a placement; returns TL_OK or TL_ERR_INVALID. *out_placement is too large for the
 * stack. */
enum tl_err placement_decode(struct bytes source, struct placement *out_placement);

#endif
