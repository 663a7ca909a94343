/* receive.c - receives snapshots from peers, and builds a new LMDB table from their chunks.
 *
 * The incomplete new table is called the stage. A chunk is acknowledged only when it is stored
 * there, so the sender cannot outrun the disk; at most SNAPSHOT_WINDOW_CHUNKS wait in memory. An
 * error while building the stage does not affect the replica: the stage is deleted, and the sender
 * begins again.
 *
 * Invariants, checked by receiving_check():
 *   1. chunks stored <= chunks arrived <= chunks in the snapshot. A chunk that has arrived but is
 *      not stored is either queued or being written by a background job.
 *   2. a background job owns the new table while it runs; otherwise struct node_receiving does.
 */

#include "snapshot.h"

#include <stdatomic.h>

#include "trilith/placement/placement_plan.h"

/* The sizes in an LMDB file: a page, a page's header, and an item's header and pointer. */
#define PAGE_BYTES 4096u
#define PAGE_HEAD_BYTES 16u
#define ITEM_HEAD_BYTES 10u
/* Each transfer that has run out of space raises the next estimate by 1/OVERRUN_SHARE. */
#define OVERRUN_SHARE 4u

static const char *address_of(const struct node *node, raft_id id)
{
    const struct member *member = node_member(node, id);
    return member != NULL ? member->address : "unknown";
}

struct node_receiving *node_receive_find(struct node *node, raft_group group)
{
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX; i++) {
        struct node_receiving *receiving = &node->snapshots.receivings[i];
        if (receiving->state != RECEIVING_FREE && receiving->group == group) return receiving;
    }
    return NULL;
}

static struct node_receiving *find_free(struct node *node)
{
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX; i++) {
        if (node->snapshots.receivings[i].state == RECEIVING_FREE)
            return &node->snapshots.receivings[i];
    }
    return NULL;
}

static void reply(struct node *node, raft_id peer, const struct snapshot_ack *ack)
{
    node->metrics.frames_sent_count++;
    /* If the connection breaks and the reply is lost, the sender offers the snapshot again. */
    (void)node->io.send(node->io.context, peer, PEER_CLASS_BULK, snapshot_ack_encode(ack));
}

static void receiving_check(const struct node_receiving *receiving)
{
    TL_ASSERT(receiving->state != RECEIVING_FREE);
    TL_ASSERT(receiving->chunks_first < SNAPSHOT_QUEUE_CHUNKS);
    TL_ASSERT(receiving->chunks_count <= SNAPSHOT_QUEUE_CHUNKS);
    /* (1) A chunk is stored only after it has arrived. */
    TL_ASSERT(receiving->stored <= receiving->arrived);
    /* (1) No more chunks arrive than the snapshot has. */
    TL_ASSERT(receiving->arrived <= receiving->info.chunks_count);
    /* (1) Only chunks that have arrived can be queued. */
    TL_ASSERT(receiving->chunks_count <= receiving->arrived);
    if (!receiving->job.is_in_flight) return;
    TL_ASSERT(receiving->stage == NULL); /* (2) the running job owns the incomplete new table */
    TL_ASSERT(receiving->table == NULL); /* (2) the running job owns the finished new table */
}

void node_receive_reply(struct node *node, const struct node_receiving *receiving,
                        enum snapshot_reply what, uint32_t next)
{
    TL_ASSERT(receiving->state != RECEIVING_FREE);
    if (receiving->peer == node->self) return;
    const struct snapshot_ack ack = {
        .group = receiving->group, .reply = what, .next = next, .id = receiving->info.id};
    reply(node, receiving->peer, &ack);
}

/* ---- the queue of chunks ---- */

static void chunks_clear(struct node_receiving *receiving)
{
    while (receiving->chunks_count > 0) {
        buf_release(TL_TAKE(&receiving->chunks[receiving->chunks_first]));
        receiving->chunks_first = (receiving->chunks_first + 1) % SNAPSHOT_QUEUE_CHUNKS;
        receiving->chunks_count--;
    }
}

static void push(struct node_receiving *receiving, struct bytes chunk)
{
    TL_ASSERT(receiving->chunks_count < SNAPSHOT_QUEUE_CHUNKS);
    uint32_t at = (receiving->chunks_first + receiving->chunks_count) % SNAPSHOT_QUEUE_CHUNKS;
    receiving->chunks[at] = buf_copy(chunk);
    receiving->chunks_count++;
    receiving->arrived++;
    receiving_check(receiving);
}

