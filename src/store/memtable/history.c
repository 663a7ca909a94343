/* history.c - the recent events of a replica, in memory.
 *
 * Invariants:
 *   1. the blocks of a history, in their order, have all events from revision `first` on.
 *   2. no block is empty, and the times and offsets of a history's blocks do not decrease.
 *   3. the index has exactly the events in the first indexed_bytes of each block.
 *   4. no revision above `oversized` has more than EVENT_REVISION_BYTES_MAX of events.
 */

#include "trilith/store/history.h"

#include "event_index.h"
#include "trilith/base/alloc.h"
#include "trilith/store/range_counts.h"
#include "trilith/wire/versions.h"

struct history_block {
    struct history_block *next; /* the link of a block that is in no history */
    uint64_t last;              /* the revision of the last event */
    int64_t time_ms;            /* the pool's time of the last event */
    uint64_t added_bytes;       /* the pool's added_bytes after the last event, modulo 2^64 */
    struct buf *events;
    uint64_t offset; /* the offset of the first event in the index */
    size_t indexed_bytes;
    uint32_t events_count;         /* the events that were added, including rewound events */
    uint32_t indexed_blocks_count; /* full blocks from this one on that are known to be indexed */
};

struct history {
    struct history_pool *pool;
    struct history *next; /* the next history of the pool */
    uint64_t first;
    int64_t first_ms;      /* the pool's time since which the history is complete */
    bool is_trimmed;       /* true if the pool has dropped the events below `first` */
    uint64_t oversized;    /* see invariant 4 */
    size_t revision_bytes; /* the size of the events of the newest revision so far */
    struct history_block **ring;
    uint32_t capacity; /* a power of two */
    uint32_t oldest;   /* position of the oldest block in `ring` */
    uint32_t count;
    /* Many watches read from the same position, so the result of the last search is kept. */
    bool has_hint;
    uint64_t hint_after;
    uint32_t hint_block;
    size_t hint_offset;
    uint64_t next_offset; /* the offset of the next block */
    struct event_node *index;
    uint32_t assists_count; /* the number of further calls of history_add() that extend the index */
    struct range_counts range_counts;
    struct buf *purges_row; /* owned; NULL without purges */
    struct purges purges;   /* borrows from purges_row */
};

#define RING_CAPACITY_MIN 8u
/* When a scan runs out of time while it extends the index, this many new events are indexed at
 * once. Otherwise the scan might never catch up with the writes. */
#define ASSISTS_MAX 16384u
#define OFFSET_FIRST (UINT64_C(1) << 56) /* leaves offsets for prepended blocks */
#define LARGE_EVENT_SHARE 4u /* an event above this fraction of a block gets its own block */
#define UNUSED_SHARE 16u     /* the fraction of a complete block that may stay unused */
/* A read tries to skip after as many unselected events as a block holds of this size. */
#define SKIP_EVENT_BYTES 256u
/* The work of skip_unselected(), which takes about as long as a whole read. */
#define SKIP_INDEXED_EVENTS 64u
#define SKIP_KEYS_MAX 32u
/* The work of one history_pool_step(). */
#define STEP_BLOCKS 8u
#define STEP_INDEX_NODES 4096u

static struct history_block *block_at(const struct history *history, uint32_t number)
{
    TL_ASSERT(number < history->count);
    return history->ring[(history->oldest + number) & (history->capacity - 1)];
}

/* ---- the index ---- */

static void index_next_event(struct history *history, struct history_block *block)
{
    const uint8_t *encoded = block->events->data + block->indexed_bytes;
    const struct event event = event_at(encoded);
    event_index_add(&history->index, encoded, block->offset + block->indexed_bytes);
    block->indexed_bytes += event_bytes(&event);
    history->pool->index_bytes += EVENT_INDEX_NODE_BYTES;
}

static void unindex_block(struct history *history, struct history_block *block)
{
    for (size_t at = 0; at < block->indexed_bytes;) {
        const struct event event = event_at(block->events->data + at);
        event_index_remove(&history->index, event.key, block->offset + at);
        at += event_bytes(&event);
        history->pool->index_bytes -= EVENT_INDEX_NODE_BYTES;
    }
    block->indexed_bytes = 0;
}

