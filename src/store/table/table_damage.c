/* table_damage.c - the mark of a damaged table, and its creation when LMDB crashes: FORMAT.md 3.
 *
 * LMDB trusts the structure of its pages, so damage there can end the process with a failed
 * assertion or an invalid memory access. The mark is then created before the process ends, and the
 * next start does not open the table. Only async-signal-safe functions are used for that.
 */

#include "table_damage.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
#include <unistd.h>

#include "../env/lmdb_env.h"

#define MARK_NAME "/damaged"
#define FILE_MODE 0600
#define WATCHED_MAX 256u /* more than the number of tables that a node has open at once */

static _Atomic(const struct table_map *) watched[WATCHED_MAX];
/* the table that this thread is accessing, or NULL */
static _Thread_local const struct table_map *current;

static bool make_path(const char *dir, char out_path[PATH_MAX])
{
    size_t count = strlen(dir);
    if (count + sizeof MARK_NAME > PATH_MAX) return false;
    memcpy(out_path, dir, count);
    memcpy(out_path + count, MARK_NAME, sizeof MARK_NAME);
    return true;
}

/* Creates the marker file of a damaged table. Returns 0 or an errno. The file is empty, so it needs
 * no free block. */
static int create_mark(const char *dir)
{
    char path[PATH_MAX];
    if (!make_path(dir, path)) return ENAMETOOLONG;
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, FILE_MODE);
    if (fd < 0) return errno;
    (void)close(fd); /* nothing was written */
    return 0;
}

enum tl_err table_mark_damaged(const char *dir, struct tl_fault *out_fault)
{
    int error = create_mark(dir);
    if (error != 0) return lmdb_env_fail(error, "marking the table", dir, UINT32_MAX, out_fault);
    return lmdb_env_sync_dir(dir, UINT32_MAX, out_fault);
}

bool table_is_marked_damaged(const char *dir)
{
    char path[PATH_MAX];
    return make_path(dir, path) && access(path, F_OK) == 0;
}

void table_map_watch(const struct table_map *map)
{
    for (uint32_t i = 0; i < WATCHED_MAX; i++) {
        const struct table_map *none = NULL;
        if (atomic_compare_exchange_strong(&watched[i], &none, map)) return;
    }
}

void table_map_unwatch(const struct table_map *map)
{
    for (uint32_t i = 0; i < WATCHED_MAX; i++) {
        if (atomic_load(&watched[i]) == map) atomic_store(&watched[i], NULL);
    }
}

const struct table_map *table_map_set_current(const struct table_map *map)
{
    const struct table_map *previous = current;
    current = map;
    return previous;
}

void table_map_on_assertion(MDB_env *env, const char *message)
{
    (void)message; /* LMDB prints the message, and aborts */
    const struct table_map *map = mdb_env_get_userctx(env);
    (void)create_mark(map->dir); /* after a failure, the next process finds the damage again */
}

bool table_record_crash(const void *address)
{
    const struct table_map *found = current;
    for (uint32_t i = 0; i < WATCHED_MAX; i++) {
        const struct table_map *map = atomic_load(&watched[i]);
        if (map != NULL && (uintptr_t)address - map->begin < map->bytes) found = map;
    }
    return found != NULL && create_mark(found->dir) == 0;
}
