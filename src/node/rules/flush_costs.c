/* flush_costs.c - decides how large memtables become, and whether flushes sweep. */

#include "flush_costs.h"

#include "trilith/base/assert.h"

/* The utilization from which flushes fall behind. A flood of writes stays well below 1000,
 * because each flush slows the log's commits, and with them the clients. */
#define SWEEP_UTILIZATION 500u
#define SWEEP_END_UTILIZATION 400u /* the utilization down to which sweeps continue */

/* The utilization from which memtables grow. A slow disk has few writes to spare, and those of a
 * flush delay the log's, so saving them is worth the memory under a much lighter load. */
#define GROW_UTILIZATION 800u
#define SLOW_DISK_GROW_UTILIZATION 100u
#define SLOW_DISK_PAGE_NS 120000u /* about 8,000 scattered writes a second */
#define SHRINK_SHARE 2u           /* memtables shrink below this fraction of that utilization */
/* The cost of a page is the mean over the pages of at least this many small memtables, and at most
 * twice as many. One stall of the disk therefore changes it little. */
#define MEAN_MEMTABLES_COUNT 2u

void flush_costs_record_small(struct flush_costs *costs, uint64_t pages, uint64_t fill_ns)
{
    costs->small_pages = pages;
    costs->small_ns = fill_ns;
    costs->has_reached_small = true;
}

void flush_costs_record_freeze(struct flush_costs *costs, uint64_t pages, uint64_t now_ns)
{
    costs->interval_ns = now_ns - costs->frozen_ns;
    costs->frozen_ns = now_ns;
    costs->frozen_pages = pages;

    if (!costs->has_reached_small) flush_costs_record_small(costs, pages, costs->interval_ns);
    costs->has_reached_small = false;
}

/* Returns the pages a second of a memtable that took fill_ns. The next memtable may be twice as
 * large, so the load has fallen if that has already taken more than twice as long. */
static uint64_t rate_of(uint64_t pages, uint64_t fill_ns, uint64_t waited_ns)
{
    return pages * 1000000 / (TL_MAX(fill_ns, waited_ns / 2) / 1000 + 1);
}

uint64_t flush_costs_rate(const struct flush_costs *costs, uint64_t now_ns)
{
    return rate_of(costs->frozen_pages, costs->interval_ns, now_ns - costs->frozen_ns);
}

uint64_t flush_costs_small_rate(const struct flush_costs *costs, uint64_t now_ns)
{
    uint64_t waited_ns = costs->has_reached_small ? 0 : now_ns - costs->frozen_ns;
    return rate_of(costs->small_pages, costs->small_ns, waited_ns);
}

void flush_mean_record(struct flush_mean *mean, uint64_t pages, uint64_t spent_ns,
                       uint64_t small_pages)
{
    mean->pages += pages;
    mean->spent_ns += spent_ns;
    if (mean->pages > 2 * MEAN_MEMTABLES_COUNT * small_pages) {
        mean->pages /= 2;
        mean->spent_ns /= 2;
    }
}

static uint64_t page_ns_of(const struct flush_mean *mean, uint64_t small_pages)
{
    return mean->spent_ns / (TL_MAX(mean->pages, MEAN_MEMTABLES_COUNT * small_pages) + 1);
}

uint64_t flush_sizing_choose(struct flush_sizing *sizing, uint64_t rate, uint64_t small_pages)
{
    uint64_t page_ns = page_ns_of(&sizing->mean, small_pages);
    uint64_t utilization = rate * page_ns / 1000000;
    uint64_t limit = page_ns >= SLOW_DISK_PAGE_NS ? SLOW_DISK_GROW_UTILIZATION : GROW_UTILIZATION;

    /* After shrinking, the cost is measured anew, because the disk may have been slow only once. */
    if (utilization >= limit) {
        sizing->is_large = true;
    } else if (sizing->is_large && utilization < limit / SHRINK_SHARE) {
        *sizing = (struct flush_sizing){};
    }
    return utilization;
}

void flush_sweeping_choose(struct flush_sweeping *sweeping, uint64_t rate, uint64_t small_pages)
{
    uint64_t utilization = rate * page_ns_of(&sweeping->mean, small_pages) / 1000000;
    sweeping->is_on = utilization >= (sweeping->is_on ? SWEEP_END_UTILIZATION : SWEEP_UTILIZATION);
}
