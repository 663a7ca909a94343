/* transport.c - the list of peers, the listening sockets, and the sending of frames.
 *
 * When the node asks to change the list of peers or to send a message, the request is only
 * recorded, because executing it could call back into the node. transport_work() executes the
 * requests after node_turn() has returned. As a result, the frames that one node_turn() call queues
 * on a connection are normally sent by one system call.
 */

#include "net_internal.h"
#include "trilith/node/status.h"

#include <string.h>

#define REFUSAL_LOG_INTERVAL_NS 1000000000ull
#define TICK_MS 1000u
#define LISTEN_BACKLOG 1024 /* all peers connect at once after a restart */

static void on_connection(uv_stream_t *listener, int status)
{
    struct pump *pump = TL_CAST(pump, listener->data, PUMP_MAGIC);
    /* An error means that the client has gone, or that no descriptor is free. */
    if (status == 0 && admission_may_accept(&pump->transport.preauth, listener)) {
        do {
            connection_accept(&pump->transport, listener);
        } while (admission_may_accept_another(&pump->transport.preauth, listener));
    }
}

/* Starts to accept peer connections on *socket. Sets *socket to -1 once libuv owns it. */
static enum tl_err listen_on(struct transport *transport, int *socket)
{
    uv_tcp_t *listener = &transport->listeners[transport->listeners_count++];
    int rc = uv_tcp_init(transport->loop, listener);
    TL_ASSERT(rc == 0); /* uv_tcp_init() cannot fail, because it creates no socket */
    pump_hold_handle(transport->pump, (uv_handle_t *)listener);
    rc = uv_tcp_open(listener, *socket);
    if (rc != 0) {
        return TL_ERR_FULL;
    }
    *socket = -1;
    rc = uv_listen((uv_stream_t *)listener, LISTEN_BACKLOG, on_connection);
    return rc == 0 ? TL_OK : TL_ERR_FULL;
}

static void on_liveness_timer(uv_timer_t *timer)
{
    struct pump *pump = TL_CAST(pump, timer->data, PUMP_MAGIC);
    liveness_tick(&pump->transport);
}

enum tl_err transport_start(struct transport *transport, struct listen_sockets *sockets)
{
    struct node_status status;
    node_get_status(transport->node, &status);
    transport->self = status.store_id;
    transport->tag = duplicates_choose_tag(transport->pump);
    resolver_open(transport);

    int rc = uv_timer_init(transport->loop, &transport->liveness_timer);
    TL_ASSERT(rc == 0);
    pump_hold_handle(transport->pump, (uv_handle_t *)&transport->liveness_timer);
    rc = uv_timer_start(&transport->liveness_timer, on_liveness_timer, TICK_MS, TICK_MS);
    TL_ASSERT(rc == 0);

    for (uint32_t i = 0; i < sockets->count; i++) {
        enum tl_err err = listen_on(transport, &sockets->fds[i]);
        if (err != TL_OK) {
            return err;
        }
    }
    return TL_OK;
}

void transport_close(struct transport *transport)
{
    transport->is_closing = true;
    pump_close_handle(transport->pump, (uv_handle_t *)&transport->liveness_timer);
    for (uint32_t i = 0; i < transport->listeners_count; i++) {
        pump_close_handle(transport->pump, (uv_handle_t *)&transport->listeners[i]);
    }
    for (uint32_t i = 0; i < transport->peers_count; i++) {
        peer_destroy(TL_TAKE(&transport->peers[i]));
    }
    transport->peers_count = 0;
    while (transport->connections != NULL) {
        connection_close(transport->connections);
    }
    TL_ASSERT(transport->dirty == NULL);
    TL_ASSERT(transport->dirty_later == NULL);
    TL_ASSERT(transport->preauth.count == 0);
    resolver_close(transport);
}

struct peer *transport_find(struct transport *transport, raft_id id)
{
    for (uint32_t i = 0; i < transport->peers_count; i++) {
        if (transport->peers[i]->id == id) {
            return transport->peers[i];
        }
    }
    return NULL;
}

uint32_t transport_scale(const struct transport *transport)
{
    return TL_MAX((transport->members_count + RAFT_MEMBERS_MAX - 1) / RAFT_MEMBERS_MAX, 1u);
}

static void list_push(struct peer_connection **list, struct peer_connection *connection)
{
    if (connection->is_dirty) return;
    connection->is_dirty = true;
    connection->next_dirty = *list;
    *list = connection;
}

void transport_mark_dirty(struct transport *transport, struct peer_connection *connection)
{
    list_push(&transport->dirty, connection);
}

