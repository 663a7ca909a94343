/* load.c - see load.h.
 *
 * One thread, epoll. Every latency is kept, so that quantiles are exact. A request whose connection
 * breaks is sent again to the next node.
 */

#include "load.h"

#include <err.h>
#include <errno.h>
#include <inttypes.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "protocol.h"
#include "trilith/base/assert.h"
#include "trilith/base/prng.h"

#define TARGETS_MAX 16u
#define SECOND_NS 1000000000ull
#define WARMUP_NS SECOND_NS
#define SILENCE_NS 10000000000ull /* a node answers within its --request-timeout, 5 s */
#define GIVE_UP_NS 30000000000ull /* without any answer */
#define SAMPLES_MAX (64u * 1024u * 1024u)
#define FAILURES_MAX 100000u

const struct load_family load_families[] = {
    {"kv", "/v1/kv/bench/", "", "", NULL},
    {"key-value-store", "/key-value-store/bench-", "{\"value\":\"", "\"}", NULL},
    {"kvs", "/kvs?key=bench_", "value=", "", NULL},
    {"redis", "bench/", "", "", &redis_protocol},
    {"etcd", "bench/", "", "", &etcd_protocol},
    {.name = NULL},
};

struct connection {
    int fd;
    uint32_t target;
    uint32_t watched; /* events that epoll reports for it */
    uint64_t sent_ns;
    size_t request_bytes;
    size_t request_sent;
    bool is_busy;
    enum load_mode mode; /* of the present request; never mixed */
    uint64_t key;
    char *request;
    struct answer answer;
};

static struct {
    const struct load_settings *settings;
    int epoll;
    struct prng prng;
    struct sockaddr_storage addresses[TARGETS_MAX];
    socklen_t address_bytes[TARGETS_MAX];
    uint32_t targets_count;
    struct connection connections[LOAD_CONNECTIONS_MAX];
    char *body; /* of each put */
    size_t body_bytes;
    uint64_t start_ns;
    uint64_t end_ns;
    uint64_t answered_ns; /* the last time, on any connection */
    uint64_t checked_ns;
    uint32_t next_key; /* of those that are asked once */
    uint64_t failed_keys[FAILURES_MAX]; /* of those; they are asked again after all others */
    uint32_t failed_keys_count;
    uint32_t busy_count;
    uint32_t *latencies_us; /* SAMPLES_MAX; later ones are counted, not kept */
    size_t latencies_count;
    struct load_result result;
} bench;

static uint64_t clock_ns(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_MONOTONIC, &now); /* cannot fail with a valid clock and pointer */
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

/* Keys that are asked once are all asked, unless something stops the load. */
static bool is_over(uint64_t now_ns)
{
    const volatile sig_atomic_t *is_stopped = bench.settings->is_stopped;
    if (is_stopped != NULL && *is_stopped != 0) return true;
    return !bench.settings->is_once && now_ns >= bench.end_ns;
}

static void resolve_targets(void)
{
    char *list = strdup(bench.settings->targets);
    char *rest = list;
    for (char *target; (target = strsep(&rest, ",")) != NULL;) {
        char *colon = strrchr(target, ':');
        if (colon == NULL || bench.targets_count == TARGETS_MAX) {
            errx(2, "a load needs 1 to %u nodes, HOST:PORT,HOST:PORT,...", TARGETS_MAX);
        }
        *colon = '\0';
        const struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
        struct addrinfo *found = NULL;
        int rc = getaddrinfo(target, colon + 1, &hints, &found);
        if (rc != 0) errx(1, "%s: %s", target, gai_strerror(rc));
        memcpy(&bench.addresses[bench.targets_count], found->ai_addr, found->ai_addrlen);
        bench.address_bytes[bench.targets_count++] = found->ai_addrlen;
        freeaddrinfo(found);
    }
    free(list);
}

static void write_http(struct connection *c)
{
    static const char *const methods[] = {
        [LOAD_PUT] = "PUT", [LOAD_GET] = "GET", [LOAD_DELETE] = "DELETE"};
    size_t room = bench.settings->value_bytes + REQUEST_HEAD_BYTES_MAX;
    int head =
        snprintf(c->request, room, "%s %s%010" PRIu64 "%s HTTP/1.1\r\nHost: bench\r\n",
                 methods[c->mode], bench.settings->family->path, c->key, bench.settings->query);
    c->answer.head_bytes = 0;
    c->answer.is_head_done = false;
    if (c->mode != LOAD_PUT) {
        memcpy(c->request + head, "\r\n", 2);
        c->request_bytes = (size_t)head + 2;
        return;
    }
    head += snprintf(c->request + head, room - (size_t)head, "Content-Length: %zu\r\n\r\n",
                     bench.body_bytes);
    memcpy(c->request + head, bench.body, bench.body_bytes);
    c->request_bytes = (size_t)head + bench.body_bytes;
}