/* Drops what scans have derived from the replica: the index and the counts. */
static void forget_scans(struct history *history)
{
    event_index_drop(&history->index, &history->pool->dropped_index);
    history->assists_count = 0;
    for (uint32_t i = 0; i < history->count; i++) {
        struct history_block *block = block_at(history, i);
        block->indexed_bytes = block->indexed_blocks_count = 0;
    }
    range_counts_clear(&history->range_counts);
}

bool history_index(struct history *history, const struct history_cursor *cursor,
                   bool (*is_time_up)(void *context), void *context)
{
    if (cursor->block >= history->count) return true;
    struct history_block *first = block_at(history, cursor->block);
    for (uint32_t i = cursor->block + first->indexed_blocks_count; i < history->count; i++) {
        first->indexed_blocks_count = i - cursor->block;
        struct history_block *block = block_at(history, i);
        while (block->indexed_bytes < block->events->count) {
            index_next_event(history, block);
            if (!is_time_up(context)) continue;
            history->assists_count = ASSISTS_MAX;
            return false;
        }
    }
    return true;
}

bool history_find(const struct history_cursor *cursor, enum history_side side, struct bytes key,
                  struct event *out_event)
{
    const struct history *history = cursor->history;
    if (cursor->block >= history->count) return false;
    const struct history_block *block = block_at(history, cursor->block);
    uint64_t offset = block->offset + block->events->count - reader_left(&cursor->rest);
    const uint8_t *encoded =
        side == HISTORY_BELOW
            ? event_index_below(history->index, key, offset)
            : event_index_above(history->index, key, side == HISTORY_FROM, offset);
    if (encoded != NULL) *out_event = event_at(encoded);
    return encoded != NULL;
}

struct range_counts *history_range_counts(struct history *history)
{
    return &history->range_counts;
}

void history_count_scan_steps(struct history *history, uint64_t steps_count)
{
    history->pool->scan_steps_count += steps_count;
}

/* ---- blocks ---- */

static struct history_block *create_block(struct history_pool *pool, size_t bytes)
{
    struct history_block *block = xmalloc(sizeof *block);
    *block = (struct history_block){.events = buf_create(bytes)};
    pool->bytes += bytes;
    return block;
}

static void drop_block(struct history *history, struct history_block *block)
{
    unindex_block(history, block); /* invariant 3 */
    history->has_hint = false;
    history->count--;
    block->next = history->pool->dropped_blocks;
    history->pool->dropped_blocks = block;
}

static void drop_oldest(struct history *history)
{
    struct history_block *block = block_at(history, 0);
    history->first = TL_MAX(history->first, block->last + 1); /* invariant 1 */
    history->first_ms = block->time_ms;
    history->is_trimmed = true;
    history->oldest = (history->oldest + 1) & (history->capacity - 1);
    drop_block(history, block);
}

static void drop_newest(struct history *history)
{
    drop_block(history, block_at(history, history->count - 1));
}

/* Frees the unused capacity of a block that gets no further events, if that is worth a copy. */
static void maybe_shrink_block(struct history *history, struct history_block *block)
{
    size_t unused_bytes = block->events->capacity - block->events->count;
    if (unused_bytes <= block->events->capacity / UNUSED_SHARE) return;

    size_t indexed_bytes = block->indexed_bytes;
    unindex_block(history, block);
    struct buf *events = buf_copy(buf_bytes(block->events));
    buf_release(block->events);
    block->events = events;
    history->pool->bytes -= unused_bytes;
    while (block->indexed_bytes < indexed_bytes) index_next_event(history, block);
}

/* ---- the pool ---- */

/* Returns the history that has the pool's oldest block, or NULL if all are empty. */
static struct history *find_oldest(const struct history_pool *pool)
{
    struct history *oldest = NULL;
    for (struct history *history = pool->histories; history != NULL; history = history->next) {
        if (history->count == 0) continue;
        if (oldest == NULL || block_at(history, 0)->time_ms < block_at(oldest, 0)->time_ms)
            oldest = history;
    }
    return oldest;
}

