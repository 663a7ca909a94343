/* pump.c - starts and stops the pump: the event loop handles, sockets and threads that run a node.
 *
 * The pump passes through these stages in order:
 *   RUNNING         normal operation, until pump_stop() is called
 *   STOPPING        the node refuses new requests and finishes its pending work, up to a timeout
 *   ENDING_WORKERS  the worker threads finish their queued jobs and exit
 *   CLOSING         the libuv handles are being closed
 *   CLOSED          shutdown is complete
 *
 * pump_hand_over(), which transfers the node's Raft leaderships to other nodes, is called before
 * pump_stop(). It does not change the stage, so the node keeps serving requests.
 *
 * The worker threads finish their queues before they exit, and the node receives the results of all
 * those jobs before the handles are closed.
 */

#include "net_internal.h"

#include "trilith/base/alloc.h"
#include "trilith/net/faults.h"

static void pump_check(const struct pump *pump)
{
    TL_ASSERT(pump->magic == PUMP_MAGIC);
    TL_ASSERT(pump->loop != NULL);
    TL_ASSERT(pump->stage <= PUMP_CLOSED);
    TL_ASSERT(pump->armed_ns > 0);
    TL_ASSERT((pump->on_stopped != NULL) == (pump->stage != PUMP_RUNNING));
    if (pump->stage == PUMP_CLOSED) {
        TL_ASSERT(pump->holds_count == 0);
        for (uint32_t i = 0; i < PUMP_WORKERS_COUNT; i++) TL_ASSERT(!pump->workers[i]->is_started);
    }
}

void pump_hold(struct pump *pump)
{
    TL_ASSERT(pump->stage <= PUMP_CLOSING);
    pump->holds_count++;
}

void pump_release(struct pump *pump)
{
    TL_ASSERT(pump->holds_count > 0);
    pump->holds_count--;
    if (pump->holds_count == 0 && pump->stage == PUMP_CLOSING) {
        pump->stage = PUMP_CLOSED;
        pump_check(pump);
        pump->on_stopped(pump->on_stopped_context);
    }
}

void pump_hold_handle(struct pump *pump, uv_handle_t *handle)
{
    handle->data = pump;
    pump_hold(pump);
}

static void on_handle_closed(uv_handle_t *handle)
{
    struct pump *pump = TL_CAST(pump, handle->data, PUMP_MAGIC);
    handle->data = NULL;
    pump_release(pump);
}

void pump_close_handle(struct pump *pump, uv_handle_t *handle)
{
    TL_ASSERT(handle->data == NULL || handle->data == pump);
    if (handle->data != NULL && !uv_is_closing(handle)) {
        uv_close(handle, on_handle_closed);
    }
}

static void workers_init(struct pump *pump)
{
    struct completions *completions = &pump->completions;
    struct worker **next = pump->workers;
    worker_init(*next++ = &pump->log_writer.worker, "log writer", completions, log_writer_execute);
    worker_init(*next++ = &pump->flusher, "flusher", completions, flusher_execute);
    worker_init(*next++ = &pump->background.worker, "background", completions, background_execute);
    worker_init(*next++ = &pump->snapshots, "snapshots", completions, snapshots_execute);
    pump->snapshots.niceness = SNAPSHOTS_NICENESS;
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX; i++)
        worker_init(*next++ = &pump->prefetchers[i], "prefetcher", completions, prefetcher_execute);
    TL_ASSERT(next == pump->workers + PUMP_WORKERS_COUNT);
}

static struct pump *pump_create(struct uv_loop_s *loop)
{
    /* The struct is zeroed, because a libuv handle whose data is NULL counts as not open. */
    struct pump *pump = xcalloc(1, sizeof *pump);
    pump->magic = PUMP_MAGIC;
    pump->loop = loop;
    pump->timer_fd = -1;
    pump->deadline_ns = UINT64_MAX;
    pump->armed_ns = UINT64_MAX;
    int rc = pthread_mutex_init(&pump->completions.lock, NULL);
    TL_ASSERT(rc == 0);
    workers_init(pump);
    pump->transport.magic = TRANSPORT_MAGIC;
    pump->transport.pump = pump;
    pump->transport.loop = loop;
    return pump;
}

/* Starts the timers, starts to accept peer connections, and starts the worker threads. The threads
 * come last, so that no other step can fail while they are running. */
static enum tl_err start(struct pump *pump, struct listen_sockets *sockets,
                         struct tl_fault *out_fault)
{
    enum tl_err err = turns_open(pump);
    if (err != TL_OK) {
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "cannot add a timer to the event loop");
        return err;
    }
    int rc = uv_timer_init(pump->loop, &pump->stop_timer);
    TL_ASSERT(rc == 0);
    pump_hold_handle(pump, (uv_handle_t *)&pump->stop_timer);

    err = transport_start(&pump->transport, sockets);
    if (err != TL_OK) {
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "cannot listen for peers");
        return err;
    }

    err = log_reader_create(node_log_store(pump->node), &pump->background.reader);
    if (err != TL_OK) {
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "cannot create a reader for the log");
        return err;
    }

    pump->log_writer.store = node_log_store(pump->node);
    for (uint32_t i = 0; i < PUMP_WORKERS_COUNT && err == TL_OK; i++)
        err = worker_start(pump->workers[i]);
    if (err != TL_OK) {
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "cannot start a thread");
    }
    return err;
}

