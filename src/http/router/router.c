/* router.c - passes each request to its handler.
 *
 * The path is not normalized, because `//`, `.` and `..` may be parts of a key.
 */

#include "router.h"

/* Removes the scheme and host from a target such as http://host:port/path (RFC 9112 3.2.2). */
static struct bytes origin_form(struct bytes target)
{
    if (target.count == 0 || target.data[0] == '/') return target;
    const uint8_t *scheme_end = memmem(target.data, target.count, "://", 3);
    if (scheme_end == NULL) return target;
    size_t begin = (size_t)(scheme_end - target.data) + 3;
    while (begin < target.count && target.data[begin] != '/') begin++;
    return bytes_skip(target, begin);
}

static void split_target(struct bytes target, struct bytes *out_path, struct bytes *out_query)
{
    target = origin_form(target);
    const uint8_t *mark = target.count > 0 ? memchr(target.data, '?', target.count) : NULL;
    *out_path = target;
    *out_query = bytes_make(NULL, 0);
    if (mark == NULL) return;
    out_path->count = (size_t)(mark - target.data);
    *out_query = bytes_skip(target, out_path->count + 1);
}

struct route {
    const char *path;
    bool is_prefix; /* anything may follow the path, such as a key */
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
    {"/v1/cluster/upgrade", false, FAMILY_CLUSTER, upgrade_serve},
    {"/v1/scrub", false, FAMILY_CLUSTER, scrub_serve},
    {"/v1/defrag", false, FAMILY_CLUSTER, defrag_serve},
    {"/v1/snapshots", false, FAMILY_BACKUP, snapshots_serve},
    {SNAPSHOTS_PREFIX, true, FAMILY_BACKUP, snapshot_serve},
    {"/v1/restore/begin", false, FAMILY_RESTORE, restore_begin_serve},
    {"/v1/restore/rows", false, FAMILY_RESTORE, restore_rows_serve},
    {"/v1/restore/seal", false, FAMILY_RESTORE, restore_seal_serve},
    {"/v1/restore/end", false, FAMILY_RESTORE, restore_end_serve},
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
    case FAMILY_RESTORE:
        return SNAPSHOT_ITEM_BYTES_MAX;
    default:
        return HTTP_BODY_OVERHEAD_BYTES;
    }
}

static bool uses_keys(enum http_family family)
{
    return family == FAMILY_KV || family == FAMILY_SCAN || family == FAMILY_TXN ||
           family == FAMILY_KEYS || family == FAMILY_KEY_VALUE_STORE || family == FAMILY_KVS;
}

size_t router_body_bytes_max(const struct http_server *server, struct bytes target)
{
    struct bytes path;
    struct bytes query;
    split_target(target, &path, &query);
    const struct route *route = route_of(path);
    return body_bytes_max(server, route != NULL ? route->family : FAMILY_OTHER);
}

void router_serve(struct exchange *exchange)
{
    const struct http_server *server = exchange->server;
    split_target(exchange->request.target, &exchange->path, &exchange->query);
    const struct route *route = route_of(exchange->path);
    if (route != NULL) exchange->family = route->family;
    if (route == NULL) {
        respond_refusal(exchange, REFUSAL_ROUTE);
    } else if (exchange->request.body.count > body_bytes_max(server, route->family)) {
        respond_refusal(exchange, REFUSAL_BODY_LARGE);
    } else if (uses_keys(route->family) && node_is_restoring(server->node)) {
        respond_refusal(exchange, REFUSAL_RESTORING);
    } else if (route->family == FAMILY_KEY_VALUE_STORE || route->family == FAMILY_KVS) {
        /* Scripts for these families start the nodes and send requests without a probe. */
        exchange_await_cluster(exchange, route->serve);
    } else {
        route->serve(exchange);
    }
}
