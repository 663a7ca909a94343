/* Tests of the number of reads that may be requested in advance. */

#include "tests/lib/unit.h"
#include "trilith/store/read_depth.h"

#define S 1000000000ull

Test(read_depth, fast_commits_leave_the_maximum)
{
    cr_assert_eq(read_depth(S), READ_DEPTH_MAX);
    read_depth_record_commit(S, S + READ_DEPTH_SLOW_COMMIT_NS - 1);
    cr_assert_eq(read_depth(2 * S), READ_DEPTH_MAX);
}

Test(read_depth, each_slow_commit_sets_the_minimum_from_which_the_depth_grows)
{
    for (uint64_t ended_ns = S; ended_ns < 200 * S; ended_ns += 100 * S) {
        read_depth_record_commit(ended_ns - READ_DEPTH_SLOW_COMMIT_NS, ended_ns);
        cr_assert_eq(read_depth(ended_ns - 1), READ_DEPTH_MIN);
        cr_assert_eq(read_depth(ended_ns + S - 1), READ_DEPTH_MIN);

        read_depth_record_commit(ended_ns + S, ended_ns + S + 1);
        cr_assert_eq(read_depth(ended_ns + 10 * S), READ_DEPTH_MIN + 10);
        cr_assert_eq(read_depth(ended_ns + 60 * S), READ_DEPTH_MAX);
    }
}
