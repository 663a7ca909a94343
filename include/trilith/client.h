/* client.h - libtrilith: a retrying, leader-aware C client over libcurl.
 *
 * Role:       Sends requests to a list of endpoints, tries the next one after a failure, and
 *             retries requests that were certainly not executed. The client adds an Idempotency-Key
 *             to writes, so it can repeat a write whose response was lost, and the write still
 *             takes effect once.
 * Sessions:   all writes of a client share one idempotency record in the cluster, so keep a client
 *             for many writes. The child of a fork() gets a session and connections of its own.
 *             A lost connection also ends the session, because the process may have been copied.
 *             If a copy has used the session first, the write is repeated in a new session.
 * Clusters:   a client stays in the cluster that has responded first, and skips the nodes of other
 *             clusters. See TRILITH_CODE_WRONG_CLUSTER for what happens after a disaster recovery.
 * Routing:    a client that makes more than a few requests sends each key to its leader, with or
 *             without shards: see trilith_client_set_routing().
 * Security:   trilith_client_set_credentials() gives a client TLS and a token. A client uses no
 *             proxy, follows no redirect, and puts no token into a message.
 * Linking:    cc program.c $(pkg-config --cflags --libs trilith)
 * Thread:     one thread per trilith_client; any number of clients.
 * Blocking:   every request, up to the timeout. A watch and the wait for a lock have no limit.
 * Ownership:  the caller owns what it passes in; responses are freed with trilith_response_clear().
 */

#ifndef TRILITH_CLIENT_H
#define TRILITH_CLIENT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define TRILITH_MESSAGE_BYTES 512

/* The `code` of a response with TRILITH_UNAVAILABLE if no endpoint can be used, because each has an
 * invalid certificate or no TLS, or would expose the token. Repeating such a request is useless. A
 * client for which TLS has worked before treats these failures as an outage, and does not set this
 * code. */
#define TRILITH_CODE_TLS_FAILED "tls_failed"
/* The `code` of a watch that ends with TRILITH_UNAVAILABLE because some endpoints have discarded
 * the changes after its position, and the others are unavailable. */
#define TRILITH_CODE_PARTLY_COMPACTED "partly_compacted"

/* The `code` of a request that has found only nodes of another cluster at the endpoints, as after a
 * disaster recovery. The request ends with TRILITH_ERROR, or with TRILITH_UNKNOWN if the previous
 * cluster may have executed it. Later requests go to the new cluster, which may lack recent writes,
 * and in which the caller's positions, leases and locks are not valid. */
#define TRILITH_CODE_WRONG_CLUSTER "wrong_cluster"

#define TRILITH_POSITION_BYTES 512 /* size of a position, including the NUL */
#define TRILITH_CLUSTER_BYTES 17   /* size of the short form of a cluster's id, including the NUL */

/* The revision of a key that does not exist. As a condition, it requires the key to be absent. */
#define TRILITH_REVISION_ABSENT UINT64_MAX

struct trilith_client;
struct trilith_credentials;
struct trilith_decoded;

enum trilith_status {
    TRILITH_OK = 0,
    TRILITH_ERROR = 1, /* the request was refused; see http_status, code and message */
    TRILITH_USAGE = 2, /* an argument is invalid; nothing was sent */
    TRILITH_NOT_FOUND = 3,
    TRILITH_CONDITION_FAILED = 4,
    TRILITH_UNAVAILABLE = 5, /* the request was certainly not executed */
    TRILITH_UNKNOWN = 6,     /* the request may have been executed */
};

struct trilith_header {
    const char *name;
    const char *value;
};

