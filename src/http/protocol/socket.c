/* socket.c - reads from and writes to the sockets of clients, in place of libh2o.
 *
 * libh2o 2.2.5 reads requests itself and has no hook for a partly received body. So this file
 * replaces its h2o_socket_read_start(), h2o_socket_read_stop() and h2o_socket_write(): the dynamic
 * linker prefers a program's definitions to those of a shared library, and they are weak symbols in
 * the static library of scripts/build-h2o. All bytes from clients arrive in pass_input(), which
 * checks and counts them before h2o sees them.
 *
 * These functions also save system calls. libh2o stops reading while it handles a request. libuv
 * 1.44 then forgets that epoll watches the socket, and adds it again for the next request, which
 * always fails. And libuv registers the socket again after each uv_write(), even if all bytes were
 * sent at once. With these functions the registration never changes.
 */

#include "protocol.h"

#include <errno.h>
#include <sys/socket.h>

#define JOINED_BYTES_MAX 2048u

/* ---- reading ---- */

/* Checks the input after h2o has seen it. While h2o waits for more, no handler runs that could
 * refuse the request. */
static void check_input(struct http_connection *connection)
{
    bool is_over = connection->socket == NULL || connection->is_aborted;
    if (is_over) return; /* h2o has closed the connection, or will */
    if (h2o_socket_is_reading(connection->socket)) http_connection_check_input(connection);
}

/* Checks the last new_bytes of h2o's buffer and passes them to h2o, or reports the end of the
 * input. */
static void pass_input(struct http_connection *connection, size_t new_bytes, bool has_ended)
{
    h2o_socket_t *socket = connection->socket;
    if (new_bytes > 0 && http_connection_maybe_switch(connection)) return;
    connection->has_read = true;
    socket->bytes_read = new_bytes;
    http_connection_scan_input(connection, new_bytes);
    if (new_bytes > 0 && !http_connection_check_caller(connection)) return;
    socket->_cb.read(socket, has_ended ? h2o_socket_error_closed : NULL);
    http_connection_count(connection);
    check_input(connection);
}

static void pass_plaintext(struct http_connection *connection, size_t new_bytes)
{
    if (new_bytes > 0) {
        pass_input(connection, new_bytes, false);
    } else if (connection->socket != NULL && tls_state(connection->tls) == TLS_ENDED) {
        http_tls_end(connection);
        pass_input(connection, 0, true);
    }
}

/* Passes bytes to h2o that have been read into the shared buffer. They are encrypted, or the first
 * of their connection. */
static void pass_shared(struct http_connection *connection, struct bytes arrived)
{
    if (!connection->has_received) {
        connection->has_received = true;
        connection->received_first_ms = uv_now(connection->server->loop);
        if (arrived.data[0] == TLS_FIRST_BYTE && !connection->remote.is_on_metrics_port)
            http_tls_begin(connection);
        if (connection->tls == NULL && http_is_open(connection->server))
            http_preauth_admit(connection);
    }

    if (connection->tls != NULL) {
        pass_plaintext(connection, http_tls_receive(connection, arrived));
        return;
    }

    /* If h2o's buffer cannot grow, report the end of the input, which closes the connection. */
    h2o_buffer_t **input = &connection->socket->input;
    h2o_iovec_t space = h2o_buffer_reserve(input, arrived.count);
    if (space.base != NULL) memcpy(space.base, arrived.data, arrived.count);
    size_t count = space.base != NULL ? arrived.count : 0;
    (*input)->size += count;
    pass_input(connection, count, count == 0);
}

