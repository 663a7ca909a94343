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
#include "renewal.h"
#include "saturation.h"
#include "token_uses.h"
#include "trilith/base/clock.h"
#include "trilith/base/list.h"
#include "trilith/net/faults.h"
#include "trilith/http/http_server.h"
#include "trilith/net/listener.h"
#include "trilith/node/admin.h"
#include "trilith/node/status.h"
#include "trilith/store/scan.h"
#include "trilith/wire/formats.h"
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
/* The number of response bytes that one turn of the event loop may create or write to sockets. This
 * much work takes a few tenths of a millisecond. */
#define HTTP_TURN_BYTES (128u * 1024u)
/* The time in a view that is charged to HTTP_TURN_BYTES as one byte. So a turn reads views for at
 * most about 4 ms, even if the reads wait for the disk. */
#define HTTP_VIEW_NS_PER_BYTE 32u
/* The cost of a pipelined request, charged to HTTP_TURN_BYTES in addition to its body. Without this
 * charge one client could have hundreds of requests served in a turn while others wait. */
#define HTTP_AHEAD_BYTES 2048u
/* The free memory that lists and watches wait for. It suffices for any batch of a list, so that
 * small rows do not overtake large rows. */
#define HTTP_ADMISSION_BYTES (2u * VALUE_BYTES_MAX)
#define HTTP_MEMORY_WAIT_S 60u            /* the limit of that wait */
#define HTTP_PIECE_BYTES (64u * 1024u)    /* the size of the pieces of a large response */
#define HTTP_STREAMED_BYTES (64u * 1024u) /* the maximum size of a message in a streamed body */
/* A body may exceed the largest value by this much. A value may have JSON escapes, and a client
 * with a slightly too large value should get a response instead of a closed connection. */
#define HTTP_BODY_OVERHEAD_BYTES (64u * 1024u)
/* The limit of the JSON of a transaction, which leaves space for base64 and escapes. */
#define HTTP_TXN_BODY_BYTES_MAX (2u * TXN_EXTENDED_BYTES_MAX)

enum http_family {
    FAMILY_KV,
    FAMILY_SCAN,
    FAMILY_TXN,
    FAMILY_WATCH,
    FAMILY_CHECKPOINTS,
    FAMILY_LEASES,
    FAMILY_VERSIONS,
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
    FAMILY_BACKGROUND, /* no route's family; it counts the exchanges with is_background */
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
#define GRPC_CODE_CANCELED 1u
#define GRPC_METHODS_MAX 64u
#define STATUS_MIN 200
#define STATUSES_COUNT 400u /* 200 ... 599 */

enum handshake_result {
    HANDSHAKE_COMPLETED,
    HANDSHAKE_FAILED,
    HANDSHAKE_TIMEOUT,
    HANDSHAKE_EVICTED, /* closed because a limit of protocol/preauth.c was reached */
    HANDSHAKE_RESULTS_COUNT
};

/* The calls of one method of etcd's API, over gRPC and the JSON gateway. */
struct method_counters {
    const char *path; /* /SERVICE/METHOD; static; NULL for an unused element */
    const char *type; /* "unary", "server_stream" or "bidi_stream" */
    uint64_t started_count;
    uint64_t ended[GRPC_CODES_COUNT]; /* by gRPC status code */
    struct histogram duration_us;     /* unary calls, except those that wait for another client */
};

struct http_counters {
    uint64_t requests[FAMILIES_COUNT][METHODS_COUNT][STATUSES_COUNT]; /* responses sent */
    uint64_t etcd_calls[GRPC_CODES_COUNT]; /* finished calls, by gRPC status code */
    struct method_counters etcd_methods[GRPC_METHODS_MAX];
    uint64_t grpc_received_bytes; /* the size of gRPC's request messages, with their prefixes */
    uint64_t grpc_sent_bytes;     /* the size of gRPC's response messages, with their prefixes */
    uint64_t connections_accepted_count;
    uint64_t accept_failures_count;
    uint64_t connections_refused_count; /* connections refused because of connections_max */
    uint64_t aborted_count;             /* connections closed to free memory, or for bad input */
    uint64_t unreadable_count;          /* requests that the HTTP/1 parser has refused */
    uint64_t bodies_too_large_count;    /* bodies that the HTTP/1 parser has cut off */
    uint64_t requestless_count;         /* connections that ended without a request */
    uint64_t abandoned_count;           /* requests whose client disconnected before the response */
    uint64_t scan_rows_count;           /* rows in responses */
    uint64_t scan_pages_cut_count;      /* pages that ended early because their time was up */
    uint64_t scan_slices_count;      /* times that a count of keys was paused until a later turn */
    uint64_t records_refusals_count; /* writes refused for lack of a free idempotency record */
    uint64_t unlogged_reads_count; /* requests refused because their audit lines were not written */
    uint64_t denials[REFUSALS_COUNT]; /* requests refused by respond_denial(), by reason */
    uint64_t handshakes[HANDSHAKE_RESULTS_COUNT];
    uint64_t preauth_evicted_count;
    uint64_t preauth_ns;        /* the loop thread's time for connections that were not admitted */
    uint64_t bad_records_count; /* TLS connections that failed after their handshake */
    uint64_t anonymous_count;   /* requests that need a token, and were admitted without one */
    uint64_t plain_count;       /* requests that need a token, and were admitted without TLS */
};

/* Statistics of the key requests that have ended since the last sample (overview/recorder.c). */
struct http_traffic {
    uint64_t reads_count;
    uint64_t writes_count;
    uint64_t errors_count;
    struct histogram latency_us;
};

/* A named role. The token cache and the tokens that have the role hold references. */
struct stored_role {
    struct role role; /* decoded from `value`, into which it points */
    uint32_t refs_count;
    char name[TOKEN_NAME_BYTES_MAX + 1];
    uint64_t revision; /* the revision of the role's row */
    size_t value_bytes;
    uint8_t value[];
};

struct blocked_name {
    char name[TOKEN_NAME_BYTES_MAX + 1];
    uint64_t revision; /* the revision of the name's row */
};

#define ROLE_USE_LISTS_COUNT 1024u /* about ROLES_MAX */

/* A mention of a role in the row of a token. The role need not exist. */
struct role_use {
    struct bytes name; /* the role's name, in the token's `value` */
    struct stored_token *token;
    struct role_use *next;
    struct role_use *previous;
};
TL_LIST(role_uses, role_use);

/* A named access token. The token cache and the requests that use the token hold references. */
struct stored_token {
    uint32_t refs_count;
    char name[TOKEN_NAME_BYTES_MAX + 1];
    uint16_t tenant;    /* a hash of the name; not 0 */
    struct token token; /* decoded from `value`, into which it points */
    uint64_t revision;  /* the revision of the token's row */
    /* The same number in all cached tokens that may write the same keys. It is valid only if it is
     * above token_cache.stale_class_max. */
    uint64_t writes_class;
    uint32_t uses_count; /* the number of `uses` that are in the cache's lists */
    struct role_use uses[TOKEN_ROLES_MAX];
    size_t value_bytes;
    uint8_t value[];
};

struct token_slot {
    uint64_t tag;     /* the first 8 bytes of the token's digest */
    bool has_earlier; /* true if the token has earlier texts, which `tag` does not cover */
    struct stored_token *stored;
};

#define TOKENS_UNCONFIRMED_TEXT \
    "group 0 has not been read since the start, so removed tokens may still be accepted"

struct token_cache {
    enum {
        TOKENS_WAITING,     /* only the root token is accepted */
        TOKENS_UNCONFIRMED, /* no read of group 0 succeeded in time; tokens may be stale */
        TOKENS_CONFIRMED    /* a linearizable read of group 0 has succeeded */
    } state;
    struct stored_token *root;
    uint64_t revision; /* group 0's revision when the slots were loaded; 0 if not loaded */
    uint32_t count;
    struct token_slot *slots;             /* sorted by token name */
    struct stored_token *any_certificate; /* the token for any certificate, or NULL */
    uint32_t roles_count;
    struct stored_role **roles; /* sorted by name */
    uint32_t blocked_count;
    struct blocked_name *blocked;                /* sorted by name */
    struct role_uses uses[ROLE_USE_LISTS_COUNT]; /* by the hash of the role's name */
    uint32_t unresolved_count;
    struct stored_token **unresolved; /* references to the tokens whose roles have changed */
    uint64_t stale_class_max;         /* a bound on each writes_class from before the last change */
    uint64_t wait_deadline_ns; /* the end of TOKENS_WAITING; 0 until the node has a cluster */
    uint64_t confirmed_ns;     /* the time of the change to TOKENS_CONFIRMED, or 0 */
    bool is_reading;
    struct node_read read;
};

/* At most this many events of each kind are audited in an interval. The rest are only counted. */
#define AUDIT_REFUSALS_MAX 10u
#define AUDIT_INTERVAL_NS UINT64_C(10000000000)

/* Each kind has its own limit, so that the lines that anyone can cause do not displace others. */
enum audit_kind {
    AUDIT_REQUESTS,
    AUDIT_CERTIFICATES,
    AUDIT_CREDENTIALS,
    AUDIT_DELETIONS,
    AUDIT_KINDS_COUNT
};

struct audit_limit {
    uint64_t end_ns;       /* the end of the current interval */
    uint64_t events_count; /* events in the interval, logged or not; 0 if none has begun */
};

/* The exchanges that wait for the audit lines of their reads, oldest first. */
struct read_audit {
    h2o_linklist_t queued;  /* those whose lines wait for the next batch */
    h2o_linklist_t batched; /* those whose lines the log's relay has */
    bool is_writing;        /* true until the outcome of the last batch is known */
    uint64_t begun_ns;      /* the start of that batch */
    bool is_failing;        /* true if the last audited read was refused */
    uv_async_t wake;        /* the handle by which the relay's thread reports the outcome */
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
    size_t body_bytes_max;             /* the maximum request body with a single value */
    uint64_t opened_ns;
    uint64_t process_start_ms;     /* the Unix time at which the process began; 0 if unknown */
    uint32_t main_listeners_count; /* the first listeners; the others belong to the metrics port */

