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

/* The credentials that a route requires. NEED_TOKEN and NEED_NONE apply only to GET and HEAD; other
 * methods, and paths without a route, need the admin right. */
enum need {
    NEED_ADMIN,
    NEED_BACKUP,        /* the right backup or admin */
    NEED_KEYS,          /* any token; rights to keys are checked after the keys are decoded */
    NEED_KEYS_OR_ADMIN, /* NEED_ADMIN for PUT and DELETE, and otherwise NEED_KEYS */
    NEED_TOKEN,
    NEED_NONE,
};

struct route {
    const char *path;
    bool is_prefix; /* true if more may follow the path, such as a key */
    enum http_family family;
    enum need need;
    void (*serve)(struct exchange *exchange);
};

static const struct route routes[] = {
    {"/v1/kv", false, FAMILY_SCAN, NEED_KEYS, scan_serve},
    {"/v1/kv/", true, FAMILY_KV, NEED_KEYS, kv_serve},
    {"/v1/txn", false, FAMILY_TXN, NEED_KEYS, txn_serve},
    {"/v1/watch", false, FAMILY_WATCH, NEED_KEYS, watch_serve},
    {"/v1/checkpoints", false, FAMILY_CHECKPOINTS, NEED_KEYS, checkpoint_serve},
    {"/v1/leases", false, FAMILY_LEASES, NEED_KEYS, leases_serve},
    {LEASES_PREFIX, true, FAMILY_LEASES, NEED_KEYS, lease_serve},
    {"/v1/version-rules", false, FAMILY_VERSIONS, NEED_KEYS_OR_ADMIN, version_rules_serve},
    {"/v1/versions", false, FAMILY_VERSIONS, NEED_KEYS_OR_ADMIN, versions_serve},
    {VERSIONS_PREFIX, true, FAMILY_VERSIONS, NEED_KEYS_OR_ADMIN, versions_key_serve},
    {"/v1/hosts", false, FAMILY_SCAN, NEED_KEYS, hosts_serve},
    {"/v3/", true, FAMILY_ETCD, NEED_KEYS, etcd_serve},
    {"/v3beta/", true, FAMILY_ETCD, NEED_KEYS, etcd_serve},
    {"/v3alpha/", true, FAMILY_ETCD, NEED_KEYS, etcd_serve},
    {"/keys/", true, FAMILY_KEYS, NEED_KEYS, keys_serve},
    {"/key-value-store-shard/", true, FAMILY_KEY_VALUE_STORE, NEED_TOKEN,
     key_value_store_shard_serve},
    {"/key-value-store-view", false, FAMILY_KEY_VALUE_STORE, NEED_TOKEN,
     key_value_store_view_serve},
    {"/key-value-store", true, FAMILY_KEY_VALUE_STORE, NEED_KEYS, key_value_store_serve},
    {"/kvs", false, FAMILY_KVS, NEED_KEYS, kvs_serve},
    {"/kvs/", true, FAMILY_KVS, NEED_TOKEN, kvs_partition_serve},
    {"/v1/status", false, FAMILY_STATUS, NEED_TOKEN, status_serve},
    {"/v1/overview", false, FAMILY_STATUS, NEED_TOKEN, overview_serve},
    {"/v1/overview/history", false, FAMILY_STATUS, NEED_TOKEN, overview_history_serve},
    {"/v1/events", false, FAMILY_STATUS, NEED_TOKEN, events_serve},
    {"/v1/tablets", false, FAMILY_CLUSTER, NEED_TOKEN, tablets_serve},
    {"/v1/cluster", false, FAMILY_CLUSTER, NEED_TOKEN, cluster_serve},
    {"/v1/cluster/leader", false, FAMILY_CLUSTER, NEED_ADMIN, leader_serve},
    {"/v1/cluster/members", false, FAMILY_CLUSTER, NEED_ADMIN, members_serve},
    {"/v1/cluster/members/", true, FAMILY_CLUSTER, NEED_ADMIN, member_serve},
    {"/v1/cluster/drains/", true, FAMILY_CLUSTER, NEED_ADMIN, drain_serve},
    {"/v1/cluster/reshard", false, FAMILY_CLUSTER, NEED_ADMIN, reshard_serve},
    {"/v1/cluster/pause-replacement", false, FAMILY_CLUSTER, NEED_ADMIN, pause_replacement_serve},
    {"/v1/cluster/read-only", false, FAMILY_CLUSTER, NEED_ADMIN, read_only_serve},
    {"/v1/cluster/upgrade", false, FAMILY_CLUSTER, NEED_ADMIN, upgrade_serve},
    {"/v1/scrub", false, FAMILY_CLUSTER, NEED_ADMIN, scrub_serve},
    {"/v1/defrag", false, FAMILY_CLUSTER, NEED_ADMIN, defrag_serve},
    {"/v1/snapshots", false, FAMILY_BACKUP, NEED_BACKUP, snapshots_serve},
    {SNAPSHOTS_PREFIX, true, FAMILY_BACKUP, NEED_BACKUP, snapshot_serve},
    {"/v1/schedule/claim", false, FAMILY_BACKUP, NEED_BACKUP, schedule_claim_serve},
    {"/v1/schedule/release", false, FAMILY_BACKUP, NEED_BACKUP, schedule_release_serve},
    {"/v1/schedule/record", false, FAMILY_BACKUP, NEED_BACKUP, schedule_record_serve},
    {"/v1/schedule/archived", false, FAMILY_BACKUP, NEED_BACKUP, schedule_archived_serve},
    {"/v1/schedule/forget", false, FAMILY_BACKUP, NEED_BACKUP, schedule_forget_serve},
    {"/v1/restore/begin", false, FAMILY_RESTORE, NEED_ADMIN, restore_begin_serve},
    {"/v1/restore/rows", false, FAMILY_RESTORE, NEED_ADMIN, restore_rows_serve},
    {"/v1/restore/seal", false, FAMILY_RESTORE, NEED_ADMIN, restore_seal_serve},
    {"/v1/restore/token", false, FAMILY_RESTORE, NEED_ADMIN, restore_token_serve},
    {"/v1/restore/end", false, FAMILY_RESTORE, NEED_ADMIN, restore_end_serve},
    {"/v1/tokens", false, FAMILY_TOKENS, NEED_ADMIN, tokens_serve},
    {TOKENS_PREFIX, true, FAMILY_TOKENS, NEED_ADMIN, token_serve},
    {BLOCKED_NAMES_PREFIX, true, FAMILY_TOKENS, NEED_ADMIN, blocked_name_serve},
    {"/v1/log", false, FAMILY_LOG, NEED_ADMIN, log_serve},
    {"/v1/log/raw", false, FAMILY_LOG, NEED_BACKUP, log_raw_serve},
    {"/v1/log/verify", false, FAMILY_LOG, NEED_ADMIN, log_verify_serve},
    {FAULTS_PREFIX, true, FAMILY_FAULTS, NEED_ADMIN, faults_serve},
    {DEBUG_PREFIX, true, FAMILY_FAULTS, NEED_ADMIN, debug_serve},
    {"/admin/status", false, FAMILY_STATUS, NEED_TOKEN, admin_serve},
    {"/metrics", false, FAMILY_METRICS, NEED_TOKEN, metrics_serve},
    {"/livez", false, FAMILY_HEALTH, NEED_NONE, livez_serve},
    {"/readyz", false, FAMILY_HEALTH, NEED_NONE, readyz_serve},
    {"/health", false, FAMILY_HEALTH, NEED_NONE, etcd_health_serve},
    {"/version", false, FAMILY_OTHER, NEED_NONE, etcd_version_serve},
    {UI_PREFIX, true, FAMILY_UI, NEED_NONE, ui_serve},
    {"/ui", false, FAMILY_UI, NEED_NONE, ui_enter},
    {"/", false, FAMILY_OTHER, NEED_NONE, root_serve},
};

