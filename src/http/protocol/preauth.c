/* preauth.c - limits the connections on which no caller has been admitted yet.
 *
 * A connection is "preauth" until it presents a valid token, password or client certificate, or
 * the node admits anonymous callers. All such connections share a fixed amount of time (input.c),
 * memory and connections. Their memory is not a part of server->held_bytes, so they cannot cause a
 * refusal or the disconnection of an admitted client.
 *
 * At a limit, the oldest connection of the address that has the most is evicted. But legitimate
 * clients behind one address must not evict each other. So when memory is short, new TLS handshakes
 * are parked until earlier ones have ended.
 *
 * The connections of the metrics port are never admitted. They have their own time, memory and
 * connections, so that a flood of one port does not displace the clients of the other.
 */

#include "protocol.h"

#include <sys/socket.h>

/* An address with more connections than this is busy. Its handshakes may be slow,
 * because they share one machine or proxy. */
#define BUSY_ADDRESS_COUNT 32u
#define UNPARK_RETRY_MS 10u
/* The memory that TLS and nghttp2 may need in addition to HTTP_PREAUTH_BYTES_MAX. */
#define LIBRARIES_BYTES_MAX (256u * 1024u)

/* Each kind has its own queue, so that a flood in one protocol does not delay the health checks and
 * the clients that share the attacker's address. */
enum preauth_kind { PREAUTH_HTTP1, PREAUTH_HTTP2, PREAUTH_TLS };
static_assert(PREAUTH_TLS + 1 == ADMISSION_KINDS_COUNT, "each kind has its queue");

static struct http_connection *connection_of(struct admission_entry *entry)
{
    return TL_CONTAINER_OF(entry, struct http_connection, preauth);
}

static size_t bytes_max_of(const struct http_server *server)
{
    return TL_MIN(server->options.held_bytes_max / 2, (size_t)HTTP_PREAUTH_TOTAL_BYTES_MAX);
}

struct admission *http_listener_admission(const struct http_server *server,
                                          const uv_stream_t *listener)
{
    bool is_main = (const uv_tcp_t *)listener < server->listeners + server->main_listeners_count;
    return is_main ? &server->http1->preauth : &server->http1->scrapers;
}

struct admission *http_connection_admission(const struct http_connection *connection)
{
    struct http1 *http1 = connection->server->http1;
    return connection->remote.is_on_metrics_port ? &http1->scrapers : &http1->preauth;
}

uint32_t http_scrapers_max(const struct http_server *server)
{
    if (server->options.metrics_port == 0) return 0;
    return TL_MIN(server->options.connections_max / 8 + 1, HTTP_SCRAPERS_MAX);
}

size_t http_preauth_bytes_max(const struct http_connection *connection)
{
    return connection->remote.is_on_metrics_port ? HTTP_SCRAPER_BYTES_MAX : HTTP_PREAUTH_BYTES_MAX;
}

void http_preauth_remove(struct http_connection *connection)
{
    admission_remove(http_connection_admission(connection), &connection->preauth);
    http_unlink(&connection->parked);
}

static void evict(struct http_connection *connection)
{
    struct http_counters *counters = &connection->server->counters;
    counters->preauth_evicted_count++;
    if (h2o_timeout_is_linked(&connection->handshake_timeout)) {
        counters->handshakes[HANDSHAKE_EVICTED]++;
        h2o_timeout_unlink(&connection->handshake_timeout);
    }
    http_preauth_remove(connection);
    http_connection_cut(connection);
}

void http_preauth_evict_one(struct http_server *server)
{
    evict(connection_of(admission_choose_victim(&server->http1->preauth)));
}

/* Admits a connection whose login has succeeded. That happens outside the connection's own step, so
 * the connection may be waiting in the preauth queue. */
static void on_logged_in(struct http_remote *remote)
{
    struct http_connection *connection = TL_CONTAINER_OF(remote, struct http_connection, remote);
    if (!admission_contains(&connection->preauth) || connection->is_aborted) return;
    bool was_queued = connection->preauth.queued.is_linked;
    http_preauth_admit(connection);
    if (was_queued) http_input_enqueue(connection);
}

