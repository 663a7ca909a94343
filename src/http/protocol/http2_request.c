/* http2_request.c - turns the frames of a client into calls, and starts their exchanges.
 *
 *   CALL_HEAD -> CALL_BODY -> CALL_QUEUED -> CALL_SERVED
 *
 * A request that is refused, or whose body is streamed, is queued without waiting for its end.
 *
 * The window of the connection is reopened for all bytes at once, so that no call can block the
 * others. The memory is bounded by held_bytes_max instead. The window of a streamed body is
 * reopened only for the bytes that its handler has consumed.
 */

#include "http2.h"

#include <stddef.h>

#include "trilith/base/alloc.h"

#define POOL_CHUNK_BYTES 4096u /* what h2o allocates on the first use of a pool */
/* The limit of calls that exist only to send a 429, which needs memory too. Further requests get
 * REFUSED_STREAM. */
#define OVERDRAWN_CALLS_MAX 4u
#define START_COST_BYTES 512u /* the turn budget that a request costs, besides its body */

struct http2_call *http2_call_of(const struct http2_session *session, int32_t id)
{
    void *call = nghttp2_session_get_stream_user_data(session->frames, id);
    return call != NULL ? TL_CAST(http2_call, call, HTTP2_CALL_MAGIC) : NULL;
}

/* ---- memory ---- */

/* Returns whether the call is waiting for its client. Input that a handler leaves unconsumed counts
 * as waiting, because it is usually an incomplete message. */
static bool is_waiting(const struct http2_call *call)
{
    if (call->state != CALL_SERVED) return call->state != CALL_QUEUED;
    if (call->has_piece || call->exchange.unsent.count > 0) return true;
    return call->is_streamed && call->body_bytes > call->consumed_bytes;
}

static void set_waiting(struct http2_call *call, bool is_now_waiting)
{
    struct http2_session *session = call->session;
    if (is_now_waiting == h2o_linklist_is_linked(&call->waiting)) return;
    if (is_now_waiting) {
        call->waiting_since_ms = uv_now(session->server->loop);
        call->progress_ms = call->waiting_since_ms;
        h2o_linklist_insert(&session->waiting, &call->waiting);
        session->waiting_count++;
    } else {
        h2o_linklist_unlink(&call->waiting);
        session->waiting_count--;
    }
}

static void set_bytes(struct http2_call *call, size_t held_bytes, size_t unsent_bytes)
{
    struct http2_session *session = call->session;
    session->calls_bytes = session->calls_bytes - call->held_bytes + held_bytes;
    session->unsent_bytes = session->unsent_bytes - call->unsent_bytes + unsent_bytes;
    call->held_bytes = held_bytes;
    call->unsent_bytes = unsent_bytes;
    http_connection_count(session->connection);
}

void http2_call_count(struct http2_call *call)
{
    size_t held_bytes = sizeof *call + POOL_CHUNK_BYTES + call->head.bytes + call->body_capacity +
                        call->head.fields_capacity * sizeof *call->head.fields;
    size_t unsent_bytes = 0;
    if (call->state == CALL_SERVED) {
        held_bytes += exchange_held_bytes(&call->exchange);
        unsent_bytes = call->piece.count + call->exchange.unsent.count;
    }
    set_waiting(call, is_waiting(call));
    set_bytes(call, held_bytes, unsent_bytes);
}

/* Returns whether the call may keep its current memory and allocate `bytes` more. */
static bool reserve(struct http2_call *call, size_t bytes)
{
    const struct http2_session *session = call->session;
    if (session->calls_bytes + bytes <= HTTP2_ASSURED_BYTES) return true;
    size_t bytes_max = session->server->options.held_bytes_max;
    return http_connection_reserve(session->connection, bytes, bytes_max) &&
           !session->connection->is_aborted;
}

/* ---- the lifetime of a call ---- */

static void create_call(struct http2_session *session, int32_t id)
{
    struct http2_call *call = xmalloc(sizeof *call);
    memset(call, 0, offsetof(struct http2_call, exchange));
    call->magic = HTTP2_CALL_MAGIC;
    call->id = id;
    call->session = session;
    call->head.request.remote = &session->connection->remote;
    call->head.request.tls = session->connection->tls;
    h2o_mem_init_pool(&call->pool);
    h2o_linklist_insert(&session->calls, &call->link);
    session->calls_count++;
    session->calls_count_max = TL_MAX(session->calls_count_max, session->calls_count);
    session->connection->has_had_request = true;
    /* Cannot fail for an open stream. */
    (void)nghttp2_session_set_stream_user_data(session->frames, id, call);
    http2_call_count(call);
}

