/* job.c - the jobs of the snapshot thread, which accesses the job and no other state of the node.
 * Jobs that read a chunk run on the background thread instead, and optional rebuilds on the
 * flusher.
 *
 * Reading a whole table may take hours, so cuts and copies run in slices, between which the thread
 * serves the other jobs. Only a rebuild keeps the thread, because writes wait for it. */

#include "snapshot.h"

#include <stdatomic.h>

#include "trilith/base/crash_point.h"
#include "trilith/store/log_rebuild.h"

/* A slice ends after the chunk with which it reaches either limit. */
#define SLICE_NS 20000000ull
#define SLICE_CHUNKS 16u

/* Asserts that the job has the inputs that its kind needs. The snapshot thread takes them over, and
 * returns its results in the same fields. */
static void job_check(const struct node_snapshot_job *job)
{
    switch (job->kind) {
    case SNAPSHOT_JOB_CUT:
    case SNAPSHOT_JOB_COPY:
    case SNAPSHOT_JOB_REBUILD:
        TL_ASSERT(job->reader != NULL);
        TL_ASSERT(job->snapshot == NULL);
        break;
    case SNAPSHOT_JOB_CHECK:
        TL_ASSERT((job->reader == NULL) != (job->log_reader == NULL));
        break;
    case SNAPSHOT_JOB_READ:
        TL_ASSERT(job->chunk == NULL);
        TL_ASSERT(job->snapshot != NULL);
        break;
    case SNAPSHOT_JOB_SPOOL:
    case SNAPSHOT_JOB_RELEASE:
        TL_ASSERT(job->snapshot != NULL);
        break;
    case SNAPSHOT_JOB_STAGE:
        TL_ASSERT(job->chunk != NULL);
        TL_ASSERT(job->stage == NULL);
        break;
    case SNAPSHOT_JOB_WRITE:
        TL_ASSERT(job->chunk != NULL);
        TL_ASSERT(job->stage != NULL);
        break;
    case SNAPSHOT_JOB_FINISH:
        TL_ASSERT(job->stage != NULL);
        TL_ASSERT(job->table == NULL);
        break;
    case SNAPSHOT_JOB_ABORT:
        TL_ASSERT(job->stage != NULL || job->table != NULL);
        break;
    case SNAPSHOT_JOB_OPEN:
        TL_ASSERT(job->table == NULL);
        break;
    }
}

void node_snapshot_give(struct node *node, struct node_snapshot_job *job,
                        enum snapshot_job_kind kind)
{
    TL_ASSERT(!job->is_in_flight);
    job->kind = kind;
    job_check(job);
    job->is_in_flight = true;
    job->io = &node->io;
    job->began_ns = node->now_ns;
    job->stop_reason = NULL;
    job->lacks_space = false;
    job->is_unfinished = false;
    atomic_store(&job->is_canceled, false);
    node->io.snapshot(node->io.context, job);
}

bool node_snapshot_continue(struct node *node, struct node_snapshot_job *job, enum tl_err err)
{
    TL_ASSERT(job->is_in_flight);
    job->is_in_flight = false;
    if (node->is_failed) return true; /* the job's resources are freed when the node is closed */

    if (job->lacks_space && job->kind != SNAPSHOT_JOB_REBUILD)
        node_long_job_abort(node, &job->whole, TL_ERR_NO_SPACE, job->stop_reason);
    if (err != TL_OK) return false;

    /* A chunk for a peer counts only when the peer has stored it. */
    if (job->kind != SNAPSHOT_JOB_READ || job->is_for_client) job->whole.progress_ns = node->now_ns;
    if (job->snapshot != NULL && !snapshot_is_paused(job->snapshot))
        job->whole.has_spool = snapshot_is_spooled(job->snapshot);
    if (!job->is_unfinished) return false;

    job->is_in_flight = true;
    if (job->is_for_client) {
        node_backup_continue(node, TL_CONTAINER_OF(job, struct node_backup, job));
        return true;
    }
    if (job->kind == SNAPSHOT_JOB_CUT)
        node_send_record_slice(node, TL_CONTAINER_OF(job, struct node_sending, job));
    node->io.snapshot(node->io.context, job);
    return true;
}

