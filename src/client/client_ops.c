/* client_ops.c - the operations of the native API. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client_internal.h"
#include "trilith/base/ascii.h"

#define KV_PREFIX "/v1/kv/"
#define KV_QUERY_PREFIX "/v1/kv/?key="
#define HEADERS_MAX 6u

/* Percent-encodes the bytes into `at`, which must hold three times as many. Returns the end. */
static char *client_escape(char *at, const void *bytes, size_t bytes_count)
{
    return percent_encode(at, bytes_make(bytes, bytes_count), "-_.~/");
}

/* Returns whether proxies and parsers of URLs leave the key unchanged in a path. They may resolve
 * empty segments and dots, decode twice, or refuse control characters and bytes that are not
 * UTF-8. */
static bool is_safe_in_path(const char *key, size_t key_bytes)
{
    for (size_t i = 0, begin = 0; i <= key_bytes; i++) {
        if (i == key_bytes || key[i] == '/') {
            if (i - begin <= 2 && memcmp(key + begin, "..", i - begin) == 0) return false;
            begin = i + 1;
        } else if ((uint8_t)key[i] < ' ' || strchr("#%;?\\\x7f", key[i]) != NULL) {
            return false;
        }
    }
    json_t *text = json_stringn(key, key_bytes);
    bool is_utf8 = text != NULL;
    json_decref(text);
    return is_utf8;
}

char *client_kv_path(const void *key, size_t key_bytes, const char *suffix)
{
    char *path = malloc(sizeof KV_QUERY_PREFIX + key_bytes * 3 + strlen(suffix));
    if (path == NULL) {
        return NULL;
    }
    bool is_in_path = is_safe_in_path(key, key_bytes);
    char *at =
        client_escape(stpcpy(path, is_in_path ? KV_PREFIX : KV_QUERY_PREFIX), key, key_bytes);
    memcpy(at, suffix, strlen(suffix) + 1);
    if (!is_in_path && *at == '?') *at = '&';
    return path;
}

/* Returns whether the headers ask for a local read, which must be served by the endpoint's own
 * replica and so is not sent to the leader. */
static bool is_local_read(const struct trilith_header *headers)
{
    for (; headers->name != NULL; headers++) {
        if (strcmp(headers->name, "Trilith-Consistency") != 0) continue;
        return strcmp(headers->value, "local") == 0;
    }
    return false;
}

/* Sends a request for a key. */
static enum trilith_status kv_request(struct trilith_client *client, const char *method,
                                      const void *key, size_t key_bytes, const char *suffix,
                                      const void *body, size_t body_bytes,
                                      const struct trilith_header *headers, bool is_write,
                                      struct trilith_response *out_response)
{
    *out_response = (struct trilith_response){};
    if (key_bytes == 0) {
        (void)snprintf(out_response->message, sizeof out_response->message, "the key is empty");
        return TRILITH_USAGE;
    }
    char *path = client_kv_path(key, key_bytes, suffix);
    if (path == NULL) {
        (void)snprintf(out_response->message, sizeof out_response->message, "out of memory");
        return TRILITH_ERROR;
    }
    uint32_t tablet = is_local_read(headers) ? 0 : client_tablet_of_key(key, key_bytes);
    enum trilith_status status = client_request_routed(client, tablet, method, path, body,
                                                       body_bytes, headers, is_write, out_response);
    free(path);

    /* A failed condition has an ETag unless the key is absent. */
    bool is_absent =
        (status == TRILITH_NOT_FOUND && strcmp(out_response->code, "not_found") == 0) ||
        (status == TRILITH_CONDITION_FAILED && out_response->revision == 0) ||
        (status == TRILITH_OK && strcmp(method, "DELETE") == 0);
    if (is_absent) out_response->revision = TRILITH_REVISION_ABSENT;
    return status;
}

