/* watch.c - GET /v1/watch: the changes of a key or a range, as a stream of lines.
 *
 *   read the revisions -> check that the history reaches back to `since` -> stream
 *
 * The node passes on the next events only after the last ones were sent. The position in a line is
 * therefore always safe to resume from: all events up to it have been sent.
 */

#include "kv.h"
#include "watch_lines.h"

#define PROGRESS_HEADER "Trilith-Progress-Interval"
#define PROGRESS_S_MAX 30u /* the default and the maximum of the progress interval */
#define NS_PER_S 1000000000ull
#define TEXT_BYTES 1000u /* a piece's initial capacity; fits in one chunk of an h2o pool */
/* Events up to this size are encoded at once, and their text is small (HTTP_SMALL_BYTES). */
#define SMALL_EVENTS_BYTES 2048u
#define JSON_BYTES_PER_BYTE 6u

struct watch {
    struct stream stream;
    struct node_watch node_watch;
    struct watch_lines lines;
    struct scan_range range; /* the range against which the caller's rights are checked */
    bool has_since;
    uint64_t *start_revisions; /* the revision of each group when the request arrived */
    uint32_t behind;  /* bit n is set if position n began below that; 0 once all have reached it */
    uint64_t sent_ns; /* when the last piece was sent */
    uint64_t progress_s; /* the time after which an idle watch gets a line */
    /* The error that ends the stream after the pending events, or NULL. */
    const struct failure *failure;
};

static struct watch *watch_of(const struct exchange *exchange)
{
    return exchange->handler_state;
}

/* ---- sending ---- */

/* Builds a piece with `add` and sends it. The piece uses a temporary pool, because the exchange's
 * pool is not freed until the watch ends. */
static void send_text(struct exchange *exchange, void (*add)(struct watch *, struct text *),
                      bool is_last)
{
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    struct text text = text_make(&pool, TEXT_BYTES);
    add(watch_of(exchange), &text);
    watch_of(exchange)->sent_ns = clock_boottime_ns();
    stream_send(exchange, text_bytes(&text), is_last);
    h2o_mem_clear_pool(&pool);
}

static void add_progress(struct watch *watch, struct text *text)
{
    watch_lines_add_progress(&watch->lines, text);
}

static void add_error(struct watch *watch, struct text *text)
{
    struct text json = text_make(text->pool, TEXT_BYTES);
    failure_add(&json, watch->failure, bytes_make(NULL, 0));
    watch_lines_add_error(&watch->lines, text, text_bytes(&json));
}

static void add_events(struct watch *watch, struct text *text)
{
    while (watch_lines_step(&watch->lines, text)) {
        if (text->count >= HTTP_PIECE_BYTES) return;
    }
    exchange_keep(watch->stream.exchange, NULL);
}

/* Copies the watch's positions from the node, except the one with the index `skipped`. Returns
 * whether any position has changed. */
static bool copy_positions(struct exchange *exchange, uint32_t skipped)
{
    struct watch *watch = watch_of(exchange);
    bool has_moved = false;
    for (uint32_t i = 0; i < watch->lines.positions_count; i++) {
        if (i == skipped) continue;
        uint64_t position = node_watch_position(exchange->server->node, &watch->node_watch, i);
        has_moved |= position != watch->lines.positions[i];
        watch->lines.positions[i] = position;
    }
    return has_moved;
}

/* Sends a line when the watch has reached the revisions that were current at its start, unless the
 * last events have shown that. A client that reads only up to the present would otherwise wait for
 * the next tick. Returns whether a line was sent. */
static bool maybe_send_caught_up(struct exchange *exchange)
{
    struct watch *watch = watch_of(exchange);
    if (watch->behind == 0) return false;
    for (uint32_t i = 0; i < watch->lines.positions_count; i++) {
        uint64_t position = node_watch_position(exchange->server->node, &watch->node_watch, i);
        if (position < watch->start_revisions[i]) return false;
    }
    watch->behind = 0;
    if (!copy_positions(exchange, UINT32_MAX)) return false;
    send_text(exchange, add_progress, false);
    return true;
}

