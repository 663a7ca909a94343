/* load.c - see load.h.
 *
 * One thread serves all connections with epoll.
 * A request whose connection breaks is sent again to the next node.
 *
 * A request that is sent again keeps its idempotency key and its sequence number.
 *
 * A get that a follower does not serve in time is sent to the leader, and is not a failure.
 */

#include "load.h"

#include <err.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>

#include "state.h"
#include "trilith/base/alloc.h"
#include "trilith/base/assert.h"
#include "trilith/base/clock.h"

/* The time after which a silent connection is dropped; twice a node's default request timeout. */
#define SILENCE_NS 10000000000ull
#define SILENCE_CHECK_MS 100
#define ABORT_NS 30000000000ull  /* the time without any response that aborts the load */
#define REFUSAL_PAUSE_US 100000u /* keeps retries of refused credentials below FAILURES_MAX */

const struct load_family load_kv_family = {"kv", "/v1/kv/bench/", "", "", NULL, "bench/"};

struct bench bench;

/* Returns whether the load must end. With is_once there is no time limit. */
static bool is_over(uint64_t now_ns)
{
    const volatile sig_atomic_t *is_stopped = bench.settings->is_stopped;
    if (is_stopped != NULL && *is_stopped != 0) return true;
    uint32_t requests_count = bench.settings->requests_count;
    if (requests_count > 0 && bench.result.ok_count >= requests_count) return true;
    return !bench.settings->is_once && now_ns >= bench.end_ns;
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
    load_end_get(c, false);
    c->is_busy = false;
    bench.busy_count--;
    disconnect(c);
}

static void route_request(struct connection *c, bool may_use_follower)
{
    struct target *target = load_choose_target(c, may_use_follower);
    /* A connection that is not open yet can simply change its target. */
    if (target != c->target && c->fd < 0) c->target = target;
    if (target != c->target) c = load_hand_over(c, target);
    if (c->fd < 0) connect_start(c);
    load_choose_idempotency_key(c);
    load_write_request(c);
    send_request(c);
}

static void begin_request(struct connection *c)
{
    if (is_over(clock_monotonic_ns()) || !load_choose_request(c)) {
        end_connection(c);
        return;
    }
    c->due_ns = load_next_due_ns();
    bench.begun_count++;
    route_request(c, true);
}

/* Sends a get that a follower has not served to the leader. Its latency includes both attempts. */
static void leave_follower(struct connection *c)
{
    load_end_get(c, false);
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
    while (bench.waiting_count > 0 && (load_next_due_ns() <= now_ns || is_over(now_ns))) {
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
    load_end_get(c, false);
    bench.result.failed_count++;
    if (is_over(clock_monotonic_ns())) {
        end_connection(c);
        return;
    }
    disconnect(c);
    load_forget_leader(c->target);
    c->target = load_target_after(c, 1);
    connect_start(c);
    memset(&c->response, 0, sizeof c->response);
    load_write_request(c);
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
        load_deny(c, "the node does not use TLS", reason, CLIENT_ADVICE_PLAIN);
    } else if (load_tolerate_refusal(true)) {
        connect_again(c);
    } else {
        load_deny(c, "the TLS handshake has failed", reason, client_certificate_advice(reason));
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
        is_complete = count > 0 && load_consume(c, (const char *)plaintext, count);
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
    load_end_get(c, is_served);
    load_count_response(c);
    bench.result.follower_count += c->is_at_follower;
    if (!c->is_at_follower) load_note_leader(c);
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
    bool is_complete = c->tls == NULL ? load_consume(c, data, (size_t)count)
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
    uint64_t wait_ns = TL_MAX(load_next_due_ns(), now_ns) - now_ns;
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
        load_refresh_credentials(now);
    }
    return true;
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

    load_make_body();
    /* Pages of these large arrays use no memory until they are touched. */
    bench.connections = xmalloc(CONNECTIONS_MAX * sizeof *bench.connections);
    bench.latencies_us = xmalloc(SAMPLES_MAX * sizeof *bench.latencies_us);
    load_resolve_targets();
    load_begin_credentials();
    load_begin_routing();

    bool is_complete = run();
    load_sum_up(out_result);
    free_all();
    return is_complete;
}
