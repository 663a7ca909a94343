/* replicas.c - creates and destroys this node's replicas of tablets (data groups), as required by
 * the placement (the cluster's list of members and replicas).
 *
 * A replica is created if the placement assigns it to this node, and it neither exists nor was
 * destroyed earlier:
 *   1. The snapshot thread creates and opens an LMDB table for the replica's data.
 *   2. One transaction of the log store (the database that holds all Raft logs of this node)
 *      records the replica, with an empty log.
 *   3. The replica starts without a Raft configuration, and the tablet's leader sends it the data.
 *
 * A replica is destroyed after it has left the Raft configuration and then the placement:
 *   1. It is "muted": it sends no more messages, and its outstanding jobs and requests end.
 *   2. One transaction of the log store deletes its log and records it as destroyed.
 *   3. The snapshot thread deletes its LMDB table.
 *
 * A crash may leave a table's directory that the log store does not list; the next start deletes
 * it. The log store, not the placement, determines which replicas exist on this node, because a
 * restarted node may have an older placement than before. For the same reason, a replica that is
 * missing from the placement is destroyed only if that placement is at least as new as the one that
 * added the replica.
 *
 * Invariants, checked by replica_job_check(): while a replica is being created or destroyed, its
 * group has no Raft instance on this node, and its LMDB table is owned by node->replica_job.
 */

#include "cluster.h"

#include "trilith/base/crash_point.h"

/* The delay before a replica is created again after an error or a lack of free space. */
#define REPLICA_JOB_RETRY_NS 1000000000ull
/* The interval of checks while a replica to be destroyed still has jobs or requests. */
#define REPLICA_JOB_CHECK_NS 5000000ull

void node_replicas_wake(struct node *node)
{
    node->replica_job.check_ns = node->now_ns;
}

/* Asserts the invariants of the job that creates or destroys a replica. Must not be called between
 * the end of a background step and the handling of its result. */
static void replica_job_check(const struct node_replica_job *replica_job)
{
    const struct node_snapshot_job *job = &replica_job->job;
    if (replica_job->state != REPLICA_JOB_NONE) TL_ASSERT(replica_job->group->raft == NULL);
    switch (replica_job->state) {
    case REPLICA_JOB_NONE:
        TL_ASSERT(!job->is_in_flight);
        TL_ASSERT(job->table == NULL);
        break;
    case REPLICA_JOB_OPENING:
    case REPLICA_JOB_DELETING:
        TL_ASSERT(job->is_in_flight);
        break;
    case REPLICA_JOB_CREATING:
    case REPLICA_JOB_DESTROYING:
        TL_ASSERT(!job->is_in_flight);
        TL_ASSERT(job->table != NULL);
        break;
    }
}

/* ---- creation ---- */

static void begin_creating(struct node_group *group, uint64_t joined)
{
    struct node *node = group->node;
    struct node_replica_job *replica_job = &node->replica_job;
    replica_job_check(replica_job);
    TL_ASSERT(replica_job->state == REPLICA_JOB_NONE);
    TL_ASSERT(group->raft == NULL);
    replica_job->state = REPLICA_JOB_OPENING;
    replica_job->group = group;
    replica_job->joined = joined;
    node_snapshot_prepare_table(group, &replica_job->job);
    node_snapshot_give(node, &replica_job->job, SNAPSHOT_JOB_OPEN);
}

static void table_made(struct node *node, enum tl_err err, const struct tl_fault *fault)
{
    struct node_replica_job *replica_job = &node->replica_job;
    TL_ASSERT(replica_job->state == REPLICA_JOB_OPENING);
    TL_ASSERT((err == TL_OK) == (replica_job->job.table != NULL));

    if (err != TL_OK) {
        node_log(node, LOG_LEVEL_WARN, "replica_not_created", "group=%u reason=\"%s\"",
                 replica_job->group->id, node_snapshot_reason(err, fault));
        replica_job->state = REPLICA_JOB_NONE;
        replica_job->check_ns = node->now_ns + REPLICA_JOB_RETRY_NS;
        return;
    }

    /* The replica exists only once the log store lists it. After a crash before that, the next
     * start deletes the table. */
    replica_job->state = REPLICA_JOB_CREATING;
    const struct log_op op = {
        .group = replica_job->group->id,
        .replica = LOG_REPLICA_CREATED,
        .joined = replica_job->joined,
        .table_number = replica_job->job.table_name.number,
    };
    node_issue_op(node, &op);
}

