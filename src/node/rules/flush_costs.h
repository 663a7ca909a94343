/* flush_costs.h - decides how large memtables become, and whether flushes sweep.
 *
 * A node whose flushes take too much time has two remedies. It first enlarges its memtables, so
 * that more rows share each written page, which costs memory. Then it lets its flushes sweep
 * (table_sweep()), which costs space.
 *
 * The time of a flush is divided by memtable_pages(), which corrects that estimate for the present
 * keys: it is far too high if they ascend. The load is judged by the time that flushes would take
 * without the remedy in question, so a decision does not change merely because the remedy has
 * worked.
 *
 * Thread:     any; the functions use only their arguments.
 */

#ifndef TL_NODE_FLUSH_COSTS_H
#define TL_NODE_FLUSH_COSTS_H

#include <stdint.h>

/* The measurements of one replica. They begin as a zeroed struct. */
struct flush_costs {
    uint64_t frozen_ns;    /* the time at which the last memtable was frozen */
    uint64_t frozen_pages; /* the estimated pages of that memtable */
    uint64_t interval_ns;  /* the time between the last two freezes */

    /* The estimated pages of the last memtable when it reached the small size, and the time that it
     * had taken to get there. A memtable that was frozen earlier counts as it was then. */
    uint64_t small_pages;
    uint64_t small_ns;
    bool has_reached_small; /* true if the active memtable has reached the small size */
};

/* Records that the active memtable has reached the small size, fill_ns after its first entry. */
void flush_costs_record_small(struct flush_costs *costs, uint64_t pages, uint64_t fill_ns);

void flush_costs_record_freeze(struct flush_costs *costs, uint64_t pages, uint64_t now_ns);

/* Returns how many pages a second the replica's load dirties. */
uint64_t flush_costs_rate(const struct flush_costs *costs, uint64_t now_ns);

/* Returns how many pages a second the replica's load would dirty if all its memtables were frozen
 * at the small size. */
uint64_t flush_costs_small_rate(const struct flush_costs *costs, uint64_t now_ns);

/* ---- the choices of a node; each begins as a zeroed struct ---- */

/* The decaying sums of the estimated pages and of the durations of a node's flushes. */
struct flush_mean {
    uint64_t pages;
    uint64_t spent_ns;
};

/* Records a flush. small_pages is the limit on the pages of the node's small memtables. */
void flush_mean_record(struct flush_mean *mean, uint64_t pages, uint64_t spent_ns,
                       uint64_t small_pages);

struct flush_sizing {
    bool is_large; /* true if memtables grow until they are full, and not only to the small size */
    /* The flushes while is_large was false. The pages of a large flush are cheaper, because more of
     * them are adjacent, and if they counted, a steady load could alternate between the sizes. */
    struct flush_mean mean;
};

/* Sets is_large. `rate` is the sum of flush_costs_small_rate() over the node's replicas. Returns
 * the thousandths of the flusher's time that small memtables would take. */
uint64_t flush_sizing_choose(struct flush_sizing *sizing, uint64_t rate, uint64_t small_pages);

struct flush_sweeping {
    bool is_on;             /* true if flushes would fall behind without sweeps */
    struct flush_mean mean; /* the flushes that have not swept */
};

/* Sets is_on. `rate` is the sum of flush_costs_rate() over the node's replicas. */
void flush_sweeping_choose(struct flush_sweeping *sweeping, uint64_t rate, uint64_t small_pages);

#endif
