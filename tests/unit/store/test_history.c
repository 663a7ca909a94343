/* Tests of the event history in memory, and of flushing it to a table and loading it again. */

#include <stdlib.h>

#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "src/store/table/table_internal.h"
#include "trilith/store/table.h"
#include "trilith/wire/formats.h"

#define KEPT_BYTES (256u * 1024u)

static struct history_pool pool;
static struct history *history;
static struct buf *events;
static const struct event_filter all;

static void begin(void)
{
    pool = (struct history_pool){.base_bytes = 32u << 20, .block_bytes = 4096};
    history = history_create(&pool, 0);
    events = buf_create(HISTORY_READ_BYTES_MAX);
}

static void end(void)
{
    history_destroy(history);
    buf_release(events);
    cr_assert(pool.bytes == 0 && pool.index_bytes == 0);
}

TestSuite(history, .init = begin, .fini = end, .timeout = 600);

static void add_to(struct history *to, uint64_t revision, const char *key, uint32_t value_bytes)
{
    struct row_header header = {.revision = revision, .value_bytes = value_bytes};
    uint8_t *row = malloc(row_bytes(&header));
    memset(row, (int)revision, row_bytes(&header));
    header.value_checksum = hash_checksum(bytes_make(row + ROW_HEADER_BYTES, value_bytes));
    row_encode_head(&header, bytes_make(NULL, 0), row);
    history_add(to, &(struct event){.revision = revision,
                                    .key = bytes_of(key),
                                    .row = bytes_make(row, row_bytes(&header))});
    free(row);
}

/* Adds events for the keys a and b to the history, for each revision from `first` to `last`. */
static void add_revisions(uint64_t first, uint64_t last, uint32_t value_bytes)
{
    for (uint64_t revision = first; revision <= last; revision++) {
        add_to(history, revision, "a", value_bytes);
        add_to(history, revision, "b", value_bytes);
    }
}

/* Adds a revision that is too large for a message. Each of the keys a and b has half of it. */
static void add_oversized(uint64_t revision)
{
    for (uint32_t i = 0; i < 8; i++)
        add_revisions(revision, revision, EVENT_REVISION_BYTES_MAX / 16);
}

static enum tl_err read_from(struct history *from, const struct event_filter *filter,
                             uint64_t after, uint64_t last, uint64_t *out_position)
{
    uint32_t checked_count;
    events->count = 0;
    return history_read(from, filter, after, last, events, out_position, &checked_count);
}

static void expect_revisions(struct history *from, uint64_t first, uint64_t last)
{
    uint64_t count = 0;
    for (uint64_t position = first - 1; position < last;) {
        cr_assert_eq(read_from(from, &all, position, last, &position), TL_OK);
        struct reader reader = reader_make(buf_bytes(events));
        for (struct event event; event_next(&reader, &event); count++) {
            cr_assert_eq(event.revision, first + count / 2);
            cr_assert(bytes_equal(event.key, bytes_of(count % 2 == 0 ? "a" : "b")));
        }
        cr_assert_eq(count, 2 * (position + 1 - first), "a read ends between two revisions");
    }
}

Test(history, reads_return_whole_revisions_in_order)
{
    add_revisions(1, 500, 300);
    add_revisions(501, 503, 100000);
    expect_revisions(history, 1, 503);
    expect_revisions(history, 77, 502);
}

Test(history, a_filter_selects_keys_and_parts)
{
    uint8_t space[KEY_BYTES_MAX];
    struct event_filter filter = {.has_no_values = true};
    event_filter_set_key(&filter, bytes_of("b"), space);
    add_revisions(1, 3, 300);
    add_to(history, 4, "bb", 1);
    uint64_t position;
    cr_assert_eq(read_from(history, &filter, 1, 5, &position), TL_OK);
    cr_assert_eq(position, 5);
    cr_assert_eq(events->count, 2 * (EVENT_HEAD_BYTES + 1 + ROW_HEADER_BYTES));
}

Test(history, a_dropped_previous_row_compacts_only_the_watches_that_want_it)
{
    add_revisions(1, 1, 1);
    history_add(history,
                &(struct event){.revision = 2, .key = bytes_of("a"), .is_previous_dropped = true});
    const struct event_filter filter = {.has_previous = true};
    uint64_t position;
    cr_assert(read_from(history, &filter, 0, 2, &position) == TL_OK && position == 1);
    cr_assert_eq(read_from(history, &filter, 1, 2, &position), TL_ERR_COMPACTED);
    cr_assert(read_from(history, &all, 1, 2, &position) == TL_OK && position == 2);
}

