/* quorum.c - judges whether a Raft group has a quorum, and how many failures it tolerates. */

#include "trilith/wire/quorum.h"

struct quorum quorum_judge(const struct voters *voters, struct member_set up,
                           struct member_set able, const uint8_t *zones)
{
    struct quorum total = QUORUM_OF_NONE;
    for (uint32_t i = 0; i < 2; i++) {
        struct member_set half = voters->halves[i];
        uint32_t count = member_set_count(half) + voters->unlisted_counts[i];
        if (i > 0 && count == 0) break;

        uint32_t needed = voters->is_unknown ? TL_MAX(count, 1u) : count / 2 + 1;
        struct member_set present = member_set_both(half, up);
        struct quorum found = {
            .is_unknown = voters->is_unknown,
            .is_lost = member_set_count(present) < needed,
            .can_lose = (int32_t)member_set_count(member_set_both(present, able)) - (int32_t)needed,
        };
        if (found.is_lost) {
            found.must_return = member_set_minus(half, up);
            /* Unlisted voters may be needed too, but are not in the set. */
            found.must_return_count =
                TL_MIN(needed, member_set_count(half)) - member_set_count(present);
        }

        uint8_t zone_counts[CLUSTER_MEMBERS_MAX] = {};
        MEMBER_SET_FOR_EACH (member, half) {
            if (zones != NULL && member_set_count(half) - ++zone_counts[zones[member]] < needed)
                found.depends_on_zone = true;
        }
        quorum_merge(&total, found);
    }
    return total;
}

void quorum_merge(struct quorum *total, struct quorum group)
{
    total->is_unknown |= group.is_unknown;
    total->is_lost |= group.is_lost;
    total->must_return = member_set_union(total->must_return, group.must_return);
    total->must_return_count = TL_MAX(total->must_return_count, group.must_return_count);
    total->can_lose = TL_MIN(total->can_lose, group.can_lose);
    total->depends_on_zone |= group.depends_on_zone;
}
