/* reads.c - executes the reads of a call: a Range, the gets of a transaction, previous rows, and
 * the comparisons of a transaction without writes.
 *
 * The state machine returns no rows. Instead each read is a scan at a revision, and the rows that a
 * write has replaced are those of its range just before its events.
 *
 *   wait for the replica -> for each read: scan, then sort if requested -> attach the rows
 *
 * A response counts all rows of its range. The first page of a list counts them, and leaves the
 * number from its last key on in range_counts.h. A later page subtracts the rows between that key
 * and its own start. These may be many, because clients send each page to another node.
 *
 * A large Range in key order keeps only its first rows. It measures the others for list.c.
 *
 * The work is done in slices. If memory is short, the reads free their memory and restart when
 * enough is available, so that no two calls wait for each other.
 */

#include <stdlib.h>

#include "call.h"
#include "sorter.h"
#include "trilith/store/range_counts.h"

#define SLICE_BYTES (1024u * 1024u)
#define LIST_BUFFERED_BYTES (1024u * 1024u) /* a larger list is streamed */
#define PAGE_BYTES_MAX (32u * 1024u * 1024u)
/* A page in a transaction uses at most this fraction of --client-memory, because a page that can
 * never fit would always fail. */
#define PAGE_MEMORY_SHARE 8u
#define RESPONSE_BYTES_MAX (128u * 1024u * 1024u)
#define ROWS_BYTES 512u /* the initial capacity of call->rows */

static const Etcd__RangeRequest all_rows = ETCD__RANGE_REQUEST__INIT;

struct read_state {
    struct read read;
    size_t rows_at; /* the offset of this read's rows in call->rows */
    size_t rows_end;
};

struct reads {
    struct etcd_call *call;
    struct read_state *all;
    uint32_t capacity;
    uint32_t count;
    uint32_t done_count;
    reads_on_done on_done;
    uint32_t comparisons_count;
    void (*on_compared)(struct etcd_call *call);
    int64_t awaited_revision; /* the revision for whose events the reads wait */

    uint64_t revision;   /* the revision to read at; 0 to use the next view's */
    bool follows_write;  /* true if a write has fixed the revision, even for a restart */
    size_t first_at;     /* the size of call->rows before these reads */
    size_t held_bytes;   /* the memory of the sorter */
    size_t wanted_bytes; /* the free memory that the reads wait for before a restart */
    /* These fields belong to the current read. */
    enum { READ_NEW, READ_SUBTRACTING, READ_SCANNING, READ_SORTING } stage;
    struct revision_scan scan;
    struct sorter sorter;       /* rows_max is 0 if the rows are not sorted */
    uint64_t rows_count;        /* rows found in the range */
    uint64_t matched_count;     /* rows that have passed the filters */
    uint64_t added_count;       /* rows in the response */
    struct buf *counted_start;  /* the start of the remembered count in use, or NULL */
    uint64_t known_count;       /* that count, less the rows that have been subtracted */
    struct buf *page_last;      /* the key that has filled the page, or NULL */
    uint64_t before_last_count; /* rows of the range before page_last */
    /* These fields belong to the current slice, the work of one turn. */
    uint64_t limit_ns; /* the end of the slice */
    uint32_t steps_count;
    uint32_t clock_steps_count; /* steps_count at the last reading of the clock */
    size_t slice_bytes;
    uint32_t slice_rows_count;
    uint32_t prefetched_end; /* the index after the last prefetched read; 0 without a prefetch */
};

static struct read_state *present(const struct reads *reads)
{
    return &reads->all[reads->done_count];
}

static bool is_time_up(void *context)
{
    struct reads *reads = context;
    if (reads->slice_rows_count >= reads->call->exchange->prefetch.items_max)
        reads->slice_bytes = SLICE_BYTES;
    if (reads->slice_bytes >= SLICE_BYTES) return true;
    if (++reads->steps_count - reads->clock_steps_count < STEPS_PER_CLOCK_READ) return false;
    reads->clock_steps_count = reads->steps_count;
    uint64_t now_ns = clock_boottime_ns();
    if (now_ns >= reads->limit_ns) reads->slice_bytes = SLICE_BYTES;
    return now_ns >= reads->limit_ns;
}

