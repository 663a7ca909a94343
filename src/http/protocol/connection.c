/* connection.c - accepts client connections, checks their input, and aborts them.
 *
 * Slow clients must not use up the server's memory. Request bodies and responses that have not been
 * transferred completely share one limit, held_bytes_max. When that limit is reached, the
 * connections whose clients have been slow for longest are closed. If no client has been slow, the
 * request that needs more memory is refused with 429. Requests of at most HTTP_SMALL_BYTES are not
 * counted and never refused for this reason. When the number of connections is at its limit, the
 * one that has been idle for longest is closed to admit a new one. An HTTP/2 connection has many
 * requests, so all of them are counted, however small they are. Connections on which no caller has
 * been admitted have limits of their own (preauth.c).
 *
 * A handler may abort a connection, but the connection's memory is freed only in a later turn, and
 * is counted until then. Up to ABORTED_CREDIT_BYTES of that memory can be reserved in advance, so
 * that the request which has displaced a slow client is served.
 *
 * Memory is reserved before it is allocated. A response can be six times as large as the values in
 * it, so it reserves its encoded size while it grows; see respond_make_text().
 */

#include "protocol.h"
#include "transfer.h"

#include <fcntl.h>
#include <malloc.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "trilith/base/alloc.h"

/* The most connections that a search for slow clients examines. */
#define SLOW_CLIENT_CHECKS_MAX 64u
#define UNREADABLE_RESPONSE_BYTES 119u /* size of h2o's response to input that is not HTTP/1 */
#define REFUSAL_BYTES_MAX 1024u
/* At the connection limit, this many preauth connections may replace idle admitted connections. */
#define DISPLACING_PREAUTH_MAX 64u
#define ABORTED_CREDIT_BYTES (16u * 1024u * 1024u)
#define TRIM_INTERVAL_BYTES (16u * 1024u * 1024u)

struct http_connection *http_connection_of_tcp(void *tcp)
{
    /* tcp->data belongs to h2o. */
    struct http_connection *connection =
        TL_CONTAINER_OF((uv_tcp_t *)tcp, struct http_connection, tcp);
    TL_ASSERT(connection->magic == CONNECTION_MAGIC);
    return connection;
}

struct http_connection *http_connection_of_request(const h2o_req_t *req)
{
    const h2o_socket_t *socket = req->conn->callbacks->get_socket(req->conn);
    return TL_CAST(http_connection, socket->on_close.data, CONNECTION_MAGIC);
}

static void move_to_end(h2o_linklist_t *list, h2o_linklist_t *link)
{
    http_unlink(link);
    h2o_linklist_insert(list, link);
}

/* ---- memory held for clients ---- */

static size_t held_bytes_of(const struct http_connection *connection)
{
    if (connection->is_aborted && !connection->is_admitted) return 0;
    if (connection->http2 != NULL) return http2_held_bytes(connection->http2);
    if (connection->socket == NULL) return 0;
    const h2o_buffer_t *input = connection->socket->input;
    const struct exchange *exchange = connection->exchange;
    size_t bytes = input->bytes != NULL ? input->capacity : 0;
    if (exchange != NULL) bytes += exchange_held_bytes(exchange);
    if (connection->records != NULL) bytes += connection->records->capacity;
    return bytes > HTTP_SMALL_BYTES || !connection->is_admitted ? bytes : 0;
}

/* Updates the place of an HTTP/2 connection in http1->holding. Such a connection may hold memory
 * for days. It is listed only while the server waits for its client, so that it does not hide slow
 * clients from http_reserve_memory(). */
static void list_http2(struct http_connection *connection)
{
    uint64_t since_ms = http2_waiting_since_ms(connection->http2);
    if (since_ms == UINT64_MAX) {
        http_unlink(&connection->holding);
    } else if (since_ms != connection->waiting_since_ms ||
               !h2o_linklist_is_linked(&connection->holding)) {
        connection->waiting_since_ms = since_ms;
        move_to_end(&connection->server->http1->holding, &connection->holding);
    }
}

/* Buffers that grow side by side leave gaps in the heap, which can be as large as the buffers
 * together and stay resident. So while more than half of the limit is held, the free pages are
 * returned to the kernel from time to time. Below that, keeping them saves page faults. */
