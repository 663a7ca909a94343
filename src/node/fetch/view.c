/* view.c - reads the rows for a fetch (a read request) from this node's replica.
 *
 * A view is a consistent snapshot of the group's LMDB table and its memtables. A long key range is
 * read in several steps, each from a new view, so that the event loop is not blocked and no view
 * stays open for long. No step returns stale rows: the replica applied the request's Raft read
 * index before the first step, and each later view is at least as new.
 */

#include "fetch.h"

struct slice {
    struct node *node;
    struct buf *rows;
    uint64_t limit_ns;
    uint64_t lease_time_us;
    struct scan_page page;
    struct fetch_record record;
    const struct node_fetch *fetch;
};

static void on_row(void *context, struct bytes key, const struct row_header *header,
                   struct bytes value)
{
    struct slice *slice = context;
    struct bytes row = slice->page.row;
    if (value.count == 0) row.count -= header->value_bytes; /* the value is omitted */
    fetch_row_write(slice->rows, key, row);
    fetch_row_write_ttl(slice->rows, header);
}

static void check_row(void *context, struct bytes key, const struct row_header *header,
                      struct bytes value)
{
    struct slice *slice = context;
    (void)value;
    slice->node->metrics.watch_proof_items_count++;
    proof_note_row(slice->fetch->proof, key, header->revision);
}

static bool is_time_up(void *context)
{
    const struct slice *slice = context;
    if (slice->fetch->proof != NULL && proof_is_refuted(slice->fetch)) return true;
    return node_monotonic_ns(slice->node) >= slice->limit_ns;
}

/* Empties and returns the node's shared buffer for the rows of one result. */
static struct buf *reset_rows(struct node *node)
{
    struct buf **rows = &node->fetches.rows;
    if (*rows == NULL) *rows = buf_create(FETCH_RESULT_BYTES_MAX);
    (*rows)->count = 0;
    return *rows;
}

/* Returns the env key of a fetch that reads one item. */
static struct bytes env_key_of(const struct fetch *asked, uint8_t space[ENV_KEY_BYTES_MAX])
{
    if (asked->kind == FETCH_RECORD) return env_key_make(ENV_KEY_RECORD, asked->key, space);
    enum versions_item item = asked->kind == FETCH_RULES ? VERSIONS_RULES : asked->item;
    return versions_key_make((struct versions_key){item, asked->revision, asked->key}, space);
}

static enum tl_err read_row(struct view_reader *reader, struct node_fetch *fetch,
                            struct slice *slice, struct tl_fault *out_fault)
{
    bool is_rules = fetch->query.kind == FETCH_RULES;
    TL_ASSERT(is_rules || fetch->query.kind == FETCH_ROW);
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes row;
    enum tl_err err = view_get(reader, env_key_of(&fetch->query, buffer), &row, out_fault);
    struct row_header header;
    /* Cannot fail, because view_get() has validated the row. */
    if (err == TL_OK) err = row_decode(row, true, &header);
    if (err == TL_OK) err = scan_find_ttl(reader, slice->lease_time_us, &header, out_fault);
    fetch->rows_count = err == TL_OK;
    if (err != TL_OK) return is_rules && err == TL_ERR_NOT_FOUND ? TL_OK : err;
    fetch_row_write(slice->rows, is_rules ? bytes_of(FETCH_RULES_KEY) : fetch->query.key, row);
    fetch_row_write_ttl(slice->rows, &header);
    return TL_OK;
}

static enum tl_err read_record(struct view_reader *reader, const struct node_fetch *fetch,
                               struct fetch_record *out_record, struct tl_fault *out_fault)
{
    uint8_t key_buffer[ENV_KEY_BYTES_MAX];
    struct bytes source;
    enum tl_err err = view_get(reader, env_key_of(&fetch->query, key_buffer), &source, out_fault);
    if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_OK : err;
    struct record record;
    if (record_decode(source, &record) != TL_OK) {
        tl_fault_set(out_fault, "", fetch->query.group, 0, "an idempotency record does not decode");
        tl_fault_confine(out_fault);
        return TL_ERR_CORRUPT;
    }
    out_record->exists = true;
    out_record->status = record.status;
    out_record->revision = record.revision;
    return TL_OK;
}

