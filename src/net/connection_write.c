/* connection_write.c - sends frames (messages with a header and a checksum) on a connection.
 *
 * A connection has two send queues, called lanes: one for urgent frames such as heartbeats, and one
 * for all others. Urgent frames are sent first; they are small, and do not depend on the frames
 * that they overtake. Queued frames are sent together by one non-blocking write. If the socket
 * accepts only part of a frame, an asynchronous uv_write() sends the rest, and newer frames stay
 * queued meanwhile. So a healthy connection normally needs one system call for all queued frames,
 * and a slow one uses no more memory than its bounded queues.
 *
 * A partly sent frame cannot be interrupted, but on a slow network a heartbeat must not wait behind
 * 8 MiB of log entries. So large frames are split into fragments (frame_parts.h), except on the
 * connection for snapshots. An urgent frame then waits for at most one fragment, plus the unsent
 * bytes in the kernel's buffer. TCP_NOTSENT_LOWAT (set in connection.c) limits those bytes: above
 * the limit, writes fail with EAGAIN (see tcp_stream_memory_free() in Linux), and the socket
 * becomes writable again below half of the limit. libuv treats that like a full buffer.
 *
 * With TLS, a frame leaves its queue when it is encrypted, and can no longer be overtaken. So at
 * most RECORDS_BYTES_MAX bytes, the size of one fragment, are encrypted at a time, and the next
 * ones only after the socket has accepted those. An urgent frame thus waits no longer than without
 * TLS.
 */

#include "net_internal.h"

/* The size of the fragments in which a large frame is sent. A link of 20 Mbit/s takes 26 ms to send
 * a fragment, and a heartbeat may have to wait that long. */
#define PART_BYTES (64u * 1024u)
static_assert(PART_BYTES <= FRAME_PART_BYTES_MAX, "the peer takes it");
#define RECORDS_BYTES_MAX (PART_BYTES + FRAME_HEADER_BYTES)
#define GATHER_PIECES_MAX 32u
/* The number of bytes after which a connection stops sending and lets the event loop do other work.
 * A fast socket would accept megabytes at once, which take milliseconds to copy. */
#define FLUSH_BYTES_MAX (128u * 1024u)

static struct buf *lane_at(const struct lane *lane, uint32_t i)
{
    return lane->frames[(lane->first + i) % PUMP_QUEUE_FRAMES_MAX];
}

static void lane_push(struct lane *lane, struct buf *frame)
{
    TL_ASSERT(lane->count < PUMP_QUEUE_FRAMES_MAX);
    lane->frames[(lane->first + lane->count) % PUMP_QUEUE_FRAMES_MAX] = frame;
    lane->count++;
    lane->bytes += frame->count;
}

static void lane_drop_first(struct lane *lane)
{
    struct buf *frame = lane_at(lane, 0);
    lane->bytes -= frame->count;
    lane->first = (lane->first + 1) % PUMP_QUEUE_FRAMES_MAX;
    lane->count--;
    lane->offset = 0;
    buf_release(frame);
}

void connection_queue_clear(struct peer_connection *connection)
{
    connection->is_writing = false;
    connection->piece.bytes = 0;
    buf_release(TL_TAKE(&connection->records));
    for (uint32_t i = 0; i < CONNECTION_LANES_COUNT; i++) {
        while (connection->lanes[i].count > 0) lane_drop_first(&connection->lanes[i]);
    }
}

size_t connection_backlog(const struct peer_connection *connection)
{
    const struct lane *lane = &connection->lanes[LANE_IN_ORDER];
    return lane->bytes - lane->offset;
}

static bool is_queue_empty(const struct peer_connection *connection)
{
    return connection->lanes[LANE_URGENT].count == 0 && connection->lanes[LANE_IN_ORDER].count == 0;
}

bool connection_is_flushed(const struct peer_connection *connection)
{
    return is_queue_empty(connection) && !connection->is_writing;
}

