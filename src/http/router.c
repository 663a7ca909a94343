/* router.c - passes each request to its family.
 *
 * It uses the original path, because h2o's normalised path would remove `//`, `.` and `..` from
 * keys.
 */

#include "http_internal.h"

static enum http_method method_of(h2o_iovec_t method)
{
    static const char *const names[] = {
        [METHOD_GET] = "GET",   [METHOD_HEAD] = "HEAD",     [METHOD_PUT] = "PUT",
        [METHOD_POST] = "POST", [METHOD_DELETE] = "DELETE",
    };
    for (size_t i = 0; i < TL_COUNT_OF(names); i++) {
        if (text_is(bytes_make(method.base, method.len), names[i])) return (enum http_method)i;
    }
    return METHOD_OTHER;
}

/* GET http://host:port/path is as good a request line as GET /path (RFC 9112 3.2.2). */
static struct bytes origin_form(h2o_iovec_t target)
{
    struct bytes path = bytes_make(target.base, target.len);
    if (path.count == 0 || path.data[0] == '/') return path;
    size_t scheme_end = h2o_strstr(target.base, target.len, H2O_STRLIT("://"));
    if (scheme_end == SIZE_MAX) return path;
    size_t begin = scheme_end + 3;
    while (begin < path.count && path.data[begin] != '/') begin++;
    return bytes_make(path.data + begin, path.count - begin);
}

static void split_target(struct exchange *exchange, struct bytes target)
{
    const uint8_t *mark = target.count > 0 ? memchr(target.data, '?', target.count) : NULL;
    exchange->path = target;
    if (mark == NULL) return;
    exchange->path.count = (size_t)(mark - target.data);
    exchange->query = bytes_make(mark + 1, target.count - exchange->path.count - 1);
}

struct route {
    const char *path;
    bool is_prefix; /* anything may follow, a key say */
    enum http_family family;
    void (*serve)(struct exchange *exchange);
};

static const struct route routes[] = {
    {"/v1/kv", false, FAMILY_SCAN, scan_serve},
    {"/v1/kv/", true, FAMILY_KV, kv_serve},
    {"/v1/txn", false, FAMILY_TXN, txn_serve},
    {"/keys/", true, FAMILY_KEYS, keys_serve},
    {"/key-value-store-shard/", true, FAMILY_KEY_VALUE_STORE, key_value_store_shard_serve},
    {"/key-value-store-view", false, FAMILY_KEY_VALUE_STORE, key_value_store_view_serve},
    {"/key-value-store", true, FAMILY_KEY_VALUE_STORE, key_value_store_serve},
    {"/kvs", false, FAMILY_KVS, kvs_serve},
    {"/kvs/", true, FAMILY_KVS, kvs_partition_serve},
    {"/v1/status", false, FAMILY_STATUS, status_serve},
    {"/v1/cluster", false, FAMILY_CLUSTER, cluster_serve},
    {"/v1/cluster/leader", false, FAMILY_CLUSTER, leader_serve},
    {"/v1/cluster/members", false, FAMILY_CLUSTER, members_serve},
    {"/v1/cluster/members/", true, FAMILY_CLUSTER, member_serve},
    {"/v1/cluster/reshard", false, FAMILY_CLUSTER, reshard_serve},
    {"/v1/log", false, FAMILY_LOG, log_serve},
    {"/v1/log/verify", false, FAMILY_LOG, log_verify_serve},
    {FAULTS_PREFIX, true, FAMILY_FAULTS, faults_serve},
    {DEBUG_PREFIX, true, FAMILY_FAULTS, debug_serve},
    {"/admin/status", false, FAMILY_STATUS, admin_serve},
    {"/metrics", false, FAMILY_METRICS, metrics_serve},
    {"/livez", false, FAMILY_HEALTH, livez_serve},
    {"/readyz", false, FAMILY_HEALTH, readyz_serve},
    {UI_PREFIX, true, FAMILY_UI, ui_serve},
    {"/ui", false, FAMILY_UI, ui_enter},
    {"/", false, FAMILY_OTHER, root_serve},
};