static void write_request(struct connection *c)
{
    const struct load_family *family = bench.settings->family;
    if (family->protocol == NULL) {
        write_http(c);
    } else {
        TL_ASSERT(c->mode != LOAD_DELETE);
        char name[64];
        (void)snprintf(name, sizeof name, "%s%010" PRIu64, family->path, c->key);
        c->request_bytes =
            family->protocol->write(&c->answer, c->request, name,
                                    c->mode == LOAD_PUT ? bench.body : NULL, bench.body_bytes);
    }
    c->request_sent = 0;
    c->sent_ns = clock_ns();
}

/* false: none is left. */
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

/* false: every key has been asked, and none is to be asked again. */
static bool choose_request(struct connection *c)
{
    const struct load_settings *settings = bench.settings;
    if (settings->is_once) {
        if (!choose_next_key(c)) return false;
    } else {
        c->key = prng_below(&bench.prng, settings->keys_count);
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

static void connect_again(struct connection *c);

static void send_request(struct connection *c)
{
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

static void end_connection(struct connection *c)
{
    c->is_busy = false;
    bench.busy_count--;
    (void)close(c->fd);
}

static void next_request(struct connection *c)
{
    if (is_over(clock_ns()) || !choose_request(c)) {
        end_connection(c);
        return;
    }
    write_request(c);
    send_request(c);
}

static void connect_start(struct connection *c)
{
    const struct sockaddr_storage *address = &bench.addresses[c->target];
    c->fd = socket(address->ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (c->fd < 0) {
        err(1, "socket");
    }
    int on = 1;
    (void)setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on); /* slower without */
    /* epoll reports an error, and the request counts as failed then. */
    (void)connect(c->fd, (const struct sockaddr *)address, bench.address_bytes[c->target]);
    watch(c, EPOLLIN | EPOLLOUT, EPOLL_CTL_ADD);
}

/* The connection broke: its request counts as failed, and is sent again to the next node. */
static void connect_again(struct connection *c)
{
    bench.result.failed_count++;
    if (is_over(clock_ns())) {
        end_connection(c);
        return;
    }
    (void)close(c->fd);
    c->target = (c->target + 1) % bench.targets_count;
    connect_start(c);
    memset(&c->answer, 0, sizeof c->answer);
    write_request(c); /* sent when the socket is writable */
}

static void count_answer(struct connection *c)
{
    uint64_t now = clock_ns();
    int status = c->answer.status;
    bench.answered_ns = now;
    bench.result.answers_count++;
    if (status == 200 || status == 201) {
        if (bench.settings->is_once || c->sent_ns >= bench.start_ns + WARMUP_NS) {
            bench.result.ok_count++;
            if (bench.latencies_count < SAMPLES_MAX) {
                bench.latencies_us[bench.latencies_count++] = (uint32_t)((now - c->sent_ns) / 1000);
            }
        }
    } else if (status == 404) {
        bench.result.not_found_count++;
    } else {
        bench.result.failed_count++;
        bool is_kept = bench.settings->is_once && bench.failed_keys_count < FAILURES_MAX;
        if (is_kept) bench.failed_keys[bench.failed_keys_count++] = c->key;
    }
}

/* Reads status and length out of a complete head. */
static void parse_head(struct answer *answer, const char *head_end)
{
    answer->status = 0;
    answer->body_left = 0;
    (void)sscanf(answer->head, "HTTP/1.1 %d", &answer->status); /* stays 0: counted as failed */
    for (const char *line = answer->head; line < head_end; line = strstr(line, "\r\n") + 2) {
        if (strncasecmp(line, "content-length:", 15) == 0) {
            answer->body_left = strtoull(line + 15, NULL, 10);
        }
    }
    answer->is_head_done = true;
}

static bool take_http(struct answer *answer, const char *data, size_t count)
{
    if (!answer->is_head_done) {
        size_t room = sizeof answer->head - 1 - answer->head_bytes;
        size_t taken = count < room ? count : room;
        memcpy(answer->head + answer->head_bytes, data, taken);
        answer->head_bytes += taken;
        answer->head[answer->head_bytes] = '\0';
        const char *end = strstr(answer->head, "\r\n\r\n");
        if (end == NULL) {
            return false;
        }
        parse_head(answer, end + 2);
        count += answer->head_bytes - taken - (size_t)(end + 4 - answer->head);
    }
    answer->body_left -= count < answer->body_left ? count : answer->body_left;
    return answer->body_left == 0;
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
    const struct protocol *protocol = bench.settings->family->protocol;
    bool is_complete = protocol == NULL ? take_http(&c->answer, data, (size_t)count)
                                        : protocol->take(&c->answer, data, (size_t)count);
    if (is_complete) {
        count_answer(c);
        next_request(c);
    }
}

/* A node that is stopped, or behind a link that drops everything, would keep the load from ending.
 */
static void drop_silent(uint64_t now)
{
    if (now < bench.checked_ns + SECOND_NS) return;
    bench.checked_ns = now;
    for (uint32_t i = 0; i < bench.settings->connections_count; i++) {
        struct connection *c = &bench.connections[i];
        if (c->is_busy && now > c->sent_ns + SILENCE_NS) connect_again(c);
    }
}

static void begin_connections(void)
{
    for (uint32_t i = 0; i < bench.settings->connections_count; i++) {
        struct connection *c = &bench.connections[i];
        char *request = malloc(bench.settings->value_bytes + REQUEST_HEAD_BYTES_MAX);
        if (request == NULL) err(1, "malloc");
        *c = (struct connection){
            .request = request, .target = i % bench.targets_count, .is_busy = true};
        bench.busy_count++;
        connect_start(c);
        next_request(c);
    }
}

/* false: there are too many failures, or no answers. */
static bool run(void)
{
    bench.start_ns = bench.answered_ns = bench.checked_ns = clock_ns();
    bench.end_ns = bench.start_ns + WARMUP_NS + bench.settings->seconds * SECOND_NS;
    begin_connections();
    while (bench.busy_count > 0) {
        struct epoll_event events[256];
        int count = epoll_wait(bench.epoll, events, 256, 1000); /* -1: a signal */
        for (int i = 0; i < count; i++) {
            struct connection *c = events[i].data.ptr;
            if ((events[i].events & (EPOLLIN | EPOLLHUP | EPOLLERR)) != 0) {
                on_readable(c);
            } else {
                send_request(c);
            }
        }
        uint64_t now = clock_ns();
        drop_silent(now);
        if (bench.result.failed_count > FAILURES_MAX) return false;
        if (now > bench.answered_ns + GIVE_UP_NS) return false;
    }
    return true;
}

static int compare_u32(const void *a, const void *b)
{
    uint32_t x = *(const uint32_t *)a;
    uint32_t y = *(const uint32_t *)b;
    return (x > y) - (x < y);
}

static uint32_t quantile_us(unsigned permille)
{
    size_t count = bench.latencies_count;
    return count > 0 ? bench.latencies_us[(count - 1) * permille / 1000] : 0;
}

static void sum_up(struct load_result *out_result)
{
    uint64_t now = clock_ns();
    uint64_t begin_ns = bench.start_ns + (bench.settings->is_once ? 0 : WARMUP_NS);
    uint64_t end_ns = bench.settings->is_once ? now : TL_MIN(now, bench.end_ns);
    qsort(bench.latencies_us, bench.latencies_count, sizeof *bench.latencies_us, compare_u32);
    *out_result = bench.result;
    if (end_ns > begin_ns) { /* it may have been stopped before */
        out_result->seconds = (double)(end_ns - begin_ns) / 1e9;
        out_result->ok_per_s = (double)bench.result.ok_count / out_result->seconds;
    }
    out_result->p50_us = quantile_us(500);
    out_result->p99_us = quantile_us(990);
    out_result->max_us = quantile_us(1000);
}

void load_print_json(const struct load_result *result)
{
    (void)printf(
        "{\"ops_per_s\":%.0f,\"answers\":%" PRIu64 ",\"ok\":%" PRIu64 ",\"not_found\":%" PRIu64
        ",\"failed\":%" PRIu64 ",\"seconds\":%.2f,\"p50_us\":%u,\"p99_us\":%u,\"max_us\":%u}\n",
        result->ok_per_s, result->answers_count, result->ok_count, result->not_found_count,
        result->failed_count, result->seconds, result->p50_us, result->p99_us, result->max_us);
}

/* A value of random letters and what the family writes around it. */
static void make_body(void)
{
    const struct load_family *family = bench.settings->family;
    size_t begin_bytes = strlen(family->value_begin);
    size_t end_bytes = strlen(family->value_end);
    size_t value_bytes = bench.settings->value_bytes;
    bench.body_bytes = begin_bytes + value_bytes + end_bytes;
    bench.body = malloc(bench.body_bytes);
    if (bench.body == NULL) {
        err(1, "malloc");
    }
    memcpy(bench.body, family->value_begin, begin_bytes);
    for (size_t i = 0; i < value_bytes; i++) {
        bench.body[begin_bytes + i] = (char)('a' + prng_below(&bench.prng, 26));
    }
    memcpy(bench.body + begin_bytes + value_bytes, family->value_end, end_bytes);
}

/* Of a load that was given up, connections are still open. */
static void free_all(void)
{
    for (uint32_t i = 0; i < bench.settings->connections_count; i++) {
        struct connection *c = &bench.connections[i];
        if (c->is_busy) end_connection(c);
        free(c->request);
    }
    (void)close(bench.epoll);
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
    bench.latencies_count = 0;
    bench.result = (struct load_result){.ok_count = 0};
    prng_init(&bench.prng, settings->seed);
    bench.epoll = epoll_create1(EPOLL_CLOEXEC);
    if (bench.epoll < 0) {
        err(1, "epoll_create1");
    }
    make_body();
    /* Untouched pages of it cost nothing. */
    bench.latencies_us = malloc(SAMPLES_MAX * sizeof *bench.latencies_us);
    if (bench.latencies_us == NULL) {
        err(1, "malloc");
    }
    resolve_targets();
    bool is_complete = run();
    sum_up(out_result);
    free_all();
    return is_complete;
}