Test(history, the_oldest_block_of_all_histories_is_dropped)
{
    pool.base_bytes = 10 * pool.block_bytes;
    struct history *other = history_create(&pool, 6);
    add_to(other, 7, "a", 1);
    pool.now_ms++;
    add_revisions(1, 100, 500);
    cr_assert_leq(pool.bytes, pool.base_bytes);
    cr_assert_eq(history_first(other), 8);
    uint64_t first = history_first(history);
    uint64_t position;
    cr_assert(first > 50 && first < 100);
    cr_assert_eq(read_from(history, &all, first - 2, 100, &position), TL_ERR_COMPACTED);
    expect_revisions(history, first, 100);
    history_destroy(other);
}

Test(history, rewound_revisions_can_be_added_again)
{
    add_revisions(1, 50, 500);
    for (uint64_t revision = 50; revision >= 1; revision--) {
        history_rewind(history, revision);
        add_revisions(revision + 1, 50, 500);
        expect_revisions(history, 1, 50);
    }
}

/* ---- memory ---- */

static uint32_t run_steps(void)
{
    uint32_t count = 1;
    while (history_pool_step(&pool)) count++;
    return count;
}

static bool never(void *context)
{
    (void)context;
    return false;
}

/* Indexes the events after a revision, and checks that the index finds the first of them. */
static void expect_indexed(struct history *in, uint64_t after)
{
    const struct history_cursor cursor = history_seek(in, after);
    struct event event;
    cr_assert(history_index(in, &cursor, never, NULL));
    cr_assert(history_find(&cursor, HISTORY_ABOVE, bytes_of("a"), &event));
    cr_assert_eq(event.revision, after + 1);
}

Test(history, recent_events_use_the_extra_memory_until_they_expire)
{
    pool.base_bytes = 100000;
    pool.extra_bytes = 4000000;
    pool.is_extended = true;
    for (uint64_t second = 1; second <= 1000; second++) {
        pool.now_ms += 1000;
        add_revisions(second, second, 2000);
        (void)run_steps();
    }
    cr_assert_eq(history_first(history), 400);
    cr_assert_eq(history_age_ms(history), HISTORY_AGE_MS + 1000);

    add_revisions(1001, 3000, 2000);
    cr_assert_eq(history_age_ms(history), 0);
    uint64_t first = history_first(history);
    expect_indexed(history, first);
    (void)run_steps();
    size_t bytes = pool.bytes + pool.index_bytes;
    cr_assert(history_first(history) == first && bytes > 4090000 && bytes <= 4100000);

    pool.now_ms += 1000 * (int64_t)HISTORY_AGE_MS;
    cr_assert_gt(run_steps(), 100);
    cr_assert(pool.bytes >= 100000 && pool.bytes < 104000);
    expect_revisions(history, history_first(history), 3000);
}

Test(history, the_extra_memory_is_used_only_while_extended_and_returns_in_steps)
{
    pool.base_bytes = 100000;
    pool.extra_bytes = 4000000;
    add_revisions(1, 1000, 300);
    cr_assert(pool.bytes > 95000 && pool.bytes <= 100000);

    pool.is_extended = true;
    add_revisions(1001, 3000, 300);
    cr_assert(run_steps() == 1 && pool.bytes > 1500000 && history_pool_exceeds_base(&pool));

    pool.is_extended = false;
    size_t bytes = pool.bytes;
    add_revisions(3001, 3010, 300);
    cr_assert(pool.bytes < bytes && pool.bytes > bytes - 10 * pool.block_bytes);
    cr_assert_gt(run_steps(), 40);
    cr_assert_not(history_pool_exceeds_base(&pool));
    add_revisions(3011, 3020, 300);
    cr_assert(pool.bytes > 95000 && pool.bytes <= 100000);
    expect_revisions(history, history_first(history), 3020);
}

