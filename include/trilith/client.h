/* client.h - libtrilith: a retrying, leader-aware C client over libcurl.
 *
 * Role:       Sends requests to a list of endpoints, tries the next one after a failure, and
 *             retries requests that were certainly not executed. The client adds an Idempotency-Key
 *             to writes: so it can repeat one whose response was lost, and the write still takes
 *             effect once.
 * Security:   trilith_client_set_credentials() gives a client TLS and a token. A client uses no
 *             proxy, follows no redirect, and puts no token into a message.
 * Linking:    cc program.c -ltrilith -lcurl -ljansson -lcrypto -lpthread
 * Thread:     one thread per trilith_client; any number of clients.
 * Blocking:   every request, up to the timeout.
 * Ownership:  the caller owns what it passes in; responses are freed with trilith_answer_clear().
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

/* The `code` of a response with TRILITH_UNAVAILABLE if no endpoint can be used, because each has a
 * certificate that fails the check, or has no TLS. It is useless to repeat such a request. */
#define TRILITH_CODE_TLS_FAILED "tls_failed"

struct trilith_client;
struct trilith_credentials;

enum trilith_status {
    TRILITH_OK = 0,
    TRILITH_ERROR = 1, /* refused: see http_status, code, message */
    TRILITH_USAGE = 2, /* an argument is wrong; nothing was sent */
    TRILITH_NOT_FOUND = 3,
    TRILITH_CONDITION_FAILED = 4,
    TRILITH_UNAVAILABLE = 5, /* certainly not executed */
    TRILITH_UNKNOWN = 6,     /* may have been executed */
};

struct trilith_header {
    const char *name;
    const char *value;
};

struct trilith_answer {
    int http_status; /* 0: no response arrived */
    uint8_t *body;   /* followed by a NUL, which body_bytes does not count */
    size_t body_bytes;
    char content_type[256];
    uint64_t revision; /* the revision in the ETag; 0: none */
    bool replayed;
    char node[280]; /* Trilith-Node */
    char token[64]; /* Trilith-Token */
    char code[64];  /* the error code, if any */
    /* Unless TRILITH_OK: the error message, or why no response arrived. */
    char message[TRILITH_MESSAGE_BYTES];
    uint32_t attempts_count;
};

/* Creates a client. `endpoints` is "HOST:PORT,HOST:PORT". An endpoint that begins with https://
 * gets TLS, one with http:// does not, and any other gets TLS if the client has credentials.
 * Returns NULL if an endpoint is malformed or memory is exhausted. */
struct trilith_client *trilith_client_create(const char *endpoints, uint32_t timeout_ms);
void trilith_client_destroy(struct trilith_client *client); /* accepts NULL */

/* Where a token and the trusted CAs come from. Each field may be NULL. Messages call the last three
 * by their options on the command line: --token-file, --ca and --secret-file. */
struct trilith_credentials_options {
    const char *token;      /* the text of a token; it takes precedence over the files */
    const char *token_file; /* a regular file with one line, the token */
    const char *ca_file;    /* PEM; only these CAs are trusted, and not those of the system */
    /* The nodes' secret file. It provides what the other fields do not: the root token of the first
     * secret, and the CAs of all secrets. */
    const char *secret_file;
};
/* Fills the fields that are NULL from TRILITH_TOKEN_FILE, TRILITH_CA and TRILITH_SECRET_FILE,
 * unless secret_file is set. Empty variables are ignored. Returns whether any field is set
 * afterwards. No other function reads these variables. */
bool trilith_credentials_complete(struct trilith_credentials_options *options);
/* Reads the files, once. Without a ca_file and a secret_file, the CAs of the system are trusted.
 * After an error it returns NULL; the message then quotes nothing of a token or a secret. */
struct trilith_credentials *trilith_credentials_create(
    const struct trilith_credentials_options *options, char out_message[TRILITH_MESSAGE_BYTES]);
void trilith_credentials_destroy(struct trilith_credentials *credentials); /* accepts NULL */

/* From now on the client sends the token, and uses TLS for all endpoints that do not begin with
 * http://. The certificate must be for the host in the endpoint. A request that a node refuses with
 * 401 or 403 is not retried, and ends with TRILITH_ERROR, or with TRILITH_UNKNOWN if an earlier
 * attempt may have been executed.
 *
 * The client keeps a copy of the credentials. Call the function again after the files have changed,
 * or with NULL to use none. Returns false, and changes nothing, if memory is exhausted. */
bool trilith_client_set_credentials(struct trilith_client *client,
                                    const struct trilith_credentials *credentials);

/* Returns the endpoint that gets the next request first: the one that responded last. Valid until
 * the next request. */
const char *trilith_client_endpoint(const struct trilith_client *client);

/* Sets how long a node may send nothing before the client tries the next one. 0, the default: the
 * time left, divided by the number of endpoints, but at least one second, and at least six for a
 * count, because a node may take five seconds for it. */
