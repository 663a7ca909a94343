/* connection.c - the life cycle of a TCP connection between two nodes, and receiving on it.
 *
 * Every wait has a deadline, because an unreachable peer must not block anything (in CockroachDB
 * issue #80713, requests stayed blocked on such a peer although there was a new leader). While a
 * connection is being set up, a timer limits the DNS lookup, the attempt to connect to each IP
 * address, and the handshake. Afterwards the kernel detects a dead connection by TCP_USER_TIMEOUT,
 * when sent bytes stay unacknowledged. That covers only the next hop, so peer.c sends keepalives
 * on idle connections, and also expects bytes from the peer itself. Raft has its own timeouts.
 *
 * The IP addresses of a host are tried in turn, beginning with the one that worked last.
 */

#include "net_internal.h"

#include <netinet/tcp.h>
#include <sys/socket.h>

#include "trilith/base/alloc.h"

#define TCP_KEEPALIVE_S 1

static void lane_check(const struct lane *lane)
{
    TL_ASSERT(lane->count <= PUMP_QUEUE_FRAMES_MAX);
    TL_ASSERT(lane->first < PUMP_QUEUE_FRAMES_MAX);
    TL_ASSERT(lane->bytes <= PUMP_QUEUE_BYTES_MAX);
    TL_ASSERT((lane->count == 0) == (lane->bytes == 0));
    TL_ASSERT(lane->offset <= lane->bytes);
}

void connection_check(const struct peer_connection *connection)
{
    TL_ASSERT(connection->magic == CONNECTION_MAGIC);
    TL_ASSERT(connection->state <= CONNECTION_CLOSING);
    TL_ASSERT(connection->received_count <= connection->received_capacity);
    for (uint32_t i = 0; i < CONNECTION_LANES_COUNT; i++) lane_check(&connection->lanes[i]);

    const struct piece *piece = &connection->piece;
    if (piece->bytes > 0) {
        TL_ASSERT(connection->lanes[piece->lane].count > 0);
        TL_ASSERT(piece->sent < piece->head_bytes + piece->bytes);
    }
    if (connection->is_writing) TL_ASSERT(piece->bytes > 0 || connection->records != NULL);

    if (connection->state == CONNECTION_UP) {
        TL_ASSERT(connection->has_tcp);
        TL_ASSERT(connection->link != NULL);
    }
    if (connection->state == CONNECTION_CLOSING) {
        TL_ASSERT(connection->link == NULL);
        TL_ASSERT(connection->probed == NULL);
        TL_ASSERT(!connection->is_dirty);
    }
    if (connection->purpose != CONNECTION_ASK && connection->purpose != CONNECTION_INQUIRY) {
        TL_ASSERT(connection->greeting == NULL);
    }
}

struct peer_connection *connection_create(struct transport *transport,
                                          enum connection_purpose purpose, const char *address)
{
    TL_ASSERT(!transport->is_closing);

    struct peer_connection *connection = xcalloc(1, sizeof *connection);
    connection->magic = CONNECTION_MAGIC;
    connection->purpose = purpose;
    connection->transport = transport;
    (void)text_format(connection->address, sizeof connection->address, "%s", address);

    for (uint32_t i = 0; i < CONNECTION_LANES_COUNT; i++) {
        struct lane *lane = &connection->lanes[i];
        lane->frames = xmalloc(PUMP_QUEUE_FRAMES_MAX * sizeof lane->frames[0]);
    }

    int rc = uv_timer_init(transport->loop, &connection->deadline);
    TL_ASSERT(rc == 0);
    connection->deadline.data = connection;
    connection->users_count = 1;

    connection->next = transport->connections;
    if (connection->next != NULL) {
        connection->next->previous = connection;
    }
    transport->connections = connection;
    pump_hold(transport->pump);
    return connection;
}

static void connection_unuse(struct peer_connection *connection)
{
    TL_ASSERT(connection->users_count > 0);
    connection->users_count--;
    if (connection->users_count == 0) {
        TL_ASSERT(connection->state == CONNECTION_CLOSING);
        struct pump *pump = connection->transport->pump;
        connection_queue_clear(connection);
        for (uint32_t i = 0; i < CONNECTION_LANES_COUNT; i++) free(connection->lanes[i].frames);
        free(connection->received);
        reassembly_clear(&connection->reassembly);
        buf_release(connection->greeting);
        tls_destroy(connection->tls);
        connection->magic = 0;
        free(connection);
        pump_release(pump);
    }
}

