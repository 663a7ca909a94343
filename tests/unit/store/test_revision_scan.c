/* Tests that a scan at a past revision returns the rows of that revision, while writes and flushes
 * continue. */

#include <stdio.h>

#include "rows.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/base/prng.h"
#include "trilith/store/history.h"
#include "trilith/store/range_counts.h"
#include "trilith/store/revision_scan.h"

#define KEYS_COUNT 40u
#define KEY_BYTES 3u
#define EVENTS_PER_REVISION 3u
#define ROW_BYTES_MAX 128u

static char dir[TMPDIR_PATH_BYTES_MAX];
static struct table *table;
static struct views *views;
static struct view_reader *reader;
static struct history_pool pool;
static struct history *history;
static struct history *deletions;
static uint64_t create_revisions[KEYS_COUNT];
static struct tl_fault fault;
static struct prng prng;

/* A model of the database: the revision of each key, or 0 if the key is absent. */
struct state {
    uint64_t revisions[KEYS_COUNT];
};
static struct state present;
static struct state seen;
/* The lowest position in scan order that the next returned row may have. */
static uint32_t next_seen;
static bool is_reverse;
static bool has_no_values;
static bool has_no_rows; /* true if `seen` gets a 1 for each row */

static void begin(void)
{
    tmpdir_create(dir);
    const struct table_options options = {
        .dir = dir, .group = 1, .map_bytes = 64u * 1024u * 1024u, .readers_max = 4};
    cr_assert_eq(table_open(&options, &table, &fault), TL_OK, "%s", fault.reason);
    views = views_create(table);
    cr_assert_eq(view_reader_create(views, &reader), TL_OK);
    pool = (struct history_pool){.base_bytes = 64u << 20, .block_bytes = 4096};
    history = history_create(&pool, 0);
    deletions = history_create(&pool, 0);
    prng_init(&prng, 1);
}

static void end(void)
{
    history_destroy(history);
    history_destroy(deletions);
    cr_assert_eq(pool.index_bytes, 0);
    view_reader_destroy(reader);
    views_destroy(views);
    table_close(table);
    tmpdir_destroy(dir);
}

TestSuite(revision_scan, .init = begin, .fini = end, .timeout = 600);

static struct bytes key_of(uint32_t number)
{
    static char keys[KEYS_COUNT + 1][KEY_BYTES + 1];
    (void)snprintf(keys[number], sizeof keys[number], "k%02u", number % 100);
    return bytes_of(keys[number]);
}

static struct bytes row_of(uint32_t number, uint8_t *out_row)
{
    if (present.revisions[number] == 0) return bytes_make(NULL, 0);
    rows_fill(out_row, present.revisions[number], key_of(number));
    struct bytes row = bytes_make(out_row, rows_bytes(key_of(number)));
    struct row_header header;
    cr_assert_eq(row_decode(row, true, &header), TL_OK);
    header.create_revision = create_revisions[number];
    row_encode_head(&header, bytes_make(NULL, 0), out_row);
    return row;
}

static void change(uint32_t number, bool is_deletion, bool is_previous_dropped)
{
    uint8_t previous[ROW_BYTES_MAX], row[ROW_BYTES_MAX], space[ENV_KEY_BYTES_MAX];
    struct event event = {.revision = views_applied(views) + 1,
                          .key = key_of(number),
                          .is_previous_dropped = is_previous_dropped};
    if (!is_previous_dropped) event.previous = row_of(number, previous);
    if (present.revisions[number] == 0) create_revisions[number] = event.revision;
    present.revisions[number] = is_deletion ? 0 : event.revision;
    event.row = row_of(number, row);
    history_add(history, &event);
    if (is_deletion)
        history_add(deletions, &(struct event){.revision = event.revision, .key = event.key});
    uint8_t *stored =
        memtable_put(views_active(views), event.revision,
                     env_key_make(ENV_KEY_ROW, event.key, space), event.row.count, 0, is_deletion);
    if (!is_deletion) memcpy(stored, row, event.row.count);
}

static void publish(void)
{
    raft_index index = views_applied(views) + 1;
    memtable_publish(views_active(views), index);
    views_publish(views, index);
}

