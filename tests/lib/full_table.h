/* full_table.h - tables with rows, records and their queue, and a matching state row, for tests of
 * functions that read a whole table.
 *
 * Thread:     one.
 */

#ifndef TL_TESTS_FULL_TABLE_H
#define TL_TESTS_FULL_TABLE_H

#include "trilith/store/table.h"

#define FULL_TABLE_GROUP 3u
#define FULL_TABLE_CONF "a configuration"

struct full_table {
    uint32_t rows_count;
    uint32_t records_count;
    size_t value_bytes; /* of every 100th row: ten times that */
    raft_index index;   /* of the table */
    uint64_t salt;      /* the values depend on it */
};

/* Opens the table in an existing directory, and fills it through memtables when it is new. */
struct table *full_table_open(const char *dir, const struct full_table *content);
/* Fills an empty table, or replaces content with the same counts and a lower index. */
void full_table_fill(struct table *table, const struct full_table *content);

#endif