static void on_handle_closed(uv_handle_t *handle)
{
    struct peer_connection *connection = TL_CAST(peer_connection, handle->data, CONNECTION_MAGIC);
    connection_unuse(connection);
}

static bool connection_is_preauth(const struct peer_connection *connection)
{
    return connection->purpose == CONNECTION_ACCEPTED &&
           (connection->state == CONNECTION_GREETING || connection->state == CONNECTION_DRAINING);
}

/* Returns the address that is being tried, or is connected to. */
static const union socket_address *connection_where(const struct peer_connection *connection)
{
    TL_ASSERT(connection->tried_count > 0);
    uint32_t place = connection->first + connection->tried_count - 1;
    return &connection->addresses.at[place % connection->addresses.count];
}

void connection_worked(struct peer_connection *connection)
{
    /* Only connections that this node opened have an endpoint (a cached DNS result). */
    if (connection->endpoint != NULL) {
        endpoint_worked(connection->endpoint, connection_where(connection));
    }
}

void connection_wrong_node(struct peer_connection *connection)
{
    if (connection->endpoint != NULL) {
        endpoint_failed(connection->endpoint, connection_where(connection));
    }
}

void connection_close(struct peer_connection *connection)
{
    if (connection->state == CONNECTION_CLOSING) {
        return;
    }
    connection_check(connection);

    admission_remove(&connection->transport->preauth, &connection->preauth);
    if (connection->endpoint != NULL) {
        endpoint_release(TL_TAKE(&connection->endpoint));
    }

    connection->state = CONNECTION_CLOSING;
    connection->link = NULL;
    connection->probed = NULL;
    transport_forget(connection->transport, connection);

    /* The struct is freed only when the last of its handles has closed, so callers may still use
     * it. */
    if (connection->has_tcp) {
        connection->has_tcp = false;
        uv_close((uv_handle_t *)&connection->tcp, on_handle_closed);
    }
    uv_close((uv_handle_t *)&connection->deadline, on_handle_closed);
    connection_check(connection);
}

void connection_end(struct peer_connection *connection, enum connection_end how)
{
    if (connection->state == CONNECTION_CLOSING) {
        return;
    }

    if (connection->state == CONNECTION_GREETING && connection->endpoint != NULL) {
        endpoint_failed(connection->endpoint, connection_where(connection));
    }

    /* connection_close() clears these fields and the state, so they are read first. */
    struct transport *transport = connection->transport;
    struct link *link = connection->link;
    struct peer *probed = connection->probed;
    bool is_connect =
        connection->state == CONNECTION_RESOLVING || connection->state == CONNECTION_CONNECTING;
    if (is_connect && how != END_DONE) {
        transport->pump->metrics.connect_failures_count++;
    }
    connection_close(connection); /* the struct stays allocated until its handles have closed */

    if (link != NULL) {
        link_on_end(link, connection, how);
    } else if (probed != NULL) {
        peer_on_probe_end(probed, how);
    } else if (connection->purpose == CONNECTION_ASK) {
        /* Tell the node, by passing NULL, that its message about forming or joining a cluster got
         * no reply. */
        (void)node_on_bootstrap_reply(transport->node, connection->address, NULL);
        pump_wake(transport->pump);
    } else if (connection->purpose == CONNECTION_INQUIRY) {
        inquiry_on_lost(connection);
    }
}

void connection_reject(struct peer_connection *connection, uint64_t *counter, const char *reason)
{
    struct transport *transport = connection->transport;
    transport->pump->metrics.connections_refused_count++;
    if (counter != NULL) {
        *counter += 1;
    }
    transport_log_refusal(transport, connection->address, reason);
    connection_end(connection, END_REJECTED);
}

static void connect_failed(struct peer_connection *connection, int reason);

static void on_deadline(uv_timer_t *timer)
{
    struct peer_connection *connection = TL_CAST(peer_connection, timer->data, CONNECTION_MAGIC);
    if (connection->is_silenced) {
        connection_end(connection, END_LOST);
    } else if (connection_is_preauth(connection)) {
        connection_reject(connection, NULL, "silent");
    } else if (connection->state == CONNECTION_CONNECTING) {
        connect_failed(connection, UV_ETIMEDOUT);
    } else {
        connection_end(connection, END_LOST);
    }
}