/* Frees a block: one that is dropped, or else the oldest. Returns false if there is none. */
static bool free_block(struct history_pool *pool)
{
    if (pool->dropped_blocks == NULL) {
        struct history *history = find_oldest(pool);
        if (history == NULL) return false;
        drop_oldest(history);
    }
    struct history_block *block = pool->dropped_blocks;
    TL_ASSERT(block != NULL);
    pool->dropped_blocks = block->next;
    pool->bytes -= block->events->capacity;
    pool->events_count -= block->events_count;
    buf_release(block->events);
    free(block);
    return true;
}

static void free_index_nodes(struct history_pool *pool, size_t steps_max)
{
    pool->index_bytes -= event_index_free(&pool->dropped_index, steps_max) * EVENT_INDEX_NODE_BYTES;
}

/* Returns the memory limit of the blocks of an extended pool. The memory of the index is set aside
 * for all events, so that a scan cannot displace the events that it needs. */
static size_t limit_bytes(const struct history_pool *pool)
{
    size_t index_bytes = pool->events_count * EVENT_INDEX_NODE_BYTES;
    return pool->base_bytes + pool->extra_bytes - TL_MIN(index_bytes, pool->extra_bytes);
}

/* Frees blocks until `bytes` more fit. old_bytes is the pool's size before the present change. A
 * pool that is no longer extended only gets a block smaller, and leaves the rest of its surplus to
 * history_pool_step(). */
static void make_space(struct history_pool *pool, size_t bytes, size_t old_bytes)
{
    size_t smaller_bytes = old_bytes - TL_MIN(old_bytes, pool->block_bytes);
    size_t bytes_max = pool->is_extended ? SIZE_MAX : TL_MAX(pool->base_bytes, smaller_bytes);
    while (pool->bytes + bytes > TL_MIN(limit_bytes(pool), bytes_max) && free_block(pool)) continue;
}

/* Returns the pool's oldest block if the others fill the base, and otherwise NULL. */
static const struct history_block *find_beyond_base(const struct history_pool *pool)
{
    const struct history *history = pool->bytes > pool->base_bytes ? find_oldest(pool) : NULL;
    if (history == NULL) return NULL;
    const struct history_block *block = block_at(history, 0);
    return pool->bytes - block->events->capacity >= pool->base_bytes ? block : NULL;
}

bool history_pool_exceeds_base(const struct history_pool *pool)
{
    return find_beyond_base(pool) != NULL;
}

static bool has_surplus_block(const struct history_pool *pool)
{
    if (pool->dropped_blocks != NULL) return true;
    const struct history_block *block = find_beyond_base(pool);
    return block != NULL && (!pool->is_extended || pool->now_ms - block->time_ms > HISTORY_AGE_MS);
}

bool history_pool_step(struct history_pool *pool)
{
    if (pool->dropped_index != NULL) free_index_nodes(pool, STEP_INDEX_NODES);
    uint32_t count = 0;
    while (count < STEP_BLOCKS && has_surplus_block(pool) && free_block(pool)) count++;
    return count == STEP_BLOCKS || pool->dropped_index != NULL;
}

/* ---- life cycle and changes ---- */

static void grow_ring(struct history *history)
{
    uint32_t capacity = TL_MAX(2 * history->capacity, RING_CAPACITY_MIN);
    struct history_block **ring = xmalloc(capacity * sizeof ring[0]);
    for (uint32_t i = 0; i < history->count; i++) ring[i] = block_at(history, i);
    free(history->ring);
    history->ring = ring;
    history->capacity = capacity;
    history->oldest = 0;
}

/* Appends a block with space for event_bytes. Old blocks are dropped first, so that the new block
 * can reuse their memory. */
static struct history_block *add_block(struct history *history, size_t event_bytes)
{
    struct history_pool *pool = history->pool;
    if (history->count > 0) maybe_shrink_block(history, block_at(history, history->count - 1));
    bool is_large = event_bytes > pool->block_bytes / LARGE_EVENT_SHARE;
    size_t bytes = is_large ? event_bytes : pool->block_bytes;
    make_space(pool, bytes, pool->bytes);

    struct history_block *block = create_block(pool, bytes);
    block->offset = history->next_offset;
    history->next_offset += bytes;
    if (history->count == history->capacity) grow_ring(history);
    history->ring[(history->oldest + history->count++) & (history->capacity - 1)] = block;
    return block;
}