/* The routes of the gRPC calls, whose paths are listed in etcd/call.c. */
static const struct route grpc_route = {"/", true, FAMILY_ETCD, NEED_KEYS, etcd_serve};
static const struct route grpc_health_route = {"/", true, FAMILY_HEALTH, NEED_KEYS, etcd_serve};

static const struct route *grpc_route_of(struct bytes path)
{
    return etcd_is_health_check(path) ? &grpc_health_route : &grpc_route;
}

static bool has_key_param(struct bytes query)
{
    return bytes_have_prefix(query, bytes_of("key=")) ||
           (query.count > 0 && memmem(query.data, query.count, "&key=", strlen("&key=")) != NULL);
}

static const struct route *route_of(struct bytes path, struct bytes query)
{
    /* With the parameter `key`, the request is for one key and not for a range. */
    if (text_is(path, "/v1/kv") && has_key_param(query)) path = bytes_of("/v1/kv/");
    if (text_is(path, "/v1/versions") && has_key_param(query)) path = bytes_of(VERSIONS_PREFIX);
    for (size_t i = 0; i < TL_COUNT_OF(routes); i++) {
        size_t count = strlen(routes[i].path);
        bool is_valid_length = routes[i].is_prefix ? path.count >= count : path.count == count;
        if (is_valid_length && memcmp(path.data, routes[i].path, count) == 0) return &routes[i];
    }
    return etcd_has_grpc_call(path) ? grpc_route_of(path) : NULL;
}

