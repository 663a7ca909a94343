/* lmdb_crash.c - creates the marker file `damaged` when LMDB crashes: FORMAT.md 1 and 3.
 *
 * A signal handler creates the file, so only async-signal-safe functions are used for that, and the
 * file's text is prepared in advance.
 */

#include "lmdb_tree.h"
#include "lmdb_crash.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define MARKER_NAME "/damaged"
#define FILE_MODE 0600
#define WATCHED_MAX 256u /* more than the number of tables that a node has open at once */
#define MEMBERS_BYTES_MAX (CLUSTER_MEMBERS_MAX * 2u * ADDRESS_BYTES_MAX + 1u)

/* The causes in a table's marker file, indexed by the file's length. */
static const enum table_marker causes[] = {TABLE_MARKER_UNKNOWN, TABLE_MARKER_CONFINED,
                                           TABLE_MARKER_UNUSABLE, TABLE_MARKER_ERROR,
                                           TABLE_MARKER_CRASH};

static _Atomic(const struct lmdb_map *) watched[WATCHED_MAX];
/* the environment that this thread is accessing, or NULL */
static thread_local const struct lmdb_map *current;
static const char *store_dir;
static void (*assertion_handler)(const char *dir, const char *text);
/* The lines of the data directory's marker file. A crash reads one copy while the other changes. */
static char members_texts[2][MEMBERS_BYTES_MAX];
static atomic_uint members_version;

static bool make_path(const char *dir, char out_path[PATH_MAX])
{
    size_t count = strlen(dir);
    if (count + sizeof MARKER_NAME > PATH_MAX) return false;
    memcpy(out_path, dir, count);
    memcpy(out_path + count, MARKER_NAME, sizeof MARKER_NAME);
    return true;
}

/* Creates the marker file of the data directory, unless it exists. Returns 0 or an errno. */
static int mark_store(const char *dir, const char *text)
{
    char path[PATH_MAX];
    if (!make_path(dir, path)) return ENAMETOOLONG;
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, FILE_MODE);
    if (fd < 0) return errno == EEXIST ? 0 : errno;
    if (text[0] != '\0') (void)!write(fd, text, strlen(text));
    (void)close(fd); /* an incomplete file is a valid marker */
    return 0;
}

static int write_marker(const char *path, enum table_marker mark)
{
    off_t length = 0;
    while (causes[length] != mark) length++;

    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, FILE_MODE);
    if (fd < 0) return errno;
    int error = ftruncate(fd, length) == 0 && fsync(fd) == 0 ? 0 : errno;
    (void)close(fd); /* nothing was written */
    return error;
}

int lmdb_set_table_marker(const char *dir, enum table_marker mark)
{
    char path[PATH_MAX];
    if (!make_path(dir, path)) return ENAMETOOLONG;
    if (mark == TABLE_MARKER_NONE) return unlink(path) == 0 || errno == ENOENT ? 0 : errno;

    /* The lock keeps a crashing thread from overwriting the evidence that another thread records.
     * Its holder accesses no table, and so is never interrupted by a handler that needs it. */
    static atomic_flag is_locked = ATOMIC_FLAG_INIT;
    while (atomic_flag_test_and_set(&is_locked)) (void)sched_yield();
    int error = write_marker(path, table_marker_add(lmdb_get_table_marker(dir), mark));
    atomic_flag_clear(&is_locked);
    return error;
}

enum table_marker lmdb_get_table_marker(const char *dir)
{
    char path[PATH_MAX];
    struct stat status;
    if (!make_path(dir, path) || stat(path, &status) != 0) return TABLE_MARKER_NONE;
    bool is_known = (size_t)status.st_size < TL_COUNT_OF(causes);
    return is_known ? causes[status.st_size] : TABLE_MARKER_UNUSABLE;
}

/* LMDB does not reveal the address of its map, which need not be a multiple of the file's page
 * size. But the first key is in the map, and its offset can be read from the file. */