struct history *history_create(struct history_pool *pool, uint64_t revision)
{
    struct history *history = xcalloc(1, sizeof *history);
    history->pool = pool;
    history->next = pool->histories;
    pool->histories = history;
    history_skip(history, revision);
    return history;
}

void history_destroy(struct history *history)
{
    if (history == NULL) return;
    history_skip(history, 0);
    struct history_pool *pool = history->pool;
    struct history **link = &pool->histories;
    while (*link != history) link = &(*link)->next;
    *link = history->next;
    buf_release(history->purges_row);
    free(history->ring);
    free(history);

    /* A pool without histories owns no memory. */
    if (pool->histories != NULL) return;
    free_index_nodes(pool, SIZE_MAX);
    while (free_block(pool)) continue;
}

uint64_t history_first(const struct history *history)
{
    return history->first;
}

uint64_t history_first_shared(const struct history *history)
{
    return TL_MAX(history->first, history->oversized + 1);
}

uint64_t history_age_ms(const struct history *history)
{
    return (uint64_t)(history->pool->now_ms - history->first_ms);
}

void history_add(struct history *history, const struct event *event)
{
    struct history_block *block = history->count > 0 ? block_at(history, history->count - 1) : NULL;
    TL_ASSERT(block == NULL || event->revision >= block->last);
    size_t bytes = event_bytes(event);
    if (block == NULL || event->revision > block->last) history->revision_bytes = 0;
    history->revision_bytes += bytes;
    if (history->revision_bytes > EVENT_REVISION_BYTES_MAX) history->oversized = event->revision;

    if (block == NULL || block->events->capacity - block->events->count < bytes) {
        block = add_block(history, bytes);
    }
    event_write(block->events, event);
    block->events_count++;
    history->pool->events_count++;
    block->last = event->revision;
    block->time_ms = history->pool->now_ms;
    history->pool->added_bytes += bytes;
    block->added_bytes = history->pool->added_bytes;
    if (history->assists_count > 0) {
        history->assists_count--;
        index_next_event(history, block);
    }
}

void history_skip(struct history *history, uint64_t revision)
{
    forget_scans(history);
    while (history->count > 0) drop_newest(history);
    history->first = revision + 1;
    history->first_ms = history->pool->now_ms;
    history->is_trimmed = false;
    history->oversized = 0;
    history->next_offset = OFFSET_FIRST;
}

void history_rewind(struct history *history, uint64_t revision)
{
    TL_ASSERT(revision >= history->first);
    history->oversized = TL_MIN(history->oversized, revision); /* invariant 4 */
    forget_scans(history);
    struct history_cursor cursor = history_seek(history, revision);
    history->has_hint = false;
    if (cursor.block >= history->count) return;
    struct history_block *block = block_at(history, cursor.block);
    uint32_t kept_bytes = block->events->count - (uint32_t)reader_left(&cursor.rest);
    while (history->count > cursor.block + (kept_bytes > 0 ? 1 : 0)) drop_newest(history);
    if (kept_bytes == 0) return;
    block->events->count = kept_bytes;
    struct reader kept = reader_make(buf_bytes(block->events));
    for (struct event event; event_next(&kept, &event);) block->last = event.revision;
}

/* ---- purges ---- */

void history_set_purges(struct history *history, struct bytes row)
{
    buf_release(history->purges_row);
    history->purges_row = buf_copy(row);
    struct row_header header;
    struct bytes copy = buf_bytes(history->purges_row);
    bool is_valid = row_decode(copy, true, &header) == TL_OK &&
                    purges_decode(row_value(copy, &header), &history->purges);
    TL_ASSERT(is_valid);
}

const struct purges *history_purges(const struct history *history)
{
    return &history->purges;
}

bool history_hides_previous(const struct history *history, struct bytes key, uint64_t revision)
{
    return purges_find(&history->purges, key, revision) != 0;
}

/* ---- reading ---- */

