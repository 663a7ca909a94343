/* snapshot_cut.c - divides the items of a table's read transaction into snapshot chunks.
 *
 * A cut checks every item and divides the items into chunks. With a spool it also writes the chunks
 * as they are sent, chunk 1 first. Without a spool it records only the first key of each chunk, and
 * a read copies the items from the table. Such a snapshot gets its spool from a second cut of the
 * same transaction.
 *
 * Chunk 0 is encoded on request. The id is computed from the state row, so it is known before the
 * first chunk is written.
 *
 * Invariants:
 * (1) each extent begins where the one before ends, and the last one ends at info.bytes
 * (2) a chunk has at least one item, and fits into SNAPSHOT_CHUNK_BYTES_MAX
 * (3) a snapshot whose cut is complete has either its reader or a spool
 */

#include "trilith/store/snapshot.h"

#include "spool.h"
#include "table_internal.h"
#include "trilith/base/alloc.h"
#include "trilith/base/log.h"
#include "trilith/store/table_sums.h"

/* The location of a chunk in the table and in the spool. */
struct extent {
    struct bytes first_key; /* borrowed from the reader's transaction */
    uint64_t offset;
    uint32_t bytes; /* size of the chunk, including its header */
    uint32_t items_count;
};

struct snapshot {
    struct snapshot_info info;
    struct table_reader *reader; /* reader with an open transaction; NULL once spooled */
    struct spool *spool;
    struct cut *cut;        /* the cut in progress, or NULL */
    struct extent *extents; /* chunks_count - 1 elements; extents[i] describes chunk i + 1 */
};

static void snapshot_check(const struct snapshot *snapshot)
{
    const struct snapshot_info *info = &snapshot->info;
    TL_ASSERT(info->chunks_count >= 1);
    uint32_t count = info->chunks_count - 1; /* without chunk 0 */
    const struct extent *last = count == 0 ? NULL : &snapshot->extents[count - 1];
    TL_ASSERT(info->bytes == (last == NULL ? 0 : last->offset + last->bytes)); /* invariant 1 */
    TL_ASSERT(info->items_count >= count);                                     /* invariant 2 */
    TL_ASSERT((snapshot->reader == NULL) != (snapshot->spool == NULL));        /* invariant 3 */
}

static enum tl_err fail(const struct snapshot *snapshot, enum tl_err err, const char *reason,
                        struct tl_fault *fault)
{
    TL_ASSERT(err != TL_OK);
    tl_fault_set(fault, table_dir(table_reader_table(snapshot->reader)), snapshot->info.group,
                 snapshot->info.state.index, "%s", reason);
    return err;
}

static const struct extent *extent_of(const struct snapshot *snapshot, uint32_t number)
{
    TL_ASSERT(number >= 1);
    TL_ASSERT(number < snapshot->info.chunks_count);
    return &snapshot->extents[number - 1];
}

/* Writes the header of a chunk before its items. */
static void seal(const struct snapshot *snapshot, uint32_t number, uint8_t *at)
{
    const struct extent *extent = extent_of(snapshot, number);
    TL_ASSERT(extent->bytes > SNAPSHOT_CHUNK_HEADER_BYTES); /* invariant 2 */
    const struct snapshot_chunk chunk = {
        .id = snapshot->info.id,
        .group = snapshot->info.group,
        .number = number,
        .items_count = extent->items_count,
        .offset = extent->offset,
        .payload = bytes_make(at + SNAPSHOT_CHUNK_HEADER_BYTES,
                              extent->bytes - SNAPSHOT_CHUNK_HEADER_BYTES),
    };
    snapshot_chunk_seal(&chunk, at);
}

/* ---- cutting ---- */

/* One cut in progress. */
struct cut {
    const struct snapshot_cut_options *options;
    struct snapshot *snapshot;
    struct table_sums sums;
    struct table_cursor cursor; /* the position of the next item */
    struct extent extent;       /* extent of the chunk that is being filled */
    struct buf *chunk; /* buffer for the chunk that is being filled; NULL without a spool */
    struct tl_fault *fault;
};

