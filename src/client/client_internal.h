/* client_internal.h - declarations shared by the files of libtrilith. */

#ifndef TRILITH_CLIENT_INTERNAL_H
#define TRILITH_CLIENT_INTERNAL_H

#include "trilith/client.h"
#include "trilith/client/client_endpoint.h"
#include "trilith/client/client_replicas.h"

/* Returns the path and query for a key as a malloced string, or NULL if memory is exhausted.
 * `suffix` is empty, or has further parameters after a question mark. */
char *client_kv_path(const void *key, size_t key_bytes, const char *suffix);

/* Returns "/v1/kv?" and the options as a malloced string, or NULL if memory is exhausted. */
char *client_scan_path(const struct trilith_scan_options *options, const void *delimiter,
                       size_t delimiter_bytes);

#define CLIENT_IDLE_S_MIN 1u
/* The minimum time for which the client waits on a silent node when counting or deleting a range of
 * keys. The node may send nothing until its --request-timeout (5 s) ends the operation with a
 * partial result. */
#define CLIENT_COUNT_IDLE_S_MIN 6u

/* Sends a request like trilith_request(), with an idle timeout of at least `idle_s_min` seconds for
 * each attempt, whatever the number of endpoints. */
enum trilith_status client_request(struct trilith_client *client, const char *method,
                                   const char *path, const void *body, size_t body_bytes,
                                   const struct trilith_header *headers, bool is_write,
                                   uint32_t idle_s_min, struct trilith_response *out_response);

/* Sends a request like trilith_request(), but first tries the leader of `tablet` (a partition of
 * the keys) directly, if its address is known. A `tablet` of 0 uses only the endpoints. */
enum trilith_status client_request_routed(struct trilith_client *client, uint32_t tablet,
                                          const char *method, const char *path, const void *body,
                                          size_t body_bytes, const struct trilith_header *headers,
                                          bool is_write, struct trilith_response *out_response);

/* Returns "/v1/watch?" and the options as a malloced string, or NULL if memory is exhausted.
 * `since` replaces options->since; "" omits the parameter. */
char *client_watch_path(const struct trilith_watch_options *options, const char *since);

/* Returns the transaction as JSON text, which the caller frees, or NULL on error. */
char *client_encode_transaction(const struct trilith_transaction *txn);

/* Sends a POST that renews a lease or a lock with this TTL (0 if unknown). A renewal may be
 * executed any number of times, so it is sent without an Idempotency-Key. */
enum trilith_status client_renew(struct trilith_client *client, const char *path,
                                 const struct trilith_header *headers, uint32_t ttl_s,
                                 struct trilith_response *out_response);

/* Sends a POST like client_renew(), with a body. A node may hold it for wait_ms. */
enum trilith_status client_wait(struct trilith_client *client, const char *path, const void *body,
                                size_t body_bytes, uint32_t ttl_s, uint64_t wait_ms,
                                struct trilith_response *out_response);

/* Initializes the response, sets its message, and returns `status`. */
enum trilith_status client_fail(struct trilith_response *out_response, enum trilith_status status,
                                const char *message);

/* The arguments of trilith_client_set_stop(). */
struct client_stop {
    bool (*is_stopped)(void *context); /* may be NULL */
    void *context;
};

/* Replaces the client's stop function, and returns the previous one. */
struct client_stop client_swap_stop(struct trilith_client *client, struct client_stop stop);
bool client_is_stopped(const struct trilith_client *client);

/* Limits the time of each later attempt, so that a hung node does not use up the time for renewing
 * a lease or lock with this TTL. 0 removes the limit. */
void client_limit_attempts(struct trilith_client *client, uint32_t ttl_s);
/* Calls the function of client_set_on_permanent_key(), unless it has been called before. */
void client_report_permanent_key(struct trilith_client *client);

/* ---- streams ---- */

/* The longest wait for the first line of a watch. */
#define CLIENT_WATCH_OPEN_MS 40000u
/* The header that asks for frequent lines, and the idle timeout of a watch that follows from it. */
#define CLIENT_PROGRESS_HEADER "Trilith-Progress-Interval: 2"
#define CLIENT_WATCH_IDLE_MS 6000u

