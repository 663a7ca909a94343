/* run.c - sends a request to the endpoints (the configured node addresses), with retries.
 *
 * A request that fails, or gets no response, is retried at the next endpoint. This is safe even if
 * a write may have been executed: the write has an Idempotency-Key, by which the cluster recognizes
 * a duplicate for a limited time. (A write without that key is not repeated, except for lease and
 * lock renewals, where that is harmless.) The request's timeout is divided among the endpoints, and
 * a node that sends nothing for its part is abandoned, because a suspended process still accepts
 * connections. After trying all endpoints, the client pauses for 20 to 200 ms and starts over,
 * until the timeout.
 *
 * A slow 503 response means that the node has waited in vain for a leader or a quorum. The client
 * returns that response to the caller if there is no time to wait as long again.
 *
 * A rejected certificate, or a port without TLS, is a configuration error. The next endpoint is
 * tried, but the request fails at once when all endpoints have such an error. Once TLS has worked
 * for a client, such errors count as an outage instead.
 *
 * A request for a key may first be sent directly to a replica of the key's tablet (partition); see
 * client_direct.c. If that attempt fails, the request goes to the endpoints as usual.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "send.h"
#include "trilith/base/clock.h"

/* A 503 that takes at least this long means that the node waited for a leader or a quorum. */
#define WAITED_MS_MIN 400u

/* The last 503 from a node that had already waited for a leader or a quorum. */
struct refusal {
    uint64_t waited_ms; /* how long the node took to respond with 503; 0 if there was no 503 */
    struct trilith_response response; /* a copy of the 503 response, without its body */
};

static void record_refusal(struct refusal *refusal, const struct trilith_response *response,
                           uint64_t waited_ms)
{
    if (response->http_status != 503 || waited_ms < WAITED_MS_MIN) return;
    refusal->waited_ms = waited_ms;
    refusal->response = *response;
    refusal->response.body = NULL;
    refusal->response.body_bytes = 0;
}

/* Returns whether to give up after a slow 503 response: the client may try each endpoint only once
 * and has done so, or too little time is left to wait as long again. The 503 proves that the
 * request was not executed, whereas a retry that timed out would leave its outcome unknown. */
static bool is_refusal_final(const struct trilith_client *client, const struct request *request,
                             const struct refusal *refusal, bool is_round_over)
{
    if (refusal->waited_ms == 0) return false;
    uint64_t now_ms = clock_monotonic_ms();
    uint64_t left_ms = request->deadline_ms > now_ms ? request->deadline_ms - now_ms : 0;
    return left_ms <= refusal->waited_ms * client_shares_count(client) ||
           (client->is_single_round && is_round_over);
}

/* Returns whether no retry of the refused request can succeed. */
static bool is_retry_useless(const struct trilith_client *client,
                             const struct trilith_response *response, uint32_t tried)
{
    return client_is_not_enabled(client, response, tried) ||
           strcmp(response->code, "stale_sequence") == 0;
}

/* Takes the time for which a node may have held an attempt out of the request's timeout, and
 * returns that time. */
static uint64_t discount_wait(struct request *request, uint64_t asked_ms)
{
    uint64_t waited_ms = clock_monotonic_ms() - asked_ms;
    if (waited_ms > request->wait_ms) waited_ms = request->wait_ms;
    request->begin_ms += waited_ms;
    request->deadline_ms += waited_ms;
    return waited_ms;
}

enum trilith_status client_run(struct trilith_client *client, struct request *request,
                               struct trilith_response *response)
{
    enum client_verdict routed = client_direct_attempt(client, request, response);
    if (routed == CLIENT_FINAL) return client_response_status(response);

    struct refusal refusal = {};
    bool is_unknown = request->is_write && routed == CLIENT_MAYBE_EXECUTED;
    if (routed == CLIENT_MAYBE_EXECUTED &&
        client_is_over(clock_monotonic_ms() - request->begin_ms, client->timeout_ms, is_unknown)) {
        return is_unknown ? TRILITH_UNKNOWN : TRILITH_UNAVAILABLE;
    }

    uint32_t pause = PAUSE_MS_MIN;
    char tls_failure[TRILITH_MESSAGE_BYTES] = "";
    if (!client->is_single_attempt) memset(client->tls_failures, 0, sizeof client->tls_failures);
    for (uint32_t tried = 1;; tried++) {
        uint64_t asked_ms = clock_monotonic_ms();
        enum client_verdict verdict = client_attempt(client, request, response);
        asked_ms += discount_wait(request, asked_ms);
        if (response->http_status != 0) client->on_waiting = NULL;
        if (client_record_tls(client, verdict)) {
            (void)snprintf(response->code, sizeof response->code, TRILITH_CODE_TLS_FAILED);
            return is_unknown ? TRILITH_UNKNOWN : TRILITH_UNAVAILABLE;
        }
        if (verdict == CLIENT_TLS_FAILED)
            memcpy(tls_failure, response->message, sizeof tls_failure);

        if (verdict == CLIENT_FINAL) {
            client_direct_learn(client, request, response);
            return is_unknown && !client_is_result(response) ? TRILITH_UNKNOWN
                                                             : client_response_status(response);
        }

        is_unknown |= request->is_write && verdict == CLIENT_MAYBE_EXECUTED;
        if (client_is_in_other_cluster(client, verdict, response)) {
            /* The next request of a long-lived client starts at the next endpoint. */
            client_fail_over(client);
            return is_unknown ? TRILITH_UNKNOWN : TRILITH_ERROR;
        }
        if (is_retry_useless(client, response, tried)) {
            return is_unknown ? TRILITH_UNKNOWN : TRILITH_ERROR;
        }
        if (verdict == CLIENT_NOT_EXECUTED)
            record_refusal(&refusal, response, clock_monotonic_ms() - asked_ms);

        client_fail_over(client);
        bool is_round_over = tried % client_round_count(client) == 0;
        if (!is_unknown && is_refusal_final(client, request, &refusal, is_round_over)) {
            refusal.response.attempts_count = response->attempts_count;
            free(response->body);
            *response = refusal.response;
            return TRILITH_UNAVAILABLE;
        }

        uint64_t elapsed_ms =
            clock_monotonic_ms() - request->begin_ms + (is_round_over ? pause : 0);
        bool is_refused = request->is_write && !is_unknown && response->http_status == 429;
        if (client->is_single_attempt || (request->is_once && is_unknown) ||
            client_is_stopped(client) ||
            (is_refused && client_is_retry_too_late(elapsed_ms, client->timeout_ms)) ||
            client_is_over(elapsed_ms, client->timeout_ms, is_unknown)) {
            /* An earlier TLS error is more informative than the last endpoint's failure to
             * respond. */
            if (!is_unknown && response->http_status == 0 && tls_failure[0] != '\0') {
                memcpy(response->message, tls_failure, sizeof tls_failure);
            }
            return is_unknown ? TRILITH_UNKNOWN : TRILITH_UNAVAILABLE;
        }

        if (is_round_over) {
            client_pause_after_round(client, response, pause);
            pause = pause * 2 < PAUSE_MS_MAX ? pause * 2 : PAUSE_MS_MAX;
        }
    }
}