    uint32_t listeners_count; /* listeners that are open */
    uv_tcp_t listeners[2 * LISTEN_SOCKETS_MAX];
    /* The timer that closes the connections that remain after http_server_close(). */
    uv_timer_t close_timer;
    uint32_t connections_count; /* the connections of both ports */
    uint32_t metrics_connections_count;
    uint32_t other_fds_count; /* the open descriptors besides these connections, as last listed */
    size_t held_bytes;        /* memory held by incomplete request bodies and unsent responses */
    /* The connections without an admitted caller and their memory, at the start of the turn. */
    uint32_t preauth_count;
    size_t preauth_bytes;
    uint32_t exchanges_waiting_count;
    uint32_t exchanges_writing_count;
    h2o_linklist_t starved;       /* streams that wait for memory, longest wait first */
    h2o_linklist_t lists;         /* large Ranges that are being sent (etcd/list.c) */
    h2o_linklist_t lock_waiters;  /* requests that wait for a lock (kv/lock.c) */
    uint32_t lists_waiting_count; /* large Ranges that wait for memory (etcd/list.c) */
    uint32_t encoding_count;      /* snapshots whose job is on libuv's threads (etcd/snapshot.c) */
    struct view_reader *readers[NODE_GROUPS_MAX]; /* by group; created by the first read */
    /* True once the node has a cluster; the three fields below are then valid. */
    bool has_mode;
    bool is_sharded;
    uint64_t cluster_number;               /* the first 8 bytes of the cluster's id */
    char cluster_text[RAFT_ID_TEXT_BYTES]; /* cluster_number as clients see it */
    uint64_t written_time_us; /* the latest log time of a client's write to NODE_DATA_GROUP */
    /* The latest written_time_us for which a serializable read has waited in vain. */
    uint64_t missed_time_us;
    uv_prepare_t turn_watch; /* the callback before each poll that resumes paused exchanges */
    uv_idle_t busy;    /* an idle handle that keeps the loop from sleeping while it is active */
    size_t turn_bytes; /* the part of HTTP_TURN_BYTES that this turn has used */
    h2o_linklist_t paused_small;  /* paused exchanges with priority; see exchange_pause() */
    h2o_linklist_t paused_pieces; /* paused exchanges that produce a response piece by piece */
    bool prefers_pieces;          /* true if these precede paused_large in this turn */
    h2o_linklist_t paused_large;  /* the other paused exchanges */
    h2o_linklist_t awaiting;      /* exchanges that wait for the cluster to form, oldest first */
    uv_timer_t awaiting_timer;    /* the timer for the oldest deadline in `awaiting` */
    h2o_linklist_t sleeping;      /* exchanges that are in exchange_sleep() */
    uv_timer_t sleep_timer;       /* the timer of exchanges_wake_later() */
    h2o_linklist_t streams;       /* streamed responses, sorted by the time of their next tick */
    uv_timer_t stream_timer;      /* the timer for the first tick in `streams` */
    struct token_cache tokens;
    struct token_uses uses;
    struct info_file *uses_file; /* owned by overview/use_keeper.c; NULL without a secret file */
    struct logins *logins;       /* owned; NULL until the first password arrives */
    struct audit_limit audit[AUDIT_KINDS_COUNT];
    struct read_audit read_audit;
    struct recent_certificates certificates;
    int64_t due_logged_period; /* the last period in which a certificate was logged as due */
    uint32_t due_logged_count; /* the log lines of that period */
    uint32_t closing_count;    /* the timers and watchers that libuv has not closed yet */
    struct http_counters counters;
    struct http_traffic traffic;
    struct saturation saturation;
    /* The state of the cluster overview (overview/overview.h); all three are owned. */
    struct recorder *recorder;
    struct observer *observer;
    struct inquirer *inquirer;
    uv_timer_t sample_timer;
    uint64_t samples_count;
    /* The timer that ends the process after the reply to a peer's fail-process request. */
    uv_timer_t fail_timer;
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

/* The client of a connection, as the checks of access and the audit log need it. */
struct http_remote {
    char address[LISTEN_ADDRESS_TEXT_BYTES]; /* IP:PORT; set only on a node with an audit log */
    enum refusal certificate_refusal; /* the result of the last check of the client's certificate */
    enum refusal token_refusal;       /* the result of the last check of a token or ticket */
    /* The token whose use was last recorded, only for comparisons, and the sample of that time. */
    const void *used_token;
    uint64_t used_sample;
    int64_t due_logged_period; /* the last period in which the certificate was logged as due */
    bool is_on_metrics_port;   /* true if the client has connected to --metrics-listen */
    uint32_t source;           /* the number of the address, below ADMISSION_SOURCES_COUNT */
    enum { LOGIN_NONE, LOGIN_WAITING, LOGIN_ENDED } first_login;
    /* The callback that lifts the preauth limits after a login; may be NULL. */
    void (*on_logged_in)(struct http_remote *remote);
};

/* All bytes are borrowed from the protocol until exchange_deinit(). */
struct http_request {
    struct bytes method;
    struct bytes target;
    struct bytes host; /* HOST[:PORT] */
    struct bytes body;
    struct http_remote *remote;
    struct tls *tls;                 /* NULL if the connection does not use TLS */
    const struct http_field *fields; /* the headers, with names in lower case */
    size_t fields_count;
};

struct http_protocol {
    /* Sends the status and exchange->response_fields. With a content_length of SIZE_MAX the
     * response has no Content-Length, and has a body only if exchange->stream or next_piece is set.
     * The protocol calls exchange_on_client_gone() if the client disconnects during a stream. */
    void (*begin)(struct exchange *exchange, int status, size_t content_length);
    /* Sends a piece of the body. Unless the piece is the last one, the protocol calls
     * respond_on_sent() in a later turn. The piece stays valid until then, and may be empty or
     * megabytes long. exchange->trailers follow the last piece. */
    void (*send)(struct exchange *exchange, struct bytes piece, bool is_last);
    /* Updates server->held_bytes after exchange_held_bytes() has changed. */
    void (*count)(struct exchange *exchange);
    /* Returns whether a block of the exchange may grow from old_bytes to `bytes` without
     * server->held_bytes exceeding bytes_max. The protocol may disconnect slow clients to free
     * memory. */
    bool (*reserve)(const struct exchange *exchange, size_t old_bytes, size_t bytes,
                    size_t bytes_max);
    /* Returns whether the client has already sent its next request. */
    bool (*has_next)(const struct exchange *exchange);
    /* The next two functions read a request whose body is streamed (router_streams_body()). They
     * are NULL in a protocol that has neither such requests nor trailers.
     *
     * peek() returns the bytes that have arrived and are not consumed, which are borrowed until the
     * handler returns or consumes. *out_has_ended is set if no more will arrive. The protocol
     * buffers at least HTTP_STREAMED_BYTES, and calls stream_on_input() when the result has
     * changed. */
    struct bytes (*peek)(const struct exchange *exchange, bool *out_has_ended);
    void (*consume)(struct exchange *exchange, size_t count);
};

/* ---- the exchange ---- */

/* The options of a request in its query and headers. */
struct request_options {
    enum node_consistency consistency;
    bool has_consistency;
    bool accepts_rollback; /* the field of struct node_read */
    bool has_token;
    uint64_t causal_token_us;
    enum command_condition condition;
    uint64_t condition_revision;
    bool has_idempotency_key;
    struct hash128 idempotency_key;
    uint64_t sequence;         /* Trilith-Sequence; 0 if the request has none */
    uint64_t nonce;            /* Trilith-Nonce; 0 if the request has none */
    struct bytes content_type; /* empty if the request has none */
    bool has_content_type;
    /* The revisions at which rows are read, indexed by group - 1; NULL for the present. */
    const uint64_t *at;
};

#define GROUP_NONE 0u /* stands for no group, because group 0 stores no client keys */

/* A row as a reader sees it. The bytes are borrowed until on_row returns. */
struct row_view {
    struct row_header header;
    struct bytes content_type;
    struct bytes value;
};
/* Receives the result of exchange_read(). err is TL_OK with a row, TL_ERR_NOT_FOUND, or an error of
 * node_read(). */
typedef void (*exchange_on_row)(struct exchange *exchange, enum tl_err err,
                                const struct row_view *row);
/* Receives a reader with a view of the exchange's group at the requested consistency. The view is
 * pinned until the callback returns. The reader is NULL unless err is TL_OK. */
typedef void (*exchange_on_view)(struct exchange *exchange, enum tl_err err,
                                 struct view_reader *reader);
/* Adds the keys and ranges that the next call of on_view will read to a prefetch. */
typedef void (*exchange_describe_view)(struct exchange *exchange, struct prefetch *prefetch);
/* Receives the result of a write. `result` is NULL unless err is TL_OK. */
typedef void (*exchange_on_written)(struct exchange *exchange, enum tl_err err,
                                    const struct kv_result *result);
/* Receives the result of the fetch with the index `at`. After the last fetch exchange->waiting is
 * EXCHANGE_IDLE. An error ends all fetches, and is passed only once. result is borrowed, and is
 * valid only if fetch_has_result(err). */
typedef void (*exchange_on_fetched)(struct exchange *exchange, enum tl_err err, uint32_t at,
                                    const struct fetch_result *result);
typedef void (*exchange_on_counted)(struct exchange *exchange, enum tl_err err, uint64_t count);
typedef void (*exchange_on_resume)(struct exchange *exchange);
typedef void (*exchange_on_logged)(struct exchange *exchange, bool is_written);
typedef void (*exchange_on_changed)(struct exchange *exchange, enum tl_err err);
typedef void (*exchange_on_log)(struct exchange *exchange, enum tl_err err,
                                const struct node_log_query *query);

/* Receives a chunk of a snapshot, which is borrowed until the callback returns. */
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
    /* Callbacks that the handler sets. on_sent and on_tick are called only while the stream is not
     * busy. */
    exchange_on_resume on_sent; /* called after a piece was sent, and after a wait for memory */
    exchange_on_resume on_tick; /* called about a second after the last piece or tick */
    exchange_on_resume on_stop; /* the final call, in which the handler frees its resources */
    /* Called when more of a streamed request body, or its end, has arrived; may be NULL. */
    exchange_on_resume on_input;
    /* These fields are private. */
    struct exchange *exchange;
    struct buf *piece; /* owned; the piece that is being sent */
    bool is_stopped;
    uint64_t tick_ns;
    h2o_linklist_t link;
    h2o_linklist_t starved; /* the link in server->starved */
    size_t wanted_bytes;    /* the memory that the stream waits for */
    uint64_t wait_end_ns;   /* the limit of that wait; 0 once the stream has got the memory */
};

enum exchange_waiting {
    EXCHANGE_IDLE,
    EXCHANGE_WRITING,
    EXCHANGE_READING,
    EXCHANGE_PREFETCHING,
    EXCHANGE_FETCHING,
    EXCHANGE_CHANGING,
    EXCHANGE_TRANSFERRING,
    EXCHANGE_LOG,
    EXCHANGE_CHUNK,
    EXCHANGE_HANDLING, /* the handler's own operations, which on_cancel aborts */
    EXCHANGE_AWAITING_CLUSTER,
    EXCHANGE_SLEEPING,
    EXCHANGE_PAUSED
};

/* One request and its response. Unless a field's comment names an owner, pointers point into
 * `pool`. */
struct exchange {
    uint32_t magic;
    enum http_family family;
    enum http_method method;
    struct http_server *server;           /* outlives the exchange */
    const struct http_protocol *protocol; /* static */
    h2o_mem_pool_t *pool;                 /* owned by the protocol; freed with the exchange */
    struct http_request request;
    size_t decoded_bytes;      /* memory that is reserved for decoded copies of the body */
    size_t response_bytes;     /* memory that is reserved for the body of the response */
    struct bytes path;         /* a part of request.target, not decoded */
    struct bytes query;        /* a part of request.target, not decoded */
    struct bytes key;          /* decoded */
    raft_group group;          /* the key's group; GROUP_NONE for none or several */
    bool is_refused;           /* true if the response is an error, also one in gRPC's trailers */
    raft_group written_tablet; /* the tablet whose rate of writes counts the request, or 0 */
    bool is_background;        /* true for a read with Trilith-Background, which no client awaits */
    bool is_grpc;              /* true for an HTTP/2 request with gRPC's method and content type */
    bool has_tablet;           /* true after exchange_set_tablet() in a sharded cluster */
    bool names_data_leader;    /* true after that call for /v1/kv or /v1/txn without shards */
    struct request_options options;