struct trilith_response {
    int http_status; /* 0 if no response arrived */
    uint8_t *body;   /* followed by a NUL, which body_bytes does not count */
    size_t body_bytes;
    char content_type[256];
    /* The key's revision. It is TRILITH_REVISION_ABSENT if a request for one key has found the key
     * absent or has deleted it, and 0 if the response does not tell. */
    uint64_t revision;
    uint64_t group_revision; /* the Trilith-Revision header, or 0 */
    uint32_t ttl_s; /* the key's approximate remaining seconds, or a lease's TTL; 0 if none */
    uint64_t lease; /* the key's lease, or the lease that the request was about; 0 if none */
    bool replayed;
    char cluster[TRILITH_CLUSTER_BYTES]; /* the Trilith-Cluster header, or "" */
    /* The position that trilith_scan() has chosen for its pages, or "". */
    char position[TRILITH_POSITION_BYTES];
    char node[280];        /* the Trilith-Node header */
    char leader[280];      /* the Trilith-Leader or Trilith-Data-Leader header, or "" */
    char causal_token[64]; /* the Trilith-Causal-Token header */
    char code[64];         /* the error code, if any */
    /* The error message, or the reason why no response arrived. Not set for TRILITH_OK. */
    char message[TRILITH_MESSAGE_BYTES];
    uint32_t attempts_count;
    struct trilith_decoded *decoded; /* private */
};

/* Creates a client. `endpoints` is "HOST:PORT,HOST:PORT". An endpoint that begins with https://
 * gets TLS, one with http:// does not, and any other gets TLS if the client has credentials.
 * A URL may omit the port of its scheme. Each address of a host name counts as an endpoint.
 * Returns NULL if an endpoint is malformed or memory is exhausted. */
struct trilith_client *trilith_client_create(const char *endpoints, uint32_t timeout_ms);
void trilith_client_destroy(struct trilith_client *client); /* accepts NULL */

/* The sources of the access token, the trusted CAs and the client certificate. Each field may be
 * NULL. Error messages refer to the files by their command-line options: --token-file, --ca,
 * --secret-file, --client-cert and --client-key. */
struct trilith_credentials_options {
    const char *token;      /* the text of a token; it takes precedence over the files */
    const char *token_file; /* a regular file with one line, the token */
    const char *ca_file;    /* PEM; only these CAs are trusted, and not those of the system */
    /* The nodes' secret file. It provides what the other fields do not: the root token of the first
     * secret, unless there is a client certificate, and the CAs of all secrets. */
    const char *secret_file;
    /* PEM; a client certificate, followed by its intermediate certificates. A node ignores the
     * certificate if the client also sends a token. */
    const char *certificate_file;
    const char *key_file; /* PEM, unencrypted; the key of certificate_file, or that same file */
    /* True to send the token also to http:// endpoints other than localhost and loopback addresses,
     * where anyone on the path can read it. Otherwise such endpoints get no request. */
    bool allows_plain_token;
};
/* Fills the fields that are NULL from TRILITH_TOKEN_FILE, TRILITH_CA, TRILITH_SECRET_FILE,
 * TRILITH_CLIENT_CERT and TRILITH_CLIENT_KEY, unless secret_file is set. If a token is set, the
 * variables of the certificate are ignored, and vice versa. Empty variables are ignored. Sets
 * allows_plain_token if TRILITH_ALLOW_PLAIN_TOKEN is yes. Returns whether any token or file is set
 * afterwards. No other function reads these variables. */
bool trilith_credentials_complete(struct trilith_credentials_options *options);
/* Creates credentials by reading the files. Without a ca_file and a secret_file, the CAs of
 * the system are trusted. Returns NULL after an error; the message never quotes a token or a
 * secret. */
struct trilith_credentials *trilith_credentials_create(
    const struct trilith_credentials_options *options, char out_message[TRILITH_MESSAGE_BYTES]);
void trilith_credentials_destroy(struct trilith_credentials *credentials); /* accepts NULL */

/* Makes the client send the token, present the client certificate, and use TLS for all endpoints
 * that do not begin with http://. The node's certificate must be for the host in the endpoint. A
 * request that a node refuses with 401 or 403 ends with TRILITH_ERROR, or with
 * TRILITH_UNKNOWN if an earlier attempt may have been executed.
 *
 * The client keeps a copy of the credentials, and reads their files again before a request, once a
 * second. It ignores changes while a file is missing or invalid. If credentials from files are new
 * or have worked, it retries 401 responses and TLS failures for three seconds.
 *
 * `credentials` may be NULL. Returns false, and changes nothing, if memory is exhausted. */
bool trilith_client_set_credentials(struct trilith_client *client,
                                    const struct trilith_credentials *credentials);

