/* http2_response.c - struct http_protocol for HTTP/2: turns responses into frames.
 *
 * The functions only tell nghttp2 what there is to send. It takes the bytes of a piece in a later
 * step of the turn, as far as the client's windows and the socket allow.
 */

#include "http2.h"

#define OWN_FIELDS_MAX 3u /* :status, date and content-length */
#define STATUS_DIGITS 3u
#define PING_BYTES 8u
#define LENGTH_DIGITS_MAX 20u
#define REFUSED_WINDOW_BYTES (1 << 30) /* the window for the discarded rest of a refused upload */

static struct http2_call *call_of(const struct exchange *exchange)
{
    struct http2_call *call =
        TL_CONTAINER_OF((struct exchange *)exchange, struct http2_call, exchange);
    TL_ASSERT(call->magic == HTTP2_CALL_MAGIC);
    return call;
}

/* ---- header fields ---- */

/* nghttp2 copies the fields that are submitted, and converts their names to lower case. */
static nghttp2_nv field_make(struct bytes name, struct bytes value)
{
    return (nghttp2_nv){.name = (uint8_t *)name.data,
                        .namelen = name.count,
                        .value = (uint8_t *)value.data,
                        .valuelen = value.count};
}

/* Writes a number in decimal so that it ends just before `end`, and returns the digits. */
static struct bytes digits_of(uint64_t number, uint8_t *end)
{
    uint8_t *first = end;
    do {
        *--first = (uint8_t)('0' + number % 10);
        number /= 10;
    } while (number > 0);
    return bytes_make(first, (size_t)(end - first));
}

static int submit_head(struct http2_call *call, const nghttp2_data_provider *body)
{
    const struct exchange *exchange = &call->exchange;
    uint8_t status[STATUS_DIGITS];
    uint8_t length[LENGTH_DIGITS_MAX];
    nghttp2_nv *fields = exchange_alloc(
        exchange, (OWN_FIELDS_MAX + exchange->response_fields_count) * sizeof *fields);

    size_t count = 0;
    fields[count++] =
        field_make(bytes_of(":status"), digits_of((uint64_t)call->status, status + sizeof status));
    if (!exchange->is_head_minimal) {
        h2o_timestamp_t now;
        h2o_get_timestamp(&exchange->server->http1->context, &call->pool, &now);
        fields[count++] = field_make(bytes_of("date"), bytes_of(now.str->rfc1123));
    }
    if (!exchange->is_head_minimal && call->content_length != SIZE_MAX) {
        fields[count++] = field_make(bytes_of("content-length"),
                                     digits_of(call->content_length, length + sizeof length));
    }

    for (uint32_t i = 0; i < exchange->response_fields_count; i++) {
        const struct http_field *field = &exchange->response_fields[i];
        fields[count++] = field_make(field->name, field->value);
    }
    return nghttp2_submit_response(call->session->frames, call->id, fields, count, body);
}

static int submit_trailers(struct http2_call *call)
{
    const struct exchange *exchange = &call->exchange;
    nghttp2_nv *fields = exchange_alloc(exchange, exchange->trailers_count * sizeof *fields);
    for (uint32_t i = 0; i < exchange->trailers_count; i++) {
        fields[i] = field_make(exchange->trailers[i].name, exchange->trailers[i].value);
    }
    return nghttp2_submit_trailer(call->session->frames, call->id, fields,
                                  exchange->trailers_count);
}

void http2_response_continue(struct http2_call *call)
{
    const nghttp2_nv status = field_make(bytes_of(":status"), bytes_of("100"));
    /* Errors are harmless, because a client that gets no 100 Continue sends its body after a
     * while. */
    (void)nghttp2_submit_headers(call->session->frames, NGHTTP2_FLAG_NONE, call->id, NULL, &status,
                                 1, NULL);
}

/* ---- callbacks of nghttp2 ---- */

