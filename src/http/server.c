/* server.c - opens and closes the HTTP server, and runs its work in each turn of the loop.
 *
 * Closing has three steps:
 *   1. The listeners close, and every further response has "Connection: close". Clients get some
 *      time for a last request, because a request on a closing socket has an unknown outcome.
 *   2. The reading side of each connection is shut down. h2o then closes an idle connection at
 *      once, and a busy one after its response.
 *   3. After a time limit, connections whose clients do not read are shut down in both directions.
 * HTTP/2 sends a GOAWAY in each of the first two steps instead; see protocol/http2.c.
 * A request that waits for the node keeps its connection until the node responds, at the latest at
 * its deadline. Closing is complete when the listeners and all connections are closed.
 */

#include "protocol/protocol.h"
#include "etcd/etcd.h"
#include "kv/kv.h"
#include "overview/overview.h"
#include "status/metrics.h"

#include <sys/socket.h>
#include <unistd.h>

#include "trilith/base/alloc.h"

#define NS_PER_MS 1000000u
#define CLOSE_MARGIN_MS 1000u
#define CLOSE_LIMIT_MS 3000u /* below HTTP_CLOSE_TIMEOUT_MS of src/trilithd/main.c */
#define LISTEN_BACKLOG 4096
#define SAMPLES_PER_PING 5u

static void check(const struct http_server *server)
{
    TL_ASSERT(server->magic == HTTP_SERVER_MAGIC);
    if (server->state == SERVER_OPEN) TL_ASSERT(server->listeners_count > 0);
    if (server->state == SERVER_CLOSED) TL_ASSERT(server->connections_count == 0);
    if (server->state == SERVER_CLOSED) TL_ASSERT(server->exchanges_waiting_count == 0);
}

static void maybe_closed(struct http_server *server);

static void on_turn(uv_prepare_t *watch)
{
    struct http_server *server = TL_CAST(http_server, watch->data, HTTP_SERVER_MAGIC);
    /* First, because the pieces that this sends count toward the previous turn's budget. */
    http1_on_turn(server);
    http2_end_writes(server);
    audit_maybe_end_intervals(server);
    observer_on_turn(server);
    lists_on_turn(server);
    bool has_ticks = exchanges_resume(server);
    bool has_logins = logins_on_turn(server);
    read_audit_on_turn(server);
    /* These two come last, to send all output of the turn. */
    bool has_frames = http2_on_turn(server);
    http_socket_send_responses(server);
    bool has_paused = exchanges_are_paused(server);
    maybe_closed(server); /* closing may have waited for the hash of a password */
    if (has_ticks || has_logins || has_frames || has_paused || http1_has_work(server)) return;
    int err = uv_idle_stop(&server->busy);
    TL_ASSERT(err == 0);
}

/* ---- the overview ---- */

static void on_sample_timer(uv_timer_t *timer)
{
    struct http_server *server = TL_CAST(http_server, timer->data, HTTP_SERVER_MAGIC);
    uint64_t now_ns = clock_boottime_ns();
    if (now_ns >= server->saturation.sampled_ns + SATURATION_PERIOD_NS)
        saturation_add(&server->saturation, now_ns, pump_get_disk_times(server->pump));

    /* Only etcd's metrics show round trips, and a sharded cluster does not have these. */
    if (server->samples_count++ % SAMPLES_PER_PING == 0 && server->state == SERVER_OPEN &&
        !http_is_sharded(server))
        pump_ping_peers(server->pump);

    recorder_sample(server);
    observer_check(server);
    observer_save(server);
    use_keeper_sample(server);
    inquirer_expire(server);
}

static struct buf *on_inquiry(void *context, const struct inquiry *inquiry)
{
    struct http_server *server = TL_CAST(http_server, context, HTTP_SERVER_MAGIC);
    if (inquiry->kind == INQUIRY_FAULT) return faults_reply(server, inquiry->body);
    if (inquiry->kind == INQUIRY_STOPPING) {
        observer_record_stop(server, store_id_raft(&inquiry->from));
        node_demand_history(server->node, NODE_HISTORY_MEMBER);
        return buf_create(0);
    }
    return recorder_reply(server, inquiry->kind, inquiry->group, false);
}

static void open_overview(struct http_server *server)
{
    recorder_create(server);
    observer_create(server);
    use_keeper_open(server);
    inquirer_create(server);
    const struct inquiry_handlers handlers = {
        .context = server, .on_inquiry = on_inquiry, .on_end = inquirer_on_end};
    inquiries_set_handlers(server->pump, &handlers);
    int err = uv_timer_start(&server->sample_timer, on_sample_timer, SAMPLE_INTERVAL_MS,
                             SAMPLE_INTERVAL_MS);
    TL_ASSERT(err == 0);
}

/* ---- open ---- */

