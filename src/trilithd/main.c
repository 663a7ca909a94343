/* main.c - the server: options, process settings, node and HTTP on one loop, and shutdown.
 *
 *   start   options -> process -> pause after storage failures -> secret -> pump_open (directory,
 *           recovery, peer port, threads) -> http_server_open -> loop
 *   stop    SIGTERM or SIGINT -> the node transfers the leadership of its groups -> it refuses new
 *           requests, HTTP finishes those in progress and closes -> the node stops and flushes
 *           -> threads end -> exit 0. A second SIGINT ends the process at once.
 *   SIGHUP  rereads the credential files. On a terminal it stops the node, because the terminal
 *           was closed.
 */

#include <argp.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>
#include <uv.h>

#include "backoff.h"
#include "heap.h"
#include "machine.h"
#include "notify.h"
#include "options.h"
#include "security.h"
#include "set_aside.h"
#include "terminal.h"

#include "trilith/base/ascii.h"
#include "trilith/base/crash_point.h"
#include "trilith/base/current_entry.h"
#include "trilith/http/http_server.h"
#include "trilith/net/listener.h"
#include "trilith/base/log.h"
#include "trilith/net/log_relay.h"
#include "trilith/node/admin.h"
#include "trilith/node/status.h"
#include "trilith/base/std_streams.h"
#include "trilith/base/variables.h"
#include "trilith/security/static_program.h"
#include "trilith/store/crash.h"
#include "trilith/store/library.h"
#include "version.h"

#define PROGRAM_MAGIC 0x474f5250u
#define HTTP_CLOSE_TIMEOUT_MS 4000u
#define STOP_TIMEOUT_NS 4000000000ull
/* The time from a signal until a flush is abandoned at the latest. Freeing a large node then takes
 * a while, and Docker and many supervisors kill a process after ten seconds. */
#define STOP_DEADLINE_NS 6500000000ull
#define FILES_MAX ((rlim_t)1 << 20)
#define SIGNAL_STACK_BYTES (128u * 1024u)
#define START_RETRY_US 200000u
#define FILES_RESERVED 256u /* descriptors for storage and peers, not for clients */
#define FILES_MIN (2 * FILES_RESERVED)
/* The further descriptors that are reserved for the peers of a large cluster, if the limit is at
 * least four times this number. */
#define FILES_RESERVED_LARGE 1024u
/* The memory budget of a client connection. A small request uses about a seventh of it. */
#define MEMORY_PER_CONNECTION_BYTES (128u * 1024u)

/* A supervisor restarts the node after every code except EXIT_USAGE and EXIT_DIR, so these two are
 * only for problems that an operator must fix (docs/operations/upgrade.md). */
enum exit_code {
    EXIT_STOPPED = 0,
    EXIT_FAILED = 1,
    EXIT_USAGE = 2,
    EXIT_DIR = 3,
    EXIT_STORAGE = 4
};

const char *argp_program_version = "trilithd " TL_VERSION;

static const int stop_signals[] = {SIGTERM, SIGINT, SIGHUP};
static bool is_on_terminal; /* set before any signal handler is installed */

struct program {
    uint32_t magic;
    struct options options;
    struct security security;
    uv_loop_t loop;
    struct pump *pump;
    struct http_server *http;
    uv_signal_t signals[TL_COUNT_OF(stop_signals)];
    uv_timer_t http_guard; /* ends the wait for open HTTP connections */
    uv_check_t ready_watch;
    struct heap heap;
    uv_check_t heap_watch;
    uv_idle_t heap_idle; /* active while the heap has further steps */
    enum store_repair repair;
    bool is_stopping;
    bool is_pump_stopping;
    uint64_t signal_ns; /* the uv_hrtime() of the signal that began the stop */
    bool is_pump_stopped;
    bool is_http_aborted;
    bool is_http_closed;
};

/* SIGBUS means that a mapped page cannot be read: the disk has a bad sector, or a data file was
 * truncated. Damage in LMDB's page structure can cause SIGBUS or SIGSEGV, too. The node must not
 * acknowledge anything afterwards, so the process ends. The table or log that is the cause is
 * marked for the next process. The handlers use only async-signal-safe functions. */
struct prepared_line {
    char text[512];
    size_t count;
};
static struct prepared_line sigbus_line;
static struct prepared_line page_line;
static char entry_line[512]; /* the text for current_entry_report() */
static const int crash_signals[] = {SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTRAP};
static struct sigaction usual_actions[NSIG];

/* Records that this thread ends the process, after a crash or a fatal error. */
static void record_failure(void)
{
    current_entry_report(entry_line);
    backoff_count_failure();
}

[[noreturn]] static void exit_with(const struct prepared_line *line)
{
    (void)!write(STDERR_FILENO, line->text, line->count);
    record_failure();
    _exit(EXIT_STORAGE);
}