/* Passes the next queued chunk to the snapshot thread to be written, unless that thread is still
 * busy with this snapshot. */
static void work(struct node *node, struct node_receiving *receiving)
{
    struct node_snapshot_job *job = &receiving->job;
    if (job->is_in_flight || receiving->state != RECEIVING_STAGING ||
        receiving->chunks_count == 0) {
        return;
    }
    TL_ASSERT(job->chunk == NULL);
    job->chunk = TL_TAKE(&receiving->chunks[receiving->chunks_first]);
    receiving->chunks_first = (receiving->chunks_first + 1) % SNAPSHOT_QUEUE_CHUNKS;
    receiving->chunks_count--;
    bool is_first = receiving->stage == NULL;
    job->stage = TL_TAKE(&receiving->stage);
    node_snapshot_give(node, job, is_first ? SNAPSHOT_JOB_STAGE : SNAPSHOT_JOB_WRITE);
}

/* ---- end of a snapshot transfer ---- */

void node_receive_end(struct node *node, struct node_receiving *receiving, const char *reason)
{
    receiving_check(receiving);
    chunks_clear(receiving);
    bool was_dropping = receiving->state == RECEIVING_DROPPING;
    receiving->state = RECEIVING_DROPPING;

    if (receiving->peer == node->self && !was_dropping) {
        node_copy_end(node, reason);
    } else if (reason != NULL) {
        node->metrics.snapshots_failed_count++;
        node_log(node, LOG_LEVEL_WARN, "snapshot_receive_end",
                 "group=%u from=%s index=%llu outcome=dropped reason=\"%s\" chunks=%u of=%u",
                 receiving->group, address_of(node, receiving->peer),
                 (unsigned long long)receiving->info.state.index, reason, receiving->stored,
                 receiving->info.chunks_count);
    }

    /* A running job owns the new table (2). node_receive_done() calls this function again. */
    struct node_snapshot_job *job = &receiving->job;
    if (job->is_in_flight) return;
    if (receiving->stage == NULL && receiving->table == NULL) {
        receiving->state = RECEIVING_FREE;
        return;
    }
    job->stage = TL_TAKE(&receiving->stage);
    job->table = TL_TAKE(&receiving->table);
    node_snapshot_give(node, job, SNAPSHOT_JOB_ABORT);
}

/* ---- free space ---- */

uint64_t node_receive_reserve_bytes(const struct node_group *group)
{
    bool is_needed = group->id == 0 || node_group_votes(group);
    return is_needed ? node_last_reserve_bytes(group->node) : group->node->options.free_bytes_min;
}

/* Returns the size of a table whose items all have this size. A leaf takes whole items. An item
 * that exceeds half a leaf gets whole pages of its own, so it needs up to twice its size. */
static uint64_t uniform_table_bytes(uint64_t items_count, uint64_t item_bytes)
{
    uint64_t per_leaf = (PAGE_BYTES - PAGE_HEAD_BYTES) / (item_bytes + ITEM_HEAD_BYTES);
    if (per_leaf >= 2) return (items_count / per_leaf + 1) * PAGE_BYTES;
    return items_count * ((item_bytes + PAGE_HEAD_BYTES) / PAGE_BYTES + 1) * PAGE_BYTES;
}

/* Estimates the size of the table that will be built from the snapshot. Only the average size of
 * its items is known, so the estimate may be too low; stored() then ends the transfer. */
static uint64_t estimate_table_bytes(const struct node_group *group,
                                     const struct snapshot_info *info)
{
    uint64_t item_bytes = info->bytes / TL_MAX(info->items_count, 1u);
    uint64_t bytes = uniform_table_bytes(info->items_count, item_bytes);
    /* A damaged table has about the same items, so its size corrects a misleading average. */
    uint64_t own_bytes = table_data_bytes(group->storage.table);
    if (node_group_is_damaged(group) && own_bytes >= info->bytes) bytes = TL_MIN(bytes, own_bytes);
    uint64_t raised = bytes + bytes / OVERRUN_SHARE * group->snapshot.overruns_count;
    /* After this many overruns, even the usual maximum has been too low. */
    bool is_unusual = group->snapshot.overruns_count > OVERRUN_SHARE;
    uint64_t factor = is_unusual ? SNAPSHOT_EXPANSION_MAX : SNAPSHOT_SPACE_FACTOR;
    return TL_MAX(bytes, TL_MIN(raised, factor * info->bytes));
}

