/* snapshot_stage.c - builds a durable table from chunks, while the old table is in use.
 *
 * A chunk is checked as a whole before any item of it is written, so a refused chunk changes
 * nothing. Each chunk is written as one batch. So a transfer resumes with chunk `next`.
 *
 * Invariants:
 * (1) `next` is between 1 and the number of chunks that chunk 0 has announced
 * (2) the chunks written are within the bytes and items that chunk 0 has announced
 * (3) `sums` covers exactly the items written
 */

#include "trilith/store/snapshot.h"

#include "table_builder.h"
#include "trilith/base/alloc.h"
#include "trilith/store/table_sums.h"
#include "trilith/base/crash_point.h"

struct snapshot_stage {
    struct snapshot_info info;
    struct table_builder *builder;
    struct table_sums sums;
    uint32_t next;        /* number of the next expected chunk */
    uint64_t bytes;       /* total size of the chunks written so far */
    uint64_t items_count; /* number of items written so far */
    uint64_t free_bytes_min;
    bool is_broken;
    char *dir;
};

static void stage_check(const struct snapshot_stage *stage)
{
    TL_ASSERT(stage->next >= 1);                              /* invariant 1 */
    TL_ASSERT(stage->next <= stage->info.chunks_count);       /* invariant 1 */
    TL_ASSERT(stage->items_count <= stage->info.items_count); /* invariant 2 */
    TL_ASSERT(stage->bytes <= stage->info.bytes);             /* invariant 2 */
    TL_ASSERT((stage->next == 1) == (stage->items_count == 0));
    TL_ASSERT(stage->items_count == stage->sums.items_count); /* invariant 3 */
}

static enum tl_err refuse(const struct snapshot_stage *stage, enum tl_err err, const char *reason,
                          struct tl_fault *fault)
{
    TL_ASSERT(err != TL_OK);
    tl_fault_set(fault, stage->dir, stage->info.group, stage->info.state.index, "%s", reason);
    return err;
}

static void stage_free(struct snapshot_stage *stage)
{
    table_builder_destroy(stage->builder);
    free(stage->dir);
    free(stage);
}

enum tl_err snapshot_stage_create(const struct snapshot_stage_options *options, struct bytes chunk,
                                  struct snapshot_stage **out_stage, struct tl_fault *out_fault)
{
    TL_ASSERT(options->dir != NULL);
    struct snapshot_stage *stage = xcalloc(1, sizeof *stage);
    stage->next = 1;
    stage->free_bytes_min = options->free_bytes_min;
    stage->dir = xstrdup(options->dir);

    enum tl_err err = snapshot_info_decode(chunk, &stage->info);
    if (err != TL_OK) {
        (void)refuse(stage, err, "not the first chunk of a snapshot", out_fault);
    } else if (stage->info.group != options->group) {
        err = refuse(stage, TL_ERR_FOREIGN, "a snapshot of another group", out_fault);
    } else {
        err = table_builder_create(options->dir, options->group, options->map_bytes,
                                   &stage->builder, out_fault);
    }
    if (err != TL_OK) {
        stage_free(stage);
        return err;
    }

    stage_check(stage);
    *out_stage = stage;
    CRASH_POINT("stage-begun");
    return TL_OK;
}

uint32_t snapshot_stage_next(const struct snapshot_stage *stage)
{
    return stage->next;
}

/* Checks that the chunk is the next chunk of the snapshot, and within the announced totals. */
static enum tl_err check_chunk(const struct snapshot_stage *stage,
                               const struct snapshot_chunk *chunk, struct tl_fault *fault)
{
    const struct snapshot_info *info = &stage->info;
    if (chunk->group != info->group || !hash_equal(chunk->id, info->id)) {
        return refuse(stage, TL_ERR_FOREIGN, "a chunk of another snapshot", fault);
    }
    if (chunk->number != stage->next || stage->next == info->chunks_count) {
        return refuse(stage, TL_ERR_OUT_OF_ORDER, "not the next chunk", fault);
    }
    uint64_t chunk_bytes = SNAPSHOT_CHUNK_HEADER_BYTES + chunk->payload.count;
    if (chunk->offset != stage->bytes || chunk->items_count == 0 ||
        chunk_bytes > info->bytes - stage->bytes ||
        chunk->items_count > info->items_count - stage->items_count) {
        return refuse(stage, TL_ERR_INVALID, "a chunk exceeds what chunk 0 has announced", fault);
    }
    return TL_OK;
}

