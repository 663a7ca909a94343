/* long_job.c - the one rule that ends a long job: a snapshot for a peer, the peer's catch-up, a
 * defrag, a scrub or a backup.
 *
 * Such a job may take any time. But it pins space: LMDB reuses no page while the job's read
 * transaction is open, and the log keeps the entries that the job will need. So a job ends if
 *
 *   1. it has made no progress for JOB_STALLED_NS, or
 *   2. all jobs together pin a quarter of the free space, or the job grows into its reserve, or
 *   3. what it pins has nearly filled an LMDB map.
 *
 * The least important job ends first, and the others end only if the files still grow afterwards.
 * This file only gives the verdict. The owner of a job reports its progress, and ends it.
 */

#include "snapshot.h"

#include <stdatomic.h>

#define CHECK_INTERVAL_NS 100000000ull
#define RUNNING_MAX                                                        \
    (NODE_BACKUPS_MAX * (1u + TABLETS_COUNT) + 2u + SNAPSHOT_SENDING_MAX + \
     NODE_GROUPS_MAX * SNAPSHOT_TRAILS_MAX)

/* The jobs that are running, the least important first. */
struct running {
    uint32_t count;
    struct running_job {
        struct long_job *job;
        uint64_t pages_bytes;
        bool pins_entries;
    } jobs[RUNNING_MAX];
};

/* Records the sizes beyond which the growth of the files is blamed on the job. */
static void measure_files(const struct node_group *group, struct long_job *job)
{
    if (job->table_number == group->storage.table_number)
        job->table_file_bytes = table_file_bytes(group->storage.table);
    job->log_file_bytes = log_store_file_bytes(group->node->store.log);
    job->log_used_bytes = log_store_used_bytes(group->node->store.log);
}

void node_long_job_begin(const struct node_group *group, struct long_job *job,
                         enum node_job_kind kind)
{
    struct node *node = group->node;
    *job = (struct long_job){
        .kind = kind,
        .group = group->id,
        .table_number = group->storage.table_number,
        .free_bytes = node_free_bytes(node), /* a cached value could set too high a limit */
        .progress_ns = node->now_ns,
    };
    measure_files(group, job);
    if (node->snapshots.jobs_check_ns == 0)
        node->snapshots.jobs_check_ns = node->now_ns + CHECK_INTERVAL_NS;
}

void node_long_job_abort(struct node *node, struct long_job *job, enum tl_err err,
                         const char *reason)
{
    if (job->verdict != NULL) return;
    job->verdict = reason;
    job->error = err;
    node->snapshots.aborted[job->kind] =
        (struct aborted_job){.reason = reason, .group = job->group, .time_ns = node->now_ns};
}

/* ---- what the jobs pin ---- */

/* A file grows only when it has no reusable page, so all pages without data are pinned then, apart
 * from those that a sweep keeps, or has kept during the job. Counting only the growth would give
 * each repetition of a job another quarter of the disk. */
static uint64_t pinned_pages_bytes(const struct node *node, const struct long_job *job)
{
    const struct group_storage *storage = &node_find_group(node, job->group)->storage;
    /* A job pins all of a replaced table, but a scrub ends by itself then. */
    if (storage->table_number != job->table_number)
        return job->kind == NODE_JOB_SCRUB ? 0 : job->table_file_bytes;

    uint64_t file_bytes = table_file_bytes(storage->table);
    if (file_bytes <= job->table_file_bytes) return 0;
    return left_of(file_bytes, table_data_bytes(storage->table) + job->kept_bytes);
}

/* The space of the log archives is not charged to a job. They yield when the log exceeds it. */
static uint64_t pinned_entries_bytes(struct node *node, const struct running_job *one)
{
    const struct log_store *log = node->store.log;
    if (!one->pins_entries || log_store_file_bytes(log) <= one->job->log_file_bytes) return 0;
    uint64_t used_bytes = left_of(log_store_used_bytes(log), node_archives_allowed_bytes(node));
    return left_of(used_bytes, node->options.log_retain_bytes);
}

/* Returns the space that all jobs pin. A file counts once, however many jobs pin it. */
static uint64_t total_pinned_bytes(struct node *node, const struct running *running)
{
    uint64_t pages_bytes[NODE_GROUPS_MAX] = {};
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < running->count; i++) {
        const struct running_job *one = &running->jobs[i];
        pages_bytes[one->job->group] = TL_MAX(pages_bytes[one->job->group], one->pages_bytes);
        bytes = TL_MAX(bytes, pinned_entries_bytes(node, one));
    }
    for (uint32_t i = 0; i < NODE_GROUPS_MAX; i++) bytes += pages_bytes[i];
    return bytes;
}

static void add(const struct node *node, struct running *running, struct long_job *job,
                bool pins_pages)
{
    if (job->verdict != NULL) return;
    TL_ASSERT(running->count < RUNNING_MAX);
    job->kept_bytes = TL_MAX(job->kept_bytes, node_find_group(node, job->group)->flush.kept_bytes);
    running->jobs[running->count++] = (struct running_job){
        .job = job,
        .pages_bytes = pins_pages ? pinned_pages_bytes(node, job) : 0,
        .pins_entries = job->kind != NODE_JOB_BACKUP && job->kind != NODE_JOB_SCRUB,
    };
}

/* Adds a job that reads a table. Waiting for a thread, a flush or a client is not its own lack of
 * progress; only a snapshot that waits for its receiver can stall outside a thread. */
