/* backup.c - creates snapshots that a client downloads chunk by chunk as a backup.
 *
 * A backup passes through these states:
 *
 *   READING    a linearizable read waits until all acknowledged writes are applied on this node
 *   FLUSHING   the applied writes are flushed from memory to the group's LMDB table
 *   CUTTING    the snapshot thread verifies the table and divides it into chunks
 *   READY      the client reads chunks, one at a time
 *   RELEASING  the backup has ended or failed, and its snapshot is being freed
 *
 * The snapshot is copied to a temporary file if there is enough free space. Otherwise its chunks
 * are read from an open LMDB read transaction, so that a node whose disk is more than half full can
 * still be backed up. That transaction keeps LMDB from reusing pages, so writes make the file grow,
 * and the backup fails when free space gets low.
 *
 * Invariants:
 *   1. a background job owns the snapshot while it runs; otherwise struct node_backup does.
 *   2. an unused struct node_backup keeps the id and the error of its last backup, so that a later
 *      request for that backup gets the error.
 */

#include "snapshot.h"

#include <stdatomic.h>

#define BACKUP_CHUNK_BYTES (1024u * 1024u)
/* The time limit of the linearizable read with which a backup begins. */
#define BACKUP_READ_NS 5000000000ull

static struct node_backup *find(struct node *node, uint64_t id)
{
    for (uint32_t i = 0; i < NODE_BACKUPS_MAX && id != 0; i++) {
        if (node->snapshots.backups[i].id == id) return &node->snapshots.backups[i];
    }
    return NULL;
}

static bool is_open(const struct node_backup *backup)
{
    return backup->state != BACKUP_FREE && backup->state != BACKUP_RELEASING;
}

/* ---- the end of a backup ---- */

static void release(struct node *node, struct node_backup *backup)
{
    backup->state = BACKUP_RELEASING;
    if (backup->job.is_in_flight) return;
    if (backup->snapshot == NULL) {
        backup->state = BACKUP_FREE;
        return;
    }
    backup->job.snapshot = TL_TAKE(&backup->snapshot);
    node_snapshot_give(node, &backup->job, SNAPSHOT_JOB_RELEASE);
}

/* Ends the backup. From now on, requests for its chunks fail with `err`. */
static void end(struct node *node, struct node_backup *backup, enum tl_err err, const char *reason)
{
    TL_ASSERT(is_open(backup));
    node_log(node, err == TL_ERR_NOT_FOUND ? LOG_LEVEL_INFO : LOG_LEVEL_WARN, "backup_end",
             "group=%u reason=\"%s\"", backup->group, reason);
    backup->error = err;
    node_read_cancel(node, &backup->read);
    atomic_store(&backup->job.is_canceled, true);
    release(node, backup);
}

/* ---- preparing the snapshot ---- */

static void on_read_ready(struct node_read *read, enum tl_err err)
{
    struct node_backup *backup = TL_CONTAINER_OF(read, struct node_backup, read);
    struct node *node = read->context;
    TL_ASSERT(backup->state == BACKUP_READING);
    if (err != TL_OK) {
        end(node, backup, err, tl_err_text(err));
        return;
    }
    backup->state = BACKUP_FLUSHING;
    node_group_want_flush(node_find_group(node, backup->group), read->read_index);
}

static void begin_cut(struct node_group *group, struct node_backup *backup)
{
    struct node *node = group->node;
    struct node_snapshot_job *job = &backup->job;
    if (!node_snapshot_prepare_cut(group, job)) {
        end(node, backup, TL_ERR_FULL, "the table has too many readers");
        return;
    }
    job->chunk_limit =
        (uint32_t)TL_MAX(node_limit(node, BACKUP_CHUNK_BYTES), SNAPSHOT_CHUNK_LIMIT_MIN);
    job->is_spooled = node_snapshot_has_spool_space(group);
    backup->table_file_bytes = table_file_bytes(group->storage.table);
    backup->state = BACKUP_CUTTING;
    node_snapshot_give(node, job, SNAPSHOT_JOB_CUT);
}