struct scan_range node_fetch_range(const struct node_fetch *fetch)
{
    const struct fetch *asked = &fetch->query;
    const struct buf *seen = fetch->proof != NULL ? fetch->proof->seen : fetch->seen;
    return (struct scan_range){
        .prefix = asked->prefix,
        .start = asked->start,
        .end = asked->end,
        .after = seen != NULL ? buf_bytes(seen) : asked->after,
        .delimiter = asked->delimiter,
        .is_reverse = asked->is_reverse,
        .item = asked->item,
    };
}

static void page_init(struct scan_page *page, const struct node_fetch *fetch)
{
    const struct fetch *asked = &fetch->query;
    TL_ASSERT(node_fetch_is_scan(fetch));
    bool is_page = asked->kind == FETCH_PAGE;
    bool is_proof = asked->kind == FETCH_EVENTS;
    *page = (struct scan_page){
        .range = node_fetch_range(fetch),
        .rows_max = is_page ? TL_MIN(asked->rows_max, FETCH_ROWS_MAX) : UINT32_MAX,
        .bytes_max = FETCH_PAGE_BYTES,
        .has_no_values = asked->has_no_values || is_proof,
        .value_bytes_max = asked->omits_large_values ? FETCH_SMALL_VALUE_BYTES : 0,
        .on_row = is_page ? on_row : (is_proof ? check_row : NULL),
        .is_time_up = is_time_up,
    };
}

bool node_fetch_counts_all(const struct node_fetch *fetch)
{
    const struct scan_range range = node_fetch_range(fetch);
    return fetch->query.kind == FETCH_COUNT && !fetch->query.is_at && scan_range_is_all(&range);
}

void node_fetch_describe(struct node_prefetch *request, struct prefetch *prefetch)
{
    const struct node_fetch *fetch = TL_CONTAINER_OF(request, struct node_fetch, prefetch);
    if (fetch->query.kind == FETCH_LEASE) {
        prefetch_add_lease(prefetch, fetch->query.lease, fetch->query.after,
                           LEASE_PAGE_KEYS_MAX + 2, false);
    } else if (fetch->query.kind == FETCH_LEASES) {
        scan_leases_prefetch(fetch->query.lease, prefetch);
    } else if (fetch->query.kind == FETCH_ROW || !node_fetch_is_scan(fetch)) {
        uint8_t buffer[ENV_KEY_BYTES_MAX];
        prefetch_add_key(prefetch, env_key_of(&fetch->query, buffer));
    } else if (!node_fetch_counts_all(fetch)) {
        struct scan_page page;
        page_init(&page, fetch);
        scan_prefetch(&page, prefetch);
    }
}

/* Reads the next portion of a key range, for a request that lists, counts or checks rows. */
static enum tl_err read_range(struct view_reader *reader, struct node_fetch *fetch,
                              struct slice *slice, bool *out_is_done, struct tl_fault *out_fault)
{
    struct scan_page *page = &slice->page;
    bool is_page = fetch->query.kind == FETCH_PAGE;
    page_init(page, fetch);
    page->lease_time_us = slice->lease_time_us;
    page->context = slice;
    if (!is_page) page->rows_max = fetch->prefetch.items_max;
    enum tl_err err = scan_run(reader, page, out_fault);
    if (err != TL_OK) return err;
    fetch->rows_count += page->rows_count;
    /* When the time limit is reached, a listing ends early if it has at least one row; the client
     * continues after the last row. */
    *out_is_done = page->is_last || (is_page && page->rows_count > 0);
    if (*out_is_done) return TL_OK;
    /* Without a key to resume from, the scan would restart from the beginning. */
    TL_ASSERT(page->next_bytes > 0);
    node_fetch_set_seen(fetch, bytes_make(page->next, page->next_bytes));
    return TL_OK;
}

static enum tl_err read_view(struct node_group *group, struct node_fetch *fetch,
                             struct slice *slice, bool *out_is_done, struct tl_fault *out_fault)
{
    struct view_reader *reader = NULL;
    raft_index applied = 0;
    enum tl_err err = view_reader_create(group->storage.views, &reader);
    if (err != TL_OK) {
        tl_fault_set(out_fault, group->storage.table_dir, group->id, 0, "no reader: %s",
                     tl_err_text(err));
        return err;
    }