static void on_crash(int number, siginfo_t *info, void *context)
{
    (void)context;
    bool is_fault = info->si_code > 0; /* otherwise kill(2) has sent the signal */
    bool is_access = is_fault && (number == SIGSEGV || number == SIGBUS);
    if (is_access && store_record_crash(info->si_addr)) exit_with(&page_line);
    if (number == SIGBUS) exit_with(&sigbus_line);

    /* Any other crash may recur after each start, too. */
    record_failure();

    /* An invalid access recurs when the handler returns, and then reaches the original handler. */
    (void)sigaction(number, &usual_actions[number], NULL);
    if (!is_access) (void)raise(number);
}

/* Installs on_crash(). The loop thread gets a stack for it, in case its own stack overflows. */
static void handle_crashes(void)
{
    static char stack[SIGNAL_STACK_BYTES];
    stack_t present;
    if (sigaltstack(NULL, &present) == 0 && (present.ss_flags & SS_DISABLE) != 0)
        (void)sigaltstack(&(stack_t){.ss_sp = stack, .ss_size = sizeof stack}, NULL);

    const struct sigaction action = {.sa_sigaction = on_crash, .sa_flags = SA_SIGINFO | SA_ONSTACK};
    for (size_t i = 0; i < TL_COUNT_OF(crash_signals); i++) {
        int rc = sigaction(crash_signals[i], &action, &usual_actions[crash_signals[i]]);
        TL_ASSERT(rc == 0);
    }
}

/* Ends the process after LMDB has failed an assertion, on any thread. */
static void on_lmdb_assertion(const char *dir, const char *text)
{
    struct tl_fault fault;
    tl_fault_set(&fault, dir, UINT32_MAX, 0, "a page is damaged: %s", text);
    log_fault("storage_failed", &fault);
    log_flush();
    record_failure();
    _exit(EXIT_STORAGE);
}

/* Handles a stop signal that arrives before the event loop runs, when there is nothing to shut
 * down. Without a handler, process 1 of a container would ignore the signal, and startup may wait
 * for a minute. */
static void on_early_signal(int number)
{
    if (number == SIGHUP && !is_on_terminal) return;
    backoff_reset();
    _exit(EXIT_STOPPED);
}

/* Formats a log line in advance, so that a signal handler can write it. The node's address needs no
 * escaping in JSON. */
static void prepare_line(const struct options *options, const char *reason,
                         struct prepared_line *out_line)
{
    const char *format = options->is_log_json
                             ? "{\"level\":\"error\",\"event\":\"storage_failed\",\"node\":\"%s\","
                               "\"reason\":\"%s\"}\n"
                             : "level=error event=storage_failed node=%s reason=\"%s\"\n";
    out_line->count =
        text_format(out_line->text, sizeof out_line->text, format, options->address, reason);
}

static void prepare_entry_line(const struct options *options)
{
    const char *format =
        options->is_log_json
            ? "{\"level\":\"error\",\"event\":\"apply_failed\",\"node\":\"%s\",\"group\":%%G,"
              "\"index\":%%I,\"reason\":\"%s\"}\n"
            : "level=error event=apply_failed node=%s group=%%G index=%%I reason=\"%s\"\n";
    (void)text_format(entry_line, sizeof entry_line, format, options->address,
                      "the process has ended while it applied this log entry");
}

static bool is_ignored(int number)
{
    struct sigaction present;
    int rc = sigaction(number, NULL, &present);
    TL_ASSERT(rc == 0);
    return number == SIGHUP && present.sa_handler == SIG_IGN; /* nohup(1) */
}

static void handle_signals(const struct options *options)
{
    prepare_line(options, "a mapped page of the data directory cannot be read (SIGBUS)",
                 &sigbus_line);
    prepare_line(options, "a page of a table or of the log cannot be read; it is marked as damaged",
                 &page_line);
    prepare_entry_line(options);
    store_crash_init(options->data_dir, on_lmdb_assertion);

    struct sigaction ignore = {.sa_handler = SIG_IGN};
    int rc = sigaction(SIGPIPE, &ignore, NULL); /* a write to a closed socket returns an error */
    TL_ASSERT(rc == 0);
    rc = sigaction(SIGXFSZ, &ignore, NULL); /* a write beyond ulimit -f returns an error instead */
    TL_ASSERT(rc == 0);
    handle_crashes();

    is_on_terminal =
        isatty(STDIN_FILENO) == 1 || isatty(STDOUT_FILENO) == 1 || isatty(STDERR_FILENO) == 1;
    struct sigaction early = {.sa_handler = on_early_signal, .sa_flags = SA_RESTART};
    for (size_t i = 0; i < TL_COUNT_OF(stop_signals); i++) {
        rc = is_ignored(stop_signals[i]) ? 0 : sigaction(stop_signals[i], &early, NULL);
        TL_ASSERT(rc == 0);
    }
}

