/* client_pool.h - threads that send requests in parallel, each with a client of its own.
 *
 * Role:       The command line uses it for backups, restores and imports. The header is not
 *             installed.
 * Thread:     One thread calls these functions. The callback runs on the threads of the pool.
 * Ownership:  The pool borrows the clients until it is destroyed, and passes jobs on unchanged.
 *             The caller gives each client its credentials.
 */

#ifndef TRILITH_CLIENT_POOL_H
#define TRILITH_CLIENT_POOL_H

#include "trilith/client.h"

struct client_pool;

/* Starts one thread for each client. Returns NULL if threads or memory are exhausted. */
struct client_pool *client_pool_create(
    struct trilith_client *const *clients, uint32_t clients_count,
    void (*run)(void *context, struct trilith_client *client, void *job), void *context);

/* Passes a job, which is not NULL, to the next free thread. At most one job waits for a thread, so
 * the call blocks while an earlier job is still waiting. */
void client_pool_submit(struct client_pool *pool, void *job);

/* Waits until all jobs have run. The caller may use the clients until it submits the next job. */
void client_pool_wait(struct client_pool *pool);

/* Waits until all jobs have run, and frees the pool. It accepts NULL. */
void client_pool_destroy(struct client_pool *pool);

#endif
