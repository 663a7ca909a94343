/* http_server.h - the HTTP front end: libh2o on the node's uv loop.
 *
 * Role:       Listens, routes, and serves the API families (docs/api.md). The handlers are in
 *             src/http. Talks to the node by node_write, node_read and views.
 * Thread:     the loop thread. The program ignores SIGPIPE.
 * Errors:     http_server_open(): as listen_sockets_open(); TL_ERR_INVALID also if libh2o is linked
 *             with -Bsymbolic. A read that finds a damaged table reports that to the node, and is
 *             repeated on another replica.
 */

#ifndef TL_HTTP_SERVER_H
#define TL_HTTP_SERVER_H

#include "trilith/net/pump.h"

struct http_server;

#define HTTP_CLOSE_GRACE_MS 200u

/* A prefix of --audit-reads. */
struct audited_prefix {
    uint32_t count;
    uint8_t data[SHORT_KEY_BYTES_MAX];
};

static inline struct bytes audited_prefix_bytes(const struct audited_prefix *prefix)
{
    return bytes_make(prefix->data, prefix->count);
}

struct http_server_options {
    const char *listen_host;     /* as in listen_sockets_open(); borrowed until open returns */
    uint16_t listen_port;        /* 0 for any free port */
    const char *metrics_host;    /* the host of --metrics-listen; borrowed until open returns */
    uint16_t metrics_port;       /* the port of --metrics-listen; 0 for none */
    const char *address;         /* this node's address, for Trilith-Node; borrowed until destroy */
    const char *version;         /* the program's version; static, without quotes */
    const char *data_dir;        /* where events are stored, or NULL; borrowed until open returns */
    uint64_t request_timeout_ns; /* --request-timeout */
    uint64_t progress_interval_ns; /* --watch-progress-interval */
    uint32_t value_bytes_max;      /* --max-value-size */
    uint32_t request_bytes_max;    /* --max-request-size, for etcd's API */
    uint32_t txn_ops_max;          /* --max-txn-ops, for etcd's API */
    bool allows_stepwise_deletes;  /* --allow-stepwise-deletes, for etcd's API */
    uint32_t idempotency_records;  /* --idempotency-records */
    uint32_t connections_max; /* the connection limit, which leaves descriptors for other uses */
    /* --client-memory, the limit for incomplete bodies and unsent responses. */
    size_t held_bytes_max;
    bool has_fault_injection; /* --enable-fault-injection, for /v1/faults and /v1/debug */
    bool has_string_lists; /* --list-format string, for lists and shard ids of /key-value-store */
    /* Borrowed until destroy; NULL disables authentication. */
    const struct credentials *credentials;
    bool allows_plain_http;     /* --allow-plain-http */
    const char *const *aliases; /* the hosts of --alias; borrowed until destroy */
    uint32_t aliases_count;
    bool accepts_any_host; /* --alias '*' */
    /* The prefixes of --audit-reads, none of which begins with another; borrowed until destroy.
     * They need log_relay_start(). */
    const struct audited_prefix *audited;
    uint32_t audited_count;
};

/* Opens the server, after pump_open(). After an error the caller still runs the loop once, which
 * closes and frees the handles that were opened. */
enum tl_err http_server_open(const struct http_server_options *options, struct uv_loop_s *loop,
                             struct pump *pump, struct http_server **out_server,
                             struct tl_fault *out_fault);

/* Returns the port at which the server listens. */
uint16_t http_server_port(const struct http_server *server);
/* Returns the addresses at which the server listens, in the form of listen_sockets_describe(). */
const char *http_server_listening(const struct http_server *server);

/* Records that the node is stopping as planned, and tells the other members, so that they do not
 * report a failure. Call this function when the stop begins, before http_server_close(). */
void http_server_announce_stop(struct http_server *server);
/* Stops accepting connections, responds to the requests that are under way and those that arrive
 * within HTTP_CLOSE_GRACE_MS, each with `Connection: close`, closes idle connections, and calls
 * on_closed. A connection whose client does not read its response is closed after 3 s; a request
 * that waits for the node gets its response at its deadline at the latest. After on_closed the
 * server reads no views. Call this function once, while the node is still running: before or during
 * pump_stop(), not after its on_stopped. */
void http_server_close(struct http_server *server, void (*on_closed)(void *context), void *context);
/* Frees the server after on_closed, before pump_destroy(), and outside uv_run(), because h2o runs
 * the loop once to close its handles. These handles keep uv_run() from returning by itself: use
 * uv_stop(). Accepts NULL.
 *
 * A program that does not wait for on_closed calls neither this function nor pump_destroy(),
 * because a reader of the views still exists; it simply ends. */
void http_server_destroy(struct http_server *server);

#endif