/* Adds the chunk's items to *sums. */
static enum tl_err check_items(const struct snapshot_stage *stage,
                               const struct snapshot_chunk *chunk, struct table_sums *sums,
                               struct tl_fault *fault)
{
    struct reader reader = reader_make(chunk->payload);
    for (uint32_t i = 0; i < chunk->items_count; i++) {
        struct bytes env_key;
        struct bytes value;
        if (!snapshot_item_read(&reader, &env_key, &value)) {
            return refuse(stage, TL_ERR_INVALID, "a chunk's items are cut short", fault);
        }
        const char *reason = NULL;
        enum tl_err err = table_sums_add(sums, env_key, value, &reason);
        if (err != TL_OK) {
            err = err == TL_ERR_NEWER_FORMAT ? err : TL_ERR_INVALID;
            return refuse(stage, err, reason, fault);
        }
    }
    if (!reader_is_done(&reader)) {
        return refuse(stage, TL_ERR_INVALID, "a chunk has bytes after its last item", fault);
    }
    TL_ASSERT(sums->bytes > stage->sums.bytes); /* every item has a key */
    return TL_OK;
}

static enum tl_err put_items(struct snapshot_stage *stage, const struct snapshot_chunk *chunk,
                             struct tl_fault *fault)
{
    TL_ASSERT(chunk->items_count > 0); /* check_chunk() refuses an empty chunk */
    enum tl_err err = table_builder_begin(stage->builder, fault);
    struct reader reader = reader_make(chunk->payload);
    for (uint32_t i = 0; i < chunk->items_count && err == TL_OK; i++) {
        struct bytes env_key;
        struct bytes value;
        bool is_item = snapshot_item_read(&reader, &env_key, &value);
        TL_ASSERT(is_item); /* check_items() has validated the item */
        err = table_builder_put(stage->builder, env_key, value, fault);
    }
    return err == TL_OK ? table_builder_commit(stage->builder, fault) : err;
}

enum tl_err snapshot_stage_write(struct snapshot_stage *stage, struct bytes chunk,
                                 struct tl_fault *out_fault)
{
    TL_ASSERT(!stage->is_broken);
    stage_check(stage);
    struct snapshot_chunk decoded;
    enum tl_err err = snapshot_chunk_decode(chunk, &decoded);
    if (err != TL_OK) {
        return refuse(stage, err, "a chunk fails its checksum", out_fault);
    }

    /* The checks work on a copy of the sums, so that a refused chunk changes nothing. */
    struct table_sums sums = stage->sums;
    err = check_chunk(stage, &decoded, out_fault);
    if (err == TL_OK) err = check_items(stage, &decoded, &sums, out_fault);
    if (err != TL_OK) {
        return err;
    }

    TL_ASSERT(decoded.number == stage->next);
    err = put_items(stage, &decoded, out_fault);
    if (err != TL_OK) {
        stage->is_broken = true;
        return err;
    }

    stage->sums = sums;
    stage->next++;
    stage->bytes += chunk.count;
    stage->items_count += decoded.items_count;
    stage_check(stage);
    CRASH_POINT("stage-chunk");
    return TL_OK;
}

/* Checks that all chunks, bytes and items that chunk 0 has announced were written, and that they
 * match the state. */
static enum tl_err check_whole(const struct snapshot_stage *stage, struct tl_fault *fault)
{
    const struct snapshot_info *info = &stage->info;
    if (stage->next != info->chunks_count) {
        return refuse(stage, TL_ERR_OUT_OF_ORDER, "chunks are missing", fault);
    }
    if (stage->bytes != info->bytes || stage->items_count != info->items_count) {
        return refuse(stage, TL_ERR_INVALID, "the chunks are smaller than chunk 0 has announced",
                      fault);
    }
    const char *reason = table_sums_reason(&stage->sums, &info->state);
    return reason == NULL ? TL_OK : refuse(stage, TL_ERR_INVALID, reason, fault);
}

enum tl_err snapshot_stage_finish(struct snapshot_stage *stage, struct tl_fault *out_fault)
{
    TL_ASSERT(!stage->is_broken);
    stage_check(stage);
    enum tl_err err = check_whole(stage, out_fault);
    if (err == TL_OK) {
        CRASH_POINT("stage-before-sync");
        err = table_builder_finish(stage->builder, &stage->info.state,
                                   bytes_make(stage->info.conf, stage->info.conf_bytes),
                                   stage->free_bytes_min, out_fault);
    }
    if (err != TL_OK) {
        snapshot_stage_abort(stage);
        return err;
    }
    stage_free(stage);
    CRASH_POINT("stage-done");
    return TL_OK;
}

void snapshot_stage_abort(struct snapshot_stage *stage)
{
    if (stage == NULL) {
        return;
    }
    table_builder_destroy(TL_TAKE(&stage->builder));
    enum tl_err err = table_delete(stage->dir, NULL);
    (void)err; /* the next startup deletes any remaining files */
    stage_free(stage);
}
