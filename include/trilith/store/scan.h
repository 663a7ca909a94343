/* scan.h - the rows of a range of keys, a page at a time, from one view.
 *
 * Role:       Implements prefix, start, end, after and reverse of GET /v1/kv, and the division into
 *             pages. Returns rows; the caller formats them.
 * Thread:     as view_walk().
 * Blocking:   reading may cause page faults in the table; is_time_up bounds how many.
 * Ownership:  all ranges are borrowed; rows are borrowed until on_row returns.
 */

#ifndef TL_SCAN_H
#define TL_SCAN_H

#include "trilith/store/prefetch.h"
#include "trilith/wire/fetch.h"
#include "trilith/wire/lease.h"

/* The range of a scan. The bounds are user keys of at most KEY_BYTES_MAX bytes; an empty bound is
 * not set. */
struct scan_range {
    struct bytes prefix;
    struct bytes start; /* inclusive */
    struct bytes end;   /* exclusive */
    struct bytes after; /* exclusive, in the direction of the scan: `next` of the previous page */
    /* If this is not empty, the keys of a folder (key_folder()) are one row, which has the folder's
 * name, no bytes and a header of zeros. An `after` that names a folder skips all its keys. */
    struct bytes delimiter;
    bool is_reverse;
    enum versions_item item; /* VERSIONS_INDEX to list the keys' indexes in place of their rows */
};

struct scan_page {
    struct scan_range range;
    uint32_t rows_max;      /* >= 1 */
    size_t bytes_max;       /* limit of key and value bytes; the first row may exceed it */
    bool has_no_values;     /* true if values are neither checked nor counted */
    size_t value_bytes_max; /* larger values are counted, but not checked or passed; 0: no limit */
    uint64_t lease_time_us; /* the lease clock, for the ttl_s of the rows */
    /* Callback for each row, or NULL to count the rows only. A count needs the loop thread, and
     * is much faster if rows_max is UINT32_MAX. */
    void (*on_row)(void *context, struct bytes key, const struct row_header *header,
                   struct bytes value);
    /* Callback every few steps, which returns true to end the page early; NULL for no time
     * limit. */
    bool (*is_time_up)(void *context);
    void *context;
    struct bytes row; /* the whole encoded row, valid while on_row runs */
    /* Results, set by scan_run(). */
    uint64_t rows_count;
    bool is_cut;  /* true if is_time_up() has ended the page */
    bool is_last; /* true if the range has no further rows; otherwise continue after `next` */
    const uint8_t *next; /* borrowed until view_end() */
    size_t next_bytes;
};

/* Returns whether the range includes all keys, in either direction. */
bool scan_range_is_all(const struct scan_range *range);

/* The bounds of a scan as user keys, which point into the struct. */
struct scan_bounds {
    struct bytes start; /* inclusive */
    struct bytes end;   /* exclusive; empty if not set */
    struct scan_bounds_space {
        uint8_t low[ENV_KEY_BYTES_MAX];
        uint8_t high[ENV_KEY_BYTES_MAX];
    } space;
};

/* Finds the bounds within which a scan covers every key except range->after. Returns false if no
 * key can lie within them. */
bool scan_range_find_bounds(const struct scan_range *range, struct scan_bounds *out_bounds);

/* Reads a lease, even if it has ended. Errors are those of view_get(). */
enum tl_err scan_get_lease(struct view_reader *reader, uint64_t id, struct lease *out_lease,
                           struct tl_fault *out_fault);
/* Writes a page (lease.h) with the lease's keys after `after` to `page`, an empty buf with a
 * capacity of LEASE_PAGE_BYTES_MAX. The buf stays empty if the lease is unknown or has ended.
 * Errors are those of view_walk(). */
enum tl_err scan_lease_page(struct view_reader *reader, uint64_t id, struct bytes after,
                            uint64_t lease_time_us, struct buf *page, struct tl_fault *out_fault);
/* Appends the leases from the id `first` on to `rows`, as the result of a FETCH_LEASES. The walk
 * ends after LEASE_PAGE_KEYS_MAX leases and keys. Errors are those of view_walk(). */
enum tl_err scan_leases(struct view_reader *reader, uint64_t first, uint64_t lease_time_us,
                        struct buf *rows, uint64_t *out_rows_count, bool *out_is_last,
                        struct tl_fault *out_fault);
/* Adds the items that scan_leases() would read to a prefetch. */
void scan_leases_prefetch(uint64_t first, struct prefetch *prefetch);
/* Sets header->ttl_s of a row that was read from the view. */
enum tl_err scan_find_ttl(struct view_reader *reader, uint64_t lease_time_us,
                          struct row_header *header, struct tl_fault *out_fault);

/* Adds the rows that scan_run() would read to a prefetch, but at most PREFETCH_SLICE_ITEMS. */
void scan_prefetch(const struct scan_page *page, struct prefetch *prefetch);

/* Reads a page, between view_begin() and view_end(). Errors are those of view_walk(); on_row may
 * have been called before an error. */
enum tl_err scan_run(struct view_reader *reader, struct scan_page *page,
                     struct tl_fault *out_fault);

#endif