/* Lets the kernel reap the orphans that process 1 of a container inherits, such as the children of
 * killed probes. The node has no children of its own, so it needs no exit codes. */
static void reap_orphans(void)
{
    if (getpid() != 1) return;
    (void)signal(SIGCHLD, SIG_IGN);                  /* cannot fail for this signal */
    while (waitpid(-1, NULL, WNOHANG) > 0) continue; /* those that have ended before */
}

static void raise_files_limit(void)
{
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) == 0 &&
        limit.rlim_cur < TL_MIN(limit.rlim_max, FILES_MAX)) {
        limit.rlim_cur = TL_MIN(limit.rlim_max, FILES_MAX);
        (void)setrlimit(RLIMIT_NOFILE, &limit); /* a failure only allows fewer connections */
    }
}

static uint32_t files_max(void)
{
    struct rlimit limit;
    int rc = getrlimit(RLIMIT_NOFILE, &limit);
    TL_ASSERT(rc == 0);
    return (uint32_t)TL_MIN(limit.rlim_cur, FILES_MAX);
}

/* Returns the limit on client connections. It depends on the memory as well as on the file
 * descriptors, because --client-memory does not count small requests. */
static uint32_t connections_max(const struct options *options)
{
    uint32_t descriptors_count = TL_MAX(files_max(), FILES_MIN) - FILES_RESERVED;
    if (files_max() >= 4 * FILES_RESERVED_LARGE) descriptors_count -= FILES_RESERVED_LARGE;
    uint64_t affordable_count = TL_MAX(options->memory_bytes / MEMORY_PER_CONNECTION_BYTES, 1u);
    return (uint32_t)TL_MIN(affordable_count, descriptors_count);
}

static int exit_code_of(enum tl_err err)
{
    switch (err) {
    case TL_ERR_INVALID:
        return EXIT_USAGE;
    case TL_ERR_FOREIGN:
    case TL_ERR_NEWER_FORMAT:
    case TL_ERR_OLDER_FORMAT:
        return EXIT_DIR;
    case TL_ERR_IO:
    case TL_ERR_CORRUPT:
    case TL_ERR_NO_SPACE:
        return EXIT_STORAGE;
    default:
        return EXIT_FAILED;
    }
}

/* Returns the options or limits that may fix a failed start, or NULL. */
static const char *hint_of(enum tl_err err, const struct tl_fault *fault)
{
    if (err == TL_ERR_NO_MEMORY) return "--map-size, ulimit -v";
    if (err == TL_ERR_FULL) return "--map-size, ulimit -n, ulimit -u";
    bool is_path = (err == TL_ERR_DENIED || err == TL_ERR_INVALID) && fault->file[0] != '\0';
    return is_path ? "--data-dir" : NULL;
}

/* Logs why the node cannot start. Fields without a value are omitted. */
static void log_start_fault(enum log_level level, const char *event, enum tl_err err,
                            const struct tl_fault *fault)
{
    char fields[sizeof *fault + 160];
    const char *reason = fault->reason[0] != '\0' ? fault->reason : tl_err_text(err);
    const char *hint = hint_of(err, fault);
    size_t at = text_format(fields, sizeof fields, "reason=\"%s\"", reason);
    if (fault->file[0] != '\0') {
        at += text_format(fields + at, sizeof fields - at, " file=\"%s\"", fault->file);
    }
    if (fault->group != UINT32_MAX) {
        at += text_format(fields + at, sizeof fields - at, " group=%lu index=%llu",
                          (unsigned long)fault->group, (unsigned long long)fault->index);
    }
    if (hint != NULL) (void)text_format(fields + at, sizeof fields - at, " see=\"%s\"", hint);
    log_event(level, event, "%s", fields);
}

static void log_start_failed(enum tl_err err, const struct tl_fault *fault)
{
    log_start_fault(LOG_LEVEL_ERROR, "start_failed", err, fault);
}

/* ---- stopping ---- */

/* Stops the loop explicitly, because h2o's timers keep it alive until its context is destroyed. */
static void maybe_stop_loop(struct program *program)
{
    if (program->is_pump_stopped && (program->is_http_closed || program->is_http_aborted)) {
        uv_stop(&program->loop);
    }
}

static void on_pump_stopped(void *context)
{
    struct program *program = TL_CAST(program, context, PROGRAM_MAGIC);
    program->is_pump_stopped = true;
    maybe_stop_loop(program);
}

static void stop_pump(struct program *program)
{
    if (!program->is_pump_stopping) {
        program->is_pump_stopping = true;
        uint64_t spent_ns = uv_hrtime() - program->signal_ns;
        uint64_t left_ns = STOP_DEADLINE_NS - TL_MIN(spent_ns, STOP_DEADLINE_NS);
        pump_stop(program->pump, TL_MIN(left_ns, STOP_TIMEOUT_NS), on_pump_stopped, program);
    }
}