    /* The caller, and the checks of access that the request has passed. */
    struct stored_token *caller; /* a counted reference; NULL without a valid token */
    bool is_admitted;            /* true if the caller has a token, or authentication is disabled */
    bool is_authorized;          /* true if the caller has all rights that the request needs */
    bool is_audited;             /* true until the outcome is written to the audit log */
    const char *audited_name;    /* the token, member or range that is changed, or NULL */
    const char *audited_action;  /* the field `action` of the audit log, or NULL */
    struct audited_read *audited_read; /* NULL until a read of audited keys is noted */
    exchange_on_resume serve; /* the handler, which runs again after the reads are logged */
    bool has_logged_reads;    /* true during that second run */
    /* True while a handler checks several ranges, whose reads are logged together afterwards. */
    bool defers_audit;

    /* A handler sets these fields before it parses the options or starts an operation. */
    bool ignores_content_headers; /* true if Content-Type and Content-Encoding are ignored */
    bool awaits_leader;           /* true if the request waits for a quorum until its deadline */
    /* True for /key-value-store and /kvs. With --tentative-writes, the local replica serves such a
     * request when there is no quorum. */
    bool may_be_tentative;
    /* A replacement for the JSON error response, or NULL. The router sets it for an API that has
     * its own error format. */
    void (*respond_failure)(struct exchange *exchange, const struct failure *failure);
    uint64_t seen_time_us; /* the time in the client's causal metadata, or 0 */