/* A GET request whose response does not end, such as a watch. The caller sets the first four
 * fields. */
struct client_stream {
    /* Returns the malloced path for the next attempt, or NULL when out of memory. */
    char *(*begin)(struct client_stream *stream);
    /* Consumes a piece of the body of a 200 response. Returns whether the attempt continues. */
    bool (*consume)(struct client_stream *stream, const char *data, size_t bytes);
    void *context;
    uint32_t idle_ms; /* how long the node may send nothing, once the body has begun */
    /* The remaining fields are set by consume(), and reset before each attempt. */
    bool is_over;    /* true if the consumer wants no more data */
    bool is_broken;  /* true if another attempt would fail in the same way */
    bool has_served; /* true if the node has sent a valid line */
    bool has_moved;  /* true if the position at which a retry resumes has advanced */
    struct trilith_response failure; /* the code and the message of an error in the stream */
};

/* Reads the stream, and fails over between the endpoints. Returns as trilith_watch() does. */
enum trilith_status client_follow(struct trilith_client *client, struct client_stream *stream,
                                  struct trilith_response *out_response);

/* Runs a watch like trilith_watch(), with `idle_ms` as the idle timeout of the open stream. */
enum trilith_status client_watch(struct trilith_client *client,
                                 const struct trilith_watch_options *options, uint32_t idle_ms,
                                 struct trilith_response *out_response);

/* ---- sessions ---- */

#define CLIENT_KEY_BYTES 33u

/* A session: a series of writes that share one Idempotency-Key and have increasing sequence
 * numbers. All zeros is the initial state. */
struct client_session {
    uint64_t sequence; /* the last sequence number; 0 if the next write begins a new session */
    char key[CLIENT_KEY_BYTES];
};

/* ---- client_scan.c ---- */

#define CLIENT_SCANS_MAX 16u

/* A scan that has further pages. */
struct client_scan {
    uint64_t place; /* a hash of the request for the next page; 0 if the entry is free */
    char position[TRILITH_POSITION_BYTES];
};

struct client_scans {
    bool needs_checkpoints; /* true if the cluster is known to have shards */
    uint32_t begun_count;   /* the number of entries that have been used; the oldest is reused */
    struct client_scan all[CLIENT_SCANS_MAX];
};

/* ---- client_names.c ---- */

#define CLIENT_ENDPOINTS_MAX 128u /* the maximum number of members of a cluster */
#define CLIENT_HINT_BYTES 72u
struct client_names;
/* Creates a DNS cache for the endpoints, each of which is HOST:PORT without a scheme. Returns NULL
 * if memory is exhausted. */
struct client_names *client_names_create(char endpoints[][CLIENT_ENDPOINT_BYTES_MAX],
                                         uint32_t count);
void client_names_destroy(struct client_names *names); /* accepts NULL */
/* Waits until the host name of the endpoint with index *endpoint is resolved. If that is slow and
 * another endpoint is resolved first, stores that endpoint's index in *endpoint instead. Cached
 * addresses stay in use when a later DNS lookup fails.
 *
 * deadline_ms  on CLOCK_MONOTONIC
 *
 * Returns false if the lookup fails, or no name is resolved before the deadline. */
bool client_names_await(struct client_names *names, uint32_t *endpoint, uint64_t deadline_ms);
/* Returns the number of the endpoint's addresses, or 1 if they are not known yet. */
uint32_t client_names_count(struct client_names *names, uint32_t endpoint);
/* Returns whether a lookup of the endpoint's name is running, and no address is known yet. */
bool client_names_is_pending(struct client_names *names, uint32_t endpoint);
/* Writes the endpoint's current address in CURLOPT_CONNECT_TO format, or "" if the host is an IP
 * address or is not resolved. */
void client_names_get_hint(struct client_names *names, uint32_t endpoint,
                           char out_hint[CLIENT_HINT_BYTES]);
