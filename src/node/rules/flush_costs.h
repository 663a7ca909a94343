/* flush_costs.h - decides how large memtables become, and whether a flush rebuilds its table.
 *
 * A node whose flushes take too much time has two remedies. It first enlarges its memtables, so
 * that more rows share each written page, which costs memory. Then it considers rebuilds.
 *
 * A flush in place costs one scattered write for each changed page. A rebuild writes the whole
 * table, but sequentially. It writes more bytes, so it is chosen only if it is faster, and flushes
 * in place could not keep up with the load.
 *
 * Both costs are measured. The time of a flush in place is divided by memtable_pages(), which
 * corrects that estimate for the present keys: it is far too high if they ascend. The load is
 * judged by the time that flushes would take without the remedy in question, so a decision does not
 * change merely because the remedy has worked.
 *
 * A new table has no free pages, so its first flushes in place append to the file. They are cheaper
 * than either alternative, and say nothing about later flushes.
 *
 * Thread:     any; the functions use only their arguments.
 */

#ifndef TL_NODE_FLUSH_COSTS_H
#define TL_NODE_FLUSH_COSTS_H

#include <stdbool.h>
#include <stdint.h>

/* The measurements of one replica. They begin as a zeroed struct. */
struct flush_costs {
    uint64_t page_ns; /* the time of a flush in place for each estimated page; 0 if unknown */
    uint64_t kib_ns;  /* the time of a rebuild for each KiB of the table; 0 if unknown */

    uint64_t frozen_ns;    /* the time at which the last memtable was frozen */
    uint64_t frozen_pages; /* the estimated pages of that memtable */
    uint64_t interval_ns;  /* the time between the last two freezes */

    /* The estimated pages of the last memtable when it reached the small size, and the time that it
     * had taken to get there. A memtable that was frozen earlier counts as it was then. */
    uint64_t small_pages;
    uint64_t small_ns;
    bool has_reached_small; /* true if the active memtable has reached the small size */

    uint32_t appends_count;  /* the number of coming flushes in place that will append */
    uint32_t rebuilds_count; /* the rebuilds since page_ns was measured */
    uint32_t probes_count;   /* the consecutive measurements of page_ns between rebuilds */
};

/* Records that the active memtable has reached the small size, fill_ns after its first entry. */
void flush_costs_record_small(struct flush_costs *costs, uint64_t pages, uint64_t fill_ns);

void flush_costs_record_freeze(struct flush_costs *costs, uint64_t pages, uint64_t now_ns);

/* Records a flush in place. `pages` is 0 if the memtable was too small to be a sample. */
void flush_costs_record_in_place(struct flush_costs *costs, uint64_t pages, uint64_t spent_ns);

void flush_costs_record_rebuild(struct flush_costs *costs, uint64_t table_bytes, uint64_t spent_ns);

/* Returns the thousandths of the flusher's time that the replica's load would take with flushes in
 * place. The result may exceed 1000. */
uint64_t flush_costs_utilization(const struct flush_costs *costs, uint64_t now_ns);

/* Returns whether a memtable of `pages` should be flushed by building a table of table_bytes.
 * `utilization` is the sum of flush_costs_utilization() over the node's replicas. */
bool flush_costs_favor_rebuild(const struct flush_costs *costs, uint64_t pages,
                               uint64_t table_bytes, uint64_t utilization);

/* ---- the size of memtables ---- */

/* The choice of a node, and the recent flushes of all its replicas on which the choice rests. It
 * begins as a zeroed struct. */
struct flush_sizing {
    bool is_large; /* true if memtables grow until they are full, and not only to the small size */
    /* the decaying sums of the estimated pages and of the durations of flushes */
    uint64_t pages;
    uint64_t spent_ns;
};

/* Returns how many pages a second the replica's load would dirty if all its memtables were frozen
 * at the small size. */
uint64_t flush_costs_small_rate(const struct flush_costs *costs, uint64_t now_ns);

/* Records a flush in place. small_pages is the limit on the pages of the node's small memtables.
 *
 * is_large must be false. The pages of a large flush are cheaper, because more of them are
 * adjacent, and if they counted, a steady load could alternate between the sizes. */
void flush_sizing_record(struct flush_sizing *sizing, uint64_t pages, uint64_t spent_ns,
                         uint64_t small_pages);

/* Sets is_large. `rate` is the sum of flush_costs_small_rate() over the node's replicas. Returns
 * the thousandths of the flusher's time that small memtables would take. */
uint64_t flush_sizing_choose(struct flush_sizing *sizing, uint64_t rate, uint64_t small_pages);

#endif
