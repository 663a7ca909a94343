/* table_damage.h - attributes a crash inside LMDB to a table (table_record_crash()).
 *
 * Thread:     any.
 */

#ifndef TL_STORE_TABLE_DAMAGE_H
#define TL_STORE_TABLE_DAMAGE_H

#include <lmdb.h>

#include "trilith/store/table.h"

/* The addresses at which a table's file is mapped. */
struct table_map {
    const char *dir;
    uintptr_t begin;
    size_t bytes;
};

/* These functions register and unregister a map, so that a crash at one of its addresses is
 * attributed to its table. The map is borrowed while it is registered. */
void table_map_watch(const struct table_map *map);
void table_map_unwatch(const struct table_map *map);

/* Attributes any crash of this thread to the table; NULL ends the attribution. Returns the previous
 * value. The address alone is not enough: a write transaction, for example, works on copies of the
 * pages, which are outside the map. */
const struct table_map *table_map_set_current(const struct table_map *map);

/* The callback for mdb_env_set_assert(). The user context of the env is its table_map. */
void table_map_on_assertion(MDB_env *env, const char *message);

#endif
