/* peer.c - maintains the three connections to a peer: one for Raft messages, one for bulk data such
 * as snapshots, and one for forwarded client requests. Each is managed by a `struct link`.
 *
 * Of two nodes, the one with the smaller store id (the id of its data directory) connects, so that
 * they never open connections to each other at the same time. It opens the other two connections
 * only once the Raft connection is up, so that each retry for an unreachable peer costs one
 * attempt, not three.
 *
 * When the cluster's preferred TLS key (the first line of the secret file) changes, the connections
 * must be replaced. Simply closing one would leave the outcome of the writes that were forwarded on
 * it unknown. Instead:
 * 1. The connecting side opens a new connection (the "successor") while the old one (the
 *    "predecessor") is still in use.
 * 2. After the successor's handshake, each side queues new frames on the successor, and sends a
 *    second hello (handshake message) on the predecessor to mark the end of its frames there.
 * 3. Each side reads from the successor only after it has received that end mark.
 * So no frame is lost or reordered, and the node need not be notified. If either connection fails
 * meanwhile, that is handled like any other lost connection.
 *
 * A lost connection has many possible causes, such as a network fault, a paused process or a crash.
 * But if a new connection is then refused, the peer's machine is up and its process has ended. The
 * node thus learns of a crash hundreds of milliseconds before an election timeout would expire. The
 * connecting side sees the refusal when it reconnects. The accepting side never reconnects, so
 * after a loss it opens a test connection (a "probe") for this purpose. The kernel may close the
 * listening socket of a dead process after its connections, so a probe that is not refused is
 * repeated, with delays that double up to PUMP_BACKOFF_MAX_MS.
 */

#include "net_internal.h"

#include "trilith/base/alloc.h"

static void peer_check(const struct peer *peer)
{
    TL_ASSERT(peer->id != RAFT_ID_NONE);
    TL_ASSERT(peer->timers_open_count <= PEER_CLASSES_COUNT);
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        const struct link *link = &peer->links[i];
        TL_ASSERT(link->peer == peer);
        TL_ASSERT((uint32_t)link->class == i);
        TL_ASSERT(link->backoff_ms >= PUMP_BACKOFF_MIN_MS);

        if (link->connection != NULL) {
            TL_ASSERT(link->connection->link == link);
            TL_ASSERT(link->connection->state == CONNECTION_UP);
        }
        if (link->predecessor != NULL) {
            TL_ASSERT(link->connection != NULL);
            TL_ASSERT(link->predecessor->link == link);
        }
        if (link->attempt != NULL) {
            TL_ASSERT(peer->is_connector);
            TL_ASSERT(link->attempt->link == link);
        }

        if (peer->is_removed) {
            TL_ASSERT(link->connection == NULL);
            TL_ASSERT(link->attempt == NULL);
        }
    }
}

static bool link_is_wanted(const struct link *link)
{
    const struct peer *peer = link->peer;
    if (!peer->is_connector || peer->is_removed || link->connection != NULL ||
        link->attempt != NULL) {
        return false;
    }
    return link->class == PEER_CLASS_RAFT || peer->links[PEER_CLASS_RAFT].connection != NULL;
}

static void link_connect(struct link *link)
{
    int rc = uv_timer_stop(&link->backoff);
    TL_ASSERT(rc == 0);
    const struct peer *peer = link->peer;
    link->attempt = connection_create(peer->transport, CONNECTION_LINK, peer->member.peer_address);
    link->attempt->link = link;
    link->attempt->is_successor = link->connection != NULL;
    connection_start(link->attempt);
}

static void link_try(struct link *link)
{
    if (link_is_wanted(link)) link_connect(link);
}

/* Closes all connections of `link`: the current one, a replaced one, and one being opened. */
static void link_close(struct link *link)
{
    struct peer_connection **const all[] = {&link->attempt, &link->predecessor, &link->connection};
    for (size_t i = 0; i < TL_COUNT_OF(all); i++) {
        if (*all[i] != NULL) connection_close(TL_TAKE(all[i]));
    }
}

static void on_backoff(uv_timer_t *timer)
{
    struct link *link = TL_CAST(link, timer->data, LINK_MAGIC);
    link_try(link);
}

/* Calls on_end() after the link's delay, and doubles the next delay. */
static void link_back_off(struct link *link, uv_timer_cb on_end)
{
    uv_update_time(link->peer->transport->loop);
    int rc = uv_timer_start(&link->backoff, on_end, link->backoff_ms, 0);
    TL_ASSERT(rc == 0);
    link->backoff_ms =
        TL_MIN(link->backoff_ms * 2, PUMP_BACKOFF_MAX_MS * transport_scale(link->peer->transport));
}

