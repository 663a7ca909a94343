/* respond.c - sends and counts responses: headers, bodies and errors. */

#include "exchange.h"

#define FIELDS_STEP 12u /* enough for most responses */
#define RETRY_AFTER_S 1u
#define NUMBER_HEADER_BYTES 24u
#define SERVER_TIMING_BYTES 96u
#define FAILURE_BODY_BYTES 256u
#define FAILURE_MORE_BYTES 64u

void respond_field(struct exchange *exchange, struct bytes name, struct bytes value)
{
    uint32_t count = exchange->response_fields_count++;
    if (count % FIELDS_STEP == 0) {
        struct http_field *fields =
            exchange_alloc(exchange, (count + FIELDS_STEP) * sizeof *fields);
        if (count > 0) memcpy(fields, exchange->response_fields, count * sizeof *fields);
        exchange->response_fields = fields;
    }
    exchange->response_fields[count] = (struct http_field){.name = name, .value = value};
}

void respond_number(struct exchange *exchange, const char *name, uint64_t value)
{
    struct text text = text_make(exchange->pool, NUMBER_HEADER_BYTES);
    text_add_u64(&text, value);
    respond_header(exchange, name, text_bytes(&text));
}

void respond_etag(struct exchange *exchange, uint64_t revision)
{
    struct text text = text_make(exchange->pool, NUMBER_HEADER_BYTES);
    text_add_string(&text, "\"");
    text_add_u64(&text, revision);
    text_add_string(&text, "\"");
    respond_header(exchange, "ETag", text_bytes(&text));
}

/* Adds the headers of a local read: its applied index, and the maximum age of the data. */
static void add_local(struct exchange *exchange)
{
    respond_number(exchange, "Trilith-Applied", exchange->applied);
    uint64_t age_ms = node_age_ms(exchange->server->node, exchange->group);
    /* The age is limited to INT64_MAX, as in the JSON documents. */
    respond_number(exchange, "Trilith-Age-Ms", TL_MIN(age_ms, (uint64_t)INT64_MAX));
}

/* Adds Server-Timing for a write. A step that was not reached has a duration of 0, and the last
 * step that was reached lasts until now. */
static void add_server_timing(struct exchange *exchange)
{
    const struct node_write *write = &exchange->write;
    uint64_t now_ns = clock_boottime_ns();
    uint64_t submitted_ns = write->submitted_ns > 0 ? write->submitted_ns : now_ns;
    uint64_t proposed_ns = write->proposed_ns > 0 ? write->proposed_ns : now_ns;
    uint64_t committed_ns = write->committed_ns > 0 ? write->committed_ns : now_ns;
    const struct {
        const char *name;
        uint64_t begin_ns;
        uint64_t end_ns;
    } steps[] = {
        {"queue;dur=", submitted_ns, proposed_ns},
        {", replicate;dur=", proposed_ns, committed_ns},
        {", apply;dur=", committed_ns, now_ns},
    };

    struct text text = text_make(exchange->pool, SERVER_TIMING_BYTES);
    for (size_t i = 0; i < TL_COUNT_OF(steps); i++) {
        uint64_t step_ns =
            steps[i].end_ns > steps[i].begin_ns ? steps[i].end_ns - steps[i].begin_ns : 0;
        text_add_string(&text, steps[i].name);
        text_add_milli(&text, step_ns / 1000);
    }
    respond_header(exchange, "Server-Timing", text_bytes(&text));
}

void respond_write_headers(struct exchange *exchange, const struct kv_result *result)
{
    if (exchange->is_position_hidden) return;
    add_server_timing(exchange);
    bool is_replayed = result != NULL && (result->flags & KV_RESULT_REPLAYED) != 0;
    if (is_replayed) respond_header(exchange, "Trilith-Replayed", bytes_of("true"));
}

/* Adds a header with the group's leader, if that is another node. The address is copied, because
 * the member may be removed before the response is sent. */
