/* server.c - runs libh2o on the caller's loop: listening, accepting, closing.
 *
 * Closing: the next answer on each connection has the header "Connection: close". Clients first get
 *          some time for a last request,
 * because a request on a closing socket would have an unknown outcome. An idle connection would
 * stay open until its timeout, so its reading side is then shut down. For h2o that is the client's
 * end of file: it closes an idle connection at once, and a busy one after its answer. Connections
 * that are still open after the time limit, because a client does not read its answer, are shut
 * down in both directions. A request that still waits for the node keeps its connection until the
 * node answers, at the latest at its deadline. Closing is complete when the listener and the last
 * connection are closed.
 */

#include "http_internal.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "trilith/log.h"

#define NS_PER_MS 1000000u
#define CLOSE_GRACE_MS 1000u
#define CLOSE_LIMIT_MS 3000u /* below HTTP_CLOSE_TIMEOUT_MS of src/trilithd/main.c */
#define EXIT_STORAGE_FAILED 4

static void check(const struct http_server *server)
{
    TL_ASSERT(server->magic == HTTP_SERVER_MAGIC);
    TL_ASSERT((server->connections.next == &server->connections) ==
              (server->connections_count == 0));
    if (server->state == SERVER_OPEN) TL_ASSERT(server->listeners_count > 0);
    if (server->state == SERVER_CLOSED) TL_ASSERT(server->connections_count == 0);
    if (server->state == SERVER_CLOSED) TL_ASSERT(server->exchanges_waiting_count == 0);
}