static void on_http_closed(void *context)
{
    struct program *program = TL_CAST(program, context, PROGRAM_MAGIC);
    program->is_http_closed = true;
    int rc = uv_timer_stop(&program->http_guard);
    TL_ASSERT(rc == 0);
    stop_pump(program);
    maybe_stop_loop(program);
}

static void on_http_guard(uv_timer_t *timer)
{
    struct program *program = TL_CAST(program, timer->data, PROGRAM_MAGIC);
    log_event(LOG_LEVEL_WARN, "http_close_timeout", NULL);
    program->is_http_aborted = true; /* process exit closes the remaining connections */
    stop_pump(program);
}

/* Continues the shutdown after leadership was handed over. New requests are now refused as not
 * executed, so that clients retry on another node. */
static void on_handed_over(void *context)
{
    struct program *program = TL_CAST(program, context, PROGRAM_MAGIC);
    int rc = uv_timer_start(&program->http_guard, on_http_guard, HTTP_CLOSE_TIMEOUT_MS, 0);
    TL_ASSERT(rc == 0);
    node_stop(pump_node(program->pump));
    pump_wake(program->pump);
    http_server_close(program->http, on_http_closed, program);
}

static void on_signal(uv_signal_t *handle, int number)
{
    struct program *program = TL_CAST(program, handle->data, PROGRAM_MAGIC);
    if (number == SIGHUP && !is_on_terminal) {
        log_event(LOG_LEVEL_INFO, "reloading", "signal=%d", number);
        security_reload(&program->security);
        return;
    }
    if (program->is_stopping) {
        if (number != SIGINT) return; /* timeout(1) sends SIGTERM twice */
        log_event(LOG_LEVEL_WARN, "stopped", "reason=\"second signal\"");
        log_flush();
        _exit(EXIT_FAILED);
    }
    program->is_stopping = true;
    program->signal_ns = uv_hrtime();
    log_event(LOG_LEVEL_INFO, "stopping", "signal=%d", number);
    notify_manager("STOPPING=1");
    http_server_announce_stop(program->http);
    pump_hand_over(program->pump, on_handed_over, program);
}

/* ---- starting ---- */

static void watch_signals(struct program *program)
{
    int rc = uv_timer_init(&program->loop, &program->http_guard);
    TL_ASSERT(rc == 0);
    program->http_guard.data = program;
    for (size_t i = 0; i < TL_COUNT_OF(stop_signals); i++) {
        if (is_ignored(stop_signals[i])) continue;
        rc = uv_signal_init(&program->loop, &program->signals[i]);
        TL_ASSERT(rc == 0);
        program->signals[i].data = program;
        rc = uv_signal_start(&program->signals[i], on_signal, stop_signals[i]);
        TL_ASSERT(rc == 0);
    }
}

/* Raises malloc's mmap threshold when the node first becomes ready, or when a
 * restore begins, because a node is not ready until its restore ends. */
static void on_ready_watch(uv_check_t *handle)
{
    struct program *program = TL_CAST(program, handle->data, PROGRAM_MAGIC);
    const struct node *node = pump_node(program->pump);
    if (node_is_ready(node) || node_get_restore(node)->stage == RESTORE_RUNNING) {
        heap_tune_for_serving(program->options.node.limits_divisor);
        uv_close((uv_handle_t *)handle, NULL);
    }
}

static void watch_ready(struct program *program)
{
    int rc = uv_check_init(&program->loop, &program->ready_watch);
    TL_ASSERT(rc == 0);
    program->ready_watch.data = program;
    rc = uv_check_start(&program->ready_watch, on_ready_watch);
    TL_ASSERT(rc == 0);
}

static void on_heap_idle(uv_idle_t *handle)
{
    (void)handle; /* an active idle handle only keeps the poll from blocking */
}

/* The heap needs no timer of its own, because even an idle node has turns for its heartbeats. */
static void on_heap_watch(uv_check_t *handle)
{
    struct program *program = TL_CAST(program, handle->data, PROGRAM_MAGIC);
    bool has_more = heap_step(&program->heap, uv_now(&program->loop));
    int rc = has_more ? uv_idle_start(&program->heap_idle, on_heap_idle)
                      : uv_idle_stop(&program->heap_idle);
    TL_ASSERT(rc == 0);
}

static void watch_heap(struct program *program)
{
    heap_init(&program->heap);
    int rc = uv_idle_init(&program->loop, &program->heap_idle);
    TL_ASSERT(rc == 0);
    rc = uv_check_init(&program->loop, &program->heap_watch);
    TL_ASSERT(rc == 0);
    program->heap_watch.data = program;
    rc = uv_check_start(&program->heap_watch, on_heap_watch);
    TL_ASSERT(rc == 0);
    uv_unref((uv_handle_t *)&program->heap_idle);
    uv_unref((uv_handle_t *)&program->heap_watch);
}

