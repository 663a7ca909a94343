/* queue.c - searches and watches the queue of a lock or an election.
 *
 * A search reads the keys in pages, and then the row of the first key or of the own key. The pages
 * may have different revisions. That is harmless, because a key that is older than the search can
 * only disappear: if it still exists when the row is read, it was on one of the pages.
 */

#include "queue.h"

/* The copies of the name: two bounds, and the own key in the queue and in its handler. */
#define NAME_COPIES_COUNT 4u
/* The copies of other keys: `after`, `found`, `watch_end`, and the handler's copy of `found`. */
#define KEY_COPIES_COUNT 4u

static struct http_server *server_of(const struct queue *queue)
{
    return queue->call->exchange->server;
}

static struct bytes set_key(const struct queue *queue, struct key_copy *copy, struct bytes key)
{
    return key_copy_set(copy, queue->call->exchange->pool, key);
}

bool queue_init(struct queue *queue, struct etcd_call *call, ProtobufCBinaryData name,
                enum right right, size_t state_bytes)
{
    struct exchange *exchange = call->exchange;
    size_t key_bytes = name.len + 1 + QUEUE_LEASE_DIGITS_MAX;
    if (key_bytes > KEY_BYTES_MAX) {
        call_fail(call, ETCD_TOO_LARGE);
        return false;
    }

    /* The keys with the prefix NAME/ end before NAME0, because '0' follows '/'. */
    size_t count = name.len + 1;
    uint8_t *bounds = exchange_alloc(exchange, 2 * count);
    if (name.len > 0) {
        memcpy(bounds, name.data, name.len);
        memcpy(bounds + count, name.data, name.len);
    }
    bounds[name.len] = '/';
    bounds[count + name.len] = '/' + 1;
    queue->call = call;
    queue->right = right;
    queue->range = (struct key_range){.start = bytes_make(bounds, count),
                                      .end = bytes_make(bounds + count, count)};

    const struct scan_range keys = {.start = queue->range.start, .end = queue->range.end};
    if (!exchange_authorize_range(exchange, right, &keys)) return false;
    size_t held_bytes = 0;
    if (call_hold(call, &held_bytes, state_bytes + NAME_COPIES_COUNT * key_bytes)) return true;
    call_fail(call, ETCD_OVERLOADED);
    return false;
}

enum refusal queue_check_caller(const struct queue *queue)
{
    const struct scan_range keys = {.start = queue->range.start, .end = queue->range.end};
    struct exchange *exchange = queue->call->exchange;
    enum refusal refusal = exchange_identify_again(exchange);
    if (refusal != REFUSAL_NONE) return refusal;
    return exchange_allows_range(exchange, queue->right, &keys) ? REFUSAL_NONE
                                                                : REFUSAL_RANGE_RIGHT;
}

void queue_stop(struct queue *queue)
{
    struct node *node = server_of(queue)->node;
    if (queue->is_fetching) node_fetch_cancel(node, &queue->fetch);
    queue->is_fetching = queue->is_watching = false;
    node_watch_close(node, &queue->watch);
}

/* ---- searching ---- */

static void on_fetched(struct node_fetch *fetch, enum tl_err err,
                       const struct fetch_result *result);

static void start_fetch(struct queue *queue, struct fetch fetch)
{
    struct http_server *server = server_of(queue);
    fetch.group = NODE_DATA_GROUP;
    queue->fetch = (struct node_fetch){
        .query = fetch,
        .deadline_ns = clock_boottime_ns() + server->options.request_timeout_ns,
        .awaits_leader = queue->awaits_leader,
        .on_done = on_fetched,
    };
    enum tl_err err = node_fetch(server->node, &queue->fetch);
    queue->is_fetching = err == TL_OK;
    pump_wake(server->pump);
    if (err != TL_OK) queue->on_failed(queue, err);
}

static void fetch_page(struct queue *queue)
{
    start_fetch(queue, (struct fetch){.kind = FETCH_PAGE,
                                      .prefix = queue->range.start,
                                      .after = key_copy_bytes(&queue->after),
                                      .has_no_values = true,
                                      .rows_max = FETCH_ROWS_MAX});
}

void queue_search(struct queue *queue)
{
    queue_stop(queue);
    queue->begin_revision = TL_MAX(queue->position, call_revision(queue->call));
    queue->found.count = queue->after.count = 0;
    fetch_page(queue);
}

/* Returns whether a key with this create revision is a better result than the one found so far. */
static bool is_better(const struct queue *queue, uint64_t create_revision)
{
    bool is_first = queue->found.count == 0;
    if (queue->own.count == 0) return is_first || create_revision < queue->found_create_revision;
    return create_revision < queue->own_create_revision &&
           (is_first || create_revision > queue->found_create_revision);
}

