/* exchange.h - one request and its response, independent of the protocol.
 *
 * Role:       Provides the steps of every handler: parse the key and the options, write or read,
 *             respond. A protocol embeds the exchange in a struct of its own, and implements struct
 *             http_protocol.
 * Ownership:  The protocol calls exchange_deinit() after the response was sent, or when the client
 *             has disconnected. That cancels any operation of the node for which the exchange still
 *             waits, so the node never calls back into freed memory.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_EXCHANGE_H
#define TL_HTTP_EXCHANGE_H

#include <h2o/linklist.h>
#include <uv.h>

#include "../syntax/syntax.h"
#include "trilith/net/faults.h"
#include "trilith/http/http_server.h"
#include "trilith/net/listener.h"
#include "trilith/node/admin.h"
#include "trilith/node/status.h"
#include "trilith/store/scan.h"
#include "trilith/wire/token.h"
#include "trilith/wire/txn.h"
#include "trilith/store/view.h"

#define HTTP_SERVER_MAGIC 0x74746803u
#define EXCHANGE_MAGIC 0x68637865u

/* A request and its response are not counted against held_bytes_max if they need at most this much
 * memory. That is twice the size of a connection's first input buffer. */
#define HTTP_SMALL_BYTES (16u * 1024u)
/* Status documents and metrics may exceed held_bytes_max by this much, so that operators can see
 * a node whose memory for clients is used up. */
#define HTTP_MONITORING_BYTES (4u * 1024u * 1024u)
/* The budget of one turn of the loop: the bytes of responses that it creates or writes to sockets.
 * They take a few tenths of a millisecond. */
#define HTTP_TURN_BYTES (128u * 1024u)
/* A pipelined request uses this much of the budget in addition to its body. Otherwise one client
 * could have hundreds of requests served in a turn while other clients wait. */
#define HTTP_AHEAD_BYTES 2048u
#define HTTP_PIECE_BYTES (64u * 1024u)    /* large responses are sent in pieces of this size */
#define HTTP_STREAMED_BYTES (64u * 1024u) /* a message in a streamed body has at most this size */
/* A body may exceed the largest value by this much. A value may have JSON escapes, and a client
 * with a slightly too large value should get a response instead of a closed connection. */
#define HTTP_BODY_OVERHEAD_BYTES (64u * 1024u)

enum http_family {
    FAMILY_KV,
    FAMILY_SCAN,
    FAMILY_TXN,
    FAMILY_WATCH,
    FAMILY_LEASES,
    FAMILY_ETCD,
    FAMILY_KEYS,
    FAMILY_KEY_VALUE_STORE,
    FAMILY_KVS,
    FAMILY_STATUS,
    FAMILY_CLUSTER,
    FAMILY_BACKUP,
    FAMILY_RESTORE,
    FAMILY_TOKENS,
    FAMILY_LOG,
    FAMILY_FAULTS,
    FAMILY_METRICS,
    FAMILY_HEALTH,
    FAMILY_UI,
    FAMILY_OTHER,
    FAMILIES_COUNT
};

enum http_method {
    METHOD_GET,
    METHOD_HEAD,
    METHOD_PUT,
    METHOD_POST,
    METHOD_DELETE,
    METHOD_OTHER,
    METHODS_COUNT
};

#define GRPC_CODES_COUNT 17u
#define STATUS_MIN 200
#define STATUSES_COUNT 400u /* 200 ... 599 */

enum handshake_result {
    HANDSHAKE_COMPLETED,
    HANDSHAKE_FAILED,
    HANDSHAKE_TIMEOUT,
    HANDSHAKE_EVICTED, /* closed because too many handshakes were under way */
    HANDSHAKE_RESULTS_COUNT
};

struct http_counters {
    uint64_t requests[FAMILIES_COUNT][METHODS_COUNT][STATUSES_COUNT]; /* that got a response */
    uint64_t etcd_calls[GRPC_CODES_COUNT]; /* that have ended, by their code */
    uint64_t connections_accepted_count;
    uint64_t accept_failures_count;
    uint64_t connections_refused_count; /* connections over connections_max */
    uint64_t aborted_count;             /* connections closed to free memory, or for bad input */
    uint64_t unreadable_count;          /* requests that the HTTP/1 parser has refused */
    uint64_t bodies_too_large_count;    /* bodies that the HTTP/1 parser has cut off */
    uint64_t requestless_count;         /* connections that ended without a request */
    uint64_t abandoned_count;           /* requests whose client disconnected before the response */
    uint64_t scan_rows_count;           /* rows in responses */
    uint64_t scan_pages_cut_count;      /* pages that ended early because their time was up */
    uint64_t scan_slices_count;         /* turns of counts that were not the last one */
    uint64_t denials[REFUSALS_COUNT];   /* see respond_denial() */
    uint64_t handshakes[HANDSHAKE_RESULTS_COUNT];
    uint64_t bad_records_count; /* TLS connections that failed after their handshake */
    uint64_t anonymous_count;   /* requests that need a token, and were admitted without one */
    uint64_t plain_count;       /* requests that need a token, and were admitted without TLS */
};

