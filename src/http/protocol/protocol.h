/* protocol.h - connections and their sockets, HTTP/1.1 on libh2o, and the entry to HTTP/2.
 *
 * Role:       Turns requests into exchanges. Only this room and server.c include h2o.h.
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
/* A client is slow if the server has waited this long for it. Slow clients are disconnected when
 * memory or connections are short. */
#define HTTP_PATIENCE_MS 2000u
#define HTTP_UNSENT_BYTES (2u * HTTP_PIECE_BYTES) /* the kernel buffers this many unsent bytes */
#define HTTP_HANDSHAKE_TIMEOUT_MS 10000u
#define HTTP_HANDSHAKES_MAX 1024u
#define HTTP2_CHECK_MS 5000u /* the period in which a session of HTTP/2 looks for timeouts */

/* The state of h2o, and the connections of both protocols. */
struct http1 {
    h2o_globalconf_t config;
    h2o_context_t context;
    h2o_accept_ctx_t accept;
    h2o_linklist_t connections; /* ordered by the time of their last request */
    h2o_linklist_t streaming;   /* connections with a stream, which are not in that list */
    h2o_linklist_t holding;     /* connections that hold memory, the longest waiting first */
    h2o_linklist_t written;     /* connections whose completed write h2o does not know yet */
    uint64_t unparsed_count;    /* inputs that h2o has refused without counting them */
    size_t untrimmed_bytes;     /* growth of the held memory since the heap was last trimmed */
    struct admission handshakes;
    h2o_timeout_t handshake_timeout;
    h2o_timeout_t session_timeout; /* HTTP2_CHECK_MS */
    void (*on_connection_closed)(struct http_server *server);
};

/* An accepted connection. h2o owns it, or later its session of HTTP/2. When the owner closes it, it
 * is removed from the server's list. */
struct connection {
    uint32_t magic;
    uv_tcp_t tcp;
    struct http_server *server; /* outlives the connection */
    h2o_linklist_t link;        /* in http1->connections or http1->streaming */
    h2o_linklist_t holding;     /* linked while held_bytes > 0 */
    size_t held_bytes;          /* the connection's part of server->held_bytes */
    uint64_t waiting_since_ms;  /* when the server began to wait for the client */
    struct exchange *exchange;  /* the present request; NULL: none has arrived */
    h2o_socket_t *socket;       /* h2o's, from h2o_socket_read_start() to on_socket_closed() */
    size_t answered_bytes;      /* bytes that were sent up to the end of the last response */
    uv_write_t rest;            /* writes the bytes that the kernel did not accept at once */
    h2o_linklist_t written;     /* in http1->written */
    const char *write_error;    /* the error of the last write; NULL: none */
    bool has_received;          /* the first byte has arrived */
    struct tls *tls;            /* owned; NULL: the connection is plain */
    struct buf *records;        /* the output of TLS or HTTP/2 that `rest` is writing, or NULL */
    struct admission_entry handshake;      /* in http1->handshakes during the handshake */
    h2o_timeout_entry_t handshake_timeout; /* linked during the handshake */
    struct http2_session *http2;           /* owned; NULL: the protocol is HTTP/1.1 */
    struct buf *preface; /* owned; the input so far, while h2o hands the connection to HTTP/2 */
    int preface_fd;      /* the duplicate of the descriptor during that time */
    /* These fields describe the present request. */
    bool is_caller_judged; /* before the body has arrived */
    struct head head;
    struct chunks chunks;
    const struct failure *failure; /* why the request is refused; NULL: nothing is wrong yet */
    bool has_had_request;
    bool has_read;                       /* input has arrived since the last request began */
    bool is_aborted;                     /* the descriptor is shut down, or h2o has closed it */
    int refused_fd;                      /* see refuse_the_rest(); -1: none */
    h2o_timeout_entry_t refusal_timeout; /* linked while `tcp` discards what arrives */
};

/* ---- http1.c ---- */

/* Creates server->http1. on_connection_closed is called after each connection has closed. */
void http1_create(struct http_server *server,
                  void (*on_connection_closed)(struct http_server *server));
/* Frees server->http1. All connections are closed. */
void http1_destroy(struct http_server *server);
/* Completes the writes of the last turn, continues handshakes, and copies h2o's counters to the
 * server. */
void http1_on_turn(struct http_server *server);
/* Returns whether the next turn has such work, even if no input arrives. */
bool http1_has_work(const struct http_server *server);

/* ---- connection.c ---- */

void http_connection_accept(struct http_server *server, uv_stream_t *listener);
/* Tells the clients of HTTP/2 that the server is closing. */
void http_connections_announce_stop(const struct http_server *server);
/* Calls shutdown() with `how` for every connection. HTTP/2 has to read until its responses are
 * sent, so it gets a GOAWAY instead of SHUT_RD. */