/* Returns the endpoint that the next request tries first, which is the last that responded. The
 * string is valid until the next request. */
const char *trilith_client_endpoint(const struct trilith_client *client);

/* Sets how long a node may send nothing before the client tries the next endpoint. The default, 0,
 * means the remaining time divided by the number of endpoints, but at least one second, or six for
 * a scan with count_only, which may take a node five seconds. A single endpoint may be a load
 * balancer, so it counts as two, and is tried again on a new connection. */
void trilith_client_set_idle_timeout(struct trilith_client *client, uint32_t seconds);

/* Sets how long the DNS lookup of an endpoint may take before the timeout of a request begins. With
 * the default, 0, the lookup counts toward the request's timeout. */
void trilith_client_set_resolve_timeout(struct trilith_client *client, uint32_t seconds);

/* Turns routing on (the default) or off. After eight responses have named another node as the
 * leader of a key, the client sends requests for single keys directly to the leaders, except for
 * local reads. Requests go to the endpoints until a leader's address has responded to a probe, for
 * which none of them waits. The client then checks that the node is in the cluster of the
 * endpoints. If a leader fails, the request goes to the endpoints, and that address is not used for
 * up to ten minutes. A leader gets TLS if the endpoint does, and must then have a certificate for
 * its address. A client that sends a token without TLS, or makes single attempts, does not route.
 *
 * If other threads of the process have gets in flight at the leader, a get may go to a follower
 * instead. It is still linearizable, and goes to the leader if the follower fails or is slow. */
void trilith_client_set_routing(struct trilith_client *client, bool is_on);

/* Makes the client send each request only once, to the endpoint that responded last, or to the
 * first endpoint. This is for requests that must not happen twice and accept no Idempotency-Key. */
void trilith_client_set_single_attempt(struct trilith_client *client);
/* Makes the client stop retrying after one round over the endpoints, if a node has refused the
 * request after waiting for a leader or a quorum. */
void trilith_client_set_single_round(struct trilith_client *client);
/* Binds the client to one cluster for good, so that it does not follow a disaster recovery. Before
 * the client sends a request to another endpoint, it also reads the cluster id there. If the id
 * differs, the request ends with TRILITH_CODE_WRONG_CLUSTER. Requests that the first endpoint
 * serves cost nothing extra.
 *
 * cluster_id  the expected id, or "" to compare all responding endpoints at the first failover */
void trilith_client_set_cluster(struct trilith_client *client, const char *cluster_id);
/* Binds the client to one node, whose endpoint may be a load balancer. Requests name the node in
 * Trilith-Intended-Node, so that other nodes refuse them, and are repeated until that node
 * responds. Even a single attempt includes these repetitions. If the node is not reached, a request
 * ends with TRILITH_UNAVAILABLE. It ends with TRILITH_ERROR and the code wrong_node if it is not a
 * GET, and another node may have executed it because a proxy has dropped the header.
 *
 * address  as in the field `node` of a response, or "" to accept any node again */
void trilith_client_set_node(struct trilith_client *client, const char *address);
/* Makes a request, a watch or the wait for a lock end early when `is_stopped` returns true. The
 * client calls the function about once a second or more often, on its own thread. It can read a
 * flag that a signal handler or another thread sets. A request ends as if its timeout had passed.
 * NULL removes the function. */
void trilith_client_set_stop(struct trilith_client *client, bool (*is_stopped)(void *context),
                             void *context);

/* Sends one request, and retries it until the timeout before it returns TRILITH_UNAVAILABLE or
 * TRILITH_UNKNOWN. A write of unknown outcome is retried for at most 30 s, because the nodes
 * may forget its idempotency key after that. A read never returns TRILITH_UNKNOWN. A request that
 * needs `trilith upgrade finish` ends with TRILITH_ERROR once every endpoint has been tried.
 *
 * path      raw, begins with '/'
 * body      may be NULL
 * headers   NULL, or an array that ends with a NULL name; no value is empty
 * is_write  adds an Idempotency-Key, normally the session's, unless the headers have one */
