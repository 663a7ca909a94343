/* flusher.c - the worker thread that writes frozen (immutable) memtables to the Raft groups' LMDB
 * tables, in place or by a rebuild. It accesses no other state of the node.
 */

#include "net_internal.h"

#include "trilith/store/table.h"

void flusher_execute(struct worker *worker, struct job_list *jobs)
{
    for (struct job *job; (job = job_list_pop(jobs)) != NULL;) {
        if (job->kind == JOB_SNAPSHOT) {
            job->err = node_snapshot_job_run(job->snapshot, &job->fault);
        } else {
            TL_ASSERT(job->kind == JOB_FLUSH);
            job->err = table_flush(job->flush->table, job->flush->memtable, &job->fault);
        }
        completions_post_one(worker->completions, job);
    }
}
