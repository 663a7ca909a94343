/* sorter.h - keeps the first rows of a sort order, and returns them in that order.
 *
 * Role:       It is a heap, so that each call takes little time, however many rows there are. Rows
 *             that compare as equal are in the order of their keys.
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
    size_t heap_count;  /* the rows after the heap are in their final places */
    size_t taken_count; /* these first rows have been freed */
};

/* Adds a copy of the row, and drops the last one of the order if there are too many. */
void sorter_add(struct sorter *sorter, const Etcd__KeyValue *row);
/* Does one step after all rows have been added. Returns false when none is left to do. Otherwise
 * *out_row is NULL or the next row, which the caller frees. */
bool sorter_step(struct sorter *sorter, Etcd__KeyValue **out_row);
void sorter_deinit(struct sorter *sorter); /* zeroes the sorter */

#endif