int lmdb_map_locate(struct lmdb_map *map, MDB_txn *txn, size_t page_bytes)
{
    MDB_envinfo info;
    mdb_filehandle_t fd;
    MDB_dbi dbi;
    MDB_cursor *cursor = NULL;
    int rc = mdb_env_info(mdb_txn_env(txn), &info);
    if (rc == MDB_SUCCESS) rc = mdb_env_get_fd(mdb_txn_env(txn), &fd);
    if (rc == MDB_SUCCESS) rc = mdb_dbi_open(txn, NULL, 0, &dbi);
    if (rc == MDB_SUCCESS) rc = mdb_cursor_open(txn, dbi, &cursor);
    if (rc != MDB_SUCCESS) return rc;
    MDB_val key;
    MDB_val value;
    rc = mdb_cursor_get(cursor, &key, &value, MDB_FIRST);
    mdb_cursor_close(cursor);

    size_t offset = 0;
    if (rc == MDB_SUCCESS) rc = lmdb_tree_find_first_key(fd, page_bytes, &offset);
    if (rc != MDB_SUCCESS) return rc;
    map->begin = (uintptr_t)key.mv_data - offset;
    map->bytes = info.me_mapsize;
    return MDB_SUCCESS;
}

void lmdb_map_watch(const struct lmdb_map *map)
{
    for (uint32_t i = 0; i < WATCHED_MAX; i++) {
        const struct lmdb_map *none = NULL;
        if (atomic_compare_exchange_strong(&watched[i], &none, map)) return;
    }
}

void lmdb_map_unwatch(const struct lmdb_map *map)
{
    for (uint32_t i = 0; i < WATCHED_MAX; i++) {
        if (atomic_load(&watched[i]) == map) atomic_store(&watched[i], NULL);
    }
}

const struct lmdb_map *lmdb_map_set_current(const struct lmdb_map *map)
{
    const struct lmdb_map *previous = current;
    current = map;
    return previous;
}

/* Marks a table after a crash. A suspect table is opened only for its check, so a crash there
 * means that the table does not pass. Otherwise each start would repeat that crash. */
static bool mark_table(const char *dir)
{
    static atomic_flag has_crashed = ATOMIC_FLAG_INIT;
    bool was_marked = lmdb_get_table_marker(dir) != TABLE_MARKER_NONE;
    /* If several threads crash at once, the later ones find the marker of the first. */
    bool is_first = !atomic_flag_test_and_set(&has_crashed);
    enum table_marker cause = was_marked && is_first ? TABLE_MARKER_UNUSABLE : TABLE_MARKER_CRASH;
    return lmdb_set_table_marker(dir, cause) == 0;
}

static bool mark(const struct lmdb_map *map)
{
    bool is_marked = map->marks_table && mark_table(map->dir);
    if (!map->marks_store) return is_marked;
    return store_dir != NULL &&
           mark_store(store_dir, members_texts[atomic_load(&members_version) % 2]) == 0;
}

static void on_assertion(MDB_env *env, const char *text)
{
    const struct lmdb_map *map = mdb_env_get_userctx(env);
    (void)mark(map); /* after a failure, the next process finds the damage again */
    if (assertion_handler != NULL) assertion_handler(map->dir, text);
}

void lmdb_map_catch_assertions(struct lmdb_map *map, MDB_env *env)
{
    int rc = mdb_env_set_userctx(env, map);
    if (rc == MDB_SUCCESS) rc = mdb_env_set_assert(env, on_assertion);
    TL_ASSERT(rc == MDB_SUCCESS); /* both fail only for a null pointer */
}

void store_crash_init(const char *data_dir, void (*handler)(const char *dir, const char *text))
{
    store_dir = data_dir;
    assertion_handler = handler;
}

void store_crash_set_members(const struct member *members, uint32_t count)
{
    TL_ASSERT(count <= CLUSTER_MEMBERS_MAX);
    unsigned version = atomic_load(&members_version) + 1;
    char *text = members_texts[version % 2];
    size_t at = 0;
    text[0] = '\0';
    for (uint32_t i = 0; i < count; i++) {
        at += (size_t)snprintf(text + at, MEMBERS_BYTES_MAX - at, "%s %s\n", members[i].address,
                               members[i].peer_address);
    }
    atomic_store(&members_version, version);
}

bool store_record_crash(const void *address)
{
    const struct lmdb_map *found = current;
    for (uint32_t i = 0; i < WATCHED_MAX; i++) {
        const struct lmdb_map *map = atomic_load(&watched[i]);
        if (map != NULL && (uintptr_t)address - map->begin < map->bytes) found = map;
    }
    return found != NULL && mark(found);
}