void node_snapshot_job_clear(struct node_snapshot_job *job)
{
    table_check_end(TL_TAKE(&job->check));
    file_check_end(TL_TAKE(&job->file_check));
    log_reader_destroy(TL_TAKE(&job->log_reader));
    table_reader_destroy(TL_TAKE(&job->reader));
    snapshot_destroy(TL_TAKE(&job->snapshot));
    snapshot_stage_abort(TL_TAKE(&job->stage));
    table_close(TL_TAKE(&job->table));
    buf_release(TL_TAKE(&job->chunk));
}

const char *node_snapshot_reason(enum tl_err err, const struct tl_fault *fault)
{
    bool has_reason = fault != NULL && fault->reason[0] != '\0';
    return has_reason ? fault->reason : tl_err_text(err);
}

bool node_snapshot_is_shortage(enum tl_err err)
{
    return err == TL_ERR_FULL || err == TL_ERR_NO_MEMORY;
}

/* Returns the size of the temporary file that the job is writing, or 0. */
static uint64_t spooling_bytes(const struct node *node, const struct node_snapshot_job *job)
{
    bool is_cutting = job->kind == SNAPSHOT_JOB_CUT || job->kind == SNAPSHOT_JOB_SPOOL;
    if (!job->is_in_flight || !is_cutting || !job->is_spooled) return 0;
    return table_data_bytes(node_find_group(node, job->group)->storage.table);
}

/* Returns the most space that an incoming snapshot or a defrag is expected to take from now on. */
static uint64_t incoming_bytes(const struct node *node, const struct node_receiving *receiving)
{
    if (receiving->state != RECEIVING_COPYING && receiving->state != RECEIVING_STAGING) return 0;
    const struct node_group *group = node_find_group(node, receiving->group);
    if (receiving->state == RECEIVING_COPYING)
        return table_data_bytes(group->storage.table) * (receiving->job.is_spooled ? 2 : 1);
    uint32_t chunks_count = receiving->info.chunks_count;
    return group->snapshot.offered_bytes / chunks_count * (chunks_count - receiving->stored);
}

bool node_snapshot_has_spool_space(const struct node_group *group)
{
    const struct node *node = group->node;
    uint64_t needed = table_data_bytes(group->storage.table) + 2 * node->options.free_bytes_min;
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++)
        needed += spooling_bytes(node, &node->snapshots.sendings[i].job);
    for (uint32_t i = 0; i < node->snapshots.backups_count; i++)
        needed += spooling_bytes(node, &node->snapshots.backups[i].job);
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX; i++)
        needed += incoming_bytes(node, &node->snapshots.receivings[i]);
    return node_free_bytes(node) > needed;
}

bool node_snapshot_prepare_cut(const struct node_group *group, struct node_snapshot_job *job)
{
    const struct node *node = group->node;
    if (table_reader_create(group->storage.table, &job->reader) != TL_OK) return false;
    job->group = group->id;
    job->data_dir = node->store.data_dir;
    job->free_bytes_min = 2 * node->options.free_bytes_min;
    job->chunk_limit = node->options.snapshot_chunk_bytes;
    text_format(job->dir, sizeof job->dir, "%s", data_dir_path(node->store.data_dir));
    return true;
}

void node_snapshot_prepare_table(const struct node_group *group, struct node_snapshot_job *job)
{
    const struct node *node = group->node;
    job->group = group->id;
    job->map_bytes = node->options.table_map_bytes;
    job->map_headroom_bytes = node->options.map_headroom_bytes;
    job->data_dir = node->store.data_dir;
    job->table_name =
        (struct data_dir_table){.group = group->id, .number = group->storage.table_number + 1};
}

static bool cut_is_stopped(void *context)
{
    struct node_snapshot_job *job = context;
    bool is_writing =
        job->is_spooled || job->kind == SNAPSHOT_JOB_COPY || job->kind == SNAPSHOT_JOB_REBUILD;
    if (atomic_load(&job->is_canceled)) {
        job->stop_reason = "the job was canceled";
    } else if (is_writing && data_dir_free_bytes(job->data_dir) < job->free_bytes_min) {
        job->stop_reason = "too little space is left";
        job->lacks_space = true;
    }
    return job->stop_reason != NULL;
}