/* ---- completed jobs ---- */

static void stored(struct node *node, struct node_receiving *receiving)
{
    TL_ASSERT(receiving->state == RECEIVING_STAGING);
    TL_ASSERT(receiving->stage != NULL);
    receiving->stored = snapshot_stage_next(receiving->stage);
    receiving->heard_ns = node->now_ns; /* the sender may have been waiting for this disk */
    struct node_group *group = node_find_group(node, receiving->group);
    if (node_free_bytes(node) < node_receive_reserve_bytes(group)) {
        group->snapshot.overruns_count++;
        group->snapshot.offered_bytes = estimate_table_bytes(group, &receiving->info);
        node_receive_reply(node, receiving, SNAPSHOT_REPLY_BROKEN, 0);
        node_receive_end(node, receiving, "not enough free space");
        return;
    }

    /* A transfer that fails repeatedly at the same point makes no progress. */
    if (receiving->stored > group->snapshot.stored_max) {
        group->snapshot.stored_max = receiving->stored;
        node_note_copying(node);
    }

    node_receive_reply(node, receiving, SNAPSHOT_REPLY_NEXT, receiving->stored);
    if (receiving->stored < receiving->info.chunks_count) {
        work(node, receiving);
        return;
    }

    receiving->state = RECEIVING_FINISHING;
    receiving->job.stage = TL_TAKE(&receiving->stage);
    node_snapshot_give(node, &receiving->job, SNAPSHOT_JOB_FINISH);
}

static void failed(struct node *node, struct node_receiving *receiving, enum tl_err err,
                   const struct tl_fault *fault)
{
    TL_ASSERT(err != TL_OK);
    if (receiving->state == RECEIVING_COPYING && err == TL_ERR_CORRUPT) {
        node_group_fail(node_find_group(node, receiving->group), err, fault);
    }
    if (receiving->state == RECEIVING_FINISHING && err == TL_ERR_NO_SPACE)
        node_find_group(node, receiving->group)->snapshot.overruns_count++;
    node_receive_reply(node, receiving, SNAPSHOT_REPLY_BROKEN, 0);
    node_receive_end(node, receiving, node_snapshot_reason(err, fault));
}

void node_receive_done(struct node *node, struct node_receiving *receiving, enum tl_err err,
                       const struct tl_fault *fault)
{
    struct node_snapshot_job *job = &receiving->job;
    buf_release(TL_TAKE(&job->chunk));
    snapshot_destroy(TL_TAKE(&job->snapshot)); /* left by a copy whose next slice did not run */
    receiving->stage = TL_TAKE(&job->stage);
    receiving->table = TL_TAKE(&job->table);
    receiving_check(receiving);
    if (receiving->state == RECEIVING_DROPPING) {
        /* The snapshot transfer was aborted. If its files cannot be deleted now, the next startup
         * deletes them. */
        node_receive_end(node, receiving, NULL);
    } else if (err != TL_OK) {
        failed(node, receiving, err, fault);
    } else if (job->kind == SNAPSHOT_JOB_FINISH || job->kind == SNAPSHOT_JOB_COPY) {
        if (job->kind == SNAPSHOT_JOB_COPY) receiving->info = receiving->copied;
        receiving->heard_ns = node->now_ns;
        receiving->state = RECEIVING_READY;
    } else {
        stored(node, receiving);
    }
}

/* ---- frames from the sender ---- */

/* Returns true if there is enough disk space to receive the snapshot. A sender that is refused
 * tries again later. */
static bool has_space(struct node_group *group, raft_id peer, const struct snapshot_info *info)
{
    struct node *node = group->node;
    group->snapshot.offered_bytes = estimate_table_bytes(group, info);
    uint64_t needed_bytes = group->snapshot.offered_bytes + node_receive_reserve_bytes(group);
    uint64_t free_bytes = node_free_bytes(node);
    if (free_bytes >= needed_bytes) return true;

    node_backups_yield_space(node, needed_bytes - free_bytes);
    if (node->now_ns >= node->snapshots.refused_ns) {
        node->snapshots.refused_ns = node->now_ns + SNAPSHOT_REFUSED_NS;
        node_log(node, LOG_LEVEL_WARN, "snapshot_refused",
                 "group=%u from=%s bytes=%llu missing_bytes=%llu reason=\"not enough free space\"",
                 info->group, address_of(node, peer), (unsigned long long)info->bytes,
                 (unsigned long long)(needed_bytes - free_bytes));
    }
    return false;
}