/* These requests for keys have ended since the last sample (status/recorder.c). */
struct http_traffic {
    uint64_t reads_count;
    uint64_t writes_count;
    uint64_t errors_count;
    struct histogram latency_us;
};

/* A token with its name. The cache and the exchanges of its caller hold references. */
struct stored_token {
    uint32_t refs_count;
    char name[TOKEN_NAME_BYTES_MAX + 1];
    struct token token; /* borrows from `value` */
    size_t value_bytes;
    uint8_t value[];
};

struct token_slot {
    uint64_t tag; /* the beginning of the token's digest */
    struct stored_token *stored;
};

#define TOKENS_UNCONFIRMED_TEXT \
    "group 0 has not been read since the start, so removed tokens may still be accepted"

struct token_cache {
    enum {
        TOKENS_WAITING,     /* only root is accepted */
        TOKENS_UNCONFIRMED, /* the wait is over, but the tokens may be out of date */
        TOKENS_CONFIRMED    /* a linearizable read has succeeded since the start */
    } state;
    struct stored_token *root;
    uint64_t revision; /* of group 0 when the slots were loaded; 0: they were not */
    uint32_t count;
    uint32_t capacity;
    struct token_slot *slots; /* in the order of the names */
    uint64_t give_up_ns;      /* the end of TOKENS_WAITING; 0: the node has no cluster yet */
    bool is_reading;
    struct node_read read;
};

/* At most this many refused requests are audited in an interval. The others are only counted. */
#define AUDIT_REFUSALS_MAX 10u
#define AUDIT_INTERVAL_NS UINT64_C(10000000000)

struct audit_limit {
    uint64_t end_ns;         /* of the interval */
    uint64_t refusals_count; /* in the interval, logged or not; 0: no interval has begun */
};

struct http_server {
    uint32_t magic;
    /* These fields are constant after http_server_open(). */
    struct http_server_options options;
    uv_loop_t *loop;     /* owned by the caller, outlives the server */
    struct pump *pump;   /* owned by the caller, valid until on_closed */
    struct node *node;   /* owned by the pump */
    struct http1 *http1; /* owned; protocol/protocol.h */
    struct http2 *http2; /* owned; protocol/http2.h */
    uint16_t port;
    char listening[LISTEN_TEXT_BYTES]; /* the bound addresses, for the log */
    size_t body_bytes_max;             /* the limit of all families except /kvs */
    uint64_t opened_ns;

    uint32_t listeners_count; /* listeners that are open */
    uv_tcp_t listeners[LISTEN_SOCKETS_MAX];
    uv_timer_t close_timer; /* runs after http_server_close(), and ends the remaining connections */
    uint32_t connections_count;
    size_t held_bytes; /* memory for clients: bodies that arrive and responses that wait */
    uint32_t exchanges_waiting_count;
    struct view_reader *readers[NODE_GROUPS_MAX]; /* by group; created by the first read */
    bool has_mode; /* the node has a cluster, and the next two fields are valid */
    bool is_sharded;
    uint64_t cluster_number;  /* the first 8 bytes of the cluster's id */
    uint64_t written_time_us; /* the latest entry time of a write of a client to NODE_DATA_GROUP */
    uv_prepare_t turn_watch;  /* runs before each poll, and continues paused exchanges */
    uv_idle_t busy;           /* while it is active, the loop does not sleep */
    size_t turn_bytes;        /* the part of HTTP_TURN_BYTES that this turn has used */
    h2o_linklist_t paused_small; /* paused exchanges that go first, see exchange_pause() */
    h2o_linklist_t paused_large; /* the other paused exchanges */
    h2o_linklist_t awaiting;     /* exchanges that wait for the cluster to form, oldest first */
    uv_timer_t awaiting_timer;   /* wakes the loop at the deadline of the oldest of these */
    h2o_linklist_t sleeping;     /* see exchange_sleep() */
    uv_timer_t sleep_timer;      /* wakes these exchanges, and token_cache_confirm() */
    h2o_linklist_t streams;      /* in the order of their next ticks */
    uv_timer_t stream_timer;     /* wakes the loop for the first of these */
    struct token_cache tokens;
    struct audit_limit audit;
    uint32_t closing_count; /* the timers and watchers that libuv has not closed yet */
    struct http_counters counters;
    struct http_traffic traffic;
    struct recorder *recorder; /* owned, like the next two; overview/overview.h */
    struct observer *observer;
    struct inquirer *inquirer;
    uv_timer_t sample_timer;
    uv_timer_t fail_timer; /* ends the process after the reply to a peer's fail-process */
    enum { SERVER_OPEN, SERVER_CLOSING, SERVER_CLOSED } state;
    void (*on_closed)(void *context);
    void *on_closed_context;
};

