/* call.h - one call of etcd's API, independent of its transport.
 *
 * Role:       A handler gets a decoded request, and responds with a message or an error. call.c and
 *             stream.c implement gRPC and the JSON gateway around the handlers.
 * Thread:     the loop thread.
 * Ownership:  a call and its messages are in the pool of its exchange.
 */

#ifndef TL_HTTP_ETCD_CALL_H
#define TL_HTTP_ETCD_CALL_H

#include "etcd.h"
#include "message.h"
#include "trilith/store/revision_scan.h"

#define GRPC_PREFIX_BYTES 5u         /* the compressed flag and length before each message */
#define ETCD_CLUSTER_VERSION "3.7.0" /* also the version of the storage; see cluster.c */

/* The protobuf numbers of the response fields that are built from pre-encoded elements
 * (message.h). */
enum {
    FIELD_KVS = 2,
    FIELD_PREV_KV = 2,
    FIELD_PREV_KVS = 3,
    FIELD_LEASES = 2,
    FIELD_KEYS = 5,
    FIELD_EVENTS = 11
};

/* ---- errors.c ---- */

enum grpc_code {
    GRPC_OK = 0,
    GRPC_UNKNOWN = 2,
    GRPC_INVALID_ARGUMENT = 3,
    GRPC_DEADLINE_EXCEEDED = 4,
    GRPC_NOT_FOUND = 5,
    GRPC_PERMISSION_DENIED = 7,
    GRPC_RESOURCE_EXHAUSTED = 8,
    GRPC_FAILED_PRECONDITION = 9,
    GRPC_OUT_OF_RANGE = 11,
    GRPC_UNIMPLEMENTED = 12,
    GRPC_UNAVAILABLE = 14,
    GRPC_UNAUTHENTICATED = 16,
};

struct etcd_error {
    enum grpc_code code;
    const char *text; /* static; visible ASCII without a percent sign, quote or backslash */
};

/* The errors, as X(name, code, text). Clients compare the texts that begin with "etcdserver: ",
 * "mutex: " or "election: ". */