/* ---- rows ---- */

static void add_row(struct reads *reads, Etcd__KeyValue *row)
{
    struct etcd_call *call = reads->call;
    const struct read *read = &present(reads)->read;
    if (read->request->keys_only) row->value.len = 0;
    reads->wanted_bytes = TL_MAX(reads->wanted_bytes, call->rows.count + 2 * row->value.len);
    message_add_element(&call->rows, call->encoding, read->field, &row->base);
    reads->added_count++;
}

static bool is_within(uint64_t revision, int64_t min, int64_t max)
{
    return (int64_t)revision >= min && (max == 0 || (int64_t)revision <= max);
}

bool range_has_filters(const Etcd__RangeRequest *request)
{
    return request->min_mod_revision != 0 || request->max_mod_revision != 0 ||
           request->min_create_revision != 0 || request->max_create_revision != 0;
}

bool range_selects(const Etcd__RangeRequest *request, const struct row_header *header)
{
    return is_within(header->revision, request->min_mod_revision, request->max_mod_revision) &&
           is_within(header->create_revision, request->min_create_revision,
                     request->max_create_revision);
}

/* Returns whether the row is left to list.c, where lists wait their turn for memory. */
static bool is_deferred(const struct reads *reads, const Etcd__KeyValue *row)
{
    const struct list_rest *rest = present(reads)->read.rest;
    if (rest == NULL || reads->sorter.rows_max > 0) return false;
    const struct http_server *server = reads->call->exchange->server;
    bool is_short = server->held_bytes > server->options.held_bytes_max / 2;
    return rest->rows_count > 0 || reads->call->rows.count + row->value.len >
                                       (is_short ? HTTP_SMALL_BYTES : LIST_BUFFERED_BYTES);
}

static void defer_row(struct reads *reads, const Etcd__KeyValue *row)
{
    const struct read *read = &present(reads)->read;
    struct list_rest *rest = read->rest;
    if (rest->rows_count++ == 0) {
        rest->range = read->range;
        rest->revision = reads->scan.revision;
        rest->bytes = 0;
        (void)key_copy_set(&rest->start, reads->call->exchange->pool, bytes_of_field(row->key));
        reads->scan.has_no_values = true;
    }
    rest->bytes += message_element_bytes(&row->base);
    reads->added_count++;
}

/* Returns whether a read in key order needs no more rows. */
static bool is_page_full(const struct reads *reads)
{
    const struct read_state *state = present(reads);
    int64_t limit = state->read.request->limit;
    if (limit <= 0 || reads->sorter.rows_max > 0) return false;
    size_t memory_bytes = reads->call->exchange->server->options.held_bytes_max;
    size_t page_bytes = TL_MIN(memory_bytes / PAGE_MEMORY_SHARE, PAGE_BYTES_MAX);
    return reads->added_count >= (uint64_t)limit ||
           (state->read.rest == NULL && reads->call->rows.count >= state->rows_at + page_bytes);
}

/* Returns whether a read in key order has found a row for the next page. */
static bool has_more(const struct reads *reads)
{
    return reads->matched_count > reads->added_count && is_page_full(reads);
}

static bool reads_values(const Etcd__RangeRequest *request)
{
    return !request->keys_only || request->sort_target == ETCD__SORT_TARGET__VALUE;
}

/* Notes the key that has filled the page. The scan continues, to set `more` and perhaps to count,
 * but only filters need further rows. */
static void end_page(struct reads *reads, struct bytes key)
{
    const Etcd__RangeRequest *request = present(reads)->read.request;
    buf_release(reads->page_last);
    reads->page_last = buf_copy(key);
    reads->before_last_count = reads->rows_count - 1;
    reads->scan.has_no_rows = !range_has_filters(request);
}

