/* import_order.h - puts the rows of an import into the order in which they are cheap to write.
 *
 * Role:       A flush rewrites each page of a table that gets a row. So scattered rows cost a page
 *             each once the table is large, but ascending rows share their pages. One order serves
 *             all tablets: each receives ascending keys, and all shards work at the same time.
 * Errors:     A function that returns false has printed the reason on standard error.
 * Thread:     one.
 */

#ifndef TRILITH_IMPORT_ORDER_H
#define TRILITH_IMPORT_ORDER_H

#include "../export/disk_sort.h"
#include "import_row.h"

/* All zeros is the state before the first row. The fields are private. */
struct import_order {
    struct strbuf last_key;
    uint64_t descents_count; /* the surveyed rows whose key is below that of the row before */
    struct strbuf record;    /* the encoding of the current row */
    struct disk_sort rows;
};

/* Takes note of the next row of the input. */
void import_order_survey(struct import_order *order, const struct import_row *row);
/* Returns whether the surveyed rows should be sorted. Those of an export never should. */
bool import_order_is_scattered(const struct import_order *order);

/* Adds a copy of a row. */
bool import_order_add(struct import_order *order, const struct import_row *row);
/* Passes the rows to on_row, which takes ownership, in rounds of ascending keys: the first row of
 * each key, then the second row of each repeated key, and so on. If on_row returns false, so does
 * this function, without a message. */
bool import_order_read(struct import_order *order,
                       bool (*on_row)(void *context, struct import_row *row), void *context);

void import_order_clear(struct import_order *order);

#endif
