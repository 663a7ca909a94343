/* output_file.c - see output_file.h. */

#include "output_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "trilith/base/assert.h"

static const int signals[] = {SIGINT, SIGTERM, SIGHUP, SIGXFSZ};
static struct sigaction previous_actions[TL_COUNT_OF(signals)];
static char guarded_path[PATH_MAX]; /* The signal handler removes this file. */

/* ---- errors ---- */

static bool fail(const struct output_file *file, const char *reason)
{
    const char *name = strcmp(file->path, "-") == 0 ? "standard output" : file->path;
    (void)fprintf(stderr, "trilith: %s: %s: %s\n", file->verb, name, reason);
    return false;
}

static bool fail_errno(const struct output_file *file)
{
    return fail(file, strerror(errno));
}

void output_file_report(const struct output_file *file)
{
    (void)fail_errno(file);
}

static const char *describe_type(mode_t mode)
{
    if (S_ISLNK(mode)) return "a symbolic link";
    if (S_ISDIR(mode)) return "a directory";
    if (S_ISFIFO(mode)) return "a FIFO";
    return S_ISSOCK(mode) ? "a socket" : "a device";
}

/* Checks that a rename to the path would replace nothing, or a regular file. */
static bool check_target(const struct output_file *file)
{
    struct stat status;
    if (lstat(file->path, &status) != 0) return errno == ENOENT || fail_errno(file);
    if (S_ISREG(status.st_mode)) return true;
    char reason[128];
    (void)snprintf(reason, sizeof reason,
                   "it is %s; expected a regular file, a new name, or - for standard output",
                   describe_type(status.st_mode));
    return fail(file, reason);
}

/* ---- signals ---- */

/* SA_RESETHAND has restored the default action, so the raised signal ends the process. */
static void on_signal(int number)
{
    (void)unlink(guarded_path);
    (void)raise(number);
}

/* Installs signal handlers that remove the file at `path`. A signal that is ignored, as under
 * nohup, remains ignored. */
static void guard_begin(const char *path)
{
    TL_ASSERT(guarded_path[0] == '\0');
    (void)snprintf(guarded_path, sizeof guarded_path, "%s", path);
    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = (int)SA_RESETHAND};
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) {
        (void)sigaction(signals[i], NULL, &previous_actions[i]);
        if (previous_actions[i].sa_handler != SIG_IGN) (void)sigaction(signals[i], &action, NULL);
    }
}

static void guard_end(void)
{
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) {
        (void)sigaction(signals[i], &previous_actions[i], NULL);
    }
    guarded_path[0] = '\0';
}

/* ---- opening ---- */

/* Creates the temporary file. Signals are blocked until the handler knows its name, so that an
 * interruption cannot leak the file. */
static int create_temporary(struct output_file *file)
{
    sigset_t all, previous;
    (void)sigfillset(&all);
    (void)sigprocmask(SIG_BLOCK, &all, &previous);
    int fd = mkostemp(file->temporary, O_CLOEXEC);
    if (fd >= 0) guard_begin(file->temporary);
    (void)sigprocmask(SIG_SETMASK, &previous, NULL);
    return fd;
}

static void remove_temporary(const struct output_file *file)
{
    (void)unlink(file->temporary);
    guard_end();
}

static bool open_temporary(struct output_file *file)
{
    if (!check_target(file)) return false;
    int length = snprintf(file->temporary, sizeof file->temporary, "%s.part-XXXXXX", file->path);
    if (length < 0 || (size_t)length >= sizeof file->temporary) {
        return fail(file, strerror(ENAMETOOLONG));
    }
    int fd = create_temporary(file);
    if (fd < 0) return fail_errno(file);
    file->out = fdopen(fd, "wb");
    if (file->out != NULL) return true;
    output_file_report(file);
    (void)close(fd);
    remove_temporary(file);
    return false;
}

static bool is_stream_type(mode_t mode)
{
    return S_ISFIFO(mode) || S_ISCHR(mode);
}

/* Opens a FIFO or a character device. The type is checked again after open(), because the path may
 * have been replaced meanwhile. */