static void add_reader(const struct node *node, struct running *running,
                       struct node_snapshot_job *job)
{
    bool awaits_peer = job->whole.kind == NODE_JOB_SNAPSHOT &&
                       (!job->is_in_flight || job->kind == SNAPSHOT_JOB_READ);
    if (!awaits_peer && !atomic_load(&job->is_running)) job->whole.progress_ns = node->now_ns;
    add(node, running, &job->whole, !job->whole.has_spool);
}

static void find_running(struct node *node, struct running *running)
{
    struct node_snapshots *all = &node->snapshots;
    running->count = 0;
    if (node->scrub.stage == SCRUB_TABLE) add_reader(node, running, &node->scrub.job);
    for (uint32_t i = 0; i < all->backups_count; i++) {
        enum backup_state state = all->backups[i].state;
        if (state >= BACKUP_PINNED && state != BACKUP_RELEASING)
            add_reader(node, running, &all->backups[i].job);
    }
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX; i++) {
        if (all->receivings[i].state == RECEIVING_COPYING && all->receivings[i].job.is_in_flight)
            add_reader(node, running, &all->receivings[i].job);
    }

    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        enum sending_state state = all->sendings[i].state;
        if (state != SENDING_IDLE && state != SENDING_RELEASING)
            add_reader(node, running, &all->sendings[i].job);
    }
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct group_snapshot *snapshot = &node->groups[i]->snapshot;
        for (uint32_t k = 0; k < snapshot->trails_count; k++)
            add(node, running, &snapshot->trails[k].job, false);
    }
}

/* ---- the rule ---- */

/* Returns the free space that a job must leave, even if other files have taken the rest. Healing
 * may use the space of new data, so that replicas can be moved off a full node. */
static uint64_t reserve_bytes(const struct node *node, enum node_job_kind kind)
{
    if (kind == NODE_JOB_DEFRAG) return 0; /* the copy checks the free space for each chunk */
    if (kind == NODE_JOB_SCRUB) return 2 * node->options.free_bytes_min;
    return kind == NODE_JOB_BACKUP ? node->options.free_bytes_min : node_last_reserve_bytes(node);
}

/* Returns why the job takes too much space, or NULL. */
static const char *judge_space(struct node *node, const struct running_job *one,
                               uint64_t pinned_bytes)
{
    uint64_t log_bytes_max = node->options.log_map_bytes / 4 * 3;
    if (one->pins_entries &&
        log_store_used_bytes(node->store.log) > TL_MAX(log_bytes_max, one->job->log_used_bytes))
        return "the pinned entries have nearly filled the log's map";

    /* Writes are refused by the size of the data, which does not include pinned pages. */
    const struct table *table = node_find_group(node, one->job->group)->storage.table;
    uint64_t file_bytes_max = node->options.table_map_bytes + node->options.map_headroom_bytes / 2;
    if (one->pages_bytes > 0 && table_file_bytes(table) > file_bytes_max)
        return "the pinned pages have nearly filled the table's map";
    if (one->pages_bytes == 0 && pinned_entries_bytes(node, one) == 0) return NULL;

    /* The job's own copy of the table does not lower its limit, but added space raises it. */
    uint64_t free_bytes = node_space_now(node)->free_bytes;
    uint64_t limit_bytes = TL_MAX(one->job->free_bytes / JOB_PINNED_SHARE,
                                  free_bytes / JOB_PINNED_SHARE + pinned_bytes / JOB_PINNED_SHARE);
    if (pinned_bytes >= limit_bytes)
        return "pinned pages and log entries have taken a quarter of the free space";
    if (free_bytes < reserve_bytes(node, one->job->kind))
        return "the files grow, and too little space is left";
    return NULL;
}

/* Returns the free space below which backups give up their temporary files. They must do so before
 * the temporary file of a snapshot reaches its own limit. */
static uint64_t wanted_free_bytes(const struct node *node)
{
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        const struct node_sending *sending = &node->snapshots.sendings[i];
        if (sending->state == SENDING_CUTTING && sending->job.is_spooled)
            return sending->job.free_bytes_min + node->options.free_bytes_min;
    }
    return node->options.free_bytes_min;
}

void node_long_jobs_step(struct node *node)
{
    if (node->now_ns < node_long_jobs_deadline(node)) return;
    struct running running;
    find_running(node, &running);
    node->snapshots.jobs_check_ns = running.count > 0 ? node->now_ns + CHECK_INTERVAL_NS : 0;
    node->snapshots.pins_entries = false;

    uint64_t pinned_bytes = total_pinned_bytes(node, &running);
    bool has_aborted = false;
    for (uint32_t i = 0; i < running.count; i++) {
        struct long_job *job = running.jobs[i].job;
        node->snapshots.pins_entries |= running.jobs[i].pins_entries;
        if (node->now_ns > job->progress_ns + JOB_STALLED_NS)
            node_long_job_abort(node, job, TL_ERR_TIMEOUT, "no progress for 60 s");

        /* Backups end together, because a backup needs the snapshots of all tablets. */
        const char *reason = judge_space(node, &running.jobs[i], pinned_bytes);
        if (reason != NULL && has_aborted && job->kind != NODE_JOB_BACKUP) {
            measure_files(node_find_group(node, job->group), job);
        } else if (reason != NULL) {
            node_long_job_abort(node, job, TL_ERR_NO_SPACE, reason);
            has_aborted = true;
        }
    }

    uint64_t free_bytes = node_space_now(node)->free_bytes;
    uint64_t wanted_bytes = wanted_free_bytes(node);
    if (free_bytes < wanted_bytes) node_backups_yield_space(node, wanted_bytes - free_bytes);
}

uint64_t node_long_jobs_deadline(const struct node *node)
{
    return node->snapshots.jobs_check_ns != 0 ? node->snapshots.jobs_check_ns : NODE_NEVER;
}
