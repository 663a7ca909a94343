/* http2.c - opens HTTP/2 sessions, runs them in each turn, and closes them.
 *
 * h2o accepts every connection, and hands it over when its plaintext begins with "PRI ". The
 * session continues on a duplicate of the descriptor, with the same struct http_connection, so the
 * limits on memory and connections in connection.c apply to both protocols.
 *
 * A stopping server sends GOAWAY twice (RFC 9113 6.8). The first one tells the client to send no
 * further requests. The second one follows after HTTP_CLOSE_GRACE_MS, and names the last request
 * that is served. The session ends when its calls have ended.
 */

#include "http2.h"

#include <sys/socket.h>

#include "trilith/base/alloc.h"

/* The memory that nghttp2 may need for any connection. Only the excess counts against the limit. */
#define LIBRARY_BASE_BYTES (64u * 1024u)
#define LIBRARY_CALL_BYTES 1024u /* the memory that nghttp2 may need for each call */
#define LIBRARY_SLOT_BYTES 128u  /* the same in its table of streams, which never shrinks */
/* The rate limit for frames that transfer nothing: a burst of this many, plus one per
 * millisecond and one per response. */
#define WASTE_BURST 10000u
/* The output of a preauth connection in one step. It is less than a piece, so that a large response
 * waits for the preauth time again. */
#define PREAUTH_WRITE_BYTES (HTTP_PIECE_BYTES / 2)
#define OUTPUT_TURN_NS 4000000u /* the time after which a turn runs no further session */
/* The limit of unsent acknowledgements of pings and settings. A single read cannot cause this many,
 * so only a client that does not read reaches the limit. */
#define UNSENT_ACKS_MAX 10000u
/* A session whose client does not read is aborted when BLOCKED_FRAMES_MAX frames are queued, or
 * BLOCKED_FRAMES_SHORT_MAX beyond one per call if memory is short. The limit is needed because
 * resets and window updates belong to no call. */
#define BLOCKED_FRAMES_MAX (4u * HTTP2_CALLS_MAX)
#define BLOCKED_FRAMES_SHORT_MAX 64u
/* nghttp2's limit on resets is set above WASTE_BURST, so it is never reached. */
#define LIBRARY_RESETS_BURST 1000000u
#define LIBRARY_RESETS_PER_S 1000000u

/* ---- queries for connection.c ---- */

size_t http2_held_bytes(const struct http2_session *session)
{
    const struct http_connection *connection = session->connection;
    size_t bytes = session->calls_bytes + session->library_bytes;
    if (connection->is_admitted)
        bytes -= TL_MIN(session->library_bytes, (size_t)LIBRARY_BASE_BYTES);
    if (connection->records != NULL) bytes += connection->records->capacity;
    if (session->unparsed != NULL) bytes += session->unparsed->capacity;
    return bytes;
}

uint64_t http2_waiting_since_ms(const struct http2_session *session)
{
    uint64_t since_ms = session->calls_count == 0 ? session->last_call_ms : UINT64_MAX;
    if (session->waiting_count > 0) {
        since_ms =
            TL_CONTAINER_OF(session->waiting.next, struct http2_call, waiting)->waiting_since_ms;
    }
    if (session->connection->records == NULL) return since_ms;
    return TL_MIN(since_ms, session->blocked_since_ms);
}

bool http2_can_send(const struct http2_session *session)
{
    return session->connection->records == NULL && nghttp2_session_want_write(session->frames);
}

bool http2_has_stream(const struct http2_session *session)
{
    for (h2o_linklist_t *link = session->calls.next; link != &session->calls; link = link->next) {
        const struct http2_call *call = TL_CONTAINER_OF(link, struct http2_call, link);
        if (call->state == CALL_SERVED && call->exchange.stream != NULL) return true;
    }
    return false;
}

/* ---- the end of a session ---- */

