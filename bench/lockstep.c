/* lockstep.c - runs three complete nodes on one thread, so that the same requests always cause the
 * same work. cost.py runs this program under Callgrind.
 *
 *     lockstep DIRECTORY SHARDS PORT PORT PORT
 *
 * The nodes have their real HTTP servers, sockets and files. They take turns, and the jobs of their
 * worker threads run after each turn. The clocks and the random numbers are simulated. Commands are
 * lines on the standard input:
 *
 *     run     runs the nodes until they are idle
 *     skip    advances the clocks to the next whole second first
 *     begin   starts counting
 *     end     stops counting, and lets Callgrind write a profile
 *
 * The reply to a command is a line with the frames and the log commits since `begin`.
 */

#include <err.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

#include "src/net/net_internal.h"
#include "trilith/http/http_server.h"
#include "trilith/node/status.h"

#define NODES_COUNT 3u
#define SECOND_NS 1000000000ull
#define PASS_NS 100000ull /* the simulated time in which every node has one turn */
#define MIB (1024u * 1024u)

struct site {
    uv_loop_t loop;
    struct pump *pump;
    struct http_server *http;
    bool was_busy; /* true if the last iteration may have left output for the next one */
};

static struct site sites[NODES_COUNT];
static struct member seeds[NODES_COUNT];
static struct prng prng;
/* The value of all clocks. It is far beyond any uptime, so the kernel's timers never fire. */
static uint64_t now_ns = 1800000000 * SECOND_NS;
static uint64_t frames_count;
static uint64_t log_commits_count;

/* ---- replacements for functions of the C library and of the server ---- */

int clock_gettime(clockid_t clock, struct timespec *out_time)
{
    /* Only the clocks of CPU time need a system call in production. */
    if (clock == CLOCK_THREAD_CPUTIME_ID) (void)syscall(SYS_clock_gettime, clock, out_time);
    *out_time = (struct timespec){(time_t)(now_ns / SECOND_NS), (long)(now_ns % SECOND_NS)};
    return 0;
}

int gettimeofday(struct timeval *restrict out_time, void *restrict zone)
{
    (void)zone;
    *out_time = (struct timeval){(time_t)(now_ns / SECOND_NS), (long)(now_ns % SECOND_NS / 1000)};
    return 0;
}

ssize_t getrandom(void *out_bytes, size_t count, unsigned flags)
{
    (void)flags;
    for (size_t i = 0; i < count; i++) ((uint8_t *)out_bytes)[i] = (uint8_t)prng_next(&prng);
    return (ssize_t)count;
}

/* Reports no page faults, so that the page cache always counts as warm. */
int getrusage(__rusage_who_t who, struct rusage *out_usage)
{
    (void)syscall(SYS_getrusage, who, out_usage);
    *out_usage = (struct rusage){};
    return 0;
}

typeof(worker_start) __wrap_worker_start;
typeof(thread_start) __wrap_thread_start;
typeof(log_store_has_unflushed_meta) __wrap_log_store_has_unflushed_meta;

/* Starts no thread, because iterate() executes the worker's jobs. */
enum tl_err __wrap_worker_start(struct worker *worker)
{
    (void)worker;
    return TL_OK;
}

/* Runs the function of any other thread, such as the lookup of an address, at once. */
enum tl_err __wrap_thread_start(pthread_t *out_thread, const char *name, void *(*run)(void *),
                                void *context)
{
    (void)name;
    *out_thread = pthread_self();
    (void)run(context);
    return TL_OK;
}

/* Keeps the log writer from waiting for its next job, which only this thread could submit. Under a
 * steady load that job arrives in time, so the meta page gets no flush of its own. */
bool __wrap_log_store_has_unflushed_meta(const struct log_store *store)
{
    (void)store;
    return false;
}

int pthread_detach(pthread_t thread)
{
    (void)thread;
    return 0;
}

/* ---- the nodes ---- */