void http_preauth_add(struct http_connection *connection)
{
    struct admission *preauth = http_connection_admission(connection);
    uint32_t count_max = connection->remote.is_on_metrics_port
                             ? http_scrapers_max(connection->server)
                             : HTTP_PREAUTH_MAX;
    if (preauth->count == count_max) evict(connection_of(admission_choose_victim(preauth)));
    admission_add(preauth, &connection->preauth, &connection->tcp);
    connection->remote.source = (uint32_t)(connection->preauth.source - preauth->sources);
    connection->remote.on_logged_in = on_logged_in;
}

/* Returns the kind of a connection by its first bytes, which stay in the socket. */
static enum preauth_kind peek_kind(const struct http_connection *connection)
{
    if (connection->remote.is_on_metrics_port) return PREAUTH_HTTP1;
    uv_os_fd_t fd;
    uint8_t first[sizeof HTTP2_FIRST_BYTES - 1] = {};
    if (uv_fileno((const uv_handle_t *)&connection->tcp, &fd) != 0 ||
        recv(fd, first, sizeof first, MSG_PEEK) <= 0) {
        return PREAUTH_HTTP1;
    }
    if (first[0] == TLS_FIRST_BYTE) return PREAUTH_TLS;
    return memcmp(first, HTTP2_FIRST_BYTES, sizeof first) == 0 ? PREAUTH_HTTP2 : PREAUTH_HTTP1;
}

void http_preauth_enqueue(struct http_connection *connection)
{
    struct admission_entry *entry = &connection->preauth;
    if (entry->queued.is_linked) return;
    if (!connection->has_received) entry->kind = peek_kind(connection);
    if (connection->http2 != NULL && connection->tls == NULL) entry->kind = PREAUTH_HTTP2;
    struct admission *preauth = http_connection_admission(connection);
    admission_enqueue(preauth, entry);
    if (!admission_has_work(preauth)) exchanges_wake_later(connection->server);
}

void http_preauth_admit(struct http_connection *connection)
{
    if (connection->is_admitted || connection->remote.is_on_metrics_port) return;
    connection->is_admitted = true;
    admission_admit(&connection->server->http1->preauth, &connection->preauth);
    if (connection->tls != NULL) tls_keep_buffers(connection->tls);
    http_connection_count(connection);
}

enum refusal http_preauth_identify(struct http_connection *connection,
                                   const struct http_request *request)
{
    if (connection->is_admitted) return REFUSAL_NONE;
    struct claim claim = claim_of(request);
    claim.is_optional = true; /* the router decides */
    struct stored_token *caller;
    enum refusal refusal = access_identify(connection->server, &claim, &caller);
    if (refusal == REFUSAL_NONE) http_preauth_admit(connection);
    return refusal;
}

/* ---- memory for handshakes ---- */

static bool has_busy_address(const struct http_connection *connection)
{
    return connection->preauth.source->count > BUSY_ADDRESS_COUNT;
}

/* Returns whether the preauth connections have so much memory that the handshake of `waiter` should
 * not begin. Some memory is left for the handshakes that have begun, and a busy address leaves some
 * more for other addresses. */
static bool is_memory_short(const struct http_connection *waiter)
{
    const struct http_server *server = waiter->server;
    size_t eighths = has_busy_address(waiter) ? 5 : 7;
    return server->http1->preauth.bytes > bytes_max_of(server) / 8 * eighths;
}

/* Returns whether a connection may well be a legitimate client that needs a little more time, so
 * that the handshake of `waiter` should not evict it. */
static bool is_spared(const struct http_connection *connection,
                      const struct http_connection *waiter)
{
    const struct admission_entry *entry = &connection->preauth;
    bool are_equally_busy = has_busy_address(connection) && has_busy_address(waiter) &&
                            entry->source->count <= 2 * waiter->preauth.source->count;
    if (connection->tls == NULL || entry->bytes > 2 * TLS_HANDSHAKE_BYTES) return false;

    /* The logins of a busy address may take long, but they end within seconds if they fail. */
    bool is_logging_in = connection->remote.first_login == LOGIN_WAITING;
    if (is_logging_in && are_equally_busy) return true;

    uint64_t age_ms = uv_now(connection->server->loop) - connection->received_first_ms;
    return (is_logging_in || !connection->has_had_request) &&
           age_ms < (are_equally_busy ? HTTP_HANDSHAKE_TIMEOUT_MS : HTTP_PATIENCE_MS);
}

