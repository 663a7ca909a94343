/* follow.c - reads a stream, and resumes it at the next endpoint after a failure. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "send.h"
#include "trilith/base/clock.h"

struct following {
    struct client_stream *stream;
    uint64_t deadline_ms; /* some endpoint has to serve the stream before this time */
    uint32_t tried;       /* number of attempts since the stream's resume position last advanced */
    /* The number of times that each endpoint has lacked the changes after that position. */
    uint32_t compacted[ENDPOINTS_MAX];
    bool has_compacted; /* true if any of these numbers is not 0 */
};

/* Opens and reads the stream once. If no retry should follow, returns true and sets *out_status. */
static bool follow_once(struct trilith_client *client, struct following *following,
                        struct trilith_response *response, enum trilith_status *out_status)
{
    struct client_stream *stream = following->stream;
    stream->is_over = stream->is_broken = stream->has_served = stream->has_moved = false;
    stream->failure = (struct trilith_response){};

    char *path = stream->begin(stream);
    if (path == NULL) {
        trilith_response_clear(response);
        *out_status = client_fail(response, TRILITH_ERROR, "out of memory");
        return true;
    }

    /* A hung node is abandoned after the idle timeout, even if the client's timeout is longer. */
    uint64_t limit_ms = clock_monotonic_ms() + CLIENT_WATCH_OPEN_MS;
    if (limit_ms > following->deadline_ms) limit_ms = following->deadline_ms;
    /* Nodes of the previous release tie their positions only on request. */
    static char tie[] = "Trilith-Tie-Positions: true";
    static char progress[] = CLIENT_PROGRESS_HEADER;
    struct curl_slist last_header = {.data = progress};
    struct curl_slist headers = {.data = tie, .next = &last_header};
    const struct request request = {.method = "GET",
                                    .path = path,
                                    .headers = &headers,
                                    .idle_s_min = CLIENT_IDLE_S_MIN,
                                    .deadline_ms = limit_ms,
                                    .stream = stream};
    enum client_verdict verdict = client_attempt(client, &request, response);
    free(path);

    *out_status = TRILITH_OK;
    if (stream->is_over || client_is_stopped(client)) return true;
    if (stream->failure.message[0] != '\0') {
        memcpy(response->code, stream->failure.code, sizeof response->code);
        memcpy(response->message, stream->failure.message, sizeof response->message);
    } else if (response->http_status == 200) {
        (void)snprintf(response->message, sizeof response->message,
                       "the node has ended the stream");
    }

    /* A node that reports again that it lacks the changes does not extend the deadline. */
    bool is_compacted = strcmp(response->code, "compacted") == 0;
    if (stream->has_moved) {
        *following = (struct following){.stream = stream, .deadline_ms = following->deadline_ms};
    }
    bool was_compacted = following->compacted[client->endpoint] > 0;
    if (stream->has_served && !(is_compacted && was_compacted)) {
        following->deadline_ms = clock_monotonic_ms() + client->timeout_ms;
    }

    following->tried++;
    *out_status = TRILITH_UNAVAILABLE;
    if (client_record_tls(client, verdict)) {
        (void)snprintf(response->code, sizeof response->code, TRILITH_CODE_TLS_FAILED);
        return true;
    }

    /* Nodes keep different amounts of history, so "compacted" is final only if all report it. */
    *out_status = TRILITH_ERROR;
    if (is_compacted) {
        following->compacted[client->endpoint]++;
        following->has_compacted = true;
        return client_have_all_failed(client, following->compacted);
    }
    /* Retry a stream that reported an error in its body after it had begun with status 200. */
    return stream->is_broken || client_is_in_other_cluster(client, verdict, response) ||
           client_is_not_enabled(client, response, following->tried) ||
           (verdict == CLIENT_FINAL && response->http_status != 200);
}

enum trilith_status client_follow(struct trilith_client *client, struct client_stream *stream,
                                  struct trilith_response *out_response)
{
    struct following following = {.stream = stream,
                                  .deadline_ms = clock_monotonic_ms() + client->timeout_ms};
    if (!client_detect_copy(client))
        return client_fail(out_response, TRILITH_ERROR, "out of memory");
    *out_response = (struct trilith_response){};
    memset(client->tls_failures, 0, sizeof client->tls_failures);

    enum trilith_status status;
    while (!follow_once(client, &following, out_response, &status)) {
        client_fail_over(client);
        if (stream->has_served || out_response->http_status != 0) client->on_waiting = NULL;
        if (following.tried % client_round_count(client) == 0) {
            client_pause_after_round(client, out_response, PAUSE_MS_MAX);
        }
        if (clock_monotonic_ms() < following.deadline_ms) continue;
        if (!following.has_compacted) return TRILITH_UNAVAILABLE;

        /* This differs from "compacted", because an unavailable node may still have the changes. */
        trilith_response_clear(out_response);
        status = client_fail(out_response, TRILITH_UNAVAILABLE,
                             "some endpoints no longer have the changes after the position, and "
                             "the others are unavailable");
        (void)snprintf(out_response->code, sizeof out_response->code,
                       TRILITH_CODE_PARTLY_COMPACTED);
        break;
    }

    if (status == TRILITH_OK) trilith_response_clear(out_response);
    return status;
}