void http2_call_destroy(struct http2_call *call)
{
    struct http2_session *session = call->session;
    if (call->state == CALL_SERVED) exchange_deinit(&call->exchange);
    h2o_linklist_unlink(&call->link);
    http_unlink(&call->due);
    http_unlink(&call->has_input);
    session->calls_count--;
    session->overdrawn_count -= call->is_overdrawn;
    session->last_call_ms = uv_now(session->server->loop);
    set_waiting(call, false);
    set_bytes(call, 0, 0);
    h2o_mem_clear_pool(&call->pool);
    free(call->body);
    call->magic = 0;
    free(call);
}

void http2_call_reset(struct http2_call *call, uint32_t code)
{
    struct http2_session *session = call->session;
    TL_ASSERT(code != NGHTTP2_REFUSED_STREAM || call->state != CALL_SERVED);
    /* Detach the call from its stream, which cannot fail because the stream is open. */
    (void)nghttp2_session_set_stream_user_data(session->frames, call->id, NULL);
    if (nghttp2_submit_rst_stream(session->frames, NGHTTP2_FLAG_NONE, call->id, code) != 0) {
        http2_session_fail(session, NGHTTP2_INTERNAL_ERROR);
    }
    http2_call_destroy(call);
    http2_session_wake(session);
}

static void enqueue(struct http2_call *call)
{
    call->state = CALL_QUEUED;
    http_link(&call->session->queued, &call->due);
    http2_call_count(call);
}

/* Refuses a request, and discards the rest of its body. If the call is already being served, it is
 * reset with `code` instead. */
static void refuse(struct http2_call *call, const struct failure *failure, uint32_t code)
{
    if (call->state == CALL_SERVED) {
        http2_call_reset(call, code);
        return;
    }
    call->head.failure = failure;
    call->is_streamed = false;
    free(TL_TAKE(&call->body));
    call->body_capacity = 0;
    call->body_bytes = 0;
    enqueue(call);
}

/* ---- the body ---- */

/* Returns why the call may not have a body of this size, or NULL. Only a caller who is admitted can
 * make the node hold a large body. The router authenticates the caller again. */
static const struct failure *check_body(struct http2_call *call, uint64_t bytes)
{
    struct http_server *server = call->session->server;
    if (call->is_streamed || bytes <= HEAD_SMALL_BODY_BYTES) return NULL;
    if (!call->is_caller_checked) {
        call->is_caller_checked = true;
        call->body_bytes_max = router_body_bytes_max(server, call->head.request.target);
        const struct claim claim = claim_of(&call->head.request);
        struct stored_token *caller;
        enum refusal refusal = access_identify(server, &claim, &caller);
        if (refusal != REFUSAL_NONE) {
            server->counters.denials[refusal]++;
            return failure_of_refusal(refusal);
        }
    }
    return bytes > call->body_bytes_max ? failure_of_refusal(REFUSAL_BODY_LARGE) : NULL;
}

/* Makes the buffer large enough for `count` more bytes. Returns false if the memory is refused. */
static bool grow_body(struct http2_call *call, size_t count)
{
    if (call->body_bytes + count > call->body_capacity && call->consumed_bytes > 0) {
        call->body_bytes -= call->consumed_bytes;
        memmove(call->body, call->body + call->consumed_bytes, call->body_bytes);
        call->consumed_bytes = 0;
        count = TL_MAX(count, call->body_bytes / 2); /* grow too, so that moves stay rare */
    }
    size_t needed_bytes = call->body_bytes + count;
    if (needed_bytes <= call->body_capacity) return true;
    size_t capacity = 2 * call->body_capacity;
    if (call->head.has_length) capacity = (size_t)TL_MIN((uint64_t)capacity, call->head.length);
    if (call->is_caller_checked) capacity = TL_MIN(capacity, call->body_bytes_max);
    capacity = TL_MAX(capacity, needed_bytes);
    if (!reserve(call, capacity - call->body_capacity)) return false;
    call->body = xrealloc(call->body, capacity);
    call->body_capacity = capacity;
    return true;
}

static void append_data(struct http2_call *call, struct bytes data)
{
    struct http2_session *session = call->session;
    call->received_bytes += data.count;
    if (call->head.has_length && call->received_bytes > call->head.length) {
        refuse(call, failure_of_refusal(REFUSAL_BODY_LENGTH), NGHTTP2_PROTOCOL_ERROR);
        return;
    }

    const struct failure *failure = check_body(call, call->received_bytes);
    if (failure == NULL && !grow_body(call, data.count)) failure = failure_of_err(TL_ERR_FULL);
    if (failure != NULL) {
        refuse(call, failure, NGHTTP2_ENHANCE_YOUR_CALM);
        return;
    }

    memcpy(call->body + call->body_bytes, data.data, data.count);
    call->body_bytes += data.count;

    /* A buffered body has passed the limits above, so its window reopens at once. That of a
     * streamed body reopens only as the handler consumes it, which slows the client down. */
    if (!call->is_streamed) {
        call->progress_ms = uv_now(session->server->loop);
        (void)nghttp2_session_consume_stream(session->frames, call->id, data.count);
    } else if (call->state == CALL_SERVED) {
        http_link(&session->has_input, &call->has_input);
    }
    http2_call_count(call);
}

