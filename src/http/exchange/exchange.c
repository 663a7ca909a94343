/* exchange.c - the lifetime of an exchange, its memory, its waits and its pauses. */

#include "exchange.h"

#define SLEEP_MS 10u
#define SPARED_MEMORY_SHARE 8u /* lists and watches leave this fraction of --client-memory free */

static void check(const struct exchange *exchange)
{
    TL_ASSERT(exchange->magic == EXCHANGE_MAGIC);
    TL_ASSERT(exchange->server->magic == HTTP_SERVER_MAGIC);
    if (exchange->waiting == EXCHANGE_WRITING) TL_ASSERT(exchange->on_written != NULL);
    if (exchange->waiting == EXCHANGE_READING) TL_ASSERT(exchange->on_view != NULL);
    if (exchange->waiting == EXCHANGE_FETCHING) TL_ASSERT(exchange->on_fetched != NULL);
    if (exchange->waiting == EXCHANGE_CHANGING) TL_ASSERT(exchange->on_changed != NULL);
    if (exchange->waiting == EXCHANGE_TRANSFERRING) TL_ASSERT(exchange->on_changed != NULL);
    if (exchange->waiting == EXCHANGE_LOG) TL_ASSERT(exchange->on_log != NULL);
    if (exchange->waiting == EXCHANGE_PAUSED) TL_ASSERT(exchange->on_resume != NULL);
    if (exchange->waiting == EXCHANGE_AWAITING_CLUSTER) TL_ASSERT(exchange->on_resume != NULL);
    /* After the response has begun the exchange waits only to send the rest of the body. */
    if (exchange->has_responded && exchange->next_piece == NULL) {
        TL_ASSERT(exchange->waiting == EXCHANGE_IDLE || exchange->waiting == EXCHANGE_PAUSED);
    }
}

void fetching_cancel(struct fetching *fetching, struct node *node)
{
    for (uint32_t i = 0; i < fetching->count; i++) {
        if (!fetching->is_left[i]) continue;
        node_fetch_cancel(node, &fetching->all[i]);
        fetching->is_left[i] = false;
    }
    fetching->left_count = 0;
}

static void stop_waiting(struct exchange *exchange)
{
    struct node *node = exchange->server->node;
    switch (exchange->waiting) {
    case EXCHANGE_IDLE:
        return;
    case EXCHANGE_WRITING:
        node_write_cancel(node, &exchange->write);
        return;
    case EXCHANGE_READING:
        node_read_cancel(node, &exchange->read);
        return;
    case EXCHANGE_PREFETCHING:
        node_prefetch_cancel(node, &exchange->prefetch);
        return;
    case EXCHANGE_FETCHING:
        fetching_cancel(exchange->fetching, node);
        return;
    case EXCHANGE_CHANGING:
        node_change_cancel(node, exchange->change);
        return;
    case EXCHANGE_TRANSFERRING:
        node_leader_transfer_cancel(node, exchange->transfer);
        return;
    case EXCHANGE_LOG:
        node_log_query_cancel(node, exchange->log);
        return;
    case EXCHANGE_CHUNK:
        node_chunk_read_cancel(node, &exchange->chunk);
        return;
    case EXCHANGE_HANDLING:
        exchange->on_cancel(exchange);
        return;
    case EXCHANGE_AWAITING_CLUSTER:
    case EXCHANGE_SLEEPING:
    case EXCHANGE_PAUSED:
        h2o_linklist_unlink(&exchange->paused);
        return;
    }
}

static enum http_method method_of(struct bytes method)
{
    static const char *const names[] = {
        [METHOD_GET] = "GET",   [METHOD_HEAD] = "HEAD",     [METHOD_PUT] = "PUT",
        [METHOD_POST] = "POST", [METHOD_DELETE] = "DELETE",
    };
    for (size_t i = 0; i < TL_COUNT_OF(names); i++) {
        if (text_is(method, names[i])) return (enum http_method)i;
    }
    return METHOD_OTHER;
}