static bool on_row(void *context, struct bytes key, struct bytes row)
{
    struct reads *reads = context;
    const Etcd__RangeRequest *request = present(reads)->read.request;
    reads->rows_count++;
    reads->slice_rows_count++;

    if (request->count_only || has_more(reads)) return true;
    if (reads->scan.has_no_rows) {
        reads->matched_count++;
        return true;
    }

    struct row_header header;
    if (row_decode(row, true, &header) != TL_OK) return false;
    if (!range_selects(request, &header)) return true;
    reads->matched_count++;
    if (is_page_full(reads)) {
        reads->scan.has_no_rows = true;
        return true;
    }

    Etcd__KeyValue message;
    key_value_init(&message, key, row_value(row, &header), &header);
    if (!reads_values(request)) message.value.len = 0;
    if (is_deferred(reads, &message)) {
        defer_row(reads, &message);
        if (is_page_full(reads)) end_page(reads, key);
        return true;
    }

    if (reads_values(request)) {
        view_request_value(row);
        if (!row_value_is_valid(row, &header)) return false;
    }
    reads->slice_bytes += message.value.len + key_excess_bytes(message.key.len);

    if (reads->sorter.rows_max > 0) {
        sorter_add(&reads->sorter, &message);
    } else {
        add_row(reads, &message);
        if (is_page_full(reads)) end_page(reads, key);
    }
    return true;
}

/* Counts rows that precede or follow the page. */
static void on_skipped(void *context, uint64_t rows_count)
{
    struct reads *reads = context;
    if (reads->stage == READ_SUBTRACTING) {
        reads->known_count -= rows_count;
        return;
    }
    reads->rows_count += rows_count;
    if (!present(reads)->read.request->count_only) reads->matched_count += rows_count;
}

/* Adds sorted rows to the response until the slice ends. Returns whether all have been added. */
static bool add_sorted_rows(struct reads *reads)
{
    for (Etcd__KeyValue *row; sorter_step(&reads->sorter, &row);) {
        if (row != NULL) {
            reads->slice_bytes += row->value.len;
            add_row(reads, row);
            free(row);
        }
        if (is_time_up(reads)) return false;
    }
    return true;
}

/* ---- comparisons ---- */

static bool on_compared_row(void *context, struct bytes key, struct bytes row)
{
    struct reads *reads = context;
    const struct read *read = &present(reads)->read;
    (void)key;
    reads->rows_count++;
    reads->slice_rows_count++;
    struct row_header header;
    if (row_decode(row, true, &header) != TL_OK) return false;
    if (txn_condition_needs_value(read->condition, &header)) {
        view_request_value(row);
        if (!row_value_is_valid(row, &header)) return false;
        reads->slice_bytes += header.value_bytes;
    }
    *read->holds &= txn_condition_holds(read->condition, &header, row_value(row, &header));
    return true;
}

/* Returns whether the current read needs no further rows: a comparison that has failed, or a
 * complete page whose count is known. */
static bool is_decided(const struct reads *reads)
{
    const struct read *read = &present(reads)->read;
    if (read->condition != NULL) return !*read->holds;
    return reads->counted_start != NULL && has_more(reads);
}

static bool is_scan_cut(void *context)
{
    return is_time_up(context) || is_decided(context);
}

/* ---- the counts of lists ---- */

/* Returns the remembered counts if the current read may be a page of a list, and otherwise NULL. */
static struct range_counts *counts_of(const struct reads *reads)
{
    const Etcd__RangeRequest *request = present(reads)->read.request;
    bool is_page = request->limit > 0 && !request->count_only && reads->sorter.rows_max == 0 &&
                   !reads->scan.is_single && reads->scan.events_count == 0;
    if (!is_page) return NULL;
    struct history *history = node_history(reads->call->exchange->server->node, NODE_DATA_GROUP);
    return history != NULL ? history_range_counts(history) : NULL;
}

static bool on_subtracted_row(void *context, struct bytes key, struct bytes row)
{
    struct reads *reads = context;
    (void)key;
    (void)row;
    reads->known_count--;
    reads->slice_rows_count++;
    return true;
}

/* If an earlier page has left a count, redirects the new scan to the rows between the two pages. */
static void maybe_recall_count(struct reads *reads)
{
    struct revision_scan *scan = &reads->scan;
    const struct range_counts *counts = counts_of(reads);
    if (counts == NULL) return;
    const struct range_count *known =
        range_counts_find(counts, scan->revision, scan->start, scan->end);
    if (known == NULL) return;

    reads->stage = READ_SUBTRACTING;
    reads->counted_start = buf_acquire(known->start);
    reads->known_count = known->rows_count;
    scan->end = scan->start;
    scan->start = buf_bytes(reads->counted_start);
    scan->has_no_rows = true;
    scan->on_row = on_subtracted_row;
}

