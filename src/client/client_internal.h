/* client_internal.h - declarations shared by the files of libtrilith. */

#ifndef TRILITH_CLIENT_INTERNAL_H
#define TRILITH_CLIENT_INTERNAL_H

#include "trilith/client.h"

/* "/v1/kv/" and the key percent-encoded, then `suffix`. Malloced; NULL when out of memory. */
char *client_kv_path(const void *key, size_t key_bytes, const char *suffix);

/* "/v1/kv?" and the options. Malloced; NULL when out of memory. */
char *client_scan_path(const struct trilith_scan_options *options);

#define CLIENT_SILENCE_S_MIN 1u
/* A server answers a count at the latest after its --request-timeout (5 s), with the rows counted
 * so far. */
#define CLIENT_COUNT_SILENCE_S_MIN 6u

/* Like trilith_request(). A node may send nothing for at least `silence_s_min` before the client
 * tries the next one, whatever the number of endpoints. */
enum trilith_status client_request(struct trilith_client *client, const char *method,
                                   const char *path, const void *body, size_t body_bytes,
                                   const struct trilith_header *headers, bool is_write,
                                   uint32_t silence_s_min, struct trilith_response *out_response);

/* Like trilith_request(), for a request that is best sent to the leader of `tablet` (0: none). */
enum trilith_status client_request_routed(struct trilith_client *client, uint32_t tablet,
                                          const char *method, const char *path, const void *body,
                                          size_t body_bytes, const struct trilith_header *headers,
                                          bool is_write, struct trilith_response *out_response);

/* "/v1/watch?" and the options, with `since` in place of theirs ("": none). Malloced; NULL when out
 * of memory. */
char *client_watch_path(const struct trilith_watch_options *options, const char *since);

/* Initializes the response, sets its message, and returns `status`. */
enum trilith_status client_fail(struct trilith_response *out_response, enum trilith_status status,
                                const char *message);

bool client_is_stopped(const struct trilith_client *client);

/* Limits each attempt of the next requests, so that a node that hangs does not use up the time in
 * which something with this TTL has to be renewed. 0 removes the limit. */
void client_hurry(struct trilith_client *client, uint32_t ttl_s);

/* ---- streams ---- */

#define CLIENT_WATCH_SILENCE_MS 40000u /* a node sends a line at least every 30 s */

/* A GET whose response does not end. The owner sets the first four fields. */
struct client_stream {
    /* Returns the malloced path for the next attempt, or NULL when out of memory. */
    char *(*begin)(struct client_stream *stream);
    /* Takes a piece of the body of a 200. Returns whether the attempt continues. */
    bool (*take)(struct client_stream *stream, const char *data, size_t bytes);
    void *context;
    uint32_t silence_ms; /* after the first piece */
    /* `take` sets these. They are reset before each attempt. */
    bool is_over;                    /* the owner wants no more */
    bool is_broken;                  /* another attempt would fail in the same way */
    bool has_served;                 /* the node has sent something useful */
    bool has_moved;                  /* the next attempt will have a later position */
    struct trilith_response failure; /* the code and the message of an error in the stream */
};

/* Reads the stream from one endpoint after the other. Returns as trilith_watch() does. */
enum trilith_status client_follow(struct trilith_client *client, struct client_stream *stream,
                                  struct trilith_response *out_response);

/* Like trilith_watch(), with another limit for the silence of an open watch. */
enum trilith_status client_watch(struct trilith_client *client,
                                 const struct trilith_watch_options *options, uint32_t silence_ms,
                                 struct trilith_response *out_response);

/* ---- client_names.c ---- */

#define CLIENT_ENDPOINTS_MAX 32u
#define CLIENT_ENDPOINT_BYTES_MAX 280u
#define CLIENT_HINT_BYTES 1024u
struct client_names;
/* Each endpoint is HOST:PORT, without a scheme. NULL when out of memory. */
struct client_names *client_names_create(char endpoints[][CLIENT_ENDPOINT_BYTES_MAX],
                                         uint32_t count);
void client_names_destroy(struct client_names *names); /* accepts NULL */
/* Waits until the name of *endpoint is resolved. If another endpoint is resolved earlier, it is
 * used instead and set in *endpoint. A name keeps its addresses when a later look-up fails.
 *
 * deadline_ms  on CLOCK_MONOTONIC
 * out_hint     for CURLOPT_RESOLVE; "": the host is a literal
 *
 * false: the name does not resolve, or not before the deadline. */
bool client_names_await(struct client_names *names, uint32_t *endpoint, uint64_t deadline_ms,
                        char out_hint[CLIENT_HINT_BYTES]);

/* ---- client_routes.c ---- */

#define CLIENT_TABLETS_COUNT 24u
#define CLIENT_LEADERS_MAX 16u /* the members of a cluster */
#define CLIENT_HOPS_MIN 8u     /* for fewer, the check of a leader costs more than it saves */
#define CLIENT_ROUTE_PAUSE_MS_MIN 1000u
#define CLIENT_ROUTE_PAUSE_MS_MAX 600000u

/* A node that a response has named as a leader. */
struct client_leader {
    char address[CLIENT_ENDPOINT_BYTES_MAX]; /* "": the place is free */
    struct client_names *names;              /* owned; of the address */
    bool is_checked;   /* the open connection leads to a node of the cluster */
    uint64_t named_at; /* hops_count when a response last named it */
    uint64_t pause_ms; /* after its last failure; 0: it has served since then */
    uint64_t retry_ms; /* it is not used before this time */
};

/* All zeros is the initial state. */
struct client_routes {
    uint64_t hops_count; /* the responses that have named a leader */
    bool has_reached;    /* some leader has served a request */
    uint64_t retry_ms;   /* no leader is used before this time */
    struct client_leader *of_tablets[CLIENT_TABLETS_COUNT]; /* in `leaders`; NULL: not known */
    struct client_leader leaders[CLIENT_LEADERS_MAX];
};

uint32_t client_tablet_of_key(const void *key, size_t key_bytes); /* 1 to 24 */
void client_routes_clear(struct client_routes *routes);
/* Takes the Trilith-Leader of a response for a key of the tablet. A malformed one is ignored. */
void client_routes_learn(struct client_routes *routes, uint32_t tablet, const char *address);
/* Returns NULL if the request should go to the endpoints. */
struct client_leader *client_routes_find(struct client_routes *routes, uint32_t tablet,
                                         uint64_t now_ms);
void client_routes_note_success(struct client_routes *routes, struct client_leader *leader);
/* lost_ms is the time that the failed attempt has taken. */
void client_routes_note_failure(struct client_routes *routes, struct client_leader *leader,
                                uint64_t lost_ms, uint64_t now_ms);

/* What the result of one attempt means for the request. */
enum client_verdict {
    CLIENT_FINAL,         /* the caller gets the answer */
    CLIENT_OTHER_CLUSTER, /* nothing was sent, because the endpoints are in different clusters */
    CLIENT_TLS_FAILED,    /* nothing was sent, and a repeat at this endpoint would fail as well */
    CLIENT_NOT_EXECUTED,  /* certainly not executed: another endpoint may be tried */
    CLIENT_MAYBE_EXECUTED /* may have been executed: unknown unless a repeat has an answer */
};

/* Judges an HTTP answer by status and the error body's "outcome" ("" when there is none). */
enum client_verdict client_judge(int http_status, const char *outcome);

/* Whether the time for another attempt is over. A write that may have been executed is not repeated
 * when the cluster may have forgotten its key, because it would be executed again. */
bool client_is_over(uint64_t elapsed_ms, uint64_t timeout_ms, bool is_unknown);

#endif