static void workers_stop(struct pump *pump)
{
    fault_slow_disk(pump, 0);
    for (uint32_t i = 0; i < PUMP_WORKERS_COUNT; i++) worker_stop(pump->workers[i]);
}

static void workers_join(struct pump *pump)
{
    for (uint32_t i = 0; i < PUMP_WORKERS_COUNT; i++) worker_join(pump->workers[i]);
}

static void handles_close(struct pump *pump)
{
    pump->stage = PUMP_CLOSING;
    /* Keeps shutdown from completing until this function has started to close every handle. */
    pump_hold(pump);
    transport_close(&pump->transport);
    turns_close(pump);
    pump_close_handle(pump, (uv_handle_t *)&pump->stop_timer);
    pump_release(pump);
}

static void ignore_stopped(void *context)
{
    (void)context;
}

/* Stops the worker threads, closes all handles, and frees the node, without an orderly shutdown. To
 * let the handles close, it runs single non-blocking iterations of the event loop. Running the loop
 * to completion might never return, because the caller may have active handles on it. */
void pump_abandon(struct pump *pump)
{
    TL_ASSERT(pump->stage == PUMP_RUNNING);
    workers_stop(pump);
    workers_join(pump);
    pump->on_stopped = ignore_stopped;
    handles_close(pump);
    while (pump->stage != PUMP_CLOSED) {
        /* The result of uv_run() is ignored: it only tells whether active handles are left. */
        (void)uv_run(pump->loop, UV_RUN_NOWAIT);
    }
    log_reader_destroy(TL_TAKE(&pump->background.reader));
    node_abandon(TL_TAKE(&pump->node));
    pump_destroy(pump);
}

static enum tl_err bind_peers(const struct pump_options *options, const char *peer_address,
                              struct listen_sockets *out_sockets, struct tl_fault *out_fault)
{
    struct address own;
    if (address_parse(bytes_of(peer_address), &own) != TL_OK) {
        tl_fault_set(out_fault, peer_address, UINT32_MAX, 0, "not a HOST:PORT");
        return TL_ERR_NOT_FOUND;
    }
    const char *host = options->peer_listen_host != NULL ? options->peer_listen_host : own.host;
    uint16_t port = options->peer_listen_port != 0 ? options->peer_listen_port : own.port;
    return listen_sockets_open(host, port, out_sockets, out_fault);
}

static void record_seeds(struct transport *transport, const struct node_options *options)
{
    TL_ASSERT(options->seeds_count <= CLUSTER_MEMBERS_MAX);
    for (uint32_t i = 0; i < options->seeds_count; i++) {
        transport->seeds[transport->seeds_count++] = options->seeds[i];
    }
    if (options->join != NULL) transport->seeds[transport->seeds_count++] = *options->join;
}

enum tl_err pump_open(const struct pump_options *options, struct uv_loop_s *loop,
                      struct pump **out_pump, struct tl_fault *out_fault)
{
    struct pump *pump = pump_create(loop);
    pump->on_storage_failure = options->on_storage_failure;
    struct node_io io = pump_io(pump);
    /* Open the data directory before binding the port, so that a second process of the same node
     * reports that the directory is in use, which is the actual problem. */
    enum tl_err err = node_open(&options->node, &io, &pump->node, out_fault);
    if (err != TL_OK) {
        pump_destroy(pump);
        return err;
    }

    pump->transport.node = pump->node;
    pump->transport.credentials = options->credentials;
    record_seeds(&pump->transport, &options->node);

    struct listen_sockets sockets = {};
    err = bind_peers(options, node_peer_address(pump->node), &sockets, out_fault);
    if (err == TL_OK) {
        listen_sockets_describe(&sockets, pump->listening);
        err = start(pump, &sockets, out_fault);
    }
    if (err != TL_OK) {
        listen_sockets_close(&sockets);
        pump_abandon(pump);
        return err;
    }

    pump_check(pump);
    *out_pump = pump;
    return TL_OK;
}

struct node *pump_node(struct pump *pump)
{
    return pump->node;
}

const char *pump_listening(const struct pump *pump)
{
    return pump->listening;
}

const struct pump_metrics *pump_get_metrics(const struct pump *pump)
{
    return &pump->metrics;
}

struct pump_disk_times pump_get_disk_times(const struct pump *pump)
{
    struct pump_disk_times times = {};
    int64_t running_ns;
    int64_t queued_ns;

