/* facts.h - what the reports say about each member and group, indexed for the checks. */

#ifndef TL_DIAGNOSIS_FACTS_H
#define TL_DIAGNOSIS_FACTS_H

#include "trilith/diagnosis/diagnosis.h"
#include "trilith/diagnosis/document.h"

struct member_facts {
    uint32_t position;
    const char *address;
    const char *zone;      /* "" if the member has none */
    const json_t *entry;   /* the element of the merged cluster's `members` */
    const json_t *status;  /* NULL if the member does not respond */
    const json_t *cluster; /* NULL if the member does not respond */
    const json_t *other;   /* the status of another store at the member's address, or NULL */
    bool is_endpoint;
    bool is_stopped;
    uint64_t reached;           /* the groups whose leader it reaches, possibly through a relay */
    struct member_set unlinked; /* the members without a connection to it, as either end says */
    struct member_set broken;   /* the members that are up, and whose link to it is broken */
};

struct group_facts {
    const struct member_facts *leader; /* the member that reports leading with a quorum, or NULL */
    /* The group in the /v1/cluster of the replica that can judge it best: its leader, or else the
     * replica with the newest term and the longest log. NULL if no such replica responds. */
    const json_t *witness;
    const json_t *newest;    /* the group in the /v1/status of the most advanced replica, or NULL */
    long long intent_age_ms; /* the age of the oldest intent on any replica */
    bool is_reached;         /* true if some member leads it or reaches its leader */
    bool is_reported;        /* true if some replica responds */
    bool has_been_led;       /* true if the log of such a replica shows an election */
};

/* The state of the weakest group. Of several states, the first one counts. */
enum tolerance {
    TOLERANCE_NO_CLUSTER,
    TOLERANCE_FORMING,      /* groups wait for their first leader */
    TOLERANCE_FULL,         /* too few voters have free space */
    TOLERANCE_DAMAGED,      /* too few replicas of a cluster without shards are intact */
    TOLERANCE_NO_QUORUM,    /* too few voters of a cluster without shards are up */
    TOLERANCE_BELOW_QUORUM, /* too few voters of some group are up or able */
    TOLERANCE_QUORUM,
};

struct facts {
    json_t *cluster; /* the merged /v1/cluster */
    bool is_sharded;
    uint32_t members_count;
    struct member_facts members[CLUSTER_MEMBERS_MAX];
    struct member_set reporting; /* the members with a status */
    struct member_set up;        /* the members that respond or are live */
    struct member_set heard;     /* the members that some other member is connected to */
    struct member_set starting;  /* the members that may not have made their connections yet */
    struct group_facts groups[TABLETS_COUNT + 1];
    uint64_t tablets;        /* the data groups */
    uint64_t without_leader; /* the data groups without a leader, including those without quorum */
    uint64_t without_quorum;
    uint64_t read_only;
    bool is_membership_lost; /* true if group 0 has no quorum */
    bool is_moving;          /* true if replicas are being added or removed */
    enum tolerance tolerance;
};

/* ---- facts.c ---- */

/* Fills the empty facts, which borrow from the reports. The caller owns facts->cluster. */
void facts_gather(struct facts *facts, const struct node_report *reports, size_t count);
/* Returns whether one of the members has this address. */
bool facts_has_address(const struct facts *facts, struct member_set members, const char *address);
/* Returns whether a cluster without shards refuses writes because of damaged tables. */
bool facts_is_too_damaged(const struct facts *facts);
/* Returns the element of a /v1/cluster's `members` that has the member's store, or NULL. */
json_t *facts_find_entry(const json_t *cluster, const struct member_facts *member);

/* ---- merge.c ---- */

/* Corrects facts->cluster with the facts of the members and groups. */
void merge_reports(struct facts *facts);
/* Returns whether too few voters of a group, a shard or the cluster are up. */
bool merge_lacks_quorum(const json_t *part);
/* Returns how many of the missing voters of a group, a shard or the cluster must return. */
long long merge_count_must_return(const json_t *part);

#endif