static void maybe_trim_heap(struct http_server *server, size_t added_bytes)
{
    if (server->held_bytes <= server->options.held_bytes_max / 2) return;
    server->http1->untrimmed_bytes += added_bytes;
    size_t interval_bytes = TL_MIN(server->options.held_bytes_max / 8, TRIM_INTERVAL_BYTES);
    if (server->http1->untrimmed_bytes < interval_bytes) return;
    server->http1->untrimmed_bytes = 0;
    (void)malloc_trim(0);
}

void http_connection_count(struct http_connection *connection)
{
    struct http_server *server = connection->server;
    size_t bytes = held_bytes_of(connection);

    /* Preauth memory has a limit of its own, so that it cannot displace admitted clients. */
    if (!connection->is_admitted) {
        if (connection->tls != NULL) bytes += tls_memory_bytes(connection->tls);
        if (admission_contains(&connection->preauth))
            admission_set_bytes(http_connection_admission(connection), &connection->preauth, bytes);
        return;
    }

    TL_ASSERT(server->held_bytes >= connection->held_bytes);
    server->held_bytes = server->held_bytes - connection->held_bytes + bytes;
    if (bytes > connection->held_bytes) maybe_trim_heap(server, bytes - connection->held_bytes);
    connection->held_bytes = bytes;
    if (connection->is_aborted) {
        server->http1->aborted_bytes -= connection->aborted_bytes;
        server->http1->aborted_bytes += bytes;
        connection->aborted_bytes = bytes;
    }

    /* http_reserve_memory() searches this list for connections whose abort would free memory. */
    if (bytes == 0 || connection->is_aborted) {
        http_unlink(&connection->holding);
    } else if (connection->http2 != NULL) {
        list_http2(connection);
    } else if (!h2o_linklist_is_linked(&connection->holding)) {
        http_connection_wait(connection);
    }
}

void http_connection_wait(struct http_connection *connection)
{
    struct http_server *server = connection->server;
    connection->waiting_since_ms = uv_now(server->loop);
    if (connection->held_bytes > 0 && !connection->is_aborted)
        move_to_end(&server->http1->holding, &connection->holding);
}

void http_connection_begin_stream(struct http_connection *connection)
{
    move_to_end(&connection->server->http1->streaming, &connection->link);
    (void)http_input_start(connection); /* after a failure, the next write fails too */
}

void http_connection_place(struct http_connection *connection, bool is_working)
{
    struct http1 *http1 = connection->server->http1;
    move_to_end(is_working ? &http1->streaming : &http1->connections, &connection->link);
}

/* Returns when the server began to wait for this client, or UINT64_MAX if it does not wait. */
static uint64_t waiting_since_ms(const struct http_connection *connection)
{
    if (connection->http2 != NULL) return http2_waiting_since_ms(connection->http2);
    const struct exchange *exchange = connection->exchange;
    if (exchange != NULL && !exchange->has_responded) return UINT64_MAX;
    if (exchange != NULL && exchange->next_piece != NULL && !exchange->is_piece_unsent)
        return UINT64_MAX;
    if (exchange != NULL && exchange->stream != NULL && exchange->stream->piece == NULL)
        return UINT64_MAX;
    return connection->waiting_since_ms;
}

/* Returns whether the connection's output waits behind that of other clients. */
static bool awaits_turn(const struct http_connection *connection)
{
    if (connection->http2 != NULL) return http2_can_send(connection->http2);
    return connection->exchange != NULL && connection->exchange->waiting == EXCHANGE_PAUSED;
}

/* Returns whether the connection has a watch or a similar stream, and has transferred at least what
 * is due in one second for its memory. */
static bool is_reading_watcher(const struct http_connection *connection, uint64_t transferred_bytes)
{
    if (transferred_bytes < connection->held_bytes / HTTP_TRANSFER_S) return false;
    if (connection->http2 != NULL) return http2_has_stream(connection->http2);
    return connection->exchange != NULL && connection->exchange->stream != NULL;
}

/* Returns whether the client is slow, and otherwise records its progress. Completed writes would be
 * too coarse a measure when many clients share a link, so the kernel's counters are used. They are
 * read only here, so the first check of a wait also credits earlier bytes. */