static void link_try_later(struct link *link)
{
    if (link_is_wanted(link)) link_back_off(link, on_backoff);
}

struct peer *peer_create(struct transport *transport, const struct member *member)
{
    struct peer *peer = xcalloc(1, sizeof *peer);
    peer->transport = transport;
    peer->member = *member;
    peer->id = store_id_raft(&member->store_id);
    peer->is_connector = store_id_compare(&transport->self, &member->store_id) < 0;
    pump_hold(transport->pump);

    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        struct link *link = &peer->links[i];
        link->magic = LINK_MAGIC;
        link->class = (enum peer_class)i;
        link->peer = peer;
        link->backoff_ms = PUMP_BACKOFF_MIN_MS;
        /* A refused attempt to connect is reported to the node as the end of the peer's process.
         * Suppress that report until this connection has been up once. */
        link->is_refusal_reported = true;
        int rc = uv_timer_init(transport->loop, &link->backoff);
        TL_ASSERT(rc == 0);
        link->backoff.data = link;
        peer->timers_open_count++;
    }

    peer_check(peer);
    link_try(&peer->links[PEER_CLASS_RAFT]);
    return peer;
}

static void on_backoff_closed(uv_handle_t *handle)
{
    struct link *link = TL_CAST(link, handle->data, LINK_MAGIC);
    struct peer *peer = link->peer;
    link->magic = 0;
    peer->timers_open_count--;
    if (peer->timers_open_count == 0) {
        struct pump *pump = peer->transport->pump;
        free(peer);
        pump_release(pump);
    }
}

void peer_destroy(struct peer *peer)
{
    peer_check(peer);
    struct transport *transport = peer->transport;
    peer->is_removed = true;
    if (peer->probe != NULL) {
        connection_close(TL_TAKE(&peer->probe));
    }

    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        struct link *link = &peer->links[i];
        bool was_up = link->connection != NULL;
        link_close(link);
        if (was_up && !transport->is_closing) {
            node_on_peer_down(transport->node, peer->id, link->class, false);
            pump_wake(transport->pump);
        }
        uv_close((uv_handle_t *)&link->backoff, on_backoff_closed);
    }

    peer_check(peer);
}

/* ---- replacing a working connection after the secret has changed ---- */

bool link_accepts_successor(const struct link *link)
{
    return link->connection != NULL && link->predecessor == NULL;
}

void link_maybe_renew(struct link *link)
{
    if (!link->peer->is_connector || !link_accepts_successor(link) || link->attempt != NULL) return;
    if (connection_line(link->connection) != CREDENTIALS_LINE_FIRST) link_connect(link);
}

static void link_hand_over(struct link *link, struct peer_connection *successor)
{
    struct peer_connection *old = link->connection;
    link->predecessor = old;
    link->connection = successor;
    successor->link = link;
    successor->up_since_ns = old->up_since_ns;
    if (link_holds_back(successor)) connection_hold_reads(successor);
    connection_set_deadline(old, PUMP_SUCCESSION_TIMEOUT_MS);
    if (!handshake_finish(old)) connection_end(old, END_LOST);
}

bool link_holds_back(const struct peer_connection *connection)
{
    const struct link *link = connection->link;
    return link != NULL && link->connection == connection && link->predecessor != NULL &&
           !link->predecessor->has_peer_finished;
}

/* Records that the peer has sent its last frame on a connection that is being replaced. That frame
 * may arrive before the new connection's handshake is complete. */
bool link_on_peer_finished(struct link *link, struct peer_connection *connection)
{
    if (link->predecessor != connection && link->attempt == NULL) return false;
    connection->has_peer_finished = true;
    connection->transport->has_held_reads = true;
    link_maybe_retire(link);
    return true;
}

void link_maybe_retire(struct link *link)
{
    const struct peer_connection *old = link->predecessor;
    if (old == NULL || !old->has_peer_finished || !connection_is_flushed(old)) return;
    connection_close(TL_TAKE(&link->predecessor));
}

/* ---- handling established and lost connections ---- */

static void link_on_lost(struct link *link, const struct peer_connection *connection);

/* Records that a new process of the peer has connected on `link`, and drops the connections of the
 * other links, which lead to the previous process. */
