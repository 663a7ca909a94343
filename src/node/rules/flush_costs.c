/* flush_costs.c - decides how large memtables become, and whether a flush rebuilds its table. */

#include "flush_costs.h"

#include "trilith/base/assert.h"

/* The utilization from which flushes in place do not keep up. A flood of writes stays well below
 * 1000, because each flush slows the log's commits, and with them the clients. */
#define HIGH_UTILIZATION 500u
#define LOW_UTILIZATION 400u  /* the utilization down to which rebuilds continue */
#define ASSUMED_KIB_NS 10000u /* the cost of the first rebuild: 100 MB/s */
#define FORGET_SHARE 16u      /* the share by which a high, unconfirmed cost of rebuilds falls */
#define APPENDS_COUNT 2u      /* LMDB reuses a page in the second transaction after freeing it */
/* The keys or the disk may change, so a flush in place (a *probe*) measures its cost again. A probe
 * is slow, so the number of rebuilds between two probes grows by this factor: 4, 16, 64. */
#define PROBE_FACTOR 4u
#define PROBES_COUNT_MAX 2u

/* The utilization from which memtables grow. A slow disk has few writes to spare, and those of a
 * flush delay the log's, so saving them is worth the memory under a much lighter load. */
#define GROW_UTILIZATION 800u
#define SLOW_DISK_GROW_UTILIZATION 100u
#define SLOW_DISK_PAGE_NS 120000u /* about 8,000 scattered writes a second */
#define SHRINK_SHARE 2u           /* memtables shrink below this fraction of that utilization */
/* The cost of a page is the mean over the pages of at least this many small memtables, and at most
 * twice as many. One stall of the disk therefore changes it little. */
#define SIZING_MEMTABLES_COUNT 2u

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

void flush_costs_record_in_place(struct flush_costs *costs, uint64_t pages, uint64_t spent_ns)
{
    if (costs->appends_count > 0) {
        costs->appends_count--;
        return;
    }
    if (pages == 0) return;

    costs->page_ns = spent_ns / pages;
    costs->probes_count =
        costs->rebuilds_count > 0 ? TL_MIN(costs->probes_count + 1, PROBES_COUNT_MAX) : 0;
    costs->rebuilds_count = 0;

    /* Otherwise one stall of the disk during a rebuild would prevent all later rebuilds. */
    if (costs->kib_ns > ASSUMED_KIB_NS) costs->kib_ns -= costs->kib_ns / FORGET_SHARE;
}

void flush_costs_record_rebuild(struct flush_costs *costs, uint64_t table_bytes, uint64_t spent_ns)
{
    costs->kib_ns = spent_ns / (table_bytes / 1024 + 1);
    costs->appends_count = APPENDS_COUNT;
    costs->rebuilds_count++;
}

uint64_t flush_costs_utilization(const struct flush_costs *costs, uint64_t now_ns)
{
    /* A memtable may be twice as large as the last one. After that time the load has fallen. */
    uint64_t interval_ns = TL_MAX(costs->interval_ns, (now_ns - costs->frozen_ns) / 2);
    return costs->frozen_pages * costs->page_ns / (interval_ns / 1000 + 1);
}

static bool is_probe_due(const struct flush_costs *costs)
{
    uint32_t rebuilds_max = PROBE_FACTOR;
    for (uint32_t i = 0; i < costs->probes_count; i++) rebuilds_max *= PROBE_FACTOR;
    return costs->rebuilds_count >= rebuilds_max;
}

bool flush_costs_favor_rebuild(const struct flush_costs *costs, uint64_t pages,
                               uint64_t table_bytes, uint64_t utilization)
{
    uint64_t utilization_min = costs->rebuilds_count > 0 ? LOW_UTILIZATION : HIGH_UTILIZATION;
    if (utilization < utilization_min || costs->appends_count > 0 || is_probe_due(costs))
        return false;
    uint64_t kib_ns = costs->kib_ns != 0 ? costs->kib_ns : ASSUMED_KIB_NS;
    return (table_bytes / 1024 + 1) * kib_ns < pages * costs->page_ns;
}

/* ---- the size of memtables ---- */

uint64_t flush_costs_small_rate(const struct flush_costs *costs, uint64_t now_ns)
{
    /* As above, the load has fallen if the active memtable takes more than twice as long. */
    uint64_t waited_ns = costs->has_reached_small ? 0 : now_ns - costs->frozen_ns;
    uint64_t interval_ns = TL_MAX(costs->small_ns, waited_ns / 2);
    return costs->small_pages * 1000000 / (interval_ns / 1000 + 1);
}

void flush_sizing_record(struct flush_sizing *sizing, uint64_t pages, uint64_t spent_ns,
                         uint64_t small_pages)
{
    TL_ASSERT(!sizing->is_large);
    sizing->pages += pages;
    sizing->spent_ns += spent_ns;
    if (sizing->pages > 2 * SIZING_MEMTABLES_COUNT * small_pages) {
        sizing->pages /= 2;
        sizing->spent_ns /= 2;
    }
}

uint64_t flush_sizing_choose(struct flush_sizing *sizing, uint64_t rate, uint64_t small_pages)
{
    uint64_t pages = TL_MAX(sizing->pages, SIZING_MEMTABLES_COUNT * small_pages);
    uint64_t page_ns = sizing->spent_ns / (pages + 1);
    uint64_t utilization = rate * page_ns / 1000000;
    uint64_t limit = page_ns >= SLOW_DISK_PAGE_NS ? SLOW_DISK_GROW_UTILIZATION : GROW_UTILIZATION;

    /* After shrinking, the cost is measured anew, because the disk may have been slow only once. */
    if (utilization >= limit) {
        sizing->is_large = true;
    } else if (sizing->is_large && utilization < limit / SHRINK_SHARE) {
        *sizing = (struct flush_sizing){.is_large = false};
    }
    return utilization;
}
