/* stream.c - responses of unknown length, such as those of watches.
 *
 * A stream has at most one piece in flight, so a client that does not read costs only that piece.
 * The streams are listed in the order of their next ticks, and share one timer.
 */

#include "exchange.h"

#define TICK_NS 1000000000ull
#define SOON_NS 10000000ull
#define TIMER_STEP_MS 50u   /* the timer's granularity; ticks within a step share a turn */
#define TICK_COST_BYTES 64u /* the cost of a tick, charged to the turn's budget */
#define SEND_COST_BYTES 1024u
#define WAKES_MAX 256u /* the most streams whose wait for memory ends in one turn */

static void schedule_tick(struct exchange *exchange)
{
    struct stream *stream = exchange->stream;
    if (h2o_linklist_is_linked(&stream->link)) h2o_linklist_unlink(&stream->link);
    stream->tick_ns = clock_boottime_ns() + TICK_NS;
    h2o_linklist_insert(&exchange->server->streams, &stream->link);
}

void stream_tick_soon(struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    struct stream *stream = exchange->stream;
    uint64_t tick_ns = clock_boottime_ns() + SOON_NS;
    if (stream->is_stopped || stream->tick_ns <= tick_ns) return;
    h2o_linklist_unlink(&stream->link);
    h2o_linklist_t *later = server->streams.next;
    while (later != &server->streams &&
           TL_CONTAINER_OF(later, struct stream, link)->tick_ns <= tick_ns)
        later = later->next;
    stream->tick_ns = tick_ns;
    h2o_linklist_insert(later, &stream->link);
    (void)uv_timer_stop(&server->stream_timer); /* streams_tick() restarts the timer */
    http_server_stay_awake(server);
}

void streams_tick_now(struct http_server *server)
{
    for (h2o_linklist_t *link = server->streams.next; link != &server->streams; link = link->next) {
        TL_CONTAINER_OF(link, struct stream, link)->tick_ns = 0;
    }
    http_server_stay_awake(server);
}

static void on_timer(uv_timer_t *timer)
{
    (void)timer; /* streams_tick() follows in the same iteration of the loop */
}

bool streams_tick(struct http_server *server)
{
    if (h2o_linklist_is_empty(&server->streams)) return false;

    uint64_t now_ns = clock_boottime_ns();
    while (!h2o_linklist_is_empty(&server->streams)) {
        struct stream *stream = TL_CONTAINER_OF(server->streams.next, struct stream, link);
        if (stream->tick_ns > now_ns) {
            if (uv_is_active((const uv_handle_t *)&server->stream_timer)) break;
            uint64_t left_ms = (stream->tick_ns - now_ns) / 1000000u + TIMER_STEP_MS;
            int err = uv_timer_start(&server->stream_timer, on_timer, left_ms, 0);
            TL_ASSERT(err == 0);
            break;
        }

        if (!http_turn_has_budget(server)) {
            http_server_stay_awake(server);
            return true;
        }

        /* Reschedule first: on_tick may end the stream, which removes it from the list. */
        struct exchange *exchange = stream->exchange;
        exchange_use_turn(exchange, TICK_COST_BYTES);
        schedule_tick(exchange);
        if (!stream_is_busy(exchange)) stream->on_tick(exchange);
    }
    return false;
}

void stream_begin(struct exchange *exchange, struct stream *stream, const char *content_type)
{
    stream->exchange = exchange;
    exchange->stream = stream;
    respond_header(exchange, "Content-Type", bytes_of(content_type));
    respond_header(exchange, "X-Accel-Buffering", bytes_of("no")); /* tells nginx not to buffer */
    respond_sandbox(exchange);
    respond_begin(exchange, 200, SIZE_MAX);
}

bool stream_is_busy(const struct exchange *exchange)
{
    return exchange->stream->piece != NULL || exchange->waiting == EXCHANGE_PAUSED;
}

