/* temporary.c - see temporary.h.
 *
 * A folder is not locked itself, because NFS would not show that lock to other machines. On a file
 * system without locks, no run can tell that another one has ended, so nothing is removed.
 */

#include "temporary.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli.h"
#include "trilith/base/variables.h"

#define NAME_PREFIX "trilith-tmp-"
#define NAME_DIGITS 12u
#define FOLDER_SUFFIX ".d"
#define ATTEMPTS_MAX 8u

struct descriptor_path {
    char text[32];
};

static struct descriptor_path path_of_descriptor(int fd)
{
    struct descriptor_path path;
    (void)snprintf(path.text, sizeof path.text, "/proc/self/fd/%d", fd);
    return path;
}

static bool join(char out_path[PATH_MAX], const char *first, const char *separator,
                 const char *second)
{
    if (snprintf(out_path, PATH_MAX, "%s%s%s", first, separator, second) < PATH_MAX) return true;
    errno = ENAMETOOLONG;
    return false;
}

static bool has_fallback;

void temporary_set_fallback(void)
{
    if (variables_get("TMPDIR") != NULL || access("/tmp", W_OK) == 0) return;

    /* Every container has /dev/shm, but it is small and in memory. */
    const char *dir = access("/var/tmp", W_OK) == 0 ? "/var/tmp" : "/dev/shm";
    has_fallback = access(dir, W_OK) == 0;
    if (has_fallback && setenv("TMPDIR", dir, 1) != 0) abort();
}

bool temporary_has_fallback(void)
{
    return has_fallback;
}

/* ---- the files of killed runs ---- */

static bool is_temporary_name(const char *name)
{
    if (strncmp(name, NAME_PREFIX, strlen(NAME_PREFIX)) != 0) return false;
    const char *digits = name + strlen(NAME_PREFIX);
    return strspn(digits, "0123456789abcdef") == NAME_DIGITS && digits[NAME_DIGITS] == '\0';
}

/* Returns whether the path is of this type, and belongs to this process's user. */
static bool is_own(const char *path, mode_t type)
{
    struct stat status;
    return lstat(path, &status) == 0 && (status.st_mode & S_IFMT) == type &&
           status.st_uid == geteuid();
}

/* Removes a temporary file and its folder, unless their run is alive. */
static void maybe_remove(const char *path)
{
    if (!is_own(path, S_IFREG)) return;
    int fd = open(path, O_RDWR | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) return;

    char folder[PATH_MAX];
    if (flock(fd, LOCK_EX | LOCK_NB) == 0 && join(folder, path, "", FOLDER_SUFFIX)) {
        if (is_own(folder, S_IFDIR)) cli_remove_tree(folder);
        /* If the folder remains, a later run needs the file to find it. */
        if (!is_own(folder, S_IFDIR)) (void)unlink(path);
    }
    (void)close(fd);
}

static void remove_abandoned(const char *dir)
{
    DIR *listing = opendir(dir);
    if (listing == NULL) return;
    for (const struct dirent *entry; (entry = readdir(listing)) != NULL;) {
        char path[PATH_MAX];
        if (is_temporary_name(entry->d_name) && join(path, dir, "/", entry->d_name))
            maybe_remove(path);
    }
    (void)closedir(listing);
}

/* ---- files ---- */

static bool choose_path(const char *dir, char out_path[PATH_MAX])
{
    uint64_t number = 0;
    if (getrandom(&number, sizeof number, 0) != sizeof number) return false;
    char name[sizeof NAME_PREFIX + NAME_DIGITS];
    (void)snprintf(name, sizeof name, NAME_PREFIX "%0*" PRIx64, (int)NAME_DIGITS,
                   number >> (64 - 4 * NAME_DIGITS));
    return join(out_path, dir, "/", name);
}

static bool create_named(struct temporary_file *out_file, const char *dir)
{
    for (uint32_t i = 0; i < ATTEMPTS_MAX; i++) {
        if (!choose_path(dir, out_file->path)) return false;
        out_file->fd = open(out_file->path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
        if (out_file->fd < 0) return false;

        /* Until it has the lock, the file looks abandoned, and another run may remove it. */
        bool is_lost = flock(out_file->fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK;
        if (!is_lost && access(out_file->path, F_OK) == 0) return true;
        (void)close(out_file->fd);
    }
    errno = EBUSY;
    return false;
}

bool temporary_file_create(struct temporary_file *out_file, const char *dir)
{
    remove_abandoned(dir);
    *out_file = (struct temporary_file){.fd = open(dir, O_TMPFILE | O_RDWR | O_CLOEXEC, 0600)};
    if (out_file->fd < 0) return create_named(out_file, dir);

    /* Without /proc, the file could not get a name later. */
    if (access(path_of_descriptor(out_file->fd).text, F_OK) != 0) {
        (void)close(out_file->fd);
        return create_named(out_file, dir);
    }
    (void)flock(out_file->fd, LOCK_EX | LOCK_NB);
    return true;
}

bool temporary_file_link(struct temporary_file *file, const char *dir)
{
    if (file->path[0] != '\0') return true;
    const struct descriptor_path source = path_of_descriptor(file->fd);
    if (choose_path(dir, file->path) &&
        linkat(AT_FDCWD, source.text, AT_FDCWD, file->path, AT_SYMLINK_FOLLOW) == 0) {
        return true;
    }
    file->path[0] = '\0';
    return false;
}

void temporary_file_close(struct temporary_file *file)
{
    int error = errno; /* The caller may have a failure to report. */
    if (file->path[0] != '\0') (void)unlink(file->path);
    (void)close(file->fd);
    *file = (struct temporary_file){.fd = -1};
    errno = error;
}

/* ---- folders ---- */

bool temporary_folder_create(struct temporary_folder *out_folder, const char *dir)
{
    char absolute[PATH_MAX];
    if (realpath(dir, absolute) == NULL) return false;
    remove_abandoned(absolute);
    if (!create_named(&out_folder->lock, absolute)) return false;

    if (join(out_folder->path, out_folder->lock.path, "", FOLDER_SUFFIX) &&
        mkdir(out_folder->path, 0700) == 0) {
        return true;
    }
    temporary_file_close(&out_folder->lock);
    return false;
}

/* Waits until the run has released its lock, and removes what it has left. */
[[noreturn]] static void guard(const char *lock_path)
{
    sigset_t signals;
    (void)sigfillset(&signals);
    (void)sigprocmask(SIG_BLOCK, &signals, NULL);
    closefrom(0); /* An inherited descriptor would keep the lock, or the run's pipes. */
    int fd = open(lock_path, O_RDWR | O_NOFOLLOW);
    if (fd >= 0 && flock(fd, LOCK_EX) == 0 && close(fd) == 0) maybe_remove(lock_path);
    _exit(0);
}

bool temporary_folder_guard(const struct temporary_folder *folder)
{
    /* The guard is an orphan in its own session, so a signal for the run's group misses it. */
    pid_t child = fork();
    if (child == 0) {
        (void)setsid();
        pid_t orphan = fork();
        if (orphan == 0) guard(folder->lock.path);
        _exit(orphan > 0 ? 0 : errno);
    }
    if (child < 0) return false;

    int status = 0;
    while (waitpid(child, &status, 0) < 0 && errno == EINTR) continue;
    errno = WEXITSTATUS(status);
    return status == 0;
}

void temporary_folder_remove(struct temporary_folder *folder)
{
    cli_remove_tree(folder->path);
    if (is_own(folder->path, S_IFDIR)) folder->lock.path[0] = '\0'; /* A later run tries again. */
    temporary_file_close(&folder->lock);
}
