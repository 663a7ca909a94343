/* Tests of the choice between a flush in place and a rebuild, on a model of a disk. */

#include "src/node/rules/flush_costs.h"
#include "tests/lib/unit.h"

#define S 1000000000ull
#define PAGES 50000u
#define APPEND_NS (2 * S)

static struct flush_costs costs;
static uint64_t now_ns;
static uint32_t table_age = 2; /* the flushes in place since the last rebuild */

/* The initial values are those of a flood of random puts on a volume with 3,000 IOPS. */
static uint64_t table_bytes = 500u << 20;
static uint64_t fill_ns = 10 * S;
static uint64_t scattered_ns = 25 * S;
static uint64_t rebuild_ns = 6 * S;

/* Flushes this many memtables, and returns the number of rebuilds. Writes wait for a slow flush. */
static uint32_t flush(uint32_t count)
{
    uint32_t rebuilds_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        flush_costs_record_freeze(&costs, PAGES, now_ns);
        uint64_t utilization = flush_costs_utilization(&costs, now_ns);
        uint64_t spent_ns = rebuild_ns;
        if (flush_costs_favor_rebuild(&costs, PAGES, table_bytes, utilization)) {
            flush_costs_record_rebuild(&costs, table_bytes, spent_ns);
            table_age = 0;
            rebuilds_count++;
        } else {
            spent_ns = table_age++ < 2 ? APPEND_NS : scattered_ns;
            flush_costs_record_in_place(&costs, PAGES, spent_ns);
        }
        now_ns += spent_ns > fill_ns ? spent_ns : fill_ns;
    }
    return rebuilds_count;
}

Test(flush_costs, a_steady_flood_settles_on_rebuilds_and_appends)
{
    cr_assert_eq(flush(1), 0, "nothing has been measured yet");
    cr_assert_eq(flush(3 * 4 + 1), 4);
    cr_assert_eq(flush(3 * 16 + 1), 16);
    cr_assert_eq(flush(10 * (3 * 64 + 1)), 10 * 64);
}

Test(flush_costs, a_light_load_returns_to_flushes_in_place)
{
    cr_assert_gt(flush(20), 0);
    fill_ns = 70 * S;
    (void)flush(1);
    cr_assert_eq(flush(100), 0);
}

Test(flush_costs, a_probe_notices_that_the_keys_ascend)
{
    cr_assert_gt(flush(3), 0);
    scattered_ns = fill_ns = S;
    (void)flush(12);
    cr_assert_eq(flush(100), 0);
}

Test(flush_costs, a_large_table_is_flushed_in_place)
{
    table_bytes *= 10;
    cr_assert_eq(flush(100), 0);
}

Test(flush_costs, a_slow_rebuild_is_repeated_rarely)
{
    rebuild_ns = 100 * S;
    cr_assert_eq(flush(20), 1);
    rebuild_ns = 6 * S;
    cr_assert_gt(flush(30), 5);
}

Test(flush_costs, a_replica_that_has_become_idle_needs_no_flusher)
{
    (void)flush(2);
    cr_assert_geq(flush_costs_utilization(&costs, now_ns), 999);
    cr_assert_lt(flush_costs_utilization(&costs, now_ns + 1000 * S), 50);
}
