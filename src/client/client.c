/* client.c - begins a request: gives it its headers, its session and its deadline. */

#include <stdio.h>
#include <string.h>

#include "send/send.h"
#include "trilith/base/clock.h"

/* Returns whether the response shows that another process, such as a clone of this virtual machine,
 * has used the session's idempotency key. */
static bool is_session_shared(const struct trilith_response *response)
{
    return strcmp(response->code, "stale_sequence") == 0 ||
           strcmp(response->code, "session_copied") == 0 ||
           strcmp(response->code, "idempotency_key_reused") == 0;
}

/* Sets the headers and the times of the request, and sends it. */
static enum trilith_status submit(struct trilith_client *client, struct request *request,
                                  const struct trilith_header *headers,
                                  struct trilith_response *out_response)
{
    *out_response = (struct trilith_response){};
    if (request->path == NULL || request->path[0] != '/') {
        (void)snprintf(out_response->message, sizeof out_response->message,
                       "the path must begin with /");
        return TRILITH_USAGE;
    }
    if (!client_detect_copy(client))
        return client_fail(out_response, TRILITH_ERROR, "out of memory");

    /* The time of this lookup does not count toward the request's timeout. */
    if (client->lookup_s > 0) {
        uint64_t until_ms = clock_monotonic_ms() + (uint64_t)client->lookup_s * 1000u;
        (void)client_await_endpoint(client, until_ms);
    }
    request->begin_ms = clock_monotonic_ms();
    request->deadline_ms = request->begin_ms + client->timeout_ms;

    /* A renewal is safe to repeat, and a write with is_once is not repeated after an unknown
     * outcome, so neither needs an idempotency key. */
    bool is_in_session = request->is_write && !request->is_once && !request->is_renewal &&
                         !client_has_header(headers, "Idempotency-Key");
    for (;;) {
        request->headers = client_make_headers(headers, is_in_session ? &client->session : NULL);
        if (request->headers == NULL) {
            trilith_response_clear(out_response);
            return client_fail(out_response, TRILITH_USAGE, "a header is not valid");
        }

        enum trilith_status status = client_direct_run(client, request, out_response);
        curl_slist_free_all(request->headers);
        if (!is_in_session || !is_session_shared(out_response)) return status;
        client->session.sequence = 0;

        /* Only this code proves that no attempt was executed, so that a new session may repeat the
         * write. */
        if (strcmp(out_response->code, "session_copied") != 0) return status;
        uint64_t elapsed_ms = clock_monotonic_ms() - request->begin_ms + PAUSE_MS_MIN;
        if (client->is_single_attempt || client_is_stopped(client) ||
            client_is_retry_too_late(elapsed_ms, client->timeout_ms)) {
            return TRILITH_UNAVAILABLE;
        }
        clock_sleep_ms(PAUSE_MS_MIN);
    }
}

enum trilith_status client_request(struct trilith_client *client, const char *method,
                                   const char *path, const void *body, size_t body_bytes,
                                   const struct trilith_header *headers, bool is_write,
                                   uint32_t idle_s_min, struct trilith_response *out_response)
{
    struct request request = {.method = method,
                              .path = path,
                              .body = body,
                              .body_bytes = body_bytes,
                              .is_write = is_write,
                              .idle_s_min = idle_s_min};
    return submit(client, &request, headers, out_response);
}

enum trilith_status client_request_routed(struct trilith_client *client, uint32_t tablet,
                                          const char *method, const char *path, const void *body,
                                          size_t body_bytes, const struct trilith_header *headers,
                                          bool is_write, struct trilith_response *out_response)
{
    struct request request = {.method = method,
                              .path = path,
                              .body = body,
                              .body_bytes = body_bytes,
                              .is_write = is_write,
                              .idle_s_min = CLIENT_IDLE_S_MIN,
                              .tablet = tablet};
    return submit(client, &request, headers, out_response);
}

/* Sends a POST that may be executed any number of times. */
static enum trilith_status submit_renewal(struct trilith_client *client, struct request request,
                                          const struct trilith_header *headers, uint32_t ttl_s,
                                          struct trilith_response *out_response)
{
    request.method = "POST";
    request.is_write = request.is_renewal = true;
    request.idle_s_min = CLIENT_IDLE_S_MIN;
    client_limit_attempts(client, ttl_s);
    enum trilith_status status = submit(client, &request, headers, out_response);
    client_limit_attempts(client, 0);
    return status;
}

enum trilith_status client_renew(struct trilith_client *client, const char *path,
                                 const struct trilith_header *headers, uint32_t ttl_s,
                                 struct trilith_response *out_response)
{
    const struct request request = {.path = path, .body = ""};
    return submit_renewal(client, request, headers, ttl_s, out_response);
}

enum trilith_status client_wait(struct trilith_client *client, const char *path, const void *body,
                                size_t body_bytes, uint32_t ttl_s, uint64_t wait_ms,
                                struct trilith_response *out_response)
{
    const struct request request = {
        .path = path, .body = body, .body_bytes = body_bytes, .wait_ms = wait_ms};
    return submit_renewal(client, request, NULL, ttl_s, out_response);
}

enum trilith_status trilith_request_once(struct trilith_client *client, const char *method,
                                         const char *path, const void *body, size_t body_bytes,
                                         const struct trilith_header *headers,
                                         struct trilith_response *out_response)
{
    struct request request = {.method = method,
                              .path = path,
                              .body = body,
                              .body_bytes = body_bytes,
                              .is_write = true,
                              .is_once = true};
    return submit(client, &request, headers, out_response);
}

enum trilith_status trilith_request(struct trilith_client *client, const char *method,
                                    const char *path, const void *body, size_t body_bytes,
                                    const struct trilith_header *headers, bool is_write,
                                    struct trilith_response *out_response)
{
    return client_request(client, method, path, body, body_bytes, headers, is_write,
                          CLIENT_IDLE_S_MIN, out_response);
}