/* ---- the interface to a protocol ---- */

struct exchange;

struct http_field {
    struct bytes name;
    struct bytes value;
};

/* All bytes are borrowed from the protocol until exchange_deinit(). */
struct http_request {
    struct bytes method;
    struct bytes target;
    struct bytes host; /* HOST[:PORT] */
    struct bytes body;
    struct tls *tls;                 /* NULL: the connection is plain */
    const struct http_field *fields; /* the names are in lower case */
    size_t fields_count;
};

struct http_protocol {
    /* Sends the status and exchange->response_fields. With a content_length of SIZE_MAX the
     * response has no Content-Length, and has a body only if exchange->stream is set. The protocol
     * then calls stream_on_client_gone() when that applies. */
    void (*begin)(struct exchange *exchange, int status, size_t content_length);
    /* Sends a piece of the body. Unless the piece is the last one, the protocol calls
     * respond_on_sent() in a later turn. The piece stays valid until then, and may be empty or have
     * megabytes. exchange->trailers follow the last piece. */
    void (*send)(struct exchange *exchange, struct bytes piece, bool is_last);
    /* Updates server->held_bytes after exchange_held_bytes() has changed. */
    void (*count)(struct exchange *exchange);
    /* Returns whether a block of the exchange may grow from old_bytes to `bytes` without
     * server->held_bytes exceeding bytes_max. The protocol may disconnect slow clients for that. */
    bool (*reserve)(const struct exchange *exchange, size_t old_bytes, size_t bytes,
                    size_t bytes_max);
    /* Returns whether the client has already sent its next request. */
    bool (*has_next)(const struct exchange *exchange);
    /* The next two functions read a request whose body is streamed (router_streams_body()). They
     * are NULL in a protocol that has neither such requests nor trailers.
     *
     * peek() returns the bytes that have arrived and are not consumed, which are borrowed until the
     * handler returns or consumes. *out_has_ended: no more will arrive. The protocol buffers at
     * least HTTP_STREAMED_BYTES, and calls stream_on_input() when the result has changed. */
    struct bytes (*peek)(const struct exchange *exchange, bool *out_has_ended);
    void (*consume)(struct exchange *exchange, size_t count);
};

/* ---- the exchange ---- */

/* The options of a request in its query and headers. */
struct request_options {
    enum node_consistency consistency;
    bool has_consistency;
    bool has_token;
    uint64_t causal_token_us;
    enum command_condition condition;
    uint64_t condition_revision;
    bool has_idempotency_key;
    struct hash128 idempotency_key;
    struct bytes content_type; /* empty if the request has none */
    bool has_content_type;
};

#define GROUP_NONE 0u /* group 0 has no keys of clients */

/* A row as a reader sees it. The bytes are borrowed until on_row returns. */
struct row_view {
    struct row_header header;
    struct bytes content_type;
    struct bytes value;
};
/* err is TL_OK with a row, TL_ERR_NOT_FOUND, or an error of node_read(). */
typedef void (*exchange_on_row)(struct exchange *exchange, enum tl_err err,
                                const struct row_view *row);
/* The reader has a view of the exchange's group with the requested consistency, which is pinned
 * until on_view returns. The reader is NULL unless err is TL_OK. */
typedef void (*exchange_on_view)(struct exchange *exchange, enum tl_err err,
                                 struct view_reader *reader);
/* result is NULL unless err is TL_OK. */
typedef void (*exchange_on_written)(struct exchange *exchange, enum tl_err err,
                                    const struct kv_result *result);
/* Is called when the fetch at `at` has ended. After the last fetch exchange->waiting is
 * EXCHANGE_IDLE. An error ends all fetches, and is passed only once. result is borrowed, and is
 * valid only if fetch_has_result(err). */
typedef void (*exchange_on_fetched)(struct exchange *exchange, enum tl_err err, uint32_t at,
                                    const struct fetch_result *result);
typedef void (*exchange_on_counted)(struct exchange *exchange, enum tl_err err, uint64_t count);
typedef void (*exchange_on_resume)(struct exchange *exchange);
typedef void (*exchange_on_changed)(struct exchange *exchange, enum tl_err err);
typedef void (*exchange_on_log)(struct exchange *exchange, enum tl_err err,
                                const struct node_log_query *query);

