/* lmdb_crash.h - attributes a crash inside LMDB to an environment (store_record_crash()).
 *
 * Thread:     any.
 */

#ifndef TL_STORE_LMDB_CRASH_H
#define TL_STORE_LMDB_CRASH_H

#include <lmdb.h>

#include "trilith/store/crash.h"
#include "trilith/store/table.h"

/* An environment, and the addresses at which its file is mapped if they are known. */
struct lmdb_map {
    const char *dir;
    bool marks_table; /* true for a table, which has a marker file in `dir` */
    bool marks_store; /* true if the data directory is marked: the log and the table of group 0 */
    uintptr_t begin;
    size_t bytes;
};

/* Sets `begin` and `bytes`. The transaction is read-only, its unnamed database is not empty, and no
 * commit runs. Returns LMDB's code. */
[[nodiscard]] int lmdb_map_locate(struct lmdb_map *map, MDB_txn *txn, size_t page_bytes);

/* These functions register and unregister a map, so that a crash at one of its addresses is
 * attributed to its environment. The map is borrowed while it is registered. */
void lmdb_map_watch(const struct lmdb_map *map);
void lmdb_map_unwatch(const struct lmdb_map *map);

/* Attributes any crash of this thread to the map; NULL ends the attribution. Returns the previous
 * value. The address alone is not enough: a write transaction, for example, works on copies of the
 * pages, which are outside the map. */
const struct lmdb_map *lmdb_map_set_current(const struct lmdb_map *map);

/* Attributes the failed assertions of `env` to the map, which is borrowed until `env` is closed. */
void lmdb_map_catch_assertions(struct lmdb_map *map, MDB_env *env);

/* Adds a cause to the marker file `damaged` in a table's directory, or deletes the file. Returns 0
 * or an errno. The file's length is the cause, so the file needs no free block. */
int lmdb_set_table_marker(const char *dir, enum table_marker mark);
enum table_marker lmdb_get_table_marker(const char *dir);

#endif
