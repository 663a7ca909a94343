/* past.c - reads a row, a page or a count as of a past revision, from this node's replica.
 *
 * If the range has changed, some steps only index the events since that revision (revision_scan.h).
 * The rows of a page are all read in one step, because the buffer for results is shared.
 */

#include "fetch.h"
#include "trilith/base/alloc.h"
#include "trilith/store/revision_scan.h"
#include "trilith/store/scan.h"

/* The time that a page gets after its first row, even if the step's time is up. Otherwise the page
 * might end after a few rows, and a list would need many requests. */
#define PAGE_NS 500000ull
#define STEPS_PER_CLOCK_READ 16u
#define LARGE_VALUE_BYTES 2048u /* a value after which the time is checked at once */

struct past_read {
    struct revision_scan scan;
    uint8_t bound[]; /* the memory of scan.end */
};

struct step {
    struct node *node;
    struct node_fetch *fetch;
    struct view_reader *reader;
    struct buf *rows;
    uint64_t limit_ns;
    uint64_t checks_count;
    uint64_t rows_count;
    size_t bytes;  /* the size of the keys and values in the page */
    bool has_more; /* true if a row did not fit into the page */
};

bool past_read_is_possible(const struct node_group *group, const struct node_fetch *fetch)
{
    if (group == NULL || fetch->is_compacted_here || node_group_defers_reads(group)) return false;
    if (group->storage.views == NULL || node_history(group->node, group->id) == NULL) return false;
    if (!node_group_has_caught_up(group)) return false;
    uint64_t revision = group->state.group.revision;
    const struct past_read *past = fetch->past;
    return revision >= (past != NULL ? past->scan.applied : fetch->query.position);
}

static bool is_time_up(void *context)
{
    struct step *step = context;
    const struct node_fetch *fetch = step->fetch;
    if (step->has_more) return true;
    if (fetch->query.kind == FETCH_COUNT && step->rows_count >= fetch->prefetch.items_max)
        return true;
    return ++step->checks_count % STEPS_PER_CLOCK_READ == 0 &&
           node_monotonic_ns(step->node) >= step->limit_ns;
}

static bool is_page_full(const struct step *step)
{
    const struct fetch *asked = &step->fetch->query;
    return asked->kind == FETCH_PAGE &&
           (step->rows_count >= TL_MIN(asked->rows_max, FETCH_ROWS_MAX) ||
            step->bytes >= FETCH_PAGE_BYTES);
}

static bool add_row(struct step *step, struct bytes key, struct bytes row)
{
    const struct fetch *asked = &step->fetch->query;
    bool has_no_values = step->fetch->past->scan.has_no_values;
    struct row_header header;
    if (row_decode(row, !has_no_values, &header) != TL_OK) return false;
    uint64_t lease_time_us = node_lease_time_us(step->node, asked->group);
    if (scan_find_ttl(step->reader, lease_time_us, &header, NULL) != TL_OK) return false;

    bool is_large = asked->omits_large_values && header.value_bytes > FETCH_SMALL_VALUE_BYTES;
    if (has_no_values || is_large) {
        size_t head_bytes = row_bytes(&header) - header.value_bytes;
        if (row.count < head_bytes) return false;
        row.count = head_bytes;
    } else {
        view_request_value(row_value(row, &header));
        if (!row_value_is_valid(row, &header)) return false;
        if (header.value_bytes >= LARGE_VALUE_BYTES) step->checks_count = STEPS_PER_CLOCK_READ - 1;
    }

    fetch_row_write(step->rows, key, row);
    fetch_row_write_ttl(step->rows, &header);
    step->bytes += key.count + (has_no_values ? 0 : header.value_bytes);
    return true;
}

static bool on_row(void *context, struct bytes key, struct bytes row)
{
    struct step *step = context;
    enum fetch_kind kind = step->fetch->query.kind;
    step->has_more = is_page_full(step);
    if (step->has_more) return true;
    if (step->rows_count++ == 0 && kind == FETCH_PAGE)
        step->limit_ns = TL_MAX(step->limit_ns, node_monotonic_ns(step->node) + PAGE_NS);
    if (kind == FETCH_COUNT) return true;
    if (row.count > 0) return add_row(step, key, row);
    fetch_row_write(step->rows, key, row); /* a folder */
    step->bytes += key.count;
    return true;
}

static struct past_read *past_read_create(const struct fetch *asked)
{
    static const uint8_t lowest_key[] = {0};
    struct past_read *past =
        xmalloc(sizeof *past + TL_MAX(asked->key.count + 1, asked->prefix.count));

    bool is_single = asked->kind == FETCH_ROW;
    struct event_filter range;
    if (is_single) {
        event_filter_set_key(&range, asked->key, past->bound);
    } else {
        event_filter_set_range(&range, asked->prefix, asked->start, asked->end, past->bound);
    }

    past->scan = (struct revision_scan){
        .start = range.start.count > 0 ? range.start : bytes_make(lowest_key, 1),
        .end = range.end,
        .is_single = is_single,
        .prefix_bytes = asked->prefix.count,
        .delimiter = asked->delimiter,
        .is_reverse = !is_single && asked->is_reverse,
        .has_no_values = !is_single && asked->has_no_values,
        .has_no_rows = asked->kind == FETCH_COUNT,
        .revision = asked->position,
        .on_row = on_row,
        .is_time_up = is_time_up,
    };
    if (!is_single) revision_scan_skip(&past->scan, asked->after);
    return past;
}

enum tl_err past_read_step(struct node_group *group, struct node_fetch *fetch,
                           struct view_reader *reader, uint64_t limit_ns, struct buf *rows,
                           bool *out_is_done, bool *out_is_last, struct tl_fault *out_fault)
{
    struct node *node = group->node;
    enum fetch_kind kind = fetch->query.kind;
    struct step step = {
        .node = node, .fetch = fetch, .reader = reader, .rows = rows, .limit_ns = limit_ns};
    if (fetch->past == NULL) fetch->past = past_read_create(&fetch->query);
    fetch->past->scan.context = &step;

    /* Below the compacted revision, the events would reveal values that Compact has hidden. Without
     * them, the scan succeeds only as far as its range is unchanged. */
    const struct revision_scan *scan = &fetch->past->scan;
    bool hides_events = scan->revision < group->state.group.compacted_revision &&
                        !scan->has_no_values && !scan->has_no_rows;
    enum tl_err err = revision_scan_run(
        &fetch->past->scan, reader, hides_events ? NULL : group->state.history,
        group->state.deletions, group->state.group.revision, out_is_last, out_fault);
    fetch->rows_count += step.rows_count;
    *out_is_done = *out_is_last || (kind == FETCH_PAGE && step.rows_count > 0);
    if (err == TL_OK && !*out_is_done)
        node_fetch_set_seen(fetch, fetch->past->scan.last); /* for the next prefetch */
    if (err != TL_OK || *out_is_done) past_read_end(fetch);
    bool is_absent = err == TL_OK && *out_is_done && kind == FETCH_ROW && step.rows_count == 0;
    return is_absent ? TL_ERR_NOT_FOUND : err;
}

void past_read_end(struct node_fetch *fetch)
{
    struct past_read *past = TL_TAKE(&fetch->past);
    if (past == NULL) return;
    revision_scan_deinit(&past->scan);
    free(past);
}
