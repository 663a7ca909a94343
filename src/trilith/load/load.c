/* load.c - see load.h.
 *
 * One thread serves all connections with epoll. Every latency is kept, so that quantiles are exact.
 * A request whose connection breaks is sent again to the next node.
 *
 * A request that is sent again keeps its idempotency key and its sequence number.
 *
 * With routing, the key is chosen first, so that the speed of a node does not bias the keys.
 * If another node leads the key, the connection becomes idle, and an idle connection to that node,
 * or a new one, takes over. So the number of busy connections does not change.
 *
 * A get that a follower does not serve in time is sent to the leader, and is not a failure.
 */

#include "load.h"

#include <err.h>
#include <errno.h>
#include <inttypes.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "leaders.h"
#include "protocol.h"
#include "trilith/base/alloc.h"
#include "trilith/base/assert.h"
#include "trilith/base/clock.h"
#include "trilith/base/prng.h"
#include "trilith/client/client_credentials.h"
#include "trilith/security/tls.h"

#define TARGETS_MAX 128u
#define LEADERS_MAX 128u                            /* the most leader addresses that are used */
#define CONNECTIONS_MAX (8u * LOAD_CONNECTIONS_MAX) /* the limit for all leaders together */
#define OTHER_FILES_MAX 24u
#define MILLISECOND_NS 1000000ull
#define SECOND_NS 1000000000ull
#define WARMUP_NS SECOND_NS
/* The time after which a silent connection is dropped; twice a node's default request timeout. */
#define SILENCE_NS 10000000000ull
#define SILENCE_CHECK_MS 100
#define ABORT_NS 30000000000ull /* the time without any response that aborts the load */
#define SAMPLES_MAX (64u * 1024u * 1024u)
#define FAILURES_MAX 100000u
#define REFUSAL_PAUSE_US 100000u /* keeps retries of refused credentials below FAILURES_MAX */
/* The size limit of a transaction's body, which must fit into REQUEST_HEAD_BYTES_MAX with the
 * headers. */
#define TRANSFER_BYTES_MAX 256u

const struct load_family load_kv_family = {"kv", "/v1/kv/bench/", "", "", NULL, "bench/"};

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

static struct {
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
} bench;

/* Returns whether the load must end. With is_once there is no time limit. */
static bool is_over(uint64_t now_ns)
{
    const volatile sig_atomic_t *is_stopped = bench.settings->is_stopped;
    if (is_stopped != NULL && *is_stopped != 0) return true;
    uint32_t requests_count = bench.settings->requests_count;
    if (requests_count > 0 && bench.result.ok_count >= requests_count) return true;
    return !bench.settings->is_once && now_ns >= bench.end_ns;
}

/* Resolves a name of the form HOST:PORT. Returns the result of getaddrinfo(). */
static int resolve_target(struct target *target, const char *name)
{
    target->uses_tls = client_uses_tls(name, bench.settings->credentials);
    (void)snprintf(target->name, sizeof target->name, "%s", name);
    const char *host = name + strlen(client_scheme_of(name));
    const char *colon = strrchr(host, ':');
    int brackets_count = host[0] == '[' && colon[-1] == ']' ? 1 : 0;
    (void)snprintf(target->host, sizeof target->host, "%.*s",
                   (int)(colon - host) - 2 * brackets_count, host + brackets_count);
    const struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
    struct addrinfo *found = NULL;
    int rc = getaddrinfo(target->host, colon + 1, &hints, &found);
    if (rc != 0) return rc;
    memcpy(&target->address, found->ai_addr, found->ai_addrlen);
    target->address_bytes = found->ai_addrlen;
    freeaddrinfo(found);
    return 0;
}

static void resolve_targets(void)
{
    char *list = strdup(bench.settings->targets);
    char *rest = list;
    for (char *name; (name = strsep(&rest, ",")) != NULL;) {
        bool has_port = strchr(name + strlen(client_scheme_of(name)), ':') != NULL;
        if (!has_port || bench.targets_count == TARGETS_MAX) {
            errx(2, "a load needs 1 to %u nodes, HOST:PORT,HOST:PORT,...", TARGETS_MAX);
        }
        struct target *target = &bench.targets[bench.targets_count++];
        target->idle = NULL;
        char message[TRILITH_MESSAGE_BYTES];
        if (!client_check_endpoint(name, bench.settings->credentials, message))
            errx(2, "%s", message);
        int rc = resolve_target(target, name);
        if (rc != 0) errx(1, "%s: %s", target->host, gai_strerror(rc));
    }
    free(list);
}

/* ---- routing ---- */

/* Returns the leader at an address, or NULL if the address is unusable. Checking an address blocks
 * the load, so a failed address is not checked again. */
static struct leader *find_leader(const char *address)
{
    uint32_t at = 0;
    while (at < bench.leaders_count && strcmp(bench.leaders[at].address, address) != 0) at++;
    if (at == LEADERS_MAX || address[0] == '\0') return NULL;
    struct leader *leader = &bench.leaders[at];
    if (at == bench.leaders_count) {
        bench.leaders_count++;
        (void)snprintf(leader->address, sizeof leader->address, "%s", address);
    }
    if (leader->state == LEADER_UNCHECKED) {
        char endpoint[LEADERS_ENDPOINT_BYTES];
        bool is_usable = leaders_check(&bench.map, address, endpoint) &&
                         resolve_target(&leader->target, endpoint) == 0;
        leader->state = is_usable ? LEADER_USABLE : LEADER_UNUSABLE;
    }
    return leader->state == LEADER_USABLE ? leader : NULL;
}