static void add_leader(struct exchange *exchange, const char *name, raft_group group)
{
    const struct node *node = exchange->server->node;
    raft_id leader = node_tablet_leader(node, group);
    if (leader == RAFT_ID_NONE || leader == node_self(node)) return;
    const struct member *member = node_member(node, leader);
    if (member == NULL) return;
    respond_header(exchange, name, respond_copy(exchange, bytes_of(member->address)));
}

static void add_position(struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    raft_group group = exchange->group;
    if (!exchange->has_position && group != GROUP_NONE && node_views(server->node, group) != NULL) {
        exchange->revision = node_applied_revision(server->node, group);
        exchange->causal_token_us = node_applied_time_us(server->node, group);
    }

    respond_number(exchange, "Trilith-Revision", exchange->revision);
    respond_number(exchange, "Trilith-Causal-Token", exchange->causal_token_us);
    respond_header(exchange, "Trilith-Node", bytes_of(server->options.address));
    if (http_has_cluster(server))
        respond_header(exchange, "Trilith-Cluster", bytes_of(server->cluster_text));

    bool is_local_read = exchange->applied > 0 && exchange->options.consistency == NODE_LOCAL;
    if (is_local_read) add_local(exchange);
    if (exchange->has_tablet && !is_local_read) add_leader(exchange, "Trilith-Leader", group);
    /* This header has its own name, because older libraries would follow Trilith-Leader, and would
     * let a request wait for an address that they cannot reach. */
    if (exchange->names_data_leader && !is_local_read)
        add_leader(exchange, "Trilith-Data-Leader", NODE_DATA_GROUP);
    if (exchange->is_tentative)
        respond_header(exchange, "Trilith-Durability", bytes_of("tentative"));
    if (exchange->is_without_quorum) {
        respond_number(exchange, "Trilith-Age", node_age_ms(server->node, group) / 1000);
    }
}

void respond_count_error(struct exchange *exchange, int status)
{
    if (status >= 400) exchange->is_refused = true;
    if (exchange->is_background) return;
    if (status >= 500 || status == 429) exchange->server->traffic.errors_count++;
}

/* A request is a read or write if it has started such an operation. Streams and refused writes
 * are not counted, but the latency includes the latter. */
static void count_traffic(struct exchange *exchange, int status)
{
    struct http_traffic *traffic = &exchange->server->traffic;
    respond_count_error(exchange, status);
    if (exchange->written_tablet != 0 && !exchange->is_refused)
        node_count_request(exchange->server->node, exchange->written_tablet, true);
    if (exchange->stream != NULL || exchange->family == FAMILY_WATCH) return;
    if (exchange->on_written != NULL) {
        if (!exchange->is_refused) traffic->writes_count++;
    } else if (exchange->on_view != NULL || exchange->on_row != NULL ||
               exchange->on_fetched != NULL) {
        traffic->reads_count++;
    } else {
        return;
    }
    histogram_add(&traffic->latency_us, (clock_boottime_ns() - exchange->begun_ns) / 1000u);
}

static void count_response(struct exchange *exchange, int status)
{
    TL_ASSERT(status >= STATUS_MIN);
    TL_ASSERT((uint32_t)(status - STATUS_MIN) < STATUSES_COUNT);
    enum http_family family = exchange->is_background ? FAMILY_BACKGROUND : exchange->family;
    exchange->server->counters.requests[family][exchange->method][status - STATUS_MIN]++;
    if (http_family_uses_keys(family)) count_traffic(exchange, status);
}

/* Sends the next piece of a large body when the socket has accepted the previous one and the turn's
 * limit allows it. A response of megabytes takes milliseconds, and there may be many at the same
 * time. */