uint64_t http_now_ns(void)
{
    struct timespec now;
    int err = clock_gettime(CLOCK_BOOTTIME, &now);
    TL_ASSERT(err == 0);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

void http_storage_failed(const struct tl_fault *fault)
{
    log_fault("storage_failed", fault);
    log_flush();
    _Exit(EXIT_STORAGE_FAILED);
}

struct view_reader *http_server_reader(struct http_server *server, raft_group group)
{
    TL_ASSERT(group < NODE_GROUPS_MAX);
    struct view_reader **reader = &server->readers[group];
    if (*reader != NULL) return *reader;
    struct views *views = node_views(server->node, group);
    if (views == NULL) return NULL;
    if (view_reader_create(views, reader) != TL_OK) {
        *reader = NULL; /* no reader slot is free: answered like a starting node, and tried again */
    }
    return *reader;
}

void http_server_forget_readers(struct http_server *server)
{
    if (!server->has_mode || !server->is_sharded) return;
    for (raft_group group = 0; group < TL_COUNT_OF(server->readers); group++) {
        if (server->readers[group] == NULL || node_views(server->node, group) != NULL) continue;
        view_reader_destroy(TL_TAKE(&server->readers[group]));
    }
}

/* The mode is read only once, because a cluster never changes it. */
bool http_has_cluster(struct http_server *server)
{
    if (server->has_mode) return true;
    struct node_status status;
    node_get_status(server->node, &status);
    server->has_mode = status.groups_count > 0;
    server->is_sharded = server->has_mode && status.is_sharded;
    return server->has_mode;
}

bool http_is_sharded(struct http_server *server)
{
    return http_has_cluster(server) && server->is_sharded;
}

static void on_busy(uv_idle_t *handle)
{
    (void)handle; /* the handle only has to be active */
}

void http_server_stay_awake(struct http_server *server)
{
    int err = uv_idle_start(&server->busy, on_busy);
    TL_ASSERT(err == 0);
}

/* ---- open ---- */

static void on_connection(uv_stream_t *listener, int status)
{
    struct http_server *server = TL_CAST(http_server, listener->data, HTTP_SERVER_MAGIC);
    check(server);
    if (status == 0) {
        http_connection_accept(server, listener);
    } else {
        server->counters.accept_failures_count++;
    }
}

static void add_handler(struct http_server *server, h2o_pathconf_t *path,
                        int (*on_request)(h2o_handler_t *handler, h2o_req_t *req))
{
    struct router_handler *handler =
        (struct router_handler *)h2o_create_handler(path, sizeof *handler);
    handler->super.on_req = on_request;
    handler->server = server;
}

static void configure(struct http_server *server)
{
    h2o_globalconf_t *config = &server->config;
    h2o_config_init(config);
    config->server_name = h2o_iovec_init(NULL, 0); /* respond.c adds the header at less cost */
    h2o_socket_buffer_prototype.allocator.max = HTTP_KEPT_BUFFERS_MAX;
    server->body_bytes_max =
        TL_MAX((size_t)server->options.value_bytes_max * 2, (size_t)TXN_BYTES_MAX) +
        HTTP_BODY_OVERHEAD_BYTES;
    /* This is the largest limit of all families, because h2o reads a body before the request is
     * routed. */
    config->max_request_entity_size = TL_MAX(server->body_bytes_max, (size_t)KVS_BODY_BYTES_MAX);
    config->http1.req_timeout = HTTP_IDLE_TIMEOUT_MS;
    /* No HTTP/2, neither by upgrade nor by its preface: libh2o 2.2.5 fails an assertion when a
     * client sends a WINDOW_UPDATE for a stream whose last bytes are being written. */
    config->http1.upgrade_to_http2 = 0;
    config->http2.callbacks.request_shutdown = NULL; /* would start a timer, also without HTTP/2 */
    h2o_hostconf_t *host =
        h2o_config_register_host(config, h2o_iovec_init(H2O_STRLIT("default")), 65535);
    TL_ASSERT(host != NULL);
    /* The fallback takes every path, also those that h2o's matching would not give to "/". */
    add_handler(server, &host->fallback_path, router_check_head);
    add_handler(server, &host->fallback_path, router_on_request);
    h2o_create_logger(&host->fallback_path, sizeof(h2o_logger_t))->log_access =
        http_connection_on_request_over;
    h2o_context_init(&server->context, server->loop, config);
    server->accept.ctx = &server->context;
    server->accept.hosts = config->hosts;
}

/* A port of 0 is the kernel's to choose. */
static uint16_t bound_port(const uv_tcp_t *listener)
{
    struct sockaddr_storage address;
    int address_bytes = (int)sizeof address;
    if (uv_tcp_getsockname(listener, (struct sockaddr *)&address, &address_bytes) != 0) return 0;
    return address.ss_family == AF_INET6 ? ntohs(((const struct sockaddr_in6 *)&address)->sin6_port)
                                         : ntohs(((const struct sockaddr_in *)&address)->sin_port);
}

/* The socket is libuv's from here on, unless it is not taken. */
static int listen_on(struct http_server *server, int *socket)
{
    uv_tcp_t *listener = &server->listeners[server->listeners_count++];
    int err = uv_tcp_init(server->loop, listener);
    TL_ASSERT(err == 0); /* opens nothing yet */
    listener->data = server;
    err = uv_tcp_open(listener, *socket);
    if (err != 0) return err;
    *socket = -1;
    return uv_listen((uv_stream_t *)listener, HTTP_LISTEN_BACKLOG, on_connection);
}

static enum tl_err listen_at(struct http_server *server, struct tl_fault *out_fault)
{
    const struct http_server_options *options = &server->options;
    struct listen_sockets sockets;
    enum tl_err result =
        listen_sockets_open(options->listen_host, options->listen_port, &sockets, out_fault);
    if (result != TL_OK) return result;
    listen_sockets_describe(&sockets, server->listening);
    int err = 0;
    for (uint32_t i = 0; i < sockets.count && err == 0; i++) {
        err = listen_on(server, &sockets.fds[i]);
    }
    if (err != 0) {
        listen_sockets_close(&sockets);
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "cannot listen: %s", uv_strerror(err));
        return TL_ERR_FULL;
    }
    server->port = bound_port(&server->listeners[0]);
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
    TL_ASSERT(options->connections_max > 0);
    TL_ASSERT(options->held_bytes_max > 0);
    struct http_server *server = calloc(1, sizeof *server);
    TL_ASSERT(server != NULL);
    server->magic = HTTP_SERVER_MAGIC;
    server->options = *options;
    server->loop = loop;
    server->pump = pump;
    server->node = pump_node(pump);
    server->opened_ns = http_now_ns();
    h2o_linklist_init_anchor(&server->connections);
    h2o_linklist_init_anchor(&server->holding);
    h2o_linklist_init_anchor(&server->paused_small);
    h2o_linklist_init_anchor(&server->paused_large);
    h2o_linklist_init_anchor(&server->written);
    h2o_linklist_init_anchor(&server->awaiting);
    enum tl_err result = http_socket_try(server, out_fault);
    if (result == TL_OK) result = listen_at(server, out_fault);
    if (result != TL_OK) {
        close_listeners(server, on_failed_listener_closed);
        if (server->listeners_count == 0) free(server);
        return result;
    }
    configure(server);
    int err = uv_timer_init(loop, &server->close_timer);
    TL_ASSERT(err == 0);
    server->close_timer.data = server;
    err = uv_timer_init(loop, &server->awaiting_timer);
    TL_ASSERT(err == 0);
    server->awaiting_timer.data = server;
    err = uv_idle_init(loop, &server->busy);
    TL_ASSERT(err == 0);
    server->busy.data = server;
    err = uv_prepare_init(loop, &server->turn_watch);
    TL_ASSERT(err == 0);
    server->turn_watch.data = server;
    err = uv_prepare_start(&server->turn_watch, exchange_on_turn);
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

void http_shut_down(const uv_tcp_t *tcp, int how)
{
    uv_os_fd_t fd;
    if (uv_fileno((const uv_handle_t *)tcp, &fd) == 0) {
        (void)shutdown(fd, how); /* ENOTCONN: the client was faster */
    }
}

static void shut_down_all(const struct http_server *server, int how)
{
    const h2o_linklist_t *all = &server->connections;
    for (h2o_linklist_t *link = all->next; link != all; link = link->next) {
        http_shut_down(&TL_CONTAINER_OF(link, struct connection, link)->tcp, how);
    }
}

static void on_close_timer(uv_timer_t *timer)
{
    shut_down_all(TL_CAST(http_server, timer->data, HTTP_SERVER_MAGIC), SHUT_RDWR);
}

static void on_farewell_over(uv_timer_t *timer)
{
    struct http_server *server = TL_CAST(http_server, timer->data, HTTP_SERVER_MAGIC);
    shut_down_all(server, SHUT_RD);
    uint64_t limit_ms = server->options.request_timeout_ns / NS_PER_MS + CLOSE_GRACE_MS;
    limit_ms = TL_MIN(limit_ms, CLOSE_LIMIT_MS) - HTTP_FAREWELL_MS;
    int err = uv_timer_start(timer, on_close_timer, limit_ms, CLOSE_GRACE_MS);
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

void http_server_maybe_closed(struct http_server *server)
{
    check(server);
    if (server->state != SERVER_CLOSING) return;
    if (server->listeners_count > 0 || server->connections_count > 0) return;
    if (uv_is_closing((const uv_handle_t *)&server->close_timer)) return;
    uv_handle_t *const handles[] = {
        (uv_handle_t *)&server->close_timer,
        (uv_handle_t *)&server->awaiting_timer,
        (uv_handle_t *)&server->busy,
        (uv_handle_t *)&server->turn_watch,
    };
    server->closing_count = TL_COUNT_OF(handles);
    for (size_t i = 0; i < TL_COUNT_OF(handles); i++) uv_close(handles[i], on_handle_closed);
}

static void on_listener_closed(uv_handle_t *handle)
{
    struct http_server *server = TL_CAST(http_server, handle->data, HTTP_SERVER_MAGIC);
    server->listeners_count--;
    http_server_maybe_closed(server);
}

void http_server_close(struct http_server *server, void (*on_closed)(void *context), void *context)
{
    check(server);
    TL_ASSERT(server->state == SERVER_OPEN);
    server->state = SERVER_CLOSING;
    server->on_closed = on_closed;
    server->on_closed_context = context;
    close_listeners(server, on_listener_closed);
    h2o_context_request_shutdown(&server->context);
    int err = uv_timer_start(&server->close_timer, on_farewell_over, HTTP_FAREWELL_MS, 0);
    TL_ASSERT(err == 0);
}

void http_server_destroy(struct http_server *server)
{
    if (server == NULL) return;
    check(server);
    TL_ASSERT(server->state == SERVER_CLOSED);
    h2o_context_dispose(&server->context);
    h2o_config_dispose(&server->config);
    server->magic = 0;
    free(server);
}