static void cut_done(struct node *node, struct node_backup *backup)
{
    const struct snapshot_info *info = snapshot_get_info(backup->snapshot);
    backup->state = BACKUP_READY;
    backup->chunks_count = info->chunks_count;
    backup->used_ns = node->now_ns;
    node->metrics.backup_snapshots_count++;
    node_log(node, LOG_LEVEL_INFO, "backup_begin", "group=%u index=%llu rows=%llu bytes=%llu",
             backup->group, (unsigned long long)info->state.index,
             (unsigned long long)info->state.rows_count, (unsigned long long)info->bytes);
}

enum tl_err node_backup_begin(struct node *node, raft_group id, uint64_t *out_id)
{
    node_enter(node);
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) return err;
    const struct node_group *group = node_find_group(node, id);
    if (group != NULL && group->repair.is_damaged) return TL_ERR_DAMAGED;
    if (group == NULL || !node_group_serves(group)) return TL_ERR_NOT_FOUND;
    struct node_backup *backup = NULL;
    for (uint32_t i = 0; i < NODE_BACKUPS_MAX; i++) {
        struct node_backup *slot = &node->snapshots.backups[i];
        if (slot->state == BACKUP_FREE && slot->waiter == NULL) backup = slot;
    }
    if (backup == NULL) return TL_ERR_FULL;
    backup->read = (struct node_read){
        .group = id,
        .consistency = NODE_LINEARIZABLE,
        .deadline_ns = node->now_ns + BACKUP_READ_NS,
        .on_ready = on_read_ready,
        .context = node,
    };
    bool is_ready = false;
    err = node_read(node, &backup->read, &is_ready);
    if (err != TL_OK) return err;
    /* A linearizable read never completes at once, because a quorum must confirm the leader. */
    TL_ASSERT(!is_ready);
    backup->state = BACKUP_READING;
    backup->group = id;
    backup->id = TL_MAX(prng_next(&node->prng), 1u);
    backup->error = TL_OK;
    backup->used_ns = node->now_ns;
    backup->job.is_for_client = true;
    *out_id = backup->id;
    return TL_OK;
}

enum tl_err node_backup_end(struct node *node, uint64_t id)
{
    node_enter(node);
    struct node_backup *backup = find(node, id);
    if (backup == NULL || !is_open(backup)) return TL_ERR_NOT_FOUND;
    end(node, backup, TL_ERR_NOT_FOUND, "the client has ended the backup");
    return TL_OK;
}

/* ---- chunks ---- */

enum tl_err node_chunk_read(struct node *node, struct node_chunk_read *read)
{
    node_enter(node);
    struct node_backup *backup = find(node, read->id);
    if (backup == NULL) return TL_ERR_NOT_FOUND;
    /* (2) An ended backup keeps its error for later requests. */
    if (!is_open(backup)) return backup->error;
    if (backup->waiter != NULL) return TL_ERR_BUSY;
    backup->waiter = read;
    backup->used_ns = node->now_ns;
    return TL_OK;
}

void node_chunk_read_cancel(struct node *node, struct node_chunk_read *read)
{
    struct node_backup *backup = find(node, read->id);
    if (backup != NULL && backup->waiter == read) backup->waiter = NULL;
}

static void deliver(struct node_backup *backup, enum tl_err err, struct bytes chunk)
{
    struct node_chunk_read *read = TL_TAKE(&backup->waiter);
    read->on_done(read, err, chunk);
}

void node_backup_done(struct node *node, struct node_backup *backup, enum tl_err err,
                      const struct tl_fault *fault)
{
    struct node_snapshot_job *job = &backup->job;
    struct buf *chunk = TL_TAKE(&job->chunk);
    /* (1) The finished job hands the snapshot back to the backup. */
    backup->snapshot = TL_TAKE(&job->snapshot);
    if (err == TL_ERR_CORRUPT || err == TL_ERR_NEWER_FORMAT) {
        node_group_fail(node_find_group(node, backup->group), err, fault);
        err = TL_ERR_DAMAGED;
    }
    if (backup->state == BACKUP_RELEASING) {
        release(node, backup);
    } else if (err != TL_OK) {
        if (err == TL_ERR_CANCELED) err = job->lacks_space ? TL_ERR_NO_SPACE : TL_ERR_TIMEOUT;
        end(node, backup, err, node_snapshot_reason(err, fault));
    } else if (backup->state == BACKUP_CUTTING) {
        cut_done(node, backup);
    } else if (backup->waiter != NULL && backup->waiter->number == job->number) {
        node->metrics.backup_bytes_count += chunk->count;
        deliver(backup, TL_OK, buf_bytes(chunk));
    }
    buf_release(chunk);
}

