/* protocol.h - connections and their sockets, HTTP/1.1 on libh2o, and the entry to HTTP/2.
 *
 * Role:       Turns requests into exchanges. Only this folder and server.c include h2o.h.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_PROTOCOL_H
#define TL_HTTP_PROTOCOL_H

#include <h2o.h>

#include "../router/router.h"
#include "chunks.h"
#include "head.h"
#include "trilith/net/admission.h"

#define CONNECTION_MAGIC 0x6e6e6f63u

#define HTTP_IDLE_TIMEOUT_MS 75000u
#define HTTP_TCP_KEEPALIVE_S 60u
/* A client is slow if the server has waited HTTP_PATIENCE_MS for it, and at its rate in that time
 * it would not transfer the memory that it holds within HTTP_TRANSFER_S. Slow clients are
 * disconnected when memory or connections are short. */
#define HTTP_PATIENCE_MS 2000u
#define HTTP_TRANSFER_S 30u
/* The patience while output waits for a congested link, or for its turn in this server, and with a
 * watcher whose memory is wanted only for output that can wait. */
#define HTTP_LONG_PATIENCE_S 15u
/* The kernel's limit of unsent bytes per socket. */
#define HTTP_UNSENT_BYTES (2u * HTTP_PIECE_BYTES)
#define HTTP_HANDSHAKE_TIMEOUT_MS 10000u
/* The limits for preauth connections, on which no caller has been admitted yet. Together
 * they may have half as much memory as held_bytes_max, but at most HTTP_PREAUTH_TOTAL_BYTES_MAX. */
#define HTTP_PREAUTH_MAX 4096u
#define HTTP_PREAUTH_TOTAL_BYTES_MAX (64u * 1024u * 1024u)
/* The connections of the metrics port stay preauth, and have these limits of their own. */
#define HTTP_SCRAPERS_MAX 128u
#define HTTP_SCRAPERS_BYTES_MAX (8u * 1024u * 1024u)
/* The limit of one such connection, which holds the metrics of the largest cluster. */
#define HTTP_SCRAPER_BYTES_MAX (2u * 1024u * 1024u)
/* The memory limit for the requests of one preauth connection. It allows for a browser, which
 * requests all files of the dashboard at once and without a token. */
#define HTTP_PREAUTH_BYTES_MAX (32u * HTTP_SMALL_BYTES)
/* The time for which one turn reads and parses the input of admitted connections. */
#define HTTP_INPUT_TURN_NS 4000000u
/* The time after which a connection lets the others read. */
#define HTTP_INPUT_STEP_NS 250000u
#define HTTP_PARTS_MAX 8u /* the most buffers in one write: the headers and h2o's body parts */
#define HTTP2_FIRST_BYTES "PRI " /* the beginning of the preface of HTTP/2 */
#define HTTP2_CHECK_MS 5000u     /* the interval at which an HTTP/2 session checks for timeouts */

/* The state of h2o, and the connections of both protocols. */
struct http1 {
    h2o_globalconf_t config;
    h2o_context_t context;
    h2o_accept_ctx_t accept;
    h2o_linklist_t connections; /* connections, sorted by the time of their last request */
    /* Connections with a running stream; these are not in `connections`. */
    h2o_linklist_t streaming;
    h2o_linklist_t holding;   /* connections that hold memory, longest wait first */
    h2o_linklist_t unsent;    /* connections with a write that has not begun */
    h2o_linklist_t written;   /* connections with a completed write that h2o has not been told of */
    h2o_linklist_t failing;   /* aborted HTTP/1.1 connections that h2o has not closed yet */
    size_t aborted_bytes;     /* the part of server->held_bytes that aborted connections hold */
    uint64_t unparsed_count;  /* inputs that h2o has refused without counting them */
    size_t untrimmed_bytes;   /* growth of the held memory since the heap was last trimmed */
    struct admission preauth; /* the admission of the main port */
    struct admission scrapers; /* the connections of the metrics port */
    h2o_linklist_t parked;     /* connections that wait for memory for TLS, oldest first */
    uint64_t unpark_retry_ms;  /* when to look again for a victim for a parked connection */
    h2o_linklist_t unread;     /* admitted connections whose input waits for a later turn */
    uint32_t unread_count;
    uint64_t input_ns;         /* the part of HTTP_INPUT_TURN_NS that this turn has used */
    size_t evicted_bytes;      /* the memory that slow clients have lost to output that can wait */
    uint64_t evictions_end_ms; /* when evicted_bytes expires */
    h2o_timeout_t handshake_timeout;
    h2o_timeout_t session_timeout; /* h2o's timeout queue for HTTP2_CHECK_MS */
    void (*on_connection_closed)(struct http_server *server);
    /* All connections share this buffer, which keeps nothing between two reads. */
    uint8_t input[HTTP_PIECE_BYTES];
};