static enum tl_err open_pump(struct program *program, struct tl_fault *out_fault)
{
    const struct options *options = &program->options;
    struct pump_options pump_options = {.node = options->node,
                                        .peer_listen_port = options->peer_listen.port,
                                        .credentials = program->security.credentials,
                                        .on_storage_failure = record_failure};
    if (options->peer_listen.host[0] != '\0') {
        pump_options.peer_listen_host = options->peer_listen.host;
    }

    pump_options.node.address = options->address;
    pump_options.node.peer_address = options->peer_address;
    pump_options.node.seeds = options->seeds;
    pump_options.node.seeds_count = options->seeds_count;
    pump_options.node.join = options->has_join ? &options->join : NULL;
    if (options->bootstrap_refusal[0] != '\0') {
        pump_options.node.bootstrap_refusal = options->bootstrap_refusal;
    }

    pump_options.node.data_dir = options->data_dir;
    pump_options.node.log_map_bytes = options->maps.log_bytes;
    pump_options.node.table_map_bytes = options->maps.table_bytes;
    pump_options.node.map_headroom_bytes = options->maps.headroom_bytes;

    return pump_open(&pump_options, &program->loop, &program->pump, out_fault);
}

static enum tl_err open_http(struct program *program, struct tl_fault *out_fault)
{
    const struct options *options = &program->options;
    struct http_server_options http_options = options->http;
    http_options.listen_host = options->listen.host;
    http_options.listen_port = options->listen.port;
    http_options.metrics_host = options->metrics_listen.host;
    http_options.metrics_port = options->metrics_listen.port;
    http_options.address = options->address;
    http_options.version = TL_VERSION;
    http_options.data_dir = options->data_dir;
    http_options.connections_max = connections_max(options);
    http_options.credentials = program->security.credentials;
    http_options.aliases = program->security.aliases;
    http_options.audited = options->audited;
    return http_server_open(&http_options, &program->loop, program->pump, &program->http,
                            out_fault);
}

static void log_listening(const struct program *program)
{
    log_event(LOG_LEVEL_INFO, "listening", "http=%s peers=%s", http_server_listening(program->http),
              pump_listening(program->pump));
}

/* A mistyped prefix would otherwise show only by the lack of lines. */
static void log_audited_prefixes(const struct options *options)
{
    for (uint32_t i = 0; i < options->http.audited_count; i++) {
        char text[(3 * sizeof options->audited[i]) + 1] = "*";
        struct bytes prefix = audited_prefix_bytes(&options->audited[i]);
        if (prefix.count > 0) *percent_encode(text, prefix, "/._-:@~") = '\0';
        log_event(LOG_LEVEL_INFO, "auditing", "prefix=%s", text);
    }
}

/* Returns false, with a message, if the node has no data and its options can neither form nor join
 * a cluster. The check runs before the data directory is created. */
static bool may_open(const struct options *options, char out_message[OPTIONS_MESSAGE_BYTES])
{
    if (options->bootstrap_refusal[0] == '\0' || data_dir_is_created(options->data_dir))
        return true;
    memcpy(out_message, options->bootstrap_refusal, sizeof options->bootstrap_refusal);
    return false;
}

static bool is_sharded(const struct options *options)
{
    if (data_dir_is_created(options->data_dir)) return data_dir_has_tablets(options->data_dir);
    return options->node.shards_count > 0 || options->node.replicas_count > 0;
}

/* Logs the sizes that were reduced for a small machine, and warns if the memory is too small. */
static void log_sizes(const struct options *options)
{
    const struct map_sizes *maps = &options->maps;
    if (options->has_reduced_maps) {
        log_event(LOG_LEVEL_WARN, "small_address_space",
                  "map_size=%zuMiB log_limit=%zuMiB headroom=%zuMiB", maps->table_bytes >> 20,
                  maps->log_bytes >> 20, maps->headroom_bytes >> 20);
    }

    unsigned long long memory_mib = options->memory_bytes >> 20;
    if (options->memory_bytes < OPTIONS_MEMORY_AMPLE_BYTES) {
        log_event(LOG_LEVEL_INFO, "small_memory",
                  "limit=%lluMiB client_memory=%lluMiB flush_memory=%lluMiB history=%lluMiB "
                  "connections=%u",
                  memory_mib, (unsigned long long)options->http.held_bytes_max >> 20,
                  (unsigned long long)options->node.flush_bytes >> 20,
                  (unsigned long long)options->node.history_bytes >> 20, connections_max(options));
    }

    uint64_t needed_bytes = options_memory_needed_bytes(options, is_sharded(options));
    if (options->memory_bytes >= needed_bytes) return;
    log_event(LOG_LEVEL_WARN, "memory_too_small",
              "limit=%lluMiB needed=%lluMiB reason=\"the kernel may kill this node under load; "
              "raise the limit, or remove options that enlarge its buffers\"",
              memory_mib, (unsigned long long)needed_bytes >> 20);
}

