/* log_batch.c - passes batches of Raft log writes to the log writer thread, and times them.
 *
 * A batch holds the log writes that all groups requested in one node_execute(). It is written as
 * one transaction and synced to disk; the code calls this a "log commit". Batches complete in
 * order. If a batch hangs, the node exits, so that nodes with working disks lead instead.
 *
 * Invariants, checked by batches_check():
 *   1. unfinished batches have rising sequence numbers, and the newest has commits.sequence.
 *   2. the numbers of the batches last found slow or timed out do not exceed commits.sequence.
 */

#include "host.h"

#include "trilith/base/alloc.h"

#define NODE_LOG_COMMIT_MAX_NS 20000000000ull
/* The time between detecting that a log write has exceeded its timeout and stopping the node. */
#define NODE_LOG_COMMIT_GRACE_NS 1000000000ull
/* interval between checks of a log write that has exceeded its timeout */
#define NODE_LOG_COMMIT_CHECK_NS 250000000ull

static void batches_check(const struct node *node)
{
    const struct node_batch *oldest = node->commits.oldest;
    const struct node_batch *newest = node->commits.newest;
    TL_ASSERT((oldest == NULL) == (newest == NULL));
    TL_ASSERT(node->commits.slow_sequence <= node->commits.sequence);
    TL_ASSERT(node->commits.overdue_sequence <= node->commits.sequence);
    if (newest == NULL) return;
    TL_ASSERT(newest->next == NULL);
    /* (1) the newest batch has the last number */
    TL_ASSERT(newest->log.sequence == node->commits.sequence);
    TL_ASSERT(oldest->log.sequence <= newest->log.sequence); /* (1) batches are numbered in order */
    TL_ASSERT(oldest->log.issued_ns <= newest->log.issued_ns);
}

struct node_batch *node_take_batch(struct node *node)
{
    struct node_batch *batch = node->commits.free;
    if (batch != NULL) {
        node->commits.free = batch->next;
    } else {
        /* The number of batches is bounded, because each core has at most RAFT_OPS_IN_FLIGHT_MAX
         * operations in flight and a batch has one operation for each group. */
        batch = xmalloc(sizeof *batch);
    }
    batch->log.ops_count = 0;
    batch->log.next = NULL;
    batch->is_genesis = false;
    batch->is_trim = false;
    batch->entries_count = 0;
    batch->next = NULL;
    return batch;
}

void node_issue_batch(struct node *node, struct node_batch *batch)
{
    TL_ASSERT(!node->is_failed);
    TL_ASSERT(batch->log.ops_count > 0);
    TL_ASSERT(batch->log.ops_count <= NODE_GROUPS_MAX);
    TL_ASSERT(batch->next == NULL);
    uint32_t formats = data_dir_formats(node->store.data_dir);
    for (uint32_t i = 0; i < batch->log.ops_count; i++) {
        batch->log.ops[i].formats = formats;
        batch->log.ops[i].may_sweep = node->flush.sweeps_log;
    }

    batch->log.issued_ns = node->now_ns;
    batch->paused_ns = node->patience.paused_ns;
    batch->log.sequence = ++node->commits.sequence;
    if (node->commits.newest != NULL) {
        node->commits.newest->next = batch;
    } else {
        node->commits.oldest = batch;
    }
    node->commits.newest = batch;
    batches_check(node);
    node->io.log_commit(node->io.context, &batch->log);
}

uint64_t node_batch_began_ns(const struct node *node, const struct node_batch *batch)
{
    return batch->log.issued_ns + (node->patience.paused_ns - batch->paused_ns);
}

uint32_t node_log_commit_age_ms(const struct node *node)
{
    if (node->commits.oldest == NULL) return 0;
    TL_ASSERT(node->now_ns >= node->commits.oldest->log.issued_ns);
    uint64_t age_ms = (node->now_ns - node_batch_began_ns(node, node->commits.oldest)) / 1000000;
    return (uint32_t)TL_MIN(age_ms, UINT32_MAX);
}

/* ---- a slow disk ---- */

void node_check_log_commit(struct node *node)
{
    batches_check(node);
    if (node->commits.oldest == NULL) return;

    const struct node_log_batch *oldest = &node->commits.oldest->log;
    uint64_t age_ns = node->now_ns - node_batch_began_ns(node, node->commits.oldest);
    if (age_ns > NODE_LOG_COMMIT_SLOW_NS && oldest->sequence > node->commits.slow_sequence) {
        node->commits.slow_sequence = oldest->sequence;
        node->metrics.log_commits_slow_count++;
        node_log(node, LOG_LEVEL_WARN, "disk_slow", "log_commit_age_ms=%llu",
                 (unsigned long long)(age_ns / 1000000));
    }

    /* This limit includes pauses, because a hung disk can also cause them. */
    age_ns = node->now_ns - oldest->issued_ns;
    if (age_ns < NODE_LOG_COMMIT_MAX_NS) return;
    /* A log write that has timed out gets a grace period before the node exits. A long gap since
     * the last check suggests that the process was suspended. Restart the grace period then,
     * because the write may have completed without this thread having noticed yet. */
    bool was_stopped = node->now_ns - node->commits.overdue_check_ns > 2 * NODE_LOG_COMMIT_CHECK_NS;
    if (oldest->sequence > node->commits.overdue_sequence || was_stopped) {
        node->commits.overdue_sequence = oldest->sequence;
        node->commits.overdue_ns = node->now_ns;
    }

    node->commits.overdue_check_ns = node->now_ns;
    if (node->now_ns < node->commits.overdue_ns + NODE_LOG_COMMIT_GRACE_NS) return;

    struct tl_fault fault;
    tl_fault_set(&fault, data_dir_path(node->store.data_dir), UINT32_MAX, 0,
                 "a log commit has not ended for %llu s",
                 (unsigned long long)(age_ns / 1000000000));
    node_fail(node, &fault);
}

uint64_t node_log_commit_deadline(const struct node *node)
{
    if (node->commits.oldest == NULL) return UINT64_MAX;
    const struct node_log_batch *oldest = &node->commits.oldest->log;
    if (oldest->sequence <= node->commits.overdue_sequence) {
        uint64_t end_ns = node->commits.overdue_ns + NODE_LOG_COMMIT_GRACE_NS;
        return TL_MIN(end_ns, node->commits.overdue_check_ns + NODE_LOG_COMMIT_CHECK_NS);
    }
    uint64_t limit_ns = oldest->issued_ns + NODE_LOG_COMMIT_MAX_NS;
    if (oldest->sequence <= node->commits.slow_sequence) return limit_ns;
    uint64_t began_ns = node_batch_began_ns(node, node->commits.oldest);
    return TL_MIN(limit_ns, began_ns + NODE_LOG_COMMIT_SLOW_NS + 1);
}

struct node_batch *node_end_batch(struct node *node, struct node_log_batch *log)
{
    struct node_batch *batch = TL_CONTAINER_OF(log, struct node_batch, log);
    TL_ASSERT(batch == node->commits.oldest); /* log batches complete in order, each once */
    node->commits.oldest = batch->next;
    if (node->commits.oldest == NULL) node->commits.newest = NULL;
    return batch;
}

void node_free_batch(struct node *node, struct node_batch *batch)
{
    batch->next = node->commits.free;
    node->commits.free = batch;
}

void node_issue_op(struct node *node, const struct log_op *op)
{
    struct node_batch *batch = node_take_batch(node);
    batch->log.ops[batch->log.ops_count++] = *op;
    node_issue_batch(node, batch);
}
