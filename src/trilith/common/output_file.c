/* output_file.c - see output_file.h. */

#include "output_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "report.h"
#include "trilith/base/assert.h"
#include "trilith/base/directory.h"
#include "trilith/base/variables.h"
#include "trilith/base/utf8.h"

#define OTHER_NAMES_MAX 10000u

constexpr size_t SUFFIX_DIGITS = 16; /* as many digits of an id as the names in the archive have */

static const int signals[] = {SIGINT, SIGTERM, SIGHUP, SIGXFSZ};
static struct sigaction previous_actions[TL_COUNT_OF(signals)];
static char guarded_path[PATH_MAX]; /* The signal handler removes this file. */

/* ---- errors ---- */

static bool fail(const struct output_file *file, const char *reason)
{
    const char *name = strcmp(file->path, "-") == 0 ? "standard output" : file->path;
    (void)fprintf(stderr, "trilith: %s: %s: %s\n", file->verb, utf8_masked_of(name).text, reason);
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
    (void)unlink(guarded_path); /* The path is empty for a file without a name. */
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

static const char *directory_of(const struct output_file *file, char out_space[PATH_MAX])
{
    (void)snprintf(out_space, PATH_MAX, "%s",
                   file->path); /* check_target() refuses a longer one. */
    return dirname(out_space);
}

/* Creates the temporary file. Signals are blocked until the handler knows its name, so that an
 * interruption cannot leak the file. */
static bool create_temporary(struct output_file *file)
{
    char space[PATH_MAX];
    sigset_t all, previous;
    (void)sigfillset(&all);
    (void)sigprocmask(SIG_BLOCK, &all, &previous);
    bool is_created = temporary_file_create(&file->temporary, directory_of(file, space));
    if (is_created) guard_begin(file->temporary.path);
    (void)sigprocmask(SIG_SETMASK, &previous, NULL);
    return is_created;
}

static void close_temporary(struct output_file *file)
{
    temporary_file_close(&file->temporary);
    guard_end();
}

/* Opens a stream with a descriptor of its own, so that the lock outlasts the stream. */
static FILE *open_copy(const struct temporary_file *temporary, const char *mode)
{
    int fd = fcntl(temporary->fd, F_DUPFD_CLOEXEC, 0);
    FILE *stream = fd >= 0 ? fdopen(fd, mode) : NULL;
    if (stream == NULL && fd >= 0) (void)close(fd);
    return stream;
}

static bool open_temporary(struct output_file *file)
{
    if (!check_target(file)) return false;
    if (!create_temporary(file)) return fail_errno(file);
    file->out = open_copy(&file->temporary, "wb");
    if (file->out != NULL) return true;
    output_file_report(file);
    close_temporary(file);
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
        out_file->is_terminal = isatty(STDOUT_FILENO) != 0;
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
    char space[PATH_MAX];
    bool was_opened;
    int error = directory_flush(directory_of(file, space), &was_opened);
    return error == 0 || error == (was_opened ? EINVAL : EACCES) || fail(file, strerror(error));
}

/* Renames a file, but fails with EEXIST instead of replacing another one. */
static bool rename_to_new(const char *from, const char *to)
{
    if (renameat2(AT_FDCWD, from, AT_FDCWD, to, RENAME_NOREPLACE) == 0) return true;
    if (errno != EINVAL && errno != ENOSYS) return false;

    /* The file system lacks that flag. An empty file reserves the name, unless links work. */
    if (link(from, to) == 0) return unlink(from) == 0;
    int fd = open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    return fd >= 0 && close(fd) == 0 && rename(from, to) == 0;
}

/* Renames a file to the first unused name of PATH.SUFFIX, PATH.SUFFIX.2, and so on. */
static bool rename_to_other(struct output_file *file, const char *from, const char *suffix)
{
    for (uint32_t number = 1; number <= OTHER_NAMES_MAX; number++) {
        char end[16] = "";
        if (number > 1) (void)snprintf(end, sizeof end, ".%" PRIu32, number);
        errno = ENAMETOOLONG;
        if (snprintf(file->other_path, PATH_MAX, "%s.%s%s", file->path, suffix, end) >= PATH_MAX)
            break;
        if (rename_to_new(from, file->other_path)) return true;
        if (errno != EEXIST) break;
    }
    (void)fprintf(stderr, "trilith: %s: %s: %s\n", file->verb,
                  utf8_masked_of(file->other_path).text, strerror(errno));
    file->other_path[0] = '\0';
    return false;
}

/* Replaces the target, which keeps another name unless the suffix is NULL. */
static bool replace_target(struct output_file *file, const char *kept_suffix)
{
    if (!check_target(file)) return false;
    if (kept_suffix != NULL && !rename_to_other(file, file->path, kept_suffix)) return false;
    if (rename(file->temporary.path, file->path) == 0) return true;

    output_file_report(file);
    if (kept_suffix != NULL && rename_to_new(file->other_path, file->path))
        file->other_path[0] = '\0';
    return false;
}

/* Gives the file the target's name if that is unused, and otherwise a name with the suffix. */
static bool spare_target(struct output_file *file, const char *suffix)
{
    return rename_to_new(file->temporary.path, file->path) ||
           rename_to_other(file, file->temporary.path, suffix);
}

/* Flushes the file again, because some file systems make no file durable that has no name. */
static bool link_temporary(struct output_file *file)
{
    char space[PATH_MAX];
    return (temporary_file_link(&file->temporary, directory_of(file, space)) &&
            fsync(file->temporary.fd) == 0) ||
           fail_errno(file);
}

static bool commit(struct output_file *file,
                   bool (*give_name)(struct output_file *file, const char *suffix),
                   const char *suffix)
{
    TL_ASSERT(file->out != NULL);
    bool is_ok = flush_and_close(file);
    if (file->is_stream) return is_ok;

    is_ok = is_ok && link_temporary(file) && give_name(file, suffix);
    close_temporary(file);
    return is_ok && flush_directory(file);
}

bool output_file_commit(struct output_file *file)
{
    return commit(file, replace_target, NULL);
}

bool output_file_commit_keeping(struct output_file *file, const char *suffix)
{
    return commit(file, replace_target, suffix);
}

/* Returns whether the file at `path` names its cluster. An id of all zeros names none. */
static bool read_cluster_id(const char *path, output_file_identify *identify,
                            char out_id[HASH_TEXT_BYTES])
{
    memset(out_id, 0, HASH_TEXT_BYTES);
    FILE *in = fopen(path, "rbe");
    if (in == NULL) return false;
    identify(in, out_id);
    (void)fclose(in); /* The file was only read. */
    return strspn(out_id, "0123456789abcdef") == HASH_TEXT_BYTES - 1 &&
           out_id[strspn(out_id, "0")] != '\0';
}

bool output_file_commit_of_cluster(struct output_file *file, const char *cluster_id,
                                   output_file_identify *identify)
{
    struct stat status;
    bool replaces_data = !file->is_stream && lstat(file->path, &status) == 0 &&
                         S_ISREG(status.st_mode) && status.st_size > 0;
    if (!replaces_data) return output_file_commit(file);

    char id[HASH_TEXT_BYTES];
    bool is_known = read_cluster_id(file->path, identify, id);
    if (is_known && strcmp(id, cluster_id) == 0) return output_file_commit(file);

    id[SUFFIX_DIGITS] = '\0';
    bool is_committed = output_file_commit_keeping(file, is_known ? id : "unknown");
    if (file->other_path[0] != '\0') {
        report_warning("the earlier %s %s, so it is kept as %s", file->path,
                       is_known ? "is of another cluster" : "does not name its cluster",
                       file->other_path);
    }
    return is_committed;
}

bool output_file_commit_beside(struct output_file *file, const char **out_name)
{
    bool is_committed = commit(file, spare_target, "incomplete");
    *out_name = file->other_path[0] != '\0' ? file->other_path : file->path;
    return is_committed;
}

void output_file_discard(struct output_file *file)
{
    if (file->out == NULL) return;
    if (file->out != stdout) (void)fclose(file->out);
    file->out = NULL;
    if (!file->is_stream) close_temporary(file);
}

const char *output_file_temp_dir(void)
{
    const char *directory = variables_get("TMPDIR");
    if (directory != NULL) return directory;
    /* /tmp may be in memory, and /var/tmp may be read-only in a container. */
    return access("/var/tmp", W_OK) == 0 ? "/var/tmp" : "/tmp";
}

FILE *output_file_create_unnamed(void)
{
    struct temporary_file temporary;
    if (!temporary_file_create(&temporary, output_file_temp_dir())) return NULL;
    FILE *file = open_copy(&temporary, "w+");
    temporary_file_close(&temporary);
    return file;
}