bool connection_queue(struct peer_connection *connection, enum connection_lane name,
                      struct buf *frame)
{
    connection_check(connection);
    TL_ASSERT(connection->state >= CONNECTION_GREETING);
    TL_ASSERT(connection->state < CONNECTION_CLOSING);
    TL_ASSERT(frame->count >= FRAME_HEADER_BYTES);
    TL_ASSERT(frame->count <= FRAME_HEADER_BYTES + FRAME_PAYLOAD_BYTES_MAX);

    if (connection->is_silenced) { /* a simulated network partition drops the frame */
        buf_release(frame);
        return true;
    }

    struct lane *lane = &connection->lanes[name];
    size_t bytes = connection->lanes[LANE_URGENT].bytes + connection->lanes[LANE_IN_ORDER].bytes;
    if (lane->count == PUMP_QUEUE_FRAMES_MAX || bytes + frame->count > PUMP_QUEUE_BYTES_MAX) {
        connection->transport->pump->metrics.frames_dropped_count++;
        buf_release(frame);
        return false;
    }

    lane_push(lane, frame);
    connection->idle_ticks = 0;
    transport_mark_dirty(connection->transport, connection);
    connection_check(connection);
    return true;
}

/* ---- choosing the frames and fragments to send next ---- */

static size_t piece_left(const struct piece *piece)
{
    return piece->head_bytes + piece->bytes - piece->sent;
}

/* A position in a send queue: byte `offset` of the i-th queued frame. */
struct lane_cursor {
    uint32_t i;
    size_t offset;
};

static void cursor_pass(struct lane_cursor *cursor, const struct lane *lane, size_t bytes)
{
    cursor->offset += bytes;
    if (cursor->offset == lane_at(lane, cursor->i)->count) {
        cursor->i++;
        cursor->offset = 0;
    }
}

/* Returns whether the frame is sent in fragments, between which urgent frames can be sent.
 * Fragments cost a copy and two checksums, so connections without urgent frames, such as those for
 * snapshots, send frames whole. */
static bool goes_in_parts(const struct peer_connection *connection, const struct buf *frame)
{
    const struct link *link = connection->link;
    return link != NULL && link->class != PEER_CLASS_BULK && frame->count > PART_BYTES;
}

static struct piece piece_make(const struct peer_connection *connection, enum connection_lane name,
                               const struct lane_cursor *cursor)
{
    const struct buf *frame = lane_at(&connection->lanes[name], cursor->i);
    struct piece piece = {.lane = name, .data = frame->data + cursor->offset};
    size_t left = frame->count - cursor->offset;
    if (!goes_in_parts(connection, frame)) {
        piece.bytes = left;
        return piece;
    }
    piece.bytes = TL_MIN(left, (size_t)PART_BYTES);
    piece.head_bytes = FRAME_HEADER_BYTES;
    frame_part_head(frame, cursor->offset, cursor->offset + piece.bytes, piece.head);
    return piece;
}

/* Collects the frames and fragments to send next, until they have at least `bytes_max` bytes, and
 * returns their number. A partly sent one comes first, then urgent frames, then the others. */
static uint32_t pieces_gather(const struct peer_connection *connection, size_t bytes_max,
                              struct piece pieces[GATHER_PIECES_MAX])
{
    struct lane_cursor cursors[CONNECTION_LANES_COUNT];
    for (uint32_t i = 0; i < CONNECTION_LANES_COUNT; i++) {
        cursors[i] = (struct lane_cursor){.i = 0, .offset = connection->lanes[i].offset};
    }

    uint32_t count = 0;
    size_t bytes = 0;
    const struct piece *begun = &connection->piece;
    if (begun->bytes > 0) {
        bytes += piece_left(begun);
        pieces[count++] = *begun;
        cursor_pass(&cursors[begun->lane], &connection->lanes[begun->lane], begun->bytes);
    }

    for (uint32_t i = 0; i < CONNECTION_LANES_COUNT; i++) {
        const struct lane *lane = &connection->lanes[i];
        while (cursors[i].i < lane->count && count < GATHER_PIECES_MAX && bytes < bytes_max) {
            pieces[count] = piece_make(connection, (enum connection_lane)i, &cursors[i]);
            cursor_pass(&cursors[i], lane, pieces[count].bytes);
            bytes += piece_left(&pieces[count]);
            count++;
        }
    }
    return count;
}

