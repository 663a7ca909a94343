/* member_set.h - a set of the members of a cluster.
 *
 * Role:       A bit set that is passed by value. Its elements are positions in a list of members,
 *             such as that of the placement: 0 ... CLUSTER_MEMBERS_MAX - 1. {} is the empty set.
 * Thread:     pure.
 */

#ifndef TL_MEMBER_SET_H
#define TL_MEMBER_SET_H

#include "trilith/wire/entry.h"

#define MEMBER_SET_WORDS ((CLUSTER_MEMBERS_MAX + 63u) / 64u)

struct member_set {
    uint64_t words[MEMBER_SET_WORDS];
};

static inline bool member_set_has(struct member_set set, uint32_t member)
{
    TL_ASSERT(member < CLUSTER_MEMBERS_MAX);
    return (set.words[member / 64] >> member % 64 & 1) != 0;
}

static inline void member_set_add(struct member_set *set, uint32_t member)
{
    TL_ASSERT(member < CLUSTER_MEMBERS_MAX);
    set->words[member / 64] |= UINT64_C(1) << member % 64;
}

static inline void member_set_remove(struct member_set *set, uint32_t member)
{
    TL_ASSERT(member < CLUSTER_MEMBERS_MAX);
    set->words[member / 64] &= ~(UINT64_C(1) << member % 64);
}

/* Returns the set that has only this member. */
static inline struct member_set member_set_of(uint32_t member)
{
    struct member_set set = {};
    member_set_add(&set, member);
    return set;
}

static inline uint32_t member_set_count(struct member_set set)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < MEMBER_SET_WORDS; i++) {
        count += (uint32_t)__builtin_popcountll(set.words[i]);
    }
    return count;
}

static inline bool member_set_is_empty(struct member_set set)
{
    uint64_t bits = 0;
    for (uint32_t i = 0; i < MEMBER_SET_WORDS; i++) bits |= set.words[i];
    return bits == 0;
}

static inline bool member_set_equal(struct member_set a, struct member_set b)
{
    return memcmp(&a, &b, sizeof a) == 0;
}

static inline struct member_set member_set_union(struct member_set a, struct member_set b)
{
    for (uint32_t i = 0; i < MEMBER_SET_WORDS; i++) a.words[i] |= b.words[i];
    return a;
}

/* Returns the intersection of the sets. */
static inline struct member_set member_set_both(struct member_set a, struct member_set b)
{
    for (uint32_t i = 0; i < MEMBER_SET_WORDS; i++) a.words[i] &= b.words[i];
    return a;
}

static inline struct member_set member_set_minus(struct member_set a, struct member_set b)
{
    for (uint32_t i = 0; i < MEMBER_SET_WORDS; i++) a.words[i] &= ~b.words[i];
    return a;
}

/* Returns whether every member of `subset` is in the set. */
static inline bool member_set_contains(struct member_set set, struct member_set subset)
{
    return member_set_is_empty(member_set_minus(subset, set));
}

/* Returns the set without the member `out`, and with the member `in`. */
static inline struct member_set member_set_exchange(struct member_set set, uint32_t out,
                                                    uint32_t in)
{
    member_set_remove(&set, out);
    member_set_add(&set, in);
    return set;
}

/* Returns whether the set contains more than half of the members of the group. */
static inline bool member_set_is_majority(struct member_set set, struct member_set group)
{
    return 2 * member_set_count(member_set_both(set, group)) > member_set_count(group);
}

#define MEMBER_NONE CLUSTER_MEMBERS_MAX /* the position of no member */

/* Returns the set's first member at or after the position `from`, or MEMBER_NONE. */
static inline uint32_t member_set_next(const struct member_set *set, uint32_t from)
{
    for (; from < CLUSTER_MEMBERS_MAX; from = (from / 64 + 1) * 64) {
        uint64_t rest = set->words[from / 64] >> from % 64;
        if (rest != 0) return from + (uint32_t)__builtin_ctzll(rest);
    }
    return MEMBER_NONE;
}

/* Loops over the members of a set, which must be an lvalue, in ascending order. */
#define MEMBER_SET_FOR_EACH(member, set)                                      \
    for (uint32_t member = member_set_next(&(set), 0); member != MEMBER_NONE; \
         member = member_set_next(&(set), member + 1))

#endif