#define ETCD_ERROR_LIST(X)                                                                         \
    X(ETCD_OK, GRPC_OK, "")                                                                        \
    X(ETCD_NO_KEY, GRPC_INVALID_ARGUMENT, "etcdserver: key is not provided")                       \
    X(ETCD_KEY_NOT_FOUND, GRPC_INVALID_ARGUMENT, "etcdserver: key not found")                      \
    X(ETCD_VALUE_PROVIDED, GRPC_INVALID_ARGUMENT, "etcdserver: value is provided")                 \
    X(ETCD_LEASE_PROVIDED, GRPC_INVALID_ARGUMENT, "etcdserver: lease is provided")                 \
    X(ETCD_DUPLICATE_KEY, GRPC_INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request") \
    X(ETCD_TOO_MANY_OPS, GRPC_INVALID_ARGUMENT, "etcdserver: too many operations in txn request")  \
    X(ETCD_TOO_LARGE, GRPC_INVALID_ARGUMENT, "etcdserver: request is too large")                   \
    X(ETCD_NOT_ATOMIC, GRPC_INVALID_ARGUMENT,                                                      \
      "an atomic DeleteRange has at most 100000 keys, 32 MiB of keys, and 1024 keys with "         \
      "lasting versions; nothing was deleted. `trilith delete` deletes more in steps, and so "     \
      "does DeleteRange on a node with --allow-stepwise-deletes")                                  \
    X(ETCD_NOT_WHOLE, GRPC_INVALID_ARGUMENT,                                                       \
      "with prev_kv, or until the cluster's upgrade is finished, an atomic DeleteRange has at "    \
      "most 30000 keys, 13 MiB of keys and values, and 1024 keys with lasting versions; nothing "  \
      "was deleted. `trilith delete` deletes more in steps, and so does DeleteRange on a node "    \
      "with --allow-stepwise-deletes")                                                             \
    X(ETCD_SORT_OPTION, GRPC_INVALID_ARGUMENT, "etcdserver: invalid sort option")                  \
    X(ETCD_AUTH_FAILED, GRPC_INVALID_ARGUMENT,                                                     \
      "etcdserver: authentication failed, invalid user ID or password")                            \
    X(ETCD_DEADLINE, GRPC_DEADLINE_EXCEEDED, "context deadline exceeded")                          \
    X(ETCD_NO_LEASE, GRPC_NOT_FOUND, "etcdserver: requested lease not found")                      \
    X(ETCD_DENIED, GRPC_PERMISSION_DENIED, "etcdserver: permission denied")                        \
    X(ETCD_OVERLOADED, GRPC_RESOURCE_EXHAUSTED, "etcdserver: too many requests")                   \
    X(ETCD_NO_SPACE, GRPC_RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")         \
    X(ETCD_LEASE_EXISTS, GRPC_FAILED_PRECONDITION, "etcdserver: lease already exists")             \
    X(ETCD_AUTH_OFF, GRPC_FAILED_PRECONDITION, "etcdserver: authentication is not enabled")        \
    X(ETCD_BAD_TRANSFEREE, GRPC_FAILED_PRECONDITION, "etcdserver: bad leader transferee")          \
    X(ETCD_COMPACTED, GRPC_OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted") \
    X(ETCD_FUTURE, GRPC_OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision")  \
    X(ETCD_TTL_LARGE, GRPC_OUT_OF_RANGE, "etcdserver: too large lease TTL")                        \
    X(ETCD_NOT_EXECUTED, GRPC_UNAVAILABLE, "etcdserver: no leader")                                \
    X(ETCD_UNKNOWN, GRPC_UNAVAILABLE, "etcdserver: request timed out")                             \
    X(ETCD_NOT_CAUGHT_UP, GRPC_UNAVAILABLE,                                                        \
      "this node has not caught up with its cluster; `trilith status` shows its state")            \
    X(ETCD_UNCONFIRMED, GRPC_UNAVAILABLE,                                                          \
      "the credentials or their rights are not accepted, but this node has not confirmed its "     \
      "users with a leader since it started")                                                      \
    X(ETCD_INVALID_TOKEN, GRPC_UNAUTHENTICATED, "etcdserver: invalid auth token")                  \
    X(ETCD_USER_EXISTS, GRPC_FAILED_PRECONDITION, "etcdserver: user name already exists")          \
    X(ETCD_USER_EMPTY, GRPC_INVALID_ARGUMENT, "etcdserver: user name is empty")                    \
    X(ETCD_NO_USER, GRPC_FAILED_PRECONDITION, "etcdserver: user name not found")                   \
    X(ETCD_ROLE_EXISTS, GRPC_FAILED_PRECONDITION, "etcdserver: role name already exists")          \
    X(ETCD_ROLE_EMPTY, GRPC_INVALID_ARGUMENT, "etcdserver: role name is empty")                    \
    X(ETCD_NO_ROLE, GRPC_FAILED_PRECONDITION, "etcdserver: role name not found")                   \
    X(ETCD_ROLE_NOT_GRANTED, GRPC_FAILED_PRECONDITION,                                             \
      "etcdserver: role is not granted to the user")                                               \
    X(ETCD_NO_PERMISSION, GRPC_INVALID_ARGUMENT, "etcdserver: permission not given")               \
    X(ETCD_PERMISSION_NOT_GRANTED, GRPC_FAILED_PRECONDITION,                                       \
      "etcdserver: permission is not granted to the role")                                         \
    X(ETCD_AUTH_MANAGEMENT, GRPC_INVALID_ARGUMENT, "etcdserver: invalid auth management")          \
    X(ETCD_CLUSTER_OPEN, GRPC_FAILED_PRECONDITION,                                                 \
      "the cluster is open; users and roles need a secret file, see Closing an open cluster in "   \
      "docs/security.md")                                                                          \
    X(ETCD_CLUSTER_SECURED, GRPC_FAILED_PRECONDITION,                                              \
      "only the secret file can disable authentication; see docs/security.md")                     \
    X(ETCD_ANY_CERTIFICATE, GRPC_FAILED_PRECONDITION,                                              \
      "the token for any certificate still gives every certificate access to keys; find it "       \
      "with `trilith token list`, and remove it with `trilith token remove NAME`")                 \
    X(ETCD_BAD_PASSWORD, GRPC_INVALID_ARGUMENT,                                                    \
      "a password must have 1 to 1024 bytes, and must not be given as a hash")                     \
    X(ETCD_WRITE_ONLY, GRPC_INVALID_ARGUMENT,                                                      \
      "a permission must be read or readwrite, because the result of a write reveals the value")   \
    X(ETCD_PERMISSION_RANGE, GRPC_INVALID_ARGUMENT,                                                \
      "a permission must cover one key, one prefix or all keys, and its key must have at most "    \
      "480 bytes of UTF-8")                                                                        \
    X(ETCD_ROLES_FULL, GRPC_FAILED_PRECONDITION,                                                   \
      "a cluster may have 1000 roles, a user 32 roles, and a role 128 permissions")                \
    X(ETCD_SESSION_EXPIRED, GRPC_UNKNOWN, "mutex: session is expired")                             \
    X(ETCD_NOT_ELECTED, GRPC_UNKNOWN, "election: not leader")                                      \
    X(ETCD_NONE_ELECTED, GRPC_UNKNOWN, "election: no leader")                                      \
    X(ETCD_NO_LEADER_KEY, GRPC_UNKNOWN, "the field leader must be provided")                       \
    X(ETCD_BAD_PROTOBUF, GRPC_INVALID_ARGUMENT,                                                    \
      "the body must be one gRPC message with the protobuf request of this call")                  \
    X(ETCD_BAD_JSON, GRPC_INVALID_ARGUMENT,                                                        \
      "the body must be one JSON object with the fields of this call, bytes in base64, and at "    \
      "most 2,048 levels of nesting")                                                              \
    X(ETCD_BAD_TIMEOUT, GRPC_INVALID_ARGUMENT,                                                     \
      "grpc-timeout must be an integer followed by H, M, S, m, u or n, such as 5S")                \
    X(ETCD_BAD_COMPARISON, GRPC_INVALID_ARGUMENT, "a comparison has an unknown target or result")  \
    X(ETCD_TXN_EFFECT, GRPC_INVALID_ARGUMENT,                                                      \
      "a transaction may delete at most 1024 keys, and delete or write at most 4 MiB")             \
    X(ETCD_RESPONSE_LARGE, GRPC_RESOURCE_EXHAUSTED,                                                \
      "the response would exceed 128 MiB; read the range in pages with a limit")                   \
    X(ETCD_MESSAGE_LARGE, GRPC_RESOURCE_EXHAUSTED,                                                 \
      "the response would exceed 2 GiB; use RangeStream, or read the range in pages")              \
    X(ETCD_STREAM_SORTED, GRPC_UNIMPLEMENTED, "RangeStream does not support custom sort orders")   \
    X(ETCD_STREAM_FILTERED, GRPC_UNIMPLEMENTED, "RangeStream does not support revision filters")   \
    X(ETCD_EXECUTED_LARGE, GRPC_RESOURCE_EXHAUSTED,                                                \
      "the writes were executed, but the response would exceed 128 MiB")                           \
    X(ETCD_DEFRAG_FAILED, GRPC_FAILED_PRECONDITION,                                                \
      "the table was not rewritten; the event defrag_failed in the node's log has the reason")     \
    X(ETCD_NO_SERVICE, GRPC_NOT_FOUND, "unknown service; the name of the service must be empty")   \
    X(ETCD_NO_CALL, GRPC_UNIMPLEMENTED, "Trilith does not implement this call; see docs/etcd.md")  \
    X(ETCD_BACKUP_RIGHT, GRPC_PERMISSION_DENIED,                                                   \
      "etcdserver: permission denied; a snapshot needs the right backup, which `trilith token "    \
      "set "                                                                                       \
      "NAME --backup` grants")                                                                     \
    X(ETCD_BACKUPS_FULL, GRPC_RESOURCE_EXHAUSTED,                                                  \
      "this node is still sending other backups; try again later, or use another node")            \
    X(ETCD_BACKUP_QUORUM, GRPC_FAILED_PRECONDITION,                                                \
      "a snapshot needs a quorum, which this node does not reach; `trilith backup --dir` saves "   \
      "the directory of a stopped node")                                                           \
    X(ETCD_BACKUP_FAILED, GRPC_FAILED_PRECONDITION,                                                \
      "the snapshot was aborted; the event backup_end in the node's log has the reason")           \
    X(ETCD_USE_VERIFY, GRPC_UNIMPLEMENTED,                                                         \
      "Trilith does not implement this call; use `trilith log verify --all`")                      \
    X(ETCD_USE_MEMBERS, GRPC_UNIMPLEMENTED,                                                        \
      "Trilith does not implement this call; use `trilith members`")                               \
    X(ETCD_NOT_GRPC, GRPC_UNIMPLEMENTED,                                                           \
      "this path needs gRPC over HTTP/2; the JSON gateway is under /v3")                           \
    X(ETCD_COMPRESSED, GRPC_UNIMPLEMENTED, "compressed messages are not supported")                \
    X(ETCD_SHARDED, GRPC_UNIMPLEMENTED, "a cluster with shards does not have etcd's API")          \
    X(ETCD_COMPARED_LARGE, GRPC_INVALID_ARGUMENT,                                                  \
      "a transaction with writes may compare at most 32 ranges, 1024 keys in them, and 4 MiB")     \
    X(ETCD_NESTED_TXN, GRPC_UNIMPLEMENTED, "transactions may be nested at most 16 levels deep")

enum etcd_status {
#define ETCD_ERROR_ENUM(name, code, text) name,
    ETCD_ERROR_LIST(ETCD_ERROR_ENUM)
#undef ETCD_ERROR_ENUM
};

/* These functions return the error in the form in which the exchange's client receives it. */
struct etcd_error etcd_error_of(const struct exchange *exchange, enum etcd_status status);
struct etcd_error etcd_error_of_failure(const struct exchange *exchange,
                                        const struct failure *failure);
/* Returns whether the client has asked for an error if the cluster has no leader. */
bool etcd_requires_leader(const struct exchange *exchange);
/* Returns whether this node is running and hears no leader. A Go client that requires a leader
 * cancels its watches and leases on the error "no leader", so a node that is only starting,
 * stopping or lagging must not send that error. */
bool etcd_lacks_leader(const struct http_server *server);
int grpc_http_status(enum grpc_code code); /* returns the JSON gateway's status for the code */

/* ---- health.c ---- */

/* Returns whether this node would serve a serializable read at once. */
bool etcd_can_read_locally(const struct exchange *exchange);

/* ---- call.c ---- */

struct etcd_call {
    struct exchange *exchange;
    const ProtobufCMessageDescriptor *request_type;
    enum encoding encoding; /* protobuf for gRPC, JSON for the gateway */
    void *request;          /* the decoded request; NULL for a gRPC stream */
    struct bytes unread;    /* the gateway's further requests of a stream, which follow `request` */
    Etcd__Header header;    /* the header of the response */
    /* True if a write may have taken effect, so that a later error has an unknown outcome. */
    bool has_written;
    bool is_overdue;  /* true once the client's deadline has passed */
    bool is_wrapped;  /* true to wrap the gateway's response in {"result":...}, like a stream's */
    struct text rows; /* the encoded elements of the response, see message.h */
    struct reads *reads;
    struct call_stream *stream;
    void (*on_written)(struct etcd_call *call, const struct kv_result *result);
    void (*start_write)(struct etcd_call *call); /* the step after reads_admit_write() */
    void *state;                                 /* the handler's own state */
};

static inline struct etcd_call *call_of(const struct exchange *exchange)
{
    return exchange->handler_state;
}

/* Allocates a message with default values in the call's pool. */
void *call_new(const struct etcd_call *call, const ProtobufCMessageDescriptor *type);
/* Returns the header of the call's response. A revision of 0 is left out. */
Etcd__Header *call_header(struct etcd_call *call, uint64_t revision);
/* Returns the header for a call that neither reads nor writes keys. It has the replica's revision,
 * unless the replica has not caught up, so that its revision may be lower than before a restart. */
Etcd__Header *call_local_header(struct etcd_call *call);
/* Returns the revision of this node's replica. */
uint64_t call_revision(const struct etcd_call *call);
/* Decodes a request. Returns NULL and sets *out_status if it is invalid. */
void *call_decode(const struct etcd_call *call, struct bytes source, struct message_arena *arena,
                  enum etcd_status *out_status);
/* Changes an amount of memory that is charged to the call from *counted_bytes to `bytes`. Returns
 * false if --client-memory does not allow the growth. */
bool call_hold(struct etcd_call *call, size_t *counted_bytes, size_t bytes);

/* Starts a write. If the write fails, or its lease is missing or belongs to another token, the call
 * responds with an error and on_written is not called. */
typedef void (*call_on_written)(struct etcd_call *call, const struct kv_result *result);
void call_write(struct etcd_call *call, struct command *command, call_on_written on_written);

void call_respond(struct etcd_call *call, const void *response);
void call_fail(struct etcd_call *call, enum etcd_status status);
void call_fail_with(struct etcd_call *call, enum tl_err err);
/* Counts the outcome of a call. For gRPC, returns the trailer fields that report the outcome;
 * otherwise returns NULL. */
const struct http_field *call_conclude(struct exchange *exchange, struct etcd_error error,
                                       uint32_t *out_count);

/* ---- deadline.c ---- */

/* Arranges for the call to end at its client's deadline, if it has one. Returns the error of a
 * deadline that is malformed or has already passed. */
enum etcd_status call_start_deadline(struct etcd_call *call);

/* ---- stream.c: calls with streams of requests and responses ---- */

/* The time for which a stream waits for a leader. A Go client cancels all watches of a stream that
 * ends for lack of a leader, so an election must not end it. */
#define STREAM_LEADER_WAIT_NS 3000000000ull

struct call_stream {
    /* The handler sets these functions. None of them is called after on_stop. */
    void (*proceed)(struct etcd_call *call); /* called after a request, a sent piece or a tick */
    void (*on_stop)(struct etcd_call *call); /* the final call, to free the handler's resources */
    /* The handler may read these fields. */
    bool has_input_ended;
    bool is_stopped;
    /* These fields are private. */
    struct stream base;
    struct etcd_error end;
    uint64_t leaderless_ns; /* the time since which the node has had no leader, or 0 */
};

/* Begins a streamed response. `stream` must be in the pool. */
void call_stream_begin(struct etcd_call *call, struct call_stream *stream);
/* Returns the next request, decoded into the pool. Returns NULL if there is none now, or if the
 * stream is full or stopped. */
void *call_stream_read(struct etcd_call *call, h2o_mem_pool_t *pool);
/* Returns whether so many responses are unsent that the handler should wait for `proceed`. */
bool call_stream_is_full(const struct etcd_call *call);
/* Sends a response. If memory is short, the stream is stopped instead. */
void call_stream_send(struct etcd_call *call, const void *response);
/* Calls stream_await_memory() for the responses to events of this size. */
bool call_stream_await_memory(struct etcd_call *call, size_t events_bytes);
/* These functions are the two steps of call_stream_send(). Large responses that follow each other
 * should be encoded into one text, because each sending copies the queue. */
void call_stream_encode(const struct etcd_call *call, struct text *text, const void *response);
void call_stream_send_encoded(struct etcd_call *call, struct bytes responses);
/* These functions stop the stream, unless it is already stopped. The stream ends after the queued
 * responses have been sent. */
void call_stream_end(struct etcd_call *call, enum etcd_status status);
void call_stream_fail(struct etcd_call *call, const struct failure *failure);

/* ---- keys.c ---- */

/* The keys of a request. The bounds have at most KEY_BYTES_MAX bytes, although a request may have
 * longer ones. A range without any possible key has start == end. */
struct key_range {
    struct bytes start; /* inclusive; not empty */
    struct bytes end;   /* exclusive; empty for no upper bound */
    bool is_single;
};

/* Converts etcd's key and range_end to a range, which borrows from the arguments and the pool. The
 * key must not be empty. */
struct key_range key_range_make(h2o_mem_pool_t *pool, ProtobufCBinaryData key,
                                ProtobufCBinaryData range_end);
/* Returns whether the caller has the right to the range. If not, it also responds with an error. */
bool call_authorize(struct etcd_call *call, enum right right, struct key_range range);
/* Calls exchange_note_range(), for a read that call_authorize() does not check. */
void call_note_read(struct etcd_call *call, struct key_range range);
/* These functions fill in a KeyValue message, which borrows from the arguments. `row` is a complete
 * row of an event that a watch has delivered. */
void key_value_init(Etcd__KeyValue *out_message, struct bytes key, struct bytes value,
                    const struct row_header *header);
void key_value_of_event(Etcd__KeyValue *out_message, struct bytes key, struct bytes row);

/* ---- reads.c: the rows of a response ---- */

#define SLICE_NS 1000000u
#define STEPS_PER_CLOCK_READ 8u /* steps between two readings of the clock */
#define STEP_COST_BYTES 32u     /* the cost of a step, charged to the turn's budget */

/* The rows of a large Range that the first pass has measured, but not encoded. */
struct list_rest {
    struct key_range range; /* the keys of the whole Range */
    uint64_t revision;
    struct key_copy start; /* the key of the first row */
    uint64_t rows_count;   /* 0 if the response is complete */
    uint64_t bytes;        /* the size of the rows in protobuf */
};

struct read {
    /* The options; key, range_end and serializable are ignored. */
    const Etcd__RangeRequest *request;
    struct key_range range;
    uint32_t events_count; /* how many events after the base revision this read sees */
    /* The message that receives the rows, and the number of its field. A RangeResponse also gets
     * `count` and `more`. */
    ProtobufCMessage *response;
    uint32_t field;
    /* For reads_add_comparison(), the condition and its outcome; otherwise NULL. */
    const struct txn_condition *condition;
    bool *holds;
    /* For the only read of a call, the place for the rows that are left to list_respond(); NULL if
     * all rows must be in memory. */
    struct list_rest *rest;
};

/* Prepares for up to `count` reads. May be called again after the reads are done. */
void reads_begin(struct etcd_call *call, uint32_t count);
void reads_add(struct etcd_call *call, struct read read);
/* Adds a read of the rows that a put or delete has replaced. */
void reads_add_previous(struct etcd_call *call, struct key_range range, uint32_t events_count,
                        ProtobufCMessage *response);
/* Adds a comparison of the range's rows, which clears *holds if it fails. Comparisons may share
 * *holds, and precede all other reads. When they are done, on_compared adds the other reads, which
 * are executed at the same revision. If the reads restart, on_compared is called again. */
void reads_add_comparison(struct etcd_call *call, struct key_range range,
                          const struct txn_condition *condition, bool *holds,
                          void (*on_compared)(struct etcd_call *call));
/* Executes the reads at this node's current revision, linearizably unless is_serializable is set.
 * on_done receives that revision. After an error the call gets an error response, and on_done is
 * not called. */
typedef void (*reads_on_done)(struct etcd_call *call, uint64_t revision);
void reads_run(struct etcd_call *call, bool is_serializable, reads_on_done on_done);
/* Calls start_write, or refuses the call. If the response has rows (has_reads), this node must
 * apply the write itself, so the write starts only when the replica follows its leader. */
void reads_admit_write(struct etcd_call *call, bool has_reads,
                       void (*start_write)(struct etcd_call *call));
/* Executes the reads at `revision`, once this node has applied the write that returned `result`. */
void reads_run_after(struct etcd_call *call, const struct kv_result *result, uint64_t revision,
                     reads_on_done on_done);
/* Returns why this node cannot read at the revision that a request names, or ETCD_OK. Without
 * needs_events it also accepts a revision at which only unchanged keys can be read. */
enum etcd_status reads_check_revision(const struct etcd_call *call, int64_t revision,
                                      uint64_t present, bool needs_events);
/* Returns whether the node lacks the events after `revision`, but may still get them from a
 * peer. */
bool reads_expect_history(const struct etcd_call *call, int64_t revision);
/* Returns reads_expect_history(). If that holds, waits for the events and repeats the call's reads,
 * or fails the call at its deadline. */
bool reads_maybe_await_history(struct etcd_call *call, int64_t revision);
/* Runs a slice of a scan in the exchange's view, and reports damage to the node. */
enum etcd_status reads_scan(struct etcd_call *call, struct revision_scan *scan,
                            struct view_reader *reader, bool *out_is_done);
/* These functions return whether a request filters by revisions, and whether a row passes. */
bool range_has_filters(const Etcd__RangeRequest *request);
bool range_selects(const Etcd__RangeRequest *request, const struct row_header *header);

/* ---- list.c ---- */

/* Responds with call->rows and the rows of `rest`, which is in the pool. `response` is a
 * RangeResponse or RangeStreamResponse without rows. Replaces call->state. */
void list_respond(struct etcd_call *call, ProtobufCMessage *response, struct list_rest *rest);

/* ---- kv.c and txn.c ---- */

/* These functions return what is wrong with a request, or ETCD_OK. */
enum etcd_status range_check(const Etcd__RangeRequest *request);
enum etcd_status put_check(const Etcd__PutRequest *request);
/* Executes a put, which has been validated and authorized, as a transaction. */
void txn_put(struct etcd_call *call);

/* ---- the handlers ---- */

void serve_range(struct etcd_call *call);
void serve_range_stream(struct etcd_call *call);
void serve_put(struct etcd_call *call);
void serve_delete(struct etcd_call *call);
void serve_compact(struct etcd_call *call);
void serve_txn(struct etcd_call *call);
void serve_watch(struct etcd_call *call);
void serve_grant(struct etcd_call *call);
void serve_revoke(struct etcd_call *call);
void serve_keep_alive(struct etcd_call *call);
void serve_time_to_live(struct etcd_call *call);
void serve_leases(struct etcd_call *call);
void serve_lock(struct etcd_call *call);
void serve_unlock(struct etcd_call *call);
void serve_campaign(struct etcd_call *call);
void serve_proclaim(struct etcd_call *call);
void serve_leader(struct etcd_call *call);
void serve_observe(struct etcd_call *call);
void serve_resign(struct etcd_call *call);
void serve_members(struct etcd_call *call);
void serve_status(struct etcd_call *call);
void serve_alarm(struct etcd_call *call);
void serve_defragment(struct etcd_call *call);
void serve_snapshot(struct etcd_call *call);
void serve_move_leader(struct etcd_call *call);
void serve_health_check(struct etcd_call *call);
void serve_health_watch(struct etcd_call *call);
void serve_authenticate(struct etcd_call *call);
void serve_auth_enable(struct etcd_call *call);
void serve_auth_disable(struct etcd_call *call);
void serve_auth_status(struct etcd_call *call);
void serve_user_add(struct etcd_call *call);
void serve_user_get(struct etcd_call *call);
void serve_user_list(struct etcd_call *call);
void serve_user_delete(struct etcd_call *call);
void serve_change_password(struct etcd_call *call);
void serve_grant_role(struct etcd_call *call);
void serve_revoke_role(struct etcd_call *call);
void serve_role_add(struct etcd_call *call);
void serve_role_get(struct etcd_call *call);
void serve_role_list(struct etcd_call *call);
void serve_role_delete(struct etcd_call *call);
void serve_grant_permission(struct etcd_call *call);
void serve_revoke_permission(struct etcd_call *call);

#endif