/* Reads from the socket once. Returns whether the socket probably has more input. */
static bool read_once(struct http_connection *connection)
{
    h2o_buffer_t **input = &connection->socket->input;
    bool is_shared = connection->tls != NULL || !connection->has_received;
    h2o_iovec_t space = h2o_iovec_init(connection->server->http1->input, HTTP_PIECE_BYTES);
    if (!is_shared) space = h2o_buffer_reserve(input, H2O_SOCKET_INITIAL_INPUT_BUFFER_SIZE);
    /* Bytes that arrived before a connection was shut down could still be read. */
    bool is_over = connection->is_aborted || space.base == NULL;
    ssize_t count = is_over ? -1 : http_input_receive(connection, space.base, space.len);
    if (count <= 0) {
        if (count < 0) pass_input(connection, 0, true);
        return false;
    }
    if (is_shared) {
        pass_shared(connection, bytes_make(space.base, (size_t)count));
    } else {
        (*input)->size += (size_t)count;
        pass_input(connection, (size_t)count, false);
    }
    return (size_t)count == TL_MIN(space.len, (size_t)HTTP_PIECE_BYTES);
}

/* Reading stops only if more bytes arrive before the response is sent. They are left in the socket,
 * because the request points into h2o's buffer, which may move when it grows. During a stream or an
 * unlimited wait any input means that the client has disconnected, because no further request would
 * get a response. */
void http_socket_read(struct http_connection *connection, uint64_t deadline_ns)
{
    if (!h2o_socket_is_reading(connection->socket)) {
        (void)uv_read_stop((uv_stream_t *)&connection->tcp); /* always succeeds */
        if (connection->exchange != NULL) exchange_on_client_gone(connection->exchange);
        return;
    }
    bool is_new_preauth = !connection->has_received && admission_contains(&connection->preauth);
    if (is_new_preauth && !http_preauth_may_begin(connection)) return;
    while (read_once(connection) && connection->socket != NULL &&
           h2o_socket_is_reading(connection->socket) && uv_hrtime() < deadline_ns) {
    }
}

void h2o_socket_read_start(h2o_socket_t *socket, h2o_socket_cb on_read)
{
    struct http_connection *connection =
        TL_CAST(http_connection, socket->on_close.data, CONNECTION_MAGIC);
    connection->socket = socket;
    socket->_cb.read = on_read;
    (void)http_input_start(connection); /* after a failure, h2o's timeout closes the connection */
    /* The beginning of the next request may have arrived with the previous request. */
    if (connection->head.bytes == 0) http_connection_scan_input(connection, socket->input->size);
    http_connection_count(connection);
}

void h2o_socket_read_stop(h2o_socket_t *socket)
{
    TL_ASSERT(socket->ssl == NULL); /* h2o's own TLS is not used; see tls.c */
    socket->_cb.read = NULL;
}

/* ---- writing ---- */

static void end_write(struct http_connection *connection)
{
    h2o_socket_t *socket = connection->socket;
    h2o_socket_cb on_written = TL_TAKE(&socket->_cb.write);
    TL_ASSERT(on_written != NULL);
    uint64_t began_ns = http_preauth_begin_work(connection);
    /* The callback may close the connection, or start a pipelined request. */
    on_written(socket, TL_TAKE(&connection->write_error));
    check_input(connection);
    http_preauth_end_work(connection, began_ns);
}

static void on_rest_written(uv_write_t *request, int status)
{
    struct http_connection *connection = http_connection_of_tcp(request->handle);
    if (connection->socket == NULL) return; /* h2o has closed the connection */
    if (status != 0) connection->write_error = h2o_socket_error_io;
    buf_release(TL_TAKE(&connection->records));
    end_write(connection);
}

/* Fills `out_rest` with the bytes of `parts` that follow the first `sent_bytes`. Returns the number
 * of buffers in `out_rest`. */
static unsigned rest_of(const h2o_iovec_t *parts, size_t count, size_t sent_bytes,
                        uv_buf_t out_rest[HTTP_PARTS_MAX])
{
    unsigned rest_count = 0;
    for (size_t i = 0; i < count; i++) {
        size_t skipped_bytes = TL_MIN(sent_bytes, parts[i].len);
        size_t left_bytes = parts[i].len - skipped_bytes;
        sent_bytes -= skipped_bytes;
        if (left_bytes == 0) continue;
        out_rest[rest_count++] = uv_buf_init(parts[i].base + skipped_bytes, (unsigned)left_bytes);
    }
    return rest_count;
}

