/* system.c - helpers for files, programs, signals and the terminal; see cli.h. */

#include <errno.h>
#include <ftw.h>
#include <limits.h>
#include <mntent.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli.h"
#include "report.h"
#include "trilith/base/buf.h"
#include "trilith/base/clock.h"

/* The time after a signal in which a request may still complete. Its response may name a snapshot
 * or a claim that has to be released. */
#define GRACE_MS 500u
#define CLEANUP_MS 2000u

static const int signals[] = {SIGINT, SIGTERM, SIGHUP};
static struct sigaction previous_actions[TL_COUNT_OF(signals)];
static atomic_int caught_signal;
static _Atomic uint64_t limit_ms; /* when all requests end; 0 before a signal */

static int remove_entry(const char *path, const struct stat *status, int type, struct FTW *place)
{
    (void)status, (void)type, (void)place;
    (void)remove(path); /* The other entries are removed nevertheless. */
    return 0;
}

void cli_remove_tree(const char *path)
{
    (void)nftw(path, remove_entry, 8, FTW_DEPTH | FTW_PHYS);
    if (access(path, F_OK) == 0) (void)fprintf(stderr, "trilith: %s could not be removed\n", path);
}

static bool has_mount_point(const char *table, const char *path)
{
    FILE *in = setmntent(table, "r");
    bool is_found = false;
    for (const struct mntent *entry; in != NULL && !is_found && (entry = getmntent(in)) != NULL;) {
        size_t count = strlen(path);
        is_found = strncmp(entry->mnt_dir, path, count) == 0 &&
                   entry->mnt_dir[count + strspn(entry->mnt_dir + count, "/")] == '\0';
    }
    if (in != NULL) (void)endmntent(in);
    return is_found;
}

bool cli_check_mounted(const char *path)
{
    const char *fstab = getenv("LIBMOUNT_FSTAB"); /* the variable of mount(8) */
    if (fstab == NULL) fstab = "/etc/fstab";
    char folder[PATH_MAX];
    (void)snprintf(folder, sizeof folder, "%s", path);
    for (char *slash; (slash = strrchr(folder, '/')) != NULL; *slash = '\0') {
        if (has_mount_point(fstab, folder) && !has_mount_point("/proc/self/mounts", folder))
            return report_error("%s is listed in %s, but is not mounted", folder, fstab);
    }
    return true;
}

void cli_protect_process(void)
{
    (void)umask(077);
    (void)prctl(PR_SET_DUMPABLE, 0L, 0L, 0L, 0L);
}

int cli_run_child(void (*run)(void *context), void *context)
{
    (void)signal(SIGCHLD, SIG_DFL); /* If it were ignored, waitpid() would get no status. */
    pid_t child = fork();
    if (child == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL); /* The child holds the directory's lock, too. */
        (void)setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
        run(context);
        _exit(0);
    }
    int status = -1;
    while (child > 0) {
        if (cli_is_interrupted()) (void)kill(child, SIGKILL);
        if (waitpid(child, &status, 0) == child) return status;
        if (errno != EINTR) break;
    }
    return -1;
}

bool cli_find_beside_program(const char *name, char *out_path)
{
    size_t name_bytes = strlen(name) + 1;
    ssize_t count = readlink("/proc/self/exe", out_path, PATH_MAX - name_bytes);
    char *slash = count > 0 ? memrchr(out_path, '/', (size_t)count) : NULL;
    if (slash == NULL) return false;
    memcpy(slash + 1, name, name_bytes);
    return access(out_path, X_OK) == 0;
}

void cli_find_server(char *out_path)
{
    static const char name[] = "trilithd";
    if (!cli_find_beside_program(name, out_path)) memcpy(out_path, name, sizeof name);
}

void cli_limit_requests(void)
{
    if (limit_ms == 0) limit_ms = clock_monotonic_ms() + GRACE_MS;
}

void cli_begin_cleanup(void)
{
    static bool has_begun;
    if (limit_ms == 0 || has_begun) return;
    has_begun = true;
    limit_ms = clock_monotonic_ms() + CLEANUP_MS;
}

bool cli_is_past_limit(void *context)
{
    (void)context;
    return limit_ms != 0 && clock_monotonic_ms() >= limit_ms;
}

static void restore_handlers(void)
{
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) {
        (void)sigaction(signals[i], &previous_actions[i], NULL);
    }
}

static void on_alarm(int number)
{
    (void)number;
    (void)alarm(1);
}

static void on_signal(int number)
{
    caught_signal = number;
    cli_limit_requests();
    restore_handlers();

    /* A signal only shortens a write that has moved some bytes, and stdio then blocks with the
     * rest. Further signals interrupt that write, and any other call that begins too late. */
    (void)sigaction(SIGALRM, &(struct sigaction){.sa_handler = on_alarm}, NULL);
    (void)alarm(1);
}

/* The handlers have no SA_RESTART, so that a signal also interrupts a write that is blocked on a
 * pipe. */
void cli_postpone_signals(void)
{
    const struct sigaction action = {.sa_handler = on_signal};
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) {
        (void)sigaction(signals[i], NULL, &previous_actions[i]);
    }
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) {
        if (previous_actions[i].sa_handler != SIG_IGN) (void)sigaction(signals[i], &action, NULL);
    }
}

bool cli_is_interrupted(void)
{
    return caught_signal != 0;
}

void cli_raise_postponed(void)
{
    restore_handlers();
    if (cli_is_interrupted()) (void)raise(caught_signal);
}

bool cli_read_yes(void)
{
    char reply[sizeof "yes" + 1] = ""; /* A longer reply is cut off, and then matches nothing. */
    size_t count = 0;
    char c = '\0';
    while (read(STDIN_FILENO, &c, 1) == 1 && c != '\n') {
        if (count < sizeof reply - 1) reply[count++] = c;
    }
    if (c != '\n') (void)fputc('\n', stderr);
    return c == '\n' && (strcasecmp(reply, "y") == 0 || strcasecmp(reply, "yes") == 0);
}

bool cli_confirm(const struct cli *cli, const char *format, ...)
{
    if (cli->options->is_confirmed) return true;
    if (isatty(STDIN_FILENO) == 0 || isatty(STDERR_FILENO) == 0) return true;

    va_list args;
    va_start(args, format);
    (void)vfprintf(stderr, format, args);
    va_end(args);
    (void)fputs(" [y/N] ", stderr);
    return cli_read_yes();
}