/* An accepted connection. It is owned by h2o, or by its HTTP/2 session after a switch. When the
 * owner closes the connection, it is removed from the server's list. */
struct http_connection {
    uint32_t magic;
    uv_tcp_t tcp;
    struct http_server *server; /* outlives the connection */
    h2o_linklist_t link;        /* the link in http1->connections or http1->streaming */
    h2o_linklist_t holding;     /* the link in http1->holding */
    size_t held_bytes;          /* the connection's part of server->held_bytes */
    size_t aborted_bytes;       /* the connection's part of http1->aborted_bytes */
    h2o_linklist_t failing;     /* the link in http1->failing */
    uint64_t waiting_since_ms;  /* when the server began to wait for the client */
    uint64_t checked_ms;        /* when the client was last granted the long patience */
    uint64_t progress_ms;    /* the time up to which the client is known to have been fast enough */
    uint64_t progress_bytes; /* the bytes that the socket had transferred by then */
    struct exchange *exchange; /* the current request, or NULL */
    h2o_socket_t *socket; /* h2o's socket; set from h2o_socket_read_start() to on_socket_closed() */
    size_t responded_bytes; /* bytes that were sent up to the end of the last response */
    uv_write_t rest;        /* the write of the bytes that the kernel did not accept at once */
    h2o_linklist_t written; /* the link in http1->unsent or http1->written */
    h2o_iovec_t parts[HTTP_PARTS_MAX]; /* h2o's buffers for the current write; borrowed */
    size_t parts_count;
    const char *write_error; /* the error of the last write, or NULL */
    bool has_received;       /* true once the first byte has arrived */
    struct tls *tls;         /* owned; NULL if the connection does not use TLS */
    struct buf *records;     /* the output of TLS or HTTP/2 that `rest` is writing, or NULL */
    struct http_remote remote;
    struct admission_entry preauth; /* the entry in its admission, until a caller is admitted */
    bool is_admitted;
    uint64_t received_first_ms;            /* when the first byte was read */
    h2o_linklist_t parked;                 /* the link in http1->parked */
    h2o_linklist_t unread;                 /* the link in http1->unread */
    h2o_timeout_entry_t handshake_timeout; /* linked during the handshake */
    struct http2_session *http2;           /* owned; NULL for HTTP/1.1 */
    struct buf *preface; /* owned; the input so far, while h2o hands the connection to HTTP/2 */
    int preface_fd;      /* the duplicated descriptor, while `preface` is set */
    /* These fields describe the current request. */
    bool is_caller_checked; /* true if the caller was authenticated before the body arrived */
    struct head head;
    struct chunks chunks;
    const struct failure *failure; /* why the request is refused; NULL if valid so far */
    bool has_had_request;
    bool has_read;   /* true if input has arrived since the last request began */
    bool is_aborted; /* true if the socket is shut down, or h2o has closed it */
    int refused_fd;  /* the duplicated descriptor for refuse_the_rest(), or -1 */
    /* The time limit while `tcp` discards input after a refusal; linked only during that time. */
    h2o_timeout_entry_t refusal_timeout;
};

/* ---- lists ---- */

static inline void http_unlink(h2o_linklist_t *link)
{
    if (h2o_linklist_is_linked(link)) h2o_linklist_unlink(link);
}

/* Appends the link to the list, unless it is already in a list. */
static inline void http_link(h2o_linklist_t *list, h2o_linklist_t *link)
{
    if (!h2o_linklist_is_linked(link)) h2o_linklist_insert(list, link);
}

/* ---- http1.c ---- */

/* Creates server->http1. on_connection_closed is called after each connection has closed. */
void http1_create(struct http_server *server,
                  void (*on_connection_closed)(struct http_server *server));
/* Frees server->http1. All connections must be closed. */
void http1_destroy(struct http_server *server);
/* Sends the responses of the last turn, continues postponed input, and copies h2o's counters to the
 * server. */
void http1_on_turn(struct http_server *server);
/* Returns whether http1_on_turn() has work to do, even if no input arrives. */
bool http1_has_work(const struct http_server *server);

/* ---- connection.c ---- */

void http_connection_accept(struct http_server *server, uv_stream_t *listener);
/* Tells HTTP/2 clients that the server is closing. */
void http_connections_announce_stop(const struct http_server *server);
/* Calls shutdown() with `how` for every connection. HTTP/2 has to read until its responses are
 * sent, so it gets a GOAWAY instead of SHUT_RD. */
