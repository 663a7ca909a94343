/* mirror_dir.c - see mirror_dir.h.
 *
 * Invariants:
 *   1. The link `current` names only a generation that is complete and flushed.
 *   2. A generation above `highest` may be incomplete, and is removed before its number is used.
 *   3. The prefix is recorded before any generation exists, so no foreign file is ever removed.
 */

#include "mirror_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "plain_files.h"
#include "trilith/base/alloc.h"
#include "trilith/base/clock.h"
#include "trilith/base/decimal.h"
#include "trilith/base/directory.h"
#include "trilith/base/file.h"

#define CURRENT "current"
#define FILES "files"
#define REJECTED ".trilith-rejected"
#define RELOADED ".trilith-reloaded"
#define PREFIX_RECORD ".trilith-prefix"
#define CLUSTER_RECORD ".trilith-cluster"
#define NEW ".trilith-new"
#define OLD ".trilith-old"
#define LOCK ".trilith-lock"

struct name {
    char text[MIRROR_NAME_BYTES];
};

/* Returns whether `error` is 0, and otherwise describes that errno for an entry. */
static bool check(const struct mirror_dir *dir, const char *name, int error,
                  struct strbuf *out_error)
{
    if (error != 0) strbuf_printf(out_error, "%s/%s: %s", dir->path, name, strerror(error));
    return error == 0;
}

/* ---- names and links ---- */

static struct name name_of(unsigned long long number)
{
    struct name name;
    (void)snprintf(name.text, sizeof name.text, MIRROR_GENERATION "%llu", number);
    return name;
}

/* Returns the number in a result of name_of(), or 0 for any other name. */
static unsigned long long number_of(const char *name)
{
    uint64_t number = 0;
    size_t count = strlen(MIRROR_GENERATION);
    if (strncmp(name, MIRROR_GENERATION, count) != 0 || name[count] == '0') return 0;
    return parse_u64_between(bytes_of(name + count), 1, INT64_MAX, &number) ? number : 0;
}

/* Reads the text of a link, which is empty after an error. Returns 0 or an errno. */
static int read_link(const struct mirror_dir *dir, const char *link, char out_text[PATH_MAX])
{
    ssize_t count = readlinkat(dir->fd, link, out_text, PATH_MAX - 1);
    out_text[TL_MAX(count, 0)] = '\0';
    return count < 0 ? errno : 0;
}

/* Returns the generation that a link names, or 0. */
static unsigned long long read_number(const struct mirror_dir *dir, const char *link)
{
    char text[PATH_MAX];
    (void)read_link(dir, link, text);
    return number_of(text);
}

/* Sets the text of a link, atomically and durably, unless the link has that text. */
static bool write_link(const struct mirror_dir *dir, const char *link, const char *text,
                       struct strbuf *out_error)
{
    char old_text[PATH_MAX];
    if (read_link(dir, link, old_text) == 0 && strcmp(old_text, text) == 0) return true;

    (void)unlinkat(dir->fd, NEW, 0);
    bool is_set = symlinkat(text, dir->fd, NEW) == 0 && renameat(dir->fd, NEW, dir->fd, link) == 0;
    return check(dir, link, is_set ? directory_flush_fd(dir->fd) : errno, out_error);
}

/* ---- opening ---- */

static bool open_directory(struct mirror_dir *dir, const char *path, struct stat *out_status,
                           struct strbuf *out_error)
{
    bool is_new = mkdir(path, S_IRWXU) == 0;
    if ((is_new || errno == EEXIST) && realpath(path, dir->path) != NULL)
        dir->fd = generation_open_folder(AT_FDCWD, dir->path);
    if (dir->fd < 0 || fstat(dir->fd, out_status) != 0) {
        strbuf_printf(out_error, "%s: %s%s", path, strerror(errno),
                      errno == ENOENT ? "; create its parent directory first" : "");
        return false;
    }

    /* A crash can at worst lose the whole new directory, and the next run fills it again. */
    if (is_new) (void)directory_flush_at(dir->fd, "..");

    /* Another owner could redirect the writes, or could later not remove this user's files. */
    if (out_status->st_uid == geteuid()) return true;
    strbuf_printf(
        out_error,
        "%s belongs to another user; run the mirror as that user, or name a new directory",
        dir->path);
    return false;
}