/* Applies a log entry with random changes. Returns the state after the first `events_count`
 * changes. */
static struct state apply_random(uint32_t events_count)
{
    struct state state = present;
    uint32_t first = (uint32_t)prng_below(&prng, KEYS_COUNT);
    for (uint32_t i = 0; i < EVENTS_PER_REVISION; i++) {
        uint32_t number = (first + 7 * i) % KEYS_COUNT;
        change(number, present.revisions[number] != 0 && prng_below(&prng, 2) == 0, false);
        if (i < events_count) state = present;
    }
    publish();
    if (prng_below(&prng, 200) == 0) {
        struct group_state final = rows_final(views_applied(views));
        views_freeze(views, &final, bytes_of("conf"));
        cr_assert_eq(table_flush(table, views_oldest_frozen(views), &fault), TL_OK);
        views_flushed(views);
    }
    return state;
}

static bool on_row(void *context, struct bytes key, struct bytes row)
{
    (void)context;
    uint32_t number = (uint32_t)(key.data[1] - '0') * 10 + (uint32_t)(key.data[2] - '0');
    uint32_t place = is_reverse ? KEYS_COUNT - number : number;
    cr_assert_geq(place, next_seen, "the keys are in order");
    next_seen = place + 1;
    seen.revisions[number] = 1;
    if (has_no_rows) return true;
    struct row_header header;
    cr_assert_eq(row_decode(row, !has_no_values, &header), TL_OK);
    cr_assert(has_no_values || bytes_equal(row_value(row, &header), key));
    seen.revisions[number] = header.revision;
    return true;
}

static bool is_time_up(void *context)
{
    (void)context;
    return prng_below(&prng, 8) == 0;
}

static struct revision_scan make_scan(uint32_t first, uint32_t limit)
{
    seen = (struct state){};
    next_seen = 0;
    return (struct revision_scan){.start = key_of(first),
                                  .end = limit < KEYS_COUNT ? key_of(limit) : bytes_make(NULL, 0),
                                  .is_single = limit == first + 1,
                                  .revision = views_applied(views),
                                  .on_row = on_row,
                                  .is_time_up = is_time_up};
}

static enum tl_err run_slice(struct revision_scan *scan, bool *out_is_done)
{
    raft_index applied;
    cr_assert_eq(view_begin(reader, &applied, &fault), TL_OK);
    enum tl_err err =
        revision_scan_run(scan, reader, history, deletions, applied, out_is_done, &fault);
    view_end(reader);
    return err;
}

Test(revision_scan, later_events_are_undone)
{
    for (uint32_t round = 0; round < 500; round++) {
        (void)apply_random(0);
        uint32_t first = (uint32_t)prng_below(&prng, KEYS_COUNT);
        uint32_t limit =
            round % 4 == 0 ? first + 1 : (uint32_t)prng_between(&prng, first + 1, KEYS_COUNT);
        struct revision_scan scan = make_scan(first, limit);
        scan.events_count = (uint32_t)prng_below(&prng, EVENTS_PER_REVISION + 1);
        struct state expected = apply_random(scan.events_count);
        for (uint64_t i = prng_below(&prng, 10); i > 0; i--) (void)apply_random(0);
        for (bool is_done = false; !is_done; (void)apply_random(0)) {
            cr_assert_eq(run_slice(&scan, &is_done), TL_OK);
        }
        revision_scan_deinit(&scan);
        for (uint32_t i = 0; i < KEYS_COUNT; i++) {
            uint64_t revision = i >= first && i < limit ? expected.revisions[i] : 0;
            cr_assert_eq(seen.revisions[i], revision, "round %u, key %u", round, i);
        }
    }
}