static void created(struct node *node)
{
    struct node_replica_job *replica_job = &node->replica_job;
    TL_ASSERT(replica_job->state == REPLICA_JOB_CREATING);
    struct tl_fault fault;
    enum tl_err err = node_group_create(replica_job->group, replica_job->joined,
                                        replica_job->job.table_name.number,
                                        TL_TAKE(&replica_job->job.table), &fault);
    if (err != TL_OK) {
        node_fail(node, &fault);
        return;
    }
    replica_job->state = REPLICA_JOB_NONE;
    node_groups_arrange(node);
    node_replicas_wake(node);
    node_space_changed(node);
    /* Replicas are created one at a time, so the remaining ones lag although the node works. */
    node_note_copying(node);
    node_log(node, LOG_LEVEL_INFO, "replica_created", "group=%u joined=%llu",
             replica_job->group->id, (unsigned long long)replica_job->joined);
}

/* ---- destruction ---- */

static bool is_forgotten(const struct node_group *group)
{
    TL_ASSERT(group->raft != NULL);
    const struct node *node = group->node;
    return group->id > 0 &&
           placement_has_forgotten(node->placement, group->id, node->self, group->replica.joined);
}

static bool has_job_in_flight(const struct node *node, raft_group id)
{
    for (const struct node_job *job = node->jobs.all; job != NULL; job = job->next_all) {
        if (job->is_in_flight && job->read.group == id) return true;
    }
    for (const struct node_batch *batch = node->commits.oldest; batch != NULL;
         batch = batch->next) {
        for (uint32_t i = 0; i < batch->log.ops_count; i++) {
            if (batch->log.ops[i].group == id) return true;
        }
    }
    return node->flush.group != NULL && node->flush.group->id == id;
}

/* Returns whether a snapshot for the group is being received, and cancels it if possible. */
static bool is_receiving(struct node *node, raft_group id)
{
    bool is_any = false;
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX; i++) {
        struct node_receiving *receiving = &node->snapshots.receivings[i];
        if (receiving->state == RECEIVING_FREE || receiving->group != id) continue;
        is_any = true;
        if (node_receive_is_waiting(node, receiving)) {
            node_receive_end(node, receiving, "the replica is being destroyed");
        }
    }
    return is_any;
}

static bool has_log_query(const struct node *node, raft_group id)
{
    for (const struct node_log_query *query = node->log_queries.queue.first; query != NULL;
         query = query->next) {
        if (query->group == id) return true;
    }
    return false;
}

/* Returns whether the log writer, another thread, a client or a peer still uses a replica that is
 * to be destroyed. */
static bool is_in_use(struct node_group *group)
{
    TL_ASSERT(group->replica.is_muted);
    struct node *node = group->node;
    if (group == node->recheck.group) return true;
    if (is_receiving(node, group->id) || node_send_is_using(group)) return true;
    if (node_backup_is_using(group) || node_scrub_is_using(group)) return true;
    if (group == node->snapshots.rebuilding) return true;
    if (raft_role_of(group->raft) == RAFT_LEADER || has_job_in_flight(node, group->id)) return true;
    if (group->writes.proposed.first != NULL || has_log_query(node, group->id)) return true;
    /* An old LMDB table of this replica, replaced by a snapshot, may still await deletion. Such
     * tables are deleted back to back, so none is left if no deletion is in flight. */
    return node->snapshots.retiring.is_in_flight || views_has_readers(group->storage.views);
}

static void begin_destroying(struct node_group *group)
{
    struct node *node = group->node;
    struct node_replica_job *replica_job = &node->replica_job;
    replica_job_check(replica_job);
    TL_ASSERT(replica_job->state == REPLICA_JOB_NONE);
    TL_ASSERT(group->id > 0); /* group 0 (metadata) is on every member, and is never destroyed */
    replica_job->state = REPLICA_JOB_DESTROYING;
    replica_job->group = group;
    replica_job->joined = group->replica.joined;
    replica_job->job.group = group->id;
    text_format(replica_job->job.dir, sizeof replica_job->job.dir, "%s", group->storage.table_dir);
    replica_job->job.table = node_group_vacate(group);
    node_groups_arrange(node);
    const struct log_op op = {
        .group = group->id,
        .replica = LOG_REPLICA_DESTROYED,
        .joined = replica_job->joined,
    };
    node_issue_op(node, &op);
}

