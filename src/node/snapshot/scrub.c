/* scrub.c - reads all LMDB tables and Raft logs of the node in the background, to find damage
 * early.
 *
 * Without this check (the scrub), damage in rows that no client reads stays hidden until another
 * replica needs a snapshot, which is the worst moment. Each group is checked in two steps:
 *
 * 1. The snapshot thread verifies the table in one read transaction, a portion at a time, with
 *    pauses in between.
 * 2. The log is verified by recomputing each entry's hash, which also covers the hash of the
 *    previous entry (requests/log_query.c).
 *
 * LMDB cannot reuse pages while the read transaction is open. If that makes the file grow too much,
 * the check is abandoned, and repeated later without the pauses.
 */

#include "snapshot.h"

#define SCRUB_SLICE_BYTES (1024u * 1024u)
/* The pause between checking two portions of a table for damage, unless the check is urgent. */
#define SCRUB_PAUSE_NS 100000000ull
/* The delay before checking a table again whose check was abandoned, for example because its file
 * grew too much. */
#define SCRUB_RETRY_NS 5000000000ull
#define SCRUB_GROWTH_SHARE 10u /* a table may grow by 1/10 of its size during its check */
/* The number of bytes by which any table's file may grow while it is checked: enough for two
 * flushes of full memtables. */
#define SCRUB_GROWTH_BYTES (128u * 1024u * 1024u)
/* The first scrub (background check of all data for damage) begins at a random time within
 * 1/SCRUB_FIRST_SHARE of the scrub interval after startup. A node that is restarted every day is
 * thus still checked, and the nodes do not all check at once. */
#define SCRUB_FIRST_SHARE 8u

void node_scrub_init(struct node *node)
{
    uint64_t span_ns = node->options.scrub_interval_ns / SCRUB_FIRST_SHARE;
    node->scrub.ended_ns = node->now_ns;
    node->scrub.due_ns = NODE_NEVER;
    if (span_ns > 0)
        node->scrub.due_ns = node->now_ns + span_ns - node->incarnation % (span_ns / 2 + 1);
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
    scrub->is_urgent = true;
    return TL_OK;
}

/* ---- one group ---- */

static void end_group(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    scrub->stage = SCRUB_IDLE;
    scrub->pending &= ~(UINT64_C(1) << scrub->job.group);
    if (scrub->pending != 0) return;
    node->metrics.scrubs_count++;
    scrub->ended_ns = node->now_ns;
    scrub->is_urgent = scrub->is_requested;
    node_log(node, LOG_LEVEL_INFO, "scrubbed", "ms=%llu",
             (unsigned long long)((node->now_ns - scrub->began_ns) / 1000000));
}

static void retry_later(struct node *node, const char *reason)
{
    struct node_scrub *scrub = &node->scrub;
    node_log(node, LOG_LEVEL_WARN, "scrub_delayed", "group=%u reason=\"%s\"", scrub->job.group,
             reason);
    scrub->stage = SCRUB_IDLE;
    scrub->is_urgent = true;
    scrub->next_ns = node->now_ns + SCRUB_RETRY_NS;
}

static void begin_log(struct node_group *group)
{
    group->node->scrub.stage = SCRUB_LOG;
    if (!node_group_is_checking_log(group)) node_group_check_log(group);
}

/* Starts checking the next group for damage that the current pass over all groups has not finished.
 * Groups are chosen in round-robin order, so that a group whose check is retried does not hold up
 * the others. */
static void begin_group(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    struct node_snapshot_job *job = &scrub->job;
    do {
        job->group = (job->group + 1) % NODE_GROUPS_MAX;
    } while ((scrub->pending >> job->group & 1) == 0);
    struct node_group *group = node_find_group(node, job->group);
    if (group == NULL || group->replica.is_muted) {
        end_group(node);
    } else if (group->repair.is_damaged) {
        begin_log(group);
    } else if (table_reader_create(group->storage.table, &job->reader) != TL_OK) {
        retry_later(node, "the table has too many readers");
    } else {
        scrub->stage = SCRUB_TABLE;
        scrub->table_number = group->storage.table_number;
        scrub->table_file_bytes = table_file_bytes(group->storage.table);
        job->slice_bytes = node_limit(node, SCRUB_SLICE_BYTES);
        node_snapshot_give(node, job, SNAPSHOT_JOB_CHECK);
    }
}

static bool has_grown(const struct node_group *group)
{
    struct node *node = group->node;
    uint64_t before = node->scrub.table_file_bytes;
    uint64_t allowed = TL_MAX(before / SCRUB_GROWTH_SHARE, node_limit(node, SCRUB_GROWTH_BYTES));
    if (node_is_low_on_space(node)) allowed = 0;
    return table_file_bytes(group->storage.table) > before + allowed;
}

static void step_table(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    struct node_group *group = node_find_group(node, scrub->job.group);
    /* If the table was replaced during its check for damage, the new table needs no check, because
     * it was verified when it was built. */
    bool is_replaced = group->storage.table_number != scrub->table_number;
    if (group->replica.is_muted || group->repair.is_damaged || is_replaced) {
        node_snapshot_job_clear(&scrub->job);
        begin_log(group);
    } else if (has_grown(group)) {
        node_snapshot_job_clear(&scrub->job);
        retry_later(node, "the table has grown too much while it was read");
    } else {
        node_snapshot_give(node, &scrub->job, SNAPSHOT_JOB_CHECK);
    }
}

void node_scrub_done(struct node *node, enum tl_err err, const struct tl_fault *fault)
{
    struct node_scrub *scrub = &node->scrub;
    struct node_group *group = node_find_group(node, scrub->job.group);
    TL_ASSERT(scrub->stage == SCRUB_TABLE);
    TL_ASSERT(group != NULL); /* a replica is not destroyed while its table is being checked */
    scrub->next_ns = node->now_ns + (scrub->is_urgent ? 0 : SCRUB_PAUSE_NS);
    if (scrub->job.reader != NULL) return; /* the table's check is not finished yet */
    if (err != TL_OK && group->storage.table_number == scrub->table_number) {
        node_group_fail(group, err, fault);
    }
    begin_log(group);
}

/* ---- periodic work in the event loop ---- */

static void begin_pass(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        scrub->pending |= UINT64_C(1) << node->groups[i]->id;
    }
    scrub->is_requested = false;
    scrub->began_ns = node->now_ns;
    uint64_t interval_ns = node->options.scrub_interval_ns;
    scrub->due_ns = interval_ns > 0 ? node->now_ns + interval_ns : NODE_NEVER;
}

uint64_t node_scrub_deadline(const struct node *node)
{
    const struct node_scrub *scrub = &node->scrub;
    if (node->is_draining || node->groups_count == 0 || scrub->job.is_in_flight) return NODE_NEVER;
    if (scrub->pending == 0) return scrub->is_requested ? node->now_ns : scrub->due_ns;
    const struct node_group *group = node_find_group(node, scrub->job.group);
    bool waits = scrub->stage == SCRUB_LOG && group != NULL && node_group_is_checking_log(group);
    return waits ? NODE_NEVER : TL_MAX(scrub->next_ns, node->now_ns);
}

void node_scrub_step(struct node *node)
{
    struct node_scrub *scrub = &node->scrub;
    if (node->now_ns < node_scrub_deadline(node)) return;
    if (scrub->pending == 0) begin_pass(node);
    switch (scrub->stage) {
    case SCRUB_IDLE:
        begin_group(node);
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
    return scrub->stage == SCRUB_TABLE && scrub->job.group == group->id;
}