    /* The response. */
    bool has_responded;
    bool is_position_hidden; /* true to omit the Trilith- headers and Server-Timing */
    bool is_head_minimal;    /* true to send only the headers that gRPC needs */
    bool is_body_static;     /* true for a built-in file: cacheable, and not held memory */
    struct http_field *response_fields; /* the names are spelled as in the documentation */
    uint32_t response_fields_count;
    const struct http_field *trailers; /* used only if the protocol has peek(), that is, HTTP/2 */
    uint32_t trailers_count;
    struct stream *stream;            /* NULL unless the response is streamed */
    struct bytes unsent;              /* the rest of the body; in the pool or static */
    const struct bytes *unsent_parts; /* the parts of the body that follow `unsent` */
    uint32_t unsent_parts_count;
    bool is_piece_unsent;          /* true from respond_piece() until that piece has been sent */
    bool is_body_broken;           /* true if the protocol must report the body as incomplete */
    exchange_on_resume next_piece; /* the callback of respond_in_pieces(), or NULL */
    /* True if a result has set revision and causal_token_us; otherwise the response reports the
     * group's current state. */
    bool has_position;
    uint64_t revision;
    uint64_t causal_token_us;
    raft_index applied;     /* the applied index of the last view */
    bool is_tentative;      /* true if the value written or read exists only on this node */
    bool is_without_quorum; /* true if the read was served without a quorum */
    bool is_read_restarted; /* true if the read has become invalid once, and was started again */
    uint64_t retry_after_s; /* the value of Retry-After; 0 for the default */

