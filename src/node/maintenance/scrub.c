/* scrub.c - reads all LMDB tables and Raft logs of the node in the background, to find damage
 * early.
 *
 * Without this check (the scrub), damage in rows that no client reads stays hidden until another
 * replica needs a snapshot, which is the worst moment. A scrub has these steps:
 *
 * 1. The snapshot thread compares the log's file with the disk, and rewrites the pages that are
 *    damaged there (store/file_check.h). It works a portion at a time, with pauses in between.
 * 2. For each group, it does the same with the table's file, and verifies the table in one read
 *    transaction before it rewrites a page.
 * 3. The group's log is verified by recomputing each entry's hash, which also covers the hash of
 *    the previous entry (requests/log_query.c).
 *
 * A table is also verified when it is "unchecked": after a start, and when its state differs from
 * the other replicas'. A disk that has lost a write leaves an older page with valid checksums,
 * which only the table's digests reveal. Small tables are verified before the node starts to serve,
 * and the others ahead of any scrub. That check pauses only while the node serves clients. It
 * compares the file with the disk only if a write may have failed (table_needs_disk_check()).
 *
 * LMDB cannot reuse pages while the read transaction is open. If that makes the file grow, the
 * pauses end. A check that long_job.c aborts is repeated later.
 */

#include "maintenance.h"

#define SCRUB_SLICE_BYTES (1024u * 1024u)
/* The pause between checking two portions of a table for damage, unless the check is urgent. */
#define SCRUB_PAUSE_NS 100000000ull
/* The pause of an unchecked table's check for the sake of clients, in per cent of the time that the
 * last portion took, and its limit. */
#define SCRUB_YIELD_PERCENT 175u
#define SCRUB_YIELD_MAX_NS 1000000000ull
/* The delay before checking a table again whose check was abandoned, for example because its file
 * grew too much. */
#define SCRUB_RETRY_NS 5000000000ull
/* The most doublings of that delay. Each aborted check leaves the file somewhat larger. */
#define SCRUB_RETRY_SHIFT_MAX 9u
/* The pauses end when the table's file has grown by this share of its size, and by these bytes. */
#define SCRUB_GROWTH_SHARE 40u
#define SCRUB_GROWTH_BYTES (32u * 1024u * 1024u)
/* The first scrub after a start begins early by a random time of up to 1/SCRUB_JITTER_SHARE of the
 * scrub interval, so that the nodes do not all scrub at once. */
#define SCRUB_JITTER_SHARE 8u
/* The longest delay of a scrub that is overdue when the node starts. */
#define SCRUB_OVERDUE_NS 600000000000ull
/* The total size of the tables that are verified before the node starts to serve. */
#define SCRUB_AT_OPEN_BYTES (64u * 1024u * 1024u)

#define NO_GROUP UINT32_MAX /* the group of a job that checks the log's file */

/* ---- the schedule ---- */

static uint64_t age_ns(const struct node *node)
{
    return node->scrub.age_at_start_ns + node->now_ns - node->scrub.ended_ns;
}

static void schedule_first(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    uint64_t clock_us = node->io.clock_us(node->io.context);
    uint64_t scrubbed_us = data_dir_scrubbed_us(node->store.data_dir);
    if (scrubbed_us == 0 && node->groups_count > 0)
        data_dir_set_scrubbed(node->store.data_dir, clock_us);
    if (scrubbed_us != 0 && scrubbed_us < clock_us)
        scrub->age_at_start_ns = (clock_us - scrubbed_us) * 1000;
    scrub->ended_ns = node->now_ns;
    scrub->due_ns = NODE_NEVER;
    uint64_t interval_ns = node->options.scrub_interval_ns;
    if (interval_ns == 0) return;
    uint64_t jitter_ns = node->incarnation % (interval_ns / SCRUB_JITTER_SHARE + 1);
    uint64_t left_ns = interval_ns - TL_MIN(age_ns(node) + jitter_ns, interval_ns);
    scrub->due_ns = node->now_ns + TL_MAX(left_ns, jitter_ns % SCRUB_OVERDUE_NS);
}

enum tl_err node_scrub(struct node *node, uint64_t *out_number)
{
    node_enter(node);
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) return err;
    struct node_scrub *scrub = &node->scrub;
    /* The caller must wait for a check of all data that begins after its request, because a running
     * check may have missed new damage. */
    *out_number = node->metrics.scrubs_count + (scrub->pending != 0 ? 2 : 1);
    scrub->is_requested = true;
    scrub->next_ns = node->now_ns;
    scrub->is_urgent = true;
    return TL_OK;
}

