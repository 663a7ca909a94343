/* kill_shim.c - a preloaded library that kills a command before one of its steps.
 *
 * A step is a fork, a rename, a flush or a new thread, in the command or in a copy of it. Each
 * step is printed on standard error, and TL_KILL_AT is the number of the fatal one, counted from 1.
 */

#include <dlfcn.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#define STEP(name) (step(#name), (typeof(name) *)dlsym(RTLD_NEXT, #name))

static atomic_long *steps_left; /* shared with the copies; NULL in programs that they execute */
static pid_t command;

[[gnu::constructor]] static void begin(void)
{
    const char *text = getenv("TL_KILL_AT");
    if (text == NULL) return;
    steps_left =
        mmap(NULL, sizeof *steps_left, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    *steps_left = strtol(text, NULL, 10);
    command = getpid();
    (void)unsetenv("TL_KILL_AT");
}

static void step(const char *name)
{
    if (steps_left == NULL) return;
    (void)dprintf(STDERR_FILENO, "step: %s\n", name);
    if (atomic_fetch_sub(steps_left, 1) == 1) (void)kill(command, SIGKILL);
}

pid_t fork(void)
{
    return STEP(fork)();
}

int rename(const char *from, const char *to)
{
    return STEP(rename)(from, to);
}

int renameat(int from_fd, const char *from, int to_fd, const char *to)
{
    return STEP(renameat)(from_fd, from, to_fd, to);
}

int fsync(int fd)
{
    return STEP(fsync)(fd);
}

int pthread_create(pthread_t *out_thread, const pthread_attr_t *attributes, void *(*run)(void *),
                   void *context)
{
    return STEP(pthread_create)(out_thread, attributes, run, context);
}