static void serve_waiter(struct node *node, struct node_backup *backup)
{
    const struct bytes none = bytes_make(NULL, 0);
    if (!is_open(backup)) {
        deliver(backup, backup->error, none);
    } else if (backup->state == BACKUP_READY && backup->waiter->number >= backup->chunks_count) {
        deliver(backup, TL_ERR_NOT_FOUND, none);
    } else if (node->now_ns >= backup->waiter->deadline_ns) {
        deliver(backup, TL_ERR_BUSY, none);
    } else if (backup->state == BACKUP_READY && !backup->job.is_in_flight) {
        backup->job.snapshot = TL_TAKE(&backup->snapshot);
        backup->job.number = backup->waiter->number;
        node_snapshot_give(node, &backup->job, SNAPSHOT_JOB_READ);
    }
}

/* ---- periodic work in the event loop ---- */

static bool fills_disk(const struct node_group *group, const struct node_backup *backup)
{
    struct node *node = group->node;
    return backup->state >= BACKUP_CUTTING && !backup->job.is_spooled &&
           table_file_bytes(group->storage.table) > backup->table_file_bytes &&
           node_space_now(node)->free_bytes < node->options.free_bytes_min;
}

static void step(struct node *node, struct node_backup *backup)
{
    struct node_group *group = node_find_group(node, backup->group);
    TL_ASSERT(group != NULL); /* a replica is not destroyed while a backup uses it */
    if (node->is_draining) {
        end(node, backup, TL_ERR_STOPPING, "this node is stopping");
    } else if (node->digests.is_diverged) {
        end(node, backup, TL_ERR_DIVERGED, "this node has diverged");
    } else if (group->replica.is_muted) {
        end(node, backup, TL_ERR_NO_LEADER, "the replica is being removed");
    } else if (group->repair.is_damaged) {
        end(node, backup, TL_ERR_DAMAGED, "the table is damaged");
    } else if (node->now_ns >= backup->used_ns + NODE_BACKUP_IDLE_NS) {
        end(node, backup, TL_ERR_NOT_FOUND, "the client has sent no request for 60 s");
    } else if (fills_disk(group, backup)) {
        end(node, backup, TL_ERR_NO_SPACE, "the table grows, and too little space is left");
    } else if (backup->state == BACKUP_FLUSHING &&
               group->flush.durable_index >= backup->read.read_index) {
        begin_cut(group, backup);
    }
}

void node_backups_step(struct node *node)
{
    for (uint32_t i = 0; i < NODE_BACKUPS_MAX; i++) {
        struct node_backup *backup = &node->snapshots.backups[i];
        if (is_open(backup)) step(node, backup);
        if (backup->waiter != NULL) serve_waiter(node, backup);
    }
}

uint64_t node_backups_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    for (uint32_t i = 0; i < NODE_BACKUPS_MAX; i++) {
        const struct node_backup *backup = &node->snapshots.backups[i];
        if (is_open(backup)) {
            deadline_ns = TL_MIN(deadline_ns, backup->used_ns + NODE_BACKUP_IDLE_NS);
        }
        if (backup->waiter == NULL) continue;
        bool is_due =
            !is_open(backup) || (backup->state == BACKUP_READY && !backup->job.is_in_flight);
        deadline_ns = TL_MIN(deadline_ns, is_due ? node->now_ns : backup->waiter->deadline_ns);
    }
    return deadline_ns;
}

bool node_backup_is_using(const struct node_group *group)
{
    for (uint32_t i = 0; i < NODE_BACKUPS_MAX; i++) {
        const struct node_backup *backup = &group->node->snapshots.backups[i];
        if (backup->state != BACKUP_FREE && backup->group == group->id) return true;
    }
    return false;
}

void node_backups_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    for (uint32_t i = 0; i < NODE_BACKUPS_MAX; i++) {
        struct node_backup *backup = &node->snapshots.backups[i];
        node_read_cancel(node, &backup->read);
        if (backup->waiter != NULL) deliver(backup, TL_ERR_STOPPING, bytes_make(NULL, 0));
        snapshot_destroy(TL_TAKE(&backup->snapshot));
        node_snapshot_job_clear(&backup->job);
    }
}