static void add_extent(struct snapshot *snapshot, const struct extent *extent)
{
    uint32_t count = snapshot->info.chunks_count - 1;
    TL_ASSERT(extent->offset == snapshot->info.bytes); /* invariant 1 */
    snapshot->extents = array_grow(snapshot->extents, count, sizeof *extent);
    snapshot->extents[count] = *extent;
    snapshot->info.chunks_count++;
    snapshot->info.items_count += extent->items_count;
    snapshot->info.bytes += extent->bytes;
}

static enum tl_err end_chunk(struct cut *cut)
{
    const struct extent extent = cut->extent;
    if (extent.items_count == 0) {
        return TL_OK;
    }
    if (cut->options->is_stopped != NULL && cut->options->is_stopped(cut->options->context)) {
        return TL_ERR_CANCELED;
    }

    struct snapshot *snapshot = cut->snapshot;
    add_extent(snapshot, &extent);
    cut->extent =
        (struct extent){.offset = snapshot->info.bytes, .bytes = SNAPSHOT_CHUNK_HEADER_BYTES};

    TL_ASSERT((cut->chunk != NULL) == (snapshot->spool != NULL));
    if (cut->chunk == NULL) {
        return TL_OK;
    }
    seal(snapshot, snapshot->info.chunks_count - 1, cut->chunk->data);
    return spool_append(snapshot->spool, bytes_make(cut->chunk->data, extent.bytes), cut->fault);
}

static enum tl_err add_item(struct cut *cut, struct bytes env_key, struct bytes value)
{
    const char *reason = "a key fails its checksum, or is of no known kind";
    bool is_key_valid = env_key_is_valid(env_key, value);
    enum tl_err err = TL_ERR_CORRUPT;
    if (is_key_valid) err = table_sums_add(&cut->sums, env_key, value, &reason);
    if (err != TL_OK) {
        char item[ITEM_TEXT_BYTES];
        char text[sizeof(struct tl_fault){}.reason];
        (void)text_format(text, sizeof text, "%s: %s", reason, table_item_text(env_key, item));
        err = fail(cut->snapshot, err, text, cut->fault);
        if (!is_key_valid || table_sums_is_in_order(&cut->sums, env_key))
            tl_fault_confine(cut->fault);
        return err;
    }

    struct extent *extent = &cut->extent;
    size_t item_bytes = snapshot_item_bytes(env_key, value);
    size_t payload_bytes = extent->bytes - SNAPSHOT_CHUNK_HEADER_BYTES;
    if (payload_bytes + item_bytes > cut->snapshot->info.chunk_limit) {
        err = end_chunk(cut);
        if (err != TL_OK) {
            return err;
        }
    }

    TL_ASSERT(item_bytes <= SNAPSHOT_CHUNK_BYTES_MAX - extent->bytes); /* invariant 2 */
    if (cut->chunk != NULL) snapshot_item_write(cut->chunk->data + extent->bytes, env_key, value);
    if (extent->items_count == 0) extent->first_key = env_key;
    extent->bytes += (uint32_t)item_bytes;
    extent->items_count++;
    return TL_OK;
}

static enum tl_err add_items(struct cut *cut, bool *out_is_paused)
{
    const struct snapshot_cut_options *options = cut->options;
    struct table_cursor *cursor = &cut->cursor;
    enum tl_err err = TL_OK;
    while (err == TL_OK && cursor->is_found) {
        /* History items come last. If this key is in fact damaged, the sums reveal the skipped
         * items. */
        if (env_key_is_history(cursor->env_key) && options->omits_history) break;
        uint32_t chunks_count = cut->snapshot->info.chunks_count;
        if (cursor->env_key.data[0] != ENV_KEY_META) {
            err = add_item(cut, cursor->env_key, cursor->value);
        }
        if (err == TL_OK) err = table_cursor_next(cursor, cut->fault);

        *out_is_paused = err == TL_OK && cut->snapshot->info.chunks_count > chunks_count &&
                         options->should_pause != NULL && options->should_pause(options->context);
        if (*out_is_paused) return TL_OK;
    }
    if (err == TL_OK) err = end_chunk(cut);
    if (err != TL_OK) {
        return err;
    }

    TL_ASSERT(cut->extent.items_count == 0); /* all items are in chunks */
    const char *reason = table_sums_reason(&cut->sums, &cut->snapshot->info.state);
    return reason == NULL ? TL_OK : fail(cut->snapshot, TL_ERR_CORRUPT, reason, cut->fault);
}