/* Makes the endpoint's next address current after a failure, and resolves the name again. */
void client_names_advance(struct client_names *names, uint32_t endpoint);
/* Forgets the parent's running lookups in the child of a fork(). Accepts NULL. */
void client_names_leave_parent(struct client_names *names);

/* ---- client_routes.c ---- */

#define CLIENT_LEADERS_MAX CLIENT_REPLICAS_MAX
/* The number of requests that nodes must have forwarded to leaders before the client contacts
 * leaders directly. For fewer requests, checking a leader's cluster id costs more than it saves. */
#define CLIENT_HOPS_MIN 8u
#define CLIENT_ROUTE_PAUSE_MS_MIN 1000u
#define CLIENT_ROUTE_PAUSE_MS_MAX 600000u

/* What a client knows about the way to a node's address; see send/probe.c. */
enum client_reach { CLIENT_REACH_UNKNOWN, CLIENT_REACH_PROBING, CLIENT_REACH_PROVEN };

/* The libcurl handles of a probe, which are NULL until the node's name is resolved. */
struct client_probe {
    void *multi;
    void *easy;
    struct curl_slist *hints; /* the address of the name, for CURLOPT_CONNECT_TO */
};

/* A node that a response has named as a leader, or a follower that has been chosen for a get. */
struct client_leader {
    char address[CLIENT_ENDPOINT_BYTES_MAX]; /* "" if the slot is free */
    struct client_names *names;              /* owned; the DNS cache for this leader's host name */
    enum client_reach reach;
    struct client_probe probe; /* owned */
    bool is_checked; /* true if the open connection is known to lead to a node of the cluster */
    /* Logical time at which the node was last named or chosen, for LRU eviction. */
    uint64_t named_at;
    uint64_t pause_ms; /* the backoff after the last failure; 0 after a success */
    uint64_t retry_ms; /* the time before which this leader is not used */
};

/* A cache of the leader of each tablet (partition of the keys). All zeros is the initial state. */
struct client_routes {
    uint64_t hops_count;  /* number of responses that have named a leader */
    uint64_t names_count; /* the clock of `named_at` */
    bool is_probing;      /* false if no node has the state CLIENT_REACH_PROBING */
    bool has_reached;     /* true once a request sent directly to any leader has been served */
    uint64_t retry_ms;    /* the time before which no request is sent directly to a leader */
    /* The leader of each tablet, as a pointer into `leaders`; NULL if unknown. */
    struct client_leader *of_tablets[CLIENT_TABLETS_COUNT];
    struct client_leader leaders[CLIENT_LEADERS_MAX];
    struct client_replicas *replicas; /* owned; NULL while no followers are known */
    /* The gets that have begun beside others of the process since `replicas` was last requested. */
    uint64_t overlaps_count;
    uint64_t refresh_ms; /* the earliest time to request `replicas` again; 0 before the first */
};

/* Returns a tablet number, 1 to 24. */
uint32_t client_tablet_of_key(const void *key, size_t key_bytes);
void client_routes_clear(struct client_routes *routes);
/* Ends the node's probe, if it has one, and sets the node's state. */
void client_routes_end_probe(struct client_leader *node, enum client_reach reach);
/* Records the leader that a response has named for the tablet. Ignores a malformed address. */
void client_routes_learn(struct client_routes *routes, uint32_t tablet, const char *address);
/* Returns the tablet's cached leader, or NULL if the request should go to the configured
 * endpoints. */
struct client_leader *client_routes_find(struct client_routes *routes, uint32_t tablet,
                                         uint64_t now_ms);
/* Returns the cache entry for an address that client_is_node_address() accepts, or NULL if memory
 * is exhausted. */
struct client_leader *client_routes_node(struct client_routes *routes, const char *address);
void client_routes_record_success(struct client_routes *routes, struct client_leader *leader);
/* Leaves one address alone for a while, after which it needs a new probe. */
void client_routes_pause(struct client_leader *leader, uint64_t lost_ms, uint64_t now_ms);
/* Stops sending requests directly to the leader for a while. `lost_ms` is the duration of the
 * failed attempt. */
