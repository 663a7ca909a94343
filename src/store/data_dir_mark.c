/* data_dir_mark.c - marks a directory whose state differs from that of the other replicas, which
 * the cluster has refused, or which is damaged: FORMAT.md 1. A marker is a file of its own, so no
 * other file has to be rewritten. Markers are deleted when a new identity is created (data_dir.c),
 * and after a repair. */

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "data_dir_aside.h"
#include "env/lmdb_env.h"
#include "trilith/base/address.h"
#include "trilith/base/directory.h"
#include "trilith/base/file.h"
#include "trilith/store/data_dir.h"

#define NAME_DIVERGED "diverged"
#define NAME_RECOVERING "recovering"
#define NAME_REFUSED "refused"
#define NAME_SCRUBBED "scrubbed"
#define NAME_STOPPED "stopped"
#define MARKER_BYTES_MAX 64u
#define MEMBER_LINE_BYTES_MAX (2u * ADDRESS_BYTES_MAX + 1u)
#define FILE_MODE 0600

/* Writes and flushes a marker file. Returns 0 or an errno. An incomplete file after a crash is a
 * valid marker too, so no rename is needed. */
static int write_file(const char *path, const char *text)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, FILE_MODE);
    return fd < 0 ? errno : file_write_and_close(fd, bytes_of(text));
}

/* Creates a marker file durably. Returns 0 or an errno. */
static int add_marker(const struct data_dir *dir, const char *name, const char *text)
{
    char path[PATH_MAX];
    if (!path_join(path, data_dir_path(dir), name)) {
        return ENAMETOOLONG;
    }
    int error = write_file(path, text);
    return error != 0 ? error : directory_flush(data_dir_path(dir), NULL);
}

enum tl_err data_dir_mark_diverged(const struct data_dir *dir, raft_group group, raft_index index,
                                   struct tl_fault *out_fault)
{
    char text[MARKER_BYTES_MAX];
    int count = snprintf(text, sizeof text, "group %" PRIu32 " index %" PRIu64 "\n", group, index);
    TL_ASSERT(count > 0);
    TL_ASSERT((size_t)count < sizeof text);
    int error = add_marker(dir, NAME_DIVERGED, text);
    if (error == 0) {
        return TL_OK;
    }
    tl_fault_set(out_fault, data_dir_path(dir), group, index, "marking the directory: %s",
                 strerror(error));
    return lmdb_env_error(error);
}

void data_dir_unmark_diverged(const struct data_dir *dir)
{
    char path[PATH_MAX];
    if (path_join(path, data_dir_path(dir), NAME_DIVERGED) && unlink(path) == 0)
        (void)directory_flush(data_dir_path(dir), NULL);
}

enum tl_err data_dir_mark_refused(const struct data_dir *dir, struct tl_fault *out_fault)
{
    int error = add_marker(dir, NAME_REFUSED, "an old copy\n");
    if (error == 0) {
        return TL_OK;
    }
    tl_fault_set(out_fault, data_dir_path(dir), UINT32_MAX, 0, "marking the directory: %s",
                 strerror(error));
    return lmdb_env_error(error);
}

/* Returns TL_OK if the marker file exists, TL_ERR_NOT_FOUND if it does not, and another error if
 * that cannot be determined. */
static enum tl_err find_marker(const struct data_dir *dir, const char *name,
                               char out_path[PATH_MAX], struct tl_fault *out_fault)
{
    int error = ENAMETOOLONG;
    if (path_join(out_path, data_dir_path(dir), name))
        error = access(out_path, F_OK) == 0 ? 0 : errno;
    if (error == 0 || error == ENOENT) {
        return error == 0 ? TL_OK : TL_ERR_NOT_FOUND;
    }
    tl_fault_set(out_fault, data_dir_path(dir), UINT32_MAX, 0,
                 "checking whether the directory is marked as %s: %s", name, strerror(error));
    return lmdb_env_error(error);
}

enum tl_err data_dir_refused(const struct data_dir *dir, struct tl_fault *out_fault)
{
    char path[PATH_MAX];
    return find_marker(dir, NAME_REFUSED, path, out_fault);
}

