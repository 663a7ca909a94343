/* thread.c - starts a thread that receives no signals. */

#include "net_internal.h"

#include <signal.h>

enum tl_err thread_start(pthread_t *out_thread, const char *name, void *(*run)(void *context),
                         void *context)
{
    sigset_t all;
    sigset_t present;
    (void)sigfillset(&all);
    /* Leave the signals of faults unblocked: if they were blocked, a fault would end the process
     * without calling the signal handler. */
    static const int faults[] = {SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTRAP};
    for (size_t i = 0; i < TL_COUNT_OF(faults); i++) (void)sigdelset(&all, faults[i]);
    /* The new thread inherits this signal mask. */
    int rc = pthread_sigmask(SIG_SETMASK, &all, &present);
    TL_ASSERT(rc == 0);
    int created = pthread_create(out_thread, NULL, run, context);
    rc = pthread_sigmask(SIG_SETMASK, &present, NULL);
    TL_ASSERT(rc == 0);
    if (created != 0) return TL_ERR_FULL;
    /* The thread's name is only for tools such as top, so errors are ignored. */
    (void)pthread_setname_np(*out_thread, name);
    return TL_OK;
}