Test(revision_scan, rows_and_counts_are_exact_in_both_directions_while_blocks_are_dropped)
{
    pool.base_bytes = 32 * pool.block_bytes;
    for (uint32_t round = 0; round < 500; round++) {
        uint32_t first = (uint32_t)prng_below(&prng, KEYS_COUNT / 2);
        uint32_t limit = (uint32_t)prng_between(&prng, first + 2, KEYS_COUNT);
        uint32_t after = (uint32_t)prng_below(&prng, KEYS_COUNT);
        bool has_after = prng_below(&prng, 2) == 0;
        struct revision_scan scan = make_scan(first, limit);
        scan.is_reverse = is_reverse = round % 2 == 0;
        scan.has_no_values = has_no_values = round % 3 == 0;
        scan.has_no_rows = has_no_rows = round % 5 == 0;
        if (has_after) revision_scan_skip(&scan, key_of(after));
        struct state expected = present;
        for (uint64_t i = prng_below(&prng, 30); i > 0; i--) (void)apply_random(0);
        for (bool is_done = false; !is_done;) {
            cr_assert_eq(run_slice(&scan, &is_done), TL_OK);
            if (prng_below(&prng, 8) == 0) (void)apply_random(0);
        }
        revision_scan_deinit(&scan);
        for (uint32_t i = 0; i < KEYS_COUNT; i++) {
            bool is_skipped = has_after && (is_reverse ? i >= after : i <= after);
            uint64_t revision = i >= first && i < limit && !is_skipped ? expected.revisions[i] : 0;
            if (has_no_rows) revision = revision > 0;
            cr_assert_eq(seen.revisions[i], revision, "round %u, key %u", round, i);
        }
    }
}

static enum tl_err scan_at(uint64_t revision, uint32_t first, uint32_t limit)
{
    struct revision_scan scan = make_scan(first, limit);
    scan.revision = revision;
    scan.has_no_rows = has_no_rows;
    enum tl_err err = TL_OK;
    for (bool is_done = false; err == TL_OK && !is_done;) err = run_slice(&scan, &is_done);
    revision_scan_deinit(&scan);
    return err;
}

Test(revision_scan, only_replaced_and_deleted_keys_need_their_events)
{
    for (uint32_t i = 0; i < KEYS_COUNT; i += 2) change(i, false, false);
    publish();
    const struct state expected = present;
    change(10, false, false);
    change(15, false, false);
    change(20, true, false);
    publish();
    history_skip(history, 2);
    cr_assert_eq(scan_at(1, 11, 20), TL_OK);
    for (uint32_t i = 11; i < 20; i++) cr_assert_eq(seen.revisions[i], expected.revisions[i]);
    cr_assert_eq(scan_at(1, 13, 14), TL_OK);
    cr_assert_eq(scan_at(1, 0, 11), TL_ERR_COMPACTED);
    cr_assert_eq(scan_at(1, 11, 21), TL_ERR_COMPACTED);
    cr_assert_eq(scan_at(1, 20, 21), TL_ERR_COMPACTED);
    has_no_rows = true;
    cr_assert_eq(scan_at(1, 0, 20), TL_OK);
    for (uint32_t i = 0; i < 20; i++) cr_assert_eq(seen.revisions[i], expected.revisions[i]);
    cr_assert_eq(scan_at(1, 11, 21), TL_ERR_COMPACTED);
    history_skip(deletions, 2);
    cr_assert_eq(scan_at(1, 11, 20), TL_ERR_COMPACTED);
}

Test(revision_scan, a_single_key_needs_no_event_after_its_first)
{
    change(5, false, false);
    change(6, false, false);
    publish();
    struct revision_scan changed = make_scan(5, 6);
    struct revision_scan unchanged = make_scan(6, 7);
    for (uint32_t i = 0; i < 1000; i++) {
        change(5, false, false);
        publish();
    }
    bool is_done; /* whether the scan has finished */
    cr_assert(run_slice(&changed, &is_done) == TL_OK && is_done);
    cr_assert(run_slice(&unchanged, &is_done) == TL_OK && is_done);
    cr_assert(seen.revisions[5] == changed.revision && seen.revisions[6] == changed.revision);
    revision_scan_deinit(&changed);
    revision_scan_deinit(&unchanged);
}

Test(revision_scan, a_dropped_previous_row_matters_only_within_the_range)
{
    change(5, false, false);
    publish();
    struct revision_scan outside = make_scan(6, 7);
    struct revision_scan inside = make_scan(5, 6);
    change(5, true, true);
    publish();
    bool is_done;
    cr_assert_eq(run_slice(&outside, &is_done), TL_OK);
    cr_assert_eq(run_slice(&inside, &is_done), TL_ERR_COMPACTED);
    revision_scan_deinit(&outside);
    revision_scan_deinit(&inside);
    has_no_rows = true;
    cr_assert(scan_at(1, 0, KEYS_COUNT) == TL_OK && seen.revisions[5] == 1);
}

