/* disk_sort.h - sorts more records than fit into memory.
 *
 * Role:       Writes sorted runs to an unnamed temporary file, and merges them when they are read.
 *             Records with equal keys keep the order in which they were added. Less than 16 MiB
 *             need no file, and a merge needs a thousandth of the file's size in memory.
 * Errors:     A function that returns false has printed the reason on standard error.
 * Thread:     one.
 */

#ifndef TRILITH_DISK_SORT_H
#define TRILITH_DISK_SORT_H

#include <stdio.h>

#include "trilith/base/codec.h"
#include "trilith/base/strbuf.h"

#define DISK_SORT_KEY_BYTES_MAX 4096u

/* All zeros is the empty sort. The fields are private. */
struct disk_sort {
    FILE *file;          /* NULL before the first run is complete */
    uint64_t file_bytes; /* the size of all complete runs */
    struct strbuf runs;  /* an array of struct run */
    struct strbuf items; /* the keys and records that are in no run yet */
    size_t items_count;
};

bool disk_sort_add(struct disk_sort *sort, struct bytes key, struct bytes record);
/* Adds a record whose key is a number, which get_u64_be() reads from the key. */
static inline bool disk_sort_add_numbered(struct disk_sort *sort, uint64_t number,
                                          struct bytes record)
{
    uint8_t key[sizeof number];
    put_u64_be(key, number);
    return disk_sort_add(sort, bytes_make(key, sizeof key), record);
}

typedef bool (*disk_sort_on_record)(void *context, struct bytes key, struct bytes record);
/* Passes all records to on_record in the order of their keys. It may be called repeatedly. If
 * on_record returns false, so does this function, without a message. */
bool disk_sort_read(struct disk_sort *sort, disk_sort_on_record on_record, void *context);

void disk_sort_clear(struct disk_sort *sort);

#endif
