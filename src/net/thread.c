/* thread.c - starts a thread that receives no signals. */

#include "net_internal.h"

#include <signal.h>

enum tl_err thread_start(pthread_t *out_thread, const char *name, void *(*run)(void *context),
                         void *context)
{
    sigset_t all;
    sigset_t present;
    (void)sigfillset(&all);
    /* Leave SIGSEGV and SIGBUS unblocked: if they were blocked, a memory fault would end the
     * process without calling the signal handler. */
    (void)sigdelset(&all, SIGSEGV);
    (void)sigdelset(&all, SIGBUS);
    int rc = pthread_sigmask(SIG_SETMASK, &all, &present); /* the new thread inherits the mask */
    TL_ASSERT(rc == 0);
    int created = pthread_create(out_thread, NULL, run, context);
    rc = pthread_sigmask(SIG_SETMASK, &present, NULL);
    TL_ASSERT(rc == 0);
    if (created != 0) return TL_ERR_FULL;
    (void)pthread_setname_np(*out_thread, name); /* the name is only for tools such as top */
    return TL_OK;
}