/* Continues after a piece was sent, or when there is something new to send. */
static void proceed(struct exchange *exchange)
{
    struct watch *watch = watch_of(exchange);
    struct http_server *server = exchange->server;
    if (stream_is_busy(exchange)) return;
    if (exchange->kept != NULL) {
        send_text(exchange, add_events, false);
    } else if (watch->failure != NULL) {
        send_text(exchange, add_error, true);
    } else if (!maybe_send_caught_up(exchange) &&
               node_watch_resume(server->node, &watch->node_watch)) {
        pump_wake(server->pump);
    }
}

static void fail(struct exchange *exchange, const struct failure *failure)
{
    node_watch_close(exchange->server->node, &watch_of(exchange)->node_watch);
    watch_of(exchange)->failure = failure;
    proceed(exchange);
}

/* Ends the watch and returns false if the caller's token has been removed or has lost its right. */
static bool is_still_allowed(struct exchange *exchange)
{
    enum refusal refusal = exchange_check_again(exchange, &watch_of(exchange)->range);
    if (refusal != REFUSAL_NONE) fail(exchange, failure_of_refusal(refusal));
    return refusal == REFUSAL_NONE;
}

/* Returns the memory for a copy of the events, and for one piece of their text. */
static size_t memory_of_events(size_t bytes)
{
    return bytes + TL_MIN(JSON_BYTES_PER_BYTE * bytes, HTTP_PIECE_BYTES + WATCH_STEP_BYTES_MAX);
}

static bool is_blocked(struct node_watch *node_watch, size_t events_bytes)
{
    if (events_bytes <= SMALL_EVENTS_BYTES) return false;
    struct exchange *exchange = TL_CAST(exchange, node_watch->context, EXCHANGE_MAGIC);
    return stream_await_memory(exchange, memory_of_events(events_bytes));
}

/* Sends new events. Events that are large, or that arrive while a progress line is being sent, are
 * copied and sent later. */
static void on_events(struct node_watch *node_watch, uint32_t place, struct bytes events)
{
    struct exchange *exchange = TL_CAST(exchange, node_watch->context, EXCHANGE_MAGIC);
    struct watch *watch = watch_of(exchange);
    if (!is_still_allowed(exchange)) return;

    /* The position of the events' own group advances only as they are encoded, so that no line has
     * a position beyond the events that were sent. */
    (void)copy_positions(exchange, place);

    if (events.count <= SMALL_EVENTS_BYTES && !stream_is_busy(exchange)) {
        watch_lines_begin(&watch->lines, place, events);
        send_text(exchange, add_events, false);
        return;
    }

    if (!exchange_reserve(exchange, memory_of_events(events.count))) {
        fail(exchange, failure_of_err(TL_ERR_FULL));
        return;
    }

    exchange_keep(exchange, buf_copy(events));
    watch_lines_begin(&watch->lines, place, buf_bytes(exchange->kept));
    proceed(exchange);
}

static void on_skipped(struct node_watch *node_watch)
{
    struct exchange *exchange = TL_CAST(exchange, node_watch->context, EXCHANGE_MAGIC);
    if (!stream_is_busy(exchange) && exchange->kept == NULL) (void)maybe_send_caught_up(exchange);
}

static void on_end(struct node_watch *node_watch, enum tl_err err)
{
    struct exchange *exchange = TL_CAST(exchange, node_watch->context, EXCHANGE_MAGIC);
    fail(exchange, kv_failure_of_read(exchange, err));
}

static void on_tick(struct exchange *exchange)
{
    if (!is_still_allowed(exchange)) return;
    bool has_moved = copy_positions(exchange, UINT32_MAX);
    /* Ticks are a second apart, so the time is rounded to the nearest second. */
    uint64_t silence_s =
        (clock_boottime_ns() - watch_of(exchange)->sent_ns + NS_PER_S / 2) / NS_PER_S;
    if (has_moved || silence_s >= watch_of(exchange)->progress_s) {
        send_text(exchange, add_progress, false);
    }
}

static void on_stop(struct exchange *exchange)
{
    node_watch_close(exchange->server->node, &watch_of(exchange)->node_watch);
}

/* ---- starting ---- */

