/* backup.c - creates snapshots that a client downloads chunk by chunk as a backup.
 *
 * A backup passes through these states:
 *
 *   READING     a linearizable read waits until all acknowledged writes are applied on this node
 *   REGISTERED  instead, a backup of a checkpoint waits until its COMMAND_RELEASE is applied
 *   FLUSHING    the applied writes are flushed from memory to the group's LMDB table
 *   PINNED      a read transaction keeps that state of the table, until the backup is cut
 *   CUTTING     the snapshot thread verifies the table and divides it into chunks
 *   READY       the client reads chunks, one at a time
 *   RELEASING   the backup has ended or failed, and its snapshot is being freed
 *
 * For a checkpoint, a memtable ends at the COMMAND_RELEASE (replica/flush.c). The read transaction
 * begins in the turn after that memtable's flush, before the next flush can start.
 *
 * The snapshot is copied to a temporary file if there is enough free space. Otherwise its chunks
 * are read from an open LMDB read transaction, so that a node whose disk is more than half full can
 * still be backed up. That transaction keeps LMDB from reusing pages, so writes make the file grow,
 * and long_job.c may abort the backup.
 *
 * Backups yield to healing: a cut pauses while the node sends or receives a snapshot, and temporary
 * files are given up when their space is needed.
 *
 * Invariants:
 *   1. a background job owns the snapshot while it runs; otherwise struct node_backup does.
 *   2. an unused struct node_backup keeps the id and the error of its last backup, so that a later
 *      request for that backup gets the error.
 *   3. at most one backup is being cut, because each decides from the free space whether to use a
 *      temporary file.
 */

#include "snapshot.h"

#include <stdatomic.h>

#define BACKUP_CHUNK_BYTES (1024u * 1024u)
/* The time limit of the linearizable read with which a backup begins; see extend_read(). */
#define BACKUP_READ_NS 5000000000ull
/* The longest wait for a flush or for the snapshot thread. Clients have no limit of their own. */
#define BACKUP_QUEUED_NS 3600000000000ull
/* The pause of a cut during healing, in multiples of its last slice, and its limit. The cut does
 * not stop entirely, because healing may go on for ever. */
#define YIELD_FACTOR 7u
#define YIELD_MAX_NS 10000000000ull

static struct node_backup *find(struct node *node, uint64_t id)
{
    for (uint32_t i = 0; i < node->snapshots.backups_count && id != 0; i++) {
        if (node->snapshots.backups[i].id == id) return &node->snapshots.backups[i];
    }
    return NULL;
}

static bool is_open(const struct node_backup *backup)
{
    return backup->state != BACKUP_FREE && backup->state != BACKUP_RELEASING;
}

/* Records a request for the backup. It also counts for the other tablets of its checkpoint. */
static void renew(struct node *node, struct node_backup *backup)
{
    backup->used_ns = node->now_ns;
    for (uint32_t i = 0; i < node->snapshots.backups_count && backup->checkpoint != 0; i++) {
        struct node_backup *other = &node->snapshots.backups[i];
        if (other->checkpoint == backup->checkpoint) other->used_ns = node->now_ns;
    }
}

/* Records that the backup, and so its whole checkpoint, has come closer to its end. */
static void record_advance(struct node *node, struct node_backup *backup)
{
    backup->advanced_ns = node->now_ns;
    for (uint32_t i = 0; i < node->snapshots.backups_count && backup->checkpoint != 0; i++) {
        struct node_backup *other = &node->snapshots.backups[i];
        if (other->checkpoint == backup->checkpoint) other->advanced_ns = node->now_ns;
    }
}

/* ---- the end of a backup ---- */

static void release(struct node *node, struct node_backup *backup)
{
    backup->state = BACKUP_RELEASING;
    if (backup->job.is_in_flight) return;
    table_reader_destroy(TL_TAKE(&backup->job.reader));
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
    flush_point_free(TL_TAKE(&backup->point));
    atomic_store(&backup->job.is_canceled, true);
    release(node, backup);
}

/* ---- yielding ---- */

static bool is_healing(const struct node *node)
{
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        enum sending_state state = node->snapshots.sendings[i].state;
        if (state == SENDING_CUTTING || state == SENDING_CHUNKS) return true;
    }
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX; i++) {
        if (node->snapshots.receivings[i].state == RECEIVING_STAGING) return true;
    }
    return node->recheck.group != NULL;
}