/* Stops routing to a leader whose connection has broken, until a response names that leader
 * again. */
static void forget_leader(const struct target *target)
{
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (bench.routes[i] == NULL || &bench.routes[i]->target != target) continue;
        bench.routes[i]->state = LEADER_UNCHECKED;
        bench.routes[i] = NULL;
    }
}

static struct target **target_of_follower(const struct client_replica *follower)
{
    return &bench.followers[follower - bench.map.replicas->nodes];
}

/* Checks the followers' addresses before the load begins. If no leader is usable, the cluster is
 * probably behind a proxy, and the followers are not tried. */
static void begin_followers(void)
{
    const struct load_settings *settings = bench.settings;
    bool has_gets = settings->mode == LOAD_GET || settings->mode == LOAD_MIXED;
    bool has_leader = false;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) has_leader |= bench.routes[i] != NULL;
    if (!has_gets || !has_leader || settings->connections_count == 1)
        free(TL_TAKE(&bench.map.replicas));

    for (uint32_t i = 0; bench.map.replicas != NULL && i < bench.map.replicas->nodes_count; i++) {
        struct client_replica *replica = &bench.map.replicas->nodes[i];
        struct leader *node = find_leader(replica->address);
        *target_of_follower(replica) = node != NULL ? &node->target : NULL;
        if (node == NULL) replica->retry_ns = UINT64_MAX;
    }
}

static void begin_routing(void)
{
    const struct load_settings *settings = bench.settings;
    /* Local reads are not routed to leaders, because they ask for the target's own replica. */
    bench.is_routing = !settings->is_unrouted && settings->family->key != NULL &&
                       strstr(settings->query, "consistency=local") == NULL &&
                       leaders_read(settings->targets, settings->credentials, &bench.map);
    for (uint32_t i = 0; i < bench.leaders_count; i++) bench.leaders[i].target.idle = NULL;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        bench.routes[i] = bench.is_routing ? find_leader(bench.map.addresses[i]) : NULL;
    }
    begin_followers();

    /* Routing keeps idle connections to each leader, so it needs more open files. */
    struct rlimit limit;
    bench.connections_max = settings->connections_count;
    if (!bench.is_routing || getrlimit(RLIMIT_NOFILE, &limit) != 0) return;
    limit.rlim_cur = TL_MIN(limit.rlim_max, CONNECTIONS_MAX + OTHER_FILES_MAX);
    if (limit.rlim_cur <= settings->connections_count + OTHER_FILES_MAX) return;
    if (setrlimit(RLIMIT_NOFILE, &limit) != 0) return;
    bench.connections_max = (uint32_t)limit.rlim_cur - OTHER_FILES_MAX;
}

/* Returns the target that follows the connection's own by `steps`, or any target for a leader. */
static struct target *target_after(const struct connection *c, uint32_t steps)
{
    TL_ASSERT(bench.targets_count > 0);
    for (uint32_t i = 0; i < bench.targets_count; i++) {
        if (c->target == &bench.targets[i])
            return &bench.targets[(i + steps) % bench.targets_count];
    }
    return &bench.targets[c->key % bench.targets_count];
}

/* Sets the tablet of the connection's key, and counts a get at its replica. Returns the node that
 * should get the request. */
static struct target *choose_target(struct connection *c, bool may_use_follower)
{
    if (!bench.is_routing) return c->target;
    char key[128];
    (void)snprintf(key, sizeof key, "%s%010" PRIu64, bench.settings->family->key, c->key);
    c->tablet = tablet_of_key(bytes_of(key));

    const struct client_replicas *replicas = c->mode == LOAD_GET ? bench.map.replicas : NULL;
    struct client_replica *follower =
        replicas != NULL && may_use_follower
            ? client_replicas_choose(replicas, c->tablet, clock_monotonic_ns())
            : NULL;
    c->is_at_follower = follower != NULL;
    c->replica = follower != NULL ? follower : client_replicas_leader(replicas, c->tablet);
    if (c->replica != NULL) client_replica_begin_get(c->replica);
    if (follower != NULL) return *target_of_follower(follower);

    struct leader *leader = bench.routes[c->tablet - 1];
    return leader != NULL ? &leader->target : target_after(c, 0);
}

static void end_get(struct connection *c, bool is_served)
{
    if (c->replica == NULL) return;
    client_replica_end_get(TL_TAKE(&c->replica), is_served, c->sent_ns, clock_monotonic_ns());
}

/* Returns the connection that has taken over the request of `c`. That is `c` itself if no further
 * connection can be opened, which costs a hop. */
static struct connection *hand_over(struct connection *c, struct target *target)
{
    struct connection *next = target->idle;
    if (next != NULL) {
        target->idle = next->next_idle;
    } else if (bench.connections_count < bench.connections_max) {
        next = &bench.connections[bench.connections_count++];
        *next = (struct connection){.fd = -1, .target = target};
    } else {
        return c;
    }

