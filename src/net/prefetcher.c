/* prefetcher.c - the worker threads that read the pages of tables in advance, and the detection of
 * a cold page cache.
 *
 * A prefetch costs a round trip to another thread, so the node uses prefetches only while the cache
 * is cold: for COLD_NS after the loop thread or a prefetcher has had to wait for the disk.
 */

#include "net_internal.h"

#include <sys/resource.h>

#define COLD_NS 2000000000ull
/* The least time between two readings of the loop thread's faults, each of which is a system call.
 * A fault on a slow disk takes longer, so it is noticed before the next read. */
#define CHECK_INTERVAL_NS 500000ull

static struct rusage thread_usage(void)
{
    struct rusage usage;
    int rc = getrusage(RUSAGE_THREAD, &usage);
    TL_ASSERT(rc == 0);
    return usage;
}

void prefetcher_execute(struct worker *worker, struct job_list *jobs)
{
    for (struct job *job; (job = job_list_pop(jobs)) != NULL;) {
        TL_ASSERT(job->kind == JOB_PREFETCH);
        struct rusage before = thread_usage();
        prefetch_run(job->prefetch->prefetch);
        struct rusage after = thread_usage();
        /* A page that has arrived before it is accessed causes no major fault. */
        job->has_read_disk =
            after.ru_inblock != before.ru_inblock || after.ru_majflt != before.ru_majflt;
        completions_post_one(worker->completions, job);
    }
}

void pump_on_prefetch_done(struct pump *pump, const struct job *job)
{
    if (job->has_read_disk) pump->cold_until_ns = clock_boottime_ns() + COLD_NS;
    node_on_prefetch_done(pump->node, job->prefetch);
}

bool pump_is_cold(struct pump *pump)
{
    uint64_t now_ns = clock_boottime_ns();
    if (now_ns - pump->faults_checked_ns >= CHECK_INTERVAL_NS) {
        struct rusage usage = thread_usage();
        /* The pages of a large value are requested together, and may cause no major fault. */
        if ((uint64_t)usage.ru_majflt != pump->metrics.loop_major_faults_count ||
            usage.ru_inblock != pump->loop_blocks_count) {
            pump->cold_until_ns = now_ns + COLD_NS;
        }
        pump->metrics.loop_major_faults_count = (uint64_t)usage.ru_majflt;
        pump->loop_blocks_count = usage.ru_inblock;
        pump->faults_checked_ns = now_ns;
    }
    return now_ns < pump->cold_until_ns;
}
