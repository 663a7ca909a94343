/* connection_tls.c - TLS for the connections between peers.
 *
 * The secret file lists the cluster's shared keys, one per line. The connecting side uses TLS with
 * the key on the first line, or plaintext if that line is the word `open`. The accepting side
 * detects TLS by the first byte that it receives. A TLS failure never causes a fallback to
 * plaintext. Frames wait in the send queues until the TLS handshake is complete.
 */

#include "net_internal.h"

void connection_reject_secret(struct peer_connection *connection)
{
    connection_reject(connection, &connection->transport->pump->metrics.secret_count, "secret");
}

enum credentials_line connection_line(const struct peer_connection *connection)
{
    const struct credentials *credentials = connection->transport->credentials;
    if (credentials == NULL) return CREDENTIALS_LINE_FIRST;
    return credentials_line_of(credentials, connection->tls);
}

void connection_charge(struct peer_connection *connection, uint64_t began_ns)
{
    if (connection->purpose != CONNECTION_ACCEPTED) return;
    admission_charge(&connection->transport->preauth, &connection->preauth,
                     clock_thread_cpu_ns() - began_ns);
}

/* Advances the TLS handshake, and sends its output. Closes the connection if the handshake
 * fails. */
static void handshake(struct peer_connection *connection)
{
    uint64_t began_ns = clock_thread_cpu_ns();
    enum tls_state state = tls_handshake(connection->tls);
    connection_charge(connection, began_ns);
    connection_flush(connection); /* after a failed handshake, this sends the TLS alert */
    if (state == TLS_FAILED && connection->state != CONNECTION_CLOSING) {
        connection_reject_secret(connection);
    }
}

void connection_tls_begin(struct peer_connection *connection)
{
    const struct credentials *credentials = connection->transport->credentials;
    if (credentials != NULL) connection->tls = credentials_connect_peer(credentials);
    if (connection->tls != NULL) handshake(connection);
}

/* Decrypts all pending TLS input, and appends the plaintext to the connection's receive buffer. */
static void decrypt(struct peer_connection *connection)
{
    struct tls *tls = connection->tls;
    while (tls_has_input(tls)) {
        connection_reserve(connection, connection->received_count + TLS_RECORD_BYTES);
        connection->received_count +=
            tls_read(tls, connection->received + connection->received_count, TLS_RECORD_BYTES);
    }
    if (tls_state(tls) == TLS_FAILED) {
        connection_reject(connection, &connection->transport->pump->metrics.garbage_count,
                          "invalid_record");
    }
}

void connection_tls_continue(struct peer_connection *connection)
{
    if (tls_state(connection->tls) == TLS_HANDSHAKING) handshake(connection);
    if (connection->state != CONNECTION_CLOSING) decrypt(connection);
}

/* Chooses TLS or plaintext by the first byte of an accepted connection. Returns false if the
 * connection was rejected. */
static bool detect_tls(struct peer_connection *connection, uint8_t byte)
{
    const struct credentials *credentials = connection->transport->credentials;
    bool is_accepted = byte == TLS_FIRST_BYTE
                           ? credentials != NULL
                           : connection_line(connection) != CREDENTIALS_LINE_NONE;
    if (!is_accepted) {
        connection_reject_secret(connection);
    } else if (byte == TLS_FIRST_BYTE) {
        connection->tls = credentials_accept_peer(credentials);
    }
    return is_accepted;
}

bool connection_receive_bytes(struct peer_connection *connection, size_t count)
{
    struct bytes arrived = bytes_make(connection->received + connection->received_count, count);
    bool is_accepted = connection->purpose == CONNECTION_ACCEPTED;
    bool is_first = !connection->has_received;
    connection->has_received = true;
    if (is_first && is_accepted && !detect_tls(connection, arrived.data[0])) return false;

    /* Without TLS, the first frame has to wait like a TLS handshake, because anyone can send an
     * inquiry or a bootstrap message. */
    bool is_handshake = connection->state == CONNECTION_GREETING;
    if (connection->tls == NULL) {
        connection->received_count += count;
    } else {
        tls_feed(connection->tls, arrived);
        is_handshake = tls_state(connection->tls) == TLS_HANDSHAKING;
    }

    if (is_accepted && is_handshake &&
        !admission_may_continue(&connection->transport->preauth, &connection->preauth)) {
        int rc = uv_read_stop((uv_stream_t *)&connection->tcp);
        TL_ASSERT(rc == 0);
        return false;
    }

    if (connection->tls != NULL) connection_tls_continue(connection);
    return true;
}