static void end_request(struct http2_call *call)
{
    call->has_ended = true;
    if (call->head.failure != NULL) return;
    if (call->head.has_length && call->received_bytes != call->head.length) {
        refuse(call, failure_of_refusal(REFUSAL_BODY_LENGTH), NGHTTP2_PROTOCOL_ERROR);
    } else if (call->state == CALL_SERVED) {
        http_link(&call->session->has_input, &call->has_input);
    } else {
        enqueue(call);
    }
}

/* ---- the head ---- */

/* Admits the connection if the call has valid credentials. If the node requires TLS, a connection
 * without TLS ends with its first request other than a health check. */
static void identify_preauth(struct http2_call *call)
{
    struct http2_session *session = call->session;
    if (http_preauth_identify(session->connection, &call->head.request) != REFUSAL_TLS_REQUIRED ||
        router_is_health_check(call->head.request.target)) {
        return;
    }
    session->server->counters.denials[REFUSAL_TLS_REQUIRED]++;
    call->head.failure = failure_of_refusal(REFUSAL_TLS_REQUIRED);
    http2_stop(session);
}

/* Checks a complete request head, and queues the call if it is refused or streamed. Returns false
 * if the call has been destroyed. */
static bool end_head(struct http2_call *call, bool has_body)
{
    struct http2_session *session = call->session;
    struct http2_head *head = &call->head;
    /* Load balancers send their health checks without a host. */
    const struct http_request *request = &head->request;
    bool may_lack_host = request->host.count == 0 && router_is_health_check(request->target);
    http2_head_end(head, !may_lack_host);
    http2_call_count(call);

    identify_preauth(call);
    /* The path precedes the token, so a long path without a token can be refused only now. */
    if (!session->connection->is_admitted && head->bytes > HTTP2_FIELDS_BYTES_MAX &&
        head->failure == NULL)
        head->failure = failure_of_refusal(REFUSAL_FIELDS_LARGE);

    if (!reserve(call, 0)) {
        if (session->overdrawn_count == OVERDRAWN_CALLS_MAX) {
            http2_call_reset(call, NGHTTP2_REFUSED_STREAM);
            return false;
        }
        session->overdrawn_count++;
        call->is_overdrawn = true;
        head->failure = failure_of_err(TL_ERR_FULL);
    }

    call->is_streamed = head->failure == NULL && router_streams_body(&head->request);
    if (head->failure == NULL && head->has_length) head->failure = check_body(call, head->length);
    if (head->failure == NULL && has_body && head->expects_continue) http2_response_continue(call);
    call->state = CALL_BODY;
    if (head->failure != NULL || call->is_streamed) enqueue(call);
    return true;
}

/* ---- callbacks of nghttp2 ---- */

/* Ends a flood of frames that cost work and transfer nothing. nghttp2 limits resets too, but it
 * accepts further requests until its GOAWAY is sent, which would break invariant 3 in http2.h. */
static int on_begin_frame(nghttp2_session *frames, const nghttp2_frame_hd *header, void *context)
{
    (void)frames;
    struct http2_session *session = http2_session_of(context);
    session->data_left_bytes = header->type == NGHTTP2_DATA ? header->length : 0;
    bool is_empty = header->type == NGHTTP2_DATA && header->length == 0 &&
                    (header->flags & NGHTTP2_FLAG_END_STREAM) == 0;
    if (is_empty || header->type == NGHTTP2_RST_STREAM || header->type == NGHTTP2_SETTINGS)
        http2_session_count_waste(session);
    return 0;
}

static int on_begin_headers(nghttp2_session *frames, const nghttp2_frame *frame, void *context)
{
    struct http2_session *session = http2_session_of(context);
    int32_t id = frame->hd.stream_id;
    if (frame->headers.cat != NGHTTP2_HCAT_REQUEST) return 0;
    if (!session->is_ending && !session->connection->is_aborted) {
        create_call(session, id);
        return 0;
    }
    int err = nghttp2_submit_rst_stream(frames, NGHTTP2_FLAG_NONE, id, NGHTTP2_REFUSED_STREAM);
    return err == 0 ? 0 : NGHTTP2_ERR_CALLBACK_FAILURE;
}