static size_t body_bytes_max(const struct http_server *server, enum http_family family)
{
    switch (family) {
    case FAMILY_KV:
    case FAMILY_KEYS:
    case FAMILY_KEY_VALUE_STORE:
        return server->body_bytes_max;
    case FAMILY_TXN:
        return HTTP_TXN_BODY_BYTES_MAX + HTTP_BODY_OVERHEAD_BYTES;
    case FAMILY_KVS:
        return KVS_BODY_BYTES_MAX;
    case FAMILY_ETCD:
        return ETCD_BODY_BYTES(server->options.request_bytes_max);
    case FAMILY_RESTORE:
        return SNAPSHOT_ITEM_BYTES_MAX;
    default:
        return HTTP_BODY_OVERHEAD_BYTES;
    }
}

static enum http_family family_of(struct bytes target)
{
    struct bytes path;
    struct bytes query;
    split_target(target, &path, &query);
    const struct route *route = route_of(path, query);
    return route != NULL ? route->family : FAMILY_OTHER;
}

size_t router_body_bytes_max(const struct http_server *server, struct bytes target)
{
    return body_bytes_max(server, family_of(target));
}

bool router_is_health_check(struct bytes target)
{
    return family_of(target) == FAMILY_HEALTH;
}

bool router_streams_body(const struct http_request *request)
{
    struct bytes path;
    struct bytes query;
    split_target(request->target, &path, &query);
    return etcd_streams_body(request, path);
}

static const struct route *resolve_route(struct exchange *exchange)
{
    split_target(exchange->request.target, &exchange->path, &exchange->query);
    const struct route *route = etcd_is_grpc(exchange) ? grpc_route_of(exchange->path)
                                                       : route_of(exchange->path, exchange->query);
    if (route == NULL) return NULL;
    exchange->family = route->family;
    exchange->serve = route->serve;
    if (route->serve == etcd_serve) {
        exchange->respond_failure = etcd_respond_failure;
        etcd_count_start(exchange);
    }
    return route;
}

void router_refuse(struct exchange *exchange, const struct failure *failure)
{
    (void)resolve_route(exchange);
    respond_failure(exchange, failure);
}

const char *router_path_at(size_t index)
{
    return index < TL_COUNT_OF(routes) ? routes[index].path : NULL;
}

/* ---- access ---- */

static bool is_reading(const struct exchange *exchange)
{
    return exchange->method == METHOD_GET || exchange->method == METHOD_HEAD;
}

