/* client_grpc.c - see client_grpc.h. */

#include "trilith/client/client_grpc.h"

#include <stdio.h>
#include <stdlib.h>

#include "client_tls.h"
#include "trilith/base/codec.h"

#define PREFIX_BYTES 5u /* the compression flag and the length before a message */
#define NO_CODE (-1)

struct client_grpc {
    struct client_grpc_settings settings;
    CURL *curl; /* NULL before the first call, and after a failure of the connection */
    uint8_t *body;
    size_t body_bytes;
    size_t capacity;
    char error[CURL_ERROR_SIZE];
};

struct client_grpc *client_grpc_create(const struct client_grpc_settings *settings)
{
    struct client_grpc *channel = calloc(1, sizeof *channel);
    if (channel != NULL) channel->settings = *settings;
    return channel;
}

void client_grpc_destroy(struct client_grpc *channel)
{
    if (channel == NULL) return;
    curl_easy_cleanup(channel->curl);
    free(channel->body);
    free(channel);
}

/* ---- the callbacks of libcurl ---- */

static size_t on_body(char *data, size_t size, size_t count, void *context)
{
    struct client_grpc *channel = context;
    size_t bytes = size * count, needed = channel->body_bytes + bytes;
    if (bytes == 0 || needed > CLIENT_GRPC_RESPONSE_BYTES_MAX) return 0;
    if (needed > channel->capacity) {
        uint8_t *body = realloc(channel->body, 2 * needed);
        if (body == NULL) return 0;
        channel->body = body;
        channel->capacity = 2 * needed;
    }
    memcpy(channel->body + channel->body_bytes, data, bytes);
    channel->body_bytes = needed;
    return bytes;
}

/* Returns whether the line begins with `name`, and then copies the printable part of its rest. */
static bool parse_field(const char *line, size_t bytes, const char *name, char *out_text,
                        size_t capacity)
{
    size_t at = strlen(name), count = 0;
    if (bytes < at || memcmp(line, name, at) != 0) return false;
    for (; at < bytes && count + 1 < capacity; at++) {
        if (line[at] >= ' ' && line[at] <= '~') out_text[count++] = line[at];
    }
    out_text[count] = '\0';
    return true;
}

static size_t on_field(char *line, size_t size, size_t count, void *context)
{
    struct client_grpc_response *response = context;
    size_t bytes = size * count;
    char code[4], *end;
    if (parse_field(line, bytes, "grpc-status: ", code, sizeof code)) {
        response->code = (int)strtol(code, &end, 10);
        if (end == code || *end != '\0') response->code = NO_CODE;
    }
    (void)parse_field(line, bytes, "grpc-message: ", response->reason, sizeof response->reason);
    return bytes;
}

static int on_progress(void *context, curl_off_t down_total, curl_off_t down, curl_off_t up_total,
                       curl_off_t up)
{
    const struct client_grpc *channel = context;
    (void)down_total, (void)down, (void)up_total, (void)up;
    return channel->settings.is_stopped();
}

/* ---- calls ---- */

static bool uses_tls(const struct client_grpc *channel)
{
    return client_uses_tls(channel->settings.endpoint, channel->settings.credentials);
}

/* Creates the handle of libcurl, or prepares the existing handle for a further call. */
static CURLcode prepare_handle(struct client_grpc *channel)
{
    if (channel->curl != NULL) {
        /* libcurl 7.88 fails if a request with prior knowledge reuses a connection. */
        if (curl_version_info(CURLVERSION_NOW)->version_num >> 8 != 0x0758) return CURLE_OK;
        return curl_easy_setopt(channel->curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_2TLS);
    }

    CURL *curl = channel->curl = curl_easy_init();
    if (curl == NULL) return CURLE_OUT_OF_MEMORY;
    CURLcode code = client_tls_set(curl, channel->settings.credentials);
    if (code != CURLE_OK) return code;

    (void)curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
    (void)curl_easy_setopt(curl, CURLOPT_PROXY, "");
    (void)curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, channel->error);
    (void)curl_easy_setopt(curl, CURLOPT_TIMEOUT_MS, (long)channel->settings.timeout_ms);
    (void)curl_easy_setopt(curl, CURLOPT_CONNECTTIMEOUT_MS, (long)channel->settings.timeout_ms);
    (void)curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, on_body);
    (void)curl_easy_setopt(curl, CURLOPT_WRITEDATA, channel);
    (void)curl_easy_setopt(curl, CURLOPT_HEADERFUNCTION, on_field);
    (void)curl_easy_setopt(curl, CURLOPT_XFERINFOFUNCTION, on_progress);
    (void)curl_easy_setopt(curl, CURLOPT_XFERINFODATA, channel);
    (void)curl_easy_setopt(curl, CURLOPT_NOPROGRESS, 0L);

    long version = uses_tls(channel) ? CURL_HTTP_VERSION_2TLS : CURL_HTTP_VERSION_2_PRIOR_KNOWLEDGE;
    return curl_easy_setopt(curl, CURLOPT_HTTP_VERSION, version);
}