void http_connections_shut_down(const struct http_server *server, int how);
struct connection *http_connection_of_tcp(void *tcp); /* takes a uv_tcp_t as any kind of handle */
struct connection *http_connection_of_request(const h2o_req_t *req);
/* h2o calls this logger when the response has been sent, or the connection ends. */
void http_connection_on_request_over(h2o_logger_t *logger, h2o_req_t *req);
/* Checks the last `new_bytes` in the socket's buffer, which holds the request as far as it has
 * arrived. The check comes before h2o sees the bytes, because h2o decodes chunks in place. */
void http_connection_take_input(struct connection *connection, size_t new_bytes);
/* Refuses the caller of a large body before h2o sees the head, to which it might respond with 100
 * Continue. Returns false if the connection was given up. */
bool http_connection_judge_head(struct connection *connection);
/* Gives up a connection whose request is invalid or too large, while h2o waits for more input. */
void http_connection_judge_input(struct connection *connection);
/* Updates held_bytes after the connection's input buffer or exchange has changed. */
void http_connection_count(struct connection *connection);
/* Notes that the response is a stream, after which the connection is closed. */
void http_connection_begin_stream(struct connection *connection);
/* Notes that the server waits for the client from now on. */
void http_connection_wait(struct connection *connection);
/* Returns why the request that has just arrived is ambiguous, or NULL if it is not. */
const struct failure *http_connection_check(const struct connection *connection);
/* Returns, at the start of a request, whether the client has disconnected. */
bool http_connection_is_lost(struct connection *connection);
/* Closes the connection. A request that has not arrived completely gets `failure` as response. */
void http_connection_abort(struct connection *connection, const struct failure *failure);
/* Closes a connection from which h2o is reading, without a response. */
void http_connection_drop(struct connection *connection);
/* Takes the connection away from h2o if its input begins like HTTP/2, and then returns true. */
bool http_connection_maybe_switch(struct connection *connection);
/* Moves a connection of HTTP/2 to the end of http1->streaming or http1->connections. */
void http_connection_place(struct connection *connection, bool is_working);
/* Closes the socket of a session that has ended, and then destroys the session. */
void http_connection_close(struct connection *connection);
/* Returns whether server->held_bytes can grow by `bytes` without exceeding bytes_max. Disconnects
 * slow clients if that is necessary. */
bool http_reserve_memory(struct http_server *server, size_t bytes, size_t bytes_max);

/* ---- http2.c ---- */

void http2_create(struct http_server *server);
void http2_destroy(struct http_server *server); /* all connections are closed */
/* Lets the responses continue whose pieces were sent in the last turn. */
void http2_end_writes(struct http_server *server);
/* Starts waiting requests, and sends the output of the turn. Returns whether work is left. */
bool http2_on_turn(struct http_server *server);
/* Sets connection->http2. `received` is the plaintext that has arrived so far. */
void http2_session_open(struct connection *connection, struct bytes received);
void http2_session_destroy(struct http2_session *session);
size_t http2_held_bytes(const struct http2_session *session);
/* Returns since when the server has waited for the client, or UINT64_MAX if it does not wait. */
uint64_t http2_waiting_since_ms(const struct http2_session *session);
/* Ends the session in the next turn. A handler of the session may be running. */
void http2_abort(struct http2_session *session);
/* These functions send the first and the second GOAWAY of a server that closes. */
void http2_announce_stop(struct http2_session *session);
void http2_stop(struct http2_session *session);

/* ---- tls.c ---- */

/* Starts TLS on a connection whose first byte asks for it. If the node has no TLS, the connection
 * stays plain, and h2o responds with 400. */
void http_tls_begin(struct connection *connection);
/* Appends the plaintext of bytes from the socket to h2o's buffer, and returns its size. Returns 0
 * during the handshake, and if the connection was closed. */
size_t http_tls_receive(struct connection *connection, struct bytes arrived);
/* Like http_tls_receive(), for a connection whose handshake has waited for this turn. */
size_t http_tls_continue(struct connection *connection);
/* Sends the output of the session, and returns whether the kernel has accepted all of it. */
bool http_tls_send_now(struct connection *connection);
/* Tells the client that nothing follows, if the connection has TLS and no write is under way. */
void http_tls_end(struct connection *connection);
void http_tls_on_closed(struct connection *connection);

/* ---- socket.c ---- */

/* Fails if libh2o does not call the functions of socket.c that replace its own. */
enum tl_err http_socket_try(struct http_server *server, struct tl_fault *out_fault);
/* Makes sure that the end of the input is noticed, although h2o does not read. */
void http_socket_watch_input(struct connection *connection);
/* Calls h2o for each socket to which everything was written since the last call. */
void http_socket_end_writes(struct http_server *server);
/* Continues the TLS handshakes that have waited, as far as the time of a turn allows. */
void http_socket_resume_handshakes(struct http_server *server);

#endif
