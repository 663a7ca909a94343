/* http_internal.h - shared declarations of the HTTP front end.
 *
 * Role:       The server, the exchange (one request and its answer), and the steps of every family:
 *             parse the key, parse the options, write or read, respond.
 * Thread:     the loop thread.
 *
 * An exchange is a shared chunk in the h2o pool of its request. So it is freed together with the
 * request: after the answer was sent, or when the client has disconnected or the connection is
 * closed. An operation of the node that it still waits for is canceled at that moment, so that the
 * node never calls back into a freed exchange.
 */

#ifndef TL_HTTP_INTERNAL_H
#define TL_HTTP_INTERNAL_H

#include <uv.h>
#include <h2o.h>

#include "chunks.h"
#include "failure.h"
#include "head.h"
#include "json.h"
#include "parse.h"
#include "text.h"
#include "trilith/faults.h"
#include "trilith/http_server.h"
#include "trilith/listener.h"
#include "trilith/scan.h"
#include "trilith/txn.h"
#include "trilith/view.h"

#define HTTP_SERVER_MAGIC 0x74746803u
#define EXCHANGE_MAGIC 0x68637865u
#define CONNECTION_MAGIC 0x6e6e6f63u

#define HTTP_IDLE_TIMEOUT_MS 75000u
#define HTTP_TCP_KEEPALIVE_S 60u
#define HTTP_LISTEN_BACKLOG 1024
#define HTTP_KEPT_BUFFERS_MAX 128u /* of 8 KiB each, for the next requests */
/* A request that takes no more than this, and its answer, are not counted against held_bytes_max:
 * what h2o reads at first, and as much again. */
#define HTTP_SMALL_BYTES (16u * 1024u)
/* Status documents and metrics may exceed held_bytes_max by this much, so that operators can see
 * a node whose memory for clients is used up. */
#define HTTP_MONITORING_BYTES (4u * 1024u * 1024u)
/* A client that is waited for any longer is slow: its request ends where there is no room. */
#define HTTP_PATIENCE_MS 2000u
/* The bytes of answers that one turn of the loop creates or writes to sockets. They take a few
 * tenths of a millisecond. */
#define HTTP_TURN_BYTES (128u * 1024u)
/* What an answer counts, beside its body, whose client has sent the next request already: there may
 * be hundreds of them in a turn, with no pause in which others are served. */
#define HTTP_AHEAD_BYTES 2048u
#define HTTP_PIECE_BYTES (64u * 1024u) /* large answers are sent in pieces of this size */
#define HTTP_UNSENT_BYTES (2u * HTTP_PIECE_BYTES) /* what the kernel takes before it is sent */
#define FAULTS_PREFIX "/v1/faults/"
#define DEBUG_PREFIX "/v1/debug/"
#define UI_PREFIX "/ui/"
/* Extra space for a body: a value may have JSON escapes, and a client with a slightly too large
 * value should get an answer, not a closed connection. */
#define HTTP_BODY_OVERHEAD_BYTES (64u * 1024u)
/* The limit of /kvs, independent of --max-value-size. In a form each byte may be escaped. */
#define KVS_VALUE_BYTES_MAX (1536u * 1024u)
#define KVS_BODY_BYTES_MAX (3u * KVS_VALUE_BYTES_MAX + HTTP_BODY_OVERHEAD_BYTES)