/* Counts a chunk, and returns whether it is the last of the slice. */
static bool count_chunk(void *context)
{
    struct node_snapshot_job *job = context;
    uint64_t now_ns = job->io->now_ns(job->io->context);
    job->slice_ns = now_ns - TL_MIN(now_ns, job->slice_began_ns);
    return ++job->slice_chunks_count >= SLICE_CHUNKS || job->slice_ns >= SLICE_NS;
}

static void begin_slice(struct node_snapshot_job *job)
{
    job->slice_began_ns = job->io->now_ns(job->io->context);
    job->slice_chunks_count = 0;
}

/* Executes the next slice of a cut or a spool. */
static enum tl_err cut(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    begin_slice(job);
    const struct snapshot_cut_options options = {
        .dir = job->dir,
        .group = job->group,
        .chunk_limit = job->chunk_limit,
        .is_spooled = job->is_spooled,
        .omits_history = job->is_for_client,
        .is_begun = job->is_begun,
        .should_pause = count_chunk,
        .is_stopped = cut_is_stopped,
        .context = job,
    };

    enum tl_err err;
    if (job->is_unfinished) {
        err = snapshot_resume(job->snapshot, &options, out_fault);
    } else if (job->kind == SNAPSHOT_JOB_SPOOL) {
        err = snapshot_spool(job->snapshot, &options, out_fault);
    } else {
        err = snapshot_cut(&options, TL_TAKE(&job->reader), &job->snapshot, out_fault);
    }

    if (err != TL_OK) snapshot_destroy(TL_TAKE(&job->snapshot));
    job->is_unfinished = err == TL_OK && snapshot_is_paused(job->snapshot);
    if (job->stop_reason != NULL) {
        tl_fault_set(out_fault, job->dir, job->group, 0, "%s", job->stop_reason);
    }
    return err;
}

/* Reads a chunk of the job's snapshot. A chunk for a peer also gets its frame header and checksum
 * now, because hashing it later would delay the event loop. */
static enum tl_err read_chunk(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    if (job->is_for_client) {
        return snapshot_read(job->snapshot, job->number, 0, &job->chunk, out_fault);
    }
    enum tl_err err =
        snapshot_read(job->snapshot, job->number, FRAME_HEADER_BYTES, &job->chunk, out_fault);
    if (err == TL_OK) frame_seal(job->chunk, FRAME_SNAPSHOT_CHUNK);
    return err;
}

static enum tl_err stage(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    enum tl_err err = data_dir_table_make_new(job->data_dir, job->table_name, job->dir,
                                              sizeof job->dir, out_fault);
    if (err != TL_OK) return err;
    const struct snapshot_stage_options options = {
        .dir = job->dir,
        .group = job->group,
        .map_bytes = job->map_bytes + job->map_headroom_bytes,
        .free_bytes_min = job->free_bytes_min,
    };
    return snapshot_stage_create(&options, buf_bytes(job->chunk), &job->stage, out_fault);
}

static enum tl_err open_table(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    TL_ASSERT(job->table == NULL); /* an open table would be leaked */
    const struct table_options options = {
        .dir = job->dir,
        .group = job->group,
        .map_bytes = job->map_bytes,
        .map_headroom_bytes = job->map_headroom_bytes,
        .readers_max = NODE_TABLE_READERS_MAX,
    };
    return table_open(&options, &job->table, out_fault);
}

static enum tl_err open_new(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    enum tl_err err = data_dir_table_make_new(job->data_dir, job->table_name, job->dir,
                                              sizeof job->dir, out_fault);
    if (err != TL_OK) return err;
    CRASH_POINT("create-begun");
    err = open_table(job, out_fault);
    CRASH_POINT("create-opened");
    return err;
}

