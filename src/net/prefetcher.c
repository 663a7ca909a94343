/* prefetcher.c - the worker threads that read the pages of tables in advance, and the detection of
 * a cold page cache.
 *
 * A prefetch costs a round trip to another thread, so the node uses prefetches only while the cache
 * is cold. Each page that the loop thread or a prefetcher reads from the disk keeps the cache cold
 * for LOOKUPS_PER_MISS further lookups. So all lookups are prefetched if at least one in that many
 * misses the cache, and proportionally fewer if misses are rarer.
 */

#include "net_internal.h"

#include <sys/resource.h>

/* The number of prefetched lookups that cost about as much time as one read of a network disk. */
#define LOOKUPS_PER_MISS 64u
/* The lookups, and the time, without a miss after which any cache counts as warm. */
#define COLD_LOOKUPS_MAX 8192u
#define COLD_NS 2000000000ull
#define BLOCKS_PER_PAGE 8 /* getrusage() counts blocks of 512 bytes */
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

/* Returns the pages that a thread has read, given the increase of its counters. A page that was
 * requested in advance may cause no major fault. */
static uint64_t pages_of(long faults_count, long blocks_count)
{
    return (uint64_t)TL_MAX(faults_count, (blocks_count + BLOCKS_PER_PAGE - 1) / BLOCKS_PER_PAGE);
}

static void record_misses(struct pump *pump, uint64_t pages_count)
{
    if (pages_count == 0) return;
    uint64_t now_ns = clock_boottime_ns();
    uint64_t left_count = now_ns < pump->cold_until_ns ? pump->cold_lookups_count : 0;
    pump->cold_lookups_count =
        TL_MIN(left_count + pages_count * LOOKUPS_PER_MISS, COLD_LOOKUPS_MAX);
    pump->cold_until_ns = now_ns + COLD_NS;
}

void prefetcher_execute(struct worker *worker, struct job_list *jobs)
{
    for (struct job *job; (job = job_list_pop(jobs)) != NULL;) {
        TL_ASSERT(job->kind == JOB_PREFETCH);
        struct rusage before = thread_usage();
        prefetch_run(job->prefetch->prefetch);
        struct rusage after = thread_usage();
        job->pages_read_count =
            pages_of(after.ru_majflt - before.ru_majflt, after.ru_inblock - before.ru_inblock);
        completions_post_one(worker->completions, job);
    }
}

void pump_on_prefetch_done(struct pump *pump, const struct job *job)
{
    uint64_t lookups_count = prefetch_count(job->prefetch->prefetch);
    pump->cold_lookups_count -= TL_MIN(lookups_count, pump->cold_lookups_count);
    record_misses(pump, job->pages_read_count);
    node_on_prefetch_done(pump->node, job->prefetch);
}

bool pump_is_cold(struct pump *pump)
{
    uint64_t now_ns = clock_boottime_ns();
    if (now_ns - pump->faults_checked_ns >= CHECK_INTERVAL_NS) {
        struct rusage usage = thread_usage();
        record_misses(pump, pages_of(usage.ru_majflt - (long)pump->metrics.loop_major_faults_count,
                                     usage.ru_inblock - pump->loop_blocks_count));
        pump->metrics.loop_major_faults_count = (uint64_t)usage.ru_majflt;
        pump->loop_blocks_count = usage.ru_inblock;
        pump->faults_checked_ns = now_ns;
    }
    return pump->cold_lookups_count > 0 && now_ns < pump->cold_until_ns;
}