/* Writes without blocking. Returns how many bytes the kernel has accepted, or libuv's error. A
 * short response is sent in one part, which costs the kernel less than two, and by send(), which
 * bypasses the file layer of libuv's write(). libuv has nothing queued, because h2o has one write
 * at a time. */
static int try_parts(uv_stream_t *stream, const h2o_iovec_t *parts, size_t count, size_t bytes)
{
    char joined[JOINED_BYTES_MAX];
    size_t joined_bytes = 0;
    if (bytes > sizeof joined) {
        /* h2o_iovec_t has the same layout as uv_buf_t. */
        return uv_try_write(stream, (const uv_buf_t *)parts, (unsigned)count);
    }
    for (size_t i = 0; i < count; i++) {
        if (parts[i].len > 0) memcpy(joined + joined_bytes, parts[i].base, parts[i].len);
        joined_bytes += parts[i].len;
    }
    uv_os_fd_t fd;
    int err = uv_fileno((const uv_handle_t *)stream, &fd);
    if (err != 0) return err;
    ssize_t sent = send(fd, joined, joined_bytes, MSG_NOSIGNAL);
    if (sent >= 0) return (int)sent;
    return errno == EINTR || errno == ENOBUFS ? UV_EAGAIN : uv_translate_sys_error(errno);
}

/* Writes the parts, and queues what the kernel does not accept. Returns 1 if on_rest_written will
 * be called, 0 if everything was sent, and otherwise libuv's error. */
static int write_parts(struct http_connection *connection, const h2o_iovec_t *parts, size_t count,
                       size_t bytes)
{
    uv_stream_t *stream = (uv_stream_t *)&connection->tcp;
    int sent = try_parts(stream, parts, count, bytes);
    if (sent == (int)bytes) return 0;
    if (sent < 0 && sent != UV_EAGAIN) return sent;
    uv_buf_t rest[HTTP_PARTS_MAX];
    unsigned rest_count = rest_of(parts, count, sent > 0 ? (size_t)sent : 0, rest);
    int err = uv_write(&connection->rest, stream, rest, rest_count, on_rest_written);
    return err == 0 ? 1 : err;
}

/* Encrypts the parts and writes them, with the same result as write_parts(). The parts contain at
 * most one piece of a body. */
static int write_encrypted(struct http_connection *connection, const h2o_iovec_t *parts,
                           size_t count)
{
    struct bytes plaintext[HTTP_PARTS_MAX];
    for (size_t i = 0; i < count; i++) plaintext[i] = bytes_make(parts[i].base, parts[i].len);
    if (!tls_write(connection->tls, plaintext, count)) return UV_EPROTO;
    struct buf *records = tls_take_output(connection->tls);
    if (records == NULL) return 0;
    const h2o_iovec_t part = h2o_iovec_init(records->data, records->count);
    int result = write_parts(connection, &part, 1, part.len);
    if (result <= 0) {
        buf_release(records);
        return result;
    }
    connection->records = records;
    http_connection_count(connection);
    return result;
}

/* Sends what the kernel accepts at once, which usually is everything. */
static void begin_write(struct http_connection *connection)
{
    const h2o_iovec_t *parts = connection->parts;
    size_t count = connection->parts_count;
    size_t bytes = 0;
    for (size_t i = 0; i < count; i++) bytes += parts[i].len;
    int result = connection->tls != NULL ? write_encrypted(connection, parts, count)
                                         : write_parts(connection, parts, count, bytes);
    if (result > 0) return;
    if (result < 0) connection->write_error = h2o_socket_error_io;
    h2o_linklist_insert(&connection->server->http1->written, &connection->written);
}

/* Queues a write for http_socket_send_responses(). Sending the responses of a turn together is
 * cheaper than sending each one between two requests, and the turn's frames to peers go first.
 *
 * The response to a client's write is sent at once. That client's next write then arrives during
 * this turn, and shares a log commit with those of the other clients. */