static CURLcode set_url(struct client_grpc *channel, const char *path)
{
    const char *endpoint = channel->settings.endpoint;
    char *url;
    if (asprintf(&url, "%s%s%s", uses_tls(channel) ? CLIENT_SCHEME_TLS : CLIENT_SCHEME_PLAIN,
                 endpoint + strlen(client_scheme_of(endpoint)), path) < 0) {
        return CURLE_OUT_OF_MEMORY;
    }
    CURLcode code = curl_easy_setopt(channel->curl, CURLOPT_URL, url);
    free(url);
    return code;
}

static CURLcode post(CURL *curl, const char *metadata, struct bytes request,
                     struct client_grpc_response *response)
{
    uint8_t *body = calloc(1, PREFIX_BYTES + request.count);
    struct curl_slist *fields = curl_slist_append(NULL, "content-type: application/grpc");
    CURLcode code = CURLE_OUT_OF_MEMORY;
    if (body != NULL && fields != NULL && curl_slist_append(fields, "te: trailers") != NULL &&
        (metadata == NULL || curl_slist_append(fields, metadata) != NULL)) {
        put_u32_be(body + 1, (uint32_t)request.count);
        if (request.count > 0) memcpy(body + PREFIX_BYTES, request.data, request.count);
        (void)curl_easy_setopt(curl, CURLOPT_HTTPHEADER, fields);
        (void)curl_easy_setopt(curl, CURLOPT_POSTFIELDS, body);
        (void)curl_easy_setopt(curl, CURLOPT_POSTFIELDSIZE, (long)(PREFIX_BYTES + request.count));
        (void)curl_easy_setopt(curl, CURLOPT_HEADERDATA, response);
        code = curl_easy_perform(curl);
    }
    curl_slist_free_all(fields);
    free(body);
    return code;
}

/* Returns whether the body is exactly one uncompressed message. */
static bool has_one_message(const struct client_grpc *channel)
{
    return channel->body_bytes >= PREFIX_BYTES && channel->body[0] == 0 &&
           get_u32_be(channel->body + 1) == channel->body_bytes - PREFIX_BYTES;
}

/* Sets an error that the server has not sent, and closes the connection. */
static void fail(struct client_grpc *channel, struct client_grpc_response *response, int code,
                 const char *reason)
{
    response->code = code;
    (void)snprintf(response->reason, sizeof response->reason, "%s", reason);
    curl_easy_cleanup(channel->curl);
    channel->curl = NULL;
}

void client_grpc_call(struct client_grpc *channel, const char *path, const char *metadata,
                      struct bytes request, struct client_grpc_response *out_response)
{
    *out_response = (struct client_grpc_response){.code = NO_CODE};
    channel->body_bytes = 0;
    channel->error[0] = '\0';

    CURLcode code = prepare_handle(channel);
    if (code == CURLE_OK) code = set_url(channel, path);
    if (code == CURLE_OK) code = post(channel->curl, metadata, request, out_response);

    if (code == CURLE_WRITE_ERROR) {
        fail(channel, out_response, CLIENT_GRPC_EXHAUSTED, "the response is too large");
    } else if (code != CURLE_OK) {
        fail(channel, out_response, CLIENT_GRPC_UNAVAILABLE,
             channel->error[0] != '\0' ? channel->error : curl_easy_strerror(code));
    } else if (out_response->code == NO_CODE) {
        fail(channel, out_response, CLIENT_GRPC_UNAVAILABLE, "the response has no gRPC status");
    } else if (out_response->code == CLIENT_GRPC_OK && !has_one_message(channel)) {
        fail(channel, out_response, CLIENT_GRPC_UNKNOWN, "the response is not one gRPC message");
    } else if (out_response->code == CLIENT_GRPC_OK) {
        out_response->message =
            bytes_make(channel->body + PREFIX_BYTES, channel->body_bytes - PREFIX_BYTES);
    }
}
