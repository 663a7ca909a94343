/* worker.c - a worker thread with its job queue, and the list of completed jobs.
 *
 * A job has exactly one owner at a time: the event loop creates it, the job queue passes it to the
 * worker thread, and the list of completed jobs passes it back. Each of these two lists has a lock,
 * which is held only to link or unlink jobs, and never during I/O.
 */

#include "net_internal.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#include "trilith/base/error.h"
#include "trilith/base/file.h"

void job_list_push(struct job_list *list, struct job *job)
{
    job->next = NULL;
    if (list->last == NULL) {
        list->first = job;
    } else {
        list->last->next = job;
    }
    list->last = job;
}

struct job *job_list_pop(struct job_list *list)
{
    struct job *job = list->first;
    if (job != NULL) {
        list->first = job->next;
        list->last = list->first == NULL ? NULL : list->last;
        job->next = NULL;
    }
    return job;
}

/* Moves all jobs of `tail` to the end of `list`. */
static void job_list_append(struct job_list *list, struct job_list *tail)
{
    if (tail->first == NULL) {
        return;
    }
    if (list->last == NULL) {
        list->first = tail->first;
    } else {
        list->last->next = tail->first;
    }
    list->last = tail->last;
    *tail = (struct job_list){NULL, NULL};
}

/* Locks the mutex. Locking fails only if the mutex is misused. */
static void lock_acquire(pthread_mutex_t *lock)
{
    int rc = pthread_mutex_lock(lock);
    TL_ASSERT(rc == 0);
}

static void lock_release(pthread_mutex_t *lock)
{
    int rc = pthread_mutex_unlock(lock);
    TL_ASSERT(rc == 0);
}

void completions_post(struct completions *completions, struct job_list *jobs)
{
    lock_acquire(&completions->lock);
    job_list_append(&completions->done, jobs);
    lock_release(&completions->lock);
    int rc = uv_async_send(&completions->async);
    TL_ASSERT(rc == 0);
}

void completions_post_one(struct completions *completions, struct job *job)
{
    struct job_list one = {NULL, NULL};
    job_list_push(&one, job);
    completions_post(completions, &one);
}

struct job_list completions_take(struct completions *completions)
{
    lock_acquire(&completions->lock);
    struct job_list done = completions->done;
    completions->done = (struct job_list){NULL, NULL};
    lock_release(&completions->lock);
    return done;
}

void worker_init(struct worker *worker, const char *name, struct completions *completions,
                 void (*execute)(struct worker *worker, struct job_list *jobs))
{
    *worker = (struct worker){.magic = WORKER_MAGIC,
                              .name = name,
                              .completions = completions,
                              .execute = execute,
                              .ended = {.kind = JOB_WORKER_ENDED}};
    int rc = pthread_mutex_init(&worker->lock, NULL);
    TL_ASSERT(rc == 0);
    rc = pthread_cond_init(&worker->has_work, NULL);
    TL_ASSERT(rc == 0);
}

void worker_deinit(struct worker *worker)
{
    TL_ASSERT(!worker->is_started);
    int rc = pthread_cond_destroy(&worker->has_work);
    TL_ASSERT(rc == 0);
    rc = pthread_mutex_destroy(&worker->lock);
    TL_ASSERT(rc == 0);
    worker->magic = 0;
}

/* Waits for jobs and takes all of them. Returns false if the worker is stopping and its queue is
 * empty. */
static bool worker_take(struct worker *worker, struct job_list *out_jobs)
{
    lock_acquire(&worker->lock);
    while (worker->queue.first == NULL && !worker->is_stopping) {
        int rc = pthread_cond_wait(&worker->has_work, &worker->lock);
        TL_ASSERT(rc == 0);
    }
    *out_jobs = worker->queue;
    worker->queue = (struct job_list){NULL, NULL};
    lock_release(&worker->lock);
    return out_jobs->first != NULL;
}

void worker_poll(struct worker *worker, struct job_list *jobs, uint64_t timeout_ns)
{
    lock_acquire(&worker->lock);
    if (worker->queue.first == NULL && timeout_ns > 0 && !worker->is_stopping) {
        struct timespec until;
        (void)clock_gettime(CLOCK_MONOTONIC, &until);
        timeout_ns += (uint64_t)until.tv_nsec;
        until.tv_sec += (time_t)(timeout_ns / 1000000000);
        until.tv_nsec = (long)(timeout_ns % 1000000000);
        int rc = pthread_cond_clockwait(&worker->has_work, &worker->lock, CLOCK_MONOTONIC, &until);
        TL_ASSERT(rc == 0 || rc == ETIMEDOUT);
    }
    job_list_append(jobs, &worker->queue);
    lock_release(&worker->lock);
}

static void *worker_main(void *context)
{
    struct worker *worker = TL_CAST(worker, context, WORKER_MAGIC);
    atomic_store(&worker->thread_id, gettid());
    if (worker->niceness > 0) {
        /* Lower this thread's priority; on Linux, setpriority() affects only the calling thread. A
         * failure is harmless. */
        (void)setpriority(PRIO_PROCESS, 0, worker->niceness);
    }
    struct job_list jobs;
    while (worker_take(worker, &jobs)) {
        worker->execute(worker, &jobs);
        TL_ASSERT(jobs.first == NULL);
    }
    completions_post_one(worker->completions, &worker->ended);
    return NULL;
}

enum tl_err worker_start(struct worker *worker)
{
    TL_ASSERT(!worker->is_started);
    enum tl_err err = thread_start(&worker->thread, worker->name, worker_main, worker);
    worker->is_started = err == TL_OK;
    return err;
}

void worker_submit(struct worker *worker, struct job *job)
{
    lock_acquire(&worker->lock);
    bool was_empty = worker->queue.first == NULL;
    job_list_push(&worker->queue, job);
    lock_release(&worker->lock);
    if (was_empty) {
        int rc = pthread_cond_signal(&worker->has_work);
        TL_ASSERT(rc == 0);
    }
}

void worker_stop(struct worker *worker)
{
    lock_acquire(&worker->lock);
    worker->is_stopping = true;
    lock_release(&worker->lock);
    int rc = pthread_cond_signal(&worker->has_work);
    TL_ASSERT(rc == 0);
}

void worker_join(struct worker *worker)
{
    if (worker->is_started) {
        int rc = pthread_join(worker->thread, NULL);
        TL_ASSERT(rc == 0);
        worker->is_started = false;
    }
}

bool worker_get_cpu_times(const struct worker *worker, int64_t *out_running_ns,
                          int64_t *out_queued_ns)
{
    char path[80], text[80];
    (void)snprintf(path, sizeof path, "/proc/self/task/%d/schedstat",
                   atomic_load(&worker->thread_id));
    if (!file_read_text(path, text, sizeof text)) return false;

    char *rest;
    *out_running_ns = strtoll(text, &rest, 10);
    *out_queued_ns = strtoll(rest, NULL, 10);
    return true;
}