enum tl_err data_dir_mark_recovering(const struct data_dir *dir, struct tl_fault *out_fault)
{
    int error = add_marker(dir, NAME_RECOVERING, "repeat `trilith recover --without-data`\n");
    if (error == 0) return TL_OK;
    return lmdb_env_fail(error, "marking the directory", data_dir_path(dir), UINT32_MAX, out_fault);
}

void data_dir_unmark_recovering(const struct data_dir *dir)
{
    char path[PATH_MAX];
    if (path_join(path, data_dir_path(dir), NAME_RECOVERING) && unlink(path) == 0)
        (void)directory_flush(data_dir_path(dir), NULL);
}

enum tl_err data_dir_check_recovered(const struct data_dir *dir, struct tl_fault *out_fault)
{
    char path[PATH_MAX];
    enum tl_err err = find_marker(dir, NAME_RECOVERING, path, out_fault);
    if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_OK : err;
    tl_fault_set(out_fault, data_dir_path(dir), UINT32_MAX, 0,
                 "a recovery was interrupted; repeat `trilith recover --without-data`, or empty "
                 "the directory if another machine was recovered instead");
    return TL_ERR_FOREIGN;
}

enum tl_err data_dir_diverged(const struct data_dir *dir, raft_group *out_group,
                              raft_index *out_index, struct tl_fault *out_fault)
{
    char path[PATH_MAX];
    enum tl_err err = find_marker(dir, NAME_DIVERGED, path, out_fault);
    if (err != TL_OK) {
        return err;
    }
    raft_group group = 0;
    raft_index index = 0;
    FILE *file = fopen(path, "r");
    if (file != NULL) {
        if (fscanf(file, "group %" SCNu32 " index %" SCNu64, &group, &index) != 2) index = 0;
        (void)fclose(file); /* opened for reading: no write can be lost */
    }
    *out_group = group;
    *out_index = index;
    return TL_OK;
}

enum tl_err data_dir_mark_damaged(const struct data_dir *dir,
                                  const struct data_dir_members *members,
                                  struct tl_fault *out_fault)
{
    TL_ASSERT(members->count <= CLUSTER_MEMBERS_MAX);
    char text[CLUSTER_MEMBERS_MAX * MEMBER_LINE_BYTES_MAX] = "";
    size_t at = 0;
    for (uint32_t i = 0; i < members->count; i++) {
        const struct member *member = &members->members[i];
        at += (size_t)snprintf(text + at, sizeof text - at, "%s %s\n", member->address,
                               member->peer_address);
        TL_ASSERT(at < sizeof text);
    }
    int error = add_marker(dir, NAME_DAMAGED, text);
    if (error == 0) return TL_OK;
    return lmdb_env_fail(error, "marking the directory", data_dir_path(dir), UINT32_MAX, out_fault);
}

/* Parses one line of the marker file `damaged`. Refuses a line without a newline, which a crash may
 * have cut off within the port. */
static bool parse_member(const char *line, struct member *out_member)
{
    static_assert(ADDRESS_BYTES_MAX == 280, "the widths below depend on it");
    *out_member = (struct member){.address = ""};
    struct address parsed;
    return strchr(line, '\n') != NULL &&
           sscanf(line, "%279s %279s", out_member->address, out_member->peer_address) == 2 &&
           address_parse(bytes_of(out_member->address), &parsed) == TL_OK &&
           address_parse(bytes_of(out_member->peer_address), &parsed) == TL_OK;
}

static bool read_members(const struct data_dir *dir, const char *name,
                         struct data_dir_members *out_members)
{
    out_members->count = 0;
    char path[PATH_MAX];
    FILE *file = path_join(path, data_dir_path(dir), name) ? fopen(path, "re") : NULL;
    if (file == NULL) return false;
    char line[MEMBER_LINE_BYTES_MAX];
    for (uint32_t i = 0; i < CLUSTER_MEMBERS_MAX && fgets(line, sizeof line, file) != NULL; i++) {
        if (parse_member(line, &out_members->members[out_members->count])) out_members->count++;
    }
    (void)fclose(file); /* opened for reading: no write can be lost */
    return true;
}

bool data_dir_damaged(const struct data_dir *dir, struct data_dir_members *out_members)
{
    return read_members(dir, NAME_DAMAGED, out_members);
}