void http_connections_shut_down(const struct http_server *server, int how);
/* Returns the connection that contains the uv_tcp_t, which may be passed as any handle type. */
struct http_connection *http_connection_of_tcp(void *tcp);
struct http_connection *http_connection_of_request(const h2o_req_t *req);
/* h2o calls this logger when the response has been sent, or the connection ends. */
void http_connection_on_request_over(h2o_logger_t *logger, h2o_req_t *req);
/* Checks the last `new_bytes` in the socket's buffer, which holds the request as far as it has
 * arrived. The check comes before h2o sees the bytes, because h2o decodes chunks in place. */
void http_connection_scan_input(struct http_connection *connection, size_t new_bytes);
/* Authenticates the sender of a large body before h2o sees the headers, to which h2o might respond
 * with 100 Continue. Returns false if the connection was aborted. */
bool http_connection_check_caller(struct http_connection *connection);
/* Aborts the connection if its request is invalid or too large. Called while h2o waits for more
 * input. */
void http_connection_check_input(struct http_connection *connection);
/* Updates held_bytes after the connection's input buffer or exchange has changed. */
void http_connection_count(struct http_connection *connection);
/* Moves the connection to http1->streaming, and watches for the client to disconnect. */
void http_connection_begin_stream(struct http_connection *connection);
/* Records that the server begins to wait for the client now. */
void http_connection_wait(struct http_connection *connection);
/* Returns why the request that has just arrived is ambiguous, or NULL if it is not. */
const struct failure *http_connection_check(const struct http_connection *connection);
/* Returns, at the start of a request, whether the client has disconnected. */
bool http_connection_is_lost(struct http_connection *connection);
/* Closes the connection. A request that has not arrived completely gets `failure` as its
 * response. */
void http_connection_abort(struct http_connection *connection, const struct failure *failure);
/* Resumes the paused responses of aborted connections, so that h2o fails and frees them.
 * They would otherwise keep their memory until all earlier paused exchanges have had a turn. */
void http_connections_resume_aborted(struct http_server *server);
/* Closes a connection from which h2o is reading, without a response. */
void http_connection_drop(struct http_connection *connection);
/* Closes a connection in any state, without sending anything. */
void http_connection_cut(struct http_connection *connection);
/* Reads and discards the input that follows a refused request. */
void http_connection_discard(struct http_connection *connection);
/* Takes the connection away from h2o if its input begins with the HTTP/2 preface. Returns whether
 * it did. */
bool http_connection_maybe_switch(struct http_connection *connection);
/* Moves an HTTP/2 connection to the end of http1->streaming if is_working, and otherwise of
 * http1->connections. */
void http_connection_place(struct http_connection *connection, bool is_working);
/* Closes the socket of a session that has ended, and then destroys the session. */
void http_connection_close(struct http_connection *connection);
/* Returns whether server->held_bytes can grow by `bytes` without exceeding bytes_max. Disconnects
 * slow clients if that is necessary. A bytes_max below held_bytes_max means that the memory is for
 * output that can wait. */
bool http_reserve_memory(struct http_server *server, size_t bytes, size_t bytes_max);
/* Returns whether a connection may allocate `bytes`: within the limit of one preauth connection, or
 * else as by http_reserve_memory(). */
bool http_connection_reserve(const struct http_connection *connection, size_t bytes,
                             size_t bytes_max);

/* ---- input.c ---- */

/* Makes the loop read the connection whenever it has input. Returns false if the socket has
 * failed. */
bool http_input_start(struct http_connection *connection);
/* Makes a later turn read the connection, even if no input arrives. */
void http_input_enqueue(struct http_connection *connection);
/* Removes a closed connection from the queue. */
void http_input_forget(struct http_connection *connection);
/* Reads from the socket without blocking. Returns the number of bytes, 0 if none have arrived, and
 * -1 at the end of the input or after an error. */
ssize_t http_input_receive(struct http_connection *connection, void *out_bytes, size_t capacity);
/* Reads the queued connections and accepts postponed ones, as far as the turn's time allows. */
void http_input_on_turn(struct http_server *server);

/* ---- preauth.c ---- */

/* These functions return the limits of the port to which a listener or a connection belongs. */
struct admission *http_listener_admission(const struct http_server *server,
                                          const uv_stream_t *listener);
struct admission *http_connection_admission(const struct http_connection *connection);
/* Returns the part of connections_max that is reserved for the metrics port. */
uint32_t http_scrapers_max(const struct http_server *server);
/* Returns the memory limit for the requests of this preauth connection. */
size_t http_preauth_bytes_max(const struct http_connection *connection);
/* Begins the limits of an accepted connection, and evicts another if there are too many. */
void http_preauth_add(struct http_connection *connection);
void http_preauth_remove(struct http_connection *connection);
/* Queues a preauth connection for its next step. */
void http_preauth_enqueue(struct http_connection *connection);
/* Ends the limits of a preauth connection. Does nothing for an admitted connection, or on the
 * metrics port. */