void http2_session_wake(struct http2_session *session)
{
    if (h2o_linklist_is_linked(&session->active)) return;
    h2o_linklist_insert(&session->server->http2->active, &session->active);
    http_server_stay_awake(session->server);
}

/* Aborts the session. Its calls end in the next turn (invariant 1 in http2.h). */
static void abort_session(struct http2_session *session, uint32_t code)
{
    session->connection->is_aborted = true;
    if (nghttp2_session_terminate_session(session->frames, code) != 0) session->is_broken = true;
    http_connection_count(session->connection);
    http2_session_wake(session);
}

void http2_abort(struct http2_session *session)
{
    session->server->counters.aborted_count++;
    abort_session(session, NGHTTP2_NO_ERROR);
}

void http2_session_fail(struct http2_session *session, uint32_t code)
{
    if (session->connection->is_aborted) return;
    session->server->counters.aborted_count++;
    session->lingers = true;
    abort_session(session, code);
}

void http2_session_count_waste(struct http2_session *session)
{
    uint64_t now_ms = uv_now(session->server->loop);
    session->waste_credit =
        TL_MIN(session->waste_credit + (now_ms - session->waste_ms), (uint64_t)WASTE_BURST);
    session->waste_ms = now_ms;
    if (session->waste_credit > 0) {
        session->waste_credit--;
    } else {
        http2_session_fail(session, NGHTTP2_ENHANCE_YOUR_CALM);
    }
}

void http2_session_allow_waste(struct http2_session *session)
{
    if (session->waste_credit < WASTE_BURST) session->waste_credit++;
}

/* nghttp2 cannot be denied an allocation without failing the session anyway, so its memory is
 * checked after each step. The excess is in unfinished header fields or in unsent frames. */
void http2_session_check_memory(struct http2_session *session)
{
    struct http_server *server = session->server;
    size_t needed_bytes = LIBRARY_BASE_BYTES + (size_t)session->calls_count * LIBRARY_CALL_BYTES +
                          (size_t)session->calls_count_max * LIBRARY_SLOT_BYTES;
    if (session->library_bytes > needed_bytes &&
        !http_connection_reserve(session->connection, 0, server->options.held_bytes_max)) {
        http2_session_fail(session, NGHTTP2_ENHANCE_YOUR_CALM);
    }
}

void http2_announce_stop(struct http2_session *session)
{
    if (session->connection->is_aborted || session->is_ending) return;
    (void)nghttp2_submit_shutdown_notice(session->frames); /* http2_stop() follows anyway */
    http2_session_wake(session);
}

void http2_stop(struct http2_session *session)
{
    if (session->connection->is_aborted || session->is_ending) return;
    session->is_ending = true;
    int32_t last_id = nghttp2_session_get_last_proc_stream_id(session->frames);
    if (nghttp2_submit_goaway(session->frames, NGHTTP2_FLAG_NONE, last_id, NGHTTP2_NO_ERROR, NULL,
                              0) != 0) {
        http2_session_fail(session, NGHTTP2_INTERNAL_ERROR);
    }
    http2_session_wake(session);
}

static void close_socket(struct http2_session *session)
{
    h2o_timeout_unlink(&session->timeout);
    http_unlink(&session->active);
    http_connection_close(session->connection);
}

static void on_linger_over(h2o_timeout_entry_t *entry)
{
    close_socket(TL_CONTAINER_OF(entry, struct http2_session, timeout));
}

/* Destroys the calls and closes the session. If the socket were closed while the client is still
 * sending, the client would get a reset and might lose the last frames. So a session that `lingers`
 * discards input for up to a second. */