static void begin_pass(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        scrub->pending |= UINT64_C(1) << node->groups[i]->id;
    }
    scrub->is_log_file_pending = true;
    scrub->lacks_direct_io = false;
    scrub->is_requested = false;
    scrub->began_ns = node->now_ns;
    uint64_t interval_ns = node->options.scrub_interval_ns;
    scrub->due_ns = interval_ns > 0 ? node->now_ns + interval_ns : NODE_NEVER;
    /* Restarts may have interrupted the earlier scrubs, so a late scrub makes no pauses. */
    if (age_ns(node) / 2 > interval_ns) scrub->is_urgent = true;
}

static void end_pass(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    node->metrics.scrubs_count++;
    scrub->was_disk_checked = !scrub->lacks_direct_io;
    scrub->ended_ns = node->now_ns;
    scrub->age_at_start_ns = 0;
    scrub->is_urgent = scrub->is_requested;
    data_dir_set_scrubbed(node->store.data_dir, node->io.clock_us(node->io.context));
    node_log(node, LOG_LEVEL_INFO, "scrubbed", "ms=%llu",
             (unsigned long long)((node->now_ns - scrub->began_ns) / 1000000));
}

/* ---- one file ---- */

/* Returns a number that rises with each read and write that the node's replicas execute. */
static uint64_t count_requests(const struct node *node)
{
    const struct node_metrics *metrics = &node->metrics;
    return metrics->reads_linearizable_count + metrics->reads_causal_count +
           metrics->reads_local_count + metrics->entries_applied_count;
}

static void check_portion(struct node *node)
{
    node->scrub.portion_ns = node->now_ns;
    node->scrub.requests_count = count_requests(node);
    node_snapshot_give(node, &node->scrub.job, SNAPSHOT_JOB_CHECK);
}

static void end_group(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    scrub->stage = SCRUB_IDLE;
    scrub->pending &= ~(UINT64_C(1) << scrub->group);
    if (scrub->pending == 0) end_pass(node);
}

static void retry_later(struct node *node, const char *reason)
{
    struct node_scrub *scrub = &node->scrub;
    node_log(node, LOG_LEVEL_WARN, "scrub_delayed", "dir=\"%s\" reason=\"%s\"", scrub->job.dir,
             reason);
    scrub->stage = SCRUB_IDLE;
    if (scrub->job.reads_disk) scrub->is_urgent = true;
    scrub->next_ns =
        node->now_ns + (SCRUB_RETRY_NS << TL_MIN(scrub->aborts_count, SCRUB_RETRY_SHIFT_MAX));
}

/* Continues after a table's check has ended or has become unnecessary. */
static void end_table(struct node_group *group)
{
    struct node_scrub *scrub = &group->node->scrub;
    scrub->aborts_count = 0;
    if (scrub->was_unchecked) {
        node_group_set_unchecked(group, false);
        node_reports_wake(group->node);
    }
    if (node_find_unchecked(group->node) == 0) scrub->is_growing = false;
    scrub->stage = scrub->job.reads_disk ? SCRUB_LOG : SCRUB_IDLE;
    if (scrub->stage == SCRUB_LOG && !node_group_is_checking_log(group))
        node_group_check_log(group);
}

/* Prepares the job for the check of a group's table. Returns false if the table has no free
 * reader. */
static bool prepare_table(struct node_group *group)
{
    struct node_scrub *scrub = &group->node->scrub;
    struct node_snapshot_job *job = &scrub->job;
    scrub->table_number = group->storage.table_number;
    job->group = group->id;
    text_format(job->dir, sizeof job->dir, "%s", group->storage.table_dir);
    return table_reader_create(group->storage.table, &job->reader) == TL_OK;
}

static void begin_table(struct node_group *group, bool reads_disk)
{
    struct node *node = group->node;
    node->scrub.group = group->id;
    node->scrub.was_unchecked = node_group_is_unchecked(group);
    node->scrub.job.reads_disk = reads_disk;
    if (node_group_is_damaged(group) || group->replica.is_muted) {
        end_table(group);
    } else if (!prepare_table(group)) {
        retry_later(node, "the table has too many readers");
    } else {
        node->scrub.stage = SCRUB_TABLE;
        node_long_job_begin(group, &node->scrub.job.whole, NODE_JOB_SCRUB);
        check_portion(node);
    }
}

static void begin_log_file(struct node *node)
{
    struct node_snapshot_job *job = &node->scrub.job;
    job->group = NO_GROUP;
    job->reads_disk = true;
    text_format(job->dir, sizeof job->dir, "%s/log", data_dir_path(node->store.data_dir));
    if (log_reader_create(node->store.log, &job->log_reader) != TL_OK) {
        retry_later(node, "the log has too many readers");
        return;
    }
    node->scrub.stage = SCRUB_LOG_FILE;
    check_portion(node);
}

/* Returns the next group of a set after the group that was checked last. This round-robin order
 * keeps a group whose check is retried from holding up the others. */
