/* read_audit.c - logs the reads of the keys of --audit-reads before they are executed.
 *
 * A check of rights notes the keys that a request may read. If some are audited, the check fails
 * without a response, and the exchange waits until the log's relay has written its lines. Then its
 * handler runs again from the start, and passes the check. The relay writes one batch at a time:
 *
 *     noted --exchange_log_reads()--> queued --batch--> written or failed
 *
 * An exchange that ends, or has waited for WAIT_NS, leaves at any step. Its lines may still appear
 * if they are in the batch.
 */

#include "exchange.h"

#include "trilith/net/log_relay.h"

constexpr uint64_t WAIT_NS = 2'000'000'000;
/* A batch of this size takes no further exchange. */
constexpr size_t BATCH_BYTES = (size_t)256 * 1024;

struct audited_read {
    struct exchange *exchange;
    struct strbuf head;  /* the beginning that all of `lines` share */
    struct strbuf lines; /* the noted lines */
    h2o_linklist_t link; /* the link in read_audit.queued or read_audit.batched */
    uint64_t deadline_ns;
    exchange_on_logged on_logged;
};

/* ---- the lines ---- */

/* Returns whether the range has a key with the prefix. The smallest such key is the highest of the
 * lower bounds. */
static bool overlaps(const struct scan_range *range, struct bytes prefix)
{
    struct bytes first = prefix;
    if (bytes_compare(range->prefix, first) > 0) first = range->prefix;
    if (bytes_compare(range->start, first) > 0) first = range->start;
    return bytes_have_prefix(first, prefix) && bytes_have_prefix(first, range->prefix) &&
           (range->end.count == 0 || bytes_compare(first, range->end) < 0);
}

static bool is_one_key(const struct scan_range *range)
{
    return range->prefix.count == 0 && range->end.count == range->start.count + 1 &&
           bytes_have_prefix(range->end, range->start) && range->end.data[range->start.count] == 0;
}

/* Begins a line of the exchange, and returns the text to which its keys are added. */
static struct strbuf *begin_line(struct exchange *exchange)
{
    if (exchange->audited_read == NULL) {
        exchange->audited_read = exchange_alloc(exchange, sizeof *exchange->audited_read);
        *exchange->audited_read = (struct audited_read){.exchange = exchange};
    }
    struct audited_read *read = exchange->audited_read;
    TL_ASSERT(!h2o_linklist_is_linked(&read->link));
    if (read->head.count == 0) audit_begin_read_line(exchange, &read->head);
    strbuf_add(&read->lines, strbuf_bytes(&read->head));
    return &read->lines;
}

static void add_key_line(struct exchange *exchange, struct bytes key)
{
    struct strbuf *line = begin_line(exchange);
    log_line_add_bytes(line, "key", key);
    log_line_end(line);
}

static void add_range_line(struct exchange *exchange, const struct scan_range *range)
{
    struct strbuf *line = begin_line(exchange);
    if (range->prefix.count == 0 && range->start.count == 0 && range->end.count == 0)
        log_line_add_bytes(line, "range", bytes_of("all"));
    if (range->prefix.count > 0) log_line_add_bytes(line, "prefix", range->prefix);
    if (range->start.count > 0) log_line_add_bytes(line, "start", range->start);
    if (range->end.count > 0) log_line_add_bytes(line, "end", range->end);
    log_line_end(line);
}

static bool is_audited(const struct exchange *exchange, const struct scan_range *range)
{
    const struct http_server_options *options = &exchange->server->options;
    for (uint32_t i = 0; i < options->audited_count; i++) {
        if (overlaps(range, audited_prefix_bytes(&options->audited[i]))) return true;
    }
    return false;
}

void exchange_note_key(struct exchange *exchange, struct bytes key)
{
    const struct http_server_options *options = &exchange->server->options;
    for (uint32_t i = 0; i < options->audited_count; i++) {
        if (!bytes_have_prefix(key, audited_prefix_bytes(&options->audited[i]))) continue;
        if (!exchange->has_logged_reads) add_key_line(exchange, key);
        return;
    }
}

void exchange_note_range(struct exchange *exchange, const struct scan_range *range)
{
    if (!is_audited(exchange, range) || exchange->has_logged_reads) return;
    if (is_one_key(range)) {
        add_key_line(exchange, range->start);
    } else {
        add_range_line(exchange, range);
    }
}

/* ---- waiting for the lines ---- */

static bool has_lines(const struct exchange *exchange)
{
    return exchange->audited_read != NULL && exchange->audited_read->lines.count > 0;
}

void exchange_drop_reads(struct exchange *exchange)
{
    struct audited_read *read = exchange->audited_read;
    if (read == NULL) return;
    if (h2o_linklist_is_linked(&read->link)) h2o_linklist_unlink(&read->link);
    strbuf_clear(&read->head);
    strbuf_clear(&read->lines);
}