Test(history, the_distance_counts_the_events_of_all_histories)
{
    struct history *other = history_create(&pool, 0);
    add_to(other, 1, "a", 1);
    add_revisions(1, 100, 1000);
    uint64_t bytes = 200 * (EVENT_HEAD_BYTES + 1 + ROW_HEADER_BYTES + 1000);
    cr_assert(history_distance_bytes(other, 0) == bytes && history_distance_bytes(other, 1) == 0);

    struct history *copy = history_create(&pool, 100);
    struct history_piece piece = {.last = 100};
    struct buf *copied = history_get_piece(history, SIZE_MAX, &piece);
    history_prepend(copy, &piece);
    buf_release(copied);
    for (struct history **in = (struct history *[]){history, copy, NULL}; *in != NULL; in++) {
        uint64_t distance = history_distance_bytes(*in, 50);
        cr_assert(distance <= bytes / 2 && distance >= bytes / 2 - pool.block_bytes);
    }
    history_destroy(copy);
    history_destroy(other);
}

Test(history, no_sizes_of_events_waste_memory)
{
    for (uint32_t bytes = 1; bytes < 2 * pool.block_bytes; bytes += 97) {
        for (uint32_t small_count = 0; small_count < 2; small_count++) {
            history_skip(history, 0);
            (void)run_steps();
            size_t used_bytes = 0;
            for (uint64_t revision = 1; revision <= 100; revision++) {
                uint32_t value_bytes = revision % (small_count + 1) == 0 ? bytes : 0;
                add_revisions(revision, revision, value_bytes);
                used_bytes += 2 * (EVENT_HEAD_BYTES + 1 + ROW_HEADER_BYTES + value_bytes);
                expect_indexed(history, revision / 2);
            }
            cr_assert_leq(pool.bytes, used_bytes * 16 / 15 + pool.block_bytes);
        }
    }
}

Test(history, a_large_history_is_freed_in_steps)
{
    for (uint64_t last = 20000; last <= 40000; last += 20000) {
        add_revisions(last - 19999, last, 1);
        expect_indexed(history, last - 20000);
        history_skip(history, last);
        cr_assert(history_pool_step(&pool) && pool.bytes > 0 && pool.index_bytes > 0);
    }
    (void)run_steps();
    cr_assert(pool.bytes == 0 && pool.index_bytes == 0);
}

Test(history, many_reads_of_quiet_ranges_skip_the_other_events_and_miss_none)
{
    /* Among the rare keys, the lower ones change later. */
    for (uint64_t revision = 1; revision <= 100000; revision++) {
        const char rare[] = {'r', (char)(101 - revision / 1000), 0};
        add_to(history, revision, revision % 1000 == 0 ? rare : "s", 0);
    }
    uint32_t reads_count = 0;
    for (uint32_t i = 0; i < 1000; i++) {
        uint32_t count = i % 50 == 49 ? 40 : i % 3;
        const uint8_t start[] = {'r', (uint8_t)(1 + i % 60)};
        const uint8_t end[] = {'r', (uint8_t)(start[1] + count)};
        const struct event_filter filter = {.start = bytes_make(start, 2),
                                            .end = bytes_make(end, 2)};
        size_t bytes = 0;
        for (uint64_t position = i; position < 100000; reads_count++) {
            cr_assert_eq(read_from(history, &filter, position, 100000, &position), TL_OK);
            bytes += events->count;
        }
        cr_assert_eq(bytes, count * (EVENT_HEAD_BYTES + 2 + ROW_HEADER_BYTES));
    }
    cr_assert_lt(reads_count, 1000 * (100000 / HISTORY_READ_EVENTS) / 5);
}

/* ---- pieces ---- */

static void copy_piece(struct history *to, size_t bytes_max)
{
    struct history_piece piece = {.last = history_first(to) - 1};
    struct buf *copied = history_get_piece(history, bytes_max, &piece);
    cr_assert(piece.first <= piece.last && copied->count < bytes_max + 3 * pool.block_bytes);
    history_prepend(to, &piece);
    buf_release(copied);
}

Test(history, pieces_extend_a_history_and_its_index_and_keep_their_age)
{
    for (uint64_t revision = 1; revision <= 300; revision++) {
        add_revisions(revision, revision, (uint32_t)(revision * revision % 3000));
        pool.now_ms += 1000;
    }
    for (size_t bytes_max = 1; bytes_max < 20000; bytes_max *= 5) {
        struct history_pool own = {.base_bytes = 32u << 20, .block_bytes = 2000};
        struct history *copy = history_create(&own, 290);
        while (history_wants_older(copy)) {
            copy_piece(copy, bytes_max);
            expect_revisions(copy, history_first(copy), 290);
            expect_indexed(copy, 289);
            expect_indexed(copy, history_first(copy) - 1);
        }
        cr_assert_eq(history_first(copy), 1);
        cr_assert(history_age_ms(copy) > 250000 && history_age_ms(copy) <= 300000);
        history_destroy(copy);
    }
}