    /* The operation that the exchange waits for, and the state of its handler. */
    enum exchange_waiting waiting;
    bool is_unlimited;   /* true if the wait is so long that it must end with the client */
    bool is_client_gone; /* true after exchange_on_client_gone() */
    void *handler_state; /* private to the route's handler; NULL until that sets it */
    enum command_type command_type;          /* the type of the last write */
    struct method_counters *method_counters; /* the server's; NULL once the call's end is counted */
    struct access_change *access_change;
    struct login *login;
    struct lease_check *lease_check; /* owned; NULL unless the exchange waits for it */
    struct inquiring *inquiring;
    uint64_t begun_ns;
    uint64_t deadline_ns;   /* the deadline of all operations; 0 before the first starts */
    uint64_t fetched_count; /* the keys in the tablets that have been counted so far */
    /* The continuation while the exchange is paused, sleeps or awaits the cluster. */
    exchange_on_resume on_resume;
    /* The link in the server's list for paused, sleeping or awaiting exchanges. */
    h2o_linklist_t paused;
    struct buf *kept;  /* owned; see exchange_keep() */
    size_t used_bytes; /* the bytes charged to HTTP_TURN_BYTES, over all turns */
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
    struct buf *first_try; /* owned; the entry of a write that may need partners, or NULL */
    exchange_on_written on_written;
    exchange_on_view on_view;
    exchange_describe_view describe_view; /* NULL if the view is not prefetched */
    struct node_prefetch prefetch;        /* on_view reads at most items_max items of a range */
    exchange_on_row on_row;
    exchange_on_changed on_changed; /* the callback of a change, transfer or check of leases */
    exchange_on_log on_log;
    exchange_on_chunk on_chunk;
    exchange_on_fetched on_fetched;
    exchange_on_counted on_counted;
    exchange_on_resume on_cancel; /* the callback that aborts EXCHANGE_HANDLING */
};

/* ---- shared.c: what the exchanges of a server share ---- */

uint64_t http_clock_ms(void); /* returns the wall clock */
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
/* Returns the number of groups with keys, which are numbered from NODE_DATA_GROUP on. */
uint32_t http_data_groups_count(struct http_server *server);
/* Returns whether the cluster has FORMATS_AUTHORS. Until then it has no lasting versions, and a
 * member may not know the fetches that read them. */
bool http_has_format_9(const struct http_server *server);
/* Returns the extent with which the cluster deletes the largest ranges atomically. */
enum deletion_extent http_atomic_extent(const struct http_server *server);
/* Makes the loop turn again at once, even if no input arrives. */
void http_server_stay_awake(struct http_server *server);

/* ---- token_cache.c: this node's copy of the stored tokens ---- */

void token_cache_init(struct http_server *server);
/* Continues the linearizable read of group 0 that confirms that the cached tokens are current.
 * Returns true if the function must be called again later. */
bool token_cache_confirm(struct http_server *server);
/* Cancels the read that token_cache_confirm() has started. Call it once the server is closing. */
void token_cache_cancel(struct http_server *server);
void token_cache_deinit(struct token_cache *cache);
/* Updates the cache if group 0 has applied changes. Returns false if group 0 cannot be read. */
bool token_cache_refresh(struct http_server *server);
/* Refreshes the cache, and returns whether callers can be authenticated with it. */
bool token_cache_is_ready(struct http_server *server);
/* Returns whether the request began before the tokens were confirmed. It may then have been judged
 * without the newest users and rights, even if its response comes later, as that of a login. */
bool exchange_precedes_confirmation(const struct exchange *exchange);

/* ---- token_index.c: the contents of the token cache ---- */

/* Returns a token without rights, with a copy of its row's value, which is not decoded yet. */
struct stored_token *stored_token_create(struct bytes name, struct bytes value);
/* These functions add a row that is not in the cache, and remove a row if it is there. The name
 * must be valid. Call token_cache_settle() after the last of them, before any lookup. */
void token_cache_add(struct token_cache *cache, enum access_kind kind, struct bytes name,
                     uint64_t revision, struct bytes value);
void token_cache_remove(struct token_cache *cache, enum access_kind kind, struct bytes name);
void token_cache_settle(struct token_cache *cache);
void token_cache_clear(struct token_cache *cache); /* removes all rows */
/* Returns the index of the first slot whose name is not below `name`, or the number of slots. */
uint32_t token_cache_seek(const struct token_cache *cache, struct bytes name);
/* These functions find a token by a secret text or by its name, and return NULL if there is none.
 * The result is borrowed until the next token_cache_refresh(), and may have expired. *out_earlier
 * is the earlier text that has matched, or NULL for the token's current text. */
struct stored_token *token_cache_find_text(const struct token_cache *cache, struct bytes text,
                                           const struct earlier_text **out_earlier);
struct stored_token *token_cache_find_name(const struct token_cache *cache, struct bytes name);
/* These functions find a role or a blocked name in the same way. */
const struct stored_role *token_cache_find_role(const struct token_cache *cache, struct bytes name);
const struct blocked_name *token_cache_find_blocked(const struct token_cache *cache,
                                                    struct bytes name);
/* Returns the token that belongs to certificates with this common name, or NULL. */
struct stored_token *token_cache_find_certificate(const struct token_cache *cache,
                                                  struct bytes name);
/* Returns the token with this name if it has a password and has not expired, otherwise NULL. */
struct stored_token *token_cache_find_user(const struct token_cache *cache, struct bytes name);
bool stored_token_has_expired(const struct stored_token *stored);
void stored_token_release(struct stored_token *stored); /* accepts NULL */

/* ---- access.c: callers and their rights ---- */

/* The credentials that a request presents. */
struct claim {
    struct http_remote *remote;
    struct tls *tls; /* NULL if the connection does not use TLS */
    uint32_t authorizations_count;
    struct bytes authorization; /* the value of one Authorization header, or of gRPC's `token` */
    bool is_scrape;             /* true for GET and HEAD of /metrics */
    bool is_password;           /* true if `authorization` is a password, whose login is audited */
    bool is_optional;           /* true if the request goes on after a refusal, as a login does */
};

bool request_is_grpc(const struct http_request *request); /* checks method and Content-Type */
struct claim claim_of(const struct http_request *request);

/* Returns whether the node admits requests without a token. */
bool http_is_open(const struct http_server *server);
/* Authenticates a caller, and records the use of its token. Returns the reason for refusing the
 * caller, or REFUSAL_NONE. On success *out_token is borrowed until the next call, and is NULL for
 * an anonymous caller on a node without authentication. */
enum refusal access_identify(struct http_server *server, const struct claim *claim,
                             struct stored_token **out_token);
/* Returns whether a connection may carry passwords and tickets. With --tls-client-ca, a session
 * needs a verified certificate that is not revoked. The token cache must be ready. */
bool access_allows_login(const struct http_server *server, struct tls *tls);
/* Returns whether a denial may be due to outdated tokens or rights, because the node had not
 * confirmed them with a leader when the request began. */
bool exchange_denial_is_provisional(const struct exchange *exchange, const struct failure *failure);
/* Counts a denial of access, and sends a /v1 error response that reveals nothing about the node. A
 * provisional denial gets 503. */
void respond_denial(struct exchange *exchange, enum refusal refusal);
/* Returns whether the authenticated caller has the admin right. An anonymous caller that was
 * admitted has all rights. */
bool exchange_is_admin(const struct exchange *exchange);
/* Returns whether the caller may read the key, and does not respond. */
bool exchange_may_read(const struct exchange *exchange, struct bytes key);
/* Returns whether the caller may write the key, and does not respond. */
bool exchange_may_write(const struct exchange *exchange, struct bytes key);
/* These functions return whether the caller has the rights. Otherwise they respond with 403. The
 * operations of the node assert that the request was authorized. They also note what is read, and
 * end with exchange_await_audit(), so a handler must have no effect before it calls them. */
bool exchange_authorize_key(struct exchange *exchange, enum right right); /* checks exchange->key */
bool exchange_authorize_range(struct exchange *exchange, enum right right,
                              const struct scan_range *range);
/* Checks the right to write exchange->key with this command and the request's condition. */
bool exchange_authorize_write(struct exchange *exchange, enum command_type type);
/* Checks the right to write the range, and selects the request for the audit log. */
bool exchange_authorize_deletion(struct exchange *exchange, const struct scan_range *range);
/* Checks only that the caller may use leases; the state machine checks who owns a lease. */
bool exchange_authorize_leases(struct exchange *exchange);
/* Checks the right to read leases. Every caller may read the TTL of a lease. */
bool exchange_authorize_lease_read(struct exchange *exchange, bool is_only_ttl);
bool exchange_authorize_txn(struct exchange *exchange, const struct txn *txn);
/* Returns whether the caller has the right to the range, and sends no response. */
bool exchange_allows_range(const struct exchange *exchange, enum right right,
                           const struct scan_range *range);
/* Authenticates the caller of a long-lived request again, and replaces exchange->caller by the
 * token with its current rights. Returns why the caller is refused, or REFUSAL_NONE. */
enum refusal exchange_identify_again(struct exchange *exchange);
/* Calls exchange_identify_again(). Returns why the caller may no longer read
 * the range (or use leases, if `range` is NULL), or REFUSAL_NONE. */
enum refusal exchange_check_again(struct exchange *exchange, const struct scan_range *range);
/* Returns the name of the caller's token, which is empty for an anonymous caller. */
struct bytes exchange_caller_name(const struct exchange *exchange);
/* Returns the author of the caller's writes, which may point into `space`. */
struct bytes exchange_author(const struct exchange *exchange, char space[AUTHOR_BYTES_MAX + 1]);
/* Returns the tenant (frame.h) of the caller's requests, which is 0 in an open cluster. */
uint16_t exchange_tenant(const struct exchange *exchange);
/* Returns the hash of an Idempotency-Key, which is different for each token. */
struct hash128 exchange_hash_idempotency_key(const struct exchange *exchange, struct bytes key);

/* ---- partners.c: tokens that share their leases ---- */

/* Returns whether the caller is an admin, the lease's owner, or a partner of the owner. */
bool exchange_may_use_lease(const struct exchange *exchange, const struct lease *lease);
/* Returns a new buf for command.partners, with which a write is repeated after KV_NOT_OWNER.
 * Returns NULL if the caller has no partners. */
struct buf *exchange_list_partners(const struct exchange *exchange);

/* ---- lease_check.c: the caller's right to the keys of a lease ---- */

/* Receives the result of a check, which is freed afterwards. err is TL_OK, TL_ERR_DENIED, or an
 * error of node_fetch(). `ids` has the command's leases in order, with 0 for those denied. */
typedef void (*lease_on_checked)(void *context, enum tl_err err, const uint64_t *ids);

/* Checks the leases that a command for exchange->group uses. Sets *out_check if on_checked will be
 * called in a later turn. Otherwise sets it to NULL; TL_OK then permits the command. */
enum tl_err lease_check_begin(struct exchange *exchange, const struct command *command,
                              lease_on_checked on_checked, void *context,
                              struct lease_check **out_check);
void lease_check_cancel(struct lease_check *check);
/* Lets the exchange wait for such a check. Responds with 403, or calls on_checked now or later. */
void exchange_check_leases(struct exchange *exchange, const struct command *command,
                           exchange_on_changed on_checked);

/* ---- logins.c: passwords, which are hashed on another thread ----
 *
 * A password has at most PASSWORD_BYTES_MAX bytes. It and the name are borrowed until the callback,
 * which is called in a later turn. After a failure the exchange gets an error response instead. */

/* Receives the hash of the password, which is borrowed until the callback returns. */
typedef void (*exchange_on_hashed)(struct exchange *exchange, const struct password_hash *hash);

/* Calls on_valid if the password is that of the named token. The name is not empty. */
void exchange_log_in(struct exchange *exchange, struct bytes name, struct bytes password,
                     exchange_on_hashed on_valid);
/* Audits a login with this name, and responds with the refusal. */
void respond_login_denial(struct exchange *exchange, struct bytes name, enum refusal refusal);
/* Hashes a new password for an authorized caller. */
void exchange_hash_password(struct exchange *exchange, struct bytes password,
                            exchange_on_hashed on_hashed);
/* Continues the waiting logins. Returns whether some are left for the next turn. */
bool logins_on_turn(struct http_server *server);
/* Returns the number of logins and new passwords that are waiting. */
uint32_t logins_count(const struct http_server *server);
/* Returns whether a hash is being computed. The server cannot be destroyed until it is done. */
bool logins_is_hashing(const struct http_server *server);

/* ---- audit.c: the audit log ---- */

/* Selects the request for the audit log, if the node has a secret file. A refused request is
 * selected only if the caller has a token, and within the limit of AUDIT_REFUSALS_MAX. */
void exchange_begin_audit(struct exchange *exchange, bool is_refused);
/* Selects the deletion of a range for the audit log. Only an allowed deletion of all keys is exempt
 * from the limit of AUDIT_REFUSALS_MAX. */
void exchange_audit_deletion(struct exchange *exchange, const struct scan_range *range,
                             bool is_refused);
/* Writes the audit log line if is_audited is set. `status` is 0 if the client has disconnected. */
void exchange_audit(struct exchange *exchange, int status);
/* Logs that a client certificate was refused, within the limit of AUDIT_REFUSALS_MAX. `name` is the
 * common name, or "" if the certificate is not verified. `reason` is static. */
void audit_certificate(struct http_server *server, const struct http_remote *remote,
                       const char *name, const char *reason);
/* Logs that a password, token or ticket was refused, within the limit of AUDIT_REFUSALS_MAX. The
 * name is logged only if a token has it, because a user may have typed a password in its place. */
void audit_credentials(struct http_server *server, const struct http_remote *remote,
                       struct bytes name, const char *reason);
/* Records the use of an accepted client certificate for the metrics. If the certificate is due for
 * renewal, logs that for up to AUDIT_REFUSALS_MAX connections in each RENEWAL_PERIOD_S. */
void audit_certificate_use(struct http_server *server, const struct claim *claim, const char *name);
/* Begins the line of an audited read with the fields that describe the caller and the request. */
void audit_begin_read_line(const struct exchange *exchange, struct strbuf *text);
/* Ends the intervals that are over, or all if the server is closing, and logs how many lines
 * they have suppressed. */
void audit_maybe_end_intervals(struct http_server *server);

/* ---- read_audit.c: --audit-reads ---- */

/* These functions note that the request may read the key or the range, if that is audited. The
 * checks of the right `read` call them. A handler calls them for a write whose result shows values,
 * before it checks the right `write`. */
void exchange_note_key(struct exchange *exchange, struct bytes key);
void exchange_note_range(struct exchange *exchange, const struct scan_range *range);
/* Returns true if no noted read remains to be logged. Otherwise the handler must return. The
 * exchange then gets an error response, or exchange->serve runs again once the lines are written,
 * and this function then returns true. The response must not have begun. */
[[nodiscard]] bool exchange_await_audit(struct exchange *exchange);
/* Notes a read of all keys, and calls exchange_await_audit(). */
[[nodiscard]] bool exchange_audit_all_keys(struct exchange *exchange);
/* Logs the reads of a request within a stream. Returns true if none is noted. Otherwise on_logged
 * is called in a later turn, and no read may be noted until then. */
[[nodiscard]] bool exchange_log_reads(struct exchange *exchange, exchange_on_logged on_logged);
/* Forgets the noted reads, and cancels the wait for their lines. */
void exchange_drop_reads(struct exchange *exchange);

void read_audit_init(struct http_server *server);
/* Continues the exchanges whose lines are written or overdue, and begins the next batch. */
void read_audit_on_turn(struct http_server *server);
/* Detaches the log's relay, after which read_audit.wake may be closed. */
void read_audit_stop(struct http_server *server);
/* Returns a hash of the audited prefixes that does not depend on their order. */
uint64_t read_audit_fingerprint(const struct http_server *server);

/* ---- exchange.c: lifetime, memory, waits and pauses ---- */

void exchange_init(struct exchange *exchange, struct http_server *server,
                   const struct http_protocol *protocol, h2o_mem_pool_t *pool,
                   const struct http_request *request);
void exchange_deinit(struct exchange *exchange);
/* Ends a wait for the node with a 429 response, because the connection is being closed. */
void exchange_cancel(struct exchange *exchange);
/* Ends a stream or an unlimited wait, because the connection is ending. Other requests continue. */
void exchange_on_client_gone(struct exchange *exchange);
/* Returns whether an Accept header names the media type. */
bool exchange_accepts(const struct exchange *exchange, const char *media_type);
/* Returns whether the request has the header `name`, given in lower case, with the value true. */
bool exchange_has_flag(const struct exchange *exchange, const char *name);
/* Returns whether an If-None-Match header matches the ETag with this number. */
bool exchange_has_etag(const struct exchange *exchange, uint64_t tag);
/* Returns whether the request comes from a browser that opens a page. */
bool exchange_is_from_browser(const struct exchange *exchange);

/* Returns uninitialized memory that lives as long as the exchange. */
static inline void *exchange_alloc(const struct exchange *exchange, size_t bytes)
{
    return h2o_mem_alloc_pool(exchange->pool, bytes);
}
/* Allocates and returns exchange->handler_state, which is uninitialized. */
static inline void *exchange_create_state(struct exchange *exchange, size_t bytes)
{
    return exchange->handler_state = exchange_alloc(exchange, bytes);
}
/* Returns the memory that the exchange holds for its client, besides the request itself. */
size_t exchange_held_bytes(const struct exchange *exchange);
/* Returns whether --client-memory allows the exchange this much more memory. If it does not, the
 * caller responds with TL_ERR_FULL. */
bool exchange_reserve(const struct exchange *exchange, size_t bytes);
/* Returns whether --client-memory allows a block that is counted with old_bytes to grow to
 * `bytes`. */
bool exchange_reserve_growth(const struct exchange *exchange, size_t old_bytes, size_t bytes);
/* Reserves memory for output that can wait, and leaves a part of the limit to other requests. */
bool exchange_reserve_sparing(const struct exchange *exchange, size_t bytes);
/* Reserves memory as exchange_reserve() does, and counts it as decoded copies of the body. */
bool exchange_reserve_decoded(struct exchange *exchange, size_t bytes);
/* Takes a reference to the buffer, which may be NULL, and keeps it until the response begins or the
 * next buffer is kept. The caller has reserved the buffer's memory. */
void exchange_keep(struct exchange *exchange, struct buf *buf);

/* Returns whether some of HTTP_TURN_BYTES is left in this turn. */
bool http_turn_has_budget(const struct http_server *server);
/* Charges bytes to the budget of this turn. */
void exchange_use_turn(struct exchange *exchange, size_t bytes);
/* Calls on_resume in a later turn, so that long work does not block the loop. Exchanges go first if
 * they have used at most HTTP_SMALL_BYTES or are scrapes, and no pipelined request follows them. */
void exchange_pause(struct exchange *exchange, exchange_on_resume on_resume);
/* Continues a paused or sleeping exchange at once, which may free the exchange. */
void exchange_resume(struct exchange *exchange);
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
bool exchanges_are_paused(struct http_server *server);

/* These functions start and end operations of the node. Handlers use them only for
 * EXCHANGE_HANDLING. The first call of exchange_deadline() starts the request's timeout. */
uint64_t exchange_deadline(struct exchange *exchange);
void exchange_wait_begin(struct exchange *exchange, enum exchange_waiting waiting);
void exchange_wait_end(struct exchange *exchange);
void fetching_cancel(struct fetching *fetching, struct node *node);

/* ---- respond.c: the response; each exchange has exactly one ---- */

/* Adds a header. The name is static, and the value is in the pool or static. */
void respond_field(struct exchange *exchange, struct bytes name, struct bytes value);
/* This function is inline so that the compiler can compute the length of a literal. */
static inline void respond_header(struct exchange *exchange, const char *name, struct bytes value)
{
    respond_field(exchange, bytes_of(name), value);
}
void respond_number(struct exchange *exchange, const char *name, uint64_t value);
void respond_etag(struct exchange *exchange, uint64_t revision);
/* Adds the headers of every response to a write. result is NULL if the write has failed. */
void respond_write_headers(struct exchange *exchange, const struct kv_result *result);
/* Adds Trilith-Outcome, and Retry-After if the client should retry. This is for APIs that have
 * their own error bodies. */
void respond_outcome(struct exchange *exchange, const struct failure *failure);
/* Adds the Allow header to a 405 response of an API that has its own error bodies. */
void respond_allow(struct exchange *exchange, const char *methods);
/* Makes a browser sandbox a response that contains bytes supplied by a client. Otherwise a stored
 * script could act with the rights of the dashboard, which has the same origin. Pages of other
 * origins cannot embed the response either. */
void respond_sandbox(struct exchange *exchange);

/* Returns a text for a response that may be large. The text reserves memory before it grows beyond
 * HTTP_SMALL_BYTES. If that is refused, the text frees its memory and sets is_refused. */
struct text respond_make_text(struct exchange *exchange, size_t expected_bytes);
/* Copies bytes that are borrowed from a view into the pool. */
struct bytes respond_copy(struct exchange *exchange, struct bytes bytes);

/* Counts an error in server->traffic if the status shows a failure or overload of the node, unless
 * the exchange is in the background. */
void respond_count_error(struct exchange *exchange, int status);
/* Sends the status and the headers. Only respond.c and stream.c call this function. */
void respond_begin(struct exchange *exchange, int status, size_t content_length);
/* Sends the response. `body` is in the pool or static. For HEAD only its length is sent. */
void respond(struct exchange *exchange, int status, struct bytes content_type, struct bytes body);
/* Like respond(), for a body in one or more parts, none of which is empty. */
void respond_parts(struct exchange *exchange, int status, const char *content_type,
                   const struct bytes *parts, uint32_t parts_count);
/* Begins a response with the status 200, whose body is produced as the client reads it. Unlike a
 * stream, it is finite, and continues while the connection is ending. next_piece is called now and
 * after each piece but the last. It calls respond_piece() once, and may wait before that. */
void respond_in_pieces(struct exchange *exchange, const char *content_type,
                       exchange_on_resume next_piece);
/* Sends at most HTTP_PIECE_BYTES, which stay valid until next_piece is called. */
void respond_piece(struct exchange *exchange, struct bytes piece, bool is_last);
/* Responds with the text, or with 429 if its memory was refused. */
void respond_built(struct exchange *exchange, int status, const char *content_type,
                   const struct text *text);
/* Calls respond_built() with the type application/json. For /v1 it first ends the text with a
 * newline, so that the prompt of a shell begins on its own line. */
void respond_json(struct exchange *exchange, int status, struct text *text);
void respond_text(struct exchange *exchange, int status, const char *body);
void respond_empty(struct exchange *exchange, int status);
/* The protocol calls this function when it can accept the next piece of the body. */
void respond_on_sent(struct exchange *exchange);

/* Adds the JSON of an error. `more` is empty, or contains further members. */
void failure_add(struct text *text, const struct failure *failure, struct bytes more);
/* Returns failure_of_outcome() of a result, with the message of a read-only cluster. */
const struct failure *failure_of_result(struct exchange *exchange, const struct kv_result *result);
/* Responds with the JSON of an error, and with Retry-After if the client should try again. */
void respond_failure(struct exchange *exchange, const struct failure *failure);
/* Like respond_failure(), with the additional member `name`. */
void respond_failure_with(struct exchange *exchange, const struct failure *failure,
                          const char *name, uint64_t value);
void respond_refusal(struct exchange *exchange, enum refusal refusal);
void respond_method(struct exchange *exchange, const char *allow);
/* Responds with 412 and the current revision, which is 0 if the key is absent. */
void respond_condition_failed(struct exchange *exchange, uint64_t revision);
/* Responds that the transaction has failed because of one operation. */
void respond_operation_failed(struct exchange *exchange, const struct failure *failure,
                              const char *branch, uint64_t position);

/* Sets the revision and the causal token that the response reports. */
static inline void exchange_set_position(struct exchange *exchange, uint64_t revision,
                                         uint64_t time_us)
{
    exchange->has_position = true;
    exchange->revision = revision;
    exchange->causal_token_us = time_us;
}
/* Returns whether `err` is TL_OK, and otherwise responds with its failure. */
static inline bool exchange_expect_ok(struct exchange *exchange, enum tl_err err)
{
    if (err != TL_OK) respond_failure(exchange, failure_of_err(err));
    return err == TL_OK;
}

/* Returns whether the method is POST, and otherwise responds with 405. */
static inline bool exchange_expect_post(struct exchange *exchange)
{
    if (exchange->method == METHOD_POST) return true;
    respond_method(exchange, "POST");
    return false;
}

/* ---- stream.c ---- */

/* Begins a response with the status 200. `stream` is in the pool. The caller sends the first piece
 * at once. */
void stream_begin(struct exchange *exchange, struct stream *stream, const char *content_type);
/* Returns whether a piece is being sent, or stream->on_sent is about to be called. */
bool stream_is_busy(const struct exchange *exchange);
/* Sends a copy of the piece. The stream must not be busy, and the caller has reserved the
 * memory. */
void stream_send(struct exchange *exchange, struct bytes piece, bool is_last);
/* Returns true if the stream has to wait for this much memory; on_sent is called when it should
 * ask again. With 0 bytes, only returns whether the stream waits. Returns false after
 * HTTP_MEMORY_WAIT_S in any case, so the caller must still reserve what it allocates. */
bool stream_await_memory(struct exchange *exchange, size_t bytes);
/* Continues the waiting streams for which there is memory. Returns whether others still wait. */
bool streams_wake_starved(struct http_server *server);
/* Moves the stream's next tick to less than a tenth of a second from now. */
void stream_tick_soon(struct exchange *exchange);
/* Makes the ticks of all streams due, so that their handlers notice that the server is closing. */
void streams_tick_now(struct http_server *server);
/* Calls on_tick of the streams that are due. Returns whether some are left for the next turn. */
bool streams_tick(struct http_server *server);
/* These functions are called by the protocol and by the files of this folder. */
void stream_on_sent(struct exchange *exchange);
void stream_on_input(struct exchange *exchange); /* accepts an exchange without a stream */
void stream_on_client_gone(struct exchange *exchange);
void stream_deinit(struct exchange *exchange);

/* ---- request.c: the query, the key and the headers ----
 *
 * A function that returns a failure returns NULL for a valid request. A function that returns bool
 * responds to an invalid request itself, and then returns false. */

/* Parses the query string into `params`, which lists the accepted names and may be empty. */
const struct failure *exchange_parse_query(struct exchange *exchange, struct query_param *params,
                                           size_t params_count);
bool exchange_expect_query(struct exchange *exchange, struct query_param *params,
                           size_t params_count);
/* Returns an error that says "the query parameter NAME must be EXPECTED". */
const struct failure *exchange_wrong_param(struct exchange *exchange, const char *name,
                                           const char *expected);
/* Checks that the method is GET or HEAD, and parses the query into `params`. */
bool exchange_expect_get(struct exchange *exchange, struct query_param *params,
                         size_t params_count);
/* Parses a query that may contain only the flag dry_run, and notes a dry run for the audit log. */
bool exchange_parse_dry_run(struct exchange *exchange, bool *out_is_dry_run);
/* Parses a parameter that is absent, 0 or 1. Otherwise responds with an error and returns false. */
bool exchange_parse_flag(struct exchange *exchange, const struct query_param *param,
                         bool *out_flag);
/* Parses a parameter that is absent, which leaves *value unchanged, or a number in [min, max].
 * Otherwise responds that the parameter must be `expected`, and returns false. */
bool exchange_parse_number(struct exchange *exchange, const struct query_param *param, uint64_t min,
                           uint64_t max, const char *expected, uint64_t *value);
/* Returns the failure for a key or bound that is too long, or NULL. */
const struct failure *http_check_key_bytes(size_t key_bytes);
/* Decodes and checks the key that follows `prefix` in the path. */
const struct failure *exchange_parse_key(struct exchange *exchange, const char *prefix);
/* Parses a key like exchange_parse_key(), but of at most SHORT_KEY_BYTES_MAX bytes. */
const struct failure *exchange_parse_short_key(struct exchange *exchange, const char *prefix);
/* Fills exchange->options from the headers, and from the query parameter, which may be NULL. */
const struct failure *exchange_parse_options(struct exchange *exchange,
                                             const struct query_param *consistency);
/* Drops the causal token in a sharded cluster, where such tokens have no meaning. */
void exchange_drop_causal_token(struct exchange *exchange);
/* Records that the authorized request uses only keys of this group. If the group is a tablet, the
 * request counts toward the tablet's request rates, and the response names the tablet's leader if
 * that is another node. Without shards, /v1/kv and /v1/txn name the data group's leader. */
void exchange_set_tablet(struct exchange *exchange, raft_group group, bool is_write);

/* ---- write.c, read.c, control.c: operations of the node ----
 *
 * Each function calls its callback exactly once, before it returns or in a later turn.
 * exchange_write() and exchange_read() first check the caller's right to the key; if that is
 * missing, they respond with 403 and do not call the callback. So does a write whose lease
 * exchange_check_leases() denies. These two, exchange_read_chunk() and exchange_query_log() do not
 * call it either if exchange_await_audit() returns false. */

/* Starts a write. Fills in the command's key, condition, idempotency key, causal token and limits.
 * A transaction must have the key and the condition in its body, and use no other key. */
void exchange_write(struct exchange *exchange, struct command *command,
                    exchange_on_written on_written);
/* Starts an authorized write in `group`, for a command that does not use exchange->key. */
void exchange_write_in(struct exchange *exchange, raft_group group, struct command *command,
                       exchange_on_written on_written);

/* Starts an administrative write in any group. The write must be idempotent, because the node may
 * repeat it. */
void exchange_write_group(struct exchange *exchange, raft_group group, struct command *command,
                          exchange_on_written on_written);
/* Like exchange_write_group(), for a write that the node must not repeat. */
void exchange_write_group_once(struct exchange *exchange, raft_group group, struct command *command,
                               exchange_on_written on_written);
/* Requests a checkpoint of a sharded cluster (node_checkpoint()), and calls on_written now or
 * later. */
void exchange_checkpoint(struct exchange *exchange, uint64_t id, exchange_on_written on_written);
/* Responds with the reason why exchange_checkpoint() has delivered no checkpoint. */
void respond_checkpoint_failure(struct exchange *exchange, enum tl_err err);

/* Reports that the view of exchange->group could not be read, and returns TL_ERR_DAMAGED. */
enum tl_err exchange_view_failed(struct exchange *exchange, enum tl_err err,
                                 const struct tl_fault *fault);
/* Returns whether exchange->group has to be read with exchange_fetch(), because this node has no
 * replica that serves it. */
bool exchange_is_elsewhere(const struct exchange *exchange);
/* Reads the exchange's key with its consistency, from another node if the group has no replica on
 * this node. */
void exchange_read(struct exchange *exchange, exchange_on_row on_row);
/* Makes the exchange's next views wait for a prefetch of what `describe` adds, while the page cache
 * is cold. is_scan must be true if `describe` may add a range. */
void exchange_set_prefetch(struct exchange *exchange, exchange_describe_view describe,
                           bool is_scan);
/* Calls on_view with a view in which any key of exchange->group can be read. The node must have a
 * replica of the group, or no cluster yet. */
void exchange_view(struct exchange *exchange, exchange_on_view on_view);
/* Arranges for on_view to be called again in a later turn, with a view that is at least as recent.
 * Call it from on_view. */
void exchange_pause_view(struct exchange *exchange);
/* Starts 1 to TABLETS_COUNT fetches from data groups. on_fetched is called for each of them. The
 * keys are borrowed until then. The fetches read at exchange->options.at. */
void exchange_fetch(struct exchange *exchange, const struct fetch *fetches, uint32_t fetches_count,
                    exchange_on_fetched on_fetched);
/* Cancels the fetches that have not ended yet. May be called from on_fetched. */
void exchange_cancel_fetches(struct exchange *exchange);
struct fetch fetch_of_range(enum fetch_kind kind, raft_group group, const struct scan_range *range);
/* Counts the keys of a range in the tablets that `groups` selects; bit n stands for group n. The
 * range is borrowed until on_counted. */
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
