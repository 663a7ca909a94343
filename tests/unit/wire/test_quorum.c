/* Tests of quorum_judge(), against a search through all sets of failures. */

#include "tests/lib/unit.h"
#include "trilith/wire/quorum.h"

#define SETS_COUNT 32u /* the subsets of five members */

static struct member_set set_of(uint32_t bits)
{
    return (struct member_set){.words = {bits}};
}

static bool wins(uint32_t half, uint32_t up)
{
    return half == 0 || __builtin_popcount(half & up) > __builtin_popcount(half & ~up);
}

/* Returns the least number of members that must come up until the half wins. */
static uint32_t count_lacking(uint32_t half, uint32_t up)
{
    int count = INT32_MAX;
    for (uint32_t back = 0; back < SETS_COUNT; back++) {
        if (wins(half, up | back)) count = TL_MIN(count, __builtin_popcount(back));
    }
    return (uint32_t)count;
}

static void check(uint32_t one, uint32_t other, uint32_t up)
{
    static const uint8_t zones[] = {0, 0, 1, 1, 2};
    const struct voters voters = {.halves = {set_of(one), set_of(other)}};
    struct quorum found = quorum_judge(&voters, set_of(up), set_of(up), zones);

    int32_t fatal_count = INT32_MAX;
    bool depends_on_zone = false;
    for (uint32_t lost = 0; lost < SETS_COUNT; lost++) {
        if (!wins(one, up & ~lost) || !wins(other, up & ~lost))
            fatal_count = TL_MIN(fatal_count, __builtin_popcount(lost));
        if (lost == 0x03 || lost == 0x0c || lost == 0x10)
            depends_on_zone |= !wins(one, ~lost) || !wins(other, ~lost);
    }
    uint32_t needed = ((wins(one, up) ? 0 : one) | (wins(other, up) ? 0 : other)) & ~up;
    if (found.is_lost != (fatal_count == 0) || TL_MAX(found.can_lose, -1) != fatal_count - 1 ||
        found.depends_on_zone != depends_on_zone || found.must_return.words[0] != needed ||
        found.must_return_count != TL_MAX(count_lacking(one, up), count_lacking(other, up))) {
        cr_assert_fail("halves %x and %x, up %x", one, other, up);
    }
}

Test(quorum, all_configurations_of_five_members)
{
    for (uint32_t one = 1; one < SETS_COUNT; one++) {
        for (uint32_t other = 0; other < SETS_COUNT; other++) {
            for (uint32_t up = 0; up < SETS_COUNT; up++) check(one, other, up);
        }
    }
}

Test(quorum, unable_voters_vote_but_add_no_tolerance)
{
    const struct voters voters = {.halves = {set_of(7)}};
    struct quorum found = quorum_judge(&voters, set_of(7), set_of(1), NULL);
    cr_assert(!found.is_lost && found.can_lose == -1 && member_set_is_empty(found.must_return));
}

Test(quorum, unknown_and_unlisted_voters_are_never_safe)
{
    struct voters voters = {.halves = {set_of(31)}, .is_unknown = true};
    cr_assert_eq(quorum_judge(&voters, set_of(31), set_of(31), NULL).can_lose, 0);
    cr_assert_eq(quorum_judge(&voters, set_of(15), set_of(15), NULL).must_return.words[0], 16);
    voters = (struct voters){.halves = {set_of(7)}, .unlisted_counts = {0, 1}};
    cr_assert(quorum_judge(&voters, set_of(7), set_of(7), NULL).is_lost);
    cr_assert_eq(quorum_judge(&voters, set_of(7), set_of(7), NULL).must_return_count, 0u);
    cr_assert(quorum_judge(&(struct voters){}, set_of(7), set_of(7), NULL).is_lost);
}