    next->is_busy = true;
    next->mode = c->mode;
    next->key = c->key;
    next->tablet = c->tablet;
    next->due_ns = c->due_ns;
    next->replica = TL_TAKE(&c->replica);
    next->is_at_follower = c->is_at_follower;
    next->request = TL_TAKE(&c->request);

    c->is_busy = false;
    c->next_idle = c->target->idle;
    c->target->idle = c;
    return next;
}

/* ---- keys ---- */

/* Returns a rank in 1 to `count` with a probability that is proportional to 1 / rank. Each of the
 * `bits` ranges [2^n, 2^(n+1)) is equally likely, and rejections correct the shape within it. */
static uint64_t draw_rank(struct prng *prng, uint64_t count, unsigned bits)
{
    for (;;) {
        uint64_t first = 1ull << prng_below(prng, bits);
        uint64_t rank = first + prng_below(prng, first);
        if (rank <= count && prng_below(prng, rank) < first) return rank;
    }
}

/* Returns the image of `key` under a fixed permutation of the keys below `count`. Each step
 * permutes the numbers of `bits` bits, so the walk returns to the range of the keys. */
static uint64_t scatter_key(uint64_t key, uint64_t count, unsigned bits)
{
    do {
        for (unsigned round = 0; round < 3; round++) {
            key = (key + 1) * 0x9e3779b97f4a7c15ull % (1ull << bits);
            key ^= key >> (bits / 2 + 1);
        }
    } while (key >= count);
    return key;
}

uint64_t load_draw_key(const struct load_settings *settings, struct prng *prng)
{
    uint32_t count = settings->keys_count;
    if (!settings->is_skewed) return prng_below(prng, count);
    unsigned bits = 32u - (unsigned)__builtin_clz(count);
    return scatter_key(draw_rank(prng, count, bits) - 1, count, bits);
}

/* ---- requests ---- */

static void use_credentials(void)
{
    const struct trilith_credentials *credentials = bench.credentials;
    if (credentials != NULL) bench.files_hash = credentials->files_hash;
    tls_trust_destroy(TL_TAKE(&bench.trust));
    bench.authorization[0] = '\0';
    if (credentials != NULL && credentials->token[0] != '\0') {
        (void)snprintf(bench.authorization, sizeof bench.authorization,
                       "Authorization: Bearer %s\r\n", credentials->token);
    }

    for (uint32_t i = 0; i < bench.targets_count && bench.trust == NULL; i++) {
        if (!bench.targets[i].uses_tls) continue;
        bench.trust = tls_trust_create(credentials != NULL ? credentials->authorities : NULL);
        if (bench.trust == NULL) errx(1, "the certificates of the CAs cannot be loaded");
        if (credentials != NULL && credentials->certificate != NULL &&
            !tls_trust_present(bench.trust, credentials->certificate, credentials->key)) {
            errx(1, "the client certificate has a key or a signature that is too weak");
        }
    }
}

/* Reads the files of the credentials again if that is due, and adopts their changes. */
static void refresh_credentials(uint64_t now_ns)
{
    if (bench.credentials == NULL) return;
    uint64_t now_ms = now_ns / MILLISECOND_NS;
    if (now_ms >= bench.credentials->check_ms) client_credentials_reload(bench.credentials, now_ms);
    if (bench.credentials->files_hash != bench.files_hash) use_credentials();
}

static void begin_credentials(void)
{
    if (bench.settings->credentials != NULL) {
        bench.credentials = client_credentials_copy(bench.settings->credentials);
        if (bench.credentials == NULL) err(1, "malloc");
    }
    use_credentials();
    refresh_credentials(clock_monotonic_ns());
}

/* Records a 401 response or a TLS failure, and returns whether the load may continue. */
static bool tolerate_refusal(bool is_tls_failure)
{
    if (bench.credentials == NULL) return false;
    bench.refused_ns = clock_monotonic_ns();
    bool may_retry = client_credentials_may_retry(bench.credentials, is_tls_failure,
                                                  bench.refused_ns / MILLISECOND_NS);
    refresh_credentials(bench.refused_ns);
    return may_retry;
}

static bool has_idempotency_key(const struct connection *c)
{
    return c->mode != LOAD_GET && bench.settings->idempotency != LOAD_NO_KEYS;
}

/* Gives a new write the next sequence number of the connection's session, or a plain key. */
static void choose_idempotency_key(struct connection *c)
{
    if (!has_idempotency_key(c)) return;
    bool is_in_session = bench.settings->idempotency == LOAD_SESSIONS;
    if (!is_in_session || c->sequence == 0) c->idempotency_key = ++bench.idempotency_keys_count;
    c->sequence = is_in_session ? c->sequence + 1 : 0;
}

/* Writes the body of a transfer. The tag of its first key is the key of a put, so that both have
 * the same route. */
static struct bytes write_transfer(const struct connection *c, char space[TRANSFER_BYTES_MAX])
{
    const struct load_settings *settings = bench.settings;
    uint64_t other = c->mode == LOAD_TRANSFER ? load_draw_key(settings, &bench.prng) : c->key;
    int count = snprintf(space, TRANSFER_BYTES_MAX,
                         "{\"then\":[{\"op\":\"incr\",\"key\":\"{%s%010" PRIu64 "}a\",\"by\":-1},"
                         "{\"op\":\"incr\",\"key\":\"{%s%010" PRIu64 "}b\"}]}",
                         settings->family->key, c->key, settings->family->key, other);
    TL_ASSERT(count > 0 && (size_t)count < TRANSFER_BYTES_MAX);
    return bytes_make(space, (size_t)count);
}