void exchange_init(struct exchange *exchange, struct http_server *server,
                   const struct http_protocol *protocol, h2o_mem_pool_t *pool,
                   const struct http_request *request)
{
    memset(exchange, 0, sizeof *exchange);
    exchange->magic = EXCHANGE_MAGIC;
    exchange->family = FAMILY_OTHER;
    exchange->method = method_of(request->method);
    exchange->server = server;
    exchange->protocol = protocol;
    exchange->pool = pool;
    exchange->request = *request;
    exchange->is_grpc = protocol->peek != NULL && request_is_grpc(request);
    exchange->is_background = (exchange->method == METHOD_GET || exchange->method == METHOD_HEAD) &&
                              exchange_has_flag(exchange, "trilith-background");
    exchange->begun_ns = clock_boottime_ns();
    exchange->is_position_hidden = !http_is_open(server); /* until the caller is admitted */
    exchange->group = http_is_sharded(server) ? GROUP_NONE : NODE_DATA_GROUP;
    check(exchange);
}

void exchange_deinit(struct exchange *exchange)
{
    check(exchange);
    struct http_server *server = exchange->server;
    if (exchange->waiting != EXCHANGE_IDLE) {
        stop_waiting(exchange);
        exchange_wait_end(exchange);
        server->counters.abandoned_count++;
    }
    if (exchange->stream != NULL) stream_deinit(exchange);
    if (exchange->method_counters != NULL) exchange->method_counters->ended[GRPC_CODE_CANCELED]++;
    exchange_audit(exchange, 0);
    exchange_drop_reads(exchange);
    stored_token_release(TL_TAKE(&exchange->caller));
    buf_release(TL_TAKE(&exchange->kept));
    buf_release(TL_TAKE(&exchange->first_try));
    exchange->magic = 0;
}

void exchange_cancel(struct exchange *exchange)
{
    if (exchange->waiting == EXCHANGE_IDLE || exchange->has_responded) return;
    stop_waiting(exchange);
    exchange_wait_end(exchange);
    /* An awaited administrative change continues without its request. */
    bool continues = exchange->is_unlimited && exchange->family != FAMILY_ETCD;
    respond_failure(exchange, failure_of_err(continues ? TL_ERR_UNKNOWN : TL_ERR_FULL));
}

void exchange_on_client_gone(struct exchange *exchange)
{
    exchange->is_client_gone = true;
    if (exchange->stream != NULL) stream_on_client_gone(exchange);
    if (exchange->is_unlimited) exchange_cancel(exchange);
}

bool exchange_accepts(const struct exchange *exchange, const char *media_type)
{
    size_t count = strlen(media_type);
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (!text_is(field->name, "accept") || field->value.count < count) continue;
        if (memmem(field->value.data, field->value.count, media_type, count) != NULL) return true;
    }
    return false;
}

bool exchange_has_flag(const struct exchange *exchange, const char *name)
{
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (text_is(field->name, name) && text_is(text_trim(field->value), "true")) return true;
    }
    return false;
}

bool exchange_has_etag(const struct exchange *exchange, uint64_t tag)
{
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (text_is(field->name, "if-none-match") && etags_have(field->value, tag)) return true;
    }
    return false;
}

/* Browsers list text/html in Accept when they open a page. Other clients accept any type. */
bool exchange_is_from_browser(const struct exchange *exchange)
{
    return exchange_accepts(exchange, "text/html");
}

/* ---- memory ---- */

size_t exchange_held_bytes(const struct exchange *exchange)
{
    size_t kept_bytes = exchange->kept != NULL ? exchange->kept->capacity : 0;
    const struct stream *stream = exchange->stream;
    if (stream != NULL && stream->piece != NULL) kept_bytes += stream->piece->capacity;
    return exchange->decoded_bytes + exchange->response_bytes + kept_bytes;
}

bool exchange_reserve_growth(const struct exchange *exchange, size_t old_bytes, size_t bytes)
{
    /* An HTTP/2 connection may have thousands of streams, and one write may add output to all of
     * them, or complete all their reads or etcd calls. Their memory is therefore checked against
     * the limit even if it is small. */
    enum http_family family = exchange->family;
    bool is_one_of_many =
        exchange->protocol->peek != NULL &&
        (exchange->stream != NULL || family == FAMILY_ETCD || exchange->method == METHOD_GET);
    if ((bytes <= HTTP_SMALL_BYTES && !is_one_of_many) || bytes <= old_bytes) return true;
    size_t bytes_max = exchange->server->options.held_bytes_max;
    if (family == FAMILY_STATUS || family == FAMILY_CLUSTER || family == FAMILY_METRICS) {
        bytes_max += HTTP_MONITORING_BYTES;
    }
    return exchange->protocol->reserve(exchange, old_bytes, bytes, bytes_max);
}