static bool check_slow(struct http_connection *connection, bool spares_watchers)
{
    uint64_t now_ms = uv_now(connection->server->loop);
    uint64_t since_ms = TL_MAX(waiting_since_ms(connection), connection->progress_ms);
    if (since_ms == UINT64_MAX ||
        now_ms - TL_MAX(since_ms, connection->checked_ms) < HTTP_PATIENCE_MS)
        return false;
    uv_os_fd_t fd;
    if (connection->held_bytes == 0 || uv_fileno((uv_handle_t *)&connection->tcp, &fd) != 0)
        return true;

    struct tcp_transfer transfer = tcp_transfer_of(fd);
    uint64_t due_bytes = connection->held_bytes / HTTP_TRANSFER_S * (now_ms - since_ms) / 1000u;
    bool is_spared = spares_watchers && is_reading_watcher(connection, transfer.bytes);
    uint64_t long_patience_ms = HTTP_LONG_PATIENCE_S * 1000u;
    if (transfer.idle_ms < (is_spared ? long_patience_ms : HTTP_PATIENCE_MS) &&
        transfer.bytes > connection->progress_bytes + due_bytes) {
        connection->progress_ms = now_ms - transfer.idle_ms;
        connection->progress_bytes = transfer.bytes;
    } else if ((is_spared || transfer.is_congested || awaits_turn(connection)) &&
               now_ms - since_ms < long_patience_ms) {
        connection->checked_ms = now_ms;
    } else {
        return true;
    }
    move_to_end(&connection->server->http1->holding, &connection->holding);
    return false;
}

/* Returns whether watchers keep their memory for the long patience. Watchers that are short of CPU
 * pause for seconds, and after an eviction they reconnect and ask for the same events. But watchers
 * that have stopped look the same, and would delay the waiting streams each time that they fill the
 * memory. So the long patience is suspended when slow clients have lost half of the memory. */
static bool may_spare_watchers(const struct http_server *server)
{
    return uv_now(server->loop) >= server->http1->evictions_end_ms ||
           server->http1->evicted_bytes < server->options.held_bytes_max / 2;
}

/* Adds to the memory that slow clients have lost. The sum begins anew after the longest time for
 * which a stream waits. */
static void count_eviction(struct http_server *server, size_t bytes)
{
    uint64_t now_ms = uv_now(server->loop);
    if (now_ms >= server->http1->evictions_end_ms) {
        server->http1->evictions_end_ms = now_ms + HTTP_MEMORY_WAIT_S * 1000u;
        server->http1->evicted_bytes = 0;
    }
    server->http1->evicted_bytes += bytes;
}

bool http_reserve_memory(struct http_server *server, size_t bytes, size_t bytes_max)
{
    bool can_wait = bytes_max < server->options.held_bytes_max;
    h2o_linklist_t *link = server->http1->holding.next;
    for (uint32_t i = 0; i < SLOW_CLIENT_CHECKS_MAX && link != &server->http1->holding; i++) {
        if (server->held_bytes - server->http1->aborted_bytes + bytes <= bytes_max) break;
        struct http_connection *connection = TL_CONTAINER_OF(link, struct http_connection, holding);
        link = link->next;
        bool spares_watchers = can_wait && may_spare_watchers(server);
        if (!check_slow(connection, spares_watchers)) continue;
        if (spares_watchers) count_eviction(server, connection->held_bytes);
        http_connection_abort(connection, failure_of_err(TL_ERR_FULL));
    }
    size_t credit_bytes = TL_MIN(server->http1->aborted_bytes, (size_t)ABORTED_CREDIT_BYTES);
    return server->held_bytes - credit_bytes + bytes <= bytes_max;
}

bool http_connection_reserve(const struct http_connection *connection, size_t bytes,
                             size_t bytes_max)
{
    if (connection->is_admitted) return http_reserve_memory(connection->server, bytes, bytes_max);
    return held_bytes_of(connection) + bytes <= http_preauth_bytes_max(connection);
}

/* ---- the end of a connection ---- */

static bool refuse_the_rest(struct http_connection *connection);
static void continue_as_http2(struct http_connection *connection);

static void shut_down(const uv_tcp_t *tcp, int how)
{
    uv_os_fd_t fd;
    if (uv_fileno((const uv_handle_t *)tcp, &fd) == 0) {
        (void)shutdown(fd, how); /* fails only if the client has already disconnected */
    }
}

void http_connections_announce_stop(const struct http_server *server)
{
    const h2o_linklist_t *lists[] = {&server->http1->connections, &server->http1->streaming};
    for (size_t i = 0; i < TL_COUNT_OF(lists); i++) {
        for (h2o_linklist_t *link = lists[i]->next; link != lists[i]; link = link->next) {
            struct http2_session *session =
                TL_CONTAINER_OF(link, struct http_connection, link)->http2;
            if (session != NULL) http2_announce_stop(session);
        }
    }
}