static void maybe_resume(struct node *node, struct node_backup *backup)
{
    if (backup->resume_ns == 0) return;
    if (node->now_ns < backup->resume_ns && is_open(backup) && is_healing(node)) return;
    backup->resume_ns = 0;
    node->io.snapshot(node->io.context, &backup->job);
}

void node_backup_continue(struct node *node, struct node_backup *backup)
{
    backup->resume_ns = node->now_ns + TL_MIN(YIELD_FACTOR * backup->job.slice_ns, YIELD_MAX_NS);
    record_advance(node, backup);
    for (uint32_t i = 0; i < node->snapshots.backups_count; i++) {
        struct node_backup *queued = &node->snapshots.backups[i];
        if (queued->state == BACKUP_PINNED) queued->advanced_ns = node->now_ns;
    }
    maybe_resume(node, backup);
}

static bool has_spool(const struct node_backup *backup)
{
    return is_open(backup) && backup->state >= BACKUP_CUTTING && backup->job.is_spooled;
}

void node_backups_yield_space(struct node *node, uint64_t missing_bytes)
{
    struct node_snapshots *all = &node->snapshots;
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < all->backups_count; i++) {
        if (has_spool(&all->backups[i]))
            bytes += table_data_bytes(node_find_group(node, all->backups[i].group)->storage.table);
    }
    for (uint32_t i = 0; i < all->backups_count && bytes >= missing_bytes; i++) {
        if (!has_spool(&all->backups[i])) continue;
        node_long_job_abort(node, &all->backups[i].job.whole, TL_ERR_NO_SPACE,
                            "the space of its temporary file is needed for healing or for writes");
    }
}

/* Ends the backups that their clients only renew, so that these cannot keep others out. Backups
 * with and without a checkpoint have separate limits. */
static void end_unread(struct node *node, bool has_checkpoint)
{
    static const char reason[] = "no progress for 10 minutes, and another backup is waiting";
    for (uint32_t i = 0; i < node->snapshots.backups_count; i++) {
        struct node_backup *backup = &node->snapshots.backups[i];
        if ((backup->checkpoint != 0) != has_checkpoint) continue;
        bool awaits_client = backup->state == BACKUP_READY || backup->state == BACKUP_REGISTERED;
        if (!awaits_client || node->now_ns < backup->advanced_ns + NODE_BACKUP_UNREAD_NS) continue;
        if (backup->state == BACKUP_READY)
            node_long_job_abort(node, &backup->job.whole, TL_ERR_TIMEOUT, reason);
        end(node, backup, TL_ERR_TIMEOUT, reason);
    }
}

/* ---- preparing the snapshot ---- */

static void on_read_ready(struct node_read *read, enum tl_err err)
{
    struct node_backup *backup = TL_CONTAINER_OF(read, struct node_backup, read);
    struct node *node = read->context;
    if (backup->checkpoint != 0) {
        read->read_index = 0; /* the replica is no longer catching up */
        return;
    }

    TL_ASSERT(backup->state == BACKUP_READING);
    if (err != TL_OK) {
        end(node, backup, err, tl_err_text(err));
        return;
    }
    backup->state = BACKUP_FLUSHING;
    node_group_want_flush(node_find_group(node, backup->group), read->read_index);
}

static enum tl_err begin_read(struct node *node, struct node_backup *backup, raft_group id)
{
    backup->read = (struct node_read){
        .group = id,
        .consistency = NODE_LINEARIZABLE,
        .deadline_ns = node->now_ns + BACKUP_READ_NS,
        .on_ready = on_read_ready,
        .context = node,
    };
    bool is_ready = false;
    enum tl_err err = node_read(node, &backup->read, &is_ready);
    if (err != TL_OK) return err;
    /* A linearizable read never completes at once, because a quorum must confirm the leader. */
    TL_ASSERT(!is_ready);
    return TL_OK;
}

/* Returns whether the backup's read has its index, and waits for the replica to apply it. */
static bool is_catching_up(const struct node *node, const struct node_backup *backup)
{
    return backup->read.read_index > node_find_group(node, backup->group)->state.group.index;
}

/* Lets the read wait for as long as the replica applies entries. A replica that has committed
 * entries left may pause longer, because it is waiting for a flush. */
static void extend_read(struct node_group *group, struct node_backup *backup)
{
    if (backup->applied != group->state.group.index) record_advance(group->node, backup);
    backup->applied = group->state.group.index;

    struct raft_status status;
    raft_get_status(group->raft, &status);
    uint64_t pause_ns = status.commit > backup->applied ? JOB_STALLED_NS : BACKUP_READ_NS;
    backup->read.deadline_ns = TL_MAX(backup->read.deadline_ns, backup->advanced_ns + pause_ns);
}

