/* flusher.c - the worker thread that writes frozen (immutable) memtables to the Raft groups' LMDB
 * tables. It accesses no other state of the node.
 */

#include "net_internal.h"

#include "trilith/base/log.h"
#include "trilith/store/table.h"

void warn_of_foreign_reader(uint32_t pid, const char *dir)
{
    if (pid == 0) return;
    log_event(LOG_LEVEL_WARN, "foreign_reader",
              "pid=%u path=\"%s\" reason=\"the file grows until this process ends its read "
              "transaction\"",
              pid, dir);
}

void flusher_execute(struct worker *worker, struct job_list *jobs)
{
    for (struct job *job; (job = job_list_pop(jobs)) != NULL;) {
        TL_ASSERT(job->kind == JOB_FLUSH);
        struct node_flush_job *flush = job->flush;
        job->err = table_sweep(flush->table, flush->memtable, &flush->sweep, &job->fault);
        if (job->err == TL_OK) table_free_buffers(flush->table, flush->is_busy);
        warn_of_foreign_reader(table_report_foreign_reader(flush->table), table_dir(flush->table));
        completions_post_one(worker->completions, job);
    }
}