void http_connections_shut_down(const struct http_server *server, int how)
{
    const h2o_linklist_t *lists[] = {&server->http1->connections, &server->http1->streaming};
    for (size_t i = 0; i < TL_COUNT_OF(lists); i++) {
        for (h2o_linklist_t *link = lists[i]->next; link != lists[i]; link = link->next) {
            struct http_connection *connection =
                TL_CONTAINER_OF(link, struct http_connection, link);
            /* A preauth connection would have to wait for its turn to notice the shutdown. */
            if (admission_contains(&connection->preauth) &&
                (how == SHUT_RDWR || !connection->has_received)) {
                http_preauth_remove(connection);
                http_connection_cut(connection);
            } else if (connection->http2 != NULL && how == SHUT_RD) {
                http2_stop(connection->http2);
            } else {
                shut_down(&connection->tcp, how);
            }
        }
    }
}

static void on_connection_closed(uv_handle_t *handle)
{
    struct http_connection *connection = http_connection_of_tcp(handle);
    struct http_server *server = connection->server;

    /* In these two cases h2o has closed only its own descriptor, and the connection continues on a
     * duplicate. */
    if (connection->refused_fd >= 0 && refuse_the_rest(connection)) return;
    if (connection->preface != NULL) {
        continue_as_http2(connection);
        return;
    }

    if (connection->http2 != NULL) {
        http2_session_destroy(TL_TAKE(&connection->http2));
        http_connection_count(connection);
        if (!connection->has_had_request) server->counters.requestless_count++;
    }

    tls_destroy(TL_TAKE(&connection->tls));
    http_preauth_remove(connection);
    http_input_forget(connection);
    h2o_linklist_unlink(&connection->link);
    TL_ASSERT(!h2o_linklist_is_linked(&connection->holding));
    TL_ASSERT(connection->held_bytes == 0);
    server->connections_count--;
    server->metrics_connections_count -= connection->remote.is_on_metrics_port;

    buf_release(connection->records);
    connection->magic = 0;
    free(connection);
    server->http1->on_connection_closed(server);
}

void http_connection_close(struct http_connection *connection)
{
    uv_close((uv_handle_t *)&connection->tcp, on_connection_closed);
}

static void end_refusal(struct http_connection *connection)
{
    h2o_timeout_unlink(&connection->refusal_timeout);
    uv_close((uv_handle_t *)&connection->tcp, on_connection_closed);
}

static void on_refusal_timeout(h2o_timeout_entry_t *entry)
{
    end_refusal(TL_CONTAINER_OF(entry, struct http_connection, refusal_timeout));
}

void http_connection_discard(struct http_connection *connection)
{
    uint8_t *discarded = connection->server->http1->input;
    if (http_input_receive(connection, discarded, HTTP_PIECE_BYTES) < 0) end_refusal(connection);
}

/* If a server closes a connection while the client is still sending, the client gets a reset and
 * may lose the response (RFC 9112 9.6). So the connection of a refused request is closed for
 * sending only, and further input is discarded until the client closes it too, for a second at
 * most. Returns false if the connection has ended already. */
static bool refuse_the_rest(struct http_connection *connection)
{
    struct http_server *server = connection->server;
    uv_tcp_t *tcp = &connection->tcp;
    int fd = connection->refused_fd;
    connection->refused_fd = -1;
    bool has_ended = server->state != SERVER_OPEN || shutdown(fd, SHUT_WR) != 0;
    if (has_ended || uv_tcp_init(server->loop, tcp) != 0) {
        (void)close(fd);
        return false;
    }
    int err = uv_tcp_open(tcp, fd);
    bool is_reading = err == 0 && http_input_start(connection);
    TL_ASSERT(is_reading); /* cannot fail for a connected socket */
    connection->refusal_timeout = (h2o_timeout_entry_t){.cb = on_refusal_timeout};
    h2o_timeout_link(server->loop, &server->http1->context.one_sec_timeout,
                     &connection->refusal_timeout);
    return true;
}

/* Duplicates the descriptor for refuse_the_rest(), because h2o closes its own. */
static void keep_for_refusal(struct http_connection *connection)
{
    int fd;
    if (uv_fileno((uv_handle_t *)&connection->tcp, &fd) != 0) return;
    /* On failure the connection just closes. */
    connection->refused_fd = fcntl(fd, F_DUPFD_CLOEXEC, 0);
}