/* Begins the read transaction, once the table has reached the backup's index. */
static void pin(struct node_group *group, struct node_backup *backup)
{
    struct node *node = group->node;
    struct node_snapshot_job *job = &backup->job;
    if (!node_snapshot_prepare_cut(group, job)) {
        end(node, backup, TL_ERR_FULL, "the table has too many readers");
        return;
    }

    /* The transaction begins here and not in the job, because the next flush would move the table
     * past the state of a checkpoint. */
    raft_index index;
    struct tl_fault fault;
    enum tl_err err = table_reader_begin(job->reader, &index, &fault);
    if (err != TL_OK) {
        end(node, backup, TL_ERR_DAMAGED, fault.reason);
        node_group_fail(group, err, &fault);
        return;
    }

    flush_point_free(TL_TAKE(&backup->point));
    job->is_begun = true;
    job->is_spooled = false;
    node_long_job_begin(group, &job->whole, NODE_JOB_BACKUP);
    backup->state = BACKUP_PINNED;
}

/* Begins to cut the pinned backup with the lowest group, which its client reads first. */
static void maybe_begin_cut(struct node *node)
{
    struct node_backup *next = NULL;
    for (uint32_t i = 0; i < node->snapshots.backups_count; i++) {
        struct node_backup *backup = &node->snapshots.backups[i];
        if (backup->job.is_in_flight && backup->job.kind == SNAPSHOT_JOB_CUT) return; /* (3) */
        if (backup->state == BACKUP_PINNED && (next == NULL || backup->group < next->group))
            next = backup;
    }
    if (next == NULL) return;
    next->job.chunk_limit =
        (uint32_t)TL_MAX(node_limit(node, BACKUP_CHUNK_BYTES), SNAPSHOT_CHUNK_LIMIT_MIN);
    next->job.is_spooled = node_snapshot_has_spool_space(node_find_group(node, next->group));
    next->state = BACKUP_CUTTING;
    node_snapshot_give(node, &next->job, SNAPSHOT_JOB_CUT);
}

static void cut_done(struct node *node, struct node_backup *backup)
{
    const struct snapshot_info *info = snapshot_get_info(backup->snapshot);
    backup->state = BACKUP_READY;
    backup->chunks_count = info->chunks_count;
    record_advance(node, backup);
    renew(node, backup);
    node->metrics.backup_snapshots_count++;
    node_log(node, LOG_LEVEL_INFO, "backup_begin", "group=%u index=%llu rows=%llu bytes=%llu",
             backup->group, (unsigned long long)info->state.index,
             (unsigned long long)info->state.rows_count, (unsigned long long)info->bytes);
}

/* ---- requests ---- */

static bool is_free(const struct node_backup *backup)
{
    return backup->state == BACKUP_FREE && backup->waiter == NULL;
}

/* Returns whether another snapshot of this checkpoint, or one without a checkpoint, is within the
 * limit. A checkpoint counts only while it has an open snapshot. */
static bool is_within_limit(const struct node *node, uint64_t checkpoint)
{
    uint64_t others[NODE_BACKUPS_MAX];
    uint32_t count = 0;
    for (uint32_t i = 0; i < node->snapshots.backups_count && count < NODE_BACKUPS_MAX; i++) {
        const struct node_backup *backup = &node->snapshots.backups[i];
        if (checkpoint == 0) {
            count += backup->checkpoint == 0 && !is_free(backup);
            continue;
        }
        bool is_other =
            is_open(backup) && backup->checkpoint != 0 && backup->checkpoint != checkpoint;
        for (uint32_t j = 0; j < count; j++) is_other &= others[j] != backup->checkpoint;
        if (is_other) others[count++] = backup->checkpoint;
    }
    return count < NODE_BACKUPS_MAX;
}

/* Finds an unused struct for a snapshot of the group. */
static enum tl_err admit(struct node *node, raft_group id, uint64_t checkpoint,
                         struct node_backup **out_backup)
{
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) return err;
    const struct node_group *group = node_find_group(node, id);
    if (group != NULL && node_group_is_damaged(group)) return TL_ERR_DAMAGED;
    if (group == NULL || !node_group_serves(group)) return TL_ERR_NOT_FOUND;
    if (group->rebuild.missing_bytes > 0) return TL_ERR_STALLED;
    struct node_snapshots *snapshots = &node->snapshots;
    uint32_t at = 0;
    while (at < TL_COUNT_OF(snapshots->backups) && !is_free(&snapshots->backups[at])) at++;
    if (at == TL_COUNT_OF(snapshots->backups) || !is_within_limit(node, checkpoint)) {
        end_unread(node, checkpoint != 0); /* for the next attempt */
        return TL_ERR_FULL;
    }
    snapshots->backups_count = TL_MAX(snapshots->backups_count, at + 1);
    *out_backup = &snapshots->backups[at];
    return TL_OK;
}