static ssize_t read_piece(nghttp2_session *frames, int32_t id, uint8_t *out_bytes, size_t capacity,
                          uint32_t *out_flags, nghttp2_data_source *source, void *context)
{
    (void)frames;
    (void)source;
    struct http2_session *session = http2_session_of(context);
    struct http2_call *call = http2_call_of(session, id);
    if (call == NULL || !call->has_piece) return NGHTTP2_ERR_DEFERRED;

    size_t count = TL_MIN(capacity, call->piece.count);
    if (count > 0) memcpy(out_bytes, call->piece.data, count);
    call->piece = bytes_skip(call->piece, count);
    /* In a response of unlimited size only a whole piece is progress, or it might never end. */
    if (call->exchange.next_piece == NULL) call->progress_ms = uv_now(session->server->loop);

    /* The handler is asked for the next piece only after nghttp2 has returned (invariant 2 in
     * http2.h). */
    if (call->piece.count == 0 && !call->is_last_piece) {
        call->has_piece = false;
        http_link(&session->has_sent, &call->due);
    } else if (call->piece.count == 0) {
        *out_flags |= NGHTTP2_DATA_FLAG_EOF;
        if (call->exchange.trailers_count > 0) {
            *out_flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
            if (submit_trailers(call) != 0) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
        }
    }

    http2_call_count(call);
    return (ssize_t)count;
}

/* Returns whether a frame is a reset that a client has provoked with an invalid frame. */
static bool is_error_reset(const nghttp2_frame *frame)
{
    if (frame->hd.type != NGHTTP2_RST_STREAM) return false;
    uint32_t code = frame->rst_stream.error_code;
    return code != NGHTTP2_NO_ERROR && code != NGHTTP2_REFUSED_STREAM && code != NGHTTP2_CANCEL;
}

/* Tells a client whose response is complete that it need not send the rest of its request, by
 * resetting the stream (RFC 9113 8.1). curl 7.88 discards a response if it reads the reset together
 * with the response. So the reset of a refused upload waits until the client has acknowledged a
 * ping that follows the response. */
static int on_frame_sent(nghttp2_session *frames, const nghttp2_frame *frame, void *context)
{
    struct http2_session *session = http2_session_of(context);
    if (is_error_reset(frame)) http2_session_count_waste(session);
    /* Some gRPC libraries reset every stream after its response. The response need not be complete,
     * because a reset is also the usual way to end a watch or a stream of renewals. */
    if (frame->hd.type == NGHTTP2_HEADERS && frame->headers.cat == NGHTTP2_HCAT_RESPONSE)
        http2_session_allow_waste(session);

    if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA) return 0;
    if ((frame->hd.flags & NGHTTP2_FLAG_END_STREAM) == 0) return 0;
    struct http2_call *call = http2_call_of(session, frame->hd.stream_id);
    if (call == NULL || call->has_ended) return 0;
    uint8_t payload[PING_BYTES] = {};
    memcpy(payload, &call->id, sizeof call->id);
    call->awaits_ping = !call->is_streamed && call->status >= 400 &&
                        nghttp2_submit_ping(frames, NGHTTP2_FLAG_NONE, payload) == 0;
    if (!call->awaits_ping) {
        http2_call_reset(call, NGHTTP2_NO_ERROR);
        return 0;
    }

    /* The HTTP client of Java 17 ignores the response and the reset until it has sent its whole
     * body, so it would wait for the window forever. A failure affects only such a client. */
    (void)nghttp2_submit_window_update(frames, NGHTTP2_FLAG_NONE, call->id, REFUSED_WINDOW_BYTES);
    return 0;
}

void http2_response_on_ping(struct http2_session *session, const nghttp2_ping *ping)
{
    if ((ping->hd.flags & NGHTTP2_FLAG_ACK) == 0) return;
    int32_t id;
    memcpy(&id, ping->opaque_data, sizeof id);
    struct http2_call *call = id > 0 ? http2_call_of(session, id) : NULL;
    if (call != NULL && call->awaits_ping) http2_call_reset(call, NGHTTP2_NO_ERROR);
}

void http2_response_set_callbacks(nghttp2_session_callbacks *callbacks)
{
    nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, on_frame_sent);
}

/* ---- struct http_protocol ---- */

/* Records the status and length. The headers are submitted with the first piece, because only then
 * is it known whether they end the stream. */
static void begin_response(struct exchange *exchange, int status, size_t content_length)
{
    struct http2_call *call = call_of(exchange);
    call->status = status;
    call->content_length = content_length;
}

/* Makes nghttp2 interleave this stream's frames with others. By default it sends all of a piece
 * before any frame of a later stream. */
static void interleave(const struct http2_call *call)
{
    const nghttp2_extpri priority = {.urgency = NGHTTP2_EXTPRI_DEFAULT_URGENCY, .inc = 1};
    (void)nghttp2_session_change_extpri_stream_priority(call->session->frames, call->id, &priority,
                                                        1); /* a failure affects only the order */
}