/* Responds to a request that has not arrived completely, which h2o cannot do while it reads. */
static void send_refusal(struct http_connection *connection, const struct failure *failure)
{
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    h2o_timestamp_t now;
    h2o_get_timestamp(&connection->server->http1->context, &pool, &now);

    struct text body = text_make(&pool, REFUSAL_BYTES_MAX);
    failure_add(&body, failure, bytes_make(NULL, 0));
    text_end_line(&body);
    struct text text = text_make(&pool, REFUSAL_BYTES_MAX);
    text_printf(&text,
                "HTTP/1.1 %d %s\r\nDate: %s\r\nConnection: close\r\nContent-Length: %zu\r\n"
                "Content-Type: application/json\r\nCache-Control: no-store\r\n%s%s\r\n",
                failure->status, status_reason(failure->status), now.str->rfc1123, body.count,
                failure->status == 429 || failure->status == 503 ? "Retry-After: 1\r\n" : "",
                failure->status == 401 ? "WWW-Authenticate: Bearer\r\n" : "");
    text_add(&text, text_bytes(&body));

    const struct bytes plaintext = text_bytes(&text);
    const uv_buf_t buffer = uv_buf_init(text.data, (unsigned)text.count);
    if (connection->tls == NULL) {
        /* The client may have disconnected. */
        (void)uv_try_write((uv_stream_t *)&connection->tcp, &buffer, 1);
    } else if (tls_write(connection->tls, &plaintext, 1)) {
        http_tls_end(connection);
    }
    h2o_mem_clear_pool(&pool);
}

/* Makes the current or next write fail, upon which h2o frees the request and closes the socket. */
static void fail_writes(struct http_connection *connection)
{
    shut_down(&connection->tcp, SHUT_RDWR);
    http_link(&connection->server->http1->failing, &connection->failing);
}

void http_connections_resume_aborted(struct http_server *server)
{
    h2o_linklist_t due;
    h2o_linklist_init_anchor(&due);
    h2o_linklist_insert_list(&due, &server->http1->failing);
    while (!h2o_linklist_is_empty(&due)) {
        struct http_connection *connection =
            TL_CONTAINER_OF(due.next, struct http_connection, failing);
        move_to_end(&server->http1->failing, &connection->failing);
        struct exchange *exchange = connection->exchange;
        if (exchange != NULL && exchange->has_responded && exchange->waiting == EXCHANGE_PAUSED)
            exchange_resume(exchange);
    }
}

void http_connection_abort(struct http_connection *connection, const struct failure *failure)
{
    TL_ASSERT(!connection->is_aborted);
    if (connection->http2 != NULL) {
        http2_abort(connection->http2);
        return;
    }

    h2o_socket_t *socket = connection->socket;
    TL_ASSERT(socket != NULL);
    connection->is_aborted = true;
    connection->server->counters.aborted_count++;
    http_connection_count(connection);

    if (!h2o_socket_is_reading(socket)) {
        fail_writes(connection);
        return;
    }

    if (socket->input->size > 0) {
        send_refusal(connection, failure);
        keep_for_refusal(connection);
    }
    socket->_cb.read(socket, h2o_socket_error_closed); /* h2o closes the connection */
}

void http_connection_drop(struct http_connection *connection)
{
    h2o_socket_t *socket = connection->socket;
    TL_ASSERT(h2o_socket_is_reading(socket));
    connection->is_aborted = true;
    socket->_cb.read(socket, h2o_socket_error_closed); /* h2o closes the connection */
}

void http_connection_cut(struct http_connection *connection)
{
    if (connection->refused_fd >= 0) (void)close(connection->refused_fd);
    connection->refused_fd = -1;
    if (connection->preface != NULL) (void)close(connection->preface_fd);
    buf_release(TL_TAKE(&connection->preface));
    if (uv_is_closing((const uv_handle_t *)&connection->tcp)) return;
    if (connection->http2 != NULL) {
        http2_break(connection->http2);
    } else if (connection->socket == NULL) {
        end_refusal(connection);
    } else if (h2o_socket_is_reading(connection->socket)) {
        http_connection_drop(connection);
    } else {
        connection->is_aborted = true;
        fail_writes(connection);
        if (connection->exchange != NULL) exchange_cancel(connection->exchange);
    }
}

/* h2o neither counts nor logs the input that its HTTP/1 parser refuses. Its response to such input
 * is recognized by the number of bytes that were sent after the last response to a request. */