static void open_stream(struct exchange *exchange)
{
    struct watch *watch = watch_of(exchange);
    /* A later Compact does not end the watch, because its client could read the values until then.
     * Only a cluster without shards has that call. */
    const struct group_state *state = node_applied_state(exchange->server->node, NODE_DATA_GROUP);
    if (state != NULL) watch->node_watch.filter.compacted_revision = state->compacted_revision;
    enum tl_err err =
        node_watch_open(exchange->server->node, &watch->node_watch, watch->lines.positions);
    if (err != TL_OK) {
        respond_failure(exchange, kv_failure_of_read(exchange, err));
        return;
    }
    watch->lines.cluster = exchange->server->cluster_text;
    watch->stream = (struct stream){.on_sent = proceed, .on_tick = on_tick, .on_stop = on_stop};
    respond_number(exchange, PROGRESS_HEADER, watch->progress_s);
    stream_begin(exchange, &watch->stream,
                 watch->lines.is_event_stream ? "text/event-stream" : "application/x-ndjson");
    send_text(exchange, add_progress, false);
}

static void on_probed(struct exchange *exchange, enum tl_err err, uint32_t at,
                      const struct fetch_result *result)
{
    (void)at;
    (void)result;
    if (err != TL_OK) {
        respond_failure(exchange, kv_failure_of_read(exchange, err));
    } else if (exchange->waiting == EXCHANGE_IDLE) {
        open_stream(exchange);
    }
}

static void probe_histories(struct exchange *exchange)
{
    const struct watch *watch = watch_of(exchange);
    struct fetch fetches[TABLETS_COUNT];
    uint32_t count = 0;
    for (uint32_t i = 0; i < watch->lines.positions_count; i++) {
        if ((watch->behind >> i & 1) == 0) continue;
        fetches[count] = fetch_of_events(watch->node_watch.first_group + i,
                                         &watch->node_watch.filter, watch->lines.positions[i]);
        fetches[count++].is_probe = true;
    }
    if (count > 0) {
        exchange_fetch(exchange, fetches, count, on_probed);
    } else {
        open_stream(exchange);
    }
}

static void on_revision(struct exchange *exchange, enum tl_err err, uint32_t at,
                        const struct fetch_result *result)
{
    struct watch *watch = watch_of(exchange);
    if (err != TL_OK) {
        respond_failure(exchange, kv_failure_of_read(exchange, err));
        return;
    }
    uint64_t *position = &watch->lines.positions[at];
    watch->start_revisions[at] = result->revision;
    if (!watch->has_since) *position = result->revision;
    if (*position > result->revision) {
        exchange_cancel_fetches(exchange);
        respond_refusal(exchange, REFUSAL_POSITION_AHEAD);
        return;
    }
    if (*position < result->revision) watch->behind |= 1u << at;
    if (exchange->waiting == EXCHANGE_IDLE) probe_histories(exchange);
}

/* Reads the current revision of each watched group. It does so by counting all keys, which is a
 * linearizable read that touches no row. */
static void read_revisions(struct exchange *exchange)
{
    const struct node_watch *node_watch = &watch_of(exchange)->node_watch;
    watch_of(exchange)->start_revisions =
        exchange_alloc(exchange, node_watch->groups_count * sizeof(uint64_t));
    struct fetch fetches[TABLETS_COUNT];
    for (uint32_t i = 0; i < node_watch->groups_count; i++) {
        fetches[i] = (struct fetch){
            .kind = FETCH_COUNT, .group = node_watch->first_group + i, .is_probe = true};
    }
    exchange_fetch(exchange, fetches, node_watch->groups_count, on_revision);
}

/* ---- parsing requests ---- */

enum {
    PARAM_PREFIX,
    PARAM_START,
    PARAM_END,
    PARAM_KEY,
    PARAM_PREVIOUS,
    PARAM_KEYS_ONLY,
    PARAM_SINCE,
    PARAMS_COUNT
};