/* The chunk is borrowed until on_chunk returns. */
typedef void (*exchange_on_chunk)(struct exchange *exchange, enum tl_err err, struct bytes chunk);

/* The concurrent fetches of an exchange. */
struct fetching {
    uint32_t count;
    uint32_t left_count; /* fetches that have not ended */
    bool is_left[TABLETS_COUNT];
    struct node_fetch all[];
};

/* The state of a response that is sent piece by piece, for an unlimited time. */
struct stream {
    /* The handler sets these functions. The first two are called only if the stream is not busy. */
    exchange_on_resume on_sent;  /* the last piece has been sent */
    exchange_on_resume on_tick;  /* about a second has passed since the last piece or tick */
    exchange_on_resume on_stop;  /* the handler releases what it holds; no call follows */
    exchange_on_resume on_input; /* more of a streamed body has arrived, or its end; may be NULL */
    /* These fields are private. */
    struct exchange *exchange;
    struct buf *piece; /* owned; the piece that is being sent */
    bool is_stopped;
    uint64_t tick_ns;
    h2o_linklist_t link;
};

enum exchange_waiting {
    EXCHANGE_IDLE,
    EXCHANGE_WRITING,
    EXCHANGE_READING,
    EXCHANGE_FETCHING,
    EXCHANGE_CHANGING,
    EXCHANGE_TRANSFERRING,
    EXCHANGE_LOG,
    EXCHANGE_CHUNK,
    EXCHANGE_AWAITING_CLUSTER,
    EXCHANGE_SLEEPING,
    EXCHANGE_PAUSED
};

/* Pointers without a note on ownership point into the pool. */
struct exchange {
    uint32_t magic;
    enum http_family family;
    enum http_method method;
    struct http_server *server;           /* outlives the exchange */
    const struct http_protocol *protocol; /* static */
    h2o_mem_pool_t *pool;                 /* owned by the protocol; freed with the exchange */
    struct http_request request;
    size_t decoded_bytes;  /* memory that is reserved for decoded copies of the body */
    size_t response_bytes; /* memory that is reserved for the body of the response */
    struct bytes path;     /* a part of request.target, not decoded */
    struct bytes query;    /* a part of request.target, not decoded */
    struct bytes key;      /* decoded */
    raft_group group;      /* the group of the key; GROUP_NONE: no group, or several */
    bool is_of_tablet;     /* see exchange_note_tablet() */
    struct request_options options;

    /* The caller, and the checks of access that the request has passed. */
    struct stored_token *caller; /* a reference; NULL: the request has no valid token */
    bool is_admitted;            /* the caller has a token, or the node is open */
    bool is_authorized;          /* the caller has all rights that the request needs */
    bool is_audited;             /* the outcome is still to be logged */
    const char *audited_name;    /* the token or member that the request changes; NULL: none */

    /* A handler sets these fields before it parses the options or starts an operation. */
    bool ignores_content_headers; /* Content-Type and Content-Encoding have no effect */
    bool is_patient;              /* the request waits for a quorum until its deadline */
    /* Set for /key-value-store and /kvs: with --tentative-writes, the local replica serves the
     * request when there is no quorum. */
    bool is_causal;
    /* The router sets this function for a family whose errors all have another form. */
    void (*respond_failure)(struct exchange *exchange, const struct failure *failure);
    uint64_t seen_time_us; /* the time in the client's causal metadata; 0: none */

    /* The response. */
    bool has_responded;
    bool is_position_hidden;            /* the response has no Trilith- headers and no timing */
    bool is_head_minimal;               /* the response has only the fields that gRPC needs */
    struct http_field *response_fields; /* the names are spelled as in the documentation */
    uint32_t response_fields_count;
    const struct http_field *trailers; /* only if the protocol has peek() */
    uint32_t trailers_count;
    struct stream *stream;            /* NULL: the body is known at the beginning */
    struct bytes unsent;              /* the rest of the body; in the pool or static */
    const struct bytes *unsent_parts; /* these parts follow `unsent` */
    uint32_t unsent_parts_count;
    bool has_position; /* revision and causal_token_us belong to a result, not to the present state
                        */
    uint64_t revision;
    uint64_t causal_token_us;
    raft_index applied;     /* the applied index of the last view */
    bool is_tentative;      /* the value that was written or read is only on this node */
    bool is_without_quorum; /* the read was served without a quorum */
    uint64_t retry_after_s; /* the value of Retry-After if it is known; 0: the default */

