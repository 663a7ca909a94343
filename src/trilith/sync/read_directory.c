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
#include "../versions/releases.h"
#include "entries.h"
#include "git.h"
#include "trilith/base/alloc.h"
#include "trilith/base/file.h"
#include "trilith/base/strbuf.h"
#include "trilith/wire/row.h"

#define NAMED_FILES_MAX 10u

struct walk {
    struct sync_entries *entries;
    struct strbuf path; /* the absolute path of the current file or folder */
    size_t root_bytes;  /* the length of the root in `path`, including its final slash */
    uint32_t visited_count;
    json_t *ignored; /* the paths that git_examine() has found, or NULL if Git is not asked */
    struct strbuf
        ignored_names; /* a line for each of the first names that were left out for that */
};

/* A folder on the current path. */
struct folder {
    const struct folder *parent;
    struct stat status;
    char *real_path; /* owned; without links */
};

static const char *walk_path(const struct walk *walk)
{
    return (const char *)walk->path.data;
}

static struct bytes walk_name(const struct walk *walk)
{
    return bytes_skip(strbuf_bytes(&walk->path), walk->root_bytes);
}

/* Returns whether a tool has added this name: version control, or Kubernetes in a ConfigMap. */
static bool is_of_tool(const char *name)
{
    static const char *const names[] = {GIT_NAME, ".bzr", ".hg", ".jj", ".svn", "_darcs"};
    for (size_t i = 0; i < TL_COUNT_OF(names); i++) {
        if (strcmp(name, names[i]) == 0) return true;
    }
    return strncmp(name, "..", 2) == 0;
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
    const struct bytes name = walk_name(walk);
    if (!S_ISREG(status->st_mode))
        return report_error("%s is a pipe, a socket or a device, and cannot be a value", path);
    if (prefix_is_marker(name))
        return report_error("%s has the name of the marker key; rename or remove the file", path);
    if (status->st_size > VALUE_BYTES_MAX)
        return report_error("%s is larger than 2 MiB, which no value can be", path);

    const struct sync_entry entry = {
        .key = sync_key_of(bytes_of(walk->entries->prefix), name),
        .content_type = (status->st_mode & S_IXUSR) != 0 ? xstrdup(PREFIX_EXECUTABLE_TYPE) : NULL};
    return sync_entries_add(walk->entries, entry);
}

/* Asks Git about a folder, and checks that the checkout lacks nothing that is to be synced. */
static bool walk_examine(struct walk *walk, const char *folder)
{
    [[gnu::cleanup(json_decrefp)]] json_t *lacking = json_object();
    if (!git_examine(folder, walk->ignored, lacking)) return false;
    const char *path;
    json_t *reason;
    json_object_foreach(lacking, path, reason)
    {
        if (release_excludes(walk->entries->exclusions, bytes_of(path + walk->root_bytes)))
            continue;
        return report_error("the checkout is incomplete, because %s %s", path,
                            json_string_value(reason));
    }
    return true;
}

/* Returns whether Git ignores the current file or folder, and records its name. A link may lead to
 * its parent, so the real path decides. */
static bool walk_is_ignored(struct walk *walk, const struct folder *parent, const char *name)
{
    char path[PATH_MAX];
    if (json_object_size(walk->ignored) == 0 || !path_join(path, parent->real_path, name))
        return false;
    if (json_object_get(walk->ignored, path) == NULL &&
        json_object_get(walk->ignored, parent->real_path) == NULL)
        return false;

    const char *relative = walk_path(walk) + walk->root_bytes;
    int rc = json_object_set_new_nocheck(walk->entries->ignored, relative, json_true());
    TL_ASSERT(rc == 0);
    if (json_object_size(walk->entries->ignored) <= NAMED_FILES_MAX)
        strbuf_printf(&walk->ignored_names, "\n  %s", utf8_masked_of(relative).text);
    return true;
}

static bool walk_folder(struct walk *walk, const struct folder *folder);

/* Adds the file or the folder at the current path, whose last part is `name`. */
static bool walk_child(struct walk *walk, const struct folder *parent, const char *name)
{
    const char *path = walk_path(walk);
    if (release_excludes(walk->entries->exclusions, walk_name(walk))) return true;
    if (is_of_tool(name)) {
        report_warning("leaving out %s", utf8_masked_of(path).text);
        return true;
    }
    if (walk_is_ignored(walk, parent, name)) return true;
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
    child.real_path = realpath(path, NULL);
    if (child.real_path == NULL) return report_errno(path);
    strbuf_add_byte(&walk->path, '/');
    bool has_own_tree = walk->ignored != NULL && git_is_top(child.real_path);
    bool is_ok =
        (!has_own_tree || walk_examine(walk, child.real_path)) && walk_folder(walk, &child);
    free(child.real_path);
    return is_ok;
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

/* Checks that a filter of Git has replaced what is stored in place of the file's content. */
static bool check_filtered(const char *path, struct bytes value)
{
    if (bytes_have_prefix(value, bytes_of("version https://git-lfs.github.com/spec/")))
        return report_error(
            "the checkout is incomplete, because %s is a pointer of Git LFS; run `git lfs pull`",
            path);
    return !bytes_have_prefix(value, bytes_make("\0GITCRYPT", 10)) ||
           report_error(
               "the checkout is incomplete, because %s is encrypted; run `git-crypt unlock`", path);
}

static int load_file(const struct sync_entries *entries, struct sync_entry *entry)
{
    struct strbuf path = {};
    strbuf_printf(&path, "%s/", (const char *)entries->context);
    strbuf_add(&path, bytes_skip(buf_bytes(entry->key), strlen(entries->prefix)));

    uint8_t *data = NULL;
    size_t count;
    bool is_read = cli_read_input((const char *)path.data, &data, &count) &&
                   (entries->ignored == NULL ||
                    check_filtered((const char *)path.data, bytes_make(data, count)));
    if (is_read) entry->value = buf_copy(bytes_make(data, count));
    free(data);
    strbuf_clear(&path);
    return is_read ? TRILITH_OK : TRILITH_ERROR;
}

bool sync_read_directory(struct sync_entries *entries, const char *root, bool asks_git)
{
    entries->load = load_file;
    entries->context = root;
    entries->has_modes = true;
    if (is_in_git(root))
        return report_error("%s is part of " GIT_NAME ", which is never uploaded", root);

    struct folder folder = {};
    if (stat(root, &folder.status) != 0) return report_errno(root);
    folder.real_path = xstrdup(root);

    struct walk walk = {.entries = entries, .ignored = asks_git ? json_object() : NULL};
    entries->ignored = asks_git ? json_object() : NULL;
    strbuf_printf(&walk.path, "%s/", strcmp(root, "/") != 0 ? root : "");
    walk.root_bytes = walk.path.count;
    bool is_in_tree = asks_git && git_is_in_work_tree(root);
    bool is_ok = (!is_in_tree || walk_examine(&walk, root)) && walk_folder(&walk, &folder);

    size_t count = json_object_size(entries->ignored);
    if (count > NAMED_FILES_MAX)
        strbuf_printf(&walk.ignored_names, "\n  and %zu more", count - NAMED_FILES_MAX);
    if (is_ok && count > 0)
        report_note("leaving out what Git ignores; --no-git includes it:%s",
                    (const char *)walk.ignored_names.data);
    strbuf_clear(&walk.ignored_names);
    strbuf_clear(&walk.path);
    json_decref(walk.ignored);
    free(folder.real_path);
    return is_ok;
}
