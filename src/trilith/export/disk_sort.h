/* disk_sort.h - sorts more records than fit into memory.
 *
 * Role:       Writes sorted runs to an unnamed temporary file, and merges them when they are read.
 *             Records with equal keys keep the order in which they were added.
 * Errors:     A function that returns false has printed the reason on standard error.
 * Thread:     one.
 */

#ifndef TRILITH_DISK_SORT_H
#define TRILITH_DISK_SORT_H

#include <stdio.h>

#include "trilith/base/strbuf.h"

/* All zeros is the empty sort. The fields are private. */
struct disk_sort {
    FILE *file;            /* NULL before the first run is complete */
    uint64_t file_bytes;   /* the size of all complete runs */
    struct strbuf runs;    /* an array of struct run */
    struct strbuf entries; /* an array of struct entry, for the records that are in no run yet */
    struct strbuf records; /* the bytes of these records */
};

bool disk_sort_add(struct disk_sort *sort, uint64_t key, struct bytes record);

/* Passes all records to on_record in the order of their keys. It may be called repeatedly. If
 * on_record returns false, so does this function, without a message. */
bool disk_sort_read(struct disk_sort *sort,
                    bool (*on_record)(void *context, uint64_t key, struct bytes record),
                    void *context);

void disk_sort_clear(struct disk_sort *sort);

#endif