bool exchange_log_reads(struct exchange *exchange, exchange_on_logged on_logged)
{
    if (!has_lines(exchange)) return true;
    struct audited_read *read = exchange->audited_read;
    read->on_logged = on_logged;
    read->deadline_ns = clock_boottime_ns() + WAIT_NS;
    h2o_linklist_insert(&exchange->server->read_audit.queued, &read->link);
    exchange_use_turn(exchange, read->lines.count);
    exchanges_wake_later(exchange->server);
    return false;
}

static void refuse(struct exchange *exchange)
{
    respond_refusal(exchange, REFUSAL_AUDIT_LOG);
}

static void on_logged(struct exchange *exchange, bool is_written)
{
    exchange_wait_end(exchange);
    exchange->has_logged_reads = is_written;
    exchange->options = (struct request_options){};
    exchange_pause(exchange, is_written ? exchange->serve : refuse);
}

bool exchange_await_audit(struct exchange *exchange)
{
    if (!has_lines(exchange)) return true;
    if (!exchange_reserve_decoded(exchange, exchange->audited_read->lines.count)) {
        respond_failure(exchange, failure_of_err(TL_ERR_FULL));
        return false;
    }
    exchange->on_cancel = exchange_drop_reads;
    exchange_wait_begin(exchange, EXCHANGE_HANDLING);
    return exchange_log_reads(exchange, on_logged);
}

bool exchange_audit_all_keys(struct exchange *exchange)
{
    exchange_note_range(exchange, &(struct scan_range){});
    return exchange_await_audit(exchange);
}

/* ---- batches ---- */

static struct audited_read *oldest_of(const h2o_linklist_t *list)
{
    /* NOLINTNEXTLINE(bugprone-casting-through-void): the link is a member of this struct */
    return TL_CONTAINER_OF(list->next, struct audited_read, link);
}

/* Ends the waits in a list whose deadline is not after until_ns. The callbacks may queue further
 * lines, which have later deadlines. */
static void end_waits(h2o_linklist_t *list, uint64_t until_ns, bool is_written)
{
    while (!h2o_linklist_is_empty(list)) {
        struct audited_read *read = oldest_of(list);
        if (read->deadline_ns > until_ns) return;
        read->exchange->server->counters.unlogged_reads_count += !is_written;
        read->exchange->server->read_audit.is_failing = !is_written;
        exchange_drop_reads(read->exchange);
        read->on_logged(read->exchange, is_written);
    }
}

/* The relay's thread calls this function. */
static void wake_loop(void *context)
{
    int err = uv_async_send(context);
    TL_ASSERT(err == 0);
}

static void begin_batch(struct read_audit *audit, uint64_t now_ns)
{
    struct strbuf batch = {};
    while (!h2o_linklist_is_empty(&audit->queued) && batch.count < BATCH_BYTES) {
        struct audited_read *read = oldest_of(&audit->queued);
        strbuf_add(&batch, strbuf_bytes(&read->lines));
        h2o_linklist_unlink(&read->link);
        h2o_linklist_insert(&audit->batched, &read->link);
    }
    log_relay_begin_batch(&batch, wake_loop, &audit->wake);
    audit->is_writing = true;
    audit->begun_ns = now_ns;
}

void read_audit_on_turn(struct http_server *server)
{
    struct read_audit *audit = &server->read_audit;
    if (!audit->is_writing && h2o_linklist_is_empty(&audit->queued)) return;

    enum log_batch_state state = audit->is_writing ? log_relay_poll_batch() : LOG_BATCH_WRITTEN;
    audit->is_writing = state == LOG_BATCH_PENDING;
    uint64_t now_ns = clock_boottime_ns();
    end_waits(&audit->batched, audit->is_writing ? now_ns : UINT64_MAX, state == LOG_BATCH_WRITTEN);

    /* While the log is stalled, clients learn at once that they should try another node. */
    bool is_stalled = audit->is_writing && now_ns >= audit->begun_ns + WAIT_NS;
    end_waits(&audit->queued, is_stalled ? now_ns + WAIT_NS : now_ns, false);

    if (!audit->is_writing && !h2o_linklist_is_empty(&audit->queued)) begin_batch(audit, now_ns);
    if (!h2o_linklist_is_empty(&audit->queued) || !h2o_linklist_is_empty(&audit->batched))
        exchanges_wake_later(server);
}

void read_audit_init(struct http_server *server)
{
    struct read_audit *audit = &server->read_audit;
    h2o_linklist_init_anchor(&audit->queued);
    h2o_linklist_init_anchor(&audit->batched);
    /* The handle needs no callback, because read_audit_on_turn() precedes the next poll. */
    int err = uv_async_init(server->loop, &audit->wake, NULL);
    TL_ASSERT(err == 0);
    audit->wake.data = server;
}

void read_audit_stop(struct http_server *server)
{
    if (server->read_audit.is_writing) log_relay_abandon_batch();
    server->read_audit.is_writing = false;
}

uint64_t read_audit_fingerprint(const struct http_server *server)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < server->options.audited_count; i++)
        sum += hash_bytes(audited_prefix_bytes(&server->options.audited[i])).low;
    return sum;
}
