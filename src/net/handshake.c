/* handshake.c - identifies the node at the other end of a connection.
 *
 * Each side first sends a "hello" frame. It contains the cluster's id, the store ids of sender and
 * receiver, and the kind of traffic that the connection carries (enum peer_class). A store id is
 * the id of a node's data directory. Nodes are identified by store id, not by address, for two
 * reasons. An address can be given to another machine. And a node whose disk was erased keeps its
 * address but gets a new store id, so it is not mistaken for the voter that had acknowledged log
 * entries.
 *
 * Instead of a hello, a connection may begin with a single request, and is then closed after the
 * reply. That request is either a bootstrap message, which a node sends to form or join a cluster,
 * or an inquiry, which is an operator's request to another member (inquiries.c).
 */

#include "net_internal.h"

static struct buf *make_hello(const struct transport *transport, const struct link *link,
                              bool is_successor)
{
    const struct hello hello = {.class = link->class,
                                .is_successor = is_successor,
                                .formats = FORMATS_NEWEST,
                                .tag = transport->tag,
                                .cluster_id = transport->cluster_id,
                                .from = transport->self,
                                .to = link->peer->member.store_id};
    return hello_encode(&hello);
}

static void send_hello(struct peer_connection *connection, const struct link *link,
                       bool is_successor)
{
    struct buf *hello = make_hello(connection->transport, link, is_successor);
    /* The hello, which identifies this node, is queued as urgent so that no other frame precedes
     * it. */
    bool is_queued = connection_queue(connection, LANE_URGENT, hello);
    TL_ASSERT(is_queued); /* the queue of a new connection is empty */
}

bool handshake_finish(struct peer_connection *connection)
{
    return connection_queue(connection, LANE_IN_ORDER,
                            make_hello(connection->transport, connection->link, false));
}

void handshake_begin(struct peer_connection *connection)
{
    if (connection->purpose == CONNECTION_LINK) {
        send_hello(connection, connection->link, connection->is_successor);
        connection_flush(connection);
    } else if (connection->greeting != NULL) {
        bool is_queued = connection_queue(connection, LANE_URGENT, TL_TAKE(&connection->greeting));
        TL_ASSERT(is_queued);
        connection_flush(connection);
    }
}

/* Validates the peer's hello, the message that identifies it. Returns the reason for refusing the
 * connection, for the log, or returns NULL and sets *out_peer to the sender. */
static const char *hello_refusal_reason(const struct peer_connection *connection,
                                        const struct hello *hello, struct peer **out_peer)
{
    struct transport *transport = connection->transport;
    if (store_id_is_zero(&transport->cluster_id)) {
        return "no_cluster_here_yet";
    }
    if (!store_id_equal(&hello->cluster_id, &transport->cluster_id)) {
        return "other_cluster";
    }
    if (!store_id_equal(&hello->to, &transport->self)) {
        return "meant_for_another_store";
    }

    struct peer *peer = transport_find(transport, store_id_raft(&hello->from));
    if (peer == NULL || !store_id_equal(&peer->member.store_id, &hello->from)) {
        return "unknown_store";
    }

    if (connection->purpose == CONNECTION_LINK) {
        if (peer != connection->link->peer || hello->class != connection->link->class) {
            return "not_whom_we_called";
        }
    } else if (peer->is_connector) {
        return "wrong_direction";
    }
    if (hello->formats < FORMATS_PREVIOUS) {
        return "\"its version is too old; upgrade all members to the previous version first\"";
    }
    *out_peer = peer;
    return NULL;
}

static void send_refusal(struct peer_connection *connection, const struct hello *refusal)
{
    bool is_queued = connection_queue(connection, LANE_URGENT, hello_encode(refusal));
    TL_ASSERT(is_queued);         /* the queue of a new connection holds at most a hello */
    connection_flush(connection); /* best effort: the connection is closed next */
}

/* Rejects a connection whose handshake has failed validation. If the other side has opened the
 * connection, first sends it a refusal that does not reveal this node's ids. */
static void refuse(struct peer_connection *connection, const struct hello *hello, uint64_t *counter,
                   const char *reason)
{
    if (connection->purpose == CONNECTION_ACCEPTED) {
        send_refusal(connection, &(struct hello){.class = hello->class, .is_refused = true});
    }
    connection_reject(connection, counter, reason);
}

/* Rejects a connection with a second process of a peer's store, whichever side has opened it. The
 * refusal names the store to tell the process that it is a duplicate. */
static void refuse_process(struct peer_connection *connection, const struct hello *hello,
                           enum process_verdict verdict)
{
    struct hello reply = {.class = hello->class, .is_refused = true};
    if (verdict == PROCESS_DUPLICATE) reply.to = hello->from;
    send_refusal(connection, &reply);
    connection_reject(connection, NULL, "second_process_of_store");
}

