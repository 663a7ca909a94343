/* full_table.h - creates tables that contain rows, idempotency records with their eviction queue,
 * and matching totals, for tests of functions that read a whole table.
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
    size_t value_bytes; /* the size of a value; every 100th row is ten times larger */
    raft_index index;   /* the log index that the table has applied */
    uint64_t salt;      /* the seed from which the rows' values are derived */
};

/* Opens the table in an existing directory. A new table is filled with the given content. */
struct table *full_table_open(const char *dir, const struct full_table *content);
/* Writes the generated rows and idempotency records that `content` describes to a table. The table
 * must be empty, or have the same numbers of both at a lower log index. */
void full_table_fill(struct table *table, const struct full_table *content);

#endif
