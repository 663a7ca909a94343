/* http1.c - turns h2o's HTTP/1.1 requests into exchanges, and their responses into calls of h2o.
 *
 * An exchange is a shared chunk in the pool of its h2o request. So h2o frees the exchange together
 * with the request: after the response was sent, or when the connection is closed.
 */

#include "protocol.h"

#include "trilith/base/alloc.h"

#define HTTP_VERSION_1_1 0x101
#define KEPT_BUFFERS_MAX 128u /* the number of 8 KiB input buffers that h2o keeps for reuse */

struct http1_exchange {
    struct exchange exchange;
    h2o_req_t *req; /* the request in whose pool this struct is allocated */
    struct http_connection *connection;
    h2o_generator_t generator;
};

static struct http1_exchange *http1_of(const struct exchange *exchange)
{
    return TL_CONTAINER_OF((struct exchange *)exchange, struct http1_exchange, exchange);
}

static struct bytes bytes_of_iovec(h2o_iovec_t iovec)
{
    return bytes_make(iovec.base, iovec.len);
}

/* ---- struct http_protocol ---- */

/* Passes the response headers to h2o directly, because h2o_add_header() would copy and look up each
 * name. */
static void copy_fields(const struct exchange *exchange, h2o_headers_t *headers)
{
    size_t count = exchange->response_fields_count;
    TL_ASSERT(headers->size == 0);
    h2o_header_t *entries =
        exchange_alloc(exchange, count * (sizeof *entries + sizeof(h2o_iovec_t)));
    h2o_iovec_t *names = (h2o_iovec_t *)(entries + count);
    for (size_t i = 0; i < count; i++) {
        const struct http_field *field = &exchange->response_fields[i];
        names[i] = (h2o_iovec_t){(char *)field->name.data, field->name.count};
        entries[i] = (h2o_header_t){.name = &names[i],
                                    .value = {(char *)field->value.data, field->value.count}};
    }
    *headers = (h2o_headers_t){.entries = entries, .size = count, .capacity = count};
}

static void on_proceed(h2o_generator_t *generator, h2o_req_t *req)
{
    (void)req;
    respond_on_sent(&TL_CONTAINER_OF(generator, struct http1_exchange, generator)->exchange);
}

/* Returns whether the connection may serve further requests after a stream. Patroni interrupts a
 * watch by shutting down its socket, and Python's HTTP client hides the socket of a response that
 * has "Connection: close". HTTP/1.0 has no chunks, so there the close ends the body. */
static bool stream_keeps_connection(const struct http1_exchange *http1)
{
    return http1->exchange.family == FAMILY_ETCD && http1->req->version == HTTP_VERSION_1_1;
}

static void begin_response(struct exchange *exchange, int status, size_t content_length)
{
    struct http1_exchange *http1 = http1_of(exchange);
    h2o_req_t *req = http1->req;
    req->res.status = status;
    req->res.reason = status_reason(status);
    req->res.content_length = content_length;
    copy_fields(exchange, &req->res.headers);
    bool is_streamed = exchange->stream != NULL || exchange->next_piece != NULL;
    if (is_streamed && !stream_keeps_connection(http1)) req->http1_is_persistent = 0;
    if (exchange->stream != NULL) http_connection_begin_stream(http1->connection);
    http_connection_wait(http1->connection);
    http1->generator = (h2o_generator_t){.proceed = on_proceed};
    h2o_start_response(req, &http1->generator);
}

static void send_piece(struct exchange *exchange, struct bytes piece, bool is_last)
{
    struct http1_exchange *http1 = http1_of(exchange);
    h2o_iovec_t part = h2o_iovec_init(piece.data, piece.count);
    /* Turn off keep-alive if needed. h2o set http1_is_persistent when it read the request, but
     * reads it again when it sends the response headers with the first piece, and after the last
     * piece. */
    if (exchange->server->state != SERVER_OPEN || exchange->is_body_broken ||
        credentials_has_client_expired(http1->connection->tls)) {
        http1->req->http1_is_persistent = 0;
    }
    if (exchange->stream != NULL || exchange->next_piece != NULL)
        http_connection_wait(http1->connection);
    h2o_send_state_t end = exchange->is_body_broken ? H2O_SEND_STATE_ERROR : H2O_SEND_STATE_FINAL;
    h2o_send(http1->req, &part, piece.count > 0 ? 1 : 0,
             is_last ? end : H2O_SEND_STATE_IN_PROGRESS);
}