/* Leaves a count for the next page. `rows_count` is that of the current read's range. */
static void maybe_remember_count(struct reads *reads, uint64_t rows_count)
{
    const struct revision_scan *scan = &reads->scan;
    struct range_counts *counts = counts_of(reads);
    if (counts == NULL || (!has_more(reads) && reads->counted_start == NULL)) return;
    const struct range_count rest = {
        .revision = scan->revision,
        .start = reads->page_last != NULL ? buf_acquire(reads->page_last) : buf_copy(scan->start),
        .end = buf_copy(scan->end),
        .rows_count = rows_count - reads->before_last_count,
    };
    range_counts_put(counts, range_counts_find(counts, scan->revision, scan->start, scan->end),
                     rest);
}

/* ---- one read ---- */

enum etcd_status reads_check_revision(const struct etcd_call *call, int64_t revision,
                                      uint64_t present, bool needs_events)
{
    struct node *node = call->exchange->server->node;
    if (revision <= 0) return ETCD_OK;
    if ((uint64_t)revision > present) return ETCD_FUTURE;
    uint64_t first = history_first(node_history(node, NODE_DATA_GROUP));
    if (!needs_events) first = TL_MIN(first, history_first(node_deletions(node, NODE_DATA_GROUP)));
    bool is_compacted =
        (uint64_t)revision < node_applied_state(node, NODE_DATA_GROUP)->compacted_revision ||
        (uint64_t)revision + 1 < first;
    if (is_compacted) node_demand_history(node, NODE_HISTORY_READ);
    return is_compacted ? ETCD_COMPACTED : ETCD_OK;
}

bool reads_expect_history(const struct etcd_call *call, int64_t revision)
{
    const struct node *node = call->exchange->server->node;
    return revision > 0 && node_is_backfilling(node, NODE_DATA_GROUP) &&
           (uint64_t)revision >= node_applied_state(node, NODE_DATA_GROUP)->compacted_revision &&
           (uint64_t)revision + 1 < history_first(node_history(node, NODE_DATA_GROUP));
}

static void begin_scan(struct reads *reads)
{
    const struct read *read = &present(reads)->read;
    const Etcd__RangeRequest *request = read->request;
    bool has_revision = request->revision > 0;
    reads->stage = READ_SCANNING;
    revision_scan_deinit(&reads->scan);
    reads->scan = (struct revision_scan){
        .start = read->range.start,
        .end = read->range.end,
        .is_single = read->range.is_single,
        .has_no_values = !reads_values(request),
        .has_no_rows = request->count_only,
        .revision = has_revision ? (uint64_t)request->revision : reads->revision,
        .events_count = has_revision ? 0 : read->events_count,
        .on_row = read->condition != NULL ? on_compared_row : on_row,
        .is_time_up = is_scan_cut,
        .context = reads,
    };
}

static enum etcd_status begin_read(struct reads *reads)
{
    struct read_state *state = present(reads);
    const Etcd__RangeRequest *request = state->read.request;
    state->rows_at = reads->call->rows.count;
    if (state->read.rest != NULL) state->read.rest->rows_count = 0;
    reads->rows_count = reads->matched_count = reads->added_count = reads->before_last_count = 0;
    begin_scan(reads);

    /* The scan returns rows in ascending key order, so only other orders need the sorter. */
    bool is_descending = request->sort_order == ETCD__SORT_ORDER__DESCEND;
    if (is_descending || request->sort_target != ETCD__SORT_TARGET__KEY) {
        reads->sorter = (struct sorter){
            .target = request->sort_target,
            .is_descending = is_descending,
            .rows_max = request->limit > 0 ? (uint64_t)request->limit : UINT64_MAX,
        };
    }

    maybe_recall_count(reads);
    return reads_check_revision(reads->call, request->revision, reads->revision, false);
}

static void free_read(void *memory)
{
    struct reads *reads = memory;
    revision_scan_deinit(&reads->scan);
    sorter_deinit(&reads->sorter);
    buf_release(TL_TAKE(&reads->counted_start));
    buf_release(TL_TAKE(&reads->page_last));
    reads->scan.applied = 0;
    reads->stage = READ_NEW;
}