/* Fills `out_ranges` with the unsent byte ranges of the given frames and fragments. Returns the
 * number of ranges, and sets *out_bytes to their total size. */
static uint32_t pieces_ranges(const struct piece *pieces, uint32_t count, uv_buf_t *out_ranges,
                              size_t *out_bytes)
{
    uint32_t ranges_count = 0;
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct piece *piece = &pieces[i];
        size_t sent = piece->sent;
        if (sent < piece->head_bytes) {
            out_ranges[ranges_count++] = uv_buf_init((char *)(uintptr_t)piece->head + sent,
                                                     (unsigned)(piece->head_bytes - sent));
            sent = piece->head_bytes;
        }

        sent -= piece->head_bytes;
        out_ranges[ranges_count++] =
            uv_buf_init((char *)(uintptr_t)piece->data + sent, (unsigned)(piece->bytes - sent));
        bytes += piece_left(piece);
    }

    *out_bytes = bytes;
    return ranges_count;
}

/* Advances the send queue past a frame or fragment that has been sent completely. */
static void piece_end(struct peer_connection *connection, const struct piece *piece)
{
    struct lane *lane = &connection->lanes[piece->lane];
    size_t backlog_before = connection_backlog(connection);
    lane->offset += piece->bytes;
    if (lane->offset == lane_at(lane, 0)->count) lane_drop_first(lane);
    connection->piece.bytes = 0;
    bool is_below = connection_backlog(connection) < NODE_BACKLOG_BYTES_MAX;
    if (is_below && backlog_before >= NODE_BACKLOG_BYTES_MAX) {
        /* Wake the node, which may have stopped sending log entries while the send queue was
         * long. */
        pump_wake(connection->transport->pump);
    }
}

/* Marks the first `sent` bytes of the given frames and fragments as sent. Returns the index of the
 * first one that is not completely sent, or `count` if all are. */
static uint32_t pieces_consume(struct peer_connection *connection, const struct piece *pieces,
                               uint32_t count, size_t sent)
{
    for (uint32_t i = 0; i < count; i++) {
        size_t left = piece_left(&pieces[i]);
        if (sent < left) {
            connection->piece = pieces[i];
            connection->piece.sent += sent;
            return i;
        }
        sent -= left;
        piece_end(connection, &pieces[i]);
    }
    return count;
}

static void count_sent(const struct peer_connection *connection, size_t bytes)
{
    connection->transport->pump->metrics.bytes_sent_count += bytes;
    if (connection->link != NULL) connection->link->peer->metrics.bytes_sent_count += bytes;
}

/* ---- writing ---- */

static void on_written(uv_write_t *request, int status)
{
    struct peer_connection *connection = TL_CAST(peer_connection, request->data, CONNECTION_MAGIC);
    if (connection->state == CONNECTION_CLOSING) {
        return; /* the send queues are cleared when the connection is freed */
    }
    if (status != 0) {
        connection_end(connection, END_LOST);
        return;
    }

    connection_check(connection);
    TL_ASSERT(connection->is_writing);
    connection->is_writing = false;
    if (connection->records != NULL) {
        buf_release(TL_TAKE(&connection->records));
    } else {
        count_sent(connection, piece_left(&connection->piece));
        const struct piece piece = connection->piece;
        piece_end(connection, &piece);
    }

    connection_flush(connection);
}

/* Starts an asynchronous write of the byte ranges, which libuv sends when the socket has space. */
static void write_later(struct peer_connection *connection, const uv_buf_t *ranges, uint32_t count)
{
    connection->write_request.data = connection;
    int rc = uv_write(&connection->write_request, (uv_stream_t *)&connection->tcp, ranges, count,
                      on_written);
    if (rc != 0) {
        connection_end(connection, END_LOST);
        return;
    }
    connection->is_writing = true;
}

/* Writes as many bytes as the socket accepts without blocking, and sets *out_sent to their number.
 * Returns false, after closing the connection, if the write fails. */