static void handle_page(struct queue *queue, const struct fetch_result *result)
{
    struct reader rows = reader_make(result->rows);
    struct bytes key, content_type, value;
    struct row_header header;
    while (fetch_row_next(&rows, &key, &header, &content_type, &value)) {
        (void)set_key(queue, &queue->after, key);
        if (!is_better(queue, header.create_revision)) continue;
        (void)set_key(queue, &queue->found, key);
        queue->found_create_revision = header.create_revision;
        queue->position = result->revision;
    }

    struct bytes wanted = queue->own.count > 0 ? queue->own : key_copy_bytes(&queue->found);
    if (!call_hold(queue->call, &queue->keys_bytes, KEY_COPIES_COUNT * queue->after.capacity)) {
        queue->on_failed(queue, TL_ERR_FULL);
    } else if (!result->is_last) {
        fetch_page(queue);
    } else if (wanted.count > 0) {
        start_fetch(queue, (struct fetch){.kind = FETCH_ROW, .key = wanted});
    } else {
        queue->position = queue->begin_revision;
        queue->on_found(queue, result->revision, NULL);
    }
}

/* Ends the search, or repeats it if the row shows that the pages may have been misleading. */
static void handle_row(struct queue *queue, const struct fetch_result *result)
{
    struct reader rows = reader_make(result->rows);
    struct bytes key, content_type, value;
    struct row_header header = {};
    bool exists = fetch_row_next(&rows, &key, &header, &content_type, &value);

    /* The predecessor was chosen for a guessed create revision of the own key. A first key is
     * certain only if it is older than the search (see the top of this file). */
    bool is_confirmed;
    if (queue->own.count > 0) {
        is_confirmed = !exists || header.create_revision == queue->own_create_revision;
        queue->own_create_revision = header.create_revision;
    } else {
        is_confirmed = exists && header.create_revision <= queue->begin_revision;
        queue->position = result->revision;
    }
    if (!is_confirmed) {
        queue_search(queue);
        return;
    }

    Etcd__KeyValue row;
    if (exists) key_value_init(&row, key, value, &header);
    queue->on_found(queue, result->revision, exists ? &row : NULL);
}

static void on_fetched(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    struct queue *queue = TL_CONTAINER_OF(fetch, struct queue, fetch);
    queue->is_fetching = false;
    if (!fetch_has_result(err)) {
        queue->on_failed(queue, err);
    } else if (fetch->query.kind == FETCH_PAGE) {
        handle_page(queue, result);
    } else {
        handle_row(queue, result);
    }
}

/* ---- watching ---- */

static void on_events(struct node_watch *watch, uint32_t place, struct bytes events)
{
    struct queue *queue = TL_CONTAINER_OF(watch, struct queue, watch);
    queue->position = node_watch_position(server_of(queue)->node, watch, place);
    queue->on_events(queue, events);
}

static bool is_blocked(struct node_watch *watch, size_t events_bytes)
{
    struct etcd_call *call = TL_CONTAINER_OF(watch, struct queue, watch)->call;
    return call->stream != NULL && call_stream_await_memory(call, events_bytes);
}

static void on_end(struct node_watch *watch, enum tl_err err)
{
    struct queue *queue = TL_CONTAINER_OF(watch, struct queue, watch);
    queue->is_watching = false;
    if (err == TL_ERR_COMPACTED) {
        queue_search(queue);
    } else {
        queue->on_failed(queue, err);
    }
}

void queue_watch(struct queue *queue)
{
    queue->watch = (struct node_watch){
        .filter = {.start = queue->range.start,
                   .end = queue->range.end,
                   .has_no_values = queue->own.count > 0},
        .first_group = NODE_DATA_GROUP,
        .groups_count = 1,
        .on_events = on_events,
        .is_blocked = is_blocked,
        .on_end = on_end,
    };

    if (queue->found.count > 0) {
        uint8_t space[KEY_BYTES_MAX + 1];
        struct event_filter *filter = &queue->watch.filter;
        event_filter_set_key(filter, key_copy_bytes(&queue->found), space);
        filter->end = set_key(queue, &queue->watch_end, filter->end);
    }

    enum tl_err err = node_watch_open(server_of(queue)->node, &queue->watch, &queue->position);
    queue->is_watching = err == TL_OK;
    if (err != TL_OK) queue->on_failed(queue, err);
}

void queue_resume(struct queue *queue)
{
    struct http_server *server = server_of(queue);
    if (queue->is_watching && node_watch_resume(server->node, &queue->watch))
        pump_wake(server->pump);
}