/* Returns whether a mirror may have created an entry. Before the prefix is recorded, even a name
 * such as `current` is a foreign file. */
static bool is_own_entry(const struct mirror_dir *dir, const char *name, bool is_claimed)
{
    static const char *const names[] = {".",      "..",     LOCK,         NEW, OLD, CLUSTER_RECORD,
                                        RELOADED, REJECTED, PREFIX_RECORD};
    for (size_t i = 0; i < TL_COUNT_OF(names); i++) {
        if (strcmp(name, names[i]) == 0) return true;
    }
    if (!is_claimed) return false;
    if (strcmp(name, FILES) == 0) return true;
    return (strcmp(name, CURRENT) == 0 ? read_number(dir, name) : number_of(name)) != 0;
}

/* Checks that the directory has no foreign files, and does not mirror another prefix. */
static bool check_contents(const struct mirror_dir *dir, struct strbuf *out_error)
{
    char prefix[PATH_MAX];
    bool is_claimed = read_link(dir, PREFIX_RECORD, prefix) == 0;
    if (is_claimed && strcmp(prefix, dir->prefix) != 0) {
        strbuf_printf(out_error, "%s is a mirror of %s, not of %s; name another directory",
                      dir->path, prefix, dir->prefix);
        return false;
    }

    DIR *listing = opendir(dir->path);
    if (listing == NULL) return check(dir, "", errno, out_error);
    const struct dirent *entry = readdir(listing);
    while (entry != NULL && is_own_entry(dir, entry->d_name, is_claimed)) entry = readdir(listing);
    bool is_own = entry == NULL;
    if (!is_own) {
        strbuf_printf(out_error,
                      "%s contains \"%s\", which no mirror has written; a mirror needs a "
                      "directory of its own, so name a new or empty one",
                      dir->path, entry->d_name);
    }
    (void)closedir(listing);
    return is_own;
}

/* Locks a private file, because anybody who may read the directory could lock the directory. */
static bool lock_directory(struct mirror_dir *dir, struct strbuf *out_error)
{
    dir->lock_fd =
        openat(dir->fd, LOCK, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, S_IRUSR | S_IWUSR);
    if (dir->lock_fd >= 0 && flock(dir->lock_fd, LOCK_EX | LOCK_NB) == 0) return true;
    if (errno != EWOULDBLOCK) return check(dir, LOCK, errno, out_error);
    strbuf_printf(out_error, "another mirror is running in %s; stop it, or name another directory",
                  dir->path);
    return false;
}

/* Reads the links, and takes the highest generation below the current one for the previous. */
static void find_generations(struct mirror_dir *dir)
{
    dir->current = read_number(dir, CURRENT);
    dir->reloaded = read_number(dir, RELOADED);
    dir->highest = TL_MAX(TL_MAX(dir->current, dir->reloaded), read_number(dir, REJECTED));

    DIR *listing = opendir(dir->path);
    if (listing == NULL) return;
    for (const struct dirent *entry; (entry = readdir(listing)) != NULL;) {
        unsigned long long number = number_of(entry->d_name);
        if (number < dir->current) dir->previous = TL_MAX(dir->previous, number);
    }
    (void)closedir(listing);
}

/* Returns whether other users may read the current generation. The directory's own mode does not
 * tell that, because systemd resets it at each start of a unit with StateDirectory=. */
static bool is_shared(const struct mirror_dir *dir, const struct stat *dir_status)
{
    struct stat status;
    return dir->current != 0 && fstatat(dir->fd, CURRENT, &status, 0) == 0 &&
           (dir_status->st_mode & status.st_mode & (S_IRWXG | S_IRWXO)) != 0;
}

/* Gives the directory the mode of the folders, so that a narrower one also hides the previous
 * generation. */
static bool set_mode(const struct mirror_dir *dir, const struct stat *status,
                     struct strbuf *out_error)
{
    const mode_t mode = generation_folder_mode(dir->mode) | (status->st_mode & S_ISGID);
    if ((status->st_mode & ALLPERMS) == mode) return true;