void connection_set_deadline(struct peer_connection *connection, uint64_t timeout_ms)
{
    /* libuv's cached time may be old, which would shorten the timeout. */
    uv_update_time(connection->transport->loop);
    int rc = uv_timer_start(&connection->deadline, on_deadline, timeout_ms, 0);
    TL_ASSERT(rc == 0);
}

void connection_silence(struct peer_connection *connection)
{
    if (connection->state < CONNECTION_GREETING) { /* the handshake has not begun */
        connection_end(connection, END_LOST);
        return;
    }
    connection->is_silenced = true;
    connection_set_deadline(connection, PUMP_USER_TIMEOUT_MS);
}

/* ---- receiving ---- */

/* The maximum number of bytes read from one connection per event loop iteration, so that a peer
 * that sends megabytes does not delay the others. */
#define READ_BYTES_MAX (128u * 1024u)

void connection_reserve(struct peer_connection *connection, size_t capacity)
{
    if (connection->received_capacity >= capacity) return;
    connection->received = xrealloc(connection->received, capacity);
    connection->received_capacity = capacity;
}

static void on_alloc(uv_handle_t *handle, size_t suggested_bytes, uv_buf_t *out_buffer)
{
    (void)suggested_bytes;
    struct peer_connection *connection = TL_CAST(peer_connection, handle->data, CONNECTION_MAGIC);
    size_t wanted = TL_MAX((size_t)CONNECTION_RECEIVE_BYTES, connection->received_needed);
    connection_reserve(connection, wanted);
    size_t free_bytes = connection->received_capacity - connection->received_count;
    /* Limit the size of a read with TLS, because the bytes are copied into the TLS session. */
    if (connection->tls != NULL) free_bytes = TL_MIN(free_bytes, (size_t)READ_BYTES_MAX);
    TL_ASSERT(free_bytes > 0);
    *out_buffer = uv_buf_init((char *)connection->received + connection->received_count,
                              (unsigned)free_bytes);
}

static enum tl_err on_part(struct peer_connection *connection, enum frame_type type,
                           struct bytes part)
{
    struct frame_header header;
    struct bytes payload;
    enum tl_err err = reassembly_add(&connection->reassembly, type, part, &header, &payload);
    if (err == TL_ERR_NOT_FOUND) return TL_OK;
    if (err == TL_OK) {
        raft_id from = connection->link->peer->id;
        err = node_on_frame(connection->transport->node, from, header.type, payload);
        pump_wake(connection->transport->pump);
        reassembly_clear(&connection->reassembly);
    }
    return err;
}

static void on_frame(struct peer_connection *connection, enum frame_type type, struct bytes payload)
{
    struct transport *transport = connection->transport;
    if (connection->state != CONNECTION_UP &&
        connection_line(connection) == CREDENTIALS_LINE_NONE) {
        /* The file of shared TLS keys has changed during the handshake, and no longer permits this
         * connection. */
        connection_reject_secret(connection);
        return;
    }

    if (connection->state != CONNECTION_UP) {
        uint64_t began_ns = clock_thread_cpu_ns();
        handshake_on_frame(connection, type, payload);
        connection_charge(connection, began_ns);
        return;
    }

    enum tl_err err = TL_ERR_INVALID;
    transport->was_accepted |= type != FRAME_HELLO;
    if (type == FRAME_HELLO) {
        if (handshake_on_later_hello(connection, payload)) err = TL_OK;
    } else if (type == FRAME_PART_FIRST || type == FRAME_PART_NEXT) {
        err = on_part(connection, type, payload);
    } else if (type == FRAME_PING || type == FRAME_PING_REPLY) {
        err = peer_on_ping(connection->link->peer, type, payload);
    } else if (type != FRAME_BOOTSTRAP) {
        err = node_on_frame(transport->node, connection->link->peer->id, type, payload);
        pump_wake(transport->pump);
    }

    if (err != TL_OK) {
        connection_reject(connection, &transport->pump->metrics.garbage_count, "invalid_frame");
    }
}

/* Decodes the frame at the beginning of `left`. Returns TL_OK if the frame is complete and passes
 * its checksum, and TL_ERR_INVALID if it is malformed. Returns TL_ERR_NOT_FOUND if it is
 * incomplete, and then stores its full length, if known, in connection->received_needed. */
