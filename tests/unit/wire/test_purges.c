/* Tests the list of a group's purges, which must never hide less than was purged. */

#include "tests/lib/unit.h"
#include "trilith/wire/versions.h"

static void add(struct purges *purges, uint64_t revision, const char *start, const char *end)
{
    purges_add(purges, (struct purge){revision, bytes_of(start), bytes_of(end)}, revision + 100);
}

Test(purges, a_key_has_the_last_purge_of_its_range)
{
    struct purges purges = {};
    add(&purges, 10, "b", "");
    add(&purges, 20, "c", "d");
    cr_assert_eq(purges_find(&purges, bytes_of("a"), 1), 0);
    cr_assert_eq(purges_find(&purges, bytes_of("c"), 1), 20);
    cr_assert_eq(purges_find(&purges, bytes_of("d"), 10), 10);
    cr_assert_eq(purges_find(&purges, bytes_of("d"), 11), 0);

    add(&purges, 30, "c", "e");
    cr_assert_eq(purges.count, 2, "a purge replaces those that it contains");
    cr_assert_eq(purges.index, 130);
}

Test(purges, a_full_list_still_hides_every_purged_key)
{
    static char bounds[2 * PURGES_MAX][2][2];
    struct purges purges = {};
    for (uint32_t i = 0; i < TL_COUNT_OF(bounds); i++) {
        bounds[i][0][0] = (char)(1 + (i * 37 % 127));
        bounds[i][1][0] = (char)(bounds[i][0][0] + 1);
        add(&purges, i + 1, bounds[i][0], bounds[i][1]);
        for (uint32_t j = 0; j <= i; j++)
            cr_assert_geq(purges_find(&purges, bytes_of(bounds[j][0]), j + 1), j + 1);
    }
    cr_assert_eq(purges.count, PURGES_MAX);
}

Test(purges, the_item_is_read_back_and_refused_if_it_is_cut)
{
    struct purges purges = {};
    add(&purges, 10, "", "b");
    add(&purges, 20, "c", "");
    struct buf *row = purges_encode(&purges, 1);
    struct bytes value = bytes_skip(buf_bytes(row), ROW_HEADER_BYTES);

    struct purges read;
    cr_assert(purges_decode(value, &read));
    cr_assert_eq(read.index, 120);
    cr_assert_eq(purges_find(&read, bytes_of("a"), 1), 10);
    cr_assert_eq(purges_find(&read, bytes_of("b"), 1), 0);
    cr_assert_eq(purges_find(&read, bytes_of("z"), 1), 20);
    for (size_t count = 0; count < value.count; count++)
        cr_assert_not(purges_decode(bytes_make(value.data, count), &read));
    buf_release(row);
}
