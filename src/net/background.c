/* background.c - the worker thread that reads old Raft log entries from disk: to send them to
 * lagging peers, to apply them again after a restart, to return them to clients, or to verify them.
 * Its LMDB read transaction ends with each job (see log_reader_read()), so a slow peer never keeps
 * LMDB from reusing pages.
 *
 * The thread also reads the chunks of a snapshot that is being sent to a peer. On the snapshot
 * thread (snapshots.c) those reads would have to wait while a received snapshot is synced to disk.
 */

#include "net_internal.h"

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