static void end_read(struct reads *reads)
{
    struct read_state *state = present(reads);
    state->rows_end = reads->call->rows.count;
    if (state->read.condition != NULL) {
        if (reads->rows_count == 0)
            *state->read.holds &=
                txn_condition_holds(state->read.condition, NULL, bytes_make(NULL, 0));
    } else if (state->read.response->descriptor == &etcd__range_response__descriptor) {
        Etcd__RangeResponse *response = (Etcd__RangeResponse *)state->read.response;
        uint64_t rows_count = reads->counted_start != NULL ? reads->known_count : reads->rows_count;
        maybe_remember_count(reads, rows_count);
        response->count = (int64_t)rows_count;
        response->more = reads->matched_count > reads->added_count;
        if (response->more)
            node_demand_history(reads->call->exchange->server->node, NODE_HISTORY_READ);
    }
    free_read(reads);
    if (++reads->done_count == reads->comparisons_count) reads->on_compared(reads->call);
}

enum etcd_status reads_scan(struct etcd_call *call, struct revision_scan *scan,
                            struct view_reader *reader, bool *out_is_done)
{
    struct exchange *exchange = call->exchange;
    struct node *node = exchange->server->node;
    node_note_history_read(node, NODE_DATA_GROUP, scan->revision);
    struct tl_fault fault;
    enum tl_err err = revision_scan_run(scan, reader, node_history(node, NODE_DATA_GROUP),
                                        node_deletions(node, NODE_DATA_GROUP), exchange->revision,
                                        out_is_done, &fault);
    if (err == TL_OK) return ETCD_OK;
    if (err == TL_ERR_COMPACTED) {
        node_demand_history(node, NODE_HISTORY_READ);
        return ETCD_COMPACTED;
    }
    (void)exchange_view_failed(exchange, err, &fault);
    return ETCD_NOT_EXECUTED;
}

/* Runs a slice of the current scan, and begins the next stage if the scan has ended. */
static enum etcd_status continue_scan(struct reads *reads, struct view_reader *reader)
{
    /* Skipping could pass the end of the prefetched rows, or the one row that a page with a known
     * count needs for `more`. */
    bool may_skip = reads->call->exchange->prefetch.items_max == PREFETCH_UNLIMITED &&
                    (reads->stage == READ_SUBTRACTING || reads->counted_start == NULL);
    reads->scan.on_skipped = may_skip ? on_skipped : NULL;

    bool is_done;
    enum etcd_status status = reads_scan(reads->call, &reads->scan, reader, &is_done);
    if (status == ETCD_NOT_EXECUTED) return status;

    if (reads->stage == READ_SCANNING) {
        if (status == ETCD_COMPACTED) return status;
        if (is_done) reads->stage = READ_SORTING;
    } else if (status == ETCD_COMPACTED) {
        /* The missing row is outside the range, so the page can still count for itself. */
        begin_scan(reads);
        buf_release(TL_TAKE(&reads->counted_start));
    } else if (is_done) {
        begin_scan(reads);
    }
    return ETCD_OK;
}

/* Continues the current read. Sets *out_is_cut if the slice has ended before the read. */
static enum etcd_status continue_read(struct reads *reads, struct view_reader *reader,
                                      bool is_prefetched, bool *out_is_cut)
{
    bool was_subtracting = reads->stage == READ_SUBTRACTING;
    enum etcd_status status = reads->stage == READ_NEW ? begin_read(reads) : ETCD_OK;
    if (status == ETCD_OK && reads->stage == READ_SUBTRACTING &&
        (was_subtracting || !is_prefetched))
        status = continue_scan(reads, reader);

    /* A subtraction and its page read different rows, so each needs its own prefetch. */
    if (was_subtracting && is_prefetched) {
        *out_is_cut = true;
        return status;
    }

    if (status == ETCD_OK && reads->stage == READ_SCANNING && !is_decided(reads))
        status = continue_scan(reads, reader);
    if (status != ETCD_OK) return status;

    if (is_decided(reads)) reads->stage = READ_SORTING;
    *out_is_cut = reads->stage != READ_SORTING || !add_sorted_rows(reads);
    if (!*out_is_cut) end_read(reads);
    return ETCD_OK;
}

