/* copy_shim.c - a preloaded library that copies a process as the snapshot of a machine does.
 *
 * After SIGUSR2 the process stands still, and one copy after another continues in its place. Each
 * copy first prints its real pid. A copy cannot tell that it is one: getpid() has the same result,
 * its connections are open, no fork handler runs, and getrandom() returns the same bytes.
 */

#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static pid_t original_pid;

pid_t getpid(void)
{
    return original_pid != 0 ? original_pid : (pid_t)syscall(SYS_getpid);
}

ssize_t getrandom(void *buffer, size_t bytes, unsigned flags)
{
    static uint64_t state;
    (void)flags;
    for (size_t i = 0; i < bytes; i++) {
        state = state * UINT64_C(6364136223846793005) + 1;
        ((uint8_t *)buffer)[i] = (uint8_t)(state >> 56);
    }
    return (ssize_t)bytes;
}

/* Ignores the advice by which Node.js keeps its heap out of a child process. */
int madvise(void *address, size_t bytes, int advice)
{
    return advice == MADV_DONTFORK ? 0 : (int)syscall(SYS_madvise, address, bytes, advice);
}

static void on_signal(int number)
{
    (void)number;
    original_pid = getpid();
    for (pid_t copy; (copy = _Fork()) != 0;) {
        int status;
        if (copy < 0 || waitpid(copy, &status, 0) != copy || WTERMSIG(status) != SIGKILL) _exit(1);
    }
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != original_pid) _exit(1);

    char line[24];
    int count = snprintf(line, sizeof line, "%ld\n", syscall(SYS_getpid));
    if (write(STDOUT_FILENO, line, (size_t)count) != count) _exit(1);
}

__attribute__((constructor)) static void install_handler(void)
{
    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    (void)sigaction(SIGUSR2, &action, NULL);
}