/* Converts the write options to HTTP headers. `text` is the buffer for the If-Match value. */
static void option_headers(const struct trilith_write_options *options,
                           struct trilith_header out_headers[HEADERS_MAX], char text[32])
{
    size_t count = 0;
    if (options != NULL && options->content_type != NULL) {
        out_headers[count++] = (struct trilith_header){"Content-Type", options->content_type};
    }
    if (options != NULL && options->idempotency_key != NULL) {
        out_headers[count++] = (struct trilith_header){"Idempotency-Key", options->idempotency_key};
    }
    bool matches_absent = options != NULL && options->if_match == TRILITH_REVISION_ABSENT;
    if (options != NULL && options->if_match != 0 && !matches_absent) {
        (void)snprintf(text, 32, "\"%llu\"", (unsigned long long)options->if_match);
        out_headers[count++] = (struct trilith_header){"If-Match", text};
    }
    if (matches_absent || (options != NULL && options->if_absent)) {
        out_headers[count++] = (struct trilith_header){"If-None-Match", "*"};
    }
    if (options != NULL && options->if_exists) {
        out_headers[count++] = (struct trilith_header){"If-Match", "*"};
    }
    out_headers[count] = (struct trilith_header){NULL, NULL};
}

enum trilith_status trilith_get(struct trilith_client *client, const void *key, size_t key_bytes,
                                const char *consistency, struct trilith_response *out_response)
{
    const struct trilith_header headers[] = {
        {consistency != NULL ? "Trilith-Consistency" : NULL, consistency}, {NULL, NULL}};
    return kv_request(client, "GET", key, key_bytes, "", NULL, 0, headers, false, out_response);
}

enum trilith_status trilith_get_at(struct trilith_client *client, const void *key, size_t key_bytes,
                                   const char *position, struct trilith_response *out_response)
{
    if (strlen(position) >= TRILITH_POSITION_BYTES) {
        return client_fail(out_response, TRILITH_USAGE, "the position is too long");
    }
    char suffix[sizeof "?at=" + 3 * TRILITH_POSITION_BYTES] = "?at=";
    *client_escape(suffix + strlen(suffix), position, strlen(position)) = '\0';
    const struct trilith_header headers[] = {{NULL, NULL}};
    return kv_request(client, "GET", key, key_bytes, suffix, NULL, 0, headers, false, out_response);
}

enum trilith_status trilith_checkpoint(struct trilith_client *client,
                                       char out_position[TRILITH_POSITION_BYTES],
                                       struct trilith_response *out_response)
{
    /* Nodes of the previous release tie their positions only on request. */
    const struct trilith_header headers[] = {{"Trilith-Tie-Positions", "true"}, {NULL, NULL}};
    /* A checkpoint changes no key, so it is repeated like a read. */
    enum trilith_status status =
        trilith_request(client, "POST", "/v1/checkpoints", "", 0, headers, false, out_response);
    if (status != TRILITH_OK) return status;

    json_t *root = json_loadb((const char *)out_response->body, out_response->body_bytes, 0, NULL);
    const char *position = json_string_value(json_object_get(root, "position"));
    if (position != NULL && strlen(position) < TRILITH_POSITION_BYTES) {
        memcpy(out_position, position, strlen(position) + 1);
    } else {
        (void)snprintf(out_response->message, sizeof out_response->message,
                       "the response names no position");
        status = TRILITH_ERROR;
    }
    json_decref(root);
    return status;
}

/* Sends a write of one key. `op` is the start of the URL's query, such as "?op=append", or "". */
static enum trilith_status kv_write(struct trilith_client *client, const char *method,
                                    const void *key, size_t key_bytes, const char *op,
                                    const void *body, size_t body_bytes,
                                    const struct trilith_write_options *options,
                                    struct trilith_response *out_response)
{
    struct trilith_header headers[HEADERS_MAX];
    char text[32];
    option_headers(options, headers, text);

    uint64_t ttl_s = options != NULL ? options->ttl_s : 0;
    uint64_t lease = options != NULL ? options->lease : 0;
    if (ttl_s != 0 && lease != 0) {
        return client_fail(out_response, TRILITH_USAGE, "a key has a TTL or a lease, not both");
    }
    bool keeps_expiry = options != NULL && options->keeps_expiry;
    if (keeps_expiry && (strcmp(method, "PUT") != 0 || ttl_s != 0 || lease != 0)) {
        return client_fail(out_response, TRILITH_USAGE,
                           "only a put without a TTL or a lease can have keeps_expiry");
    }

    char suffix[128];
    if (ttl_s == 0 && lease == 0) {
        (void)snprintf(suffix, sizeof suffix, "%s", keeps_expiry ? "?keep_expiry=1" : op);
    } else {
        (void)snprintf(suffix, sizeof suffix, "%s%c%s=%llu", op, op[0] != '\0' ? '&' : '?',
                       lease != 0 ? "lease" : "ttl",
                       (unsigned long long)(lease != 0 ? lease : ttl_s));
    }
    return kv_request(client, method, key, key_bytes, suffix, body, body_bytes, headers, true,
                      out_response);
}