/* ---- all reads ---- */

static enum etcd_status check_memory(struct reads *reads)
{
    struct etcd_call *call = reads->call;
    size_t bytes = reads->sorter.bytes;
    if (call->rows.count + bytes > RESPONSE_BYTES_MAX) return ETCD_RESPONSE_LARGE;
    reads->wanted_bytes = TL_MAX(reads->wanted_bytes, call->rows.count + bytes);
    return !call->rows.is_refused && call_hold(call, &reads->held_bytes, bytes) ? ETCD_OK
                                                                                : ETCD_OVERLOADED;
}

static void discard(struct reads *reads)
{
    free_read(reads);
    (void)call_hold(reads->call, &reads->held_bytes, 0);
    text_discard(&reads->call->rows);
}

static void restart(struct exchange *exchange)
{
    struct etcd_call *call = call_of(exchange);
    struct reads *reads = call->reads;
    if (clock_boottime_ns() >= exchange_deadline(exchange) ||
        exchange->server->state != SERVER_OPEN) {
        call_fail(call, ETCD_OVERLOADED);
    } else if (!exchange_reserve(exchange, reads->wanted_bytes)) {
        exchange_sleep(exchange, restart);
    } else {
        call->rows = respond_make_text(exchange, ROWS_BYTES);
        reads->done_count = 0;
        if (reads->comparisons_count > 0) reads->count = reads->comparisons_count;
        for (uint32_t i = 0; i < reads->comparisons_count; i++) *reads->all[i].read.holds = true;
        if (!reads->follows_write) reads->revision = 0;
        exchange_pause_view(exchange);
    }
}

static void on_history_wait(struct exchange *exchange)
{
    struct etcd_call *call = call_of(exchange);
    if (clock_boottime_ns() >= exchange_deadline(exchange) ||
        exchange->server->state != SERVER_OPEN) {
        call_fail(call, ETCD_NOT_EXECUTED);
    } else if (reads_expect_history(call, call->reads->awaited_revision)) {
        exchange_sleep(exchange, on_history_wait);
    } else {
        restart(exchange);
    }
}

bool reads_maybe_await_history(struct etcd_call *call, int64_t revision)
{
    if (!reads_expect_history(call, revision)) return false;
    discard(call->reads);
    call->reads->awaited_revision = revision;
    exchange_sleep(call->exchange, on_history_wait);
    return true;
}

static void handle_error(struct reads *reads, enum etcd_status status)
{
    struct etcd_call *call = reads->call;
    if (status == ETCD_COMPACTED &&
        reads_maybe_await_history(call, present(reads)->read.request->revision))
        return;

    bool is_outdated = status == ETCD_COMPACTED && !reads->follows_write &&
                       present(reads)->read.request->revision <= 0;
    bool may_fit = status == ETCD_OVERLOADED && reads->first_at == 0 &&
                   reads->wanted_bytes <= call->exchange->server->options.held_bytes_max;
    discard(reads);
    if (is_outdated || may_fit) {
        exchange_sleep(call->exchange, restart);
    } else if (status == ETCD_COMPACTED && present(reads)->read.request->revision <= 0) {
        call_fail(call, ETCD_NOT_EXECUTED); /* not ETCD_COMPACTED, as no revision was named */
    } else {
        call_fail(call, status);
    }
}

/* Attaches the encoded rows to their responses. The first read also gets the rows of earlier steps,
 * because the steps of a DeleteRange share one response. */
static void attach_rows(struct reads *reads)
{
    struct etcd_call *call = reads->call;
    for (uint32_t i = reads->comparisons_count; i < reads->count; i++) {
        const struct read_state *state = &reads->all[i];
        if (state->read.rest != NULL && state->read.rest->rows_count > 0) continue;
        size_t at = i == 0 ? 0 : state->rows_at;
        message_set_elements(call->exchange->pool, state->read.response, state->read.field,
                             bytes_make(call->rows.data + at, state->rows_end - at));
    }
}