/* Initializes an admitted backup, and returns its id. */
static uint64_t open_backup(struct node *node, struct node_backup *backup, raft_group group,
                            uint64_t checkpoint)
{
    backup->state = checkpoint != 0 ? BACKUP_REGISTERED : BACKUP_READING;
    backup->group = group;
    backup->checkpoint = checkpoint;
    backup->is_claimed = false;
    backup->read_count = 0;
    backup->advanced_ns = node->now_ns;
    backup->id = TL_MAX(prng_next(&node->prng), 1u);
    backup->error = TL_OK;
    backup->job.is_for_client = true;
    renew(node, backup);
    return backup->id;
}

enum tl_err node_backup_begin(struct node *node, raft_group id, uint64_t *out_id)
{
    node_enter(node);
    struct node_backup *backup;
    enum tl_err err = admit(node, id, 0, &backup);
    if (err != TL_OK) return err;
    err = begin_read(node, backup, id);
    if (err != TL_OK) return err;
    *out_id = open_backup(node, backup, id, 0);
    return TL_OK;
}

enum tl_err node_backup_register(struct node *node, raft_group tablet, uint64_t checkpoint,
                                 uint64_t *out_id)
{
    node_enter(node);
    TL_ASSERT(tablet != 0 && checkpoint > CHECKPOINT_ANY);
    struct node_backup *backup;
    for (uint32_t i = 0; i < node->snapshots.backups_count; i++) {
        backup = &node->snapshots.backups[i];
        if (!is_open(backup) || backup->checkpoint != checkpoint || backup->group != tablet)
            continue;
        *out_id = backup->id;
        return TL_OK;
    }
    enum tl_err err = admit(node, tablet, checkpoint, &backup);
    if (err != TL_OK) return err;
    backup->read = (struct node_read){};
    backup->point = node_group_want_flush_at(node_find_group(node, tablet), checkpoint);
    *out_id = open_backup(node, backup, tablet, checkpoint);
    return TL_OK;
}

enum tl_err node_backup_claim_checkpoint(struct node *node, uint64_t id, uint64_t *out_checkpoint)
{
    node_enter(node);
    struct node_backup *backup = find(node, id);
    if (backup == NULL || backup->state != BACKUP_REGISTERED) return TL_ERR_NOT_FOUND;
    for (uint32_t i = 0; i < node->snapshots.backups_count; i++) {
        const struct node_backup *other = &node->snapshots.backups[i];
        if (other->checkpoint == backup->checkpoint && other->is_claimed) return TL_ERR_NOT_FOUND;
    }
    backup->is_claimed = true;
    renew(node, backup);
    *out_checkpoint = backup->checkpoint;
    return TL_OK;
}

enum tl_err node_backup_renew(struct node *node, uint64_t id)
{
    node_enter(node);
    struct node_backup *backup = find(node, id);
    if (backup == NULL) return TL_ERR_NOT_FOUND;
    if (!is_open(backup)) return backup->error; /* (2) */
    renew(node, backup);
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

    /* The checkpoint precedes this request, so a read index tells how long to wait for it. */
    if (backup->state == BACKUP_REGISTERED && backup->read.deadline_ns == 0)
        (void)begin_read(node, backup, backup->group); /* otherwise only this request waits */
    backup->waiter = read;
    renew(node, backup);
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
        if (job->number >= backup->read_count) record_advance(node, backup);
        backup->read_count = TL_MAX(backup->read_count, job->number + 1);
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
        /* The replica may never apply the entry, if it is cut off or has installed a snapshot. */
        if (backup->state == BACKUP_REGISTERED && !is_catching_up(node, backup))
            end(node, backup, TL_ERR_TIMEOUT, "the replica has not reached the checkpoint");
        deliver(backup, is_open(backup) ? TL_ERR_BUSY : backup->error, none);
    } else if (backup->state == BACKUP_READY && !backup->job.is_in_flight) {
        backup->job.snapshot = TL_TAKE(&backup->snapshot);
        backup->job.number = backup->waiter->number;
        node_snapshot_give(node, &backup->job, SNAPSHOT_JOB_READ);
    }
}