/* Ends a connection that the peer has refused. The connecting side tries again later. */
static void on_refusal(struct peer_connection *connection, const struct hello *hello)
{
    if (store_id_equal(&hello->to, &connection->transport->self)) {
        duplicates_on_notice(connection->link->peer);
    }
    connection_end(connection, END_LOST);
}

bool handshake_on_later_hello(struct peer_connection *connection, struct bytes payload)
{
    struct hello hello;
    if (hello_decode(payload, &hello) != TL_OK) return false;
    if (!hello.is_refused) return link_on_peer_finished(connection->link, connection);
    on_refusal(connection, &hello);
    return true;
}

static void on_hello(struct peer_connection *connection, const struct hello *hello)
{
    struct transport *transport = connection->transport;
    struct pump_metrics *metrics = &transport->pump->metrics;
    struct peer *peer = NULL;
    const char *reason = hello_refusal_reason(connection, hello, &peer);
    if (reason != NULL) {
        bool is_foreign = !store_id_is_zero(&transport->cluster_id) &&
                          !store_id_equal(&hello->cluster_id, &transport->cluster_id);
        refuse(connection, hello, is_foreign ? &metrics->foreign_cluster_count : NULL, reason);
        return;
    }

    if (link_is_broken(transport, peer->member.peer_address)) {
        connection_silence(connection);
        return;
    }
    connection->tag = hello->tag;
    enum process_verdict verdict = duplicates_judge(peer, connection->tag);
    if (verdict != PROCESS_ACCEPTED) {
        refuse_process(connection, hello, verdict);
        return;
    }

    int rc = uv_timer_stop(&connection->deadline);
    TL_ASSERT(rc == 0);
    struct link *link = &peer->links[hello->class];
    bool is_successor =
        hello->is_successor && connection->tag == peer->process.tag && link_accepts_successor(link);
    if (connection->purpose == CONNECTION_ACCEPTED) {
        admission_admit(&transport->preauth, &connection->preauth);
        send_hello(connection, link, is_successor);
    }

    connection->formats = hello->formats;
    connection->state = CONNECTION_UP;
    connection_worked(connection);
    link_on_up(link, connection, is_successor);
}

static bool uses_broken_link(struct transport *transport, struct bytes bootstrap)
{
    struct bootstrap_message message;
    return transport->broken.count > 0 && bootstrap_message_decode(bootstrap, &message) == TL_OK &&
           link_is_broken(transport, message.peer_address);
}

static void on_bootstrap(struct peer_connection *connection, struct bytes payload)
{
    struct transport *transport = connection->transport;
    if (uses_broken_link(transport, payload)) {
        connection_silence(connection);
        return;
    }

    struct buf *reply = node_on_bootstrap(transport->node, payload);
    pump_wake(transport->pump);
    if (reply == NULL) {
        connection_reject(connection, &transport->pump->metrics.garbage_count, "invalid_bootstrap");
        return;
    }

    bool is_queued = connection_queue(connection, LANE_URGENT, reply);
    TL_ASSERT(is_queued);
    connection->state = CONNECTION_DRAINING;
    connection_flush(connection);
}

void handshake_on_frame(struct peer_connection *connection, enum frame_type type,
                        struct bytes payload)
{
    struct transport *transport = connection->transport;
    bool is_ask = connection->purpose == CONNECTION_ASK;
    if (connection->purpose == CONNECTION_INQUIRY) {
        if (type == FRAME_INQUIRY_REPLY) {
            inquiry_on_reply(connection, payload);
            return;
        }
    } else if (connection->state == CONNECTION_GREETING && type == FRAME_INQUIRY) {
        if (connection->purpose == CONNECTION_ACCEPTED) {
            inquiry_on_frame(connection, payload);
            return;
        }
    } else if (connection->state == CONNECTION_GREETING && type == FRAME_HELLO && !is_ask) {
        struct hello hello;
        enum tl_err err = hello_decode(payload, &hello);
        if (err == TL_OK && !hello.is_refused) {
            on_hello(connection, &hello);
            return;
        }
        if (err == TL_OK && connection->purpose == CONNECTION_LINK) {
            on_refusal(connection, &hello);
            return;
        }
    } else if (connection->state == CONNECTION_GREETING && type == FRAME_BOOTSTRAP) {
        if (connection->purpose == CONNECTION_ACCEPTED) {
            on_bootstrap(connection, payload);
            return;
        }
        if (is_ask) {
            bool is_useful =
                node_on_bootstrap_reply(transport->node, connection->address, &payload);
            pump_wake(transport->pump);
            if (is_useful) {
                connection_worked(connection);
            } else {
                connection_wrong_node(connection);
            }
            connection_close(connection);
            return;
        }
    }

    /* Every frame that the connection's purpose and state allow has been handled above. */
    connection_reject(connection, &transport->pump->metrics.garbage_count, "unexpected_frame");
}