enum trilith_status trilith_request(struct trilith_client *client, const char *method,
                                    const char *path, const void *body, size_t body_bytes,
                                    const struct trilith_header *headers, bool is_write,
                                    struct trilith_response *out_response);
/* Sends a write that accepts no Idempotency-Key. It is retried only while it was certainly not
 * executed, and ends with TRILITH_UNKNOWN after the first attempt that may have been. */
enum trilith_status trilith_request_once(struct trilith_client *client, const char *method,
                                         const char *path, const void *body, size_t body_bytes,
                                         const struct trilith_header *headers,
                                         struct trilith_response *out_response);
void trilith_response_clear(struct trilith_response *response);

enum trilith_status trilith_get(struct trilith_client *client, const void *key, size_t key_bytes,
                                const char *consistency, struct trilith_response *out_response);

/* Takes a checkpoint: a consistent state of the whole cluster, at which keys can be read, and after
 * which a watch can begin. The position is tied to the cluster, and is set only for TRILITH_OK. */
enum trilith_status trilith_checkpoint(struct trilith_client *client,
                                       char out_position[TRILITH_POSITION_BYTES],
                                       struct trilith_response *out_response);
/* Reads a key as it was at the position of a checkpoint or of a watch. Returns TRILITH_ERROR with
 * the code "compacted" if the cluster's history no longer reaches the position. */
enum trilith_status trilith_get_at(struct trilith_client *client, const void *key, size_t key_bytes,
                                   const char *position, struct trilith_response *out_response);

struct trilith_write_options {
    const char *content_type;    /* NULL for application/octet-stream */
    const char *idempotency_key; /* NULL to use the client's session */
    /* A write has at most one of if_match, if_absent and if_exists. if_match is the revision that
     * the key must have, which may be TRILITH_REVISION_ABSENT, or 0 for no condition. */
    uint64_t if_match;
    bool if_absent;
    /* At most one of ttl_s, lease and keeps_expiry may be set, and none for a delete. Without them,
     * a put makes the key permanent, and append and incr keep its deadline. */
    uint32_t ttl_s; /* seconds until the key expires */
    uint64_t lease; /* the lease whose end deletes the key */
    /* For a transaction only: any of its keys, used to route it to the leader; NULL for no
     * routing. */
    const void *routing_key;
    size_t routing_key_bytes;
    bool if_exists;
    /* For a put only: true to keep the key's deadline or lease. If the key is absent, a put without
     * a condition then returns TRILITH_NOT_FOUND. */
    bool keeps_expiry;
};
enum trilith_status trilith_put(struct trilith_client *client, const void *key, size_t key_bytes,
                                const void *value, size_t value_bytes,
                                const struct trilith_write_options *options,
                                struct trilith_response *out_response);
enum trilith_status trilith_append(struct trilith_client *client, const void *key, size_t key_bytes,
                                   const void *value, size_t value_bytes,
                                   const struct trilith_write_options *options,
                                   struct trilith_response *out_response);
enum trilith_status trilith_incr(struct trilith_client *client, const void *key, size_t key_bytes,
                                 int64_t by, const struct trilith_write_options *options,
                                 struct trilith_response *out_response);
/* Reads the new value from the response of trilith_incr(). Returns false if there is no value. */
bool trilith_incr_result(const struct trilith_response *response, int64_t *out_value);
enum trilith_status trilith_delete(struct trilith_client *client, const void *key, size_t key_bytes,
                                   const struct trilith_write_options *options,
                                   struct trilith_response *out_response);
/* Gives an existing key the TTL or the lease of the options, and keeps its value and revision. */
enum trilith_status trilith_touch(struct trilith_client *client, const void *key, size_t key_bytes,
                                  const struct trilith_write_options *options,
                                  struct trilith_response *out_response);