static const struct failure *parse_keys(struct exchange *exchange, const struct query_param *params)
{
    struct watch *watch = watch_of(exchange);
    struct node_watch *node_watch = &watch->node_watch;
    const struct failure *failure = kv_parse_range(params, &watch->range);
    if (failure != NULL) return failure;

    const struct scan_range *range = &watch->range;
    struct bytes key = params[PARAM_KEY].value;
    if (!params[PARAM_KEY].is_present) {
        event_filter_set_range(&node_watch->filter, range->prefix, range->start, range->end,
                               exchange_alloc(exchange, range->prefix.count + 1));
        node_watch->first_group = NODE_DATA_GROUP;
        node_watch->groups_count = http_is_sharded(exchange->server) ? TABLETS_COUNT : 1;
        return NULL;
    }

    if (!scan_range_is_all(range)) {
        return exchange_wrong_param(exchange, "key", "given without prefix, start and end");
    }
    if (key.count == 0) return failure_of_refusal(REFUSAL_KEY_EMPTY);
    failure = http_check_key_bytes(key.count);
    if (failure != NULL) return failure;

    event_filter_set_key(&node_watch->filter, key, exchange_alloc(exchange, key.count + 1));
    watch->range = (struct scan_range){.start = key, .end = node_watch->filter.end};
    node_watch->first_group = node_group_of_key(exchange->server->node, key);
    node_watch->groups_count = 1;
    exchange->group = node_watch->first_group;
    return NULL;
}

static const struct failure *parse_since(struct exchange *exchange, struct query_param since)
{
    struct watch *watch = watch_of(exchange);
    struct watch_lines *lines = &watch->lines;

    /* An EventSource reconnects with its original URL, so the header overrides `since`. */
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (!text_is(field->name, "last-event-id")) continue;
        since = (struct query_param){.is_present = true, .value = text_trim(field->value)};
    }

    watch->has_since = since.is_present;
    lines->positions_count = watch->node_watch.groups_count;
    if (!since.is_present) return NULL;
    return kv_parse_position(exchange, since.value, watch->node_watch.first_group,
                             lines->positions_count, lines->positions);
}

/* Parses the progress interval, which a header carries. */
static const struct failure *parse_progress(struct exchange *exchange)
{
    uint64_t seconds = PROGRESS_S_MAX;
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (!text_is(field->name, "trilith-progress-interval")) continue;
        if (!parse_u64(text_trim(field->value), &seconds) || seconds < 1 ||
            seconds > PROGRESS_S_MAX) {
            return exchange_wrong_param(exchange, PROGRESS_HEADER, "a number from 1 to 30");
        }
    }
    watch_of(exchange)->progress_s = seconds;
    return NULL;
}

static const struct failure *parse_request(struct exchange *exchange)
{
    struct watch *watch = watch_of(exchange);
    struct event_filter *filter = &watch->node_watch.filter;
    struct query_param params[PARAMS_COUNT] = {
        {.name = "prefix"},   {.name = "start"},     {.name = "end"},   {.name = "key"},
        {.name = "previous"}, {.name = "keys_only"}, {.name = "since"},
    };

    const struct failure *failure = exchange_parse_query(exchange, params, PARAMS_COUNT);
    if (failure == NULL)
        failure = kv_parse_flag(exchange, &params[PARAM_PREVIOUS], &filter->has_previous);
    if (failure == NULL)
        failure = kv_parse_flag(exchange, &params[PARAM_KEYS_ONLY], &filter->has_no_values);
    if (failure == NULL) failure = parse_keys(exchange, params);
    if (failure == NULL) failure = parse_since(exchange, params[PARAM_SINCE]);
    if (failure == NULL) failure = parse_progress(exchange);

    watch->lines.has_no_values = filter->has_no_values;
    watch->lines.is_event_stream = exchange_accepts(exchange, "text/event-stream");
    return failure;
}

void watch_serve(struct exchange *exchange)
{
    if (exchange->method != METHOD_GET) {
        respond_method(exchange, "GET");
        return;
    }
    if (!http_has_cluster(exchange->server)) { /* the number of groups is not known yet */
        respond_failure(exchange, failure_of_err(TL_ERR_STARTING));
        return;
    }
    struct watch *watch = exchange_create_state(exchange, sizeof *watch);
    *watch = (struct watch){
        .node_watch = {.on_events = on_events,
                       .on_skipped = on_skipped,
                       .is_blocked = is_blocked,
                       .on_end = on_end,
                       .context = exchange},
    };
    const struct failure *failure = parse_request(exchange);
    if (failure != NULL) {
        respond_failure(exchange, failure);
    } else if (exchange_authorize_range(exchange, RIGHT_READ, &watch->range)) {
        read_revisions(exchange);
    }
}