static enum tl_err decode_next_frame(struct peer_connection *connection, struct bytes left,
                                     struct frame_header *out_header)
{
    connection->received_needed = 0;
    if (left.count >= sizeof(uint32_t) && get_u32(left.data) != FRAME_MAGIC) {
        return TL_ERR_INVALID; /* wrong magic number, detected without waiting for a whole header */
    }
    if (left.count < FRAME_HEADER_BYTES) {
        return TL_ERR_NOT_FOUND;
    }

    struct frame_header header;
    if (frame_header_decode(left.data, &header) != TL_OK) {
        return TL_ERR_INVALID;
    }

    /* Until the other side has identified itself, it must not make this node allocate a large
     * buffer. */
    size_t payload_bytes_max =
        connection->state == CONNECTION_UP ? FRAME_PAYLOAD_BYTES_MAX : CONNECTION_PREAUTH_BYTES_MAX;
    if (connection->purpose == CONNECTION_INQUIRY) payload_bytes_max = INQUIRY_REPLY_BYTES_MAX;
    if (header.payload_bytes > payload_bytes_max) {
        return TL_ERR_INVALID;
    }

    size_t frame_bytes = FRAME_HEADER_BYTES + (size_t)header.payload_bytes;
    if (left.count < frame_bytes) {
        connection->received_needed = frame_bytes;
        return TL_ERR_NOT_FOUND;
    }

    struct bytes payload = bytes_make(left.data + FRAME_HEADER_BYTES, header.payload_bytes);
    if (!frame_payload_is_valid(&header, payload)) {
        return TL_ERR_INVALID;
    }
    *out_header = header;
    return TL_OK;
}

/* Discards the first `begin` received bytes, and keeps the rest for the next read. */
static void received_keep(struct peer_connection *connection, size_t begin)
{
    connection->received_count -= begin;
    if (begin > 0 && connection->received_count > 0) {
        memmove(connection->received, connection->received + begin, connection->received_count);
    }
    if (connection->received_count == 0 &&
        connection->received_capacity > CONNECTION_RECEIVE_KEPT_BYTES) {
        free(TL_TAKE(&connection->received));
        connection->received_capacity = 0;
    }
}

static void frames_handle(struct peer_connection *connection)
{
    size_t begin = 0;
    /* Handling a frame may close, silence or pause the connection, so each iteration checks
     * again. */
    while (connection->state != CONNECTION_CLOSING && !connection->is_silenced) {
        if (link_holds_back(connection)) break;
        struct bytes left =
            bytes_make(connection->received + begin, connection->received_count - begin);
        struct frame_header header;
        enum tl_err err = decode_next_frame(connection, left, &header);
        if (err == TL_ERR_NOT_FOUND) {
            break;
        }
        if (err != TL_OK) {
            connection_reject(connection, &connection->transport->pump->metrics.garbage_count,
                              "garbage");
            return;
        }

        begin += FRAME_HEADER_BYTES + header.payload_bytes;
        on_frame(connection, header.type,
                 bytes_make(left.data + FRAME_HEADER_BYTES, header.payload_bytes));
    }

    if (connection->state != CONNECTION_CLOSING) {
        received_keep(connection, begin);
    }
}

/* Tells the node that the peer is alive if part of a frame has arrived on the peer's Raft
 * connection, because on a slow network the peer's heartbeats are stuck behind that frame. Does so
 * only while the bytes arrive at about CONNECTION_PARTIAL_BYTES_PER_S or faster. `count` is the
 * number of bytes just read. */
static void record_partial(struct peer_connection *connection, size_t count)
{
    bool is_partial = connection->received_count > 0 || connection->reassembly.count > 0;
    if (!is_partial || connection->link->class != PEER_CLASS_RAFT) {
        connection->partial_since_ns = 0;
        return;
    }

    uint64_t now_ns = clock_boottime_ns();
    if (connection->partial_since_ns == 0) {
        connection->partial_since_ns = now_ns;
        connection->partial_bytes = 0;
    }
    connection->partial_bytes += count;

    uint64_t allowed_ns = CONNECTION_PARTIAL_NS +
                          connection->partial_bytes * 1000000000u / CONNECTION_PARTIAL_BYTES_PER_S;
    if (now_ns - connection->partial_since_ns <= allowed_ns) {
        node_on_partial_frame(connection->transport->node, connection->link->peer->id);
    }
}