static void peer_change_process(struct peer *peer, const struct link *link, uint16_t tag)
{
    peer->process = (struct peer_process){.tag = tag, .heard_ns = clock_boottime_ns()};
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        struct link *other = &peer->links[i];
        if (other != link && other->connection != NULL) link_on_lost(other, other->connection);
    }
}

/* Drops the connection for forwarded requests if it is older than a new Raft connection. After a
 * short partition the peer may have closed it, which an idle connection notices only at its next
 * keepalive. A write that is forwarded meanwhile would get an unknown outcome. The bulk connection
 * stays, because a snapshot may be using it, and its requests can be repeated. */
static void peer_renew_forward(struct peer *peer)
{
    struct link *forward = &peer->links[PEER_CLASS_FORWARD];
    if (forward->connection != NULL) link_on_lost(forward, forward->connection);
}

void link_on_up(struct link *link, struct peer_connection *connection, bool is_successor)
{
    struct peer *peer = link->peer;
    peer_check(peer);
    if (link->attempt == connection) {
        link->attempt = NULL;
    }

    if (is_successor) {
        link_hand_over(link, connection);
        peer_check(peer);
        return;
    }

    if (link->connection != NULL) {
        /* Drop the old connection: the peer would not have connected again if it still worked. */
        link_close(link);
        node_on_peer_down(peer->transport->node, peer->id, link->class, false);
    }

    link->connection = connection;
    connection->link = link;
    connection->up_since_ns = clock_boottime_ns();
    link->is_refusal_reported = false;
    if (connection->tag != peer->process.tag) peer_change_process(peer, link, connection->tag);
    node_on_peer_up(peer->transport->node, peer->id, link->class, connection->formats);
    pump_wake(peer->transport->pump);

    if (link->class == PEER_CLASS_RAFT) {
        peer_renew_forward(peer);
        link_try(&peer->links[PEER_CLASS_BULK]);
        link_try(&peer->links[PEER_CLASS_FORWARD]);
    }
    peer_check(peer);
}

static void peer_probe(struct peer *peer)
{
    if (peer->probe == NULL && !peer->is_connector) {
        peer->probe =
            connection_create(peer->transport, CONNECTION_PROBE, peer->member.peer_address);
        peer->probe->probed = peer;
        connection_start(peer->probe);
    }
}

static void on_probe_backoff(uv_timer_t *timer)
{
    struct link *link = TL_CAST(link, timer->data, LINK_MAGIC);
    if (link->connection == NULL && !link->is_refusal_reported) peer_probe(link->peer);
}

/* Handles a refused attempt to connect: tells the node that the peer's process has ended. This is
 * reported separately for each of the peer's three connections, at most once per loss. */
static void peer_on_refused(struct peer *peer)
{
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        if (peer->links[i].connection != NULL) {
            return; /* a connection is up, so the peer's process is alive */
        }
    }
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        struct link *link = &peer->links[i];
        if (!link->is_refusal_reported) {
            link->is_refusal_reported = true;
            node_on_peer_down(peer->transport->node, peer->id, link->class, true);
            pump_wake(peer->transport->pump);
        }
    }
}

static void link_on_lost(struct link *link, const struct peer_connection *connection)
{
    struct peer *peer = link->peer;
    link_close(link);
    node_on_peer_down(peer->transport->node, peer->id, link->class, false);
    pump_wake(peer->transport->pump);

    if (!peer->is_connector) {
        link->backoff_ms = PUMP_BACKOFF_MIN_MS;
        peer_probe(peer);
        return;
    }
    if (clock_boottime_ns() - connection->up_since_ns >= LINK_SETTLED_NS) {
        link->backoff_ms = PUMP_BACKOFF_MIN_MS;
        link_try(link);
    } else {
        link_try_later(link);
    }
}

void link_on_end(struct link *link, struct peer_connection *connection, enum connection_end how)
{
    struct peer *peer = link->peer;
    if (link->attempt != connection) {
        TL_ASSERT(link->connection == connection || link->predecessor == connection);
        link_on_lost(link, connection);
    } else if (link->connection != NULL && link->connection->has_peer_finished) {
        /* The successor has failed after the peer stopped sending on the old connection, so neither
         * can be used. */
        link_on_lost(link, link->connection);
    } else {
        link->attempt = NULL;
        if (how == END_REFUSED) {
            peer_on_refused(peer);
        }
        link_try_later(link);
    }
    peer_check(peer);
}

