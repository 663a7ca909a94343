/* client_pool.c - threads that send requests in parallel, each with its own client. */

#include "trilith/client/client_pool.h"

#include <pthread.h>
#include <signal.h>
#include <stdlib.h>

struct pool_thread {
    struct client_pool *pool;
    struct trilith_client *client;
    pthread_t id;
};

struct client_pool {
    void (*run)(void *context, struct trilith_client *client, void *job);
    void *context;
    pthread_mutex_t mutex; /* the lock for `job`, `jobs_count` and `is_ending` */
    pthread_cond_t has_job;
    pthread_cond_t has_progress; /* signaled when a thread takes or finishes a job */
    void *job;
    uint32_t jobs_count; /* number of submitted jobs that have not finished */
    bool is_ending;
    uint32_t threads_count;
    struct pool_thread threads[];
};

/* Waits for the next job. Returns NULL when the pool is being destroyed and no job is left. */
static void *dequeue_job(struct client_pool *pool)
{
    (void)pthread_mutex_lock(&pool->mutex);
    while (pool->job == NULL && !pool->is_ending) {
        (void)pthread_cond_wait(&pool->has_job, &pool->mutex);
    }
    void *job = pool->job;
    pool->job = NULL;
    (void)pthread_cond_signal(&pool->has_progress);
    (void)pthread_mutex_unlock(&pool->mutex);
    return job;
}

static void finish_job(struct client_pool *pool)
{
    (void)pthread_mutex_lock(&pool->mutex);
    pool->jobs_count--;
    (void)pthread_cond_signal(&pool->has_progress);
    (void)pthread_mutex_unlock(&pool->mutex);
}

static void *run_thread(void *argument)
{
    const struct pool_thread *thread = argument;
    struct client_pool *pool = thread->pool;
    for (void *job; (job = dequeue_job(pool)) != NULL;) {
        pool->run(pool->context, thread->client, job);
        finish_job(pool);
    }
    return NULL;
}

/* Starts a thread with all signals blocked, so that signals go to the application's threads and
 * interrupt their system calls. */
static bool start_thread(struct pool_thread *thread)
{
    sigset_t all, previous;
    (void)sigfillset(&all);
    (void)pthread_sigmask(SIG_SETMASK, &all, &previous);
    int rc = pthread_create(&thread->id, NULL, run_thread, thread);
    (void)pthread_sigmask(SIG_SETMASK, &previous, NULL);
    return rc == 0;
}

struct client_pool *client_pool_create(
    struct trilith_client *const *clients, uint32_t clients_count,
    void (*run)(void *context, struct trilith_client *client, void *job), void *context)
{
    struct client_pool *pool = calloc(1, sizeof *pool + clients_count * sizeof pool->threads[0]);
    if (pool == NULL) return NULL;
    pool->run = run;
    pool->context = context;
    (void)pthread_mutex_init(&pool->mutex, NULL);
    (void)pthread_cond_init(&pool->has_job, NULL);
    (void)pthread_cond_init(&pool->has_progress, NULL);
    for (; pool->threads_count < clients_count; pool->threads_count++) {
        struct pool_thread *thread = &pool->threads[pool->threads_count];
        *thread = (struct pool_thread){.pool = pool, .client = clients[pool->threads_count]};
        if (!start_thread(thread)) {
            client_pool_destroy(pool);
            return NULL;
        }
    }
    return pool;
}

void client_pool_submit(struct client_pool *pool, void *job)
{
    (void)pthread_mutex_lock(&pool->mutex);
    while (pool->job != NULL) (void)pthread_cond_wait(&pool->has_progress, &pool->mutex);
    pool->job = job;
    pool->jobs_count++;
    (void)pthread_cond_signal(&pool->has_job);
    (void)pthread_mutex_unlock(&pool->mutex);
}

void client_pool_wait(struct client_pool *pool)
{
    (void)pthread_mutex_lock(&pool->mutex);
    while (pool->jobs_count > 0) (void)pthread_cond_wait(&pool->has_progress, &pool->mutex);
    (void)pthread_mutex_unlock(&pool->mutex);
}

void client_pool_destroy(struct client_pool *pool)
{
    if (pool == NULL) return;
    (void)pthread_mutex_lock(&pool->mutex);
    pool->is_ending = true;
    (void)pthread_cond_broadcast(&pool->has_job);
    (void)pthread_mutex_unlock(&pool->mutex);
    for (uint32_t i = 0; i < pool->threads_count; i++) {
        (void)pthread_join(pool->threads[i].id, NULL);
    }
    (void)pthread_cond_destroy(&pool->has_job);
    (void)pthread_cond_destroy(&pool->has_progress);
    (void)pthread_mutex_destroy(&pool->mutex);
    free(pool);
}