/* ---- periodic work in the event loop ---- */

/* Returns the index that the table must reach, or 0 if that is not known yet. */
static raft_index wanted_index(const struct node_backup *backup)
{
    return backup->point != NULL ? backup->point->index : backup->read.read_index;
}

static void step(struct node *node, struct node_backup *backup)
{
    struct node_group *group = node_find_group(node, backup->group);
    TL_ASSERT(group != NULL); /* a replica is not destroyed while a backup uses it */
    if (backup->state == BACKUP_REGISTERED && wanted_index(backup) != 0)
        backup->state = BACKUP_FLUSHING;
    if (node->is_stopping) {
        end(node, backup, TL_ERR_STOPPING, "this node is stopping");
    } else if (node->digests.is_diverged) {
        end(node, backup, TL_ERR_DIVERGED, "this node has diverged");
    } else if (group->replica.is_muted) {
        end(node, backup, TL_ERR_NO_LEADER, "the replica is being removed");
    } else if (node_group_is_damaged(group)) {
        end(node, backup, TL_ERR_DAMAGED, "the table is damaged");
    } else if (node->now_ns >= backup->used_ns + NODE_BACKUP_IDLE_NS) {
        end(node, backup, TL_ERR_NOT_FOUND, "the client has sent no request for 60 s");
    } else if (backup->state >= BACKUP_PINNED && backup->job.whole.verdict != NULL) {
        end(node, backup, backup->job.whole.error, backup->job.whole.verdict);
    } else if (backup->state == BACKUP_FLUSHING &&
               group->flush.durable_index >= wanted_index(backup)) {
        pin(group, backup);
    } else if (backup->state < BACKUP_PINNED && group->rebuild.missing_bytes > 0) {
        end(node, backup, TL_ERR_NO_SPACE, "the table's flush waits for free space");
    } else if (backup->state < BACKUP_FLUSHING) {
        if (is_catching_up(node, backup)) extend_read(group, backup);
    } else if (backup->state != BACKUP_READY || backup->job.is_in_flight) {
        uint64_t since_ns =
            backup->state == BACKUP_READY ? backup->job.began_ns : backup->advanced_ns;
        if (node->now_ns >= since_ns + BACKUP_QUEUED_NS)
            end(node, backup, TL_ERR_TIMEOUT, "the backup has waited an hour for the disk");
    }
}

void node_backups_step(struct node *node)
{
    for (uint32_t i = 0; i < node->snapshots.backups_count; i++) {
        struct node_backup *backup = &node->snapshots.backups[i];
        if (is_open(backup)) step(node, backup);
        if (node->is_failed) return;
        maybe_resume(node, backup);
        if (backup->waiter != NULL) serve_waiter(node, backup);
    }
    maybe_begin_cut(node);
}

uint64_t node_backups_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    for (uint32_t i = 0; i < node->snapshots.backups_count; i++) {
        const struct node_backup *backup = &node->snapshots.backups[i];
        if (is_open(backup)) {
            deadline_ns = TL_MIN(deadline_ns, backup->used_ns + NODE_BACKUP_IDLE_NS);
        }
        if (backup->resume_ns != 0) deadline_ns = TL_MIN(deadline_ns, backup->resume_ns);
        if (backup->waiter == NULL) continue;
        bool is_due =
            !is_open(backup) || (backup->state == BACKUP_READY && !backup->job.is_in_flight);
        deadline_ns = TL_MIN(deadline_ns, is_due ? node->now_ns : backup->waiter->deadline_ns);
    }
    return deadline_ns;
}

bool node_backup_is_using(const struct node_group *group)
{
    for (uint32_t i = 0; i < group->node->snapshots.backups_count; i++) {
        const struct node_backup *backup = &group->node->snapshots.backups[i];
        if (backup->state != BACKUP_FREE && backup->group == group->id) return true;
    }
    return false;
}

void node_backups_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    for (uint32_t i = 0; i < node->snapshots.backups_count; i++) {
        struct node_backup *backup = &node->snapshots.backups[i];
        node_read_cancel(node, &backup->read);
        if (backup->waiter != NULL) deliver(backup, TL_ERR_STOPPING, bytes_make(NULL, 0));
        snapshot_destroy(TL_TAKE(&backup->snapshot));
        node_snapshot_job_clear(&backup->job);
    }
}
