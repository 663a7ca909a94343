/* Tests of the event history in memory, and of flushing it to a table and loading it again. */

#include <criterion/criterion.h>
#include <stdlib.h>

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
    pool = (struct history_pool){.bytes_max = 32u << 20, .block_bytes = 4096};
    history = history_create(&pool, 0);
    events = buf_create(HISTORY_READ_BYTES_MAX);
}

static void end(void)
{
    history_destroy(history);
    buf_release(events);
    cr_assert_eq(pool.bytes, 0);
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
    pool.bytes_max = 10 * pool.block_bytes;
    struct history *other = history_create(&pool, 6);
    add_to(other, 7, "a", 1);
    add_revisions(1, 100, 500);
    cr_assert_leq(pool.bytes, pool.bytes_max);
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
