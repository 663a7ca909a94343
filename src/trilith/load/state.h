/* state.h - the state of the running load, and what the files of the generator share. */

#ifndef TL_BENCH_STATE_H
#define TL_BENCH_STATE_H

#include <sys/socket.h>

#include "leaders.h"
#include "load.h"
#include "protocol.h"
#include "trilith/client/client_credentials.h"
#include "trilith/security/tls.h"

#define TARGETS_MAX 128u
#define LEADERS_MAX 128u                            /* the most leader addresses that are used */
#define CONNECTIONS_MAX (8u * LOAD_CONNECTIONS_MAX) /* the limit for all leaders together */
#define MILLISECOND_NS 1000000ull
#define SECOND_NS 1000000000ull
#define WARMUP_NS SECOND_NS
#define SAMPLES_MAX (64u * 1024u * 1024u)
#define FAILURES_MAX 100000u

struct target {
    struct sockaddr_storage address;
    socklen_t address_bytes;
    bool uses_tls;
    char host[256]; /* the name or address that the node's certificate must have */
    char name[288]; /* the node's address as the user wrote it */
    /* A stack of idle connections to the node, used when routing to leaders. */
    struct connection *idle;
};

/* The address of a leader or follower that the cluster has reported. Later loads in this process
 * reuse it. */
struct leader {
    char address[LEADERS_ADDRESS_BYTES];
    enum { LEADER_UNCHECKED, LEADER_USABLE, LEADER_UNUSABLE } state;
    struct target target;
};

struct connection {
    int fd; /* the socket; -1 if an idle connection has been closed */
    struct target *target;
    struct connection *next_idle;
    uint32_t watched; /* the epoll events that are registered for the socket */
    uint64_t sent_ns;
    uint64_t due_ns; /* the time from which the latency counts; 0 if that is sent_ns */
    size_t request_bytes;
    size_t request_sent;
    bool is_busy;
    enum load_mode mode; /* the mode of the current request; never the mixed mode */
    uint64_t key;
    uint64_t idempotency_key;       /* the number of the last write's key within the load */
    uint64_t sequence;              /* the last write's sequence number; 0 if its key was plain */
    raft_group tablet;              /* the key's tablet; only with routing */
    struct client_replica *replica; /* the replica at which the current get counts, or NULL */
    bool is_at_follower;
    /* The buffer of the current request, or NULL if the connection is idle. */
    char *request;
    struct tls *tls;
    struct buf *records; /* the TLS records that are being sent, or NULL */
    size_t records_sent;
    struct response response;
};

struct bench {
    const struct load_settings *settings;
    int epoll;
    struct prng prng;
    struct target targets[TARGETS_MAX];
    struct trilith_credentials *credentials; /* an owned copy that follows its files, or NULL */
    uint64_t files_hash; /* the version of the credentials in `trust` and `authorization` */
    uint64_t refused_ns; /* the time of the last 401 response or TLS failure */
    /* The trusted certificate authorities, or NULL if no target uses TLS. */
    struct tls_trust *trust;
    char authorization[TOKEN_TEXT_BYTES + 32]; /* the Authorization header line, or "" */
    uint32_t targets_count;
    uint64_t id; /* a random number; the first half of each idempotency key */
    uint64_t idempotency_keys_count;
    bool is_routing;
    struct leaders map; /* the tablets' leaders at the beginning of the load */
    struct leader leaders[LEADERS_MAX];
    uint32_t leaders_count;
    struct leader *routes[TABLETS_COUNT]; /* the usable leader of each tablet from 1 on, or NULL */
    /* The target of each node in map.replicas, or NULL if the node gets no gets as a follower. */
    struct target *followers[CLIENT_REPLICAS_MAX];
    struct connection *connections; /* an array of CONNECTIONS_MAX items */
    uint32_t connections_count;
    uint32_t connections_max; /* the connection limit, derived from the limit of open files */
    char *body;               /* the body of every put */
    size_t body_bytes;
    uint64_t start_ns;
    uint64_t end_ns;
    uint64_t responded_ns; /* the time of the last response on any connection */
    uint64_t checked_ns;
    uint32_t next_key;                  /* with is_once, the next key to request */
    uint64_t failed_keys[FAILURES_MAX]; /* with is_once, the keys to retry after all others */
    uint32_t failed_keys_count;
    uint32_t busy_count;
    uint64_t begun_count; /* the requests that have begun */
    /* A FIFO ring of the connections that wait for a request to become due. */
    struct connection *waiting[LOAD_CONNECTIONS_MAX];
    uint32_t waiting_first;
    uint32_t waiting_count;
    uint32_t *latencies_us; /* the first SAMPLES_MAX latencies */
    size_t latencies_count;
    struct load_result result;
};
extern struct bench bench;

/* ---- routing.c ---- */

void load_resolve_targets(void);
/* Stops routing to a leader whose connection has broken, until a response names that leader
 * again. */
void load_forget_leader(const struct target *target);
void load_begin_routing(void);
/* Returns the target that follows the connection's own by `steps`, or any target for a leader. */
struct target *load_target_after(const struct connection *c, uint32_t steps);
/* Sets the tablet of the connection's key, and counts a get at its replica. Returns the node that
 * should get the request. */
struct target *load_choose_target(struct connection *c, bool may_use_follower);
void load_end_get(struct connection *c, bool is_served);
/* Returns the connection that has taken over the request of `c`. That is `c` itself if no further
 * connection can be opened, which costs a hop. */
struct connection *load_hand_over(struct connection *c, struct target *target);
/* A node that is unavailable may be cut off or removed, so the leader that it names is ignored. */
void load_note_leader(const struct connection *c);

/* ---- credentials.c ---- */

/* Reads the files of the credentials again if that is due, and adopts their changes. */
void load_refresh_credentials(uint64_t now_ns);
void load_begin_credentials(void);
/* Records a 401 response or a TLS failure, and returns whether the load may continue. */
bool load_tolerate_refusal(bool is_tls_failure);
/* Ends the load after an authentication error. Retries would fail in the same way and distort the
 * measurement. */
void load_deny(const struct connection *c, const char *what, const char *reason,
               const char *advice);
void load_note_denial(const struct connection *c);

/* ---- requests.c ---- */

/* Builds the body of a put: random letters, in the envelope of the API family. */
void load_make_body(void);
/* Gives a new write the next sequence number of the connection's session, or a plain key. */
void load_choose_idempotency_key(struct connection *c);
void load_write_request(struct connection *c);
/* Chooses the connection's next request. Returns false if no key is left to request or retry. */
bool load_choose_request(struct connection *c);
/* Consumes received bytes. Returns whether the response is complete. */
bool load_consume(struct connection *c, const char *data, size_t count);

/* ---- results.c ---- */

/* Returns the scheduled time of the next request, or 0 without a fixed rate. */
uint64_t load_next_due_ns(void);
void load_count_response(struct connection *c);
void load_sum_up(struct load_result *out_result);

#endif
