/* http2_socket.c - moves the bytes of an HTTP/2 session between its socket, TLS and nghttp2.
 *
 * A socket is read once per turn, even while its output is blocked, because the client's resets and
 * window updates must arrive. All frames of a turn leave in one write. What the kernel does not
 * accept waits in connection->records, and no further frames are made until it has been written.
 */

#include "http2.h"

#include <errno.h>
#include <sys/socket.h>

/* Closes the connection in the next turn, without sending another frame. */
static void break_connection(struct http2_session *session)
{
    session->is_broken = true;
    session->connection->is_aborted = true;
    http_connection_count(session->connection);
    http2_session_wake(session);
}

/* ---- reading ---- */

static void receive(struct http2_session *session, struct bytes plaintext)
{
    if (session->connection->is_aborted || plaintext.count == 0) return;
    if (nghttp2_session_mem_recv(session->frames, plaintext.data, plaintext.count) >= 0) return;
    /* The preface is wrong, or nghttp2 has detected a flood. nghttp2 must not be given more
     * input. */
    if (!session->connection->is_aborted) session->server->counters.aborted_count++;
    break_connection(session);
}

static void receive_records(struct http2_session *session)
{
    struct tls *tls = session->connection->tls;
    struct http2 *http2 = session->server->http2;
    while (tls_has_input(tls) && !session->connection->is_aborted) {
        receive(session,
                bytes_make(http2->input, tls_read(tls, http2->input, sizeof http2->input)));
    }
    if (tls_state(tls) == TLS_FAILED) session->server->counters.bad_records_count++;
    if (tls_state(tls) != TLS_ESTABLISHED) break_connection(session);
}

void http2_socket_take(struct http2_session *session, struct bytes plaintext)
{
    receive(session, plaintext);
    if (session->connection->tls != NULL) receive_records(session);
    http_connection_count(session->connection);
    http2_requests_serve(session);
    http2_session_wake(session);
}

/* Provides the read buffer. If the socket was already read in this turn, the buffer is empty, which
 * makes libuv report UV_ENOBUFS and retry in the next turn. */
static void allocate_input(uv_handle_t *handle, size_t size, uv_buf_t *out_buffer)
{
    (void)size;
    const struct http2_session *session = http_connection_of_tcp(handle)->http2;
    struct http2 *http2 = session->server->http2;
    *out_buffer = uv_buf_init((char *)http2->input, session->has_read ? 0 : sizeof http2->input);
}

static void on_input(uv_stream_t *stream, ssize_t count, const uv_buf_t *buffer)
{
    struct connection *connection = http_connection_of_tcp(stream);
    struct http2_session *session = connection->http2;
    if (count == 0 || count == UV_ENOBUFS) return;
    if (count < 0) {
        break_connection(session);
        return;
    }
    session->has_read = true;
    struct bytes arrived = bytes_make(buffer->base, (size_t)count);
    if (connection->is_aborted) {
        http2_session_wake(session); /* the bytes are discarded */
    } else if (connection->tls != NULL) {
        tls_feed(connection->tls, arrived);
        http2_socket_take(session, bytes_make(NULL, 0));
    } else {
        http2_socket_take(session, arrived);
    }
}

bool http2_socket_start(struct http2_session *session)
{
    return uv_read_start((uv_stream_t *)&session->connection->tcp, allocate_input, on_input) == 0;
}

/* ---- writing ---- */

static void on_rest_written(uv_write_t *request, int status)
{
    struct connection *connection = http_connection_of_tcp(request->handle);
    buf_release(TL_TAKE(&connection->records));
    if (uv_is_closing((const uv_handle_t *)request->handle)) return;
    if (status != 0) break_connection(connection->http2);
    http_connection_count(connection);
    http2_session_wake(connection->http2);
}

/* Writes to the socket, and queues what the kernel does not accept. Returns false if the socket has
 * failed. Uses send(), which costs less than libuv's write; see socket.c. */
static bool write_socket(struct http2_session *session, struct bytes bytes)
{
    struct connection *connection = session->connection;
    uv_stream_t *stream = (uv_stream_t *)&connection->tcp;
    uv_os_fd_t fd;
    if (uv_fileno((const uv_handle_t *)stream, &fd) != 0) return false;
    ssize_t sent = send(fd, bytes.data, bytes.count, MSG_NOSIGNAL);
    if (sent == (ssize_t)bytes.count) return true;
    if (sent < 0 && errno != EAGAIN && errno != EINTR && errno != ENOBUFS) return false;
    struct buf *rest = buf_copy(bytes_skip(bytes, sent > 0 ? (size_t)sent : 0));
    const uv_buf_t buffer = uv_buf_init((char *)rest->data, rest->count);
    if (uv_write(&connection->rest, stream, &buffer, 1, on_rest_written) != 0) {
        buf_release(rest);
        return false;
    }
    connection->records = rest;
    session->blocked_since_ms = uv_now(session->server->loop);
    return true;
}

static bool write_plaintext(struct http2_session *session, struct bytes plaintext)
{
    struct tls *tls = session->connection->tls;
    if (tls == NULL) return write_socket(session, plaintext);
    if (!tls_write(tls, &plaintext, 1)) return false;
    struct buf *records = tls_take_output(tls);
    bool is_written = records == NULL || write_socket(session, buf_bytes(records));
    buf_release(records);
    return is_written;
}

size_t http2_socket_flush(struct http2_session *session, size_t bytes_max)
{
    TL_ASSERT(bytes_max <= HTTP_TURN_BYTES);
    if (session->is_broken || session->connection->records != NULL) return 0;
    uint8_t *output = session->server->http2->output;
    size_t bytes = 0;
    ssize_t count = 0;
    while (bytes < bytes_max) {
        const uint8_t *frame;
        count = nghttp2_session_mem_send(session->frames, &frame);
        if (count <= 0) break;
        TL_ASSERT((size_t)count <= HTTP2_FRAME_BYTES_MAX);
        memcpy(output + bytes, frame, (size_t)count);
        bytes += (size_t)count;
    }
    if (count < 0 || (bytes > 0 && !write_plaintext(session, bytes_make(output, bytes)))) {
        break_connection(session);
    }
    http_connection_count(session->connection);
    return bytes;
}