bool node_receive_is_wanted(const struct node_group *group, raft_index index)
{
    /* A damaged LMDB table can be replaced by any snapshot, even an old one, as long as the local
     * log still has all entries after the snapshot's index. */
    if (node_group_is_damaged(group)) return index >= node_group_table_index_min(group);
    return raft_snapshot_is_wanted(group->raft, index);
}

struct node_receiving *node_receive_take(const struct node_group *group, raft_id peer)
{
    struct node *node = group->node;
    struct node_receiving *receiving = find_free(node);
    if (receiving == NULL) return NULL;
    TL_ASSERT(receiving->chunks_count == 0);
    TL_ASSERT(receiving->stage == NULL);
    TL_ASSERT(receiving->table == NULL);
    TL_ASSERT(!receiving->job.is_in_flight);
    receiving->group = group->id;
    receiving->peer = peer;
    receiving->chunks_first = 0;
    receiving->arrived = receiving->stored = 0;
    receiving->began_ns = receiving->heard_ns = node->now_ns;
    return receiving;
}

static enum tl_err begin(struct node_group *group, raft_id peer, const struct snapshot_info *info,
                         struct bytes chunk)
{
    struct node *node = group->node;
    struct snapshot_ack ack = {.group = group->id, .reply = SNAPSHOT_REPLY_BUSY, .id = info->id};
    if (!node_receive_is_wanted(group, info->state.index)) ack.reply = SNAPSHOT_REPLY_STALE;
    bool is_free = find_free(node) != NULL && !node->is_stopping;
    if (ack.reply == SNAPSHOT_REPLY_STALE || !is_free || !has_space(group, peer, info)) {
        reply(node, peer, &ack);
        return TL_OK;
    }

    /* The data directory must record the snapshot's format before any of its data is stored. */
    if (!node_require_formats(node, (uint32_t)info->state.formats)) return TL_OK;

    struct node_receiving *receiving = node_receive_take(group, peer);
    receiving->state = RECEIVING_STAGING;
    receiving->info = *info;
    node_snapshot_prepare_table(group, &receiving->job);
    receiving->job.free_bytes_min = node_receive_reserve_bytes(group);
    node_log(node, LOG_LEVEL_INFO, "snapshot_receive_begin",
             "group=%u from=%s index=%llu rows=%llu bytes=%llu chunks=%u", group->id,
             address_of(node, peer), (unsigned long long)info->state.index,
             (unsigned long long)info->state.rows_count, (unsigned long long)info->bytes,
             info->chunks_count);

    push(receiving, chunk);
    work(node, receiving);
    return TL_OK;
}

/* Resumes the transfer of a snapshot that is offered again, after a lost connection or by another
 * sender. */
static void resume(struct node *node, struct node_receiving *receiving, raft_id peer)
{
    receiving_check(receiving);
    TL_ASSERT(receiving->state != RECEIVING_DROPPING);
    receiving->peer = peer;
    receiving->heard_ns = node->now_ns;
    node->metrics.snapshot_resumes_count++;
    node_log(node, LOG_LEVEL_INFO, "snapshot_receive_resume", "group=%u from=%s chunk=%u of=%u",
             receiving->group, address_of(node, peer), receiving->arrived,
             receiving->info.chunks_count);
    node_receive_reply(node, receiving, SNAPSHOT_REPLY_NEXT, receiving->arrived);
}

bool node_receive_is_waiting(const struct node *node, const struct node_receiving *receiving)
{
    bool is_held_back = receiving->state == RECEIVING_READY &&
                        node_find_group(node, receiving->group)->snapshot.installing != receiving;
    return receiving->state == RECEIVING_STAGING || is_held_back;
}

/* Returns true if both snapshots have the same chunks. Equal ids are not enough, because tables
 * with the same rows may keep different numbers of past watch events. */
static bool is_same_snapshot(const struct snapshot_info *one, const struct snapshot_info *other)
{
    return hash_equal(one->id, other->id) && one->items_count == other->items_count &&
           one->bytes == other->bytes;
}

