/* stream.c - the calls with a stream of responses, such as Watch and LeaseKeepAlive.
 *
 * Encoded responses wait in exchange->kept until the last piece has been sent. The JSON gateway
 * receives the whole body first, which is a sequence of requests.
 */

#include "call.h"

#define QUEUE_FULL_BYTES (256u * 1024u)
#define TEXT_BYTES 1000u /* a response's initial capacity; fits in one chunk of an h2o pool */
#define REQUEST_COST_BYTES 512u /* the cost of a request, charged to the turn's budget */

/* ---- sending ---- */

static void send_end(struct etcd_call *call)
{
    struct exchange *exchange = call->exchange;
    struct etcd_error error = call->stream->end;
    struct text text = text_make(exchange->pool, TEXT_BYTES);
    exchange->trailers = call_conclude(exchange, error, &exchange->trailers_count);
    if (call->encoding == ENCODING_JSON && error.code != GRPC_OK) {
        int status = grpc_http_status(error.code);
        json_begin_document(&text);
        json_begin_object(&text, "error");
        json_write_u64(&text, "grpc_code", error.code);
        json_write_i64(&text, "http_code", status);
        json_write_plain(&text, "message", error.text);
        json_write_plain(&text, "http_status", status_reason(status));
        json_end_object(&text);
        json_end_object(&text);
        text_add_string(&text, "\n");
    }
    stream_send(exchange, text_bytes(&text), true);
}

/* Sends queued responses. The gateway sends each response as a separate piece, because some clients
 * parse each HTTP chunk on its own. */
static void flush(struct etcd_call *call)
{
    struct exchange *exchange = call->exchange;
    struct buf *queue = exchange->kept;
    if (stream_is_busy(exchange) || exchange->stream->is_stopped) return;
    if (queue == NULL) {
        if (call->stream->is_stopped) send_end(call);
        return;
    }
    size_t count = queue->count;
    if (call->encoding == ENCODING_JSON) {
        count = (size_t)((uint8_t *)memchr(queue->data, '\n', count) - queue->data) + 1;
    } else {
        exchange->server->counters.grpc_sent_bytes += count;
    }
    stream_send(exchange, bytes_make(queue->data, count), false);
    queue->count -= (uint32_t)count;
    memmove(queue->data, queue->data + count, queue->count);
    if (queue->count == 0) exchange_keep(exchange, NULL);
}

static bool enqueue(struct exchange *exchange, struct bytes response)
{
    struct buf *queue = exchange->kept;
    size_t queued_bytes = queue != NULL ? queue->count : 0;
    if (queue == NULL || queue->capacity - queued_bytes < response.count) {
        size_t capacity = response.count + queued_bytes + TL_MIN(queued_bytes, QUEUE_FULL_BYTES);
        if (!exchange_reserve(exchange, capacity)) return false;
        queue = buf_create(capacity);
        if (queued_bytes > 0) write_bytes(queue, buf_bytes(exchange->kept));
        exchange_keep(exchange, queue);
    }
    write_bytes(queue, response);
    return true;
}

void call_stream_encode(const struct etcd_call *call, struct text *text, const void *response)
{
    if (call->encoding == ENCODING_JSON) {
        message_add_result(text, response, NULL);
        return;
    }
    static const uint8_t prefix[GRPC_PREFIX_BYTES];
    size_t begin = text->count;
    text_add(text, bytes_make(prefix, sizeof prefix));
    message_add(text, ENCODING_PROTOBUF, response, NULL);
    put_u32_be((uint8_t *)text->data + begin + 1,
               (uint32_t)(text->count - begin - GRPC_PREFIX_BYTES));
}

void call_stream_send_encoded(struct etcd_call *call, struct bytes responses)
{
    if (call->stream->is_stopped) return;
    /* After this error a client resumes on another connection, and loses nothing. */
    if (!enqueue(call->exchange, responses)) call_stream_end(call, ETCD_NOT_EXECUTED);
    flush(call);
}

/* The text uses a temporary pool, because the exchange's pool is not freed until the stream
 * ends. */
void call_stream_send(struct etcd_call *call, const void *response)
{
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    struct text text = text_make(&pool, TEXT_BYTES);
    call_stream_encode(call, &text, response);
    call_stream_send_encoded(call, text_bytes(&text));
    h2o_mem_clear_pool(&pool);
}

bool call_stream_is_full(const struct etcd_call *call)
{
    const struct buf *queue = call->exchange->kept;
    return queue != NULL && queue->count >= QUEUE_FULL_BYTES;
}

bool call_stream_await_memory(struct etcd_call *call, size_t events_bytes)
{
    /* Estimate what enqueue() reserves: JSON enlarges the events, and the queue may double. */
    const struct buf *queue = call->exchange->kept;
    size_t bytes = 2 * (events_bytes + (queue != NULL ? queue->count : 0)) + TEXT_BYTES;
    return stream_await_memory(call->exchange, events_bytes > 0 ? bytes : 0);
}

/* ---- ending ---- */