    /* The operation that the exchange waits for, and the state of its handler. */
    enum exchange_waiting waiting;
    enum command_type command_type;
    const struct txn *txn;
    struct txn_response *txn_response;
    struct scan *scan;
    struct range_deletion *range_deletion;
    struct watch *watch;
    struct lease *lease;
    struct etcd_call *etcd_call;
    struct kvs_value *kvs_value;
    struct restore_step *restore_step;
    struct token_change *token_change;
    struct inquiring *inquiring;
    uint64_t begun_ns;
    uint64_t deadline_ns;   /* shared by all operations; 0: none was started */
    uint64_t fetched_count; /* the keys in the tablets that have been counted so far */
    exchange_on_resume
        on_resume;         /* set while the exchange is paused, sleeps or awaits the cluster */
    h2o_linklist_t paused; /* linked in these states */
    struct buf *kept;      /* owned; see exchange_keep() */
    size_t used_bytes;     /* the budget that the exchange has used, in all turns */
    union {
        struct node_write write;
        struct node_read read;
        struct node_chunk_read chunk;
        /* These operations are too large to be a part of every exchange. */
        struct node_change *change;
        struct node_leader_transfer *transfer;
        struct node_log_query *log;
        struct fetching *fetching;
    };
    exchange_on_written on_written;
    exchange_on_view on_view;
    exchange_on_row on_row;
    exchange_on_changed on_changed; /* for a change of the members or a transfer */
    exchange_on_log on_log;
    exchange_on_chunk on_chunk;
    exchange_on_fetched on_fetched;
    exchange_on_counted on_counted;
};

/* ---- shared.c: what the exchanges of a server share ---- */

uint64_t http_now_ns(void);   /* reads the node's clock */
uint64_t http_clock_ms(void); /* reads the wall clock */
/* Returns whether the requests of a family read or write keys. */
bool http_family_uses_keys(enum http_family family);
/* Returns a reader of the group, or NULL if this node has no replica of the group. */
struct view_reader *http_server_reader(struct http_server *server, raft_group group);
/* Destroys the readers of groups whose replica is being removed from this node. */
void http_server_forget_readers(struct http_server *server);
/* Returns whether the node has formed or joined a cluster. */
bool http_has_cluster(struct http_server *server);
/* Returns whether the keys are in tablets. Returns false before the node has a cluster. */
bool http_is_sharded(struct http_server *server);
/* Makes the loop turn again at once, even if no input arrives. */
void http_server_stay_awake(struct http_server *server);

/* ---- token_cache.c: this node's copy of the stored tokens ---- */

void token_cache_init(struct http_server *server);
/* Continues the read that confirms the tokens. Returns whether the function has to be called again
 * after a while. */
bool token_cache_confirm(struct http_server *server);
/* Cancels that read. The server is no longer open. */
void token_cache_cancel(struct http_server *server);
void token_cache_deinit(struct token_cache *cache);
/* Brings the cache up to the applied state. Returns false if group 0 cannot be read. */
bool token_cache_refresh(struct http_server *server);
/* The result is borrowed until the next refresh. NULL: there is no such token. */
struct stored_token *token_cache_find_text(const struct token_cache *cache, struct bytes text);
struct stored_token *token_cache_find_name(const struct token_cache *cache, struct bytes name);
void stored_token_release(struct stored_token *stored); /* accepts NULL */

/* ---- access.c: callers and their rights ---- */

/* What a request says about its caller. */
struct claim {
    struct tls *tls; /* NULL: the connection is plain */
    uint32_t authorizations_count;
    struct bytes authorization; /* the value of one Authorization header, or of gRPC's `token` */
};

bool request_is_grpc(const struct http_request *request); /* by its Content-Type */
struct claim claim_of(const struct http_request *request);

/* Returns whether the node admits requests without a token. */
bool http_is_open(const struct http_server *server);
/* Returns why the caller is not admitted, or REFUSAL_NONE. Then *out_token is borrowed until the
 * next call, and is NULL for a caller without a token on an open node. */
enum refusal access_identify(struct http_server *server, const struct claim *claim,
                             struct stored_token **out_token);
/* Counts a refusal of access, and responds in the form of /v1 with nothing about the node. */
void respond_denial(struct exchange *exchange, enum refusal refusal);
/* Returns whether the admitted caller has the right admin, as one without a token has. */
bool exchange_is_admin(const struct exchange *exchange);
/* These functions return whether the caller has the rights. Otherwise they respond with 403. The
 * operations of the node assert that the request was authorized. */
bool exchange_authorize_key(struct exchange *exchange, enum right right); /* for exchange->key */
bool exchange_authorize_range(struct exchange *exchange, enum right right,
                              const struct scan_range *range);
bool exchange_authorize_leases(struct exchange *exchange); /* the state machine checks the owner */
bool exchange_authorize_txn(struct exchange *exchange, const struct txn *txn);
/* Identifies the caller of a lasting request again. Returns why it may no longer read the range, or
 * use leases if `range` is NULL. Otherwise returns REFUSAL_NONE. */