static void destroyed(struct node *node)
{
    struct node_replica_job *replica_job = &node->replica_job;
    replica_job->state = REPLICA_JOB_DELETING;
    node_space_changed(node);
    node_log(node, LOG_LEVEL_INFO, "replica_destroyed", "group=%u joined=%llu",
             replica_job->group->id, (unsigned long long)replica_job->joined);
    node_snapshot_give(node, &replica_job->job, SNAPSHOT_JOB_ABORT);
}

static void table_deleted(struct node *node, enum tl_err err, const struct tl_fault *fault)
{
    struct node_replica_job *replica_job = &node->replica_job;
    TL_ASSERT(replica_job->state == REPLICA_JOB_DELETING);
    TL_ASSERT(replica_job->job.table == NULL);
    replica_job->state = REPLICA_JOB_NONE;
    node_replicas_wake(node);
    if (err == TL_OK) return;
    /* A warning is enough: the replica is already recorded as destroyed, so the next start tries
     * again to delete its directory. */
    node_log(node, LOG_LEVEL_WARN, "table_not_deleted", "dir=\"%s\" reason=\"%s\"",
             replica_job->job.dir, node_snapshot_reason(err, fault));
}

/* Stops the messages of all replicas that have to be destroyed, and starts to destroy one that is
 * not in use. Returns whether a destruction has started. */
static bool destroy_one(struct node *node)
{
    TL_ASSERT(node->replica_job.state == REPLICA_JOB_NONE);
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (!group->replica.is_muted && !is_forgotten(group)) continue;
        if (!group->replica.is_muted) {
            node_group_mute(group);
            CRASH_POINT("replica-muted");
        }

        node_group_refuse_reads(group, TL_ERR_NO_LEADER);
        node_group_lose_writes(group);
        if (!is_in_use(group)) {
            begin_destroying(group);
            return true;
        }
        node->replica_job.check_ns = node->now_ns + REPLICA_JOB_CHECK_NS;
    }
    return false;
}

/* ---- entry points ---- */

void node_replica_written(struct node *node, const struct log_op *op)
{
    replica_job_check(&node->replica_job);
    TL_ASSERT(op->group == node->replica_job.group->id);
    if (op->replica == LOG_REPLICA_CREATED) {
        TL_ASSERT(node->replica_job.state == REPLICA_JOB_CREATING);
        created(node);
    } else {
        TL_ASSERT(node->replica_job.state == REPLICA_JOB_DESTROYING);
        destroyed(node);
    }
}

void node_replica_job_done(struct node *node, enum tl_err err, const struct tl_fault *fault)
{
    TL_ASSERT(!node->replica_job.job.is_in_flight);
    if (node->replica_job.state == REPLICA_JOB_OPENING) {
        table_made(node, err, fault);
    } else {
        TL_ASSERT(node->replica_job.state == REPLICA_JOB_DELETING);
        table_deleted(node, err, fault);
    }
}

void node_replicas_step(struct node *node)
{
    struct node_replica_job *replica_job = &node->replica_job;
    replica_job_check(replica_job);
    if (node->now_ns < replica_job->check_ns || replica_job->state != REPLICA_JOB_NONE) return;
    replica_job->check_ns = NODE_NEVER;
    if (!node_is_sharded(node) || node->is_stopping || destroy_one(node)) return;
    for (uint32_t i = node->groups_count; i < node->routes_count; i++) {
        struct node_group *group = node->groups[i];
        const struct tablet_replica *missing =
            placement_missing(node->placement, group->id, node->self, &group->replica.past);
        if (missing == NULL) continue;
        /* Do not create a replica on a full disk. The leader might send it the data as log entries,
         * which a follower never refuses for lack of space, and a failed write stops the node. */
        if (node_space_lack(node, node->self) == TL_ERR_NO_SPACE) {
            replica_job->check_ns = node->now_ns + REPLICA_JOB_RETRY_NS;
        } else {
            begin_creating(group, missing->joined);
        }
        return;
    }
}

uint64_t node_replicas_deadline(const struct node *node)
{
    return node->replica_job.state == REPLICA_JOB_NONE ? node->replica_job.check_ns : NODE_NEVER;
}

void node_replicas_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    node_snapshot_job_clear(&node->replica_job.job);
}
