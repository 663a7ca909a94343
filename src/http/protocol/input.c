/* input.c - decides when the connections of both protocols are read.
 *
 * libuv only reports that a socket has input. A connection then reads and parses for one step of
 * about HTTP_INPUT_STEP_NS. An admitted connection does that at once while the turn has time left,
 * and otherwise waits in a queue. Preauth connections always wait, follow the admitted connections,
 * and have a time limit of their own (admission.h). Input that waits stays in the kernel, whose
 * flow control slows the sender down.
 */

#include "protocol.h"

#include <errno.h>
#include <sys/socket.h>

#define PREAUTH_READ_BYTES 4096u
/* The number of queued connections that the loop continues to poll. Pausing a socket costs system
 * calls, but libuv repeats its poll as long as 1,024 sockets are ready. */
#define POLLED_UNREAD_MAX 512u

ssize_t http_input_receive(struct http_connection *connection, void *out_bytes, size_t capacity)
{
    capacity = TL_MIN(capacity, connection->is_admitted ? HTTP_PIECE_BYTES : PREAUTH_READ_BYTES);
    uv_os_fd_t fd;
    if (uv_fileno((const uv_handle_t *)&connection->tcp, &fd) != 0) return -1;
    ssize_t count = recv(fd, out_bytes, capacity, 0);
    if (count > 0) return count;
    if (count < 0 && (errno == EAGAIN || errno == EINTR)) return 0;
    (void)uv_read_stop((uv_stream_t *)&connection->tcp); /* always succeeds */
    return -1;
}

static void read_step(struct http_connection *connection)
{
    bool is_admitted = connection->is_admitted;
    uint64_t work_ns = http_preauth_begin_work(connection);
    uint64_t began_ns = uv_hrtime();
    if (connection->http2 != NULL) {
        http2_socket_read(connection->http2, began_ns + HTTP_INPUT_STEP_NS);
    } else if (connection->socket != NULL) {
        http_socket_read(connection, began_ns + HTTP_INPUT_STEP_NS);
    } else {
        http_connection_discard(connection);
    }
    if (is_admitted) connection->server->http1->input_ns += uv_hrtime() - began_ns;
    http_preauth_end_work(connection, work_ns);
}

void http_input_enqueue(struct http_connection *connection)
{
    struct http1 *http1 = connection->server->http1;
    if (admission_contains(&connection->preauth)) {
        http_preauth_enqueue(connection);
    } else if (!h2o_linklist_is_linked(&connection->unread)) {
        h2o_linklist_insert(&http1->unread, &connection->unread);
        http1->unread_count++;
    }
    if (!connection->is_admitted || http1->unread_count > POLLED_UNREAD_MAX) {
        (void)uv_read_stop((uv_stream_t *)&connection->tcp); /* always succeeds */
    }
    http_server_stay_awake(connection->server);
}

void http_input_forget(struct http_connection *connection)
{
    if (!h2o_linklist_is_linked(&connection->unread)) return;
    h2o_linklist_unlink(&connection->unread);
    connection->server->http1->unread_count--;
}

/* Provides no buffer, so that libuv calls on_readable() instead of reading. */
static void allocate_nothing(uv_handle_t *handle, size_t size, uv_buf_t *out_buffer)
{
    (void)handle;
    (void)size;
    *out_buffer = uv_buf_init(NULL, 0);
}

static void on_readable(uv_stream_t *stream, ssize_t count, const uv_buf_t *buffer)
{
    (void)count;
    (void)buffer;
    struct http_connection *connection = http_connection_of_tcp(stream);
    const struct http1 *http1 = connection->server->http1;
    if (connection->is_admitted && http1->unread_count == 0 &&
        http1->input_ns < HTTP_INPUT_TURN_NS) {
        read_step(connection);
    } else {
        http_input_enqueue(connection);
    }
}

bool http_input_start(struct http_connection *connection)
{
    int err = uv_read_start((uv_stream_t *)&connection->tcp, allocate_nothing, on_readable);
    return err == 0 || err == UV_EALREADY;
}

static void resume(struct http_connection *connection)
{
    if (uv_is_closing((const uv_handle_t *)&connection->tcp)) return;
    (void)http_input_start(connection); /* if this fails, so does the read */
    read_step(connection);
}

/* Accepts and reads the waiting preauth connections of one port. */
static void resume_preauth(struct http_server *server, struct admission *preauth)
{
    for (uv_stream_t *listener; (listener = admission_dequeue_listener(preauth)) != NULL;) {
        http_connection_accept(server, listener);
    }
    for (struct admission_entry *entry; (entry = admission_dequeue(preauth)) != NULL;) {
        resume(TL_CONTAINER_OF(entry, struct http_connection, preauth));
    }

    /* Their turn begins here, so that their output counts against their next input. */
    admission_begin_turn(preauth, uv_hrtime());
    if (admission_has_queued(preauth)) exchanges_wake_later(server);
}

void http_input_on_turn(struct http_server *server)
{
    struct http1 *http1 = server->http1;
    http1->input_ns = 0;
    while (http1->unread_count > 0 && http1->input_ns < HTTP_INPUT_TURN_NS) {
        struct http_connection *connection =
            TL_CONTAINER_OF(http1->unread.next, struct http_connection, unread);
        http_input_forget(connection);
        resume(connection);
    }

    struct http_connection *unparked = http_preauth_unpark(server);
    if (unparked != NULL) resume(unparked);
    resume_preauth(server, &http1->preauth);
    if (server->options.metrics_port != 0) resume_preauth(server, &http1->scrapers);
    if (!h2o_linklist_is_empty(&http1->parked)) exchanges_wake_later(server);
}
