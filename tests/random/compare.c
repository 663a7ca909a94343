/* compare.c - compares a replica with the model, at the index that the replica has applied. */

#include "random.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "src/store/env/lmdb_walk.h"
#include "trilith/store/file_check.h"
#include "trilith/store/revision_scan.h"
#include "trilith/store/scan.h"

#define COUNTS_PER_COMPARISON 4u

struct tl_fault fault;

void require_ok(enum tl_err err, const char *call)
{
    if (err == TL_OK) return;
    fprintf(stderr, "%s: %s: %s\n", call, tl_err_text(err), fault.reason);
    abort();
}

static void require_equal(const struct replica *replica, uint64_t found, uint64_t expected,
                          const char *name)
{
    if (found == expected) return;
    raft_index index = replica->state.group.index;
    fprintf(stderr,
            "after entry %" PRIu64 " (command type %u), %s is %" PRIu64 ", expected %" PRIu64 "\n",
            index, command_type_of(entry_payload(replica->run->log[index - 1].entry)), name, found,
            expected);
    abort();
}
#define SAME(found, expected) \
    require_equal(replica, (uint64_t)(found), (uint64_t)(expected), #found)
#define HOLDS(condition) SAME(condition, true)

static void compare_result(const struct replica *replica, const struct kv_result *result,
                           const struct kv_result *expected)
{
    SAME(result->status, expected->status);
    HOLDS(kv_result_is_valid(result));
    if (result->status == KV_PREPARED) return; /* the model has no votes */
    SAME(result->flags, expected->flags);
    SAME(result->revision, expected->revision);
    SAME(result->version, expected->version);
    SAME(result->raw_number, expected->raw_number);
    HOLDS(bytes_equal(result->results, expected->results));
}

void compare_step(struct replica *replica, const struct kv_result *result)
{
    const struct group_state *state = &replica->state.group;
    const struct model_step *step = model_step(&replica->run->model, state->index);
    if (result != NULL) compare_result(replica, result, &step->result);

    SAME(state->revision, step->revision);
    SAME(state->rows_count, step->rows_count);
    SAME(group_state_records_count(state), step->records_count);
    SAME(state->formats, step->formats);
    SAME(state->compacted_revision, step->compacted_revision);
    SAME(state->lease_time_us, step->lease_time_us);
    SAME(state->deadlines_count, step->deadlines_count);
    SAME(state->leases_count, step->leases_count);
    SAME(state->intents_count, step->intents_count);
    SAME(state->commits_count, step->commits_count);
    SAME(state->fence_us, step->fence_us);
    SAME(state->hold_id, step->hold_id);
    SAME(state->is_read_only, step->is_read_only);
    HOLDS(bytes_equal(group_state_message(state), step->message));
    SAME(state->clock_us, step->clock_us);
    HOLDS(hash_equal(state->versions_digest, step->versions_digest));

    /* The digest must not depend on when a replica has flushed or restarted. */
    struct hash128 digest = group_state_digest(state),
                   *first = &replica->run->log[state->index - 1].digest;
    if (hash_equal(*first, (struct hash128){})) *first = digest;
    HOLDS(hash_equal(digest, *first));
}

void compare_page_size(const char *dir, uint32_t old_page_bytes)
{
    struct lmdb_file file;
    REQUIRE_OK(lmdb_file_open(dir, GROUP, &file, &fault));
    TL_ASSERT(file.version.main.page_bytes == (old_page_bytes != 0 ? old_page_bytes : 4 * KIB));
    lmdb_file_close(&file);
}

/* ---- rows ---- */

/* Returns whether a row, which is empty for an absent key, is the model's version. */
static bool is_version(struct bytes row, struct bytes key, const struct model_version *version)
{
    if (version == NULL || !version->exists) return row.count == 0;
    struct buf *expected = model_encode_row(key, version);
    bool is_equal = bytes_equal(row, buf_bytes(expected));
    buf_release(expected);
    return is_equal;
}

struct walk {
    const struct replica *replica;
    bool is_reverse;
    struct bytes last;
    uint64_t rows_count;
};

static bool on_item(void *context, struct bytes env_key, struct bytes row)
{
    struct walk *walk = context;
    const struct replica *replica = walk->replica;
    if (env_key.data[0] != ENV_KEY_ROW) return false;
    int order = bytes_compare(env_key, walk->last);
    HOLDS(walk->is_reverse ? order < 0 : order > 0);
    walk->last = env_key;

    struct bytes key = bytes_skip(env_key, 1);
    HOLDS(is_version(row, key, model_find(&replica->run->model, key, replica->state.group.index)));
    walk->rows_count += row.data != NULL;
    return true;
}

static bool on_counted_row(void *context, struct bytes key, struct bytes row)
{
    (void)key, (void)row;
    ++*(uint64_t *)context;
    return true;
}

static void on_skipped(void *context, uint64_t rows_count)
{
    *(uint64_t *)context += rows_count;
}

static bool is_time_up(void *context)
{
    (void)context;
    return one_in(16);
}

static uint64_t count_in_model(const struct model *model, const struct scan_range *range,
                               raft_index index)
{
    uint64_t count = 0;
    for (size_t i = 0; i < model->keys_count; i++) {
        struct bytes key = buf_bytes(model->keys[i].key);
        if (!bytes_are_within(key, range->start, range->end)) continue;
        const struct model_version *version = model_find(model, key, index);
        count += version != NULL && version->exists;
    }
    return count;
}

/* Counts the current keys of a range in pages of random sizes. */
static void compare_count(const struct replica *replica, struct view_reader *reader,
                          struct scan_range range)
{
    uint64_t expected = count_in_model(&replica->run->model, &range, replica->state.group.index);
    uint64_t count = 0;
    for (bool is_last = false; !is_last;) {
        struct scan_page page = {.range = range,
                                 .rows_max = one_in(2) ? UINT32_MAX : any_size(10000),
                                 .bytes_max = SIZE_MAX,
                                 .is_time_up = is_time_up};
        REQUIRE_OK(scan_run(reader, &page, &fault));
        count += page.rows_count;
        is_last = page.is_last;
        range.after = bytes_make(page.next, page.next_bytes);
    }
    SAME(count, expected);
}

/* Returns whether a restore has loaded a row with a revision that the group had not reached at
 * `index`. A scan at that index would conclude that the row was written later. */
static bool has_future_row(const struct model *model, raft_index index)
{
    for (size_t i = 0; i < model->keys_count; i++) {
        const struct model_version *version =
            model_find(model, buf_bytes(model->keys[i].key), index);
        if (version == NULL || !version->exists) continue;
        if (TL_MAX(version->header.revision, version->header.create_revision) >
            model_step(model, index)->revision) {
            return true;
        }
    }
    return false;
}

/* Counts the keys that a range had at a random index, unless the histories are too short. */
static void compare_past_count(const struct replica *replica, struct view_reader *reader,
                               const struct scan_range *range)
{
    const struct kv_state *state = &replica->state;
    const struct model *model = &replica->run->model;
    raft_index index = state->group.index + 1 - any_size((uint32_t)state->group.index);

    /* A load adds rows without a new revision, and a scan shows the last state of a revision. */
    uint64_t revision = model_step(model, index)->revision;
    while (index < state->group.index && model_step(model, index + 1)->revision == revision)
        index++;
    if (has_future_row(model, index)) return;

    uint64_t past_count = 0;
    struct revision_scan scan = {.start = range->start,
                                 .end = range->end,
                                 .has_no_rows = true,
                                 .revision = revision,
                                 .on_row = on_counted_row,
                                 .on_skipped = on_skipped,
                                 .is_time_up = is_time_up,
                                 .context = &past_count};
    enum tl_err err = TL_OK;
    for (bool is_done = false; err == TL_OK && !is_done;) {
        err = revision_scan_run(&scan, reader, state->history, state->deletions,
                                state->group.revision, &is_done, &fault);
    }
    revision_scan_deinit(&scan);
    if (err == TL_ERR_COMPACTED && scan.revision + 1 < history_first(state->history)) return;
    require_ok(err, "revision_scan_run()");
    SAME(past_count, count_in_model(model, range, index));
}

static void compare_counts(const struct replica *replica, struct view_reader *reader)
{
    static const uint8_t lowest_key[] = {0};
    const struct model *model = &replica->run->model;
    if (model->keys_count == 0 || replica->state.group.index == 0) return;
    for (uint32_t i = 0; i < COUNTS_PER_COMPARISON; i++) {
        struct scan_range range = {.start = bytes_make(lowest_key, 1)};
        if (one_in(2)) range.start = buf_bytes(model->keys[below(model->keys_count)].key);
        if (one_in(2)) range.end = buf_bytes(model->keys[below(model->keys_count)].key);
        compare_count(replica, reader, range);
        compare_past_count(replica, reader, &range);
    }
}

static bool on_past_row(void *context, struct bytes, struct bytes)
{
    *(bool *)context = true;
    return true;
}

/* Reads the key of a random event as it was before, which must fail if a purge hides that value. */
static void compare_past_value(const struct replica *replica, struct view_reader *reader)
{
    const struct kv_state *state = &replica->state;
    const struct model *model = &replica->run->model;
    size_t first = model_events_after(model, history_first(state->history) - 1);
    size_t end = model_events_after(model, state->group.revision);
    if (first == end || !replica->run->has_versions) return;
    const struct model_event *event = &model->events[first + below(end - first)];

    bool is_found = false;
    struct revision_scan scan = {.start = event->key,
                                 .is_single = true,
                                 .revision = event->revision - 1,
                                 .on_row = on_past_row,
                                 .is_time_up = is_time_up,
                                 .context = &is_found};
    enum tl_err err = TL_OK;
    for (bool is_done = false; err == TL_OK && !is_done;) {
        err = revision_scan_run(&scan, reader, state->history, state->deletions,
                                state->group.revision, &is_done, &fault);
    }
    revision_scan_deinit(&scan);
    if (event->previous.exists &&
        model_hides_value(model, event->key, scan.revision, state->group.index))
        HOLDS(err == TL_ERR_COMPACTED && !is_found);
}

static void compare_rows(const struct replica *replica)
{
    const struct model *model = &replica->run->model;
    struct view_reader *reader;
    raft_index index;
    REQUIRE_OK(view_reader_create(replica->views, &reader));
    REQUIRE_OK(view_begin(reader, &index, &fault));

    struct walk walk = {.replica = replica, .is_reverse = one_in(2)};
    const uint8_t start = (uint8_t)(ENV_KEY_ROW + walk.is_reverse);
    walk.last = bytes_make(&start, 1);
    REQUIRE_OK(view_walk(reader, walk.last, walk.is_reverse, on_item, &walk, &fault));
    SAME(walk.rows_count, replica->state.group.rows_count);

    for (size_t i = 0; i < model->keys_count; i += any_size(8)) {
        uint8_t space[ENV_KEY_BYTES_MAX];
        struct bytes key = buf_bytes(model->keys[i].key), row = {};
        enum tl_err err = view_get(reader, env_key_make(ENV_KEY_ROW, key, space), &row, &fault);
        if (err != TL_ERR_NOT_FOUND) require_ok(err, "view_get()");
        HOLDS(is_version(row, key, model_find(model, key, index)));
    }
    compare_counts(replica, reader);
    for (uint32_t i = 0; i < COUNTS_PER_COMPARISON; i++) compare_past_value(replica, reader);
    view_end(reader);
    view_reader_destroy(reader);
}

/* ---- events ---- */

static size_t row_bytes_of(const struct model_version *row)
{
    return row->exists ? ROW_HEADER_BYTES + strlen(row->content_type) + row->value->count : 0;
}

/* Returns the size of the events of a revision, with or without their previous rows. */
static size_t revision_bytes(const struct model *model, uint64_t revision, bool has_previous)
{
    size_t bytes = 0, end = model_events_after(model, revision);
    for (size_t i = model_events_after(model, revision - 1); i < end; i++) {
        const struct model_event *event = &model->events[i];
        bytes += EVENT_HEAD_BYTES + event->key.count + row_bytes_of(&event->row);
        if (has_previous) bytes += row_bytes_of(&event->previous);
    }
    return bytes;
}

/* Checks that a history has exactly the events of the revisions that it claims to have. */
static void compare_history(const struct replica *replica, struct history *history, bool has_rows)
{
    const struct model *model = &replica->run->model;
    uint64_t after = history_first(history) - 1;
    struct history_cursor cursor = history_seek(history, after);
    struct event event;
    uint64_t measured =
        0; /* the last revision that is known to be too large for its previous rows */
    size_t end = model_events_after(model, replica->state.group.revision);
    for (size_t i = model_events_after(model, after); i < end; i++) {
        const struct model_event *expected = &model->events[i];
        if (!has_rows && expected->row.exists) continue;
        HOLDS(history_next(&cursor, &event));
        SAME(event.revision, expected->revision);
        HOLDS(bytes_equal(event.key, expected->key));
        if (!has_rows) continue;

        SAME(event.is_expired, expected->is_expired);
        HOLDS(is_version(event.row, event.key, &expected->row));
        HOLDS(event.is_previous_dropped ||
              is_version(event.previous, event.key, &expected->previous));

        /* The deletion of a range can be undone only with all previous rows. */
        const struct buf *entry = replica->run->log[expected->row.index - 1].entry;
        bool is_range = command_type_of(entry_payload(entry)) == COMMAND_DELETE_RANGE;
        if (!is_range || !event.is_previous_dropped || event.revision == measured) continue;
        HOLDS(revision_bytes(model, event.revision, true) > EVENT_REVISION_BYTES_MAX);
        measured = event.revision;
    }
    HOLDS(!history_next(&cursor, &event));
}

/* Checks that a watch from a random position gets all events up to the first purged value. */
static void compare_watch(const struct replica *replica)
{
    const struct kv_state *state = &replica->state;
    const struct model *model = &replica->run->model;
    uint64_t last = state->group.revision, first = history_first(state->history);
    if (first > last || !replica->run->has_versions) return;
    const struct event_filter filter = {.has_previous = one_in(2)};
    uint64_t position = last - any_size((uint32_t)(last - first + 1));

    uint64_t hidden = last + 1;
    size_t end = model_events_after(model, last);
    for (size_t i = model_events_after(model, position); i < end && hidden > last; i++) {
        if (model_hides_event(model, &filter, &model->events[i], state->group.index))
            hidden = model->events[i].revision;
    }
    replica->run->totals->versions.purged_events += hidden <= last;

    struct buf *events = buf_create(HISTORY_READ_BYTES_MAX);
    enum tl_err err = TL_OK;
    for (uint32_t count; err == TL_OK && position < last; events->count = 0)
        err = history_read(state->history, &filter, position, last, events, &position, &count);
    buf_release(events);

    /* A merged purge hides more, and a large revision may lack previous rows. */
    HOLDS(position < hidden);
    bool is_oversized = revision_bytes(model, position + 1, false) > EVENT_REVISION_BYTES_MAX;
    if (model->lasting.exact_purges_count <= PURGES_MAX && !filter.has_previous && !is_oversized)
        SAME(position + 1, hidden);
}

void compare_all(struct replica *replica)
{
    compare_step(replica, NULL);
    compare_rows(replica);
    compare_history(replica, replica->state.history, true);
    compare_history(replica, replica->state.deletions, false);
    compare_watch(replica);

    /* A scrub must not find damage, because it would find the same in every replica. */
    struct table_reader *reader;
    struct table_totals totals;
    raft_index index;
    REQUIRE_OK(table_reader_create(replica->table, &reader));
    REQUIRE_OK(table_reader_begin(reader, &index, &fault));
    REQUIRE_OK(table_verify(reader, NULL, NULL, &totals, &fault));
    table_reader_destroy(reader);
    REQUIRE_OK(file_check_offline(table_dir(replica->table), GROUP, &fault));
}