void client_routes_record_failure(struct client_routes *routes, struct client_leader *leader,
                                  uint64_t lost_ms, uint64_t now_ms);

/* What the result of one attempt means for the request. */
enum client_verdict {
    CLIENT_FINAL,         /* the response is returned to the caller */
    CLIENT_OTHER_CLUSTER, /* nothing was sent, because the endpoints are in different clusters */
    CLIENT_TLS_FAILED,    /* nothing was sent, because TLS is misconfigured for this endpoint */
    CLIENT_NOT_EXECUTED,  /* certainly not executed: another endpoint may be tried */
    /* The request may have been executed; only a final response to a retry can tell. */
    CLIENT_MAYBE_EXECUTED
};

/* libcurl callbacks that store a header or body data in `context`, a struct trilith_response. */
size_t client_on_header(char *data, size_t size, size_t count, void *context);
size_t client_on_body(char *data, size_t size, size_t count, void *context);
/* Sets the status and the error of a complete response, and classifies the response. */
enum client_verdict client_response_end(struct trilith_response *response, int http_status);
/* Returns the status with which a final response ends its request. */
enum trilith_status client_response_status(const struct trilith_response *response);

/* Returns whether a final response is the result of a write, and so covers its earlier attempts.
 * Other refusals, such as those of a proxy or for a removed token, concern only one attempt. */
bool client_is_result(const struct trilith_response *response);
/* Returns whether it is too late for another attempt. A write that may have been executed is not
 * repeated once the cluster may have forgotten its idempotency key, because it could be executed
 * twice. */
bool client_is_over(uint64_t elapsed_ms, uint64_t timeout_ms, bool is_unknown);
/* Adjusts the time for which a write waits for a silent node. The write leaves the node early
 * enough for a safe retry, and waits until its timeout if no such retry could follow. */
uint32_t client_write_idle_s(uint32_t idle_s, uint64_t elapsed_ms, uint32_t timeout_ms);
/* Returns whether too little time is left to repeat a write that has been refused with 429. The
 * write is certainly not executed, whereas a retry that timed out would leave its outcome
 * unknown. */
bool client_is_retry_too_late(uint64_t elapsed_ms, uint64_t timeout_ms);

struct curl_slist;

/* ---- client_cluster.c ---- */

/* Returns the short id of the client's cluster, or "" if no response has named it yet. */
const char *client_cluster_of(const struct trilith_client *client);
/* Sets the client's cluster. `id` may also be a whole id, or "". */
void client_cluster_expect(struct trilith_client *client, const char *id);
/* Returns the list with the header that names the client's cluster. The client owns that
 * element. */
struct curl_slist *client_cluster_add_header(struct trilith_client *client,
                                             struct curl_slist *headers);
/* Learns from the response to an attempt, and returns the attempt's verdict. A response from
 * another cluster is never final. */
enum client_verdict client_cluster_check(struct trilith_client *client, enum client_verdict verdict,
                                         const struct trilith_response *response);
/* Counts a failed attempt. Returns true, and sets the response's error, if a whole round of
 * `round_count` attempts has found another cluster, but not the client's own. */
bool client_cluster_is_gone(struct trilith_client *client, uint32_t round_count,
                            struct trilith_response *response);
/* Initializes the response with the error that the client has left the cluster `from`, and returns
 * `status`. */
enum trilith_status client_cluster_report_change(const struct trilith_client *client,
                                                 const char *from, enum trilith_status status,
                                                 struct trilith_response *out_response);

/* ---- client_headers.c ---- */

bool client_has_header(const struct trilith_header *headers, const char *name);
/* Returns a request's headers as a libcurl list. Unless `session` is NULL, the list has the
 * session's Idempotency-Key, its next sequence number and a new nonce. Returns NULL if a header is
 * not valid, or memory or random bytes are not available. */
struct curl_slist *client_make_headers(const struct trilith_header *headers,
                                       struct client_session *session);

#endif