static void on_connection(uv_stream_t *listener, int status)
{
    struct http_server *server = TL_CAST(http_server, listener->data, HTTP_SERVER_MAGIC);
    check(server);
    struct admission *preauth = http_listener_admission(server, listener);
    if (status != 0) {
        server->counters.accept_failures_count++;
    } else if (admission_may_accept(preauth, listener)) {
        do {
            http_connection_accept(server, listener);
        } while (admission_may_accept_another(preauth, listener));
    }
}

/* Listens on the socket. Once libuv has taken ownership of it, sets *socket to -1. */
static int listen_on(struct http_server *server, int *socket)
{
    uv_tcp_t *listener = &server->listeners[server->listeners_count++];
    int err = uv_tcp_init(server->loop, listener);
    TL_ASSERT(err == 0); /* cannot fail, because no socket is created yet */
    listener->data = server;
    err = uv_tcp_open(listener, *socket);
    if (err != 0) return err;
    *socket = -1;
    return uv_listen((uv_stream_t *)listener, LISTEN_BACKLOG, on_connection);
}

static enum tl_err listen_at(struct http_server *server, const char *host, uint16_t port,
                             struct tl_fault *out_fault)
{
    struct listen_sockets sockets;
    enum tl_err result = listen_sockets_open(host, port, &sockets, out_fault);
    if (result != TL_OK) return result;
    if (server->listeners_count == 0) {
        listen_sockets_describe(&sockets, server->listening);
        server->port = listen_bound_port(sockets.fds[0]);
    }

    int err = 0;
    for (uint32_t i = 0; i < sockets.count && err == 0; i++) {
        err = listen_on(server, &sockets.fds[i]);
    }
    if (err != 0) {
        listen_sockets_close(&sockets);
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "cannot listen: %s", uv_strerror(err));
        return TL_ERR_FULL;
    }
    return TL_OK;
}

static void close_listeners(struct http_server *server, uv_close_cb on_closed)
{
    for (uint32_t i = 0; i < server->listeners_count; i++) {
        uv_close((uv_handle_t *)&server->listeners[i], on_closed);
    }
}

static void on_failed_listener_closed(uv_handle_t *handle)
{
    struct http_server *server = TL_CAST(http_server, handle->data, HTTP_SERVER_MAGIC);
    server->listeners_count--;
    if (server->listeners_count == 0) free(server);
}

enum tl_err http_server_open(const struct http_server_options *options, struct uv_loop_s *loop,
                             struct pump *pump, struct http_server **out_server,
                             struct tl_fault *out_fault)
{
    TL_ASSERT(options->request_timeout_ns > 0);
    TL_ASSERT(options->value_bytes_max > 0);
    TL_ASSERT(options->value_bytes_max <= VALUE_BYTES_MAX);
    TL_ASSERT(options->request_bytes_max <= VALUE_BYTES_MAX);
    TL_ASSERT(options->txn_ops_max <= TXN_COMPOUND_LIST_MAX);
    TL_ASSERT(options->connections_max > 0);
    TL_ASSERT(options->held_bytes_max > 0);

    struct http_server *server = xcalloc(1, sizeof *server);
    server->magic = HTTP_SERVER_MAGIC;
    server->options = *options;
    server->loop = loop;
    server->pump = pump;
    server->node = pump_node(pump);
    server->body_bytes_max = TL_MAX((size_t)options->value_bytes_max * 2, (size_t)TXN_BYTES_MAX) +
                             HTTP_BODY_OVERHEAD_BYTES;
    server->opened_ns = clock_boottime_ns();
    h2o_linklist_init_anchor(&server->paused_small);
    h2o_linklist_init_anchor(&server->paused_large);
    h2o_linklist_init_anchor(&server->paused_pieces);
    h2o_linklist_init_anchor(&server->awaiting);
    h2o_linklist_init_anchor(&server->sleeping);
    h2o_linklist_init_anchor(&server->streams);
    h2o_linklist_init_anchor(&server->starved);
    h2o_linklist_init_anchor(&server->lists);
    h2o_linklist_init_anchor(&server->lock_waiters);

    enum tl_err result = http_socket_try(server, out_fault);
    if (result == TL_OK)
        result = listen_at(server, options->listen_host, options->listen_port, out_fault);
    server->main_listeners_count = server->listeners_count;
    if (result == TL_OK && options->metrics_port != 0)
        result = listen_at(server, options->metrics_host, options->metrics_port, out_fault);
    if (result != TL_OK) {
        /* libuv closes handles in a later turn, so the last listener's callback frees the
         * server. */
        close_listeners(server, on_failed_listener_closed);
        if (server->listeners_count == 0) free(server);
        return result;
    }

    http1_create(server, maybe_closed);
    http2_create(server);
    uv_timer_t *const timers[] = {&server->close_timer,  &server->awaiting_timer,
                                  &server->sleep_timer,  &server->stream_timer,
                                  &server->sample_timer, &server->fail_timer};
    for (size_t i = 0; i < TL_COUNT_OF(timers); i++) {
        int err = uv_timer_init(loop, timers[i]);
        TL_ASSERT(err == 0);
        timers[i]->data = server;
    }