/* Adds the next rows of a read of a range to a prefetch. */
static void describe_range(const struct reads *reads, const struct read_state *state,
                           struct prefetch *prefetch)
{
    const struct key_range *keys = &state->read.range;
    const Etcd__RangeRequest *request = state->read.request;
    const struct txn_condition *condition = state->read.condition;
    bool has_begun = state == present(reads) && reads->stage != READ_NEW;
    struct bytes start = has_begun ? reads->scan.start : keys->start;
    struct bytes last = has_begun ? reads->scan.last : bytes_make(NULL, 0);
    const struct prefetch_range range = {
        .start = last.count > 0 ? last : start,
        .skips_start = last.count > 0,
        .end = keys->end,
        .items_max = PREFETCH_SLICE_ITEMS,
        .bytes_max = SLICE_BYTES,
        .has_no_values = request->count_only || !reads_values(request) ||
                         (has_begun && (reads->scan.has_no_rows || reads->scan.has_no_values ||
                                        is_page_full(reads))) ||
                         (condition != NULL && condition->type != TXN_IF_VALUE),
    };
    prefetch_add_rows(prefetch, range);
}

/* Adds the next reads to a prefetch, up to and including the first read of a range. */
static void describe_reads(struct exchange *exchange, struct prefetch *prefetch)
{
    struct reads *reads = call_of(exchange)->reads;
    reads->prefetched_end = reads->done_count;
    if (reads->stage == READ_SORTING) {
        reads->prefetched_end++; /* the rows of the current read have all been read */
        return;
    }
    while (reads->prefetched_end < reads->count) {
        const struct read_state *state = &reads->all[reads->prefetched_end++];
        if (!state->read.range.is_single) {
            describe_range(reads, state, prefetch);
            return;
        }
        prefetch_add_row(prefetch, state->read.range.start);
    }
}

static void on_view(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    struct etcd_call *call = call_of(exchange);
    struct reads *reads = call->reads;
    if (err != TL_OK) {
        discard(reads);
        call_fail_with(call, err);
        return;
    }

    if (reads->revision == 0) reads->revision = exchange->revision;
    reads->limit_ns = clock_boottime_ns() + SLICE_NS;
    reads->slice_bytes = reads->steps_count = reads->clock_steps_count = reads->slice_rows_count =
        0;
    bool is_prefetched = reads->prefetched_end > 0;
    uint32_t reads_end = is_prefetched ? reads->prefetched_end : reads->count;
    reads->prefetched_end = 0;

    /* A replica may go back to an older table when it is repaired. */
    bool is_behind = exchange->revision < TL_MAX(reads->revision, reads->scan.applied);
    enum etcd_status status = is_behind ? ETCD_NOT_EXECUTED : ETCD_OK;
    bool is_cut = false;
    while (status == ETCD_OK && !is_cut && reads->done_count < reads_end) {
        status = continue_read(reads, reader, is_prefetched, &is_cut);
        if (status == ETCD_OK) status = check_memory(reads);
        is_cut = is_cut || is_time_up(reads);
    }

    exchange_use_turn(exchange, TL_MIN(reads->slice_bytes + reads->steps_count * STEP_COST_BYTES,
                                       HTTP_TURN_BYTES));
    if (status != ETCD_OK) {
        handle_error(reads, status);
    } else if (reads->done_count < reads->count) {
        exchange_pause_view(exchange);
    } else {
        attach_rows(reads);
        reads->on_done(call, reads->revision);
    }
}

void reads_begin(struct etcd_call *call, uint32_t count)
{
    struct exchange *exchange = call->exchange;
    if (call->reads == NULL) {
        call->reads = h2o_mem_alloc_shared(exchange->pool, sizeof *call->reads, free_read);
        *call->reads = (struct reads){.call = call};
        call->rows = respond_make_text(exchange, ROWS_BYTES);
    }
    struct reads *reads = call->reads;
    if (count > reads->capacity) {
        reads->all = exchange_alloc(exchange, count * sizeof reads->all[0]);
        reads->capacity = count;
    }
    reads->count = reads->done_count = reads->comparisons_count = 0;
    reads->first_at = call->rows.count;
    exchange_set_prefetch(exchange, describe_reads, false);
}

