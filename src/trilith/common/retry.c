/* retry.c - see retry.h. */

#include "retry.h"

#include <time.h>

#include "cli.h"

#define PAUSE_NS 100000000L

static uint64_t clock_ms(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_MONOTONIC, &now); /* cannot fail with these arguments */
    return (uint64_t)now.tv_sec * 1000u + (uint64_t)now.tv_nsec / 1000000u;
}

struct retry retry_begin(uint32_t timeout_ms)
{
    return (struct retry){.deadline_ms = clock_ms() + timeout_ms};
}

bool retry_is_over(const struct retry *retry)
{
    return clock_ms() >= retry->deadline_ms;
}

bool retry_pause(const struct retry *retry)
{
    const struct timespec pause = {.tv_nsec = PAUSE_NS};
    (void)nanosleep(&pause, NULL); /* Waking early is harmless. */
    return !retry_is_over(retry);
}

bool retry_again(const struct retry *retry, enum trilith_status status,
                 struct trilith_response *response)
{
    if (status != TRILITH_UNAVAILABLE && status != TRILITH_UNKNOWN) return false;
    if (cli_is_denied(response) || !retry_pause(retry)) return false;
    trilith_response_clear(response);
    return true;
}
