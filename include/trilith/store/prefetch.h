/* prefetch.h - reads items of views in advance, so that their pages are in memory afterwards.
 *
 * Role:       Lets another thread wait for the disk instead of the loop thread. The loop thread
 *             lists the keys and ranges that it is going to read, and another thread reads them,
 *             with many disk reads in parallel. No result depends on a prefetch: the pages may be
 *             evicted again, and errors are left for the actual read to find.
 * Thread:     prefetch_run(): any thread. All other functions: the loop thread, while
 *             prefetch_run() is not running.
 * Ownership:  keys are copied.
 * Limits:     Keys and ranges are added in *units*, each of which has what one step of the loop
 *             thread reads: a request, or a log entry. Of each unit, a little more is read than the
 *             largest such step needs. A prefetch that has read 8 MiB defers its remaining units
 *             with ranges or large values, so that it does not delay the others.
 */

#ifndef TL_PREFETCH_H
#define TL_PREFETCH_H

#include "trilith/store/view.h"

#define PREFETCH_UNLIMITED UINT32_MAX
#define PREFETCH_SLICE_ITEMS 2048u /* the items of a long walk that are prefetched at once */

struct prefetch;

/* A walk over env keys, as by view_walk(). Items that are deleted are not counted. */
struct prefetch_range {
    struct bytes start;
    struct bytes end; /* exclusive forwards, and inclusive backwards */
    bool is_reverse;
    bool skips_start; /* true if an item with the key `start` has been read already */
    uint32_t items_max;
    size_t bytes_max;       /* limit of the keys and values, counted as in struct scan_page */
    bool has_no_values;     /* true if only the headers of rows are read and no value is counted */
    size_t value_bytes_max; /* larger values are counted, but not read; 0: no limit */
    /* If not 0, the bytes_max of a second walk, which begins where bytes_max has ended this one,
     * and reads the rest of items_max without values. */
    size_t headers_bytes_max;
    /* True to read the items that the walk's items refer to as well: the row or the lease of a
     * deadline, the rows of a lease, and the record of a queue item. The lease of a row is always
     * read. */
    bool follows_references;
};

struct prefetch *prefetch_create(void);
void prefetch_destroy(struct prefetch *prefetch); /* accepts NULL */

/* Selects the views to which the following keys and ranges belong. Their current view is pinned by
 * a view_reader until prefetch_destroy(). Returns false if the view cannot be read. */
[[nodiscard]] bool prefetch_select(struct prefetch *prefetch, struct views *views);

/* Begins a unit, to which the following keys and ranges belong. Returns its number, from 0. */
uint32_t prefetch_begin_unit(struct prefetch *prefetch);
uint32_t prefetch_units_count(const struct prefetch *prefetch);

/* Lifts the limits of the unit, so that only those of its ranges apply. */
void prefetch_enlarge_unit(struct prefetch *prefetch);

/* Which lasting versions a unit reads together with each row or index. */
enum prefetch_versions {
    PREFETCH_NO_VERSIONS,
    PREFETCH_OUTER_VERSIONS, /* the index, and the headers of its oldest and its newest value */
    PREFETCH_ALL_VERSIONS,
};
void prefetch_set_versions(struct prefetch *prefetch, enum prefetch_versions versions);

void prefetch_add_key(struct prefetch *prefetch, struct bytes env_key);
void prefetch_add_row(struct prefetch *prefetch, struct bytes key); /* adds a user's key */
/* Adds the row of a transaction's condition. Only its header is read, unless compares_value is
 * true. The value is then read even beyond the limit of the unit, as the state machine reads it. */
void prefetch_add_condition(struct prefetch *prefetch, struct bytes key, bool compares_value);
void prefetch_add_range(struct prefetch *prefetch, const struct prefetch_range *range);
/* Adds a range whose bounds are user keys. An empty `end` is no bound. */
void prefetch_add_rows(struct prefetch *prefetch, struct prefetch_range range);
/* Adds the item of a lease and the index items of its keys, from `after` on. With
 * follows_references, adds the rows of these keys too. */
void prefetch_add_lease(struct prefetch *prefetch, uint64_t id, struct bytes after,
                        uint32_t items_max, bool follows_references);
/* Returns the number of keys and ranges that have been added. */
uint32_t prefetch_count(const struct prefetch *prefetch);

/* Reads all keys and ranges. Blocks until their pages are in memory. */
void prefetch_run(struct prefetch *prefetch);

/* Returns whether prefetch_run() has left a part of the unit for another prefetch. The first unit
 * is never deferred. */
bool prefetch_is_deferred(const struct prefetch *prefetch, uint32_t unit);
/* Returns the number of items that prefetch_run() has read of the unit's last range, if that range
 * has more. Otherwise returns PREFETCH_UNLIMITED. */
uint32_t prefetch_items_count(const struct prefetch *prefetch, uint32_t unit);

#endif
