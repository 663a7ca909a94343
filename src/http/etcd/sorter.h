/* sorter.h - keeps the first rows of a sort order, and returns them in that order.
 *
 * Role:       The sorter is a heap, so that each call takes little time, however many rows there
 *             are. Rows that compare as equal are in the order of their keys.
 * Thread:     pure.
 */

#ifndef TL_HTTP_ETCD_SORTER_H
#define TL_HTTP_ETCD_SORTER_H

#include "message.h"

/* The caller sets the first three fields, and zeroes the rest. */
struct sorter {
    Etcd__SortTarget target;
    bool is_descending;
    uint64_t rows_max; /* >= 1 */
    size_t bytes;      /* the memory in use */
    Etcd__KeyValue **rows;
    size_t capacity;
    size_t count;
    size_t heap_count;  /* the size of the heap; later rows are in their final places */
    size_t taken_count; /* the number of leading rows that sorter_step() has returned */
};

/* Adds a copy of the row, and drops the last row in sort order if there are too many. */
void sorter_add(struct sorter *sorter, const Etcd__KeyValue *row);
/* Does one step of the sort, after all rows have been added. Returns false when all rows have been
 * returned. Otherwise *out_row is NULL, or the next row, which the caller frees. */
bool sorter_step(struct sorter *sorter, Etcd__KeyValue **out_row);
void sorter_deinit(struct sorter *sorter); /* frees the rows, and zeroes the sorter */

#endif