static void count_memory(struct exchange *exchange)
{
    http_connection_count(http1_of(exchange)->connection);
}

/* Implements http_protocol.reserve(). The old block is subtracted only as far as it is counted,
 * because the memory of a small admitted connection is not counted at all. */
static bool reserve_memory(const struct exchange *exchange, size_t old_bytes, size_t bytes,
                           size_t bytes_max)
{
    const struct http_connection *connection = http1_of(exchange)->connection;
    size_t counted_bytes =
        connection->is_admitted ? TL_MIN(old_bytes, connection->held_bytes) : old_bytes;
    return http_connection_reserve(connection, bytes - counted_bytes, bytes_max);
}

static bool has_next(const struct exchange *exchange)
{
    const struct http_connection *connection = http1_of(exchange)->connection;
    size_t request_bytes = connection->head.bytes + exchange->request.body.count;
    return !connection->head.is_chunked && connection->socket->input->size > request_bytes;
}

static const struct http_protocol protocol = {
    .begin = begin_response,
    .send = send_piece,
    .count = count_memory,
    .reserve = reserve_memory,
    .has_next = has_next,
};

/* ---- requests ---- */

static void dispose(void *memory)
{
    struct http1_exchange *http1 = memory;
    exchange_deinit(&http1->exchange);
    http1->connection->exchange = NULL;
}

static struct exchange *create_exchange(struct http_connection *connection, h2o_req_t *req)
{
    const h2o_headers_t *headers = &req->headers;
    struct http_field *fields = NULL;
    if (headers->size > 0) fields = h2o_mem_alloc_pool(&req->pool, headers->size * sizeof *fields);
    for (size_t i = 0; i < headers->size; i++) {
        fields[i].name = bytes_of_iovec(*headers->entries[i].name);
        fields[i].value = bytes_of_iovec(headers->entries[i].value);
    }

    const struct http_request request = {
        .method = bytes_of_iovec(req->method),
        .target = bytes_of_iovec(req->path), /* not normalized */
        .host = bytes_of_iovec(req->input.authority),
        .remote = &connection->remote,
        .tls = connection->tls,
        .body = bytes_of_iovec(req->entity),
        .fields = fields,
        .fields_count = headers->size,
    };

    struct http1_exchange *http1 = h2o_mem_alloc_shared(&req->pool, sizeof *http1, dispose);
    http1->req = req;
    http1->connection = connection;
    exchange_init(&http1->exchange, connection->server, &protocol, &req->pool, &request);
    connection->exchange = &http1->exchange;
    return &http1->exchange;
}

/* Returns whether the client lets the connection stay open (RFC 9112 9.3). h2o alone would close it
 * after any Connection header without "keep-alive", such as Java's "Upgrade, HTTP2-Settings". */
static bool is_persistent(const h2o_req_t *req)
{
    for (ssize_t i = -1; (i = h2o_find_header(&req->headers, H2O_TOKEN_CONNECTION, i)) >= 0;) {
        h2o_iovec_t value = req->headers.entries[i].value;
        if (h2o_contains_token(value.base, value.len, H2O_STRLIT("close"), ',')) return false;
    }
    return req->version >= HTTP_VERSION_1_1 || req->http1_is_persistent;
}

static int on_request(h2o_handler_t *handler, h2o_req_t *req)
{
    (void)handler;
    struct http_connection *connection = http_connection_of_request(req);
    connection->has_had_request = true;
    if (http_connection_is_lost(connection)) { /* its pipelined requests are dropped too */
        connection->server->counters.abandoned_count++;
        h2o_send_error_503(req, "Service Unavailable", "", H2O_SEND_ERROR_HTTP1_CLOSE_CONNECTION);
        return 0;
    }

    const struct failure *failure = http_connection_check(connection);
    struct exchange *exchange = create_exchange(connection, req);
    req->http1_is_persistent = is_persistent(req);
    /* A pipelined request is not read from the socket, so it would escape the preauth limits. */
    if (http_preauth_identify(connection, &exchange->request) != REFUSAL_NONE &&
        (connection->head.is_chunked || has_next(exchange))) {
        req->http1_is_persistent = 0;
    }

    if (failure == NULL) {
        router_serve(exchange);
    } else {
        req->http1_is_persistent = 0; /* it is uncertain where the next request begins */
        respond_failure(exchange, failure);
    }
    return 0;
}

