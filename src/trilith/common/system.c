/* system.c - helpers for files, programs, signals and the terminal; see cli.h. */

#include <ftw.h>
#include <limits.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <unistd.h>

#include "cli.h"
#include "trilith/base/buf.h"

static const int signals[] = {SIGINT, SIGTERM, SIGHUP};
static struct sigaction previous_actions[TL_COUNT_OF(signals)];
static atomic_int caught_signal;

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

void cli_find_server(char *out_path)
{
    static const char name[] = "trilithd";
    ssize_t count = readlink("/proc/self/exe", out_path, PATH_MAX - sizeof name);
    char *slash = count > 0 ? memrchr(out_path, '/', (size_t)count) : NULL;
    if (slash != NULL) memcpy(slash + 1, name, sizeof name);
    if (slash == NULL || access(out_path, X_OK) != 0) memcpy(out_path, name, sizeof name);
}

static void on_signal(int number)
{
    caught_signal = number;
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) {
        (void)sigaction(signals[i], &previous_actions[i], NULL);
    }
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
