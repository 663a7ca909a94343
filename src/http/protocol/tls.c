/* tls.c - TLS below the HTTP parser: handshakes, and the decryption of input.
 *
 * The first byte of a connection decides whether it uses TLS. The session decrypts the input into
 * h2o's buffer. h2o sees nothing of a connection until its handshake is complete.
 */

#include "protocol.h"

static void fail_handshake(struct http_connection *connection, enum handshake_result result)
{
    connection->server->counters.handshakes[result]++;
    h2o_timeout_unlink(&connection->handshake_timeout);
    http_connection_drop(connection);
}

static void on_handshake_timeout(h2o_timeout_entry_t *entry)
{
    fail_handshake(TL_CONTAINER_OF(entry, struct http_connection, handshake_timeout),
                   HANDSHAKE_TIMEOUT);
}

void http_tls_begin(struct http_connection *connection)
{
    struct http_server *server = connection->server;
    struct http1 *http1 = server->http1;
    const struct credentials *credentials = server->options.credentials;
    connection->tls = credentials != NULL ? credentials_accept_client(credentials) : NULL;
    if (connection->tls == NULL) {
        server->counters.handshakes[HANDSHAKE_FAILED]++;
        return;
    }
    connection->handshake_timeout = (h2o_timeout_entry_t){.cb = on_handshake_timeout};
    h2o_timeout_link(server->loop, &http1->handshake_timeout, &connection->handshake_timeout);
}

/* Continues the TLS handshake, and returns whether it is complete. May close the connection. */
static bool continue_handshake(struct http_connection *connection)
{
    struct http_server *server = connection->server;
    enum tls_state state = tls_handshake(connection->tls);
    /* The socket buffer has space for every handshake message, unless the client misbehaves. */
    if (!http_tls_send_now(connection) || state == TLS_FAILED) {
        fail_handshake(connection, HANDSHAKE_FAILED);
        return false;
    }
    if (state == TLS_HANDSHAKING) return false;
    server->counters.handshakes[HANDSHAKE_COMPLETED]++;
    h2o_timeout_unlink(&connection->handshake_timeout);
    if (http_is_open(server)) http_preauth_admit(connection);
    return true;
}

size_t http_tls_receive(struct http_connection *connection, struct bytes arrived)
{
    struct tls *tls = connection->tls;
    tls_feed(tls, arrived);
    if (tls_state(tls) == TLS_HANDSHAKING && !continue_handshake(connection)) return 0;
    h2o_buffer_t **input = &connection->socket->input;
    size_t bytes = 0;
    while (tls_has_input(tls)) {
        h2o_iovec_t space = h2o_buffer_reserve(input, H2O_SOCKET_INITIAL_INPUT_BUFFER_SIZE);
        size_t count = space.base != NULL ? tls_read(tls, (uint8_t *)space.base, space.len) : 0;
        (*input)->size += count;
        bytes += count;
        if (space.base == NULL) break; /* out of memory; the next read fails too */
    }
    /* Reading may produce an alert. No write is under way while h2o reads. */
    if (http_tls_send_now(connection) && tls_state(tls) != TLS_FAILED) return bytes;
    connection->server->counters.bad_records_count++;
    http_connection_drop(connection);
    return 0;
}

bool http_tls_send_now(struct http_connection *connection)
{
    struct buf *records = tls_take_output(connection->tls);
    if (records == NULL) return true;
    const uv_buf_t buffer = uv_buf_init((char *)records->data, records->count);
    bool is_sent = uv_try_write((uv_stream_t *)&connection->tcp, &buffer, 1) == (int)records->count;
    buf_release(records);
    return is_sent;
}

void http_tls_end(struct http_connection *connection)
{
    if (connection->tls == NULL || connection->records != NULL) return;
    tls_end(connection->tls);
    (void)http_tls_send_now(connection); /* the client may have disconnected */
}

void http_tls_on_closed(struct http_connection *connection)
{
    if (h2o_timeout_is_linked(&connection->handshake_timeout)) {
        connection->server->counters.handshakes[HANDSHAKE_FAILED]++;
        h2o_timeout_unlink(&connection->handshake_timeout);
    }
    tls_destroy(TL_TAKE(&connection->tls));
}