enum refusal exchange_check_again(struct exchange *exchange, const struct scan_range *range);
struct bytes exchange_caller_name(const struct exchange *exchange); /* empty without a token */
/* Returns the hash of an Idempotency-Key, which is different for each token. */
struct hash128 exchange_hash_idempotency_key(const struct exchange *exchange, struct bytes key);
/* Logs the request if is_audited is set. The status is 0 if the client has disconnected. */
void exchange_audit(struct exchange *exchange, int status);
/* Counts a refused request, and returns whether it may be audited. */
bool audit_take_refusal(struct http_server *server);
/* Ends the interval if it is over or the server is closing, and logs how many requests it has
 * suppressed. */
void audit_maybe_end_interval(struct http_server *server);

/* ---- exchange.c: lifetime, memory, waits and pauses ---- */

void exchange_init(struct exchange *exchange, struct http_server *server,
                   const struct http_protocol *protocol, h2o_mem_pool_t *pool,
                   const struct http_request *request);
void exchange_deinit(struct exchange *exchange);
/* Returns whether an Accept header names the media type. */
bool exchange_accepts(const struct exchange *exchange, const char *media_type);
/* Returns whether the request comes from a browser that opens a page. */
bool exchange_is_from_browser(const struct exchange *exchange);

/* Returns uninitialized memory that lives as long as the exchange. */
static inline void *exchange_alloc(const struct exchange *exchange, size_t bytes)
{
    return h2o_mem_alloc_pool(exchange->pool, bytes);
}
/* Returns the memory that the exchange holds for its client, besides the request itself. */
size_t exchange_held_bytes(const struct exchange *exchange);
/* Returns whether --client-memory allows the exchange this much more memory. If it does not, the
 * caller responds with TL_ERR_FULL. */
bool exchange_reserve(const struct exchange *exchange, size_t bytes);
/* Like exchange_reserve(), for a block that is counted with old_bytes and grows to `bytes`. */
bool exchange_reserve_growth(const struct exchange *exchange, size_t old_bytes, size_t bytes);
/* Like exchange_reserve(), and counts the bytes as decoded copies of the body. */
bool exchange_reserve_decoded(struct exchange *exchange, size_t bytes);
/* Takes a reference to the buffer, which may be NULL, and keeps it until the response begins or the
 * next buffer is kept. The caller has reserved the buffer's memory. */
void exchange_keep(struct exchange *exchange, struct buf *buf);

/* Returns whether some of HTTP_TURN_BYTES is left in this turn. */
bool http_turn_has_budget(const struct http_server *server);
/* Charges bytes to the budget of this turn. */
void exchange_use_turn(struct exchange *exchange, size_t bytes);
/* Calls on_resume in a later turn, so that long work does not block the loop. Exchanges go first if
 * they have used at most HTTP_SMALL_BYTES and no pipelined request follows them. */
void exchange_pause(struct exchange *exchange, exchange_on_resume on_resume);
/* Calls on_resume once, now or later: when the node has a cluster, when the request's deadline has
 * passed, or when the server closes. */
void exchange_await_cluster(struct exchange *exchange, exchange_on_resume on_resume);
/* Calls on_resume after a few milliseconds, for a handler that polls the node's status. */
void exchange_sleep(struct exchange *exchange, exchange_on_resume on_resume);
/* Starts the timer for sleeping exchanges and token_cache_confirm(), unless it is running. */
void exchanges_wake_later(struct http_server *server);
/* Begins a turn with a new budget, and continues waiting exchanges. Returns whether paused
 * exchanges are left for the next turn. */
bool exchanges_resume(struct http_server *server);

/* The files of this room use these functions to start and end operations of the node. The first
 * call of exchange_deadline() starts the request's timeout. */
uint64_t exchange_deadline(struct exchange *exchange);
void exchange_wait_begin(struct exchange *exchange, enum exchange_waiting waiting);
void exchange_wait_end(struct exchange *exchange);
void fetching_cancel(struct fetching *fetching, struct node *node);

/* ---- respond.c: the response; each exchange has exactly one ---- */

/* Adds a header. The name is static, and the value is in the pool or static. */
void respond_header(struct exchange *exchange, const char *name, struct bytes value);
void respond_number(struct exchange *exchange, const char *name, uint64_t value);
void respond_etag(struct exchange *exchange, uint64_t revision);
/* Adds the headers of every response to a write. result is NULL if the write has failed. */
void respond_write_headers(struct exchange *exchange, const struct kv_result *result);
/* Adds the headers of an error for a family with error bodies of its own: Trilith-Outcome, and
 * Retry-After if the client should try again. */