static void log_client_defaults(const struct options *options)
{
    if (options->ignored_variable != NULL) {
        log_event(LOG_LEVEL_WARN, "ignored_variable",
                  "name=%s reason=\"the node is not started by the variables of the older APIs\"",
                  options->ignored_variable);
    }
    if (options->defaults_variable == NULL) return;
    log_event(LOG_LEVEL_INFO, "client_defaults", "variable=%s tentative_writes=%s list_format=%s",
              options->defaults_variable, options->node.has_tentative_writes ? "yes" : "no",
              options->http.has_string_lists ? "string" : "array");
}

static void warn_of_unknown_variables(void)
{
    char *const *rest = environ;
    for (struct bytes name; (name = variables_next_unknown(&rest)).count > 0;) {
        log_event(LOG_LEVEL_WARN, "unknown_variable", "name=\"%.*s\"", (int)name.count,
                  (const char *)name.data);
    }
}

static void enable_fault_injection(const struct program *program)
{
    if (!program->options.http.has_fault_injection) return;
    log_event(
        LOG_LEVEL_WARN, "fault_injection_enabled", "reason=\"anyone who %s can break this node\"",
        program->security.credentials != NULL ? "has an admin token" : "reaches the HTTP port");
    const char *host = program->options.listen.host;
    if (strcmp(host, LISTEN_EVERYWHERE) == 0) host = "localhost";
    if (isatty(STDIN_FILENO) == 1) terminal_open(host, program->http, &program->security.files);
}

/* Makes the node listen on all interfaces if other members could not reach it at the host of
 * --address. Explicit --listen and --peer-listen options are left unchanged. */
static void widen_listeners(struct options *options)
{
    struct member members[CLUSTER_MEMBERS_MAX + 1];
    uint32_t count = options->seeds_count;
    memcpy(members, options->seeds, count * sizeof members[0]);
    if (options->has_join) members[count++] = options->join;
    if (!listen_misses_others(options->address, members, count)) return;
    struct address *const places[] = {options->has_listen ? NULL : &options->listen,
                                      options->peer_listen.port != 0 ? NULL
                                                                     : &options->peer_listen};
    for (size_t i = 0; i < TL_COUNT_OF(places); i++) {
        if (places[i] == NULL) continue;
        memcpy(places[i]->host, LISTEN_EVERYWHERE, sizeof LISTEN_EVERYWHERE);
    }
}

/* A place at which the node listens, and the options that determine it. */
struct place {
    struct address address;
    const char *options;
};
#define PLACES_MAX 3u

/* Lists the places for HTTP, for peers and for metrics, and returns their number. */
static size_t list_places(const struct options *options, struct place out_places[PLACES_MAX])
{
    const char *main_options = "--address, --listen and --peer-listen";
    size_t count = 0;
    out_places[count++] = (struct place){options->listen, main_options};

    /* Without a peer address the port is 0, and the node uses the port that it has stored. */
    struct address peers = options->peer_listen;
    if (peers.port == 0 && address_parse(bytes_of(options->peer_address), &peers) != TL_OK) {
        enum tl_err err = address_parse(bytes_of(options->address), &peers);
        TL_ASSERT(err == TL_OK);
        peers.port = 0;
    }
    if (options->peer_listen.host[0] != '\0') {
        memcpy(peers.host, options->peer_listen.host, sizeof peers.host);
    }
    out_places[count++] = (struct place){peers, main_options};

    if (options->metrics_listen.port != 0)
        out_places[count++] = (struct place){options->metrics_listen, "--metrics-listen"};
    return count;
}

static void add_to_reason(struct tl_fault *fault, const char *text, const char *more)
{
    size_t at = strlen(fault->reason);
    (void)text_format(fault->reason + at, sizeof fault->reason - at, "; %s%s", text, more);
}

static bool needs_loopback(const struct options *options)
{
    return options->secret_file[0] == '\0' && !options->is_open;
}

/* Checks that a node without a secret listens only on loopback, unless it has --open. */
static enum tl_err check_exposure(const struct options *options, struct tl_fault *out_fault)
{
    if (!needs_loopback(options)) return TL_OK;
    struct place places[PLACES_MAX];
    size_t count = list_places(options, places);
    for (size_t i = 0; i < count; i++) {
        const struct address *address = &places[i].address;
        enum tl_err err = listen_check_loopback(address->host, address->port, out_fault);
        if (err == TL_OK) continue;
        if (err == TL_ERR_INVALID || options->is_check_only) {
            add_to_reason(out_fault, "give --secret-file, ",
                          "or --open to let anyone who reaches it read and change all data");
        } else {
            add_to_reason(out_fault, "see ", places[i].options);
        }
        return err;
    }
    return TL_OK;
}

