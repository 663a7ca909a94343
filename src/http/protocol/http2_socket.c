/* http2_socket.c - moves the bytes of an HTTP/2 session between its socket, TLS and nghttp2.
 *
 * A socket is read even while its output is blocked, because the client's resets and window updates
 * must arrive. All frames of a turn leave in one write. What the kernel does not
 * accept waits in connection->records, and no further frames are made until it has been written.
 */

#include "http2.h"

#include <errno.h>
#include <sys/socket.h>

/* The amount of input after which the time is checked, other than in a DATA frame. It can have 17
 * SETTINGS frames, each of which makes nghttp2 visit all streams. */
#define SLICE_BYTES ((size_t)256)

void http2_break(struct http2_session *session)
{
    session->is_broken = true;
    session->connection->is_aborted = true;
    http_connection_count(session->connection);
    http2_session_wake(session);
}

/* ---- reading ---- */

/* Passes plaintext to nghttp2 until deadline_ns, and keeps the rest in session->unparsed. */
static void parse(struct http2_session *session, struct bytes plaintext, uint64_t deadline_ns)
{
    while (plaintext.count > 0 && !session->connection->is_aborted) {
        size_t count = TL_MIN(plaintext.count, TL_MAX(session->data_left_bytes, SLICE_BYTES));
        if (nghttp2_session_mem_recv(session->frames, plaintext.data, count) < 0) {
            /* The preface is wrong, or nghttp2 has detected a flood. nghttp2 must not be given more
             * input. */
            if (!session->connection->is_aborted) session->server->counters.aborted_count++;
            http2_break(session);
            return;
        }
        session->data_left_bytes -= TL_MIN(count, session->data_left_bytes);
        plaintext = bytes_skip(plaintext, count);
        if (plaintext.count > 0 && uv_hrtime() >= deadline_ns) {
            session->unparsed = buf_copy(plaintext);
            return;
        }
    }
}

static void parse_records(struct http2_session *session, uint64_t deadline_ns)
{
    struct tls *tls = session->connection->tls;
    uint8_t *buffer = session->server->http1->input;
    while (session->unparsed == NULL && tls_has_input(tls) && !session->connection->is_aborted) {
        parse(session, bytes_make(buffer, tls_read(tls, buffer, HTTP_PIECE_BYTES)), deadline_ns);
        if (tls_has_input(tls) && uv_hrtime() >= deadline_ns) break;
    }
    if (tls_state(tls) == TLS_FAILED) session->server->counters.bad_records_count++;
    if (tls_state(tls) != TLS_ESTABLISHED) http2_break(session);
}

/* Returns whether the session has input that has left the socket and is not parsed yet. */
static bool has_input(const struct http2_session *session)
{
    const struct http_connection *connection = session->connection;
    return !connection->is_aborted && (session->unparsed != NULL ||
                                       (connection->tls != NULL && tls_has_input(connection->tls)));
}

/* Reads from the socket. An aborted session discards the bytes. */
static void receive(struct http2_session *session, uint64_t deadline_ns)
{
    struct http_connection *connection = session->connection;
    uint8_t *buffer = session->server->http1->input;
    ssize_t count = http_input_receive(connection, buffer, HTTP_PIECE_BYTES);
    if (count < 0) http2_break(session);
    if (count <= 0 || connection->is_aborted) return;
    if (connection->tls != NULL) {
        tls_feed(connection->tls, bytes_make(buffer, (size_t)count));
    } else {
        parse(session, bytes_make(buffer, (size_t)count), deadline_ns);
    }
}

void http2_socket_read(struct http2_session *session, uint64_t deadline_ns)
{
    struct http_connection *connection = session->connection;
    if (!has_input(session)) {
        receive(session, deadline_ns);
    } else if (session->unparsed != NULL) {
        struct buf *unparsed = TL_TAKE(&session->unparsed);
        parse(session, buf_bytes(unparsed), deadline_ns);
        buf_release(unparsed);
    }
    if (connection->tls != NULL && !connection->is_aborted) parse_records(session, deadline_ns);
    if (connection->is_aborted) return;
    http_connection_count(connection);
    http2_session_check_memory(session);
    http2_requests_serve(session);
    http2_session_wake(session);
    if (has_input(session)) http_input_enqueue(connection);
}

/* ---- writing ---- */

static void on_rest_written(uv_write_t *request, int status)
{
    struct http_connection *connection = http_connection_of_tcp(request->handle);
    buf_release(TL_TAKE(&connection->records));
    if (uv_is_closing((const uv_handle_t *)request->handle)) return;
    if (status != 0) http2_break(connection->http2);
    http_connection_count(connection);
    http2_session_wake(connection->http2);
}

/* Writes to the socket, and queues what the kernel does not accept. Returns false if the socket has
 * failed. Uses send(), which costs less than libuv's write; see socket.c. */
static bool write_socket(struct http2_session *session, struct bytes bytes)
{
    struct http_connection *connection = session->connection;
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

    /* Copy the frames together, so that they need only one write. */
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
        http2_break(session);
    }
    http_connection_count(session->connection);
    return bytes;
}
