/* health.c - etcd's /health, and gRPC's standard service Health.
 *
 * As in etcd, the service Health does not depend on a quorum, so a liveness probe may use it.
 */

#include "call.h"

#define CHECK_COST_BYTES 256u /* the cost of a check in a stream, charged to the turn's budget */

static bool has_api(const struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    return http_has_cluster(server) && !http_is_sharded(server) &&
           !exchange_is_elsewhere(exchange) && !node_is_restoring(server->node) &&
           server->tokens.state != TOKENS_WAITING;
}

static void on_read_ready(struct node_read *read, enum tl_err err)
{
    (void)read;
    (void)err; /* etcd_can_read_locally() cancels a read that has to wait */
}

bool etcd_can_read_locally(const struct exchange *exchange)
{
    struct node *node = exchange->server->node;
    if (exchange->server->state != SERVER_OPEN || !has_api(exchange)) return false;
    struct node_read read = {.group = NODE_DATA_GROUP,
                             .consistency = NODE_LOCAL,
                             .deadline_ns = clock_boottime_ns(),
                             .on_ready = on_read_ready};
    bool is_ready;
    if (node_read(node, &read, &is_ready) != TL_OK) return false;
    if (!is_ready) node_read_cancel(node, &read);
    return is_ready;
}

/* ---- GET /health ---- */

constexpr size_t HEALTH_BYTES = 128;

/* `reason` may be NULL. */
static void respond_health(struct exchange *exchange, bool is_healthy, const char *reason)
{
    struct text text = text_make(exchange->pool, HEALTH_BYTES);
    json_begin_document(&text);
    json_write_plain(&text, "health", is_healthy ? "true" : "false");
    if (reason != NULL) json_write_plain(&text, "reason", reason);
    json_end_object(&text);
    respond_json(exchange, is_healthy ? 200 : 503, &text);
}

static void on_view(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    (void)reader;
    respond_health(exchange, err == TL_OK, NULL);
}

/* Returns whether the query has serializable=true. Other parameters are ignored as in etcd, such as
 * the alarms that kubeadm's probes exclude. */
static bool is_serializable(struct bytes query)
{
    while (query.count > 0) {
        const uint8_t *end = memchr(query.data, '&', query.count);
        size_t count = end != NULL ? (size_t)(end - query.data) : query.count;
        if (text_is(bytes_make(query.data, count), "serializable=true")) return true;
        query = bytes_skip(query, TL_MIN(count + 1, query.count));
    }
    return false;
}

void etcd_health_serve(struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    if (exchange->method != METHOD_GET && exchange->method != METHOD_HEAD) {
        respond_method(exchange, "GET, HEAD");
    } else if (http_has_cluster(server) && http_is_sharded(server)) {
        respond_health(exchange, false,
                       "a cluster with shards does not have etcd's API; use /readyz");
    } else if (is_serializable(exchange->query)) {
        respond_health(exchange, etcd_can_read_locally(exchange), NULL);
    } else if (!has_api(exchange)) {
        respond_health(exchange, false, NULL);
    } else {
        exchange->is_authorized = true; /* no key is read */
        exchange_view(exchange, on_view);
    }
}

/* ---- grpc.health.v1.Health; the only service is the whole server, whose name is empty ---- */

static bool is_known_service(const struct etcd_call *call)
{
    const Etcd__HealthRequest *request = call->request;
    return request->service[0] == '\0';
}

static Etcd__HealthResponse make_response(const struct etcd_call *call)
{
    Etcd__HealthResponse response = ETCD__HEALTH_RESPONSE__INIT;
    if (!is_known_service(call)) {
        response.status = ETCD__HEALTH_RESPONSE__STATUS__SERVICE_UNKNOWN;
    } else if (etcd_can_read_locally(call->exchange)) {
        response.status = ETCD__HEALTH_RESPONSE__STATUS__SERVING;
    } else {
        response.status = ETCD__HEALTH_RESPONSE__STATUS__NOT_SERVING;
    }
    return response;
}

void serve_health_check(struct etcd_call *call)
{
    if (!is_known_service(call)) {
        call_fail(call, ETCD_NO_SERVICE);
        return;
    }
    Etcd__HealthResponse response = make_response(call);
    call_respond(call, &response);
}

struct health_watch {
    struct call_stream stream;
    Etcd__HealthResponse__Status sent; /* the last status sent; UNKNOWN before the first */
};

static void proceed(struct etcd_call *call)
{
    struct health_watch *watch = call->state;
    exchange_use_turn(call->exchange, CHECK_COST_BYTES);
    Etcd__HealthResponse response = make_response(call);
    if (response.status == watch->sent || call_stream_is_full(call)) return;
    watch->sent = response.status;
    call_stream_send(call, &response);
}

static void on_stop(struct etcd_call *call)
{
    (void)call; /* all state is in the pool */
}

void serve_health_watch(struct etcd_call *call)
{
    struct health_watch *watch = exchange_alloc(call->exchange, sizeof *watch);
    *watch = (struct health_watch){.stream = {.proceed = proceed, .on_stop = on_stop}};
    call->state = watch;
    call_stream_begin(call, &watch->stream);
}