static void open_site(uint32_t number, const char *directory, uint16_t shards_count, uint16_t port)
{
    struct site *site = &sites[number];
    char data_dir[PATH_MAX];
    (void)snprintf(data_dir, sizeof data_dir, "%s/%u", directory, number);
    struct pump_options options = {};
    node_options_init(&options.node);
    options.node.address = seeds[number].address;
    options.node.peer_address = seeds[number].peer_address;
    options.node.seeds = seeds;
    options.node.seeds_count = NODES_COUNT;
    options.node.shards_count = shards_count;
    options.node.data_dir = data_dir;
    options.node.allow_any_fs = true;
    options.node.log_prefill_bytes = 0;
    options.node.election_timeout_ns = 3 * SECOND_NS; /* longer than a `skip` */
    options.node.memtable_age_ns = SECOND_NS / 2;     /* a `skip` flushes the tables */
    /* Valgrind has little address space. */
    options.node.log_map_bytes = 1024 * MIB;
    options.node.table_map_bytes = 256 * MIB;
    options.node.map_headroom_bytes = 0;
    const struct http_server_options http = {.listen_host = "127.0.0.1",
                                             .listen_port = port,
                                             .address = seeds[number].address,
                                             .version = "0",
                                             .request_timeout_ns = 5 * SECOND_NS,
                                             .progress_interval_ns = 30 * SECOND_NS,
                                             .value_bytes_max = MIB,
                                             .idempotency_records = 262144,
                                             .connections_max = 256,
                                             .held_bytes_max = 256 * MIB};
    struct tl_fault fault = {};
    if (uv_loop_init(&site->loop) != 0 ||
        pump_open(&options, &site->loop, &site->pump, &fault) != TL_OK ||
        http_server_open(&http, &site->loop, site->pump, &site->http, &fault) != TL_OK) {
        log_fault("start_failed", &fault);
        exit(1);
    }
    /* Keepalives are no cost of requests, and would fall into arbitrary measurements. */
    (void)uv_timer_stop(&site->pump->transport.liveness_timer);
}

static bool is_busy(struct site *site)
{
    struct pollfd events = {.fd = uv_backend_fd(&site->loop), .events = POLLIN};
    uv_update_time(&site->loop);
    return site->pump->deadline_ns <= now_ns || uv_backend_timeout(&site->loop) == 0 ||
           poll(&events, 1, 0) > 0;
}

/* Runs one iteration of a node's event loop and then its jobs. Only this work is counted. */
static void iterate(struct site *site)
{
    struct pump *pump = site->pump;
    uint64_t sent_count = node_get_metrics(pump->node)->frames_sent_count;
    CALLGRIND_TOGGLE_COLLECT;
    (void)uv_run(&site->loop, UV_RUN_NOWAIT);
    log_commits_count += pump->log_writer.worker.queue.first != NULL;
    for (uint32_t i = 0; i < PUMP_WORKERS_COUNT; i++) {
        struct worker *worker = pump->workers[i];
        if (worker->queue.first != NULL) worker->execute(worker, &worker->queue);
    }
    CALLGRIND_TOGGLE_COLLECT;
    frames_count += node_get_metrics(pump->node)->frames_sent_count - sent_count;
}

static void run_until_idle(void)
{
    for (bool has_run = true; has_run; now_ns += PASS_NS) {
        has_run = false;
        for (struct site *site = sites; site < sites + NODES_COUNT; site++) {
            bool was_busy = site->was_busy;
            site->was_busy = is_busy(site);
            if (!was_busy && !site->was_busy) continue;
            iterate(site);
            has_run = true;
        }
    }
}

static void execute(const char *command)
{
    if (strcmp(command, "run\n") == 0) {
        run_until_idle();
    } else if (strcmp(command, "skip\n") == 0) {
        now_ns += SECOND_NS - now_ns % SECOND_NS;
        run_until_idle();
    } else if (strcmp(command, "begin\n") == 0) {
        frames_count = log_commits_count = 0;
        CALLGRIND_START_INSTRUMENTATION;
        CALLGRIND_ZERO_STATS;
    } else if (strcmp(command, "end\n") == 0) {
        CALLGRIND_DUMP_STATS;
    } else {
        errx(2, "a command must be run, skip, begin or end");
    }
}

int main(int argc, char **argv)
{
    if (argc != 3 + NODES_COUNT) errx(2, "usage: lockstep DIRECTORY SHARDS PORT PORT PORT");
    (void)signal(SIGPIPE, SIG_IGN);
    prng_init(&prng, 1);
    uint16_t ports[NODES_COUNT];
    for (uint32_t i = 0; i < NODES_COUNT; i++) {
        ports[i] = (uint16_t)strtoul(argv[3 + i], NULL, 10);
        (void)snprintf(seeds[i].address, sizeof seeds[i].address, "127.0.0.1:%u", ports[i]);
        (void)snprintf(seeds[i].peer_address, sizeof seeds[i].peer_address, "127.0.0.1:%u",
                       ports[i] + 10000u);
    }
    for (uint32_t i = 0; i < NODES_COUNT; i++)
        open_site(i, argv[1], (uint16_t)strtoul(argv[2], NULL, 10), ports[i]);
    for (char command[16]; fgets(command, sizeof command, stdin) != NULL;) {
        execute(command);
        (void)printf("%" PRIu64 " %" PRIu64 "\n", frames_count, log_commits_count);
        (void)fflush(stdout);
    }
    return 0;
}
