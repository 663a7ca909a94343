/* Tests of the choices of rebuilds and of the size of memtables, on a model of a disk. */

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

/* ---- the size of memtables ---- */

#define SMALL_PAGES 16384u
#define FAST_PAGE_NS 40000u
#define VOLUME_PAGE_NS 370000u

static struct flush_sizing sizing;

/* Flushes this many memtables under a load that dirties `rate` pages a second in small memtables,
 * whose limits vary as in a node. Returns how often the size has changed. */
static uint32_t run_load(uint32_t count, uint64_t rate, uint64_t page_ns)
{
    uint32_t changes_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        bool was_large = sizing.is_large;
        uint64_t pages = SMALL_PAGES * (500 + i * 317 % 500) / 1000;
        uint64_t small_ns = pages * S / rate;
        flush_costs_record_small(&costs, pages, small_ns);
        now_ns += was_large ? 6 * small_ns : small_ns;
        flush_costs_record_freeze(&costs, was_large ? 4 * pages : pages, now_ns);

        if (!was_large) flush_sizing_record(&sizing, pages, pages * page_ns, SMALL_PAGES);
        (void)flush_sizing_choose(&sizing, flush_costs_small_rate(&costs, now_ns), SMALL_PAGES);
        changes_count += sizing.is_large != was_large;
    }
    return changes_count;
}

Test(flush_sizing, a_flood_on_a_fast_disk_stays_small_despite_a_stall)
{
    cr_assert_eq(run_load(100, 10000, FAST_PAGE_NS), 0);
    cr_assert_eq(run_load(1, 10000, 4 * FAST_PAGE_NS), 0);
    cr_assert_eq(run_load(100, 10000, FAST_PAGE_NS), 0);
}

Test(flush_sizing, a_fast_disk_that_cannot_keep_up_gets_large_memtables)
{
    cr_assert_eq(run_load(100, 25000, FAST_PAGE_NS), 1);
}

Test(flush_sizing, a_volume_gets_large_memtables_under_a_moderate_load)
{
    cr_assert_eq(run_load(100, 100, VOLUME_PAGE_NS), 0);
    cr_assert_eq(run_load(1, 900, VOLUME_PAGE_NS), 1);
}

Test(flush_sizing, every_steady_load_settles)
{
    for (uint64_t page_ns = 10000; page_ns < 2000000; page_ns += page_ns / 8) {
        for (uint64_t rate = 10; rate < 100000; rate += rate / 8) {
            sizing = (struct flush_sizing){0};
            cr_assert_leq(run_load(100, rate, page_ns), 1, "%llu pages a second of %llu ns",
                          (unsigned long long)rate, (unsigned long long)page_ns);
        }
    }
}

Test(flush_sizing, memtables_shrink_when_the_load_falls_or_ends)
{
    cr_assert_eq(run_load(10, 200, VOLUME_PAGE_NS), 0);
    cr_assert_eq(run_load(10, 3000, VOLUME_PAGE_NS), 1);
    cr_assert_eq(run_load(10, 200, VOLUME_PAGE_NS), 0, "too light to grow, too heavy to shrink");
    cr_assert_eq(run_load(10, 100, VOLUME_PAGE_NS), 1);

    cr_assert_eq(run_load(10, 3000, VOLUME_PAGE_NS), 1);
    uint64_t rate = flush_costs_small_rate(&costs, now_ns + 1000 * S);
    (void)flush_sizing_choose(&sizing, rate, SMALL_PAGES);
    cr_assert(!sizing.is_large);
    cr_assert_eq(run_load(100, 10000, FAST_PAGE_NS), 0, "the slow disk is forgotten");
}
