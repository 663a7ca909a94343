/* pump_io.c - the callbacks through which the node does I/O. They only queue work, and never call
 * back into the node. */

#include "net_internal.h"

#include <errno.h>
#include <sys/random.h>
#include <unistd.h>

#include "trilith/base/alloc.h"
#include "trilith/store/crash.h"

static struct job *pump_job_acquire(struct pump *pump, enum job_kind kind)
{
    struct job *job = pump->jobs_free;
    if (job == NULL) {
        job = xmalloc(sizeof *job);
    } else {
        pump->jobs_free = job->next;
    }
    job->next = NULL;
    job->kind = kind;
    job->batch = NULL;
    job->err = TL_OK;
    job->duration_ns = 0;
    job->fault = (struct tl_fault){.group = UINT32_MAX};
    return job;
}

void pump_job_release(struct pump *pump, struct job *job)
{
    job->next = pump->jobs_free;
    pump->jobs_free = job;
}

static uint64_t io_now_ns(void *context)
{
    (void)context;
    return clock_boottime_ns();
}

static uint64_t io_clock_us(void *context)
{
    (void)context;
    return clock_wall_ns() / 1000u;
}

static void io_random(void *context, void *out_bytes, size_t count)
{
    (void)context;
    uint8_t *at = out_bytes;
    while (count > 0) {
        ssize_t got = getrandom(at, count, 0);
        /* With a valid buffer, getrandom() can fail only by being interrupted. */
        TL_ASSERT(got > 0 || errno == EINTR);
        if (got > 0) {
            at += got;
            count -= (size_t)got;
        }
    }
}

static void io_log_commit(void *context, struct node_log_batch *batch)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    struct job *job = pump_job_acquire(pump, JOB_LOG_COMMIT);
    job->batch = batch;
    pump->metrics.log_queue_depth++;
    worker_submit(&pump->log_writer.worker, job);
}

static void io_flush(void *context, struct node_flush_job *flush)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    struct job *job = pump_job_acquire(pump, JOB_FLUSH);
    job->flush = flush;
    pump->flush_began_ns = clock_boottime_ns(); /* a node has one flush at a time */
    worker_submit(&pump->flusher, job);
}

static void io_log_read(void *context, struct node_log_read *read)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    struct job *job = pump_job_acquire(pump, JOB_LOG_READ);
    job->read = read;
    worker_submit(&pump->background.worker, job);
}

static void io_snapshot(void *context, struct node_snapshot_job *snapshot)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    struct job *job = pump_job_acquire(pump, JOB_SNAPSHOT);
    job->snapshot = snapshot;
    switch (node_snapshot_job_thread(snapshot)) {
    case NODE_THREAD_SNAPSHOTS:
        worker_submit(&pump->snapshots, job);
        break;
    case NODE_THREAD_BACKGROUND:
        worker_submit(&pump->background.worker, job);
        break;
    }
}

static void io_prefetch(void *context, struct node_prefetch_job *prefetch)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    struct job *job = pump_job_acquire(pump, JOB_PREFETCH);
    job->prefetch = prefetch;
    worker_submit(&pump->prefetchers[prefetch->number], job);
}

static bool io_is_cold(void *context)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    return pump_is_cold(pump);
}

static bool io_send(void *context, raft_id peer, enum peer_class class, struct buf *frame)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    return transport_send(&pump->transport, peer, class, LANE_IN_ORDER, frame);
}

static bool io_send_urgent(void *context, raft_id peer, struct buf *frame)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    return transport_send(&pump->transport, peer, PEER_CLASS_RAFT, LANE_URGENT, frame);
}

static size_t io_backlog(void *context, raft_id peer)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    return transport_backlog(&pump->transport, peer);
}

static void io_set_peers(void *context, const struct store_id *cluster_id,
                         const struct member *members, uint32_t members_count)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    transport_set_peers(&pump->transport, cluster_id, members, members_count);
    store_crash_set_members(members, members_count);
}

static void io_ask(void *context, const char *peer_address, struct buf *frame)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    transport_ask(&pump->transport, peer_address, frame);
}

static void io_set_timer(void *context, uint64_t deadline_ns)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    turns_set_timer(pump, deadline_ns);
}

/* Logs a fatal error and ends the process with _exit(): an exit handler or another event loop
 * iteration could acknowledge data that the failed storage does not have. */
static void io_fail(void *context, int exit_code, const struct tl_fault *fault)
{
    const struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    bool is_storage = exit_code == 4;
    log_fault(is_storage ? "storage_failed" : "refused", fault);
    log_flush();
    if (is_storage && pump->on_storage_failure != NULL) pump->on_storage_failure();
    _exit(exit_code);
}

static void io_log(void *context, enum log_level level, const char *event, const char *format,
                   va_list args)
{
    struct pump *pump = TL_CAST(pump, context, PUMP_MAGIC);
    pump->metrics.node_events_count++;
    log_event_v(level, event, format, args);
}

struct node_io pump_io(struct pump *pump)
{
    return (struct node_io){.context = pump,
                            .now_ns = io_now_ns,
                            .clock_us = io_clock_us,
                            .random = io_random,
                            .log_commit = io_log_commit,
                            .flush = io_flush,
                            .log_read = io_log_read,
                            .snapshot = io_snapshot,
                            .prefetch = io_prefetch,
                            .is_cold = io_is_cold,
                            .send = io_send,
                            .send_urgent = io_send_urgent,
                            .backlog = io_backlog,
                            .set_peers = io_set_peers,
                            .ask = io_ask,
                            .set_timer = io_set_timer,
                            .fail = io_fail,
                            .log = io_log};
}