void peer_on_probe_end(struct peer *peer, enum connection_end how)
{
    TL_ASSERT(peer->probe != NULL);
    peer->probe = NULL;
    struct link *link = &peer->links[PEER_CLASS_RAFT];
    if (how == END_REFUSED) {
        peer_on_refused(peer);
    } else if (link->backoff_ms < PUMP_BACKOFF_MAX_MS) {
        link_back_off(link, on_probe_backoff);
    }
    peer_check(peer);
}

/* ---- silent connections ---- */

/* TCP's acknowledgements come from the next hop, which may be a relay that outlives the peer. So a
 * node sends a keepalive on each connection on which it has nothing else to send, and any received
 * byte shows that the connection works. A keepalive is not requested, because on a slow link the
 * request could wait behind a large frame.
 *
 * Time is counted in ticks of a timer. A pause of this node is one tick, however long it lasts.
 *
 * A Raft connection carries the members' reports, so it rarely needs keepalives. The two others
 * are closed with it, and can therefore have longer intervals in a large cluster.
 */

/* Queues a ping reply with a time in the future, which measures no round trip. */
static void send_keepalive(struct peer_connection *connection)
{
    uint8_t never[sizeof(uint64_t)];
    put_u64(never, UINT64_MAX);
    /* A full queue has other bytes for the peer. */
    (void)connection_queue(connection, LANE_URGENT,
                           frame_create(FRAME_PING_REPLY, bytes_make(never, sizeof never)));
}

/* Counts a tick, and sends a keepalive if one is due. Returns whether the link has been silent for
 * too long. */
static bool link_tick(struct link *link)
{
    struct peer_connection *connection = link->connection;
    bool is_raft = link->class == PEER_CLASS_RAFT;
    uint32_t scale = is_raft ? 1 : transport_scale(connection->transport);

    if (++connection->idle_ticks >= PUMP_KEEPALIVE_S * scale) send_keepalive(connection);
    return !link_holds_back(connection) && ++connection->silent_ticks > PUMP_SILENCE_S * scale;
}

void liveness_tick(struct transport *transport)
{
    static_assert(PEER_CLASS_RAFT == 0, "the Raft connection is judged first");
    for (uint32_t i = 0; i < transport->peers_count; i++) {
        struct peer *peer = transport->peers[i];
        bool is_peer_silent = false;
        for (uint32_t k = 0; k < PEER_CLASSES_COUNT; k++) {
            struct link *link = &peer->links[k];
            if (link->connection == NULL || !(is_peer_silent || link_tick(link))) continue;
            if (!is_peer_silent)
                log_event(LOG_LEVEL_WARN, "peer_connection_silent", "member=%s",
                          peer->member.address);
            is_peer_silent |= k == PEER_CLASS_RAFT;
            connection_end(link->connection, END_LOST);
        }
    }
}

/* ---- metrics ---- */

const struct pump_peer_metrics *pump_get_peer_metrics(struct pump *pump, raft_id id)
{
    const struct peer *peer = transport_find(&pump->transport, id);
    return peer != NULL ? &peer->metrics : NULL;
}

static void peer_send_ping(struct peer *peer, enum frame_type type, struct bytes payload)
{
    /* A failure is counted, and needs no retry. */
    (void)transport_send(peer->transport, peer->id, PEER_CLASS_RAFT, LANE_URGENT,
                         frame_create(type, payload));
    pump_wake(peer->transport->pump);
}

/* The kernel's estimate of the round trip would need no frames, but it includes delayed
 * acknowledgements, and excludes the time for which a frame waits for the peer's loop. */
void pump_ping_peers(struct pump *pump)
{
    uint8_t now[sizeof(uint64_t)];
    put_u64(now, clock_boottime_ns());
    for (uint32_t i = 0; i < pump->transport.peers_count; i++) {
        peer_send_ping(pump->transport.peers[i], FRAME_PING, bytes_make(now, sizeof now));
    }
}

enum tl_err peer_on_ping(struct peer *peer, enum frame_type type, struct bytes payload)
{
    if (payload.count != sizeof(uint64_t)) return TL_ERR_INVALID;
    uint64_t now_ns = clock_boottime_ns();
    if (type == FRAME_PING) {
        peer_send_ping(peer, FRAME_PING_REPLY, payload);
    } else if (get_u64(payload.data) <= now_ns) {
        histogram_add(&peer->metrics.round_trip_us, (now_ns - get_u64(payload.data)) / 1000u);
    }
    return TL_OK;
}