void h2o_socket_write(h2o_socket_t *socket, h2o_iovec_t *parts, size_t count,
                      h2o_socket_cb on_written)
{
    struct http_connection *connection =
        TL_CAST(http_connection, socket->on_close.data, CONNECTION_MAGIC);
    TL_ASSERT(socket->ssl == NULL);
    TL_ASSERT(socket->_cb.write == NULL);
    TL_ASSERT(count <= HTTP_PARTS_MAX);

    socket->_cb.write = on_written;
    for (size_t i = 0; i < count; i++) {
        connection->parts[i] = parts[i];
        socket->bytes_written += parts[i].len;
    }
    connection->parts_count = count;

    if (connection->exchange != NULL && connection->exchange->on_written != NULL) {
        begin_write(connection);
    } else {
        h2o_linklist_insert(&connection->server->http1->unsent, &connection->written);
    }
    http_server_stay_awake(connection->server);
}

void http_socket_send_responses(struct http_server *server)
{
    h2o_linklist_t *unsent = &server->http1->unsent;
    while (!h2o_linklist_is_empty(unsent)) {
        struct http_connection *connection =
            TL_CONTAINER_OF(unsent->next, struct http_connection, written);
        h2o_linklist_unlink(&connection->written);
        uint64_t began_ns = http_preauth_begin_work(connection);
        begin_write(connection);
        http_preauth_end_work(connection, began_ns);
    }
}

void http_socket_end_writes(struct http_server *server)
{
    h2o_linklist_t written;
    h2o_linklist_init_anchor(&written);
    /* Writes that complete from now on wait for the next turn. */
    h2o_linklist_insert_list(&written, &server->http1->written);
    while (!h2o_linklist_is_empty(&written)) {
        struct http_connection *connection =
            TL_CONTAINER_OF(written.next, struct http_connection, written);
        h2o_linklist_unlink(&connection->written);
        end_write(connection);
    }
}

/* ---- checking that the replacement is in effect ---- */

static void on_trial_closed(uv_handle_t *handle)
{
    (void)handle; /* nothing to free, because the handle is on the stack */
}

/* h2o starts to read from a connection as soon as it accepts it. So this function lets it accept a
 * socket that is not open, on a temporary loop. */
enum tl_err http_socket_try(struct http_server *server, struct tl_fault *out_fault)
{
    struct http_connection connection = {
        .magic = CONNECTION_MAGIC, .server = server, .is_admitted = true};
    uv_loop_t loop;
    int err = uv_loop_init(&loop);
    if (err != 0) {
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "no event loop: %s", uv_strerror(err));
        return TL_ERR_FULL;
    }

    h2o_globalconf_t config;
    h2o_context_t context;
    h2o_config_init(&config);
    (void)h2o_config_register_host(&config, h2o_iovec_init(H2O_STRLIT("none")), 65535);
    h2o_context_init(&context, &loop, &config);
    h2o_accept_ctx_t accept = {.ctx = &context, .hosts = config.hosts};

    err = uv_tcp_init(&loop, &connection.tcp);
    TL_ASSERT(err == 0); /* cannot fail, because no socket is created yet */
    h2o_socket_t *socket = h2o_uv_socket_create((uv_stream_t *)&connection.tcp, on_trial_closed);
    socket->on_close.data = &connection;
    h2o_accept(&accept, socket);
    socket->_cb.read(socket, h2o_socket_error_closed); /* h2o closes the socket */

    h2o_context_dispose(&context); /* runs the loop once */
    h2o_config_dispose(&config);
    err = uv_loop_close(&loop);
    TL_ASSERT(err == 0);

    if (connection.socket != NULL) return TL_OK;
    tl_fault_set(out_fault, "", UINT32_MAX, 0,
                 "libh2o was linked with -Bsymbolic-functions; rebuild trilithd with the library "
                 "from scripts/build-h2o");
    return TL_ERR_INVALID;
}