/* Opens the table that the job has built with the result `err`. A table that is incomplete or
 * cannot be opened is deleted, to free disk space for the next attempt. */
static enum tl_err open_built(struct node_snapshot_job *job, enum tl_err err,
                              struct tl_fault *out_fault)
{
    if (err == TL_OK) err = open_table(job, out_fault);
    if (err != TL_OK) {
        enum tl_err delete_err = table_delete(job->dir, NULL);
        (void)delete_err; /* the next startup deletes any remaining files of the table */
    }
    return err;
}

static enum tl_err finish(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    enum tl_err err = snapshot_stage_finish(TL_TAKE(&job->stage), out_fault);
    return err == TL_OK ? open_built(job, err, out_fault) : err;
}

static enum tl_err rebuild(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    const struct table_rebuild_options options = {
        .dir = job->dir,
        .map_bytes = job->map_bytes + job->map_headroom_bytes,
        .free_bytes_min = job->free_bytes_min,
        .is_stopped = cut_is_stopped,
        .context = job,
    };
    enum tl_err err = data_dir_table_make_new(job->data_dir, job->table_name, job->dir,
                                              sizeof job->dir, out_fault);
    if (err != TL_OK) return err;

    err = table_rebuild(job->reader, job->memtable, &options, out_fault);
    if (job->stop_reason != NULL)
        tl_fault_set(out_fault, job->dir, job->group, 0, "%s", job->stop_reason);
    err = open_built(job, err, out_fault);
    if (err == TL_OK) CRASH_POINT("rebuild-before-switch");
    return err;
}

static enum tl_err abandon(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    snapshot_stage_abort(TL_TAKE(&job->stage));
    if (job->table == NULL) return TL_OK;
    table_close(TL_TAKE(&job->table));
    return table_delete(job->dir, out_fault);
}

static enum tl_err copy_chunk(struct node_snapshot_job *job, uint32_t number,
                              struct tl_fault *out_fault)
{
    if (cut_is_stopped(job)) {
        tl_fault_set(out_fault, job->dir, job->group, 0, "%s", job->stop_reason);
        return TL_ERR_CANCELED;
    }
    enum tl_err err = snapshot_read(job->snapshot, number, 0, &job->chunk, out_fault);
    if (err != TL_OK) return err;
    err = number == 0 ? stage(job, out_fault)
                      : snapshot_stage_write(job->stage, buf_bytes(job->chunk), out_fault);
    buf_release(TL_TAKE(&job->chunk));
    return err;
}

/* Copies the next slice of a table into a new, compact table. After an error, job->stage may hold
 * an incomplete copy, which the caller must abort. */
static enum tl_err copy(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    enum tl_err err = TL_OK;
    if (job->snapshot == NULL || snapshot_is_paused(job->snapshot)) {
        err = cut(job, out_fault);
        if (err != TL_OK || job->is_unfinished) return err;
        *job->info = *snapshot_get_info(job->snapshot);
        job->number = 0;
    }

    begin_slice(job);
    do {
        err = copy_chunk(job, job->number++, out_fault);
        job->is_unfinished = err == TL_OK && job->number < job->info->chunks_count;
    } while (job->is_unfinished && !count_chunk(job));
    if (job->is_unfinished) return TL_OK;

    /* The last step reports no progress and grows with the table, so only space limits it. */
    atomic_store(&job->is_running, false);
    snapshot_destroy(TL_TAKE(&job->snapshot));
    return err == TL_OK ? finish(job, out_fault) : err;
}

/* Checks the structure of the log's file in one step, because the file grows with every commit
 * while the transaction is open. */
static enum tl_err walk_log(struct node_snapshot_job *job, bool *out_is_done,
                            struct tl_fault *out_fault)
{
    enum tl_err err = log_reader_pin(job->log_reader, out_fault);
    while (err == TL_OK && !*out_is_done) {
        err = file_check_walk(job->file_check, UINT32_MAX, UINT64_MAX, out_is_done, out_fault);
    }
    if (err != TL_OK) return err;
    /* A cached page may replace the page on the disk only if the cached page is the intact one. */
    const struct lmdb_version *version = file_check_differing_version(job->file_check);
    if (version == NULL || log_version_is_intact(version)) return TL_OK;
    tl_fault_set(out_fault, job->dir, job->group, 0,
                 "the log differs from its copy in the page cache, which is damaged");
    return TL_ERR_CORRUPT;
}