static void cut_destroy(struct cut *cut)
{
    if (cut == NULL) return;
    table_cursor_close(&cut->cursor);
    buf_release(cut->chunk);
    free(cut);
}

bool snapshot_is_paused(const struct snapshot *snapshot)
{
    return snapshot->cut != NULL;
}

enum tl_err snapshot_resume(struct snapshot *snapshot, const struct snapshot_cut_options *options,
                            struct tl_fault *out_fault)
{
    snapshot->cut->options = options;
    snapshot->cut->fault = out_fault;
    bool is_paused = false;
    enum tl_err err = add_items(snapshot->cut, &is_paused);
    if (is_paused) return TL_OK;

    cut_destroy(TL_TAKE(&snapshot->cut));
    if (snapshot->spool != NULL) table_reader_destroy(TL_TAKE(&snapshot->reader));
    return err;
}

/* Divides the items into chunks, and writes these to the spool if there is one. */
static enum tl_err cut_items(struct snapshot *snapshot, const struct snapshot_cut_options *options,
                             struct tl_fault *fault)
{
    TL_ASSERT(snapshot->reader != NULL);
    snapshot->info.chunks_count = 1;
    snapshot->info.items_count = 0;
    snapshot->info.bytes = 0;

    struct cut *cut = xcalloc(1, sizeof *cut);
    enum tl_err err =
        table_cursor_open(&cut->cursor, snapshot->reader, bytes_make(NULL, 0), false, fault);
    if (err != TL_OK) {
        free(cut);
        return err;
    }

    cut->cursor.is_unchecked = true; /* add_item() makes stricter checks */
    cut->snapshot = snapshot;
    cut->extent.bytes = SNAPSHOT_CHUNK_HEADER_BYTES;
    cut->chunk = snapshot->spool != NULL ? buf_create(SNAPSHOT_CHUNK_BYTES_MAX) : NULL;
    snapshot->cut = cut;
    return snapshot_resume(snapshot, options, fault);
}

enum tl_err snapshot_spool(struct snapshot *snapshot, const struct snapshot_cut_options *options,
                           struct tl_fault *out_fault)
{
    TL_ASSERT(options->group == snapshot->info.group);
    TL_ASSERT(snapshot->spool == NULL);
    enum tl_err err = spool_create(options->dir, &snapshot->spool, out_fault);
    if (err == TL_OK) err = cut_items(snapshot, options, out_fault);
    if (err != TL_OK) table_reader_destroy(TL_TAKE(&snapshot->reader));
    return err;
}

static enum tl_err cut_steps(struct snapshot *snapshot, const struct snapshot_cut_options *options,
                             struct tl_fault *fault)
{
    struct snapshot_info *info = &snapshot->info;
    raft_index index;
    enum tl_err err =
        options->is_begun ? TL_OK : table_reader_begin(snapshot->reader, &index, fault);
    if (err == TL_OK) {
        err = table_reader_state(snapshot->reader, &info->state, info->conf, &info->conf_bytes,
                                 fault);
    }
    if (err != TL_OK) {
        return err;
    }
    info->id = snapshot_id(info->group, info->chunk_limit, &info->state,
                           bytes_make(info->conf, info->conf_bytes));
    return options->is_spooled ? snapshot_spool(snapshot, options, fault)
                               : cut_items(snapshot, options, fault);
}

enum tl_err snapshot_cut(const struct snapshot_cut_options *options, struct table_reader *reader,
                         struct snapshot **out_snapshot, struct tl_fault *out_fault)
{
    TL_ASSERT(options->dir != NULL);
    TL_ASSERT(reader != NULL);

    struct snapshot *snapshot = xcalloc(1, sizeof *snapshot);
    snapshot->info.group = options->group;
    snapshot->info.chunk_limit =
        options->chunk_limit == 0 ? SNAPSHOT_CHUNK_LIMIT_DEFAULT : options->chunk_limit;
    TL_ASSERT(snapshot->info.chunk_limit >= SNAPSHOT_CHUNK_LIMIT_MIN);
    TL_ASSERT(snapshot->info.chunk_limit <= SNAPSHOT_CHUNK_LIMIT_MAX);
    snapshot->reader = reader;

    enum tl_err err = cut_steps(snapshot, options, out_fault);
    if (err != TL_OK) {
        snapshot_destroy(snapshot);
        return err;
    }