enum trilith_status trilith_put(struct trilith_client *client, const void *key, size_t key_bytes,
                                const void *value, size_t value_bytes,
                                const struct trilith_write_options *options,
                                struct trilith_response *out_response)
{
    return kv_write(client, "PUT", key, key_bytes, "", value, value_bytes, options, out_response);
}

enum trilith_status trilith_append(struct trilith_client *client, const void *key, size_t key_bytes,
                                   const void *value, size_t value_bytes,
                                   const struct trilith_write_options *options,
                                   struct trilith_response *out_response)
{
    return kv_write(client, "POST", key, key_bytes, "?op=append", value, value_bytes, options,
                    out_response);
}

enum trilith_status trilith_incr(struct trilith_client *client, const void *key, size_t key_bytes,
                                 int64_t by, const struct trilith_write_options *options,
                                 struct trilith_response *out_response)
{
    char op[64];
    (void)snprintf(op, sizeof op, "?op=incr&by=%lld", (long long)by);
    return kv_write(client, "POST", key, key_bytes, op, "", 0, options, out_response);
}

enum trilith_status trilith_delete(struct trilith_client *client, const void *key, size_t key_bytes,
                                   const struct trilith_write_options *options,
                                   struct trilith_response *out_response)
{
    return kv_write(client, "DELETE", key, key_bytes, "", NULL, 0, options, out_response);
}

enum trilith_status trilith_touch(struct trilith_client *client, const void *key, size_t key_bytes,
                                  const struct trilith_write_options *options,
                                  struct trilith_response *out_response)
{
    return kv_write(client, "POST", key, key_bytes, "?op=touch", "", 0, options, out_response);
}

/* ---- scans ---- */

#define SCAN_PREFIX "/v1/kv?"
#define SCAN_FIXED_BYTES 176u /* space for everything in a scan's URL except the keys */

static char *add_text(char *at, const char *text)
{
    size_t count = strlen(text);
    memcpy(at, text, count);
    return at + count;
}

static char *add_key(char *at, const char *name, const void *key, size_t key_bytes)
{
    return key != NULL ? client_escape(add_text(at, name), key, key_bytes) : at;
}

char *client_scan_path(const struct trilith_scan_options *options, const void *delimiter,
                       size_t delimiter_bytes)
{
    size_t keys_bytes =
        options->prefix_bytes + options->start_bytes + options->end_bytes + options->after_bytes;
    size_t at_bytes = options->at != NULL ? strlen(options->at) : 0;
    char *path = malloc(SCAN_FIXED_BYTES + (keys_bytes + delimiter_bytes + at_bytes) * 3);
    if (path == NULL) {
        return NULL;
    }

    char *at = add_text(path, SCAN_PREFIX);
    if (options->limit > 0) {
        char limit[32];
        (void)snprintf(limit, sizeof limit, "limit=%u", (unsigned)options->limit);
        at = add_text(at, limit);
    }

    at = add_key(at, "&prefix=", options->prefix, options->prefix_bytes);
    at = add_key(at, "&start=", options->start, options->start_bytes);
    at = add_key(at, "&end=", options->end, options->end_bytes);
    at = add_key(at, "&after=", options->after, options->after_bytes);
    at = add_key(at, "&delimiter=", delimiter, delimiter_bytes);
    at = add_key(at, "&at=", options->at, at_bytes);

    if (options->reverse) at = add_text(at, "&reverse=1");
    if (options->keys_only) at = add_text(at, "&keys_only=1");
    if (options->count_only) at = add_text(at, "&count_only=1");
    if (options->has_content_types) at = add_text(at, "&content_types=1");
    if (options->group > 0) {
        char group[32];
        (void)snprintf(group, sizeof group, "&group=%u", (unsigned)options->group);
        at = add_text(at, group);
    }
    *at = '\0';
    return path;
}

/* ---- ranges ---- */

static size_t range_bytes(const struct trilith_range *range)
{
    return range->prefix_bytes + range->start_bytes + range->end_bytes;
}