/* ---- the server ---- */

void http1_create(struct http_server *server,
                  void (*on_connection_closed)(struct http_server *server))
{
    struct http1 *http1 = xcalloc(1, sizeof *http1);
    server->http1 = http1;
    http1->on_connection_closed = on_connection_closed;
    h2o_linklist_t *const lists[] = {&http1->connections, &http1->streaming, &http1->holding,
                                     &http1->unsent,      &http1->written,   &http1->parked,
                                     &http1->unread,      &http1->failing};
    for (size_t i = 0; i < TL_COUNT_OF(lists); i++) h2o_linklist_init_anchor(lists[i]);

    h2o_globalconf_t *config = &http1->config;
    h2o_config_init(config);
    config->server_name = h2o_iovec_init(NULL, 0); /* respond.c adds the Server header */
    h2o_socket_buffer_prototype.allocator.max = KEPT_BUFFERS_MAX;

    /* h2o needs the largest body limit of all APIs, because it reads a body before the request is
     * routed. */
    static_assert(KVS_BODY_BYTES_MAX >= ETCD_BODY_BYTES(VALUE_BYTES_MAX) &&
                      KVS_BODY_BYTES_MAX >= HTTP_TXN_BODY_BYTES_MAX + HTTP_BODY_OVERHEAD_BYTES,
                  "/kvs has the largest fixed limit");
    config->max_request_entity_size = TL_MAX(server->body_bytes_max, (size_t)KVS_BODY_BYTES_MAX);
    config->http1.req_timeout = HTTP_IDLE_TIMEOUT_MS;
    /* h2o's own HTTP/2 is off, because libh2o 2.2.5 fails an assertion when a client sends a
     * WINDOW_UPDATE for a stream whose last bytes are being written. */
    config->http1.upgrade_to_http2 = 0;
    /* h2o's callback would start a timer, even without HTTP/2. */
    config->http2.callbacks.request_shutdown = NULL;

    h2o_hostconf_t *host =
        h2o_config_register_host(config, h2o_iovec_init(H2O_STRLIT("default")), 65535);
    TL_ASSERT(host != NULL);
    /* The fallback handler receives every path, even those that h2o would not match with "/". */
    h2o_create_handler(&host->fallback_path, sizeof(h2o_handler_t))->on_req = on_request;
    h2o_create_logger(&host->fallback_path, sizeof(h2o_logger_t))->log_access =
        http_connection_on_request_over;

    h2o_context_init(&http1->context, server->loop, config);
    h2o_timeout_init(server->loop, &http1->handshake_timeout, HTTP_HANDSHAKE_TIMEOUT_MS);
    h2o_timeout_init(server->loop, &http1->session_timeout, HTTP2_CHECK_MS);
    http1->accept.ctx = &http1->context;
    http1->accept.hosts = config->hosts;
}

void http1_destroy(struct http_server *server)
{
    struct http1 *http1 = TL_TAKE(&server->http1);
    TL_ASSERT(h2o_linklist_is_empty(&http1->connections));
    h2o_timeout_dispose(server->loop, &http1->handshake_timeout);
    h2o_timeout_dispose(server->loop, &http1->session_timeout);
    h2o_context_dispose(&http1->context);
    h2o_config_dispose(&http1->config);
    free(http1);
}

void http1_on_turn(struct http_server *server)
{
    http_connections_resume_aborted(server);
    http_socket_send_responses(server);
    http_socket_end_writes(server);
    http_input_on_turn(server);
    const uint64_t *errors = server->http1->context.emitted_error_status;
    server->counters.unreadable_count =
        server->http1->unparsed_count + errors[H2O_STATUS_ERROR_400] + errors[H2O_STATUS_ERROR_417];
    server->counters.bodies_too_large_count = errors[H2O_STATUS_ERROR_413];
    server->preauth_count = server->http1->preauth.count + server->http1->scrapers.count;
    server->preauth_bytes = server->http1->preauth.bytes + server->http1->scrapers.bytes;
}

bool http1_has_work(const struct http_server *server)
{
    struct http1 *http1 = server->http1;
    return !h2o_linklist_is_empty(&http1->written) || http1->unread_count > 0 ||
           admission_has_work(&http1->preauth) || admission_has_work(&http1->scrapers) ||
           http_preauth_can_unpark(server);
}