/* Adds a header field to its call. The trailers of a request are ignored. */
static int on_header(nghttp2_session *frames, const nghttp2_frame *frame, const uint8_t *name,
                     size_t name_bytes, const uint8_t *value, size_t value_bytes, uint8_t flags,
                     void *context)
{
    (void)frames;
    (void)flags;
    struct http2_call *call = http2_call_of(http2_session_of(context), frame->hd.stream_id);
    if (call == NULL || call->state != CALL_HEAD) return 0;
    const struct http_field field = {bytes_make(name, name_bytes), bytes_make(value, value_bytes)};
    http2_head_add(&call->head, &call->pool, field);
    if (call->head.bytes > HTTP2_FIELDS_BYTES_MAX)
        http2_call_count(call); /* the head may not end */
    return 0;
}

static int on_data(nghttp2_session *frames, uint8_t flags, int32_t id, const uint8_t *data,
                   size_t count, void *context)
{
    (void)flags;
    struct http2_session *session = http2_session_of(context);
    if (nghttp2_session_consume_connection(frames, count) != 0) return NGHTTP2_ERR_CALLBACK_FAILURE;
    struct http2_call *call = http2_call_of(session, id);
    if (call == NULL || call->head.failure != NULL || call->has_ended || count == 0) return 0;
    if (!session->connection->is_aborted) append_data(call, bytes_make(data, count));
    return 0;
}

static int on_frame(nghttp2_session *frames, const nghttp2_frame *frame, void *context)
{
    (void)frames;
    struct http2_session *session = http2_session_of(context);
    if (frame->hd.type == NGHTTP2_PING) http2_response_on_ping(session, &frame->ping);
    if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA) return 0;
    struct http2_call *call = http2_call_of(session, frame->hd.stream_id);
    if (call == NULL || call->has_ended || session->connection->is_aborted) return 0;
    bool is_end = (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;
    if (call->state == CALL_HEAD) {
        if (!end_head(call, !is_end)) return 0;
    } else if (frame->hd.type == NGHTTP2_HEADERS && !is_end) {
        http2_call_reset(call, NGHTTP2_PROTOCOL_ERROR); /* trailers must end the request */
        return 0;
    }
    if (is_end) end_request(call);
    return 0;
}

static int on_stream_close(nghttp2_session *frames, int32_t id, uint32_t code, void *context)
{
    (void)frames;
    (void)code;
    struct http2_call *call = http2_call_of(http2_session_of(context), id);
    if (call != NULL) http2_call_destroy(call);
    return 0;
}

void http2_request_set_callbacks(nghttp2_session_callbacks *callbacks)
{
    nghttp2_session_callbacks_set_on_begin_frame_callback(callbacks, on_begin_frame);
    nghttp2_session_callbacks_set_on_begin_headers_callback(callbacks, on_begin_headers);
    nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
    nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_frame);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_stream_close);
}

/* ---- serving ---- */

static void serve(struct http2_call *call)
{
    struct http_server *server = call->session->server;
    struct http_request *request = &call->head.request;
    const struct failure *failure = call->head.failure;
    if (!call->is_streamed) request->body = bytes_make(call->body, call->body_bytes);
    server->turn_bytes += START_COST_BYTES + request->body.count;
    exchange_init(&call->exchange, server, &http2_protocol, &call->pool, request);
    call->state = CALL_SERVED;
    if (failure == NULL) {
        router_serve(&call->exchange);
        return;
    }
    if (failure->status == 401) {
        respond_header(&call->exchange, "WWW-Authenticate", bytes_of("Bearer"));
    }
    router_refuse(&call->exchange, failure);
}

bool http2_requests_can_start(const struct http2_session *session)
{
    return !h2o_linklist_is_empty((h2o_linklist_t *)&session->queued) &&
           session->unsent_bytes < HTTP2_UNSENT_BYTES_MAX && !session->connection->is_aborted;
}

void http2_requests_serve(struct http2_session *session)
{
    while (!h2o_linklist_is_empty(&session->has_input) && !session->connection->is_aborted) {
        struct http2_call *call =
            TL_CONTAINER_OF(session->has_input.next, struct http2_call, has_input);
        h2o_linklist_unlink(&call->has_input);
        stream_on_input(&call->exchange);
    }
    while (http2_requests_can_start(session)) {
        struct http2_call *call = TL_CONTAINER_OF(session->queued.next, struct http2_call, due);
        h2o_linklist_unlink(&call->due);
        serve(call);
        if (!http_turn_has_budget(session->server)) break;
    }
}