static const struct route *route_of(struct bytes path)
{
    for (size_t i = 0; i < TL_COUNT_OF(routes); i++) {
        size_t count = strlen(routes[i].path);
        bool is_right_length = routes[i].is_prefix ? path.count >= count : path.count == count;
        if (is_right_length && memcmp(path.data, routes[i].path, count) == 0) return &routes[i];
    }
    return NULL;
}

/* Of the body of a request. */
static size_t body_bytes_max(const struct http_server *server, enum http_family family)
{
    switch (family) {
    case FAMILY_KV:
    case FAMILY_TXN:
    case FAMILY_KEYS:
    case FAMILY_KEY_VALUE_STORE:
        return server->body_bytes_max;
    case FAMILY_KVS:
        return KVS_BODY_BYTES_MAX;
    default:
        return HTTP_BODY_OVERHEAD_BYTES;
    }
}

/* Takes the beginning of `rest` up to `end`, and that too. Empty: it is not there. */
static struct bytes take_until(struct bytes *rest, char end)
{
    const uint8_t *found = rest->count > 0 ? memchr(rest->data, end, rest->count) : NULL;
    if (found == NULL) return bytes_make(NULL, 0);
    struct bytes text = bytes_make(rest->data, (size_t)(found - rest->data));
    *rest = bytes_skip(*rest, text.count + 1);
    return text;
}

size_t router_body_bytes_max(const struct http_server *server, struct bytes received)
{
    struct exchange exchange = {.magic = EXCHANGE_MAGIC};
    struct bytes rest = bytes_make(received.data, TL_MIN(received.count, HEAD_BYTES_MAX));
    (void)take_until(&rest, ' ');
    struct bytes target = take_until(&rest, ' ');
    split_target(&exchange, origin_form(h2o_iovec_init(target.data, target.count)));
    const struct route *route = route_of(exchange.path);
    return body_bytes_max(server, route != NULL ? route->family : FAMILY_OTHER);
}

int router_check_head(h2o_handler_t *handler, h2o_req_t *req)
{
    struct connection *connection = http_connection_of_request(req);
    if (http_connection_is_lost(connection)) { /* and so are the requests that it has sent ahead */
        connection->server->counters.abandoned_count++;
        h2o_send_error_503(req, "Service Unavailable", "", H2O_SEND_ERROR_HTTP1_CLOSE_CONNECTION);
        return 0;
    }
    const struct failure *failure = http_connection_check(connection);
    if (failure == NULL) return -1; /* the next handler's */
    struct exchange *exchange =
        exchange_create(TL_CONTAINER_OF(handler, struct router_handler, super)->server, req);
    exchange->method = method_of(req->method);
    exchange->family = FAMILY_OTHER;
    req->http1_is_persistent = 0; /* where the next request begins is not certain */
    respond_failure(exchange, failure);
    return 0;
}

int router_on_request(h2o_handler_t *handler, h2o_req_t *req)
{
    struct http_server *server = TL_CONTAINER_OF(handler, struct router_handler, super)->server;
    TL_ASSERT(server->magic == HTTP_SERVER_MAGIC);
    struct exchange *exchange = exchange_create(server, req);
    exchange->method = method_of(req->method);
    split_target(exchange, origin_form(req->path));
    const struct route *route = route_of(exchange->path);
    exchange->family = route != NULL ? route->family : FAMILY_OTHER;
    if (route == NULL) {
        respond_refusal(exchange, REFUSAL_ROUTE);
    } else if (exchange_body(exchange).count > body_bytes_max(server, route->family)) {
        respond_refusal(exchange, REFUSAL_BODY_LARGE);
    } else if (route->family == FAMILY_KEY_VALUE_STORE || route->family == FAMILY_KVS) {
        /* Scripts for these families start the nodes and send requests without a probe. */
        exchange_await_cluster(exchange, route->serve);
    } else {
        route->serve(exchange);
    }
    return 0;
}