static bool open_stream(struct output_file *file)
{
    struct stat status;
    int fd = open(file->path, O_WRONLY | O_NOCTTY | O_CLOEXEC);
    if (fd < 0) return fail_errno(file);
    bool is_stream = fstat(fd, &status) == 0 && is_stream_type(status.st_mode);
    file->out = is_stream ? fdopen(fd, "wb") : NULL;
    if (file->out != NULL) return true;
    (void)fail(file, is_stream ? strerror(errno) : "it was replaced while it was being opened");
    (void)close(fd);
    return false;
}

bool output_file_open(struct output_file *out_file, const char *verb, const char *path)
{
    *out_file = (struct output_file){.verb = verb, .path = path};
    if (strcmp(path, "-") == 0) {
        out_file->is_stream = true;
        out_file->out = stdout;
        return true;
    }
    struct stat status; /* stat() follows links, because /dev/stdout and /dev/fd/N are links. */
    out_file->is_stream = stat(path, &status) == 0 && is_stream_type(status.st_mode);
    return out_file->is_stream ? open_stream(out_file) : open_temporary(out_file);
}

/* ---- closing ---- */

void output_file_begin_flush(const struct output_file *file)
{
    if (!file->is_stream) (void)sync_file_range(fileno(file->out), 0, 0, SYNC_FILE_RANGE_WRITE);
}

static bool flush_and_close(struct output_file *file)
{
    FILE *out = file->out;
    file->out = NULL;
    bool is_ok = fflush(out) == 0 || fail_errno(file);
    if (is_ok && ferror(out) != 0) is_ok = fail(file, "a write has failed");
    if (is_ok && !file->is_stream && fsync(fileno(out)) != 0) is_ok = fail_errno(file);
    if (out != stdout && fclose(out) != 0 && is_ok) is_ok = fail_errno(file);
    return is_ok;
}

/* Flushes the file's directory. EACCES (a directory that is writable but not readable) and EINVAL
 * (a file system that cannot flush directories) are ignored, because the user cannot avoid them. */
static bool flush_directory(const struct output_file *file)
{
    char path[PATH_MAX];
    memcpy(path, file->temporary, sizeof path);
    int fd = open(dirname(path), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) return errno == EACCES || fail_errno(file);
    bool is_ok = fsync(fd) == 0 || errno == EINVAL || fail_errno(file);
    (void)close(fd);
    return is_ok;
}

bool output_file_commit(struct output_file *file)
{
    TL_ASSERT(file->out != NULL);
    bool is_ok = flush_and_close(file);
    if (file->is_stream) return is_ok;
    is_ok = is_ok && check_target(file);
    if (is_ok && rename(file->temporary, file->path) != 0) is_ok = fail_errno(file);
    if (!is_ok) {
        remove_temporary(file);
        return false;
    }
    guard_end();
    return flush_directory(file);
}

/* On a file system without RENAME_NOREPLACE, the file also keeps its temporary name. */
bool output_file_commit_beside(struct output_file *file, const char **out_name)
{
    TL_ASSERT(file->out != NULL);
    *out_name = file->path;
    bool is_ok = flush_and_close(file);
    if (file->is_stream) return is_ok;
    if (!is_ok) {
        remove_temporary(file);
        return false;
    }
    if (renameat2(AT_FDCWD, file->temporary, AT_FDCWD, file->path, RENAME_NOREPLACE) != 0) {
        *out_name = file->temporary;
    }
    guard_end();
    return flush_directory(file);
}

void output_file_discard(struct output_file *file)
{
    if (file->out == NULL) return;
    if (file->out != stdout) (void)fclose(file->out);
    file->out = NULL;
    if (!file->is_stream) remove_temporary(file);
}

const char *output_file_temp_dir(void)
{
    const char *directory = getenv("TMPDIR");
    if (directory != NULL && directory[0] != '\0') return directory;
    /* /tmp may be in memory, and /var/tmp may be read-only in a container. */
    return access("/var/tmp", W_OK) == 0 ? "/var/tmp" : "/tmp";
}

FILE *output_file_create_unnamed(void)
{
    char *path;
    if (asprintf(&path, "%s/trilith-XXXXXX", output_file_temp_dir()) < 0) return NULL;
    int fd = mkostemp(path, O_CLOEXEC);
    FILE *file = fd >= 0 && unlink(path) == 0 ? fdopen(fd, "w+") : NULL;
    if (file == NULL && fd >= 0) (void)close(fd);
    free(path);
    return file;
}