static char *add_range(char *at, const struct trilith_range *range)
{
    if (range->prefix_bytes > 0) at = add_key(at, "&prefix=", range->prefix, range->prefix_bytes);
    if (range->start_bytes > 0) at = add_key(at, "&start=", range->start, range->start_bytes);
    if (range->end_bytes > 0) at = add_key(at, "&end=", range->end, range->end_bytes);
    return at;
}

char *client_watch_path(const struct trilith_watch_options *options, const char *since)
{
    size_t texts_bytes = options->key_bytes + range_bytes(&options->range) + strlen(since);
    char *path = malloc(SCAN_FIXED_BYTES + texts_bytes * 3);
    if (path == NULL) return NULL;
    char *at = add_key(add_text(path, "/v1/watch?"), "key=", options->key, options->key_bytes);
    at = add_range(at, &options->range);
    if (options->has_previous) at = add_text(at, "&previous=1");
    if (options->keys_only) at = add_text(at, "&keys_only=1");
    if (since[0] != '\0') at = add_key(at, "&since=", since, strlen(since));
    *at = '\0';
    return path;
}

/* Sends a write that has no body and uses only the idempotency key of the options. */
static enum trilith_status write_plain(struct trilith_client *client, const char *method,
                                       const char *path,
                                       const struct trilith_write_options *options,
                                       uint32_t idle_s_min, struct trilith_response *out_response)
{
    const char *key = options != NULL ? options->idempotency_key : NULL;
    const struct trilith_header headers[] = {{key != NULL ? "Idempotency-Key" : NULL, key},
                                             {NULL, NULL}};
    const char *body = strcmp(method, "POST") == 0 ? "" : NULL;
    return client_request(client, method, path, body, 0, headers, true, idle_s_min, out_response);
}

static bool has_empty_bound(const struct trilith_range *range)
{
    return (range->prefix != NULL && range->prefix_bytes == 0) ||
           (range->start != NULL && range->start_bytes == 0) ||
           (range->end != NULL && range->end_bytes == 0);
}

enum trilith_status trilith_delete_range(struct trilith_client *client,
                                         const struct trilith_range *range,
                                         const struct trilith_write_options *options,
                                         struct trilith_response *out_response)
{
    if (range != NULL && range_bytes(range) == 0) {
        return client_fail(out_response, TRILITH_USAGE, "the range has no bound");
    }
    if (range != NULL && has_empty_bound(range)) {
        return client_fail(out_response, TRILITH_USAGE, "a prefix, start or end must not be empty");
    }
    char *path = malloc(SCAN_FIXED_BYTES + (range != NULL ? range_bytes(range) * 3 : 0));
    if (path == NULL) return client_fail(out_response, TRILITH_ERROR, "out of memory");
    char *at = add_text(path, SCAN_PREFIX);
    at = range != NULL ? add_range(at, range) : add_text(at, "all=1");
    *at = '\0';
    enum trilith_status status =
        write_plain(client, "DELETE", path, options, CLIENT_COUNT_IDLE_S_MIN, out_response);
    free(path);
    return status;
}

/* ---- lasting versions ---- */

/* Reads the index of a key. `suffix` is empty, or has further parameters after an ampersand. */
static enum trilith_status read_versions(struct trilith_client *client, const void *key,
                                         size_t key_bytes, const char *suffix,
                                         struct trilith_response *out_response)
{
    if (key_bytes == 0) return client_fail(out_response, TRILITH_USAGE, "the key is empty");
    char *path = malloc(SCAN_FIXED_BYTES + key_bytes * 3);
    if (path == NULL) return client_fail(out_response, TRILITH_ERROR, "out of memory");
    *add_text(add_key(path, "/v1/versions?key=", key, key_bytes), suffix) = '\0';

    enum trilith_status status =
        client_request_routed(client, client_tablet_of_key(key, key_bytes), "GET", path, NULL, 0,
                              NULL, false, out_response);
    free(path);
    return status;
}

enum trilith_status trilith_versions(struct trilith_client *client, const void *key,
                                     size_t key_bytes, struct trilith_response *out_response)
{
    return read_versions(client, key, key_bytes, "", out_response);
}

enum trilith_status trilith_get_version(struct trilith_client *client, const void *key,
                                        size_t key_bytes, uint64_t revision,
                                        struct trilith_response *out_response)
{
    char suffix[32];
    (void)snprintf(suffix, sizeof suffix, "&revision=%llu", (unsigned long long)revision);
    return read_versions(client, key, key_bytes, suffix, out_response);
}