static void send_piece(struct exchange *exchange)
{
    struct bytes *unsent = &exchange->unsent;
    size_t count = TL_MIN(unsent->count, HTTP_PIECE_BYTES);
    struct bytes piece = bytes_make(unsent->data, count);
    *unsent = bytes_skip(*unsent, count);
    if (unsent->count == 0 && exchange->unsent_parts_count > 0) {
        *unsent = *exchange->unsent_parts++;
        exchange->unsent_parts_count--;
    }
    exchange_use_turn(exchange, count);
    exchange->protocol->send(exchange, piece, unsent->count == 0);
}

void respond_on_sent(struct exchange *exchange)
{
    exchange_on_resume next = exchange->next_piece != NULL ? exchange->next_piece : send_piece;
    exchange->is_piece_unsent = false;

    /* A scrape that waited among other exchanges would be cut off as a slow client, just when the
     * metrics are needed. */
    bool is_urgent = exchange->family == FAMILY_METRICS && !exchange->protocol->has_next(exchange);
    if (exchange->stream != NULL) {
        stream_on_sent(exchange);
    } else if (is_urgent || http_turn_has_budget(exchange->server)) {
        next(exchange);
    } else {
        exchange_pause(exchange, next);
    }
}

void respond_begin(struct exchange *exchange, int status, size_t content_length)
{
    TL_ASSERT(!exchange->has_responded);
    TL_ASSERT(exchange->waiting == EXCHANGE_IDLE);
    exchange->has_responded = true;
    count_response(exchange, status);
    exchange_audit(exchange, status);

    if (!exchange->is_head_minimal) {
        respond_header(exchange, "Server", bytes_of("trilith"));
        /* Without this header a cache might serve a key that has been deleted. A built-in file
         * may be stored, but must be revalidated, because an upgrade changes it. */
        respond_header(exchange, "Cache-Control",
                       bytes_of(exchange->is_body_static ? "no-cache" : "no-store"));
    }
    if (!exchange->is_position_hidden) add_position(exchange);

    if (exchange->protocol->has_next(exchange)) exchange_use_turn(exchange, HTTP_AHEAD_BYTES);
    if (!exchange->is_body_static) {
        exchange->response_bytes = TL_MAX(exchange->response_bytes, exchange->unsent.count);
    }
    exchange_keep(exchange, NULL); /* also counts the response */
    exchange->protocol->begin(exchange, status, content_length);
}

static void send_response(struct exchange *exchange, int status, size_t content_length,
                          struct bytes body)
{
    if (exchange->method != METHOD_HEAD) exchange->unsent = body;
    respond_begin(exchange, status, content_length);
    send_piece(exchange);
}

void respond(struct exchange *exchange, int status, struct bytes content_type, struct bytes body)
{
    if (content_type.count > 0) {
        respond_header(exchange, "Content-Type", content_type);
    }
    send_response(exchange, status, body.count, body);
}

void respond_parts(struct exchange *exchange, int status, const char *content_type,
                   const struct bytes *parts, uint32_t parts_count)
{
    TL_ASSERT(parts_count > 0 && exchange->method != METHOD_HEAD);
    size_t bytes = 0;
    for (uint32_t i = 0; i < parts_count; i++) bytes += parts[i].count;
    exchange->unsent_parts = parts + 1;
    exchange->unsent_parts_count = parts_count - 1;
    respond_header(exchange, "Content-Type", bytes_of(content_type));
    send_response(exchange, status, bytes, parts[0]);
}

void respond_in_pieces(struct exchange *exchange, const char *content_type,
                       exchange_on_resume next_piece)
{
    exchange->next_piece = next_piece;
    respond_header(exchange, "Content-Type", bytes_of(content_type));
    respond_begin(exchange, 200, SIZE_MAX);
    next_piece(exchange);
}

void respond_piece(struct exchange *exchange, struct bytes piece, bool is_last)
{
    TL_ASSERT(!exchange->is_piece_unsent && piece.count <= HTTP_PIECE_BYTES);
    exchange->is_piece_unsent = true;
    exchange_use_turn(exchange, piece.count);
    exchange->protocol->send(exchange, piece, is_last);
}

