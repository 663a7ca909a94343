/* snapshots.c - the thread that creates snapshots and stores received ones. It is separate from the
 * background thread, because creating a snapshot reads a whole table, and lagging peers wait for
 * the background thread.
 *
 * It has a lower priority than the other threads, because no request waits for a snapshot. */

#include "net_internal.h"

void snapshots_execute(struct worker *worker, struct job_list *jobs)
{
    for (struct job *job; (job = job_list_pop(jobs)) != NULL;) {
        TL_ASSERT(job->kind == JOB_SNAPSHOT);
        job->err = node_snapshot_job_run(job->snapshot, &job->fault);
        completions_post_one(worker->completions, job);
    }
}