/* Checks that all ports of the node can be bound now. */
static enum tl_err try_ports(const struct options *options, struct tl_fault *out_fault)
{
    struct place places[PLACES_MAX];
    size_t count = list_places(options, places);

    /* Bind all at once: a host name and its IP address may denote the same socket address. */
    struct listen_sockets sockets[PLACES_MAX] = {};
    enum tl_err err = TL_OK;
    for (size_t i = 0; i < count && err == TL_OK; i++) {
        const struct address *address = &places[i].address;
        err = listen_sockets_open(address->host, address->port, &sockets[i], out_fault);
        if (err != TL_OK) add_to_reason(out_fault, "see ", places[i].options);
    }
    for (size_t i = 0; i < count; i++) listen_sockets_close(&sockets[i]);
    return err;
}

/* Opens the node, after repairing a store that is marked as damaged. If opening finds damage, it
 * writes that mark, and this function takes the next step of the repair. */
static enum tl_err open_healthy_pump(struct program *program, struct tl_fault *out_fault)
{
    const struct options *options = &program->options;
    const struct credentials *credentials = program->security.credentials;
    enum store_repair *repair = &program->repair;
    enum tl_err err = TL_OK;
    if (*repair == STORE_REPAIR_NONE)
        err = repair_if_damaged(options, credentials, repair, out_fault);
    while (err == TL_OK && (err = open_pump(program, out_fault)) == TL_ERR_CORRUPT) {
        enum store_repair before = *repair;
        if (before == STORE_REPAIR_ENDED) break;
        log_fault("store_damaged", out_fault);
        err = repair_if_damaged(options, credentials, repair, out_fault);
        if (*repair == before) return TL_ERR_CORRUPT;
    }
    if (err == TL_OK && *repair == STORE_REPAIR_REBUILT) data_dir_unmark_damaged(options->data_dir);
    return err;
}

/* Opens the node and the HTTP server. After a failure neither is open, and the data directory is as
 * it was before. */
static enum tl_err open_both(struct program *program, struct tl_fault *out_fault)
{
    enum tl_err err = open_healthy_pump(program, out_fault);
    if (err != TL_OK) return err;
    err = open_http(program, out_fault);
    if (err == TL_OK) return TL_OK;
    pump_abandon(TL_TAKE(&program->pump));
    return err;
}

static bool is_transient(enum tl_err err)
{
    return err == TL_ERR_IN_USE || err == TL_ERR_NOT_FOUND;
}

/* Opens the node, and retries transient errors until --start-timeout has passed: the previous
 * process may still be exiting, and the secret file, a DNS name, an address or a network may appear
 * late. No port is opened before the secret is loaded. In the last attempt a node with data opens
 * its directory before its ports, so that a second process on the same directory reports the
 * directory as the problem. */
static enum tl_err open_in_time(struct program *program, struct tl_fault *out_fault)
{
    struct options *options = &program->options;
    uint64_t deadline_ns = uv_hrtime() + options->start_timeout_ns;
    char logged[sizeof out_fault->reason] = "";
    for (;;) {
        bool is_last = uv_hrtime() >= deadline_ns;
        bool has_data = data_dir_is_created(options->data_dir);
        widen_listeners(options);
        enum tl_err err = security_open(&program->security, options, out_fault);
        if (err == TL_OK) err = check_exposure(options, out_fault);
        if (err == TL_OK && !(is_last && has_data)) err = try_ports(options, out_fault);
        if (err == TL_OK) err = open_both(program, out_fault);
        if (is_last || !is_transient(err)) return err;
        if (strcmp(logged, out_fault->reason) != 0) {
            log_start_fault(LOG_LEVEL_WARN, "start_delayed", err, out_fault);
            memcpy(logged, out_fault->reason, sizeof logged);
        }
        (void)usleep(START_RETRY_US); /* waking early is harmless */
    }
}

static void pause_after_storage_failures(const struct options *options)
{
    uint32_t failures_count;
    uint32_t delay_s =
        backoff_delay_s((uint32_t)(options->start_timeout_ns / 1000000000u), &failures_count);
    if (delay_s == 0) return;
    log_event(LOG_LEVEL_WARN, "start_paused",
              "storage_failures=%u seconds=%u reason=\"the node has failed or crashed repeatedly\"",
              failures_count, delay_s);
    while (delay_s > 0) delay_s = sleep(delay_s);
}