    if (!snapshot_is_paused(snapshot)) snapshot_check(snapshot);
    *out_snapshot = snapshot;
    return TL_OK;
}

void snapshot_destroy(struct snapshot *snapshot)
{
    if (snapshot == NULL) {
        return;
    }
    cut_destroy(snapshot->cut);
    spool_destroy(snapshot->spool);
    table_reader_destroy(snapshot->reader);
    free(snapshot->extents);
    free(snapshot);
}

const struct snapshot_info *snapshot_get_info(const struct snapshot *snapshot)
{
    return &snapshot->info;
}

bool snapshot_is_spooled(const struct snapshot *snapshot)
{
    snapshot_check(snapshot);
    return snapshot->spool != NULL;
}

/* ---- reading ---- */

/* Returns whether the item at the cursor fits into left_bytes. Lengths are checked and not
 * asserted, because a damaged page may have been read from the disk since the cut. */
static bool item_fits(const struct table_cursor *cursor, size_t left_bytes)
{
    if (!cursor->is_found || cursor->env_key.count == 0) return false;
    size_t bytes = snapshot_item_bytes(cursor->env_key, cursor->value);
    return cursor->env_key.count <= ENV_KEY_BYTES_MAX &&
           bytes <= TL_MIN(left_bytes, SNAPSHOT_ITEM_BYTES_MAX);
}

static enum tl_err read_table(const struct snapshot *snapshot, uint32_t number, uint8_t *at,
                              struct tl_fault *fault)
{
    TL_ASSERT(snapshot->reader != NULL); /* first_key points into the reader's transaction */
    const struct extent *extent = extent_of(snapshot, number);
    struct table_cursor cursor;
    enum tl_err err = table_cursor_open(&cursor, snapshot->reader, extent->first_key, false, fault);
    if (err != TL_OK) {
        return err;
    }

    cursor.is_unchecked = true; /* the cut has checked the rows, and the receiver does so again */
    size_t bytes = SNAPSHOT_CHUNK_HEADER_BYTES;
    while (err == TL_OK && item_fits(&cursor, extent->bytes - bytes)) {
        snapshot_item_write(at + bytes, cursor.env_key, cursor.value);
        bytes += snapshot_item_bytes(cursor.env_key, cursor.value);
        err = table_cursor_next(&cursor, fault);
    }
    table_cursor_close(&cursor);
    if (err != TL_OK) {
        return err;
    }

    if (bytes != extent->bytes) {
        return fail(snapshot, TL_ERR_CORRUPT, "items have changed within a transaction", fault);
    }
    seal(snapshot, number, at);
    return TL_OK;
}

static enum tl_err read_spool(const struct snapshot *snapshot, uint32_t number, uint8_t *at,
                              struct tl_fault *fault)
{
    const struct extent *extent = extent_of(snapshot, number);
    enum tl_err err = spool_read(snapshot->spool, extent->offset, at, extent->bytes, fault);
    if (err != TL_OK) {
        return err;
    }
    struct snapshot_chunk chunk;
    if (snapshot_chunk_decode(bytes_make(at, extent->bytes), &chunk) != TL_OK) {
        tl_fault_set(fault, "spool", snapshot->info.group, snapshot->info.state.index,
                     "chunk %u of a spooled snapshot fails its checksum", number);
        return TL_ERR_IO;
    }
    TL_ASSERT(chunk.number == number);
    return TL_OK;
}

enum tl_err snapshot_read(struct snapshot *snapshot, uint32_t number, size_t head_bytes,
                          struct buf **out_chunk, struct tl_fault *out_fault)
{
    snapshot_check(snapshot);
    TL_ASSERT(number < snapshot->info.chunks_count);
    if (number == 0) {
        *out_chunk = snapshot_info_encode(&snapshot->info, head_bytes);
        return TL_OK;
    }

    struct buf *buf = buf_create(head_bytes + extent_of(snapshot, number)->bytes);
    buf->count = buf->capacity;
    uint8_t *at = buf->data + head_bytes;
    enum tl_err err = snapshot->spool != NULL ? read_spool(snapshot, number, at, out_fault)
                                              : read_table(snapshot, number, at, out_fault);
    if (err != TL_OK) {
        buf_release(buf);
        return err;
    }

    *out_chunk = buf;
    return TL_OK;
}