static void write_http(struct connection *c)
{
    static const char *const methods[] = {
        [LOAD_PUT] = "PUT", [LOAD_GET] = "GET", [LOAD_DELETE] = "DELETE"};
    size_t space = bench.settings->value_bytes + REQUEST_HEAD_BYTES_MAX;
    char transfer[TRANSFER_BYTES_MAX];
    bool is_transfer = c->mode >= LOAD_TRANSFER;
    struct bytes body =
        is_transfer ? write_transfer(c, transfer) : bytes_make(bench.body, bench.body_bytes);

    int head =
        is_transfer
            ? snprintf(c->request, space, "POST /v1/txn HTTP/1.1\r\nHost: bench\r\n%s",
                       bench.authorization)
            : snprintf(c->request, space, "%s %s%010" PRIu64 "%s HTTP/1.1\r\nHost: bench\r\n%s",
                       methods[c->mode], bench.settings->family->path, c->key,
                       bench.settings->query, bench.authorization);

    if (has_idempotency_key(c)) {
        head += snprintf(c->request + head, space - (size_t)head,
                         "Idempotency-Key: %016" PRIx64 "-%" PRIx64 "\r\n", bench.id,
                         c->idempotency_key);
    }
    if (has_idempotency_key(c) && c->sequence > 0) {
        /* The nonce only has to cost the server as much as that of a library. */
        head += snprintf(c->request + head, space - (size_t)head,
                         "Trilith-Sequence: %" PRIu64 "\r\nTrilith-Nonce: %" PRIu64 "\r\n",
                         c->sequence, bench.id / 4 + c->sequence);
    }

    c->response.head_bytes = 0;
    c->response.is_head_done = false;
    if (c->mode != LOAD_PUT && !is_transfer) {
        memcpy(c->request + head, "\r\n", 2);
        c->request_bytes = (size_t)head + 2;
        return;
    }
    head += snprintf(c->request + head, space - (size_t)head, "Content-Length: %zu\r\n\r\n",
                     body.count);
    memcpy(c->request + head, body.data, body.count);
    c->request_bytes = (size_t)head + body.count;
}

static void write_request(struct connection *c)
{
    const struct load_family *family = bench.settings->family;
    if (family->protocol == NULL) {
        write_http(c);
    } else if (c->mode >= LOAD_COUNT) {
        c->request_bytes = family->protocol->write_many(&c->response, c->request, bench.settings,
                                                        &bench.prng, bench.body);
    } else {
        TL_ASSERT(c->mode != LOAD_DELETE);
        char name[64];
        (void)snprintf(name, sizeof name, "%s%010" PRIu64, family->path, c->key);
        c->request_bytes =
            family->protocol->write(&c->response, c->request, name,
                                    c->mode == LOAD_PUT ? bench.body : NULL, bench.body_bytes);
    }
    c->request_sent = 0;
    c->sent_ns = clock_monotonic_ns();
}

/* Chooses the next key in order. Returns false if no key is left. */
static bool choose_next_key(struct connection *c)
{
    if (bench.next_key < bench.settings->keys_count) {
        c->key = bench.next_key++;
        return true;
    }
    if (bench.failed_keys_count == 0) return false;
    c->key = bench.failed_keys[--bench.failed_keys_count];
    return true;
}

/* Chooses the connection's next request. Returns false if no key is left to request or retry. */
static bool choose_request(struct connection *c)
{
    const struct load_settings *settings = bench.settings;
    if (settings->is_once) {
        if (!choose_next_key(c)) return false;
    } else {
        c->key = load_draw_key(settings, &bench.prng);
    }
    c->mode = settings->mode;
    if (c->mode == LOAD_MIXED) c->mode = prng_chance(&bench.prng, 500000) ? LOAD_PUT : LOAD_GET;
    return true;
}

static void watch(struct connection *c, uint32_t events, int operation)
{
    if (operation == EPOLL_CTL_MOD && events == c->watched) {
        return;
    }
    c->watched = events;
    struct epoll_event event = {.events = events, .data.ptr = c};
    if (epoll_ctl(bench.epoll, operation, c->fd, &event) != 0) {
        err(1, "epoll_ctl");
    }
}

static void connect_start(struct connection *c);
static void connect_again(struct connection *c);

/* Ends the load after an authentication error. Retries would fail in the same way and distort the
 * measurement. */
static void deny(const struct connection *c, const char *what, const char *reason,
                 const char *advice)
{
    (void)snprintf(bench.result.denial, sizeof bench.result.denial, "%s: %s (%s); %s",
                   c->target->name, what, reason, advice);
}

