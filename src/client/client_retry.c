/* client_retry.c - the rules for repeating a write, as pure functions. */

#include <string.h>

#include "client_internal.h"

/* The time that must be left to repeat a write after 429, or a quarter of a shorter timeout. */
#define RETRY_MS_MIN 500u
/* The minimum time for which even a cluster below format 9 keeps an idempotency key. */
#define KEY_REMEMBERED_MS 30000u
#define WRITE_IDLE_S_MAX 10u /* short enough to try three nodes in that time */

bool client_is_result(const struct trilith_response *response)
{
    int status = response->http_status;
    if (status >= 200 && status < 300) return true;
    return (status == 404 || status == 409 || status == 412) && response->code[0] != '\0' &&
           strcmp(response->code, "no_route") != 0 &&
           strcmp(response->code, "idempotency_key_reused") != 0;
}

bool client_is_over(uint64_t elapsed_ms, uint64_t timeout_ms, bool is_unknown)
{
    return elapsed_ms >= timeout_ms || (is_unknown && elapsed_ms >= KEY_REMEMBERED_MS);
}

uint32_t client_write_idle_s(uint32_t idle_s, uint64_t elapsed_ms, uint32_t timeout_ms)
{
    if (idle_s > WRITE_IDLE_S_MAX) idle_s = WRITE_IDLE_S_MAX;
    bool is_last = elapsed_ms + idle_s * UINT64_C(1000) >= KEY_REMEMBERED_MS;
    return is_last ? timeout_ms / 1000 + 1 : idle_s;
}

bool client_is_retry_too_late(uint64_t elapsed_ms, uint64_t timeout_ms)
{
    uint64_t needed_ms = timeout_ms / 4 < RETRY_MS_MIN ? timeout_ms / 4 : RETRY_MS_MIN;
    return elapsed_ms + needed_ms >= timeout_ms;
}