void respond_outcome(struct exchange *exchange, const struct failure *failure);
/* Adds the header Allow to a 405 of such a family. */
void respond_allow(struct exchange *exchange, const char *methods);
/* Makes a browser sandbox a response that contains bytes of a client. Otherwise a stored script
 * could act with the rights of the dashboard, which has the same origin. Pages of other origins
 * cannot embed the response either. */
void respond_sandbox(struct exchange *exchange);

/* Returns a text for a response that may be large. The text reserves memory before it grows beyond
 * HTTP_SMALL_BYTES. If that is refused, the text frees its memory and sets is_refused. */
struct text respond_make_text(struct exchange *exchange, size_t expected_bytes);
/* Copies bytes that are borrowed from a view into the pool. */
struct bytes respond_copy(struct exchange *exchange, struct bytes bytes);

/* Counts an error in server->traffic if the status shows a failure or overload of the node. */
void respond_count_error(struct exchange *exchange, int status);
/* Sends the status and the headers. Only respond.c and stream.c call this function. */
void respond_begin(struct exchange *exchange, int status, size_t content_length);
/* Sends the response. `body` is in the pool or static. For HEAD only its length is sent. */
void respond(struct exchange *exchange, int status, struct bytes content_type, struct bytes body);
/* Like respond(), for a body in one or more parts, none of which is empty. */
void respond_parts(struct exchange *exchange, int status, const char *content_type,
                   const struct bytes *parts, uint32_t parts_count);
/* Responds with the text, or with 429 if its memory was refused. */
void respond_built(struct exchange *exchange, int status, const char *content_type,
                   const struct text *text);
/* Calls respond_built() with the type application/json. */
void respond_json(struct exchange *exchange, int status, const struct text *text);
void respond_text(struct exchange *exchange, int status, const char *body);
void respond_empty(struct exchange *exchange, int status);
/* The protocol calls this function when it can take the next piece of the body. */
void respond_on_sent(struct exchange *exchange);

/* Adds the JSON of an error. `more` is empty, or has further members beginning with a comma. */
void failure_add(struct text *text, const struct failure *failure, struct bytes more);
/* Responds with the JSON of an error, and with Retry-After if the client should try again. */
void respond_failure(struct exchange *exchange, const struct failure *failure);
/* Like respond_failure(), with the additional member `name`. */
void respond_failure_with(struct exchange *exchange, const struct failure *failure,
                          const char *name, uint64_t value);
void respond_refusal(struct exchange *exchange, enum refusal refusal);
void respond_method(struct exchange *exchange, const char *allow);
/* Responds with 412 and the present revision, which is 0 if the key is absent. */
void respond_condition_failed(struct exchange *exchange, uint64_t revision);
/* Responds that the transaction has failed because of one operation. */
void respond_operation_failed(struct exchange *exchange, const struct failure *failure,
                              const char *branch, uint64_t position);

/* ---- stream.c ---- */

/* Begins a response with the status 200. `stream` is in the pool. The first piece follows at once.
 */
void stream_begin(struct exchange *exchange, struct stream *stream, const char *content_type);
/* Returns whether a piece is being sent, or on_sent is about to be called. */
bool stream_is_busy(const struct exchange *exchange);
/* Sends a copy of the piece. The stream is not busy, and the caller has reserved the memory. */
void stream_send(struct exchange *exchange, struct bytes piece, bool is_last);
/* Brings the next tick forward, to less than a tenth of a second from now. */
void stream_tick_soon(struct exchange *exchange);
/* Makes the ticks of all streams due, so that their handlers notice that the server is closing. */
void streams_tick_now(struct http_server *server);
/* Calls the ticks that are due. Returns whether some are left for the next turn. */
bool streams_tick(struct http_server *server);
/* These functions are called by the protocol and by this room. */
void stream_on_sent(struct exchange *exchange);
void stream_on_input(struct exchange *exchange); /* accepts an exchange without a stream */
void stream_on_client_gone(struct exchange *exchange);
void stream_deinit(struct exchange *exchange);

/* ---- request.c: the query, the key and the headers ----
 *
 * A function that returns a failure returns NULL for a valid request. A function that returns bool
 * responds to an invalid request itself, and then returns false. */

/* Fills the parameters, of which there may be none, from the query. */
const struct failure *exchange_parse_query(struct exchange *exchange, struct query_param *params,
                                           size_t params_count);
bool exchange_take_query(struct exchange *exchange, struct query_param *params,
                         size_t params_count);
/* Returns an error that says "the query parameter NAME must be EXPECTED". */
const struct failure *exchange_wrong_param(struct exchange *exchange, const char *name,
                                           const char *expected);