void connection_hold_reads(struct peer_connection *connection)
{
    int rc = uv_read_stop((uv_stream_t *)&connection->tcp);
    TL_ASSERT(rc == 0);
    connection->is_read_held = true;
}

static void limit_reads(struct peer_connection *connection, size_t bytes)
{
    struct transport *transport = connection->transport;
    if (connection->read_turn != transport->turn) connection->read_bytes = 0;
    connection->read_turn = transport->turn;
    connection->read_bytes += bytes;
    if (connection->read_bytes < READ_BYTES_MAX) return;
    connection_hold_reads(connection);
    /* transport_work() resumes reading from the socket before the event loop polls again. */
    transport->has_held_reads = true;
}

static void on_read(uv_stream_t *stream, ssize_t count, const uv_buf_t *buffer)
{
    (void)buffer; /* libuv has read directly into connection->received */
    struct peer_connection *connection = TL_CAST(peer_connection, stream->data, CONNECTION_MAGIC);
    if (count < 0) {
        connection_end(connection, END_LOST);
        return;
    }
    if (connection->is_silenced || count == 0) return;

    connection_check(connection);
    connection->silent_ticks = 0;
    connection->transport->pump->metrics.bytes_received_count += (uint64_t)count;
    if (connection->link != NULL)
        connection->link->peer->metrics.bytes_received_count += (uint64_t)count;
    if (connection_receive_bytes(connection, (size_t)count)) frames_handle(connection);

    if (connection->state == CONNECTION_UP) {
        connection->link->peer->process.heard_ns = clock_boottime_ns();
        record_partial(connection, (size_t)count);
    }
    if (connection->state == CONNECTION_UP) limit_reads(connection, (size_t)count);
    connection_check(connection);
}

static bool start_reading(struct peer_connection *connection)
{
    int rc = uv_read_start((uv_stream_t *)&connection->tcp, on_alloc, on_read);
    if (rc != 0) connection_end(connection, END_LOST);
    return rc == 0;
}

void connection_resume_reads(struct peer_connection *connection)
{
    if (!connection->is_read_held || connection->state != CONNECTION_UP) return;
    if (link_holds_back(connection)) return;
    connection->is_read_held = false;
    /* Handle frames that were already buffered when reading was paused. */
    if (start_reading(connection) && connection->received_count > 0) frames_handle(connection);
}

void connection_resume_handshake(struct peer_connection *connection)
{
    if (!start_reading(connection)) return;
    if (connection->tls != NULL) connection_tls_continue(connection);
    if (connection->received_count > 0) frames_handle(connection);
}

/* ---- connecting and accepting ---- */

/* Sets the TCP options of a peer connection. Setting them fails only on unsupported kernels. */
static void tcp_set_options(struct peer_connection *connection)
{
    int rc = uv_tcp_nodelay(&connection->tcp, 1);
    TL_ASSERT(rc == 0);

    uv_os_fd_t fd;
    rc = uv_fileno((uv_handle_t *)&connection->tcp, &fd);
    TL_ASSERT(rc == 0);
    unsigned user_timeout_ms = PUMP_USER_TIMEOUT_MS;
    unsigned unsent_bytes = CONNECTION_UNSENT_BYTES;
    /* TCP_USER_TIMEOUT only speeds up the detection of a dead connection, so an error in setting it
     * is ignored. */
    (void)setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &user_timeout_ms, sizeof user_timeout_ms);

    /* Limit the unsent bytes in the kernel's buffer. Otherwise it grows to megabytes, which take
     * seconds to send on a slow link, and which urgent frames cannot overtake. */
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &unsent_bytes, sizeof unsent_bytes);
}

void connection_enable_tcp_keepalive(struct peer_connection *connection)
{
    uv_os_fd_t fd;
    int rc = uv_fileno((uv_handle_t *)&connection->tcp, &fd);
    TL_ASSERT(rc == 0);

    /* Errors are ignored, because Raft's timeouts also detect a dead peer. */
    unsigned scale = transport_scale(connection->transport);
    int interval_s = TCP_KEEPALIVE_S;
    (void)uv_tcp_keepalive(&connection->tcp, 1, TCP_KEEPALIVE_S * (2 * scale - 1));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &interval_s, sizeof interval_s);
}

/* Returns the timeout for the connection's handshake. A connection that replaces a working one gets
 * a long timeout. The peer may already have switched to the new connection, and closing it would
 * then disconnect the peer. If the peer has not switched, the old connection still works, so
 * waiting costs nothing. */
