/* snapshots.c - the worker thread that creates snapshots and stores received ones.
 *
 * Creating a snapshot reads a Raft group's whole LMDB table. That work has its own thread so that
 * it does not delay the reading of log entries for lagging peers (background.c). The thread has a
 * lower priority than the others, because no request waits for a snapshot.
 */

#include "net_internal.h"

void snapshots_execute(struct worker *worker, struct job_list *jobs)
{
    for (struct job *job; (job = job_list_pop(jobs)) != NULL;) {
        TL_ASSERT(job->kind == JOB_SNAPSHOT);
        job->err = node_snapshot_job_run(job->snapshot, &job->fault);
        completions_post_one(worker->completions, job);
    }
}
