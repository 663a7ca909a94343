/* retry.c - see retry.h. */

#include "retry.h"

#include "cli.h"
#include "trilith/base/clock.h"

#define PAUSE_MS 100u

struct retry retry_begin(uint32_t timeout_ms)
{
    return (struct retry){.deadline_ms = clock_monotonic_ms() + timeout_ms};
}

bool retry_is_over(const struct retry *retry)
{
    return clock_monotonic_ms() >= retry->deadline_ms;
}

bool retry_pause(const struct retry *retry)
{
    clock_sleep_ms(PAUSE_MS);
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