void respond_text(struct exchange *exchange, int status, const char *body)
{
    respond(exchange, status, bytes_of("text/plain; charset=utf-8"), bytes_of(body));
}

static bool reserve_response(void *context, size_t capacity)
{
    struct exchange *exchange = TL_CAST(exchange, context, EXCHANGE_MAGIC);
    if (!exchange_reserve_growth(exchange, exchange->response_bytes, capacity)) return false;
    exchange->response_bytes = capacity;
    exchange->protocol->count(exchange);
    /* A response that was refused memory has already been read and measured, so it is charged a
     * whole turn, like a large response. */
    if (capacity == 0) exchange_use_turn(exchange, HTTP_TURN_BYTES);
    return true;
}

struct text respond_make_text(struct exchange *exchange, size_t expected_bytes)
{
    struct text text = text_make(exchange->pool, TL_MIN(expected_bytes, HTTP_SMALL_BYTES));
    text.reserve = reserve_response;
    text.context = exchange;
    return text;
}

void respond_built(struct exchange *exchange, int status, const char *content_type,
                   const struct text *text)
{
    if (text->is_refused) {
        respond_failure(exchange, failure_of_err(TL_ERR_FULL));
        return;
    }
    respond(exchange, status, bytes_of(content_type), text_bytes(text));
}

void respond_json(struct exchange *exchange, int status, struct text *text)
{
    /* A malformed request is refused before the router has set its path. */
    struct bytes path = exchange->path.count > 0 ? exchange->path : exchange->request.target;
    if (bytes_have_prefix(path, bytes_of("/v1/"))) text_end_line(text);
    respond_built(exchange, status, "application/json", text);
}

void respond_empty(struct exchange *exchange, int status)
{
    send_response(exchange, status, status == 204 || status == 304 ? SIZE_MAX : 0,
                  bytes_make(NULL, 0));
}

static void add_retry_after(struct exchange *exchange)
{
    struct text value = text_make(exchange->pool, NUMBER_HEADER_BYTES);
    text_add_u64(&value, TL_MAX(exchange->retry_after_s, RETRY_AFTER_S));
    respond_header(exchange, "Retry-After", text_bytes(&value));
}

static const char *outcome_of(const struct failure *failure)
{
    return failure->is_unknown ? "unknown" : "not_executed";
}

void respond_outcome(struct exchange *exchange, const struct failure *failure)
{
    if (failure->status == 429 || failure->status == 503) add_retry_after(exchange);
    respond_header(exchange, "Trilith-Outcome", bytes_of(outcome_of(failure)));
}

void failure_add(struct text *text, const struct failure *failure, struct bytes more)
{
    json_begin_document(text);
    json_begin_object(text, "error");
    json_write_plain(text, "code", failure->code);
    json_write_plain(text, "message", failure->message);
    json_write_plain(text, "outcome", outcome_of(failure));
    if (more.count > 0) json_write_encoded(text, NULL, more);
    json_end_object(text);
    json_end_object(text);
}

/* Returns whether an EventSource has asked for a watch. The HTML standard makes an EventSource
 * bypass caches, which distinguishes it from programs that only prefer its format. */
static bool is_from_event_source(const struct exchange *exchange)
{
    if (exchange->family != FAMILY_WATCH || exchange->method != METHOD_GET) return false;
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (text_is(field->name, "cache-control") && text_is(text_trim(field->value), "no-cache"))
            return exchange_accepts(exchange, "text/event-stream");
    }
    return false;
}

/* Responds with a stream that ends at once, because an EventSource reconnects only after the status
 * 200. The error is a comment without a blank line, which dispatches no event, and so leaves the
 * last event's id alone. */
