/* rows.h - builds encoded rows for the tests of the storage layer.
 *
 * Thread:     any.
 */

#ifndef TL_TESTS_ROWS_H
#define TL_TESTS_ROWS_H

#include "trilith/store/memtable.h"

/* Puts a row with the value into the memtable. `env_key` must have the row prefix 'r'. */
void rows_put(struct memtable *memtable, raft_index index, const char *env_key, struct bytes value);

/* rows_bytes() returns the encoded size of a row with the value, and rows_fill() encodes the row
 * into a buffer of that size. */
size_t rows_bytes(struct bytes value);
void rows_fill(uint8_t *buffer, raft_index index, struct bytes value);

/* Asserts that an encoded row is valid, and returns its value. */
struct bytes rows_value(struct bytes row);

/* Returns the Raft group state to pass to memtable_freeze() for log index `index`. */
struct group_state rows_final(raft_index index);

#endif
