/* Tests that threads created by thread_start() do not receive signals sent to the process. */

#include <signal.h>

#include "src/net/net_internal.h"
#include "tests/lib/unit.h"

static void *read_mask(void *context)
{
    (void)pthread_sigmask(SIG_SETMASK, NULL, context);
    return NULL;
}

Test(net_thread, a_thread_receives_no_signals_and_its_starter_does)
{
    sigset_t masks[2];
    pthread_t thread;
    cr_assert_eq(thread_start(&thread, "a thread", read_mask, &masks[0]), TL_OK);
    cr_assert_eq(pthread_join(thread, NULL), 0);
    (void)read_mask(&masks[1]);
    const int numbers[] = {SIGTERM, SIGINT, SIGHUP};
    for (size_t i = 0; i < TL_COUNT_OF(numbers); i++) {
        cr_assert_eq(sigismember(&masks[0], numbers[i]), 1);
        cr_assert_eq(sigismember(&masks[1], numbers[i]), 0);
    }
}
