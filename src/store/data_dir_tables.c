/* data_dir_tables.c - lists the table directories, and deletes unused ones: FORMAT.md 1 and 4. */

#include "trilith/store/data_dir.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "env/lmdb_env.h"
#include "trilith/store/table.h"

#define TABLES_MAX 1024u
#define NAME_BYTES_MAX 64u

static void format_name(struct data_dir_table table, char out_name[NAME_BYTES_MAX])
{
    int count =
        snprintf(out_name, NAME_BYTES_MAX, "kv.%" PRIu32 ".%" PRIu64, table.group, table.number);
    TL_ASSERT(count > 0);
    TL_ASSERT((size_t)count < NAME_BYTES_MAX);
}

/* Parses the name of a table's directory. Accepts only the spelling of format_name(), because a
 * directory with a similar name is foreign and must not be deleted. */
static bool parse_name(const char *name, struct data_dir_table *out_table)
{
    char again[NAME_BYTES_MAX];
    if (sscanf(name, "kv.%" SCNu32 ".%" SCNu64, &out_table->group, &out_table->number) != 2) {
        return false;
    }
    format_name(*out_table, again);
    return strcmp(name, again) == 0;
}

enum tl_err data_dir_table_path(const struct data_dir *dir, struct data_dir_table table,
                                char *out_path, size_t path_bytes, struct tl_fault *out_fault)
{
    char name[NAME_BYTES_MAX];
    format_name(table, name);
    int count = snprintf(out_path, path_bytes, "%s/%s", data_dir_path(dir), name);
    if (count < 0 || (size_t)count >= path_bytes) {
        tl_fault_set(out_fault, data_dir_path(dir), table.group, 0, "the path is too long");
        return TL_ERR_DENIED;
    }
    return TL_OK;
}

enum tl_err data_dir_table_make(const struct data_dir *dir, struct data_dir_table table,
                                char *out_path, size_t path_bytes, struct tl_fault *out_fault)
{
    char name[NAME_BYTES_MAX];
    format_name(table, name);
    return data_dir_sub(dir, name, out_path, path_bytes, out_fault);
}

enum tl_err data_dir_table_make_new(const struct data_dir *dir, struct data_dir_table table,
                                    char *out_path, size_t path_bytes, struct tl_fault *out_fault)
{
    enum tl_err err = data_dir_table_path(dir, table, out_path, path_bytes, out_fault);
    if (err != TL_OK) return err;
    struct stat status;
    if (lstat(out_path, &status) == 0 && S_ISLNK(status.st_mode) && unlink(out_path) != 0)
        return lmdb_env_fail(errno, "unlink", out_path, table.group, out_fault);
    return data_dir_table_make(dir, table, out_path, path_bytes, out_fault);
}

static enum tl_err list_tables(const char *path, struct data_dir_table *out_tables,
                               uint32_t tables_max, uint32_t *out_count, struct tl_fault *out_fault)
{
    TL_ASSERT(out_tables != NULL || tables_max == 0);
    DIR *stream = opendir(path);
    if (stream == NULL) {
        return lmdb_env_fail(errno, "opendir", path, UINT32_MAX, out_fault);
    }

    uint32_t count = 0;
    const struct dirent *entry;
    errno = 0;
    while ((entry = readdir(stream)) != NULL) {
        struct data_dir_table table;
        if (parse_name(entry->d_name, &table)) {
            if (count < tables_max) out_tables[count] = table;
            count++;
        }
        errno = 0;
    }
    int error = errno; /* readdir() returns NULL both at the end and on error */
    (void)closedir(stream);
    if (error != 0) {
        return lmdb_env_fail(error, "readdir", path, UINT32_MAX, out_fault);
    }

    *out_count = count;
    return TL_OK;
}

enum tl_err data_dir_tables(const struct data_dir *dir, struct data_dir_table *out_tables,
                            uint32_t tables_max, uint32_t *out_count, struct tl_fault *out_fault)
{
    return list_tables(data_dir_path(dir), out_tables, tables_max, out_count, out_fault);
}

bool data_dir_has_tablets(const char *path)
{
    struct data_dir_table found[TABLES_MAX];
    uint32_t count = 0;
    struct tl_fault fault;
    if (list_tables(path, found, TABLES_MAX, &count, &fault) != TL_OK) return false;
    for (uint32_t i = 0; i < TL_MIN(count, TABLES_MAX); i++) {
        if (found[i].group > 1) return true; /* a cluster without shards has groups 0 and 1 */
    }
    return false;
}

static bool is_listed(struct data_dir_table table, const struct data_dir_table *tables,
                      uint32_t tables_count)
{
    for (uint32_t i = 0; i < tables_count; i++) {
        if (tables[i].group == table.group && tables[i].number == table.number) {
            return true;
        }
    }
    return false;
}

enum tl_err data_dir_keep_tables(const struct data_dir *dir, const struct data_dir_table *tables,
                                 uint32_t tables_count, uint32_t *out_deleted_count,
                                 struct tl_fault *out_fault)
{
    TL_ASSERT(tables != NULL || tables_count == 0);
    struct data_dir_table found[TABLES_MAX];
    uint32_t found_count = 0;
    uint32_t deleted_count = 0;
    enum tl_err err = data_dir_tables(dir, found, TABLES_MAX, &found_count, out_fault);
    for (uint32_t i = 0; err == TL_OK && i < TL_MIN(found_count, TABLES_MAX); i++) {
        if (is_listed(found[i], tables, tables_count)) {
            continue;
        }
        char path[PATH_MAX];
        err = data_dir_table_path(dir, found[i], path, sizeof path, out_fault);
        if (err == TL_OK) err = table_delete(path, out_fault);
        deleted_count++;
    }
    if (err == TL_OK) *out_deleted_count = deleted_count;
    return err;
}