bool exchange_reserve(const struct exchange *exchange, size_t bytes)
{
    return exchange_reserve_growth(exchange, 0, bytes);
}

bool exchange_reserve_sparing(const struct exchange *exchange, size_t bytes)
{
    size_t limit_bytes = exchange->server->options.held_bytes_max;
    size_t spared_bytes = limit_bytes / SPARED_MEMORY_SHARE;
    return exchange->protocol->reserve(exchange, 0, bytes, limit_bytes - spared_bytes);
}

bool exchange_reserve_decoded(struct exchange *exchange, size_t bytes)
{
    if (!exchange_reserve(exchange, bytes)) return false;
    exchange->decoded_bytes += bytes;
    exchange->protocol->count(exchange);
    return true;
}

void exchange_keep(struct exchange *exchange, struct buf *buf)
{
    buf_release(exchange->kept);
    exchange->kept = buf;
    exchange->protocol->count(exchange);
}

/* ---- waiting for the node ---- */

/* The first operation starts the request's timeout, and later operations share the deadline. */
uint64_t exchange_deadline(struct exchange *exchange)
{
    if (exchange->deadline_ns == 0) {
        exchange->deadline_ns = clock_boottime_ns() + exchange->server->options.request_timeout_ns;
    }
    return exchange->deadline_ns;
}

void exchange_wait_begin(struct exchange *exchange, enum exchange_waiting waiting)
{
    TL_ASSERT(exchange->waiting == EXCHANGE_IDLE);
    exchange->waiting = waiting;
    exchange->server->exchanges_waiting_count++;
    exchange->server->exchanges_writing_count += waiting == EXCHANGE_WRITING;
    pump_wake(exchange->server->pump);
    check(exchange);
}

void exchange_wait_end(struct exchange *exchange)
{
    check(exchange);
    TL_ASSERT(exchange->waiting != EXCHANGE_IDLE);
    exchange->server->exchanges_writing_count -= exchange->waiting == EXCHANGE_WRITING;
    exchange->waiting = EXCHANGE_IDLE;
    exchange->server->exchanges_waiting_count--;
}

void exchange_resume(struct exchange *exchange)
{
    h2o_linklist_unlink(&exchange->paused);
    exchange_wait_end(exchange);
    exchange->on_resume(exchange);
}

/* ---- waiting for the cluster to form ---- */

void exchange_await_cluster(struct exchange *exchange, exchange_on_resume on_resume)
{
    if (http_has_cluster(exchange->server)) {
        on_resume(exchange);
        return;
    }
    (void)exchange_deadline(exchange);
    exchange->on_resume = on_resume;
    h2o_linklist_insert(&exchange->server->awaiting, &exchange->paused);
    exchange_wait_begin(exchange, EXCHANGE_AWAITING_CLUSTER);
}

static void on_awaiting_timer(uv_timer_t *timer)
{
    (void)timer; /* exchanges_resume() follows in the same iteration of the loop */
}

/* Resumes exchanges that no longer need to wait for the cluster, as far as the turn's budget
 * allows. The list is sorted by deadline. */
static void resume_awaiting(struct http_server *server)
{
    while (!h2o_linklist_is_empty(&server->awaiting)) {
        struct exchange *exchange = TL_CONTAINER_OF(server->awaiting.next, struct exchange, paused);
        uint64_t now_ns = clock_boottime_ns();
        bool is_over = http_has_cluster(server) || server->state != SERVER_OPEN ||
                       now_ns >= exchange->deadline_ns;
        if (!is_over || !http_turn_has_budget(server)) {
            uint64_t left_ms = is_over ? 0 : (exchange->deadline_ns - now_ns) / 1000000u;
            int err = uv_timer_start(&server->awaiting_timer, on_awaiting_timer, left_ms + 1, 0);
            TL_ASSERT(err == 0);
            return;
        }

        h2o_linklist_unlink(&exchange->paused);
        exchange_wait_end(exchange);
        if (http_is_sharded(server)) exchange->group = GROUP_NONE;
        exchange_use_turn(exchange, HTTP_AHEAD_BYTES + exchange->request.body.count);
        exchange->on_resume(exchange); /* may free the exchange */
    }
}

/* ---- sleeping ---- */

