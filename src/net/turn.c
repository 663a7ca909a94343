/* turn.c - schedules "turns": the calls of node_turn(), in which the node handles pending events.
 *
 * One iteration of the libuv event loop has these phases:
 *   prepare  sends queued frames, and sets the timer to the node's next deadline
 *   poll     waits for events: frames from peers, client requests, completed jobs, the timer
 *   check    runs a turn if one is due, then sends the frames that the turn has queued
 *
 * An event only marks a turn as due. One turn then handles all events of the poll, so that they
 * share one append to the Raft log and one or two frames to each peer. If a turn becomes due before
 * the poll, it still runs after the poll, which then does not block. Running it earlier could put
 * two turns between two polls, and double the time for which incoming heartbeats stay unread.
 * Without events, the loop sleeps in the kernel until the node's deadline.
 *
 * Sending queued bytes or receiving part of a frame does not make a turn due. A turn is expensive
 * because it visits every Raft group, and a single chunk of a snapshot takes several polls.
 *
 * The timer is a timerfd, not a uv_timer, for two reasons. A uv_timer counts whole milliseconds, so
 * it would fire up to 1 ms late or, if rounded down, make the loop spin until the deadline. And its
 * clock stops while the machine is suspended. A timerfd counts nanoseconds, on the same clock as
 * node_io.now_ns. Setting it is a system call, so it is left unchanged when the deadline moves
 * later: it then fires early, no turn runs, and it is set to the new deadline.
 */

#include "net_internal.h"

#include <errno.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

static void record_work(struct pump *pump)
{
    if (pump->work_since_ns == 0) {
        pump->work_since_ns = clock_boottime_ns();
    }
}

void pump_wake(struct pump *pump)
{
    record_work(pump);
    pump->is_turn_due = true;
}

void turns_set_timer(struct pump *pump, uint64_t deadline_ns)
{
    pump->deadline_ns = deadline_ns;
}

/* Schedules the node to run if its timer deadline has passed, and then clears the deadline. */
static void check_deadline(struct pump *pump)
{
    if (pump->deadline_ns != UINT64_MAX && pump->deadline_ns <= clock_boottime_ns()) {
        pump->deadline_ns = UINT64_MAX;
        pump->is_turn_due = true;
    }
}

static void turn(struct pump *pump)
{
    if (pump->stage >= PUMP_ENDING_WORKERS) {
        return;
    }

    check_deadline(pump);
    if (pump->is_turn_due) {
        record_work(pump);
        pump->is_turn_due = false;
        node_turn(pump->node);
        (void)pump_is_cold(pump); /* keeps the count of faults current */
    }
    transport_work(&pump->transport);

    if (pump->on_handed_over != NULL && node_is_handed_over(pump->node)) {
        TL_TAKE (&pump->on_handed_over)(pump->on_handed_over_context);
    }
    if (pump->stage == PUMP_STOPPING && node_is_stopped(pump->node)) {
        pump_on_node_stopped(pump);
    }
}

static void on_check(uv_check_t *handle)
{
    struct pump *pump = TL_CAST(pump, handle->data, PUMP_MAGIC);
    turn(pump);
}

/* Sets the kernel timer to the node's deadline, unless the timer already fires before then. */
static void arm_timer(struct pump *pump)
{
    if (pump->deadline_ns >= pump->armed_ns) {
        return;
    }
    uint64_t at_ns = TL_MAX(pump->deadline_ns, 1u); /* a time of 0 would disarm the timer */
    struct itimerspec when = {.it_value = {.tv_sec = (time_t)(at_ns / 1000000000u),
                                           .tv_nsec = (long)(at_ns % 1000000000u)}};
    int rc = timerfd_settime(pump->timer_fd, TFD_TIMER_ABSTIME, &when, NULL);
    TL_ASSERT(rc == 0);
    pump->armed_ns = at_ns;
}

/* Records the CPU time of one event loop iteration: all work from one poll to the next, including
 * the poll's callbacks. */
static void record_cpu(struct pump *pump)
{
    uint64_t cpu_ns = clock_thread_cpu_ns();
    if (pump->cpu_ns > 0) {
        histogram_add(&pump->metrics.loop_cpu_us, (cpu_ns - pump->cpu_ns) / 1000u);
    }
    pump->cpu_ns = cpu_ns;
}

static void on_idle(uv_idle_t *handle)
{
    /* The callback does nothing: an active idle handle only keeps the poll from blocking. */
    (void)handle;
}

/* Blocks the event loop for the time that fault injection has requested. Signals, too, are handled
 * only after the pause. */
static void pause_loop(struct pump *pump)
{
    record_work(pump);
    uint64_t until_ns = clock_boottime_ns() + pump->pause_ms * 1000000ull;
    const struct timespec until = {.tv_sec = (time_t)(until_ns / 1000000000u),
                                   .tv_nsec = (long)(until_ns % 1000000000u)};
    pump->pause_ms = 0;
    while (clock_nanosleep(CLOCK_BOOTTIME, TIMER_ABSTIME, &until, NULL) == EINTR) {
    }
}