/* Returns the first block with an event above `after`, or the number of blocks. */
static uint32_t find_block(const struct history *history, uint64_t after)
{
    uint32_t low = 0;
    for (uint32_t high = history->count; low < high;) {
        uint32_t middle = low + (high - low) / 2;
        if (block_at(history, middle)->last > after) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    return low;
}

uint64_t history_distance_bytes(const struct history *history, uint64_t after)
{
    uint32_t number = find_block(history, after);
    if (number == history->count) return 0;
    return history->pool->added_bytes - block_at(history, number)->added_bytes;
}

struct history_cursor history_seek(struct history *history, uint64_t after)
{
    TL_ASSERT(after + 1 >= history->first);
    struct history_cursor cursor = {.history = history, .block = find_block(history, after)};
    if (cursor.block == history->count) return cursor;

    /* Events vary in length, so a block can only be scanned. The scan resumes where the last search
     * ended, unless that is past the wanted event. */
    struct bytes events = buf_bytes(block_at(history, cursor.block)->events);
    bool is_near =
        history->has_hint && history->hint_block == cursor.block && history->hint_after <= after;
    cursor.rest = reader_make(bytes_skip(events, is_near ? history->hint_offset : 0));
    struct event event;
    for (struct reader ahead = cursor.rest;
         event_next(&ahead, &event) && event.revision <= after;) {
        cursor.rest = ahead;
    }

    history->has_hint = true;
    history->hint_after = after;
    history->hint_block = cursor.block;
    history->hint_offset = events.count - reader_left(&cursor.rest);
    return cursor;
}

bool history_next(struct history_cursor *cursor, struct event *out_event)
{
    const struct history *history = cursor->history;
    if (cursor->block >= history->count) return false;
    if (reader_left(&cursor->rest) == 0) {
        if (++cursor->block == history->count) return false;
        cursor->rest = reader_make(buf_bytes(block_at(history, cursor->block)->events));
    }
    bool is_event = event_next(&cursor->rest, out_event);
    TL_ASSERT(is_event); /* invariant 2 */
    return true;
}

/* Returns the revision after which those blocks begin that end with block number end - 1, and
 * together hold about bytes_max of events. The result is at least `after`, and otherwise below the
 * last revision of these blocks and below `last`. */
static uint64_t find_older(const struct history *history, uint64_t after, uint64_t last,
                           uint32_t end, size_t bytes_max)
{
    size_t bytes = 0;
    for (uint32_t i = end; i-- > 0 && block_at(history, i)->last > after;) {
        const struct history_block *block = block_at(history, i);
        bool is_older = block->last < TL_MIN(last, block_at(history, end - 1)->last);
        if (bytes >= bytes_max && is_older) return block->last;
        bytes += block->events->count;
    }
    return after;
}

bool history_wants_older(const struct history *history)
{
    return history->first > 1 && !history->is_trimmed;
}

struct buf *history_get_piece(struct history *history, size_t bytes_max,
                              struct history_piece *piece)
{
    uint64_t first = history_first_shared(history);
    TL_ASSERT(piece->last >= first);
    uint32_t end = TL_MIN(find_block(history, piece->last) + 1, history->count);
    uint64_t after = find_older(history, first - 1, piece->last, end, bytes_max);
    struct history_cursor cursor = history_seek(history, after);

    size_t bytes = 0;
    int64_t time_ms = history->first_ms;
    struct event event;
    for (struct history_cursor ahead = cursor;
         history_next(&ahead, &event) && event.revision <= piece->last;) {
        bytes += event_bytes(&event);
        time_ms = block_at(history, ahead.block)->time_ms;
    }
    struct buf *events = buf_create(bytes);
    while (events->count < bytes && history_next(&cursor, &event)) event_write(events, &event);

    piece->first = after + 1;
    piece->age_ms = (uint32_t)TL_MIN(history->pool->now_ms - time_ms, (int64_t)UINT32_MAX);
    piece->events = buf_bytes(events);
    return events;
}

/* Copies events into new blocks, and returns a list of them that begins with the newest. */
static struct history_block *split_events(struct history_pool *pool, struct bytes events)
{
    struct history_block *newest = NULL;
    while (events.count > 0) {
        size_t bytes = 0;
        uint64_t last = 0;
        uint32_t count = 0;
        for (; bytes < events.count; count++) {
            const struct event event = event_at(events.data + bytes);
            if (bytes > 0 && bytes + event_bytes(&event) > pool->block_bytes) break;
            bytes += event_bytes(&event);
            last = event.revision;
        }

        struct history_block *block = create_block(pool, bytes);
        write_bytes(block->events, bytes_make(events.data, bytes));
        block->events_count = count;
        pool->events_count += count;
        block->last = last;
        block->next = newest;
        newest = block;
        events = bytes_skip(events, bytes);
    }
    return newest;
}

void history_prepend(struct history *history, const struct history_piece *piece)
{
    /* The oldest block of a trimmed history may have a part of the revision piece->last. */
    TL_ASSERT(history_wants_older(history) && piece->last + 1 == history->first);
    struct history_pool *pool = history->pool;
    history->first = piece->first;
    history->first_ms = TL_MIN(history->first_ms, pool->now_ms - piece->age_ms);
    history->has_hint = false;

    size_t old_bytes = pool->bytes;
    const struct history_block *newer = history->count > 0 ? block_at(history, 0) : NULL;
    uint64_t offset = newer != NULL ? newer->offset : history->next_offset;
    for (struct history_block *block = split_events(pool, piece->events); block != NULL;
         block = block->next) {
        offset -= block->events->count;
        block->offset = offset;
        block->time_ms = history->first_ms; /* invariant 2 */
        block->added_bytes =
            newer != NULL ? newer->added_bytes - newer->events->count : pool->added_bytes;
        newer = block;
        if (history->count == history->capacity) grow_ring(history);
        history->oldest = (history->oldest + history->capacity - 1) & (history->capacity - 1);
        history->ring[history->oldest] = block;
        history->count++;
    }
    make_space(pool, 0, old_bytes);
}

struct history_delta *history_delta_create(struct history *history, uint64_t after, uint64_t last,
                                           size_t bytes_max)
{
    TL_ASSERT(after < last);
    uint64_t first = TL_MAX(after + 1, history_first_shared(history));
    uint64_t skipped = find_older(history, first - 1, last, history->count, bytes_max);
    struct history_cursor cursor = history_seek(history, skipped);
    uint32_t count = history->count - cursor.block;
    struct history_delta *delta = xmalloc(sizeof *delta + count * sizeof delta->slices[0]);
    *delta = (struct history_delta){
        .after = after, .first = skipped + 1, .last = last, .slices_count = count};
    for (uint32_t i = 0; i < count; i++) {
        struct buf *block = block_at(history, cursor.block + i)->events;
        size_t skipped_bytes = i == 0 ? block->count - reader_left(&cursor.rest) : 0;
        delta->slices[i].block = buf_acquire(block);
        delta->slices[i].events = bytes_skip(buf_bytes(block), skipped_bytes);
    }
    return delta;
}

size_t history_delta_bytes(const struct history_delta *delta)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < delta->slices_count; i++) bytes += delta->slices[i].events.count;
    return bytes;
}