static uint64_t greeting_timeout_ms(const struct peer_connection *connection)
{
    if (connection->is_successor) return PUMP_SUCCESSION_TIMEOUT_MS;
    if (connection->purpose == CONNECTION_INQUIRY) return INQUIRY_TIMEOUT_MS;
    return connection->purpose == CONNECTION_ASK
               ? PUMP_ASK_TIMEOUT_MS
               : PUMP_HELLO_TIMEOUT_MS * transport_scale(connection->transport);
}

static void begin(struct peer_connection *connection)
{
    connection->state = CONNECTION_GREETING;
    if (!start_reading(connection)) return;
    connection_set_deadline(connection, greeting_timeout_ms(connection));
    if (connection->purpose == CONNECTION_ACCEPTED) return;
    connection_tls_begin(connection);
    if (connection->state != CONNECTION_CLOSING) handshake_begin(connection);
}

/* Returns whether the socket is connected to itself. That can happen when nothing listens yet at a
 * port of the ephemeral range, and the kernel picks the same port as the source (RFC 9293, 3.5:
 * simultaneous open). Such a socket keeps the peer from binding the port, so it is set to close
 * with a reset, which leaves no TIME_WAIT. */
static bool is_to_itself(struct peer_connection *connection)
{
    union socket_address own;
    union socket_address other;
    int own_bytes = sizeof own;
    int other_bytes = sizeof other;
    uv_os_fd_t fd;
    if (uv_tcp_getsockname(&connection->tcp, &own.any, &own_bytes) != 0 ||
        uv_tcp_getpeername(&connection->tcp, &other.any, &other_bytes) != 0 ||
        !socket_address_equal(&own, &other) ||
        uv_fileno((uv_handle_t *)&connection->tcp, &fd) != 0) {
        return false;
    }

    const struct linger reset = {.l_onoff = 1, .l_linger = 0};
    /* If SO_LINGER cannot be set, the port is merely released later. */
    (void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset);
    return true;
}

static void on_connect(uv_connect_t *request, int status)
{
    struct peer_connection *connection = TL_CAST(peer_connection, request->data, CONNECTION_MAGIC);
    if (connection->state == CONNECTION_CLOSING || status == UV_ECANCELED) {
        return; /* the connection has ended, or is trying another address */
    }
    if (status == 0 && is_to_itself(connection)) status = UV_ECONNREFUSED;
    if (status != 0) {
        connect_failed(connection, status);
    } else if (connection->purpose == CONNECTION_PROBE) {
        connection_worked(connection);
        connection_end(connection, END_DONE);
    } else {
        begin(connection);
    }
}

/* Starts to connect to `where`. Returns 0 if the attempt has begun, or a libuv error, in which case
 * the caller must close the TCP handle if it is open. */
static int connect_to(struct peer_connection *connection, const union socket_address *where)
{
    connection->transport->pump->metrics.connects_count++;
    int rc = uv_tcp_init_ex(connection->transport->loop, &connection->tcp, where->any.sa_family);
    if (rc != 0) { /* no file descriptor is available for the socket */
        return rc;
    }
    connection->has_tcp = true;
    connection->users_count++;
    connection->tcp.data = connection;
    tcp_set_options(connection);
    connection->connect_request.data = connection;
    return uv_tcp_connect(&connection->connect_request, &connection->tcp, &where->any, on_connect);
}

static void connect_next(struct peer_connection *connection)
{
    TL_ASSERT(connection->state == CONNECTION_CONNECTING);
    TL_ASSERT(!connection->has_tcp);
    if (connection->tried_count == connection->addresses.count) {
        bool is_refused = connection->is_refused && !connection->is_lost;
        connection_end(connection, is_refused ? END_REFUSED : END_LOST);
        return;
    }
    connection->tried_count++;
    int rc = connect_to(connection, connection_where(connection));
    if (rc != 0) {
        connect_failed(connection, rc);
    } else {
        connection_set_deadline(connection, PUMP_CONNECT_TIMEOUT_MS);
    }
}

static void on_address_closed(uv_handle_t *handle)
{
    struct peer_connection *connection = TL_CAST(peer_connection, handle->data, CONNECTION_MAGIC);
    bool is_closing = connection->state == CONNECTION_CLOSING;
    connection_unuse(connection);
    if (!is_closing) {
        connect_next(connection); /* the connection is not freed yet, because its timer is open */
    }
}

