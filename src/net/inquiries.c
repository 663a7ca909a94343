/* inquiries.c - sends inquiries (single requests on a connection of their own) to other members,
 * and replies to theirs. */

#include "net_internal.h"

void inquiries_set_handlers(struct pump *pump, const struct inquiry_handlers *handlers)
{
    pump->transport.inquiries = handlers != NULL ? *handlers : (struct inquiry_handlers){};
}

static void notify(const struct transport *transport, uint64_t id, enum inquiry_end end,
                   struct bytes reply)
{
    const struct inquiry_handlers *handlers = &transport->inquiries;
    if (handlers->on_end != NULL) handlers->on_end(handlers->context, id, end, reply);
}

void inquiries_send(struct pump *pump, raft_id member, const struct inquiry *inquiry, uint64_t id)
{
    struct transport *transport = &pump->transport;
    const struct peer *peer = transport_find(transport, member);
    if (peer == NULL) {
        notify(transport, id, INQUIRY_UNREACHABLE, bytes_make(NULL, 0));
        return;
    }

    struct inquiry addressed = *inquiry;
    addressed.cluster_id = transport->cluster_id;
    addressed.from = transport->self;
    addressed.to = peer->member.store_id;
    struct peer_connection *connection =
        connection_create(transport, CONNECTION_INQUIRY, peer->member.peer_address);
    connection->greeting = inquiry_encode(&addressed);
    connection->inquiry_id = id;
    connection_start(connection);
}

void inquiry_on_lost(const struct peer_connection *connection)
{
    notify(connection->transport, connection->inquiry_id,
           connection->greeting != NULL ? INQUIRY_UNREACHABLE : INQUIRY_LOST, bytes_make(NULL, 0));
}

void inquiry_on_reply(struct peer_connection *connection, struct bytes payload)
{
    connection_worked(connection);
    connection_close(connection); /* `payload` stays valid, because the connection is freed later */
    notify(connection->transport, connection->inquiry_id, INQUIRY_REPLIED, payload);
}

static bool is_from_member(struct transport *transport, const struct inquiry *inquiry)
{
    const struct peer *peer = transport_find(transport, store_id_raft(&inquiry->from));
    return peer != NULL && store_id_equal(&peer->member.store_id, &inquiry->from) &&
           store_id_equal(&inquiry->cluster_id, &transport->cluster_id) &&
           store_id_equal(&inquiry->to, &transport->self);
}

/* Validates a request from another member, and sends the reply. Until it is closed, the connection
 * counts towards the limit on connections that have not completed a handshake. That limit therefore
 * also bounds the memory used by unsent replies. */
void inquiry_on_frame(struct peer_connection *connection, struct bytes payload)
{
    struct transport *transport = connection->transport;
    struct inquiry inquiry;
    if (inquiry_decode(payload, &inquiry) != TL_OK) {
        connection_reject(connection, &transport->pump->metrics.garbage_count, "invalid_inquiry");
        return;
    }
    if (!is_from_member(transport, &inquiry)) {
        connection_reject(connection, NULL, "preauth_inquiry");
        return;
    }

    const struct inquiry_handlers *handlers = &transport->inquiries;
    struct buf *reply =
        handlers->on_inquiry != NULL ? handlers->on_inquiry(handlers->context, &inquiry) : NULL;
    if (reply == NULL || reply->count > INQUIRY_REPLY_BYTES_MAX) {
        buf_release(reply);
        connection_end(connection, END_DONE);
        return;
    }

    struct buf *frame = frame_create(FRAME_INQUIRY_REPLY, buf_bytes(reply));
    buf_release(reply);
    bool is_queued = connection_queue(connection, LANE_URGENT, frame);
    TL_ASSERT(is_queued); /* the queue of a new connection is empty */
    connection->state = CONNECTION_DRAINING;
    connection_set_deadline(connection, INQUIRY_TIMEOUT_MS);
    connection_flush(connection);
}