    /* For a user outside the group, chmod() silently clears the set-group-ID bit. */
    bool may_keep_bit =
        geteuid() == 0 || getegid() == status->st_gid || group_member(status->st_gid);
    if ((mode & S_ISGID) == 0 || may_keep_bit) {
        struct stat changed;
        if (fchmod(dir->fd, mode) != 0 || fstat(dir->fd, &changed) != 0)
            return check(dir, "", errno, out_error);
        if ((mode & S_ISGID) == (changed.st_mode & S_ISGID)) return true;
    }
    strbuf_printf(
        out_error,
        "%s needs the mode %o, which this user cannot set without losing the set-group-ID "
        "bit; run `chmod %o %s` as root, or add the user to the directory's group",
        dir->path, mode, mode, dir->path);
    return false;
}

bool mirror_dir_open(struct mirror_dir *dir, const char *path, struct strbuf *out_error)
{
    dir->fd = dir->lock_fd = -1;
    struct stat status;
    if (!open_directory(dir, path, &status, out_error)) return false;

    /* The first check keeps the lock file out of a foreign directory. The second sees what another
     * mirror has written before it released the lock. */
    if (!check_contents(dir, out_error) || !lock_directory(dir, out_error) ||
        !check_contents(dir, out_error))
        return false;
    find_generations(dir);

    /* A run by hand must not lock out the service of a mirror that usually has --mode. */
    if (dir->mode == 0 && is_shared(dir, &status)) {
        strbuf_printf(out_error,
                      "other users may read %s; give the same --mode as before, or --mode 600 to "
                      "make it private",
                      dir->path);
        return false;
    }
    if (dir->mode == 0) dir->mode = S_IRUSR | S_IWUSR;
    return set_mode(dir, &status, out_error);
}

void mirror_dir_close(struct mirror_dir *dir)
{
    if (dir->fd >= 0) (void)close(dir->fd);
    if (dir->lock_fd >= 0) (void)close(dir->lock_fd);
}

bool mirror_dir_is_in_place(const struct mirror_dir *dir)
{
    char path[PATH_MAX];
    struct stat named, held;
    return path_join(path, dir->path, LOCK) && stat(path, &named) == 0 &&
           fstat(dir->lock_fd, &held) == 0 && named.st_dev == held.st_dev &&
           named.st_ino == held.st_ino;
}

/* ---- the cluster ---- */

int mirror_dir_read_cluster(const struct mirror_dir *dir, char out_cluster[PATH_MAX])
{
    return read_link(dir, CLUSTER_RECORD, out_cluster);
}

bool mirror_dir_check_cluster(const struct mirror_dir *dir, const char *cluster,
                              struct strbuf *out_error)
{
    char recorded[PATH_MAX];
    int error = mirror_dir_read_cluster(dir, recorded);
    if (error == ENOENT || (error == 0 && strcmp(recorded, cluster) == 0)) return true;
    if (error != 0) return check(dir, CLUSTER_RECORD, error, out_error);
    strbuf_printf(out_error,
                  "the files are from cluster %s, but cluster %s responds; if that cluster is the "
                  "right one, as after a restore or a recovery, delete %s/" CLUSTER_RECORD,
                  recorded, cluster, dir->path);
    return false;
}

bool mirror_dir_claim(struct mirror_dir *dir, const char *cluster, struct strbuf *out_error)
{
    dir->current = read_number(dir, CURRENT); /* The user may have changed the link. */
    dir->highest = TL_MAX(dir->highest, dir->current);
    return write_link(dir, PREFIX_RECORD, dir->prefix, out_error) &&
           write_link(dir, CLUSTER_RECORD, cluster, out_error);
}

/* ---- generations ---- */

/* Removes a generation, if it exists. It first loses its name, so that a slow reader that opens
 * paths gets errors instead of a part of the files. */
static void remove_generation(const struct mirror_dir *dir, const char *name)
{
    char path[PATH_MAX];
    bool is_renamed = strcmp(name, OLD) != 0 && renameat(dir->fd, name, dir->fd, OLD) == 0;
    if (path_join(path, dir->path, is_renamed ? OLD : name)) cli_remove_tree(path);
}

enum generation_match mirror_dir_compare(struct mirror_dir *dir, const struct tree *tree,
                                         const json_t *expiring)
{
    dir->equal_count = 0;
    int fd = generation_open(dir->fd, name_of(dir->current).text);
    if (fd < 0) return GENERATION_DIFFERS;
    enum generation_match match =
        generation_compare(fd, tree, dir->mode, expiring, &dir->equal_count);
    (void)close(fd);
    return match;
}