Test(revision_scan, the_pages_of_lists_at_many_revisions_examine_each_event_once)
{
    static struct state states[300];
    for (uint32_t i = 0; i < TL_COUNT_OF(states); i++)
        states[i] = apply_random(EVENTS_PER_REVISION);
    cr_assert_eq(pool.index_bytes, 0, "writes alone index nothing");

    const uint32_t lists_count = 30;
    for (uint32_t list = 0; list < lists_count; list++) {
        uint64_t at = prng_below(&prng, TL_COUNT_OF(states));
        for (uint32_t first = 0; first < KEYS_COUNT; first += 2) {
            cr_assert_eq(scan_at(at + 1, first, first + 2), TL_OK);
            for (uint32_t i = first; i < first + 2; i++)
                cr_assert_eq(seen.revisions[i], states[at].revisions[i]);
            (void)apply_random(0);
        }
    }
    /* A deletion is in both histories. */
    uint64_t events_max = 2 * EVENTS_PER_REVISION * views_applied(views);
    cr_assert_leq(pool.scan_steps_count, lists_count * KEYS_COUNT + events_max);
}

static bool is_always_up(void *context)
{
    (void)context;
    return true;
}

Test(revision_scan, a_scan_with_short_slices_catches_up_with_the_writes)
{
    const struct state expected = apply_random(EVENTS_PER_REVISION);
    struct revision_scan scan = make_scan(0, KEYS_COUNT);
    scan.is_time_up = is_always_up;
    bool is_done = false;
    for (uint32_t slice = 0; slice < 1000 && !is_done; slice++) {
        for (uint32_t i = 0; i < 3; i++) (void)apply_random(0);
        cr_assert_eq(run_slice(&scan, &is_done), TL_OK);
    }
    revision_scan_deinit(&scan);
    cr_assert(is_done);
    cr_assert_arr_eq(&seen, &expected, sizeof seen);
}

Test(revision_scan, a_scan_that_outlasts_the_events_continues_up_to_the_next_change)
{
    for (uint32_t i = 0; i < KEYS_COUNT; i++) change(i, false, false);
    publish();
    struct revision_scan scan = make_scan(0, KEYS_COUNT);
    scan.is_time_up = is_always_up;
    change(1, false, false);
    change(5, false, false);
    change(30, true, false);
    publish();
    bool is_done = false;
    while (next_seen < 3) cr_assert_eq(run_slice(&scan, &is_done), TL_OK);
    history_rewind(history, 2); /* drops the index, which the scan must build again */
    enum tl_err err = TL_OK;
    while (err == TL_OK && !is_done) {
        if (next_seen == 10) history_skip(history, 2);
        err = run_slice(&scan, &is_done);
    }
    revision_scan_deinit(&scan);
    cr_assert_eq(err, TL_ERR_COMPACTED);
    for (uint32_t i = 0; i < KEYS_COUNT; i++) cr_assert_eq(seen.revisions[i], i < 30 ? 1 : 0);
}

Test(revision_scan, counts_are_bounded_and_end_with_the_table)
{
    struct range_counts *counts = history_range_counts(history);
    for (uint64_t revision = 0; revision <= RANGE_COUNTS_MAX; revision++) {
        range_counts_put(
            counts, NULL,
            (struct range_count){revision, buf_copy(key_of(1)), buf_copy(key_of(9)), 8});
    }
    cr_assert_null(range_counts_find(counts, 0, key_of(2), key_of(9)));
    cr_assert_null(range_counts_find(counts, 1, key_of(0), key_of(9)));
    cr_assert_null(range_counts_find(counts, 1, key_of(2), key_of(8)));
    cr_assert_not_null(range_counts_find(counts, 1, key_of(2), key_of(9)));
    history_skip(history, 0);
    cr_assert_null(range_counts_find(counts, 1, key_of(2), key_of(9)));
}