void transport_flush_later(struct transport *transport, struct peer_connection *connection)
{
    /* The event loop does not sleep while a connection is in this list, so the remaining frames are
     * sent soon. */
    list_push(&transport->dirty_later, connection);
}

/* Removes the connection from a list linked by next_dirty. Returns false if it is not in the
 * list. */
static bool list_remove(struct peer_connection **list, struct peer_connection *connection)
{
    struct peer_connection **at = list;
    while (*at != NULL && *at != connection) at = &(*at)->next_dirty;
    if (*at == NULL) return false;
    *at = connection->next_dirty;
    return true;
}

void transport_forget(struct transport *transport, struct peer_connection *connection)
{
    if (connection->previous != NULL) {
        connection->previous->next = connection->next;
    } else {
        transport->connections = connection->next;
    }
    if (connection->next != NULL) {
        connection->next->previous = connection->previous;
    }
    if (connection->is_dirty) {
        bool is_found = list_remove(&transport->dirty, connection) ||
                        list_remove(&transport->dirty_later, connection);
        TL_ASSERT(is_found);
        connection->is_dirty = false;
    }
}

/* Logs a refused connection, with a limited rate: a port scanner or a misconfigured node must not
 * fill the disk with log lines. */
void transport_log_refusal(struct transport *transport, const char *address, const char *reason)
{
    uint64_t now_ns = clock_boottime_ns();
    if (transport->refusal_logged_ns != 0 &&
        now_ns - transport->refusal_logged_ns < REFUSAL_LOG_INTERVAL_NS) {
        transport->refusals_unlogged_count++;
        return;
    }
    log_event(LOG_LEVEL_WARN, "peer_connection_refused", "from=%s reason=%s not_logged=%llu",
              address, reason, (unsigned long long)transport->refusals_unlogged_count);
    transport->refusal_logged_ns = now_ns;
    transport->refusals_unlogged_count = 0;
}

static struct peer_connection *find_connection(struct transport *transport, raft_id id,
                                               enum peer_class class)
{
    TL_ASSERT((uint32_t)class < PEER_CLASSES_COUNT);
    struct peer *peer = transport_find(transport, id);
    return peer == NULL ? NULL : peer->links[class].connection;
}

size_t transport_backlog(struct transport *transport, raft_id id)
{
    const struct peer_connection *connection = find_connection(transport, id, PEER_CLASS_RAFT);
    return connection == NULL ? 0 : connection_backlog(connection);
}

bool transport_send(struct transport *transport, raft_id id, enum peer_class class,
                    enum connection_lane lane, struct buf *frame)
{
    struct peer_connection *connection = find_connection(transport, id, class);
    if (connection == NULL) {
        buf_release(frame);
        transport->pump->metrics.frames_dropped_count++;
    } else if (connection_queue(connection, lane, frame)) {
        return true;
    }
    struct peer *peer = transport_find(transport, id);
    if (peer != NULL) peer->metrics.send_failures_count++;
    return false;
}

void transport_set_peers(struct transport *transport, const struct store_id *cluster_id,
                         const struct member *members, uint32_t members_count)
{
    TL_ASSERT(members_count <= CLUSTER_MEMBERS_MAX);
    transport->cluster_id = *cluster_id;
    transport->members_count = members_count;
    memcpy(transport->members, members, members_count * sizeof members[0]);
    transport->is_members_changed = true;
}

/* If a connection to `peer_address` is still waiting for DNS, replaces its unsent message (about
 * forming or joining a cluster) with `frame` and returns true. The node repeats the message, so
 * connections would otherwise pile up while name servers do not respond. */
static bool ask_replace(struct transport *transport, const char *peer_address, struct buf *frame)
{
    for (struct peer_connection *each = transport->connections; each != NULL; each = each->next) {
        if (each->purpose == CONNECTION_ASK && each->state == CONNECTION_RESOLVING &&
            strcmp(each->address, peer_address) == 0) {
            buf_release(each->greeting);
            each->greeting = frame;
            return true;
        }
    }
    return false;
}

void transport_ask(struct transport *transport, const char *peer_address, struct buf *frame)
{
    if (ask_replace(transport, peer_address, frame)) {
        return;
    }
    struct peer_connection *ask = connection_create(transport, CONNECTION_ASK, peer_address);
    ask->greeting = frame;
    ask->next_dirty = transport->asks;
    transport->asks = ask;
}

void connections_on_looked_up(struct transport *transport, const struct endpoint *endpoint)
{
    struct peer_connection *next;
    for (struct peer_connection *each = transport->connections; each != NULL; each = next) {
        next = each->next;
        if (each->endpoint == endpoint && each->state == CONNECTION_RESOLVING) {
            connection_on_looked_up(each);
        }
    }
}