/* The key range and the options of a scan. A NULL bound is absent. */
struct trilith_scan_options {
    const void *prefix;
    size_t prefix_bytes;
    const void *start; /* inclusive */
    size_t start_bytes;
    const void *end; /* exclusive */
    size_t end_bytes;
    const void *after; /* `next` of the previous page */
    size_t after_bytes;
    uint32_t limit; /* 1 to 1,000; 0 means 100 */
    bool reverse;
    bool keys_only;
    bool count_only;
    bool has_content_types;
    uint32_t group;          /* the only tablet to scan; 0 for all tablets */
    const char *consistency; /* NULL for a linearizable read */
    /* The position to read at, as for trilith_get_at(), or NULL; excludes `consistency`. */
    const char *at;
    bool independent_pages; /* true to read each page at its own moment */
};
/* Reads one page, which trilith_scan_result() decodes. A page may have fewer items than the limit,
 * or none, although more pages follow.
 *
 * All pages show one state, except with independent_pages, count_only or local consistency. The
 * client remembers the positions of its last 16 scans, and recognizes a later page by its `after`.
 * To continue a scan in another client, or to interleave scans of the same range, pass the
 * response's `position` as `at`. A scan across
 * tablets begins with a checkpoint. If the history no longer reaches the position, the call returns
 * TRILITH_ERROR with the code "compacted". */
enum trilith_status trilith_scan(struct trilith_client *client,
                                 const struct trilith_scan_options *options,
                                 struct trilith_response *out_response);
/* Reads one page like trilith_scan(), but by folder. Keys that have the delimiter (1 to 16 bytes)
 * after the prefix are replaced by one item for each folder. That item has the revision 0, and its
 * key ends with the delimiter. A NULL delimiter lists all keys. */
enum trilith_status trilith_list(struct trilith_client *client,
                                 const struct trilith_scan_options *options, const void *delimiter,
                                 size_t delimiter_bytes, struct trilith_response *out_response);

/* A key of a scan or a transaction. The key and the value may contain any bytes. Each is followed
 * by a NUL, which its size does not count. */
struct trilith_item {
    const char *key;
    size_t key_bytes;
    const char *value; /* NULL if the response has no value */
    size_t value_bytes;
    const char *content_type; /* NULL if the response has no content type */
    uint64_t revision; /* TRILITH_REVISION_ABSENT if the key does not exist; 0 for a folder */
    uint64_t version;
    uint64_t ttl_s; /* in a scan, the key's approximate remaining seconds; 0 without a TTL */
    uint64_t lease; /* in a scan, the key's lease, or 0 */
};

struct trilith_page {
    const struct trilith_item *items;
    size_t items_count;
    uint64_t keys_count; /* with count_only, the keys that were counted; otherwise items_count */
    const char *next;    /* the `after` option for the next page; NULL on the last page */
    size_t next_bytes;
};

/* Decodes the response of trilith_scan(). The page is valid until trilith_response_clear(). Returns
 * NULL if the response is not a page, or if memory is exhausted. */
const struct trilith_page *trilith_scan_result(struct trilith_response *response);

/* ---- transactions ---- */

enum trilith_condition_kind {
    TRILITH_IF_EXISTS,
    TRILITH_IF_ABSENT,
    TRILITH_IF_REVISION,
    TRILITH_IF_VERSION,
    TRILITH_IF_VALUE,
};

struct trilith_condition {
    enum trilith_condition_kind kind;
    const void *key;
    size_t key_bytes;
    /* The expected revision or version. 0 and TRILITH_REVISION_ABSENT mean that the key is
     * absent. */
    uint64_t number;
    const void *value; /* for TRILITH_IF_VALUE */
    size_t value_bytes;
};

enum trilith_op_kind {
    TRILITH_OP_GET,
    TRILITH_OP_PUT,
    TRILITH_OP_APPEND,
    TRILITH_OP_INCR,
    TRILITH_OP_DELETE,
};

struct trilith_op {
    enum trilith_op_kind kind;
    const void *key;
    size_t key_bytes;
    const void *value; /* for a put or an append */
    size_t value_bytes;
    const char *content_type; /* for a put or an append; may be NULL */
    int64_t by;               /* for an incr */
    uint32_t ttl_s;           /* as in trilith_write_options */
    uint64_t lease;
    /* For a put. The transaction must then stay in one tablet, and fails with TRILITH_NOT_FOUND if
     * the key is absent. */
    bool keeps_expiry;
};

/* Each array has at most 1,024 elements, and the whole at most 4 MiB as JSON. A branch writes each
 * key at most once. */