static void respond_reconnect(struct exchange *exchange, const struct failure *failure,
                              struct bytes more)
{
    struct text text = text_make(exchange->pool, FAILURE_BODY_BYTES);
    text_add_string(&text, ": ");
    failure_add(&text, failure, more);
    text_end_line(&text);
    respond_count_error(exchange, failure->status);
    respond(exchange, 200, bytes_of("text/event-stream"), text_bytes(&text));
}

static void respond_failure_and(struct exchange *exchange, const struct failure *failure,
                                struct bytes more)
{
    if ((failure->status == 429 || failure->status >= 500) && is_from_event_source(exchange)) {
        respond_reconnect(exchange, failure, more);
        return;
    }
    if (exchange->respond_failure != NULL) {
        exchange->respond_failure(exchange, failure);
        return;
    }
    if (failure->status == 429 || failure->status == 503) {
        add_retry_after(exchange);
    }
    struct text text = text_make(exchange->pool, FAILURE_BODY_BYTES);
    failure_add(&text, failure, more);
    respond_json(exchange, failure->status, &text);
}

const struct failure *failure_of_result(struct exchange *exchange, const struct kv_result *result)
{
    const struct failure *failure = failure_of_outcome(result->status);
    if (result->status != KV_READ_ONLY || result->results.count == 0) return failure;

    struct text text = text_make(exchange->pool, FAILURE_BODY_BYTES);
    text_printf(&text, "%s: ", failure->message);
    text_add_json(&text, result->results);
    text_add(&text, bytes_make("", 1));
    struct failure *told = exchange_alloc(exchange, sizeof *told);
    *told = *failure;
    told->message = (const char *)text_bytes(&text).data;
    return told;
}

void respond_failure(struct exchange *exchange, const struct failure *failure)
{
    if (exchange->has_tablet && failure == failure_of_err(TL_ERR_LOCKED)) {
        respond_failure_with(exchange, failure, "tablet", exchange->group);
        return;
    }
    respond_failure_and(exchange, failure, bytes_make(NULL, 0));
}

void respond_failure_with(struct exchange *exchange, const struct failure *failure,
                          const char *name, uint64_t value)
{
    struct text more = text_make(exchange->pool, FAILURE_MORE_BYTES);
    json_write_u64(&more, name, value);
    respond_failure_and(exchange, failure, text_bytes(&more));
}

void respond_condition_failed(struct exchange *exchange, uint64_t revision)
{
    if (revision != 0) respond_etag(exchange, revision);
    respond_failure_with(exchange, failure_of_outcome(KV_CONDITION_FAILED), "revision", revision);
}

void respond_operation_failed(struct exchange *exchange, const struct failure *failure,
                              const char *branch, uint64_t position)
{
    struct text more = text_make(exchange->pool, FAILURE_MORE_BYTES);
    json_write_plain(&more, "branch", branch);
    json_write_u64(&more, "operation", position);
    respond_failure_and(exchange, failure, text_bytes(&more));
}

void respond_refusal(struct exchange *exchange, enum refusal refusal)
{
    respond_failure(exchange, failure_of_refusal(refusal));
}

void respond_allow(struct exchange *exchange, const char *methods)
{
    respond_header(exchange, "Allow", bytes_of(methods));
}

void respond_sandbox(struct exchange *exchange)
{
    respond_header(exchange, "Content-Security-Policy", bytes_of("sandbox"));
    respond_header(exchange, "X-Content-Type-Options", bytes_of("nosniff"));
    respond_header(exchange, "Cross-Origin-Resource-Policy", bytes_of("same-origin"));
}

void respond_method(struct exchange *exchange, const char *allow)
{
    respond_allow(exchange, allow);
    respond_refusal(exchange, REFUSAL_METHOD);
}

struct bytes respond_copy(struct exchange *exchange, struct bytes bytes)
{
    if (bytes.count == 0) return bytes;
    void *copy = exchange_alloc(exchange, bytes.count);
    memcpy(copy, bytes.data, bytes.count);
    return bytes_make(copy, bytes.count);
}
