/* plain_files.c - see plain_files.h. */

#include "plain_files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

#include "generation.h"
#include "trilith/base/alloc.h"

constexpr ino_t UNKNOWN_INODE = 0xffffffff; /* what FUSE lists if its server names no inodes */

struct temporary {
    int dir_fd;
    const char *name;
};

struct entry {
    char *name; /* owned */
    ino_t inode;
    bool is_folder;
    bool is_wanted; /* true if the generation has this name too */
};

/* The entries of an open folder, sorted by name. */
struct folder {
    DIR *listing;
    int fd;
    struct entry *entries;
    uint32_t count;
};

/* ---- listing and removing ---- */

static int entry_compare(const void *first, const void *second)
{
    return strcmp(((const struct entry *)first)->name, ((const struct entry *)second)->name);
}

/* Opens and lists a folder. Returns 0 or an errno. The caller closes it in any case. */
static int folder_open(int parent_fd, const char *name, struct folder *out)
{
    *out = (struct folder){.fd = generation_open_folder(parent_fd, name)};
    if (out->fd < 0) return errno;
    out->listing = fdopendir(out->fd);
    TL_ASSERT(out->listing != NULL);

    for (const struct dirent *entry; errno = 0, (entry = readdir(out->listing)) != NULL;) {
        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0) continue;
        out->entries = array_grow(out->entries, out->count, sizeof *out->entries);
        out->entries[out->count++] =
            (struct entry){.name = xstrdup(entry->d_name),
                           .inode = entry->d_ino,
                           .is_folder = generation_is_folder(out->fd, entry)};
    }
    int error = errno;
    if (out->count > 0) qsort(out->entries, out->count, sizeof *out->entries, entry_compare);
    return error;
}

static void folder_close(struct folder *folder)
{
    for (uint32_t i = 0; i < folder->count; i++) free(folder->entries[i].name);
    free(folder->entries);
    if (folder->listing != NULL) (void)closedir(folder->listing);
}

/* Removes a file, or a folder with its contents, if it exists. Returns 0 or an errno. */
static int remove_entry(int parent_fd, const char *name)
{
    if (unlinkat(parent_fd, name, 0) == 0 || errno == ENOENT) return 0;
    if (errno != EISDIR) return errno;

    [[gnu::cleanup(folder_close)]] struct folder folder;
    int error = folder_open(parent_fd, name, &folder);
    for (uint32_t i = 0; i < folder.count && error == 0; i++)
        error = remove_entry(folder.fd, folder.entries[i].name);
    return error != 0 || unlinkat(parent_fd, name, AT_REMOVEDIR) == 0 ? error : errno;
}

/* ---- files ---- */

/* Copies a file, for a file system without hard links. Returns 0 or an errno. */
static int copy_file(int source_fd, const char *name, const struct temporary *temporary)
{
    int from = openat(source_fd, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (from < 0) return errno;
    int to = openat(temporary->dir_fd, temporary->name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC,
                    S_IRUSR);

    struct stat status;
    bool is_ok = to >= 0 && fstat(from, &status) == 0 && fchmod(to, status.st_mode & ALLPERMS) == 0;
    for (ssize_t count = 1; is_ok && count > 0; is_ok = count >= 0)
        count = sendfile(to, from, NULL, INT32_MAX);
    int error = is_ok ? 0 : errno;
    (void)close(from);
    return to < 0 || close(to) == 0 || error != 0 ? error : errno;
}

static int replace_file(int source_fd, int target_fd, const char *name,
                        const struct temporary *temporary)
{
    int error = linkat(source_fd, name, temporary->dir_fd, temporary->name, 0) == 0
                    ? 0
                    : copy_file(source_fd, name, temporary);
    if (error == 0 && renameat(temporary->dir_fd, temporary->name, target_fd, name) != 0)
        error = errno;

    /* A rename does nothing if both names are links to one file. */
    (void)unlinkat(temporary->dir_fd, temporary->name, 0);
    return error;
}

/* ---- folders ---- */

static bool has_rights(int parent_fd, const char *name, const struct stat *wanted)
{
    struct stat status;
    return fstatat(parent_fd, name, &status, AT_SYMLINK_NOFOLLOW) == 0 &&
           status.st_mode == wanted->st_mode && status.st_gid == wanted->st_gid;
}

/* Provides a folder with the mode and the group of the open folder `source_fd`. An existing one is
 * kept if possible, because it may be mounted. Returns 0 or an errno. */
static int provide_folder(int source_fd, int parent_fd, const char *name)
{
    struct stat wanted;
    if (fstat(source_fd, &wanted) != 0) return errno;
    if (has_rights(parent_fd, name, &wanted)) return 0;

    int fd = generation_open_folder(parent_fd, name);
    if (fd >= 0) {
        bool is_changed =
            fchown(fd, (uid_t)-1, wanted.st_gid) == 0 && fchmod(fd, wanted.st_mode & ALLPERMS) == 0;
        (void)close(fd);
        if (is_changed && has_rights(parent_fd, name, &wanted)) return 0;
    }

    /* A user outside the group can get that group and the set-group-ID bit only by inheritance. */
    int error = remove_entry(parent_fd, name);
    return error != 0 ? error : generation_create_folder(parent_fd, name, wanted.st_mode);
}

static int update_folder(int source_parent_fd, const char *source_name, int target_parent_fd,
                         const char *target_name, const struct temporary *temporary)
{
    [[gnu::cleanup(folder_close)]] struct folder source, target = {};
    int error = folder_open(source_parent_fd, source_name, &source);
    if (source.fd < 0 || error != 0) return error;
    error = provide_folder(source.fd, target_parent_fd, target_name);
    if (error == 0) error = folder_open(target_parent_fd, target_name, &target);

    uint32_t at = 0;
    for (uint32_t i = 0; i < source.count && error == 0; i++) {
        const struct entry *entry = &source.entries[i];
        while (at < target.count && entry_compare(&target.entries[at], entry) < 0) at++;
        struct entry *old = at < target.count && entry_compare(&target.entries[at], entry) == 0
                                ? &target.entries[at]
                                : NULL;
        if (old != NULL) old->is_wanted = true;

        if (entry->is_folder) {
            error = update_folder(source.fd, entry->name, target.fd, entry->name, temporary);
        } else if (old == NULL || old->inode != entry->inode || old->inode == UNKNOWN_INODE) {
            if (old != NULL && old->is_folder) error = remove_entry(target.fd, entry->name);
            if (error == 0) error = replace_file(source.fd, target.fd, entry->name, temporary);
        }
    }

    /* Deletions come last, so that a renamed file is never missing under both names. */
    for (uint32_t i = 0; i < target.count && error == 0; i++) {
        if (!target.entries[i].is_wanted) error = remove_entry(target.fd, target.entries[i].name);
    }
    return error;
}

int plain_files_update(int dir_fd, const char *name, const char *generation, const char *temporary)
{
    (void)unlinkat(dir_fd, temporary, 0); /* A crash may have left it. */
    return update_folder(dir_fd, generation, dir_fd, name, &(struct temporary){dir_fd, temporary});
}