struct trilith_transaction {
    const struct trilith_condition *conditions;
    size_t conditions_count;
    const struct trilith_op *then_ops; /* executed if all conditions hold */
    size_t then_ops_count;
    const struct trilith_op *else_ops;
    size_t else_ops_count;
};

/* Executes one branch of a transaction atomically. Returns TRILITH_CONDITION_FAILED if the `else`
 * branch was executed. If `idempotency_key` is NULL, the client uses its session. */
enum trilith_status trilith_txn(struct trilith_client *client,
                                const struct trilith_transaction *txn, const char *idempotency_key,
                                struct trilith_response *out_response);
/* Executes a transaction {"if":[...],"then":[...],"else":[...]}. Returns TRILITH_CONDITION_FAILED
 * if the `else` branch was executed. The response's body is JSON. Only the idempotency key and the
 * routing key of the options are used; without an idempotency key, the client uses its session. */
enum trilith_status trilith_txn_json(struct trilith_client *client, const char *json,
                                     size_t json_bytes, const struct trilith_write_options *options,
                                     struct trilith_response *out_response);

struct trilith_op_result {
    struct trilith_item item; /* only a get has a value and a content type */
    bool existed;             /* whether the key existed before the transaction */
    int64_t number; /* the new value after an incr, or the new length after an append; else 0 */
};

struct trilith_txn_result {
    bool succeeded;    /* whether the `then` branch was executed */
    uint64_t revision; /* 0 across tablets; a write's own revision is then 0 if it is not known */
    /* One result for each operation of the executed branch. It is NULL if the transaction took
     * effect but its results are lost, which can happen to large results after a retry. */
    const struct trilith_op_result *results;
    size_t results_count;
};

/* Decodes the response of trilith_txn() or trilith_txn_json(). The result is valid until
 * trilith_response_clear(). Returns NULL if no branch was executed, or if memory is exhausted. */
const struct trilith_txn_result *trilith_txn_result(struct trilith_response *response);

/* ---- ranges ---- */

/* The keys that meet all bounds. A bound of 0 bytes is absent; in a deletion it must be NULL. */
struct trilith_range {
    const void *prefix;
    size_t prefix_bytes;
    const void *start; /* inclusive */
    size_t start_bytes;
    const void *end; /* exclusive */
    size_t end_bytes;
};

/* Deletes the keys of a range; the response's body is {"deleted":N,"atomic":BOOLEAN}. A NULL range
 * means all keys. A range without bounds, or with a bound of 0 bytes that is not NULL, is
 * TRILITH_USAGE, so that an empty string cannot widen the range by accident. A large range is
 * deleted in several revisions, and needs a long timeout. After TRILITH_UNKNOWN, some keys may be
 * deleted. Only the idempotency key of the options is used. */
enum trilith_status trilith_delete_range(struct trilith_client *client,
                                         const struct trilith_range *range,
                                         const struct trilith_write_options *options,
                                         struct trilith_response *out_response);

/* ---- lasting versions ----
 *
 * A cluster keeps the last versions of the keys under the prefixes that an administrator has chosen
 * with `trilith versions keep`. All times are Unix times in microseconds. */

enum trilith_change {
    TRILITH_CHANGE_PUT,
    TRILITH_CHANGE_DELETE,
    TRILITH_CHANGE_EXPIRE,
    /* A permanent key got a TTL or a lease, and kept its revision and its value. */
    TRILITH_CHANGE_TOUCH,
};

struct trilith_version {
    uint64_t revision;
    uint64_t time_us;
    enum trilith_change change;
    const char *author;  /* the name of the token that made the change, or NULL */
    size_t value_bytes;  /* 0 for a deletion or an expiry */
    uint64_t attempt_us; /* the start of the version's transaction across tablets, or 0 */
    bool has_expiry;     /* true if the key had a TTL or a lease */
    bool is_purged;      /* true if the value can no longer be read */
    /* True if the key was found in this state at time_us, and the change happened earlier. */
    bool is_adopted;
    /* True for the key's last write if that has only repeated the next version of the list. */
    bool is_repeated;
};

