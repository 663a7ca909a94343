/* init_process.c - see init_process.h. */

#include "init_process.h"

#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define CODE_SIGNAL 128 /* as in sh(1) */

/* Forwards signals to the child and collects all processes that end, until the child has ended.
 * Returns the child's exit code. */
static int supervise(pid_t child, const sigset_t *signals)
{
    for (;;) {
        siginfo_t info;
        int number = sigwaitinfo(signals, &info);

        /* A terminal sends its signals to the child too, except SIGHUP. The child must not get them
         * twice, because a second signal makes a verb skip its cleanup. */
        bool is_shared = number > 0 && info.si_code == SI_KERNEL && number != SIGHUP;
        if (number > 0 && number != SIGCHLD && !is_shared) (void)kill(child, number);

        int status;
        for (pid_t ended; (ended = waitpid(-1, &status, WNOHANG)) > 0;) {
            if (ended != child) continue;
            return WIFEXITED(status) ? WEXITSTATUS(status) : CODE_SIGNAL + WTERMSIG(status);
        }
    }
}

bool init_process_leave(void)
{
    if (getpid() != 1) return true;

    /* A blocked signal stays pending even for process 1. */
    sigset_t signals, previous;
    (void)sigfillset(&signals);
    (void)sigprocmask(SIG_BLOCK, &signals, &previous);
    (void)signal(SIGCHLD, SIG_DFL); /* If it were ignored, waitpid() would get no status. */

    pid_t child = fork();
    if (child > 0) {
        (void)prctl(PR_SET_DUMPABLE, 0L, 0L, 0L, 0L); /* The environment may have a token. */
        _exit(supervise(child, &signals));
    }
    (void)sigprocmask(SIG_SETMASK, &previous, NULL);
    return child == 0;
}
