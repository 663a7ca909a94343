/* scan.h - the rows of a range of keys, a page at a time, from one view.
 *
 * Role:       Implements prefix, start, end, after and reverse of GET /v1/kv, and the division into
 *             pages. Returns rows; the caller formats them.
 * Thread:     as view_walk().
 * Blocking:   a page may fault pages of the table in; is_time_up bounds how many.
 * Ownership:  all ranges are borrowed; rows are borrowed until on_row returns.
 */

#ifndef TL_SCAN_H
#define TL_SCAN_H

#include "trilith/store/view.h"
#include "trilith/wire/lease.h"

/* Keys of users, each of at most KEY_BYTES_MAX bytes; empty: no such bound. */
struct scan_range {
    struct bytes prefix;
    struct bytes start; /* inclusive */
    struct bytes end;   /* exclusive */
    struct bytes after; /* exclusive, in the direction of the scan: `next` of the previous page */
    bool is_reverse;
};

struct scan_page {
    struct scan_range range;
    uint32_t rows_max;      /* >= 1 */
    size_t bytes_max;       /* limit of key and value bytes; the first row may exceed it */
    bool has_no_values;     /* values are neither checked nor counted */
    uint64_t lease_time_us; /* the lease clock, for the ttl_s of the rows */
    /* NULL: rows are only counted. */
    void (*on_row)(void *context, struct bytes key, const struct row_header *header,
                   struct bytes value);
    /* Called every few steps; true ends the page early. NULL: no limit. */
    bool (*is_time_up)(void *context);
    void *context;
    struct bytes row; /* while on_row runs: the whole row that it is called with */
    /* Set by scan_run(). */
    uint64_t rows_count;
    bool is_cut;  /* is_time_up() has ended it */
    bool is_last; /* the range has no further rows; otherwise `after` of the next page is `next` */
    uint8_t next[KEY_BYTES_MAX];
    size_t next_bytes;
};

/* Returns whether the range includes all keys, in either direction. */
bool scan_range_is_all(const struct scan_range *range);

/* Reads a lease, also one that has ended. Errors as view_get(). */
TL_MUST_CHECK enum tl_err scan_get_lease(struct view_reader *reader, uint64_t id,
                                         struct lease *out_lease, struct tl_fault *out_fault);
/* Sets header->ttl_s of a row that was read from the view. */
TL_MUST_CHECK enum tl_err scan_find_ttl(struct view_reader *reader, uint64_t lease_time_us,
                                        struct row_header *header, struct tl_fault *out_fault);

/* Reads a page, between view_begin() and view_end(). Errors as view_walk(); on_row may have been
 * called before. */
TL_MUST_CHECK enum tl_err scan_run(struct view_reader *reader, struct scan_page *page,
                                   struct tl_fault *out_fault);

#endif