void history_delta_clear(struct history_delta *delta)
{
    for (uint32_t i = 0; i < delta->slices_count; i++) buf_release(delta->slices[i].block);
    delta->slices_count = 0;
    delta->first = delta->last + 1;
}

void history_delta_destroy(struct history_delta *delta)
{
    if (delta == NULL) return;
    history_delta_clear(delta);
    free(delta);
}

/* Strips the value from a row if the filter asks for no values. Returns false if the row is
 * damaged, which a previous row may be, because a write does not check the value that it
 * replaces. */
static bool select_row(const struct event_filter *filter, struct bytes *row)
{
    struct row_header header;
    if (row->count == 0) return true;
    if (row_decode(*row, true, &header) != TL_OK) return false;
    if (!filter->has_no_values) return row_value_is_valid(*row, &header);
    row->count -= header.value_bytes;
    return true;
}

static bool select_parts(const struct event_filter *filter, struct event *event)
{
    if (filter->has_previous && event->is_previous_dropped) return false;
    if (event_is_compacted(filter, event)) return false;
    if (!filter->has_previous) event->previous = bytes_make(NULL, 0);
    event->is_previous_dropped = false;
    return select_row(filter, &event->row) && select_row(filter, &event->previous);
}

static bool count_down(void *context)
{
    return --*(uint32_t *)context == 0;
}