static void on_sleep_timer(uv_timer_t *timer)
{
    struct http_server *server = TL_CAST(http_server, timer->data, HTTP_SERVER_MAGIC);
    if (token_cache_confirm(server)) exchanges_wake_later(server);
    if (streams_wake_starved(server)) exchanges_wake_later(server);

    /* Detach the list, so that an exchange that sleeps again waits for the next timer. */
    h2o_linklist_t sleeping;
    h2o_linklist_init_anchor(&sleeping);
    h2o_linklist_insert_list(&sleeping, &server->sleeping);
    while (!h2o_linklist_is_empty(&sleeping)) {
        struct exchange *exchange = TL_CONTAINER_OF(sleeping.next, struct exchange, paused);
        exchange_resume(exchange);
    }
}

void exchanges_wake_later(struct http_server *server)
{
    if (uv_is_active((const uv_handle_t *)&server->sleep_timer)) return;
    int err = uv_timer_start(&server->sleep_timer, on_sleep_timer, SLEEP_MS, 0);
    TL_ASSERT(err == 0);
}

void exchange_sleep(struct exchange *exchange, exchange_on_resume on_resume)
{
    exchange->on_resume = on_resume;
    h2o_linklist_insert(&exchange->server->sleeping, &exchange->paused);
    exchange_wait_begin(exchange, EXCHANGE_SLEEPING);
    exchanges_wake_later(exchange->server);
}

/* ---- work in slices ---- */

bool http_turn_has_budget(const struct http_server *server)
{
    return server->turn_bytes < HTTP_TURN_BYTES;
}

void exchange_use_turn(struct exchange *exchange, size_t bytes)
{
    exchange->used_bytes += bytes;
    exchange->server->turn_bytes += bytes;
}

void exchange_pause(struct exchange *exchange, exchange_on_resume on_resume)
{
    struct http_server *server = exchange->server;
    TL_ASSERT(exchange->waiting == EXCHANGE_IDLE);
    exchange->waiting = EXCHANGE_PAUSED;
    exchange->on_resume = on_resume;
    server->exchanges_waiting_count++;

    bool is_small =
        exchange->used_bytes <= HTTP_SMALL_BYTES && !exchange->protocol->has_next(exchange);

    /* A response in pieces holds little memory, so there may be thousands. A complete response that
     * waited among them would be cut off as that of a slow client. */
    h2o_linklist_t *others =
        exchange->next_piece != NULL ? &server->paused_pieces : &server->paused_large;
    h2o_linklist_insert(is_small ? &server->paused_small : others, &exchange->paused);
    http_server_stay_awake(server);
    check(exchange);
}

/* Resumes the exchanges of a list until the turn has used `turn_bytes_max`. An exchange that pauses
 * again goes to the end of its list. */
static void resume(struct http_server *server, h2o_linklist_t *paused, size_t turn_bytes_max)
{
    const h2o_linklist_t *newest = paused->prev;
    bool is_last = false;
    while (!is_last && !h2o_linklist_is_empty(paused) && server->turn_bytes < turn_bytes_max) {
        struct exchange *exchange = TL_CONTAINER_OF(paused->next, struct exchange, paused);
        is_last = &exchange->paused == newest;
        exchange_resume(exchange);
    }
}

bool exchanges_are_paused(struct http_server *server)
{
    return !h2o_linklist_is_empty(&server->paused_small) ||
           !h2o_linklist_is_empty(&server->paused_large) ||
           !h2o_linklist_is_empty(&server->paused_pieces);
}

/* Continues paused exchanges until the turn's limit is reached, so that any number of them does not
 * delay other work of the loop. Exchanges that have used few bytes come first, so that a small
 * response does not wait for many large ones; half of the turn is reserved for the large ones. */
bool exchanges_resume(struct http_server *server)
{
    server->turn_bytes = 0;
    http_server_forget_readers(server);
    resume_awaiting(server);
    resume(server, &server->paused_small, HTTP_TURN_BYTES / 2);
    bool has_ticks = streams_tick(server);
    server->prefers_pieces = !server->prefers_pieces;
    if (server->prefers_pieces) resume(server, &server->paused_pieces, HTTP_TURN_BYTES);
    resume(server, &server->paused_large, HTTP_TURN_BYTES);
    if (!server->prefers_pieces) resume(server, &server->paused_pieces, HTTP_TURN_BYTES);
    resume(server, &server->paused_small, HTTP_TURN_BYTES);
    return has_ticks || exchanges_are_paused(server);
}
