/* Tests of the choices of sweeps and of the size of memtables, on a model of a disk. */

#include "src/node/rules/flush_costs.h"
#include "tests/lib/unit.h"
#include "trilith/base/assert.h"

#define S 1000000000ull
#define SMALL_PAGES 16384u
#define FAST_PAGE_NS 40000u
#define VOLUME_PAGE_NS 370000u

static struct flush_costs costs;
static uint64_t now_ns;

/* ---- sweeps ---- */

static struct flush_sweeping sweeping;

/* Flushes this many memtables under a load that dirties `rate` pages a second, and waits for slow
 * flushes. Returns the number of flushes that have swept, which is four times as fast. */
static uint32_t count_sweeps(uint32_t count, uint64_t rate, uint64_t page_ns)
{
    uint32_t sweeps_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        uint64_t pages = 4 * SMALL_PAGES * (500 + i * 317 % 500) / 1000;
        now_ns += TL_MAX(pages * S / rate, pages * page_ns / (sweeping.is_on ? 4 : 1));
        flush_costs_record_freeze(&costs, pages, now_ns);
        flush_sweeping_choose(&sweeping, flush_costs_rate(&costs, now_ns), SMALL_PAGES);
        if (!sweeping.is_on) flush_mean_record(&sweeping.mean, pages, pages * page_ns, SMALL_PAGES);
        sweeps_count += sweeping.is_on;
    }
    return sweeps_count;
}

Test(flush_sweeping, a_flood_sweeps_from_its_second_flush_on)
{
    cr_assert_eq(count_sweeps(100, 10000, VOLUME_PAGE_NS), 99);
}

Test(flush_sweeping, flushes_that_keep_up_do_not_sweep)
{
    cr_assert_eq(count_sweeps(100, 1200, VOLUME_PAGE_NS), 0);
    sweeping = (struct flush_sweeping){};
    cr_assert_eq(count_sweeps(100, 10000, FAST_PAGE_NS), 0);
}

Test(flush_sweeping, sweeps_end_when_the_load_falls_or_ends)
{
    (void)count_sweeps(2, 10000, VOLUME_PAGE_NS);
    cr_assert_eq(count_sweeps(10, 1200, VOLUME_PAGE_NS), 10, "too light to begin, not to go on");
    cr_assert_eq(count_sweeps(10, 1000, VOLUME_PAGE_NS), 0);

    cr_assert_eq(count_sweeps(10, 10000, VOLUME_PAGE_NS), 10);
    flush_sweeping_choose(&sweeping, flush_costs_rate(&costs, now_ns + 1000 * S), SMALL_PAGES);
    cr_assert(!sweeping.is_on);
}

/* ---- the size of memtables ---- */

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

        if (!was_large) flush_mean_record(&sizing.mean, pages, pages * page_ns, SMALL_PAGES);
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
            sizing = (struct flush_sizing){};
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
