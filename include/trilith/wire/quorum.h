/* quorum.h - judges whether a Raft group has a quorum, and how many failures it tolerates.
 *
 * Role:       Every tolerance that a node or the command line shows comes from quorum_judge().
 *             All sets of one call refer to the same list of members.
 * Thread:     pure.
 */

#ifndef TL_QUORUM_H
#define TL_QUORUM_H

#include "trilith/wire/member_set.h"

/* The voters of a group. The second half is empty unless the configuration is joint. */
struct voters {
    struct member_set halves[2];
    uint32_t unlisted_counts[2]; /* further voters, which are not in the list and count as down */
    bool is_unknown;             /* true if the sets only say which members may be voters */
};

struct quorum {
    bool is_unknown; /* true if the voters are unknown, so that the other fields are pessimistic */
    bool is_lost;    /* true if some half has no majority that is up */
    struct member_set must_return; /* the voters of such halves that are down */
    /* The number of these that the weakest half lacks. Several halves together may need more. */
    uint32_t must_return_count;
    /* The number of able voters that may still fail; if negative, the number that are missing. */
    int32_t can_lose;
    bool depends_on_zone; /* true if some half has no majority outside one zone, up or not */
};

/* The result for no groups, which changes nothing in quorum_merge(). */
#define QUORUM_OF_NONE ((struct quorum){.can_lose = INT32_MAX})

static inline struct member_set voters_all(const struct voters *voters)
{
    return member_set_union(voters->halves[0], voters->halves[1]);
}

/* Judges a group. The members in `up` can vote, and those that are also in `able` can store and
 * serve new data. `zones` has a number below CLUSTER_MEMBERS_MAX for each member's zone, or is NULL
 * if depends_on_zone is not needed. If the voters are unknown, each possible voter is required. */
struct quorum quorum_judge(const struct voters *voters, struct member_set up,
                           struct member_set able, const uint8_t *zones);

/* Adds a group's result to *total, which then describes the weakest of its groups. */
void quorum_merge(struct quorum *total, struct quorum group);

#endif
