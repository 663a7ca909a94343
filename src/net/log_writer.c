/* log_writer.c - the thread that writes batches of changes to the Raft log on disk. In this file,
 * "commit" means a transaction that is synced to the local disk, not a Raft commit.
 *
 * Group commit: batches that arrive while a transaction is being synced are queued, and the next
 * transaction contains all of them. The thread never waits for further batches: on an idle system
 * that would only add latency, and on a busy one they accumulate during the sync anyway.
 */

#include "net_internal.h"

#include <time.h>

#include "trilith/store/log_store.h"

/* Moves as many jobs from `jobs` to `part` as fit in one disk transaction, and returns their
 * changes to the Raft log as one array. That is the job's own array if there is only one job, and
 * otherwise a combined copy. */
static struct log_op *gather(struct log_writer *writer, struct job_list *jobs,
                             struct job_list *part, uint32_t *out_ops_count)
{
    uint32_t count = 0;
    while (jobs->first != NULL) {
        const struct node_log_batch *batch = jobs->first->batch;
        TL_ASSERT(batch->ops_count > 0);
        TL_ASSERT(batch->ops_count <= NODE_GROUPS_MAX);
        if (count + batch->ops_count > LOG_WRITER_OPS_MAX) {
            break;
        }
        memcpy(writer->ops + count, batch->ops, batch->ops_count * sizeof batch->ops[0]);
        count += batch->ops_count;
        job_list_push(part, job_list_pop(jobs));
    }
    *out_ops_count = count;
    return part->first == part->last ? part->first->batch->ops : writer->ops;
}

/* Copies the output fields that log_store_commit() has set in the combined array of log operations
 * back to the jobs that the operations came from. */
static void scatter(const struct log_writer *writer, const struct job_list *part)
{
    const struct log_op *from = writer->ops;
    for (struct job *job = part->first; job != NULL; job = job->next) {
        struct node_log_batch *batch = job->batch;
        for (uint32_t i = 0; i < batch->ops_count; i++, from++) {
            batch->ops[i].out_has_base = from->out_has_base;
            batch->ops[i].out_base = from->out_base;
            batch->ops[i].out_damaged_index = from->out_damaged_index;
        }
    }
}

/* Sleeps to simulate a slow disk, in short steps because fault injection may remove the delay
 * meanwhile. Jobs that were dequeued together share one delay, measured from `since_ns`, so that
 * the delays do not add up to the 20 s after which the node considers its disk stuck and exits. */
static void apply_delay(const struct log_writer *writer, uint64_t since_ns)
{
    const struct timespec slice = {.tv_nsec = 1000000};
    while (clock_boottime_ns() - since_ns < atomic_load(&writer->delay_ms) * 1000000ull) {
        (void)nanosleep(&slice, NULL); /* a sleep that a signal interrupts is harmless */
    }
}

void log_writer_execute(struct worker *worker, struct job_list *jobs)
{
    struct log_writer *writer = TL_CONTAINER_OF(worker, struct log_writer, worker);
    uint64_t slow_since_ns = 0;
    while (jobs->first != NULL) {
        struct job_list part = {NULL, NULL};
        uint32_t ops_count;
        struct log_op *ops = gather(writer, jobs, &part, &ops_count);

        struct tl_fault fault = {.index = 0};
        uint64_t began_ns = clock_boottime_ns();
        enum tl_err err = log_store_commit(writer->store, ops, ops_count, &fault);
        if (slow_since_ns == 0) slow_since_ns = clock_boottime_ns();
        apply_delay(writer, slow_since_ns);
        uint64_t duration_ns = clock_boottime_ns() - began_ns;

        if (ops == writer->ops) {
            scatter(writer, &part);
        }
        for (struct job *job = part.first; job != NULL; job = job->next) {
            job->err = err;
            job->duration_ns = duration_ns;
            job->ends_commit = job->next == NULL;
            if (err != TL_OK) {
                job->fault = fault;
            }
        }

        /* Return the jobs to the event loop, even after an error. After an error the log store
         * refuses all further writes, and the node ends the process when it receives the first
         * failed job. */
        completions_post(worker->completions, &part);
    }
}