Test(history, an_oversized_revision_compacts_only_the_watches_whose_events_do_not_fit)
{
    add_revisions(1, 1, 1);
    add_oversized(2);
    add_revisions(3, 3, 1);
    uint64_t position;
    cr_assert(read_from(history, &all, 0, 3, &position) == TL_OK && position == 1);
    cr_assert_eq(events->count, 2 * (EVENT_HEAD_BYTES + 1 + ROW_HEADER_BYTES + 1));
    cr_assert_eq(read_from(history, &all, 1, 3, &position), TL_ERR_COMPACTED);
    expect_revisions(history, 3, 3);

    const struct event_filter half = {.start = bytes_of("b")};
    cr_assert(read_from(history, &half, 1, 3, &position) == TL_OK && position == 2);
    cr_assert_gt(events->count, EVENT_REVISION_BYTES_MAX / 2);
}

Test(history, a_piece_begins_after_the_newest_oversized_revision)
{
    add_oversized(1);
    add_revisions(2, 2, 1);
    add_oversized(3);
    add_revisions(4, 5, 1);
    struct history_piece piece = {.last = 5};
    buf_release(history_get_piece(history, SIZE_MAX, &piece));
    cr_assert_eq(piece.first, 4);

    history_rewind(history, 2);
    cr_assert_gt(history_first_shared(history), 1);
}

Test(history, pieces_do_not_displace_newer_events)
{
    add_revisions(1, 300, 1000);
    pool.now_ms++;
    struct history_pool own = {.base_bytes = 100000, .block_bytes = 4096};
    struct history *copy = history_create(&own, 300), *other = history_create(&own, 0);
    add_to(other, 1, "a", 1);
    while (history_wants_older(copy)) copy_piece(copy, 10000);
    cr_assert(own.bytes > 90000 && own.bytes <= 100000 && history_first(other) == 1);
    expect_revisions(copy, history_first(copy), 300);
    history_destroy(copy);
    history_destroy(other);
}

/* ---- storing the history in a table ---- */

static char dir[TMPDIR_PATH_BYTES_MAX];
static struct table *table;

static void begin_table(void)
{
    begin();
    tmpdir_create(dir);
    const struct table_options options = {
        .dir = dir, .group = 1, .map_bytes = 1u << 30, .readers_max = 4};
    cr_assert_eq(table_open(&options, &table, NULL), TL_OK);
}

static void end_table(void)
{
    table_close(table);
    tmpdir_destroy(dir);
    end();
}

TestSuite(history_table, .init = begin_table, .fini = end_table, .timeout = 600);

/* Returns a digest of all items of a table, including its history. */
static struct hash128 digest_items(struct table *read)
{
    struct table_reader *reader;
    struct table_cursor cursor;
    raft_index index;
    cr_assert_eq(table_reader_create(read, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, NULL), TL_OK);
    cr_assert_eq(table_cursor_open(&cursor, reader, bytes_make(NULL, 0), false, NULL), TL_OK);

    struct hash128 digest = {0, 0};
    while (cursor.is_found) {
        digest_add(&digest, hash_parts((struct bytes[]){cursor.env_key, cursor.value}, 2));
        cr_assert_eq(table_cursor_next(&cursor, NULL), TL_OK);
    }
    table_cursor_close(&cursor);
    table_reader_destroy(reader);
    return digest;
}

/* Flushes the memtable, and checks that a rebuild has the same result. */
static void flush_in_both_ways(const struct memtable *memtable)
{
    char other_dir[TMPDIR_PATH_BYTES_MAX];
    tmpdir_create(other_dir);
    const struct table_rebuild_options rebuild = {.dir = other_dir, .map_bytes = 1u << 30};
    struct table_reader *reader;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_rebuild(reader, memtable, &rebuild, NULL), TL_OK);
    table_reader_destroy(reader);
    cr_assert_eq(table_flush(table, memtable, NULL), TL_OK);

    const struct table_options options = {
        .dir = other_dir, .map_bytes = 1u << 30, .readers_max = 1};
    struct table *other;
    cr_assert_eq(table_open(&options, &other, NULL), TL_OK);
    cr_assert(hash_equal(digest_items(other), digest_items(table)));
    table_close(other);
    tmpdir_destroy(other_dir);
}