enum http_family {
    FAMILY_KV,
    FAMILY_SCAN,
    FAMILY_TXN,
    FAMILY_KEYS,
    FAMILY_KEY_VALUE_STORE,
    FAMILY_KVS,
    FAMILY_STATUS,
    FAMILY_CLUSTER,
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

#define STATUS_MIN 200
#define STATUSES_COUNT 400u /* 200 ... 599 */

struct http_counters {
    uint64_t requests[FAMILIES_COUNT][METHODS_COUNT][STATUSES_COUNT]; /* answered */
    uint64_t connections_accepted_count;
    uint64_t accept_failures_count;
    uint64_t connections_refused_count; /* over connections_max */
    uint64_t given_up_count;            /* ended to make room, or over what was arriving */
    uint64_t unreadable_count;          /* requests that the HTTP/1 parser has refused */
    uint64_t requestless_count;         /* connections that ended without a request */
    uint64_t abandoned_count;           /* the client disconnected before the answer */
    uint64_t scan_rows_count;           /* rows in answers */
    uint64_t scan_pages_cut_count;      /* pages that ended early because their time was up */
    uint64_t scan_slices_count;         /* turns of counts that were not the last one */
};

/* An accepted connection. h2o owns it. When h2o closes it, it is removed from the server's list. */
struct connection {
    uint32_t magic;
    uv_tcp_t tcp;
    struct http_server *server; /* outlives it */
    h2o_linklist_t link;        /* in server->connections */
    h2o_linklist_t holding;     /* linked while held_bytes > 0 */
    size_t held_bytes;          /* its part of server->held_bytes */
    uint64_t waiting_since_ms;  /* for the client, if it is the client that is waited for */
    struct exchange *exchange;  /* of the present request; NULL: none has arrived */
    h2o_socket_t *socket;       /* h2o's, from h2o_socket_read_start() to on_socket_closed() */
    size_t answered_bytes;      /* sent up to the last answer to a request */
    uv_write_t rest;            /* of an answer that the kernel did not accept at once */
    h2o_linklist_t written;     /* linked until h2o knows that its bytes were sent, or were not */
    const char *write_error;    /* of these bytes; NULL: they were sent */
    /* Of the request that arrives, or is at work. */
    struct head head;
    struct chunks chunks;          /* of its body */
    const struct failure *failure; /* why it is refused; NULL: nothing is wrong yet */
    bool has_had_request;
    bool has_read;                       /* since the last request began */
    bool is_given_up;                    /* its descriptor is shut down, or h2o has closed it */
    int refused_fd;                      /* see refuse_the_rest(); -1: none */
    h2o_timeout_entry_t refusal_timeout; /* linked while `tcp` discards what arrives */
};

struct http_server {
    uint32_t magic;
    /* Constant after open. */
    struct http_server_options options;
    uv_loop_t *loop;   /* owned by the caller, outlives the server */
    struct pump *pump; /* owned by the caller, valid until on_closed */
    struct node *node; /* owned by the pump */
    h2o_globalconf_t config;
    h2o_context_t context;
    h2o_accept_ctx_t accept;
    uint16_t port;
    char listening[LISTEN_TEXT_BYTES]; /* where, for the log */
    size_t body_bytes_max;             /* of all families but /kvs */
    uint64_t opened_ns;
    /* Owned by the loop thread. */
    uint32_t listeners_count; /* open */
    uv_tcp_t listeners[LISTEN_SOCKETS_MAX];
    uv_timer_t close_timer; /* runs after http_server_close(), and ends the remaining connections */
    h2o_linklist_t connections; /* the one first whose last request is the longest ago */
    uint32_t connections_count;
    h2o_linklist_t holding; /* the one first that has waited for its client for longest */
    size_t held_bytes;      /* for clients: bodies that arrive, answers that wait; no small ones */
    uint32_t exchanges_waiting_count;
    struct view_reader *readers[NODE_GROUPS_MAX]; /* by group; created by the first read */
    bool has_mode; /* the node has a cluster, and is_sharded is valid */
    bool is_sharded;
    uv_prepare_t turn_watch;     /* before each poll: continues paused exchanges */
    uv_idle_t busy;              /* active: the loop does not sleep before its next turn */
    size_t turn_bytes;           /* used in this turn, of HTTP_TURN_BYTES */
    h2o_linklist_t paused_small; /* exchanges that go first, see exchange_pause(); in order */
    h2o_linklist_t paused_large; /* the other paused exchanges */
    h2o_linklist_t written;      /* connections, in the order of their answers */
    h2o_linklist_t awaiting;     /* exchanges that wait for the cluster to form, oldest first */
    uv_timer_t awaiting_timer;   /* wakes the loop at the deadline of the oldest one */
    uint32_t closing_count;      /* the timers and watchers that libuv has not closed yet */
    struct http_counters counters;
    enum { SERVER_OPEN, SERVER_CLOSING, SERVER_CLOSED } state;
    void (*on_closed)(void *context);
    void *on_closed_context;
};

/* The options of a request in its query and headers. */
struct request_options {
    enum node_consistency consistency;
    bool has_consistency;
    bool has_token;
    uint64_t token_us;
    enum command_condition condition;
    uint64_t condition_revision;
    bool has_idempotency_key;
    struct hash128 idempotency_key;
    struct bytes content_type; /* of the body; empty when none was sent */
    bool has_content_type;
};

struct exchange;
struct fetching;

#define GROUP_NONE 0u /* group 0 has no keys of clients */

/* A row as a reader sees it, borrowed until on_row returns. */
struct row_view {
    struct row_header header;
    struct bytes content_type;
    struct bytes value;
};
/* err: TL_OK with a row, TL_ERR_NOT_FOUND, or an error of node_read(). */
typedef void (*exchange_on_row)(struct exchange *exchange, enum tl_err err,
                                const struct row_view *row);
/* Gets a view of the exchange's group with the requested consistency, pinned until on_view returns;
 * NULL unless err is TL_OK. */
typedef void (*exchange_on_view)(struct exchange *exchange, enum tl_err err,
                                 struct view_reader *reader);
/* result is set with TL_OK only. */
typedef void (*exchange_on_written)(struct exchange *exchange, enum tl_err err,
                                    const struct kv_result *result);

/* Called when the fetch at `at` has ended. After the last one exchange->waiting is EXCHANGE_IDLE.
 * An error ends all fetches, and is passed only once. result is borrowed, and set with TL_OK only.
 */
typedef void (*exchange_on_fetched)(struct exchange *exchange, enum tl_err err, uint32_t at,
                                    const struct fetch_result *result);
typedef void (*exchange_on_counted)(struct exchange *exchange, enum tl_err err, uint64_t count);

typedef void (*exchange_on_resume)(struct exchange *exchange);

typedef void (*exchange_on_changed)(struct exchange *exchange, enum tl_err err);

typedef void (*exchange_on_log)(struct exchange *exchange, enum tl_err err,
                                const struct node_log_query *query);

enum exchange_waiting {
    EXCHANGE_IDLE,
    EXCHANGE_WRITING,
    EXCHANGE_READING,
    EXCHANGE_FETCHING,
    EXCHANGE_CHANGING,
    EXCHANGE_TRANSFERRING,
    EXCHANGE_LOG,
    EXCHANGE_AWAITING_CLUSTER,
    EXCHANGE_PAUSED
};

struct exchange {
    uint32_t magic;
    enum http_family family;
    enum http_method method;
    struct http_server *server; /* outlives it */
    h2o_req_t *req;             /* owns this memory through its pool */
    struct connection *connection;
    size_t decoded_bytes;  /* reserved for decoded copies of the body */
    size_t response_bytes; /* reserved for the body of the response */
    struct bytes path;     /* raw, without the query; borrowed from req */
    struct bytes query;    /* raw; borrowed from req */
    struct bytes key;      /* decoded, in req's pool */
    raft_group group;      /* the group of its key; GROUP_NONE: no group, or several */
    struct request_options options;
    /* Set by a family before it parses the options, or starts an operation. */
    bool ignores_content_headers; /* Content-Type and Content-Encoding have no effect */
    bool is_patient;              /* waits for a quorum up to the request's deadline */
    bool is_causal;               /* of those families: goes on without a quorum, if the node may */
    uint64_t seen_time_us;        /* of them: the time that the client sent; 0: none */
    bool is_answered;
    /* For the answer's headers. */
    bool has_position; /* revision and token belong to a result, and are not the present ones */
    uint64_t revision;
    uint64_t token_us;
    raft_index applied;     /* applied index of the last view */
    bool is_tentative;      /* what is written or read is on this node alone, as yet */
    bool is_without_quorum; /* a read was served so */
    uint64_t retry_after_s; /* value of Retry-After if it is known; 0: the default */
    /* The operation that it waits for, and its state. */
    enum exchange_waiting waiting;
    enum command_type command_type; /* of the write */
    const struct txn *txn;          /* the transaction, if the write is one; in req's pool */
    struct txn_answer *txn_answer;  /* of large results, in req's pool */
    struct scan *scan;              /* in req's pool */
    struct kvs_value *kvs_value;    /* likewise */
    uint64_t deadline_ns;           /* of all its operations; 0: none was started */
    uint64_t fetched_count;         /* number of keys in the tablets that have answered */
    exchange_on_resume on_resume;   /* while it is paused, or awaits the cluster */
    struct buf *kept;               /* owned; NULL: nothing */
    h2o_generator_t generator;      /* of a body that is sent in pieces */
    struct bytes unsent;            /* of it; in req's pool or static */
    size_t used_bytes;              /* of HTTP_TURN_BYTES, in all turns */
    h2o_linklist_t paused;          /* linked in these two states */
    union {
        struct node_write write;
        struct node_read read;
        /* Allocated in the request's pool, because they are too large for every exchange. */
        struct node_change *change;
        struct node_leader_transfer *transfer;
        struct node_log_query *log;
        struct fetching *fetching;
    };
    exchange_on_written on_written;
    exchange_on_view on_view;
    exchange_on_row on_row;
    exchange_on_changed on_changed; /* of a change or a transfer */
    exchange_on_log on_log;
    exchange_on_fetched on_fetched;
    exchange_on_counted on_counted;
};

/* ---- server.c ---- */
uint64_t http_now_ns(void); /* the node's clock */
/* Returns a reader of the group; NULL: this node has no replica of it. */
struct view_reader *http_server_reader(struct http_server *server, raft_group group);
/* Destroys the readers of groups whose replica is being removed from this node. */
void http_server_forget_readers(struct http_server *server);
/* Whether the node has formed or joined a cluster. */
bool http_has_cluster(struct http_server *server);
/* Whether the keys are in tablets. False before the node has a cluster. */
bool http_is_sharded(struct http_server *server);
/* Called when a read has found damaged storage: prints the fault and ends the process with exit
 * code 4. */
_Noreturn void http_storage_failed(const struct tl_fault *fault);

/* Lets the loop turn again at once, even if nothing arrives. */
void http_server_stay_awake(struct http_server *server);
void http_shut_down(const uv_tcp_t *tcp, int how);
void http_server_maybe_closed(struct http_server *server); /* a connection or a listener has */

/* ---- connection.c ---- */
void http_connection_accept(struct http_server *server, uv_stream_t *listener);
struct connection *http_connection_of_tcp(void *tcp); /* a uv_tcp_t, as any kind of handle */
struct connection *http_connection_of_request(const h2o_req_t *req);
/* h2o's logger: the request's answer has been sent, or its connection ends. */
void http_connection_on_request_over(h2o_logger_t *logger, h2o_req_t *req);
/* The socket's buffer holds the request as far as it has arrived. Its last `new_bytes` are checked
 * here, before h2o sees them, because h2o decodes chunks in place. */
void http_connection_take_input(struct connection *connection, size_t new_bytes);
/* Gives up a connection whose request is wrong or too large, when h2o waits for more of it. */
void http_connection_judge_input(struct connection *connection);
/* Brings held_bytes up to date, after any change of what it is made of. */
void http_connection_count(struct connection *connection);
/* From now on it is the client that is waited for. */
void http_connection_wait(struct connection *connection);
/* At the start of a request: why it cannot be read in one way only; NULL: it can. */
const struct failure *http_connection_check(const struct connection *connection);
/* At the start of a request: whether the client has gone, so that no answer will reach it. */
bool http_connection_is_lost(struct connection *connection);
/* Ends it; `failure` is the answer to a request that has not arrived as a whole. */
void http_connection_give_up(struct connection *connection, const struct failure *failure);
/* Whether so much more may be held for clients; requests of slow ones end for that. False: answer
 * with TL_ERR_FULL. */
bool http_make_room(struct http_server *server, size_t bytes);
/* The same for a block of the exchange that is counted with `old_bytes` and is to have `bytes`. */
bool http_make_room_to_grow(const struct exchange *exchange, size_t old_bytes, size_t bytes);

/* ---- socket.c ---- */
/* Fails if libh2o does not call the functions of socket.c that replace its own. */
enum tl_err http_socket_try(struct http_server *server, struct tl_fault *out_fault);
/* Calls h2o for each socket to which everything was written since the last call. */
void http_socket_end_writes(struct http_server *server);

/* ---- describe.c: the node's status as JSON ---- */
struct json_t;
/* Returns the address of a member; NULL for other ids and RAFT_ID_NONE. */
const char *describe_address(const struct http_server *server, raft_id id);
/* Fills the view: the addresses of the members that are up, in the order in which they were added.
 * A node without a cluster has only its own address. The texts are borrowed from `status` and
 * `server`. Returns their number. */
uint32_t describe_view(const struct http_server *server, const struct node_status *status,
                       const char *out_addresses[RAFT_MEMBERS_MAX]);
/* Gets the status of a group. False, and all zeros: this node has no replica of it. */
bool describe_group(const struct http_server *server, const struct node_status *node,
                    raft_group group, struct node_group_status *out_status);
/* Returns the first group with clients' keys and a replica on this node; NODE_DATA_GROUP without
 * shards. */
raft_group describe_data_group(const struct node_status *node);
const char *describe_role(enum raft_role role);
const char *describe_op(enum command_type type);
const char *describe_member_role(enum member_role role);
/* Adds the snapshots that this node is sending or receiving, as array `transfers`. */
void describe_transfers(const struct http_server *server, struct json_t *root);
const char *describe_stage(enum node_stage stage);
/* Adds the addresses of the nodes whose links are broken by fault injection, as array `name`. */
void describe_broken_links(const struct http_server *server, struct json_t *root, const char *name);
/* Adds the numbers of waiting requests and log batches, as object `name`. */
void describe_queues(const struct http_server *server, const struct node_status *node,
                     struct json_t *root, const char *name);
/* The writes that this node keeps until it can send them, and what became of others, as object
 * `tentative`. */
void json_put_tentative(struct json_t *root, const struct http_server *server,
                        const struct node_status *node);
/* Returns "ok", or the error code with which a leader in this state refuses writes of new data. */
const char *describe_room(enum tl_err lack);
const char *describe_digests(enum node_digests digests);
/* Adds the results of comparing a group's digests: digests, differs_at, differing. */
void json_put_digests(struct json_t *group, const struct http_server *server,
                      const struct node_group_status *status);
void json_put_u64(struct json_t *object, const char *name, uint64_t value);
void json_put_i64(struct json_t *object, const char *name, int64_t value);
void json_put_bool(struct json_t *object, const char *name, bool value);
void json_put_string(struct json_t *object, const char *name, const char *value); /* NULL: null */
void json_put_shard(struct json_t *object, uint32_t shard); /* as `shard`; 0: null */
/* Adds a set of groups, in which bit n is group n, as an array of their numbers. */
void json_put_groups(struct json_t *object, const char *name, uint64_t groups);
void json_put_hash(struct json_t *object, const char *name, struct hash128 value);
void json_put_store_id(struct json_t *object, const char *name, const struct store_id *id);
/* Returns the object named `name`, which is created if it does not exist; borrowed from `object`.
 */
struct json_t *json_put_object(struct json_t *object, const char *name);
struct json_t *json_put_array(struct json_t *object, const char *name);
struct json_t *json_add_object(struct json_t *array);
/* Adds the addresses of these members; null for other ids. */
void json_put_addresses(struct json_t *object, const char *name, const struct http_server *server,
                        const raft_id *ids, uint32_t ids_count);
/* Answers with a JSON document; takes `json`. */
void respond_document(struct exchange *exchange, int status, struct json_t *json);

/* ---- router.c ---- */
/* h2o's handlers of every request, in this order. */
int router_check_head(h2o_handler_t *handler, h2o_req_t *req);
int router_on_request(h2o_handler_t *handler, h2o_req_t *req);
/* Of the body of a request; `received` is its beginning. */
size_t router_body_bytes_max(const struct http_server *server, struct bytes received);
struct router_handler {
    h2o_handler_t super;
    struct http_server *server;
};

/* ---- exchange.c: the steps ---- */
struct exchange *exchange_create(struct http_server *server, h2o_req_t *req);
/* Fills params (may be none) from the query. */
const struct failure *exchange_parse_query(struct exchange *exchange, struct query_param *params,
                                           size_t params_count);
/* The refusal of a query parameter: it says which. */
const struct failure *exchange_wrong_param(struct exchange *exchange, struct bytes name);
/* Like exchange_parse_query(), but also answers in case of an error. False: the request was
 * refused. */
bool exchange_take_query(struct exchange *exchange, struct query_param *params,
                         size_t params_count);
/* For resources that can only be read: accepts GET or HEAD with these parameters. False: the
 * request was refused. */
bool exchange_take_get(struct exchange *exchange, struct query_param *params, size_t params_count);
/* Decodes and checks the key after `prefix`. */
const struct failure *exchange_take_key(struct exchange *exchange, const char *prefix);
/* Fills options from the headers, and the consistency from the query's parameter. */
const struct failure *exchange_take_options(struct exchange *exchange,
                                            const struct query_param *consistency);
struct bytes exchange_body(const struct exchange *exchange);
/* Reserves memory for decoded copies of the body. False: respond with TL_ERR_FULL. */
bool exchange_reserve_decoded(struct exchange *exchange, size_t bytes);
/* Starts a write. Fills in the command's key, condition, idempotency key, token and limits.
 * on_written is called once, now or later. */
void exchange_write(struct exchange *exchange, struct command *command,
                    exchange_on_written on_written);
/* Starts a change of the membership, which lives in the request's pool; on_changed is called once,
 * now or later. */
void exchange_change(struct exchange *exchange, struct node_change *change,
                     exchange_on_changed on_changed);
/* Starts a transfer of leadership; likewise. */
void exchange_transfer(struct exchange *exchange, struct node_leader_transfer *transfer,
                       exchange_on_changed on_changed);
/* Reads the exchange's key at its consistency, from another node if its group has no replica here;
 * on_row is called once, now or later. */
void exchange_read(struct exchange *exchange, exchange_on_row on_row);
/* Starts 1 to TABLETS_COUNT fetches from groups of a sharded cluster. on_fetched is called for each
 * of them, now (if it is refused) or later. The texts are borrowed until then. */
void exchange_fetch(struct exchange *exchange, const struct fetch *fetches, uint32_t fetches_count,
                    exchange_on_fetched on_fetched);
/* Can be called in on_fetched, to cancel the fetches that have not ended yet. */
void exchange_cancel_fetches(struct exchange *exchange);
struct fetch fetch_of_range(enum fetch_kind kind, raft_group group, const struct scan_range *range);
/* Counts the keys of a range in some tablets: bit n of `groups` is group n. The range is borrowed
 * until on_counted, which is called once, now or later. */
void exchange_count(struct exchange *exchange, uint32_t groups, const struct scan_range *range,
                    exchange_on_counted on_counted);

/* Starts a query of the log; on_log is called once, now (if it is refused) or later. */
void exchange_query_log(struct exchange *exchange, const struct node_log_query *query,
                        exchange_on_log on_log);

/* Like exchange_read(), but passes a view in which any key of exchange->group can be read. The node
 * must have a replica of the group, or no cluster yet. */
void exchange_view(struct exchange *exchange, exchange_on_view on_view);
/* Calls on_resume in a later turn, so that long work does not block the loop. Exchanges go first
 * that have used at most HTTP_SMALL_BYTES and have no next one. */
void exchange_pause(struct exchange *exchange, exchange_on_resume on_resume);
/* Calls on_resume once, now or later: when the node has a cluster, when the request's deadline has
 * passed, or when the server closes. */
void exchange_await_cluster(struct exchange *exchange, exchange_on_resume on_resume);
/* Can be called in on_view, which is then called again in a later turn with a new view that is not
 * older. */
void exchange_pause_view(struct exchange *exchange);
/* Keeps a reference to the buffer, which may be NULL, until the response begins or the next
 * buffer is kept. The caller has made room for it. */
void exchange_keep(struct exchange *exchange, struct buf *buf);
void exchange_on_turn(uv_prepare_t *watch);

/* Whether a part of HTTP_TURN_BYTES is left in this turn. */
bool http_turn_has_room(const struct http_server *server);
/* Whether the client has sent its next request already, without waiting for this one's answer. */
bool exchange_has_next(const struct exchange *exchange);
/* Counts bytes that the exchange has used of it. */
void exchange_use_turn(struct exchange *exchange, size_t bytes);
/* Takes parameters that are 0 or 1 each, and no others. False: it has been refused. */
#define FLAGS_MAX 2u
bool exchange_take_flags(struct exchange *exchange, const char *const *names, bool *out_flags,
                         size_t count);
/* Likewise ?dry_run= alone. */
bool exchange_take_dry_run(struct exchange *exchange, bool *out_is_dry_run);

/* ---- respond.c: the answer; exactly one per exchange ---- */
/* Returns a text for a response that may be large. It reserves memory for clients before it grows
 * beyond HTTP_SMALL_BYTES. If there is none, it frees its memory and sets is_refused. */
struct text respond_make_text(struct exchange *exchange, size_t expected_bytes);
/* Responds with the text, or with 429 if it was refused. */
void respond_built(struct exchange *exchange, int status, const char *content_type,
                   const struct text *text);
void respond_etag(struct exchange *exchange, uint64_t revision);
/* The headers of every answer to a write. result NULL: it has none. */
void respond_write_headers(struct exchange *exchange, const struct kv_result *result);
/* `body` is in the request's pool or static. HEAD sends its length only. */
void respond(struct exchange *exchange, int status, struct bytes content_type, struct bytes body);
void respond_text(struct exchange *exchange, int status, const char *body);
/* Calls respond_built() with the type application/json. */
void respond_json(struct exchange *exchange, int status, const struct text *text);
void respond_empty(struct exchange *exchange, int status);
/* Adds the headers for a family with error bodies of its own: Trilith-Outcome, which is "unknown"
 * or "not_executed", and Retry-After if the client should try again. */
void respond_outcome(struct exchange *exchange, const struct failure *failure);
/* Adds the header Allow to a 405 of such a family. */
void respond_allow(struct exchange *exchange, const char *methods);
/* The error JSON. `more` follows its usual members: nothing, or from a comma on. */
void failure_add(struct text *text, const struct failure *failure, struct bytes more);
/* The answer with the error JSON, with Retry-After where it is worth trying again. */
void respond_failure(struct exchange *exchange, const struct failure *failure);
/* The same with an additional member `name`. */
void respond_failure_with(struct exchange *exchange, const struct failure *failure,
                          const char *name, uint64_t value);
void respond_refusal(struct exchange *exchange, enum refusal refusal);
void respond_method(struct exchange *exchange, const char *allow);
/* Answers 412 with the present revision; 0: the key is absent. */
void respond_condition_failed(struct exchange *exchange, uint64_t revision);
/* Answers that the transaction has failed because of one operation. */
void respond_operation_failed(struct exchange *exchange, const struct failure *failure,
                              const char *branch, uint64_t position);
/* Copies bytes that are borrowed from a view into the request's pool. */
struct bytes respond_copy(struct exchange *exchange, struct bytes bytes);

/* ---- items.c: keys and values as members of JSON objects ---- */
/* Adds the bytes as a JSON string. False: they are not UTF-8, and were added in base64. */
bool item_add_bytes(struct text *text, struct bytes bytes);
/* Adds a value after another member in steps: begin, pieces until none is left, end. */
struct item_value {
    struct bytes left; /* borrowed */
    bool is_text;
};
void item_value_begin(struct text *text, struct bytes value, struct item_value *out_item);
void item_value_add_piece(struct text *text, struct item_value *item, size_t bytes_max);
void item_value_end(struct text *text, const struct item_value *item);
void item_add_key(struct text *text, struct bytes key);
void item_add_value(struct text *text, struct bytes value); /* after another member */
/* After another member; nothing where there is none that could be sent. */
void item_add_content_type(struct text *text, struct bytes stored);
/* `name` includes the comma, quotes and colon. */
void item_add_number(struct text *text, const char *name, uint64_t value);
void item_add_hash(struct text *text, const char *name, struct hash128 hash);

/* ---- operation.c ---- */
/* Adds an object with the operation of a log entry; null: it has none, or this version does not
 * know it. */
void operation_add(struct text *text, const struct buf *entry);

/* ---- families: each answers the exchange, now or later ---- */
void kv_serve(struct exchange *exchange);
void scan_serve(struct exchange *exchange);
void txn_serve(struct exchange *exchange);
void keys_serve(struct exchange *exchange);
void key_value_store_serve(struct exchange *exchange);
void key_value_store_shard_serve(struct exchange *exchange);
void key_value_store_view_serve(struct exchange *exchange);
void kvs_serve(struct exchange *exchange);
void kvs_partition_serve(struct exchange *exchange);
void status_serve(struct exchange *exchange);
void admin_serve(struct exchange *exchange);
void cluster_serve(struct exchange *exchange);
/* The number of voters that may still fail, the minimum of all groups; negative: the number missing
 * for a quorum. false: the node has no cluster yet. */
bool cluster_can_lose(const struct http_server *server, const struct node_status *node,
                      int64_t *out_count);
/* The same for one group with a replica on this node. */
int64_t cluster_group_can_lose(const struct http_server *server, const struct node_status *node,
                               const struct node_group_status *group);
/* Starts a change of the members for a family that answers when the change is complete. `address`
 * has the form of --view. If it is invalid, returns the error and does not call on_done. Otherwise
 * returns NULL and calls on_done once, now or later. In on_done exchange->change->report is valid
 * if members_failure() returns NULL; its is_changed is false if the node already was a member, or
 * was none. */
const struct failure *members_change(struct exchange *exchange, enum node_change_kind kind,
                                     struct bytes address, exchange_on_changed on_done);
/* The same for a new number of shards, and for assigning a member to a shard. */
void members_reshard(struct exchange *exchange, uint32_t shards_count, exchange_on_changed on_done);
const struct failure *members_assign(struct exchange *exchange, struct bytes address,
                                     uint32_t shard, exchange_on_changed on_done);
/* Returns, in on_done, why the change has failed; NULL: it is complete. */
const struct failure *members_failure(struct exchange *exchange, enum tl_err err);
#define MEMBERS_NO_ANSWER "no_answer" /* the code when no node answers at the address */
void members_serve(struct exchange *exchange);
void member_serve(struct exchange *exchange);
void reshard_serve(struct exchange *exchange);
void log_serve(struct exchange *exchange);
void log_verify_serve(struct exchange *exchange);
void leader_serve(struct exchange *exchange);
void faults_serve(struct exchange *exchange);
void debug_serve(struct exchange *exchange);
void metrics_serve(struct exchange *exchange);
void livez_serve(struct exchange *exchange);
void readyz_serve(struct exchange *exchange);
void ui_serve(struct exchange *exchange);
void ui_enter(struct exchange *exchange); /* leads to the dashboard */
/* For an answer that has bytes of a client: in a browser, a page or script in them must not act
 * with the rights of the dashboard, which has the same origin. */
void ui_isolate(struct exchange *exchange);
void root_serve(struct exchange *exchange);

#endif
