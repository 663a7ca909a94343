/* log_writer.c - the thread that writes batches of changes to the Raft log on disk. In this file,
 * "commit" means a transaction that is synced to the local disk, not a Raft commit.
 *
 * Group commit: batches that arrive while a transaction is being synced are queued, and the next
 * transaction contains all of them. On a congested disk the thread may also wait for further
 * batches (commit_delay.h).
 */

#include "net_internal.h"

#include "trilith/store/log_store.h"
#include "trilith/store/read_depth.h"

/* Moves as many jobs from `jobs` to `part` as fit in one disk transaction, and returns their
 * changes to the Raft log as one array. That is the job's own array if there is only one job, and
 * otherwise a combined copy. */
static struct log_op *gather(struct log_writer *writer, struct job_list *jobs,
                             struct job_list *part, uint32_t *out_ops_count)
{
    TL_ASSERT(jobs->first != NULL);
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
    while (clock_boottime_ns() - since_ns < atomic_load(&writer->delay_ms) * 1000000ull) {
        clock_sleep_ms(1);
    }
}

/* Returns the number of entries in the jobs, and adds their size to *bytes. */
static uint32_t count_entries(const struct job_list *jobs, uint64_t *bytes)
{
    uint32_t count = 0;
    for (const struct job *job = jobs->first; job != NULL; job = job->next) {
        for (uint32_t i = 0; i < job->batch->ops_count; i++) {
            const struct log_op *op = &job->batch->ops[i];
            count += op->entries_count;
            for (uint32_t k = 0; k < op->entries_count; k++) *bytes += op->entries[k]->count;
        }
    }
    return count;
}

/* Adds further jobs to the list while the next commit is to wait for them. */
static void await_entries(struct log_writer *writer, struct job_list *jobs)
{
    struct commit_delay *delay = &writer->commit_delay;
    if (delay->expected_count == 0) return;

    uint32_t first_count = 0; /* the number of entries when the wait began */
    for (;;) {
        uint64_t bytes = 0;
        uint32_t count = count_entries(jobs, &bytes);
        uint64_t deadline_ns = commit_delay_deadline_ns(delay, count, bytes);
        uint64_t now_ns = clock_boottime_ns();
        if (now_ns >= deadline_ns) {
            if (first_count > 0) commit_delay_record_wait(delay, count > first_count);
            return;
        }
        if (first_count == 0) first_count = count;
        worker_poll(&writer->worker, jobs, deadline_ns - now_ns);
    }
}

/* Counts the entries that are concurrent with the commit of `part`, and moves the queued jobs to
 * `jobs`. This must precede the completion, after which a client's next write could arrive. */
static void expect_entries(struct log_writer *writer, const struct job_list *part,
                           struct job_list *jobs)
{
    uint64_t bytes = 0;
    worker_poll(&writer->worker, jobs, 0);
    uint32_t count = count_entries(part, &bytes);
    commit_delay_expect(&writer->commit_delay, count + count_entries(jobs, &bytes));
}

/* Waits for the next jobs, whose commit flushes the meta page of the last commit for free. Flushes
 * that page if no job arrives in time, or if the thread is stopping. */
static void await_jobs_or_flush(struct log_writer *writer, struct job_list *jobs)
{
    worker_poll(&writer->worker, jobs, LOG_META_DELAY_NS);
    if (jobs->first != NULL) return;

    struct job *failure = &writer->failure;
    if (log_store_flush_meta(writer->store, &failure->fault) == TL_OK) return;
    failure->kind = JOB_LOG_FAILED;
    completions_post_one(writer->worker.completions, failure);
}

void log_writer_execute(struct worker *worker, struct job_list *jobs)
{
    struct log_writer *writer = TL_CONTAINER_OF(worker, struct log_writer, worker);
    uint64_t slow_since_ns = 0;
    while (jobs->first != NULL) {
        await_entries(writer, jobs);
        struct job_list part = {NULL, NULL};
        uint32_t ops_count;
        struct log_op *ops = gather(writer, jobs, &part, &ops_count);

        struct tl_fault fault = {};
        uint64_t began_ns = clock_boottime_ns();
        enum tl_err err = log_store_commit(writer->store, ops, ops_count, &fault);
        uint64_t ended_ns = clock_boottime_ns();
        if (slow_since_ns == 0) slow_since_ns = ended_ns;
        apply_delay(writer, slow_since_ns);
        uint64_t duration_ns = clock_boottime_ns() - began_ns;

        if (jobs->first == NULL) slow_since_ns = 0;
        warn_of_foreign_reader(log_store_report_foreign_reader(writer->store),
                               log_store_dir(writer->store));
        read_depth_record_commit(began_ns, ended_ns);
        if (commit_delay_record_commit(&writer->commit_delay, began_ns, ended_ns))
            expect_entries(writer, &part, jobs);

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

        if (jobs->first == NULL && log_store_has_unflushed_meta(writer->store))
            await_jobs_or_flush(writer, jobs);
    }
}