static void on_socket_closed(void *memory)
{
    struct http_connection *connection = TL_CAST(http_connection, memory, CONNECTION_MAGIC);
    size_t sent_bytes = TL_TAKE(&connection->socket)->bytes_written;
    http_unlink(&connection->written);
    http_unlink(&connection->failing);
    http_connection_count(connection);
    if (connection->preface != NULL) return;
    http_tls_on_closed(connection);
    struct http_counters *counters = &connection->server->counters;
    if (sent_bytes - connection->responded_bytes == UNREADABLE_RESPONSE_BYTES) {
        connection->server->http1->unparsed_count++;
    }
    if (!connection->has_had_request) counters->requestless_count++;
}

/* ---- the switch to HTTP/2 ---- */

/* h2o waits for more input until it has the four bytes "PRI ". It cannot release a socket without
 * closing it, so the connection continues on a duplicate of the descriptor. */
bool http_connection_maybe_switch(struct http_connection *connection)
{
    const h2o_buffer_t *input = connection->socket->input;
    struct bytes received = bytes_make(input->bytes, input->size);
    if (connection->has_had_request || connection->remote.is_on_metrics_port ||
        !bytes_have_prefix(received, bytes_of(HTTP2_FIRST_BYTES)))
        return false;
    int fd;
    if (uv_fileno((uv_handle_t *)&connection->tcp, &fd) == 0) {
        connection->preface_fd = fcntl(fd, F_DUPFD_CLOEXEC, 0);
        if (connection->preface_fd >= 0) connection->preface = buf_copy(received);
    }
    if (connection->preface == NULL) connection->server->counters.accept_failures_count++;
    http_connection_drop(connection);
    return true;
}

/* Starts the HTTP/2 session on the duplicated descriptor, after h2o has closed the original. */
static void continue_as_http2(struct http_connection *connection)
{
    struct buf *preface = TL_TAKE(&connection->preface);
    int err = uv_tcp_init(connection->server->loop, &connection->tcp);
    TL_ASSERT(err == 0); /* cannot fail, because no socket is created yet */
    if (uv_tcp_open(&connection->tcp, connection->preface_fd) == 0) {
        connection->is_aborted = false;
        http2_session_open(connection, buf_bytes(preface));
    } else {
        (void)close(connection->preface_fd);
        http_connection_close(connection);
    }
    buf_release(preface);
}

/* ---- requests as they arrive ---- */

void http_connection_scan_input(struct http_connection *connection, size_t new_bytes)
{
    const h2o_buffer_t *input = connection->socket->input;
    struct head *head = &connection->head;
    TL_ASSERT(new_bytes <= input->size);
    if (connection->failure != NULL || new_bytes == 0) return;
    struct bytes request = bytes_make(input->bytes, input->size);
    size_t checked_bytes = input->size - new_bytes;
    if (head->bytes == 0) {
        connection->failure = head_check(request, head);
        if (connection->failure != NULL || head->bytes == 0) return;
        if (head->has_trailing_blanks) head_move_blanks((uint8_t *)input->bytes, head);
        checked_bytes = head->bytes;
    }
    if (!head->is_chunked) return;
    chunks_check(&connection->chunks, bytes_skip(request, checked_bytes));
    if (connection->chunks.state != CHUNKS_WRONG) return;
    connection->failure = failure_of_refusal(REFUSAL_CHUNKS);
}

const struct failure *http_connection_check(const struct http_connection *connection)
{
    const struct head *head = &connection->head;
    if (connection->failure != NULL) return connection->failure;
    /* h2o considers the request complete, but the stricter check has not seen its end. */
    if (head->bytes == 0) return failure_of_refusal(REFUSAL_HEAD_LINE);
    bool has_end = !head->is_chunked || connection->chunks.state == CHUNKS_END;
    return has_end ? NULL : failure_of_refusal(REFUSAL_CHUNKS);
}

/* Removes the text up to and including `end` from *rest, and returns it without `end`. Returns an
 * empty text if `end` does not occur. */
static struct bytes read_until(struct bytes *rest, char end)
{
    const uint8_t *found = rest->count > 0 ? memchr(rest->data, end, rest->count) : NULL;
    if (found == NULL) return bytes_make(NULL, 0);
    struct bytes text = bytes_make(rest->data, (size_t)(found - rest->data));
    *rest = bytes_skip(*rest, text.count + 1);
    return text;
}

