/* read_directory.c - lists the files of a directory as the entries of a sync, and loads them.
 *
 * A file that is missing from the list is deleted from the prefix, so every failure ends the sync.
 * That rules out fts(3) and nftw(3), which treat an error of readdir() as the end of a folder.
 */

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "../common/report.h"
#include "trilith/base/utf8.h"
#include "../keys/prefix.h"
#include "entries.h"
#include "trilith/base/strbuf.h"
#include "trilith/wire/row.h"

#define GIT_NAME ".git"

struct walk {
    struct sync_entries *entries;
    struct strbuf path; /* the absolute path of the current file or folder */
    size_t root_bytes;  /* the length of the root in `path`, including its final slash */
    uint32_t visited_count;
};

/* A folder on the current path. */
struct folder {
    const struct folder *parent;
    struct stat status;
};

static const char *walk_path(const struct walk *walk)
{
    return (const char *)walk->path.data;
}

static bool is_in_git(const char *path)
{
    for (const char *at = path; (at = strstr(at, "/" GIT_NAME)) != NULL; at++) {
        char next = at[strlen("/" GIT_NAME)];
        if (next == '\0' || next == '/') return true;
    }
    return false;
}

/* Checks that the link at the current path stays in the source, and finds its target's status. */
static bool walk_follow_link(const struct walk *walk, struct stat *out_status)
{
    const char *path = walk_path(walk);
    char target[PATH_MAX + 1];
    if (realpath(path, target) == NULL || stat(target, out_status) != 0)
        return report_error("the link %s cannot be followed: %s", path, strerror(errno));
    if (is_in_git(target))
        return report_error("the link %s leads into " GIT_NAME ", which is never uploaded", path);

    /* The root has a final slash, which the target lacks if it is the root itself. */
    size_t count = walk->root_bytes - 1;
    return (strncmp(target, path, count) == 0 && strchr("/", target[count]) != NULL) ||
           report_error("the link %s leaves the directory, and leads to %s; replace it with a copy",
                        path, target);
}

static bool walk_add_file(struct walk *walk, const struct stat *status)
{
    const char *path = walk_path(walk);
    const struct bytes name = bytes_skip(strbuf_bytes(&walk->path), walk->root_bytes);
    if (!S_ISREG(status->st_mode))
        return report_error("%s is a pipe, a socket or a device, and cannot be a value", path);
    if (prefix_is_marker(name))
        return report_error("%s has the name of the marker key; rename or remove the file", path);
    if (status->st_size > VALUE_BYTES_MAX)
        return report_error("%s is larger than 2 MiB, which no value can be", path);

    struct buf *key = sync_key_of(bytes_of(walk->entries->prefix), name);
    return sync_entries_add(walk->entries, (struct sync_entry){.key = key});
}

static bool walk_folder(struct walk *walk, const struct folder *folder);

/* Adds the file or the folder at the current path, whose last part is `name`. */
static bool walk_child(struct walk *walk, const struct folder *parent, const char *name)
{
    const char *path = walk_path(walk);
    if (strcmp(name, GIT_NAME) == 0) {
        report_warning("leaving out %s", utf8_masked_of(path).text);
        return true;
    }
    /* Links can repeat folders without forming a loop, and empty folders add no entry. */
    if (++walk->visited_count > SYNC_KEYS_MAX)
        return report_error("the directory has more than 1,000,000 files and folders");

    struct folder child = {.parent = parent};
    if (lstat(path, &child.status) != 0) return report_errno(path);
    if (S_ISLNK(child.status.st_mode) && !walk_follow_link(walk, &child.status)) return false;
    if (!S_ISDIR(child.status.st_mode)) return walk_add_file(walk, &child.status);

    for (const struct folder *at = parent; at != NULL; at = at->parent) {
        if (at->status.st_dev == child.status.st_dev && at->status.st_ino == child.status.st_ino)
            return report_error("the link %s forms a loop", path);
    }
    strbuf_add_byte(&walk->path, '/');
    return walk_folder(walk, &child);
}

/* Adds the contents of the folder at the current path, which ends with a slash. */
static bool walk_folder(struct walk *walk, const struct folder *folder)
{
    DIR *dir = opendir(walk_path(walk));
    if (dir == NULL) return report_errno(walk_path(walk));

    const size_t folder_bytes = walk->path.count;
    bool is_ok = true;
    while (is_ok) {
        errno = 0;
        const struct dirent *child = readdir(dir);
        if (child == NULL) {
            is_ok = errno == 0 || report_errno(walk_path(walk));
            break;
        }
        if (strcmp(child->d_name, ".") == 0 || strcmp(child->d_name, "..") == 0) continue;
        strbuf_add(&walk->path, bytes_of(child->d_name));
        is_ok = walk_child(walk, folder, child->d_name);
        strbuf_cut(&walk->path, folder_bytes);
    }
    (void)closedir(dir);
    return is_ok;
}

static int load_file(const struct sync_entries *entries, struct sync_entry *entry)
{
    struct strbuf path = {};
    strbuf_printf(&path, "%s/", (const char *)entries->context);
    strbuf_add(&path, bytes_skip(buf_bytes(entry->key), strlen(entries->prefix)));

    uint8_t *data = NULL;
    size_t count;
    bool is_read = cli_read_input((const char *)path.data, &data, &count);
    if (is_read) entry->value = buf_copy(bytes_make(data, count));
    free(data);
    strbuf_clear(&path);
    return is_read ? TRILITH_OK : TRILITH_ERROR;
}

bool sync_read_directory(struct sync_entries *entries, const char *root)
{
    entries->load = load_file;
    entries->context = root;
    if (is_in_git(root))
        return report_error("%s is part of " GIT_NAME ", which is never uploaded", root);

    struct folder folder = {};
    if (stat(root, &folder.status) != 0) return report_errno(root);

    struct walk walk = {.entries = entries};
    strbuf_printf(&walk.path, "%s/", strcmp(root, "/") != 0 ? root : "");
    walk.root_bytes = walk.path.count;
    bool is_ok = walk_folder(&walk, &folder);
    strbuf_clear(&walk.path);
    return is_ok;
}