/* The list of the kept versions of one key, which may be deleted by now. */
struct trilith_version_index {
    const char *key; /* followed by a NUL, which key_bytes does not count */
    size_t key_bytes;
    const struct trilith_version *versions; /* newest first */
    size_t versions_count;                  /* at least 1 */
    /* The time and the revision of the key's first version, which may no longer be kept. */
    uint64_t first_us;
    uint64_t first_revision;
    uint64_t purged_us;    /* the time of the last purge, or 0 */
    const char *purged_by; /* the author of the last purge, or NULL */
};

struct trilith_versions_page {
    const struct trilith_version_index *indexes; /* in the order of their keys */
    size_t indexes_count;
    const char *next; /* the `after` argument for the next page; NULL on the last page */
    size_t next_bytes;
};

/* Reads the index of one key, which trilith_versions_result() decodes as a page with one index.
 * Returns TRILITH_NOT_FOUND if the key has no lasting versions. */
enum trilith_status trilith_versions(struct trilith_client *client, const void *key,
                                     size_t key_bytes, struct trilith_response *out_response);
/* Reads one page of the indexes in a range. Each page is read at its own moment, and may be short
 * or empty although more pages follow.
 *
 * after  `next` of the previous page, or NULL
 * limit  1 to 1,000; 0 means 100 */
enum trilith_status trilith_versions_scan(struct trilith_client *client,
                                          const struct trilith_range *range, const void *after,
                                          size_t after_bytes, uint32_t limit,
                                          struct trilith_response *out_response);
/* Decodes the response of trilith_versions() or trilith_versions_scan(). The page is valid until
 * trilith_response_clear(). Returns NULL for any other response, or if memory is exhausted. */
const struct trilith_versions_page *trilith_versions_result(struct trilith_response *response);
/* Reads the value and the content type of the version with exactly this revision. Returns
 * TRILITH_ERROR with the code "compacted" if that value is not kept. */
enum trilith_status trilith_get_version(struct trilith_client *client, const void *key,
                                        size_t key_bytes, uint64_t revision,
                                        struct trilith_response *out_response);

/* ---- watches ---- */

/* One line of a watch. It is valid until the callback returns. */
struct trilith_watch_line {
    const char *json; /* {"position":"17@ID","events":[...]}, followed by a NUL */
    size_t json_bytes;
    const char *position; /* the `since` option that continues a watch after this line */
    bool has_events;
};

struct trilith_watch_options {
    const void *key; /* the key to watch; NULL to watch `range` */
    size_t key_bytes;
    struct trilith_range range;
    const char *since; /* the position to continue from; NULL to begin now */
    bool has_previous;
    bool keys_only;
    /* Returns whether the watch continues. It must not use the client of the watch. */
    bool (*on_line)(void *context, const struct trilith_watch_line *line);
    void *context;
};

/* Passes each change of the keys to on_line, once and in order. The first line has no events, and
 * shows that the watch is open. When a node ends the watch, fails, or sends nothing for 6 s, the
 * watch continues on the next endpoint after the last complete line.
 *
 * TRILITH_OK           on_line or the function of trilith_client_set_stop() has ended the watch.
 * TRILITH_UNAVAILABLE  No endpoint has served the watch within the timeout. The caller can continue
 *                      it with the last position.
 * TRILITH_ERROR        The watch was refused. The code is "compacted" if every endpoint lacks
 *                      changes after the position, and "wrong_cluster" if the position is from
 *                      another cluster. The caller then has to read the keys again. */
enum trilith_status trilith_watch(struct trilith_client *client,
                                  const struct trilith_watch_options *options,
                                  struct trilith_response *out_response);

/* ---- leases ----
 *
 * The response's body is JSON, and its `lease` and `ttl_s` are set from that body. A lease that has
 * ended is TRILITH_NOT_FOUND. Only the idempotency key of the options is used; `options` may be
 * NULL. */

enum trilith_status trilith_lease_grant(struct trilith_client *client, uint32_t ttl_s,
                                        const struct trilith_write_options *options,
                                        struct trilith_response *out_response);
/* Grants a lease for keys that contain {tag}, as a cluster with shards requires. The tag is given
 * without its braces. If it is NULL, the call is the same as trilith_lease_grant(). */