/* Returns the target in the request line, or an empty text if the line is incomplete. */
static struct bytes find_target(const h2o_buffer_t *input)
{
    struct bytes rest = bytes_make(input->bytes, TL_MIN(input->size, HEAD_BYTES_MAX));
    (void)read_until(&rest, ' ');
    return read_until(&rest, ' ');
}

/* Refuses a partly received body if it is too large for its resource or for the remaining
 * memory. */
static void check_body(struct http_connection *connection)
{
    struct http_server *server = connection->server;
    const h2o_buffer_t *input = connection->socket->input;
    size_t bytes_max = router_body_bytes_max(server, find_target(input));
    if (input->size > HEAD_BYTES_MAX + bytes_max) {
        http_connection_abort(connection, failure_of_refusal(REFUSAL_BODY_LARGE));
        return;
    }
    if (server->held_bytes <= server->options.held_bytes_max) return;
    bool has_memory =
        http_reserve_memory(server, HTTP_SMALL_BYTES + 1, server->options.held_bytes_max);
    /* http_reserve_memory() may have aborted this very connection. */
    if (has_memory || connection->is_aborted) return;
    http_connection_abort(connection, failure_of_err(TL_ERR_FULL));
}

/* Authenticates the caller before a large body arrives, so that only an admitted caller can make
 * the node buffer it. The router authenticates the caller again when the request is complete. */
static void maybe_check_caller(struct http_connection *connection)
{
    const struct head *head = &connection->head;
    if (connection->failure != NULL || !head->has_large_body || connection->is_caller_checked) {
        return;
    }

    /* A chunked body may turn out to be small, and may belong to a login, which has no token. */
    bool may_be_small =
        head->is_chunked && connection->socket->input->size <= head->bytes + HEAD_SMALL_BODY_BYTES;
    const struct claim claim = {
        .remote = &connection->remote,
        .tls = connection->tls,
        .authorizations_count = head->authorizations_count,
        .authorization = bytes_make(connection->socket->input->bytes + head->authorization_at,
                                    head->authorization_bytes),
        .is_optional = may_be_small,
    };
    struct stored_token *caller;
    enum refusal refusal = access_identify(connection->server, &claim, &caller);
    if (refusal != REFUSAL_NONE && may_be_small) return;

    connection->is_caller_checked = true;
    if (refusal == REFUSAL_NONE) {
        http_preauth_admit(connection);
        return;
    }
    connection->server->counters.denials[refusal]++;
    connection->failure = failure_of_refusal(refusal);
}

bool http_connection_check_caller(struct http_connection *connection)
{
    bool is_head_only = connection->socket->input->size == connection->head.bytes;
    if (connection->failure != NULL || !is_head_only) return true;
    maybe_check_caller(connection);
    if (connection->failure == NULL) return true;
    http_connection_abort(connection, connection->failure);
    return false;
}

void http_connection_check_input(struct http_connection *connection)
{
    TL_ASSERT(h2o_socket_is_reading(connection->socket));
    maybe_check_caller(connection);
    if (connection->failure != NULL) {
        http_connection_abort(connection, connection->failure);
    } else if (connection->held_bytes > 0) {
        check_body(connection);
    }
}

/* ---- the end of a request ---- */

bool http_connection_is_lost(struct http_connection *connection)
{
    bool has_read = connection->has_read;
    connection->has_read = false;
    if (connection->is_aborted) return true;
    if (has_read) return false;
    struct tcp_info info;
    socklen_t info_bytes = sizeof info;
    int fd;
    if (uv_fileno((const uv_handle_t *)&connection->tcp, &fd) != 0) return true;
    int err = getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &info_bytes);
    return err == 0 && info.tcpi_state == TCP_CLOSE;
}

void http_connection_on_request_over(h2o_logger_t *logger, h2o_req_t *req)
{
    (void)logger;
    struct http_connection *connection = http_connection_of_request(req);
    connection->responded_bytes = connection->socket->bytes_written;
    connection->has_had_request = true; /* h2o may have refused the request without a handler */
    connection->waiting_since_ms = uv_now(connection->server->loop);
    move_to_end(&connection->server->http1->connections, &connection->link);
    if (req->http1_is_persistent) {
        connection->head = (struct head){};
        connection->chunks = (struct chunks){};
        connection->is_caller_checked = false;
        return;
    }
    http_tls_end(connection);
    if (!connection->is_aborted && (req->res.status >= 400 || !connection->is_admitted))
        keep_for_refusal(connection);
}

/* ---- accepting ---- */

