/* gateway.c - the operations of the driver for C, at etcd's gateway with libcurl and jansson. */

#include <curl/curl.h>
#include <err.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "driver.h"
#include "trilith/base/base64.h"

constexpr size_t TEXT_BYTES_MAX = 256;
constexpr int LEASE_TTL_S = 3600;

struct gateway {
    CURL *curl;
    const char *url;
    char *body; /* the response so far, or the incomplete line of a watch */
    size_t body_bytes;
    size_t events_left; /* 0 except during a watch */
    json_t *lease;
};

static json_t *encode(const char *text, size_t count)
{
    char encoded[2 * TEXT_BYTES_MAX];
    base64_encode((struct bytes){(const uint8_t *)text, count}, encoded);
    return json_stringn(encoded, base64_encoded_bytes(count));
}

static json_t *key_of(const struct task *task)
{
    return encode(task->key, strlen(task->key));
}

static json_t *range_of(const struct task *task)
{
    char end[TEXT_BYTES_MAX];
    size_t count = (size_t)snprintf(end, sizeof end, "%s", task->key);
    end[count - 1]++;
    return json_pack("{so so}", "key", key_of(task), "range_end", encode(end, count));
}

/* Decodes a member into bytes, as libtrilith does for its caller. */
static void decode(const json_t *item, const char *name)
{
    const json_t *text = json_object_get(item, name);
    struct bytes source = {(const uint8_t *)json_string_value(text), json_string_length(text)};
    uint8_t *bytes = malloc(source.count);
    size_t count = 0;
    if (bytes == nullptr || !base64_decode(source, bytes, &count)) errx(1, "invalid %s", name);
    free(bytes);
}

/* Counts the events in the complete lines of a watch, and keeps the rest. */
static void gateway_read_lines(struct gateway *gateway)
{
    for (char *end; (end = memchr(gateway->body, '\n', gateway->body_bytes)) != nullptr;) {
        size_t line_bytes = (size_t)(end + 1 - gateway->body);
        json_auto_t *line = json_loadb(gateway->body, line_bytes, 0, nullptr);
        const json_t *events = json_object_get(json_object_get(line, "result"), "events");
        for (size_t i = 0; i < json_array_size(events); i++, gateway->events_left--) {
            const json_t *item = json_object_get(json_array_get(events, i), "kv");
            decode(item, "key");
            decode(item, "value");
        }
        gateway->body_bytes -= line_bytes;
        memmove(gateway->body, end + 1, gateway->body_bytes);
    }
}

static size_t on_data(char *data, size_t, size_t count, void *context)
{
    struct gateway *gateway = context;
    char *body = realloc(gateway->body, gateway->body_bytes + count + 1);
    if (body == nullptr) errx(1, "out of memory");
    memcpy(body + gateway->body_bytes, data, count);
    gateway->body = body;
    gateway->body_bytes += count;

    if (gateway->events_left == 0 || memchr(data, '\n', count) == nullptr) return count;
    gateway_read_lines(gateway);
    return gateway->events_left > 0 ? count : 0; /* A short count ends the transfer. */
}

/* Sends the request and frees it. */
static CURLcode gateway_send(struct gateway *gateway, const char *path, json_t *request)
{
    char url[TEXT_BYTES_MAX];
    (void)snprintf(url, sizeof url, "%s/v3/%s", gateway->url, path);
    char *text = json_dumps(request, JSON_COMPACT);
    json_decref(request);
    curl_easy_setopt(gateway->curl, CURLOPT_URL, url);
    curl_easy_setopt(gateway->curl, CURLOPT_POSTFIELDS, text);

    gateway->body_bytes = 0;
    CURLcode code = curl_easy_perform(gateway->curl);
    free(text);
    return code;
}

/* Sends the request and frees it. The caller owns the returned response. */
static json_t *gateway_call(struct gateway *gateway, const char *path, json_t *request)
{
    CURLcode code = gateway_send(gateway, path, request);
    if (code != CURLE_OK) errx(1, "%s: %s", path, curl_easy_strerror(code));
    return json_loadb(gateway->body, gateway->body_bytes, 0, nullptr);
}

static void *gateway_create(const char *url)
{
    struct gateway *gateway = malloc(sizeof *gateway);
    if (gateway == nullptr) errx(1, "out of memory");
    *gateway = (struct gateway){.curl = curl_easy_init(), .url = url};
    curl_easy_setopt(gateway->curl, CURLOPT_WRITEFUNCTION, on_data);
    curl_easy_setopt(gateway->curl, CURLOPT_WRITEDATA, gateway);
    curl_easy_setopt(gateway->curl, CURLOPT_FAILONERROR, 1L);
    const char *ca = getenv("TRILITH_CA");
    if (ca != nullptr) curl_easy_setopt(gateway->curl, CURLOPT_CAINFO, ca);
    return gateway;
}

static void gateway_destroy(void *client)
{
    struct gateway *gateway = client;
    curl_easy_cleanup(gateway->curl);
    json_decref(gateway->lease);
    free(gateway->body);
    free(gateway);
}

static size_t gateway_range(struct gateway *gateway, json_t *request)
{
    json_auto_t *response = gateway_call(gateway, "kv/range", request);
    const json_t *items = json_object_get(response, "kvs");
    for (size_t i = 0; i < json_array_size(items); i++) {
        decode(json_array_get(items, i), "key");
        decode(json_array_get(items, i), "value");
    }
    return json_array_size(items);
}

static size_t gateway_get(void *client, const struct task *task)
{
    return gateway_range(client, json_pack("{so}", "key", key_of(task)));
}

static size_t gateway_put(void *client, const struct task *task)
{
    json_t *value = encode(task->value, DRIVER_VALUE_BYTES);
    json_t *request = json_pack("{so so}", "key", key_of(task), "value", value);
    json_auto_t *response = gateway_call(client, "kv/put", request);
    return json_object_get(response, "header") != nullptr;
}

static size_t gateway_scan(void *client, const struct task *task)
{
    return gateway_range(client, range_of(task));
}

static size_t gateway_watch(void *client, const struct task *task)
{
    struct gateway *gateway = client;
    json_t *range = range_of(task);
    json_object_set_new(range, "start_revision", json_integer((json_int_t)task->revision + 1));
    gateway->events_left = task->items_count;
    CURLcode code = gateway_send(gateway, "watch", json_pack("{so}", "create_request", range));
    if (code != CURLE_WRITE_ERROR) errx(1, "watch: %s", curl_easy_strerror(code));
    return task->items_count - gateway->events_left;
}

static size_t gateway_lock(void *client, const struct task *task)
{
    struct gateway *gateway = client;
    if (gateway->lease == nullptr) {
        gateway->lease =
            gateway_call(gateway, "lease/grant", json_pack("{si}", "TTL", LEASE_TTL_S));
    }

    json_t *id = json_object_get(gateway->lease, "ID");
    json_t *request = json_pack("{so sO}", "name", key_of(task), "lease", id);
    json_auto_t *held = gateway_call(gateway, "lock/lock", request);
    request = json_pack("{sO}", "key", json_object_get(held, "key"));
    json_decref(gateway_call(gateway, "lock/unlock", request));
    return 1;
}

const struct client_kind gateway_kind = {
    .create = gateway_create,
    .destroy = gateway_destroy,
    .get = gateway_get,
    .put = gateway_put,
    .scan = gateway_scan,
    .watch = gateway_watch,
    .lock = gateway_lock,
};