void data_dir_unmark_damaged(const char *path)
{
    char mark[PATH_MAX];
    (void)snprintf(mark, sizeof mark, "%s/" NAME_DAMAGED, path);
    if (unlink(mark) == 0) (void)directory_flush(path, NULL);
}

void data_dir_former_members(const struct data_dir *dir, struct data_dir_members *out_members)
{
    (void)read_members(dir, NAME_ASIDE "/" NAME_DAMAGED, out_members); /* count is 0 on failure */
}

bool data_dir_has_set_aside(const struct data_dir *dir)
{
    char path[PATH_MAX];
    return find_marker(dir, NAME_ASIDE, path, NULL) != TL_ERR_NOT_FOUND ||
           find_marker(dir, NAME_ASIDE_PART, path, NULL) != TL_ERR_NOT_FOUND;
}

/* ---- stopped ---- */

void data_dir_set_stopped(const struct data_dir *dir, const raft_index *indexes, uint32_t count)
{
    char path[PATH_MAX];
    if (!path_join(path, data_dir_path(dir), NAME_STOPPED)) return;
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, FILE_MODE);
    if (fd < 0) return;
    for (uint32_t i = 0; i < count; i++) {
        uint8_t bytes[sizeof(uint64_t)];
        put_u64(bytes, indexes[i]);
        if (write(fd, bytes, sizeof bytes) != (ssize_t)sizeof bytes) break;
    }
    (void)close(fd);
}

void data_dir_take_stopped(const struct data_dir *dir, raft_index *out_indexes, uint32_t count)
{
    char path[PATH_MAX];
    memset(out_indexes, 0, count * sizeof *out_indexes);
    if (!path_join(path, data_dir_path(dir), NAME_STOPPED)) return;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    bool is_deleted = unlink(path) == 0;
    if (fd < 0) return;

    /* A file that could not be deleted is ignored, because it may be left from an earlier stop. */
    for (uint32_t i = 0; i < count && is_deleted; i++) {
        uint8_t bytes[sizeof(uint64_t)];
        if (read(fd, bytes, sizeof bytes) != (ssize_t)sizeof bytes) break;
        out_indexes[i] = get_u64(bytes);
    }
    (void)close(fd);
}

/* ---- scrubbed ---- */

uint64_t data_dir_scrubbed_us(const struct data_dir *dir)
{
    char path[PATH_MAX];
    struct stat status;
    bool is_known = path_join(path, data_dir_path(dir), NAME_SCRUBBED) && stat(path, &status) == 0;
    if (!is_known || status.st_mtim.tv_sec < 0) return 0;
    return (uint64_t)status.st_mtim.tv_sec * 1000000 + (uint64_t)status.st_mtim.tv_nsec / 1000;
}

void data_dir_set_scrubbed(const struct data_dir *dir, uint64_t time_us)
{
    char path[PATH_MAX];
    if (!path_join(path, data_dir_path(dir), NAME_SCRUBBED)) return;
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, FILE_MODE);
    if (fd < 0) return;
    const struct timespec time = {.tv_sec = (time_t)(time_us / 1000000),
                                  .tv_nsec = (long)(time_us % 1000000 * 1000)};
    (void)futimens(fd, (const struct timespec[]){time, time});
    (void)close(fd);
}

/* ---- secured ---- */

bool data_dir_is_secured(const char *path)
{
    char mark[PATH_MAX];
    /* a truncated path cannot be opened */
    (void)snprintf(mark, sizeof mark, "%s/" NAME_SECURED, path);
    return access(mark, F_OK) == 0;
}

enum tl_err data_dir_mark_secured(const char *path, struct tl_fault *out_fault)
{
    if (data_dir_is_secured(path)) return TL_OK;
    char mark[PATH_MAX];
    (void)snprintf(mark, sizeof mark, "%s/" NAME_SECURED, path);
    int error = write_file(mark, "This node needs --secret-file.\n");
    if (error == 0) error = directory_flush(path, NULL);
    if (error == 0) return TL_OK;
    tl_fault_set(out_fault, path, UINT32_MAX, 0, "marking the directory: %s", strerror(error));
    return lmdb_env_error(error);
}