static void end_session(struct http2_session *session, bool lingers)
{
    struct http_connection *connection = session->connection;
    connection->is_aborted = true;
    while (!h2o_linklist_is_empty(&session->calls)) {
        http2_call_destroy(TL_CONTAINER_OF(session->calls.next, struct http2_call, link));
    }
    nghttp2_session_del(TL_TAKE(&session->frames));
    buf_release(TL_TAKE(&session->unparsed));
    http_connection_count(connection);

    http_tls_end(connection);
    uv_os_fd_t fd;
    if (!lingers || session->is_broken || connection->records != NULL ||
        uv_fileno((const uv_handle_t *)&connection->tcp, &fd) != 0 || shutdown(fd, SHUT_WR) != 0) {
        close_socket(session);
        return;
    }

    h2o_timeout_unlink(&session->timeout);
    session->timeout.cb = on_linger_over;
    h2o_timeout_link(session->server->loop, &session->server->http1->context.one_sec_timeout,
                     &session->timeout);
}

void http2_session_destroy(struct http2_session *session)
{
    TL_ASSERT(session->frames == NULL);
    TL_ASSERT(!h2o_linklist_is_linked(&session->active));
    session->magic = 0;
    free(session);
}

/* Ends the session if it has been idle for HTTP_IDLE_TIMEOUT_MS, and resets the calls whose client
 * has transferred nothing for that time. */
static void on_check(h2o_timeout_entry_t *entry)
{
    struct http2_session *session = TL_CONTAINER_OF(entry, struct http2_session, timeout);
    struct http_server *server = session->server;
    uint64_t now_ms = uv_now(server->loop);
    h2o_timeout_link(server->loop, &server->http1->session_timeout, entry);
    if (session->connection->is_aborted) return;

    if (session->calls_count == 0 && now_ms - session->last_call_ms >= HTTP_IDLE_TIMEOUT_MS) {
        session->lingers = true;
        abort_session(session, NGHTTP2_NO_ERROR);
        return;
    }

    for (h2o_linklist_t *link = session->calls.next; link != &session->calls;) {
        struct http2_call *call = TL_CONTAINER_OF(link, struct http2_call, link);
        link = link->next;
        bool is_stalled = h2o_linklist_is_linked(&call->waiting) &&
                          now_ms - call->progress_ms >= HTTP_IDLE_TIMEOUT_MS;
        if (is_stalled) http2_call_reset(call, NGHTTP2_CANCEL);
    }
}

/* ---- the beginning of a session ---- */

static bool submit_settings(struct http2_session *session)
{
    /* Disable the priorities of RFC 7540, with which a client could make nghttp2 rearrange a large
     * tree. */
    static const nghttp2_settings_entry settings[] = {
        {NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, HTTP2_CALLS_MAX},
        {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, HTTP2_CALL_WINDOW_BYTES},
        {NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, HTTP2_HEAD_BYTES_MAX},
        {NGHTTP2_SETTINGS_NO_RFC7540_PRIORITIES, 1},
    };
    nghttp2_session *frames = session->frames;
    int err = nghttp2_submit_settings(frames, NGHTTP2_FLAG_NONE, settings, TL_COUNT_OF(settings));
    return err == 0 && nghttp2_session_set_local_window_size(frames, NGHTTP2_FLAG_NONE, 0,
                                                             HTTP2_SESSION_WINDOW_BYTES) == 0;
}

void http2_session_open(struct http_connection *connection, struct bytes received)
{
    struct http_server *server = connection->server;
    struct http2_session *session = xcalloc(1, sizeof *session);
    session->magic = HTTP2_SESSION_MAGIC;
    session->connection = connection;
    session->server = server;
    session->last_call_ms = uv_now(server->loop);
    session->waste_credit = WASTE_BURST;
    session->waste_ms = session->last_call_ms;
    h2o_linklist_t *const lists[] = {&session->calls, &session->queued, &session->has_input,
                                     &session->has_sent, &session->waiting};
    for (size_t i = 0; i < TL_COUNT_OF(lists); i++) h2o_linklist_init_anchor(lists[i]);

    nghttp2_mem memory = http2_memory_of(session);
    int err = nghttp2_session_server_new3(&session->frames, server->http2->callbacks, session,
                                          server->http2->option, &memory);
    TL_ASSERT(err == 0); /* only an allocation can fail */

    connection->http2 = session;
    session->timeout.cb = on_check;
    h2o_timeout_link(server->loop, &server->http1->session_timeout, &session->timeout);
    if (!submit_settings(session) || !http_input_start(connection)) {
        end_session(session, false);
        return;
    }
    if (server->state != SERVER_OPEN) http2_stop(session);

    session->unparsed = buf_copy(received);
    http_connection_count(connection);
    http_input_enqueue(connection);
}