/* Checks the next portion of a table. The check of the structure stays one portion ahead of LMDB's
 * cursor, so that LMDB does not crash on a malformed page, and each page is read only once. */
static enum tl_err walk_table(struct node_snapshot_job *job, bool *out_is_done,
                              struct tl_fault *out_fault)
{
    enum tl_err err = TL_OK;
    raft_index index;
    if (job->check == NULL) err = table_reader_begin(job->reader, &index, out_fault);
    if (err == TL_OK) {
        err = file_check_walk(job->file_check, TABLE_VERIFY_STEP, job->slice_bytes, out_is_done,
                              out_fault);
    }
    if (err != TL_OK) return err;
    bool are_items_done = false;
    err = job->check == NULL
              ? table_check_begin(job->reader, &job->check, out_fault)
              : table_check_step(job->check, job->slice_bytes, &are_items_done, out_fault);
    *out_is_done = *out_is_done && are_items_done;
    return err;
}

/* Takes the next step in the check of a table or of the log's file. The job is cleared when the
 * check has ended. */
static enum tl_err check_slice(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    enum tl_err err = TL_OK;
    if (job->file_check == NULL)
        err = file_check_begin(job->dir, job->group, &job->file_check, out_fault);
    bool is_table = job->reader != NULL;
    bool reads_disk = job->reads_disk || (is_table && table_needs_disk_check(job->reader));
    if (err == TL_OK && reads_disk && !file_check_compare(job->file_check, job->slice_bytes))
        return TL_OK;

    bool is_done = false;
    if (err == TL_OK) {
        err = is_table ? walk_table(job, &is_done, out_fault) : walk_log(job, &is_done, out_fault);
    }
    if (err == TL_OK && is_done) err = file_check_rewrite(job->file_check, &job->disk, out_fault);
    if (err == TL_OK && is_done && is_table && !job->disk.is_inconclusive)
        table_end_disk_check(job->reader);
    if (err != TL_OK || is_done) node_snapshot_job_clear(job);
    return err;
}

enum node_thread node_snapshot_job_thread(const struct node_snapshot_job *job)
{
    return job->kind == SNAPSHOT_JOB_READ ? NODE_THREAD_BACKGROUND : NODE_THREAD_SNAPSHOTS;
}

static enum tl_err run(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    switch (job->kind) {
    case SNAPSHOT_JOB_CUT:
    case SNAPSHOT_JOB_SPOOL:
        return cut(job, out_fault);
    case SNAPSHOT_JOB_READ:
        return read_chunk(job, out_fault);
    case SNAPSHOT_JOB_RELEASE:
        snapshot_destroy(TL_TAKE(&job->snapshot));
        return TL_OK;
    case SNAPSHOT_JOB_STAGE:
        return stage(job, out_fault);
    case SNAPSHOT_JOB_WRITE:
        return snapshot_stage_write(job->stage, buf_bytes(job->chunk), out_fault);
    case SNAPSHOT_JOB_FINISH:
        return finish(job, out_fault);
    case SNAPSHOT_JOB_ABORT:
        return abandon(job, out_fault);
    case SNAPSHOT_JOB_OPEN:
        return open_new(job, out_fault);
    case SNAPSHOT_JOB_COPY:
        return copy(job, out_fault);
    case SNAPSHOT_JOB_REBUILD:
        return rebuild(job, out_fault);
    case SNAPSHOT_JOB_CHECK:
        return check_slice(job, out_fault);
    }
    TL_ASSERT(false);
    return TL_ERR_INVALID;
}

enum tl_err node_snapshot_job_run(struct node_snapshot_job *job, struct tl_fault *out_fault)
{
    atomic_store(&job->is_running, true);
    enum tl_err err = run(job, out_fault);
    atomic_store(&job->is_running, false);
    return err;
}
