/* merge.h - merges pages of several tablets into one page in the order of the keys.
 *
 * Role:       Keeps only the first rows of all pages, up to the limits of a page, so that a scan
 *             needs the memory of one page for any number of tablets. If a tablet's page was not
 *             its last one, its next rows are not known yet; merge_needs() returns whether they may
 *             belong to the page.
 * Thread:     pure.
 * Ownership:  the caller keeps the buffer that merge_add() returns until the next call.
 */

#ifndef TL_HTTP_MERGE_H
#define TL_HTTP_MERGE_H

#include "../syntax/text.h"
#include "trilith/wire/fetch.h"
#include "trilith/wire/tablet.h"

/* The state of one tablet's pages. */
struct merge_source {
    bool is_complete;     /* true if the tablet has no more rows in the range */
    struct key_copy last; /* the last key received; empty if there is none */
};

struct merge {
    /* The caller sets these five fields, and zeroes all others. */
    h2o_mem_pool_t *pool; /* the pool for the last keys of the sources */
    bool is_reverse;
    bool has_no_values; /* if false, values that a tablet has omitted count toward bytes_max */
    uint32_t rows_max;  /* >= 1 */
    size_t bytes_max;   /* limit of key and value bytes; the first row may exceed it */
    /* merge_add() sets the remaining fields. */
    struct bytes rows; /* the merged rows, for fetch_row_next(); in merge_add()'s buffer */
    uint32_t rows_count;
    size_t bytes;
    struct bytes last; /* the key of the last row in `rows`, into which it points */
    bool is_cut;       /* true if rows after `last` were dropped */
    struct merge_source sources[TABLETS_COUNT];
};

/* Merges in the next page of a tablet, whose rows are in the range's order. Returns a new buffer,
 * which holds merge->rows from now on; the previous buffer is not needed any more. */
struct buf *merge_add(struct merge *merge, uint32_t source, struct bytes page, bool is_last);

/* Returns whether rows of the tablet that have not arrived yet may belong to the page. */
bool merge_needs(const struct merge *merge, uint32_t source);

/* Returns the incomplete tablet whose known rows end first, or TABLETS_COUNT if there is none. */
uint32_t merge_find_limiting(const struct merge *merge);

/* Returns the number of rows at the beginning that are final: no row that has not arrived yet can
 * come before them. */
uint32_t merge_count_certain(const struct merge *merge);

/* Returns whether all rows of the range are in merge->rows. */
bool merge_is_complete(const struct merge *merge);

#endif