static enum need need_of(const struct exchange *exchange, const struct route *route)
{
    if (route == NULL) return NEED_ADMIN;
    /* Without authentication, etcd's public calls must pass the checks against hostile web pages
     * like any other call. A login must work in spite of the outdated token that it may carry. */
    const struct http_server *server = exchange->server;
    if (route->serve == etcd_serve && server->options.credentials != NULL &&
        etcd_is_public(exchange) && (!http_is_open(server) || etcd_is_auth(exchange))) {
        return NEED_NONE;
    }
    if (route->need == NEED_KEYS || route->need == NEED_BACKUP) return route->need;
    if (route->need == NEED_KEYS_OR_ADMIN)
        return is_reading(exchange) || exchange->method == METHOD_POST ? NEED_KEYS : NEED_ADMIN;
    if (!is_reading(exchange)) return NEED_ADMIN;
    return route->serve == readyz_serve && exchange->query.count > 0 ? NEED_TOKEN : route->need;
}

/* Authenticates the request and sets exchange->caller. Returns why the caller is refused, or
 * REFUSAL_NONE. */
static enum refusal admit(struct exchange *exchange, enum need need)
{
    struct claim claim = claim_of(&exchange->request);
    claim.is_optional = need == NEED_NONE;
    enum refusal refusal = access_identify(exchange->server, &claim, &exchange->caller);
    if (exchange->caller != NULL) exchange->caller->refs_count++;
    exchange->is_admitted = refusal == REFUSAL_NONE;
    exchange->is_position_hidden = !exchange->is_admitted;
    return refusal;
}

/* Checks an anonymous request on a node without authentication. Returns why it is refused, or
 * REFUSAL_NONE. Clients other than browsers may use any Host name. */
static enum refusal check_anonymous(const struct exchange *exchange)
{
    if (exchange->family == FAMILY_TOKENS) {
        return exchange->server->options.credentials != NULL ? REFUSAL_NO_TOKEN : REFUSAL_NO_SECRET;
    }
    bool may_be_rebound = browser_is_detected(exchange) && !browser_knows_host(exchange);
    return may_be_rebound ? REFUSAL_UNKNOWN_HOST : REFUSAL_NONE;
}

/* Returns why the request is denied, or REFUSAL_NONE. */
static enum refusal check_access(struct exchange *exchange, enum need need)
{
    struct http_server *server = exchange->server;
    enum refusal refusal = admit(exchange, need);
    if (need == NEED_NONE) {
        /* Refuse plain HTTP, so that a browser never sends a token from a page loaded without
         * TLS. */
        bool needs_tls = refusal == REFUSAL_TLS_REQUIRED && exchange->family != FAMILY_HEALTH;
        if (needs_tls) return refusal;
        bool is_read = exchange->method == METHOD_GET || exchange->method == METHOD_HEAD;
        return !is_read && browser_is_foreign(exchange) ? REFUSAL_FOREIGN_ORIGIN : REFUSAL_NONE;
    }

    if (refusal != REFUSAL_NONE) return refusal;
    /* A page of another origin cannot read the response to its GET, but can tell 200 from 404. */
    if (need != NEED_TOKEN && browser_is_foreign(exchange)) return REFUSAL_FOREIGN_ORIGIN;
    if (exchange->caller == NULL) {
        refusal = check_anonymous(exchange);
    } else if (need == NEED_ADMIN && !exchange->caller->token.is_admin) {
        refusal = REFUSAL_ADMIN_RIGHT;
    } else if (need == NEED_BACKUP && !token_may_back_up(&exchange->caller->token)) {
        refusal = REFUSAL_BACKUP_RIGHT;
    }
    if (refusal != REFUSAL_NONE) return refusal;

    server->counters.anonymous_count += exchange->caller == NULL;
    server->counters.plain_count += exchange->request.tls == NULL;
    exchange->is_authorized = need != NEED_KEYS;
    return REFUSAL_NONE;
}

/* Returns why the request is not meant for this node, or REFUSAL_NONE. It may name another cluster,
 * or another node, which a load balancer has not chosen. The headers are ignored if the caller may
 * not learn this node's address. */
