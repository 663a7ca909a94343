/* client_response.c - collects the headers and the body of a response, and classifies it. */

#include <curl/curl.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client_internal.h"
#include "trilith/base/utf8.h"

#define BODY_BYTES_MAX (64u * 1024u * 1024u)

size_t client_on_body(char *data, size_t size, size_t count, void *context)
{
    struct trilith_response *response = context;
    size_t bytes = size * count;
    if (response->body_bytes + bytes > BODY_BYTES_MAX) {
        return 0;
    }
    uint8_t *body = realloc(response->body, response->body_bytes + bytes + 1);
    if (body == NULL) {
        return 0;
    }
    memcpy(body + response->body_bytes, data, bytes);
    response->body = body;
    response->body_bytes += bytes;
    response->body[response->body_bytes] = '\0';
    return bytes;
}

static bool header_is(const char *line, size_t count, const char *name, char *out_value,
                      size_t value_bytes)
{
    size_t name_count = strlen(name);
    if (count <= name_count || line[name_count] != ':' ||
        curl_strnequal(line, name, name_count) == 0) {
        return false;
    }
    const char *value = line + name_count + 1;
    const char *end = line + count;
    while (value < end && (*value == ' ' || *value == '\t')) value++;
    while (end > value && (end[-1] == '\r' || end[-1] == '\n' || end[-1] == ' ')) end--;
    (void)snprintf(out_value, value_bytes, "%.*s", (int)(end - value), value);
    return true;
}

size_t client_on_header(char *data, size_t size, size_t count, void *context)
{
    struct trilith_response *response = context;
    size_t bytes = size * count;
    char text[64];
    if (header_is(data, bytes, "ETag", text, sizeof text)) {
        /* A proxy that compresses responses turns "7" into W/"7" or "7-gzip". */
        response->revision = strtoull(text + strspn(text, "W/\""), NULL, 10);
    } else if (header_is(data, bytes, "Trilith-Replayed", text, sizeof text)) {
        response->replayed = strcmp(text, "true") == 0;
    } else if (header_is(data, bytes, "Trilith-Revision", text, sizeof text)) {
        response->group_revision = strtoull(text, NULL, 10);
    } else if (header_is(data, bytes, "Trilith-Cluster", response->cluster,
                         sizeof response->cluster)) {
        response->cluster[strspn(response->cluster, "0123456789abcdef")] = '\0';
    } else if (header_is(data, bytes, "Trilith-TTL", text, sizeof text)) {
        response->ttl_s = (uint32_t)strtoul(text, NULL, 10);
    } else if (header_is(data, bytes, "Trilith-Lease", text, sizeof text)) {
        response->lease = strtoull(text, NULL, 10);
    } else if (header_is(data, bytes, "Trilith-Node", response->node, sizeof response->node)) {
        utf8_mask_unprintable(response->node);
    } else if (header_is(data, bytes, "Trilith-Leader", response->leader,
                         sizeof response->leader) ||
               header_is(data, bytes, "Trilith-Data-Leader", response->leader,
                         sizeof response->leader)) {
        utf8_mask_unprintable(response->leader);
    } else if (!header_is(data, bytes, "Trilith-Causal-Token", response->causal_token,
                          sizeof response->causal_token)) {
        (void)header_is(data, bytes, "Content-Type", response->content_type,
                        sizeof response->content_type);
    }
    return bytes;
}

/* Sets the message for an error response without JSON. The server's HTTP parser refuses a request
 * with a line of plain text, or without a body. */
static void set_plain_reason(struct trilith_response *response)
{
    const char *text = response->body != NULL ? (const char *)response->body : "";
    int count = (int)strcspn(text, "\r\n");
    (void)snprintf(response->message, sizeof response->message, "%.*s%sHTTP %d", count, text,
                   count > 0 ? ", " : "", response->http_status);
}

/* Reads the code, message and outcome of a JSON error body. Other errors get only a message. */
static void parse_error(struct trilith_response *response, char *out_outcome, size_t outcome_bytes)
{
    out_outcome[0] = '\0';
    if (response->http_status < 400) return;

    set_plain_reason(response);
    json_t *root = json_loadb((const char *)response->body, response->body_bytes, 0, NULL);
    const char *code = NULL;
    const char *message = NULL;
    const char *outcome = NULL;
    if (root != NULL && json_unpack(root, "{s:{s:s, s?s, s?s}}", "error", "code", &code, "message",
                                    &message, "outcome", &outcome) == 0) {
        (void)snprintf(response->code, sizeof response->code, "%s", code);
        (void)snprintf(response->message, sizeof response->message, "%s",
                       message != NULL ? message : "");
        (void)snprintf(out_outcome, outcome_bytes, "%s", outcome != NULL ? outcome : "");
    }
    json_decref(root);
    utf8_mask_unprintable(response->code);
    utf8_mask_unprintable(response->message);
}

/* Classifies a response by its status and the "outcome" of its error body ("" if absent). */
static enum client_verdict classify(const struct trilith_response *response, const char *outcome)
{
    int http_status = response->http_status;
    /* A proxy may fail after passing the request on, and some proxies report that with 503. */
    bool is_from_proxy = response->node[0] == '\0' && response->code[0] == '\0';
    if ((http_status >= 500 && is_from_proxy) || http_status == 502 || http_status == 504 ||
        strcmp(outcome, "unknown") == 0) {
        return CLIENT_MAYBE_EXECUTED;
    }
    switch (http_status) {
    case 429:
    case 503:
    case 507: /* this leader's disk is full; another leader may have free space */
        return CLIENT_NOT_EXECUTED;
    default:
        return CLIENT_FINAL;
    }
}

enum client_verdict client_response_end(struct trilith_response *response, int http_status)
{
    char outcome[32];
    response->http_status = http_status;
    parse_error(response, outcome, sizeof outcome);
    return classify(response, outcome);
}

enum trilith_status client_response_status(const struct trilith_response *response)
{
    if (response->http_status >= 200 && response->http_status < 300) {
        return TRILITH_OK;
    }
    switch (response->http_status) {
    case 404:
        return TRILITH_NOT_FOUND;
    case 412:
        return TRILITH_CONDITION_FAILED;
    default:
        return TRILITH_ERROR;
    }
}

enum trilith_status client_fail(struct trilith_response *out_response, enum trilith_status status,
                                const char *message)
{
    *out_response = (struct trilith_response){};
    (void)snprintf(out_response->message, sizeof out_response->message, "%s", message);
    return status;
}

void trilith_response_clear(struct trilith_response *response)
{
    free(response->body);
    free(response->decoded);
    *response = (struct trilith_response){};
}