/* Sends pending TLS records, and the request as soon as the handshake is complete. */
static void send_records(struct connection *c)
{
    if (tls_state(c->tls) == TLS_ESTABLISHED && c->request_sent == 0) {
        const struct bytes request = bytes_make(c->request, c->request_bytes);
        c->request_sent = c->request_bytes;
        if (!tls_write(c->tls, &request, 1)) {
            connect_again(c);
            return;
        }
    }

    while (c->records != NULL || (c->records = tls_take_output(c->tls)) != NULL) {
        ssize_t count = send(c->fd, c->records->data + c->records_sent,
                             c->records->count - c->records_sent, MSG_NOSIGNAL);
        if (count < 0 && errno == EAGAIN) break;
        if (count < 0) {
            connect_again(c);
            return;
        }
        c->records_sent += (size_t)count;
        if (c->records_sent < c->records->count) continue;
        buf_release(TL_TAKE(&c->records));
        c->records_sent = 0;
    }

    watch(c, c->records != NULL ? EPOLLIN | EPOLLOUT : EPOLLIN, EPOLL_CTL_MOD);
}

static void send_request(struct connection *c)
{
    if (c->tls != NULL) {
        send_records(c);
        return;
    }

    while (c->request_sent < c->request_bytes) {
        ssize_t count = send(c->fd, c->request + c->request_sent,
                             c->request_bytes - c->request_sent, MSG_NOSIGNAL);
        if (count < 0 && errno == EAGAIN) {
            watch(c, EPOLLIN | EPOLLOUT, EPOLL_CTL_MOD);
            return;
        }
        if (count < 0) {
            connect_again(c);
            return;
        }

        c->request_sent += (size_t)count;
        if (c->request_sent == c->request_bytes) {
            watch(c, EPOLLIN, EPOLL_CTL_MOD);
        }
    }
}

static void disconnect(struct connection *c)
{
    if (c->fd >= 0) (void)close(c->fd);
    c->fd = -1;
    tls_destroy(TL_TAKE(&c->tls));
    buf_release(TL_TAKE(&c->records));
    c->records_sent = 0;
}

static void end_connection(struct connection *c)
{
    end_get(c, false);
    c->is_busy = false;
    bench.busy_count--;
    disconnect(c);
}

/* Returns the scheduled time of the next request, or 0 without a fixed rate. */
static uint64_t next_due_ns(void)
{
    uint64_t rate = bench.settings->rate;
    if (rate == 0) return 0;
    return bench.start_ns + bench.begun_count / rate * SECOND_NS +
           bench.begun_count % rate * SECOND_NS / rate;
}

static void route_request(struct connection *c, bool may_use_follower)
{
    struct target *target = choose_target(c, may_use_follower);
    /* A connection that is not open yet can simply change its target. */
    if (target != c->target && c->fd < 0) c->target = target;
    if (target != c->target) c = hand_over(c, target);
    if (c->fd < 0) connect_start(c);
    choose_idempotency_key(c);
    write_request(c);
    send_request(c);
}

static void begin_request(struct connection *c)
{
    if (is_over(clock_monotonic_ns()) || !choose_request(c)) {
        end_connection(c);
        return;
    }
    c->due_ns = next_due_ns();
    bench.begun_count++;
    route_request(c, true);
}

/* Sends a get that a follower has not served to the leader. Its latency includes both attempts. */
static void leave_follower(struct connection *c)
{
    end_get(c, false);
    disconnect(c);
    if (c->due_ns == 0) c->due_ns = c->sent_ns;
    route_request(c, false);
}

static void next_request(struct connection *c)
{
    if (bench.settings->rate == 0) {
        begin_request(c);
        return;
    }
    c->is_busy = false;
    bench.busy_count--;
    bench.waiting[(bench.waiting_first + bench.waiting_count++) % LOAD_CONNECTIONS_MAX] = c;
}

static void begin_due_requests(uint64_t now_ns)
{
    while (bench.waiting_count > 0 && (next_due_ns() <= now_ns || is_over(now_ns))) {
        struct connection *c = bench.waiting[bench.waiting_first];
        bench.waiting_first = (bench.waiting_first + 1) % LOAD_CONNECTIONS_MAX;
        bench.waiting_count--;
        c->is_busy = true;
        bench.busy_count++;
        begin_request(c);
    }
}