void trilith_client_set_silence(struct trilith_client *client, uint32_t seconds);

/* Sets how long the look-up of an endpoint's name may take before the timeout of a request begins.
 * 0, the default: the timeout includes the look-up. */
void trilith_client_set_lookup(struct trilith_client *client, uint32_t seconds);

/* From now on each request is sent only once, to the endpoint that responded last, or to the first
 * one: for requests that must not happen twice and accept no Idempotency-Key. */
void trilith_client_set_single_attempt(struct trilith_client *client);
/* From now on, when nodes refuse a request after waiting for a leader or a quorum, the client gives
 * up once it has tried every endpoint. */
void trilith_client_set_single_round(struct trilith_client *client);
/* From now on the client does not fail over into another cluster. Before it sends a request to
 * another endpoint, it reads the cluster id there. If the id differs, the request ends with
 * TRILITH_ERROR, or with TRILITH_UNKNOWN if an earlier attempt may have been executed. Requests
 * that the first endpoint serves cost nothing extra.
 *
 * cluster_id  the expected id; "": the first failover compares all endpoints that respond */
void trilith_client_set_cluster(struct trilith_client *client, const char *cluster_id);

/* Sends one request, and retries it until the timeout before it returns TRILITH_UNAVAILABLE or
 * TRILITH_UNKNOWN. A write of unknown outcome is retried for at most a minute, because the nodes
 * may forget its key after that. A read never returns TRILITH_UNKNOWN.
 *
 * path      raw, begins with '/'
 * body      may be NULL
 * headers   NULL, or an array that ends with a NULL name; no value is empty
 * is_write  adds an Idempotency-Key unless the headers have one */
enum trilith_status trilith_request(struct trilith_client *client, const char *method,
                                    const char *path, const void *body, size_t body_bytes,
                                    const struct trilith_header *headers, bool is_write,
                                    struct trilith_answer *out_answer);
/* Sends a write that accepts no Idempotency-Key. It is retried only while it was certainly not
 * executed, and ends with TRILITH_UNKNOWN after the first attempt that may have been. */
enum trilith_status trilith_request_once(struct trilith_client *client, const char *method,
                                         const char *path, const void *body, size_t body_bytes,
                                         const struct trilith_header *headers,
                                         struct trilith_answer *out_answer);
void trilith_answer_clear(struct trilith_answer *answer);

enum trilith_status trilith_get(struct trilith_client *client, const void *key, size_t key_bytes,
                                const char *consistency, struct trilith_answer *out_answer);

struct trilith_write_options {
    const char *content_type;    /* NULL: application/octet-stream */
    const char *idempotency_key; /* NULL: the client generates one */
    uint64_t if_match;           /* revision; 0: no condition */
    bool if_absent;
};
enum trilith_status trilith_put(struct trilith_client *client, const void *key, size_t key_bytes,
                                const void *value, size_t value_bytes,
                                const struct trilith_write_options *options,
                                struct trilith_answer *out_answer);
enum trilith_status trilith_append(struct trilith_client *client, const void *key, size_t key_bytes,
                                   const void *value, size_t value_bytes,
                                   const struct trilith_write_options *options,
                                   struct trilith_answer *out_answer);
enum trilith_status trilith_incr(struct trilith_client *client, const void *key, size_t key_bytes,
                                 int64_t by, const struct trilith_write_options *options,
                                 struct trilith_answer *out_answer);
enum trilith_status trilith_delete(struct trilith_client *client, const void *key, size_t key_bytes,
                                   const struct trilith_write_options *options,
                                   struct trilith_answer *out_answer);

/* Keys of a range; NULL: no such bound. */
struct trilith_scan_options {
    const void *prefix;
    size_t prefix_bytes;
    const void *start; /* inclusive */
    size_t start_bytes;
    const void *end; /* exclusive */
    size_t end_bytes;
    const void *after; /* `next` of the previous page */
    size_t after_bytes;
    uint32_t limit; /* 1 to 1,000; 0: 100 */
    bool reverse;
    bool keys_only;
    bool count_only;
    bool has_content_types;
    uint32_t group;          /* scans only this tablet; 0: all tablets */
    const char *consistency; /* NULL: linearizable */
};
/* Reads one page; the response's body is its JSON. A page may have fewer rows than the limit, even
 * none. It is the last one when its `next` is null. */
enum trilith_status trilith_scan(struct trilith_client *client,
                                 const struct trilith_scan_options *options,
                                 struct trilith_answer *out_answer);

/* Executes a transaction {"if":[...],"then":[...],"else":[...]}. TRILITH_CONDITION_FAILED: the
 * `else` branch was executed. The response's body is JSON. Only the idempotency key of the options
 * is used; NULL: the client makes one. */
enum trilith_status trilith_txn(struct trilith_client *client, const char *json, size_t json_bytes,
                                const struct trilith_write_options *options,
                                struct trilith_answer *out_answer);

#ifdef __cplusplus
}
#endif

#endif