enum trilith_status trilith_lease_grant_tagged(struct trilith_client *client, uint32_t ttl_s,
                                               const void *tag, size_t tag_bytes,
                                               const struct trilith_write_options *options,
                                               struct trilith_response *out_response);
/* Renews a lease. `ttl_s` is the lease's TTL if the caller knows it, or 0. Given the TTL, the
 * client abandons an unresponsive node in time to renew the lease at another node. A renewal has no
 * Idempotency-Key, because it is harmless to repeat. */
enum trilith_status trilith_lease_renew(struct trilith_client *client, uint64_t lease,
                                        uint32_t ttl_s, struct trilith_response *out_response);
/* Reads the lease with one page of its keys. `after` is `next` of the previous page, or NULL. */
enum trilith_status trilith_lease_get(struct trilith_client *client, uint64_t lease,
                                      const void *after, size_t after_bytes,
                                      struct trilith_response *out_response);
/* Ends the lease and deletes its keys. */
enum trilith_status trilith_lease_revoke(struct trilith_client *client, uint64_t lease,
                                         const struct trilith_write_options *options,
                                         struct trilith_response *out_response);

/* ---- locks ---- */

/* A lock is a key with a TTL. The caller sets the first three fields, and zeroes the others. The
 * TTL must not change while the lock is held, because a delayed renewal would restore the old
 * one. */
struct trilith_lock {
    const void *key; /* borrowed for as long as the lock is used */
    size_t key_bytes;
    uint32_t ttl_s;
    /* The fencing token, which is higher for each later holder. It is the only protection against
     * a holder that is paused for longer than the TTL. */
    uint64_t fence;
    /* The time (trilith_lock_clock_ms()) at which the last successful request was first sent. The
     * lock does not expire until ttl_s after that time. */
    uint64_t renewed_ms;
    char value[128];                     /* private */
    char cluster[TRILITH_CLUSTER_BYTES]; /* private */
};

/* Returns CLOCK_BOOTTIME, which also counts the time in which the machine is suspended. */
uint64_t trilith_lock_clock_ms(void);
/* Acquires the lock. After TRILITH_OK, at least two thirds of the TTL were left when the last
 * response arrived. TRILITH_CONDITION_FAILED means that another client holds the lock, and that the
 * caller does not wait or was stopped. After TRILITH_UNKNOWN the key may exist: the next call with
 * this struct recognizes it, and otherwise it expires.
 *
 * Waiters are served in the order of their arrival. Each has a key with the prefix
 * KEY~waiter~ while it waits. A stopped call takes up to three more seconds to remove that key.
 * After TRILITH_UNAVAILABLE or TRILITH_UNKNOWN, the caller keeps its place if it calls again at
 * once with the same struct. */
enum trilith_status trilith_lock_acquire(struct trilith_client *client, struct trilith_lock *lock,
                                         bool waits, struct trilith_response *out_response);
/* Acquires the lock like trilith_lock_acquire(), and stores a value in its key, such as the address
 * of a leader. After TRILITH_UNKNOWN, the next call must have the same value. With a NULL value,
 * the key names the host and the process. */
enum trilith_status trilith_lock_acquire_with_value(struct trilith_client *client,
                                                    struct trilith_lock *lock, const void *value,
                                                    size_t value_bytes, bool waits,
                                                    struct trilith_response *out_response);
/* Renews the lock; call it after each third of the TTL. The call may block beyond the end of the
 * TTL, so another thread or process has to stop the protected work in time. Returns
 * TRILITH_CONDITION_FAILED if the lock is lost, which it also is when the cluster has changed. */
enum trilith_status trilith_lock_renew(struct trilith_client *client, struct trilith_lock *lock,
                                       struct trilith_response *out_response);
/* Releases the lock. Returns TRILITH_CONDITION_FAILED if the lock was already lost. After other
 * failures the lock expires with its TTL. */
enum trilith_status trilith_lock_release(struct trilith_client *client, struct trilith_lock *lock,
                                         struct trilith_response *out_response);

#ifdef __cplusplus
}
#endif

#endif