/* Resets the stream of an incomplete response. Go's gRPC ignores trailers after an incomplete
 * message, but REFUSED_STREAM means Unavailable, so etcd's clients repeat the call. That is safe,
 * because only reads are broken off. The call lives until nghttp2 has sent the reset. */
static void break_off(struct http2_call *call)
{
    struct http2_session *session = call->session;
    bool is_grpc = call->exchange.trailers_count > 0;
    uint32_t code = is_grpc ? NGHTTP2_REFUSED_STREAM : NGHTTP2_INTERNAL_ERROR;
    if (nghttp2_submit_rst_stream(session->frames, NGHTTP2_FLAG_NONE, call->id, code) != 0)
        http2_session_fail(session, NGHTTP2_INTERNAL_ERROR);
    http2_session_wake(session);
}

static void send_piece(struct exchange *exchange, struct bytes piece, bool is_last)
{
    static const nghttp2_data_provider provider = {.read_callback = read_piece};
    struct http2_call *call = call_of(exchange);
    struct http2_session *session = call->session;
    TL_ASSERT(!call->has_piece);
    if (session->connection->is_aborted) return;
    if (exchange->is_body_broken) {
        break_off(call);
        return;
    }

    call->piece = piece;
    call->is_last_piece = is_last;
    call->has_piece = piece.count > 0 || is_last;
    if (!call->has_piece) http_link(&session->has_sent, &call->due);
    if (piece.count > HTTP_SMALL_BYTES) interleave(call);

    if (!call->has_sent_head) {
        call->has_sent_head = true;
        bool is_head_only = is_last && piece.count == 0 && exchange->trailers_count == 0;
        if (submit_head(call, is_head_only ? NULL : &provider) != 0) {
            http2_session_fail(session, NGHTTP2_INTERNAL_ERROR);
        }
    } else if (call->has_piece) {
        /* Resume sending. The call fails harmlessly if the stream was not deferred. */
        (void)nghttp2_session_resume_data(session->frames, call->id);
    }

    http2_call_count(call);
    http2_session_wake(session);
}

static void count_memory(struct exchange *exchange)
{
    http2_call_count(call_of(exchange));
}

static bool reserve_memory(const struct exchange *exchange, size_t old_bytes, size_t bytes,
                           size_t bytes_max)
{
    const struct http2_call *call = call_of(exchange);
    const struct http_connection *connection = call->session->connection;
    size_t counted_bytes = TL_MIN(old_bytes, call->held_bytes);
    if (bytes <= HTTP_SMALL_BYTES &&
        call->session->calls_bytes + bytes - counted_bytes <= HTTP2_ASSURED_BYTES)
        return true;
    return !connection->is_aborted &&
           http_connection_reserve(connection, bytes - counted_bytes, bytes_max) &&
           !connection->is_aborted;
}

/* Returns false, because in HTTP/2 no request waits behind another. http2_requests_serve() charges
 * each request to the turn's budget instead. */
static bool has_next(const struct exchange *exchange)
{
    (void)exchange;
    return false;
}

static struct bytes peek(const struct exchange *exchange, bool *out_has_ended)
{
    const struct http2_call *call = call_of(exchange);
    *out_has_ended = call->has_ended;
    if (!call->is_streamed) return bytes_make(NULL, 0);
    return bytes_skip(bytes_make(call->body, call->body_bytes), call->consumed_bytes);
}

static void consume(struct exchange *exchange, size_t count)
{
    struct http2_call *call = call_of(exchange);
    struct http2_session *session = call->session;
    if (count == 0) return;
    TL_ASSERT(call->is_streamed);
    TL_ASSERT(count <= call->body_bytes - call->consumed_bytes);

    call->consumed_bytes += count;
    call->progress_ms = uv_now(session->server->loop);

    /* A stream may stay idle for a long time, so it keeps no empty buffer. */
    if (call->consumed_bytes == call->body_bytes) {
        free(TL_TAKE(&call->body));
        call->body_capacity = 0;
        call->body_bytes = 0;
        call->consumed_bytes = 0;
    }
    http2_call_count(call);

    if (session->connection->is_aborted) return;
    if (nghttp2_session_consume_stream(session->frames, call->id, count) != 0) {
        http2_session_fail(session, NGHTTP2_INTERNAL_ERROR);
    }
    http2_session_wake(session);
}

const struct http_protocol http2_protocol = {
    .begin = begin_response,
    .send = send_piece,
    .count = count_memory,
    .reserve = reserve_memory,
    .has_next = has_next,
    .peek = peek,
    .consume = consume,
};