/* Flushes the history up to `revision`, reloads it from the table, and returns its oldest
 * revision. */
static uint64_t flush_and_load(uint64_t revision, size_t bytes_max, uint64_t last_with_events)
{
    struct group_state state = *table_state(table);
    struct memtable *memtable = memtable_create(state.index);
    struct history_delta *delta =
        history_delta_create(history, state.revision, revision, bytes_max);
    delta->kept_bytes_max = KEPT_BYTES;
    delta->kind = ENV_KEY_HISTORY;
    memtable_add_history(memtable, delta);
    state = (struct group_state){
        .index = state.index + 1, .revision = revision, .formats = FORMATS_OLDEST};
    memtable_publish(memtable, state.index);
    memtable_freeze(memtable, &state, bytes_make(NULL, 0));
    flush_in_both_ways(memtable);
    memtable_destroy(memtable);

    struct table_reader *reader;
    struct table_totals totals;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &state.index, NULL), TL_OK);
    cr_assert_eq(table_verify(reader, NULL, NULL, &totals, NULL), TL_OK);
    table_reader_destroy(reader);

    struct history *loaded = history_create(&pool, 0);
    cr_assert(history_load(loaded, table, ENV_KEY_HISTORY));
    uint64_t first = history_first(loaded);
    expect_revisions(loaded, first, last_with_events);
    history_destroy(loaded);
    return first;
}

Test(history_table, a_table_keeps_the_newest_events_without_a_gap)
{
    for (uint64_t last = 20; last <= 1000; last += 20) {
        /* With values of 383 bytes, each revision takes 1,000 bytes of event history. */
        add_revisions(last - 19, last, 383);
        uint64_t kept_count = last + 1 - flush_and_load(last, KEPT_BYTES, last);
        cr_assert(kept_count >= TL_MIN(last, 240u) && kept_count <= 262, "%d", (int)kept_count);
    }
}

Test(history_table, small_flushes_extend_the_last_segment)
{
    add_revisions(1, 2, 383);
    for (uint64_t revision = 2; revision < 50; revision++) {
        cr_assert_eq(flush_and_load(revision, KEPT_BYTES, 2), 1);
    }
    struct table_reader *reader;
    raft_index index;
    uint64_t items_count;
    cr_assert_eq(table_reader_create(table, &reader), TL_OK);
    cr_assert_eq(table_reader_begin(reader, &index, NULL), TL_OK);
    cr_assert_eq(table_items_count(reader, &items_count, NULL), TL_OK);
    cr_assert_eq(items_count, 1);
    table_reader_destroy(reader);
}

Test(history_table, a_flush_that_leaves_out_revisions_deletes_all_older_ones)
{
    add_revisions(1, 10, 383);
    cr_assert_eq(flush_and_load(10, KEPT_BYTES, 10), 1);
    add_revisions(11, 400, 383);
    uint64_t first = flush_and_load(400, KEPT_BYTES / 2, 400);
    cr_assert(first > 260 && first < 272);
    history_skip(history, 405);
    cr_assert_eq(flush_and_load(405, KEPT_BYTES, 405), 406);
}

Test(history_table, the_newest_revision_is_kept_whatever_its_size)
{
    add_revisions(1, 2, VALUE_BYTES_MAX);
    cr_assert_eq(flush_and_load(2, KEPT_BYTES, 2), 2);
    cr_assert_eq(flush_and_load(3, KEPT_BYTES, 2), 3); /* Flush a revision that has no events. */
}

Test(history_table, a_table_keeps_only_the_revisions_after_an_oversized_revision)
{
    add_revisions(1, 2, 1);
    cr_assert_eq(flush_and_load(2, SIZE_MAX, 2), 1);
    add_oversized(3);
    cr_assert_eq(flush_and_load(3, SIZE_MAX, 3), 4);
    add_oversized(4);
    add_revisions(5, 6, 1);
    cr_assert_eq(flush_and_load(6, SIZE_MAX, 6), 5);
}