    err = view_begin(reader, &applied, out_fault);
    if (err == TL_OK) {
        TL_ASSERT(applied == group->state.group.index);
        if (fetch->query.is_at) {
            err = past_read_step(group, fetch, reader, slice->limit_ns, slice->rows, out_is_done,
                                 &slice->page.is_last, out_fault);
        } else if (fetch->query.kind == FETCH_ROW || fetch->query.kind == FETCH_RULES) {
            err = read_row(reader, fetch, slice, out_fault);
        } else if (fetch->query.kind == FETCH_RECORD) {
            err = read_record(reader, fetch, &slice->record, out_fault);
        } else if (fetch->query.kind == FETCH_LEASE) {
            err = scan_lease_page(reader, fetch->query.lease, fetch->query.after,
                                  slice->lease_time_us, slice->rows, out_fault);
        } else if (fetch->query.kind == FETCH_LEASES) {
            err = scan_leases(reader, fetch->query.lease, slice->lease_time_us, slice->rows,
                              &fetch->rows_count, &slice->page.is_last, out_fault);
        } else {
            err = read_range(reader, fetch, slice, out_is_done, out_fault);
        }
        view_end(reader);
    }

    view_reader_destroy(reader);
    return err;
}

enum tl_err node_group_fetch(struct node_group *group, struct node_fetch *fetch, uint64_t limit_ns,
                             struct fetch_result *out_result, bool *out_is_done)
{
    struct node *node = group->node;
    TL_ASSERT(!node->is_failed);
    TL_ASSERT(group->storage.views != NULL);
    const struct group_state *state = &group->state.group;
    struct slice slice = {.node = node,
                          .rows = reset_rows(node),
                          .limit_ns = limit_ns,
                          .lease_time_us = node_lease_time_us(node, group->id),
                          .fetch = fetch};

    struct tl_fault fault = {.reason = "a row does not decode", .group = group->id};
    enum tl_err err = TL_OK;
    *out_is_done = true;
    if (node_fetch_counts_all(fetch)) {
        fetch->rows_count = state->rows_count;
    } else {
        err = read_view(group, fetch, &slice, out_is_done, &fault);
    }

    if (err == TL_ERR_COMPACTED) return err;
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) {
        node_group_fail(group, err, &fault);
        return TL_ERR_DAMAGED;
    }

    *out_result = (struct fetch_result){
        .applied = state->index,
        .revision = fetch->query.is_at ? fetch->query.position : state->revision,
        .time_us = fetch->query.kind == FETCH_RULES ? state->clock_us : state->time_us,
        .rows_count = fetch->rows_count,
        .is_last = (fetch->query.kind == FETCH_PAGE || fetch->query.kind == FETCH_LEASES) &&
                   slice.page.is_last,
        .rows = buf_bytes(slice.rows),
        .has_lease = fetch->query.kind == FETCH_LEASE,
    };
    if (fetch->query.kind == FETCH_RECORD) {
        out_result->has_record = true;
        out_result->record = slice.record;
        out_result->record.records_first = state->records_first;
        out_result->record.records_next = state->records_next;
    }
    return err;
}

enum tl_err node_group_fetch_events(struct node_group *group, const struct fetch *fetch,
                                    struct fetch_result *out_result)
{
    const struct group_state *state = &group->state.group;
    struct event_filter filter = fetch_filter(fetch);
    filter.compacted_revision = state->compacted_revision;
    struct buf *events = node_reset_events(group->node);
    uint64_t last = fetch->is_probe ? fetch->position : state->revision;
    uint32_t checked_count;
    *out_result = (struct fetch_result){
        .applied = state->index, .time_us = state->time_us, .has_events = true};
    enum tl_err err = history_read(group->state.history, &filter, fetch->position, last, events,
                                   &out_result->revision, &checked_count);
    out_result->rows = buf_bytes(events);
    bool is_indexing =
        err == TL_OK && last > fetch->position && out_result->revision == fetch->position;
    return is_indexing ? TL_ERR_BUSY : err;
}

enum tl_err node_group_get_row(struct node_group *group, struct bytes key, struct bytes *out_row)
{
    struct node_fetch fetch = {.query = {.kind = FETCH_ROW, .group = group->id, .key = key}};
    struct fetch_result result;
    bool is_done;
    enum tl_err err = node_group_fetch(group, &fetch, NODE_NEVER, &result, &is_done);
    if (err != TL_OK) return err;

    struct reader rows = reader_make(result.rows);
    (void)read_block(&rows); /* the key */
    *out_row = read_block(&rows);
    return TL_OK;
}