static const struct member *members_find(const struct transport *transport,
                                         const struct member *wanted)
{
    for (uint32_t i = 0; i < transport->members_count; i++) {
        const struct member *member = &transport->members[i];
        if (store_id_equal(&member->store_id, &wanted->store_id) &&
            strcmp(member->peer_address, wanted->peer_address) == 0) {
            return member;
        }
    }
    return NULL;
}

/* Destroys the peers that are no longer members. They are removed from the list first, because
 * destroying a peer notifies the node, which may then send frames. */
static void peers_remove_old(struct transport *transport)
{
    struct peer *removed[CLUSTER_MEMBERS_MAX];
    uint32_t removed_count = 0;
    uint32_t kept_count = 0;
    for (uint32_t i = 0; i < transport->peers_count; i++) {
        struct peer *peer = TL_TAKE(&transport->peers[i]);
        if (members_find(transport, &peer->member) != NULL) {
            transport->peers[kept_count++] = peer;
        } else {
            removed[removed_count++] = peer;
        }
    }
    transport->peers_count = kept_count;
    for (uint32_t i = 0; i < removed_count; i++) {
        peer_destroy(removed[i]);
    }
}

/* Updates the list of peers to match the cluster's members. A peer whose address has changed is
 * destroyed and created again. */
static void peers_renew(struct transport *transport)
{
    transport->is_members_changed = false;
    peers_remove_old(transport);
    for (uint32_t i = 0; i < transport->members_count; i++) {
        const struct member *member = &transport->members[i];
        bool is_self = store_id_equal(&member->store_id, &transport->self);
        if (!is_self && transport_find(transport, store_id_raft(&member->store_id)) == NULL) {
            transport->peers[transport->peers_count++] = peer_create(transport, member);
        }
    }
}

void transport_resume_handshakes(struct transport *transport)
{
    struct admission *preauth = &transport->preauth;
    admission_begin_turn(preauth, uv_hrtime());
    for (uv_stream_t *listener; (listener = admission_dequeue_listener(preauth)) != NULL;) {
        connection_accept(transport, listener);
    }
    for (struct admission_entry *entry; (entry = admission_dequeue(preauth)) != NULL;) {
        connection_resume_handshake(TL_CONTAINER_OF(entry, struct peer_connection, preauth));
    }
}

/* Closes the established connections whose TLS key was removed from the secret file (the list of
 * the cluster's shared keys), and replaces those whose key is no longer the first in the file.
 * Connections still in their handshake are checked on their first frame. */
void transport_apply_secrets(struct transport *transport)
{
    for (uint32_t i = 0; i < transport->peers_count; i++) {
        for (uint32_t k = 0; k < PEER_CLASSES_COUNT; k++) {
            struct link *link = &transport->peers[i]->links[k];
            struct peer_connection *const used[] = {link->predecessor, link->connection};
            for (size_t n = 0; n < TL_COUNT_OF(used); n++) {
                if (used[n] == NULL || used[n]->state != CONNECTION_UP) continue;
                if (connection_line(used[n]) == CREDENTIALS_LINE_NONE) {
                    connection_reject_secret(used[n]);
                }
            }
            link_maybe_renew(link);
        }
    }
}

void transport_work(struct transport *transport)
{
    if (transport->is_closing) {
        return;
    }

    if (transport->is_members_changed) {
        peers_renew(transport);
    }

    while (transport->asks != NULL) {
        struct peer_connection *ask = transport->asks;
        transport->asks = ask->next_dirty;
        ask->next_dirty = NULL;
        connection_start(ask);
    }

    transport->turn++;
    if (transport->has_held_reads) {
        transport->has_held_reads = false;
        struct peer_connection *next = NULL;
        for (struct peer_connection *each = transport->connections; each != NULL; each = next) {
            next = each->next; /* saved first, because `each` may be closed and unlinked */
            connection_resume_reads(each);
        }
    }

    /* Connections that used up their share in the previous call may send again. Those that use it
     * up below return to dirty_later, so the last loop ends. */
    struct peer_connection *later = TL_TAKE(&transport->dirty_later);
    while (later != NULL) {
        struct peer_connection *connection = later;
        later = connection->next_dirty;
        connection->is_dirty = false;
        transport_mark_dirty(transport, connection);
    }

    while (transport->dirty != NULL) {
        struct peer_connection *connection = transport->dirty;
        transport->dirty = connection->next_dirty;
        connection->is_dirty = false;
        connection_flush(connection);
    }
}