enum trilith_status trilith_versions_scan(struct trilith_client *client,
                                          const struct trilith_range *range, const void *after,
                                          size_t after_bytes, uint32_t limit,
                                          struct trilith_response *out_response)
{
    char *path = malloc(SCAN_FIXED_BYTES + (range_bytes(range) + after_bytes) * 3);
    if (path == NULL) return client_fail(out_response, TRILITH_ERROR, "out of memory");
    char *at = path + snprintf(path, SCAN_FIXED_BYTES, "/v1/versions?limit=%u",
                               limit > 0 ? (unsigned)limit : 100u);
    *add_key(add_range(at, range), "&after=", after, after_bytes) = '\0';

    enum trilith_status status =
        trilith_request(client, "GET", path, NULL, 0, NULL, false, out_response);
    free(path);
    return status;
}

/* ---- leases ---- */

#define LEASE_PATH_BYTES 64u

static void make_lease_path(uint64_t lease, char out_path[LEASE_PATH_BYTES])
{
    (void)snprintf(out_path, LEASE_PATH_BYTES, "/v1/leases/%llu", (unsigned long long)lease);
}

static enum trilith_status parse_lease(enum trilith_status status,
                                       struct trilith_response *response)
{
    if (status != TRILITH_OK) return status;
    json_t *root =
        json_loadb((const char *)response->body, response->body_bytes, JSON_ALLOW_NUL, NULL);
    const char *id = json_string_value(json_object_get(root, "lease"));
    response->lease = id != NULL ? strtoull(id, NULL, 10) : 0;
    response->ttl_s = (uint32_t)json_integer_value(json_object_get(root, "ttl"));
    json_decref(root);
    if (response->lease != 0) return TRILITH_OK;
    (void)snprintf(response->message, sizeof response->message, "the response names no lease");
    return TRILITH_ERROR;
}

enum trilith_status trilith_lease_grant(struct trilith_client *client, uint32_t ttl_s,
                                        const struct trilith_write_options *options,
                                        struct trilith_response *out_response)
{
    return trilith_lease_grant_tagged(client, ttl_s, NULL, 0, options, out_response);
}

enum trilith_status trilith_lease_grant_tagged(struct trilith_client *client, uint32_t ttl_s,
                                               const void *tag, size_t tag_bytes,
                                               const struct trilith_write_options *options,
                                               struct trilith_response *out_response)
{
    char *path = malloc(LEASE_PATH_BYTES + tag_bytes * 3);
    if (path == NULL) return client_fail(out_response, TRILITH_ERROR, "out of memory");
    (void)snprintf(path, LEASE_PATH_BYTES, "/v1/leases?ttl=%u", (unsigned)ttl_s);
    *add_key(path + strlen(path), "&tag=", tag, tag_bytes) = '\0';
    enum trilith_status status =
        write_plain(client, "POST", path, options, CLIENT_IDLE_S_MIN, out_response);
    free(path);
    return parse_lease(status, out_response);
}

enum trilith_status trilith_lease_renew(struct trilith_client *client, uint64_t lease,
                                        uint32_t ttl_s, struct trilith_response *out_response)
{
    char path[LEASE_PATH_BYTES];
    make_lease_path(lease, path);
    return parse_lease(client_renew(client, path, NULL, ttl_s, out_response), out_response);
}

enum trilith_status trilith_lease_get(struct trilith_client *client, uint64_t lease,
                                      const void *after, size_t after_bytes,
                                      struct trilith_response *out_response)
{
    char *path = malloc(LEASE_PATH_BYTES + after_bytes * 3);
    if (path == NULL) return client_fail(out_response, TRILITH_ERROR, "out of memory");
    make_lease_path(lease, path);
    *add_key(path + strlen(path), "?after=", after, after_bytes) = '\0';
    enum trilith_status status =
        trilith_request(client, "GET", path, NULL, 0, NULL, false, out_response);
    free(path);
    return parse_lease(status, out_response);
}

enum trilith_status trilith_lease_revoke(struct trilith_client *client, uint64_t lease,
                                         const struct trilith_write_options *options,
                                         struct trilith_response *out_response)
{
    char path[LEASE_PATH_BYTES];
    make_lease_path(lease, path);
    return parse_lease(
        write_plain(client, "DELETE", path, options, CLIENT_IDLE_S_MIN, out_response),
        out_response);
}