static raft_group next_of(const struct node *node, uint64_t groups)
{
    TL_ASSERT(groups != 0);
    raft_group id = node->scrub.group;
    do {
        id = (id + 1) % NODE_GROUPS_MAX;
    } while ((groups >> id & 1) == 0);
    return id;
}

static void begin_next(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    uint64_t unchecked = node_find_unchecked(node);
    bool is_pass_due = scrub->is_requested || node->now_ns >= scrub->due_ns;
    if (unchecked != 0 && !is_pass_due && scrub->pending == 0) {
        begin_table(node_find_group(node, next_of(node, unchecked)), false);
        return;
    }

    if (scrub->pending == 0) begin_pass(node);
    if (scrub->is_log_file_pending) {
        begin_log_file(node);
        return;
    }

    /* An unchecked group may have been checked by this scrub already, and is then repeated. */
    scrub->pending |= unchecked;
    /* An unchecked group goes first, but not twice in a row, in case its check is abandoned. */
    unchecked &= ~(UINT64_C(1) << scrub->group);
    scrub->group = next_of(node, unchecked != 0 ? unchecked : scrub->pending);
    struct node_group *group = node_find_group(node, scrub->group);
    if (group == NULL || group->replica.is_muted) {
        end_group(node);
    } else {
        begin_table(group, true);
    }
}

/* Returns whether the table's file has grown so much that its check should not pause. */
static bool has_grown(const struct node_group *group)
{
    struct node *node = group->node;
    uint64_t before = node->scrub.job.whole.table_file_bytes;
    uint64_t allowed = TL_MAX(before / SCRUB_GROWTH_SHARE, node_limit(node, SCRUB_GROWTH_BYTES));
    if (node_space_is_low(node, node_space_now(node))) allowed = 0;
    return table_file_bytes(group->storage.table) > before + allowed;
}

static void step_table(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    struct node_group *group = node_find_group(node, scrub->group);
    /* Only the read transaction makes the file grow, and the comparison has none. */
    if (scrub->job.check == NULL) node_long_job_begin(group, &scrub->job.whole, NODE_JOB_SCRUB);
    /* If the table was replaced during its check for damage, the new table needs no check, because
     * it was verified when it was built. */
    bool is_replaced = group->storage.table_number != scrub->table_number;
    if (group->replica.is_muted || node_group_is_damaged(group) || is_replaced) {
        node_snapshot_job_clear(&scrub->job);
        end_table(group);
    } else if (scrub->job.whole.verdict != NULL) {
        scrub->is_growing = true;
        node_snapshot_job_clear(&scrub->job);
        retry_later(node, scrub->job.whole.verdict);
        scrub->aborts_count++;
    } else {
        if (has_grown(group)) scrub->is_growing = true;
        check_portion(node);
    }
}

void node_scrub_report_disk(struct node *node, const struct node_snapshot_job *job)
{
    if (job->disk.lacks_direct_io && !node->scrub.lacks_direct_io) {
        node->scrub.lacks_direct_io = true;
        node_log(node, LOG_LEVEL_WARN, "scrub_reads_cache",
                 "dir=\"%s\" reason=\"the file system does not guarantee direct I/O, so the disk's "
                 "copy of cached pages is not checked\"",
                 job->dir);
    }
    if (job->disk.rewritten_count == 0) return;
    node->metrics.pages_rewritten_count += job->disk.rewritten_count;
    node_log(node, LOG_LEVEL_ERROR, "pages_rewritten",
             "dir=\"%s\" pages=%llu reason=\"the pages were damaged on the disk, and intact in "
             "memory\"",
             job->dir, (unsigned long long)job->disk.rewritten_count);
}

/* Returns the length of the pause after the portion that has just been checked. */
static uint64_t pause_ns(const struct node *node)
{
    const struct node_scrub *scrub = &node->scrub;
    if (scrub->is_growing) return 0;
    if (node_find_unchecked(node) == 0) return scrub->is_urgent ? 0 : SCRUB_PAUSE_NS;
    if (count_requests(node) == scrub->requests_count) return 0;
    uint64_t took_ns = node->now_ns - scrub->portion_ns;
    return TL_MIN(took_ns * SCRUB_YIELD_PERCENT / 100, SCRUB_YIELD_MAX_NS);
}

void node_scrub_done(struct node *node, enum tl_err err, const struct tl_fault *fault)
{
    struct node_scrub *scrub = &node->scrub;
    const struct node_snapshot_job *job = &scrub->job;
    scrub->next_ns = node->now_ns + pause_ns(node);
    if (job->file_check != NULL) return; /* the check is not finished yet */
    if (err == TL_OK) node_scrub_report_disk(node, job);
    if (node_snapshot_is_shortage(err)) {
        retry_later(node, node_snapshot_reason(err, fault));
    } else if (err == TL_OK && job->disk.is_inconclusive) {
        scrub->stage = SCRUB_IDLE; /* the same file is checked again */
    } else if (scrub->stage == SCRUB_LOG_FILE) {
        if (err != TL_OK) node_store_fail(node, err, fault);
        scrub->is_log_file_pending = false;
        scrub->stage = SCRUB_IDLE;
    } else {
        struct node_group *group = node_find_group(node, scrub->group);
        TL_ASSERT(group != NULL); /* a replica is not destroyed while its table is being checked */
        if (err != TL_OK && group->storage.table_number == scrub->table_number)
            node_group_fail(group, err, fault);
        end_table(group);
    }
}

