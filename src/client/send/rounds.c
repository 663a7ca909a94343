/* rounds.c - the order in which the endpoints are tried, and how they share a timeout.
 *
 * If the name of an endpoint has several addresses, each failure also selects its next address.
 *
 * A single endpoint may be a load balancer. The timeout is then divided into two attempts, and the
 * client reconnects after a silent or unavailable node, so that the retry can reach another node.
 */

#include <stdio.h>
#include <string.h>

#include "send.h"
#include "trilith/base/clock.h"

#define STOP_CHECK_MS 1000u /* the longest wait for a name without a call of is_stopped */
#define RENEWAL_MS_MIN 500u /* minimum timeout of one attempt to renew a lease or a lock */
/* Replaces RENEWAL_MS_MIN if there is only one endpoint, whose node may merely be slow. */
#define RENEWAL_SINGLE_MS_MIN 1000u
#define NAME_SHARES_MAX 3u /* the number of a name's addresses among which a timeout is divided */

uint32_t client_round_count(const struct trilith_client *client)
{
    uint32_t most = 1;
    for (uint32_t i = 0; i < client->endpoints_count && !client->is_single_attempt; i++) {
        uint32_t count = client_names_count(client->names, i);
        if (count > most) most = count;
    }
    return most * client->endpoints_count;
}

bool client_have_all_failed(const struct trilith_client *client, const uint32_t *failures)
{
    for (uint32_t i = 0; i < client->endpoints_count; i++) {
        uint32_t count = client->is_single_attempt ? 1 : client_names_count(client->names, i);
        if (failures[i] < count) return false;
    }
    return true;
}

void client_fail_over(struct trilith_client *client)
{
    client_names_advance(client->names, client->endpoint);
    client->endpoint = (client->endpoint + 1) % client->endpoints_count;
}

uint32_t client_shares_count(const struct trilith_client *client)
{
    if (client->is_single_attempt || client->endpoints_count >= NAME_SHARES_MAX) {
        return client->endpoints_count;
    }
    return client_round_count(client) >= NAME_SHARES_MAX ? NAME_SHARES_MAX : 2;
}

/* Limits each attempt to a sixth of the TTL of a lease or lock. A renewal should finish within a
 * third of the TTL, so this leaves time to try a second node. */
void client_limit_attempts(struct trilith_client *client, uint32_t ttl_s)
{
    uint64_t attempt_ms = (uint64_t)ttl_s * 1000u / 6;
    uint64_t min_ms = client_round_count(client) > 1 ? RENEWAL_MS_MIN : RENEWAL_SINGLE_MS_MIN;
    if (attempt_ms < min_ms) attempt_ms = min_ms;
    client->attempt_ms = ttl_s != 0 && client_shares_count(client) > 1 ? attempt_ms : 0;
}

bool client_await_endpoint(struct trilith_client *client, uint64_t deadline_ms)
{
    for (;;) {
        uint64_t until_ms = clock_monotonic_ms() + (client_is_stopped(client) ? 0 : STOP_CHECK_MS);
        if (until_ms > deadline_ms) until_ms = deadline_ms;
        if (client_names_await(client->names, &client->endpoint, until_ms)) return true;
        bool has_failed = clock_monotonic_ms() < until_ms;
        if (has_failed || until_ms == deadline_ms || client_is_stopped(client)) return false;
    }
}

bool client_record_tls(struct trilith_client *client, enum client_verdict verdict)
{
    if (client->has_tls_worked) return false;
    uint32_t *count = &client->tls_failures[client->endpoint];
    *count = verdict == CLIENT_TLS_FAILED ? *count + 1 : 0;
    if (!client_have_all_failed(client, client->tls_failures)) return false;
    memset(client->tls_failures, 0, sizeof client->tls_failures);
    return true;
}

bool client_is_not_enabled(const struct trilith_client *client,
                           const struct trilith_response *response, uint32_t tried)
{
    return tried >= client_round_count(client) && strcmp(response->code, "not_enabled") == 0;
}

bool client_is_in_other_cluster(struct trilith_client *client, enum client_verdict verdict,
                                struct trilith_response *response)
{
    if (verdict != CLIENT_OTHER_CLUSTER)
        return client_cluster_is_gone(client, client_round_count(client), response);
    (void)snprintf(response->code, sizeof response->code, TRILITH_CODE_WRONG_CLUSTER);
    return true;
}

void client_pause_after_round(struct trilith_client *client, const struct trilith_response *last,
                              uint32_t ms)
{
    if (client->on_waiting != NULL) client->on_waiting(last->message);
    client->on_waiting = NULL;
    clock_sleep_ms(ms);
}