static enum refusal check_destination(const struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    enum refusal refusal = REFUSAL_NONE;
    for (size_t i = 0; i < exchange->request.fields_count && !exchange->is_position_hidden; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (text_is(field->name, "trilith-intended-node") &&
            !text_is(text_trim(field->value), server->options.address)) {
            return REFUSAL_WRONG_NODE;
        }
        if (text_is(field->name, "trilith-intended-cluster") && http_has_cluster(server) &&
            !text_is(text_trim(field->value), server->cluster_text)) {
            refusal = REFUSAL_INTENDED_CLUSTER;
        }
    }
    return refusal;
}

/* Serves a request on the port of --metrics-listen, where credentials have no effect. */
static void serve_metrics_port(struct exchange *exchange)
{
    split_target(exchange->request.target, &exchange->path, &exchange->query);
    const struct route *route = route_of(exchange->path, exchange->query);
    exchange->is_position_hidden = true;
    if (route == NULL || route->serve == etcd_serve ||
        (route->family != FAMILY_METRICS && route->family != FAMILY_HEALTH)) {
        respond_refusal(exchange, REFUSAL_ROUTE);
        return;
    }

    exchange->family = route->family;
    enum refusal denial = check_anonymous(exchange);
    if (denial != REFUSAL_NONE) {
        respond_denial(exchange, denial);
    } else {
        route->serve(exchange);
    }
}

static bool uses_keys(const struct exchange *exchange)
{
    return exchange->family == FAMILY_ETCD ? !etcd_is_auth(exchange)
                                           : http_family_uses_keys(exchange->family);
}

static void serve_route(struct exchange *exchange, const struct route *route);

static bool may_await_tokens(struct exchange *exchange)
{
    const struct http_server *server = exchange->server;
    return server->state == SERVER_OPEN && server->tokens.state == TOKENS_WAITING &&
           clock_boottime_ns() < exchange_deadline(exchange);
}

static void serve_grpc_again(struct exchange *exchange)
{
    serve_route(exchange, grpc_route_of(exchange->path));
}

/* Holds a gRPC call back while the node waits for a leader to confirm its tokens. */
static void await_tokens(struct exchange *exchange)
{
    if (may_await_tokens(exchange)) {
        exchange_sleep(exchange, await_tokens);
    } else {
        exchange_pause(exchange, serve_grpc_again);
    }
}

static void serve_route(struct exchange *exchange, const struct route *route)
{
    const struct http_server *server = exchange->server;
    enum need need = need_of(exchange, route);
    enum refusal denial = check_access(exchange, need);
    if (denial == REFUSAL_TOKENS_STARTING && etcd_is_never_repeated(exchange) &&
        may_await_tokens(exchange)) {
        await_tokens(exchange);
        return;
    }
    enum refusal misdirection = denial == REFUSAL_NONE ? check_destination(exchange) : REFUSAL_NONE;
    if (misdirection != REFUSAL_NONE) {
        respond_refusal(exchange, misdirection);
        return;
    }

    if ((need == NEED_ADMIN || need == NEED_BACKUP) && !is_reading(exchange)) {
        exchange_begin_audit(exchange, denial != REFUSAL_NONE);
    }

    if (denial != REFUSAL_NONE && !etcd_reports_refusal(exchange, denial)) {
        respond_denial(exchange, denial);
    } else if (route == NULL) {
        respond_refusal(exchange, REFUSAL_ROUTE);
    } else if (exchange->request.body.count > body_bytes_max(server, route->family)) {
        respond_refusal(exchange, REFUSAL_BODY_LARGE);
    } else if (node_is_restoring(server->node) && uses_keys(exchange)) {
        respond_refusal(exchange, REFUSAL_RESTORING);
    } else if (route->family == FAMILY_KEY_VALUE_STORE || route->family == FAMILY_KVS) {
        /* Scripts that use these APIs send requests right after starting the nodes, without waiting
         * for readiness. */
        exchange_await_cluster(exchange, route->serve);
    } else {
        route->serve(exchange);
    }
}

void router_serve(struct exchange *exchange)
{
    if (exchange->request.remote->is_on_metrics_port) {
        serve_metrics_port(exchange);
    } else {
        serve_route(exchange, resolve_route(exchange));
    }
}