void reads_add(struct etcd_call *call, struct read read)
{
    struct reads *reads = call->reads;
    TL_ASSERT(reads->count < reads->capacity);
    reads->all[reads->count++] = (struct read_state){.read = read};
    if (!read.range.is_single) exchange_set_prefetch(call->exchange, describe_reads, true);
}

void reads_add_previous(struct etcd_call *call, struct key_range range, uint32_t events_count,
                        ProtobufCMessage *response)
{
    bool is_put = response->descriptor == &etcd__put_response__descriptor;
    reads_add(call, (struct read){.request = &all_rows,
                                  .range = range,
                                  .events_count = events_count,
                                  .response = response,
                                  .field = is_put ? FIELD_PREV_KV : FIELD_PREV_KVS});
}

void reads_add_comparison(struct etcd_call *call, struct key_range range,
                          const struct txn_condition *condition, bool *holds,
                          void (*on_compared)(struct etcd_call *call))
{
    struct reads *reads = call->reads;
    TL_ASSERT(reads->count == reads->comparisons_count);
    reads->comparisons_count++;
    reads->on_compared = on_compared;
    reads_add(call,
              (struct read){
                  .request = &all_rows, .range = range, .condition = condition, .holds = holds});
}

/* Calls `next` once this node has applied the entry with the given time. */
static void view_after(struct exchange *exchange, uint64_t time_us, exchange_on_view next)
{
    bool is_applied = node_applied_time_us(exchange->server->node, NODE_DATA_GROUP) >= time_us;
    exchange->options.consistency = is_applied ? NODE_LOCAL : NODE_CAUSAL;
    exchange->options.causal_token_us = is_applied ? 0 : time_us;
    exchange_view(exchange, next);
}

/* Runs serializable reads. Without a leader the replica cannot get the writes that they have waited
 * for, so these and later reads do without them. */
static void on_serializable_view(struct exchange *exchange, enum tl_err err,
                                 struct view_reader *reader)
{
    if (err != TL_ERR_NO_LEADER && err != TL_ERR_NO_QUORUM) {
        on_view(exchange, err, reader);
        return;
    }
    uint64_t *missed_us = &exchange->server->missed_time_us;
    *missed_us = TL_MAX(*missed_us, exchange->options.causal_token_us);
    view_after(exchange, 0, on_view);
}

/* A follower usually responds to a write before it applies the write, whereas etcd applies it
 * first. So a serializable read waits for the writes to which this node has responded. */
void reads_run(struct etcd_call *call, bool is_serializable, reads_on_done on_done)
{
    call->reads->revision = 0;
    call->reads->on_done = on_done;
    if (is_serializable) {
        const struct http_server *server = call->exchange->server;
        bool is_missed = server->written_time_us <= server->missed_time_us;
        view_after(call->exchange, is_missed ? 0 : server->written_time_us, on_serializable_view);
    } else {
        exchange_view(call->exchange, on_view);
    }
}

static void on_caught_up(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    (void)reader;
    if (err != TL_OK) {
        call_fail_with(call_of(exchange), err);
        return;
    }
    exchange->deadline_ns = 0; /* the write gets a timeout of its own */
    call_of(exchange)->start_write(call_of(exchange));
}

void reads_admit_write(struct etcd_call *call, bool has_reads,
                       void (*start_write)(struct etcd_call *call))
{
    switch (has_reads ? node_lag(call->exchange->server->node, NODE_DATA_GROUP) : NODE_LAG_SMALL) {
    case NODE_LAG_SMALL:
        start_write(call);
        break;
    case NODE_LAG_UNKNOWN:
        call->start_write = start_write;
        exchange_view(call->exchange, on_caught_up);
        break;
    case NODE_LAG_LARGE:
        call_fail(call, ETCD_NOT_EXECUTED);
        break;
    }
}

void reads_run_after(struct etcd_call *call, const struct kv_result *result, uint64_t revision,
                     reads_on_done on_done)
{
    call->reads->revision = revision;
    call->reads->follows_write = true;
    call->reads->on_done = on_done;
    if (call->reads->count > 0) {
        /* Wait for a quorum, because an error would leave the outcome of the write unknown. */
        call->exchange->awaits_leader = true;
        view_after(call->exchange, result->time_us, on_view);
    } else {
        on_done(call, revision);
    }
}