/* ---- turns ---- */

/* Ends the streamed responses and unlimited waits, which would otherwise never end. A call with a
 * streamed request body is ended by its own handler. */
static void end_streams(struct http2_session *session)
{
    for (h2o_linklist_t *link = session->calls.next; link != &session->calls; link = link->next) {
        struct http2_call *call = TL_CONTAINER_OF(link, struct http2_call, link);
        if (call->state != CALL_SERVED || call->is_streamed) continue;
        exchange_on_client_gone(&call->exchange);
    }
}

static void check_blocked(struct http2_session *session)
{
    struct http_server *server = session->server;
    size_t frames_count = nghttp2_session_get_outbound_queue_size(session->frames);
    if (frames_count <= session->calls_count + BLOCKED_FRAMES_SHORT_MAX) return;
    if (frames_count > BLOCKED_FRAMES_MAX ||
        !http_connection_reserve(session->connection, 0, server->options.held_bytes_max)) {
        http2_session_fail(session, NGHTTP2_ENHANCE_YOUR_CALM);
    }
}

/* Moves the connection to the list that fits its state. While the server works on one of its calls,
 * a connection must not be closed to admit a new one. */
static void place_connection(struct http2_session *session)
{
    bool is_working = session->calls_count > session->waiting_count;
    bool has_ended_call = session->last_call_ms == uv_now(session->server->loop);
    if (is_working == session->is_working && !has_ended_call) return;
    session->is_working = is_working;
    http_connection_place(session->connection, is_working);
}

/* Serves a session's requests and sends its frames. Returns whether the session has work for the
 * next turn. A session with little to send does not wait for the budget, so that small responses do
 * not wait for the large ones of other clients. */
static bool run_session(struct http2_session *session, size_t *budget_bytes)
{
    struct http_connection *connection = session->connection;
    http2_requests_serve(session);
    if (credentials_has_client_expired(connection->tls)) http2_stop(session);
    if (session->is_ending && !connection->is_aborted) end_streams(session);

    bool is_small = session->unsent_bytes <= HTTP_SMALL_BYTES || !connection->is_admitted;
    size_t bytes_max = is_small ? HTTP_TURN_BYTES : *budget_bytes;
    if (!connection->is_admitted) bytes_max = PREAUTH_WRITE_BYTES;
    if (connection->is_aborted) bytes_max = HTTP_TURN_BYTES;
    size_t bytes = http2_socket_flush(session, bytes_max);
    if (!is_small) *budget_bytes -= TL_MIN(bytes, *budget_bytes);
    bool is_blocked = connection->records != NULL;
    if (is_blocked && !connection->is_aborted) check_blocked(session);

    h2o_linklist_unlink(&session->active);
    if (connection->is_aborted) {
        end_session(session, session->lingers);
        return false;
    }

    /* nghttp2 wants neither once a GOAWAY has been sent or received and all streams have ended. */
    if (!is_blocked && !nghttp2_session_want_read(session->frames) &&
        !nghttp2_session_want_write(session->frames)) {
        end_session(session, true);
        return false;
    }

    place_connection(session);
    return (!is_blocked && bytes >= bytes_max) || http2_requests_can_start(session) ||
           !h2o_linklist_is_empty(&session->has_sent);
}

