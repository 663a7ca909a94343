/* background.c - the thread that reads old log entries: for lagging peers, for the replay after a
 * start, for clients, and for checks. The thread's read transaction ends with each job
 * (log_reader_read), so a slow peer never keeps LMDB from reusing pages.
 *
 * It also reads the chunks of the snapshot that is sent. On the snapshot thread they would wait
 * while a received table is flushed. */

#include "net_internal.h"

#include "trilith/store/log_store.h"

void background_execute(struct worker *worker, struct job_list *jobs)
{
    struct background *background = TL_CONTAINER_OF(worker, struct background, worker);
    for (struct job *job; (job = job_list_pop(jobs)) != NULL;) {
        if (job->kind == JOB_SNAPSHOT) {
            job->err = node_snapshot_job_run(job->snapshot, &job->fault);
        } else {
            TL_ASSERT(job->kind == JOB_LOG_READ);
            job->err = node_log_read_execute(job->read, background->reader, &job->fault);
        }
        completions_post_one(worker->completions, job);
    }
}