/* ---- the start of the node ---- */

/* Verifies a table on the calling thread, and marks the table if it fails. */
static enum tl_err check_now(struct node_group *group, bool reads_disk, struct tl_fault *out_fault)
{
    struct node_snapshot_job *job = &group->node->scrub.job;
    job->kind = SNAPSHOT_JOB_CHECK;
    job->reads_disk = reads_disk;
    if (!prepare_table(group)) {
        tl_fault_set(out_fault, job->dir, group->id, 0, "the table has too many readers");
        return TL_ERR_FULL;
    }

    enum tl_err err = TL_OK;
    while (job->reader != NULL) err = node_snapshot_job_run(job, out_fault);
    enum table_marker cause = node_marker_of(err, out_fault);
    if (cause != TABLE_MARKER_NONE) node_group_mark(group, cause, out_fault->reason);
    return err;
}

/* Verifies a table before the node serves. Returns an error only if the node cannot start. */
static enum tl_err check_at_open(struct node_group *group, struct tl_fault *out_fault)
{
    enum tl_err err = check_now(group, false, out_fault);
    const struct node_snapshot_job *job = &group->node->scrub.job;
    if (err == TL_OK) node_scrub_report_disk(group->node, job);
    node_group_set_unchecked(group, err == TL_OK ? job->disk.is_inconclusive
                                                 : node_snapshot_is_shortage(err));
    return node_group_is_unchecked(group) || node_group_is_damaged(group) ? TL_OK : err;
}

/* Returns the table of group 0 to service if it is suspect and passes the check from the disk. The
 * table was compared with the log when it was opened. */
static enum tl_err recheck_group_0(struct node_group *group, struct tl_fault *out_fault)
{
    const struct node_snapshot_job *job = &group->node->scrub.job;
    if (table_get_marker(group->storage.table_dir) == TABLE_MARKER_NONE) return TL_OK;
    enum tl_err err = check_now(group, true, out_fault);
    if (err != TL_OK) return err;
    return node_recheck_unmark(group, job, out_fault);
}

enum tl_err node_scrub_open(struct node *node, struct tl_fault *out_fault)
{
    schedule_first(node);
    node->scrub.job.slice_bytes = node_limit(node, SCRUB_SLICE_BYTES);
    enum tl_err err = node->groups_count > 0 ? recheck_group_0(node->groups[0], out_fault) : TL_OK;
    if (err != TL_OK || node->options.skips_start_check) return err;

    uint64_t left_bytes = node_limit(node, SCRUB_AT_OPEN_BYTES);
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (node_group_is_damaged(group)) continue;
        node_group_set_unchecked(group, true);
        uint64_t bytes = group->id == 0 ? 0 : table_data_bytes(group->storage.table);
        if (bytes > left_bytes) continue;
        left_bytes -= bytes;
        err = check_at_open(group, out_fault);
        if (err != TL_OK) return err;
    }
    return TL_OK;
}

/* ---- periodic work in the event loop ---- */

uint64_t node_scrub_deadline(const struct node *node)
{
    const struct node_scrub *scrub = &node->scrub;
    if (node->is_stopping || node->groups_count == 0 || scrub->job.is_in_flight) return NODE_NEVER;
    if (scrub->stage == SCRUB_IDLE && scrub->pending == 0) {
        if (scrub->is_requested) return node->now_ns;
        if (node_find_unchecked(node) == 0) return scrub->due_ns;
    }
    const struct node_group *group = node_find_group(node, scrub->group);
    bool waits = scrub->stage == SCRUB_LOG && group != NULL && node_group_is_checking_log(group);
    return waits ? NODE_NEVER : TL_MAX(scrub->next_ns, node->now_ns);
}

void node_scrub_step(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    if (node->now_ns < node_scrub_deadline(node)) return;
    switch (scrub->stage) {
    case SCRUB_IDLE:
        begin_next(node);
        break;
    case SCRUB_LOG_FILE:
        check_portion(node);
        break;
    case SCRUB_TABLE:
        step_table(node);
        break;
    case SCRUB_LOG:
        end_group(node);
        break;
    }
}

bool node_scrub_is_using(const struct node_group *group)
{
    const struct node_scrub *scrub = &group->node->scrub;
    return scrub->stage == SCRUB_TABLE && scrub->group == group->id;
}