static enum tl_err on_offer(struct node *node, raft_id peer, struct bytes chunk)
{
    struct snapshot_info info;
    enum tl_err err = snapshot_info_decode(chunk, &info);
    if (err != TL_OK) return TL_ERR_INVALID;
    struct node_group *group = node_find_group(node, info.group);
    struct snapshot_ack busy = {.group = info.group, .reply = SNAPSHOT_REPLY_BUSY, .id = info.id};
    struct raft_conf conf;
    if (conf_payload_decode(bytes_make(info.conf, info.conf_bytes), &conf) != TL_OK) {
        return TL_ERR_INVALID;
    }

    struct node_receiving *receiving = node_receive_find(node, info.group);
    /* A replica is not destroyed while it receives a snapshot. */
    if (receiving != NULL) TL_ASSERT(group != NULL);
    if (receiving != NULL && receiving->state == RECEIVING_COPYING &&
        node_receive_is_wanted(group, info.state.index)) {
        atomic_store(&receiving->job.is_canceled, true);
        node_receive_end(node, receiving, "a snapshot is about to replace the table");
    }

    if (group == NULL || group->replica.is_muted || group == node->snapshots.rebuilding ||
        group == node->recheck.group || (receiving != NULL && receiving->peer == node->self)) {
        reply(node, peer, &busy); /* the table is being created, deleted, rewritten or checked */
    } else if (receiving == NULL) {
        return begin(group, peer, &info, chunk);
    } else if (is_same_snapshot(&receiving->info, &info) &&
               receiving->state != RECEIVING_DROPPING) {
        resume(node, receiving, peer);
    } else {
        bool is_quiet = !receiving->job.is_in_flight &&
                        node->now_ns > receiving->heard_ns + SNAPSHOT_REPLACE_NS;
        if (node_receive_is_waiting(node, receiving) && (peer == receiving->peer || is_quiet)) {
            node_receive_end(node, receiving, "a different snapshot was offered");
        }
        reply(node, peer, &busy);
    }
    return TL_OK;
}

enum tl_err node_receive_on_chunk(struct node *node, raft_id peer, struct bytes payload)
{
    struct snapshot_chunk chunk;
    enum tl_err err = snapshot_chunk_decode(payload, &chunk);
    if (err != TL_OK) return TL_ERR_INVALID;
    node->metrics.snapshot_bytes_received_count += payload.count;
    if (chunk.number == 0) return on_offer(node, peer, payload);

    struct node_receiving *receiving = node_receive_find(node, chunk.group);
    if (receiving == NULL || receiving->peer == node->self ||
        !hash_equal(receiving->info.id, chunk.id) || receiving->state == RECEIVING_DROPPING) {
        /* The chunk belongs to an aborted snapshot transfer, or to one from before a restart, so
         * the reply asks the sender to restart at chunk 0. */
        const struct snapshot_ack unknown = {
            .group = chunk.group, .reply = SNAPSHOT_REPLY_NEXT, .next = 0, .id = chunk.id};
        reply(node, peer, &unknown);
        return TL_OK;
    }

    if (receiving->state != RECEIVING_STAGING || chunk.number != receiving->arrived) {
        /* Ignore a duplicate or out-of-order chunk; after a gap, the sender offers the snapshot
         * again. */
        return TL_OK;
    }
    if (chunk.number >= receiving->info.chunks_count ||
        receiving->chunks_count == SNAPSHOT_QUEUE_CHUNKS) {
        /* The sender has sent more chunks than the snapshot has, or too many unacknowledged
         * chunks. */
        return TL_ERR_INVALID;
    }

    receiving->heard_ns = node->now_ns;
    TL_ASSERT(receiving->group == chunk.group);
    push(receiving, payload);
    work(node, receiving);
    return TL_OK;
}

/* ---- periodic work in the event loop ---- */

uint64_t node_receive_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX; i++) {
        const struct node_receiving *receiving = &node->snapshots.receivings[i];
        if (!node_receive_is_waiting(node, receiving)) continue;
        deadline_ns = TL_MIN(deadline_ns, receiving->heard_ns + JOB_STALLED_NS + 1);
    }
    return deadline_ns;
}

void node_receive_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX; i++) {
        struct node_receiving *receiving = &node->snapshots.receivings[i];
        chunks_clear(receiving);
        snapshot_stage_abort(TL_TAKE(&receiving->stage));
        table_close(TL_TAKE(&receiving->table));
        node_snapshot_job_clear(&receiving->job);
    }
}