void http2_end_writes(struct http_server *server)
{
    h2o_linklist_t *active = &server->http2->active;
    for (h2o_linklist_t *link = active->next; link != active; link = link->next) {
        struct http2_session *session = TL_CONTAINER_OF(link, struct http2_session, active);
        h2o_linklist_t sent;
        h2o_linklist_init_anchor(&sent);
        /* Calls that are added to has_sent from now on wait for the next turn. */
        h2o_linklist_insert_list(&sent, &session->has_sent);
        while (!h2o_linklist_is_empty(&sent)) {
            struct http2_call *call = TL_CONTAINER_OF(sent.next, struct http2_call, due);
            h2o_linklist_unlink(&call->due);
            if (!session->connection->is_aborted) respond_on_sent(&call->exchange);
        }
    }
}

/* Runs a session, and removes it from its list. Returns whether the session must run again in the
 * next turn. A preauth connection waits in its admission instead. */
static bool run_turn(struct http2_session *session, size_t *budget_bytes)
{
    struct http_connection *connection = session->connection;
    if (session->frames == NULL) {
        h2o_linklist_unlink(&session->active);
        if (session->is_broken) close_socket(session);
        return false;
    }
    uint64_t began_ns = http_preauth_begin_work(connection);
    bool has_work = run_session(session, budget_bytes);
    http_preauth_end_work(connection, began_ns);
    if (has_work && !connection->is_admitted) http_input_enqueue(connection);
    return has_work && connection->is_admitted;
}

bool http2_on_turn(struct http_server *server)
{
    h2o_linklist_t *active = &server->http2->active;
    if (h2o_linklist_is_empty(active)) return false;
    h2o_linklist_t due;
    h2o_linklist_t served; /* sessions that had budget; queued after those that had none */
    h2o_linklist_init_anchor(&due);
    h2o_linklist_init_anchor(&served);
    h2o_linklist_insert_list(&due, active);

    size_t budget_bytes = HTTP_TURN_BYTES;
    uint64_t deadline_ns = uv_hrtime() + OUTPUT_TURN_NS;
    do {
        struct http2_session *session = TL_CONTAINER_OF(due.next, struct http2_session, active);
        h2o_linklist_t *list = budget_bytes > 0 ? &served : active;
        if (run_turn(session, &budget_bytes)) h2o_linklist_insert(list, &session->active);
    } while (!h2o_linklist_is_empty(&due) && uv_hrtime() < deadline_ns);

    /* Sessions for which this turn had no time go first in the next one. */
    h2o_linklist_insert_list(active->next, &due);
    h2o_linklist_insert_list(active, &served);
    if (h2o_linklist_is_empty(active)) return false;
    http_server_stay_awake(server);
    return true;
}

/* ---- the server ---- */

void http2_create(struct http_server *server)
{
    struct http2 *http2 = xcalloc(1, sizeof *http2);
    server->http2 = http2;
    h2o_linklist_init_anchor(&http2->active);
    int err = nghttp2_session_callbacks_new(&http2->callbacks);
    if (err == 0) err = nghttp2_option_new(&http2->option);
    TL_ASSERT(err == 0); /* only an allocation can fail */
    http2_request_set_callbacks(http2->callbacks);
    http2_response_set_callbacks(http2->callbacks);
    nghttp2_option_set_no_http_messaging(http2->option, 1); /* see http2_head.h */
    nghttp2_option_set_no_auto_window_update(http2->option, 1);
    nghttp2_option_set_no_closed_streams(http2->option, 1);
    nghttp2_option_set_max_outbound_ack(http2->option, UNSENT_ACKS_MAX);
    nghttp2_option_set_stream_reset_rate_limit(http2->option, LIBRARY_RESETS_BURST,
                                               LIBRARY_RESETS_PER_S);
}

void http2_destroy(struct http_server *server)
{
    struct http2 *http2 = TL_TAKE(&server->http2);
    TL_ASSERT(h2o_linklist_is_empty(&http2->active));
    nghttp2_session_callbacks_del(http2->callbacks);
    nghttp2_option_del(http2->option);
    http2_memory_free_spares(http2);
    free(http2);
}