    /* The log writer uses its processor time mostly for the fast commits, which do not count. */
    if (!worker_get_cpu_times(&pump->log_writer.worker, &running_ns, &queued_ns)) return times;
    times.log_ns = (int64_t)pump->slow_commits_ns - queued_ns;

    if (!worker_get_cpu_times(&pump->flusher, &running_ns, &queued_ns)) return times;
    uint64_t age_ns = pump->flush_began_ns != 0 ? clock_boottime_ns() - pump->flush_began_ns : 0;
    times.flush_ns = (int64_t)(pump->flushes_ns + age_ns) - running_ns - queued_ns;
    times.is_known = true;
    return times;
}

void pump_apply_secrets(struct pump *pump)
{
    pump_check(pump);
    if (pump->stage < PUMP_ENDING_WORKERS) transport_apply_secrets(&pump->transport);
}

uint32_t pump_count_outdated(const struct pump *pump)
{
    uint32_t count = 0;
    for (struct peer_connection *each = pump->transport.connections; each != NULL;
         each = each->next) {
        count += each->state == CONNECTION_UP && connection_line(each) != CREDENTIALS_LINE_FIRST;
    }
    return count;
}

void pump_on_node_stopped(struct pump *pump)
{
    pump_check(pump);
    TL_ASSERT(pump->stage == PUMP_STOPPING);
    pump->stage = PUMP_ENDING_WORKERS;
    int rc = uv_timer_stop(&pump->stop_timer);
    TL_ASSERT(rc == 0);
    rc = uv_idle_stop(&pump->idle);
    TL_ASSERT(rc == 0);
    workers_stop(pump);
    pump_check(pump);
}

static void on_stop_timeout(uv_timer_t *timer)
{
    struct pump *pump = TL_CAST(pump, timer->data, PUMP_MAGIC);
    if (pump->stage == PUMP_STOPPING) {
        log_event(LOG_LEVEL_WARN, "stop_timeout", NULL);
        node_abandon_flushes(pump->node);
        pump_on_node_stopped(pump);
    }
}

void pump_on_worker_ended(struct pump *pump)
{
    TL_ASSERT(pump->stage == PUMP_ENDING_WORKERS);
    pump->workers_ended_count++;
    if (pump->workers_ended_count == PUMP_WORKERS_COUNT) {
        workers_join(pump);
        handles_close(pump);
    }
}

void pump_hand_over(struct pump *pump, void (*on_handed_over)(void *context), void *context)
{
    pump_check(pump);
    TL_ASSERT(pump->stage == PUMP_RUNNING);
    TL_ASSERT(pump->on_handed_over == NULL);
    pump->on_handed_over = on_handed_over;
    pump->on_handed_over_context = context;
    node_hand_over(pump->node);
    pump_wake(pump);
}

void pump_stop(struct pump *pump, uint64_t timeout_ns, void (*on_stopped)(void *context),
               void *context)
{
    pump_check(pump);
    TL_ASSERT(pump->stage == PUMP_RUNNING);
    TL_ASSERT(on_stopped != NULL);
    pump->on_stopped = on_stopped;
    pump->on_stopped_context = context;
    pump->stage = PUMP_STOPPING;
    uv_update_time(pump->loop);
    int rc = uv_timer_start(&pump->stop_timer, on_stop_timeout, timeout_ns / 1000000u, 0);
    TL_ASSERT(rc == 0);
    node_stop(pump->node);
    pump_wake(pump);
    pump_check(pump);
}

/* Frees the jobs in `list` without executing them. The node may have submitted jobs after the
 * worker threads were stopped. */
static void jobs_discard(struct job_list *list)
{
    for (struct job *job; (job = job_list_pop(list)) != NULL;) {
        /* These two kinds are part of their worker's struct, so they are not freed. */
        if (job->kind != JOB_WORKER_ENDED && job->kind != JOB_LOG_FAILED) {
            free(job);
        }
    }
}

void pump_destroy(struct pump *pump)
{
    if (pump == NULL) {
        return;
    }
    TL_ASSERT(pump->magic == PUMP_MAGIC);
    TL_ASSERT(pump->holds_count == 0);

    /* The reader uses the node's log store, so it is destroyed first. */
    log_reader_destroy(TL_TAKE(&pump->background.reader));
    node_close(TL_TAKE(&pump->node));

    jobs_discard(&pump->completions.done);
    for (uint32_t i = 0; i < PUMP_WORKERS_COUNT; i++) {
        jobs_discard(&pump->workers[i]->queue);
        worker_deinit(pump->workers[i]);
    }
    for (struct job *job; (job = pump->jobs_free) != NULL;) {
        pump->jobs_free = job->next;
        free(job);
    }

    int rc = pthread_mutex_destroy(&pump->completions.lock);
    TL_ASSERT(rc == 0);
    pump->magic = 0;
    free(pump);
}