void http_preauth_admit(struct http_connection *connection);
/* Admits a preauth connection whose request has valid credentials. Returns why they are refused, or
 * REFUSAL_NONE, which an admitted connection always gets. */
enum refusal http_preauth_identify(struct http_connection *connection,
                                   const struct http_request *request);
/* Evicts the main port's oldest preauth connection of the address that has the most. There must
 * be one. */
void http_preauth_evict_one(struct http_server *server);
/* Returns whether the first bytes of a preauth connection may be read. Otherwise they begin a TLS
 * handshake for which there is no memory, and the connection is parked until there is. */
bool http_preauth_may_begin(struct http_connection *connection);
/* Returns a parked connection that the caller must read now, or NULL if there is no time or no
 * memory for another handshake. */
struct http_connection *http_preauth_unpark(struct http_server *server);
/* Returns whether http_preauth_unpark() is worth calling. */
bool http_preauth_can_unpark(const struct http_server *server);
/* These functions enclose work for a connection. If it is not admitted, the time is charged, and
 * preauth connections that exceed the memory limits are evicted, possibly this one. */
uint64_t http_preauth_begin_work(const struct http_connection *connection);
void http_preauth_end_work(struct http_connection *connection, uint64_t began_ns);

/* ---- http2.c ---- */

void http2_create(struct http_server *server);
void http2_destroy(struct http_server *server); /* all connections must be closed */
/* Continues the responses whose pieces were sent in the previous turn. */
void http2_end_writes(struct http_server *server);
/* Starts waiting requests, and sends the output of the turn. Returns whether work is left. */
bool http2_on_turn(struct http_server *server);
/* Creates the session in connection->http2. `received` is the plaintext that has arrived so far. */
void http2_session_open(struct http_connection *connection, struct bytes received);
void http2_session_destroy(struct http2_session *session);
/* Reads and parses input until about deadline_ns (uv_hrtime()), and starts the requests in it. */
void http2_socket_read(struct http2_session *session, uint64_t deadline_ns);
/* Returns the memory of a session. That of an admitted one does not include the amount that any
 * connection needs. */
size_t http2_held_bytes(const struct http2_session *session);
/* Returns the time at which the server began to wait for the client, or UINT64_MAX if it is not
 * waiting. */
uint64_t http2_waiting_since_ms(const struct http2_session *session);
/* Returns whether the session has frames that the socket and the client's windows would accept. */
bool http2_can_send(const struct http2_session *session);
/* Returns whether a call of the session has a response of unknown length, such as a watch. */
bool http2_has_stream(const struct http2_session *session);
/* Ends the session in the next turn. May be called while a handler of the session is running. */
void http2_abort(struct http2_session *session);
/* Closes the connection in the next turn, without sending another frame. */
void http2_break(struct http2_session *session);
/* These functions send the first and the second GOAWAY of a closing server. */
void http2_announce_stop(struct http2_session *session);
void http2_stop(struct http2_session *session);

/* ---- tls.c ---- */

/* Starts TLS on a connection whose first byte begins a TLS handshake. If the node has no TLS, the
 * connection stays plain, and h2o responds with 400. */
void http_tls_begin(struct http_connection *connection);
/* Decrypts bytes from the socket into h2o's buffer, and returns the size of the plaintext. Returns
 * 0 during the handshake, and if the connection was closed. */
size_t http_tls_receive(struct http_connection *connection, struct bytes arrived);
/* Sends the output of the TLS session, and returns whether the kernel has accepted all of it. */
bool http_tls_send_now(struct http_connection *connection);
/* Sends the TLS close_notify alert, if the connection has TLS and no write is in progress. */
void http_tls_end(struct http_connection *connection);
void http_tls_on_closed(struct http_connection *connection);

/* ---- socket.c ---- */

/* Verifies that libh2o calls the replacement functions in socket.c. Returns an error if it does
 * not. */
enum tl_err http_socket_try(struct http_server *server, struct tl_fault *out_fault);
/* Reads input for h2o until about deadline_ns (uv_hrtime()). */
void http_socket_read(struct http_connection *connection, uint64_t deadline_ns);
/* Calls h2o's write callback for each socket whose write has completed since the last call. */
void http_socket_end_writes(struct http_server *server);
/* Sends the responses that have been created since the last call. */
void http_socket_send_responses(struct http_server *server);

#endif
