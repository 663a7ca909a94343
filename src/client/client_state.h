/* client_state.h - a client and its requests, for the files that send them or configure it. */

#ifndef TRILITH_CLIENT_STATE_H
#define TRILITH_CLIENT_STATE_H

#include <curl/curl.h>
#include <sys/types.h>

#include "client_internal.h"

#define ENDPOINTS_MAX CLIENT_ENDPOINTS_MAX
#define ENDPOINT_BYTES_MAX CLIENT_ENDPOINT_BYTES_MAX
#define CLUSTER_ID_BYTES 40u

struct client_cluster {
    char id[TRILITH_CLUSTER_BYTES]; /* "" until a response has named the cluster */
    /* Another cluster that has responded since the last response of this cluster, or "". */
    char other[TRILITH_CLUSTER_BYTES];
    uint32_t misses_count; /* the number of failed attempts since `other` was set */
    char line[64];         /* the text of `header` */
    struct curl_slist header;
};

struct trilith_client {
    CURL *curl;
    pid_t pid; /* the process that opened the connections; used to detect a fork() */
    struct client_session session;
    uint64_t kept_ms; /* the time at which the last transfer left its connection open; 0 if not */
    uint32_t timeout_ms;
    uint32_t idle_s; /* how long a node may send nothing; 0 to derive it from the timeout */
    uint32_t endpoints_count;
    uint32_t endpoint; /* index of the current endpoint, normally the last that responded */
    char endpoints[ENDPOINTS_MAX][ENDPOINT_BYTES_MAX];
    char addresses[ENDPOINTS_MAX][ENDPOINT_BYTES_MAX]; /* the endpoints without their schemes */
    struct client_names *names;                        /* owned; the DNS cache for `addresses` */
    struct trilith_credentials *credentials;           /* owned; may be NULL */
    bool is_single_attempt;
    bool is_single_round;
    uint32_t lookup_s;   /* time for the first DNS lookup, in addition to the request's timeout */
    uint64_t attempt_ms; /* the timeout of one attempt; 0 if none */
    struct client_stop stop;
    void (*on_waiting)(const char *reason); /* NULL after its call, or after any response */
    void (*on_permanent_key)(void);         /* NULL after its call */
    struct client_scans scans;
    struct client_cluster cluster;
    bool checks_cluster;
    char cluster_id[CLUSTER_ID_BYTES]; /* the expected cluster id; "" if not known yet */
    uint32_t trusted; /* index of the endpoint known to be in the cluster; ENDPOINTS_MAX if none */
    bool is_silent[ENDPOINTS_MAX];        /* true if the endpoint's last request got no response */
    uint32_t slow_handshakes_count;       /* number of TLS handshakes that timed out in sequence */
    uint32_t tls_failures[ENDPOINTS_MAX]; /* number of consecutive TLS failures there */
    bool has_tls_worked;                  /* true if a TLS handshake has ever succeeded */
    char node[ENDPOINT_BYTES_MAX]; /* the only node whose responses are accepted; "" for any */
    bool is_routing;
    struct client_routes routes;
    /* The remaining fields describe the HTTP transfer in progress. */
    bool is_routed;
    uint32_t sends_count; /* number of connections on which libcurl may have sent the request */
    char error[CURL_ERROR_SIZE];
    struct client_stream *stream; /* NULL if the whole body is collected in the response */
    struct trilith_response *response;
    uint64_t idle_ms;          /* the idle timeout of a request that is not a stream; 0 if none */
    uint64_t idle_deadline_ms; /* the time at which the transfer is aborted as idle; 0 if none */
    curl_off_t moved_bytes;    /* number of body bytes sent and received so far */
};

/* An endpoint or a replica, with the cache of its addresses. */
struct target {
    const char *endpoint;
    struct client_names *names;
    uint32_t index; /* the index in `names` */
};

/* The arguments and the deadline of one request. */
struct request {
    const char *method;
    const char *path;
    const void *body;
    size_t body_bytes;
    struct curl_slist *headers; /* the caller's headers plus those that the library adds */
    bool is_write;
    bool is_renewal; /* true for a lease or lock renewal, which is safe to repeat */
    bool is_once;    /* true for a write without an Idempotency-Key, which must not arrive twice */
    uint32_t idle_s_min; /* the time that a healthy node may need before it responds */
    /* The time for which the node may hold each attempt, in addition to all timeouts. */
    uint64_t wait_ms;
    uint64_t begin_ms;
    uint64_t deadline_ms; /* when the request times out; for a stream, when its first data is due */
    struct client_stream *stream; /* may be NULL */
    uint32_t tablet; /* the tablet (key partition) whose leader to try first; 0 for none */
    /* True if this attempt goes directly to a replica, on an already verified connection. */
    bool is_routed;
};

/* ---- client_direct.c ---- */

/* Remembers the leader that the response names, if the client routes such requests. */
void client_direct_learn(struct trilith_client *client, const struct request *request,
                         const struct trilith_response *response);
/* Sends the request directly to the cached Raft leader of its key, if any. Unless CLIENT_FINAL is
 * returned, the caller must then try the configured endpoints. */
enum client_verdict client_direct_attempt(struct trilith_client *client,
                                          const struct request *whole,
                                          struct trilith_response *response);
/* Executes a request like client_run(), but may first offer a get to a follower. */
enum trilith_status client_direct_run(struct trilith_client *client, struct request *request,
                                      struct trilith_response *response);

#endif