static bool write_now(struct peer_connection *connection, const uv_buf_t *ranges, uint32_t count,
                      size_t *out_sent)
{
    int sent = uv_try_write((uv_stream_t *)&connection->tcp, ranges, count);
    *out_sent = sent > 0 ? (size_t)sent : 0;
    if (sent >= 0 || sent == UV_EAGAIN) return true;
    connection_end(connection, END_LOST);
    return false;
}

/* Sends about `bytes_max` bytes of queued frames without TLS, and returns the number of bytes. */
static size_t send_plain(struct peer_connection *connection, size_t bytes_max)
{
    struct piece pieces[GATHER_PIECES_MAX];
    uv_buf_t ranges[2 * GATHER_PIECES_MAX];
    size_t bytes;
    size_t sent;
    uint32_t count = pieces_gather(connection, bytes_max, pieces);
    if (!write_now(connection, ranges, pieces_ranges(pieces, count, ranges, &bytes), &sent))
        return 0;
    count_sent(connection, sent);
    if (pieces_consume(connection, pieces, count, sent) < count) {
        write_later(connection, ranges, pieces_ranges(&connection->piece, 1, ranges, &sent));
    }
    return bytes;
}

/* Sends the encrypted bytes that the TLS session has produced, if there are any. */
static void send_records(struct peer_connection *connection)
{
    struct buf *records = tls_take_output(connection->tls);
    if (records == NULL) return;
    count_sent(connection, records->count);
    uv_buf_t range = uv_buf_init((char *)records->data, records->count);
    size_t sent;
    if (!write_now(connection, &range, 1, &sent) || sent == records->count) {
        buf_release(records);
        return;
    }
    connection->records = records;
    range = uv_buf_init(range.base + sent, (unsigned)(range.len - sent));
    write_later(connection, &range, 1);
}

/* Encrypts and sends the next queued frames, and returns the number of plaintext bytes. */
static size_t send_encrypted(struct peer_connection *connection)
{
    struct piece pieces[GATHER_PIECES_MAX];
    uv_buf_t ranges[2 * GATHER_PIECES_MAX];
    struct bytes parts[2 * GATHER_PIECES_MAX];
    size_t bytes;
    uint32_t count = pieces_gather(connection, RECORDS_BYTES_MAX, pieces);
    uint32_t parts_count = pieces_ranges(pieces, count, ranges, &bytes);

    /* The gathered pieces may exceed the limit. The excess stays queued, and is encrypted later. */
    bytes = 0;
    for (uint32_t i = 0; i < parts_count; i++) {
        parts[i] = bytes_make(ranges[i].base, TL_MIN(ranges[i].len, RECORDS_BYTES_MAX - bytes));
        bytes += parts[i].count;
    }

    if (!tls_write(connection->tls, parts, parts_count)) {
        connection_end(connection, END_LOST);
        return 0;
    }

    /* Remove the bytes that were just encrypted from the send queues. */
    (void)pieces_consume(connection, pieces, count, bytes);
    send_records(connection);
    return bytes;
}

static bool can_send(const struct peer_connection *connection)
{
    return connection->state != CONNECTION_CLOSING && !connection->is_writing;
}

void connection_flush(struct peer_connection *connection)
{
    connection_check(connection);
    if (connection->is_silenced) return;

    struct tls *tls = connection->tls;
    /* Sends pending TLS handshake messages. */
    if (tls != NULL && can_send(connection)) send_records(connection);
    if (tls != NULL && (tls_state(tls) == TLS_HANDSHAKING || tls_state(tls) == TLS_FAILED)) return;

    for (size_t flushed_bytes = 0; can_send(connection) && !is_queue_empty(connection);) {
        if (flushed_bytes >= FLUSH_BYTES_MAX) {
            transport_flush_later(connection->transport, connection);
            return;
        }
        flushed_bytes += tls != NULL ? send_encrypted(connection)
                                     : send_plain(connection, FLUSH_BYTES_MAX - flushed_bytes);
    }

    if (connection->state == CONNECTION_DRAINING && connection_is_flushed(connection)) {
        connection_end(connection, END_DONE);
    } else if (connection->state == CONNECTION_UP) {
        link_maybe_retire(connection->link);
    }
}