/* Evicts connections until there is memory for the handshake of `waiter`. Returns false if the next
 * victim is spared. */
static bool free_memory_for(const struct http_connection *waiter)
{
    struct http_server *server = waiter->server;
    while (is_memory_short(waiter)) {
        struct http_connection *victim =
            connection_of(admission_choose_holder(&server->http1->preauth));
        if (is_spared(victim, waiter)) return false;
        evict(victim);
    }
    return true;
}

bool http_preauth_may_begin(struct http_connection *connection)
{
    struct http1 *http1 = connection->server->http1;
    if (h2o_linklist_is_linked(&connection->parked)) { /* chosen by http_preauth_unpark() */
        h2o_linklist_unlink(&connection->parked);
        return true;
    }
    if (connection->preauth.kind != PREAUTH_TLS ||
        (h2o_linklist_is_empty(&http1->parked) && !is_memory_short(connection))) {
        return true;
    }
    (void)uv_read_stop((uv_stream_t *)&connection->tcp); /* always succeeds */
    h2o_linklist_insert(&http1->parked, &connection->parked);
    return false;
}

/* Returns the newest parked connection of the address that has the fewest connections. */
static struct http_connection *choose_parked(const struct http1 *http1)
{
    struct http_connection *chosen = NULL;
    for (h2o_linklist_t *link = http1->parked.prev; link != &http1->parked; link = link->prev) {
        struct http_connection *connection = TL_CONTAINER_OF(link, struct http_connection, parked);
        if (chosen == NULL || connection->preauth.source->count < chosen->preauth.source->count)
            chosen = connection;
    }
    return chosen;
}

struct http_connection *http_preauth_unpark(struct http_server *server)
{
    struct http1 *http1 = server->http1;
    if (!http_preauth_can_unpark(server)) return NULL;
    uint64_t began_ns = clock_thread_cpu_ns();
    struct http_connection *connection = choose_parked(http1);
    bool has_memory = free_memory_for(connection);
    if (!has_memory) http1->unpark_retry_ms = uv_now(server->loop) + UNPARK_RETRY_MS;
    admission_charge(&http1->preauth, &connection->preauth, clock_thread_cpu_ns() - began_ns);
    return has_memory ? connection : NULL;
}

bool http_preauth_can_unpark(const struct http_server *server)
{
    struct http1 *http1 = server->http1;
    return !h2o_linklist_is_empty(&http1->parked) && admission_has_time(&http1->preauth) &&
           uv_now(server->loop) >= http1->unpark_retry_ms;
}

/* ---- work ---- */

uint64_t http_preauth_begin_work(const struct http_connection *connection)
{
    return connection->is_admitted ? 0 : clock_thread_cpu_ns();
}

void http_preauth_end_work(struct http_connection *connection, uint64_t began_ns)
{
    if (began_ns == 0) return;
    struct http_server *server = connection->server;
    struct admission *preauth = http_connection_admission(connection);
    http_connection_count(connection);
    if (connection->preauth.bytes > http_preauth_bytes_max(connection) + LIBRARIES_BYTES_MAX) {
        evict(connection);
    }
    size_t bytes_max =
        connection->remote.is_on_metrics_port ? HTTP_SCRAPERS_BYTES_MAX : bytes_max_of(server);
    while (preauth->bytes > bytes_max) {
        evict(connection_of(admission_choose_holder(preauth)));
    }
    uint64_t used_ns = clock_thread_cpu_ns() - began_ns;
    admission_charge(preauth, &connection->preauth, used_ns);
    if (connection->is_admitted) {
        admission_admit(preauth, &connection->preauth); /* refunds this step too */
    } else {
        server->counters.preauth_ns += used_ns;
    }
}