/* Checks that a purge hides no value of the event, which precedes the cursor. The new row is hidden
 * if the key has changed again before the purge. Returns TL_OK, TL_ERR_COMPACTED, or TL_ERR_BUSY if
 * the index cannot tell that yet. */
static enum tl_err check_purges(struct history *history, const struct history_cursor *cursor,
                                const struct event_filter *filter, const struct event *event)
{
    uint64_t purged = purges_find(&history->purges, event->key, event->revision);
    if (purged == 0 || filter->has_no_values) return TL_OK;
    if (filter->has_previous && event->previous.count > 0) return TL_ERR_COMPACTED;
    if (event->row.count == 0) return TL_OK;

    uint32_t left_count = HISTORY_READ_EVENTS;
    if (!history_index(history, cursor, count_down, &left_count)) return TL_ERR_BUSY;
    struct event next;
    bool has_next =
        history_find(cursor, HISTORY_FROM, event->key, &next) && bytes_equal(next.key, event->key);
    return has_next && next.revision <= purged ? TL_ERR_COMPACTED : TL_OK;
}

/* Returns a revision from `after` to `last` up to which the filter selects no event.
 *
 * Thousands of watches of quiet ranges may resume at once, and each would read the whole history.
 * So each read that selects nothing for a while extends the index a little. A single watch loses
 * little time by that, and many watches soon complete the index and then skip the rest. */
static uint64_t skip_unselected(struct history *history, const struct event_filter *filter,
                                uint64_t after, uint64_t last)
{
    const struct history_cursor cursor = history_seek(history, after);
    uint32_t left_count = SKIP_INDEXED_EVENTS;
    if (!history_index(history, &cursor, count_down, &left_count)) return after;

    struct event event = {.key = filter->start};
    for (uint32_t i = 0; i <= SKIP_KEYS_MAX; i++) {
        if (!history_find(&cursor, i == 0 ? HISTORY_FROM : HISTORY_ABOVE, event.key, &event) ||
            !event_filter_has_key(filter, event.key)) {
            return last;
        }
        last = TL_MIN(last, event.revision - 1);
    }
    return after;
}

enum tl_err history_read(struct history *history, const struct event_filter *filter, uint64_t after,
                         uint64_t last, struct buf *out_events, uint64_t *out_position,
                         uint32_t *out_visited_count)
{
    *out_position = TL_MAX(after, last);
    *out_visited_count = 0;
    if (after + 1 < history->first) return TL_ERR_COMPACTED;

    struct history_cursor cursor = history_seek(history, after);
    uint64_t revision = after;                /* revision of the events being selected */
    uint32_t whole_bytes = out_events->count; /* output size before the current revision */
    size_t skip_at_count = history->pool->block_bytes / SKIP_EVENT_BYTES;
    for (struct event event; history_next(&cursor, &event) && event.revision <= last;) {
        /* A read ends only between two revisions, because its position is a revision. */
        if (event.revision > revision) {
            if (out_events->count >= HISTORY_READ_BYTES ||
                *out_visited_count >= HISTORY_READ_EVENTS) {
                *out_position = event.revision - 1;
                break;
            }
            if (out_events->count == 0 && *out_visited_count >= skip_at_count) {
                skip_at_count = SIZE_MAX;
                uint64_t skipped = skip_unselected(history, filter, event.revision - 1, last);
                if (skipped >= event.revision) {
                    *out_position = skipped;
                    break;
                }
            }
            revision = event.revision;
            whole_bytes = out_events->count;
        }

        ++*out_visited_count;
        if (!event_filter_has_key(filter, event.key)) continue;
        enum tl_err err = check_purges(history, &cursor, filter, &event);
        if (err != TL_OK || !select_parts(filter, &event) ||
            out_events->count - whole_bytes + event_bytes(&event) > EVENT_REVISION_BYTES_MAX) {
            out_events->count = whole_bytes;
            *out_position = revision - 1;
            if (err == TL_ERR_BUSY) *out_visited_count += HISTORY_READ_EVENTS;
            return revision - 1 > after || err == TL_ERR_BUSY ? TL_OK : TL_ERR_COMPACTED;
        }
        event_write(out_events, &event);
    }
    return TL_OK;
}
