/* shell_child.c - runs a verb of the command line in a process of its own.
 *
 * Verbs such as backup and bench are written for a process that ends after them: they change the
 * handling of signals, keep static state, and end the process on Ctrl-C. In a child they can do so
 * without ending the shell.
 */

#include <errno.h>
#include <signal.h>
#include <stdio_ext.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "shell.h"

#define CODE_SIGNAL 128 /* as in sh(1) */

/* Resets the shell's signal handlers, which stop the nodes of a demo and must not run in the
 * child. */
static void remove_handlers(void)
{
    static const int signals[] = {SIGHUP, SIGINT, SIGQUIT, SIGPIPE, SIGTERM};
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) {
        if (signal(signals[i], SIG_DFL) == SIG_IGN) (void)signal(signals[i], SIG_IGN);
    }
}

/* Runs the verb in the child, with a new client, because the shell's connections cannot be
 * shared. */
[[noreturn]] static void run_child(const struct shell *shell, struct cli_command *command)
{
    struct cli *cli = command->cli;
    __fpurge(stdin); /* Otherwise exit() would rewind the script that the shell is reading. */
    closefrom(STDERR_FILENO + 1); /* A demo's nodes run while any copy of its socket is open. */
    cli->client = shell_connect(shell, cli->timeout_ms);
    if (cli->client == NULL) _exit(TRILITH_ERROR);
    trilith_client_set_routing(cli->client, !cli->is_unrouted);
    _exit(cli_flush(command_begin(command) ? command->verb->run(cli) : TRILITH_USAGE));
}

static int wait_for_child(pid_t child)
{
    int status;
    while (waitpid(child, &status, 0) < 0) {
        if (errno != EINTR) return TRILITH_ERROR;
    }
    return WIFEXITED(status) ? WEXITSTATUS(status) : CODE_SIGNAL + WTERMSIG(status);
}

int shell_run_in_child(const struct shell *shell, struct cli_command *command)
{
    /* On a terminal, Ctrl-C ends only the verb. A script must not continue after it. */
    const struct sigaction ignore = {.sa_handler = SIG_IGN};
    struct sigaction previous;
    (void)sigaction(SIGINT, shell->is_interactive ? &ignore : NULL, &previous);
    (void)signal(SIGCHLD, SIG_DFL); /* If SIGCHLD were ignored, waitpid() would get no status. */
    (void)fflush(stdout);           /* main() reports write errors */

    pid_t parent = getpid();
    pid_t child = fork();
    if (child == 0) {
        (void)sigaction(SIGINT, &previous, NULL);
        remove_handlers();
        /* The shell responds to Ctrl-C even if it was started with SIGINT ignored. */
        if (shell->is_interactive) (void)signal(SIGINT, SIG_DFL);
        if (prctl(PR_SET_PDEATHSIG, SIGTERM) != 0 || getppid() != parent) _exit(TRILITH_ERROR);
        run_child(shell, command);
    }

    if (child < 0) (void)fprintf(stderr, "trilith: %s: %s\n", command->verb->name, strerror(errno));
    int code = child < 0 ? TRILITH_ERROR : wait_for_child(child);
    (void)sigaction(SIGINT, &previous, NULL);
    return code;
}