    token_cache_init(server);
    read_audit_init(server);
    etcd_counters_init(&server->counters);
    process_metrics_init(server);
    open_overview(server);
    exchanges_wake_later(server);

    int err = uv_idle_init(loop, &server->busy);
    TL_ASSERT(err == 0);
    server->busy.data = server;
    err = uv_prepare_init(loop, &server->turn_watch);
    TL_ASSERT(err == 0);
    server->turn_watch.data = server;
    err = uv_prepare_start(&server->turn_watch, on_turn);
    TL_ASSERT(err == 0);

    check(server);
    *out_server = server;
    return TL_OK;
}

uint16_t http_server_port(const struct http_server *server)
{
    return server->port;
}

const char *http_server_listening(const struct http_server *server)
{
    return server->listening;
}

/* ---- close ---- */

static void on_close_timer(uv_timer_t *timer)
{
    http_connections_shut_down(TL_CAST(http_server, timer->data, HTTP_SERVER_MAGIC), SHUT_RDWR);
}

static void on_grace_over(uv_timer_t *timer)
{
    struct http_server *server = TL_CAST(http_server, timer->data, HTTP_SERVER_MAGIC);
    http_connections_shut_down(server, SHUT_RD);
    uint64_t limit_ms = server->options.request_timeout_ns / NS_PER_MS + CLOSE_MARGIN_MS;
    limit_ms = TL_MIN(limit_ms, CLOSE_LIMIT_MS) - HTTP_CLOSE_GRACE_MS;
    int err = uv_timer_start(timer, on_close_timer, limit_ms, CLOSE_MARGIN_MS);
    TL_ASSERT(err == 0);
}

static void on_handle_closed(uv_handle_t *handle)
{
    struct http_server *server = TL_CAST(http_server, handle->data, HTTP_SERVER_MAGIC);
    server->closing_count--;
    if (server->closing_count > 0) return;
    server->state = SERVER_CLOSED;
    for (size_t i = 0; i < TL_COUNT_OF(server->readers); i++) {
        view_reader_destroy(TL_TAKE(&server->readers[i]));
    }
    check(server);
    server->on_closed(server->on_closed_context);
}

static void maybe_closed(struct http_server *server)
{
    check(server);
    if (server->state != SERVER_CLOSING) return;
    if (server->listeners_count > 0 || server->connections_count > 0) return;
    if (logins_is_hashing(server) || server->encoding_count > 0) return;
    if (uv_is_closing((const uv_handle_t *)&server->close_timer)) return;
    uv_handle_t *const handles[] = {
        (uv_handle_t *)&server->close_timer,     (uv_handle_t *)&server->awaiting_timer,
        (uv_handle_t *)&server->sleep_timer,     (uv_handle_t *)&server->busy,
        (uv_handle_t *)&server->turn_watch,      (uv_handle_t *)&server->stream_timer,
        (uv_handle_t *)&server->sample_timer,    (uv_handle_t *)&server->fail_timer,
        (uv_handle_t *)&server->read_audit.wake,
    };
    read_audit_stop(server);
    inquiries_set_handlers(server->pump, NULL);
    server->closing_count = TL_COUNT_OF(handles);
    for (size_t i = 0; i < TL_COUNT_OF(handles); i++) uv_close(handles[i], on_handle_closed);
}

static void on_listener_closed(uv_handle_t *handle)
{
    struct http_server *server = TL_CAST(http_server, handle->data, HTTP_SERVER_MAGIC);
    server->listeners_count--;
    maybe_closed(server);
}

void http_server_announce_stop(struct http_server *server)
{
    check(server);
    observer_record_stop(server, node_self(server->node));
    inquirer_announce_stop(server);
}

void http_server_close(struct http_server *server, void (*on_closed)(void *context), void *context)
{
    check(server);
    TL_ASSERT(server->state == SERVER_OPEN);
    server->state = SERVER_CLOSING;
    server->on_closed = on_closed;
    server->on_closed_context = context;
    close_listeners(server, on_listener_closed);
    token_cache_cancel(server);
    streams_tick_now(server);
    lock_waiters_stop(server);
    h2o_context_request_shutdown(&server->http1->context);
    http_connections_announce_stop(server);
    int err = uv_timer_start(&server->close_timer, on_grace_over, HTTP_CLOSE_GRACE_MS, 0);
    TL_ASSERT(err == 0);
}

void http_server_destroy(struct http_server *server)
{
    if (server == NULL) return;
    check(server);
    TL_ASSERT(server->state == SERVER_CLOSED);
    http2_destroy(server);
    http1_destroy(server);
    audit_maybe_end_intervals(server);
    inquirer_destroy(server);
    use_keeper_close(server);
    observer_destroy(server);
    recorder_destroy(server);
    free(server->logins);
    token_cache_deinit(&server->tokens);
    server->magic = 0;
    free(server);
}