void mirror_dir_discard(const struct mirror_dir *dir)
{
    remove_generation(dir, name_of(dir->highest + 1).text);
}

bool mirror_dir_build(const struct mirror_dir *dir, const struct tree *tree,
                      struct strbuf *out_error)
{
    mirror_dir_discard(dir); /* A crash may have left it. */

    const struct name name = name_of(dir->highest + 1);
    const char *path;
    int old_fd = generation_open(dir->fd, name_of(dir->current).text);
    int error =
        generation_write(dir->fd, name.text, old_fd, dir->equal_count, tree, dir->mode, &path);
    if (old_fd >= 0) (void)close(old_fd);
    if (error == 0) error = directory_flush_fd(dir->fd);
    if (error == 0) return true;

    strbuf_printf(out_error, "%s/%s/%s cannot be written: %s", dir->path, name.text, path,
                  strerror(error));
    mirror_dir_discard(dir); /* It may have filled the disk. */
    return false;
}

static bool switch_to(struct mirror_dir *dir, unsigned long long number, struct strbuf *out_error)
{
    /* The link has changed even after an error, if only its flush has failed. */
    bool is_ok = write_link(dir, CURRENT, name_of(number).text, out_error);
    if (read_number(dir, CURRENT) != number) return is_ok;
    dir->previous = dir->current;
    dir->current = number;
    dir->highest = TL_MAX(dir->highest, number);
    return is_ok;
}

bool mirror_dir_switch(struct mirror_dir *dir, struct strbuf *out_error)
{
    return switch_to(dir, dir->highest + 1, out_error);
}

bool mirror_dir_can_switch_back(const struct mirror_dir *dir)
{
    return dir->reloaded != 0 && dir->reloaded != dir->current &&
           faccessat(dir->fd, name_of(dir->reloaded).text, F_OK, 0) == 0;
}

bool mirror_dir_switch_back(struct mirror_dir *dir, struct strbuf *out_error)
{
    return write_link(dir, REJECTED, name_of(dir->current).text, out_error) &&
           switch_to(dir, dir->reloaded, out_error);
}

/* ---- after a switch ---- */

bool mirror_dir_update_files(const struct mirror_dir *dir, struct strbuf *out_error)
{
    int error = plain_files_update(dir->fd, FILES, name_of(dir->current).text, NEW);
    return check(dir, FILES, error, out_error);
}

bool mirror_dir_record_reload(struct mirror_dir *dir, struct strbuf *out_error)
{
    dir->reloaded = dir->current;
    if (!write_link(dir, RELOADED, name_of(dir->current).text, out_error)) return false;
    (void)unlinkat(dir->fd, REJECTED, 0); /* If it stays, the command only runs once more. */
    return true;
}

bool mirror_dir_is_reloaded(const struct mirror_dir *dir)
{
    return dir->current == dir->reloaded && read_number(dir, REJECTED) == 0;
}

bool mirror_dir_has_rested(const struct mirror_dir *dir)
{
    static const char *const links[] = {CURRENT, RELOADED};
    const int64_t rested_s =
        (int64_t)(clock_wall_ns() / 1'000'000 - MIRROR_PREVIOUS_KEPT_MS) / 1000;
    for (size_t i = 0; i < TL_COUNT_OF(links); i++) {
        struct stat status;
        if (fstatat(dir->fd, links[i], &status, AT_SYMLINK_NOFOLLOW) == 0 &&
            status.st_mtime >= rested_s)
            return false;
    }
    return true;
}

void mirror_dir_prune(const struct mirror_dir *dir, unsigned long long spared, bool keeps_previous)
{
    DIR *listing = dir->current != 0 ? opendir(dir->path) : NULL;
    if (listing == NULL) return;

    remove_generation(dir, OLD);
    for (const struct dirent *entry; (entry = readdir(listing)) != NULL;) {
        unsigned long long number = number_of(entry->d_name);
        bool is_kept = number == dir->current || number == spared ||
                       (keeps_previous && number == dir->previous);
        if (number != 0 && !is_kept) remove_generation(dir, entry->d_name);
    }
    (void)closedir(listing);
}