/* Returns whether the error means that this machine has no route to the address. Such an error says
 * nothing about the peer's process. */
static bool is_unroutable(int reason)
{
    return reason == UV_ENETUNREACH || reason == UV_EADDRNOTAVAIL || reason == UV_EAFNOSUPPORT;
}

/* Handles a failed attempt to connect: tries the host's next address, or closes the connection. */
static void connect_failed(struct peer_connection *connection, int reason)
{
    TL_ASSERT(connection->state == CONNECTION_CONNECTING);
    connection->is_refused |= reason == UV_ECONNREFUSED;
    connection->is_lost |= reason != UV_ECONNREFUSED && !is_unroutable(reason);
    int rc = uv_timer_stop(&connection->deadline);
    TL_ASSERT(rc == 0);
    if (connection->has_tcp) {
        connection->has_tcp = false;
        uv_close((uv_handle_t *)&connection->tcp, on_address_closed);
    } else { /* no socket could be created, so trying the next address would fail too */
        connection_end(connection, END_LOST);
    }
}

void connection_on_looked_up(struct peer_connection *connection)
{
    TL_ASSERT(connection->state == CONNECTION_RESOLVING);
    const struct endpoint *endpoint = connection->endpoint;
    if (endpoint->list.count == 0) {
        connection_end(connection, END_LOST);
        return;
    }
    connection->addresses = endpoint->list; /* copied, as a DNS lookup may change the list */
    connection->first = 0;
    (void)address_list_find(&endpoint->list, &endpoint->first, &connection->first);
    connection->state = CONNECTION_CONNECTING;
    connect_next(connection);
}

void connection_start(struct peer_connection *connection)
{
    TL_ASSERT(connection->state == CONNECTION_RESOLVING);
    if (connection->purpose != CONNECTION_INQUIRY &&
        link_is_broken(connection->transport, connection->address)) {
        /* Simulate a partition: let the attempt to connect time out, as if all packets were
         * lost. */
        connection_set_deadline(connection, PUMP_CONNECT_TIMEOUT_MS);
        return;
    }

    connection->endpoint = endpoint_acquire(&connection->transport->resolver, connection->address);
    if (connection->endpoint == NULL) {
        connection_end(connection, END_LOST);
    } else if (connection->endpoint->list.count > 0 || !connection->endpoint->is_looking_up) {
        connection_on_looked_up(connection);
    } else {
        connection_set_deadline(connection, PUMP_LOOKUP_TIMEOUT_MS);
    }
}

static void name_accepted(struct peer_connection *connection)
{
    struct sockaddr_storage from;
    int from_bytes = sizeof from;
    char host[64] = "?";
    if (uv_tcp_getpeername(&connection->tcp, (struct sockaddr *)&from, &from_bytes) == 0) {
        /* If the IP address cannot be formatted, `host` keeps the placeholder "?". */
        (void)uv_ip_name((struct sockaddr *)&from, host, sizeof host);
    }
    (void)text_format(connection->address, sizeof connection->address, "%s", host);
}

void connection_accept(struct transport *transport, uv_stream_t *listener)
{
    struct peer_connection *connection = connection_create(transport, CONNECTION_ACCEPTED, "");
    int rc = uv_tcp_init(transport->loop, &connection->tcp);
    TL_ASSERT(rc == 0); /* uv_tcp_init() cannot fail, because it creates no socket */
    connection->has_tcp = true;
    connection->users_count++;
    connection->tcp.data = connection;
    if (!admission_accept(listener, &connection->tcp)) {
        connection_close(connection);
        return;
    }

    name_accepted(connection);
    transport->pump->metrics.connections_accepted_count++;

    /* In a large cluster, the connections of the peers alone could reach the usual limit. */
    uint32_t extra_count = (transport_scale(transport) - 1) * RAFT_MEMBERS_MAX * PEER_CLASSES_COUNT;
    if (transport->preauth.count >= PUMP_PREAUTH_MAX + extra_count) {
        struct admission_entry *victim = admission_choose_victim(&transport->preauth);
        connection_reject(TL_CONTAINER_OF(victim, struct peer_connection, preauth), NULL,
                          "too_many");
    }

    admission_add(&transport->preauth, &connection->preauth, &connection->tcp);
    tcp_set_options(connection);
    begin(connection);
}