static void on_prepare(uv_prepare_t *handle)
{
    struct pump *pump = TL_CAST(pump, handle->data, PUMP_MAGIC);
    if (pump->pause_ms > 0) pause_loop(pump);
    if (pump->stage < PUMP_ENDING_WORKERS) {
        transport_resume_handshakes(&pump->transport);
        transport_work(&pump->transport);
    }

    /* The poll must not block while work is left, because no event may arrive to end it. */
    check_deadline(pump);
    int rc = 0;
    bool has_work = pump->is_turn_due || pump->transport.dirty_later != NULL ||
                    pump->transport.has_held_reads || admission_has_work(&pump->transport.preauth);
    if (has_work && pump->stage < PUMP_ENDING_WORKERS) {
        rc = uv_idle_start(&pump->idle, on_idle);
    } else {
        rc = uv_idle_stop(&pump->idle);
        arm_timer(pump);
    }
    TL_ASSERT(rc == 0);

    if (pump->work_since_ns != 0) {
        uint64_t length_ns = clock_boottime_ns() - pump->work_since_ns;
        histogram_add(&pump->metrics.loop_lag_us, length_ns / 1000u);
        pump->work_since_ns = 0;
    }
    record_cpu(pump);
}

static void on_timer(uv_poll_t *handle, int status, int events)
{
    (void)status;
    (void)events;
    struct pump *pump = TL_CAST(pump, handle->data, PUMP_MAGIC);
    uint64_t expirations_count;
    ssize_t got = read(pump->timer_fd, &expirations_count, sizeof expirations_count);
    TL_ASSERT(got == (ssize_t)sizeof expirations_count || errno == EAGAIN || errno == EINTR);
    /* Record that the kernel timer has fired and is no longer set. The node's deadline is tested
     * later, by on_check(). */
    pump->armed_ns = UINT64_MAX;
}

static void complete(struct pump *pump, struct job *job)
{
    switch (job->kind) {
    case JOB_LOG_COMMIT:
        TL_ASSERT(pump->metrics.log_queue_depth > 0);
        pump->metrics.log_queue_depth--;
        histogram_add(&pump->metrics.log_commit_us, job->duration_ns / 1000u);
        if (job->ends_commit && job->duration_ns > PUMP_SLOW_COMMIT_NS)
            pump->slow_commits_ns += job->duration_ns;
        node_on_log_done(pump->node, job->batch, job->err, &job->fault);
        break;
    case JOB_LOG_FAILED:
        pump_io(pump).fail(pump, 4, &job->fault); /* ends the process */
        return;
    case JOB_FLUSH:
        pump->flushes_ns += clock_boottime_ns() - pump->flush_began_ns;
        pump->flush_began_ns = 0;
        node_on_flush_done(pump->node, job->flush, job->err, &job->fault);
        break;
    case JOB_LOG_READ:
        node_on_log_read_done(pump->node, job->read, job->err, &job->fault);
        break;
    case JOB_SNAPSHOT:
        node_on_snapshot_done(pump->node, job->snapshot, job->err, &job->fault);
        break;
    case JOB_PREFETCH:
        pump_on_prefetch_done(pump, job);
        break;
    case JOB_WORKER_ENDED: /* this job is embedded in its worker, so it is not released */
        pump_on_worker_ended(pump);
        return;
    }
    pump_job_release(pump, job);
    pump_wake(pump);
}

static void on_completions(uv_async_t *handle)
{
    struct pump *pump = TL_CAST(pump, handle->data, PUMP_MAGIC);
    record_work(pump);
    struct job_list done = completions_take(&pump->completions);
    for (struct job *job; (job = job_list_pop(&done)) != NULL;) {
        complete(pump, job);
    }
}

enum tl_err turns_open(struct pump *pump)
{
    pump->armed_ns = UINT64_MAX;
    pump->is_turn_due = true; /* run the node once at startup, because node_open() sends nothing */
    pump->timer_fd = timerfd_create(CLOCK_BOOTTIME, TFD_NONBLOCK | TFD_CLOEXEC);
    if (pump->timer_fd < 0) {
        return TL_ERR_FULL;
    }
    if (uv_poll_init(pump->loop, &pump->timer, pump->timer_fd) != 0) {
        return TL_ERR_FULL;
    }
    pump_hold_handle(pump, (uv_handle_t *)&pump->timer);

    if (uv_async_init(pump->loop, &pump->completions.async, on_completions) != 0) {
        return TL_ERR_FULL;
    }
    pump_hold_handle(pump, (uv_handle_t *)&pump->completions.async);
    int rc = uv_poll_start(&pump->timer, UV_READABLE, on_timer);
    if (rc != 0) {
        return TL_ERR_FULL;
    }

    /* The libuv calls below cannot fail: they only add the handles to lists of the event loop. */
    rc = uv_prepare_init(pump->loop, &pump->prepare);
    TL_ASSERT(rc == 0);
    pump_hold_handle(pump, (uv_handle_t *)&pump->prepare);
    rc = uv_check_init(pump->loop, &pump->check);
    TL_ASSERT(rc == 0);
    pump_hold_handle(pump, (uv_handle_t *)&pump->check);
    rc = uv_idle_init(pump->loop, &pump->idle);
    TL_ASSERT(rc == 0);
    pump_hold_handle(pump, (uv_handle_t *)&pump->idle);

    rc = uv_prepare_start(&pump->prepare, on_prepare);
    TL_ASSERT(rc == 0);
    rc = uv_check_start(&pump->check, on_check);
    TL_ASSERT(rc == 0);
    return TL_OK;
}

void turns_close(struct pump *pump)
{
    pump_close_handle(pump, (uv_handle_t *)&pump->prepare);
    pump_close_handle(pump, (uv_handle_t *)&pump->check);
    pump_close_handle(pump, (uv_handle_t *)&pump->idle);
    pump_close_handle(pump, (uv_handle_t *)&pump->completions.async);
    pump_close_handle(pump, (uv_handle_t *)&pump->timer);
    if (pump->timer_fd >= 0) {
        (void)close(pump->timer_fd); /* uv_close() has already removed the descriptor from epoll */
        pump->timer_fd = -1;
    }
}