/* Limits how long and how much the kernel buffers. Otherwise a client that does not read its
 * response would keep it in memory indefinitely, and some megabytes in the kernel too. */
static void set_limits(const uv_tcp_t *tcp)
{
    uv_os_fd_t fd;
    unsigned timeout_ms = HTTP_IDLE_TIMEOUT_MS;
    unsigned unsent_bytes = HTTP_UNSENT_BYTES;
    if (uv_fileno((const uv_handle_t *)tcp, &fd) != 0) return;
    (void)setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms, sizeof timeout_ms);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &unsent_bytes, sizeof unsent_bytes);
}

static struct http_connection *connection_create(struct http_server *server)
{
    struct http_connection *connection = xcalloc(1, sizeof *connection);
    connection->magic = CONNECTION_MAGIC;
    connection->server = server;
    connection->refused_fd = -1;
    connection->waiting_since_ms = uv_now(server->loop);
    int err = uv_tcp_init(server->loop, &connection->tcp);
    TL_ASSERT(err == 0);
    h2o_linklist_insert(&server->http1->connections, &connection->link);
    server->connections_count++;
    return connection;
}

/* Closes the connection that has been idle for the longest time. Returns false if none can be
 * closed. */
static bool close_idlest(struct http_server *server)
{
    h2o_linklist_t *link = server->http1->connections.next;
    uint32_t checks_max = SLOW_CLIENT_CHECKS_MAX + server->metrics_connections_count;
    for (uint32_t i = 0; i < checks_max && link != &server->http1->connections; i++) {
        struct http_connection *connection = TL_CONTAINER_OF(link, struct http_connection, link);
        link = link->next;
        if (connection->remote.is_on_metrics_port) continue;
        bool has_owner = connection->socket != NULL || connection->http2 != NULL;
        if (!has_owner || connection->is_aborted || !check_slow(connection, false)) continue;
        http_connection_abort(connection, failure_of_err(TL_ERR_FULL));
        return true;
    }
    return false;
}

/* Closes a connection for a new one at the limit. Returns false if none can be closed. Without the
 * exception for a few connections, new clients would evict each other while old ones are idle. */
static bool close_another(struct http_server *server)
{
    uint32_t count = server->http1->preauth.count;
    bool are_few = count < TL_MIN(DISPLACING_PREAUTH_MAX, server->options.connections_max / 4 + 1);
    if (are_few && close_idlest(server)) return true;
    if (count > 0) http_preauth_evict_one(server);
    return count > 0;
}

void http_connection_accept(struct http_server *server, uv_stream_t *listener)
{
    struct http_connection *connection = connection_create(server);
    bool is_scraper = http_listener_admission(server, listener) == &server->http1->scrapers;
    connection->remote.is_on_metrics_port = is_scraper;
    server->metrics_connections_count += is_scraper;
    uv_stream_t *stream = (uv_stream_t *)&connection->tcp;
    if (!admission_accept(listener, &connection->tcp)) {
        server->counters.accept_failures_count++;
        uv_close((uv_handle_t *)stream, on_connection_closed);
        return;
    }

    server->counters.connections_accepted_count++;
    uint32_t used_count =
        server->connections_count - server->metrics_connections_count + http_scrapers_max(server);
    if (!is_scraper && used_count > server->options.connections_max && !close_another(server)) {
        server->counters.connections_refused_count++;
        uv_close((uv_handle_t *)stream, on_connection_closed);
        return;
    }

    connection->is_admitted = server->options.credentials == NULL && !is_scraper;
    if (!connection->is_admitted) http_preauth_add(connection);
    /* Best effort; a response is a single write anyway. */
    (void)uv_tcp_nodelay(&connection->tcp, 1);
    (void)uv_tcp_keepalive(&connection->tcp, 1, HTTP_TCP_KEEPALIVE_S); /* best effort */
    set_limits(&connection->tcp);

    /* Read the address now, because a client could hide it later by resetting the connection. */
    if (server->options.credentials != NULL || server->options.audited_count > 0) {
        listen_describe_client(&connection->tcp, connection->remote.address);
    }

    h2o_socket_t *socket = h2o_uv_socket_create(stream, on_connection_closed);
    socket->on_close.cb = on_socket_closed;
    socket->on_close.data = connection;
    h2o_accept(&server->http1->accept, socket);
    /* Set by h2o_socket_read_start(); see http_socket_try(). */
    TL_ASSERT(connection->socket == socket);
}