static void stop(struct exchange *exchange)
{
    struct call_stream *stream = call_of(exchange)->stream;
    if (stream->is_stopped) return;
    stream->is_stopped = true;
    stream->on_stop(call_of(exchange));
}

static void end_with(struct etcd_call *call, struct etcd_error error)
{
    if (call->stream->is_stopped) return;
    call->stream->end = error;
    stop(call->exchange);
    flush(call);
}

void call_stream_end(struct etcd_call *call, enum etcd_status status)
{
    end_with(call, etcd_error_of(call->exchange, status));
}

void call_stream_fail(struct etcd_call *call, const struct failure *failure)
{
    end_with(call, etcd_error_of_failure(call->exchange, failure));
}

/* ---- receiving ---- */

static void proceed(struct exchange *exchange)
{
    struct etcd_call *call = call_of(exchange);
    if (exchange->server->state != SERVER_OPEN) call_stream_end(call, ETCD_NOT_EXECUTED);
    flush(call);
    if (!call->stream->is_stopped) call->stream->proceed(call);
}

/* Ends a stream with the metadata `hasleader` if the node has had no leader for too long. */
static void check_leader(struct etcd_call *call)
{
    struct call_stream *stream = call->stream;
    if (!etcd_requires_leader(call->exchange) || !etcd_lacks_leader(call->exchange->server)) {
        stream->leaderless_ns = 0;
    } else if (stream->leaderless_ns == 0) {
        stream->leaderless_ns = clock_boottime_ns();
    } else if (clock_boottime_ns() >= stream->leaderless_ns + STREAM_LEADER_WAIT_NS) {
        call_stream_end(call, ETCD_NOT_EXECUTED);
    }
}

static void on_tick(struct exchange *exchange)
{
    check_leader(call_of(exchange));
    proceed(exchange);
}

static void *refuse_input(struct etcd_call *call, enum etcd_status status)
{
    call_stream_end(call, status);
    return NULL;
}

/* Returns whether the next request has to wait for a later turn, in which `proceed` is called. */
static bool must_pause(struct exchange *exchange)
{
    if (http_turn_has_budget(exchange->server)) return false;
    if (!stream_is_busy(exchange)) exchange_pause(exchange, proceed);
    return true;
}

static void *read_grpc_request(struct etcd_call *call, h2o_mem_pool_t *pool)
{
    struct exchange *exchange = call->exchange;
    bool has_ended;
    struct bytes input = exchange->protocol->peek(exchange, &has_ended);
    call->stream->has_input_ended = has_ended && input.count == 0;

    /* The prefix has the length, so a message that is too large is refused before it arrives. */
    size_t bytes = GRPC_PREFIX_BYTES;
    if (input.count >= bytes) {
        if (input.data[0] != 0) return refuse_input(call, ETCD_COMPRESSED);
        bytes += get_u32_be(input.data + 1);
    }
    if (bytes > HTTP_STREAMED_BYTES) return refuse_input(call, ETCD_TOO_LARGE);
    if (input.count < bytes) {
        return has_ended && input.count > 0 ? refuse_input(call, ETCD_BAD_PROTOBUF) : NULL;
    }

    if (must_pause(exchange)) return NULL;
    exchange_use_turn(exchange, REQUEST_COST_BYTES + bytes);
    struct message_arena arena = {.pool = pool};
    enum etcd_status status;
    void *request =
        call_decode(call, bytes_make(input.data + GRPC_PREFIX_BYTES, bytes - GRPC_PREFIX_BYTES),
                    &arena, &status);
    exchange->protocol->consume(exchange, bytes);
    return request != NULL ? request : refuse_input(call, status);
}

static void *read_json_request(struct etcd_call *call, h2o_mem_pool_t *pool)
{
    if (call->request != NULL) return TL_TAKE(&call->request);
    call->stream->has_input_ended = call->unread.count == 0;
    if (call->unread.count == 0 || must_pause(call->exchange)) return NULL;
    struct bytes source = json_split_first(call->unread, &call->unread);
    exchange_use_turn(call->exchange, REQUEST_COST_BYTES + source.count);
    if (source.count > HTTP_STREAMED_BYTES) return refuse_input(call, ETCD_TOO_LARGE);
    struct message_arena arena = {.pool = pool};
    enum etcd_status status;
    void *request = call_decode(call, source, &arena, &status);
    return request != NULL ? request : refuse_input(call, status);
}

void *call_stream_read(struct etcd_call *call, h2o_mem_pool_t *pool)
{
    if (call->stream->is_stopped || call_stream_is_full(call)) return NULL;
    return call->encoding == ENCODING_PROTOBUF ? read_grpc_request(call, pool)
                                               : read_json_request(call, pool);
}

void call_stream_begin(struct etcd_call *call, struct call_stream *stream)
{
    call->stream = stream;
    stream->base = (struct stream){
        .on_sent = proceed, .on_tick = on_tick, .on_stop = stop, .on_input = proceed};
    stream_begin(call->exchange, &stream->base,
                 call->encoding == ENCODING_JSON ? "application/json" : "application/grpc");
    stream_send(call->exchange, bytes_make(NULL, 0), false);
    check_leader(call);
    stream->proceed(call);
}