bool stream_await_memory(struct exchange *exchange, size_t bytes)
{
    struct http_server *server = exchange->server;
    struct stream *stream = exchange->stream;
    if (h2o_linklist_is_linked(&stream->starved)) return true;
    if (bytes == 0) return false;

    /* A generous estimate must not make a stream wait for more than can become free. */
    bytes = TL_MIN(bytes, server->options.held_bytes_max / 2);
    bool was_woken = stream->wait_end_ns != 0;
    bool is_next = was_woken || h2o_linklist_is_empty(&server->starved);
    bool has_memory = bytes <= HTTP_SMALL_BYTES
                          ? exchange_reserve(exchange, bytes)
                          : is_next && exchange_reserve_sparing(exchange, bytes);
    if (has_memory || (was_woken && clock_boottime_ns() >= stream->wait_end_ns)) {
        stream->wait_end_ns = 0;
        return false;
    }

    stream->wanted_bytes = bytes;
    if (!was_woken)
        stream->wait_end_ns = clock_boottime_ns() + HTTP_MEMORY_WAIT_S * UINT64_C(1000000000);
    h2o_linklist_insert(was_woken ? server->starved.next : &server->starved, &stream->starved);
    exchanges_wake_later(server);
    return true;
}

bool streams_wake_starved(struct http_server *server)
{
    size_t promised_bytes = 0; /* the woken streams allocate only in a later turn of the node */
    for (uint32_t i = 0; i < WAKES_MAX && !h2o_linklist_is_empty(&server->starved); i++) {
        struct stream *stream = TL_CONTAINER_OF(server->starved.next, struct stream, starved);
        struct exchange *exchange = stream->exchange;
        /* Streams wait for as much as lists do, so that neither kind starves the other. */
        size_t bytes = promised_bytes + TL_MAX(stream->wanted_bytes, HTTP_ADMISSION_BYTES);
        if (clock_boottime_ns() < stream->wait_end_ns && !exchange_reserve_sparing(exchange, bytes))
            break;
        promised_bytes += stream->wanted_bytes;
        TL_ASSERT(h2o_linklist_is_linked(&stream->starved));
        h2o_linklist_unlink(&stream->starved);
        if (!stream_is_busy(exchange)) stream->on_sent(exchange);
    }
    return !h2o_linklist_is_empty(&server->starved);
}

static void stop_handler(struct exchange *exchange)
{
    struct stream *stream = exchange->stream;
    if (stream->is_stopped) return;
    stream->is_stopped = true;
    if (h2o_linklist_is_linked(&stream->link)) h2o_linklist_unlink(&stream->link);
    if (h2o_linklist_is_linked(&stream->starved)) h2o_linklist_unlink(&stream->starved);
    stream->on_stop(exchange);
}

void stream_send(struct exchange *exchange, struct bytes piece, bool is_last)
{
    struct stream *stream = exchange->stream;
    TL_ASSERT(!stream_is_busy(exchange));
    stream->piece = buf_copy(piece);
    if (is_last) {
        stop_handler(exchange);
    } else {
        schedule_tick(exchange);
    }
    exchange_use_turn(exchange, SEND_COST_BYTES + piece.count);
    exchange->protocol->count(exchange);
    exchange->protocol->send(exchange, buf_bytes(stream->piece), is_last);
}

static void continue_stream(struct exchange *exchange)
{
    if (exchange->stream->is_stopped) {
        stream_send(exchange, bytes_make(NULL, 0), true);
    } else {
        exchange->stream->on_sent(exchange);
    }
}

void stream_on_sent(struct exchange *exchange)
{
    buf_release(TL_TAKE(&exchange->stream->piece));
    exchange->protocol->count(exchange);
    if (exchange->kept == NULL || http_turn_has_budget(exchange->server)) {
        continue_stream(exchange);
    } else {
        exchange_pause(exchange, continue_stream);
    }
}

void stream_on_input(struct exchange *exchange)
{
    const struct stream *stream = exchange->stream;
    if (stream != NULL && !stream->is_stopped && stream->on_input != NULL)
        stream->on_input(exchange);
}

void stream_on_client_gone(struct exchange *exchange)
{
    if (exchange->stream->is_stopped) return;
    stop_handler(exchange);
    if (!stream_is_busy(exchange)) continue_stream(exchange);
}

void stream_deinit(struct exchange *exchange)
{
    stop_handler(exchange);
    buf_release(TL_TAKE(&exchange->stream->piece));
}