static int run(struct program *program)
{
    struct tl_fault fault = {.group = UINT32_MAX};
    log_event(LOG_LEVEL_INFO, "starting", "version=%s pid=%ld data_dir=\"%s\"", TL_VERSION,
              (long)getpid(), program->options.data_dir);
    log_client_defaults(&program->options);
    log_sizes(&program->options);

    if (files_max() < FILES_MIN) { /* fail now rather than later, for example in a flush */
        tl_fault_set(&fault, "", UINT32_MAX, 0, "it may open %u files, and needs %u", files_max(),
                     FILES_MIN);
        log_start_failed(TL_ERR_FULL, &fault);
        return EXIT_FAILED;
    }
    int rc = uv_loop_init(&program->loop);
    if (rc != 0) {
        tl_fault_set(&fault, "", UINT32_MAX, 0, "no event loop: %s", uv_strerror(rc));
        log_start_failed(TL_ERR_FULL, &fault);
        return EXIT_FAILED;
    }

    pause_after_storage_failures(&program->options);
    enum tl_err err = open_in_time(program, &fault);
    if (err == TL_OK)
        err = security_start(&program->security, &program->loop, program->pump, &fault);
    if (err != TL_OK) {
        log_start_failed(err, &fault);
        return exit_code_of(err);
    }

    watch_signals(program);
    watch_ready(program);
    watch_heap(program);
    log_listening(program);
    log_audited_prefixes(&program->options);
    /* READY=1 must not wait for a quorum: a cluster's first node would never finish starting. */
    notify_manager("READY=1");
    enable_fault_injection(program);

    (void)uv_run(&program->loop, UV_RUN_DEFAULT); /* open handles end with the process */
    if (program->is_http_closed) {                /* otherwise HTTP still reads the node's views */
        http_server_destroy(TL_TAKE(&program->http));
        pump_destroy(TL_TAKE(&program->pump));
        security_close(&program->security);
    }
    log_event(LOG_LEVEL_INFO, "stopped", NULL);
    return EXIT_STOPPED;
}

/* Only a build for tests (--enable-verify) has crash points. The variable has no prefix TRILITH_,
 * which is for options. */
static bool arm_crash_point(void)
{
#ifdef TL_VERIFY
    const char *text = getenv("TL_CRASH_POINT");
    return text == NULL || crash_point_arm(text);
#else
    return true;
#endif
}

/* Completes --check-config, and returns the exit code. */
static int finish_check(struct options *options)
{
    struct tl_fault fault;
    if (needs_loopback(options)) widen_listeners(options); /* the others need no name server */
    if (security_check(options, &fault) != TL_OK || check_exposure(options, &fault) != TL_OK) {
        (void)fprintf(stderr, "trilithd: %s%s%s\n", fault.file, fault.file[0] != '\0' ? ": " : "",
                      fault.reason);
        return EXIT_USAGE;
    }
    if (data_dir_check_path(options->data_dir, options->node.allow_any_fs, &fault) != TL_OK) {
        (void)fprintf(stderr, "trilithd: --data-dir: %s: %s\n", fault.file, fault.reason);
        return EXIT_USAGE;
    }
    log_sizes(options);
    return puts("The configuration is valid.") >= 0 ? EXIT_STOPPED : EXIT_FAILED;
}

int main(int argc, char **argv)
{
    static struct program program = {.magic = PROGRAM_MAGIC};
    struct options *options = &program.options;
    char message[OPTIONS_MESSAGE_BYTES];
    if (std_streams_hold() != TL_OK) return EXIT_FAILED;
    static_program_init();
    std_streams_mask_stderr(STDERR_ONE_LINE);

    enum tl_err err = options_parse(argc, argv, environ, machine_memory_bytes(), options, message);
    if (err != TL_OK || !may_open(options, message) ||
        !machine_fit_maps(options, is_sharded(options), message)) {
        (void)fprintf(stderr, "trilithd: %s\n", message);
        (void)fputs("Try `trilithd --help' for more information.\n", stderr);
        return err == TL_ERR_NOT_FOUND ? EXIT_FAILED : EXIT_USAGE;
    }
    if (!arm_crash_point()) {
        (void)fputs("trilithd: TL_CRASH_POINT is not of the form NAME[:COUNT]\n", stderr);
        return EXIT_USAGE;
    }

    log_configure(options->is_log_json, options->log_level, options->address);
    struct tl_fault fault;
    if (store_check_library(&fault) != TL_OK) {
        log_start_failed(TL_ERR_INVALID, &fault);
        return EXIT_USAGE;
    }

    raise_files_limit();
    warn_of_unknown_variables();
    security_forbid_core_dumps(options);
    if (options->is_check_only) return finish_check(options);

    backoff_init(options->data_dir);
    handle_signals(options);
    reap_orphans();
    heap_tune_for_opening(options->node.limits_divisor);
    if (log_relay_start() != TL_OK) {
        bool is_needed = options->http.audited_count > 0;
        log_event(is_needed ? LOG_LEVEL_ERROR : LOG_LEVEL_WARN, "no_log_relay", NULL);
        if (is_needed) return EXIT_FAILED;
    }

    int code = run(&program);
    if (code == EXIT_STORAGE) backoff_count_failure();
    if (code == EXIT_STOPPED) backoff_reset();
    log_flush();
    return code;
}