/* Accepts GET or HEAD with these parameters, for a resource that can only be read. */
bool exchange_take_get(struct exchange *exchange, struct query_param *params, size_t params_count);
/* Accepts a query that has only these parameters, each with the value 0 or 1. */
#define FLAGS_MAX 2u
bool exchange_take_flags(struct exchange *exchange, const char *const *names, bool *out_flags,
                         size_t count);
/* Accepts a query that has only the flag dry_run. */
bool exchange_take_dry_run(struct exchange *exchange, bool *out_is_dry_run);
/* Decodes and checks the key that follows `prefix` in the path. */
const struct failure *exchange_take_key(struct exchange *exchange, const char *prefix);
/* Fills exchange->options from the headers, and from the query parameter, which may be NULL. */
const struct failure *exchange_take_options(struct exchange *exchange,
                                            const struct query_param *consistency);
/* Adapts the options to a sharded cluster, in which tokens have no meaning. */
void exchange_forget_token(struct exchange *exchange);
/* Notes that the authorized request is for keys of this group only. If the group is a tablet, the
 * request counts for its rates, and the response names its leader if that is another node. */
void exchange_note_tablet(struct exchange *exchange, raft_group group, bool is_write);

/* ---- write.c, read.c, control.c: operations of the node ----
 *
 * Each function calls its callback exactly once, before it returns or in a later turn.
 * exchange_write() and exchange_read() first check the caller's right to the key; if that is
 * missing, they respond with 403 and do not call the callback. */

/* Starts a write. Fills in the command's key, condition, idempotency key, token and limits. */
void exchange_write(struct exchange *exchange, struct command *command,
                    exchange_on_written on_written);
/* Like exchange_write(), for an authorized command that is not one for exchange->key. Both
 * functions respond with 503 instead of calling on_written if the cluster lacks the command's
 * formats. */
void exchange_write_in(struct exchange *exchange, raft_group group, struct command *command,
                       exchange_on_written on_written);

/* Starts an operator's write, which has no effect when it is repeated, in any group. */
void exchange_write_group(struct exchange *exchange, raft_group group, struct command *command,
                          exchange_on_written on_written);
/* Like exchange_write_group(), for a write that the node must not repeat. */
void exchange_write_group_once(struct exchange *exchange, raft_group group, struct command *command,
                               exchange_on_written on_written);

/* Reports that the view of exchange->group could not be read, and returns TL_ERR_DAMAGED. */
enum tl_err exchange_view_failed(struct exchange *exchange, enum tl_err err,
                                 const struct tl_fault *fault);
/* Returns whether exchange->group has to be read with exchange_fetch(), because this node has no
 * replica that serves it. */
bool exchange_is_elsewhere(const struct exchange *exchange);
/* Reads the exchange's key with its consistency, from another node if the group has no replica on
 * this node. */
void exchange_read(struct exchange *exchange, exchange_on_row on_row);
/* Passes a view in which any key of exchange->group can be read. The node must have a replica of
 * the group, or no cluster yet. */
void exchange_view(struct exchange *exchange, exchange_on_view on_view);
/* Can be called in on_view, which is then called again in a later turn with a new view that is not
 * older. */
void exchange_pause_view(struct exchange *exchange);
/* Starts 1 to TABLETS_COUNT fetches from data groups. on_fetched is called for each
 * of them. The keys are borrowed until then. */
void exchange_fetch(struct exchange *exchange, const struct fetch *fetches, uint32_t fetches_count,
                    exchange_on_fetched on_fetched);
/* Can be called in on_fetched, to cancel the fetches that have not ended yet. */
void exchange_cancel_fetches(struct exchange *exchange);
struct fetch fetch_of_range(enum fetch_kind kind, raft_group group, const struct scan_range *range);
/* Counts the keys of a range in some tablets: bit n of `groups` is group n. The range is borrowed
 * until on_counted. */
void exchange_count(struct exchange *exchange, uint32_t groups, const struct scan_range *range,
                    exchange_on_counted on_counted);

/* Starts a change of the members or shards. The change is in the pool. */
void exchange_change(struct exchange *exchange, struct node_change *change,
                     exchange_on_changed on_changed);
/* Starts a transfer of leadership. The transfer is in the pool. */
void exchange_transfer(struct exchange *exchange, struct node_leader_transfer *transfer,
                       exchange_on_changed on_changed);
/* Reads a chunk of a snapshot that node_backup_begin() has started. */
void exchange_read_chunk(struct exchange *exchange, uint64_t id, uint32_t number,
                         exchange_on_chunk on_chunk);
/* Starts a query of the log. */
void exchange_query_log(struct exchange *exchange, const struct node_log_query *query,
                        exchange_on_log on_log);

#endif