static void connect_start(struct connection *c)
{
    const struct target *target = c->target;
    c->fd = socket(target->address.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (c->fd < 0) {
        err(1, "socket");
    }
    int on = 1;
    /* A failure to set TCP_NODELAY only costs speed. */
    (void)setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    /* If connect() fails, epoll reports the error, and the request then counts as failed. */
    (void)connect(c->fd, (const struct sockaddr *)&target->address, target->address_bytes);
    if (target->uses_tls) {
        c->tls = tls_connect(bench.trust, target->host);
        if (tls_handshake(c->tls) == TLS_FAILED)
            errx(2, "%s: %s", target->name, tls_failure(c->tls));
    }
    watch(c, EPOLLIN | EPOLLOUT, EPOLL_CTL_ADD);
}

/* The connection broke: its request counts as failed, and is sent again to the next node. */
static void connect_again(struct connection *c)
{
    if (c->is_at_follower) {
        leave_follower(c);
        return;
    }
    end_get(c, false);
    bench.result.failed_count++;
    if (is_over(clock_monotonic_ns())) {
        end_connection(c);
        return;
    }
    disconnect(c);
    forget_leader(c->target);
    c->target = target_after(c, 1);
    connect_start(c);
    memset(&c->response, 0, sizeof c->response);
    write_request(c);
}

static void note_denial(const struct connection *c)
{
    if (c->response.status == 401) {
        deny(c, "the token is missing or unknown", "HTTP 401", CLIENT_ADVICE_TOKEN);
    } else if (strstr(c->response.head, "tls_required") != NULL) {
        deny(c, "the node accepts requests only over TLS", "HTTP 403", CLIENT_ADVICE_TLS);
    } else {
        deny(c, "the request is forbidden", "HTTP 403", "use a token with the right to these keys");
    }
}

/* A node that is unavailable may be cut off or removed, so the leader that it names is ignored. */
static void note_leader(const struct connection *c)
{
    bool is_unavailable = c->response.status == 503 || c->response.status == 504;
    if (bench.is_routing && is_unavailable) bench.routes[c->tablet - 1] = NULL;
    if (c->response.leader_at == 0) return;
    bench.result.forwarded_count++;
    if (!bench.is_routing || is_unavailable) return;
    const char *value = c->response.head + c->response.leader_at;
    value += strspn(value, " ");
    char address[LEADERS_ADDRESS_BYTES];
    (void)snprintf(address, sizeof address, "%.*s", (int)strcspn(value, "\r"), value);
    bench.routes[c->tablet - 1] = find_leader(address);
}

static bool is_measured(uint64_t began_ns)
{
    return bench.settings->is_once || began_ns >= bench.start_ns + WARMUP_NS;
}

static void record_latency(uint64_t began_ns, uint64_t now_ns)
{
    if (!is_measured(began_ns) || bench.latencies_count == SAMPLES_MAX) return;
    uint64_t latency_us = (now_ns - began_ns) / 1000;
    bench.latencies_us[bench.latencies_count++] = (uint32_t)TL_MIN(latency_us, UINT32_MAX);
}

/* Records how long the requests have waited that were due before end_ns, but were never sent. */
static void record_unsent(uint64_t end_ns, uint64_t now_ns)
{
    if (bench.settings->rate == 0 || bench.settings->is_once) return;
    for (; next_due_ns() < end_ns && bench.latencies_count < SAMPLES_MAX; bench.begun_count++)
        record_latency(next_due_ns(), now_ns);
}

static void count_response(struct connection *c)
{
    uint64_t now = clock_monotonic_ns();
    int status = c->response.status;
    bench.responded_ns = now;
    bench.result.responses_count++;
    /* The responses of other nodes must not prolong the grace period of a node that refuses. */
    bool is_accepted = status != 401 && status < 500 && now > bench.refused_ns + SECOND_NS;
    if (is_accepted && bench.credentials != NULL)
        client_credentials_record_success(bench.credentials);

    if (status == 200 || status == 201) {
        bench.result.ok_count += is_measured(c->sent_ns);
        record_latency(c->due_ns != 0 ? c->due_ns : c->sent_ns, now);
    } else if (status == 404) {
        bench.result.not_found_count++;
    } else if (status == 403 || (status == 401 && !tolerate_refusal(false))) {
        bench.result.failed_count++;
        note_denial(c);
    } else {
        bench.result.failed_count++;
        bool is_kept = bench.settings->is_once && bench.failed_keys_count < FAILURES_MAX;
        if (is_kept) bench.failed_keys[bench.failed_keys_count++] = c->key;
    }
}

/* Parses the status and the content length from the complete headers of a response. */
static void parse_head(struct response *response, const char *head_end)
{
    response->status = 0;
    response->body_left = 0;
    response->leader_at = 0;
    /* A malformed status line leaves the status 0, which counts as a failure. */
    (void)sscanf(response->head, "HTTP/1.1 %d", &response->status);
    for (const char *line = response->head; line < head_end; line = strstr(line, "\r\n") + 2) {
        if (strncasecmp(line, "content-length:", 15) == 0) {
            response->body_left = strtoull(line + 15, NULL, 10);
        } else if (strncasecmp(line, "trilith-leader:", 15) == 0) {
            response->leader_at = (size_t)(line + 15 - response->head);
        }
    }
    response->is_head_done = true;
}

static bool consume_http(struct response *response, const char *data, size_t count)
{
    if (!response->is_head_done) {
        size_t space = sizeof response->head - 1 - response->head_bytes;
        size_t taken = count < space ? count : space;
        memcpy(response->head + response->head_bytes, data, taken);
        response->head_bytes += taken;
        response->head[response->head_bytes] = '\0';
        const char *end = strstr(response->head, "\r\n\r\n");
        if (end == NULL) {
            return false;
        }
        parse_head(response, end + 2);
        count += response->head_bytes - taken - (size_t)(end + 4 - response->head);
    }
    response->body_left -= count < response->body_left ? count : response->body_left;
    return response->body_left == 0;
}

/* Consumes received bytes. Returns whether the response is complete. */
static bool consume(struct connection *c, const char *data, size_t count)
{
    const struct protocol *protocol = bench.settings->family->protocol;
    return protocol == NULL ? consume_http(&c->response, data, count)
                            : protocol->consume(&c->response, data, count);
}

static void continue_handshake(struct connection *c, struct bytes received)
{
    if (tls_handshake(c->tls) != TLS_FAILED) {
        send_records(c);
        return;
    }
    if (c->is_at_follower) {
        leave_follower(c);
        return;
    }
    const char *reason = tls_failure(c->tls);
    if (received.count >= 5 && memcmp(received.data, "HTTP/", 5) == 0) {
        deny(c, "the node does not use TLS", reason, CLIENT_ADVICE_PLAIN);
    } else if (tolerate_refusal(true)) {
        connect_again(c);
    } else {
        deny(c, "the TLS handshake has failed", reason, client_certificate_advice(reason));
    }
}

/* Consumes received TLS records. Returns whether the response is complete. */
static bool consume_records(struct connection *c, struct bytes received)
{
    tls_feed(c->tls, received);
    if (tls_state(c->tls) == TLS_HANDSHAKING) {
        continue_handshake(c, received);
        return false;
    }
    static uint8_t plaintext[TLS_RECORD_BYTES];
    bool is_complete = false;
    while (!is_complete && tls_has_input(c->tls)) {
        size_t count = tls_read(c->tls, plaintext, sizeof plaintext);
        is_complete = count > 0 && consume(c, (const char *)plaintext, count);
    }
    if (!is_complete && tls_state(c->tls) != TLS_ESTABLISHED) connect_again(c);
    return is_complete;
}

/* The leader that a follower names is ignored, because a follower may lag. */
static void on_response(struct connection *c)
{
    bool is_served = c->response.status == 200 || c->response.status == 404;
    if (c->is_at_follower && !is_served) {
        leave_follower(c);
        return;
    }
    end_get(c, is_served);
    count_response(c);
    bench.result.follower_count += c->is_at_follower;
    if (!c->is_at_follower) note_leader(c);
    next_request(c);
}

static void on_readable(struct connection *c)
{
    static char data[65536];
    ssize_t count = recv(c->fd, data, sizeof data, 0);
    if (count < 0 && errno == EAGAIN) {
        return;
    }
    if (count <= 0) {
        connect_again(c);
        return;
    }
    bool is_complete = c->tls == NULL ? consume(c, data, (size_t)count)
                                      : consume_records(c, bytes_make(data, (size_t)count));
    if (is_complete) on_response(c);
}

/* Drops connections that get no response. Otherwise a stopped node or a broken link would keep the
 * load from ending. */
static void drop_silent(uint64_t now)
{
    if (now < bench.checked_ns + SILENCE_CHECK_MS * MILLISECOND_NS) return;
    bench.checked_ns = now;
    for (uint32_t i = 0; i < bench.connections_count; i++) {
        struct connection *c = &bench.connections[i];
        if (!c->is_busy) continue;
        const struct client_replica *leader =
            c->is_at_follower ? client_replicas_leader(bench.map.replicas, c->tablet) : NULL;
        uint64_t silence_ns = leader != NULL ? client_replica_patience_ns(leader) : SILENCE_NS;
        if (now > c->sent_ns + TL_MIN(silence_ns, SILENCE_NS)) connect_again(c);
    }
}

static void begin_connections(void)
{
    size_t keys_count = bench.settings->mode == LOAD_BATCH ? LOAD_BATCH_KEYS : 1;
    bench.connections_count = bench.settings->connections_count;
    for (uint32_t i = 0; i < bench.settings->connections_count; i++) {
        struct connection *c = &bench.connections[i];
        char *request =
            xmalloc(keys_count * (bench.settings->value_bytes + REQUEST_HEAD_BYTES_MAX));
        *c = (struct connection){.fd = -1,
                                 .request = request,
                                 .target = &bench.targets[i % bench.targets_count],
                                 .is_busy = true};
        bench.busy_count++;
        next_request(c);
    }
}

/* Waits for events until drop_silent() or a request is due. Returns the number of events,
 * or -1 after a signal. */
static int wait_events(struct epoll_event *events, int events_max)
{
    if (bench.waiting_count == 0)
        return epoll_wait(bench.epoll, events, events_max, SILENCE_CHECK_MS);
    /* The timeout of epoll_wait() is too coarse. */
    uint64_t now_ns = clock_monotonic_ns();
    uint64_t wait_ns = TL_MAX(next_due_ns(), now_ns) - now_ns;
    const struct timespec timeout = {.tv_nsec =
                                         (long)TL_MIN(wait_ns, SILENCE_CHECK_MS * MILLISECOND_NS)};
    int count = ppoll(&(struct pollfd){.fd = bench.epoll, .events = POLLIN}, 1, &timeout, NULL);
    return count > 0 ? epoll_wait(bench.epoll, events, events_max, 0) : count;
}

/* Runs the event loop. Returns false after too many failures, a long time without responses, or a
 * denial. */
static bool run(void)
{
    bench.start_ns = bench.responded_ns = bench.checked_ns = clock_monotonic_ns();
    bench.end_ns = bench.start_ns + WARMUP_NS + bench.settings->seconds * SECOND_NS;
    begin_connections();

    while (bench.busy_count + bench.waiting_count > 0) {
        uint64_t refused_before_ns = bench.refused_ns;
        struct epoll_event events[256];
        int count = wait_events(events, TL_COUNT_OF(events));
        for (int i = 0; i < count; i++) {
            struct connection *c = events[i].data.ptr;
            if (!c->is_busy) {
                disconnect(c); /* the node has closed an idle connection */
            } else if ((events[i].events & (EPOLLIN | EPOLLHUP | EPOLLERR)) != 0) {
                on_readable(c);
            } else {
                send_request(c);
            }
        }

        uint64_t now = clock_monotonic_ns();
        begin_due_requests(now);
        drop_silent(now);
        if (bench.result.failed_count > FAILURES_MAX || bench.result.denial[0] != '\0')
            return false;
        if (now > bench.responded_ns + ABORT_NS) return false;
        if (bench.refused_ns != refused_before_ns) (void)usleep(REFUSAL_PAUSE_US);
        refresh_credentials(now);
    }
    return true;
}

static int compare_u32(const void *a, const void *b)
{
    return TL_COMPARE(*(const uint32_t *)a, *(const uint32_t *)b);
}

static uint32_t quantile_us(unsigned permille)
{
    size_t count = bench.latencies_count;
    return count > 0 ? bench.latencies_us[(count - 1) * permille / 1000] : 0;
}

static void sum_up(struct load_result *out_result)
{
    uint64_t now = clock_monotonic_ns();
    uint64_t begin_ns = bench.start_ns + (bench.settings->is_once ? 0 : WARMUP_NS);
    uint64_t end_ns = bench.settings->is_once ? now : TL_MIN(now, bench.end_ns);
    record_unsent(end_ns, now);
    qsort(bench.latencies_us, bench.latencies_count, sizeof *bench.latencies_us, compare_u32);
    *out_result = bench.result;
    if (end_ns > begin_ns) { /* the load may have been stopped in the warm-up */
        out_result->seconds = (double)(end_ns - begin_ns) / 1e9;
        out_result->ok_per_s = (double)bench.result.ok_count / out_result->seconds;
    }
    out_result->p50_us = quantile_us(500);
    out_result->p99_us = quantile_us(990);
    out_result->p999_us = quantile_us(999);
    out_result->max_us = quantile_us(1000);
}

void load_print_json(const struct load_result *result)
{
    (void)printf(
        "{\"ops_per_s\":%.0f,\"responses\":%" PRIu64 ",\"ok\":%" PRIu64 ",\"not_found\":%" PRIu64
        ",\"failed\":%" PRIu64 ",\"forwarded\":%" PRIu64 ",\"by_followers\":%" PRIu64
        ",\"seconds\":%.2f,\"p50_us\":%u,\"p99_us\":%u,\"p999_us\":%u,\"max_us\":%u}\n",
        result->ok_per_s, result->responses_count, result->ok_count, result->not_found_count,
        result->failed_count, result->forwarded_count, result->follower_count, result->seconds,
        result->p50_us, result->p99_us, result->p999_us, result->max_us);
}

/* Builds the body of a put: random letters, in the envelope of the API family. */
static void make_body(void)
{
    const struct load_family *family = bench.settings->family;
    size_t begin_bytes = strlen(family->value_begin);
    size_t end_bytes = strlen(family->value_end);
    size_t value_bytes = bench.settings->value_bytes;
    bench.body_bytes = begin_bytes + value_bytes + end_bytes;
    bench.body = xmalloc(bench.body_bytes);
    memcpy(bench.body, family->value_begin, begin_bytes);
    for (size_t i = 0; i < value_bytes; i++) {
        bench.body[begin_bytes + i] = (char)('a' + prng_below(&bench.prng, 26));
    }
    memcpy(bench.body + begin_bytes + value_bytes, family->value_end, end_bytes);
}

/* Frees everything, including the connections that an aborted load has left open. */
static void free_all(void)
{
    for (uint32_t i = 0; i < bench.connections_count; i++) {
        struct connection *c = &bench.connections[i];
        if (c->is_busy) end_connection(c);
        disconnect(c);
        free(c->request);
    }
    free(bench.connections);
    free(TL_TAKE(&bench.map.replicas));
    (void)close(bench.epoll);
    tls_trust_destroy(TL_TAKE(&bench.trust));
    trilith_credentials_destroy(TL_TAKE(&bench.credentials));
    free(bench.body);
    free(bench.latencies_us);
    TL_ASSERT(bench.busy_count == 0);
}

bool load_run(const struct load_settings *settings, struct load_result *out_result)
{
    TL_ASSERT(settings->connections_count > 0);
    TL_ASSERT(settings->connections_count <= LOAD_CONNECTIONS_MAX);

    bench.settings = settings;
    bench.targets_count = bench.next_key = bench.failed_keys_count = bench.busy_count = 0;
    bench.latencies_count = bench.begun_count = bench.waiting_count = 0;
    bench.result = (struct load_result){};
    prng_init(&bench.prng, settings->seed);
    if (getrandom(&bench.id, sizeof bench.id, 0) != (ssize_t)sizeof bench.id) err(1, "getrandom");
    bench.epoll = epoll_create1(EPOLL_CLOEXEC);
    if (bench.epoll < 0) {
        err(1, "epoll_create1");
    }

    make_body();
    /* Pages of these large arrays use no memory until they are touched. */
    bench.connections = xmalloc(CONNECTIONS_MAX * sizeof *bench.connections);
    bench.latencies_us = xmalloc(SAMPLES_MAX * sizeof *bench.latencies_us);
    resolve_targets();
    begin_credentials();
    begin_routing();

    bool is_complete = run();
    sum_up(out_result);
    free_all();
    return is_complete;
}
